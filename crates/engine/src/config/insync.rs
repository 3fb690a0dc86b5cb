//! The directives of the in-sync set, which have to fit together.

use redoubt_insync::{Settings, Site};
use redoubt_wire::directives::{ConfigError, Directive};

use super::Config;
use super::codec::Text;
use super::row::{Codec, ValueError};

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
    /// The in-sync set's directives as one value.
    pub fn insync(&self) -> Settings {
        Settings {
            target: self.target_sync_replicas,
            min: self.min_sync_replicas,
            max_unacknowledged_ms: self.max_unacknowledged_ms,
            serving: self.serving_site,
        }
    }

    /// Sets the in-sync set's directives to the values in its record.
    pub fn set_insync(&mut self, settings: Settings) {
        self.target_sync_replicas = settings.target;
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
