//! Protects a key whose read was refused for lack of room, until its client has seen that.
//!
//! A server cannot see where a pipeline ends: the `LTRIM` behind a refused `LRANGE` may arrive in a later packet. So for a
//! while that client may only add to the key, or pop from it. The same command on the same key ends this when it succeeds,
//! as when the client reads again in smaller parts.

use redoubt_wire::commands::keys::KeyFlags;
use xxhash_rust::xxh3::xxh3_64;

use crate::commands::Command;
use crate::commands::spec::Flags;

/// The time for which a pipeline may still be on its way, with some lost packets.
const PROTECTION_MS: i64 = 10_000;

/// The first key of a client's last refused command.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Unread {
    command: usize,
    key_hash: u64,
    until_ms: i64,
}

impl Unread {
    pub fn of(command: &Command, args: &[&[u8]], now_ms: i64) -> Option<Unread> {
        let key = args[command.spec.keys_of(args)?.first()?.position];
        Some(Unread { command: command.index, key_hash: xxh3_64(key), until_ms: now_ms + PROTECTION_MS })
    }

    /// Whether this call might destroy what was not read.
    #[cold]
    pub fn forbids(&self, command: &Command, args: &[&[u8]], now_ms: i64) -> bool {
        if now_ms >= self.until_ms || !command.has(Flags::WRITE) {
            return false;
        }
        command.spec.keys_of(args).into_iter().flatten().any(|key| {
            let is_harmless = key.flags.has(KeyFlags::RO)
                || key.flags.has(KeyFlags::INSERT)
                || key.flags.has(KeyFlags::ACCESS.with(KeyFlags::DELETE));
            !is_harmless && xxh3_64(args[key.position]) == self.key_hash
        })
    }

    /// Whether the protection is over after this call has succeeded.
    #[cold]
    pub fn ends_with(&self, command: &Command, args: &[&[u8]], now_ms: i64) -> bool {
        let is_same = |other: Unread| other.key_hash == self.key_hash;
        now_ms >= self.until_ms
            || command.index == self.command && Unread::of(command, args, now_ms).is_some_and(is_same)
    }
}
