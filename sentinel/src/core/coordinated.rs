//! A failover that loses no write: `SENTINEL FAILOVER <name> COORDINATED`.
//!
//! The leader pauses writes on the master (CLIENT PAUSE, Redis 6.2 and later), reads how far its stream goes, waits
//! until the chosen replica has applied all of it, promotes the replica, and only when that is proven
//! makes the old master a replica, whose paused clients are disconnected with it and find the new one. Reads go
//! on all the time.
//!
//! All of it happens within one pause or not at all. The pause is short enough that no Sentinel takes the
//! master for down because of it, and ends by itself should the leader die. When the new master
//! is not there well before its end, the failover is given up and the old master goes on; a promotion that
//! happened all the same is undone at once, and nobody was told of it.
//!
//! A plain SENTINEL FAILOVER takes these steps too. It goes on without them only if the master does not pause.

use super::info::Info;
use super::link::Pending;
use super::links::words;
use super::model::{Cause, FailoverState, Handover, MasterId, Target};
use super::refusals::as_one_line;
use super::timers::{Due, Ms};
use super::value::Value;
use super::{Core, Level};

/// The longest pause of writes; half of down-after if that is shorter. A master that has asked for the failover always
/// gets all of it: such a node lets hello messages pass, so no Sentinel takes it for down.
const PAUSE_MS: Ms = 4000;
/// The longest time for which an operator's failover lets clients wait for a replica that lags or hangs.
const CATCH_UP_MS: Ms = 750;
/// The interval at which a lagging replica is asked for its offset.
const POLL_MS: Ms = 2;

/// How long a failover with this cause pauses writes at most. The leader ends the pause as soon as it can.
fn pause_ms(cause: Option<Cause>, down_after_ms: Ms) -> Ms {
    if cause == Some(Cause::Handover) { PAUSE_MS } else { (down_after_ms / 2).clamp(1, PAUSE_MS) }
}

/// The part of the pause in which the replica has to catch up and be promoted. The rest is reserved for making the
/// old master a replica: what it takes after the pause is lost, so a stall of the leader has to fit in.
pub(super) fn catch_up_ms(cause: Option<Cause>, down_after_ms: Ms) -> Ms {
    let most = pause_ms(cause, down_after_ms) * 3 / 4;
    if cause == Some(Cause::Handover) { most } else { most.min(CATCH_UP_MS) }
}

impl Core {
    /// Whether the master can be told to pause its writes.
    pub(super) fn can_hand_over(&self, m: usize) -> bool {
        self.connected_to(m, &Target::Master).is_some() && !self.masters[m].me.s_down()
    }

    /// How long the writes are paused at most in the present failover.
    pub(super) fn pause_ms(&self, m: usize) -> Ms {
        let master = &self.masters[m];
        pause_ms(
            master.failover.as_ref().map(|f| f.cause).or(master.insync.cause()),
            master.cfg.down_after_ms,
        )
    }

    fn catch_up_ms(&self, m: usize) -> Ms {
        catch_up_ms(self.masters[m].failover.as_ref().map(|f| f.cause), self.masters[m].cfg.down_after_ms)
    }

    /// The time that the promotion may take in a failover that has paused its master's writes.
    pub(super) fn handover_limit(&self, m: usize) -> Option<Ms> {
        let f = self.masters[m].failover.as_ref()?;
        let (Handover::Pausing(since) | Handover::CatchingUp(since, _)) = f.handover?;
        Some((since + self.catch_up_ms(m)).saturating_sub(f.state_at))
    }

    /// Whether this node's writes are paused by us. With an in-sync set we may hear of the new master from another
    /// Sentinel first, so the paused node may count as a replica already.
    pub(super) fn writes_are_paused(&self, m: usize, target: &Target) -> bool {
        let master = &self.masters[m];
        let hands_over =
            *target == Target::Master && master.failover.as_ref().is_some_and(|f| f.handover.is_some());
        hands_over
            || master.instance(target).is_some_and(|node| master.insync.paused_link() == Some(node.link))
    }

    /// Whether the chosen replica has all writes that the master ever acknowledged. If not, takes the next step towards
    /// that.
    pub(super) fn writes_handed_over(&mut self, m: usize, now: Ms, due: &mut Due) -> bool {
        let handover = self.masters[m].failover.as_ref().and_then(|f| f.handover);
        let Some(Handover::Pausing(since) | Handover::CatchingUp(since, _)) = handover else {
            self.pause_writes(m, now, due);
            return false;
        };
        if due.passed(now, since + self.catch_up_ms(m)) {
            if let Some(Handover::Pausing(_)) = handover
                && self.goes_on_without_pause(m, now)
            {
                return true;
            }
            let text = "The replica did not reach the master's offset while writes were paused";
            self.log(Level::Warning, format!("{text}; the master goes on"));
            self.abort_failover(m, "-failover-abort-slave-timeout", now);
            return false;
        }
        let Some(Handover::CatchingUp(_, offset)) = handover else { return false };
        let (Some(target), Some(replica)) = (self.promoted_target(m), self.masters[m].promoted()) else {
            return false;
        };
        if replica.may_differ && self.masters[m].failover.as_ref().is_some_and(|f| f.cause.is_coordinated()) {
            let text = format!(
                "The data of {} may differ from the master's; the master goes on",
                replica.me.addr.name(false)
            );
            self.log(Level::Warning, text);
            self.abort_failover(m, "-failover-abort-no-good-slave", now);
            return false;
        }
        if replica.offset >= offset && replica.me.info_at.is_some_and(|at| at >= since) {
            return true;
        }
        if replica.me.info_asked_at.is_none_or(|at| due.passed(now, at + POLL_MS)) {
            self.ask_info(m, &target, false, now);
            due.at(now + POLL_MS);
        }
        false
    }

    /// Lets an operator's plain failover go on although the master has not paused its writes. Returns whether it does.
    fn goes_on_without_pause(&mut self, m: usize, now: Ms) -> bool {
        let Some(f) = self.masters[m].failover.as_mut().filter(|f| f.cause == Cause::Operator) else {
            return false;
        };
        (f.is_coordinated, f.state_at) = (false, now);
        self.end_handover(m);
        self.log(
            Level::Warning,
            "The master does not pause its writes, so the failover may lose its last ones".into(),
        );
        true
    }

    fn promoted_target(&self, m: usize) -> Option<Target> {
        self.masters[m].failover.as_ref()?.promoted.clone().map(Target::Replica)
    }

    fn pause_writes(&mut self, m: usize, now: Ms, due: &mut Due) {
        if !self.can_hand_over(m) {
            if self.goes_on_without_pause(m, now) {
                return due.at(now);
            }
            let text = "The master is out of reach: its writes cannot be handed over";
            self.log(Level::Warning, text.into());
            return self.abort_failover(m, "-failover-abort-slave-timeout", now);
        }
        let id = self.master_id(m);
        let key = self.masters[m].me.link;
        let pause_ms = self.pause_ms(m);
        let cfg = &self.masters[m].cfg;
        let commands = vec![
            (words(&[&cfg.command("CLIENT"), "PAUSE", &pause_ms.to_string(), "WRITE"]), Pending::Pause(id)),
            (words(&[&cfg.command("INFO"), "replication"]), Pending::Info { full: false }),
        ];
        self.send(key, commands);
        if let Some(f) = self.masters[m].failover.as_mut() {
            f.handover = Some(Handover::Pausing(now));
        }
        due.at(now + self.catch_up_ms(m));
    }

    /// Handles the master's reply to CLIENT PAUSE.
    pub(super) fn pause_answered(&mut self, id: MasterId, value: &Value, now: Ms) {
        let (Some(m), Value::Error(text)) = (self.index(id), value) else { return };
        let paused = self.masters[m].failover.as_mut().filter(|f| f.handover.is_some());
        let Some(f) = paused else { return };
        f.handover = None;
        let text = as_one_line(text);
        let key = self.masters[m].me.link;
        self.refused_us(key, "PAUSE", "refused to pause writes", &text, now);
        if !self.goes_on_without_pause(m, now) {
            self.abort_failover(m, "-failover-abort-slave-timeout", now);
        }
    }

    /// Notes the master's offset. It counts only if it was reported after the reply to CLIENT PAUSE.
    pub(super) fn note_master_offset(&mut self, m: usize, info: &Info, now: Ms) {
        let id = self.master_id(m);
        let link = self.links.get(&self.masters[m].me.link);
        if link.is_none_or(|l| l.pending.contains(&Pending::Pause(id))) {
            // This INFO was requested before the pause, so the stream may have advanced since.
            return;
        }
        let f = self.masters[m].failover.as_mut();
        let Some(f) = f.filter(|f| f.is_coordinated) else { return };
        if let (Some(Handover::Pausing(since)), Some(offset)) = (f.handover, info.master_offset)
            && f.state == FailoverState::SendSlaveofNoOne
        {
            f.handover = Some(Handover::CatchingUp(since, offset));
            if let Some(target) = self.promoted_target(m) {
                self.ask_info(m, &target, false, now);
            }
        }
    }

    /// Undoes a promotion that came too late, with an order that follows it on the same connection. The master must not
    /// be left without a replica.
    pub(super) fn undo_promotion(&mut self, m: usize) {
        let was_sent = self.masters[m].failover.as_ref().is_some_and(|f| f.sent && f.handover.is_some());
        if let Some(target) = self.promoted_target(m).filter(|_| was_sent && self.can_hand_over(m)) {
            let addr = &self.masters[m].me.addr;
            self.send_slaveof(
                m,
                &target,
                Some((addr.announced(self.globals.announce_hostnames).to_string(), addr.port)),
            );
        }
    }

    /// Resumes the master's writes if they were paused.
    pub(super) fn end_handover(&mut self, m: usize) {
        let paused = self.masters[m].failover.as_mut().and_then(|f| f.handover.take()).is_some();
        if paused {
            self.unpause(m, &Target::Master);
        }
    }

    pub(super) fn unpause(&mut self, m: usize, target: &Target) {
        self.send_to(m, target, &["CLIENT", "UNPAUSE"], Pending::Ignored("CLIENT"));
    }
}
