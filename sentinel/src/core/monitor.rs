//! Probing: PING, INFO and hello at their intervals, and what the replies say.

use super::info::Info;
use super::link::{Channel, ConnId, LinkKey, Pending};
use super::mistakes::Mistake;
use super::model::{FailoverState, Instance, MasterId, Reconf, Replica, Role, Target};
use super::names::{Unresolved, Waiting};
use super::overtaken::RETURN_POLL_MS;
use super::timers::{Due, INFO_PERIOD_FAST_MS, MAX_PENDING_COMMANDS, Ms, ROLE_POLL_MS};
use super::value::Value;
use super::{Core, Level};

impl Core {
    /// Sends the probes of an instance that are due.
    pub(super) fn probe_due(&mut self, m: usize, target: &Target, now: Ms, due: &mut Due) {
        let Some(instance) = self.instance(m, target) else { return };
        let (key, asked, published) = (instance.link, instance.info_asked_at, instance.published_at);
        let Some(link) = self.links.get(&key).filter(|l| l.up().is_some()) else { return };
        if link.pending.len() >= MAX_PENDING_COMMANDS * link.users.len() {
            return;
        }
        // Of the masters that share a link, only the first sends its PINGs.
        if link.users.first().is_some_and(|(id, who)| *id == self.masters[m].id && who == target) {
            let mut interval = self.probe_interval(key);
            if link.silent_ms(now) > self.masters[m].cfg.down_after_ms {
                // Do not flood a process that is already down with PINGs.
                interval = interval.max(self.timers.ping_period / 2);
            }
            // PINGs go out at multiples of their interval, so that one wake-up serves all links.
            let next_after = |at: Ms| (at + 1).next_multiple_of(interval);
            if link.pinged_at.is_none_or(|at| due.passed(now, next_after(at))) {
                self.watch_host_if_overdue(m, key, now);
                self.ping(key, now);
                due.at(next_after(now));
            }
        }
        if !matches!(target, Target::Peer(_)) {
            let at = asked.map_or(now, |asked| self.info_due_at(m, target, asked));
            let waiting = self.links.get(&key).is_some_and(|l| l.pending.iter().any(is_info));
            if (!waiting || asked.is_none_or(|a| now - a >= INFO_PERIOD_FAST_MS)) && due.passed(now, at) {
                // Frequent polls need not ask for the whole INFO.
                let period = self.timers.info_period;
                // Keep asking an empty deployment for the whole INFO: its first keys decide whether an empty replica
                // may be promoted.
                let is_seldom = *target == Target::Master && !self.masters[m].deployment.is_empty();
                let full_period = if is_seldom { period } else { INFO_PERIOD_FAST_MS.min(period) };
                let full_asked = self.instance(m, target).and_then(|i| i.full_info_asked_at);
                let full = asked.is_none() || full_asked.is_none_or(|at| now - at >= full_period);
                self.ask_info(m, target, full, now);
                due.at(self.info_due_at(m, target, now));
            }
        }
        if published.is_none_or(|at| due.passed(now, at + self.timers.publish_period)) {
            self.publish_hello(m, target, now);
            due.at(now + self.timers.publish_period);
        }
    }

    pub(super) fn ask_info(&mut self, m: usize, target: &Target, full: bool, now: Ms) {
        let parts: &[&str] = if full { &["INFO"] } else { &["INFO", "replication"] };
        self.send_to(m, target, parts, Pending::Info { full });
        if let Some(i) = self.masters[m].instance_mut(target) {
            i.info_asked_at = Some(now);
            if full {
                i.full_info_asked_at = Some(now);
            }
        }
    }

    /// Asks every connected replica for its offset.
    pub(super) fn refresh_replicas(&mut self, m: usize, now: Ms) {
        let names: Vec<String> = self.masters[m].replicas.keys().cloned().collect();
        for name in names {
            let target = Target::Replica(name);
            if self.connected_to(m, &target).is_some() {
                self.ask_info(m, &target, false, now);
            }
        }
    }

    /// The time at which the next INFO is due, after an INFO that was requested at `asked`.
    fn info_due_at(&self, m: usize, target: &Target, asked: Ms) -> Ms {
        let master = &self.masters[m];
        let period = self.timers.info_period;
        let period = if self.has_just_returned(m, asked) { period.min(RETURN_POLL_MS) } else { period };
        // Poll the master often, since it lists its replicas: a replica that has just joined must be known when the
        // master dies.
        let Target::Replica(name) = target else { return asked + INFO_PERIOD_FAST_MS.min(period) };
        let Some(replica) = master.replicas.get(name) else { return asked + period };
        let changing_since = match (replica.reconf, &master.failover) {
            (Reconf::Sent(at) | Reconf::InProgress(at), Some(_)) => Some(at),
            (_, Some(f)) if replica.promoted && f.state == FailoverState::WaitPromotion => Some(f.state_at),
            _ => None,
        };
        // In a pause of failovers there is no ODOWN, and an operator's failover needs fresh INFO all the same.
        let fast = master.o_down_since.is_some()
            || (master.me.s_down() && master.cfg.failover_paused_until_secs != 0)
            || master.failover.is_some()
            || master.guard.is_some()
            || replica.link_down_ms != 0
            || (replica.me.role_reported == Role::Slave && !replica.link_up)
            || master.insync.in_force().is_some();
        let interval = match changing_since {
            // Poll less often the longer a change takes: a role change takes milliseconds, a full synchronisation may
            // take hours.
            Some(at) => (asked.saturating_sub(at) / 10).clamp(*ROLE_POLL_MS.start(), *ROLE_POLL_MS.end()),
            None if fast => INFO_PERIOD_FAST_MS.min(period),
            None => period,
        };
        match self.correction_due_at(m, replica) {
            Some(at) if at > asked => (asked + interval).min(at),
            _ => asked + interval,
        }
    }

    /// When a replica in a wrong role or under a wrong master may be corrected.
    fn correction_due_at(&self, m: usize, replica: &Replica) -> Option<Ms> {
        let master = &self.masters[m];
        let orders_due_at = self.order_due_at(m, replica.me.link)?;
        let (since, grace) = if replica.promoted || replica.follows(&master.me.addr) {
            return None;
        } else if let Some(grace) = self.grace_under_record(m, replica) {
            (replica.me.role_reported_at.max(replica.conf_changed_at), grace)
        } else if replica.me.role_reported == Role::Master {
            (replica.me.role_reported_at, 4 * self.timers.publish_period)
        } else if self.is_owed_new_master(replica) {
            return Some(orders_due_at);
        } else {
            (replica.conf_changed_at, master.cfg.failover_timeout_ms)
        };
        let steady_since = replica.me.last_down_at.map_or(since, |at| at.max(since));
        Some(orders_due_at.max(steady_since + grace + 1))
    }

    /// Handles a reply or a message on one of our connections.
    pub(super) fn reply(&mut self, conn: ConnId, value: Value, now: Ms) {
        let Some(&(key, channel)) = self.conns.get(&conn) else { return };
        let Some(link) = self.links.get_mut(&key) else { return };
        if channel == Channel::PubSub {
            link.pubsub_heard_at = now;
            if let Some(text) = hello_text(&value) {
                if text != redoubt_insync::WAKE {
                    self.relayed_hello(key, &text, now);
                } else if let Some(m) = self.sole_user(key).and_then(|(id, _)| self.index(id)) {
                    self.refresh_nodes(m, now);
                }
            } else if let Some(Pending::Ignored(name)) = link.greeting.pop_front() {
                self.note_answer(key, name, &value, now);
            }
            return;
        }
        if let Some(handshake) = link.handshake.take() {
            return self.end_handshake(key, conn, handshake, &value, now);
        }
        let Some(pending) = link.pending.pop_front() else { return };
        let was_proven = link.proof.is_some();
        // Any answer counts: a refusal has needed the whole PING too, and a sick master refuses every PING.
        link.carries_large |= pending == Pending::LargePing;
        match pending {
            // The common case: a PONG that changes nothing.
            Pending::Ping if !self.pong(key, &value, now) => return,
            Pending::Ping => return self.evaluate_users_alone(key, now),
            Pending::LargePing => return,
            Pending::Id => return self.id_answered(key, &value, now),
            Pending::Watch => return self.supervision_answered(key, &value, now),
            Pending::Order(name) => return self.order_answered(key, name, &value),
            Pending::Ignored(name) => {
                self.note_answer(key, name, &value, now);
                let Some(text) = value.error_text() else { return };
                if text.starts_with(b"NOAUTH") {
                    // A connection without rights is useless, so reconnect both of the link's connections in case the
                    // password changes. A wrong password alone takes no rights away: a server that needs none lets
                    // everybody in.
                    self.close_link(key, now + self.timers.ping_period);
                } else if was_proven && text.starts_with(b"NOPROOF") {
                    // The peer has got a new secret, or asks for other certificates, since we connected.
                    self.close_link(key, now + self.timers.ping_period);
                }
            }
            Pending::Step(name, step) => return self.step_answered(key, name, step, &value, now),
            Pending::Report { master, step } => {
                self.report_answered(master, step, key, &value, now);
                return self.evaluate(master, now);
            }
            Pending::Info { .. } | Pending::Survey(_) => {
                if let (&Pending::Survey(step), Some(link)) = (&pending, self.links.get_mut(&key)) {
                    (link.seen, link.surveyed) = (None, step);
                }
                let full = pending == Pending::Info { full: true };
                self.note_answer(key, "INFO", &value, now);
                if let (Value::Bulk(text), Some((id, target))) = (&value, self.sole_user(key)) {
                    let text = String::from_utf8_lossy(text).into_owned();
                    self.info(id, &target, text, full, now);
                }
            }
            Pending::Exec => self.transaction_done(key, &value, now),
            Pending::Pause(id) => self.pause_answered(id, &value, now),
            Pending::Ask { master, epoch } => {
                // The other masters that share the link are not affected.
                self.peer_answered(master, epoch, key, &value, now);
                return self.evaluate(master, now);
            }
            Pending::Stranded { master, epoch } => {
                self.stranded_answered(master, epoch, key, &value, now);
                return self.evaluate(master, now);
            }
            Pending::Epochs { master, at } => {
                self.epochs_answered(master, at, key, &value, now);
                return self.evaluate(master, now);
            }
        }
        self.evaluate_users(key, now);
    }

    /// The instance behind a link that is not shared.
    pub(super) fn sole_user(&self, key: LinkKey) -> Option<(MasterId, Target)> {
        self.links.get(&key)?.users.first().cloned()
    }

    /// Handles the answer to a PING. Returns whether it changed anything but the time of the last answer.
    fn pong(&mut self, key: LinkKey, value: &Value, now: Ms) -> bool {
        let text: &[u8] = match value {
            Value::Simple(text) | Value::Error(text) => text,
            _ => return false,
        };
        let available = [&b"PONG"[..], b"LOADING", b"MASTERDOWN"].iter().any(|w| text.starts_with(w));
        let available = self.is_available_though_sick(key, text, now).unwrap_or(available);
        let Some(link) = self.links.get_mut(&key) else { return false };
        link.pong_at = now;
        if available {
            link.available_at = now;
            link.unanswered_since = None;
            link.refusals.lift("PING");
        } else {
            self.note_answer(key, "PING", value, now);
        }
        let mut news = self.note_loading(key, text.starts_with(b"LOADING"), now);
        news |= self.note_host(key, false, now);
        let mut at = 0;
        // The link's users are looked up one by one, not cloned as a list: PINGs are frequent and rarely change
        // anything.
        while let Some((id, target)) = self.links.get(&key).and_then(|l| l.users.get(at)).cloned() {
            at += 1;
            let Some(m) = self.index(id) else { continue };
            news |= self.masters[m].instance(&target).is_some_and(Instance::s_down);
            if target == Target::Master && text.starts_with(b"PONG") {
                news |= self.masters[m].rebooted_at.take().is_some();
            }
            if text.starts_with(b"BUSY") {
                self.kill_script(m, &target);
            }
        }
        news
    }

    /// A node that is down because a script blocks it is asked, once, to end the script.
    fn kill_script(&mut self, m: usize, target: &Target) {
        let Some(i) = self.masters[m].instance_mut(target).filter(|i| i.s_down() && !i.script_kill_sent)
        else {
            return;
        };
        i.script_kill_sent = true;
        self.send_to(m, target, &["SCRIPT", "KILL"], Pending::Ignored("SCRIPT"));
    }

    fn info(&mut self, id: MasterId, target: &Target, text: String, full: bool, now: Ms) {
        let Some(m) = self.index(id) else { return };
        let info = Info::parse(&text);
        let timers_reboot = self.masters[m].cfg.reboot_down_after_ms;
        let Some(instance) = self.masters[m].instance_mut(target) else { return };
        if full {
            instance.info_text = text;
        }
        instance.info_at = Some(now);
        let rebooted = match (&info.run_id, &instance.run_id) {
            (Some(new), Some(old)) => new != old,
            _ => false,
        };
        if info.run_id.is_some() {
            instance.run_id = info.run_id.clone();
        }
        let changed_role = info.role.filter(|r| *r != instance.role_reported);
        if let Some(role) = changed_role {
            instance.role_reported = role;
            instance.role_reported_at = now;
        }
        if rebooted {
            self.event(Level::Notice, "+reboot", m, target, "");
            if *target == Target::Master && timers_reboot != 0 && !info.restored {
                self.masters[m].rebooted_at = Some(now);
            }
        }
        self.note_process(m, target, &info, now);
        self.note_copy(m, target, &info, now);
        if full {
            self.announce_supervision(m, target, &info);
        }
        match target {
            Target::Master => {
                self.discover_replicas(m, &info, full, now);
                self.note_comeback(m, &info, rebooted, now);
                self.note_guard(m, &info, now);
                self.note_master_offset(m, &info, now);
            }
            Target::Replica(name) => {
                self.note_replica_state(m, name, &info, changed_role, now);
                self.note_holdings(m, name, &info, rebooted, now);
                self.explain_exclusion(m, name);
            }
            Target::Peer(_) => {}
        }
        if let Some(role) = changed_role {
            let expected = if *target == Target::Master { Role::Master } else { Role::Slave };
            let event = if role == expected { "+role-change" } else { "-role-change" };
            self.event(Level::Verbose, event, m, target, &format!(" new reported role is {}", role.word()));
        }
        if let Target::Replica(name) = target
            && !self.tilt.active()
        {
            if changed_role == Some(Role::Master) && self.masters[m].failover.is_none() {
                // Send hellos now: the other Sentinels know whether the node is a stray master or we missed its
                // promotion.
                self.publish_to_all(m, now);
            }
            self.act_on_replica(m, name, now);
        }
    }

    fn discover_replicas(&mut self, m: usize, info: &Info, full: bool, now: Ms) {
        for line in &info.replicas {
            let (host, port) = &line.addr;
            // A host name without an address is not looked up again with every INFO.
            if full || !self.has_no_address(host) {
                self.discover_replica(m, host, *port, now);
                self.note_acknowledged(m, line, info);
            }
        }
    }

    /// Handles a replica that the master lists in its INFO.
    pub(super) fn discover_replica(&mut self, m: usize, host: &str, port: u16, now: Ms) {
        let addr = match self.resolve(host, port) {
            Ok(addr) => addr,
            Err(Unresolved::Pending) => {
                return self.wait_for_name(host, Waiting::Replica { master: self.master_id(m), port });
            }
            Err(Unresolved::Invalid) => {
                if !self.globals.resolve_hostnames {
                    let fix = "a name needs 'sentinel resolve-hostnames yes'";
                    self.log(Level::Warning, format!("Failed to resolve hostname '{host}': {fix}"));
                }
                return;
            }
        };
        if let Some(known) = self.masters[m].replicas.values_mut().find(|r| r.me.addr.same(&addr)) {
            known.named_at = now;
        } else if let Some(target) = self.add_replica(m, addr, now) {
            self.event(Level::Notice, "+slave", m, &target, "");
            self.save();
        }
    }

    fn note_replica_state(&mut self, m: usize, name: &str, info: &Info, role: Option<Role>, now: Ms) {
        let Some(replica) = self.masters[m].replicas.get_mut(name) else { return };
        replica.link_down_ms = info.link_down_ms;
        if role == Some(Role::Slave) {
            replica.conf_changed_at = now;
        }
        if info.role != Some(Role::Slave) {
            return;
        }
        let same_host = match (&info.master_host, &replica.master_host) {
            (Some(new), Some(old)) => new.eq_ignore_ascii_case(old),
            (new, _) => new.is_none(),
        };
        let same_port = info.master_port.is_none_or(|p| p == replica.master_port);
        if !same_host || !same_port {
            replica.conf_changed_at = now;
            replica.master_host = info.master_host.clone().or(replica.master_host.take());
            replica.master_port = info.master_port.unwrap_or(replica.master_port);
        }
        replica.link_up = info.link_up.unwrap_or(replica.link_up);
        replica.priority = info.priority.unwrap_or(replica.priority);
        replica.offset = info.offset.unwrap_or(replica.offset);
        replica.announced = info.announced.unwrap_or(replica.announced);
        replica.syncing = info.syncing;
        replica.may_differ = info.may_differ;
    }

    /// Acts on a replica's reported role: confirms a promotion, corrects a stray master, or advances a reconfiguration.
    fn act_on_replica(&mut self, m: usize, name: &str, now: Ms) {
        let state = self.masters[m].failover_state();
        let Some(replica) = self.masters[m].replicas.get(name) else { return };
        let (promoted, role) = (replica.promoted, replica.me.role_reported);
        if promoted && role == Role::Master && state == Some(FailoverState::WaitPromotion) {
            // The replica may have been a master before, so its role proves nothing until it has answered the
            // transaction.
            let answered =
                self.links.get(&replica.me.link).is_some_and(|l| !l.pending.contains(&Pending::Exec));
            return if answered {
                self.promotion_proven(m, name, now)
            };
        }
        self.follow_reconfiguration(m, name, now);
        let Some(replica) = self.masters[m].replicas.get(name) else { return };
        if replica.follows(&self.masters[m].me.addr) {
            let link = self.links.get_mut(&replica.me.link);
            link.into_iter().for_each(|link| link.orders.start_anew());
            return;
        }
        let overdue = self.correction_due_at(m, replica).is_some_and(|at| now >= at);
        // The grace period lets news of a newer configuration arrive. It ends early if a majority knows of no newer
        // configuration.
        let stray = role == Role::Master && !promoted;
        let since = replica.me.role_reported_at;
        let has_set = self.has_set(m);
        let confirmed = stray && !has_set && self.is_surely_stray(m, replica, now);
        if stray && !confirmed && !has_set {
            self.ask_epochs(m, since, now);
        }
        let idle = state.is_none() && self.masters[m].coming.is_none();
        let is_safe = || match has_set {
            true => self.record_allows_correction(m, &self.masters[m].replicas[name], now),
            false => {
                self.looks_sane(m, now)
                    && (!self.may_have_forgotten(m, now) || self.planted.is(Mistake::CorrectsForAnyMaster))
            }
        };
        if (confirmed || overdue) && idle && is_safe() {
            let target = Target::Replica(name.to_string());
            let master = self.masters[m].me.addr.clone();
            if self.order_to_follow(m, &target, &master, now) {
                let event = if stray { "+convert-to-slave" } else { "+fix-slave-config" };
                self.event(Level::Notice, event, m, &target, "");
            }
        }
    }

    fn follow_reconfiguration(&mut self, m: usize, name: &str, now: Ms) {
        let Some(new_master) = self.masters[m].promoted().map(|r| r.me.addr.clone()) else { return };
        let Some(replica) = self.masters[m].replicas.get_mut(name) else { return };
        let follows = replica.follows(&new_master);
        let mut events = Vec::new();
        if let (Reconf::Sent(_), true) = (replica.reconf, follows) {
            replica.reconf = Reconf::InProgress(now);
            events.push("+slave-reconf-inprog");
        }
        if matches!(replica.reconf, Reconf::InProgress(_)) && replica.link_up {
            replica.reconf = Reconf::Done;
            events.push("+slave-reconf-done");
        }
        for event in events {
            self.event(Level::Notice, event, m, &Target::Replica(name.to_string()), "");
        }
    }
}

fn is_info(pending: &Pending) -> bool {
    matches!(pending, Pending::Info { .. })
}

/// The payload of a message on the hello channel.
fn hello_text(value: &Value) -> Option<String> {
    match value {
        Value::Array(items) => match items.as_slice() {
            [Value::Bulk(kind), Value::Bulk(_), Value::Bulk(text)] if kind == b"message" => {
                Some(String::from_utf8_lossy(text).into_owned())
            }
            _ => None,
        },
        _ => None,
    }
}
