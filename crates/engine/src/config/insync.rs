//! The directives of the in-sync set, which have to fit together.

use redoubt_insync::{Settings, Site};
use redoubt_wire::directives::{ConfigError, Directive};

use super::codec::Text;
use super::row::{Codec, ValueError};
use super::{Config, MaxmemoryPolicy, RejoinGuard};

/// The codec of `serving-site`.
pub(super) struct SiteName;

impl Codec<Site> for SiteName {
    fn parse(&self, args: &[&[u8]]) -> Result<Site, ValueError> {
        let name: String = Text.parse(args)?;
        Site::parse(&name).ok_or_else(|| Site::RULE.into())
    }

    fn show(&self, value: &Site) -> Vec<u8> {
        Text.show(&value.to_string())
    }

    fn lines(&self, value: &Site) -> Vec<Vec<u8>> {
        Text.lines(&value.to_string())
    }
}

impl Config {
    /// The in-sync set's directives as one value. `auto` counts as 0 if another of them is stated.
    pub fn insync_directives(&self) -> Settings {
        let settings = Settings {
            target: self.target_sync_replicas.unwrap_or(0),
            min: self.min_sync_replicas,
            max_unacknowledged_ms: self.max_unacknowledged_ms,
            serving: self.serving_site,
            is_automatic: false,
        };
        if self.target_sync_replicas.is_none() && settings == Settings::default() {
            Settings::AUTO
        } else {
            settings
        }
    }

    /// The set that the node asks for. A cache takes no automatic one.
    pub fn insync(&self) -> Settings {
        let settings = self.insync_directives();
        if settings.is_automatic && self.is_cache() { Settings::default() } else { settings }
    }

    /// Whether the node may evict any key, and keeps none on disk.
    pub(crate) fn is_cache(&self) -> bool {
        use MaxmemoryPolicy::{AllkeysLfu, AllkeysLru, AllkeysRandom};
        matches!(self.maxmemory_policy, AllkeysLru | AllkeysLfu | AllkeysRandom)
            && self.save.is_empty()
            && !self.appendonly
    }

    /// Whether `master-rejoin-guard` is on for a node that a redoubt-sentinel has watched, or not.
    pub fn guards_rejoin(&self, is_watched: bool) -> bool {
        match self.master_rejoin_guard {
            RejoinGuard::Auto => is_watched && !self.is_cache() && !self.cluster_enabled,
            stated => stated == RejoinGuard::Yes,
        }
    }

    /// Whether this node as a replica changes its data by itself: it is writable, or evicts keys.
    pub fn changes_own_copy(&self) -> bool {
        !self.replica_read_only || (!self.replica_ignore_maxmemory && self.maxmemory > 0)
    }

    /// The node's rank among the replicas of a set, lowest first; 0 if it may not join.
    pub(crate) fn priority_in_set(&self) -> u32 {
        match self.cluster_enabled {
            _ if self.changes_own_copy() => 0,
            true if self.cluster_replica_no_failover => 0,
            true => redoubt_insync::USUAL_PRIORITY,
            false => self.replica_priority,
        }
    }

    /// Sets the in-sync set's directives to the values in its record.
    pub fn set_insync(&mut self, settings: Settings) {
        self.target_sync_replicas = (!settings.is_automatic).then_some(settings.target);
        self.min_sync_replicas = settings.min;
        self.max_unacknowledged_ms = settings.max_unacknowledged_ms;
        self.serving_site = settings.serving;
    }

    /// The in-sync directive that conflicts with the others, and why.
    pub fn insync_misfit(&self) -> Option<(&'static str, &'static str)> {
        let settings = self.insync();
        if settings.serving.is_named() && !settings.is_on() {
            let why = "serving-site needs an in-sync set: give target-sync-replicas 1, or first set serving-site to \"\"";
            return Some(("serving-site", why));
        }
        let why = "min-sync-replicas is above target-sync-replicas, so no write would be taken: change both together";
        (settings.min > settings.replicas()).then_some(("min-sync-replicas", why))
    }

    /// Refuses the one of `directives` that conflicts with the other in-sync directives.
    pub fn check_insync(&self, directives: &[Directive]) -> Result<(), ConfigError> {
        let blame =
            |(name, why): (&str, &str)| Some(directives.iter().rfind(|line| line.name == name)?.error(why));
        self.insync_misfit().and_then(blame).map_or(Ok(()), Err)
    }
}
