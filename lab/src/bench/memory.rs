//! `bench memory`: what a key costs, by the server's own account and by the kernel's.

pub mod churn;

use redoubt_harness::error::{LabError, Result};
use redoubt_harness::loadgen::aside;
use redoubt_harness::loadgen::{self, Request};
use redoubt_harness::peers::Contestant;
use redoubt_harness::procfs;
use redoubt_harness::scratch::Scratch;
use redoubt_harness::server::{Server, ServerSpec};
use serde::{Deserialize, Serialize};

use super::speed::PLAIN_OPTIONS;
use super::table::{Table, figure};

/// A kind of data. Keys have 15 bytes, values and elements 16, the members of the large sorted set 20.
struct Data {
    name: &'static str,
    /// The request that adds one element; `@` is the element's position in its collection.
    line: &'static str,
    /// The number of elements in each counted item.
    elements: u64,
    /// The command that counts the items.
    counted_by: &'static [&'static str],
}

const fn keys(name: &'static str, line: &'static str, elements: u64) -> Data {
    Data { name, line, elements, counted_by: &["DBSIZE"] }
}

const DATA: [Data; 7] = [
    keys("string", "SET id:# $", 1),
    keys("hash of 10", "HSET id:# field@ $", 10),
    keys("list of 10", "RPUSH id:# $", 10),
    keys("set of 10", "SADD id:# el@:#", 10),
    keys("sorted set of 10", "ZADD id:# @ el@:#", 10),
    keys("stream of 10", "XADD id:# 1766000000@00-0 field $", 10),
    Data {
        name: "member of one sorted set",
        line: "ZADD large 0.% member::#",
        elements: 1,
        counted_by: &["ZCARD", "large"],
    },
];

/// The memory cost of a server's keys.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Cost {
    /// The server's name.
    pub server: String,
    /// The kind of data.
    pub data: String,
    /// The number of keys, or of members for the single sorted set.
    pub keys: u64,
    /// Growth of `used_memory` per key, in bytes.
    pub used_per_key: f64,
    /// Growth of the resident memory per key, in bytes.
    pub resident_per_key: f64,
}

/// For each program and kind of data, fills a new server with `elements` elements and prints a line on stderr.
pub async fn run(contestants: &[Contestant], elements: u64, keep: bool) -> Result<Vec<Cost>> {
    let scratch = Scratch::new(keep)?;
    let mut costs = Vec::new();
    for (data, contestant) in DATA.iter().flat_map(|data| contestants.iter().map(move |one| (data, one))) {
        eprintln!("{}: {} ...", contestant.name, data.name);
        let name = format!("{}-{}", contestant.name, data.name.replace(' ', "-"));
        let server =
            ServerSpec::with_options(&name, &contestant.program, &PLAIN_OPTIONS).start(&scratch).await?;
        let verb = data.line.split(' ').next().unwrap_or_default();
        if server.ask::<()>(&[verb]).await.is_err_and(|error| error.to_string().contains("unknown command")) {
            eprintln!("{} does not know {verb}: left out", contestant.name);
            continue;
        }
        let before = memory(&server).await?;
        let (addr, keys) = (server.addr(), elements.div_ceil(data.elements));
        for place in 0..data.elements {
            let line = data.line.replace('@', &place.to_string());
            aside(move || loadgen::fill(addr, Request { line: &line, value_size: 16 }, keys)).await?;
        }
        settle(&server, data.counted_by, keys).await?;
        let after = memory(&server).await?;
        let per_key = |before: u64, after: u64| after.saturating_sub(before) as f64 / keys as f64;
        costs.push(Cost {
            server: contestant.name.clone(),
            data: data.name.into(),
            keys,
            used_per_key: per_key(before.0, after.0),
            resident_per_key: per_key(before.1, after.1),
        });
    }
    Ok(costs)
}

/// Waits until the server has finished rehashing: `used_memory` does not change for a while.
async fn settle(server: &Server, counted_by: &[&str], keys: u64) -> Result<()> {
    const QUIET_PROBES: usize = 50;
    let mut last = 0;
    let mut quiet = 0;
    let what = format!("{} holds {keys} keys and its used_memory stands still", server.name());
    redoubt_harness::wait::until(&what, std::time::Duration::from_secs(60), async || {
        let size: u64 = server.ask(counted_by).await.map_err(|error| error.to_string())?;
        let (used, _) = memory(server).await.map_err(|error| error.to_string())?;
        // Tolerate small changes: each probe opens a connection, whose buffers count towards `used_memory`.
        quiet = if used.abs_diff(last) < 100_000 { quiet + 1 } else { 0 };
        last = used;
        if size == keys && quiet >= QUIET_PROBES { Ok(()) } else { Err(format!("{size} keys, {used} bytes")) }
    })
    .await
}

/// `used_memory` and the resident memory, in bytes.
pub(super) async fn memory(server: &Server) -> Result<(u64, u64)> {
    let fields = server.info("memory").await?;
    let used = fields.get("used_memory").and_then(|bytes| bytes.parse().ok()).ok_or_else(|| {
        LabError::Other(format!("INFO memory of {} has no number under used_memory", server.name()))
    })?;
    Ok((used, procfs::resident_bytes(server.pid()?)?))
}

/// The table of bytes per key. The last columns compare the first server with the best of the others.
pub fn table(costs: &[Cost]) -> Table {
    let mut table = Table::new(&[
        "data",
        "server",
        "keys",
        "used_memory/key",
        "resident/key",
        "used vs best peer",
        "resident vs best peer",
    ]);
    for costs in costs.chunk_by(|one, other| one.data == other.data) {
        let peers = || costs.iter().skip(1);
        let least_used = peers().map(|cost| cost.used_per_key).reduce(f64::min);
        let least_resident = peers().map(|cost| cost.resident_per_key).reduce(f64::min);
        for (index, cost) in costs.iter().enumerate() {
            let ratio =
                |own: f64, best: Option<f64>| figure(best.filter(|_| index == 0).map(|best| own / best), 2);
            table.row(vec![
                cost.data.clone(),
                cost.server.clone(),
                cost.keys.to_string(),
                figure(Some(cost.used_per_key), 1),
                figure(Some(cost.resident_per_key), 1),
                ratio(cost.used_per_key, least_used),
                ratio(cost.resident_per_key, least_resident),
            ]);
        }
    }
    table
}
