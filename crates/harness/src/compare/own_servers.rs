//! A round on servers that a test has set up itself, such as a mix of programs.
//!
//! The round takes the servers, and gives them back once they have recovered. It panics if they do not.

use std::path::Path;

use super::System;
use super::passes::Pass;
use super::results::Mode;
use super::round::{Order, conduct};
use super::scenario::{Clients, Load, Scenario};
use super::stage::{Servers, Stage};
use crate::cluster::Cluster;
use crate::deployment::{Deployment, same_data};
use crate::error::{LabError, Result};
use crate::fault::Fault;
use crate::traffic::{Kind, Pace};

/// Redis's Sentinel corrects a master that returns only after eight seconds and its next INFO.
const RECOVERY_MS: u64 = 60_000;

impl Deployment {
    /// Injects a fault into the master while clients write. Also requires that the old master gets the new one's data.
    pub async fn round(self, fault: Fault, pace: Pace) -> Result<(Deployment, Pass)> {
        let mut scenario = Scenario { modes: vec![Mode::Sentinel], ..Scenario::default() };
        scenario.sentinel.replicas = self.nodes.len() - 1;
        scenario.sentinel.sentinels = self.sentinels.len();
        scenario.sentinel.clients =
            vec![Clients { kind: Kind::Sentinel, count: pace.writers, cut_off: false }];
        let pace_ms = Some(pace.interval.as_millis() as u64);
        scenario.load = Load { read_percent: 0, keys: 1_000, pace_ms, ..Load::default() };
        let (order, folder) =
            (order(scenario, self.nodes[0].program(), fault, 1)?, self.scratch().path().to_owned());
        match run(Servers::Sentinel(self), &order, &folder).await? {
            (Servers::Sentinel(deployment), pass) => Ok((deployment, pass)),
            (Servers::Cluster(_), _) => unreachable!("a round keeps its mode"),
        }
    }
}

impl Cluster {
    /// Injects a fault into the masters of the first `victims` shards at once, under load. All shards need the same size.
    pub async fn round(self, fault: Fault, victims: usize) -> Result<(Cluster, Pass)> {
        let mut scenario = Scenario { modes: vec![Mode::Cluster], ..Scenario::default() };
        scenario.cluster.masters = self.shape.shards.len();
        scenario.cluster.replicas = self.shape.shards[0].len() - 1;
        let (order, folder) =
            (order(scenario, self.nodes[0].program(), fault, victims)?, self.scratch().path().to_owned());
        match run(Servers::Cluster(self), &order, &folder).await? {
            (Servers::Cluster(cluster), pass) => Ok((cluster, pass)),
            (Servers::Sentinel(_), _) => unreachable!("a round keeps its mode"),
        }
    }
}

fn order(mut scenario: Scenario, node: &Path, fault: Fault, victims: usize) -> Result<Order> {
    scenario.recovery_ms = RECOVERY_MS;
    fault.repeat_in(&mut scenario, victims, 1);
    fault.be_patient_in(&mut scenario);
    let mode = scenario.modes[0];
    Ok(Order::here(scenario, System::peer("own", node.into())?, mode))
}

async fn run(servers: Servers, order: &Order, folder: &Path) -> Result<(Servers, Pass)> {
    let mut stage = Stage::around(servers, order, folder).await?;
    let (old, traffic) = (stage.masters[0], stage.start_load(order)?);
    traffic.flows().await?;
    let (mut measured, history) =
        conduct(order, &mut stage, &traffic, &|step| std::println!("{step}")).await?;
    let (round, nodes) = (&measured.round, stage.nodes());
    // A panic keeps the servers' logs, which an error would drop with them.
    assert_eq!(round.not_recovered, None, "{:#?}", round.events);
    if order.mode == Mode::Sentinel {
        same_data(&traffic, &history, &nodes[stage.masters[0]], &nodes[old]).await?;
    }
    let pass = measured.passes.pop().ok_or_else(|| LabError::Other("the fault was left out".into()))?;
    // A pass leaves out the writes before it began.
    Ok((stage.servers, Pass { lost: round.findings.lost, ..pass }))
}
