//! The data that the source of a migration sends: the keys of its slots, and the writes to keys that it has sent. Both
//! are commands.
//!
//! A walker goes through the slots in scan order. It needs no snapshot, since nobody reads the target's copy before it
//! is complete:
//!
//! - A write to keys behind the walker is sent after them.
//! - A write to keys ahead of the walker is left out: the walker will find its result.
//! - A write to both kinds (RENAME, SUNIONSTORE) cannot be replayed. Its keys behind the walker are *spoiled*, count as not sent, and
//!   are sent again at the end.
//!
//! So a migration copies nothing in advance, and runs beside snapshots and other migrations.

use std::collections::BTreeSet;
use std::sync::Arc;

use redoubt_cluster::migration::Name;
use redoubt_keyspace::database::{Database, slot_at, start_of};
use redoubt_keyspace::object::{Object, ValueRef};
use redoubt_keyspace::trash::SIZE_SAMPLES;
use redoubt_persist::rdb::{EncodeOptions, dump_payload};
use redoubt_wire::resp::value::encode_command;
use redoubt_wire::slot_set::SlotSet;
use smallvec::SmallVec;

use crate::Engine;
use crate::commands::COMMANDS;
use crate::snapshot::commands::{Commands, argument};

/// The number of keys visited each time the lock is held.
const KEYS_PER_TURN: u64 = 1024;
/// A value larger than this is sent as many commands, so that it holds up neither the target nor its replicas.
const WHOLE_BYTES: usize = 64 * 1024;

/// The source's progress in sending the slots of one migration.
#[derive(Debug)]
pub(super) struct Export {
    slots: Arc<SlotSet>,
    /// The walker's position; `None` when it has finished.
    from: Option<u64>,
    spoiled: BTreeSet<Box<[u8]>>,
    /// The encoded writes that wait to be sent to the target.
    writes: Vec<u8>,
}

/// The keys that one step of an export has read.
#[derive(Debug, Default)]
pub struct Batch {
    /// The number of keys in the batch.
    pub keys: u64,
    /// The commands for short strings, which are encoded at once.
    commands: Vec<u8>,
    /// The keys and values of the next MSET, and the number of pairs.
    pairs: Vec<u8>,
    pair_count: usize,
    /// The values other than short strings, which are encoded outside of the lock.
    frozen: Vec<Object>,
    frozen_bytes: usize,
    version: u32,
}

impl Batch {
    /// Hands the commands that recreate the keys to `send`, in pieces. To be called outside of the lock.
    ///
    /// # Errors
    /// The first error of `send`.
    pub fn encode<E>(self, mut send: impl FnMut(&[u8]) -> Result<(), E>) -> Result<(), E> {
        let options = EncodeOptions { version: self.version, compression: false };
        let mut commands = Commands::in_db(0, self.commands);
        for object in self.frozen {
            // Redis and Valkey, which may be replicas of the target, have no payload for expiring fields in common.
            let has_expiring_fields =
                matches!(object.value(), ValueRef::Hash(hash) if hash.next_expiry_ms().is_some());
            if has_expiring_fields || object.memory_usage(SIZE_SAMPLES) > WHOLE_BYTES {
                commands.object(0, &object, &mut |out| match out.len() < WHOLE_BYTES {
                    true => Ok(()),
                    false => send(out).map(|()| out.clear()),
                })?;
            } else {
                let at_ms = object.expiry_ms().map_or(0, |at| at.max(1)).to_string();
                let payload = dump_payload(object.value(), &options);
                encode_command(
                    &mut commands.out,
                    &[b"RESTORE", object.key(), at_ms.as_bytes(), &payload, b"ABSTTL"],
                );
            }
        }
        send(&commands.out)
    }

    fn has_room(&self, most_bytes: usize) -> bool {
        self.keys < KEYS_PER_TURN && self.commands.len() + self.pairs.len() + self.frozen_bytes < most_bytes
    }

    fn add(&mut self, object: &Object) {
        self.keys += 1;
        let mut digits = itoa::Buffer::new();
        let value = match object.value() {
            ValueRef::Int(number) => digits.format(number).as_bytes(),
            ValueRef::Bytes(bytes) => bytes,
            _ => {
                self.frozen_bytes += object.memory_usage(SIZE_SAMPLES);
                return self.frozen.push(object.duplicate(object.key()));
            }
        };
        if let Some(at_ms) = object.expiry_ms() {
            let mut digits = itoa::Buffer::new();
            encode_command(
                &mut self.commands,
                &[b"SET", object.key(), value, b"PXAT", digits.format(at_ms.max(1)).as_bytes()],
            );
        } else {
            argument(&mut self.pairs, object.key());
            argument(&mut self.pairs, value);
            self.pair_count += 1;
        }
    }

    /// Ends the MSET. It has keys of one slot only, as a replica that is a Redis expects.
    fn end_slot(&mut self) {
        if self.pair_count > 0 {
            let words = 1 + 2 * std::mem::take(&mut self.pair_count);
            self.commands.extend_from_slice(format!("*{words}\r\n").as_bytes());
            argument(&mut self.commands, b"MSET");
            self.commands.append(&mut self.pairs);
        }
    }
}

impl Export {
    fn has_sent(&self, keys: &Database, key: &[u8]) -> bool {
        let position = keys.position(keys.hash(key));
        self.slots.contains(slot_at(position))
            && self.from.is_none_or(|from| position < from)
            && !self.spoiled.contains(key)
    }

    /// The scan position at which the first exported slot from `slot` on begins.
    fn next_start(&self, slot: u16) -> Option<u64> {
        (slot..redoubt_wire::slots::SLOT_COUNT).find(|slot| self.slots.contains(*slot)).map(start_of)
    }
}

impl Engine {
    /// Begins to read the slots of a job. Returns how many keys they have.
    pub fn begin_export(&mut self, name: Name, slots: Arc<SlotSet>) -> u64 {
        let keys = slots.iter().map(|slot| self.dataset.keyspace.table(0).slot_len(slot) as u64).sum();
        let from = slots.iter().next().map(start_of);
        self.resharding
            .exports
            .insert(name, Export { slots, from, spoiled: BTreeSet::new(), writes: Vec::new() });
        keys
    }

    /// Reads one step of an export: the writes since the last step, followed by further keys of about `most_bytes`.
    pub fn read_export(&mut self, name: Name, most_bytes: usize) -> (Vec<u8>, Batch) {
        let mut batch = Batch { version: self.settings.config.rdb_version, ..Batch::default() };
        let Some(export) = self.resharding.exports.get_mut(&name) else { return (Vec::new(), batch) };
        while let Some(from) = export.from
            && batch.has_room(most_bytes)
        {
            export.from = self.dataset.keyspace.walk_slot(from, |object| batch.add(object)).or_else(|| {
                batch.end_slot();
                export.next_start(slot_at(from) + 1)
            });
        }
        batch.end_slot();
        // Resend all spoiled keys together, whatever their size: a write that touches a leftover key would spoil the
        // others again.
        let resends = batch.has_room(most_bytes);
        while resends
            && batch.has_room(usize::MAX)
            && let Some(key) = export.spoiled.pop_first()
        {
            encode_command(&mut batch.commands, &[&b"UNLINK"[..], &key]);
            self.dataset.keyspace.find(0, &key).into_iter().for_each(|object| batch.add(object));
            batch.end_slot();
        }
        (std::mem::take(&mut export.writes), batch)
    }

    /// The approximate number of bytes that a job has still to send; `None` while its walker is under way.
    pub fn export_backlog(&self, name: Name) -> Option<usize> {
        let export = self.resharding.exports.get(&name).filter(|export| export.from.is_none())?;
        let size = |key: &[u8]| {
            1 + self.dataset.keyspace.find(0, key).map_or(0, |object| object.memory_usage(SIZE_SAMPLES))
        };
        // The final step must be able to send all spoiled keys.
        (export.spoiled.len() < KEYS_PER_TURN as usize)
            .then(|| export.writes.len() + export.spoiled.iter().map(|key| size(key)).sum::<usize>())
    }

    /// Passes an effect to the running exports.
    #[inline]
    pub(crate) fn export_effect(&mut self, args: &[&[u8]]) {
        if !self.resharding.exports.is_empty() {
            self.sort_effect(args);
        }
    }

    fn sort_effect(&mut self, args: &[&[u8]]) {
        let Ok(command) = COMMANDS.resolve_of_master(args) else { return };
        let (named, keys) = (command.spec.keys_of(args).unwrap_or_default(), self.dataset.keyspace.table(0));
        let limit = self.settings.config.client_output_buffer_limit.replica.hard_bytes;
        let mut overrun = Vec::new();
        for (name, export) in &mut self.resharding.exports {
            let sent: SmallVec<[&[u8]; 8]> =
                named.iter().map(|key| args[key.position]).filter(|key| export.has_sent(keys, key)).collect();
            // SORT reads keys that it does not name, so the target cannot replay it.
            if sent.len() < named.len() || command.spec.name == "sort" {
                export.spoiled.extend(sent.into_iter().map(Box::from));
            } else if !sent.is_empty() {
                encode_command(&mut export.writes, args);
                overrun.extend((limit > 0 && export.writes.len() as u64 > limit).then_some(*name));
            }
        }
        for name in overrun {
            self.fail_migration(name, "The target does not keep up with the writes: raise client-output-buffer-limit for replicas, or move fewer slots at a time");
        }
    }
}
