//! What a plan shows, and what it refuses to undo or to lose.

use redoubt_admin::deployment::{Member, Node, Shard};
use redoubt_admin::link::info::Info;

use super::*;
use crate::folder::files::{AGENT, SENTINEL};
use crate::folder::{includes, seen};
use crate::verbs::maintenance::settings::dangers::JUDGED;

fn append(own: &mut Files, name: &str, lines: &str) {
    *own.entry(name.into()).or_default() += &format!("{lines}\n");
}

fn in_folder(site: &mut Site, name: &str, lines: &str) {
    site.folder.hosts.values_mut().for_each(|own| append(own, name, lines));
}

fn on_hosts(site: &mut Site, name: &str, lines: &str) {
    site.machines.iter_mut().for_each(|it| append(&mut it.facts.files, name, lines));
}

/// Nodes with the settings of the hosts. Each shard lists its nodes as the host's number and the port, the master first.
fn running(site: &Site, shards: &[&[(u8, u16)]], used_mb: u64) -> Deployment {
    let file = includes::settings(&site.machines[0].facts.files, NODE);
    let config =
        JUDGED.map(|name| (name.to_owned(), includes::node_value(&name.into(), &file.get(name)).unwrap()));
    let mut now = Deployment::of_shards(Vec::new(), Vec::new());
    for (shard, places) in shards.iter().enumerate() {
        let edge = |shard: usize| (shard * 16384 / shards.len()) as u16;
        now.shards.push(Shard { master: now.nodes.len(), slots: (edge(shard)..edge(shard + 1)).collect() });
        for (at, (host, port)) in places.iter().enumerate() {
            let (first, its_port) = places[0];
            let follows =
                format!("slave\nmaster_link_status:up\nmaster_host:10.0.0.{first}\nmaster_port:{its_port}");
            let role = if at == 0 { "master" } else { &follows };
            let info = format!(
                "run_id:{host}{port}\nrole:{role}\nused_memory:{}\ndb0:keys=9,expires=0",
                used_mb << 20
            );
            let member =
                Member::new(Address { host: format!("10.0.0.{host}"), port: *port }, Info::parse(&info));
            now.nodes.push(Node {
                member,
                shard,
                id: None,
                config: Some(config.clone().into()),
                cluster: None,
            });
        }
    }
    now
}

const ONE_SHARD: &[&[(u8, u16)]] = &[&[(1, 6379), (2, 6379), (3, 6379)]];

#[test]
fn a_plan_shows_old_and_new_values_and_begins_with_a_replica() {
    let mut site = site("sentinel --vip 10.0.0.100");
    in_folder(&mut site, NODE, "MaxMemory 1gb\ninclude /etc/redoubt/more");
    in_folder(&mut site, "more", "hz 20");
    files::edit(site.folder.hosts.get_mut("10.0.0.2").unwrap(), CTL, |file| {
        file.update("address", "10.0.0.4:26379")
    });
    in_folder(&mut site, SENTINEL, "sentinel parallel-syncs mymaster 2");
    in_folder(&mut site, AGENT, "lease-ms: 900");
    let steps = site.plan(Some(&running(&site, ONE_SHARD, 1)));
    let first = site.describe(steps.iter().find(|step| matches!(step, Step::Reload(..))).unwrap());
    for part in [
        "On 10.0.0.2",
        "(address: without 10.0.0.3:26379 and with 10.0.0.4:26379)",
        "maxmemory: 614mb -> 1gb",
        "more (hz: (none) -> 20)",
        "syncs: (none) -> 2",
        "lease-ms: (none) -> 900",
    ] {
        assert!(first.contains(part), "{part}: {first}");
    }
}

#[test]
fn no_secret_is_shown_as_it_comes_or_goes() {
    let lines = "masterauth hunter2|requirepass-file hunter2|masteruser hunter2|tls-key-file-pass hunter2|hunter2 x|\
        requirepas hunter2|user a on >hunter2|user a on #hunter2|user >hunter2 on|rename-command CONFIG hunter2|\
        maxmemory hunter2|hz 10 hunter2|bind ::1masterauth hunter2|masterauth \"hunter2|include hunter2|\
        sentinel auth-pass hunter2 mymaster|sentinel auth-pas mymaster hunter2|sentinel trust-secret hunter2|\
        sentinel rename-command mymaster CONFIG hunter2|client-output-buffer-limit hunter2|password hunter2|\
        password: hunter2|hunter2: 1|pasword: hunter2|lease-ms: 1\n  hunter2|tls: {key-file-pass: hunter2}|\
        address redis://a:hunter2@b|masterauth 7654321|password: 7654321|sentinel sentinel-pass 7654321";
    let mut old = site("sentinel --vip 10.0.0.100").machines.remove(0).facts.files;
    append(&mut old, NODE, "include /etc/redoubt/more");
    let cases = [NODE, SENTINEL, AGENT, CTL, "more", "tls/host.key"].map(|name| (name, lines));
    for (name, lines) in cases.into_iter().chain([("unknown", "hz 7654321")]) {
        for line in lines.split('|') {
            let mut new = old.clone();
            append(&mut new, name, line);
            let shown = changes::of_file(name, &old, &new) + &changes::of_file(name, &new, &old);
            assert!(!shown.contains("hunter2") && !shown.contains("7654321"), "{line}: {shown}");
        }
    }
}

#[test]
fn a_colleagues_changes_are_refused_until_they_are_merged() {
    let mut site = site("sentinel --vip 10.0.0.100");
    let seen = site.seen_at_end();
    in_folder(&mut site, NODE, "hz 20");
    assert!(site.foreign_edits(&seen, false).is_empty());
    on_hosts(&mut site, NODE, "maxmemory 900mb\ninclude /etc/redoubt/more");
    on_hosts(&mut site, "more", "timeout 9");
    on_hosts(&mut site, AGENT, "# Theirs.\nlease-ms: 900");
    files::edit(&mut site.machines[0].facts.files, NODE, |file| file.replace(&"save".into(), []));
    let said = site.foreign_edits(&seen, false).concat();
    for part in ["maxmemory: 900mb -> 614mb", "lease-ms: 900 -> (none)", "save: (none)", "--merge"] {
        assert!(said.contains(part) && !said.contains("hz"), "{part}: {said}");
    }
    assert!(
        site.foreign_edits(&Seen::default(), false).is_empty()
            && site.unseen(&Seen::default(), false).unwrap().is_some()
    );
    assert!(site.unseen(&Seen::default(), true).is_err() && site.unseen(&seen, true).is_ok());

    site.merge(&seen);
    assert!(site.foreign_edits(&seen, true).is_empty() && site.folder.hosts["10.0.0.1"].contains_key("more"));
    assert_eq!(
        plan(&site).matches("write node-6379.conf (hz: (none) -> 20), and").count(),
        3,
        "{}",
        plan(&site)
    );

    on_hosts(&mut site, NODE, "hz 30");
    site.merge(&seen);
    assert!(site.foreign_edits(&seen, true).concat().contains("(hz: 30 -> 20)"));
}

#[test]
fn the_list_that_recover_has_shortened_is_neither_refused_nor_merged() {
    let mut site = site("sentinel --vip 10.0.0.100");
    let seen = site.seen_at_end();
    let refuses = |site: &mut Site, hosts: &[u8]| {
        let list = hosts.iter().map(|host| format!("10.0.0.{host}:26379")).collect();
        files::edit(&mut site.machines[1].facts.files, AGENT, |file| file.update_list("sentinels", list));
        !site.foreign_edits(&seen, false).is_empty()
    };
    assert!(!refuses(&mut site, &[3, 2, 1]));
    assert!(refuses(&mut site, &[2]), "the hosts that were given up still have their data");
    site.machines[0].facts = Facts::default();
    site.machines[2].facts = Facts::default();
    assert!(refuses(&mut site, &[2, 9]));
    let mut host = site.machines[0].host.clone();
    host.address = [10, 0, 0, 9].into();
    site.leaving.push(plan::Leaver { host, is_in_reach: true, may_have_data: true, trusted: None });
    assert!(!refuses(&mut site, &[2, 9]));
    assert!(!refuses(&mut site, &[2]));

    append(&mut site.machines[1].facts.files, AGENT, "lease-ms: 900");
    site.merge(&seen);
    assert_eq!(site.foreign_edits(&seen, true), [""; 0]);
    let merged = files::settings(&site.folder.hosts["10.0.0.2"], AGENT);
    assert_eq!(merged.get("sentinels")[0].words.len(), 3);
    assert_eq!(merged.value("lease-ms").unwrap(), "900");
}

#[test]
fn an_edit_after_the_plan_is_noticed() {
    let site = site("sentinel");
    let (machine, mut now) = (&site.machines[1], site.machines[1].facts.files.clone());
    append(&mut now, "notes", "The folder has no such file.");
    assert_eq!(site.late_edit(machine, &now), None);
    append(&mut now, NODE, "hz 20");
    assert!(site.late_edit(machine, &now).unwrap().contains("node-6379.conf on 10.0.0.2"));
}

#[test]
fn a_change_is_taken_back_without_a_restart_of_the_master_or_its_agent() {
    let site = site("sentinel --vip 10.0.0.100/24");
    let units = vec![plan::AGENT_UNIT.to_owned(), "redoubt-node@6379".into()];
    let now = running(&site, ONE_SHARD, 1);
    assert_eq!(site.free_to_restart(&now, &site.machines[0], units.clone()), [""; 0]);
    // A node that has failed is needed by nobody.
    let now = running(&site, &[&ONE_SHARD[0][..2]], 1);
    assert_eq!(site.free_to_restart(&now, &site.machines[2], units.clone()), units);
}

#[test]
fn an_emptied_host_gets_what_a_colleague_has_given_all_others() {
    let mut site = site("sentinel");
    let seen = site.seen_at_end();
    on_hosts(&mut site, NODE, "include /etc/redoubt/more");
    on_hosts(&mut site, "more", "hz 20");
    append(&mut site.machines[0].facts.files, NODE, "replica-priority 1");
    site.machines[2].facts = Facts::default();
    site.merge(&seen);
    let file = includes::settings(&site.folder.hosts["10.0.0.3"], NODE);
    assert!(file.has("hz") && !file.has("replica-priority"));
}

#[test]
fn neither_an_interrupted_run_nor_an_emptied_host_passes_for_a_colleague() {
    let mut site = site("sentinel");
    let mut seen = site.seen_at_end();
    for value in [20, 30] {
        let authority = crate::folder::new_authority().unwrap().certificate();
        site.folder.hosts.values_mut().for_each(|own| drop(own.insert(TRUSTED.into(), authority.clone())));
        in_folder(&mut site, NODE, &format!("hz {value}"));
        site.folder.raise_revision();
        assert!(site.foreign_edits(&seen, false).is_empty());
        let both = files::bundle([&authority, &site.machines[1].facts.files[TRUSTED]]);
        site.note_start(&mut seen, &both);
        site.machines[0].facts.files = site.folder.hosts["10.0.0.1"].clone();
        site.machines[1].facts.files.insert(TRUSTED.into(), both);
    }
    site.machines[2].facts = Facts { files: [(NODE.into(), "port 1\n".into())].into(), ..Facts::default() };
    assert!(site.foreign_edits(&seen, false).is_empty());

    // Once a run has ended, the way back to an earlier state is somebody else's.
    assert!(site.foreign_edits(&site.seen_at_end(), false).concat().contains("on 10.0.0.2"));
}

#[test]
fn an_edit_undoes_only_this_folders_own_commands() {
    let mut site = site("sentinel");
    let (mut seen, mut now) = (Seen::default(), running(&site, ONE_SHARD, 1));
    now.nodes[0].config.as_mut().unwrap().insert("maxmemory".into(), "1048576".into());
    now.nodes[0].member.info.config_differs = "maxmemory,user a".into();
    now.nodes[0].member.users = Some([("a".into(), "on #0123".into())].into());
    for (line, is_refused) in [("hz 20", false), ("maxmemory 1mb", false), ("maxmemory 2mb", true)] {
        in_folder(&mut site, NODE, line);
        assert_eq!(site.foreign_commands(&seen, &now).concat().contains("maxmemory to 1048576"), is_refused);
    }
    seen.commands.insert("maxmemory".into(), seen::digest("1048576"));
    in_folder(&mut site, NODE, "user a on >revoked");
    assert!(site.foreign_commands(&seen, &now)[0].starts_with("A command has changed user a on"));
    site.folder.raise_revision();
    assert!(site.foreign_commands(&seen, &now).is_empty());
}

#[test]
fn a_stored_record_is_read_whole() {
    let seen: Seen =
        serde_json::from_str(include_str!("../../../../../tests/stored/seen/seen.json")).unwrap();
    let own = Files::from([(NODE.into(), "hz 20\n".into())]);
    assert!(seen.hosts.values().eq([&[seen::state(&own)].into()]));
    assert_eq!(seen.commands["hz"], seen::digest("30"));
    assert!(seen.placements[0].nodes["10.0.0.1:6379"].is_lossless);
}

#[test]
fn settings_that_cost_data_are_told_from_those_that_do_not() {
    for (lines, used_mb, expected) in [
        ("maxmemory 50mb", 100, "Loss(\"10.0.0.1:6379 uses"),
        ("maxmemory 200mb", 100, "{}"),
        ("maxmemory 0", 100, "{}"),
        ("maxmemory 650mb", 700, "{}"),
        ("hz 20", 700, "{}"),
        ("maxmemory-policy allkeys-lru", 100, "{Risk"),
        ("maxmemory-policy volatile-ttl", 610, "{Loss"),
        ("maxmemory-policy allkeys-lru\nmaxmemory 1gb", 610, "{Risk"),
        ("appendonly no", 100, "{Loss"),
        ("appendonly no\nsave 60 1", 100, "{}"),
        ("cluster-node-timeout 5", 100, "milliseconds"),
        ("target-sync-replicas 0", 100, "acknowledged writes"),
        ("target-sync-replicas 0", 100, "cannot fail over"),
    ] {
        // The lines are for one replica, and in an included file.
        let mut site = site("cluster --one-shard");
        in_folder(&mut site, NODE, "include /etc/redoubt/more/*");
        append(site.folder.hosts.get_mut("10.0.0.3").unwrap(), "more/own", lines);
        let mut now = running(&site, ONE_SHARD, used_mb);
        for _ in ["it runs", "it is down"] {
            let found = format!("{:?}", site.dangers(Some(&now)));
            assert!(found.contains(expected), "{lines}: {found}");
            now.nodes[2].config = None;
        }
    }
    let mut site = site("sentinel");
    in_folder(&mut site, NODE, "maxmemory 50mb");
    assert!(site.dangers(None).is_empty());
    for (line, count) in [("appendonly no", 3), ("appendonly yes", 0)] {
        on_hosts(&mut site, NODE, line);
        assert_eq!(site.dangers(None).len(), count);
    }
    in_folder(&mut site, NODE, "maxmemory-policy allkeys-lru");
    in_folder(&mut site, SENTINEL, "sentinel down-after-milliseconds mymaster 5");
    let found = format!("{:?}", site.dangers(None));
    assert!(found.contains("does not answer") && found.contains("milliseconds"), "{found}");
}

#[test]
fn an_older_folder_gains_the_lines_of_init_and_keeps_its_own() {
    let mut site = site("sentinel");
    assert!(site.news().is_empty());
    for own in site.folder.hosts.values_mut() {
        let before = own[NODE].clone();
        files::edit(own, NODE, |file| {
            file.replace(&"runtime-dir".into(), []);
            file.drop_emptied_paragraphs(&before);
        });
    }
    let older = site.folder.hosts.clone();
    for (host, line) in [("10.0.0.2", "runtime-dir /run/own"), ("10.0.0.3", "# runtime-dir /run/none")] {
        append(site.folder.hosts.get_mut(host).unwrap(), NODE, line);
    }
    assert!(site.news().contains(&"    runtime-dir /run/redoubt/node-6379".into()));
    site.add_new_lines();
    let changed =
        |at: usize| changes::of_file(NODE, &site.machines[at].facts.files, site.wanted(&site.machines[at]));
    assert_eq!(
        [changed(0), changed(1), changed(2)],
        [
            NODE,
            "node-6379.conf (runtime-dir: /run/redoubt/node-6379 -> /run/own)",
            "node-6379.conf (runtime-dir: /run/redoubt/node-6379 -> (none))"
        ]
    );
    assert!(site.news().is_empty());

    site.folder.hosts = older;
    in_folder(&mut site, NODE, "appendonly no");
    assert!(site.news().is_empty(), "that line needs an append-only file");
}

#[test]
fn a_sync_before_each_reply_is_offered_where_nobody_has_chosen_otherwise() {
    assert!(site("sentinel --appendfsync everysec").news().is_empty());
    let (mut site, fresh) =
        (site("sentinel"), "no acknowledged write (docs/backups.md).\nappendonly yes\nappendfsync always");
    let former = "a second or two of writes; with `always`, none (docs/backups.md).\nappendonly yes\nappendfsync everysec";
    let new = site.folder.hosts.clone();
    for text in site.folder.hosts.values_mut().filter_map(|own| own.get_mut(NODE)) {
        *text = text.replace(fresh, former);
    }
    site.machines[1].facts.sync_us = Some(1250);
    assert!(site.news().concat().contains("a sync, which takes 1.2 ms on 10.0.0.2."), "{:?}", site.news());
    site.add_new_lines();
    assert_eq!((&site.folder.hosts, site.news()), (&new, Vec::new()));
}

#[test]
fn a_host_measures_its_syncs_and_leaves_no_file() {
    let folder = tempfile::tempdir().unwrap();
    let script =
        format!("{}\nsync_us {}", crate::verbs::hosts::deploy::calls::FUNCTIONS, folder.path().display());
    let said = std::process::Command::new("bash").args(["-c", &script]).output().unwrap();
    // A disk that needs more than 100 ms for each sync gives no figure.
    let is_figure = str::from_utf8(&said.stdout).unwrap().trim().parse::<u64>().is_ok();
    assert!(is_figure || said.status.code() == Some(124), "{said:?}");
    assert_eq!(folder.path().read_dir().unwrap().count(), 0);
}

#[test]
fn a_cluster_that_loses_a_host_gets_fewer_shards_if_they_have_room() {
    let (scratch, mut site) = (tempfile::tempdir().unwrap(), site("cluster"));
    init(scratch.path(), "--mode cluster --memory 1gb --out @ 10.0.0.1 10.0.0.2 10.0.0.3 10.0.0.4").unwrap();
    site.folder = Folder::read(scratch.path()).unwrap();
    site.folder.drop_hosts(&["10.0.0.4".into()]).unwrap();
    let host = site.folder.former_hosts().remove(0);
    site.leaving.push(Leaver { host, is_in_reach: true, may_have_data: true, trusted: None });
    let pairs = [1, 2, 3, 4].map(|host| [(host, 6379), (host % 4 + 1, 6380)]);
    let shards = pairs.each_ref().map(|pair| &pair[..]);
    let now = running(&site, &shards, 100);
    assert_eq!(site.surplus_masters(&now), [now.master_of(3)]);
    assert!(
        site.plan(Some(&now))
            .windows(3)
            .any(|it| matches!(it, [Step::Shrink(3), Step::Remove(_), Step::Join]))
    );
    assert_eq!(site.lack_of_room(&now), None);
    assert!(site.lack_of_room(&running(&site, &shards, 200)).unwrap().contains("might lack room"));
    assert!(site.surplus_masters(&running(&site, &shards[..3], 200)).is_empty());
    assert!(site.may_leave_copies(&site.plan(Some(&now)), &Seen::default(), Some(&now)));
    assert!(!site.may_leave_copies(&[], &Seen::default(), Some(&now)));

    on_hosts(&mut site, NODE, "maxmemory 0");
    site.machines[0].facts.memory_bytes = 1 << 30;
    assert_eq!([200, 400].map(|mb| site.lack_of_room(&running(&site, &shards, mb)).is_some()), [false, true]);

    let threes = [1, 2, 3].map(|port| [(1, port), (2, port), (4, port)]);
    assert!(site.loss_of_copies(&running(&site, &threes.each_ref().map(|it| &it[..]), 1)).is_some());
    assert_eq!([site.loss_of_copies(&now), site.lack_of_masters(&now)], [None, None]);
    site.machines.pop();
    assert!(site.lack_of_masters(&now).is_some());
}

#[test]
fn only_the_copy_of_a_shard_that_has_lost_nothing_is_stale() {
    let site = site("cluster");
    let before = shards::placement(&running(&site, &[&[(1, 1), (2, 1), (3, 1)], &[(2, 2)]], 1), 0);
    let is_stale = |before: &seen::Placement, places: &[&[(u8, u16)]], unix_ms| {
        let mut now = running(&site, places, 1);
        now.nodes[1].member.info.aside_file = "/dump.rdb.aside".into();
        shards::has_stale_copy(before, &now, &now.nodes[1], unix_ms)
    };
    let moved: &[&[_]] = &[&[(2, 2), (3, 1)], &[(1, 1), (2, 1)]];
    let failed_over: &[&[_]] = &[&[(2, 2), (3, 1)], &[(2, 1), (1, 1)]];
    let stayed: &[&[_]] = &[&[(1, 1), (3, 1)], &[(2, 2), (2, 1)]];
    let with = |node: &str, change: fn(&mut seen::Place)| {
        let mut other = before.clone();
        change(other.nodes.get_mut(node).unwrap());
        other
    };
    assert!(is_stale(&before, moved, 0) && !is_stale(&before, moved, 86_400_000));
    assert!(!is_stale(&before, stayed, 0) && !is_stale(&before, failed_over, 0));
    assert!(is_stale(&with("10.0.0.3:1", |it| it.is_lossless = true), failed_over, 0));
    assert!(!is_stale(&with("10.0.0.3:1", |it| it.is_plain_copy = false), moved, 0));
    assert!(!is_stale(&with("10.0.0.1:1", |it| it.run_id.clear()), moved, 0));
}

#[test]
fn a_replaced_host_may_leave_again_unless_the_others_list_it() {
    let (scratch, mut site) = (on_disk(), site("cluster"));
    let read = || Folder::read(scratch.path()).unwrap();
    init(scratch.path(), "--join @ 10.0.0.4").unwrap();
    let (mut folder, listing) = (read(), read().hosts["10.0.0.1"].clone());
    folder.drop_hosts(&["10.0.0.4".into()]).unwrap();
    folder.save().unwrap();
    let left = folder.former_hosts();
    for _ in ["the first time", "when it is back"] {
        read().retire(&left[0]).unwrap();
    }
    site.folder = read();
    assert!(site.hosts_that_left(&[]) == left);
    site.machines[0].facts.files = listing;
    assert!(site.hosts_that_left(&[]).is_empty() && site.hosts_that_left(&["10.0.0.4".into()]) == left);
}
