//! The duty of a cluster's first companion: creates the cluster when the nodes of all pods are new.
//!
//! With `--wait`, Helm runs `settle` only once the application is ready, which may wait for the cluster. That hook still
//! finishes a creation whose companion was killed. New nodes know no others, so a lease could not keep the two apart.
//! Instead the companion names its connection to its own node.

use std::collections::BTreeSet;
use std::time::Duration;

use redoubt_admin::deployment::field;
use redoubt_admin::link::{Link, text};
use redoubt_admin::options::Options;
use redoubt_admin::{Result, error};

use super::companion::Companion;
use super::enter;
use super::layout::{Layout, Release, set_of};
use super::shards::{self, INTERVAL, Node};
use crate::ctl::Ctl;

const NAME: &str = "companion:founding";
/// The longest wait within a creation.
const TIMEOUT_MS: u64 = 60_000;

/// The pod whose companion has this duty.
pub fn first_pod(release: &Release) -> String {
    format!("{}-shard0-0", release.name)
}

/// Fails while the companion is creating the cluster.
pub fn demand_over(ctl: &Ctl, release: &Release) -> Result {
    let pod = first_pod(release);
    if ctl.connect(&release.node(&pod))?.clients()?.iter().any(|client| field(client, "name") == NAME) {
        return Err(error!("{pod} is creating the cluster. If that lasts, see its companion's log."));
    }
    Ok(())
}

#[derive(Default)]
pub struct Founding {
    link: Option<Link>,
    /// The connection that holds the hook back.
    claim: Option<Link>,
    has_begun: bool,
    /// The id of the node, once it is known to be a member.
    member: String,
}

impl Founding {
    pub fn step(&mut self, companion: &Companion<'_>) -> Result<Duration> {
        let link = self.link.take().map_or_else(|| companion.connect(), Ok)?;
        let id = text(&link.call("CLUSTER MYID")?);
        self.link = Some(link);
        if id == self.member {
            return Ok(INTERVAL);
        }
        let mut ctl = enter(&Options { yes: true, timeout_ms: TIMEOUT_MS, ..companion.options.clone() })?;
        let pods = companion.pods(&ctl);
        let claim = self.claim.take().map_or_else(|| companion.connect(), Ok)?;
        claim.call(format!("CLIENT SETNAME {NAME}"))?;
        self.claim = Some(claim);
        if !self.has_begun {
            for pod in &pods {
                let node = Node::open(&ctl, companion.release, pod)?;
                if !node.is_alone() || node.has_slots() {
                    // Another pod may yet lose its volume too, so only this pod's own node settles the question.
                    if pod == companion.pod {
                        self.member = id;
                    }
                    self.claim = None;
                    return Ok(INTERVAL);
                }
            }
        }
        self.has_begun = true;
        let sets = BTreeSet::from_iter(pods.iter().map(|pod| set_of(pod))).len().max(1);
        let (shards, replicas) = (Some(sets as u16), (pods.len() / sets) as u16);
        shards::join(&mut ctl, &Layout { release: companion.release.clone(), replicas, shards })?;
        (self.has_begun, self.claim) = (false, None);
        Ok(INTERVAL)
    }
}
