//! The trials of `bench standby`, which a [`child`](crate::bench::child) runs on its deployment.

use std::ops::Range;
use std::time::{Duration, Instant, UNIX_EPOCH};

use redoubt_harness::compare::disks::empty_volume_except;
use redoubt_harness::compare::filling::LIMIT;
use redoubt_harness::compare::round::Order;
use redoubt_harness::compare::scenario::SITES;
use redoubt_harness::error::{LabError, Result};
use redoubt_harness::history::{History, Outcome, gaps, ms};
use redoubt_harness::scratch::Scratch;
use redoubt_harness::statistics::percentile;
use redoubt_harness::traffic::Traffic;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::bench::child::receive;
use crate::bench::loaded::Loaded;

/// The hidden subcommand that runs one of the deployments.
pub const VERB: &str = "run-standby";
/// The bandwidth of a slow line. The load needs more.
const SLOW_KBIT: u64 = 128;
const LAG_INTERVAL: Duration = Duration::from_millis(170);

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) enum Trial {
    Calm,
    SlowLine,
    CutLine,
    FullSynchronisation,
    Failover,
    Switch,
    Takeover,
}

impl Trial {
    pub const ALL: [Trial; 7] = {
        use Trial::*;
        [Calm, SlowLine, CutLine, FullSynchronisation, Failover, Switch, Takeover]
    };

    pub fn name(self) -> &'static str {
        match self {
            Trial::Calm => "with a standby",
            Trial::SlowLine => "slow line",
            Trial::CutLine => "cut line",
            Trial::FullSynchronisation => "full synchronisation",
            Trial::Failover => "failover",
            Trial::Switch => "switch",
            Trial::Takeover => "takeover",
        }
    }

    /// Whether the trial measures the latency while the line is in some state.
    pub fn is_of_line(self) -> bool {
        !matches!(self, Trial::Failover | Trial::Switch | Trial::Takeover)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Figure {
    P50,
    P99,
    Failed,
    Lag,
    Outage,
    Command,
    Lost,
    FullSynchronisations,
}

impl Figure {
    pub const ALL: [Figure; 8] = {
        use Figure::*;
        [P50, P99, Failed, Lag, Outage, Command, Lost, FullSynchronisations]
    };

    pub fn name(self) -> &'static str {
        match self {
            Figure::P50 => "p50 ms",
            Figure::P99 => "p99 ms",
            Figure::Failed => "failed requests",
            Figure::Lag => "longest lag ms",
            Figure::Outage => "ms without writes",
            Figure::Command => "ms of the command",
            Figure::Lost => "lost writes",
            Figure::FullSynchronisations => "full synchronisations",
        }
    }
}

type Figures = Vec<(Figure, f64)>;

/// Runs the child, with its deployment in the working directory.
pub async fn serve() -> Result<()> {
    let Some((order, duration)) = receive::<(Order, Duration)>().await? else { return Ok(()) };
    let folder = std::env::current_dir().map_err(LabError::io("cannot find the deployment's folder"))?;
    let mut deployment = Loaded::start_in(order, Scratch::at(&folder)).await?;
    println!("{}", json!(()));
    while let Some(trial) = receive().await? {
        println!("{}", json!(deployment.try_standby(trial, duration).await?));
    }
    Ok(())
}

impl Loaded {
    async fn try_standby(&mut self, trial: Trial, duration: Duration) -> Result<Figures> {
        let (traffic, copies_before) =
            (self.stage.start_load(&self.order)?, self.full_synchronisations().await?);
        traffic.advances(self.order.scenario.load.rate / 2).await?;
        let (from_us, serving) = (traffic.now_us(), self.site_of(self.stage.masters[0]));
        let mut figures = match trial {
            Trial::Failover => self.lose_master(&traffic).await?,
            Trial::Switch => {
                vec![(Figure::Command, self.timed(&["switch-site", "--yes", SITES[1 - serving]]).await?)]
            }
            Trial::Takeover => self.lose_site(&traffic, serving).await?,
            _ => self.strain_line(trial, 1 - serving, duration).await?,
        };
        let during = from_us..traffic.now_us();
        traffic.flows().await?;
        let mut history = traffic.stop().await?;
        self.mend().await?;
        traffic.read_finals(&mut history, &self.stage.master_addrs()).await?;
        if trial.is_of_line() {
            figures.extend(latencies(&history, during));
        } else if trial != Trial::Takeover {
            let waits = gaps(history.requests.iter()).into_iter().map(|gap| gap.period.length_ms());
            figures.push((Figure::Outage, waits.fold(0.0, f64::max)));
        }
        if !trial.is_of_line() {
            figures
                .push((Figure::Lost, lost_at_the_end(&history, from_us, trial == Trial::Takeover)? as f64));
        }
        // A node that was restarted counts from zero.
        let copies = self.full_synchronisations().await?.into_iter().zip(copies_before);
        let copies =
            copies.map(|((now, run), (before, former))| now - if run == former { before } else { 0 });
        figures.push((Figure::FullSynchronisations, copies.sum::<u64>() as f64));
        Ok(figures)
    }

    fn site_of(&self, seat: usize) -> usize {
        self.order.scenario.zone_of(self.order.mode, self.stage.host_of(seat)).unwrap_or(0)
    }

    fn seats_at(&self, site: usize) -> Vec<usize> {
        (0..self.stage.seat_count()).filter(|seat| self.site_of(*seat) == site).collect()
    }

    fn cut_off(&self, seats: &[usize]) -> Result<()> {
        self.stage
            .hosts
            .net()?
            .partition(&[&Vec::from_iter(seats.iter().map(|seat| self.stage.host_of(*seat)))])
    }

    /// Lets the hosts of these seats fall silent, and kills their servers.
    fn switch_off(&mut self, seats: &[usize]) -> Result<()> {
        self.cut_off(seats)?;
        self.stage
            .servers_mut()
            .filter(|(seat, _)| seats.contains(seat))
            .try_for_each(|(_, server)| server.kill())
    }

    /// Undoes all faults, and waits until the deployment is at rest.
    async fn mend(&mut self) -> Result<()> {
        let net = self.stage.hosts.net()?;
        net.limit_lines(self.order.scenario.line.and_then(|line| line.kbit));
        net.heal()?;
        self.stage
            .servers_mut()
            .filter(|(_, server)| !server.is_up())
            .try_for_each(|(_, server)| server.spawn())?;
        self.stage.whole(LIMIT).await?;
        self.stage.rest().await
    }

    /// The number of full synchronisations that each node has served, and its run id.
    async fn full_synchronisations(&self) -> Result<Vec<(u64, String)>> {
        let mut counts = Vec::new();
        for node in self.stage.nodes() {
            let mut info = node.info("default").await?;
            counts.push((info["sync_full"].parse().unwrap_or(0), info.remove("run_id").unwrap_or_default()));
        }
        Ok(counts)
    }

    /// The milliseconds that a verb of `redoubtctl` takes.
    async fn timed(&self, words: &[&str]) -> Result<f64> {
        let start = Instant::now();
        self.ctl(words).await.map(|_| start.elapsed().as_secs_f64() * 1e3)
    }

    async fn strain_line(&mut self, trial: Trial, standby: usize, duration: Duration) -> Result<Figures> {
        let (seats, mut lags) = (self.seats_at(standby), Vec::new());
        match trial {
            Trial::SlowLine => self.stage.hosts.net()?.limit_lines(Some(SLOW_KBIT)),
            Trial::CutLine => self.cut_off(&seats)?,
            Trial::FullSynchronisation => {
                let node = &mut self.stage.nodes_mut()[seats[0]];
                node.kill()?;
                empty_volume_except(node, |name| name.starts_with("nodes.conf"))?;
                node.spawn()?;
            }
            _ => {}
        }
        let (start, mut turns) = (Instant::now(), seats.iter().cycle());
        while start.elapsed() < duration {
            tokio::time::sleep(LAG_INTERVAL).await;
            if let Some(seat) = turns.next().filter(|_| trial == Trial::Calm) {
                let info = self.stage.nodes()[*seat].info("replication").await?;
                let time_ms = info.get("master_data_time_ms").and_then(|word| word.parse().ok());
                let time = UNIX_EPOCH + Duration::from_millis(time_ms.unwrap_or(0));
                lags.push(time.elapsed().unwrap_or_default().as_secs_f64() * 1e3);
            }
        }
        Ok(Vec::from_iter(lags.into_iter().reduce(f64::max).map(|ms| (Figure::Lag, ms))))
    }

    async fn lose_master(&mut self, traffic: &Traffic) -> Result<Figures> {
        self.switch_off(&self.stage.seats_on(&[self.stage.host_of(self.stage.masters[0])]))?;
        traffic.flows().await?;
        // A host that returns sooner gets more time before its next failover.
        tokio::time::sleep(Duration::from_millis(self.order.scenario.down_after_ms)).await;
        Ok(Vec::new())
    }

    /// The time without writes counts from the command, which comes when the standby has noticed the loss.
    async fn lose_site(&mut self, traffic: &Traffic, serving: usize) -> Result<Figures> {
        self.switch_off(&self.seats_at(serving))?;
        tokio::time::sleep(Duration::from_millis(2 * self.order.scenario.down_after_ms)).await;
        let from_us = traffic.now_us();
        let service = async { traffic.flows().await.map(|()| ms(traffic.now_us() - from_us)) };
        let (command, outage) = tokio::try_join!(self.timed(&["recover", "--yes"]), service)?;
        Ok(vec![(Figure::Outage, outage), (Figure::Command, command)])
    }
}

/// The figures of the requests that were due in a period.
fn latencies(history: &History, during: Range<u64>) -> Figures {
    let requests = history.requests.iter().filter(|request| during.contains(&request.due_us));
    let mut times = Vec::from_iter(requests.clone().map(|request| request.latency_ms()));
    times.sort_by(f64::total_cmp);
    let [p50, p99] = [50.0, 99.0].map(|percent| percentile(&times, percent).unwrap_or_default());
    let failed = requests.filter(|request| request.outcome != Outcome::Ok).count();
    vec![(Figure::P50, p50), (Figure::P99, p99), (Figure::Failed, failed as f64)]
}

/// The number of acknowledged writes that are lost. Fails unless a master lost only its last ones, in a takeover.
fn lost_at_the_end(history: &History, fault_us: u64, is_takeover: bool) -> Result<usize> {
    let kept = history.kept();
    let writes = history.requests.iter().filter(|request| request.is_acknowledged());
    let (stayed, lost): (Vec<_>, Vec<_>) = writes.partition(|write| kept.contains(&(write.key, write.value)));
    let is_hole = |write: &&&redoubt_harness::history::Request| {
        !is_takeover || stayed.iter().any(|later| later.node == write.node && later.sent_us > write.done_us)
    };
    match lost.iter().find(is_hole) {
        Some(write) => Err(LabError::Other(format!(
            "{} has lost a write that it acknowledged {:.0} ms after the trial began",
            write.node,
            ms(write.done_us) - ms(fault_us)
        ))),
        None => Ok(lost.len()),
    }
}
