//! The finding about a member that has found its files damaged. The member heals by itself, but its disk may fail again.

use super::Gravity::Risk;
use super::{Act, Fix, Found};
use crate::deployment::Deployment;
use crate::deployment::maintenance::span;

/// The time for which damage is reported although no file of it is kept. A nightly check sees it once.
const REPORTED_SECS: u64 = 86_400;

pub(super) fn judge(deployment: &Deployment, found: &mut Found) {
    for member in deployment.sentinel_members().filter(|member| member.info.damaged_files > 0) {
        let text = format!("Sentinel {member} found its state damaged, so its disk may need replacing.");
        let fix = format!(
            "Check the disk of {}, and replace it if it fails. Then delete `*.damaged-*` in the Sentinel's `dir`.",
            member.host
        );
        found.add(Risk, "files-damaged", [member], text, Fix::new(fix, [Act::repair(member)]));
    }
    for member in deployment.node_members() {
        let (info, host) = (&member.info, &member.host);
        // Both times are by the node's clock.
        let now_secs = info.server_time_usec.unwrap_or(0) / 1_000_000;
        let age_secs = (info.damage_last_time > 0).then(|| now_secs.saturating_sub(info.damage_last_time));
        let is_recent = age_secs.is_some_and(|age_secs| age_secs < REPORTED_SECS);
        let reset = Act::send(member, "CONFIG RESETSTAT");
        let check = format!(
            "`redoubtctl history` names the file. Check the disk of {host}, and replace it if it fails."
        );
        let end = format!("run {reset}, or the finding ends a day after the damage.");
        let fix = match (info.damaged_files, is_recent) {
            (0, false) => continue,
            (0, true) => Fix::new(format!("{check} Then {end}"), [reset]),
            (_, _) => {
                let delete = "Once the node follows a master or is one, delete `*.damaged-*` in its `dir`.";
                let then = if is_recent { format!(" Then {end}") } else { String::new() };
                Fix::new(format!("{check} {delete}{then}"), [Act::repair(member)])
            }
        };
        let when = age_secs.map(|age_secs| format!(" {} ago", span(age_secs))).unwrap_or_default();
        let text = format!("Node {member} found its files damaged{when}, so its disk may need replacing.");
        found.add(Risk, "files-damaged", [member], text, fix);
    }
}

#[cfg(test)]
mod tests {
    use crate::deployment::testing::under_sentinels;

    #[test]
    fn damage_is_reported_for_a_day_and_for_as_long_as_its_files_are_kept() {
        for (files, last_time, advice) in [
            (0, 0, None),
            (0, 100, None),
            (0, 199_000, Some((false, true))),
            (1, 199_000, Some((true, true))),
            (2, 100, Some((true, false))),
            (1, 0, Some((true, false))),
        ] {
            let mut deployment = under_sentinels("ab", "abc");
            deployment.nodes[1].member.info.read(&format!(
                "server_time_usec:200000000000\ndamaged_files:{files}\ndamage_last_time:{last_time}"
            ));
            let fix = deployment.finding(&["files-damaged"]).map(|finding| finding.fix.to_string());
            let named = fix.map(|fix| (fix.contains("*.damaged-*"), fix.contains("RESETSTAT")));
            assert_eq!(named, advice, "{files} files, {last_time}");
        }
    }
}
