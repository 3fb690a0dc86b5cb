//! The files with which applications connect, one for each library, made from the templates in this folder. No I/O.
//!
//! A template is the file's text, with two kinds of mark:
//!
//! - A line that begins with `?a,!b ` is kept only if the deployment is `a` and is not `b` ([`Filler::is`]).
//! - `<<name>>` stands for a value ([`Filler::value`]), and `<<each TEXT>>` for that text once for each address.

use std::net::SocketAddr;

use redoubt_admin::terminal::joined;

use super::blueprint::{Blueprint, Host};

/// A client waits for a reply at least this long, since replies wait while an in-sync replica is replaced.
const LEAST_TIMEOUT_MS: u64 = 1500;

/// A worker waits this long for the reply to a pop, which a master without its set holds back for up to 32 s.
const POP_TIMEOUT_SECS: u64 = 35;

macro_rules! templates {
    ($($name:literal),*) => { [$(($name, include_str!(concat!($name, ".in")))),*] };
}

const FOR_BOTH_MODES: [(&str, &str); 13] = templates![
    "urls.env",
    "redis_py.py",
    "ioredis.js",
    "node_redis.js",
    "go_redis.go",
    "Redoubt.java",
    "RedoubtLettuce.java",
    "RedoubtSpring.java",
    "Redoubt.cs",
    "redis_rb.rb",
    "phpredis.php",
    "redis_rs.rs",
    "bullmq.js"
];
/// These job queues do not work with a cluster.
const FOR_SENTINELS: [(&str, &str); 2] = templates!["celery_config.py", "sidekiq.rb"];
const FOR_ONE_MASTER: [(&str, &str); 1] = templates!["proxy.conf"];
const FOR_HAPROXY: [(&str, &str); 1] = templates!["haproxy.cfg"];

/// The name and the text of each file.
pub fn files(blueprint: &Blueprint) -> impl Iterator<Item = (&'static str, String)> {
    let mut all = Vec::from(FOR_BOTH_MODES);
    if blueprint.sentinels.is_some() {
        all.extend(FOR_SENTINELS);
    }
    if blueprint.sentinels.is_some() || blueprint.is_one_shard() {
        all.extend(FOR_ONE_MASTER);
    }
    if blueprint.suits_haproxy() {
        all.extend(FOR_HAPROXY);
    }
    all.into_iter().map(|(name, template)| (name, Filler(blueprint).fill(template)))
}

struct Filler<'a>(&'a Blueprint);

impl Filler<'_> {
    fn fill(&self, template: &str) -> String {
        let mut text = String::new();
        for line in template.lines() {
            let (conditions, mut rest) = match line.strip_prefix('?') {
                Some(marked) => marked.split_once(' ').unwrap_or((marked, "")),
                None => ("", line),
            };
            if !conditions.split_terminator(',').all(|condition| self.is(condition)) {
                continue;
            }
            while let Some((before, marked)) = rest.split_once("<<") {
                let (name, after) = marked.split_once(">>").expect("each mark of a template ends");
                text.extend([before, &self.value(name)]);
                rest = after;
            }
            text.extend([rest, "\n"]);
        }
        text
    }

    fn is(&self, condition: &str) -> bool {
        let (tls, password) = (self.0.tls, self.0.passwords.is_some());
        match condition {
            "sentinel" => self.0.sentinels.is_some(),
            "cluster" => self.0.sentinels.is_none(),
            "vip" => self.0.virtual_ip().is_some(),
            "standby" => self.0.hosts.iter().any(|host| self.0.stands_by(host)),
            "set" => self.0.has_set(),
            "cache" => self.0.is_cache,
            "ipv6" => self.0.hosts[0].address.is_ipv6(),
            "open" => !tls && !password,
            "tls" => tls,
            "password" => password,
            "certificate" => tls && !password,
            // The application reads files from its folder.
            "folder" => tls || password,
            other => !self.is(other.strip_prefix('!').expect("templates have only known conditions")),
        }
    }

    fn value(&self, name: &str) -> String {
        let blueprint = self.0;
        // A hung master is replaced only after this time, so a shorter timeout would gain nothing.
        let timeout_ms = blueprint.down_after_ms.max(LEAST_TIMEOUT_MS);
        match name {
            "master" => joined(blueprint.sentinels.iter().map(|sentinels| &sentinels.master_name), ""),
            "port" => blueprint.ports[0].to_string(),
            "timeout_ms" => timeout_ms.to_string(),
            "timeout_secs" => (timeout_ms as f64 / 1000.0).to_string(),
            "silent_host_ms" => blueprint.silent_host_ms().unwrap_or(timeout_ms).to_string(),
            "connect_secs" => {
                (blueprint.silent_host_ms().map_or(1000, |ms| ms.min(1000)) as f64 / 1000.0).to_string()
            }
            "pop_timeout_secs" => POP_TIMEOUT_SECS.max(timeout_ms.div_ceil(1000)).to_string(),
            "scheme" => if blueprint.tls { "rediss" } else { "redis" }.into(),
            "urls" => joined(self.addresses().map(|address| self.url(address)), ","),
            "sources" => {
                let directive = if blueprint.sentinels.is_some() { "sentinel" } else { "cluster-node" };
                joined(self.addresses().map(|at| format!("{directive} {} {}", at.ip(), at.port())), "\n")
            }
            "servers" => {
                let (port, checks) = (blueprint.ports[0], blueprint.http_port.unwrap_or_default());
                let line = |host: &Host| format!("    server {} {} port {checks}", host.name, host.at(port));
                joined(blueprint.data_hosts().map(line), "\n")
            }
            "vip_url" | "standby_vip_url" => {
                let host =
                    blueprint.hosts.iter().find(|host| blueprint.stands_by(host) == (name != "vip_url"));
                let ip = host.and_then(|host| blueprint.virtual_ip_at(host)).or(blueprint.virtual_ip());
                joined(ip.map(|ip| self.url((ip.address, blueprint.ports[0]).into())), "")
            }
            other => {
                let text = other.strip_prefix("each ").expect("templates have only known values");
                let at = |address: SocketAddr| {
                    (text.replace("ADDRESS", &address.to_string()))
                        .replace("HOST", &address.ip().to_string())
                        .replace("PORT", &address.port().to_string())
                };
                joined(self.addresses().map(at), ", ")
            }
        }
    }

    /// The addresses that a library asks first: each host's Sentinel, or else its first node.
    fn addresses(&self) -> impl Iterator<Item = SocketAddr> {
        let port = self.0.sentinels.as_ref().map_or(self.0.ports[0], |sentinels| sentinels.port);
        self.0.hosts.iter().map(move |host| (host.address, port).into())
    }

    /// A new deployment's passwords are hexadecimal, so they need no escapes.
    fn url(&self, address: SocketAddr) -> String {
        let login =
            self.0.passwords.as_ref().map(|passwords| format!("application:{}@", passwords.application));
        format!("{}://{}{address}", self.value("scheme"), login.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The tests that run the other files give them two authorities.
    #[test]
    fn the_files_that_no_test_runs_read_all_authorities() {
        for (name, call) in [
            ("Redoubt.java", ".generateCertificates("),
            ("RedoubtLettuce.java", ".trustManager("),
            ("Redoubt.cs", ".ImportFromPemFile("),
            ("go_redis.go", ".AppendCertsFromPEM("),
        ] {
            assert!(FOR_BOTH_MODES.iter().any(|(file, text)| *file == name && text.contains(call)), "{name}");
        }
    }
}
