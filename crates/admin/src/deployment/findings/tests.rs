//! The first thing that `status` asks for has to be one that helps, also when faults come together.

use super::{Act, by_cause};
use crate::deployment::testing::{cluster, under_sentinels, with_sets};
use crate::deployment::{Absence, Deployment, Member, Route, VirtualIp};
use crate::link::info::Info;

fn stop(member: &mut Member) {
    member.absence = Some(Absence::Down("It is silent.".into()));
}

fn first_acts(deployment: &Deployment) -> Vec<Act> {
    by_cause(&deployment.findings())[0].finding.fix.acts.clone()
}

fn acts_of(deployment: &Deployment, name: &str) -> Vec<Act> {
    deployment.findings().into_iter().find(|finding| finding.name == name).unwrap().fix.acts
}

/// One shard with an in-sync set, whose nodes all hear each other.
fn one_shard(hosts: &str) -> Deployment {
    let mut deployment = with_sets(cluster(&[hosts]), &Vec::from_iter(0..hosts.len()));
    let ids = Vec::from_iter(deployment.nodes.iter().filter_map(|node| node.id));
    for node in &mut deployment.nodes {
        node.member.users = Some([("default".into(), "on nopass".into())].into());
        let view = node.cluster.as_mut().unwrap();
        view.alive.extend(&ids);
        view.heard.extend(&ids);
    }
    deployment
}

fn with_virtual_ip(mut deployment: Deployment) -> Deployment {
    deployment.virtual_ips.push(VirtualIp {
        address: "v:7000".parse().unwrap(),
        run_id: Err("It is silent.".into()),
        route: Route::Near,
    });
    deployment
}

#[test]
fn a_sick_disk_comes_before_the_recovery_that_needs_it() {
    let mut deployment = under_sentinels("abc", "abc");
    deployment.sentinels[..2].iter_mut().for_each(|sentinel| stop(&mut sentinel.member));
    stop(&mut deployment.nodes[0].member);
    deployment.nodes[2].member.info.read("\nsickness:disk-full");
    assert_eq!(first_acts(&deployment), [Act::Repair { host: "c".into() }]);
}

#[test]
fn a_lone_master_that_waits_for_its_disk_is_not_said_to_miss_its_voters() {
    let mut deployment = under_sentinels("abc", "abc");
    deployment.nodes[0].member.info.read("\ninsync_state:stalled\ninsync_replicas:0\nsickness:disk-full");
    assert_eq!(acts_of(&deployment, "master-refuses"), [Act::Repair { host: "a".into() }]);
}

#[test]
fn a_sentinel_that_keeps_a_damaged_state_is_reported() {
    let mut deployment = under_sentinels("ab", "abc");
    deployment.sentinels[2].member.info.read("\ndamaged_files:1");
    assert_eq!(acts_of(&deployment, "files-damaged"), [Act::Repair { host: "c".into() }]);
}

#[test]
fn all_dead_nodes_are_removed_at_once_and_only_while_service_works() {
    let mut deployment = cluster(&["abc"]);
    deployment.nodes[1..].iter_mut().for_each(|node| stop(&mut node.member));
    assert_eq!(first_acts(&deployment)[1], Act::run(["remove", "b:7001,c:7002"]));
    deployment.nodes[0].member.info.read("\ninsync_state:stalled");
    assert_eq!(first_acts(&deployment)[1], Act::Wait);
}

#[test]
fn a_cut_between_two_nodes_is_found_although_neither_counts_as_failed() {
    let mut deployment = one_shard("abc");
    assert!(deployment.findings().is_empty());
    let unheard = deployment.nodes[2].id.unwrap();
    deployment.nodes[1].cluster.as_mut().unwrap().heard.remove(&unheard);
    assert_eq!(first_acts(&deployment), [Act::Connect { members: vec!["b:7001".into(), "c:7002".into()] }]);
}

#[test]
fn a_cluster_on_two_hosts_needs_a_third_and_takes_one_that_has_lost_its_files() {
    let mut deployment = one_shard("ab");
    assert_eq!(first_acts(&deployment), [Act::Provide]);
    deployment.inspection.strays.push("c:7002".parse().unwrap());
    assert_eq!(first_acts(&deployment), [Act::run(["add", "c"])]);
}

#[test]
fn after_a_recovery_the_agents_come_before_the_removal_of_dead_nodes() {
    let mut deployment = with_virtual_ip(under_sentinels("ab", "ac"));
    stop(&mut deployment.nodes[1].member);
    assert_eq!(
        first_acts(&deployment),
        [Act::Agents { sentinels: vec!["a:26379".into(), "c:26380".into()] }]
    );
}

#[test]
fn the_virtual_ip_needs_most_sentinels_also_if_the_master_stays() {
    let deployment = under_sentinels("ab", "acc");
    assert!(deployment.losses().of_host("c").is_harmless());
    assert!(!with_virtual_ip(deployment).losses().of_host("c").is_harmless());
}

#[test]
fn a_second_master_is_first_left_to_the_sentinels() {
    let mut deployment = under_sentinels("ab", "abc");
    deployment.nodes[1].member.info = Info::parse("role:master");
    assert_eq!(acts_of(&deployment, "second-master")[0], Act::Wait);
}

#[test]
fn a_returned_master_that_waits_for_its_set_is_not_said_to_lose_writes() {
    for (state, loses) in [("off", true), ("waiting", false), ("stalled", false)] {
        let mut deployment = under_sentinels("ab", "abc");
        deployment.nodes[1].member.info = Info::parse(&format!("role:master\ninsync_state:{state}"));
        let finding = deployment.findings().into_iter().find(|it| it.name == "second-master").unwrap();
        assert_eq!(finding.text.contains("will be lost"), loses, "{}", finding.text);
    }
}

#[test]
fn a_repaired_disk_is_followed_by_the_rewrite_that_failed_on_it() {
    let mut deployment = cluster(&["ab"]);
    deployment.nodes[1]
        .member
        .info
        .read("\naof_enabled:1\naof_last_write_status:err\naof_last_bgrewrite_status:err");
    assert_eq!(first_acts(&deployment)[1], Act::send(&deployment.nodes[1].member, "BGREWRITEAOF"));
}

#[test]
fn an_interrupted_recovery_is_finished_before_slots_are_covered() {
    let mut deployment = one_shard("abc");
    deployment.shards[0].slots = (0..100).collect();
    let master = &mut deployment.nodes[0];
    master.member.info = Info::parse("role:master\ninsync_state:stalled\ninsync_epoch:4");
    master.cluster.as_mut().unwrap().insync.insert("state".into(), "blocked".into());
    assert_eq!(first_acts(&deployment), [Act::run(["recover"])]);
}

#[test]
fn a_cluster_that_is_down_for_a_node_behind_a_cut_needs_that_cut_mended() {
    let mut deployment = one_shard("abc");
    let unheard = deployment.nodes[0].id.unwrap();
    let view = deployment.nodes[2].cluster.as_mut().unwrap();
    view.heard.remove(&unheard);
    view.is_up = false;
    assert!(matches!(first_acts(&deployment)[..], [Act::Connect { .. }]));
}

#[test]
fn quorums_that_differ_are_set_to_the_majority() {
    let mut deployment = under_sentinels("abc", "abcde");
    deployment.sentinels[0].master.insert("quorum".into(), "1".into());
    assert_eq!(
        acts_of(&deployment, "sentinel-settings-differ"),
        [Act::run(["config", "set", "quorum", "3"])]
    );
}

#[test]
fn the_fix_of_one_shards_memory_limit_leaves_other_shards_alone() {
    let mut deployment = cluster(&["ab", "bc"]);
    for (node, limit) in deployment.nodes.iter_mut().zip(["1", "2", "8", "8"]) {
        node.config = Some([("maxmemory".into(), limit.into())].into());
    }
    assert_eq!(
        acts_of(&deployment, "settings-differ"),
        [Act::send(&deployment.nodes[1].member, "CONFIG SET maxmemory 1")]
    );
}

#[test]
fn a_volatile_policy_without_keys_that_expire_evicts_nothing() {
    for (expires, is_full) in [(0, true), (5, false)] {
        let mut deployment = cluster(&["ab"]);
        deployment.nodes[0].member.info.read(&format!(
            "\nmaxmemory:100\nused_memory:101\nmaxmemory_policy:volatile-lru\ndb0:keys=9,expires={expires}"
        ));
        assert_eq!(deployment.findings().iter().any(|finding| finding.name == "memory-full"), is_full);
    }
}

#[test]
fn an_id_that_two_sentinels_share_comes_first() {
    let mut deployment = under_sentinels("abc", "abc");
    deployment.sentinels[1..].iter_mut().for_each(|sentinel| sentinel.id = "copied".into());
    assert_eq!(by_cause(&deployment.findings())[0].finding.name, "sentinel-id-shared");
}

#[test]
fn the_links_to_an_in_sync_replica_come_before_a_recovery() {
    let mut deployment = under_sentinels("ab", "abc");
    stop(&mut deployment.nodes[0].member);
    deployment.nodes[1].member.info.read("\ninsync_copy:1");
    let fields = |pairs: [(&str, &str); 3]| pairs.map(|(name, value)| (name.into(), value.into())).into();
    for sentinel in &mut deployment.sentinels {
        sentinel.insync = fields([("state", "blocked"), ("epoch", "4"), ("copies", "0 1")]);
        sentinel.replicas.push(fields([("ip", "b"), ("port", "7001"), ("flags", "s_down,slave")]));
    }
    assert!(matches!(first_acts(&deployment)[..], [Act::Connect { .. }]));
}

#[test]
fn a_set_that_misses_its_former_master_needs_no_new_host() {
    let mut deployment = with_sets(cluster(&["a", "b"]), &[]);
    deployment.nodes[0].config = Some([("target-sync-replicas".into(), "1".into())].into());
    deployment.shards[1].slots = Default::default();
    stop(&mut deployment.nodes[1].member);
    assert_eq!(acts_of(&deployment, "set-incomplete"), [Act::start([&deployment.nodes[1].member])]);
}

#[test]
fn a_cut_between_sentinels_that_have_never_met_comes_before_the_blocked_set() {
    let mut deployment = under_sentinels("abc", "abc");
    deployment.sentinels.iter_mut().for_each(|sentinel| sentinel.member.info.sentinel_masters = Some(1));
    deployment.sentinels[0].insync.insert("state".into(), "blocked".into());
    let silent = [("ip", "c"), ("port", "7002"), ("flags", "s_down,slave")];
    deployment.sentinels[0].replicas.push(silent.map(|(name, value)| (name.into(), value.into())).into());
    assert_eq!(first_acts(&deployment), [Act::Connect { members: vec!["a:26379".into(), "c:26381".into()] }]);
}

#[test]
fn a_changed_setting_is_declared_only_where_it_has_changed() {
    let mut deployment = one_shard("abc");
    deployment.nodes[1].member.info.read("\nconfig_differs:hz");
    assert_eq!(
        first_acts(&deployment),
        [Act::Declare { members: vec!["b:7001".into()], settings: vec!["hz".into()] }]
    );
}

#[test]
fn a_set_that_a_switchover_has_raised_is_lowered_and_not_declared() {
    let mut deployment = one_shard("abc");
    for node in &mut deployment.nodes {
        node.config = Some([("target-sync-replicas".into(), "2".into())].into());
        node.member
            .info
            .read("\ninsync_replicas:2\nconfig_differs:target-sync-replicas\nset_raised:from=1,to=2");
    }
    assert_eq!(first_acts(&deployment), [Act::run(["switchover", "--to", "a:7000"])]);
}

#[test]
fn a_client_with_many_unread_replies_is_named() {
    for (bytes, is_found) in [(100 << 20, true), (10 << 20, false)] {
        let mut deployment = under_sentinels("abc", "abc");
        let lines = format!(
            "\nslowest_reader_id:7\nslowest_reader_addr:app:4711\nslowest_reader_unread_bytes:{bytes}"
        );
        deployment.nodes[1].member.info.read(&lines);
        let found = deployment.findings().into_iter().find(|finding| finding.name == "client-reads-slowly");
        assert_eq!(found.is_some_and(|it| it.text.contains("app:4711 has not read 100.00 MiB")), is_found);
    }
}
