//! The archive: `init`'s deployments under a writer, the troubles of a single node's archive, and a real S3 server.

mod deployments;
mod mistakes;
mod s3;
mod streams;
mod surroundings;
mod troubles;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use redoubt_harness::scratch::Scratch;
use redoubt_harness::server::{Server, ServerSpec};
use redoubt_harness::wait;
use serde_json::Value;
use tokio::process::{Child, Command};

pub use self::deployments::follows_the_serving_site;
use crate::site::LIMIT;
use crate::{Run, node, program, run, scratch};

const SECRET: &str = "made-up-secret-of-the-tests-archive";

/// An archive with its file of settings, and a node without replicas.
pub struct Vault {
    node: Server,
    scratch: Scratch,
}

fn now_ms() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64
}

/// The option that names a moment.
fn to(time_ms: u64) -> String {
    format!("--to={}", jiff::Timestamp::from_millisecond(time_ms as i64).unwrap())
}

/// A moment after all writes so far, and a tick before all later ones.
async fn moment() -> u64 {
    let time_ms = now_ms() + 1;
    tokio::time::sleep(Duration::from_millis(20)).await;
    time_ms
}

fn files_below(path: &Path) -> Vec<PathBuf> {
    let Ok(entries) = path.read_dir() else { return Vec::from_iter(path.exists().then(|| path.into())) };
    let mut files = Vec::from_iter(entries.flat_map(|entry| files_below(&entry.unwrap().path())));
    files.sort();
    files
}

impl Vault {
    /// Creates the archive, in a folder unless `lines` name another place.
    async fn new(lines: &str) -> Vault {
        let (scratch, directives) =
            (scratch(), ["save \"\"", "repl-stamps yes", "repl-diskless-sync-delay 0"]);
        let node = ServerSpec::with_file("node", &node(), &directives).start(&scratch).await.unwrap();
        let vault = Vault { node, scratch };
        vault.configure(lines);
        vault.until("archive create", |run| run.code == 0).await;
        vault
    }

    fn path(&self, name: &str) -> PathBuf {
        self.scratch.path().join(name)
    }

    fn configure(&self, lines: &str) {
        let text =
            format!("url \"{}\"\nsecret {SECRET}\ninterval 1s\n{lines}\n", self.path("store").display());
        fs::write(self.path("new.conf"), text).unwrap();
        fs::rename(self.path("new.conf"), self.path("archive.conf")).unwrap();
        fs::write(self.path("new.conf"), format!("address {}\n", self.node.addr())).unwrap();
        fs::rename(self.path("new.conf"), self.path("redoubtctl.conf")).unwrap();
    }

    fn command(&self, line: &str) -> Command {
        self.prepared(program(), line)
    }

    /// Gives a `redoubtctl` its arguments, and this archive's files.
    fn prepared(&self, mut command: Command, line: &str) -> Command {
        command
            .current_dir(self.scratch.path())
            .env("REDOUBTCTL_CONFIG", "redoubtctl.conf")
            .env("TMPDIR", self.scratch.path())
            .args(line.split(' '));
        command
    }

    async fn ctl(&self, line: &str) -> Run {
        run(&mut self.command(line)).await
    }

    /// Starts an archiver, which is killed when it is dropped.
    fn start(&self, command: &mut Command) -> Child {
        let log = || fs::File::options().create(true).append(true).open(self.path("archivers.log")).unwrap();
        command.stdout(log()).stderr(log()).spawn().unwrap()
    }

    /// Makes the folder look like one whose mount is gone: it has neither a marker nor snapshots.
    fn unmount(&self) {
        for name in ["bases", "redoubt-archive"] {
            fs::rename(self.path("store").join(name), self.path(name)).unwrap();
        }
    }

    fn mount(&self) {
        for name in ["bases", "redoubt-archive"] {
            fs::rename(self.path(name), self.path("store").join(name)).unwrap();
        }
    }

    fn log(&self) -> String {
        fs::read_to_string(self.path("archivers.log")).unwrap()
    }

    fn archiver(&self) -> Child {
        self.start(&mut self.command("archive run"))
    }

    async fn until(&self, line: &str, holds: impl Fn(&Run) -> bool) -> Run {
        until(&mut self.command(line), holds).await
    }

    /// Waits until all shards can be restored up to this moment, and returns the result of `archive list`.
    async fn reaches(&self, time_ms: u64) -> Value {
        let reaches = |end: &Value| end["time_ms"].as_u64() >= Some(time_ms);
        self.until("archive list --json", |run| {
            run.code == 0 && run.json()["ends"].as_array().unwrap().iter().any(reaches)
        })
        .await
        .json()
    }

    async fn finds(&self, texts: &[&str]) {
        self.until("status --json", |run| texts.iter().all(|text| run.out.contains(text))).await.ends(0, &[]);
    }

    /// Sends commands, with semicolons between them, to the node on one connection.
    async fn say(&self, lines: &str) {
        let mut link = redoubt_harness::client::connect(self.node.addr(), LIMIT).await.unwrap();
        for line in lines.split(';') {
            redoubt_harness::client::cmd(&Vec::from_iter(line.split(' ')))
                .exec_async(&mut link)
                .await
                .unwrap();
        }
    }

    /// Runs commands on the node, and returns a moment after them once the archive has it.
    async fn archived(&self, lines: &str) -> u64 {
        self.say(lines).await;
        let time_ms = moment().await;
        self.say("INCR ticks").await;
        self.reaches(time_ms).await;
        time_ms
    }

    /// Waits until an archiver has stored its first snapshot of the node.
    async fn has_begun(&self) {
        self.until("status", |run| run.out.contains("The archive reaches to")).await;
    }

    async fn get(&self, key: &str) -> Option<String> {
        self.node.ask(&["GET", key]).await.unwrap()
    }

    /// Requires that neither the archivers' log nor a folder's objects show one of these.
    fn hides(&self, texts: &[&str]) {
        for file in files_below(&self.path("store")).into_iter().chain([self.path("archivers.log")]) {
            let content = String::from_utf8_lossy(&fs::read(&file).unwrap_or_default()).into_owned();
            assert!(!texts.iter().any(|text| content.contains(text)), "{}", file.display());
        }
    }
}

/// Repeats a command until its result meets a condition.
async fn until(command: &mut Command, holds: impl Fn(&Run) -> bool) -> Run {
    let attempt = async || {
        let run = run(command).await;
        if holds(&run) {
            return Ok(run);
        }
        tokio::time::sleep(Duration::from_millis(400)).await;
        Err(format!("{:?}: {}{}", command.as_std().get_args(), run.out, run.err))
    };
    wait::calmly_until("the command has its result", LIMIT, attempt).await.unwrap()
}
