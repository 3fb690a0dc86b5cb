//! Hosts in zones.

use std::fs;

use super::{HOSTS, run};
use crate::folder::Folder;
use crate::folder::files::{self, BLUEPRINT, SENTINEL};

const TWO_AND_TWO: &str = "10.0.1.1=a 10.0.1.2=a 10.0.2.1=b 10.0.2.2=b";
const NODE: &str = "node-6379.conf";

pub(super) fn made(words: &str) -> (tempfile::TempDir, Folder) {
    let dir = tempfile::tempdir().unwrap();
    run(dir.path(), &format!("init --memory 8gb --out @ --mode {words}")).unwrap();
    let folder = Folder::read(dir.path()).unwrap();
    (dir, folder)
}

pub(super) fn value(folder: &Folder, host: &str, file: &str, key: &str) -> Option<String> {
    files::settings(&folder.hosts[host], file).value(key)
}

#[test]
fn each_member_gets_its_zone_and_a_later_host_its_own() {
    let (dir, _) = made(&format!("sentinel --min-sync-zones 2 {TWO_AND_TWO} --witness 10.0.3.1=c"));
    assert!(run(dir.path(), "init --join @ 10.0.3.2").unwrap_err().contains("Write 10.0.3.2=ZONE"));
    run(dir.path(), "init --join @ 10.0.3.2=c").unwrap();
    let folder = Folder::read(dir.path()).unwrap();
    for (host, file, zone) in [("10.0.1.2", NODE, "a"), ("10.0.3.1", SENTINEL, "c"), ("10.0.3.2", NODE, "c")]
    {
        assert_eq!(value(&folder, host, file, "availability-zone").as_deref(), Some(zone));
    }
    for host in ["10.0.1.1", "10.0.3.2"] {
        assert_eq!(value(&folder, host, NODE, "min-sync-zones").as_deref(), Some("2"));
        assert_eq!(
            value(&folder, host, SENTINEL, "sentinel down-on-silent-host mymaster").as_deref(),
            Some("800")
        );
    }
    // The release before refuses a field that it does not know.
    assert!(!fs::read_to_string(dir.path().join(BLUEPRINT)).unwrap().contains("zone"));
}

#[test]
fn the_first_host_in_another_zone_keeps_its_zone() {
    let (dir, _) = made("sentinel 10.0.1.1=a 10.0.1.2=a 10.0.1.3=a");
    run(dir.path(), "init --join @ 10.0.2.1=b").unwrap();
    assert_eq!(Folder::read(dir.path()).unwrap().blueprint.zones["10.0.2.1"], "b");
}

#[test]
fn the_zones_take_turns_at_the_hosts_with_fewer_nodes() {
    let (_dir, folder) =
        made(&format!("cluster --shards 3 --replicas 2 {TWO_AND_TWO} 10.0.3.1=c 10.0.3.2=c"));
    let nodes = folder.blueprint.hosts.iter().map(|host| folder.blueprint.ports_of(host).len());
    assert_eq!(Vec::from_iter(nodes), [2, 1, 2, 1, 2, 1]);
}

#[test]
fn zones_whose_loss_would_do_harm_are_named() {
    for (words, warning) in [
        (format!("sentinel {TWO_AND_TWO} --witness 10.0.3.1=c"), ""),
        (format!("cluster {TWO_AND_TWO} 10.0.3.1=c"), ""),
        (format!("sentinel {HOSTS}"), ""),
        (format!("sentinel {TWO_AND_TWO} --witness 10.0.2.3=b"), "zone b would stop service"),
        ("sentinel 10.0.1.1=a 10.0.1.2=a --witness 10.0.2.1=b".into(), "zone a would cost data"),
        (format!("cluster {TWO_AND_TWO}"), "voters in three"),
        (format!("cluster {TWO_AND_TWO} 10.0.1.3=a 10.0.1.4=a 10.0.3.1=c"), "zone a would cost data"),
    ] {
        let found = made(&format!("{words} --min-sync-zones 1")).1.blueprint.zone_warnings().join("\n");
        assert!(found.contains(warning) && found.is_empty() == warning.is_empty(), "{words}: {found}");
    }
}

#[test]
fn zones_that_are_incomplete_or_unfit_are_refused() {
    for (hosts, why) in [
        (format!("{TWO_AND_TWO} --witness 10.0.3.1"), "Write 10.0.3.1=ZONE"),
        (format!("{TWO_AND_TWO} 10.0.3.1="), "a zone takes letters"),
        (format!("{TWO_AND_TWO} 10.0.3.1=c --witness 10.0.3.1=d"), "in the zones c and d"),
        (format!("{TWO_AND_TWO} --witness 10.0.3.1=c"), "Choose what a master does"),
        (format!("--min-sync-zones 2 {HOSTS}"), "needs hosts with data in two zones"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let said =
            run(dir.path(), &format!("init --memory 8gb --out @ --mode sentinel {hosts}")).unwrap_err();
        assert!(said.contains(why), "{hosts}: {said}");
    }
}

#[test]
fn each_write_is_in_two_zones_if_each_shard_is_in_three_and_two_zones_need_a_choice() {
    const THREE: &str = "10.0.1.1=a 10.0.2.1=b 10.0.3.1=c";
    for (words, expected) in [
        (format!("sentinel {THREE}"), Some("2")),
        (format!("cluster {THREE}"), Some("2")),
        (format!("cluster --one-shard {THREE}"), Some("2")),
        (format!("cluster --shards 3 {TWO_AND_TWO} 10.0.3.1=c 10.0.3.2=c"), Some("2")),
        (format!("sentinel --min-sync-zones 1 {THREE}"), None),
        (format!("sentinel --cache {THREE}"), None),
        (format!("sentinel --no-in-sync {TWO_AND_TWO}"), None),
    ] {
        let (_dir, folder) = made(&words);
        assert_eq!(value(&folder, "10.0.1.1", NODE, "min-sync-zones").as_deref(), expected, "{words}");
        assert!(expected.is_none() || folder.blueprint.zone_warnings().is_empty(), "{words}");
    }
    for words in [
        format!("cluster {TWO_AND_TWO}"),
        format!("cluster --replicas 1 {THREE}"),
        format!("cluster {TWO_AND_TWO} 10.0.3.1=c"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let said = run(dir.path(), &format!("init --memory 8gb --out @ --mode {words}")).unwrap_err();
        assert!(said.contains("With --min-sync-zones 1"), "{words}: {said}");
    }
}
