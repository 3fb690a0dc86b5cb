//! The faults that keep a living server from answering: long commands, long scripts, and too little processor time.

use std::net::SocketAddr;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::stage::ASK_LIMIT;
use crate::client;

/// The usual period of a control group's quota of processor time.
const QUOTA_PERIOD: Duration = Duration::from_millis(100);
const SPIN: &str = "local ends = os.clock() + ARGV[1] while os.clock() < ends do end";

/// Sends a node one command that takes this long.
pub(super) async fn slow_command(node: SocketAddr, span: Duration) {
    // Another fault or a failover may end the connection first.
    let _ = client::ask::<()>(node, span + ASK_LIMIT, &["DEBUG", "SLEEP", &seconds(span)]).await;
}

/// Sends a node one script that computes for this long.
pub(super) async fn slow_script(node: SocketAddr, span: Duration) {
    let _ = client::ask::<()>(node, span + ASK_LIMIT, &["EVAL", SPIN, "0", &seconds(span)]).await;
}

fn seconds(span: Duration) -> String {
    span.as_secs_f64().to_string()
}

/// Lets a stopped process run for a part of each period, until it has exited.
pub(super) async fn throttle(pid: u32, percent: u32) {
    let running = QUOTA_PERIOD * percent / 100;
    let turns = [(Signal::SIGCONT, running), (Signal::SIGSTOP, QUOTA_PERIOD - running)];
    for (signal, span) in turns.into_iter().cycle() {
        if kill(Pid::from_raw(pid as i32), signal).is_err() {
            return;
        }
        tokio::time::sleep(span).await;
    }
}
