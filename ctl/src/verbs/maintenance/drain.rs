//! `drain` and `undrain`: takes the masters off a host, and with them the virtual IP, and keeps them off.
//!
//! A drained node ranks last as a successor, by a priority from which the former one can be read. It is not barred:
//! if it holds the last copy of the data, it has to keep that, and to take over.

use std::time::Duration;

use redoubt_admin::deployment::maintenance::DRAINED_PRIORITY;
use redoubt_admin::deployment::{Deployment, Mode, Node, address_in};
use redoubt_admin::link::records;
use redoubt_admin::options::{Target, no_url};
use redoubt_admin::terminal::{joined, printable};
use redoubt_admin::{Error, Result, printable_error};

use super::handover::{self, Choice};
use super::set_and_keep;
use crate::ctl::Ctl;
use crate::verbs::monitoring::can_stop;

/// The time for the other members to recover from the handovers, before the host is said not to be free to stop.
const TIME_TO_SETTLE: Duration = Duration::from_secs(20);
/// The only way to keep a node of Redis or Valkey out of a cluster's elections.
const NO_FAILOVER: &str = "cluster-replica-no-failover";

#[derive(Debug, clap::Args)]
#[command(allow_missing_positional = true)]
#[command(after_help = "The host's nodes have to be running. In a cluster, a drained node of Redis or \
    Valkey has `cluster-replica-no-failover yes`, so it never takes over, and `status` does not show it as \
    drained.")]
pub struct Arguments {
    #[command(flatten)]
    pub target: Target,
    /// A host, or HOST:PORT for one node
    #[arg(value_name = "HOST", value_parser = no_url::<String>)]
    pub host: String,
}

/// A directive to set on a node.
struct Mark<'a> {
    node: &'a Node,
    directive: &'static str,
    value: String,
}

pub fn drain(ctl: &Ctl, host: &str) -> Result {
    let deployment = ctl.with_logins(ctl.survey()?)?;
    let nodes = deployment.nodes_named(host)?;
    let marks = marks(&nodes, true)?;
    let mut successors = Vec::new();
    for master in nodes.iter().filter(|node| deployment.serves(node)) {
        let successor = handover::successor(&deployment, master, &nodes, &successors);
        successors.push(successor.map_err(Error::no)?);
    }
    for mark in marks.iter().filter(|mark| mark.directive == NO_FAILOVER) {
        ctl.out.warn(format!(
            "{} is no Redoubt: it will not take over even as a last resort, and `status` will not show that.",
            mark.node.member
        ));
    }
    let handovers = successors.iter().map(|successor| handover::step(&deployment, successor));
    let steps: Vec<String> = marks
        .iter()
        .map(Mark::step)
        .chain(handovers)
        .chain(handover::steps_to_lower_sets(&deployment))
        .collect();
    if !steps.is_empty() && !ctl.agree_to(&steps)? {
        return Ok(());
    }
    // The marks come first, so that no failover brings a master back while others move.
    set_all(ctl, &marks)?;
    let successors = Vec::from_iter(successors.iter().map(|node| &node.member.address));
    ctl.kept_links.during(|| handover::hand_over_all(ctl, &successors, Choice::Free))?;
    handover::lower_sets(ctl, &deployment)?;
    ctl.survey_until(|now| what_remains(now, host))?;
    if !ctl.covers_all || ctl.has_unknown_masters(&deployment) {
        demand_no_other_master(ctl, &deployment, &nodes, host)?;
    }
    ctl.out.say(match ctl.group_among_several() {
        Some(name) => printable(&format!("{host} has no master of the group {name}.")),
        None => success(host),
    });
    let mut obstacle = None;
    // A timeout leaves the last obstacle as the answer.
    let _ = ctl.wait_at_most(TIME_TO_SETTLE, || {
        let found = ctl.survey().and_then(|now| ctl.with_logins(now));
        let found = found.and_then(|now| Ok(can_stop::obstacle(&now, &now.named(host)?)));
        obstacle = found.unwrap_or_else(|error| Some(error.to_string()));
        Ok(obstacle.clone())
    });
    if obstacle.is_none() {
        let now = ctl.survey()?;
        obstacle = can_stop::obstacle_of_drains(&now, &now.named(host)?);
    }
    ctl.out.record("can_stop", obstacle.is_none());
    if let Some(note) = ctl.left_out(&deployment) {
        ctl.out.say(note);
    }
    let Some(why) = obstacle else { return Ok(()) };
    Err(Error::no(format_args!("{host} must not stop yet. {}", printable(&why))))
}

pub fn success(host: &str) -> String {
    format!("[OK] {host} has no master. `redoubtctl undrain {host}` lets it have some again.")
}

pub fn undrain(ctl: &Ctl, host: &str) -> Result {
    let deployment = ctl.survey()?;
    let marks = marks(&deployment.nodes_named(host)?, false)?;
    if !marks.is_empty() && !ctl.agree_to(&marks.iter().map(Mark::step).collect::<Vec<_>>())? {
        return Ok(());
    }
    set_all(ctl, &marks)?;
    let way_back = match deployment.mode {
        Mode::Cluster => "`redoubtctl cluster rebalance HOST:PORT --spread` spreads the masters again",
        _ => "`redoubtctl switchover --to` moves the master there",
    };
    ctl.out.say(format_args!("[OK] {host} is not drained. No master has moved: {way_back}."));
    Ok(())
}

/// Fails if the Sentinels know the master of another group on a host that is drained as a whole.
fn demand_no_other_master(ctl: &Ctl, deployment: &Deployment, nodes: &[&Node], host: &str) -> Result {
    let is_one_node = nodes.iter().any(|node| host.parse().is_ok_and(|address| node.member.is_at(&address)));
    let Some(sentinel) = deployment.answering_sentinels().next() else { return Ok(()) };
    if is_one_node || !deployment.has_further_groups() {
        return Ok(());
    }
    let link = ctl.connect_sentinel(&sentinel.member.address)?;
    let is_covered = |name: &String| {
        *name == deployment.name || (ctl.covers_all && ctl.groups.iter().any(|group| group.name == *name))
    };
    let mut names = Vec::new();
    for mut master in records(&link.call("SENTINEL MASTERS")?) {
        let Some(address) = address_in(&master) else { continue };
        if nodes
            .iter()
            .any(|node| node.member.address.host == address.host || node.member.host == address.host)
        {
            names.extend(master.remove("name").filter(|name| !is_covered(name)));
        }
    }
    let Some(first) = names.first() else { return Ok(()) };
    Err(Error::no(printable(&format!(
        "{host} is drained for {}, and still has the master of {}. Run this again with --master-name {first}.",
        deployment.name,
        joined(&names, ", ")
    ))))
}

/// The master or the virtual IP that a host still has, if it has one.
fn what_remains(deployment: &Deployment, host: &str) -> Option<String> {
    let holds_address =
        |node: &Node| deployment.virtual_ips.iter().any(|ip| deployment.holder_of(ip) == Some(node));
    let remains = match deployment.nodes_named(host) {
        Ok(nodes) => nodes.into_iter().find(|node| deployment.serves(node) || holds_address(node))?,
        Err(why) => return Some(why.to_string()),
    };
    Some(printable(&format!("{} is a master, or still has the virtual IP. Run this again.", remains.member)))
}

/// The settings of nodes that are `drained`, or are not. Those that have them already get them again, since a run may
/// have ended before they were in the file.
fn marks<'a>(nodes: &[&'a Node], drained: bool) -> Result<Vec<Mark<'a>>> {
    let mark = |&node: &&'a Node| {
        if node.config.is_none() {
            return Err(printable_error!(
                "The priority of {} is not known: it is down, or refuses CONFIG GET. Nothing was changed.",
                node.member
            ));
        }
        let is_in_cluster = node.id.is_some();
        let (directive, value) = match is_in_cluster && !node.member.is_redoubt() {
            true => (NO_FAILOVER, if drained { "yes" } else { "no" }.to_owned()),
            false => {
                (node.priority_directive(), priority(node.priority(), is_in_cluster, drained).to_string())
            }
        };
        Ok(Mark { node, directive, value })
    };
    nodes.iter().map(mark).collect()
}

/// The priority that a node needs to be `drained`, or not to be. Under Sentinels 0 means "never", and stays.
fn priority(present: u64, is_in_cluster: bool, drained: bool) -> u64 {
    let offset = u64::from(DRAINED_PRIORITY);
    match (present, drained) {
        (0, _) if !is_in_cluster => 0,
        (_, true) => present % offset + offset,
        (_, false) => (present % offset).max(u64::from(!is_in_cluster)),
    }
}

impl Mark<'_> {
    fn step(&self) -> String {
        format!("Set `{} {}` on {}, and in its file", self.directive, self.value, self.node.member)
    }
}

fn set_all(ctl: &Ctl, marks: &[Mark<'_>]) -> Result {
    let mut is_kept = true;
    for Mark { node, directive, value } in marks {
        is_kept &= set_and_keep(ctl, node, directive, value)?;
    }
    ctl.out.record("nodes", marks.iter().map(|mark| mark.node.member.to_string()).collect::<Vec<_>>());
    ctl.out.record("survives_restart", is_kept);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::priority;

    #[test]
    fn the_former_priority_comes_back_however_often_a_node_is_drained() {
        for (former, is_in_cluster) in [(100, false), (1, false), (0, false), (0, true), (999_999_999, true)]
        {
            let drained = priority(former, is_in_cluster, true);
            assert!(drained <= i32::MAX as u64 && (drained == 0) == (former == 0 && !is_in_cluster));
            assert_eq!(priority(drained, is_in_cluster, true), drained);
            assert_eq!([drained, former].map(|now| priority(now, is_in_cluster, false)), [former; 2]);
        }
        assert_eq!(priority(1_000_000_000, false, false), 1, "undrain bars no node");
    }
}
