//! The pause after which the node's unit for systemd starts a node again. The tests run its commands with a played clock.

use std::process::Command;

use redoubt_harness::scratch::Scratch;

const UNIT: &str = include_str!("../../configs/systemd/redoubt-node@.service");

/// The pauses beyond `RestartSec` before the starts of a node whose `dump.rdb.insync` has these `terms`. Each of its `lives` lasts for some
/// seconds, and ends with a result as systemd names it.
fn pauses(terms: Option<&str>, lives: &[(u64, &str)]) -> Vec<u64> {
    let scratch = Scratch::for_test(env!("CARGO_TARGET_TMPDIR")).unwrap();
    if let Some(terms) = terms {
        std::fs::write(scratch.path().join("dump.rdb.insync"), format!("# A heading\nterms {terms}\n"))
            .unwrap();
    }
    let unit =
        UNIT.replace("\\\n", " ").replace("$$", "$").replace("%%", "%").replace("%t/redoubt/node-%i", ".");
    let run = |key: &str, now: u64, result: &str| {
        let line = unit.lines().find(|line| line.starts_with(key)).unwrap();
        let script = line.split('\'').nth(1).unwrap();
        let output = Command::new("sh")
            .args(["-c", &format!("sleep() {{ echo $1; }}; date() {{ echo {now}; }}; {script}")])
            .current_dir(scratch.path())
            .env("SERVICE_RESULT", result)
            .output()
            .unwrap();
        assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    let mut now = 1_000_000;
    assert_eq!(run("ExecStartPre=", now, ""), "0\n");
    let live = |&(secs, result): &(u64, &str)| {
        run("ExecStopPost=", now + secs, result);
        let pause: u64 = run("ExecStartPre=", now + secs, "").trim().parse().unwrap();
        now += secs + pause;
        pause
    };
    lives.iter().map(live).collect()
}

#[test]
fn a_node_with_a_set_is_restarted_at_once_and_one_that_keeps_failing_ever_later() {
    let failing = [(0, "exit-code"); 7];
    for terms in ["7/1000/1,0,0", "7/1000/0,0,500", "7/1000/1,0,0/00000000000000ab"] {
        assert_eq!(pauses(Some(terms), &[(3600, "signal"), (10, "watchdog")]), [0, 0]);
        assert_eq!(pauses(Some(terms), &failing), [0, 1, 2, 4, 8, 9, 9]);
        assert_eq!(pauses(Some(terms), &[failing[0], failing[0], (60, "signal")]), [0, 1, 0]);
    }
}

#[test]
fn a_node_without_a_set_waits_for_its_failover_unless_it_was_stopped() {
    for terms in [None, Some("9/1000/0,0,0")] {
        assert_eq!(pauses(terms, &[(3600, "signal"), (0, "exit-code"), (1, "success")]), [9, 9, 0]);
    }
}
