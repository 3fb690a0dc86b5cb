//! Whether the node can do its job: one fact, with a reason.
//!
//! A thread of its own looks four times a second, and never waits for the disk or long for the engine. It passes its verdict
//! to the in-sync set, from where INFO and `/ready` read it, and to the bus, which reads it without the engine's lock.
//!
//! Deadlines are counted in looks, not in time. So a process that was stopped, or is starved as a whole, does not take
//! the time that it has missed for a hang.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use redoubt_engine::Engine;
use redoubt_insync::Sickness;
use redoubt_wire::{notice, warning};
use tokio::runtime::Handle;

use super::facts::cpu_now;
use crate::fault::Vital;
use crate::shared::Shared;

const LOOKS_A_SECOND: u32 = 4;
const INTERVAL: Duration = Duration::from_millis(1000 / LOOKS_A_SECOND as u64);
/// The longest time that a look waits for the engine's lock.
const LOCK_LIMIT: Duration = Duration::from_millis(100);
/// The number of looks that must find one write or sync running, if clients wait for it. They span three seconds.
const AWAITED_LOOKS: u32 = 3 * LOOKS_A_SECOND + 1;
/// The same for a sync that no client waits for, and for threads that make no progress.
const PATIENT_LOOKS: u32 = 10 * LOOKS_A_SECOND;
/// The number of looks for which a disk that hung stays sick. One that is always slow must not seem well in between.
const RECOVERY_LOOKS: u32 = 10 * LOOKS_A_SECOND;
/// A process that uses more processor time between two looks is at work, in µs.
const AT_WORK_US: u64 = 20_000 / LOOKS_A_SECOND as u64;
/// A starting process that uses this much is parsing a large key, and not merely answering those who wait for it.
const PARSING_US: u64 = 200_000 / LOOKS_A_SECOND as u64;

/// Starts the thread that watches the disk, and the event loops of the workers and of the control thread.
///
/// # Errors
/// The system cannot create the thread.
pub fn start(shared: Arc<Shared>, loops: Vec<Handle>) -> std::io::Result<()> {
    let loops = loops.into_iter().map(|handle| (handle, Arc::default())).collect();
    let watcher = Watcher { shared, loops, cpu_us: 0, save_fails: false, is_unfit_master: false };
    std::thread::Builder::new().name("health".into()).spawn(move || watcher.run()).map(drop)
}

struct Watcher {
    shared: Arc<Shared>,
    /// Each event loop, and whether it has yet to run the task that it was given.
    loops: Vec<(Handle, Arc<AtomicBool>)>,
    /// The processor time of the process at the last look.
    cpu_us: u64,
    /// The engine's last word on its snapshots and rewrites.
    save_fails: bool,
    /// The engine's last word on whether it is a master with damaged data.
    is_unfit_master: bool,
}

impl Watcher {
    fn run(mut self) {
        let _vital = Vital::new("the watch over the node's health");
        let (shared, mut judge) = (self.shared.clone(), Judge::default());
        loop {
            std::thread::sleep(INTERVAL);
            let mut core = shared.lock_until(Instant::now() + LOCK_LIMIT);
            if let Some(core) = &core {
                self.save_fails = core.engine.cannot_save();
                self.is_unfit_master = core.engine.replication.feed.insync.is_unfit_master();
            }
            let sickness = judge.judge(self.look(core.as_ref().map(|core| &core.engine)));
            shared.aof.hangs.store(judge.holds_replies_up, Relaxed);
            if let Some(core) = &mut core {
                let member = &mut core.engine.replication.feed.insync;
                if member.sickness() != sickness {
                    member.set_sickness(sickness);
                    // Wake the replication task, which tells the master or the Sentinels.
                    shared.replication.notify_one();
                }
            }
            drop(core);
            if shared.health.verdict.send_if_modified(|last| std::mem::replace(last, sickness) != sickness) {
                log(sickness);
            }
            self.probe_loops();
        }
    }

    /// Collects the signs. The engine is `None` while its lock is taken.
    fn look(&mut self, engine: Option<&Engine>) -> Signs {
        let (shared, cpu) = (&self.shared, cpu_now());
        let cpu_us = cpu.system_us + cpu.user_us;
        let used_us = cpu_us.saturating_sub(std::mem::replace(&mut self.cpu_us, cpu_us));
        let is_at_work = used_us > AT_WORK_US;
        let is_asked_for = shared.busy_script.is_open() || shared.health.sleeps.running().is_some();
        let runs_command = engine.is_none() && (is_at_work || is_asked_for);
        Signs {
            write: shared.aof.writes.running(),
            sync: shared.aof.syncs.running(),
            start: engine.and_then(progress_of_start).filter(|_| used_us < PARSING_US),
            replies_wait_for_sync: shared.aof.commit.syncs_at_once(),
            file_error: shared.aof.commit.error(),
            save_fails: self.save_fails
                || shared.cluster.as_ref().is_some_and(|bus| bus.records_fail.load(Relaxed)),
            is_unfit_master: self.is_unfit_master,
            is_loop_stuck: !runs_command && self.loops.iter().any(|(_, is_owed)| is_owed.load(Relaxed)),
        }
    }

    /// Gives a task to each event loop that has run the last one.
    fn probe_loops(&self) {
        for (handle, is_owed) in &self.loops {
            if !is_owed.swap(true, Relaxed) {
                let is_owed = is_owed.clone();
                handle.spawn(async move { is_owed.store(false, Relaxed) });
            }
        }
    }
}

/// A number that changes while a node that starts reads or writes its files.
fn progress_of_start(engine: &Engine) -> Option<u64> {
    let facts = &engine.figures.facts.persistence;
    let read = facts.loading.as_ref().map_or(0, |loading| loading.loaded_bytes);
    let written = facts.running_snapshot.as_ref().map_or(0, |snapshot| snapshot.keys_done);
    let is_slowed = engine.settings.config.key_load_delay_us != 0;
    (engine.replication.is_starting() && !is_slowed).then_some(read + written)
}

fn log(sickness: Option<Sickness>) {
    let Some(sickness) = sickness else { return notice!("This node can do its job again") };
    let fix = match sickness {
        Sickness::DiskHangs => "Check the volume that 'dir' lies on",
        Sickness::DiskFull => "Make room in 'dir'",
        Sickness::DiskReadOnly => "Repair the volume that 'dir' lies on, and mount it again",
        Sickness::DiskFails => "The lines above have the error",
        Sickness::DataDamaged => {
            "It waits for another master. If no other node has the data, see docs/troubleshooting.md"
        }
        Sickness::WorkersStuck | Sickness::Unknown => "Check the host's disk and memory, or restart the node",
    };
    warning!("This node cannot do its job: {sickness}. {fix}.");
}

/// What one look has found.
#[derive(Clone, Copy, Debug, Default)]
struct Signs {
    /// The write to the append-only file that is running, and the sync.
    write: Option<u64>,
    sync: Option<u64>,
    /// How far the node has come with its files, while it starts.
    start: Option<u64>,
    replies_wait_for_sync: bool,
    /// The number of the append-only file's error; 0 for none.
    file_error: i32,
    save_fails: bool,
    is_unfit_master: bool,
    /// An event loop has not run since the last look, and no long command explains that.
    is_loop_stuck: bool,
}

/// The rules by which looks add up to a verdict.
#[derive(Debug, Default)]
struct Judge {
    write: Streak,
    sync: Streak,
    start: Streak,
    stuck_loop: Streak,
    /// The number of looks for which the disk still counts as hanging.
    recovers_in: u32,
    /// The last look has found an operation hanging that acknowledgements wait for.
    holds_replies_up: bool,
}

impl Judge {
    fn judge(&mut self, signs: Signs) -> Option<Sickness> {
        let sync_looks = if signs.replies_wait_for_sync { AWAITED_LOOKS } else { PATIENT_LOOKS };
        let write_hangs = self.write.count(signs.write) >= AWAITED_LOOKS;
        let sync_hangs = self.sync.count(signs.sync) >= sync_looks;
        let start_hangs = self.start.count(signs.start) >= PATIENT_LOOKS;
        let is_stuck = self.stuck_loop.count(signs.is_loop_stuck.then_some(0)) >= PATIENT_LOOKS;
        self.holds_replies_up = write_hangs || (sync_hangs && signs.replies_wait_for_sync);
        self.recovers_in =
            if write_hangs || sync_hangs { RECOVERY_LOOKS } else { self.recovers_in.saturating_sub(1) };
        match signs.file_error {
            _ if self.recovers_in > 0 || start_hangs => Some(Sickness::DiskHangs),
            libc::ENOSPC | libc::EDQUOT => Some(Sickness::DiskFull),
            libc::EROFS => Some(Sickness::DiskReadOnly),
            error if error != 0 || signs.save_fails => Some(Sickness::DiskFails),
            _ if signs.is_unfit_master => Some(Sickness::DataDamaged),
            _ => is_stuck.then_some(Sickness::WorkersStuck),
        }
    }
}

/// The looks in a row that have found the same thing.
#[derive(Debug, Default)]
struct Streak {
    found: Option<u64>,
    looks: u32,
}

impl Streak {
    /// Adds a look, and returns the length of the streak.
    fn count(&mut self, found: Option<u64>) -> u32 {
        let before = if std::mem::replace(&mut self.found, found) == found { self.looks } else { 0 };
        self.looks = found.map_or(0, |_| before.saturating_add(1));
        self.looks
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The verdicts at the end of 30 seconds: `.` for none, `h` for a disk that hangs, `w` for stuck workers.
    fn verdicts(signs: impl Fn(u64) -> Signs) -> String {
        let mut judge = Judge::default();
        let letter = |second| match (0..LOOKS_A_SECOND).fold(None, |_, _| judge.judge(signs(second))) {
            None => '.',
            Some(Sickness::DiskHangs) => 'h',
            Some(Sickness::WorkersStuck) => 'w',
            Some(_) => '?',
        };
        (0..30).map(letter).collect()
    }

    #[test]
    fn a_disk_whose_every_sync_takes_three_seconds_is_well() {
        let slow = |second| Some(second / 3);
        let signs = |second| Signs {
            write: slow(second),
            sync: slow(second),
            replies_wait_for_sync: true,
            ..Signs::default()
        };
        assert_eq!(verdicts(signs), ".".repeat(30));
    }

    #[test]
    fn a_disk_that_is_always_too_slow_does_not_seem_well_in_between() {
        let signs = |second| Signs { write: Some(second / 5), ..Signs::default() };
        assert_eq!(verdicts(signs), format!("...{}", "h".repeat(27)));
    }

    #[test]
    fn a_sync_that_nobody_waits_for_has_more_time() {
        let signs = |second| Signs { sync: (second < 12).then_some(1), ..Signs::default() };
        assert_eq!(verdicts(signs), ".........hhhhhhhhhhhh.........");
    }

    #[test]
    fn workers_are_stuck_only_after_ten_seconds_in_a_row_and_well_at_once() {
        let signs = |second| Signs { is_loop_stuck: second != 9 && second < 22, ..Signs::default() };
        assert_eq!(verdicts(signs), "...................www........");
    }

    #[test]
    fn an_error_of_the_disk_is_named_at_once() {
        for (file_error, save_fails, sickness) in [
            (libc::ENOSPC, true, Sickness::DiskFull),
            (libc::EROFS, false, Sickness::DiskReadOnly),
            (libc::EIO, false, Sickness::DiskFails),
            (0, true, Sickness::DiskFails),
        ] {
            let mut judge = Judge::default();
            assert_eq!(judge.judge(Signs { file_error, save_fails, ..Signs::default() }), Some(sickness));
            assert_eq!(judge.judge(Signs::default()), None);
        }
    }
}
