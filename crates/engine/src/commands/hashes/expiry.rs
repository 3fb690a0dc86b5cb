//! Commands on the expiry of fields: HEXPIRE, HTTL and HPERSIST with their relatives of Redis 7.4, and HGETEX, HSETEX and
//! HGETDEL of Redis 8.0.
//!
//! Their effects are HSET, HDEL, HPEXPIREAT and HPERSIST alone, which every server with expiring fields knows.

use redoubt_keyspace::object::Kind;
use redoubt_wire::resp::reply::Reply;

use super::super::Cx;
use super::super::args::{self, Expire, invalid_expire, is};
use super::super::expire::Conditions;
use super::{change, expire_before_write, reply_value};
use crate::config::KeyspaceEvents;
use crate::error;
use crate::error::{CommandError, Handled, WRONG_TYPE};
use crate::typed::as_hash;

/// The latest expiry that a command may give a field, as in Redis: in the year 4199.
const LATEST_MS: i64 = (1 << 46) - 1;

// The result codes that a reply gives for each hash field.
const NO_FIELD: i64 = -2;
const NO_EXPIRY: i64 = -1;
const NOT_ALLOWED: i64 = 0;
const CHANGED: i64 = 1;
const DELETED: i64 = 2;

const BAD_COUNT: &str = "ERR Number of fields must be a positive integer";

type Words<'a> = &'a [&'a [u8]];

/// Parses `FIELDS count field …`. `bad_count` is the error for a count that is not a positive number.
fn fields<'a>(words: Words<'a>, bad_count: &'static str) -> Result<Words<'a>, CommandError> {
    match words {
        [word, count, fields @ ..] if is(word, "fields") => match args::int(count) {
            Ok(..=0) | Err(_) => Err(CommandError::new(bad_count)),
            Ok(count) if count == fields.len() as i64 => Ok(fields),
            Ok(_) => {
                Err(CommandError::new("ERR The `numfields` parameter must match the number of arguments"))
            }
        },
        _ => Err(CommandError::new("ERR Mandatory argument FIELDS is missing or not at the right position")),
    }
}

/// Reads an expiry as Unix time in ms.
fn time(cx: &Cx<'_>, arg: &[u8], unit: Expire) -> Result<i64, CommandError> {
    let number = args::int(arg)?;
    if number < 0 {
        return Err(CommandError::new("ERR invalid expire time, must be >= 0"));
    }
    let at_ms = unit.at_ms(number, cx.now_ms()).filter(|at_ms| *at_ms <= LATEST_MS || cx.is_replayed());
    at_ms.ok_or_else(|| invalid_expire(&cx.command.full_name))
}

/// Fails if `key` holds another type, which is reported before any error in the arguments.
fn expect_hash(cx: &Cx<'_>, key: &[u8]) -> Handled {
    match cx.live_kind(key) {
        None | Some(Kind::Hash) => Ok(()),
        Some(_) => Err(WRONG_TYPE),
    }
}

/// Appends the effect `head… FIELDS count field…`.
fn effect_on_fields(cx: &mut Cx<'_>, head: &[&[u8]], fields: &[&[u8]]) {
    let count = fields.len().to_string();
    cx.effect(&[head, &[b"FIELDS", count.as_bytes()], fields].concat());
}

/// Appends the effect of a value that was set while its field kept `expiry_ms`, which HSET alone would clear.
pub(super) fn effect_of_update(
    cx: &mut Cx<'_>,
    key: &[u8],
    field: &[u8],
    value: &[u8],
    expiry_ms: Option<i64>,
) {
    cx.effect(&[b"HSET", key, field, value]);
    if let Some(at_ms) = expiry_ms {
        effect_on_fields(cx, &[b"HPEXPIREAT", key, at_ms.to_string().as_bytes()], &[field]);
    }
}

/// Makes `fields` expire at `at_ms` if the `condition` (zero or one argument) allows; a time in the past deletes them.
/// `tell` is given the outcome for each field.
fn set_expiry(
    cx: &mut Cx<'_>,
    key: &[u8],
    fields: &[&[u8]],
    at_ms: i64,
    condition: &[&[u8]],
    mut tell: impl FnMut(i64),
) -> Handled {
    let conditions = Conditions::parse(condition)?;
    let deletes = at_ms <= cx.now_ms() && cx.may_expire();
    let mut changed = Vec::new();
    let is_empty = change(cx, key, |hash, limits| {
        for &field in fields {
            if !hash.contains(field) {
                tell(NO_FIELD);
            } else if !condition.is_empty() && !conditions.allow(hash.expiry_ms(field), at_ms) {
                tell(NOT_ALLOWED);
            } else if deletes {
                hash.remove(field);
                changed.push(field);
                tell(DELETED);
            } else {
                hash.expire_at(field, at_ms, limits);
                changed.push(field);
                tell(CHANGED);
            }
        }
        Ok(hash.is_empty())
    })?;
    if changed.is_empty() {
        return Ok(());
    }
    if deletes {
        cx.count_expired_fields(changed.len());
        cx.commit_many(key, KeyspaceEvents::HASH, "hdel", changed.len());
        changed.iter().for_each(|field| cx.effect(&[b"HDEL", key, field]));
        cx.delete_if_empty(key, is_empty);
    } else {
        cx.commit_many(key, KeyspaceEvents::HASH, "hexpire", changed.len());
        let time = at_ms.to_string();
        effect_on_fields(cx, &[&[b"HPEXPIREAT", key, time.as_bytes()], condition].concat(), &changed);
    }
    Ok(())
}

/// Removes the expiry of `fields`. `tell` is given the outcome for each field.
fn persist(cx: &mut Cx<'_>, key: &[u8], fields: &[&[u8]], mut tell: impl FnMut(i64)) -> Handled {
    let mut changed = Vec::new();
    change(cx, key, |hash, _| {
        for &field in fields {
            if hash.persist(field) {
                changed.push(field);
                tell(CHANGED);
            } else {
                tell(if hash.contains(field) { NO_EXPIRY } else { NO_FIELD });
            }
        }
        Ok(())
    })?;
    if !changed.is_empty() {
        cx.commit(key, KeyspaceEvents::HASH, "hpersist");
        effect_on_fields(cx, &[b"HPERSIST", key], &changed);
    }
    Ok(())
}

/// HEXPIRE and its relatives: key time [NX|XX|GT|LT] FIELDS count field …
pub(super) fn hexpire(cx: &mut Cx<'_>, args: &[&[u8]], unit: Expire, reply: &mut Reply) -> Handled {
    let key = args[1];
    expect_hash(cx, key)?;
    let at_ms = time(cx, args[2], unit)?;
    let has_condition = ["nx", "xx", "gt", "lt"].iter().any(|word| is(args[3], word));
    let (condition, rest) = args[3..].split_at(has_condition.into());
    let fields = fields(rest, "ERR Parameter `numFields` should be greater than 0")?;
    expire_before_write(cx, key, fields);
    reply.array(fields.len());
    set_expiry(cx, key, fields, at_ms, condition, |outcome| reply.integer(outcome))
}

/// HPERSIST key FIELDS count field …
pub(super) fn hpersist(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let key = args[1];
    expect_hash(cx, key)?;
    let fields = fields(&args[2..], BAD_COUNT)?;
    expire_before_write(cx, key, fields);
    reply.array(fields.len());
    persist(cx, key, fields, |outcome| reply.integer(outcome))
}

/// HTTL and its relatives: key FIELDS count field … Seconds are rounded up.
pub(super) fn httl(cx: &mut Cx<'_>, args: &[&[u8]], unit: Expire, reply: &mut Reply) -> Handled {
    let now_ms = cx.now_ms();
    let hash = cx.read(args[1]).map(as_hash).transpose()?;
    let fields = fields(&args[2..], BAD_COUNT)?;
    let base_ms = if unit.is_relative() { now_ms } else { 0 };
    let unit_ms = if matches!(unit, Expire::Ex | Expire::ExAt) { 1000 } else { 1 };
    reply.array(fields.len());
    for field in fields {
        reply.integer(match hash.filter(|hash| hash.contains(field)).map(|hash| hash.expiry_ms(field)) {
            Some(None) => NO_EXPIRY,
            Some(Some(at_ms)) if at_ms >= now_ms => (at_ms - base_ms + unit_ms - 1) / unit_ms,
            _ => NO_FIELD,
        });
    }
    Ok(())
}

/// HGETDEL key FIELDS count field …
pub(super) fn hgetdel(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let key = args[1];
    expect_hash(cx, key)?;
    let fields = fields(&args[2..], BAD_COUNT)?;
    expire_before_write(cx, key, fields);
    reply.array(fields.len());
    let (mut removed, mut budget) = (false, cx.budget_to_pop(reply));
    let is_empty = change(cx, key, |hash, _| {
        if budget.is_limited() {
            let mut values = fields.iter().filter_map(|field| hash.get(field));
            values.try_for_each(|value| budget.spend_on_reply(value.byte_len()))?;
        }
        for field in fields {
            reply_value(hash.get(field), reply);
            removed |= hash.remove(field);
        }
        Ok(hash.is_empty())
    })?;
    if removed {
        cx.commit(key, KeyspaceEvents::HASH, "hdel");
        cx.effect(&[&[b"HDEL", key], fields].concat());
        cx.delete_if_empty(key, is_empty);
    }
    Ok(())
}

/// HGETEX key [EX|PX|EXAT|PXAT time | PERSIST] FIELDS count field …
pub(super) fn hgetex(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let key = args[1];
    expect_hash(cx, key)?;
    let at_ms = Expire::from_word(args[2]).map(|unit| time(cx, args[3], unit)).transpose()?;
    let persists = is(args[2], "persist");
    let options = if at_ms.is_some() { 2 } else { usize::from(persists) };
    let fields = fields(&args[2 + options..], BAD_COUNT)?;
    expire_before_write(cx, key, fields);
    let hash = cx.read(key).map(as_hash).transpose()?;
    reply.array(fields.len());
    fields.iter().for_each(|field| reply_value(hash.and_then(|hash| hash.get(field)), reply));
    match at_ms {
        Some(at_ms) => set_expiry(cx, key, fields, at_ms, &[], drop),
        None if persists => persist(cx, key, fields, drop),
        None => Ok(()),
    }
}

/// The options of HSETEX.
#[derive(Default)]
struct SetOptions<'a> {
    /// Whether the key must exist (XX), or must not (NX). These two are Valkey's.
    key_must_exist: Option<bool>,
    /// Whether all fields must exist (FXX), or none may (FNX).
    must_exist: Option<bool>,
    at_ms: Option<i64>,
    keeps_expiry: bool,
    pairs: Words<'a>,
}

impl<'a> SetOptions<'a> {
    fn parse(cx: &Cx<'_>, words: Words<'a>) -> Result<Self, CommandError> {
        let mut options = SetOptions::default();
        let mut words = words.iter();
        while let Some(word) = words.next().filter(|word| !is(word, "fields")) {
            let unit = Expire::from_word(word);
            if is(word, "fxx") || is(word, "fnx") {
                if options.must_exist.replace(is(word, "fxx")).is_some() {
                    return Err(CommandError::new("ERR Only one of FXX or FNX arguments can be specified"));
                }
            } else if is(word, "xx") || is(word, "nx") {
                if options.key_must_exist.replace(is(word, "xx")) == Some(is(word, "nx")) {
                    return Err(error::SYNTAX);
                }
            } else if unit.is_none() && !is(word, "keepttl") {
                return Err(CommandError::new(format!("ERR unknown argument: {}", word.escape_ascii())));
            } else if options.at_ms.is_some() || options.keeps_expiry {
                let text = "ERR Only one of EX, PX, EXAT, PXAT or KEEPTTL arguments can be specified";
                return Err(CommandError::new(text));
            } else if let Some(unit) = unit {
                let arg = words.next().ok_or_else(|| CommandError::new("ERR missing expire time"))?;
                options.at_ms = Some(time(cx, arg, unit)?);
            } else {
                options.keeps_expiry = true;
            }
        }
        let count = words.next().and_then(|count| args::int(count).ok()).filter(|count| *count > 0);
        let count = count.ok_or_else(|| CommandError::new("ERR invalid number of fields"))?;
        options.pairs = words.as_slice();
        if count.checked_mul(2) != Some(options.pairs.len() as i64) {
            return Err(error::wrong_arity(&cx.command.full_name));
        }
        Ok(options)
    }
}

/// HSETEX key [NX|XX] [FNX|FXX] [EX|PX|EXAT|PXAT time | KEEPTTL] FIELDS count field value …
pub(super) fn hsetex(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let key = args[1];
    let SetOptions { key_must_exist, must_exist, at_ms, keeps_expiry, pairs } =
        SetOptions::parse(cx, &args[2..])?;
    let fields: Vec<&[u8]> = pairs.iter().copied().step_by(2).collect();
    expire_before_write(cx, key, &fields);
    let kind = cx.live_kind(key);
    // A key of another type is an error below, whatever the condition.
    if matches!((key_must_exist, kind), (Some(true), None) | (Some(false), Some(Kind::Hash))) {
        reply.integer(0);
        return Ok(());
    }
    let mut kept = Vec::new();
    let is_set = change(cx, key, |hash, limits| {
        if must_exist.is_some_and(|exists| fields.iter().any(|field| hash.contains(field) != exists)) {
            return Ok(false);
        }
        hash.prepare_growth(pairs, limits);
        for pair in pairs.as_chunks::<2>().0 {
            if keeps_expiry {
                hash.update(pair[0], pair[1], limits);
                kept.push((pair, hash.expiry_ms(pair[0])));
            } else {
                hash.set(pair[0], pair[1], limits);
            }
        }
        Ok(true)
    })?;
    reply.integer(is_set.into());
    if !is_set {
        return Ok(());
    }
    cx.commit(key, KeyspaceEvents::HASH, "hset");
    if keeps_expiry {
        kept.into_iter().for_each(|(pair, expiry_ms)| effect_of_update(cx, key, pair[0], pair[1], expiry_ms));
    } else {
        cx.effect(&[&[b"HSET", key], pairs].concat());
    }
    at_ms.map_or(Ok(()), |at_ms| set_expiry(cx, key, &fields, at_ms, &[], drop))
}

#[cfg(test)]
mod tests {
    use crate::testing::Harness;

    /// A harness with the hash `h`, whose field `a` has expired, `b` will expire, and `c` has no expiry.
    fn aged() -> Harness {
        let mut h = Harness::new();
        h.run("HSET h a 1 b 2 c 3");
        h.run("HPEXPIRE h 10 FIELDS 1 a");
        h.run("HPEXPIRE h 5000 FIELDS 1 b");
        h.now_ms += 20;
        h.engine.effects.set_wanted(true);
        h
    }

    fn effects(h: &Harness) -> String {
        let text = String::from_utf8_lossy(h.engine.effects.bytes());
        text.lines().filter(|line| !line.starts_with(['*', '$'])).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_malformed_fields_clause_is_refused_with_the_texts_of_redis_8_2() {
        let mut h = aged();
        for (command, error) in [
            ("HEXPIREAT h 4102444800 x 1 b", "-ERR Mandatory argument FIELDS"),
            ("HEXPIREAT h 4102444800 FIELDS 2 b", "-ERR The `numfields` parameter"),
            ("HGETEX h x 1 b", "-ERR Mandatory argument FIELDS"),
            ("HGETEX h FIELDS 0 b", "-ERR Number of fields must be"),
            ("HGETEX h FIELDS 1 b c", "-ERR The `numfields` parameter"),
            ("HSETEX h x FIELDS 1 b 1", "-ERR unknown argument: x"),
            ("HSETEX h FIELDS 0 b 1", "-ERR invalid number of fields"),
            ("HSETEX h FIELDS 2 b 1", "-ERR wrong number of arguments for 'hsetex'"),
        ] {
            assert!(h.run(command).starts_with(error), "{command}");
        }
    }

    #[test]
    fn no_read_shows_an_expired_field_and_a_replica_deletes_none() {
        for (read, expected) in [
            ("HGET h a", "$-1\r\n"),
            ("HMGET h a c", "*2\r\n$-1\r\n$1\r\n3\r\n"),
            ("HEXISTS h a", ":0\r\n"),
            ("HSTRLEN h a", ":0\r\n"),
            ("HKEYS h", "*2\r\n$1\r\nb\r\n$1\r\nc\r\n"),
            ("HRANDFIELD h 9", "*2\r\n$1\r\nb\r\n$1\r\nc\r\n"),
            ("HSCAN h 0 NOVALUES", "*2\r\n$1\r\n0\r\n*2\r\n$1\r\nb\r\n$1\r\nc\r\n"),
            ("HTTL h FIELDS 3 a b c", "*3\r\n:-2\r\n:5\r\n:-1\r\n"),
            ("SORT_RO l BY nosort GET *->a", "*1\r\n$-1\r\n"),
        ] {
            let mut h = aged();
            h.run("RPUSH l h");
            h.run("REPLICAOF localhost 7000");
            assert_eq!(h.run(read), expected, "{read} on a replica");
            assert_eq!(h.engine.expire_step(0, 64), (0, 0));
            assert_eq!(h.run("HLEN h"), ":3\r\n");
            h.run("REPLICAOF NO ONE");
            assert_eq!(h.run(read), expected, "{read} on a master");
        }
    }

    #[test]
    fn hsetex_has_valkeys_conditions_on_the_key() {
        let mut h = Harness::new();
        h.run("SET text 1");
        for (arguments, reply) in [
            ("h XX", ":0"),
            ("h NX FXX", ":0"),
            ("h EX 10 FNX NX", ":1"),
            ("h NX", ":0"),
            ("h XX FNX", ":0"),
            ("h XX XX", ":1"),
            ("h NX XX", "-ERR syntax error"),
            ("text NX", "-WRONGTYPE"),
        ] {
            assert!(h.run(&format!("HSETEX {arguments} FIELDS 1 a 1")).starts_with(reply), "{arguments}");
        }
        assert_eq!(h.effects_of("HSETEX new NX FIELDS 1 a 1"), "HSET new a 1");
    }

    #[test]
    fn a_write_deletes_an_expired_field_first() {
        let mut h = aged();
        assert_eq!(h.run("HINCRBY h a 5"), ":5\r\n");
        assert_eq!(effects(&h), "MULTI SELECT 0 HDEL h a HINCRBY h a 5 EXEC");
        for revival in ["HPERSIST h FIELDS 1 a", "HEXPIRE h 100 FIELDS 1 a"] {
            assert_eq!(aged().run(revival), "*1\r\n:-2\r\n");
        }
    }

    #[test]
    fn a_sum_keeps_its_expiry_on_replicas_too() {
        let mut h = aged();
        h.run("HINCRBYFLOAT h b 0.5");
        assert_eq!(effects(&h), "MULTI SELECT 0 HSET h b 2.5 HPEXPIREAT h 1700000005000 FIELDS 1 b EXEC");
    }

    #[test]
    fn the_timer_finds_a_hash_wherever_it_went_and_works_in_steps() {
        let mut h = Harness::new();
        (0..1000).for_each(|n| drop(h.run(&format!("HSETEX h PX 10 FIELDS 1 {n} v"))));
        for command in ["COPY h copy", "RENAME h other", "MOVE other 1", "SWAPDB 1 2"] {
            h.run(command);
        }
        h.engine.running.now_ms += 20;
        for db in [0, 2] {
            let steps = (0..100).take_while(|_| h.engine.expire_step(db, 64).1 > 0).count();
            assert_eq!(steps, 8);
        }
        assert!(h.engine.dataset.keyspace.is_empty() && !h.engine.dataset.keyspace.has_expiring_fields());
    }

    #[test]
    fn a_hash_without_expiries_leaves_the_list_of_the_timer() {
        for command in ["HSET h a 1 b 2", "HDEL h a b", "HDEL h a b c", "SET h 1", "DEL h", "FLUSHDB"] {
            let mut h = aged();
            assert!(h.run("INFO keyspace").contains(",subexpiry=1"));
            h.run(command);
            assert!(!h.engine.dataset.keyspace.has_expiring_fields(), "{command}");
        }
    }
}
