//! Set commands. Those that combine several sets are in `combine`.

use rand::{RngExt, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;
use redoubt_keyspace::object::{Object, Value};
use redoubt_values::{Entry, Set, SetLimits};
use redoubt_wire::resp::reply::Reply;
use smallvec::SmallVec;

use super::collection_scan::{Scan, cursor, empty};
use super::lists::reply_entry;
use super::random::{Draws, draw, repeat};
use super::work::READ_AT_ONCE;
use super::{Cx, Row, args, table};
use crate::config::KeyspaceEvents;
use crate::error::{Handled, NOT_POSITIVE, SYNTAX};
use crate::parts::Settings;
use crate::typed::{as_set, as_set_mut};

mod combine;
#[cfg(test)]
mod tests;

/// This file's rows of the command table: each command's spec and handler.
pub const ROWS: &[Row] = &[
    (&table::SADD, sadd),
    (&table::SCARD, scard),
    (&table::SDIFF, combine::sdiff),
    (&table::SDIFFCARD, combine::sdiffcard),
    (&table::SDIFFSTORE, combine::sdiffstore),
    (&table::SINTER, combine::sinter),
    (&table::SINTERCARD, combine::sintercard),
    (&table::SINTERSTORE, combine::sinterstore),
    (&table::SISMEMBER, sismember),
    (&table::SMEMBERS, smembers),
    (&table::SMISMEMBER, smismember),
    (&table::SMOVE, smove),
    (&table::SPOP, spop),
    (&table::SRANDMEMBER, srandmember),
    (&table::SREM, srem),
    (&table::SSCAN, sscan),
    (&table::SUNION, combine::sunion),
    (&table::SUNIONCARD, combine::sunioncard),
    (&table::SUNIONSTORE, combine::sunionstore),
];

/// The maximum number of members in one SREM that replicates an SPOP with a count.
const MEMBERS_PER_EFFECT: usize = 1024;

impl Settings {
    /// The configured limits of set encodings, with the hash seed.
    pub fn set_limits(&self) -> SetLimits {
        SetLimits {
            max_intset_entries: self.config.set_max_intset_entries as usize,
            max_listpack_entries: self.config.set_max_listpack_entries as usize,
            max_listpack_value: self.config.set_max_listpack_value as usize,
            hash_seed: self.member_seed,
        }
    }
}

/// Adds members to the set at `key`, which is created if there is none; returns how many are new.
#[inline(always)]
fn add(cx: &mut Cx<'_>, key: &[u8], members: &[&[u8]]) -> Result<usize, crate::error::CommandError> {
    let limits = cx.settings().set_limits();
    let add = |set: &mut Set| {
        set.prepare_growth(members.len(), &limits);
        members.iter().filter(|member| set.add(member, &limits)).count()
    };
    if let Some(mut object) = cx.open(key) {
        return Ok(add(as_set_mut(&mut object)?));
    }
    let mut set = Set::for_member(members[0], members.len(), &limits);
    let added = add(&mut set);
    cx.put(Object::new(key, Value::Set(Box::new(set)), None));
    Ok(added)
}

/// SADD key member …
fn sadd(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let added = add(cx, args[1], &args[2..])?;
    if added > 0 {
        cx.commit_many(args[1], KeyspaceEvents::SET, "sadd", added);
        cx.effect(args);
    }
    reply.integer(added as i64);
    Ok(())
}

/// SREM key member …
fn srem(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let key = args[1];
    let Some(mut object) = cx.open(key) else {
        reply.integer(0);
        return Ok(());
    };
    let set = as_set_mut(&mut object)?;
    let removed = args[2..].iter().filter(|member| set.remove(member)).count();
    let emptied = set.is_empty();
    drop(object);
    if removed > 0 {
        cx.commit_many(key, KeyspaceEvents::SET, "srem", removed);
        cx.effect(args);
    }
    if emptied && cx.delete(key) {
        cx.note(key, KeyspaceEvents::GENERIC, "del");
    }
    reply.integer(removed as i64);
    Ok(())
}

/// SMOVE source destination member.
fn smove(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let (from, to, member) = (args[1], args[2], args[3]);
    if !cx.exists_for_write(from) {
        reply.integer(0);
        return Ok(());
    }
    let found = cx.peek(from).map(as_set).transpose()?.is_some_and(|set| set.contains(member));
    cx.peek(to).map(as_set).transpose()?;
    reply.integer(found as i64);
    if !found || from == to {
        return Ok(());
    }
    let mut emptied = false;
    if let Some(mut object) = cx.open(from) {
        let set = as_set_mut(&mut object)?;
        set.remove(member);
        emptied = set.is_empty();
    }
    cx.commit(from, KeyspaceEvents::SET, "srem");
    if emptied && cx.delete(from) {
        cx.note(from, KeyspaceEvents::GENERIC, "del");
    }
    if add(cx, to, &[member])? > 0 {
        cx.commit(to, KeyspaceEvents::SET, "sadd");
    }
    cx.effect(args);
    Ok(())
}

/// SISMEMBER key member.
fn sismember(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let found = cx.read(args[1]).map(as_set).transpose()?.is_some_and(|set| set.contains(args[2]));
    reply.integer(found as i64);
    Ok(())
}

/// SMISMEMBER key member …
fn smismember(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let set = cx.read(args[1]).map(as_set).transpose()?;
    reply.array(args.len() - 2);
    for member in &args[2..] {
        reply.integer(set.is_some_and(|set| set.contains(member)) as i64);
    }
    Ok(())
}

/// SCARD key.
fn scard(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let len = cx.read(args[1]).map(as_set).transpose()?.map_or(0, Set::len);
    reply.integer(len as i64);
    Ok(())
}

fn write_members(set: &Set, reply: &mut Reply) {
    reply.set(set.len());
    set.iter().for_each(|member| reply_entry(member, reply));
}

/// SMEMBERS key.
fn smembers(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    match cx.read(args[1]).map(as_set).transpose()? {
        None => reply.set(0),
        Some(set) if set.len() <= READ_AT_ONCE => write_members(set, reply),
        Some(set) => {
            let (set, len) = (set.clone(), set.len());
            cx.read_all(set, len, write_members, reply);
        }
    }
    Ok(())
}

/// SRANDMEMBER key [count].
fn srandmember(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(cx.rng().random());
    let draws = match &args[2..] {
        [] => {
            match cx.read(args[1]).map(as_set).transpose()?.and_then(|set| set.random(&mut rng)) {
                Some(member) => reply_entry(member, reply),
                None => reply.null(),
            }
            return Ok(());
        }
        [count] => Draws::parse(count)?,
        _ => return Err(SYNTAX),
    };
    let Some(set) = cx.read(args[1]).map(as_set).transpose()? else {
        reply.array(0);
        return Ok(());
    };
    let count = draws.count(set.len());
    let write = move |set: &Set, reply: &mut Reply| {
        let (mut rng, start) = (rng.clone(), reply.buf.len());
        reply.array(count);
        let write = |member: Entry<'_>| reply_entry(member, reply);
        match draws {
            Draws::Distinct(_) if count == set.len() => set.iter().for_each(write),
            Draws::Distinct(_) => set.random_distinct(count, &mut rng).for_each(write),
            Draws::Repeated(_) => {
                repeat(count, start, reply, draw(set.len(), set.by_rank(count), rng, reply_entry))
            }
        }
    };
    if count <= READ_AT_ONCE {
        write(set, reply);
    } else {
        let set = set.clone();
        cx.read_all(set, count, write, reply);
    }
    Ok(())
}

/// SPOP key [count]: replicas receive the members that were removed.
fn spop(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let key = args[1];
    let count = match &args[2..] {
        [] => None,
        [count] => {
            Some(args::int(count).ok().and_then(|count| usize::try_from(count).ok()).ok_or(NOT_POSITIVE)?)
        }
        _ => return Err(SYNTAX),
    };
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(cx.rng().random());
    let (mut budget, limits) = (cx.budget_to_pop(reply), cx.settings().set_limits());
    let Some(mut object) = cx.open(key) else {
        match count {
            Some(_) => reply.set(0),
            None => reply.null(),
        }
        return Ok(());
    };
    let set = as_set_mut(&mut object)?;
    let len = set.len();
    if count.is_some_and(|count| count >= len) {
        if budget.is_limited() {
            set.iter().try_for_each(|member| budget.spend_on_reply(member.byte_len()))?;
        }
        write_members(set, reply);
        drop(object);
        cx.delete(key);
        cx.commit_many(key, KeyspaceEvents::SET, "spop", len);
        cx.note(key, KeyspaceEvents::GENERIC, "del");
        let verb: &[u8] = if cx.config().lazyfree_lazy_server_del { b"UNLINK" } else { b"DEL" };
        cx.effect(&[verb, key]);
        return Ok(());
    }
    // Each member also goes into an effect.
    let is_limited = budget.is_limited();
    let mut pay =
        |member: Entry<'_>| budget.spend_on_copy(member.byte_len()).and(budget.spend(member.byte_len()));
    if let Some(count) = count
        && count > len / 2
        && let Some(kept) = set.random_subtable(len - count, &mut rng, &limits)
    {
        // Fewer members stay than go, so those are drawn, and replace the set.
        let goes = |member: &Entry<'_>| !member.with_bytes(|member| kept.contains(member));
        if is_limited {
            set.iter().filter(goes).try_for_each(pay)?;
        }
        let before = std::mem::replace(set, kept.clone());
        drop(object);
        reply.set(count);
        tell_popped(cx, key, count, before.iter().filter(goes).map(Entry::to_bytes), reply);
        return Ok(());
    }
    if is_limited {
        // A copy of the generator draws the same members.
        set.random_distinct(count.unwrap_or(1), &mut rng.clone()).try_for_each(&mut pay)?;
    }
    let popped = set.pop_distinct(count.unwrap_or(1), &mut rng);
    let emptied = set.is_empty();
    drop(object);
    if count.is_some() {
        reply.set(popped.len());
    }
    if !popped.is_empty() {
        tell_popped(cx, key, popped.len(), popped.iter(), reply);
    }
    if emptied && cx.delete(key) {
        cx.note(key, KeyspaceEvents::GENERIC, "del");
    }
    Ok(())
}

/// Commits the removal of `count` members, and writes them into the reply and into effects.
fn tell_popped(
    cx: &mut Cx<'_>,
    key: &[u8],
    count: usize,
    mut members: impl Iterator<Item = impl AsRef<[u8]>>,
    reply: &mut Reply,
) {
    cx.commit_many(key, KeyspaceEvents::SET, "spop", count);
    for _ in 0..count.div_ceil(MEMBERS_PER_EFFECT) {
        let some = SmallVec::<_, 1>::from_iter(members.by_ref().take(MEMBERS_PER_EFFECT));
        let mut effect: Vec<&[u8]> = vec![b"SREM", key];
        effect.extend(some.iter().map(AsRef::as_ref));
        effect[2..].iter().for_each(|member| reply.bulk(member));
        cx.effect(&effect);
    }
}

/// SSCAN key cursor [MATCH pattern] [COUNT count].
fn sscan(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let cursor = cursor(args[2])?;
    let Some(set) = cx.read(args[1]).map(as_set).transpose()? else { return empty(reply) };
    Scan::parse(&args[3..])?
        .answer(reply, |scan, reply| set.scan(cursor, scan.count, |member| scan.visit(member, reply)))
}
