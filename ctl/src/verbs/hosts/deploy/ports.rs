//! Finds a firewall that rejects the members' ports, before a new host gets anything.
//!
//! Such a firewall refuses a connection just as a host does on which nothing listens yet. So the new hosts listen during
//! this check.

use redoubt_admin::Result;
use redoubt_admin::terminal::joined;

use super::plan::Machine;
use super::ssh::for_each;
use super::{Run, refuse};

impl Run<'_> {
    /// Fails unless all hosts reach the ports of the new ones, and those reach the ports of the members that run.
    pub fn demand_open_ports(&self) -> Result {
        let (machines, blueprint, ssh) = (&self.site.machines, &self.site.folder.blueprint, self.ssh);
        let new = Vec::from_iter(machines.iter().filter(|it| it.facts.is_blank()));
        // A member that waits for its volume would take a listener for a member with data, and start empty.
        if new.is_empty() || new.iter().any(|it| it.facts.had_data) {
            return Ok(());
        }
        let run = |machine: &Machine, action: &str, words: &[String]| {
            let action = Vec::from_iter([action].into_iter().chain(words.iter().map(String::as_str)));
            ssh.run(&machine.host.name, &action, &[])
        };
        let open = for_each(machines, |machine| {
            let (host, mut ports) = (&machine.host, blueprint.member_ports(&machine.host));
            ports.retain(|port| !machine.facts.shared_ports.contains(port));
            if machine.facts.is_blank() && !ports.is_empty() {
                let said = run(machine, "listen", &Vec::from_iter(ports.iter().map(|port| host.at(*port))));
                said.ok()?.lines().find(|line| *line == "listening")?;
            } else {
                ports.retain(|port| machine.facts.listening.contains(port));
            }
            Some(Vec::from_iter(ports.iter().map(|port| format!("{}/{port}", host.address))))
        });
        let answers = for_each(machines, |from| {
            let is_meant =
                |to: &Machine| to.host != from.host && (to.facts.is_blank() || from.facts.is_blank());
            let meant = machines.iter().zip(&open).filter(|(to, _)| is_meant(to));
            run(from, "closed_ports", &Vec::from_iter(meant.filter_map(|(_, ports)| ports.clone()).flatten()))
        });
        for_each(&new, |machine| run(machine, "stop_listening", &[]).map(drop))
            .into_iter()
            .collect::<Result>()?;
        let mut objections = Vec::new();
        for ((Machine { host, .. }, ports), said) in machines.iter().zip(&open).zip(answers) {
            if ports.is_none() {
                self.ctl
                    .out
                    .warn(format!("{host} could not listen for a trial, so its firewall was not checked."));
            }
            let closed =
                joined(said?.lines().filter_map(|line| line.strip_prefix("closed ")), ", ").replace('/', ":");
            if !closed.is_empty() {
                objections.push(format!(
                    "A firewall keeps {host} from {closed}. Open these ports between the hosts."
                ));
            }
        }
        refuse(objections)
    }
}
