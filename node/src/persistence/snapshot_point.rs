//! The one snapshot point that can exist at a time: which job has it, and which wait for it.
//!
//! A save, a snapshot for replicas and a rewrite of the append-only file each begin by taking the snapshot point, and
//! keep it until their output is written. The part that INFO shows is in the engine's facts (`RunningSnapshot`); here
//! is what the driver needs besides.
//!
//! Waiting jobs get the snapshot point in this order, as far as each is due:
//!
//! ```text
//! the last save of a shutdown      cancels the snapshot that is running
//! a rewrite                        asked for while somebody else had it, or due by the file's growth
//! a save point, BGSAVE SCHEDULE    before replicas if those had the last cut
//! replicas                         see `replication/schedule.rs`
//! ```

use std::sync::Arc;

use redoubt_engine::facts::{Purpose, RunningSnapshot};

use super::pace::Cancel;
use crate::shared::Core;

/// The driver's state about snapshot points.
#[derive(Debug, Clone, Default)]
pub struct SnapshotPoints {
    /// Unix time of the last save that was tried, in ms.
    pub last_save_ms: i64,
    /// Unix time of the last snapshot for replicas, in ms; 0 before the first.
    pub last_for_replicas_ms: i64,
    /// A save waits for the snapshot point: BGSAVE SCHEDULE, or FLUSHALL.
    pub save_waits: bool,
    /// The handle that cancels the job that has the snapshot point.
    running: Option<Arc<Cancel>>,
}

impl SnapshotPoints {
    /// The handle that cancels the job that has the snapshot point now.
    pub(crate) fn cancel(&self) -> Arc<Cancel> {
        self.running.clone().unwrap_or_default()
    }
}

impl Core {
    /// Whether a job has the snapshot point.
    pub fn is_cut(&self) -> bool {
        self.engine.figures.facts.persistence.running_snapshot.is_some()
            || self.engine.keyspace().has_snapshot()
    }

    /// Takes the snapshot point for `purpose`. Returns the handle that cancels the job.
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

    /// Releases the snapshot point after its job has ended.
    pub(crate) fn release_snapshot_point(&mut self) {
        self.engine.figures.facts.persistence.running_snapshot = None;
        self.snapshot_points.running = None;
    }

    /// Calls off the job that has the snapshot point, since the dataset is about to be replaced or the node ends.
    /// Returns whether there was one.
    pub(crate) fn call_off_save(&mut self) -> bool {
        let running = self.snapshot_points.running.as_ref();
        running.inspect(|cancel| cancel.order()).is_some()
    }

    /// Calls off the job that has the snapshot point, unless it is a rewrite of the append-only file, which also
    /// receives later changes.
    pub(crate) fn call_off_snapshot(&mut self) {
        if !self.engine.figures.facts.persistence.cuts_for(Purpose::Rewrite) {
            self.call_off_save();
        }
    }
}
