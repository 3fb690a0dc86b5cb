//! A cluster's shards when hosts leave: fewer shards if each could not keep a replica, and no stale copies afterwards.
//!
//! A replica that gets another shard sets its data aside, since it cannot know that its former shard still has them.
//! `deploy` knows that from the placement before its steps, and deletes such a file.

use redoubt_admin::Result;
use redoubt_admin::deployment::{Deployment, Mode, Node};
use redoubt_admin::terminal::{joined, printable};

use super::Run;
use super::plan::{Site, Step};
use crate::folder::files;
use crate::folder::seen::{Place, Placement, Seen};
use crate::table::size;
use crate::verbs::cluster::Verb;
use crate::verbs::maintenance::settings::dangers::{is_nearly_full, used_bytes};
use crate::verbs::maintenance::until_whole;

/// A placement that is older than this proves nothing about a file.
const PLACEMENT_LIFE_MS: u64 = 6 * 3_600_000;
/// The last line of a plan in which replicas may change their shards.
pub const DROP_COPIES: &str =
    "If a replica has changed its shard, delete the copy of its former shard that it has set aside.";

impl Site {
    /// The masters whose slots have to move, so that each shard has two nodes on the hosts that stay.
    pub fn surplus_masters<'a>(&self, deployment: &'a Deployment) -> Vec<&'a Node> {
        // A host that has come back was counted out when it left.
        if deployment.mode != Mode::Cluster || self.folder.former_hosts().is_empty() {
            return Vec::new();
        }
        // The smallest shards go, so a run goes on with those that an earlier one has begun to empty.
        let mut masters = Vec::from_iter(deployment.serving());
        masters
            .sort_by_key(|it| (deployment.shards[it.shard].slots.len(), self.place_of(&it.member).is_some()));
        masters.truncate(masters.len().saturating_sub((self.node_count() / 2).max(1)));
        masters
    }

    fn node_count(&self) -> usize {
        let names = self.machines.iter().flat_map(|machine| self.wanted(machine).keys());
        names.filter_map(|name| files::port_of(name)).count()
    }

    /// Why the shards that would be left are too few. Without in-sync sets, a majority of the masters elects a successor.
    pub fn lack_of_masters(&self, deployment: &Deployment) -> Option<String> {
        let surplus = self.surplus_masters(deployment).len();
        let has_sets = deployment.serving().all(|master| deployment.has_set(master));
        (surplus > 0 && deployment.serving().count() - surplus < 3 && !has_sets).then(|| {
            "The hosts that stay have too few nodes for three shards with a replica each, and without in-sync sets fewer \
             shards cannot fail over. Add a host first.".into()
        })
    }

    /// A warning if all shards have several replicas, and some will have fewer.
    pub fn loss_of_copies(&self, deployment: &Deployment) -> Option<String> {
        let before = deployment.serving().map(|master| deployment.nodes_of(master.shard).count()).min()?;
        let after = (self.node_count() / deployment.serving().count()).max(2);
        (deployment.mode == Mode::Cluster && !self.leaving.is_empty() && after < before).then(|| {
            format!("Each shard has {before} nodes. With the hosts that stay, some will have only {after}.")
        })
    }

    fn may_move_replicas(&self, step: &Step<'_>) -> bool {
        let is_running_cluster = self.folder.blueprint.sentinels.is_none() && !self.is_new();
        is_running_cluster && matches!(step, Step::Shrink(_) | Step::Remove(_) | Step::Join | Step::Settle)
    }

    /// Whether these steps may leave a stale copy, or those of an interrupted run have left one.
    pub fn may_leave_copies(&self, steps: &[Step<'_>], seen: &Seen, deployment: Option<&Deployment>) -> bool {
        let is_moving = |node: &Node| !node.acts_as_master() && !node.member.info.is_linked();
        let has_file = |now: &Deployment| {
            now.nodes.iter().any(|it| is_moving(it) || !it.member.info.aside_file.is_empty())
        };
        let has_left_one = !seen.placements.is_empty() && deployment.is_some_and(has_file);
        has_left_one || steps.iter().any(|step| self.may_move_replicas(step))
    }

    /// Whether a node that stays could not take so many bytes more, by its limit or else by its host's memory.
    fn is_too_small(&self, deployment: &Deployment, node: &Node, more: u64) -> bool {
        let Some((machine, _)) = self.place_of(&node.member) else { return false };
        let neighbours = deployment.nodes.iter().filter(|it| it.member.host == node.member.host);
        match node.number("maxmemory") {
            0 => is_nearly_full(
                neighbours.map(used_bytes).fold(more, u64::saturating_add),
                machine.facts.memory_bytes,
            ),
            limit => is_nearly_full(used_bytes(node).saturating_add(more), limit),
        }
    }

    /// Why the slots of the surplus masters must not move. Their keys may be in one slot, so each other shard needs room for all.
    pub fn lack_of_room(&self, deployment: &Deployment) -> Option<String> {
        let surplus = self.surplus_masters(deployment);
        let used = |master: &Node| deployment.nodes_of(master.shard).map(used_bytes).max().unwrap_or(0);
        let moving = surplus.iter().map(|master| used(master)).reduce(u64::saturating_add)?;
        let mut staying =
            deployment.nodes.iter().filter(|it| !surplus.contains(&deployment.master_of(it.shard)));
        let full = staying.find(|node| self.is_too_small(deployment, node, moving))?;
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
        Verb::vacate(&now.master_of(0).member.address, ids).run(self.ctl)?;
        until_whole(self.ctl, &["set-incomplete"], |_| None).map(drop)
    }

    /// Notes where the nodes are, if this step may give a replica another shard. Without a note, its file stays.
    pub fn note_placement(&self, step: &Step<'_>, seen: &mut Seen) {
        if self.site.may_move_replicas(step)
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
        let now = until_whole(self.ctl, &[], |_| None)?;
        if now.hosts().iter().any(|host| !now.losses().of_host(host).is_harmless()) {
            return Ok(());
        }
        for node in &now.nodes {
            let Some((machine, _)) = self.site.place_of(&node.member) else { continue };
            if earlier.iter().any(|before| has_stale_copy(before, &now, node, redoubt_history::unix_ms())) {
                let (member, file) = (&node.member, &node.member.info.aside_file);
                if !file.starts_with('/') || !file.ends_with(".aside") {
                    return Err(
                        printable(&format!("{member} names {file}, which no node has set aside.")).into()
                    );
                }
                self.ctl
                    .out
                    .say(printable(&format!(">>> Deleting {file} of {member}: other nodes have those data")));
                // The node has named the file, so its own rights have to do.
                self.act(machine, &["as_member", "rm", "-f", "--", file])?;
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
        let replies_wait = master.set_size() > 0 && master.number("max-unacknowledged-ms") == 0;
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
        && node.member.info.aside_files <= 1
        && own.is_plain_copy
        && is_recent
        && now.nodes.iter().all(has_same_run)
        && now.serving().any(is_heir)
}
