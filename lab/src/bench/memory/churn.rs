//! `bench memory --churn`: the memory that stays resident after nine in ten keys are deleted, with `activedefrag` and
//! without, and how long the defragmentation holds a client up.

use std::time::{Duration, Instant};

use redoubt_harness::client::{self, LONG_TIMEOUT};
use redoubt_harness::error::{LabError, Result};
use redoubt_harness::loadgen::aside;
use redoubt_harness::loadgen::{self, Request};
use redoubt_harness::peers::Contestant;
use redoubt_harness::scratch::Scratch;
use redoubt_harness::server::{Server, ServerSpec};
use serde::Serialize;

use super::memory;
use crate::bench::speed::PLAIN_OPTIONS;
use crate::bench::table::{Table, figure};

/// Ten keys that come together, and so are neighbours in memory, and the nine of them that go.
const FILL: &str = "MSET 0:# $ 1:# $ 2:# $ 3:# $ 4:# $ 5:# $ 6:# $ 7:# $ 8:# $ 9:# $";
const DELETE: &str = "DEL 1:# 2:# 3:# 4:# 5:# 6:# 7:# 8:# 9:#";
const VALUE_SIZE: usize = 100;
/// The time for which the waste has to stand still, and the longest wait for that.
const QUIET: Duration = Duration::from_secs(3);
const LIMIT: Duration = Duration::from_secs(120);
/// The time in which jemalloc returns unused pages by itself, and a little more.
const DECAY: Duration = Duration::from_secs(12);

/// The memory of one server after the churn, in MiB.
#[derive(Debug, Clone, Serialize)]
pub struct Churned {
    /// The server's name.
    pub server: String,
    /// `used_memory` in the end.
    pub used_mib: f64,
    /// The resident memory before `activedefrag` is turned on.
    pub resident_mib: f64,
    /// The figures with `activedefrag`; `None` for a server that was built without it.
    pub defragmented: Option<Defragmented>,
}

/// The outcome of `activedefrag`.
#[derive(Debug, Clone, Serialize)]
pub struct Defragmented {
    /// The resident memory in the end, in MiB.
    pub resident_mib: f64,
    /// The time until the waste stopped falling, in seconds.
    pub seconds: f64,
    /// The longest time that a PING took meanwhile, in ms.
    pub longest_ping_ms: f64,
}

/// Measures the servers one after the other, each with `keys` keys before the churn.
pub async fn run(contestants: &[Contestant], keys: u64, keep: bool) -> Result<Vec<Churned>> {
    let scratch = Scratch::new(keep)?;
    let mut all = Vec::new();
    for contestant in contestants {
        eprintln!("{} ...", contestant.name);
        let server = ServerSpec::with_options(&contestant.name, &contestant.program, &PLAIN_OPTIONS)
            .start(&scratch)
            .await?;
        let addr = server.addr();
        for line in [FILL, DELETE] {
            aside(move || loadgen::fill(addr, Request { line, value_size: VALUE_SIZE }, keys.div_ceil(10)))
                .await?;
        }
        let resident_mib = settled_mib(&server).await?;
        let turn_on = ["CONFIG", "SET", "active-defrag-ignore-bytes", "1mb", "activedefrag", "yes"];
        let defragmented = match server.ask::<()>(&turn_on).await {
            Ok(()) => Some(defragment(&server).await?),
            Err(error) => {
                eprintln!("{} does not defragment: {error}", contestant.name);
                None
            }
        };
        let used_mib = mib(memory(&server).await?.0);
        all.push(Churned { server: contestant.name.clone(), used_mib, resident_mib, defragmented });
    }
    Ok(all)
}

fn mib(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}

/// The resident memory in MiB, once the allocator has returned what it can.
async fn settled_mib(server: &Server) -> Result<f64> {
    tokio::time::sleep(DECAY).await;
    Ok(mib(memory(server).await?.1))
}

/// Sends a PING each millisecond, until the allocator's waste has stopped falling.
async fn defragment(server: &Server) -> Result<Defragmented> {
    let failed = || LabError::redis(format!("PING to {}", server.name()));
    let mut connection = client::connect(server.addr(), LONG_TIMEOUT).await.map_err(failed())?;
    let (start, mut gained, mut least, mut longest) =
        (Instant::now(), Duration::ZERO, u64::MAX, Duration::ZERO);
    while start.elapsed() < LIMIT {
        for _ in 0..50 {
            let sent = Instant::now();
            client::cmd(&["PING"]).query_async::<()>(&mut connection).await.map_err(failed())?;
            longest = longest.max(sent.elapsed());
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        let info = server.info("memory").await?;
        let number = |field: &str| info.get(field).and_then(|text| text.parse::<u64>().ok()).unwrap_or(0);
        if number("allocator_frag_bytes") < least - least / 20 {
            (gained, least) = (start.elapsed(), number("allocator_frag_bytes"));
        } else if number("active_defrag_running") == 0 && start.elapsed() > gained + QUIET {
            break;
        }
    }
    let longest_ping_ms = longest.as_secs_f64() * 1_000.0;
    Ok(Defragmented {
        resident_mib: settled_mib(server).await?,
        seconds: gained.as_secs_f64(),
        longest_ping_ms,
    })
}

/// The table of memory after the churn, with a row for each server.
pub fn table(all: &[Churned]) -> Table {
    let mut table = Table::new(&[
        "server",
        "used MiB",
        "resident MiB",
        "with activedefrag",
        "after s",
        "longest PING ms",
    ]);
    for Churned { server, used_mib, resident_mib, defragmented } in all {
        let of = |value: fn(&Defragmented) -> f64| figure(defragmented.as_ref().map(value), 1);
        table.row(vec![
            server.clone(),
            figure(Some(*used_mib), 1),
            figure(Some(*resident_mib), 1),
            of(|outcome| outcome.resident_mib),
            of(|outcome| outcome.seconds),
            of(|outcome| outcome.longest_ping_ms),
        ]);
    }
    table
}
