//! `move`: what it carries over, what it refuses, and how it goes on after faults.

mod applications;
mod data;
mod ending;
mod faults;
mod newer;
mod scripts;
mod shapes;
mod silence;
mod status;
mod truth;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use redis::Value;
use redis::aio::MultiplexedConnection;
use redoubt_harness::client::{self, LONG_TIMEOUT};
use redoubt_harness::cluster::{Cluster, Shape};
use redoubt_harness::peers;
use redoubt_harness::scratch::Scratch;
use redoubt_harness::server::{Server, ServerSpec};
use redoubt_harness::wait;
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::net::unix::pipe;
use tokio::process::Child;

use crate::{Run, program, run, scratch};

const LIMIT: Duration = Duration::from_secs(180);
const FOLLOWING: &str = ">>> Following";
const SWITCH: &str = "[OK] The target has every write.";
/// Long enough that a stall of the machine causes no failover.
const FAILURE_TIMEOUT_MS: u64 = 20_000;

/// The content of each key by its database and name, and the code of each library under the database `u32::MAX`.
type Data = BTreeMap<(u32, String), String>;

/// A run of `move` that has not ended.
struct Moving {
    child: Child,
    lines: Lines<BufReader<pipe::Receiver>>,
    said: String,
}

fn command(from: &str, to: &Server, more: &str) -> tokio::process::Command {
    let mut command = asking_command(from, to, more);
    command.arg("--yes");
    command
}

fn asking_command(from: &str, to: &Server, more: &str) -> tokio::process::Command {
    let mut command = program();
    command.args(["move", from, &to.addr().to_string(), "--timeout", "2m"]);
    command.args(more.split_whitespace());
    // These tests are about the data. `applications.rs` has those of the check that this waives.
    if from.contains(':') && !more.contains("--abandon") {
        command.args(["--waive", "all", "--watch", "50ms"]);
    }
    if more.contains("--cut-over") && !more.contains("--hold") {
        command.args(["--hold", "5m"]);
    }
    command
}

/// Runs `move` to its end.
async fn move_to(from: &Server, to: &Server, more: &str) -> Run {
    run(&mut command(&from.addr().to_string(), to, more)).await
}

/// Requires that `verify` finds no difference.
async fn verify(from: &Server, to: &Server) {
    crate::ctl(["verify", &from.addr().to_string(), &to.addr().to_string(), "--strict"]).await.ends(0, &[]);
}

impl Moving {
    fn start(from: &Server, to: &Server, more: &str) -> Moving {
        Moving::spawn(command(&from.addr().to_string(), to, more))
    }

    fn spawn(mut command: tokio::process::Command) -> Moving {
        let (reader, writer) = std::io::pipe().unwrap();
        let child = command.stdout(writer.try_clone().unwrap()).stderr(writer).spawn().unwrap();
        let output = pipe::Receiver::from_owned_fd(reader.into()).unwrap();
        Moving { lines: BufReader::new(output).lines(), child, said: String::new() }
    }

    async fn following(from: &Server, to: &Server, more: &str) -> Moving {
        let mut moving = Moving::start(from, to, more);
        moving.says(&[FOLLOWING]).await;
        moving
    }

    /// Reads on to the next line that has one of these texts.
    async fn says(&mut self, texts: &[&str]) {
        loop {
            let Ok(Ok(Some(line))) = tokio::time::timeout(LIMIT, self.lines.next_line()).await else {
                panic!("the move has not said {texts:?}:\n{}", self.said);
            };
            self.said += &format!("{line}\n");
            if texts.iter().any(|text| line.contains(text)) {
                return;
            }
        }
    }

    /// Requires that the run fails with this text.
    async fn fails(mut self, text: &str) {
        self.says(&[text]).await;
        assert_eq!(self.child.wait().await.unwrap().code(), Some(1), "{}", self.said);
    }

    /// Kills a run that has not ended by itself, and returns all that it has said.
    async fn kill(mut self) -> String {
        self.child.start_kill().unwrap();
        while let Ok(Some(line)) = self.lines.next_line().await {
            self.said += &format!("{line}\n");
        }
        assert_eq!(self.child.wait().await.unwrap().code(), None, "{}", self.said);
        self.said
    }
}

pub fn peer(name: &str) -> PathBuf {
    peers::installed().into_iter().find(|peer| peer.name == name).expect(peers::HINT).program
}

pub async fn alone(scratch: &Scratch, name: &str, program: &Path, lines: &[&str]) -> Server {
    let lines = [&["save \"\"", "repl-diskless-sync-delay 0"], lines].concat();
    ServerSpec::with_file(name, program, &lines).start(scratch).await.unwrap()
}

/// A source and a target that are one redoubt-node each.
async fn pair(scratch: &Scratch) -> (Server, [Server; 1]) {
    let node = crate::node();
    (alone(scratch, "source", &node, &[]).await, [alone(scratch, "target", &node, &[]).await])
}

/// A cluster in which only the first shard has a replica, if any has.
async fn cluster(program: &Path, masters: usize, replicas: usize) -> Cluster {
    let shards = (0..masters).map(|at| vec![program.to_owned(); if at == 0 { 1 + replicas } else { 1 }]);
    let shape = Shape { node_timeout_ms: FAILURE_TIMEOUT_MS, ..Shape::mixed(shards.collect()) };
    Cluster::start(&shape.line("repl-backlog-size 64mb"), scratch()).await.unwrap()
}

/// Sends each of the commands, which `;` separates, to the one of `nodes` that takes it.
pub async fn write(nodes: &[Server], lines: &str) {
    'lines: for line in lines.split(';') {
        let mut errors = Vec::new();
        for node in nodes {
            match node.ask::<Value>(&line.split_whitespace().collect::<Vec<_>>()).await {
                Ok(_) => continue 'lines,
                Err(error) => errors.push(error.to_string()),
            }
        }
        panic!("{line}: {errors:?}");
    }
}

/// Sends commands, which `;` separates, over one connection.
pub async fn send(node: &Server, lines: &str) {
    let mut pipeline = redis::pipe();
    for line in lines.split(';').filter(|line| !line.trim().is_empty()) {
        pipeline.add_command(client::cmd(&line.split_whitespace().collect::<Vec<_>>()));
    }
    pipeline.exec_async(&mut client::connect(node.addr(), LONG_TIMEOUT).await.unwrap()).await.unwrap();
}

async fn masters(nodes: &[Server]) -> Vec<&Server> {
    let mut masters = Vec::new();
    for node in nodes.iter().filter(|node| node.is_up()) {
        if node.info("replication").await.unwrap()["role"] == "master" {
            masters.push(node);
        }
    }
    masters
}

/// The number of snapshots that these nodes have been asked for.
async fn snapshots(nodes: &[Server]) -> u64 {
    let mut count = 0;
    for node in masters(nodes).await {
        count += node.info("stats").await.unwrap()["sync_full"].parse::<u64>().unwrap();
    }
    count
}

/// Waits until the one of `nodes` that serves a command replies `expected`.
async fn until_reply(nodes: &[Server], line: &str, expected: &str) {
    let words: Vec<&str> = line.split(' ').collect();
    let replies = async || {
        let mut seen = Vec::new();
        for node in nodes.iter().filter(|node| node.is_up()) {
            seen.push(node.ask::<Option<String>>(&words).await.map(Option::unwrap_or_default));
        }
        seen.iter().flatten().any(|reply| reply == expected).then_some(()).ok_or(format!("{seen:?}"))
    };
    wait::calmly_until(&format!("{line} replies {expected}"), LIMIT, replies).await.unwrap();
}

async fn ask<T: redis::FromRedisValue>(link: &mut MultiplexedConnection, words: &[&str]) -> T {
    client::cmd(words).query_async(link).await.unwrap_or_else(|error| panic!("{words:?}: {error}"))
}

/// All that a client can read of a key, but for the times of a stream's consumers.
async fn content(link: &mut MultiplexedConnection, key: &str) -> String {
    let kind: String = ask(link, &["TYPE", key]).await;
    let value = match kind.as_str() {
        "string" => String::from_utf8(ask(link, &["GET", key]).await)
            .unwrap_or_else(|it| format!("{:?}", it.as_bytes())),
        "list" => ask::<Vec<String>>(link, &["LRANGE", key, "0", "-1"]).await.join(" "),
        "set" => format!("{:?}", ask::<std::collections::BTreeSet<String>>(link, &["SMEMBERS", key]).await),
        "zset" => {
            format!("{:?}", ask::<Vec<(String, f64)>>(link, &["ZRANGE", key, "0", "-1", "WITHSCORES"]).await)
        }
        "hash" => {
            let pairs: BTreeMap<String, String> = ask(link, &["HGETALL", key]).await;
            let count = pairs.len().to_string();
            let words =
                ["HPEXPIRETIME", key, "FIELDS", &count].into_iter().chain(pairs.keys().map(String::as_str));
            format!("{pairs:?} {:?}", ask::<Vec<i64>>(link, &words.collect::<Vec<_>>()).await)
        }
        _ => {
            let info: BTreeMap<String, Value> = ask(link, &["XINFO", "STREAM", key]).await;
            let ids = ["last-generated-id", "max-deleted-entry-id", "entries-added"].map(|name| &info[name]);
            let mut text = format!("{ids:?} {:?}", ask::<Value>(link, &["XRANGE", key, "-", "+"]).await);
            for group in ask::<Vec<BTreeMap<String, Value>>>(link, &["XINFO", "GROUPS", key]).await {
                let name: String = redis::from_redis_value_ref(&group["name"]).unwrap();
                let pending: Vec<Vec<String>> =
                    ask(link, &["XPENDING", key, &name, "-", "+", "100000"]).await;
                let pending: Vec<_> = pending.iter().map(|entry| [&entry[0], &entry[1], &entry[3]]).collect();
                text +=
                    &format!(" {name} {:?} {:?} {pending:?}", group["last-delivered-id"], group["consumers"]);
            }
            text
        }
    };
    format!("{kind} {} {value}", ask::<i64>(link, &["PEXPIRETIME", key]).await)
}

/// The data of all masters together, read with ordinary commands.
async fn data(nodes: &[Server]) -> Data {
    let mut data = Data::new();
    for node in masters(nodes).await {
        let mut link = client::connect(node.addr(), LONG_TIMEOUT).await.unwrap();
        for db in node.info("keyspace").await.unwrap().keys().filter_map(|name| name.strip_prefix("db")) {
            ask::<()>(&mut link, &["SELECT", db]).await;
            for key in ask::<Vec<String>>(&mut link, &["KEYS", "*"]).await {
                data.insert((db.parse().unwrap(), key.clone()), content(&mut link, &key).await);
            }
        }
        for library in ask::<Vec<BTreeMap<String, Value>>>(&mut link, &["FUNCTION", "LIST", "WITHCODE"]).await
        {
            data.insert(
                (u32::MAX, redis::from_redis_value_ref(&library["library_code"]).unwrap()),
                String::new(),
            );
        }
    }
    data
}

/// Requires equal data, and so also that the move has left no key of its own. Returns the number of keys.
async fn assert_equal(from: &[Server], to: &[Server]) -> usize {
    let (source, target) = tokio::join!(data(from), data(to));
    let start =
        |data: &Data, key| data.get(key).map(|text: &String| text.chars().take(300).collect::<String>());
    for key in source.keys().chain(target.keys()) {
        assert!(
            source.get(key) == target.get(key),
            "{key:?}: {:?} became {:?}",
            start(&source, key),
            start(&target, key)
        );
    }
    source.len()
}
