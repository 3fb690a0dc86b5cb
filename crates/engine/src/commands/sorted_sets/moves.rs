//! ZMOVE, BZMOVE and ZMOVEMEMBER of Redis 8.12, which move members with their scores to another sorted set.
//!
//! Their effects are ZREM and ZADD, which every replica knows.

use std::collections::BTreeSet;

use redoubt_keyspace::object::{Kind, Object, Value};
use redoubt_values::{Entry, SortedSet};
use redoubt_wire::resp::reply::Reply;

use super::super::Cx;
use super::super::args::{self, is};
use super::ranges::scores;
use super::{End, Popped};
use crate::blocking::{WaitForKeys, deadline_in_seconds};
use crate::config::KeyspaceEvents;
use crate::error::{CommandError, Handled, SYNTAX, wrong_arity};
use crate::typed::{as_sorted_set, as_sorted_set_mut};

/// Members with their scores, in the order in which they move.
type Chosen<'s> = Box<dyn Iterator<Item = (Entry<'s>, f64)> + 's>;

/// Parses `[COUNT count]`.
fn count(words: &[&[u8]]) -> Result<Option<usize>, CommandError> {
    match words {
        [] => Ok(None),
        [option, count] if is(option, "count") => match args::int(count) {
            Ok(count @ 1..) => Ok(Some(count as usize)),
            _ => Err(CommandError::new("ERR count should be greater than 0")),
        },
        _ => Err(SYNTAX),
    }
}

/// ZMOVE source destination MIN | MAX | BYSCORE min max [COUNT count].
pub(super) fn zmove(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    if !is(args[3], "byscore") {
        let end = End::from_word(args[3]).ok_or(SYNTAX)?;
        return move_end(cx, args, end, count(&args[4..])?.unwrap_or(1), reply);
    }
    let [min, max, options @ ..] = &args[4..] else { return Err(wrong_arity(&cx.command.full_name)) };
    let ((min, max), count) = (scores(min, max)?, count(options)?.unwrap_or(usize::MAX));
    transfer(cx, args, "zrem", |from| Box::new(from.range(from.ranks_between(&min, &max)).take(count)), reply)
}

/// BZMOVE source destination MIN | MAX timeout [COUNT count].
pub(super) fn bzmove(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let end = End::from_word(args[3]).ok_or(SYNTAX)?;
    let deadline_ms = deadline_in_seconds(args[4], cx.now_ms())?;
    let count = count(&args[5..])?.unwrap_or(1);
    let wait = WaitForKeys { keys: &args[1..2], kind: Kind::SortedSet, on_loss: false, deadline_ms };
    if args[1] != args[2] && !cx.exists_for_write(args[1]) && cx.wait_for_keys(&wait, args) {
        return Ok(());
    }
    move_end(cx, args, end, count, reply)
}

fn move_end(cx: &mut Cx<'_>, args: &[&[u8]], end: End, count: usize, reply: &mut Reply) -> Handled {
    match end {
        End::Min => transfer(cx, args, end.command(), |from| Box::new(from.iter().take(count)), reply),
        End::Max => transfer(cx, args, end.command(), |from| Box::new(from.iter().rev().take(count)), reply),
    }
}

/// ZMOVEMEMBER source destination [NX | XX] MEMBERS count member …
pub(super) fn zmovemember(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let (mut only_new, mut only_known, mut members, mut words) = (false, false, None, &args[3..]);
    while let [word, rest @ ..] = words {
        words = rest;
        match rest {
            _ if is(word, "nx") && !only_new => only_new = true,
            _ if is(word, "xx") && !only_known => only_known = true,
            [count, rest @ ..] if is(word, "members") && members.is_none() => {
                let Ok(count @ 1..) = args::int(count) else {
                    return Err(CommandError::new("ERR Number of members must be a positive integer"));
                };
                let (listed, rest) = rest.split_at_checked(count as usize).ok_or_else(|| {
                    CommandError::new("ERR The `num-members` parameter must match the number of arguments")
                })?;
                (members, words) = (Some(listed), rest);
            }
            _ => return Err(SYNTAX),
        }
    }
    let members = members.ok_or_else(|| CommandError::new("ERR Mandatory argument MEMBERS is missing"))?;
    if only_new && only_known {
        return Err(CommandError::new("ERR XX and NX options at the same time are not compatible"));
    }
    let Some((from, to)) = both(cx, args)? else { return finish(cx, args, "zrem", Vec::new(), reply) };
    let (mut seen, mut moved) = (BTreeSet::new(), Vec::new());
    for member in members {
        let is_known = to.is_some_and(|to| to.score(member).is_some());
        if let Some(score) = from.score(member)
            && !(only_new && is_known || only_known && !is_known)
            && seen.insert(member)
        {
            moved.push((member.to_vec(), score));
        }
    }
    let mut budget = cx.budget_to_pop(reply);
    moved.iter().try_for_each(|(member, score)| budget.spend_on_copy(member.len() + size_of_val(score)))?;
    finish(cx, args, "zrem", moved, reply)
}

/// The source and the destination; `None` if there is no source, or both are the same.
fn both<'c>(
    cx: &'c mut Cx<'_>,
    args: &[&[u8]],
) -> Result<Option<(&'c SortedSet, Option<&'c SortedSet>)>, CommandError> {
    if !cx.exists_for_write(args[1]) {
        return Ok(None);
    }
    let has_destination = cx.exists_for_write(args[2]);
    let find = |key| cx.keyspace().find(cx.db(), key).map(as_sorted_set).transpose();
    let (from, to) = (find(args[1])?, if has_destination { find(args[2])? } else { None });
    Ok(if args[1] == args[2] { None } else { from.map(|from| (from, to)) })
}

/// Moves the members of the source that `choose` gives.
fn transfer(
    cx: &mut Cx<'_>,
    args: &[&[u8]],
    event: &str,
    choose: impl FnOnce(&SortedSet) -> Chosen<'_>,
    reply: &mut Reply,
) -> Handled {
    let (mut budget, mut moved) = (cx.budget_to_pop(reply), Vec::new());
    if let Some((from, _)) = both(cx, args)? {
        for (member, score) in choose(from) {
            budget.spend_on_copy(member.byte_len() + size_of_val(&score))?;
            moved.push((member.to_bytes().into_owned(), score));
        }
    }
    finish(cx, args, event, moved, reply)
}

/// Moves members that the source has, and replies with them. `event` is that of the source.
fn finish(
    cx: &mut Cx<'_>,
    args: &[&[u8]],
    event: &str,
    moved: Vec<(Vec<u8>, f64)>,
    reply: &mut Reply,
) -> Handled {
    let (from, to, limits) = (args[1], args[2], cx.settings().sorted_set_limits());
    let Some((first, _)) = moved.first() else {
        reply.null_array();
        return Ok(());
    };
    let mut emptied = false;
    if let Some(mut object) = cx.open(from) {
        let set = as_sorted_set_mut(&mut object)?;
        moved.iter().for_each(|(member, _)| _ = set.remove(member));
        emptied = set.is_empty();
    }
    cx.commit_many(from, KeyspaceEvents::ZSET, event, moved.len());
    if emptied && cx.delete(from) {
        cx.note(from, KeyspaceEvents::GENERIC, "del");
    }
    let members = moved.iter().map(|(member, _)| &member[..]);
    cx.effect(&Vec::from_iter([&b"ZREM"[..], from].into_iter().chain(members)));
    let add = |set: &mut SortedSet| {
        moved.iter().filter(|(member, score)| set.insert(member, *score, &limits) != Some(*score)).count()
    };
    let changed = if let Some(mut object) = cx.open(to) {
        add(as_sorted_set_mut(&mut object)?)
    } else {
        let mut set = SortedSet::for_members(moved.len(), first.len(), &limits);
        let added = add(&mut set);
        cx.put(Object::new(to, Value::SortedSet(Box::new(set)), None));
        added
    };
    if changed > 0 {
        cx.commit_many(to, KeyspaceEvents::ZSET, "zadd", changed);
        cx.effects_of_members(to, moved.iter().map(|(member, score)| (Entry::Str(member), *score)));
    }
    reply.array(moved.len());
    Popped(moved).reply_pairs(reply);
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::testing::Harness;

    #[test]
    fn members_move_with_their_scores_and_replicas_get_old_commands() {
        let mut h = Harness::new();
        h.run("ZADD a 1 v 2 w 3 x 4.5 y 5 z");
        assert_eq!(h.run("ZMOVE a b MAX"), "*1\r\n*2\r\n$1\r\nz\r\n$1\r\n5\r\n");
        assert_eq!(
            h.effects_of("ZMOVE a b BYSCORE (2 +inf COUNT 5"),
            "MULTI; ZREM a x y; ZADD b 3 x 4.5 y; EXEC"
        );
        h.run("ZADD b 1 v");
        assert_eq!(h.effects_of("ZMOVEMEMBER a b XX MEMBERS 4 v w v none"), "ZREM a v");
        assert_eq!(h.effects_of("ZMOVEMEMBER a b MEMBERS 1 w NX"), "MULTI; ZREM a w; ZADD b 2 w; EXEC");
        assert_eq!(h.run("EXISTS a"), ":0\r\n");
        h.run("SET text 1");
        for line in ["ZMOVE a text MIN", "ZMOVE b b MIN", "BZMOVE a a MIN 0", "ZMOVE b a BYSCORE 8 9"] {
            assert_eq!(h.run(line), "*-1\r\n", "{line}");
        }
        for (line, error) in [
            ("ZMOVE b text MIN", "WRONGTYPE"),
            ("ZMOVE text b MIN", "WRONGTYPE"),
            ("ZMOVE b a MIN COUNT 0", "greater than 0"),
            ("ZMOVE b a BYSCORE 1", "wrong number of arguments"),
            ("ZMOVEMEMBER b a NX XX MEMBERS 1 v", "not compatible"),
            ("ZMOVEMEMBER b a MEMBERS 2 v", "must match"),
        ] {
            assert!(h.run(line).contains(error), "{line}");
        }
        assert_eq!(h.run("ZCARD b"), ":5\r\n");
    }

    #[test]
    fn a_waiting_move_runs_when_members_come() {
        let mut h = Harness::new();
        let waiting = h.connect();
        assert_eq!(h.run_as(waiting, "BZMOVE a b MIN 0 COUNT 2"), "");
        h.run("ZADD a 1 x");
        assert_eq!(h.answers(), [(waiting, "*1\r\n*2\r\n$1\r\nx\r\n$1\r\n1\r\n".into())]);
        assert_eq!(h.run("ZSCORE b x"), "$1\r\n1\r\n");
    }
}
