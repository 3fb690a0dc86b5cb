//! Deployments that move to this release one member at a time, and back.

use redoubt_harness::binaries::Binaries;
use redoubt_harness::server::ServerSpec;

use crate::cluster::Created;
use crate::tutorial::Tutorial;
use crate::{LIMIT, answers, field, installed, obeys, ours, shows};

fn redis_8() -> Binaries {
    Binaries { node: installed("peers/redis-8.8"), sentinel: Binaries::redis().unwrap().sentinel }
}

fn released() -> Binaries {
    Binaries { node: installed("released/redoubt-node"), sentinel: installed("released/redoubt-sentinel") }
}

impl Tutorial {
    /// Gives the replicas, the master and the Sentinels other programs. Returns the index of the new master.
    async fn move_to(&mut self, programs: &Binaries, master: usize) -> usize {
        let is_set_off = async |node| matches!(field(node, "insync_state").await.as_str(), "" | "off");
        let replicas = [(master + 1) % 3, (master + 2) % 3];
        for n in replicas {
            self.nodes[n].restart_as(&programs.node).await.unwrap();
            self.nodes[n].catches_up(&self.nodes[master], LIMIT).await.unwrap();
        }
        answers(&self.sentinels[0], "SENTINEL FAILOVER m", "OK").await;
        shows(&self.nodes[master], "role", "slave").await;
        let port = field(&self.nodes[master], "master_port").await;
        let successor = replicas.into_iter().find(|n| self.nodes[*n].port().to_string() == port).unwrap();
        self.follow(successor).await;
        self.nodes[master].restart_as(&programs.node).await.unwrap();
        for s in 0..3 {
            assert!(is_set_off(&self.nodes[successor]).await);
            self.sentinels[s].restart_as(&programs.sentinel).await.unwrap();
            self.follow(successor).await;
        }
        successor
    }
}

async fn moves_under_sentinels(from: Binaries) {
    let mut tutorial = Tutorial::start(&from, 3, &["appendonly yes"]).await;
    obeys(&tutorial.nodes[0], "SET old 1").await;
    tutorial.move_to(&ours(), 0).await;
    tutorial.survives_its_master().await;
    let master = tutorial.master().await;
    let master = tutorial.move_to(&from, master).await;
    answers(&tutorial.nodes[master], "GET old", "1").await;
    answers(&tutorial.nodes[master], "GET k", "last").await;
}

#[tokio::test]
async fn with_peers_and_with_redis_server_sentinels_move_from_redis_and_back() {
    moves_under_sentinels(redis_8()).await;
}

#[tokio::test]
async fn with_released_programs_sentinels_move_up_and_back() {
    moves_under_sentinels(released()).await;
}

#[tokio::test]
async fn with_released_programs_a_record_from_before_the_way_back_blocks_no_later_upgrade() {
    let mut tutorial = Tutorial::protected(&["appendonly yes"]).await;
    let [master, member, spare] = tutorial.roles().await;
    for programs in [released(), ours()] {
        let Tutorial { nodes, sentinels, .. } = &mut tutorial;
        // Without their master, the Sentinels leave the set as it is.
        let servers = nodes
            .iter_mut()
            .map(|it| (it, &programs.node))
            .chain(sentinels.iter_mut().map(|it| (it, &programs.sentinel)));
        let mut servers = Vec::from_iter(servers.filter(|(server, _)| server.is_up()));
        servers.iter_mut().for_each(|(server, _)| server.kill().unwrap());
        for (server, program) in servers {
            server.restart_as(program).await.unwrap();
        }
        if tutorial.nodes[master].is_up() {
            for replica in [member, spare] {
                tutorial.nodes[replica].follows(&tutorial.nodes[master], LIMIT).await.unwrap();
            }
            tutorial.follow(master).await;
            tutorial.nodes[master].kill().unwrap();
            tutorial.logs("+failover-end").await;
        }
    }
    assert_eq!(tutorial.read().await, "first");
}

#[tokio::test]
async fn with_redis_server_a_sentinel_of_redis_ends_the_set_and_fails_over() {
    let mut tutorial = Tutorial::protected(&[]).await;
    for s in 0..3 {
        tutorial.sentinels[s].restart_as(&Binaries::redis().unwrap().sentinel).await.unwrap();
        shows(&tutorial.nodes[0], "insync_state", "off").await;
    }
    tutorial.nodes[0].kill().unwrap();
    tutorial.logs("+switch-master").await;
}

#[tokio::test]
async fn with_peers_a_replica_of_redis_is_promoted_if_it_is_preferred() {
    let tutorial = Tutorial::protected(&[]).await;
    let redis = ServerSpec::with_file("redis", &redis_8().node, &["replica-priority 1"]);
    let redis = redis.line(format!("replicaof 127.0.0.1 {}", tutorial.nodes[0].port()));
    let redis = redis.start(&tutorial.scratch).await.unwrap();
    redis.catches_up(&tutorial.nodes[0], LIMIT).await.unwrap();
    tutorial.logs(&format!("+slave slave 127.0.0.1:{}", redis.port())).await;
    answers(&tutorial.sentinels[0], "INFO sentinel", "slaves=3").await;
    answers(&tutorial.sentinels[0], "SENTINEL FAILOVER m", "OK").await;
    for node in &tutorial.nodes {
        node.follows(&redis, LIMIT).await.unwrap();
    }
    answers(&redis, "GET k", "first").await;
}

impl Created {
    /// Gives the replicas and then the masters another program, after a CLUSTER FAILOVER for each.
    async fn move_to(&mut self, programs: &Binaries) {
        let pairs = [self.shard(0).await, self.shard(1).await, self.shard(2).await];
        for [master, replica] in pairs {
            self.nodes[replica].restart_as(&programs.node).await.unwrap();
            self.nodes[replica].catches_up(&self.nodes[master], LIMIT).await.unwrap();
            self.cluster.settled().await.unwrap();
        }
        for [master, replica] in pairs {
            self.cluster.hand_over(master, replica).await.unwrap();
            self.nodes[master].restart_as(&programs.node).await.unwrap();
            self.cluster.settled().await.unwrap();
        }
    }
}

async fn cluster_moves(from: Binaries) {
    let mut created = Created::of(&from.node, 6, 1, &["appendonly yes"]).await;
    created.write("old").await;
    created.move_to(&ours()).await;
    created.protected().await;
    created.has("old").await;
    created.write("new").await;
    created.move_to(&from).await;
    created.has("new").await;
}

#[tokio::test]
async fn with_peers_and_with_redis_tools_a_cluster_moves_from_redis_and_back() {
    cluster_moves(redis_8()).await;
}

#[tokio::test]
async fn with_released_programs_and_with_redis_tools_a_cluster_moves_up_and_back() {
    cluster_moves(released()).await;
}
