//! The sparse encoding of a HyperLogLog: runs of equal registers, in one or two bytes each.
//!
//! | bytes | run |
//! |---|---|
//! | `00nnnnnn` | 1 to 64 registers of 0 |
//! | `01nnnnnn nnnnnnnn` | 1 to 16384 registers of 0 |
//! | `1vvvvvnn` | 1 to 4 registers of 1 to 32 |
//!
//! Every number is stored minus one. A register is raised by splitting its run into up to three; then neighbours of one
//! value are joined, near the change only, as Redis does it: the bytes have to be the same.

use super::sketch::{Corrupt, REGISTERS, Sketch};

/// The longest run of zeros that takes one byte.
const SHORT_ZEROS: usize = 64;
/// The greatest value that a run can have.
const MAX_VALUE: u8 = 32;
/// The longest run of registers with a value other than zero.
const MAX_VALUES: usize = 4;
/// The number of runs that are checked for neighbours to join.
const JOIN_STEPS: usize = 5;

/// A run of registers with the same value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Run {
    pub value: u8,
    pub len: usize,
    /// The encoded size of the run, in bytes.
    pub size: usize,
}

impl Run {
    /// Reads the run at the beginning of `bytes`.
    fn read(bytes: &[u8]) -> Result<Run, Corrupt> {
        match *bytes {
            [first @ 0x80..=0xFF, ..] => {
                Ok(Run { value: (first >> 2 & 31) + 1, len: usize::from(first & 3) + 1, size: 1 })
            }
            [first @ 0..0x40, ..] => Ok(Run { value: 0, len: usize::from(first) + 1, size: 1 }),
            [first, second, ..] => {
                let len = usize::from(first & 63) << 8 | usize::from(second);
                Ok(Run { value: 0, len: len + 1, size: 2 })
            }
            _ => Err(Corrupt),
        }
    }
}

/// All runs in the bytes of a sparse sketch.
pub fn runs(mut bytes: &[u8]) -> impl Iterator<Item = Result<Run, Corrupt>> {
    std::iter::from_fn(move || {
        if bytes.is_empty() {
            return None;
        }
        let run = Run::read(bytes);
        bytes = run.map_or(&[], |run| &bytes[run.size..]);
        Some(run)
    })
}

/// Appends a run of zeros.
pub fn push_zeros(bytes: &mut Vec<u8>, len: usize) {
    let less_one = (len - 1) as u16;
    if len > SHORT_ZEROS {
        bytes.extend((less_one | 0x4000).to_be_bytes());
    } else {
        bytes.push(less_one as u8);
    }
}

fn push_run(bytes: &mut Vec<u8>, value: u8, len: usize) {
    match (value, len) {
        (_, 0) => {}
        (0, _) => push_zeros(bytes, len),
        _ => bytes.push(0x80 | (value - 1) << 2 | (len - 1) as u8),
    }
}

/// The outcome of an attempt to raise a register.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Raised {
    Yes,
    /// The register is already at least as high.
    No,
    /// The sparse encoding cannot hold the result.
    NoRoom,
}

/// Raises register `index` to `count` in the bytes of a sparse sketch, which may grow to `max_bytes`.
pub fn raise(bytes: &mut Vec<u8>, index: usize, count: u8, max_bytes: usize) -> Result<Raised, Corrupt> {
    if count > MAX_VALUE {
        return Ok(Raised::NoRoom);
    }
    // Find the run that holds the register, the first register of that run, and the run before it.
    let (mut at, mut first, mut before) = (Sketch::HEADER, 0, Sketch::HEADER);
    let run = loop {
        let run = Run::read(&bytes[at..])?;
        if index < first + run.len {
            break run;
        }
        (before, at, first) = (at, at + run.size, first + run.len);
    };
    if first + run.len > REGISTERS {
        return Err(Corrupt);
    }
    if run.value >= count {
        return Ok(Raised::No);
    }
    let mut cut = Vec::with_capacity(5);
    push_run(&mut cut, run.value, index - first);
    push_run(&mut cut, count, 1);
    push_run(&mut cut, run.value, first + run.len - index - 1);
    if cut.len() > run.size && bytes.len() + cut.len() - run.size > max_bytes {
        return Ok(Raised::NoRoom);
    }
    bytes.splice(at..at + run.size, cut);
    join_neighbours(bytes, before);
    Ok(Raised::Yes)
}

/// Joins adjacent runs of the same value if they fit in one, checking a few runs from `at` on.
fn join_neighbours(bytes: &mut Vec<u8>, mut at: usize) {
    for _ in 0..JOIN_STEPS {
        let Ok(run) = Run::read(&bytes[at..]) else { return };
        match Run::read(&bytes[at + run.size..]) {
            Ok(next) if run.value > 0 && next.value == run.value && run.len + next.len <= MAX_VALUES => {
                let mut joined = Vec::with_capacity(1);
                push_run(&mut joined, run.value, run.len + next.len);
                bytes.splice(at..at + 2, joined);
            }
            _ => at += run.size,
        }
    }
}
