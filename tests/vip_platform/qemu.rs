//! The agent on Debian's own kernel, with auditd, in a virtual machine.

use std::path::Path;
use std::process::Command;

use redoubt_harness::binaries::built;

#[test]
#[ignore = "emulates a machine for minutes"]
fn with_qemu_the_lease_holds_on_debians_kernel_and_spares_the_audit_log() {
    let (scripts, target) = (
        Path::new(env!("CARGO_MANIFEST_DIR")).join("qemu"),
        Path::new(env!("CARGO_TARGET_TMPDIR")).join(".."),
    );
    let programs = ["redoubt-node", "redoubt-sentinel", "redoubt-vip-hook"].map(|name| built(name).unwrap());
    let mut machine = Command::new(scripts.join("machine"));
    machine.env("CARGO_TARGET_DIR", target).arg("run").arg(scripts.join("agent")).args(programs);
    let ran = machine.output().unwrap();
    let said = String::from_utf8_lossy(&ran.stdout);
    println!("{said}");
    assert!(ran.status.success(), "{}", String::from_utf8_lossy(&ran.stderr));
    let (_, records) = said.split_once("The agent writes ").unwrap();
    assert!(records.starts_with("0 audit records"));
}
