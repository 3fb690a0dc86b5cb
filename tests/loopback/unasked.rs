//! A node whose configuration says nothing on persistence keeps an append-only file, and still loads the snapshots of others.

use std::fs;
use std::path::Path;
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
