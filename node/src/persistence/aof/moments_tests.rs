//! Tests of the moments between two steps of the file's thread. No thread runs here: each test takes its steps by hand.

use std::io;
use std::os::fd::OwnedFd;
use std::task::{Context, Waker};

use redoubt_wire::resp::reply::{Protocol, Reply};

use super::rewrite::rewrite_if_due;
use super::start::{open_file_at_start, sync_file};
use super::tests::{files, run};
use super::thread::State;
use super::*;
use crate::cluster::resharding::sync_imports;
use crate::persistence::load::{Dataset, load_append_only_file, load_dataset};
use crate::persistence::snapshot_point::{call_off_save, is_cut};
use crate::testing::Stage;

const POLICIES: [AppendFsync; 3] = [AppendFsync::Always, AppendFsync::EverySec, AppendFsync::No];

struct Node {
    stage: Stage,
    thread: State,
    dir: tempfile::TempDir,
}

impl Node {
    fn new(appendfsync: AppendFsync) -> Node {
        let dir = tempfile::tempdir().expect("a folder");
        let config = Config { dir: dir.path().into(), appendonly: true, appendfsync, ..Config::default() };
        let stage =
            Stage::new(Config { replica_read_only: false, repl_diskless_sync_delay_secs: 0, ..config });
        stage.shared.aof.thread.set(std::thread::current()).expect("there is none yet");
        open_file_at_start(&stage.shared).expect("the folder can be written");
        Node { stage, thread: State::new(), dir }
    }

    fn run(&self, line: &str) -> String {
        run(&self.stage, line)
    }

    /// Does all the work that is due for the file's thread.
    fn step(&mut self) {
        while self.thread.round(&self.stage.shared).is_some_and(|pause| pause.is_zero()) {}
    }

    fn rewrite(&self) {
        self.run("BGREWRITEAOF");
        assert!(rewrite::run(&self.stage.shared));
    }

    /// Runs a rewrite as far as its snapshot point.
    fn cut(&self) {
        self.run("BGREWRITEAOF");
        call_off_save(&mut self.stage.shared.lock());
        assert!(!rewrite::run(&self.stage.shared));
    }

    fn set_appendonly(&self, on: bool) {
        self.stage.shared.lock().engine.settings.config.appendonly = on;
        self.run("PING");
    }

    /// Runs a command, and returns the hold of its reply. Nobody has written the file yet.
    fn hold(&self, line: &str) -> Option<Hold> {
        self.stage.run_held(line).1
    }

    /// Runs a command, and returns whether its reply may leave or has failed, without a step of the file's thread.
    fn outcome(&self, line: &str) -> Option<bool> {
        let hold = self.hold(line);
        self.stage.shared.flush_replicas();
        hold.map_or(Some(true), |hold| hold.outcome())
    }

    /// Makes the file one that can be written, but not synced, for as long as the result lives.
    fn break_syncs(&self) -> io::PipeReader {
        let (reader, pipe) = io::pipe().expect("a pipe");
        self.write_to(OwnedFd::from(pipe).into());
        reader
    }

    fn write_to(&self, file: File) {
        self.stage.shared.aof.writer.lock().as_mut().expect("it is open").exchange_file(Arc::new(file));
    }

    fn break_file(&self) {
        self.write_to(File::open(self.dir.path()).expect("it is there"));
    }

    /// The reply to `line` from a node that is started from the files as they are.
    fn restarted(&self, line: &str) -> String {
        let stage = Stage::new(Config { dir: self.dir.path().into(), ..Config::default() });
        stage.shared.lock().engine.dataset.loading = Loading::Exclusive;
        load_append_only_file(&stage.shared, false).expect("it is whole");
        stage.shared.lock().engine.dataset.loading = Loading::No;
        stage.run(line)
    }
}

#[test]
fn a_shutdown_right_after_a_cut_keeps_what_was_written_since() {
    let node = Node::new(AppendFsync::EverySec);
    node.run("INCR n");
    node.cut();
    node.run("INCR n");
    sync_file(&node.stage.shared, true);
    assert_eq!(node.restarted("GET n"), "$1\r\n2\r\n");
}

#[test]
fn with_every_policy_a_reply_behind_a_cut_waits_until_its_write_is_in_the_file() {
    for policy in POLICIES {
        let mut node = Node::new(policy);
        node.cut();
        let hold = node.hold("INCR n").expect("a kill would lose the write");
        node.stage.shared.flush_replicas();
        assert_eq!(hold.outcome(), None, "{policy:?}");
        node.step();
        assert_eq!(hold.outcome(), Some(true), "{policy:?}");
        assert_eq!(node.restarted("GET n"), "$1\r\n1\r\n");
        assert_eq!(node.outcome("INCR n"), (policy != AppendFsync::Always).then_some(true));
    }
}

#[test]
fn only_replies_that_tell_of_an_unsynced_change_wait() {
    let mut node = Node::new(AppendFsync::Always);
    node.run("SET quiet 1");
    node.step();
    node.run("SET busy 1");
    for line in ["GET busy", "MGET quiet busy", "DBSIZE", "SET other 1"] {
        assert_eq!(node.outcome(line), None, "{line}");
    }
    for line in ["GET quiet", "EXISTS missing", "PING", "INFO", "PUBLISH channel message"] {
        assert_eq!(node.outcome(line), Some(true), "{line}");
    }
    node.step();
    node.run("PUBLISH channel message");
    assert_eq!(node.outcome("DBSIZE"), Some(true));
}

#[test]
fn a_reply_that_waits_for_a_sync_gets_it_although_the_policy_has_changed() {
    let mut node = Node::new(AppendFsync::Always);
    let hold = node.hold("INCR n").expect("it is not synced");
    node.run("CONFIG SET appendfsync no");
    assert_eq!(hold.outcome(), None);
    node.step();
    assert_eq!(hold.outcome(), Some(true));
}

#[test]
fn with_every_policy_a_write_that_fails_is_not_acknowledged_and_the_rest_is_still_read() {
    for policy in POLICIES {
        let mut node = Node::new(policy);
        node.run("SET quiet 1");
        node.run("SET brief 1 PX 50");
        node.step();
        node.break_file();
        let hold = node.hold("SET lost 1").expect("it is not written");
        node.step();
        assert_eq!((hold.outcome(), node.outcome("GET lost")), (Some(false), Some(false)), "{policy:?}");
        assert!(node.run("INCR n").starts_with("-MISCONF"));
        while node.run("GET brief") != "$-1\r\n" {}
        assert_eq!((node.outcome("GET quiet"), node.outcome("GET brief")), (Some(true), Some(true)));
        node.rewrite();
        node.step();
        assert_eq!(node.outcome("GET lost"), Some(true));
    }
}

#[test]
fn with_always_nothing_is_acknowledged_between_a_failed_sync_and_a_new_base() {
    let mut node = Node::new(AppendFsync::Always);
    let _pipe = node.break_syncs();
    let hold = node.hold("INCR n").expect("it is not synced");
    node.step();
    node.write_to(tempfile::tempfile().expect("a file"));
    assert!(
        !sync_file(&node.stage.shared, false),
        "a later sync does not write what the failed one has lost"
    );
    assert_eq!(hold.outcome(), Some(false));
    assert!(node.run("INCR n").starts_with("-MISCONF"));
    node.rewrite();
    node.step();
    let hold = node.hold("INCR n").expect("it is not synced");
    node.step();
    assert_eq!(hold.outcome(), Some(true));
    assert_eq!(node.restarted("GET n"), "$1\r\n2\r\n");
}

#[test]
fn no_reply_waits_for_a_file_that_was_turned_off() {
    let node = Node::new(AppendFsync::Always);
    // Create a backlog, so that the stream continues without the append-only file.
    node.run("PSYNC ? -1");
    node.set_appendonly(false);
    assert!(node.hold("SET k v").is_none());
}

#[test]
fn a_base_that_is_ready_before_the_switch_is_not_counted_with_the_old_increment() {
    let mut node = Node::new(AppendFsync::EverySec);
    node.run("SET k v");
    node.rewrite();
    node.step();
    let size = |name| node.dir.path().join("appendonlydir").join(name).metadata().expect("it is there").len();
    let on_disk: u64 = files(&node.stage).0.into_iter().map(size).sum();
    assert_eq!(node.stage.shared.aof.figures.size.load(Ordering::Relaxed), on_disk);
}

#[test]
fn the_sync_of_a_replaced_increment_does_not_pass_for_that_of_the_next() {
    let mut node = Node::new(AppendFsync::EverySec);
    node.run("INCR n");
    let aof = &node.stage.shared.aof;
    let (file, written) = aof.writer.lock().as_ref().map(|writer| (writer.file(), writer.written())).unwrap();
    node.rewrite();
    node.cut();
    let pending = aof.switches.lock().len();
    aof.take_switch(&file, written, false);
    assert_eq!((pending, aof.switches.lock().len()), (1, 1));
    node.step();
    assert_eq!(node.restarted("GET n"), "$1\r\n1\r\n");
}

#[test]
fn a_rewrite_leads_away_from_an_increment_that_takes_no_more() {
    let mut node = Node::new(AppendFsync::EverySec);
    node.break_file();
    node.run("INCR n");
    assert!(node.run("INCR n").starts_with("-MISCONF"));
    node.rewrite();
    node.step();
    assert_eq!(node.run("INCR n"), ":2\r\n");
    assert_eq!(node.restarted("GET n"), "$1\r\n2\r\n");
}

#[test]
fn after_a_failed_sync_a_new_base_lets_clients_write_again() {
    let mut node = Node::new(AppendFsync::EverySec);
    let _pipe = node.break_syncs();
    node.run("INCR n");
    node.cut();
    node.step();
    assert!(node.run("INCR n").starts_with("-MISCONF"));
    node.rewrite();
    node.step();
    assert_eq!(node.run("INCR n"), ":2\r\n");
    assert_eq!(node.restarted("GET n"), "$1\r\n2\r\n");
}

#[test]
fn after_a_failed_sync_the_rewrite_is_repeated_until_it_succeeds() {
    let node = Node::new(AppendFsync::No);
    let _pipe = node.break_syncs();
    node.run("INCR n");
    assert!(sync_imports(&node.stage.shared).is_err());
    node.write_to(tempfile::tempfile().expect("a file"));
    node.cut();
    assert!(node.run("INFO persistence").contains("aof_rewrite_scheduled:1"));
    node.rewrite();
    assert!(node.run("INFO persistence").contains("aof_rewrite_scheduled:0"));
}

#[test]
fn a_rewrite_that_writes_wait_for_pauses_for_seconds_and_not_for_minutes() {
    let mut node = Node::new(AppendFsync::Always);
    let _pipe = node.break_syncs();
    node.run("INCR n");
    node.step();
    let shared = &node.stage.shared;
    shared.lock().engine.figures.facts.persistence.file.rewrite_failures = 3;
    for (now_ms, has_begun) in [(0, false), (1_000, true)] {
        rewrite_if_due(shared, &mut shared.lock(), now_ms);
        assert_eq!(is_cut(&shared.lock()), has_begun);
    }
}

#[test]
fn a_sync_that_fails_for_an_import_ends_it_and_has_the_file_rewritten() {
    let mut node = Node::new(AppendFsync::No);
    let _pipe = node.break_syncs();
    node.run("INCR n");
    assert!(sync_imports(&node.stage.shared).is_err());
    assert!(node.run("INCR n").starts_with("-MISCONF"));
    assert!(node.run("INFO persistence").contains("aof_rewrite_scheduled:1"));
    // A later sync succeeds, but does not write the data that the failed sync has lost.
    node.write_to(tempfile::tempfile().expect("a file"));
    assert!(sync_imports(&node.stage.shared).is_err());
    node.rewrite();
    node.step();
    assert_eq!(sync_imports(&node.stage.shared), Ok(()));
    assert_eq!(node.restarted("GET n"), "$1\r\n1\r\n");
}

#[test]
fn waitaof_brings_the_periodic_sync_forward() {
    for (appendfsync, syncs) in [(AppendFsync::EverySec, true), (AppendFsync::No, false)] {
        let mut node = Node::new(appendfsync);
        let end = {
            let mut core = node.stage.shared.lock();
            let (client, _) = core.connect("/other:0", "/node:0", -1, clock::unix_ms());
            for line in ["SET k v", "WAITAOF 1 0 0"] {
                let mut batch = core.engine.begin(client, clock::unix_ms()).expect("it is connected");
                batch.execute(
                    &Vec::from_iter(line.split(' ').map(str::as_bytes)),
                    &mut Reply::new(Protocol::Resp2),
                );
                drop(batch);
                let _ = node.stage.shared.deliver(&mut core);
            }
            core.engine.replication.feed.stream().end()
        };
        node.step();
        assert_eq!(node.stage.shared.aof.figures.synced.load(Ordering::Acquire) >= end, syncs);
    }
}

#[test]
fn waitaof_is_woken_when_the_first_base_is_in_force() {
    let mut node = Node::new(AppendFsync::EverySec);
    node.set_appendonly(false);
    node.step();
    node.set_appendonly(true);
    let woken = std::pin::pin!(node.stage.shared.acknowledged.notified());
    assert!(rewrite::run(&node.stage.shared));
    assert!(woken.poll(&mut Context::from_waker(Waker::noop())).is_ready());
}

#[test]
fn writes_on_a_replica_keep_their_database_across_a_cut() {
    let mut node = Node::new(AppendFsync::EverySec);
    // The node becomes a replica of an address at which no master listens.
    node.run("REPLICAOF 127.0.0.1 1");
    let write_to_5 = |node: &Node, key: &[u8]| {
        let mut core = node.stage.shared.lock();
        core.engine.effects.append(5, &[b"SET", key, b"v"]);
        core.engine.effects.end_unit();
        core.engine.settle_stream();
    };
    write_to_5(&node, b"before");
    node.cut();
    write_to_5(&node, b"after");
    node.step();
    let keyspace = node.restarted("INFO keyspace");
    assert!(keyspace.contains("db5:keys=2,"), "{keyspace}");
}

#[test]
fn replicas_do_not_wait_for_a_rewrite_that_keeps_failing() {
    let node = Node::new(AppendFsync::EverySec);
    {
        let file = &mut node.stage.shared.lock().engine.figures.facts.persistence.file;
        (file.rewrite_waits, file.rewrite_failures) = (true, 3);
    }
    node.run("PING");
    node.run("PSYNC ? -1");
    let is_cut = is_cut(&node.stage.shared.lock());
    assert!(is_cut, "the snapshot for the replica has begun");
}

#[test]
fn a_file_that_is_turned_on_during_the_start_does_not_continue_an_old_one() {
    let mut node = Node::new(AppendFsync::EverySec);
    node.run("SET old 1");
    node.set_appendonly(false);
    node.step();
    let next = Stage::new(Config { dir: node.dir.path().into(), ..Config::default() });
    load_dataset(&next.shared, Dataset::None).expect("there is nothing to load");
    next.shared.lock().engine.settings.config.appendonly = true;
    open_file_at_start(&next.shared).expect("the folder can be written");
    assert_eq!(node.restarted("EXISTS old"), ":0\r\n");
}

#[test]
fn a_thread_that_waits_for_its_second_is_not_woken_by_each_write() {
    let mut node = Node::new(AppendFsync::EverySec);
    node.run("INCR n");
    assert!(node.thread.round(&node.stage.shared).is_some(), "it comes back by itself");
    assert!(node.stage.shared.aof.unsynced.load(Ordering::Acquire));
}

#[test]
fn rewrites_that_keep_failing_pause_ever_longer_and_lose_nothing() {
    let mut node = Node::new(AppendFsync::EverySec);
    let shared = node.stage.shared.clone();
    shared.lock().engine.settings.config.auto_aof_rewrite_min_size = 1;
    node.run(&format!("SET grown {}", "x".repeat(1_000)));
    // Block the name of the base's temporary file with a folder.
    let obstacle = node.dir.path().join(format!("appendonlydir/temp-{}.rdb", std::process::id()));
    std::fs::create_dir(&obstacle).expect("there is room");
    let mut tries = Vec::new();
    for second in 0..200 {
        rewrite_if_due(&shared, &mut shared.lock(), second * 1_000);
        node.run("INCR n");
        if shared.aof.rewrite.swap(false, Ordering::AcqRel) {
            assert!(!rewrite::run(&shared));
            tries.push(second);
        }
        node.step();
    }
    assert_eq!(tries, [0, 1, 2, 63, 184]);
    assert_eq!(node.restarted("GET n"), "$3\r\n200\r\n");
    std::fs::remove_dir(&obstacle).expect("it is ours");
    node.rewrite();
    assert_eq!(files(&node.stage).0, ["appendonly.aof.2.base.rdb", "appendonly.aof.7.incr.aof"]);
}
