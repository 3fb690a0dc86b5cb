//! Full synchronisations that go wrong, or that come at a bad moment: what they must not cost the replica, nor
//! its master.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use redoubt_harness::binaries::Binaries;
use redoubt_harness::client::LONG_TIMEOUT;
use redoubt_harness::scratch::Scratch;
use redoubt_harness::server::{Server, ServerSpec};
use redoubt_harness::wait;

const LIMIT: Duration = Duration::from_secs(30);

pub(crate) async fn start(scratch: &Scratch, name: &str, lines: &[&str]) -> Server {
    let node = Binaries::locate(None, None).unwrap().node;
    let spec =
        ServerSpec::with_file(name, &node, &["enable-debug-command yes", "repl-diskless-sync-delay 0"]);
    lines.iter().fold(spec, |spec, line| spec.line(*line)).start(scratch).await.unwrap()
}

pub(crate) fn scratch() -> Scratch {
    Scratch::for_test(env!("CARGO_TARGET_TMPDIR")).unwrap()
}

pub(crate) async fn logged(server: &Server, text: &str) {
    let what = format!("{} logs '{text}'", server.name());
    let look = async || if server.log().contains(text) { Ok(()) } else { Err(server.log()) };
    wait::until(&what, LIMIT, look).await.unwrap();
}

/// Tells a server to end, and waits until it does.
async fn end(server: &Server) {
    kill(Pid::from_raw(server.pid().unwrap() as i32), Signal::SIGTERM).unwrap();
    logged(server, "ready to exit, bye bye").await;
}

async fn start_with_a_saved_key(scratch: &Scratch) -> Server {
    let server = start(scratch, "replica", &["save 3600 1"]).await;
    let () = server.ask(&["SET", "kept", "1"]).await.unwrap();
    let () = server.ask(&["SAVE"]).await.unwrap();
    server
}

#[tokio::test]
async fn a_replica_that_is_told_to_end_during_a_full_synchronisation_saves_and_ends() {
    let scratch = scratch();
    let master = start(&scratch, "master", &["save \"\"", "rdb-key-save-delay 500"]).await;
    let mut replica = start(&scratch, "replica", &["save 3600 1", "rdb-key-save-delay 1000"]).await;
    for (server, prefix) in [(&master, "new"), (&replica, "old")] {
        let () = server.ask(&["DEBUG", "POPULATE", "2000", prefix]).await.unwrap();
    }
    let () = replica.ask(&["SET", "old", "1"]).await.unwrap();
    let () = replica.ask(&["REPLICAOF", "127.0.0.1", &master.port().to_string()]).await.unwrap();
    logged(&replica, "MASTER <-> REPLICA sync: receiving").await;
    // The replica's save at shutdown takes longer than the rest of the transfer.
    end(&replica).await;
    replica.restart().await.unwrap();
    assert_eq!(replica.ask::<String>(&["GET", "old"]).await.unwrap(), "1");
    assert_eq!(replica.ask::<u64>(&["DBSIZE"]).await.unwrap(), 2001, "the dataset that it had");
}

/// Mocks a master that sends every replica `payload`, and reports when each asked for it. Only Redoubt introduces itself.
pub(crate) fn play_master(is_redoubt: bool, payload: &'static [u8]) -> (SocketAddr, Receiver<Instant>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let addr = listener.local_addr().unwrap();
    let (asked, asks) = channel();
    std::thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            let lines = BufReader::new(stream.try_clone().unwrap()).lines();
            for line in lines.map_while(Result::ok) {
                let reply = match line.as_str() {
                    "PING" => b"+PONG\r\n".to_vec(),
                    "REPLCONF" if is_redoubt => format!("+OK replid={}:0\r\n", "a".repeat(40)).into_bytes(),
                    "REPLCONF" => b"+OK\r\n".to_vec(),
                    "PSYNC" => {
                        if asked.send(Instant::now()).is_err() {
                            return;
                        }
                        let head = format!("+FULLRESYNC {} 0\r\n${}\r\n", "a".repeat(40), payload.len());
                        [head.as_bytes(), payload].concat()
                    }
                    _ => continue,
                };
                // A write error is ignored: if the replica has gone, the next one will connect.
                let _ = (&stream).write_all(&reply);
            }
        }
    });
    (addr, asks)
}

#[tokio::test]
async fn a_snapshot_of_an_unknown_version_costs_a_replica_nothing_and_is_asked_for_ever_less_often() {
    let scratch = scratch();
    let mut replica = start_with_a_saved_key(&scratch).await;
    let file = replica.dir().join("dump.rdb");
    let saved = std::fs::read(&file).unwrap();

    let (master, asks) = play_master(false, b"REDIS0099 and so on, in a form that is yet to come");
    let () = replica.ask(&["REPLICAOF", "127.0.0.1", &master.port().to_string()]).await.unwrap();
    let asked: Vec<Instant> = tokio::task::spawn_blocking(move || {
        (0..3).map(|_| asks.recv_timeout(LIMIT).expect("the replica asks again")).collect()
    })
    .await
    .unwrap();
    assert!(asked[1] - asked[0] >= Duration::from_millis(900), "{asked:?}");
    assert!(asked[2] - asked[1] >= Duration::from_millis(1_900), "{asked:?}");
    logged(&replica, "Can't handle RDB format version 99").await;
    logged(&replica, "This node keeps the data that it has").await;
    assert_eq!(replica.ask::<String>(&["GET", "kept"]).await.unwrap(), "1");
    assert!(std::fs::read(&file).unwrap() == saved, "its file is as it was");
    replica.kill().unwrap();
    replica.restart().await.unwrap();
    assert_eq!(replica.ask::<String>(&["GET", "kept"]).await.unwrap(), "1");
}

const DAMAGED: &[u8] = b"REDIS0010\xfa\x04note\x04text\xc8 is no type of a value";

#[tokio::test]
async fn a_damaged_snapshot_of_another_server_costs_a_replica_nothing() {
    let scratch = scratch();
    let replica = start_with_a_saved_key(&scratch).await;
    let (master, _asks) = play_master(false, DAMAGED);
    let () = replica.ask(&["REPLICAOF", "127.0.0.1", &master.port().to_string()]).await.unwrap();
    logged(&replica, "This node keeps the data that it has").await;
    assert_eq!(replica.ask::<u64>(&["DBSIZE"]).await.unwrap(), 1);
}

#[tokio::test]
async fn a_damaged_snapshot_leaves_a_replica_the_file_that_it_had() {
    let scratch = scratch();
    let mut replica = start_with_a_saved_key(&scratch).await;
    let (master, _asks) = play_master(true, DAMAGED);
    let () = replica.ask(&["REPLICAOF", "127.0.0.1", &master.port().to_string()]).await.unwrap();
    logged(&replica, "Failed trying to load the MASTER synchronization DB").await;
    assert!(replica.info("keyspace").await.unwrap().is_empty(), "it gave its data up for the snapshot");
    assert!(replica.ask::<u64>(&["DBSIZE"]).await.unwrap_err().to_string().contains("no whole copy"));
    end(&replica).await;
    replica.restart().await.unwrap();
    assert_eq!(replica.ask::<String>(&["GET", "kept"]).await.unwrap(), "1");
}

/// Mocks a replica that receives a whole snapshot and then disconnects.
fn take_snapshot(master: SocketAddr) -> std::io::Result<()> {
    let mut stream = TcpStream::connect(master)?;
    stream.set_read_timeout(Some(LONG_TIMEOUT))?;
    stream.write_all(b"REPLCONF capa eof\r\n")?;
    let mut reader = BufReader::new(stream.try_clone()?);
    let mut line = String::new();
    reader.read_line(&mut line)?;
    stream.write_all(b"PSYNC ? -1\r\n")?;
    while !line.starts_with("$EOF:") {
        line.clear();
        if reader.read_line(&mut line)? == 0 {
            return Ok(());
        }
    }
    let mark = line.trim_end().as_bytes()["$EOF:".len()..].to_vec();
    let (mut payload, mut chunk) = (Vec::new(), [0; 4096]);
    while !payload.ends_with(&mark) {
        match reader.read(&mut chunk)? {
            0 => return Ok(()),
            n => payload.extend_from_slice(&chunk[..n]),
        }
    }
    Ok(())
}

#[tokio::test]
async fn a_master_saves_though_replicas_ask_for_one_snapshot_after_the_other() {
    let scratch = scratch();
    let master = start(&scratch, "master", &["save 1 1", "rdb-key-save-delay 100"]).await;
    let () = master.ask(&["DEBUG", "POPULATE", "2000"]).await.unwrap();
    let over = Arc::new(AtomicBool::new(false));
    // While one replica receives a snapshot, the other replica waits for the next snapshot.
    let replicas: Vec<_> = (0..2)
        .map(|_| {
            let (over, addr) = (over.clone(), master.addr());
            std::thread::spawn(move || {
                while !over.load(Ordering::Relaxed) {
                    take_snapshot(addr).unwrap();
                }
            })
        })
        .collect();
    let count = async |section: &str, field: &str| -> u64 {
        master.info(section).await.unwrap().get(field).unwrap().parse().unwrap()
    };
    let reach = async |section: &str, field: &str, wanted: u64| {
        wait::until(&format!("{field} reaches {wanted}"), LIMIT, async || {
            match count(section, field).await {
                n if n >= wanted => Ok(()),
                n => Err(format!("{field}:{n}")),
            }
        })
        .await
        .unwrap();
    };
    reach("stats", "sync_full", 4).await;
    let (saves, syncs) = (count("persistence", "rdb_saves").await, count("stats", "sync_full").await);
    for round in 1..=2 {
        let () = master.ask(&["SET", "k", "v"]).await.unwrap();
        reach("persistence", "rdb_saves", saves + round).await;
    }
    reach("stats", "sync_full", syncs + 4).await;
    over.store(true, Ordering::Relaxed);
    replicas.into_iter().for_each(|replica| replica.join().unwrap());
}
