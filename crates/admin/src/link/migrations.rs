//! The reader of CLUSTER GETSLOTMIGRATIONS.

use std::fmt;

use super::{Fields, Link, fields};
use crate::Result;

/// An entry of CLUSTER GETSLOTMIGRATIONS.
pub struct Job(Fields);

impl Job {
    pub fn get(&self, field: &str) -> &str {
        self.0.get(field).map_or("", String::as_str)
    }

    pub fn target(&self) -> &str {
        self.get("target_node")
    }

    /// Whether the node that lists the job is its source.
    pub fn is_export(&self) -> bool {
        self.get("operation") == "EXPORT"
    }

    pub fn has_ended(&self) -> bool {
        matches!(self.get("state"), "success" | "failed" | "cancelled")
    }

    pub fn has_sent_all_keys(&self) -> bool {
        self.get("state") == "snapshotting"
            && !self.get("keys_done").is_empty()
            && self.get("keys_done") == self.get("keys_total")
    }

    /// Whether the handover was interrupted, so that no node serves the slots.
    pub fn is_in_doubt(&self) -> bool {
        self.get("state") == "in-doubt"
    }

    /// Advice to the operator for a migration job that makes no progress.
    pub fn advice(&self) -> String {
        match self.get("state") {
            "in-doubt" | "failover-paused" | "failover-granted" => format!(
                "The handover waits for a master of each shard. Start the missing node, or send CLUSTER FAILOVER FORCE to its \
                 replica. With `min-sync-zones 2`, the target also needs a replica in another zone. If its shard is gone for good, send CLUSTER FORGET {} to the source.",
                self.target()
            ),
            _ => "CLUSTER CANCELSLOTMIGRATIONS there undoes it.".into(),
        }
    }

    /// The completed fraction of the migration job, from 0 to 1. Valkey does not report it.
    pub fn fraction(&self) -> f64 {
        let number = |field| self.get(field).parse().unwrap_or(0.0f64);
        (number("keys_done") / number("keys_total").max(1.0)).min(1.0)
    }

    /// A value that changes while the job makes progress. Valkey reports only signs of life.
    pub fn progress(&self) -> String {
        match self.get("bytes_done") {
            "" => format!("last acknowledged at {}", self.get("last_ack_time")),
            bytes => format!("{bytes} bytes sent"),
        }
    }
}

impl fmt::Display for Job {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "slots {} to {:.8} ({})", self.get("slot_ranges"), self.target(), self.get("state"))
    }
}

/// The node's migration jobs, or `None` if it refuses to list them.
pub fn list(link: &Link) -> Result<Option<Vec<Job>>> {
    let reply = link.try_call("CLUSTER GETSLOTMIGRATIONS")?;
    Ok(reply.as_slice().map(|entries| entries.iter().map(fields).map(Job).collect()))
}

/// The running jobs that move slots away from the node.
pub fn running(link: &Link) -> Result<Vec<Job>> {
    Ok(list(link)?.into_iter().flatten().filter(|job| job.is_export() && !job.has_ended()).collect())
}

/// One message for each job that the node itself knows to be in doubt.
pub fn in_doubt(link: &Link) -> Result<Vec<String>> {
    Ok(list(link)?.into_iter().flatten().filter(Job::is_in_doubt).map(|job| refusal(link, &job)).collect())
}

pub fn refusal(link: &Link, job: &Job) -> String {
    format!("Node {} does not serve the {job}. {}", link.address, job.advice())
}
