//! Pauses: commands are held back for a while, and so is all background work that would change the dataset.
//!
//! CLIENT PAUSE is one reason for a pause; FAILOVER and a shutdown that waits for its replicas are others. Each has its
//! own end, and the strictest pause in force applies. While writes are paused nothing expires, nothing is evicted and
//! the master puts no PING and no GETACK into the stream: the offset stays constant, so that replicas can reach it.
//!
//! A master that has asked for a successor cannot tell what became of a handover whose pause just ends: a replica may be the
//! master already. So its writes stay paused until it is a replica, exits, or its shutdown is called off.

use super::Engine;
use super::request::Output;
use super::session::Session;

/// The reason for a pause. Pauses for different reasons do not shorten each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// A client that is no Sentinel has sent CLIENT PAUSE.
    Command,
    /// A Sentinel has sent CLIENT PAUSE, for a handover. Another client's CLIENT UNPAUSE must not let writes run that the
    /// successor lacks, and the Sentinel's must not end the pause of a backup or a cut-over.
    Sentinel,
    /// A shutdown waits for lagging replicas.
    Shutdown,
    /// DEBUG RELOAD or DEBUG LOADAOF is under way.
    Reload,
    /// FAILOVER waits for its target.
    Failover,
    /// A master that is shutting down was paused for a handover, and its successor may have taken over.
    Leaving,
    /// A master with an in-sync set has yielded, and the Sentinel has given the handover up. Another one may still
    /// complete it, which would leave in doubt every write that runs meanwhile.
    Yielded,
}

/// The length of the pause for [`Reason::Yielded`], in ms.
const YIELDED_MS: i64 = 2000;

impl Reason {
    const ALL: [Reason; 7] = [
        Reason::Command,
        Reason::Sentinel,
        Reason::Shutdown,
        Reason::Reload,
        Reason::Failover,
        Reason::Leaving,
        Reason::Yielded,
    ];

    /// The pause that this client's CLIENT PAUSE begins, and its CLIENT UNPAUSE ends.
    pub(crate) fn of_client(session: &Session) -> Reason {
        if session.is_sentinel() { Reason::Sentinel } else { Reason::Command }
    }

    /// The reason's name in INFO's `paused_reason`.
    pub fn name(self) -> &'static str {
        match self {
            Reason::Command | Reason::Sentinel => "client_pause",
            Reason::Shutdown | Reason::Leaving => "shutdown_in_progress",
            Reason::Reload => "reload_in_progress",
            Reason::Failover | Reason::Yielded => "failover_in_progress",
        }
    }
}

/// One pause of commands: its end, and which commands it holds back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pause {
    /// Unix time at which the pause ends, in ms; with `i64::MAX` it has to be ended explicitly.
    pub until_ms: i64,
    /// The pause holds back ALL commands, not only those that WRITE.
    pub all: bool,
}

impl Pause {
    /// A pause of writes that lasts until it is ended explicitly.
    pub const WRITES: Pause = Pause { until_ms: i64::MAX, all: false };
}

/// The pauses in force, at most one per reason.
#[derive(Debug, Default)]
pub struct Pauses {
    by_reason: [Option<Pause>; Reason::ALL.len()],
}

impl Pauses {
    /// Whether there may be a pause at all; checked before every command.
    #[inline]
    pub fn any(&self) -> bool {
        self.by_reason.iter().any(Option::is_some)
    }

    fn in_force(&self, now_ms: i64) -> impl Iterator<Item = Pause> {
        self.by_reason.iter().flatten().copied().filter(move |pause| now_ms < pause.until_ms)
    }

    /// The pause in force at `now_ms`: `None` for none, else whether it holds back ALL commands.
    pub fn holds(&self, now_ms: i64) -> Option<bool> {
        self.in_force(now_ms).map(|pause| pause.all).reduce(|a, b| a || b)
    }

    /// The time at which the first of the pauses in force ends, in Unix ms; fewer commands may be held back then.
    pub fn next_end_ms(&self, now_ms: i64) -> Option<i64> {
        self.in_force(now_ms).map(|pause| pause.until_ms).min()
    }

    /// The pause for `reason`, even if it has expired.
    pub fn get(&self, reason: Reason) -> Option<Pause> {
        self.by_reason[reason as usize]
    }

    /// The strictest pause in force at `now_ms`, and among equals the longest.
    pub fn strictest(&self, now_ms: i64) -> Option<(Reason, Pause)> {
        let pauses = Reason::ALL.into_iter().filter_map(|reason| Some((reason, self.get(reason)?)));
        pauses
            .filter(|(_, pause)| now_ms < pause.until_ms)
            .max_by_key(|(_, pause)| (pause.all, pause.until_ms))
    }

    /// Whether the pause for `reason` is in force at `now_ms`.
    pub(super) fn is_in_force(&self, reason: Reason, now_ms: i64) -> bool {
        self.get(reason).is_some_and(|pause| now_ms < pause.until_ms)
    }

    /// Whether a Sentinel's or a replica's pause for a handover is in force at `now_ms`.
    pub fn is_for_handover(&self, now_ms: i64) -> bool {
        // A Sentinel that may not name its connection counts as any client.
        [Reason::Command, Reason::Sentinel, Reason::Failover].iter().any(|it| self.is_in_force(*it, now_ms))
    }

    /// Whether a pause is in force at `now_ms` that is known to go back to a Sentinel, and not to an operator.
    pub(super) fn is_by_sentinel(&self, now_ms: i64) -> bool {
        self.is_in_force(Reason::Sentinel, now_ms) || self.is_in_force(Reason::Yielded, now_ms)
    }

    fn forget_ended(&mut self, now_ms: i64) {
        for pause in &mut self.by_reason {
            pause.take_if(|pause| now_ms >= pause.until_ms);
        }
    }
}

impl Engine {
    /// Begins a pause, or extends and tightens the one in force for the same reason.
    pub fn pause(&mut self, reason: Reason, pause: Pause) {
        self.clients.pauses.forget_ended(self.running.now_ms);
        let old = self.clients.pauses.get(reason);
        if old.is_none() {
            self.clients.current_move = None;
        }
        self.clients.pauses.by_reason[reason as usize] = Some(Pause {
            until_ms: old.map_or(pause.until_ms, |old| old.until_ms.max(pause.until_ms)),
            all: pause.all || old.is_some_and(|old| old.all),
        });
        self.keep_paused_if_leaving();
    }

    /// Records that this master is shutting down and looking for a successor. A handover may be under way already.
    pub fn begin_leaving(&mut self) {
        self.hands_over = true;
        self.keep_paused_if_leaving();
    }

    /// Records that the shutdown is called off.
    pub fn end_leaving(&mut self) {
        self.hands_over = false;
        self.unpause(Reason::Leaving);
    }

    fn keep_paused_if_leaving(&mut self) {
        if self.hands_over && self.is_master() && self.clients.pauses.is_for_handover(self.running.now_ms) {
            self.clients.pauses.by_reason[Reason::Leaving as usize] = Some(Pause::WRITES);
        }
    }

    /// Ends the pause for `reason`, and retries the commands that it held back.
    pub fn unpause(&mut self, reason: Reason) {
        let now_ms = self.running.now_ms;
        let by_command = matches!(reason, Reason::Command | Reason::Sentinel);
        let has_yielded = by_command
            && self.replication.feed.insync.has_yielded()
            && self.clients.pauses.holds(now_ms).is_some();
        if self.clients.pauses.by_reason[reason as usize].take().is_some() {
            self.output(Output::Unpaused);
        }
        if has_yielded {
            self.pause(Reason::Yielded, Pause { until_ms: now_ms + YIELDED_MS, all: false });
        }
        // A Sentinel also unpauses when it has lost contact with the replica that it promoted. Resuming writes is then
        // safe only with an in-sync set.
        if by_command && self.replication.feed.insync.replies_wait() {
            self.unpause(Reason::Leaving);
        }
    }

    /// Forgets the pauses that are over, so that commands need not check them.
    pub(super) fn settle_pauses(&mut self) {
        self.clients.pauses.forget_ended(self.running.now_ms);
        if !self.is_master() {
            self.unpause(Reason::Yielded);
            self.unpause(Reason::Leaving);
        }
    }

    /// Whether writes are held back, or refused by a master that waits for the Sentinels. Background work that would
    /// change the dataset stops then too.
    pub fn writes_paused(&self) -> bool {
        let feed = &self.replication.feed;
        self.clients.pauses.holds(self.running.now_ms).is_some()
            || feed.is_guarded()
            || feed.insync.is_waiting()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Harness;

    #[test]
    fn the_strictest_pause_holds_and_each_ends_by_itself() {
        let mut h = Harness::new();
        h.engine.running.now_ms = 1_000;
        h.engine.pause(Reason::Command, Pause { until_ms: 1_200, all: true });
        h.engine.pause(Reason::Failover, Pause::WRITES);
        assert_eq!(h.engine.clients.pauses.holds(1_100), Some(true));
        assert_eq!(h.engine.clients.pauses.next_end_ms(1_100), Some(1_200));
        assert_eq!(h.engine.clients.pauses.holds(1_200), Some(false));
        assert_eq!(h.engine.clients.pauses.next_end_ms(1_200), Some(i64::MAX));
        h.engine.unpause(Reason::Shutdown);
        assert!(!h.engine.has_outputs(), "nobody waits for the end of what never was");
        h.engine.unpause(Reason::Failover);
        assert!(matches!(h.engine.take_outputs()[..], [Output::Unpaused]));
        assert_eq!(h.engine.clients.pauses.holds(1_200), None);
    }

    #[test]
    fn a_leaving_master_that_was_paused_takes_no_write_until_it_knows_the_outcome() {
        // A Sentinel pauses by a command, and a cluster's replica over the bus. Either pause may come before the
        // shutdown.
        for (reason, is_paused_first) in [Reason::Command, Reason::Failover]
            .into_iter()
            .flat_map(|reason| [(reason, false), (reason, true)])
        {
            let mut h = Harness::new();
            h.engine.running.now_ms = h.now_ms;
            if !is_paused_first {
                h.engine.begin_leaving();
                assert_eq!(h.run("SET k v"), "+OK\r\n");
            }
            h.engine.pause(reason, Pause { until_ms: h.now_ms + 4_000, all: false });
            if is_paused_first {
                h.engine.begin_leaving();
            }
            h.now_ms += 60_000;
            h.engine.unpause(reason);
            assert_eq!(h.engine.clients.pauses.holds(h.now_ms), Some(false), "writes wait, reads do not");
            assert!(!h.engine.clients.pauses.is_for_handover(h.now_ms));
            match is_paused_first {
                true => h.engine.end_leaving(),
                false => h.engine.follow("10.0.0.1".into(), 6379),
            }
            assert_eq!(h.engine.clients.pauses.holds(h.now_ms), None);
        }
    }

    #[test]
    fn a_master_that_has_yielded_holds_writes_for_a_while_after_the_sentinel_has_given_up() {
        for is_demoted in [false, true] {
            let mut h = Harness::new();
            let copy = h.engine.replication.feed.insync.copy();
            for line in [
                format!("REPLICAOF INSYNC '1 {copy} ask {copy}'"),
                format!("REPLICAOF INSYNC '1 {copy} tell {copy} 1,0,0 1000 0'"),
                "CLIENT PAUSE 4000 WRITE".into(),
                format!("REPLICAOF INSYNC '2 {copy} yield'"),
                "CLIENT UNPAUSE".into(),
            ] {
                assert_eq!(h.run(&line), "+OK\r\n", "{line}");
            }
            assert_eq!(h.engine.clients.pauses.holds(h.now_ms), Some(false));
            if is_demoted {
                h.run("REPLICAOF 10.0.0.2 6379");
                assert!(h.engine.sends_clients_away());
            } else {
                h.now_ms += YIELDED_MS + 1000;
            }
            assert_eq!(h.engine.clients.pauses.holds(h.now_ms), None);
        }
    }

    #[test]
    fn a_sentinel_and_another_client_do_not_end_each_others_pause() {
        for [first, second] in [["sentinel-1-cmd", "tool"], ["tool", "sentinel-1-cmd"]] {
            let mut h = Harness::new();
            let mut send = |name: &str, line: &str| {
                h.run(&format!("CLIENT SETNAME {name}"));
                assert_eq!(h.run(line), "+OK\r\n");
                h.engine.clients.pauses.holds(h.now_ms).is_some()
            };
            assert!(send(first, "CLIENT PAUSE 4000 WRITE"));
            assert!(send(second, "CLIENT PAUSE 4000 WRITE"));
            assert!(send(second, "CLIENT UNPAUSE"));
            assert!(!send(first, "CLIENT UNPAUSE"));
        }
    }

    #[test]
    fn info_shows_the_longest_pause() {
        let mut h = Harness::new();
        let shows = |h: &mut Harness, reason: &str, actions: &str, left_ms: i64| {
            let lines = format!(
                "paused_reason:{reason}\r\npaused_actions:{actions}\r\npaused_timeout_milliseconds:{left_ms}\r\n"
            );
            assert!(h.run("INFO clients").contains(&lines), "{lines}");
        };
        h.run("CLIENT PAUSE 300 WRITE");
        shows(&mut h, "client_pause", "write", 300);
        h.engine.pause(Reason::Failover, Pause { until_ms: h.now_ms + 500, all: false });
        shows(&mut h, "failover_in_progress", "write", 500);
        h.now_ms += 500;
        shows(&mut h, "none", "none", 0);
    }

    #[test]
    fn a_pause_is_never_shortened_or_weakened() {
        let mut h = Harness::new();
        h.engine.running.now_ms = 1_000;
        h.engine.pause(Reason::Command, Pause { until_ms: 2_000, all: true });
        h.engine.pause(Reason::Command, Pause { until_ms: 1_100, all: false });
        assert_eq!(h.engine.clients.pauses.get(Reason::Command), Some(Pause { until_ms: 2_000, all: true }));
        h.engine.running.now_ms = 2_000;
        h.engine.pause(Reason::Command, Pause { until_ms: 2_100, all: false });
        let fresh = Some(Pause { until_ms: 2_100, all: false });
        assert_eq!(h.engine.clients.pauses.get(Reason::Command), fresh, "one that is over counts no more");
    }

    #[test]
    fn while_writes_are_paused_nothing_expires_and_nothing_is_evicted() {
        let mut h = Harness::new();
        h.run("SET k v PX 10");
        h.run("SET volatile v");
        h.run("CLIENT PAUSE 1000 WRITE");
        h.now_ms += 20;
        assert_eq!(h.run("GET k"), "$-1\r\n", "it is gone for its readers");
        assert_eq!(h.run("DBSIZE"), ":2\r\n");
        h.engine.running.now_ms = h.now_ms;
        assert_eq!(h.engine.expire_step(0, 64).1, 0);
        h.run("CONFIG SET maxmemory 1 maxmemory-policy allkeys-lru");
        h.engine.driver.memory_used = || 2;
        assert_eq!(h.run("GET volatile"), "$1\r\nv\r\n");
        assert_eq!(h.engine.figures.stats.evicted_keys, 0);
        h.engine.driver.memory_used = || 0;
        h.run("CLIENT UNPAUSE");
        assert_eq!(h.run("GET k"), "$-1\r\n");
        assert_eq!(h.run("DBSIZE"), ":1\r\n");
    }
}
