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
use super::key::Key;
use super::settings::Settings;

impl Folder {
    /// Takes the settings of the hosts in `found` into the folder.
    pub fn adopt(&mut self, found: &BTreeMap<String, Files>) -> Result {
        if found.is_empty() {
            return Ok(());
        }
        let mut known = Vec::from_iter(found.values().chain(self.hosts.values()).flat_map(files::secrets));
        known.extend(self.blueprint.passwords.iter().map(|passwords| passwords.application.clone()));
        let mut with_all_nodes = self.blueprint.hosts.iter().filter(|host| host.nodes.is_none());
        if let Some(model) = with_all_nodes.find_map(|host| found.get(&host.name)) {
            self.blueprint = blueprint_of(self.blueprint.hosts.clone(), model, &known)?;
        }
        for host in &self.blueprint.hosts {
            let Some(running) = found.get(&host.name) else { continue };
            let (fresh, own) = (
                super::texts::of_host(&self.blueprint, host, false),
                self.hosts.entry(host.name.clone()).or_default(),
            );
            // If somebody has exported the members' state, the folder may have newer certificates.
            let was_declared = files::are_declared(own);
            let is_kept = |name: &str| name.starts_with("tls/") || name == files::REVISION;
            for (name, text) in running.iter().filter(|(name, _)| !(was_declared && is_kept(name))) {
                let base = if was_declared { own.get(name) } else { fresh.get(name) };
                let adopted = match base {
                    Some(base) if files::is_server(name) && has_state(name, text) => {
                        declared(name, base, text)
                    }
                    Some(base) if name == CTL && was_declared => base.clone(),
                    _ => text.clone(),
                };
                own.insert(name.clone(), adopted);
            }
            if let Some(passwords) = &self.blueprint.passwords {
                files::edit(own, CTL, |file| {
                    if file.value("user").is_none_or(|user| user == "default") {
                        file.update("password", &passwords.nodes);
                        file.update("sentinel-password", &passwords.sentinels);
                    }
                });
            }
        }
        if let Some(passwords) =
            self.blueprint.passwords.as_ref().filter(|all| known.contains(&all.application))
        {
            self.shared.insert(format!("{APPLICATION}/password"), format!("{}\n", passwords.application));
        }
        self.follow_zones();
        self.list_members(&[], true)
    }
}

/// Whether a file is classic, or was until a takeover appended its last line.
fn has_state(name: &str, text: &str) -> bool {
    !Settings::parse(name, text.trim_end().rsplit_once('\n').unwrap_or_default().0).is_declared()
}

/// The text `base` with the settings of a classic file.
fn declared(name: &str, base: &str, classic: &str) -> String {
    let (mut file, classic) = (Settings::parse(name, base), Settings::parse(name, classic));
    // A master's `monitor` line has to stand before its other lines.
    let mut keys = Vec::from_iter(file.differences(&classic));
    keys.sort_by_key(|key| !key.is_monitor());
    for key in &keys {
        if !key.is_state() {
            file.copy(key, &classic);
        }
    }
    file.drop_emptied_paragraphs(base);
    file.to_string()
}

/// The blueprint of hosts of which nothing is known but their files.
pub fn blueprint_of_all(mut hosts: Vec<Host>, found: &BTreeMap<String, Files>) -> Result<Blueprint> {
    let fullest = found.values().max_by_key(|own| files::ports_in(own).len()).ok_or("Name the hosts.")?;
    for host in &mut hosts {
        let count = files::ports_in(&found[&host.name]).len();
        host.nodes = (count < files::ports_in(fullest).len()).then_some(count);
    }
    hosts.sort_by_key(Host::is_witness);
    blueprint_of(hosts, fullest, &[])
}

/// The choices that one host's files show. A user's line may have only a hash, which is looked up among the `known` secrets.
fn blueprint_of(hosts: Vec<Host>, own: &Files, known: &[String]) -> Result<Blueprint> {
    let ports = files::ports_in(own);
    let lacks =
        |what: &str| format!("The hosts' files lack {what}, so `redoubtctl init` has not written them.");
    let first = ports.first().ok_or_else(|| lacks("a node-PORT.conf"))?;
    let [node, sentinel, agent, ctl] =
        &[files::node(*first).as_str(), SENTINEL, AGENT, CTL].map(|name| files::settings(own, name));
    let number = |file: &Settings, key: &str| memory(file.value(key)?.as_bytes()).filter(|it| *it > 0);
    let port = |file, key| u16::try_from(number(file, key)?).ok();
    let in_sync = number(node, "target-sync-replicas").is_some();
    let is_cluster = node.is_on("cluster-enabled");
    let name = ctl.value("master-name").unwrap_or_default();
    let of_master = |option| sentinel.value(Key::sentinel(option, &name));
    let milliseconds = |option| of_master(option)?.parse::<u64>().ok().filter(|ms| *ms > 0);
    let heeds_refusals =
        |ms: Option<String>| ms.and_then(|ms| ms.parse().ok()).map_or(in_sync, |ms: u64| ms > 0);
    let virtual_ip = of_master("vip").and_then(|ip| VirtualIp::parse(&ip, agent.value("interface")).ok());
    let note = own[&files::node(*first)].split_once(super::texts::REPLICAS_NOTE);
    let replicas = note.and_then(|(_, rest)| rest.split('.').next()?.parse().ok());
    let sentinels = match is_cluster {
        true => None,
        false => Some(Sentinels {
            port: port(sentinel, "tls-port")
                .or(port(sentinel, "port"))
                .ok_or_else(|| lacks("a Sentinel's port"))?,
            master_name: name.clone(),
            trust_secret: sentinel.value("sentinel trust-secret"),
            in_sync,
            down_on_refused: heeds_refusals(of_master("down-on-refused")),
            virtual_ip,
        }),
    };
    // No file gets a secret that is made up here, since a new host takes each user's line from the others.
    let of = |file, user| newest_password(file, user, known).unwrap_or_else(secret);
    let adopted = super::texts::ADOPTED_ADMINISTRATOR;
    let administrator = |file: &Settings| if file.has(Key::user(adopted)) { adopted } else { "default" };
    let passwords = newest_password(node, administrator(node), known).map(|nodes| Passwords {
        nodes,
        sentinels: of(sentinel, administrator(sentinel)),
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
            false => milliseconds("down-after-milliseconds").unwrap_or(30_000),
        },
        http_port: port(node, "http-port"),
        maxmemory: number(node, "maxmemory"),
        is_cache: node.is_of_cache(),
        // `follow_zones` fills these in.
        zones: BTreeMap::new(),
        needs_two_zones: false,
        sites: Default::default(),
        borrows_sentinels: false,
        appendonly: node.is_on("appendonly"),
        appendfsync: match node.value("appendfsync") {
            Some(word) if !word.eq_ignore_ascii_case("always") => AppendFsync::Everysec,
            _ => AppendFsync::Always,
        },
        // A new host takes these lines from the others.
        data_dir: None,
        io_threads: None,
        tls: port(node, "tls-port").is_some(),
        passwords,
        sentinels,
        cluster: is_cluster.then(|| Cluster {
            in_sync,
            down_on_refused: heeds_refusals(node.value("cluster-down-on-refused")),
            one_shard: ports.len() == 1 && replicas.is_none(),
            replicas,
        }),
        ports,
    })
}

fn newest_password(file: &Settings, user: &str, known: &[String]) -> Option<String> {
    let Some(line) = file.get(Key::user(user)).pop() else {
        return file.value("requirepass").filter(|password| user == "default" && !password.is_empty());
    };
    line.words.iter().rev().find_map(|rule| match rule.split_at_checked(1)? {
        (">", password) => Some(password.to_owned()),
        ("#", hash) => known.iter().find(|it| PasswordHash::of(it.as_bytes()).to_string() == hash).cloned(),
        _ => None,
    })
}
