//! Counts the requests of a workload, and makes a recording of them. Its memory does not grow with their number.

use std::collections::{BTreeMap, BTreeSet};

use redoubt_wire::slots::key_slot;

use crate::Lookup;
use crate::monitor::Seen;
use crate::recording::{Cause, FORMAT, Obstacle, Recording, is_plain_name};
use crate::rules::{may_cross_slots, refusals};
use crate::sample::Sample;
pub use crate::sample::SampledKey;

/// The most bytes of a key that an example shows.
const EXAMPLE_BYTES: usize = 100;
/// The most sorts of obstacles. Only very many databases could exceed it.
const MOST_OBSTACLES: usize = 1_000;
/// The name for a command that the server's statistics do not list. `rename-command` makes such names secrets.
pub(crate) const RENAMED: &str = "renamed-commands";

/// Says whether a key of a database counts.
pub type Choice = Box<dyn Fn(u32, &[u8]) -> bool + Send>;

pub struct Observer {
    pub(crate) lookup: Lookup,
    choice: Choice,
    recording: Recording,
    obstacles: BTreeMap<(Cause, String), u64>,
    /// The commands that were seen, also those on keys that do not count, and those of scripts.
    seen: BTreeSet<&'static str>,
    examples: Examples,
    sample: Sample,
}

/// Names of keys that explain the findings. They stay on the recording machine.
#[derive(Debug, Default)]
pub struct Examples {
    pub(crate) obstacles: BTreeMap<(Cause, String), Vec<Vec<u8>>>,
    pub(crate) slots: BTreeMap<u16, Vec<u8>>,
}

/// All that an observer has learnt.
pub struct Observed {
    /// The recording, without the source, the times, and the shapes of keys.
    pub recording: Recording,
    /// The keys of the recording's sample.
    pub keys: Vec<SampledKey>,
    pub examples: Examples,
}

impl Observer {
    /// An observer of the requests that have a key of `choice`, or no key at all.
    pub fn new(lookup: Lookup, choice: Choice) -> Observer {
        let recording = Recording { format: FORMAT, ..Recording::default() };
        let (obstacles, seen, examples, sample) = Default::default();
        Observer { lookup, choice, recording, obstacles, seen, examples, sample }
    }

    /// The number of requests so far.
    pub fn requests(&self) -> u64 {
        self.recording.requests
    }

    pub(crate) fn add(&mut self, request: &Seen) {
        if request.calls.is_empty() {
            return;
        }
        let calls = || request.calls.iter().flat_map(|call| [call].into_iter().chain(&call.inner));
        self.seen.extend(calls().filter_map(|call| Some(call.spec?.name)));
        self.seen.extend(request.is_transaction.then_some("multi"));
        let mut keys = calls().flat_map(|call| call.keys().map(|key| (call.db, key))).peekable();
        if keys.peek().is_some() {
            let Some((_, key)) = keys.find(|(db, key)| (self.choice)(*db, key)) else { return };
            let slot = key_slot(key);
            *self.recording.slots.entry(slot).or_default() += 1;
            // The latest key is most likely the busiest one.
            self.examples.slots.insert(slot, clipped(key));
        }
        self.recording.requests += 1;
        self.recording.transactions += u64::from(request.is_transaction);
        self.recording.scripts += u64::from(request.calls.iter().any(|call| call.is_script()));
        for call in &request.calls {
            *self.recording.commands.entry(call.name()).or_default() += 1;
        }
        for refusal in refusals(request, &self.choice) {
            let sort = (refusal.cause, refusal.name);
            if self.obstacles.len() < MOST_OBSTACLES || self.obstacles.contains_key(&sort) {
                *self.obstacles.entry(sort.clone()).or_default() += 1;
                let example = || refusal.keys.iter().map(|key| clipped(key)).collect();
                self.examples.obstacles.entry(sort).or_insert_with(example);
            }
        }
        self.sample.offer(request, rand::random());
    }

    /// Ends the observation. Both maps count calls by a command's name in lower case, as INFO commandstats does. `ever`
    /// has all that the server has run, and `unwatched` those of a time that was not watched throughout.
    pub fn finish(self, ever: &BTreeMap<String, u64>, unwatched: &BTreeMap<String, u64>) -> Observed {
        let mut recording = self.recording;
        let is_public = |name: &str| {
            let lower = name.to_lowercase();
            let mut listed = ever.keys().filter_map(|listed| listed.split('|').next());
            (self.lookup)(&[lower.as_bytes()]).is_some()
                || (is_plain_name(name) && listed.any(|it| it == lower))
        };
        recording.commands.retain(|name, _| is_public(name));
        for (name, calls) in unwatched {
            if *calls > 0
                && let Some(spec) = (self.lookup)(&[name.as_bytes()])
                && may_cross_slots(spec)
                && !self.seen.contains(spec.name)
            {
                recording.unseen.insert(spec.name.to_uppercase(), *calls);
            }
        }
        for ((cause, name), requests) in self.obstacles {
            if cause == Cause::UnknownCommand && !is_public(&name) {
                *recording.unseen.entry(RENAMED.into()).or_default() += requests;
            } else {
                recording.obstacles.push(Obstacle { cause, name, requests });
            }
        }
        recording.obstacles.sort_by_key(|obstacle| std::cmp::Reverse(obstacle.requests));
        recording.replayable = self.sample.offered;
        let (sample, keys) = self.sample.finish();
        Observed { recording: Recording { sample, ..recording }, keys, examples: self.examples }
    }
}

fn clipped(key: &[u8]) -> Vec<u8> {
    key[..key.len().min(EXAMPLE_BYTES)].into()
}
