//! Redis's everyday workflows on files as a tutorial writes them, where the in-sync set comes and goes by itself.

mod cluster;
mod moving;
mod sentinels;
mod stops;
mod tutorial;

use std::path::{Path, PathBuf};
use std::time::Duration;

use redoubt_harness::binaries::{self, Binaries};
use redoubt_harness::client;
use redoubt_harness::scratch::Scratch;
use redoubt_harness::server::Server;
use redoubt_harness::wait;
use tokio::process::Command;

const LIMIT: Duration = Duration::from_secs(60);

fn ours() -> Binaries {
    Binaries::locate(None, None).unwrap()
}

/// A program that `tests/setup` has put under `target/`.
fn installed(path: &str) -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name(path)
}

fn scratch() -> Scratch {
    Scratch::for_test(env!("CARGO_TARGET_TMPDIR")).unwrap()
}

/// Runs a program, which has to succeed. Returns its output.
async fn run(mut command: Command, words: &str) -> String {
    let output = tokio::time::timeout(LIMIT, command.args(words.split(' ')).kill_on_drop(true).output());
    let output = output.await.expect(words).unwrap();
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success(), "{words}: {said}");
    said
}

async fn ctl(words: &str) -> String {
    run(binaries::ctl_command(&binaries::built("redoubtctl").unwrap(), Path::new("/dev/null")).into(), words)
        .await
}

/// The reply to a command line, or its error. No reply within a second is an error.
async fn say(server: &Server, line: &str) -> String {
    let words = Vec::from_iter(line.split(' '));
    let reply = client::ask::<Option<String>>(server.addr(), Duration::from_secs(1), &words).await;
    reply.map_or_else(|error| error.to_string(), Option::unwrap_or_default)
}

/// Repeats a command until its reply contains `wanted`.
async fn answers(server: &Server, line: &str, wanted: &str) {
    let probe = async || Some(say(server, line).await).filter(|it| !it.contains(wanted)).map_or(Ok(()), Err);
    wait::calmly_until(&format!("{line} on {} gives {wanted}", server.name()), LIMIT, probe).await.unwrap();
}

/// Gives a command once, which has to succeed.
async fn obeys(server: &Server, line: &str) {
    server.ask::<redis::Value>(&Vec::from_iter(line.split(' '))).await.expect(line);
}

/// A field of INFO replication; empty if it is not there.
async fn field(node: &Server, name: &str) -> String {
    node.info("replication").await.ok().and_then(|mut fields| fields.remove(name)).unwrap_or_default()
}

async fn shows(node: &Server, name: &str, value: &str) {
    answers(node, "INFO replication", &format!("\n{name}:{value}\r")).await;
}

/// Whether a node is a master whose replies wait for one replica, and for no change of its set.
async fn is_protected(node: &Server) -> bool {
    let info = say(node, "INFO replication").await;
    info.contains("insync_state:serving")
        && info.contains("insync_replicas:1")
        && !info.contains("insync_wanted")
}

/// Whether `replica` is in the set of `master`.
async fn is_member(replica: &Server, master: &Server) -> bool {
    let copy = field(replica, "insync_copy").await;
    !copy.is_empty() && field(master, "insync_set").await.contains(&copy)
}
