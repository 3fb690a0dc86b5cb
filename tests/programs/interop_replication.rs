//! Replication between our nodes and Redis's or Valkey's, in both directions: full and partial
//! resynchronisation, chains, and the oldest form of SYNC; contents are compared through
//! commands.

use std::cell::Cell;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use redoubt_harness::binaries::Binaries;
use redoubt_harness::client::LONG_TIMEOUT;
use redoubt_harness::dataset;
use redoubt_harness::peers;
use redoubt_harness::scratch::Scratch;
use redoubt_harness::server::{Server, ServerSpec};

use crate::relay::Relay;

const LINK_LIMIT: Duration = Duration::from_secs(20);
const LINES: [&str; 3] = ["save \"\"", "appendonly no", "repl-diskless-sync-delay 0"];

pub(crate) fn ours() -> PathBuf {
    Binaries::locate(None, None).unwrap().node
}

fn redis() -> PathBuf {
    Binaries::redis().unwrap().node
}

pub(crate) fn peer(name: &str) -> PathBuf {
    peers::installed().into_iter().find(|peer| peer.name == name).expect(peers::HINT).program
}

fn scratch() -> Scratch {
    Scratch::for_test(env!("CARGO_TARGET_TMPDIR")).unwrap()
}

async fn start(scratch: &Scratch, name: &str, program: &Path) -> Server {
    ServerSpec::with_file(name, program, &LINES).start(scratch).await.unwrap()
}

async fn start_replica(scratch: &Scratch, name: &str, program: &Path, master: &Server) -> Server {
    let line = format!("replicaof 127.0.0.1 {}", master.port());
    let replica = ServerSpec::with_file(name, program, &LINES).line(line).start(scratch).await.unwrap();
    replica.follows(master, LINK_LIMIT).await.unwrap();
    replica
}

/// A counter of INFO stats, e.g. `sync_full`.
pub(crate) async fn count(server: &Server, counter: &str) -> u64 {
    let stats = server.info("stats").await.unwrap();
    stats.get(counter).unwrap_or_else(|| panic!("INFO stats has no {counter}")).parse().unwrap()
}

async fn full_resync_then_stream(master: PathBuf, replica: PathBuf) {
    let scratch = scratch();
    let master = start(&scratch, "master", &master).await;
    dataset::fill(master.addr()).await.unwrap();
    let replica = start_replica(&scratch, "replica", &replica, &master).await;
    dataset::assert_same(&master, &replica).await.unwrap();
    dataset::churn(master.addr(), 3_000, 1).await.unwrap();
    dataset::assert_same(&master, &replica).await.unwrap();
    assert_eq!(count(&master, "sync_full").await, 1);
    let refused = replica.ask::<()>(&["SET", "x", "1"]).await.unwrap_err().to_string();
    assert!(refused.contains("You can't write against a read only replica"), "{refused}");
}

async fn partial_resync_after_a_cut_link(master: PathBuf, replica: PathBuf) {
    let scratch = scratch();
    let master = start(&scratch, "master", &master).await;
    dataset::fill(master.addr()).await.unwrap();
    let replica = start_replica(&scratch, "replica", &replica, &master).await;
    for cut in 1..=3 {
        let killed: u64 = master.ask(&["CLIENT", "KILL", "TYPE", "replica"]).await.unwrap();
        assert_eq!(killed, 1);
        dataset::churn(master.addr(), 300, cut).await.unwrap();
        let what = format!("partial resynchronisation {cut} is counted");
        redoubt_harness::wait::until(&what, LINK_LIMIT, async || {
            match count(&master, "sync_partial_ok").await {
                n if n >= cut => Ok(()),
                n => Err(format!("sync_partial_ok:{n}")),
            }
        })
        .await
        .unwrap();
        replica.follows(&master, LINK_LIMIT).await.unwrap();
        dataset::assert_same(&master, &replica).await.unwrap();
    }
    assert_eq!(count(&master, "sync_full").await, 1);
}

/// `REDOUBT_LINK_CUTS=200` runs the long version of this test.
async fn continues_after_cuts_at_random_bytes_under_load(master: PathBuf, replica: PathBuf) {
    let cuts = crate::repeats::count("REDOUBT_LINK_CUTS", 4, 40);
    let scratch = scratch();
    let spec = ServerSpec::with_file("master", &master, &LINES).line("repl-backlog-size 16mb");
    let master = spec.start(&scratch).await.unwrap();
    dataset::fill(master.addr()).await.unwrap();
    let relay = Relay::to(master.addr()).await;
    let replica = start(&scratch, "replica", &replica).await;
    let () = replica.ask(&["REPLICAOF", "127.0.0.1", &relay.port().to_string()]).await.unwrap();
    dataset::assert_same(&master, &replica).await.unwrap();

    let over = Cell::new(false);
    let write = async {
        for seed in (0..).take_while(|_| !over.get()) {
            dataset::churn(master.addr(), 50, seed).await.unwrap();
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let cut = async {
        let mut random = SmallRng::seed_from_u64(cuts);
        for _ in 0..cuts {
            let cut = relay.cut_after(random.random_range(0..20_000));
            tokio::time::timeout(LINK_LIMIT, cut).await.expect("the stream flows");
            replica.catches_up(&master, LINK_LIMIT).await.unwrap();
        }
        over.set(true);
    };
    tokio::join!(write, cut);
    dataset::assert_same(&master, &replica).await.unwrap();
    let (full, partial) = (count(&master, "sync_full").await - 1, count(&master, "sync_partial_ok").await);
    println!("{cuts} cuts: {partial} partial and {full} full synchronisations");
    assert_eq!((full, partial), (0, cuts));
}

async fn a_saved_file_is_loaded(saver: PathBuf, loader: PathBuf) {
    let scratch = scratch();
    let saver = start(&scratch, "saver", &saver).await;
    dataset::fill(saver.addr()).await.unwrap();
    let () = saver.ask(&["SAVE"]).await.unwrap();
    std::fs::copy(saver.dir().join("dump.rdb"), scratch.subdir("loader").unwrap().join("dump.rdb")).unwrap();
    dataset::assert_same(&saver, &start(&scratch, "loader", &loader).await).await.unwrap();
}

async fn full_resync_when_the_backlog_no_longer_reaches(master: PathBuf, replica: PathBuf) {
    let scratch = scratch();
    let spec = ServerSpec::with_file("master", &master, &LINES).line("repl-backlog-size 16kb");
    let master = spec.start(&scratch).await.unwrap();
    let replica = start_replica(&scratch, "replica", &replica, &master).await;
    replica.freeze().unwrap();
    let _: u64 = master.ask(&["CLIENT", "KILL", "TYPE", "replica"]).await.unwrap();
    dataset::fill(master.addr()).await.unwrap();
    dataset::churn(master.addr(), 1_000, 5).await.unwrap();
    replica.thaw().unwrap();
    dataset::assert_same(&master, &replica).await.unwrap();
    assert_eq!(count(&master, "sync_full").await, 2);
    assert!(count(&master, "sync_partial_err").await >= 1);
}

async fn a_chain_survives_the_promotion_of_its_middle(first: PathBuf, middle: PathBuf, last: PathBuf) {
    let scratch = scratch();
    let first = start(&scratch, "first", &first).await;
    dataset::fill(first.addr()).await.unwrap();
    let middle = start_replica(&scratch, "middle", &middle, &first).await;
    let last = start_replica(&scratch, "last", &last, &middle).await;
    dataset::churn(first.addr(), 500, 2).await.unwrap();
    dataset::assert_same(&first, &last).await.unwrap();
    let full_before = count(&middle, "sync_full").await;

    // The last node of the chain continues by partial resynchronisation, and so does the first when it becomes a
    // replica.
    let () = middle.ask(&["REPLICAOF", "NO", "ONE"]).await.unwrap();
    let () = first.ask(&["REPLICAOF", "127.0.0.1", &middle.port().to_string()]).await.unwrap();
    first.follows(&middle, LINK_LIMIT).await.unwrap();
    last.follows(&middle, LINK_LIMIT).await.unwrap();
    dataset::churn(middle.addr(), 500, 3).await.unwrap();
    dataset::assert_same(&middle, &first).await.unwrap();
    dataset::assert_same(&middle, &last).await.unwrap();
    assert_eq!(count(&middle, "sync_full").await, full_before, "a full resynchronisation was not needed");
    assert!(count(&middle, "sync_partial_ok").await >= 1);
}

/// Tools from before PSYNC send a bare SYNC. The answer is the snapshot's size and the snapshot, which any server then
/// loads as its dump.
async fn sync_with_a_size(master: PathBuf, loader: PathBuf) {
    let scratch = scratch();
    let master = start(&scratch, "master", &master).await;
    dataset::fill(master.addr()).await.unwrap();
    let snapshot = old_sync(&master);
    let signature: &[u8] = if master.program().ends_with("valkey-9.1") { b"VALKEY" } else { b"REDIS00" };
    assert!(snapshot.starts_with(signature), "{:?}", String::from_utf8_lossy(&snapshot[..20]));
    let dir = scratch.subdir("loader").unwrap();
    std::fs::write(dir.join("dump.rdb"), snapshot).unwrap();
    let loader = start(&scratch, "loader", &loader).await;
    dataset::assert_same(&master, &loader).await.unwrap();
}

fn old_sync(master: &Server) -> Vec<u8> {
    let stream = TcpStream::connect(master.addr()).unwrap();
    stream.set_read_timeout(Some(LONG_TIMEOUT)).unwrap();
    (&stream).write_all(b"SYNC\r\n").unwrap();
    let mut reader = BufReader::new(stream);
    let mut line = String::new();
    // The master sends bare line ends to keep the link alive while it makes the snapshot.
    while line.trim_end().is_empty() {
        line.clear();
        assert_ne!(reader.read_line(&mut line).unwrap(), 0, "the master closed the connection");
    }
    let size: usize =
        line.trim_end().strip_prefix('$').and_then(|size| size.parse().ok()).unwrap_or_else(|| {
            panic!("expected $<size>, got {line:?}");
        });
    let mut snapshot = vec![0; size];
    reader.read_exact(&mut snapshot).unwrap();
    snapshot
}

async fn resumes_after_its_own_restart(master: PathBuf, replica: PathBuf) {
    let scratch = scratch();
    let master = start(&scratch, "master", &master).await;
    dataset::fill(master.addr()).await.unwrap();
    let mut replica = start_replica(&scratch, "replica", &replica, &master).await;
    // The answer to SHUTDOWN is a closed connection.
    let _ = replica.ask::<()>(&["SHUTDOWN", "SAVE"]).await;
    dataset::churn(master.addr(), 300, 4).await.unwrap();
    replica.restart().await.unwrap();
    replica.follows(&master, LINK_LIMIT).await.unwrap();
    dataset::assert_same(&master, &replica).await.unwrap();
    assert_eq!(count(&master, "sync_full").await, 1, "its dump holds the place from which to go on");
}

macro_rules! replication_tests {
    ($module:ident, master: $master:expr, replica: $replica:expr) => {
        mod $module {
            use super::*;

            #[tokio::test]
            async fn full_resync_then_stream() {
                super::full_resync_then_stream($master, $replica).await;
            }

            #[tokio::test]
            async fn partial_resync_after_a_cut_link() {
                super::partial_resync_after_a_cut_link($master, $replica).await;
            }

            #[tokio::test]
            async fn full_resync_when_the_backlog_no_longer_reaches() {
                super::full_resync_when_the_backlog_no_longer_reaches($master, $replica).await;
            }

            #[tokio::test]
            async fn continues_after_cuts_at_random_bytes_under_load() {
                super::continues_after_cuts_at_random_bytes_under_load($master, $replica).await;
            }

            #[tokio::test]
            async fn a_saved_file_is_loaded() {
                super::a_saved_file_is_loaded($master, $replica).await;
            }

            #[tokio::test]
            async fn resumes_after_its_own_restart() {
                super::resumes_after_its_own_restart($master, $replica).await;
            }

            #[tokio::test]
            async fn a_chain_survives_the_promotion_of_its_middle() {
                super::a_chain_survives_the_promotion_of_its_middle($master, $replica, $master).await;
            }

            #[tokio::test]
            async fn sync_with_a_size() {
                super::sync_with_a_size($master, $replica).await;
            }
        }
    };
}

replication_tests!(among_ours, master: ours(), replica: ours());
replication_tests!(with_redis_server_as_replica, master: ours(), replica: redis());
replication_tests!(with_redis_server_as_master, master: redis(), replica: ours());
replication_tests!(with_peers_valkey_as_replica, master: ours(), replica: peer("valkey-9.1"));
replication_tests!(with_peers_valkey_as_master, master: peer("valkey-9.1"), replica: ours());
