//! The text of each configuration file of a host. No I/O.

use redoubt_admin::terminal::joined;
use redoubt_wire::directives::memory_text;
use redoubt_wire::quoting::quote;
use serde_json::json;

use super::blueprint::{AppendFsync, Blueprint, Host, Sentinels, VirtualIp};
use super::files::{AGENT, CA_CERTIFICATE, CTL, Files, PEER_NAME, SENTINEL, node};
use super::sites::{READS_WHEN_DOWN, SERVING_SITE};

/// The comment above `appendfsync always`.
pub const SYNCS_ALWAYS: &str = "A power cut costs this node no acknowledged write (docs/backups.md).";

/// The user as whom this tool logs in on adopted members, whose `default` user is the applications'.
pub const ADOPTED_ADMINISTRATOR: &str = "redoubtctl";

const TLS_FOLDER: &str = "/etc/redoubt/tls";
const SILENT_HOST: &str = "A node is replaced once its whole host has answered nothing for so many milliseconds (docs/dead-hosts.md).";
/// From version 8 on, libraries expect the modules for search and JSON, which Redoubt does not have.
const REPORTED_VERSION: &str = "7.4.0";
/// No directive has the number of a master's replicas, so `rebuild` reads it after these words.
pub const REPLICAS_NOTE: &str = "The cluster began with --replicas ";

/// MIGRATE would connect to any address with the members' certificate, and a script's debugger holds up all other clients.
const APPLICATION_RIGHTS: &str = "~* allchannels +@all -@admin -migrate -script|debug +role";

/// The least rights of each user, as in `docs/security.md`.
pub const RIGHTS: [(&str, &str); 7] = [
    ("replica", "resetchannels -@all +psync +replconf +ping"),
    ("member", "resetchannels -@all +psync +replconf +ping +cluster|handover"),
    (
        "sentinel",
        "allchannels -@all +multi +exec +slaveof +ping +info +role +publish +subscribe +config|rewrite +client|setname \
         +client|kill +client|pause +client|unpause",
    ),
    ("agent", "resetchannels -@all +role +info"),
    (
        "peer",
        "resetchannels &__sentinel__:hello -@all +ping +publish +client|setname +sentinel|myid \
         +sentinel|is-master-down-by-addr +sentinel|epochs +sentinel|insync",
    ),
    (
        "application",
        "allchannels -@all +ping +role +subscribe +psubscribe +unsubscribe +punsubscribe +client|setname \
         +client|setinfo +client|tracking +sentinel|get-master-addr-by-name +sentinel|masters +sentinel|master +sentinel|replicas +sentinel|slaves +sentinel|sentinels +info",
    ),
    (
        "vip",
        "resetchannels &+odown &-odown &+try-failover &+promoted-slave &+switch-master &+reset-master -@all +ping \
         +subscribe +client|setname +sentinel|vouch +sentinel|get-master-addr-by-name +sentinel|master +sentinel|masters \
         +sentinel|replicas +sentinel|myid +info +client|list",
    ),
];

/// The configuration of a host, which either begins a deployment or `joins` a running one.
pub fn of_host(blueprint: &Blueprint, host: &Host, joins: bool) -> Files {
    let writer = Writer { blueprint, host, joins };
    let ports = blueprint.ports_of(host).iter().enumerate();
    let mut files = Files::from_iter(ports.map(|(at, port)| (node(*port), writer.node(*port, at))));
    if let Some(sentinels) = &blueprint.sentinels {
        files.insert(SENTINEL.into(), writer.sentinel(sentinels));
        files.extend(blueprint.virtual_ip_of(host).map(|ip| (AGENT.into(), writer.agent(sentinels, ip))));
    }
    files.insert(CTL.into(), writer.ctl());
    files
}

/// The lines of an address in the agent's file, with their keys at this column.
pub fn address_item(ip: &VirtualIp, depth: usize) -> Vec<String> {
    let mut lines = vec![format!("{:>depth$}address: {}", "- ", json!(ip.address))];
    lines.extend(ip.interface.iter().map(|name| format!("{:depth$}interface: {}", "", json!(name))));
    lines
}

/// A text of paragraphs, each with a comment above its lines.
#[derive(Default)]
struct Text(Vec<String>);

impl Text {
    fn add(&mut self, comment: &str, lines: impl IntoIterator<Item = impl std::fmt::Display>) {
        let comment = comment.lines().map(|line| format!("# {line}\n"));
        self.0.push(comment.chain(lines.into_iter().map(|line| format!("{line}\n"))).collect());
    }

    fn finish(self) -> String {
        self.0.join("\n")
    }
}

/// A directive whose last word is free text.
fn line(start: &str, word: &str) -> String {
    format!("{start} {}", quote(word.as_bytes()))
}

fn user_with(name: &str, password: &str, rights: &str) -> String {
    format!("{} {rights}", line(&format!("user {name} on"), &format!(">{password}")))
}

pub(super) fn rights_of(name: &str) -> &'static str {
    RIGHTS.iter().find(|(known, _)| *known == name).expect("each user has its rights").1
}

fn user(name: &str, password: &str) -> String {
    user_with(name, password, rights_of(name))
}

struct Writer<'a> {
    blueprint: &'a Blueprint,
    host: &'a Host,
    joins: bool,
}

impl Writer<'_> {
    fn others(&self) -> impl Iterator<Item = &Host> {
        self.blueprint.hosts.iter().filter(|other| *other != self.host)
    }

    /// The start of a node's or a Sentinel's file: where it listens, and how. `at` is its place among the host's programs.
    fn server(&self, title: &str, port: u16, at: usize, virtual_ip: Option<&VirtualIp>) -> Text {
        let (mut text, address) = (Text::default(), self.host.address);
        let opening = format!(
            "{title} of {}, from `redoubtctl init`.\nThe program only reads this file. Change it in the folder of `init`, and run `redoubtctl deploy`.",
            self.host
        );
        let mut bind = vec![address.to_string()];
        bind.extend((!address.is_loopback()).then(|| "127.0.0.1".into()));
        bind.extend(virtual_ip.map(|ip| format!("-{}", ip.address)));
        text.add(
            &opening,
            [
                "config-read-only yes".into(),
                format!("bind {}", bind.join(" ")),
                format!("bind-source-addr {address}"),
            ],
        );
        if let Some(zone) = self.blueprint.zone_of(self.host) {
            text.add(
                "The hosts of one zone may fail together (docs/zones.md).",
                [line(super::zones::DIRECTIVE, zone)],
            );
        }
        if !self.blueprint.tls {
            text.add("Nothing is encrypted (docs/security.md).", [format!("port {port}")]);
        } else {
            let demand = if self.blueprint.passwords.is_some() { "optional" } else { "yes" };
            text.add(
                "Every connection is encrypted, and only members have the peer name (docs/security.md).",
                [
                    "port 0".into(),
                    format!("tls-port {port}"),
                    format!("tls-cert-file {TLS_FOLDER}/host.crt"),
                    format!("tls-key-file {TLS_FOLDER}/host.key"),
                    format!("tls-ca-cert-file {TLS_FOLDER}/{CA_CERTIFICATE}"),
                    format!("tls-auth-clients {demand}"),
                    format!("tls-expected-peer-name {PEER_NAME}"),
                    "tls-replication yes".into(),
                ],
            );
        }
        if let Some(port) = self.blueprint.all_http_ports().nth(at) {
            text.add(
                "Metrics and health checks, without a password (docs/monitoring.md).",
                [format!("http-port {port}")],
            );
        }
        if self.blueprint.passwords.is_none() {
            text.add("Other hosts may connect without a password (docs/security.md).", ["protected-mode no"]);
        }
        text
    }

    fn node(&self, port: u16, at: usize) -> String {
        let blueprint = self.blueprint;
        let mut text =
            self.server(&format!("The node on port {port}"), port, at, blueprint.virtual_ip_at(self.host));
        if let Some(passwords) = &blueprint.passwords {
            let follower = if blueprint.sentinels.is_some() { "replica" } else { "member" };
            let mut lines = vec![
                line("requirepass", &passwords.nodes),
                user_with("application", &passwords.application, APPLICATION_RIGHTS),
                // A replica asks its master for ROLE to answer the health check `/replica?lag=`.
                user(follower, &passwords.replica) + " +role",
            ];
            lines.extend(blueprint.sentinels.as_ref().map(|_| user("sentinel", &passwords.sentinel)));
            lines.extend(blueprint.virtual_ip().map(|_| user("agent", &passwords.agent)));
            lines.extend([format!("masteruser {follower}"), line("masterauth", &passwords.replica)]);
            text.add(
                "`requirepass` is for administrators, and everybody else has a user (docs/security.md).",
                lines,
            );
        }
        if let Some(folder) = &blueprint.data_dir {
            text.add(
                "The node's data are here (docs/hosts.md).",
                [line("dir", &format!("{folder}/node-{port}"))],
            );
        }
        if let Some(count) = blueprint.io_threads {
            text.add(
                "These threads read, write and encrypt. Commands still run one at a time.",
                [format!("io-threads {count}")],
            );
        }
        if blueprint.appendonly {
            let (comment, fsync) = match blueprint.appendfsync {
                AppendFsync::Always => (SYNCS_ALWAYS, "appendfsync always"),
                AppendFsync::Everysec => (
                    "As chosen for `init`, a power cut may cost this node a second or two of writes (docs/backups.md).",
                    "appendfsync everysec",
                ),
            };
            text.add(comment, ["appendonly yes", fsync]);
            text.add(
                "The append-only file has the data, so the node takes no snapshots. Without that file, set save points.",
                [r#"save """#],
            );
        } else if !blueprint.is_cache {
            text.add("The node keeps its data in snapshots only (docs/backups.md).", ["appendonly no"]);
        }
        if blueprint.is_cache {
            self.cache(&mut text, port);
        }
        text.add(
            "With huge pages, the kernel ends a killed node sooner, and its successor can take over (docs/in-sync.md).",
            ["disable-thp no"],
        );
        if let Some(limit) = blueprint.maxmemory {
            let (outcome, policy) = match blueprint.is_cache {
                true => ("the least recently used keys are evicted", "allkeys-lru"),
                false => ("writes are refused. The policy allkeys-lru evicts keys instead", "noeviction"),
            };
            text.add(
                &format!("Beyond this limit {outcome}."),
                [format!("maxmemory {}", memory_text(limit)), format!("maxmemory-policy {policy}")],
            );
            let backlog_mb = ((limit / 16) >> 20).clamp(1, 1024);
            let (hard_mb, soft_mb) = ((2 * backlog_mb).max(256), backlog_mb.max(64));
            text.add(
                "A replica that has missed less than the backlog needs no full synchronisation.",
                [
                    format!("repl-backlog-size {backlog_mb}mb"),
                    format!("client-output-buffer-limit replica {hard_mb}mb {soft_mb}mb 60"),
                ],
            );
        }
        text.add(
            "Libraries choose their commands by this version. Below 7.4 some leave out the expiry of a hash's field.",
            [format!("reported-redis-version {REPORTED_VERSION}")],
        );
        text.add(
            "A full synchronisation does not wait for further replicas.",
            ["repl-diskless-sync-delay 0"],
        );
        if blueprint.has_set() {
            let keepers = if blueprint.sentinels.is_some() {
                "most Sentinels run"
            } else {
                "the cluster has three nodes"
            };
            text.add(
                &format!(
                    "Replies wait for a replica, so no failover loses an acknowledged write (docs/in-sync.md).\n\
                     A new master serves clients once {keepers}."
                ),
                ["target-sync-replicas 1"],
            );
        } else {
            text.add(
                "Replies wait for no replica, so a failover may lose the latest writes (docs/in-sync.md).",
                ["target-sync-replicas 0"],
            );
        }
        if blueprint.has_sites() {
            text.add(
                "This site serves at first, and the other stands by. `redoubtctl switch-site` changes that (docs/standby.md).",
                [format!("{SERVING_SITE} {}", blueprint.sites.serving)],
            );
        }
        if blueprint.needs_two_zones {
            text.add(
                "Writes are refused while the in-sync set has no replica in another zone (docs/zones.md).",
                ["min-sync-zones 2"],
            );
        }
        if blueprint.has_set() && blueprint.appendonly {
            text.add(
                "A killed node proves from this folder that its append-only file lacks nothing (docs/in-sync.md).",
                [format!("runtime-dir /run/redoubt/node-{port}")],
            );
        }
        if blueprint.sentinels.is_none() {
            let timeout = format!("cluster-node-timeout {}", blueprint.down_after_ms);
            let refused = blueprint.refused_ms().map(|ms| format!("cluster-down-on-refused {ms}"));
            let lines = ["cluster-enabled yes", &timeout]
                .into_iter()
                .chain(refused.as_deref())
                .chain(blueprint.tls.then_some("tls-cluster yes"));
            let note = joined(blueprint.replicas().map(|count| format!("{REPLICAS_NOTE}{count}.\n")), "");
            text.add(
                &format!("{note}A master that hangs for so many milliseconds is replaced (docs/cluster.md)."),
                lines,
            );
            if let Some(ms) =
                blueprint.silent_host_ms().filter(|ms| *ms != redoubt_insync::DOWN_ON_SILENT_HOST_MS)
            {
                text.add(SILENT_HOST, [format!("cluster-down-on-silent-host {ms}")]);
            }
            if blueprint.has_set() {
                text.add(
                    "A shard that is down stops no other, since its in-sync set protects each (docs/cluster.md).",
                    ["cluster-require-full-coverage no"],
                );
            }
            if blueprint.has_sites() {
                text.add(
                    "A node that stands by answers reads also while it is cut off from the masters (docs/standby.md).",
                    [format!("{READS_WHEN_DOWN} yes")],
                );
            }
            return text.finish();
        }
        if blueprint.tls {
            text.add("Without a cluster, this encrypts MIGRATE.", ["tls-cluster yes"]);
        }
        let first = &blueprint.hosts[0];
        if !blueprint.has_set() && !self.joins && first != self.host {
            text.add(
                "Without an in-sync set a node needs a first role. This line counts only at the first start.",
                [format!("replicaof {} {port}", first.address)],
            );
        }
        text.finish()
    }

    /// The lines with which a node of a cache serves again after any loss.
    fn cache(&self, text: &mut Text, port: u16) {
        text.add(
            "A cache keeps no keys on disk (docs/hosts.md).",
            ["appendonly no", r#"save """#, "rdb-del-sync-files yes"],
        );
        if self.blueprint.sentinels.is_none() {
            text.add(
                "Even an empty replica takes over, and a shard that is down stops no other.",
                ["cluster-replica-validity-factor 0", "cluster-require-full-coverage no"],
            );
            text.add(
                "The node keeps its place in the cluster beside this file, so it needs nothing from its data folder.",
                [format!("cluster-config-file /etc/redoubt/{}.cluster", node(port))],
            );
        }
    }

    fn sentinel(&self, sentinels: &Sentinels) -> String {
        let (blueprint, name) = (self.blueprint, &sentinels.master_name);
        let mut text = self.server("The Sentinel", sentinels.port, blueprint.ports.len(), None);
        let (port, quorum) = (blueprint.ports[0], blueprint.hosts_beside(self.host).count() / 2 + 1);
        let mut lines =
            vec![format!("sentinel monitor {name} {} {port} {quorum}", blueprint.hosts[0].address)];
        if blueprint.has_set() {
            lines.extend(
                blueprint.data_hosts().map(|host| format!("sentinel node {name} {} {port}", host.address)),
            );
        } else {
            // By the time that a Sentinel reads this, the first host may be down or a replica, and then names no other node.
            let replicas = blueprint.data_hosts().skip(1).filter(|host| !(self.joins && *host == self.host));
            lines.extend(
                replicas.map(|host| format!("sentinel known-replica {name} {} {port}", host.address)),
            );
        }
        lines.push(format!("sentinel down-after-milliseconds {name} {}", blueprint.down_after_ms));
        lines.push(format!("sentinel failover-timeout {name} {}", (blueprint.down_after_ms * 3).max(30_000)));
        lines.extend(blueprint.refused_ms().map(|ms| format!("sentinel down-on-refused {name} {ms}")));
        lines.extend(
            blueprint.virtual_ip_at(self.host).map(|ip| format!("sentinel vip {name} {}", ip.address)),
        );
        text.add("The nodes, and when their master counts as down (docs/concepts.md).", lines);
        if let Some(ms) =
            blueprint.silent_host_ms().filter(|ms| *ms != redoubt_insync::DOWN_ON_SILENT_HOST_MS)
        {
            text.add(SILENT_HOST, [format!("sentinel down-on-silent-host {name} {ms}")]);
        }
        if blueprint.is_cache {
            text.add(
                "In a cache, even an empty replica takes over (docs/hosts.md).",
                [format!("sentinel promote-any-replica {name} yes")],
            );
        }
        if let Some(passwords) = &blueprint.passwords {
            let mut lines = vec![
                line("requirepass", &passwords.sentinels),
                user("application", &passwords.application),
                user("peer", &passwords.peer),
            ];
            lines.extend(blueprint.virtual_ip().map(|_| user("vip", &passwords.vip)));
            text.add(
                "`requirepass` is for administrators, and everybody else has a user (docs/security.md).",
                lines,
            );
            text.add(
                "The logins on the nodes, and on the other Sentinels.",
                [
                    format!("sentinel auth-user {name} sentinel"),
                    line(&format!("sentinel auth-pass {name}"), &passwords.sentinel),
                    "sentinel sentinel-user peer".into(),
                    line("sentinel sentinel-pass", &passwords.peer),
                ],
            );
        }
        if let Some(secret) = &sentinels.trust_secret {
            text.add(
                "Only Sentinels that prove themselves are counted.",
                [line("sentinel trust-secret", secret), "sentinel strict-trust yes".into()],
            );
        }
        text.finish()
    }

    /// `vip-hook.yaml`. Its strings are written as JSON, which is YAML too.
    fn agent(&self, sentinels: &Sentinels, virtual_ip: &VirtualIp) -> String {
        let (blueprint, mut text) = (self.blueprint, Text::default());
        let all = joined(blueprint.hosts_beside(self.host).map(|host| json!(host.at(sentinels.port))), ", ");
        let mut lines = vec![format!("sentinels: [{all}]")];
        if let Some(port) = blueprint.all_http_ports().nth(blueprint.ports.len() + 1) {
            lines
                .extend([format!("http-port: {port}"), format!("http-bind: [{}]", json!(self.host.address))]);
        }
        let mut login = Vec::new();
        if let Some(passwords) = &blueprint.passwords {
            lines.extend([
                "sentinel-user: vip".into(),
                format!("sentinel-password: {}", json!(passwords.vip)),
            ]);
            login = vec!["    user: agent".into(), format!("    password: {}", json!(passwords.agent))];
        }
        if blueprint.tls {
            lines.extend([
                "tls:".into(),
                format!("  ca-cert-file: {TLS_FOLDER}/{CA_CERTIFICATE}"),
                format!("  cert-file: {TLS_FOLDER}/host.crt"),
                format!("  key-file: {TLS_FOLDER}/host.key"),
                format!("  expected-peer-name: {PEER_NAME}"),
            ]);
        }
        lines.extend([
            "masters:".into(),
            format!("  - name: {}", json!(sentinels.master_name)),
            format!("    node: {}", json!(self.host.at(blueprint.ports[0]))),
        ]);
        lines.extend(login);
        lines.push("    addresses:".into());
        lines.extend(address_item(virtual_ip, 8));
        let opening = format!(
            "The agent of {}, from `redoubtctl init` (docs/virtual-ip.md).\nAll hosts{} need the same list of Sentinels.",
            self.host,
            if blueprint.has_sites() { " of this site" } else { "" }
        );
        text.add(&opening, lines);
        text.finish()
    }

    fn ctl(&self) -> String {
        let (blueprint, mut text) = (self.blueprint, Text::default());
        // A host that joins is no member until `add` has run, so it asks the others first.
        let mut hosts: Vec<&Host> = self.others().collect();
        hosts.insert(if self.joins { hosts.len() } else { 0 }, self.host);
        let members = (0..blueprint.ports.len()).flat_map(|at| {
            hosts.iter().filter_map(move |host| Some(host.at(*blueprint.entry_ports(host).get(at)?)))
        });
        let mut lines = vec![format!("address {}", joined(members, " "))];
        lines.extend(
            blueprint.sentinels.as_ref().map(|sentinels| format!("master-name {}", sentinels.master_name)),
        );
        if let Some(passwords) = &blueprint.passwords {
            lines.push(line("password", &passwords.nodes));
            lines.extend(
                blueprint.sentinels.as_ref().map(|_| line("sentinel-password", &passwords.sentinels)),
            );
        }
        if blueprint.tls {
            lines.extend(
                ["tls yes", "cacert tls/ca.crt", "cert tls/host.crt", "key tls/host.key"].map(String::from),
            );
            lines.push(format!("expected-peer-name {PEER_NAME}"));
        }
        text.add("How redoubtctl reaches the deployment, with all rights (docs/redoubtctl.md).", lines);
        text.finish()
    }
}
