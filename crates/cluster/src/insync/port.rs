//! A master that cannot serve must not drop the replicas that could replace it.
//!
//! The bus has a port of its own, and a master's outbound connections carry its votes too. So a master that neither
//! clients nor replicas reach can still change its record, and all that it sees is a replica that does not acknowledge.
//! Before it drops one that may be healthy, it therefore asks the seats and the nodes of its shard to connect to its port:
//!
//! - If one of them gets through, or none tries, the fault is the replica's, and the replica is dropped.
//! - If all that try fail, the master keeps its set and asks to be replaced (`succession`). So does a sick master.
//! - If no replica has taken over after a while, they are dropped after all: some clients may still reach the master.
//!
//! A master that has restarted asks the same first, since its new record drops every replica that it does not hear.

use redoubt_insync::Set;

use super::keeper::Peer;
use super::note::{Note, Probe};
use super::plan::Plan;
use super::succession::SICK_MASTER_MS;
use crate::id::NodeId;
use crate::members::Key;
use crate::mistakes::Mistake;
use crate::{Cluster, Level, Ms, Output};

/// This master's question whether its port can be reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PortCheck {
    since: Ms,
    verdict: Option<Verdict>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Open,
    Blocked,
    /// No node has tried. This counts as open, but the question stands, since we may merely have been cut off.
    Untried,
}

impl PortCheck {
    /// Whether our notes ask the others to connect.
    pub fn asks(self) -> bool {
        matches!(self.verdict, None | Some(Verdict::Untried))
    }
}

impl Cluster {
    /// Whether other nodes have found that this master's port is blocked.
    pub(super) fn is_port_blocked(&self) -> bool {
        self.insync.own.port_check.is_some_and(|check| check.verdict == Some(Verdict::Blocked))
    }

    /// Whether a record with the `wished` set has to wait, because a replica that it drops should take over instead.
    pub(super) fn keeps_successor(&self, wished: &Set) -> bool {
        if !self.drops_successor(wished) {
            return false;
        }
        let Some(PortCheck { since, verdict: Some(verdict) }) = self.insync.own.port_check else {
            return true;
        };
        let is_fit = verdict != Verdict::Blocked && !self.is_sick(self.me);
        !is_fit && self.now.ms < self.keeps_successor_until(since)
    }

    /// The `plan` by which the record's master is appointed again, unless a replica should take over instead.
    pub(super) fn if_fit(&self, mut plan: Plan) -> Result<Option<Plan>, String> {
        let judged = self.insync.own.port_check.filter(|check| check.verdict.is_some());
        if self.keeps_successor(&Set::default()) {
            let why =
                "this master is sick, or its port is blocked, so it waits a while for a replica to take over";
            return if judged.is_some() { Err(why.into()) } else { Ok(None) };
        }
        // A node that has just started does not know yet whether its disk works. Its own vote shows that.
        let is_early = judged.is_some_and(|check| self.now.ms < self.keeps_successor_until(check.since));
        if is_early && self.drops_successor(&plan.set) {
            plan.required.insert(self.id());
        }
        Ok(Some(plan))
    }

    fn keeps_successor_until(&self, since: Ms) -> Ms {
        since + 2 * SICK_MASTER_MS + 2 * self.config.node_timeout_ms
    }

    fn drops_successor(&self, wished: &Set) -> bool {
        let Some(record) = self.record() else { return false };
        let mut dropped = record.replicas.iter().filter(|holder| !wished.contains(holder.copy));
        dropped.any(|holder| self.may_take_over_by_itself(holder))
            && !self.is_failover_paused()
            && !self.planted.is(Mistake::DropsSuccessor)
    }

    /// Whether this master's next record may lack a replica that could take over.
    fn may_drop_successor(&self) -> bool {
        let Some((me, record)) = self.summary().zip(self.record()) else { return false };
        if self.serves_set() {
            return me
                .wish
                .as_ref()
                .is_some_and(|wish| wish.settings.is_on() && self.drops_successor(&wish.set));
        }
        let awaits_appointment = record.master.copy == me.copy && !self.is_changing_record();
        awaits_appointment && !self.state.loading && self.drops_successor(&Set::default())
    }

    /// Begins, decides or ends the check of this master's port.
    pub(super) fn check_own_port(&mut self) {
        let is_needed = self.may_drop_successor();
        let before = self.insync.own.port_check;
        let has_late_witness = |check: &PortCheck| {
            check.verdict == Some(Verdict::Untried) && !self.probes_since(check.since).is_empty()
        };
        let going_on = before.filter(|check| !has_late_witness(check));
        let mut check =
            is_needed.then(|| going_on.unwrap_or(PortCheck { since: self.now.ms, verdict: None }));
        if let Some(PortCheck { since, verdict }) = &mut check {
            *verdict = verdict.or_else(|| self.judge_port(*since));
            for at in self.port_deadlines(*since).into_iter().chain([self.keeps_successor_until(*since)]) {
                self.tend_records_at(at);
            }
        }
        if check == before {
            return;
        }
        self.insync.own.port_check = check;
        self.keep(self.shard()).spread_now();
        if self.is_port_blocked() {
            let text = format!(
                "Other nodes reach the bus of this master, but cannot connect to its port {}. It asks a replica to take over. Look for a firewall.",
                self.replication_port(&self.members[self.me])
            );
            self.log(Level::Warning, text);
        }
    }

    /// The times by which the other nodes have said that they try, and by which they have said how it went.
    fn port_deadlines(&self, since: Ms) -> [Ms; 2] {
        let ack_timeout_ms = self.record().map_or(0, |record| record.ack_timeout_ms);
        [since + ack_timeout_ms / 4, since + 2 * ack_timeout_ms]
    }

    /// What other nodes have said after `since` of their attempts to connect.
    fn probes_since(&self, since: Ms) -> Vec<Probe> {
        let is_at_home = |key: Key| self.members[key].ip == self.members[self.me].ip;
        // No firewall stands between the nodes of one host, so they count only if the whole shard is there.
        let counts_home = self.nodes_of(self.shard()).all(is_at_home);
        let is_witness = |id: &NodeId, peer: &Peer| {
            peer.at >= since && self.members.find(id).is_some_and(|key| counts_home || !is_at_home(key))
        };
        let witnesses = self.insync.own.peers.iter().filter(|(id, peer)| is_witness(id, peer));
        witnesses.filter_map(|(_, peer)| peer.probe).collect()
    }

    /// Judges by the answers that have come after `since`; `None` while more are worth waiting for.
    fn judge_port(&self, since: Ms) -> Option<Verdict> {
        let (probes, [begun_by, ended_by]) = (self.probes_since(since), self.port_deadlines(since));
        if probes.contains(&Probe::Connected) {
            return Some(Verdict::Open);
        }
        let deadline = if probes.contains(&Probe::Trying) { ended_by } else { begun_by };
        (deadline <= self.now.ms).then(|| match &probes[..] {
            [] => Verdict::Untried,
            probes if probes.contains(&Probe::Failed) => Verdict::Blocked,
            _ => Verdict::Open,
        })
    }

    /// Connects to the port of a record's master, if its `note` asks for that and we have no recent result.
    pub(super) fn probe_if_asked(&mut self, sender: Key, note: &Note) {
        let (now, master) = (self.now.ms, &self.members[sender]);
        let (ip, port) = (master.ip.clone(), self.replication_port(master));
        let record = note.record.as_ref().filter(|record| record.master.addr == Some(master.id));
        let Some(timeout_ms) = record.map(|record| record.ack_timeout_ms) else { return };
        let kept = self.keep(note.shard);
        kept.probe
            .take_if(|(probe, at)| *probe != Probe::Trying && (!note.asks_probe || now > *at + timeout_ms));
        if note.asks_probe && kept.probe.is_none() && !ip.is_empty() {
            kept.probe = Some((Probe::Trying, now));
            self.out.push_back(Output::Probe { shard: note.shard, ip, port, timeout_ms });
        }
    }

    /// Tells a shard's master how the attempt to connect to its port has ended.
    pub(crate) fn probed(&mut self, shard: NodeId, has_connected: bool) {
        let Some(kept) = self.insync.kept.get_mut(&shard) else { return };
        kept.probe = Some((if has_connected { Probe::Connected } else { Probe::Failed }, self.now.ms));
        kept.spread_now();
        self.insync.dirty = true;
    }
}
