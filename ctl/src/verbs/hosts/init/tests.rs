//! The verb as far as it needs no server. `tests/ctl/setup.rs` starts its files.

mod changes;
mod groups;
mod layouts;
mod simple;
mod sites;
mod zones;

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use super::Result;
use clap::Parser;

use crate::cli::args::{Cli, Verb};
use crate::ctl::Ctl;

const HOSTS: &str = "10.0.0.1 10.0.0.2 10.0.0.3";

/// Runs `init` with these words, in which `@` stands for the folder.
pub fn init(folder: &Path, words: &str) -> Result {
    run(folder, &format!("init {words}"))
}

fn run(folder: &Path, words: &str) -> Result {
    let words = words.split(' ').map(|word| if word == "@" { folder.to_str().unwrap() } else { word });
    let cli =
        Cli::try_parse_from(["redoubtctl"].into_iter().chain(words)).map_err(|error| error.to_string())?;
    match cli.verb {
        Verb::Init(args) => super::run(&Ctl::new(cli.options), &args),
        Verb::Cert(args) => {
            crate::verbs::cert::run(&Ctl::new(cli.options), &args).map_err(|why| why.to_string())
        }
        _ => unreachable!(),
    }
}

fn contents(folder: &Path) -> BTreeMap<PathBuf, String> {
    let paths = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let read = |path: PathBuf| match path.is_dir() {
        true => contents(&path),
        false => [(path.clone(), fs::read_to_string(path).unwrap())].into(),
    };
    paths.flat_map(read).collect()
}

#[test]
fn the_users_have_the_least_rights_of_the_manual() {
    for (name, rights) in super::texts::RIGHTS {
        let line = format!("    user {name} on >secret {rights}");
        assert!(include_str!("../../../../../docs/security.md").lines().any(|known| known == line), "{line}");
    }
}

#[test]
fn secrets_are_private_and_the_authoritys_key_reaches_no_host() {
    let folder = tempfile::tempdir().unwrap();
    init(folder.path(), &format!("--mode sentinel --vip 10.0.0.100/24 --out @ {HOSTS}")).unwrap();
    let mut files = contents(folder.path());
    for path in files.keys().filter(|path| path.extension().is_none_or(|ending| ending != "crt")) {
        assert_eq!(fs::metadata(path).unwrap().permissions().mode() & 0o077, 0, "{}", path.display());
    }
    assert!(files.remove(&folder.path().join(".gitignore")).unwrap().ends_with("\n*\n"));
    files.remove(&folder.path().join(crate::folder::seen::SEEN)).unwrap();
    let key = files.remove(&folder.path().join("ca.key")).unwrap();
    assert!(
        files.len() == 4 + 16 + 3 * 8 && files.values().all(|text| !text.contains(&key)),
        "{:?}",
        files.keys()
    );
}

#[test]
fn each_flag_takes_its_lines_away() {
    for (flag, directive) in [
        ("--no-passwords", "\nrequirepass "),
        ("--no-tls", "\ntls-port "),
        ("--no-tls", "\ntls-cluster yes"),
        ("--no-strict-trust", "\nsentinel strict-trust yes"),
        ("--no-appendonly", "\nappendonly yes"),
        ("--no-appendonly", "\nruntime-dir /run/redoubt/node-6379\n"),
        ("--no-maxmemory", "\nmaxmemory "),
        ("--no-in-sync", "\ntarget-sync-replicas 1"),
    ] {
        for (flags, expected) in
            [("--mode sentinel".into(), true), (format!("--mode sentinel {flag}"), false)]
        {
            let folder = tempfile::tempdir().unwrap();
            init(folder.path(), &format!("{flags} --out @ {HOSTS}")).unwrap();
            assert_eq!(
                contents(folder.path()).values().any(|text| text.contains(directive)),
                expected,
                "{flags}"
            );
        }
    }
}

#[test]
fn a_cluster_has_in_sync_sets_unless_a_flag_says_otherwise() {
    for (flags, ports, expected) in [("", 2, true), (" --one-shard", 1, true), (" --no-in-sync", 2, false)] {
        let folder = tempfile::tempdir().unwrap();
        init(folder.path(), &format!("--mode cluster{flags} --out @ {HOSTS}")).unwrap();
        let files = contents(folder.path());
        let nodes: Vec<_> = files.values().filter(|text| text.contains("\ncluster-enabled yes")).collect();
        assert_eq!(nodes.len(), 3 * ports, "{flags}");
        assert!(nodes.iter().all(|text| text.contains("\ntarget-sync-replicas 1") == expected), "{flags}");
    }
}

#[test]
fn the_limit_for_refusals_is_written_where_its_default_would_be_wrong() {
    for (flags, value) in [
        ("", None),
        (" --no-down-on-refused", Some("0")),
        (" --no-in-sync", Some("50")),
        (" --no-in-sync --no-down-on-refused", None),
    ] {
        for mode in ["sentinel", "cluster"] {
            let folder = tempfile::tempdir().unwrap();
            init(folder.path(), &format!("--mode {mode}{flags} --out @ {HOSTS}")).unwrap();
            let files = contents(folder.path());
            let line =
                files.values().flat_map(|text| text.lines()).find(|it| it.contains("down-on-refused "));
            assert_eq!(line.and_then(|line| line.rsplit(' ').next()), value, "{mode}{flags}");
        }
    }
}

#[test]
fn a_further_host_flushes_its_file_as_often_as_the_first_ones() {
    for (flag, expected) in [("", "always"), (" --appendfsync everysec", "everysec")] {
        let folder = tempfile::tempdir().unwrap();
        init(folder.path(), &format!("--mode sentinel{flag} --out @ {HOSTS}")).unwrap();
        init(folder.path(), "--join @ 10.0.0.4").unwrap();
        let read = |name: &str| fs::read_to_string(folder.path().join(name)).unwrap();
        for file in ["10.0.0.1/node-6379.conf", "10.0.0.4/node-6379.conf"] {
            assert!(read(file).contains(&format!("\nappendfsync {expected}\n")), "{file}");
        }
        assert_eq!(read("deployment.json").contains("appendfsync"), flag.is_empty());
    }
}

#[test]
fn the_nodes_of_a_host_share_its_memory() {
    let folder = tempfile::tempdir().unwrap();
    init(folder.path(), "--mode cluster --memory 16gb --out @ fd00::1 fd00::2 [fd00::3]").unwrap();
    let text = fs::read_to_string(folder.path().join("fd00::3/node-6380.conf")).unwrap();
    for line in
        ["maxmemory 4915mb", "repl-backlog-size 307mb", "client-output-buffer-limit replica 614mb 307mb 60"]
    {
        assert!(text.lines().any(|known| known == line), "{text}");
    }
    assert!(!text.contains("lua-memory-limit"), "scripts have the room of a command");
}

#[test]
fn what_would_not_work_is_refused_before_anything_is_written() {
    for (words, why) in [
        ("sentinel 10.0.0.1 10.0.0.2", "name 3 or more"),
        ("sentinel --http-port 6378 10.0.0.1 10.0.0.2 10.0.0.3", "Port 6379 would be used twice"),
        ("cluster --http-port 65535 10.0.0.1 10.0.0.2 10.0.0.3", "Choose a lower one"),
        ("sentinel 10.0.0.1 10.0.0.2 10.0.0.1", "is there twice"),
        ("sentinel 127.0.1.1 10.0.0.2 10.0.0.3", "cannot reach each other"),
        ("sentinel 0.0.0.0 HOSTS", "no address at which"),
        ("sentinel ../up HOSTS", "neither an address nor"),
        ("sentinel 10.0.0 HOSTS", "neither an address nor"),
        ("sentinel 10.0.0.4:6379 HOSTS", "behind --port"),
        ("sentinel --vip 10.0.0.2/24 HOSTS", "cannot move"),
        ("sentinel --vip 10.0.1.100/24 10.0.1.4 HOSTS", "not in the network"),
        ("sentinel --vip 10.0.0.255/24 HOSTS", "the whole network"),
        ("sentinel --vip 10.0.0.100/33 HOSTS", "from 1 to 32"),
        ("sentinel --vip 10.0.0.100 --interface a/b HOSTS", "no interface's name"),
        ("sentinel --master-name a,b HOSTS", "--master-name takes"),
        ("sentinel --memory 8 HOSTS", "too little"),
        ("cluster --shards 96 --memory 1gb HOSTS", "a host with 64 nodes"),
        ("sentinel --memory 1.5gb HOSTS", "is no size"),
        ("sentinel --port 26379 HOSTS", "used twice"),
        ("cluster --port 7000 HOSTS", "Pass --port twice"),
        ("cluster --port 7000 --port 17000 HOSTS", "used twice"),
        ("cluster --port 7000 --port 60000 HOSTS", "a lower port"),
        ("cluster --vip 10.0.0.100 HOSTS", "a cluster has none"),
        ("sentinel --one-shard HOSTS", "concerns a cluster"),
        ("cluster --one-shard --no-in-sync HOSTS", "cannot be used with"),
        ("cluster --appendfsync always --no-appendonly HOSTS", "cannot be used with"),
        ("sentinel --witness 10.0.0.2 --witness 10.0.0.3 HOSTS", "a second host with the data"),
        ("cluster --witness 10.0.0.4 HOSTS", "a cluster has none"),
        ("cluster --haproxy HOSTS", "concerns Sentinels"),
        ("sentinel --shards 3 HOSTS", "concerns a cluster"),
        ("cluster --replicas 3 HOSTS", "needs 4 hosts"),
        ("cluster --shards 1 HOSTS", "too few for 3 hosts"),
        ("cluster --shards 4 --no-in-sync HOSTS", "would have 2 of 4"),
        ("cluster --shards 6 --port 7000 --port 7001 HOSTS", "up to 4 nodes"),
        ("cluster --data-dir data HOSTS", "a whole path"),
        ("cluster --data-dir /data/%i HOSTS", "choose a path"),
        ("cluster --dns-name a.example:6379 HOSTS", "without a port"),
        ("cluster --dns-name a.example --no-tls HOSTS", "cannot be used with"),
        ("cluster --join elsewhere HOSTS", "cannot be used with"),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let error =
            init(folder.path(), &format!("--out @ --mode {}", words.replace("HOSTS", HOSTS))).unwrap_err();
        assert!(error.contains(why) && contents(folder.path()).is_empty(), "{words}: {error}");
    }
}

#[test]
fn no_folder_is_overwritten_and_a_dry_run_writes_none() {
    let folder = tempfile::tempdir().unwrap();
    let (folder, words) = (folder.path(), format!("--mode cluster --out @ {HOSTS}"));
    init(folder, &format!("{words} --dry-run")).unwrap();
    assert!(contents(folder).is_empty());
    init(folder, &words).unwrap();
    let before = contents(folder);
    assert!(init(folder, &words).unwrap_err().contains("--join"));
    assert!(init(folder, "--join @ 10.0.0.2").unwrap_err().contains("Move it away"));
    assert!(init(folder, "--join @ --replaces 10.0.0.9 10.0.0.4").unwrap_err().contains("the hosts are"));
    assert!(init(folder, "--join @ --no-tls 10.0.0.4").unwrap_err().contains("cannot be used with"));
    init(folder, "--join @ --dry-run 10.0.0.4").unwrap();
    assert_eq!(contents(folder), before);
    fs::copy(folder.join("10.0.0.1/tls/host.key"), folder.join("ca.key")).unwrap();
    assert!(init(folder, "--join @ 10.0.0.4").unwrap_err().contains("does not belong"));
}

#[test]
fn a_sentinel_on_its_first_file_knows_all_nodes_also_if_the_first_host_is_gone() {
    for (flag, option) in [("", "node"), (" --no-in-sync", "known-replica")] {
        let folder = tempfile::tempdir().unwrap();
        init(folder.path(), &format!("--mode sentinel{flag} --out @ {HOSTS}")).unwrap();
        let read = |name: &str| fs::read_to_string(folder.path().join("10.0.0.2").join(name)).unwrap();
        for host in ["10.0.0.2", "10.0.0.3"] {
            assert!(
                read("sentinel.conf").contains(&format!("\nsentinel {option} mymaster {host} 6379\n")),
                "{flag}"
            );
        }
        assert_eq!(read("node-6379.conf").contains("\nreplicaof"), !flag.is_empty());
    }
}

#[test]
fn a_further_host_gets_the_edits_that_all_others_have_and_is_in_their_lists() {
    let folder = tempfile::tempdir().unwrap();
    init(folder.path(), &format!("--mode sentinel --vip 10.0.0.100 --out @ {HOSTS}")).unwrap();
    let read = |name: &str| fs::read_to_string(folder.path().join(name)).unwrap();
    for host in HOSTS.split(' ') {
        let name = format!("{host}/node-6379.conf");
        let text = read(&name).replace("noeviction", "allkeys-lru") + &format!("availability-zone {host}\n");
        fs::write(folder.path().join(name), text).unwrap();
    }
    init(folder.path(), "--join @ --replaces 10.0.0.1 10.0.0.4").unwrap();
    let new = read("10.0.0.4/node-6379.conf");
    assert!(new.contains("\nmaxmemory-policy allkeys-lru") && !new.contains("availability-zone"), "{new}");
    for host in ["10.0.0.2", "10.0.0.4"] {
        for text in
            ["sentinel.conf", "vip-hook.yaml", "redoubtctl.conf"].map(|name| read(&format!("{host}/{name}")))
        {
            assert!(
                text.contains("10.0.0.4") && !text.contains("10.0.0.1 ") && !text.contains("10.0.0.1:"),
                "{text}"
            );
        }
    }
}

#[test]
fn a_stored_blueprint_gives_a_further_host_its_secrets_and_no_role() {
    let folder = tempfile::tempdir().unwrap();
    let (folder, authority) = (folder.path(), super::new_authority().unwrap());
    fs::write(
        folder.join("deployment.json"),
        include_str!("../../../../tests/stored/00a8efa/deployment.json"),
    )
    .unwrap();
    fs::write(folder.join("ca.crt"), authority.certificate()).unwrap();
    fs::write(folder.join("ca.key"), authority.key()).unwrap();
    init(folder, "--join @ --replaces db1 10.0.0.4").unwrap();
    let read = |name: &str| fs::read_to_string(folder.join("10.0.0.4").join(name)).unwrap();
    let (node, sentinel) = (read("node-6379.conf"), read("sentinel.conf"));
    assert!(node.contains("\nrequirepass \"of the nodes\"\n") && !node.contains("\nreplicaof"), "{node}");
    assert!(sentinel.contains(
        "monitor shop 10.0.0.2 6379 2\nsentinel node shop 10.0.0.2 6379\nsentinel node shop 10.0.0.3 6379\n"
    ));
    assert!(
        read("vip-hook.yaml")
            .contains(r#"sentinels: ["10.0.0.2:26379", "10.0.0.3:26379", "10.0.0.4:26379"]"#)
    );
    assert!(!fs::read_to_string(folder.join("deployment.json")).unwrap().contains("db1"));
}

#[test]
fn the_files_for_applications_name_only_files_that_are_there() {
    for mode in ["sentinel", "cluster"] {
        for flags in ["", " --no-tls", " --no-passwords", " --no-tls --no-passwords"] {
            let folder = tempfile::tempdir().unwrap();
            init(folder.path(), &format!("--mode {mode}{flags} --out @ {HOSTS}")).unwrap();
            let folder = folder.path().join("application");
            let files = contents(&folder);
            let code = files.iter().filter(|(path, _)| !["crt", "key", "env"].contains(&extension(path)));
            // Spring's file takes the addresses and the login from Lettuce's.
            let connects = |path: &Path| !path.ends_with("password") && !path.ends_with("RedoubtSpring.java");
            for (path, text) in code.filter(|(path, _)| connects(path)) {
                assert!(text.contains("10.0.0.3"), "{}", path.display());
                for (name, mention) in
                    [("password", "password\""), ("ca.crt", "ca.crt"), ("application.crt", "application.crt")]
                {
                    let is_named = text.replace('\'', "\"").contains(mention);
                    assert_eq!(
                        is_named,
                        folder.join(name).exists(),
                        "{mode}{flags}: {name} in {}",
                        path.display()
                    );
                }
            }
        }
    }
}

fn extension(path: &Path) -> &str {
    path.extension().map_or("", |ending| ending.to_str().unwrap())
}

#[test]
fn the_manual_names_each_file_that_applications_get() {
    let page = include_str!("../../../../../docs/clients.md");
    let folder = tempfile::tempdir().unwrap();
    init(folder.path(), &format!("--mode sentinel --out @ {HOSTS}")).unwrap();
    for entry in fs::read_dir(folder.path().join("application")).unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap();
        assert!(page.contains(&format!("`{name}`")), "docs/clients.md does not name {name}");
    }
}

#[test]
fn the_tool_is_told_of_every_node_so_that_it_notices_each_that_returns_after_it_was_given_up() {
    let folder = tempfile::tempdir().unwrap();
    init(folder.path(), &format!("--mode cluster --out @ {HOSTS}")).unwrap();
    let text = fs::read_to_string(folder.path().join("10.0.0.2/redoubtctl.conf")).unwrap();
    let all = "address 10.0.0.2:6379 10.0.0.1:6379 10.0.0.3:6379 10.0.0.2:6380 10.0.0.1:6380 10.0.0.3:6380";
    assert!(text.lines().any(|line| line == all), "{text}");
}
