//! The estimate that follows from the registers, after Otmar Ertl, "New cardinality estimation algorithms for
//! HyperLogLog sketches" (arXiv:1702.01284), algorithm 6.

use super::sketch::{HASH_BITS, REGISTERS};

/// The constant 1 / (2 ln 2).
const ALPHA: f64 = 0.721_347_520_444_481_7;

/// The number of registers that have each value.
pub type Histogram = [u32; 64];

/// Estimates the number of distinct elements. The steps and their order are the paper's, so that the
/// rounding is Redis's as well.
pub fn estimate(with_value: &Histogram) -> u64 {
    let m = REGISTERS as f64;
    let full = f64::from(with_value[HASH_BITS + 1]);
    let mut z = m * tau((m - full) / m);
    for value in (1..=HASH_BITS).rev() {
        z = (z + f64::from(with_value[value])) * 0.5;
    }
    z += m * sigma(f64::from(with_value[0]) / m);
    (ALPHA * m * m / z).round() as u64
}

/// Counts the registers' values. Neighbours often have the same, so each of eight is counted in a table of
/// its own: otherwise an increment would wait for the one before.
pub fn histogram(registers: &[u8; REGISTERS]) -> Histogram {
    let (mut tables, mut all_zero) = ([[0u32; 64]; 8], 0);
    for eight in registers.as_chunks::<8>().0 {
        if *eight == [0; 8] {
            all_zero += 8;
            continue;
        }
        for (table, register) in tables.iter_mut().zip(eight) {
            table[usize::from(register & 63)] += 1;
        }
    }
    tables[0][0] += all_zero;
    std::array::from_fn(|value| tables.iter().map(|table| table[value]).sum())
}

/// The paper's sigma function: the sum's term for the share of registers that are still zero.
fn sigma(mut x: f64) -> f64 {
    if x == 1.0 {
        return f64::INFINITY;
    }
    let (mut y, mut z) = (1.0, x);
    loop {
        x *= x;
        let before = z;
        z += x * y;
        y += y;
        if z == before {
            return z;
        }
    }
}

/// The paper's tau function: the sum's term for the share of registers that are full.
fn tau(mut x: f64) -> f64 {
    if x == 0.0 || x == 1.0 {
        return 0.0;
    }
    let (mut y, mut z) = (1.0, 1.0 - x);
    loop {
        x = x.sqrt();
        let before = z;
        y *= 0.5;
        z -= (1.0 - x) * (1.0 - x) * y;
        if z == before {
            return z / 3.0;
        }
    }
}
