//! `init --change` of what `init` has turned on.

use super::*;
use crate::folder::{Folder, files};

fn made(flags: &str, changes: &[&str]) -> Result<Folder> {
    let scratch = tempfile::tempdir().unwrap();
    init(scratch.path(), &format!("--mode {flags} --out @ {HOSTS}"))?;
    changes.iter().try_for_each(|change| init(scratch.path(), &format!("--change @ {change}")))?;
    Folder::read(scratch.path())
}

#[test]
fn a_changed_folder_has_the_settings_of_a_new_one() {
    let with_vip = "sentinel --memory 1gb --vip 10.0.0.100";
    for (before, changes, after) in [
        ("cluster --memory 1gb", &["--memory 64gb"][..], "cluster --memory 64gb"),
        (with_vip, &["--vip none", "--vip none"], "sentinel --memory 1gb"),
        (with_vip, &["--vip none", "--vip 10.0.0.100"], with_vip),
        (with_vip, &["--http-port 9121", "--http-port 9200"], &format!("{with_vip} --http-port 9200")),
        (&format!("{with_vip} --http-port 9121"), &["--http-port none"], with_vip),
    ] {
        let (changed, mut new) = (made(before, changes).unwrap(), made(after, &[]).unwrap().blueprint);
        assert_eq!(changed.has_retired_agents, changes.last() == Some(&"--vip none"));
        new.passwords.clone_from(&changed.blueprint.passwords);
        if let (Some(new), Some(changed)) = (&mut new.sentinels, &changed.blueprint.sentinels) {
            new.trust_secret.clone_from(&changed.trust_secret);
        }
        let (own, fresh) =
            (&changed.hosts["10.0.0.1"], crate::folder::texts::of_host(&new, &new.hosts[0], false));
        for name in own.keys().chain(fresh.keys()).filter(|name| files::has_settings(name)) {
            let differences = files::settings(own, name).differences(&files::settings(&fresh, name));
            assert!(differences.is_empty(), "{changes:?}, {name}: {differences:?}");
        }
    }
}

#[test]
fn no_program_gets_a_port_that_another_still_has() {
    let why = made("sentinel --http-port 9121", &["--http-port 9122"]).err().unwrap();
    assert!(why.starts_with("Port 9122 would pass"), "{why}");
}

#[test]
fn all_hosts_are_replaced_in_another_network_once_the_virtual_ip_is_taken_away() {
    let scratch = tempfile::tempdir().unwrap();
    let path = scratch.path();
    init(path, &format!("--mode sentinel --vip 10.0.0.100/24 --out @ {HOSTS}")).unwrap();
    let replace = |host: u8| init(path, &format!("--join @ --replaces 10.0.0.{host} 10.0.1.{host}"));
    assert!(replace(1).unwrap_err().contains("--vip none"));
    init(path, "--change @ --vip none").unwrap();
    (1..=3).try_for_each(replace).unwrap();
    init(path, "--change @ --vip 10.0.1.100/24").unwrap();
    let folder = Folder::read(path).unwrap();
    assert!(folder.common_names().contains("10.0.1.100"));
    for host in ["10.0.1.1", "10.0.1.2", "10.0.1.3"] {
        assert!(folder.hosts[host][files::AGENT].contains("10.0.1.100"));
    }
}

#[test]
fn hosts_and_addresses_do_not_change_beside_a_second_group() {
    let scratch = tempfile::tempdir().unwrap();
    let path = scratch.path();
    init(path, &format!("--mode sentinel --vip 10.0.0.100/24 --out @ {HOSTS} 10.0.0.4")).unwrap();
    let mut folder = Folder::read(path).unwrap();
    for own in folder.hosts.values_mut() {
        *own.get_mut(files::SENTINEL).unwrap() += "sentinel monitor sessions 10.0.0.1 6380 2\n";
    }
    folder.save().unwrap();
    for line in ["--join @ 10.0.0.5", "--change @ --vip 10.0.0.102/24", "--change @ --vip none"] {
        let why = init(path, line).unwrap_err();
        assert!(why.contains("also has sessions") && why.contains("knows only mymaster"), "{line}: {why}");
    }
    assert!(folder.drop_hosts(&["10.0.0.4".into()]).unwrap_err().contains("also has sessions"));
    assert_eq!(Folder::read(path).unwrap().hosts, folder.hosts);
    init(path, "--change @ --http-port 9121").unwrap();
}
