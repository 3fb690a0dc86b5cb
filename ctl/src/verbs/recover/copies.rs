//! The copies that are left of each shard, and what going on with them would lose.

use redoubt_admin::deployment::{Deployment, Mode};
use redoubt_admin::terminal::joined;
use serde_json::json;

use super::{cluster, takeover};
use crate::advice::wrapped;
use crate::ctl::Ctl;
use crate::table::table;

pub fn show(ctl: &Ctl, deployment: &Deployment, shards: &[usize]) {
    let (mut rows, mut records, mut undated) = (Vec::new(), Vec::new(), Vec::new());
    for &shard in shards {
        let down = deployment.nodes_of(shard).filter(|node| !node.member.answers());
        let (copies, is_known) = (deployment.copies_of(shard), deployment.knows_newest_record(shard));
        for (rank, node) in copies.iter().copied().chain(down).enumerate() {
            let holding = deployment.holding_of(node);
            let state = match (node.member.answers(), is_known && deployment.has_every_write(node), rank) {
                (false, ..) => "down",
                (_, true, _) => "every acknowledged write",
                (_, false, 0) => "the fullest in reach",
                (_, false, _) if deployment.is_of_unknown_age(node) => {
                    undated.push((&node.member, joined(copies[..rank].iter().map(|it| &it.member), " and ")));
                    "of unknown age"
                }
                (_, false, _) => "no fuller",
            };
            let keys = node.member.answers().then(|| node.keys());
            let (epoch, offset) = (holding.map(|it| it.data_epoch), node.member.info.master_repl_offset);
            let master = deployment.master_of(shard).member.to_string();
            records.push(json!({
                "master": master, "node": node.member.to_string(), "copy": state, "keys": keys, "epoch": epoch, "offset": offset,
            }));
            let figures =
                [keys, epoch, offset].map(|figure| figure.map(|it| it.to_string()).unwrap_or_default());
            rows.push([master, node.member.to_string(), state.into()].into_iter().chain(figures).collect());
        }
    }
    ctl.out.say(table(&["SHARD OF", "NODE", "COPY", "KEYS", "EPOCH", "OFFSET"], rows));
    ctl.out.record("copies", records);
    shards.iter().for_each(|shard| ctl.out.say(wrapped("***", &outlook(deployment, *shard))));
    // Each further node that is stopped may cost a cluster its majority.
    for (member, preferred) in undated {
        let text = format!(
            "The files of {member} do not tell how new its keys are. To go on with them, stop only {preferred} first."
        );
        ctl.out.say(wrapped("[WARNING]", &text));
    }
    let copies = shards.iter().flat_map(|shard| deployment.copies_of(*shard));
    let damaged = joined(copies.map(|node| &node.member).filter(|it| it.info.damaged_files > 0), ", ");
    if !damaged.is_empty() {
        let text = format!(
            "These nodes have damaged files, which may hold many more keys than they have loaded: {damaged}. The files are \
             kept. To save more of them first, see \"A data file is damaged\" in docs/troubleshooting.md."
        );
        ctl.out.say(wrapped("[WARNING]", &text));
    }
    let mut given_up = Vec::from_iter(deployment.down());
    if let Some(site) = takeover::site(deployment, shards) {
        // A takeover needs no vote from the other site. Only shards that recover at that site make the nodes forget any.
        if deployment.mode != Mode::Cluster || cluster::gone(deployment, shards).is_empty() {
            given_up.clear();
        }
        takeover::explain(ctl, site, deployment, shards, given_up.is_empty());
    }
    if !given_up.is_empty() {
        let text = format!(
            "Go on only if these are really stopped, and not just cut off from here: {}. They must not start again with \
             their old files, or they may form a second deployment.",
            joined(given_up, ", ")
        );
        ctl.out.say(wrapped("[WARNING]", &text));
    }
}

/// A sentence on the data that a shard would lose, and on whether waiting could save them.
fn outlook(deployment: &Deployment, shard: usize) -> String {
    let master = &deployment.master_of(shard).member;
    let down = deployment.nodes_of(shard).filter(|node| !node.member.answers());
    let down = joined(down.map(|node| &node.member), ", ");
    let waiting = match down.is_empty() {
        true => "All its nodes run, so waiting saves nothing.".into(),
        false => format!("Waiting helps if one of these returns with its data: {down}."),
    };
    match deployment.copies_of(shard).first() {
        None => format!("The shard of {master} LOSES ALL KEYS, since none of its nodes runs. {waiting}"),
        Some(best) if deployment.has_every_write(best) && deployment.knows_newest_record(shard) => {
            format!("The shard of {master} loses nothing, as far as the members in reach know.")
        }
        // A site that serves goes on without its standby as a matter of course.
        Some(best) if deployment.has_every_write(best) && deployment.takeover_site(shard).is_none() => {
            format!(
                "The shard of {master} loses nothing, unless the members that are down went on without {}.",
                best.member
            )
        }
        Some(best) => format!(
            "The shard of {master} MAY LOSE the latest writes, which {} lacks. {waiting}",
            best.member
        ),
    }
}
