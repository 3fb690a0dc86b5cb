//! One failover of a fresh deployment, with all drivers writing to the master that fails.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use redoubt_harness::client::Role;
use redoubt_harness::cluster::{Cluster, LIMIT, key_in};
use redoubt_harness::compare::init::OUTPUT;
use redoubt_harness::compare::round::Order;
use redoubt_harness::compare::stage::Stage;
use redoubt_harness::deployment::Deployment;
use redoubt_harness::error::{LabError, Result};
use redoubt_harness::fault::Fault;
use redoubt_harness::scratch::Scratch;
use redoubt_harness::server::Server;
use redoubt_harness::wait;
use serde::{Deserialize, Serialize};

use super::account::{Noticed, now_s};
use super::application::{Application, Launch, until_all_work};
use super::libraries::{Driver, complaint, link_node_modules};
use super::{Options, Settings, Setup, isolation};

/// The hidden subcommand that runs a round in namespaces of its own, from the files in its working directory.
pub const VERB: &str = "run-clients-round";
/// How long such a round may take, besides the patience for its clients.
const ROUND_LIMIT: Duration = Duration::from_secs(3_600);

/// The drivers that a round starts, its fault, and the time for which it waits for them.
#[derive(Serialize, Deserialize)]
struct Plan {
    /// Each with the index of its driver, and its settings.
    launches: Vec<(usize, Settings, Launch)>,
    fault: Fault,
    timeout: Duration,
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
    let plan = Plan { launches: launches(drivers, setup), fault, timeout: options.timeout };
    let addresses = |servers: &[Server]| Vec::from_iter(servers.iter().map(Server::addr));
    match setup {
        Setup::Sentinel(shape) => {
            let mut deployment = Deployment::start(shape, scratch).await?;
            let dir = deployment.scratch().subdir("clients")?;
            let applications = plan.start(&addresses(&deployment.sentinels), &dir).await?;
            let replicas: Vec<usize> = (1..deployment.nodes.len()).collect();
            await_the_moment(&deployment.nodes[0]).await?;
            signal(&mut deployment.nodes[0], fault)?;
            plan.follow(applications, &deployment.nodes, &replicas).await
        }
        Setup::Cluster(shape) => {
            let mut cluster = Cluster::start(shape, scratch).await?;
            let dir = cluster.scratch().subdir("clients")?;
            let applications = plan.start(&addresses(&cluster.nodes), &dir).await?;
            let replicas = cluster.synced_replicas(0).await?;
            await_the_moment(&cluster.nodes[0]).await?;
            signal(&mut cluster.nodes[0], fault)?;
            plan.follow(applications, &cluster.nodes, &replicas).await
        }
        Setup::Init(scenario, system) => {
            let here = Order::here(*scenario.clone(), system.clone(), scenario.modes[0]);
            let order = Order { netns: fault == Fault::Cut, ..here };
            // Node.js also looks in the folders above an application's own.
            link_node_modules(scratch.path())?;
            if order.has_hosts() {
                isolation::run(VERB, &plan, &order, scratch.path(), ROUND_LIMIT + plan.timeout).await
            } else {
                plan.run_on_stage(&order, scratch.path()).await
            }
        }
    }
}

/// Runs the round whose folder is the working directory.
pub async fn serve() -> Result<()> {
    isolation::serve(async |plan: Plan, order, folder| plan.run_on_stage(order, folder).await).await
}

fn launches(drivers: &[Driver], setup: &Setup) -> Vec<(usize, Settings, Launch)> {
    let (tag, mode, mut all) = (key_in(0), setup.mode(), Vec::new());
    for (index, driver) in drivers.iter().enumerate().filter(|(_, driver)| setup.suits(driver.library)) {
        for settings in Settings::BOTH {
            let name = format!("{}-{}", driver.library.name, settings.name());
            let has_file = setup.has_login() && settings == Settings::Recommended && mode != "vip";
            let variant = format!("{mode}-{}", if has_file { "init" } else { settings.name() });
            let key = format!("{{{tag}}}{name}");
            all.push((
                index,
                settings,
                Launch {
                    title: format!("{} in {mode} mode", driver.library.name),
                    args: [&driver.args[..], &[variant, key.clone(), setup.timeout_ms().to_string()]]
                        .concat(),
                    key,
                    log: name + ".log",
                    program: driver.program.clone(),
                },
            ));
        }
    }
    all
}

impl Plan {
    async fn run_on_stage(&self, order: &Order, folder: &Path) -> Result<Vec<Outcome>> {
        let mut stage = Stage::start(order, folder).await?;
        let applications = self.start(&stage.entrances(), &folder.join(OUTPUT).join("application")).await?;
        // While the drivers start, a replica may fall out of the set.
        stage.whole(LIMIT).await?;
        let master = stage.masters[0];
        let replicas = Vec::from_iter(stage.shard(0).filter(|node| *node != master));
        await_the_moment(&stage.nodes()[master]).await?;
        match self.fault {
            Fault::Cut => stage.cut_off(master)?,
            fault => signal(&mut stage.nodes_mut()[master], fault)?,
        }
        self.follow(applications, stage.nodes(), &replicas).await
    }

    /// Starts the client drivers, and returns those that succeed in writing.
    async fn start(&self, seeds: &[SocketAddr], dir: &Path) -> Result<Vec<Application>> {
        let mut applications = Vec::new();
        for (.., launch) in &self.launches {
            applications.push(Application::start(launch.clone(), seeds, dir)?);
        }
        // All drivers load their libraries at once, which takes some of them a second of processor time.
        until_all_work(&mut applications, 0.0, 3 * LIMIT).await;
        applications.retain(|application| {
            let works = application.account().works_after(0.0);
            if !works {
                let (title, why) = (&application.launch.title, complaint(&application.output()));
                eprintln!("leaving out {title}, which does not write even before the fault: {why}");
            }
            works
        });
        Ok(applications)
    }

    /// Waits for the clients after a fault that has just begun, and reads their lists from the new master.
    async fn follow(
        &self,
        mut applications: Vec<Application>,
        nodes: &[Server],
        replicas: &[usize],
    ) -> Result<Vec<Outcome>> {
        let fault_s = now_s();
        until_all_work(&mut applications, fault_s, self.timeout).await;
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
        for (driver, settings, Launch { key, .. }) in &self.launches {
            let Some(application) = applications.iter().find(|running| running.launch.key == *key) else {
                continue;
            };
            let read = async || nodes[successor].ask::<Vec<u64>>(&["LRANGE", key, "0", "-1"]).await;
            let stored = wait::until("the new master serves", LIMIT, read).await?;
            outcomes.push((*driver, *settings, application.account().noticed(fault_s, &stored)));
        }
        Ok(outcomes)
    }
}

/// Waits a random time, so that the fault falls anywhere between two pings.
async fn await_the_moment(master: &Server) -> Result<()> {
    tokio::time::sleep(Duration::from_millis(rand::random_range(0..1_000))).await;
    if matches!(master.role().await?, Role::Master { .. }) {
        return Ok(());
    }
    Err(LabError::Other(
        "the master was replaced before the fault: the machine is too busy for this --down-after-ms".into(),
    ))
}

fn signal(master: &mut Server, fault: Fault) -> Result<()> {
    if fault == Fault::Sigstop { master.freeze() } else { master.kill() }
}
