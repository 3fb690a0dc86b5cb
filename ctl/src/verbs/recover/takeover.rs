//! The messages of `recover` for a takeover by the site that stands by.
//!
//! Nobody is forgotten. The new records are so far ahead that the former site follows them when it returns.

use redoubt_admin::deployment::Deployment;
use redoubt_admin::deployment::maintenance::span;
use redoubt_admin::terminal::printable;
use serde_json::json;

use crate::advice::wrapped;
use crate::ctl::Ctl;
use crate::moment;

/// Says how far the standby has come, and what a takeover cannot do.
pub fn explain(ctl: &Ctl, deployment: &Deployment, shards: &[usize]) {
    let lost = shards.iter().filter(|shard| deployment.takeover_site(**shard).is_some());
    let best = Vec::from_iter(lost.filter_map(|shard| deployment.copies_of(*shard).first().copied()));
    // An unknown time sorts first.
    let Some(oldest) = best.iter().min_by_key(|node| node.member.info.master_data_time_ms) else { return };
    let (serving, standby) = (deployment.serving_site(), oldest.member.site());
    // In the middle of a switch, the name of the lost site is not known.
    let other = if serving == standby { "the other site".into() } else { format!("site {serving}") };
    let time_ms = oldest.member.info.master_data_time_ms;
    let reach = match time_ms.zip(oldest.data_age_ms()) {
        _ if best.iter().all(|node| deployment.has_every_write(node)) => {
            format!("Site {standby} has every acknowledged write, as far as its members know.")
        }
        Some((time_ms, age_ms)) => format!(
            "Site {standby} has all writes up to {}, which was {} ago. Writes that {other} has acknowledged since may be missing.",
            moment::text(time_ms),
            span(age_ms.div_ceil(1000))
        ),
        None => format!(
            "It is not known how far site {standby} has come, since {} has restarted or begun a full synchronisation since it last heard its master.",
            oldest.member
        ),
    };
    ctl.out.say(wrapped("***", &printable(&reach)));
    ctl.out.record("takeover", json!({"site": standby.name(), "data_time_ms": time_ms}));
    let warning = format!(
        "This cannot stop {other}. If that is only cut off from here, or starts again before the line works, it takes writes too. So \
         keep its hosts or its clients stopped until the line is back. It then sets the writes aside that {standby} lacks, and stands by."
    );
    ctl.out.say(wrapped("[WARNING]", &warning));
}

/// Says where clients find the deployment now.
pub fn conclude(ctl: &Ctl, before: &Deployment, after: &Deployment) {
    let (former, serving) = (before.serving_site(), after.serving_site());
    ctl.out.say(format_args!("Site {serving} serves in the place of {former}."));
    ctl.out.record("serving_site", serving.name());
    for virtual_ip in &after.virtual_ips {
        ctl.out.say(printable(&format!(
            "Clients of the virtual IP have to use {} now.",
            virtual_ip.address.host
        )));
    }
}
