//! Deployments on several hosts, which are addresses of the loopback interface: host 2 is 127.0.0.2.

use std::cell::RefCell;
use std::net::{Ipv4Addr, SocketAddr};

use redoubt_harness::binaries::Binaries;
use redoubt_harness::cluster::{self, Cluster};
use redoubt_harness::deployment::{Deployment, Shape};
use redoubt_harness::ports::PortLease;
use redoubt_harness::server::{Location, ServerSpec};

/// The ports of the servers, which stay taken for as long as this value lives.
#[derive(Default)]
pub struct Hosts(RefCell<Vec<PortLease>>);

pub fn ip(host: u8) -> Ipv4Addr {
    Ipv4Addr::new(127, 0, 0, host)
}

impl Hosts {
    /// Starts a master on the first of `nodes`, a replica on each of the others, and a Sentinel on each of `sentinels`.
    pub async fn under_sentinels(
        &self,
        nodes: &[u8],
        sentinels: &[u8],
        down_after_ms: u64,
        adapt_node: impl Fn(usize, ServerSpec) -> ServerSpec,
    ) -> Deployment {
        let usual = Shape::usual(Binaries::locate(None, None).unwrap());
        let shape = Shape { replicas: nodes.len() - 1, sentinels: sentinels.len(), down_after_ms, ..usual };
        let node = |at, spec| adapt_node(at, self.put(spec, nodes[at], "replica-announce-ip"));
        let sentinel = |at: usize, spec| self.put(spec, sentinels[at], "sentinel announce-ip");
        Deployment::start_adapted(&shape, crate::scratch(), node, sentinel).await.unwrap()
    }

    /// Starts a cluster. `nodes` has the hosts of the masters, then those of each master's first replica, and so on.
    pub async fn cluster(&self, shape: &cluster::Shape, nodes: &[u8]) -> Cluster {
        let node = |at: usize, spec| self.put(spec, nodes[at], "cluster-announce-ip");
        Cluster::start_adapted(shape, crate::scratch(), node).await.unwrap()
    }

    fn put(&self, spec: ServerSpec, host: u8, announce: &str) -> ServerSpec {
        let (lease, ip) = (PortLease::take_with_bus().unwrap(), ip(host));
        let place = Location { addr: Some(SocketAddr::from((ip, lease.port()))), ..Location::default() };
        self.0.borrow_mut().push(lease);
        spec.at(place).line(format!("bind {ip}")).line(format!("{announce} {ip}"))
    }
}
