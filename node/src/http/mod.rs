//! The node's answers on `http-port`.
//!
//! Each question waits for the engine's lock on a thread of the HTTP server, and only until its deadline. So a slow script or
//! command gives 503, and never holds up the server or a worker.

mod master_link;

use std::sync::Arc;
use std::time::Instant;

use master_link::MasterLink;
use redoubt_engine::Engine;
use redoubt_engine::error::{CommandError, Handled};
use redoubt_engine::facts::FileMode;
use redoubt_engine::slowlog::Measure;
use redoubt_net::http::{Answer, Metrics, Question, Request};

use crate::clock;
use crate::shared::Shared;

const PROTECTED: &str = "This node is in protected mode, and answers only on the loopback. Give the default user a password, or set 'protected-mode no'.";

/// Begins to answer, now or when `http-port` is set.
pub fn serve(shared: &Arc<Shared>) {
    let (node, link) = (shared.clone(), Arc::new(MasterLink::default()));
    shared.settings.http.lock().start(move |request| {
        let (node, link) = (node.clone(), link.clone());
        tokio::task::spawn_blocking(move || {
            if let Some(answer) = answer(&node, &link, &request) {
                request.answer(answer);
            }
        });
    });
}

/// The answer, unless the engine stays busy.
fn answer(shared: &Shared, link: &MasterLink, request: &Request) -> Option<Answer> {
    if Instant::now() >= request.deadline {
        return None;
    }
    let mut core = shared.lock_until(request.deadline)?;
    let (engine, now_ms) = (&mut core.engine, clock::unix_ms());
    if !request.is_local && engine.is_protected() {
        return Some(Answer::Forbidden(PROTECTED));
    }
    let check = match request.question {
        Question::Metrics => return Some(figures(engine, now_ms)),
        Question::Ready => engine.check_ready(now_ms).and_then(|()| check_base(engine)),
        Question::Master => engine.check_master(now_ms),
        Question::Replica { .. } => engine.check_replica(now_ms),
    };
    drop(core);
    Some(Answer::Check(match (request.question, &check) {
        (Question::Replica { most_lag_bytes }, Ok(())) => {
            match (link.check_users(shared, request.deadline)?, most_lag_bytes) {
                (Ok(()), Some(most)) => link.check_lag(shared, most, request.deadline)?,
                (verdict, _) => verdict,
            }
        }
        (Question::Ready, Ok(())) => match link.check_users(shared, request.deadline)? {
            Ok(()) => link.check_watched(shared, request.deadline)?,
            refusal => refusal,
        },
        _ => in_words(check),
    }))
}

/// Fails on a replica that cannot join its in-sync set yet. A drain that went on would leave the master without a successor.
fn check_base(engine: &Engine) -> Handled {
    let lacks_base = engine.figures.facts.persistence.file.mode == FileMode::Starting;
    match lacks_base && !engine.is_master() && engine.settings.config.insync().is_on() {
        true => Err(CommandError::new("This replica is still writing its append-only file anew.")),
        false => Ok(()),
    }
}

fn in_words(check: Handled) -> Result<(), String> {
    check.map_err(|error| error.0.into_owned())
}

/// INFO and CLUSTER INFO, and what redis_exporter takes from CONFIG GET and SLOWLOG.
fn figures(engine: &mut Engine, now_ms: i64) -> Answer {
    let mut metrics = Metrics::of_program("node", engine.check_ready(now_ms).is_ok());
    let (config, logs) = (&engine.settings.config, &engine.figures.command_logs);
    let slow = logs.entries(Measure::Duration).len();
    let (last_id, last_us) =
        logs.entries(Measure::Duration).next().map_or((0, 0), |last| (last.id, last.value));
    for (name, help, value) in [
        ("redis_config_io_threads", "The directive io-threads.", f64::from(config.io_threads)),
        ("redis_config_maxclients", "The directive maxclients.", f64::from(config.maxclients)),
        ("redis_config_maxmemory", "The directive maxmemory.", config.maxmemory as f64),
        ("redis_slowlog_length", "The entries in the slow log.", slow as f64),
        ("redis_slowlog_last_id", "The id of the slow log's last entry.", last_id as f64),
        (
            "redis_last_slow_execution_duration_seconds",
            "The time of the slow log's last entry.",
            last_us as f64 / 1e6,
        ),
    ] {
        metrics.gauge(name, help, &[], value);
    }
    let mut info = engine.info_text(now_ms);
    info.extend(engine.cluster.as_ref().map(|member| member.describe_state()));
    Answer::Figures { info, metrics }
}

#[cfg(test)]
mod tests {
    use redoubt_engine::config::Config;

    use super::*;
    use crate::testing::Stage;

    #[tokio::test]
    async fn a_replica_of_an_in_sync_set_is_not_ready_before_its_file_has_a_base() {
        let stage = Stage::new(Config::default());
        stage.run("REPLICAOF 127.0.0.1 1");
        let engine = &mut stage.shared.lock().engine;
        for (wanted, mode, is_ready) in
            [(0, FileMode::Starting, true), (1, FileMode::Starting, false), (1, FileMode::On, true)]
        {
            engine.settings.config.target_sync_replicas = Some(wanted);
            engine.figures.facts.persistence.file.mode = mode;
            assert_eq!(check_base(engine).is_ok(), is_ready);
        }
    }

    #[tokio::test]
    async fn a_scrape_shows_every_field_of_info_and_is_no_client() {
        let stage = Stage::new(Config::default());
        stage.run("SET k v");
        let Answer::Figures { info, mut metrics } =
            figures(&mut stage.shared.lock().engine, clock::unix_ms())
        else {
            panic!("a scrape has figures");
        };
        assert_eq!(metrics.add_info(&info), [""; 0], "give these a place in crates/net/src/http/names.rs");
        let text = metrics.to_string();
        for line in ["redis_connected_clients 0", "redis_commands_processed_total 1", "redoubt_ready 1"] {
            assert!(text.lines().any(|found| found == line), "{line} in {text}");
        }
    }
}
