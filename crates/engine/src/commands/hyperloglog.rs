//! HyperLogLog commands: strings that estimate how many distinct elements were added to them.
//!
//! The string's bytes are those that Redis makes of the same commands, so that it can be read, saved and replicated as any
//! string; `sketch` describes them. The estimate is kept in the string until a register changes.

mod estimate;
mod sketch;
mod sparse;

use redoubt_keyspace::object::{EMBEDDED_MAX, Kind, Object, ValueRef};
use redoubt_values::Entry;
use redoubt_wire::resp::reply::Reply;

use self::estimate::{estimate, histogram};
use self::sketch::{Encoding, REGISTERS, Sketch, pattern_of};
use super::bits::{Text, overwrite};
use super::{Cx, Row, table};
use crate::config::KeyspaceEvents;
use crate::error::{CommandError, Handled, WRONG_TYPE};

/// This file's rows of the command table: each command's spec and handler.
pub const ROWS: &[Row] = &[
    (&table::PFADD, pfadd),
    (&table::PFCOUNT, pfcount),
    (&table::PFDEBUG, pfdebug),
    (&table::PFMERGE, pfmerge),
    (&table::PFSELFTEST, pfselftest),
];

const NOT_A_SKETCH: CommandError =
    CommandError(std::borrow::Cow::Borrowed("WRONGTYPE Key is not a valid HyperLogLog string value."));
const CORRUPT: CommandError =
    CommandError(std::borrow::Cow::Borrowed("INVALIDOBJ Corrupted HLL object detected"));

/// The number that PFCOUNT would give for a HyperLogLog of these elements.
pub(super) fn estimate_distinct<'a>(elements: impl Iterator<Item = Entry<'a>>) -> u64 {
    let mut registers = [0; REGISTERS];
    for element in elements {
        let (index, count) = element.with_bytes(pattern_of);
        registers[index] = registers[index].max(count);
    }
    estimate(&histogram(&registers))
}

/// The registers of the HyperLogLog that a string holds, whatever its encoding; `None` if it holds none.
pub fn registers_of(string: &[u8]) -> Option<Vec<u8>> {
    Sketch::encoding_of(string)?;
    let mut registers = [0; REGISTERS];
    Sketch::from_bytes(string.to_vec())?.merge_into(&mut registers).ok()?;
    Some(registers.to_vec())
}

/// A copy of the HyperLogLog sketch in an object.
fn sketch_in(object: &Object) -> Result<Sketch, CommandError> {
    if object.kind() != Kind::String {
        return Err(WRONG_TYPE);
    }
    // A value stored as an integer cannot be a HyperLogLog.
    let bytes = match object.value() {
        ValueRef::Bytes(bytes) => bytes.to_vec(),
        ValueRef::Blob(blob) if blob.len() <= Sketch::MAX_BYTES => blob.read(0..blob.len()).into_owned(),
        _ => return Err(NOT_A_SKETCH),
    };
    Sketch::from_bytes(bytes).ok_or(NOT_A_SKETCH)
}

/// Stores a sketch's bytes in its object, reusing the allocation if it is large enough.
fn store(object: &mut Object, sketch: &Sketch) {
    let bytes = sketch.as_bytes();
    if bytes.len() <= EMBEDDED_MAX {
        return object.set_raw_string(bytes);
    }
    let blob = object.promote_to_blob();
    blob.truncate(bytes.len());
    blob.write_at(0, bytes);
}

/// PFADD key [element …].
fn pfadd(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let key = args[1];
    let max_sparse = cx.config().hll_sparse_max_bytes as usize;
    let changed = if let Some(mut object) = cx.open(key) {
        if let Some(registers) = dense_registers(&mut object) {
            let mut changed = false;
            for element in &args[2..] {
                let (index, count) = pattern_of(element);
                changed |= sketch::raise_dense(registers, index, count);
            }
            if changed {
                sketch::forget_estimate(registers);
            }
            changed
        } else {
            let mut sketch = sketch_in(&object)?;
            let changed = add_all(&mut sketch, &args[2..], max_sparse)?;
            if changed {
                store(&mut object, &sketch);
            }
            changed
        }
    } else {
        let mut sketch = Sketch::new();
        add_all(&mut sketch, &args[2..], max_sparse)?;
        // As in Redis, even an empty new sketch has no valid cached estimate.
        sketch.forget_estimate();
        cx.put(Object::new_raw_string(key, sketch.as_bytes(), None));
        true
    };
    if changed {
        cx.commit(key, KeyspaceEvents::STRING, "pfadd");
        cx.effect(args);
    }
    reply.integer(changed as i64);
    Ok(())
}

/// The bytes of a dense sketch, to be changed in place.
fn dense_registers(object: &mut Object) -> Option<&mut [u8]> {
    let ValueRef::Blob(blob) = object.value() else { return None };
    if blob.len() != Sketch::DENSE_BYTES || Sketch::encoding_of(&blob.read(0..16)) != Some(Encoding::Dense) {
        return None;
    }
    object.promote_to_blob().flat_mut()
}

/// Adds elements; returns whether one of them changed a register.
fn add_all(sketch: &mut Sketch, elements: &[&[u8]], max_sparse: usize) -> Result<bool, CommandError> {
    let mut changed = false;
    for element in elements {
        let (index, count) = pattern_of(element);
        changed |= sketch.raise(index, count, max_sparse).map_err(|_| CORRUPT)?;
    }
    if changed {
        sketch.forget_estimate();
    }
    Ok(changed)
}

/// PFCOUNT key …: the estimate of one sketch, or that of all together.
fn pfcount(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let key = args[1];
    if args.len() > 2 {
        let mut registers = [0; REGISTERS];
        for key in &args[1..] {
            if let Some(object) = cx.read(key) {
                sketch_in(object)?.merge_into(&mut registers).map_err(|_| CORRUPT)?;
            }
        }
        reply.integer(estimate(&histogram(&registers)) as i64);
        return Ok(());
    }
    let Some(object) = cx.read(key) else {
        reply.integer(0);
        return Ok(());
    };
    if let Some(known) = known_estimate(object) {
        reply.integer(known as i64);
        return Ok(());
    }
    let count = estimate(&sketch_in(object)?.histogram().map_err(|_| CORRUPT)?);
    // Caching the estimate changes the string, so the command is replicated.
    if let Some(mut object) = cx.open(key) {
        overwrite(&mut object, Sketch::ESTIMATE_AT, &count.to_le_bytes());
    }
    cx.commit_quietly(key);
    cx.effect(args);
    reply.integer(count as i64);
    Ok(())
}

/// The cached estimate in a valid sketch's header, read without copying the sketch.
fn known_estimate(object: &Object) -> Option<u64> {
    let text = Text::of(object).ok()?;
    let mut head = [0; Sketch::HEADER];
    head.iter_mut().enumerate().for_each(|(at, byte)| *byte = text.get(at));
    let sound = match (object.value(), Sketch::encoding_of(&head)?) {
        (ValueRef::Int(_), _) => false,
        (_, Encoding::Dense) => text.len() == Sketch::DENSE_BYTES,
        (_, Encoding::Sparse) => text.len() >= Sketch::HEADER,
    };
    if sound { sketch::known_estimate(&head) } else { None }
}

/// PFMERGE destination [source …].
fn pfmerge(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let destination = args[1];
    let max_sparse = cx.config().hll_sparse_max_bytes as usize;
    let mut registers = [0; REGISTERS];
    let mut any_dense = false;
    let mut target = None;
    for (at, key) in args[1..].iter().enumerate() {
        let Some(object) = cx.read(key) else { continue };
        let sketch = sketch_in(object)?;
        any_dense |= sketch.encoding() == Encoding::Dense;
        sketch.merge_into(&mut registers).map_err(|_| CORRUPT)?;
        if at == 0 {
            target = Some(sketch);
        }
    }
    let mut sketch = target.unwrap_or_default();
    for (index, count) in registers.iter().enumerate().filter(|(_, count)| **count > 0) {
        if any_dense || sketch.encoding() == Encoding::Dense {
            break;
        }
        sketch.raise(index, *count, max_sparse).map_err(|_| CORRUPT)?;
    }
    // The registers include the destination's own.
    if any_dense || sketch.encoding() == Encoding::Dense {
        sketch.set_dense(&registers);
    }
    sketch.forget_estimate();
    if let Some(mut object) = cx.open(destination) {
        store(&mut object, &sketch);
    } else {
        cx.put(Object::new_raw_string(destination, sketch.as_bytes(), None));
    }
    cx.commit(destination, KeyspaceEvents::STRING, "pfadd");
    cx.effect(args);
    reply.ok();
    Ok(())
}

/// PFDEBUG GETREG|DECODE|ENCODING|TODENSE key.
fn pfdebug(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let key = args[2];
    let Some(object) = cx.open(key) else {
        return Err(CommandError::new("ERR The specified key does not exist"));
    };
    let mut sketch = sketch_in(&object)?;
    drop(object);
    let sparse = sketch.encoding() == Encoding::Sparse;
    let becomes_dense = match args[1].to_ascii_lowercase().as_slice() {
        b"getreg" => {
            sketch.make_dense().map_err(|_| CORRUPT)?;
            let mut registers = [0; REGISTERS];
            sketch.merge_into(&mut registers).map_err(|_| CORRUPT)?;
            reply.array(REGISTERS);
            registers.iter().for_each(|register| reply.integer(i64::from(*register)));
            sparse
        }
        b"decode" => {
            if !sparse {
                return Err(CommandError::new("ERR HLL encoding is not sparse"));
            }
            reply.bulk(sketch.describe_runs().as_bytes());
            false
        }
        b"encoding" => {
            reply.simple(if sparse { "sparse" } else { "dense" });
            false
        }
        b"todense" => {
            sketch.make_dense().map_err(|_| CORRUPT)?;
            reply.integer(sparse as i64);
            sparse
        }
        _ => {
            let name = String::from_utf8_lossy(args[1]);
            return Err(CommandError::new(format!("ERR Unknown PFDEBUG subcommand '{name}'")));
        }
    };
    if becomes_dense {
        if let Some(mut object) = cx.open(key) {
            store(&mut object, &sketch);
        }
        cx.commit_quietly(key);
        cx.effect(args);
    }
    Ok(())
}

/// PFSELFTEST: compares both encodings with each other and the estimate with the true count. It blocks all other
/// clients, so it adds a hundred thousand elements, not Redis's ten million.
fn pfselftest(cx: &mut Cx<'_>, _args: &[&[u8]], reply: &mut Reply) -> Handled {
    use rand_xoshiro::rand_core::Rng;
    let failed = |what: String| CommandError::new(format!("ERR TESTFAILED {what}"));
    let mut dense = Sketch::new();
    dense.make_dense().map_err(|_| CORRUPT)?;
    let mut expected = [0; REGISTERS];
    for (index, register) in expected.iter_mut().enumerate() {
        *register = (cx.rng().next_u32() & 63) as u8;
        dense.raise(index, *register, 0).map_err(|_| CORRUPT)?;
    }
    let mut found = [0; REGISTERS];
    dense.merge_into(&mut found).map_err(|_| CORRUPT)?;
    if let Some(index) = (0..REGISTERS).find(|index| found[*index] != expected[*index]) {
        let (wanted, is) = (expected[index], found[index]);
        return Err(failed(format!("Register {index} should be {wanted} but is {is}")));
    }
    let max_sparse = cx.config().hll_sparse_max_bytes as usize;
    let (mut dense, mut grown) = (Sketch::new(), Sketch::new());
    dense.make_dense().map_err(|_| CORRUPT)?;
    let seed = cx.rng().next_u64();
    let mut checkpoint = 1;
    for number in 1..=100_000u64 {
        let (index, count) = pattern_of(&(number ^ seed).to_le_bytes());
        dense.raise(index, count, max_sparse).map_err(|_| CORRUPT)?;
        grown.raise(index, count, max_sparse).map_err(|_| CORRUPT)?;
        if number < checkpoint {
            continue;
        }
        let (mut a, mut b) = ([0; REGISTERS], [0; REGISTERS]);
        dense.merge_into(&mut a).map_err(|_| CORRUPT)?;
        grown.merge_into(&mut b).map_err(|_| CORRUPT)?;
        if a != b {
            return Err(failed("dense/sparse disagree".to_owned()));
        }
        // Allow six times the standard error. Among ten elements, allow for one collision, which is likely enough.
        let allowed = if number == 10 { 1 } else { (6.0 * 1.04 / 128.0 * number as f64).ceil() as u64 };
        let error = estimate(&histogram(&a)).abs_diff(number);
        if error > allowed {
            return Err(failed(format!("Too big error. card:{number} abserr:{error}")));
        }
        checkpoint *= 10;
    }
    reply.ok();
    Ok(())
}

#[cfg(test)]
mod tests;
