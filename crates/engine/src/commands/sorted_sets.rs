//! Sorted set commands on individual members. Ranges, pops, moves, combinations and random members have files of their own.

mod combine;
mod moves;
pub(super) mod pop;
mod random;
pub mod ranges;
#[cfg(test)]
mod tests;

pub use pop::{End, Popped};
use redoubt_keyspace::object::{Object, Value};
use redoubt_values::memory::{count_ahead, read_ahead};
use redoubt_values::{Entry, SortedSet, SortedSetLimits};
use redoubt_wire::resp::double::DoubleText;
use redoubt_wire::resp::reply::Reply;
use smallvec::SmallVec;

use super::args::{self, is};
use super::lists::reply_entry;
use super::long_double::LongDouble;
use super::{Cx, Row, table};
use crate::config::KeyspaceEvents;
use crate::error::{CommandError, Handled, NOT_FLOAT, SYNTAX, wrong_arity};
use crate::typed::{as_sorted_set, as_sorted_set_mut};

/// This file's rows of the command table: each command's spec and handler.
pub const ROWS: &[Row] = &[
    (&table::BZMOVE, moves::bzmove),
    (&table::ZADD, |cx, args, reply| zadd(cx, args, false, reply)),
    (&table::ZCARD, zcard),
    (&table::ZCOUNT, ranges::zcount),
    (&table::ZDIFF, combine::zdiff),
    (&table::ZDIFFSTORE, combine::zdiffstore),
    (&table::ZINCRBY, |cx, args, reply| zadd(cx, args, true, reply)),
    (&table::ZINTER, combine::zinter),
    (&table::ZINTERCARD, combine::zintercard),
    (&table::ZINTERSTORE, combine::zinterstore),
    (&table::ZLEXCOUNT, ranges::zlexcount),
    (&table::ZMOVE, moves::zmove),
    (&table::ZMOVEMEMBER, moves::zmovemember),
    (&table::ZMPOP, pop::zmpop),
    (&table::ZMSCORE, zmscore),
    (&table::ZPOPMAX, |cx, args, reply| pop::zpop(cx, args, End::Max, reply)),
    (&table::ZPOPMIN, |cx, args, reply| pop::zpop(cx, args, End::Min, reply)),
    (&table::ZRANDMEMBER, random::zrandmember),
    (&table::ZRANGE, ranges::zrange),
    (&table::ZRANGEBYLEX, ranges::zrangebylex),
    (&table::ZRANGEBYSCORE, ranges::zrangebyscore),
    (&table::ZRANGESTORE, ranges::zrangestore),
    (&table::ZRANK, |cx, args, reply| zrank(cx, args, false, reply)),
    (&table::ZREM, zrem),
    (&table::ZREMRANGEBYLEX, ranges::zremrangebylex),
    (&table::ZREMRANGEBYRANK, ranges::zremrangebyrank),
    (&table::ZREMRANGEBYSCORE, ranges::zremrangebyscore),
    (&table::ZREVRANGE, ranges::zrevrange),
    (&table::ZREVRANGEBYLEX, ranges::zrevrangebylex),
    (&table::ZREVRANGEBYSCORE, ranges::zrevrangebyscore),
    (&table::ZREVRANK, |cx, args, reply| zrank(cx, args, true, reply)),
    (&table::ZSCAN, random::zscan),
    (&table::ZSCORE, zscore),
    (&table::ZUNION, combine::zunion),
    (&table::ZUNIONSTORE, combine::zunionstore),
];

/// The error of a resulting score that is NaN: infinity minus infinity.
const NOT_A_NUMBER: CommandError =
    CommandError(std::borrow::Cow::Borrowed("ERR resulting score is not a number (NaN)"));

/// Reads a floating point number as strtod does, without blanks around it: not a NaN, and infinite or zero only if it is
/// written so.
pub(super) fn float(arg: &[u8]) -> Result<f64, CommandError> {
    if let Some(whole) = args::whole_float(arg) {
        return Ok(whole);
    }
    let text = std::str::from_utf8(arg).map_err(|_| NOT_FLOAT)?;
    let value: f64 = match text.parse() {
        Ok(value) => value,
        // Fall back to the parser that reads hexadecimal numbers.
        Err(_) => LongDouble::parse(arg).and_then(LongDouble::to_f64).ok_or(NOT_FLOAT)?,
    };
    let overflows = value.is_infinite() && arg.iter().any(u8::is_ascii_digit);
    let underflows = value == 0.0 && !is_zero(arg);
    if value.is_nan() || overflows || underflows { Err(NOT_FLOAT) } else { Ok(value) }
}

/// Whether the digits before the exponent are all zeros.
fn is_zero(arg: &[u8]) -> bool {
    let digits = arg.iter().take_while(|byte| !matches!(byte, b'e' | b'E' | b'p' | b'P'));
    !digits.into_iter().any(|byte| matches!(byte, b'1'..=b'9'))
}

/// The options of ZADD.
#[derive(Clone, Copy, Default)]
struct Options {
    /// NX: only add new members.
    new: bool,
    /// XX: only update existing members.
    known: bool,
    /// GT: only update to a higher score.
    higher: bool,
    /// LT: only update to a lower score.
    lower: bool,
    /// CH: the reply counts changed members as well as new ones.
    count_changes: bool,
    /// INCR: add to the existing score.
    add: bool,
}

impl Options {
    /// Parses the options at the beginning of `words`, and returns them with the remaining arguments.
    fn read<'w, 'a>(words: &'w [&'a [u8]], add: bool) -> (Options, &'w [&'a [u8]]) {
        let mut options = Options { add, ..Options::default() };
        let count = words.iter().take_while(|word| {
            let option = match word.to_ascii_lowercase().as_slice() {
                b"nx" => &mut options.new,
                b"xx" => &mut options.known,
                b"gt" => &mut options.higher,
                b"lt" => &mut options.lower,
                b"ch" => &mut options.count_changes,
                b"incr" => &mut options.add,
                _ => return false,
            };
            *option = true;
            true
        });
        let count = count.count();
        (options, &words[count..])
    }

    fn check(&self, pairs: usize) -> Handled {
        let wrong = if self.new && self.known {
            "ERR XX and NX options at the same time are not compatible"
        } else if self.new && (self.higher || self.lower) || self.higher && self.lower {
            "ERR GT, LT, and/or NX options at the same time are not compatible"
        } else if self.add && pairs > 1 {
            "ERR INCR option supports a single increment-element pair"
        } else {
            return Ok(());
        };
        Err(CommandError::new(wrong))
    }

    fn is_conditional(&self) -> bool {
        self.new || self.known || self.higher || self.lower
    }

    /// Applies one score and member pair of ZADD.
    fn apply(
        &self,
        set: &mut SortedSet,
        member: &[u8],
        score: f64,
        limits: &SortedSetLimits,
    ) -> Result<Outcome, CommandError> {
        if !self.add && !self.is_conditional() {
            return Ok(Outcome::of(set.insert(member, score, limits), score));
        }
        let Some(old) = set.score(member) else {
            if self.known {
                return Ok(Outcome::Refused);
            }
            return Ok(Outcome::of(set.insert(member, score, limits), score));
        };
        if self.new {
            return Ok(Outcome::Refused);
        }
        let score = if self.add { score + old } else { score };
        if score.is_nan() {
            return Err(NOT_A_NUMBER);
        }
        if self.lower && score >= old || self.higher && score <= old {
            return Ok(Outcome::Refused);
        }
        Ok(Outcome::of(set.insert(member, score, limits), score))
    }
}

/// The outcome of ZADD for one member, with its score.
enum Outcome {
    Added(f64),
    Changed(f64),
    Same(f64),
    /// An option prevented the change.
    Refused,
}

impl Outcome {
    fn of(old: Option<f64>, score: f64) -> Self {
        match old {
            None => Outcome::Added(score),
            Some(old) if old == score => Outcome::Same(score),
            Some(_) => Outcome::Changed(score),
        }
    }
}

/// ZADD key [NX | XX] [GT | LT] [CH] [INCR] score member …, and ZINCRBY key increment member.
pub(super) fn zadd(cx: &mut Cx<'_>, args: &[&[u8]], add: bool, reply: &mut Reply) -> Handled {
    let (options, pairs) = Options::read(&args[2..], add);
    if pairs.is_empty() || pairs.len() % 2 != 0 {
        return Err(SYNTAX);
    }
    options.check(pairs.len() / 2)?;
    let (words, mut pairs) = (pairs, SmallVec::<(f64, &[u8]), 4>::new());
    for pair in words.as_chunks::<2>().0 {
        pairs.push((float(pair[0])?, pair[1]));
    }
    let key = args[1];
    let limits = cx.settings().sorted_set_limits();
    let (mut added, mut changed, mut score) = (0, 0, None);
    let mut apply = |set: &mut SortedSet| -> Handled {
        for (new, member) in &pairs {
            match options.apply(set, member, *new, &limits)? {
                Outcome::Added(new) => (added, score) = (added + 1, Some(new)),
                Outcome::Changed(new) => (changed, score) = (changed + 1, Some(new)),
                Outcome::Same(new) => score = Some(new),
                Outcome::Refused => {}
            }
        }
        Ok(())
    };
    if let Some(mut object) = cx.open(key) {
        let set = as_sorted_set_mut(&mut object)?;
        set.prepare_growth(pairs.len(), &limits);
        apply(set)?;
    } else if !options.known {
        let mut set = SortedSet::for_members(pairs.len(), pairs[0].1.len(), &limits);
        apply(&mut set)?;
        cx.put(Object::new(key, Value::SortedSet(Box::new(set)), None));
    }
    if added + changed > 0 {
        cx.commit_many(
            key,
            KeyspaceEvents::ZSET,
            if options.add { "zincr" } else { "zadd" },
            added + changed,
        );
        cx.effect(args);
    }
    match score {
        Some(score) if options.add => reply.double(score),
        None if options.add => reply.null(),
        _ if options.count_changes => reply.integer((added + changed) as i64),
        _ => reply.integer(added as i64),
    }
    Ok(())
}

/// ZREM key member …
fn zrem(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let key = args[1];
    let Some(mut object) = cx.open(key) else {
        reply.integer(0);
        return Ok(());
    };
    let set = as_sorted_set_mut(&mut object)?;
    let removed =
        count_ahead(set, &args[2..], SortedSet::prefetch_members, |set, member| set.remove(member).is_some());
    let emptied = set.is_empty();
    drop(object);
    if removed > 0 {
        cx.commit_many(key, KeyspaceEvents::ZSET, "zrem", removed);
        cx.effect(args);
    }
    if emptied && cx.delete(key) {
        cx.note(key, KeyspaceEvents::GENERIC, "del");
    }
    reply.integer(removed as i64);
    Ok(())
}

/// ZCARD key.
fn zcard(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let len = cx.read(args[1]).map(as_sorted_set).transpose()?.map_or(0, SortedSet::len);
    reply.integer(len as i64);
    Ok(())
}

/// ZSCORE key member.
fn zscore(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let set = cx.read(args[1]).map(as_sorted_set).transpose()?;
    reply_score(set.and_then(|set| set.score(args[2])), reply);
    Ok(())
}

/// ZMSCORE key member …
fn zmscore(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let set = cx.read(args[1]).map(as_sorted_set).transpose()?;
    reply.array(args.len() - 2);
    read_ahead(set, &args[2..], SortedSet::prefetch_members, |member| {
        reply_score(set.and_then(|set| set.score(member)), reply);
    });
    Ok(())
}

/// ZRANK and ZREVRANK key member [WITHSCORE].
fn zrank(cx: &mut Cx<'_>, args: &[&[u8]], reverse: bool, reply: &mut Reply) -> Handled {
    let with_score = match args[3..] {
        [] => false,
        [option] if is(option, "withscore") => true,
        [_] => return Err(SYNTAX),
        _ => return Err(wrong_arity(&cx.command.full_name)),
    };
    let set = cx.read(args[1]).map(as_sorted_set).transpose()?;
    match set.and_then(|set| set.rank(args[2]).map(|found| (set.len(), found))) {
        Some((len, (rank, score))) => {
            if with_score {
                reply.array(2);
            }
            reply.integer(if reverse { len - 1 - rank } else { rank } as i64);
            if with_score {
                reply.double(score);
            }
        }
        None if with_score => reply.null_array(),
        None => reply.null(),
    }
    Ok(())
}

fn reply_score(score: Option<f64>, reply: &mut Reply) {
    match score {
        Some(score) => reply.double(score),
        None => reply.null(),
    }
}

/// Writes members as an array. With scores, RESP3 has a pair for each, and RESP2 alternates members and scores.
pub(super) fn reply_members<'a>(
    members: impl Iterator<Item = (Entry<'a>, f64)>,
    count: usize,
    with_scores: bool,
    reply: &mut Reply,
) {
    reply.array(if with_scores && !reply.resp3() { 2 * count } else { count });
    members.for_each(|member| reply_member(member, with_scores, reply));
}

#[inline]
fn reply_member((member, score): (Entry<'_>, f64), with_score: bool, reply: &mut Reply) {
    if with_score && reply.resp3() {
        reply.array(2);
    }
    reply_entry(member, reply);
    if with_score {
        reply.double(score);
    }
}

impl Cx<'_> {
    /// Stores a command's resulting sorted set at `key`; `None` means empty, and deletes the key. Replies with the
    /// number of members.
    pub(super) fn store_sorted_set(
        &mut self,
        key: &[u8],
        set: Option<SortedSet>,
        event: &str,
        args: &[&[u8]],
        reply: &mut Reply,
    ) {
        reply.integer(set.as_ref().map_or(0, SortedSet::len) as i64);
        match set {
            Some(set) => {
                self.put(Object::new(key, Value::SortedSet(Box::new(set)), None));
                self.commit(key, KeyspaceEvents::ZSET, event);
                self.effect(args);
            }
            None if self.delete(key) => {
                self.commit(key, KeyspaceEvents::GENERIC, "del");
                self.effect(args);
            }
            None => {}
        }
    }

    /// Stores a result like [`Cx::store_sorted_set`], for a call with an option that Redis 7.2 lacks: replicas get the
    /// members.
    pub(super) fn store_sorted_set_by_members(
        &mut self,
        key: &[u8],
        set: Option<SortedSet>,
        event: &str,
        reply: &mut Reply,
    ) {
        self.store_sorted_set(key, set.clone(), event, &[b"DEL", key], reply);
        self.effects_of_members(key, set.iter().flat_map(SortedSet::iter));
        self.effect_of_mark(key);
    }

    /// Appends the effects that add these members to the sorted set at `key`.
    fn effects_of_members<'m>(&mut self, key: &[u8], members: impl Iterator<Item = (Entry<'m>, f64)>) {
        /// The maximum number of members in one replicated ZADD.
        const BATCH: usize = 512;
        let mut members = members.peekable();
        while members.peek().is_some() {
            let batch = members.by_ref().take(BATCH);
            let pairs: Vec<_> =
                batch.map(|(member, score)| (DoubleText::new(score), member.to_bytes())).collect();
            let mut words: Vec<&[u8]> = vec![b"ZADD", key];
            words.extend(pairs.iter().flat_map(|(score, member)| [score.as_str().as_bytes(), &**member]));
            self.effect(&words);
        }
    }
}
