//! One round, in a process of its own: a fresh deployment, its cost, load and faults, recovery, the check.
//!
//! The process reads its `Order` from its folder, prints its steps, and leaves what it `Measured` there. What the
//! system does wrong goes into the figures. An error means that the lab could not measure.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use super::events::{Logs, phases};
use super::faults::{Done, Injector, Step};
use super::passes::{Pass, Records};
use super::redundancy::Redundancy;
use super::results::{ClientFigures, Counts, Mode, Outage, Point, Replayed, Round};
use super::scenario::{Clients, Scenario, spelled};
use super::schedule::Action;
use super::stage::Stage;
use super::virtual_address::Watch;
use super::workload::{self, Workload};
use super::{System, cost};
use crate::binaries::find_in_path;
use crate::error::{LabError, Result};
use crate::fault::ShortTimeouts;
use crate::history::{
    Anomaly, Findings, Gap, History, Outcome, Period, Request, check, covered_ms, gaps, longest_pause_ms, ms,
};
use crate::json::{read_json, write_compact};
use crate::scratch::Scratch;
use crate::tls::Tls;
use crate::traffic::Traffic;

/// The hidden subcommand that runs a round.
pub const VERB: &str = "run-round";
pub(super) const ORDER_FILE: &str = "order.json";
pub(super) const WORKLOAD_FILE: &str = "workload.json";
pub(super) const MEASURED_FILE: &str = "measured.json";
const LONGEST_STATUS_PAUSE: Duration = Duration::from_secs(2);

/// All parameters of a round.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Order {
    pub scenario: Scenario,
    pub system: System,
    pub mode: Mode,
    pub seed: u64,
    pub netns: bool,
    pub tls: bool,
    /// The round's folder, within the run's folder.
    pub folder: String,
    /// The recording that is replayed beside the load. It is large, so it has a file of its own, which the round removes.
    #[serde(skip)]
    pub workload: Option<Arc<Workload>>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Measured {
    pub round: Round,
    /// How many requests ended with each error.
    pub errors: BTreeMap<String, usize>,
    pub passes: Vec<Pass>,
    pub short_timeouts: ShortTimeouts,
}

impl Order {
    /// A round that this process runs itself, on the loopback.
    pub fn here(scenario: Scenario, system: System, mode: Mode) -> Order {
        let seed = rand::random::<u32>().into();
        Order {
            scenario,
            system,
            mode,
            seed,
            netns: false,
            tls: false,
            folder: String::new(),
            workload: None,
        }
    }

    pub fn has_hosts(&self) -> bool {
        self.netns || self.scenario.needs_hosts()
    }

    /// The group of each client.
    pub fn groups(&self) -> Vec<Clients> {
        self.scenario.clients(self.mode).iter().flat_map(|clients| vec![*clients; clients.count]).collect()
    }
}

/// Runs the round whose folder is the working directory.
pub async fn run() -> Result<()> {
    let folder = std::env::current_dir().map_err(LabError::io("cannot find the round's folder"))?;
    let (mut order, recording): (Order, _) =
        (read_json(&folder.join(ORDER_FILE))?, folder.join(WORKLOAD_FILE));
    if recording.exists() {
        order.workload = Some(Arc::new(read_json(&recording)?));
        std::fs::remove_file(&recording).map_err(LabError::file("remove", &recording))?;
    }
    if order.tls {
        Tls::issue(&folder)?.require();
    }
    let measured = measure(&order, &folder).await;
    if order.workload.is_some() {
        workload::remove_data(&folder)?;
    }
    write_compact(&folder.join(MEASURED_FILE), &measured?)
}

async fn measure(order: &Order, folder: &Path) -> Result<Measured> {
    let scenario = &order.scenario;
    println!("starting {}", scenario.deployment(order.mode));
    let mut stage = Stage::start(order, folder).await?;
    let mut cost = None;
    if scenario.idle_ms > 0 && find_in_path("ss").is_some() {
        println!("measuring the cost at idle");
        cost = Some(cost::measure(&stage, Duration::from_millis(scenario.idle_ms)).await?);
    }
    let replay = match &order.workload {
        Some(workload) => Some(workload.prepare(order, &mut stage).await?),
        None => None,
    };
    println!("load");
    let traffic = stage.start_load(order)?;
    let replaying = async {
        let Some((replay, before)) = &replay else { return Ok(None) };
        Ok(Some(Replayed { counts: replay.beside(&traffic).await?, ..*before }))
    };
    let ((mut measured, history), replayed) =
        tokio::try_join!(conduct(order, &mut stage, &traffic, &|step| println!("{step}")), replaying)?;
    measured.round.replayed = replayed;
    history.keep_in(&Scratch::at(folder))?;
    measured.round.cost = cost;
    Ok(measured)
}

/// Takes a deployment under load through the scenario's faults, waits until it has recovered, and ends the load.
pub(crate) async fn conduct(
    order: &Order,
    stage: &mut Stage,
    traffic: &Traffic,
    say: &dyn Fn(Step<'_>),
) -> Result<(Measured, History)> {
    let (scenario, mut round) = (&order.scenario, Round { seed: order.seed, ..Round::default() });
    let (mut logs, start) = (Logs::of(stage).await, Instant::now() - Duration::from_micros(traffic.now_us()));
    let (redundancy, written_before) = (Redundancy::watch(stage, start)?, cost::written_bytes(stage));
    let short_timeouts = stage.short_timeouts().await;
    let slots = if scenario.has(Action::Reshard) { Some(stage.slots().await) } else { None };
    let awaits_service = scenario.faults.iter().any(|fault| fault.until_served);
    // Only the figures of such passes name the holders of the address. Other rounds are spared the probes.
    let watch = (awaits_service && scenario.has_virtual_address(order.mode))
        .then(|| Watch::start(&stage.hosts))
        .transpose()?;
    let mut queue = stage.start_queue(order, traffic);
    let Done { regions, passes, mut troubles, late_us, resumed_us } =
        Injector::new(order, stage, traffic, &mut logs, &redundancy, say).run().await?;

    say(Step::Note("waiting until the deployment is healthy"));
    let (limit, groups) = (Duration::from_millis(scenario.recovery_ms), order.groups());
    if awaits_service {
        // Such a pass has no time of its own for the return of its victims, so the load goes on meanwhile.
        troubles.extend(stage.whole(limit).await.err().map(|error| error.to_string()));
    }
    let healed = Instant::now();
    let flows = traffic.flows_within(limit, |client| !groups[client].cut_off).await;
    round.duration_ms = ms(traffic.now_us());
    let mut history = traffic.stop().await?;
    let whole = stage.whole(limit.saturating_sub(healed.elapsed()).max(Duration::from_secs(1))).await;
    let alone = redundancy.periods(ms(traffic.now_us()));
    round.alone_ms = Some(alone.iter().fold(0.0, |sum, period| sum + period.end - period.start));
    round.written_bytes =
        cost::written_bytes(stage).zip(written_before).map(|(now, then)| now.saturating_sub(then));
    if scenario.init && order.system.is_ours() {
        round.status_findings = Some(status_findings(stage, &order.system).await?);
    }
    if whole.is_err() && order.mode == Mode::Cluster {
        for node in stage.nodes() {
            // Ignore an error: if CONFIG SET fails, reading the keys back fails too, and that is reported.
            let _ = node.ask::<()>(&["CONFIG", "SET", "cluster-allow-reads-when-down", "yes"]).await;
        }
    }
    let read = traffic.read_finals(&mut history, &stage.master_addrs()).await;
    round.unchecked = read.is_err();
    if let Some(queue) = &mut queue {
        queue.stop().await?;
        round.jobs = queue.count(&stage.master_addrs()).await.ok();
        round.unchecked |= round.jobs.is_none();
    }
    if let Some(before) = slots {
        round.slots_moved = stage.slots_moved(&before).await;
    }
    troubles.extend([flows, whole, read].into_iter().filter_map(|outcome| Some(outcome.err()?.to_string())));
    troubles.iter().for_each(|trouble| say(Step::Note(&format!("not recovered: {trouble}"))));
    history.requests.sort_by_key(|request| request.due_us);

    let delays = history.requests.iter().map(|request| request.sent_us.saturating_sub(request.due_us));
    round.lab_late_ms = ms(delays.fold(late_us, u64::max));
    round.not_recovered = troubles.into_iter().next();
    (round.faults, round.events) = (regions, logs.events(stage, traffic));
    // Leave out the clients that are cut off: a master behind a partition may acknowledge their writes, which ends no
    // outage for the other clients.
    let waits =
        waits_of(history.requests.iter().filter(|request| !groups[request.client].cut_off), &resumed_us);
    round.longest_pause_ms = Some(longest_pause_ms(&history.requests, 0..u64::MAX));
    round.clients = by_kind(&history, &resumed_us, &groups);
    let errors = add_figures(&mut round, &history, &waits, stage);
    let records = Records {
        round: &round,
        history: &history,
        waits: &waits,
        alone: &alone,
        sentinels: stage.sentinels().iter().map(|sentinel| sentinel.name()).collect(),
        last_master: stage.masters[0],
        watch: watch.as_ref().map(|watch| (watch, start)),
    };
    Ok((Measured { passes: records.passes(&passes), round, errors, short_timeouts }, history))
}

/// The findings of `redoubtctl status --strict` that do not pass by themselves within a few seconds.
async fn status_findings(stage: &Stage, system: &System) -> Result<Vec<String>> {
    let mut pause = Duration::from_millis(250);
    loop {
        let output = stage.ctl(system, &["status", "--strict", "--json"]).await?;
        let report = serde_json::from_slice::<serde_json::Value>(&output.stdout).unwrap_or_default();
        let names =
            report["findings"].as_array().into_iter().flatten().filter_map(|found| found["name"].as_str());
        match Vec::from_iter(names.map(String::from)) {
            _ if output.status.success() => return Ok(Vec::new()),
            _ if pause <= LONGEST_STATUS_PAUSE => tokio::time::sleep(pause).await,
            names if names.is_empty() => {
                return Ok(vec![String::from_utf8_lossy(&output.stderr).trim().into()]);
            }
            names => return Ok(names),
        }
        pause *= 2;
    }
}

/// Fills in the figures that are computed from the history. Returns how many requests ended with each error.
fn add_figures(
    round: &mut Round,
    history: &History,
    waits: &[Gap],
    stage: &Stage,
) -> BTreeMap<String, usize> {
    round.ranges = stage.masters.len();
    round.findings = counts(&check(history), round.unchecked);
    round.outages = waits.iter().filter(|gap| gap.is_outage()).map(outage).collect();
    round.outage = longest(waits.iter());
    // A cluster that lacks a master refuses all keys, so the longest outage need not be that of the shard that failed over.
    round.phases = [round.outage.range].into_iter().chain(0..round.ranges).find_map(|shard| {
        phases(
            round.outage,
            &round.events,
            &Vec::from_iter(stage.shard(shard).map(|node| stage.nodes()[node].name())),
        )
    });
    let mut errors = BTreeMap::new();
    let kept = history.kept();
    for request in &history.requests {
        round.requests.push(Point {
            due_ms: ms(request.due_us),
            latency_ms: request.latency_ms(),
            op: request.op,
            outcome: request.outcome,
            range: request.range,
            is_lost: !round.unchecked
                && request.is_acknowledged()
                && !kept.contains(&(request.key, request.value)),
        });
        if let Some(error) = &request.error {
            *errors.entry(error.clone()).or_default() += 1;
        }
    }
    errors
}

/// The gaps between acknowledgements. A gap that spans an idle period begins where the load resumed.
fn waits_of<'a>(requests: impl Iterator<Item = &'a Request>, resumed_us: &[u64]) -> Vec<Gap> {
    let mut waits = gaps(requests);
    for Gap { period, .. } in &mut waits {
        period.from_us =
            resumed_us.iter().copied().filter(|at| *at <= period.to_us).fold(period.from_us, u64::max);
    }
    waits
}

fn counts(findings: &Findings, unchecked: bool) -> Counts {
    let Findings { requests, acknowledged, failed, unknown, .. } = *findings;
    let seen = Counts { requests, acknowledged, failed, unknown, ..Counts::default() };
    if unchecked {
        return seen;
    }
    Counts {
        lost: findings.count(Anomaly::Lost),
        came_back: findings.count(Anomaly::CameBack),
        misapplied: [Anomaly::Doubled, Anomaly::Reordered, Anomaly::Unexpected]
            .into_iter()
            .map(|anomaly| findings.count(anomaly))
            .sum(),
        stale_reads: findings.count(Anomaly::StaleRead),
        backward_reads: findings.count(Anomaly::BackwardRead),
        reads_of_lost: findings.count(Anomaly::ReadOfLost),
        keys_not_linearizable: findings.not_linearizable.len(),
        two_masters_ms: covered_ms(&findings.two_masters),
        ..seen
    }
}

fn by_kind(history: &History, resumed_us: &[u64], groups: &[Clients]) -> Vec<ClientFigures> {
    let alike = |one: &Clients, other: &Clients| (one.kind, one.cut_off) == (other.kind, other.cut_off);
    let firsts =
        groups.iter().enumerate().filter(|(at, one)| !groups[..*at].iter().any(|other| alike(one, other)));
    Vec::from_iter(firsts.map(|(_, clients)| {
        let own = || history.requests.iter().filter(|request| alike(&groups[request.client], clients));
        ClientFigures {
            kind: spelled(clients.kind) + if clients.cut_off { ", cut off" } else { "" },
            requests: own().count(),
            errors: own().filter(|request| request.outcome != Outcome::Ok).count(),
            outage_ms: longest(waits_of(own(), resumed_us).iter()).length_ms(),
        }
    }))
}

fn longest<'a>(waits: impl Iterator<Item = &'a Gap>) -> Outage {
    waits.max_by_key(|gap| gap.wanted_us).map(outage).unwrap_or_default()
}

fn outage(gap: &Gap) -> Outage {
    let Period { range, from_us, to_us } = gap.period;
    Outage { range, from_ms: ms(from_us), to_ms: ms(to_us), is_open: gap.is_open }
}
