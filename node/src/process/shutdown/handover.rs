//! The option `failover` of a shutdown: a master first has a replica take over.
//!
//! The node only asks, and serves its clients meanwhile. The Sentinels then run a coordinated failover, or in a cluster
//! a replica runs a manual one. So the party that tells clients where the master is knows of the move. From the first
//! pause of such a failover on, the node takes no write (`crates/engine/src/pause.rs`).
//!
//! In a rolling restart the only successor has just been started. So the node first waits for a replica that may be on its way.

use std::time::{Duration, Instant};

use redoubt_engine::insync::{HANDOVER_MS, HELLO_CHANNEL};
use redoubt_engine::pause::Reason;
use redoubt_engine::request::Shutdown;
use redoubt_engine::{Engine, Role};
use redoubt_wire::{notice, warning};

use super::{Aborted, Attempt, POLL};
use crate::clock;
use crate::worker::blocking;

/// The time after which a cluster's master asks the next replica to take over.
const NEXT_REPLICA: Duration = Duration::from_millis(500);
/// The time without any possible successor after which a node that has asked for one gives up.
const NOBODY_LEFT: Duration = Duration::from_millis(500);
/// The minimum time that the former master stays, so that its clients get their last replies and redirections; and the
/// maximum, to reach its successor and learn the new replication id of its history.
const LINGER: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(1));

impl Attempt<'_> {
    /// Hands over to a replica. Returns when the node is a replica, or has logged why it stays the master.
    pub(super) async fn hand_over(&mut self, options: Shutdown) -> Result<(), Aborted> {
        {
            let mut core = self.shared.lock();
            if !core.engine.is_master() {
                return Ok(());
            }
            core.engine.running.now_ms = clock::unix_ms();
            core.engine.begin_leaving();
        }
        if !options.now {
            self.wait_for_candidate().await?;
        }
        let outcome = self.find_successor().await;
        self.shared.lock().engine.ask_for_successor(None);
        if let Err(why) = outcome? {
            warning!("Shutting down as the master, without a failover: {why}");
            if self.shared.lock().engine.clients.pauses.get(Reason::Leaving).is_some() {
                warning!(
                    "A switchover had begun, and a replica may be the master by now. This node takes no more writes."
                );
            }
            return Ok(());
        }
        notice!("A replica has taken over: shutting down as a replica.");
        let since = Instant::now();
        let shared = self.shared.clone();
        let is_linked = || matches!(shared.lock().engine.role, Role::Replica { link_up: true, .. });
        while since.elapsed() < if is_linked() { LINGER.0 } else { LINGER.1 } {
            self.sleep(POLL).await?;
        }
        // The next start has to find the new role on disk. The writer has logged any failure.
        match shared.cluster.clone() {
            Some(bus) => drop(bus.saved().await),
            None if shared.settings.config_file.is_none() && shared.settings.declared.is_none() => warning!(
                "This node has no configuration file that could hold its new role. Start it with --replicaof or --master-rejoin-guard yes, or it takes writes that are lost when a Sentinel demotes it again."
            ),
            None => blocking(move || drop(shared.settings.rewriting.lock())).await,
        }
        Ok(())
    }

    /// Serves clients until a replica could take over, or none is expected any more.
    async fn wait_for_candidate(&mut self) -> Result<(), Aborted> {
        let (since, mut has_told) = (Instant::now(), false);
        loop {
            {
                let core = self.shared.lock();
                let (Some(why), limit) = (core.engine.lacks_successor(), candidate_timeout(&core.engine))
                else {
                    return Ok(());
                };
                if since.elapsed() >= limit {
                    return Ok(());
                }
                if !std::mem::replace(&mut has_told, true) {
                    notice!("Waiting up to {limit:?} for a successor before shutting down: {why}.");
                }
            }
            self.sleep(POLL).await?;
        }
    }

    async fn find_successor(&mut self) -> Result<Result<(), String>, Aborted> {
        let (since, limit) = (Instant::now(), Duration::from_millis(HANDOVER_MS));
        let (mut asked, mut possible_at) = (0, since);
        loop {
            {
                let mut core = self.shared.lock();
                let engine = &mut core.engine;
                if !engine.is_master() {
                    return Ok(Ok(()));
                }
                let is_under_way = engine.clients.pauses.is_for_handover(clock::unix_ms());
                // During a handover's pause, a replica may be missing only because it is being promoted.
                match engine.lacks_successor().filter(|_| asked == 0 || !is_under_way) {
                    Some(why) if asked == 0 || possible_at.elapsed() >= NOBODY_LEFT => {
                        return Ok(Err(why.into()));
                    }
                    Some(_) => {}
                    None => possible_at = Instant::now(),
                }
                if since.elapsed() >= if is_under_way { 2 * limit } else { limit } {
                    let who = if engine.cluster.is_some() {
                        "replicas"
                    } else {
                        "redoubt-sentinels (redis-sentinel cannot do it)"
                    };
                    return Ok(Err(format!(
                        "nobody has taken over within {limit:?}. See the logs of the {who}."
                    )));
                }
                if asked == 0 && awaits_spare(engine) && since.elapsed() < limit / 2 {
                    let _ = self.shared.deliver(&mut core);
                } else if since.elapsed() >= NEXT_REPLICA * asked {
                    if asked == 0 {
                        notice!("Asking for a failover before shutting down.");
                    }
                    if engine
                        .with_cluster(|cluster, now| cluster.offer_mastership(now, asked as usize))
                        .is_err()
                    {
                        engine.ask_for_successor(Some(HANDOVER_MS));
                    }
                    asked += 1;
                    let _ = self.shared.deliver(&mut core);
                }
            }
            self.sleep(POLL).await?;
        }
    }
}

/// Has a cluster's master add a spare to its in-sync set, if its successor needs one for `min-sync-replicas` or
/// `min-sync-zones`. Returns whether that is still under way. Sentinels wait for it by themselves.
fn awaits_spare(engine: &mut Engine) -> bool {
    let config = &engine.settings.config;
    if engine.cluster.is_none() || (config.min_sync_replicas == 0 && config.min_sync_zones < 2) {
        return false;
    }
    let status = engine.replication.feed.insync.status();
    engine.ask_for_successor(Some(2 * HANDOVER_MS));
    !status.hands_over || status.wish.is_some()
}

/// The time for which a master that lacks a successor waits for one, counted from the start of its shutdown.
fn candidate_timeout(engine: &Engine) -> Duration {
    let feed = &engine.replication.feed;
    // Do not rely on subscribers alone: Sentinels disconnect for a moment after each change of this node's role, and
    // after its start.
    let is_supervised = engine.cluster.is_some()
        || engine.replication.has_sentinels()
        || !engine.clients.pubsub.subscribers(HELLO_CHANNEL).is_empty();
    // Only a node that has had replicas, or has been one, has a backlog.
    let expects_replica = engine.is_master() && is_supervised && feed.backlog().is_some();
    let timeout = Duration::from_secs(engine.settings.config.shutdown_timeout_secs.into());
    if !expects_replica || engine.clients.pauses.get(Reason::Leaving).is_some() {
        Duration::ZERO
    } else if feed.replica_count() > feed.count_acks(0) {
        // A replica is in a full synchronisation, so wait for the whole timeout.
        timeout
    } else {
        timeout.min(Duration::from_millis(HANDOVER_MS))
    }
}
