//! Findings about members with `config-read-only` that do not run as their files declare.

use std::collections::BTreeMap;

use super::Gravity::Risk;
use super::{Act, Fix, Found, listed};
use crate::deployment::maintenance::CLUSTER_PAUSE;
use crate::deployment::notes::SET_SIZE;
use crate::deployment::{Deployment, Member, Node, by_value};
use crate::link::info::Info;
use crate::terminal::joined;

/// The directives that `drain` changes.
const OF_DRAIN: [&str; 3] = ["replica-priority", "cluster-replica-priority", "cluster-replica-no-failover"];

pub(super) fn judge(deployment: &Deployment, found: &mut Found) {
    let refusal = |member: &Member| match (&*member.info.config_reload_error, &*member.info.config_refused) {
        ("", "") => String::new(),
        ("", keys) => format!("the system does not allow the declared {keys}"),
        (error, _) => error.trim_end_matches('.').into(),
    };
    for (why, members) in by_text(deployment, refusal) {
        let text = format!("The files of {} are not in force: {why}.", listed(&members));
        found.add(
            Risk,
            "config-refused",
            members,
            text,
            "Correct that, and reload the member. Until then a restart may fail.",
        );
    }
    let by_keys = |list: fn(&Info) -> &str| {
        by_text(deployment, move |member| {
            joined(keys(deployment, member, list(&member.info)).iter().map(|key| format!("`{key}`")), ", ")
        })
    };
    for (keys, members) in by_keys(|info| &info.config_awaits_restart) {
        let text = format!("The new {keys} of {} awaits a restart.", listed(&members));
        found.add(Risk, "config-awaits-restart", members, text, "Restart them with `redoubtctl restart`.");
    }
    for (keys, members) in by_keys(|info| &info.config_awaits_master) {
        let text = format!(
            "A failover would change {keys}: the new declaration of {} has not reached the master.",
            listed(&members)
        );
        let fix =
            Fix::new("Give the master the same lines and reload it, unless that is under way.", [Act::Wait]);
        found.add(Risk, "config-awaits-master", members, text, fix);
    }
    for (names, members) in by_keys(|info| &info.config_differs) {
        let text = format!(
            "Commands have changed {names} on {}. A member that loses its folder would go back to what the files declare.",
            listed(&members)
        );
        let settings = keys(deployment, members[0], &members[0].info.config_differs);
        let fix = Fix::new(
            "To keep the new values, write them into the files of all members that are to have them, including those that \
             are down, and reload. If `init` has written the files, edit them in its folder and deploy that. To undo the \
             change, set the declared values again.",
            [Act::Declare { members: members.iter().map(ToString::to_string).collect(), settings }],
        );
        found.add(Risk, "config-differs", members, text, fix);
    }
}

/// The settings in a list of INFO, without those that have findings of their own: a pause, a drain, a switchover, a
/// move's fence, the serving site, and the members with their majority, which `add`, `remove` and `recover` change.
fn keys(deployment: &Deployment, member: &Member, list: &str) -> Vec<String> {
    let node = || deployment.node_at(&member.address);
    let is_maintenance = |key: &str| match key {
        CLUSTER_PAUSE | "serving-site" => true,
        "min-replicas-to-write" | "min-replicas-max-lag" => node().is_some_and(Node::is_fenced),
        SET_SIZE => node().is_some_and(|node| deployment.size_before_raise(node.shard).is_some()),
        _ => OF_DRAIN.contains(&key) && node().is_some_and(Node::is_drained),
    };
    let majority = deployment.sentinels_beside(member).count() as u64 / 2 + 1;
    let sentinel = deployment.sentinels.iter().find(|it| it.member.address == member.address);
    let has_majority = sentinel.is_some_and(|it| it.number("quorum") == majority);
    let is_membership = |key: &str| {
        key.starts_with("sentinel node ") || (key.starts_with("sentinel quorum ") && has_majority)
    };
    let keys = list.split_terminator(',').filter(|key| !is_maintenance(key) && !is_membership(key));
    keys.map(String::from).collect()
}

/// The members of which there is something to say, by what that is.
fn by_text(deployment: &Deployment, text: impl Fn(&Member) -> String) -> BTreeMap<String, Vec<&Member>> {
    let mut members = by_value(deployment.members().map(|member| (member, text(member))));
    members.remove("");
    members
}
