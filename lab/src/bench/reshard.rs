//! `bench reshard`: how long half of all slots take to move, idle and under load, and what clients notice.
//!
//! Two masters share the slots. The first holds all keys and gives its slots to the second. A fresh cluster is
//! filled for each measurement. Every program moves the slots in the best way that it has.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use futures_util::{TryStreamExt, stream};
use redoubt_harness::client::{self, LONG_TIMEOUT};
use redoubt_harness::cluster::reshard::Way;
use redoubt_harness::cluster::{Cluster, Shape};
use redoubt_harness::error::{LabError, Result};
use redoubt_harness::history::{Anomaly, History, Op, Outcome, Request, check, ms};
use redoubt_harness::peers::Contestant;
use redoubt_harness::scratch::Scratch;
use redoubt_harness::server::Server;
use redoubt_harness::statistics::median;
use redoubt_harness::traffic::{Profile, Traffic};
use redoubt_wire::slots::key_slot;
use serde::Serialize;

use super::table::{Table, figure};

const FILL_BATCH: usize = 2_000;
const BATCHES_UNDER_WAY: usize = 4;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// How long the load runs before the migration, and after it while the source frees its keys.
const MARGIN: Duration = Duration::from_millis(300);

/// The options of `bench reshard`.
#[derive(Debug, Clone)]
pub struct Options {
    /// The programs to measure; the first is compared with the others.
    pub contestants: Vec<Contestant>,
    /// How many slots move, at most 8,192.
    pub slots: u16,
    /// The number of keys in the slots that move.
    pub keys: usize,
    /// A value's size in bytes.
    pub value_size: usize,
    /// Replicas of each master.
    pub replicas: usize,
    /// The number of rounds of an atomic migration. A key-by-key migration takes so long that it is measured once.
    pub rounds: usize,
    /// The load profile.
    pub profile: Profile,
    /// Keep the servers' directories.
    pub keep: bool,
}

/// The measurement of one slot migration.
#[derive(Debug, Serialize)]
pub struct Move {
    server: String,
    way: Way,
    seconds: f64,
    /// The write pause as the source node reports it, if it reports one.
    own_pause_ms: Option<f64>,
    /// The clients' view of the migration, if it ran under load.
    noticed: Option<Noticed>,
}

/// The effects of a migration on clients.
#[derive(Debug, Serialize)]
struct Noticed {
    /// Requests that were redirected.
    redirected: usize,
    /// Requests that failed or were not answered.
    errors: usize,
    /// Keys with any anomaly.
    not_linearizable: usize,
    lost: usize,
    doubled: usize,
    /// The longest wait of a redirected write. Every write that the source holds back is redirected in the end.
    pause_ms: Option<f64>,
    p99_ms: Option<f64>,
    longest_ms: Option<f64>,
}

/// Measures every program, with progress on stderr.
pub async fn run(options: &Options) -> Result<Vec<Move>> {
    let mut moves: Vec<Move> = Vec::new();
    for contestant in &options.contestants {
        for loaded in [false, true] {
            for _ in 0..options.rounds {
                moves.push(measure(options, contestant, loaded).await?);
                if moves.last().is_some_and(|last| last.way == Way::KeyByKey) {
                    break;
                }
            }
        }
    }
    Ok(moves)
}

/// Measures one slot migration.
async fn measure(options: &Options, contestant: &Contestant, loaded: bool) -> Result<Move> {
    let label = format!("{}, {}", contestant.name, if loaded { "under load" } else { "idle" });
    eprintln!("{label}: starting a cluster with {} keys ...", options.keys);
    // Turn replica migration off, or a master without slots would become a replica and fetch all keys back.
    let shape =
        Shape::of(&contestant.program, 2, options.replicas).line("cluster-allow-replica-migration no");
    let cluster =
        Cluster::start(&Shape { node_timeout_ms: 5_000, ..shape }, Scratch::new(options.keep)?).await?;
    let (source, target) = (&cluster.nodes[0], &cluster.nodes[1]);
    fill(source, options).await.map_err(LabError::redis(format!("filling {}", source.name())))?;
    cluster.synced_replicas(0).await?;
    let way = source.ask(&["CLUSTER", "GETSLOTMIGRATIONS"]).await.map_or(Way::KeyByKey, |()| Way::Atomic);
    let traffic = if loaded { Some(Traffic::start(&cluster, options.profile).await?) } else { None };
    tokio::time::sleep(MARGIN).await;

    let now_us = || traffic.as_ref().map_or(0, Traffic::now_us);
    let (start, from_us) = (Instant::now(), now_us());
    tokio::select! {
        moved = cluster.reshard(0, 1, options.slots.into(), way) => moved?,
        () = show_progress(&label, target) => {}
    }
    let (seconds, during) = (start.elapsed().as_secs_f64(), from_us..now_us());
    eprintln!("{label}: moved in {seconds:.2} s");
    tokio::time::sleep(MARGIN).await;

    let history = match traffic {
        Some(traffic) => Some(traffic.finish(&cluster).await?),
        None => None,
    };
    if let Some(history) = &history
        && let Some(file) = history.keep_in(cluster.scratch())?
    {
        eprintln!("{label}: the history stays in {}", file.display());
    }
    all_arrived(target, options).await?;
    let noticed = history.map(|history| Noticed::of(&history, during));
    Ok(Move {
        server: contestant.name.clone(),
        way,
        seconds,
        own_pause_ms: own_pause_ms(source).await,
        noticed,
    })
}

fn batches(options: &Options) -> impl Iterator<Item = Vec<String>> {
    let keys = (0u64..).map(|number| format!("key:{number}"));
    let mut keys = keys.filter(|key| key_slot(key.as_bytes()) < options.slots).take(options.keys);
    std::iter::repeat_with(move || Vec::from_iter(keys.by_ref().take(FILL_BATCH)))
        .take_while(|batch| !batch.is_empty())
}

async fn fill(node: &Server, options: &Options) -> redis::RedisResult<()> {
    let connection = client::connect(node.addr(), LONG_TIMEOUT).await?;
    // Use random bytes as the value, so that no program gains by compressing.
    let value: Vec<u8> = (0..options.value_size).map(|_| rand::random()).collect();
    let send = |batch: Vec<String>| {
        let (mut connection, mut sets) = (connection.clone(), redis::pipe());
        for key in batch {
            sets.set(key, &value);
        }
        async move { sets.exec_async(&mut connection).await }
    };
    stream::iter(batches(options).map(Ok)).try_for_each_concurrent(BATCHES_UNDER_WAY, send).await
}

/// Checks that the target has all keys: a fast migration that drops keys must not count as a result.
async fn all_arrived(target: &Server, options: &Options) -> Result<()> {
    let of_the_load = target.ask::<Vec<String>>(&["KEYS", "lab:*"]).await?.len();
    match target.ask::<usize>(&["DBSIZE"]).await?.saturating_sub(of_the_load) {
        arrived if arrived == options.keys => Ok(()),
        arrived => {
            Err(LabError::Other(format!("{arrived} of {} keys arrived on {}", options.keys, target.name())))
        }
    }
}

async fn show_progress(label: &str, target: &Server) {
    loop {
        tokio::time::sleep(PROGRESS_INTERVAL).await;
        if let Ok(keys) = target.ask::<u64>(&["DBSIZE"]).await {
            eprintln!("{label}: the target shows {keys} keys");
        }
    }
}

async fn own_pause_ms(source: &Server) -> Option<f64> {
    let tasks: Vec<HashMap<String, redis::Value>> =
        source.ask(&["CLUSTER", "GETSLOTMIGRATIONS"]).await.ok()?;
    redis::from_redis_value_ref(tasks.first()?.get("write_pause_us")?).ok().map(ms)
}

impl Noticed {
    fn of(history: &History, during: std::ops::Range<u64>) -> Noticed {
        let (findings, requests) = (check(history), history.requests.iter());
        let redirected = requests.clone().filter(|request| request.redirected);
        let meanwhile = requests.clone().filter(|request| during.contains(&request.due_us));
        Noticed {
            redirected: redirected.clone().count(),
            errors: requests.clone().filter(|request| request.outcome != Outcome::Ok).count(),
            not_linearizable: findings.not_linearizable.len(),
            lost: findings.count(Anomaly::Lost),
            doubled: findings.count(Anomaly::Doubled),
            pause_ms: redirected
                .filter(|request| request.op == Op::Write)
                .map(|write| write.done_us - write.sent_us)
                .max()
                .map(ms),
            p99_ms: percentile_of(meanwhile.map(Request::latency_ms), 99),
            longest_ms: percentile_of(
                requests.filter(|request| request.due_us >= during.start).map(Request::latency_ms),
                100,
            ),
        }
    }
}

fn percentile_of(values: impl Iterator<Item = f64>, percent: u8) -> Option<f64> {
    let mut sorted: Vec<f64> = values.collect();
    sorted.sort_by(f64::total_cmp);
    redoubt_harness::statistics::percentile(&sorted, percent.into())
}

/// The table of migrations: the median duration in seconds, the worst round's latencies, and the sums of the counts.
pub fn table(moves: &[Move]) -> Table {
    let mut table = Table::new(&[
        "server",
        "way",
        "load",
        "rounds",
        "seconds",
        "x first",
        "own pause",
        "pause",
        "p99",
        "longest",
        "errors",
        "lost",
        "doubled",
        "bad keys",
    ]);
    let series: Vec<&[Move]> =
        moves.chunk_by(|a, b| a.server == b.server && a.noticed.is_some() == b.noticed.is_some()).collect();
    let seconds = |rounds: &[Move]| median(rounds.iter().map(|round| round.seconds));
    for rounds in &series {
        let loaded = rounds[0].noticed.is_some();
        let first =
            series.iter().find(|other| other[0].noticed.is_some() == loaded).and_then(|first| seconds(first));
        let noticed = || rounds.iter().filter_map(|round| round.noticed.as_ref());
        let worst =
            |value: fn(&Noticed) -> Option<f64>| figure(percentile_of(noticed().filter_map(value), 100), 1);
        let sum = |value: fn(&Noticed) -> usize| {
            figure(loaded.then(|| noticed().map(value).sum::<usize>() as f64), 0)
        };
        table.row(vec![
            rounds[0].server.clone(),
            if rounds[0].way == Way::Atomic { "atomic" } else { "redis-cli" }.into(),
            if loaded { "yes" } else { "no" }.into(),
            rounds.len().to_string(),
            figure(seconds(rounds), 2),
            figure(seconds(rounds).zip(first).map(|(own, first)| own / first), 2),
            figure(percentile_of(rounds.iter().filter_map(|round| round.own_pause_ms), 100), 1),
            worst(|noticed| noticed.pause_ms),
            worst(|noticed| noticed.p99_ms),
            worst(|noticed| noticed.longest_ms),
            sum(|noticed| noticed.errors),
            sum(|noticed| noticed.lost),
            sum(|noticed| noticed.doubled),
            sum(|noticed| noticed.not_linearizable),
        ]);
    }
    table
}
