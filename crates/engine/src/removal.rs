//! Which commands remove data, so that their reply may be the only trace of it.
//!
//! After a pop, the job exists only in the reply. So the driver does not fail such a reply when the master loses its in-sync
//! set, but keeps it until the fate of the write is known (rule 12 of `redoubt-insync`).
//!
//! Workers also take jobs in two steps: they read, and then remove what they have read, with LTRIM or ZREM. The reply to the
//! removal tells them that the job is theirs. So every command counts whose key spec says that it deletes data, whatever it
//! returns. A script or a transaction counts if one of its commands does.

use redoubt_wire::commands::keys::KeyFlags;

use crate::commands::args::is;
use crate::commands::spec::CommandSpec;
use crate::execute::Caller;
use crate::session::Session;

/// The calls of a command that remove data, if they change anything.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Removes {
    Never,
    Always,
    /// DEL and UNLINK, within a script or a transaction that may have read the key. Alone they are safe to repeat.
    WhenNested,
    /// SET, if it returns the value that it replaces.
    WithGet,
}

impl Removes {
    pub(crate) fn of(spec: &CommandSpec) -> Removes {
        let has = |flag| spec.key_specs.iter().any(|keys| keys.flags.has(flag));
        match spec.name {
            "set" => Removes::WithGet,
            // A consumer group hands each entry out once, and with NOACK keeps no note of that.
            "getset" | "xreadgroup" | "xclaim" | "xautoclaim" => Removes::Always,
            _ if has(KeyFlags::RM) => Removes::WhenNested,
            _ if has(KeyFlags::DELETE) => Removes::Always,
            _ => Removes::Never,
        }
    }

    #[inline]
    pub(crate) fn applies_to(self, args: &[&[u8]], caller: Caller) -> bool {
        match self {
            Removes::Never => false,
            Removes::Always => true,
            Removes::WhenNested => caller != Caller::Client,
            Removes::WithGet => args.iter().skip(3).any(|arg| is(arg, "get")),
        }
    }
}

impl Session {
    /// The offset after the client's last command, once, if that command has removed data while replies wait for changes.
    #[inline]
    pub fn take_removal(&mut self) -> Option<u64> {
        std::mem::take(&mut self.has_removed).then_some(self.write_offset)
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::Harness;

    /// Whether the last of `lines` counts as a removal, on a master with some data of each type.
    fn removes(lines: &[&str]) -> bool {
        let mut h = Harness::new();
        h.engine.effects.set_wanted(true);
        h.engine.changes.settle(0, true);
        for line in ["SET k v", "RPUSH l a b", "SADD s a", "ZADD z 1 a", "HSET h f v", "XADD x * f v"] {
            h.run(line);
        }
        h.run("XGROUP CREATE x g 0");
        for line in lines {
            h.engine.changes.settle(h.engine.effects.offset(), true);
            assert!(!h.run(line).starts_with('-'), "{line}");
        }
        let offset = h.engine.effects.offset();
        let client = h.client;
        let removal = h.engine.clients.sessions.get_mut(client).expect("it is connected").take_removal();
        assert!(removal.is_none_or(|end| end == offset), "{lines:?}");
        removal.is_some()
    }

    #[test]
    fn every_way_to_take_a_job_counts() {
        for line in [
            "LPOP l",
            "BRPOP l 1",
            "LMPOP 1 l LEFT",
            "BLMOVE l other LEFT RIGHT 1",
            "LTRIM l 1 -1",
            "SPOP s",
            "BZPOPMIN z 1",
            "ZMPOP 1 z MIN",
            "ZREM z a",
            "GETDEL k",
            "GETSET k w",
            "SET k w GET",
            "HGETDEL h FIELDS 1 f",
            "XREADGROUP GROUP g c NOACK STREAMS x >",
            r#"EVAL "return redis.call('RPOP', 'l')" 0"#,
            r#"EVAL "local all = redis.call('LRANGE', 'l', 0, -1) redis.call('DEL', 'l') return all" 0"#,
        ] {
            assert!(removes(&[line]), "{line}");
        }
        assert!(removes(&["MULTI", "GET k", "UNLINK k", "EXEC"]));
    }

    #[test]
    fn other_writes_and_pops_that_find_nothing_do_not_count() {
        let script = r#"EVAL "return redis.call('INCR', 'n')" 0"#;
        for line in ["SET k get", "INCR n", "RPUSH l c", "DEL k", "LPOP missing", "ZREM z b", "GET k", script]
        {
            assert!(!removes(&[line]), "{line}");
        }
    }
}
