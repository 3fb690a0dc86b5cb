//! `switch-site`: the site that stands by begins to serve, and the other stands by. No write is lost.
//!
//! The verb names the new site to each master, which then takes the nodes there into its in-sync set. It hands each master's role
//! to one of them, and the members move the sets and the voters by themselves. Every step is an ordinary record, so a run that was
//! interrupted can be repeated, also with the former site.

use redoubt_admin::deployment::findings::Finding;
use redoubt_admin::deployment::{Deployment, Mode, Node, Site, field};
use redoubt_admin::link::Address;
use redoubt_admin::options::Target;
use redoubt_admin::terminal::{joined, printable};
use redoubt_admin::{Error, Result};

use super::handover::{self, Choice};
use super::switchover::retry;
use super::until_whole;
use crate::ctl::Ctl;
use crate::folder::sites::site;

/// The voters that a site needs, so that it survives the loss of one.
const FEWEST_VOTERS: usize = 3;

#[derive(Debug, clap::Args)]
#[command(allow_missing_positional = true)]
#[command(
    after_help = "Both sites have to work. If the serving site is gone, use `redoubtctl recover` instead."
)]
pub struct Arguments {
    #[command(flatten)]
    pub target: Target,
    /// The site that is to serve: the members' zone, or its part before a slash
    #[arg(value_name = "SITE", value_parser = site)]
    site: Site,
}

pub fn run(ctl: &mut Ctl, &Arguments { site, .. }: &Arguments) -> Result {
    let deployment = ctl.with_logins(ctl.survey()?)?;
    if let Some(why) = objection(&deployment, site) {
        return Err(Error::no(printable(&why)));
    }
    if is_due(&deployment, site) {
        let differ = |finding: &Finding| ["users-differ", "settings-differ"].contains(&finding.name);
        deployment
            .findings()
            .into_iter()
            .filter(differ)
            .for_each(|finding| ctl.out.warn(printable(&finding)));
        if !ctl.agree_to(&plan(&deployment, site))? {
            return Ok(());
        }
        let advice = format!(
            "The switch has not ended. Run `redoubtctl switch-site {site}` again, or name the former site."
        );
        switch(ctl, &deployment, site).map_err(|why| why.advise(advice))?;
    }
    let after = ctl.survey()?;
    ctl.out.record("serving_site", site.name());
    ctl.out
        .record("masters", Vec::from_iter(after.masters_to_switch().map(|master| master.member.to_string())));
    ctl.out.say(format_args!("[OK] {}", after.describe_sites().unwrap_or_default()));
    for virtual_ip in &after.virtual_ips {
        ctl.out.say(printable(&format!(
            "Clients of the virtual IP have to use {} now.",
            virtual_ip.address.host
        )));
    }
    Ok(())
}

fn is_due(deployment: &Deployment, site: Site) -> bool {
    deployment.masters_to_switch().any(|master| [master.serving_site(), master.member.site()] != [site; 2])
        || why_unsettled(deployment).is_some()
}

fn nodes_at(deployment: &Deployment, shard: usize, site: Site) -> impl Iterator<Item = &Node> + Clone {
    deployment.nodes_of(shard).filter(move |node| node.member.site() == site)
}

/// The reason why `site` cannot begin to serve now, if there is one.
fn objection(deployment: &Deployment, site: Site) -> Option<String> {
    let sites = deployment.sites();
    if sites.is_empty() {
        return Some("The deployment has no standby site. docs/standby.md says how to add one.".into());
    }
    if let Some(master) = deployment.masters_to_switch().find(|master| !master.member.answers()) {
        return Some(format!(
            "The master {} does not answer, and a switch needs both sites. If its site is gone, run `redoubtctl recover`.",
            master.member
        ));
    }
    let Some(hosts) = sites.get(&site) else {
        return Some(format!(
            "No member of site {site} answers. The sites that do: {}.",
            joined(sites.keys(), ", ")
        ));
    };
    let moving = Vec::from_iter(deployment.masters_to_switch().filter(|master| master.member.site() != site));
    if moving.is_empty() {
        return None;
    }
    if let Some(other) = deployment.members().find(|member| member.answers() && !member.is_redoubt()) {
        return Some(format!("{other} runs {}, which knows no sites. Replace it first.", other.version()));
    }
    let voters = match deployment.mode {
        Mode::Cluster => deployment.node_members().filter(|it| it.site() == site).count(),
        _ => deployment.sentinel_members().filter(|it| it.site() == site).count(),
    };
    if voters < FEWEST_VOTERS {
        return Some(format!(
            "Site {site} needs {FEWEST_VOTERS} voters, and only {voters} answer, on {}. Start or add the others.",
            joined(hosts, ", ")
        ));
    }
    let hindering =
        ["standby-lags", "slots-open", "set-blocked", "failover-paused", "members-apart", "sentinel-cut-off"];
    let hindrance = deployment.finding(&hindering).or_else(|| deployment.login_trouble());
    let lacks = |master: &&Node| lack_at(deployment, master, site);
    hindrance.map(|finding| finding.to_string()).or_else(|| moving.iter().find_map(lacks))
}

/// The reason why the nodes at `site` could not take writes in the place of this master, if there is one.
fn lack_at(deployment: &Deployment, master: &Node, site: Site) -> Option<String> {
    let nodes = nodes_at(deployment, master.shard, site);
    let fit = Vec::from_iter(nodes.clone().filter(|node| unfitness(deployment, node).is_none()));
    let needed =
        1 + master.number("min-sync-replicas").max(master.number("min-sync-zones").saturating_sub(1));
    if (fit.len() as u64) < needed {
        let reasons = joined(nodes.filter_map(|node| unfitness(deployment, node)), " ");
        let why = if reasons.is_empty() { "Start or add nodes there." } else { &reasons };
        return Some(format!(
            "Site {site} has too few nodes that could take over from {}: {} of {needed}. {why}",
            master.member,
            fit.len()
        ));
    }
    let has_one_zone = fit.iter().all(|node| node.member.zone() == fit[0].member.zone());
    (has_one_zone && master.number("min-sync-zones") > 1).then(|| {
        format!("With `min-sync-zones 2`, site {site} would refuse writes, since it has one zone. Lower that directive first.")
    })
}

fn unfitness(deployment: &Deployment, node: &Node) -> Option<String> {
    let member = &node.member;
    match deployment.flaw_of(node) {
        _ if node.is_drained() => Some(format!("{member} is drained.")),
        _ if member.info.sickness.is_some() => Some(format!("{member} is sick.")),
        Some(flaw) => Some(format!("{member} {}.", flaw.describe(&member.info))),
        None => deployment
            .disadvantage_of(node)
            .map(|why| format!("{member} is unfit for the virtual IP: {why}.")),
    }
}

fn plan(deployment: &Deployment, site: Site) -> Vec<String> {
    let moving = joined(
        deployment.masters_to_switch().filter(|it| it.member.site() != site).map(|it| &it.member),
        ", ",
    );
    let mut steps = vec![format!("Make {site} the serving site.")];
    if !moving.is_empty() {
        steps.push("Take its nodes into the in-sync sets. Until the end, writes wait for the line between the sites.".into());
        steps.push(format!("Hand the master role from {moving} to nodes of {site}."));
    }
    steps.push(format!("Wait until the in-sync sets and their voters are at {site}."));
    steps
}

/// Moves the masters and the voters of all shards to `site`. The troubles that the deployment had `before` may last.
pub fn switch(ctl: &mut Ctl, before: &Deployment, site: Site) -> Result {
    retry(ctl, |ctl| {
        // A failover may have brought a master that had not heard of the new site yet.
        for master in ctl.survey()?.masters_to_switch() {
            ctl.connect(&master.member.address)?.call(format!("CONFIG SET serving-site {site}"))?;
        }
        ctl.out.say(format_args!(">>> Waiting for the nodes of {site} to join the in-sync sets"));
        let now = ctl
            .survey_until(|now| now.masters_to_switch().find_map(|master| why_unready(now, master, site)))?;
        handover::hand_over_all(ctl, &successors(&now, site), Choice::Free)?;
        // If a successor is too slow, any member of the set takes over.
        match why_elsewhere(&ctl.survey()?, site) {
            Some(why) => Err(Error::passing(why)),
            None => Ok(()),
        }
    })?;
    ctl.out.say(format_args!(">>> Waiting for the in-sync sets and their voters to leave the other site"));
    let tolerated = Vec::from_iter(before.troubles().map(|finding| finding.name));
    until_whole(ctl, &tolerated, |now| why_elsewhere(now, site).or_else(|| why_unsettled(now))).map(drop)
}

fn why_elsewhere(deployment: &Deployment, site: Site) -> Option<String> {
    let master = deployment.masters_to_switch().find(|master| master.member.site() != site)?;
    Some(printable(&format!("{} is a master outside of {site}.", master.member)))
}

/// The reason why a master cannot hand over to `site` yet. All fit nodes there join first, so that its successor is not alone.
fn why_unready(deployment: &Deployment, master: &Node, site: Site) -> Option<String> {
    if master.serving_site() != site {
        return Some(printable(&format!("The record of {} does not name {site} yet.", master.member)));
    }
    if master.member.site() == site {
        return None;
    }
    let mut fit =
        nodes_at(deployment, master.shard, site).filter(|node| unfitness(deployment, node).is_none());
    let late = fit.find(|node| !deployment.is_in_set(node)).map(|node| {
        format!(
            "{} has not joined the in-sync set. It has to be less than half a second behind.",
            node.member
        )
    });
    late.or_else(|| lack_at(deployment, master, site)).as_ref().map(printable)
}

/// A successor for each master outside of `site`, spread over the hosts there.
fn successors(deployment: &Deployment, site: Site) -> Vec<&Address> {
    let mut chosen =
        Vec::from_iter(deployment.masters_to_switch().filter(|master| master.member.site() == site));
    let staying = chosen.len();
    for master in deployment.masters_to_switch().filter(|master| master.member.site() != site) {
        let rank = |node: &&Node| {
            let beside = chosen.iter().filter(|other| other.member.host == node.member.host).count();
            (node.priority(), beside)
        };
        let members = nodes_at(deployment, master.shard, site).filter(|node| deployment.is_in_set(node));
        chosen.extend(members.filter(|node| unfitness(deployment, node).is_none()).min_by_key(rank));
    }
    chosen[staying..].iter().map(|node| &node.member.address).collect()
}

/// The reason why the masters still depend on the other site, if they do.
fn why_unsettled(deployment: &Deployment) -> Option<String> {
    let is_counted = |node: &&Node| {
        let is_seat = |master: &Node| {
            let Some((view, id)) = master.cluster.as_ref().zip(node.id) else { return false };
            ["seats", "former-seats"].into_iter().any(|name| field(&view.insync, name).contains(id.as_str()))
        };
        deployment.stands_by(node)
            && (deployment.is_in_set(node) || deployment.masters_to_switch().any(is_seat))
    };
    let node = deployment.nodes.iter().find(is_counted).map(|node| &node.member);
    let sentinel = deployment.answering_sentinels().find(|sentinel| {
        (field(&sentinel.insync, "stands-by") == "1") != deployment.sentinel_stands_by(sentinel)
    });
    let member = node.or(sentinel.map(|sentinel| &sentinel.member))?;
    Some(printable(&format!(
        "{member} does not have its new part in the in-sync set or among the voters yet."
    )))
}
