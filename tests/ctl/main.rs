//! `redoubtctl` against real deployments, one module a verb.

#[path = "../interpreters/mod.rs"]
mod interpreters;
#[path = "../repeats/mod.rs"]
mod repeats;

mod archive;
mod backup;
mod check_config;
mod console;
mod disks;
mod failovers;
mod from_redis;
mod hosts;
mod large;
mod monitoring;
mod moving;
mod obey;
mod record;
mod settings;
mod setup;
mod shards;
mod site;
mod size;
mod standby;
mod status;
mod truth;
mod turns;
mod tutorial;
mod unfinished;
mod verify;

mod history;

mod layouts;

mod maintenance;
mod restart;

use std::ffi::OsStr;
use std::path::PathBuf;

use redoubt_harness::binaries::{self, Binaries};
use redoubt_harness::deployment::{Deployment, Shape};
use redoubt_harness::scratch::Scratch;
use redoubt_harness::server::ServerSpec;

/// One run of `redoubtctl` that has ended.
#[derive(Debug)]
struct Run {
    code: i32,
    out: String,
    err: String,
}

impl Run {
    /// Requires this exit code, and each of the texts in the output.
    #[track_caller]
    fn ends(&self, code: i32, texts: &[&str]) -> &Run {
        let says = |text: &&str| self.out.contains(text) || self.err.contains(text);
        assert!(
            self.code == code && texts.iter().all(says),
            "not {code} and {texts:?}: {}\n{}{}",
            self.code,
            self.out,
            self.err
        );
        self
    }

    /// The object that `--json` printed.
    #[track_caller]
    fn json(&self) -> serde_json::Value {
        serde_json::from_str(&self.out).unwrap_or_else(|error| panic!("{error}: {}{}", self.out, self.err))
    }
}

/// The program, with none of this machine's settings, and with patience for members on a busy machine.
fn program() -> tokio::process::Command {
    let command = binaries::ctl_command(&binaries::built("redoubtctl").unwrap(), "/dev/null".as_ref());
    patient(command)
}

fn patient(command: std::process::Command) -> tokio::process::Command {
    let mut command = tokio::process::Command::from(command);
    command.env("REDOUBTCTL_PROBE_TIMEOUT", "5000").kill_on_drop(true);
    command
}

async fn run(command: &mut tokio::process::Command) -> Run {
    command.output().await.unwrap().into()
}

impl From<std::process::Output> for Run {
    fn from(output: std::process::Output) -> Run {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        Run { code: output.status.code().unwrap_or(-1), out: text(&output.stdout), err: text(&output.stderr) }
    }
}

/// Runs `redoubtctl` with these arguments.
async fn ctl(words: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Run {
    run(program().args(words)).await
}

fn node() -> PathBuf {
    Binaries::locate(None, None).unwrap().node
}

fn scratch() -> Scratch {
    Scratch::for_test(env!("CARGO_TARGET_TMPDIR")).unwrap()
}

/// A master, two replicas and three Sentinels on loopback, with further lines in their files.
async fn under_sentinels(node_lines: &[&str], sentinel_lines: &[&str]) -> Deployment {
    let shape = Shape { down_after_ms: 5000, ..Shape::usual(Binaries::locate(None, None).unwrap()) };
    let with = |lines: &[&str], spec| lines.iter().copied().fold(spec, ServerSpec::line);
    Deployment::start_adapted(
        &shape,
        scratch(),
        |_, node| with(node_lines, node),
        |_, one| with(sentinel_lines, one),
    )
    .await
    .unwrap()
}
