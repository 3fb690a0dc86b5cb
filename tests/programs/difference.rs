//! Replicas whose data come to differ from their master's.

use std::time::Duration;

use redoubt_harness::server::Server;
use redoubt_harness::wait;

use crate::resync::{logged, scratch, start};

const LIMIT: Duration = Duration::from_secs(30);

async fn may_differ(replica: &Server) -> bool {
    replica.info("replication").await.unwrap().contains_key("replica_may_differ")
}

async fn is_on_disk(replica: &Server, wanted: bool) {
    let probe = async || {
        let text = std::fs::read_to_string(replica.dir().join("dump.rdb.replica")).unwrap_or_default();
        if text.contains("may-differ") == wanted { Ok(()) } else { Err(text) }
    };
    wait::until("the replica's file is up to date", LIMIT, probe).await.unwrap();
}

#[tokio::test]
async fn a_replica_that_was_written_to_or_has_evicted_copies_everything_after_its_restart() {
    let scratch = scratch();
    let master = start(&scratch, "master", &["save \"\""]).await;
    let () = master.ask(&["SET", "key", "1"]).await.unwrap();
    let follows = format!("replicaof 127.0.0.1 {}", master.port());
    for (name, cause) in [
        ("writable", &["CONFIG", "SET", "replica-read-only", "no"][..]),
        (
            "evicting",
            &[
                "CONFIG",
                "SET",
                "replica-ignore-maxmemory",
                "no",
                "maxmemory-policy",
                "allkeys-random",
                "maxmemory",
                "1",
            ],
        ),
    ] {
        let mut replica = start(&scratch, name, &[&follows, "save 3600 1"]).await;
        replica.follows(&master, LIMIT).await.unwrap();
        assert!(!may_differ(&replica).await);
        let () = replica.ask(cause).await.unwrap();
        // The read-only replica refuses the DEL, but has evicted the key by then.
        let _ = replica.ask::<u64>(&["DEL", "key"]).await;
        assert!(may_differ(&replica).await, "{name}");
        is_on_disk(&replica, true).await;
        replica.terminate().await.unwrap();
        replica.restart().await.unwrap();
        replica.follows(&master, LIMIT).await.unwrap();
        assert_eq!(replica.ask::<u64>(&["EXISTS", "key"]).await.unwrap(), 1, "{name}");
        assert!(!may_differ(&replica).await, "{name}");
        is_on_disk(&replica, false).await;
    }
}

#[tokio::test]
async fn writes_to_a_database_that_the_replica_lacks_go_into_no_other() {
    let scratch = scratch();
    let master = start(&scratch, "master", &["save \"\""]).await;
    let follows = format!("replicaof 127.0.0.1 {}", master.port());
    let replica = start(&scratch, "replica", &[&follows, "databases 1"]).await;
    let () = master.ask(&["SET", "key", "zero"]).await.unwrap();
    replica.catches_up(&master, LIMIT).await.unwrap();
    let script = "redis.call('SELECT', 1) redis.call('SET', 'key', 'one') redis.call('SET', 'other', 'one')";
    let () = master.ask(&["EVAL", script, "0"]).await.unwrap();
    logged(&replica, "The master writes to database 1, which this replica does not have").await;
    assert_eq!(replica.ask::<String>(&["GET", "key"]).await.unwrap(), "zero");
    assert!(may_differ(&replica).await);
}
