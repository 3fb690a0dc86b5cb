//! Findings about users and directives that differ between members. Neither is replicated, so a failover changes them.

use std::collections::{BTreeMap, BTreeSet};

use super::Gravity::Risk;
use super::{Act, Fix, Found, listed};
use crate::deployment::{Deployment, Member, by_value};
use crate::terminal::joined;

/// The directives whose change at a failover clients would notice, or that decide what survives a crash.
const NOTICEABLE: [&str; 26] = [
    "appendfsync",
    "appendonly",
    "busy-reply-threshold",
    "client-output-buffer-limit",
    "client-query-buffer-limit",
    "cluster-allow-reads-when-down",
    "cluster-databases",
    "cluster-node-timeout",
    "cluster-require-full-coverage",
    "databases",
    "maxclients",
    "maxmemory",
    "maxmemory-policy",
    "min-replicas-max-lag",
    "min-replicas-to-write",
    "min-sync-zones",
    "notify-keyspace-events",
    "password-only-user",
    "proto-max-bulk-len",
    "repl-backlog-size",
    "save",
    "stop-writes-on-bgsave-error",
    "stream-idmp-duration",
    "stream-idmp-maxsize",
    "timeout",
    "tls-auth-clients",
];

/// Words of ACL LIST that depend on the program and its version, and not on what the operator has set.
const INCIDENTAL: [&str; 4] = ["sanitize-payload", "skip-sanitize-payload", "resetchannels", "alldbs"];

pub(super) fn judge(deployment: &Deployment, found: &mut Found) {
    for name in NOTICEABLE {
        // Shards may differ in size, so only the directives of the cluster itself are compared across them.
        let mut groups = BTreeMap::<usize, Vec<(&Member, &str)>>::new();
        for node in &deployment.nodes {
            let value = node.config.as_ref().and_then(|config| config.get(name));
            let group = if name.starts_with("cluster-") { 0 } else { node.shard };
            groups.entry(group).or_default().extend(value.map(|value| (&node.member, value.as_str())));
        }
        let Some(values) = groups.into_values().map(by_value).find(|values| values.len() > 1) else {
            continue;
        };
        let sides = values.iter().map(|(value, members)| format!("\"{value}\" on {}", listed(members)));
        let text = format!("A failover would change `{name}`: it is {}.", joined(sides, ", and "));
        let has_master = |members: &[&Member]| deployment.masters().any(|it| it.member.is_among(members));
        let fix = match values.iter().find(|(_, members)| has_master(members)) {
            Some((value, _)) if differs_between_shards(deployment, name) => {
                let odd = values.iter().filter(|(other, _)| *other != value).flat_map(|(_, members)| members);
                let to = odd.map(ToString::to_string).next().unwrap_or_default();
                let set = Act::Send { to, words: ["CONFIG", "SET", name, value].map(String::from).into() };
                Fix::of(
                    "To keep the master's value, run",
                    set,
                    ", and then CONFIG REWRITE. Other shards have their own.",
                )
            }
            Some((value, _)) => {
                Fix::of("To keep the master's value, run", Act::run(["config", "set", name, value]), ".")
            }
            None => format!("Run `redoubtctl config set {name} VALUE`.").into(),
        };
        found.add(Risk, "settings-differ", values.into_values().flatten(), text, fix);
    }
    judge_users("A failover would change the user", deployment.node_members(), found);
    judge_users("The Sentinels differ in the user", deployment.sentinel_members(), found);
}

/// Whether the shards have their own values of a directive, so that one for all could evict keys or end persistence.
fn differs_between_shards(deployment: &Deployment, name: &str) -> bool {
    let values: BTreeSet<_> =
        deployment.masters().filter_map(|master| master.config.as_ref()?.get(name)).collect();
    values.len() > 1 && !name.starts_with("cluster-")
}

/// A user's rules in a form that is equal on two members if the user is.
pub fn comparable_rules(rules: &str) -> String {
    let words = || rules.split(' ').filter(|word| !INCIDENTAL.contains(word));
    let passwords: BTreeSet<&str> = words().filter(|word| word.starts_with('#')).collect();
    joined(words().filter(|word| !word.starts_with('#')).chain(passwords), " ")
}

fn judge_users<'a>(opening: &str, members: impl Iterator<Item = &'a Member>, found: &mut Found) {
    let lists: Vec<_> = members.filter_map(|member| Some((member, member.users.as_ref()?))).collect();
    for name in lists.iter().flat_map(|(_, users)| users.keys()).collect::<BTreeSet<_>>() {
        let rules = lists
            .iter()
            .map(|(member, users)| (*member, users.get(name).map(|rules| comparable_rules(rules))));
        let sides = by_value(rules);
        let (finding, how) = match sides.get(&None) {
            _ if sides.len() == 1 => continue,
            Some(lacking) => ("user-missing", format!("it is missing on {}", listed(lacking))),
            None => {
                let groups = joined(sides.values().map(|members| listed(members)), " and on ");
                ("users-differ", format!("its rules or passwords are not the same on {groups}"))
            }
        };
        let fix = match sides.iter().filter(|(rules, _)| rules.is_some()).collect::<Vec<_>>()[..] {
            [(_, having)] => {
                let copy = Act::run(["user", "copy", name, "--from", &having[0].to_string()]);
                Fix::of("Run", copy, ", unless that user was to be deleted.")
            }
            _ => format!(
                "Run `redoubtctl user copy {name} --from HOST:PORT`, with a member on which it is right."
            )
            .into(),
        };
        found.add(Risk, finding, sides.into_values().flatten(), format!("{opening} {name}: {how}."), fix);
    }
}

#[cfg(test)]
mod tests {
    use super::comparable_rules;

    #[test]
    fn the_same_user_of_two_programs_is_equal() {
        let ours = comparable_rules("on sanitize-payload #bb #aa ~* resetchannels -@all +get");
        assert_eq!(ours, comparable_rules("on #aa #bb ~* resetchannels alldbs -@all +get"));
        assert_ne!(comparable_rules("on +@all -get"), comparable_rules("on -get +@all"));
    }
}
