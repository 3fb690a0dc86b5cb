//! The append-only file of nodes that replicate: through full synchronisations, promotions and restarts it holds the dataset, and
//! knows where the stream goes on.

use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use redoubt_harness::client::{self, LONG_TIMEOUT};
use redoubt_harness::server::Server;
use redoubt_harness::wait;

use crate::resync::{logged, scratch, start};

const LIMIT: Duration = Duration::from_secs(30);
const LINES: [&str; 4] =
    ["save \"\"", "appendonly yes", "appendfsync always", "repl-ping-replica-period 3600"];

async fn follow(replica: &Server, master: &Server) {
    let () = replica.ask(&["REPLICAOF", "127.0.0.1", &master.port().to_string()]).await.unwrap();
    let () = replica.ask(&["CONFIG", "REWRITE"]).await.unwrap();
    replica.follows(master, LIMIT).await.unwrap();
}

/// Writes data that reveal if they are lost, doubled or put into another database. One command is longer than a segment
/// of the stream.
async fn write(master: &Server) {
    let mut connection = client::connect(master.addr(), LONG_TIMEOUT).await.unwrap();
    let mut pipe = redis::pipe();
    pipe.cmd("SELECT").arg(3).append("long", "x".repeat(100_000)).incr("n", 1);
    pipe.query_async::<()>(&mut connection).await.unwrap();
}

async fn digest(server: &Server) -> String {
    server.ask(&["DEBUG", "DIGEST"]).await.unwrap()
}

/// Waits until the replica has the master's data, and its append-only file is no longer being rewritten.
async fn in_step(replica: &Server, master: &Server) {
    let look = async || {
        let is_filed = replica.info("persistence").await.unwrap()["aof_rewrite_in_progress"] == "0";
        if is_filed && digest(replica).await == digest(master).await { Ok(()) } else { Err("not yet") }
    };
    replica.follows(master, LIMIT).await.unwrap();
    wait::until("the replica is in step", LIMIT, look).await.unwrap();
}

async fn full_syncs(master: &Server) -> String {
    master.info("stats").await.unwrap()["sync_full"].clone()
}

#[tokio::test]
async fn killed_nodes_continue_from_their_files_before_and_after_a_promotion() {
    let scratch = scratch();
    let (mut a, mut b) = (start(&scratch, "a", &LINES).await, start(&scratch, "b", &LINES).await);
    write(&a).await;
    let () = b.ask(&["SET", "replaced", "1"]).await.unwrap();
    follow(&b, &a).await;
    write(&a).await;
    in_step(&b, &a).await;

    b.kill().unwrap();
    write(&a).await;
    b.restart().await.unwrap();
    in_step(&b, &a).await;
    assert_eq!(full_syncs(&a).await, "1");

    a.kill().unwrap();
    let () = b.ask(&["REPLICAOF", "NO", "ONE"]).await.unwrap();
    let () = b.ask(&["CONFIG", "REWRITE"]).await.unwrap();
    write(&b).await;
    a.restart().await.unwrap();
    follow(&a, &b).await;
    in_step(&a, &b).await;
    assert_eq!(full_syncs(&b).await, "0");

    let before = digest(&b).await;
    b.kill().unwrap();
    a.restart().await.unwrap();
    assert_eq!(digest(&a).await, before);
    b.restart().await.unwrap();
    assert_eq!(digest(&b).await, before);
    write(&b).await;
    in_step(&a, &b).await;
    assert_eq!(full_syncs(&b).await, "0");
}

#[tokio::test]
async fn sigterm_after_a_full_synchronisation_waits_for_the_new_base_and_ends() {
    let scratch = scratch();
    let (mut master, mut replica) = (start(&scratch, "a", &LINES).await, start(&scratch, "b", &LINES).await);
    write(&master).await;
    let held = digest(&master).await;
    let () = replica.ask(&["CONFIG", "SET", "rdb-key-save-delay", "100000000"]).await.unwrap();
    follow(&replica, &master).await;
    master.kill().unwrap();
    kill(Pid::from_raw(replica.pid().unwrap() as i32), Signal::SIGTERM).unwrap();
    logged(&replica, "Waiting for the first base").await;
    // Ignore an error: the node may exit before it answers.
    let _ = replica.ask::<()>(&["CONFIG", "SET", "rdb-key-save-delay", "0"]).await;
    logged(&replica, "ready to exit, bye bye").await;
    replica.restart().await.unwrap();
    assert_eq!(digest(&replica).await, held);
}

#[tokio::test]
async fn a_full_synchronisation_in_a_handover_does_not_call_the_shutdown_off() {
    let scratch = scratch();
    let lines = [&LINES[..], &["shutdown-on-sigterm failover"]].concat();
    let (old, replica) = (start(&scratch, "a", &lines).await, start(&scratch, "b", &LINES).await);
    let new = start(&scratch, "c", &LINES).await;
    write(&new).await;
    follow(&replica, &old).await;
    write(&old).await;
    in_step(&replica, &old).await;
    let client = redis::Client::open(format!("redis://{}", old.addr())).unwrap();
    let mut sentinel = client.get_async_pubsub().await.unwrap();
    sentinel.subscribe("__sentinel__:hello").await.unwrap();
    let () = old.ask(&["CONFIG", "SET", "rdb-key-save-delay", "100000000"]).await.unwrap();
    kill(Pid::from_raw(old.pid().unwrap() as i32), Signal::SIGTERM).unwrap();
    logged(&old, "Asking for a failover").await;
    follow(&old, &new).await;
    logged(&old, "Waiting for the first base").await;
    // Ignore an error: the node may exit before it answers.
    let _ = old.ask::<()>(&["CONFIG", "SET", "rdb-key-save-delay", "0"]).await;
    logged(&old, "ready to exit, bye bye").await;
}
