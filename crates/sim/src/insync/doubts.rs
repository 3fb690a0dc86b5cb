//! Replies that carry removed data, from the end of their master's term until their fate is known (rule 12).
//!
//! Every second write counts as a pop. A reply that is sent late is checked like any other. A write that a node takes for
//! lost must never become part of the history, or a real job would have vanished with its reply.

use redoubt_insync::{LONGEST_DOUBT_MS, Ms};

use super::Entry;
use super::promise::{Reply, begins_with};
use crate::world::World;

/// The pops of one term that wait for their fate.
#[derive(Debug)]
pub(super) struct Doubt {
    /// The node's log at the end of the term.
    log: Vec<Entry>,
    replies: Vec<Reply>,
    until: Ms,
}

/// A master's history and the offset that it vouches for, as its introduction gives them to a former master.
#[derive(Debug)]
pub(super) struct Testimony {
    pub log: Vec<Entry>,
    pub vouched: u64,
}

pub(super) fn shared_length(one: &[Entry], other: &[Entry]) -> u64 {
    let length = one.len().min(other.len());
    (1..=length).rev().find(|end| one[end - 1] == other[end - 1]).unwrap_or(0) as u64
}

impl World {
    /// Fails the replies that a node holds, except for its pops.
    pub(super) fn void_replies(&mut self, n: usize) {
        let (until, store) = (self.node_ms(n) + LONGEST_DOUBT_MS, &mut self.stores[n]);
        let held = std::mem::take(&mut store.held).into_iter().map(|(_, reply)| reply);
        let is_pop = |reply: &Reply| reply.written().is_some_and(|end| store.log[end - 1].id % 4 < 2);
        let (replies, others): (Vec<_>, Vec<_>) = held.partition(is_pop);
        self.promise.uncommitted += others.len();
        if !replies.is_empty() {
            store.doubts.push(Doubt { log: store.log.clone(), replies, until });
        }
    }

    /// Sends or fails the pops whose fate the node knows by itself, or by its master's `testimony`.
    pub(super) fn settle_doubts(&mut self, n: usize, testimony: Option<&Testimony>) {
        for mut doubt in std::mem::take(&mut self.stores[n].doubts) {
            let store = &self.stores[n];
            let (log, vouched) = match testimony {
                Some(Testimony { log, vouched }) => (log, *vouched),
                None => (&store.log, store.member.vouched()),
            };
            // A real node that does not know a history says nothing about it.
            let shared = shared_length(&doubt.log, log);
            let fate = store.member.fate(shared, if shared > 0 { vouched } else { 0 });
            for reply in std::mem::take(&mut doubt.replies) {
                let end = reply.written().expect("a pop is a write");
                match fate.of(end as u64) {
                    Some(true) => {
                        self.promise.late_replies += 1;
                        self.check_history(n, Some(&doubt.log), &reply);
                    }
                    Some(false) => self.give_up(n, doubt.log[end - 1]),
                    None if self.node_ms(n) >= doubt.until => self.promise.uncommitted += 1,
                    None => doubt.replies.push(reply),
                }
            }
            if !doubt.replies.is_empty() {
                self.stores[n].doubts.push(doubt);
            }
        }
    }

    /// Notes that a recovery has shortened the history. A former master's pop that followed all of the rest has missed only
    /// writes that are given up.
    pub(super) fn excuse_pops(&mut self) {
        for store in &mut self.stores {
            let held = store.held.iter_mut().map(|(_, reply)| (&store.log, reply));
            let in_doubt = store
                .doubts
                .iter_mut()
                .flat_map(|Doubt { log, replies, .. }| replies.iter_mut().map(|reply| (&*log, reply)));
            for (log, reply) in held.chain(in_doubt) {
                if reply.written().is_some_and(|end| begins_with(&log[..end], &self.promise.history)) {
                    reply.excuse_lost_writes();
                }
            }
        }
    }

    /// The number of pops on node `n` that wait for their fate.
    pub fn pops_in_doubt(&self, n: usize) -> usize {
        self.stores[n].doubts.iter().map(|doubt| doubt.replies.len()).sum()
    }
}
