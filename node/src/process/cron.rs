//! The timer of the node: periodic work that happens without a command.
//!
//! It runs on the control thread, `hz` times a second. Everything it does under the engine's lock comes in time slices
//! of a fraction of a millisecond, with the lock free in between, so that no command waits for more than one slice.

use std::sync::Arc;
use std::time::Duration;

use redoubt_engine::evict::Room;
use redoubt_engine::latency_monitor::LatencyEvent;
use redoubt_engine::session::Class;
use redoubt_net::alarm::Alarm;

use super::defrag::Defragmenter;
use super::facts::EngineRates;
use crate::clock;
use crate::fault::Vital;
use crate::persistence::aof::{note_place_if_due, rewrite_if_due};
use crate::persistence::damage;
use crate::persistence::reread::Rereader;
use crate::persistence::save::{save_as_due, save_point_due};
use crate::shared::{Core, Shared};

/// The longest time slice under the lock, in ns.
const TURN_NS: u64 = 250_000;
/// The percentage of expired keys in a sample above which the active expiry cycle continues; one less for each level of
/// effort above 1.
const STALE_PERCENT: usize = 10;
/// The number of buckets checked in one step of the active expiry cycle.
const BUCKETS_PER_STEP: usize = 64;
/// The number of buckets rehashed in one step.
const REHASH_BUCKETS: usize = 256;

/// Runs the timer for ever.
pub async fn run(shared: Arc<Shared>, mut alarm: Alarm) {
    let _vital = Vital::new("the timer");
    let mut rates = EngineRates::default();
    let mut checked_second = 0;
    let mut defragmenter = Defragmenter::default();
    let mut rereader = Rereader::new();
    loop {
        let hz = u64::from(shared.lock().engine.settings.config.hz.max(1));
        alarm.tick(Duration::from_millis(1000 / hz)).await;
        let now_ms = clock::unix_ms();
        if shared.lock().engine.settings.debug.cron_paused {
            continue;
        }
        let start_ns = clock::monotonic_ns();
        rehash(&shared, hz).await;
        expire(&shared, now_ms, hz).await;
        evict(&shared, now_ms, hz).await;
        let (save, defragments) = {
            let mut core = shared.lock();
            core.engine.running.now_ms = now_ms;
            core.engine.retry_due_waits();
            core.engine.sample_file_latency();
            core.engine.stamp_if_idle(clock::unix_ms());
            close_idle(&mut core, now_ms);
            if std::mem::replace(&mut checked_second, now_ms / 1000) != now_ms / 1000 {
                core.engine.close_unproven(now_ms);
                core.engine.end_orphaned_sessions();
            }
            core.evict_clients();
            core.engine.clients.sessions.age_peaks(clock::monotonic_ms());
            core.engine.driver.courier.iter().for_each(|courier| courier.close_idle());
            rates.sample(&mut core, clock::monotonic_ms());
            rewrite_if_due(&shared, &mut core, now_ms);
            note_place_if_due(&shared, &core);
            damage::note_spares(&shared, &core);
            rereader.run_if_due(&shared, core.engine.settings.config.reread_files_interval_secs);
            let _ = shared.deliver(&mut core);
            core.engine.figures.stats.cycles.record_timer(clock::monotonic_ns() - start_ns);
            (save_point_due(&core, now_ms), core.engine.settings.config.activedefrag)
        };
        shared.flush_replicas();
        if defragments {
            defragmenter.keep_running(&shared);
        }
        if save {
            save_as_due(&shared);
        }
    }
}

/// Rehashes tables that are being resized, for at most a hundredth of the time.
async fn rehash(shared: &Shared, hz: u64) {
    let budget_ns = 1_000_000_000 / hz / 100;
    let start = clock::monotonic_ns();
    while clock::monotonic_ns() - start < budget_ns {
        if !shared.background_turn(rehash_turn) {
            return;
        }
        tokio::task::yield_now().await;
    }
}

/// One time slice of rehashing; returns whether there is more.
fn rehash_turn(core: &mut Core) -> bool {
    let start = clock::monotonic_ns();
    while core.engine.rehash_step(REHASH_BUCKETS) {
        if clock::monotonic_ns() - start > TURN_NS {
            return true;
        }
    }
    false
}

/// The active expiry cycle: goes through the keys that have an expiry, database by database, as long as many of them
/// have expired, for at most a quarter of the time.
async fn expire(shared: &Shared, now_ms: i64, hz: u64) {
    let budget_ns = 1_000_000_000 / hz / 4;
    let start = clock::monotonic_ns();
    // An empty database costs an idle node no turn. A replica's own expiring keys are checked in the turn of any.
    let in_use = {
        let core = shared.lock();
        let keyspace = core.engine.keyspace();
        Vec::from_iter((0..keyspace.databases()).filter(|db| *db == 0 || !keyspace.table(*db).is_empty()))
    };
    for db in in_use {
        let mut goes_on = true;
        while goes_on {
            if clock::monotonic_ns() - start > budget_ns {
                shared.lock().engine.figures.stats.expire_cycles_capped += 1;
                return;
            }
            goes_on = shared.background_turn(|core| expire_turn(shared, core, db, now_ms));
            if clock::monotonic_ns() - start > TURN_NS {
                tokio::task::yield_now().await;
            }
        }
    }
}

/// One time slice of the active expiry cycle on `db`; returns whether enough keys had expired that it is worth
/// continuing.
fn expire_turn(shared: &Shared, core: &mut Core, db: usize, now_ms: i64) -> bool {
    let start = clock::monotonic_ns();
    if !core.engine.settings.debug.active_expire {
        return false;
    }
    core.engine.running.now_ms = now_ms;
    let effort = core.engine.settings.config.active_expire_effort as usize;
    let acceptable = STALE_PERCENT.saturating_sub(effort - 1).max(1);
    let mut goes_on = true;
    while goes_on && clock::monotonic_ns() - start < TURN_NS {
        let (sampled, expired) = core.engine.expire_step(db, BUCKETS_PER_STEP);
        goes_on = expired * 100 > sampled * acceptable;
    }
    let spent_ns = clock::monotonic_ns() - start;
    core.engine.figures.stats.expire_cycle_ns += spent_ns;
    core.engine.sample_latency(LatencyEvent::ExpireCycle, spent_ns / 1_000_000);
    let _ = shared.deliver(core);
    goes_on
}

/// Evicts the keys that commands had no time for, or that a lowered `maxmemory` requires, for at most half of the time.
async fn evict(shared: &Shared, now_ms: i64, hz: u64) {
    let end_ns = clock::monotonic_ns() + 1_000_000_000 / hz / 2;
    let turn = |core: &mut Core| {
        core.engine.running.now_ms = core.engine.running.now_ms.max(now_ms);
        let room = core.engine.evict();
        let _ = shared.deliver(core);
        room
    };
    while shared.background_turn(turn) == Room::Unfinished && clock::monotonic_ns() < end_ns {
        tokio::task::yield_now().await;
    }
}

/// Closes clients that have been idle for longer than `timeout`, except those that listen for messages or are blocked.
fn close_idle(core: &mut Core, now_ms: i64) {
    let limit_ms = i64::from(core.engine.settings.config.timeout_secs) * 1000;
    if limit_ms == 0 {
        return;
    }
    let idle: Vec<u64> = core
        .engine
        .clients
        .sessions
        .iter()
        .filter(|s| s.class == Class::Normal && !s.in_pubsub() && !s.monitor && !s.blocked)
        .filter(|s| now_ms - s.active_ms > limit_ms)
        .map(|s| s.id)
        .collect();
    for client in idle {
        core.engine.close_client(client);
    }
}

#[cfg(test)]
mod tests {
    use redoubt_engine::config::Config;
    use redoubt_engine::request::Output;

    use super::*;
    use crate::testing::Stage;

    #[tokio::test]
    async fn timeout_spares_who_listens_or_waits() {
        let stage = Stage::new(Config { timeout_secs: 10, ..Config::default() });
        let (_idle, idle, _a) = stage.connect();
        let (_monitor, monitor, _b) = stage.connect();
        let (_waiting, waiting, _c) = stage.connect();
        let mut core = stage.shared.lock();
        core.engine.clients.sessions.get_mut(monitor).expect("it is connected").monitor = true;
        core.engine.clients.sessions.get_mut(waiting).expect("it is connected").blocked = true;
        close_idle(&mut core, clock::unix_ms() + 60_000);
        let outputs = core.engine.take_outputs();
        assert!(matches!(outputs[..], [Output::Close { client, .. }] if client == idle), "{outputs:?}");
    }

    #[tokio::test]
    async fn the_time_of_the_expiry_cycle_is_counted() {
        let stage = Stage::new(Config::default());
        stage.run("SET k v PX 10");
        expire_turn(&stage.shared, &mut stage.shared.lock(), 0, clock::unix_ms() + 1000);
        let mut core = stage.shared.lock();
        assert!(core.engine.figures.stats.expired_keys == 1 && core.engine.figures.stats.expire_cycle_ns > 0);
        core.engine.figures.stats.expire_cycle_ns = 7_000_000;
        drop(core);
        assert!(stage.run("INFO stats").contains("expire_cycle_cpu_milliseconds:7\r\n"));
    }
}
