//! The dangers of the folder's new settings to the nodes' data. No I/O.

use std::collections::BTreeSet;

use redoubt_admin::deployment::Deployment;
use redoubt_admin::link::Fields;

use super::plan::{Machine, Site};
use crate::folder::files::{self, Files, SENTINEL};
use crate::folder::includes;
use crate::verbs::maintenance::settings::dangers::{self, Danger, JUDGED};

impl Site {
    pub fn dangers(&self, deployment: Option<&Deployment>) -> BTreeSet<Danger> {
        let mut all = BTreeSet::new();
        for machine in &self.machines {
            for port in self.wanted(machine).keys().filter_map(|name| files::port_of(name)) {
                all.extend(self.dangers_to_node(deployment, machine, port));
            }
            let [old, new] =
                [&machine.facts.files, self.wanted(machine)].map(|own| includes::settings(own, SENTINEL));
            all.extend(old.differences(&new).iter().filter_map(|key| {
                dangers::of_timeout(key.name.strip_prefix("sentinel ")?, &new.value(key)?)
            }));
        }
        all
    }

    fn dangers_to_node(&self, deployment: Option<&Deployment>, machine: &Machine, port: u16) -> Vec<Danger> {
        let [old, mut new] = [&machine.facts.files, self.wanted(machine)].map(|own| values(own, port));
        let nodes = || {
            let all = deployment.into_iter().flat_map(|now| now.nodes.iter().map(move |node| (now, node)));
            all.filter(|(_, node)| node.config.is_some())
        };
        let address = machine.host.at(port);
        if let Some((now, node)) = nodes().find(|(_, node)| node.member.to_string() == address) {
            new.retain(|name, value| old.get(name) != Some(value));
            return dangers::of_node(now, node, &new);
        }
        let is_blank = machine.facts.is_blank();
        let evicts = new.get("maxmemory-policy").is_some_and(|policy| policy != "noeviction");
        new.retain(|name, value| if is_blank { name == "maxmemory" } else { old.get(name) != Some(value) });
        if deployment.is_some_and(|now| now.serving().all(|master| master.config.is_some())) {
            // A node that does not run yet may get the data of any master.
            let masters = nodes().filter(|(now, node)| now.serves(node));
            return masters.flat_map(|(now, master)| dangers::of_node(now, master, &new)).collect();
        }
        let limit = |values: &Fields| values.get("maxmemory").and_then(|it| it.parse().ok()).unwrap_or(0);
        let is_tighter = dangers::is_lower(limit(&new), limit(&old)) || new.contains_key("maxmemory-policy");
        // With another `appendonly` a node loads other files, which may be older.
        let may_lose = (evicts && is_tighter) || new.contains_key("appendonly");
        Vec::from_iter((may_lose && !is_blank).then(|| {
            let names = redoubt_admin::terminal::joined(new.keys(), "`, `");
            Danger::Loss(format!("{address} does not answer, and might lose keys with the new `{names}`. Start it on its old files first."))
        }))
    }
}

/// The values that a node gets from a host's files, for the directives that are judged.
fn values(own: &Files, port: u16) -> Fields {
    let file = includes::settings(own, &files::node(port));
    let value = |name: &str| Some((name.to_owned(), includes::node_value(&name.into(), &file.get(name))?));
    JUDGED.into_iter().filter_map(value).collect()
}
