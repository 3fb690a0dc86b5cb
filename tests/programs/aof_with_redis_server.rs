//! Append-only files go back and forth between our node and redis-server.

use std::path::{Path, PathBuf};
use std::time::Duration;

use redoubt_harness::binaries::Binaries;
use redoubt_harness::process::Process;
use redoubt_harness::scratch::Scratch;
use redoubt_harness::server::{Server, ServerSpec};
use redoubt_harness::{dataset, wait};

const LIMIT: Duration = Duration::from_secs(20);

fn ours() -> PathBuf {
    Binaries::locate(None, None).unwrap().node
}

fn redis() -> PathBuf {
    Binaries::redis().unwrap().node
}

/// Starts a server whose data lie in a folder that other servers use after it.
async fn start(scratch: &Scratch, name: &str, program: &Path, lines: &[&str]) -> Server {
    let data = scratch.subdir("data").unwrap();
    let spec = ServerSpec::with_file(name, program, &["save \"\"", "appendonly yes"]);
    let spec = lines.iter().fold(spec, |spec, line| spec.line(*line));
    spec.line(format!("dir {}", data.display())).start(scratch).await.unwrap()
}

async fn rewrite(server: &Server) {
    let _: String = server.ask(&["BGREWRITEAOF"]).await.unwrap();
    wait::until("the rewrite is done", LIMIT, async || {
        let info = server.info("persistence").await.map_err(|error| error.to_string())?;
        let fields = ["aof_rewrite_in_progress", "aof_rewrite_scheduled"];
        match fields.iter().all(|field| info[*field] == "0") && info["aof_last_bgrewrite_status"] == "ok" {
            true => Ok(()),
            false => Err(format!("{info:?}")),
        }
    })
    .await
    .unwrap();
}

/// Runs servers one after the other on one folder. Each adds writes to what the earlier servers left, and the next has
/// to find all of them.
async fn relay(other: &Path, lines: &[&str]) {
    let scratch = Scratch::for_test(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let mut before = dataset::Contents::new();
    for (turn, program) in [other, &ours(), other, &ours(), other].iter().enumerate() {
        let mut server = start(&scratch, &format!("server-{turn}"), program, lines).await;
        let found = dataset::contents(server.addr()).await.unwrap();
        assert_eq!(dataset::difference(&before, &found), None, "turn {turn}");
        if turn == 0 {
            dataset::fill(server.addr()).await.unwrap();
        }
        dataset::churn(server.addr(), 1_000, turn as u64).await.unwrap();
        if turn > 1 {
            rewrite(&server).await;
            dataset::churn(server.addr(), 1_000, 10 + turn as u64).await.unwrap();
        }
        before = dataset::contents(server.addr()).await.unwrap();
        server.terminate().await.unwrap();
    }
}

#[tokio::test]
async fn files_with_a_snapshot_as_their_base() {
    relay(&redis(), &[]).await;
}

#[tokio::test]
async fn files_of_commands_alone_with_times() {
    relay(&redis(), &["aof-use-rdb-preamble no", "aof-timestamp-enabled yes"]).await;
}

/// Lets `other` load the files that our node has written, and append to them. Our node then loads them again.
async fn append_with(other: &Path) {
    for lines in [&[][..], &["aof-use-rdb-preamble no"]] {
        let scratch = Scratch::for_test(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let mut before = dataset::Contents::new();
        for (turn, program) in [&ours(), other, &ours(), other, &ours()].into_iter().enumerate() {
            let mut server = start(&scratch, &format!("server-{turn}"), program, lines).await;
            let found = dataset::contents(server.addr()).await.unwrap();
            assert_eq!(dataset::difference(&before, &found), None, "{}, turn {turn}", other.display());
            assert!(!server.log().contains("damaged"), "{}", server.log());
            if turn == 0 {
                dataset::fill(server.addr()).await.unwrap();
                rewrite(&server).await;
            }
            dataset::churn(server.addr(), 1_000, turn as u64).await.unwrap();
            before = dataset::contents(server.addr()).await.unwrap();
            server.terminate().await.unwrap();
        }
    }
}

/// A program that `tests/peers` or `tests/released` has put into the target folder.
pub(crate) fn installed(path: &str) -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR")).parent().unwrap().join(path)
}

#[tokio::test]
async fn with_peers_the_newest_servers_append_to_files_with_checksums() {
    append_with(&installed("peers/redis-8.8")).await;
    append_with(&installed("peers/valkey-9.1")).await;
}

#[tokio::test]
#[ignore = "needs the servers of tests/peers --older"]
async fn with_older_peers_redis_7_2_appends_to_files_with_checksums() {
    append_with(&installed("peers/redis-7.2")).await;
}

#[tokio::test]
async fn with_released_programs_take_turns_on_the_same_files() {
    relay(&installed("released/redoubt-node"), &[]).await;
}

#[tokio::test]
async fn redis_check_aof_finds_our_file_whole_and_ours_that_of_redis() {
    let scratch = Scratch::for_test(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let manifest = scratch.path().join("data/appendonlydir/appendonly.aof.manifest").display().to_string();
    let checkers = [
        (
            redoubt_harness::binaries::find_in_path("redis-check-aof").expect("it comes with redis-server"),
            vec![],
        ),
        (ours(), vec!["check-aof".to_owned()]),
    ];
    for (turn, program) in [ours(), redis()].iter().enumerate() {
        let mut server = start(&scratch, &format!("server-{turn}"), program, &[]).await;
        dataset::fill(server.addr()).await.unwrap();
        rewrite(&server).await;
        dataset::churn(server.addr(), 500, 7).await.unwrap();
        server.terminate().await.unwrap();
        for (checker, verb) in &checkers {
            let args = [verb.clone(), vec![manifest.clone()]].concat();
            let ended = Process::run_to_end(checker, &args, scratch.path(), LIMIT).unwrap();
            assert_eq!(ended.code, Some(0), "{}", ended.output);
            assert!(ended.output.contains("All AOF files and manifest are valid"), "{}", ended.output);
        }
    }
}
