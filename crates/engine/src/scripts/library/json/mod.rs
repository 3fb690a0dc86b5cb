//! `cjson`: JSON with the interface, the defaults and the error texts of Lua CJSON 2.1.
//!
//! A JSON library for Rust does not fit here: Lua's strings need not be UTF-8, and scripts rely on how numbers, empty tables and
//! lists with gaps are written.

mod decode;
mod encode;

use super::{Kind, MAX_DEPTH, Natives, Raise, Stack};

pub const NATIVES: Natives = &[
    ("encode", |lua, host| encode::encode(one_arg(lua)?, &host.fixtures.json)),
    ("decode", |lua, host| decode::decode(one_arg(lua)?, &host.fixtures.json)),
    ("encode_max_depth", |lua, host| count(lua, 1, &mut host.fixtures.json.encode_depth, 1, i32::MAX)),
    ("decode_max_depth", |lua, host| count(lua, 1, &mut host.fixtures.json.decode_depth, 1, i32::MAX)),
    ("encode_number_precision", |lua, host| count(lua, 1, &mut host.fixtures.json.precision, 1, 14)),
    ("encode_keep_buffer", |lua, host| switch(lua, &mut host.fixtures.json.keeps_buffer, false)),
    ("encode_invalid_numbers", |lua, host| switch(lua, &mut host.fixtures.json.encodes_invalid, true)),
    ("decode_invalid_numbers", |lua, host| switch(lua, &mut host.fixtures.json.decodes_invalid, false)),
    ("encode_sparse_array", |lua, host| {
        let Settings { converts_sparse, sparse_ratio, sparse_safe, .. } = &mut host.fixtures.json;
        Ok(switch(lua, converts_sparse, false)?
            + count(lua, 2, sparse_ratio, 0, i32::MAX)?
            + count(lua, 3, sparse_safe, 0, i32::MAX)?)
    }),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Switch {
    Off,
    On,
    /// Infinities and NaN are written as null.
    Null,
}

/// The `cjson` settings that scripts have made. As in Redis, they hold for later scripts too.
#[derive(Debug)]
pub struct Settings {
    encode_depth: usize,
    decode_depth: usize,
    precision: usize,
    /// The setting `encode_keep_buffer`, which is only read back: no result depends on it.
    keeps_buffer: Switch,
    encodes_invalid: Switch,
    decodes_invalid: Switch,
    /// A sparse list is written as an object; otherwise it is an error.
    converts_sparse: Switch,
    /// A list is sparse if its highest index exceeds both `sparse_safe` and its count times this ratio.
    sparse_ratio: usize,
    sparse_safe: usize,
}

impl Default for Settings {
    fn default() -> Self {
        Settings {
            encode_depth: MAX_DEPTH,
            decode_depth: MAX_DEPTH,
            precision: 14,
            keeps_buffer: Switch::On,
            encodes_invalid: Switch::Off,
            decodes_invalid: Switch::On,
            converts_sparse: Switch::Off,
            sparse_ratio: 2,
            sparse_safe: 10,
        }
    }
}

fn one_arg<'s, 'l>(lua: &'s mut Stack<'l>) -> Result<&'s mut Stack<'l>, Raise> {
    if lua.args() == 1 { Ok(lua) } else { Err(lua.bad_arg(1, "expected 1 argument")) }
}

/// Sets a numeric setting if the argument is given, and returns the setting.
fn count(lua: &mut Stack<'_>, at: usize, setting: &mut usize, least: i32, most: i32) -> Result<usize, Raise> {
    if let Some(value) = lua.optional_integer(at)? {
        if !(least.into()..=most.into()).contains(&value) {
            return Err(lua.bad_arg(at, &format!("expected integer between {least} and {most}")));
        }
        *setting = value as usize;
    }
    lua.return_number(*setting as f64)
}

/// Sets a switch if the first argument is given, and returns the switch.
fn switch(lua: &mut Stack<'_>, setting: &mut Switch, takes_null: bool) -> Result<usize, Raise> {
    *setting = match lua.kind(1) {
        Kind::Nil => *setting,
        Kind::Boolean if lua.is_true(1) => Switch::On,
        Kind::Boolean => Switch::Off,
        _ => match lua.need_bytes(1)? {
            b"on" => Switch::On,
            b"off" => Switch::Off,
            b"null" if takes_null => Switch::Null,
            other => return Err(lua.bad_arg(1, &format!("invalid option '{}'", other.escape_ascii()))),
        },
    };
    match *setting {
        Switch::Null => lua.push_bytes(b"null"),
        other => lua.push_bool(other == Switch::On),
    };
    Ok(1)
}
