//! LZF: the compression of strings inside RDB files.
//!
//! A compressed text is a row of instructions, each starting with a control byte:
//!
//! ```text
//! 000LLLLL                    L+1 literal bytes follow (1 to 32)
//! LLLooooo oooooooo           copy L+2 bytes (3 to 8) from o+1 bytes back
//! 111ooooo LLLLLLLL oooooooo  copy L+9 bytes (9 to 264) from o+1 bytes back
//! ```
//!
//! The offset has 13 bits, five high ones in the control byte and eight low ones at the end, so a copy
//! reaches 8192 bytes back. A copy may overlap what it writes: that is how runs are stored.
//!
//! The compressor remembers where it last saw each three-byte prefix. Clearing that table would cost more
//! than compressing a short string, so it is cleared once in 4 GiB of input: positions are counted from the
//! compressor's first byte ever, and those before the present input are recognised as stale.

/// The least and the most entries of the table. Between them, it has about two for each byte of the input.
const TABLE_ENTRIES: (usize, usize) = (1 << 8, 1 << 14);
const MAX_LITERALS: usize = 1 << 5;
const MAX_DISTANCE: usize = 1 << 13;
const MAX_COPY: usize = 264;
const MIN_COPY: usize = 3;

/// The minimum number of bytes that compression must save to be worth it (the limit Redis uses).
const MIN_SAVED: usize = 4;

/// The best compression ratio that LZF can reach: a three-byte instruction yields at most 264 bytes.
const MAX_RATIO: usize = MAX_COPY / 3;

/// The initial allocation for decompressed output. After that it grows by as much as has been produced.
const FIRST_BYTES: usize = 1 << 20;

/// An LZF compressor with its buffers, meant to be reused.
pub struct Compressor {
    /// For each hashed prefix, where it was last seen: the `base` at that time plus the index, or zero if never.
    last_seen: Vec<u32>,
    /// The value added to an index of the current input to make a table entry.
    base: u32,
    out: Vec<u8>,
}

impl Default for Compressor {
    fn default() -> Self {
        Self::new()
    }
}

impl Compressor {
    /// Creates a compressor. Its table grows with the inputs, up to 64 KiB.
    pub fn new() -> Self {
        Compressor { last_seen: Vec::new(), base: 1, out: Vec::new() }
    }

    /// The compressed form of `input`, or `None` if that would save less than four bytes, or if the input is
    /// longer than the 2 GiB that table entries can tell apart.
    pub fn compress(&mut self, input: &[u8]) -> Option<&[u8]> {
        let mut out = std::mem::take(&mut self.out);
        out.clear();
        let done = self.compress_onto(&mut out, input, 0, input.len());
        self.out = out;
        done.then_some(&self.out[..])
    }

    /// Appends the compressed form of `input`, part of a text of `length` bytes whose compressed form begins at `start`
    /// of `out`. The concatenated forms of a text's pieces are a valid form of the text: a copy never reaches back
    /// beyond its own piece. Returns whether the whole still saves enough; if not, `out` ends somewhere after `start`.
    pub fn compress_onto(&mut self, out: &mut Vec<u8>, input: &[u8], start: usize, length: usize) -> bool {
        let Some(limit) = length.checked_sub(MIN_SAVED).map(|most| start + most) else { return false };
        if self.make_room(input.len()).is_none() {
            return false;
        }
        let entries = (2 * input.len()).clamp(TABLE_ENTRIES.0, TABLE_ENTRIES.1).next_power_of_two();
        self.last_seen.resize(entries.max(self.last_seen.len()), 0);
        let mut table = Table { last_seen: &mut self.last_seen[..entries], base: self.base };
        out.reserve(input.len().min(FIRST_BYTES) / 2);

        let mut literals_from = 0;
        let mut at = 0;
        let mut misses = 0;
        while at + 4 <= input.len() {
            let Some((from, length)) = table.find(input, at) else {
                // Where the input has no repetitions, check fewer and fewer positions for a match.
                misses += 1;
                at += 1 + (misses >> 6);
                continue;
            };
            misses = 0;
            put_literals(out, &input[literals_from..], at - literals_from);
            put_copy(out, at - from - 1, length);
            if out.len() > limit {
                break;
            }
            // Of the three-byte prefixes inside a match, remember only those near its end, where the next match may
            // start.
            let end = at + length;
            for seen in end - 2..end {
                if seen + 4 <= input.len() {
                    table.remember(input, seen);
                }
            }
            at = end;
            literals_from = end;
        }
        put_literals(out, &input[literals_from..], input.len() - literals_from);
        self.base += input.len() as u32;
        out.len() <= limit
    }

    /// Makes sure that the positions of an input of `length` bytes fit into table entries.
    fn make_room(&mut self, length: usize) -> Option<()> {
        let length = u32::try_from(length).ok().filter(|&length| length <= u32::MAX / 2)?;
        if self.base.checked_add(length).is_none() {
            self.last_seen.fill(0);
            self.base = 1;
        }
        Some(())
    }
}

/// The part of a compressor's table that one input uses. Its length is a power of two.
struct Table<'a> {
    last_seen: &'a mut [u32],
    base: u32,
}

impl Table<'_> {
    /// Records that the prefix at `at` was seen there. Returns the entry that it replaces.
    #[inline(always)]
    fn remember(&mut self, input: &[u8], at: usize) -> u32 {
        let prefix = word(input, at) << 8;
        let index = prefix.wrapping_mul(0x9E37_79B1) >> (32 - self.last_seen.len().trailing_zeros());
        let slot = &mut self.last_seen[index as usize];
        std::mem::replace(slot, self.base + at as u32)
    }

    /// The last position within reach that starts with the same three bytes as `at`, and the length of the match.
    #[inline(always)]
    fn find(&mut self, input: &[u8], at: usize) -> Option<(usize, usize)> {
        let from = self.remember(input, at).checked_sub(self.base)? as usize;
        if at - from > MAX_DISTANCE || (word(input, from) ^ word(input, at)) << 8 != 0 {
            return None;
        }
        let longest = MAX_COPY.min(input.len() - at);
        let agree = common_prefix(&input[from + MIN_COPY..], &input[at + MIN_COPY..at + longest]);
        Some((from, MIN_COPY + agree))
    }
}

/// Appends the first `count` of `bytes` as literals.
#[inline(always)]
fn put_literals(out: &mut Vec<u8>, bytes: &[u8], count: usize) {
    // A copy of a fixed size needs no call.
    if let (1..=16, Some(short)) = (count, bytes.first_chunk::<16>()) {
        let end = out.len() + 1 + count;
        out.push(count as u8 - 1);
        out.extend_from_slice(short);
        return out.truncate(end);
    }
    for run in bytes[..count].chunks(MAX_LITERALS) {
        out.push(run.len() as u8 - 1);
        out.extend_from_slice(run);
    }
}

#[inline(always)]
fn put_copy(out: &mut Vec<u8>, offset: usize, length: usize) {
    let [low, high] = (offset as u16).to_le_bytes();
    if length < 9 {
        out.extend_from_slice(&[((length - 2) << 5) as u8 | high, low]);
    } else {
        out.extend_from_slice(&[7 << 5 | high, (length - 9) as u8, low]);
    }
}

/// The four bytes at `at`, the first one lowest.
#[inline(always)]
fn word(input: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(input[at..at + 4].try_into().expect("the range has four bytes"))
}

/// The number of leading bytes in which `a` and `b` agree. `a` may overlap `b`: both are only read.
#[inline(always)]
fn common_prefix(a: &[u8], b: &[u8]) -> usize {
    let mut agree = 0;
    for (x, y) in a.as_chunks::<8>().0.iter().zip(b.as_chunks::<8>().0) {
        let (x, y) = (u64::from_le_bytes(*x), u64::from_le_bytes(*y));
        if x != y {
            return agree + ((x ^ y).trailing_zeros() / 8) as usize;
        }
        agree += 8;
    }
    agree + a[agree..].iter().zip(&b[agree..]).take_while(|(x, y)| x == y).count()
}

/// Decompresses `input`, if it is well formed and yields exactly `length` bytes.
///
/// At most `length` bytes are allocated, and only if `input` could yield that many at all. A long text is allocated
/// gradually as it is produced.
pub fn decompress(input: &[u8], length: usize) -> Option<Vec<u8>> {
    if length / MAX_RATIO > input.len() {
        return None;
    }
    let (mut out, mut done) = (vec![0; length.min(FIRST_BYTES)], 0);
    let mut rest = input;
    while let Some((&control, after)) = rest.split_first() {
        if out.len() - done < MAX_COPY && out.len() < length {
            let more = out.len().min(length - out.len());
            out.reserve_exact(more);
            out.resize(out.len() + more, 0);
        }
        rest = if (control as usize) < MAX_LITERALS {
            let (literals, behind) = after.split_at_checked(control as usize + 1)?;
            // A copy of a fixed size needs no call. Later instructions overwrite the surplus.
            match out[done..].first_chunk_mut::<MAX_LITERALS>().zip(after.first_chunk()) {
                Some((to, from)) => *to = *from,
                None => out.get_mut(done..done + literals.len())?.copy_from_slice(literals),
            }
            done += literals.len();
            behind
        } else {
            let (copy, behind) = parse_copy(control, after)?;
            copy.run(&mut out, done)?;
            done += copy.length;
            behind
        };
    }
    (done == length).then_some(out)
}

/// An instruction to repeat `length` bytes from `distance` bytes back.
struct Copy {
    distance: usize,
    length: usize,
}

fn parse_copy(control: u8, rest: &[u8]) -> Option<(Copy, &[u8])> {
    let (extra, rest) = match control >> 5 {
        7 => rest.split_first().map(|(&extra, rest)| (extra as usize, rest))?,
        _ => (0, rest),
    };
    let (&low, rest) = rest.split_first()?;
    let distance = ((control as usize & 0x1f) << 8 | low as usize) + 1;
    Some((Copy { distance, length: (control >> 5) as usize + 2 + extra }, rest))
}

impl Copy {
    /// Writes the repeated bytes at `at`. It may change some bytes behind them.
    #[inline]
    fn run(&self, out: &mut [u8], mut at: usize) -> Option<()> {
        /// Most copies are no longer than this.
        const SHORT: usize = 16;
        let (from, end) = (at.checked_sub(self.distance)?, at + self.length);
        if end > out.len() {
            return None;
        }
        if self.length <= SHORT.min(self.distance) && at + SHORT <= out.len() {
            out.copy_within(from..from + SHORT, at);
            return Some(());
        }
        // A back-reference that overlaps its own output repeats what is there, so the copied length doubles with every
        // step.
        while at < end {
            let step = (end - at).min(at - from);
            out.copy_within(from..from + step, at);
            at += step;
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn known_texts_decompress() {
        assert_eq!(decompress(b"\x01ab", 2).unwrap(), b"ab");
        assert_eq!(decompress(b"\x00a\xe0\x10\x00", 26).unwrap(), [b'a'; 26]);
        assert_eq!(decompress(b"\x02abc\x20\x02", 6).unwrap(), b"abcabc");
    }

    #[test]
    fn malformed_texts_are_refused() {
        for (bad, length) in [
            (&b"\x05ab"[..], 6),    // literals cut off
            (b"\x00a\xe0", 20),     // the long form without its length
            (b"\x00a\xe0\x01", 11), // and without its offset
            (b"\x00a\x20\x01", 4),  // reaches before the start
            (b"\x20\x00", 3),       // nothing to copy from
            (b"\x00a\x20\x00", 3),  // yields more than announced
            (b"\x00a\x20\x00", 5),  // yields less than announced
            (b"\x01ab", 1),         // literals beyond what was announced
            (b"\x00a", usize::MAX), // announces what it cannot hold
        ] {
            assert_eq!(decompress(bad, length), None, "{bad:x?} as {length}");
        }
    }

    #[test]
    fn short_and_random_texts_stay_as_they_are() {
        let mut compressor = Compressor::new();
        assert!(compressor.compress(b"").is_none());
        assert!(compressor.compress(b"aaaa").is_none());
        let mut state = 1u64;
        let random = std::iter::repeat_with(|| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (state >> 56) as u8
        });
        let random: Vec<u8> = random.take(4096).collect();
        assert!(compressor.compress(&random).is_none());
    }

    #[test]
    fn positions_start_over_before_they_overflow() {
        let text = b"one two one two one two one two one two".repeat(3);
        let mut compressor = Compressor::new();
        compressor.base = u32::MAX - text.len() as u32 - 1;
        for _ in 0..4 {
            let packed = compressor.compress(&text).expect("repeats").to_vec();
            assert_eq!(decompress(&packed, text.len()).unwrap(), text);
        }
        assert!(compressor.base < 1000, "the table was started over");
    }

    fn repetitive() -> impl Strategy<Value = Vec<u8>> {
        prop::collection::vec((prop::collection::vec(0u8..4, 1..12), 1usize..60), 0..60)
            .prop_map(|runs| runs.into_iter().flat_map(|(run, times)| run.repeat(times)).collect())
    }

    proptest! {
        #[test]
        fn what_goes_in_comes_out(texts in prop::collection::vec(repetitive(), 1..6)) {
            let mut compressor = Compressor::new();
            for text in texts {
                if let Some(packed) = compressor.compress(&text) {
                    prop_assert!(packed.len() + MIN_SAVED <= text.len());
                    prop_assert_eq!(decompress(packed, text.len()), Some(text));
                }
            }
        }

        #[test]
        fn arbitrary_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..300), length in 0usize..5000) {
            if let Some(out) = decompress(&bytes, length) {
                prop_assert_eq!(out.len(), length);
                prop_assert!(out.capacity() <= length.max(8));
            }
        }
    }
}
