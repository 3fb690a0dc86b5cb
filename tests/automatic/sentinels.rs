//! The workflows under Sentinels.

use std::collections::HashMap;
use std::fs;
use std::time::Duration;

use futures_util::future::try_join_all;
use redoubt_harness::client;
use redoubt_harness::server::{Server, ServerSpec};
use redoubt_harness::wait;

use crate::tutorial::Tutorial;
use crate::{LIMIT, answers, ctl, field, is_member, is_protected, obeys, ours, say, shows};

const ENDED: &str = "are no longer protected";

/// Waits until a Sentinel gives this reason for the lack of a set.
async fn explains(sentinel: &Server, reason: &str) {
    let probe = async || {
        let fields: HashMap<String, String> = sentinel.ask(&["SENTINEL", "INSYNC", "m"]).await.unwrap();
        fields.get("why").filter(|why| why.contains(reason)).map(drop).ok_or(format!("{fields:?}"))
    };
    wait::calmly_until(&format!("the Sentinel says '{reason}'"), LIMIT, probe).await.unwrap();
}

#[tokio::test]
async fn replicas_without_sentinels_have_no_set_and_are_promoted_by_hand() {
    let mut tutorial = Tutorial::start(&ours(), 0, &[]).await;
    tutorial.nodes[0].restart().await.unwrap();
    obeys(&tutorial.nodes[0], "SET k 1").await;
    answers(&tutorial.nodes[1], "GET k", "1").await;
    obeys(&tutorial.nodes[1], "REPLICAOF NO ONE").await;
    obeys(&tutorial.nodes[1], "SET k 2").await;
    for node in &tutorial.nodes {
        assert_eq!(field(node, "insync_state").await, "off");
        assert!(
            !node.dir().join("dump.rdb.insync").exists() && !node.dir().join("dump.rdb.lineage").exists()
        );
    }
}

#[tokio::test]
async fn a_cache_has_no_set() {
    let tutorial =
        Tutorial::start(&ours(), 3, &["save ''", "maxmemory 100mb", "maxmemory-policy allkeys-lru"]).await;
    explains(&tutorial.sentinels[0], "is a cache").await;
    assert_eq!(field(&tutorial.nodes[0], "insync_state").await, "off");
}

#[tokio::test]
async fn two_sentinels_keep_no_set_so_one_may_die_with_the_replicas() {
    let mut tutorial = Tutorial::start(&ours(), 2, &[]).await;
    explains(&tutorial.sentinels[0], "needs 3 Sentinels").await;
    let status = ctl(&format!("status {}", tutorial.sentinels[0].addr())).await;
    assert!(status.contains("has no in-sync set: a set needs 3 Sentinels"), "{status}");
    tutorial.nodes[1..].iter_mut().chain(&mut tutorial.sentinels[1..]).for_each(|it| it.kill().unwrap());
    obeys(&tutorial.nodes[0], "SET k 1").await;
}

#[tokio::test]
async fn the_set_begins_by_itself_and_outlives_a_reset_and_a_stop_of_each_master() {
    let mut tutorial = Tutorial::protected(&[]).await;
    tutorial.logs("Writes are protected").await;
    for sentinel in &tutorial.sentinels {
        obeys(sentinel, "SENTINEL RESET *").await;
        answers(sentinel, "INFO sentinel", "slaves=2,sentinels=3").await;
    }
    for _ in 0..2 {
        let master = tutorial.master().await;
        tutorial.nodes[master].terminate().await.unwrap();
        answers(&tutorial.nodes[tutorial.master().await], "GET k", "first").await;
        tutorial.revive().await;
    }
    let file = tutorial.nodes[tutorial.master().await].dir().join("server.conf");
    assert!(!fs::read_to_string(file).unwrap().contains("sync-replicas"));
    assert!(tutorial.servers().all(|server| !server.log().contains(ENDED)));
}

/// Counts `n` up on whichever node takes it, across a SENTINEL FAILOVER. No acknowledged step may be lost.
async fn fails_over_without_loss(tutorial: &Tutorial) {
    let count = async || {
        let mut acknowledged = 0;
        let mut link = client::connect(tutorial.nodes[0].addr(), LIMIT).await.unwrap();
        while let Ok(count) = client::cmd(&["INCR", "n"]).query_async::<u64>(&mut link).await {
            acknowledged = count;
        }
        acknowledged
    };
    let order = async || {
        answers(&tutorial.nodes[1], "EXISTS n", "1").await;
        answers(&tutorial.sentinels[0], "SENTINEL FAILOVER m", "OK").await;
    };
    let (acknowledged, ()) = tokio::join!(tokio::time::timeout(LIMIT, count()), order());
    let port = wait::until("the old master follows", LIMIT, async || {
        field(&tutorial.nodes[0], "master_port").await.parse::<u16>()
    });
    let port = port.await.unwrap();
    let master = tutorial.nodes.iter().find(|node| node.port() == port).unwrap();
    let kept = wait::until("the new master answers", LIMIT, async || master.ask::<u64>(&["GET", "n"]).await);
    assert!(kept.await.unwrap() >= acknowledged.unwrap());
}

#[tokio::test]
async fn sentinel_failover_loses_nothing_and_keeps_the_set() {
    let mut tutorial = Tutorial::protected(&[]).await;
    fails_over_without_loss(&tutorial).await;
    assert!(tutorial.servers().all(|server| !server.log().contains(ENDED)));
}

#[tokio::test]
async fn sentinel_failover_loses_nothing_without_a_set() {
    fails_over_without_loss(&Tutorial::start(&ours(), 3, &["target-sync-replicas 0"]).await).await;
}

#[tokio::test]
async fn sentinel_failover_without_a_majority_ends_the_set_until_the_others_are_back() {
    let mut tutorial = Tutorial::protected(&[]).await;
    tutorial.sentinels[1..].iter_mut().chain(&mut tutorial.nodes[..1]).for_each(|it| it.kill().unwrap());
    answers(&tutorial.sentinels[0], "SENTINEL FAILOVER m", "OK").await;
    tutorial.logs("+switch-master").await;
    tutorial.logs(ENDED).await;
    tutorial.revive().await;
    let master = tutorial.master().await;
    assert_ne!(master, 0);
    answers(&tutorial.nodes[master], "GET k", "first").await;
}

#[tokio::test]
async fn replicaof_no_one_makes_a_master_when_all_else_is_gone() {
    let mut tutorial = Tutorial::protected(&[]).await;
    let [master, member, spare] = tutorial.roles().await;
    tutorial.sentinels.iter_mut().for_each(|sentinel| sentinel.kill().unwrap());
    tutorial.nodes[master].kill().unwrap();
    obeys(&tutorial.nodes[member], "REPLICAOF NO ONE").await;
    obeys(&tutorial.nodes[member], "APPEND k ,second").await;
    obeys(&tutorial.nodes[spare], &format!("REPLICAOF 127.0.0.1 {}", tutorial.nodes[member].port())).await;
    answers(&tutorial.nodes[spare], "GET k", "first,second").await;
    tutorial.logs(ENDED).await;
}

#[tokio::test]
async fn a_replica_that_was_made_a_master_by_mistake_is_taken_back() {
    let tutorial = Tutorial::protected(&[]).await;
    let [master, member, _] = tutorial.roles().await;
    obeys(&tutorial.nodes[member], "REPLICAOF NO ONE").await;
    obeys(&tutorial.nodes[master], "SET k second").await;
    tutorial.follow(master).await;
    answers(&tutorial.nodes[tutorial.master().await], "GET k", "second").await;
}

#[tokio::test]
async fn a_replica_that_was_made_a_master_while_its_own_restarted_empty_keeps_the_data() {
    let mut tutorial = Tutorial::protected(&["save ''"]).await;
    let [master, member, _] = tutorial.roles().await;
    tutorial.sentinels.iter().for_each(|sentinel| sentinel.freeze().unwrap());
    tutorial.nodes[master].kill().unwrap();
    obeys(&tutorial.nodes[member], "REPLICAOF NO ONE").await;
    tutorial.nodes[master].restart().await.unwrap();
    tutorial.sentinels.iter().for_each(|sentinel| sentinel.thaw().unwrap());
    assert_eq!(tutorial.read().await, "first");
}

#[tokio::test]
async fn failover_to_the_spare_and_its_priority_take_it_into_the_set() {
    let tutorial = Tutorial::protected(&[]).await;
    let [master, _, spare] = tutorial.roles().await;
    obeys(&tutorial.nodes[master], &format!("FAILOVER TO 127.0.0.1 {}", tutorial.nodes[spare].port())).await;
    tutorial.follow(spare).await;

    let [master, _, spare] = tutorial.roles().await;
    obeys(&tutorial.nodes[spare], "CONFIG SET replica-priority 1").await;
    let has_joined =
        async || is_member(&tutorial.nodes[spare], &tutorial.nodes[master]).await.then_some(()).ok_or("no");
    wait::calmly_until("the preferred replica is in the set", LIMIT, has_joined).await.unwrap();
    assert_eq!(tutorial.roles().await[1], spare);
}

#[tokio::test]
async fn redoubtctl_switches_over_to_the_spare_and_leaves_the_set_automatic() {
    let tutorial = Tutorial::protected(&[]).await;
    let spare = &tutorial.nodes[tutorial.roles().await[2]];
    ctl(&format!("switchover {} --to {} --yes", tutorial.sentinels[0].addr(), spare.addr())).await;
    shows(spare, "insync_settings", "auto,0,0").await;
    assert_eq!(tutorial.nodes[tutorial.master().await].port(), spare.port());
}

#[tokio::test]
async fn replicaof_another_master_leaves_the_set() {
    let mut tutorial = Tutorial::protected(&[]).await;
    let [_, member, _] = tutorial.roles().await;
    let other = ServerSpec::with_file("other", &ours().node, &["repl-diskless-sync-delay 0"]);
    let other = other.start(&tutorial.scratch).await.unwrap();
    obeys(&other, "SET k other").await;
    // As with Redis, the Sentinels would take the replica back after a while.
    tutorial.sentinels.iter_mut().for_each(|sentinel| sentinel.kill().unwrap());
    obeys(&tutorial.nodes[member], &format!("REPLICAOF 127.0.0.1 {}", other.port())).await;
    answers(&tutorial.nodes[member], "GET k", "other").await;
}

#[tokio::test]
async fn failovers_go_on_after_sentinel_remove_and_monitor_on_all() {
    let mut tutorial = Tutorial::protected(&[]).await;
    for sentinel in &tutorial.sentinels {
        obeys(sentinel, "SENTINEL REMOVE m").await;
    }
    shows(&tutorial.nodes[0], "insync_state", "off").await;
    for sentinel in &tutorial.sentinels {
        obeys(sentinel, &format!("SENTINEL MONITOR m 127.0.0.1 {} 2", tutorial.nodes[0].port())).await;
    }
    tutorial.survives_its_master().await;
}

#[tokio::test]
async fn failovers_go_on_after_all_sentinels_have_got_new_files() {
    let mut tutorial = Tutorial::protected(&[]).await;
    let epoch = field(&tutorial.nodes[0], "insync_epoch").await;
    (0..3).for_each(|s| tutorial.renew_file(s));
    tutorial.revive().await;
    tutorial.is_told_after(0, &epoch).await;
    tutorial.survives_its_master().await;
}

#[tokio::test]
async fn a_restart_of_everything_with_the_first_files_waits_for_the_last_master_and_needs_nobody() {
    for line in ["appendonly yes", "appendonly no"] {
        let mut tutorial = Tutorial::protected(&[line]).await;
        let files = tutorial.nodes.iter().map(|node| fs::read(node.dir().join("server.conf")).unwrap());
        let files = Vec::from_iter(files);
        tutorial.nodes[0].kill().unwrap();
        let last = tutorial.master().await;
        tutorial.write("second").await;
        obeys(&tutorial.nodes[last], "SAVE").await;
        (0..3).for_each(|s| tutorial.renew_file(s));
        tutorial.nodes[1..].iter_mut().for_each(|node| node.kill().unwrap());
        for (node, file) in tutorial.nodes.iter().zip(files) {
            fs::write(node.dir().join("server.conf"), file).unwrap();
        }
        let last_port = tutorial.nodes[last].port();
        try_join_all(tutorial.servers().filter(|it| it.port() != last_port).map(Server::revive))
            .await
            .unwrap();
        tutorial.logs("or else all Sentinels and all nodes").await;
        tutorial.revive().await;
        assert_eq!(tutorial.read().await, "second", "{line}");
        tutorial.survives_its_master().await;
    }
}

#[tokio::test]
async fn a_sentinel_with_a_new_file_does_not_take_an_old_hello_of_its_own_for_that_of_a_peer() {
    let mut tutorial = Tutorial::protected(&[]).await;
    let former = say(&tutorial.sentinels[0], "SENTINEL MYID").await;
    tutorial.renew_file(0);
    tutorial.revive().await;
    answers(&tutorial.sentinels[0], "INFO sentinel", "sentinels=3").await;
    let (own, master) = (tutorial.sentinels[0].port(), tutorial.nodes[0].port());
    // The epoch of the second hello shows that both have arrived.
    let peer = (tutorial.sentinels[1].port(), say(&tutorial.sentinels[1], "SENTINEL MYID").await);
    for (port, id, epoch) in [(own, former, 0), (peer.0, peer.1, 77)] {
        let hello = format!("127.0.0.1,{port},{id},{epoch},m,127.0.0.1,{master},0");
        tutorial.nodes[0].ask::<u32>(&["PUBLISH", "__sentinel__:hello", &hello]).await.unwrap();
    }
    let has_heard = async || tutorial.sentinels[0].log().contains("+new-epoch 77").then_some(()).ok_or("no");
    wait::calmly_until("the hellos have arrived", LIMIT, has_heard).await.unwrap();
    assert!(say(&tutorial.sentinels[0], "INFO sentinel").await.contains("sentinels=3"));
}

#[tokio::test]
async fn sentinels_that_were_replaced_at_other_addresses_count_after_the_advised_prune() {
    let mut tutorial = Tutorial::protected(&[]).await;
    let epoch = field(&tutorial.nodes[0], "insync_epoch").await;
    tutorial.sentinels[1..].iter_mut().for_each(|sentinel| sentinel.kill().unwrap());
    tutorial.sentinels.truncate(1);
    for number in [3, 4] {
        tutorial.add_sentinel(&ours(), number).await;
    }
    explains(&tutorial.sentinels[0], "send SENTINEL PRUNE m").await;
    for sentinel in &tutorial.sentinels {
        say(sentinel, "SENTINEL PRUNE m").await;
    }
    tutorial.is_told_after(0, &epoch).await;
    tutorial.survives_its_master().await;
}

#[tokio::test]
async fn replicas_that_know_their_master_by_another_name_get_a_set() {
    let mut tutorial = Tutorial::start(&ours(), 0, &[]).await;
    for replica in &tutorial.nodes[1..] {
        obeys(replica, &format!("REPLICAOF localhost {}", tutorial.nodes[0].port())).await;
    }
    for number in 0..3 {
        tutorial.add_sentinel(&ours(), number).await;
    }
    let is_whole = async || is_protected(&tutorial.nodes[0]).await.then_some(()).ok_or("no");
    wait::calmly_until("writes are protected", LIMIT, is_whole).await.unwrap();
}

#[tokio::test]
async fn a_sentinel_with_a_new_file_does_not_end_the_set_for_the_only_replica_that_it_knows() {
    let mut tutorial = Tutorial::protected(&[]).await;
    let [master, member, spare] = tutorial.roles().await;
    obeys(&tutorial.nodes[spare], "CONFIG SET replica-read-only no").await;
    tutorial.nodes[member].kill().unwrap();
    shows(&tutorial.nodes[master], "insync_replicas", "0").await;
    let epoch = field(&tutorial.nodes[master], "insync_epoch").await;
    tutorial.renew_file(0);
    tutorial.sentinels[0].restart().await.unwrap();
    answers(&tutorial.sentinels[0], "INFO sentinel", "slaves=1,sentinels=3").await;
    tutorial.is_told_after(master, &epoch).await;
    tutorial.revive().await;
    tutorial.master().await;
    assert!(tutorial.servers().all(|server| !server.log().contains(ENDED)));
}

#[tokio::test]
async fn the_takeover_of_one_master_does_not_look_like_a_loss_to_another_of_the_same_sentinels() {
    let mut tutorial = Tutorial::protected(&["appendonly yes"]).await;
    let mut other = Tutorial::start(&ours(), 0, &[]).await;
    for sentinel in &tutorial.sentinels {
        obeys(sentinel, &format!("SENTINEL MONITOR other 127.0.0.1 {} 2", other.nodes[0].port())).await;
    }
    shows(&other.nodes[0], "insync_replicas", "1").await;
    other.nodes[0].kill().unwrap();
    let has_successor = async || {
        let protected = [is_protected(&other.nodes[1]).await, is_protected(&other.nodes[2]).await];
        protected.iter().position(|it| *it).ok_or("no")
    };
    let master = 1 + wait::calmly_until("a replica has taken over", LIMIT, has_successor).await.unwrap();
    other.nodes[master].kill().unwrap();
    obeys(&other.nodes[3 - master], "REPLICAOF NO ONE").await;
    let named = format!("address=127.0.0.1:{}", other.nodes[3 - master].port());
    answers(&tutorial.sentinels[0], "INFO sentinel", &named).await;
    tutorial.survives_its_master().await;
    let epoch = field(&tutorial.nodes[0], "insync_epoch").await;
    assert!(epoch.parse::<u64>().unwrap() < 1000, "{epoch}");
}

#[tokio::test]
async fn replicas_that_want_no_set_join_none() {
    let tutorial = Tutorial::protected(&[]).await;
    for replica in &tutorial.nodes[1..] {
        obeys(replica, "CONFIG SET target-sync-replicas 0").await;
    }
    explains(&tutorial.sentinels[0], "nor target-sync-replicas 0").await;
    tutorial.logs(ENDED).await;
}

#[tokio::test]
async fn one_failover_right_after_another_keeps_the_set() {
    let mut tutorial = Tutorial::protected(&[]).await;
    for _ in 0..5 {
        let named = async || {
            tutorial.sentinels[0]
                .ask::<(String, u16)>(&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", "m"])
                .await
                .unwrap()
        };
        let before = named().await;
        answers(&tutorial.sentinels[0], "SENTINEL FAILOVER m", "OK").await;
        let has_moved = async || (named().await != before).then_some(()).ok_or("no");
        wait::until("the master has moved", LIMIT, has_moved).await.unwrap();
    }
    assert!(tutorial.servers().all(|server| !server.log().contains(ENDED)));
}

#[tokio::test]
async fn sentinels_that_are_stopped_end_the_set_so_that_the_nodes_need_them_no_more() {
    let mut tutorial = Tutorial::protected(&[]).await;
    try_join_all(tutorial.sentinels.iter_mut().map(Server::terminate)).await.unwrap();
    tutorial.nodes[1..].iter_mut().for_each(|replica| replica.kill().unwrap());
    obeys(&tutorial.nodes[0], "SET k second").await;
    tutorial.revive().await;
    answers(&tutorial.nodes[tutorial.master().await], "GET k", "second").await;
}

#[tokio::test]
async fn a_master_that_is_stopped_waits_until_its_replica_has_joined() {
    let mut tutorial = Tutorial::protected(&["appendonly yes"]).await;
    tutorial.nodes[1..].iter_mut().for_each(|replica| replica.kill().unwrap());
    shows(&tutorial.nodes[0], "insync_replicas", "0").await;
    tutorial.sentinels.iter().for_each(|sentinel| sentinel.freeze().unwrap());
    tutorial.nodes[1].restart().await.unwrap();
    tutorial.nodes[1].catches_up(&tutorial.nodes[0], LIMIT).await.unwrap();
    obeys(&tutorial.nodes[0], "CONFIG SET shutdown-timeout 60").await;
    say(&tutorial.nodes[0], "SHUTDOWN").await;
    tutorial.sentinels.iter().for_each(|sentinel| sentinel.thaw().unwrap());
    shows(&tutorial.nodes[1], "role", "master").await;
    answers(&tutorial.nodes[1], "GET k", "first").await;
}

#[tokio::test]
async fn a_master_that_is_stopped_does_not_wait_for_a_replica_that_may_not_join() {
    let mut tutorial = Tutorial::protected(&[]).await;
    obeys(&tutorial.nodes[2], "CONFIG SET replica-priority 0").await;
    tutorial.nodes[1].kill().unwrap();
    shows(&tutorial.nodes[0], "insync_replicas", "0").await;
    obeys(&tutorial.nodes[0], "CONFIG SET shutdown-timeout 3600").await;
    tutorial.nodes[0].terminate().await.unwrap();
}

#[tokio::test]
async fn one_sentinel_at_a_time_is_restarted_without_an_end_of_the_set() {
    let mut tutorial = Tutorial::protected(&[]).await;
    for s in 0..3 {
        tutorial.sentinels[s].terminate().await.unwrap();
        tutorial.revive().await;
        for sentinel in &tutorial.sentinels {
            // CKQUORUM already counts a Sentinel to which this one has yet to connect again.
            let reaches_all = async || {
                let fields: HashMap<String, String> =
                    sentinel.ask(&["SENTINEL", "INSYNC", "m"]).await.unwrap();
                (fields["sentinels-in-reach"] == "3").then_some(()).ok_or("no")
            };
            wait::calmly_until("all Sentinels are in reach", LIMIT, reaches_all).await.unwrap();
        }
    }
    tutorial.survives_its_master().await;
    assert!(tutorial.servers().all(|server| !server.log().contains(ENDED)));
}

#[tokio::test]
async fn a_kill_of_everything_needs_nobody_whatever_the_nodes_save() {
    for (line, kept) in [("appendonly yes", "second"), ("appendonly no", "first"), ("save ''", "")] {
        let mut tutorial = Tutorial::protected(&[line]).await;
        if kept == "first" {
            obeys(&tutorial.nodes[0], "SAVE").await;
        }
        tutorial.write("second").await;
        tutorial.servers().for_each(|server| server.kill().unwrap());
        tutorial.revive().await;
        assert_eq!(tutorial.read().await, kept, "{line}");
    }
}

#[tokio::test]
async fn a_clean_restart_of_everything_keeps_the_data_or_takes_the_backup_that_was_put_in_their_place() {
    let mut tutorial = Tutorial::protected(&["appendonly no"]).await;
    obeys(&tutorial.nodes[0], "SAVE").await;
    let backup = fs::read(tutorial.nodes[0].dir().join("dump.rdb")).unwrap();
    tutorial.write("second").await;
    for kept in ["second", "first"] {
        let master = tutorial.master().await;
        try_join_all(tutorial.servers().map(Server::terminate)).await.unwrap();
        if kept == "first" {
            fs::write(tutorial.nodes[master].dir().join("dump.rdb"), &backup).unwrap();
        }
        tutorial.revive().await;
        assert_eq!(tutorial.read().await, kept);
    }
}

#[tokio::test]
async fn the_spare_does_not_take_over_from_a_master_that_has_died_with_its_member() {
    let mut tutorial = Tutorial::protected(&["appendonly yes"]).await;
    let [master, member, spare] = tutorial.roles().await;
    tutorial.nodes[spare].freeze().unwrap();
    obeys(&tutorial.nodes[master], "SET k second").await;
    for node in [master, member] {
        tutorial.nodes[node].kill().unwrap();
    }
    tutorial.nodes[spare].thaw().unwrap();
    tutorial.logs("no node of the in-sync set").await;
    assert_eq!(field(&tutorial.nodes[spare], "role").await, "slave");
    tutorial.nodes[member].restart().await.unwrap();
    answers(&tutorial.nodes[tutorial.master().await], "GET k", "second").await;
}

#[tokio::test]
async fn a_former_master_that_restarts_takes_no_write() {
    let mut tutorial = Tutorial::protected(&["appendonly yes"]).await;
    tutorial.nodes[0].kill().unwrap();
    tutorial.master().await;
    tutorial.sentinels.iter().for_each(|sentinel| sentinel.freeze().unwrap());
    tutorial.nodes[0].restart().await.unwrap();
    let write =
        client::ask::<String>(tutorial.nodes[0].addr(), Duration::from_secs(1), &["SET", "k", "lost"]);
    assert!(write.await.is_err());
}
