//! ZPOPMIN, ZPOPMAX and ZMPOP, and the building blocks of the blocking sorted set commands.
//!
//! A command that waits for members calls `Engine::pop_members` with the key that has some, and answers with
//! [`Popped::reply_flat`] (BZPOPMIN, BZPOPMAX) or [`Popped::reply_nested`] (BZMPOP). Events and effects are then those
//! of a plain pop.

use redoubt_wire::resp::reply::Reply;

use super::super::Cx;
use super::super::args::{self, is};
use super::super::lists::PopMany;
use crate::Engine;
use crate::config::KeyspaceEvents;
use crate::error::{CommandError, Handled, NOT_POSITIVE, SYNTAX};
use crate::room::Budget;
use crate::typed::as_sorted_set_mut;

/// The end of a sorted set that members are taken from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The end with the lowest scores.
    Min,
    /// The end with the highest scores.
    Max,
}

impl End {
    /// Parses the argument `MIN` or `MAX`.
    pub fn from_word(word: &[u8]) -> Option<End> {
        let min = is(word, "min").then_some(End::Min);
        min.or_else(|| is(word, "max").then_some(End::Max))
    }

    /// The command that takes members from this end, which is also the name of its event.
    pub(super) fn command(self) -> &'static str {
        match self {
            End::Min => "zpopmin",
            End::Max => "zpopmax",
        }
    }
}

/// Popped members, in the order in which they were removed.
#[derive(Debug, Clone, PartialEq)]
pub struct Popped(pub Vec<(Vec<u8>, f64)>);

impl Popped {
    /// Writes key, member, score, as BZPOPMIN and BZPOPMAX answer.
    pub fn reply_flat(&self, key: &[u8], reply: &mut Reply) {
        reply.array(1 + 2 * self.0.len());
        reply.bulk(key);
        for (member, score) in &self.0 {
            reply.bulk(member);
            reply.double(*score);
        }
    }

    /// Writes the key and an array of pairs, as ZMPOP and BZMPOP answer.
    pub fn reply_nested(&self, key: &[u8], reply: &mut Reply) {
        reply.array(2);
        reply.bulk(key);
        reply.array(self.0.len());
        self.reply_pairs(reply);
    }

    pub(super) fn reply_pairs(&self, reply: &mut Reply) {
        for (member, score) in &self.0 {
            reply.array(2);
            reply.bulk(member);
            reply.double(*score);
        }
    }
}

impl Engine {
    /// Takes up to `count` members (`None`: one) from an end of the sorted set at `key`, with events and effect; an
    /// emptied set is deleted. `None` if there is no such key, an error if it holds another type.
    pub(crate) fn pop_members(
        &mut self,
        db: usize,
        key: &[u8],
        end: End,
        count: Option<usize>,
        mut budget: Budget,
    ) -> Result<Option<Popped>, CommandError> {
        let Some(mut object) = self.open(db, key) else { return Ok(None) };
        let set = as_sorted_set_mut(&mut object)?;
        let len = set.len();
        let taken = count.unwrap_or(1).min(len);
        let range = if end == End::Min { 0..taken } else { len - taken..len };
        let mut members = Vec::new();
        for (member, score) in set.range(range.clone()) {
            budget.spend_on_copy(member.byte_len() + size_of_val(&score))?;
            members.push((member.to_bytes().into_owned(), score));
        }
        if end == End::Max {
            members.reverse();
        }
        if taken < len {
            set.remove_range(range);
        }
        drop(object);
        if taken > 0 {
            self.commit_many(db, key, KeyspaceEvents::ZSET, end.command(), taken);
            match count {
                Some(_) => {
                    let count = itoa::Buffer::new().format(taken).as_bytes().to_vec();
                    self.effect(db, &[end.command().as_bytes(), key, &count]);
                }
                None => self.effect(db, &[end.command().as_bytes(), key]),
            }
        }
        if taken == len && self.delete(db, key) {
            self.notify_event(db, key, KeyspaceEvents::GENERIC, "del");
        }
        Ok(Some(Popped(members)))
    }
}

/// ZPOPMIN and ZPOPMAX key [count].
pub(super) fn zpop(cx: &mut Cx<'_>, args: &[&[u8]], end: End, reply: &mut Reply) -> Handled {
    let count = match args[2..] {
        [] => None,
        [count] => {
            let count = args::int(count).map_err(|_| NOT_POSITIVE)?;
            Some(usize::try_from(count).map_err(|_| NOT_POSITIVE)?)
        }
        _ => return Err(SYNTAX),
    };
    let popped = cx.pop_members(args[1], end, count, reply)?;
    let popped = popped.unwrap_or(Popped(Vec::new()));
    if count.is_some() && reply.resp3() {
        reply.array(popped.0.len());
        popped.reply_pairs(reply);
        return Ok(());
    }
    reply.array(2 * popped.0.len());
    for (member, score) in &popped.0 {
        reply.bulk(member);
        reply.double(*score);
    }
    Ok(())
}

/// ZMPOP numkeys key … MIN | MAX [COUNT count].
pub(super) fn zmpop(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let request = PopMany::parse(&args[1..], End::from_word)?;
    for key in request.keys {
        if let Some(popped) = cx.pop_members(key, request.end, Some(request.count), reply)? {
            popped.reply_nested(key, reply);
            return Ok(());
        }
    }
    reply.null_array();
    Ok(())
}
