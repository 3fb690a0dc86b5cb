//! Client libraries and job queues with their default settings, while the master behind the proxy is killed.
//!
//! Each script prints `ready`, works until its standard input ends, and fails unless everything ran exactly once without an error.

use std::process::Stdio;

use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;

use crate::interpreters::{node_modules, python, script};
use crate::site::{Site, fault_count};

/// Runs the commands side by side, each with the proxy's port as its last argument.
async fn see_no_error(commands: Vec<Command>, with_switchovers: bool) {
    let (mut site, mut running) = (Site::usual().await, Vec::new());
    for mut command in commands {
        command.arg(site.proxy.addr().port().to_string());
        let mut child =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        assert_eq!(lines.next_line().await.unwrap().as_deref(), Some("ready"));
        running.push((child, lines));
    }
    site.inject_faults(fault_count(), with_switchovers).await;
    for (mut child, mut lines) in running {
        drop(child.stdin.take());
        while let Some(line) = lines.next_line().await.unwrap() {
            println!("{line}");
        }
        assert!(child.wait().await.unwrap().success(), "{}", site.proxy.log());
    }
    site.has_closed_nobody().await;
}

fn in_python(part: &str) -> Command {
    let mut command = Command::new(python());
    command.arg(script("python", "behind_proxy.py")).arg(part).env("PYTHONDONTWRITEBYTECODE", "1");
    command
}

#[tokio::test]
async fn with_python_redis_py_sees_no_error() {
    see_no_error(vec![in_python("counters")], true).await;
}

#[tokio::test]
async fn with_python_celery_rq_and_brpop_lose_and_repeat_no_job() {
    see_no_error(vec![in_python("queues")], false).await;
}

#[tokio::test]
#[ignore = "needs Sidekiq, which only tests/run --long installs"]
async fn with_python_with_php_and_ruby_sidekiq_beside_them_loses_and_repeats_no_job() {
    let mut ruby = Command::new("ruby");
    ruby.arg(script("ruby", "behind_proxy.rb"));
    see_no_error(vec![in_python("queues"), ruby], false).await;
}

#[tokio::test]
async fn with_node_js_ioredis_and_node_redis_see_no_error() {
    let mut node = Command::new("node");
    node.arg(script("node", "behind_proxy.js")).env("NODE_PATH", node_modules());
    see_no_error(vec![node], true).await;
}
