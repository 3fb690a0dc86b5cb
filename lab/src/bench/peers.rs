//! The servers that people would otherwise run, if this machine has them.

use super::Contestant;
use crate::binaries::find_in_path;

/// A hint on how to install the missing peers.
pub const HINT: &str = "`tests/peers` installs Valkey 9.1 and Redis 8.8 under target/peers; \
                        `apt-get install redis-server` brings Debian's Redis";

/// The installed peers: Debian's Redis, and the Valkey and Redis that `tests/peers` installs.
pub fn installed() -> Vec<Contestant> {
    let debian =
        find_in_path("redis-server").map(|program| Contestant { name: "redis-debian".into(), program });
    let own = std::env::current_exe().unwrap_or_default();
    let packaged = ["valkey-9.1", "redis-8.8"].into_iter().filter_map(|name| {
        // The lab's executable is in target/<profile>, a test's is one level deeper, and the peers are in target/peers.
        let mut places = own.ancestors().skip(2).take(2).map(|target| target.join("peers").join(name));
        Some(Contestant { name: name.into(), program: places.find(|program| program.is_file())? })
    });
    debian.into_iter().chain(packaged).collect()
}
