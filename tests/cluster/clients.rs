//! Cluster-aware clients that nobody here wrote. Each follows its slot through both kinds of reshard and two
//! failovers without being restarted, and finds every acknowledged write at the end.

use std::time::Duration;

use redis::AsyncCommands;
use redis::cluster::ClusterClient;
use redoubt_harness::cluster::reshard::Way;
use redoubt_harness::cluster::{Cluster, LIMIT};
use redoubt_harness::server::Server;
use redoubt_harness::wait;
use tokio::sync::watch;

use crate::writers::{Outcome, Script, Task, Writer};

/// How many writes each owner of the slot takes.
const STEADY: u64 = 100;

/// Checks that a client follows its slot. The client writes new keys into slot 0, and `progress` into another shard.
async fn follows<W: Writer>(start: impl FnOnce(&[Server]) -> W) {
    let mut cluster = crate::cluster(3, 1).await;
    let writer = start(&cluster.nodes);
    writes_arrive(&cluster, 0).await;
    for (from, to, slots, way) in [(0, 1, 1_000, Way::Atomic), (1, 0, 1, Way::KeyByKey)] {
        cluster.reshard(from, to, slots, way).await.unwrap();
        writes_arrive(&cluster, to).await;
    }
    cluster.nodes[0].kill().unwrap();
    writes_arrive(&cluster, 3).await;
    cluster.nodes[0].revive().await.unwrap();
    cluster.settled().await.unwrap();
    cluster.hand_over(3, 0).await.unwrap();
    writes_arrive(&cluster, 0).await;

    let Outcome { acknowledged, missing, errors } = writer.stop().await;
    assert_eq!(missing, 0, "of {acknowledged} acknowledged writes; {errors} failed");
    assert!(acknowledged > 4 * STEADY, "{acknowledged} writes were acknowledged, {errors} failed");
}

async fn writes_arrive(cluster: &Cluster, owner: usize) {
    assert_eq!(cluster.owner(0).await.unwrap(), owner);
    cluster.settled().await.unwrap();
    let node = &cluster.nodes[owner];
    let keys = async || node.ask::<u64>(&["CLUSTER", "COUNTKEYSINSLOT", "0"]).await.unwrap();
    let (before, what) = (keys().await, format!("the client writes to {}", node.name()));
    let grown = async || match keys().await {
        now if now >= before + STEADY => Ok(()),
        now => Err(format!("{now} keys, {before} before")),
    };
    wait::until(&what, LIMIT, grown).await.unwrap();
}

async fn write(client: ClusterClient, stop: watch::Receiver<bool>) -> Outcome {
    let mut connection = client.get_async_connection().await.unwrap();
    let key = |number: u64| format!("{{3560}}write:{number}");
    let (mut acknowledged, mut errors, mut number) = (Vec::new(), 0, 0);
    while !*stop.borrow() {
        number += 1;
        match connection
            .set::<_, _, ()>(key(number), number)
            .await
            .and(connection.set("progress", number).await)
        {
            Ok(()) => acknowledged.push(number),
            Err(_) => errors += 1,
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    let found: Vec<Option<u64>> =
        connection.mget(Vec::from_iter(acknowledged.iter().copied().map(key))).await.unwrap();
    let kept = acknowledged.iter().zip(found).filter(|(number, value)| *value == Some(**number)).count();
    Outcome { acknowledged: acknowledged.len() as u64, missing: (acknowledged.len() - kept) as u64, errors }
}

mod with_redis_tools {
    use super::*;

    #[tokio::test]
    async fn with_python_the_redis_package_follows_its_slot() {
        follows(|nodes| Script::python("--cluster", nodes)).await;
    }

    #[tokio::test]
    async fn with_node_js_ioredis_follows_its_slot() {
        follows(|nodes| Script::node_js("--cluster", nodes)).await;
    }

    #[tokio::test]
    async fn the_redis_crate_follows_its_slot() {
        follows(|nodes| {
            let client =
                ClusterClient::new(nodes.iter().map(|node| format!("redis://{}/", node.addr()))).unwrap();
            Task::start(|stop| write(client, stop))
        })
        .await;
    }
}
