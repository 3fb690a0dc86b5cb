//! Planning the next in-sync record, from the newest record and the nodes' reports (rule 4).
//!
//! A plan is made twice: from old reports, to see whether an election is worthwhile, and from fresh reports once it is
//! won. This file decides whether a change is due. The [planner](redoubt_insync::plan) chooses a new master and its set.

use std::collections::BTreeSet;

use redoubt_insync::plan::{self, Obstacle, Switchover, View};
use redoubt_insync::record::Holder;
use redoubt_insync::{CopyId, Set, Settings, Sickness, State};

use super::scene::Node;
use super::{Leader, Purpose, Scene};
use crate::core::insync::record::Located;
use crate::core::insync::{Record, Seat};
use crate::core::link::LinkKey;
use crate::core::mistakes::Mistake;
use crate::core::model::Cause;

/// The plan for the next in-sync record, as far as the nodes decide it.
#[derive(Clone, Debug, PartialEq)]
pub struct Plan {
    pub purpose: Purpose,
    /// The future master, and its copy.
    pub node: LinkKey,
    pub copy: CopyId,
    pub set: Set,
    pub settings: Settings,
    /// The live master that has to pause its writes and hand over first.
    pub yielder: Option<LinkKey>,
    /// The new list of Sentinels, if it changes.
    pub seats: Option<BTreeSet<Seat>>,
}

/// The outcome of planning: a plan, nothing to do, or the reason why a due change cannot be made.
pub(super) type Planned = Result<Option<Plan>, String>;

impl Plan {
    /// A plan in which `node` is the master and the only member.
    pub fn new(purpose: Purpose, node: &Node<'_>, settings: Settings) -> Plan {
        let copy = node.copy();
        Plan {
            purpose,
            node: node.key,
            copy,
            set: [copy].into_iter().collect(),
            settings,
            yielder: None,
            seats: None,
        }
    }

    /// The planner's choice among `nodes`.
    fn of(
        purpose: Purpose,
        choice: plan::Plan<LinkKey>,
        nodes: &[Node<'_>],
        settings: Settings,
    ) -> Option<Plan> {
        let master = nodes.iter().find(|node| node.key == choice.master)?;
        Some(Plan { set: choice.set, ..Plan::new(purpose, master, settings) })
    }

    /// Whether the master stays, and a replica of `base` leaves the set.
    pub fn drops_replica_of(&self, base: Option<&Record>) -> bool {
        let mut replicas = base.into_iter().flat_map(|base| &base.replicas);
        self.purpose == Purpose::Amend && replicas.any(|holder| !self.set.contains(holder.copy))
    }
}

/// Whether `node` is at the address of the record's master, with data that a person has chosen. A restored node
/// elsewhere was replaced before the Sentinels saw it, and clients may have written to its successor since.
fn is_restored(base: &Record, node: &Node<'_>) -> bool {
    node.seen.status.awaits_restore && base.master.is_at(node.addr)
}

impl Leader {
    pub(super) fn plan(&self, scene: &Scene<'_>, base: Option<&Record>, nodes: &[Node<'_>]) -> Planned {
        let order = self.order.map(|(cause, _)| cause);
        let in_force = base.filter(|base| base.settings.is_on());
        if order == Some(Cause::AcceptLoss) {
            return scene.plan_loss(in_force, nodes);
        }
        if let Some(plan) = in_force.and_then(|base| {
            self.plan_end(scene, base, nodes).or_else(|| scene.plan_refounding(Some(base), nodes))
        }) {
            return Ok(Some(plan));
        }
        let epoch = base.map_or(0, |base| base.epoch);
        // A record of ours would outbid the takeover of the other site, whose Sentinels we may hear only after its nodes.
        let matters = |node: &&Node<'_>| {
            in_force.is_none_or(|base| {
                base.has(node.copy())
                    || is_restored(base, node)
                    || self.is_of_takeover(node.seen.status.epoch)
            })
        };
        if let Some(node) = nodes.iter().filter(matters).find(|node| node.seen.knows_set_after(epoch)) {
            scene.ensure_loaded(nodes)?;
            if let (None, Some(plan)) = (in_force, scene.plan_refounding(None, nodes)) {
                return Ok(Some(plan));
            }
            let is_automatic = node.seen.status.settings.is_some_and(|settings| settings.is_automatic);
            let or_nodes = if is_automatic { ", or else all Sentinels and all nodes" } else { "" };
            return Err(format!(
                "{} knows a record of epoch {}, which this Sentinel lacks. Start the Sentinels that have it{or_nodes}. If their files are lost: {}. For a fresh start, stop the nodes and remove their *.insync files",
                node.addr.name(true),
                node.seen.status.epoch,
                scene.way_out()
            ));
        }
        if let (None, Some(listed)) = (in_force, &scene.founding) {
            return scene.plan_founding(listed, nodes);
        }
        let Some(base) = in_force else { return self.plan_start(scene, nodes) };
        let serves = |node: &&Node<'_>| !node.is_loading && node.seen.serves_set();
        let Some(master) = nodes.iter().filter(serves).find(|node| node.copy() == base.master.copy) else {
            return self.plan_vacancy(scene, base, nodes);
        };
        if !base.may_amend(master.seen.status.epoch) {
            return Ok(Some(Plan {
                set: base.set(),
                ..Plan::new(Purpose::Reappoint, master, base.settings)
            }));
        }
        let handover = self.plan_handover(scene, base, master, nodes);
        Ok(handover.or_else(|| self.plan_amendment(scene, base, master, nodes)))
    }

    /// Plans a change while we do not see the master of `base` serve.
    fn plan_vacancy(&self, scene: &Scene<'_>, base: &Record, nodes: &[Node<'_>]) -> Planned {
        if let Some(node) = nodes.iter().find(|node| is_restored(base, node)) {
            if node.is_loading {
                return Err("the master is loading a backup: wait until that is over".into());
            }
            return Ok(Some(Plan::new(Purpose::Restore, node, base.settings)));
        }
        let mut view = scene.view(Some(base), nodes);
        let waited_ms = self.stopwatch.waited_ms(scene.now);
        let explain = |obstacle: Obstacle<LinkKey>| {
            // No wait ends without a majority.
            match scene.check_majority(base, &scene.seats_in_reach()) {
                Err(why) if obstacle.is_wait() => why,
                _ => scene.explain(Some(base), &obstacle),
            }
        };
        if scene.cfg.recover_after_power_cut && view.is_back_from_power_cut() {
            let choice = view.recovery(waited_ms).map_err(explain)?;
            return Ok(Plan::of(Purpose::Replace(Cause::PowerCut), choice, nodes, base.settings));
        }
        let order = self.order.map(|(cause, _)| cause).filter(|cause| *cause == Cause::Operator);
        let Some(cause) = self.why_replace(scene, base, nodes).or(order) else { return Ok(None) };
        let unwilling = self.pass_over_unwilling(&mut view, None);
        let mut choice = view.successor(waited_ms).map_err(explain)?;
        choice.set.0.retain(|copy| !unwilling.contains(*copy));
        let stays = nodes.iter().any(|node| node.key == choice.master && base.master.is_at(node.addr));
        let purpose = if stays { Purpose::Reappoint } else { Purpose::Replace(cause) };
        Ok(Plan::of(purpose, choice, nodes, base.settings))
    }

    /// Plans that a living master hands over, if it should and can.
    fn plan_handover(
        &self,
        scene: &Scene<'_>,
        base: &Record,
        master: &Node<'_>,
        nodes: &[Node<'_>],
    ) -> Option<Plan> {
        let cause = if master.seen.status.hands_over {
            Cause::Handover
        } else if let Some((cause, _)) = self.order {
            cause
        } else if !master.is_healthy() && scene.is_sick && self.has_healthy_successor(scene) {
            Cause::Sick
        } else if master.key == scene.named && scene.refuges.is_some() {
            Cause::Stranded
        } else {
            return None;
        };
        if master.seen.status.wish.is_some() || scene.now < self.yields.1 {
            return None;
        }
        let mut view = scene.view(Some(base), nodes);
        if cause == Cause::Stranded {
            for node in &mut view.nodes {
                node.may_lead &= scene.refuges.iter().flatten().any(|refuge| *refuge == node.key);
            }
        }
        let (to, unwilling) = match (scene.successor, cause, &master.seen.status.successor) {
            // A successor that an operator has named gets its try even if it has disobeyed before.
            (Some(named), Cause::Coordinated, _) => {
                (Some(nodes.iter().find(|node| named.same(node.addr))?.key), Set::default())
            }
            (_, Cause::Handover, Some(named)) => {
                let is_named =
                    |node: &&Node<'_>| [true, false].iter().any(|by_host| node.addr.name(*by_host) == *named);
                (Some(nodes.iter().find(is_named)?.key), Set::default())
            }
            _ => (None, self.pass_over_unwilling(&mut view, Some(master.key))),
        };
        // A member has every acknowledged write also without a pause, but the old master may then be ahead of it.
        let pauses = !scene.link(master.key).is_some_and(|link| link.refusals.stands("PAUSE", scene.now));
        let master_leaves = matches!(cause, Cause::Handover | Cause::Sick) || !pauses;
        let terms = Switchover { to, needs_health: cause == Cause::Sick, master_leaves };
        let mut choice = view.switchover(terms)?;
        choice.set.0.retain(|copy| !unwilling.contains(*copy));
        let plan = Plan::of(Purpose::Replace(cause), choice, nodes, base.settings)?;
        Some(Plan { yielder: pauses.then_some(master.key), ..plan })
    }

    /// Keeps the members that have disobeyed an order from taking over, and returns their copies. If that would leave
    /// no successor, the member that disobeyed first gets another try.
    fn pass_over_unwilling(&self, view: &mut View<LinkKey>, yielder: Option<LinkKey>) -> Set {
        let rank =
            |node: &plan::Node<LinkKey>| self.disobedient.iter().position(|copy| *copy == node.holding.copy);
        let successors = view.successors().into_iter().filter(|node| Some(node.key) != yielder);
        let first = successors.map(rank).min().flatten();
        let mut unwilling = Set::default();
        for node in view.nodes.iter_mut().filter(|node| rank(node) > first) {
            node.may_lead = false;
            unwilling.0.insert(node.holding.copy);
        }
        unwilling
    }

    /// Plans a change while no record is in force: the master may want an in-sync set, or a node may have missed the
    /// end of the last set.
    fn plan_start(&self, scene: &Scene<'_>, nodes: &[Node<'_>]) -> Planned {
        let Some(master) = nodes.iter().find(|node| node.key == scene.named && node.seen.is_master) else {
            return Ok(None);
        };
        let status = &master.seen.status;
        if master.seen.serves_set() {
            // The leader that wrote the record ending the set died before it told the master.
            return Ok(Some(Plan::new(Purpose::Reappoint, master, Settings::default())));
        }
        let missed_end =
            status.state != State::Off || nodes.iter().any(|node| node.seen.knows_set_after(status.epoch));
        let is_automatic = status.is_automatic
            && self.order.is_none()
            && scene.check_automatic_start(master).is_ok()
            && !scene.is_guarded;
        let settings = match &status.wish {
            Some(wish) if !wish.settings.is_automatic => wish.settings,
            _ if is_automatic => Settings::AUTOMATIC,
            _ if missed_end => Settings::default(),
            _ => return Ok(None),
        };
        if master.is_loading {
            return Err("the master loads its dataset".into());
        }
        if status.sickness == Some(Sickness::DataDamaged) {
            return Err(format!(
                "the master's data files are damaged, so a replica has to take over. {}",
                scene.way_out()
            ));
        }
        if scene.is_guarded {
            return Err("the master waits to be confirmed (master-rejoin-guard)".into());
        }
        if !scene.has_met_all() {
            return Err("this Sentinel listens for other Sentinels, which takes a few seconds".into());
        }
        if self.named_elsewhere > scene.config_epoch {
            return Err("another Sentinel knows of a later failover".into());
        }
        if status.state == State::Waiting && !status.awaits_restore {
            // The master was started a moment ago, perhaps with less data than it had.
            for replica in scene.watched.iter().filter(|node| node.key != scene.named && !node.is_down) {
                let name = replica.link.addr.name(scene.announces_hostnames);
                if replica.offset.is_none() || replica.link.loading {
                    return Err(format!("{name} has not said yet what it holds"));
                }
                if replica.offset > Some(master.seen.offset.max(1)) {
                    if let Some(plan) = scene.plan_start_from_fullest(master, replica.key, nodes) {
                        return Ok(Some(plan));
                    }
                    return Err(format!("{name} holds more than the master. {}", scene.way_out()));
                }
            }
        }
        Ok(Some(Plan::new(Purpose::Start, master, settings)))
    }

    /// Plans a change while the master serves under the record `base`, which is therefore on a majority's disks.
    fn plan_amendment(
        &self,
        scene: &Scene<'_>,
        base: &Record,
        master: &Node<'_>,
        nodes: &[Node<'_>],
    ) -> Option<Plan> {
        let same = Plan { set: base.set(), ..Plan::new(Purpose::Amend, master, base.settings) };
        if let Some(wish) = &master.seen.status.wish {
            // A set that somebody has asked for becomes automatic only if all Sentinels can keep it so.
            let has_to_wait = wish.settings.is_automatic
                && !base.settings.is_automatic
                && scene.check_automatic_voters().is_err();
            let settings = if has_to_wait { base.settings } else { wish.settings };
            let is_news = !has_to_wait || wish.set != base.set();
            return is_news.then(|| Plan { set: wish.set.clone(), settings, ..same });
        }
        // A node that some leader has asked to become the master may be demoted only under a later record.
        if !base.former_seats.is_empty() || nodes.iter().any(|node| node.seen.status.promised > base.epoch) {
            return Some(same);
        }
        let seats =
            Some(scene.seats_wanted(base, master.seen.status.site)).filter(|seats| *seats != base.seats);
        let is_found =
            |holder: &Holder| holder.addr.is_none() && nodes.iter().any(|node| node.copy() == holder.copy);
        // Only a shorter timeout T justifies a new record, or Sentinels with different settings would undo each other's
        // changes for ever.
        let is_untidy = seats.is_some()
            || base.replicas.iter().any(is_found)
            || scene.misnames(base, master.key)
            || scene.ack_timeout_ms() < base.ack_timeout_ms
            || scene.highest_named > base.config_epoch;
        is_untidy.then_some(Plan { purpose: Purpose::Tidy, seats, ..same })
    }

    /// The cause for a failover when we do not see the master of `base` serve; `None` if that master may merely be out
    /// of our reach.
    fn why_replace(&self, scene: &Scene<'_>, base: &Record, nodes: &[Node<'_>]) -> Option<Cause> {
        let is_back =
            nodes.iter().any(|node| base.master.is_at(node.addr) || node.copy() == base.master.copy);
        if is_back || base.master.place().is_none() {
            return Some(Cause::Overtaken);
        }
        let mut at_address = scene.watched.iter().filter(|node| base.master.is_at(&node.link.addr));
        let is_down = match at_address.next() {
            Some(node) if node.key == scene.named => scene.is_down,
            // No Sentinel has named the record's master to its clients, so no quorum watches it.
            Some(node) => !scene.is_switching && (node.is_down || at_address.any(|node| node.is_down)),
            None => false,
        };
        ((is_down || self.has_refused_drop(scene)) && !scene.is_tilted).then_some(Cause::Down)
    }
}

impl Scene<'_> {
    /// Plans the change by which an operator gives up the writes that the reachable nodes lack.
    fn plan_loss(&self, base: Option<&Record>, nodes: &[Node<'_>]) -> Planned {
        let view = self.view_of_all_sites(base, nodes);
        let choice = view.accepted_loss().map_err(|obstacle| self.explain(base, &obstacle))?;
        let wished = nodes.iter().find_map(|node| Some(node.seen.status.wish.as_ref()?.settings));
        let settings = base
            .map(|base| base.settings)
            .or(wished)
            .or_else(|| nodes.iter().find_map(|node| node.seen.status.settings))
            .unwrap_or(Settings { target: 1, ..Settings::default() });
        let master = nodes.iter().find(|node| node.key == choice.master);
        let settings = master.map_or(settings, |master| settings.served_from(master.seen.status.site));
        Ok(Plan::of(Purpose::Replace(Cause::AcceptLoss), choice, nodes, settings))
    }

    /// Plans the first record of the listed nodes, under the conditions of `founding.rs`.
    fn plan_founding(&self, listed: &[Option<LinkKey>], nodes: &[Node<'_>]) -> Planned {
        let mut copies = Vec::new();
        for ((host, port), &key) in self.cfg.nodes.iter().zip(listed) {
            // A stale name may lead to a node that has answered under its own name already.
            match nodes.iter().find(|node| Some(node.key) == key && !copies.contains(&node.copy())) {
                Some(node) => copies.push(node.copy()),
                None if self.planted.is(Mistake::FoundsWithoutAll) => {}
                None => {
                    return Err(format!(
                        "a first master is chosen only when all listed nodes answer, and {host}:{port} may have data. Start it. If it is gone for good, remove its line 'sentinel node'"
                    ));
                }
            }
        }
        self.ensure_loaded(nodes)?;
        let is_restore = |node: &Node<'_>| node.seen.status.awaits_restore;
        let keeper = nodes.iter().find(|node| !node.seen.is_blank && !is_restore(node));
        if let Some(node) = keeper.filter(|_| !self.planted.is(Mistake::FoundsOverData)) {
            return Err(format!(
                "no first master is chosen, since {} has data or lacks target-sync-replicas. To begin with its data, start it as a master with --restore. Otherwise empty it, or add that directive",
                node.addr.name(true)
            ));
        }
        let has_restore = nodes.iter().any(is_restore);
        let mut candidates = nodes.iter().filter(|node| is_restore(node) == has_restore);
        let plan = candidates
            .find_map(|node| Some(Plan::new(Purpose::Start, node, node.seen.status.wish.as_ref()?.settings)));
        plan.map(Some).ok_or_else(|| {
            "the node that has to be the first master lacks target-sync-replicas, or has replicaof".into()
        })
    }
}
