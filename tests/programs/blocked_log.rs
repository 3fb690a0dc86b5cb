//! A log whose reader has stalled, as a journal or a container's log driver may.

use std::fs::File;
use std::io::{BufRead, BufReader};

use nix::sys::stat::Mode;
use redoubt_harness::scratch::Scratch;
use redoubt_harness::server::Server;

use crate::resync::{scratch, start};

/// A node that has logged more than its pipe and its queue hold, and the end of the pipe that nobody has read.
async fn node_with_blocked_log(scratch: &Scratch) -> (Server, File) {
    let path = scratch.path().join("pipe");
    nix::unistd::mkfifo(&path, Mode::S_IRWXU).unwrap();
    let pipe = File::options().read(true).write(true).open(&path).unwrap();
    let node = start(scratch, "node", &["save \"\"", &format!("logfile {}", path.display())]).await;
    let flood = "for i = 1, 600 do redis.log(redis.LOG_WARNING, string.rep('x', 4000)) end";
    let () = node.ask(&["EVAL", flood, "0"]).await.unwrap();
    (node, pipe)
}

#[tokio::test]
async fn a_node_serves_while_its_log_blocks_and_says_what_it_has_dropped() {
    let scratch = scratch();
    let (node, pipe) = node_with_blocked_log(&scratch).await;
    let () = node.ask(&["SET", "k", "v"]).await.unwrap();
    let dropped: u64 = node.info("stats").await.unwrap()["log_dropped_lines"].parse().unwrap();
    assert!(dropped > 0);
    let note = format!("# {dropped} lines are missing from this log");
    let mut lines = BufReader::new(pipe).lines().map(Result::unwrap);
    let found = lines.find(|line| line.contains("are missing")).unwrap();
    assert!(found.contains(&note), "{found}");
}

#[tokio::test]
async fn a_node_ends_although_its_log_blocks() {
    let scratch = scratch();
    let (mut node, _pipe) = node_with_blocked_log(&scratch).await;
    node.terminate().await.unwrap();
}
