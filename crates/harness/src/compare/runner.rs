//! Running many rounds, some side by side, and showing how far they are.
//!
//! Each round is a child that dies with the lab, as its servers die with it. Its network and its mounts belong to its
//! namespaces, which the kernel removes with the last process. So no exit leaves anything but the run's folder.

use std::path::{Path, PathBuf};
use std::time::Duration;

use super::System;
use super::results::{Mode, Round, late_warning};
use super::round::{MEASURED_FILE, Measured, ORDER_FILE, Order, VERB, WORKLOAD_FILE};
use super::scenario::{Mover, Scenario};
use super::schedule::Action;
use crate::binaries::{ctl_built, find_in_path, proxy_built, vip_hook_built};
use crate::error::{LabError, Result};
use crate::json::{read_json, write_compact, write_json};
use crate::netns;
use crate::process::{Process, describe};
use crate::server::Location;
use crate::view::View;

/// The default parent folder of runs.
const RUNS: &str = "lab-runs";
const LOG_FILE: &str = "lab.log";
/// The folders of system tools such as `tc`, which Debian leaves out of a user's search path.
const SYSTEM_TOOLS: &str = "/usr/sbin:/sbin";
/// The minimum interval between the starts of two rounds, since starting takes most of the processor.
const TICK: Duration = Duration::from_millis(250);
const SHOWN_ROUNDS: usize = 8;

/// The settings that all rounds of a run share.
#[derive(Debug)]
pub struct Runner {
    /// The systems to compare, Redoubt first.
    pub systems: Vec<System>,
    /// The seed of each series's first round.
    pub seed: u64,
    /// How many rounds run side by side.
    pub jobs: usize,
    /// Whether hosts get network namespaces even if the scenario does not need them.
    pub netns: bool,
    /// Whether the rounds use only TLS, each with certificates of its own.
    pub tls: bool,
    /// The run's folder; by default a new one under `lab-runs`.
    pub out: Option<PathBuf>,
}

/// The outcomes of the rounds of one series.
#[derive(Debug, Default)]
pub struct Outcomes {
    /// The rounds that were measured, each with its number and its folder.
    pub measured: Vec<Measured>,
    pub lab_failures: Vec<String>,
}

/// The results of a run so far.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    pub folder: PathBuf,
    /// The outcomes of each series.
    pub outcomes: Vec<Outcomes>,
}

struct Running<'a> {
    series: usize,
    number: usize,
    order: &'a Order,
    process: Process,
    steps_said: usize,
}

impl Runner {
    /// Plans a series of rounds with consecutive seeds, in numbered folders under `folder`.
    pub fn series(
        &self,
        scenario: &Scenario,
        system: &System,
        mode: Mode,
        rounds: usize,
        folder: &str,
    ) -> Vec<Order> {
        Vec::from_iter((0..rounds).map(|index| Order {
            scenario: scenario.clone(),
            system: system.clone(),
            mode,
            seed: self.seed.wrapping_add(index as u64),
            netns: self.netns,
            tls: self.tls,
            folder: format!("{folder}/{}", index + 1),
            workload: None,
        }))
    }

    /// Runs the series interleaved, so that a change in the machine's load affects all alike. Also returns the run's
    /// folder.
    pub async fn run(&self, verb: &str, series: &[Vec<Order>]) -> Result<(PathBuf, Vec<Outcomes>)> {
        let mut progress = Progress::default();
        self.run_into(verb, series, &mut progress).await?;
        Ok((progress.folder, progress.outcomes))
    }

    /// Like `run`, for a caller that wants the finished rounds even if the run is cut short.
    pub(crate) async fn run_into(
        &self,
        verb: &str,
        series: &[Vec<Order>],
        progress: &mut Progress,
    ) -> Result<()> {
        let numbered = series.iter().enumerate().flat_map(|(series, orders)| {
            (1..).zip(orders).map(move |(number, order)| (number, series, order))
        });
        let mut waiting: Vec<(usize, usize, &Order)> = numbered.collect();
        waiting.sort_by_key(|(number, series, _)| std::cmp::Reverse((*number, *series)));
        let isolated = prepare(&Vec::from_iter(series.iter().flatten()))?;
        let (folder, view, total) = (self.make_folder(verb)?, View::new(), waiting.len());
        view.say(&format!(
            "rounds: {total}, {} at a time; seed {}; logs in {}",
            self.jobs,
            self.seed,
            folder.display()
        ));
        progress.folder.clone_from(&folder);
        let outcomes = &mut progress.outcomes;
        outcomes.resize_with(series.len(), Outcomes::default);
        let (mut running, mut ended) = (Vec::new(), 0);
        while ended < total {
            if running.len() < self.jobs
                && let Some((number, series, order)) = waiting.pop()
            {
                running.push(Running {
                    series,
                    number,
                    order,
                    process: start(order, &folder, &isolated)?,
                    steps_said: 0,
                });
            }
            tokio::time::sleep(TICK).await;
            let mut state = Vec::new();
            for mut one in std::mem::take(&mut running) {
                let (name, status) = (&one.order.folder, one.process.exit_status()?);
                let log = std::fs::read_to_string(folder.join(name).join(LOG_FILE)).unwrap_or_default();
                let Some(status) = status else {
                    state.extend(one.show(&log, &view, self.jobs == 1 && one.number == 1));
                    running.push(one);
                    continue;
                };
                ended += 1;
                let measured = match log.split_once("redoubt-lab: ") {
                    _ if status.success() => one.collect(&folder).map_err(|error| error.to_string()),
                    Some((_, error)) => {
                        Err(error.split("(with --keep").next().unwrap_or(error).trim().to_string())
                    }
                    None => Err(format!("it ended with {}; see its {LOG_FILE}", describe(status))),
                };
                view.say(&format!("[{ended}/{total}] {name}: {}", outcomes[one.series].add(name, measured)));
            }
            state.truncate(SHOWN_ROUNDS);
            view.show(state);
        }
        view.finish();
        Ok(())
    }

    fn make_folder(&self, verb: &str) -> Result<PathBuf> {
        let mut numbered = (1..u32::MAX).map(|number| Path::new(RUNS).join(format!("{verb}-{number}")));
        let folder = self.out.clone().or_else(|| numbered.find(|path| !path.exists())).unwrap_or_default();
        if folder.read_dir().is_ok_and(|mut entries| entries.next().is_some()) {
            return Err(LabError::Other(format!(
                "{} is not empty: name a new folder with --out",
                folder.display()
            )));
        }
        std::fs::create_dir_all(&folder).map_err(LabError::io(format!(
            "cannot create {} (--out names another folder)",
            folder.display()
        )))?;
        Ok(folder)
    }
}

impl Running<'_> {
    /// Prints the round's new steps if `aloud`; otherwise returns its last step as a status line.
    fn show(&mut self, log: &str, view: &View, aloud: bool) -> Option<String> {
        let lines = log
            .lines()
            .take_while(|step| !step.starts_with("redoubt-lab: "))
            .map(|step| format!("{}: {step}", self.order.folder));
        if !aloud {
            return lines.last().map(|line| format!("         {line:.70}"));
        }
        self.steps_said += lines.skip(self.steps_said).inspect(|line| view.say(line)).count();
        None
    }

    fn collect(&self, run: &Path) -> Result<Measured> {
        let path = run.join(&self.order.folder).join(MEASURED_FILE);
        let mut measured: Measured = read_json(&path)?;
        std::fs::remove_file(&path).map_err(LabError::file("remove", &path))?;
        (measured.round.number, measured.round.folder) = (self.number, self.order.folder.clone());
        Ok(measured)
    }
}

impl Outcomes {
    /// Records a round's outcome, and returns a one-line summary.
    fn add(&mut self, name: &str, measured: Result<Measured, String>) -> String {
        match measured {
            Ok(measured) => {
                let line = in_a_line(&measured.round);
                self.measured.push(measured);
                self.measured.sort_by_key(|measured| measured.round.number);
                line
            }
            Err(why) => {
                self.lab_failures.push(format!("{name}: {why}"));
                format!("not measured: {}", why.lines().next().unwrap_or_default())
            }
        }
    }

    /// A warning for the reader if the lab ran late in any round.
    pub fn late_warning(all: &[Outcomes]) -> Option<String> {
        late_warning(all.iter().flat_map(|outcomes| &outcomes.measured).map(|measured| &measured.round))
    }

    /// Fails if any round could not be measured.
    pub fn all_measured(all: &[Outcomes]) -> Result<()> {
        let failures = Vec::from_iter(all.iter().flat_map(|outcomes| &outcomes.lab_failures));
        let Some(first) = failures.first() else { return Ok(()) };
        Err(LabError::Other(format!(
            "the lab could not measure {} of the rounds; they count for no system. The first: {first}",
            failures.len()
        )))
    }
}

fn in_a_line(round: &Round) -> String {
    let lost = if round.unchecked { "an unknown number".into() } else { round.findings.lost.to_string() };
    let end = if round.not_recovered.is_some() { "; not recovered" } else { "" };
    let late = if round.lab_ran_late() {
        format!("; the lab itself ran {:.1} s late", round.lab_late_ms / 1e3)
    } else {
        String::new()
    };
    format!(
        "outage {:.0} ms, {lost} of {} writes lost{end}{late}",
        round.outage.length_ms(),
        round.findings.acknowledged
    )
}

/// Checks the rounds' prerequisites before the first begins. Returns the placement for rounds that need namespaces.
pub fn prepare(orders: &[&Order]) -> Result<Location> {
    let has = |action| orders.iter().any(|order| order.scenario.has(action));
    let has_any = |actions: &[Action]| orders.iter().any(|order| order.scenario.has_any(actions));
    let has_mover = |mover| {
        let virtuals = orders.iter().filter(|order| order.scenario.has_virtual_address(order.mode));
        Vec::from_iter(virtuals.filter(|order| order.scenario.sentinel.mover == mover))
    };
    let hosts = orders.iter().any(|order| order.has_hosts());
    let path = format!("{}:{SYSTEM_TOOLS}", std::env::var("PATH").unwrap_or_default());
    for (needed, tool, package) in [
        (hosts, "ip", "iproute2"),
        (hosts, "nsenter", "util-linux"),
        (has(Action::SlowLink), "tc", "iproute2"),
        (has(Action::ClockJump) || has_any(&Action::ON_SYSTEM_CALLS), "cc", "gcc"),
        (has_any(&Action::ON_FIREWALLS), "nft", "nftables"),
        (!has_mover(Mover::Script).is_empty(), "arping", "iputils-arping"),
    ] {
        if needed && !std::env::split_paths(&path).any(|dir| dir.join(tool).is_file()) {
            return Err(LabError::Other(format!("this run needs `{tool}`: install {package}")));
        }
    }
    if orders.iter().any(|order| order.scenario.idle_ms > 0) && find_in_path("ss").is_none() {
        eprintln!("the cost at idle is left out, since it needs `ss`: install iproute2");
    }
    if has_mover(Mover::Agent).iter().any(|order| order.system.agent.is_none())
        && !vip_hook_built(None)?.is_file()
    {
        return Err(LabError::Other(
            "a virtual address needs redoubt-vip-hook beside this program: build or install it".into(),
        ));
    }
    if let Some(order) = orders.iter().find(|order| order.scenario.init) {
        ctl_built(None)?;
        order.system.ctl()?;
    }
    if orders.iter().any(|order| order.scenario.has_proxy(order.mode)) && !proxy_built()?.is_file() {
        return Err(LabError::Other(
            "these clients need redoubt-proxy beside this program: build or install it".into(),
        ));
    }
    let isolating = if hosts { netns::isolating_prefix()? } else { Vec::new() };
    Ok(Location { prefix: [vec![format!("PATH={path}")], isolating].concat(), ..Location::default() })
}

fn start(order: &Order, run: &Path, isolated: &Location) -> Result<Process> {
    let folder = run.join(&order.folder);
    std::fs::create_dir_all(&folder).map_err(LabError::file("create", &folder))?;
    write_json(&folder.join(ORDER_FILE), order)?;
    if let Some(workload) = &order.workload {
        write_compact(&folder.join(WORKLOAD_FILE), &**workload)?;
    }
    let lab = std::env::current_exe().map_err(LabError::io("cannot find the lab's own executable"))?;
    let place = if order.has_hosts() { isolated } else { &Location::default() };
    place.spawn(&lab, &[VERB.into()], None, &folder, &folder.join(LOG_FILE))
}
