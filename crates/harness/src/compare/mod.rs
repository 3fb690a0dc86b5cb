//! Sentinel mode against Cluster mode, with an in-sync set and without, on the same faults and the same load.
//!
//! A `scenario` says what to do. The `runner` starts a process for each [`round`]. A round puts a `stage` on its `hosts`,
//! with the lab's own files or those of `init`. It measures its `cost`, does the `faults` of a `schedule` under load, and reads the `events`.
//! A recorded `workload` may run beside the load. All ends in [`results`].

mod aim;
mod busy;
mod checks;
pub mod cost;
pub mod damage;
pub mod disks;
mod events;
pub(crate) mod faults;
pub mod filling;
pub mod groups;
pub mod hosts;
pub mod init;
mod network;
mod own_servers;
pub mod passes;
mod processes;
mod redundancy;
mod reshard;
pub mod results;
pub mod rig;
pub mod round;
pub mod runner;
pub mod scenario;
pub mod schedule;
mod services;
mod spelling;
pub mod stage;
mod system;
#[cfg(test)]
mod tests;
mod virtual_address;
pub mod workload;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use results::{Comparison, Mode, Round, ScenarioText, Series};
pub use runner::Runner;
use runner::{Outcomes, Progress};
use scenario::Scenario;
pub use system::System;
pub use system::machine;
use workload::Workload;

use crate::error::{LabError, Result};

/// The default scenario. Its fault is the same for both modes, which have three hosts each.
const DEFAULT: &str = include_str!("default.yaml");

/// Scenarios that were read and validated.
#[derive(Debug)]
pub struct Scenarios(Vec<(Scenario, ScenarioText)>);

impl Scenarios {
    /// Reads files, and the YAML files of folders. With `only`, the other mode is left out.
    pub fn load(paths: &[PathBuf], only: Option<Mode>) -> Result<Scenarios> {
        let mut all = Vec::new();
        if paths.is_empty() {
            all.push(Scenario::parse(DEFAULT).map_err(LabError::Other)?.with_text("default", DEFAULT));
        }
        for path in paths {
            let is_yaml =
                |file: &PathBuf| file.extension().is_some_and(|ending| ending == "yaml" || ending == "yml");
            let mut files = match path.read_dir() {
                Ok(entries) => entries.flatten().map(|entry| entry.path()).filter(is_yaml).collect(),
                Err(_) => vec![path.clone()],
            };
            if files.is_empty() {
                return Err(LabError::Other(format!("{} holds no .yaml file", path.display())));
            }
            files.sort();
            for file in files {
                let (scenario, text) = Scenario::load(&file)?;
                if all.iter().any(|(_, other)| other.name == text.name) {
                    return Err(LabError::Other(format!(
                        "two scenarios are named {}: rename {}",
                        text.name,
                        file.display()
                    )));
                }
                all.push((scenario, text));
            }
        }
        all.retain_mut(|(scenario, text)| {
            scenario.modes.retain(|mode| only.is_none_or(|only| only == *mode));
            text.directives = scenario.directives();
            !scenario.modes.is_empty()
        });
        if all.is_empty() {
            return Err(LabError::Other(
                "no scenario has that mode among its `modes`: leave out --mode".into(),
            ));
        }
        Ok(Scenarios(all))
    }

    /// Has all scenarios run on the deployment that `redoubtctl init` writes with these further options.
    pub fn use_init(&mut self, options: &[String]) -> Result<()> {
        for (scenario, text) in &mut self.0 {
            scenario.use_init(options).map_err(|error| LabError::Other(format!("{}: {error}", text.name)))?;
            (text.directives, text.departure) = (scenario.directives(), scenario.departure());
        }
        Ok(())
    }

    /// Fails unless each scenario can replay the workload on this machine, in `jobs` rounds at a time.
    pub fn check_room(&self, workload: &Workload, jobs: usize) -> Result<()> {
        self.0.iter().try_for_each(|(scenario, _)| workload.check(scenario, jobs))
    }

    /// Replaces the values of `target-sync-replicas` that the scenarios list.
    pub fn set_targets(&mut self, targets: &[usize]) {
        self.0.iter_mut().for_each(|(scenario, _)| scenario.target_sync_replicas = targets.to_vec());
    }

    /// Prints what a round with this seed would do.
    pub fn describe(&self, seed: u64) {
        for (scenario, text) in &self.0 {
            println!("{}: {}", text.name, text.description);
            for mode in &scenario.modes {
                let targets =
                    Vec::from_iter(scenario.targets(*mode).iter().map(usize::to_string)).join(" and ");
                println!(
                    "  {} mode: {}; target-sync-replicas {targets}",
                    mode.name(),
                    scenario.deployment(*mode)
                );
            }
            text.directives.iter().for_each(|line| println!("  {line}"));
            println!(
                "  the lab's own load: {}{}",
                text.load,
                if scenario.needs_hosts() { "; in network namespaces" } else { "" }
            );
            for fault in schedule::draw(scenario, &mut schedule::generator(seed)) {
                println!("  at {} ms, for {} ms: {}", fault.at_ms, fault.for_ms, fault.name());
            }
        }
    }

    /// Runs `rounds` rounds of each scenario on all systems, and gives `report` the results and their folder. `command`
    /// repeats the run, and each round replays `workload`.
    pub async fn compare(
        &self,
        runner: &Runner,
        rounds: usize,
        workload: Option<Arc<Workload>>,
        command: &str,
        report: impl FnOnce(&[Comparison], &Path) -> Result<()>,
    ) -> Result<()> {
        let started_unix_s = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        let mut orders = Vec::new();
        for (scenario, text) in &self.0 {
            for (system, target, mode) in entrants(runner, scenario) {
                let set = if target > 0 { format!("-sync{target}") } else { String::new() };
                let folder = format!("{}{}-{}{set}", self.subfolder(text), system.name, mode.name());
                orders.push(runner.series(&scenario.with_target(target), system, mode, rounds, &folder));
            }
        }
        orders.iter_mut().flatten().for_each(|order| order.workload.clone_from(&workload));
        let workload = workload.as_deref();
        let mut run =
            Run { scenarios: self, runner, workload, command, started_unix_s, progress: Progress::default() };
        runner.run_into("compare", &orders, &mut run.progress).await?;
        let all_measured = Outcomes::all_measured(&run.progress.outcomes);
        let comparisons = run.save()?;
        if !comparisons.is_empty() {
            report(&comparisons, &run.progress.folder)?;
        }
        all_measured
    }

    /// Whether any scenario adds directives.
    pub fn have_directives(&self) -> bool {
        self.0.iter().any(|(_, text)| !text.directives.is_empty())
    }

    fn subfolder(&self, text: &ScenarioText) -> String {
        if self.0.len() > 1 { format!("{}/", text.name) } else { String::new() }
    }
}

/// A comparison under way. If it is dropped, as at Ctrl-C, it saves the rounds that have finished.
struct Run<'a> {
    scenarios: &'a Scenarios,
    runner: &'a Runner,
    workload: Option<&'a Workload>,
    command: &'a str,
    started_unix_s: u64,
    progress: Progress,
}

impl Run<'_> {
    fn rounds(&self) -> usize {
        self.progress.outcomes.iter().map(|outcomes| outcomes.measured.len()).sum()
    }

    /// Moves the outcomes into a `results.json` for each scenario that has outcomes, unless no round was measured.
    fn save(&mut self) -> Result<Vec<Comparison>> {
        let Run { scenarios, runner, workload, command, started_unix_s, .. } = *self;
        let (rounds, mut comparisons) = (self.rounds(), Vec::new());
        let mut outcomes = std::mem::take(&mut self.progress.outcomes).into_iter();
        if rounds == 0 {
            return Ok(comparisons);
        }
        for (scenario, text) in &scenarios.0 {
            let subfolder = scenarios.subfolder(text);
            let beside_report =
                |round: Round| Round { folder: round.folder[subfolder.len()..].into(), ..round };
            let series = entrants(runner, scenario).into_iter().zip(&mut outcomes).map(
                |((system, target, mode), outcomes)| Series {
                    system: system.name.clone(),
                    version: system.version.clone(),
                    mode,
                    target_sync_replicas: target,
                    deployment: scenario.deployment(mode),
                    rounds: outcomes
                        .measured
                        .into_iter()
                        .map(|measured| beside_report(measured.round))
                        .collect(),
                    lab_failures: outcomes.lab_failures,
                },
            );
            let comparison = Comparison {
                lab_version: env!("CARGO_PKG_VERSION").into(),
                started_unix_s,
                command: command.into(),
                machine: machine(),
                scenario: text.clone(),
                workload: workload.map(|workload| workload.text.clone()),
                seed: runner.seed,
                netns: runner.netns || scenario.needs_hosts(),
                jobs: runner.jobs,
                series: series.collect(),
            };
            if comparison
                .series
                .iter()
                .all(|series| series.rounds.is_empty() && series.lab_failures.is_empty())
            {
                continue;
            }
            let copy = self.progress.folder.join(&subfolder).join(format!("{}.yaml", text.name));
            std::fs::write(&copy, &text.yaml).map_err(LabError::file("write", &copy))?;
            crate::json::write_compact(&copy.with_file_name("results.json"), &comparison)?;
            comparisons.push(comparison);
        }
        Ok(comparisons)
    }
}

impl Drop for Run<'_> {
    fn drop(&mut self) {
        if self.progress.outcomes.is_empty() {
            return;
        }
        match (self.rounds(), self.save()) {
            (0, _) => eprintln!("\nStopped before any round was measured."),
            (rounds, Ok(_)) => eprintln!(
                "\nStopped early. The finished rounds ({rounds}) are kept. For their report:\n  redoubt-lab report {}",
                self.progress.folder.display()
            ),
            (_, Err(error)) => {
                eprintln!("\nStopped early, and the finished rounds could not be kept: {error}")
            }
        }
    }
}

/// The system, the `target-sync-replicas` and the mode of each series, in the order of the report.
fn entrants<'a>(runner: &'a Runner, scenario: &Scenario) -> Vec<(&'a System, usize, Mode)> {
    let mut all = Vec::new();
    for system in &runner.systems {
        let targets = |mode| if system.is_ours() { scenario.targets(mode) } else { vec![0] };
        let mut own = Vec::new();
        for mode in scenario.modes.iter().copied() {
            own.extend(targets(mode).into_iter().map(|target| (system, target, mode)));
        }
        own.sort_by_key(|(_, target, _)| *target);
        all.extend(own);
    }
    all
}
