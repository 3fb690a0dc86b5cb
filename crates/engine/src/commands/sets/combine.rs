//! SUNION, SINTER and SDIFF, and their variants that store or count the result.
//!
//! The sets are frozen first: a clone shares the large parts. So a slow result is computed without the engine's lock,
//! unless it is to be stored. Expired members count nowhere. A stored member keeps its expiry: of several, the latest in a union
//! and the earliest in an intersection.

use std::collections::BTreeSet;
use std::convert::Infallible;

use redoubt_keyspace::object::{Object, Value};
use redoubt_values::{Entry, Expiring, Set, SetLimits};
use redoubt_wire::resp::reply::Reply;

use super::write_members;
use crate::commands::args::is;
use crate::commands::difference::Subtrahend;
use crate::commands::elements::expire_all_before_write;
use crate::commands::hyperloglog::estimate_distinct;
use crate::commands::lists::reply_entry;
use crate::commands::work::READ_AT_ONCE;
use crate::commands::{Cx, args};
use crate::config::KeyspaceEvents;
use crate::error::{CommandError, Handled, SYNTAX};
use crate::room::Budget;
use crate::typed::as_set;

/// The sets at a command's keys; `None` for a missing key.
type Sets = Vec<Option<Set>>;

/// The number of keys from which repeated ones are left out. Each small set is copied, however often it is named.
const MANY_KEYS: usize = 64;

fn sets(cx: &mut Cx<'_>, keys: &[&[u8]]) -> Result<Sets, CommandError> {
    let mut seen = BTreeSet::new();
    // No operation changes its result for a key that it has among the later ones already.
    let needed = keys.iter().enumerate().filter(|(at, key)| *at < MANY_KEYS || seen.insert(**key));
    needed.map(|(_, key)| Ok(cx.read(key).map(as_set).transpose()?.cloned())).collect()
}

/// The sets of a difference; none if the first is also among the others.
fn sets_to_subtract(cx: &mut Cx<'_>, keys: &[&[u8]]) -> Result<Sets, CommandError> {
    let sets = sets(cx, keys)?;
    Ok(if keys[1..].contains(&keys[0]) { Vec::new() } else { sets })
}

/// The number of members that an operation visits at most, if it visits `most` of each set at most.
fn visits(sets: &Sets, most: usize) -> usize {
    sets.iter().flatten().map(|set| set.len().min(most)).sum()
}

/// The number of members that an intersection visits at most.
fn visits_to_intersect(sets: &Sets) -> usize {
    visits(sets, sets.iter().map(|set| set.as_ref().map_or(0, Set::len)).min().unwrap_or(0))
}

/// The number of members that a difference visits at most.
fn visits_to_subtract(sets: &Sets) -> usize {
    visits(sets, sets.iter().take(1).flatten().map(Set::len).sum())
}

/// An empty set that starts in the encoding for integers.
fn nothing(limits: &SetLimits) -> Set {
    Set::for_loading(0, limits)
}

/// A set of these members. The budget pays for each once.
fn set_of<'a>(
    members: impl Iterator<Item = Entry<'a>>,
    limits: &SetLimits,
    mut budget: Budget,
) -> Result<Set, CommandError> {
    let mut result = nothing(limits);
    result.try_extend(members, limits, |member| budget.spend_on_copy(member.byte_len()))?;
    Ok(result)
}

fn union(sets: &Sets, limits: &SetLimits, budget: Budget) -> Result<Set, CommandError> {
    set_of(sets.iter().flatten().flat_map(Set::iter), limits, budget)
}

/// The first `most` members of the first set, without those that another set has.
fn only_in_first<'a>(
    sets: &'a Sets,
    most: usize,
    budget: &mut Budget,
) -> Result<impl Iterator<Item = Entry<'a>> + use<'a>, CommandError> {
    let mut members = None;
    if let [Some(first), others @ ..] = &sets[..] {
        let others = Subtrahend::new(first, most, others.iter().flatten(), budget)?;
        members = Some(first.iter().take(most).filter(move |member| !others.has(*member)));
    }
    Ok(members.into_iter().flatten())
}

fn difference(sets: &Sets, limits: &SetLimits, mut budget: Budget) -> Result<Set, CommandError> {
    set_of(only_in_first(sets, usize::MAX, &mut budget)?, limits, budget)
}

/// The size of the union, or `most` if that is less.
fn count_union(
    sets: &Sets,
    most: usize,
    limits: &SetLimits,
    mut budget: Budget,
) -> Result<usize, CommandError> {
    // The largest set is counted as a whole, so only the members that it lacks are copied.
    let Some(largest) = sets.iter().flatten().max_by_key(|set| set.len()) else { return Ok(0) };
    let others = sets.iter().flatten().filter(|set| !std::ptr::eq(*set, largest));
    let mut further = nothing(limits);
    for member in others.flat_map(Set::iter) {
        if largest.len() + further.len() >= most {
            break;
        }
        if member.with_bytes(|member| !largest.contains(member) && further.add(member, limits)) {
            budget.spend(member.byte_len() + 32)?;
        }
    }
    Ok(most.min(largest.len() + further.len()))
}

fn write_result(result: Result<Set, CommandError>, reply: &mut Reply) {
    match result {
        Ok(set) => write_members(&set, reply),
        Err(error) => reply.error(&error.0),
    }
}

/// The first `most` members of the smallest set, without those that another set lacks.
fn in_all(sets: &Sets, most: usize) -> impl Iterator<Item = Entry<'_>> {
    let mut others = sets.iter().map(Option::as_ref).collect::<Option<Vec<&Set>>>().unwrap_or_default();
    others.sort_by_key(|set| set.len());
    let smallest = (!others.is_empty()).then(|| others.remove(0));
    let members = smallest.into_iter().flat_map(Set::iter).take(most);
    members.filter(move |member| others.iter().all(|set| set.contains_entry(*member)))
}

/// The members that all sets have, in the encoding that SINTERSTORE stores.
fn intersection(sets: &Sets, limits: &SetLimits) -> Set {
    let smallest = sets.iter().flatten().min_by_key(|set| set.len());
    let mut result = match smallest {
        Some(set) if set.as_intset().is_none() => Set::for_member(b"", 0, limits),
        _ => nothing(limits),
    };
    let Ok(()) = result.try_extend(in_all(sets, usize::MAX), limits, |_| Ok::<_, Infallible>(()));
    result.become_intset(limits);
    result
}

fn count_expired(sets: &Sets, now_ms: i64) -> usize {
    sets.iter().flatten().map(|set| set.count_expired(now_ms)).sum()
}

/// Replies with the result of `find`, which visits at most this many members of the sets. It sees no expired ones.
fn answer(
    cx: &mut Cx<'_>,
    sets: Sets,
    visits: usize,
    find: impl Fn(&Sets, &mut Reply) + Send + Sync + 'static,
    reply: &mut Reply,
) -> Handled {
    let now_ms = cx.element_clock_ms();
    if let expired @ 1.. = count_expired(&sets, now_ms) {
        let live = move |set: &Option<Set>| Some(set.as_ref()?.live(now_ms).into_owned());
        let find = move |sets: &Sets, reply: &mut Reply| find(&sets.iter().map(live).collect(), reply);
        cx.read_all(sets, visits + expired, find, reply);
    } else if visits <= READ_AT_ONCE {
        find(&sets, reply);
    } else {
        cx.read_all(sets, visits, find, reply);
    }
    Ok(())
}

/// SUNION key …
pub(super) fn sunion(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let (limits, budget, sets) = (cx.settings().set_limits(), cx.budget(), sets(cx, &args[1..])?);
    let visits = visits(&sets, usize::MAX);
    answer(cx, sets, visits, move |sets, reply| write_result(union(sets, &limits, budget), reply), reply)
}

/// SDIFF key …
pub(super) fn sdiff(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let (limits, budget, sets) = (cx.settings().set_limits(), cx.budget(), sets_to_subtract(cx, &args[1..])?);
    let visits = visits_to_subtract(&sets);
    answer(cx, sets, visits, move |sets, reply| write_result(difference(sets, &limits, budget), reply), reply)
}

/// SINTER key …
pub(super) fn sinter(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let find = |sets: &Sets, reply: &mut Reply| {
        let (start, mut found) = (reply.deferred(), 0);
        for member in in_all(sets, usize::MAX) {
            reply_entry(member, reply);
            found += 1;
        }
        reply.set_set_len(start, found);
    };
    let sets = sets(cx, &args[1..])?;
    let visits = visits_to_intersect(&sets);
    answer(cx, sets, visits, find, reply)
}

/// The arguments of the commands that count: numkeys key … [APPROX] [LIMIT limit].
struct Counting<'a> {
    keys: &'a [&'a [u8]],
    /// The count at which the command stops.
    most: usize,
    is_approximate: bool,
}

impl<'a> Counting<'a> {
    fn parse(args: &'a [&'a [u8]], may_approximate: bool) -> Result<Counting<'a>, CommandError> {
        let Ok(count @ 1..) = args::int(args[1]) else {
            return Err(CommandError::new("ERR numkeys should be greater than 0"));
        };
        let Some((keys, mut options)) = args[2..].split_at_checked(count as usize) else {
            return Err(CommandError::new("ERR Number of keys can't be greater than number of args"));
        };
        let mut counting = Counting { keys, most: usize::MAX, is_approximate: false };
        loop {
            options = match options {
                [] => return Ok(counting),
                [option, rest @ ..] if may_approximate && is(option, "approx") => {
                    counting.is_approximate = true;
                    rest
                }
                [option, limit, rest @ ..] if is(option, "limit") => {
                    counting.most = match args::int(limit) {
                        Ok(0) => usize::MAX,
                        Ok(limit @ 1..) => limit as usize,
                        _ => return Err(CommandError::new("ERR LIMIT can't be negative")),
                    };
                    rest
                }
                _ => return Err(SYNTAX),
            };
        }
    }
}

/// Replies with a count that stops at `most`. `count` is told how many members of one set it may go through. A small limit
/// is often reached after a few, so those are tried first.
fn answer_count(
    cx: &mut Cx<'_>,
    (sets, visits): (Sets, usize),
    most: usize,
    count: impl Fn(&Sets, usize) -> Result<usize, CommandError> + Send + Sync + 'static,
    reply: &mut Reply,
) -> Handled {
    let few = READ_AT_ONCE / sets.len().max(1);
    let is_worth_a_try =
        visits > READ_AT_ONCE && most <= few && count_expired(&sets, cx.element_clock_ms()) == 0;
    if is_worth_a_try && count(&sets, few)? == most {
        reply.integer(most as i64);
        return Ok(());
    }
    answer(cx, sets, visits, move |sets, reply| write_count(count(sets, usize::MAX), reply), reply)
}

fn write_count(count: Result<usize, CommandError>, reply: &mut Reply) {
    match count {
        Ok(count) => reply.integer(count as i64),
        Err(error) => reply.error(&error.0),
    }
}

/// SINTERCARD numkeys key … [LIMIT limit].
pub(super) fn sintercard(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let Counting { keys, most, .. } = Counting::parse(args, false)?;
    let sets = sets(cx, keys)?;
    let visits = visits_to_intersect(&sets);
    answer_count(cx, (sets, visits), most, move |sets, few| Ok(in_all(sets, few).take(most).count()), reply)
}

/// SDIFFCARD numkeys key … [LIMIT limit].
pub(super) fn sdiffcard(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let Counting { keys, most, .. } = Counting::parse(args, false)?;
    let (sets, budget) = (sets_to_subtract(cx, keys)?, cx.budget());
    let visits = visits_to_subtract(&sets);
    let count = move |sets: &Sets, few| Ok(only_in_first(sets, few, &mut { budget })?.take(most).count());
    answer_count(cx, (sets, visits), most, count, reply)
}

/// SUNIONCARD numkeys key … [APPROX] [LIMIT limit].
pub(super) fn sunioncard(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let Counting { keys, most, is_approximate } = Counting::parse(args, true)?;
    let (limits, budget) = (cx.settings().set_limits(), cx.budget());
    let find = move |sets: &Sets, reply: &mut Reply| {
        let count = if is_approximate {
            Ok(most.min(estimate_distinct(sets.iter().flatten().flat_map(Set::iter)) as usize))
        } else {
            count_union(sets, most, &limits, budget)
        };
        write_count(count, reply);
    };
    let sets = sets(cx, keys)?;
    let visits = visits(&sets, if is_approximate { usize::MAX } else { most });
    answer(cx, sets, visits, find, reply)
}

/// Stores `result` at `key`, replacing any old value; an empty result deletes the key.
fn store(cx: &mut Cx<'_>, args: &[&[u8]], result: Set, event: &str, reply: &mut Reply) -> Handled {
    let key = args[1];
    reply.integer(result.len() as i64);
    if !result.is_empty() {
        cx.put(Object::new(key, Value::Set(Box::new(result)), None));
        cx.commit(key, KeyspaceEvents::SET, event);
        cx.effect(args);
    } else if cx.delete(key) {
        cx.commit(key, KeyspaceEvents::GENERIC, "del");
        cx.effect(&[b"DEL", key]);
    }
    Ok(())
}

/// The keys of the sets from which a command stores its result, once their expired members are deleted.
fn sources<'a>(cx: &mut Cx<'_>, args: &'a [&'a [u8]]) -> &'a [&'a [u8]] {
    args[2..].iter().for_each(|key| expire_all_before_write::<Set>(cx, key));
    &args[2..]
}

/// SUNIONSTORE destination key …
pub(super) fn sunionstore(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let (limits, keys) = (cx.settings().set_limits(), sources(cx, args));
    let sets = sets(cx, keys)?;
    let mut result = union(&sets, &limits, Budget::UNLIMITED)?;
    sets.into_iter().flatten().for_each(|set| result.adopt_expiries(&set, i64::max, &limits));
    store(cx, args, result, "sunionstore", reply)
}

/// SDIFFSTORE destination key …
pub(super) fn sdiffstore(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let (limits, keys) = (cx.settings().set_limits(), sources(cx, args));
    let sets = sets_to_subtract(cx, keys)?;
    let mut result = difference(&sets, &limits, Budget::UNLIMITED)?;
    sets.into_iter().take(1).flatten().for_each(|first| result.adopt_expiries(&first, i64::min, &limits));
    store(cx, args, result, "sdiffstore", reply)
}

/// SINTERSTORE destination key …
pub(super) fn sinterstore(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let (limits, keys) = (cx.settings().set_limits(), sources(cx, args));
    let sets = sets(cx, keys)?;
    let mut result = intersection(&sets, &limits);
    sets.into_iter().flatten().for_each(|set| result.adopt_expiries(&set, i64::min, &limits));
    store(cx, args, result, "sinterstore", reply)
}
