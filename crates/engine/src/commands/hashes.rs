//! Hash commands. Those on the expiry of fields are in `hashes/expiry.rs`.

mod expiry;

use rand::{RngExt, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;
use redoubt_values::memory::count_ahead;
use redoubt_values::{Entry, Expiring, Hash};
use redoubt_wire::resp::reply::Reply;

use super::args::{self, Expire, is};
use super::collection_scan::{Scan, cursor, empty};
use super::elements::{change, draw_from, expire_before_write, persist, read_named, time_left};
use super::lists::reply_entry;
use super::long_double::LongDouble;
use super::random::{Draws, draw, repeat};
use super::work::READ_AT_ONCE;
use super::{Cx, Row, table};
use crate::config::KeyspaceEvents;
use crate::error;
use crate::error::{CommandError, Handled, NOT_FLOAT, OUT_OF_RANGE, OVERFLOW, SYNTAX};
use crate::typed::as_hash;

/// This file's rows of the command table: each command's spec and handler.
pub const ROWS: &[Row] = &[
    (&table::HDEL, hdel),
    (&table::HEXISTS, hexists),
    (&table::HGET, hget),
    (&table::HGETALL, |cx, args, reply| read_all(cx, args, Part::Both, reply)),
    (&table::HINCRBY, hincrby),
    (&table::HINCRBYFLOAT, hincrbyfloat),
    (&table::HKEYS, |cx, args, reply| read_all(cx, args, Part::Fields, reply)),
    (&table::HLEN, hlen),
    (&table::HMGET, hmget),
    (&table::HMSET, |cx, args, reply| {
        hset(cx, args)?;
        reply.ok();
        Ok(())
    }),
    (&table::HRANDFIELD, hrandfield),
    (&table::HSCAN, hscan),
    (&table::HSET, |cx, args, reply| {
        let added = hset(cx, args)?;
        reply.integer(added as i64);
        Ok(())
    }),
    (&table::HSETNX, hsetnx),
    (&table::HSTRLEN, hstrlen),
    (&table::HVALS, |cx, args, reply| read_all(cx, args, Part::Values, reply)),
    (&table::HEXPIRE, |cx, args, reply| expiry::hexpire(cx, args, Expire::Ex, reply)),
    (&table::HPEXPIRE, |cx, args, reply| expiry::hexpire(cx, args, Expire::Px, reply)),
    (&table::HEXPIREAT, |cx, args, reply| expiry::hexpire(cx, args, Expire::ExAt, reply)),
    (&table::HPEXPIREAT, |cx, args, reply| expiry::hexpire(cx, args, Expire::PxAt, reply)),
    (&table::HTTL, |cx, args, reply| time_left::<Hash>(cx, args, Expire::Ex, reply)),
    (&table::HPTTL, |cx, args, reply| time_left::<Hash>(cx, args, Expire::Px, reply)),
    (&table::HEXPIRETIME, |cx, args, reply| time_left::<Hash>(cx, args, Expire::ExAt, reply)),
    (&table::HPEXPIRETIME, |cx, args, reply| time_left::<Hash>(cx, args, Expire::PxAt, reply)),
    (&table::HPERSIST, persist::<Hash>),
    (&table::HGETDEL, expiry::hgetdel),
    (&table::HGETEX, expiry::hgetex),
    (&table::HSETEX, expiry::hsetex),
];

/// Calls `tell` with the value of each field in `args`, which are a command, a key and fields.
#[inline]
fn read_fields(cx: &mut Cx<'_>, args: &[&[u8]], mut tell: impl FnMut(Option<Entry<'_>>)) -> Handled {
    read_named(cx, args, |hash: Option<&Hash>, field| tell(hash.and_then(|hash| hash.get(field))))
}

/// HSET and HMSET key field value …: returns how many fields are new.
fn hset(cx: &mut Cx<'_>, args: &[&[u8]]) -> Result<usize, CommandError> {
    let (key, pairs) = (args[1], &args[2..]);
    if !pairs.len().is_multiple_of(2) {
        return Err(error::wrong_arity(&cx.command.full_name));
    }
    let added = change(cx, key, |hash: &mut Hash, limits| {
        hash.prepare_growth(pairs, limits);
        Ok(pairs.as_chunks::<2>().0.iter().filter(|pair| hash.set(pair[0], pair[1], limits)).count())
    })?;
    cx.commit_many(key, KeyspaceEvents::HASH, "hset", pairs.len() / 2);
    cx.effect(args);
    Ok(added)
}

/// HSETNX key field value.
fn hsetnx(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let (key, field, value) = (args[1], args[2], args[3]);
    expire_before_write::<Hash>(cx, key, &[field]);
    let added = change(cx, key, |hash: &mut Hash, limits| {
        Ok(!hash.contains(field) && hash.set(field, value, limits))
    })?;
    if added {
        cx.commit(key, KeyspaceEvents::HASH, "hset");
        cx.effect(args);
    }
    reply.integer(added as i64);
    Ok(())
}

/// HINCRBY key field increment.
fn hincrby(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let (key, field, increment) = (args[1], args[2], args::int(args[3])?);
    expire_before_write::<Hash>(cx, key, &[field]);
    let sum = change(cx, key, |hash: &mut Hash, limits| {
        let old = hash.get(field).map(|value| value.with_bytes(args::int)).transpose();
        let old = old.map_err(|_| CommandError::new("ERR hash value is not an integer"))?.unwrap_or(0);
        let sum = old.checked_add(increment).ok_or(OVERFLOW)?;
        hash.update(field, itoa::Buffer::new().format(sum).as_bytes(), limits);
        Ok(sum)
    })?;
    cx.commit(key, KeyspaceEvents::HASH, "hincrby");
    cx.effect(args);
    reply.integer(sum);
    Ok(())
}

/// HINCRBYFLOAT key field increment: replicas receive the sum, so that their arithmetic does not matter.
fn hincrbyfloat(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let (key, field) = (args[1], args[2]);
    let increment = LongDouble::parse(args[3]).ok_or(NOT_FLOAT)?;
    if increment.plus(LongDouble::ZERO).is_none() {
        return Err(CommandError::new("ERR value is NaN or Infinity"));
    }
    expire_before_write::<Hash>(cx, key, &[field]);
    let (sum, expiry_ms) = change(cx, key, |hash: &mut Hash, limits| {
        let old = hash.get(field).map_or(Some(LongDouble::ZERO), |value| value.with_bytes(LongDouble::parse));
        let old = old.ok_or_else(|| CommandError::new("ERR hash value is not a float"))?;
        let sum = old.plus(increment);
        let sum = sum.ok_or_else(|| CommandError::new("ERR increment would produce NaN or Infinity"))?;
        let sum = sum.to_string();
        hash.update(field, sum.as_bytes(), limits);
        Ok((sum, hash.expiry_ms(field)))
    })?;
    cx.commit(key, KeyspaceEvents::HASH, "hincrbyfloat");
    expiry::effect_of_update(cx, key, field, sum.as_bytes(), expiry_ms);
    reply.bulk(sum.as_bytes());
    Ok(())
}

/// HDEL key field …
fn hdel(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let key = args[1];
    let (removed, is_empty) = change(cx, key, |hash: &mut Hash, _| {
        Ok((count_ahead(hash, &args[2..], Hash::prefetch, Hash::remove), hash.is_empty()))
    })?;
    if removed > 0 {
        cx.commit_many(key, KeyspaceEvents::HASH, "hdel", removed);
        cx.effect(args);
        cx.delete_if_empty(key, is_empty);
    }
    reply.integer(removed as i64);
    Ok(())
}

fn reply_value(value: Option<Entry<'_>>, reply: &mut Reply) {
    match value {
        Some(value) => reply_entry(value, reply),
        None => reply.null(),
    }
}

/// HGET key field.
fn hget(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    read_fields(cx, args, |value| reply_value(value, reply))
}

/// HMGET key field …
fn hmget(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    reply.array(args.len() - 2);
    read_fields(cx, args, |value| reply_value(value, reply))
}

/// HEXISTS key field.
fn hexists(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    read_fields(cx, args, |value| reply.integer(value.is_some().into()))
}

/// HSTRLEN key field.
fn hstrlen(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    read_fields(cx, args, |value| reply.integer(value.map_or(0, Entry::byte_len) as i64))
}

/// HLEN key. As in Redis, an expired field counts until it is deleted.
fn hlen(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let len = cx.read(args[1]).map(as_hash).transpose()?.map_or(0, Hash::len);
    reply.integer(len as i64);
    Ok(())
}

/// The parts of a hash that a command returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Part {
    Fields,
    Values,
    Both,
}

impl Part {
    fn write(self, hash: &Hash, now_ms: i64, reply: &mut Reply) {
        let expired = hash.count_expired(now_ms);
        match self {
            Part::Both => reply.map(hash.len() - expired),
            _ => reply.array(hash.len() - expired),
        }
        // Unlike `for`, this gives each encoding a loop of its own.
        hash.iter().for_each(|(field, value)| {
            if expired > 0 && field.with_bytes(|field| hash.is_expired(field, now_ms)) {
                return;
            }
            if self != Part::Values {
                reply_entry(field, reply);
            }
            if self != Part::Fields {
                reply_entry(value, reply);
            }
        });
    }
}

/// HGETALL, HKEYS and HVALS key.
fn read_all(cx: &mut Cx<'_>, args: &[&[u8]], part: Part, reply: &mut Reply) -> Handled {
    let now_ms = cx.element_clock_ms();
    match cx.read(args[1]).map(as_hash).transpose()? {
        None => part.write(&Hash::new(), now_ms, reply),
        Some(hash) if hash.len() <= READ_AT_ONCE => part.write(hash, now_ms, reply),
        Some(hash) => {
            let (hash, len) = (hash.clone(), hash.len());
            cx.read_all(hash, len, move |hash, reply| part.write(hash, now_ms, reply), reply);
        }
    }
    Ok(())
}

/// HRANDFIELD key [count [WITHVALUES]].
fn hrandfield(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let rng = Xoshiro256PlusPlus::seed_from_u64(cx.rng().random());
    let Some(count) = args.get(2) else {
        let write = move |hash: &Hash, reply: &mut Reply| {
            reply_value(hash.random(&mut rng.clone()).map(|(field, _)| field), reply);
        };
        return draw_from(cx, args[1], Draws::Distinct(1), write, reply);
    };
    let draws = Draws::parse(count)?;
    let with_values = match &args[3..] {
        [] => false,
        [option] if is(option, "withvalues") => true,
        _ => return Err(SYNTAX),
    };
    if with_values && args::int(count)?.unsigned_abs() > i64::MAX as u64 / 2 {
        return Err(OUT_OF_RANGE);
    }
    let write = move |hash: &Hash, reply: &mut Reply| {
        let (mut rng, start) = (rng.clone(), reply.buf.len());
        let count = if hash.is_empty() { 0 } else { draws.count(hash.len()) };
        reply.array(if with_values && !reply.resp3() { 2 * count } else { count });
        let write = |(field, value): (Entry<'_>, Entry<'_>), reply: &mut Reply| {
            if with_values && reply.resp3() {
                reply.array(2);
            }
            reply_entry(field, reply);
            if with_values {
                reply_entry(value, reply);
            }
        };
        match draws {
            Draws::Distinct(_) if count == hash.len() => hash.iter().for_each(|pair| write(pair, reply)),
            Draws::Distinct(_) => {
                hash.random_distinct(count, &mut rng).for_each(|pair| write(pair, reply));
            }
            Draws::Repeated(_) => {
                repeat(count, start, reply, draw(hash.len(), hash.by_rank(count), rng, write));
            }
        }
    };
    draw_from(cx, args[1], draws, write, reply)
}

/// HSCAN key cursor [MATCH pattern] [COUNT count] [NOVALUES].
fn hscan(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let (cursor, now_ms) = (cursor(args[2])?, cx.element_clock_ms());
    let Some(hash) = cx.read(args[1]).map(as_hash).transpose()? else { return empty(reply) };
    let (scan, with_values) = Scan::parse_with(&args[3..], "novalues")?;
    let has_expired = hash.has_expired(now_ms);
    scan.answer(reply, |scan, reply| {
        hash.scan(cursor, scan.count, |field, value| {
            if scan.wants(field) && !(has_expired && field.with_bytes(|field| hash.is_expired(field, now_ms)))
            {
                scan.add(field, &[value][..usize::from(with_values)], reply);
            }
        })
    })
}

#[cfg(test)]
mod tests;
