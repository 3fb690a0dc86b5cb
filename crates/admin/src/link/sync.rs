//! Receives a master's snapshot as a replica does, for `backup` and `move`.
//!
//! A snapshot comes in one of two frames: `$<length>` and that many bytes, or `$EOF:<mark>` and bytes until the same forty
//! characters come again. The link has asked for no stream, so nothing follows the mark.

use std::io::{BufRead, Read};
use std::time::{Duration, Instant};

use crate::link::Link;
use crate::terminal::printable;
use crate::{Error, Kind, Result};

const CHUNK_BYTES: usize = 256 << 10;
const LINE_BYTES: u64 = 1024;
const MARK_BYTES: usize = 40;

/// A snapshot that a master has begun to send.
pub struct Download<'a> {
    link: &'a Link,
    /// The size of the snapshot, if the master knows it in advance.
    pub size: Option<u64>,
    mark: Option<Vec<u8>>,
    left: u64,
    buffer: Vec<u8>,
    /// The bytes in `buffer` that may be the start of the mark, and so are kept back until more have come.
    kept_back: std::ops::Range<usize>,
}

impl<'a> Download<'a> {
    /// Waits for the snapshot that was asked for with PSYNC, for as long as the master says that it is preparing it.
    pub fn begin(link: &'a Link) -> Result<Download<'a>> {
        let line = read_line(link, Duration::MAX)?;
        let mark = line.strip_prefix("$EOF:").map(Vec::from).filter(|mark| mark.len() == MARK_BYTES);
        let size = line.strip_prefix('$').and_then(|size| size.parse().ok());
        let left = size.or(mark.as_ref().map(|_| u64::MAX)).ok_or_else(|| no_snapshot(link, &line))?;
        Ok(Download { link, size, mark, left, buffer: vec![0; MARK_BYTES + CHUNK_BYTES], kept_back: 0..0 })
    }

    /// The next bytes of the snapshot, or `None` after the last.
    pub fn next_chunk(&mut self) -> Result<Option<&[u8]>> {
        if self.left == 0 {
            return Ok(None);
        }
        let start = self.kept_back.len();
        self.buffer.copy_within(self.kept_back.clone(), 0);
        let room = &mut self.buffer[start..][..self.left.min(CHUNK_BYTES as u64) as usize];
        let read = self.link.with_stream(|stream| stream.read(room))?;
        if read == 0 {
            return Err(no_snapshot(self.link, "it closed the connection before the end"));
        }
        let filled = start + read;
        let is_marked_end = self.mark.as_ref().is_some_and(|mark| self.buffer[..filled].ends_with(mark));
        self.left = if is_marked_end { 0 } else { self.left - read as u64 };
        self.kept_back = filled.saturating_sub(self.mark.as_ref().map_or(0, Vec::len))..filled;
        Ok(Some(&self.buffer[..self.kept_back.start]))
    }
}

/// Reads the next line that is not empty. A master sends empty ones while it prepares a snapshot.
pub fn read_line(link: &Link, timeout: Duration) -> Result<String> {
    let start = Instant::now();
    while start.elapsed() < timeout {
        let mut line = String::new();
        if link.with_stream(|stream| stream.take(LINE_BYTES).read_line(&mut line))? == 0 {
            return Err(no_snapshot(link, "it closed the connection"));
        }
        if !line.trim().is_empty() {
            return Ok(line.trim().to_owned());
        }
    }
    Err(no_snapshot(link, &format!("it has begun none within {timeout:?}")))
}

/// The error for a master that sends no snapshot. `why` may be its error reply.
pub fn no_snapshot(link: &Link, why: &str) -> Error {
    let kind = why.strip_prefix('-').map_or(Kind::Other, |reply| Kind::Reply(reply.into()));
    let why = printable(why.trim_start_matches('-'));
    Error::new(kind, format_args!("Node {} sends no snapshot: {why}. See its log.", link.address))
}
