//! Deployments that run side by side and are loaded in turns, so that a change in the machine's load affects all alike.
//!
//! Each deployment belongs to a child of the lab, which reads an order and then loads, and answers each load.

use std::net::SocketAddr;
use std::time::Duration;

use redoubt_harness::compare::round::Order;
use redoubt_harness::error::{LabError, Result};
use redoubt_harness::loadgen::aside;
use redoubt_harness::loadgen::{Generator, Request, Workload, fill};
use redoubt_harness::scratch::Scratch;
use redoubt_harness::tls::Tls;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::child::{Deployed, receive};
use super::loaded::Loaded;

/// The hidden subcommand that runs one of the deployments.
pub const VERB: &str = "run-turns";

/// The part in braces keeps all keys on one master of a cluster.
const SET: &str = "SET {k}:# $";
const GET: &str = "GET {k}:#";
const BOTH: &str = "SET {k}:# $ | GET {k}:#";

/// The requests that clients send in one turn.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) struct Load {
    pub clients: usize,
    pub pipeline: usize,
    /// Whether every other request is GET. All others are SET.
    pub reads: bool,
    pub keys: u64,
    pub value_bytes: usize,
    pub duration: Duration,
}

/// The rate and the latencies of one turn.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct Served {
    pub per_second: f64,
    pub p50_ms: f64,
    pub p99_ms: f64,
}

pub(super) struct Turn {
    /// The first round is 1.
    pub round: usize,
    /// The index of the deployment's order.
    pub deployment: usize,
    pub load: Load,
    pub served: Served,
}

/// Starts a deployment for each order, and gives each of them every load in every round. `waits` says by an order's index
/// whether its clients wait for a replica after they write.
pub(super) async fn take(
    orders: &[Order],
    loads: &[Load],
    waits: impl Fn(usize) -> bool,
    rounds: usize,
    keep: bool,
) -> Result<Vec<Turn>> {
    let keys_to_read = loads
        .iter()
        .filter(|load| load.reads)
        .map(|load| (load.keys, load.value_bytes))
        .max()
        .unwrap_or_default();
    let mut children = Vec::new();
    for (deployment, order) in orders.iter().enumerate() {
        eprintln!("{}: starting {}", order.system.name, order.scenario.deployment(order.mode));
        let mut child = Deployed::start(VERB, order, keep)?;
        child.send((order, keys_to_read, waits(deployment)))?;
        children.push((deployment, child));
    }
    for (_, child) in &mut children {
        child.answer::<()>().await?;
    }
    let mut turns = Vec::new();
    for round in 1..=rounds {
        for load in loads.iter().copied() {
            for (deployment, child) in &mut children {
                child.send(load)?;
                let served: Served = child.answer().await?;
                eprintln!(
                    "round {round}, clients {}, pipeline {}, {}: {:.0} requests a second",
                    load.clients, load.pipeline, child.name, served.per_second
                );
                turns.push(Turn { round, deployment: *deployment, load, served });
            }
        }
        children.rotate_left(1);
    }
    Ok(turns)
}

/// Runs the child, with its deployment in the working directory.
pub async fn serve() -> Result<()> {
    let Some((order, (keys, value_size), waits)) = receive::<(Order, (u64, usize), bool)>().await? else {
        return Ok(());
    };
    let folder = std::env::current_dir().map_err(LabError::io("cannot find the deployment's folder"))?;
    if order.tls {
        Tls::issue(&folder)?.require();
    }
    let mut deployment = Loaded::start_in(order, Scratch::at(&folder)).await?;
    let master = deployment.loaded_master().addr();
    aside(move || fill(master, Request { line: SET, value_size }, keys)).await?;
    let mut answer = json!(());
    loop {
        // A rewrite or a lagging replica must not take the processor from the next deployment.
        deployment.stage.rest().await?;
        println!("{answer}");
        let Some(load) = receive::<Load>().await? else { return Ok(()) };
        answer = json!(deployment.measure(move |master| load.run(master, waits)).await?);
    }
}

impl Load {
    fn run(self, master: SocketAddr, waits: bool) -> Result<Served> {
        let Load { clients, pipeline, reads, keys, value_bytes: value_size, duration } = self;
        let (line, copies) = if reads && pipeline > 1 { (BOTH, pipeline / 2) } else { (SET, pipeline) };
        let request = Request { line, value_size };
        let workload =
            Workload { request, keyspace: keys, connections: clients, pipeline: copies, most: u64::MAX };
        let mut generator = Generator::connect(master, workload, rand::random())?;
        if waits {
            generator.end_batches_with("WAIT 1 0");
        }
        if reads && pipeline == 1 {
            generator.alternate_with(Request { line: GET, value_size });
        }
        let seen = generator.run(duration)?;
        let [p50_ms, p99_ms] = [0.5, 0.99].map(|share| seen.percentile_us(share) / 1e3);
        Ok(Served { per_second: seen.per_second(), p50_ms, p99_ms })
    }
}
