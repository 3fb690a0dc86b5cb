//! What clients did and saw: every request with its times and its outcome, and what each key held in the end.
//!
//! A write appends a number of its own to a key; a read returns the key's last number. The final content of a key
//! therefore shows every write that was kept, and their order. [`check()`] needs no search for that order.

mod check;
mod file;
mod periods;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::SocketAddr;

pub use check::{Anomaly, Findings, check};
pub use periods::{Gap, Period, covered_ms, gap_before, gaps, longest_pause_ms};
use serde::{Deserialize, Serialize};

/// A whole run.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct History {
    /// The requests, in any order.
    pub requests: Vec<Request>,
    /// By key, the numbers that it held in the end.
    pub finals: BTreeMap<u32, Vec<u64>>,
}

/// One request. Times count from the start of the load.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Request {
    /// The client that sent it.
    pub client: usize,
    /// What it asked for.
    pub op: Op,
    /// The number of its key.
    pub key: u32,
    /// The key range; in a cluster, the shard.
    pub range: usize,
    /// The number that it appended or read; 0 for a read of an empty key.
    pub value: u64,
    /// When the load's rate called for it.
    pub due_us: u64,
    /// When the client began with it.
    pub sent_us: u64,
    /// When the answer came, or the client gave up.
    pub done_us: u64,
    /// What became of it.
    pub outcome: Outcome,
    /// The node that was asked last.
    pub node: SocketAddr,
    /// Whether another node had answered MOVED or ASK.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub redirected: bool,
    /// Why it did not succeed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// What a request asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Op {
    /// Append a number.
    Write,
    /// Return the last number.
    Read,
}

/// What became of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    /// It was executed and answered.
    Ok,
    /// It was not executed: the node refused it, or there was no connection.
    Failed,
    /// It was sent and not answered, or answered with UNCOMMITTED. It may take effect at any later time, or never.
    Unknown,
}

impl Request {
    /// Whether it is a write that succeeded.
    pub fn is_acknowledged(&self) -> bool {
        self.op == Op::Write && self.outcome == Outcome::Ok
    }

    /// From when it was due, so that a stalled client hides nothing.
    pub fn latency_ms(&self) -> f64 {
        ms(self.done_us - self.due_us)
    }
}

/// Microseconds as milliseconds.
pub fn ms(us: u64) -> f64 {
    us as f64 / 1_000.0
}
