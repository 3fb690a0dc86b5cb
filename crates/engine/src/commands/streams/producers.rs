//! Idempotent producers: the options IDMP and IDMPAUTO of XADD, XCFGSET, XIDMPRECORD, and the timer that forgets records.
//!
//! Each node forgets records by its own clock, as in Redis, so a replica may still have one that its master lacks. Only
//! the master therefore decides what is a duplicate. Our replicas get a plain XADD and an XIDMPRECORD, and nothing for a
//! duplicate. Redis sends XADD with the option: with the entry's ID if it has added one, and with `*` if it has not.
//!
//! For a Valkey's sake, XIDMPRECORD and XCFGSET may follow their transaction (`effects.rs`). When they are replayed, the
//! entry or the stream may therefore be gone.

use std::ops::RangeInclusive;

use redoubt_values::Stream;
use redoubt_values::stream::{Producers, Retention, StreamId};
use redoubt_wire::resp::reply::Reply;
use smallvec::SmallVec;
use xxhash_rust::xxh3::Xxh3Default;

use super::super::Cx;
use super::super::args::{self, is};
use super::parse_id;
use crate::Engine;
use crate::error::{CommandError, Handled, NO_SUCH_KEY, SYNTAX};
use crate::parts::Settings;
use crate::typed::as_stream_mut;

/// The maximum number of records that one step of the timer forgets.
const RECORDS_PER_STEP: usize = 128;

impl Settings {
    /// The retention that a stream takes when it gets its first producer.
    pub(crate) fn retention(&self) -> Retention {
        Retention {
            duration_secs: self.config.stream_idmp_duration_secs,
            max_records: self.config.stream_idmp_max_records,
        }
    }
}

/// A message of an idempotent producer, as IDMP or IDMPAUTO names it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Message<'a> {
    pub producer: &'a [u8],
    /// The message's ID; with IDMPAUTO it follows from the fields.
    given_id: Option<&'a [u8]>,
}

impl<'a> Message<'a> {
    /// Parses the option into `message` if `words` begin with it, and returns its number of words.
    pub fn parse(
        words: &[&'a [u8]],
        message: &mut Option<Message<'a>>,
    ) -> Result<Option<usize>, CommandError> {
        let (option, producer, given_id) = match *words {
            [word, producer, id, ..] if is(word, "idmp") => ("IDMP", producer, Some(id)),
            [word, producer, ..] if is(word, "idmpauto") => ("IDMPAUTO", producer, None),
            _ => return Ok(None),
        };
        let wrong = match given_id {
            _ if message.is_some() => "IDMP/IDMPAUTO specified multiple times".into(),
            _ if producer.is_empty() => format!("{option} requires a non-empty producer ID"),
            Some([]) => format!("{option} requires a non-empty idempotent ID"),
            _ => {
                *message = Some(Message { producer, given_id });
                return Ok(Some(2 + usize::from(given_id.is_some())));
            }
        };
        Err(CommandError::new(format!("ERR syntax error, {wrong}")))
    }

    /// The message's ID, given its fields and values.
    pub fn id(&self, pairs: &[&[u8]]) -> SmallVec<u8, 16> {
        self.given_id.map_or_else(|| message_id(pairs).into(), SmallVec::from)
    }
}

/// The ID that IDMPAUTO gives a message, whatever the order of its fields. It has to be the one that Redis computes,
/// since a producer may repeat a message to a node that has replaced a Redis.
pub fn message_id(pairs: &[&[u8]]) -> [u8; 16] {
    let halves = |number: u128| [number as u64, (number >> 64) as u64];
    let (mut sums, mut parity) = ([0u64; 2], 0u128);
    for [field, value] in pairs.as_chunks().0 {
        let mut hasher = Xxh3Default::new();
        [*field, &(field.len() as u64).to_le_bytes(), *value]
            .into_iter()
            .for_each(|part| hasher.update(part));
        let hash = hasher.digest128();
        sums = [0, 1].map(|half| sums[half].wrapping_add(halves(hash)[half]));
        parity ^= hash;
    }
    let [low, high] = [0, 1].map(|half| u128::from(sums[half] ^ halves(parity)[1 - half].rotate_left(1)));
    (high << 64 | low).to_le_bytes()
}

fn producers_of(stream: &mut Stream, usual: Retention) -> &mut Producers {
    stream.producers.get_or_insert_with(|| Box::new(Producers::new(usual)))
}

/// Answers an XADD with the ID `*` if its message is a duplicate, and returns whether it is.
pub(super) fn answer_duplicate(
    cx: &mut Cx<'_>,
    key: &[u8],
    producer: &[u8],
    message: &[u8],
    reply: &mut Reply,
) -> Result<bool, CommandError> {
    let (is_replayed, mut entry) = (cx.is_replayed(), None);
    if let Some(mut object) = cx.open(key)
        && let Some(producers) = &mut as_stream_mut(&mut object)?.producers
    {
        entry = producers.entry_of(producer, message);
        producers.duplicates = producers.duplicates.saturating_add((entry.is_some() || is_replayed).into());
    }
    match entry {
        Some(entry) => reply.bulk(&entry.text()),
        None if is_replayed => reply.null(),
        None => return Ok(false),
    }
    cx.adopt_earlier_writes();
    Ok(true)
}

/// Records which entry a message became in the stream at `key`, and replicates that. The caller commits the change.
pub(super) fn record(
    cx: &mut Cx<'_>,
    key: &[u8],
    producer: &[u8],
    message: &[u8],
    entry: StreamId,
) -> Handled {
    let usual = cx.settings().retention();
    let mut object = cx.open(key).ok_or(NO_SUCH_KEY)?;
    producers_of(as_stream_mut(&mut object)?, usual).record(producer, message, entry);
    drop(object);
    cx.reschedule(key);
    cx.effect_unknown_to_valkey(&[b"XIDMPRECORD", key, producer, message, &entry.text()]);
    Ok(())
}

/// Whether the command is replayed, and its transaction has removed the stream.
fn is_outdated(cx: &mut Cx<'_>, key: &[u8]) -> bool {
    cx.is_replayed() && cx.open(key).is_none_or(|mut object| as_stream_mut(&mut object).is_err())
}

/// XIDMPRECORD key producer message entry.
pub fn xidmprecord(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let (key, producer, message, entry) = (args[1], args[2], args[3], parse_id(args[4])?);
    for (text, name) in [(producer, "producer"), (message, "idempotent")] {
        if text.is_empty() {
            return Err(CommandError::new(format!("ERR {name} ID must be non-empty")));
        }
    }
    if is_outdated(cx, key) {
        reply.ok();
        return Ok(());
    }
    let is_replayed = cx.is_replayed();
    let mut object = cx.open(key).ok_or(NO_SUCH_KEY)?;
    let stream = as_stream_mut(&mut object)?;
    if stream.log.entry(entry).is_none() && !is_replayed {
        return Err(CommandError::new("ERR No such message in stream"));
    }
    let known = stream.producers.as_ref().and_then(|producers| producers.entry_of(producer, message));
    drop(object);
    if known != Some(entry) {
        if known.is_some() && !is_replayed {
            return Err(CommandError::new(
                "ERR IID already exists for this producer with a different stream ID",
            ));
        }
        record(cx, key, producer, message, entry)?;
        cx.commit_quietly(key);
    }
    reply.ok();
    Ok(())
}

/// XCFGSET key [IDMP-DURATION seconds] [IDMP-MAXSIZE count].
pub fn xcfgset(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let (key, usual) = (args[1], cx.settings().retention());
    if is_outdated(cx, key) {
        reply.ok();
        return Ok(());
    }
    let mut object = cx.open(key).ok_or(NO_SUCH_KEY)?;
    let stream = as_stream_mut(&mut object)?;
    let (mut duration_secs, mut max_records) = (None, None);
    for option in args[2..].chunks(2) {
        match option {
            [word, value] if is(word, "idmp-duration") => parse_setting(
                &mut duration_secs,
                value,
                "IDMP-DURATION",
                Retention::DURATIONS_SECS,
                "seconds",
            )?,
            [word, value] if is(word, "idmp-maxsize") => {
                parse_setting(&mut max_records, value, "IDMP-MAXSIZE", Retention::MAX_RECORDS, "entries")?
            }
            _ => return Err(SYNTAX),
        }
    }
    if args.len() == 2 {
        return Err(CommandError::new("ERR At least one parameter must be specified"));
    }
    let producers = producers_of(stream, usual);
    let retention = Retention {
        duration_secs: duration_secs.unwrap_or(producers.retention().duration_secs),
        max_records: max_records.unwrap_or(producers.retention().max_records),
    };
    producers.set_retention(retention);
    producers.has_own_retention = retention != usual;
    drop(object);
    cx.reschedule(key);
    cx.commit_quietly(key);
    // A replica's directives may differ, so it gets both values, even if neither has changed here.
    let [secs, most] = [retention.duration_secs, retention.max_records].map(|number| number.to_string());
    cx.effect_unknown_to_valkey(&[
        b"XCFGSET",
        key,
        b"IDMP-DURATION",
        secs.as_bytes(),
        b"IDMP-MAXSIZE",
        most.as_bytes(),
    ]);
    reply.ok();
    Ok(())
}

/// Parses the value of an option of XCFGSET into `setting`.
fn parse_setting(
    setting: &mut Option<u32>,
    value: &[u8],
    name: &str,
    range: RangeInclusive<u32>,
    unit: &str,
) -> Handled {
    if setting.is_some() {
        return Err(CommandError::new(format!("ERR {name} specified multiple times")));
    }
    *setting = u32::try_from(args::int(value)?).ok().filter(|number| range.contains(number));
    let (least, most) = range.into_inner();
    let outside = || CommandError::new(format!("ERR {name} must be between {least} and {most} {unit}"));
    setting.map(drop).ok_or_else(outside)
}

impl Engine {
    /// One step of the timer on the idempotent streams of `db`. Returns how many records it has forgotten.
    pub(crate) fn forget_records_step(&mut self, db: usize) -> usize {
        let (keyspace, now_ms, mut done) = (&mut self.dataset.keyspace, self.running.now_ms, 0);
        while done < RECORDS_PER_STEP {
            let due = keyspace.idempotent_streams(db).iter().next().filter(|(_, at_ms)| *at_ms <= now_ms);
            let Some(key) = due.map(|(key, _)| key.to_bytes().into_owned()) else { break };
            let forgotten = keyspace.open(db, &key).and_then(|mut object| {
                Some(as_stream_mut(&mut object).ok()?.producers.as_mut()?.expire(now_ms, RECORDS_PER_STEP))
            });
            keyspace.reschedule(db, &key);
            done += forgotten.unwrap_or(0).max(1);
        }
        done
    }
}

#[cfg(test)]
mod tests {
    use redoubt_persist::rdb::{payload_version, version_for_valkey, version_holding};
    use redoubt_wire::resp::value::decode;

    use super::*;
    use crate::load::Loading;
    use crate::testing::Harness;

    const FIRST: &str = "$15\r\n1700000000000-0\r\n";

    fn replay(h: &mut Harness, line: &str) {
        let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        h.engine.dataset.loading = Loading::Exclusive;
        h.engine.replay(&mut h.engine.replayer(), &args, h.now_ms).unwrap();
        h.engine.dataset.loading = Loading::No;
    }

    fn dump(h: &mut Harness) -> Vec<u8> {
        let reply = h.run_args(h.client, &[b"DUMP", b"s"]);
        decode(&reply).unwrap().unwrap().0.as_bytes().unwrap().to_vec()
    }

    #[test]
    fn a_repeated_message_gets_its_first_id_and_changes_nothing() {
        let mut h = Harness::new();
        assert_eq!(
            h.effects_of("XADD s IDMP p m MAXLEN 0 * a 1"),
            "MULTI; XADD s 1700000000000-0 a 1; XIDMPRECORD s p m 1700000000000-0; XTRIM s MAXLEN 0; EXEC"
        );
        assert_eq!(h.effects_of("XADD s IDMP p m * b 2"), "");
        // A producer repeats a message on a new connection, where WAIT has to cover the first attempt.
        let again = h.connect();
        assert_eq!(h.run_as(again, "XADD s IDMP p m * b 2"), FIRST);
        assert_eq!(h.engine.clients.sessions.get(again).unwrap().write_offset, h.session().write_offset);
        assert_ne!(h.run("XADD s IDMP other m * a 1"), FIRST);
        let info = h.run("XINFO STREAM s");
        assert!(info.starts_with("*32\r\n") && info.contains("iids-duplicates\r\n:2\r\n"), "{info}");
        h.run("XADD plain * a 1");
        assert!(h.run("XINFO STREAM plain").starts_with("*20\r\n"));
    }

    #[test]
    fn records_follow_their_transaction_once_a_valkey_is_a_replica() {
        let (mut h, mut replica) = (Harness::new(), Harness::new());
        let valkey = h.connect();
        h.run_as(valkey, "REPLCONF version 9.1.0");
        h.run_as(valkey, "PSYNC ? -1");
        for line in ["MULTI", "XADD s IDMP p m MAXLEN 0 * a 1", "XADD t IDMP p m * a 1"] {
            h.run(line);
        }
        h.run("XCFGSET t IDMP-MAXSIZE 5");
        h.run("DEL t");
        let effects = h.effects_of("EXEC");
        assert_eq!(
            effects.replace("1700000000000-0", "ID"),
            "MULTI; XADD s ID a 1; XTRIM s MAXLEN 0; XADD t ID a 1; DEL t; EXEC; XIDMPRECORD s p m ID; \
             XIDMPRECORD t p m ID; XCFGSET t IDMP-DURATION 100 IDMP-MAXSIZE 5"
        );
        assert_eq!(h.session().write_offset, h.engine.effects.offset());
        effects.split("; ").for_each(|line| replay(&mut replica, line));
        assert_eq!(replica.run("XADD s IDMP p m * a 1") + &replica.run("XLEN s"), format!("{FIRST}:0\r\n"));
    }

    #[test]
    fn the_retention_in_a_payload_is_the_streams_own_only_if_it_differs_from_the_directives() {
        let mut source = Harness::new();
        source.run("XADD s 1-1 a 1");
        source.run("XCFGSET s IDMP-DURATION 300");
        for (seconds, version) in [(300, 10), (100, 13)] {
            let mut h = Harness::new();
            h.run(&format!("CONFIG SET stream-idmp-duration {seconds}"));
            h.run_args(h.client, &[b"RESTORE", b"s", b"0", &dump(&mut source)]);
            assert_eq!(payload_version(&dump(&mut h)), Some(version));
            h.run(&format!("XCFGSET s IDMP-DURATION {seconds}"));
            assert_eq!(version_holding(10, &h.engine.dataset.keyspace), 10);
        }
    }

    #[test]
    fn automatic_ids_are_those_of_redis() {
        for (pairs, expected) in [
            (&["a", "b"][..], 0xd6d9_0858_9f09_6a89_4709_6f2d_dd9d_c09c_u128),
            (&["c", "d", "a", "b"], 0x6532_0e3f_13a7_1f52_e061_6326_fab8_9970),
            (&["ab", ""], 0x49a5_ba74_a79b_ae84_90af_fdb3_a351_965f),
            (&["c", "d", "c", "d"], 0xd445_1ac6_727e_abc2_5cc5_138a_556e_1bba),
        ] {
            let pairs: Vec<&[u8]> = pairs.iter().map(|word| word.as_bytes()).collect();
            assert_eq!(message_id(&pairs), expected.to_be_bytes());
        }
    }

    #[test]
    fn a_newer_rdb_version_is_needed_only_while_there_are_records_or_a_retention() {
        let mut h = Harness::new();
        let versions = |h: &mut Harness| {
            let payload = payload_version(&dump(h)).unwrap();
            let keyspace = &h.engine.dataset.keyspace;
            [payload, version_holding(10, keyspace), version_for_valkey(10, keyspace)]
        };
        h.run("XADD s IDMP p m * a 1");
        for (later_ms, expected) in [(99_999, [13, 13, 10]), (100_000, [10; 3])] {
            h.engine.running.now_ms = h.now_ms + later_ms;
            h.engine.expire_step(0, 1);
            assert_eq!(versions(&mut h), expected, "{later_ms}");
        }
        assert_ne!(h.run("XADD s IDMP p m * a 1"), FIRST);
        for (seconds, expected) in [(5, [13, 13, 10]), (100, [10; 3])] {
            let line = format!("XCFGSET s IDMP-DURATION {seconds}");
            assert_eq!(h.effects_of(&line), format!("{line} IDMP-MAXSIZE 100"));
            assert_eq!(versions(&mut h), expected, "{seconds}");
        }
        h.run("XADD s IDMP p m * a 1");
        h.run("DEL s");
        assert!(!h.engine.dataset.keyspace.has_idempotent_streams());
    }

    #[test]
    fn the_master_decides_what_is_a_duplicate() {
        let mut h = Harness::new();
        for line in ["XADD s IDMP p m 1-1 a 1", "XADD s IDMP p m 1-2 a 1", "XADD s IDMP p forgotten * a 1"] {
            replay(&mut h, line);
        }
        assert_eq!(h.run("XLEN s") + &h.run("XADD s IDMP p m * a 1"), ":2\r\n$3\r\n1-2\r\n");
        assert!(h.run("XIDMPRECORD s p m 1-1").contains("IID already exists"));
        replay(&mut h, "XIDMPRECORD s p m 1-1");
        assert_eq!(h.run("XADD s IDMP p m * a 1"), "$3\r\n1-1\r\n");
    }
}
