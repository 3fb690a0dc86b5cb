//! Snapshots as operators see them: when they make backups, when disks and folders change, and in the log.
//!
//! What a file holds is tested beside the code; here are the program, its folder, and its end.

use std::os::unix::fs::{MetadataExt, symlink};
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use redoubt_harness::binaries::Binaries;
use redoubt_harness::process::{Ended, Process};
use redoubt_harness::scratch::Scratch;
use redoubt_harness::server::{Server, ServerSpec};
use redoubt_harness::wait;

const LIMIT: Duration = Duration::from_secs(20);

fn scratch() -> Scratch {
    Scratch::for_test(env!("CARGO_TARGET_TMPDIR")).unwrap()
}

/// A node without save points, whose data lie in a folder of their own.
async fn node(scratch: &Scratch) -> Server {
    let data = scratch.subdir("data").unwrap();
    let program = Binaries::locate(None, None).unwrap().node;
    let spec = ServerSpec::with_file("node", &program, &["save \"\"", "enable-debug-command yes"]);
    spec.line(format!("dir {}", data.display())).start(scratch).await.unwrap()
}

fn unix_time_s() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs()
}

async fn saves(node: &Server) -> bool {
    node.info("persistence").await.unwrap()["rdb_bgsave_in_progress"] == "1"
}

fn leftovers(dir: &Path) -> usize {
    let names = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name());
    names.filter(|name| name.to_string_lossy().starts_with("temp-")).count()
}

#[tokio::test]
async fn sigterm_right_after_the_first_write_saves_it() {
    let (scratch, program) = (scratch(), Binaries::locate(None, None).unwrap().node);
    for round in 0..10 {
        let spec = ServerSpec::with_file(&format!("node-{round}"), &program, &["save 3600 1"]);
        let mut node = spec.start(&scratch).await.unwrap();
        let () = node.ask(&["SET", "k", "v"]).await.unwrap();
        node.terminate().await.unwrap();
        assert!(node.dir().join("dump.rdb").exists(), "{}", node.log());
    }
}

#[tokio::test]
async fn a_backup_that_waits_for_the_save_copies_the_new_file() {
    let scratch = scratch();
    let node = node(&scratch).await;
    let file = scratch.path().join("data/dump.rdb");
    let _: String = node.ask(&["DEBUG", "POPULATE", "2000"]).await.unwrap();
    let _: String = node.ask(&["SAVE"]).await.unwrap();
    for _ in 0..30 {
        let old = std::fs::metadata(&file).unwrap();
        let _: String = node.ask(&["BGSAVE"]).await.unwrap();
        while saves(&node).await {}
        let new = std::fs::metadata(&file).unwrap();
        assert!(
            (old.ino(), old.mtime_nsec()) != (new.ino(), new.mtime_nsec()),
            "the file is still the old one"
        );
    }
    // LASTSAVE is the time at which the snapshot was complete, not the time at which it began.
    let _: String = node.ask(&["CONFIG", "SET", "rdb-key-save-delay", "800"]).await.unwrap();
    let _: String = node.ask(&["BGSAVE"]).await.unwrap();
    let mut last_seen_saving = 0;
    while saves(&node).await {
        last_seen_saving = unix_time_s();
    }
    assert!(node.ask::<u64>(&["LASTSAVE"]).await.unwrap() >= last_seen_saving);
}

#[tokio::test]
async fn a_folder_that_was_made_again_is_saved_to() {
    let scratch = scratch();
    let mut node = node(&scratch).await;
    let data = scratch.path().join("data");
    let _: String = node.ask(&["SET", "key", "value"]).await.unwrap();
    std::fs::remove_dir_all(&data).unwrap();
    node.ask::<String>(&["SAVE"]).await.expect_err("there is no folder");
    assert!(
        node.log().contains("Make this folder again, or name another one with CONFIG SET dir."),
        "{}",
        node.log()
    );
    std::fs::create_dir(&data).unwrap();
    let _: String = node.ask(&["SAVE"]).await.unwrap();
    std::fs::remove_dir_all(&data).unwrap();
    std::fs::create_dir(&data).unwrap();
    let _: String = node.ask(&["CONFIG", "SET", "save", "3600 1"]).await.unwrap();
    node.terminate().await.unwrap();
    node.restart().await.unwrap();
    assert_eq!(node.ask::<String>(&["GET", "key"]).await.unwrap(), "value");
}

#[tokio::test]
async fn what_a_killed_node_left_behind_is_cleared_at_the_next_start() {
    let scratch = scratch();
    let mut node = node(&scratch).await;
    let data = scratch.path().join("data");
    let _: String = node.ask(&["DEBUG", "POPULATE", "1000"]).await.unwrap();
    let _: String = node.ask(&["CONFIG", "SET", "rdb-key-save-delay", "1000000"]).await.unwrap();
    let _: String = node.ask(&["BGSAVE"]).await.unwrap();
    let begun = async || if leftovers(&data) == 1 { Ok(()) } else { Err("no file") };
    wait::until("the snapshot is being written", LIMIT, begun).await.unwrap();
    node.kill().unwrap();
    node.restart().await.unwrap();
    assert_eq!(leftovers(&data), 0);
    assert!(node.log().contains("which a killed process left behind"), "{}", node.log());
}

#[tokio::test]
async fn a_cancelled_save_leaves_no_file_and_is_no_failure() {
    let scratch = scratch();
    let node = node(&scratch).await;
    node.ask::<String>(&["BGSAVE", "CANCEL"]).await.expect_err("there is no save");
    let _: String = node.ask(&["DEBUG", "POPULATE", "1000"]).await.unwrap();
    let _: String = node.ask(&["CONFIG", "SET", "rdb-key-save-delay", "1000000"]).await.unwrap();
    let _: String = node.ask(&["BGSAVE"]).await.unwrap();
    assert_eq!(node.ask::<String>(&["BGSAVE", "CANCEL"]).await.unwrap(), "Background saving cancelled");
    let ended = async || if saves(&node).await { Err("it goes on") } else { Ok(()) };
    wait::until("the save has ended", LIMIT, ended).await.unwrap();
    let data = scratch.path().join("data");
    assert!(leftovers(&data) == 0 && !data.join("dump.rdb").exists());
    assert_eq!(node.info("persistence").await.unwrap()["rdb_last_bgsave_status"], "ok");
}

#[tokio::test]
async fn an_rdb_file_that_cannot_be_looked_at_ends_the_start() {
    let scratch = scratch();
    let mut node = node(&scratch).await;
    let file = scratch.path().join("data/dump.rdb");
    node.kill().unwrap();
    symlink(&file, &file).unwrap();
    let error = node.restart().await.unwrap_err().to_string();
    assert!(error.contains(&file.display().to_string()) && error.contains("symbolic links"), "{error}");
    assert!(std::fs::symlink_metadata(&file).unwrap().is_symlink(), "it was left as it is");
}

#[tokio::test]
async fn the_log_names_port_and_file_and_warns_of_no_missing_one() {
    let scratch = scratch();
    let node = node(&scratch).await;
    let file = node.dir().join("server.conf");
    for part in [format!("port={}.", node.port()), format!("Configuration loaded from {}", file.display())] {
        assert!(node.log().contains(&part), "{part:?} is not said in:\n{}", node.log());
    }
    let program = Binaries::locate(None, None).unwrap().node;
    let bare = ServerSpec::with_options("bare", &program, &["--save", ""]).start(&scratch).await.unwrap();
    assert!(!bare.log().contains("no config file"), "{}", bare.log());
}

#[test]
fn the_name_of_the_program_and_its_version() {
    let scratch = scratch();
    let program = Binaries::locate(None, None).unwrap().node;
    let link = scratch.path().join("redis-sentinel");
    symlink(&program, &link).unwrap();
    let run = |program: &Path, arg: &str| -> String {
        let ended = Process::run_to_end(program, &[arg.into()], scratch.path(), LIMIT).unwrap();
        let Ended { code, output } = ended;
        assert_eq!(code, Some(0), "{output}");
        output
    };
    assert!(run(&link, "--help").contains("usage: redoubt-sentinel"));
    assert_eq!(run(&program, "-V"), run(&program, "-v"));
}

#[tokio::test]
async fn memory_that_the_system_refuses_is_told_in_the_log() {
    let scratch = scratch();
    let node = node(&scratch).await;
    let has_all_threads = async || node.log().contains("Ready to accept").then_some(()).ok_or("it starts");
    wait::until("the node is ready", LIMIT, has_all_threads).await.unwrap();
    // Forbid the node any more address space. The limit affects the node's process alone.
    let pid = node.pid().unwrap().to_string();
    let limited = std::process::Command::new("prlimit").args(["--as=1", "--core=0", "--pid", &pid]).status();
    assert!(limited.expect("prlimit, of util-linux").success());
    assert!(node.ask::<String>(&["DEBUG", "POPULATE", "5000", "key", "100000"]).await.is_err());
    assert!(node.log().contains("# Out Of Memory allocating "), "{}", node.log());
}

#[tokio::test]
async fn other_users_can_read_none_of_the_data_files() {
    let scratch = scratch();
    let node = node(&scratch).await;
    for command in [&["SET", "key", "value"][..], &["SAVE"], &["CONFIG", "SET", "appendonly", "yes"]] {
        let _: String = node.ask(command).await.unwrap();
    }
    let data = scratch.path().join("data");
    let has_file = async || data.join("appendonlydir").metadata();
    wait::until("the append-only file is begun", LIMIT, has_file).await.unwrap();
    for name in ["dump.rdb", "appendonlydir"] {
        assert_eq!(std::fs::metadata(data.join(name)).unwrap().mode() & 0o007, 0, "{name}");
    }
}

#[tokio::test]
async fn the_stored_notes_of_the_newer_file_are_obeyed() {
    for (sample, line, value) in [("snapshot", "appendonly yes", "newer"), ("file", "save 3600 1", "older")] {
        let stored = format!("{}/../node/tests/stored/{sample}-is-newer", env!("CARGO_MANIFEST_DIR"));
        let scratch = scratch();
        let data = scratch.path().join("data");
        assert!(
            std::process::Command::new("cp").args(["-r", &stored]).arg(&data).status().unwrap().success()
        );
        let spec = ServerSpec::with_file("node", &Binaries::locate(None, None).unwrap().node, &[line]);
        let node = spec.line(format!("dir {}", data.display())).start(&scratch).await.unwrap();
        assert_eq!(node.ask::<String>(&["GET", "key"]).await.unwrap(), value);
    }
}
