//! A recorded workload in a comparison: whether this machine can hold it, its data, and its figures in a round.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rand::SeedableRng;
use rand::rngs::SmallRng;
use redoubt_wire::slots::key_slot;
use redoubt_workload::fitness;
use redoubt_workload::observer::Examples;
use redoubt_workload::recording::Recording;
use redoubt_workload::stand_in::StandIn;
use serde::{Deserialize, Serialize};

use super::disks::files_under;
use super::filling::Filler;
use super::results::{Replayed, WorkloadText};
use super::round::Order;
use super::scenario::Scenario;
use super::stage::Stage;
use crate::error::{LabError, Result};
use crate::procfs::resident_bytes;
use crate::traffic::Replay;

/// The share of the machine's memory that the copies of the data may take.
const MEMORY_PERCENT: f64 = 60.0;
/// The rates that the lab can keep, and at which a round has some requests.
const MOST_PER_SECOND: f64 = 1e6;
const LEAST_PER_SECOND: f64 = 0.01;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// A recording that was checked, and the share of it that is replayed.
#[derive(Debug, Serialize, Deserialize)]
pub struct Workload {
    recording: Recording,
    percent: f64,
    /// About the memory of one copy of the data.
    pub(super) memory_bytes: u64,
    pub text: WorkloadText,
}

impl Workload {
    /// The replay of `percent` of the keys and the rate of the recording that is called `name`.
    pub fn new(name: &str, recording: Recording, percent: f64) -> Result<Workload> {
        let stand_in = StandIn::new(recording.clone(), percent, 1);
        let (findings, per_second) =
            (fitness::findings(&recording, &Examples::default()), stand_in.per_second());
        if recording.sample.is_empty() {
            let answer = fitness::answer(&findings);
            return Err(LabError::Other(format!("{name} has no request that the lab can replay. {answer}")));
        }
        if !(LEAST_PER_SECOND..=MOST_PER_SECOND).contains(&per_second) {
            return Err(LabError::Other(format!(
                "{name} gives {per_second:.3} requests a second, and the lab sends {LEAST_PER_SECOND} to {MOST_PER_SECOND}: \
                 change --scale"
            )));
        }
        let mut description = format!(
            "{name}, from {} with {:.1} MiB of data: {per_second:.digits$} requests a second on {} keys",
            recording.source,
            recording.data.memory_bytes as f64 / f64::from(1 << 20),
            stand_in.key_count(),
            digits = if per_second < 10.0 { 2 } else { 0 }
        );
        if percent != 100.0 {
            description += &format!(", at {percent}% of the recorded size");
        }
        if let left @ 1.. = recording.requests - recording.replayable {
            let share = fitness::in_words(100.0 * left as f64 / recording.requests as f64);
            description += &format!("; {share} of the recorded requests cannot be replayed");
        }
        let text =
            WorkloadText { description: description.replace(char::is_control, " "), per_second, findings };
        Ok(Workload { memory_bytes: stand_in.memory_bytes(), recording, percent, text })
    }

    /// Fails unless the scenario can replay the workload on this machine, in `jobs` rounds at a time.
    pub(super) fn check(&self, scenario: &Scenario, jobs: usize) -> Result<()> {
        let copies =
            scenario.modes.iter().map(|mode| scenario.size(*mode)).map(|(masters, nodes, _)| nodes / masters);
        let needed = self.memory_bytes as f64 * (copies.max().unwrap_or(1) * jobs) as f64;
        let room = super::machine().memory_bytes as f64 * MEMORY_PERCENT / 100.0;
        if needed <= room {
            return Ok(());
        }
        Err(LabError::Other(format!(
            "the copies of the workload's data need about {:.1} GB, and this machine has room for {:.1}: pass --scale {:.2} \
             or less, or take a larger machine",
            needed / 1e9,
            room / 1e9,
            (self.percent * room / needed * 100.0).floor() / 100.0
        )))
    }

    /// Gives a deployment the data, and measures its memory and its peak. Returns the clients for the replay.
    pub(super) async fn prepare(&self, order: &Order, stage: &mut Stage) -> Result<(Replay, Replayed)> {
        let stand_in =
            Arc::new(StandIn::new(self.recording.clone(), self.percent, order.scenario.cluster.masters));
        println!("writing {} keys", stand_in.key_count());
        let data = stand_in.clone();
        stage.fill_with(move |master, slots| write(&data, master, slots)).await?;
        let memory_bytes =
            stage.servers().map(|(_, server)| resident_bytes(server.pid()?)).sum::<Result<_>>()?;
        let mut data_bytes = 0;
        for master in &stage.masters {
            let info = stage.nodes()[*master].info("memory").await?;
            data_bytes += info.get("used_memory_dataset").and_then(|bytes| bytes.parse().ok()).unwrap_or(0);
        }
        println!("measuring the workload's peak");
        let replay = stage.replay(order, stand_in)?;
        let peak_per_second = replay.peak_per_second().await;
        stage.rest().await?;
        Ok((replay, Replayed { memory_bytes, data_bytes, peak_per_second, ..Replayed::default() }))
    }
}

/// Removes the servers' data files from a round's folder. Otherwise each round would leave all copies on the disk.
pub(super) fn remove_data(folder: &Path) -> Result<()> {
    for file in files_under(folder)? {
        if file.extension().is_some_and(|ending| ending == "aof" || ending == "rdb") {
            std::fs::remove_file(&file).map_err(LabError::file("remove", &file))?;
        }
    }
    Ok(())
}

/// Writes those keys to a master that are in its `slots`, or all keys if it has none.
fn write(stand_in: &StandIn, master: SocketAddr, slots: &BTreeSet<u16>) -> Result<()> {
    let (mut filler, mut random, mut said) =
        (Filler::connect(master)?, SmallRng::seed_from_u64(0), Instant::now());
    for (done, key) in stand_in.keys().enumerate() {
        if slots.is_empty() || slots.contains(&key_slot(key.0.as_bytes())) {
            stand_in.fill(key, &mut random, |command| filler.push(&command))?;
        }
        if said.elapsed() > PROGRESS_INTERVAL {
            println!("{master} has {}% of its keys", done as u64 * 100 / stand_in.key_count());
            said = Instant::now();
        }
    }
    filler.flush()
}
