//! One round: load, fault, new master, return of the old one, final check.
//!
//! It serves the tests that have set up a deployment of their own, such as one with mixed programs. Figures for people
//! come from the rounds of [`compare`](crate::compare).

use std::time::{Duration, Instant};

use crate::binaries::is_ours;
use crate::client::Role;
use crate::deployment::{Deployment, MASTER_NAME};
use crate::error::{LabError, Result};
pub use crate::fault::Fault;
use crate::history::{Anomaly, History, Request, check};
use crate::server::Server;
use crate::subscription::{Event, Subscription};
use crate::traffic::{Pace, Traffic};
use crate::wait;

/// The timeout for a failover; several times what Redis needs.
const FAILOVER_LIMIT: Duration = Duration::from_secs(40);
/// The timeout for the old master's return. Redis's Sentinel corrects it only after eight seconds and its next INFO.
const RETURN_LIMIT: Duration = Duration::from_secs(60);

/// The measurements of one round.
#[derive(Debug, Clone)]
pub struct Figures {
    /// The fault that was injected into the master.
    pub fault: Fault,
    /// The time from the last write acknowledged by the old master to the first by the new master.
    pub outage_ms: f64,
    /// The configured part of the outage: `down-after-milliseconds`, or `down-on-refused` for a killed process.
    pub detection_ms: u64,
    /// The rest of the outage: extra detection time, agreement, promotion, notifying clients.
    pub beyond_ms: f64,
    /// The time from the fault to the first `+sdown` of any Sentinel.
    pub sdown_ms: Option<f64>,
    /// The time from the fault to the first `+switch-master` of any Sentinel.
    pub switch_ms: Option<f64>,
    /// The number of needless failovers: each `+switch-master` after a Sentinel's first.
    pub spurious: usize,
    /// Writes acknowledged in the whole round.
    pub acknowledged: u64,
    /// Acknowledged writes that the new master does not have at the end.
    pub lost: usize,
}

/// The fault and the load of a round.
#[derive(Debug, Clone, Copy)]
pub struct Plan {
    /// The fault to inject into the master.
    pub fault: Fault,
    /// The number of writers and their pace.
    pub pace: Pace,
    /// How long the writers run before the fault, and again before the old master returns.
    pub steady: Duration,
}

/// Runs one round on a settled deployment. `say` is called for each step as it happens; `on_load` is given the load's
/// counter.
pub async fn round(
    deployment: &mut Deployment,
    subscription: &Subscription,
    plan: Plan,
    detection_ms: u64,
    say: &dyn Fn(String),
    on_load: &dyn Fn(&Traffic),
) -> Result<Figures> {
    let old = deployment.settled(FAILOVER_LIMIT).await?;
    let traffic = Traffic::of_writers(deployment, old, subscription, plan.pace)?;
    on_load(&traffic);
    traffic.advances(100).await?;
    tokio::time::sleep(plan.steady).await;

    let events_before = subscription.events(0).len();
    let (old_addr, fault_us) = (deployment.nodes[old].addr(), traffic.now_us());
    let fault_at = inject(deployment, old, plan.fault, say).await?;
    let by_another = |write: &Request| write.node != old_addr && write.done_us > fault_us;
    let first = traffic.acknowledges("another master acknowledges a write", by_another).await?;
    let outage = traffic.outage_before(&first);
    let name = deployment.nodes[deployment.node_at(first.node.port())?].name();
    say(format!(
        "{name} is the new master and takes writes, {outage:.0} ms after the last one to {}",
        deployment.nodes[old].name()
    ));
    traffic.advances(100).await?;
    tokio::time::sleep(plan.steady).await;

    heal(deployment, old, plan.fault, say).await?;
    // The current master is usually still the promoted node, but a spurious failover may have changed it.
    let new = follows_a_master(deployment, old).await?;
    let name = deployment.nodes[new].name().to_string();
    say(format!("{} follows {name} as its replica", deployment.nodes[old].name()));

    let mut history = traffic.stop().await?;
    traffic.read_finals(&mut history, &[deployment.nodes[new].addr()]).await?;
    let findings = check(&history);
    if let Some(lost) = findings.anomalies.get(&Anomaly::Lost) {
        say(format!("{} acknowledged writes are not on {name}, e.g. {}", lost.len(), lost[0]));
    }
    same_data(&traffic, &history, &deployment.nodes[new], &deployment.nodes[old]).await?;
    say(format!("{} has all data of {name}", deployment.nodes[old].name()));

    let events = subscription.events(events_before);
    let since_fault = |at: Instant| millis(at.saturating_duration_since(fault_at));
    Ok(Figures {
        fault: plan.fault,
        outage_ms: outage,
        detection_ms,
        beyond_ms: outage - detection_ms as f64,
        sdown_ms: events.iter().find(|event| event.channel == "+sdown").map(|event| since_fault(event.at)),
        switch_ms: events
            .iter()
            .find(|event| event.channel == "+switch-master")
            .map(|event| since_fault(event.at)),
        spurious: spurious(&events, deployment.sentinels.len()),
        acknowledged: findings.acknowledged as u64,
        lost: findings.count(Anomaly::Lost),
    })
}

/// Injects the fault. Returns the instant just before it.
async fn inject(
    deployment: &mut Deployment,
    victim: usize,
    fault: Fault,
    say: &dyn Fn(String),
) -> Result<Instant> {
    let node = &mut deployment.nodes[victim];
    let at = Instant::now();
    match fault {
        Fault::Sigkill => node.kill()?,
        Fault::Sigstop => node.freeze()?,
        Fault::Coordinated => {
            let sentinel = &deployment.sentinels[0];
            let request = ["SENTINEL", "FAILOVER", MASTER_NAME, "COORDINATED"];
            let words = if is_ours(sentinel.program()) { &request[..] } else { &request[..3] };
            let () = sentinel.ask(words).await?;
        }
        _ => return Err(fault.is_not_offered()),
    }
    let node = &deployment.nodes[victim];
    let (name, port) = (node.name(), node.port());
    say(match fault {
        Fault::Sigkill => format!("{name}, the master on port {port}, is killed (SIGKILL)"),
        Fault::Sigstop => format!("{name}, the master on port {port}, hangs (SIGSTOP)"),
        _ => format!("a Sentinel is asked to replace {name}, the master on port {port}"),
    });
    Ok(at)
}

/// Waits until `replica` follows a master with its link up. Returns that master's index.
async fn follows_a_master(deployment: &Deployment, replica: usize) -> Result<usize> {
    let replica = &deployment.nodes[replica];
    let what = format!("{} follows a master", replica.name());
    wait::until(&what, RETURN_LIMIT, async || {
        let text = |error: LabError| error.to_string();
        match replica.role().await.map_err(text)? {
            Role::Replica { master_port, link_up: true, .. } => {
                let master = deployment.node_at(master_port).map_err(text)?;
                match deployment.nodes[master].role().await.map_err(text)? {
                    Role::Master { .. } => Ok(master),
                    role => Err(format!("{}: {role:?}", deployment.nodes[master].name())),
                }
            }
            role => Err(format!("{role:?}")),
        }
    })
    .await
}

async fn heal(deployment: &mut Deployment, victim: usize, fault: Fault, say: &dyn Fn(String)) -> Result<()> {
    let node = &mut deployment.nodes[victim];
    match fault {
        Fault::Sigkill => node.restart().await?,
        Fault::Sigstop => node.thaw()?,
        _ => return Ok(()),
    }
    say(format!("{} runs again, and still takes itself for the master", node.name()));
    Ok(())
}

/// Waits until `replica` holds what `master` holds under the keys of a history, and has no other keys.
pub async fn same_data(
    traffic: &Traffic,
    history: &History,
    master: &Server,
    replica: &Server,
) -> Result<()> {
    let what = format!("{} has the data of {}", replica.name(), master.name());
    let read = async |node: &Server| {
        Ok::<_, LabError>((
            node.ask::<u64>(&["DBSIZE"]).await?,
            traffic.contents(history, &[node.addr()]).await?,
        ))
    };
    wait::calmly_until(&what, RETURN_LIMIT, async || {
        let ((keys_there, there), (keys_here, here)) = (read(master).await?, read(replica).await?);
        let differing = there.iter().filter(|(key, content)| here.get(key) != Some(content)).count();
        if differing > 0 || keys_here != keys_there {
            return Err(LabError::Other(format!("{keys_here} of {keys_there} keys, and {differing} differ")));
        }
        Ok(())
    })
    .await
}

/// The number of failovers after the first, as counted by the Sentinel that saw the most.
fn spurious(events: &[Event], sentinels: usize) -> usize {
    let of = |sentinel| {
        let switches = |event: &&Event| event.sentinel == sentinel && event.channel == "+switch-master";
        events.iter().filter(switches).count()
    };
    (0..sentinels).map(of).max().unwrap_or(0).saturating_sub(1)
}

fn millis(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1_000.0
}

impl Figures {
    /// The figures in one line.
    pub fn summary(&self) -> String {
        format!(
            "outage {:.0} ms: {} ms set for detection, {:.0} ms beyond it; {} writes acknowledged, {} lost",
            self.outage_ms, self.detection_ms, self.beyond_ms, self.acknowledged, self.lost
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_sentinels_second_switch_is_spurious() {
        let start = Instant::now();
        let event = |sentinel, ms: u64, channel: &str| Event {
            at: start + Duration::from_millis(ms),
            sentinel,
            channel: channel.into(),
            message: String::new(),
        };
        let mut events =
            vec![event(0, 5, "+switch-master"), event(1, 2, "+sdown"), event(0, 99, "+switch-master")];
        events.push(event(1, 12, "+switch-master"));
        assert_eq!(spurious(&events, 2), 1, "the second one of the first Sentinel");
    }
}
