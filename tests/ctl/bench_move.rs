//! The lab's benchmark of `move` and `verify`, on few keys.

use redoubt_harness::binaries;

use crate::{run, scratch};

#[tokio::test]
async fn with_peers_the_lab_measures_a_move_and_its_verification() {
    let scratch = scratch();
    let mut lab = tokio::process::Command::new(binaries::built("redoubt-lab").unwrap());
    // Unset CARGO, since under cargo the lab would build the programs first.
    lab.env_remove("CARGO").env("TMPDIR", scratch.path()).current_dir(scratch.path()).kill_on_drop(true);
    lab.env("REDOUBTCTL_PROBE_TIMEOUT", "5000");
    lab.args("bench move --keys 2000 --large 1mb --large-type hash --rounds 2 --json steps".split(' '));
    run(&mut lab).await.ends(0, &["2000 keys and one value of 1048576 bytes from redis-8.8", "times sync"]);
    let steps: serde_json::Value =
        serde_json::from_slice(&std::fs::read(scratch.path().join("steps")).unwrap()).unwrap();
    for (at, name) in ["sync", "move", "verify"].into_iter().enumerate() {
        assert!(steps[at]["name"] == name && steps[at]["times_ms"].as_array().unwrap().len() == 2, "{steps}");
    }
    assert!(steps[1]["peak_bytes"].as_u64() > Some(1_000_000), "{steps}");
}
