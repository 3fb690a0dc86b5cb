//! The rules that no run may break, checked on what can be observed: what Sentinels send, publish and write, not their
//! internal state.
//!
//! - A Sentinel votes once for each master and epoch, also across crashes, and its vote is on disk
//!   before anybody hears of it.
//! - For each master and epoch there is at most one leader. It has the votes of the majority of all Sentinels, and of
//!   the quorum, in that very epoch, and when it became a candidate a quorum saw the master down, unless an operator
//!   asked for the failover, or a replica holds more than the master came back with.
//! - Only a leader promotes, and only one node in each epoch; a configuration epoch stands for one address.
//! - The master that a Sentinel reports never goes back to an older epoch, also across crashes.
//! - A Sentinel that vouches for a node never overstates the time since it vouched for another (see `agents`).
//! - No node gives up its data for a master that forgot them, or for a stranger, unless a person said so (see `last_copy`).

use std::collections::{BTreeMap, BTreeSet};

use redoubt_insync::{Ending, Order};
use redoubt_sentinel::core::StateLine;
use redoubt_sentinel::core::value::Value;

use super::net::{Command, Host};
use super::node::Server;
use super::plan::Kind;
use super::time::{MS, SECOND, Us};
use super::world::World;

/// An invariant that the simulator checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// One vote for each Sentinel, master and epoch.
    OneVote,
    /// A vote is on disk before it is sent.
    VoteOnDisk,
    /// One leader for each master and epoch.
    OneLeader,
    /// A leader has the votes of the majority and of the quorum.
    Majority,
    /// A candidate knows of a quorum that sees the master down, or its host unable to hold the virtual IP.
    Quorum,
    /// Only a leader promotes.
    OnlyLeaders,
    /// One master for each configuration epoch.
    OneMaster,
    /// The configuration that a Sentinel reports never goes back to an older epoch.
    NeverBack,
    /// A Sentinel never overstates the time since it last vouched for another node.
    Vouched,
    /// No node gives up its data for a master that forgot them.
    LastCopy,
    /// With an in-sync set, no write that a client knows of is lost.
    Kept,
    /// With an in-sync set, no read is stale.
    Fresh,
    /// With `min-sync-zones 2`, a write is acknowledged only under a record whose set spans two zones.
    TwoZones,
    /// A site that stands by takes over only at a person's word, and the serving site does not depend on it.
    Standby,
    /// An epoch has one record of the in-sync set, and a majority has it on disk before a master receives it.
    Recorded,
    /// With an in-sync set, writes resume in time while a majority of the Sentinels and a healthy member reach each other.
    Service,
    /// After a power cut the Sentinels wait for all nodes of the record, and go on with the fullest copy.
    Fullest,
    /// No fault ends an automatic set.
    Lasts,
    /// Lost volumes found no second deployment while a node has data, or a Sentinel its record.
    OneDeployment,
    /// The master leaves a host that cannot hold the virtual IP in time, and moves no more often than that needs.
    Stranded,
    /// After the faults, all Sentinels and nodes agree within the time bound, and keep agreeing.
    Agreement,
    /// Not a rule: redis-sentinel may end up with its own master for an epoch. It counts votes of its newest epoch
    /// while it leads in the one in which it ran, an operator's command replaces all votes, and it may adopt an epoch
    /// without the address. Nobody else can prevent that; such a run ends and is counted separately.
    OriginalsOwn,
    /// Files that are written can be read back, messages are well formed, and nothing panics.
    Sound,
}

/// A rule that was broken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The time of the violation, in milliseconds since the world began.
    pub at_ms: u64,
    /// The rule that was broken.
    pub rule: Rule,
    /// A description of which server broke the rule and how.
    pub text: String,
}

/// The observed behaviour of one Sentinel towards one master.
#[derive(Clone, Debug, Default)]
struct Seen {
    /// Whether the Sentinel sees the master down.
    s_down: bool,
    /// The Sentinel has published that the master's host cannot hold the virtual IP.
    host_is_unable: bool,
    /// The epoch in which the Sentinel leads.
    leads_in: Option<u64>,
    /// Whether an operator asked the Sentinel for a failover.
    asked_for: bool,
    /// The replicas that have shown the Sentinel that they hold back against the current master, and when they last
    /// did.
    holders: BTreeMap<usize, Us>,
    /// The peers whose last answer was that the master is down, and when that answer arrived.
    says_down: BTreeMap<usize, Us>,
    /// The configuration epoch and the master node that the Sentinel last reported.
    told: Option<(u64, usize)>,
    /// The node that the Sentinel has since told its clients to switch to.
    announced: Option<usize>,
    /// The epoch of the last vote on the Sentinel's disk.
    vote_on_disk: u64,
}

/// The observations on which the rules are checked.
#[derive(Debug)]
pub struct Checks {
    seen: Vec<Vec<Seen>>,
    /// Each Sentinel's epoch as it published it.
    epochs: Vec<u64>,
    votes: BTreeMap<(usize, usize, u64), usize>,
    leaders: BTreeMap<(usize, u64), usize>,
    promotions: BTreeMap<(usize, u64), usize>,
    /// The epochs in which redis-sentinel led on votes of another epoch, or on an operator's command alone.
    usurped: BTreeSet<(usize, u64)>,
    addresses: BTreeMap<(usize, u64), usize>,
    unsaved: Vec<bool>,
    /// Failovers that were completed: the configuration epochs that came into being.
    pub failovers: u64,
    /// Elections that were won.
    pub elections: u64,
    /// How often a replica began to hold back.
    pub holds: u64,
    /// The time of the last jump of a Sentinel's clock.
    pub(super) clock_jumped_at: Us,
}

impl Checks {
    pub(super) fn new(sentinels: usize, masters: usize) -> Self {
        Checks {
            seen: vec![vec![Seen::default(); masters]; sentinels],
            epochs: vec![0; sentinels],
            votes: BTreeMap::new(),
            leaders: BTreeMap::new(),
            promotions: BTreeMap::new(),
            usurped: BTreeSet::new(),
            addresses: BTreeMap::new(),
            unsaved: vec![false; sentinels],
            failovers: 0,
            elections: 0,
            holds: 0,
            clock_jumped_at: 0,
        }
    }
}

impl World {
    /// Records that an operator asks a Sentinel for a failover.
    pub fn fail_over(&mut self, s: usize, m: usize, coordinated: bool) {
        let name = format!("m{m}");
        let words: &[&str] = if coordinated { &["COORDINATED"] } else { &[] };
        self.trace(|w| format!("an operator asks {} for a failover of {name} {words:?}", w.sentinel_name(s)));
        let before = std::mem::replace(&mut self.checks.seen[s][m].asked_for, true);
        let client = self.command(s, &[&["SENTINEL", "FAILOVER", &name], words].concat());
        if self.replies.remove(&client).is_none_or(|reply| reply.error_text().is_some()) {
            self.checks.seen[s][m].asked_for = before;
        } else {
            self.acts.reasons.push(Ending::Failover);
        }
    }

    /// Records a Sentinel's restart: its memory is gone, but its votes and reports still bind it.
    pub(super) fn check_restart(&mut self, s: usize) {
        self.checks.epochs[s] = 0;
        let unsaved = std::mem::take(&mut self.checks.unsaved[s]);
        for seen in &mut self.checks.seen[s] {
            let told = seen.told.filter(|_| !unsaved);
            let announced = seen.announced.filter(|_| !unsaved);
            *seen = Seen { told, announced, vote_on_disk: seen.vote_on_disk, ..Seen::default() };
        }
    }

    /// Records that a Sentinel could not write its file. If it dies now, it may forget the unsaved state.
    pub(super) fn check_unsaved(&mut self, s: usize) {
        self.checks.unsaved[s] = true;
    }

    /// Checks a Sentinel's state when it has reached the disk.
    pub(super) fn check_written(&mut self, s: usize, lines: &[StateLine]) {
        self.checks.unsaved[s] = false;
        for line in lines {
            let Some(rest) = line.text.strip_prefix("sentinel leader-epoch m") else { continue };
            if let Some((m, epoch)) = rest.split_once(' ')
                && let (Ok(m), Ok(epoch)) = (m.parse::<usize>(), epoch.parse())
                && let Some(seen) = self.checks.seen[s].get_mut(m)
            {
                seen.vote_on_disk = epoch;
            }
        }
    }

    /// Checks the commands that a Sentinel sends.
    pub(super) fn check_sent(&mut self, s: usize, to: Host, commands: &[Command]) {
        if let Some([.., order]) = commands
            .iter()
            .map(Vec::as_slice)
            .find(|c| c.len() == 3 && c[0] == b"SLAVEOF" && c[1] == b"INSYNC")
        {
            let n = to - self.sentinels.len();
            self.critical = Some((s, n));
            self.records.order = Order::parse(&String::from_utf8_lossy(order)).map(|order| (s, n, order));
        }
        for command in commands {
            if let [name, host, _] = command.as_slice()
                && name == b"SLAVEOF"
                && let Some(of) = self.node_at(&String::from_utf8_lossy(host))
            {
                self.check_order_sent(s, to - self.sentinels.len(), of);
            }
        }
        match commands {
            [command, ..] if command.first().is_some_and(|w| w == b"PUBLISH") => {
                if let [_, channel, text] = command.as_slice()
                    && channel == b"__sentinel__:hello"
                    && let Ok(text) = std::str::from_utf8(text)
                {
                    self.check_hello(s, text);
                } else if command.get(1).is_some_and(|channel| channel == b"__sentinel__:confirm") {
                    self.check_confirmation(to - self.sentinels.len());
                }
            }
            [multi, slaveof, ..]
                if multi.first().is_some_and(|w| w == b"MULTI")
                    && slaveof.get(1).is_some_and(|w| w == b"NO") =>
            {
                if let Some(n) = to.checked_sub(self.sentinels.len()) {
                    self.check_promotion_sent(s, n);
                }
            }
            _ => {}
        }
    }

    /// Checks the configuration that a Sentinel announces in a hello message.
    fn check_hello(&mut self, s: usize, text: &str) {
        let mut parts = text.split(',').skip(4);
        let (Some(name), Some(host), Some(_), Some(epoch)) =
            (parts.next(), parts.next(), parts.next(), parts.next())
        else {
            return self.violated(Rule::Sound, format!("hello message {text}"));
        };
        // Other masters may be watched under names that the simulator does not track.
        let Some(m) = master_number(name) else { return };
        let (Some(n), Ok(epoch)) = (self.node_at(host), epoch.parse::<u64>()) else {
            return self.violated(Rule::Sound, format!("hello message {text}"));
        };
        self.note_told(s, m, n, epoch);
    }

    /// Records which node a Sentinel reports as the master, and in which config epoch.
    pub(super) fn note_told(&mut self, s: usize, m: usize, n: usize, epoch: u64) {
        let told = self.checks.seen[s][m].told;
        let announced = self.checks.seen[s][m].announced.take();
        if told == Some((epoch, n)) && announced.is_none_or(|node| node == n) {
            return;
        }
        self.checks.seen[s][m].told = Some((epoch, n));
        if let Some((before, last)) = told
            && let node = announced.unwrap_or(last)
            && (epoch < before || (epoch == before && n != node))
        {
            let name = self.sentinel_name(s);
            let text = format!("{name} told of m{m} node {node} in epoch {before}, now node {n} in {epoch}");
            return self.violated(Rule::NeverBack, text);
        }
        if epoch > 0 {
            let fresh = !self.checks.addresses.contains_key(&(m, epoch));
            let known = *self.checks.addresses.entry((m, epoch)).or_insert(n);
            self.checks.failovers += u64::from(fresh);
            if known != n {
                let name = self.sentinel_name(s);
                let text = format!("epoch {epoch} of m{m} stands for node {known}, {name} tells node {n}");
                // redis-sentinel adopts an epoch without its address if that address is the one its own failover is
                // about to leave.
                let misled = self.sentinels[s].kind == Kind::Classic
                    && self.checks.promotions.get(&(m, epoch)) == Some(&known);
                let rule = if misled { Rule::OriginalsOwn } else { Rule::OneMaster };
                self.violated_in(m, epoch, rule, text);
            }
        }
    }

    /// Checks a promotion that a Sentinel orders.
    fn check_promotion_sent(&mut self, s: usize, n: usize) {
        self.critical = Some((s, n));
        let m = self.servers[n].group;
        let name = self.sentinel_name(s);
        let Some(epoch) = self.checks.seen[s][m].leads_in else {
            return self
                .violated(Rule::OnlyLeaders, format!("{name} promotes node {n} of m{m} and is no leader"));
        };
        let first = *self.checks.promotions.entry((m, epoch)).or_insert(n);
        if first != n {
            let text = format!("{name} promotes node {n} of m{m} in epoch {epoch}, which has node {first}");
            self.violated_in(m, epoch, Rule::OneMaster, text);
        }
    }

    /// Records that a replica has shown a Sentinel that it holds back.
    pub(super) fn note_hold_shown(&mut self, s: usize, n: usize) {
        self.checks.seen[s][self.servers[n].group].holders.insert(n, self.now);
    }

    /// Whether a node has shown a Sentinel that it holds back, at or after `since`.
    pub(super) fn was_shown_hold(&self, s: usize, n: usize, since: Us) -> bool {
        let shown = &self.checks.seen[s][self.servers[n].group].holders;
        shown.get(&n).is_some_and(|at| *at >= since)
    }

    /// Records that a node refuses to change its role, so a promotion that was ordered will not happen.
    pub(super) fn check_refused(&mut self, s: usize, n: usize) {
        let m = self.servers[n].group;
        if let Some(epoch) = self.checks.seen[s][m].leads_in
            && self.checks.promotions.get(&(m, epoch)) == Some(&n)
        {
            self.checks.promotions.remove(&(m, epoch));
        }
    }

    /// Checks a Sentinel's query to another Sentinel about a master, which may request a vote.
    pub(super) fn check_asked(&mut self, from: usize, about: Option<usize>, command: &[Vec<u8>]) {
        let (Some(m), Some(run_id)) = (about, command.get(5)) else { return };
        let epoch = command.get(4).and_then(|w| std::str::from_utf8(w).ok()).and_then(|t| t.parse().ok());
        // redis-sentinel asks for votes before it has cast its own, which may go to another Sentinel.
        if let Some(epoch) = epoch
            && run_id == self.sentinels[from].id.as_bytes()
            && self.sentinels[from].kind == Kind::Redoubt
        {
            self.note_vote(from, m, epoch, from);
        }
    }

    /// Checks a Sentinel's answer to IS-MASTER-DOWN-BY-ADDR, which may carry its vote.
    pub(super) fn check_vote(&mut self, s: usize, m: usize, answer: &Value) {
        let Some([_, Value::Bulk(leader), Value::Integer(epoch)]) = answer.as_slice() else { return };
        if leader == b"*" {
            return;
        }
        let (leader, epoch) = (String::from_utf8_lossy(leader), *epoch as u64);
        let Some(leader) = self.sentinels.iter().position(|x| x.id == leader) else {
            let text = format!("{} votes for {leader}, who is nobody", self.sentinel_name(s));
            return self.violated(Rule::Sound, text);
        };
        self.note_vote(s, m, epoch, leader);
    }

    fn note_vote(&mut self, s: usize, m: usize, epoch: u64, leader: usize) {
        let first = *self.checks.votes.entry((s, m, epoch)).or_insert(leader);
        let name = self.sentinel_name(s);
        if first != leader {
            let text = format!("{name} votes in epoch {epoch} of m{m} for {leader} after {first}");
            self.violated(Rule::OneVote, text);
        }
        let on_disk = self.checks.seen[s][m].vote_on_disk;
        if on_disk < epoch {
            let text = format!("{name} tells its vote in epoch {epoch} of m{m}, its disk has {on_disk}");
            self.violated(Rule::VoteOnDisk, text);
        }
    }

    /// Records another Sentinel's answer on whether it sees the master down.
    pub(super) fn check_answer(&mut self, s: usize, m: usize, peer: usize, answer: &Value) {
        let now = self.now;
        if let Some([Value::Integer(down), ..]) = answer.as_slice() {
            let says = &mut self.checks.seen[s][m].says_down;
            let _ = if *down == 1 { says.insert(peer, now) } else { says.remove(&peer) };
        }
    }

    /// Checks an event that a Sentinel publishes.
    pub(super) fn check_event(&mut self, s: usize, event: &str, text: &str) {
        if event == "+new-epoch" {
            self.checks.epochs[s] = text.parse().unwrap_or(0);
            return;
        }
        let mut words = text.split(' ');
        let first = words.next().unwrap_or_default();
        if event == "+switch-master" {
            let Some(m) = master_number(first) else { return };
            let seen = &mut self.checks.seen[s][m];
            seen.s_down = false;
            seen.host_is_unable = false;
            seen.holders.clear();
            let ours = self.sentinels[s].kind == Kind::Redoubt;
            if ours {
                // redis-sentinel keeps counting the answers that it got about the old master.
                seen.says_down.clear();
            }
            // redis-sentinel publishes `+switch-master` only when its whole failover is over.
            seen.asked_for &= ours && seen.leads_in.is_some();
            // redis-sentinel's events leave its process only after its next write.
            let announced = words.nth(2).and_then(|host| self.node_at(host)).filter(|_| ours);
            self.checks.seen[s][m].announced = announced;
            return;
        }
        let Some(m) = words.next().filter(|_| first == "master").and_then(master_number) else { return };
        let seen = &mut self.checks.seen[s][m];
        match event {
            "+sdown" => seen.s_down = true,
            "-sdown" => seen.s_down = false,
            "+vip-unable" => seen.host_is_unable = true,
            "-vip-unable" => seen.host_is_unable = false,
            "+try-failover" => self.check_candidacy(s, m),
            "+elected-leader" => self.check_election(s, m),
            "+failover-end" => {
                seen.leads_in = None;
                seen.asked_for = false;
            }
            name if name.starts_with("-failover-abort") => {
                seen.leads_in = None;
                seen.asked_for = false;
            }
            _ => {}
        }
    }

    fn check_candidacy(&mut self, s: usize, m: usize) {
        let epoch = self.checks.epochs[s];
        let recent = 5 * self.plan.timers.ask_period * MS + 3 * SECOND;
        let is_stranded = self.checks.seen.iter().filter(|seen| seen[m].host_is_unable).count()
            >= self.plan.quorum as usize;
        let seen = &mut self.checks.seen[s][m];
        seen.leads_in = None;
        // redis-sentinel's clock may have been set back, which makes old answers look recent.
        let classic = self.sentinels[s].kind == Kind::Classic;
        let say_down = seen.says_down.values().filter(|at| classic || **at + recent >= self.now).count();
        let agreeing = u32::from(seen.s_down) + say_down as u32;
        let was_guarded = |(node, server): (&redoubt_simnode::Node, &Server)| {
            server.group == m && (node.repl.feed.is_guarded() || server.guarded_at + 4 * SECOND > self.now)
        };
        let overtaken =
            !classic && (!seen.holders.is_empty() || self.nodes.iter().zip(&self.servers).any(was_guarded));
        // Skip the quorum rule if the nodes have an in-sync set, since such nodes ask for failovers themselves.
        if !seen.asked_for
            && !overtaken
            && !is_stranded
            && self.plan.insync.is_none()
            && (agreeing < self.plan.quorum || !seen.s_down)
        {
            let (quorum, name) = (self.plan.quorum, self.sentinel_name(s));
            let text = format!("{name} stands for m{m} in epoch {epoch}: {agreeing} of {quorum} see it down");
            self.violated(Rule::Quorum, text);
        }
    }

    fn check_election(&mut self, s: usize, m: usize) {
        let brain = self.sentinels[s].brain.as_ref();
        // An election may be followed at once by the end of the failover, which then had no effect.
        let Some(epoch) = brain.and_then(|b| b.failover_epoch(&format!("m{m}"))) else { return };
        let seen = &mut self.checks.seen[s][m];
        let asked_for = seen.asked_for || self.acts.owe_failover();
        seen.leads_in = Some(epoch);
        if self.plan.lets_minority_elect {
            return;
        }
        self.checks.elections += 1;
        let all = self.sentinels.len();
        let needed = (all / 2 + 1).max(self.plan.quorum as usize);
        // redis-sentinel's vote for itself is never sent to anybody.
        let classic = self.sentinels[s].kind == Kind::Classic;
        let votes = |counted: u64| {
            let voted = |v: &usize| self.checks.votes.get(&(*v, m, counted)) == Some(&s);
            usize::from(classic) + (0..all).filter(|v| !(classic && *v == s) && voted(v)).count()
        };
        // redis-sentinel counts the other Sentinels' votes if they are of the newest epoch, even if it ran in an older
        // epoch.
        let counted = if classic { self.checks.epochs[s] } else { epoch };
        let (own, counted) = (votes(epoch), votes(counted));
        if classic && own < needed {
            self.checks.usurped.insert((m, epoch));
        }
        let name = self.sentinel_name(s);
        let first = *self.checks.leaders.entry((m, epoch)).or_insert(s);
        if first != s {
            let text = format!("{name} leads in epoch {epoch} of m{m} beside {}", self.sentinel_name(first));
            return self.violated_in(m, epoch, Rule::OneLeader, text);
        }
        if !asked_for && counted < needed {
            let text = format!("{name} leads in epoch {epoch} of m{m} with {counted} of {all} votes");
            self.violated(Rule::Majority, text);
        }
    }

    /// Reports a broken rule about an epoch. If a redis-sentinel led that epoch without the votes for it, only
    /// redis-sentinel is blamed.
    fn violated_in(&mut self, m: usize, epoch: u64, rule: Rule, text: String) {
        let usurped = self.checks.usurped.contains(&(m, epoch));
        self.violated(if usurped { Rule::OriginalsOwn } else { rule }, text);
    }
}

/// The number in a master's name, such as 3 in `m3`.
fn master_number(name: &str) -> Option<usize> {
    name.strip_prefix('m')?.parse().ok()
}
