//! The agent on Debian's own kernel, with auditd, in a virtual machine. The last release runs there too, for comparison.

use std::path::Path;
use std::process::Command;

use redoubt_harness::binaries::built;
use redoubt_harness::scratch::Scratch;

#[test]
#[ignore = "emulates a machine for minutes"]
fn with_qemu_and_with_released_the_lease_holds_on_debians_kernel_and_spares_the_audit_log() {
    let scratch = Scratch::for_test(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let (scripts, target) = (
        Path::new(env!("CARGO_MANIFEST_DIR")).join("qemu"),
        Path::new(env!("CARGO_TARGET_TMPDIR")).join(".."),
    );
    let released = scratch.path().join("released-vip-hook");
    std::os::unix::fs::symlink(target.join("released/redoubt-vip-hook"), &released).unwrap();
    let programs = ["redoubt-node", "redoubt-sentinel", "redoubt-vip-hook"].map(|name| built(name).unwrap());
    let mut machine = Command::new(scripts.join("machine"));
    machine
        .env("CARGO_TARGET_DIR", target)
        .arg("run")
        .arg(scripts.join("agent"))
        .args(programs)
        .arg(released);
    let ran = machine.output().unwrap();
    let said = String::from_utf8_lossy(&ran.stdout);
    println!("{said}");
    assert!(ran.status.success(), "{}", String::from_utf8_lossy(&ran.stderr));
    let records_of = |program: &str| -> u64 {
        let (_, rest) = said.split_once(&format!("{program} writes ")).unwrap();
        rest.split(' ').next().unwrap().parse().unwrap()
    };
    assert!(records_of("redoubt-vip-hook") * 100 < records_of("released-vip-hook"));
}
