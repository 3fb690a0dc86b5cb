//! Changes that publish no keyspace event: a cached count, the entries that a consumer has acknowledged.

use super::Engine;
use crate::config::KeyspaceEvents;

impl Engine {
    /// Records a change like [`Engine::commit`], but publishes no keyspace event.
    pub fn commit_quietly(&mut self, db: usize, key: &[u8]) {
        let asked_for =
            std::mem::replace(&mut self.settings.config.notify_keyspace_events, KeyspaceEvents::NONE);
        self.commit(db, key, KeyspaceEvents::GENERIC, "");
        self.settings.config.notify_keyspace_events = asked_for;
    }

    /// Counts a change that triggers neither WATCH nor an event, such as the read state of consumer groups.
    pub fn commit_unseen(&mut self) {
        self.changes.note_unnamed();
        self.running.commits += 1;
        self.figures.stats.dirty += 1;
    }
}
