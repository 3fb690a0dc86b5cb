//! Connecting, the greeting on a new connection, sending, and what ends a connection.
//!
//! A connection that breaks is made anew at once, and then at the interval of the PINGs: a
//! process that restarts is seen within one interval, and one that is gone costs one refused
//! connection per interval. An attempt that hangs gives way to another several times within
//! down-after, so that one lost packet is not taken for a lost process.
//!
//! With many masters, a process that is gone is tried less often. The death of a host ends many processes at once, and
//! the attempts would take the processor time that their failovers need.
//!
//! A host name is looked up with every attempt, but no attempt waits for the answer: it goes to the
//! address known so far, and is made anew if the name turns out to have moved.

use redoubt_insync::{DOWN_ON_REFUSED_MS, SilentHost};

use super::link::{Channel, ConnId, ConnState, Link, LinkKey, Pending};
use super::model::{FailoverState, MasterId, Target};
use super::names::is_ip;
use super::timers::{Due, Ms, PING_INTERVAL_MS};
use super::trust::{Accepted, Handshake, Proof};
use super::{Core, Level, Output};

/// The time out of reach after which a process is retried only once per full PING period.
const LONG_SILENCE_MS: Ms = 10_000;

/// The pause between two refused attempts to reach a process, for each master that is watched.
const REFUSED_PAUSE_MS: Ms = 5;

/// The bounds of the connect timeout; within them it is a quarter of down-after. The lower bound leaves room for a
/// handshake around the world.
const CONNECT_TIMEOUT_MS: std::ops::RangeInclusive<Ms> = 300..=5000;

/// The channel on which Sentinels find each other.
pub(super) const HELLO_CHANNEL: &str = "__sentinel__:hello";

/// Converts a command's parts to an argument vector.
pub(super) fn words(parts: &[&str]) -> Vec<Vec<u8>> {
    parts.iter().map(|p| p.as_bytes().to_vec()).collect()
}

impl Core {
    /// The interval of PINGs and of attempts to connect: a twentieth of the shortest down-after of the masters behind the
    /// link, within bounds, and at least twice in down-after and in `down-on-silent-host`.
    pub(super) fn probe_interval(&self, key: LinkKey) -> Ms {
        let users = self.links.get(&key).map(|l| l.users.as_slice()).unwrap_or_default();
        let masters = users.iter().filter_map(|(id, _)| self.index(*id));
        let down_after = masters.map(|m| self.masters[m].cfg.down_after_ms).min().unwrap_or(Ms::MAX);
        (down_after / 20)
            .clamp(*PING_INTERVAL_MS.start(), *PING_INTERVAL_MS.end())
            .min(self.timers.ping_period)
            .min(down_after / 2)
            .min(self.silent_host_limit(key).map_or(Ms::MAX, SilentHost::ping_interval_ms))
            .max(1)
    }

    /// Starts the connection attempts that are due, and gives up those that hang.
    pub(super) fn connect_due(&mut self, m: usize, target: &Target, now: Ms, due: &mut Due) {
        let Some(key) = self.instance(m, target).map(|i| i.link) else { return };
        let timeout = (self.masters[m].cfg.down_after_ms / 4)
            .clamp(*CONNECT_TIMEOUT_MS.start(), *CONNECT_TIMEOUT_MS.end());
        for channel in [Channel::Commands, Channel::PubSub] {
            let Some(link) = self.links.get_mut(&key).filter(|l| l.addr.port != 0) else { return };
            if channel == Channel::PubSub && link.up().is_none() {
                // The subscription waits for the command connection, which shows whether the process is there.
                return;
            }
            match link.state_mut(channel).copied() {
                Some(ConnState::Connecting { since, .. }) if due.passed(now, since + timeout) => {
                    self.close_channel(key, channel, now);
                    self.open(key, channel, now);
                    due.at(now + timeout);
                }
                Some(ConnState::Down { retry_at }) if due.passed(now, retry_at) => {
                    self.open(key, channel, now);
                    due.at(now + timeout.min(self.timers.ping_period));
                }
                _ => {}
            }
        }
    }

    fn open(&mut self, key: LinkKey, channel: Channel, now: Ms) {
        let Some(addr) = self.links.get(&key).map(|link| link.addr.clone()) else { return };
        if channel == Channel::Commands {
            self.look_up_again(&addr.host, now);
        }
        let retry_at = now + self.timers.ping_period;
        let id = ConnId(self.fresh_id());
        let Some(link) = self.links.get_mut(&key) else { return };
        if !is_ip(&addr.ip) {
            // The host name has no address yet; once an address is found, the connection is made at once.
            if let Some(state) = link.state_mut(channel) {
                *state = ConnState::Down { retry_at };
            }
            return;
        }
        if let Some(state) = link.state_mut(channel) {
            *state = ConnState::Connecting { id, since: now };
            self.conns.insert(id, (key, channel));
            self.out.push_back(Output::Connect { conn: id, addr });
        }
    }

    /// Closes one connection of a link; the next attempt is due at `retry_at`.
    pub(super) fn close_channel(&mut self, key: LinkKey, channel: Channel, retry_at: Ms) {
        let Some(link) = self.links.get_mut(&key) else { return };
        let Some(state) = link.state_mut(channel) else { return };
        let id = state.id();
        *state = ConnState::Down { retry_at };
        if channel == Channel::Commands {
            link.refused_since = None;
            self.forget_pending(key);
        }
        if let Some(conn) = id {
            self.conns.remove(&conn);
            self.out.push_back(Output::Close { conn });
        }
    }

    /// Closes both connections of a link.
    pub(super) fn close_link(&mut self, key: LinkKey, retry_at: Ms) {
        self.close_channel(key, Channel::Commands, retry_at);
        self.close_channel(key, Channel::PubSub, retry_at);
    }

    /// Discards a link's pending commands, whose replies will never come.
    fn forget_pending(&mut self, key: LinkKey) {
        let Some(link) = self.links.get_mut(&key) else { return };
        let pending = std::mem::take(&mut link.pending);
        (link.seen, link.is_foreign, link.surveyed, link.carries_large) = (None, false, 0, false);
        (link.handshake, link.proof) = (None, None);
        for (id, target) in link.users.clone() {
            let Some(m) = self.index(id) else { continue };
            let master = &mut self.masters[m];
            match target {
                Target::Peer(run_id) => {
                    if let Some(peer) = master.peers.get_mut(&run_id) {
                        peer.asking = false;
                    }
                }
                // It is unknown whether the promotion was carried out, so it is sent again, to the same replica.
                Target::Replica(name) if pending.contains(&Pending::Exec) => {
                    if let Some(f) = master.failover.as_mut()
                        && f.state == FailoverState::WaitPromotion
                        && f.promoted.as_ref() == Some(&name)
                    {
                        f.state = FailoverState::SendSlaveofNoOne;
                        f.unsure = true;
                    }
                }
                _ => {}
            }
        }
    }

    pub(super) fn connected(&mut self, conn: ConnId, local_ip: Option<String>, now: Ms) {
        let is_certified = self.trust.certified.remove(&conn);
        let Some(&(key, channel)) = self.conns.get(&conn) else { return };
        // Record our local address now: peers may challenge us for it before we have sent a hello.
        self.own_address(local_ip.clone());
        let asks_for_proof = self.asks_for_proof();
        let Some(link) = self.links.get_mut(&key) else { return };
        let is_peer = link.pubsub.is_none();
        match channel {
            Channel::Commands if is_peer && asks_for_proof => {
                self.begin_handshake(key, conn, Handshake { local_ip, is_certified }, now);
            }
            Channel::Commands => {
                let accepted = Accepted { proof: Proof::Certificate, own_proof: None };
                self.establish(key, conn, local_ip, (is_peer && is_certified).then_some(accepted), now);
            }
            Channel::PubSub => {
                link.pubsub = Some(ConnState::Up { id: conn, since: now });
                link.pubsub_heard_at = now;
                self.greet(key, "pubsub");
                let subscribe = self.mapped(key, "SUBSCRIBE");
                let commands = vec![words(&[&subscribe, HELLO_CHANNEL])];
                if let Some(link) = self.links.get_mut(&key) {
                    link.greeting.push_back(Pending::Ignored("SUBSCRIBE"));
                }
                self.out.push_back(Output::Send { conn, commands });
                self.evaluate_users(key, now);
            }
        }
    }

    /// Begins to use a command connection. `accepted` is the other end's proof, if it is a Sentinel and gave one.
    pub(super) fn establish(
        &mut self,
        key: LinkKey,
        conn: ConnId,
        local_ip: Option<String>,
        accepted: Option<Accepted>,
        now: Ms,
    ) {
        let Some(link) = self.links.get_mut(&key) else { return };
        debug_assert!(
            link.pubsub.is_some() || accepted.is_some() || !self.globals.strict_trust,
            "under strict trust, only a proven peer is spoken to"
        );
        link.commands = ConnState::Up { id: conn, since: now };
        link.refused_since = None;
        link.local_ip = local_ip;
        link.knows_of_us = false;
        let proof = accepted.as_ref().map(|accepted| accepted.proof);
        if let Some(command) = accepted.and_then(|accepted| accepted.own_proof) {
            self.send(key, vec![(command, Pending::Ignored("TRUST"))]);
        }
        self.greet(key, "cmd");
        match proof {
            Some(Proof::Secret) => self.note_proof(key, Proof::Secret),
            Some(Proof::Certificate) => self.send(key, vec![(words(&["SENTINEL", "MYID"]), Pending::Id)]),
            None => {}
        }
        self.ping(key, now);
        self.note_host(key, false, now);
        // A process's state may have changed while it was out of reach, so ask for INFO again.
        for (id, target) in self.links.get(&key).map(|l| l.users.clone()).unwrap_or_default() {
            if let Some(i) = self.index(id).and_then(|m| self.masters[m].instance_mut(&target)) {
                i.info_asked_at = None;
                i.published_at = None;
            }
        }
        self.try_question(key, now);
        self.evaluate_users(key, now);
    }

    /// Handles a connection attempt that the host refused: the process is gone, or not yet back.
    pub(super) fn refused(&mut self, conn: ConnId, now: Ms) {
        let since = self.conns.get(&conn).and_then(|(key, _)| self.links.get(key)?.refused_since);
        self.ended(conn, "Connection refused", Some(since.unwrap_or(now)), now);
    }

    pub(super) fn disconnected(&mut self, conn: ConnId, reason: &str, now: Ms) {
        self.ended(conn, reason, None, now);
    }

    /// The limit of `down-on-refused` for the process behind a link, if it has one.
    pub(super) fn refusal_limit(&self, key: LinkKey) -> Option<Ms> {
        match self.first_user(key)? {
            (m, Target::Master) => {
                // A wrong verdict costs writes unless replies wait for a set.
                let usual = self.masters[m].insync.replies_wait().then_some(DOWN_ON_REFUSED_MS);
                self.masters[m].cfg.down_on_refused_ms.or(usual).filter(|ms| *ms > 0)
            }
            _ => None,
        }
    }

    /// The interval of attempts to connect to a process that is out of reach.
    fn retry_interval(&self, key: LinkKey, refused_since: Option<Ms>, now: Ms) -> Ms {
        let (mut interval, limit) = (self.probe_interval(key), self.refusal_limit(key));
        if let Some(limit) = limit {
            // Retry often enough that a process which is back within the `down-on-refused` limit is seen in time.
            interval = interval.min((limit / 4).max(*PING_INTERVAL_MS.start()));
        }
        let silent_ms = self.links.get(&key).map_or(0, |link| link.silent_ms(now));
        let is_gone = refused_since.is_some_and(|since| now >= since + limit.unwrap_or(0));
        if is_gone && let Some((m, Target::Master | Target::Replica(_))) = self.first_user(key) {
            let mut pause = (self.masters.len() as Ms * REFUSED_PAUSE_MS).min(self.timers.ping_period);
            if let Some(left_ms) = self.masters[m].cfg.down_after_ms.checked_sub(silent_ms) {
                // A process that is back within down-after has to be seen before that ends.
                pause = pause.min(left_ms / 2);
            }
            interval = interval.max(pause);
        }
        if silent_ms > LONG_SILENCE_MS {
            // The process has been silent for so long that nothing waits for it any more, so retry less often.
            interval = interval.max(self.timers.ping_period);
        }
        interval
    }

    fn ended(&mut self, conn: ConnId, reason: &str, refused_since: Option<Ms>, now: Ms) {
        let Some((key, channel)) = self.conns.remove(&conn) else { return };
        let interval = self.retry_interval(key, refused_since, now);
        let Some(link) = self.links.get_mut(&key) else { return };
        if channel == Channel::Commands {
            link.refused_since = refused_since;
        }
        let Some(state) = link.state_mut(channel) else { return };
        let attempt = matches!(state, ConnState::Connecting { .. });
        let retry_at = match *state {
            ConnState::Up { since, .. } if now - since >= interval => now,
            ConnState::Up { since, .. } | ConnState::Connecting { since, .. } => {
                (since + interval).max(now + 1)
            }
            ConnState::Down { retry_at } => retry_at,
        };
        *state = ConnState::Down { retry_at };
        if channel == Channel::Commands {
            self.forget_pending(key);
        }
        let name =
            if channel == Channel::Commands { "-cmd-link-reconnection" } else { "-pubsub-link-reconnection" };
        if let Some((m, target)) = self.first_user(key).map(|(m, target)| (m, target.clone())) {
            self.event(Level::Debug, name, m, &target, &format!(" #{reason}"));
        }
        if attempt {
            // A failed attempt changes only the retry time and how long connections have been refused.
            self.evaluate_users_alone(key, now);
        } else {
            self.evaluate_users(key, now);
        }
    }

    pub(super) fn first_user(&self, key: LinkKey) -> Option<(usize, &Target)> {
        let (id, target) = self.links.get(&key)?.users.first()?;
        Some((self.index(*id)?, target))
    }

    /// The name of a command at the other end; `rename-command` applies only to data nodes.
    fn mapped(&self, key: LinkKey, command: &str) -> String {
        match self.first_user(key) {
            Some((m, Target::Master | Target::Replica(_))) => self.masters[m].cfg.command(command),
            _ => command.to_string(),
        }
    }

    /// The user and password for the other end of a link, if it needs a login.
    pub(super) fn credentials(&self, key: LinkKey) -> Option<(Option<String>, String)> {
        match self.first_user(key)? {
            (_, Target::Peer(_)) => self.peer_credentials(),
            (m, _) => {
                let cfg = &self.masters[m].cfg;
                cfg.auth_pass.clone().map(|pass| (cfg.auth_user.clone(), pass))
            }
        }
    }

    /// User and password for other Sentinels.
    pub(super) fn peer_credentials(&self) -> Option<(Option<String>, String)> {
        match &self.globals.sentinel_pass {
            Some(pass) => Some((self.globals.sentinel_user.clone(), pass.clone())),
            None => self.globals.requirepass.clone().map(|pass| (None, pass)),
        }
    }

    /// The client name that we give a connection of this kind. A Sentinel that is at `maxclients` recognises its peers
    /// by that name.
    pub(super) fn client_name(&self, kind: &str) -> String {
        format!("sentinel-{}-{kind}", &self.id[..8])
    }

    fn greet(&mut self, key: LinkKey, kind: &str) {
        let Some(link) = self.links.get(&key) else { return };
        let pubsub = link.pubsub.and_then(|s| s.id()).filter(|_| kind == "pubsub");
        let name = self.client_name(kind);
        let mut commands = Vec::new();
        if let Some((user, pass)) = self.credentials(key) {
            let auth = self.mapped(key, "AUTH");
            let args: Vec<&str> =
                std::iter::once(auth.as_str()).chain(user.as_deref()).chain([pass.as_str()]).collect();
            commands.push((words(&args), Pending::Ignored("AUTH")));
        }
        commands.push((words(&[&self.mapped(key, "CLIENT"), "SETNAME", &name]), Pending::Ignored("CLIENT")));
        match pubsub {
            Some(conn) => {
                let (commands, pending): (Vec<_>, Vec<_>) = commands.into_iter().unzip();
                if let Some(link) = self.links.get_mut(&key) {
                    link.greeting = pending.into();
                }
                self.out.push_back(Output::Send { conn, commands });
            }
            None => self.send(key, commands),
        }
    }

    /// Sends commands on the command connection, if it is established.
    pub(super) fn send(&mut self, key: LinkKey, commands: Vec<(Vec<Vec<u8>>, Pending)>) {
        let Some(link) = self.links.get_mut(&key) else { return };
        let Some(conn) = link.up() else { return };
        let (commands, pending): (Vec<_>, Vec<_>) = commands.into_iter().unzip();
        link.pending.extend(pending);
        self.out.push_back(Output::Send { conn, commands });
    }

    /// Sends one command to an instance, under the name that `rename-command` gives it there.
    pub(super) fn send_to(&mut self, m: usize, target: &Target, parts: &[&str], pending: Pending) {
        if let Some(key) = self.instance(m, target).map(|i| i.link) {
            self.send_on(key, parts, pending);
        }
    }

    /// Like [`Core::send_to`], for the instance behind a link.
    pub(super) fn send_on(&mut self, key: LinkKey, parts: &[&str], pending: Pending) {
        let mut command = words(parts);
        if let (Some(first), Some(word)) = (command.first_mut(), parts.first()) {
            *first = self.mapped(key, word).into_bytes();
        }
        self.send(key, vec![(command, pending)]);
    }

    pub(super) fn ping(&mut self, key: LinkKey, now: Ms) {
        let ping = self.mapped(key, "PING");
        if let Some(link) = self.links.get_mut(&key) {
            link.pinged_at = Some(now);
            link.unanswered_since = link.unanswered_since.or(Some(now));
        }
        self.send(key, vec![(words(&[&ping]), Pending::Ping)]);
    }

    /// Drops the connections of a master's nodes, so that they are made with its new credentials.
    pub(super) fn drop_node_links(&mut self, m: usize, now: Ms) {
        for target in self.masters[m].targets() {
            if !matches!(target, Target::Peer(_))
                && let Some(key) = self.instance(m, &target).map(|i| i.link)
            {
                self.close_link(key, now);
            }
        }
        self.masters[m].due = now;
    }

    /// Drops the connections to the other Sentinels.
    pub(super) fn drop_peer_links(&mut self, now: Ms) {
        self.drop_peer_links_where(now, |_| true);
    }

    /// Drops those connections to other Sentinels that `is_outdated` picks.
    pub(super) fn drop_peer_links_where(&mut self, now: Ms, is_outdated: impl Fn(&Link) -> bool) {
        let outdated = self.links.iter().filter(|(_, link)| link.pubsub.is_none() && is_outdated(link));
        for key in outdated.map(|(key, _)| *key).collect::<Vec<_>>() {
            self.close_link(key, now);
            self.masters.iter_mut().for_each(|m| m.due = now);
        }
    }

    /// The id of the master at index `m`, for references that outlive this call.
    pub(super) fn master_id(&self, m: usize) -> MasterId {
        self.masters[m].id
    }
}
