//! `record`: what a recording keeps and what it hides, what it costs the server, and how it fails.

mod libraries;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use redoubt_harness::cluster::{Cluster, LIMIT, Shape};
use redoubt_harness::server::Server;
use redoubt_harness::wait;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::Child;

use crate::moving::{alone, peer, send, write};
use crate::{Run, ctl, node, program, scratch};

/// A run of `record` that watches until it is interrupted.
struct Recorder {
    child: Child,
    file: PathBuf,
}

/// Waits until each of the servers shows its commands to a client.
pub async fn until_watched(servers: &[Server]) {
    for server in servers {
        let is_watched = async || {
            let clients: String = server.ask(&["CLIENT", "LIST"]).await.unwrap();
            if clients.contains("flags=O") { Ok(()) } else { Err(clients) }
        };
        wait::until("MONITOR has begun", LIMIT, is_watched).await.unwrap();
    }
}

impl Recorder {
    async fn start(masters: &[Server]) -> Recorder {
        Recorder::through(masters[0].addr(), masters).await
    }

    async fn through(address: SocketAddr, masters: &[Server]) -> Recorder {
        let file = masters[0].dir().join(format!("{}.workload", rand::random::<u32>()));
        let mut command = program();
        command.args(["record", &address.to_string(), "--for", "1h"]).arg(&file);
        let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        until_watched(masters).await;
        Recorder { child, file }
    }

    /// Returns what the run has said, and the text of its file.
    async fn end(self) -> (String, String) {
        kill(Pid::from_raw(self.child.id().unwrap() as i32), Signal::SIGINT).unwrap();
        let Run { out, err, .. } = self.child.wait_with_output().await.unwrap().into();
        let file = std::fs::read_to_string(&self.file).unwrap_or_else(|why| panic!("{why}: {out}{err}"));
        (out + &err, file)
    }
}

/// Each name, value and password has `zq` in it, and each number 98765.
const PLANTED: &str = "ACL SETUSER zq-user on >zq-password ~* &* +@all; AUTH zq-user zq-password; \
    HELLO 2 AUTH zq-user zq-password SETNAME zq-client; CONFIG SET masterauth zq-master; \
    SET zq-string zq-value EX 98765; SET zq-number 987654321; INCRBY zq-number 987654321; SETBIT zq-bits 98765 1; \
    MULTI; HSET zq-session:zq17 zq-field zq-value; SADD zq-user:zq17 zq-member 987654321; EXEC; \
    ZADD zq-ranks 987654321 zq-member; ZRANGEBYSCORE zq-ranks 987654321 +inf; ZRANGEBYLEX zq-ranks [zq-a (zq-b; \
    XADD zq-stream 987654321-1 zq-field zq-value; XGROUP CREATE zq-stream zq-group 0; \
    XREADGROUP GROUP zq-group zq-consumer STREAMS zq-stream >; RPUSH zq-list zq-element; SORT zq-list BY zq-weight-* ALPHA; \
    GEOADD zq-places 9.87654321 9.87654321 zq-place; PFADD zq-count zq-visitor; PUBLISH zq-channel zq-message; \
    SCAN 0 MATCH zq-*; MGET zq-string zq-number; zq-renamed zq-string zq-value; \
    EVAL return(redis.call('SET','zq-inner','zq-code')) 1 zq-declared zq-argument; SELECT 3; SET zq-other zq-value";

async fn hides_all_and_finds_all(program: &Path) {
    let scratch = scratch();
    let server = [alone(&scratch, "source", program, &["rename-command APPEND zq-renamed"]).await];
    send(&server[0], "SET zq-cold zq-value; HSET zq-cold-hash zq-field zq-value").await;
    let recorder = Recorder::start(&server).await;
    send(&server[0], PLANTED).await;
    let (said, file) = recorder.end().await;
    let recording: Value = serde_json::from_str(&file).unwrap();
    // A rate or a time may have any digits.
    let kept = json!([recording["sample"], recording["keys"], recording["data"]["shapes"]]).to_string();
    assert!(!file.to_lowercase().contains("zq") && !kept.contains("98765"), "{file}");

    let found =
        recording["obstacles"].as_array().unwrap().iter().map(|it| format!("{} {}", it["cause"], it["name"]));
    let expected = "crosses-slots MGET,crosses-slots MULTI,undeclared-keys EVAL,pattern SORT,database db3";
    assert_eq!(Vec::from_iter(found).join(",").replace('"', ""), expected, "{said}");
    assert_eq!(recording["unseen"], json!({"renamed-commands": 1}));
    assert_eq!([&recording["requests"], &recording["transactions"], &recording["scripts"]], [21, 1, 1]);
    let hash = json!({"kind": "hash", "elements": 1, "name_bytes": 8, "value_bytes": 8, "key_bytes": 15});
    let is_hash = |key: &Value| hash.as_object().unwrap().iter().all(|(field, value)| key[field] == *value);
    assert!(recording["keys"].as_array().unwrap().iter().any(is_hash), "{file}");
    assert!(said.contains("as in 'zq-session:{zq17}' and 'zq-user:{zq17}'"), "{said}");
}

#[tokio::test]
async fn a_recording_has_no_key_no_value_and_no_password_and_the_terminal_has_examples() {
    hides_all_and_finds_all(&node()).await;
}

#[tokio::test]
async fn with_peers_redis_and_valkey_give_the_same_recording() {
    for name in ["redis-debian", "redis-8.8", "valkey-9.1"] {
        hides_all_and_finds_all(&peer(name)).await;
    }
}

#[tokio::test]
async fn a_busy_server_shows_only_its_budget_and_a_command_between_the_samples_is_named() {
    let scratch = scratch();
    let server = [alone(&scratch, "source", &node(), &[]).await];
    let recorder = Recorder::start(&server).await;
    // The server runs a transaction in one piece, so the budget of one second, or at most two, is spent before its end.
    send(&server[0], &format!("MULTI; {} SUNION b c; EXEC", "INCR a;".repeat(20_000))).await;
    let (said, file) = recorder.end().await;
    let recording: Value = serde_json::from_str(&file).unwrap();
    assert!(recording["commands"]["INCR"].as_u64() < Some(10_000), "{file}");
    assert!((20.0..50.0).contains(&recording["watched_percent"].as_f64().unwrap()), "{file}");
    assert!(said.contains("but SUNION could not be checked") && !said.contains("[OK]"), "{said}");
}

/// An address through which a server's replies arrive at 50 kB a second at most.
async fn slow_line(server: SocketAddr) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut near, _)) = listener.accept().await {
            tokio::spawn(async move {
                let mut far = TcpStream::connect(server).await.unwrap();
                let ((mut requests, mut to_client), (mut replies, mut to_server)) =
                    (near.split(), far.split());
                let slowly = async {
                    let mut piece = [0; 1000];
                    while let Ok(len @ 1..) = replies.read(&mut piece).await
                        && to_client.write_all(&piece[..len]).await.is_ok()
                    {
                        tokio::time::sleep(Duration::from_millis(20)).await;
                    }
                };
                tokio::select! { _ = tokio::io::copy(&mut requests, &mut to_server) => {}, () = slowly => {} }
            });
        }
    });
    address
}

#[tokio::test]
async fn over_a_slow_line_the_server_does_not_queue_lines_without_end() {
    let scratch = scratch();
    let server = [alone(&scratch, "source", &node(), &[]).await];
    let recorder = Recorder::through(slow_line(server[0].addr()).await, &server).await;
    // This is within the budget, but takes the line half a minute.
    send(&server[0], &format!("SET a {};", "x".repeat(1000)).repeat(1500)).await;
    let has_reconnected = async || {
        let counts: String = server[0].ask(&["INFO", "commandstats"]).await.unwrap();
        if counts.contains("cmdstat_monitor:calls=1,") { Err(counts) } else { Ok(()) }
    };
    wait::until("the recorder has left the queue behind", LIMIT, has_reconnected).await.unwrap();
    let recording: Value = serde_json::from_str(&recorder.end().await.1).unwrap();
    assert!(recording["watched_percent"].as_f64().unwrap() < 50.0, "{recording}");
}

#[tokio::test]
async fn no_thread_lets_ctrl_z_suspend_a_watch() {
    let scratch = scratch();
    let server = [alone(&scratch, "source", &node(), &[]).await];
    let recorder = Recorder::start(&server).await;
    // The signal itself would prove nothing, since an orphaned process group ignores it.
    for thread in std::fs::read_dir(format!("/proc/{}/task", recorder.child.id().unwrap())).unwrap() {
        let Ok(status) = std::fs::read_to_string(thread.unwrap().path().join("status")) else { continue };
        let blocked = status.lines().find_map(|line| line.strip_prefix("SigBlk:\t")).unwrap();
        assert!(
            u64::from_str_radix(blocked, 16).unwrap() & 1 << (Signal::SIGTSTP as u32 - 1) != 0,
            "{status}"
        );
    }
    send(&server[0], "GET a").await;
    recorder.end().await;
}

#[tokio::test]
async fn a_measured_key_does_not_count_as_used() {
    let scratch = scratch();
    let lines = ["maxmemory-policy allkeys-lfu", "lfu-log-factor 0", "lfu-decay-time 0"];
    let server = [alone(&scratch, "source", &node(), &lines).await];
    send(&server[0], "HSET cold a b").await;
    let uses = async || server[0].ask::<u64>(&["OBJECT", "FREQ", "cold"]).await.unwrap();
    let (before, recorder) = (uses().await, Recorder::start(&server).await);
    send(&server[0], "GET a").await;
    assert!(recorder.end().await.1.contains("\"hash\""));
    assert_eq!(uses().await, before);
}

#[tokio::test]
async fn all_masters_of_a_cluster_are_recorded() {
    let cluster = Cluster::start(&Shape::of(&node(), 3, 0), scratch()).await.unwrap();
    let recorder = Recorder::start(&cluster.nodes).await;
    write(&cluster.nodes, "SET a 1; SET b 22; SET c 333").await;
    let (said, file) = recorder.end().await;
    let recording: Value = serde_json::from_str(&file).unwrap();
    let mut sizes =
        Vec::from_iter(recording["keys"].as_array().unwrap().iter().map(|key| key["value_bytes"].as_u64()));
    sizes.sort();
    assert_eq!(sizes, [Some(1), Some(2), Some(3)]);
    assert!(said.contains("[OK] A cluster serves all requests that were watched."), "{said}");
}

#[tokio::test]
async fn a_recording_that_cannot_be_made_says_why_and_leaves_no_file() {
    let scratch = scratch();
    let (server, folder) = (alone(&scratch, "source", &node(), &[]).await, scratch.subdir("out").unwrap());
    let record = async |file: &str| {
        ctl(["record", &server.addr().to_string(), folder.join(file).to_str().unwrap(), "--for", "50ms"])
            .await
    };
    record("new").await.ends(1, &["got no request of an application"]);
    record("absent/new").await.ends(1, &["Cannot write into"]);
    record(".").await.ends(1, &["exists already"]);
    send(&server, "ACL SETUSER default -monitor").await;
    record("new").await.ends(1, &["NOPERM", "needs the command MONITOR"]);
    let master = alone(&scratch, "master", &node(), &[]).await;
    send(&server, &format!("REPLICAOF {} {}", master.addr().ip(), master.addr().port())).await;
    record("new").await.ends(1, &["is a replica", &format!("Name the master, which is {}", master.addr())]);

    let (config, file) = (master.dir().join("redoubtctl.conf"), folder.join("new"));
    std::fs::write(&config, format!("address {}\nuser nobody\npassword wrong\n", master.addr())).unwrap();
    send(&master, "CONFIG SET requirepass secret").await;
    let without_address = ["record", file.to_str().unwrap(), "--config", config.to_str().unwrap()];
    let with_variable = crate::run(program().args(without_address).env("REDISCLI_AUTH", "secret")).await;
    with_variable.ends(1, &["WRONGPASS", "The user was nobody, with the password in REDISCLI_AUTH"]);
    assert_eq!(folder.read_dir().unwrap().count(), 0);
}
