//! The dangers of new values of directives to a running deployment. `config set` and `deploy` both ask here.

use std::collections::BTreeSet;

use redoubt_admin::deployment::{Deployment, Node};
use redoubt_admin::link::Fields;
use redoubt_admin::terminal::Terminal;
use redoubt_wire::directives::memory;

use crate::folder::cache::is_cache;
use crate::table::size;

/// The directives of a node that are judged.
pub const JUDGED: [&str; 7] = [
    "maxmemory",
    "maxmemory-policy",
    "appendonly",
    "save",
    "cluster-node-timeout",
    "target-sync-replicas",
    "min-sync-zones",
];
const SHORTEST_TIMEOUT_MS: u64 = 500;

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Danger {
    /// The change costs keys or writes that the deployment has or takes now.
    Loss(String),
    Risk(String),
}

/// Warns of the dangers, and returns the losses among them that the operator has not allowed.
pub fn forbidden(out: &Terminal, dangers: BTreeSet<Danger>, allows_loss: bool) -> Vec<String> {
    let mut losses = Vec::new();
    for danger in dangers {
        match danger {
            Danger::Loss(text) if !allows_loss => losses.push(text),
            Danger::Loss(text) | Danger::Risk(text) => out.warn(text),
        }
    }
    losses
}

/// The dangers of giving a node these values, all at once.
pub fn of_node(deployment: &Deployment, node: &Node, new: &Fields) -> Vec<Danger> {
    let after = |name: &str| new.get(name).map_or(node.setting(name), String::as_str).to_lowercase();
    let changes = |name: &str| after(name) != node.setting(name);
    // A replica may take over at any time, and then has to hold what its master has.
    let master = deployment.master_of(node.shard);
    let holder = if master.member.answers() { master } else { node };
    let limit = memory(after("maxmemory").as_bytes()).unwrap_or(0);
    let mut all = Vec::from_iter(of_memory(node, holder, limit, &after("maxmemory-policy")));
    let keeps_nothing = after("appendonly") == "no" && after("save").is_empty();
    if keeps_nothing && (changes("appendonly") || changes("save")) {
        let text = "Nodes without an append-only file and without save points keep nothing on disk, and a restart of all \
                    loses the data. To keep snapshots, first run `redoubtctl config set save 3600 1 300 100`.";
        all.push(if holder.keys() > 0 { Danger::Loss(text.into()) } else { Danger::Risk(text.into()) });
    }
    if is_cache(|name| Some(node.setting(name).into())) && !is_cache(|name| Some(after(name))) {
        let remedy = if deployment.sentinels.is_empty() {
            "cluster-replica-validity-factor 10"
        } else {
            "promote-any-replica no"
        };
        all.push(Danger::Risk(format!(
            "After `init --cache`, even an empty replica takes over, and replaced data are not set aside. If the data matter now, also run `redoubtctl config set {remedy}` and `redoubtctl config set rdb-del-sync-files no`."
        )));
    }
    let ends_set = changes("target-sync-replicas") && after("target-sync-replicas") == "0";
    if ends_set {
        all.push(Danger::Risk(
            "With `target-sync-replicas 0`, a failover can lose acknowledged writes.".into(),
        ));
    }
    if ends_set && deployment.needs_sets_to_fail_over() {
        let text = "Without in-sync sets, a cluster of fewer than three shards cannot fail over by itself.";
        all.push(Danger::Risk(text.into()));
    }
    if changes("min-sync-zones") && after("min-sync-zones") == "2" {
        all.extend(of_two_zones(deployment, master));
    }
    all.extend(new.iter().filter_map(|(name, value)| of_timeout(name, value)));
    all
}

/// The danger of `min-sync-zones 2` to a master's shard.
fn of_two_zones(deployment: &Deployment, master: &Node) -> Option<Danger> {
    let answering = deployment.nodes_of(master.shard).filter(|node| node.member.answers());
    let zones = BTreeSet::from_iter(answering.map(|node| node.member.zone()));
    match zones.len() {
        count if count < 2 || zones.contains("") => Some(Danger::Loss(format!(
            "With `min-sync-zones 2`, {} may refuse all writes at once, since it needs a zone and a replica in another. First give \
             each node its `availability-zone`, and in a cluster run `redoubtctl cluster rebalance HOST:PORT --spread`.",
            master.member
        ))),
        2 => Some(Danger::Risk(
            "With `min-sync-zones 2`, the loss of a zone stops writes, unless each master has replicas in two other zones.".into(),
        )),
        _ => None,
    }
}

fn of_memory(node: &Node, holder: &Node, limit: u64, policy: &str) -> Option<Danger> {
    let reach = |policy: &str| ["volatile-", "allkeys-"].iter().position(|start| policy.starts_with(start));
    let evicts_more = reach(policy) > reach(node.setting("maxmemory-policy"));
    let used = used_bytes(holder);
    let uses = format!("{} uses {}. With a `maxmemory` of {}", holder.member, size(used), size(limit));
    if is_lower(limit, node.number("maxmemory")) && used > limit {
        Some(Danger::Loss(format!("{uses}, it will at once evict keys or refuse writes.")))
    } else if evicts_more && is_nearly_full(used, limit) {
        Some(Danger::Loss(format!("{uses} and the policy {policy}, it will begin to evict keys.")))
    } else if evicts_more && limit > 0 {
        Some(Danger::Risk(format!(
            "With the policy {policy}, a node that reaches its `maxmemory` deletes keys."
        )))
    } else {
        None
    }
}

/// The danger of a value for a directive of a node or an option of a Sentinel, if that is the time before a failover.
pub fn of_timeout(name: &str, value: &str) -> Option<Danger> {
    let is_timeout = matches!(name, "down-after-milliseconds" | "cluster-node-timeout");
    let is_short = value.parse().is_ok_and(|ms: u64| ms < SHORTEST_TIMEOUT_MS);
    (is_timeout && is_short).then(|| {
        Danger::Risk(format!("`{name}` is in milliseconds. With {value}, a short stall causes a failover."))
    })
}

/// The memory that counts against a node's `maxmemory`.
pub fn used_bytes(node: &Node) -> u64 {
    let info = &node.member.info;
    info.used_memory.unwrap_or(0).saturating_sub(info.mem_not_counted_for_evict)
}

/// Compares two values of `maxmemory`, where 0 is no limit.
pub fn is_lower(limit: u64, other: u64) -> bool {
    limit > 0 && (other == 0 || limit < other)
}

pub fn is_nearly_full(used: u64, limit: u64) -> bool {
    limit > 0 && used >= limit / 10 * 9
}
