//! A client that knows one address: sends writes one after the other, and records when each was acknowledged.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use crate::client::Blocking;
use crate::netns::Host;

/// The reply timeout, after which the connection is given up, as a client with a deadline would.
const TIMEOUT: Duration = Duration::from_millis(50);

/// A writing thread in the client's host, which ends when this value is dropped.
#[derive(Debug)]
pub struct Writer {
    acks: Arc<Mutex<Vec<Instant>>>,
    stop: Arc<AtomicBool>,
}

impl Writer {
    /// Starts the writer in a host. It pauses after each write, and twice as long after a failure.
    pub fn start(host: &Host, address: SocketAddr, pause: Duration) -> Writer {
        let writer = Writer { acks: Arc::default(), stop: Arc::default() };
        let (acks, stop) = (writer.acks.clone(), writer.stop.clone());
        host.spawn(move || {
            let mut number = 0_u64;
            while !stop.load(Ordering::Relaxed) {
                if write(address, pause, &mut number, &acks, &stop).is_err() {
                    std::thread::sleep(2 * pause);
                }
            }
        });
        writer
    }

    /// When the last write was acknowledged.
    pub fn last_ack(&self) -> Option<Instant> {
        self.acks.lock().unwrap().last().copied()
    }

    /// The time of the first acknowledgement after `start`.
    pub fn first_ack_after(&self, start: Instant) -> Option<Instant> {
        let acks = self.acks.lock().unwrap();
        acks.get(acks.partition_point(|at| *at <= start)).copied()
    }

    /// The longest time between two acknowledgements since `start`, counting from the last acknowledgement before it.
    pub fn longest_gap_since(&self, start: Instant) -> Duration {
        let acks = self.acks.lock().unwrap();
        let first = acks.partition_point(|at| *at <= start).saturating_sub(1);
        acks[first..].windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

/// Writes over one connection until something fails.
fn write(
    address: SocketAddr,
    pause: Duration,
    number: &mut u64,
    acks: &Mutex<Vec<Instant>>,
    stop: &AtomicBool,
) -> redis::RedisResult<()> {
    let mut connection = Blocking::connect(address, TIMEOUT)?;
    while !stop.load(Ordering::Relaxed) {
        *number += 1;
        connection.ask::<()>(&["SET", "written", &number.to_string()])?;
        acks.lock().unwrap().push(Instant::now());
        std::thread::sleep(pause);
    }
    Ok(())
}
