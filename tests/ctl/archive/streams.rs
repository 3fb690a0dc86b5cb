//! A stream ends while the store keeps its archiver waiting, and the next one goes on without a gap.

use std::fs;
use std::path::PathBuf;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use redoubt_harness::server::ServerSpec;
use redoubt_harness::wait;
use tokio::process::Child;

use super::{LIMIT, Vault, files_below, moment, to};

pub async fn eventually(what: &str, holds: impl AsyncFn() -> bool) {
    wait::calmly_until(what, LIMIT, async || holds().await.then_some(()).ok_or("not yet")).await.unwrap();
}

pub async fn stop(archiver: &mut Child, signal: Signal) {
    kill(Pid::from_raw(archiver.id().unwrap() as i32), signal).unwrap();
    tokio::time::timeout(LIMIT, archiver.wait()).await.expect("the archiver stops").unwrap();
}

impl Vault {
    pub async fn logs(&self, text: &str) {
        eventually(text, async || self.log().contains(text)).await;
    }

    fn spool_files(&self) -> impl Iterator<Item = PathBuf> {
        files_below(&self.path(""))
            .into_iter()
            .filter(|file| file.to_string_lossy().contains("/redoubt-stream-"))
    }

    fn spooled_streams(&self) -> usize {
        self.spool_files().filter(|file| file.ends_with("label.json")).count()
    }

    fn spooled_bytes(&self) -> usize {
        self.spool_files().filter_map(|file| Some(file.metadata().ok()?.len() as usize)).sum()
    }

    /// The highest offset that any spool reaches. A spool's files are named by their first offsets.
    fn spooled_up_to(&self) -> Option<u64> {
        let end = |file: PathBuf| {
            Some(file.file_name()?.to_str()?.parse::<u64>().ok()? + file.metadata().ok()?.len())
        };
        self.spool_files().filter_map(end).max()
    }

    /// Waits until so many streams are spooled, and pushes all earlier writes out of a backlog of 1 MB.
    async fn overrun_backlog(&self, streams: usize) {
        eventually("a further stream is spooled", async || self.spooled_streams() >= streams).await;
        for _ in 0..20 {
            let least = self.spooled_bytes() + 100_000;
            self.say(&format!("SET large {}", "x".repeat(100_000))).await;
            eventually("the write is spooled", async || self.spooled_bytes() > least).await;
            moment().await;
        }
    }

    /// Requires that the archive has needed no second snapshot, and that `key` was `kept` at this moment.
    async fn is_unbroken_at(&self, time_ms: u64) {
        self.archived("SET key later").await;
        assert_eq!(files_below(&self.path("store/bases")).len(), 1, "{}", self.log());
        self.ctl(&format!("restore --yes --no-backup {}", to(time_ms))).await.ends(0, &[]);
        assert_eq!(self.get("key").await.unwrap(), "kept");
    }
}

#[tokio::test]
async fn a_base_that_outlasts_its_stream_holds_up_no_write_and_serves_the_next() {
    let vault = Vault::new("").await;
    // While this link leads nowhere, the store takes segments but no base.
    std::os::unix::fs::symlink(vault.path("bases"), vault.path("store/bases")).unwrap();
    let _archiver = vault.archiver();
    let segments = || files_below(&vault.path("store/stream")).len();
    vault.logs("Cannot write to").await;
    eventually("a segment is stored", async || segments() > 0).await;

    vault.say("CLIENT KILL TYPE replica;SET key kept").await;
    vault.logs("The archive continues at").await;
    let (time_ms, earlier) = (moment().await, segments());
    eventually("the next stream is stored", async || segments() > earlier + 1).await;
    fs::create_dir(vault.path("bases")).unwrap();
    vault.has_begun().await;
    vault.is_unbroken_at(time_ms).await;
}

#[tokio::test]
async fn after_a_failover_in_an_outage_the_spool_waits_for_the_former_masters_uploads() {
    tokio::join!(wait_for_former_master(false), wait_for_former_master(true));
}

async fn wait_for_former_master(restarts_archiver: bool) {
    let mut vault = Vault::new("").await;
    let mut former = vault.archiver();
    vault.has_begun().await;
    let follow = format!("replicaof {} {}", vault.node.host(), vault.node.port());
    let lines = ["save \"\"", "repl-stamps yes", "repl-backlog-size 4mb", follow.as_str()];
    let heir = ServerSpec::with_file("heir", &crate::node(), &lines).start(&vault.scratch).await.unwrap();
    heir.follows(&vault.node, LIMIT).await.unwrap();
    vault.archived("SET key early").await;

    // The segments of this write arrive late. It fits into the backlog, but not into the seven eighths that are spooled.
    let large = format!("SET large {}", "x".repeat(3840 << 10));
    let punctual = files_below(&vault.path("store/stream"));
    vault.archived(&large).await;
    former.kill().await.unwrap();
    let mut late = files_below(&vault.path("store/stream"));
    late.retain(|file| !punctual.contains(file));
    vault.unmount();
    let folder = vault.path("");
    let away = |file: &std::path::Path| folder.join(file.file_name().unwrap());
    for file in &late {
        fs::rename(file, away(file)).unwrap();
    }

    heir.catches_up(&vault.node, LIMIT).await.unwrap();
    vault.node.kill().unwrap();
    vault.node = heir;
    vault.configure("");
    vault.say("REPLICAOF NO ONE;SET key kept").await;
    let mut archiver = vault.archiver();
    let readers = async || vault.node.ask::<String>(&["CLIENT", "LIST", "TYPE", "replica"]).await.unwrap();
    eventually("the backlog is spooled", async || !readers().await.is_empty()).await;
    let offset =
        async |name: &str| vault.node.info("replication").await.unwrap()[name].parse::<u64>().unwrap();
    let (time_ms, spooled) = (moment().await, offset("master_repl_offset").await);
    vault.say(&format!("{large};{large};{large}")).await;
    // Segments end at stamps. An archiver that stops before the next one has arrived is further behind than the backlog
    // reaches, and rightly needs a new snapshot.
    let written = offset("master_repl_offset").await;
    eventually("a later stamp is spooled", async || vault.spooled_up_to() > Some(written)).await;
    eventually("the backlog moves on", async || offset("repl_backlog_first_byte_offset").await > spooled)
        .await;

    vault.mount();
    vault.logs("The store works again").await;
    if restarts_archiver {
        stop(&mut archiver, Signal::SIGTERM).await;
    }
    for file in &late {
        fs::rename(away(file), file).unwrap();
    }
    let _archiver = if restarts_archiver { vault.archiver() } else { archiver };
    vault.logs("The archive continues at").await;
    vault.is_unbroken_at(time_ms).await;
}

#[tokio::test]
async fn loaded_scripts_are_restored_from_a_base_and_from_the_stream() {
    let vault = Vault::new("").await;
    let load = async |text| vault.node.ask::<String>(&["SCRIPT", "LOAD", text]).await.unwrap();
    let in_base = load("return 1").await;
    let _archiver = vault.archiver();
    vault.has_begun().await;
    let in_stream = load("return 2").await;
    let time_ms = vault.archived("SET key kept").await;
    vault.say("SCRIPT FLUSH").await;
    vault.is_unbroken_at(time_ms).await;
    let found: Vec<bool> = vault.node.ask(&["SCRIPT", "EXISTS", &in_base, &in_stream]).await.unwrap();
    assert_eq!(found, [true, true]);
}

#[tokio::test]
async fn writes_that_wait_outlast_a_broken_link_and_restarts_of_the_archiver() {
    let vault = Vault::new("").await;
    vault.say("CONFIG SET repl-backlog-size 1mb").await;
    let mut archiver = vault.archiver();
    vault.has_begun().await;
    vault.unmount();
    vault.say("SET key kept").await;
    vault.logs("is mounted").await;
    for (earlier, signal) in [None, Some(Signal::SIGTERM), Some(Signal::SIGKILL)].into_iter().enumerate() {
        match signal {
            None => vault.say("CLIENT KILL TYPE replica").await,
            Some(signal) => {
                stop(&mut archiver, signal).await;
                archiver = vault.archiver();
            }
        }
        vault.overrun_backlog(earlier + 2).await;
    }
    let time_ms = moment().await;
    vault.mount();
    vault.is_unbroken_at(time_ms).await;
    assert_eq!(vault.spooled_streams(), 1);
}

#[tokio::test]
async fn writes_that_wait_outlast_a_restart_of_their_master() {
    let mut vault = Vault::new("").await;
    vault.say("CONFIG SET repl-backlog-size 1mb appendonly yes appendfsync always;CONFIG REWRITE").await;
    let _archiver = vault.archiver();
    vault.has_begun().await;
    vault.unmount();
    vault.say("SET key early").await;
    vault.logs("is mounted").await;
    vault.say("SET key kept").await;
    vault.node.kill().unwrap();
    vault.node.revive().await.unwrap();
    vault.overrun_backlog(2).await;
    let time_ms = moment().await;
    vault.mount();
    vault.is_unbroken_at(time_ms).await;
}

#[tokio::test]
async fn with_released_an_archive_of_the_last_release_goes_on_and_both_tools_read_it() {
    let vault = Vault::new("").await;
    let released = |line: &str| {
        let program = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).with_file_name("released/redoubtctl");
        let mut command = tokio::process::Command::new(program);
        command.env_clear().kill_on_drop(true);
        vault.prepared(command, line)
    };
    fs::remove_dir_all(vault.path("store")).unwrap();
    crate::run(&mut released("archive create")).await.ends(0, &["is created"]);
    let mut former = vault.start(&mut released("archive run"));
    vault.has_begun().await;
    let early_ms = vault.archived("APPEND key old").await;
    stop(&mut former, Signal::SIGTERM).await;
    vault.say("APPEND key -between").await;
    let _archiver = vault.archiver();
    let late_ms = vault.archived("APPEND key -new").await;
    for tool in [&released as &dyn Fn(&str) -> _, &|line| vault.command(line)] {
        for (time_ms, value) in [(early_ms, "old"), (late_ms, "old-between-new")] {
            crate::run(&mut tool(&format!("restore --yes --no-backup {}", to(time_ms)))).await.ends(0, &[]);
            assert_eq!(vault.get("key").await.unwrap(), value);
        }
        crate::run(&mut tool("archive verify")).await.ends(0, &["Read 1 snapshots"]);
    }
}

#[tokio::test]
async fn one_failed_read_of_the_archives_end_causes_no_gap() {
    let vault = Vault::new("").await;
    let mut former = vault.archiver();
    vault.has_begun().await;
    former.kill().await.unwrap();
    vault.say("SET key kept").await;
    let (time_ms, end) = (moment().await, files_below(&vault.path("store/stream")).pop().unwrap());
    fs::rename(&end, vault.path("end")).unwrap();
    std::os::unix::fs::symlink(&end, &end).unwrap();
    let _archiver = vault.archiver();
    vault.logs("Cannot read").await;
    fs::rename(vault.path("end"), &end).unwrap();
    vault.is_unbroken_at(time_ms).await;
}
