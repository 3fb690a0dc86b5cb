//! An operator at a shell: types a line for redis-cli or for `redoubt-node cluster`, and reads the output.

use std::process::Stdio;
use std::time::Duration;

use redoubt_harness::cluster::{Cluster, LIMIT, Shape, Topology};
use redoubt_harness::server::Server;
use redoubt_harness::{binaries, client, wait};
use redoubt_wire::slots::key_slot;
use tokio::io::AsyncWriteExt;
use tokio::process::{Child, Command};

/// The timeout for one command line. redis-cli moves thousands of slots one by one.
const RUN_LIMIT: Duration = Duration::from_secs(600);

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Tool {
    /// The tool `redis-cli --cluster`.
    RedisCli,
    /// The tool `redoubt-node cluster`.
    Verbs,
    /// The tool `redoubt-node redis-trib`.
    Trib,
    /// Plain `redis-cli`, without `--cluster`.
    Plain,
}

#[derive(Debug)]
pub struct Said {
    pub ok: bool,
    pub out: String,
    pub err: String,
}

impl Said {
    pub async fn of(child: Child) -> Said {
        let output =
            tokio::time::timeout(RUN_LIMIT, child.wait_with_output()).await.expect("the tool ends").unwrap();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        Said { ok: output.status.success(), out: text(&output.stdout), err: text(&output.stderr) }
    }

    /// Asserts success, and that these texts were printed in this order.
    #[track_caller]
    pub fn has(self, texts: &[&str]) -> Said {
        self.ended(true, texts)
    }

    #[track_caller]
    pub fn fails(self, texts: &[&str]) -> Said {
        self.ended(false, texts)
    }

    pub fn json(&self) -> serde_json::Value {
        serde_json::from_str(&self.out).unwrap()
    }

    #[track_caller]
    fn ended(self, ok: bool, texts: &[&str]) -> Said {
        let all = format!("{}{}", self.out, self.err);
        let shown = all.lines().filter(|line| !line.contains("Moving slot ")).collect::<Vec<_>>().join("\n");
        let rest = texts.iter().try_fold(all.as_str(), |rest, text| Some(rest.split_once(text)?.1));
        assert!(self.ok == ok && rest.is_some(), "wanted success: {ok}, and {texts:?} in:\n{shown}");
        self
    }
}

impl Tool {
    /// Starts the tool with the arguments in `line`, where `@2` stands for the address of node 2 and `:2` for its port.
    pub fn spawn(self, cluster: &Cluster, line: &str) -> Child {
        // The cluster verbs always come from redoubt-node, even if the nodes under test are Redis's.
        let ours = Some(crate::node()).filter(|node| binaries::is_ours(node));
        let ours = ours.unwrap_or_else(|| redoubt_harness::binaries::built("redoubt-node").unwrap());
        let (program, first) = match self {
            Tool::RedisCli => ("redis-cli".into(), "--cluster"),
            Tool::Plain => ("redis-cli".into(), "--no-raw"),
            Tool::Verbs => (ours, "cluster"),
            Tool::Trib => (ours, "redis-trib"),
        };
        let words = line.split(' ').map(|word| match (&word[..1], word[1..].parse::<usize>()) {
            ("@", Ok(node)) => cluster.nodes[node].addr().to_string(),
            (":", Ok(node)) => cluster.nodes[node].port().to_string(),
            _ => word.to_owned(),
        });
        let (mut command, dir) = (Command::new(program), cluster.scratch().path());
        command.arg(first).args(words).current_dir(dir).env("XDG_STATE_HOME", dir).env("TERM", "dumb");
        command.env_remove("REDISCLI_AUTH").env_remove("REDISCLI_CLUSTER_YES").kill_on_drop(true);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    }

    pub async fn run(self, cluster: &Cluster, line: &str) -> Said {
        self.answering(cluster, line, "").await
    }

    pub async fn answering(self, cluster: &Cluster, line: &str, input: &str) -> Said {
        let mut child = self.spawn(cluster, line);
        child.stdin.take().unwrap().write_all(input.as_bytes()).await.unwrap();
        Said::of(child).await
    }

    /// Types a line again and again, until `text` is printed.
    pub async fn until(self, cluster: &Cluster, line: &str, text: &str) {
        let probe = async || {
            let said = self.run(cluster, line).await;
            if said.out.contains(text) { Ok(()) } else { Err(format!("{said:?}")) }
        };
        wait::until(&format!("`{line}` prints {text}"), LIMIT, probe).await.unwrap();
    }
}

/// A cluster shape for tests in which no node fails: a busy machine must not look like a failure.
pub fn calm(masters: usize, replicas: usize) -> Shape {
    Shape { node_timeout_ms: 4000, ..Shape::of(&crate::node(), masters, replicas) }
}

/// Sends a command that must succeed. SAVE waits for a snapshot that the node is making by itself.
pub async fn tell(node: &Server, line: &str) {
    let ask = async || match node.ask(&line.split(' ').collect::<Vec<_>>()).await {
        Err(error) if error.to_string().contains("Background save already in progress") => Err(error),
        answer => Ok(answer),
    };
    wait::until(line, LIMIT, ask).await.unwrap().unwrap()
}

/// Loads a library with one function of the same name, which returns `result`.
pub async fn load_library(node: &Server, name: &str, result: u8) {
    let code =
        format!("#!lua name={name}\nredis.register_function('{name}', function() return {result} end)");
    node.ask(&["FUNCTION", "LOAD", "REPLACE", &code]).await.unwrap()
}

pub async fn logs(node: &Server, text: &str) {
    let probe = async || if node.log().contains(text) { Ok(()) } else { Err(node.log()) };
    wait::until(&format!("{} logs {text}", node.name()), LIMIT, probe).await.unwrap();
}

/// How many slots each node has, as the first node sees it.
pub async fn slot_counts(cluster: &Cluster) -> Vec<usize> {
    let view = Topology::of(&cluster.nodes[0]).await.unwrap();
    cluster.nodes.iter().map(|node| view.at(node.addr()).map_or(0, |member| member.slot_count())).collect()
}

/// Increments 500 counters all over the slots, each at its owner. All counters must then equal `expected`.
pub async fn count_up(cluster: &Cluster, expected: u64) {
    let asked = cluster.nodes.iter().find(|node| node.is_up()).unwrap();
    let view = Topology::of(asked).await.unwrap();
    let mut pipes = std::collections::BTreeMap::<_, redis::Pipeline>::new();
    for key in (0..500).map(|number| format!("n{number}")) {
        // A node that has met nobody does not know its own address.
        let addr = view.owner(key_slot(key.as_bytes())).unwrap().addr.unwrap_or(asked.addr());
        pipes.entry(addr).or_default().incr(key, 1);
    }
    for (addr, pipe) in pipes {
        let values: Vec<u64> =
            pipe.query_async(&mut client::connect(addr, LIMIT).await.unwrap()).await.unwrap();
        assert!(values.iter().all(|value| *value == expected), "{addr}: {values:?}");
    }
}
