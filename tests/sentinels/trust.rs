//! Forged hellos that name a listener of the test as Sentinel and as master: the Sentinels keep their master, and their
//! passwords go nowhere else.

use std::assert_matches;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use redis::{FromRedisValue, RedisResult, Value};
use redoubt_harness::binaries::Binaries;
use redoubt_harness::client::{self, LONG_TIMEOUT};
use redoubt_harness::scratch::Scratch;
use redoubt_harness::server::{Server, ServerSpec};
use redoubt_harness::wait;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use crate::rights;

const LIMIT: Duration = Duration::from_secs(40);
const HELLO: &str = "__sentinel__:hello";
const TRUST_SECRET: &str = "the-secret-that-the-sentinels-share";

fn ours() -> Binaries {
    Binaries::locate(None, None).unwrap()
}

/// Runs a command as `user`, whose password is `secret`.
async fn ask_as<T: FromRedisValue>(server: &Server, user: &str, words: &[&str]) -> RedisResult<T> {
    let mut connection = client::connect(server.addr(), LONG_TIMEOUT).await?;
    client::cmd(&["AUTH", user, "secret"]).query_async::<()>(&mut connection).await?;
    client::cmd(words).query_async(&mut connection).await
}

async fn ask<T: FromRedisValue>(sentinel: &Server, line: &str) -> T {
    ask_as(sentinel, "admin", &line.split(' ').collect::<Vec<_>>()).await.unwrap()
}

/// Starts a listener that answers everything with OK. Returns its port, and all that it has been sent.
async fn impostor() -> (u16, Arc<Mutex<String>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (port, heard) = (listener.local_addr().unwrap().port(), Arc::<Mutex<String>>::default());
    let all = Arc::clone(&heard);
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let all = Arc::clone(&all);
            tokio::spawn(async move {
                let mut bytes = [0; 4096];
                while let Ok(count @ 1..) = stream.read(&mut bytes).await {
                    all.lock().unwrap().push_str(&String::from_utf8_lossy(&bytes[..count]));
                    drop(stream.write_all(b"+OK\r\n").await);
                }
                all.lock().unwrap().push_str("<closed>");
            });
        }
    });
    (port, heard)
}

fn hello(port: u16, id: &str, master_port: u16) -> String {
    format!("127.0.0.1,{port},{id},900,m,127.0.0.1,{master_port},900")
}

/// A master, a replica and three Sentinels, which log in everywhere with the least rights.
struct Deployment {
    nodes: Vec<Server>,
    sentinels: Vec<Server>,
    _scratch: Scratch,
}

impl Deployment {
    async fn start(node: &Path, programs: [PathBuf; 3], lines: &[&str]) -> Deployment {
        let scratch = Scratch::for_test(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let spec = |name| {
            ServerSpec::with_file(name, node, &["save \"\"", "repl-diskless-sync-delay 0"])
                .line(rights::user("sentinel"))
                .line("user publisher on >secret allchannels +publish")
        };
        let master = spec("master").start(&scratch).await.unwrap();
        let replica = spec("replica").line(format!("replicaof 127.0.0.1 {}", master.port()));
        let replica = replica.start(&scratch).await.unwrap();
        replica.follows(&master, LIMIT).await.unwrap();
        let mut sentinels = Vec::new();
        for (n, program) in programs.iter().enumerate() {
            let mut spec = ServerSpec::with_file(&format!("sentinel-{n}"), program, lines)
                .line("user default on nopass -@all +ping +info +client")
                .line("user admin on >secret &* +@all")
                .line(format!("sentinel monitor m 127.0.0.1 {} 2", master.port()))
                .line("sentinel down-after-milliseconds m 2000")
                .line("sentinel auth-user m sentinel")
                .line("sentinel auth-pass m secret")
                .line("sentinel sentinel-pass secret");
            if programs.iter().all(|program| *program == ours().sentinel) {
                spec = spec.line(rights::user("peer")).line(rights::user("application"));
                spec = spec.line("sentinel sentinel-user peer");
            } else {
                spec = spec.line("sentinel sentinel-user admin");
            }
            sentinels.push(spec.start(&scratch).await.unwrap());
        }
        let deployment = Deployment { nodes: vec![master, replica], sentinels, _scratch: scratch };
        deployment.until("CKQUORUM m", |text| text.contains("OK 3 usable")).await;
        deployment.until("REPLICAS m", |text| text.contains("\"ok\"")).await;
        deployment
    }

    /// Waits until every Sentinel's reply to a subcommand is as wanted.
    async fn until(&self, subcommand: &str, is_wanted: impl Fn(&str) -> bool) {
        let words: Vec<&str> = ["SENTINEL"].into_iter().chain(subcommand.split(' ')).collect();
        for sentinel in &self.sentinels {
            let probe = async || {
                let text = format!("{:?}", ask_as::<Value>(sentinel, "admin", &words).await);
                if is_wanted(&text) { Ok(()) } else { Err(text) }
            };
            wait::until(&format!("{} answers {subcommand}", sentinel.name()), LIMIT, probe).await.unwrap();
        }
    }

    async fn until_all_are_proven(&self) {
        self.until("SENTINELS m", |text| text.matches("\"secret\"").count() == 2).await;
    }

    async fn keeps_its_master(&self) {
        for sentinel in &self.sentinels {
            let (_, port): (String, u16) = ask(sentinel, "SENTINEL GET-MASTER-ADDR-BY-NAME m").await;
            assert_eq!(port, self.nodes[0].port());
        }
    }

    async fn fails_over(&mut self) {
        self.nodes[0].kill().unwrap();
        let port = self.nodes[1].port().to_string();
        self.until("GET-MASTER-ADDR-BY-NAME m", |text| text.contains(&port)).await;
    }

    /// Forges hellos as a user with all rights on the master, and then lets the master fail.
    async fn withstands_forged_hellos(&mut self) {
        let (port, heard) = impostor().await;
        let (real, real_id) =
            (self.sentinels[0].port(), ask::<String>(&self.sentinels[0], "SENTINEL MYID").await);
        let (replica, false_id) = (self.nodes[1].port(), "a".repeat(40));
        for text in [
            hello(real, &real_id, replica),
            hello(real, &false_id, port),
            hello(port, &real_id, port),
            hello(port, &false_id, port),
        ] {
            self.nodes[0].ask::<u64>(&["PUBLISH", HELLO, &text]).await.unwrap();
        }
        let heard = wait::until("every Sentinel has given the impostor up", LIMIT, async || {
            let heard = heard.lock().unwrap().clone();
            if heard.matches("<closed>").count() >= 3 { Ok(heard) } else { Err(heard) }
        });
        let heard = heard.await.unwrap();
        assert!(heard.contains("CHALLENGE") && !heard.contains("secret"), "{heard}");
        self.keeps_its_master().await;
        self.until_all_are_proven().await;
        for sentinel in &self.sentinels {
            // The election for an automatic set raises the current epoch, but not to the forged one.
            assert_matches!(ask::<(u64, u64)>(sentinel, "SENTINEL EPOCHS m").await, (..900, 0));
            assert_eq!(ask::<Vec<Value>>(sentinel, "SENTINEL SENTINELS m").await.len(), 2);
            let direct =
                ask_as::<u64>(sentinel, "peer", &["PUBLISH", HELLO, &hello(port, &false_id, port)]).await;
            assert_eq!(direct.unwrap_err().code(), Some("NOPROOF"));
        }
        self.fails_over().await;
        for sentinel in &self.sentinels {
            let denials: Vec<Value> = ask(sentinel, "ACL LOG").await;
            assert!(denials.is_empty(), "{denials:?}");
        }
    }
}

fn three_of_ours() -> [PathBuf; 3] {
    std::array::from_fn(|_| ours().sentinel)
}

#[tokio::test]
async fn an_application_can_find_the_master_and_cannot_publish_a_hello() {
    let deployment = Deployment::start(&ours().node, three_of_ours(), &[]).await;
    let text = hello(1, &"a".repeat(40), 1);
    for (server, user) in [(&deployment.nodes[0], "publisher"), (&deployment.sentinels[0], "application")] {
        let refusal = ask_as::<u64>(server, user, &["PUBLISH", HELLO, &text]).await.unwrap_err();
        assert_eq!(refusal.code(), Some("NOPERM"));
    }
    for line in [
        "SENTINEL GET-MASTER-ADDR-BY-NAME m",
        "SENTINEL MASTERS",
        "SENTINEL MASTER m",
        "SENTINEL REPLICAS m",
        "SENTINEL SLAVES m",
        "SENTINEL SENTINELS m",
        "SUBSCRIBE +switch-master",
    ] {
        let words: Vec<&str> = line.split(' ').collect();
        ask_as::<Value>(&deployment.sentinels[0], "application", &words).await.unwrap();
    }
    deployment.keeps_its_master().await;
}

#[tokio::test]
async fn strict_trust_is_turned_on_one_sentinel_at_a_time_and_holds_against_a_user_with_all_rights() {
    let mut deployment = Deployment::start(&ours().node, three_of_ours(), &[]).await;
    for sentinel in &deployment.sentinels {
        ask::<()>(sentinel, &format!("SENTINEL CONFIG SET trust-secret {TRUST_SECRET}")).await;
    }
    deployment.until_all_are_proven().await;
    for sentinel in &deployment.sentinels {
        ask::<()>(sentinel, "SENTINEL CONFIG SET strict-trust yes").await;
        deployment.until("CKQUORUM m", |text| text.contains("OK 3 usable")).await;
    }
    // The Sentinel's file keeps both `trust-secret` and `strict-trust` over a restart.
    deployment.sentinels[1].restart().await.unwrap();
    deployment.until_all_are_proven().await;
    deployment.until("REPLICAS m", |text| text.contains("\"ok\"")).await;
    deployment.withstands_forged_hellos().await;
    let file = std::fs::read_to_string(deployment.sentinels[1].dir().join("server.conf")).unwrap();
    assert_eq!(
        (file.matches("strict-trust yes").count(), file.matches(TRUST_SECRET).count()),
        (1, 1),
        "{file}"
    );
}

mod with_redis_server {
    use super::*;

    #[tokio::test]
    async fn strict_sentinels_find_each_other_and_ignore_forged_hellos() {
        let lines = ["sentinel strict-trust yes", &format!("sentinel trust-secret {TRUST_SECRET}")];
        let node = Binaries::redis().unwrap().node;
        Deployment::start(&node, three_of_ours(), &lines).await.withstands_forged_hellos().await;
    }

    #[tokio::test]
    async fn a_sentinel_with_a_secret_still_works_with_redis_sentinels() {
        let redis = Binaries::redis().unwrap().sentinel;
        let mut deployment =
            Deployment::start(&ours().node, [ours().sentinel, ours().sentinel, redis], &[]).await;
        ask::<()>(&deployment.sentinels[0], &format!("SENTINEL CONFIG SET trust-secret {TRUST_SECRET}"))
            .await;
        deployment.until("SENTINELS m", |text| !text.contains("disconnected")).await;
        deployment.fails_over().await;
    }
}
