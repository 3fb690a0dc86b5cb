//! Checks whether a deployment can take a source, without changing anything.

use redoubt_admin::deployment::findings::Gravity;
use redoubt_admin::deployment::{Deployment, Node};
use redoubt_admin::link::{Link, is_error, text};
use redoubt_admin::terminal::{joined, printable};
use redoubt_admin::transfer::send::has_expiring_fields;
use redoubt_admin::{Result, error};
use redoubt_persist::rdb::{EncodeOptions, Encoder, Head, MIN_WRITE_VERSION};
use redoubt_wire::slot_set::SlotSet;
use redoubt_wire::slots::key_slot;

use super::Arguments;
use super::contents::{Contents, Share};
use crate::ctl::Ctl;
use crate::table::size;

/// The memory for each key besides its name and value, in a redoubt-node and in Redis or Valkey.
const OWN_BYTES_PER_KEY: u64 = 12;
const PEERS_BYTES_PER_KEY: u64 = 40;

/// Fails unless every master serves, and all nodes agree on the slots.
pub fn demand_service(deployment: &Deployment) -> Result {
    let obstacle = deployment.findings().into_iter().find(|finding| match finding.name {
        // A restore makes room, and does not use the virtual IP.
        "memory-full" | "virtual-ip-astray" => false,
        "slots-open" | "slots-disputed" => true,
        _ => finding.gravity == Gravity::Outage,
    });
    obstacle.map_or(Ok(()), |found| Err(printable(&format!("{} {}", found.text, found.fix)).into()))
}

/// Fails with all reasons why the deployment cannot take the contents.
pub fn check(ctl: &Ctl, deployment: &Deployment, contents: &Contents, args: &Arguments) -> Result {
    let mut reasons = Vec::new();
    for node in deployment.nodes.iter().filter(|node| node.member.answers()) {
        let (share, slots) = (&contents.shares[node.shard], &deployment.shards[node.shard].slots);
        if slots.is_empty() {
            continue;
        }
        let (link, is_master) = (ctl.connect(&node.member.address)?, deployment.is_master(node));
        let mut found = vec![lacks_database(&link, contents)?, lacks_feature(node, share, contents)];
        found.push(lacks_memory(node, is_master, share, args));
        if is_master {
            found.push(takes_no_such_size(node, share));
            found.push(refuses_values(&link, slots, share)?);
            found.push(refuses_commands(ctl, &link, contents, args)?);
        }
        reasons
            .extend(found.into_iter().flatten().map(|why| printable(&format!("Node {} {why}", node.member))));
    }
    match reasons.is_empty() {
        true => Ok(()),
        false => Err(error!("The deployment cannot take these data.\n{}", joined(reasons, "\n"))),
    }
}

fn lacks_database(link: &Link, contents: &Contents) -> Result<Option<String>> {
    let Some((highest @ 1.., _)) = contents.databases.last_key_value() else { return Ok(None) };
    let reply = link.try_call(format!("SELECT {highest}"))?;
    if reply.error_text().is_none() {
        return link.call("SELECT 0").map(|_| None);
    }
    Ok(Some(format!(
        "cannot select database {highest} ({}). The source has the databases {}: restore one of them with \
         --database, or raise `databases`, or in a cluster `cluster-databases`.",
        text(&reply),
        joined(contents.databases.keys(), ", ")
    )))
}

fn lacks_feature(node: &Node, share: &Share, contents: &Contents) -> Option<String> {
    let redis = node.member.release("redis_version").filter(|_| !node.member.is_redoubt())?;
    let expires_fields =
        node.member.release("valkey_version").map_or(redis >= (7, 4), |valkey| valkey >= (9, 0));
    let expiring = share.samples.values().find(|(payload, _)| has_expiring_fields(payload));
    let what = match expiring {
        Some((_, key)) if !expires_fields => format!("fields that expire, as '{}' has", key.escape_ascii()),
        _ if redis < (7, 0) && !contents.libraries.is_empty() => "functions".into(),
        _ => return None,
    };
    Some(format!("is {}, which has no {what}. Upgrade it.", node.member.version()))
}

fn lacks_memory(node: &Node, is_master: bool, share: &Share, args: &Arguments) -> Option<String> {
    let number = |field| node.member.info.number(field).unwrap_or(0);
    let per_key = if node.member.is_redoubt() { OWN_BYTES_PER_KEY } else { PEERS_BYTES_PER_KEY };
    let taken = match args.merge {
        true => number("used_memory"),
        false => number("used_memory_startup") + number("repl_backlog_active") * backlog_bytes(node, share),
    };
    let needed = taken + share.memory_bytes + share.keys * per_key;
    // A replica keeps all of its master's keys, whatever its own `maxmemory` is.
    let limits = [
        (u64::from(is_master) * number("maxmemory"), "`maxmemory`"),
        (number("total_system_memory"), "machine's memory"),
    ];
    let (limit, name) = limits.into_iter().find(|(limit, _)| (1..needed).contains(limit))?;
    (!args.skip_memory_check && share.keys > 0).then(|| {
        format!(
            "would need about {}, and its {name} is {}. Raise that, or pass --skip-memory-check.",
            size(needed),
            size(limit)
        )
    })
}

/// The size of the backlog once the keys have passed through it.
fn backlog_bytes(node: &Node, share: &Share) -> u64 {
    let number = |field| node.member.info.number(field).unwrap_or(0);
    number("repl_backlog_size").min(number("repl_backlog_histlen") + share.sent_bytes)
}

fn takes_no_such_size(node: &Node, share: &Share) -> Option<String> {
    let (bytes, key) = &share.largest;
    let limits = ["proto-max-bulk-len", "client-query-buffer-limit"];
    let name = limits.into_iter().find(|name| (1..*bytes).contains(&node.number(name)))?;
    Some(format!(
        "takes no value of {}, as '{}' is. Raise the limit with `redoubtctl config set {name} SIZE`.",
        size(*bytes),
        key.escape_ascii()
    ))
}

/// Sends a value of each type with an expiry time that has passed. The master checks it as any write, and stores nothing.
fn refuses_values(link: &Link, slots: &SlotSet, share: &Share) -> Result<Option<String>> {
    let mut names = (0u64..).map(|number| format!("redoubtctl:trial:{number}"));
    let name = names.find(|name| slots.contains(key_slot(name.as_bytes()))).unwrap_or_default();
    let mut encoder = Encoder::new(&EncodeOptions { version: MIN_WRITE_VERSION, compression: false });
    encoder.int(Head::Payload, 0);
    let plain = encoder.take_payload();
    let samples = share.samples.values().map(|(payload, key)| (payload, Some(key)));
    for (payload, key) in [(&plain, None)].into_iter().chain(samples) {
        let reply = link.try_words(&[b"RESTORE", name.as_bytes(), b"1", payload, b"ABSTTL"])?;
        if reply.error_text().is_some() && !is_error(&reply, "OOM") && !is_error(&reply, "BUSYKEY") {
            let what = key.map_or("writes".into(), |key| format!("the value of '{}'", key.escape_ascii()));
            return Ok(Some(format!("refuses {what}: {}", text(&reply))));
        }
    }
    Ok(None)
}

/// Asks whether the commands that cannot be tried exist, and are allowed. A server may not tell.
fn refuses_commands(ctl: &Ctl, link: &Link, contents: &Contents, args: &Arguments) -> Result<Option<String>> {
    let user = ctl.login.user.as_deref().unwrap_or("default");
    let needed: &[&str] = match (args.merge, contents.libraries.is_empty()) {
        (true, true) => &[],
        (true, false) => &["FUNCTION LOAD code"],
        (false, true) => &["FLUSHALL", "FUNCTION FLUSH"],
        (false, false) => &["FLUSHALL", "FUNCTION RESTORE payload"],
    };
    for command in needed {
        let reply = link.try_call(format!("ACL DRYRUN {user} {command}"))?;
        if is_error(&reply, "ERR Command '") || reply.error_text().is_none() && text(&reply) != "OK" {
            return Ok(Some(format!("refuses a command that the restore needs: {}", text(&reply))));
        }
    }
    Ok(None)
}
