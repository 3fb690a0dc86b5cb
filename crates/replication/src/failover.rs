//! FAILOVER: a master hands its role over to a replica that has everything.
//!
//! The stream is frozen (the engine pauses writes) until a replica has acknowledged all of it; then this node follows
//! that replica, with a PSYNC that asks it to take over. There is never a moment with two masters that take writes:
//! ours are paused until we are a replica, or know that we stay the master.
//!
//! One rule is stricter than Redis's. A connection that breaks after the request was sent and
//! before it was answered says nothing about whether the target took over, so that we do not become
//! a master again but ask again (see `handshake.rs`). It is FAILOVER ABORT that ends the attempt if
//! the target never comes back.

use redoubt_wire::log::Level;

use super::info::FailoverState;
use super::link::Takeover;
use super::role::Replication;

/// The arguments of a FAILOVER command.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FailoverRequest {
    /// The target's address and port, as INFO shows them; if `None`, the target is the first replica that catches up.
    pub target: Option<(String, u16)>,
    /// How long to wait for the target to catch up, in ms; 0 for no limit.
    pub timeout_ms: u64,
    /// FORCE: the target takes over after the timeout although it lacks writes.
    pub force: bool,
}

/// The engine's next action in a running FAILOVER.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FailoverStep {
    /// Follow the replica at this address, which is asked to take over.
    Follow(String, u16),
    /// The target is the master now: writes go to it, so this node need no longer pause them.
    Done,
    /// The FAILOVER is given up: this node is still the master.
    GivenUp,
    /// The target refused to take over, so this node is to become the master again.
    Refused,
}

/// A FAILOVER under way.
#[derive(Debug)]
pub(super) struct Failover {
    target: Option<(String, u16)>,
    deadline_ms: Option<u64>,
    force: bool,
    pub(super) state: FailoverState,
}

impl Failover {
    fn target_name(&self) -> String {
        self.target.as_ref().map_or("any replica".into(), |(host, port)| format!("{host}:{port}"))
    }
}

/// The error for a target whose data may differ: FAILOVER promises to lose nothing, which such a replica cannot
/// guarantee.
pub(super) const DIFFERS: &str = "ERR FAILOVER target replica may differ from its master (replica_may_differ in its INFO). Let it copy the master anew, or promote it with REPLICAOF NO ONE.";

impl Replication {
    /// FAILOVER: begins to wait for a replica that has everything up to `offset`. The engine pauses
    /// writes if this succeeds.
    ///
    /// # Errors
    /// Returns the text of the error reply if the FAILOVER cannot start.
    pub fn start_failover(
        &mut self,
        now_ms: u64,
        offset: u64,
        request: FailoverRequest,
    ) -> Result<(), &'static str> {
        let FailoverRequest { target, timeout_ms, force } = request;
        if self.failover.is_some() {
            return Err("ERR FAILOVER already in progress.");
        }
        if self.link().is_some() {
            return Err("ERR FAILOVER is not valid when server is a replica.");
        }
        if self.feed.replica_count() == 0 {
            return Err("ERR FAILOVER requires connected replicas.");
        }
        if force && (timeout_ms == 0 || target.is_none()) {
            return Err("ERR FAILOVER with force option requires both a timeout and target HOST and IP.");
        }
        if let Some((host, port)) = &target {
            match self.feed.replica_at(host, *port) {
                None => return Err("ERR FAILOVER target HOST and PORT is not a replica."),
                Some(replica) if replica.state != "online" => {
                    return Err("ERR FAILOVER target replica is not online.");
                }
                Some(_) => {}
            }
        }
        if self.feed.all_differ(target.as_ref()) {
            return Err(DIFFERS);
        }
        let deadline_ms = (timeout_ms > 0).then(|| now_ms.saturating_add(timeout_ms));
        let failover = Failover { target, deadline_ms, force, state: FailoverState::WaitingForSync };
        let target = failover.target_name();
        self.feed.log(Level::Notice, format!("FAILOVER requested to {target}."));
        if self.caught_up(&failover, offset).is_none() {
            // Send GETACK as the last command before the stream is frozen. Otherwise we would wait up to a second for
            // the replicas' next periodic acknowledgement.
            self.feed.put_getack();
        }
        self.failover = Some(failover);
        self.feed.set_failing_over(true);
        Ok(())
    }

    /// FAILOVER ABORT: returns the engine's next action, or `None` if there is nothing to abort.
    pub fn abort_failover(&mut self) -> Option<FailoverStep> {
        self.failover.is_some().then(|| self.give_up("Failover manually aborted"))
    }

    /// The progress of the running FAILOVER, if any.
    pub fn failover_state(&self) -> FailoverState {
        self.failover.as_ref().map_or(FailoverState::NoFailover, |failover| failover.state)
    }

    /// When `failover_step` has to be called even if nothing happens.
    pub(super) fn failover_deadline(&self) -> Option<u64> {
        self.failover.as_ref().filter(|f| f.state == FailoverState::WaitingForSync)?.deadline_ms
    }

    /// Returns the next due step of a FAILOVER. Call it after every event, with the offset after the last write.
    pub fn failover_step(&mut self, now_ms: u64, offset: u64) -> Option<FailoverStep> {
        let failover = self.failover.as_ref()?;
        if failover.state == FailoverState::InProgress {
            return match self.link()?.takeover() {
                Takeover::Granted => {
                    self.end_failover();
                    Some(FailoverStep::Done)
                }
                Takeover::Refused => Some(self.give_up("Failover target rejected psync request")),
                Takeover::None | Takeover::Wanted { .. } => None,
            };
        }
        let late = failover.deadline_ms.is_some_and(|deadline| now_ms >= deadline);
        let target = match late {
            true if failover.force => failover.target.clone(),
            true => return Some(self.give_up("Replica never caught up before timeout")),
            false => self.caught_up(failover, offset),
        };
        let (host, port) = target?;
        let text = match late {
            true => format!("FAILOVER to {host}:{port} time out exceeded, failing over."),
            false => format!("Failover target {host}:{port} is synced, failing over."),
        };
        self.feed.log(Level::Notice, text);
        if let Some(failover) = &mut self.failover {
            failover.state = FailoverState::InProgress;
            failover.target = Some((host.clone(), port));
        }
        Some(FailoverStep::Follow(host, port))
    }

    /// The target, or else the first replica, that has acknowledged everything.
    fn caught_up(&self, failover: &Failover, offset: u64) -> Option<(String, u16)> {
        self.feed
            .online_with(offset)
            .find(|place| failover.target.as_ref().is_none_or(|target| target == place))
    }

    fn give_up(&mut self, reason: &str) -> FailoverStep {
        let Some(failover) = &self.failover else { return FailoverStep::GivenUp };
        let step = match failover.state {
            FailoverState::InProgress => FailoverStep::Refused,
            _ => FailoverStep::GivenUp,
        };
        let target = failover.target_name();
        self.feed.log(Level::Notice, format!("FAILOVER to {target} aborted: {reason}"));
        self.end_failover();
        step
    }

    fn end_failover(&mut self) {
        self.failover = None;
        self.feed.set_failing_over(false);
    }
}
