//! Inputs before they are damaged: values of every type in their small and large encodings. They are the same in every
//! run.

use redoubt_engine::Engine;
use redoubt_engine::config::Config;
use redoubt_engine::snapshot::Snapshot;
use redoubt_persist::rdb::{Preamble, WriteOptions};
use redoubt_wire::resp::reply::{Protocol, Reply};
use redoubt_wire::resp::value::encode_command;

fn lines() -> Vec<String> {
    let mut lines = Vec::new();
    for key in 0..24u64 {
        // A long element gives a value its large encoding.
        let tail = "long".repeat(key as usize % 2 * 20);
        lines.push(format!("SELECT {}", key % 3));
        lines.push(format!("SET string{key} {key}{tail} PXAT 4102444800000"));
        lines.push("MULTI".into());
        for n in 1..=6 {
            let word = format!("{:x}{tail}", (key * 7 + n).wrapping_mul(0x9e37_79b9_7f4a_7c15));
            lines.extend([
                format!("RPUSH list{key} {word} {n}"),
                format!("SADD set{key} {word}"),
                format!("SADD numbers{key} {}", n << (2 * key)),
                format!("HSET hash{key} f{n} {word}"),
                format!("ZADD sorted{key} {n}.5 {word}"),
                format!("XADD stream{key} {n}-1 f{} {word}", n / 3),
            ]);
        }
        lines.push("EXEC".into());
        lines.push(format!("XGROUP CREATE stream{key} group 0"));
        lines.push(format!("XREADGROUP GROUP group ann COUNT 2 STREAMS stream{key} >"));
        lines.push(format!("XDEL stream{key} 4-1"));
        if key % 3 == 0 {
            lines.push(format!("HPEXPIREAT hash{key} 4102444800000 FIELDS 2 f1 f3"));
        }
    }
    lines
}

fn words(line: &str) -> Vec<&[u8]> {
    line.split(' ').map(str::as_bytes).collect()
}

/// The commands of the first few keys.
fn commands() -> Vec<u8> {
    let mut bytes = Vec::new();
    for line in lines().iter().take_while(|line| !line.starts_with("SET string6")) {
        encode_command(&mut bytes, &words(line));
    }
    bytes
}

pub fn snapshot() -> Vec<u8> {
    let mut engine = Engine::new(Config::default(), 7, || 0);
    let client = engine.connect("client", "server", -1, 0);
    for line in lines() {
        let mut reply = Reply::new(Protocol::Resp2);
        engine.begin(client, 1_000).unwrap().execute(&words(&line), &mut reply);
        assert!(!reply.buf.starts_with(b"-"), "{line}: {}", reply.buf.escape_ascii());
    }
    let notes =
        Preamble { redis_version: "7.2.4", ctime_s: 0, used_memory: 0, replication: None, aof_base: false };
    // Write no checksum, so that each value's own validation has to catch the damage.
    let options = WriteOptions { checksum: false, ..WriteOptions::default() };
    let mut snapshot = Snapshot::begin(&mut engine, &options, &notes).unwrap();
    while snapshot.turn(&mut engine, || 0) {}
    let mut bytes = Vec::new();
    snapshot.drain(&mut |chunk| std::io::Write::write_all(&mut bytes, chunk)).unwrap();
    [bytes, snapshot.finish()].concat()
}

pub fn append_only_file() -> Vec<u8> {
    [
        format!("*2\r\n$6\r\nSELECT\r\n$1\r\n5\r\n#TS:1628217470\r\n#REPL:{} 7\r\n", "a".repeat(40))
            .into_bytes(),
        commands(),
    ]
    .concat()
}

/// The bytes that a master sends, from its answer to PSYNC on.
pub fn master() -> Vec<u8> {
    let (id, mark) = ("a".repeat(40), "b".repeat(40));
    let mut bytes = format!("\n+FULLRESYNC {id} 7\r\n$EOF:{mark}\r\npayload{mark}").into_bytes();
    bytes.extend(commands());
    encode_command(&mut bytes, &words("REPLCONF GETACK *"));
    bytes
}
