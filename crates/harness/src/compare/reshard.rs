//! The fault `reshard`: an atomic migration that the lab starts and does not wait for, so that other faults can hit it.

use std::collections::BTreeSet;

use super::stage::{ASK_LIMIT, Stage};
use crate::client;
use crate::cluster::Topology;
use crate::error::{LabError, Result};
use crate::server::Server;

/// The most slots that one reshard moves.
const MOST_SLOTS: usize = 2048;

impl Stage {
    /// Starts to move slots between the first two masters in reach, counted from the shard of `seat`. Returns their
    /// names, or why nothing was started.
    pub async fn reshard(&self, seat: usize, cut_off: &[usize]) -> Result<Vec<String>> {
        let shards = self.masters.len();
        let masters = (seat..seat + shards).map(|node| self.masters[node % shards]);
        let mut in_reach = masters.filter(|node| !cut_off.contains(node) && self.nodes()[*node].is_up());
        let (Some(from), Some(to)) = (in_reach.next(), in_reach.next()) else {
            return Err(LabError::Other("there are no two masters in reach".into()));
        };
        let (source, target) = (&self.nodes()[from], &self.nodes()[to]);
        let view = Topology::parse(&ask(source, &["CLUSTER", "NODES"]).await?)?;
        let owned = view.at(source.addr()).and_then(|own| own.slots.iter().max_by_key(|range| range.len()));
        // The source keeps slots, since a master without any would leave its shard.
        let (Some(range), Some(known)) = (owned.filter(|range| range.len() > 1), view.at(target.addr()))
        else {
            return Err(LabError::Other(format!(
                "{} has no slots to give to {}",
                source.name(),
                target.name()
            )));
        };
        let count = (range.len() / 2).min(MOST_SLOTS) as u16;
        let [first, last] = [*range.start(), range.start() + count - 1].map(|slot| slot.to_string());
        match ask(source, &["CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", &first, &last, "NODE", &known.id]).await
        {
            // Redis has a command of its own, which goes to the target.
            Err(error) if error.to_string().to_lowercase().contains("unknown subcommand") => {
                ask(target, &["CLUSTER", "MIGRATION", "IMPORT", &first, &last]).await?
            }
            started => started?,
        };
        Ok(vec![source.name().into(), target.name().into()])
    }

    /// The slots that each shard's master claims.
    pub async fn slots(&self) -> Vec<BTreeSet<u16>> {
        let mut all = Vec::new();
        for master in self.masters.iter().map(|master| &self.nodes()[*master]) {
            let view = ask(master, &["CLUSTER", "NODES"]).await.and_then(|text| Topology::parse(&text));
            let own = view.iter().filter_map(|view| view.at(master.addr()));
            all.push(own.flat_map(|own| own.slots.clone()).flatten().collect());
        }
        all
    }

    /// How many slots are no longer with the shard that had them `before`.
    pub async fn slots_moved(&self, before: &[BTreeSet<u16>]) -> usize {
        self.slots().await.iter().zip(before).map(|(now, before)| now.difference(before).count()).sum()
    }
}

async fn ask(node: &Server, words: &[&str]) -> Result<String> {
    client::ask(node.addr(), ASK_LIMIT, words).await
}
