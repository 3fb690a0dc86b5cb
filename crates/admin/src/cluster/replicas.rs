//! Checks whether the replicas could take over. CLUSTER NODES lists a replica whether or not it holds any data, so each
//! is asked.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use redoubt_cluster::id::NodeId;
use redoubt_cluster::message::Flags;

use super::survey::{Node, Survey};
use crate::deployment::replica::Flaw;
use crate::terminal::joined;
use crate::{Admin, Result};

/// The time that a replica gets to connect after it was assigned its master or lost its link. It tries once a second.
const TIME_TO_CONNECT: Duration = Duration::from_secs(3);
/// The time after which a replica that has asked for a snapshot counts as copying. Until then, its master's refusal may
/// still arrive.
const TIME_TO_BE_REFUSED: Duration = Duration::from_millis(500);

/// A replica together with the problem found in it.
pub(super) struct Finding {
    pub id: NodeId,
    pub flaw: Flaw,
    /// A description of the replica's problem and its fix.
    pub text: String,
}

pub(super) fn examine(admin: &Admin, survey: &Survey) -> Vec<Finding> {
    let (mut findings, mut copying_since) = (Vec::<Finding>::new(), BTreeMap::new());
    // On timeout, keep the problems found in the last round.
    let _ = admin.wait_at_most(TIME_TO_CONNECT, || {
        let mut earlier = std::mem::take(&mut findings);
        let mut may_pass = false;
        for node in survey.nodes.iter().filter(|node| !node.is_master()) {
            let master = node.me.master.and_then(|id| survey.get(id));
            let unknown = |error| Some((Flaw::Detached, format!("cannot be checked. {error}")));
            let (id, judged) = (node.me.id, judge(node, master).unwrap_or_else(unknown));
            if !matches!(judged, Some((Flaw::Copying, _))) {
                copying_since.remove(&id);
            } else if copying_since.entry(id).or_insert_with(Instant::now).elapsed() < TIME_TO_BE_REFUSED {
                may_pass = true;
                if let Some(at) = earlier.iter().position(|found| found.id == id) {
                    findings.push(earlier.swap_remove(at));
                    continue;
                }
            }
            if let Some((flaw, text)) = judged {
                may_pass |= matches!(flaw, Flaw::Detached | Flaw::HoldsBack) && master.is_some();
                findings.push(Finding { id, flaw, text: format!("Replica {node} {text}") });
            }
        }
        Ok(may_pass.then(String::new))
    });
    findings
}

fn judge(replica: &Node, master: Option<&Node>) -> Result<Option<(Flaw, String)>> {
    let info = replica.link.info("INFO")?;
    let is_linked = info.get("master_link_status") == "up";
    let masters = master.filter(|_| !is_linked).and_then(|master| master.link.info("INFO replication").ok());
    let flaw = Flaw::of(&info, masters.as_ref(), replica.me.flags.any(Flags::NO_FAILOVER));
    let advice = |flaw| match flaw {
        Flaw::HoldsBack => ". See its log; CLUSTER FAILOVER FORCE there makes its data count.",
        Flaw::Copying | Flaw::Lags => ".",
        Flaw::Detached => ". Its log says why; a common cause is a missing `masterauth`.",
        Flaw::NeverStands => ": it has `cluster-replica-no-failover yes`.",
        Flaw::Differs => ". Its log says which; a full synchronisation ends that.",
    };
    Ok(flaw.map(|flaw| (flaw, flaw.describe(&info) + advice(flaw))))
}

/// A message that names the masters with slots which no replica could replace now.
pub(super) fn unprotected(survey: &Survey, findings: &[Finding]) -> Option<String> {
    let can_take_over =
        |node: &Node| findings.iter().all(|found| found.id != node.me.id || found.flaw == Flaw::Differs);
    let owners = || survey.masters().filter(|node| !node.me.slots.is_empty());
    let alone: Vec<&Node> =
        owners().filter(|node| !survey.replicas_of(node.me.id).any(can_take_over)).collect();
    match alone.len() {
        0 => None,
        count if count == owners().count() => Some(
            "The cluster survives the loss of no master: none has a replica that can take over now.".into(),
        ),
        _ => Some(format!(
            "No replica can take over from {} now: the loss of such a master takes its slots down.",
            joined(alone, ", ")
        )),
    }
}
