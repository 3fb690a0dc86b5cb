//! Whether the replicas could take over. CLUSTER NODES lists a replica whether or not it holds any data, so each is asked.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use redoubt_cluster::id::NodeId;
use redoubt_cluster::message::Flags;

use super::survey::{Node, Survey};
use super::terminal::joined;
use super::{Admin, Result};

/// A replica tries to connect once a second. One that has just been assigned its master, or lost its link, is given
/// this long.
const TIME_TO_CONNECT: Duration = Duration::from_secs(3);
/// A replica that has asked for a snapshot seems to be copying until its master's refusal arrives. It counts as copying after this long.
const TIME_TO_BE_REFUSED: Duration = Duration::from_millis(500);

/// A problem with a replica.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Flaw {
    /// The replica can take over, but its data may differ from its master's.
    Differs,
    /// The replica can take over once its full sync is done.
    Copying,
    /// The replica's settings keep it out of elections.
    NeverStands,
    /// The replica receives nothing from its master.
    Detached,
}

/// A replica with a flaw.
pub(super) struct Finding {
    pub id: NodeId,
    pub flaw: Flaw,
    /// A description of the flaw and its fix.
    pub text: String,
}

pub(super) fn examine(admin: &Admin, survey: &Survey) -> Vec<Finding> {
    let (mut findings, mut copying_since) = (Vec::<Finding>::new(), BTreeMap::new());
    // On timeout, keep the last findings.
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
                may_pass |= flaw == Flaw::Detached && master.is_some();
                findings.push(Finding { id, flaw, text: format!("Replica {node} {text}") });
            }
        }
        Ok(may_pass.then(String::new))
    });
    findings
}

fn judge(replica: &Node, master: Option<&Node>) -> Result<Option<(Flaw, String)>> {
    let info = replica.link.info("INFO")?;
    let found = |flaw, text: &str| Ok(Some((flaw, text.to_owned())));
    if let held @ [_, ..] = info.get("master_sync_held").as_bytes() {
        let text = format!(
            "keeps its data and does not copy its master ({}). See its log; CLUSTER FAILOVER FORCE there makes its data count.",
            held.escape_ascii()
        );
        return found(Flaw::Detached, &text);
    }
    if info.get("master_link_status") != "up" {
        let awaits_snapshot = |master: &Node| {
            master.link.info("INFO replication").is_ok_and(|info| info.mentions("state=wait_bgsave"))
        };
        let copies = info.get("master_sync_in_progress") == "1" || info.get("loading") == "1";
        if copies || master.is_some_and(awaits_snapshot) {
            return found(Flaw::Copying, "is still copying its master, and cannot take over until it has.");
        }
        let state = match info.get("master_link_down_since_seconds") {
            "-1" | "" => "has not reached its master since it started or got this master".to_owned(),
            seconds => format!("has had no link to its master for {seconds} s"),
        };
        return found(
            Flaw::Detached,
            &format!("{state}. Its log says why; a common cause is a missing `masterauth`."),
        );
    }
    if replica.me.flags.any(Flags::NO_FAILOVER) {
        return found(Flaw::NeverStands, "never takes over: it has `cluster-replica-no-failover yes`.");
    }
    if info.get("replica_may_differ") == "1" || !matches!(info.get("master_failed_commands"), "" | "0") {
        return found(
            Flaw::Differs,
            "may hold other data than its master: it was writable, evicted keys, or failed a command. Its log says which; a full \
             synchronisation ends that.",
        );
    }
    Ok(None)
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
