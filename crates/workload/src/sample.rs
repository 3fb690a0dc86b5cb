//! A sample of the requests, drawn evenly from a stream of any length, in bounded memory.
//!
//! Each request draws a lot, and the sample is the requests with the lowest lots that fit the limits.

use std::collections::{BTreeMap, HashMap};

use redoubt_wire::commands::spec::{Flags, Group};

use crate::mask::mask;
use crate::monitor::{Seen, SeenCall};
use crate::recording::{Call, MOST_NAME_BYTES, MOST_REQUEST_BYTES, Request, Word};
use crate::rules::{is_replayable, own_cause};

const MOST_REQUESTS: usize = 10_000;
/// The limit for the whole sample. An argument weighs 1, and a key more, since the file also has its shape.
const MOST_WEIGHT: usize = 250_000;
const KEY_WEIGHT: usize = 8;
/// The most arguments of one request. Lua cannot pass many more to a command.
const MOST_WORDS: usize = 4_000;

/// A key of the sample, whose shape is still to be measured.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SampledKey {
    pub db: u32,
    pub name: Vec<u8>,
    /// The key's commands accept only a string of a special form, so a replay has to begin without it.
    pub starts_empty: bool,
}

#[derive(Default)]
pub(crate) struct Sample {
    /// The number of requests that could have been drawn.
    pub offered: u64,
    /// By their lot, and then their place in the stream.
    drawn: BTreeMap<(u64, u64), Drawn>,
    weight: usize,
    /// The lowest lot that was given up. No higher one may enter, or small requests would be favoured.
    limit: Option<u64>,
}

/// A masked request, whose keys are numbered within it.
struct Drawn {
    request: Request,
    keys: Vec<SampledKey>,
    weight: usize,
}

impl Sample {
    pub fn offer(&mut self, seen: &Seen, lot: u64) {
        let Some(weight) = weight(seen) else { return };
        self.offered += 1;
        if self.limit.is_some_and(|limit| lot >= limit) {
            return;
        }
        let (mut keys, mut calls) = (Vec::new(), Vec::new());
        for call in &seen.calls {
            calls.push(match call.is_script() {
                true => Call::Script {
                    keys: numbered(call, &mut keys).into_iter().map(|(_, number)| number).collect(),
                    commands: call.inner.iter().map(|inner| masked(inner, &mut keys)).collect(),
                },
                false => Call::Command(masked(call, &mut keys)),
            });
        }
        let blocks = seen.calls[0].spec.is_some_and(|spec| spec.flags.has(Flags::BLOCKING));
        let request = Request { transaction: seen.is_transaction || blocks, calls };
        self.weight += weight;
        self.drawn.insert((lot, self.offered), Drawn { request, keys, weight });
        while (self.drawn.len() > MOST_REQUESTS || self.weight > MOST_WEIGHT)
            && let Some(((lot, _), last)) = self.drawn.pop_last()
        {
            self.weight -= last.weight;
            self.limit = Some(lot);
        }
    }

    /// The requests in their order, and the keys that they number.
    pub fn finish(self) -> (Vec<Request>, Vec<SampledKey>) {
        let mut drawn = Vec::from_iter(self.drawn);
        drawn.sort_by_key(|((_, place), _)| *place);
        let (mut numbers, mut all, mut requests) = (HashMap::new(), Vec::<SampledKey>::new(), Vec::new());
        for (_, Drawn { mut request, keys, .. }) in drawn {
            let mut renumber = |number: &mut u32| {
                let key = &keys[*number as usize];
                *number = *numbers.entry((key.db, key.name.clone())).or_insert_with(|| {
                    all.push(key.clone());
                    all.len() as u32 - 1
                });
                all[*number as usize].starts_empty |= key.starts_empty;
            };
            for call in &mut request.calls {
                let (declared, commands) = match call {
                    Call::Command(words) => (&mut [][..], std::slice::from_mut(words)),
                    Call::Script { keys, commands } => (&mut keys[..], &mut commands[..]),
                };
                declared.iter_mut().for_each(&mut renumber);
                for word in commands.iter_mut().flatten() {
                    if let Word::Key(number) = word {
                        renumber(number);
                    }
                }
            }
            requests.push(request);
        }
        (requests, all)
    }
}

/// The room that a request takes in the sample. `None` if it cannot be replayed.
fn weight(seen: &Seen) -> Option<usize> {
    let (mut words, mut keys, mut bytes) = (0, 0, 0);
    for call in seen.calls.iter().flat_map(|call| [call].into_iter().chain(&call.inner)) {
        let is_known = call.is_script() || call.spec.is_some_and(is_replayable);
        if !is_known
            || own_cause(call).is_some()
            || call.keys().any(|key| key.len() > MOST_NAME_BYTES as usize)
        {
            return None;
        }
        words += call.words.len();
        keys += call.positions.len();
        bytes += call.words.iter().map(|word| word.len() as u64).sum::<u64>();
    }
    // Each request has some bytes of its own in the file, and so weighs as if it had three more words.
    (words <= MOST_WORDS && bytes <= MOST_REQUEST_BYTES).then_some(3 + words + keys * KEY_WEIGHT)
}

/// Appends the keys of a call to `keys`, and returns the position and the number of each.
fn numbered(call: &SeenCall, keys: &mut Vec<SampledKey>) -> Vec<(usize, u32)> {
    let starts_empty = call.spec.is_some_and(|spec| spec.docs.group == Group::HyperLogLog);
    let numbers = keys.len() as u32..;
    keys.extend(call.keys().map(|name| SampledKey { db: call.db, name: name.into(), starts_empty }));
    call.positions.iter().copied().zip(numbers).collect()
}

fn masked(call: &SeenCall, keys: &mut Vec<SampledKey>) -> Vec<Word> {
    mask(
        call.spec.expect("a request with an unknown command has no weight"),
        &call.words,
        &numbered(call, keys),
    )
}
