//! `redoubt-node cluster` beyond the guides: interrupted runs, repairs, hosts, imports and backups.

use std::path::Path;

use redoubt_harness::cluster::{Cluster, LIMIT, Shape, key_in};
use redoubt_harness::server::{Server, ServerSpec};
use redoubt_harness::{client, wait};
use serde_json::json;

use crate::typing::Tool::{self, Trib, Verbs};
use crate::typing::{calm, count_up, load_library, slot_counts, tell};

#[path = "../rights/mod.rs"]
mod rights;

async fn filled(shape: Shape) -> Cluster {
    let cluster = Cluster::start(&shape, crate::scratch()).await.unwrap();
    count_up(&cluster, 1).await;
    cluster
}

/// Writes a key on a node that imports its slot.
async fn set_asking(cluster: &Cluster, node: usize, key: &str, value: &str) {
    let mut link = client::connect(cluster.nodes[node].addr(), LIMIT).await.unwrap();
    redis::pipe().cmd("ASKING").set(key, value).exec_async(&mut link).await.unwrap();
}

#[tokio::test]
async fn create_add_node_and_del_node_go_on_where_they_stopped() {
    let mut cluster = Cluster::unjoined(&calm(4, 0), crate::scratch()).await.unwrap();
    Verbs.run(&cluster, "create @0 @1").await.fails(&["requires at least 3 master nodes"]);
    Verbs.run(&cluster, "create @0 @1 @0").await.fails(&["have the same id"]);
    Verbs.run(&cluster, "create @0 @1 @2").await.fails(&["pass --yes"]);
    Verbs.answering(&cluster, "create @0 @1 @2", "no\n").await.fails(&["Aborting"]);
    let plan = Verbs.run(&cluster, "create @0 @1 @2 --dry-run --json").await.has(&[]).json();
    assert_eq!(plan["nodes"][1]["slots"], json!([[5461, 10922]]));

    // The refused commands above have changed no node, or ADDSLOTSRANGE would find the slots busy.
    tell(&cluster.nodes[0], "CLUSTER ADDSLOTSRANGE 0 5460").await;
    cluster.meet(1).await.unwrap();
    Verbs.run(&cluster, "create @1 @0 @2 --cluster-yes").await.fails(&["is not empty"]);
    Trib.run(&cluster, "create --yes @0 @1 @2").await.has(&["[OK] All 16384 slots covered."]);
    count_up(&cluster, 1).await;
    cluster.meet(3).await.unwrap();
    for _ in 0..2 {
        Trib.run(&cluster, "add-node --slave @3 @0").await.has(&["[OK] New node added correctly."]);
    }
    cluster.nodes[3].follows(&cluster.nodes[0], LIMIT).await.unwrap();

    Verbs.run(&cluster, "set-timeout @0 4321").await.has(&["4 OK, 0 ERR."]);
    let called =
        Verbs.run(&cluster, "call @0 config get cluster-node-timeout --cluster-only-replicas --json").await;
    assert_eq!(
        called.json()["replies"],
        json!({cluster.nodes[3].addr().to_string(): ["cluster-node-timeout", "4321"]})
    );

    let id = cluster.id(3).await.unwrap();
    tell(&cluster.nodes[3], "CLUSTER RESET SOFT").await;
    cluster.nodes[3].kill().unwrap();
    Verbs.run(&cluster, &format!("del-node @0 {id}")).await.has(&["is left out"]);
    assert_eq!(cluster.settled().await.unwrap().0.len(), 3);
}

#[tokio::test]
async fn create_goes_on_with_a_master_that_waits_for_its_in_sync_set() {
    let cluster =
        Cluster::unjoined(&calm(3, 0).line("target-sync-replicas 1"), crate::scratch()).await.unwrap();
    tell(&cluster.nodes[0], "CLUSTER ADDSLOTSRANGE 0 16383").await;
    let refuses = async || cluster.nodes[0].ask::<u64>(&["DBSIZE"]).await.err().ok_or("it answers");
    wait::until("the master refuses DBSIZE", LIMIT, refuses).await.unwrap();
    let create = "create @0 @1 @2 --cluster-replicas 2 --cluster-yes";
    Verbs.run(&cluster, create).await.has(&["[OK] All 16384 slots covered."]);
    tell(&cluster.nodes[0], "SET key value").await;
    Verbs.run(&cluster, create).await.fails(&["is not empty"]);
}

#[tokio::test]
async fn a_reshard_that_is_killed_and_run_again_moves_what_was_asked_for() {
    let cluster = filled(calm(3, 0)).await;
    for (way, slot, stuck, counts) in [
        (" --key-by-key", 5462, "in migrating state", [5452, 5451, 5481]),
        ("", 5472, "is moving slots", [5442, 5441, 5501]),
    ] {
        // The first source's slots move. The second source's make no progress: MIGRATE waits, and an atomic migration
        // crawls.
        let (source, key) = (&cluster.nodes[1], key_in(slot));
        let noise: String = (0..20_000).map(|_| format!("{:x}", rand::random::<u64>())).collect();
        tell(source, &format!("SET {key} {noise}")).await;
        let (hold, release) = match way {
            "" => (
                "CONFIG SET cluster-slot-migration-rate-limit 1",
                "CONFIG SET cluster-slot-migration-rate-limit 0",
            ),
            _ => ("CLIENT PAUSE 100000 WRITE", "CLIENT UNPAUSE"),
        };
        tell(source, hold).await;
        let line = format!("reshard @0 --from all --to @2 --slots 20 --yes{way}");
        let mut first = Verbs.spawn(&cluster, &line);
        Verbs.until(&cluster, "check @0", &format!("{stuck} {slot}")).await;
        Verbs
            .run(&cluster, "fix @0")
            .await
            .fails(&["`redoubtctl cluster reshard` is changing this deployment"]);
        first.kill().await.unwrap();
        tell(source, release).await;
        Verbs.run(&cluster, &line).await.has(&["Going on with the plan of the interrupted run"]);
        assert_eq!(slot_counts(&cluster).await, counts);
        assert!(cluster.nodes[2].ask::<String>(&["GET", &key]).await.unwrap() == noise);
    }
    count_up(&cluster, 2).await;

    Verbs.run(&cluster, "rebalance @0").await.has(&["No rebalancing needed!"]);
    let line = format!(
        "rebalance @0 --cluster-weight {:.8}=3 {}=0",
        cluster.id(0).await.unwrap(),
        cluster.id(2).await.unwrap()
    );
    let plan = Verbs.run(&cluster, &format!("{line} --cluster-simulate --json")).await.json();
    assert_eq!((&plan["moves"][0]["atomic"], slot_counts(&cluster).await[0]), (&json!(true), 5442));
    Verbs.run(&cluster, &line).await.has(&["Rebalancing across 3 nodes. Total weight = 4.00"]);
    Verbs.run(&cluster, &line).await.has(&["No rebalancing needed!"]);
    assert_eq!(slot_counts(&cluster).await, [12288, 4096, 0]);
    count_up(&cluster, 3).await;
}

#[tokio::test]
async fn fix_finishes_or_undoes_moves_and_loses_no_key() {
    let mut cluster = filled(calm(3, 0)).await;
    let (owner, target) = (cluster.id(0).await.unwrap(), cluster.id(1).await.unwrap());
    let key = |slot, name| format!("{{{}}}{name}", key_in(slot));
    // Slot 1 is half moved, 2 is open on the target alone, 3 has a stray key, and 4 has no owner.
    for slot in 1..=4 {
        tell(&cluster.nodes[0], &format!("SET {} old", key(slot, "a"))).await;
        tell(&cluster.nodes[1], &format!("CLUSTER SETSLOT {slot} IMPORTING {owner}")).await;
        set_asking(&cluster, 1, &key(slot, "b"), "new").await;
    }
    tell(&cluster.nodes[0], &format!("CLUSTER SETSLOT 1 MIGRATING {target}")).await;
    tell(&cluster.nodes[1], "CLUSTER SETSLOT 3 STABLE").await;
    tell(&cluster.nodes[0], "CLUSTER DELSLOTS 4").await;
    Verbs.run(&cluster, "fix @0 --dry-run").await.has(&["Case 1: Moving slot 1", "Dry run"]);
    Verbs.run(&cluster, "rebalance @0").await.fails(&["open: 1,2,4.", "Not all 16384", "before rebalancing"]);
    let fixed = Verbs.answering(&cluster, "fix @0 --cluster-search-multiple-owners", "yes\n").await;
    fixed.has(&["Slot 3 has 2 owners", "keys in multiple nodes", "[OK] No multiple owners found."]);

    // A target without memory cannot take slot 5.
    tell(&cluster.nodes[0], &format!("SET {} old", key(5, "a"))).await;
    tell(&cluster.nodes[1], &format!("CLUSTER SETSLOT 5 IMPORTING {owner}")).await;
    tell(&cluster.nodes[0], &format!("CLUSTER SETSLOT 5 MIGRATING {target}")).await;
    set_asking(&cluster, 1, &key(5, "b"), "new").await;
    tell(&cluster.nodes[1], "CONFIG SET maxmemory 1").await;
    tell(&cluster.nodes[0], "CONFIG SET maxmemory 1").await;
    for line in ["fix @0", "fix @0 --cluster-undo --cluster-yes"] {
        Verbs.run(&cluster, line).await.fails(&["OOM"]);
        Verbs.run(&cluster, &format!("call @0 get {}", key(5, "b"))).await.has(&["ASK 5"]);
    }
    tell(&cluster.nodes[0], "CONFIG SET maxmemory 0").await;
    Verbs
        .answering(&cluster, "fix @0 --cluster-undo", "yes\n")
        .await
        .has(&["Stop the clients", "Undoing the move"]);
    tell(&cluster.nodes[1], "CONFIG SET maxmemory 0").await;
    for (slot, node) in [(1, 1), (2, 0), (3, 0), (4, cluster.owner(4).await.unwrap()), (5, 0)] {
        let values: Vec<String> =
            cluster.nodes[node].ask(&["MGET", &key(slot, "a"), &key(slot, "b")]).await.unwrap();
        assert_eq!(values, ["old", "new"], "slot {slot}");
    }
    count_up(&cluster, 2).await;

    cluster.nodes[2].kill().unwrap();
    Verbs.run(&cluster, "backup @0 lacking").await.fails(&["would lack the keys"]);
    Verbs.run(&cluster, "fix @0 --cluster-yes").await.fails(&["1 unreachable masters is dangerous"]);
    Verbs
        .run(&cluster, "fix @0 --cluster-yes --cluster-fix-with-unreachable-masters")
        .await
        .has(&["[OK] All 16384"]);
    assert_eq!(slot_counts(&cluster).await[2], 0);
}

#[tokio::test]
async fn a_master_that_imports_its_first_slot_is_neither_deleted_nor_left_out_of_a_backup() {
    let mut cluster = filled(calm(1, 0)).await;
    cluster.add(&crate::node()).await.unwrap();
    Verbs.run(&cluster, "add-node @1 @0").await.has(&[]);
    let (owner, target) = (cluster.id(0).await.unwrap(), cluster.id(1).await.unwrap());
    tell(&cluster.nodes[1], &format!("CLUSTER SETSLOT 1 IMPORTING {owner}")).await;
    tell(&cluster.nodes[0], &format!("CLUSTER SETSLOT 1 MIGRATING {target}")).await;
    set_asking(&cluster, 1, &key_in(1), "moved").await;
    Verbs.run(&cluster, "del-node @1 @1").await.fails(&["slots are moving to it"]);
    cluster.nodes[1].kill().unwrap();
    Verbs.run(&cluster, &format!("del-node @0 {target}")).await.fails(&["slots are moving to it"]);
    Verbs.run(&cluster, "backup @0 lacking").await.fails(&["would lack the keys"]);
}

#[tokio::test]
async fn rebalance_spreads_masters_and_replicas_over_the_hosts() {
    let shape = calm(3, 1).line("bind 127.0.0.1 127.0.0.2 127.0.0.3 127.0.0.4");
    let cluster = filled(shape).await;
    for (node, host) in cluster.nodes.iter().zip([2, 2, 3, 4, 4, 3]) {
        tell(node, &format!("CONFIG SET cluster-announce-ip 127.0.0.{host}")).await;
    }
    for (node, host) in cluster.nodes.iter().zip([2, 2, 3, 4, 4, 3]).skip(1) {
        Verbs.until(&cluster, "check @0", &format!("127.0.0.{host}:{}", node.port())).await;
    }
    let risks = [
        "Host 127.0.0.2 holds 2 of 3 masters: its loss stops the cluster.",
        "Host 127.0.0.3 holds every copy",
    ];
    Verbs.run(&cluster, "check @0").await.has(&risks);
    Verbs.run(&cluster, "rebalance @0 --cluster-spread").await.has(&["a replica of", "Failing over to"]);
    assert_eq!(Verbs.run(&cluster, "check @0 --json").await.json()["risks"], json!([]));
    count_up(&cluster, 2).await;
}

#[tokio::test]
async fn the_least_rights_suffice_for_the_verbs() {
    let shape = calm(3, 0).line("masteruser member").line("masterauth secret");
    let shape = ["member", "viewer", "operator"]
        .into_iter()
        .fold(shape, |shape, name| shape.line(&rights::user(name)));
    let mut cluster = Cluster::unjoined(&shape, crate::scratch()).await.unwrap();
    cluster.add(&crate::node()).await.unwrap();
    let run = async |user: &str, line: &str| {
        Verbs.run(&cluster, &format!("{line} --user {user} -a secret")).await.has(&[]);
    };
    run("operator", "create @0 @1 @2 --yes").await;
    count_up(&cluster, 1).await;
    load_library(&cluster.nodes[0], "one", 1).await;
    run("operator", "add-node @3 @0 --cluster-slave").await;
    run("operator", "reshard @0 --from @0 --to @1 --slots 100 --yes").await;
    run("operator", "reshard @0 --from @0 --to @2 --slots 100 --yes --key-by-key").await;
    let target = cluster.id(1).await.unwrap();
    tell(&cluster.nodes[0], &format!("CLUSTER SETSLOT 1000 MIGRATING {target}")).await;
    let source = ServerSpec::with_file("source", &crate::node(), &[])
        .line("user default on nopass ~* -@all +ping +set +info +dbsize +scan +migrate +dump +function|list");
    let source = source.start(cluster.scratch()).await.unwrap();
    tell(&source, "SET imported 1").await;
    for line in [
        "fix @0 --cluster-yes",
        "rebalance @0",
        &format!("import @0 --cluster-from {} --cluster-yes", source.addr()),
        "backup @0 saved",
        "restore @0 saved --cluster-yes --cluster-replace",
    ] {
        run("operator", line).await;
    }
    run("viewer", "check @0 --cluster-search-multiple-owners").await;
    run("viewer", "info @0").await;
    run("operator", &format!("del-node @0 {}", cluster.id(3).await.unwrap())).await;
    count_up(&cluster, 2).await;
    for node in &cluster.nodes {
        let denials: Vec<redis::Value> = node.ask(&["ACL", "LOG"]).await.unwrap();
        // A key-by-key move asks whether the source uses TLS, and goes on without the answer.
        assert!(denials.iter().all(|denial| format!("{denial:?}").contains("config|get")), "{denials:?}");
    }
}

#[tokio::test]
async fn import_can_be_repeated_and_overwrites_only_when_told_to() {
    let cluster = Cluster::start(&calm(2, 0), crate::scratch()).await.unwrap();
    let source = ServerSpec::with_file("source", &crate::node(), &[]).start(cluster.scratch()).await.unwrap();
    tell(&source, &(0..500).fold("MSET".to_owned(), |line, number| line + &format!(" n{number} 1"))).await;
    Verbs
        .run(&cluster, &format!("check {}", source.addr()))
        .await
        .fails(&["is not configured as a cluster node"]);
    Verbs.run(&cluster, "import @0 --cluster-from @1").await.fails(&["should not be a cluster node"]);
    let line = format!("import @0 --cluster-from {}", source.addr());
    for _ in 0..2 {
        Verbs
            .run(&cluster, &format!("{line} --cluster-copy"))
            .await
            .has(&["Importing 500 keys", "Migrating n7 to"]);
    }
    count_up(&cluster, 2).await;
    Verbs
        .answering(&cluster, &format!("{line} --cluster-replace"), "no\n")
        .await
        .fails(&["Delete the keys from"]);
    assert_eq!(source.ask::<u64>(&["DBSIZE"]).await.unwrap(), 500);
    let line = format!("{line} --cluster-yes");
    Verbs.run(&cluster, &line).await.fails(&["having different values", "--cluster-replace"]);

    Verbs.run(&cluster, "call @0 config set requirepass secret").await.has(&[]);
    Verbs.run(&cluster, &line).await.fails(&["NOAUTH", "Pass the password"]);
    Verbs.answering(&cluster, &format!("{line} --cluster-replace --askpass"), "secret\n").await.has(&[]);
    Verbs
        .run(&cluster, "reshard @0 --from @0 --to @1 --slots 50 --yes --user default -a secret")
        .await
        .has(&[]);
    Verbs.run(&cluster, "call @0 acl setuser default nopass -a secret").await.has(&[]);
    count_up(&cluster, 2).await;
    assert_eq!(source.ask::<u64>(&["DBSIZE"]).await.unwrap(), 0);
}

#[tokio::test]
async fn functions_reach_every_master_that_gets_keys_and_conflicts_stop_a_verb_before_it_begins() {
    let mut cluster = filled(calm(2, 0)).await;
    cluster.add(&crate::node()).await.unwrap();
    let [first, second, new] = &cluster.nodes[..] else { panic!("three nodes") };
    let calls = async |node: &Server, name| node.ask::<u8>(&["FCALL", name, "0"]).await.ok();
    load_library(first, "one", 1).await;
    load_library(second, "one", 9).await;
    let reshard = "reshard @0 --from @0 --to @1 --slots 5 --yes --key-by-key";
    for line in [reshard, "add-node @2 @0"] {
        Verbs.run(&cluster, line).await.fails(&["different code in the function library 'one'"]);
    }
    assert_eq!(slot_counts(&cluster).await, [8192, 8192, 0]);
    tell(second, "FUNCTION FLUSH").await;
    load_library(second, "two", 2).await;
    Verbs.run(&cluster, "add-node @2 @0").await.has(&[]);
    assert_eq!((calls(new, "one").await, calls(new, "two").await), (Some(1), Some(2)));
    Verbs.run(&cluster, reshard).await.has(&["Loading the function library 'one'"]);
    assert_eq!(calls(second, "one").await, Some(1));

    let source = ServerSpec::with_file("source", &crate::node(), &[]).start(cluster.scratch()).await.unwrap();
    tell(&source, "SET imported 1").await;
    load_library(&source, "two", 3).await;
    let line = format!("import @0 --cluster-from {}", source.addr());
    Verbs.run(&cluster, &line).await.fails(&["different code in the function library 'two'"]);
    let announcement = ["libraries to every master: two", "Each key is deleted from", "--cluster-copy"];
    Verbs.run(&cluster, &format!("{line} --cluster-replace --dry-run")).await.has(&announcement);
    assert_eq!((calls(first, "two").await, source.ask::<u8>(&["DBSIZE"]).await.unwrap()), (None, 1));
    Verbs
        .answering(&cluster, &format!("{line} --cluster-replace"), "yes\n")
        .await
        .has(&announcement)
        .has(&["now holds 0 keys"]);
    for node in &cluster.nodes {
        assert_eq!(calls(node, "two").await, Some(3));
    }
}

#[tokio::test]
async fn a_backup_of_the_first_release_is_restored() {
    let cluster = Cluster::start(&calm(1, 0), crate::scratch()).await.unwrap();
    let stored = Path::new(env!("CARGO_MANIFEST_DIR")).join("../node/tests/stored/b05be80/backup");
    std::os::unix::fs::symlink(stored, cluster.scratch().path().join("stored")).unwrap();
    Verbs.run(&cluster, "restore @0 stored").await.has(&["1 function libraries", "[OK] Restored 9 keys."]);
    for (line, expected) in [
        ("FCALL peek 1 string", "value"),
        ("PEXPIRETIME expiring", "4000000000000"),
        ("LRANGE list 0 -1", "a b c"),
        ("SMISMEMBER set a b", "1 1"),
        ("ZRANGE zset 0 -1 WITHSCORES", "a 1.5 b 2"),
        ("HPEXPIRETIME hash FIELDS 2 a b", "4000000000000 -1"),
        ("XGROUP DESTROY stream group", "1"),
        ("XDEL stream 1-1", "1"),
        // The slot of the `{b}` keys was half moved.
        ("MGET {b}moved {b}unmoved", "1 2"),
    ] {
        let reply: redis::Value = cluster.nodes[0].ask(&line.split(' ').collect::<Vec<_>>()).await.unwrap();
        let items = reply.as_sequence().unwrap_or(std::slice::from_ref(&reply));
        let words: Vec<String> =
            items.iter().map(|item| redis::from_redis_value_ref(item).unwrap()).collect();
        assert_eq!(words.join(" "), expected, "{line}");
    }
}

/// `bar` lies on the first master of a cluster, and `foo` on the last.
#[tokio::test]
async fn a_backup_is_of_one_moment_and_fits_a_cluster_of_another_shape() {
    let shape = calm(2, 0);
    let (old, new) = tokio::join!(filled(calm(3, 0)), Cluster::start(&shape, crate::scratch()));
    let new = new.unwrap();
    tell(&old.nodes[0], "HSET {bar}hash field value").await;
    tell(&old.nodes[0], "EXPIREAT {bar}hash 4000000000").await;
    let directory = new.scratch().path().join("saved");
    let write_in_turns = async {
        let mut first = client::connect(old.nodes[0].addr(), LIMIT).await.unwrap();
        let mut last = client::connect(old.nodes[2].addr(), LIMIT).await.unwrap();
        loop {
            client::cmd(&["INCR", "bar"]).exec_async(&mut first).await.unwrap();
            client::cmd(&["INCR", "foo"]).exec_async(&mut last).await.unwrap();
        }
    };
    let back_up = async {
        wait::until("the writer writes", LIMIT, async || old.nodes[2].ask::<u64>(&["GET", "foo"]).await)
            .await
            .unwrap();
        Verbs
            .run(&old, "backup @0 saved")
            .await
            .has(&["cut at one moment", "[OK] Backup created into: saved"]);
    };
    tokio::select! { () = write_in_turns => {}, () = back_up => {} }
    Verbs.run(&new, "restore @0 saved").await.fails(&["saved/nodes.json", "finished backup"]);
    std::fs::rename(old.scratch().path().join("saved"), &directory).unwrap();
    Verbs.run(&new, "backup @0 saved").await.fails(&["holds the backup of another cluster"]);

    let file = std::fs::read_dir(&directory).unwrap().map(|entry| entry.unwrap().path()).max().unwrap();
    let whole = std::fs::read(&file).unwrap();
    std::fs::write(&file, &whole[..whole.len() - 20]).unwrap();
    Verbs.run(&new, "restore @0 saved").await.fails(&["Cannot read", ".rdb"]);
    Verbs.run(&new, "info @0").await.has(&["[OK] 0 keys"]);
    std::fs::write(&file, whole).unwrap();

    Verbs.run(&new, "restore @0 saved").await.has(&["[OK] Restored 503 keys."]);
    count_up(&new, 2).await;
    let earlier: u64 = new.nodes[0].ask(&["GET", "bar"]).await.unwrap();
    let later: u64 = new.nodes[1].ask(&["GET", "foo"]).await.unwrap();
    assert!(earlier == later || earlier == later + 1, "no moment had {earlier} and {later}");
    assert_eq!(new.nodes[0].ask::<u64>(&["EXPIRETIME", "{bar}hash"]).await.unwrap(), 4_000_000_000);
    Verbs.run(&new, "restore @0 saved --cluster-yes").await.has(&["503 keys existed"]);
    count_up(&new, 3).await;
    Verbs.run(&new, "restore @0 saved --cluster-yes --cluster-replace").await.has(&["Restored 503 keys."]);
    count_up(&new, 2).await;
}

mod with_redis_server {
    use super::*;

    #[tokio::test]
    async fn with_redis_tools_a_backup_of_redis_cli_is_restored_and_functions_reach_a_new_master() {
        let redis = redoubt_harness::binaries::Binaries::redis().unwrap().node;
        let mut cluster = filled(Shape { shards: vec![vec![redis]; 2], ..calm(0, 0) }).await;
        let library = "#!lua name=lib\nredis.register_function('seven', function() return 7 end)";
        let () = cluster.nodes[1].ask(&["FUNCTION", "LOAD", library]).await.unwrap();
        Tool::RedisCli.run(&cluster, "backup @0 .").await.has(&[]);
        Verbs.run(&cluster, "call @0 flushall").await.has(&[]);
        Verbs.run(&cluster, "restore @0 .").await.has(&["500 keys and 1 function libraries"]);
        cluster.add(&crate::node()).await.unwrap();
        Verbs.run(&cluster, "add-node @2 @0").await.has(&[]);
        assert_eq!(cluster.nodes[2].ask::<u64>(&["FCALL", "seven", "0"]).await.unwrap(), 7);
        Verbs.run(&cluster, "reshard @0 --from all --to @2 --slots 200 --yes").await.has(&["(key by key)"]);
        count_up(&cluster, 2).await;
    }
}
