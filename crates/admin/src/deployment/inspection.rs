//! The questions that `status` adds to a survey. They touch the data or wait for hosts that are gone, so the surveys that
//! a verb repeats while it waits do without them.

use std::collections::BTreeSet;

use super::logins::LoginFlaw;
use super::parallel::Jobs;
use super::probe::{Introduction, Prober};
use super::survey::is_stray;
use super::{Deployment, Mode};
use crate::deployment::marks::{Unfinished, not_read};
use crate::link::Address;
use crate::{Admin, Result};

/// The answers to those questions.
#[derive(Clone, Debug, Default)]
pub struct ExtraChecks {
    /// The restore and the move that have not ended.
    pub unfinished: Unfinished,
    /// The reasons why members would refuse each other.
    pub login_flaws: BTreeSet<LoginFlaw>,
    /// The addresses that the operator has named for this deployment, and at which a member of another one answers.
    pub outsiders: Vec<Address>,
    /// Those addresses at which an empty cluster node answers that knows no other, as after the loss of its files.
    pub strays: Vec<Address>,
}

impl Deployment {
    /// A sentence for each check that needs a further right or route. These are no findings, since a monitoring user with the rights
    /// that release 0.2 asked for has to pass `status --strict`.
    pub fn skipped_checks(&self) -> Vec<String> {
        let marks = self.inspection.unfinished.unread.as_ref().filter(|why| why.is_denied()).map(not_read);
        let hiding = self.sentinels.iter().find(|one| one.master.contains_key("vip") && one.agents.is_none());
        let agents =
            hiding.map(|one| format!("The agents were not checked: {} refuses CLIENT LIST.", one.member));
        let unseen = self.virtual_ips.iter().filter(|it| self.is_out_of_sight(it)).map(|it| {
            format!(
                "This machine is outside of the network of {}, and does not reach it. Only its agents were checked.",
                it.address.host
            )
        });
        marks.into_iter().chain(agents).chain(unseen).collect()
    }
}

impl Admin {
    /// Fills in [`Deployment::inspection`].
    pub fn inspect(&self, deployment: &mut Deployment) -> Result {
        let (outsiders, strays) = self.outsiders(deployment)?;
        deployment.inspection = ExtraChecks {
            unfinished: self.unfinished(deployment),
            login_flaws: self.login_flaws(deployment)?,
            outsiders,
            strays,
        };
        Ok(())
    }

    /// Hosts that were given up may return with their old files, and go on among themselves. Returns those, and the strays.
    fn outsiders(&self, deployment: &Deployment) -> Result<(Vec<Address>, Vec<Address>)> {
        let is_member = |address: &&Address| deployment.members().any(|member| member.is_at(address));
        let mut jobs = Jobs::new(self.entry.silence);
        let prober = Prober { dialer: self.within(self.entry.silence), skips_users: false };
        for address in self.entry.addresses.iter().filter(|address| !is_member(address)).cloned() {
            let (prober, name) = (prober.clone(), deployment.name.clone());
            jobs.start(move || {
                let introduction = prober.introduce(&address, Some(&name)).ok()?;
                let id = match &introduction {
                    Introduction::Sentinel(_) => Some(prober.sentinel(&address, &name).id),
                    Introduction::Cluster(id, ..) => (!is_stray(&introduction)).then(|| id.to_string()),
                    _ => return None,
                };
                Some((address, id))
            })?;
        }
        let is_known = |id: &str| match deployment.mode {
            Mode::Cluster => {
                deployment.nodes.iter().any(|node| node.id.is_some_and(|own| own.as_str() == id))
            }
            _ => id.is_empty() || deployment.sentinels.iter().any(|sentinel| sentinel.id == id),
        };
        let (mut outsiders, mut strays) = (Vec::new(), Vec::new());
        for (address, id) in std::iter::from_fn(|| jobs.next()).flatten() {
            match id {
                Some(id) if is_known(&id) => {}
                Some(_) => outsiders.push(address),
                None => strays.push(address),
            }
        }
        Ok((outsiders, strays))
    }
}
