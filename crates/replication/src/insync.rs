//! The messages that replication carries for the in-sync set (crate `redoubt-insync`). Redis ignores all of them.
//!
//! ```text
//! replica → master   REPLCONF capa eof capa psync2 capa insync
//! master → replica   +OK <terms>                                 unless a Redis is among its own masters
//! in the stream      REPLCONF GETACK <terms> LEASE <ms>          a beat, with VOUCHED <offset> once there is one
//! replica → master   REPLCONF ACK <offset> COPY <receipt>        after each turn, with SICK 1, ZONE <zone> and SITE <site> if it has these
//! ```
//!
//! `SITE` is left out if it equals `ZONE`. A replica with a site also says `capa site:<name>`, since it sends no receipt during a
//! full synchronisation. With a serving site, a beat has `TIME <ms since 1970>` too: when its sender was last sure to be the master.

use rand::Rng;
use redoubt_insync::{CopyId, Facts, Link, Member, Receipt};
use redoubt_wire::log::Level;
use smallvec::SmallVec;

use super::feed::{Feed, ReplicaId};
use super::link::{Queued, ReplicaLink, State};
use super::options::ReplicaOptions;

impl Feed {
    /// Generates a fresh copy id for the in-sync set.
    pub fn new_copy_id(&mut self) -> CopyId {
        CopyId(self.rng.next_u64())
    }

    /// Takes a new copy id, because the node is about to drop or replace its data.
    pub fn renew_copy(&mut self) {
        let copy = self.new_copy_id();
        self.insync.replace_copy(copy);
    }

    /// Records the in-sync receipt (copy id and offset) that came with a replica's acknowledgement. `shares_host` says
    /// that the replica connects from this node's own address.
    pub fn handle_receipt(&mut self, id: ReplicaId, receipt: Option<Receipt>, shares_host: bool) {
        if let Some(replica) = self.replicas.get_mut(&id) {
            (replica.receipt, replica.shares_host) = (receipt, shares_host);
            if replica.address.is_none() {
                replica.address = Some(replica.name());
            }
        }
    }

    /// Each replica, and whether it is a spare: replies wait for another replica, and not for this one.
    pub fn spares(&self) -> impl Iterator<Item = (ReplicaId, bool)> {
        let set = self.insync.status().set.filter(|set| self.insync.replies_wait() && set.replicas() > 0);
        self.replicas.iter().map(move |(id, replica)| {
            let is_out =
                set.as_ref().zip(replica.receipt).is_some_and(|(set, receipt)| !set.contains(receipt.copy));
            (*id, is_out || replica.options.is_archiver)
        })
    }

    /// Updates the in-sync state machine with the stream and the replicas. `now_ms` is on that machine's clock.
    pub fn update_insync(&mut self, now_ms: u64) {
        if self.backlog.is_none() && self.insync.is_serving() {
            // Only with a backlog do offsets count bytes, and the append-only file record them. Copies are ranked by them.
            self.lineage.renew(&mut self.rng);
            self.create_backlog();
        }
        let mut links = SmallVec::<Link<'_>, 4>::new();
        let may_join = |options: &ReplicaOptions| !options.is_second() && !options.is_archiver;
        for replica in self.replicas.values_mut().filter(|replica| may_join(&replica.options)) {
            if replica.address.is_none() && !replica.is_online() {
                replica.address = Some(replica.name());
            }
            let (receipt, shares_host) = (replica.receipt, replica.shares_host);
            links.extend(replica.address.as_deref().map(|address| Link { address, receipt, shares_host }));
        }
        self.insync.update(now_ms, &Facts { end: self.lineage.offset(), paused: self.paused, links: &links });
    }
}

impl ReplicaLink {
    /// Whether the in-sync heartbeats in the stream count for this replica.
    pub fn heeds_beats(&self) -> bool {
        self.heeds_beats
    }

    /// Refuses to sync from a master that may know only an older in-sync record than we do. Returns whether the attempt
    /// ends for that reason.
    pub(super) fn refuses_master(&mut self, now_ms: u64, insync: &mut Member) -> bool {
        let ours = insync.terms().epoch;
        let way_out = match insync.terms().shard {
            0 => {
                "The Sentinels will name the right master. To follow this one all the same: REPLICAOF INSYNC FORGET"
            }
            _ => {
                "The shard's record will name the right master. If that lasts, ask this node why: CLUSTER INSYNC"
            }
        };
        let text = match self.greeting.take() {
            Some(Ok(terms)) if !insync.greeted(terms) => format!(
                "This replica keeps its data: its master may lack acknowledged writes (epoch of the in-sync set: {ours} here, {} there). {way_out}.",
                terms.epoch
            ),
            Some(Err(error)) if insync.is_on() => format!(
                "The master refuses REPLCONF, which the in-sync set needs: '{error}'. Check masterauth, and the rights of masteruser."
            ),
            _ => return false,
        };
        self.outputs.retain(|queued| !matches!(queued, Queued::Psync));
        self.log(Level::Warning, text);
        self.retry_later(now_ms);
        true
    }

    /// Cuts short the delay before the next connection attempt.
    pub(super) fn hurry(&mut self, now_ms: u64) {
        if matches!(self.state, State::Connect { .. }) && !self.is_waiting() {
            self.state = State::Connect { retry_at: now_ms };
        }
    }
}
