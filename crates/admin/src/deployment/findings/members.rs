//! Findings about single members: their reach, disks, memory, clients and certificates.

use std::collections::BTreeSet;

use indicatif::HumanBytes;

use super::Gravity::{Degraded, Outage, Risk};
use super::{Act, Finding, Fix, Found, listed};
use crate::deployment::maintenance::span;
use crate::deployment::{Absence, Deployment, Member, Node};
use crate::link::info::{CLOCK_TOLERANCE_MS, Health};
use crate::terminal::joined;

/// The unread replies from which a client is reported.
const MANY_UNREAD_BYTES: u64 = 64 << 20;
const DAY_SECS: i64 = 86_400;
/// The time that an operator gets for renewing a certificate.
const CERTIFICATE_WARNING_DAYS: i64 = 30;
/// The share of a limit, in percent, from which it counts as nearly reached.
const NEARLY_FULL: u64 = 90;
pub(super) const NEW_CERTIFICATE: &str = "Issue the certificate again with that address. With the folder of `init`, run \
    `redoubtctl cert renew` and then `redoubtctl deploy` (docs/security.md).";

pub(super) fn judge(deployment: &Deployment, found: &mut Found) {
    for node in &deployment.nodes {
        let is_needed = deployment.serves(node);
        match &node.member.absence {
            Some(Absence::Down(why)) if deployment.needs_recovery(node.shard) => {
                if is_needed && let Some(replica) = deployment.follower_of(&node.member) {
                    let text = format!(
                        "Master {} does not answer this host, but {replica} still gets its stream. So it may well serve clients. {why}",
                        node.member
                    );
                    found.add(
                        Degraded,
                        "master-hidden",
                        [&node.member],
                        text,
                        Fix::start_or_recover(deployment),
                    );
                    continue;
                }
                let (gravity, name, kind) = if is_needed {
                    (Outage, "master-down", "Master")
                } else {
                    (Degraded, "member-down", "Node")
                };
                let text = format!("{kind} {} is down. {why}", node.member);
                found.add(gravity, name, [&node.member], text, Fix::start_or_recover(deployment));
            }
            _ => judge_member(deployment, &node.member, if is_needed { "Master" } else { "Node" }, found),
        }
        judge_disk(node, is_needed, found);
        judge_aside(&node.member, found);
        judge_sickness(node, is_needed, found);
        judge_memory(node, is_needed, found);
    }
    for sentinel in &deployment.sentinels {
        judge_member(deployment, &sentinel.member, "Sentinel", found);
    }
    judge_versions(deployment, found);
    judge_clocks(deployment, found);
    judge_certified_addresses(deployment, found);
    let hide_settings = deployment.nodes.iter().filter(|node| node.config.is_none()).map(|node| &node.member);
    let hiding = hide_settings.filter(|member| member.users.is_some());
    let hiding = hiding.chain(deployment.members().filter(|member| member.users.is_none()));
    let hiding: Vec<_> = hiding.filter(|member| member.answers() && !member.info.loading).collect();
    if !hiding.is_empty() {
        let text = format!("Settings or users were not checked: {} refused to show them.", listed(&hiding));
        let fix = "Log in as a user who may run CONFIG GET and ACL LIST. If `rename-command` hides CONFIG, Sentinels need \
                   the same `sentinel rename-command` for a failover.";
        found.add(Risk, "not-checked", hiding, text, fix);
    }
}

/// Takes `remove` out of the fixes while service has stopped. It would refuse, since a member that is down may be needed.
pub(super) fn put_off_removals(deployment: &Deployment, found: &mut Found) {
    if !found.0.iter().any(Finding::keeps_members_in) {
        return;
    }
    let removes = |act: &Act| matches!(act, Act::Run { words } if words[0] == "remove");
    for finding in found.0.iter_mut().filter(|finding| finding.fix.acts.iter().any(removes)) {
        let text = "Start it unless you have run `recover` without it, and see its log. If it is gone for good, `redoubtctl remove` it once service has returned.";
        finding.fix = Fix::new(text, [Act::start(deployment.down()), Act::Wait]);
    }
}

fn judge_versions(deployment: &Deployment, found: &mut Found) {
    let answering = || deployment.members().filter(|member| member.answers());
    // Nodes and Sentinels are two programs, which need not be built from one commit.
    let count_builds = |of_sentinels: bool| {
        let members = answering().filter(|member| member.is_sentinel() == of_sentinels);
        members.map(Member::build).collect::<BTreeSet<_>>().len()
    };
    let versions: BTreeSet<String> = answering().map(Member::version).collect();
    if versions.len() > 1 || count_builds(false) > 1 || count_builds(true) > 1 {
        let builds: BTreeSet<String> = answering().map(Member::build).collect();
        let text = format!("The members run different versions: {}.", joined(&builds, ", "));
        // No restart turns another server into one of ours.
        let fix = match answering().all(Member::is_redoubt) {
            true => "Finish the upgrade, with `redoubtctl restart`.",
            false => "Finish the migration: replace the servers that are not Redoubt's (docs/migrating.md).",
        };
        found.add(Risk, "versions-differ", answering(), text, fix);
    }
}

/// Expiry times are absolute, so a successor whose clock is ahead deletes keys early.
fn judge_clocks(deployment: &Deployment, found: &mut Found) {
    let members = deployment.node_members();
    let clocks = members.filter_map(|member| Some((member.clock_ahead_ms?, member)));
    let (earliest, latest) = (clocks.clone().min_by_key(|clock| clock.0), clocks.max_by_key(|clock| clock.0));
    if let Some(((early_ms, early), (late_ms, late))) = earliest.zip(latest)
        && late_ms - early_ms > CLOCK_TOLERANCE_MS
    {
        let span = span(late_ms.abs_diff(early_ms) / 1000);
        let text = format!(
            "The clock of {late} is {span} ahead of that of {early}. As a master it deletes keys that much earlier."
        );
        let wrong = if late_ms.abs() >= early_ms.abs() { late } else { early };
        let fix = format!("Set the clock of {} right, and keep all clocks so with NTP.", wrong.host);
        found.add(Risk, "clocks-differ", [late, early], text, fix);
    }
}

fn judge_sickness(node: &Node, is_master: bool, found: &mut Found) {
    let member = &node.member;
    if let Some(sickness) = member.info.sickness {
        let text = format!("Node {member} cannot do its job: {sickness}.");
        let fix = format!("See its log, and check the disk and the load of {}.", member.host);
        let fix = Fix::new(fix, [Act::repair(member)]);
        found.add(if is_master { Outage } else { Degraded }, "node-sick", [member], text, fix);
    }
}

fn judge_member(deployment: &Deployment, member: &Member, kind: &str, found: &mut Found) {
    let (info, is_master) = (&member.info, kind == "Master");
    match &member.absence {
        Some(Absence::Down(why)) => {
            let (gravity, name) = if is_master { (Outage, "master-down") } else { (Degraded, "member-down") };
            let first = if is_master {
                "Start it unless a failover follows"
            } else if deployment.sites().len() == 1 {
                "Start it once the line between the sites works, unless `recover` has made the others forget it"
            } else {
                "Start it unless you have run `recover` without it"
            };
            let when = if is_master { " once a replica has taken over" } else { "" };
            // Sentinels forget all members that are down at once, and a host of a cluster has several nodes.
            let is_with_others = !is_master && deployment.down().count() > 1;
            let gone: Vec<&Member> = if is_with_others { deployment.down().collect() } else { vec![member] };
            let (who, remove) = (
                if is_with_others { "all that are down are" } else { "it is" },
                Act::run(["remove", &joined(&gone, ",")]),
            );
            let instead = match deployment.members().any(Member::is_redoubt) {
                true => " To put a new host in its place, follow docs/hosts.md#replace-a-dead-host instead.",
                false => "",
            };
            let fix =
                format!("{first}, and see its log. If {who} gone for good, run {remove}{when}.{instead}");
            let fix = Fix::new(fix, [Act::start(gone), if is_master { Act::Wait } else { remove }]);
            found.add(gravity, name, [member], format!("{kind} {member} is down. {why}"), fix);
        }
        Some(Absence::Refused(why)) => {
            let fix = "Check your login (--help). REDISCLI_AUTH overrides the file's password. \
                       If other members take it, give this one the same users and passwords.";
            // Protected mode turns away every client from another host.
            let gravity = if is_master && why.is_reply("DENIED") { Outage } else { Degraded };
            found.add(
                gravity,
                "login-refused",
                [member],
                format!("{kind} {member} was not checked. {why}"),
                fix,
            );
        }
        None => {}
    }
    if info.loading {
        let text = format!("{kind} {member} is loading its data.");
        found.add(
            if is_master { Outage } else { Degraded },
            "loading",
            [member],
            text,
            Fix::wait("Wait for it."),
        );
    }
    if let (Some(clients), Some(most)) = (info.connected_clients, info.maxclients)
        && clients * 100 >= most * NEARLY_FULL
    {
        let text = format!("{kind} {member} has {clients} clients, and takes {most} at most.");
        // The survey's own connection counts too, and may have taken a reserved place.
        found.add(
            if is_master && clients > most { Outage } else { Risk },
            "clients-near-limit",
            [member],
            text,
            "Raise `maxclients`, or find the leak with CLIENT LIST.",
        );
    }
    if info.slowest_reader_unread_bytes >= MANY_UNREAD_BYTES {
        let (id, unread) = (info.slowest_reader_id, HumanBytes(info.slowest_reader_unread_bytes));
        let text = format!(
            "The client {} has not read {unread} of replies from {member}.",
            info.slowest_reader_addr
        );
        let fix = format!(
            "Let it read them, or ask for less. CLIENT LIST ID {id} shows more, and CLIENT KILL ID {id} closes it."
        );
        found.add(Risk, "client-reads-slowly", [member], text, fix);
    }
    judge_certificates(member, kind, found);
}

/// Applications check the address in a certificate, which members do not. If no certificate has the address in
/// question, they are evidently set up to check something else.
fn judge_certified_addresses(deployment: &Deployment, found: &mut Found) {
    let has_own = |member: &Member| member.is_certified_for(&member.address.host);
    if !deployment.members().any(|member| has_own(member) == Some(true)) {
        return;
    }
    for member in deployment.members().filter(|member| has_own(member) == Some(false)) {
        let host = &member.address.host;
        let text =
            format!("The certificate of {member} lacks the address {host}, so applications refuse it.");
        found.add(Risk, "certificate-lacks-address", [member], text, NEW_CERTIFICATE);
    }
}

fn judge_certificates(member: &Member, kind: &str, found: &mut Found) {
    let info = &member.info;
    let mut serials = BTreeSet::from(["", "none"]);
    for (serial, left, what) in [
        (&info.tls_server_cert_serial, info.tls_server_cert_expires_in_seconds, "certificate"),
        (&info.tls_client_cert_serial, info.tls_client_cert_expires_in_seconds, "client certificate"),
        (&info.tls_ca_cert_serial, info.tls_ca_cert_expires_in_seconds, "CA certificate"),
    ] {
        if serials.insert(serial.as_str()) && left < CERTIFICATE_WARNING_DAYS * DAY_SECS {
            let when =
                if left > 0 { format!("expires in {} days", left / DAY_SECS) } else { "has expired".into() };
            let (text, fix) =
                (format!("The {what} of {kind} {member} {when}."), "Replace the file: see docs/security.md.");
            found.add(if left > 0 { Risk } else { Degraded }, "certificate-expires", [member], text, fix);
        }
    }
    if info.tls_last_reload_status == Health::Bad {
        let text =
            format!("{kind} {member} cannot use its certificate files, and would not start again with them.");
        found.add(Degraded, "certificate-unusable", [member], text, "Its log names the file and the cause.");
    }
}

fn judge_disk(node: &Node, is_master: bool, found: &mut Found) {
    let (member, info) = (&node.member, &node.member.info);
    let stops_for_snapshot =
        node.setting("stop-writes-on-bgsave-error") == "yes" && !node.setting("save").is_empty();
    let write_fails = info.aof_enabled && info.aof_last_write_status == Health::Bad;
    let rewrite_fails = info.aof_enabled && info.aof_last_bgrewrite_status == Health::Bad;
    // After a failed sync only a rewrite makes the file sound again, and a node does not repeat one that has failed.
    let rewrite = rewrite_fails.then_some("BGREWRITEAOF");
    let failures = [
        (write_fails, true, "write its append-only file", rewrite),
        (info.rdb_last_bgsave_status == Health::Bad, stops_for_snapshot, "save a snapshot", Some("BGSAVE")),
        (rewrite_fails, false, "rewrite its append-only file", Some("BGREWRITEAOF")),
    ];
    if let Some((_, stops_writes, what, retry)) = failures.into_iter().find(|failure| failure.0) {
        let (gravity, effect) =
            if is_master && stops_writes { (Outage, ", and refuses writes") } else { (Degraded, "") };
        let then = retry.map(|command| format!(" Then run {command} on it.")).unwrap_or_default();
        let fix = format!(
            "Free space in its `dir`, or repair the disk or the rights: its log has the error.{then}"
        );
        let retry = retry.map(|command| Act::send(member, command));
        let fix = Fix::new(fix, [Act::repair(member)].into_iter().chain(retry));
        found.add(gravity, "disk-fails", [member], format!("Node {member} cannot {what}{effect}."), fix);
    }
}

fn judge_aside(member: &Member, found: &mut Found) {
    let info = &member.info;
    if info.aside_in_progress && info.aside_last_status == Health::Bad {
        let text = format!(
            "Node {member} has to give up data that may exist nowhere else, and cannot write them to its disk. It copies no master until it can."
        );
        let fix = "Free space in its `dir`, or repair the disk: its log has the error. The node then goes on by itself. If those \
                   data may go, send it `CONFIG SET set-aside-replaced-data no`, and `yes` again once it follows its master.";
        found.add(Degraded, "aside-waits", [member], text, Fix::new(fix, [Act::repair(member)]));
    }
    if let file @ [_, ..] = info.aside_file.as_bytes() {
        let mut text = format!("Node {member} gave up data, and set them aside as {}.", file.escape_ascii());
        if info.aside_files > 1 {
            text += &format!(" That is the newest of {} such files.", info.aside_files);
        }
        let fix = format!(
            "As root on {}, `redoubtctl restore FILE --merge` adds those of its keys that are missing, also ones that were deleted \
             on purpose. Then delete the file, or move it away.",
            member.host
        );
        let archive = Act::Archive { host: member.host.clone(), file: info.aside_file.clone() };
        found.add(Risk, "data-set-aside", [member], text, Fix::new(fix, [archive]));
    }
}

fn judge_memory(node: &Node, is_master: bool, found: &mut Found) {
    let (member, info) = (&node.member, &node.member.info);
    let limit = info.maxmemory.unwrap_or(0);
    let used = info.used_memory.unwrap_or(0).saturating_sub(info.mem_not_counted_for_evict);
    if !is_master || limit == 0 {
        return;
    }
    let fix = "Raise the limit with `redoubtctl config set maxmemory SIZE`, or delete keys.";
    let policy = &info.maxmemory_policy;
    // A policy that evicts only keys with an expiry time can run out of such keys.
    let never_evicts =
        policy == "noeviction" || policy.starts_with("volatile-") && info.total(|db| db.expires) == 0;
    let cannot_evict = never_evicts || info.current_eviction_exceeded_time > 5000;
    if used > limit && cannot_evict {
        found.add(
            Outage,
            "memory-full",
            [member],
            format!("Master {member} is over its `maxmemory`, and refuses writes."),
            fix,
        );
    } else if never_evicts && used >= limit / 100 * NEARLY_FULL {
        let text =
            format!("Master {member} uses {}% of its `maxmemory`, and evicts nothing.", used * 100 / limit);
        found.add(Risk, "memory-near-limit", [member], text, fix);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::deployment::testing::under_sentinels;
    use crate::link::info::Info;

    fn gravity_of(deployment: &Deployment, name: &str) -> Option<super::super::Gravity> {
        deployment.findings().into_iter().find(|finding| finding.name == name).map(|finding| finding.gravity)
    }

    #[test]
    fn clocks_are_compared_with_each_other_and_not_with_this_machine() {
        for (ahead_ms, expected) in [([0, 86_400_000], Some(Risk)), ([86_400_000, 86_401_000], None)] {
            let mut deployment = under_sentinels("ab", "abc");
            deployment
                .nodes
                .iter_mut()
                .zip(ahead_ms)
                .for_each(|(node, ms)| node.member.clock_ahead_ms = Some(ms));
            assert_eq!(gravity_of(&deployment, "clocks-differ"), expected);
        }
    }

    #[test]
    fn a_sick_master_is_an_outage_and_a_sick_replica_is_no_successor() {
        for (at, gravity) in [(0, Outage), (1, Degraded)] {
            let mut deployment = under_sentinels("ab", "abc");
            deployment.nodes[at].member.info.read("\nsickness:disk-hangs");
            assert_eq!(gravity_of(&deployment, "node-sick"), Some(gravity));
            assert_eq!(deployment.can_take_over(&deployment.nodes[1]), at == 0);
        }
    }

    #[test]
    fn two_builds_of_one_version_are_an_unfinished_upgrade() {
        let mut deployment = crate::deployment::testing::cluster(&["ab"]);
        for (commits, expected) in [(["1a", "1a"], None), (["1a", "00000000"], Some(Risk))] {
            for (node, commit) in deployment.nodes.iter_mut().zip(commits) {
                node.member.info = Info::parse(&format!("redoubt_version:0.3.0\nredis_git_sha1:{commit}"));
            }
            assert_eq!(gravity_of(&deployment, "versions-differ"), expected);
        }
    }
}
