//! systemd, as far as a service talks to it: a socket, and the messages received there, with their times.

use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr as UnixAddr, UnixDatagram};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use redoubt_harness::scratch::Scratch;
use redoubt_harness::wait;

use crate::LIMIT;

/// The messages received, with their times.
type Heard = Arc<Mutex<Vec<(Instant, String)>>>;

/// A mock systemd. A separate thread listens, so that the messages' times are accurate.
pub struct Manager {
    /// The value of `NOTIFY_SOCKET`.
    name: String,
    heard: Heard,
}

impl Manager {
    pub fn at_path(scratch: &Scratch) -> Manager {
        let path = scratch.path().join("notify");
        Manager::new(UnixDatagram::bind(&path).unwrap(), path.display().to_string())
    }

    pub fn at_abstract_name(scratch: &Scratch) -> Manager {
        let name = format!("{}/notify", scratch.path().display());
        let addr = UnixAddr::from_abstract_name(&name).unwrap();
        Manager::new(UnixDatagram::bind_addr(&addr).unwrap(), format!("@{name}"))
    }

    fn new(socket: UnixDatagram, name: String) -> Manager {
        socket.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
        let heard = Heard::default();
        let listening = Arc::downgrade(&heard);
        // The listening thread ends when the manager is dropped.
        std::thread::spawn(move || {
            let mut buf = [0; 4096];
            while let Some(heard) = listening.upgrade() {
                if let Ok(len) = socket.recv(&mut buf) {
                    let text = String::from_utf8_lossy(&buf[..len]).into_owned();
                    heard.lock().unwrap().push((Instant::now(), text));
                }
            }
        });
        Manager { name, heard }
    }

    fn heard(&self) -> MutexGuard<'_, Vec<(Instant, String)>> {
        self.heard.lock().unwrap()
    }

    /// The number of messages received so far: a point from which to wait for more.
    pub fn count(&self) -> usize {
        self.heard().len()
    }

    /// Waits for a matching message after the first `from`. Returns the number of messages up to and including it.
    pub async fn hear(&self, from: usize, what: &str, is: impl Fn(&str) -> bool) -> usize {
        let what = format!("systemd hears {what}");
        let heard = wait::until(&what, LIMIT, async || {
            let heard = self.heard();
            let found = heard.iter().skip(from).position(|(_, text)| is(text));
            found.map(|at| from + at + 1).ok_or_else(|| format!("{:?}", &heard[from.min(heard.len())..]))
        });
        heard.await.unwrap()
    }

    pub async fn hear_status(&self, from: usize, status: &str) -> usize {
        self.hear(from, status, |text| text.lines().any(|line| line == format!("STATUS={status}"))).await
    }

    /// The times of the watchdog notifications, from message `from` on.
    pub fn signs_of_life(&self, from: usize) -> Vec<Instant> {
        let heard = self.heard();
        heard.iter().skip(from).filter(|(_, text)| text == "WATCHDOG=1").map(|(at, _)| *at).collect()
    }

    /// Waits for `count` watchdog notifications, counted from message `from`.
    pub async fn live(&self, from: usize, count: usize) -> Vec<Instant> {
        let enough = wait::until("systemd hears more signs of life", LIMIT, async || {
            let signs = self.signs_of_life(from);
            if signs.len() >= count { Ok(signs) } else { Err(format!("{} of {count}", signs.len())) }
        });
        enough.await.unwrap()
    }

    pub fn has_heard(&self, from: usize, part: &str) -> bool {
        self.heard().iter().skip(from).any(|(_, text)| text.contains(part))
    }

    /// The environment that systemd gives a service with this watchdog timeout.
    pub fn variables(&self, watchdog: Duration) -> [String; 2] {
        [format!("NOTIFY_SOCKET={}", self.name), format!("WATCHDOG_USEC={}", watchdog.as_micros())]
    }
}

/// The shortest gap between two consecutive times. A busy machine stretches some gaps, but the shortest shows the
/// sender's period.
pub fn shortest_gap(times: &[Instant]) -> Duration {
    times.windows(2).map(|pair| pair[1] - pair[0]).min().expect("two signs of life")
}

/// The longest gap between two consecutive times.
pub fn longest_gap(times: &[Instant]) -> Duration {
    times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
}
