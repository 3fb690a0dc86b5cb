//! The flags that a script declares in its first line (`#!lua flags=no-writes`) or in `redis.register_function`.

use redoubt_wire::{bits, quoting};

use crate::Engine;
use crate::commands::Command;
use crate::commands::spec::Flags;
use crate::error::CommandError;

bits! {
    /// The flags of a script or a function.
    pub struct ScriptFlags(u8) {
        /// The script only reads.
        NO_WRITES = 0,
        /// The script may write although `maxmemory` is reached.
        ALLOW_OOM = 1,
        /// The script may run on a replica that serves no stale data and has lost its master.
        ALLOW_STALE = 2,
        /// The script does not run in a cluster.
        NO_CLUSTER = 3,
        /// The script's keys may lie in several slots.
        ALLOW_CROSS_SLOT_KEYS = 4,
        /// The script has no first line with flags: each of its commands is checked when it is called.
        UNDECLARED = 5,
    }
}

const NAMES: [(&str, ScriptFlags); 5] = [
    ("no-writes", ScriptFlags::NO_WRITES),
    ("allow-oom", ScriptFlags::ALLOW_OOM),
    ("allow-stale", ScriptFlags::ALLOW_STALE),
    ("no-cluster", ScriptFlags::NO_CLUSTER),
    ("allow-cross-slot-keys", ScriptFlags::ALLOW_CROSS_SLOT_KEYS),
];

impl ScriptFlags {
    /// The script flag with this name.
    pub fn named(name: &[u8]) -> Option<ScriptFlags> {
        NAMES.iter().find(|(known, _)| known.as_bytes() == name).map(|(_, flag)| *flag)
    }

    /// The names of the flags that are set.
    pub fn names(self) -> impl Iterator<Item = &'static str> {
        NAMES.into_iter().filter(move |(_, flag)| self.has(*flag)).map(|(name, _)| name)
    }

    /// The flags of EVAL's script, and its code.
    pub fn of_script(body: &[u8]) -> Result<(ScriptFlags, &[u8]), CommandError> {
        if !body.starts_with(b"#!") {
            return Ok((ScriptFlags::UNDECLARED, body));
        }
        let (words, code) = shebang(body).ok_or_else(|| CommandError::new("ERR Invalid script shebang"))?;
        let wrong = |what, word: &str| CommandError::new(format!("ERR {what}: {word}"));
        if words[0] != "#!lua" {
            return Err(wrong("Unexpected engine in script shebang", &words[0]));
        }
        let mut flags = ScriptFlags::NONE;
        for option in &words[1..] {
            let names =
                option.strip_prefix("flags=").ok_or_else(|| wrong("Unknown lua shebang option", option))?;
            for name in names.split_terminator(',') {
                let flag = ScriptFlags::named(name.as_bytes());
                flags = flags.with(flag.ok_or_else(|| wrong("Unexpected flag in script shebang", name))?);
            }
        }
        Ok((flags, code))
    }
}

/// Splits a script that begins with `#!` into the words of its first line and the rest. The rest begins with the line's
/// end, so lines keep their numbers.
pub(super) fn shebang(text: &[u8]) -> Option<(Vec<String>, &[u8])> {
    let (line, code) = text.split_at(memchr::memchr(b'\n', text)?);
    let words = quoting::split(line).ok()?;
    Some((words.iter().map(|word| String::from_utf8_lossy(word).into_owned()).collect(), code))
}

impl Command {
    /// Whether the command is one of the forms of EVAL and FCALL.
    #[inline]
    pub fn runs_script(&self) -> bool {
        self.has(Flags::NO_MANDATORY_KEYS.with(Flags::NOSCRIPT))
    }
}

impl Engine {
    /// The flags by which the gates judge a call. A script that declares flags is a command with these flags.
    #[inline]
    pub(crate) fn flags_of_call(&self, command: &Command, args: &[&[u8]]) -> Flags {
        let declared = if command.runs_script() { self.declared_flags(command, args[1]) } else { None };
        declared.unwrap_or(command.spec.flags)
    }

    #[inline(never)]
    fn declared_flags(&self, command: &Command, named: &[u8]) -> Option<Flags> {
        let own = match command.spec.name {
            "eval" | "eval_ro" => ScriptFlags::of_script(named).ok()?.0,
            "evalsha" | "evalsha_ro" => self.scripts.cache.flags_of(named)?,
            _ => self.scripts.libraries.function(named)?.code.flags,
        };
        let when = |holds: bool, flag: Flags| if holds { flag } else { Flags::NONE };
        let writes = !own.has(ScriptFlags::NO_WRITES);
        (!own.has(ScriptFlags::UNDECLARED)).then(|| {
            (command.spec.flags.and(Flags::READONLY))
                .with(when(writes, Flags::WRITE))
                .with(when(writes && !own.has(ScriptFlags::ALLOW_OOM), Flags::DENYOOM))
                .with(when(own.has(ScriptFlags::ALLOW_STALE), Flags::STALE))
        })
    }
}
