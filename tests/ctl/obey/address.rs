//! The faults that keep a host from the virtual IP, their repairs, and a round that goes through them all.

use std::time::{Duration, Instant};

use redoubt_harness::netns::CLIENTS_VIP;
use serde_json::Value;

use super::rounds::{Round, until};
use super::site::{AGENT, Site, VIRTUAL};
use crate::Run;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hindrance {
    PulledCable,
    MissingInterface,
    DeadAgent,
    Maintenance,
}

impl Site {
    pub fn hinder(&mut self, host: usize, hindrance: Hindrance) {
        if self.machines[host].hindrances.contains(&hindrance) {
            return;
        }
        match hindrance {
            Hindrance::PulledCable => {}
            Hindrance::MissingInterface => self.net().remove_clients_card(host).unwrap(),
            Hindrance::DeadAgent => return self.kill(host, AGENT),
            Hindrance::Maintenance if !self.runs(host, AGENT) => return,
            Hindrance::Maintenance => {
                until("the agent takes the order", || self.ask_agent(host, &["maintenance", "on"]));
            }
        }
        self.machines[host].hindrances.push(hindrance);
        self.set_cable(host);
    }

    /// Gives a host its card and its cable back. Returns whether it lacked either.
    pub fn plug(&mut self, host: usize) -> bool {
        let lacked_card = self.forget(host, Hindrance::MissingInterface);
        let lacked_cable = self.forget(host, Hindrance::PulledCable);
        if lacked_card {
            self.net().add_clients_card(host).unwrap();
        }
        self.set_cable(host);
        lacked_card || lacked_cable
    }

    /// Runs a command of the agent's program on a host. Returns whether that has ended its maintenance.
    pub fn execute(&mut self, host: usize, words: &[&str]) -> bool {
        assert_eq!(words[0], "redoubt-vip-hook");
        self.ask_agent(host, &words[1..]) && self.forget(host, Hindrance::Maintenance)
    }

    fn forget(&mut self, host: usize, hindrance: Hindrance) -> bool {
        self.machines[host].hindrances.extract_if(.., |it| *it == hindrance).count() > 0
    }

    /// Clients reach a host unless it is away or lacks its cable.
    pub fn set_cable(&self, host: usize) {
        let machine = &self.machines[host];
        if machine.hindrances.contains(&Hindrance::MissingInterface) {
            return;
        }
        if machine.away.is_some() || machine.hindrances.contains(&Hindrance::PulledCable) {
            self.net().unplug_clients(host).unwrap();
        } else {
            self.net().plug_clients(host).unwrap();
        }
    }

    /// Requires that the certificate at the virtual IP names that address, which libraries check besides its authority.
    pub fn check_certificate(&self) {
        until("the certificate names the virtual IP", || {
            let Ok(stream) = redoubt_harness::client::open(VIRTUAL, Duration::from_secs(2)) else {
                return false;
            };
            stream.peer_certificate().is_none_or(|certificate| certificate.addresses.contains(&CLIENTS_VIP))
        });
    }

    fn master_in(&self, status: &Value) -> usize {
        self.host_of(status["nodes"][0]["host"].as_str().unwrap()).unwrap()
    }

    /// Waits until `redoubtctl`, run on a host, exits with this code and says this text.
    fn until_said(&self, host: usize, line: &str, code: i32, text: &str) {
        until(&format!("`{line}` says {text:?}"), || {
            let Run { code: seen, out, err } = self.net().host(host).run(|| self.run(line.split(' ')));
            let said = out + &err;
            self.note(format_args!("redoubtctl {line} exits with {seen}:\n{said}"));
            seen == code && Vec::from_iter(said.split_whitespace()).join(" ").contains(text)
        });
    }
}

impl Round {
    /// Each hindrance strikes the replicas' hosts and then the master's, so that only the operator can end the outage.
    pub fn meet_each_hindrance(&mut self) {
        let mut status = self.obey();
        for (hindrance, why) in [
            (Hindrance::PulledCable, "has no carrier"),
            (Hindrance::MissingInterface, "finds no interface"),
            (Hindrance::DeadAgent, "its agent is silent"),
            (Hindrance::Maintenance, "is in maintenance"),
        ] {
            let site = &mut self.site;
            let master = site.master_in(&status);
            site.note(format_args!("FAULT {hindrance:?}"));
            (1..3).for_each(|step| site.hinder((master + step) % 3, hindrance));
            let name = site.name(master);
            for line in [
                "status --strict --verbose",
                &format!("can-stop {name}"),
                "switchover --dry-run",
                &format!("drain {name} --dry-run"),
                "restart --command={host}{port} --dry-run",
            ] {
                site.until_said(master, line, 3, why);
            }
            site.until_said((master + 1) % 3, "status", 0, &format!("is held by {name}"));
            site.hinder(master, hindrance);
            site.until_said(master, "status", 3, &format!("The master's host {name} cannot serve there"));
            (self.commands, self.broken_at) = (0, Instant::now());
            status = self.obey();
            self.check();
        }
        self.look_from_another_network();
        self.slow_down(&[0, 1, 2]);
        self.site.stall(&[0, 1, 2], AGENT);
    }

    /// The operator's router does not pass packets on to the clients' network.
    fn look_from_another_network(&self) {
        let (net, outsider) = (self.site.net(), self.site.hosts.count);
        net.remove_clients_card(outsider).unwrap();
        net.host(outsider).ip(&["route", "add", "default", "via", "10.0.0.200"]).unwrap();
        self.site.until_said(outsider, "status --strict", 0, "Only its agents were checked");
    }
}
