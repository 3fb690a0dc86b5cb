//! `history check` on a stored history.
//!
//! `cargo test` builds `redoubt-demo`, which other packages' tests start, only if this package has an integration test.

use std::process::Command;

#[test]
fn a_lost_write_is_named_and_exits_with_3() {
    let stored = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/stored/history.jsonl");
    let output =
        Command::new(env!("CARGO_BIN_EXE_redoubt-demo")).args(["history", "check", stored]).output().unwrap();
    let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(3), "{said}");
    assert!(said.contains("acknowledged writes lost: 1"), "{said}");
}
