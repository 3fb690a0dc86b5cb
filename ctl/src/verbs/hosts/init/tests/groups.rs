//! Folders with several groups.

use std::fs;
use std::path::Path;

use redoubt_admin::groups;
use tempfile::TempDir;

use super::{HOSTS, contents, init, run};
use crate::folder::files::{self, AGENT, CTL, SENTINEL};
use crate::folder::key::Key;
use crate::folder::{Folder, certificates};

/// The groups `queues` and `cache` with virtual IPs, and the cluster `big`. The fourth host is a witness.
fn three_groups() -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    for line in [
        &format!(
            "--mode sentinel --master-name queues --vip 10.0.0.100 --http-port 9121 --out @ --witness 10.0.0.4 {HOSTS}"
        ),
        "--add-to @ --group cache --mode sentinel --cache --vip 10.0.0.101",
        "--add-to @ --group big --mode cluster --archive /mnt/big",
    ] {
        init(folder.path(), &format!("{line} --memory 1gb")).unwrap();
    }
    folder
}

fn group(folder: &TempDir, name: &str) -> Folder {
    Folder::read_group(folder.path(), Some(name)).unwrap()
}

#[test]
fn each_group_sees_its_own_files_and_has_its_own_ports_and_logins() {
    let folder = three_groups();
    let [queues, cache, big] = ["queues", "cache", "big"].map(|name| group(&folder, name));
    assert_eq!(
        [&queues, &cache, &big].map(|it| files::ports_in(&it.hosts["10.0.0.1"])),
        [&[6379][..], &[6380], &[6381, 6382]]
    );
    assert_eq!([&queues, &cache, &big].map(|it| it.blueprint.http_port.unwrap()), [9121, 9131, 9141]);
    assert!(cache.blueprint.is_cache && !queues.blueprint.is_cache);
    assert!(!big.hosts.contains_key("10.0.0.4") && !big.hosts["10.0.0.1"].contains_key(SENTINEL));
    assert!(!big.hosts["10.0.0.1"][CTL].contains("sentinel"));
    assert!(
        !cache.hosts["10.0.0.1"][AGENT].contains("queues")
            && !queues.hosts["10.0.0.1"][AGENT].contains("cache")
    );
    let passwords = [&queues, &cache].map(|it| it.of_applications("password").unwrap().trim().to_owned());
    assert!(passwords.iter().all(|it| queues.hosts["10.0.0.4"][SENTINEL].contains(it)));
    assert!(!queues.hosts["10.0.0.1"]["node-6379.conf"].contains(&passwords[1]));
    assert!(certificates::names_in(&queues.hosts["10.0.0.2"]).contains("10.0.0.101"));
    for view in [&queues, &cache, &big] {
        assert_eq!(view.changes().unwrap(), files::Files::new());
        assert_eq!(view.whole()["10.0.0.4"][files::REVISION], view.hosts["10.0.0.1"][files::REVISION]);
    }
}

#[test]
fn the_proxies_of_two_groups_fit_on_one_host() {
    let folder = three_groups();
    for (name, line) in [("queues", "\nport 6379\n"), ("cache", "\nport 6380\n")] {
        let text = group(&folder, name).of_applications("proxy.conf").unwrap();
        assert!(text.contains(line), "{text}");
    }
}

#[test]
fn the_tool_finds_the_groups_in_a_folder_and_takes_none_by_guess() {
    let folder = three_groups();
    let all = groups::around(Some(folder.path())).unwrap();
    assert_eq!(
        Vec::from_iter(all.iter().map(|it| (&*it.name, it.is_cluster))),
        [("queues", false), ("big", true), ("cache", false)]
    );
    assert!(groups::file_of(folder.path()).unwrap_err().to_string().contains("several groups"));
    for group in &all {
        let file =
            groups::file_of(Path::new(&format!("{}:{}", folder.path().display(), group.name))).unwrap();
        assert_eq!(Folder::of_file(&file).unwrap().unwrap().group_name(), group.name);
        let access = redoubt_admin::access::Access::load(Some(&file)).unwrap();
        assert!(access.tls.cacert.unwrap().exists());
    }
}

#[test]
fn what_two_groups_would_share_is_refused() {
    let folder = three_groups();
    let before = contents(folder.path());
    for (line, why) in [
        ("--add-to @ --group Cache --mode sentinel --memory 1gb", "already"),
        ("--add-to @ --group ../x --mode sentinel --memory 1gb", "cannot name a group"),
        ("--add-to @ --group x --mode sentinel", "--memory"),
        ("--add-to @ --group x --mode sentinel --memory 1gb --port 16381", "both the group big"),
        ("--add-to @ --group x --mode sentinel --memory 1gb --vip 10.0.0.101", "both the group cache"),
        ("--add-to @ --group x --mode sentinel --memory 1gb --archive /mnt/big/x", "another group"),
        ("--change @ --memory 2gb", "--group"),
        ("--change @ --group cache --http-port 9123", "both the group queues"),
    ] {
        let said = init(folder.path(), line).unwrap_err();
        assert!(said.contains(why) && contents(folder.path()) == before, "{line}: {said}");
    }
}

#[test]
fn a_change_of_one_group_leaves_the_others_as_they_are() {
    let folder = three_groups();
    let before = group(&folder, "queues").hosts;
    init(folder.path(), "--change @ --group cache --memory 2gb --vip none").unwrap();
    assert!(!group(&folder, "cache").hosts["10.0.0.1"].contains_key(AGENT));
    let after = group(&folder, "queues").hosts;
    for name in [AGENT, CTL, "node-6379.conf"] {
        assert_eq!(after["10.0.0.1"][name], before["10.0.0.1"][name]);
    }
    let [old, new] = [before, after].map(|hosts| files::settings(&hosts["10.0.0.1"], SENTINEL));
    assert_eq!(old.differences(&new), [Key::sentinel("vip", "cache")].into());
}

#[test]
fn a_new_host_and_new_certificates_reach_all_groups() {
    let folder = three_groups();
    init(folder.path(), "--join @ --replaces 10.0.0.1 10.0.0.5").unwrap();
    run(folder.path(), "cert renew @ --new-authority").unwrap();
    let whole = group(&folder, "queues").whole();
    let [old, new] = ["10.0.0.2", "10.0.0.5"].map(|host| &whole[host]);
    assert!(old.keys().eq(new.keys()));
    for name in [AGENT, "node-6382.conf", "groups/big/archive.conf"] {
        let [old, new] = [old, new].map(|own| own[name].replace("10.0.0.2", "10.0.0.5"));
        assert_eq!(
            files::settings(&[(name.into(), old)].into(), name)
                .differences(&files::settings(&[(name.into(), new)].into(), name)),
            [].into()
        );
    }
    let differences = files::settings(old, SENTINEL).differences(&files::settings(new, SENTINEL));
    // A host that joins a cache does not list its own node.
    let expected = ["bind", "bind-source-addr", "sentinel known-replica cache"];
    assert_eq!(Vec::from_iter(differences.iter().map(Key::to_string)), expected);
    assert!(
        whole
            .values()
            .flat_map(|own| own.values())
            .all(|text| !text.contains("10.0.0.1:") && !text.contains("10.0.0.1 "))
    );
    let trusted = |name| group(&folder, name).of_applications(files::CA_CERTIFICATE).unwrap();
    assert_eq!(files::certificates_in(&trusted("big")).count(), 2);
}

#[test]
fn the_first_group_can_go_and_its_port_stays_taken() {
    let folder = three_groups();
    let mut queues = group(&folder, "queues");
    let password = queues.of_applications("password").unwrap();
    let paths = queues.drop_group();
    queues.save().and_then(|()| queues.move_away(&paths)).unwrap();
    let rest = Folder::read(folder.path()).unwrap();
    assert_eq!(rest.group_names(), ["cache", "big"]);
    assert!(
        rest.whole()
            .values()
            .flat_map(|own| own.values())
            .all(|it| !it.contains("queues") && !it.contains(password.trim()))
    );
    assert_eq!(groups::around(Some(folder.path())).unwrap().len(), 2);
    let said =
        init(folder.path(), "--add-to @ --group x --mode sentinel --memory 1gb --port 6379").unwrap_err();
    assert!(said.contains("former group queues"), "{said}");
}

#[test]
fn a_stored_list_of_groups_opens_whole() {
    let (folder, text) =
        (tempfile::tempdir().unwrap(), include_str!("../../../../../tests/stored/groups/deployment.json"));
    fs::write(folder.path().join(files::BLUEPRINT), text).unwrap();
    let read = Folder::read(folder.path()).unwrap();
    assert_eq!(read.group_names(), ["queues", "sessions", "big"]);
    assert_eq!(read.changes().unwrap(), files::Files::new());
}
