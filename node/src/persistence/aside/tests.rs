//! Tests that the data and files which a node replaces are kept, and that INFO shows them.

use std::fs::{self, File};
use std::path::Path;
use std::time::{Instant, UNIX_EPOCH};

use super::*;
use crate::persistence::aof::{self, open_file_at_start, sync_file};
use crate::persistence::load::{Dataset, load_dataset};
use crate::persistence::save::{background_save, save};
use crate::persistence::snapshot_point::is_cut;
use crate::testing::Stage;

const LIBRARY: &str =
    r##"FUNCTION LOAD "#!lua name=l\nredis.register_function('seven', function() return 7 end)""##;

const WAITS: &str = "aside_in_progress:1\r\naside_last_status:err\r\n";

/// A node that has started from the files in `dir`.
fn start(dir: &Path, change: impl FnOnce(&mut Config)) -> Stage {
    let mut config = Config { dir: dir.into(), ..Config::default() };
    change(&mut config);
    let dataset = Dataset::find(&config).expect("the files can be seen");
    let stage = Stage::new(config);
    stage.shared.lock().engine.dataset.loading = Loading::Exclusive;
    Aside::attach(&stage.shared);
    find_aside(&stage.shared);
    load_dataset(&stage.shared, dataset).expect("they are whole");
    stage.shared.lock().engine.dataset.loading = Loading::No;
    stage
}

fn give_up(stage: &Stage) {
    // As in a batch, the outputs are delivered before the lock is free: a save must not walk the emptied dataset first.
    let mut core = stage.shared.lock();
    core.engine.give_up_data();
    let _ = stage.shared.deliver(&mut core);
    drop(core);
    stage.shared.aside.wait();
}

fn names(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).expect("it is there");
    let mut names: Vec<_> = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

fn kept(dir: &Path, beginning: &str) -> Vec<String> {
    names(dir).into_iter().filter(|name| name.starts_with(beginning)).collect()
}

fn wait_until(what: &str, mut done: impl FnMut() -> bool) {
    let started = Instant::now();
    while !done() {
        assert!(started.elapsed() < Duration::from_secs(20), "{what}");
        std::thread::sleep(Duration::from_millis(2));
    }
}

fn from_aside(dir: &Path) -> Stage {
    start(dir, |config| config.dbfilename = "dump.rdb.aside".into())
}

/// Leaves an append-only file in `dir` whose dataset has this key.
fn leave_append_only_file(dir: &Path, key: &str) {
    let stage = Stage::new(Config { dir: dir.into(), appendonly: true, ..Config::default() });
    stage.run(&format!("SET {key} 1"));
    open_file_at_start(&stage.shared).expect("there is room");
    stage.run(&format!("INCR {key}"));
    assert!(sync_file(&stage.shared, true));
}

#[tokio::test]
async fn the_last_state_is_kept_and_replaces_no_earlier_one() {
    let dir = tempfile::tempdir().unwrap();
    let stage = start(dir.path(), |_| {});
    stage.run("SET first 1");
    give_up(&stage);
    stage.run("SET saved 1 PXAT 4102444800000");
    save(&stage.shared, false).unwrap();
    stage.run("EVAL \"for i = 1, 20000 do redis.call('SET', i, i) end\" 0");
    for line in ["HSET h f v", "HPEXPIREAT h 4102444800000 FIELDS 1 f", "COPY h h DB 3", LIBRARY] {
        assert!(!stage.run(line).starts_with('-'), "{line}");
    }
    give_up(&stage);
    assert_eq!(stage.run("DBSIZE") + &stage.run("FUNCTION LIST"), ":0\r\n*0\r\n");
    give_up(&stage);
    stage.run(LIBRARY);
    give_up(&stage);
    assert!(stage.run("INFO persistence").contains("aside_files:3\r\n"));
    assert_eq!(from_aside(dir.path()).run("FCALL seven 0"), ":7\r\n");
    let [first, second] = &kept(dir.path(), "dump.rdb.aside-")[..] else { panic!("{:?}", names(dir.path())) };
    let from = |name: &String| start(dir.path(), |config| config.dbfilename.clone_from(name));
    assert_eq!(from(first).run("KEYS *"), "*1\r\n$5\r\nfirst\r\n");
    let spare = from(second);
    for (line, reply) in [
        ("DBSIZE", ":20002\r\n"),
        ("PEXPIRETIME saved", ":4102444800000\r\n"),
        ("HPEXPIRETIME h FIELDS 1 f", "*1\r\n:4102444800000\r\n"),
        ("FCALL seven 0", ":7\r\n"),
    ] {
        assert_eq!(spare.run(line), reply, "{line}");
    }
    assert!(spare.run("INFO keyspace").contains("db3:keys=1"));
}

#[tokio::test]
async fn data_that_would_take_the_room_for_the_nodes_own_files_wait_for_a_person() {
    let dir = tempfile::tempdir().unwrap();
    let stage = start(dir.path(), |_| {});
    stage.run("SET first 1");
    give_up(&stage);
    stage.run("SET second 1");
    stage.shared.aside.incoming_bytes.store(u64::MAX, Ordering::Relaxed);
    give_up(&stage);
    assert!(stage.run("INFO persistence").contains(WAITS));
    stage.run("CONFIG SET set-aside-replaced-data no");
    wait_until("the data are given up", || stage.shared.aside.wait());
    assert!(stage.run("INFO persistence").contains("aside_in_progress:0\r\naside_last_status:err\r\n"));
    assert_eq!(names(dir.path()), ["dump.rdb.aside"]);
    assert_eq!(from_aside(dir.path()).run("EXISTS first"), ":1\r\n", "the previous generation stays");
}

#[tokio::test]
async fn info_shows_the_file_over_a_restart_and_until_it_is_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("dump.rdb.aside");
    let shows =
        |stage: &Stage| stage.run("INFO persistence").contains(&format!("aside_file:{}\r\n", path.display()));
    let stage = start(dir.path(), |_| {});
    assert!(stage.run("INFO persistence").contains("aside_file:\r\n"));
    stage.run("SET k v");
    give_up(&stage);
    stage.run("SET k w");
    give_up(&stage);
    let restarted = start(dir.path(), |_| {});
    assert!(shows(&stage) && shows(&restarted));
    fs::remove_file(&path).unwrap();
    wait_until("INFO shows the earlier file", || restarted.run("INFO persistence").contains(".aside-"));
    fs::remove_file(dir.path().join(&names(dir.path())[0])).unwrap();
    wait_until("INFO notices", || restarted.run("INFO persistence").contains("aside_file:\r\n"));
}

#[tokio::test]
async fn nothing_is_written_where_the_directives_say_so() {
    let changes: [fn(&mut Config); 3] = [
        |config| config.save.clear(),
        |config| config.rdb_del_sync_files = true,
        |config| config.set_aside_replaced_data = false,
    ];
    for change in changes {
        let dir = tempfile::tempdir().unwrap();
        let stage = start(dir.path(), change);
        stage.run("SET k v");
        give_up(&stage);
        assert_eq!((names(dir.path()).len(), &*stage.run("DBSIZE")), (0, ":0\r\n"));
    }
}

#[tokio::test]
async fn a_further_copy_leaves_room_for_twice_the_data_and_a_failed_append_only_file_is_no_copy() {
    let dir = tempfile::tempdir().unwrap();
    let stage = start(dir.path(), |_| {});
    stage.shared.lock().engine.driver.memory_used = || usize::MAX / 4;
    stage.run("SET first 1");
    give_up(&stage);
    assert!(!stage.shared.aside.holds_only_copy());
    stage.run("SET second 1");
    {
        let file = &mut stage.shared.lock().engine.figures.facts.persistence.file;
        file.mode = FileMode::On;
        file.figures.error.store(libc::ENOSPC, Ordering::Relaxed);
    }
    give_up(&stage);
    assert!(stage.run("INFO persistence").contains(WAITS) && stage.shared.aside.holds_only_copy());
    stage.run("CONFIG SET set-aside-replaced-data no");
    wait_until("the data are given up", || stage.shared.aside.wait());
}

#[tokio::test]
async fn data_that_cannot_be_written_wait_for_the_disk_while_the_node_goes_on_and_keeps_its_files() {
    let dir = tempfile::tempdir().unwrap();
    let stage = start(dir.path(), |_| {});
    stage.run("SET saved 1");
    save(&stage.shared, false).unwrap();
    let obstacle = dir.path().join(format!("temp-0.{}.rdb", std::process::id()));
    fs::create_dir(&obstacle).unwrap();
    stage.run("SET unsaved 1");
    give_up(&stage);
    assert!(stage.run("INFO persistence").contains(WAITS));
    save(&stage.shared, false).unwrap();
    save(&stage.shared, false).unwrap();
    let [name] = &kept(dir.path(), "dump.rdb.unloaded-")[..] else { panic!("{:?}", names(dir.path())) };
    assert_eq!(start(dir.path(), |config| config.dbfilename.clone_from(name)).run("DBSIZE"), ":1\r\n");
    fs::remove_dir(obstacle).unwrap();
    wait_until("the data are written", || stage.shared.aside.wait());
    assert!(stage.run("INFO persistence").contains("aside_in_progress:0\r\naside_last_status:ok\r\n"));
    assert_eq!(from_aside(dir.path()).run("EXISTS saved unsaved"), ":2\r\n");
}

#[tokio::test]
async fn a_save_under_way_is_called_off_and_takes_no_key_with_it() {
    let dir = tempfile::tempdir().unwrap();
    let stage = start(dir.path(), |config| config.rdb_key_save_delay_us = i32::MAX);
    stage.run("MSET a 1 b 1 c 1 d 1 e 1 f 1 g 1 h 1 i 1 j 1 k 1 l 1");
    background_save(&stage.shared).unwrap();
    stage.run("INCR a");
    give_up(&stage);
    wait_until("the save ends", || !is_cut(&stage.shared.lock()));
    assert_eq!(names(dir.path()), ["dump.rdb.aside"]);
    let spare = from_aside(dir.path());
    assert_eq!(spare.run("DBSIZE") + &spare.run("GET a"), ":12\r\n$1\r\n2\r\n");
}

#[tokio::test]
async fn a_save_keeps_a_snapshot_that_is_not_the_nodes_own() {
    let dir = tempfile::tempdir().unwrap();
    let dump = dir.path().join("dump.rdb");
    save(&start(dir.path(), |_| {}).shared, false).unwrap();
    let stage = start(dir.path(), |_| {});
    save(&stage.shared, false).unwrap();
    save(&stage.shared, false).unwrap();
    assert_eq!(names(dir.path()), ["dump.rdb"]);
    for backup in ["one backup", "another"] {
        fs::write(&dump, backup).unwrap();
        File::open(&dump).unwrap().set_modified(UNIX_EPOCH).unwrap();
        save(&stage.shared, false).unwrap();
    }
    assert_eq!(fs::read(dir.path().join("dump.rdb.unloaded-0")).unwrap(), b"one backup");
    assert_eq!(fs::read(dir.path().join("dump.rdb.unloaded-0.2")).unwrap(), b"another");
    for _ in 0..10 {
        fs::write(&dump, "one more backup").unwrap();
        save(&stage.shared, false).unwrap();
    }
    assert_eq!(kept(dir.path(), "dump.rdb.unloaded-").len(), 12);
}

#[tokio::test]
async fn a_snapshot_that_cannot_be_kept_is_not_replaced() {
    let dir = tempfile::tempdir().unwrap();
    // No longer name fits into a folder.
    let name = "n".repeat(250);
    let stage = start(dir.path(), |config| config.dbfilename.clone_from(&name));
    fs::write(dir.path().join(&name), "a backup").unwrap();
    assert!(save(&stage.shared, false).unwrap_err().to_string().contains("Can't keep"));
    assert_eq!(fs::read(dir.path().join(name)).unwrap(), b"a backup");
}

#[tokio::test]
async fn two_nodes_in_one_folder_keep_few_of_each_others_snapshots_and_the_last_of_one_that_ends() {
    let dir = tempfile::tempdir().unwrap();
    let nodes = [(); 2].map(|()| start(dir.path(), |_| {}));
    for node in nodes.iter().cycle().take(20) {
        save(&node.shared, false).unwrap();
    }
    assert_eq!(kept(dir.path(), "dump.rdb.unloaded-").len(), 8);
    let [stays, ends] = nodes;
    drop(ends);
    save(&stays.shared, false).unwrap();
    assert_eq!(kept(dir.path(), "dump.rdb.unloaded-").len(), 9);
}

#[tokio::test]
async fn a_snapshot_that_came_after_the_append_only_file_is_kept_at_the_start() {
    for keeps_its_time in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let dump = dir.path().join("dump.rdb");
        leave_append_only_file(dir.path(), "k");
        let stage = start(dir.path(), |config| config.appendonly = true);
        open_file_at_start(&stage.shared).unwrap();
        save(&stage.shared, false).unwrap();
        drop(stage);
        start(dir.path(), |config| config.appendonly = true);
        assert_eq!(names(dir.path()), ["appendonlydir", "dump.rdb"], "its own is covered");
        // Retry, since the clock of a file system moves in steps.
        wait_until("the backup is kept", || {
            fs::write(&dump, "a backup").unwrap();
            if keeps_its_time {
                File::open(&dump).unwrap().set_modified(UNIX_EPOCH).unwrap();
            }
            start(dir.path(), |config| config.appendonly = true);
            !kept(dir.path(), "dump.rdb.unloaded-").is_empty()
        });
        start(dir.path(), |config| config.appendonly = true);
        assert_eq!(kept(dir.path(), "dump.rdb.unloaded-").len(), 1);
    }
}

#[tokio::test]
async fn an_append_only_file_that_was_not_loaded_is_kept_when_another_is_begun() {
    for (has_manifest, turns_it_on) in [(true, true), (true, false), (false, true)] {
        let dir = tempfile::tempdir().unwrap();
        leave_append_only_file(dir.path(), "theirs");
        let folder = dir.path().join("appendonlydir");
        if !has_manifest {
            fs::remove_file(folder.join("appendonly.aof.manifest")).unwrap();
        }
        let read = |dir: &Path| {
            names(dir).into_iter().map(|name| fs::read(dir.join(name)).unwrap()).collect::<Vec<_>>()
        };
        let before = read(&folder);
        let stage = start(dir.path(), |_| {});
        aof::start_thread(stage.shared.clone()).unwrap();
        // Rewrite twice: the second time the files are the node's own, and need not be kept.
        for _ in 0..2 {
            stage.shared.lock().engine.settings.config.appendonly = turns_it_on;
            stage.run(if turns_it_on { "PING" } else { "BGREWRITEAOF" });
            wait_until("the rewrite ends", || !is_cut(&stage.shared.lock()));
            stage.shared.lock().engine.settings.config.appendonly = false;
            stage.run("PING");
        }
        let kept = kept(dir.path(), "appendonlydir.unloaded-");
        assert_eq!(kept.len(), 1, "{kept:?}");
        assert_eq!(read(&dir.path().join(&kept[0])), before);
        assert!(stage.shared.lock().engine.settings.config.aof_folder().unwrap().strays().is_empty());
    }
}

#[tokio::test]
async fn files_that_are_kept_do_not_grow_with_the_nodes_own() {
    let dir = tempfile::tempdir().unwrap();
    leave_append_only_file(dir.path(), "n");
    let stage = start(dir.path(), |config| config.appendonly = true);
    open_file_at_start(&stage.shared).unwrap();
    save(&stage.shared, false).unwrap();
    let config = stage.shared.lock().engine.settings.config.clone();
    let kept = keep_files(&config, "restore");
    stage.run("INCR n");
    sync_file(&stage.shared, true);
    save(&stage.shared, false).unwrap();
    let name = |at: usize| kept[at].file_name().unwrap().to_str().unwrap().to_owned();
    let snapshot = start(dir.path(), |config| config.dbfilename = name(0));
    let file = start(dir.path(), |config| (config.appendonly, config.appenddirname) = (true, name(1)));
    assert_eq!(snapshot.run("GET n") + &file.run("GET n"), "$1\r\n2\r\n$1\r\n2\r\n");
}

#[tokio::test]
async fn files_are_kept_that_hold_what_the_memory_lost_for_a_load_that_failed() {
    let dir = tempfile::tempdir().unwrap();
    let stage = start(dir.path(), |_| {});
    stage.run("SET k v");
    save(&stage.shared, false).unwrap();
    stage.shared.lock().engine.flush_all();
    *stage.shared.aside.only_in_files.lock() = Some("5a".repeat(20));
    save(&stage.shared, false).unwrap();
    save(&stage.shared, false).unwrap();
    let [name] = &kept(dir.path(), "dump.rdb.unloaded-")[..] else { panic!("{:?}", names(dir.path())) };
    assert_eq!(start(dir.path(), |config| config.dbfilename.clone_from(name)).run("DBSIZE"), ":1\r\n");
}
