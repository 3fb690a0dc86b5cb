//! The one definition of a cache, for the folder's files, for a member that starts, and for one that runs. No I/O.

use super::settings::Settings;

/// Whether a node may evict any key, keeps none on disk, and has no in-sync set. `value_of` looks a directive up, and
/// returns nothing for one that has its default.
pub fn is_cache(value_of: impl Fn(&str) -> Option<String>) -> bool {
    let word = |name| value_of(name).unwrap_or_default().to_lowercase();
    word("maxmemory-policy").starts_with("allkeys-")
        && value_of("save").is_some_and(|points| points.is_empty())
        && word("appendonly") != "yes"
        && matches!(&*word("target-sync-replicas"), "" | "0" | "auto")
}

impl Settings {
    /// Whether the node or the Sentinel with these settings belongs to a cache. A Sentinel does not know its nodes'
    /// settings, but only in a cache may it promote an empty replica.
    pub fn is_of_cache(&self) -> bool {
        let mut masters = self.iter().filter(|(key, _)| key.is_monitor()).peekable();
        if masters.peek().is_none() {
            return is_cache(|name| self.value(name));
        }
        masters.all(|(key, _)| self.is_on(&format!("sentinel promote-any-replica {}", key.subject)))
    }
}
