//! The end of a node: SHUTDOWN, SIGTERM and SIGINT.
//!
//! With `failover` a master first has a replica take over (`shutdown/handover.rs`).
//!
//! A shutdown waits for a replica to join an automatic set, and for those that lack writes, at most `shutdown-timeout` in all. Then it
//! saves, if there are save points or it was asked to. From the beginning of the second wait to the exit no write is
//! taken, so that none is acknowledged that neither a replica nor the file gets. It is called off by
//! SHUTDOWN ABORT, or if it cannot save, unless it was forced: a node that cannot keep its data does
//! not throw them away. Once it is sure to exit, it answers what its clients have sent (`connection/parting.rs`).
//!
//! One shutdown runs at a time, on the control thread; a request made meanwhile joins it.

mod handover;

use std::sync::Arc;
use std::time::Duration;

use redoubt_engine::config::ShutdownOptions;
use redoubt_engine::facts::{FileMode, Purpose, ShutdownPhase};
use redoubt_engine::load::Loading;
use redoubt_engine::pause::{Pause, Reason};
use redoubt_engine::request::Shutdown;
use redoubt_wire::{log, notice, warning};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::sync::oneshot;

use super::watchdog::tell_status;
use crate::clock;
use crate::connection::dismiss_clients;
use crate::connection::listener::stop_accepting;
use crate::fault::Vital;
use crate::persistence::aof::sync_file;
use crate::persistence::leftovers::remove_files;
use crate::persistence::restore::seal_snapshot;
use crate::persistence::save::{SaveError, save};
use crate::persistence::snapshot_point::call_off_save;
use crate::replication::insync::leave_insync;
use crate::shared::{Control, Core, SHUTDOWN_FAILED, Shared};
use crate::worker::blocking;

/// The interval at which a shutdown checks whether DEBUG PAUSE-CRON or a cancelled save is over.
const POLL: Duration = Duration::from_millis(10);
/// The time within which a replica that has synchronised offers itself to the in-sync set, if it may join.
const OFFER_MS: i64 = 1000;

/// Shuts down on SIGTERM and SIGINT; a second SIGINT meanwhile ends the process at once. A lost terminal ends nothing.
///
/// The signals are caught from this call on, which has to come before the first client's write.
pub fn on_signals(shared: Arc<Shared>) {
    let watched = [SignalKind::terminate(), SignalKind::interrupt(), SignalKind::hangup()].map(signal);
    tokio::spawn(obey_signals(shared, watched));
}

async fn obey_signals(shared: Arc<Shared>, watched: [std::io::Result<Signal>; 3]) {
    let _vital = Vital::new("the handling of signals");
    // SIGHUP is watched here only so that it does not end the process.
    let [Ok(mut term), Ok(mut int), Ok(_hangup)] = watched else {
        warning!("Signals cannot be handled: SIGTERM will end this node without a save");
        return;
    };
    loop {
        let (name, options) = tokio::select! {
            _ = term.recv() => ("SIGTERM", shared.lock().engine.settings.config.shutdown_on_sigterm),
            _ = int.recv() => ("SIGINT", shared.lock().engine.settings.config.shutdown_on_sigint),
        };
        match shared.lock().engine.dataset.loading {
            Loading::Exclusive => warning!("Received shutdown signal during loading, scheduling shutdown."),
            Loading::No | Loading::Async => warning!("Received {name} scheduling shutdown..."),
        }
        let mut over = shared.request_shutdown(from_config(options), true);
        loop {
            tokio::select! {
                _ = &mut over => break,
                _ = term.recv() => warning!("Received SIGTERM scheduling shutdown..."),
                _ = int.recv() => {
                    warning!("You insist... exiting now.");
                    shared.service.stopping();
                    remove_files(&shared);
                    log::exit(1);
                }
            }
        }
    }
}

fn from_config(options: ShutdownOptions) -> Shutdown {
    let save = match (options.save, options.nosave) {
        (true, _) => Some(true),
        (_, true) => Some(false),
        _ => None,
    };
    Shutdown { save, now: options.now, force: options.force, failover: options.failover }
}

/// Carries out, one after the other, the shutdowns that are asked for.
pub async fn serve(shared: Arc<Shared>, mut requests: UnboundedReceiver<Control>) {
    while let Some(request) = requests.recv().await {
        if let Control::Shutdown { options, by_signal, answer } = request {
            let attempt = Attempt { shared: &shared, requests: &mut requests, answers: vec![answer] };
            attempt.run(options, by_signal).await;
        }
    }
}

/// Saves, and calls off any other job that has the snapshot point.
async fn final_save(shared: &Arc<Shared>) -> Result<(), SaveError> {
    loop {
        let of_pool = shared.clone();
        match tokio::task::spawn_blocking(move || save(&of_pool, false)).await {
            Ok(Err(SaveError::Busy)) => {
                call_off_save(&mut shared.lock());
                tokio::time::sleep(POLL).await;
            }
            // Retry: the job that called this save off wanted to replace the data, and will find that the node is
            // shutting down.
            Ok(Err(SaveError::Cancelled)) => tokio::time::sleep(POLL).await,
            Ok(result) => return result,
            Err(fault) => std::panic::resume_unwind(fault.into_panic()),
        }
    }
}

/// Runs the last steps of a shutdown, and ends the process.
pub(crate) fn exit(shared: &Shared) -> ! {
    shared.service.stopping();
    stop_accepting(shared);
    shared.flush_replicas();
    remove_files(shared);
    let history = shared.visit().engine.figures.history.clone();
    history.stop();
    warning!("Redis is now ready to exit, bye bye...");
    log::exit(0);
}

/// A shutdown under way.
struct Attempt<'a> {
    shared: &'a Arc<Shared>,
    requests: &'a mut UnboundedReceiver<Control>,
    /// The reply channels of all who asked for the shutdown.
    answers: Vec<oneshot::Sender<String>>,
}

/// The shutdown was called off by SHUTDOWN ABORT.
struct Aborted;

impl Attempt<'_> {
    async fn run(mut self, options: Shutdown, by_signal: bool) {
        match self.wait(options, by_signal).await {
            Ok(()) => self.finish(options).await,
            Err(Aborted) => warning!("Shutdown manually aborted."),
        }
        let shared = self.shared;
        let mut core = shared.lock();
        core.engine.figures.facts.process.shutdown = None;
        core.engine.end_leaving();
        core.engine.running.now_ms = clock::unix_ms();
        core.engine.unpause(Reason::Shutdown);
        let _ = shared.deliver(&mut core);
        drop(core);
        // Wake the link to the master, which was suspended during the save.
        shared.replication.notify_one();
        tell_status(shared);
        for answer in self.answers {
            // A requester that has disconnected meanwhile needs no answer.
            let _ = answer.send(SHUTDOWN_FAILED.into());
        }
    }

    /// Waits until the timer lets a signal act, and then for replicas that lack writes.
    async fn wait(&mut self, options: Shutdown, by_signal: bool) -> Result<(), Aborted> {
        while by_signal && self.shared.lock().engine.settings.debug.cron_paused {
            self.sleep(POLL).await?;
        }
        notice!("User requested shutdown...");
        if options.failover {
            self.hand_over(options).await?;
        }
        // A handover may have led to a full synchronisation, so this wait comes after it. A plain SHUTDOWN gets an
        // error that the node cannot exit yet, but nobody would send a signal again.
        if (by_signal || options.failover) && !options.force && first_base_comes(&self.shared.lock()) {
            notice!("Waiting for the first base of the append-only file before shutting down.");
            while first_base_comes(&self.shared.lock()) {
                self.sleep(POLL).await?;
            }
        }
        if options.now {
            return Ok(());
        }
        let timeout_ms = i64::from(self.shared.lock().engine.settings.config.shutdown_timeout_secs) * 1000;
        let deadline_ms = clock::unix_ms() + timeout_ms;
        self.await_member(deadline_ms - timeout_ms / 2).await?;
        if timeout_ms == 0 || !self.begin_to_wait(deadline_ms) {
            return Ok(());
        }
        loop {
            let acknowledged = self.shared.acknowledged.notified();
            tokio::pin!(acknowledged);
            acknowledged.as_mut().enable();
            let left_ms = deadline_ms - clock::unix_ms();
            if left_ms <= 0 || lagging(&self.shared.lock()).is_empty() {
                return Ok(());
            }
            // Check every 100 ms: a replica that disconnects ends the wait for it without any acknowledgement.
            let left = Duration::from_millis(left_ms.min(100) as u64);
            tokio::select! {
                request = self.requests.recv() => self.take(request)?,
                () = acknowledged => {}
                () = tokio::time::sleep(left) => {}
            }
        }
    }

    /// Waits for a replica to join the automatic set. Writes go on meanwhile, since a pause would hold up the Sentinels' hellos,
    /// and the orders behind them.
    async fn await_member(&mut self, deadline_ms: i64) -> Result<(), Aborted> {
        if awaits_member(&self.shared.lock()) {
            notice!("Waiting for a replica to join the in-sync set before shutting down.");
        }
        let mut until_ms = clock::unix_ms() + OFFER_MS;
        while clock::unix_ms() < until_ms.min(deadline_ms) && awaits_member(&self.shared.lock()) {
            if self.shared.lock().engine.replication.feed.has_candidate() {
                until_ms = clock::unix_ms() + OFFER_MS;
            }
            self.sleep(POLL).await?;
        }
        Ok(())
    }

    async fn sleep(&mut self, time: Duration) -> Result<(), Aborted> {
        tokio::select! {
            request = self.requests.recv() => self.take(request),
            () = tokio::time::sleep(time) => Ok(()),
        }
    }

    fn take(&mut self, request: Option<Control>) -> Result<(), Aborted> {
        match request {
            Some(Control::Shutdown { answer, .. }) => self.answers.push(answer),
            Some(Control::AbortShutdown) => return Err(Aborted),
            None => {}
        }
        Ok(())
    }

    /// Pauses writes until this Unix time if a replica lacks any, and asks it for its offset. Returns whether one does.
    fn begin_to_wait(&self, deadline_ms: i64) -> bool {
        let shared = self.shared;
        let mut core = shared.lock();
        if lagging(&core).is_empty() {
            return false;
        }
        core.engine.running.now_ms = clock::unix_ms();
        core.engine.figures.facts.process.shutdown = Some(ShutdownPhase::WaitsUntil(deadline_ms));
        if !core.engine.writes_paused() {
            core.engine.replication.feed.put_getack();
        }
        core.engine.pause(Reason::Shutdown, Pause::WRITES);
        let _ = shared.deliver(&mut core);
        drop(core);
        shared.flush_replicas();
        // Wake the replication link, so that a replica tells its master not to wait for it.
        shared.replication.notify_one();
        notice!("Waiting for replicas before shutting down.");
        tell_status(shared);
        true
    }

    /// Saves and ends the process; returns if it cannot.
    async fn finish(&self, options: Shutdown) {
        let shared = self.shared;
        let wanted = {
            let mut core = shared.lock();
            core.engine.running.now_ms = clock::unix_ms();
            core.engine.figures.facts.process.shutdown = Some(ShutdownPhase::Saves);
            // The stream stops advancing now, so a replica tells its master not to wait for it.
            core.engine.replication.feed.insync.stand_down();
            shared.replication.notify_one();
            core.engine.pause(Reason::Shutdown, Pause::WRITES);
            let _ = shared.deliver(&mut core);
            log_lagging(&core);
            let persistence = &core.engine.figures.facts.persistence;
            let rewrites = persistence.cuts_for(Purpose::Rewrite);
            if persistence.file.mode == FileMode::Starting {
                // The append-only file has no base yet, so nothing on disk holds the dataset.
                if !options.force {
                    warning!("Writing initial AOF, can't exit.");
                    warning!("Errors trying to shut down the server. Check the logs for more information.");
                    return;
                }
                warning!("Writing initial AOF. Exit anyway.");
            }
            if call_off_save(&mut core) {
                let what = if rewrites { "rewriting the AOF" } else { "saving an .rdb" };
                warning!("There is a child {what}. Killing it!");
            }
            if core.engine.figures.facts.persistence.file.mode != FileMode::Off {
                notice!("Calling fsync() on the AOF file.");
            }
            // Do not save during a load: the data loaded so far are less than the file holds.
            let has_less_than_files = lost_its_data(&core) || core.engine.dataset.is_partial;
            core.engine.dataset.loading != Loading::Exclusive
                && options
                    .save
                    .unwrap_or(!core.engine.settings.config.save.is_empty() && !has_less_than_files)
        };
        let of_pool = shared.clone();
        let may_drop = options.force || options.save == Some(false) || !shared.aside.holds_only_copy();
        if !may_drop && !blocking(move || of_pool.aside.wait()).await {
            warning!(
                "Data that this node has given up wait for room on its disk, can't exit. SHUTDOWN NOSAVE drops them."
            );
            shared.lock().engine.figures.facts.process.cannot_exit = true;
            return;
        }
        let of_pool = shared.clone();
        let synced = blocking(move || sync_file(&of_pool, true)).await;
        let mut saved = false;
        if wanted {
            notice!("Saving the final RDB snapshot before exiting.");
            tell_status(shared);
            saved = final_save(shared).await.is_ok();
            if !saved {
                if !options.force {
                    warning!("Error trying to save the DB, can't exit.");
                    shared.lock().engine.figures.facts.process.cannot_exit = true;
                    warning!("Errors trying to shut down the server. Check the logs for more information.");
                    return;
                }
                warning!("Error trying to save the DB. Exit anyway.");
            }
        }
        // Block the control thread meanwhile, so that no timer starts a save or changes the files.
        dismiss_clients(shared);
        leave_insync(shared, synced, saved);
        seal_snapshot(&shared.lock());
        exit(shared);
    }
}

/// Whether the node gave its dataset up for its master's, which did not arrive whole: the RDB file holds more than
/// there is to be saved.
fn lost_its_data(core: &Core) -> bool {
    let engine = &core.engine;
    engine.replication.link().is_some_and(|link| !link.is_resumable()) && engine.figures.stats.dirty == 0
}

/// Whether the node is writing a first base that no user asked for, at its start or as a replica, and that has not
/// failed so far.
fn first_base_comes(core: &Core) -> bool {
    let file = &core.engine.figures.facts.persistence.file;
    let unasked = !core.engine.is_master() || core.engine.replication.is_starting();
    unasked && file.mode == FileMode::Starting && file.rewrite_failures == 0
}

/// Whether this master has replicas, of which none could take over since they have yet to join its automatic set.
fn awaits_member(core: &Core) -> bool {
    let feed = &core.engine.replication.feed;
    let is_alone = feed.insync.is_automatic() && feed.insync.lacks_replicas();
    is_alone && feed.replica_count() > 0
}

fn lagging(core: &Core) -> Vec<String> {
    let engine = &core.engine;
    engine.replication.feed.lagging(engine.monotonic_ms(), engine.effects.offset())
}

fn log_lagging(core: &Core) {
    let (lagging, count) = (lagging(core), core.engine.replication.feed.replica_count());
    for replica in &lagging {
        notice!("Lagging replica {replica}.");
    }
    if count > 0 {
        notice!("{} of {count} replicas are in sync when shutting down.", count - lagging.len());
    }
}
