//! The history of a load: every request with its times and its outcome, and what each key held in the end.
//!
//! A write appends a number of its own to a key; a read returns the key's last number. The final content of a key
//! therefore shows every write that was kept, and their order. [`check()`] needs no search for that order.

mod check;
mod file;
mod periods;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashSet};
use std::net::SocketAddr;

pub use check::{Anomaly, Findings, check};
pub use periods::{Gap, Period, covered_ms, gaps, longest_pause_ms};
use serde::{Deserialize, Serialize};

/// The history of a whole run.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct History {
    /// The requests, in any order.
    pub requests: Vec<Request>,
    /// For each key, the numbers that it held in the end.
    pub finals: BTreeMap<u32, Vec<u64>>,
}

/// One request. Times count from the start of the load.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Request {
    /// The client that sent the request.
    pub client: usize,
    /// The request's operation.
    pub op: Op,
    /// The number of the request's key.
    pub key: u32,
    /// The key range; in a cluster, the shard.
    pub range: usize,
    /// The number that the request appended or read; 0 for a read of an empty key.
    pub value: u64,
    /// The time at which the load's rate made the request due.
    pub due_us: u64,
    /// The time at which the client began to send the request.
    pub sent_us: u64,
    /// When the answer came, or the client gave up.
    pub done_us: u64,
    /// The request's outcome.
    pub outcome: Outcome,
    /// The node that was asked last.
    pub node: SocketAddr,
    /// Whether another node had answered MOVED or ASK.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub redirected: bool,
    /// The error, if the request did not succeed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// A request's operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Op {
    /// Append a number to the key.
    Write,
    /// Return the key's last number.
    Read,
}

/// The outcome of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    /// The request was executed and answered.
    Ok,
    /// The request was not executed: the node refused it, or there was no connection.
    Failed,
    /// The request was sent and not answered, or answered with UNCOMMITTED. It may take effect at any later time, or
    /// never.
    Unknown,
}

impl History {
    /// The key and the number of each write that is there in the end.
    pub fn kept(&self) -> HashSet<(u32, u64)> {
        self.finals.iter().flat_map(|(key, values)| values.iter().map(|value| (*key, *value))).collect()
    }
}

impl Request {
    /// Whether the request is a write that succeeded.
    pub fn is_acknowledged(&self) -> bool {
        self.op == Op::Write && self.outcome == Outcome::Ok
    }

    /// The latency, counted from when the request was due, so that a stalled client hides nothing.
    pub fn latency_ms(&self) -> f64 {
        ms(self.done_us - self.due_us)
    }
}

/// Converts microseconds to milliseconds.
pub fn ms(us: u64) -> f64 {
    us as f64 / 1_000.0
}
