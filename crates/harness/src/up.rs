//! `redoubt-lab up`: a deployment to use, and the commands that reach it.

use std::collections::HashMap;
use std::path::Path;
use std::time::{Duration, Instant};

use crate::binaries::ctl_built;
use crate::cluster::LIMIT;
use crate::compare::System;
use crate::compare::init::OUTPUT;
use crate::compare::results::Mode;
use crate::compare::round::Order;
use crate::compare::scenario::Scenario;
use crate::compare::stage::Stage;
use crate::deployment::MASTER_NAME;
use crate::error::Result;
use crate::logins::{Login, User};
use crate::process::Process;
use crate::scratch::Scratch;
use crate::server::Server;
use crate::standing::Standing;
use crate::wait;

/// The services that `up` adds to a deployment.
#[derive(Clone, Copy, Debug)]
pub struct Extras {
    /// `redoubtctl console` runs too. It needs the files of `init`.
    pub console: bool,
    /// An archiver runs too, with the same need.
    pub archive: bool,
    /// The time after which a server that has ended is started again, if ever.
    pub restart_after: Option<Duration>,
}

/// Starts `scenario`'s deployment, says how to reach it, and keeps it running until `down`, or until the future is
/// dropped.
pub async fn up(mut scenario: Scenario, system: System, scratch: Scratch, extras: Extras) -> Result<()> {
    println!("{}", starting(&scenario));
    scenario.node_config.extend(extras.archive.then(|| "repl-stamps yes".into()));
    let (mode, is_from_init) = (scenario.modes[0], scenario.init);
    let stage = Stage::start(&Order::here(scenario, system, mode), scratch.path()).await?;
    let application = Application::of(&stage.nodes()[0], &scratch.path().join(OUTPUT).join("application"));
    if let Some(file) = &application.password_file {
        println!(
            "\nFirst take the password of the user `application`:\n  export REDISCLI_AUTH=$(cat {file})"
        );
    }
    match mode {
        Mode::Sentinel => under_sentinels(&stage, &application, is_from_init),
        Mode::Cluster => in_a_cluster(&stage, &application, is_from_init).await,
    }
    if let Some(proxy) = stage.proxy() {
        let user = if application.password_file.is_some() { " --user application" } else { "" };
        println!(
            "Through the proxy, which hides every failover:\n  redis-cli -p {}{user}",
            proxy.addr().port()
        );
    }
    if is_from_init {
        let file = shell_word(&stage.ctl_file());
        println!(
            "Operate it, from a terminal that does not have the application's password:\n  unset REDISCLI_AUTH\n  export REDOUBTCTL_CONFIG={file}\n  redoubtctl status\n  redoubtctl switchover"
        );
    }
    // Suggest a kill only if the survivors can replace the master.
    let has_majority = mode == Mode::Sentinel || is_from_init || stage.masters.len() >= 3;
    if has_majority && stage.nodes().len() > stage.masters.len() {
        println!("Fail over by force:\n  kill -9 {}", stage.nodes()[stage.masters[0]].pid()?);
    }
    if let Some(delay) = extras.restart_after {
        println!("A server that you kill starts again after {delay:?}.");
    }
    let archiver = if extras.archive {
        println!("Undo a FLUSHALL, with the command that this prints:\n  redoubtctl archive log FLUSHALL");
        Some(stage.start_archiver(&ctl_built(None)?, &scratch.path().join("archive")).await?)
    } else {
        None
    };
    let console = if extras.console { Some(start_console(&stage, scratch.path()).await?) } else { None };
    let mut ended = HashMap::new();
    let tend = async |(stage, _): &mut (Stage, [Option<Process>; 2])| {
        if let Some(delay) = extras.restart_after {
            restart_ended(stage, &mut ended, delay);
        }
    };
    Standing::announce(&scratch, stage.nodes(), stage.sentinels())?
        .hold((stage, [console, archiver]), tend)
        .await
}

/// Starts `redoubtctl console`, and prints its address.
async fn start_console(stage: &Stage, folder: &Path) -> Result<Process> {
    let log = folder.join("console.log");
    let console = stage.start_ctl(&ctl_built(None)?, "console", &log)?;
    let url = wait::calmly_until("`redoubtctl console` prints its address", LIMIT, async || {
        let said = std::fs::read_to_string(&log).unwrap_or_default();
        let url = said.split_whitespace().find(|word| word.starts_with("http://")).map(String::from);
        url.ok_or(said)
    });
    println!("See it in a browser:\n  {}", url.await?);
    Ok(console)
}

/// Starts the servers that ended `delay` ago. `ended` has the time at which each was found so, by its name.
fn restart_ended(stage: &mut Stage, ended: &mut HashMap<String, Instant>, delay: Duration) {
    for (_, server) in stage.servers_mut() {
        let name = server.name().to_owned();
        if server.reap().is_some() {
            ended.insert(name, Instant::now());
        } else if ended.get(&name).is_some_and(|since| since.elapsed() >= delay) {
            ended.remove(&name);
            match server.spawn().and_then(|()| server.pid()) {
                Ok(pid) => println!("{name} runs again, as process {pid}"),
                Err(error) => println!("{name} stays down: {error}"),
            }
        }
    }
}

/// The first line of `up` and of `demo`.
pub fn starting(scenario: &Scenario) -> String {
    let (masters, nodes, sentinels) = scenario.size(scenario.modes[0]);
    let origin = if scenario.init { " with the files of `redoubtctl init`" } else { "" };
    match scenario.modes[0] {
        Mode::Sentinel => {
            format!("starting a master, {} replicas and {sentinels} Sentinels{origin} ...", nodes - 1)
        }
        Mode::Cluster => {
            format!("starting a cluster (masters: {masters}, replicas: {}){origin} ...", nodes - masters)
        }
    }
}

/// What an application needs to connect, as words for redis-cli and as arguments for redis-py.
#[derive(Default)]
struct Application {
    password_file: Option<String>,
    flags: String,
    arguments: String,
}

impl Application {
    /// `folder` is the one that `init` writes for applications.
    fn of(node: &Server, folder: &Path) -> Application {
        let (login, mut all) = (Login::at(node.addr(), User::Application), Application::default());
        if login.certificates.is_some() {
            (all.flags, all.arguments) = (" --tls".into(), ", ssl=True".into());
        }
        for (file, flag, argument) in [
            ("ca.crt", "--cacert", "ssl_ca_certs"),
            ("application.crt", "--cert", "ssl_certfile"),
            ("application.key", "--key", "ssl_keyfile"),
        ] {
            if let Some(file) = Some(folder.join(file)).filter(|file| file.exists()) {
                all.flags += &format!(" {flag} {}", shell_word(&file));
                all.arguments += &format!(", {argument}={file:?}");
            }
        }
        if let Some((name, _)) = login.credentials {
            let file = folder.join("password");
            all.flags += &format!(" --user {name}");
            all.arguments += &format!(", username={name:?}, password=open({file:?}).read().strip()");
            all.password_file = Some(shell_word(&file));
        }
        all
    }

    fn redis_cli(&self, server: &Server, options: &str) -> String {
        let host = Some(server.host()).filter(|host| host != "127.0.0.1").map(|host| format!(" -h {host}"));
        format!("redis-cli{options}{} -p {}{}", host.unwrap_or_default(), server.port(), self.flags)
    }
}

fn under_sentinels(stage: &Stage, application: &Application, is_from_init: bool) {
    println!("\nData nodes (the first is the master now):");
    for node in stage.nodes() {
        println!("  {:11} {}", node.name(), application.redis_cli(node, ""));
    }
    println!("Sentinels:");
    for sentinel in stage.sentinels() {
        println!("  {:11} {} SENTINEL masters", sentinel.name(), application.redis_cli(sentinel, ""));
    }
    let sentinels =
        stage.sentinels().iter().map(|sentinel| format!("({:?}, {})", sentinel.host(), sentinel.port()));
    let (sentinels, mut logins) = (Vec::from_iter(sentinels).join(", "), "");
    println!("From Python (pip install redis):\n  from redis.sentinel import Sentinel");
    if let Some(arguments) = application.arguments.strip_prefix(", ") {
        println!("  login = dict({arguments})");
        logins = ", sentinel_kwargs=login, **login";
    }
    println!("  master = Sentinel([{sentinels}]{logins}).master_for({MASTER_NAME:?})");
    println!("  master.set(\"greeting\", \"hello\")");
    if !is_from_init && stage.nodes().len() > 1 {
        let cli = application.redis_cli(&stage.sentinels()[0], "");
        println!("Fail over by hand:\n  {cli} SENTINEL failover {MASTER_NAME}");
    }
}

async fn in_a_cluster(stage: &Stage, application: &Application, is_from_init: bool) {
    let (nodes, slots) = (stage.nodes(), stage.slots().await);
    println!("\nNodes, with the roles that they have now:");
    for (index, node) in nodes.iter().enumerate() {
        let shard = index % slots.len();
        let role = match (slots[shard].first(), slots[shard].last()) {
            (Some(low), Some(high)) if stage.masters[shard] == index => {
                format!("master of slots {low}-{high}")
            }
            _ => format!("replica of {}", nodes[stage.masters[shard]].name()),
        };
        println!("  {:8} {}   {role}", node.name(), application.redis_cli(node, " -c"));
    }
    if !is_from_init {
        println!("Look at it:\n  redoubtctl cluster check {}", nodes[0].addr());
    }
    println!("From Python (pip install redis):\n  from redis.cluster import RedisCluster");
    let (host, port, arguments) = (nodes[0].host(), nodes[0].port(), &application.arguments);
    println!("  RedisCluster({host:?}, {port}{arguments}).set(\"greeting\", \"hello\")");
    if let Some(replica) = nodes.get(slots.len()).filter(|_| !is_from_init) {
        println!("Fail over by hand:\n  {} CLUSTER FAILOVER", application.redis_cli(replica, ""));
    }
}

fn shell_word(path: &Path) -> String {
    crate::tool::shell_word(&path.to_string_lossy())
}
