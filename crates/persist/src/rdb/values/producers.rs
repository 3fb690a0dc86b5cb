//! The idempotent producers of a stream, which follow its consumer groups since version 13.
//!
//! ```text
//! retention: the duration in seconds, the most records of a producer
//! producers: count, then for each its name and its records
//! records:   count, then for each the message's ID (a string) and the entry's ID (two numbers)
//! counters:  records ever added, duplicates
//! ```

use redoubt_values::stream::{Producers, Retention, StreamId};

use super::super::encode::Encoder;
use super::super::scan::{Scan, Scanner};
use super::Pause;

/// Writes a stream's producers.
pub(super) fn encode<E>(out: &mut Encoder, producers: &Producers, pause: &mut Pause<'_, E>) -> Result<(), E> {
    out.length(producers.retention().duration_secs.into());
    out.length(producers.retention().max_records.into());
    out.length(producers.all().len() as u64);
    for records in producers.all() {
        out.text(records.name());
        out.length(records.count() as u64);
        for (message, entry) in records.iter() {
            out.text(message);
            out.length(entry.ms);
            out.length(entry.seq);
            pause(out)?;
        }
    }
    out.length(producers.added);
    out.length(producers.duplicates);
    Ok(())
}

/// A stream's producers that are partly read.
pub(super) struct Reader {
    producers: Producers,
    producers_left: u64,
    records_left: u64,
    /// The name of the producer, and the ID of the message, that are being read.
    producer: Vec<u8>,
    message: Vec<u8>,
    step: Step,
}

/// The part to read next.
#[derive(Clone, Copy)]
enum Step {
    Duration,
    MaxRecords { duration_secs: u32 },
    ProducerCount,
    Producer,
    RecordCount,
    Message,
    EntryTime,
    EntrySequence { ms: u64 },
    Duplicates,
}

impl Reader {
    pub(super) fn new() -> Reader {
        Reader {
            producers: Producers::new(Retention::DEFAULT),
            producers_left: 0,
            records_left: 0,
            producer: Vec::new(),
            message: Vec::new(),
            step: Step::Duration,
        }
    }

    /// Reads the producers. Redis writes them for every stream: the result is `None` for one that has never had any,
    /// and whose retention is the `usual` one.
    pub(super) fn read(&mut self, scanner: &mut Scanner, usual: Retention) -> Scan<Option<Box<Producers>>> {
        loop {
            self.step = match self.step {
                Step::Duration => match u32::try_from(scanner.number()?) {
                    Ok(duration_secs) if Retention::DURATIONS_SECS.contains(&duration_secs) => {
                        Step::MaxRecords { duration_secs }
                    }
                    _ => return Err(scanner.corrupt("Stream IDMP duration out of range").into()),
                },
                Step::MaxRecords { duration_secs } => match u32::try_from(scanner.number()?) {
                    Ok(max_records) if Retention::MAX_RECORDS.contains(&max_records) => {
                        self.producers.set_retention(Retention { duration_secs, max_records });
                        self.producers.has_own_retention = self.producers.retention() != usual;
                        Step::ProducerCount
                    }
                    _ => return Err(scanner.corrupt("Stream IDMP max entries out of range").into()),
                },
                Step::ProducerCount => {
                    self.producers_left = scanner.number()?;
                    Step::Producer
                }
                Step::Producer if self.producers_left == 0 => {
                    self.producers.added = scanner.number()?;
                    Step::Duplicates
                }
                Step::Producer => {
                    self.producer = scanner.string()?.into_vec();
                    self.producers_left -= 1;
                    Step::RecordCount
                }
                Step::RecordCount => {
                    self.records_left = scanner.number()?;
                    Step::Message
                }
                Step::Message if self.records_left == 0 => Step::Producer,
                Step::Message => {
                    self.message = scanner.string()?.into_vec();
                    self.records_left -= 1;
                    Step::EntryTime
                }
                Step::EntryTime => Step::EntrySequence { ms: scanner.number()? },
                Step::EntrySequence { ms } => {
                    let entry = StreamId { ms, seq: scanner.number()? };
                    // No command could recreate such a record in an append-only file.
                    if entry == StreamId::MIN || self.producer.is_empty() || self.message.is_empty() {
                        return Err(scanner.corrupt("Stream IDMP entry has an empty ID").into());
                    }
                    self.producers.record(&self.producer, &self.message, entry);
                    Step::Message
                }
                Step::Duplicates => {
                    self.producers.duplicates = scanner.number()?;
                    let is_used = self.producers.must_be_stored() || self.producers.added > 0;
                    return Ok(is_used.then(|| Box::new(self.producers.clone())));
                }
            };
        }
    }
}
