//! One round on a cluster: load, a fault of some masters, their replicas' takeover, their return, the check.
//!
//! It serves the tests that have set up a cluster of their own. Figures for people come from the rounds of
//! [`compare`](crate::compare).

use std::time::Duration;

use nix::sys::signal::Signal;

use super::{Cluster, slots_of};
use crate::error::{LabError, Result};
use crate::failover::Fault;
use crate::history::{Anomaly, Request, check};
use crate::traffic::{Profile, Traffic};

/// The plan of a failover round.
#[derive(Debug, Clone)]
pub struct Plan {
    /// The fault to inject into the masters.
    pub fault: Fault,
    /// The shards whose masters fail, all at once.
    pub shards: Vec<usize>,
    /// The load profile.
    pub profile: Profile,
    /// How long the load runs before the fault.
    pub before: Duration,
    /// How long the load runs on the new masters before the old ones return.
    pub after: Duration,
}

/// The measurements of one round.
#[derive(Debug, Clone)]
pub struct Figures {
    /// The time from the last write acknowledged by an old master to the first by its successor; the longest among the
    /// shards.
    pub outage_ms: f64,
    /// Writes acknowledged in the whole round.
    pub acknowledged: usize,
    /// Acknowledged writes that are missing in the end.
    pub lost: usize,
}

/// Runs one round on a cluster whose shards still have their initial slots. `say` is called for each step.
pub async fn round(
    cluster: &mut Cluster,
    plan: &Plan,
    say: &dyn Fn(String),
    on_load: &dyn Fn(&Traffic),
) -> Result<Figures> {
    let shards = cluster.shape.shards.len();
    let traffic = Traffic::start(cluster, plan.profile).await?;
    on_load(&traffic);
    traffic.flows().await?;
    let mut victims = Vec::new();
    for shard in plan.shards.iter().copied() {
        let master = cluster.owner(*slots_of(shard, shards).start()).await?;
        let replica = cluster.synced_replicas(master).await?.pop();
        victims.push((
            shard,
            master,
            replica.ok_or_else(|| LabError::Other(format!("shard {shard} has no replica")))?,
        ));
    }
    tokio::time::sleep(plan.before).await;

    let fault_us = traffic.now_us();
    if plan.fault == Fault::Sigkill {
        // Signal all victims first: `kill` waits for one process to exit, which would let the next victim live that
        // much longer.
        victims
            .iter()
            .try_for_each(|&(_, master, _)| cluster.nodes[master].running()?.signal(Signal::SIGKILL))?;
    }
    for &(shard, master, replica) in &victims {
        let what = match plan.fault {
            Fault::Sigkill => cluster.nodes[master].kill().map(|()| "is killed (SIGKILL)"),
            Fault::Sigstop => cluster.nodes[master].freeze().map(|()| "hangs (SIGSTOP)"),
            Fault::Coordinated => {
                cluster.hand_over(master, replica).await.map(|()| "hands over (CLUSTER FAILOVER)")
            }
            other => Err(other.is_not_offered()),
        }?;
        let (first, last) = slots_of(shard, shards).into_inner();
        say(format!("{}, the master of slots {first}-{last}, {what}", cluster.nodes[master].name()));
    }
    let mut firsts = Vec::new();
    for &(shard, master, _) in &victims {
        let old = &cluster.nodes[master];
        let by_another =
            |write: &Request| write.range == shard && write.node != old.addr() && write.done_us > fault_us;
        let first =
            traffic.acknowledges(&format!("a replica of {} takes writes", old.name()), by_another).await?;
        let new = cluster.nodes.iter().find(|node| node.addr() == first.node);
        say(format!("{} is the new master and takes writes", new.map_or("a replica", |node| node.name())));
        firsts.push(first);
    }
    tokio::time::sleep(plan.after).await;

    for &(_, master, _) in &victims {
        cluster.nodes[master].revive().await?;
    }
    cluster.settled().await?;
    for &(_, master, _) in &victims {
        say(format!("{} is back as a replica", cluster.nodes[master].name()));
    }
    let outage_ms = firsts.iter().map(|first| traffic.outage_before(first)).fold(0.0, f64::max);
    let history = traffic.finish(cluster).await?;
    let findings = check(&history);
    Ok(Figures { outage_ms, acknowledged: findings.acknowledged, lost: findings.count(Anomaly::Lost) })
}
