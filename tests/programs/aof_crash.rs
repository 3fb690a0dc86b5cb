//! The acknowledged writes that survive when a node with an append-only file is killed at any moment, and when the
//! machine loses power as well.
//!
//! Power cuts are simulated: a library that is loaded into the node notes how long each file was when it was last
//! synced, and after the kill the files are cut back to that. `REDOUBT_CRASH_ROUNDS=300` tries more moments than the
//! usual few, and every byte at which the last file can end.

use std::collections::HashMap;
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use redoubt_harness::binaries::Binaries;
use redoubt_harness::client::{self, LONG_TIMEOUT};
use redoubt_harness::process::Process;
use redoubt_harness::scratch::Scratch;
use redoubt_harness::server::{Server, ServerSpec};
use redoubt_harness::wait;
use tokio::task::JoinSet;

const WRITERS: usize = 8;
/// The age from which writes must survive a crash with `everysec`.
const EVERYSEC_LOSS: Duration = Duration::from_secs(2);
const FOLDER: &str = "appendonlydir";

/// The source of a library that records, after each successful sync, the file and its length before the sync.
const SYNC_NOTES: &str = r#"
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

static int sync_and_note(int fd, const char *name) {
    int (*real)(int) = (int (*)(int))dlsym(RTLD_NEXT, name);
    struct stat before;
    int is_file = fstat(fd, &before) == 0 && S_ISREG(before.st_mode);
    int result = real(fd);
    if (result == 0 && is_file) {
        char line[64];
        int length = snprintf(line, sizeof line, "%llu %lld\n", (unsigned long long)before.st_ino, (long long)before.st_size);
        int notes = open(getenv("SYNC_NOTES"), O_WRONLY | O_APPEND | O_CREAT, 0600);
        if (notes < 0 || write(notes, line, length) != length) abort();
        close(notes);
    }
    return result;
}

int fsync(int fd) { return sync_and_note(fd, "fsync"); }
int fdatasync(int fd) { return sync_and_note(fd, "fdatasync"); }
"#;

fn scratch() -> Scratch {
    Scratch::for_test(env!("CARGO_TARGET_TMPDIR")).unwrap()
}

/// The number of rounds, and whether it is more than usual.
fn rounds() -> (u32, bool) {
    const USUAL: u64 = 8;
    let rounds = crate::repeats::count("REDOUBT_CRASH_ROUNDS", USUAL, 40);
    (rounds as u32, rounds > USUAL)
}

/// A program that runs the node with the sync-recording library loaded, and the file in which the library records.
fn noting_node(scratch: &Scratch) -> (PathBuf, PathBuf) {
    let path = |name: &str| scratch.path().join(name);
    let (source, library, notes, script) =
        (path("notes.c"), path("notes.so"), path("sync-notes"), path("noting-node"));
    fs::write(&source, SYNC_NOTES).unwrap();
    let compiler = Command::new("cc")
        .args(["-shared", "-fPIC", "-o"])
        .args([&library, &source])
        .arg("-ldl")
        .status()
        .expect("a C compiler, which the build needs as well");
    assert!(compiler.success());
    let node = Binaries::locate(None, None).unwrap().node;
    let text = format!(
        "#!/bin/sh\nSYNC_NOTES='{}' LD_PRELOAD='{}' exec '{}' \"$@\"\n",
        notes.display(),
        library.display(),
        node.display()
    );
    fs::write(&script, text).unwrap();
    fs::set_permissions(&script, fs::Permissions::from_mode(0o755)).unwrap();
    (script, notes)
}

/// Truncates the files of `folder` to what was last synced. Returns how many bytes were lost.
fn lose_power(folder: &Path, notes: &Path) -> u64 {
    let mut synced = HashMap::new();
    for line in fs::read_to_string(notes).unwrap().lines() {
        let (inode, size) = line.split_once(' ').expect("two numbers");
        synced.insert(inode.parse::<u64>().unwrap(), size.parse::<u64>().unwrap());
    }
    let mut lost = 0;
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let found = fs::metadata(&path).unwrap();
        let kept = synced.get(&found.ino()).copied().unwrap_or(0);
        if kept < found.len() {
            lost += found.len() - kept;
            cut(&path, kept);
        }
    }
    lost
}

fn cut(path: &Path, size: u64) {
    fs::File::options().write(true).open(path).and_then(|file| file.set_len(size)).unwrap();
}

/// The numbers that were acknowledged to a writer, and when.
type Acknowledged = Vec<(u64, Instant)>;

/// Writes growing numbers until the node is gone: half of the writers one key after the other, half both keys in a transaction.
/// One key counts the writes and the other is set, so the two differ if any write before the last is lost or doubled.
async fn write(addr: std::net::SocketAddr, writer: usize, after: u64) -> Acknowledged {
    let mut acknowledged = Vec::new();
    let Ok(mut connection) = client::connect(addr, LONG_TIMEOUT).await else { return acknowledged };
    for n in after + 1.. {
        let mut pipe = redis::pipe();
        if writer.is_multiple_of(2) {
            pipe.atomic();
        }
        pipe.cmd("INCR").arg(format!("{writer}:a")).cmd("SET").arg(format!("{writer}:b")).arg(n);
        match pipe.query_async::<()>(&mut connection).await {
            Ok(()) => acknowledged.push((n, Instant::now())),
            Err(_) => break,
        }
    }
    acknowledged
}

/// The numbers that the node holds in each writer's two keys.
async fn read_back(node: &Server) -> Vec<(u64, u64)> {
    let mut found = Vec::new();
    for writer in 0..WRITERS {
        let words = ["MGET", &format!("{writer}:a"), &format!("{writer}:b")];
        let (a, b): (Option<u64>, Option<u64>) = node.ask(&words).await.unwrap();
        found.push((a.unwrap_or(0), b.unwrap_or(0)));
    }
    found
}

/// Asserts that transactions are complete or absent, and that the second of two writes is never there without the
/// first.
fn assert_in_order(found: &[(u64, u64)]) {
    for (writer, (a, b)) in found.iter().enumerate() {
        let is_right = if writer.is_multiple_of(2) { a == b } else { a == b || *a == b + 1 };
        assert!(is_right, "writer {writer} finds {a} and {b}");
    }
}

async fn crash_rounds(fsync: &str, power_cut: bool, rounds: u32, seed: u64) {
    let scratch = scratch();
    let (program, notes) = noting_node(&scratch);
    let fsync_line = format!("appendfsync {fsync}");
    let lines = ["save \"\"", "appendonly yes", "auto-aof-rewrite-min-size 200kb", &fsync_line];
    let mut node = ServerSpec::with_file("node", &program, &lines).start(&scratch).await.unwrap();
    let folder = node.dir().join(FOLDER);
    let mut random = SmallRng::seed_from_u64(seed);
    let mut found = vec![(0, 0); WRITERS];
    let (mut writes, mut lost_writes, mut lost_bytes) = (0, 0, 0);
    let mut lived = Duration::ZERO;
    for round in 1..=rounds {
        let mut writers = JoinSet::new();
        for (writer, (a, _)) in found.iter().copied().enumerate() {
            // If the kill came between the two writes of a pair, make both keys equal again.
            let () = node.ask(&["SET", &format!("{writer}:b"), &a.to_string()]).await.unwrap();
            let addr = node.addr();
            writers.spawn(async move { (writer, a, write(addr, writer, a).await) });
        }
        let least = if fsync == "everysec" { 2_100 } else { 50 };
        let life = Duration::from_millis(random.random_range(least..least + 900));
        let before_rewrite = life.mul_f64(random.random_range(0.0..2.0)).min(life);
        tokio::time::sleep(before_rewrite).await;
        if before_rewrite < life {
            // Ignore an error from BGREWRITEAOF: a rewrite that the node began by itself will do.
            let _ = node.ask::<String>(&["BGREWRITEAOF"]).await;
            tokio::time::sleep(life - before_rewrite).await;
        }
        lived += life;
        let killed = Instant::now();
        node.kill().unwrap();
        if power_cut {
            lost_bytes += lose_power(&folder, &notes);
        }
        node.restart().await.unwrap();
        found = read_back(&node).await;
        assert_in_order(&found);
        while let Some(written) = writers.join_next().await {
            let (writer, before, acknowledged) = written.unwrap();
            let last = acknowledged.last().map_or(before, |(n, _)| *n);
            // With the fsync policy `no`, the OS has every acknowledged write, and keeps it while it has power.
            let safe = |at: &Instant| fsync != "everysec" || killed.duration_since(*at) > EVERYSEC_LOSS;
            let promised = acknowledged.iter().rfind(|(_, at)| safe(at)).map_or(before, |(n, _)| *n);
            let (a, b) = found[writer];
            assert!(
                b >= promised && a <= last + 1,
                "round {round} of {fsync}: writer {writer} finds {a} and {b}; {promised} was safe, {last} acknowledged"
            );
            writes += last - before;
            lost_writes += last.saturating_sub(b);
        }
    }
    let how = if power_cut { "killed without power" } else { "killed" };
    let rate = writes as f64 / lived.as_secs_f64();
    println!(
        "appendfsync {fsync}, {how}: {rounds} rounds, {writes} writes acknowledged ({rate:.0} a second), {lost_writes} lost, {lost_bytes} bytes were not synced"
    );
    assert!(writes > u64::from(rounds), "hardly anything was written");
}

#[tokio::test]
async fn what_was_acknowledged_outlives_a_kill() {
    let (rounds, _) = rounds();
    crash_rounds("always", false, rounds.div_ceil(4), 1).await;
    crash_rounds("everysec", false, rounds.div_ceil(8), 2).await;
    crash_rounds("no", false, rounds.div_ceil(8), 3).await;
}

#[tokio::test]
async fn what_was_acknowledged_outlives_a_power_cut() {
    let (rounds, _) = rounds();
    crash_rounds("always", true, rounds.div_ceil(4), 4).await;
    crash_rounds("everysec", true, rounds.div_ceil(4), 5).await;
}

/// Copies the files of a folder.
fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
    }
}

#[tokio::test]
async fn a_file_that_ends_anywhere_is_loaded_right_or_refused() {
    let scratch = scratch();
    let program = Binaries::locate(None, None).unwrap().node;
    let lines = ["save \"\"", "appendonly yes", "appendfsync always"];
    let mut node = ServerSpec::with_file("node", &program, &lines).start(&scratch).await.unwrap();
    let writer = tokio::spawn(write(node.addr(), 0, 0));
    let enough = async || if read_back(&node).await[0].0 > 20 { Ok(()) } else { Err("too few") };
    wait::until("more than a kilobyte is written", LONG_TIMEOUT, enough).await.unwrap();
    node.kill().unwrap();
    writer.await.unwrap();
    let written = node.dir().join(FOLDER);
    let name = "appendonly.aof.1.incr.aof";
    let text = fs::read_to_string(written.join(name)).unwrap();
    let size = text.len() as u64;
    let step = if rounds().1 { 1 } else { 97 };
    let mut refused = 0;
    for lost in (1..=1_024.min(size)).step_by(step) {
        let data = scratch.subdir("cut").unwrap();
        copy(&written, &data.join(FOLDER));
        cut(&data.join(FOLDER).join(name), size - lost);
        let dir = format!("dir {}", data.display());
        // With `aof-load-truncated no` the file is refused, unless it was truncated between two units.
        let file = scratch.path().join("strict.conf");
        fs::write(
            &file,
            format!(
                "port 0\n{dir}\nappendonly yes\naof-load-truncated no\nunixsocket {}/s\n",
                data.display()
            ),
        )
        .unwrap();
        let left = &text[..(size - lost) as usize];
        let ends_with_sum = left.ends_with('\n') && left.lines().last().unwrap().starts_with("#SUM:");
        let is_whole = left.ends_with("EXEC\r\n") || ends_with_sum;
        if !is_whole {
            let ended =
                Process::run_to_end(&program, &[file.display().to_string()], scratch.path(), LONG_TIMEOUT)
                    .unwrap();
            assert_eq!(ended.code, Some(1));
            assert!(
                ended.output.contains("Unexpected end of file reading the append only file"),
                "{}",
                ended.output
            );
            refused += 1;
        }
        let spec = ServerSpec::with_file("reader", &program, &["save \"\"", "appendonly yes"]).line(dir);
        let spec = spec.line(if is_whole { "aof-load-truncated no" } else { "aof-load-truncated yes" });
        let mut reader = spec.start(&scratch).await.unwrap();
        let (a, b): (u64, u64) = reader.ask(&["MGET", "0:a", "0:b"]).await.unwrap();
        let units = left.matches("EXEC\r\n").count() as u64;
        assert_eq!((a, b), (units, units), "cut by {lost} bytes");
        reader.kill().unwrap();
    }
    assert!(refused > 0, "no cut was within a command");
}
