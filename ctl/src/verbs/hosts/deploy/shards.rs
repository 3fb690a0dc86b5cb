//! A cluster's shards when hosts leave: fewer shards if each could not keep a replica, and no stale copies afterwards.
//!
//! A replica that gets another shard sets its data aside, since it cannot know that its former shard still has them.
//! `deploy` knows that from the placement before its steps, and deletes such a file.

use redoubt_admin::Result;
use redoubt_admin::cluster::Verb;
use redoubt_admin::deployment::{Deployment, Mode, Node};
use redoubt_admin::terminal::{joined, printable};

use super::Run;
use super::plan::{Site, Step, is_lopsided};
use crate::folder::files;
use crate::folder::seen::{Place, Placement, Seen};
use crate::table::size;
use crate::verbs::maintenance::settings::dangers::{is_nearly_full, used_bytes};
use crate::verbs::maintenance::until_whole;

/// A placement that is older than this proves nothing about a file.
const PLACEMENT_LIFE_MS: u64 = 6 * 3_600_000;

impl Site {
    /// The masters whose slots have to move, so that each shard has two nodes on the hosts that stay.
    pub fn surplus_masters<'a>(&self, deployment: &'a Deployment) -> Vec<&'a Node> {
        // A host that has come back was counted out when it left.
        if deployment.mode != Mode::Cluster || self.folder.former_hosts().is_empty() {
            return Vec::new();
        }
        let names = self.machines.iter().flat_map(|machine| self.wanted(machine).keys());
        let nodes = names.filter_map(|name| files::port_of(name)).count();
        // The smallest shards go, so a run goes on with those that an earlier one has begun to empty.
        let mut masters = Vec::from_iter(deployment.serving());
        masters
            .sort_by_key(|it| (deployment.shards[it.shard].slots.len(), self.place_of(&it.member).is_some()));
        masters.truncate(masters.len().saturating_sub((nodes / 2).max(1)));
        masters
    }

    /// Why the slots of those masters must not move. Their keys may be in one slot, so each other shard needs room for all.
    pub fn lack_of_room(&self, deployment: &Deployment) -> Option<String> {
        let surplus = self.surplus_masters(deployment);
        let used = |master: &Node| deployment.nodes_of(master.shard).map(used_bytes).max().unwrap_or(0);
        let moving = surplus.iter().map(|master| used(master)).reduce(u64::saturating_add)?;
        let mut staying = deployment.serving().filter(|master| !surplus.contains(master));
        let full =
            staying.find(|it| is_nearly_full(used(it).saturating_add(moving), it.number("maxmemory")))?;
        let weights = joined(surplus.iter().filter_map(|it| Some(format!("--weight {}=0", it.id?))), " ");
        Some(format!(
            "The hosts that stay have too few nodes for a replica in each shard, and with fewer shards {0} might lack room \
             for {1} more. Add a host, raise `maxmemory`, or move the slots yourself: `redoubtctl cluster rebalance {0} {weights}`.",
            full.member,
            size(moving)
        ))
    }
}

impl Run<'_> {
    pub fn shrink(&self) -> Result {
        let now = self.ctl.survey()?;
        // Slots move only while all members answer.
        for leaver in &self.site.leaving {
            if now.members().any(|it| it.host.parse() == Ok(leaver.host.address) && !it.answers()) {
                self.forget(&leaver.host)?;
            }
        }
        let now = until_whole(self.ctl, &["set-incomplete", "slots-open"], |_| None)?;
        super::refuse(self.site.lack_of_room(&now))?;
        let ids =
            Vec::from_iter(self.site.surplus_masters(&now).iter().filter_map(|it| Some(it.id?.to_string())));
        self.ctl.cluster_verb(Verb::vacate(&now.master_of(0).member.address, ids))?;
        until_whole(self.ctl, &["set-incomplete"], |_| None).map(drop)
    }

    /// Notes where the nodes are, if this step may give a replica another shard. Without a note, its file stays.
    pub fn note_placement(&self, step: &Step<'_>, seen: &mut Seen) {
        let may_move = matches!(step, Step::Shrink(_) | Step::Remove(_) | Step::Join | Step::Settle);
        let is_running_cluster = self.site.folder.blueprint.sentinels.is_none() && !self.site.is_new();
        if may_move
            && is_running_cluster
            && let Ok(now) = self.ctl.survey()
        {
            let unix_ms = redoubt_history::unix_ms();
            seen.placements.retain(|it| unix_ms.abs_diff(it.unix_ms) < PLACEMENT_LIFE_MS);
            seen.placements.push(placement(&now, unix_ms));
            self.remember(seen);
        }
    }

    /// Deletes the files in which replicas have set aside their copies of other shards.
    pub fn drop_stale_copies(&self, earlier: &[Placement]) -> Result {
        if earlier.is_empty() {
            return Ok(());
        }
        let now = until_whole(self.ctl, &[], |_| None)?;
        if is_lopsided(&now) {
            return Ok(());
        }
        for node in &now.nodes {
            let Some((machine, _)) = self.site.place_of(&node.member) else { continue };
            if earlier.iter().any(|before| has_stale_copy(before, &now, node, redoubt_history::unix_ms())) {
                let (member, file) = (&node.member, &node.member.info.aside_file);
                self.ctl
                    .out
                    .say(printable(&format!(">>> Deleting {file} of {member}: other nodes have those data")));
                self.ssh.run(&machine.host.name, &["drop_copy", file], &[])?;
                self.ctl.survey_until(|now| {
                    let is_shown = !now.member_at(&member.address)?.info.aside_file.is_empty();
                    is_shown.then(|| printable(&format!("{member} still has {file}.")))
                })?;
            }
        }
        Ok(())
    }
}

pub fn placement(deployment: &Deployment, unix_ms: u64) -> Placement {
    let place = |node: &Node| {
        let (master, info) = (deployment.master_of(node.shard), &node.member.info);
        let follows = node == master || deployment.flaw_of(node).is_none();
        let replies_wait =
            master.number("target-sync-replicas") > 0 && master.number("max-unacknowledged-ms") == 0;
        let place = Place {
            run_id: info.run_id.clone(),
            master: master.member.to_string(),
            is_plain_copy: follows && master.member.answers() && info.aside_file.is_empty(),
            is_lossless: deployment.has_set(node) && replies_wait,
        };
        (node.member.to_string(), place)
    };
    Placement { unix_ms, nodes: deployment.nodes.iter().map(place).collect() }
}

/// Whether the file that a node has set aside is from a change of its shard, and its former shard has lost nothing since.
pub fn has_stale_copy(before: &Placement, now: &Deployment, node: &Node, unix_ms: u64) -> bool {
    let place = |node: &Node| before.nodes.get(&node.member.to_string());
    let Some(own) = place(node) else { return false };
    let has_same_run = |node: &Node| place(node).is_none_or(|it| it.run_id == node.member.info.run_id);
    // The former shard is another than the node's now, and is served by its master, or by a successor that has all acknowledged writes.
    let is_heir = |master: &Node| {
        let was_in_shard = place(master).is_some_and(|it| it.master == own.master);
        let has_all = own.is_lossless || master.member.to_string() == own.master;
        master.shard != node.shard && was_in_shard && has_all
    };
    let is_recent = unix_ms.abs_diff(before.unix_ms) < PLACEMENT_LIFE_MS;
    !node.member.info.aside_file.is_empty()
        && own.is_plain_copy
        && is_recent
        && now.nodes.iter().all(has_same_run)
        && now.serving().any(is_heir)
}
