//! The choice among copies of which none is known to have every write: after a power cut, and for ACCEPT-LOSS.
//!
//! A power cut takes the memory of every member of a set, and with `appendfsync everysec` the last second of their files.
//! Once each member's node is back with its file, no later event can bring more data, and no person could do better than
//! take the fullest copy. With `recover-after-power-cut` the voters therefore do that by themselves.
//!
//! They do not while a member's node is away, is loading, or has come back without its file: that node may still have
//! every write. A spare may have synced later than all of them, so it is waited for too: while it loads, and for
//! [`PATIENCE_MS`] if it is away.
//!
//! An automatic set does not ask for the file: a member's node may be back with a snapshot, or with nothing. Redis would serve
//! then. It would not start from damaged files, which may hold more than the node could load, so those still need a person.

use super::{Mistake, Node, Obstacle, PATIENCE_MS, Plan, View};
use crate::{CopyId, Holding, Ms, Set};

impl<K: Copy + PartialEq> View<K> {
    /// The nodes that have loaded their data, the fullest copy first. Of equal copies, one comes first that can serve.
    pub fn ranking(&self) -> Vec<&Node<K>> {
        let mut nodes: Vec<&Node<K>> = self.loaded().collect();
        nodes.sort_by_key(|node| (!node.may_lead, !node.is_healthy));
        let holding = |node: &&Node<K>| Holding {
            is_master: node.holding.is_master && node.is_healthy && node.may_lead,
            ..self.placed(node)
        };
        self.order(&nodes.iter().map(holding).collect::<Vec<_>>()).into_iter().map(|at| nodes[at]).collect()
    }

    /// The node with the fullest copy, if that has data which the node `key` lacks, whatever their roles.
    pub fn fuller_than(&self, key: K) -> Option<K> {
        let mut nodes: Vec<&Node<K>> = self.loaded().collect();
        nodes.sort_by_key(|node| node.key != key);
        let holdings: Vec<Holding> =
            nodes.iter().map(|node| Holding { is_master: false, ..self.placed(node) }).collect();
        let fullest = nodes[*self.order(&holdings).first()?].key;
        (fullest != key).then_some(fullest)
    }

    /// Whether the node `key` is known to have every acknowledged write: it is a member of the newest record that any
    /// node knows, or serves under it.
    pub fn has_every_write(&self, key: K) -> bool {
        let Some(Node { holding, .. }) = self.loaded().find(|node| node.key == key) else { return false };
        let newest = self.newest_known_epoch();
        let is_member = self.roster.epoch >= newest && self.roster.copies.contains(&holding.copy);
        let serves = holding.serves_set && holding.known_epoch == newest && newest >= self.roster.epoch;
        is_member || serves
    }

    /// Plans the record by which a person gives up the writes that the nodes in reach lack.
    ///
    /// # Errors
    /// No node may lead, or one that still loads could make the loss needless.
    pub fn accepted_loss(&self) -> Result<Plan<K>, Obstacle<K>> {
        let best = self.ranking().into_iter().find(|node| node.may_lead);
        if !best.is_some_and(|node| self.has_every_write(node.key)) {
            self.ensure_loaded()?;
        }
        best.map(Plan::alone).ok_or(Obstacle::NobodyMayLead)
    }

    /// Whether the set has lost its memory, and each member's node is back with the file that it had.
    pub fn is_back_from_power_cut(&self) -> bool {
        let (all, awaited) = (self.roster.copies.len(), self.awaited_files().len());
        let are_back =
            if self.planted.is(Mistake::RecoversTooEarly) { awaited < all } else { awaited == 0 && all > 0 };
        let kept_its_copy = self.nodes.iter().any(|node| self.roster.copies.contains(&node.holding.copy));
        // A node that knows a later record shows that the voters have lost their files, or that this view is behind.
        let is_newest = self.newest_known_epoch() <= self.roster.epoch;
        are_back && is_newest && !kept_its_copy
    }

    /// Plans to go on with the fullest copy after a power cut. The set has been back for `waited_ms`.
    ///
    /// # Errors
    /// The set is not [back](View::is_back_from_power_cut), or a node that is not ready to go on may hold more.
    pub fn recovery(&self, waited_ms: Ms) -> Result<Plan<K>, Obstacle<K>> {
        self.ensure_loaded()?;
        if !self.is_back_from_power_cut() {
            return Err(self.lack_of_members());
        }
        if let Some(&spare) = self.absent.first()
            && waited_ms < PATIENCE_MS
        {
            return Err(Obstacle::AwaitsSpare(spare));
        }
        let best = *self.ranking().first().ok_or(Obstacle::NobodyMayLead)?;
        if !best.may_lead {
            return Err(Obstacle::FullestMayNotLead(best.key));
        }
        assert!(self.fuller_than(best.key).is_none(), "a recovery overwrites no fuller copy");
        Ok(Plan::alone(best))
    }

    /// The obstacle of a set that has no member in reach.
    pub fn lack_of_members(&self) -> Obstacle<K> {
        let mut awaited = self.awaited_files();
        // Only the return of some files suggests a power cut.
        if awaited.len() == self.roster.copies.len() {
            awaited.clear();
        }
        Obstacle::NoMember { members: self.roster.copies.clone(), awaited }
    }

    /// The members whose files are not back. A file at another address may be a clone of a node that still runs.
    fn awaited_files(&self) -> Vec<CopyId> {
        let is_back = |copy: CopyId| {
            let mut with_file = self.loaded().filter(|node| node.holding.copy.has_file_of(copy));
            with_file.any(|node| node.listed_copy == Some(copy) || self.roster.unplaced.contains(copy))
        };
        let is_awaited =
            |copy: &CopyId| !is_back(*copy) && !(self.roster.is_automatic && self.is_node_back(*copy));
        self.roster.copies.iter().copied().filter(is_awaited).collect()
    }

    /// Whether the node that has held `copy` is back without damage. If the record lacks its address, all nodes have to be.
    fn is_node_back(&self, copy: CopyId) -> bool {
        let is_sound = |node: &Node<K>| !node.is_loading && !node.holding.is_damaged;
        if self.roster.unplaced.contains(copy) {
            return self.absent.is_empty() && self.nodes.iter().all(is_sound);
        }
        let is_overlooked = self.planted.is(Mistake::RecoversWithoutMember);
        self.nodes.iter().any(|node| (node.listed_copy == Some(copy) || is_overlooked) && is_sound(node))
    }

    /// A node's holding for comparisons. The master of an automatic set that has lost the file with its epochs is taken to be in the
    /// newest history, so that its offset decides. Otherwise any spare would replace it.
    fn placed(&self, node: &Node<K>) -> Holding {
        let was_master = node.listed_copy.is_some_and(|copy| self.roster.copies.first() == Some(&copy));
        if !(self.roster.is_automatic && was_master && node.holding.known_epoch == 0) {
            return node.holding;
        }
        let data_epoch = self.loaded().map(|node| node.holding.data_epoch).max().unwrap_or(0);
        Holding { data_epoch, ..node.holding }
    }

    fn newest_known_epoch(&self) -> u64 {
        self.loaded().map(|node| node.holding.known_epoch).max().unwrap_or(0)
    }

    fn order(&self, holdings: &[Holding]) -> Vec<usize> {
        let set: Set = self.roster.copies.iter().copied().collect();
        Holding::rank(holdings, Some((self.roster.epoch, &set)))
    }
}

impl<K: Copy> Plan<K> {
    /// The set begins anew with one copy, since no other is known to have what that has.
    fn alone(master: &Node<K>) -> Plan<K> {
        Plan { master: master.key, set: [master.holding.copy].into_iter().collect() }
    }
}
