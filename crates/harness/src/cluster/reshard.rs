//! Moving slots between two masters, in both ways that operators have.

use std::collections::HashMap;
use std::process::Stdio;
use std::time::Duration;

use redis::FromRedisValue;
use serde::Serialize;

use super::{Cluster, Topology};
use crate::error::{LabError, Result};
use crate::{tls, wait};

/// The timeout for a reshard. Millions of keys take minutes when they move one by one.
const LIMIT: Duration = Duration::from_secs(900);

/// How slots move.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Way {
    /// CLUSTER MIGRATESLOTS, which Redoubt and Valkey 9 have.
    Atomic,
    /// `redis-cli --cluster reshard` with its defaults.
    KeyByKey,
}

impl Cluster {
    /// Moves the lowest `count` slots of one master to another, and returns when the source has given them up.
    pub async fn reshard(&self, from: usize, to: usize, count: usize, way: Way) -> Result<()> {
        match way {
            Way::Atomic => self.migrate_slots(from, to, count).await,
            Way::KeyByKey => self.run_redis_cli(from, to, count).await,
        }
    }

    async fn migrate_slots(&self, from: usize, to: usize, count: usize) -> Result<()> {
        let source = &self.nodes[from];
        let owned = Topology::of(source).await?.at(source.addr()).map(|own| own.slots.clone());
        let slots: Vec<u16> = owned.into_iter().flatten().flatten().take(count).collect();
        let ranges =
            slots.chunk_by(|a, b| a + 1 == *b).map(|run| format!("{} {} ", run[0], run[run.len() - 1]));
        let request = format!(
            "CLUSTER MIGRATESLOTS SLOTSRANGE {}NODE {}",
            ranges.collect::<String>(),
            self.id(to).await?
        );
        let () = source.ask(&request.split(' ').collect::<Vec<_>>()).await?;
        // The probe's outer error means keep waiting; its inner error is final.
        wait::until("the migration has ended", LIMIT, async || {
            let jobs: Vec<HashMap<String, redis::Value>> =
                match source.ask(&["CLUSTER", "GETSLOTMIGRATIONS"]).await {
                    Ok(jobs) => jobs,
                    Err(error) => return Ok(Err(error)),
                };
            let newest = |field| String::from_redis_value_ref(jobs.first()?.get(field)?).ok();
            match newest("state").as_deref() {
                Some("success") => Ok(Ok(())),
                Some("failed" | "cancelled") | None => {
                    let why = newest("message").unwrap_or_default();
                    Ok(Err(LabError::Other(format!("the migration from {} failed: {why}", source.name()))))
                }
                Some(state) => Err(state.to_string()),
            }
        })
        .await?
    }

    async fn run_redis_cli(&self, from: usize, to: usize, count: usize) -> Result<()> {
        // redis-cli prints a dot for each key, so log to a file: a pipe would wake the lab for every dot.
        let path = self.scratch.path().join("redis-cli.log");
        let log = std::fs::File::create(&path).map_err(LabError::file("create", &path))?;
        let mut child = tokio::process::Command::new("redis-cli")
            .args(tls::flags())
            .args(["--cluster", "reshard", &self.nodes[from].addr().to_string(), "--cluster-yes"])
            .args(["--cluster-from", &self.id(from).await?, "--cluster-to", &self.id(to).await?])
            .args(["--cluster-slots", &count.to_string()])
            .stdin(Stdio::null())
            .stderr(log.try_clone().map_err(LabError::file("duplicate the handle of", &path))?)
            .stdout(log)
            .kill_on_drop(true)
            .spawn()
            .map_err(LabError::io("cannot run redis-cli (`apt-get install redis-tools`)"))?;
        if wait::until("redis-cli ends", LIMIT, async || child.wait().await).await?.success() {
            return Ok(());
        }
        let said = std::fs::read_to_string(&path).unwrap_or_default();
        let lines: Vec<&str> = said.lines().collect();
        let tail = lines[lines.len().saturating_sub(5)..].join("\n");
        Err(LabError::Other(format!("redis-cli --cluster reshard failed:\n{tail}")))
    }
}
