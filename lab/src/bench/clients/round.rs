//! One failover of a fresh deployment, with all drivers writing to the master that fails.

use std::path::{Path, PathBuf};
use std::time::Duration;

use super::account::{Account, Noticed, now_s};
use super::libraries::{Driver, complaint, link_node_modules};
use super::{Options, Settings, Setup};
use crate::client::Role;
use crate::cluster::{Cluster, LIMIT, key_in};
use crate::compare::init::OUTPUT;
use crate::compare::round::Order;
use crate::compare::stage::Stage;
use crate::deployment::Deployment;
use crate::error::{LabError, Result};
use crate::failover::Fault;
use crate::process::Process;
use crate::scratch::Scratch;
use crate::server::Server;
use crate::wait;

/// The interval between reads of the drivers' output. Drivers record their own times, so it affects no figure.
const READ_INTERVAL: Duration = Duration::from_millis(200);

/// A running driver.
struct Application {
    driver: usize,
    settings: Settings,
    key: String,
    log: PathBuf,
    process: Process,
}

impl Application {
    fn output(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(&self.log).unwrap_or_default()).into_owned()
    }

    fn account(&self) -> Account {
        Account::read(&self.output())
    }
}

/// A client driver's index, its settings, and its figures for the failover.
pub(super) type Outcome = (usize, Settings, Noticed);

pub(super) async fn run(
    options: &Options,
    drivers: &[Driver],
    setup: &Setup,
    fault: Fault,
) -> Result<Vec<Outcome>> {
    let scratch = Scratch::new(options.keep)?;
    if options.keep {
        eprintln!(
            "{} mode, {}: files and logs are in {}",
            setup.mode(),
            fault.name(),
            scratch.path().display()
        );
    }
    match setup {
        Setup::Sentinel(shape) => {
            let mut deployment = Deployment::start(shape, scratch).await?;
            let applications =
                start(drivers, setup, &deployment.sentinels, &deployment.scratch().subdir("clients")?)
                    .await?;
            let replicas: Vec<usize> = (1..deployment.nodes.len()).collect();
            fail_over(applications, &mut deployment.nodes, 0, &replicas, fault, options.timeout).await
        }
        Setup::Cluster(shape) => {
            let mut cluster = Cluster::start(shape, scratch).await?;
            let applications =
                start(drivers, setup, &cluster.nodes, &cluster.scratch().subdir("clients")?).await?;
            let replicas = cluster.synced_replicas(0).await?;
            fail_over(applications, &mut cluster.nodes, 0, &replicas, fault, options.timeout).await
        }
        Setup::Init(scenario, system) => {
            let order = Order::here(*scenario.clone(), system.clone(), scenario.modes[0]);
            let mut stage = Stage::start(&order, scratch.path()).await?;
            let dir = scratch.path().join(OUTPUT).join("application");
            link_node_modules(&dir)?;
            let seeds = if stage.sentinels().is_empty() { stage.nodes() } else { stage.sentinels() };
            let applications = start(drivers, setup, seeds, &dir).await?;
            // While the drivers start, a replica may fall out of the set.
            stage.whole(LIMIT).await?;
            let master = stage.masters[0];
            let replicas = Vec::from_iter(stage.shard(0).filter(|node| *node != master));
            fail_over(applications, stage.nodes_mut(), master, &replicas, fault, options.timeout).await
        }
    }
}

/// Starts the client drivers, and returns those that succeed in writing.
async fn start(drivers: &[Driver], setup: &Setup, seeds: &[Server], dir: &Path) -> Result<Vec<Application>> {
    let tag = key_in(0);
    let mut applications = Vec::new();
    for (index, driver) in drivers.iter().enumerate().filter(|(_, driver)| setup.suits(driver.library)) {
        for settings in Settings::BOTH {
            let name = format!("{}-{}", driver.library.name, settings.name());
            let (key, log) = (format!("{{{tag}}}{name}"), dir.join(name + ".log"));
            let mut args = driver.args.clone();
            let has_file = setup.has_login() && settings == Settings::Recommended;
            let variant = format!("{}-{}", setup.mode(), if has_file { "init" } else { settings.name() });
            args.extend([variant, key.clone(), setup.timeout_ms().to_string()]);
            args.extend(seeds.iter().map(|seed| seed.addr().to_string()));
            let process = Process::spawn(&driver.program, &args, None, dir, &log)?;
            applications.push(Application { driver: index, settings, key, log, process });
        }
    }
    // All drivers load their libraries at once, which takes some of them a second of processor time.
    until_all_work(&mut applications, 0.0, 3 * LIMIT).await;
    applications.retain(|application| {
        let works = application.account().works_after(0.0);
        if !works {
            let (name, why) = (drivers[application.driver].library.name, complaint(&application.output()));
            eprintln!(
                "leaving out {name} in {} mode, which does not write even before the fault: {why}",
                setup.mode()
            );
        }
        works
    });
    Ok(applications)
}

/// Waits, for `limit` at most, until each application has either written after `moment_s` or exited.
async fn until_all_work(applications: &mut [Application], moment_s: f64, limit: Duration) {
    let deadline = tokio::time::Instant::now() + limit;
    for application in applications {
        while !application.account().works_after(moment_s)
            && matches!(application.process.exit_status(), Ok(None))
            && tokio::time::Instant::now() < deadline
        {
            tokio::time::sleep(READ_INTERVAL).await;
        }
    }
}

/// Injects the fault into the master.
async fn fail_over(
    mut applications: Vec<Application>,
    nodes: &mut [Server],
    master: usize,
    replicas: &[usize],
    fault: Fault,
    timeout: Duration,
) -> Result<Vec<Outcome>> {
    // Wait a random time, so that the fault falls anywhere between two pings.
    tokio::time::sleep(Duration::from_millis(rand::random_range(0..1_000))).await;
    if !matches!(nodes[master].role().await?, Role::Master { .. }) {
        return Err(LabError::Other(
            "the master was replaced before the fault: the machine is too busy for this --down-after-ms"
                .into(),
        ));
    }
    if fault == Fault::Sigstop { nodes[master].freeze() } else { nodes[master].kill() }?;
    let fault_s = now_s();
    until_all_work(&mut applications, fault_s, timeout).await;
    applications.iter_mut().try_for_each(|application| application.process.kill())?;

    let successor = wait::until("a replica has become the master", LIMIT, async || {
        for &replica in replicas {
            if let Ok(Role::Master { .. }) = nodes[replica].role().await {
                return Ok(replica);
            }
        }
        Err("none has")
    })
    .await?;
    let mut outcomes = Vec::new();
    for application in &applications {
        let read = async || nodes[successor].ask::<Vec<u64>>(&["LRANGE", &application.key, "0", "-1"]).await;
        let stored = wait::until("the new master serves", LIMIT, read).await?;
        outcomes.push((
            application.driver,
            application.settings,
            application.account().noticed(fault_s, &stored),
        ));
    }
    Ok(outcomes)
}
