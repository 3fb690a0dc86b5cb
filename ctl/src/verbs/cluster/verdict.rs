//! The judgment of a [`Deployment`] in the words of `cluster check`, whose lines scripts read.
//!
//! The rules are those of `status`. This file only gives passing states time to pass, and words the result.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::survey::Survey;
use redoubt_admin::deployment::findings::Finding;
use redoubt_admin::deployment::replica::Flaw;
use redoubt_admin::deployment::{Deployment, Node};
use redoubt_admin::link::Address;
use redoubt_admin::pauses::Pauses;
use redoubt_admin::terminal::{joined, printable};
use redoubt_admin::{Admin, Result};

/// The time that a replica gets to connect, which it tries once a second, and that a master gets to end a pause.
const TIME_TO_PASS: Duration = Duration::from_secs(3);
/// The time after which a replica that has asked for a snapshot counts as copying. Until then, its master's refusal may
/// still arrive.
const TIME_TO_BE_REFUSED: Duration = Duration::from_millis(500);

/// A cluster with all that is wrong with it.
pub(super) struct Verdict {
    pub deployment: Deployment,
    pub findings: Vec<Finding>,
    /// The replicas that have a flaw, each with a line about it.
    pub replicas: BTreeMap<Address, (Flaw, String)>,
}

impl Verdict {
    /// Judges a cluster once its replicas have had time to connect. With `needs_writes`, also waits for masters that
    /// refuse writes, as in a handover or a backup.
    pub fn reach(admin: &Admin, survey: &mut Survey, needs_writes: bool) -> Result<Verdict> {
        let (start, mut pauses) = (Instant::now(), Pauses::doubling(20, 200));
        let (mut earlier, mut copying_since) = (BTreeMap::new(), BTreeMap::new());
        loop {
            let mut verdict = Verdict::now(survey)?;
            let mut may_pass = verdict.awaits_replica() || (needs_writes && verdict.has("master-refuses"));
            copying_since
                .retain(|address, _| matches!(verdict.replicas.get(address), Some((Flaw::Copying, _))));
            for (address, found) in verdict.replicas.iter_mut().filter(|(_, found)| found.0 == Flaw::Copying)
            {
                if copying_since.entry(address.clone()).or_insert_with(Instant::now).elapsed()
                    < TIME_TO_BE_REFUSED
                {
                    may_pass = true;
                    if let Some(before) = earlier.remove(address) {
                        *found = before;
                    }
                }
            }
            if !may_pass || start.elapsed() > TIME_TO_PASS.min(admin.timeout) {
                return Ok(verdict);
            }
            earlier = verdict.replicas;
            pauses.sleep();
            // A node that fails here fails the next round's questions too, which report it.
            survey.nodes.iter_mut().for_each(|node| drop(node.refresh()));
        }
    }

    fn now(survey: &Survey) -> Result<Verdict> {
        let deployment = survey.deployment()?;
        let findings = deployment.findings();
        // The nodes that were left out at the start have had their line.
        let is_replica =
            |node: &&Node| node.id.and_then(|id| survey.get(id)).is_some_and(|own| !own.is_master());
        let judge = |node: &Node| {
            let flaw = deployment.flaw_of(node)?;
            Some((node.member.address.clone(), (flaw, replica_line(node, flaw, &findings))))
        };
        let replicas = deployment.nodes.iter().filter(is_replica).filter_map(judge).collect();
        Ok(Verdict { deployment, findings, replicas })
    }

    /// Whether there is a finding of this name.
    pub fn has(&self, name: &str) -> bool {
        self.findings.iter().any(|finding| finding.name == name)
    }

    /// Whether every slot has an owner that answers.
    pub fn covers_slots(&self) -> bool {
        let mut owners = self.deployment.serving();
        !self.has("slots-uncovered") && owners.all(|master| master.member.answers())
    }

    /// The lines about the hosts and masters that the cluster cannot lose.
    pub fn losses(&self) -> Vec<String> {
        losses(&self.deployment, |shard| self.deployment.master_of(shard).member.to_string())
    }

    fn awaits_replica(&self) -> bool {
        self.deployment.nodes.iter().any(|node| {
            matches!(self.replicas.get(&node.member.address), Some((Flaw::Detached | Flaw::HoldsBack, _)))
                && self.deployment.master_of(node.shard).member.answers()
        })
    }
}

/// Whether [`Verdict::replicas`] has the line of this finding.
pub(super) fn is_of_replica(finding: &Finding) -> bool {
    matches!(
        finding.name,
        "replica-detached" | "replica-lags" | "replica-copies" | "replica-holds-back" | "replica-differs"
    )
}

/// The finding about a replica. `status` has none for a flaw that is meant, or that follows from another finding.
fn replica_line(Node { member, .. }: &Node, flaw: Flaw, findings: &[Finding]) -> String {
    if let Some(finding) = findings.iter().find(|it| is_of_replica(it) && it.members == [member.to_string()])
    {
        return printable(finding);
    }
    let what = match (&member.absence, flaw) {
        (Some(absence), _) => format!("cannot be checked. {}", absence.why()),
        (None, Flaw::NeverStands) => {
            flaw.describe(&member.info) + ": it has `cluster-replica-no-failover yes`."
        }
        (None, _) => flaw.describe(&member.info) + ".",
    };
    printable(&format_args!("Replica {member} {what}"))
}

/// The lines about the hosts and masters that a cluster cannot lose. `name` gives the name of a shard's master.
pub(super) fn losses(deployment: &Deployment, name: impl Fn(usize) -> String) -> Vec<String> {
    let mut lines = host_risks(deployment, &name);
    let (losses, owners) = (deployment.losses(), deployment.serving().filter(|it| it.member.answers()));
    let (protected, alone): (Vec<_>, Vec<_>) =
        owners.map(|master| master.shard).partition(|shard| losses.has_successor(*shard));
    lines.extend((!alone.is_empty()).then(|| match protected.is_empty() {
        true => {
            "The cluster survives the loss of no master: none has a replica that can take over now.".into()
        }
        false => format!(
            "No replica can take over from {} now: the loss of such a master takes its slots down.",
            joined(alone.iter().copied().map(name), ", ")
        ),
    }));
    lines
}

/// One line for each way in which the loss of a single host would add harm to a cluster.
pub(super) fn host_risks(deployment: &Deployment, name: impl Fn(usize) -> String) -> Vec<String> {
    let (losses, hosts) = (deployment.losses(), deployment.hosts());
    let owners = || deployment.serving();
    let (present, all, mut risks) = (losses.of(|_| false), owners().count(), Vec::new());
    for host in &hosts {
        let (loss, before) = (losses.of_host(host), risks.len());
        let held = owners().filter(|master| master.member.host == *host).count();
        if loss.lacks_votes && held * 2 >= all {
            risks.push(format!("Host {host} holds {held} of {all} masters: its loss stops the cluster."));
        }
        for shard in
            loss.lost_shards.iter().filter(|shard| hosts.len() > 1 && !present.lost_shards.contains(shard))
        {
            let master = name(*shard);
            risks.push(format!(
                "Host {host} holds every copy of the slots of {master}: its loss takes them down."
            ));
        }
        if risks.len() == before && present.is_harmless() && !loss.is_harmless() {
            risks.push(format!("The loss of host {host} would {loss}."));
        }
    }
    risks.iter().map(printable).collect()
}
