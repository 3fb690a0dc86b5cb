//! Set commands. Those that combine several sets are in `combine`, and those on the expiry of members in `expiry`.

use rand::{RngExt, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;
use redoubt_keyspace::object::{Object, Value};
use redoubt_values::memory::count_ahead;
use redoubt_values::{Entry, Expiring, Set, SetLimits};
use redoubt_wire::resp::reply::Reply;
use smallvec::SmallVec;

use super::args::{self, Expire};
use super::collection_scan::{Scan, cursor, empty};
use super::elements::{
    change, draw_from, expire_all_before_write, expire_before_write, persist, read_live, read_named,
    time_left,
};
use super::lists::reply_entry;
use super::random::{Draws, draw, repeat};
use super::{Cx, Row, table};
use crate::config::KeyspaceEvents;
use crate::error::{Handled, NOT_POSITIVE, SYNTAX};
use crate::parts::Settings;
use crate::typed::{as_set, as_set_mut};

mod combine;
mod expiry;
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
    (&table::SADDEX, expiry::saddex),
    (&table::SEXPIRE, |cx, args, reply| expiry::sexpire(cx, args, Expire::Ex, reply)),
    (&table::SPEXPIRE, |cx, args, reply| expiry::sexpire(cx, args, Expire::Px, reply)),
    (&table::SEXPIREAT, |cx, args, reply| expiry::sexpire(cx, args, Expire::ExAt, reply)),
    (&table::SPEXPIREAT, |cx, args, reply| expiry::sexpire(cx, args, Expire::PxAt, reply)),
    (&table::STTL, |cx, args, reply| time_left::<Set>(cx, args, Expire::Ex, reply)),
    (&table::SPTTL, |cx, args, reply| time_left::<Set>(cx, args, Expire::Px, reply)),
    (&table::SEXPIRETIME, |cx, args, reply| time_left::<Set>(cx, args, Expire::ExAt, reply)),
    (&table::SPEXPIRETIME, |cx, args, reply| time_left::<Set>(cx, args, Expire::PxAt, reply)),
    (&table::SPERSIST, persist::<Set>),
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

/// Adds members to the set at `key`, which is created if there is none; returns how many are new. Expired members
/// are deleted first, so that one of them comes back as a new one, without its old time.
#[inline(always)]
fn add(cx: &mut Cx<'_>, key: &[u8], members: &[&[u8]]) -> Result<usize, crate::error::CommandError> {
    let (limits, now_ms) = (cx.settings().set_limits(), cx.element_clock_ms());
    let add = |set: &mut Set| {
        set.prepare_growth(members.len(), &limits);
        count_ahead(set, members, Set::prefetch, |set, member| set.add(member, &limits))
    };
    loop {
        let Some(mut object) = cx.open(key) else { break };
        let set = as_set_mut(&mut object)?;
        if !set.has_expired(now_ms) {
            return Ok(add(set));
        }
        drop(object);
        cx.expire_earliest::<Set>(key, usize::MAX);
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
    let had_times = set.times().is_some();
    let removed = count_ahead(set, &args[2..], Set::prefetch, Set::remove);
    let emptied = set.is_empty();
    drop(object);
    if had_times {
        cx.reschedule(key);
    }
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

/// SMOVE source destination member. The member takes its expiry along, or its lack of one.
fn smove(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let (from, to, member) = (args[1], args[2], args[3]);
    if !cx.exists_for_write(from) {
        reply.integer(0);
        return Ok(());
    }
    let now_ms = cx.element_clock_ms();
    let source = cx.peek(from).map(as_set).transpose()?;
    let expiry_ms = source.and_then(|set| set.expiry_ms(member));
    let has_expired = expiry_ms.is_some_and(|at_ms| at_ms < now_ms);
    let found = !has_expired && source.is_some_and(|set| set.contains(member));
    cx.peek(to).map(as_set).transpose()?;
    reply.integer(found as i64);
    if has_expired {
        cx.expire_elements::<Set>(from, &[member]);
    }
    if !found || from == to {
        return Ok(());
    }
    expire_before_write::<Set>(cx, to, &[member]);
    let emptied = change(cx, from, |set: &mut Set, _| Ok(set.remove(member) && set.is_empty()))?;
    cx.commit(from, KeyspaceEvents::SET, "srem");
    cx.delete_if_empty(from, emptied);
    let (is_new, event_of_expiry) = change(cx, to, |set: &mut Set, limits| {
        if set.is_empty() {
            *set = Set::for_member(member, 1, limits);
        }
        let is_new = set.add(member, limits);
        let Some(at_ms) = expiry_ms else { return Ok((is_new, set.persist(member).then_some("spersist"))) };
        set.expire_at(member, at_ms, limits);
        Ok((is_new, Some("sexpire")))
    })?;
    let mut events = is_new.then_some("sadd").into_iter().chain(event_of_expiry);
    if let Some(first) = events.next() {
        cx.commit(to, KeyspaceEvents::SET, first);
        events.for_each(|event| cx.note(to, KeyspaceEvents::SET, event));
    }
    cx.effect(args);
    Ok(())
}

/// SISMEMBER key member, and the elements of the reply of SMISMEMBER.
fn sismember(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    read_named(cx, args, |set: Option<&Set>, member| {
        reply.integer(set.is_some_and(|set| set.contains(member)).into())
    })
}

/// SMISMEMBER key member …
fn smismember(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    reply.array(args.len() - 2);
    sismember(cx, args, reply)
}

/// SCARD key. As in Redis, an expired member counts until it is deleted.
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
    read_live(cx, args[1], |len| len, write_members, reply)
}

/// SRANDMEMBER key [count].
fn srandmember(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let rng = Xoshiro256PlusPlus::seed_from_u64(cx.rng().random());
    let draws = match &args[2..] {
        [] => {
            let write = move |set: &Set, reply: &mut Reply| match set.random(&mut rng.clone()) {
                Some(member) => reply_entry(member, reply),
                None => reply.null(),
            };
            return draw_from(cx, args[1], Draws::Distinct(1), write, reply);
        }
        [count] => Draws::parse(count)?,
        _ => return Err(SYNTAX),
    };
    let write = move |set: &Set, reply: &mut Reply| {
        let (mut rng, start) = (rng.clone(), reply.buf.len());
        let count = if set.is_empty() { 0 } else { draws.count(set.len()) };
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
    draw_from(cx, args[1], draws, write, reply)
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
    if count != Some(0) {
        expire_all_before_write::<Set>(cx, key);
    }
    let Some(mut object) = cx.open(key) else {
        match count {
            Some(_) => reply.set(0),
            None => reply.null(),
        }
        return Ok(());
    };
    let set = as_set_mut(&mut object)?;
    let (len, had_times) = (set.len(), set.times().is_some());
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
        if had_times {
            cx.reschedule(key);
        }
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
    if had_times {
        cx.reschedule(key);
    }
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
    let (cursor, now_ms) = (cursor(args[2])?, cx.element_clock_ms());
    let Some(set) = cx.read(args[1]).map(as_set).transpose()? else { return empty(reply) };
    let has_expired = set.has_expired(now_ms);
    Scan::parse(&args[3..])?.answer(reply, |scan, reply| {
        set.scan(cursor, scan.count, |member| {
            if !(has_expired && member.with_bytes(|member| set.is_expired(member, now_ms))) {
                scan.visit(member, reply);
            }
        })
    })
}
