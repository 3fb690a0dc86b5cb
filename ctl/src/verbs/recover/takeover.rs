//! A takeover by the site that stands by: what `recover` says of it, and how it ends with all masters at one site.
//!
//! The new records are so far ahead that the former site follows them when it returns, so nobody has to be forgotten.
//! But a cluster may have lost only a part of that site. A shard whose fullest copy is still there recovers there, as if
//! there were no standby, and then switches sites without a loss.

use redoubt_admin::deployment::maintenance::span;
use redoubt_admin::deployment::{Deployment, Node, Site};
use redoubt_admin::terminal::{joined, printable};
use redoubt_admin::{Error, Result};
use serde_json::json;

use crate::advice::wrapped;
use crate::ctl::Ctl;
use crate::moment;
use crate::verbs::maintenance::switch_site;

/// The site that takes over if these shards are recovered. One shard is enough, since a site serves as a whole.
pub fn site(deployment: &Deployment, shards: &[usize]) -> Option<Site> {
    shards.iter().find_map(|shard| deployment.takeover_site(*shard))
}

/// The masters whose shards get to `site` only by a switch.
fn left_behind<'a>(deployment: &'a Deployment, shards: &[usize], site: Site) -> Vec<&'a Node> {
    let mut masters = Vec::new();
    for master in deployment.serving() {
        let copies = deployment.copies_of(master.shard);
        let next = if shards.contains(&master.shard) { copies.first().copied() } else { Some(master) };
        if next.is_some_and(|node| site.leaves_out(node.member.site())) {
            masters.push(master);
        }
    }
    masters
}

/// Adds the steps of a takeover to the others, if there is one.
pub fn plan(deployment: &Deployment, shards: &[usize], mut steps: Vec<String>) -> Vec<String> {
    let Some(site) = site(deployment, shards) else { return steps };
    steps.insert(0, format!("Let site {site} take over."));
    let masters = joined(left_behind(deployment, shards, site).iter().map(|node| &node.member), ", ");
    if !masters.is_empty() {
        steps.push(format!("Switch the shards of {masters} to {site} too, which loses no write."));
    }
    steps
}

/// The site that `taker` replaces. In the middle of a switch, its name is not known.
fn other_site(deployment: &Deployment, taker: Site) -> String {
    match deployment.serving_site() {
        serving if serving == taker => "the other site".into(),
        serving => format!("site {serving}"),
    }
}

/// Says how far the standby has come, and what a takeover cannot do. `may_return` says that nobody is forgotten.
pub fn explain(ctl: &Ctl, standby: Site, deployment: &Deployment, shards: &[usize], may_return: bool) {
    let other = other_site(deployment, standby);
    let (mut best, mut lacks_shard) = (Vec::new(), false);
    for &shard in shards {
        match deployment.copies_of(shard).first() {
            Some(node) if node.member.site() == standby => best.push(*node),
            Some(_) => {}
            None => lacks_shard = true,
        }
    }
    // An unknown time sorts first.
    let Some(oldest) = best.iter().min_by_key(|node| node.member.info.master_data_time_ms) else { return };
    let time_ms = oldest.member.info.master_data_time_ms;
    let reach = match time_ms.zip(oldest.data_age_ms()) {
        Some((time_ms, age_ms)) => format!(
            "{} {standby} has all writes up to {}, which was {} ago. Writes that {other} has acknowledged since may be missing.",
            if lacks_shard { "Apart from the shards that lose all keys, site" } else { "Site" },
            moment::text(time_ms),
            span(age_ms.div_ceil(1000))
        ),
        None => format!(
            "It is not known how far site {standby} has come, since {} has restarted or begun a full synchronisation since it last heard its master.",
            oldest.member
        ),
    };
    ctl.out.say(wrapped("***", &printable(&reach)));
    if let Some(text) = doubt_about_moving_slots(&best) {
        ctl.out.say(wrapped("***", &text));
    }
    ctl.out.record("takeover", json!({"site": standby.name(), "data_time_ms": time_ms}));
    let mut warning = format!(
        "This cannot stop {other}. If that is only cut off from here, or starts again before the line works, it takes writes too. So \
         keep its hosts or its clients stopped until the line is back."
    );
    if may_return {
        warning += &format!(" It then sets the writes aside that {standby} lacks, and stands by.");
    }
    ctl.out.say(wrapped("[WARNING]", &warning));
}

/// The exception for slots that were changing their shard. Their writes reach the target's stream later than the source's.
fn doubt_about_moving_slots(copies: &[&Node]) -> Option<String> {
    let moving = copies.iter().map(|node| &node.member).filter(|it| it.info.master_moving_slots > 0);
    let moving = joined(moving, ", ");
    (!moving.is_empty()).then(|| printable(&format!(
        "Slots were being moved to or from the shards of {moving}. It is not known up to which time these slots have all writes."
    )))
}

/// Brings the masters that serve elsewhere to `site` too, and surveys the result.
pub fn complete(ctl: &mut Ctl, site: Site, now: Deployment) -> Result<Deployment> {
    if !needs_switch(&now, site)? {
        return Ok(now);
    }
    ctl.out.say(format_args!(">>> Switching the other shards to {site}"));
    let advice = format!(
        "Writes are taken again, but not all at site {site} yet. Run `redoubtctl switch-site {site}`."
    );
    switch_site::switch(ctl, &now, site).map_err(|why| why.advise(advice))?;
    ctl.survey()
}

/// Whether some masters serve outside of `site`. Fails if all do, as when the line has returned before the orders took effect.
fn needs_switch(deployment: &Deployment, site: Site) -> Result<bool> {
    let is_elsewhere = |master: &Node| site.leaves_out(master.member.site());
    if deployment.serving().all(is_elsewhere) {
        return Err(Error::no(format_args!(
            "Nothing was taken over: {} answers again, and still serves. Leave the clients there, and see `redoubtctl status`.",
            other_site(deployment, site)
        )));
    }
    Ok(deployment.serving().any(is_elsewhere))
}

/// Says where clients find the deployment now.
pub fn conclude(ctl: &Ctl, site: Site, before: &Deployment, after: &Deployment) {
    let former = other_site(before, site);
    ctl.out.say(format_args!("Site {site} serves in the place of {}.", former.trim_start_matches("site ")));
    ctl.out.record("serving_site", site.name());
    for virtual_ip in &after.virtual_ips {
        ctl.out.say(printable(&format!(
            "Clients of the virtual IP have to use {} now.",
            virtual_ip.address.host
        )));
    }
}

#[cfg(test)]
mod tests {
    use redoubt_admin::deployment::{Member, Shard};
    use redoubt_admin::link::info::Info;
    use redoubt_wire::slot_set::SlotSet;

    use super::*;

    fn with_masters_at(sites: [&str; 2]) -> Deployment {
        let (mut nodes, mut shards) = (Vec::new(), Vec::new());
        for (shard, site) in sites.into_iter().enumerate() {
            let info = Info::parse(&format!("role:master\navailability_zone:{site}"));
            let member = Member::new(format!("{site}:700{shard}").parse().unwrap(), info);
            nodes.push(Node { member, shard, id: None, config: None, cluster: None });
            shards.push(Shard { master: shard, slots: SlotSet::full() });
        }
        Deployment::of_shards(nodes, shards)
    }

    #[test]
    fn no_time_is_claimed_for_slots_that_were_moving() {
        let mut nodes = with_masters_at(["north", "south"]).nodes;
        assert_eq!(doubt_about_moving_slots(&[&nodes[0], &nodes[1]]), None);
        nodes[1].member.info = Info::parse("master_moving_slots:3");
        let text = doubt_about_moving_slots(&[&nodes[0], &nodes[1]]).unwrap();
        assert!(text.contains("shards of south:7001. It is not known"), "{text}");
    }

    #[test]
    fn a_takeover_ends_with_all_masters_at_its_site_or_says_that_it_has_not_happened() {
        let needs = |sites| needs_switch(&with_masters_at(sites), Site::of_zone("south"));
        assert!(!needs(["south", "south"]).unwrap());
        assert!(needs(["north", "south"]).unwrap());
        assert!(needs(["north", "north"]).unwrap_err().to_string().contains("Nothing was taken over"));
    }
}
