//! The lab's sick hosts: each fault takes effect, and shows in the figures. How well a deployment heals is not judged here.

use std::collections::BTreeSet;

use redoubt_harness::compare::results::{Comparison, FaultRegion, Op, Outcome, Round};
use redoubt_harness::scratch::Scratch;

use crate::compare::{read, results, with_scenario};

/// The keys that all scenarios here share. The clients are patient, since the machine may be busy.
const CALM: &str = "idle-ms: 0\nload: {rate: 50, value-bytes: 4000, timeout-ms: 2000}\n";

/// Runs a scenario once, and returns the round of each series.
pub fn rounds<const SERIES: usize>(yaml: &str) -> (Scratch, [Round; SERIES]) {
    let scratch = with_scenario(yaml);
    let comparison: Comparison =
        results(&scratch, "compare --scenario own.yaml --rounds 1 --jobs 2 --out run");
    let rounds = Vec::from_iter(comparison.series.into_iter().flat_map(|series| series.rounds));
    (scratch, rounds.try_into().unwrap())
}

/// How many writes were both due and acknowledged while a fault lasted.
fn acknowledged_during(round: &Round, fault: &FaultRegion) -> usize {
    let writes = round.requests.iter().filter(|point| (point.op, point.outcome) == (Op::Write, Outcome::Ok));
    writes
        .filter(|point| point.due_ms > fault.from_ms && point.due_ms + point.latency_ms < fault.to_ms)
        .count()
}

/// Injects a fault into all nodes of a shard whose replies wait for a replica and for the disk.
fn stops_writes(action: &str) {
    let (_scratch, [round]) = rounds(&format!(
        "{CALM}modes: cluster
cluster: {{masters: 1, replicas: 2}}
down-after-ms: 5000
duration-ms: 2000
node-config: [appendonly yes, appendfsync always, target-sync-replicas 1, min-sync-replicas 1]
faults: {{do: {action}, target: all, at-ms: 1000, for-ms: 1000}}"
    ));
    assert_eq!(acknowledged_during(&round, &round.faults[0]), 0);
    assert!(!round.outages.is_empty() && round.findings.acknowledged > 0, "{:?}", round.findings);
    assert_eq!((round.findings.lost, round.not_recovered), (0, None));
}

#[test]
fn with_netns_disks_that_hang_stop_the_writes_that_wait_for_them() {
    stops_writes("disk-hangs");
}

#[test]
fn with_netns_and_nftables_a_blocked_port_stops_writes() {
    stops_writes("block-port");
}

#[test]
fn with_netns_and_nftables_lost_large_packets_stop_writes() {
    stops_writes("lose-large-packets");
}

/// The outage has to end before the fault does, which takes a failover.
#[test]
fn with_netns_and_nftables_a_master_of_a_cluster_that_loses_large_packets_is_replaced() {
    let (_scratch, [round]) = rounds(&format!(
        "{CALM}modes: cluster
init: true
down-after-ms: 1500
duration-ms: 9000
faults: {{do: lose-large-packets, target: master, at-ms: 1000, for-ms: 8000}}"
    ));
    assert!(round.failovers() > 0 && round.outage.to_ms < round.faults[0].to_ms, "{:?}", round.outage);
    assert_eq!((round.findings.lost, round.not_recovered), (0, None));
}

#[test]
fn with_netns_and_nftables_paused_hosts_stop_writes() {
    stops_writes("pause-host");
}

#[test]
fn with_netns_and_nftables_the_loss_of_all_packets_stops_writes() {
    stops_writes("lose-packets, percent: 100");
}

#[test]
fn a_long_script_and_a_throttled_host_delay_writes_and_cause_no_failover() {
    // Each has a round of its own, since a fault is left out while the last one is still being mended. The throttled master
    // stands still for 90 ms at a time.
    for (fault, least_ms) in [("throttle, percent: 10", 50.0), ("slow-script", 500.0)] {
        let (_scratch, [round]) = rounds(&format!(
            "{CALM}modes: sentinel
target-sync-replicas: [1]
down-after-ms: 30000
duration-ms: 2500
faults:
- {{do: {fault}, target: master, at-ms: 500, for-ms: 1000}}"
        ));
        assert_eq!((round.faults.len(), round.failovers(), round.not_recovered), (1, 0, None));
        let during = round.faults[0].from_ms..round.faults[0].to_ms;
        let mut requests = round.requests.iter().filter(|point| during.contains(&point.due_ms));
        assert!(requests.any(|point| point.latency_ms > least_ms), "{fault} has delayed no request");
    }
}

#[test]
fn with_netns_sick_disks_and_a_blocked_log_reach_the_hosts_of_init_by_their_roles() {
    let (scratch, [round]) = rounds(&format!(
        "{CALM}modes: sentinel
init: true
duration-ms: 3500
recovery-ms: 5000
faults:
- {{do: block-log, target: master, at-ms: 0, for-ms: 1000}}
- {{do: disk-read-only, target: voter, at-ms: 0, for-ms: 3500}}
- {{do: disk-full, target: sync-replica, at-ms: 0, for-ms: 3500}}"
    ));
    let mut hit = Vec::from_iter(round.faults.iter().flat_map(|fault| fault.victims.clone()));
    hit.sort();
    assert_eq!(hit, ["node-1", "node-2", "node-3", "sentinel-1", "sentinel-2", "sentinel-3"]);
    for (fault, words) in
        round.faults.iter().zip(["Ready to accept", "Read-only file system", "No space left"])
    {
        let log = read(&scratch, &format!("run/{}/{}/log", round.folder, fault.victims[0]));
        assert!(log.contains(words) && !log.contains('\0'), "{}:\n{log}", fault.name);
    }
}

#[test]
fn with_netns_and_nftables_a_firewall_that_rejects_shows_stale_reads_unless_there_is_an_in_sync_set() {
    let (_scratch, [without, with]) = rounds(
        "modes: sentinel
init: true
idle-ms: 0
duration-ms: 2000
target-sync-replicas: [0, 1]
sentinel: {clients: [{kind: sentinel, count: 1}, {kind: reader, count: 1, cut-off: true}]}
load: {rate: 200, keys: 100, distribution: hot, timeout-ms: 1000}
faults: {do: reject, target: master, at-ms: 1000, for-ms: 1000, until-served: true}",
    );
    assert!(without.findings.stale_reads > 0, "{:?}", without.findings);
    assert_eq!((with.findings.keys_not_linearizable, with.not_recovered), (0, None), "{:?}", with.findings);
}

#[test]
fn a_power_cut_empties_run_and_keeps_what_was_synced_and_a_kill_leaves_run_alone() {
    let (scratch, [round]) = rounds(&format!(
        "{CALM}modes: sentinel
init: true
init-options: --appendfsync always
node-config: logfile /run/redoubt/starts
duration-ms: 2000
faults:
- {{do: blackout, target: all, at-ms: 1000, for-ms: 500, again: 1}}
- {{do: kill, target: all, at-ms: 2000, for-ms: 0}}"
    ));
    let cuts = round.events.iter().filter(|event| event.text.contains("loses its power")).count();
    assert_eq!((cuts, round.findings.lost, &round.not_recovered), (4, 0, &None));
    for host in 1..=3 {
        let log = read(&scratch, &format!("run/{}/run-{host}/redoubt/starts", round.folder));
        assert_eq!(log.matches("Ready to accept connections").count(), 2, "{log}");
    }
}

#[test]
fn a_power_cut_loses_what_was_not_synced() {
    let (_scratch, [round]) = rounds(&format!(
        "{CALM}modes: cluster
cluster: {{masters: 1}}
target-sync-replicas: 0
duration-ms: 2000
node-config: [appendonly yes, appendfsync no]
faults: {{do: blackout, target: all, at-ms: 2000, for-ms: 0}}"
    ));
    assert!(round.findings.lost > 0, "{:?}", round.events);
}

#[test]
fn a_fault_reaches_a_whole_zone_and_kills_reach_just_the_processes_that_were_drawn() {
    let (scratch, [round]) = rounds(&format!(
        "{CALM}modes: sentinel
target-sync-replicas: 0
zones: 2
duration-ms: 200
recovery-ms: 1000
faults:
- {{do: clock-jump, target: zone, at-ms: 0, for-ms: 0, by-ms: 1}}
- {{do: kill-some, target: all, at-ms: 200, for-ms: 0}}"
    ));
    let file = |name: &str| read(&scratch, &format!("run/{}/{name}", round.folder));
    assert_eq!(round.faults[0].victims, ["node-1", "node-2", "sentinel-1", "sentinel-2"]);
    assert!(file("node-3/server.conf").contains("zone-2"));
    for server in ["node-1", "node-2", "node-3", "sentinel-1", "sentinel-2", "sentinel-3"] {
        let log = file(&format!("{server}/log"));
        let pids =
            BTreeSet::from_iter(log.lines().filter_map(|line| line.split_once(':')?.0.parse::<u32>().ok()));
        assert_eq!(pids.len() > 1, round.faults[1].victims.iter().any(|victim| victim == server), "{log}");
    }
}

/// The master hears nobody for longer than the failover timeout, while its workers go on popping.
#[test]
fn with_netns_workers_lose_no_job_when_their_master_is_cut_off() {
    let (_scratch, [under_sentinels, in_a_cluster]) = rounds(&format!(
        "{CALM}init: true
duration-ms: 7000
queue: {{workers: 6, work-ms: 50}}
faults: {{do: cut-incoming, target: master, at-ms: 1000, for-ms: 5000}}"
    ));
    for round in [under_sentinels, in_a_cluster] {
        let jobs = round.jobs.unwrap();
        assert!(jobs.done > 0 && jobs.acknowledged > jobs.done, "{jobs:?}");
        assert_eq!((jobs.lost, jobs.repeated, round.not_recovered), (0, 0, None));
    }
}

/// The line to the master's zone stalls, and later that zone is cut off.
#[test]
fn with_netns_and_min_sync_zones_the_loss_of_a_zone_costs_no_write() {
    let (_scratch, [under_sentinels, in_a_cluster]) = rounds(&format!(
        "{CALM}init: true
init-options: [--min-sync-zones 2]
zones: 3
sentinel: {{replicas: 4, sentinels: 5}}
cluster: {{masters: 1, replicas: 4}}
duration-ms: 10000
faults:
- {{do: partition, target: zone, at-ms: 500, for-ms: 500}}
- {{do: partition, target: zone, at-ms: 2000, for-ms: 8000}}"
    ));
    for round in [under_sentinels, in_a_cluster] {
        assert_eq!((round.findings.lost, round.not_recovered.as_ref()), (0, None), "{:?}", round.events);
        assert!(acknowledged_during(&round, &round.faults[1]) > 0, "{:?}", round.events);
    }
}
