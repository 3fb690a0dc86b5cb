//! Client libraries and job queues with their default settings, while the master behind the proxy is killed.
//!
//! Each script prints `ready`, works until its standard input ends, and fails unless everything ran exactly once without an error.

use std::path::Path;
use std::process::Stdio;

use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;

use crate::interpreters::{node_modules, python};
use crate::site::{Site, fault_count};

async fn see_no_error(mut command: Command, script: &str, words: &[&str], with_switchovers: bool) {
    let mut site = Site::usual().await;
    command.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("proxy").join(script));
    command.arg(site.proxy.addr().port().to_string()).args(words).env("PYTHONDONTWRITEBYTECODE", "1");
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    assert_eq!(lines.next_line().await.unwrap().as_deref(), Some("ready"));
    site.inject_faults(fault_count(), with_switchovers).await;
    drop(child.stdin.take());
    while let Some(line) = lines.next_line().await.unwrap() {
        println!("{line}");
    }
    site.has_closed_nobody().await;
    assert!(child.wait().await.unwrap().success());
}

#[tokio::test]
async fn with_python_redis_py_sees_no_error() {
    see_no_error(Command::new(python()), "libraries.py", &["counters"], true).await;
}

#[tokio::test]
async fn with_python_celery_and_rq_lose_and_repeat_no_job() {
    see_no_error(Command::new(python()), "libraries.py", &["queues"], false).await;
}

#[tokio::test]
async fn with_node_js_ioredis_and_node_redis_see_no_error() {
    let mut node = Command::new("node");
    node.env("NODE_PATH", node_modules());
    see_no_error(node, "libraries.js", &[], true).await;
}
