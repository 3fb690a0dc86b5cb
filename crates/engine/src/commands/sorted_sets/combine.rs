//! Unions, intersections and differences of sorted sets, and of sets, whose members count as having the score 1.

use std::borrow::Cow;
use std::collections::HashMap;

use redoubt_keyspace::object::{Object, ValueRef};
use redoubt_values::memory::{Ahead, LOOK_AHEAD};
use redoubt_values::sorted_set::order;
use redoubt_values::{Entry, Expiring, Set, SortedSet};
use redoubt_wire::resp::reply::Reply;

use super::super::Cx;
use super::super::args::{self, is};
use super::super::difference::{Operand, Subtrahend};
use super::{float, reply_members};
use crate::error::{CommandError, Handled, SYNTAX, WRONG_TYPE};
use crate::room::Budget;

/// The size up to which a set stays in the processor's caches, so that prefetching only costs time.
const CACHED_MEMBERS: usize = 1 << 16;

/// The operation that combines several sets.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Operation {
    Union,
    Intersection,
    Difference,
}

/// How the scores of a member that is in several sets are combined.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Aggregate {
    Sum,
    Min,
    Max,
    /// The sum of the weights of the sets that have the member.
    Count,
}

impl Aggregate {
    fn join(self, a: f64, b: f64) -> f64 {
        match self {
            // Infinity minus infinity counts as 0.
            Aggregate::Sum | Aggregate::Count => not_nan(a + b),
            Aggregate::Min => {
                if b < a {
                    b
                } else {
                    a
                }
            }
            Aggregate::Max => {
                if b > a {
                    b
                } else {
                    a
                }
            }
        }
    }
}

fn not_nan(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score }
}

/// One input set, with its weight.
#[derive(Clone, Copy)]
struct Source<'a> {
    members: Members<'a>,
    weight: f64,
}

#[derive(Clone, Copy)]
enum Members<'a> {
    Missing,
    Set(&'a Set),
    Sorted(&'a SortedSet),
}

impl<'a> Members<'a> {
    fn of(object: Option<&'a Object>) -> Result<Self, CommandError> {
        match object.map(Object::value) {
            None => Ok(Members::Missing),
            Some(ValueRef::Set(set)) if set.next_expiry_ms().is_some() => {
                Err(CommandError::new("ERR operation not supported on a set with member expirations"))
            }
            Some(ValueRef::Set(set)) => Ok(Members::Set(set)),
            Some(ValueRef::SortedSet(set)) => Ok(Members::Sorted(set)),
            Some(_) => Err(WRONG_TYPE),
        }
    }

    fn len(self) -> usize {
        match self {
            Members::Missing => 0,
            Members::Set(set) => set.len(),
            Members::Sorted(set) => set.len(),
        }
    }

    fn score(self, member: &[u8]) -> Option<f64> {
        match self {
            Members::Missing => None,
            Members::Set(set) => set.contains(member).then_some(1.0),
            Members::Sorted(set) => set.score(member),
        }
    }

    fn iter(self) -> impl Iterator<Item = (Entry<'a>, f64)> {
        let (set, sorted) = match self {
            Members::Missing => (None, None),
            Members::Set(set) => (Some(set), None),
            Members::Sorted(set) => (None, Some(set)),
        };
        let set = set.into_iter().flat_map(|set| set.iter().map(|member| (member, 1.0)));
        set.chain(sorted.into_iter().flat_map(SortedSet::iter))
    }

    /// Like [`Self::iter`], for members that are then looked up in `other`. They are prefetched there, a few at a time.
    fn iter_ahead(self, other: Option<Members<'a>>) -> impl Iterator<Item = (Entry<'a>, f64)> {
        let mut scouting =
            other.filter(|other| other.len() > CACHED_MEMBERS).map(|other| (other, self.iter()));
        self.iter().enumerate().map(move |(at, member)| {
            if at.is_multiple_of(LOOK_AHEAD)
                && let Some((other, scout)) = &mut scouting
            {
                let next = Ahead::from_iter(scout.take(LOOK_AHEAD).map(|(member, _)| member.to_bytes()));
                other.prefetch(&Ahead::from_iter(next.iter().map(|member| &**member)));
            }
            member
        })
    }

    fn prefetch(self, members: &[&[u8]]) {
        match self {
            Members::Missing => {}
            Members::Set(set) => set.prefetch(members),
            Members::Sorted(set) => set.prefetch_members(members),
        }
    }
}

impl<'a> Operand<'a> for Members<'a> {
    fn size(self) -> usize {
        self.len()
    }

    fn has(self, member: &[u8]) -> bool {
        self.score(member).is_some()
    }

    fn members(self) -> impl Iterator<Item = Entry<'a>> {
        self.iter().map(|(member, _)| member)
    }
}

/// A call without its destination: `numkeys key … [WEIGHTS weight …] [AGGREGATE SUM|MIN|MAX|COUNT] [WITHSCORES]`.
struct Call<'w, 'a> {
    keys: &'w [&'a [u8]],
    options: &'w [&'a [u8]],
}

/// The options of a call.
struct Options {
    weights: Vec<f64>,
    aggregate: Aggregate,
    with_scores: bool,
}

impl<'w, 'a> Call<'w, 'a> {
    fn read(words: &'w [&'a [u8]], command: &str) -> Result<Self, CommandError> {
        let count = args::int(words[0])?;
        if count < 1 {
            return Err(CommandError::new(format!(
                "ERR at least 1 input key is needed for '{command}' command"
            )));
        }
        let count = usize::try_from(count).ok().filter(|count| *count < words.len()).ok_or(SYNTAX)?;
        let (keys, options) = words[1..].split_at(count);
        Ok(Call { keys, options })
    }

    fn options(&self, operation: Operation, stores: bool) -> Result<Options, CommandError> {
        let count = self.keys.len();
        let mut options =
            Options { weights: vec![1.0; count], aggregate: Aggregate::Sum, with_scores: false };
        let weighs = operation != Operation::Difference;
        let mut rest = self.options;
        while let Some((option, after)) = rest.split_first() {
            if weighs && after.len() >= count && is(option, "weights") {
                for (weight, word) in options.weights.iter_mut().zip(after) {
                    *weight =
                        float(word).map_err(|_| CommandError::new("ERR weight value is not a float"))?;
                }
                rest = &after[count..];
            } else if weighs && !after.is_empty() && is(option, "aggregate") {
                options.aggregate = match after[0].to_ascii_lowercase().as_slice() {
                    b"sum" => Aggregate::Sum,
                    b"min" => Aggregate::Min,
                    b"max" => Aggregate::Max,
                    b"count" => Aggregate::Count,
                    _ => return Err(SYNTAX),
                };
                rest = &after[1..];
            } else if !stores && is(option, "withscores") {
                options.with_scores = true;
                rest = after;
            } else {
                return Err(SYNTAX);
            }
        }
        Ok(options)
    }
}

/// The sets at `keys`. They are read one after the other as any command reads a key, and then borrowed together.
fn members_of<'c>(cx: &'c mut Cx<'_>, keys: &[&[u8]]) -> Result<Vec<Members<'c>>, CommandError> {
    let mut live = Vec::with_capacity(keys.len());
    for key in keys {
        let object = cx.read(key);
        Members::of(object)?;
        live.push(object.is_some());
    }
    let (keyspace, db) = (cx.keyspace(), cx.session.db);
    let find = |(key, live): (&&[u8], bool)| Members::of(keyspace.find(db, key).filter(|_| live));
    keys.iter().zip(live).map(find).collect()
}

/// The result of a combination: distinct members with their scores, in order.
type Combined<'a> = Vec<(Cow<'a, [u8]>, f64)>;

/// About the memory that a member of the result takes in growing tables. Its name is not copied.
const MEMBER_BYTES: usize = 128;

fn combine<'a>(
    operation: Operation,
    members: Vec<Members<'a>>,
    options: &Options,
    mut budget: Budget,
) -> Result<Combined<'a>, CommandError> {
    let aggregate = options.aggregate;
    let sources = members.into_iter().zip(&options.weights);
    let mut sources: Vec<Source<'a>> =
        sources.map(|(members, weight)| Source { members, weight: *weight }).collect();
    if operation != Operation::Difference {
        // Sort the smallest set first, as in Redis: the order in which scores are added determines their last digit.
        sources.sort_by_key(|source| source.members.len());
    }
    let first = sources[0];
    let counted = |score: f64| if aggregate == Aggregate::Count { 1.0 } else { score };
    let weighted = |source: &Source<'_>, score: f64| not_nan(source.weight * counted(score));
    let mut result: Combined<'a> = match operation {
        Operation::Union => {
            let mut scores: HashMap<Cow<'a, [u8]>, f64, ahash::RandomState> = HashMap::default();
            for source in &sources {
                for (member, score) in source.members.iter() {
                    let score = weighted(source, score);
                    let joined = |old: &mut f64| *old = aggregate.join(*old, score);
                    let before = scores.len();
                    scores.entry(member.to_bytes()).and_modify(joined).or_insert(score);
                    budget.spend((scores.len() - before) * MEMBER_BYTES)?;
                }
            }
            scores.into_iter().collect()
        }
        Operation::Intersection => {
            let in_all = |(member, score): (Entry<'a>, f64)| {
                let (bytes, score) = (member.to_bytes(), weighted(&first, score));
                let joined = sources[1..].iter().try_fold(score, |joined, source| {
                    Some(aggregate.join(joined, counted(source.members.score(&bytes)?) * source.weight))
                })?;
                Some((bytes, joined))
            };
            first
                .members
                .iter_ahead(sources.get(1).map(|source| source.members))
                .filter_map(in_all)
                .map(|it| budget.spend(MEMBER_BYTES).map(|()| it))
                .collect::<Result<_, _>>()?
        }
        Operation::Difference => {
            let others = sources[1..].iter().map(|source| source.members);
            let members = first.members.iter_ahead(others.clone().max_by_key(|other| other.len()));
            let (others, mut rest) =
                (Subtrahend::new(first.members, usize::MAX, others, &mut budget)?, Vec::new());
            for (member, score) in members.filter(|(member, _)| !others.has(*member)) {
                budget.spend(MEMBER_BYTES)?;
                rest.push((member.to_bytes(), score));
            }
            rest
        }
    };
    result.sort_unstable_by(order);
    Ok(result)
}

/// ZUNION, ZINTER and ZDIFF numkeys key … [WEIGHTS weight …] [AGGREGATE SUM|MIN|MAX|COUNT] [WITHSCORES].
fn answer(cx: &mut Cx<'_>, args: &[&[u8]], operation: Operation, reply: &mut Reply) -> Handled {
    let call = Call::read(&args[1..], &cx.command.full_name)?;
    let budget = cx.budget();
    let members = members_of(cx, call.keys)?;
    let options = call.options(operation, false)?;
    let combined = combine(operation, members, &options, budget)?;
    let entries = combined.iter().map(|(member, score)| (Entry::Str(member), *score));
    reply_members(entries, combined.len(), options.with_scores, reply);
    Ok(())
}

/// ZUNIONSTORE, ZINTERSTORE and ZDIFFSTORE destination numkeys key … [WEIGHTS weight …] [AGGREGATE SUM|MIN|MAX|COUNT].
fn store(cx: &mut Cx<'_>, args: &[&[u8]], operation: Operation, reply: &mut Reply) -> Handled {
    let call = Call::read(&args[2..], &cx.command.full_name)?;
    let limits = cx.settings().sorted_set_limits();
    let members = members_of(cx, call.keys)?;
    let options = call.options(operation, true)?;
    let combined = combine(operation, members, &options, Budget::UNLIMITED)?;
    let set = (!combined.is_empty()).then(|| SortedSet::from_sorted(&combined, &limits));
    drop(combined);
    if options.aggregate == Aggregate::Count {
        cx.store_sorted_set_by_members(args[1], set, cx.command.spec.name, reply);
    } else {
        cx.store_sorted_set(args[1], set, cx.command.spec.name, args, reply);
    }
    Ok(())
}

pub(super) fn zunion(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    answer(cx, args, Operation::Union, reply)
}

pub(super) fn zinter(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    answer(cx, args, Operation::Intersection, reply)
}

pub(super) fn zdiff(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    answer(cx, args, Operation::Difference, reply)
}

pub(super) fn zunionstore(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    store(cx, args, Operation::Union, reply)
}

pub(super) fn zinterstore(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    store(cx, args, Operation::Intersection, reply)
}

pub(super) fn zdiffstore(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    store(cx, args, Operation::Difference, reply)
}

/// ZINTERCARD numkeys key … [LIMIT limit].
pub(super) fn zintercard(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let call = Call::read(&args[1..], &cx.command.full_name)?;
    let mut members = members_of(cx, call.keys)?;
    let mut limit = 0;
    for option in call.options.chunks(2) {
        let [word, number] = option else { return Err(SYNTAX) };
        if !is(word, "limit") {
            return Err(SYNTAX);
        }
        let number = args::int(number).ok().and_then(|number| usize::try_from(number).ok());
        limit = number.ok_or_else(|| CommandError::new("ERR LIMIT can't be negative"))?;
    }
    members.sort_by_key(|members| members.len());
    let in_all = |(member, _): &(Entry<'_>, f64)| {
        member.with_bytes(|bytes| members[1..].iter().all(|members| members.score(bytes).is_some()))
    };
    let limit = if limit == 0 { usize::MAX } else { limit };
    reply.integer(members[0].iter_ahead(members.get(1).copied()).filter(in_all).take(limit).count() as i64);
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::testing::Harness;

    #[test]
    fn count_adds_up_weights_and_replicas_get_the_members() {
        let mut h = Harness::new();
        h.run("ZADD a 7 x 8 y");
        h.run("ZADD b 5 y inf z");
        assert_eq!(
            h.effects_of("ZUNIONSTORE a 2 a b WEIGHTS 2 0.5 AGGREGATE COUNT"),
            "MULTI; DEL a; ZADD a 0.5 z 2 x 2.5 y; EXEC"
        );
        assert_eq!(h.effects_of("ZINTERSTORE a 2 a b AGGREGATE COUNT"), "MULTI; DEL a; ZADD a 2 y 2 z; EXEC");
        assert_eq!(h.effects_of("ZINTERSTORE a 2 a none AGGREGATE COUNT"), "DEL a");
    }

    #[test]
    fn members_are_found_in_sets_that_are_large_enough_for_prefetching() {
        let mut h = Harness::new();
        let members = Vec::from_iter((0..=super::CACHED_MEMBERS).map(|number| format!("m{number}")));
        for members in members.chunks(1000) {
            h.run(&format!("SADD set {}", members.join(" ")));
        }
        h.run("ZUNIONSTORE sorted 1 set");
        h.run(&format!("ZADD few 1 7 1 {} 1 other", members[..40].join(" 1 ")));
        for large in ["set", "sorted"] {
            assert_eq!(h.run(&format!("ZINTERCARD 2 {large} few")), ":40\r\n");
            assert_eq!(h.run(&format!("ZINTERSTORE out 2 few {large}")), ":40\r\n");
            assert_eq!(h.run(&format!("ZDIFF 2 few {large}")), "*2\r\n$1\r\n7\r\n$5\r\nother\r\n");
        }
    }
}
