//! The checks and the plan, on facts that are made up. `tests/booted/deploy.rs` has real hosts.

mod authorities;
mod judging;

use redoubt_admin::access::Access;
use redoubt_admin::link::Address;
use tempfile::TempDir;

use super::*;
use crate::folder;
use crate::folder::files::CTL;
use crate::verbs::hosts::init::tests::init;

const NODE: &str = "node-6379.conf";

/// A new folder, and hosts that run on its files.
pub fn site(flags: &str) -> Site {
    let scratch = tempfile::tempdir().unwrap();
    init(scratch.path(), &format!("--mode {flags} --memory 1gb --out @ 10.0.0.1 10.0.0.2 10.0.0.3")).unwrap();
    let folder = Folder::read(scratch.path()).unwrap();
    let mut site = Site {
        folder,
        packages: None,
        machines: Vec::new(),
        leaving: Vec::new(),
        adopted: Vec::new(),
        edits: Vec::new(),
    };
    for host in site.folder.blueprint.hosts.clone() {
        let facts = Facts {
            version: "0.5.0".into(),
            has_data: true,
            has_backup_choice: true,
            memory_bytes: 4 << 30,
            running: site.units(&host).into_iter().map(|unit| (unit.name, false)).collect(),
            enabled: site.units(&host).into_iter().map(|unit| unit.name).collect(),
            files: site.folder.hosts[&host.name].clone(),
            ..Facts::default()
        };
        site.machines.push(Machine { host, facts });
    }
    site
}

fn plan(site: &Site) -> String {
    joined(site.plan(None).iter().map(|step| site.describe(step)), "\n")
}

#[test]
fn a_host_of_another_deployment_and_data_without_files_are_refused() {
    let open = "sentinel --no-tls --no-passwords --no-strict-trust";
    let renamed = format!("{open} --master-name other");
    for (ours, theirs) in [
        ("sentinel", "sentinel"),
        ("cluster --no-passwords", "cluster --no-passwords"),
        (open, "sentinel"),
        (open, &renamed),
    ] {
        let (mut ours, mut theirs) = (site(ours), site(theirs));
        // Release 0.2 wrote no such file.
        theirs.machines[1].facts.files.remove(files::REVISION);
        assert_eq!(checks::stranger(&ours.folder, &ours.machines[0]), None);
        ours.machines[0].facts.files.clear();
        for machine in [&theirs.machines[0], &theirs.machines[1], &ours.machines[0]] {
            assert!(checks::stranger(&ours.folder, machine).unwrap().contains("another deployment"));
        }
    }
}

#[test]
fn a_new_virtual_ip_has_to_be_in_the_certificates() {
    let mut site = site("sentinel --vip 10.0.0.100 --witness 10.0.0.3");
    let readdress = |own: &mut Files| own.values_mut().for_each(|it| *it = it.replace("0.0.100", "0.0.101"));
    site.folder.hosts.values_mut().for_each(readdress);
    assert_eq!(site.objections().concat().matches("Run `redoubtctl cert renew`").count(), 2);
    site.machines.iter_mut().for_each(|machine| readdress(&mut machine.facts.files));
    assert!(site.objections().is_empty());
}

#[test]
fn the_file_of_a_node_is_refused_for_a_witness() {
    let mut site = site("sentinel --vip 10.0.0.100 --witness 10.0.0.3");
    site.folder.hosts.get_mut("10.0.0.3").unwrap().insert(NODE.into(), "timeout 20\n".into());
    let [said] = &site.objections()[..] else { panic!("{:?}", site.objections()) };
    assert!(said.contains("10.0.0.3 runs no member that would read node-6379.conf"), "{said}");
}

#[test]
fn the_plan_speaks_of_a_new_authority_only_if_there_is_one() {
    let mut site = site("sentinel");
    for (name, is_new) in [(files::CERTIFICATE, false), (TRUSTED, true)] {
        site.machines[0].facts.files.insert(name.into(), "another".into());
        assert!(plan(&site).contains("Change the certificates."));
        assert_eq!(plan(&site).contains("new authority"), is_new);
    }
}

#[test]
fn a_common_authority_or_password_does_not_make_a_host_ours() {
    let mut site = site("sentinel");
    let addresses = ["10.0.0.1:26379", "10.0.0.8:26379", "10.0.0.9:26379"];
    files::edit(&mut site.machines[0].facts.files, CTL, |file| file.put("address", &addresses)).unwrap();
    assert!(checks::stranger(&site.folder, &site.machines[0]).is_some());
}

#[test]
fn all_that_a_new_host_lacks_is_named_at_once() {
    let mut site = site("sentinel --vip 10.0.0.100 --interface eth0");
    assert!(site.objections().is_empty());
    site.machines[2].facts = Facts {
        listening: [26379].into(),
        free_bytes: [("/var/lib/redoubt/node-6379".into(), 0)].into(),
        networks: Vec::from_iter(network::Network::parse("eth0 10.0.1.3/24")),
        clock_ahead_secs: 60,
        forbids_user_namespaces: true,
        silent: vec!["10.0.0.1:6379".into()],
        ..Facts::default()
    };
    let said = site.objections().join("\n");
    for part in [
        "--packages",
        "or install the tarball",
        "port 26379",
        "of memory",
        "Make room",
        "PrivateUsers=no",
        "60 s apart",
        "no interface",
        "not reach 10.0.0.1:6379",
    ] {
        assert!(said.contains(part), "{part}: {said}");
    }
}

#[test]
fn a_setting_that_would_leave_the_data_behind_is_refused() {
    let mut site = site("cluster");
    *site.folder.hosts.get_mut("10.0.0.2").unwrap().get_mut(NODE).unwrap() += "dir /srv\n";
    assert!(site.objections()[0].starts_with("10.0.0.2 would not find its data with the new `dir`"));
}

#[test]
fn an_edit_that_would_shut_the_tool_out_is_refused() {
    for (line, why) in [("requirepass other\n", "password add"), ("tls-port 7000\n", "keeps its port")] {
        let mut site = site("sentinel");
        *site.folder.hosts.get_mut("10.0.0.2").unwrap().get_mut(NODE).unwrap() += line;
        assert!(site.objections()[0].contains(why));
    }
}

#[test]
fn an_old_copy_of_the_folder_brings_no_secret_back() {
    let mut site = site("cluster");
    *site.machines[0].facts.files.get_mut(files::REVISION).unwrap() += "later\n";
    // Changes of its own do not make it new.
    for _ in 0..3 {
        assert!(checks::stranger(&site.folder, &site.machines[0]).unwrap().contains("newest copy"));
        assert_eq!(checks::stranger(&site.folder, &site.machines[1]), None);
        site.folder.raise_revision();
    }
}

#[test]
fn a_stored_revision_is_read_whole() {
    let mut stored = Facts::default().files;
    stored.insert(files::REVISION.into(), include_str!("../../../../tests/stored/14d8620/revision").into());
    assert_eq!(files::revision(&stored), ["7ba968df2fd85b98", "1b015071cbd7782a"]);
}

#[test]
fn no_link_is_replaced_and_no_working_host_is_cut_off_by_a_new_authority() {
    let mut site = site("cluster");
    site.machines[0].facts.links.push("tls".into());
    let (host, trusted) =
        (site.machines.remove(2).host, crate::folder::new_authority().unwrap().certificate());
    site.leaving.push(Leaver { host, is_in_reach: true, may_have_data: true, trusted: Some(trusted) });
    let said = site.objections().concat();
    assert!(said.contains("10.0.0.1 has a symbolic link") && said.contains("10.0.0.3 is to leave"), "{said}");
}

#[test]
fn the_only_survivor_stays_ours_after_the_dead_hosts_have_left() {
    let scratch = tempfile::tempdir().unwrap();
    let read = || Folder::read(scratch.path()).unwrap();
    init(scratch.path(), "--mode sentinel --out @ 10.0.0.1 10.0.0.2 10.0.0.3").unwrap();
    let facts = Facts { files: read().hosts["10.0.0.1"].clone(), ..Facts::default() };
    init(scratch.path(), "--join @ --replaces 10.0.0.2 --replaces 10.0.0.3 10.0.0.4 10.0.0.5").unwrap();
    read().former_hosts().iter().for_each(|host| read().retire(host).unwrap());
    assert!(read().former_hosts().is_empty() && checks::is_ours(&read(), &facts));
}

#[test]
fn a_takeover_keeps_what_commands_have_changed_and_replaces_a_file_only_after_the_restart() {
    let mut site = site("sentinel");
    for machine in &mut site.machines {
        for (name, more) in [
            (NODE, "replicaof 10.0.0.3 6379\nuser reports on >late\n"),
            (files::SENTINEL, "sentinel myid 1\n"),
        ] {
            let text = machine.facts.files.get_mut(name).unwrap();
            *text = text.replace("config-read-only yes\n", "") + more;
        }
        files::edit(&mut machine.facts.files, NODE, |file| file.update("requirepass", "changed")).unwrap();
    }
    site.machines[0].facts.running.clear();
    site.machines[2].facts = Facts::default();
    site.adopt().unwrap();
    let of_emptied = &site.wanted(&site.machines[2])[NODE];
    assert!(of_emptied.contains("user reports on") && of_emptied.contains("requirepass changed"));
    let wanted = site.wanted(&site.machines[0]);
    assert!(
        files::are_declared(wanted)
            && wanted[NODE].contains("user reports on")
            && wanted[CTL].contains("\npassword changed\n")
    );
    assert!(!wanted[NODE].contains("replicaof") && !wanted[files::SENTINEL].contains("sentinel myid"));
    let plan = plan(&site);
    assert!(
        plan.find("Restart 10.0.0.1:6379").unwrap() < plan.find("10.0.0.1, write node").unwrap(),
        "{plan}"
    );
}

#[test]
fn the_files_of_a_host_show_all_choices_of_init() {
    for flags in [
        "sentinel --vip 10.0.0.100 --http-port 9121 --master-name shop --appendfsync everysec",
        "sentinel --no-tls --no-passwords --no-strict-trust --no-in-sync --no-appendonly --no-down-on-refused",
        "cluster --port 7000 --port 7001 --down-after 9s",
        "cluster --one-shard",
    ] {
        let Folder { path, blueprint, mut hosts, .. } = site(flags).folder;
        let found = crate::folder::adopt::blueprint_of_all(blueprint.hosts.clone(), &hosts).unwrap();
        let mut rebuilt = Folder::new(&path, found);
        rebuilt.adopt(&hosts).unwrap();
        assert_eq!(rebuilt.hosts, hosts, "{flags}");
        let mut own = hosts.remove("10.0.0.1").unwrap();
        own.retain(|name, _| !name.starts_with("tls/") && name != files::REVISION);
        assert_eq!(
            crate::folder::texts::of_host(&rebuilt.blueprint, &blueprint.hosts[0], false),
            own,
            "{flags}"
        );
    }
}

#[test]
fn hosts_with_a_release_before_0_5_are_sent_there_first_and_none_goes_back_to_one() {
    let packages = |version: &str| {
        let platforms = [Facts::default().platform].into();
        Some(Packages { folder: "old".into(), version: version.into(), platforms })
    };
    let mut site = site("sentinel");
    site.machines[1].facts.version = "0.4.0".into();
    for packages in [None, packages("0.6.0")] {
        site.packages = packages;
        assert!(site.objections().concat().contains("10.0.0.2 has release 0.4.0. Upgrade to 0.5 first"));
    }
    site.machines[1].facts.version = "0.5.0".into();
    for (version, is_refused) in [("0.4.0", true), ("0.5.0", false), ("0.10.0", false)] {
        site.packages = packages(version);
        assert_eq!(site.objections().concat().contains("no further than 0.5"), is_refused, "{version}");
    }
}

/// A folder of `init` that stays on disk.
fn on_disk() -> TempDir {
    let scratch = tempfile::tempdir().unwrap();
    init(scratch.path(), "--mode cluster --no-passwords --out @ 10.0.0.1 10.0.0.2 10.0.0.3").unwrap();
    scratch
}

#[test]
fn a_folder_that_a_killed_command_has_left_is_refused() {
    let (scratch, mut site) = (on_disk(), site("cluster --no-passwords"));
    let (mut folder, authority) =
        (Folder::read(scratch.path()).unwrap(), crate::folder::new_authority().unwrap());
    let facts = Facts { files: folder.hosts["10.0.0.1"].clone(), ..Facts::default() };
    folder.shared = folder::certificates::of_authority(&folder.blueprint, &authority).unwrap();
    folder.renew(&authority, &[], &[]).unwrap();
    folder.raise_revision();
    for (left, file) in folder.writes().unwrap().into_iter().rev().enumerate().rev() {
        folder::write(scratch.path(), &[file].into()).unwrap();
        site.folder = Folder::read(scratch.path()).unwrap();
        assert_eq!(site.objections().concat().contains("Run that command again"), left > 0);
    }
    assert!(checks::is_ours(&site.folder, &facts), "a host stays ours without a common secret");
}

#[test]
fn a_renewal_replaces_no_certificate_of_another_authority() {
    let (scratch, other) = (on_disk(), crate::folder::new_authority().unwrap().issue("db", &[]).unwrap());
    let renew = || {
        let cli: crate::cli::args::Cli =
            clap::Parser::parse_from(["", "cert", "renew", scratch.path().to_str().unwrap()]);
        let crate::cli::args::Verb::Cert(args) = cli.verb else { unreachable!() };
        crate::verbs::cert::run(&Ctl::new(cli.options), &args)
    };
    renew().unwrap();
    std::fs::write(scratch.path().join("10.0.0.2/tls/host.crt"), other.certificate).unwrap();
    assert!(renew().unwrap_err().to_string().starts_with("10.0.0.2 uses another authority"));
}

#[test]
fn the_folder_stands_for_a_present_host_and_a_binary_file_stops_only_deploy() {
    let scratch = on_disk();
    std::fs::write(scratch.path().join("10.0.0.2/tls/host.p12"), b"\x30\x82\xff\x00\x01").unwrap();
    init(scratch.path(), "--join @ --replaces 10.0.0.1 10.0.0.4").unwrap();
    assert!(Access::load(Some(scratch.path())).unwrap().file.unwrap().ends_with("10.0.0.2/redoubtctl.conf"));
    let mut site = site("cluster");
    site.folder.unread = Folder::read(scratch.path()).unwrap().unread;
    assert!(site.objections()[0].contains("host.p12 is no text"));
}

#[test]
fn a_mistyped_line_shows_no_secret() {
    for line in ["masterauth=hunter2", "hunter2", "hunter2==", "sentinel sentinel-pass=hunter2"] {
        let mut site = site("sentinel");
        *site.folder.hosts.get_mut("10.0.0.2").unwrap().get_mut(NODE).unwrap() += line;
        assert!(plan(&site).contains("node-6379.conf (a new line)"));
        assert_eq!(files::stray_words(&site.folder.hosts["10.0.0.2"])[0].trim_end_matches('='), "hunter2");
    }
}

#[test]
fn no_empty_deployment_is_founded_beside_a_host_with_data() {
    let mut site = site("cluster");
    let host = site.machines.remove(2).host;
    site.leaving.push(Leaver { host, is_in_reach: true, may_have_data: true, trusted: None });
    assert!(site.objections().is_empty());
    site.machines.iter_mut().for_each(|machine| machine.facts = Facts::default());
    assert!(site.objections()[0].contains("all other hosts are empty. Take a backup"));
    site.leaving[0].is_in_reach = false;
    assert!(site.objections()[0].contains("lost for good"));
    site.leaving.clear();
    assert!(!site.objections().concat().contains("is to leave"));
}

#[test]
fn a_limit_beyond_a_running_hosts_memory_is_refused_when_it_is_raised() {
    let mut site = site("sentinel");
    let set = |own: &mut Files, limit| files::edit(own, NODE, |file| file.put("maxmemory", &[limit]));
    set(site.folder.hosts.get_mut("10.0.0.2").unwrap(), "40gb");
    assert!(site.objections().concat().contains("of memory, and its nodes may take 40"));
    set(&mut site.machines[1].facts.files, "50gb");
    assert!(site.objections().is_empty());
}

#[test]
fn hosts_with_data_get_the_nightly_backup_unless_they_are_a_cache() {
    for (flags, expected) in [
        ("cluster", Some("10.0.0.1, 10.0.0.3.")),
        ("sentinel --witness 10.0.0.3", Some("10.0.0.1.")),
        ("sentinel --cache", None),
    ] {
        let mut site = site(flags);
        assert!(!plan(&site).contains("nightly"));
        for at in [0, 2] {
            site.machines[at].facts.has_backup_choice = false;
        }
        assert_eq!(plan(&site).split_once("Turn the nightly backup on, on ").map(|it| it.1), expected);
    }
}

#[test]
fn the_check_of_applications_is_declined_by_deleting_their_secret() {
    for (flags, file) in [("sentinel", "password"), ("sentinel --no-passwords", "application.key")] {
        let scratch = tempfile::tempdir().unwrap();
        init(scratch.path(), &format!("--mode {flags} --out @ 10.0.0.1 10.0.0.2 10.0.0.3")).unwrap();
        assert!(applications::has_login(&Folder::read(scratch.path()).unwrap()));
        std::fs::remove_file(scratch.path().join("application").join(file)).unwrap();
        assert!(!applications::has_login(&Folder::read(scratch.path()).unwrap()), "{flags}");
    }
}

#[test]
fn an_upgrade_names_the_nodes_of_other_groups_that_keep_the_former_program() {
    let mut site = site("sentinel");
    let running = [("redoubt-node@6379", true), ("redoubt-node@6380", true), ("redoubt-node@6381", false)];
    site.machines[1].facts.running.extend(running.map(|(unit, is_replaced)| (unit.into(), is_replaced)));
    assert_eq!(site.outdated_strangers(), ["redoubt-node@6380 on 10.0.0.2"]);
}
