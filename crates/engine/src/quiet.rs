//! Changes that no keyspace event tells of: a cached count, the entries that a consumer has acknowledged.

use super::Engine;
use crate::config::KeyspaceEvents;

impl Engine {
    /// As [`Engine::commit`], without an event.
    pub fn commit_quietly(&mut self, db: usize, key: &[u8]) {
        let asked_for =
            std::mem::replace(&mut self.settings.config.notify_keyspace_events, KeyspaceEvents::NONE);
        self.commit(db, key, KeyspaceEvents::GENERIC, "");
        self.settings.config.notify_keyspace_events = asked_for;
    }

    /// Counts a change that neither WATCH nor an event tells of: what consumer groups remember of their reading.
    pub fn commit_unseen(&mut self) {
        self.running.commits += 1;
        self.figures.stats.dirty += 1;
    }
}
