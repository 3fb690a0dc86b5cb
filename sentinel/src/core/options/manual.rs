//! The manual's table of the options that redis-sentinel lacks.

use redoubt_manual::check_table;

use super::{ROWS, row};

const OF_REDIS: &str = "deny-scripts-reconfig resolve-hostnames announce-hostnames announce-ip announce-port sentinel-user \
    sentinel-pass loglevel quorum down-after-milliseconds failover-timeout parallel-syncs notification-script \
    client-reconfig-script auth-pass auth-user master-reboot-down-after-period rename-command myid current-epoch monitor \
    config-epoch leader-epoch known-replica known-sentinel";

/// The number of our own options that the last release knows.
const RELEASED: usize = 14;

/// Redoubt's own options, each with its meaning. A new one goes to the end.
#[rustfmt::skip]
const OWN: &[[&str; 2]] = &[
    ["down-on-refused", "The master counts as down once its host has [refused connections](in-sync.md#a-crash-is-noticed-sooner) for that long. The default, `auto`, is 50 while replies wait for an in-sync set, and otherwise 0, which is off."],
    ["vip", "Names a [virtual IP](virtual-ip.md), so that the Sentinel never mistakes it for a member's own address."],
    ["insync-record", "The line in which the Sentinel saves its record of [an in-sync set](in-sync.md#under-sentinels) that is not automatic. Delete it only after you have turned the set off and stopped all Sentinels."],
    ["insync-id", "The Sentinel saves here the id that identifies it in records of the in-sync set. Delete this line together with `insync-record`."],
    ["strict-trust", "Other Sentinels have to [prove that they belong](security.md#strict-trust) to the deployment."],
    ["trust-secret", "The shared secret for `strict-trust`."],
    ["failover-paused-until", "The end time of a [pause of automatic failover](maintenance.md#pause-automatic-failover)."],
    ["recover-after-power-cut", "The Sentinels [restore service by themselves after a power cut](in-sync.md#after-a-power-cut). The default is `yes`."],
    ["node", "Lists a node, so that [its configuration needs no `replicaof`](#files-that-name-no-role)."],
    ["founders", "How many Sentinels must be connected before they choose a new deployment's first master."],
    ["password-only-user", "A client that sends this user's password [needs no user name](security.md#simple-applications)."],
    ["anonymous-user", "A client that has not logged in has this user's rights, with at most 10 words in a command, and about 100 subscriptions."],
    ["promote-any-replica", "Without an in-sync set, an empty or outdated replica is promoted if no better one is up. This suits only [a cache](hosts.md#a-cache)."],
    ["down-on-silent-host", "With an in-sync set, a node counts as down once [its host has answered nothing](dead-hosts.md) for that long, which is at least 100 ms. The default is 300, and 0 is off."],
];

#[test]
fn the_manual_lists_each_option_that_redis_lacks() {
    for name in ROWS.iter().map(|row| row.name) {
        let mut known = OF_REDIS.split(' ').chain(OWN.iter().map(|[name, ..]| *name));
        assert!(known.any(|known| known == name), "add {name} to OWN");
    }
    let line = |[name, meaning]: &[&str; 2]| {
        format!("| `{name} {}` | {meaning} |", row(name).expect(name).form.replace('|', "\\|"))
    };
    check_table("docs/configuration.md", "| `sentinel …` | meaning |", OWN.iter().map(line));
}

#[test]
fn the_way_back_names_each_option_that_the_last_release_lacks() {
    let page = include_str!("../../../../docs/upgrades.md");
    for [name, _] in &OWN[RELEASED..] {
        assert!(page.contains(&format!("`sentinel {name}`")), "{name}");
    }
}
