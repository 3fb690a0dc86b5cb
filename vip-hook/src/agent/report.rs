//! Tells the Sentinels whether this host could hold a master's addresses.
//!
//! ```text
//! SENTINEL VOUCH <master> <the host's addresses> <port> REPORT <state> <interfaces> <better interface, or -> <virtual IPs>
//! ```
//!
//! Further words may follow, which older Sentinels ignore. `lapse=MS` ends a lapse of the lease that has lasted so long.
//! `routed` says that an announcement is not enough to bring the addresses here.
//!
//! The loop itself sends each report, so they end when it hangs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::links::sentinel::SentinelLink;
use super::{LinkId, Running};
use crate::clock;
use crate::core::Ability;
use crate::core::types::{NO_INTERFACE, VirtualAddress};
use crate::platform::interfaces::Interfaces;

/// The interval at which an unchanged report is repeated.
const PERIOD: Duration = Duration::from_millis(250);
/// The number of interfaces whose names fit into a word of a report.
const MOST_INTERFACES: usize = 16;

impl Running {
    /// Reports the host's ability if it has changed, or the last report is old.
    pub(super) fn report_if_due(&mut self, interfaces: &Interfaces, links: &BTreeMap<LinkId, SentinelLink>) {
        let (ability, now) = (self.ability(interfaces, links), clock::now());
        if self.reported.is_some_and(|(reported, again)| reported == ability && now < again) {
            return;
        }
        self.reported = Some((ability, now + PERIOD));
        let mut report = self.report(ability, interfaces);
        if ability.is_able() && self.is_routed(interfaces) {
            report.push("routed".into());
        }
        report.extend(self.lapses.unreported.take().map(|lapse| format!("lapse={}", lapse.as_millis())));
        self.links.iter().filter_map(|id| links.get(id)).for_each(|link| link.report(report.clone()));
    }

    pub(super) fn ability(&self, interfaces: &Interfaces, links: &BTreeMap<LinkId, SentinelLink>) -> Ability {
        let lacks_interface = |VirtualAddress { address, interface, .. }: &VirtualAddress| {
            if self.config.unplaced.contains(address) {
                interfaces.choose(*address, interface).is_none()
            } else {
                interfaces.named(interface).is_none()
            }
        };
        let states = self.links.iter().filter_map(|id| links.get(id)).map(SentinelLink::state);
        let connected = Vec::from_iter(states.filter(|state| state.down.is_none()));
        let (half, prompt) =
            (self.links.len() / 2, connected.iter().filter(|state| !state.is_slow()).count());
        match self.holder.ability(clock::now()) {
            _ if self.leaving => Ability::Silent,
            _ if self.config.addresses.iter().any(lacks_interface) => Ability::NoInterface,
            ability if ability.is_able() && self.routes.is_obstacle() => Ability::NoRoute,
            Ability::Ready | Ability::NoMajority if connected.len() <= half => Ability::NoMajority,
            // A replica's host has to say so too, or the master would move there in vain.
            Ability::Ready | Ability::NoMajority if prompt <= half => Ability::LateAnswers,
            ability => ability,
        }
    }

    fn is_routed(&self, interfaces: &Interfaces) -> bool {
        let is_outside = |one: &VirtualAddress| interfaces.choose(one.address, &one.interface).is_none();
        self.config.route_command.is_some() || self.config.addresses.iter().any(is_outside)
    }

    fn report(&self, ability: Ability, interfaces: &Interfaces) -> Vec<String> {
        let addresses = &self.config.addresses;
        let own: Vec<String> =
            self.holder.settings().host_addresses.iter().map(ToString::to_string).collect();
        let names: BTreeSet<&str> = addresses
            .iter()
            .map(|one| if one.interface == NO_INTERFACE { "-" } else { &one.interface })
            .collect();
        let names: Vec<&str> = names.into_iter().take(MOST_INTERFACES).collect();
        let better = addresses.iter().find_map(|one| interfaces.better_than(&one.interface, one.address));
        let (own, port, names) = (own.join(","), self.config.port.to_string(), names.join(","));
        let words = ["SENTINEL", "VOUCH", &self.config.name, &own, &port, "REPORT", ability.word(), &names];
        let ips: Vec<String> = addresses.iter().map(|one| one.address.to_string()).collect();
        let better = better.map_or("-", |link| &link.name);
        words.into_iter().chain([better]).map(String::from).chain([ips.join(",")]).collect()
    }
}
