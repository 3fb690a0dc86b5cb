//! Hosts that were replaced while they were down, and have started again. They leave once more.

use redoubt_admin::deployment::Deployment;

use super::checks;
use super::facts::Facts;
use super::plan::{Leaver, Site};
use super::ssh::Ssh;
use crate::folder::blueprint::Host;
use crate::folder::files::{self, CTL};

impl Site {
    /// Adds those former hosts to the leaving ones that are members again, or that the operator
    /// names. No other is contacted, since its address may belong to somebody else by now.
    pub fn find_returned(&mut self, ssh: &Ssh, deployment: &Deployment, named: &[String]) {
        for host in self.hosts_that_left(named) {
            let is_member = deployment.members().any(|it| it.host.parse() == Ok(host.address));
            if !is_member && !named.iter().any(|name| host.is_called(name)) {
                continue;
            }
            let facts = Facts::of_group(ssh, &self.folder, &host, &[]).ok().filter(|facts| {
                checks::is_ours(&self.folder, facts) && files::address_in(&facts.files) == Some(host.address)
            });
            let may_run = facts.as_ref().is_some_and(|it| !it.is_removed || !it.running.is_empty());
            if is_member || may_run {
                self.leaving.push(Leaver {
                    host,
                    is_in_reach: facts.is_some(),
                    may_have_data: true,
                    trusted: None,
                });
            }
        }
    }

    /// The hosts that this folder has removed. One that the others list may have been added again from another copy
    /// of it, and counts only if it is named.
    pub fn hosts_that_left(&self, named: &[String]) -> Vec<Host> {
        let present = self.machines.iter().map(|it| &it.host).chain(self.leaving.iter().map(|it| &it.host));
        let (present, mut listed) = (Vec::from_iter(present.map(|host| host.address)), Vec::new());
        for machine in &self.machines {
            let ctl = machine.facts.settings(CTL);
            let words = ctl.get("address").into_iter().flat_map(|line| &line.words);
            listed.extend(words.filter_map(|word| Some(word.parse::<std::net::SocketAddr>().ok()?.ip())));
        }
        let mut hosts = self.folder.ever.clone();
        // A witness is no host of a cluster beside its group.
        let others = self.folder.groups.iter().filter(|it| it.name != self.folder.group_name());
        listed.extend(others.flat_map(|it| &it.blueprint.hosts).map(|host| host.address));
        hosts.retain(|host| !present.contains(&host.address));
        hosts.retain(|host| !listed.contains(&host.address) || named.iter().any(|name| host.is_called(name)));
        hosts.sort_by_key(|host| host.address);
        hosts.dedup_by_key(|host| host.address);
        hosts
    }
}
