//! Commands on strings as arrays of bits.

use crate::commands::keys::{KeyRef, Keys, access, key_at, keys_from};
use crate::commands::spec::{
    Argument, CommandSpec, Group, acl, block, command, flag, flags, integer, key, one_of, string,
};

const UNIT: Argument = one_of("unit", &[flag("byte", "BYTE"), flag("bit", "BIT")]).since("7.0.0").optional();

/// The spec of `BITCOUNT`.
pub static BITCOUNT: CommandSpec = command(
    "bitcount",
    -2,
    Group::Bitmap,
    "2.6.0",
    "O(N) in the bytes of the range",
    "Counts the bits of a string that are set, in all of it or in a range.",
)
.flags(flags![READONLY])
.acl(acl![BITMAP])
.keys(&[key_at(1, access![RO ACCESS])])
.args(&[key("key", 0), block("range", &[integer("start"), integer("end"), UNIT]).optional()]);

const ENCODING: Argument = string("encoding");

/// The spec of `BITFIELD`.
pub static BITFIELD: CommandSpec = command(
    "bitfield",
    -2,
    Group::Bitmap,
    "3.2.0",
    "O(1) for each operation",
    "Reads and changes integers of any width at any bit of a string.",
)
.flags(flags![WRITE DENYOOM])
.acl(acl![BITMAP])
.keys(&[key_at(1, access![RW ACCESS UPDATE VARIABLE_FLAGS])])
.key_finder(bitfield_keys)
.args(&[
    key("key", 0),
    one_of(
        "operation",
        &[
            block("get-block", &[ENCODING, integer("offset")]).token("GET"),
            block(
                "write",
                &[
                    one_of(
                        "overflow-block",
                        &[flag("wrap", "WRAP"), flag("sat", "SAT"), flag("fail", "FAIL")],
                    )
                    .token("OVERFLOW")
                    .optional(),
                    one_of(
                        "write-operation",
                        &[
                            block("set-block", &[ENCODING, integer("offset"), integer("value")]).token("SET"),
                            block("incrby-block", &[ENCODING, integer("offset"), integer("increment")])
                                .token("INCRBY"),
                        ],
                    ),
                ],
            ),
        ],
    )
    .optional()
    .multiple(),
]);

/// The key of BITFIELD, which is read-only if all operations are reads.
fn bitfield_keys(words: &[&[u8]]) -> Keys {
    let mut rest = words.get(2..).unwrap_or_default();
    while let [name, _, behind @ ..] = rest {
        rest = match name.to_ascii_lowercase().as_slice() {
            b"get" if !behind.is_empty() => &behind[1..],
            b"overflow" => behind,
            _ => break,
        };
    }
    let flags = if rest.is_empty() { access![RO ACCESS] } else { access![RW ACCESS UPDATE] };
    [KeyRef { position: 1, flags }].into()
}

/// The spec of `BITFIELD_RO`.
pub static BITFIELD_RO: CommandSpec = command(
    "bitfield_ro",
    -2,
    Group::Bitmap,
    "6.0.0",
    "O(1) for each operation",
    "Reads integers of any width at any bit of a string.",
)
.flags(flags![READONLY FAST])
.acl(acl![BITMAP])
.keys(&[key_at(1, access![RO ACCESS])])
.args(&[
    key("key", 0),
    block("get-block", &[ENCODING, integer("offset")]).token("GET").optional().multiple_token(),
]);

/// The spec of `BITOP`.
pub static BITOP: CommandSpec = command(
    "bitop",
    -4,
    Group::Bitmap,
    "2.6.0",
    "O(N) in the bytes of all strings",
    "Combines strings bit by bit and stores the result.",
)
.flags(flags![WRITE DENYOOM])
.acl(acl![BITMAP])
.keys(&[key_at(2, access![OW UPDATE]), keys_from(3, -1, 1, access![RO ACCESS])])
.args(&[
    one_of(
        "operation",
        &[
            flag("and", "AND"),
            flag("or", "OR"),
            flag("xor", "XOR"),
            flag("not", "NOT"),
            flag("diff", "DIFF").since("8.2.0"),
            flag("diff1", "DIFF1").since("8.2.0"),
            flag("andor", "ANDOR").since("8.2.0"),
            flag("one", "ONE").since("8.2.0"),
        ],
    ),
    key("destkey", 0),
    key("key", 1).multiple(),
]);

/// The spec of `BITCONVERT`.
pub static BITCONVERT: CommandSpec = command(
    "bitconvert",
    2,
    Group::Bitmap,
    "8.12.0",
    "O(1)",
    "Creates an empty bitmap unless there is one. A Redis master sends it where it makes a roaring bitmap.",
)
.flags(flags![WRITE DENYOOM NOSCRIPT])
.acl(acl![BITMAP])
.keys(&[key_at(1, access![RW ACCESS UPDATE])])
.args(&[key("key", 0)]);

/// The spec of `BITROAROP`.
pub static BITROAROP: CommandSpec = command(
    "bitroarop",
    -4,
    Group::Bitmap,
    "8.12.0",
    "O(N) in the bytes of all strings",
    "Does what BITOP does. A Redis master sends it where the result is a roaring bitmap.",
)
.flags(flags![WRITE DENYOOM NOSCRIPT])
.acl(acl![BITMAP])
.keys(&[key_at(2, access![OW UPDATE]), keys_from(3, -1, 1, access![RO ACCESS])])
.args(&[string("operation"), key("destkey", 0), key("key", 1).multiple()]);

/// The spec of `BITPOS`.
pub static BITPOS: CommandSpec = command(
    "bitpos",
    -3,
    Group::Bitmap,
    "2.8.7",
    "O(N) in the bytes up to the bit",
    "Finds the first bit of a string, or of a range of it, that is set or clear.",
)
.flags(flags![READONLY])
.acl(acl![BITMAP])
.keys(&[key_at(1, access![RO ACCESS])])
.args(&[
    key("key", 0),
    integer("bit"),
    block("range", &[integer("start"), block("end-unit-block", &[integer("end"), UNIT]).optional()])
        .optional(),
]);

/// The spec of `GETBIT`.
pub static GETBIT: CommandSpec =
    command("getbit", 3, Group::Bitmap, "2.2.0", "O(1)", "Reads one bit of a string.")
        .flags(flags![READONLY FAST])
        .acl(acl![BITMAP])
        .keys(&[key_at(1, access![RO ACCESS])])
        .args(&[key("key", 0), integer("offset")]);

/// The spec of `SETBIT`.
pub static SETBIT: CommandSpec = command(
    "setbit",
    4,
    Group::Bitmap,
    "2.2.0",
    "O(1)",
    "Sets or clears one bit of a string, which grows to hold it, and returns what it was.",
)
.flags(flags![WRITE DENYOOM])
.acl(acl![BITMAP])
.keys(&[key_at(1, access![RW ACCESS UPDATE])])
.args(&[key("key", 0), integer("offset"), integer("value")]);
