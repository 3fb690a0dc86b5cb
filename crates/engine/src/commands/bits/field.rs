//! BITFIELD: integers of 1 to 64 bits at any offset of a string, read and changed.

use redoubt_keyspace::object::Object;
use redoubt_wire::resp::number::parse_integer;
use redoubt_wire::resp::reply::Reply;

use super::super::Cx;
use super::super::args::{self, is};
use super::{Text, grow, overwrite};
use crate::config::KeyspaceEvents;
use crate::error::{CommandError, Handled, SYNTAX};

/// The type of a BITFIELD field, such as `u8` or `i16`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Width {
    signed: bool,
    bits: u32,
}

impl Width {
    /// Parses a field's type. Unsigned fields have at most 63 bits, since the protocol has no unsigned 64-bit integers.
    fn parse(arg: &[u8]) -> Result<Width, CommandError> {
        let (signed, limit) = match arg.first() {
            Some(b'i') => (true, 64),
            Some(b'u') => (false, 63),
            _ => (false, 0),
        };
        let bits = arg.get(1..).and_then(parse_integer).filter(|bits| (1..=limit).contains(bits));
        bits.map(|bits| Width { signed, bits: bits as u32 }).ok_or_else(|| {
            CommandError::new(
                "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.",
            )
        })
    }

    /// The minimum and maximum value of a field of this type.
    fn limits(self) -> (i128, i128) {
        match self.signed {
            true => (-(1 << (self.bits - 1)), (1 << (self.bits - 1)) - 1),
            false => (0, (1 << self.bits) - 1),
        }
    }

    /// The number that SET is to store. An unsigned field reads a negative number as a large positive one. So does a
    /// signed field if the number's distance from the maximum needs more than 63 bits: Redis does this, and replicas
    /// must have the same bits.
    fn to_set(self, number: i64) -> i128 {
        let (_, greatest) = self.limits();
        let overflows = self.bits < 64 && greatest - i128::from(number) > i128::from(i64::MAX);
        if !self.signed || overflows { i128::from(number as u64) } else { i128::from(number) }
    }

    /// The value of the field's bits, which are the lowest of `raw`.
    fn value(self, raw: u64) -> i128 {
        let unused = 64 - self.bits;
        if self.signed {
            i128::from((raw << unused) as i64 >> unused)
        } else {
            i128::from(raw << unused >> unused)
        }
    }
}

/// How BITFIELD handles a value that does not fit its field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Overflow {
    Wrap,
    Saturate,
    Fail,
}

impl Overflow {
    /// The value to store in the field under this overflow mode; `None` if the operation fails.
    fn fit(self, value: i128, width: Width) -> Option<i128> {
        let (least, greatest) = width.limits();
        match self {
            _ if (least..=greatest).contains(&value) => Some(value),
            Overflow::Wrap => Some(width.value(value as u64)),
            Overflow::Saturate => Some(value.clamp(least, greatest)),
            Overflow::Fail => None,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Get,
    Set(i64, Overflow),
    Add(i64, Overflow),
}

/// One operation of a BITFIELD.
#[derive(Clone, Copy, Debug)]
struct Operation {
    width: Width,
    /// The offset of the field's first bit.
    offset: u64,
    action: Action,
}

/// Reads the operations of a call.
fn parse(cx: &Cx<'_>, words: &[&[u8]]) -> Result<Vec<Operation>, CommandError> {
    let mut operations = Vec::new();
    let mut overflow = Overflow::Wrap;
    let mut rest = words;
    while let [name, behind @ ..] = rest {
        if is(name, "overflow") && !behind.is_empty() {
            overflow = match behind[0].to_ascii_lowercase().as_slice() {
                b"wrap" => Overflow::Wrap,
                b"sat" => Overflow::Saturate,
                b"fail" => Overflow::Fail,
                _ => return Err(CommandError::new("ERR Invalid OVERFLOW type specified")),
            };
            rest = &behind[1..];
            continue;
        }
        let len = match name.to_ascii_lowercase().as_slice() {
            b"get" => 2,
            b"set" | b"incrby" => 3,
            _ => return Err(SYNTAX),
        };
        if behind.len() < len {
            return Err(SYNTAX);
        }
        let width = Width::parse(behind[0])?;
        // An offset like `#3` counts in fields of this width: it is the fourth field.
        let offset = match behind[1].strip_prefix(b"#") {
            Some(index) => super::offset(cx, index, u64::from(width.bits))?,
            None => super::offset(cx, behind[1], 1)?,
        };
        let action = match (len, is(name, "set")) {
            (2, _) => Action::Get,
            (_, true) => Action::Set(args::int(behind[2])?, overflow),
            (_, false) => Action::Add(args::int(behind[2])?, overflow),
        };
        operations.push(Operation { width, offset, action });
        rest = &behind[len..];
    }
    Ok(operations)
}

/// The bytes that a field overlaps: nine at most, for 64 bits.
struct Window {
    start: usize,
    bytes: [u8; 16],
    /// The distance in bits from the field's last bit to the end of `bytes`.
    shift: u32,
}

impl Window {
    fn read(text: &Text<'_>, offset: u64, width: Width) -> Window {
        let start = (offset >> 3) as usize;
        let mut bytes = [0; 16];
        let mut rest = &mut bytes[..];
        for piece in text.pieces(start..start + 9) {
            let (front, behind) = rest.split_at_mut(piece.len());
            front.copy_from_slice(piece);
            rest = behind;
        }
        Window { start, bytes, shift: 128 - (offset & 7) as u32 - width.bits }
    }

    fn value(&self, width: Width) -> i128 {
        width.value((u128::from_be_bytes(self.bytes) >> self.shift) as u64)
    }

    /// Puts a value into the field, and the bytes that hold it into the string.
    fn write(&self, object: &mut Object, width: Width, value: i128) {
        let mask = u128::MAX >> (128 - width.bits) << self.shift;
        let around = u128::from_be_bytes(self.bytes) & !mask;
        let bytes = (around | ((value as u128) << self.shift & mask)).to_be_bytes();
        let touched = (128 - self.shift).div_ceil(8) as usize;
        overwrite(object, self.start, &bytes[..touched]);
    }
}

/// BITFIELD and BITFIELD_RO key [GET type offset | [OVERFLOW WRAP|SAT|FAIL] SET|INCRBY type offset value …].
pub fn bitfield(cx: &mut Cx<'_>, args: &[&[u8]], read_only: bool, reply: &mut Reply) -> Handled {
    let key = args[1];
    let operations = parse(cx, &args[2..])?;
    let written = operations.iter().filter(|operation| operation.action != Action::Get);
    let Some(end) = written.map(|operation| operation.offset + u64::from(operation.width.bits)).max() else {
        let text = cx.read(key).map(Text::of).transpose()?.unwrap_or_default();
        reply.array(operations.len());
        for Operation { width, offset, .. } in operations {
            reply.integer(Window::read(&text, offset, width).value(width) as i64);
        }
        return Ok(());
    };
    if read_only {
        return Err(CommandError::new("ERR BITFIELD_RO only supports the GET subcommand"));
    }
    let needed = end.div_ceil(8) as usize;
    let (grows, outcome) = if let Some(mut object) = cx.open(key) {
        let grows = Text::of(&object)?.len() < needed;
        if grows {
            grow(&mut object, needed);
        }
        (grows, execute(&mut object, &operations, reply))
    } else {
        let mut object = Object::new_raw_string(key, b"", None);
        grow(&mut object, needed);
        let outcome = execute(&mut object, &operations, reply);
        cx.put(object);
        (true, outcome)
    };
    if outcome == Outcome::Changed || grows && outcome == Outcome::Stored {
        cx.commit(key, KeyspaceEvents::STRING, "setbit");
        cx.effect(args);
    } else if grows {
        // Every write failed, but the string grew. Redis publishes no event for the added zeros, and its replicas do
        // not get them.
        cx.commit_unseen();
        cx.effect(args);
    }
    Ok(())
}

/// The outcome of the write operations of a BITFIELD.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    /// No operation has stored anything.
    Failed,
    /// The stored values equal the old ones.
    Stored,
    /// At least one field has changed its value.
    Changed,
}

/// Carries the operations out on a string that is long enough.
fn execute(object: &mut Object, operations: &[Operation], reply: &mut Reply) -> Outcome {
    let mut outcome = Outcome::Failed;
    // Whatever the string holds, its encoding is `raw` from now on, as in Redis.
    overwrite(object, 0, b"");
    reply.array(operations.len());
    for &Operation { width, offset, action } in operations {
        let text = Text::of(object).expect("a string is what was opened");
        let window = Window::read(&text, offset, width);
        let old = window.value(width);
        let (wanted, overflow) = match action {
            Action::Get => {
                reply.integer(old as i64);
                continue;
            }
            Action::Set(value, overflow) => (width.to_set(value), overflow),
            Action::Add(increment, overflow) => (old + i128::from(increment), overflow),
        };
        let Some(new) = overflow.fit(wanted, width) else {
            reply.null();
            continue;
        };
        reply.integer(if matches!(action, Action::Set(..)) { old } else { new } as i64);
        if new != old {
            window.write(object, width, new);
        }
        outcome = outcome.max(if new == old { Outcome::Stored } else { Outcome::Changed });
    }
    outcome
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_that_do_not_fit_wrap_saturate_or_fail() {
        let (u8, i8) = (Width { signed: false, bits: 8 }, Width { signed: true, bits: 8 });
        for (value, width, wrapped, saturated) in
            [(256, u8, 0, 255), (-1, u8, 255, 0), (128, i8, -128, 127), (-129, i8, 127, -128)]
        {
            assert_eq!(Overflow::Wrap.fit(value, width), Some(wrapped));
            assert_eq!(Overflow::Saturate.fit(value, width), Some(saturated));
            assert_eq!(Overflow::Fail.fit(value, width), None);
            assert_eq!(Overflow::Fail.fit(100, width), Some(100));
        }
    }

    #[test]
    fn the_least_numbers_saturate_as_redis_has_it() {
        let i49 = Width { signed: true, bits: 49 };
        let set = |number| Overflow::Saturate.fit(i49.to_set(number), i49);
        assert_eq!(set(i64::MIN), Some(i49.limits().1));
        assert_eq!(set(i64::MIN / 2), Some(i49.limits().0));
        assert_eq!(Overflow::Wrap.fit(i49.to_set(i64::MIN), i49), Some(0));
    }

    #[test]
    fn types_have_up_to_64_bits() {
        assert_eq!(Width::parse(b"i64").unwrap(), Width { signed: true, bits: 64 });
        assert_eq!(Width { signed: true, bits: 64 }.limits(), (i64::MIN.into(), i64::MAX.into()));
        for bad in ["", "i", "u", "u64", "i65", "u0", "i-1", "x8", "I8", "u08"] {
            assert!(Width::parse(bad.as_bytes()).is_err(), "{bad}");
        }
    }
}
