//! Drives the node's part in the in-sync set (crate `redoubt-insync`), after each batch and under the engine's lock.
//!
//! ```text
//! client    SET k v            the gate notes that the batch saw keys; `hold_for_set` gives its reply a place, 729
//! replica   … COPY b:729       `settle_insync`: the machine says Kept(729), and the term wakes the client's connection
//! client    +OK                had the term ended first, the reply would be UNCOMMITTED (`buffers/replies.rs`)
//! ```

mod doubts;
mod file;
mod recall;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use doubts::Doubts;
use file::{Holder, MemoryFile};
pub use file::{Memory, end_claims};
pub use recall::Recalled;
use recall::recall_insync;
use redoubt_engine::config::{AppendFsync, Config};
use redoubt_engine::facts::ShutdownPhase;
use redoubt_engine::insync::HELLO_CHANNEL;
use redoubt_engine::load::Loading;
use redoubt_insync::{CopyId, Disk, Output, Receipt, Settings, Sickness, WAKE};
use redoubt_replication::past::Past;
use redoubt_replication::recorder::{Files, Recorder};
use redoubt_wire::{notice, warning};
use tokio::sync::Notify;

use crate::buffers::hold::{Hold, Term};
use crate::persistence::aof::{Aof, committed_offset, is_filed, synced_offset};
use crate::persistence::reread::{Pass, SmallFiles};
use crate::shared::{Core, Shared};

/// The driver's state for the in-sync set.
#[derive(Debug, Default)]
pub struct InSync {
    term: Arc<Term>,
    pub(super) doubts: Doubts,
    /// The file `dump.rdb.insync`; absent before the node has loaded its files, and after its final write at exit.
    file: Option<MemoryFile>,
    /// The stream position from which on nothing is acknowledged before the append-only file has it on disk.
    durable_from: Option<u64>,
    /// The copy that may be in the set. Where the directives promise that a copy outlives a kill, it joins only when its claim is
    /// on disk, or its mark is in use. One that is in the set already stays while such directives come into force.
    admitted: Option<CopyId>,
    /// The node has a mark, and its append-only file has no base yet, or the notes about that file are not on disk.
    awaits_disk: bool,
    /// The notes about the files of the present copy.
    recorder: Recorder,
}

impl InSync {
    /// Whether the disk has all that the node has acknowledged, and will have from now on.
    fn is_on_disk(&self, aof: &Aof) -> bool {
        self.durable_from.is_some_and(|from| aof.commit.synced() >= from)
    }
}

/// Rereads `dump.rdb.insync`, whose writer changes when the node's folder does.
#[derive(Debug)]
struct PresentFile;

impl SmallFiles for PresentFile {
    fn reread(&self, pass: &mut Pass<'_>) {
        let writer = pass.shared.lock().insync.file.as_ref().map(|memory| memory.file.clone());
        writer.inspect(|writer| writer.reread(pass));
    }
}

/// Whether the directives promise that the disk has every write before it is acknowledged.
fn syncs_each_write(config: &Config) -> bool {
    config.appendonly && config.appendfsync == AppendFsync::Always && !config.no_appendfsync_on_rewrite
}

/// Brings the in-sync state machine up to date and carries out its outputs. Returns whether the stream has grown.
#[inline(never)]
pub(crate) fn settle_insync(shared: &Shared, core: &mut Core) -> bool {
    core.engine.note_difference();
    remember_insync(core, &shared.aof, &shared.replication);
    let mut fed = false;
    let config = &core.engine.settings.config;
    core.engine.replication.feed.insync.set_zone(&config.availability_zone, config.min_sync_zones);
    update_insync(shared, core);
    while let Some(output) = core.engine.replication.feed.insync.poll_output() {
        if !matches!(output, Output::Kept(_)) {
            // Wake the replication task: the in-sync state machine's timer may be due sooner now.
            shared.replication.notify_one();
            note_spares(core);
        }
        let engine = &mut core.engine;
        match output {
            Output::Kept(place) => core.insync.term.prompt.keep(place),
            Output::Void => {
                let term = std::mem::take(&mut core.insync.term);
                if engine.has_handed_over() {
                    term.note_handover();
                }
                term.prompt.end();
                core.insync.doubts.add((engine.driver.boot_ms)(), term, &engine.replication);
                if engine.replication.feed.insync.may_serve().is_err() {
                    engine.end_waits_without_set();
                }
            }
            Output::Beat(beat) if engine.is_master() => {
                let now_ms = engine.monotonic_ms();
                engine.replication.feed.append_beat(now_ms, beat, crate::clock::unix_ms().unsigned_abs());
                engine.settle_stream();
                report_disk(core, &shared.aof);
                update_insync(shared, core);
                fed = true;
            }
            Output::Beat(_) => {}
            // In a cluster the bus reads the wish itself.
            Output::Wake if engine.cluster.is_some() => {}
            Output::Wake => drop(engine.publish(HELLO_CHANNEL, WAKE.as_bytes())),
            Output::Adopt(settings) => {
                engine.settings.config.set_insync(settings);
                let Settings { target, min, max_unacknowledged_ms, serving, is_automatic } = settings;
                let target = if is_automatic { "auto".into() } else { target.to_string() };
                let site =
                    if serving.is_named() { format!(", serving-site {serving}") } else { String::new() };
                notice!(
                    "The in-sync set's directives are now: target-sync-replicas {target}, min-sync-replicas {min}, max-unacknowledged-ms {max_unacknowledged_ms}{site}. CONFIG SET on the master changes them."
                );
            }
            Output::Notice(text) => notice!("{text}"),
            Output::Warning(text) => warning!("{text}"),
        }
    }
    if !core.insync.doubts.is_empty() {
        core.insync.doubts.settle((core.engine.driver.boot_ms)(), &core.engine.replication);
    }
    for output in core.engine.take_pushes() {
        shared.route(core, output, None);
    }
    fed
}

/// Updates the state machine, and passes on to the files what it then asks of them.
fn update_insync(shared: &Shared, core: &mut Core) {
    let feed = &mut core.engine.replication.feed;
    let wanted_claim = feed.insync.wants_claim();
    feed.update_insync((core.engine.driver.boot_ms)());
    if feed.insync.wants_claim() != wanted_claim {
        remember_insync(core, &shared.aof, &shared.replication);
    }
    let feed = &core.engine.replication.feed;
    let sends_receipts = feed.insync.is_on() && !core.engine.is_master();
    let wakes_link = sends_receipts || feed.insync.syncs() || !core.insync.doubts.is_empty();
    shared.aof.wakes_link.store(wakes_link, Ordering::Release);
    shared.aof.set_awaited(feed.insync.syncs());
}

/// Restores the in-sync state after the node has loaded its files.
pub(crate) fn resume_insync(shared: &Shared, recalled: Recalled) {
    shared.rereading.add(Arc::new(PresentFile));
    let mut core = shared.lock();
    recall_insync(&mut core, recalled);
    remember_insync(&mut core, &shared.aof, &shared.replication);
    shared.aof.set_awaited(core.engine.replication.feed.insync.syncs());
}

/// Writes the final in-sync state at exit. The data are in the append-only file if that is `synced`, and in the
/// snapshot if the node has `saved`.
pub(crate) fn leave_insync(shared: &Shared, synced: bool, saved: bool) {
    let mut core = shared.lock();
    let Some(mut file) = core.insync.file.take() else { return };
    // Note the last sync, so that the next start knows exactly where the append-only file has to end.
    core.insync.recorder.hurry();
    note_past(&mut core, &shared.aof);
    let (config, insync) = (&core.engine.settings.config, &core.engine.replication.feed.insync);
    // A node with a claim has acknowledged nothing that its file lacks, so a full disk costs it no copy.
    let has_claim = insync.wants_claim() || core.insync.is_on_disk(&shared.aof);
    // An exact claim would hide an unconfirmed reboot from the next start.
    let stays_true = is_filed(&core) && if synced { insync.has_rebooted() } else { has_claim };
    let holder = if stays_true {
        Some(Holder::AppendOnly)
    } else if synced && is_filed(&core) {
        Holder::closed(config)
    } else {
        Holder::snapshot(config).filter(|_| saved)
    };
    let claim = holder.filter(|_| insync.is_on()).map(|holder| (insync.copy(), holder));
    file.set_now(config, Memory { terms: insync.terms(), claim, past: core.insync.recorder.past().cloned() });
    // The mark, too, stays true on a disk that takes no more.
    if !stays_true && (synced || shared.aof.commit.is_suspect()) {
        shared.aof.mark.erase();
    }
}

/// The hold with which the replies and messages of the finished batch wait for the set. They tell of no change after the
/// offset `changed_at`, if that is known.
#[inline]
pub(crate) fn hold_for_set(core: &mut Core, changed_at: Option<u64>) -> Hold {
    let engine = &mut core.engine;
    let (now_ms, end, insync) =
        ((engine.driver.boot_ms)(), engine.effects.offset(), &mut engine.replication.feed.insync);
    let place = match changed_at {
        Some(changed_at) => insync.place_of_read(now_ms, end, changed_at),
        None => insync.place_of_reply(now_ms, end),
    };
    if place == u64::MAX || engine.replication.feed.insync.may_serve().is_err() {
        // The node has stopped serving meanwhile, so the hold fails at once.
        let over = Arc::new(Term::default());
        over.prompt.end();
        over.late.end();
        return over.hold(place);
    }
    core.insync.term.hold(place)
}

/// The receipt for the writes that this replica can vouch for. One that must not become the master, or may differ
/// from it, vouches for nothing.
pub(crate) fn receipt(core: &Core, aof: &Aof) -> Option<Receipt> {
    let (config, replication) = (&core.engine.settings.config, &core.engine.replication);
    let mut receipt = replication.feed.insync.receipt(replication.feed.lineage().offset())?;
    let committed = committed_offset(core, aof).unwrap_or(u64::MAX);
    if committed < replication.feed.lineage().offset() && aof.is_stuck() {
        // A replica counts as soon as it joins, so one that cannot catch up would hold the master's replies up again and again.
        return None;
    }
    receipt.offset = receipt.offset.min(committed);
    let has_to_be_admitted = syncs_each_write(config) || core.insync.awaits_disk;
    let is_fit = (!has_to_be_admitted || core.insync.admitted == Some(receipt.copy))
        && replication.link()?.failed_commands() == 0
        && core.engine.figures.facts.process.shutdown.is_none_or(|phase| phase == ShutdownPhase::Requested);
    is_fit.then_some(receipt)
}

/// Tells the writers of the replicas which of them are spares.
fn note_spares(core: &Core) {
    for (replica, is_spare) in core.engine.replication.feed.spares() {
        core.feeding.writer(replica).inspect(|writer| writer.set_spare(is_spare));
    }
}

/// Ends the claim and the notes, before the append-only file gets shorter. Returns whether they are gone from the
/// disk. Blocks.
pub(super) fn forget_files(core: &mut Core) -> bool {
    let (config, insync) = (&core.engine.settings.config, &core.engine.replication.feed.insync);
    // Without any notes, the next start would take the epoch of the terms for that of the data.
    let memory = Memory { terms: insync.terms(), claim: None, past: Some(Past::of(insync.copy())) };
    core.insync.file.as_mut().is_some_and(|file| file.replace(config, memory))
}

/// Keeps the notes about the node's files up to date.
fn note_past(core: &mut Core, aof: &Aof) {
    let (engine, is_filed) = (&core.engine, is_filed(core));
    let sickness = engine.replication.feed.insync.sickness();
    let is_synced = is_filed && engine.settings.config.appendfsync != AppendFsync::No;
    let files = Files {
        is_loading: engine.dataset.loading != Loading::No,
        is_sound: is_filed && !aof.commit.has_gaps() && sickness != Some(Sickness::DiskHangs),
        synced_offset: is_synced.then(|| synced_offset(core, aof)),
        // Asking takes the writer's lock, so ask only while the answer matters.
        has_notes: core.insync.recorder.unsynced_from().is_some()
            && core.insync.file.as_ref().is_some_and(|file| !file.is_behind()),
    };
    let recorder = &mut core.insync.recorder;
    recorder.update(engine.monotonic_ms(), &engine.replication, files, || *aof.synced_place.lock());
    if engine.is_master() && files.synced_offset < recorder.unsynced_from() {
        // The workers of a former master may be waiting for this master's word.
        core.engine.figures.facts.persistence.file.sync_wanted = true;
    }
}

/// Tells the state machine how far the append-only file is synced, if that may stand in for a replica. Returns
/// whether it may.
pub(super) fn report_disk(core: &mut Core, aof: &Aof) -> bool {
    let (config, feed) = (&core.engine.settings.config, &core.engine.replication.feed);
    let stands_in = config.sync_when_alone
        && !syncs_each_write(config)
        && is_filed(core)
        && feed.insync.terms().settings.replies_wait();
    let end = feed.lineage().offset();
    let file = core.insync.file.as_ref().filter(|_| stands_in);
    let disk = file.map(|file| Disk { synced: synced_offset(core, aof), claim: file.state_of_claim() });
    let limit = committed_offset(core, aof).into_iter().chain(core.insync.recorder.unsynced_from()).min();
    core.engine.replication.feed.insync.set_awaited_sync(limit);
    core.engine.replication.feed.insync.set_disk(disk, end);
    disk.is_some()
}

/// Keeps `dump.rdb.insync` and the mark up to date. `waiter` is notified of a claim that changes in the background.
fn remember_insync(core: &mut Core, aof: &Aof, waiter: &Arc<Notify>) {
    if core.insync.file.is_none() {
        return;
    }
    note_past(core, aof);
    let (is_filed, disk_stands_in) = (is_filed(core), report_disk(core, aof));
    let (config, feed) = (&core.engine.settings.config, &mut core.engine.replication.feed);
    let facts = &core.engine.figures.facts.persistence.file;
    let is_filed = is_filed && feed.insync.is_on();
    let is_durable = is_filed && syncs_each_write(config);
    core.insync.durable_from =
        is_durable.then(|| core.insync.durable_from.unwrap_or_else(|| feed.stream().end()));
    let has_all = core.insync.is_on_disk(aof);
    let InSync { file: Some(file), admitted, recorder, .. } = &mut core.insync else { return };
    let claim = has_all.then_some((feed.insync.copy(), Holder::AppendOnly));
    let is_true = if disk_stands_in
        && file.set_claim_soon(config, feed.insync.copy(), feed.insync.wants_claim(), waiter)
    {
        file.set_notes(config, feed.insync.terms(), recorder.past());
        true
    } else {
        let claim = claim.or(feed.insync.wants_claim().then_some((feed.insync.copy(), Holder::AppendOnly)));
        file.set(config, feed.insync.terms(), claim, recorder.past())
    };
    if !is_true {
        // The claim could not be removed. It stays true if its copy acknowledges nothing more, so become a new
        // copy.
        feed.renew_copy();
    }
    let needs_mark = config.appendonly && config.appendfsync != AppendFsync::Always;
    if needs_mark && feed.insync.is_on() {
        aof.mark.create();
    }
    let has_mark = needs_mark && aof.mark.exists();
    aof.mark.set_untied(feed.insync.has_rebooted());
    aof.mark.speak_for((has_mark && is_filed).then(|| feed.insync.copy()), feed.stream().end());
    // A replica whose base has failed may be the only one, and a copy in memory is better than none.
    let awaits_base = !is_filed && facts.rewrite_failures == 0;
    // Without the notes, a power cut would leave a member that does not know its own file.
    let awaits_notes = is_filed && file.is_behind();
    let awaits_disk = has_mark && (awaits_base || awaits_notes);
    if is_true && !awaits_disk && (has_all || !syncs_each_write(config)) {
        *admitted = feed.insync.is_on().then(|| feed.insync.copy());
    }
    core.insync.awaits_disk = awaits_disk;
    if disk_stands_in {
        report_disk(core, aof);
    }
}
