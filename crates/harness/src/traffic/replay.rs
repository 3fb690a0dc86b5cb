//! A recorded workload beside the load. The load's history still measures outages and losses, since it is checked.
//!
//! Requests fall due at the recorded rate, and are never repeated. The replay has threads and connections of its own.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use redoubt_wire::slots::{SLOT_COUNT, key_slot};
use redoubt_workload::stand_in::StandIn;
use serde::{Deserialize, Serialize};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::Semaphore;

use super::client::{CROSS_SLOT, Client, is_about_request};
use super::directory::Directory;
use super::{Group, Kind, Traffic};
use crate::client::LONG_TIMEOUT;
use crate::error::{LabError, Result};
use crate::loadgen::aside;

const CLIENTS: usize = 4;
/// The most requests under way. A request that falls due beyond that counts as failed.
const WINDOW: u32 = 20_000;
/// The peak is what this many requests at a time achieve in [`PEAK_TIME`].
const PEAK_REQUESTS: usize = 64;
const PEAK_TIME: Duration = Duration::from_secs(2);
/// The interval at which clients ask for the masters while requests fail.
const ASK_INTERVAL: Duration = Duration::from_millis(10);
/// The longest time for which the pace does not look whether the load has ended.
const LONGEST_SLEEP: Duration = Duration::from_millis(100);

/// The outcomes of the requests of a replay.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct ReplayCounts {
    pub seconds: f64,
    /// The requests that a master executed.
    pub served: u64,
    /// Those among them that got an error, such as WRONGTYPE, since the data only stand in for the real ones.
    pub mismatched: u64,
    /// The requests that a cluster refused, since their keys lie in several slots.
    pub refused: u64,
    /// The requests that got no answer, or one that says that the deployment cannot serve now.
    pub failed: u64,
    /// Latencies of served requests, from when they were due.
    pub median_ms: Option<f64>,
    pub p99_ms: Option<f64>,
}

/// The clients that replay a workload.
#[derive(Debug)]
pub struct Replay {
    stand_in: Arc<StandIn>,
    directory: Arc<Directory>,
    seed: u64,
    runtime: Option<Runtime>,
}

/// One stretch of a replay.
struct Run {
    stand_in: Arc<StandIn>,
    seed: u64,
    clients: Vec<Client>,
    tally: Mutex<Tally>,
}

#[derive(Default)]
struct Tally {
    counts: ReplayCounts,
    /// How many requests had each latency, in microseconds with three significant digits.
    latencies: BTreeMap<u64, u64>,
}

impl Replay {
    /// Clients that find the masters as those of `group` do. They send nothing yet.
    pub fn new(
        stand_in: Arc<StandIn>,
        group: &Group<'_>,
        guides: &[SocketAddr],
        seed: u64,
    ) -> Result<Replay> {
        let threads =
            std::thread::available_parallelism().map_or(1, |cores| (cores.get() / 2).clamp(1, CLIENTS));
        let runtime = Builder::new_multi_thread().worker_threads(threads).enable_all().build();
        let runtime = runtime.map_err(LabError::io("cannot start the replay's threads"))?;
        let directory = Directory::new(group.kind, &group.masters);
        directory.set_guides(guides);
        if matches!(group.kind, Kind::Sentinel | Kind::Cluster) {
            runtime.spawn(directory.clone().follow(ASK_INTERVAL));
        }
        Ok(Replay { stand_in, directory, seed, runtime: Some(runtime) })
    }

    fn runtime(&self) -> &Runtime {
        self.runtime.as_ref().expect("only the drop takes the runtime")
    }

    fn run(&self, timeout: Duration) -> Arc<Run> {
        let clients = (0..CLIENTS).map(|_| Client::new(&self.directory, timeout)).collect();
        Arc::new(Run { stand_in: self.stand_in.clone(), seed: self.seed, clients, tally: Mutex::default() })
    }

    /// The requests that are served in a second when clients send as fast as they are answered.
    pub async fn peak_per_second(&self) -> f64 {
        let (run, next, start) = (self.run(LONG_TIMEOUT), Arc::new(AtomicU64::new(0)), Instant::now());
        let senders = (0..PEAK_REQUESTS).map(|_| {
            let (run, next) = (run.clone(), next.clone());
            self.runtime().spawn(async move {
                while start.elapsed() < PEAK_TIME {
                    run.send(next.fetch_add(1, Ordering::Relaxed), Instant::now()).await;
                }
            })
        });
        join_all(senders).await;
        run.tally.lock().counts.served as f64 / start.elapsed().as_secs_f64()
    }

    /// Sends requests at the recorded rate until `traffic` stops, and waits for those under way.
    pub async fn beside(&self, traffic: &Traffic) -> Result<ReplayCounts> {
        let (load, runtime) = (traffic.shared.clone(), self.runtime().handle().clone());
        let (run, window) = (self.run(load.profile.timeout), Arc::new(Semaphore::new(WINDOW as usize)));
        aside(move || {
            let (start, per_second, mut number) = (Instant::now(), run.stand_in.per_second(), 0);
            while !load.stopped.load(Ordering::SeqCst) {
                let early_secs = number as f64 / per_second - start.elapsed().as_secs_f64();
                if early_secs > 0.0 {
                    std::thread::sleep(Duration::from_secs_f64(early_secs.min(LONGEST_SLEEP.as_secs_f64())));
                    continue;
                }
                let due = start + Duration::from_secs_f64(number as f64 / per_second);
                match window.clone().try_acquire_owned() {
                    _ if load.idle.load(Ordering::SeqCst) => {}
                    Ok(place) => {
                        let run = run.clone();
                        runtime.spawn(async move {
                            run.send(number, due).await;
                            drop(place);
                        });
                    }
                    Err(_) => run.tally.lock().counts.failed += 1,
                }
                number += 1;
            }
            let seconds = start.elapsed().as_secs_f64();
            // Each request has a timeout, so this wait ends.
            drop(runtime.block_on(window.acquire_many(WINDOW)));
            let tally = run.tally.lock();
            Ok(ReplayCounts {
                seconds,
                median_ms: tally.latency_ms(50),
                p99_ms: tally.latency_ms(99),
                ..tally.counts
            })
        })
        .await
    }
}

impl Drop for Replay {
    fn drop(&mut self) {
        self.runtime.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

impl Run {
    async fn send(&self, number: u64, due: Instant) {
        let mut random = SmallRng::seed_from_u64(self.seed.rotate_left(32) ^ number);
        let (key, request) = self.stand_in.request(number, &mut random);
        let slot = key.map_or_else(|| random.random_range(0..SLOT_COUNT), |key| key_slot(key.as_bytes()));
        let mut commands = vec![redis::Cmd::new(); request.len()];
        for (command, words) in commands.iter_mut().zip(request) {
            words.iter().for_each(|word| _ = command.arg(&word[..]));
        }
        let answer = self.clients[number as usize % CLIENTS].send_all(slot, &commands).await;
        let mut tally = self.tally.lock();
        match &answer.result {
            Err((_, error)) if error == CROSS_SLOT => tally.counts.refused += 1,
            Err((_, error)) if !is_about_request(error) => tally.counts.failed += 1,
            result => {
                tally.counts.served += 1;
                tally.counts.mismatched += u64::from(result.is_err());
                let us = due.elapsed().as_micros() as u64;
                let unit = 10_u64.pow(us.max(100).ilog10() - 2);
                *tally.latencies.entry(us / unit * unit).or_default() += 1;
            }
        }
    }
}

impl Tally {
    /// The latency that `percent` of the served requests did not exceed.
    fn latency_ms(&self, percent: u64) -> Option<f64> {
        let mut left = (self.counts.served * percent).div_ceil(100);
        for (us, requests) in &self.latencies {
            if left <= *requests {
                return Some(*us as f64 / 1e3);
            }
            left -= requests;
        }
        None
    }
}
