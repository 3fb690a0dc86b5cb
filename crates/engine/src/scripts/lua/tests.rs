//! Tests of edge cases of the unsafe Lua wrapper. `tests/run --sanitize` runs them under AddressSanitizer.

use std::ptr::null_mut;

use proptest::prelude::*;

use super::{Heap, Lua};
use crate::config::Share;
use crate::scripts::tests::eval;
use crate::testing::Harness;

proptest! {
    #[test]
    fn blocks_keep_their_bytes_and_are_counted(steps in prop::collection::vec((0..8usize, 0..300usize), 0..200)) {
        let (heap, mut blocks) = (Heap::default(), [(null_mut::<u8>(), 0); 8]);
        for (index, new) in steps.into_iter().chain((0..8).map(|index| (index, 0))) {
            let (block, old) = blocks[index];
            // SAFETY: the block is the heap's, with this size, and was filled.
            unsafe {
                let block = heap.resize(block, old, new);
                assert!((0..old.min(new)).all(|at| block.add(at).read() == index as u8));
                (0..new).for_each(|at| block.add(at).write(index as u8));
                blocks[index] = (block, new);
            }
            assert_eq!(heap.used(), blocks.iter().map(|(_, size)| size).sum::<usize>());
        }
    }

    #[test]
    fn decoders_take_any_bytes(bytes in prop::collection::vec(any::<u8>(), 0..40), text in r#"[\[\]{}",:\\u0-9de.x!<>cisf-]{0,20}"#) {
        let mut h = Harness::new();
        let script = b"for _, data in ipairs(ARGV) do
            pcall(cjson.decode, data) pcall(cmsgpack.unpack, data) pcall(struct.unpack, ARGV[2], data) loadstring(data)
        end return 1";
        assert_eq!(h.run_args(h.client, &[b"EVAL", script, b"0", &bytes, text.as_bytes()]), b":1\r\n");
    }
}

#[test]
#[should_panic = "room was reserved"]
fn a_push_without_room_is_caught() {
    Lua::new().with(usize::MAX, |lua| (0..100).map(|_| lua.push_nil()).sum::<usize>());
}

#[test]
fn the_limit_of_memory_may_strike_anywhere() {
    let script = "local all = {} while true do
        all[#all + 1] = {cjson.decode(cjson.encode({#all, {a = 'b'}})), cmsgpack.unpack(cmsgpack.pack({#all})),
            redis.call('time'), redis.pcall('nothing'), loadstring('return ' .. #all), pcall(error, {})}
    end";
    let mut h = Harness::new();
    for limit in (60_000..64_000).step_by(37) {
        h.engine.settings.config.lua_memory_limit = Share::Bytes(limit);
        let reply = eval(&mut h, script);
        assert!(reply.contains("not enough memory"), "{reply}");
        assert_eq!(eval(&mut h, "return {1}"), "*1 :1");
    }
}

/// Lua seeks a table's length by doubling the size of its array, here 2^19 - 2, and then by halving the gap. A key at
/// each of those places makes the length nearly 2^31.
const UNPACKS_A_SPARSE_TABLE: &str = "local top, keys = 2^31 - 4096, ''
    for i = 1, 12 do keys = keys .. '[' .. top / 2^i .. '] = 1,' end
    for i = 1, 30 do keys = keys .. '[' .. top - math.ceil(top / 2^(i + 1)) .. '] = 1,' end
    local make = loadstring('return {' .. keys .. ('1,'):rep(15 * 2^15) .. '...}')
    local pad = loadstring('local rest = ... return function(...) return rest(' .. ('1,'):rep(127) .. '...) end')
    for _ = 1, 258 do make = pad(make) end
    local sparse = make()
    assert(#sparse > 2^31 - 7000, 'the table is short')
    return unpack(sparse, -7000)";

#[test]
fn full_stacks_and_deep_values_are_errors() {
    let cases = [
        ("local function f() return 1 + f() end f()", "stack overflow"),
        ("local function f() ('a'):gsub('a', f) end f()", "stack overflow"),
        ("local function f() assert(pcall(f)) end f()", "stack overflow"),
        ("local function f() coroutine.wrap(f)() end f()", "stack overflow"),
        ("return unpack({}, 0, 2^31 - 1)", "too many results"),
        ("return unpack({1}, -2^31)", "too many results"),
        (UNPACKS_A_SPARSE_TABLE, "too many results"),
        ("return cmsgpack.unpack(('\\1'):rep(9000))", "too many return values"),
        ("return cmsgpack.unpack(('\\145'):rep(9000))", "stack overflow"),
        ("return cmsgpack.unpack('\\129\\192\\1')", "table index is nil"),
        ("return struct.unpack(('b'):rep(9000), ('1'):rep(9000))", "too many results"),
        ("cjson.decode_max_depth(2^30) cjson.decode(('['):rep(1e5))", "too many nested"),
        ("cjson.encode_max_depth(2^30) local t = {} t.t = t cjson.encode(t)", "excessive nesting"),
        ("local t = {} t.map = {t} return t", "reached lua stack limit"),
        ("return ('a'):rep(3e5):match(('a?'):rep(3e5))", "pattern too complex"),
        ("assert(loadstring(('('):rep(1e4)))", "too many syntax levels"),
        ("assert(loadstring(string.dump(function() end)))", "only source text"),
        ("return select('#', pcall(unpack, {}, 1, 7990))", ":7991"),
        ("return select('#', pcall(type, unpack({}, 1, 7990)))", ":2"),
    ];
    let run = move || {
        let mut h = Harness::new();
        for (script, expected) in cases {
            let reply = eval(&mut h, script);
            assert!(reply.contains(expected), "{script}: {reply}");
        }
    };
    std::thread::Builder::new().stack_size(crate::scripts::STACK_BYTES).spawn(run).unwrap().join().unwrap();
}

#[test]
fn the_limit_of_memory_may_strike_at_the_arguments_of_a_coroutine() {
    let resumes = [
        "all[i] = coroutine.wrap(wait) all[i](unpack(batch))",
        "all[i] = coroutine.create(wait) assert(coroutine.resume(all[i], unpack(batch)))",
        "all[i] = coroutine.wrap(wait) all[i]() all[i](unpack(batch))",
        "all[i] = coroutine.wrap(wait) assert(pcall(all[i], unpack(batch)))",
    ];
    let mut h = Harness::new();
    for (resume, limit) in resumes.iter().flat_map(|resume| (0..8).map(move |n| (resume, 200_000 + 997 * n)))
    {
        h.engine.settings.config.lua_memory_limit = Share::Bytes(limit);
        let script = format!(
            "local batch, all = {{}}, {{}} for i = 1, 200 do batch[i] = i end
            local function wait() coroutine.yield() coroutine.yield() end
            for i = 1, 1e9 do {resume} end"
        );
        let reply = eval(&mut h, &script);
        assert!(reply.contains("not enough memory"), "{resume}: {reply}");
    }
    let passes = "local co = coroutine.wrap(function(a, b) return coroutine.yield(a + b) end)
        return {co(1, 2), co(4), select(2, coroutine.resume(coroutine.create(function(a) return a end), 5))}";
    assert_eq!(eval(&mut h, passes), "*3 :3 :4 :5");
    assert!(eval(&mut h, "coroutine.resume()").contains("coroutine expected"));
    assert!(eval(&mut h, "coroutine.wrap(1)").contains("Lua function expected"));
}

/// The strings differ only in a counter that Lua's own hash would not read, so they would share one chain. The order is
/// that of Redis 7.2.
#[test]
fn similar_strings_have_the_hashes_that_redis_gives_them() {
    let script = "local t, order = {}, ''
        for i = 1, 16 do t[('%02d'):format(i) .. ('x'):rep(400)] = i end
        for _, i in pairs(t) do order = order .. ' ' .. i end
        return {ok = order}";
    assert_eq!(eval(&mut Harness::new(), script), "+ 16 15 14 13 10 9 12 11 1 2 8 7 6 5 4 3");
}

/// Redis accepts such a text. But a replica of release 0.5 could not compile it, and would leave its in-sync set.
#[test]
fn a_long_string_may_not_hold_opening_brackets() {
    assert!(eval(&mut Harness::new(), "return [[a[[b]]").contains("nesting of [[...]] is deprecated"));
}

#[test]
fn a_string_is_there_once_while_the_collector_runs() {
    let script = "local kept, tail = {}, ('x'):rep(100)
        for i = 1, 20000 do
            local text = (i % 3000) .. tail
            if i % 7 == 0 then kept[text] = i % 3000 end
            if i % 50 == 0 then collectgarbage('step') end
        end
        local count = 0
        for text, n in pairs(kept) do
            assert(text == n .. tail and kept[('%d%s'):format(n, tail)] == n)
            count = count + 1
        end
        return count";
    assert_eq!(eval(&mut Harness::new(), script), ":2857");
}

#[test]
fn coroutines_that_nest_too_deeply_in_a_full_heap_are_an_error() {
    let script = "local all, rest = {}, {}
        for i = 1, 300 do
            all[i] = coroutine.create(function() coroutine.yield() coroutine.resume(all[i + 1]) end)
            coroutine.resume(all[i])
        end
        for i = 1, 2000 do rest[i] = false end
        local list
        local function fill() while true do list = {list} end end
        local function top_up() for i = 1, 2000 do rest[i] = i .. '' end end
        collectgarbage() collectgarbage('stop')
        pcall(fill) pcall(top_up)
        coroutine.resume(all[1])
        return 1";
    let run = move || {
        let mut h = Harness::new();
        h.engine.settings.config.lua_memory_limit = Share::Bytes(1_000_000);
        assert_eq!(eval(&mut h, script), ":1");
    };
    let thread = std::thread::Builder::new().stack_size(crate::scripts::STACK_BYTES);
    thread.spawn(run).unwrap().join().unwrap();
}
