//! Encodes replies straight into a growing buffer, in the protocol version that the
//! connection speaks.
//!
//! The caller says what a value *is* (a map, a double, a null); this file knows how each version spells it, so that no
//! command handler checks the version itself. Source of the forms: the RESP3 specification and Redis 7.2's replies.
//!
//! A reply may have a limit. The first value that passes it *cuts* the reply: that value and all later ones are dropped,
//! so that no writer has to check. Whoever has set the limit must not send a reply that is cut.

use super::double::DoubleText;

/// The version a connection speaks: 2 until `HELLO 3`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Protocol {
    /// RESP2: simple strings, errors, integers, bulk strings and arrays.
    Resp2,
    /// RESP3: adds null, doubles, booleans, maps, sets, pushes, verbatim strings, big numbers.
    Resp3,
}

/// The maximum framing around the payload of a bulk string: a marker, the digits of its length, two line ends.
const BULK_FRAME: usize = 1 + 20 + 2 + 2;

/// A reply under construction: encoded bytes and the version they are encoded in.
#[derive(Debug)]
pub struct Reply {
    /// The encoded bytes, ready for the socket.
    pub buf: Vec<u8>,
    /// The protocol version in which further output is encoded.
    pub protocol: Protocol,
    /// The length that `buf` has to stay below, apart from the framing of its last value; 0 once the reply is cut.
    end: usize,
}

/// A position in a reply where a length will be written once it is known.
#[derive(Debug)]
#[must_use = "a deferred length leaves the reply unreadable until it is set"]
pub struct DeferredLen(usize);

impl Reply {
    /// An empty reply.
    pub fn new(protocol: Protocol) -> Self {
        Reply::after(Vec::new(), protocol)
    }

    /// A reply that follows the bytes in `buf`.
    pub fn after(buf: Vec<u8>, protocol: Protocol) -> Self {
        Reply { buf, protocol, end: usize::MAX }
    }

    /// Lets the buffer grow by less than `bytes` from here on; `usize::MAX` is no limit. An earlier cut is forgotten.
    #[inline]
    pub fn limit_to(&mut self, bytes: usize) {
        self.end = self.buf.len().saturating_add(bytes);
    }

    /// The bytes that are left up to the limit.
    pub fn room(&self) -> usize {
        self.end.saturating_sub(self.buf.len())
    }

    /// Whether values were dropped at the limit, so that the bytes are no valid reply.
    #[inline]
    pub fn is_cut(&self) -> bool {
        self.end == 0
    }

    /// Counts `bytes` against the limit that belong to the reply, but are kept elsewhere.
    pub fn charge(&mut self, bytes: usize) {
        if self.fits(bytes) {
            self.end -= bytes;
        }
    }

    /// Whether `bytes` more stay below the limit. Cuts the reply if they do not.
    #[inline(always)]
    fn fits(&mut self, bytes: usize) -> bool {
        let fits = self.buf.len() + bytes < self.end;
        if !fits {
            self.end = 0;
        }
        fits
    }

    /// Writes values that are encoded already.
    #[inline]
    pub fn encoded(&mut self, bytes: &[u8]) {
        if self.fits(bytes.len()) {
            self.buf.extend_from_slice(bytes);
        }
    }

    /// Makes room for `bytes` more at once. Cuts the reply if they would pass the limit.
    pub fn reserve(&mut self, bytes: usize) {
        if self.fits(bytes) {
            self.buf.reserve(bytes);
        }
    }

    /// Whether the connection speaks RESP3. Handlers need not ask: the methods that write values do.
    #[inline]
    pub fn resp3(&self) -> bool {
        self.protocol == Protocol::Resp3
    }

    fn line(&mut self, marker: u8, text: &[u8]) {
        if self.fits(text.len()) {
            self.buf.push(marker);
            self.buf.extend_from_slice(text);
            self.buf.extend_from_slice(b"\r\n");
        }
    }

    /// Writes a line of the type `marker` from a user's text, with spaces in place of its line breaks.
    pub fn free_line(&mut self, marker: u8, text: &[u8]) {
        if self.fits(text.len()) {
            self.buf.push(marker);
            self.buf.extend(text.iter().map(|&b| if b == b'\r' || b == b'\n' { b' ' } else { b }));
            self.buf.extend_from_slice(b"\r\n");
        }
    }

    #[inline]
    fn header(&mut self, marker: u8, n: i64) {
        if self.fits(0) {
            put_header(&mut self.buf, marker, n);
        }
    }

    /// Writes `+OK`.
    #[inline]
    pub fn ok(&mut self) {
        self.encoded(b"+OK\r\n");
    }

    /// Writes a simple string. `text` must hold neither CR nor LF.
    pub fn simple(&mut self, text: &str) {
        self.line(b'+', text.as_bytes());
    }

    /// Writes an error. `text` starts with its code (`ERR …`, `WRONGTYPE …`); line breaks at its end are dropped and
    /// others become spaces, since it may quote the user's text.
    pub fn error(&mut self, text: &str) {
        self.free_line(b'-', text.trim_end_matches(['\r', '\n']).as_bytes());
    }

    /// Writes an integer.
    #[inline]
    pub fn integer(&mut self, n: i64) {
        self.header(b':', n);
    }

    /// Writes a bulk string.
    #[inline]
    pub fn bulk(&mut self, bytes: &[u8]) {
        if !self.fits(bytes.len()) {
            return;
        }
        self.buf.reserve(bytes.len() + BULK_FRAME);
        put_header(&mut self.buf, b'$', bytes.len() as i64);
        self.buf.extend_from_slice(bytes);
        self.buf.extend_from_slice(b"\r\n");
    }

    /// Writes a bulk string given in pieces whose lengths add up to `len`.
    pub fn bulk_chunks<'a>(&mut self, len: usize, chunks: impl Iterator<Item = &'a [u8]>) {
        if !self.fits(len) {
            return;
        }
        // Room for the frame too, or its last two bytes would double the buffer and copy the value again.
        self.buf.reserve(len + BULK_FRAME);
        put_header(&mut self.buf, b'$', len as i64);
        let start = self.buf.len();
        chunks.for_each(|c| self.buf.extend_from_slice(c));
        debug_assert_eq!(self.buf.len() - start, len);
        self.buf.extend_from_slice(b"\r\n");
    }

    /// Writes an integer as a bulk string, as commands on string values return it.
    pub fn bulk_integer(&mut self, n: i64) {
        let mut digits = itoa::Buffer::new();
        let text = digits.format(n);
        self.bulk(text.as_bytes());
    }

    /// Writes a bulk string, or a null for `None`.
    pub fn bulk_or_null(&mut self, bytes: Option<&[u8]>) {
        match bytes {
            Some(bytes) => self.bulk(bytes),
            None => self.null(),
        }
    }

    /// Writes a double in its shortest form that reads back the same, or `inf`, `-inf`, `nan`; a bulk string in RESP2.
    pub fn double(&mut self, value: f64) {
        self.double_text(DoubleText::new(value).as_str());
    }

    /// Writes a double that the caller has formatted in its own way; a bulk string in RESP2.
    pub fn double_text(&mut self, text: &str) {
        if self.resp3() { self.line(b',', text.as_bytes()) } else { self.bulk(text.as_bytes()) }
    }

    /// Writes an integer of any size, given in decimal digits; a bulk string in RESP2.
    pub fn big_number(&mut self, digits: &str) {
        debug_assert!(digits.strip_prefix('-').unwrap_or(digits).bytes().all(|b| b.is_ascii_digit()));
        if self.resp3() { self.line(b'(', digits.as_bytes()) } else { self.bulk(digits.as_bytes()) }
    }

    /// Writes the null of a single value: `_` or `$-1`.
    pub fn null(&mut self) {
        self.encoded(if self.resp3() { b"_\r\n" } else { b"$-1\r\n" });
    }

    /// Writes the null of an aggregate: `_` or `*-1`.
    pub fn null_array(&mut self) {
        self.encoded(if self.resp3() { b"_\r\n" } else { b"*-1\r\n" });
    }

    /// Writes the header of an array of `n` values.
    pub fn array(&mut self, n: usize) {
        self.header(b'*', n as i64);
    }

    /// Writes the header of a map of `n` pairs; a flat array of 2n in RESP2.
    pub fn map(&mut self, n: usize) {
        if self.resp3() { self.header(b'%', n as i64) } else { self.header(b'*', 2 * n as i64) }
    }

    /// Writes the header of a set of `n` values; an array in RESP2.
    pub fn set(&mut self, n: usize) {
        self.header(if self.resp3() { b'~' } else { b'*' }, n as i64);
    }

    /// Writes the header of an out-of-band push of `n` values; an array in RESP2.
    pub fn push(&mut self, n: usize) {
        self.header(if self.resp3() { b'>' } else { b'*' }, n as i64);
    }

    /// The header of `n` attribute pairs, after which the reply that they describe follows. RESP2 has
    /// no attributes: then nothing is written, and the pairs must be left out.
    #[must_use = "without RESP3 the pairs must be left out"]
    pub fn attribute(&mut self, n: usize) -> bool {
        if self.resp3() {
            self.header(b'|', n as i64);
        }
        self.resp3()
    }

    /// Writes a boolean; 1 or 0 in RESP2.
    pub fn boolean(&mut self, b: bool) {
        match (self.resp3(), b) {
            (true, true) => self.encoded(b"#t\r\n"),
            (true, false) => self.encoded(b"#f\r\n"),
            (false, b) => self.integer(b as i64),
        }
    }

    /// Writes a verbatim string with its three-letter format; a bulk string in RESP2.
    pub fn verbatim(&mut self, format: &str, text: &[u8]) {
        debug_assert_eq!(format.len(), 3);
        if !self.fits(text.len()) {
            return;
        }
        // Round the capacity up: verbatim texts vary by a few bytes from one call to the next, which must not double
        // the buffer.
        self.buf.reserve((text.len() + 32).next_multiple_of(1024));
        if !self.resp3() {
            return self.bulk(text);
        }
        self.header(b'=', text.len() as i64 + 4);
        self.buf.extend_from_slice(format.as_bytes());
        self.buf.push(b':');
        self.buf.extend_from_slice(text);
        self.buf.extend_from_slice(b"\r\n");
    }

    /// Leaves room for the header of an aggregate whose length is not known yet.
    pub fn deferred(&mut self) -> DeferredLen {
        DeferredLen(self.buf.len())
    }

    /// Inserts the header of an array of `n` at `at`; the bytes after it are moved once.
    pub fn set_array_len(&mut self, at: DeferredLen, n: usize) {
        self.insert_header(at, |r| r.array(n));
    }

    /// Writes the header of a set of `n` at `at`.
    pub fn set_set_len(&mut self, at: DeferredLen, n: usize) {
        self.insert_header(at, |r| r.set(n));
    }

    /// Writes the header of a map of `n` pairs at `at`.
    pub fn set_map_len(&mut self, at: DeferredLen, n: usize) {
        self.insert_header(at, |r| r.map(n));
    }

    fn insert_header(&mut self, at: DeferredLen, write: impl FnOnce(&mut Self)) {
        let end = self.buf.len();
        write(self);
        let header = self.buf.len() - end;
        self.buf[at.0..].rotate_right(header);
    }
}

/// Appends a line of a marker and a number, such as `$5`. Most numbers are short, and then it is one write of a known length.
#[inline]
pub fn put_header(into: &mut Vec<u8>, marker: u8, n: i64) {
    match n {
        0..10 => into.extend_from_slice(&[marker, b'0' + n as u8, b'\r', b'\n']),
        10..100 => into.extend_from_slice(&[marker, b'0' + n as u8 / 10, b'0' + n as u8 % 10, b'\r', b'\n']),
        _ => put_long_header(into, marker, n),
    }
}

#[inline(never)]
fn put_long_header(into: &mut Vec<u8>, marker: u8, n: i64) {
    let Ok(short @ 1..100_000_000) = u64::try_from(n) else {
        into.push(marker);
        into.extend_from_slice(itoa::Buffer::new().format(n).as_bytes());
        return into.extend_from_slice(b"\r\n");
    };
    // Write all eight digits and truncate: a write of a fixed length compiles to no function call.
    let digits = eight_digits(short);
    let zeros = digits.trailing_zeros() / 8;
    let end = into.len() + 9 - zeros as usize;
    into.push(marker);
    into.extend_from_slice(&((digits | u64::from_le_bytes([b'0'; 8])) >> (8 * zeros)).to_le_bytes());
    into.truncate(end);
    into.extend_from_slice(b"\r\n");
}

/// The decimal digits of `n`, below 10^8, one in each byte, the first in the lowest. Each step halves all groups of
/// digits at once, with a multiplication instead of the division.
#[inline]
fn eight_digits(n: u64) -> u64 {
    let fours = (n / 10_000) | (n % 10_000) << 32;
    let hundreds = ((fours * 10_486) >> 20) & 0x7F_0000_007F;
    let twos = hundreds | (fours - 100 * hundreds) << 16;
    let tens = ((twos * 103) >> 10) & 0x000F_000F_000F_000F;
    tens | (twos - 10 * tens) << 8
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The output of `write` in RESP2 and in RESP3.
    fn both(write: impl Fn(&mut Reply)) -> (String, String) {
        let text = |protocol| {
            let mut reply = Reply::new(protocol);
            write(&mut reply);
            String::from_utf8(reply.buf).unwrap()
        };
        (text(Protocol::Resp2), text(Protocol::Resp3))
    }

    #[test]
    fn a_text_that_is_a_little_longer_than_the_last_fits_the_same_buffer() {
        let mut reply = Reply::new(Protocol::Resp2);
        for len in [5400, 5450] {
            reply.buf.clear();
            reply.verbatim("txt", &vec![b'x'; len]);
            assert_eq!(reply.buf.capacity(), 6 * 1024);
        }
    }

    #[test]
    fn no_kind_of_value_is_written_beyond_the_limit() {
        let writers: [fn(&mut Reply); 11] = [
            |r| r.ok(),
            |r| r.simple("PONG"),
            |r| r.error("ERR bad"),
            |r| r.integer(7),
            |r| r.bulk(b""),
            |r| r.bulk_chunks(1, [&b"a"[..]].into_iter()),
            |r| r.double(1.5),
            |r| r.null(),
            |r| r.boolean(true),
            |r| r.verbatim("txt", b"a"),
            |r| {
                let head = r.deferred();
                r.set_map_len(head, 0);
            },
        ];
        for write in writers {
            let (resp2, resp3) = both(|reply| {
                reply.limit_to(100);
                (0..100).for_each(|_| write(reply));
                assert!(reply.is_cut());
            });
            assert!([resp2, resp3].iter().all(|text| (90..100 + BULK_FRAME).contains(&text.len())));
        }
    }

    #[track_caller]
    fn check(write: impl Fn(&mut Reply), resp2: &str, resp3: &str) {
        let written = both(write);
        assert_eq!((written.0.as_str(), written.1.as_str()), (resp2, resp3));
    }

    #[track_caller]
    fn check_same(write: impl Fn(&mut Reply), text: &str) {
        check(write, text, text);
    }

    #[test]
    fn scalars_of_both_versions() {
        check_same(|r| r.ok(), "+OK\r\n");
        check_same(|r| r.simple("PONG"), "+PONG\r\n");
        check_same(|r| r.error("ERR bad\r\nthing\r\n"), "-ERR bad  thing\r\n");
        check_same(|r| r.integer(i64::MIN), ":-9223372036854775808\r\n");
        check_same(|r| r.bulk(b"a\r\nb"), "$4\r\na\r\nb\r\n");
        check_same(|r| r.bulk_chunks(3, [&b"a"[..], b"bc"].into_iter()), "$3\r\nabc\r\n");
        check_same(|r| r.bulk_integer(-7), "$2\r\n-7\r\n");
        check_same(|r| r.bulk_or_null(Some(b"")), "$0\r\n\r\n");
    }

    #[test]
    fn numbers_of_any_length_are_written_as_the_standard_library_does() {
        // The two halves of an eight-digit number are encoded independently, so testing all values of each covers every
        // case.
        let halves = (0..10_000).flat_map(|half| [half, half * 10_001]);
        let powers = (0..19).flat_map(|power| [10i64.pow(power) - 1, 10i64.pow(power), -10i64.pow(power)]);
        for n in halves.chain(powers) {
            check_same(|r| r.integer(n), &format!(":{n}\r\n"));
        }
    }

    #[test]
    fn scalars_of_resp3() {
        check(|r| r.null(), "$-1\r\n", "_\r\n");
        check(|r| r.bulk_or_null(None), "$-1\r\n", "_\r\n");
        check(|r| r.null_array(), "*-1\r\n", "_\r\n");
        check(|r| r.boolean(true), ":1\r\n", "#t\r\n");
        check(|r| r.boolean(false), ":0\r\n", "#f\r\n");
        check(|r| r.double(2.75), "$4\r\n2.75\r\n", ",2.75\r\n");
        check(|r| r.double(f64::INFINITY), "$3\r\ninf\r\n", ",inf\r\n");
        check(|r| r.double(f64::NEG_INFINITY), "$4\r\n-inf\r\n", ",-inf\r\n");
        check(|r| r.double(f64::NAN), "$3\r\nnan\r\n", ",nan\r\n");
        check(|r| r.double_text("1.50"), "$4\r\n1.50\r\n", ",1.50\r\n");
        check(
            |r| r.big_number("-12345678901234567890"),
            "$21\r\n-12345678901234567890\r\n",
            "(-12345678901234567890\r\n",
        );
        check(|r| r.verbatim("txt", b"a b"), "$3\r\na b\r\n", "=7\r\ntxt:a b\r\n");
    }

    #[test]
    fn aggregates() {
        check_same(|r| r.array(3), "*3\r\n");
        check(|r| r.map(3), "*6\r\n", "%3\r\n");
        check(|r| r.set(3), "*3\r\n", "~3\r\n");
        check(|r| r.push(3), "*3\r\n", ">3\r\n");
        check(
            |r| {
                if r.attribute(1) {
                    r.integer(1);
                    r.integer(2)
                }
            },
            "",
            "|1\r\n:1\r\n:2\r\n",
        );
    }

    #[test]
    fn lengths_that_are_known_late() {
        let write = |r: &mut Reply| {
            r.ok();
            let outer = r.deferred();
            r.integer(1);
            let inner = r.deferred();
            r.integer(2);
            r.set_map_len(inner, 1);
            let empty = r.deferred();
            r.set_set_len(empty, 0);
            r.set_array_len(outer, 3);
        };
        check(write, "+OK\r\n*3\r\n:1\r\n*2\r\n:2\r\n*0\r\n", "+OK\r\n*3\r\n:1\r\n%1\r\n:2\r\n~0\r\n");
    }
}
