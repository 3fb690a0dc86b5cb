//! `redoubt-lab demo --mode cluster` and `up --mode cluster`: a cluster to watch, and one to use.

use std::sync::Arc;

use tokio::task::JoinSet;

use super::failover::{Plan, round};
use super::{Cluster, Shape, slots_of};
use crate::demo::{Counter, conclude, show_state};
use crate::error::Result;
use crate::scratch::Scratch;
use crate::standing::Standing;
use crate::traffic::Traffic;
use crate::view::View;

/// Shows one failover from start to end. Fails if an acknowledged write was lost.
pub async fn demo(shape: &Shape, plan: &Plan, scratch: Scratch) -> Result<()> {
    let view = Arc::new(View::new());
    view.say(&starting(shape));
    let mut cluster = Cluster::start(shape, scratch).await?;
    view.say(&format!("all slots are served; files and logs are in {}", cluster.scratch.path().display()));

    let (counter_known, counter) = tokio::sync::watch::channel(None);
    let nodes = cluster.nodes.iter().map(|node| (node.name().to_string(), node.addr())).collect();
    let mut watcher = JoinSet::new();
    watcher.spawn(show_state(view.clone(), nodes, counter));
    let on_load = |traffic: &Traffic| {
        counter_known.send_replace(Some(Arc::new(traffic.counter()) as Counter));
        view.say(&format!("{} clients write to all masters", plan.profile.clients));
    };
    let figures = round(&mut cluster, plan, &|line| view.say(&line), &on_load).await?;
    watcher.shutdown().await;
    view.finish();
    if let Some(file) = &figures.history {
        view.say(&format!("every request is kept: redoubt-lab history check {}", file.display()));
    }
    conclude(figures.outage_ms, figures.detection_ms, figures.acknowledged as u64, figures.lost)
}

/// Starts a cluster, says how to reach it, and keeps it running until `down`, or until the future is dropped.
pub async fn up(shape: &Shape, scratch: Scratch) -> Result<()> {
    println!("{}", starting(shape));
    let cluster = Cluster::start(shape, scratch).await?;
    let (masters, first) = (shape.shards.len(), &cluster.nodes[0]);
    println!("\nNodes, with the roles that they have now:");
    for (node, (shard, copy)) in cluster.nodes.iter().zip(shape.seats()) {
        let role = match (copy, slots_of(shard, masters).into_inner()) {
            (0, (low, high)) => format!("master of slots {low}-{high}"),
            _ => format!("replica of {}", cluster.nodes[shard].name()),
        };
        println!("  {:8} redis-cli -c -p {}   {role}", node.name(), node.port());
    }
    println!("Look at it:\n  redoubt-node cluster check {}", first.addr());
    println!("From Python (pip install redis):\n  from redis.cluster import RedisCluster");
    println!("  RedisCluster(\"127.0.0.1\", {}).set(\"greeting\", \"hello\")", first.port());
    if let Some(replica) = cluster.nodes.get(masters) {
        println!("Fail over by hand:\n  redis-cli -p {} CLUSTER FAILOVER", replica.port());
        // Suggest a kill only with three masters or more: otherwise the survivors are no majority.
        if masters >= 3 {
            println!("Or by force:\n  kill -9 {}", first.pid()?);
        }
    }
    Standing::announce(cluster.scratch(), &cluster.nodes, &[])?.hold(cluster).await
}

fn starting(shape: &Shape) -> String {
    let masters = shape.shards.len();
    format!("starting a cluster (masters: {masters}, replicas: {}) ...", shape.seats().len() - masters)
}
