//! The tables of clients: by id, and by the names that they listen to.
//!
//! A Sentinel may have thousands of idle clients, one or two for each process of each application. No request or event may
//! cost more because of them, so only the commands that are about all clients walk over all of them.

use std::collections::{BTreeMap, BTreeSet};

use super::clients::Client;
use crate::core::ClientId;

/// All clients by id.
#[derive(Debug, Default)]
pub(crate) struct Roster {
    by_id: BTreeMap<ClientId, Client>,
    /// The number of clients whose connection is encrypted.
    encrypted: usize,
    /// The number of clients visited so far.
    #[cfg(test)]
    pub(super) visits: std::cell::Cell<usize>,
}

impl Roster {
    pub(crate) fn len(&self) -> usize {
        self.by_id.len()
    }

    pub(crate) fn encrypted(&self) -> usize {
        self.encrypted
    }

    pub(crate) fn get(&self, id: &ClientId) -> Option<&Client> {
        self.visit(1);
        self.by_id.get(id)
    }

    pub(crate) fn get_mut(&mut self, id: &ClientId) -> Option<&mut Client> {
        self.visit(1);
        self.by_id.get_mut(id)
    }

    /// Walks over all clients.
    pub(crate) fn values(&self) -> impl Iterator<Item = &Client> {
        self.visit(self.len());
        self.by_id.values()
    }

    /// Walks over all clients, to change them.
    pub(crate) fn values_mut(&mut self) -> impl Iterator<Item = &mut Client> {
        self.visit(self.len());
        self.by_id.values_mut()
    }

    pub(super) fn insert(&mut self, client: Client) {
        self.encrypted += usize::from(client.remote.is_tls);
        self.by_id.insert(client.id, client);
    }

    pub(super) fn remove(&mut self, id: ClientId) -> Option<Client> {
        self.by_id.remove(&id).inspect(|client| self.encrypted -= usize::from(client.remote.is_tls))
    }

    fn visit(&self, _clients: usize) {
        #[cfg(test)]
        self.visits.set(self.visits.get() + _clients);
    }
}

/// The clients that listen to each channel, pattern or prefix.
#[derive(Debug, Default)]
pub(crate) struct Listeners(BTreeMap<Vec<u8>, BTreeSet<ClientId>>);

impl Listeners {
    /// The number of channels, patterns or prefixes that have a listener.
    pub(super) fn names(&self) -> usize {
        self.0.len()
    }

    pub(super) fn add(&mut self, name: &[u8], id: ClientId) {
        self.0.entry(name.to_vec()).or_default().insert(id);
    }

    pub(super) fn remove(&mut self, name: &[u8], id: ClientId) {
        if self.0.get_mut(name).is_some_and(|ids| ids.remove(&id) && ids.is_empty()) {
            self.0.remove(name);
        }
    }

    /// The clients that listen to one channel, pattern or prefix.
    pub(super) fn of(&self, name: &[u8]) -> impl Iterator<Item = ClientId> + use<'_> {
        self.0.get(name).into_iter().flatten().copied()
    }

    /// Each channel, pattern or prefix with its listeners.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&Vec<u8>, &BTreeSet<ClientId>)> {
        self.0.iter()
    }
}
