//! From a running server to the report: `redoubtctl record`, and then `redoubt-lab compare --workload`.

use std::process::Stdio;

use redoubt_harness::binaries::{self, Binaries};
use redoubt_harness::client::{self, LONG_TIMEOUT};
use redoubt_harness::compare::disks::files_under;
use redoubt_harness::compare::results::Comparison;
use redoubt_harness::scratch::Scratch;
use redoubt_harness::server::ServerSpec;

use crate::compare::{read, results, with_scenario};
use crate::lab::{ends, lab};

/// Commands on every type, a script and a transaction, each within one slot. `#` is the number of a turn.
const FITTING: &str = "SET s:# 0123456789abcdefghij EX 600; GET s:#; INCR n; HSET {h#}:1 field value; RPUSH l job; \
    BLPOP l 1; ZADD z 1 m#; XADD x MAXLEN ~ 100 * a b; PFADD p v#; PUBLISH news #; MULTI; SADD {h#}:2 a; HGETALL {h#}:1; EXEC; \
    EVAL return(redis.call('INCR',KEYS[1]..'x')) 1 {e#}";

/// Records an application that sends these commands in turns, to a server that has 2,000 further keys.
async fn record(scratch: &Scratch, commands: &str) {
    let node = Binaries::locate(None, None).unwrap().node;
    let server = ServerSpec::with_file("source", &node, &["save \"\""]).start(scratch).await.unwrap();
    let fill = "for n = 1, 2000 do redis.call('HSET', 'cold:' .. n, 'a', string.rep('x', 4000)) end";
    server.ask::<()>(&["EVAL", fill, "0"]).await.unwrap();
    let ctl = binaries::ctl_command(&binaries::built("redoubtctl").unwrap(), "/dev/null".as_ref());
    let mut ctl = tokio::process::Command::from(ctl);
    ctl.args(["record", &server.addr().to_string(), "<b>.workload", "--for", "2s"])
        .current_dir(scratch.path());
    let mut link = client::connect(server.addr(), LONG_TIMEOUT).await.unwrap();
    let application = async {
        for turn in 0..u64::MAX {
            let mut pipeline = redis::pipe();
            for line in commands.replace('#', &turn.to_string()).split(';') {
                pipeline.add_command(client::cmd(&Vec::from_iter(line.split_whitespace())));
            }
            pipeline.exec_async(&mut link).await.unwrap();
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }
    };
    tokio::select! {
        ended = ctl.stdin(Stdio::null()).kill_on_drop(true).output() => assert!(ended.as_ref().unwrap().status.success(), "{ended:?}"),
        () = application => unreachable!(),
    }
}

async fn compared(commands: &str) -> (Scratch, Comparison) {
    let scratch = with_scenario(
        "{init: true, init-options: --no-tls, idle-ms: 0, duration-ms: 3000, load: {rate: 50, timeout-ms: 2000},
          faults: {do: kill-host, target: master, at-ms: 1000, for-ms: 1500}}",
    );
    record(&scratch, commands).await;
    let comparison =
        results(&scratch, "compare --workload <b>.workload --scenario own.yaml --rounds 1 --out run");
    (scratch, comparison)
}

#[tokio::test]
async fn a_workload_that_fits_is_served_in_both_modes_on_data_of_its_size() {
    let (scratch, comparison) = compared(FITTING).await;
    for series in &comparison.series {
        let round = &series.rounds[0];
        let (replayed, counts) = round.replayed.map(|replayed| (replayed, replayed.counts)).unwrap();
        assert_eq!((counts.refused, counts.mismatched, round.findings.lost), (0, 0, 0), "{replayed:?}");
        assert!(counts.served > 0 && counts.failed > 0 && replayed.peak_per_second > 0.0, "{replayed:?}");
        let due = comparison.workload.as_ref().unwrap().per_second * counts.seconds;
        assert!((0.5..1.1).contains(&((counts.served + counts.failed) as f64 / due)), "{replayed:?}");
        // The hashes take 10.5 MB, each master's buffers 0.7 MB, and a cluster's tables for the slots about 2.5 MB.
        assert!((8_000_000..16_000_000).contains(&replayed.data_bytes), "{replayed:?}");
    }
    let files = files_under(&scratch.path().join("run")).unwrap();
    assert!(!files.iter().any(|file| file.extension().is_some_and(|ending| ending == "aof")), "{files:?}");
    let page = read(&scratch, "run/report.html");
    for part in ["Peak throughput", "Memory with the data", "1 round cannot tell", "&lt;b&gt;.workload"] {
        assert!(page.contains(part), "{part}");
    }
}

#[tokio::test]
async fn a_cluster_refuses_the_replay_of_what_crosses_slots_and_is_not_recommended() {
    let (scratch, comparison) = compared("GET a; SINTER a b; MULTI; INCR c; INCR d; EXEC; MGET a c").await;
    let [sentinel, cluster] = [0, 1].map(|at| comparison.series[at].rounds[0].replayed.unwrap().counts);
    assert!(sentinel.refused == 0 && cluster.refused > 2 * cluster.served, "{sentinel:?} {cluster:?}");
    let report = read(&scratch, "run/report.json");
    assert!(report.contains("choose Sentinel mode, since a cluster refuses the workload's"), "{report}");
}

#[tokio::test]
async fn a_workload_that_cannot_be_replayed_is_refused_before_any_round() {
    let scratch = with_scenario("faults: []");
    record(&scratch, "GET a").await;
    let huge = read(&scratch, "<b>.workload").replace("\"keys\":2000,", "\"keys\":2000000000,");
    std::fs::write(scratch.path().join("huge"), huge).unwrap();
    for (line, status, part) in [
        ("--workload <b>.workload --dry-run", 0, "from `redoubtctl init`"),
        ("--workload <b>.workload --scale 50 --dry-run", 0, "on 1000 keys"),
        ("--workload huge", 1, "pass --scale"),
        ("--workload own.yaml", 1, "own.yaml: it is no recording"),
        ("--workload absent", 1, "cannot read absent"),
        ("--scale 5", 2, "--workload"),
    ] {
        let said = ends(status, &mut lab(&scratch, &format!("compare {line}")));
        assert!(said.replace('\n', " ").contains(part), "{said}");
    }
}
