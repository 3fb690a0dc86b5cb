//! The test that keeps the tool's floors, which ARCHITECTURE.md draws.
//!
//! It is an integration test because `cargo test` builds `redoubtctl`, which other packages' tests start, only if there is one.

#[path = "../../tests/floors/mod.rs"]
mod floors;

use std::path::Path;

use floors::Floors;

/// The sources of each crate, and its floors from the lowest.
const FLOORS: [(&str, &str); 2] = [
    ("../crates/admin/src", "link < deployment < transfer"),
    (
        "src",
        "ctl < folder transfer < verbs::monitoring verbs::backups verbs::migrating verbs::cert verbs::cluster \
         < verbs::maintenance < verbs::hosts < verbs::recover < console kubernetes < cli",
    ),
];

#[test]
fn no_floor_uses_one_beside_or_above_it() {
    for (folder, order) in FLOORS {
        let floors = Floors { order, plain_folders: &["bin::", "link::", "verbs::"], exceptions: &[] };
        floors.check(&Path::new(env!("CARGO_MANIFEST_DIR")).join(folder), "");
    }
}
