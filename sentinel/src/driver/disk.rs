//! The disk that holds the state: a periodic check, and what operators are told.
//!
//! A Sentinel that cannot write cannot vote. That has to be known before a master dies, and a Sentinel without news
//! may have nothing to write for months.

use std::io;
use std::time::Duration;

use redoubt_wire::log;
use tokio::task::JoinHandle;

use super::state_file::{Saved, StateFile};
use super::{Event, Events};
use crate::core::SLOWEST_WRITE_MS;

/// The interval between checks of the disk.
pub(super) const INTERVAL: Duration = Duration::from_secs(30);
/// The time after which a write counts as hanging.
const PATIENCE: Duration = Duration::from_millis(SLOWEST_WRITE_MS);

/// The disk's known state, and what has been logged about it.
#[derive(Debug, Default)]
pub(super) struct Disk {
    full: bool,
    told_in_place: bool,
}

impl Disk {
    /// The status of saving the state, as INFO shows it. `fails` is whether the last write has failed, or hangs.
    pub(super) fn status(&self, fails: bool) -> &'static str {
        match (fails, self.full) {
            (true, _) => "err",
            (false, true) => "full",
            (false, false) => "ok",
        }
    }

    /// Records that the state was saved.
    pub(super) fn saved(&mut self, file: &StateFile, how: &Saved) {
        self.found(file, matches!(how, Saved::FromReserve));
        let (reason, copy) = match how {
            Saved::InPlace(reason) => (reason, ", with a copy beside it meanwhile"),
            Saved::Alone(reason) => {
                (reason, ". A crash in the midst of that may leave a mixture of the old text and the new one")
            }
            Saved::Whole | Saved::FromReserve => return,
        };
        if !std::mem::replace(&mut self.told_in_place, true) {
            log::warning!(
                "The config file {} cannot be replaced as a whole: {reason}. It is written in place instead{copy}. \
                 To have it replaced, let this process write into the folder of the file (in a container, mount the folder, not the file).",
                file.path().display()
            );
        }
    }

    /// Records that the disk has room for the next write of the state, and whether it is otherwise full.
    pub(super) fn found(&mut self, file: &StateFile, full: bool) {
        if full && !self.full {
            log::warning!(
                "The disk of the config file {} is full. Votes and new masters are still saved, into room that was kept for \
                 them. Make room before it is used up.",
                file.path().display()
            );
        }
        self.full = full;
    }
}

/// Logs a warning if a `write` of the state hangs.
pub(super) async fn report_hang(file: StateFile, write: JoinHandle<()>) {
    if tokio::time::timeout(PATIENCE, write).await.is_err() {
        log::warning!(
            "A write of the config file {} has hung for {PATIENCE:?}. This Sentinel cannot vote until it ends. Check the disk.",
            file.path().display()
        );
    }
}

/// Checks the disk periodically for ever, beginning now.
pub(super) async fn watch(file: StateFile, events: Events) {
    while !events.is_closed() {
        let tried = file.clone();
        let check = tokio::task::spawn_blocking(move || tried.try_disk());
        report_check(check, PATIENCE, &events).await;
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Reports the result of a `check`. One that hangs is reported as failed meanwhile, since a vote would hang too.
async fn report_check(mut check: JoinHandle<io::Result<bool>>, patience: Duration, events: &Events) {
    let report = |event| drop(events.send(event));
    let ended = match tokio::time::timeout(patience, &mut check).await {
        Ok(ended) => ended,
        Err(_) => {
            report(Event::DiskCheckFailed);
            check.await
        }
    };
    if let Ok(outcome) = ended {
        report(outcome.map_or(Event::DiskCheckFailed, Event::DiskCheckPassed));
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::{mpsc, oneshot};

    use super::*;

    #[tokio::test]
    async fn a_check_that_hangs_is_reported_as_failed_and_later_with_its_result() {
        let (events, mut reported) = mpsc::unbounded_channel();
        let (end, ended) = oneshot::channel();
        let check = tokio::spawn(async { Ok(ended.await.unwrap()) });
        let repair = async {
            assert!(matches!(reported.recv().await, Some(Event::DiskCheckFailed)));
            end.send(true).unwrap();
            assert!(matches!(reported.recv().await, Some(Event::DiskCheckPassed(true))));
        };
        let both = async { tokio::join!(report_check(check, Duration::from_millis(1), &events), repair) };
        tokio::time::timeout(PATIENCE, both).await.unwrap();
    }
}
