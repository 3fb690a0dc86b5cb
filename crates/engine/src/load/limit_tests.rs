//! No limit for clients applies to a command that has run before. The append-only file, going back, a slot's import and
//! `redoubtctl` all go through [`Engine::replay`], and a master's commands through its session.

use redoubt_wire::resp::value::decode;

use super::*;
use crate::testing::Harness;

const LOW_LIMITS: &str = "CONFIG SET proto-max-bulk-len 1mb client-query-buffer-limit 1mb lua-memory-limit 2mb \
    maxmemory 1mb maxmemory-clients 1mb";
const LONG_BYTES: usize = 3 << 20;
/// Lua code that holds 3 MB.
const HOLDS_MUCH: &str = "local mb, all = ('x'):rep(1e3):rep(1e3), {} for i = 1, 3 do all[i] = mb .. i end";

type Words = Vec<Vec<u8>>;

fn words(words: &[&[u8]]) -> Words {
    words.iter().map(|word| word.to_vec()).collect()
}

fn run(h: &mut Harness, command: &Words) -> Vec<u8> {
    h.run_args(h.client, &Vec::from_iter(command.iter().map(Vec::as_slice)))
}

/// Commands that pass the default limits, and that each exceed one of the low ones.
fn large_commands() -> Vec<Words> {
    let (mut h, long) = (Harness::new(), "x".repeat(LONG_BYTES));
    let library = |name: &str, code: &str| {
        format!("#!lua name={name}\nredis.register_function('{name}', function() {code} end)")
    };
    h.run_args(h.client, &[b"SET", b"string", long.as_bytes()]);
    h.run_args(h.client, &[b"HSET", b"hash", b"field", long.as_bytes()]);
    h.run_args(h.client, &[b"FUNCTION", b"LOAD", library("dumped", &format!("--{long}\n")).as_bytes()]);
    let [string, hash, libraries] = [[&b"DUMP"[..], b"string"], [b"DUMP", b"hash"], [b"FUNCTION", b"DUMP"]]
        .map(|command| {
            // Outside of a transaction, a long payload would be left to the driver.
            h.run("MULTI");
            h.run_args(h.client, &command);
            let replies = decode(&h.run_args(h.client, &[b"EXEC"])).unwrap().unwrap().0;
            replies.as_slice().unwrap()[0].as_bytes().unwrap().to_vec()
        });
    let script = |code: &str| words(&[b"EVAL", code.as_bytes(), b"0"]);
    vec![
        words(&[b"RESTORE", b"string", b"0", &string]),
        words(&[b"RESTORE", b"hash", b"0", &hash]),
        script("redis.call('SETRANGE', 'grown', 1048575, 'x') redis.call('APPEND', 'grown', 'y')"),
        words(&[b"SETRANGE", b"range", b"2000000", b"x"]),
        words(&[b"SETBIT", b"bit", b"16000000", b"1"]),
        words(&[b"BITFIELD", b"field", b"SET", b"u8", b"16000000", b"1"]),
        words(&[b"FUNCTION", b"RESTORE", &libraries]),
        words(&[b"FUNCTION", b"LOAD", library("loaded", &format!("return '{long}'")).as_bytes()]),
        words(&[b"SCRIPT", b"LOAD", format!("return '{long}'").as_bytes()]),
        script(&format!("{HOLDS_MUCH} redis.call('SET', 'held', #all)")),
        script(
            "redis.call('MSET', 'a', ('a'):rep(600), 'b', ('a'):rep(600)) redis.call('SET', 'lcs', redis.call('LCS', 'a', 'b'))",
        ),
    ]
}

/// The node's keys, functions and loaded scripts.
fn contents(h: &mut Harness) -> [String; 3] {
    h.client = h.connect();
    h.run("CONFIG SET maxmemory 0");
    ["DEBUG DIGEST", "FUNCTION LIST", "SCRIPT LIST"].map(|line| h.run(line))
}

fn with_low_limits() -> Harness {
    let mut h = Harness::new();
    h.engine.driver.memory_used = || 10_000_000;
    assert_eq!(h.run(LOW_LIMITS), "+OK\r\n");
    h
}

/// Requires that a node with low limits has the same contents after `repeat` as one that ran the commands for a client.
fn assert_repeats(repeat: impl Fn(&mut Harness, &Words)) {
    let (mut first, mut second) = (Harness::new(), with_low_limits());
    for command in large_commands() {
        assert_ne!(run(&mut first, &command)[0], b'-', "{}", command[0].escape_ascii());
        repeat(&mut second, &command);
    }
    assert_eq!(contents(&mut second), contents(&mut first));
}

#[test]
fn no_limit_for_clients_applies_to_a_command_from_a_file() {
    assert_repeats(|h, command| {
        h.engine.dataset.loading = Loading::Exclusive;
        let (mut replayer, args) = (h.engine.replayer(), Vec::from_iter(command.iter().map(Vec::as_slice)));
        assert_eq!(h.engine.replay(&mut replayer, &args, h.now_ms), Ok(()), "{}", args[0].escape_ascii());
        h.engine.dataset.loading = Loading::No;
    });
}

#[test]
fn no_limit_for_clients_applies_to_a_command_from_the_master() {
    assert_repeats(|h, command| {
        h.engine.begin(h.client, h.now_ms).unwrap().session().become_master();
        run(h, command);
    });
}

#[test]
fn a_client_is_refused_the_same_commands() {
    let mut h = with_low_limits();
    h.run("CONFIG SET maxmemory 0");
    for command in &large_commands() {
        assert_eq!(run(&mut h, command)[0], b'-', "{}", command[0].escape_ascii());
    }
}
