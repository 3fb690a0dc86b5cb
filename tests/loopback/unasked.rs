//! A node whose configuration says nothing on persistence keeps an append-only file, and still loads the snapshots of others.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use redoubt_harness::binaries::Binaries;
use redoubt_harness::scratch::Scratch;
use redoubt_harness::server::{Server, ServerSpec};
use redoubt_harness::wait;

fn scratch() -> Scratch {
    Scratch::for_test(env!("CARGO_TARGET_TMPDIR")).unwrap()
}

/// A node with these `lines`, whose data lie in the folder `data`.
async fn node(scratch: &Scratch, name: &str, lines: &str) -> Server {
    let data = scratch.path().join("data");
    fs::create_dir_all(&data).unwrap();
    let spec = ServerSpec::with_file(name, &Binaries::locate(None, None).unwrap().node, &[lines]);
    spec.line(format!("dir {}", data.display())).start(scratch).await.unwrap()
}

async fn set(node: &Server, value: &str) {
    wait::until("it has loaded", Duration::from_secs(20), async || {
        node.ask::<()>(&["SET", "k", value]).await
    })
    .await
    .unwrap();
}

async fn get(node: &Server) -> Option<String> {
    wait::until("it has loaded", Duration::from_secs(20), async || node.ask(&["GET", "k"]).await)
        .await
        .unwrap()
}

async fn has_file(node: &Server) -> bool {
    get(node).await;
    node.info("persistence").await.unwrap()["aof_enabled"] == "1"
}

fn kept(data: &Path) -> usize {
    let names = fs::read_dir(data).unwrap().map(|entry| entry.unwrap().file_name());
    names.filter(|name| name.to_string_lossy().contains(".unloaded-")).count()
}

/// Runs an operator's `script` in the folder `data`.
fn in_folder(scratch: &Scratch, script: &str) {
    let status = Command::new("sh").args(["-ec", script]).current_dir(scratch.path().join("data")).status();
    assert!(status.unwrap().success(), "{script}");
}

/// Leaves the files of a node that was killed: its snapshot has `saved`, and its append-only file `later`.
async fn killed_node(scratch: &Scratch) {
    let mut node = node(scratch, "killed", "").await;
    set(&node, "saved").await;
    let () = node.ask(&["SAVE"]).await.unwrap();
    set(&node, "later").await;
    node.kill().unwrap();
}

#[tokio::test]
async fn only_a_configuration_that_says_nothing_on_persistence_gets_the_file() {
    for (lines, is_on) in [
        ("", true),
        ("maxmemory-policy noeviction", true),
        ("appendonly no", false),
        ("save 60 1", false),
        ("dbfilename other.rdb", false),
        ("maxmemory-policy allkeys-lru", false),
    ] {
        let scratch = scratch();
        let node = node(&scratch, "node", lines).await;
        assert_eq!(has_file(&node).await, is_on, "{lines}");
        let () = node.ask(&["CONFIG", "REWRITE"]).await.unwrap();
        let text = fs::read_to_string(node.dir().join("server.conf")).unwrap();
        assert!(text.contains(if is_on { "appendonly yes" } else { "appendonly no" }), "{text}");
    }
}

#[tokio::test]
async fn no_write_is_lost_to_a_kill_to_its_own_snapshot_or_to_a_later_line() {
    let scratch = scratch();
    let mut first = node(&scratch, "first", "").await;
    set(&first, "saved").await;
    first.terminate().await.unwrap();
    first.restart().await.unwrap();
    set(&first, "later").await;
    first.restart().await.unwrap();
    assert_eq!(get(&first).await.unwrap(), "later");
    assert_eq!(kept(&scratch.path().join("data")), 0);
    first.kill().unwrap();
    assert_eq!(get(&node(&scratch, "second", "save 60 1").await).await.unwrap(), "later");
}

#[tokio::test]
async fn a_snapshot_that_was_put_in_place_is_loaded_and_the_file_is_kept() {
    let scratch = scratch();
    let (mut node, data) = (node(&scratch, "node", "").await, scratch.path().join("data"));
    set(&node, "backup").await;
    let () = node.ask(&["SAVE"]).await.unwrap();
    let backup = fs::read(data.join("dump.rdb")).unwrap();
    set(&node, "mistake").await;
    node.terminate().await.unwrap();
    fs::write(data.join("dump.rdb"), backup).unwrap();
    node.restart().await.unwrap();
    assert_eq!((get(&node).await.unwrap(), kept(&data)), ("backup".into(), 1), "{}", node.log());
    set(&node, "after").await;
    node.restart().await.unwrap();
    assert_eq!(get(&node).await.unwrap(), "after");
}

#[tokio::test]
async fn a_second_node_in_the_folder_starts_without_the_file_and_says_so() {
    for lines in ["", "appendonly yes"] {
        let scratch = scratch();
        let first = node(&scratch, "first", lines).await;
        set(&first, "own").await;
        let second = node(&scratch, "second", "").await;
        assert_eq!((has_file(&second).await, get(&second).await), (false, None));
        assert!(second.log().contains("another node runs in its folder"), "{}", second.log());
    }
}

#[tokio::test]
async fn the_own_snapshot_hides_no_write_whatever_became_of_its_times_or_its_end() {
    for script in [
        "touch -d tomorrow dump.rdb",
        "cp dump.rdb copy; mv copy dump.rdb",
        "chmod 600 dump.rdb; ln dump.rdb ../backup",
        "touch -d tomorrow dump.rdb; : >dump.rdb.older",
        "truncate -s -3 dump.rdb",
    ] {
        for lines in ["", "save 60 1"] {
            let scratch = scratch();
            killed_node(&scratch).await;
            in_folder(&scratch, script);
            let node = node(&scratch, "node", lines).await;
            assert_eq!(get(&node).await.unwrap(), "later", "{script}, {lines}: {}", node.log());
        }
    }
}

#[tokio::test]
async fn a_backup_is_loaded_although_the_file_looks_newer() {
    for (script, value) in [
        ("mv backup dump.rdb; chmod -R u+w .; touch appendonlydir/*", "backup"),
        // A file that no node has noted as being in use.
        ("rm dump.rdb.newer dump.rdb.older; touch appendonlydir/*", "saved"),
    ] {
        let scratch = scratch();
        let mut first = node(&scratch, "first", "").await;
        set(&first, "backup").await;
        first.terminate().await.unwrap();
        in_folder(&scratch, "cp dump.rdb backup");
        killed_node(&scratch).await;
        in_folder(&scratch, script);
        let mut node = node(&scratch, "node", "").await;
        assert_eq!((get(&node).await.unwrap(), kept(&scratch.path().join("data"))), (value.into(), 1));
        set(&node, "after").await;
        node.restart().await.unwrap();
        assert_eq!(get(&node).await.unwrap(), "after");
    }
}

#[tokio::test]
async fn the_snapshot_of_a_second_node_in_the_folder_hides_no_write_of_the_first() {
    let scratch = scratch();
    let mut first = node(&scratch, "first", "").await;
    set(&first, "own").await;
    node(&scratch, "second", "").await.terminate().await.unwrap();
    first.restart().await.unwrap();
    assert_eq!(get(&first).await.unwrap(), "own", "{}", first.log());
}

#[tokio::test]
async fn a_node_loads_the_file_in_a_folder_that_has_become_read_only() {
    let scratch = scratch();
    killed_node(&scratch).await;
    // Permissions hold for root only without this capability.
    let limit = if nix::unistd::geteuid().is_root() { "setpriv --bounding-set -dac_override" } else { "" };
    let (wrapper, program) = (scratch.path().join("wrapper"), Binaries::locate(None, None).unwrap().node);
    in_folder(
        &scratch,
        &format!(r#"printf '#!/bin/sh\nexec {limit} {} "$@"' >../wrapper"#, program.display()),
    );
    fs::set_permissions(&wrapper, fs::Permissions::from_mode(0o755)).unwrap();
    in_folder(&scratch, "chmod -R a-w .");
    let spec = ServerSpec::with_file("node", &wrapper, &[&format!("dir {}/data", scratch.path().display())]);
    let node = spec.start(&scratch).await.unwrap();
    let found = (get(&node).await, has_file(&node).await);
    in_folder(&scratch, "chmod -R u+w .");
    assert_eq!(found, (Some("later".into()), false), "{}", node.log());
}

#[tokio::test]
async fn the_stored_note_of_the_own_snapshot_is_obeyed() {
    let scratch = scratch();
    fs::create_dir(scratch.path().join("data")).unwrap();
    let stored = concat!(env!("CARGO_MANIFEST_DIR"), "/../node/tests/stored/snapshot-is-older");
    in_folder(&scratch, &format!("cp -r '{stored}'/* .; touch -d tomorrow dump.rdb"));
    let node = node(&scratch, "node", "").await;
    assert_eq!((get(&node).await.unwrap(), kept(&scratch.path().join("data"))), ("later".into(), 0));
}
