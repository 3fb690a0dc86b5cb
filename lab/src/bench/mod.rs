//! Measurements that repeat: failover, resharding, a virtual address, watching many masters, speed, memory, pauses, saves,
//! TLS; each against peers in the same run.

pub mod archive;
pub mod bare_loop;
pub mod by_size;
mod child;
pub mod clients;
pub mod failover;
pub mod groups;
pub mod insync;
pub mod loadgen;
pub mod loss;
pub mod memory;
pub mod moving;
pub mod pauses;
pub mod peers;
pub mod procfs;
pub mod requests;
pub mod reshard;
pub mod restarts;
pub mod saves;
pub mod scale;
pub mod size;
pub mod speed;
pub mod standby;
pub mod sync;
pub mod table;
pub mod throughput;
pub mod tls;
pub mod turns;
pub mod undo;
pub mod watch;

use std::path::{Path, PathBuf};

use serde::Serialize;

use crate::error::{LabError, Result};

/// A Redis-compatible server to measure, with its name in the report.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Contestant {
    /// The server's name in the report.
    pub name: String,
    /// The server's program; takes Redis's command-line options.
    pub program: PathBuf,
}

impl std::str::FromStr for Contestant {
    type Err = String;

    fn from_str(text: &str) -> std::result::Result<Self, String> {
        match text.split_once('=') {
            Some((name, path)) if !name.is_empty() && Path::new(path).is_file() => {
                let program = std::path::absolute(path).map_err(|error| format!("{path}: {error}"))?;
                Ok(Contestant { name: name.into(), program })
            }
            Some((_, path)) => Err(format!("there is no program {path}")),
            None => Err("expected NAME=PATH, e.g. redis=/usr/bin/redis-server".into()),
        }
    }
}

/// The median; for an even number of values, the mean of the middle two.
pub fn median(values: impl IntoIterator<Item = f64>) -> Option<f64> {
    let mut sorted: Vec<f64> = values.into_iter().collect();
    sorted.sort_by(f64::total_cmp);
    let upper = *sorted.get(sorted.len() / 2)?;
    if sorted.len() % 2 == 1 { Some(upper) } else { Some((sorted[sorted.len() / 2 - 1] + upper) / 2.0) }
}

/// Writes results as JSON, for other programs to read.
pub fn write_json(path: &Path, results: &impl Serialize) -> Result<()> {
    let text = serde_json::to_string_pretty(results)
        .map_err(|error| LabError::Other(format!("cannot put the results into JSON: {error}")))?;
    std::fs::write(path, text + "\n").map_err(LabError::file("write", path))
}

/// The value that `percent` of sorted values do not exceed, by nearest rank.
pub fn percentile<T: Copy>(sorted: &[T], percent: f64) -> Option<T> {
    sorted.get(((sorted.len() as f64 * percent / 100.0).ceil() as usize).checked_sub(1)?).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn medians() {
        assert_eq!(median([]), None);
        assert_eq!(median([3.0, 1.0, 2.0]), Some(2.0));
        assert_eq!(median([4.0, 1.0, 2.0, 3.0]), Some(2.5));
    }

    #[test]
    fn a_contestant_needs_a_name_and_a_program() {
        assert_eq!("sh=/bin/sh".parse::<Contestant>().unwrap().name, "sh");
        assert!("/bin/sh".parse::<Contestant>().unwrap_err().contains("NAME=PATH"));
        assert!("x=/no/such".parse::<Contestant>().unwrap_err().contains("/no/such"));
    }
}
