//! Which full synchronisations set a node's data aside, and that a node starts from what they leave.

use std::time::Duration;

use redoubt_harness::binaries::Binaries;
use redoubt_harness::cluster::{Cluster, Shape};
use redoubt_harness::scratch::Scratch;
use redoubt_harness::server::Server;

use crate::resync::{logged, scratch, start};

const LIMIT: Duration = Duration::from_secs(30);

async fn follow(replica: &Server, master: &Server) {
    let () = replica.ask(&["REPLICAOF", "127.0.0.1", &master.port().to_string()]).await.unwrap();
    replica.follows(master, LIMIT).await.unwrap();
}

async fn set(server: &Server, key: &str) {
    let () = server.ask(&["SET", key, "1"]).await.unwrap();
}

async fn keys(server: &Server) -> Vec<String> {
    let mut keys: Vec<String> = server.ask(&["KEYS", "*"]).await.unwrap();
    keys.sort();
    keys
}

/// The keys that a spare node finds in the data that `server` has set aside.
async fn keys_aside(scratch: &Scratch, server: &Server) -> Vec<String> {
    logged(server, "The replaced data are in").await;
    let mut spare = start(scratch, &format!("spare-of-{}", server.name()), &["save \"\""]).await;
    spare.kill().unwrap();
    std::fs::copy(server.dir().join("dump.rdb.aside"), spare.dir().join("dump.rdb")).unwrap();
    spare.restart().await.unwrap();
    keys(&spare).await
}

#[tokio::test]
async fn data_that_make_way_for_an_unrelated_history_are_set_aside_however_it_is_loaded() {
    let scratch = scratch();
    let master = start(&scratch, "master", &["save \"\""]).await;
    set(&master, "theirs").await;
    for mode in ["disabled", "on-empty-db", "swapdb"] {
        for (name, files) in
            [("rdb", ["save 3600 1", "appendonly no"]), ("aof", ["save \"\"", "appendonly yes"])]
        {
            let load = format!("repl-diskless-load {mode}");
            let node = start(&scratch, &format!("{mode}-{name}"), &[files[0], files[1], &load]).await;
            set(&node, "saved").await;
            let () = node.ask(&["SAVE"]).await.unwrap();
            set(&node, "unsaved").await;
            follow(&node, &master).await;
            assert_eq!(keys(&node).await, ["theirs"]);
            assert_eq!(keys_aside(&scratch, &node).await, ["saved", "unsaved"], "{mode}, {name}");
            assert!(!node.log().contains("unloaded"), "its files were its own: {}", node.log());
        }
    }
}

#[tokio::test]
async fn after_a_failover_only_the_master_with_writes_of_its_own_sets_data_aside() {
    let scratch = scratch();
    let lines = ["save 3600 1", "repl-backlog-size 16384"];
    let old = start(&scratch, "old", &lines).await;
    let (new, late) = (start(&scratch, "new", &lines).await, start(&scratch, "late", &lines).await);
    set(&old, "shared").await;
    for replica in [&new, &late] {
        follow(replica, &old).await;
    }
    // Detach `late` from its master by pointing it at port 0, where nothing listens.
    let () = late.ask(&["REPLICAOF", "127.0.0.1", "0"]).await.unwrap();
    new.catches_up(&old, LIMIT).await.unwrap();
    let () = new.ask(&["REPLICAOF", "NO", "ONE"]).await.unwrap();
    set(&old, "own").await;
    for _ in 0..20 {
        let () = new.ask(&["SET", "large", &"x".repeat(100_000)]).await.unwrap();
    }
    for replica in [&old, &late] {
        follow(replica, &new).await;
    }
    assert_eq!(new.info("stats").await.unwrap()["sync_full"], "2");
    assert_eq!(keys_aside(&scratch, &old).await, ["own", "shared"]);
    let info = late.info("persistence").await.unwrap();
    assert_eq!((&*info["aside_file"], &*info["aside_in_progress"]), ("", "0"), "{}", late.log());
}

#[tokio::test]
async fn after_all_nodes_have_restarted_only_a_write_that_the_new_master_lacks_is_set_aside() {
    // A message advances the offset and changes no data, as a heartbeat does.
    for last_command in ["PUBLISH", "SET"] {
        let scratch = scratch();
        let node = async |name| start(&scratch, name, &["appendonly yes"]).await;
        let (mut old, mut new, mut late) = (node("old").await, node("new").await, node("late").await);
        for replica in [&new, &late] {
            follow(replica, &old).await;
        }
        set(&old, "shared").await;
        for replica in [&mut late, &mut new] {
            replica.catches_up(&old, LIMIT).await.unwrap();
            replica.terminate().await.unwrap();
        }
        let () = old.ask(&[last_command, "own", "1"]).await.unwrap();
        old.terminate().await.unwrap();

        for node in [&mut new, &mut old, &mut late] {
            node.restart().await.unwrap();
        }
        let () = new.ask(&["REPLICAOF", "NO", "ONE"]).await.unwrap();
        // With this write the backlog of a node that copies begins too late for the last node to continue.
        set(&new, "shared").await;
        // The last node still looks for its former master, which has become a replica.
        for (replica, master, has_more) in [(&old, &new, last_command == "SET"), (&late, &old, false)] {
            follow(replica, master).await;
            assert_eq!(master.info("stats").await.unwrap()["sync_full"], "1");
            assert_eq!(keys(replica).await, ["shared"]);
            match has_more {
                true => assert_eq!(keys_aside(&scratch, replica).await, ["own", "shared"]),
                false => assert!(!replica.log().contains("gives up"), "{last_command}: {}", replica.log()),
            }
        }
    }
}

#[tokio::test]
async fn a_replica_that_is_reset_sets_its_data_aside() {
    let node = Binaries::locate(None, None).unwrap().node;
    let cluster = Cluster::start(&Shape::of(&node, 1, 1).line("save 3600 1"), scratch()).await.unwrap();
    let (master, replica) = (&cluster.nodes[0], &cluster.nodes[1]);
    set(master, "k").await;
    replica.catches_up(master, LIMIT).await.unwrap();
    let () = replica.ask(&["CLUSTER", "RESET"]).await.unwrap();
    assert!(keys(replica).await.is_empty());
    assert_eq!(keys_aside(cluster.scratch(), replica).await, ["k"]);
}

#[tokio::test]
async fn the_advice_on_a_snapshot_that_the_append_only_file_hides_brings_its_data_back() {
    let scratch = scratch();
    let mut node = start(&scratch, "node", &["save 3600 1", "appendonly yes"]).await;
    set(&node, "present").await;
    node.terminate().await.unwrap();
    let other = start(&scratch, "other", &["save \"\""]).await;
    set(&other, "backup").await;
    let () = other.ask(&["SAVE"]).await.unwrap();
    let snapshot = node.dir().join("dump.rdb");
    std::fs::copy(other.dir().join("dump.rdb"), &snapshot).unwrap();
    node.restart().await.unwrap();
    assert_eq!(keys(&node).await, ["present"]);

    logged(&node, "it is kept as").await;
    node.terminate().await.unwrap();
    let log = node.log();
    let named = |before, after| log.split_once(before).unwrap().1.split_once(after).unwrap().0;
    std::fs::copy(node.dir().join(named("it is kept as ", ". Delete")), &snapshot).unwrap();
    std::fs::write(node.dir().join(named("create the empty file ", ", and")), "").unwrap();
    node.restart().await.unwrap();
    assert_eq!(keys(&node).await, ["backup"]);
}

#[tokio::test]
async fn a_replica_that_cannot_set_its_data_aside_waits_and_does_not_exit_without_them() {
    let scratch = scratch();
    let master = start(&scratch, "master", &["save \"\""]).await;
    let node = start(&scratch, "node", &["save 3600 1"]).await;
    set(&master, "theirs").await;
    set(&node, "own").await;
    // A folder with the name of the temporary file fails the write, as a full disk does.
    let obstacle = node.dir().join(format!("temp-0.{}.rdb", node.pid().unwrap()));
    std::fs::create_dir(&obstacle).unwrap();
    let () = node.ask(&["REPLICAOF", "127.0.0.1", &master.port().to_string()]).await.unwrap();
    logged(&node, "cannot be set aside yet").await;
    assert_eq!(node.info("persistence").await.unwrap()["loading"], "1");
    assert!(node.ask::<()>(&["SHUTDOWN"]).await.is_err());
    logged(&node, "wait for room on its disk, can't exit").await;

    std::fs::remove_dir(obstacle).unwrap();
    node.follows(&master, LIMIT).await.unwrap();
    assert_eq!(keys(&node).await, ["theirs"]);
    assert_eq!(keys_aside(&scratch, &node).await, ["own"]);
}

/// Turns the append-only file on at run time, and waits for its base.
async fn turn_file_on(node: &Server) {
    let () = node.ask(&["CONFIG", "SET", "appendonly", "yes", "appendfsync", "always"]).await.unwrap();
    logged(node, "Background AOF rewrite finished successfully").await;
}

#[tokio::test]
async fn an_append_only_file_that_was_turned_on_at_run_time_is_loaded_after_a_kill() {
    let scratch = scratch();
    for (name, line, is_on) in [("silent", "save 3600 1", "1"), ("stated", "appendonly no", "0")] {
        let mut node = start(&scratch, name, &["save 3600 1", line]).await;
        set(&node, "old").await;
        let () = node.ask(&["SAVE"]).await.unwrap();
        turn_file_on(&node).await;
        set(&node, "new").await;
        node.kill().unwrap();
        node.restart().await.unwrap();
        assert_eq!(keys(&node).await, ["new", "old"], "{name}");
        assert_eq!(node.info("persistence").await.unwrap()["aof_enabled"], is_on, "{name}");

        set(&node, "third").await;
        node.terminate().await.unwrap();
        node.restart().await.unwrap();
        assert_eq!(keys(&node).await, ["new", "old", "third"], "{name}");
    }
}

#[tokio::test]
async fn an_append_only_file_of_another_node_or_of_former_times_is_left_alone() {
    let scratch = scratch();
    let mut owner = start(&scratch, "owner", &["save 3600 1", "appendonly yes", "appendfsync always"]).await;
    set(&owner, "saved").await;
    let () = owner.ask(&["SAVE"]).await.unwrap();
    let () = owner.ask(&["FLUSHDB"]).await.unwrap();
    set(&owner, "later").await;
    let shared = format!("dir {}", owner.dir().display());
    let neighbour = start(&scratch, "neighbour", &["save 3600 1", &shared, "dbfilename other.rdb"]).await;
    assert!(keys(&neighbour).await.is_empty());

    // Redis's way back to a snapshot.
    owner.kill().unwrap();
    let restored = start(&scratch, "restored", &["save 3600 1", &shared, "appendonly no"]).await;
    assert_eq!(keys(&restored).await, ["saved"]);
    logged(&restored, "is newer than the snapshot, but is not loaded").await;
}

#[tokio::test]
async fn a_snapshot_that_was_saved_while_the_append_only_file_was_off_is_loaded() {
    let scratch = scratch();
    let mut node = start(&scratch, "node", &["save 3600 1", "appendonly yes", "appendfsync always"]).await;
    set(&node, "old").await;
    let () = node.ask(&["CONFIG", "SET", "appendonly", "no"]).await.unwrap();
    set(&node, "new").await;
    node.terminate().await.unwrap();
    node.restart().await.unwrap();
    assert_eq!(keys(&node).await, ["new", "old"]);

    set(&node, "third").await;
    node.kill().unwrap();
    node.restart().await.unwrap();
    assert_eq!(keys(&node).await, ["new", "old", "third"]);
}

#[tokio::test]
async fn a_backup_beside_an_append_only_file_that_is_off_is_loaded_and_a_cache_starts_empty() {
    let scratch = scratch();
    let other = start(&scratch, "other", &["save \"\""]).await;
    set(&other, "backup").await;
    let () = other.ask(&["SAVE"]).await.unwrap();
    let mut node = start(&scratch, "node", &["save \"\"", "appendonly no"]).await;
    turn_file_on(&node).await;
    set(&node, "present").await;
    node.kill().unwrap();
    node.restart().await.unwrap();
    assert!(keys(&node).await.is_empty());

    node.terminate().await.unwrap();
    std::fs::copy(other.dir().join("dump.rdb"), node.dir().join("dump.rdb")).unwrap();
    node.restart().await.unwrap();
    assert_eq!(keys(&node).await, ["backup"]);
}
