//! Probes for an IP address again and again, and records which host answers.
//!
//! On a busy machine the prober's thread may read an answer long after it came. Each answer therefore carries two
//! times, and it was given between them. A check that picks the right one of the two cannot fail for lateness.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use redoubt_vip_hook::platform::frames::{self, Mac};
use redoubt_vip_hook::platform::packet::PacketSocket;

use super::Host;

/// An address counts as silent once this many probes in a row got no answer.
const SILENT_QUESTIONS: usize = 20;
/// The time that the prober's own thread may take to send `SILENT_QUESTIONS` probes.
const ASK_LIMIT: Duration = Duration::from_secs(60);

/// An answer to a probe, or an announcement that came between two probes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Heard {
    /// When the latest probe was sent: the answer was given no earlier.
    pub asked: Instant,
    /// When the answer was read: it was given no later.
    pub at: Instant,
    /// The link-layer address of the host that sent the answer.
    pub by: Mac,
}

/// A probing thread in a host, which ends when this value is dropped; see [`Host::prober`].
#[derive(Debug)]
pub struct Prober {
    record: Arc<Mutex<Record>>,
}

#[derive(Debug, Default)]
struct Record {
    questions: Vec<Instant>,
    heard: Vec<Heard>,
}

impl Prober {
    pub(super) fn start(host: &Host, address: IpAddr, period: Duration) -> Prober {
        let prober = Prober { record: Arc::default() };
        let record = Arc::downgrade(&prober.record);
        let question = match address {
            IpAddr::V4(_) => frames::probe(address, host.mac),
            IpAddr::V6(address) => frames::ndp::question(address, host.address6, host.mac),
        };
        let interface = host.interface_for(address);
        let (ready, is_ready) = std::sync::mpsc::channel();
        host.spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(async {
                let mut asked = Instant::now();
                let socket = PacketSocket::open(address, &[address]).expect("a packet socket in a namespace");
                let interface =
                    nix::net::if_::if_nametoindex(interface.as_str()).expect("every host has its interface");
                let mut ticks = tokio::time::interval(period);
                ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
                let _ = ready.send(());
                loop {
                    tokio::select! {
                        biased;
                        heard = socket.heard() => {
                            let claim = heard.expect("a packet socket hears").claim;
                            let Some(record) = record.upgrade() else { return };
                            if claim.address == address {
                                record.lock().heard.push(Heard { asked, at: Instant::now(), by: claim.by });
                            }
                        }
                        _ = ticks.tick() => {
                            let Some(record) = record.upgrade() else { return };
                            asked = Instant::now();
                            // The send fails while the host is down or cut off, and nobody answers then.
                            let _ = socket.send(interface, &question);
                            record.lock().questions.push(asked);
                        }
                    }
                }
            });
        });
        let _ = is_ready.recv();
        prober
    }

    /// The answers and announcements received so far.
    pub fn heard(&self) -> Vec<Heard> {
        self.record.lock().heard.clone()
    }

    /// The most recent answer or announcement.
    pub fn last(&self) -> Option<Heard> {
        self.record.lock().heard.last().copied()
    }

    /// Waits for an answer for which `which` is true; `None` after `limit`.
    pub fn wait_for(&self, limit: Duration, which: impl Fn(&Heard) -> bool) -> Option<Heard> {
        self.poll(limit, |record| record.heard.iter().copied().rfind(&which))
    }

    /// Waits for some more probes, and returns whether no probe since `since` was answered.
    pub fn is_silent_since(&self, since: Instant) -> bool {
        self.wait_for_questions(since.max(Instant::now()));
        self.last().is_none_or(|heard| heard.asked < since)
    }

    /// How many of the probes from `since` until now get no answer.
    pub fn unanswered_since(&self, since: Instant) -> usize {
        let period = since..Instant::now();
        self.wait_for_questions(period.end);
        let record = self.record.lock();
        let questions = record.questions.iter().filter(|asked| period.contains(*asked)).count();
        questions.saturating_sub(record.heard.iter().filter(|heard| period.contains(&heard.asked)).count())
    }

    fn wait_for_questions(&self, after: Instant) {
        let enough = |record: &Record| {
            let count = record.questions.iter().rev().take_while(|asked| **asked > after).count();
            (count >= SILENT_QUESTIONS).then_some(())
        };
        self.poll(ASK_LIMIT, enough).expect("the prober goes on asking");
    }

    fn poll<T>(&self, limit: Duration, find: impl Fn(&Record) -> Option<T>) -> Option<T> {
        let deadline = Instant::now() + limit;
        loop {
            let found = find(&self.record.lock());
            if found.is_some() || Instant::now() >= deadline {
                return found;
            }
            std::thread::sleep(Duration::from_millis(1));
        }
    }
}
