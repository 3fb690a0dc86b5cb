use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use redoubt_engine::config::Config;

use super::start::{open_file_at_start, sync_file};
use super::*;
use crate::connection::wait::wait_for_replicas;
use crate::persistence::snapshot_point::is_cut;
use crate::testing::Stage;

/// A node with an append-only file in `dir`, as it is when it has started.
fn node(dir: &Path, change: impl FnOnce(&mut Config)) -> Stage {
    let appendfsync = AppendFsync::EverySec;
    let mut config = Config { dir: dir.to_path_buf(), appendonly: true, appendfsync, ..Config::default() };
    change(&mut config);
    let stage = Stage::new(config);
    start_thread(stage.shared.clone()).expect("there is room for a thread");
    open_file_at_start(&stage.shared).expect("the folder can be written");
    stage
}

pub(super) fn run(stage: &Stage, line: &str) -> String {
    let reply = stage.run(line);
    stage.shared.flush_replicas();
    reply
}

/// Runs a command, and returns when a client would have its reply.
fn acknowledged(stage: &Stage, line: &str) -> String {
    let (reply, hold) = stage.run_held(line);
    stage.shared.flush_replicas();
    wait_until("the reply may leave", || hold.as_ref().is_none_or(|hold| hold.outcome() == Some(true)));
    reply
}

fn wait_until(what: &str, mut done: impl FnMut() -> bool) {
    let started = Instant::now();
    while !done() {
        assert!(started.elapsed() < Duration::from_secs(20), "{what}");
        std::thread::sleep(Duration::from_millis(2));
    }
}

fn mode(stage: &Stage) -> FileMode {
    stage.shared.lock().engine.figures.facts.persistence.file.mode
}

/// The names of the files in force, and the last increment's text without the annotations that protect it.
pub(super) fn files(stage: &Stage) -> (Vec<String>, String) {
    let config = stage.shared.lock().engine.settings.config.clone();
    let folder = config.aof_folder().expect("the manifest is whole");
    let names = folder.manifest().parts().map(|part| part.name.to_string_lossy().into_owned()).collect();
    let last = folder.manifest().increments().last().expect("it is written");
    let text = std::fs::read(folder.path_of(last)).expect("it is there");
    let text = String::from_utf8_lossy(&text);
    let lines = text.lines().filter(|line| !line.starts_with("#SUM:") && !line.starts_with("#AFTER:"));
    (names, lines.flat_map(|line| [line, " "]).collect())
}

#[tokio::test]
async fn what_a_client_was_told_is_in_the_file() {
    let dir = tempfile::tempdir().expect("a folder");
    let stage = node(dir.path(), |_| {});
    assert_eq!(acknowledged(&stage, "SET k v"), "+OK\r\n");
    let (names, text) = files(&stage);
    assert_eq!(names, ["appendonly.aof.1.base.rdb", "appendonly.aof.1.incr.aof"]);
    assert_eq!(text, "*2 $6 SELECT $1 0 *3 $3 SET $1 k $1 v ");
    let info = run(&stage, "INFO persistence");
    for line in
        ["aof_enabled:1", "aof_last_write_status:ok", "aof_buffer_length:0", "aof_rewrite_in_progress:0"]
    {
        assert!(info.contains(&format!("{line}\r\n")), "{line} is not in {info}");
    }
}

#[tokio::test]
async fn with_always_a_reply_waits_for_the_disk() {
    let dir = tempfile::tempdir().expect("a folder");
    let stage = node(dir.path(), |config| config.appendfsync = AppendFsync::Always);
    acknowledged(&stage, "SET k v");
    let end = stage.shared.lock().engine.replication.feed.stream().end();
    assert_eq!(stage.shared.aof.commit.synced(), end);
    assert!(files(&stage).1.ends_with("SET $1 k $1 v "));
    assert!(stage.run_held("DBSIZE").1.is_none(), "all is on disk");
}

#[tokio::test]
async fn a_rewrite_leaves_a_new_base_and_what_came_after_its_cut() {
    let dir = tempfile::tempdir().expect("a folder");
    let stage = node(dir.path(), |_| {});
    for i in 0..100 {
        run(&stage, &format!("SET k{i} v"));
    }
    assert_eq!(run(&stage, "BGREWRITEAOF"), "+Background append only file rewriting started\r\n");
    let mut writes = 0;
    wait_until("the rewrite ends", || {
        writes += 1;
        run(&stage, &format!("SET late {writes}"));
        !is_cut(&stage.shared.lock())
    });
    acknowledged(&stage, "SET last 1");
    let (names, text) = files(&stage);
    assert_eq!(names, ["appendonly.aof.2.base.rdb", "appendonly.aof.2.incr.aof"]);
    assert!(
        text.starts_with("*2 $6 SELECT $1 0 *3 $3 SET $4 late")
            || text.starts_with("*2 $6 SELECT $1 0 *3 $3 SET $4 last"),
        "{text}"
    );
    assert!(text.ends_with("SET $4 last $1 1 "), "{text}");
    let left = std::fs::read_dir(dir.path().join("appendonlydir")).expect("it is there").count();
    assert_eq!(left, 3, "the old files are gone");
}

#[tokio::test]
async fn the_file_is_turned_on_and_off_while_the_node_runs() {
    let dir = tempfile::tempdir().expect("a folder");
    let stage = node(dir.path(), |config| config.appendonly = false);
    run(&stage, "SET before 1");
    assert_eq!(mode(&stage), FileMode::Off);
    for round in 1..4 {
        stage.shared.lock().engine.settings.config.appendonly = true;
        run(&stage, "SET while 1");
        wait_until("it is in force", || mode(&stage) == FileMode::On);
        acknowledged(&stage, &format!("SET round {round}"));
        let (names, text) = files(&stage);
        assert_eq!(names[0], format!("appendonly.aof.{round}.base.rdb"));
        assert!(text.ends_with(&format!("SET $5 round $1 {round} ")), "{text}");
        stage.shared.lock().engine.settings.config.appendonly = false;
        run(&stage, "PING");
        run(&stage, "SET off 1");
        wait_until("it is closed", || !stage.shared.aof.is_open());
        assert!(!files(&stage).1.contains("off"), "it is not for the file");
        assert!(run(&stage, "INFO persistence").contains("aof_enabled:0\r\n"));
    }
}

#[tokio::test]
async fn a_dataset_that_was_replaced_gets_a_new_base() {
    let dir = tempfile::tempdir().expect("a folder");
    let stage = node(dir.path(), |_| {});
    run(&stage, "SET old 1");
    stage.shared.lock().engine.figures.facts.persistence.file.stale = true;
    run(&stage, "SET new 1");
    wait_until("it is stopped", || mode(&stage) != FileMode::On || files(&stage).0[0].contains(".2.base"));
    run(&stage, "PING");
    wait_until("it is in force again", || mode(&stage) == FileMode::On);
    assert_eq!(files(&stage).0, ["appendonly.aof.2.base.rdb", "appendonly.aof.2.incr.aof"]);
}

#[tokio::test]
async fn waitaof_waits_for_this_nodes_own_disk() {
    let dir = tempfile::tempdir().expect("a folder");
    let stage = node(dir.path(), |_| {});
    let shared = stage.shared.clone();
    let (offset, timeout_ms) = {
        run(&stage, "SET k v");
        (shared.lock().engine.effects.offset(), 10_000)
    };
    let wait = redoubt_engine::wait::Wait {
        offset,
        done: redoubt_engine::wait::Done::OnDisk,
        local: true,
        replicas: 0,
        timeout_ms,
    };
    let mut reply = redoubt_wire::resp::reply::Reply::new(redoubt_wire::resp::reply::Protocol::Resp2);
    wait_for_replicas(&shared, wait, &mut reply).await;
    assert_eq!(reply.buf, b"*2\r\n:1\r\n:0\r\n");
}

#[tokio::test]
async fn a_disk_that_is_full_refuses_writes_until_it_has_room() {
    let dir = tempfile::tempdir().expect("a folder");
    let stage = node(dir.path(), |_| {});
    let refusal = || stage.shared.lock().engine.figures.facts.persistence.file.refusal();
    acknowledged(&stage, "SET a 1");
    // Make the file unwritable by opening it read-only.
    let good = {
        let mut slot = stage.shared.aof.writer.lock();
        let writer = slot.as_mut().expect("it is open");
        let path = dir.path().join("appendonlydir/appendonly.aof.1.incr.aof");
        writer.exchange_file(Arc::new(File::open(path).expect("it is there")))
    };
    run(&stage, "SET b 1");
    wait_until("the write fails", || refusal().is_some());
    assert_eq!(refusal().as_deref(), Some("MISCONF Errors writing to the AOF file: Bad file descriptor"));
    assert!(run(&stage, "INFO persistence").contains("aof_last_write_status:err\r\n"));
    stage.shared.aof.writer.lock().as_mut().expect("it is open").exchange_file(good);
    wait_until("it is tried again", || refusal().is_none());
    assert!(files(&stage).1.ends_with("SET $1 a $1 1 *3 $3 SET $1 b $1 1 "));
}

#[tokio::test]
async fn a_file_moves_with_the_directory() {
    let (dir, other) = (tempfile::tempdir().expect("a folder"), tempfile::tempdir().expect("a folder"));
    let stage = node(dir.path(), |_| {});
    run(&stage, "SET a 1");
    {
        let mut core = stage.shared.lock();
        move_file(&stage.shared, &mut core);
        assert!(!core.engine.figures.facts.persistence.file.stale, "it is there already");
        core.engine.settings.config.dir = other.path().to_path_buf();
        move_file(&stage.shared, &mut core);
    }
    wait_until("it is in force there", || {
        run(&stage, "SET b 1");
        mode(&stage) == FileMode::On && other.path().join("appendonlydir/appendonly.aof.manifest").exists()
    });
    assert_eq!(files(&stage).0, ["appendonly.aof.1.base.rdb", "appendonly.aof.1.incr.aof"]);
}

#[tokio::test]
async fn a_file_that_is_turned_off_does_not_wait_for_a_full_disk() {
    let dir = tempfile::tempdir().expect("a folder");
    let stage = node(dir.path(), |_| {});
    run(&stage, "SET a 1");
    let path = dir.path().join("appendonlydir/appendonly.aof.1.incr.aof");
    let bad = Arc::new(File::open(path).expect("it is there"));
    stage.shared.aof.writer.lock().as_mut().expect("it is open").exchange_file(bad);
    run(&stage, "SET b 1");
    stage.shared.lock().engine.settings.config.appendonly = false;
    run(&stage, "PING");
    wait_until("it is closed", || !stage.shared.aof.is_open());
    assert!(run(&stage, "INFO persistence").contains("aof_last_write_status:ok\r\n"));
    stage.shared.lock().engine.settings.config.appendonly = true;
    run(&stage, "PING");
    wait_until("it is in force again", || mode(&stage) == FileMode::On);
    assert_eq!(files(&stage).0, ["appendonly.aof.2.base.rdb", "appendonly.aof.2.incr.aof"]);
}

#[tokio::test]
async fn background_files_make_way_only_for_syncs_that_replies_wait_for() {
    for policy in [AppendFsync::Always, AppendFsync::EverySec] {
        let dir = tempfile::tempdir().expect("a folder");
        let stage = node(dir.path(), |config| config.appendfsync = policy);
        let (awaited, before) = (stage.shared.aof.file_options(true).awaited, Instant::now());
        acknowledged(&stage, "SET k v");
        assert!(sync_file(&stage.shared, false));
        assert_eq!(awaited.are_expected(before), policy == AppendFsync::Always);
    }
}
