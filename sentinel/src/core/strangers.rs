//! Telling this deployment's nodes from others that answer at their addresses.
//!
//! A Sentinel knows a node by its address, and addresses are reused. If it promoted another deployment's node, or one that has
//! never synchronised, all other nodes would copy it. If it gave another deployment's master an order, that master would give up
//! its data. So the Sentinel remembers the replication ids that it has seen here, and compares each process with them.
//!
//! An unknown id alone proves nothing: a Redis that loads an append-only file has one too. A process with an unknown id is a
//! *stranger* only if something else shows that it belongs elsewhere ([`Evidence`]). A stranger is neither promoted nor given
//! orders. Nothing of this is kept over a restart of the Sentinel.

use std::collections::VecDeque;

use super::info::Info;
use super::link::{ConnState, LinkKey};
use super::model::{Addr, Master, Role, Target};
use super::timers::Ms;
use super::{Core, Level};

/// How many replication ids of a deployment are remembered.
const KEPT_IDS: usize = 64;
/// The margin beyond which a node's uptime counts, since it comes in whole seconds of another host's clock.
const UPTIME_MARGIN_MS: Ms = 3000;

/// This Sentinel's record of a deployment's data. It outlives failovers.
#[derive(Debug, Default)]
pub struct Deployment {
    /// The replication ids of the deployment's masters and of the replicas that followed them, the latest last.
    replids: VecDeque<String>,
    /// Whether any node of the deployment has ever shown keys; `None` until a node has shown its keyspace.
    had_keys: Option<bool>,
}

impl Deployment {
    /// Whether all of the deployment's nodes were empty whenever they were asked.
    pub(super) fn is_empty(&self) -> bool {
        self.had_keys == Some(false)
    }

    fn remember(&mut self, process: &Process) {
        self.had_keys = self.had_keys.max(process.has_keys);
        if !process.replids.iter().all(|id| self.replids.contains(id)) {
            self.replids.retain(|id| !process.replids.contains(id));
            self.replids.extend(process.replids.iter().cloned());
            self.replids.drain(..self.replids.len().saturating_sub(KEPT_IDS));
        }
    }

    fn shares_history_with(&self, process: &Process) -> bool {
        process.replids.iter().any(|id| self.replids.contains(id))
    }
}

/// Why a process with an unknown history is taken for another deployment's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Evidence {
    /// The process is a replica of a node that is unknown here.
    UnknownMaster,
    /// The process is a master with replicas that are unknown here.
    UnknownReplicas,
    /// Sentinels watch the process under another name.
    OtherName,
    /// The process was already running while another process answered at its address.
    RanBeside,
}

impl Evidence {
    fn text(self) -> &'static str {
        match self {
            Evidence::UnknownMaster => "follows a master that is unknown here",
            Evidence::UnknownReplicas => "has replicas that are unknown here",
            Evidence::OtherName => "is watched under another name",
            Evidence::RanBeside => "was already running while another process answered at its address",
        }
    }
}

/// The facts that the process behind a link has shown since its start.
#[derive(Debug, Default)]
pub struct Process {
    run_id: Option<String>,
    /// The process's `master_replid` and `master_replid2`.
    replids: Vec<String>,
    has_keys: Option<bool>,
    is_master: bool,
    /// The master that the process follows, if it is a replica.
    upstream: Option<(String, u16)>,
    /// Whether the process is a replica with an offset to continue from.
    has_synchronised: bool,
    /// Whether the process has been a replica in this deployment, which makes it ours wherever it is pointed later.
    is_ours: bool,
    evidence: Option<Evidence>,
    /// When the process was first seen, last seen loading, or lost its unknown replicas.
    ready_at: Ms,
    /// When we sent the last INFO that the process answered.
    alive_at: Ms,
    /// Whether we have logged why the process is passed over.
    is_explained: bool,
    /// Whether the address was the master's, and no replica of ours has answered there since.
    pub(super) is_at_former_master: bool,
    /// Whether the address was the master's at some time, so that the files of our own replicas may name it.
    address_was_master: bool,
}

impl Master {
    /// Whether this is the address of the master or of a known replica.
    fn has_node_at(&self, host: &str, port: u16) -> bool {
        self.me.addr.is(host, port) || self.replicas.values().any(|r| r.me.addr.is(host, port))
    }
}

impl Core {
    /// Records what a node's INFO says about the deployment that it belongs to.
    pub(super) fn note_process(&mut self, m: usize, target: &Target, info: &Info, now: Ms) {
        let master = &mut self.masters[m];
        let Some(instance) = master.instance(target) else { return };
        let Some(link) = self.links.get_mut(&instance.link) else { return };
        let process = &mut link.process;
        if info.run_id.is_some() && info.run_id != process.run_id {
            let ran_beside = process.run_id.is_some()
                && info.uptime_ms.saturating_sub(UPTIME_MARGIN_MS) > now.saturating_sub(process.alive_at);
            *process = Process {
                run_id: info.run_id.clone(),
                evidence: ran_beside.then_some(Evidence::RanBeside),
                ready_at: now,
                is_at_former_master: process.is_at_former_master,
                address_was_master: process.address_was_master,
                ..Process::default()
            };
        }
        process.alive_at = instance.info_asked_at.unwrap_or(0);
        process.replids = info.replid.iter().chain(&info.replid2).map(|id| id.to_ascii_lowercase()).collect();
        process.is_master = info.role == Some(Role::Master);
        process.has_synchronised = !process.is_master && info.position().is_some();
        process.has_keys = info.has_keys.or(process.has_keys);
        if info.loading || link.loading {
            (process.has_keys, process.ready_at) = (process.has_keys.map(|_| true), now);
        }
        let upstream = info.master_host.as_deref().zip(info.master_port);
        process.upstream = upstream.map(|(host, port)| (host.to_string(), port));
        let follows_master = upstream.is_some_and(|(host, port)| master.me.addr.is(host, port));
        process.address_was_master |= process.is_at_former_master;
        if follows_master {
            (process.is_ours, process.is_at_former_master, process.evidence) = (true, false, None);
        }
        if *target == Target::Master {
            // A stranger at the master's address counts as part of the deployment once a replica has copied it.
            if process.evidence != Some(Evidence::RanBeside) || master.deployment.shares_history_with(process)
            {
                master.deployment.remember(process);
            }
            return;
        }
        if follows_master && process.has_synchronised {
            master.deployment.remember(process);
        }
        process.evidence.take_if(|evidence| *evidence == Evidence::UnknownMaster);
        // Replicas that are unknown here may have been started with a former master's address in their files.
        let has_unknown_replicas = !process.address_was_master
            && info.replicas.iter().any(|line| !master.has_node_at(&line.addr.0, line.addr.1));
        if !has_unknown_replicas
            && process.evidence.take_if(|evidence| *evidence == Evidence::UnknownReplicas).is_some()
        {
            // The unknown replicas may only be restarting, so the grace period begins anew.
            process.ready_at = now;
        }
        let found = match upstream {
            // A replica that has not synchronised may know our own master by another name.
            Some((host, port)) => (process.has_synchronised && !master.has_node_at(host, port))
                .then_some(Evidence::UnknownMaster),
            None => has_unknown_replicas.then_some(Evidence::UnknownReplicas),
        };
        process.evidence = process.evidence.or(found);
    }

    /// Whether `addr` is a node of this master, or one of the master's nodes reports that it follows `addr`.
    pub(super) fn knows_node(&self, m: usize, addr: &Addr) -> bool {
        let master = &self.masters[m];
        std::iter::once(&master.me).chain(master.replicas.values().map(|replica| &replica.me)).any(|node| {
            let upstream = self.links.get(&node.link).and_then(|link| link.process.upstream.as_ref());
            node.addr.same(addr) || upstream.is_some_and(|(host, port)| addr.is(host, *port))
        })
    }

    /// Notes that a Sentinel's hello, which names a master and its address, came through the node behind `key`.
    pub(super) fn note_watcher(&mut self, key: LinkKey, name: &str, host: &str, port: u16) {
        let Some(m) = self.sole_user(key).and_then(|(id, _)| self.index(id)) else { return };
        let (master, Some(link)) = (&self.masters[m], self.links.get_mut(&key)) else { return };
        // Another master name is no evidence if the hello names one of our nodes: one deployment may be watched under
        // two names.
        let names_our_node = master.has_node_at(host, port) && !link.addr.is(host, port);
        if name != master.name() && key != master.me.link && !names_our_node && link.process.is_master {
            link.process.evidence.get_or_insert(Evidence::OtherName);
        }
    }

    /// The process behind a link, if it holds data of a history that is unknown here.
    fn unrelated(&self, m: usize, key: LinkKey) -> Option<&Process> {
        let (deployment, process) = (&self.masters[m].deployment, &self.links.get(&key)?.process);
        let has_data = process.has_keys == Some(true) || process.has_synchronised;
        let can_compare = !deployment.replids.is_empty() && !process.replids.is_empty();
        (has_data && can_compare && !deployment.shares_history_with(process)).then_some(process)
    }

    /// The earliest time at which the node behind a link may be told to follow our master; `None` if it is a stranger.
    ///
    /// A master with unrelated data at a replica's address gets Redis's grace period, in which its replicas and
    /// Sentinels can show up.
    pub(super) fn may_be_ordered_at(&self, m: usize, key: LinkKey) -> Option<Ms> {
        match self.unrelated(m, key).filter(|process| !process.is_ours) {
            Some(process) if process.evidence.is_some() => None,
            Some(process) if process.is_master && !process.is_at_former_master => {
                Some(process.ready_at + 4 * self.timers.publish_period)
            }
            _ => Some(0),
        }
    }

    /// Whether the node behind a link may be told to follow our master now.
    pub(super) fn may_be_ordered(&self, m: usize, key: LinkKey, now: Ms) -> bool {
        self.may_be_ordered_at(m, key).is_some_and(|at| now >= at)
    }

    /// Whether the node behind a link holds another deployment's data, or may yet turn out to.
    pub(super) fn has_foreign_data(&self, m: usize, key: LinkKey, now: Ms) -> bool {
        self.unrelated(m, key).is_some_and(|process| process.evidence.is_some())
            || !self.may_be_ordered(m, key, now)
    }

    /// Whether the node behind a link has neither keys nor a part of this deployment's history, while other nodes may
    /// have keys.
    pub(super) fn has_nothing(&self, m: usize, key: LinkKey) -> bool {
        let (deployment, Some(link)) = (&self.masters[m].deployment, self.links.get(&key)) else {
            return false;
        };
        let process = &link.process;
        let has_history =
            (process.has_synchronised || process.is_master) && deployment.shares_history_with(process);
        process.has_keys == Some(false)
            && !has_history
            && !deployment.is_empty()
            && !self.are_all_up_and_empty(m)
    }

    /// Whether every known node answers and has no keys, so that no node with data is left to wait for.
    fn are_all_up_and_empty(&self, m: usize) -> bool {
        let master = &self.masters[m];
        std::iter::once(&master.me).chain(master.replicas.values().map(|replica| &replica.me)).all(|node| {
            self.links.get(&node.link).is_some_and(|link| {
                matches!(link.commands, ConnState::Up { since, .. } if link.process.alive_at >= since)
                    && !link.loading
                    && link.process.has_keys == Some(false)
            })
        })
    }

    /// Logs once for each process why a replica is left alone or passed over.
    pub(super) fn explain_exclusion(&mut self, m: usize, name: &str) {
        let master = &self.masters[m];
        let Some(key) = master.replicas.get(name).map(|replica| replica.me.link) else { return };
        let evidence = self.unrelated(m, key).filter(|process| !process.is_ours).and_then(|p| p.evidence);
        let of = master.name();
        let text = if let Some(evidence) = evidence {
            format!(
                "{name} seems to belong to another deployment than {of}: its history is unrelated, and it {}. It is neither \
                 promoted nor reconfigured. To forget it: SENTINEL RESET {of}. To make it a replica, which replaces its data: \
                 send it REPLICAOF {} {}",
                evidence.text(),
                master.me.addr.announced(self.globals.announce_hostnames),
                master.me.addr.port
            )
        } else if master.o_down_since.is_some()
            && !master.cfg.promote_any_replica
            && !self.has_set(m)
            && self.has_nothing(m, key)
        {
            format!(
                "{name} is not promoted: it is empty and has not copied the master, so the other nodes of {of} would lose their data \
                 to it. Bring back a node that has the data, or go on without them: SENTINEL FAILOVER {of}"
            )
        } else {
            return;
        };
        if self
            .links
            .get_mut(&key)
            .is_some_and(|link| !std::mem::replace(&mut link.process.is_explained, true))
        {
            self.log(Level::Warning, text);
        }
    }
}
