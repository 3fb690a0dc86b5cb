//! The tutorial's steps on one machine, and the undoing of a mistake. The manual shows what they print.

use std::process::Stdio;

use redoubt_harness::{binaries, wait};
use redoubt_manual::check_output;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;

use crate::site::LIMIT;
use crate::{Run, run, scratch};

const TUTORIAL: &str = "docs/one-machine.md";

/// A second terminal beside `make up`.
struct Desk {
    /// The output of `make up`, which names the commands for the next steps.
    notes: String,
    folder: std::path::PathBuf,
}

impl Desk {
    /// The line of the notes that has these words, from them on.
    fn note(&self, words: &str) -> &str {
        let at = self.notes.find(words).unwrap_or_else(|| panic!("{words} is not in {}", self.notes));
        self.notes[at..].lines().next().unwrap()
    }

    async fn run(&self, commands: &str) -> Run {
        let programs = binaries::built("redoubtctl").unwrap();
        let (programs, config) =
            (programs.parent().unwrap().display(), self.note("export REDOUBTCTL_CONFIG"));
        let mut shell = Command::new("sh");
        shell.arg("-ec").arg(format!("PATH='{programs}':$PATH; {config}; {commands}"));
        run(shell
            .current_dir(&self.folder)
            .env("TMPDIR", &self.folder)
            .env("REDOUBTCTL_PROBE_TIMEOUT", "5000")
            .stdin(Stdio::null()))
        .await
    }

    /// Sends a command to the first node, as the application.
    async fn send(&self, command: &str) -> Run {
        self.run(&format!("{}; {} {command}", self.note("export REDISCLI_AUTH"), self.note("redis-cli -h")))
            .await
    }

    /// Repeats a command until it prints all of `texts`, and returns its output.
    async fn until(&self, command: &str, texts: &[&str]) -> String {
        let attempt = async || match self.run(command).await {
            Run { out, .. } if texts.iter().all(|text| out.contains(text)) => Ok(out),
            other => Err(format!("{other:?}")),
        };
        wait::calmly_until(command, LIMIT, attempt).await.unwrap()
    }
}

#[tokio::test]
async fn with_redis_tools_the_manual_shows_what_a_failover_and_an_undo_print() {
    let scratch = scratch();
    let mut lab = Command::new(binaries::built("redoubt-demo").unwrap());
    lab.args(["up", "--init", "--archive"]).env("TMPDIR", scratch.path());
    let mut lab = lab.stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    let mut lines = BufReader::new(lab.stdout.take().unwrap()).lines();
    let mut desk = Desk { notes: String::new(), folder: scratch.path().into() };
    while !desk.notes.contains("Ctrl-C") {
        desk.notes += &(lines.next_line().await.unwrap().expect("the lab runs") + "\n");
    }
    check_output(TUTORIAL, "up", &desk.notes);
    let status = desk.until("redoubtctl status", &["[OK] No findings", "The archive reaches to"]).await;
    check_output(TUTORIAL, "status", &status);

    desk.send("MSET greeting hello cart:1 apples cart:2 pears").await.ends(0, &["OK"]);
    desk.send("FLUSHALL").await.ends(0, &["OK"]);
    let log = desk.until("redoubtctl archive log FLUSHALL FLUSHDB", &["To undo it"]).await;
    check_output("docs/backups.md", "log", &log);
    let restore = desk.run(&format!("{} --yes", log.lines().last().unwrap())).await;
    check_output("docs/backups.md", "undo", &restore.ends(0, &["Restored 3 keys"]).out);
    desk.send("GET greeting").await.ends(0, &["hello"]);
    whole_restores_print_what_the_manual_shows(&desk).await;

    desk.run(desk.note("kill -9")).await.ends(0, &[]);
    let status =
        desk.until("redoubtctl status", &["Connection refused", "Degraded (member-down)", " in sync "]).await;
    check_output(TUTORIAL, "status after the kill", &status);
    let history = desk.until("redoubtctl history", &["failover", "promotion"]).await;
    check_output(TUTORIAL, "history", &history);
    check_output("docs/monitoring.md", "history", &history);

    desk.run(desk.note("redoubt-demo down").trim_end_matches(['`', '.'])).await.ends(0, &[]);
    lab.wait().await.unwrap();
}

/// Restores the three keys from the archive's newest state, and from a backup.
async fn whole_restores_print_what_the_manual_shows(desk: &Desk) {
    let list = desk.until("redoubtctl archive list", &["# 3 keys"]).await;
    check_output("docs/backups.md", "list", &list);
    let (offered, _) = list.lines().find_map(|line| line.split_once("# 3 keys")).unwrap();
    desk.run("redoubtctl backup backups").await.ends(0, &[]);
    for (name, command) in [("restore a time", offered), ("restore a backup", "redoubtctl restore backups")] {
        desk.send("DEL greeting").await.ends(0, &["1"]);
        let restore = desk.run(&format!("{command} --yes")).await;
        check_output("docs/backups.md", name, &restore.ends(0, &["Restored 3 keys"]).out);
        desk.send("GET greeting").await.ends(0, &["hello"]);
    }
}
