//! Tests of `maxmemory` with the real allocator.

use crate::server::Program::Ours;
use crate::server::Server;

#[test]
fn a_snapshot_that_stands_still_does_not_have_the_dataset_evicted() {
    let config =
        ["--maxmemory-policy", "allkeys-lru", "--rdbcompression", "no", "--rdb-key-save-delay", "100000000"];
    let (mut server, value) = (Server::start(Ours, &config, None), [b'v'; 5000]);
    server.run("DEBUG POPULATE 2000 old 5000", &[]);
    let info = String::from_utf8(server.bytes("INFO memory", &[])).expect("text");
    let used = info.lines().find_map(|line| line.strip_prefix("used_memory:")).expect("a field of INFO");
    server.run(&format!("CONFIG SET maxmemory {used}"), &[]);
    server.run("BGSAVE", &[]);
    (0..300).for_each(|n| drop(server.run(&format!("SET new:{n}"), &[&value])));
    let keys = server.run("DBSIZE", &[]).as_integer().expect("a number");
    assert!((1800..2300).contains(&keys), "{keys} keys are left");
}
