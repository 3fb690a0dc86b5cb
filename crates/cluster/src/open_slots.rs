//! Keeps slots that move key by key open when the master at either end is replaced.
//!
//! While a slot is open its keys lie in two shards, and only the marks MIGRATING and IMPORTING lead clients to all of
//! them. So the marks belong to the shards. A master sends them to its replicas in every heartbeat; a replica keeps
//! them in `nodes.conf`, and acts on them once it is promoted. A mark that names a replaced master passes to that
//! master's successor.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use redoubt_wire::slot_set::SlotSet;

use super::members::Key;
use super::message::Extension;
use super::mistakes::Mistake;
use super::{Cluster, ConnId, Level};

impl Cluster {
    /// The heartbeat extensions that send our open slots to our replicas.
    pub(super) fn open_slot_extensions(&self) -> impl Iterator<Item = Extension> {
        let mut groups: BTreeMap<(bool, Key), SlotSet> = BTreeMap::new();
        for (importing, open) in [(false, &self.table.migrating), (true, &self.table.importing)] {
            for (slot, peer) in open {
                groups.entry((importing, *peer)).or_default().insert(*slot);
            }
        }
        groups.into_iter().map(|((importing, peer), slots)| Extension::OpenSlots {
            importing,
            peer: self.members[peer].id,
            slots: Arc::new(slots),
        })
    }

    /// Copies the open slots from a heartbeat, if it comes from our master.
    pub(super) fn copy_open_slots(&mut self, conn: ConnId, sender: Key, extensions: &[Extension]) {
        let node = &self.members[sender];
        // While the connection that the master opened is up, ignore the other one: over two, an older list of open
        // slots could overtake a newer one.
        let is_in_order = node.inbound.is_none_or(|inbound| inbound == conn);
        // A node sends no extensions until it knows that we read them.
        let is_silent = node.refusals && extensions.is_empty();
        // Until a PING was answered, the master may take this address for that of a node in another shard, which is sent
        // no open slots. It sends a second PING only after the answer.
        let may_be_misdirected = matches!(conn, ConnId::In(_))
            && self.conns.get(&conn).is_some_and(|conn| conn.pings < 2)
            && !extensions.iter().any(|extension| matches!(extension, Extension::OpenSlots { .. }));
        let is_ours = self.members[self.me].master() == Some(sender) && node.is_master();
        if !is_ours
            || !is_in_order
            || is_silent
            || may_be_misdirected
            || self.planted.is(Mistake::OpenSlotsStay)
        {
            return;
        }
        let (mut leaving, mut coming) = (BTreeMap::new(), BTreeMap::new());
        for extension in extensions {
            if let Extension::OpenSlots { importing, peer, slots } = extension
                && let Some(peer) = self.members.find(peer)
            {
                let open = if *importing { &mut coming } else { &mut leaving };
                open.extend(slots.iter().map(|slot| (slot, peer)));
            }
        }
        if (&leaving, &coming) != (&self.table.migrating, &self.table.importing) {
            (self.table.migrating, self.table.importing) = (leaving, coming);
            self.disk.dirty = true;
        }
    }

    /// After a takeover, keeps those of our master's last MIGRATING and IMPORTING marks that fit the slots that we own
    /// now.
    pub(super) fn inherit_open_slots(&mut self) {
        let mine = self.members[self.me].slots.clone();
        self.table.migrating.retain(|slot, _| mine.contains(*slot));
        self.table.importing.retain(|slot, _| !mine.contains(*slot));
        let count = self.table.migrating.len() + self.table.importing.len();
        if count > 0 {
            let text = format!("Taking over {count} open slots. `redoubtctl cluster fix` ends their move.");
            self.log(Level::Notice, text);
        }
    }

    /// Points the MIGRATING and IMPORTING marks that name a replaced master to its successor. A replica leaves that to
    /// its master.
    pub(super) fn redirect_open_slots(&mut self) {
        if !self.map.dirty || self.members[self.me].is_replica() || self.planted.is(Mistake::OpenSlotsStay) {
            return;
        }
        let peers: BTreeSet<Key> =
            self.table.migrating.values().chain(self.table.importing.values()).copied().collect();
        for peer in peers {
            let Some(successor) = self.successor_of(peer) else { continue };
            let marks = self.table.migrating.values_mut().chain(self.table.importing.values_mut());
            marks.filter(|other| **other == peer).for_each(|other| *other = successor);
            let (old, new) = (self.name(peer), self.name(successor));
            self.log(
                Level::Notice,
                format!("The slots that were open with node {old} are now open with its successor {new}."),
            );
            self.changed();
        }
    }

    /// The master that has replaced `former` in a shard other than ours.
    fn successor_of(&self, former: Key) -> Option<Key> {
        let shard = self.members[former].shard;
        if self.members[former].is_voter() || shard == self.members[self.me].shard {
            return None;
        }
        let masters = self.members.iter().filter(|(_, node)| node.is_master() && node.shard == shard);
        let (head, _) =
            masters.max_by_key(|(key, node)| (node.is_voter(), node.config_epoch, *key == former))?;
        (head != former).then_some(head)
    }
}
