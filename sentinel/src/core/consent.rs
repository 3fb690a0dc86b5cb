//! Whether the other Sentinels confirm our configuration, and the actions that depend on that.
//!
//! A node that reports itself a master and is not ours may be a stray of the past, or have been promoted a moment ago
//! without our knowing. Redis's Sentinel waits 8 s for such news before it demotes the node. There is no need to wait
//! once a majority has said, after we saw that node, that it has the configuration that we have and knows of no later
//! election: a leader that promoted the node had to have the votes of a majority before, hence of one of those. So the
//! others are asked (`SENTINEL EPOCHS`) when that node has been seen, and only such an answer counts. Nobody can tell
//! when a hello was sent: a node that hung may pass on one of long ago, and one that was sent just before an election
//! may arrive after it, when a partition has healed.
//!
//! Redis's Sentinels do not know the question, and promote a node without asking for votes when an operator wants a
//! failover. With one of them around, consent proves nothing about a node that was a replica before, so we wait for
//! news of such a promotion. A former master that comes back was no replica, and is demoted at once all the same.
//!
//! The same consent lifts the guard of a former master that came back at its address and refuses writes until it is
//! confirmed as the master (`master-rejoin-guard` of a redoubt-node, `master_rejoin_guard:waiting` in its INFO). It is
//! confirmed by a message on a channel of its own, which its user's permissions cover already and which names the
//! process that it is meant for. If a replica holds more than that master, it is replaced instead (`overtaken.rs`).

use redoubt_wire::resp::value::Value;

use super::Core;
use super::info::Info;
use super::link::{LinkKey, Pending};
use super::model::{Epochs, MasterId, OwnHello, Peer, Replica, Role, Target};
use super::overtaken::{Guard, Objection};
use super::timers::{Due, LEADER_TIMEOUT_MS, Ms};

/// The channel on which a guarded master is confirmed:
/// `<run id of the node>,<config epoch>,<master name>,<our id>`.
const CONFIRM_CHANNEL: &str = "__sentinel__:confirm";
/// The interval at which a master's confirmation is repeated while it shows no effect.
const CONFIRM_AGAIN_MS: Ms = 1000;

impl Core {
    /// Whether a majority of all known Sentinels, ourselves included, has our configuration of this master as of
    /// `since`, and knows of no later election.
    fn configuration_confirmed(&self, m: usize, since: Ms, now: Ms) -> bool {
        let (epoch, config_epoch) = (self.epoch, self.masters[m].config_epoch);
        let agrees = |e: Epochs| {
            self.is_recent(e.asked_at, since, now) && (e.epoch, e.config_epoch) == (epoch, config_epoch)
        };
        self.no_later_election(m, now) && self.is_majority(m, |peer| peer.epochs.is_some_and(agrees))
    }

    /// Whether a replica that reports being a master is known not to have been promoted by any leader.
    pub(super) fn is_surely_stray(&self, m: usize, replica: &Replica, now: Ms) -> bool {
        let mut links = self.masters[m].peers.values().filter_map(|peer| self.links.get(&peer.me.link));
        let was_replica = replica.master_host.is_some();
        !(was_replica && links.any(|link| link.promotes_alone))
            && self.configuration_confirmed(m, replica.me.role_reported_at, now)
    }

    /// Whether a majority of the Sentinels has reported our config epoch since `since`, whatever their current epochs.
    fn told_of_configuration(&self, m: usize, since: Ms, now: Ms) -> bool {
        let config_epoch = self.masters[m].config_epoch;
        let agrees = |h: OwnHello| self.is_recent(h.at, since, now) && h.config_epoch == config_epoch;
        self.is_majority(m, |peer| peer.own_hello.is_some_and(agrees))
    }

    fn is_recent(&self, at: Ms, since: Ms, now: Ms) -> bool {
        at >= since && now - at <= 2 * self.timers.publish_period
    }

    /// Whether we and the peers for which `agrees` holds are a majority of all known Sentinels.
    fn is_majority(&self, m: usize, agrees: impl Fn(&Peer) -> bool) -> bool {
        let peers = &self.masters[m].peers;
        1 + peers.values().filter(|peer| agrees(peer)).count() > peers.len().div_ceil(2)
    }

    /// Asks the other Sentinels for their epochs, except those already asked since `since` and within the last hello
    /// period.
    pub(super) fn ask_epochs(&mut self, m: usize, since: Ms, now: Ms) {
        let period = self.timers.publish_period;
        let recently = |at: Ms| at >= since && now - at < period;
        let others = self.masters[m].peers.iter();
        let others = others.filter(|(_, peer)| !peer.epochs_asked_at.is_some_and(recently));
        for run_id in others.map(|(run_id, _)| run_id.clone()).collect::<Vec<_>>() {
            self.ask_epochs_of(m, &run_id, now);
        }
    }

    /// Asks another Sentinel for its epochs. Its first answer shows whether it knows SENTINEL EPOCHS.
    pub(super) fn ask_epochs_of(&mut self, m: usize, run_id: &str, now: Ms) {
        let target = Target::Peer(run_id.to_string());
        if self.connected_to(m, &target).is_some() {
            let (id, name) = (self.masters[m].id, self.masters[m].name().to_string());
            let pending = Pending::Epochs { master: id, at: now };
            self.send_to(m, &target, &["SENTINEL", "EPOCHS", &name], pending);
            if let Some(peer) = self.masters[m].peers.get_mut(run_id) {
                peer.epochs_asked_at = Some(now);
            }
        }
    }

    /// Handles a peer's answer to SENTINEL EPOCHS.
    pub(super) fn epochs_answered(
        &mut self,
        id: MasterId,
        asked_at: Ms,
        key: LinkKey,
        value: &Value,
        now: Ms,
    ) {
        if let Some(link) = self.links.get_mut(&key) {
            link.promotes_alone = value.error_text().is_some();
        }
        let Some(m) = self.index(id) else { return };
        let Some(peer) = self.masters[m].peers.values_mut().find(|p| p.me.link == key) else { return };
        let numbers = value.as_slice().unwrap_or_default();
        let [Value::Integer(epoch), Value::Integer(config_epoch)] = numbers else {
            return self.note_answer(key, "EPOCHS", value, now);
        };
        let (epoch, config_epoch) = ((*epoch).max(0) as u64, (*config_epoch).max(0) as u64);
        peer.epochs = Some(Epochs { asked_at, epoch, config_epoch });
        if epoch > self.epoch {
            self.adopt_epoch(m, epoch, now);
        }
        self.look_at_strays(m, now);
    }

    /// Whether no leader can be running a failover as far as we know: the newest epoch is that of this configuration,
    /// or is so old that we would know of a promotion in it.
    fn no_later_election(&self, m: usize, now: Ms) -> bool {
        let master = &self.masters[m];
        let settled = now - self.epoch_moved_at >= 4 * self.timers.publish_period;
        let voted =
            master.candidacy.voted_other.as_ref().is_some_and(|(_, at)| {
                master.leader_epoch > master.config_epoch && now - at < LEADER_TIMEOUT_MS
            });
        master.failover.is_none() && !voted && (self.epoch == master.config_epoch || settled)
    }

    /// After news from a Sentinel, checks the nodes that wrongly report being masters: they may be demoted now, or it
    /// may be time to ask the peers.
    pub(super) fn look_at_strays(&mut self, m: usize, now: Ms) {
        if self.has_set(m) {
            return;
        }
        let strays: Vec<(String, Ms)> = self.masters[m]
            .replicas
            .iter()
            .filter(|(_, r)| r.me.role_reported == Role::Master && !r.promoted)
            .map(|(name, r)| (name.clone(), r.me.role_reported_at))
            .collect();
        for (name, since) in strays {
            if self.configuration_confirmed(m, since, now) {
                self.ask_info(m, &Target::Replica(name), false, now);
            } else {
                self.ask_epochs(m, since, now);
            }
        }
    }

    /// Notes whether the master's INFO says that it waits to be confirmed.
    pub(super) fn note_guard(&mut self, m: usize, info: &Info, now: Ms) {
        let (position, was_loading) = (info.position(), self.is_loading(m, &Target::Master));
        let master = &mut self.masters[m];
        if !info.guarded {
            master.guard = None;
            master.me.position = position;
        } else if let Some(guard) = &mut master.guard {
            guard.position = position.unwrap_or_default();
            if guard.was_loading {
                guard.loaded_at = now;
            }
            guard.was_loading = was_loading;
            guard.forgot = info.forgot;
        } else {
            master.guard = Some(Guard {
                since: now,
                loaded_at: now,
                confirmed_at: None,
                position: position.unwrap_or_default(),
                was_loading,
                forgot: info.forgot,
                held: master.comeback.held.clone().or_else(|| master.me.position.clone()),
                explained: None,
            });
            // Send hellos at once. The other Sentinels do the same, so all learn each other's view of the master.
            self.publish_to_all(m, now);
            self.refresh_replicas(m, now);
        }
    }

    /// Confirms a restarted master that waits for confirmation, when a majority agrees on it and no replica holds more
    /// data.
    pub(super) fn confirm_guarded(&mut self, m: usize, now: Ms, due: &mut Due) {
        let Some(guard) = self.masters[m].guard.clone().filter(|_| !self.has_set(m)) else { return };
        if self.objection(m, now, due) != Objection::None {
            return;
        }
        // After Redis's grace period we would know of a newer configuration, whatever epochs others have reached.
        let grace = guard.since + 4 * self.timers.publish_period;
        let confirmed = self.configuration_confirmed(m, guard.since, now)
            || (self.masters[m].failover.is_none()
                && due.passed(now, grace)
                && self.told_of_configuration(m, guard.since, now));
        let again = guard.confirmed_at.is_none_or(|at| due.passed(now, at + CONFIRM_AGAIN_MS));
        if !confirmed {
            self.ask_epochs(m, guard.since, now);
        }
        if !confirmed || !again || !self.looks_sane(m, now) {
            return;
        }
        let master = &self.masters[m];
        let Some(run_id) = master.me.run_id.as_ref() else { return };
        let text = format!("{run_id},{},{},{}", master.config_epoch, master.name(), self.id);
        self.send_to(m, &Target::Master, &["PUBLISH", CONFIRM_CHANNEL, &text], Pending::Ignored("PUBLISH"));
        self.ask_info(m, &Target::Master, false, now);
        if let Some(guard) = self.masters[m].guard.as_mut() {
            guard.confirmed_at = Some(now);
        }
        due.at(now + CONFIRM_AGAIN_MS);
    }
}
