//! The deployment of `redoubtctl init` in the lab: `up`, and the benchmarks.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use redoubt_harness::binaries::built;
use redoubt_harness::cluster::LIMIT;
use redoubt_harness::compare::results::Comparison;
use redoubt_harness::peers;
use redoubt_harness::wait;
use serde_json::Value;

use crate::compare::{results, with_scenario};
use crate::lab::{ends, lab};
use crate::lab_up::{status_with, up};

fn read(file: &Path) -> String {
    std::fs::read_to_string(file).unwrap()
}

/// The choices in a folder of `init`, without the secrets and the ports.
fn choices(folder: &Path) -> Value {
    let mut all: Value = serde_json::from_str(&read(&folder.join("deployment.json"))).unwrap();
    for varying in ["/passwords/nodes", "/ports/0", "/sentinels/port", "/sentinels/trust_secret"] {
        assert!(!all.pointer_mut(varying).unwrap().take().is_null(), "{varying}");
    }
    all["passwords"].take();
    all
}

fn directives(file: &Path) -> BTreeSet<String> {
    let text = read(file);
    text.lines()
        .filter(|line| !line.starts_with('#'))
        .filter_map(|line| line.split(' ').next())
        .map(String::from)
        .collect()
}

#[tokio::test]
async fn up_runs_what_init_writes_by_default_and_redoubtctl_reaches_it() {
    let scratch = crate::scratch();
    let mut running = up(&scratch, "up --init");
    let status = status_with(&scratch, &running, "in the in-sync set: 1").await;
    assert!(status.contains("replica of node-1") && status.contains("names node-1 as master"), "{status}");
    let folder = Path::new(status.lines().next().unwrap().split_once("files in ").unwrap().1);

    let ctl = |configuration: &Path, line: &str| {
        let mut ctl = Command::new(built("redoubtctl").unwrap());
        ctl.env("REDOUBTCTL_CONFIG", configuration).current_dir(scratch.path()).args(line.split(' '));
        ctl
    };
    let line = "init --mode sentinel --memory 1gb --out own 127.0.0.11 127.0.0.12 127.0.0.13";
    ends(0, &mut ctl(Path::new("/dev/null"), line));
    assert_eq!(choices(&folder.join("init")), choices(&scratch.path().join("own")));
    let installed = folder.join("host-1/etc/redoubt");
    let mut files = installed.read_dir().unwrap().map(|entry| entry.unwrap().path());
    let node = files.find(|file| file.file_name().unwrap().to_str().unwrap().starts_with("node-")).unwrap();
    assert!(directives(&scratch.path().join("own/127.0.0.11/node-6379.conf")).is_subset(&directives(&node)));

    let is_well = async || {
        let output = ctl(&installed.join("redoubtctl.conf"), "status").output().unwrap();
        if output.status.success() { Ok(()) } else { Err(format!("{output:?}")) }
    };
    wait::calmly_until("redoubtctl status succeeds", LIMIT, is_well).await.unwrap();
    ends(0, &mut lab(&scratch, "down"));
    assert!(running.wait().await.unwrap().success());
}

#[test]
fn the_outage_is_measured_round_by_round_for_a_master_and_for_a_replica() {
    let scratch = crate::scratch();
    scratch.subdir("run").unwrap();
    let line = "bench failover --init --mode cluster --fault sigkill,replica-sigstop --rounds 2 --pace-ms 20";
    let [master, replica]: [Value; 2] = results(&scratch, &format!("{line} --json run/results.json"));
    for (series, is_replaced) in [(master, true), (replica, false)] {
        let rounds = series["rounds"].as_array().unwrap();
        assert_eq!((rounds.len(), rounds[0]["to"].is_u64()), (2, is_replaced), "{series}");
        for round in rounds {
            assert!(
                round["outage_ms"].as_f64() > Some(0.0) && round["acknowledged"].as_u64() > Some(0),
                "{round}"
            );
            assert_eq!(round["lost"], 0, "{round}");
        }
    }
}

#[test]
fn with_netns_the_outage_at_a_virtual_address_is_measured_with_its_holders() {
    let scratch = crate::scratch();
    scratch.subdir("run").unwrap();
    let [suite]: [Value; 1] =
        results(&scratch, "bench vip --init --fault sigkill --rounds 1 --json run/results.json");
    let round = &suite["rounds"][0];
    assert!(round["from"] == 0 && round["to"].as_u64() > Some(0) && round["switch_ms"].is_f64(), "{round}");
    assert!(round["dual_ms"] == 0.0 && round["neighbour"] == true && round["lost"] == 0, "{round}");
}

#[test]
fn with_redis_server_throughput_is_measured_beside_a_peer_with_the_same_files() {
    let scratch = crate::scratch();
    scratch.subdir("run").unwrap();
    let peer = redoubt_harness::binaries::Binaries::redis().unwrap().node;
    let line = "bench throughput --clients 4 --keys 100 --rounds 1 --duration-ms 50 --json run/results.json";
    let samples: Vec<Value> = results(&scratch, &format!("{line} --also redis={}", peer.display()));
    let measured = samples.iter().filter(|sample| sample["per_second"].as_f64() > Some(0.0));
    let measured =
        Vec::from_iter(measured.map(|sample| format!("{} {}", sample["system"], sample["pipeline"])));
    assert_eq!(measured, ["\"redoubt-node\" 1", "\"redis\" 1", "\"redoubt-node\" 16", "\"redis\" 16"]);
}

#[test]
fn with_redis_server_each_system_is_measured_with_a_sync_before_the_reply_and_without() {
    let scratch = crate::scratch();
    scratch.subdir("run").unwrap();
    let peer = redoubt_harness::binaries::Binaries::redis().unwrap().node;
    let line = "bench durable --init-option --no-tls --sync-ms 20 --rounds 1 --duration-ms 200 --json run/results.json";
    let samples: Vec<Value> = results(&scratch, &format!("{line} --also redis={}", peer.display()));
    assert_eq!(samples.len(), 2 * 2 * 4, "{samples:?}");
    for sample in &samples {
        let waits_for_syncs = sample["is_durable"] == true && sample["load"] == "one client";
        let most = if waits_for_syncs { 50.0 } else { f64::MAX };
        assert!(sample["per_second"].as_f64().is_some_and(|rate| rate > 0.0 && rate <= most), "{sample}");
    }
}

#[test]
fn with_netns_the_cost_of_the_set_has_rows_for_one_client_without_tls_and_between_distant_hosts() {
    let scratch = crate::scratch();
    scratch.subdir("run").unwrap();
    let line =
        "bench throughput --cost --clients 4 --keys 100 --rounds 1 --duration-ms 200 --json run/results.json";
    let samples: Vec<Value> = results(&scratch, line);
    assert_eq!(samples.len(), 2 * 6, "{samples:?}");
    assert!(samples.iter().all(|sample| sample["per_second"].as_f64() > Some(0.0)), "{samples:?}");
    assert!(samples.iter().any(|sample| sample["variant"] == "without-tls"), "{samples:?}");
    // Every other request is a SET, which waits for a round trip on any machine.
    let distant = samples.iter().find(|sample| sample["variant"] == "distant" && sample["clients"] == 1);
    assert!(distant.unwrap()["per_second"].as_f64() <= Some(2_000.0), "{samples:?}");
}

#[test]
fn with_peers_redis_and_valkey_lose_no_write_in_a_planned_restart() {
    let scratch = with_scenario(
        "{init: true, modes: sentinel, idle-ms: 0, duration-ms: 3000, faults: {do: restart, target: master, at-ms: 500, for-ms: 200}}",
    );
    let mut line = String::from("compare --scenario own.yaml --rounds 1 --jobs 3 --out run");
    for name in ["redis-8.8", "valkey-9.1"] {
        let peer = peers::installed().into_iter().find(|peer| peer.name == name).expect(peers::HINT);
        line += &format!(" --also {name}={}", peer.program.display());
    }
    let comparison: Comparison = results(&scratch, &line);
    for round in comparison.series.iter().map(|series| &series.rounds[0]) {
        assert_eq!((round.findings.lost, &round.not_recovered), (0, &None), "{}", round.folder);
        assert!(round.events.iter().all(|event| !event.text.contains("no switchover")), "{:?}", round.events);
    }
}
