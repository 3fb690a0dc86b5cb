//! The queue between the threads that log and the one thread that writes the lines.
//!
//! A log can block for ever: a pipe whose reader has stalled, or a file on a disk that hangs. Only the writer blocks
//! then. When the queue is full, further lines are dropped and counted.
//!
//! People and tools expect a command's line in the log once they have its reply, and the last line of a process that was
//! killed. So a line gets [`HEAD_START`] before its caller goes on. A log that misses this once gets no head start
//! until it is quick again.

use std::io;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// The size of the waiting lines from which on further ones are dropped, in bytes.
const MOST_BYTES: usize = 1 << 20;
/// The longest time that a caller waits for its line.
const HEAD_START: Duration = Duration::from_millis(20);
/// A log that takes a line within this time is quick.
const QUICK: Duration = Duration::from_millis(2);

/// The destination of the lines.
pub(super) trait Sink: Send + 'static {
    /// Writes one line. It may block.
    fn write(&mut self, line: &str);
    /// Says in the log that `count` lines are missing from it.
    fn note_dropped(&mut self, count: u64);
}

/// The side of the queue that takes lines.
#[derive(Debug)]
pub(super) struct Queue {
    lines: Sender<String>,
    progress: Arc<Progress>,
}

#[derive(Debug, Default)]
struct Progress {
    /// The size of the lines that are not written yet, in bytes.
    waiting_bytes: AtomicUsize,
    dropped: AtomicU64,
    /// A caller has waited in vain, and no line was written quickly since.
    is_slow: AtomicBool,
    queued: AtomicU64,
    written: Mutex<u64>,
    advanced: Condvar,
}

impl Queue {
    /// Starts the thread that writes to `sink`.
    pub(super) fn start(sink: impl Sink) -> io::Result<Queue> {
        let (lines, waiting) = channel();
        let progress = Arc::new(Progress::default());
        let of_thread = progress.clone();
        std::thread::Builder::new().name("log".into()).spawn(move || write_all(waiting, &of_thread, sink))?;
        Ok(Queue { lines, progress })
    }

    /// Adds a line, or drops it if the queue is full.
    pub(super) fn push(&self, line: String) {
        let progress = &*self.progress;
        if progress.waiting_bytes.load(SeqCst) >= MOST_BYTES {
            progress.dropped.fetch_add(1, SeqCst);
            return;
        }
        progress.waiting_bytes.fetch_add(line.len(), SeqCst);
        let number = progress.queued.fetch_add(1, SeqCst) + 1;
        if self.lines.send(line).is_err() || progress.is_slow.load(SeqCst) {
            return;
        }
        let written = progress.written.lock().unwrap_or_else(PoisonError::into_inner);
        let waited = progress.advanced.wait_timeout_while(written, HEAD_START, |written| *written < number);
        if waited.is_ok_and(|(_, wait)| wait.timed_out()) {
            progress.is_slow.store(true, SeqCst);
        }
    }

    /// The number of lines that were dropped so far.
    pub(super) fn dropped(&self) -> u64 {
        self.progress.dropped.load(SeqCst)
    }

    /// Waits until all lines are written, for `limit` at most, and returns whether they are. It takes no lock and
    /// allocates nothing.
    pub(super) fn flush(&self, limit: Duration) -> bool {
        let began = Instant::now();
        while self.progress.waiting_bytes.load(SeqCst) > 0 {
            if began.elapsed() >= limit {
                return false;
            }
            std::thread::sleep(Duration::from_millis(1));
        }
        true
    }
}

fn write_all(waiting: Receiver<String>, progress: &Progress, mut sink: impl Sink) {
    let mut noted = 0;
    for line in waiting {
        let began = Instant::now();
        sink.write(&line);
        if progress.waiting_bytes.load(SeqCst) == line.len() {
            let dropped = progress.dropped.load(SeqCst);
            if dropped > noted {
                sink.note_dropped(dropped - std::mem::replace(&mut noted, dropped));
            }
            if began.elapsed() < QUICK {
                progress.is_slow.store(false, SeqCst);
            }
        }
        progress.waiting_bytes.fetch_sub(line.len(), SeqCst);
        *progress.written.lock().unwrap_or_else(PoisonError::into_inner) += 1;
        progress.advanced.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{SyncSender, sync_channel};

    use super::*;

    /// A log that takes a line only when the test reads it.
    impl Sink for SyncSender<String> {
        fn write(&mut self, line: &str) {
            self.send(line.into()).unwrap();
        }

        fn note_dropped(&mut self, count: u64) {
            self.write(&format!("{count} dropped"));
        }
    }

    #[test]
    fn a_log_that_blocks_holds_nobody_up_and_learns_what_it_has_missed() {
        let (sink, log) = sync_channel(0);
        let queue = Queue::start(sink).unwrap();
        let line = |number: usize| format!("{number:1024}");
        let fitting = MOST_BYTES / 1024;
        (0..fitting + 7).for_each(|number| queue.push(line(number)));
        assert_eq!(queue.dropped(), 7);
        assert!(!queue.flush(Duration::from_millis(5)));
        assert!(log.iter().take(fitting).eq((0..fitting).map(line)));
        assert_eq!(log.recv().unwrap(), "7 dropped");
        assert!(queue.flush(Duration::from_secs(60)));
        queue.push("again".into());
        assert_eq!(log.recv().unwrap(), "again");
    }
}
