//! Hosts that differ, and the ways in for clients. `tests/booted/layouts.rs` deploys them.

use std::fs;

use tempfile::TempDir;

use super::{HOSTS, contents, init, run};
use crate::folder::files::{self, AGENT, SENTINEL};
use crate::folder::{Folder, adopt, certificates, virtual_ip};

const NODE: &str = "node-6379.conf";

struct Made(TempDir);

impl Made {
    fn with(flags: &str) -> Made {
        let made = Made(tempfile::tempdir().unwrap());
        made.run(&format!("init --mode {flags} --memory 8gb --out @ {HOSTS}"));
        made
    }

    fn run(&self, words: &str) {
        run(self.0.path(), words).unwrap();
    }

    fn refuses(&self, words: &str, why: &str) {
        let (before, said) = (contents(self.0.path()), run(self.0.path(), words).unwrap_err());
        assert!(said.contains(why) && contents(self.0.path()) == before, "{words}: {said}");
    }

    fn folder(&self) -> Folder {
        Folder::read(self.0.path()).unwrap()
    }

    fn text(&self, name: &str) -> String {
        fs::read_to_string(self.0.path().join(name)).unwrap()
    }

    /// Replaces a text in these files of all hosts.
    fn edit(&self, names: &[&str], from: &str, to: &str) {
        for (path, text) in contents(self.0.path()) {
            if names.iter().any(|name| path.ends_with(name)) {
                fs::write(path, text.replace(from, to)).unwrap();
            }
        }
    }

    fn certificates_with(&self, name: &str) -> usize {
        self.folder().hosts.values().filter(|own| certificates::names_in(own).contains(name)).count()
    }

    fn faults(&self) -> String {
        let hosts = self.folder().hosts;
        hosts.values().flat_map(|own| virtual_ip::faults(own, hosts.values())).collect()
    }

    /// Requires that the hosts' files alone give the same hosts, nodes and files again.
    fn can_be_rebuilt(&self) {
        let Folder { blueprint, hosts, path, .. } = self.folder();
        let mut named = blueprint.hosts.clone();
        named.iter_mut().for_each(|host| host.nodes = None);
        let mut rebuilt = Folder::new(&path, adopt::blueprint_of_all(named, &hosts).unwrap());
        rebuilt.adopt(&hosts).unwrap();
        assert!(rebuilt.blueprint.hosts == blueprint.hosts && rebuilt.hosts == hosts);
        assert_eq!(rebuilt.blueprint.first_cluster(), blueprint.first_cluster());
        assert!(rebuilt.changes().unwrap().keys().all(|name| name == files::BLUEPRINT));
    }
}

#[test]
fn a_witness_votes_and_has_no_node_also_when_hosts_come_and_go() {
    for flag in ["", " --no-in-sync"] {
        let made = Made::with(&format!("sentinel{flag} --witness 10.0.0.1 --vip 10.0.1.100/24 --haproxy"));
        made.can_be_rebuilt();
        made.edit(&[NODE], "noeviction", "allkeys-lru");
        made.refuses("init --join @ --replaces 10.0.0.1 10.0.0.4", "write --witness");
        made.run("init --join @ --replaces 10.0.0.1 --witness 10.0.0.4");
        made.run("init --join @ --replaces 10.0.0.2 10.0.0.5");
        let witness = &made.folder().hosts["10.0.0.4"];
        assert!(
            witness.contains_key(SENTINEL) && !witness.contains_key(NODE) && !witness.contains_key(AGENT)
        );
        assert!(witness[SENTINEL].contains("monitor mymaster 10.0.0.3 6379 2\n"));
        assert!(!witness[SENTINEL].contains("10.0.0.4 6379"));
        let node = made.text("10.0.0.5/node-6379.conf");
        assert!(node.contains("\nmaxmemory-policy allkeys-lru"));
        assert_eq!(node.contains("\nmaster-rejoin-guard yes"), !flag.is_empty());
        for name in ["10.0.0.3/vip-hook.yaml", "application/urls.env"] {
            assert!(made.text(name).contains("10.0.0.4:26379"), "{name}");
        }
        let proxy = made.text("application/haproxy.cfg");
        assert!(
            proxy.contains("10.0.0.5:6379") && !proxy.contains("10.0.0.4") && !proxy.contains("10.0.0.2")
        );
        made.refuses("init --join @ --replaces 10.0.0.3 --witness 10.0.0.6", "a second host with the data");
        made.refuses(
            "init --join @ --replaces 10.0.0.3 --replaces 10.0.0.5 10.0.0.6 10.0.0.7",
            "No earlier host",
        );
    }
}

#[test]
fn shards_and_replicas_are_chosen_separately() {
    for (flags, nodes, replicas) in [
        ("--shards 9", &[6, 6, 6][..], 1),
        ("--shards 4 --port 7000", &[3, 3, 2], 1),
        ("--replicas 2", &[3, 3, 3], 2),
        ("--shards 2 10.0.0.0", &[1, 1, 1, 1], 1),
        ("--port 7000 --port 7001 --port 7002 --port 7003", &[4, 4, 4], 3),
    ] {
        let made = Made::with(&format!("cluster {flags}"));
        let folder = made.folder();
        assert_eq!(Vec::from_iter(folder.hosts.values().map(|own| files::ports_in(own).len())), nodes);
        let (all, chosen) = folder.blueprint.first_cluster();
        assert_eq!((all.len(), chosen), (nodes.iter().sum(), replicas), "{flags}");
        made.can_be_rebuilt();
    }
}

#[test]
fn each_node_has_its_threads_and_a_data_folder_of_its_own() {
    let made = Made::with("cluster --data-dir /data/redoubt/ --io-threads 4");
    made.run("init --join @ 10.0.0.4");
    for text in ["10.0.0.1", "10.0.0.4"].map(|host| made.text(&format!("{host}/node-6380.conf"))) {
        assert!(text.contains("\ndir /data/redoubt/node-6380\n") && text.contains("\nio-threads 4\n"));
    }
}

#[test]
fn stored_blueprints_open_whole_and_gain_no_field() {
    for text in [
        include_str!("../../../../../tests/stored/00a8efa/deployment.json"),
        include_str!("../../../../../tests/stored/layouts/witness.json"),
        include_str!("../../../../../tests/stored/layouts/shards.json"),
    ] {
        let again =
            files::stored(&serde_json::from_str::<crate::folder::blueprint::Blueprint>(text).unwrap())
                .unwrap();
        assert_eq!(again.parse::<serde_json::Value>().unwrap(), text.parse::<serde_json::Value>().unwrap());
    }
}

#[test]
fn certificates_keep_their_names_until_these_are_dropped() {
    let made = Made::with("sentinel --dns-name One.example.,fd00::9");
    made.run("cert renew @ --dns-name *.two.example");
    made.run("init --change @ --dns-name three.example");
    made.run("cert renew @ --new-authority");
    made.run("init --join @ 10.0.0.4");
    for name in ["one.example", "fd00::9", "*.two.example", "three.example"] {
        assert_eq!(made.certificates_with(name), 4, "{name}");
    }
    made.run("cert renew @ --drop-name one.example");
    assert_eq!(["one.example", "10.0.0.1"].map(|name| made.certificates_with(name)), [0, 1]);
    made.refuses("cert renew @ --drop-name one.example", "name only");
    made.refuses("cert renew @ --drop-name 10.0.0.2", "uses that name");
}

#[test]
fn an_authority_that_has_expired_signs_nothing() {
    let made = Made::with("sentinel");
    let end = std::time::UNIX_EPOCH + std::time::Duration::from_secs(1_000_000_000);
    let expired = crate::folder::new_authority().unwrap().issue_until("ca", &[], end).unwrap();
    fs::write(made.0.path().join("ca.crt"), expired.certificate).unwrap();
    fs::write(made.0.path().join("ca.key"), expired.key).unwrap();
    for words in ["init --join @ 10.0.0.4", "cert renew @", "init --change @ --vip 10.0.0.100"] {
        made.refuses(words, "expired on 2001-09-09");
    }
    made.run("cert renew --new-authority @");
    made.run("init --join @ 10.0.0.4");
}

#[test]
fn a_way_in_that_comes_later_gives_the_settings_of_one_that_was_there_at_first() {
    for flags in ["", " --no-tls --no-passwords", " --witness 10.0.0.3"] {
        let made = Made::with(&format!("sentinel{flags}"));
        for change in [
            "--vip 10.0.0.100/24",
            "--vip 10.0.0.101 --interface bond0",
            "--vip fd00::9 --interface auto --haproxy",
        ] {
            made.run(&format!("init --change @ {change}"));
            let folder = made.folder();
            for host in &folder.blueprint.hosts {
                let (own, fresh) = (
                    &folder.hosts[&host.name],
                    crate::folder::texts::of_host(&folder.blueprint, host, false),
                );
                for name in fresh.keys() {
                    assert_eq!(
                        files::settings(own, name).differences(&files::settings(&fresh, name)),
                        [].into()
                    );
                }
                let yaml = |text: &String| serde_yaml::from_str::<serde_json::Value>(text).unwrap();
                assert_eq!(own.get(AGENT).map(yaml), fresh.get(AGENT).map(yaml));
            }
            assert_eq!(made.text("10.0.0.1/vip-hook.yaml").contains("interface"), change.contains("bond0"));
            assert_eq!(made.faults(), "");
            let before = contents(made.0.path());
            made.run(&format!("init --change @ {change}"));
            assert!(contents(made.0.path()) == before, "{change} has changed something twice");
        }
        assert!(made.text("application/urls.env").contains("[fd00::9]:6379"));
        made.refuses("init --change @ --vip 10.0.0.2", "cannot move");
        made.refuses("init --change @ --haproxy --no-tls", "cannot be used with");
        assert!(init(made.0.path(), "--change @").is_err());
    }
}

#[test]
fn a_virtual_ip_that_is_edited_has_to_reach_all_files_and_the_certificates() {
    let made = Made::with("sentinel --vip 10.0.0.100/24");
    for (edited, lacking) in [(AGENT, "`bind`"), (NODE, "`sentinel vip`"), (SENTINEL, "tls/host.crt")] {
        made.edit(&[edited], "10.0.0.100", "10.0.0.101");
        assert!(made.faults().contains(&format!("10.0.0.101 in {lacking}")), "{}", made.faults());
    }
    made.run("cert renew @");
    assert!(made.text("application/urls.env").contains("10.0.0.101"));
    // The hosts get their certificates while clients still use the former address.
    assert_eq!(made.certificates_with("10.0.0.100"), 3);
    made.run("init --join @ 10.0.0.4");
    assert_eq!(made.faults(), "");
}

#[test]
fn a_further_host_gets_the_addresses_and_the_interface_that_all_agents_have() {
    let made = Made::with("sentinel --vip 10.0.0.100 --interface bond0");
    let both = "bond0\"\n      - address: \"10.0.1.100\"\n        interface: \"bond1";
    made.edit(&[AGENT], "bond0", both);
    made.edit(&[NODE], "-10.0.0.100", "-10.0.0.100 -10.0.1.100");
    made.edit(&[SENTINEL], "10.0.0.100\n", "10.0.0.100\nsentinel vip mymaster 10.0.1.100\n");
    made.run("cert renew @");
    made.run("init --join @ 10.0.0.4");
    assert!(made.text("10.0.0.4/vip-hook.yaml").contains(both));
    made.edit(&["10.0.0.2/vip-hook.yaml"], "bond0", "ens2");
    made.run("init --join @ 10.0.0.5");
    assert!(!made.text("10.0.0.5/vip-hook.yaml").contains("interface"));
    assert_eq!(made.faults(), "");
}

#[test]
fn three_hosts_remain_and_the_removal_of_one_that_has_left_changes_no_file() {
    let (made, third) = (Made::with("sentinel"), ["10.0.0.3".to_owned()]);
    assert!(made.folder().drop_hosts(&third).unwrap_err().contains("--replaces 10.0.0.3 NEW"));
    made.run("init --join @ --replaces 10.0.0.3 10.0.0.4");
    made.folder().retire(&made.folder().former_hosts()[0]).unwrap();
    let mut folder = made.folder();
    folder.drop_hosts(&third).unwrap();
    assert!(folder.changes().unwrap().is_empty());
}

#[test]
fn a_former_virtual_ip_leaves_the_certificates() {
    let made = Made::with("sentinel --vip 10.0.0.100");
    made.run("init --change @ --vip 10.0.0.101");
    made.run("cert renew @ --drop-name 10.0.0.100");
    assert_eq!(["10.0.0.100", "10.0.0.101"].map(|name| made.certificates_with(name)), [0, 3]);
}

#[test]
fn the_file_for_haproxy_is_the_example_with_the_hosts() {
    let directives =
        |text: &str| Vec::from_iter(text.lines().filter(|line| !line.contains('#')).map(String::from));
    let example =
        include_str!("../../../../../../configs/monitoring/haproxy.cfg").replace("node-", "10.0.0.");
    assert_eq!(
        directives(&Made::with("sentinel --haproxy").text("application/haproxy.cfg")),
        directives(&example)
    );
}

#[test]
fn no_interface_is_assumed_and_one_that_the_operator_has_named_stays() {
    let made = Made::with("sentinel --vip 10.0.0.100");
    assert!(!made.text("10.0.0.2/vip-hook.yaml").contains("interface"));
    made.edit(&["10.0.0.2/vip-hook.yaml"], "- address:", "- interface: ens2\n        address:");
    made.run("init --change @ --vip 10.0.0.101");
    assert!(
        made.text("10.0.0.2/vip-hook.yaml")
            .ends_with("- address: \"10.0.0.101\"\n        interface: \"ens2\"\n")
    );
}

#[test]
fn a_further_host_takes_no_identity_from_the_only_node_on_some_port() {
    let made = Made::with("cluster --shards 5");
    made.edit(&[NODE, "node-6382.conf"], "bind-source-addr", "hz 20\ncluster-announce-ip");
    made.run("init --join @ 10.0.0.4");
    let text = made.text("10.0.0.4/node-6382.conf");
    assert!(text.contains("\nhz 20") && !text.contains("10.0.0.1"), "{text}");
}

#[test]
fn haproxy_opens_no_door_and_needs_checks_that_it_can_reach() {
    for line in ["http-tls yes", "http-bind 127.0.0.1"] {
        let made = Made::with("sentinel --no-tls --no-passwords --haproxy");
        assert!(!made.text("application/haproxy.cfg").contains("bind :"));
        made.edit(&[NODE], "disable-thp no", line);
        made.refuses("init --change @ --haproxy", "rules out");
    }
}

#[test]
fn a_route_command_has_to_be_on_all_hosts_or_none() {
    let scratch = tempfile::tempdir().unwrap();
    init(scratch.path(), "--mode sentinel --vip 10.0.0.100 --memory 1gb --out @ 10.0.0.1 10.0.0.2 10.0.0.3")
        .unwrap();
    let mut hosts = Folder::read(scratch.path()).unwrap().hosts;
    for (host, lacking) in [("10.0.0.1", 2), ("10.0.0.2", 1), ("10.0.0.3", 0)] {
        *hosts.get_mut(host).unwrap().get_mut(files::AGENT).unwrap() += "route-command:\n  - /bin/true\n";
        let faults = String::from_iter(
            hosts.values().flat_map(|own| crate::folder::virtual_ip::faults(own, hosts.values())),
        );
        assert_eq!(faults.matches("lacks the `route-command`").count(), lacking, "{faults}");
    }
}
