//! Tests of scripts through commands: sandbox, effects, gates, the cache, libraries. The lab compares results with
//! Redis's.

use redoubt_replication::stream::Audience;

use crate::request::Output;
use crate::testing::Harness;

fn run(h: &mut Harness, words: &[&str]) -> String {
    let args: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
    String::from_utf8_lossy(&h.run_args(h.client, &args)).trim_end().replace("\r\n", " ")
}

/// The reply to a script, with blanks for its line ends.
pub(super) fn eval(h: &mut Harness, script: &str) -> String {
    run(h, &["EVAL", script, "0"])
}

/// The arguments of encoded commands, as text.
fn words(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes)
        .lines()
        .filter(|line| !line.starts_with(['*', '$']))
        .collect::<Vec<_>>()
        .join(" ")
}

fn library(name: &str, function: &str, result: u8) -> String {
    format!("#!lua name={name}\nredis.register_function('{function}', function() return {result} end)")
}

#[test]
fn no_script_changes_what_the_next_one_sees() {
    let mut h = Harness::new();
    for script in [
        "x = 1",
        "redis.call = nil",
        "rawset(_G, 'redis', 1)",
        "rawget(_G, 'string').len = nil",
        "table.insert(math, 1)",
        "setmetatable(cjson, nil)",
        "getmetatable('').__index = nil",
        "select(2, pairs(redis)).call = nil",
        "getfenv(0).x = 1",
        "getfenv(type).x = 1",
        "setfenv(0, {})",
        "setfenv(2^32, {})",
        "loadstring('x = 1')()",
        "coroutine.wrap(function() getfenv(0).x = 1 end)()",
    ] {
        let reply = eval(&mut h, script);
        assert!(reply.contains("Attempt to modify a readonly table"), "{script}: {reply}");
    }
    for _ in 0..2 {
        let script =
            "collectgarbage('stop') return {collectgarbage('setpause', 1), collectgarbage('setstepmul', 1)}";
        assert_eq!(eval(&mut h, script), "*2 :200 :200");
    }
    for name in ["io", "debug", "require", "package", "newproxy", "dofile", "loadfile", "print"] {
        assert!(eval(&mut h, &format!("return {name}")).contains("nonexistent global variable"), "{name}");
    }
}

#[test]
fn os_has_only_a_clock_and_libraries_can_read_valkeys_constants() {
    let mut h = Harness::new();
    let script = "local n = 0 for _ in pairs(os) do n = n + 1 end return {n, math.floor(os.clock())}";
    assert_eq!(eval(&mut h, script), "*2 :1 :0");
    let code = "#!lua name=l\\nlocal v = server.SERVER_NAME .. server.VALKEY_VERSION .. server.VALKEY_VERSION_NUM \
                server.register_function('f', function() return v end)";
    h.run(&format!("FUNCTION LOAD \"{code}\""));
    assert_eq!(h.run("FCALL f 0"), "$18\r\nredoubt9.1.0590080\r\n");
}

#[test]
fn the_effects_of_a_script_are_one_unit_also_if_it_fails() {
    let mut h = Harness::new();
    h.engine.effects.set_wanted(true);
    let reply =
        eval(&mut h, "redis.call('set', 'a', 1) redis.call('select', 2) redis.call('incr', 'b') error('no')");
    assert!(reply.starts_with("-ERR user_script:1: no script: "), "{reply}");
    assert_eq!(words(h.engine.effects.bytes()), "MULTI SELECT 0 set a 1 SELECT 2 incr b EXEC");
    assert_eq!((h.session().db, h.session().write_offset), (0, h.engine.effects.offset()));
}

#[test]
fn set_repl_chooses_who_gets_a_write_but_not_who_gets_an_expiry() {
    let mut h = Harness::new();
    h.run("SET old 1 PX 1");
    h.now_ms += 5;
    h.engine.effects.set_wanted(true);
    eval(
        &mut h,
        "for to = 2, 0, -1 do redis.set_repl(to) redis.call('incr', to) end redis.call('get', 'old')",
    );
    h.run("incr later");
    let without = |audience| {
        let (effects, mut start, mut bytes) = (&h.engine.effects, 0, Vec::new());
        for stretch in effects.parts() {
            if stretch.part.audience != audience {
                bytes.extend(&effects.bytes()[start..stretch.end]);
            }
            start = stretch.end;
        }
        words(&bytes).replace("SELECT 0 ", "")
    };
    assert_eq!(without(Audience::File), "incr 2 DEL old incr later");
    assert_eq!(without(Audience::Replicas), "incr 1 DEL old incr later");
}

#[test]
fn a_script_that_has_written_is_not_stopped_by_maxmemory() {
    let mut h = Harness::new();
    h.engine.driver.memory_used = || 1 << 30;
    h.run("CONFIG SET maxmemory 1");
    assert!(eval(&mut h, "return redis.call('set', 'k', 1)").starts_with("-OOM "));
    assert!(eval(&mut h, "#!lua\nreturn 1").starts_with("-OOM "));
    assert_eq!(eval(&mut h, "#!lua flags=allow-oom\nreturn redis.call('set', 'k', 1)"), "+OK");
    assert_eq!(eval(&mut h, "redis.call('del', 'k') return redis.call('set', 'k', 1)"), "+OK");
}

#[test]
fn what_rust_builds_for_a_script_is_limited_too() {
    let mut h = Harness::new();
    h.run("CONFIG SET lua-memory-limit 200kb");
    for result in ["t", "cjson.encode(t)", "cmsgpack.pack(t)", "load(function() return ('-'):rep(99) end)"] {
        let reply =
            eval(&mut h, &format!("local t = {{}} for i = 1, 50 do t = {{t, t, t, t}} end return {result}"));
        assert!(reply.contains("not enough memory") && reply.len() < 200, "{result}");
    }
}

#[test]
fn a_script_has_the_rights_of_its_user() {
    let mut h = Harness::new();
    h.run("ACL SETUSER default resetkeys ~mine");
    assert_eq!(
        eval(&mut h, "return {redis.call('incr', 'mine'), redis.acl_check_cmd('incr', 'other')}"),
        "*2 :1 $-1"
    );
    assert!(
        eval(&mut h, "redis.call('incr', 'other')").starts_with("-ERR ACL failure in script: No permissions")
    );
    assert!(run(&mut h, &["ACL", "LOG"]).contains("context $3 lua"));
}

#[test]
fn a_client_caches_the_keys_that_its_script_has_read() {
    let mut h = Harness::new();
    let other = h.connect();
    h.run("HELLO 3");
    h.run("CLIENT TRACKING ON");
    run(&mut h, &["EVAL_RO", "redis.call('get', 'read')", "1", "named"]);
    h.run_as(other, "MSET named 1 read 1");
    let outputs = h.engine.take_outputs();
    assert!(
        matches!(&outputs[..], [Output::Push { bytes, .. }] if words(bytes) == ">2 invalidate read"),
        "{outputs:?}"
    );
}

#[test]
fn scripts_that_nobody_has_loaded_or_uses_are_dropped() {
    let mut h = Harness::new();
    run(&mut h, &["SCRIPT", "LOAD", "return 'loaded'"]);
    for number in 0..10_100 {
        assert_eq!(eval(&mut h, &format!("return {number}")), format!(":{number}"));
        if number == 9000 {
            eval(&mut h, "return 0");
        }
    }
    let is_kept =
        |body: &str| h.engine.scripts.cache.flags_of(&super::cache::sha_of(body.as_bytes())).is_some();
    assert_eq!(
        ["return 'loaded'", "return 0", "return 1", "return 10099"].map(is_kept),
        [true, true, false, true]
    );
}

#[test]
fn one_library_may_have_names_that_differ_in_case_only() {
    let mut h = Harness::new();
    let source = library("a", "f", 1) + " redis.register_function('F', function() return 1 end)";
    assert_eq!(run(&mut h, &["FUNCTION", "LOAD", &source]), "$1 a");
    assert_eq!(h.run("FCALL F 0"), ":1\r\n");
}

#[test]
fn libraries_are_restored_all_or_none() {
    let mut h = Harness::new();
    run(&mut h, &["FUNCTION", "LOAD", &library("a", "f", 1)]);
    run(&mut h, &["FUNCTION", "LOAD", &library("b", "g", 1)]);
    let dump = h.run_args(h.client, &[b"FUNCTION", b"DUMP"]);
    let payload = &dump[memchr::memchr(b'\n', &dump).unwrap() + 1..dump.len() - 2];
    h.run("FUNCTION DELETE b");
    run(&mut h, &["FUNCTION", "LOAD", "REPLACE", &library("a", "f", 2)]);
    run(&mut h, &["FUNCTION", "LOAD", &library("c", "G", 2)]);
    for (policy, reply, result) in [
        ("APPEND", "-ERR Library a already exists", ":2\r\n"),
        ("REPLACE", "-ERR Function g already exists", ":2\r\n"),
        ("FLUSH", "+OK", ":1\r\n"),
    ] {
        assert_eq!(
            words(&h.run_args(h.client, &[b"FUNCTION", b"RESTORE", payload, policy.as_bytes()])),
            reply
        );
        assert_eq!([h.run("FCALL f 0"), h.run("FCALL g 0")], [result; 2]);
    }
}

#[test]
fn the_libraries_of_a_dataset_that_is_loaded_aside_come_with_it() {
    let mut h = Harness::new();
    run(&mut h, &["FUNCTION", "LOAD", &library("a", "f", 1)]);
    h.engine.begin_incoming();
    h.engine.load_library(library("b", "f", 2).as_bytes()).unwrap();
    assert_eq!(h.run("FCALL f 0"), ":1\r\n");
    h.engine.adopt_incoming();
    assert_eq!(h.run("FCALL f 0"), ":2\r\n");
}
