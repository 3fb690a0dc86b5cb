//! The small encoding of a sorted set: a listpack in which each member is followed by its score.
//!
//! A score that is a whole number is stored as an integer in the listpack, any other as its shortest text.

use redoubt_wire::resp::double::DoubleText;

use super::{Bound, order};
use crate::entry::all_distinct;
use crate::listpack::Position;
use crate::{Corrupt, Entry, ListPack, Needle};

/// Reads a score; `None` if it is not a number.
pub(super) fn read_score(score: Entry<'_>) -> Option<f64> {
    match score {
        Entry::Int(score) => Some(score as f64),
        Entry::Str(text) => {
            let score: f64 = std::str::from_utf8(text).ok()?.parse().ok()?;
            (!score.is_nan()).then_some(score)
        }
    }
}

/// Reads a score from a listpack that has been validated.
#[inline]
pub(super) fn score_of(score: Entry<'_>) -> f64 {
    match score {
        Entry::Int(score) => score as f64,
        text => read_score(text).unwrap_or_default(),
    }
}

/// Iterates over the members of a sorted set's listpack, with their scores.
fn pairs(pack: &ListPack) -> impl Iterator<Item = (Entry<'_>, Entry<'_>)> {
    let mut entries = pack.iter();
    std::iter::from_fn(move || Some((entries.next()?, entries.next()?)))
}

/// Finds a member in the listpack, and returns its position and its score.
pub(super) fn find(pack: &ListPack, member: &[u8]) -> Option<(Position, f64)> {
    let position = pack.find_key(&Needle::new(member))?;
    Some((position, score_of(pack.at(pack.after(position)))))
}

/// Whether a member with its score lies before a bound.
#[inline]
fn is_before(bound: &Bound<'_>, member: Entry<'_>, score: Entry<'_>) -> bool {
    let mut digits = itoa::Buffer::new();
    let digits = &mut digits;
    bound.is_after(score_of(score), move || match member {
        Entry::Str(bytes) => bytes,
        Entry::Int(number) => digits.format(number).as_bytes(),
    })
}

/// The number of members before a bound.
pub(super) fn count_before(pack: &ListPack, bound: &Bound<'_>) -> usize {
    /// Reading a score that is text costs as much as passing several members, so only one in so many is read at first.
    const STRIDE: usize = 8;
    let (mut entries, mut count) = (pack.iter(), 0);
    loop {
        let mut ahead = entries.clone();
        match ahead.nth(2 * STRIDE - 2).zip(ahead.next()) {
            Some((member, score)) if is_before(bound, member, score) => {
                (entries, count) = (ahead, count + STRIDE)
            }
            _ => break,
        }
    }
    while entries.next().zip(entries.next()).is_some_and(|(member, score)| is_before(bound, member, score)) {
        count += 1;
    }
    count
}

/// A score's text as stored in a listpack, where zero has no sign.
fn score_text(score: f64) -> DoubleText {
    DoubleText::new(if score == 0.0 { 0.0 } else { score })
}

/// Inserts a new member at its sorted position. That is sought from the end, since scores are often times.
pub(super) fn insert(pack: &mut ListPack, member: &[u8], score: f64) {
    let (bound, text) = (Bound::before(score, member), score_text(score));
    pack.insert_pair([member, text.as_str().as_bytes()], |member, score| is_before(&bound, member, score));
}

/// Adds a member after all others.
pub(super) fn push(pack: &mut ListPack, member: &[u8], score: f64) {
    pack.push_back(member);
    pack.push_back(score_text(score).as_str().as_bytes());
}

/// Validates a listpack from a file or a peer. One that is merely out of order is sorted.
pub(super) fn check(pack: ListPack) -> Result<ListPack, Corrupt> {
    let corrupt = |what| Corrupt { structure: "listpack of a sorted set", at: 0, what };
    if !pack.len().is_multiple_of(2) {
        return Err(corrupt("the last member has no score"));
    }
    if !all_distinct(pack.iter().step_by(2)) {
        return Err(corrupt("a member stands in it twice"));
    }
    let scores: Option<Vec<f64>> = pairs(&pack).map(|(_, score)| read_score(score)).collect();
    let scores = scores.ok_or_else(|| corrupt("a score is not a number"))?;
    let members = pairs(&pack).map(|(member, _)| member.to_bytes());
    let mut members: Vec<_> = members.zip(scores).collect();
    if members.is_sorted_by(|a, b| order(a, b).is_lt()) {
        drop(members);
        return Ok(pack);
    }
    members.sort_by(order);
    let mut sorted = ListPack::new();
    members.iter().for_each(|(member, score)| push(&mut sorted, member, *score));
    Ok(sorted)
}
