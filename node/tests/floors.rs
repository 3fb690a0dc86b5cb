//! The tests that keep the node's floors, which ARCHITECTURE.md draws.

#[path = "../../tests/floors/mod.rs"]
mod floors;

use std::path::{Path, PathBuf};

use floors::Floors;

const ORDER: &str = "clock < buffers < shared < persistence < replication cluster < settings < connection http < process check";

/// The state of each part, which `Shared` and `Core` carry.
const STATES: &[&str] = &[
    "Aof",
    "Aside",
    "Kept",
    "Rereading",
    "SnapshotPoints",
    "Feeding",
    "InSync",
    "Replicas",
    "ClusterBus",
    "Settings",
];

/// The functions through which the delivery hands the engine's outputs to the parts.
const RECEIVERS: &[&str] = &[
    "call_off_save",
    "call_off_snapshot",
    "set_aside",
    "feed_replicas",
    "stop_feeding",
    "hold_for_set",
    "hold_for_file",
];

fn sources() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("src")
}

#[test]
fn no_floor_uses_one_beside_or_above_it() {
    let exceptions = [("shared::mod::", STATES), ("shared::delivery::", RECEIVERS)];
    Floors { order: ORDER, plain_folders: &[], exceptions: &exceptions }.check(&sources(), "");
}

#[test]
fn no_part_adds_methods_to_the_shared_state() {
    let mut paths = vec![sources()];
    while let Some(path) = paths.pop() {
        if path.is_file() {
            let text = std::fs::read_to_string(&path).unwrap();
            assert!(!text.contains("impl Shared {") && !text.contains("impl Core {"), "{}", path.display());
        } else if !path.ends_with("shared") {
            paths.extend(path.read_dir().unwrap().map(|entry| entry.unwrap().path()));
        }
    }
}
