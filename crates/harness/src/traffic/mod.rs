//! Load on a deployment of either mode, which leaves a [`History`].
//!
//! Requests fall due at a fixed rate, whether earlier ones were answered or not, as an application's users arrive.
//! One thread keeps the pace, since the runtime's timers are a millisecond coarse. Another runs each group of clients, so
//! that nothing the lab does meanwhile, such as starting a process, shows as latency.
//!
//! Writers with a [`Pace`] are the exception: each waits for its answer, so a slow machine only makes them write less.

mod client;
mod directory;
mod profile;
mod queue;
mod replay;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use client::Client;
use directory::Directory;
use futures_util::future::try_join_all;
use parking_lot::Mutex;
use profile::Draw;
pub use profile::{Distribution, Kind, Pace, Profile, VALUE_BYTES};
pub use queue::{JobCounts, Queue, Workers};
use redoubt_wire::slots::{SLOT_COUNT, key_slot};
pub use replay::{Replay, ReplayCounts};
use tokio::runtime::{Builder, Handle, Runtime};

use crate::client::LONG_TIMEOUT;
use crate::cluster::{Cluster, LIMIT};
use crate::deployment::Deployment;
use crate::error::{LabError, Result};
use crate::history::{History, Op, Outcome, Request};
use crate::netns::Host;
use crate::subscription::Subscription;
use crate::wait;

const READ_BACK_BATCH: usize = 200;
/// In a closed loop, the pause after a request that failed.
const RETRY_PAUSE: Duration = Duration::from_millis(1);

/// A group of clients of one kind on one host. They share what they know of the masters.
#[derive(Debug)]
pub struct Group<'a> {
    /// The way in which the group's clients find a master.
    pub kind: Kind,
    /// The number of clients.
    pub clients: usize,
    /// The clients' initial masters: an address for each key range.
    pub masters: Vec<SocketAddr>,
    /// The clients' host, if it is not the lab's.
    pub host: Option<&'a Host>,
}

/// A running load.
#[derive(Debug)]
pub struct Traffic {
    shared: Arc<Shared>,
    directories: Vec<Arc<Directory>>,
    runtimes: Vec<Runtime>,
}

#[derive(Debug)]
struct Shared {
    profile: Profile,
    prefix: String,
    ranges: usize,
    clients: Vec<(Client, Handle)>,
    start: Instant,
    stopped: AtomicBool,
    /// While this is set, requests that fall due are skipped.
    idle: AtomicBool,
    /// The number of requests in flight, plus one for each thread or task that starts requests.
    busy: AtomicUsize,
    acknowledged: AtomicU64,
    ended: Mutex<Vec<Request>>,
}

impl Traffic {
    /// Starts the load once the cluster has settled. The key ranges are the slots with which the shards started.
    pub async fn start(cluster: &Cluster, profile: Profile) -> Result<Traffic> {
        let view = cluster.settled().await?;
        let nodes: Vec<_> = cluster.nodes.iter().map(|node| node.addr()).collect();
        let masters = vec![nodes[0]; cluster.shape().shards.len()];
        let group = Group { kind: Kind::Cluster, clients: profile.clients, masters, host: None };
        Traffic::begin(&[group], &nodes, profile, |directory| directory.learn(&view))
    }

    /// Starts writers on the node `master` of a deployment. They follow the Sentinels, and are notified of a failover
    /// at once.
    pub fn of_writers(
        deployment: &Deployment,
        master: usize,
        subscription: &Subscription,
        pace: Pace,
    ) -> Result<Traffic> {
        let masters = vec![deployment.nodes[master].addr()];
        let group = Group { kind: Kind::Sentinel, clients: pace.writers, masters, host: None };
        let traffic = Traffic::of_groups(&[group], &deployment.sentinel_addrs(), pace.profile())?;
        traffic.runtimes[0].spawn(traffic.directories[0].clone().follow_switches(subscription.switches()));
        Ok(traffic)
    }

    /// Starts the load of at least one group; the history numbers the clients in this order. `guides` are the Sentinels,
    /// or the nodes of a cluster.
    pub fn of_groups(groups: &[Group<'_>], guides: &[SocketAddr], profile: Profile) -> Result<Traffic> {
        Traffic::begin(groups, guides, profile, |_| ())
    }

    fn begin(
        groups: &[Group<'_>],
        guides: &[SocketAddr],
        profile: Profile,
        teach: impl Fn(&Directory),
    ) -> Result<Traffic> {
        let (mut clients, mut directories, mut runtimes) = (Vec::new(), Vec::new(), Vec::new());
        for group in groups {
            let mut builder = Builder::new_multi_thread();
            if let Some(host) = group.host {
                builder.on_thread_start(host.door());
            }
            let runtime = builder
                .worker_threads(1)
                .enable_all()
                .build()
                .map_err(LabError::io("cannot start the load's thread"))?;
            let directory = Directory::new(group.kind, &group.masters);
            teach(&directory);
            directory.set_guides(guides);
            if matches!(group.kind, Kind::Sentinel | Kind::Cluster) {
                runtime.spawn(directory.clone().follow(Duration::from_micros(1_000_000 / profile.rate)));
            }
            clients.extend(
                (0..group.clients)
                    .map(|_| (Client::new(&directory, profile.timeout), runtime.handle().clone())),
            );
            directories.push(directory);
            runtimes.push(runtime);
        }
        let draws = (1..).zip(profile.draws());
        let shared = Arc::new(Shared {
            profile,
            prefix: format!("lab:{:08x}", profile.seed),
            ranges: groups[0].masters.len(),
            clients,
            start: Instant::now(),
            stopped: false.into(),
            idle: false.into(),
            busy: 0.into(),
            acknowledged: 0.into(),
            ended: Mutex::default(),
        });
        let traffic = Traffic { shared: shared.clone(), directories, runtimes };
        if let Some(interval) = profile.closed_loop {
            let draws = Arc::new(Mutex::new(draws));
            for (client, (_, runtime)) in shared.clients.iter().enumerate() {
                shared.busy.fetch_add(1, Ordering::SeqCst);
                runtime.spawn(shared.clone().loop_closed(client, interval, draws.clone()));
            }
        } else {
            shared.busy.fetch_add(1, Ordering::SeqCst);
            std::thread::spawn(move || shared.keep_pace(draws));
        }
        Ok(traffic)
    }

    /// Gives the clients the new addresses of the servers that they ask for the masters, as a name server would.
    pub fn set_guides(&self, guides: &[SocketAddr]) {
        self.directories.iter().for_each(|directory| directory.set_guides(guides));
    }

    /// Pauses or resumes the clients.
    pub fn set_idle(&self, idle: bool) {
        self.shared.idle.store(idle, Ordering::SeqCst);
    }

    /// The current time on the history's clock.
    pub fn now_us(&self) -> u64 {
        self.shared.now_us()
    }

    /// A handle to the count of acknowledged writes, for a view that runs concurrently.
    pub fn counter(&self) -> impl Fn() -> u64 + Send + Sync + use<> {
        let shared = self.shared.clone();
        move || shared.acknowledged.load(Ordering::Relaxed)
    }

    /// Waits until `count` more writes are acknowledged.
    pub async fn advances(&self, count: u64) -> Result<()> {
        let total = self.counter();
        let start = total();
        wait::until(&format!("{count} more writes are acknowledged"), LIMIT, async || match total() - start {
            more if more >= count => Ok(()),
            more => Err(format!("{more} were")),
        })
        .await
    }

    /// Waits for the first acknowledged write for which `which` holds.
    pub async fn acknowledges(&self, what: &str, which: impl Fn(&Request) -> bool) -> Result<Request> {
        self.acknowledges_within(LIMIT, what, which).await
    }

    /// Like `acknowledges`, with the given timeout.
    pub async fn acknowledges_within(
        &self,
        limit: Duration,
        what: &str,
        which: impl Fn(&Request) -> bool,
    ) -> Result<Request> {
        let (mut seen, mut error) = (0, String::from("no error"));
        wait::until(what, limit, async || {
            let ended = self.shared.ended.lock();
            let new = &ended[std::mem::replace(&mut seen, ended.len())..];
            let found = new.iter().find(|request| request.is_acknowledged() && which(request)).cloned();
            if let Some(last) = new.iter().rev().find_map(|request| request.error.clone()) {
                error = last;
            }
            found.ok_or_else(|| error.clone())
        })
        .await
    }

    /// Waits until every key range has acknowledged a write that is sent from now on.
    pub async fn flows(&self) -> Result<()> {
        self.flows_within(LIMIT, |_| true).await
    }

    /// Like `flows`, with the given timeout, and only for the clients that `counts` selects.
    pub async fn flows_within(&self, limit: Duration, counts: impl Fn(usize) -> bool) -> Result<()> {
        let (now_us, start) = (self.now_us(), Instant::now());
        for range in 0..self.shared.ranges {
            let what = format!("key range {range} takes writes");
            let which =
                |write: &Request| write.range == range && write.sent_us >= now_us && counts(write.client);
            self.acknowledges_within(limit.saturating_sub(start.elapsed()), &what, which).await?;
        }
        Ok(())
    }

    /// Sends no more requests, and waits for those under way. The history lacks the final contents.
    pub async fn stop(&self) -> Result<History> {
        self.shared.stopped.store(true, Ordering::SeqCst);
        wait::until("the last request has ended", LIMIT, async || {
            match self.shared.busy.load(Ordering::SeqCst) {
                0 => Ok(()),
                busy => Err(format!("{busy} are under way; is the rate too high for this machine?")),
            }
        })
        .await?;
        Ok(History { requests: std::mem::take(&mut self.shared.ended.lock()), ..History::default() })
    }

    /// Stops the load, and reads every key that was used back from its master.
    pub async fn finish(self, cluster: &Cluster) -> Result<History> {
        let mut history = self.stop().await?;
        let directory = Directory::new(Kind::Cluster, &[cluster.nodes[0].addr()]);
        directory.learn(&cluster.settled().await?);
        history.finals = self.read_all(&history, &directory, LIMIT).await?;
        Ok(history)
    }

    /// Completes a history with what the masters of the key ranges hold.
    pub async fn read_finals(&self, history: &mut History, masters: &[SocketAddr]) -> Result<()> {
        history.finals = self.contents(history, masters).await?;
        Ok(())
    }

    /// The values that these nodes, one for each key range, hold under the keys of a history.
    pub async fn contents(&self, history: &History, nodes: &[SocketAddr]) -> Result<BTreeMap<u32, Vec<u64>>> {
        self.read_all(history, &Directory::new(Kind::Cluster, nodes), LONG_TIMEOUT).await
    }

    async fn read_all(
        &self,
        history: &History,
        directory: &Arc<Directory>,
        limit: Duration,
    ) -> Result<BTreeMap<u32, Vec<u64>>> {
        let mut contents = BTreeMap::new();
        let reader = Client::new(directory, LONG_TIMEOUT);
        let keys =
            Vec::from_iter(history.requests.iter().map(|request| request.key).collect::<BTreeSet<_>>());
        for batch in keys.chunks(READ_BACK_BATCH) {
            contents
                .extend(try_join_all(batch.iter().map(|key| self.read_back(&reader, *key, limit))).await?);
        }
        Ok(contents)
    }

    async fn read_back(&self, reader: &Client, key: u32, limit: Duration) -> Result<(u32, Vec<u64>)> {
        let name = self.shared.name(key);
        let content = wait::calmly_until(&format!("{name} is read back"), limit, async || {
            let answer = reader.send(key_slot(name.as_bytes()), redis::cmd("GET").arg(&name)).await;
            answer.result.map_err(|(_, error)| error)
        })
        .await?;
        Ok((
            key,
            content.split(|byte| *byte == b' ').filter(|word| !word.is_empty()).map(number_in).collect(),
        ))
    }
}

impl Drop for Traffic {
    fn drop(&mut self) {
        self.shared.stopped.store(true, Ordering::SeqCst);
        self.runtimes.drain(..).for_each(Runtime::shutdown_background);
    }
}

impl Shared {
    fn now_us(&self) -> u64 {
        self.start.elapsed().as_micros() as u64
    }

    /// A key's name. It avoids the slots next to a border between two ranges, since tools round these borders
    /// differently, and a single key of another shard would hide a range's outage.
    fn name(&self, key: u32) -> String {
        let mut name = format!("{}:{key}", self.prefix);
        loop {
            let slot = key_slot(name.as_bytes());
            if self.range_of(slot.saturating_sub(1)) == self.range_of((slot + 1).min(SLOT_COUNT - 1)) {
                return name;
            }
            name.push('+');
        }
    }

    fn range_of(&self, slot: u16) -> usize {
        usize::from(slot) * self.ranges / usize::from(SLOT_COUNT)
    }

    fn keep_pace(self: Arc<Self>, draws: impl Iterator<Item = (u64, Draw)>) {
        let Profile { rate, pipeline, .. } = self.profile;
        for (number, draw) in draws.take_while(|_| !self.stopped.load(Ordering::SeqCst)) {
            let batch = (number - 1) / pipeline;
            let due_us = batch * pipeline * 1_000_000 / rate;
            std::thread::sleep(Duration::from_micros(due_us.saturating_sub(self.now_us())));
            if self.idle.load(Ordering::SeqCst) {
                continue;
            }
            while self.busy.load(Ordering::SeqCst) > self.profile.window
                && !self.stopped.load(Ordering::SeqCst)
            {
                std::thread::sleep(Duration::from_millis(1));
            }
            let client = batch as usize % self.clients.len();
            self.busy.fetch_add(1, Ordering::SeqCst);
            self.clients[client].1.spawn(self.clone().request(client, draw, number, due_us));
        }
        self.busy.fetch_sub(1, Ordering::SeqCst);
    }

    async fn loop_closed(
        self: Arc<Self>,
        client: usize,
        interval: Duration,
        draws: Arc<Mutex<impl Iterator<Item = (u64, Draw)>>>,
    ) {
        let mut due = tokio::time::Instant::now();
        while !self.stopped.load(Ordering::SeqCst) {
            let mut pause = RETRY_PAUSE.max(interval);
            if !self.idle.load(Ordering::SeqCst) {
                let (number, draw) = draws.lock().next().expect("the draws have no end");
                self.busy.fetch_add(1, Ordering::SeqCst);
                if self.clone().request(client, draw, number, self.now_us()).await == Outcome::Ok {
                    pause = interval;
                }
            }
            if !pause.is_zero() {
                // A client that is behind schedule does not send faster to catch up.
                due = (due + pause).max(tokio::time::Instant::now());
                tokio::time::sleep_until(due).await;
            }
        }
        self.busy.fetch_sub(1, Ordering::SeqCst);
    }

    async fn request(self: Arc<Self>, client: usize, draw: Draw, number: u64, due_us: u64) -> Outcome {
        let (Draw { op, key, bytes }, sender) = (draw, &self.clients[client].0);
        let op = if sender.kind() == Kind::Reader { Op::Read } else { op };
        let name = self.name(key);
        let mut command = redis::Cmd::new();
        match op {
            Op::Write => command
                .arg("APPEND")
                .arg(&name)
                .arg(" ".repeat(bytes - VALUE_BYTES) + &format!("{number:VALUE_BYTES$}")),
            Op::Read => command.arg("GETRANGE").arg(&name).arg(-(self.profile.value_bytes.0 as i64)).arg(-1),
        };
        let (slot, sent_us) = (key_slot(name.as_bytes()), self.now_us());
        let answer = match self.profile.closed_loop {
            Some(_) => sender.send_until_switch(slot, &command).await,
            None => sender.send(slot, &command).await,
        };
        let done_us = self.now_us();
        let (seen, outcome, error) = match answer.result {
            Ok(bytes) => (number_in(&bytes), Outcome::Ok, None),
            Err((outcome, error)) => (0, outcome, Some(error)),
        };
        self.acknowledged.fetch_add((op == Op::Write && outcome == Outcome::Ok).into(), Ordering::Relaxed);
        self.ended.lock().push(Request {
            client,
            op,
            key,
            range: self.range_of(slot),
            value: if op == Op::Write { number } else { seen },
            due_us,
            sent_us,
            done_us,
            outcome,
            node: answer.node,
            redirected: answer.redirected,
            error,
        });
        self.busy.fetch_sub(1, Ordering::SeqCst);
        outcome
    }
}

/// The number in one appended value. Garbage becomes a number that nobody wrote, which the checker reports.
fn number_in(bytes: &[u8]) -> u64 {
    if bytes.is_empty() { 0 } else { String::from_utf8_lossy(bytes).trim().parse().unwrap_or(u64::MAX) }
}
