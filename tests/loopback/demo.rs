//! A failover of the deployment that `redoubtctl init` writes, in each mode, with real processes on loopback.

use std::process::Command;

use redoubt_harness::binaries::built;
use redoubt_harness::scratch::Scratch;

/// Returns what the demo has printed.
fn the_demo_kills_a_master_and_loses_nothing(mode: &str) -> String {
    let scratch = Scratch::for_test(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let mut lab = Command::new(built("redoubt-demo").unwrap());
    lab.args(["demo", "--init", "--mode", mode, "--writers", "1", "--pace-ms", "10", "--keep"]);
    let output = lab.env("TMPDIR", scratch.path()).output().unwrap();
    let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(output.status.success(), "{said}");
    for step in
        ["files of `redoubtctl init`", "is killed", "is the new master", "back as a replica", ", 0 lost."]
    {
        assert!(said.contains(step), "{said}");
    }
    said
}

#[test]
fn a_failover_under_sentinels_loses_nothing() {
    redoubt_manual::check_output("README.md", "demo", &the_demo_kills_a_master_and_loses_nothing("sentinel"));
}

#[test]
fn a_failover_in_a_cluster_loses_nothing() {
    the_demo_kills_a_master_and_loses_nothing("cluster");
}
