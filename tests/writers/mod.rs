//! Client libraries that write until they are told to stop, and then read back what was acknowledged to them.

use std::process::Stdio;
use std::time::Duration;

use redoubt_harness::server::Server;
use tokio::io::AsyncReadExt;
use tokio::process::{Child, Command};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::interpreters;

const LIMIT: Duration = Duration::from_secs(40);

/// A client's final counts.
#[derive(Debug)]
pub struct Outcome {
    /// The number of writes acknowledged to the client.
    pub acknowledged: u64,
    /// The number of acknowledged writes that the client no longer finds.
    pub missing: u64,
    /// Writes that failed.
    pub errors: u64,
}

/// A client that writes numbers to the key `progress`, among others, until it is told to stop.
pub trait Writer {
    async fn stop(self) -> Outcome;
}

/// A client in a process of its own; it stops when its standard input ends.
pub struct Script(Child);

impl Script {
    /// Starts a writer that uses Python's redis package. `target` is a master's name if `servers` are Sentinels, else
    /// `--cluster`.
    pub fn python(target: &str, servers: &[Server]) -> Script {
        Script::start(
            Command::new(interpreters::python()).arg(interpreters::script("python", "failovers.py")),
            target,
            servers,
        )
    }

    /// Like `python`, with ioredis.
    pub fn node_js(target: &str, servers: &[Server]) -> Script {
        let mut command = Command::new("node");
        command.env("NODE_PATH", interpreters::node_modules());
        Script::start(command.arg(interpreters::script("node", "failovers.js")), target, servers)
    }

    fn start(command: &mut Command, target: &str, servers: &[Server]) -> Script {
        command.arg(target).args(servers.iter().map(|server| server.port().to_string()));
        let piped = command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
        Script(piped.spawn().unwrap())
    }
}

impl Writer for Script {
    async fn stop(mut self) -> Outcome {
        drop(self.0.stdin.take());
        let mut said = String::new();
        let ended = async {
            self.0.stdout.take().unwrap().read_to_string(&mut said).await.unwrap();
            self.0.wait().await.unwrap()
        };
        let status = tokio::time::timeout(LIMIT, ended).await.expect("the client ends when it is told to");
        assert!(status.success(), "{status}: {said}");
        let number = |name: &str| {
            let word = said.split_whitespace().find_map(|word| word.strip_prefix(name)?.strip_prefix('='));
            word.and_then(|n| n.parse().ok()).unwrap_or_else(|| panic!("no {name} in: {said}"))
        };
        Outcome { acknowledged: number("acknowledged"), missing: number("missing"), errors: number("errors") }
    }
}

/// A client in this process.
pub struct Task {
    stop: watch::Sender<bool>,
    task: JoinHandle<Outcome>,
}

impl Task {
    /// Runs `write`, which stops when its argument turns true.
    pub fn start<F: Future<Output = Outcome> + Send + 'static>(
        write: impl FnOnce(watch::Receiver<bool>) -> F,
    ) -> Task {
        let (stop, stopped) = watch::channel(false);
        Task { stop, task: tokio::spawn(write(stopped)) }
    }
}

impl Writer for Task {
    async fn stop(self) -> Outcome {
        self.stop.send_replace(true);
        tokio::time::timeout(LIMIT, self.task).await.expect("it ends when it is told to").unwrap()
    }
}
