//! The deployment that `init` writes, with a record of the writes that it has acknowledged.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::Duration;

use redis::aio::MultiplexedConnection;
use redis::{FromRedisValue, Pipeline, Value};
use redoubt_harness::compare::results::Mode;
use redoubt_harness::compare::rig::Rig;
use redoubt_harness::scratch::Scratch;
use redoubt_harness::server::Server;
use redoubt_harness::{client, wait};

use crate::{Run, program, run, scratch};

pub type Outcome<T = ()> = Result<T, Box<dyn std::error::Error>>;

pub const LIMIT: Duration = Duration::from_secs(90);
/// Hash tags: one in each of three shards.
pub const TAGS: [&str; 3] = ["{b}", "{c}", "{a}"];
/// The keys of each tag that one step writes. Together they fill about a block.
pub const BATCH: usize = 12;

/// A deployment, and the writes that it has acknowledged. Each write makes a new key, whose name decides its value.
pub struct Site {
    pub rig: Rig,
    pub mode: Mode,
    /// The number of keys of each tag.
    pub written: usize,
    links: HashMap<SocketAddr, MultiplexedConnection>,
    /// The steps of the present round, for the report of a failure.
    pub story: String,
    pub scratch: Scratch,
}

pub fn value_of(key: &str) -> String {
    format!("{key};").repeat(40)
}

pub fn keys_of(tag: &str, numbers: std::ops::Range<usize>) -> Vec<String> {
    numbers.map(|number| format!("{tag}{number:04}")).collect()
}

impl Site {
    pub async fn start(mode: Mode) -> Site {
        let scratch = scratch();
        Site::on(Rig::start(mode, scratch.path()).await.unwrap(), mode, scratch)
    }

    pub fn on(rig: Rig, mode: Mode, scratch: Scratch) -> Site {
        Site { rig, mode, written: 0, links: HashMap::new(), story: String::new(), scratch }
    }

    pub fn running(&self) -> Vec<SocketAddr> {
        self.rig.nodes().iter().filter(|node| node.is_up()).map(Server::addr).collect()
    }

    /// Sends commands to a node, on a connection that is kept, since handshakes would be most of a round's work.
    pub async fn send<T: FromRedisValue>(&mut self, node: SocketAddr, commands: &Pipeline) -> Outcome<T> {
        let mut link = match self.links.remove(&node) {
            Some(link) => link,
            None => client::connect(node, Duration::from_secs(5)).await?,
        };
        let replies = commands.query_async(&mut link).await;
        if !replies.as_ref().is_err_and(|error| error.is_io_error()) {
            self.links.insert(node, link);
        }
        Ok(replies?)
    }

    /// Writes new keys to each shard, and waits until a master has acknowledged them.
    pub async fn write(&mut self) -> Outcome {
        for tag in TAGS {
            let mut sets = redis::pipe();
            for key in keys_of(tag, self.written..self.written + BATCH) {
                sets.set(&key, value_of(&key));
            }
            let offer = async || {
                let mut refusals = Vec::new();
                for node in self.running() {
                    match self.send::<()>(node, &sets).await {
                        Ok(()) => return Ok(()),
                        Err(error) => refusals.push(format!("{node}: {:.90}", error.to_string())),
                    }
                }
                Err(refusals.join("; "))
            };
            wait::calmly_until("a master takes writes", LIMIT, offer).await?;
        }
        self.written += BATCH;
        Ok(())
    }

    /// Reads all keys of a tag from a node. Returns whether it is a master, and the numbers of missing and of wrong
    /// values.
    pub async fn read(&mut self, node: SocketAddr, tag: &str) -> Outcome<(bool, usize, usize)> {
        let (keys, mut commands) = (keys_of(tag, 0..self.written), redis::pipe());
        if self.mode == Mode::Cluster {
            commands.cmd("READONLY").ignore();
        }
        commands.cmd("ROLE").cmd("MGET").arg(&keys).cmd("ROLE");
        let (before, values, after): (Vec<Value>, Vec<Option<Vec<u8>>>, Vec<Value>) =
            self.send(node, &commands).await?;
        let is_master = [before, after].iter().all(|role| role[0] == Value::BulkString(b"master".into()));
        let is_wrong = |(key, value): &(&String, &Option<Vec<u8>>)| {
            value.as_ref().is_some_and(|value| value != value_of(key).as_bytes())
        };
        let missing = values.iter().filter(|value| value.is_none()).count();
        Ok((is_master, missing, keys.iter().zip(&values).filter(is_wrong).count()))
    }

    /// Asks all nodes until each shard's master has answered. No answer may have a wrong value, and no master's may lack one.
    pub async fn check_reads(&mut self) -> Outcome {
        for tag in TAGS {
            let look = async || {
                let mut is_served = false;
                for node in self.running() {
                    match self.read(node, tag).await {
                        Ok((_, _, wrong @ 1..)) => {
                            return Ok(Err(format!("{node} serves {wrong} wrong values")));
                        }
                        Ok((true, lost @ 1.., _)) => {
                            return Ok(Err(format!("{node} has lost {lost} writes")));
                        }
                        Ok((is_master, ..)) => is_served |= is_master,
                        Err(_) => {}
                    }
                }
                if is_served { Ok(Ok(())) } else { Err("none does") }
            };
            wait::calmly_until("a master serves reads", LIMIT, look).await??;
        }
        Ok(())
    }

    /// Waits until every node has all keys of its shard, and no others.
    pub async fn check_copies(&mut self) -> Outcome {
        let tags_of_a_node = if self.mode == Mode::Cluster { 1 } else { TAGS.len() };
        for node in self.running() {
            let has_all = async || {
                let mut complete = 0;
                for tag in TAGS {
                    complete += usize::from(matches!(self.read(node, tag).await, Ok((_, 0, 0))));
                }
                let (keys,): (usize,) = self.send(node, redis::pipe().cmd("DBSIZE")).await?;
                match (complete, keys) == (tags_of_a_node, tags_of_a_node * self.written) {
                    true => Outcome::Ok(()),
                    false => Err(format!("{node} has {keys} keys, and all of {complete} tags").into()),
                }
            };
            wait::calmly_until("all copies agree", LIMIT, has_all).await?;
        }
        Ok(())
    }

    pub async fn ctl(&self, words: &[&str]) -> Run {
        run(program().env("REDOUBTCTL_CONFIG", self.rig.ctl_file()).args(words)).await
    }

    /// Waits until `status` has no findings but those in `allowed`, and returns its report.
    pub async fn healthy(&mut self, allowed: &[&str]) -> Outcome<serde_json::Value> {
        // The lab's questions are cheaper than `status`, which names the trouble better.
        let is_whole = self.rig.whole(LIMIT).await.is_ok();
        let look = async || {
            let status = self.ctl(&["status", "--json"]).await.json();
            let findings = status["findings"].as_array().ok_or_else(|| status.to_string())?;
            match findings.iter().find(|finding| !allowed.iter().any(|name| finding["name"] == *name)) {
                Some(finding) => Err(format!("{}: {}", finding["name"], finding["text"])),
                None => Ok(status),
            }
        };
        Ok(wait::calmly_until("no person is needed", if is_whole { LIMIT } else { LIMIT / 9 }, look).await?)
    }
}
