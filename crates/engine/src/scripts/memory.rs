//! How much memory Lua may use. Its heap does not count towards `maxmemory`, so it needs a limit of its own.
//!
//! A script that has not written can fail without harm, and gets `lua-memory-limit`: by default the room of its command
//! (`room.rs`). A script that has written would leave half of its work behind, so it also gets the memory that
//! the host has left.

use crate::Engine;
use crate::config::Share;

/// The limit of `auto` where a command's room has none, and for the code and the variables that an interpreter keeps.
const USUAL_BYTES: usize = 1 << 30;
/// The least that `auto` gives to a script.
const LEAST_BYTES: usize = 16 << 20;

impl Engine {
    /// The limit of Lua's heap while a script is compiled, in bytes.
    pub(super) fn lua_limit(&self) -> usize {
        self.chosen_lua_limit().unwrap_or(USUAL_BYTES)
    }

    /// The limit of a heap of `held_bytes` in which code begins to run. With `auto` the room comes on top of what the
    /// heap holds, so that other clients' cached scripts take nothing from it.
    pub(super) fn lua_limit_to_run(&self, held_bytes: usize) -> usize {
        self.chosen_lua_limit().unwrap_or_else(|| match self.running.room {
            None | Some(usize::MAX) => USUAL_BYTES,
            Some(room) => room.max(LEAST_BYTES).saturating_add(held_bytes.min(USUAL_BYTES)),
        })
    }

    /// The size up to which the heap of a script that writes may grow, even beyond its limit.
    pub(super) fn lua_limit_to_finish(&self) -> usize {
        match (self.settings.config.maxmemory, self.settings.config.lua_memory_limit) {
            (0, Share::Auto) => usize::MAX,
            // The node does not know how much memory it has, so the operator's limit is the only measure.
            (0, _) => 0,
            _ => self.room_to_finish(),
        }
    }

    /// `lua-memory-limit` in bytes, unless it is `auto`. It does not apply to a script from our master or from a file,
    /// which has run before and must run again.
    fn chosen_lua_limit(&self) -> Option<usize> {
        let config = &self.settings.config;
        let bytes = match config.lua_memory_limit {
            _ if self.running.is_repeating() => 0,
            Share::Auto => return None,
            Share::Bytes(bytes) => bytes,
            Share::Percent(percent) => config.maxmemory.div_ceil(100).saturating_mul(percent),
        };
        Some(if bytes == 0 { usize::MAX } else { bytes as usize })
    }
}

#[cfg(test)]
mod tests {
    use crate::scripts::tests::eval;
    use crate::testing::Harness;

    /// Lua code that holds so many megabytes.
    fn holding(megabytes: usize) -> String {
        format!(
            "local mb, all = ('x'):rep(1e3):rep(1e3), {{}} for i = 1, {megabytes} do all[i] = mb .. i end"
        )
    }

    /// A node that uses 10 of its host's 200 MB.
    fn node(settings: &str) -> Harness {
        let mut h = Harness::new();
        h.engine.driver.memory_used = || 10_000_000;
        h.engine.driver.host_bytes = 200_000_000;
        assert_eq!(h.run(&format!("CONFIG SET {settings}")), "+OK\r\n");
        h
    }

    /// Whether `code` runs to its end. It has to do the same as a script and as a function.
    fn passes(h: &mut Harness, code: &str) -> bool {
        let library = format!("#!lua name=l\nredis.register_function('f', function() {code} return 1 end)");
        h.run_args(h.client, &[b"FUNCTION", b"LOAD", b"REPLACE", library.as_bytes()]);
        let replies = [eval(h, &format!("{code} return 1")), h.run("FCALL f 0")];
        let has_passed = replies[0] == ":1";
        let expected = if has_passed { ":1" } else { "not enough memory" };
        assert!(replies.iter().all(|reply| reply.contains(expected)), "{replies:?}");
        has_passed
    }

    #[test]
    fn lua_has_the_room_of_a_command() {
        // The node can spare 62 MB, of which a command gets half.
        let mut h = node("maxmemory 60000000");
        assert!(passes(&mut h, &holding(20)));
        assert!(!passes(&mut h, &holding(35)));
    }

    #[test]
    fn a_script_that_has_written_may_use_half_of_what_the_host_has_left() {
        for limit in ["auto", "4mb", "5%"] {
            let mut h = node(&format!("maxmemory 60000000 lua-memory-limit {limit}"));
            assert!(passes(&mut h, &format!("redis.call('del', 'k') {}", holding(65))), "{limit}");
            assert!(!passes(&mut h, &format!("redis.call('del', 'k') {}", holding(99))), "{limit}");
            assert!(!passes(&mut h, &format!("redis.call('get', 'k') {}", holding(35))), "{limit}");
        }
    }

    #[test]
    fn without_maxmemory_a_chosen_limit_holds_for_a_script_that_has_written() {
        let mut h = node("lua-memory-limit 4mb");
        assert!(!passes(&mut h, &format!("redis.call('del', 'k') {}", holding(5))));
    }

    #[test]
    fn cached_scripts_take_nothing_from_the_room() {
        let mut h = node("maxmemory 10000000");
        for number in 0..20 {
            let script = format!("return #'{number:02}{}'", "x".repeat(999_998));
            assert_eq!(eval(&mut h, &script), ":1000000");
        }
        assert!(passes(&mut h, &holding(10)));
    }

    #[test]
    fn a_large_argument_leaves_nothing_behind() {
        let mut h = node("lua-memory-limit 2mb");
        let library =
            "#!lua name=big\nredis.register_function('big', function(_, args) return #{args[1] .. 1} end)";
        h.run_args(h.client, &[b"FUNCTION", b"LOAD", library.as_bytes()]);
        let (long, fitting, many) = (vec![b'x'; 5_000_000], vec![b'x'; 600_000], Vec::from_iter(0..100_000));
        let many = Vec::from_iter(many.iter().map(usize::to_string));
        let many = Vec::from_iter(many.iter().map(String::as_bytes));
        let calls: [[&[u8]; 2]; 3] =
            [[b"EVAL", b"return #{ARGV[1] .. 1}"], [b"EVAL", b"return 1"], [b"FCALL", b"big"]];
        for (round, call) in calls.iter().enumerate() {
            for values in [&[&long[..]][..], &[&fitting], &many] {
                h.run_args(h.client, &[&call[..], &[b"0"], values].concat());
                let size = 1_000_000 + round + values[0].len() % 7;
                assert!(passes(&mut h, &format!("local text = ('x'):rep(1e3):rep(500) local size = {size}")));
                assert!(h.engine.scripts.cache.vm_memory() < 300_000);
            }
        }
    }

    #[test]
    fn a_script_whose_arguments_fill_the_heap_fails_before_it_writes() {
        let mut h = node("lua-memory-limit 2mb");
        let script = b"return redis.call('set', 'k', ARGV[1])";
        let reply = h.run_args(h.client, &[b"EVAL", script, b"0", &vec![b'x'; 3_000_000]]);
        assert!(String::from_utf8_lossy(&reply).contains("not enough memory"));
        assert_eq!(h.run("EXISTS k"), ":0\r\n");
    }

    #[test]
    fn memory_that_a_script_has_needed_is_given_back() {
        let mut h = Harness::new();
        eval(&mut h, "local text = 'x' for i = 1, 24 do text = text .. text end");
        assert!(h.engine.scripts.cache.vm_memory() < 500_000, "{}", h.engine.scripts.cache.vm_memory());
    }
}
