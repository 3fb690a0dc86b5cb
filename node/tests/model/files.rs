//! RDB files and DUMP payloads exchanged with a real `redis-server`, both ways.
//!
//! Equality is judged by Redis: DEBUG DIGEST sums up all keys, values and expiry flags of a server.

use std::path::Path;
use std::process::Command;

use redoubt_keyspace::object::Value;
use redoubt_persist::rdb::{
    Checksum, EncodeOptions, FileOptions, Head, Item, KeyMeta, Preamble, RdbFileWriter, RdbKey, RdbLoader,
    RdbWriter, ReadOptions, ValueLimits, WriteOptions, dump_payload, parse_payload,
};

use crate::server::Program::{Ours, Redis7, Redis8, Valkey9};
use crate::server::Server;
use crate::twins::{contents, progress};

fn options() -> ReadOptions {
    ReadOptions::with_limits(ValueLimits::with_seed(1))
}

/// Loads all items of a file, and asserts that its checksum is as expected.
fn load(path: &Path, checksum: Checksum) -> Vec<Item> {
    let loader = RdbLoader::open(path, &options()).expect("opened");
    let items: Vec<Item> = loader.flat_map(|batch| batch.expect("what Redis wrote is sound")).collect();
    assert!(matches!(items.last(), Some(Item::End(found)) if *found == checksum), "{:?}", items.last());
    items
}

fn keys(items: Vec<Item>) -> Vec<RdbKey> {
    items.into_iter().filter_map(|item| if let Item::Key(key) = item { Some(key) } else { None }).collect()
}

/// Fills a server with every form that strings, lists, sets and hashes take in a file.
fn populate(server: &mut Server) {
    let texts = ["0", "-128", "128", "-32769", "2147483647", "2147483648", "-9223372036854775808", "007", ""];
    for (number, text) in texts.iter().enumerate() {
        server.run("SET", &[format!("text:{number}").as_bytes(), text.as_bytes()]);
    }
    let noise: Vec<u8> = (0..100_000u32).map(|at| (at.wrapping_mul(0x9E37_79B1) >> 15) as u8).collect();
    let words = "all work and no play makes jack a dull boy ".repeat(4000);
    server.run("SET", &[b"noise", &noise]);
    server.run("SET", &[b"words", words.as_bytes()]);
    server.run("SET", &[b"long", words.repeat(16).as_bytes()]);
    server.run("SET", &[b"run", &[b'a'; 300_000]]);
    server.run("SET", &[b"12345", b"a key that is a number"]);
    server.run("SET", &[b"\x00\xff\r\n", b"a key of any bytes"]);
    server.run("SET", &[b"volatile", b"text", b"PXAT", b"4102444800123"]);
    for at in 0..600 {
        let number = (at * 7919 - 1000).to_string();
        server.run("RPUSH", &[b"list:long", number.as_bytes(), &noise[at as usize..at as usize + 150]]);
        server.run("SADD", &[b"set:numbers", number.as_bytes()]);
        server.run("SADD", &[b"set:large", number.as_bytes(), &noise[at as usize..at as usize + 9]]);
    }
    server.run("RPUSH", &[b"list:short", b"a", b"", b"-5000", b"9223372036854775807"]);
    server.run("RPUSH", &[b"list:plain", b"a", &noise[..20_000], words.as_bytes(), b"z"]);
    server.run("SADD", &[b"set:16", b"-32768", b"5"]);
    server.run("SADD", &[b"set:32", b"-70000", b"5"]);
    server.run("SADD", &[b"set:64", b"-9223372036854775808", b"9223372036854775807"]);
    server.run("SADD", &[b"set:words", b"a", b"b", b"17", b""]);
    server.run("HSET", &[b"hash:small", b"a", b"-5000", b"7", b"", b"", b"text"]);
    server.run("HSET", &[b"hash:long-value", b"a", &noise[..200]]);
    for at in 0..600 {
        let field = format!("field:{at}");
        server.run("HSET", &[b"hash:large", field.as_bytes(), &noise[at..at + at % 90]]);
    }
    server.run("SELECT", &[b"9"]);
    server.run("SET", &[b"elsewhere", b"1"]);
    server.run("SELECT", &[b"0"]);
}

/// Writes keys to an RDB file with our own encoder.
fn write(keys: &[RdbKey], dir: &Path, options: &WriteOptions) {
    let mut file = RdbFileWriter::create(dir, &FileOptions::default()).expect("created");
    let mut writer = RdbWriter::new(options);
    writer.preamble(&Preamble {
        redis_version: "7.2.4",
        ctime_s: 1_700_000_000,
        used_memory: 1 << 20,
        replication: None,
        aof_base: false,
    });
    let mut spare = Vec::new();
    for db in [0, 9] {
        let of_db = || keys.iter().filter(|key| key.db == db);
        writer.select_db(
            db,
            of_db().count() as u64,
            of_db().filter(|key| key.expiry_ms.is_some()).count() as u64,
        );
        for key in of_db() {
            let meta = KeyMeta { expiry_ms: key.expiry_ms, idle_s: key.idle_s, freq: key.freq };
            writer.keys().value(Head::Key { key: &key.key, meta }, (&key.value).into());
            if writer.buffered() > 64 * 1024 {
                spare = writer.take(spare);
                file.write(&spare).expect("written");
            }
        }
    }
    file.write(&writer.finish()).expect("written");
    file.finish("dump.rdb").expect("finished");
}

#[test]
fn with_redis_server_it_loads_what_we_read_from_it_and_write() {
    for (config, checksum) in [
        (&["--rdbcompression", "yes"][..], Checksum::Valid),
        (&["--rdbcompression", "no", "--rdbchecksum", "no"], Checksum::Disabled),
        (&["--list-max-listpack-size", "3", "--set-max-intset-entries", "4"], Checksum::Valid),
        (&["--list-max-listpack-size", "-5", "--list-compress-depth", "1"], Checksum::Valid),
        (&["--maxmemory-policy", "allkeys-lru"], Checksum::Valid),
        (&["--maxmemory-policy", "allkeys-lfu"], Checksum::Valid),
    ] {
        let mut server = Server::start(Redis7, config, None);
        populate(&mut server);
        let digest = server.digest();
        let keys = keys(load(&server.save(), checksum));
        assert!(keys.iter().any(|key| key.expiry_ms == Some(4_102_444_800_123)));
        assert_eq!(keys.iter().all(|key| key.idle_s.is_some()), config.contains(&"allkeys-lru"));
        assert_eq!(keys.iter().all(|key| key.freq.is_some()), config.contains(&"allkeys-lfu"));
        for (version, compression, checksum) in [(10, true, true), (9, false, false)] {
            let dir = tempfile::tempdir().expect("a directory");
            write(&keys, dir.path(), &WriteOptions { version, compression, checksum });
            let path = dir.path().join("dump.rdb");
            let check = Command::new("redis-check-rdb").arg(&path).output();
            let check = String::from_utf8_lossy(&check.expect("comes with redis-server").stdout).into_owned();
            assert!(check.contains("\\o/ RDB looks OK! \\o/"), "{check}");
            let mut second = Server::start(Redis7, &[], Some(&path));
            assert_eq!(second.digest(), digest, "{config:?}, version {version}");
        }
    }
}

#[test]
fn with_redis_server_payloads_are_understood_by_both_sides() {
    let mut server = Server::start(Redis7, &[], None);
    populate(&mut server);
    let digest = server.digest();
    let names: Vec<Vec<u8>> = server.sorted("KEYS *", &[]);
    assert!(names.len() > 20);
    for name in names {
        let payload = server.bytes("DUMP", &[&name]);
        let value: Value = parse_payload(&payload, &options()).expect("what Redis wrote is sound");
        server.restore(&name, &dump_payload((&value).into(), &EncodeOptions::default()));
    }
    assert_eq!(server.digest(), digest);
}

#[test]
fn with_redis_server_functions_are_recognised() {
    let mut server = Server::start(Redis7, &[], None);
    let source = b"#!lua name=mine\nredis.register_function('answer', function() return 42 end)";
    server.run("FUNCTION", &[b"LOAD", source]);
    let items = load(&server.save(), Checksum::Valid);
    assert!(items.iter().any(|item| matches!(item, Item::Function(found) if found == source)));
}

/// Makes a small and a large hash in which some fields expire.
fn populate_expiring(server: &mut Server) {
    for (key, fields) in [("expiring:small", 9), ("expiring:large", 600)] {
        for n in 0..fields {
            server.run(&format!("HSET {key} f{n} {n}"), &[]);
            if n % 3 > 0 {
                server
                    .run(&format!("HPEXPIREAT {key} {} FIELDS 1 f{n}", 4_102_444_800_000i64 - n * 977), &[]);
            }
        }
    }
}

fn expiring_contents(server: &mut Server) -> [String; 2] {
    [b"expiring:small", b"expiring:large"].map(|key| contents(server, key))
}

#[test]
fn with_peers_files_keep_the_expiry_of_fields() {
    for (writer, reader) in [(Ours, Redis8), (Redis8, Ours), (Valkey9, Ours)] {
        let mut servers = [writer, reader].map(|program| Server::start(program, &[], None));
        servers.iter_mut().for_each(populate_expiring);
        let mut loaded = Server::start(reader, &[], Some(&servers[0].save()));
        assert_eq!(
            expiring_contents(&mut loaded),
            expiring_contents(&mut servers[1]),
            "{writer:?} to {reader:?}"
        );
    }
}

#[test]
fn with_peers_files_keep_the_entries_that_xnack_has_released() {
    let pending = |server: &mut Server| crate::twins::pending_entries(server, b"s", b"g");
    for (writer, reader) in [(Ours, Redis8), (Redis8, Ours), (Ours, Ours)] {
        let mut server = Server::start(writer, &[], None);
        (1..=4).for_each(|id| drop(server.run(&format!("XADD s {id} f v"), &[])));
        for line in [
            "XGROUP CREATE s g 0",
            "XREADGROUP GROUP g a STREAMS s >",
            "XNACK s g FAIL IDS 2 4 1",
            "XNACK s g FATAL IDS 1 2",
        ] {
            server.run(line, &[]);
        }
        let mut loaded = Server::start(reader, &[], Some(&server.save()));
        if reader == Ours {
            loaded.reload_from_commands();
        }
        assert_eq!(pending(&mut loaded), pending(&mut server), "{writer:?} to {reader:?}");
        assert_eq!(loaded.sorted("XCLAIM s g b 1000000000 1 2 3 4 JUSTID", &[]), [b"1-0", b"2-0", b"4-0"]);
    }
}

#[test]
fn a_rewrite_as_commands_keeps_expiring_fields_and_compressed_lists() {
    let mut server = Server::start(Ours, &["--list-compress-depth", "1"], None);
    populate(&mut server);
    populate_expiring(&mut server);
    let before = (server.digest(), expiring_contents(&mut server));
    server.reload_from_commands();
    assert_eq!((server.digest(), expiring_contents(&mut server)), before);
}

#[test]
fn with_redis_server_a_stream_whose_ids_went_back_over_a_deleted_entry_loads() {
    let story = [
        "XADD s 1 f a",
        "XADD s 9 g b",
        "XDEL s 9",
        "XSETID s 9 MAXDELETEDID 1",
        "XSETID s 2",
        "XADD s 3 h c",
    ];
    for (writer, node_entries, saved_after) in
        [(Ours, "9", 6), (Redis7, "9", 6), (Redis7, "2", 6), (Redis7, "9", 5)]
    {
        let mut first = Server::start(writer, &["--stream-node-max-entries", node_entries], None);
        let (before, after) = story.split_at(saved_after);
        before.iter().for_each(|command| drop(first.run(command, &[])));
        let mut second = Server::start(Ours, &[], Some(&first.save()));
        after.iter().for_each(|command| drop(second.run(command, &[])));
        assert_eq!(second.run("XRANGE s 1 3", &[]).as_slice().map(<[_]>::len), Some(2));
        assert_eq!(Server::start(Redis7, &[], Some(&second.save())).digest(), second.digest());
    }
}

#[test]
fn a_rewrite_as_commands_keeps_streams_and_what_is_pending_of_deleted_entries() {
    let (mut server, mut dice) = (Server::start(Ours, &[], None), crate::dice::Dice::new(1));
    let streams =
        |server: &mut Server| [b"s", b"t", b"u"].map(|key| contents(server, key) + &progress(server, key));
    (1..5).for_each(|id| drop(server.run(&format!("XADD s {id} f v"), &[])));
    for command in [
        "XGROUP CREATE s g 0",
        "XREADGROUP GROUP g c STREAMS s >",
        "XTRIM s MAXLEN 3",
        "XDEL s 3",
        "XGROUP CREATE t g 0 MKSTREAM",
    ] {
        server.run(command, &[]);
    }
    for _ in 0..5 {
        let before = streams(&mut server);
        server.reload_from_commands();
        assert_eq!(streams(&mut server), before);
        (0..400)
            .flat_map(|_| crate::streams::commands(&mut dice))
            .for_each(|command| drop(server.client.ask(command)));
    }
}

#[test]
fn flushall_has_replaced_the_file_when_it_answers() {
    // Pause the timer, which would otherwise do the save later.
    let mut server = Server::start(Ours, &["--save", "3600 1"], None);
    for command in ["DEBUG PAUSE-CRON 1", "SET k v", "SAVE", "FLUSHALL"] {
        server.run(command, &[]);
    }
    assert!(keys(load(&server.file(), Checksum::Valid)).is_empty());
}
