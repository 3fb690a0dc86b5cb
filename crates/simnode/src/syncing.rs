//! A running node keeps its files: the changes, their syncs, the claim, the mark and the notes.
//!
//! Syncs and changes of a lone master's claim take time, and do not end while the disk is stuck. The other small files
//! are written at once.

use redoubt_insync::start::{Claimed, Proof};
use redoubt_insync::{Claim, CopyId, Sickness};
use redoubt_replication::recorder::Files;
use redoubt_simkit::time::{SECOND, Us};

use crate::disk::history_number;
use crate::{Node, Persistence, Point};

/// The number of points at which the older half of a file makes way, as in a rewrite.
const MOST_POINTS: usize = 4000;
/// The number of versions of the notes that a disk which lies can go back to.
const MOST_NOTES: usize = 16;

/// The operations that are under way on a node's files.
#[derive(Debug, Default)]
pub(crate) struct Syncing {
    /// The data file does not hold the data in memory, and needs a new base.
    pub is_stale: bool,
    /// The time at which the sync ends, and the number of points that it covers.
    sync: Option<(Us, usize)>,
    /// The time at which the last sync began.
    synced_at: Us,
    /// The time at which the file gets a new base after a failed sync.
    rewritten_at: Option<Us>,
    /// The time at which the write of the claim ends, and the copy that it names then.
    pub claiming: Option<(Us, Option<CopyId>)>,
}

pub(crate) fn open_claim(copy: CopyId) -> Claimed {
    Claimed { copy, is_open_ended: true, fits: true }
}

impl Node {
    /// The node's present data and their place, as a snapshot would have them.
    pub fn point(&self) -> Point {
        let (feed, link) = (&self.repl.feed, self.repl.link());
        let has_place = link.map_or(feed.backlog().is_some(), |link| link.is_resumable());
        Point {
            data: self.data.clone(),
            replid: has_place.then(|| feed.lineage().known_replid()),
            offset: self.offset(),
            changed_at: feed.lineage().changed_at(),
            db: self.stream_db(),
            unit: Vec::new(),
        }
    }

    /// Brings the data to the disk at once: SAVE, or a sync of the append-only file.
    pub fn save(&mut self) {
        if self.is_loading() || self.syncing.is_stale || self.is_disk_stuck() {
            return;
        }
        if self.disk.is_snapshot {
            self.disk.begin_with(self.point());
        }
        (self.disk.written, self.disk.synced) = (self.disk.points.len(), self.disk.points.len());
    }

    fn is_disk_stuck(&self) -> bool {
        self.disk.is_stuck || self.sickness.is_some_and(|sickness| sickness != Sickness::WorkersStuck)
    }

    /// Whether an append-only file is in force.
    fn is_filed(&self) -> bool {
        !self.disk.is_snapshot && !self.syncing.is_stale
    }

    /// Whether an append-only file holds the data, and takes every change.
    pub(crate) fn has_sound_file(&self) -> bool {
        self.is_filed() && self.disk.hole.is_none()
    }

    /// Adds the `unit` that has just changed the data to the append-only file.
    pub(crate) fn file_change(&mut self, unit: Vec<u8>) {
        if !self.is_filed() {
            return;
        }
        let point = Point { unit, ..self.point() };
        if let Some(replid) = point.replid
            && self.disk.points.last().is_none_or(|last| last.replid != Some(replid))
        {
            self.disk.histories.push(history_number(replid));
        }
        self.disk.points.push(point);
    }

    /// Records that the data no longer continue the file.
    pub(crate) fn leave_file(&mut self) {
        self.disk.truncate(self.disk.written);
        self.syncing = Syncing { is_stale: true, ..Syncing::default() };
    }

    /// Brings all files up to date, and tells the node's part in the set what the disk has.
    pub(crate) fn keep_files(&mut self) {
        self.write_data();
        self.write_notes();
        self.drive_syncs();
        let limit = self.committed_offset().into_iter().chain(self.recorder.unsynced_from()).min();
        self.repl.feed.insync.set_awaited_sync(limit);
        let (disk, repl) = (&mut self.disk, &self.repl);
        let is_known = repl.link().is_some() || repl.feed.backlog().is_some();
        disk.has_lineage = is_known || (disk.has_lineage && repl.feed.is_guarded());
        disk.has_sentinels = repl.link().is_some() && repl.has_sentinels();
        let followed = repl.followed().filter(|_| repl.link().is_some() && repl.is_supervised());
        if disk.followed.as_ref() != followed {
            disk.followed = followed.cloned();
        }
    }

    fn write_data(&mut self) {
        if self.is_disk_stuck() {
            return;
        }
        // A file that no replica could continue begins anew when the node has a history.
        let lineage = self.repl.feed.lineage();
        let is_known =
            self.disk.points.last().and_then(|last| last.replid).is_some_and(|id| lineage.knows(id));
        let has_history =
            if self.is_master() { self.repl.feed.backlog().is_some() } else { self.is_linked() };
        // Damaged files stay until a master has confirmed the data.
        let is_confirmed = match self.is_master() {
            true => self.disk.flaw.is_none() || !self.member().is_waiting(),
            false => self.is_linked(),
        };
        let needs_base = match self.disk.is_snapshot {
            _ if self.syncing.is_stale => true,
            true => self.config.persistence != Persistence::Snapshots,
            false => has_history && !is_known,
        };
        if needs_base && is_confirmed && !self.is_loading() {
            self.disk.begin_with(self.point());
            self.disk.is_snapshot = self.config.persistence == Persistence::Snapshots;
            self.syncing = Syncing { claiming: self.syncing.claiming, ..Syncing::default() };
        }

        let disk = &mut self.disk;
        disk.written = disk.points.len();
        if disk.synced > MOST_POINTS && disk.hole.is_none() && self.syncing.sync.is_none() {
            disk.points.drain(..MOST_POINTS / 2);
            disk.synced -= MOST_POINTS / 2;
            disk.truncate(disk.points.len());
        }
    }

    /// The offset up to which the disk has every change.
    fn synced_offset(&self) -> u64 {
        self.offset_before(self.disk.synced)
    }

    /// The offset beyond which the node acknowledges nothing, if it has an append-only file: that of the changes in the
    /// file, or with `appendfsync always` of those on disk.
    pub(crate) fn committed_offset(&self) -> Option<u64> {
        let syncs = self.config.persistence == Persistence::Always;
        self.is_filed().then(|| self.offset_before(if syncs { self.disk.synced } else { self.disk.written }))
    }

    /// The offset at which the change begins that follows so many `points` of the file, or else the stream's end.
    fn offset_before(&self, points: usize) -> u64 {
        let next = self.disk.points.get(points);
        next.map_or(self.offset(), |next| next.offset.saturating_sub(next.unit.len() as u64))
    }

    /// CONFIG SET appendfsync always, up to the end of its first sync.
    pub fn sync_each_write(&mut self) {
        self.save();
        self.config.persistence = Persistence::Always;
    }

    fn write_notes(&mut self) {
        let files = Files {
            is_loading: self.is_loading(),
            is_sound: self.has_sound_file(),
            synced_offset: self.is_filed().then(|| self.synced_offset()),
            has_notes: !self.is_disk_stuck(),
        };
        let synced = self.disk.points.get(self.disk.synced.wrapping_sub(1));
        self.recorder.update(self.now_ms(), &self.repl, files, || synced?.at());
        let (disk, member) = (&mut self.disk, &mut self.repl.feed.insync);
        (disk.terms, disk.is_memory_damaged) = (member.terms(), false);
        disk.has_lied &= member.has_rebooted();
        match self.recorder.past() {
            None => disk.notes.clear(),
            Some(past) if disk.notes.last() == Some(past) => {}
            Some(past) => {
                if disk.notes.len() >= MOST_NOTES {
                    disk.notes.remove(0);
                }
                disk.notes.push(past.clone());
            }
        }
    }

    /// Ends the syncs and the writes of the claim that are due, and begins those that are needed.
    pub(crate) fn drive_syncs(&mut self) {
        let (copy, terms) = (self.member().copy(), self.member().terms());
        let is_filed = self.is_filed() && terms.settings.is_on();
        let persistence = self.config.persistence;
        if persistence != Persistence::Snapshots {
            self.drive_sync();
        }
        // The claim of a former copy ends at once.
        self.disk.claim.take_if(|claim| claim.copy != copy);
        self.syncing.claiming.take_if(|(_, claimed)| claimed.is_some_and(|claimed| claimed != copy));
        let stands_in = persistence == Persistence::EverySecond && self.config.syncs_alone;
        if !(stands_in && is_filed && terms.settings.replies_wait()) {
            self.disk.claim = (is_filed && persistence == Persistence::Always).then(|| open_claim(copy));
            self.syncing.claiming = None;
            let end = self.offset();
            return self.repl.feed.insync.set_disk(None, end);
        }

        if !self.is_disk_stuck()
            && let Some((_, claimed)) = self.syncing.claiming.take_if(|(at, _)| *at <= self.now)
        {
            self.disk.claim = claimed.map(open_claim);
        }
        self.report_disk();
        let wanted = self.member().wants_claim().then_some(copy);
        let on_disk = self.disk.claim.map(|claim| claim.copy);
        if self.syncing.claiming.map_or(on_disk, |(_, claimed)| claimed) != wanted {
            // A write that is overtaken may reach the disk first.
            if let Some((_, Some(overtaken))) = self.syncing.claiming.filter(|_| !self.is_disk_stuck()) {
                self.disk.claim = Some(open_claim(overtaken));
            }
            self.syncing.claiming = Some((self.soon(2 * self.config.write), wanted));
            self.report_disk();
        }
        self.drive_sync();
    }

    fn report_disk(&mut self) {
        let claim = match self.syncing.claiming {
            Some((at, _)) if at <= self.now && self.sickness != Some(Sickness::DiskHangs) => Claim::Failed,
            Some(_) => Claim::Changing,
            None if self.disk.claim.is_some() => Claim::Present,
            None => Claim::Absent,
        };
        let (disk, end) = (redoubt_insync::Disk { synced: self.synced_offset(), claim }, self.offset());
        self.repl.feed.insync.set_disk(Some(disk), end);
    }

    fn drive_sync(&mut self) {
        if self.is_disk_stuck() {
            return;
        }
        if self.syncing.rewritten_at.take_if(|at| *at <= self.now).is_some() {
            (self.disk.hole, self.disk.synced) = (None, self.disk.written);
        }
        if let Some((_, points)) = self.syncing.sync.take_if(|(at, _)| *at <= self.now) {
            if std::mem::take(&mut self.disk.fails_next_sync) {
                self.disk.hole = self.disk.hole.or(Some(self.disk.synced));
                self.syncing.rewritten_at = Some(self.now + self.config.load);
            } else {
                self.disk.synced = self.disk.synced.max(points.min(self.disk.written));
            }
        }
        if self.next_sync_at().is_some_and(|at| at <= self.now) {
            self.syncing.sync = Some((self.soon(self.config.write), self.disk.written));
            self.syncing.synced_at = self.now;
        }
    }

    /// The time at which the next sync is to begin, if one is needed and none is under way.
    fn next_sync_at(&self) -> Option<Us> {
        let is_busy = self.syncing.sync.is_some() || self.syncing.rewritten_at.is_some();
        if is_busy || !self.is_filed() || self.disk.synced == self.disk.written {
            return None;
        }
        let begins_epoch = self.is_master() && Some(self.synced_offset()) < self.recorder.unsynced_from();
        Some(
            self.syncing.synced_at
                + if self.member().syncs() || begins_epoch || self.config.persistence == Persistence::Always {
                    0
                } else {
                    SECOND
                },
        )
    }

    pub(crate) fn next_file_timer(&self, now: Us) -> Option<Us> {
        let Syncing { sync, rewritten_at, claiming, .. } = self.syncing;
        let times = [sync.map(|(at, _)| at), claiming.map(|(at, _)| at), rewritten_at, self.next_sync_at()];
        // What is overdue waits for a disk that is stuck.
        times.into_iter().flatten().filter(|at| *at > now).min()
    }

    /// The mark that the process leaves behind if it ends now.
    pub(crate) fn mark(&self) -> Option<Proof> {
        let has_mark = self.config.persistence == Persistence::EverySecond && self.member().is_on();
        if !has_mark || !self.is_filed() {
            return None;
        }
        Some(Proof { copy: Some(self.member().copy()), written: self.disk.point_before_end(0).place()? })
    }
}
