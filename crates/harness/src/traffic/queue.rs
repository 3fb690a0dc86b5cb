//! A job queue beside the load: producers push numbered jobs, and workers pop them, as those of Sidekiq and Celery do.
//!
//! Each key range has a list and a producer, which keeps the list filled, so that workers also pop while a fault lasts.
//! Nobody repeats a command. A job is *lost* if its producer was told that it is stored, no worker got it, and it is not
//! in a list in the end. It is *repeated* if workers and lists have it more than once.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::try_join_all;
use parking_lot::Mutex;
use redoubt_wire::slots::key_slot;
use serde::{Deserialize, Serialize};
use tokio::task::JoinHandle;

use super::client::Client;
use super::directory::Directory;
use super::{Group, Kind, Traffic, number_in};
use crate::client::{LONG_TIMEOUT, cmd};
use crate::error::{LabError, Result};
use crate::wait;

/// The number of jobs that a producer keeps in its list.
const WAITING_JOBS: u64 = 200;
/// The pause after a command that failed, which is also the interval at which the queue's clients ask for the masters.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// How long a producer waits for an answer.
const PRODUCER_TIMEOUT: Duration = Duration::from_secs(3);

/// The keys under `queue` in a scenario's file.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case", expecting = "keys such as `workers:`")]
pub struct Workers {
    /// The number of workers, which are dealt out over the key ranges.
    pub workers: usize,
    /// How long a job takes.
    pub work_ms: u64,
    /// How long a worker waits for a connection, and for an answer.
    pub timeout_ms: u64,
}

impl Default for Workers {
    fn default() -> Workers {
        Workers { workers: 10, work_ms: 100, timeout_ms: 35_000 }
    }
}

/// The numbers of jobs that were acknowledged, done, lost and repeated.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct JobCounts {
    /// The jobs whose producers were told that they are stored.
    pub acknowledged: usize,
    /// The different jobs that workers got.
    pub done: usize,
    /// The acknowledged jobs that no worker got, and that no list holds in the end.
    pub lost: usize,
    /// The jobs that workers got again, or that a list still holds although a worker got them.
    pub repeated: usize,
}

/// A queue at work.
#[derive(Debug)]
pub struct Queue {
    shared: Arc<Shared>,
    lists: Vec<String>,
    tasks: Vec<JoinHandle<()>>,
}

#[derive(Debug, Default)]
struct Shared {
    stopped: AtomicBool,
    last_job: AtomicU64,
    acknowledged: Mutex<Vec<u64>>,
    received: Mutex<Vec<u64>>,
}

impl Queue {
    /// Starts producers and workers beside `traffic`. They find the masters as the clients of `group` do.
    pub fn start(traffic: &Traffic, group: &Group<'_>, guides: &[SocketAddr], workers: Workers) -> Queue {
        let (shared, runtime) = (Arc::<Shared>::default(), &traffic.runtimes[0]);
        let directory = Directory::new(group.kind, &group.masters);
        directory.set_guides(guides);
        if matches!(group.kind, Kind::Sentinel | Kind::Cluster) {
            runtime.spawn(directory.clone().follow(RETRY_PAUSE));
        }
        let list_in = |range| {
            let mut names = (0..).map(|number| traffic.shared.name(number) + ":jobs");
            names.find(|name| traffic.shared.range_of(key_slot(name.as_bytes())) == range)
        };
        let lists = Vec::from_iter((0..traffic.shared.ranges).filter_map(list_in));
        let (work, timeout) =
            (Duration::from_millis(workers.work_ms), Duration::from_millis(workers.timeout_ms));
        let mut tasks = Vec::new();
        for list in &lists {
            let client = Client::new(&directory, PRODUCER_TIMEOUT);
            tasks.push(runtime.spawn(shared.clone().produce(client, list.clone(), work)));
        }
        for list in lists.iter().cycle().take(workers.workers) {
            let client = Client::new(&directory, timeout);
            tasks.push(runtime.spawn(shared.clone().work(client, list.clone(), work)));
        }
        Queue { shared, lists, tasks }
    }

    /// Sends no more commands, and waits for the answers to those under way.
    pub async fn stop(&mut self) -> Result<()> {
        self.shared.stopped.store(true, Ordering::SeqCst);
        let ended = try_join_all(self.tasks.drain(..)).await;
        ended.map(drop).map_err(|error| LabError::Other(format!("a client of the queue has failed: {error}")))
    }

    /// Reads the jobs that are left on the masters of the key ranges, and counts.
    pub async fn count(&self, masters: &[SocketAddr]) -> Result<JobCounts> {
        let reader = Client::new(&Directory::new(Kind::Cluster, masters), LONG_TIMEOUT);
        let mut found = self.shared.received.lock().clone();
        let done = occurrences(&found).len();
        for list in &self.lists {
            let read = async || {
                let answer = reader.send(key_slot(list.as_bytes()), &cmd(&["LRANGE", list, "0", "-1"])).await;
                answer.result.map_err(|(_, error)| error)
            };
            let jobs = wait::calmly_until(&format!("{list} is read back"), LONG_TIMEOUT, read).await?;
            found.extend(jobs.split(|byte| *byte == b' ').filter(|word| !word.is_empty()).map(number_in));
        }
        Ok(JobCounts { done, ..check(&self.shared.acknowledged.lock(), &found) })
    }
}

impl Shared {
    async fn produce(self: Arc<Self>, client: Client, list: String, work: Duration) {
        let mut count = WAITING_JOBS;
        while !self.stopped.load(Ordering::SeqCst) {
            let first = self.last_job.fetch_add(count, Ordering::Relaxed) + 1;
            let (jobs, mut push) = (Vec::from_iter(first..first + count), cmd(&["LPUSH", &list]));
            match client.send(key_slot(list.as_bytes()), push.arg(&jobs)).await.result {
                Ok(length) => {
                    self.acknowledged.lock().extend(jobs);
                    count = WAITING_JOBS.saturating_sub(number_in(&length)).max(1);
                    tokio::time::sleep(work).await;
                }
                Err(_) => tokio::time::sleep(RETRY_PAUSE).await,
            }
        }
    }

    async fn work(self: Arc<Self>, client: Client, list: String, work: Duration) {
        let pop = cmd(&["BRPOP", &list, "1"]);
        while !self.stopped.load(Ordering::SeqCst) {
            match client.send(key_slot(list.as_bytes()), &pop).await.result {
                Ok(reply) => {
                    // The reply has the list's name before the job, or is empty after the timeout.
                    if let Some(job) = reply.split(|byte| *byte == b' ').nth(1) {
                        self.received.lock().push(number_in(job));
                        tokio::time::sleep(work).await;
                    }
                }
                Err(_) => tokio::time::sleep(RETRY_PAUSE).await,
            }
        }
    }
}

fn occurrences(jobs: &[u64]) -> BTreeMap<u64, usize> {
    let mut counts = BTreeMap::new();
    jobs.iter().for_each(|job| *counts.entry(*job).or_default() += 1);
    counts
}

/// Compares the acknowledged jobs with those that workers got or lists hold. A job in doubt may be found or not.
fn check(acknowledged: &[u64], found: &[u64]) -> JobCounts {
    let found = occurrences(found);
    JobCounts {
        acknowledged: acknowledged.len(),
        done: 0,
        lost: acknowledged.iter().filter(|job| !found.contains_key(job)).count(),
        repeated: found.values().filter(|count| **count > 1).count(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_is_lost_only_if_it_was_acknowledged_and_repeated_whether_or_not() {
        let counts = check(&[1, 2, 3, 5], &[1, 3, 3, 3, 4, 6, 6]);
        assert_eq!((counts.acknowledged, counts.lost, counts.repeated), (4, 2, 2));
    }
}
