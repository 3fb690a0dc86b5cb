//! The verbs of planned work: `switchover`, `switch-site`, `pause` and `resume`, `drain` and `undrain`, `restart`, and those of [`settings`].
//!
//! This file has what several of them do: wait until the deployment is whole, and set a directive over a restart.

mod command;
pub mod drain;
pub mod handover;
pub mod pause;
pub mod releases;
pub mod restart;
pub mod settings;
pub mod switch_site;
pub mod switchover;

use redoubt_admin::deployment::findings::Finding;
use redoubt_admin::deployment::{Deployment, Member, Node};
use redoubt_admin::link::Address;
use redoubt_admin::pauses::Ticker;
use redoubt_admin::terminal::printable;
use redoubt_admin::{Result, printable_error};

use crate::ctl::Ctl;

/// Surveys until the deployment is whole, apart from findings with the `tolerated` names, and `obstacle` returns `None`.
pub fn until_whole(
    ctl: &Ctl,
    tolerated: &[&str],
    obstacle: impl Fn(&Deployment) -> Option<String>,
) -> Result<Deployment> {
    let (mut detail, mut ticker) = (String::new(), Ticker::new());
    let waited = ctl.survey_until(|deployment| {
        // A finding's text may count seconds, which would pass for progress. So only its name is compared.
        let (what, more) = match deployment.troubles().find(|finding| !tolerated.contains(&finding.name)) {
            Some(Finding { name, text, fix, .. }) => {
                (name.to_owned() + &progress(deployment), format!(": {text} {fix}"))
            }
            None => (obstacle(deployment)?, String::new()),
        };
        if ticker.is_due() {
            ctl.out.say(printable(&format!("    Waiting: {what}{more}")));
        }
        detail = more;
        Some(what)
    });
    waited.map_err(|error| error.reword(|why| printable(&format_args!("{why}{detail}"))))
}

/// How far the nodes have come that copy or load their data, as words to follow a finding's name.
fn progress(deployment: &Deployment) -> String {
    let infos = deployment.node_members().map(|member| &member.info);
    let counts = infos.flat_map(|info| [info.master_sync_read_bytes, info.loading_loaded_bytes]);
    match counts.fold(0, u64::saturating_add) {
        0 => String::new(),
        bytes => format!(" ({bytes} bytes read)"),
    }
}

/// The node at an address, in a later survey than the one that named it.
fn node_at<'a>(deployment: &'a Deployment, address: &Address) -> Result<&'a Node> {
    deployment
        .node_at(address)
        .ok_or_else(|| printable_error!("Node {address} is no longer a member. See `redoubtctl status`."))
}

/// Sets a directive, and has the node write it into its file. Returns whether it did, and warns if it did not.
fn set_and_keep(ctl: &Ctl, node: &Node, directive: &str, value: &str) -> Result<bool> {
    let link = ctl.connect(&node.member.address)?;
    link.call_words(&[b"CONFIG", b"SET", directive.as_bytes(), value.as_bytes()])
        .map_err(|error| printable(&error))?;
    let kept = link.call("CONFIG REWRITE").inspect_err(|why| {
        ctl.out
            .warn(format!("A restart of {} undoes this, since its file was not written. {why}", node.member));
    });
    Ok(kept.is_ok())
}

/// The full synchronisations that the nodes have served between two surveys, as far as those that still run know.
fn full_syncs_between(earlier: &Deployment, later: &Deployment) -> u64 {
    let more = |member: &Member| {
        let known = earlier.member_at(&member.address).filter(|old| old.info.run_id == member.info.run_id);
        member.info.sync_full.saturating_sub(known.map_or(0, |old| old.info.sync_full))
    };
    later.members().map(more).sum()
}
