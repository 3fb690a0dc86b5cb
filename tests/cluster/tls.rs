//! Clusters with plain ports off and client certificates required, the switch to TLS under load, and the lab's `--tls`.

use std::net::SocketAddr;
use std::process::Command;

use redoubt_harness::cluster::{Cluster, LIMIT, Shape, key_in};
use redoubt_harness::compare::results::Comparison;
use redoubt_harness::fault::Fault;
use redoubt_harness::history::check;
use redoubt_harness::traffic::{Profile, Traffic};
use redoubt_harness::{binaries, tls};

use crate::lab::{ends, lab};
use crate::scratch;
use crate::secured::{self, Members, PING, PSYNC, alone, only_members_get, output_of, tls_only};
use crate::typing::{calm, slot_counts, tell};

fn light_load() -> Profile {
    Profile { rate: 200, ..Profile::default() }
}

/// A ping on the bus from a node that nobody knows: a header without gossip.
fn bus_ping() -> Vec<u8> {
    const LENGTH: u32 = 2256;
    let mut message = [&b"RCmb"[..], &LENGTH.to_be_bytes(), &1_u16.to_be_bytes()].concat();
    message.resize(LENGTH as usize, 0);
    message[40..80].fill(b'a');
    message
}

#[test]
fn a_master_is_replaced_and_strangers_get_nothing() {
    tls_only(async |tls| {
        let shape = Shape { node_timeout_ms: 1500, ..calm(3, 1) };
        let cluster = Cluster::start(&shape, scratch()).await.unwrap();
        let (cluster, pass) = cluster.round(Fault::Sigkill, 1).await.unwrap();
        assert!(pass.acknowledged > 0 && pass.lost == 0, "{pass:?}");

        let master = &cluster.nodes[1];
        only_members_get(tls, master.addr(), PSYNC);
        // The bus asks for a certificate even if clients need none.
        tell(master, "CONFIG SET tls-auth-clients no").await;
        let bus = SocketAddr::new(master.addr().ip(), master.port() + 10_000);
        only_members_get(tls, bus, (&bus_ping(), "RCmb"));
    });
}

#[test]
fn a_storm_of_handshakes_costs_a_master_neither_its_role_nor_a_connection() {
    tls_only(async |_| {
        let shape = Shape { node_timeout_ms: 5000, ..calm(3, 1) };
        let cluster = Cluster::start(&shape, scratch()).await.unwrap();
        secured::storm_of_handshakes(&cluster.nodes[0]);
        let roles = cluster.settled().await.unwrap();
        assert_eq!(roles.owner(0).unwrap().addr, Some(cluster.nodes[0].addr()));
    });
}

#[test]
fn the_verbs_move_slots_in_both_ways_under_load() {
    tls_only(async |_| {
        let cluster = Cluster::start(&calm(2, 1), scratch()).await.unwrap();
        let traffic = Traffic::start(&cluster, light_load()).await.unwrap();
        let [from, to] = [0, 1].map(|node| cluster.nodes[node].addr().to_string());
        for (first, flag, way) in [(0, None, "atomic"), (20, Some("--key-by-key"), "key by key")] {
            let key = key_in(first);
            tell(&cluster.nodes[0], &format!("SET {key} moved")).await;
            let mut verb = Command::new(binaries::built("redoubt-node").unwrap());
            verb.args(["cluster", "reshard", &from, "--from", &from, "--to", &to, "--slots", "20", "--yes"]);
            let said =
                output_of(verb.args(flag).args(tls::flags()).env("XDG_STATE_HOME", cluster.scratch().path()));
            assert!(said.contains(way), "{said}");
            cluster.settled().await.unwrap();
            assert_eq!(cluster.nodes[1].ask::<String>(&["GET", &key]).await.unwrap(), "moved");
        }
        assert_eq!(slot_counts(&cluster).await, [8152, 8232, 0, 0]);
        let findings = check(&traffic.finish(&cluster).await.unwrap());
        assert!(findings.is_clean(), "{findings}");
    });
}

#[test]
fn plain_becomes_tls_and_gets_a_new_authority_under_load() {
    alone(async |tls| {
        let mut cluster = Cluster::start(&calm(3, 1), scratch()).await.unwrap();
        let members = Members { nodes: &cluster.nodes, sentinels: &[] };
        let (roles, full_syncs) = (cluster.settled().await.unwrap(), members.count("sync_full").await);
        let plain = Traffic::start(&cluster, light_load()).await.unwrap();
        members.add_tls(tls, &plain).await;
        let encrypted = Traffic::start(&cluster, light_load()).await.unwrap();
        encrypted.flows().await.unwrap();
        let plain_history = plain.finish(&cluster).await.unwrap();
        members.end_plain(&encrypted).await;
        members.replace_authority(tls, &encrypted).await;

        for history in [plain_history, encrypted.finish(&cluster).await.unwrap()] {
            let findings = check(&history);
            assert!(findings.is_clean(), "{findings}");
            assert_eq!(history.requests.iter().find_map(|request| request.error.as_ref()), None);
        }
        assert_eq!(members.count("sync_full").await, full_syncs);
        assert!(cluster.settled().await.unwrap().agrees_with(&roles));

        cluster.nodes[3].restart().await.unwrap();
        cluster.settled().await.unwrap();
        only_members_get(tls, cluster.nodes[3].addr(), PING);
        tell(&cluster.nodes[3], "CLUSTER FAILOVER").await;
        cluster.nodes[0].follows(&cluster.nodes[3], LIMIT).await.unwrap();
    });
}

#[test]
fn with_redis_tools_with_python_with_node_js_clients_find_every_master() {
    tls_only(async |tls| {
        let cluster = Cluster::start(&calm(2, 0), scratch()).await.unwrap();
        secured::libraries_count(tls, "cluster", &cluster.nodes[0]);
        for node in &cluster.nodes {
            assert_eq!(secured::redis_cli(node, "-c GET n0"), "2");
        }
    });
}

#[test]
fn with_peers_valkey_and_redoubt_replace_each_other() {
    tls_only(async |_| {
        // An election needs the votes of both other masters, one Redoubt and one Valkey.
        let (ours, valkey) = (crate::node(), secured::valkey());
        let shape = Shape::mixed(vec![vec![ours.clone(), valkey.clone()], vec![ours], vec![valkey]]);
        let mut cluster = Cluster::start(&Shape { node_timeout_ms: 1500, ..shape }, scratch()).await.unwrap();
        let count = ["INCR", &key_in(0)];
        for (expected, (old, new)) in (1..).zip([(0, 3), (3, 0)]) {
            assert_eq!(cluster.nodes[old].ask::<u64>(&count).await.unwrap(), expected);
            assert_eq!(cluster.synced_replicas(old).await.unwrap(), [new]);
            cluster.nodes[old].kill().unwrap();
            assert_eq!(cluster.owner(0).await.unwrap(), new);
            cluster.nodes[old].revive().await.unwrap();
            cluster.settled().await.unwrap();
        }
        assert_eq!(cluster.nodes[0].ask::<u64>(&count).await.unwrap(), 3);
    });
}

#[test]
fn the_lab_measures_with_tls_or_says_why_not() {
    let scratch = scratch();
    let read = |file: &str| std::fs::read_to_string(scratch.path().join(file)).unwrap();
    for line in ["up --tls", "bench clients --tls", "bench speed --floor --tls"] {
        assert!(ends(2, &mut lab(&scratch, line)).contains("leave out --tls"), "{line}");
    }
    // Each batch of replies is larger than the load generator's buffer.
    let speed =
        "bench speed --tls --requests GET --keyspace 10 --value-size 9000 --connections 2 --pipeline 16";
    assert!(
        ends(0, &mut lab(&scratch, &format!("{speed} --rounds 1 --duration-ms 50"))).contains("over TLS")
    );

    let scenario = "{idle-ms: 0, duration-ms: 500, load: {rate: 100}, faults: []}";
    std::fs::write(scratch.path().join("own.yaml"), scenario).unwrap();
    ends(0, &mut lab(&scratch, "compare --tls --scenario own.yaml --mode cluster --rounds 1 --out run"));
    let comparison: Comparison = serde_json::from_str(&read("run/results.json")).unwrap();
    let round = &comparison.series[0].rounds[0];
    assert_eq!(round.not_recovered, None);
    assert!(read(&format!("run/{}/node-1/server.conf", round.folder)).contains("tls-cluster yes"));
}
