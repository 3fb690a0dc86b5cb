//! Tests of an export and an import between two engines, without the migration protocol.

use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;
use redoubt_keyspace::Keyspace;
use redoubt_keyspace::database::Layout;
use redoubt_wire::resp::value::encode_command;
use redoubt_wire::slots::key_slot;

use super::*;
use crate::testing::Harness;

fn by_slot() -> Harness {
    let mut h = Harness::new();
    h.engine.dataset.keyspace = Keyspace::with_layout(Layout::BySlot, 16, [1, 2, 3, 4]);
    h
}

fn slots_of(tags: &[&str]) -> SlotSet {
    tags.iter().map(|tag| key_slot(tag.as_bytes())).collect()
}

#[test]
fn the_copy_equals_the_slots_whatever_is_written_during_the_walk() {
    const WRITES: &[&str] = &[
        "SET $1 5",
        "SET $1 v PX 40",
        "INCR $1",
        "APPEND $1 x",
        "MSET $1 1 $2 2",
        "DEL $1 $2",
        "RENAME $1 $2",
        "COPY $1 $2 REPLACE",
        "PEXPIRE $1 60",
        "PERSIST $1",
        "RPUSH $1 3 1 2",
        "LMOVE $1 $2 LEFT RIGHT",
        "LMOVEM $1 $2 LEFT LEFT COUNT 3 OBO",
        "SORT $1 STORE $2",
        "SADD $1 a $2",
        "SPOP $1",
        "SUNIONSTORE $1 $1 $2",
        "ZINCRBY $1 1.5 m",
        "HSET $1 f 1 g 2",
        "HPEXPIRE $1 50 FIELDS 1 f",
        "XADD $1 * f v",
        "XGROUP CREATE $1 g 0",
        "XREADGROUP GROUP g c STREAMS $1 >",
        "PFADD $1 $2",
        "PFCOUNT $1",
        "XADD $1 IDMP p $2 MAXLEN 1 * f v",
        "MOVE $1 $db",
        "MOVE $1 $db REPLACE",
        "COPY $1 $2 DB $db REPLACE",
        "SELECT $db",
    ];
    let keys: Vec<String> =
        ["a", "b", "stays"].iter().flat_map(|tag| (0..40).map(move |n| format!("{{{tag}}}{n}"))).collect();
    for seed in 0..20 {
        let databases: &[&str] = if seed < 10 { &["0"] } else { &["0", "1", "7"] };
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        let (name, slots) = (Name::random(&mut rng), Arc::new(slots_of(&["a", "b"])));
        let (mut source, mut target) = (by_slot(), by_slot());
        let mut import = Import::new(target.client, &target.engine);
        source.run("SETRANGE {a}long 200000 x");
        // By the target's clock every key has expired.
        target.engine.running.now_ms = source.now_ms + 1_000_000;
        for turn in 0..=100 {
            for _ in 0..rng.random_range(0..30) {
                let line = WRITES.choose(&mut rng).unwrap().replace("$1", keys.choose(&mut rng).unwrap());
                let line = line.replace("$db", databases.choose(&mut rng).unwrap());
                source.run(&line.replace("$2", keys.choose(&mut rng).unwrap()));
            }
            source.now_ms += 3;
            source.engine.expire_step(0, 4);
            if turn == 70 {
                source.engine.begin_export(name, slots.clone());
            }
            let (writes, batch) = source.engine.read_export(name, if turn < 100 { 1 } else { usize::MAX });
            let mut send = |bytes: &[u8]| {
                assert!(databases.len() > 1 || !bytes.windows(6).any(|word| word == b"SELECT"));
                bytes
                    .chunks(97)
                    .try_for_each(|piece| target.engine.store(&mut import, &slots, piece.to_vec()))
            };
            send(&writes).and_then(|()| batch.encode(send)).unwrap();
        }
        assert_eq!(source.engine.export_backlog(name), Some(0));
        source.engine.delete_moved_keys(&slots_of(&["stays"]));
        target.now_ms = source.now_ms;
        assert!(source.engine.dataset.keyspace.len() > 20);
        assert_eq!(source.engine.dataset.keyspace.stored_len(key_slot(b"stays")), 0);
        let names = || keys.iter().map(String::as_str).chain(["{a}long"]);
        for (db, key) in databases.iter().flat_map(|db| names().map(move |key| (db, key))) {
            for line in
                [format!("SELECT {db}"), format!("DEBUG DIGEST-VALUE {key}"), format!("PEXPIRETIME {key}")]
            {
                let expected = source.run(&line);
                assert!(!expected.starts_with('-'), "{expected}");
                assert_eq!(target.run(&line), expected, "seed {seed}: {line}");
            }
        }
    }
}

#[test]
fn a_stream_with_records_moves_without_a_payload_that_older_replicas_would_refuse() {
    let (mut source, mut target, slots) = (by_slot(), by_slot(), Arc::new(slots_of(&["a"])));
    let name = Name::random(&mut Xoshiro256PlusPlus::seed_from_u64(0));
    let mut import = Import::new(target.client, &target.engine);
    let entry = source.run("XADD a IDMP p m * f v");
    source.engine.begin_export(name, slots.clone());
    target.engine.effects.set_wanted(true);
    let (_, batch) = source.engine.read_export(name, usize::MAX);
    batch.encode(|bytes: &[u8]| target.engine.store(&mut import, &slots, bytes.to_vec())).unwrap();
    let effects = String::from_utf8_lossy(target.engine.effects.bytes()).into_owned();
    assert!(
        effects.contains("XADD") && !effects.contains("RESTORE") && !effects.contains("MULTI"),
        "{effects}"
    );
    assert_eq!(target.run("XADD a IDMP p m * f v"), entry);
}

#[test]
fn an_import_changes_nothing_outside_of_its_slots() {
    let mut h = by_slot();
    h.run("SET own 1");
    for line in [
        "MSET own 2",
        "DEL a own",
        "FLUSHALL",
        "SELECT 16",
        "MULTI",
        "MSET a",
        "MSET",
        "SET",
        "GET a",
        "NONSENSE",
    ] {
        let (mut import, mut bytes) = (Import::new(h.client, &h.engine), Vec::new());
        encode_command(&mut bytes, &line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
        assert!(h.engine.store(&mut import, &slots_of(&["a"]), bytes).is_err(), "{line}");
    }
    assert_eq!(h.run("GET own"), "$1\r\n1\r\n");
}

#[test]
fn hidden_keys_are_not_listed_and_do_not_expire() {
    let mut h = by_slot();
    h.run("MSET own 1 {a}early 1");
    h.engine.dataset.keyspace.hide(slots_of(&["a"]));
    for line in ["SET {a}late 1 PX 5", "HSET {a}hash f 1", "HPEXPIRE {a}hash 5 FIELDS 1 f"] {
        h.run(line);
    }
    h.now_ms += 10;
    assert_eq!(h.run("DBSIZE"), ":1\r\n");
    assert_eq!(h.run("KEYS *"), "*1\r\n$3\r\nown\r\n");
    assert_eq!(h.run("RANDOMKEY"), "$3\r\nown\r\n");
    assert_eq!(h.engine.expire_step(0, 100).1, 0);
    h.engine.dataset.keyspace.hide(SlotSet::default());
    assert_eq!(h.run("DBSIZE"), ":4\r\n");
    assert_eq!(h.engine.expire_step(0, 100).1, 2);
}

#[test]
fn libraries_are_checked_before_they_are_loaded_and_never_replace_those_of_the_target() {
    use libraries::Purpose::{Check, Load};
    let load = |h: &mut Harness, library: &str, function: &str, result: u8| {
        let code = format!(
            "#!lua name={library}\\nredis.register_function('{function}', function() return {result} end)"
        );
        assert!(h.run(&format!("FUNCTION LOAD REPLACE \"{code}\"")).contains(library));
    };
    let (mut source, mut target) = (by_slot(), by_slot());
    let send = |source: &Harness, target: &mut Harness, import: &mut Import, purpose| {
        target.engine.store(import, &slots_of(&["a"]), source.engine.export_libraries(purpose))
    };
    let mut import = Import::new(target.client, &target.engine);
    load(&mut source, "moved", "f", 1);
    load(&mut target, "own", "g", 7);
    send(&source, &mut target, &mut import, Check).unwrap();
    assert_eq!(target.run("FCALL f 0"), "-ERR Function not found\r\n");
    for version in [1, 2] {
        load(&mut source, "moved", "f", version);
        send(&source, &mut target, &mut import, Load).unwrap();
        assert_eq!(target.run("FCALL f 0"), format!(":{version}\r\n"));
    }
    for (library, purpose, text) in [
        ("own", Check, "different code in the function library 'own'"),
        ("own", Load, "different code in the function library 'own'"),
        ("other", Load, "Function g already exists"),
    ] {
        source.run("FUNCTION FLUSH");
        load(&mut source, library, "g", 8);
        let mut import = Import::new(target.client, &target.engine);
        assert!(send(&source, &mut target, &mut import, purpose).unwrap_err().contains(text), "{text}");
        assert_eq!(target.run("FCALL g 0"), ":7\r\n");
    }
}
