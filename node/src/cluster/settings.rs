//! The directives of cluster mode, as the state machine and the bus's connections need them.

use std::net::IpAddr;

use redoubt_cluster as cluster;
use redoubt_cluster::Ms;
use redoubt_cluster::codec::HEADER_LEN;
use redoubt_cluster::nodes_conf::BUS_PORT_OFFSET;
use redoubt_engine::config::Config;

/// The bounds on timer durations: shorter ones would spin, and multiples of longer ones would overflow.
const TIMES_MS: std::ops::RangeInclusive<Ms> = 20..=u32::MAX as Ms;

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Settings {
    pub machine: cluster::Config,
    pub source: Option<IpAddr>,
    /// `cluster-link-sendbuf-limit`; 0 for none.
    pub most_waiting: usize,
    /// The maximum message size: a PUBLISH with two of the longest arguments, or gossip about the most nodes.
    pub longest_message: usize,
}

impl Settings {
    pub fn of(config: &Config) -> Settings {
        let announced = |port: u16, real: u16| if port == 0 { real } else { port };
        let time = |ms: Ms| ms.clamp(*TIMES_MS.start(), *TIMES_MS.end());
        let machine = cluster::Config {
            node_timeout_ms: time(config.cluster_node_timeout_ms),
            ping_interval_ms: Some(config.cluster_ping_interval_ms).filter(|ms| *ms > 0).map(time),
            replica_validity_factor: config.cluster_replica_validity_factor.into(),
            replica_ping_period_ms: Ms::from(config.repl_ping_replica_period_secs) * 1000,
            migration_barrier: config.cluster_migration_barrier as usize,
            allow_replica_migration: config.cluster_allow_replica_migration,
            replica_no_failover: config.cluster_replica_no_failover,
            require_full_coverage: config.cluster_require_full_coverage,
            replica_priority: config.cluster_replica_priority,
            seeds: config.seed_places(),
            tls: false,
            announce_ip: config.cluster_announce_ip.as_str().into(),
            tcp_port: announced(config.cluster_announce_port, config.port),
            tls_port: config.cluster_announce_tls_port,
            bus_port: announced(config.cluster_announce_bus_port, bus_port(config).unwrap_or_default()),
            hostname: config.cluster_announce_hostname.as_str().into(),
            nodename: config.cluster_announce_human_nodename.as_str().into(),
        };
        Settings {
            machine,
            source: config.bind_source_addr,
            most_waiting: config.cluster_link_sendbuf_limit as usize,
            longest_message: (config.proto_max_bulk_len as usize + HEADER_LEN).saturating_mul(2),
        }
    }
}

/// The port that the bus listens on.
pub(super) fn bus_port(config: &Config) -> Result<u16, &'static str> {
    match (config.port, config.cluster_port) {
        (0, _) => Err("Cluster mode needs a TCP port for clients and replicas: set 'port'."),
        (port, 0) => port.checked_add(BUS_PORT_OFFSET).ok_or(
            "Redis port number too high. The cluster bus listens 10000 above it: set 'port' to 55535 or less, or set 'cluster-port'.",
        ),
        (_, port) => Ok(port),
    }
}
