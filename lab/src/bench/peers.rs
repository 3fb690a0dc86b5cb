//! The servers that people would otherwise run, if this machine has them.

use super::Contestant;
use crate::binaries::{find_in_path, own_dir};

/// A hint on how to install the missing peers.
pub const HINT: &str = "`tests/peers` installs Valkey 9.1 and Redis 8.8 under target/peers; \
                        `apt-get install redis-server` brings Debian's Redis";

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
