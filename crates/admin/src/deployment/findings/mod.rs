//! The findings: a deployment's present troubles, and the risks of its next failure. No I/O.
//!
//! Each file has the rules for one subject. The names of findings are stable, because scripts and alerts match them, and
//! `kinds.rs` lists them all.

mod archive;
mod causes;
mod cluster;
mod damage;
mod declared;
mod fix;
mod kinds;
mod logins;
mod maintenance;
mod members;
mod notes;
mod places;
mod replication;
mod sentinels;
mod set;
pub mod settings;
mod sites;
#[cfg(test)]
mod tests;
mod virtual_ip;

use std::collections::{BTreeMap, BTreeSet};

pub use archive::PRUNING_LABEL;
pub use causes::{Cause, by_cause};
pub use fix::{Act, Aim, Fix};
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
    /// What to do about it.
    #[serde(flatten)]
    pub fix: Fix,
    /// The shard that it concerns, if it concerns just one.
    #[serde(skip)]
    shard: Option<usize>,
}

/// What is wrong, and then what to do.
impl std::fmt::Display for Finding {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}", self.text, self.fix)
    }
}

impl Finding {
    /// Whether no member may be removed while this lasts. Dead Sentinels may be the reason why no agent holds the virtual
    /// IP, so that outage does not count.
    pub fn keeps_members_in(&self) -> bool {
        self.name == "master-hidden" || (self.gravity == Gravity::Outage && self.name != "virtual-ip-astray")
    }
}

impl Deployment {
    /// All findings, the gravest first.
    pub fn findings(&self) -> Vec<Finding> {
        let mut found = Found::default();
        members::judge(self, &mut found);
        damage::judge(self, &mut found);
        replication::judge(self, &mut found);
        sentinels::judge(self, &mut found);
        set::judge(self, &mut found);
        cluster::judge(self, &mut found);
        settings::judge(self, &mut found);
        declared::judge(self, &mut found);
        logins::judge(self, &mut found);
        maintenance::judge(self, &mut found);
        notes::judge(self, &mut found);
        archive::judge(self, &mut found);
        virtual_ip::judge(self, &mut found);
        sites::judge(self, &mut found);
        places::judge(self, &mut found);
        members::put_off_removals(self, &mut found);
        found.0.iter_mut().for_each(|finding| finding.fix.spell_out_start(self));
        let shards: BTreeMap<String, usize> =
            self.nodes.iter().map(|node| (node.member.to_string(), node.shard)).collect();
        // A cluster that is down is so for all shards, whichever nodes say it.
        for finding in found.0.iter_mut().filter(|finding| finding.name != "cluster-down") {
            let concerned: BTreeSet<_> =
                finding.members.iter().filter_map(|member| shards.get(member)).collect();
            finding.shard = concerned.first().filter(|_| concerned.len() == 1).map(|shard| **shard);
        }
        found.0.sort_by_key(|finding| finding.gravity);
        found.0
    }

    /// The gravest finding with one of these names.
    pub fn finding(&self, names: &[&str]) -> Option<Finding> {
        self.findings().into_iter().find(|finding| names.contains(&finding.name))
    }

    /// A finding that makes a change of master or a restart lock a client or a replica out.
    pub fn login_trouble(&self) -> Option<Finding> {
        self.finding(&["user-missing", "masterauth-wrong", "sentinel-pass-wrong", "right-missing"])
    }

    /// The gravest finding that is more than a risk. A deployment without one is *healthy*.
    pub fn trouble(&self) -> Option<Finding> {
        self.troubles().next()
    }

    /// All findings that are more than risks, the gravest first.
    pub fn troubles(&self) -> impl Iterator<Item = Finding> + use<> {
        self.findings().into_iter().filter(|finding| finding.gravity < Gravity::Risk)
    }
}

#[derive(Default)]
struct Found(Vec<Finding>);

impl Found {
    /// Reports that a member does not hear from others of its kind, with which it has to vote.
    fn add_apart(&mut self, member: &Member, unheard: &[&Member], fix: &str) {
        if !unheard.is_empty() {
            let text = format!(
                "{member} cannot vote with {}: they run, and it does not hear from them.",
                listed(unheard)
            );
            let all = || [member].into_iter().chain(unheard.iter().copied());
            self.add(Gravity::Degraded, "members-apart", all(), text, Fix::new(fix, [Act::connect(all())]));
        }
    }

    fn add<'a>(
        &mut self,
        gravity: Gravity,
        name: &'static str,
        members: impl IntoIterator<Item = &'a Member>,
        text: impl Into<String>,
        fix: impl Into<Fix>,
    ) {
        debug_assert!(kinds::is_listed(name, gravity), "kinds.rs lacks {name} as {gravity:?}");
        let members = members.into_iter().map(ToString::to_string).collect();
        self.0.push(Finding { name, gravity, members, text: text.into(), fix: fix.into(), shard: None });
    }
}

/// Names some members in a sentence, and counts the rest.
fn listed(members: &[&Member]) -> String {
    const NAMED: usize = 5;
    let names = joined(members.iter().take(NAMED), ", ");
    if members.len() > NAMED { format!("{names} and {} more", members.len() - NAMED) } else { names }
}

impl Deployment {
    /// A verb of `redoubtctl cluster`, at a node that answers.
    fn cluster_verb(&self, verb: &str, flags: &[&str]) -> Act {
        let entry = self.nodes.iter().find(|node| node.member.answers()).map(|node| node.member.to_string());
        Act::run(["cluster", verb].into_iter().chain(entry.as_deref()).chain(flags.iter().copied()))
    }

    /// The host of a cluster node that runs and holds nothing: a stray one, or a master without slots.
    fn unused_host(&self) -> Option<&str> {
        let idle =
            self.masters().filter(|node| node.member.answers() && !self.serves(node) && node.keys() == 0);
        let strays = self.inspection.strays.iter().map(|address| address.host.as_str());
        strays.chain(idle.map(|node| node.member.host.as_str())).next()
    }

    /// The members that are down.
    pub fn down(&self) -> impl Iterator<Item = &Member> {
        self.members().filter(|member| matches!(member.absence, Some(super::Absence::Down(_))))
    }
}
