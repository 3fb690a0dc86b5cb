//! `redoubt-lab compare` as a user types it, and what its scenarios show of the servers.

use std::process::Stdio;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use redoubt_harness::cluster::LIMIT;
use redoubt_harness::compare::results::{Comparison, Round};
use redoubt_harness::history::History;
use redoubt_harness::scratch::Scratch;
use redoubt_harness::wait;
use serde::de::DeserializeOwned;

use crate::lab::{ends, lab};

const COMPARE: &str = "compare --scenario own.yaml --target-sync-replicas 0 --rounds 1 --jobs 2 --out run";

pub fn with_scenario(yaml: &str) -> Scratch {
    let scratch = crate::scratch();
    std::fs::write(scratch.path().join("own.yaml"), yaml).unwrap();
    scratch
}

pub fn read(scratch: &Scratch, file: &str) -> String {
    std::fs::read_to_string(scratch.path().join(file)).unwrap_or_default()
}

pub fn results<T: DeserializeOwned>(scratch: &Scratch, line: &str) -> T {
    ends(0, &mut lab(scratch, line));
    serde_json::from_str(&read(scratch, "run/results.json")).unwrap()
}

#[test]
fn a_killed_master_shows_in_both_modes_with_its_phases() {
    let scratch = with_scenario(
        "{idle-ms: 100, duration-ms: 4000, load: {rate: 200}, faults: [{do: kill, target: master, at-ms: 500, for-ms: 3500}]}",
    );
    let comparison: Comparison = results(&scratch, COMPARE);
    assert_eq!(comparison.series.len(), 2);
    for round in comparison.series.iter().map(|series| &series.rounds[0]) {
        assert_eq!((&round.not_recovered, round.faults[0].victims.len()), (&None, 1));
        assert!(round.phases.is_some_and(|phases| phases.detection_ms > 0.0), "{:?}", round.events);
        assert!(
            round.cost.is_some_and(|cost| cost.processes == 6 && cost.connections > 20),
            "{:?}",
            round.cost
        );
        assert!(read(&scratch, &format!("run/{}/history-1.jsonl", round.folder)).contains("final"));
    }
    assert!(read(&scratch, "run/report.html").contains("<svg"));
    assert!(read(&scratch, "run/report.html").contains("This is not Redoubt's default deployment"));
}

#[test]
fn with_netns_both_modes_lose_writes_in_a_partition_and_the_verdict_names_the_set_that_lost_none() {
    let scratch =
        with_scenario(&(include_str!("../../configs/lab/partition.yaml").to_string() + "idle-ms: 0"));
    let comparison: Comparison =
        results(&scratch, "compare --scenario own.yaml --rounds 1 --jobs 2 --out run");
    let targets = Vec::from_iter(comparison.series.iter().map(|series| series.target_sync_replicas));
    assert_eq!(targets, [0, 0, 1, 1]);
    for (series, round) in comparison.series.iter().map(|series| (series, &series.rounds[0])) {
        assert_eq!(round.findings.lost > 0, series.target_sync_replicas == 0, "{}", round.folder);
        let phases = round.phases.unwrap();
        assert!(phases.detection_ms > phases.election_ms, "{phases:?} {:?}", round.events);
        assert_eq!(round.requests.iter().filter(|point| point.is_lost).count(), round.findings.lost);
    }
    assert!(read(&scratch, "run/report.json").contains("`target-sync-replicas 1`, which lost none"));
}

#[test]
fn with_netns_and_with_our_sentinel_stalls_and_a_pulled_cable_show_at_the_virtual_address() {
    let scratch = with_scenario(
        "init: true
init-options: --no-tls
modes: sentinel
idle-ms: 0
duration-ms: 7000
sentinel: {clients: [{kind: virtual-address, count: 2}]}
load: {rate: 40, timeout-ms: 3000}
faults:
- {do: slow-command, target: master, at-ms: 500, for-ms: 1500}
- {do: hang-sentinel, target: all, at-ms: 3500, for-ms: 1500}
- {do: unplug-clients, target: master, at-ms: 6500, for-ms: 0, until-served: true}",
    );
    let comparison: Comparison = results(&scratch, "compare --scenario own.yaml --rounds 1 --out run");
    let round = &comparison.series[0].rounds[0];
    assert_eq!((&round.not_recovered, round.findings.lost, round.faults.len()), (&None, 0, 3));
    assert_eq!(round.faults[1].victims, ["sentinel-1", "sentinel-2", "sentinel-3"]);
    for fault in &round.faults {
        let is_felt = round.outages.iter().any(|it| it.from_ms < fault.to_ms && it.to_ms > fault.from_ms);
        assert!(is_felt, "{} is not among {:?}", fault.name, round.outages);
    }
}

#[test]
fn with_netns_faults_of_disk_clock_link_and_power_reach_the_servers() {
    let scratch = with_scenario(
        "modes: [cluster]
cluster: {masters: 1}
down-after-ms: 3000
idle-ms: 0
duration-ms: 2500
host-names: true
node-config: [appendonly yes]
load: {rate: 100, value-bytes: 2000}
faults:
- {do: clock-jump, target: all, at-ms: 0, for-ms: 2400, by-ms: -31536000000}
- {do: disk-full, target: master, at-ms: 0, for-ms: 1000}
- {do: storm, target: replica, at-ms: 0, for-ms: 300, connections: 10}
- {do: slow-link, target: master, at-ms: 1100, for-ms: 800, kbit: 8}
- {do: power-cut, target: all, at-ms: 2000, for-ms: 0}",
    );
    let comparison: Comparison = results(&scratch, COMPARE);
    let round = &comparison.series[0].rounds[0];
    assert_eq!((&round.not_recovered, round.faults.len()), (&None, 5));
    let [history, log] =
        ["history-1.jsonl", "node-1/log"].map(|file| read(&scratch, &format!("run/{}/{file}", round.folder)));
    assert!(history.contains("timed out") && history.contains("10.0.0.129"));
    let date_of = |text| {
        Vec::from_iter(log.lines().find(|line| line.contains(text)).expect(text).split(' ').skip(1).take(3))
    };
    assert_ne!(date_of("Ready to accept"), date_of("No space left"));
}

#[test]
fn with_netns_and_with_redis_server_a_later_fault_does_not_hide_that_a_node_ended_by_itself() {
    // With `appendfsync always`, Redis exits when it cannot write.
    let scratch = with_scenario(
        "{modes: [cluster], cluster: {masters: 1}, idle-ms: 0, duration-ms: 2000, recovery-ms: 1000,
          node-config: [appendonly yes, appendfsync always], load: {rate: 50, value-bytes: 5000},
          faults: [{do: disk-full, target: master, at-ms: 0, for-ms: 1500}, {do: kill, target: all, at-ms: 2000, for-ms: 0}]}",
    );
    let redis = redoubt_harness::binaries::Binaries::redis().unwrap().node;
    let comparison: Comparison = results(&scratch, &format!("{COMPARE} --also redis={}", redis.display()));
    let has_ended = |index: usize| {
        let why = comparison.series[index].rounds[0].not_recovered.as_ref();
        why.is_some_and(|why| why.contains("node-1 ended by itself"))
    };
    assert_eq!([has_ended(0), has_ended(1)], [false, true], "Redoubt stays up");
}

#[test]
fn a_failure_of_the_lab_is_no_finding() {
    let scratch = with_scenario("node-config: [no-such-directive 1]");
    for (line, status, complaint) in [
        ("compare --scenario own.yaml --dry-run", 0, "all nodes: no-such-directive 1"),
        ("compare --scenario own.yaml --dry-run", 0, "checked only when the servers start"),
        ("compare --dry-run", 0, "on 3 hosts from `redoubtctl init`"),
        (COMPARE, 1, "could not measure 2 of the rounds"),
        (COMPARE, 1, "run is not empty"),
        ("compare --scenario absent.yaml", 1, "absent.yaml: No such file"),
        ("compare --also redis=run", 2, "holds none of redis-server"),
    ] {
        let said = ends(status, &mut lab(&scratch, line));
        assert!(said.contains(complaint), "{said}");
    }
}

#[tokio::test]
async fn an_interrupted_run_keeps_its_rounds_and_their_report_names_a_stall_and_the_directives() {
    let scratch = with_scenario(
        "{modes: [sentinel], idle-ms: 0, duration-ms: 2000, load: {rate: 50},
          sentinel: {replicas: 1, sentinels: 1, redoubt-config: [maxclients 500]},
          faults: [{do: hang, target: replica, at-ms: 0, for-ms: 1}]}",
    );
    let mut command = tokio::process::Command::from(lab(&scratch, "compare --scenario own.yaml --out run"));
    let running = command.stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    let reaches = async |round: usize, step: &str| {
        let steps = || read(&scratch, &format!("run/redoubt-sentinel/{round}/lab.log"));
        wait::until(step, LIMIT, async || steps().find(step).ok_or_else(steps)).await.unwrap();
    };
    reaches(1, "hang replica").await;
    let folder = scratch.path().join("run/redoubt-sentinel/1").canonicalize().unwrap();
    let mut processes = std::fs::read_dir("/proc").unwrap().flatten();
    let round =
        processes.find(|process| process.path().join("cwd").read_link().is_ok_and(|cwd| cwd == folder));
    let round = Pid::from_raw(round.unwrap().file_name().to_str().unwrap().parse().unwrap());
    kill(round, Signal::SIGSTOP).unwrap();
    tokio::time::sleep(std::time::Duration::from_millis(1_500)).await;
    kill(round, Signal::SIGCONT).unwrap();
    reaches(2, "starting").await;
    kill(Pid::from_raw(running.id().unwrap() as i32), Signal::SIGINT).unwrap();

    let output = running.wait_with_output().await.unwrap();
    assert_eq!(output.status.code(), Some(130));
    let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(said.contains("the lab itself ran") && said.contains("redoubt-lab report run"), "{said}");
    let summary = ends(0, &mut lab(&scratch, "report run"));
    for text in [summary, read(&scratch, "run/report.html"), read(&scratch, "run/comparison.md")] {
        assert!(text.contains("itself ran late") && text.contains("Sentinel mode: maxclients 500"), "{text}");
    }
}

#[tokio::test]
async fn with_netns_nothing_outlives_a_lab_that_is_killed() {
    let scratch = with_scenario(
        "{modes: [sentinel], idle-ms: 0, duration-ms: 60000, memory-disks: true, sentinel: {sentinels: 1},
          faults: [{do: hang, target: replica, at-ms: 0, for-ms: 60000}]}",
    );
    let folder = scratch.path().canonicalize().unwrap();
    let processes = || {
        let places = std::fs::read_dir("/proc")
            .unwrap()
            .flatten()
            .flat_map(|process| process.path().join("cwd").read_link());
        places.filter(|place| place.starts_with(&folder)).count()
    };
    let mut command = tokio::process::Command::from(lab(&scratch, COMPARE));
    let mut running = command.stdout(Stdio::null()).kill_on_drop(true).spawn().unwrap();
    let steps = || read(&scratch, "run/redoubt-sentinel/1/lab.log");
    wait::until("a node hangs", LIMIT, async || steps().find("hang replica").ok_or_else(steps))
        .await
        .unwrap();
    assert!(processes() >= 6);
    assert!(!std::fs::read_to_string("/proc/mounts").unwrap().contains(folder.to_str().unwrap()));
    running.kill().await.unwrap();
    wait::until("all have ended", LIMIT, async || (processes() == 0).then_some(()).ok_or_else(processes))
        .await
        .unwrap();
}

#[test]
fn with_netns_a_partition_loses_writes_unless_there_is_an_in_sync_set() {
    let published = include_str!("../../configs/lab/published.yaml");
    let shorter = published.replace("for-ms: 30000", "for-ms: 4000").replace("35000", "9000");
    let line = "compare --scenario own.yaml --target-sync-replicas 0,2 --rounds 1 --jobs 2 --out run";
    let comparison: Comparison = results(&with_scenario(&(shorter + "idle-ms: 0")), line);
    let [without, with] = [0, 1].map(|series| &comparison.series[series].rounds[0]);
    assert!(without.findings.lost > 0, "{:?}", without.findings);
    assert_eq!((&with.not_recovered, with.findings.lost, with.findings.keys_not_linearizable), (&None, 0, 0));
    assert!(with.findings.acknowledged > 0);
}

#[test]
fn a_reshard_moves_slots_under_load_and_a_drawn_fault_spares_the_last_copy() {
    let scratch = with_scenario(
        "{modes: cluster, idle-ms: 0, duration-ms: 3000, down-after-ms: 2000, load: {rate: 200},
          faults: [{do: reshard, target: master, at-ms: 100, for-ms: 0}],
          random: {do: lose-volume, every-ms: 1400, for-ms: 0}}",
    );
    let comparison: Comparison = results(&scratch, COMPARE);
    let round = &comparison.series[0].rounds[0];
    assert_eq!((round.slots_moved, round.faults.len(), &round.not_recovered), (2048, 2, &None));
    assert!(round.events.iter().any(|event| event.text.contains("no copy of the data can be spared")));
}

/// Requires that clients have lost nothing, and have seen neither a timeout nor an error of a server.
fn costs_a_reconnect_at_most(scratch: &Scratch, round: &Round) {
    let (findings, folder) = (&round.findings, &round.folder);
    assert_eq!((&round.not_recovered, findings.lost), (&None, 0), "{folder}");
    assert!(findings.acknowledged > 0, "{folder}");
    let history = History::load(&scratch.path().join(format!("run/{folder}/history-1.jsonl"))).unwrap();
    for error in history.requests.iter().filter_map(|request| request.error.as_ref()) {
        // The history records an error reply by its code, and any other error by the client library's message.
        // READONLY is the former master's answer before it closes a connection.
        let is_reply = error.bytes().all(|byte| byte.is_ascii_uppercase()) && error != "READONLY";
        assert!(!is_reply && !error.contains("timed out"), "{folder}: {error}");
    }
}

#[test]
fn with_netns_planned_restarts_cost_every_kind_of_client_a_reconnect_at_most() {
    for deployment in [
        "modes: sentinel",
        "modes: cluster",
        "modes: sentinel, sentinel: {clients: [{kind: virtual-address, count: 4}]}",
    ] {
        // A master serves for longer than down-after before its restart, so that it does not seem to flap.
        let scratch = with_scenario(&format!(
            "{{{deployment}, idle-ms: 0, duration-ms: 1400, repeat: 2, load: {{rate: 1000, timeout-ms: 2000}},
              faults: [{{do: restart, target: master, at-ms: 1200, for-ms: 0}}]}}"
        ));
        let comparison: Comparison = results(&scratch, COMPARE);
        let round = &comparison.series[0].rounds[0];
        assert_eq!(round.faults.len(), 2, "{deployment}");
        costs_a_reconnect_at_most(&scratch, round);
    }
}

#[test]
fn hosts_that_restart_in_turn_cause_no_full_synchronisation_no_outage_and_no_loss() {
    for is_idle in [false, true] {
        let rolling = include_str!("../../configs/lab/rolling-restart.yaml");
        let once = rolling.replace("for-ms: 200}", &format!("for-ms: 200, times: 1, idle: {is_idle}}}"));
        assert_ne!(once, rolling);
        let scratch = with_scenario(&(once + "idle-ms: 0"));
        let comparison: Comparison = results(&scratch, COMPARE);
        assert_eq!(comparison.series.len(), 2);
        for round in comparison.series.iter().map(|series| &series.rounds[0]) {
            costs_a_reconnect_at_most(&scratch, round);
            let harm = (round.full_syncs(), round.down_reports(), round.failed_handovers());
            assert_eq!((round.faults.len(), harm), (1, (0, 0, 0)), "{}", round.folder);
        }
    }
}

#[test]
fn a_master_that_returns_without_its_files_is_replaced_and_copies_its_successor() {
    let scratch = with_scenario(
        "{idle-ms: 0, duration-ms: 1000, down-after-ms: 2000, node-config: [appendonly yes], load: {rate: 200},
          faults: [{do: lose-volume, target: master, at-ms: 800, for-ms: 0}]}",
    );
    let comparison: Comparison = results(&scratch, COMPARE);
    for round in comparison.series.iter().map(|series| &series.rounds[0]) {
        assert_eq!(round.not_recovered, None);
        let mut copies = round.events.iter().filter(|event| event.text.contains("Finished with success"));
        assert!(copies.all(|event| event.source == "node-1"), "{:?}", round.events);
        assert!(round.full_syncs() > 0 && !round.unchecked, "{:?}", round.events);
    }
    // Check only cluster mode for lost writes: under Sentinels the empty master takes writes until it learns of its
    // replica, and those are lost.
    assert_eq!(comparison.series[1].rounds[0].findings.lost, 0);
}
