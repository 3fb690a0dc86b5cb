//! The plans for the beginning and the end of an automatic set (rule 15).
//!
//! Nobody has asked for such a set, so its absence blocks nothing. The reasons for it are only shown.

use std::collections::BTreeSet;

use redoubt_insync::{Ending, FEWEST_VOTERS, Settings, State};

use super::scene::Node;
use super::stand::ORDER_MS;
use super::{Leader, Plan, Purpose, Scene, Voter, Watched};
use crate::core::insync::record::{Located, Stance};
use crate::core::insync::{Record, Seat, Seen};
use crate::core::link::LinkKey;
use crate::core::model::Cause;
use crate::core::timers::Ms;

impl Leader {
    /// Whether our record is that of an automatic set in force.
    pub fn is_automatic(&self) -> bool {
        self.in_force().is_some_and(|record| record.settings.is_automatic)
    }

    /// Keeps trying an operator's failover that the set could not take at once. If it `ends_set`, a usual failover follows.
    pub fn pursue_order(&mut self, cause: Cause, ends_set: bool, now: Ms) {
        (self.order, self.order_ends_set, self.due_change) = (Some((cause, now + ORDER_MS)), ends_set, None);
    }

    /// Takes the operator's failover for which the set has ended.
    pub fn take_order_after_end(&mut self) -> Option<Cause> {
        let is_due = self.order_ends_set && self.change.is_none();
        self.order.take_if(|_| is_due).map(|(cause, _)| cause)
    }

    /// Whether a Sentinel that leaves is still needed for the end of the set.
    pub fn has_set_to_end(&self, scene: &Scene<'_>) -> bool {
        // The master that has not been told of the end would go on waiting for its replica.
        let is_untold =
            self.in_force().is_none() && scene.nodes(None).iter().any(|node| node.seen.serves_set());
        self.change.is_some() || is_untold || matches!(self.purpose_due(scene), Ok(Some(Purpose::End(_))))
    }

    /// Plans the end of the set of `base`, if an operator's act calls for that.
    pub(super) fn plan_end(&self, scene: &Scene<'_>, base: &Record, nodes: &[Node<'_>]) -> Option<Plan> {
        let master = nodes.iter().find(|node| node.copy() == base.master.copy && node.seen.serves_set());
        let at_address = scene.watched.iter().find(|node| base.master.is_at(&node.link.addr));
        let has_member = nodes.iter().any(|node| base.has(node.copy()));
        // The epoch of a master that has gone on without the set. Only release 0.5 does that without a leap.
        let plain = nodes
            .iter()
            .filter(|node| !has_member && node.seen.is_master && node.seen.status.state == State::Off);
        let plain_epoch = plain.map(|node| node.seen.status.epoch).max();
        let why = if !base.settings.is_automatic {
            return None;
        } else if self.order_ends_set && self.order.is_some() {
            Ending::Failover
        } else if scene.peers.iter().any(Voter::is_foreign) {
            Ending::ForeignVoter
        } else if master.is_some() && scene.has_said_farewell && !base.is_majority(&scene.seats_that_stay()) {
            Ending::VotersLeft
        } else if (master.is_some() && scene.has_only_barred_replicas())
            || plain_epoch == Some(base.epoch)
            || (!has_member && at_address.is_some_and(|node| scene.is_barred_master(node)))
        {
            Ending::ForeignNodes
        } else if plain_epoch > Some(base.epoch) {
            Ending::Takeover
        } else {
            return None;
        };
        Some(Plan {
            purpose: Purpose::End(why),
            node: master.map_or(scene.named, |master| master.key),
            copy: base.master.copy,
            set: [base.master.copy].into_iter().collect(),
            settings: Settings::default(),
            yielder: None,
            seats: None,
        })
    }
}

impl Voter<'_> {
    /// Whether the Sentinel has answered like a program that keeps no automatic set.
    fn is_foreign(&self) -> bool {
        let Some(Err(text)) = self.report else { return false };
        let text = text.to_ascii_lowercase();
        self.is_in_reach() && (text.starts_with("err unknown") || text.starts_with("err syntax"))
    }

    fn stance(&self) -> Option<Stance> {
        Some(self.report?.as_ref().ok()?.stance)
    }
}

impl Scene<'_> {
    /// The seats of the other Sentinels that will be there when those that leave are gone.
    fn seats_that_stay(&self) -> BTreeSet<Seat> {
        let staying =
            self.peers.iter().filter(|peer| peer.is_in_reach() && peer.stance() != Some(Stance::Leaves));
        staying.filter_map(|peer| Some(peer.report?.as_ref().ok()?.seat.clone())).collect()
    }

    /// Whether a node is a master that takes no automatic set, and so would never ask for its end.
    fn is_barred_master(&self, node: &Watched<'_>) -> bool {
        let takes_none = |seen: &Seen| seen.is_master && !seen.status.may_join && !seen.status.is_automatic;
        self.answers(node.link) && node.link.seen.as_ref().map_or(node.link.is_foreign, takes_none)
    }

    /// Whether no replica could ever take over under a set. All Sentinels in reach have to say so, since one with a new file does
    /// not know the replicas that are down.
    fn has_only_barred_replicas(&self) -> bool {
        let mut peers = self.peers.iter().filter(|peer| peer.is_in_reach());
        self.stance == Stance::Barred && peers.all(|peer| peer.stance() == Some(Stance::Barred))
    }

    /// Plans the next set if the last one has ended while its `master` restarted, and the replica `ahead` has a higher offset. The
    /// master still waits for a record, so no replica can hold back against it and bring a usual failover about.
    pub(super) fn plan_start_from_fullest(
        &self,
        master: &Node<'_>,
        ahead: LinkKey,
        nodes: &[Node<'_>],
    ) -> Option<Plan> {
        let was_automatic = master.seen.status.settings.is_some_and(|settings| settings.is_automatic);
        if !was_automatic
            || nodes.iter().all(|node| node.key != ahead)
            || self.check_automatic_voters().is_err()
        {
            return None;
        }
        self.plan_around_fullest(Purpose::Start, nodes)
    }

    /// Plans an automatic set whose only member is the fullest of `nodes`.
    pub(super) fn plan_around_fullest(&self, purpose: Purpose, nodes: &[Node<'_>]) -> Option<Plan> {
        let view = self.view(None, nodes);
        view.ensure_loaded().ok()?;
        let fullest = view.ranking().first().filter(|node| node.may_lead)?.key;
        let master = nodes.iter().find(|node| node.key == fullest)?;
        Some(Plan::new(purpose, master, Settings::AUTOMATIC))
    }

    /// Checks that the Sentinels may keep an automatic set.
    pub(super) fn check_automatic_voters(&self) -> Result<(), String> {
        let count = self.peers.len() + 1;
        if count < FEWEST_VOTERS {
            return Err(format!("a set needs {FEWEST_VOTERS} Sentinels, and {count} have met. Start more"));
        }
        if let Some(peer) = self.peers.iter().find(|peer| peer.is_foreign()) {
            let name = peer.addr.name(self.announces_hostnames);
            return Err(format!(
                "the Sentinel {name} runs Redis, Valkey or an older Redoubt. Replace it by this release"
            ));
        }
        self.check_everybody(&self.seats_in_reach())?;
        if self.leaves || self.peers.iter().any(|peer| peer.stance() != Some(Stance::Stays)) {
            return Err("a Sentinel is stopping, or has yet to see the master".into());
        }
        Ok(())
    }

    /// Checks that `master`, which would take an automatic set, can have one that is able to fail over.
    pub fn check_automatic_start(&self, master: &Node<'_>) -> Result<(), String> {
        let may_join = |node: &Node<'_>| {
            // A replica may know its master's host by another name than we do.
            let follows = node.seen.follows.as_ref().is_some_and(|(_, port)| *port == master.addr.port);
            follows
                && node.seen.is_linked
                && node.seen.status.may_join
                && !node.seen.may_differ
                && node.is_healthy()
        };
        if !self.nodes(None).iter().any(may_join) {
            return Err("no replica may join a set. That takes one of this release that has synchronised, is read-only, and has neither replica-priority 0 nor target-sync-replicas 0".into());
        }
        self.check_automatic_voters()
    }
}
