//! Clients' requests, and their replies: these wait for the set and the file, and those to pops outlast the master's term (rule 12).

use std::collections::{BTreeMap, VecDeque};

use redoubt_insync::{LONGEST_DOUBT_MS, Ms};
use redoubt_replication::lineage::ReplId;
use redoubt_simkit::time::Us;

use crate::promise::Outcome;
use crate::{Data, Key, Kind, Node, Output, Reply, Request};

#[derive(Debug, Default)]
pub(crate) struct Waiting {
    /// The offset up to which the set has acknowledged this term.
    pub kept: u64,
    replies: Vec<Held>,
    doubts: Vec<Doubt>,
    /// The offset after each key's last write on this node.
    changed_at: BTreeMap<Key, u64>,
    /// With a bounded loss: the data after each write that may still be lost, with its time.
    young: VecDeque<(Ms, Data)>,
}

/// A reply that waits for the set and the file.
#[derive(Debug)]
struct Held {
    reply: Reply,
    /// The offset that the set has to acknowledge.
    place: u64,
    /// The offset after the last change that the reply tells of.
    seen: u64,
}

/// The reply to a pop that waits for its fate.
#[derive(Debug)]
struct Doubt {
    reply: Reply,
    /// The history of the pop, and the offset at which it ends.
    place: (ReplId, u64),
    until_ms: Ms,
}

impl Node {
    /// Whether the node would run a client's read or write now.
    pub fn may_run(&self, now: Us, writes: bool) -> bool {
        let (member, is_paused) = (self.member(), self.is_paused(now));
        let serves = self.is_running && self.is_master() && !self.is_loading() && member.may_serve().is_ok();
        if !writes {
            return serves && !(is_paused && member.has_yielded());
        }
        let is_refused = self.repl.feed.is_guarded() || member.may_write(|| self.clock_ms(now)).is_err();
        serves && !is_paused && !is_refused && self.sickness.is_none()
    }

    /// Runs a client's request, if the node takes it now.
    pub fn execute(&mut self, now: Us, request: Request) {
        let (key, kind) = (request.key, request.kind);
        if !self.may_run(now, kind.writes()) {
            return;
        }
        self.now = now;
        if kind.writes() {
            self.change(now, |data| data.set(key, data.value(key).grown()));
            self.waiting.changed_at.insert(key, self.offset());
        }
        let (now_ms, end, terms) = (self.now_ms(), self.offset(), self.member().terms());
        let bound_ms = if self.member().is_serving() { terms.settings.max_unacknowledged_ms } else { 0 };
        let reply = match bound_ms {
            0 => Reply::new(request, &self.data, terms, self.member().is_serving()),
            _ => Reply::new(request.without_freshness(), &self.outgrown(bound_ms.into()), terms, true),
        };
        let reply = if self.config.insync.is_automatic && terms.epoch == 0 { reply.unaware() } else { reply };
        let member = &mut self.repl.feed.insync;
        let seen = if kind == Kind::PlainRead {
            self.waiting.changed_at.get(&key).copied().unwrap_or(0)
        } else {
            end
        };
        let place = match kind {
            _ if !member.replies_wait() => 0,
            Kind::PlainRead => member.place_of_read(now_ms, end, seen),
            _ => member.place_of_reply(now_ms, end),
        };
        self.waiting.replies.push(Held { reply, place, seen });
        self.settle(now);
    }

    /// The data that a reply promises if writes may be lost for `bound_ms`: those after the newest write that is older.
    fn outgrown(&mut self, bound_ms: Ms) -> Data {
        let (now_ms, young) = (self.now_ms(), &mut self.waiting.young);
        if young.back().is_some_and(|(_, data)| *data == self.data) {
            // Only a write shows that the bound has held.
            return Data::default();
        }
        young.push_back((now_ms, self.data.clone()));
        let old = young.partition_point(|(at, _)| at + bound_ms < now_ms);
        young.drain(..old).next_back().map_or_default(|(_, data)| data)
    }

    /// The number of pops that wait for their fate.
    pub fn pops_in_doubt(&self) -> usize {
        self.waiting.doubts.len()
    }

    pub(crate) fn release_replies(&mut self, kept: u64) {
        self.waiting.kept = kept;
        if !self.is_master() && !self.waiting.replies.is_empty() {
            return self.void_replies();
        }
        let committed = self.committed_offset().unwrap_or(u64::MAX);
        let released =
            self.waiting.replies.extract_if(.., |held| held.place <= kept && held.seen <= committed);
        self.outputs.extend(released.map(|held| Output::Reply(held.reply)));
    }

    /// Fails the replies that wait, except for those to pops.
    pub(crate) fn void_replies(&mut self) {
        let (replid, until_ms) = (self.repl.feed.lineage().replid(), self.now_ms() + LONGEST_DOUBT_MS);
        self.waiting.kept = 0;
        for Held { reply, seen: end, .. } in std::mem::take(&mut self.waiting.replies) {
            if reply.is_pop() {
                self.waiting.doubts.push(Doubt { reply, place: (replid, end), until_ms });
            } else {
                self.outputs.push_back(Output::Reply(reply.with(Outcome::Unknown)));
            }
        }
        if !self.member().is_serving() {
            self.waiting.changed_at.clear();
            self.waiting.young.clear();
        }
    }

    /// Sends or fails the replies whose fate has become known.
    pub(crate) fn settle_doubts(&mut self) {
        for doubt in std::mem::take(&mut self.waiting.doubts) {
            let (replid, end) = doubt.place;
            let outcome = match self.repl.fates(replid).filter_map(|fate| fate.of(end)).max() {
                Some(true) => Outcome::Late,
                Some(false) => Outcome::Lost,
                None if self.now_ms() >= doubt.until_ms => Outcome::Unknown,
                None => {
                    self.waiting.doubts.push(doubt);
                    continue;
                }
            };
            self.outputs.push_back(Output::Reply(doubt.reply.with(outcome)));
        }
    }
}
