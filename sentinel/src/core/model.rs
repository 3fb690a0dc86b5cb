//! A Sentinel's state: monitored masters, their replicas, the other Sentinels that watch them, and how far a failover
//! has come.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::agents::Host;
use super::config::MasterConfig;
use super::history::Course;
use super::insync::{Farewell, Leader, Record, Report};
use super::link::LinkKey;
use super::overtaken::{Comeback, Guard, Hold};
use super::planned::Leaving;
use super::stranded::Stranding;
use super::strangers::Deployment;
use super::timers::Ms;
use super::vouch::Vouched;

/// An instance's address: the host name it is known by, and the IP that name resolves to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Addr {
    /// Host name as configured or announced; equals `ip` where an address was given.
    pub host: String,
    /// The IP address.
    pub ip: String,
    /// TCP port; 0 is never connected to.
    pub port: u16,
}

impl Addr {
    /// Creates an address from an IP, which is stored in its shortest spelling.
    pub fn of_ip(ip: &str, port: u16) -> Self {
        let ip = parse_ip(ip).map_or_else(|| ip.to_string(), |ip| ip.to_string());
        Addr { host: ip.clone(), ip, port }
    }

    /// Whether this address and `other` have the same port, and the same IP or host name.
    pub fn same(&self, other: &Addr) -> bool {
        self.is(&other.ip, other.port) || self.is(&other.host, other.port)
    }

    /// Whether `host`, a name or an IP, and `port` denote this address.
    pub fn is(&self, host: &str, port: u16) -> bool {
        let is_host = || self.ip.eq_ignore_ascii_case(host) || self.host.eq_ignore_ascii_case(host);
        // An IPv6 address has many spellings, so compare the parsed addresses too.
        let is_ip = || host.contains(':') && parse_ip(host).is_some_and(|ip| parse_ip(&self.ip) == Some(ip));
        self.port == port && (is_host() || is_ip())
    }

    /// The host to announce: the host name with `announce-hostnames`, else the IP.
    pub fn announced(&self, hostnames: bool) -> &str {
        if hostnames { &self.host } else { &self.ip }
    }

    /// `ip:port`, the name of a replica; IPv6 in brackets.
    pub fn name(&self, hostnames: bool) -> String {
        let host = self.announced(hostnames);
        if host.contains(':') { format!("[{host}]:{}", self.port) } else { format!("{host}:{}", self.port) }
    }
}

/// Parses an IP address. An IPv4 address written as IPv6 becomes IPv4.
fn parse_ip(text: &str) -> Option<IpAddr> {
    text.parse().ok().map(|ip: IpAddr| ip.to_canonical())
}

/// The role that a data node reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The node reports `role:master`.
    Master,
    /// The node reports `role:slave`.
    Slave,
}

impl Role {
    /// Redis's name for the role.
    pub fn word(self) -> &'static str {
        match self {
            Role::Master => "master",
            Role::Slave => "slave",
        }
    }
}

/// A node's replication position: the id of a history of writes, and an offset in it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Position {
    /// The id of the node's history (`master_replid`).
    pub replid: String,
    /// The offset that the node has reached.
    pub offset: u64,
    /// The history that the current history continues (`master_replid2`), and the offset up to which the two are the
    /// same.
    pub before: Option<(String, u64)>,
}

/// The id of a master within this process; never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MasterId(pub u64);

/// One of the instances that belong to a master.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// The master itself.
    Master,
    /// A replica, by name.
    Replica(String),
    /// Another Sentinel, by run id.
    Peer(String),
}

/// The state common to masters, replicas and Sentinels.
#[derive(Debug)]
pub struct Instance {
    /// The instance's address.
    pub addr: Addr,
    /// The instance's run id, once it is known.
    pub run_id: Option<String>,
    /// The instance's link: its connections and record of liveness. A peer Sentinel's link is shared among masters.
    pub link: LinkKey,
    /// The time since which the instance has been subjectively down.
    pub s_down_since: Option<Ms>,
    /// When the instance last became subjectively or objectively down.
    pub last_down_at: Option<Ms>,
    /// Whether a SCRIPT KILL was sent in this episode of SDOWN.
    pub script_kill_sent: bool,
    /// The role in the instance's last INFO.
    pub role_reported: Role,
    /// The time since which the instance has reported its current role.
    pub role_reported_at: Ms,
    /// When the last INFO arrived.
    pub info_at: Option<Ms>,
    /// When the last INFO was asked for.
    pub info_asked_at: Option<Ms>,
    /// When the last complete INFO was asked for.
    pub full_info_asked_at: Option<Ms>,
    /// The last complete INFO.
    pub info_text: String,
    /// The node's history and offset, if known. For a master that waits to be confirmed, they are from before its
    /// restart.
    pub position: Option<Position>,
    /// When the last hello was sent to the instance.
    pub published_at: Option<Ms>,
    /// When the instance's next probe or verdict is due.
    pub due: Ms,
}

impl Instance {
    /// Creates an instance of which nothing is known yet.
    pub fn new(addr: Addr, link: LinkKey, role: Role, now: Ms) -> Self {
        Instance {
            addr,
            run_id: None,
            link,
            s_down_since: None,
            last_down_at: None,
            script_kill_sent: false,
            role_reported: role,
            role_reported_at: now,
            info_at: None,
            info_asked_at: None,
            full_info_asked_at: None,
            info_text: String::new(),
            position: None,
            published_at: None,
            due: now,
        }
    }

    /// Whether the instance is subjectively down.
    pub fn s_down(&self) -> bool {
        self.s_down_since.is_some()
    }
}

/// A replica's progress in switching to the promoted replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reconf {
    /// SLAVEOF has not been sent yet.
    None,
    /// SLAVEOF was sent at the given time.
    Sent(Ms),
    /// The replica names the new master, but its link is not up yet.
    InProgress(Ms),
    /// The replica's link to the new master is up, or we gave up on it.
    Done,
}

/// A replica of a monitored master.
#[derive(Debug)]
pub struct Replica {
    /// The state common to all instances.
    pub me: Instance,
    /// The replica's `slave_priority`; a replica with 0 is never promoted.
    pub priority: i64,
    /// The replica's replication offset (`slave_repl_offset`).
    pub offset: u64,
    /// The host of the master that the replica follows (`master_host`).
    pub master_host: Option<String>,
    /// The port of the master that the replica follows (`master_port`).
    pub master_port: u16,
    /// Whether the replica's link to its master is up (`master_link_status:up`).
    pub link_up: bool,
    /// Whether the replica is receiving a snapshot.
    pub syncing: bool,
    /// Whether the replica's data may not be what its offset says.
    pub may_differ: bool,
    /// Set while the replica holds back: it keeps its data instead of copying a master that has lost them.
    pub hold: Option<Hold>,
    /// How long the replica reports having been without its master, in milliseconds.
    pub link_down_ms: Ms,
    /// `replica_announced`; false hides the replica from SENTINEL REPLICAS.
    pub announced: bool,
    /// When the replica last changed master or role.
    pub conf_changed_at: Ms,
    /// Whether this is the replica being promoted.
    pub promoted: bool,
    /// Progress of the reconfiguration after a promotion.
    pub reconf: Reconf,
    /// When the master last listed this replica.
    pub named_at: Ms,
}

impl Replica {
    /// Creates a replica of which nothing is known yet.
    pub fn new(me: Instance, now: Ms) -> Self {
        Replica {
            me,
            priority: 100,
            offset: 0,
            master_host: None,
            master_port: 0,
            link_up: false,
            syncing: false,
            may_differ: false,
            hold: None,
            link_down_ms: 0,
            announced: true,
            conf_changed_at: now,
            promoted: false,
            reconf: Reconf::None,
            named_at: now,
        }
    }

    /// Whether the replica reports that it follows the node at `addr`.
    pub fn follows(&self, addr: &Addr) -> bool {
        self.me.role_reported == Role::Slave
            && self.master_host.as_ref().is_some_and(|host| addr.is(host, self.master_port))
    }
}

/// A master's newer configuration while it is being written to disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Coming {
    /// The new config epoch.
    pub epoch: u64,
    /// The master's new address.
    pub addr: Addr,
    /// The Sentinel that announced the configuration; `None` for our own promotion.
    pub from: Option<String>,
    /// When we learnt of the configuration.
    pub since: Ms,
}

/// The epochs in a hello that a Sentinel sent us directly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OwnHello {
    /// The time at which the hello arrived.
    pub at: Ms,
    /// The sender's current epoch.
    pub epoch: u64,
    /// The sender's config epoch of the master.
    pub config_epoch: u64,
}

/// Another Sentinel's answer to SENTINEL EPOCHS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Epochs {
    /// The time of the request. The answer was true at that time or later.
    pub asked_at: Ms,
    /// The peer's current epoch.
    pub epoch: u64,
    /// The peer's config epoch of the master.
    pub config_epoch: u64,
}

/// Another Sentinel that watches the same master.
#[derive(Debug)]
pub struct Peer {
    /// The state common to all instances; `run_id` is the peer's id.
    pub me: Instance,
    /// When the peer's last hello arrived.
    pub hello_at: Ms,
    /// Whether the peer has answered that it sees the master down.
    pub says_down: bool,
    /// When the peer last answered IS-MASTER-DOWN-BY-ADDR.
    pub answered_at: Option<Ms>,
    /// When the peer was last sent IS-MASTER-DOWN-BY-ADDR.
    pub asked_at: Option<Ms>,
    /// Whether an IS-MASTER-DOWN-BY-ADDR to the peer is unanswered.
    pub asking: bool,
    /// The epoch of the last vote request that the peer answered, whether or not it gave us its vote.
    pub answered_epoch: u64,
    /// The peer's last hello that came directly, not through a data node, which may have delayed it.
    pub own_hello: Option<OwnHello>,
    /// When the peer was sent SENTINEL EPOCHS, if nothing has been received from it since.
    pub epochs_asked_at: Option<Ms>,
    /// The peer's last answer to SENTINEL EPOCHS.
    pub epochs: Option<Epochs>,
    /// The peer's last answer about the in-sync set, or its error.
    pub report: Option<Result<Report, String>>,
    /// The Sentinel that the peer voted for.
    pub leader: Option<String>,
    /// The epoch of the peer's vote.
    pub leader_epoch: u64,
}

impl Peer {
    /// A newly discovered Sentinel.
    pub fn new(me: Instance, now: Ms) -> Self {
        Peer {
            me,
            hello_at: now,
            says_down: false,
            answered_at: None,
            asked_at: None,
            asking: false,
            answered_epoch: 0,
            own_hello: None,
            epochs_asked_at: None,
            epochs: None,
            report: None,
            leader: None,
            leader_epoch: 0,
        }
    }
}

/// The steps of a failover, as the leader goes through them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FailoverState {
    /// The candidate is collecting votes.
    WaitStart,
    /// The leader is elected, and is choosing the replica to promote.
    SelectSlave,
    /// The replica is chosen; waiting for a connection to send the promotion.
    SendSlaveofNoOne,
    /// The promotion is sent; waiting for the replica to be a master.
    WaitPromotion,
    /// The replica is promoted; reconfiguring the other replicas.
    ReconfSlaves,
    /// The failover is done, and the master's entry takes the new address.
    UpdateConfig,
}

impl FailoverState {
    /// The state's name in SENTINEL MASTER.
    pub fn word(self) -> &'static str {
        match self {
            FailoverState::WaitStart => "wait_start",
            FailoverState::SelectSlave => "select_slave",
            FailoverState::SendSlaveofNoOne => "send_slaveof_noone",
            FailoverState::WaitPromotion => "wait_promotion",
            FailoverState::ReconfSlaves => "reconf_slaves",
            FailoverState::UpdateConfig => "update_config",
        }
    }
}

/// The cause of a failover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The master is objectively down.
    Down,
    /// The master came back with less data than a replica holds.
    Overtaken,
    /// An operator asked for the failover: votes are sought, agreement is not required.
    Operator,
    /// An operator asked for the failover, and no write may be lost.
    Coordinated,
    /// The master asked for the failover, and no write may be lost.
    Handover,
    /// An operator asked for the failover, and a node outside of the in-sync set may take over.
    AcceptLoss,
    /// The master cannot do its job, a replica can, and no write may be lost.
    Sick,
    /// The master's host cannot hold the virtual IPs, a replica's can, and no write may be lost.
    Stranded,
    /// All nodes of the in-sync set have returned with their files, but perhaps without their last writes.
    PowerCut,
}

impl Cause {
    /// Whether the failover pauses writes until the successor has all of them.
    pub fn is_coordinated(self) -> bool {
        matches!(self, Cause::Coordinated | Cause::Handover | Cause::Sick | Cause::Stranded)
    }

    /// Whether the failover follows from what the master or its agent reports.
    pub fn is_masters_own(self) -> bool {
        matches!(self, Cause::Handover | Cause::Sick | Cause::Stranded)
    }

    /// Whether a copy outside of the in-sync set takes over, so that acknowledged writes may be lost.
    pub fn begins_set_anew(self) -> bool {
        matches!(self, Cause::AcceptLoss | Cause::PowerCut)
    }
}

/// How far a coordinated failover has come in handing the writes over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Handover {
    /// The master was told to pause writes at the given time; its final offset is not known yet.
    Pausing(Ms),
    /// Writes have been paused since the given time, and the replica has to reach the given offset.
    CatchingUp(Ms, u64),
}

/// A failover that this Sentinel leads or is a candidate for.
#[derive(Debug)]
pub struct Failover {
    /// The cause of the failover.
    pub cause: Cause,
    /// The current step.
    pub state: FailoverState,
    /// The failover's epoch, which becomes the config epoch of the new master.
    pub epoch: u64,
    /// When the failover began.
    pub started_at: Ms,
    /// When the failover entered `state`.
    pub state_at: Ms,
    /// The deadline for votes.
    pub election_ends_at: Ms,
    /// Whether the epoch and our vote for ourselves are on disk, so that they may be sent.
    pub durable: bool,
    /// Whether an operator's failover continues without the votes, in an epoch that no election reaches.
    pub alone: bool,
    /// The replica being promoted, by name.
    pub promoted: Option<String>,
    /// Whether the promotion was sent and not refused. If so, no other replica is promoted in this epoch.
    pub sent: bool,
    /// Whether the connection broke before the promotion was answered, so that the replica may be a master.
    pub unsure: bool,
    /// Replicas that refused to be promoted.
    pub refused: Vec<String>,
    /// Whether writes are paused until the replica has all of them. An operator's plain failover does that if the master answers.
    pub is_coordinated: bool,
    /// The progress of a coordinated handover, while the old master's writes are paused.
    pub handover: Option<Handover>,
}

impl Failover {
    /// A candidacy that ends without result after `timeout` ms.
    pub fn new(cause: Cause, epoch: u64, now: Ms, timeout: Ms) -> Self {
        Failover {
            cause,
            state: FailoverState::WaitStart,
            epoch,
            started_at: now,
            state_at: now,
            election_ends_at: now + timeout,
            durable: false,
            alone: false,
            promoted: None,
            sent: false,
            unsure: false,
            refused: Vec::new(),
            is_coordinated: cause.is_coordinated(),
            handover: None,
        }
    }

    /// Whether an operator asked for the failover.
    pub fn forced(&self) -> bool {
        matches!(self.cause, Cause::Operator | Cause::Coordinated)
    }
}

/// The state that decides when this Sentinel may run for election again.
#[derive(Debug, Default)]
pub struct Candidacy {
    /// When the first Sentinel may run for election in this ODOWN; the other Sentinels follow one after the other.
    pub turns_from: Ms,
    /// The time until which a vote for another Sentinel, or an election without result, bars our candidacy.
    pub not_before: Ms,
    /// The number of consecutive elections that brought no lasting new master; each doubles the pause before the next.
    pub failures: u32,
    /// The last Sentinel other than ourselves that we voted for, and when.
    pub voted_other: Option<(String, Ms)>,
    /// Whether the pause for the failed leader that `voted_other` names has been taken into account.
    pub counted: bool,
    /// The time since which there has been no replica to promote, in this ODOWN.
    pub nobody_since: Option<Ms>,
    /// Set while the master asks to be replaced.
    pub leaving: Option<Leaving>,
    /// The times of our last attempt, for the history.
    pub course: Course,
}

/// A monitored master.
#[derive(Debug)]
pub struct Master {
    /// The master's id within this process.
    pub id: MasterId,
    /// The master's settings, with its name.
    pub cfg: MasterConfig,
    /// The state common to all instances.
    pub me: Instance,
    /// The master's replicas by name.
    pub replicas: BTreeMap<String, Replica>,
    /// The other Sentinels by id.
    pub peers: BTreeMap<String, Peer>,
    /// Sentinels that were forgotten because they were gone for long, with their last address.
    pub forgotten: BTreeMap<String, Addr>,
    /// The ids of the Sentinels that an operator has given up with SENTINEL PRUNE.
    pub pruned: Vec<String>,
    /// The time since which the master has been objectively down.
    pub o_down_since: Option<Ms>,
    /// The epoch in which the master's current address was agreed on.
    pub config_epoch: u64,
    /// A newer configuration that takes effect once it is on disk.
    pub coming: Option<Coming>,
    /// The Sentinel that we last voted for; not kept over a restart.
    pub leader: Option<String>,
    /// The epoch of our last vote; on disk before the vote is sent.
    pub leader_epoch: u64,
    /// The number of the disk write that holds our last vote. The vote is not sent before that write is done.
    pub vote_seq: u64,
    /// Our own failover, if one is under way.
    pub failover: Option<Failover>,
    /// The replica that the operator's last coordinated failover named, if it named one.
    pub named_successor: Option<Addr>,
    /// The state that decides when we may run for election.
    pub candidacy: Candidacy,
    /// The time since which the master is known to have restarted; cleared by the next PONG.
    pub rebooted_at: Option<Ms>,
    /// The time since which the master has served: its promotion or the end of its last ODOWN, if this process saw one.
    pub serves_since: Option<Ms>,
    /// Set while the master refuses writes until a majority of the Sentinels confirms it.
    pub guard: Option<Guard>,
    /// The facts known about the master's last start.
    pub comeback: Comeback,
    /// The record of the deployment's data, under this master and earlier ones.
    pub deployment: Deployment,
    /// The addresses of this master that we vouched for, and when.
    pub vouched: Vouched,
    /// The hosts whose agents have reported.
    pub hosts: Vec<Host>,
    /// Our verdict on the master's host.
    pub stranding: Stranding,
    /// The state of the master's in-sync set.
    pub insync: Leader,
    /// Our leaving of the voters of an automatic set, and the clients whose SENTINEL REMOVE waits for that.
    pub(super) farewell: Option<Farewell>,
    pub(super) removers: Vec<super::commands::Postponed>,
    /// The in-sync record that was last announced in events.
    pub announced_set: Option<Record>,
    /// When the master as a whole must next be evaluated.
    pub due: Ms,
    /// When something is next due for one of the master's instances.
    pub instances_due: Ms,
}

impl Master {
    /// The name under which the master is monitored.
    pub fn name(&self) -> &str {
        &self.cfg.name
    }

    /// The instance that `target` names.
    pub fn instance(&self, target: &Target) -> Option<&Instance> {
        match target {
            Target::Master => Some(&self.me),
            Target::Replica(name) => self.replicas.get(name).map(|r| &r.me),
            Target::Peer(id) => self.peers.get(id).map(|p| &p.me),
        }
    }

    /// A mutable reference to the instance that `target` names.
    pub fn instance_mut(&mut self, target: &Target) -> Option<&mut Instance> {
        match target {
            Target::Master => Some(&mut self.me),
            Target::Replica(name) => self.replicas.get_mut(name).map(|r| &mut r.me),
            Target::Peer(id) => self.peers.get_mut(id).map(|p| &mut p.me),
        }
    }

    /// Every instance of this master, the master first.
    pub fn targets(&self) -> Vec<Target> {
        let replicas = self.replicas.keys().cloned().map(Target::Replica);
        let peers = self.peers.keys().cloned().map(Target::Peer);
        std::iter::once(Target::Master).chain(replicas).chain(peers).collect()
    }

    /// The master's instances for which something is due.
    pub fn due_targets(&self, now: Ms) -> Vec<Target> {
        let due = |i: &Instance| i.due <= now;
        let master = due(&self.me).then_some(Target::Master);
        let replicas =
            self.replicas.iter().filter(|(_, r)| due(&r.me)).map(|(n, _)| Target::Replica(n.clone()));
        let peers = self.peers.iter().filter(|(_, p)| due(&p.me)).map(|(id, _)| Target::Peer(id.clone()));
        master.into_iter().chain(replicas).chain(peers).collect()
    }

    /// The earliest time at which something is due for one of the master's instances.
    pub fn first_instance_due(&self) -> Ms {
        let replicas = self.replicas.values().map(|r| r.me.due);
        let peers = self.peers.values().map(|p| p.me.due);
        replicas.chain(peers).fold(self.me.due, Ms::min)
    }

    /// The state of our failover, if there is one.
    pub fn failover_state(&self) -> Option<FailoverState> {
        self.failover.as_ref().map(|f| f.state)
    }

    /// The only replica that a failover with this cause may promote, if an operator has named one.
    pub fn successor_named_for(&self, cause: Cause) -> Option<&Addr> {
        self.named_successor.as_ref().filter(|_| cause == Cause::Coordinated)
    }

    /// The replica being promoted.
    pub fn promoted(&self) -> Option<&Replica> {
        self.failover.as_ref()?.promoted.as_ref().and_then(|name| self.replicas.get(name))
    }

    /// The promoted replica, with its name, once it is the master that clients should use.
    pub fn successor(&self) -> Option<(&String, &Replica)> {
        let failover = self.failover.as_ref().filter(|f| f.state >= FailoverState::ReconfSlaves)?;
        self.replicas.get_key_value(failover.promoted.as_ref()?)
    }

    /// The address clients should use.
    pub fn current_addr(&self) -> &Addr {
        self.successor().map_or(&self.me.addr, |(_, replica)| &replica.me.addr)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ipv6_address_is_the_same_in_every_spelling() {
        let addr = Addr::of_ip("2001:DB8:0:0::1", 6379);
        assert_eq!(addr.name(false), "[2001:db8::1]:6379");
        assert!(addr.is("2001:db8:0::0:1", 6379) && addr.same(&Addr::of_ip("2001:db8::0001", 6379)));
        assert!(!addr.is("2001:db8::2", 6379) && !addr.is("2001:db8::1", 6380));
        assert!(Addr::of_ip("::ffff:10.0.0.1", 1).same(&Addr::of_ip("10.0.0.1", 1)));
        let named = Addr { host: "db".into(), ip: "2001:db8::1".into(), port: 1 };
        assert!(named.is("DB", 1) && named.is("2001:db8::0:1", 1));
    }
}
