//! A node's start: what its disk shows after each kind of fault. The real [`start::conclude`] decides what the node is then.

use rand::RngExt;
use redoubt_insync::start::{
    self, Claimed, Data, Directives, Evidence, Fault, File, Loaded, Memory, Notes, Origin, Place, Proof,
    Start,
};
use redoubt_insync::{CopyId, Member, Mistake};
use redoubt_planted::Planted;

use super::Store;
use super::file::Left;
use crate::plan::{Flaw, site};
use crate::world::{Event, World};

/// A log has one history, since its entries tell where it has forked.
const HISTORY: u64 = 1;

/// The contents of a node's disk at its start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disk {
    /// All the data that the node had, as with `appendfsync always`.
    Whole,
    /// The append-only file without the writes that had not been synced.
    PowerCut,
    /// After a power cut, a file that was synced for each write and has lost its last entries without a sign.
    Lying(usize),
    /// An append-only file whose checksums prove only a part of it.
    Damaged,
    /// An old snapshot.
    Older,
    /// Only the node's configuration.
    Empty,
    /// No data, but the node's note of the in-sync set: a damaged append-only file was moved away.
    Moved,
    /// An old snapshot that an operator has declared a restore.
    Backup,
}

/// The outcome of a start whose load still runs.
#[derive(Clone, Copy, Debug)]
pub(super) struct Recalled {
    start: Start,
    random: CopyId,
}

fn place(length: usize) -> Place {
    Place { history: HISTORY, offset: length as u64 }
}

impl Store {
    /// The id of the copy that the node holds, even while it is loading and does not know that id yet.
    pub(crate) fn copy(&self) -> CopyId {
        let recalled = self.recalled.and_then(|Recalled { start, random }| start.origin.copy(random));
        recalled.unwrap_or(self.member.copy())
    }

    /// Whether only the node's disk vouches for its copy.
    pub(super) fn rests_on_disk(&self) -> bool {
        self.member.has_rebooted()
            || self.recalled.is_some_and(|recalled| matches!(recalled.start.origin, Origin::RebootedCopy(_)))
    }

    /// Completes a node's start, once it has loaded its files.
    pub(super) fn finish_start(&mut self) {
        self.false_claim = None;
        if let Some(Recalled { start, random }) = self.recalled.take() {
            self.member.start_as(&start, random);
        }
    }

    /// What the node reads of its last run, whose file has `left` and holds `length` entries.
    fn evidence(&self, disk: Disk, left: &Left, length: usize) -> Evidence {
        let copy = self.copy();
        let claimed = match disk {
            Disk::Whole if self.rests_on_disk() => Some(copy),
            Disk::Whole | Disk::PowerCut => self.false_claim.or(left.claim),
            // These faults meet a node that has synced each write, which is the hardest case.
            _ => Some(copy),
        };
        let data = match disk {
            Disk::Empty | Disk::Moved => Data::None,
            Disk::Older | Disk::Backup => Data::Snapshot,
            _ => Data::AppendOnly,
        };
        let memory = Memory {
            terms: self.member.terms(),
            claim: claimed.map(|copy| Claimed { copy, is_open_ended: true, fits: data == Data::AppendOnly }),
            // The notes are older than any loss, so they give none away.
            notes: Some(Notes {
                copy,
                histories: vec![HISTORY],
                formers: Vec::new(),
                is_sound: !left.has_run_ahead,
                synced_offset: 0,
            }),
        };
        Evidence {
            directives: Directives {
                asks_for_set: self.settings.is_on(),
                cuts_torn_end: true,
                keeps_nothing: false,
            },
            data,
            is_restore: disk == Disk::Backup,
            memory: if disk == Disk::Empty { File::Absent } else { File::Sound(memory) },
            mark: (!left.has_run_ahead).then_some(Proof { copy: Some(copy), written: place(length) }),
            has_rebooted: matches!(disk, Disk::PowerCut | Disk::Lying(_)) || self.rests_on_disk(),
            ..Evidence::default()
        }
    }
}

impl World {
    /// The number of entries that a node's disk gives back, unless it was full or has failed a sync.
    fn length_on(&mut self, n: usize, disk: Disk, unsynced: usize) -> usize {
        let (length, synced) = (self.stores[n].log.len(), self.stores[n].synced);
        match disk {
            Disk::Whole => length,
            Disk::PowerCut => length.saturating_sub(unsynced).max(synced.min(length)),
            Disk::Lying(lost) => length.saturating_sub(lost),
            Disk::Damaged => self.rng.random_range(0..=length),
            Disk::Older | Disk::Backup => length / 2,
            Disk::Moved | Disk::Empty => 0,
        }
    }

    /// Sets up the store of a node whose process has started, in the role that its configuration file gives it.
    pub(crate) fn start_store(&mut self, n: usize) {
        if self.stores.is_empty() {
            return;
        }
        self.close_links(n);
        let (now, fresh) = (self.node_ms(n), self.promise.fresh_copy());
        let (unsynced, random) = (self.rng.random_range(0..40), CopyId(self.rng.random()));
        let disk = std::mem::replace(&mut self.stores[n].disk, Disk::Whole);
        let length = self.length_on(n, disk, unsynced);
        let (left, length) = self.close_file(n, disk, length);
        let mistake = match self.plan.planted.get() {
            Some(Flaw::Node(mistake)) => Some(mistake),
            _ => None,
        };
        let zone = match self.plan.line {
            Some(_) => format!("{}/rack-{}", site(self.site_of_node(n)), n % 2),
            None => self.plan.zone_of(n).map_or(String::new(), |zone| format!("zone {zone}")),
        };
        let store = &mut self.stores[n];
        let found = Evidence { planted: Planted::new(mistake), ..store.evidence(disk, &left, length) };
        let fault = (disk == Disk::Damaged).then_some(Fault::Other);
        let start = start::conclude(&found, &Loaded { end: Some(place(length)), fault, ..Loaded::default() });
        let (former, copy) = (store.copy(), start.origin.copy(random).unwrap_or(fresh));
        let lossless = store.member.lossless().filter(|_| found.terms().epoch > 0);
        store.has_lied = matches!(disk, Disk::Lying(1..)) || (store.has_lied && store.rests_on_disk());
        store.false_claim = (disk == Disk::Moved && !start.ends_claim).then_some(former);
        store.file.claim = if start.ends_claim { None } else { left.claim };
        let unsynced = store.log.iter().skip(length).map(|entry| entry.id);
        self.promise.unsynced.entry(n).or_default().extend(unsynced);
        store.log.truncate(length);
        store.synced = length;
        store.young.clear();
        // With the planted mistake of never changing its copy id, a node uses the old id even while it loads.
        let first = if mistake == Some(Mistake::KeepsItsId) { copy } else { fresh };
        store.member = Member::new(now, first, self.nodes[n].of.is_none(), store.settings, found.terms());
        store.member.set_data_epoch(
            store.log.iter().rev().find_map(|entry| entry.beat).map_or(0, |beat| beat.terms.epoch),
        );
        store.member.set_zone(&zone, self.plan.min_zones);
        if disk == Disk::Backup {
            store.member.declare_restore();
            self.promise.is_waived = true;
        }
        mistake.into_iter().for_each(|mistake| store.member.plant(mistake));
        store.recalled = (copy != first).then_some(Recalled { start, random });
        if copy == first {
            store.member.start_as(&start, random);
        }
        lossless.into_iter().for_each(|lossless| store.member.learn_lossless(lossless));
        (store.kept, store.held, store.restarts_at) = (0, Vec::new(), None);
        store.doubts.clear();
        self.trace(|w| format!("{} holds copy {copy} up to {length} ({disk:?})", w.node_name(n)));
        self.queue.push(self.nodes[n].loading_until.max(self.now), Event::Work(n));
    }
}
