//! Epochs: the order in which changes of ownership happened.
//!
//! `current_epoch` is the highest epoch that a node has seen; every node adopts a higher one. A master owns its slots
//! under a configuration epoch of its own. Normally it wins that epoch in an election. An operator's command may also
//! give it the next one without a vote, and then two masters may end up with the same epoch: of those, the one with the
//! smaller id takes another.

use super::members::{Key, Node};
use super::message::Header;
use super::mistakes::Mistake;
use super::{Cluster, Level};

impl Cluster {
    /// Adopts the epochs in a member's message.
    pub(super) fn note_epochs(&mut self, sender: Key, header: &Header) {
        if header.current_epoch > self.current_epoch {
            self.current_epoch = header.current_epoch;
        }
        // A replica sends its master's epoch. A former master must not hold its old slots under that epoch
        // (`note_role`).
        if header.master.is_none() || self.members[sender].is_replica() {
            self.raise_epoch(sender, header.config_epoch);
        }
    }

    pub(super) fn raise_epoch(&mut self, key: Key, config_epoch: u64) {
        let node = &mut self.members[key];
        let is_master = node.is_master();
        if node.config_epoch < config_epoch {
            (node.config_epoch, node.epoch_rose_at) = (config_epoch, self.now.ms);
            self.current_epoch = self.current_epoch.max(config_epoch);
            // `nodes.conf` has no epoch of a replica's own.
            if is_master {
                self.store_news_of(key);
            }
        }
    }

    /// Takes the next epoch as our configuration epoch, unless ours is already the highest. Returns whether it did.
    pub(super) fn bump_epoch(&mut self) -> bool {
        let highest =
            self.members.iter().map(|(_, node)| node.config_epoch).fold(self.current_epoch, u64::max);
        let me = &mut self.members[self.me];
        if me.config_epoch != 0 && me.config_epoch == highest {
            return false;
        }
        self.current_epoch = highest + 1;
        me.config_epoch = self.current_epoch;
        self.log(Level::Notice, format!("New configEpoch set to {}", self.current_epoch));
        self.changed();
        true
    }

    /// Takes a new epoch if `other` has the same epoch as ours and a greater id.
    pub(super) fn resolve_collision(&mut self, other: Key, config_epoch: u64) {
        let (me, node) = (&self.members[self.me], &self.members[other]);
        let both = me.is_master() && node.is_master() && config_epoch == me.config_epoch;
        let is_in_doubt = if self.has_set() { !self.serves_set() } else { self.is_in_doubt() };
        if !both || node.id < me.id || is_in_doubt || self.planted.is(Mistake::NoCollisions) {
            return;
        }
        // Many shards with sets may fail over at once. If all took the next epoch, they would collide again and again.
        let is_before_us = |(_, node): &(Key, &Node)| self.has_set() && node.id < me.id;
        self.current_epoch += 1 + self.members.voters().filter(is_before_us).count() as u64;
        self.members[self.me].config_epoch = self.current_epoch;
        let text = format!(
            "WARNING: configEpoch collision with node {}. configEpoch set to {}",
            self.name(other),
            self.current_epoch
        );
        self.log(Level::Verbose, text);
        self.changed();
    }
}
