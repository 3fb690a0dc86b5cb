//! A node's directives, and the speed of its machine. The default is what `redoubtctl init` writes, without the set.

use redoubt_insync::{Settings, Site};
use redoubt_replication::feed::FeedConfig;
use redoubt_replication::link::LinkConfig;
use redoubt_simkit::time::{MS, Us};

/// The files in which a node keeps its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Persistence {
    /// A snapshot, whenever the world has the node [save](crate::Node::save).
    Snapshots,
    /// An append-only file with `appendfsync everysec`, and a mark.
    EverySecond,
    /// An append-only file with `appendfsync always`.
    Always,
}

/// The configuration of a node.
#[derive(Clone, Debug)]
pub struct Config {
    /// The host and port that the node announces.
    pub address: (String, u16),
    /// `replicaof`, as the node's file has it.
    pub master: Option<(String, u16)>,
    /// The directives of the in-sync set.
    pub insync: Settings,
    /// The directives of replication. `two_channels` and `timeout_ms` also apply to the link to a master.
    pub feed: FeedConfig,
    pub persistence: Persistence,
    /// `sync-when-alone`.
    pub syncs_alone: bool,
    /// `master-rejoin-guard`.
    pub rejoin_guard: bool,
    /// `availability-zone`.
    pub zone: String,
    /// `min-sync-zones`.
    pub min_zones: u32,
    /// `replica-priority`.
    pub priority: u32,
    /// The capabilities of replication that the node neither offers nor serves, as if it were another program.
    pub lacks: &'static [&'static str],
    /// The longest time of a sync, and of a write of a small file.
    pub write: Us,
    /// The longest time in which a snapshot is made, or loaded.
    pub load: Us,
    pub member_mistake: Option<redoubt_insync::Mistake>,
    pub replication_mistake: Option<redoubt_replication::mistakes::Mistake>,
}

impl Default for Config {
    fn default() -> Config {
        Config {
            address: Default::default(),
            master: None,
            insync: Settings::default(),
            feed: FeedConfig { diskless_sync_delay_ms: 0, ..FeedConfig::default() },
            persistence: Persistence::Always,
            syncs_alone: true,
            rejoin_guard: false,
            zone: String::new(),
            min_zones: 1,
            priority: 100,
            lacks: &[],
            write: 5 * MS,
            load: 30 * MS,
            member_mistake: None,
            replication_mistake: None,
        }
    }
}

impl Config {
    /// This configuration for a redis-server, which has no set and no guard, introduces itself to nobody, and copies any master.
    #[must_use]
    pub fn of_redis(self) -> Config {
        Config {
            insync: Settings::default(),
            feed: FeedConfig { hold_timeout_ms: 0, ..self.feed },
            rejoin_guard: false,
            lacks: &["insync", "introduction", "dual-channel"],
            ..self
        }
    }

    /// Whether the node stands for a redis-server.
    pub fn is_redis(&self) -> bool {
        self.lacks.contains(&"introduction")
    }

    pub(crate) fn link(&self, (host, port): (String, u16)) -> LinkConfig {
        LinkConfig {
            host,
            port,
            site: Site::of_zone(&self.zone),
            listening_port: self.address.1,
            announce_ip: Some(self.address.0.clone()),
            timeout_ms: self.feed.timeout_ms,
            two_channels: self.feed.two_channels,
            ahead_bytes: u64::MAX,
            ..LinkConfig::default()
        }
    }
}
