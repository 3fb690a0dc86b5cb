//! The backlog: the recent part of the stream, for replicas that come back.
//!
//! The bytes themselves are the stream's ([`Stream`]), which readers of all kinds share. A backlog keeps `repl-backlog-size` of
//! them beyond what readers need, and knows them by replication offset. It begins where a history begins that replicas may know,
//! and ends with it: a reader of one backlog never gets a byte of the next.
//!
//! Trimming follows Redis: the oldest segment is dropped once what remains still fills `repl-backlog-size`, but not
//! while a reader is in it. A slow replica therefore makes the backlog longer than its size, until its output buffer
//! limit disconnects it ([`OutputLimit`]).
//!
//! Offsets here count the bytes before a position. The replication protocol counts bytes from one: the first byte that
//! a backlog holds has the offset `span().start + 1`.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::stream::{Part, Stream, Stretch};
pub use crate::stream::{Reader, ReaderProbe, Slice};

/// The smallest `repl-backlog-size`, in bytes; a smaller setting is raised to it.
pub const BACKLOG_MIN_SIZE: u64 = 16 * 1024;

/// The replication backlog: the stream's bytes since some offset.
#[derive(Debug)]
pub struct Backlog {
    stream: Arc<Stream>,
    /// The stream's count of bytes for replicas when the backlog began.
    start: u64,
    /// The replication offset at which the backlog began.
    offset: u64,
    /// The stream position at which the backlog ended; the maximum value while it is still in use.
    ends: Arc<AtomicU64>,
}

impl Drop for Backlog {
    fn drop(&mut self) {
        self.ends.store(self.stream.end(), Ordering::Release);
        self.stream.keep(None);
    }
}

impl Backlog {
    /// An empty backlog with its own stream, whose first byte will be the one after `offset`; `size` is in bytes.
    pub fn new(offset: u64, size: u64) -> Backlog {
        Backlog::of(Arc::default(), offset, size)
    }

    /// Creates a backlog of the bytes that `stream` gets from now on. A stream has one backlog at a time.
    pub fn of(stream: Arc<Stream>, offset: u64, size: u64) -> Backlog {
        stream.keep(Some(size.max(BACKLOG_MIN_SIZE)));
        Backlog { start: stream.fed(), stream, offset, ends: Arc::new(AtomicU64::new(u64::MAX)) }
    }

    /// Converts the stream's count of bytes for replicas, `fed`, into a replication offset.
    fn offset_of(&self, fed: u64) -> u64 {
        self.offset + (fed - self.start)
    }

    /// Appends units (whole commands or transactions) that are meant for all readers of the stream.
    pub fn append(&self, bytes: &[u8]) {
        self.stream.append(bytes, &[Stretch { part: Part::ALL, end: bytes.len() }]);
    }

    /// The range of offsets in the backlog: from the first byte's to the one after the last byte.
    pub fn span(&self) -> Range<u64> {
        self.offset_of(self.stream.first_fed().max(self.start))..self.end()
    }

    /// The offset after the backlog's last byte, read without taking a lock.
    pub fn end(&self) -> u64 {
        self.offset_of(self.stream.fed())
    }

    /// `repl_backlog_histlen`: the number of bytes in the backlog.
    pub fn histlen(&self) -> u64 {
        let span = self.span();
        span.end - span.start
    }

    /// Memory that is held for the stream, in bytes: the history, and what slow readers keep of it.
    pub fn memory_bytes(&self) -> usize {
        self.stream.memory_bytes()
    }

    /// `repl-backlog-size` in effect, in bytes.
    pub fn size_limit(&self) -> u64 {
        self.stream.kept()
    }

    /// Changes `repl-backlog-size`; any excess is trimmed at once.
    pub fn set_size_limit(&self, size: u64) {
        self.stream.keep(Some(size.max(BACKLOG_MIN_SIZE)));
    }

    /// A reader that starts at `offset`, or `None` if that is outside the backlog. From now on nothing that the reader
    /// has yet to read is trimmed.
    pub fn reader(&self, offset: u64) -> Option<Reader> {
        let fed = offset.checked_sub(self.offset)? + self.start;
        self.stream.reader(fed, offset, self.ends.clone())
    }
}

/// `client-output-buffer-limit replica`. Zero means no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OutputLimit {
    /// The number of unread bytes at which a replica is disconnected at once.
    pub hard_bytes: u64,
    /// The number of unread bytes that a replica may not exceed for longer than `soft_ms`.
    pub soft_bytes: u64,
    /// How long the soft limit may be exceeded, in milliseconds.
    pub soft_ms: u64,
}

impl Default for OutputLimit {
    fn default() -> Self {
        OutputLimit { hard_bytes: 256 << 20, soft_bytes: 64 << 20, soft_ms: 60_000 }
    }
}

impl OutputLimit {
    /// Whether a replica with `pending` unread bytes must be disconnected. `soft_since` records when it first exceeded
    /// the soft limit. A hard limit below the backlog's size counts as that size, since it would otherwise cut off
    /// replicas that were just allowed to continue.
    pub fn exceeded(
        &self,
        now_ms: u64,
        pending: u64,
        backlog_size: u64,
        soft_since: &mut Option<u64>,
    ) -> bool {
        let hard = self.hard_bytes != 0 && pending >= self.hard_bytes.max(backlog_size);
        if self.soft_bytes == 0 || pending < self.soft_bytes {
            *soft_since = None;
            return hard;
        }
        let since = *soft_since.get_or_insert(now_ms);
        hard || now_ms.saturating_sub(since) > self.soft_ms
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// The smallest segment that the stream allocates.
    const SEGMENT_MIN: u64 = 16 * 1024;

    fn drain(reader: &mut Reader, max: usize) -> Vec<u8> {
        let mut out = Vec::new();
        while let Some(slice) = reader.read(max) {
            assert!(!slice.is_empty() && slice.len() <= max);
            out.extend_from_slice(&slice);
        }
        out
    }

    #[test]
    fn history_stays_within_a_segment_of_the_limit() {
        let backlog = Backlog::new(7, 100_000);
        for _ in 0..10_000 {
            backlog.append(&[b'x'; 100]);
            assert!(backlog.histlen() <= 100_000 + 2 * SEGMENT_MIN);
        }
        assert!(backlog.histlen() >= 100_000);
        assert_eq!(backlog.span().end, 1_000_007);
        backlog.set_size_limit(1);
        assert_eq!(backlog.size_limit(), BACKLOG_MIN_SIZE);
        assert!(backlog.histlen() <= BACKLOG_MIN_SIZE + SEGMENT_MIN);
    }

    #[test]
    fn a_segment_goes_when_the_rest_fills_the_size_exactly() {
        let backlog = Backlog::new(0, SEGMENT_MIN);
        backlog.append(&[b'x'; 2 * SEGMENT_MIN as usize + 1]);
        assert_eq!(backlog.histlen(), SEGMENT_MIN + 1);
    }

    #[test]
    fn a_slow_reader_keeps_what_it_still_needs() {
        let backlog = Backlog::new(0, BACKLOG_MIN_SIZE);
        let mut slow = backlog.reader(0).expect("the start is held");
        let probe = slow.probe();
        let written: Vec<u8> = (0..500_000u32).map(|i| i as u8).collect();
        for chunk in written.chunks(777) {
            backlog.append(chunk);
        }
        assert_eq!(backlog.span(), 0..500_000);
        assert_eq!(probe.lag(backlog.end()), 500_000);
        assert!((500_000..600_000).contains(&backlog.memory_bytes()), "{}", backlog.memory_bytes());
        assert_eq!(drain(&mut slow, 4096), written);
        assert_eq!(probe.lag(backlog.end()), 0);
        drop(slow);
        assert!(backlog.histlen() <= 3 * BACKLOG_MIN_SIZE, "{:?}", backlog.span());
    }

    #[test]
    fn readers_start_only_where_the_history_reaches() {
        let backlog = Backlog::new(1000, BACKLOG_MIN_SIZE);
        assert!(backlog.reader(999).is_none());
        assert!(backlog.reader(1001).is_none());
        let mut reader = backlog.reader(1000).expect("the end of an empty backlog");
        assert!(!reader.has_more() && reader.read(100).is_none());
        backlog.append(b"abc");
        assert_eq!(drain(&mut reader, 2), b"abc");
        assert_eq!(reader.offset(), 1003);
    }

    #[test]
    fn limits_act_at_once_or_after_their_time() {
        let limit = OutputLimit { hard_bytes: 1000, soft_bytes: 500, soft_ms: 60 };
        let mut since = None;
        assert!(!limit.exceeded(0, 499, 0, &mut since));
        assert!(!limit.exceeded(10, 500, 0, &mut since));
        assert!(!limit.exceeded(70, 500, 0, &mut since));
        assert!(limit.exceeded(71, 500, 0, &mut since));
        assert!(!limit.exceeded(72, 0, 0, &mut since), "catching up forgives");
        assert!(!limit.exceeded(73, 600, 0, &mut since));
        assert!(limit.exceeded(74, 1000, 0, &mut since));
        assert!(!limit.exceeded(75, 1500, 2000, &mut since), "the hard limit is never below the backlog");
        let none = OutputLimit { hard_bytes: 0, soft_bytes: 0, soft_ms: 0 };
        assert!(!none.exceeded(0, u64::MAX, 0, &mut None));
    }

    #[test]
    fn readers_on_other_threads_see_every_byte_in_order() {
        let backlog = Backlog::new(0, BACKLOG_MIN_SIZE);
        let total = 3_000_000u64;
        std::thread::scope(|scope| {
            for max in [100, 5_000, usize::MAX] {
                let mut reader = backlog.reader(0).expect("the start is held");
                scope.spawn(move || {
                    while reader.offset() < total {
                        let at = reader.offset();
                        let Some(slice) = reader.read(max) else {
                            std::thread::yield_now();
                            continue;
                        };
                        for (i, byte) in slice.iter().enumerate() {
                            assert_eq!(*byte, ((at + i as u64) % 251) as u8);
                        }
                    }
                });
            }
            let bytes: Vec<u8> = (0..total).map(|i| (i % 251) as u8).collect();
            for chunk in bytes.chunks(331) {
                backlog.append(chunk);
            }
        });
    }

    /// Prints measurements: `cargo test --release -- --ignored --nocapture backlog_figures`.
    #[test]
    #[ignore = "measures, checks nothing"]
    fn backlog_figures() {
        let backlog = Backlog::new(0, 1 << 20);
        let mut reader = backlog.reader(0).expect("the start is held");
        let record = [b'r'; 100];
        let rounds = 20_000_000u64;
        let started = std::time::Instant::now();
        for i in 0..rounds {
            backlog.append(std::hint::black_box(&record));
            if i % 4096 == 0 {
                while reader.read(usize::MAX).is_some() {}
            }
        }
        println!("append of 100 bytes: {:?}", started.elapsed() / rounds as u32);
        let started = std::time::Instant::now();
        for _ in 0..rounds / 16 {
            for _ in 0..16 {
                backlog.append(std::hint::black_box(&record));
            }
            std::hint::black_box(reader.read(usize::MAX));
        }
        println!("16 appends and a read of them: {:?}", started.elapsed() / (rounds / 16) as u32);
    }

    proptest! {
        /// Any interleaving of appends, reads, new readers and size changes must give the same bytes as a plain vector.
        #[test]
        fn agrees_with_a_plain_vector(
            start in 0u64..1_000_000,
            steps in prop::collection::vec((0u8..6, 0usize..3, 0usize..40_000), 1..120),
        ) {
            let backlog = Backlog::new(start, BACKLOG_MIN_SIZE);
            let mut model = Vec::new();
            let mut readers: Vec<Reader> = Vec::new();
            for (step, who, amount) in steps {
                match step {
                    0..=2 => {
                        let bytes: Vec<u8> = (0..amount).map(|i| (model.len() + i) as u8 ^ (i >> 8) as u8).collect();
                        backlog.append(&bytes);
                        model.extend_from_slice(&bytes);
                    }
                    3 => if let Some(reader) = readers.get_mut(who) {
                        let from = (reader.offset() - start) as usize;
                        match reader.read(amount + 1) {
                            Some(slice) => prop_assert_eq!(&*slice, &model[from..from + slice.len()]),
                            None => prop_assert_eq!(from, model.len()),
                        }
                    },
                    4 => {
                        readers.truncate(2);
                        let span = backlog.span();
                        let position = span.start + amount as u64 % (span.end - span.start + 1);
                        readers.push(backlog.reader(position).expect("within the span"));
                    }
                    _ => backlog.set_size_limit(amount as u64 * 4),
                }
                let span = backlog.span();
                prop_assert_eq!(span.end, start + model.len() as u64);
                prop_assert_eq!(backlog.end(), span.end);
                prop_assert!(readers.iter().all(|r| r.offset() >= span.start));
                prop_assert!(span.end - span.start >= (model.len() as u64).min(BACKLOG_MIN_SIZE));
            }
        }
    }
}
