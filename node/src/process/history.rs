//! The node's own part of its history: where the records are kept, and the watch for stalls.

use std::sync::Arc;
use std::time::{Duration, Instant};

use redoubt_engine::config::Config;
use redoubt_history::{Event, Journal, STALL_MS};
use redoubt_net::alarm::Alarm;

use crate::shared::Shared;

/// The interval at which the engine's lock is taken to see that it can be had. A stall may be this much longer than
/// its record says.
const INTERVAL: Duration = Duration::from_millis(200);

/// Opens the history beside the RDB file.
pub fn open(config: &Config) -> Journal {
    Journal::open(&config.dir.join(&config.dbfilename), keeps_files(config))
}

/// Whether the node writes into `dir` anyway. A cache that nothing supervises leaves no file behind.
fn keeps_files(config: &Config) -> bool {
    config.cluster_enabled || config.appendonly || !config.save.is_empty()
}

/// Records each time that the process did not run, or that one command or script kept the engine, for ever.
pub async fn watch(shared: Arc<Shared>, mut alarm: Alarm) {
    let mut last = Instant::now();
    loop {
        alarm.tick(INTERVAL).await;
        let mut core = shared.lock();
        let (engine, now) = (&mut core.engine, Instant::now());
        let late = (now - std::mem::replace(&mut last, now)).saturating_sub(INTERVAL);
        let duration_ms = late.as_millis() as u64;
        if let Some(command) = engine.figures.slow_command.take() {
            engine.figures.history.add(command);
        }
        if duration_ms >= STALL_MS {
            engine.figures.history.add(Event::Stall { duration_ms });
        }
        if keeps_files(&engine.settings.config) || engine.replication.has_sentinels() {
            engine.figures.history.want_file();
        }
    }
}
