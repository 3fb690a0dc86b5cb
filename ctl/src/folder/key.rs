//! The key of a setting, such as `maxmemory`, `user reports` or `sentinel vip mymaster`.
//!
//! The tables of the node and of the Sentinel say which lines belong to one setting, under whatever spelling, and what
//! kind of setting that is. So the folder's keys are the ones that members report.

use std::fmt;

use redoubt_engine::config;
use redoubt_sentinel::core::options;
use redoubt_wire::directives::{Directive, declared};
use redoubt_wire::quoting::quote;

const BUFFER_LIMIT: &str = "client-output-buffer-limit";
/// The directives in which a node's classic file has its state.
const STATE_OF_A_NODE: [&str; 3] = [declared::DIRECTIVE, "replicaof", "cluster-failover-paused-until"];

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key {
    /// The directive's main name in lower case. That of `sentinel` includes the option.
    pub name: String,
    /// The user, the master or the class of clients that the setting is about, or nothing.
    pub subject: String,
}

impl Key {
    /// A line that lacks a word gets no subject, since the word that is left may be a secret.
    pub fn of(directive: &Directive) -> Key {
        let first = || String::from_utf8_lossy(&directive.args[0]).to_lowercase();
        let key = match (directive.name.as_str(), directive.args.len()) {
            ("sentinel", 3..) => options::key_of(directive),
            ("sentinel", 1..) => Some(format!("sentinel {}", first())),
            (BUFFER_LIMIT, 1..) => Some(format!("{BUFFER_LIMIT} {}", first().replace("slave", "replica"))),
            ("user", ..2) => None,
            _ => config::key_of(directive),
        };
        key.as_deref().unwrap_or(&directive.name).into()
    }

    pub fn user(name: &str) -> Key {
        Key { name: "user".into(), subject: quote(name.as_bytes()) }
    }

    pub fn sentinel(option: &str, master: &str) -> Key {
        Key { name: format!("sentinel {option}"), subject: master.into() }
    }

    /// The key of the directive that names a file with this setting's value.
    pub fn in_file(&self) -> Key {
        Key { name: format!("{}-file", self.name), ..self.clone() }
    }

    /// Whether this is surely a member's setting, and so no part of a secret.
    pub fn is_known(&self) -> bool {
        let name = self.name.strip_suffix("-file").unwrap_or(&self.name);
        match name.strip_prefix("sentinel ") {
            Some(option) => options::row(option).is_some(),
            None => ["user", "include"].contains(&name) || config::row(self.name.as_bytes()).is_some(),
        }
    }

    /// Whether a classic file has a role or a vote under this key, and no setting. `monitor` has both.
    pub fn is_state(&self) -> bool {
        STATE_OF_A_NODE.contains(&&*self.name) || (options::is_state(&self.name) && !self.is_monitor())
    }

    pub fn is_monitor(&self) -> bool {
        self.name == "sentinel monitor"
    }
}

/// Reads a key as members write it.
impl From<&str> for Key {
    fn from(text: &str) -> Key {
        let (prefix, rest) = text.strip_prefix("sentinel ").map_or(("", text), |rest| ("sentinel ", rest));
        let (name, subject) = rest.split_once(' ').unwrap_or((rest, ""));
        Key { name: format!("{prefix}{}", name.to_lowercase()), subject: subject.into() }
    }
}

impl From<&Key> for Key {
    fn from(key: &Key) -> Key {
        key.clone()
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(format!("{} {}", self.name, self.subject).trim_end())
    }
}

/// Whether the directive of this name holds a secret.
pub fn is_secret(name: &str) -> bool {
    ["pass", "password", "auth", "secret"].iter().any(|end| name.to_ascii_lowercase().ends_with(end))
}
