//! The bytes of a HyperLogLog.
//!
//! ```text
//! "HYLL" | encoding | 3 zero bytes | estimate, 8 bytes LE, its highest bit set if not known | registers
//! ```
//!
//! Each of the 16384 registers holds the length of the longest run of zeros, its final one included, that the hash of
//! an element had after the 14 bits that select the register. The dense encoding has six bits a register, the lowest of
//! a byte first; the sparse one has runs of equal registers ([`super::sparse`]) and becomes dense for good when it gets
//! too long.

use fearless_simd::prelude::*;
use fearless_simd::{Level, dispatch, u8x16, u8x32, u32x8};

use super::estimate::{Histogram, histogram};
use super::sparse;

/// The number of bits of an element's hash that select its register.
const INDEX_BITS: usize = 14;
/// The number of bits of an element's hash in which zeros are counted.
pub const HASH_BITS: usize = 64 - INDEX_BITS;
/// The number of registers of a HyperLogLog.
pub const REGISTERS: usize = 1 << INDEX_BITS;
/// The width of a register in the dense encoding, in bits.
const WIDTH: usize = 6;

/// The encoding of the sketch's registers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    /// The dense encoding: six bits per register.
    Dense = 0,
    /// The sparse encoding: runs of equal registers.
    Sparse = 1,
}

/// The error for a sparse sketch whose runs do not add up to the number of registers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Corrupt;

/// A HyperLogLog, as the bytes of its string value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sketch {
    bytes: Vec<u8>,
}

impl Default for Sketch {
    fn default() -> Self {
        Self::new()
    }
}

impl Sketch {
    /// The size of the header before the registers, in bytes.
    pub const HEADER: usize = 16;
    /// The offset of the cached estimate in the header.
    pub const ESTIMATE_AT: usize = 8;
    /// The size of a dense sketch, in bytes.
    pub const DENSE_BYTES: usize = Self::HEADER + REGISTERS * WIDTH / 8;
    /// An upper bound on the size of a valid sketch: two bytes for each register.
    pub const MAX_BYTES: usize = Self::HEADER + 2 * REGISTERS;

    /// A sketch without elements, in the sparse encoding.
    pub fn new() -> Sketch {
        let mut bytes = b"HYLL\x01\0\0\0\0\0\0\0\0\0\0\0".to_vec();
        sparse::push_zeros(&mut bytes, REGISTERS);
        Sketch { bytes }
    }

    /// Wraps a string if it has a sketch's header; its runs are validated only when they are read.
    pub fn from_bytes(bytes: Vec<u8>) -> Option<Sketch> {
        let encoding = Self::encoding_of(&bytes)?;
        (encoding == Encoding::Sparse || bytes.len() == Self::DENSE_BYTES).then_some(Sketch { bytes })
    }

    /// The encoding that a header names.
    pub fn encoding_of(header: &[u8]) -> Option<Encoding> {
        match header {
            [b'H', b'Y', b'L', b'L', encoding @ (0 | 1), ..] if header.len() >= Self::HEADER => {
                Some(if *encoding == 0 { Encoding::Dense } else { Encoding::Sparse })
            }
            _ => None,
        }
    }

    /// The sketch's bytes, as stored in the string value.
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// The encoding of the sketch's registers.
    pub fn encoding(&self) -> Encoding {
        if self.bytes[4] == Encoding::Dense as u8 { Encoding::Dense } else { Encoding::Sparse }
    }

    /// Invalidates the cached estimate.
    pub fn forget_estimate(&mut self) {
        forget_estimate(&mut self.bytes);
    }

    /// Raises a register to `count` if it is lower. Returns whether it was. A sparse sketch that would have more than
    /// `max_sparse` bytes becomes dense.
    pub fn raise(&mut self, index: usize, count: u8, max_sparse: usize) -> Result<bool, Corrupt> {
        if self.encoding() == Encoding::Sparse {
            match sparse::raise(&mut self.bytes, index, count, max_sparse)? {
                sparse::Raised::Yes => return Ok(true),
                sparse::Raised::No => return Ok(false),
                sparse::Raised::NoRoom => self.make_dense()?,
            }
        }
        Ok(raise_dense(&mut self.bytes, index, count))
    }

    /// Converts the sketch to the dense encoding. The cached estimate stays.
    pub fn make_dense(&mut self) -> Result<(), Corrupt> {
        if self.encoding() == Encoding::Dense {
            return Ok(());
        }
        let mut registers = [0; REGISTERS];
        self.merge_into(&mut registers)?;
        self.set_dense(&registers);
        Ok(())
    }

    /// Replaces all registers, in the dense encoding. The cached estimate stays.
    pub fn set_dense(&mut self, registers: &[u8; REGISTERS]) {
        self.bytes.resize(Self::DENSE_BYTES, 0);
        self.bytes[4] = Encoding::Dense as u8;
        dispatch!(Level::new(), _ => pack(registers, &mut self.bytes[Self::HEADER..]));
    }

    /// Raises each of the given registers to this sketch's value, where that is higher.
    pub fn merge_into(&self, registers: &mut [u8; REGISTERS]) -> Result<(), Corrupt> {
        let packed = &self.bytes[Self::HEADER..];
        match self.encoding() {
            Encoding::Sparse => {
                let mut left = &mut registers[..];
                for run in sparse::runs(packed) {
                    let run = run?;
                    let (here, behind) = left.split_at_mut_checked(run.len).ok_or(Corrupt)?;
                    if run.value > 0 {
                        here.iter_mut().for_each(|register| *register = run.value.max(*register));
                    }
                    left = behind;
                }
                if left.is_empty() { Ok(()) } else { Err(Corrupt) }
            }
            Encoding::Dense => {
                dispatch!(Level::new(), simd => merge_packed(simd, packed, registers));
                Ok(())
            }
        }
    }

    /// The number of registers that have each value.
    pub fn histogram(&self) -> Result<Histogram, Corrupt> {
        if self.encoding() == Encoding::Dense {
            let mut registers = [0; REGISTERS];
            self.merge_into(&mut registers)?;
            return Ok(histogram(&registers));
        }
        let (mut with_value, mut total) = ([0; 64], 0);
        for run in sparse::runs(&self.bytes[Self::HEADER..]) {
            let run = run?;
            with_value[usize::from(run.value)] += run.len as u32;
            total += run.len;
        }
        if total == REGISTERS { Ok(with_value) } else { Err(Corrupt) }
    }

    /// The runs of a sparse sketch as PFDEBUG DECODE prints them: `z:` and `Z:` for zeros in one and two bytes, `v:`
    /// for a value and its run length.
    pub fn describe_runs(&self) -> String {
        let runs = sparse::runs(&self.bytes[Self::HEADER..]).map_while(Result::ok);
        let words: Vec<String> = runs
            .map(|run| match (run.value, run.size) {
                (0, 1) => format!("z:{}", run.len),
                (0, _) => format!("Z:{}", run.len),
                (value, _) => format!("v:{value},{}", run.len),
            })
            .collect();
        words.join(" ")
    }
}

/// Writes registers in the dense encoding, where three bytes hold four.
#[inline(always)]
fn pack(registers: &[u8; REGISTERS], packed: &mut [u8]) {
    for (three, &[a, b, c, d]) in packed.as_chunks_mut::<3>().0.iter_mut().zip(registers.as_chunks().0) {
        *three = [a | b << 6, b >> 2 | c << 4, c >> 4 | d << 2];
    }
}

/// Raises each register to its value in the dense encoding, where that is higher.
#[inline(always)]
fn merge_packed<S: Simd>(simd: S, packed: &[u8], registers: &mut [u8; REGISTERS]) {
    // Each step unpacks 32 registers from 24 bytes. A shuffle cannot cross the middle of a vector, so the lower half is
    // loaded from byte 0 and the upper half from byte 8. The shuffle gives each word the three bytes of four registers,
    // and the shifts then move each register into a byte of its own.
    let low = u8x16::from_slice(simd, &[0, 1, 2, 2, 3, 4, 5, 5, 6, 7, 8, 8, 9, 10, 11, 11]);
    let places = low.combine(low + 4);
    for (registers, bytes) in registers.as_chunks_mut::<32>().0.iter_mut().zip(packed.as_chunks::<24>().0) {
        let halves = u8x16::from_slice(simd, &bytes[..16]).combine(u8x16::from_slice(simd, &bytes[8..]));
        let words: u32x8<S> = halves.swizzle_dyn_within_blocks(places).bitcast();
        let values =
            (words & 0x3F) | (words << 2 & 0x3F00) | (words << 4 & 0x3F_0000) | (words << 6 & 0x3F00_0000);
        u8x32::from_slice(simd, registers).max(values.bitcast::<u8x32<S>>()).store_slice(registers);
    }
}

/// The cached estimate in a header, if it is valid.
pub fn known_estimate(header: &[u8; Sketch::HEADER]) -> Option<u64> {
    let &[.., a, b, c, d, e, f, g, h] = header;
    let estimate = u64::from_le_bytes([a, b, c, d, e, f, g, h]);
    (estimate >> 63 == 0).then_some(estimate)
}

/// Invalidates the cached estimate in a sketch's bytes.
pub fn forget_estimate(bytes: &mut [u8]) {
    bytes[Sketch::HEADER - 1] |= 0x80;
}

/// Raises a register in the bytes of a dense sketch if it is lower; returns whether it was.
pub fn raise_dense(bytes: &mut [u8], index: usize, count: u8) -> bool {
    let (at, shift) = (Sketch::HEADER + index * WIDTH / 8, index * WIDTH % 8);
    // A register ends in the next byte unless it begins with one of the lowest three bits.
    let spans = shift > 8 - WIDTH;
    let pair = u16::from_le_bytes([bytes[at], if spans { bytes[at + 1] } else { 0 }]);
    if count <= (pair >> shift & 63) as u8 {
        return false;
    }
    let [low, high] = (pair & !(63 << shift) | u16::from(count) << shift).to_le_bytes();
    bytes[at] = low;
    if spans {
        bytes[at + 1] = high;
    }
    true
}

/// The register that an element belongs to, and the count that its hash has for it.
pub fn pattern_of(element: &[u8]) -> (usize, u8) {
    let hash = murmur_hash_64a(element, 0xadc8_3b19);
    let index = hash as usize & (REGISTERS - 1);
    // Set the bit after the hash's last one, so that the run of zeros always ends.
    let rest = hash >> INDEX_BITS | 1 << HASH_BITS;
    (index, rest.trailing_zeros() as u8 + 1)
}

/// MurmurHash2 in its 64-bit form, by Austin Appleby, reading little-endian words everywhere.
fn murmur_hash_64a(bytes: &[u8], seed: u64) -> u64 {
    const M: u64 = 0xc6a4_a793_5bd1_e995;
    let (words, rest) = bytes.as_chunks::<8>();
    let mut hash = seed ^ (bytes.len() as u64).wrapping_mul(M);
    for word in words {
        let mixed = u64::from_le_bytes(*word).wrapping_mul(M);
        hash = (hash ^ (mixed ^ mixed >> 47).wrapping_mul(M)).wrapping_mul(M);
    }
    if !rest.is_empty() {
        let mut word = [0; 8];
        word[..rest.len()].copy_from_slice(rest);
        hash = (hash ^ u64::from_le_bytes(word)).wrapping_mul(M);
    }
    hash = (hash ^ hash >> 47).wrapping_mul(M);
    hash ^ hash >> 47
}
