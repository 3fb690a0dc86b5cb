//! Guards a master that was just started, and may not be the rightful one.
//!
//! It refuses writes and full synchronisations for either of two reasons: `master-rejoin-guard` has it wait for a confirmation, or
//! a replica has said that it holds writes which this master forgot (`REPLCONF ahead <ms>`; `hold.rs` is the replica's side).
//! A confirmation by a person or a supervisor ends both, and tells the replicas to follow.

use std::collections::{BTreeMap, BTreeSet};

use redoubt_wire::log::Level;

use super::feed::Feed;
use super::introduction::{Introduction, Started};
use super::lineage::ReplId;
use super::options::ReplicaOptions;

/// The maximum number of replicas whose reports of being ahead of this master are kept. Any one of them is enough to
/// refuse writes.
const MOST_AHEAD: usize = 64;

/// The maximum number of replicas that a waiting master names.
const MOST_WAITING: usize = 64;

/// The reasons why this node may not act as the master yet.
#[derive(Debug)]
pub(super) struct Guard {
    /// The id of this run of the node.
    pub(super) run: ReplId,
    /// When the node began to serve; set while it is the master only because it was started as one.
    started_ms: Option<u64>,
    /// When an operator or a supervisor last decided the node's role. Also `None` until the next timeout has given that
    /// decision a timestamp.
    decided_ms: Option<u64>,
    /// The node started without keys and functions.
    started_empty: bool,
    /// `master-rejoin-guard` makes the node wait for confirmation.
    waits: bool,
    /// The replicas that hold more data than this master, by address, and until when each holds back.
    ahead: BTreeMap<String, u64>,
    /// The hosts and ports of the replicas that have come while this master waits for its automatic set.
    waiting: BTreeSet<(String, i64)>,
    /// An operator declared this node's data a restore.
    restored: bool,
}

impl Guard {
    pub(super) fn new(now_ms: u64, run: ReplId) -> Guard {
        Guard {
            run,
            started_ms: Some(now_ms),
            decided_ms: None,
            started_empty: false,
            waits: false,
            ahead: BTreeMap::new(),
            waiting: BTreeSet::new(),
            restored: false,
        }
    }

    /// Records that the node has loaded its files, which may have taken long: its age counts from here.
    pub(super) fn serves_from(&mut self, now_ms: u64) {
        self.started_ms = self.started_ms.map(|_| now_ms);
    }

    /// Records that an operator or a supervisor has decided the node's role.
    pub(super) fn note_decision(&mut self) {
        (self.started_ms, self.decided_ms) = (None, None);
    }

    /// Gives the last role decision its timestamp. One that is too late only makes replicas follow more readily.
    pub(super) fn date_decision(&mut self, now_ms: u64) {
        if self.is_undated() {
            self.decided_ms = Some(now_ms);
        }
    }

    fn is_undated(&self) -> bool {
        self.started_ms.is_none() && self.decided_ms.is_none()
    }

    /// When the guard's timer is due: at once if a role decision lacks its timestamp, else when the first replica stops
    /// holding back.
    pub(super) fn due_ms(&self) -> Option<u64> {
        if self.is_undated() { Some(0) } else { self.ahead.values().copied().min() }
    }
}

impl Feed {
    /// Turns `master-rejoin-guard`'s wait on: this node was a master before its restart, and the other nodes may have
    /// continued without it.
    pub fn set_guard(&mut self) {
        if !self.guard.restored && !std::mem::replace(&mut self.guard.waits, true) {
            self.log(Level::Warning, "This node was a master before it was started, or fed replicas of its own: it refuses writes until a replica continues with it, a Sentinel confirms it, or REPLICAOF NO ONE says that it is the master (master-rejoin-guard)".into());
        }
    }

    /// Whether this master refuses writes until it is confirmed or replaced.
    #[inline]
    pub fn is_guarded(&self) -> bool {
        self.guard.waits || self.has_forgotten()
    }

    /// Whether a replica holds back against this master. A Sentinel that does not know that replica must not confirm the master.
    #[inline]
    pub fn has_forgotten(&self) -> bool {
        !self.guard.ahead.is_empty()
    }

    /// Ends the wait that `master-rejoin-guard` asks for. A replica that holds more data than this master still blocks
    /// its writes.
    pub fn lift_guard(&mut self, reason: &str) {
        self.ease_guard(reason, |guard| guard.waits = false);
    }

    /// Records that an operator or a supervisor has decided this node's role: it serves, and no replica holds back
    /// against it.
    pub fn confirm(&mut self, reason: &str) {
        self.guard.note_decision();
        self.ease_guard(reason, |guard| {
            guard.waits = false;
            guard.ahead.clear();
        });
    }

    fn ease_guard(&mut self, reason: &str, change: impl FnOnce(&mut Guard)) {
        let was_guarded = self.is_guarded();
        change(&mut self.guard);
        if was_guarded && !self.is_guarded() {
            self.log(Level::Notice, format!("This former master waits no longer: {reason}"));
        }
    }

    /// Records that the node found neither keys nor functions at its start.
    pub fn note_empty_start(&mut self) {
        self.guard.started_empty = true;
    }

    /// Whether this master's data were declared a restore in this run.
    pub fn is_restored(&self) -> bool {
        self.guard.restored
    }

    pub(super) fn set_restored(&mut self, restored: bool) {
        self.guard.restored = restored;
    }

    /// The master's self-description that a replica gets before PSYNC. `node` is our id in a cluster.
    pub fn introduction(&self, now_ms: u64, node: Option<String>) -> Introduction {
        let Guard { run, started_ms, decided_ms, started_empty: empty, restored, .. } = self.guard;
        // A restore overrules the replicas however long ago it was declared, so report it as decided just now.
        let decided_ms = decided_ms.filter(|_| !restored).unwrap_or(now_ms);
        let has_set = self.insync.is_on();
        let can_feed = has_set && self.upstream != super::feed::Upstream::Down;
        Introduction {
            current: (self.lineage.replid(), self.lineage.offset()),
            formers: self.lineage.formers().collect(),
            node,
            run: Some(run),
            started: started_ms.map(|since| Started { age_ms: now_ms.saturating_sub(since), empty }),
            confirmed_age_ms: started_ms.is_none().then(|| now_ms.saturating_sub(decided_ms)),
            continues_from: self.lowest_offset().filter(|_| can_feed),
            lossless: self.insync.vouches_for().filter(|_| can_feed),
            vouched: if has_set { self.insync.vouched() } else { 0 },
            is_waiting: self.insync.is_waiting(),
        }
    }

    /// Notes a replica that has asked for the [introduction](Feed::introduction). A master that waits for its set attaches none, and
    /// Sentinels with new files have no other way to find them.
    pub fn note_caller(&mut self, options: &ReplicaOptions, peer_ip: &str) {
        if !self.insync.is_waiting() || !self.insync.is_automatic() {
            self.guard.waiting.clear();
        } else if options.listening_port > 0 && self.guard.waiting.len() < MOST_WAITING {
            let host = options.ip_address.as_deref().unwrap_or(peer_ip).escape_debug();
            self.guard.waiting.insert((host.to_string(), options.listening_port));
        }
    }

    /// The hosts and ports of the replicas that wait together with this master.
    pub(super) fn waiting_replicas(&self) -> Vec<(String, i64)> {
        if self.insync.is_waiting() { self.guard.waiting.iter().cloned().collect() } else { Vec::new() }
    }

    /// Handles a replica's report that it has writes which this master forgot, and that it holds back for `for_ms`
    /// more.
    ///
    /// A hold begins within `repl-hold-timeout` of the start and lasts as long again. So no replica can stop a master that has
    /// served for longer than twice that time.
    pub fn handle_ahead(&mut self, now_ms: u64, options: &ReplicaOptions, peer_ip: &str, for_ms: u64) {
        let Some(started_ms) = self.guard.started_ms else { return };
        let until_ms = now_ms.saturating_add(for_ms).min(started_ms + 2 * self.config.hold_timeout_ms);
        if until_ms <= now_ms || self.guard.ahead.len() >= MOST_AHEAD {
            return;
        }
        let address = address(options, peer_ip);
        if self.guard.ahead.insert(address.clone(), until_ms).is_none() {
            let seconds = (until_ms - now_ms).div_ceil(1000);
            self.log(Level::Warning, format!(
                "Replica {address} holds writes that this master has lost in its restart. This master refuses writes until a replica takes over, for {seconds} s at most (repl-hold-timeout)."
            ));
        }
    }

    /// Forgets a replica's report of being ahead of us, because it now asks to sync, and so no longer holds back.
    pub(super) fn withdraw_ahead(&mut self, options: &ReplicaOptions, peer_ip: &str) {
        let address = address(options, peer_ip);
        self.ease_guard(&format!("replica {address} follows it"), |guard| {
            guard.ahead.remove(&address);
        });
    }

    /// Forgets the replicas' reports of being ahead of us that have expired by `now_ms`.
    pub fn expire_ahead(&mut self, now_ms: u64) {
        self.ease_guard("no replica has taken over in time (repl-hold-timeout)", |guard| {
            guard.ahead.retain(|_, until_ms| *until_ms > now_ms);
        });
    }
}

fn address(options: &ReplicaOptions, peer_ip: &str) -> String {
    format!("{}:{}", options.ip_address.as_deref().unwrap_or(peer_ip).escape_debug(), options.listening_port)
}
