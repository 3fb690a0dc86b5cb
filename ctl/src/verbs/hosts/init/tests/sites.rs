//! Hosts at two sites, of which one stands by.

use std::fs;

use super::zones::{made, value};
use super::{HOSTS, run};
use crate::folder::Folder;
use crate::folder::files::{AGENT, SENTINEL};

const NORTH: &str = "10.0.1.1=north 10.0.1.2=north 10.0.1.3=north";
const SOUTH: &str = "10.0.2.1=south 10.0.2.2=south 10.0.2.3=south";
const NODE: &str = "node-6379.conf";

#[test]
fn each_site_has_its_own_quorum_and_virtual_ip() {
    let ips = "--vip 10.0.1.100/24 --standby-vip 10.0.2.100/24";
    let (dir, _) = made(&format!("sentinel --serving-site north {ips} {SOUTH} {NORTH}"));
    run(dir.path(), "init --join @ --replaces 10.0.2.3 10.0.2.4=south").unwrap();
    let folder = Folder::read(dir.path()).unwrap();
    for (host, own, other) in [("10.0.1.2", "10.0.1.", "10.0.2."), ("10.0.2.4", "10.0.2.", "10.0.1.")] {
        assert_eq!(value(&folder, host, NODE, "serving-site").unwrap(), "north");
        assert_eq!(value(&folder, host, SENTINEL, "sentinel vip mymaster").unwrap(), format!("{own}100"));
        assert!(folder.hosts[host][SENTINEL].contains("sentinel monitor mymaster 10.0.1.1 6379 2\n"));
        let agent = &folder.hosts[host][AGENT];
        assert!(agent.contains(&format!("{own}100")) && !agent.contains(other), "{agent}");
    }
    assert!(
        fs::read_to_string(dir.path().join("application/urls.env")).unwrap().contains("@10.0.2.100:6379")
    );
}

#[test]
fn each_site_of_a_cluster_gets_all_replicas() {
    let (_dir, folder) =
        made(&format!("cluster --serving-site north --shards 4 --replicas 2 {NORTH} {SOUTH}"));
    let (nodes, replicas) = folder.blueprint.first_cluster();
    assert_eq!((nodes.len(), folder.blueprint.serving_nodes(), replicas), (24, 12, 2));
}

#[test]
fn a_later_standby_gives_the_present_hosts_their_site() {
    let (dir, _) = made("sentinel 10.0.1.1=a 10.0.1.2=b 10.0.1.3=c");
    run(dir.path(), &format!("init --join @ --serving-site north {SOUTH}")).unwrap();
    let folder = Folder::read(dir.path()).unwrap();
    for (host, zone) in [("10.0.1.2", "north/b"), ("10.0.2.2", "south")] {
        for file in [NODE, SENTINEL] {
            assert_eq!(value(&folder, host, file, "availability-zone").unwrap(), zone);
        }
        assert_eq!(value(&folder, host, NODE, "serving-site").unwrap(), "north");
    }
}

#[test]
fn sites_that_could_not_serve_by_themselves_are_refused() {
    for (words, why) in [
        (format!("north {HOSTS}"), "Write 10.0.0.1=SITE"),
        (format!("north {NORTH}"), "needs hosts at two sites"),
        (format!("nord {NORTH} {SOUTH}"), "one of which is nord"),
        (format!("north {NORTH} 10.0.2.1=south 10.0.2.2=south"), "Site south has to fail over by itself"),
        (format!("north --vip 10.0.1.100/24 {NORTH} {SOUTH}"), "--standby-vip"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let line = format!("init --memory 8gb --out @ --mode sentinel --serving-site {words}");
        let error = run(dir.path(), &line).unwrap_err();
        assert!(error.contains(why), "{words}: {error}");
    }
}
