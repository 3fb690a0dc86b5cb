//! The state that must survive a restart, and the messages that must wait until it is on disk.
//!
//! Any change asks for a write; writes go one at a time, each with the state of its moment,
//! so that changes made while one is under way share the next. What depends on a write (the reply
//! that gives a vote, the request for votes in an epoch of our own, the OK of a command that changes
//! the configuration) waits here for it.

use super::model::MasterId;
use super::timers::{Ms, PERSIST_RETRY_MS};
use super::{ClientId, Core, Level, Output, format_directive};

/// One directive of the state. It replaces a line of the file with the same `key`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateLine {
    /// The line's key: directive and option, and the master's name if it has one, such as `sentinel monitor mymaster`.
    pub key: String,
    /// The whole text of the line.
    pub text: String,
    /// Whether the line is written only to replace an existing line, because it states the default.
    pub only_if_present: bool,
}

impl StateLine {
    /// The line of an option of the `sentinel` directive.
    pub fn of(option: &str, master: Option<&str>, values: &[impl AsRef<str>]) -> StateLine {
        let mut words = Vec::from_iter(["sentinel", option].into_iter().chain(master));
        let key = words.join(" ");
        words.extend(values.iter().map(AsRef::as_ref));
        StateLine { key, text: format_directive(&words), only_if_present: false }
    }
}

/// An action that waits for a disk write.
#[derive(Debug)]
pub(super) enum Deferred {
    /// A client's reply, and the reply to send instead if the write fails.
    Reply { client: ClientId, done: Vec<u8>, failed: Vec<u8> },
    /// A vote that is held, and the refusal to send instead if the write fails.
    Vote { client: ClientId, done: Vec<u8>, failed: Vec<u8> },
    /// Asking the other Sentinels for their votes.
    Candidacy { master: MasterId, epoch: u64 },
    /// Counting our own vote or record in a step of a change of the in-sync set.
    OwnWord { master: MasterId, step: u64 },
    /// Acting on a newer configuration and announcing it, which a failed write does not hold up.
    Configuration { master: MasterId, epoch: u64 },
}

/// The disk write under way, and the actions that wait for writes.
#[derive(Debug, Default)]
pub(super) struct Persist {
    wanted: u64,
    in_flight: Option<u64>,
    started_at: Ms,
    /// The recent duration of disk writes: the longest seen, halved with each quicker write.
    pub(super) usual_ms: Ms,
    durable: u64,
    retry_at: Option<Ms>,
    /// The number of disk writes that have failed since the last successful write.
    failures: u32,
    deferred: Vec<(u64, Deferred)>,
    /// See [`Core::keep_settings_apart`].
    pub(super) omits_settings: bool,
}

impl Persist {
    pub(super) fn due(&self) -> Ms {
        self.retry_at.unwrap_or(Ms::MAX)
    }

    /// The time to allow for a write, ours or another Sentinel's, that may have to wait for an earlier one. We take the
    /// others' disks to be as slow as ours, which a write that is still under way may show first.
    pub(super) fn patience_ms(&self, now: Ms) -> Ms {
        let write_ms = self.in_flight.map_or(0, |_| now - self.started_at).max(self.usual_ms);
        2 * write_ms.min(SLOWEST_WRITE_MS)
    }

    /// Drops the votes that are held for a client that has left. Otherwise they would pile up while the disk hangs.
    pub(super) fn forget_votes_for(&mut self, gone: ClientId) {
        self.deferred.retain(|(_, what)| !matches!(what, Deferred::Vote { client, .. } if *client == gone));
    }

    pub(super) fn is_writing(&self) -> bool {
        self.in_flight.is_some()
    }
}

/// The longest disk write that is allowed for. A slower disk hangs, and the Sentinels have to go on without it.
pub const SLOWEST_WRITE_MS: Ms = 10_000;
/// The maximum number of times that the pause after failed writes doubles.
const MOST_DOUBLINGS: u32 = 4;

impl Core {
    /// Whether the last write of the state has failed, or hangs. Until a write succeeds, this Sentinel can neither vote nor
    /// lead.
    pub fn fails_to_save(&self) -> bool {
        let hangs =
            self.persist.is_writing() && self.tilt.last_look > self.persist.started_at + SLOWEST_WRITE_MS;
        self.persist.failures > 0 || hangs
    }

    /// Writes the state although it has not changed, and again until that succeeds: the disk seems to take no
    /// writes, and the next vote must not be the first to find out.
    pub fn try_to_save(&mut self, now: Ms) {
        // A write that has failed is repeated anyway. But once the repetition has begun, it lacks what has changed since.
        if self.persist.failures == 0 || self.persist.is_writing() {
            self.save();
            self.finish(now);
        }
    }

    /// Requests a write of the state as it will be at the end of this step. Returns the write's number.
    pub(super) fn save(&mut self) -> u64 {
        if self.persist.in_flight == Some(self.persist.wanted) || self.persist.wanted == self.persist.durable
        {
            self.persist.wanted += 1;
        }
        self.persist.retry_at = None;
        self.persist.wanted
    }

    /// Carries out `what` once the disk write `seq` is done, or at once if it is done already.
    pub(super) fn defer(&mut self, seq: u64, what: Deferred) {
        debug_assert!(seq <= self.persist.wanted, "nothing waits for a write that nobody has asked for");
        if seq > self.persist.durable {
            self.persist.deferred.push((seq, what));
        } else {
            self.run_deferred(what, true, self.tilt.last_look);
        }
    }

    /// Sends a client a vote once the disk write `seq` is done.
    pub(super) fn send_vote_after(&mut self, seq: u64, client: ClientId, done: Vec<u8>, failed: Vec<u8>) {
        if seq <= self.persist.durable {
            return self.out.push_back(Output::Reply { client, bytes: done });
        }
        self.out.push_back(Output::HoldVote { client });
        // A vote that is asked for again may need only an earlier write, but must not overtake those that are held.
        self.defer(self.persist.wanted, Deferred::Vote { client, done, failed });
    }

    pub(super) fn write_state(&mut self, now: Ms) {
        let p = &mut self.persist;
        let idle = p.in_flight.is_none() && p.wanted > p.durable;
        if idle && p.retry_at.is_none_or(|at| now >= at) {
            p.in_flight = Some(p.wanted);
            p.started_at = now;
            p.retry_at = None;
            let seq = p.wanted;
            self.check_links();
            let lines = self.state_lines();
            self.out.push_back(Output::Persist { seq, lines });
        }
    }

    pub(super) fn persisted(&mut self, seq: u64, result: Result<(), String>, now: Ms) {
        if self.persist.in_flight != Some(seq) {
            return;
        }
        self.persist.in_flight = None;
        self.persist.usual_ms = (now - self.persist.started_at).max(self.persist.usual_ms / 2);
        let done = result.is_ok();
        match result {
            Ok(()) => {
                self.persist.durable = seq;
                self.persist.failures = 0;
                self.log(Level::Notice, "Sentinel new configuration saved on disk".into());
            }
            Err(error) => {
                self.log(
                    Level::Warning,
                    format!(
                        "WARNING: Sentinel was not able to save the new configuration on disk!!!: {error}"
                    ),
                );
                // A write that was requested during the failed write, such as for a vote, is being waited for, so it is
                // tried at once.
                let is_awaited = self.persist.wanted > seq;
                // A later change must not be taken for part of the failed write.
                self.persist.wanted = self.persist.wanted.max(seq + 1);
                let pause = PERSIST_RETRY_MS << self.persist.failures.min(MOST_DOUBLINGS);
                self.persist.retry_at = (!is_awaited).then_some(now + pause);
                self.persist.failures += 1;
            }
        }
        let (ready, rest): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.persist.deferred).into_iter().partition(|(s, _)| *s <= seq);
        self.persist.deferred = rest;
        for (_, what) in ready {
            self.run_deferred(what, done, now);
        }
    }

    fn run_deferred(&mut self, what: Deferred, done: bool, now: Ms) {
        match what {
            Deferred::Reply { client, done: ok, failed } => {
                self.out.push_back(Output::Reply { client, bytes: if done { ok } else { failed } });
            }
            Deferred::Vote { client, done: vote, failed } => {
                self.out.push_back(Output::ReleaseVote { client, bytes: if done { vote } else { failed } });
            }
            Deferred::Candidacy { master, epoch } if done => self.candidacy_durable(master, epoch, now),
            // If the write failed, the candidacy is never sent: the election times out and another follows.
            Deferred::Candidacy { .. } => {}
            Deferred::OwnWord { master, step } => self.own_word_written(master, step, done, now),
            Deferred::Configuration { master, epoch } => self.configuration_written(master, epoch, now),
        }
    }

    /// The settings and the state as directives.
    pub fn state_lines(&self) -> Vec<StateLine> {
        let mut lines = vec![StateLine::of("myid", None, &[&self.id])];
        lines.extend(self.globals.lines());
        for master in &self.masters {
            self.master_lines(master, &mut lines);
        }
        lines.push(StateLine::of("current-epoch", None, &[self.epoch.to_string()]));
        lines
    }

    fn master_lines(&self, master: &super::model::Master, lines: &mut Vec<StateLine>) {
        let hostnames = self.globals.announce_hostnames;
        let cfg = &master.cfg;
        let name = cfg.name.as_str();
        let current = master.coming.as_ref().map_or(master.current_addr(), |coming| &coming.addr);
        let port = current.port.to_string();
        lines.push(StateLine::of(
            "monitor",
            Some(name),
            &[current.announced(hostnames), &port, &cfg.quorum.to_string()],
        ));
        if !self.persist.omits_settings {
            lines.extend(cfg.lines());
        }
        let mut add = |option, values: &[&str]| lines.push(StateLine::of(option, Some(name), values));
        add("config-epoch", &[&master.newest_config_epoch().to_string()]);
        add("leader-epoch", &[&master.leader_epoch.to_string()]);
        if let Some(id) = master.insync.id {
            add("insync-id", &[&format!("{id:016x}")]);
        }
        if let Some(record) = &master.insync.record {
            add("insync-record", &record.to_string().split(' ').collect::<Vec<_>>());
        }
        // While a promoted replica is written as the master, the entry's own address is listed among the replicas.
        let own = Some(&master.me.addr).filter(|own| !own.same(current));
        let others = master.replicas.values().map(|r| &r.me.addr).filter(|addr| !addr.same(current));
        for addr in others.chain(own) {
            add("known-replica", &[addr.announced(hostnames), &addr.port.to_string()]);
        }
        let peers = master.peers.iter().map(|(id, peer)| (id, &peer.me.addr));
        // A peer that announces a host name answers a challenge only for that name.
        let by_name = hostnames || (self.asks_for_proof() && self.globals.resolve_hostnames);
        for (id, addr) in peers.chain(&master.forgotten) {
            add("known-sentinel", &[addr.announced(by_name), &addr.port.to_string(), id]);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::core::Input;
    use crate::core::config::Config;

    fn writes(core: &mut Core) -> Vec<u64> {
        std::iter::from_fn(|| core.poll_output())
            .filter_map(|output| if let Output::Persist { seq, .. } = output { Some(seq) } else { None })
            .collect()
    }

    #[test]
    fn what_was_asked_for_during_a_write_that_fails_does_not_wait_for_the_pause() {
        let now = 1_000_000;
        let mut core = Core::new(Config::new(|_| false), BTreeMap::new(), 1, now);
        let mut seq = writes(&mut core)[0];
        for _ in 0..6 {
            // Request a write that someone waits for, as a candidate does for a vote.
            let asked = core.save();
            core.defer(
                asked,
                Deferred::Reply { client: ClientId(1), done: Vec::new(), failed: b"no".to_vec() },
            );
            core.handle(now, Input::Persisted { seq, result: Err("no".into()) });
            seq = writes(&mut core)[0];
            assert!(seq >= asked);
        }
        core.handle(now, Input::Persisted { seq, result: Err("no".into()) });
        let outputs: Vec<_> = std::iter::from_fn(|| core.poll_output()).collect();
        assert!(
            outputs.iter().any(|o| matches!(o, Output::Reply { bytes, .. } if bytes == b"no")),
            "{outputs:?}"
        );
        assert!(!outputs.iter().any(|o| matches!(o, Output::Persist { .. })), "nobody waits: after a pause");
    }

    #[test]
    fn votes_that_are_asked_for_during_a_write_share_the_next_and_leave_in_order() {
        let (now, client) = (1_000_000, ClientId(1));
        let mut core = Core::new(Config::new(|_| false), BTreeMap::new(), 1, now);
        let first = writes(&mut core)[0];
        for number in 0..100 {
            // Every other vote was given before, and is part of the write that is under way.
            let seq = if number % 2 == 0 { core.save() } else { first };
            core.send_vote_after(seq, client, vec![number], Vec::new());
            assert!(matches!(core.poll_output(), Some(Output::HoldVote { .. })));
        }
        let mut finish = |seq| {
            core.handle(now, Input::Persisted { seq, result: Ok(()) });
            let votes = std::iter::from_fn(|| core.poll_output()).filter_map(|output| match output {
                Output::ReleaseVote { bytes, .. } => Some(bytes[0]),
                _ => None,
            });
            Vec::from_iter(votes)
        };
        assert!(finish(first).is_empty());
        assert_eq!(finish(first + 1), Vec::from_iter(0..100));
    }

    #[test]
    fn the_votes_that_are_held_for_a_client_leave_with_it() {
        let mut core = Core::new(Config::new(|_| false), BTreeMap::new(), 1, 1_000_000);
        let seq = core.save();
        (1..=2).for_each(|id| core.send_vote_after(seq, ClientId(id), Vec::new(), Vec::new()));
        core.handle(1_000_000, Input::ClientGone { client: ClientId(1) });
        assert!(matches!(core.persist.deferred[..], [(_, Deferred::Vote { client: ClientId(2), .. })]));
    }

    #[test]
    fn a_write_that_hangs_counts_as_failed_until_it_ends() {
        let start = 1_000_000;
        let mut core = Core::new(Config::new(|_| false), BTreeMap::new(), 1, start);
        let seq = writes(&mut core)[0];
        core.handle_timeout(start + SLOWEST_WRITE_MS);
        assert!(!core.fails_to_save());
        core.handle_timeout(start + SLOWEST_WRITE_MS + 1);
        assert!(core.fails_to_save());
        core.try_to_save(start + SLOWEST_WRITE_MS + 1);
        core.handle(start + 2 * SLOWEST_WRITE_MS, Input::Persisted { seq, result: Ok(()) });
        assert!(!core.fails_to_save());
        assert_eq!(writes(&mut core), [seq + 1], "a request that came meanwhile");
    }

    #[test]
    fn a_request_during_the_repetition_of_a_failed_write_gets_a_write_of_its_own() {
        let start = 1_000_000;
        let mut core = Core::new(Config::new(|_| false), BTreeMap::new(), 1, start);
        let failed = writes(&mut core)[0];
        core.handle(start, Input::Persisted { seq: failed, result: Err("no".into()) });
        let now = start + PERSIST_RETRY_MS;
        core.handle_timeout(now);
        let seq = writes(&mut core)[0];
        core.try_to_save(now);
        core.handle(now, Input::Persisted { seq, result: Ok(()) });
        assert_eq!(writes(&mut core), [seq + 1]);
    }

    #[test]
    fn a_disk_that_takes_no_writes_is_tried_after_growing_pauses_until_it_does() {
        let mut now = 1_000_000;
        let mut core = Core::new(Config::new(|_| false), BTreeMap::new(), 1, now);
        let first = writes(&mut core)[0];
        core.handle(now, Input::Persisted { seq: first, result: Ok(()) });
        assert!(!core.fails_to_save() && writes(&mut core).is_empty());
        core.try_to_save(now);
        let mut seq = writes(&mut core)[0];
        for pause in [1000, 2000, 4000, 8000, 16_000, 16_000] {
            core.handle(now, Input::Persisted { seq, result: Err("no".into()) });
            assert!(core.fails_to_save());
            core.try_to_save(now);
            core.handle_timeout(now + pause - 1);
            assert!(writes(&mut core).is_empty(), "sooner than after {pause} ms");
            now += pause;
            core.handle_timeout(now);
            seq = writes(&mut core)[0];
        }
        core.handle(now, Input::Persisted { seq, result: Ok(()) });
        assert!(!core.fails_to_save());
        core.handle_timeout(now + 100_000);
        assert!(writes(&mut core).is_empty());
    }
}
