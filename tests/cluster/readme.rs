//! The commands of configs/cluster-mode/README.md, exactly as written there.

use std::path::Path;
use std::process::Command;

#[test]
fn with_netns_and_with_redis_tools_the_example_runs_from_start_to_stop() {
    let (scratch, example) =
        (crate::scratch(), Path::new(env!("CARGO_MANIFEST_DIR")).join("../configs/cluster-mode"));
    std::fs::copy(example.join("node.conf"), scratch.path().join("node.conf")).unwrap();
    let readme = std::fs::read_to_string(example.join("README.md")).unwrap();
    let commands: Vec<&str> = readme.lines().filter_map(|line| line.strip_prefix("    ")).collect();
    let path = format!("{}:{}", crate::node().parent().unwrap().display(), std::env::var("PATH").unwrap());
    // Run the commands in new namespaces, where the fixed ports are free and the nodes end with the shell.
    let output = Command::new("timeout")
        .args("-s KILL 90 unshare --map-root-user --net --pid --kill-child bash -exc".split(' '))
        .arg(format!("exec 2>&1; ip link set lo up\n{}", commands.join("\n")))
        .env("PATH", path)
        .current_dir(scratch.path())
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{said}{}", String::from_utf8_lossy(&output.stderr));
    assert!(said.contains("MOVED 866 127.0.0.1:7001") && said.contains("1 keys in 3 masters"), "{said}");
}
