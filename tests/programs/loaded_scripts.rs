//! The scripts of SCRIPT LOAD in files and on replicas, also of other servers.

use std::path::Path;
use std::time::Duration;

use redoubt_harness::scratch::Scratch;
use redoubt_harness::server::{Server, ServerSpec};
use redoubt_harness::wait::until;

use crate::aof_with_redis_server::installed;
use crate::interop_replication::{ours, peer};
use crate::scripts::scratch;

const LIMIT: Duration = Duration::from_secs(60);

async fn start(scratch: &Scratch, name: &str, program: &Path, lines: &[&str]) -> Server {
    let lines = [&["repl-diskless-sync-delay 0"], lines].concat();
    ServerSpec::with_file(name, program, &lines).start(scratch).await.unwrap()
}

async fn load(server: &Server, number: u8) -> String {
    server.ask(&["SCRIPT", "LOAD", &format!("return {number}")]).await.unwrap()
}

/// Waits until EVALSHA gives `number`, or with `None` until it fails with NOSCRIPT.
async fn gives(server: &Server, sha: &str, number: Option<u8>) {
    let call = async || match (server.ask::<u8>(&["EVALSHA", sha, "0"]).await, number) {
        (Ok(result), Some(number)) if result == number => Ok(()),
        (Err(error), None) if error.to_string().contains("No matching script") => Ok(()),
        (other, _) => Err(format!("{other:?}")),
    };
    until(&format!("{sha} gives {number:?} on {}", server.name()), LIMIT, call).await.unwrap();
}

async fn follow(replica: &Server, master: &Server) {
    let () = replica.ask(&["REPLICAOF", "127.0.0.1", &master.port().to_string()]).await.unwrap();
    replica.follows(master, LIMIT).await.unwrap();
}

#[tokio::test]
async fn a_replica_gets_the_scripts_of_the_snapshot_and_of_the_stream() {
    for line in ["repl-diskless-load disabled", "repl-diskless-load swapdb"] {
        let scratch = scratch();
        let master = start(&scratch, "master", &ours(), &[]).await;
        let replica = start(&scratch, "replica", &ours(), &[line]).await;
        let early = load(&master, 1).await;
        follow(&replica, &master).await;
        let late = load(&master, 2).await;
        gives(&replica, &early, Some(1)).await;
        gives(&replica, &late, Some(2)).await;
        let () = master.ask(&["SCRIPT", "FLUSH"]).await.unwrap();
        gives(&replica, &early, None).await;
    }
}

#[tokio::test]
async fn scripts_outlive_a_restart_with_each_kind_of_file() {
    for lines in [&["save 3600 1"][..], &["appendonly yes"], &["appendonly yes", "aof-use-rdb-preamble no"]] {
        let scratch = scratch();
        let mut node = start(&scratch, "node", &ours(), lines).await;
        let flushed = load(&node, 1).await;
        let () = node.ask(&["SCRIPT", "FLUSH"]).await.unwrap();
        let kept = load(&node, 2).await;
        for rewrites in [false, true] {
            if rewrites {
                let _: String = node.ask(&["BGREWRITEAOF"]).await.unwrap();
                let is_over = async || {
                    let info = node.info("persistence").await.map_err(|error| error.to_string())?;
                    let is_busy =
                        info["aof_rewrite_in_progress"] != "0" || info["aof_rewrite_scheduled"] != "0";
                    if is_busy { Err("it goes on".to_owned()) } else { Ok(()) }
                };
                until("the rewrite is over", LIMIT, is_over).await.unwrap();
            }
            node.terminate().await.unwrap();
            node.restart().await.unwrap();
            gives(&node, &kept, Some(2)).await;
            gives(&node, &flushed, None).await;
        }
    }
}

/// Requires that `program` follows a master with loaded scripts, and loads its snapshot and its append-only file.
async fn accepts_loaded_scripts(program: &Path) {
    let scratch = scratch();
    let mut master = start(&scratch, "master", &ours(), &["appendonly yes", "save 3600 1"]).await;
    let replica = start(&scratch, "replica", program, &["propagation-error-behavior panic"]).await;
    load(&master, 1).await;
    follow(&replica, &master).await;
    let () = master.ask(&["SCRIPT", "FLUSH"]).await.unwrap();
    let late = load(&master, 2).await;
    gives(&replica, &late, Some(2)).await;
    let () = master.ask(&["SET", "k", "kept"]).await.unwrap();
    master.terminate().await.unwrap();
    for (name, line) in [("snapshot", "appendonly no"), ("file", "appendonly yes")] {
        let folder = format!("dir {}", master.dir().display());
        let mut reader = start(&scratch, name, program, &[&folder, line]).await;
        let read = async || reader.ask::<String>(&["GET", "k"]).await;
        assert_eq!(until("it has loaded", LIMIT, read).await.unwrap(), "kept");
        reader.kill().unwrap();
    }
}

#[tokio::test]
async fn with_peers_the_newest_servers_accept_loaded_scripts() {
    for name in ["redis-8.8", "valkey-9.1"] {
        accepts_loaded_scripts(&peer(name)).await;
    }
}

#[tokio::test]
#[ignore = "needs the servers of tests/peers --older"]
async fn with_older_peers_redis_7_accepts_loaded_scripts() {
    accepts_loaded_scripts(&installed("peers/redis-7.2")).await;
}

#[tokio::test]
async fn with_released_the_last_release_accepts_loaded_scripts() {
    accepts_loaded_scripts(&installed("released/redoubt-node")).await;
}
