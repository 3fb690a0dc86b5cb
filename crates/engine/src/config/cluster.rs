//! Validation of the directives of cluster mode: only names that `nodes.conf` and the bus can hold, and no second way
//! to get a role.

use redoubt_cluster::codec::{is_address_char, is_name_char};
use redoubt_wire::directives::{ConfigError, Directive};

use super::Config;
use super::codec::Text;
use super::row::{Codec, ValueError};

/// The kind of a text that this node announces to other nodes.
pub(super) enum Announced {
    Address,
    Hostname,
    Nodename,
}

impl Codec<String> for Announced {
    fn parse(&self, args: &[&[u8]]) -> Result<String, ValueError> {
        let text: String = Text.parse(args)?;
        let is_hostname_char = |byte: u8| byte.is_ascii_alphanumeric() || b"-.".contains(&byte);
        let wrong = match self {
            Announced::Address if text.len() > 45 || !text.bytes().all(is_address_char) => {
                "argument must be an IP address, or a host name of at most 45 characters"
            }
            Announced::Hostname if text.len() > 255 => "Hostnames must be less than 256 characters",
            Announced::Hostname if !text.bytes().all(is_hostname_char) => {
                "Hostnames may only contain alphanumeric characters, hyphens or dots"
            }
            Announced::Nodename if !text.bytes().all(is_name_char) => {
                "Announced human node name contained invalid character: use letters of any alphabet, digits and . - _ /"
            }
            _ => return Ok(text),
        };
        Err(wrong.into())
    }

    fn show(&self, value: &String) -> Vec<u8> {
        Text.show(value)
    }

    fn lines(&self, value: &String) -> Vec<Vec<u8>> {
        Text.lines(value)
    }
}

impl Config {
    /// Adapts the configuration to cluster mode: takes `cluster-databases` for `databases`, and refuses those of `directives` that would
    /// give the node a role.
    pub fn fit_to_cluster(&mut self, directives: &[Directive]) -> Result<(), ConfigError> {
        if !self.cluster_enabled {
            return Ok(());
        }
        self.databases = self.cluster_databases;
        let blame = |(name, is_set, mend): (&str, bool, &str)| {
            let names =
                |line: &&Directive| super::row(line.name.as_bytes()).is_some_and(|row| row.name == name);
            let line = directives.iter().rfind(names).filter(|_| is_set)?;
            Some(line.error(format!("{name} directive not allowed in cluster mode: {mend}")))
        };
        let all = [
            ("replicaof", self.replicaof.is_some(), "use CLUSTER REPLICATE"),
            (
                "master-rejoin-guard",
                self.master_rejoin_guard == super::RejoinGuard::Yes,
                "remove it, since the cluster decides who is a master",
            ),
        ];
        ConfigError::of_all(all.into_iter().filter_map(blame).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fitted(line: &str) -> Result<Config, ConfigError> {
        let text = format!("cluster-enabled yes\n{line}");
        let directives = redoubt_wire::directives::parse_text(text.as_bytes(), "test.conf".as_ref())?;
        let mut config = Config::load(&directives)?.config;
        config.fit_to_cluster(&directives).map(|()| config)
    }

    #[test]
    fn what_does_not_go_with_a_cluster_is_refused() {
        assert_eq!(fitted("databases 16").unwrap().databases, 1);
        assert_eq!(fitted("cluster-databases 4\ndatabases 16").unwrap().databases, 4);
        for (line, why) in [
            ("slaveof localhost 7000", "replicaof directive not allowed in cluster mode"),
            ("master-rejoin-guard yes", "not allowed in cluster mode"),
            ("cluster-announce-ip \"a b\"", "must be an IP address"),
            ("cluster-announce-hostname a,b", "Hostnames may only contain"),
            ("cluster-announce-human-nodename a=b", "invalid character"),
        ] {
            assert!(fitted(line).unwrap_err().to_string().contains(why), "{line}");
        }
    }
}
