//! One cluster of redoubt-node, Redis 7.0 and Valkey 9.1, as while a fleet is moved over.
//!
//! Roles and slots move from Redoubt to each peer and back. They do not move between the peers: Redis 7.0 cannot read
//! what Valkey 9 dumps.

mod with_peers {
    use futures_util::StreamExt;
    use redoubt_harness::cluster::reshard::Way;
    use redoubt_harness::cluster::{Cluster, LIMIT, Shape, key_in, slots_of};
    use redoubt_harness::history::check;
    use redoubt_harness::peers;
    use redoubt_harness::server::Server;
    use redoubt_harness::traffic::{Profile, Traffic};
    use redoubt_harness::wait;

    const SHARDS: usize = 4;
    /// The indices of the masters that run Redis and Valkey.
    const REDIS: usize = 2;
    const VALKEY: usize = 3;

    /// A mixed cluster: nodes 0 and 1 are Redoubt's, with a Redis and a Valkey as replicas. An election needs all
    /// surviving masters' votes.
    async fn mixed(node_timeout_ms: u64) -> Cluster {
        let peer =
            |name| peers::installed().into_iter().find(|peer| peer.name == name).expect(peers::HINT).program;
        let (redis, valkey) = (peer("redis-debian"), peer("valkey-9.1"));
        let shards = vec![
            vec![crate::node(), redis.clone()],
            vec![crate::node(), valkey.clone()],
            vec![redis],
            vec![valkey],
        ];
        Cluster::start(&Shape { node_timeout_ms, ..Shape::mixed(shards) }, crate::scratch()).await.unwrap()
    }

    /// Adds a member to a value of each type in this slot; each must then have `count` members.
    async fn grow(node: &Server, slot: u16, count: usize) {
        let (tag, member) = (key_in(slot), count.to_string());
        for (add, words, size) in [
            ("APPEND", &["x"][..], "STRLEN"),
            ("RPUSH", &[&member], "LLEN"),
            ("SADD", &[&format!("m{member}")], "SCARD"),
            ("HSET", &[&member, "v"], "HLEN"),
            ("ZADD", &["1.5", &member], "ZCARD"),
            ("XADD", &[&member, "f", "v"], "XLEN"),
        ] {
            let key = format!("{{{tag}}}{add}");
            let () = node.ask(&[&[add, &key], words].concat()).await.unwrap();
            assert_eq!(node.ask::<usize>(&[size, &key]).await.unwrap(), count, "{key} on {}", node.name());
        }
    }

    #[tokio::test]
    async fn each_replaces_the_other_when_it_dies() {
        let mut cluster = mixed(1500).await;
        for shard in [0, 1] {
            let (slot, peer) = (*slots_of(shard, SHARDS).start(), SHARDS + shard);
            for (count, (old, new)) in (1..).zip([(shard, peer), (peer, shard)]) {
                grow(&cluster.nodes[old], slot, count).await;
                assert_eq!(cluster.synced_replicas(old).await.unwrap(), [new]);
                cluster.nodes[old].kill().unwrap();
                assert_eq!(cluster.owner(slot).await.unwrap(), new);
                cluster.nodes[old].revive().await.unwrap();
                cluster.settled().await.unwrap();
            }
            grow(&cluster.nodes[shard], slot, 3).await;
        }
    }

    #[tokio::test]
    async fn messages_slots_and_roles_move_both_ways_under_load() {
        let cluster = mixed(4000).await;
        everybody_hears_everybody(&cluster).await;
        let traffic = Traffic::start(&cluster, Profile::default()).await.unwrap();
        grow(&cluster.nodes[0], 0, 1).await;
        for (count, (from, to)) in (2..).zip([(0, REDIS), (REDIS, 1), (1, VALKEY), (VALKEY, 0)]) {
            cluster.reshard(from, to, 20, Way::KeyByKey).await.unwrap();
            cluster.settled().await.unwrap();
            grow(&cluster.nodes[to], 0, count).await;
        }
        for (new, old) in [(SHARDS, 0), (SHARDS + 1, 1), (0, SHARDS), (1, SHARDS + 1)] {
            cluster.hand_over(old, new).await.unwrap();
            cluster.settled().await.unwrap();
            traffic.flows().await.unwrap();
        }
        grow(&cluster.nodes[0], 0, 6).await;
        let findings = check(&traffic.finish(&cluster).await.unwrap());
        assert!(findings.is_clean(), "{findings}");
    }

    #[tokio::test]
    async fn nodes_and_valkey_learn_each_others_zones() {
        share_zones("valkey-9.1", 3).await;
    }

    #[tokio::test]
    async fn nodes_learn_each_others_zones_beside_redis() {
        share_zones("redis-8.8", 2).await;
    }

    #[tokio::test]
    async fn a_valkey_that_has_told_no_zone_is_told_none() {
        let cluster = share_zones("valkey-9.1", 2).await;
        let shards: redis::Value = cluster.nodes[2].ask(&["CLUSTER", "SHARDS"]).await.unwrap();
        assert!(!format!("{shards:?}").contains("zone-d"), "{shards:?}");
    }

    /// Gives zones to the first `count` members of a cluster of two nodes and a peer, and changes them.
    async fn share_zones(name: &str, count: usize) -> Cluster {
        let peer = peers::installed().into_iter().find(|peer| peer.name == name).expect(peers::HINT).program;
        let shards = vec![vec![crate::node()], vec![crate::node()], vec![peer]];
        let shape =
            Shape { node_timeout_ms: 60_000, ..Shape::mixed(shards) }.line("cluster-ping-interval 100");
        let cluster = Cluster::start(&shape, crate::scratch()).await.unwrap();
        let zoned = &cluster.nodes[..count];
        for zones in [["zone-a", "zone b,=", "zone-c"], ["", "zone-d", "zone-e"]] {
            for (node, zone) in zoned.iter().zip(zones) {
                let () = node.ask(&["CONFIG", "SET", "availability-zone", zone]).await.unwrap();
            }
            let zones: Vec<&str> = zones.into_iter().take(count).filter(|zone| !zone.is_empty()).collect();
            for (node, view) in zoned.iter().flat_map(|node| [(node, "SLOTS"), (node, "SHARDS")]) {
                let look = async || {
                    let text = format!("{:?}", node.ask::<redis::Value>(&["CLUSTER", view]).await.unwrap());
                    let is_right = text.matches("availability-zone").count() == zones.len()
                        && zones.iter().all(|zone| text.contains(zone));
                    if is_right { Ok(()) } else { Err(text) }
                };
                wait::until(&format!("{} shows {zones:?}", node.name()), LIMIT, look).await.unwrap();
            }
        }
        cluster.settled().await.unwrap();
        let log = cluster.nodes[2].log();
        assert!(!log.contains("unknown extension"), "{log}");
        cluster
    }

    async fn everybody_hears_everybody(cluster: &Cluster) {
        // Valkey drops the message of another Valkey that has not pinged it yet, which may take long. No Redoubt node
        // is involved in that.
        let is_valkey =
            |node: &Server| [VALKEY, SHARDS + 1].iter().any(|at| cluster.nodes[*at].port() == node.port());
        for listener in &cluster.nodes {
            let client = redis::Client::open(format!("redis://{}/", listener.addr())).unwrap();
            let mut subscription = client.get_async_pubsub().await.unwrap();
            subscription.subscribe(listener.name()).await.unwrap();
            let mut messages = subscription.on_message();
            for speaker in cluster.nodes.iter().filter(|speaker| !(is_valkey(listener) && is_valkey(speaker)))
            {
                let () = speaker.ask(&["PUBLISH", listener.name(), speaker.name()]).await.unwrap();
                let what = format!("{} hears {}", listener.name(), speaker.name());
                let heard =
                    wait::until(&what, LIMIT, async || messages.next().await.ok_or("it hung up")).await;
                assert_eq!(heard.unwrap().get_payload_bytes(), speaker.name().as_bytes());
            }
        }
    }
}
