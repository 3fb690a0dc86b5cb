//! A deployment that a benchmark loads.

use std::net::SocketAddr;
use std::time::Instant;

use redoubt_harness::cluster::LIMIT;
use redoubt_harness::compare::System;
use redoubt_harness::compare::round::Order;
use redoubt_harness::compare::scenario::Scenario;
use redoubt_harness::compare::stage::Stage;
use redoubt_harness::error::{LabError, Result};
use redoubt_harness::loadgen::aside;
use redoubt_harness::scratch::Scratch;
use redoubt_harness::server::Server;
use redoubt_wire::slots::{SLOT_COUNT, key_slot};

/// A deployment to load, with the folder that has to outlive it.
pub(super) struct Loaded {
    pub stage: Stage,
    pub order: Order,
    pub scratch: Scratch,
}

impl Loaded {
    pub async fn start(scenario: Scenario, system: &System, keep: bool) -> Result<Loaded> {
        let (scratch, mode) = (Scratch::new(keep)?, scenario.modes[0]);
        if keep {
            eprintln!("files and logs stay in {}", scratch.path().display());
        }
        Loaded::start_in(Order::here(scenario, system.clone(), mode), scratch).await
    }

    pub async fn start_in(order: Order, scratch: Scratch) -> Result<Loaded> {
        let stage = Stage::start(&order, scratch.path()).await?;
        Ok(Loaded { stage, order, scratch })
    }

    /// The master of the keys with the tag `{k}`.
    pub fn loaded_master(&self) -> &Server {
        let shard = usize::from(key_slot(b"k")) * self.stage.masters.len() / usize::from(SLOT_COUNT);
        &self.stage.nodes()[self.stage.masters[shard]]
    }

    /// Runs `load` against that master, once its in-sync set is full. Fails if a replica has left the set meanwhile.
    pub async fn measure<T: Send + 'static>(
        &mut self,
        load: impl FnOnce(SocketAddr) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        if self.order.system.is_ours() {
            self.stage.whole(LIMIT).await?;
        }
        let master = self.loaded_master();
        let members = async || Ok::<_, LabError>(master.info("replication").await?.remove("insync_replicas"));
        let (addr, before) = (master.addr(), members().await?);
        let seen = aside(move || load(addr)).await?;
        if members().await? < before {
            return Err(LabError::Other("a replica left the in-sync set under the load, so the figures would flatter it: raise --down-after-ms".into()));
        }
        Ok(seen)
    }

    pub fn master(&self) -> &Server {
        &self.stage.nodes()[self.stage.masters[0]]
    }

    pub fn replica(&mut self) -> &mut Server {
        let seat = usize::from(self.stage.masters[0] == 0);
        self.stage.servers_mut().nth(seat).expect("a master has a replica").1
    }

    /// The milliseconds from the start of a replica's process until it has loaded its files.
    pub async fn restart(&mut self, keys: u64) -> Result<f64> {
        let replica = self.replica();
        replica.terminate().await?;
        let start = Instant::now();
        replica.revive().await?;
        let time = start.elapsed();
        self.stage.rest().await?;
        match self.replica().ask::<u64>(&["DBSIZE"]).await? {
            found if found >= keys => Ok(time.as_secs_f64() * 1e3),
            found => Err(LabError::Other(format!("{} has {found} of {keys} keys", self.replica().name()))),
        }
    }

    /// Runs a verb of `redoubtctl` that has to succeed, and returns its output.
    pub async fn ctl(&self, words: &[&str]) -> Result<String> {
        let output = self.stage.ctl(&self.order.system, words).await?;
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).into());
        }
        let said = String::from_utf8_lossy(&output.stderr);
        Err(LabError::Other(format!("`redoubtctl {}` has failed:\n{}", words[0], said.trim())))
    }
}
