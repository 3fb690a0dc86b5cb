//! The files of a node, and what can happen to them while no process runs.
//!
//! The data file is a base and the changes since, each with its place in the stream. As in a real append-only file, there
//! are no heartbeats in it. A snapshot is the same, but only what the node has saved counts.

use redoubt_insync::start::{self, Claimed, Evidence, Fault, File, Loaded, Memory, Place, Proof};
use redoubt_insync::{CopyId, Mistake, Terms};
use redoubt_planted::Planted;
use redoubt_replication::hold::Followed;
use redoubt_replication::lineage::ReplId;
use redoubt_replication::past::{At, Past};

use crate::{Config, Data, Persistence};

/// A node's data at some place in its stream.
#[derive(Clone, Debug, Default)]
pub struct Point {
    pub data: Data,
    /// The history of the data, unless they belong to none that a replica could continue.
    pub(crate) replid: Option<ReplId>,
    pub(crate) offset: u64,
    pub(crate) changed_at: u64,
    pub(crate) db: u32,
    /// The commands that have led here from the point before.
    pub(crate) unit: Vec<u8>,
}

/// Harm that a node's files come to. Each [`Point`] is one that the node has passed.
#[derive(Clone, Debug)]
pub enum Damage {
    /// A checksum of the data file is wrong behind this point.
    Checksum(Point),
    /// A sync has failed behind this point. The file lacks pages, and says so.
    FailedSync(Point),
    /// The data file has lost its end behind this point, and no other file shows that.
    Silent(Point),
    /// Somebody has replaced the data file by this snapshot.
    Snapshot(Point),
    /// The same, as a declared restore.
    Restore(Point),
    /// Somebody has moved the data file away, and the other files do not show how long it was.
    Moved,
    /// `dump.rdb.insync` is damaged.
    Memory,
    /// `dump.rdb.insync` is gone.
    NoMemory,
    /// No file proves which copy the data are.
    NoProof,
}

#[derive(Clone, Debug, Default)]
pub struct Disk {
    /// No write reaches the disk, although the node may not have noticed that.
    pub is_stuck: bool,
    /// The next sync fails. The file then looks whole until the next power cut, whatever later syncs say.
    pub fails_next_sync: bool,
    pub(crate) points: Vec<Point>,
    /// The numbers of points that the kernel has, and that the disk has.
    pub(crate) written: usize,
    pub(crate) synced: usize,
    /// The number of points before those that a failed sync has left out.
    pub(crate) hole: Option<usize>,
    /// The histories that the points pass through.
    pub(crate) histories: Vec<u64>,
    pub(crate) is_snapshot: bool,
    pub(crate) is_restore: bool,
    /// The damage that a load meets, with the mistake by which it would overlook that.
    pub(crate) flaw: Option<(Point, Mistake)>,
    /// The disk has lost synced writes, and no master has made up for that yet.
    pub(crate) has_lied: bool,
    pub(crate) has_rebooted: bool,
    pub(crate) mark: Option<Proof>,
    /// `dump.rdb.insync`: the terms, the claim, and the last versions of the notes.
    pub(crate) terms: Terms,
    pub(crate) claim: Option<Claimed>,
    pub(crate) notes: Vec<Past>,
    pub(crate) is_memory_damaged: bool,
    pub(crate) has_lineage: bool,
    /// `dump.rdb.replica`.
    pub(crate) has_sentinels: bool,
    pub(crate) followed: Option<Followed>,
}

/// The number that stands for a replication id.
pub(crate) fn history_number(replid: ReplId) -> u64 {
    u64::from_str_radix(&replid.as_str()[..16], 16).expect("a replication id is hexadecimal")
}

impl Point {
    /// The data of another deployment at some offset.
    pub fn foreign(replid: ReplId, offset: u64) -> Point {
        let mut data = Data::default();
        (data.changes, data.counts[0]) = (data.changes.grown(), offset as usize);
        data.set(0, data.value(0).grown());
        Point { data, replid: Some(replid), offset, changed_at: offset, ..Point::default() }
    }

    /// The same data in a file that tells no place.
    #[must_use]
    pub fn without_place(self) -> Point {
        Point { replid: None, ..self }
    }

    pub(crate) fn at(&self) -> Option<At> {
        self.replid.map(|replid| (replid, self.offset))
    }

    pub(crate) fn place(&self) -> Option<Place> {
        self.at().map(|(replid, offset)| Place { history: history_number(replid), offset })
    }
}

impl Disk {
    /// The point that lies `changes` before the end of the data file, or else its base.
    pub fn point_before_end(&self, changes: usize) -> Point {
        self.points.get(self.written.saturating_sub(changes + 1)).cloned().unwrap_or_default()
    }

    /// The point in the middle of the data file.
    pub fn halfway(&self) -> Point {
        self.point_before_end(self.written / 2)
    }

    /// The point up to which the data file is on disk.
    pub fn synced_point(&self) -> Point {
        self.point_before_end(self.written - self.synced)
    }

    /// Whether a sync has failed, and the file has no new base yet.
    pub fn has_hole(&self) -> bool {
        self.hole.is_some()
    }

    /// Harms the files of a node that does not run.
    pub fn suffer(&mut self, damage: Damage) {
        match damage {
            Damage::Checksum(sound) => self.flaw = Some((sound, Mistake::TrustsDamagedFile)),
            Damage::FailedSync(sound) => self.flaw = Some((sound, Mistake::ForgetsFailedSync)),
            Damage::Silent(end) => {
                self.has_lied |= self.points.last().is_some_and(|last| last.data != end.data);
                self.points.retain(|point| {
                    point.offset <= end.offset && end.data.changes.begins_with(&point.data.changes)
                });
                if self.points.last().is_none_or(|last| last.data != end.data) {
                    self.points = vec![end];
                }
                self.hide_loss();
            }
            Damage::Snapshot(point) => {
                self.begin_with(point);
                (self.is_snapshot, self.claim) = (true, None);
            }
            Damage::Restore(point) => {
                self.suffer(Damage::Snapshot(point));
                self.is_restore = true;
            }
            Damage::Moved => {
                self.points.clear();
                self.hide_loss();
            }
            Damage::Memory => self.is_memory_damaged = true,
            Damage::NoMemory => (self.terms, self.claim, self.notes) = Default::default(),
            Damage::NoProof => (self.claim, self.mark, self.notes) = Default::default(),
        }
    }

    /// Makes the mark and the notes as old as the data file that is left, which is the hardest case.
    fn hide_loss(&mut self) {
        self.truncate(self.points.len());
        let end = self.points.last().and_then(Point::place);
        self.mark = self.mark.zip(end).map(|(mark, written)| Proof { written, ..mark });
        let is_newer =
            |past: &mut Past| past.evidence(history_number).synced_offset > end.map_or(0, |end| end.offset);
        while self.notes.pop_if(is_newer).is_some() {}
    }

    /// Replaces the data file by one that is on disk, and has only this base.
    pub(crate) fn begin_with(&mut self, base: Point) {
        (self.points, self.written, self.synced) = (vec![base], 1, 1);
        (self.hole, self.flaw, self.is_restore) = (None, None, false);
        self.truncate(1);
    }

    /// Cuts the data file off behind so many points.
    pub(crate) fn truncate(&mut self, len: usize) {
        self.points.truncate(len);
        (self.written, self.synced) = (self.points.len(), self.synced.min(self.points.len()));
        let mut replids = Vec::from_iter(self.points.iter().filter_map(|point| point.replid));
        replids.dedup();
        self.histories = replids.into_iter().map(history_number).collect();
    }

    /// Cuts the file off at a fork, if it reaches back so far. Returns the data there, and the selected database.
    pub(crate) fn cut_at(&mut self, offset: u64) -> Option<(Data, u32)> {
        let last = self.points.iter().rposition(|point| point.replid.is_some() && point.offset <= offset)?;
        self.truncate(last + 1);
        (self.synced, self.claim, self.mark) = (last + 1, None, None);
        Some((self.points[last].data.clone(), self.points[last].db))
    }

    /// The evidence that a node with these directives reads before it loads its data.
    pub(crate) fn evidence(&self, config: &Config) -> Evidence {
        let data = match (self.points.is_empty(), self.is_snapshot) {
            (true, _) => start::Data::None,
            (false, true) => start::Data::Snapshot,
            (false, false) => start::Data::AppendOnly,
        };
        let notes = self.notes.last().map(|past| past.evidence(history_number));
        Evidence {
            directives: start::Directives {
                asks_for_set: config.insync.is_on(),
                is_automatic: config.insync.is_automatic,
                cuts_torn_end: true,
                keeps_nothing: false,
            },
            data,
            is_restore: self.is_restore,
            is_master: config.master.is_none(),
            has_lineage: config.rejoin_guard && self.has_lineage,
            memory: match self.terms.epoch {
                _ if self.is_memory_damaged => File::Damaged,
                0 => File::Absent,
                _ => File::Sound(Memory { terms: self.terms, claim: self.claim, notes }),
            },
            mark: self.mark,
            has_rebooted: self.has_rebooted && config.persistence != Persistence::Snapshots,
            planted: Planted::new(config.member_mistake),
        }
    }

    /// The point at which a load ends, and what it has found.
    pub(crate) fn load(&self, config: &Config) -> (Point, Loaded) {
        let mut end = self.point_before_end(0);
        let mut loaded = Loaded { histories: self.histories.clone(), ..Loaded::default() };
        match &self.flaw {
            None => {}
            Some((_, mistake)) if config.member_mistake == Some(*mistake) => end.data = end.data.garbled(),
            Some((sound, _)) => (end, loaded.fault) = (sound.clone(), Some(Fault::Other)),
        }
        loaded.end = if self.is_restore { None } else { end.place() };
        loaded.has_no_commands = self.points.len() <= 1;
        (end, loaded)
    }

    /// The copy that a node would be which started from these files. Only the first half counts of one after a power cut.
    pub(crate) fn copy(&self, config: &Config) -> Option<CopyId> {
        start::conclude(&self.evidence(config), &self.load(config).1).origin.copy(CopyId(u64::MAX))
    }
}
