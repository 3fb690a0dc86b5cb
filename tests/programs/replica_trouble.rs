//! Replicas and other readers that are slow, and replicas whose data differ from their master's.

use std::time::{Duration, Instant};

use redoubt_harness::client::LONG_TIMEOUT;
use redoubt_harness::{dataset, wait};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::interop_replication::count;
use crate::relay::Relay;
use crate::resync::{logged, scratch, start};
use crate::two_channels::follow;

#[tokio::test]
async fn writers_are_slowed_for_a_slow_replica_until_it_has_caught_up() {
    let scratch = scratch();
    let master = start(&scratch, "master", &["client-output-buffer-limit replica 8mb 0 0"]).await;
    let replica = start(&scratch, "replica", &[]).await;
    let relay = Relay::to(master.addr()).await;
    follow(&replica, relay.port()).await;
    replica.catches_up(&master, LONG_TIMEOUT).await.unwrap();
    relay.slow_down(Some(Duration::from_millis(200)));
    let delay_ms = async || {
        master
            .info("replication")
            .await
            .unwrap()
            .get("repl_write_delay_ms")
            .map_or(0, |ms| ms.parse().unwrap())
    };
    let value = "x".repeat(256 * 1024);
    let write = async || {
        let (before, began) = (delay_ms().await, Instant::now());
        let () = master.ask(&["SET", "k", &value]).await.unwrap();
        let took = began.elapsed();
        if before.min(delay_ms().await) >= 15 { Ok(took) } else { Err(before) }
    };
    let took = wait::until("writers are slowed", 3 * LONG_TIMEOUT, write).await.unwrap();
    assert!(took >= Duration::from_millis(15), "{took:?}");
    logged(&master, "raise 'client-output-buffer-limit replica 8388608 0 0'").await;
    relay.slow_down(None);
    let is_over = async || if delay_ms().await == 0 { Ok(()) } else { Err("a delay") };
    wait::until("nobody is slowed", LONG_TIMEOUT, is_over).await.unwrap();
    dataset::assert_same(&master, &replica).await.unwrap();
    assert_eq!(count(&master, "sync_full").await, 1);
}

#[tokio::test]
async fn a_slow_reader_of_a_snapshot_alone_gets_its_end() {
    let scratch = scratch();
    // Use a Unix socket, which buffers less than the node queues, unlike a TCP socket.
    let socket = scratch.path().join("socket");
    let master =
        start(&scratch, "master", &["rdbcompression no", &format!("unixsocket {}", socket.display())]).await;
    let () = master.ask(&["DEBUG", "POPULATE", "1000", "key", "2000"]).await.unwrap();
    let mut tool = tokio::net::UnixStream::connect(socket).await.unwrap();
    tool.write_all(b"REPLCONF capa eof rdb-only 1\r\n").await.unwrap();
    tool.read_exact(&mut [0; 5]).await.unwrap();
    tool.write_all(b"SYNC\r\n").await.unwrap();
    let (mut all, mut chunk) = (Vec::new(), vec![0; 64 * 1024]);
    while let n @ 1.. = tool.read(&mut chunk).await.unwrap() {
        all.extend_from_slice(&chunk[..n]);
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let mark = &all.trim_ascii_start()["$EOF:".len()..][..40];
    assert!(all.len() > 2_000_000 && all.ends_with(mark), "{} bytes", all.len());
}

#[tokio::test]
async fn a_command_that_fails_in_a_transaction_ends_a_read_only_replica_if_it_shall() {
    let scratch = scratch();
    let master = start(&scratch, "master", &[]).await;
    let replica = start(&scratch, "replica", &["replica-read-only no"]).await;
    follow(&replica, master.port()).await;
    replica.follows(&master, LONG_TIMEOUT).await.unwrap();
    let () = replica.ask(&["SET", "list", "a string here"]).await.unwrap();
    let diverge = async |behavior, read_only| {
        let set = ["CONFIG", "SET", "propagation-error-behavior", behavior, "replica-read-only", read_only];
        let () = replica.ask(&set).await.unwrap();
        let () = master
            .ask(&["EVAL", "redis.call('incr', 'n') redis.call('rpush', 'list', 1)", "0"])
            .await
            .unwrap();
    };
    for (behavior, read_only) in [("ignore", "yes"), ("panic", "no")] {
        diverge(behavior, read_only).await;
        replica.catches_up(&master, LONG_TIMEOUT).await.unwrap();
    }
    assert_eq!(count(&replica, "unexpected_error_replies").await, 2);
    diverge("panic-on-replicas", "yes").await;
    logged(&replica, "This replica panicked").await;
    logged(&replica, "crashed by signal: 6").await;
}

#[tokio::test]
async fn a_command_that_fails_in_the_append_only_file_keeps_a_node_from_starting_if_it_shall() {
    let scratch = scratch();
    for (behavior, starts) in [("panic-on-replicas", true), ("panic", false)] {
        let mut node =
            start(&scratch, behavior, &["appendonly yes", &format!("propagation-error-behavior {behavior}")])
                .await;
        let () = node.ask(&["SET", "k", "text"]).await.unwrap();
        node.terminate().await.unwrap();
        let file = node.dir().join("appendonlydir/appendonly.aof.1.incr.aof");
        let more = [&std::fs::read(&file).unwrap()[..], b"*2\r\n$4\r\nINCR\r\n$1\r\nk\r\n"].concat();
        std::fs::write(file, more).unwrap();
        assert_eq!(node.restart().await.is_ok(), starts, "{}", node.log());
        logged(&node, "fails with 'ERR value is not an integer").await;
    }
}

#[tokio::test]
async fn a_wait_that_a_change_of_role_ends_counts_as_a_failed_call() {
    let scratch = scratch();
    let (master, node) = (start(&scratch, "master", &[]).await, start(&scratch, "node", &[]).await);
    let demote = async {
        let waits = async || {
            (node.info("clients").await.unwrap()["blocked_clients"] == "1").then_some(()).ok_or("nobody")
        };
        wait::until("a client waits", LONG_TIMEOUT, waits).await.unwrap();
        follow(&node, master.port()).await;
    };
    assert!(tokio::join!(node.ask::<()>(&["BLPOP", "list", "0"]), demote).0.is_err());
    let stats = &node.info("commandstats").await.unwrap()["cmdstat_blpop"];
    assert!(stats.starts_with("calls=1,") && stats.contains("failed_calls=1"), "{stats}");
}

#[tokio::test]
async fn what_a_slow_subscriber_has_not_taken_shows_as_omem() {
    let scratch = scratch();
    let node = start(&scratch, "node", &[]).await;
    let mut subscriber = tokio::net::TcpStream::connect(node.addr()).await.unwrap();
    subscriber.write_all(b"SUBSCRIBE news\r\n").await.unwrap();
    let look = async || {
        let _: u64 = node.ask(&["PUBLISH", "news", &"x".repeat(1 << 20)]).await.unwrap();
        let line: String = node.ask(&["CLIENT", "LIST", "TYPE", "pubsub"]).await.unwrap();
        if line.is_empty() || line.contains(" omem=0 ") { Err(line) } else { Ok(()) }
    };
    wait::until("omem grows", LONG_TIMEOUT, look).await.unwrap();
}
