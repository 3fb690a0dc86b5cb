//! Every kind of finding. The manual's tables are made from these lists, and a debug build reports no finding that they lack.

use super::Gravity::{self, Degraded, Outage, Risk};

/// The name, the severities that it can have, and its meaning.
type Kind = (&'static str, &'static [Gravity], &'static str);

pub(super) fn is_listed(name: &str, gravity: Gravity) -> bool {
    all().any(|(listed, gravities, _)| *listed == name && gravities.contains(&gravity))
}

fn all() -> impl Iterator<Item = &'static Kind> {
    [IN_BOTH_MODES, UNDER_SENTINELS, IN_A_CLUSTER].into_iter().flatten()
}

#[rustfmt::skip]
const IN_BOTH_MODES: &[Kind] = &[
    ("master-down", &[Outage], "A master does not answer."),
    ("master-hidden", &[Degraded], "A master does not answer `redoubtctl`, but a replica still gets its stream. So it is not known whether clients are served."),
    ("member-down", &[Degraded], "A replica or a Sentinel does not answer."),
    ("members-apart", &[Degraded], "Members that a failover needs are running, but cannot reach each other."),
    ("login-refused", &[Outage, Degraded], "A member's state is unknown, because it refuses the login of `redoubtctl`."),
    ("loading", &[Outage, Degraded], "A node is loading its data."),
    ("master-refuses", &[Outage], "A master refuses writes, for example because it reaches too few replicas or [voters](concepts.md#glossary)."),
    ("node-sick", &[Outage, Degraded], "A node runs, but [its disk is unusable or its worker threads are stuck](in-sync.md#a-sick-node)."),
    ("disk-fails", &[Outage, Degraded], "A snapshot, the append-only file or a Sentinel's file cannot be written."),
    ("files-damaged", &[Risk], "A member has [found its files damaged](troubleshooting.md#a-disk-may-need-replacing), so its disk may need replacing."),
    ("memory-full", &[Outage], "A master that cannot evict is over its `maxmemory`."),
    ("memory-near-limit", &[Risk], "A master that cannot evict is at 90% of `maxmemory`."),
    ("client-reads-slowly", &[Risk], "A client has 64 MiB of replies that it has not read. They take the node's memory."),
    ("clients-near-limit", &[Outage, Risk], "A member has reached 90% of `maxclients`. At 100% on a master, this is an outage."),
    ("certificate-expires", &[Degraded, Risk], "A certificate has expired, or has less than 30 days left."),
    ("certificate-lacks-address", &[Risk], "A member's certificate does not list its address or the virtual IP."),
    ("certificate-unusable", &[Degraded], "A member has failed to read its changed certificate files."),
    ("data-set-aside", &[Risk], "A node has discarded data, for example to resynchronise, and [keeps a copy in a file](last-copy.md#what-is-replaced-is-set-aside)."),
    ("aside-waits", &[Degraded], "A node [waits for room on its disk](last-copy.md#when-the-disk-has-no-room), to keep data that it has to discard."),
    ("replica-detached", &[Degraded], "A replica has no link to its master."),
    ("replica-copies", &[Degraded], "A replica is in a full synchronisation."),
    ("replica-holds-back", &[Degraded], "A replica [refuses to resynchronise](last-copy.md), since it may have the last copy of the data."),
    ("replica-lags", &[Degraded], "A replica has acknowledged nothing for five seconds, or is 256 MiB behind."),
    ("replica-differs", &[Risk], "A replica's data [might differ](last-copy.md#a-replica-that-may-differ) from its master's."),
    ("second-master", &[Degraded], "A node that should be a replica accepts writes."),
    ("master-replaced", &[Degraded], "A former master has not yet learnt that it was replaced."),
    ("second-deployment", &[Degraded], "An address in `redoubtctl.conf` answers, but belongs to another deployment."),
    ("switchover-unfinished", &[Risk], "An interrupted [switchover](maintenance.md#move-the-master) has left `target-sync-replicas` higher than you set it."),
    ("archive-silent", &[Risk], "No [archiver](backups.md) has reported to a master for 30 s."),
    ("archive-behind", &[Risk], "The archive lacks more than the last two minutes of a master."),
    ("archive-failing", &[Risk], "An archiver cannot use its store, is late, or has found a damaged object, a lost one, or a second deployment there."),
    ("archive-unpruned", &[Risk], "An archiver [cannot delete](archive-stores.md#buckets-that-forbid-deleting) old objects."),
    ("archive-gap", &[Risk], "The archive has a gap that ended less than a day ago."),
    ("backup-old", &[Risk], "The last backup is older than the limit set with [`backup --max-age`](backups.md#every-night)."),
    ("restore-unfinished", &[Degraded], "A restore was interrupted."),
    ("move-unfinished", &[Degraded, Risk], "A `redoubtctl move` into this deployment has not ended. It is degraded if no `move` is running."),
    ("move-partial", &[Degraded], "A move was [abandoned](migrating.md#while-the-move-runs) before its copy was whole, and nobody has accepted that."),
    ("moved-away", &[Risk], "The [cut-over](migrating.md#the-cut-over) of a move has made this deployment refuse writes."),
    ("set-blocked", &[Degraded], "An [in-sync set](in-sync.md) cannot be formed or changed."),
    ("set-changes", &[Degraded], "A change of the in-sync set is under way."),
    ("set-incomplete", &[Degraded, Risk], "The in-sync set has fewer replicas than `target-sync-replicas`."),
    ("masterauth-wrong", &[Risk], "One node's `masterauth` would be refused by another node of its shard."),
    ("right-missing", &[Risk], "The ACL user that replicas or Sentinels log in as lacks a right that a failover needs."),
    ("settings-differ", &[Risk], "Nodes differ in a directive that affects clients or persistence."),
    ("user-missing", &[Risk], "An ACL user exists on only some members."),
    ("users-differ", &[Risk], "A user's rules or passwords differ between members."),
    ("config-differs", &[Risk], "A setting was changed at run time, and differs from the member's [read-only configuration file](configuration.md#files-that-are-only-read)."),
    ("config-awaits-restart", &[Risk], "A changed directive takes effect only after a restart."),
    ("config-awaits-master", &[Risk], "A directive changed on a replica takes effect only once that replica is promoted."),
    ("config-refused", &[Risk], "A member could not apply its configuration at the last reload."),
    ("versions-differ", &[Risk], "Members run different versions."),
    ("clocks-differ", &[Risk], "Clocks are more than 10 s apart, so a failover would make keys expire early or late."),
    ("replica-chained", &[Risk], "A replica follows another replica. If you intend that, give the chained replica `replica-priority 0`."),
    ("failover-paused", &[Risk], "Automatic failover is [paused](maintenance.md#pause-automatic-failover)."),
    ("host-drained", &[Risk], "A host is [drained](maintenance.md#take-a-host-out)."),
    ("not-checked", &[Risk], "Some checks were skipped, for example because your ACL user is not allowed to run CONFIG GET or ACL LIST."),
    ("host-stops-service", &[Risk], "The loss of one host would stop service."),
    ("host-costs-data", &[Risk], "The loss of one host would lose data."),
    ("zone-stops-service", &[Risk], "The loss of one zone would stop service."),
    ("zone-costs-data", &[Risk], "The loss of one zone would lose data."),
    ("zones-need-set", &[Risk], "A master has `min-sync-zones 2`, but its replies wait for no in-sync set."),
    ("standby-missing", &[Risk], "A master has `serving-site`, but no replica at [another site](standby.md)."),
    ("standby-lags", &[Risk], "A node that stands by is more than 10 s behind."),
    ("site-switch-unfinished", &[Risk], "A master is not at the site that is to serve."),
];

#[rustfmt::skip]
const UNDER_SENTINELS: &[Kind] = &[
    ("no-sentinel", &[Degraded], "No Sentinel was found."),
    ("no-quorum", &[Degraded], "Fewer Sentinels answer than a failover needs."),
    ("failover-runs", &[Degraded], "A failover is running."),
    ("sentinels-disagree", &[Degraded], "Sentinels report different masters."),
    ("sentinel-cut-off", &[Degraded], "A Sentinel cannot reach a running member."),
    ("sentinel-misses-member", &[Degraded], "A Sentinel has not discovered a running member."),
    ("sentinel-id-shared", &[Degraded], "Two Sentinels have the same id, because they were started from copies of one file."),
    ("sentinel-pass-wrong", &[Risk], "A Sentinel's password would be refused the next time it connects to another Sentinel."),
    ("sentinel-tilt", &[Degraded], "A Sentinel is in TILT mode after a stall."),
    ("sentinel-settings-differ", &[Risk], "The Sentinels differ in quorum, timeouts or virtual IPs."),
    ("agent-missing", &[Risk], "A host's [agent for the virtual IP](virtual-ip.md) is not running, or is not connected to all Sentinels."),
    ("agent-unable", &[Risk], "A host's agent could not take the virtual IP: for example, its interface is missing, is the wrong one or has no carrier, or it is in maintenance."),
    ("virtual-ip-unbound", &[Risk], "A node does not listen at the virtual IP, or has another port than the master."),
    ("virtual-ip-unproven", &[Risk], "A virtual IP is [routed](routed-networks.md), and no switchover has seen it move yet."),
    ("virtual-ip-astray", &[Outage], "The master's host does not hold a virtual IP, or the master does not answer there."),
];

#[rustfmt::skip]
const IN_A_CLUSTER: &[Kind] = &[
    ("cluster-down", &[Outage], "Nodes answer CLUSTERDOWN."),
    ("slots-uncovered", &[Outage], "Slots have no owner."),
    ("migration-in-doubt", &[Outage], "A slot migration was interrupted in its last step, and commands for its slots are refused."),
    ("slots-open", &[Degraded], "Slots are moving key by key."),
    ("slots-disputed", &[Degraded], "Nodes disagree on the owners of slots."),
    ("node-cut-off", &[Degraded], "A node answers, but other nodes mark it as failed or do not list it."),
    ("set-ignored", &[Risk], "A shard with an in-sync set has a replica that cannot join the set, such as a redis-server."),
    ("set-missing", &[Risk], "Some shards have an in-sync set, and others have none."),
];

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn the_manual_lists_the_findings() {
        let row = |(name, gravities, meaning): &Kind| {
            let words = Vec::from_iter(gravities.iter().map(|gravity| format!("{gravity:?}").to_lowercase()));
            format!("| `{name}` | {} | {meaning} |", words.join(" or "))
        };
        for (title, kinds) in [
            ("name", IN_BOTH_MODES),
            ("only under Sentinels", UNDER_SENTINELS),
            ("only in a cluster", IN_A_CLUSTER),
        ] {
            let head = format!("| {title} | severity | what is wrong |");
            redoubt_manual::check_table("docs/monitoring.md", &head, kinds.iter().map(row));
        }
    }

    #[test]
    fn every_kind_has_a_rule() {
        let folder = fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/src/deployment/findings")).unwrap();
        let files = folder.map(|entry| entry.unwrap().path());
        let rules =
            files.filter(|file| file.is_file() && !file.ends_with("kinds.rs") && !file.ends_with("tests.rs"));
        let code: String = rules.map(|file| fs::read_to_string(file).unwrap()).collect();
        for (name, ..) in all() {
            assert!(code.contains(&format!("{name:?}")), "no rule reports {name}");
        }
    }
}
