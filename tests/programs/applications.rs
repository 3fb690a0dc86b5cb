//! Job queues, locks, a session store and a rate limiter that others wrote, unchanged.

use std::path::Path;
use std::time::Duration;

use redoubt_harness::process::Process;

use crate::interpreters;
use crate::scripts::{node, scratch};

/// Runs one of the applications in a script, which has to print `expected` last.
async fn prints(command: [String; 3], which: &str, expected: &str) {
    let scratch = scratch();
    let server = node(&scratch, "node", &[]).await;
    let args = [&command[..], &[which.into(), server.port().to_string()]].concat();
    let ended =
        Process::run_to_end(Path::new("/usr/bin/env"), &args, scratch.path(), Duration::from_secs(300))
            .unwrap();
    assert_eq!((ended.code, ended.output.lines().last()), (Some(0), Some(expected)), "{}", ended.output);
}

fn node_js() -> [String; 3] {
    let script = interpreters::script("node", "applications.js").display().to_string();
    [format!("NODE_PATH={}", interpreters::node_modules().display()), "node".into(), script]
}

fn python() -> [String; 3] {
    let script = interpreters::script("python", "applications.py").display().to_string();
    ["PYTHONUNBUFFERED=1".into(), interpreters::python().display().to_string(), script]
}

#[tokio::test]
async fn with_node_js_bullmq_completes_each_of_ten_thousand_jobs_once() {
    prints(node_js(), "bullmq", "10000 jobs").await;
}

#[tokio::test]
async fn with_node_js_connect_redis_keeps_the_sessions_of_express() {
    prints(node_js(), "sessions", "visits 1,2,1,3").await;
}

#[tokio::test]
async fn with_node_js_rate_limiter_flexible_lets_exactly_its_points_pass() {
    prints(node_js(), "limiter", "100 passed, 300 refused").await;
}

#[tokio::test]
async fn with_python_celery_runs_a_chord() {
    prints(python(), "celery", "sum 328350").await;
}

#[tokio::test]
async fn with_python_rq_works_its_queue_off() {
    prints(python(), "rq", "sum 2470").await;
}

#[tokio::test]
async fn with_python_the_lock_of_redis_py_excludes() {
    prints(python(), "lock", "count 200").await;
}

#[tokio::test]
async fn with_python_workers_of_celery_and_rq_outlive_a_master_that_is_cut_off_from_its_set() {
    let (scratch, deployment) = (scratch(), crate::kills::deployment(1, 60_000).await);
    let (master, script) = (&deployment.nodes[0], interpreters::script("python", "workers.py"));
    for which in ["celery", "rq"] {
        crate::sick_disk::shows(master, "insync_replicas", "1").await;
        let others = deployment.sentinels.iter().chain(&deployment.nodes[1..]);
        let mut args = vec![script.display().to_string(), which.into(), master.port().to_string()];
        args.extend(others.map(|server| server.pid().unwrap().to_string()));
        let ended =
            Process::run_to_end(&interpreters::python(), &args, scratch.path(), Duration::from_secs(120))
                .unwrap();
        assert!(ended.code == Some(0) && ended.output.contains("result 49"), "{}", ended.output);
    }
}
