//! The periods in which a shard takes writes without a second copy.
//!
//! A master has a second copy while its in-sync set has a replica, or without a set, while a replica is online. Each node
//! is asked twenty times a second, so the periods are exact to about 50 ms.

use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use redis::aio::MultiplexedConnection;
use tokio::runtime::{Builder, Runtime};

use super::stage::{ASK_LIMIT, Stage};
use crate::client::{self, Role};
use crate::error::{LabError, Result};
use crate::server::Server;

const PERIOD: Duration = Duration::from_millis(50);

/// The state that a node reports. A shard has the greatest state of any of its nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum State {
    DoesNotServe,
    Alone,
    HasSecondCopy,
}

pub(super) struct Redundancy {
    record: Arc<Mutex<Record>>,
    runtime: Option<Runtime>,
}

struct Record {
    nodes: Vec<(SocketAddr, State)>,
    /// For each shard, since when it is without a second copy.
    since_ms: Vec<Option<f64>>,
    periods: Vec<Range<f64>>,
}

impl Redundancy {
    /// Begins to watch the nodes. Times count from `start`.
    pub fn watch(stage: &Stage, start: Instant) -> Result<Redundancy> {
        let nodes = stage.nodes().iter().map(|node| (node.addr(), State::DoesNotServe)).collect();
        let record = Record { nodes, since_ms: vec![None; stage.masters.len()], periods: Vec::new() };
        // The lab's own thread may be busy with a fault.
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.map_err(LabError::io("cannot start a thread"))?;
        let record = Arc::new(Mutex::new(record));
        for node in 0..stage.nodes().len() {
            runtime.spawn(follow(record.clone(), node, start));
        }
        Ok(Redundancy { record, runtime: Some(runtime) })
    }

    pub fn learn_addresses(&self, nodes: &[Server]) {
        self.record.lock().nodes.iter_mut().zip(nodes).for_each(|((addr, _), node)| *addr = node.addr());
    }

    /// The periods of all shards up to `now_ms`.
    pub fn periods(self, now_ms: f64) -> Vec<Range<f64>> {
        let record = self.record.lock();
        let open = record.since_ms.iter().flatten().map(|since_ms| *since_ms..now_ms.max(*since_ms));
        record.periods.iter().cloned().chain(open).collect()
    }
}

impl Drop for Redundancy {
    fn drop(&mut self) {
        self.runtime.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

impl Record {
    fn note(&mut self, node: usize, state: State, now_ms: f64) {
        self.nodes[node].1 = state;
        let (shard, shards) = (node % self.since_ms.len(), self.since_ms.len());
        if self.nodes.iter().skip(shard).step_by(shards).map(|(_, state)| *state).max() == Some(State::Alone)
        {
            self.since_ms[shard].get_or_insert(now_ms);
        } else {
            self.periods.extend(self.since_ms[shard].take().map(|since_ms| since_ms..now_ms));
        }
    }
}

async fn follow(record: Arc<Mutex<Record>>, node: usize, start: Instant) {
    let mut link = None;
    loop {
        let addr = record.lock().nodes[node].0;
        let state = ask(&mut link, addr).await.map_or(State::DoesNotServe, |info| state_of(&info));
        record.lock().note(node, state, start.elapsed().as_secs_f64() * 1e3);
        tokio::time::sleep(PERIOD).await;
    }
}

/// A node's INFO replication. The connection is kept unless it fails.
async fn ask(kept: &mut Option<MultiplexedConnection>, addr: SocketAddr) -> Option<String> {
    let mut link = match kept.take() {
        Some(link) => link,
        None => client::connect(addr, ASK_LIMIT / 2).await.ok()?,
    };
    let info = client::cmd(&["INFO", "replication"]).query_async(&mut link).await.ok()?;
    *kept = Some(link);
    Some(info)
}

fn state_of(info: &str) -> State {
    let fields = client::info_fields(info);
    let field = |name| fields.get(name).map(String::as_str);
    let is_alone = match (Role::from_info(&fields), field("insync_state")) {
        (Ok(Role::Master { online_replicas, .. }), None | Some("off")) => online_replicas == 0,
        (Ok(Role::Master { .. }), Some("serving")) => field("insync_replicas") == Some("0"),
        _ => return State::DoesNotServe,
    };
    if is_alone { State::Alone } else { State::HasSecondCopy }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shard_is_alone_only_while_no_master_of_it_has_a_second_copy() {
        let nodes = vec![(SocketAddr::from(([127, 0, 0, 1], 1)), State::DoesNotServe); 4];
        let mut record = Record { nodes, since_ms: vec![None; 2], periods: Vec::new() };
        let master = |more: &str| state_of(&format!("role:master\r\nmaster_repl_offset:1\r\n{more}"));
        let spare = "slave0:state=online\r\ninsync_state:serving\r\ninsync_replicas:0";
        record.note(1, master("slave0:state=online"), 0.0);
        record.note(3, master(""), 5.0);
        record.note(0, master("insync_state:waiting"), 10.0);
        record.note(2, master(spare), 20.0);
        record.note(2, master("insync_state:serving\r\ninsync_replicas:1"), 50.0);
        assert_eq!((&record.periods[..], &record.since_ms[..]), (&[20.0..50.0; 1][..], &[None; 2][..]));
    }
}
