//! The servers that people would otherwise run, if this machine has them.

use std::path::{Path, PathBuf};

use crate::binaries::{find_in_path, own_dir};

/// A hint on how to install the missing peers.
pub const HINT: &str = "`tests/peers` installs Valkey 9.1 and Redis 8.8 under target/peers; \
                        `apt-get install redis-server` brings Debian's Redis";

/// A Redis-compatible server to measure, with its name in the report.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Contestant {
    /// The server's name in the report.
    pub name: String,
    /// The server's program; takes Redis's command-line options.
    pub program: PathBuf,
}

impl std::str::FromStr for Contestant {
    type Err = String;

    fn from_str(text: &str) -> std::result::Result<Self, String> {
        match text.split_once('=') {
            Some((name, path)) if !name.is_empty() && Path::new(path).is_file() => {
                let program = std::path::absolute(path).map_err(|error| format!("{path}: {error}"))?;
                Ok(Contestant { name: name.into(), program })
            }
            Some((_, path)) => Err(format!("there is no program {path}")),
            None => Err("expected NAME=PATH, e.g. redis=/usr/bin/redis-server".into()),
        }
    }
}

/// The installed peers: Debian's Redis, and the Valkey and Redis that `tests/peers` installs.
pub fn installed() -> Vec<Contestant> {
    let debian =
        find_in_path("redis-server").map(|program| Contestant { name: "redis-debian".into(), program });
    let peers = own_dir().unwrap_or_default().with_file_name("peers");
    let packaged = ["valkey-9.1", "redis-8.8"].into_iter().filter_map(|name| {
        let program = peers.join(name);
        program.is_file().then(|| Contestant { name: name.into(), program })
    });
    debian.into_iter().chain(packaged).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_contestant_needs_a_name_and_a_program() {
        assert_eq!("sh=/bin/sh".parse::<Contestant>().unwrap().name, "sh");
        assert!("/bin/sh".parse::<Contestant>().unwrap_err().contains("NAME=PATH"));
        assert!("x=/no/such".parse::<Contestant>().unwrap_err().contains("/no/such"));
    }
}
