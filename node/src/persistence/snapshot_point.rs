//! The one cut of the dataset that there can be at a time: who has it, and who waits for it.
//!
//! A save, a snapshot for replicas and a rewrite of the append-only file each begin with a cut, and have it until what follows
//! is written. What INFO tells of it stands in the engine's facts ([`Cut`]); here is what the driver needs besides.
//!
//! Who waits gets it in this order, as far as each is due:
//!
//! ```text
//! the last save of a shutdown      calls off whatever has the cut
//! a rewrite                        asked for while somebody else had it, or due by the file's growth
//! a save point, BGSAVE SCHEDULE    before replicas if those had the last cut
//! replicas                         see `replication/schedule.rs`
//! ```

use std::sync::Arc;

use redoubt_engine::facts::{Purpose, RunningSnapshot};

use super::pace::Cancel;
use crate::shared::Core;

/// What the driver remembers of cuts.
#[derive(Debug, Clone, Default)]
pub struct SnapshotPoints {
    /// Unix time of the last save that was tried, in ms.
    pub last_save_ms: i64,
    /// Unix time of the last cut for replicas, in ms; 0 before the first.
    pub last_for_replicas_ms: i64,
    /// A save waits for the cut: BGSAVE SCHEDULE, or FLUSHALL.
    pub save_waits: bool,
    /// Calls off what follows the cut.
    running: Option<Arc<Cancel>>,
}

impl SnapshotPoints {
    /// What calls off what follows the present cut.
    pub(crate) fn cancel(&self) -> Arc<Cancel> {
        self.running.clone().unwrap_or_default()
    }
}

impl Core {
    /// Whether somebody has the cut.
    pub fn is_cut(&self) -> bool {
        self.engine.figures.facts.persistence.running_snapshot.is_some()
            || self.engine.keyspace().has_snapshot()
    }

    /// The cut is for `purpose` from now on. What is returned calls off what follows.
    pub(crate) fn take_snapshot_point(&mut self, purpose: Purpose, now_ms: i64) -> Arc<Cancel> {
        let keys_total = self.engine.keyspace().len() as u64;
        let persistence = &mut self.engine.figures.facts.persistence;
        debug_assert!(
            persistence
                .running_snapshot
                .is_none_or(|running| running.purpose == purpose && self.snapshot_points.running.is_none()),
            "another snapshot is running"
        );
        persistence.running_snapshot =
            Some(RunningSnapshot { purpose, since_ms: now_ms, keys_done: 0, keys_total });
        match purpose {
            Purpose::Save => self.snapshot_points.last_save_ms = now_ms,
            Purpose::Replicas => self.snapshot_points.last_for_replicas_ms = now_ms,
            Purpose::Rewrite => {}
        }
        let cancel = Arc::new(Cancel::default());
        self.snapshot_points.running = Some(cancel.clone());
        cancel
    }

    /// What followed the cut is over.
    pub(crate) fn release_snapshot_point(&mut self) {
        self.engine.figures.facts.persistence.running_snapshot = None;
        self.snapshot_points.running = None;
    }

    /// Calls off what has the cut, since the dataset is about to be replaced or the node ends. Returns whether there was
    /// anything.
    pub(crate) fn call_off_save(&mut self) -> bool {
        let running = self.snapshot_points.running.as_ref();
        running.inspect(|cancel| cancel.order()).is_some()
    }

    /// Calls off what has the cut, unless it is a rewrite of the append-only file, which is told of changes.
    pub(crate) fn call_off_snapshot(&mut self) {
        if !self.engine.figures.facts.persistence.cuts_for(Purpose::Rewrite) {
            self.call_off_save();
        }
    }
}
