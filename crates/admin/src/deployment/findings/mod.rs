//! The findings: a deployment's present troubles, and the risks of its next failure. No I/O.
//!
//! Each file has the rules for one subject. The names of findings are stable, because scripts and alerts match them, and
//! `docs/status.md` lists them all.

mod cluster;
mod maintenance;
mod members;
mod replication;
mod sentinels;
mod set;
pub mod settings;

use serde::Serialize;

use super::{Deployment, Member};
use crate::terminal::joined;

/// How bad a finding is, the worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Gravity {
    /// Clients are refused now.
    Outage,
    /// A member does not do its part. No further member should be stopped.
    Degraded,
    /// All members work, but a failure or the passing of time would do harm.
    Risk,
}

/// One thing that is wrong.
#[derive(Clone, Debug, Serialize)]
pub struct Finding {
    /// The kind of finding, such as `member-down`.
    pub name: &'static str,
    /// How bad it is.
    pub gravity: Gravity,
    /// The addresses of the members concerned.
    pub members: Vec<String>,
    /// What is wrong, as a sentence.
    pub text: String,
    /// What to do about it, as a sentence.
    pub fix: String,
}

impl Deployment {
    /// All findings, the gravest first.
    pub fn findings(&self) -> Vec<Finding> {
        let mut found = Found::default();
        members::judge(self, &mut found);
        replication::judge(self, &mut found);
        sentinels::judge(self, &mut found);
        set::judge(self, &mut found);
        cluster::judge(self, &mut found);
        settings::judge(self, &mut found);
        maintenance::judge(self, &mut found);
        judge_hosts(self, &mut found);
        found.0.sort_by_key(|finding| finding.gravity);
        found.0
    }

    /// A finding that makes a change of master or a restart lock a client or a replica out.
    pub fn login_trouble(&self) -> Option<Finding> {
        self.findings()
            .into_iter()
            .find(|finding| matches!(finding.name, "user-missing" | "masterauth-wrong"))
    }

    /// The gravest finding that is more than a risk. A deployment without one is *whole*.
    pub fn trouble(&self) -> Option<Finding> {
        self.findings().into_iter().find(|finding| finding.gravity < Gravity::Risk)
    }
}

#[derive(Default)]
struct Found(Vec<Finding>);

impl Found {
    fn add<'a>(
        &mut self,
        gravity: Gravity,
        name: &'static str,
        members: impl IntoIterator<Item = &'a Member>,
        text: impl Into<String>,
        fix: impl Into<String>,
    ) {
        let members = members.into_iter().map(ToString::to_string).collect();
        self.0.push(Finding { name, gravity, members, text: text.into(), fix: fix.into() });
    }
}

/// Names some members in a sentence, and counts the rest.
fn listed(members: &[&Member]) -> String {
    const NAMED: usize = 5;
    let names = joined(members.iter().take(NAMED), ", ");
    if members.len() > NAMED { format!("{names} and {} more", members.len() - NAMED) } else { names }
}

fn judge_hosts(deployment: &Deployment, found: &mut Found) {
    // Where service has stopped already, every host would get the same finding.
    let losses = deployment.losses();
    if !losses.of(|_| false).is_harmless() {
        return;
    }
    let lacks_sets = deployment.needs_sets_to_fail_over()
        && !deployment.masters().any(|master| deployment.has_set(master));
    for host in deployment.hosts() {
        let loss = losses.of_host(host);
        if loss.is_harmless() {
            continue;
        }
        let name = if loss.loses.is_empty() { "host-stops-service" } else { "host-costs-data" };
        let fix = match (found.0.iter().any(|other| other.gravity < Gravity::Risk), deployment.mode) {
            (true, _) => "Fix the findings above first: a member that is out of order may be the cause.",
            (false, _) if !deployment.paused().is_empty() => "End the pause first, with `redoubtctl resume`.",
            (false, _) if lacks_sets => {
                "Fewer than three shards fail over only with in-sync sets, on three hosts. Run `redoubtctl config set \
                 target-sync-replicas 1`, or add shards with `redoubtctl add --shard`."
            }
            (false, super::Mode::Cluster) => {
                "Run `redoubtctl cluster rebalance HOST:PORT --spread`. With fewer than three hosts, or a master \
                 without a replica, first add nodes with `redoubtctl add`."
            }
            (false, _) => {
                "Run Sentinels on three hosts and replicas on other hosts than their master: `redoubtctl add`, then \
                 `redoubtctl remove`."
            }
        };
        let members = deployment.members().filter(|member| member.host == host);
        found.add(Gravity::Risk, name, members, format!("The loss of host {host} would {loss}."), fix);
    }
}
