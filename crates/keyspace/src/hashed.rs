//! The key of a command, hashed once.
//!
//! A key's hash is needed to prefetch its object, to route the command in a cluster, and for each lookup of the key. In
//! a cluster it includes the slot's checksum. Handlers pass arguments on as they got them, so a key is recognised by
//! the address of its bytes. They stay there, unchanged, until the batch ends or more requests are parsed.

use redoubt_values::memory::Ahead;

use super::Keyspace;
use super::database::{Layout, slot_of};
use super::table::Hint;

/// A first argument longer than this is more likely a script than a key, and is hashed only on demand.
const LIKELY_KEY_BYTES: usize = 128;

/// The cached hashes of the running and the next commands' keys.
#[derive(Debug, Default)]
pub(super) struct Known {
    /// The first argument of the running command.
    running: Hashed,
    /// The hashed keys of the next commands in the pipeline, the last one first.
    ahead: Vec<Hashed>,
    /// The lookup hint for the last object that was opened without a known hash.
    pub(super) last_opened: Hint,
}

impl Known {
    /// Whether the hash of `key` is cached.
    #[inline(always)]
    pub(super) fn has(&self, key: &[u8]) -> bool {
        self.running.is(key)
    }
}

/// A command's argument with its hash. The default value stands for no argument.
#[derive(Clone, Copy, Debug, Default)]
struct Hashed {
    address: usize,
    len: usize,
    hash: u64,
}

impl Hashed {
    fn new(key: &[u8], hash: u64) -> Hashed {
        Hashed { address: key.as_ptr().addr(), len: key.len(), hash }
    }

    #[inline]
    fn is(&self, key: &[u8]) -> bool {
        key.as_ptr().addr() == self.address && key.len() == self.len
    }
}

impl Keyspace {
    /// The hash of `key`, the same in all databases.
    #[inline(always)]
    pub fn hash(&self, key: &[u8]) -> u64 {
        if !self.known.has(key) {
            return self.table(0).hash(key);
        }
        debug_assert_eq!(self.known.running.hash, self.table(0).hash(key), "the bytes have changed");
        self.known.running.hash
    }

    /// The hash slot of `key`, if keys are kept by slot.
    #[inline]
    pub fn slot(&self, key: &[u8]) -> u16 {
        slot_of(self.hash(key)) as u16
    }

    /// Prefetches the objects at the keys of the next commands, and keeps their hashes until
    /// [`Keyspace::forget_ahead`].
    pub fn hash_ahead(&mut self, db: usize, keys: &[&[u8]]) {
        let hashes: Ahead<_> = keys.iter().map(|key| self.table(db).hash(key)).collect();
        self.table(db).prefetch_objects(&hashes);
        self.known.ahead.extend(keys.iter().zip(&hashes).rev().map(|(key, hash)| Hashed::new(key, *hash)));
    }

    /// Drops the cached hashes of the next commands, because their keys' memory may be reused.
    #[inline]
    pub fn forget_ahead(&mut self) {
        self.known.ahead.clear();
    }

    /// Sets the first argument of the command that begins; `None` means that the command has ended.
    #[inline(always)]
    pub fn set_running(&mut self, first: Option<&[u8]>) {
        let hashed = first.and_then(|key| match self.known.ahead.pop_if(|next| next.is(key)) {
            None if self.table(0).layout() == Layout::BySlot && key.len() <= LIKELY_KEY_BYTES => {
                Some(self.hashed(key))
            }
            ahead => ahead,
        });
        self.known.running = hashed.unwrap_or_default();
    }

    #[inline(never)]
    fn hashed(&self, key: &[u8]) -> Hashed {
        Hashed::new(key, self.table(0).hash(key))
    }
}
