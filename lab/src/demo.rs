//! `redoubt-lab demo` and `up`: a deployment to watch, and one to use.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::task::JoinSet;

use crate::client::{self, Role};
use crate::deployment::{Deployment, MASTER_NAME, Shape};
use crate::error::{LabError, Result};
use crate::failover::{self, Plan};
use crate::scratch::Scratch;
use crate::standing::Standing;
use crate::subscription::Subscription;
use crate::traffic::Traffic;
use crate::view::View;

const REFRESH: Duration = Duration::from_millis(250);
const ROLE_LIMIT: Duration = Duration::from_millis(200);

/// The main events of a failover, each with its description. The other events repeat them in more detail.
const TOLD: [(&str, &str); 3] = [
    ("+sdown", "a Sentinel has no answer from the master any more"),
    ("+odown", "the Sentinels agree that the master is down"),
    ("+promoted-slave", "a replica is promoted"),
];

/// Shows one failover from start to end. Fails if an acknowledged write was lost.
pub async fn demo(shape: &Shape, plan: Plan, scratch: Scratch) -> Result<()> {
    let view = Arc::new(View::new());
    view.say(&format!(
        "starting a master, {} replicas and {} Sentinels ...",
        shape.replicas, shape.sentinels
    ));
    let mut deployment = Deployment::start(shape, scratch).await?;
    view.say(&format!(
        "all of them know each other; files and logs are in {}",
        deployment.scratch().path().display()
    ));
    let subscription = Arc::new(Subscription::start(&deployment.sentinel_addrs()).await?);

    let mut watchers = JoinSet::new();
    watchers.spawn(tell_events(view.clone(), subscription.clone()));
    let (load_known, load) = tokio::sync::watch::channel(None);
    let nodes = deployment.nodes.iter().map(|node| (node.name().to_string(), node.addr())).collect();
    watchers.spawn(show_state(view.clone(), nodes, load));

    let say = |line: String| view.say(&line);
    let on_load = |load: &Traffic| {
        load_known.send_replace(Some(Arc::new(load.counter()) as Counter));
        view.say(&format!("{} clients write to the master that the Sentinels name", plan.pace.writers));
    };
    let figures =
        failover::round(&mut deployment, &subscription, plan, shape.detection_ms(plan.fault), &say, &on_load)
            .await?;
    watchers.shutdown().await;
    view.finish();
    conclude(figures.outage_ms, figures.detection_ms, figures.acknowledged, figures.lost)
}

/// Prints a round's figures for people who see them for the first time. Fails if an acknowledged write was lost.
pub(crate) fn conclude(outage_ms: f64, detection_ms: u64, acknowledged: u64, lost: usize) -> Result<()> {
    println!(
        "\nOutage:  {outage_ms:.0} ms, of which {detection_ms} ms are the set time after which a master counts as down.\n\
         Writes:  {acknowledged} acknowledged, {lost} lost."
    );
    match lost {
        0 => Ok(()),
        _ => Err(LabError::Other(format!("{lost} of {acknowledged} acknowledged writes were lost"))),
    }
}

/// A function that returns the number of writes acknowledged so far.
pub(crate) type Counter = Arc<dyn Fn() -> u64 + Send + Sync>;

/// Prints each step of the failover once, when the first Sentinel publishes it.
async fn tell_events(view: Arc<View>, subscription: Arc<Subscription>) {
    let (mut seen, mut steps) = (0, TOLD.to_vec());
    loop {
        for event in subscription.events(seen) {
            seen += 1;
            // Replicas and Sentinels go down as well, but only the master's events are shown.
            let about_master = event.message.starts_with("master ") || event.channel == "+promoted-slave";
            if let Some(at) = steps.iter().position(|(name, _)| about_master && *name == event.channel) {
                let (name, words) = steps.remove(at);
                view.say_at(event.at, &format!("{words} ({name})"));
            }
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Keeps the nodes' roles and the rate of writes at the bottom of the view.
pub(crate) async fn show_state(
    view: Arc<View>,
    nodes: Vec<(String, SocketAddr)>,
    load: tokio::sync::watch::Receiver<Option<Counter>>,
) {
    let mut before = (0, Instant::now());
    loop {
        let total = load.borrow().as_ref().map_or(0, |counter| counter());
        let rate = (total - before.0) as f64 / before.1.elapsed().as_secs_f64().max(0.001);
        before = (total, Instant::now());
        let mut state = Vec::new();
        for (name, addr) in &nodes {
            state.push(format!("{name} :{} {}", addr.port(), describe_role(*addr).await));
        }
        state.push(format!("{rate:.0} writes/s, {total} acknowledged"));
        view.show(state);
        tokio::time::sleep(REFRESH).await;
    }
}

async fn describe_role(addr: SocketAddr) -> String {
    let answer: Result<String> =
        match tokio::time::timeout(ROLE_LIMIT, client::ask(addr, ROLE_LIMIT, &["INFO", "replication"])).await
        {
            Ok(answer) => answer,
            Err(_elapsed) => return "no answer".into(),
        };
    match answer.map(|text| Role::from_info(&client::info_fields(&text))) {
        Ok(Ok(Role::Master { online_replicas, .. })) => format!("master of {online_replicas}"),
        Ok(Ok(Role::Replica { master_port, link_up, .. })) => {
            format!("replica of :{master_port}, link {}", if link_up { "up" } else { "down" })
        }
        Ok(Err(what)) => what,
        Err(LabError::Redis { source, .. }) if source.is_timeout() => "no answer".into(),
        Err(_) => "down".into(),
    }
}

/// Starts a deployment, says how to reach it, and keeps it running until `down`, or until the future is dropped.
pub async fn up(shape: &Shape, node_config: &[String], scratch: Scratch) -> Result<()> {
    println!("starting a master, {} replicas and {} Sentinels ...", shape.replicas, shape.sentinels);
    let node = |_, spec| node_config.iter().fold(spec, crate::server::ServerSpec::line);
    let deployment = Deployment::start_adapted(shape, scratch, node, |_, sentinel| sentinel).await?;
    print!("{}", directions(&deployment));
    Standing::announce(deployment.scratch(), &deployment.nodes, &deployment.sentinels)?.hold(deployment).await
}

fn directions(deployment: &Deployment) -> String {
    let mut text = String::from("\nData nodes (the first is the master now):\n");
    for node in &deployment.nodes {
        text += &format!("  {:11} redis-cli -p {}\n", node.name(), node.port());
    }
    text += "Sentinels:\n";
    for sentinel in &deployment.sentinels {
        text += &format!("  {:11} redis-cli -p {} SENTINEL masters\n", sentinel.name(), sentinel.port());
    }
    let sentinels: Vec<String> =
        deployment.sentinels.iter().map(|sentinel| format!("(\"127.0.0.1\", {})", sentinel.port())).collect();
    text += &format!(
        "From Python (pip install redis):\n\
         \x20 from redis.sentinel import Sentinel\n\
         \x20 master = Sentinel([{}]).master_for(\"{MASTER_NAME}\")\n\
         \x20 master.set(\"greeting\", \"hello\")\n",
        sentinels.join(", ")
    );
    if let ([sentinel, ..], [node, _replica, ..]) = (&deployment.sentinels[..], &deployment.nodes[..]) {
        text += "Fail over by hand, and by force:\n";
        text += &format!("  redis-cli -p {} SENTINEL failover {MASTER_NAME}\n", sentinel.port());
        if let Ok(pid) = node.pid() {
            text += &format!("  kill -9 {pid}\n");
        }
    }
    text
}
