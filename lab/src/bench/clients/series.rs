//! `bench proxy-faults`: all drivers count through `redoubt-proxy`, while one master after the other is lost.
//!
//! The servers' own pause is that of a client which writes to all nodes at once, and so never has to find the master.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use redoubt_harness::client::{self, cmd};
use redoubt_harness::cluster::LIMIT;
use redoubt_harness::compare::System;
use redoubt_harness::compare::init::OUTPUT;
use redoubt_harness::compare::round::Order;
use redoubt_harness::compare::scenario::Scenario;
use redoubt_harness::compare::stage::Stage;
use redoubt_harness::error::{LabError, Result};
use redoubt_harness::logins::User;
use redoubt_harness::scratch::Scratch;
use redoubt_harness::statistics::median;
use redoubt_harness::wait;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::account::{longest_gap_ms, now_s};
use super::application::{Application, Launch, until_all_work};
use super::isolation;
use super::libraries::{Library, complaint, link_node_modules};
use crate::bench::table::{Table, figure};

/// The hidden subcommand that runs the series in namespaces of its own.
pub const VERB: &str = "run-proxy-faults";
/// The pause after each write, as in the drivers.
const PAUSE: Duration = Duration::from_millis(10);
/// The time that the drivers get after a failover, before the former master's return takes the processor.
const SETTLE: Duration = Duration::from_millis(500);

/// The options of `bench proxy-faults`.
#[derive(Debug)]
pub struct Options {
    /// The deployment, with a proxy.
    pub scenario: Scenario,
    pub system: System,
    pub libraries: Vec<&'static Library>,
    /// The user's own drivers.
    pub programs: Vec<PathBuf>,
    /// The number of faults of all kinds together.
    pub faults: usize,
    /// Whether to keep the servers' and drivers' logs.
    pub keep: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    Kill,
    DeadHost,
    /// The master's host loses the other hosts, and the proxy still reaches it.
    Partition,
    Switchover,
}

/// The faults take turns in this order.
const FAULTS: [(Fault, &str); 4] = [
    (Fault::Kill, "kill"),
    (Fault::DeadHost, "dead host"),
    (Fault::Partition, "partition"),
    (Fault::Switchover, "switchover"),
];

#[derive(Serialize, Deserialize)]
struct Plan {
    launches: Vec<Launch>,
    faults: usize,
}

/// The outcome of a series.
#[derive(Debug, Serialize, Deserialize)]
pub struct Series {
    /// The servers' pause in each fault.
    pauses_ms: Vec<f64>,
    libraries: Vec<Counted>,
    /// The connections that the libraries have opened after the first fault, and those that the proxy has closed.
    pub reconnects: u64,
    pub closed: u64,
}

/// The outcome for one library.
#[derive(Debug, Serialize, Deserialize)]
struct Counted {
    title: String,
    rounds: u64,
    /// Errors and wrong counts, also those of its keys in the end.
    errors: usize,
    pauses_ms: Vec<f64>,
}

/// The time and the node of each write that a node has acknowledged.
type Acknowledged = Arc<Mutex<Vec<(f64, usize)>>>;

pub async fn run(options: Options) -> Result<Series> {
    let (scratch, mode) = (Scratch::new(options.keep)?, options.scenario.modes[0]);
    if options.keep {
        eprintln!("files and logs stay in {}", scratch.path().display());
    }
    link_node_modules(scratch.path())?;
    let mut drivers = Vec::new();
    for driver in super::prepare(&options.libraries, &scratch)? {
        drivers.push((format!("{} {}", driver.library.name, driver.version), driver.program, driver.args));
    }
    for program in options.programs {
        let program = std::path::absolute(&program).map_err(LabError::file("resolve", &program))?;
        drivers.push((program.file_name().unwrap_or_default().display().to_string(), program, Vec::new()));
    }
    let mut launches = Vec::new();
    for (number, (title, program, mut args)) in drivers.into_iter().enumerate() {
        let key = format!("{{k}}{number}");
        args.extend(["proxy".into(), key.clone(), "0".into()]);
        launches.push(Launch { log: format!("{title}.log"), title, key, program, args });
    }
    let order = Order { netns: true, ..Order::here(options.scenario, options.system, mode) };
    let limit = 3 * LIMIT * (options.faults as u32 + 2);
    isolation::run(VERB, &Plan { launches, faults: options.faults }, &order, scratch.path(), limit).await
}

/// Runs the series whose folder is the working directory.
pub async fn serve() -> Result<()> {
    isolation::serve(async |plan: Plan, order, folder| plan.run(order, folder).await).await
}

impl Plan {
    async fn run(self, order: &Order, folder: &Path) -> Result<Series> {
        let mut stage = Stage::start(order, folder).await?;
        let (proxy, _) = proxy_counts(&stage).await?;
        let mut applications = Vec::new();
        for launch in self.launches {
            applications.push(Application::start(
                launch,
                &[proxy],
                &folder.join(OUTPUT).join("application"),
            )?);
        }
        until_all_work(&mut applications, 0.0, 3 * LIMIT).await;
        if let Some(idle) = applications.iter().find(|application| !application.account().works_after(0.0)) {
            let (title, why) = (&idle.launch.title, complaint(&idle.output()));
            return Err(LabError::Other(format!("{title} does not count even before the faults: {why}")));
        }
        let (acknowledged, mut writers) = (Acknowledged::default(), JoinSet::new());
        for (seat, node) in stage.nodes().iter().enumerate() {
            writers.spawn(write_to(node.addr(), seat, acknowledged.clone()));
        }
        let ((_, [connections_before, _]), mut outages) = (proxy_counts(&stage).await?, Vec::new());
        for (number, (fault, name)) in FAULTS.into_iter().cycle().take(self.faults).enumerate() {
            eprintln!("[{}/{}] {name}", number + 1, self.faults);
            let absence = Duration::from_millis(order.scenario.down_after_ms);
            outages.push(lose_master(&mut stage, fault, absence, &acknowledged).await?);
        }
        stage.whole(LIMIT).await?;
        until_all_work(&mut applications, now_s(), LIMIT).await;
        let (end_s, (_, [connections, closed])) = (now_s(), proxy_counts(&stage).await?);
        let pauses_of = |times: &[f64]| {
            // A client that has stopped for good has paused until the end.
            let times = [times, &[end_s]].concat();
            Vec::from_iter(outages.iter().map(|(from_s, to_s)| longest_gap_ms(&times, *from_s, *to_s)))
        };
        let mut libraries = Vec::new();
        for mut application in applications {
            let has_quit = application.process.exit_status()?.is_some();
            application.process.kill()?;
            let (account, Launch { title, key, .. }) = (application.account(), application.launch);
            let (master, rounds) =
                (&stage.nodes()[stage.masters[0]], (account.times_s().len() + account.errors) as u64);
            let [count, a, b]: [u64; 3] =
                master.ask(&["MGET", &key, &format!("{key}:a"), &format!("{key}:b")]).await?;
            let is_right = a == b && (rounds..=rounds + 1).contains(&count) && (rounds..=count).contains(&a);
            let errors = account.errors + usize::from(has_quit || !is_right);
            libraries.push(Counted { title, rounds, errors, pauses_ms: pauses_of(&account.times_s()) });
        }
        let times =
            Vec::from_iter(acknowledged.lock().expect("no writer panics").iter().map(|(at_s, _)| *at_s));
        Ok(Series {
            pauses_ms: pauses_of(&times),
            libraries,
            reconnects: connections - connections_before,
            closed,
        })
    }
}

/// The proxy's address, the number of its clients so far, and the number that it has closed.
async fn proxy_counts(stage: &Stage) -> Result<(SocketAddr, [u64; 2])> {
    let proxy = stage.proxy().expect("the scenario has a proxy");
    Ok((
        proxy.addr(),
        [proxy.metric("connections").await? as u64, proxy.metric("closed_clients").await? as u64],
    ))
}

/// Tries to write to one node for ever, whatever its role.
async fn write_to(addr: SocketAddr, seat: usize, acknowledged: Acknowledged) {
    loop {
        let Ok(mut connection) = client::connect_as(User::Application, addr, Duration::from_secs(1)).await
        else {
            sleep(PAUSE).await;
            continue;
        };
        loop {
            match cmd(&["INCR", "{k}servers"]).exec_async(&mut connection).await {
                Ok(()) => acknowledged.lock().expect("no writer panics").push((now_s(), seat)),
                Err(error) if error.code().is_none() => break,
                Err(_) => {}
            }
            sleep(PAUSE).await;
        }
    }
}

/// Injects a fault, and mends it after the failover. Returns the times of the fault and of the successor's first write.
///
/// A host stays away for `absence`. The voters would be more patient next time with one that is back sooner.
async fn lose_master(
    stage: &mut Stage,
    fault: Fault,
    absence: Duration,
    acknowledged: &Acknowledged,
) -> Result<(f64, f64)> {
    stage.whole(LIMIT).await?;
    // The fault falls anywhere between two pings.
    sleep(Duration::from_millis(rand::random_range(200..700))).await;
    let (master, fault_s) = (stage.masters[0], now_s());
    let host = stage.host_of(master);
    let others = Vec::from_iter((0..stage.hosts.count).filter(|other| *other != host));
    match fault {
        Fault::Kill => stage.nodes_mut()[master].kill()?,
        Fault::DeadHost => {
            stage.cut_off(master)?;
            stage
                .servers_mut()
                .filter(|(seat, _)| *seat == master)
                .try_for_each(|(_, server)| server.kill())?;
        }
        Fault::Partition => others.iter().try_for_each(|other| stage.hosts.net()?.silence(host, *other))?,
        Fault::Switchover => stage.fail_over(master, true).await?,
    }
    let served_s = wait::calmly_until("another node takes writes", LIMIT, async || {
        let writes = acknowledged.lock().expect("no writer panics");
        let since_fault = writes.iter().rev().take_while(|(at_s, _)| *at_s > fault_s);
        since_fault.filter(|(_, seat)| *seat != master).last().map(|(at_s, _)| *at_s).ok_or("none does")
    })
    .await?;
    sleep(if matches!(fault, Fault::Kill | Fault::Switchover) { SETTLE } else { absence }).await;
    match fault {
        Fault::DeadHost => stage.hosts.net()?.heal()?,
        Fault::Partition => others.iter().try_for_each(|other| stage.hosts.net()?.unsilence(host, *other))?,
        Fault::Kill | Fault::Switchover => {}
    }
    for (_, server) in stage.servers_mut().filter(|(_, server)| !server.is_up()) {
        server.revive().await?;
    }
    Ok((fault_s, served_s))
}

impl Series {
    /// The libraries that have noticed more than a pause.
    pub fn troubled(&self) -> Vec<&str> {
        self.libraries.iter().filter(|library| library.errors > 0).map(|library| &library.title[..]).collect()
    }

    /// The servers' pauses, and by how much each library's are longer: for each kind of fault the median, and the worst in brackets.
    pub fn table(&self) -> Table {
        let mut table =
            Table::new(&[&[""][..], &FAULTS.map(|(_, name)| name), &["rounds", "errors"]].concat());
        let cells = |title: &str, values_ms: &[f64]| {
            let mut cells = vec![title.to_owned()];
            for kind in 0..FAULTS.len() {
                let own = || values_ms.iter().copied().skip(kind).step_by(FAULTS.len());
                cells.push(format!("{} ({})", figure(median(own()), 0), figure(own().reduce(f64::max), 0)));
            }
            cells
        };
        table.row([cells("the servers' pause", &self.pauses_ms), vec![String::new(); 2]].concat());
        for Counted { title, rounds, errors, pauses_ms } in &self.libraries {
            let beyond_ms =
                Vec::from_iter(pauses_ms.iter().zip(&self.pauses_ms).map(|(own, servers)| own - servers));
            table.row(
                [cells(&format!("+ {title}"), &beyond_ms), vec![rounds.to_string(), errors.to_string()]]
                    .concat(),
            );
        }
        table
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_library_is_compared_with_the_servers_in_the_same_fault() {
        let pauses_ms = vec![110.0, 420.0, 500.0, 50.0, 330.0];
        let libraries = vec![Counted { title: "a".into(), rounds: 9, errors: 1, pauses_ms }];
        let series =
            Series { pauses_ms: vec![100.0, 400.0, 500.0, 40.0, 300.0], libraries, reconnects: 0, closed: 0 };
        assert_eq!(series.table().body()[1], ["+ a", "20 (30)", "20 (20)", "0 (0)", "10 (10)", "9", "1"]);
        assert_eq!(series.troubled(), ["a"]);
    }
}
