//! Holds: a pause for some keys only, while they move to another node.
//!
//! MIGRATE deletes a key when the target has confirmed its copy. A write in between would be lost, so it waits, as it does
//! in a pause (`pause.rs`), and runs when the key is gone or known to stay. Reads and other keys are served meanwhile.
//!
//! The handover of an atomic migration holds whole slots, and reads as well: the target may serve them already.
//!
//! Holds are checked before the gates: a command is routed only when the move is over.

use std::collections::{BTreeMap, BTreeSet};

use redoubt_wire::slot_set::SlotSet;
use redoubt_wire::slots::key_slot;

use super::Engine;
use super::commands::Command;
use super::commands::spec::{Flags, Group};
use super::request::Output;
use super::session::{Class, ClientId, Session};
use crate::parts::Clients;

/// The held keys and slots, and the clients that wait for them.
#[derive(Debug, Default)]
pub struct Holds {
    /// The keys that each client's MIGRATE is moving. A name is held in all databases, since MOVE and COPY cross them.
    keys: BTreeMap<ClientId, BTreeSet<Box<[u8]>>>,
    /// The slots that are being handed over.
    slots: Option<Box<SlotSet>>,
    /// Clients that were held back since a hold last ended.
    waiting: BTreeSet<ClientId>,
}

impl Holds {
    /// Whether any key or slot is held; checked before every command.
    #[inline]
    pub fn any(&self) -> bool {
        !self.keys.is_empty() || self.slots.is_some()
    }

    /// The slots that are being handed over.
    pub(super) fn slots(&self) -> Option<&SlotSet> {
        self.slots.as_deref()
    }

    /// Whether `client` still has to wait for [`Output::Unpaused`].
    pub fn keeps(&self, client: ClientId) -> bool {
        self.waiting.contains(&client)
    }

    /// Forgets a client that has disconnected. Its MIGRATE continues, and so does the hold on its keys.
    pub(super) fn forget(&mut self, client: ClientId) {
        self.waiting.remove(&client);
    }

    /// Whether a command has to wait; if so, its client is remembered. A transaction waits at its EXEC.
    pub(super) fn hold_back(&mut self, session: &Session, command: &Command, args: &[&[u8]]) -> bool {
        let held = session.class == Class::Normal
            && match command.spec.name {
                "exec" => session.tx.queue.iter().any(|queued| self.concern(queued.command, &queued.args())),
                _ => !session.tx.open && self.concern(command, args),
            };
        if held {
            self.waiting.insert(session.id);
        }
        held
    }

    fn concern(&self, command: &Command, args: &[&[u8]]) -> bool {
        let spec = command.spec;
        if !spec.accepts(args.len()) {
            return false;
        }
        let writes = command.has(Flags::WRITE);
        // A script may touch keys that it does not name; FLUSHALL and SWAPDB touch all.
        if if spec.has_keys() { spec.docs.group == Group::Scripting } else { writes } {
            return true;
        }
        let is_held = |key: &[u8]| {
            self.slots.as_ref().is_some_and(|slots| slots.contains(key_slot(key)))
                || writes && self.keys.values().any(|keys| keys.contains(key))
        };
        spec.keys_of(args).is_some_and(|keys| keys.iter().any(|key| is_held(args[key.position])))
    }
}

impl Engine {
    /// Ends the hold that `client` has on keys, if it has one.
    pub(super) fn release_keys(&mut self, client: ClientId) {
        if self.clients.holds.keys.remove(&client).is_some() {
            self.wake_held();
        }
    }

    /// Holds back all commands for these slots, and releases those for other slots.
    pub(super) fn hold_slots(&mut self, slots: Option<SlotSet>) {
        if self.clients.holds.slots.as_deref() != slots.as_ref() {
            self.clients.holds.slots = slots.map(Box::new);
            self.clients.current_move = None;
            self.wake_held();
        }
    }

    /// Retries all commands that were held back.
    fn wake_held(&mut self) {
        let waiting = std::mem::take(&mut self.clients.holds.waiting);
        if waiting
            .iter()
            .any(|id| self.clients.sessions.get(*id).is_some_and(|session| session.wait.is_some()))
        {
            self.clients.watch.make_all_ready();
        }
        if !waiting.is_empty() {
            self.output(Output::Unpaused);
        }
    }
}

impl Clients {
    /// Holds writes to `keys` back until [`Engine::release_keys`] is called for `client`.
    pub(super) fn hold_keys<'k>(&mut self, client: ClientId, keys: impl Iterator<Item = &'k [u8]>) {
        self.holds.keys.insert(client, keys.map(Box::from).collect());
    }
}
