//! Size in the lab: datasets, distant hosts and slow disks take effect. Failovers under load cost no full synchronisation.

use redoubt_harness::compare::results::{Op, Outcome, Round};
use redoubt_harness::statistics::median;
use serde_json::Value;

use crate::compare::{read, results};
use crate::lab_faults::rounds;
use crate::repeats::count;

fn latencies(round: &Round, op: Op) -> impl Iterator<Item = f64> {
    let served = round.requests.iter().filter(move |point| (point.op, point.outcome) == (op, Outcome::Ok));
    served.map(|point| point.latency_ms)
}

#[test]
fn with_netns_writes_wait_for_a_distant_replica_and_reads_of_other_keys_do_not() {
    let (_scratch, rounds): (_, [Round; 2]) = rounds(
        "{init: true, init-options: --no-tls, round-trip-ms: 200, down-after-ms: 10000, idle-ms: 0, duration-ms: 4000,
          faults: [], load: {rate: 100, read-percent: 80, keys: 100000, timeout-ms: 5000},
          sentinel: {clients: [{kind: sentinel, count: 100}]}, cluster: {clients: [{kind: cluster, count: 100}]}}",
    );
    for round in rounds {
        assert!(latencies(&round, Op::Write).reduce(f64::min) >= Some(200.0));
        assert!(median(latencies(&round, Op::Read)).unwrap() < 200.0, "{}", round.folder);
        assert_eq!((round.findings.stale_reads, round.not_recovered), (0, None));
    }
}

#[test]
fn a_dataset_reaches_all_shards_and_slow_disks_delay_each_sync() {
    let (scratch, [round]) = rounds(
        "{modes: cluster, target-sync-replicas: 0, down-after-ms: 10000, idle-ms: 0, duration-ms: 1000, faults: [],
          node-config: [appendonly yes, appendfsync always], slow-disks: {sync-ms: 30, mb-per-s: 100},
          dataset: {keys: 3000, value-bytes: [10, 500], expire-ms: [600000, 900000]}, load: {rate: 20, timeout-ms: 5000}}",
    );
    assert!(latencies(&round, Op::Write).reduce(f64::min) >= Some(30.0));
    let keys = [1, 2, 3].map(|node| {
        let file = read(
            &scratch,
            &format!("run/{}/node-{node}/appendonlydir/appendonly.aof.1.incr.aof", round.folder),
        );
        assert_eq!(file.matches("\ndata:").count(), file.matches("\nPXAT").count());
        file.matches("\ndata:").count()
    });
    assert!(keys.iter().sum::<usize>() == 3000 && keys.iter().all(|keys| *keys > 900), "{keys:?}");
}

#[test]
fn all_masters_of_a_cluster_with_several_shards_on_each_host_fail_over() {
    let (_scratch, [round]) = rounds(
        "{modes: cluster, init: true, init-options: --no-tls, cluster: {masters: 6, hosts: 3}, idle-ms: 0,
          duration-ms: 9000, faults: [{do: kill, target: all-masters, at-ms: 1000, for-ms: 7000}]}",
    );
    assert!(
        round.outage.to_ms < round.faults[0].to_ms,
        "a shard has waited for its master: {:?}",
        round.outage
    );
    assert_eq!((round.findings.lost, round.not_recovered), (0, None));
}

#[test]
fn with_redis_server_the_costs_of_a_clusters_nodes_are_measured_beside_a_peer() {
    let scratch = crate::scratch();
    scratch.subdir("run").unwrap();
    let peer = redoubt_harness::binaries::Binaries::redis().unwrap().node;
    let line = "bench scale --shards 3 --duration-ms 2000 --rounds 1 --json run/results.json";
    let samples: [Value; 14] = results(&scratch, &format!("{line} --also redis={}", peer.display()));
    assert!(samples.iter().all(|sample| sample["value"].as_f64() > Some(0.0)), "{samples:?}");
}

#[test]
fn with_redis_server_the_failovers_of_several_groups_are_measured_beside_a_peer() {
    let scratch = crate::scratch();
    scratch.subdir("run").unwrap();
    let peer = redoubt_harness::binaries::Binaries::redis().unwrap().node;
    let line = "bench groups --groups 2 --sync-ms 1 --duration-ms 2000 --rounds 1 --json run/results.json";
    let samples: [Value; 18] = results(&scratch, &format!("{line} --also redis={}", peer.display()));
    assert!(samples.iter().all(|sample| sample["value"].as_f64() > Some(0.0)), "{samples:?}");
}

#[test]
fn the_costs_of_an_archive_are_measured() {
    let scratch = crate::scratch();
    scratch.subdir("run").unwrap();
    let line = "bench archive --keys 2000 --duration-ms 100 --rounds 1 --json run/results.json";
    let [samples]: [[Value; 6]; 1] = results(&scratch, line);
    assert!(samples.iter().all(|sample| sample["with_archive"].as_f64() > Some(0.0)), "{samples:?}");
}

#[test]
#[ignore = "takes half a minute"]
fn an_undo_reads_no_more_of_a_years_archive_than_of_a_days() {
    let scratch = crate::scratch();
    scratch.subdir("run").unwrap();
    let [[day, year]]: [[Value; 2]; 1] =
        results(&scratch, "bench undo --request-ms 0 --rounds 1 --json run/results.json");
    assert_eq!(day["reads"], year["reads"]);
    assert!(year["listings"].as_u64().unwrap() < 250, "{year}");
}

/// Repeats a fault of masters on the deployments of `init` in both modes, under writes and with keys that expire. No
/// append-only file grows enough to be rewritten, and no backlog runs out.
fn failovers_cost_no_copy(action: &str) {
    let repeat = count("REDOUBT_FAILOVERS", 2, 17);
    let (_scratch, rounds): (_, [Round; 2]) = rounds(&format!(
        "{{init: true, idle-ms: 0, duration-ms: 4500, repeat: {repeat}, recovery-ms: 90000, load: {{rate: 300, keys: 1000}},
          dataset: {{keys: 20000, expire-ms: [1000, 300000]}},
          faults: {{do: {action}, target: next-master, at-ms: 3500, jitter-ms: 500, for-ms: 500, until-served: true}}}}"
    ));
    for round in rounds {
        let went_back = round.events.iter().filter(|event| event.text.starts_with("Gone back")).count();
        println!("{}: {went_back} nodes went back, alone for {:?} ms", round.folder, round.alone_ms);
        assert_eq!((round.faults.len() as u64, &round.not_recovered), (repeat, &None), "{}", round.folder);
        assert_eq!((round.findings.lost, round.findings.keys_not_linearizable), (0, 0), "{}", round.folder);
        assert_eq!((round.full_syncs(), round.status_findings), (0, Some(Vec::new())), "{}", round.folder);
        assert!(round.alone_ms > Some(0.0) || round.ranges == 1, "a shard of two nodes is alone for a while");
    }
}

#[test]
#[ignore = "waits for many timeouts"]
fn killed_masters_cost_no_full_synchronisation_and_need_no_person() {
    failovers_cost_no_copy("kill");
}

#[test]
#[ignore = "waits for many timeouts"]
fn hung_masters_cost_no_full_synchronisation_and_need_no_person() {
    failovers_cost_no_copy("hang");
}

#[test]
fn with_netns_masters_that_are_cut_off_cost_no_full_synchronisation_and_need_no_person() {
    failovers_cost_no_copy("partition");
}

#[test]
#[ignore = "takes minutes"]
fn with_netns_a_standby_is_measured_in_both_modes() {
    for mode in ["sentinel", "cluster"] {
        let scratch = crate::scratch();
        scratch.subdir("run").unwrap();
        let line = format!("bench standby --mode {mode} --keys 2000 --rate 100 --duration-ms 500 --rounds 1");
        let samples: Vec<Value> = results(&scratch, &format!("{line} --json run/results.json"));
        let value = |trial: &str, figure: &str| {
            let found = samples.iter().find(|sample| sample["trial"] == trial && sample["figure"] == figure);
            found.and_then(|sample| sample["value"].as_f64())
        };
        assert_eq!(value("full synchronisation", "full-synchronisations"), Some(1.0), "{samples:?}");
        assert_eq!(value("switch", "full-synchronisations"), Some(0.0), "{samples:?}");
        assert!(
            value("with a standby", "lag") >= Some(40.0) && value("takeover", "outage").is_some(),
            "{samples:?}"
        );
    }
}
