//! Ranges of ranks, of scores and of strings: ZRANGE and its older relatives, counting and removing.
//!
//! Every kind of range is converted to a range of ranks first, which takes two descents in a large set. An offset of
//! LIMIT then costs nothing.

use std::ops::Range;

use redoubt_values::SortedSet;
use redoubt_values::sorted_set::Bound;
use redoubt_wire::resp::reply::Reply;

use super::super::Cx;
use super::super::args::{self, is};
use super::{float, reply_members};
use crate::config::KeyspaceEvents;
use crate::error::{CommandError, Handled, SYNTAX};
use crate::typed::{as_sorted_set, as_sorted_set_mut};

/// The kind of a range's bounds: ranks, scores or strings.
#[derive(Clone, Copy, PartialEq, Eq)]
enum By {
    Rank,
    Score,
    Lex,
}

/// A range as a command gives it.
enum Span<'a> {
    /// First and last rank, counted from the end if negative.
    Ranks(i64, i64),
    /// All members between two bounds.
    Places(Bound<'a>, Bound<'a>),
}

impl<'a> Span<'a> {
    fn read(by: By, min: &'a [u8], max: &'a [u8]) -> Result<Self, CommandError> {
        Ok(match by {
            By::Rank => Span::Ranks(args::int(min)?, args::int(max)?),
            By::Score => {
                let (min, max) = scores(min, max)?;
                Span::Places(min, max)
            }
            By::Lex => {
                let place = |item, is_max| {
                    lex_place(item, is_max)
                        .ok_or_else(|| CommandError::new("ERR min or max not valid string range item"))
                };
                Span::Places(place(min, false)?, place(max, true)?)
            }
        })
    }

    /// The ranks that the range covers. In a reversed command, ranks are given from the end.
    fn ranks(&self, set: &SortedSet, reverse: bool) -> Range<usize> {
        let len = set.len();
        match self {
            Span::Places(from, to) => set.ranks_between(from, to),
            Span::Ranks(start, stop) => {
                let from_end = |rank: i64| if rank < 0 { rank.saturating_add(len as i64) } else { rank };
                let start = usize::try_from(from_end(*start)).unwrap_or(0);
                let end = usize::try_from(from_end(*stop)).map_or(0, |stop| len.min(stop.saturating_add(1)));
                match start < end {
                    true if reverse => len - end..len - start,
                    true => start..end,
                    false => 0..0,
                }
            }
        }
    }
}

/// Parses the two bounds of a range of scores.
pub(super) fn scores<'a>(min: &[u8], max: &[u8]) -> Result<(Bound<'a>, Bound<'a>), CommandError> {
    let place = |item: &[u8], is_max: bool| {
        let (exclusive, number) = match item {
            [b'(', number @ ..] => (true, number),
            number => (false, number),
        };
        let value = bound_value(number).ok_or_else(|| CommandError::new("ERR min or max is not a float"))?;
        Ok(Bound::of_score(value, exclusive != is_max))
    };
    Ok((place(min, false)?, place(max, true)?))
}

/// Parses a bound of a range of scores as strtod does: leading blanks are skipped, an empty text is 0, and a number
/// that is too large is infinite.
fn bound_value(text: &[u8]) -> Option<f64> {
    let text = text.trim_ascii_start();
    if text.is_empty() {
        return Some(0.0);
    }
    let plain = args::whole_float(text).or_else(|| std::str::from_utf8(text).ok()?.parse().ok());
    plain.or_else(|| float(text).ok()).filter(|value| !value.is_nan())
}

/// Parses a bound of a lexicographical range.
fn lex_place(item: &[u8], is_max: bool) -> Option<Bound<'_>> {
    match item {
        b"-" => Some(Bound::START),
        b"+" => Some(Bound::END),
        [b'[', member @ ..] => Some(Bound::of_bytes(member, is_max)),
        [b'(', member @ ..] => Some(Bound::of_bytes(member, !is_max)),
        _ => None,
    }
}

/// The parsed arguments of a command of the ZRANGE family.
struct Query<'a> {
    span: Span<'a>,
    reverse: bool,
    with_scores: bool,
    offset: i64,
    /// The count of LIMIT; negative for no limit.
    limit: i64,
}

impl<'a> Query<'a> {
    /// Parses `min max` and the options that follow. `fixed` is for the commands whose names determine the kind of
    /// range and its direction; `stores` for ZRANGESTORE, which takes no WITHSCORES.
    fn read(words: &[&'a [u8]], fixed: Option<(By, bool)>, stores: bool) -> Result<Self, CommandError> {
        let (mut by, mut reverse) = (fixed.map(|(by, _)| by), fixed.map(|(_, reverse)| reverse));
        let (mut with_scores, mut offset, mut limit) = (false, 0, -1);
        let mut options = words[2..].iter();
        while let Some(option) = options.next() {
            if !stores && is(option, "withscores") {
                with_scores = true;
            } else if is(option, "limit") && options.len() >= 2 {
                let mut number = || options.next().map_or(Err(SYNTAX), |word| args::int(word));
                (offset, limit) = (number()?, number()?);
            } else if reverse.is_none() && is(option, "rev") {
                reverse = Some(true);
            } else if by.is_none() && is(option, "bylex") {
                by = Some(By::Lex);
            } else if by.is_none() && is(option, "byscore") {
                by = Some(By::Score);
            } else {
                return Err(SYNTAX);
            }
        }
        let (by, reverse) = (by.unwrap_or(By::Rank), reverse.unwrap_or(false));
        if limit != -1 && by == By::Rank {
            return Err(CommandError::new(
                "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX",
            ));
        }
        if with_scores && by == By::Lex {
            return Err(CommandError::new(
                "ERR syntax error, WITHSCORES not supported in combination with BYLEX",
            ));
        }
        let (min, max) = if reverse && by != By::Rank { (words[1], words[0]) } else { (words[0], words[1]) };
        Ok(Query { span: Span::read(by, min, max)?, reverse, with_scores, offset, limit })
    }

    /// The ranks that the query selects, in order.
    fn ranks(&self, set: &SortedSet) -> Range<usize> {
        let Range { start, end } = self.span.ranks(set, self.reverse);
        if let Span::Ranks(..) = self.span {
            return start..end;
        }
        let Ok(offset) = usize::try_from(self.offset) else { return 0..0 };
        let left = (end - start).saturating_sub(offset);
        let count = usize::try_from(self.limit).map_or(left, |limit| limit.min(left));
        match (count, self.reverse) {
            (0, _) => 0..0,
            (_, true) => end - offset - count..end - offset,
            (_, false) => start + offset..start + offset + count,
        }
    }
}

/// Answers a command of the ZRANGE family.
fn range(cx: &mut Cx<'_>, args: &[&[u8]], fixed: Option<(By, bool)>, reply: &mut Reply) -> Handled {
    let query = Query::read(&args[2..], fixed, false)?;
    let Some(set) = cx.read(args[1]).map(as_sorted_set).transpose()? else {
        reply.array(0);
        return Ok(());
    };
    let ranks = query.ranks(set);
    let members = set.range(ranks.clone());
    if query.reverse {
        reply_members(members.rev(), ranks.len(), query.with_scores, reply);
    } else {
        reply_members(members, ranks.len(), query.with_scores, reply);
    }
    Ok(())
}

/// ZRANGE key start stop [BYSCORE | BYLEX] [REV] [LIMIT offset count] [WITHSCORES].
pub(super) fn zrange(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    range(cx, args, None, reply)
}

/// ZREVRANGE key start stop [WITHSCORES].
pub(super) fn zrevrange(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    range(cx, args, Some((By::Rank, true)), reply)
}

/// ZRANGEBYSCORE key min max [WITHSCORES] [LIMIT offset count].
pub(super) fn zrangebyscore(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    range(cx, args, Some((By::Score, false)), reply)
}

/// ZREVRANGEBYSCORE key max min [WITHSCORES] [LIMIT offset count].
pub(super) fn zrevrangebyscore(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    range(cx, args, Some((By::Score, true)), reply)
}

/// ZRANGEBYLEX key min max [LIMIT offset count].
pub(super) fn zrangebylex(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    range(cx, args, Some((By::Lex, false)), reply)
}

/// ZREVRANGEBYLEX key max min [LIMIT offset count].
pub(super) fn zrevrangebylex(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    range(cx, args, Some((By::Lex, true)), reply)
}

/// ZRANGESTORE dst src min max [BYSCORE | BYLEX] [REV] [LIMIT offset count].
pub(super) fn zrangestore(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let query = Query::read(&args[3..], None, true)?;
    let limits = cx.settings().sorted_set_limits();
    let source = cx.read(args[2]).map(as_sorted_set).transpose()?;
    let stored = source.map(|source| {
        let ranks = query.ranks(source);
        let mut stored = SortedSet::for_members(ranks.len(), 0, &limits);
        for (member, score) in source.range(ranks) {
            member.with_bytes(|member| stored.insert(member, score, &limits));
        }
        stored
    });
    cx.store_sorted_set(args[1], stored.filter(|set| !set.is_empty()), "zrangestore", args, reply);
    Ok(())
}

/// Counts the members between two bounds.
fn count(cx: &mut Cx<'_>, args: &[&[u8]], by: By, reply: &mut Reply) -> Handled {
    let span = Span::read(by, args[2], args[3])?;
    let set = cx.read(args[1]).map(as_sorted_set).transpose()?;
    reply.integer(set.map_or(0, |set| span.ranks(set, false).len()) as i64);
    Ok(())
}

/// ZCOUNT key min max.
pub(super) fn zcount(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    count(cx, args, By::Score, reply)
}

/// ZLEXCOUNT key min max.
pub(super) fn zlexcount(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    count(cx, args, By::Lex, reply)
}

/// Removes the members of a range.
fn remove(cx: &mut Cx<'_>, args: &[&[u8]], by: By, reply: &mut Reply) -> Handled {
    let span = Span::read(by, args[2], args[3])?;
    let key = args[1];
    let Some(mut object) = cx.open(key) else {
        reply.integer(0);
        return Ok(());
    };
    let set = as_sorted_set_mut(&mut object)?;
    let ranks = span.ranks(set, false);
    let removed = ranks.len();
    // A set that loses all members is deleted as a whole, so that slow freeing happens in the background.
    let emptied = removed == set.len();
    if !emptied {
        set.remove_range(ranks);
    }
    drop(object);
    if removed > 0 {
        cx.commit_many(key, KeyspaceEvents::ZSET, cx.command.spec.name, removed);
        cx.effect(args);
    }
    if emptied && cx.delete(key) {
        cx.note(key, KeyspaceEvents::GENERIC, "del");
    }
    reply.integer(removed as i64);
    Ok(())
}

/// ZREMRANGEBYRANK key start stop.
pub(super) fn zremrangebyrank(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    remove(cx, args, By::Rank, reply)
}

/// ZREMRANGEBYSCORE key min max.
pub(super) fn zremrangebyscore(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    remove(cx, args, By::Score, reply)
}

/// ZREMRANGEBYLEX key min max.
pub(super) fn zremrangebylex(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    remove(cx, args, By::Lex, reply)
}
