//! The steps that `add` and `remove` share: the Sentinels' quorum and memory, and the report at the end.

use redoubt_admin::deployment::{Deployment, Member, Sentinel, address_in, field};
use redoubt_admin::link::{Address, Link, fields, records};
use redoubt_admin::terminal::{joined, printable};
use redoubt_admin::{Result, error};

use crate::advice::advice;
use crate::ctl::Ctl;

/// The quorum for a number of Sentinels that goes from `before` to `after`, given those that are there throughout.
pub fn quorum(sentinels: &[&Sentinel], before: usize, after: usize) -> u64 {
    let answering = sentinels.iter().filter(|sentinel| sentinel.member.answers());
    let quorums = Vec::from_iter(answering.map(|sentinel| sentinel.number("quorum")));
    next_quorum(&quorums, before as u64, after as u64)
}

/// A quorum that is the majority stays the majority. Any other is the operator's choice, and stays if it can be reached.
fn next_quorum(quorums: &[u64], before: u64, after: u64) -> u64 {
    match quorums.iter().max() {
        Some(highest) if !quorums.contains(&(before / 2 + 1)) => after.min(*highest).max(1),
        _ => after / 2 + 1,
    }
}

pub fn set_quorum<'a>(
    ctl: &Ctl,
    deployment: &Deployment,
    sentinels: impl Iterator<Item = &'a Sentinel>,
    quorum: u64,
) -> Result {
    for sentinel in sentinels.filter(|sentinel| sentinel.number("quorum") != quorum) {
        let link = ctl.connect_sentinel(&sentinel.member.address)?;
        set(&link, &deployment.name, "quorum", &quorum.to_string())?;
    }
    Ok(())
}

/// SENTINEL SET.
pub fn set(link: &Link, master: &str, option: &str, value: &str) -> Result {
    link.call_words(&["SENTINEL", "SET", master, option, value].map(str::as_bytes)).map(drop)
}

/// The replicas and the other Sentinels that a Sentinel knows of a master.
pub fn view_of(ctl: &Ctl, sentinel: &Address, master: &str) -> Result<Vec<Address>> {
    let (link, mut known) = (ctl.connect_sentinel(sentinel)?, Vec::new());
    for kind in ["REPLICAS", "SENTINELS"] {
        let reply = link.call_words(&["SENTINEL", kind, master].map(str::as_bytes))?;
        known.extend(records(&reply).iter().filter_map(address_in));
    }
    Ok(known)
}

/// Makes a Sentinel forget all members, and waits until it has found those that are `staying` again. Meanwhile it cannot
/// take part in a failover, so Sentinels are reset one at a time.
pub fn reset(ctl: &Ctl, deployment: &Deployment, sentinel: &Member, staying: &[&Member]) -> Result {
    ctl.out.say(format_args!(">>> Resetting Sentinel {sentinel}"));
    let (link, pattern) = (ctl.connect_sentinel(&sentinel.address)?, literal_pattern(&deployment.name));
    let master = || {
        link.call_words(&["SENTINEL", "MASTER", &deployment.name].map(str::as_bytes))
            .map(|reply| fields(&reply))
    };
    // A Sentinel finds the members again only through a master that works.
    let seen = master()?;
    if field(&seen, "flags") != "master"
        || address_in(&seen).as_ref() != Some(&deployment.master_of(0).member.address)
    {
        return Err(error!(
            "Sentinel {sentinel} has lost or changed its master. Run this again when `status` shows one that works."
        ));
    }
    link.call_words(&["SENTINEL", "RESET", &pattern].map(str::as_bytes))?;
    ctl.wait(|| {
        let mut known = view_of(ctl, &sentinel.address, &deployment.name)?;
        known.extend(address_in(&master()?).into_iter().chain([sentinel.address.clone()]));
        let is_missed = |member: &&&Member| {
            !known.contains(&member.address) && member.info.replica_announced != Some(false)
        };
        Ok(staying
            .iter()
            .find(is_missed)
            .map(|member| format!("Sentinel {sentinel} has not found {member} again.")))
    })
}

/// The pattern that matches only this name, since SENTINEL RESET takes a pattern.
fn literal_pattern(name: &str) -> String {
    name.chars().flat_map(|c| "*?[]\\".contains(c).then_some('\\').into_iter().chain([c])).collect()
}

/// The reason why the in-sync set or its record has not settled after a change of the members, if waiting can end it.
pub fn unsettled(deployment: &Deployment) -> Option<String> {
    let is_passing = |name| matches!(name, "set-changes" | "set-incomplete" | "set-blocked");
    if let Some(finding) = deployment.troubles().find(|finding| is_passing(finding.name)) {
        return Some(printable(&finding.text));
    }
    let answering = deployment.sentinels_at(false).filter(|sentinel| sentinel.member.answers()).count();
    deployment.sentinels_at(false).find_map(|sentinel| {
        let count = |name| field(&sentinel.insync, name).parse::<usize>().ok();
        let (voters, in_reach) = (count("sentinels")?, count("sentinels-in-reach")?);
        (in_reach < answering || voters > deployment.sentinels.len()).then(|| {
            format!(
                "The in-sync set's record on {} has {voters} Sentinels, {in_reach} of them in reach.",
                sentinel.member
            )
        })
    })
}

/// Prints what is left to the operator.
pub fn report(ctl: &Ctl, deployment: &Deployment, have_sentinels_changed: bool) {
    if ctl.is_step {
        return;
    }
    let findings = ctl.findings(deployment);
    advice(&findings, ctl.options.verbose).join("\n").lines().for_each(|line| ctl.out.say(line));
    ctl.out.record("findings", findings);
    if have_sentinels_changed && !deployment.virtual_ips.is_empty() {
        let entries = deployment.sentinels_at(false).map(|sentinel| match &sentinel.member.address {
            Address { host, port } if host.contains(':') => format!("\"[{host}]:{port}\""),
            address => format!("\"{address}\""),
        });
        let line = printable(&format!("sentinels: [{}]", joined(entries, ", ")));
        ctl.out.say(
            "*** The agents of the virtual IP need the new list of Sentinels. On each host, put this line into \
             /etc/redoubt/vip-hook.yaml, and run `systemctl reload redoubt-vip-agent`:",
        );
        ctl.out.say(format_args!("    {line}"));
        if deployment.serving_site().is_named() {
            ctl.out.say("That is for the site that serves. The agents of the standby list the Sentinels of their own site.");
        }
        ctl.out.record("vip_hook_line", line);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_majority_stays_one_also_if_the_change_was_interrupted() {
        for (quorums, before, after, expected) in [
            ([2, 2], 3, 4, 3),
            ([3, 2], 3, 4, 3),
            ([3, 3], 3, 4, 3),
            ([3, 3], 4, 3, 2),
            ([2, 3], 4, 3, 2),
            ([2, 2], 4, 3, 2),
            ([1, 1], 3, 4, 1),
            ([3, 3], 3, 2, 2),
        ] {
            assert_eq!(next_quorum(&quorums, before, after), expected, "{quorums:?}, {before} to {after}");
        }
    }

    #[test]
    fn a_reset_touches_no_other_master() {
        let pattern = literal_pattern("shop[1]*");
        let matches = |name: &str| redoubt_wire::glob::glob_match(pattern.as_bytes(), name.as_bytes(), false);
        assert!(matches("shop[1]*") && !matches("shop1") && !matches("shop[1]-old"));
    }
}
