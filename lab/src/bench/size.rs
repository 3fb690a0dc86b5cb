//! `bench size`: the work that grows with the data, on the deployment of `redoubtctl init`.
//!
//! All systems run at once with the same files and keys, and take turns. Other systems also load their snapshots straight
//! from the socket, which is their fastest way. A rewrite and a backup run beside a load of a fixed rate, and latencies
//! count from when a request was due.

use std::time::{Duration, Instant};

use redoubt_harness::client::Role;
use redoubt_harness::compare::System;
use redoubt_harness::compare::disks::empty_volume;
use redoubt_harness::compare::filling::{Dataset, LIMIT};
use redoubt_harness::compare::scenario::{Load, Scenario};
use redoubt_harness::error::{LabError, Result};
use redoubt_harness::history::{Outcome, ms};
use redoubt_harness::server::Server;
use redoubt_harness::statistics::{median, percentile};
use redoubt_harness::wait;
use serde::Serialize;

use super::insync::Loaded;
use super::table::{Table, figure};

/// The names of the figures, in the order in which a round measures them. All are in milliseconds.
const FIGURES: [&str; 6] =
    ["full synchronisation", "restart", "rewrite", "p99.9 in a rewrite", "backup", "p99.9 in a backup"];

/// The options of `bench size`.
#[derive(Debug)]
pub struct Options {
    /// The deployment, under Sentinels.
    pub scenario: Scenario,
    /// The first is compared with the best of the others.
    pub systems: Vec<System>,
    /// The numbers of keys.
    pub sizes: Vec<u64>,
    /// The requests a second during a rewrite and a backup.
    pub rate: u64,
    pub rounds: usize,
    /// Whether to keep the servers' directories.
    pub keep: bool,
}

/// One figure of one system in one round.
#[derive(Debug, Serialize)]
pub struct Sample {
    system: String,
    version: String,
    keys: u64,
    round: usize,
    figure: &'static str,
    ms: f64,
}

pub async fn run(options: &Options) -> Result<Vec<Sample>> {
    let mut samples = Vec::new();
    for keys in options.sizes.iter().copied() {
        let mut deployments = Vec::new();
        for system in &options.systems {
            eprintln!("{}: writing {keys} keys", system.name);
            let mut scenario = options.scenario.clone();
            scenario.dataset = Dataset { keys, ..scenario.dataset };
            scenario.load = Load { rate: options.rate, keys: 100_000, timeout_ms: 10_000, ..Load::default() };
            scenario.node_config.extend((!system.is_ours()).then(|| "repl-diskless-load on-empty-db".into()));
            deployments.push((system, Loaded::start(scenario, system, options.keep).await?));
        }
        for round in 1..=options.rounds {
            for (system, deployment) in &mut deployments {
                let figures = deployment.measure_size(keys).await?;
                let told = FIGURES.iter().zip(figures).map(|(figure, ms)| format!("{figure} {ms:.0}"));
                eprintln!("round {round}, {}, in ms: {}", system.name, Vec::from_iter(told).join(", "));
                samples.extend(FIGURES.into_iter().zip(figures).map(|(figure, ms)| Sample {
                    system: system.name.clone(),
                    version: system.version.clone(),
                    keys,
                    round,
                    figure,
                    ms,
                }));
            }
            deployments.rotate_left(1);
        }
    }
    Ok(samples)
}

impl Loaded {
    /// Measures one round, in the order of [`FIGURES`].
    async fn measure_size(&mut self, keys: u64) -> Result<[f64; 6]> {
        let (synchronisation, restart) = (self.synchronise(keys).await?, self.restart(keys).await?);
        let (rewrite, in_rewrite) = self.under_load(Loaded::rewrite).await?;
        let folder = self.stage.ctl_file().with_file_name("backups");
        let (backup, in_backup) = self
            .under_load(async |own| own.ctl(&["backup", &folder.to_string_lossy()]).await.map(drop))
            .await?;
        std::fs::remove_dir_all(&folder).map_err(LabError::file("remove", &folder))?;
        Ok([synchronisation, restart, rewrite, in_rewrite, backup, in_backup])
    }

    pub(super) fn master(&self) -> &Server {
        &self.stage.nodes()[self.stage.masters[0]]
    }

    pub(super) fn replica(&mut self) -> &mut Server {
        let seat = usize::from(self.stage.masters[0] == 0);
        self.stage.servers_mut().nth(seat).expect("a master has a replica").1
    }

    /// The time from when a replica without files knows its master until it has all keys.
    async fn synchronise(&mut self, keys: u64) -> Result<f64> {
        let (master, replica) = (self.master().addr().ip().to_string(), self.replica());
        replica.kill()?;
        empty_volume(replica)?;
        replica.spawn()?;
        let knows_master = async || match replica.info("replication").await?.remove("master_host") {
            Some(host) if host == master => Ok(Instant::now()),
            other => Err(LabError::Other(format!("it follows {other:?}"))),
        };
        let start = wait::until("the replica knows its master", LIMIT, knows_master).await?;
        let has_copied = async || match replica.role().await? {
            Role::Replica { link_up: true, .. } => Ok(start.elapsed()),
            role => Err(LabError::Other(format!("{role:?}"))),
        };
        let time = wait::until("the replica has copied its master", LIMIT, has_copied).await?;
        self.conclude(time, keys).await
    }

    /// The time from the start of a replica's process until it has loaded its files.
    pub(super) async fn restart(&mut self, keys: u64) -> Result<f64> {
        let replica = self.replica();
        replica.terminate().await?;
        let start = Instant::now();
        replica.revive().await?;
        self.conclude(start.elapsed(), keys).await
    }

    /// Lets the deployment come to rest, and checks the replica's keys. Returns `time` in milliseconds.
    async fn conclude(&mut self, time: Duration, keys: u64) -> Result<f64> {
        self.stage.rest().await?;
        match self.replica().ask::<u64>(&["DBSIZE"]).await? {
            found if found >= keys => Ok(time.as_secs_f64() * 1e3),
            found => Err(LabError::Other(format!("{} has {found} of {keys} keys", self.replica().name()))),
        }
    }

    /// The time that `work` takes, and the p99.9 of the requests that are due meanwhile.
    async fn under_load(&mut self, work: impl AsyncFnOnce(&Loaded) -> Result<()>) -> Result<(f64, f64)> {
        let traffic = self.stage.start_load(&self.order)?;
        traffic.advances(self.order.scenario.load.rate / 4).await?;
        let from_us = traffic.now_us();
        work(self).await?;
        let (during, history) = (from_us..traffic.now_us(), traffic.stop().await?);
        let requests = || history.requests.iter().filter(|request| during.contains(&request.due_us));
        if let Some(failed) = requests().find(|request| request.outcome != Outcome::Ok) {
            let error = failed.error.as_deref().unwrap_or_default();
            return Err(LabError::Other(format!("a request to {} has failed: {error}", failed.node)));
        }
        let mut latencies = Vec::from_iter(requests().map(|request| request.latency_ms()));
        latencies.sort_by(f64::total_cmp);
        self.stage.rest().await?;
        Ok((ms(during.end - during.start), percentile(&latencies, 99.9).unwrap_or_default()))
    }

    async fn rewrite(&self) -> Result<()> {
        let master = self.master();
        wait::until("the rewrite begins", LIMIT, async || master.ask::<String>(&["BGREWRITEAOF"]).await)
            .await?;
        let has_ended = async || match master.is_saving().await? {
            true => Err(LabError::Other("it runs".into())),
            false => Ok(()),
        };
        wait::until("the rewrite has ended", LIMIT, has_ended).await
    }

    /// Runs a verb of `redoubtctl` that has to succeed, and returns its output.
    pub(super) async fn ctl(&self, words: &[&str]) -> Result<String> {
        let output = self.stage.ctl(&self.order.system, words).await?;
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).into());
        }
        let said = String::from_utf8_lossy(&output.stderr);
        Err(LabError::Other(format!("`redoubtctl {}` has failed:\n{}", words[0], said.trim())))
    }
}

/// The table of medians over the rounds. The ratio is computed within each round.
pub fn table(options: &Options, samples: &[Sample]) -> Table {
    let names =
        Vec::from_iter(options.systems.iter().map(|system| format!("{} {}", system.name, system.version)));
    let names = Vec::from_iter(names.iter().map(String::as_str));
    let mut table = Table::new(&[&["milliseconds", "keys"], &names[..], &["of the best other"]].concat());
    for (name, keys) in FIGURES.iter().flat_map(|name| options.sizes.iter().map(move |keys| (*name, *keys))) {
        let alike = || samples.iter().filter(|sample| (sample.figure, sample.keys) == (name, keys));
        let of = |system: &System| Vec::from_iter(alike().filter(|sample| sample.system == system.name));
        let ratios = of(&options.systems[0]).into_iter().filter_map(|own| {
            let others = alike().filter(|other| other.round == own.round && other.system != own.system);
            Some(own.ms / others.map(|other| other.ms).reduce(f64::min)?)
        });
        let medians = options.systems.iter().map(|system| median(of(system).iter().map(|sample| sample.ms)));
        let mut row = vec![name.into(), keys.to_string()];
        row.extend(medians.map(|ms| figure(ms, 1)).chain([figure(median(ratios), 2)]));
        table.row(row);
    }
    table
}
