//! Protects the keys whose read was refused for lack of room, until their client has seen that.
//!
//! A server cannot see where a pipeline ends: the `LTRIM` behind a refused `LRANGE` may arrive in a later packet. So for a
//! while that client may not delete, trim or overwrite such a key. A read of the key that succeeds ends this, as when the
//! client reads again in smaller parts.

use std::collections::HashSet;

use redoubt_wire::commands::keys::{KeyFlags, KeyRef};
use xxhash_rust::xxh3::xxh3_64;

use crate::commands::Command;
use crate::commands::spec::{Flags, Group};

/// The time for which a pipeline may still be on its way, with some lost packets.
const PROTECTION_MS: i64 = 10_000;
/// The most keys that are protected for one client.
const MOST_KEYS: usize = 1 << 16;

/// The keys that a client's refused commands were to read.
#[derive(Clone, Debug, Default)]
pub(crate) struct Unread {
    hashes: HashSet<u64>,
    until_ms: i64,
}

impl Unread {
    /// The hashes of the keys whose data a call returns or copies.
    pub fn read_by(command: &Command, args: &[&[u8]]) -> Vec<u64> {
        let keys = command.spec.keys_of(args).into_iter().flatten();
        keys.filter(|key| key.flags.has(KeyFlags::ACCESS)).map(|key| xxh3_64(args[key.position])).collect()
    }

    #[cold]
    pub fn add(&mut self, hashes: Vec<u64>, now_ms: i64) {
        if self.is_over(now_ms) {
            self.hashes.clear();
        }
        self.hashes.extend(hashes.into_iter().take(MOST_KEYS - self.hashes.len()));
        self.until_ms = now_ms + PROTECTION_MS;
    }

    pub fn is_over(&self, now_ms: i64) -> bool {
        now_ms >= self.until_ms || self.hashes.is_empty()
    }

    /// Whether this call might destroy what was not read.
    #[cold]
    pub fn forbids(&self, command: &Command, args: &[&[u8]], now_ms: i64) -> bool {
        if self.is_over(now_ms) || !command.has(Flags::WRITE) {
            return false;
        }
        let mut keys = command.spec.keys_of(args).into_iter().flatten();
        keys.any(|key| destroys(command, key) && self.hashes.contains(&xxh3_64(args[key.position])))
    }

    /// Ends the protection of the keys that a successful call has read.
    #[cold]
    pub fn note_success(&mut self, command: &Command, args: &[&[u8]]) {
        if command.has(Flags::READONLY) {
            Unread::read_by(command, args).iter().for_each(|hash| _ = self.hashes.remove(hash));
        }
    }
}

/// Whether a call may drop data of the key without returning them. The commands for any type that update a key set its expiry.
fn destroys(command: &Command, KeyRef { flags, .. }: KeyRef) -> bool {
    let drops = flags.has(KeyFlags::OW) || flags.has(KeyFlags::RM) || flags.has(KeyFlags::DELETE);
    let may_expire = flags.has(KeyFlags::UPDATE) && command.spec.docs.group == Group::Generic;
    (drops || may_expire) && !flags.has(KeyFlags::ACCESS)
}
