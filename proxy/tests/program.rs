//! The program, as far as it needs no server. `tests/proxy/` at the root has the rest.

use std::process::{Command, Output};

fn run(words: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_redoubt-proxy")).args(words).output().unwrap()
}

#[test]
fn a_wrong_configuration_is_refused_with_its_fix() {
    let file = format!("{}/proxy-{}.conf", env!("CARGO_TARGET_TMPDIR"), std::process::id());
    std::fs::write(&file, "sentinel 127.0.0.1 1\nbind 0.0.0.0\n").unwrap();
    let (checked, started) = (run(&["--check-config", &file]), run(&[&file]));
    std::fs::remove_file(&file).unwrap();
    let said = String::from_utf8_lossy(&checked.stdout);
    assert!(
        !checked.status.success() && said.contains("only on loopback") && said.contains("Sentinels watch"),
        "{said}"
    );
    assert!(!started.status.success() && started.stderr.starts_with(b"master-name: "), "{started:?}");
}
