//! Findings about single members: their reach, disks, memory, clients and certificates.

use std::collections::BTreeSet;

use super::Gravity::{Degraded, Outage, Risk};
use super::{Found, listed};
use crate::deployment::{Absence, Deployment, Member, Mode, Node};
use crate::terminal::joined;

const DAY_SECS: i64 = 86_400;
/// The time that an operator gets for renewing a certificate.
const CERTIFICATE_WARNING_DAYS: i64 = 30;
/// The share of a limit, in percent, from which it counts as nearly reached.
const NEARLY_FULL: u64 = 90;

pub(super) fn judge(deployment: &Deployment, found: &mut Found) {
    for node in &deployment.nodes {
        let is_needed = deployment.serves(node);
        let is_orphan = deployment.mode == Mode::Cluster
            && !deployment.replicas_of(node.shard).any(|replica| replica.member.answers());
        match &node.member.absence {
            Some(Absence::Down(why)) if is_needed && is_orphan => {
                let text = format!("Master {} is down. {why}", node.member);
                let fix = "No replica of it runs. Start a node of its shard, and see its log. If all are gone for good, see \
                    \"A shard that is gone\" in docs/cluster-admin.md.";
                found.add(Outage, "master-down", [&node.member], text, fix);
            }
            _ => judge_member(&node.member, if is_needed { "Master" } else { "Node" }, found),
        }
        judge_disk(node, is_needed, found);
        judge_memory(node, is_needed, found);
    }
    for sentinel in &deployment.sentinels {
        judge_member(&sentinel.member, "Sentinel", found);
    }
    let answering = || deployment.members().filter(|member| member.answers());
    let versions: BTreeSet<String> = answering().map(Member::version).collect();
    if versions.len() > 1 {
        let text = format!("The members run different versions: {}.", joined(&versions, ", "));
        found.add(
            Risk,
            "versions-differ",
            answering(),
            text,
            "Finish the upgrade, with `redoubtctl restart`.",
        );
    }
    let hide_settings = deployment.nodes.iter().filter(|node| node.config.is_none()).map(|node| &node.member);
    let hiding = hide_settings.filter(|member| member.users.is_some());
    let hiding = hiding.chain(deployment.members().filter(|member| member.users.is_none()));
    let hiding: Vec<_> =
        hiding.filter(|member| member.answers() && member.info.get("loading") != "1").collect();
    if !hiding.is_empty() {
        let text = format!("Settings or users were not checked: {} refused to show them.", listed(&hiding));
        found.add(Risk, "not-checked", hiding, text, "Log in as a user who may run CONFIG GET and ACL LIST.");
    }
}

fn judge_member(member: &Member, kind: &str, found: &mut Found) {
    let (info, is_master) = (&member.info, kind == "Master");
    match &member.absence {
        Some(Absence::Down(why)) => {
            let (gravity, name) = if is_master { (Outage, "master-down") } else { (Degraded, "member-down") };
            let first = if is_master { "Start it unless a failover follows" } else { "Start it" };
            let when = if is_master { " once a replica has taken over" } else { "" };
            let fix = format!(
                "{first}, and see its log. If it is gone for good, run `redoubtctl remove {member}`{when}."
            );
            found.add(gravity, name, [member], format!("{kind} {member} is down. {why}"), fix);
        }
        Some(Absence::Refused(why)) => {
            let fix = "Check your login (--help). If other members take it, give this one the same users and passwords.";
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
    if info.get("loading") == "1" {
        let text = format!("{kind} {member} is loading its data.");
        found.add(if is_master { Outage } else { Degraded }, "loading", [member], text, "Wait for it.");
    }
    if let (Some(clients), Some(most)) = (info.number("connected_clients"), info.number("maxclients"))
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
    judge_certificates(member, kind, found);
}

fn judge_certificates(member: &Member, kind: &str, found: &mut Found) {
    let info = &member.info;
    let mut serials = BTreeSet::from(["", "none"]);
    for (infix, what) in
        [("server", "certificate"), ("client", "client certificate"), ("ca", "CA certificate")]
    {
        let left = info.get(&format!("tls_{infix}_cert_expires_in_seconds")).parse::<i64>().unwrap_or(0);
        if serials.insert(info.get(&format!("tls_{infix}_cert_serial")))
            && left < CERTIFICATE_WARNING_DAYS * DAY_SECS
        {
            let when =
                if left > 0 { format!("expires in {} days", left / DAY_SECS) } else { "has expired".into() };
            let (text, fix) =
                (format!("The {what} of {kind} {member} {when}."), "Replace the file: see docs/tls.md.");
            found.add(if left > 0 { Risk } else { Degraded }, "certificate-expires", [member], text, fix);
        }
    }
    if !matches!(info.get("tls_last_reload_status"), "" | "ok") {
        let text =
            format!("{kind} {member} cannot use its certificate files, and would not start again with them.");
        found.add(Degraded, "certificate-unusable", [member], text, "Its log names the file and the cause.");
    }
}

fn judge_disk(node: &Node, is_master: bool, found: &mut Found) {
    let (member, info) = (&node.member, &node.member.info);
    let has_failed = |field: &str| info.get(field) == "err";
    let stops_for_snapshot =
        node.setting("stop-writes-on-bgsave-error") == "yes" && !node.setting("save").is_empty();
    let has_file = info.get("aof_enabled") == "1";
    let failures = [
        (has_file && has_failed("aof_last_write_status"), true, "write its append-only file", ""),
        (
            has_failed("rdb_last_bgsave_status"),
            stops_for_snapshot,
            "save a snapshot",
            " Then run BGSAVE on it.",
        ),
        (
            has_file && has_failed("aof_last_bgrewrite_status"),
            false,
            "rewrite its append-only file",
            " Then run BGREWRITEAOF on it.",
        ),
    ];
    if let Some((_, stops_writes, what, then)) = failures.into_iter().find(|failure| failure.0) {
        let (gravity, effect) =
            if is_master && stops_writes { (Outage, ", and refuses writes") } else { (Degraded, "") };
        let fix = format!(
            "Free space in its `dir`, or repair the disk or the rights: its log has the error.{then}"
        );
        found.add(gravity, "disk-fails", [member], format!("Node {member} cannot {what}{effect}."), fix);
    }
    if let file @ [_, ..] = info.get("aside_file").as_bytes() {
        let text = format!("Node {member} gave up data, and set them aside as {}.", file.escape_ascii());
        let fix =
            "If they are needed, load them with `redoubtctl restore`. Then delete them, or move them away.";
        found.add(Risk, "data-set-aside", [member], text, fix);
    }
}

fn judge_memory(node: &Node, is_master: bool, found: &mut Found) {
    let (member, info) = (&node.member, &node.member.info);
    let limit = info.number("maxmemory").unwrap_or(0);
    let used = info
        .number("used_memory")
        .unwrap_or(0)
        .saturating_sub(info.number("mem_not_counted_for_evict").unwrap_or(0));
    if !is_master || limit == 0 {
        return;
    }
    let fix = "Raise the limit with `redoubtctl config set maxmemory SIZE`, or delete keys.";
    let never_evicts = info.get("maxmemory_policy") == "noeviction";
    // A policy that evicts only keys with an expiry time can run out of such keys.
    let cannot_evict =
        never_evicts || info.number("current_eviction_exceeded_time").is_some_and(|ms| ms > 5000);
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
