//! `redoubt-lab bench clients`: how much of an outage is the client library's.
//!
//! Each library has a driver, a small application in its language. All drivers write during the same failover, each once
//! as installed and once with short timeouts and pauses, as `docs/clients.md` recommends.
//!
//! Without arguments, a driver prints its library's version. As `DRIVER VARIANT KEY TIMEOUT_MS HOST:PORT...`, it pushes 1,
//! 2, 3 and so on onto a list, with pauses of 10 ms, until it is killed. A variant such as `sentinel-installed` has the
//! library's defaults, and logs in over TLS if the working directory has a `password`. One such as `cluster-recommended`
//! uses the timeout, and `cluster-init` loads the file that `init` wrote. The variants `vip-installed` and `vip-recommended`
//! know only one address. For each write a driver prints one line:
//!
//! ```text
//! ok 17 1767225600.125
//! error Connection refused
//! ```
//!
//! The variant `proxy` is for [`series`]. It has the library's defaults and the login, without TLS. Its write is an INCR of KEY, and then
//! a transaction with INCRs of `KEY:a` and `KEY:b`. Each has to answer the write's number.

mod account;
mod application;
mod isolation;
pub mod libraries;
pub mod redis_rs;
pub mod round;
pub mod series;

use std::collections::BTreeMap;
use std::time::Duration;

pub use account::Noticed;
use futures_util::{StreamExt, stream};
use libraries::{Driver, Library};
use redoubt_harness::compare::System;
use redoubt_harness::compare::scenario::Scenario;
use redoubt_harness::error::{LabError, Result};
use redoubt_harness::fault::Fault;
use redoubt_harness::scratch::Scratch;
use redoubt_harness::statistics::median;
use redoubt_harness::{cluster, deployment};
use serde::{Deserialize, Serialize};

use super::table::Table;

/// The options of `bench clients`.
#[derive(Debug)]
pub struct Options {
    /// The client libraries to measure; those that are not installed are reported and skipped.
    pub libraries: Vec<&'static Library>,
    /// The deployments to measure against.
    pub setups: Vec<Setup>,
    /// The faults to inject: SIGKILL, SIGSTOP, or with the deployment of `init` a cut.
    pub faults: Vec<Fault>,
    /// Rounds for each deployment and fault.
    pub rounds: usize,
    /// How many rounds run side by side.
    pub jobs: usize,
    /// How long after the fault the lab gives up on a client.
    pub timeout: Duration,
    /// Whether to keep the servers' and drivers' logs.
    pub keep: bool,
}

/// A deployment in Sentinel mode or in cluster mode.
#[derive(Debug)]
pub enum Setup {
    /// A deployment supervised by Sentinels.
    Sentinel(deployment::Shape),
    /// A cluster.
    Cluster(cluster::Shape),
    /// The deployment of `redoubtctl init`, in the scenario's one mode.
    Init(Box<Scenario>, System),
}

impl Setup {
    /// The name of the deployment's mode, or `vip` if clients know only a virtual IP.
    pub fn mode(&self) -> &'static str {
        match self {
            Setup::Init(scenario, _) if scenario.has_virtual_address(scenario.modes[0]) => "vip",
            Setup::Sentinel(_) => "sentinel",
            Setup::Cluster(_) => "cluster",
            Setup::Init(scenario, _) => scenario.modes[0].name(),
        }
    }

    /// Whether clients need TLS and a password.
    fn has_login(&self) -> bool {
        matches!(self, Setup::Init(scenario, _) if scenario.init_words().all(|word| word != "--no-tls"))
    }

    fn suits(&self, library: &Library) -> bool {
        if matches!(self, Setup::Init(..)) && library.logs_in != self.has_login() {
            return false;
        }
        match self.mode() {
            "cluster" => library.knows_clusters,
            "vip" => library.logs_in,
            _ => true,
        }
    }

    /// The recommended wait for a reply. With an in-sync set, a reply can take a second.
    fn timeout_ms(&self) -> u64 {
        match self {
            Setup::Init(scenario, _) => scenario.down_after_ms.max(1_500),
            _ => 500,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Settings {
    Installed,
    Recommended,
}

impl Settings {
    const BOTH: [Settings; 2] = [Settings::Installed, Settings::Recommended];

    fn name(self) -> &'static str {
        match self {
            Settings::Installed => "installed",
            Settings::Recommended => "recommended",
        }
    }
}

/// All rounds of one library with one kind of settings, in one mode, under one fault.
#[derive(Debug, Serialize, Deserialize)]
pub struct LibraryRounds {
    pub mode: String,
    pub library: String,
    pub version: String,
    pub fault: String,
    pub settings: String,
    /// Whether the library used TLS and a password.
    pub logged_in: bool,
    /// How long after the fault the lab gave up on a client.
    pub patience_s: u64,
    pub rounds: Vec<Noticed>,
}

/// Runs all rounds, with progress on stderr.
pub async fn run(options: &Options) -> Result<Vec<LibraryRounds>> {
    let scratch = Scratch::new(false)?;
    let drivers = &prepare(&options.libraries, &scratch)?;
    let mut plan = Vec::new();
    for (index, setup) in options.setups.iter().enumerate() {
        if drivers.iter().any(|driver| setup.suits(driver.library)) {
            plan.extend((0..options.faults.len()).flat_map(|fault| vec![(index, fault); options.rounds]));
        }
    }
    let rounds = stream::iter(&plan).map(|&(setup, fault)| async move {
        (setup, fault, round::run(options, drivers, &options.setups[setup], options.faults[fault]).await)
    });
    let mut rounds = rounds.buffer_unordered(options.jobs).enumerate();
    let mut gathered: BTreeMap<_, Vec<Noticed>> = BTreeMap::new();
    while let Some((done, (setup, fault, outcomes))) = rounds.next().await {
        let outcomes = outcomes?;
        let back = outcomes.iter().filter(|(.., noticed)| noticed.outage_ms.is_some()).count();
        let (mode, signal) = (options.setups[setup].mode(), options.faults[fault].name());
        eprintln!(
            "[{}/{}] {mode} mode, {signal}: {back} of {} clients came back",
            done + 1,
            plan.len(),
            outcomes.len()
        );
        for (driver, settings, noticed) in outcomes {
            gathered.entry((setup, driver, fault, settings)).or_default().push(noticed);
        }
    }
    if gathered.is_empty() {
        return Err(LabError::Other(
            "none of these libraries could run: install one, or choose another --library or --mode".into(),
        ));
    }
    let series = gathered.into_iter().map(|((setup, driver, fault, settings), rounds)| LibraryRounds {
        mode: options.setups[setup].mode().into(),
        library: drivers[driver].library.name.into(),
        version: drivers[driver].version.clone(),
        fault: options.faults[fault].name().into(),
        settings: settings.name().into(),
        logged_in: options.setups[setup].has_login(),
        patience_s: options.timeout.as_secs(),
        rounds,
    });
    Ok(series.collect())
}

fn prepare(libraries: &[&'static Library], scratch: &Scratch) -> Result<Vec<Driver>> {
    let mut drivers = Vec::new();
    for library in libraries {
        match library.prepare(&scratch.subdir(library.name)?) {
            Ok(driver) => {
                eprintln!("found {} {}", library.name, driver.version);
                drivers.push(driver);
            }
            Err(why) => eprintln!(
                "leaving out {}: {why}\n  `{}` installs it; `tests/clients` installs all libraries",
                library.name, library.install
            ),
        }
    }
    Ok(drivers)
}

/// A table for each mode, with a row for each library.
pub fn tables(options: &Options, results: &[LibraryRounds]) -> Vec<Table> {
    let columns: Vec<_> = options
        .faults
        .iter()
        .flat_map(|fault| Settings::BOTH.map(|settings| (*fault, settings.name())))
        .collect();
    let table = |of_mode: &[LibraryRounds]| {
        let mut head = vec![format!("{} mode", of_mode[0].mode)];
        head.extend(columns.iter().map(|(fault, settings)| {
            let what = match fault {
                Fault::Sigstop => "hung",
                Fault::Cut => "cut off",
                _ => "killed",
            };
            format!("{what}, {settings}")
        }));
        let mut table =
            Table::new(&Vec::from_iter(head.iter().map(String::as_str).chain(["lost", "doubled"])));
        for own in of_mode.chunk_by(|a, b| a.library == b.library) {
            let mut cells = vec![format!("{} {}", own[0].library, own[0].version)];
            cells.extend(columns.iter().map(|(fault, settings)| {
                let series =
                    own.iter().find(|series| series.fault == fault.name() && series.settings == *settings);
                series.map_or("-".into(), |series| outage(&series.rounds, options.timeout))
            }));
            let total = |count: fn(&Noticed) -> usize| {
                own.iter().flat_map(|series| &series.rounds).map(count).sum::<usize>().to_string()
            };
            cells.extend([total(|noticed| noticed.lost), total(|noticed| noticed.doubled)]);
            table.row(cells);
        }
        table
    };
    results.chunk_by(|a, b| a.mode == b.mode).map(table).collect()
}

/// One table, with a column for each mode and fault that was measured. Each cell has the median seconds with the library's
/// defaults, and then with the recommended settings. A dagger marks the libraries that used neither TLS nor a password.
pub fn summary(results: &[LibraryRounds]) -> Table {
    let modes = [("sentinel", "Sentinels"), ("vip", "virtual IP"), ("cluster", "cluster")];
    let faults =
        [(Fault::Sigkill, "master killed"), (Fault::Sigstop, "master hangs"), (Fault::Cut, "host cut off")];
    let (mut head, mut columns) = (vec!["library".to_string()], Vec::new());
    for (mode, mode_title) in modes {
        for (fault, fault_title) in faults {
            let column = Vec::from_iter(
                results.iter().filter(|series| series.mode == mode && series.fault == fault.name()),
            );
            if !column.is_empty() {
                head.push(format!("{mode_title}, {fault_title}"));
                columns.push(column);
            }
        }
    }
    let mut table = Table::new(&Vec::from_iter(head.iter().map(String::as_str)));
    for library in &libraries::LIBRARIES {
        let Some(first) = results.iter().find(|series| series.library == library.name) else { continue };
        let mut cells =
            vec![format!("{} {}{}", library.name, first.version, if first.logged_in { "" } else { "†" })];
        cells.extend(columns.iter().map(|column| {
            if column[0].mode == "cluster" && !library.knows_clusters {
                return "no cluster client".into();
            }
            if column[0].mode == "vip" && !library.logs_in {
                return "not measured".into();
            }
            let medians = Settings::BOTH.map(|settings| {
                let found = column
                    .iter()
                    .find(|series| series.library == library.name && series.settings == settings.name());
                found.map_or("-".into(), |series| {
                    seconds(median(outages_ms(&series.rounds)), series.patience_s)
                })
            });
            medians.join(" / ")
        }));
        table.row(cells);
    }
    table
}

/// Formats the median and range of the outages, in seconds.
fn outage(rounds: &[Noticed], timeout: Duration) -> String {
    let all = || outages_ms(rounds);
    let [middle, low, high] = [median(all()), all().reduce(f64::min), all().reduce(f64::max)]
        .map(|ms| seconds(ms, timeout.as_secs()));
    if low == high { middle } else { format!("{middle} ({low} to {high})") }
}

/// A client that never recovered counts as slower than all that did.
fn outages_ms(rounds: &[Noticed]) -> impl Iterator<Item = f64> {
    rounds.iter().map(|round| round.outage_ms.unwrap_or(f64::INFINITY))
}

fn seconds(ms: Option<f64>, patience_s: u64) -> String {
    match ms {
        Some(ms) if ms.is_finite() => format!("{:.1}", ms / 1e3),
        _ => format!(">{patience_s}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_that_stays_away_counts_into_median_and_range() {
        let cell = |outages: [Option<f64>; 3]| {
            outage(
                &outages.map(|outage_ms| Noticed { outage_ms, errors: 0, lost: 0, doubled: 0 }),
                Duration::from_secs(10),
            )
        };
        assert_eq!(cell([Some(1_000.0), None, Some(2_000.0)]), "2.0 (1.0 to >10)");
        assert_eq!(cell([None; 3]), ">10");
    }

    #[test]
    fn the_summary_has_a_column_for_each_measured_fault_and_marks_who_cannot_log_in() {
        let mut all = Vec::new();
        for (mode, fault) in [("cluster", Fault::Sigkill), ("vip", Fault::Cut)] {
            for (library, settings) in ["redis-py", "redis-rs"]
                .into_iter()
                .flat_map(|it| Settings::BOTH.map(|settings| (it, settings)))
            {
                all.push(LibraryRounds {
                    mode: mode.into(),
                    library: library.into(),
                    version: "1".into(),
                    fault: fault.name().into(),
                    settings: settings.name().into(),
                    logged_in: library == "redis-py",
                    patience_s: 15,
                    rounds: vec![Noticed { outage_ms: Some(500.0), errors: 0, lost: 0, doubled: 0 }],
                });
            }
        }
        let table = summary(&all).markdown();
        assert!(
            table.starts_with("| library | virtual IP, host cut off | cluster, master killed |\n"),
            "{table}"
        );
        assert_eq!((table.matches(" / ").count(), table.matches('†').count()), (3, 1), "{table}");
    }
}
