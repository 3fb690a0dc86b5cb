//! The messages that replication carries for the in-sync set (crate `redoubt-insync`). Redis ignores all of them.
//!
//! ```text
//! replica → master   REPLCONF capa eof capa psync2 capa insync
//! master → replica   +OK <terms>                                 unless a Redis is among its own masters
//! in the stream      REPLCONF GETACK <terms> LEASE <ms>          a beat, with VOUCHED <offset> once there is one
//! replica → master   REPLCONF ACK <offset> COPY <receipt>        after each turn, with SICK 1, ZONE <zone>, SITE <site> and PRIORITY <n> if it has these
//! ```
//!
//! `SITE` is left out if it equals `ZONE`. A replica with a site also says `capa site:<name>`, since it sends no receipt during a
//! full synchronisation. With a serving site, a beat has `TIME <ms since 1970>` too: when its sender was last sure to be the master.

use rand::Rng;
use redoubt_insync::{Beat, CopyId, Facts, Link, Member, Receipt, Terms, Zone};
use redoubt_wire::log::Level;
use smallvec::SmallVec;

use super::feed::{Feed, ReplicaId};
use super::link::{Queued, ReplicaLink, State, command};
use super::options::ReplicaOptions;
use super::role::Replication;

/// The values of the option `name` among the options of a REPLCONF.
pub fn values<'a>(options: &'a [&'a [u8]], name: &'a str) -> impl Iterator<Item = &'a str> {
    let pairs = options.as_chunks::<2>().0.iter();
    let named = pairs.filter(|[option, _]| option.eq_ignore_ascii_case(name.as_bytes()));
    named.filter_map(|[_, value]| std::str::from_utf8(value).ok())
}

/// The receipt among the options of a REPLCONF ACK, if the replica has sent one.
pub fn receipt_in(options: &[&[u8]]) -> Option<Receipt> {
    let receipt = values(options, "copy").find_map(Receipt::parse)?;
    let zone = values(options, "zone").find_map(Zone::parse).unwrap_or_default();
    Some(Receipt {
        is_sick: values(options, "sick").any(|value| value == "1"),
        zone,
        site: values(options, "site").find_map(Zone::parse).unwrap_or(zone),
        priority: values(options, "priority").find_map(|word| word.parse().ok()).unwrap_or(receipt.priority),
        ..receipt
    })
}

impl Replication {
    /// The terms with which this node answers the options of a REPLCONF, if they ask for them.
    pub fn terms_for(&self, options: &[&[u8]]) -> Option<Terms> {
        let terms = self.feed.insync.terms();
        let knows_terms = self.follows_terms() || terms.epoch > 0;
        (knows_terms && values(options, "capa").any(|capa| capa == "insync")).then_some(terms)
    }

    /// Takes in the heartbeat among the options of a REPLCONF in the master's stream, if there is one.
    pub fn hear_beat(&mut self, options: &[&[u8]]) {
        let Some(terms) = values(options, "getack").find_map(Terms::parse) else { return };
        if !self.follows_terms() {
            return;
        }
        let number = |name| values(options, name).find_map(|value| value.parse().ok());
        let (lease_ms, vouched) = (number("lease"), number("vouched").unwrap_or(0));
        self.feed.insync.heard(Beat { terms, lease_ms, vouched });
        if let Some(time_ms) = number("time") {
            self.feed.insync.heard_time(time_ms);
        }
    }

    /// Whether the heartbeats in the stream count for this node.
    fn follows_terms(&self) -> bool {
        self.link().is_none_or(|link| link.heeds_beats)
    }
}

impl Feed {
    /// Puts a heartbeat into the stream. `unix_ms` is the time of day.
    pub fn append_beat(&mut self, now_ms: u64, Beat { terms, lease_ms, vouched }: Beat, unix_ms: u64) {
        let mut words = vec!["REPLCONF".to_string(), "GETACK".into(), terms.to_string()];
        let vouched = (vouched > 0).then_some(vouched);
        for (name, value) in
            [("LEASE", lease_ms), ("VOUCHED", vouched), ("TIME", self.insync.time_for_beat(unix_ms))]
        {
            if let Some(value) = value {
                words.extend([name.into(), value.to_string()]);
            }
        }
        self.append_bare(now_ms, &command(&Vec::from_iter(words.iter().map(String::as_bytes))));
    }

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

    /// The address of the replica at this host and port, if that may join the set.
    pub fn joinable_at(&self, host: &str, port: u16) -> Option<String> {
        let mut replicas = self.replicas.values().filter(|replica| replica.receipt.is_some());
        replicas
            .find(|it| it.options.listening_port == i64::from(port) && it.ip().eq_ignore_ascii_case(host))
            .map(|it| it.name())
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
    /// Refuses to sync from a master that may know only an older in-sync record than we do, and that `is_unrelated` if it shares
    /// no history with us. Returns whether the attempt ends for that reason.
    pub(super) fn refuses_master(&mut self, now_ms: u64, insync: &mut Member, is_unrelated: bool) -> bool {
        if let Some(Ok(_)) = self.greeting {
            insync.leave_for(self.introduction.is_none(), is_unrelated);
        }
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
