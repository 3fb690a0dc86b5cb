//! Tests for the published faults of Lua 5.1 and of Redis's scripting, which SECURITY.md lists.

use std::cell::Cell;
use std::sync::Arc;

use redoubt_wire::log::Level;

use super::Lua;
use crate::Engine;
use crate::scripts::Outside;
use crate::scripts::run::Family;
use crate::scripts::tests::eval;
use crate::session::ClientId;
use crate::testing::Harness;

/// Requires that the reply to each script contains the text beside it.
fn assert_replies(cases: &[(&str, &str)]) {
    let mut h = Harness::new();
    for (script, expected) in cases {
        let reply = eval(&mut h, script);
        assert!(reply.contains(expected), "{script}: {reply}");
    }
}

/// CVE-2014-5461. The stack of a new coroutine is short, so the missing parameters do not fit into it.
#[test]
fn a_vararg_function_has_stack_for_its_missing_parameters() {
    let script = "local names = 'p0'
        for count = 1, 190 do
            names = names .. ', p' .. count
            local f = loadstring('return function(' .. names .. ', ...) return p0, p' .. count .. ', ... end')()
            local first, last = coroutine.wrap(f)(count)
            assert(first == count and last == nil)
        end
        collectgarbage()
        return 1";
    assert_replies(&[(script, ":1")]);
}

/// CVE-2025-46817. `full_stacks_and_deep_values_are_errors` has the ranges that are too wide.
#[test]
fn unpack_reaches_the_lowest_and_the_highest_index() {
    assert_replies(&[
        ("return {unpack({7, [-2^31] = 1, [1 - 2^31] = 2}, -2^31, 1 - 2^31)}", "*2 :1 :2"),
        ("return {unpack({7, [2^31 - 2] = 1, [2^31 - 1] = 2}, 2^31 - 2, 2^31 - 1)}", "*2 :1 :2"),
        ("return unpack({}, -2^31, 2^31 - 1)", "too many results"),
    ]);
}

/// CVE-2025-49844. Lua's own `load` asks again after an empty first piece, and its reader can collect. Scripts get another
/// `load`, so this test opens a bare interpreter.
#[test]
fn the_name_of_a_chunk_outlives_a_collection_in_the_parser() {
    use redoubt_lua as ffi;
    let script = c"local calls, others = 0, {}
        local chunk = load(function()
            calls = calls + 1
            if calls == 2 then
                collectgarbage()
                for i = 1, 200 do others[i] = ('=%06d'):format(i) end
            end
            return ({[2] = 'error(\"here\")'})[calls]
        end)
        return select(2, pcall(chunk))";
    // SAFETY: the state is used only here, and the result is a string that is read before the state is closed.
    let error = unsafe {
        let state = ffi::luaL_newstate();
        for open in [ffi::luaopen_base, ffi::luaopen_string] {
            ffi::lua_pushcfunction(state, open);
            ffi::lua_call(state, 0, 0);
        }
        assert_eq!((ffi::luaL_loadstring(state, script.as_ptr()), ffi::lua_pcall(state, 0, 1, 0)), (0, 0));
        let error = std::ffi::CStr::from_ptr(ffi::lua_tostring(state, -1)).to_owned();
        ffi::lua_close(state);
        error
    };
    assert_eq!(error, c"(load):1: here");
}

/// CVE-2025-46819.
#[test]
fn a_source_that_the_lexer_cannot_count_is_refused() {
    let source = vec![0; (1 << 29) + 1];
    let refusal = Lua::new().with(usize::MAX, |lua| lua.compile(&source, b"long")).unwrap_err();
    assert!(refusal.contains("at most 512 MB"), "{refusal}");
    assert_replies(&[(
        "local bar = ('='):rep(1e5) return loadstring('return [' .. bar .. '[x]' .. bar .. ']')()",
        "$1 x",
    )]);
}

/// Bug 5.3.4-7 of lua.org. The table gets an array for 1 to 4, and then finds no memory for a longer hash part.
#[test]
fn a_table_that_cannot_grow_keeps_its_elements() {
    let script = "local t = {}
        for i = 1, 1021 do t['field' .. i] = i end
        t[3] = 3 t[2] = 2 t[1] = 1
        collectgarbage()
        local ballast = {}
        local function fill() while collectgarbage('count') < 960 do ballast = {ballast} end end
        fill()
        assert(not pcall(rawset, t, 4, 4), 'the table has grown')
        return {t[1] or 0, t[2] or 0, t[3] or 0}";
    let mut h = Harness::new();
    h.run("CONFIG SET lua-memory-limit 1000000");
    assert_eq!(eval(&mut h, script), "*3 :1 :2 :3");
}

/// Bug 5.1.5-2 of lua.org.
#[test]
fn load_does_not_read_beyond_the_end() {
    assert_replies(&[("local calls = 0 load(function() calls = calls + 1 end) return calls", ":1")]);
}

/// CVE-2015-8080, CVE-2020-14147, CVE-2018-11218, CVE-2018-11219, CVE-2022-24834 and CVE-2024-31449.
#[test]
fn the_libraries_check_sizes_and_offsets() {
    assert_replies(&[
        ("return struct.pack('i4294967297', 1)", "integral size overflow"),
        ("return struct.unpack('c2147483647', 'abc', 2)", "data string too short"),
        ("return struct.unpack('b', 'abc', -5)", "offset must be 1 or greater"),
        ("return struct.unpack('b', 'abc', 2^31 + 1)", "data string too short"),
        ("local t = {} for i = 1, 7000 do t[i] = 1 end return #cmsgpack.pack(unpack(t))", ":7000"),
        ("return cmsgpack.unpack('\\219\\255\\255\\255\\255abc')", "Missing bytes"),
        ("return cmsgpack.unpack('\\221\\255\\255\\255\\255\\1')", "Missing bytes"),
        ("return #cjson.encode(('\\0'):rep(1e5))", ":600002"),
        ("return bit.tohex(255, -2^31)", "000000FF"),
    ]);
}

/// CVE-2025-46818 and CVE-2024-46981. `no_script_changes_what_the_next_one_sees` has the tables.
#[test]
fn only_tables_get_metatables_and_no_script_leaves_a_finalizer() {
    assert_replies(&[
        ("setmetatable(cjson.null, {})", "table expected"),
        ("setmetatable('', {})", "table expected"),
        ("return getmetatable(cjson.null) or getmetatable(1) or getmetatable(type) or 'none'", "none"),
        ("newproxy(true)", "nonexistent global variable"),
        ("local ran = 0 setmetatable({}, {__gc = function() ran = 1 end}) collectgarbage() return ran", ":0"),
    ]);
}

/// CVE-2025-67733.
#[test]
fn a_script_cannot_put_a_second_reply_into_a_line() {
    let mut h = Harness::new();
    for script in [
        "error(ARGV[1])",
        "error({err = ARGV[1]})",
        "return redis.error_reply(ARGV[1])",
        "return redis.status_reply(ARGV[1])",
        "return redis.call('config', ARGV[1])",
        "return _G[ARGV[1]]",
    ] {
        let reply = h.run_args(h.client, &[b"EVAL", script.as_bytes(), b"0", b"ERR one\r\n+two"]);
        let breaks = reply.iter().filter(|byte| matches!(byte, b'\r' | b'\n'));
        assert_eq!(breaks.count(), 2, "{script}: {}", reply.escape_ascii());
    }
}

/// Another client, which answers the first BUSY with SCRIPT KILL.
#[derive(Debug)]
struct Killer;

impl Outside for Killer {
    fn lend(&self, engine: &mut Engine) {
        engine.scripts.busy.as_mut().expect("the script is busy").kill(Family::Scripts).unwrap();
    }

    fn start_debugger(&self, _: ClientId) -> std::io::Result<()> {
        Err(std::io::ErrorKind::Unsupported.into())
    }

    fn log(&self, _: Level, _: &str) {}

    fn sleep(&self, _: u64) {}
}

/// Each of these would run for minutes or longer within one function of C, or in coroutines that are each short.
#[test]
fn a_script_can_be_killed_wherever_it_spends_its_time() {
    thread_local!(static NOW_NS: Cell<u64> = const { Cell::new(0) });
    let mut h = Harness::new();
    h.run("CONFIG SET busy-reply-threshold 2000");
    h.engine.scripts.outside = Some(Arc::new(Killer));
    // Each look at the clock takes a millisecond.
    h.engine.driver.ticks = || NOW_NS.replace(NOW_NS.get() + 1_000_000);
    let doubled = "local a = 'a' for i = 1, 23 do a = a .. a end";
    for script in [
        "return ('a' .. (' '):rep(300000) .. 'b'):match('^%s*(.-)%s*$')",
        "return ('a'):rep(40):gsub(('a?'):rep(40) .. ('a'):rep(41), '')",
        "for _ in ('('):rep(500000):gmatch('%b()') do end",
        "return a:find('(a*)%1b')",
        "return a:find(a:sub(#a / 2) .. 'b', 1, true)",
        "return a:gsub('', ('%0'):rep(100000))",
        "return (''):rep(2^31 - 1) .. (''):rep(2^31 - 1)",
        "table.insert({}, 2 - 2^31, 1)",
        "local function walk(depth) for _ = 1, depth > 0 and 50 or 0 do coroutine.wrap(walk)(depth - 1) end end walk(9)",
        "local function walk(depth) for _ = 1, depth > 0 and 50 or 0 do \
         coroutine.resume(coroutine.create(walk), depth - 1) end end walk(9)",
    ] {
        let reply = eval(&mut h, &format!("{doubled} {script}"));
        assert!(reply.contains("Script killed by user"), "{script}: {reply:.200}");
    }
    assert_eq!(eval(&mut h, "return (' a '):match('^%s*(.-)%s*$')"), "$1 a");
}

/// CVE-2026-125947.
#[test]
fn no_script_makes_its_node_a_replica() {
    assert_replies(&[("return redis.call('cluster', 'replicate', 'x')", "not allowed from script")]);
}

#[test]
fn neither_a_first_line_nor_the_metatable_of_an_error_escapes_its_reply() {
    assert_replies(&[
        ("#!lua \"a\\r\\n+OK\"\nreturn 1", "-ERR Unknown lua shebang option: a  +OK"),
        ("error(setmetatable({}, {__index = function() error('inner') end}))", "-ERR unknown error"),
    ]);
}

#[test]
fn no_text_shows_an_address() {
    assert_replies(&[
        ("return tostring({})", "table: <opaque>"),
        ("return tostring(redis.call)", "function: <opaque>"),
        ("return tostring(coroutine.create(function() end))", "thread: <opaque>"),
        ("return tostring(cjson.null)", "userdata: (nil)"),
        ("return tostring(setmetatable({}, {__tostring = function() return 'own' end}))", "own"),
    ]);
}
