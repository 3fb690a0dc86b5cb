//! Every way to stop one, two or three of a cluster's six nodes, beside Redis.

use std::path::Path;
use std::time::Duration;

use futures_util::future::try_join_all;
use futures_util::{StreamExt, stream};
use redoubt_harness::binaries::is_ours;
use redoubt_harness::cluster::key_in;
use redoubt_harness::server::Server;
use redoubt_harness::wait;

use crate::cluster::{Created, SLOTS};
use crate::{installed, ours, say};

/// The time after which a cluster with a node timeout of two seconds has noticed all stops, and that in which it has to go on.
const NOTICED: Duration = Duration::from_secs(5);
const GOES_ON: Duration = Duration::from_secs(10);

/// Whether all shards take writes without the nodes whose bits are set in `stopped`. The masters have the lower three.
async fn goes_on(program: &Path, stopped: u8, is_kill: bool) -> bool {
    let mut created = Created::of(program, 6, 1, &[]).await;
    if is_ours(program) {
        created.protected().await;
    }
    created.write("first").await;
    let pairs = [created.shard(0).await, created.shard(1).await, created.shard(2).await];
    for [master, replica] in pairs {
        created.nodes[replica].catches_up(&created.nodes[master], crate::LIMIT).await.unwrap();
    }
    let is_stopped = |n: usize| (0..6).any(|bit| stopped >> bit & 1 == 1 && pairs[bit % 3][bit / 3] == n);
    let nodes = created.nodes.iter_mut().enumerate().filter(|(n, _)| is_stopped(*n)).map(|(_, node)| node);
    let stop = async |node: &mut Server| if is_kill { node.kill() } else { node.terminate().await };
    try_join_all(nodes.map(stop)).await.unwrap();
    // A cluster that is about to fail still takes writes, and nothing shows that it never will fail.
    tokio::time::sleep(NOTICED).await;
    let all_write = async || {
        for (slot, pair) in SLOTS.into_iter().zip(pairs) {
            let line = format!("SET {} second", key_in(slot));
            if say(&created.nodes[pair[0]], &line).await != "OK"
                && say(&created.nodes[pair[1]], &line).await != "OK"
            {
                return Err(slot);
            }
        }
        Ok(())
    };
    wait::calmly_until("all shards take writes", GOES_ON, all_write).await.is_ok()
}

#[tokio::test]
#[ignore = "starts 164 clusters: tests/run --long"]
async fn with_peers_and_with_redis_tools_no_stop_ends_worse_than_with_redis() {
    let (redis, ours) = (&installed("peers/redis-8.8"), &ours().node);
    let ways = (1..64u8).filter(|bits| bits.count_ones() <= 3).flat_map(|bits| [(bits, true), (bits, false)]);
    let compare = async |(bits, is_kill)| {
        let (of_redis, of_ours) = tokio::join!(goes_on(redis, bits, is_kill), goes_on(ours, bits, is_kill));
        println!(
            "replicas {:03b}, masters {:03b}, killed: {is_kill}; Redis: {of_redis}, Redoubt: {of_ours}",
            bits >> 3,
            bits & 7
        );
        (of_redis && !of_ours).then_some((bits, is_kill))
    };
    let worse: Vec<_> = stream::iter(ways).map(compare).buffered(4).collect().await;
    assert_eq!(Vec::from_iter(worse.into_iter().flatten()), []);
}
