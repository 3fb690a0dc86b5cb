//! DUMP and RESTORE: a single value, serialized as in RDB files.

use redoubt_keyspace::object::{Object, Value, ValueRef};
use redoubt_keyspace::trash::SIZE_SAMPLES;
use redoubt_persist::rdb::{
    COMMON_VERSION, EncodeOptions, ReadOptions, dump_payload, dump_within, dump_without_producers,
    parse_payload, payload_version,
};
use redoubt_values::{Expiring, Hash};
use redoubt_wire::resp::reply::Reply;

use super::args::{self, is};
use super::work::READ_AT_ONCE;
use super::{Cx, Row, bless, table};
use crate::config::{Config, KeyspaceEvents};
use crate::error::{CommandError, Handled, SYNTAX};

/// This file's rows of the command table: each command's spec and handler.
pub const ROWS: &[Row] =
    &[(&table::DUMP, dump), (&table::RESTORE, restore), (&table::RESTORE_ASKING, restore)];

/// The bytes of a DUMP payload besides the value: type, version and checksum.
const FRAME_BYTES: usize = 1 + 2 + 8;

/// The bytes of a value whose encoding takes about as long as the reply for one element.
const ELEMENT_BYTES: usize = 128;

/// The options for encoding values, from the configuration.
pub(super) fn encode_options(config: &Config) -> EncodeOptions {
    EncodeOptions { version: config.rdb_version, compression: config.rdbcompression }
}

/// The bytes that a value takes in an RDB file, its type and key left out.
pub(super) fn serialized_length(config: &Config, object: &Object) -> usize {
    dump_payload(object.value(), &encode_options(config)).len() - FRAME_BYTES
}

/// DUMP key.
fn dump(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let options = encode_options(cx.config());
    let write = move |value: ValueRef<'_>, reply: &mut Reply| match dump_within(value, &options, reply.room())
    {
        Some(payload) => reply.bulk(&payload),
        None => reply.charge(reply.room()),
    };
    match cx.read(args[1]).map(|object| (object.value(), object.memory_usage(SIZE_SAMPLES) / ELEMENT_BYTES)) {
        Some((value, ..=READ_AT_ONCE)) => write(value, reply),
        Some((value, elements)) => {
            let value = value.to_value();
            cx.read_all(value, elements, move |value, reply| write(value.into(), reply), reply)
        }
        None => reply.null(),
    }
    Ok(())
}

/// RESTORE's options.
#[derive(Debug, Default)]
struct Options {
    replace: bool,
    absolute: bool,
    idle_s: Option<u64>,
    freq: Option<u8>,
}

impl Options {
    fn parse(words: &[&[u8]]) -> Result<Options, CommandError> {
        let mut options = Options::default();
        let mut words = words.iter();
        while let Some(word) = words.next() {
            if is(word, "replace") {
                options.replace = true;
            } else if is(word, "absttl") {
                options.absolute = true;
            } else if is(word, "idletime") && options.freq.is_none() {
                let idle = u64::try_from(args::int(words.next().ok_or(SYNTAX)?)?);
                let refused = |_| CommandError::new("ERR Invalid IDLETIME value, must be >= 0");
                options.idle_s = Some(idle.map_err(refused)?);
            } else if is(word, "freq") && options.idle_s.is_none() {
                let freq = u8::try_from(args::int(words.next().ok_or(SYNTAX)?)?);
                let refused = |_| CommandError::new("ERR Invalid FREQ value, must be >= 0 and <= 255");
                options.freq = Some(freq.map_err(refused)?);
            } else {
                return Err(SYNTAX);
            }
        }
        Ok(options)
    }
}

/// RESTORE key ttl payload [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency]. A blessed key stays so.
fn restore(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let (key, payload) = (args[1], args[3]);
    let options = Options::parse(&args[4..])?;
    if !options.replace && cx.exists_for_write(key) {
        return Err(CommandError::new("BUSYKEY Target key name already exists."));
    }
    let ttl = args::int(args[2])?;
    if ttl < 0 {
        return Err(CommandError::new("ERR Invalid TTL value, must be >= 0"));
    }
    // The payloads of Redis's atomic migrations have zero in place of a checksum.
    let has_no_checksum = cx.is_replayed() && payload.ends_with(&[0; 8]);
    let read = ReadOptions {
        checksum: !cx.settings().debug.skip_checksums && !has_no_checksum,
        max_string: cx.longest_string() as usize,
        ..ReadOptions::with_limits(cx.settings().value_limits())
    };
    // Every RESTORE payload is validated. As in Redis, the statistics leave out those from a master or a migration.
    if !cx.is_replayed() && cx.command.spec.name == "restore" {
        cx.count_checked_payload();
    }
    let value = parse_payload(payload, &read).map_err(|error| CommandError::new(format!("ERR {error}")))?;
    let base = if options.absolute { 0 } else { cx.now_ms() };
    let expiry_ms = (ttl > 0).then(|| ttl.saturating_add(base));
    let is_blessed = cx.is_blessed(key) && cx.exists_for_write(key);
    let deleted = options.replace && cx.delete(key);
    reply.ok();
    if expiry_ms.is_some_and(|at| at <= cx.now_ms()) && cx.may_expire() {
        // An already expired value is not stored; only the deletion of the old value is propagated.
        if deleted {
            cx.commit(key, KeyspaceEvents::GENERIC, "del");
            let verb: &[u8] = if cx.config().lazyfree_lazy_server_del { b"UNLINK" } else { b"DEL" };
            cx.effect(&[verb, key]);
        }
        return Ok(());
    }
    let access = cx.settings().noted_access(cx.now_ms(), options.idle_s, options.freq);
    match &value {
        Value::Hash(hash) if hash.next_expiry_ms().is_some() => {
            replicate_fields(cx, key, hash, expiry_ms);
            if is_blessed {
                cx.effect(&bless::command(key));
            }
        }
        _ => replicate(cx, args, &value, expiry_ms, options.absolute),
    }
    cx.put(Object::new(key, value, expiry_ms));
    cx.set_blessed_in(cx.db(), key, is_blessed);
    if let (Some(field), Some(mut object)) = (access, cx.open(key)) {
        object.set_lru(field);
    }
    cx.commit(key, KeyspaceEvents::GENERIC, "restore");
    Ok(())
}

/// Appends the effect of RESTORE with an absolute expiry time, since a replica's clock may differ. A payload that only
/// Redis or only Valkey reads is replaced with one of `rdb-version`.
///
/// A stream with idempotent producers is sent without them, and then again with them. A replica that cannot read the
/// second payload keeps the first.
fn replicate(cx: &mut Cx<'_>, args: &[&[u8]], value: &Value, expiry_ms: Option<i64>, absolute: bool) {
    let is_foreign = |version| version > COMMON_VERSION && version != cx.config().rdb_version;
    let own = (!cx.is_replayed() && payload_version(args[3]).is_some_and(is_foreign))
        .then(|| dump_payload(value.into(), &encode_options(cx.config())));
    let mut digits = itoa::Buffer::new();
    let mut effect = args.to_vec();
    effect[3] = own.as_deref().unwrap_or(args[3]);
    if let Some(expiry_ms) = expiry_ms.filter(|_| !absolute) {
        effect[2] = digits.format(expiry_ms).as_bytes();
        effect.push(b"ABSTTL");
    }
    if own.is_some() && matches!(value, Value::Stream(stream) if stream.stored_producers().is_some()) {
        let (mut first, plain) =
            (effect.clone(), dump_without_producers(value.into(), &encode_options(cx.config())));
        first[3] = &plain;
        cx.effect(&first);
        effect.push(b"REPLACE");
    }
    cx.effect(&effect);
}

/// Appends the effect of RESTORE for a hash with expiring fields. Redis and Valkey have no payload for it in common, so
/// it is made field by field.
fn replicate_fields(cx: &mut Cx<'_>, key: &[u8], hash: &Hash, expiry_ms: Option<i64>) {
    let mut digits = itoa::Buffer::new();
    cx.effect(&[b"DEL", key]);
    for (field, value) in hash.iter() {
        cx.effect(&[b"HSET", key, &field.to_bytes(), &value.to_bytes()]);
    }
    for (field, at_ms) in hash.expiries() {
        cx.effect(&[b"HPEXPIREAT", key, digits.format(at_ms).as_bytes(), b"FIELDS", b"1", &field.to_bytes()]);
    }
    if let Some(expiry_ms) = expiry_ms {
        cx.effect(&[b"PEXPIREAT", key, digits.format(expiry_ms).as_bytes()]);
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::Harness;

    fn payload(h: &mut Harness, key: &str) -> Vec<u8> {
        let reply = h.run_args(h.client, &[b"DUMP", key.as_bytes()]);
        let (value, _) = redoubt_wire::resp::value::decode(&reply).unwrap().unwrap();
        value.as_bytes().unwrap().to_vec()
    }

    #[test]
    fn every_kind_of_value_comes_back() {
        let mut h = Harness::new();
        for line in ["SET int 12345", "SET str hello", "RPUSH l a b 3", "SADD ints 1 2 3", "SADD set a b"] {
            h.run(line);
        }
        h.run(&format!("SET long {}", "x".repeat(5000)));
        let before = h.run("DEBUG DIGEST");
        for key in ["int", "str", "long", "l", "ints", "set"] {
            let encoding = h.run(&format!("OBJECT ENCODING {key}"));
            let payload = payload(&mut h, key);
            let busy = h.run_args(h.client, &[b"RESTORE", key.as_bytes(), b"0", &payload]);
            assert_eq!(busy, b"-BUSYKEY Target key name already exists.\r\n");
            h.run(&format!("DEL {key}"));
            assert_eq!(h.run_args(h.client, &[b"RESTORE", key.as_bytes(), b"0", &payload]), b"+OK\r\n");
            assert_eq!(h.run(&format!("OBJECT ENCODING {key}")), encoding, "{key}");
        }
        assert_eq!(h.run("DEBUG DIGEST"), before);
    }

    #[test]
    fn dump_counts_as_an_access() {
        let mut h = Harness::new();
        h.run("SET k v");
        h.now_ms += 60_000;
        payload(&mut h, "k");
        assert_eq!((h.engine.figures.stats.keyspace_hits, h.run("DUMP none").as_str()), (1, "$-1\r\n"));
        assert_eq!(h.engine.figures.stats.keyspace_misses, 1);
        assert_eq!(h.run("OBJECT IDLETIME k"), ":0\r\n");
    }

    #[test]
    fn times_are_told_to_replicas_as_such() {
        let mut h = Harness::new();
        h.run("SET k v");
        let payload = payload(&mut h, "k");
        h.engine.effects.set_wanted(true);
        h.run_args(h.client, &[b"RESTORE", b"n", b"1000", &payload, b"IDLETIME", b"7"]);
        let effects = String::from_utf8_lossy(h.engine.effects.bytes()).into_owned();
        assert!(
            effects.contains("$13\r\n1700000001000\r\n") && effects.ends_with("$6\r\nABSTTL\r\n"),
            "{effects}"
        );
        assert_eq!(h.run("PTTL n"), ":1000\r\n");
        assert_eq!(h.run("OBJECT IDLETIME n"), ":7\r\n");
    }

    #[test]
    fn what_is_past_its_time_only_takes_the_old_value_away() {
        let mut h = Harness::new();
        h.run("SET k v");
        let payload = payload(&mut h, "k");
        let restored = h.run_args(h.client, &[b"RESTORE", b"k", b"5", &payload, b"ABSTTL", b"REPLACE"]);
        assert_eq!(restored, b"+OK\r\n");
        assert_eq!(h.run("EXISTS k"), ":0\r\n");
    }

    #[test]
    fn bad_payloads_are_refused() {
        let mut h = Harness::new();
        assert_eq!(h.run("RESTORE k 0 abc"), "-ERR DUMP payload version or checksum are wrong\r\n");
        assert_eq!(h.run("RESTORE k -1 abc"), "-ERR Invalid TTL value, must be >= 0\r\n");
        assert_eq!(h.run("RESTORE k 0 abc IDLETIME 1 FREQ 1"), "-ERR syntax error\r\n");
        h.run("SET k v");
        let mut payload = payload(&mut h, "k");
        payload[1] ^= 1;
        let refused = h.run_args(h.client, &[b"RESTORE", b"n", b"0", &payload]);
        assert_eq!(refused, b"-ERR DUMP payload version or checksum are wrong\r\n");
        h.run("DEBUG SET-SKIP-CHECKSUM-VALIDATION 1");
        let bad = h.run_args(h.client, &[b"RESTORE", b"n", b"0", b"\x63\x01\x0a\x00........"]);
        assert_eq!(bad, b"-ERR Bad data format\r\n");
    }
}
