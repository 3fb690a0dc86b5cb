//! A master under Sentinels that returns on an empty volume, long before any Sentinel considers it down, and without
//! the rejoin guard.

use std::time::Duration;

use redoubt_harness::binaries::Binaries;
use redoubt_harness::deployment::{Deployment, Shape};
use redoubt_harness::scratch::Scratch;
use redoubt_harness::wait;

const LIMIT: Duration = Duration::from_secs(40);

#[tokio::test]
async fn the_replica_of_a_master_that_returns_empty_takes_over_with_its_keys() {
    let binaries = Binaries::locate(None, None).unwrap();
    let shape = Shape { replicas: 1, down_after_ms: 60_000, ..Shape::usual(binaries) };
    let scratch = Scratch::for_test(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let mut deployment = Deployment::start(&shape, scratch).await.unwrap();
    let [master, replica] = &mut deployment.nodes[..] else { panic!("there are two nodes") };
    let () = master.ask(&["SET", "key", "value"]).await.unwrap();
    replica.catches_up(master, LIMIT).await.unwrap();
    master.kill().unwrap();
    let _ = std::fs::remove_file(master.dir().join("dump.rdb"));
    master.restart().await.unwrap();
    master.follows(replica, LIMIT).await.unwrap();
    let has_key = async || master.ask::<String>(&["GET", "key"]).await;
    assert_eq!(wait::until("the old master has the key again", LIMIT, has_key).await.unwrap(), "value");
}
