//! Streams: their nodes, then the stream's metadata, then the consumer groups.
//!
//! ```text
//! nodes:     count, then for each its ID (a string of 16 bytes) and its listpack
//! the whole: length, last ID; since version 10 of the format the first ID, the greatest deleted one, entries added
//! groups:    count, then for each its name, last ID, entries read (since version 10), what is pending, consumers
//! pending:   count, then for each its ID (16 bytes), when it was delivered (8 bytes), how often
//! consumers: count, then for each its name, when it was seen, when active (since version 11), the IDs it has pending
//! released:  since version 14, behind each group's consumers: count, then the IDs that XNACK has released
//! producers: since version 13, at the end (`producers.rs`)
//! ```
//!
//! Released entries are written as those of a consumer with the empty name, which every version reads.

use redoubt_keyspace::object::Value;
use redoubt_values::stream::{Consumer, Group, Node, StreamId};
use redoubt_values::{ListPack, Stream};

use super::super::encode::{Encoder, Head};
use super::super::scan::{Scan, Scanner};
use super::super::{VERSION_OF_PRODUCERS, kind};
use super::{Pause, ValueLimits, producers};

/// Writes a stream in RDB format.
pub(super) fn encode<E>(
    out: &mut Encoder,
    head: Head<'_>,
    stream: &Stream,
    pause: &mut Pause<'_, E>,
) -> Result<(), E> {
    // A payload names its version at its end, so it can take a newer one than was asked for.
    let holds_producers = match head {
        Head::Payload => out.keeps_producers,
        Head::Key { .. } => out.version() >= VERSION_OF_PRODUCERS,
    };
    let stored_producers = stream.stored_producers().filter(|_| holds_producers);
    let kind = match out.version() {
        _ if stored_producers.is_some() => kind::STREAM_LISTPACKS_4,
        0..=9 => kind::STREAM_LISTPACKS,
        10 => kind::STREAM_LISTPACKS_2,
        _ => kind::STREAM_LISTPACKS_3,
    };
    let log = &stream.log;
    out.begin(head, kind);
    out.length(log.node_count() as u64);
    for node in log.nodes() {
        out.text(&node.id().to_bytes());
        out.text(node.pack().as_bytes());
        pause(out)?;
    }
    out.length(log.len() as u64);
    id(out, log.last_id);
    if kind != kind::STREAM_LISTPACKS {
        id(out, log.first_entry_id().unwrap_or_default());
        id(out, log.max_deleted_id);
        out.length(log.entries_added);
    }
    out.length(stream.groups().len() as u64);
    for group in stream.groups() {
        out.text(group.name());
        id(out, group.last_id);
        if kind != kind::STREAM_LISTPACKS {
            out.length(group.entries_read.unwrap_or(NOT_KNOWN));
        }
        out.length(group.pending().len() as u64);
        for pending in group.pending().iter() {
            out.out.extend_from_slice(&pending.id.to_bytes());
            out.out.extend_from_slice(&pending.delivered_ms.to_le_bytes());
            out.length(pending.deliveries);
            pause(out)?;
        }
        out.length(group.consumers().len() as u64);
        for consumer in group.consumers() {
            encode_consumer(out, consumer, kind, pause)?;
        }
    }
    stored_producers.map_or(Ok(()), |stored| producers::encode(out, stored, pause))
}

fn encode_consumer<E>(
    out: &mut Encoder,
    consumer: &Consumer,
    kind: u8,
    pause: &mut Pause<'_, E>,
) -> Result<(), E> {
    out.text(consumer.name());
    out.out.extend_from_slice(&consumer.seen_ms.to_le_bytes());
    if kind >= kind::STREAM_LISTPACKS_3 {
        out.out.extend_from_slice(&consumer.active_ms.unwrap_or(-1).to_le_bytes());
    }
    out.length(consumer.pending().len() as u64);
    for id in consumer.pending().iter() {
        out.out.extend_from_slice(&id.to_bytes());
        pause(out)?;
    }
    pause(out)
}

/// The value -1, which marks an unknown count of entries read.
const NOT_KNOWN: u64 = u64::MAX;

fn id(out: &mut Encoder, id: StreamId) {
    out.length(id.ms);
    out.length(id.seq);
}

/// A stream being read. Its state is boxed, since it is larger than that of other types.
pub(super) struct Reader(Box<Loading>);

impl Reader {
    pub(super) fn new(kind: u8) -> Option<Self> {
        kind::is_stream(kind).then(|| Reader(Box::new(Loading::new(kind))))
    }

    pub(super) fn read(&mut self, scanner: &mut Scanner, limits: &ValueLimits) -> Scan<Option<Value>> {
        self.0.read(scanner, limits)
    }
}

/// A stream value that is partly read.
struct Loading {
    kind: u8,
    stream: Stream,
    /// The numbers read so far of a group of numbers that is parsed as a whole.
    numbers: Vec<u64>,
    groups_left: u64,
    group: Option<LoadedGroup>,
    producers: producers::Reader,
    step: Step,
}

/// The part of the stream to read next.
#[derive(Clone, Copy)]
enum Step {
    NodeCount,
    /// Next to read: the ID of one of the stream's nodes.
    Nodes {
        left: u64,
    },
    Node {
        left: u64,
        id: StreamId,
    },
    /// Next to read: the stream's metadata, and the number of consumer groups.
    Whole,
    /// Next to read: a consumer group's name.
    Groups,
    /// Next to read: a consumer group's other properties, and its number of pending entries.
    Group,
    /// Next to read: the ID of a pending entry, with the time of its delivery.
    Pending {
        left: u64,
    },
    Deliveries {
        left: u64,
    },
    ConsumerCount,
    /// Next to read: a consumer's name.
    Consumers {
        left: u64,
    },
    Seen {
        left: u64,
    },
    Active {
        left: u64,
    },
    HeldCount {
        left: u64,
    },
    /// Next to read: the ID of an entry that is pending with the last consumer.
    Held {
        left: u64,
        ids: u64,
    },
    ReleasedCount,
    /// Next to read: the ID of a pending entry that has no consumer.
    Released {
        left: u64,
    },
    Producers,
    End,
}

/// A consumer group being loaded, whose pending entries have no consumers yet.
struct LoadedGroup {
    group: Group,
    /// The group's pending entries, in the order of their IDs.
    pending: Vec<LoadedPending>,
    /// Names of the consumers read so far.
    consumers: Vec<Vec<u8>>,
}

struct LoadedPending {
    id: StreamId,
    delivered_ms: i64,
    deliveries: u64,
    /// The index of the pending entry's consumer.
    consumer: Option<usize>,
}

impl Loading {
    fn new(kind: u8) -> Self {
        let (stream, numbers) = (Stream::new(), Vec::new());
        Loading {
            kind,
            stream,
            numbers,
            groups_left: 0,
            group: None,
            producers: producers::Reader::new(),
            step: Step::NodeCount,
        }
    }

    /// Reads `N` numbers.
    fn numbers<const N: usize>(&mut self, scanner: &mut Scanner) -> Scan<[u64; N]> {
        while self.numbers.len() < N {
            self.numbers.push(scanner.number()?);
        }
        let read = std::array::from_fn(|index| self.numbers[index]);
        self.numbers.clear();
        Ok(read)
    }

    /// The consumer group that is being read.
    fn group(&mut self) -> &mut LoadedGroup {
        self.group.as_mut().expect("a group's name comes before all else of it")
    }

    fn read(&mut self, scanner: &mut Scanner, limits: &ValueLimits) -> Scan<Option<Value>> {
        loop {
            self.step = match self.step {
                Step::NodeCount => Step::Nodes { left: scanner.number()? },
                Step::Nodes { left: 0 } => Step::Whole,
                Step::Nodes { left } => {
                    let bytes = scanner.string()?.with_bytes(|bytes| bytes.try_into().ok());
                    let bytes = bytes.ok_or_else(|| {
                        scanner.corrupt("Stream node key entry is not the size of a stream ID")
                    })?;
                    Step::Node { left, id: StreamId::from_bytes(bytes) }
                }
                Step::Node { left, id } => {
                    let pack = scanner.string()?.with_bytes(|bytes| ListPack::from_bytes(bytes));
                    let node = pack.and_then(|pack| Node::from_parts(id, pack));
                    node.and_then(|node| self.stream.log.push_node(node))
                        .map_err(|_| scanner.corrupt("Stream listpack integrity check failed."))?;
                    Step::Nodes { left: left - 1 }
                }
                Step::Whole => {
                    self.read_whole(scanner)?;
                    Step::Groups
                }
                Step::Groups if self.groups_left == 0 && self.kind >= kind::STREAM_LISTPACKS_4 => {
                    Step::Producers
                }
                Step::Groups if self.groups_left == 0 => Step::End,
                Step::Producers => {
                    self.stream.producers = self.producers.read(scanner, limits.retention)?;
                    Step::End
                }
                Step::End => {
                    return Ok(Some(Value::Stream(Box::new(std::mem::take(&mut self.stream)))));
                }
                Step::Groups => {
                    let name = scanner.string()?.into_vec();
                    let group = Group::new(&name, StreamId::MIN, None);
                    self.group = Some(LoadedGroup { group, pending: Vec::new(), consumers: Vec::new() });
                    Step::Group
                }
                Step::Group => Step::Pending { left: self.read_group(scanner)? },
                Step::Pending { left: 0 } => Step::ConsumerCount,
                Step::Pending { left } => {
                    let bytes = scanner.bytes::<24>()?;
                    let (id, time) = bytes.split_at(16);
                    let id = StreamId::from_bytes(id.try_into().expect("16 bytes"));
                    let delivered_ms = i64::from_le_bytes(time.try_into().expect("8 bytes"));
                    let pending = &mut self.group().pending;
                    if pending.last().is_some_and(|last| last.id >= id) {
                        return Err(scanner.corrupt("Stream PEL entries are not in order").into());
                    }
                    pending.push(LoadedPending { id, delivered_ms, deliveries: 0, consumer: None });
                    Step::Deliveries { left }
                }
                Step::Deliveries { left } => {
                    let deliveries = scanner.number()?;
                    if let Some(last) = self.group().pending.last_mut() {
                        last.deliveries = deliveries;
                    }
                    Step::Pending { left: left - 1 }
                }
                Step::ConsumerCount => Step::Consumers { left: scanner.number()? },
                Step::Consumers { left: 0 } if self.kind >= kind::STREAM_LISTPACKS_5 => Step::ReleasedCount,
                Step::Consumers { left: 0 } | Step::Released { left: 0 } => {
                    self.end_group(scanner)?;
                    Step::Groups
                }
                Step::ReleasedCount => {
                    let left = scanner.number()?;
                    self.group().consumers.push(Vec::new());
                    Step::Released { left }
                }
                Step::Released { left } => {
                    self.read_held(scanner)?.delivered_ms = 0;
                    Step::Released { left: left - 1 }
                }
                Step::Consumers { left } => {
                    let name = scanner.string()?.into_vec();
                    self.group().consumers.push(name);
                    Step::Seen { left }
                }
                Step::Seen { left } => {
                    let seen_ms = i64::from_le_bytes(scanner.bytes()?);
                    let has_active_time = self.kind >= kind::STREAM_LISTPACKS_3;
                    let LoadedGroup { group, consumers, .. } = self.group();
                    let name = consumers.last().map_or(&[][..], Vec::as_slice);
                    if !group.add_consumer(name, seen_ms) {
                        return Err(scanner.corrupt("Duplicate stream consumer detected.").into());
                    }
                    if has_active_time {
                        Step::Active { left }
                    } else {
                        group.active(name, seen_ms);
                        Step::HeldCount { left }
                    }
                }
                Step::Active { left } => {
                    let active_ms = i64::from_le_bytes(scanner.bytes()?);
                    let LoadedGroup { group, consumers, .. } = self.group();
                    if let Some(name) = consumers.last().filter(|_| active_ms >= 0) {
                        group.active(name, active_ms);
                    }
                    Step::HeldCount { left }
                }
                Step::HeldCount { left } => Step::Held { left, ids: scanner.number()? },
                Step::Held { left, ids: 0 } => Step::Consumers { left: left - 1 },
                Step::Held { left, ids } => {
                    self.read_held(scanner)?;
                    Step::Held { left, ids: ids - 1 }
                }
            };
        }
    }

    /// Reads the ID of a pending entry, and gives that entry to the last consumer.
    fn read_held(&mut self, scanner: &mut Scanner) -> Scan<&mut LoadedPending> {
        let id = StreamId::from_bytes(scanner.bytes()?);
        let LoadedGroup { pending, consumers, .. } = self.group();
        let Ok(index) = pending.binary_search_by_key(&id, |pending| pending.id) else {
            return Err(scanner.corrupt("Consumer entry not found in group global PEL").into());
        };
        if pending[index].consumer.replace(consumers.len() - 1).is_some() {
            return Err(scanner.corrupt("Duplicated consumer PEL entry").into());
        }
        Ok(&mut pending[index])
    }

    /// Reads the stream's metadata, and the number of groups.
    fn read_whole(&mut self, scanner: &mut Scanner) -> Scan<()> {
        let id = |ms, seq| StreamId { ms, seq };
        // Skip the stored length and first ID: both follow from the stream's nodes.
        let (last, max_deleted, entries_added, groups) = if self.kind == kind::STREAM_LISTPACKS {
            let [_, ms, seq, groups] = self.numbers(scanner)?;
            (id(ms, seq), StreamId::MIN, self.stream.len() as u64, groups)
        } else {
            let [_, ms, seq, _, _, deleted_ms, deleted_seq, added, groups] = self.numbers(scanner)?;
            (id(ms, seq), id(deleted_ms, deleted_seq), added, groups)
        };
        let log = &mut self.stream.log;
        if log.last_entry_id().is_some_and(|entry| entry > last) {
            return Err(scanner.corrupt("Stream has entries behind its last ID").into());
        }
        log.set_last_id(last);
        (log.max_deleted_id, log.entries_added) = (max_deleted, entries_added);
        self.groups_left = groups;
        Ok(())
    }

    /// Reads a group's properties; returns how many entries are pending.
    fn read_group(&mut self, scanner: &mut Scanner) -> Scan<u64> {
        let (last_id, entries_read, pending) = if self.kind == kind::STREAM_LISTPACKS {
            let [ms, seq, pending] = self.numbers(scanner)?;
            let last_id = StreamId { ms, seq };
            (last_id, self.stream.log.entries_up_to(last_id), pending)
        } else {
            let [ms, seq, entries_read, pending] = self.numbers(scanner)?;
            (StreamId { ms, seq }, Some(entries_read).filter(|read| i64::try_from(*read).is_ok()), pending)
        };
        let group = &mut self.group().group;
        (group.last_id, group.entries_read) = (last_id, entries_read);
        Ok(pending)
    }

    /// Assigns the pending entries to their consumers, and adds the group to the stream.
    fn end_group(&mut self, scanner: &Scanner) -> Scan<()> {
        let LoadedGroup { mut group, pending, consumers } =
            self.group.take().expect("a group's name comes before all else of it");
        for LoadedPending { id, delivered_ms, deliveries, consumer } in pending {
            let Some(consumer) = consumer else {
                return Err(scanner.corrupt("Stream CG PEL entry without consumer").into());
            };
            group.assign(id, &consumers[consumer], delivered_ms, deliveries);
        }
        if !self.stream.add_group(group) {
            return Err(scanner.corrupt("Duplicated consumer group name").into());
        }
        self.groups_left -= 1;
        Ok(())
    }
}
