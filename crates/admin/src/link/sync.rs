//! Receives a master's snapshot and its stream as a replica does, for `backup`, `move` and the archive.
//!
//! A snapshot comes in one of two frames: `$<length>` and that many bytes, or `$EOF:<mark>` and bytes until the same forty
//! characters come again. The link has asked for no stream, so nothing follows the mark.

use std::convert::Infallible;
use std::io::{self, BufRead, ErrorKind, Read};
use std::time::{Duration, Instant};

use redoubt_net::blocking::Connection;
use redoubt_wire::resp::value::Value;

use crate::link::Link;
use crate::link::info::Info;
use crate::terminal::printable;
use crate::{Error, Kind, Result};

const CHUNK_BYTES: usize = 256 << 10;
const ACK_PERIOD: Duration = Duration::from_secs(1);
const LINE_BYTES: u64 = 1024;
const MARK_BYTES: usize = 40;

/// Makes the next PSYNC on this link ask for a snapshot without a stream. `info` is the master's. Returns an error reply
/// of a master that will send a stream too, as one before Redis 6.2 does.
pub fn want_snapshot(link: &Link, info: &Info) -> Result<Value> {
    // For a reader of unknown version, Valkey 9 writes an older format, and fails at the first field that expires.
    if let version @ [_, ..] = info.valkey_version.as_bytes() {
        link.try_words(&[b"REPLCONF", b"version", version])?;
    }
    link.try_call("REPLCONF rdb-only 1")
}

/// The replication id and the offset at which the snapshot is taken, if this line announces one.
pub fn place_of_snapshot(line: &str) -> Option<(&str, u64)> {
    let (history, offset) = line.strip_prefix("+FULLRESYNC ")?.split_once(' ')?;
    Some((history, offset.parse().ok()?))
}

/// Waits for the snapshot that was asked for, for as long as the master says that it is preparing it, and hands it to
/// `take` chunk by chunk. `announce` gets its size, if the master knows that in advance.
pub fn download(link: &Link, announce: impl FnOnce(u64), mut take: impl FnMut(&[u8]) -> Result) -> Result {
    let line = read_line(link, Duration::MAX)?;
    let mark = line.strip_prefix("$EOF:").map(str::as_bytes).filter(|mark| mark.len() == MARK_BYTES);
    let size = line.strip_prefix('$').and_then(|size| size.parse().ok());
    let mut left = size.or(mark.map(|_| u64::MAX)).ok_or_else(|| no_snapshot(link, &line))?;
    if let Some(size) = size {
        announce(size);
    }
    // The bytes that may be the start of the mark are kept back until more have come.
    let (mut buffer, mut kept_back) = (vec![0; MARK_BYTES + CHUNK_BYTES], 0);
    while left > 0 {
        let room = &mut buffer[kept_back..][..left.min(CHUNK_BYTES as u64) as usize];
        let read = link.with_stream(|stream| stream.read(room))?;
        if read == 0 {
            return Err(no_snapshot(link, "it closed the connection before the end"));
        }
        let filled = kept_back + read;
        left = if mark.is_some_and(|mark| buffer[..filled].ends_with(mark)) { 0 } else { left - read as u64 };
        kept_back = filled.min(mark.map_or(0, <[u8]>::len));
        take(&buffer[..filled - kept_back])?;
        buffer.copy_within(filled - kept_back..filled, 0);
    }
    Ok(())
}

/// Hands the stream to `take` until either fails, and no bytes after each second of silence. It acknowledges only the
/// offset 0, which satisfies no WAIT.
pub fn follow(
    stream: &mut Connection,
    mut take: impl FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<Infallible> {
    stream.set_timeouts(ACK_PERIOD, 10 * ACK_PERIOD)?;
    let (mut buffer, mut ack_due) = (vec![0; CHUNK_BYTES], Instant::now());
    loop {
        if ack_due <= Instant::now() {
            ack_due = Instant::now() + ACK_PERIOD;
            stream.send(&["REPLCONF", "ACK", "0"])?;
        }
        match stream.read(&mut buffer) {
            Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
            Ok(len) => take(&buffer[..len])?,
            Err(error) if matches!(error.kind(), ErrorKind::TimedOut | ErrorKind::Interrupted) => take(&[])?,
            Err(error) => return Err(error),
        }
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
