//! Reads commands back: bytes in, commands and annotations out, and the offset up to which the file is intact.
//!
//! The scanner does no I/O. It holds the bytes of the record that it is in, and no more than were fed to it, whatever lengths
//! the file claims:
//!
//! ```text
//! loop {
//!     match scanner.next()? {
//!         Step::Command => …,                                          // its arguments are scanner.args()
//!         Step::Annotation(annotation) => …,
//!         Step::More => if scanner.read_from(&mut file)? == 0 { break },   // the end of the file
//!     }
//! }
//! scanner.ending()                     // whole, cut off, or damaged before its end
//! ```
//!
//! A *unit* is a command, or all from MULTI to EXEC. A file that ends in the midst of one was cut off by a crash: everything
//! up to [`Scanner::whole`] is as it was written. Anything else that is wrong is damage, and no reason to drop what follows it.
//!
//! A checksum stands behind the commands that it covers (`sum.rs`). So after damage, a caller must not keep what it has
//! made of the commands beyond [`Scanner::proven`].

use std::io::{self, Read};

use memchr::memmem;
use redoubt_wire::quoting::Span;
use redoubt_wire::resp::number::parse_integer;
use smallvec::SmallVec;

use super::annotation::{Annotation, History, HistoryPoint};
use super::sum::{LINE_BYTES, RunningSum, last_sum};

/// The number of bytes read at a time.
const CHUNK_BYTES: u64 = 256 * 1024;
/// Longest annotation in bytes, as in Redis.
const ANNOTATION_MAX: usize = 1024;
/// Longest argument that is accepted whatever the directives say: the default of `proto-max-bulk-len`.
pub const ARGUMENT_MAX: u64 = 512 << 20;
/// The number of argument spans whose memory is kept from one command to the next.
const KEPT_SPANS: usize = 4096;

/// The arguments of a command, its name first.
pub type Args<'a> = SmallVec<&'a [u8], 8>;

/// The result of [`Scanner::next`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// A command, whose arguments [`Scanner::args`] gives.
    Command,
    /// An annotation.
    Annotation(Annotation),
    /// The next record is incomplete, so the scanner needs more bytes.
    More,
}

/// Bytes that no writer of an append-only file produces.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("offset {offset}: {what}")]
pub struct Damage {
    /// The offset of the damaged bytes in the file.
    pub offset: u64,
    /// A description of the damage, in redis-check-aof's words where it has some.
    pub what: String,
}

/// The ways in which an AOF file can end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ending {
    /// The file ends after a complete command or transaction.
    Whole,
    /// The file ends in the middle of a command.
    InCommand,
    /// The file ends in the middle of a transaction, between two of its commands.
    InTransaction,
    /// The file ends in a command whose wrong length makes it cover later commands, so the data after it may be good.
    Damaged(Damage),
}

/// An incremental parser for one AOF file.
#[derive(Debug)]
pub struct Scanner {
    /// The buffered bytes, from the current record on.
    buf: Vec<u8>,
    /// The file offset of the first byte of `buf`.
    base: u64,
    /// Where in `buf` the current record begins.
    start: usize,
    /// The offset up to which the current record has been parsed.
    pos: usize,
    /// The arguments parsed so far, as offsets from `start`.
    spans: Vec<Span>,
    /// The number of the current command's arguments that are still to come.
    missing: u64,
    /// The last call of `next` has completed the current record.
    complete: bool,
    argument_max: u64,
    whole: u64,
    in_transaction: bool,
    history: History,
    history_of_whole: History,
    sum: RunningSum,
    /// Where in `buf` the bytes begin that `sum` lacks.
    summed: usize,
    proven: u64,
    /// A later sum has shown that the file is right up to this offset.
    checked: u64,
    /// The size of the increment before this file, if there is one.
    previous_bytes: Option<u64>,
    checks: bool,
}

impl Scanner {
    /// Creates a scanner at `offset` of a file, where a command or transaction begins. Arguments may be as long as
    /// `argument_max` bytes.
    pub fn new(offset: u64, argument_max: u64) -> Scanner {
        Scanner {
            buf: Vec::new(),
            base: offset,
            start: 0,
            pos: 0,
            spans: Vec::new(),
            missing: 0,
            complete: false,
            argument_max: argument_max.max(ARGUMENT_MAX),
            whole: offset,
            in_transaction: false,
            history: History::default(),
            history_of_whole: History::default(),
            sum: RunningSum::default(),
            summed: 0,
            proven: offset,
            checked: offset,
            previous_bytes: None,
            checks: true,
        }
    }

    /// Sets the position in a replication history at which the data before this file end.
    #[must_use]
    pub fn after(mut self, place: Option<HistoryPoint>) -> Scanner {
        self.history = History::after(place);
        self.history_of_whole = self.history;
        self
    }

    /// Sets the result of [`Manifest::bytes_before`](super::Manifest::bytes_before) for this file, which may name that size.
    #[must_use]
    pub fn behind(mut self, previous_bytes: Option<u64>) -> Scanner {
        self.previous_bytes = previous_bytes;
        self
    }

    /// Makes the scanner pass over checksums and sizes, for a file that was edited on purpose.
    #[must_use]
    pub fn without_checks(mut self) -> Scanner {
        self.checks = false;
        self
    }

    /// Adds the next bytes of the file.
    pub fn feed(&mut self, bytes: &[u8]) {
        self.make_room();
        self.buf.extend_from_slice(bytes);
        self.check_ahead();
    }

    /// Adds the next bytes of `source`. Returns their number, which is 0 at its end.
    ///
    /// # Errors
    /// Returns any error from reading `source`.
    pub fn read_from(&mut self, source: &mut impl Read) -> io::Result<usize> {
        self.make_room();
        let read = source.by_ref().take(CHUNK_BYTES).read_to_end(&mut self.buf)?;
        self.check_ahead();
        Ok(read)
    }

    /// Checks the last sum in the buffer. It covers all earlier ones, which then need no check of their own. That halves
    /// the cost of a file in which each command has a sum.
    fn check_ahead(&mut self) {
        // The buffer holds more than two chunks only within one large command.
        if !self.checks || self.buf.len() > 2 * CHUNK_BYTES as usize {
            return;
        }
        let Some((at, written)) = last_sum(&self.buf) else { return };
        let mut sum = self.sum.clone();
        sum.add(&self.buf[..at]);
        if sum.value() == written {
            self.checked = self.base + at as u64;
        }
    }

    /// Drops the records that are already processed.
    fn make_room(&mut self) {
        self.finish_record();
        self.sum.add(&self.buf[std::mem::take(&mut self.summed)..self.start]);
        self.buf.drain(..self.start);
        self.base += self.start as u64;
        self.start = 0;
        if self.buf.is_empty() && self.buf.capacity() > 4 * CHUNK_BYTES as usize {
            // Free the buffer: one large command must not pin its memory until the end of the file.
            self.buf = Vec::new();
        }
    }

    fn finish_record(&mut self) {
        if std::mem::take(&mut self.complete) {
            self.start += std::mem::take(&mut self.pos);
            self.spans.clear();
            self.spans.shrink_to(KEPT_SPANS);
        }
    }

    /// The file offset of the record that `next` returned last, or of the incomplete one.
    pub fn offset(&self) -> u64 {
        self.base + self.start as u64
    }

    /// The file offset of the record that the next call of `next` will read.
    pub fn offset_of_next(&self) -> u64 {
        self.offset() + if self.complete { self.pos as u64 } else { 0 }
    }

    /// The offset up to which the file consists of complete commands and transactions.
    pub fn whole(&self) -> u64 {
        self.whole
    }

    /// The offset up to which checksums have proven the file to be as it was written.
    pub fn proven(&self) -> u64 {
        self.proven
    }

    /// The sum of all records that were read, for a writer that continues the file behind them.
    pub fn sum(&self) -> RunningSum {
        let mut sum = self.sum.clone();
        sum.add(&self.buf[self.summed..(self.offset_of_next() - self.base) as usize]);
        sum
    }

    /// Whether the scanner is between a MULTI and its EXEC.
    pub fn in_transaction(&self) -> bool {
        self.in_transaction
    }

    /// The position in the replication history that corresponds to [`Scanner::whole`], if the file records one.
    pub fn place(&self) -> Option<HistoryPoint> {
        self.history_of_whole.place()
    }

    /// Parses the next record from the bytes fed so far.
    ///
    /// # Errors
    /// Returns the first damage found. After that, only [`Scanner::whole`], [`Scanner::proven`] and
    /// [`Scanner::rest_is_blank`] are usable.
    #[expect(clippy::should_implement_trait, reason = "unlike an iterator it can ask for more")]
    pub fn next(&mut self) -> Result<Step, Damage> {
        self.finish_record();
        if self.missing == 0 && self.spans.is_empty() {
            match self.buf.get(self.start) {
                None => return Ok(Step::More),
                Some(b'#') => return self.annotation(),
                Some(_) => {
                    let Some((count, length)) = self.number(0, b'*')? else { return Ok(Step::More) };
                    if count == 0 {
                        return Err(self.damage(0, "a command without arguments"));
                    }
                    (self.missing, self.pos) = (count, length);
                }
            }
        }
        while self.missing > 0 {
            let Some((length, head)) = self.number(self.pos, b'$')? else { return Ok(Step::More) };
            if length > self.argument_max {
                let what = format!(
                    "an argument of {length} bytes (at most {}, or proto-max-bulk-len if that is more)",
                    self.argument_max
                );
                return Err(self.damage(self.pos, what));
            }
            let span = Span { start: self.pos + head, len: length as usize };
            let end = span.start + span.len;
            match self.buf[self.start..].get(end..end + 2) {
                None => return Ok(Step::More),
                Some(b"\r\n") => {}
                Some(other) => {
                    let what = format!("Expected \\r\\n, got: {:02x}{:02x}", other[0], other[1]);
                    return Err(self.damage(end + usize::from(other[0] == b'\r'), what));
                }
            }
            self.spans.push(span);
            self.pos = end + 2;
            self.missing -= 1;
        }
        self.command()
    }

    fn annotation(&mut self) -> Result<Step, Damage> {
        let record = &self.buf[self.start..];
        let Some(end) = memchr::memchr2(b'\n', 0, &record[..record.len().min(ANNOTATION_MAX)]) else {
            return match record.len() < ANNOTATION_MAX {
                true => Ok(Step::More),
                false => Err(self.damage(0, "an annotation without end")),
            };
        };
        if record[end] == 0 {
            return Err(self.damage(end, "a zero byte in an annotation"));
        }
        let annotation = Annotation::parse(&record[..end]);
        self.pos = end + 1;
        match annotation {
            Annotation::Sum(sum) if self.checks => self.check_sum(sum)?,
            Annotation::After(bytes) if self.checks => self.check_previous(bytes)?,
            _ => self.history.annotate(annotation),
        }
        self.end_record();
        Ok(Step::Annotation(annotation))
    }

    fn check_sum(&mut self, written: u32) -> Result<(), Damage> {
        if self.offset() >= self.checked {
            self.sum.add(&self.buf[self.summed..self.start]);
            self.summed = self.start;
            if self.sum.value() != written {
                self.whole = self.proven;
                let what = format!("the checksum is wrong for the bytes from offset {} to here", self.proven);
                return Err(self.damage(0, what));
            }
        }
        if !self.in_transaction {
            self.proven = self.offset() + self.pos as u64;
        }
        Ok(())
    }

    fn check_previous(&self, written: u64) -> Result<(), Damage> {
        let Some(found) = self.previous_bytes.filter(|found| *found != written) else { return Ok(()) };
        let what = format!("the increment before this one was written with {written} bytes, and has {found}");
        Err(self.damage(0, what))
    }

    /// Completes a command whose arguments have all been read.
    fn command(&mut self) -> Result<Step, Damage> {
        let record = &self.buf[self.start..];
        let name = self.spans[0].of(record);
        if name.eq_ignore_ascii_case(b"MULTI") {
            if self.in_transaction {
                return Err(self.damage(0, "Unexpected MULTI"));
            }
            self.in_transaction = true;
        } else if name.eq_ignore_ascii_case(b"EXEC") {
            if !self.in_transaction {
                return Err(self.damage(0, "Unexpected EXEC"));
            }
            self.in_transaction = false;
        }
        let selects = match self.spans.get(1) {
            Some(db) if name.eq_ignore_ascii_case(b"SELECT") => parse_integer(db.of(record)),
            _ => None,
        };
        self.history.command(self.pos as u64, selects.and_then(|db| u32::try_from(db).ok()));
        self.end_record();
        Ok(Step::Command)
    }

    /// The arguments of the command that `next` returned last.
    pub fn args(&self) -> Args<'_> {
        let record = &self.buf[self.start..];
        self.spans.iter().map(|span| span.of(record)).collect()
    }

    /// The bytes of the record that `next` returned last.
    pub fn record(&self) -> &[u8] {
        &self.buf[self.start..self.start + self.pos]
    }

    fn end_record(&mut self) {
        self.complete = true;
        if !self.in_transaction {
            self.whole = self.offset() + self.pos as u64;
            self.history_of_whole = self.history;
        }
    }

    /// The number on the line at `at`, which begins with `marker`, and the length of the line. `None` if the line is
    /// incomplete.
    fn number(&self, at: usize, marker: u8) -> Result<Option<(u64, usize)>, Damage> {
        number(&self.buf[self.start + at..], marker).map_err(|(wrong, what)| self.damage(at + wrong, what))
    }

    fn damage(&self, at: usize, what: impl Into<String>) -> Damage {
        Damage { offset: self.offset() + at as u64, what: what.into() }
    }

    /// Tells how the file ends. Call it when the file has no more bytes after [`Step::More`].
    pub fn ending(&self) -> Ending {
        let rest = &self.buf[self.start..];
        if rest.is_empty() {
            return if self.in_transaction { Ending::InTransaction } else { Ending::Whole };
        }
        match find_command(rest) {
            Some(at) => Ending::Damaged(Damage {
                offset: self.offset(),
                what: format!(
                    "a command that does not end, although whole commands follow at offset {}",
                    self.offset() + at as u64
                ),
            }),
            // A sum ends a write, so the command was written whole, and one of its lengths has grown.
            None if rest.last_chunk::<LINE_BYTES>().is_some_and(|line| last_sum(line).is_some()) => {
                Ending::Damaged(self.damage(0, "a command that does not end, although its checksum follows"))
            }
            None => Ending::InCommand,
        }
    }

    /// After [`Damage`] at `offset`: whether there are only zeros from there on, in what was fed and in the rest of
    /// `source`. A file system leaves them after a power cut where it had noted a file's length before its content.
    ///
    /// # Errors
    /// Returns any error from reading `source`.
    pub fn rest_is_blank(&self, offset: u64, source: &mut impl Read) -> io::Result<bool> {
        let blank = |bytes: &[u8]| bytes.iter().all(|&byte| byte == 0);
        let held = self.buf.get((offset - self.base) as usize..).unwrap_or_default();
        if held.is_empty() || !blank(held) {
            return Ok(false);
        }
        let mut chunk = Vec::new();
        while source.by_ref().take(CHUNK_BYTES).read_to_end(&mut chunk)? > 0 {
            if !blank(&chunk) {
                return Ok(false);
            }
            chunk.clear();
        }
        Ok(true)
    }
}

/// The number on a line that begins with `marker`, and the line's length. `None` if the line continues beyond `line`;
/// an error is the offset of the wrong byte and what is wrong with it.
fn number(line: &[u8], marker: u8) -> Result<Option<(u64, usize)>, (usize, String)> {
    let Some(&first) = line.first() else { return Ok(None) };
    if first != marker {
        let (marker, first) = (char::from(marker), first.escape_ascii());
        return Err((0, format!("Expected prefix '{marker}', got: '{first}'")));
    }
    let mut value = 0u64;
    for (at, &byte) in line.iter().enumerate().skip(1) {
        match byte {
            b'0'..=b'9' if at < 19 => value = value * 10 + u64::from(byte - b'0'),
            b'\r' if at > 1 => {
                return match line.get(at + 1) {
                    None => Ok(None),
                    Some(b'\n') => Ok(Some((value, at + 2))),
                    Some(other) => Err((at + 1, format!("Expected \\r\\n, got: 0d{other:02x}"))),
                };
            }
            other => {
                return Err((at, format!("Expected a number and \\r\\n, got: '{}'", other.escape_ascii())));
            }
        }
    }
    Ok(None)
}

/// Finds a complete command inside the bytes of an incomplete one, followed by another command or by nothing. Such
/// bytes may be part of a value, but seldom are: when in doubt, nothing must be dropped.
fn find_command(record: &[u8]) -> Option<usize> {
    let mut candidates = memmem::find_iter(record, b"\r\n*").map(|at| at + 2);
    candidates.find(|&at| {
        whole_command(&record[at..])
            .is_some_and(|length| matches!(record.get(at + length), None | Some(b'*' | b'#')))
    })
}

/// The length of the command at the start of `bytes`, if it is complete and of an ordinary shape.
fn whole_command(bytes: &[u8]) -> Option<usize> {
    const ARGUMENTS: u64 = 64;
    let (count, mut at) = number(bytes, b'*').ok()??;
    for argument in 0..count.min(ARGUMENTS) {
        let (length, head) = number(&bytes[at..], b'$').ok()??;
        let start = at + head;
        let end = start.checked_add(usize::try_from(length).ok()?)?;
        if bytes.get(end..end.checked_add(2)?)? != b"\r\n" {
            return None;
        }
        if argument == 0 && !bytes[start..end].iter().all(u8::is_ascii_alphabetic) {
            return None;
        }
        at = end + 2;
    }
    (1..=ARGUMENTS).contains(&count).then_some(at)
}

#[cfg(test)]
#[path = "scan_tests.rs"]
mod tests;
