//! The agents' reports on whether their hosts could hold a master's virtual IPs (`SENTINEL VOUCH ... REPORT`).
//!
//! An agent reports at each change, and four times a second. A host whose reports have ended counts as unable, and one
//! that has never reported is unknown. Reports only steer the choice of a master (`stranded.rs`). They have no part in
//! the proof that no two hosts answer, and are not stored.

use std::net::IpAddr;

use redoubt_history::{Event, STALL_MS};

use super::model::{Addr, Master, Target};
use super::timers::{Due, Ms};
use super::{Core, Level, Output};

/// The state of a host that answers for the addresses.
const HOLDING: &str = "holding";
/// The state of a host that could answer for them. Every other word names an obstacle.
const READY: &str = "ready";
/// The state of a host whose agent has ended, or hangs.
const SILENT: &str = "silent";

/// The least time for which a host may be unable, so that a restart or a short stall of its agent moves nothing.
const LEAST_PATIENCE_MS: Ms = 2000;
/// Without `sentinel vip`, the virtual IPs count as given up once all agents have been silent for this long.
const GIVEN_UP_MS: Ms = 60_000;
/// A host that has been able for this long, and for several probations, begins again with the shortest one.
const PARDON_MS: Ms = 3_600_000;

/// An agent's report on its host.
#[derive(Clone, Debug)]
pub(super) struct Report {
    pub state: String,
    pub interface: String,
    /// The interface on the addresses' network, if the agent's file names another.
    pub better_interface: Option<String>,
    /// The virtual IPs in the agent's file. The list is empty if the agent has not named them.
    pub addresses: Vec<IpAddr>,
    /// The length of a lapse of the lease that ends with this report.
    pub lapse_ms: Option<Ms>,
    /// A router or a hoster has to move the addresses.
    pub is_routed: bool,
}

/// The host of one node, by its agent's reports.
#[derive(Debug)]
pub struct Host {
    node: Addr,
    report: Report,
    heard_at: Ms,
    /// The time of the last report that the host holds the addresses, unless its node has been a replica since.
    held_at: Option<Ms>,
    state_since: Ms,
    /// When the host last became able or unable.
    turned_at: Ms,
    /// For how long the host was unable before `turned_at`. Short recoveries do not reset this, or a master would stay
    /// behind a flapping cable.
    unable_ms: Ms,
    /// How often the master has had to leave this host.
    departures: u32,
}

impl Host {
    fn new(node: Addr, report: Report, now: Ms) -> Host {
        Host {
            node,
            report,
            heard_at: now,
            held_at: None,
            state_since: now,
            turned_at: now,
            unable_ms: 0,
            departures: 0,
        }
    }

    pub(super) fn state(&self) -> &str {
        &self.report.state
    }

    pub(super) fn is_able(&self) -> bool {
        [HOLDING, READY].contains(&self.state())
    }

    /// Takes a state that began at `at`. Returns whether the host has become able or unable.
    fn enter(&mut self, state: &str, at: Ms, patience_ms: Ms) -> bool {
        let was_able = self.is_able();
        if self.state() != state {
            (self.report.state, self.state_since) = (state.to_owned(), at);
        }
        if self.is_able() == was_able {
            return false;
        }
        let lasted_ms = at - std::mem::replace(&mut self.turned_at, at);
        if !was_able {
            self.unable_ms += lasted_ms;
        } else if lasted_ms >= PARDON_MS.max(self.probation_ms(patience_ms).saturating_mul(4)) {
            (self.unable_ms, self.departures) = (0, 0);
        } else if lasted_ms >= patience_ms {
            self.unable_ms = 0;
        }
        true
    }

    /// The length of the addresses' outage that this report ends, if there was one. An agent measures the lapses of its
    /// lease, but not its own restart, so that is timed by its reports.
    fn end_outage(&mut self, report: &Report, is_master: bool, now: Ms) -> Option<Ms> {
        if !is_master {
            self.held_at = None;
        }
        if !is_master || report.state != HOLDING {
            return None;
        }
        let gap_ms = self.held_at.replace(now).map(|at| now - at);
        // Silence alone may be a fault of the way to this Sentinel.
        let had_let_go = ![HOLDING, SILENT].contains(&self.state());
        report.lapse_ms.or(gap_ms.filter(|ms| had_let_go && *ms >= STALL_MS))
    }

    /// The time from which a master should leave this host, if it is unable.
    pub(super) fn given_up_at(&self, patience_ms: Ms) -> Option<Ms> {
        (!self.is_able()).then(|| self.turned_at + patience_ms.saturating_sub(self.unable_ms))
    }

    /// The time from which a master may move to this host, if it is able.
    pub(super) fn trusted_at(&self, patience_ms: Ms) -> Option<Ms> {
        self.is_able().then(|| self.turned_at.saturating_add(self.probation_ms(patience_ms)))
    }

    /// The probation doubles with each departure. With a limit, a fault that all hosts share and that only the master's
    /// host can notice would move the master for ever.
    fn probation_ms(&self, patience_ms: Ms) -> Ms {
        patience_ms.saturating_mul(2_u64.saturating_pow(self.departures))
    }

    /// Whether the agent's file names the wrong interface, or lacks one of `vips`. That may work, so it moves nothing.
    pub(super) fn is_doubtful(&self, vips: &[IpAddr]) -> bool {
        let Report { better_interface, addresses, .. } = &self.report;
        better_interface.is_some() || (!addresses.is_empty() && !vips.iter().all(|ip| addresses.contains(ip)))
    }

    /// Whether the agent has reported so lately that it is probably alive.
    pub(super) fn is_heard(&self, now: Ms) -> bool {
        now < self.heard_at + LEAST_PATIENCE_MS / 2
    }

    /// Leaves a stall of this Sentinel out of the agent's silence.
    pub(super) fn postpone(&mut self, late_ms: Ms, now: Ms) {
        if self.state() != SILENT {
            self.heard_at = now.min(self.heard_at + late_ms);
        }
    }

    /// The host's fields in SENTINEL MASTER and SENTINEL REPLICAS.
    pub(super) fn fields(&self, now: Ms) -> Vec<(&'static str, String)> {
        let mut fields = vec![
            ("vip-agent", self.report.state.clone()),
            ("vip-agent-time", (now - self.state_since).to_string()),
            ("vip-agent-refresh", (now - self.heard_at).to_string()),
            ("vip-interface", self.report.interface.clone()),
        ];
        fields.extend(self.report.better_interface.clone().map(|name| ("vip-better-interface", name)));
        if !self.report.addresses.is_empty() {
            let addresses: Vec<String> = self.report.addresses.iter().map(IpAddr::to_string).collect();
            fields.push(("vip-addresses", addresses.join(",")));
        }
        if self.report.is_routed {
            fields.push(("vip-routed", "yes".into()));
        }
        fields
    }

    pub(super) fn figures(&self) -> HostFigures {
        HostFigures {
            node: self.node.name(false),
            is_able: self.is_able(),
            is_holding: self.state() == HOLDING,
        }
    }
}

/// The metrics of a host whose agent has reported.
#[derive(Debug)]
pub struct HostFigures {
    /// The address of the host's node.
    pub node: String,
    /// Whether the host could hold the virtual IPs.
    pub is_able: bool,
    /// Whether it answers for them.
    pub is_holding: bool,
}

impl Master {
    /// The host of the node at `addr`, if its agent has reported.
    pub(super) fn host(&self, addr: &Addr) -> Option<&Host> {
        self.hosts.iter().find(|host| host.node.same(addr))
    }

    /// For how long a report lasts, and for how long the master's host may be unable.
    pub(super) fn patience_ms(&self) -> Ms {
        self.cfg.down_after_ms.max(LEAST_PATIENCE_MS)
    }

    /// A node's rank among equal successors, the lowest first. Doubtful and unable hosts come last, whatever their
    /// priority. Of two nodes with the same priority, the one whose host is known to be able comes first.
    pub(super) fn preference(&self, addr: &Addr, priority: i64) -> i64 {
        let rank = 2 * priority.clamp(0, i32::MAX.into());
        match self.host(addr) {
            Some(host) if !host.is_able() => rank + (2 << 32),
            Some(host) if host.is_doubtful(&self.cfg.vips) => rank + (1 << 32),
            None => rank + 1,
            Some(_) => rank,
        }
    }

    /// Lengthens the probation of the master's host.
    pub(super) fn count_departure(&mut self) {
        for host in self.hosts.iter_mut().filter(|host| host.node.same(&self.me.addr)) {
            host.departures += 1;
        }
    }

    fn node_where(&self, is_it: impl Fn(&Addr) -> bool) -> Option<(Target, Addr)> {
        if is_it(&self.me.addr) {
            return Some((Target::Master, self.me.addr.clone()));
        }
        let (name, replica) = self.replicas.iter().find(|(_, replica)| is_it(&replica.me.addr))?;
        Some((Target::Replica(name.clone()), replica.me.addr.clone()))
    }
}

impl Core {
    /// Takes the report of the host that has the comma-separated `ips`. It is dropped if we know no node there.
    pub(super) fn host_reported(&mut self, m: usize, ips: &str, port: u16, report: Report, now: Ms) {
        let master = &mut self.masters[m];
        let Some((target, node)) = master.node_where(|addr| ips.split(',').any(|ip| addr.is(ip, port)))
        else {
            return;
        };
        let known = master.hosts.iter().position(|host| host.node.same(&node));
        let (at, patience_ms) = (known.unwrap_or(master.hosts.len()), master.patience_ms());
        if known.is_none() {
            master.hosts.push(Host::new(node, Report { state: READY.into(), ..report.clone() }, now));
        }
        let host = &mut master.hosts[at];
        if let Some(duration_ms) = host.end_outage(&report, matches!(target, Target::Master), now) {
            let (name, node) = (master.cfg.name.clone(), host.node.name(false));
            self.out.push_back(Output::Record(Event::VipOutage { master: name, node, duration_ms }));
        }
        let has_turned = host.enter(&report.state, now, patience_ms);
        if has_turned || known.is_none() || !host.is_heard(now) {
            master.due = now;
        }
        (host.report, host.heard_at) = (report, now);
        if has_turned {
            self.announce_host(m, at, &target);
        }
    }

    /// Lets reports expire, and forgets those whose node is forgotten.
    pub(super) fn expire_reports(&mut self, m: usize, now: Ms, due: &mut Due) {
        let Master { cfg, hosts, .. } = &mut self.masters[m];
        if cfg.vips.is_empty()
            && hosts.iter().all(|host| host.state() == SILENT && now >= host.heard_at + GIVEN_UP_MS)
        {
            hosts.clear();
        }
        for at in (0..self.masters[m].hosts.len()).rev() {
            let master = &mut self.masters[m];
            let (host, patience_ms) = (&master.hosts[at], master.patience_ms());
            let Some((target, _)) = master.node_where(|addr| addr.same(&host.node)) else {
                master.hosts.remove(at);
                continue;
            };
            let heard_at = host.heard_at;
            if due.passed(now, heard_at + patience_ms)
                && master.hosts[at].enter(SILENT, heard_at, patience_ms)
            {
                self.announce_host(m, at, &target);
            }
        }
    }

    /// Publishes that a host has become able or unable.
    fn announce_host(&mut self, m: usize, at: usize, target: &Target) {
        let host = &self.masters[m].hosts[at];
        let event = if host.is_able() { "-vip-unable" } else { "+vip-unable" };
        let text = format!("{} #{}", self.describe(m, target), host.state());
        self.event_text(Level::Notice, event, Some(self.master_id(m)), text);
    }
}
