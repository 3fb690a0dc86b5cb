//! The directives of cluster mode, as the state machine and the bus's connections need them.

use std::net::IpAddr;

use redoubt_cluster as cluster;
use redoubt_cluster::Ms;
use redoubt_cluster::admission::Password;
use redoubt_cluster::codec::HEADER_LEN;
use redoubt_engine::config::Config;
use redoubt_net::listen::Takes;

/// The bounds on timer durations: shorter ones would spin, and multiples of longer ones would overflow.
const TIMES_MS: std::ops::RangeInclusive<Ms> = 20..=u32::MAX as Ms;

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Settings {
    pub machine: cluster::Config,
    /// The kinds of link that other nodes may open.
    pub takes: Takes,
    pub source: Option<IpAddr>,
    /// The value of `cluster-link-sendbuf-limit`; 0 for no limit.
    pub most_waiting: usize,
    /// The maximum message size: a PUBLISH with two of the longest arguments, or gossip about the most nodes.
    pub longest_message: usize,
}

impl Settings {
    /// Whether another node may open a link with TLS, or without, as `is_tls` says.
    pub fn allows(&self, is_tls: bool) -> bool {
        self.takes != if is_tls { Takes::Plain } else { Takes::Tls }
    }

    pub fn of(config: &Config) -> Settings {
        let announced = |port: u16, real: u16| if port == 0 { real } else { port };
        let time = |ms: Ms| ms.clamp(*TIMES_MS.start(), *TIMES_MS.end());
        let machine = cluster::Config {
            node_timeout_ms: time(config.cluster_node_timeout_ms),
            down_on_refused_ms: config.cluster_down_on_refused_ms.map(Ms::from),
            down_on_silent_host_ms: config.cluster_down_on_silent_host_ms.into(),
            ping_interval_ms: Some(config.cluster_ping_interval_ms).filter(|ms| *ms > 0).map(time),
            replica_validity_factor: config.cluster_replica_validity_factor.into(),
            replica_ping_period_ms: Ms::from(config.repl_ping_replica_period_secs) * 1000,
            migration_barrier: config.cluster_migration_barrier as usize,
            allow_replica_migration: config.cluster_allow_replica_migration,
            replica_no_failover: config.cluster_replica_no_failover,
            require_full_coverage: config.cluster_require_full_coverage,
            replica_priority: config.cluster_replica_priority,
            failover_paused_until_ms: config
                .cluster_failover_paused_until_secs
                .map_or(0, |secs| u64::from(secs) * 1000),
            recover_after_power_cut: config.recover_after_power_cut,
            seeds: config.seed_places(),
            tls: config.tls_cluster,
            tls_replication: config.tls_replication,
            announce_ip: config.cluster_announce_ip.as_str().into(),
            tcp_port: announced(config.cluster_announce_port, config.port),
            tls_port: announced(config.cluster_announce_tls_port, config.tls_port),
            bus_port: announced(config.cluster_announce_bus_port, config.bus_port().unwrap_or_default()),
            hostname: config.cluster_announce_hostname.as_str().into(),
            nodename: config.cluster_announce_human_nodename.as_str().into(),
            zone: config.availability_zone.as_str().into(),
            passwords: passwords(config),
        };
        Settings {
            machine,
            takes: takes(config),
            source: config.bind_source_addr,
            most_waiting: config.cluster_link_sendbuf_limit as usize,
            longest_message: (config.proto_max_bulk_len as usize + HEADER_LEN).saturating_mul(2),
        }
    }
}

/// The passwords that the nodes prove to each other. A name that only their certificates have is the better proof.
pub(super) fn passwords(config: &Config) -> Vec<Password> {
    if takes(config) == Takes::Tls && !config.tls_expected_peer_name.is_empty() {
        return Vec::new();
    }
    Vec::from_iter(
        config.masterauth.iter().chain(&config.requirepass).map(|secret| Password(secret.0.clone())),
    )
}

/// The kinds of link that the bus takes. Nodes that differ in `tls-cluster` read the two client ports of a message in opposite order,
/// so they may talk only while both ports are the same.
pub(super) fn takes(config: &Config) -> Takes {
    match (config.port == config.tls_port, config.tls_cluster) {
        (true, _) => Takes::Both,
        (false, true) => Takes::Tls,
        (false, false) => Takes::Plain,
    }
}
