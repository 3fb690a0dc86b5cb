//! The end of the stream before a node's restart, as far as its append-only file has it.
//!
//! A restarted node has an empty backlog. Without this, a replica that lacks a single byte would copy the whole dataset,
//! and after a restart of all nodes nearly every replica lacks some.
//!
//! The file has the changes and their offsets, but no heartbeats and no messages. PINGs of the same length stand in for
//! those, so that offsets go on counting bytes. Since these are not the bytes that the stream had, they go only to
//! Redoubt nodes and archivers, which need just the data. They make way as the backlog fills.

use std::collections::VecDeque;

use redoubt_wire::resp::value::encode_command;

use super::feed::Feed;

/// The most bytes that a node recalls, which are a few seconds of a busy master's writes.
pub const MOST_BYTES: u64 = 32 << 20;
/// The size from which a run takes no further command, and the size of the longest stand-in.
const PIECE_BYTES: usize = 64 * 1024;
const PING: &[u8] = b"*1\r\n$4\r\nPING\r\n";

/// The changes between two replication offsets.
#[derive(Debug, Default)]
pub struct Refill {
    start: u64,
    end: u64,
    runs: VecDeque<Run>,
}

/// Commands that followed each other in the stream.
#[derive(Debug)]
struct Run {
    offset: u64,
    bytes: Vec<u8>,
}

impl Run {
    fn end(&self) -> u64 {
        self.offset + self.bytes.len() as u64
    }
}

impl Refill {
    /// Begins at `offset`, without any change.
    pub fn at(offset: u64) -> Refill {
        Refill { start: offset, end: offset, runs: VecDeque::new() }
    }

    /// Adds a command that the stream had at `offset`. No change may lie between it and the one before.
    pub fn push(&mut self, offset: u64, command: &[u8]) {
        if offset < self.end {
            // Another history has begun.
            *self = Refill::at(offset);
        }
        match self.runs.back_mut() {
            Some(run) if run.end() == offset && run.bytes.len() < PIECE_BYTES => {
                run.bytes.extend_from_slice(command)
            }
            last => {
                last.into_iter().for_each(|run| run.bytes.shrink_to_fit());
                self.runs.push_back(Run { offset, bytes: command.to_vec() });
            }
        }
        self.end = offset + command.len() as u64;
    }

    /// The offset up to which all changes are known.
    pub(super) fn end(&self) -> u64 {
        self.end
    }

    /// Lets the stream end at `offset`, unless that lies before the last change.
    pub fn ending_at(self, offset: u64) -> Option<Refill> {
        let changed_at = self.runs.back().map_or(self.start, Run::end);
        (changed_at <= offset).then_some(Refill { end: offset, ..self })
    }

    /// Forgets all but the last `bytes` bytes of the stream.
    fn trim(&mut self, bytes: u64) {
        self.start = self.start.max(self.end.saturating_sub(bytes));
        while self.runs.front().is_some_and(|run| run.end() <= self.start) {
            self.runs.pop_front();
        }
    }

    /// The lowest offset from which this leads up to a backlog that begins at `backlog_start`.
    fn start_before(&self, backlog_start: u64) -> Option<u64> {
        (self.end == backlog_start).then_some(self.start)
    }

    /// The stream from `offset`, which lies between two units, to its end.
    fn read_from(&self, mut offset: u64) -> Option<Vec<Vec<u8>>> {
        if !(self.start..=self.end).contains(&offset) {
            return None;
        }
        let mut pieces = Vec::new();
        for run in self.runs.range(self.runs.partition_point(|run| run.end() <= offset)..) {
            pad(&mut pieces, run.offset.saturating_sub(offset) as usize)?;
            pieces.push(run.bytes[offset.saturating_sub(run.offset) as usize..].to_vec());
            offset = run.end();
        }
        pad(&mut pieces, (self.end - offset) as usize)?;
        Some(pieces)
    }
}

impl Feed {
    /// Keeps the end of the stream that the node's files had at its start.
    pub fn set_refill(&mut self, mut refill: Refill) {
        refill.trim(self.config.backlog_size.min(MOST_BYTES));
        self.refill = Some(refill);
    }

    /// The lowest offset from which a node of the in-sync set can continue.
    pub(super) fn lowest_offset(&self) -> Option<u64> {
        let start = self.backlog.as_ref()?.span().start;
        Some(self.refill.as_ref().and_then(|refill| refill.start_before(start)).unwrap_or(start))
    }

    /// The stream from `offset` to the beginning of the backlog, and the offset there.
    pub(super) fn recall_from(&self, offset: u64) -> Option<(Vec<Vec<u8>>, u64)> {
        let (refill, start) = (self.refill.as_ref()?, self.backlog.as_ref()?.span().start);
        refill.start_before(start)?;
        Some((refill.read_from(offset)?, start))
    }

    /// Forgets as much of the stream before the backlog as the backlog has grown.
    pub(super) fn trim_refill(&mut self) {
        let Some(backlog) = &self.backlog else { return };
        self.refill.take_if(|refill| refill.start_before(backlog.span().start).is_none());
        if let Some(refill) = &mut self.refill {
            refill.trim(backlog.size_limit().saturating_sub(backlog.histlen()));
        }
    }
}

/// Appends PINGs of exactly `bytes` bytes. There are none for a few lengths below that of the shortest heartbeat.
fn pad(pieces: &mut Vec<Vec<u8>>, mut bytes: usize) -> Option<()> {
    while bytes > 0 {
        let wanted = if bytes > 2 * PIECE_BYTES { PIECE_BYTES } else { bytes };
        let ping = ping_of(wanted).or_else(|| (wanted > PING.len()).then(|| PING.to_vec()))?;
        bytes -= ping.len();
        pieces.push(ping);
    }
    Some(())
}

/// Whether a command of the stream stands in for others. A master's own PING has no argument.
pub fn is_stand_in(args: &[&[u8]]) -> bool {
    matches!(args, [b"PING", _])
}

/// One PING of exactly `bytes` bytes.
fn ping_of(bytes: usize) -> Option<Vec<u8>> {
    if bytes == PING.len() {
        return Some(PING.to_vec());
    }
    let room = bytes.checked_sub(PING.len() + "$\r\n\r\n".len())?;
    let length = (room.saturating_sub(6)..room).find(|length| length + length.to_string().len() == room)?;
    let mut ping = Vec::with_capacity(bytes);
    encode_command(&mut ping, &[&b"PING"[..], &vec![b'.'; length]]);
    Some(ping)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::master_stream::StreamReader;

    const SET: &[u8] = b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n";

    /// The offsets at which a replica that continues from `offset` runs a SET, and the offset at which it ends.
    fn follow(refill: &Refill, mut offset: u64) -> Option<(Vec<u64>, u64)> {
        let (mut reader, mut sets) = (StreamReader::default(), Vec::new());
        reader.push(&refill.read_from(offset)?.concat());
        loop {
            reader.advance().unwrap();
            let Some(is_set) = reader.command().map(|command| command.args[0] == b"SET") else {
                return Some((sets, offset));
            };
            sets.extend(is_set.then_some(offset));
            offset += reader.finish_unit().len() as u64;
        }
    }

    #[test]
    fn a_replica_gets_the_changes_at_their_offsets_from_any_unit_on() {
        let mut refill = Refill::at(100);
        [200, 227, 300].into_iter().for_each(|offset| refill.push(offset, SET));
        let mut refill = refill.ending_at(400).unwrap();
        assert_eq!(follow(&refill, 100), Some((vec![200, 227, 300], 400)));
        assert_eq!(follow(&refill, 227), Some((vec![227, 300], 400)));
        assert_eq!(follow(&refill, 286), Some((vec![300], 400)));
        assert_eq!(follow(&refill, 99), None);
        refill.trim(114);
        assert_eq!((follow(&refill, 227), follow(&refill, 286)), (None, Some((vec![300], 400))));
        assert!(refill.ending_at(310).is_none());
    }

    #[test]
    fn heartbeats_and_messages_of_any_length_have_stand_ins() {
        for bytes in [14, 28, 29].into_iter().chain(31..1100).chain([10_023, 131_073, 1_000_000]) {
            assert_eq!(follow(&Refill::at(0).ending_at(bytes).unwrap(), 0), Some((vec![], bytes)));
        }
    }

    #[test]
    fn an_earlier_history_is_forgotten() {
        let mut refill = Refill::at(500);
        refill.push(500, SET);
        refill.push(100, SET);
        assert_eq!(follow(&refill, 100), Some((vec![100], 127)));
    }
}
