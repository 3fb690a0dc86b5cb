//! Deployments with plain ports off and client certificates required, and the switch to TLS under load.

use std::collections::HashMap;
use std::time::Duration;

use redoubt_harness::binaries::Binaries;
use redoubt_harness::deployment::{Deployment, MASTER_NAME, Shape};
use redoubt_harness::fault::Fault;
use redoubt_harness::history::check;
use redoubt_harness::server::ServerSpec;
use redoubt_harness::traffic::{Group, Kind, Pace, Traffic};

use crate::secured::{self, Members, PING, PSYNC, alone, only_members_get, scratch, tls_only};

const LIMIT: Duration = Duration::from_secs(40);
const PACE: Pace = Pace { writers: 2, interval: Duration::from_millis(5) };

fn shape(replicas: usize, down_after_ms: u64) -> Shape {
    Shape { replicas, down_after_ms, ..Shape::usual(Binaries::locate(None, None).unwrap()) }
}

#[test]
fn an_in_sync_set_survives_its_master_and_strangers_get_nothing() {
    tls_only(async |tls| {
        let node = |_, node: ServerSpec| node.line("target-sync-replicas 1");
        let deployment =
            Deployment::start_adapted(&shape(2, 1500), scratch(), node, |_, it| it).await.unwrap();
        let (deployment, figures) = deployment.round(Fault::Sigkill, PACE).await.unwrap();
        assert_eq!((figures.lost, figures.spurious), (0, 0), "{figures:?}");
        let master = &deployment.nodes[deployment.settled(LIMIT).await.unwrap()];
        assert_eq!(master.info("replication").await.unwrap()["insync_replicas"], "1");
        only_members_get(tls, master.addr(), PSYNC);
        only_members_get(tls, deployment.sentinels[0].addr(), PING);
    });
}

#[test]
fn a_storm_of_handshakes_costs_a_master_neither_its_role_nor_a_connection() {
    tls_only(async |_| {
        let deployment = Deployment::start(&shape(2, 5000), scratch()).await.unwrap();
        secured::storm_of_handshakes(&deployment.nodes[0]);
        assert_eq!(deployment.settled(LIMIT).await.unwrap(), 0);
    });
}

#[test]
fn plain_becomes_tls_and_gets_a_new_authority_under_load() {
    alone(async |tls| {
        let mut deployment = Deployment::start(&shape(2, 3000), scratch()).await.unwrap();
        let members = Members { nodes: &deployment.nodes, sentinels: &deployment.sentinels };
        let master = deployment.nodes[0].addr();
        let start_load = || {
            let group =
                Group { kind: Kind::Sentinel, clients: PACE.writers, masters: vec![master], host: None };
            Traffic::of_groups(&[group], &deployment.sentinel_addrs(), PACE.profile()).unwrap()
        };
        let finish = async |load: Traffic| {
            let mut history = load.stop().await.unwrap();
            load.read_finals(&mut history, &[master]).await.unwrap();
            let findings = check(&history);
            assert!(findings.is_clean(), "{findings}");
        };
        let (full_syncs, plain) = (members.count("sync_full").await, start_load());
        members.add_tls(tls, &plain).await;
        let encrypted = start_load();
        encrypted.flows().await.unwrap();
        finish(plain).await;
        members.end_plain(&encrypted).await;
        members.replace_authority(tls, &encrypted).await;

        assert_eq!(deployment.settled(LIMIT).await.unwrap(), 0);
        finish(encrypted).await;
        assert_eq!(members.count("sync_full").await, full_syncs);
        for sentinel in &deployment.sentinels {
            let seen: HashMap<String, String> =
                sentinel.ask(&["SENTINEL", "MASTER", MASTER_NAME]).await.unwrap();
            assert_eq!(seen["config-epoch"], "0");
            assert!(!sentinel.log().contains("+sdown"), "{}", sentinel.log());
        }

        for server in [&mut deployment.nodes[1], &mut deployment.sentinels[0]] {
            server.restart().await.unwrap();
            only_members_get(tls, server.addr(), PING);
        }
        let (_deployment, figures) = deployment.round(Fault::Coordinated, PACE).await.unwrap();
        assert_eq!(figures.lost, 0);
    });
}

#[test]
fn with_redis_tools_with_python_with_node_js_clients_find_the_master() {
    tls_only(async |tls| {
        let deployment =
            Deployment::start(&Shape { sentinels: 1, ..shape(0, 60_000) }, scratch()).await.unwrap();
        let (master, sentinel) = (&deployment.nodes[0], &deployment.sentinels[0]);
        secured::libraries_count(tls, "sentinel", sentinel);
        let named = secured::redis_cli(sentinel, "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster");
        assert_eq!(named, format!("127.0.0.1\n{}", master.port()));
        assert_eq!(secured::redis_cli(master, "GET n0"), "2");
    });
}

#[test]
fn with_peers_valkey_and_redoubt_replace_each_other() {
    tls_only(async |_| {
        // The quorum of two needs both Redoubt's Sentinel and Valkey's.
        let valkey = secured::valkey().canonicalize().unwrap();
        let other_sentinels = vec![valkey.with_file_name("valkey-sentinel")];
        let shape = Shape { sentinels: 1, other_sentinels, ..shape(1, 1500) };
        let node = |index, node: ServerSpec| if index == 1 { node.program(&valkey) } else { node };
        let mut deployment = Deployment::start_adapted(&shape, scratch(), node, |_, it| it).await.unwrap();
        // Valkey may acknowledge a write before sending it to its replica.
        for (new, may_lose) in [(1, 0), (0, PACE.writers)] {
            let figures;
            (deployment, figures) = deployment.round(Fault::Sigkill, PACE).await.unwrap();
            assert!(figures.lost <= may_lose, "{figures:?}");
            assert_eq!(deployment.settled(LIMIT).await.unwrap(), new);
        }
    });
}
