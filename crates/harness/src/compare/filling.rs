//! The keys that a deployment gets before its load begins.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::try_join_all;
use rand::distr::Alphanumeric;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use redoubt_wire::resp::value::encode_command;
use redoubt_wire::slots::key_slot;
use serde::{Deserialize, Serialize};

use super::checks::{HOUR_MS, within};
use super::scenario::Span;
use super::stage::Stage;
use crate::error::{LabError, Result};
use crate::loadgen::Sender;
use crate::loadgen::aside;
use crate::wait;

/// The longest wait for servers that copy, load or rewrite a dataset.
pub const LIMIT: Duration = Duration::from_secs(1_800);
/// A generous guess at the memory of a key apart from its value.
const KEY_BYTES: u64 = 100;
const BATCH_BYTES: usize = 64 * 1024;
/// Values are random stretches of a text that is this much longer than they are, so that they do not compress.
const SPARE_TEXT: usize = 1 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case", expecting = "keys such as `keys:`")]
pub struct Dataset {
    pub keys: u64,
    pub value_bytes: Span,
    pub expire_ms: Option<Span>,
}

impl Default for Dataset {
    fn default() -> Dataset {
        Dataset { keys: 0, value_bytes: Span::Exactly(100), expire_ms: None }
    }
}

impl Dataset {
    /// About the memory of one copy.
    pub fn bytes(self) -> u64 {
        self.keys.saturating_mul(KEY_BYTES + self.value_bytes.ends().1)
    }

    pub(super) fn check(self) -> Result<(), String> {
        if self.keys == 0 && self != Dataset::default() {
            return Err("dataset: add `keys`, the number of keys to write".into());
        }
        self.value_bytes.check("dataset.value-bytes", 1, 1 << 20)?;
        self.expire_ms.iter().try_for_each(|span| span.check("dataset.expire-ms", 1, 1_000 * HOUR_MS))?;
        within("the GB of the dataset (dataset.keys, dataset.value-bytes)", self.bytes() >> 30, 0, 100)
    }

    /// Writes those keys to a master that are in its `slots`, or all keys if it has none.
    fn write(self, master: SocketAddr, slots: &BTreeSet<u16>) -> Result<()> {
        let mut random = SmallRng::seed_from_u64(self.keys);
        let (shortest, longest) = self.value_bytes.ends();
        let text =
            Vec::from_iter((&mut random).sample_iter(Alphanumeric).take(SPARE_TEXT + longest as usize));
        let mut filler = Filler::connect(master)?;
        for key in (0..self.keys).map(|number| format!("data:{number}")) {
            if !slots.is_empty() && !slots.contains(&key_slot(key.as_bytes())) {
                continue;
            }
            let value = &text[random.random_range(0..SPARE_TEXT)..];
            let value = &value[..random.random_range(shortest..=longest) as usize];
            match self.expire_ms.map(Span::ends) {
                Some((least, most)) => {
                    let ms = random.random_range(least..=most).to_string();
                    filler.push(&[b"SET", key.as_bytes(), value, b"PX", ms.as_bytes()])?;
                }
                None => filler.push(&[b"SET", key.as_bytes(), value])?,
            }
        }
        filler.flush()
    }
}

/// Sends commands to one master in batches. Any error reply fails it.
pub(super) struct Filler {
    sender: Sender,
    batch: Vec<u8>,
    count: u64,
}

impl Filler {
    pub fn connect(master: SocketAddr) -> Result<Filler> {
        Ok(Filler { sender: Sender::connect(master)?, batch: Vec::new(), count: 0 })
    }

    pub fn push(&mut self, command: &[impl AsRef<[u8]>]) -> Result<()> {
        encode_command(&mut self.batch, command);
        self.count += 1;
        if self.batch.len() >= BATCH_BYTES { self.flush() } else { Ok(()) }
    }

    pub fn flush(&mut self) -> Result<()> {
        self.sender.send(&std::mem::take(&mut self.batch), std::mem::take(&mut self.count))
    }
}

impl Stage {
    /// Writes a dataset, and waits until the deployment is at rest.
    pub(super) async fn fill(&mut self, dataset: Dataset) -> Result<()> {
        self.fill_with(move |master, slots| dataset.write(master, slots)).await
    }

    /// Like `fill`, with a function that writes the keys of one master's slots. Each master gets a thread.
    pub(super) async fn fill_with(
        &mut self,
        write: impl Fn(SocketAddr, &BTreeSet<u16>) -> Result<()> + Clone + Send + 'static,
    ) -> Result<()> {
        let shards = self.master_addrs().into_iter().zip(self.slots().await);
        let writers = shards.map(|(master, slots)| {
            let write = write.clone();
            aside(move || write(master, &slots))
        });
        try_join_all(writers).await?;
        self.rest().await
    }

    /// Waits until all replicas have caught up, and no node writes a snapshot. The Sentinels are not asked, since
    /// Valkey's take a backup's connection for a replica, and keep it in their lists.
    pub async fn rest(&mut self) -> Result<()> {
        wait::calmly_until("all replicas follow", LIMIT, async || {
            let infos = self.look(&[]).await;
            let lacking = (0..self.masters.len()).find(|shard| !self.is_redundant(*shard, &infos));
            lacking.map_or(Ok(()), |shard| Err(format!("those of shard {} do not", shard + 1)))
        })
        .await?;
        for (seat, node) in self.nodes().iter().enumerate() {
            let master = self.masters[seat % self.masters.len()];
            if seat != master {
                node.catches_up(&self.nodes()[master], LIMIT).await?;
            }
        }
        wait::calmly_until("no node writes a snapshot", LIMIT, async || {
            for node in self.nodes() {
                if node.is_saving().await? {
                    return Err(LabError::Other(format!("{} does", node.name())));
                }
            }
            Ok(())
        })
        .await
    }
}
