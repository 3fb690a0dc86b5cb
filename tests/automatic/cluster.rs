//! The workflows in a cluster, which `redis-cli` has made.

use std::ops::{Deref, DerefMut};
use std::path::Path;

use futures_util::future::try_join_all;
use redoubt_harness::cluster::{Cluster, Shape, key_in};
use redoubt_harness::server::{Server, ServerSpec};
use redoubt_harness::wait;
use tokio::process::Command;

use crate::{LIMIT, answers, ctl, field, is_member, is_protected, obeys, ours, run, scratch, shows};

/// A slot of each of three shards.
pub const SLOTS: [u16; 3] = [5000, 10_000, 16_000];

/// A cluster that `redis-cli --cluster create` has made.
pub struct Created {
    pub cluster: Cluster,
}

impl Deref for Created {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}

impl DerefMut for Created {
    fn deref_mut(&mut self) -> &mut Cluster {
        &mut self.cluster
    }
}

/// Runs `redis-cli --cluster`, which has to succeed.
async fn cli(words: &str) {
    run(Command::new("redis-cli"), &format!("--cluster {words} --cluster-yes")).await;
}

impl Created {
    /// Three shards of two nodes, with a key in each that was written under its set.
    async fn usual(lines: &[&str]) -> Created {
        let created = Created::of(&ours().node, 6, 1, lines).await;
        created.protected().await;
        created.write("first").await;
        created
    }

    pub async fn of(program: &Path, nodes: usize, replicas: usize, lines: &[&str]) -> Created {
        let lines = Vec::from_iter(lines.iter().map(ToString::to_string));
        let shape =
            Shape { node_timeout_ms: 2000, has_defaults: true, lines, ..Shape::of(program, nodes, 0) };
        let created = Created { cluster: Cluster::unjoined(&shape, scratch()).await.unwrap() };
        created.create(replicas).await;
        created
    }

    async fn create(&self, replicas: usize) {
        let addresses = Vec::from_iter(self.nodes.iter().map(|node| node.addr().to_string()));
        cli(&format!("create {} --cluster-replicas {replicas}", addresses.join(" "))).await;
        self.settled().await.unwrap();
    }

    /// The master of a shard, and one of its replicas.
    pub async fn shard(&self, shard: usize) -> [usize; 2] {
        let master = self.owner(SLOTS[shard]).await.unwrap();
        [master, self.synced_replicas(master).await.unwrap()[0]]
    }

    /// Waits until all running nodes agree, and each shard has a whole set.
    pub async fn protected(&self) {
        self.settled_within(LIMIT).await.unwrap();
        for slot in SLOTS {
            let probe = async || {
                let master = &self.nodes[self.owner(slot).await.map_err(|error| error.to_string())?];
                is_protected(master).await.then_some(()).ok_or(format!("{} has no whole set", master.name()))
            };
            // After an open slot, a set waits for a minute.
            wait::calmly_until("writes are protected", 2 * LIMIT, probe).await.unwrap();
        }
    }

    /// Repeats a command on the master of each shard, with its key, until the reply is as `wanted`.
    async fn each_answers(&self, command: &str, rest: &str, wanted: &str) {
        for slot in SLOTS {
            let probe = async || {
                let master = &self.nodes[self.owner(slot).await.map_err(|error| error.to_string())?];
                let reply = crate::say(master, format!("{command} {} {rest}", key_in(slot)).trim_end()).await;
                if reply == wanted { Ok(()) } else { Err(reply) }
            };
            wait::calmly_until(&format!("{command} in slot {slot} gives '{wanted}'"), LIMIT, probe)
                .await
                .unwrap();
        }
    }

    pub async fn write(&self, value: &str) {
        self.each_answers("SET", value, "OK").await;
    }

    pub async fn has(&self, value: &str) {
        self.each_answers("GET", "", value).await;
    }

    async fn revive(&mut self) {
        try_join_all(self.nodes.iter_mut().map(Server::revive)).await.unwrap();
    }

    fn has_ended_a_set(&self) -> bool {
        self.nodes.iter().any(|node| node.log().contains("no longer protected"))
    }
}

#[tokio::test]
async fn a_cluster_of_one_node_serves() {
    let scratch = scratch();
    let node = ServerSpec::with_file("node", &ours().node, &["cluster-enabled yes"]);
    let mut node = node.start(&scratch).await.unwrap();
    obeys(&node, "CLUSTER ADDSLOTSRANGE 0 16383").await;
    answers(&node, "SET k 1", "OK").await;
    node.restart().await.unwrap();
    answers(&node, "SET k 2", "OK").await;
    assert_eq!(field(&node, "insync_state").await, "off");
}

#[tokio::test]
async fn with_redis_tools_planned_and_forced_failovers_and_stopped_masters_keep_the_sets() {
    let mut created = Created::usual(&[]).await;
    cli(&format!("check {}", created.nodes[0].addr())).await;
    for (shard, command) in ["CLUSTER FAILOVER", "CLUSTER FAILOVER FORCE"].into_iter().enumerate() {
        let [_, replica] = created.shard(shard).await;
        obeys(&created.nodes[replica], command).await;
        shows(&created.nodes[replica], "role", "master").await;
        created.protected().await;
    }
    for shard in 0..3 {
        let [master, replica] = created.shard(shard).await;
        created.nodes[master].terminate().await.unwrap();
        shows(&created.nodes[replica], "role", "master").await;
        created.revive().await;
        created.protected().await;
    }
    created.has("first").await;
    assert!(!created.has_ended_a_set());
}

#[tokio::test]
async fn with_redis_tools_takeover_ends_a_set_until_the_other_nodes_are_back() {
    let mut created = Created::usual(&[]).await;
    let pairs = [created.shard(0).await, created.shard(1).await, created.shard(2).await];
    pairs.iter().for_each(|[master, _]| created.nodes[*master].kill().unwrap());
    for [_, replica] in pairs {
        obeys(&created.nodes[replica], "CLUSTER FAILOVER TAKEOVER").await;
    }
    for (slot, [_, replica]) in SLOTS.into_iter().zip(pairs) {
        answers(&created.nodes[replica], &format!("SET {} second GET", key_in(slot)), "first").await;
    }
    assert!(created.has_ended_a_set());
    created.revive().await;
    created.protected().await;
    created.has("second").await;
}

#[tokio::test]
async fn with_redis_tools_the_third_shard_fails_over_after_two_masters_were_taken_over() {
    let mut created = Created::usual(&[]).await;
    let pairs = [created.shard(0).await, created.shard(1).await, created.shard(2).await];
    pairs[..2].iter().for_each(|[master, _]| created.nodes[*master].kill().unwrap());
    for [_, replica] in &pairs[..2] {
        obeys(&created.nodes[*replica], "CLUSTER FAILOVER TAKEOVER").await;
    }
    let [master, replica] = pairs[2];
    shows(&created.nodes[replica], "insync_state", "off").await;
    created.nodes[master].kill().unwrap();
    answers(&created.nodes[replica], &format!("SET {} second GET", key_in(SLOTS[2])), "first").await;
}

#[tokio::test]
async fn with_redis_tools_a_spare_joins_the_set_to_take_over() {
    let created = Created::of(&ours().node, 9, 2, &[]).await;
    created.protected().await;
    let master = created.owner(SLOTS[0]).await.unwrap();
    let [one, other] = created.synced_replicas(master).await.unwrap()[..] else { panic!("two replicas") };
    let spare = if is_member(&created.nodes[one], &created.nodes[master]).await { other } else { one };
    created.hand_over(master, spare).await.unwrap();
    assert!(!created.has_ended_a_set());
}

#[tokio::test]
async fn with_redis_tools_a_new_master_gets_slots_and_gives_them_back_and_the_sets_form_again() {
    // Older versions of redis-cli fail if the master that they have emptied becomes a replica.
    let mut created = Created::usual(&["cluster-allow-replica-migration no"]).await;
    let (first, new) = (created.nodes[0].addr(), created.add(&ours().node).await.unwrap());
    cli(&format!("add-node {} {first}", created.nodes[new].addr())).await;
    created.settled().await.unwrap();
    let (from, to) = (created.id(created.shard(0).await[0]).await.unwrap(), created.id(new).await.unwrap());
    obeys(&created.nodes[created.owner(0).await.unwrap()], &format!("SET {} moved", key_in(0))).await;
    cli(&format!("reshard {first} --cluster-from {from} --cluster-to {to} --cluster-slots 20")).await;
    answers(&created.nodes[new], &format!("GET {}", key_in(0)), "moved").await;
    created.settled().await.unwrap();
    cli(&format!("rebalance {first} --cluster-weight {to}=0 --cluster-threshold 0.01")).await;
    created.settled().await.unwrap();
    cli(&format!("del-node {first} {to}")).await;
    created.nodes.remove(new);

    let [source, _] = created.shard(1).await;
    obeys(&created.nodes[source], &format!("CLUSTER SETSLOT {} MIGRATING {from}", SLOTS[1])).await;
    cli(&format!("fix {first}")).await;
    assert!(created.has_ended_a_set());
    created.has("first").await;
    answers(&created.nodes[created.owner(0).await.unwrap()], &format!("GET {}", key_in(0)), "moved").await;
    let [master, _] = created.shard(2).await;
    let is_back = async || is_protected(&created.nodes[master]).await.then_some(()).ok_or("no");
    wait::calmly_until("the set has formed again", 2 * LIMIT, is_back).await.unwrap();
}

#[tokio::test]
async fn with_redis_tools_redoubtctl_moves_slots_to_a_new_master_and_keeps_the_sets() {
    let mut created = Created::usual(&[]).await;
    let (first, new) = (created.nodes[0].addr(), created.add(&ours().node).await.unwrap());
    let (from, to) = (created.id(created.shard(0).await[0]).await.unwrap(), created.id(new).await.unwrap());
    ctl(&format!("cluster add-node {} {first}", created.nodes[new].addr())).await;
    let words = format!(
        "cluster reshard {first} --cluster-from {from} --cluster-to {to} --cluster-slots 9 --cluster-yes"
    );
    assert!(ctl(&words).await.contains("atomically"));
    assert!(!created.has_ended_a_set());
}

#[tokio::test]
async fn with_redis_tools_all_replicas_are_deleted() {
    let mut created = Created::usual(&[]).await;
    for shard in 0..3 {
        let [master, replica] = created.shard(shard).await;
        cli(&format!("del-node {} {}", created.nodes[master].addr(), created.id(replica).await.unwrap()))
            .await;
        created.nodes.remove(replica);
        created.write("second").await;
    }
}

#[tokio::test]
async fn with_redis_tools_all_nodes_are_reset_and_make_a_new_cluster() {
    let created = Created::usual(&[]).await;
    for node in &created.nodes {
        if field(node, "role").await == "master" {
            obeys(node, "FLUSHALL").await;
        }
    }
    for node in &created.nodes {
        obeys(node, "CLUSTER RESET HARD").await;
    }
    created.create(1).await;
    created.protected().await;
    created.write("second").await;
}

#[tokio::test]
async fn with_redis_tools_all_replicas_may_be_killed_or_stopped() {
    let mut created = Created::usual(&[]).await;
    for is_kill in [true, false] {
        for [_, replica] in [created.shard(0).await, created.shard(1).await, created.shard(2).await] {
            let node = &mut created.nodes[replica];
            if is_kill { node.kill() } else { node.terminate().await }.unwrap();
        }
        created.write("second").await;
        created.revive().await;
        created.protected().await;
    }
}

#[tokio::test]
async fn with_redis_tools_a_kill_of_all_nodes_needs_nobody_whatever_they_save() {
    for (line, kept) in [("appendonly yes", "second"), ("save 3600 1", "first"), ("save ''", "")] {
        let mut created = Created::usual(&[line]).await;
        for node in created.nodes.iter().filter(|_| kept == "first") {
            obeys(node, "SAVE").await;
        }
        created.write("second").await;
        created.nodes.iter_mut().for_each(|node| node.kill().unwrap());
        created.revive().await;
        created.protected().await;
        created.has(kept).await;
    }
}

#[tokio::test]
async fn with_redis_tools_the_files_of_one_clusters_masters_are_copied_to_another() {
    for (line, files) in [("save 3600 1", "dump.rdb"), ("appendonly yes", "appendonlydir")] {
        let lines = [line];
        let (mut from, mut to) = tokio::join!(Created::usual(&lines), Created::usual(&lines));
        from.write("copied").await;
        let mut moves = Vec::new();
        for shard in 0..3 {
            let [source, target] = [from.shard(shard).await[0], to.shard(shard).await[0]];
            obeys(&from.nodes[source], "BGREWRITEAOF").await;
            answers(&from.nodes[source], "INFO persistence", "aof_rewrite_in_progress:0").await;
            moves.push([from.nodes[source].dir().join(files), to.nodes[target].dir().join(files)]);
        }
        for created in [&mut from, &mut to] {
            try_join_all(created.nodes.iter_mut().map(Server::terminate)).await.unwrap();
        }
        for [source, target] in moves {
            std::fs::rename(&target, target.with_extension("old")).unwrap();
            std::fs::rename(source, target).unwrap();
        }
        to.revive().await;
        to.protected().await;
        to.has("copied").await;
    }
}
