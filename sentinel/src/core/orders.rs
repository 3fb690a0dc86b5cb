//! Sending a node its role, and handling the outcome.
//!
//! A node is told in one transaction, and asked at once what became of it. Its answer may make the same order due again:
//! a node that refuses to be a replica still says that it is a master. So an order that a node did not obey is repeated
//! only after a pause, which doubles each time. There is one exception: a node that loads its dataset refuses every
//! change of role, and is told nothing until it answers a PING with PONG. That makes the order due at once.
//!
//! A replica that could not be told of a new master during the failover follows the old one, which may never come back.
//! The leader of that failover owes it the new address, and sends that as soon as it can. The other Sentinels wait for
//! failover-timeout, as Redis's do: they cannot know whether the leader is still at work.

use super::Core;
use super::link::{LinkKey, Pending};
use super::links::words;
use super::model::{Addr, FailoverState, Reconf, Replica, Target};
use super::refusals::as_one_line;
use super::timers::Ms;
use super::value::Value;

/// The first pause after an order that was not obeyed, and the longest.
const PAUSE_MS: std::ops::RangeInclusive<Ms> = 1000..=60_000;

/// The state of the role orders sent to one node.
#[derive(Debug, Default)]
pub struct Orders {
    /// The earliest time for the next order.
    not_before: Ms,
    /// The number of role orders sent since the node last obeyed an order.
    unheeded: u32,
    /// The masters that our failovers replaced while the node could not be reconfigured. If it follows one of them, we
    /// must point it at the current master.
    replaced: Vec<Addr>,
    /// The first error of the transaction that is being answered.
    error: Option<String>,
    /// Whether SLAVEOF was carried out outside of a transaction, since MULTI was refused.
    carried_out: bool,
}

impl Orders {
    /// Records an order sent at `now`; the next order follows only after a pause.
    fn given(&mut self, now: Ms) {
        let pause = (*PAUSE_MS.start() << self.unheeded.min(10)).min(*PAUSE_MS.end());
        self.unheeded += 1;
        self.not_before = now + pause;
    }

    /// Makes the next order due at once: the node accepts orders again, or there is a new master.
    pub(super) fn settle(&mut self) {
        self.unheeded = 0;
        self.not_before = 0;
    }

    /// Resets the state once the node has obeyed.
    pub(super) fn start_anew(&mut self) {
        self.settle();
        self.replaced.clear();
    }
}

impl Core {
    /// When the node behind a link may be sent its role again; `None` while it loads, or if it is a stranger.
    pub(super) fn order_due_at(&self, m: usize, key: LinkKey) -> Option<Ms> {
        let link = self.links.get(&key).filter(|link| !link.loading)?;
        Some(link.orders.not_before.max(self.may_be_ordered_at(m, key)?))
    }

    /// Whether the node that `target` names loads its dataset.
    pub(super) fn is_loading(&self, m: usize, target: &Target) -> bool {
        self.link_of(m, target).is_some_and(|link| link.loading && link.up().is_some())
    }

    /// Orders a node to follow `master`, if an order is allowed now. Another order follows after a pause at the
    /// earliest.
    pub(super) fn order_to_follow(&mut self, m: usize, target: &Target, master: &Addr, now: Ms) -> bool {
        let Some(key) = self.instance(m, target).map(|i| i.link) else { return false };
        let host = master.announced(self.globals.announce_hostnames).to_string();
        let due = self.order_due_at(m, key).is_some_and(|at| now >= at);
        if !due || !self.send_slaveof(m, target, Some((host, master.port))) {
            return false;
        }
        if let Some(link) = self.links.get_mut(&key) {
            link.orders.given(now);
        }
        true
    }

    /// Changes a node's master, or makes the node a master, in one transaction, and asks for its INFO at once.
    pub(super) fn send_slaveof(&mut self, m: usize, target: &Target, master: Option<(String, u16)>) -> bool {
        let Some(key) = self.instance(m, target).map(|i| i.link) else { return false };
        if self.connected_to(m, target).is_none() {
            return false;
        }
        let orders = match master {
            Some((host, port)) => vec![[host, port.to_string()]],
            None => self.orders_after_end(m, key).unwrap_or_else(|| vec![["NO".into(), "ONE".into()]]),
        };
        self.send_role(m, key, &orders);
        true
    }

    /// Sends the transaction that changes a node's role, with a SLAVEOF for each pair of arguments.
    pub(super) fn send_role(&mut self, m: usize, key: LinkKey, orders: &[[String; 2]]) {
        let cfg = &self.masters[m].cfg;
        let (client, slaveof) = (cfg.command("CLIENT"), cfg.command("SLAVEOF"));
        let mut commands = vec![(words(&[&cfg.command("MULTI")]), Pending::Order("MULTI"))];
        commands.extend(
            orders
                .iter()
                .map(|[first, second]| (words(&[&slaveof, first, second]), Pending::Order("SLAVEOF"))),
        );
        commands.extend([
            (words(&[&cfg.command("CONFIG"), "REWRITE"]), Pending::Order("CONFIG")),
            (words(&[&client, "KILL", "TYPE", "normal"]), Pending::Order("CLIENT")),
            (words(&[&client, "KILL", "TYPE", "pubsub"]), Pending::Order("CLIENT")),
            (words(&[&cfg.command("EXEC")]), Pending::Exec),
            (words(&[&cfg.command("INFO"), "replication"]), Pending::Info { full: false }),
        ]);
        self.send(key, commands);
    }

    /// Handles the answer to one step of a transaction.
    pub(super) fn order_answered(&mut self, key: LinkKey, command: &'static str, value: &Value) {
        let Some(link) = self.links.get_mut(&key) else { return };
        let orders = &mut link.orders;
        if command == "MULTI" {
            orders.error = None;
            orders.carried_out = false;
        }
        match value {
            Value::Error(text) if orders.error.is_none() => {
                orders.error = Some(as_one_line(text));
            }
            Value::Simple(text) if command == "SLAVEOF" && text != b"QUEUED" => orders.carried_out = true,
            _ => {}
        }
    }

    /// Handles the outcome of a transaction; the INFO that follows shows its effect. A refusal frees the promotion for
    /// another replica, and a slot of `parallel-syncs` for the next.
    pub(super) fn transaction_done(&mut self, key: LinkKey, value: &Value, now: Ms) {
        let Some(link) = self.links.get_mut(&key) else { return };
        let earlier = link.orders.error.take();
        let refusal = match value {
            Value::Array(items) => items.first().and_then(Value::error_text),
            other => other.error_text(),
        };
        let Some(refusal) = refusal else { return link.refusals.lift("SLAVEOF") };
        // Prefer the earlier error: EXEC's own error says only that an earlier command was refused.
        let text = earlier.unwrap_or_else(|| as_one_line(refusal));
        if std::mem::take(&mut link.orders.carried_out) {
            return self.refused_us(key, "SLAVEOF", "changed its role, but not in a transaction", &text, now);
        }
        self.refused_us(key, "SLAVEOF", "refused to change its role", &text, now);
        let Some((id, Target::Replica(name))) = self.sole_user(key) else { return };
        let Some(m) = self.index(id) else { return };
        if let Some(replica) = self.masters[m].replicas.get_mut(&name)
            && matches!(replica.reconf, Reconf::Sent(_))
        {
            replica.reconf = Reconf::Done;
        }
        self.promotion_refused(m, &name, now);
    }

    /// Notes from a PING's answer whether the process is loading its dataset. Returns whether it has just finished.
    pub(super) fn note_loading(&mut self, key: LinkKey, loading: bool, now: Ms) -> bool {
        let Some(link) = self.links.get_mut(&key) else { return false };
        let ended = std::mem::replace(&mut link.loading, loading) && !loading;
        if ended {
            link.orders.settle();
            if let Some((id, target)) = self.sole_user(key)
                && let Some(m) = self.index(id)
            {
                // The node's INFO from while it was loading may be out of date.
                self.ask_info(m, &target, true, now);
            }
        }
        ended
    }

    /// The replicas that do not follow the new master when a failover ends. We still have to send them its address.
    pub(super) fn untold_replicas(&self, m: usize) -> Vec<LinkKey> {
        let new = self.masters[m].current_addr();
        let replicas = self.masters[m].replicas.values().filter(|r| !r.promoted && !r.follows(new));
        replicas.map(|r| r.me.link).collect()
    }

    /// Whether a replica follows a master that our failover replaced.
    pub(super) fn is_owed_new_master(&self, replica: &Replica) -> bool {
        let link = self.links.get(&replica.me.link);
        link.is_some_and(|link| link.orders.replaced.iter().any(|old| replica.follows(old)))
    }

    /// Marks these replicas to be pointed at the new master as soon as they accept orders.
    pub(super) fn owe_new_master(&mut self, replicas: &[LinkKey], old: &Addr) {
        for key in replicas {
            if let Some(link) = self.links.get_mut(key)
                && !link.orders.replaced.iter().any(|known| known.same(old))
            {
                link.orders.replaced.push(old.clone());
            }
        }
    }

    /// Handles a replica's refusal to be promoted: the next replica is chosen, unless an earlier order may have reached
    /// this replica.
    fn promotion_refused(&mut self, m: usize, name: &str, now: Ms) {
        let promoting = self.masters[m]
            .failover
            .as_mut()
            .filter(|f| f.state == FailoverState::WaitPromotion && f.promoted.as_deref() == Some(name));
        let Some(f) = promoting else { return };
        if f.unsure {
            return self.abort_failover(m, "-failover-abort-slave-timeout", now);
        }
        f.sent = false;
        f.promoted = None;
        f.refused.push(name.to_string());
        self.masters[m].replicas.values_mut().for_each(|r| r.promoted = false);
        self.select_replica(m, now);
    }
}
