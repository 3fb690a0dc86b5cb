//! The way from the hosts' files back to a folder, for a takeover and for a folder that was lost. No I/O.
//!
//! A classic file has the settings and users that commands have changed since `init`, so it counts for more than the
//! folder's copy. Its roles and votes are left out.

use std::collections::BTreeMap;

use redoubt_wire::acl::PasswordHash;
use redoubt_wire::directives::memory;

use super::Folder;
use super::Result;
use super::blueprint::{AppendFsync, Blueprint, Cluster, Host, Passwords, Sentinels, VirtualIp, secret};
use super::files::{self, AGENT, APPLICATION, CTL, Files, SENTINEL};
use super::lines::{self, is_on, value};

/// The directives that release 0.2 does not know, of nodes, Sentinels and `redoubtctl`.
pub const SINCE_0_3: [&str; 7] = [
    "runtime-dir",
    "reported-redis-version",
    "recover-after-power-cut",
    "sentinel recover-after-power-cut",
    "sentinel node",
    "sentinel founders",
    "expected-peer-name",
];
/// The lines of a classic file that are no settings.
const STATE: [&str; 12] = [
    "config-read-only",
    "replicaof",
    "cluster-failover-paused-until",
    "sentinel failover-paused-until",
    "sentinel myid",
    "sentinel current-epoch",
    "sentinel config-epoch",
    "sentinel leader-epoch",
    "sentinel insync-id",
    "sentinel insync-record",
    "sentinel known-replica",
    "sentinel known-sentinel",
];

fn is_among(key: &str, names: &[&str]) -> bool {
    names
        .iter()
        .filter_map(|name| key.strip_prefix(name))
        .any(|rest| rest.is_empty() || rest.starts_with(' '))
}

impl Folder {
    /// Takes the settings of the hosts in `found` into the folder.
    pub fn adopt(&mut self, found: &BTreeMap<String, Files>) -> Result {
        let first = self.blueprint.hosts.iter().find_map(|host| found.get(&host.name));
        let Some(first) = first else { return Ok(()) };
        let mut known = Vec::from_iter(found.values().chain(self.hosts.values()).flat_map(files::secrets));
        known.extend(self.blueprint.passwords.iter().map(|passwords| passwords.application.clone()));
        self.blueprint = blueprint_of(self.blueprint.hosts.clone(), first, &known)?;
        for host in &self.blueprint.hosts {
            let Some(running) = found.get(&host.name) else { continue };
            let (fresh, own) = (
                super::texts::of_host(&self.blueprint, host, false),
                self.hosts.entry(host.name.clone()).or_default(),
            );
            // After the way back, the folder may have newer certificates, and has the directives that had to go.
            let was_declared = files::are_declared(own);
            let is_kept = |name: &str| name.starts_with("tls/") || name == files::REVISION;
            for (name, text) in running.iter().filter(|(name, _)| !(was_declared && is_kept(name))) {
                let base = if was_declared { own.get(name) } else { fresh.get(name) };
                let adopted = match base {
                    Some(base) if files::is_server(name) && has_state(text) => {
                        declared(base, text, was_declared)
                    }
                    Some(base) if name == CTL && was_declared => base.clone(),
                    _ => text.clone(),
                };
                own.insert(name.clone(), adopted);
            }
            if let (Some(text), Some(passwords)) = (own.get_mut(CTL), &self.blueprint.passwords)
                && value(text, "user").is_none_or(|user| user == "default")
            {
                lines::update(text, "password", &passwords.nodes);
                lines::update(text, "sentinel-password", &passwords.sentinels);
            }
        }
        if let Some(passwords) =
            self.blueprint.passwords.as_ref().filter(|all| known.contains(&all.application))
        {
            self.shared.insert(format!("{APPLICATION}/password"), format!("{}\n", passwords.application));
        }
        self.list_members(&[], true)
    }
}

/// Whether a file is classic, or was until a takeover appended its last line.
fn has_state(text: &str) -> bool {
    !lines::is_declared(text.trim_end().rsplit_once('\n').unwrap_or_default().0)
}

/// The text `base` with the settings of a classic file.
fn declared(base: &str, classic: &str, keeps_newer: bool) -> String {
    let mut text = base.to_owned();
    // A master's `monitor` line has to stand before its other lines.
    let mut keys = Vec::from_iter(lines::differences(base, classic));
    keys.sort_by_key(|key| !key.starts_with("sentinel monitor "));
    for key in keys.iter().filter(|key| !is_among(key, &STATE)) {
        let running = lines::get(classic, key);
        if !(running.is_empty() && keeps_newer && is_among(key, &SINCE_0_3)) {
            lines::set(&mut text, key, &running);
        }
    }
    // A paragraph that has lost its lines would describe what is not there.
    let paragraphs = text.split_inclusive("\n\n");
    paragraphs
        .filter(|it| base.contains(it) || it.lines().any(|line| lines::key_of(line).is_some()))
        .collect()
}

/// The choices that one host's files show. A user's line may have only a hash, which is looked up among the `known` secrets.
pub fn blueprint_of(hosts: Vec<Host>, own: &Files, known: &[String]) -> Result<Blueprint> {
    let mut ports = Vec::from_iter(own.keys().filter_map(|name| files::port_of(name)));
    ports.sort_unstable();
    let lacks =
        |what: &str| format!("The hosts' files lack {what}, so `redoubtctl init` has not written them.");
    let node = ports
        .first()
        .and_then(|port| own.get(&files::node(*port)))
        .ok_or_else(|| lacks("a node-PORT.conf"))?;
    let number = |text: &str, key: &str| {
        value(text, key).and_then(|word| memory(word.as_bytes())).filter(|it| *it > 0)
    };
    let port = |text: &str, key: &str| number(text, key).and_then(|port| u16::try_from(port).ok());
    let in_sync = number(node, "target-sync-replicas").is_some();
    let is_cluster = is_on(node, "cluster-enabled");
    let sentinel = own.get(SENTINEL).map_or("", String::as_str);
    let name = own.get(CTL).and_then(|text| value(text, "master-name")).unwrap_or_default();
    let of_master = |option: &str| format!("sentinel {option} {name}");
    let virtual_ip = own.get(AGENT).and_then(|agent| {
        VirtualIp::parse(&value(sentinel, &of_master("vip"))?, value(agent, "interface:")?).ok()
    });
    let sentinels = match is_cluster {
        true => None,
        false => Some(Sentinels {
            port: port(sentinel, "tls-port")
                .or(port(sentinel, "port"))
                .ok_or_else(|| lacks("a Sentinel's port"))?,
            master_name: name.clone(),
            trust_secret: value(sentinel, "sentinel trust-secret"),
            in_sync,
            down_on_refused: number(sentinel, &of_master("down-on-refused")).is_some(),
            virtual_ip,
        }),
    };
    // No file gets a secret that is made up here, since a new host takes each user's line from the others.
    let of = |text, user| newest_password(text, user, known).unwrap_or_else(secret);
    let passwords = newest_password(node, "default", known).map(|nodes| Passwords {
        nodes,
        sentinels: of(sentinel, "default"),
        application: of(node, "application"),
        replica: of(node, if is_cluster { "member" } else { "replica" }),
        sentinel: of(node, "sentinel"),
        peer: of(sentinel, "peer"),
        agent: of(node, "agent"),
        vip: of(sentinel, "vip"),
    });
    Ok(Blueprint {
        hosts,
        down_after_ms: match is_cluster {
            true => number(node, "cluster-node-timeout").unwrap_or(15_000),
            false => number(sentinel, &of_master("down-after-milliseconds")).unwrap_or(30_000),
        },
        http_port: port(node, "http-port"),
        maxmemory: number(node, "maxmemory"),
        appendonly: is_on(node, "appendonly"),
        appendfsync: match value(node, "appendfsync").as_deref() {
            Some("always") => AppendFsync::Always,
            _ => AppendFsync::Everysec,
        },
        tls: port(node, "tls-port").is_some(),
        passwords,
        sentinels,
        cluster: is_cluster.then(|| Cluster {
            in_sync,
            down_on_refused: number(node, "cluster-down-on-refused").is_some(),
            one_shard: ports.len() == 1,
        }),
        ports,
    })
}

fn newest_password(text: &str, user: &str, known: &[String]) -> Option<String> {
    let Some(line) = lines::get(text, &format!("user {user}")).pop() else {
        return value(text, "requirepass").filter(|password| user == "default" && !password.is_empty());
    };
    lines::words(line).iter().rev().find_map(|rule| match rule.split_at_checked(1)? {
        (">", password) => Some(password.to_owned()),
        ("#", hash) => known.iter().find(|it| PasswordHash::of(it.as_bytes()).to_string() == hash).cloned(),
        _ => None,
    })
}
