//! Lua's table of interned strings, with a hash over all bytes of a string.
//!
//! Lua 5.1 hashes at most 32 bytes of a string. Values of one length that differ in a counter then share a chain, and a script that
//! reads n of them takes n² steps. Lua has no setting for that, and its sources come unchanged from a crate. So this file defines
//! the three functions that Lua's `lstring.c` exports. The linker takes a member of a library only for a symbol that is still
//! missing, and thus leaves that file out.
//!
//! The hash is Lua's formula over every byte, as in Redis. The order of `pairs` and of the fields of `cjson.encode` follows from it.
//!
//! # Invariants of the unsafe code
//!
//! 1. The structs here mirror the beginnings of Lua 5.1's private ones. [`check_layout`] checks them against each new
//!    interpreter.
//! 2. Only Lua calls the exported functions, with a live state. Its collector sweeps the chains and frees the strings and the table.
//! 3. An allocation may raise an error, which is a `longjmp`. No frame here owns anything, and the table is whole at each allocation.

use std::ffi::{c_int, c_void};
use std::ptr::{copy_nonoverlapping, null_mut};
use std::slice::from_raw_parts;

use mlua_sys as ffi;
use redoubt_values::steps::step;

/// The two bits of an object's colour that say "white". They alternate in meaning "not reached in this cycle".
const WHITES: u8 = 0b11;
/// The collector's phase in which it sweeps the string table's chains by index.
const SWEEPS_STRINGS: u8 = 2;

/// A mirror of the first fields of Lua's `lua_State`.
#[repr(C)]
struct Thread {
    _next: *mut c_void,
    _kind_colour_status: [u8; 3],
    _top_and_base: [*mut c_void; 2],
    global: *mut Global,
}

/// A mirror of the first fields of Lua's `global_State`.
#[repr(C)]
struct Global {
    chains: *mut *mut Text,
    strings: u32,
    /// The number of hash chains of the string table, a power of two.
    size: c_int,
    _allocate: *mut c_void,
    side: *mut c_void,
    white: u8,
    phase: u8,
}

/// A mirror of Lua's string header `TString`. The string's bytes and a zero follow it.
#[repr(C)]
struct Text {
    next: *mut Text,
    kind: u8,
    colour: u8,
    /// The lexer's number for the string, if it is a keyword.
    keyword: u8,
    hash: u32,
    len: usize,
}

unsafe extern "C-unwind" {
    /// Makes, resizes or frees a block and counts it for the collector. Raises if the heap refuses.
    fn luaM_realloc_(thread: *mut Thread, block: *mut c_void, old: usize, new: usize) -> *mut c_void;
}

/// Panics unless Lua's structs are laid out as this file believes.
///
/// # Safety
/// `state` is a new interpreter, made with `side`, whose heap refuses nothing yet.
pub(super) unsafe fn check_layout(state: *mut ffi::lua_State, side: *mut c_void) {
    // SAFETY: the caller guarantees a new interpreter. The string is a keyword, which is never collected.
    unsafe {
        let thread = state.cast::<Thread>();
        assert_eq!((*(*thread).global).side, side, "the interpreter is Lua 5.1");
        ffi::lua_pushstring(state, c"while".as_ptr());
        let bytes = ffi::lua_tolstring(state, -1, null_mut());
        let text = intern(thread, b"while".as_ptr(), 5);
        assert_eq!(bytes.cast::<Text>(), text.add(1).cast_const(), "Lua's strings are those of this table");
        ffi::lua_pop(state, 1);
    }
}

fn hash_of(bytes: &[u8]) -> u32 {
    let mix =
        |hash: u32, byte: &u8| hash ^ (hash << 5).wrapping_add(hash >> 2).wrapping_add(u32::from(*byte));
    bytes.iter().rfold(bytes.len() as u32, mix)
}

/// The link to the first string of the chain that `hash` belongs to.
unsafe fn chain_of(global: *mut Global, hash: u32) -> *mut *mut Text {
    // SAFETY: the table has `size` chains, and Lua gives it some before its first string.
    unsafe { (*global).chains.add(hash as usize & ((*global).size as usize - 1)) }
}

/// Returns the interned string with these bytes, which is created if there is none.
#[unsafe(export_name = "luaS_newlstr")]
unsafe extern "C-unwind" fn intern(thread: *mut Thread, start: *const u8, len: usize) -> *mut Text {
    // SAFETY: the module's invariants hold. The bytes exist, so their length plus a header cannot overflow.
    unsafe {
        let bytes = if len == 0 { &[] } else { from_raw_parts(start, len) };
        let (global, hash) = ((*thread).global, hash_of(bytes));
        let white = (*global).white & WHITES;
        let mut text = *chain_of(global, hash);
        while !text.is_null() {
            step();
            if (*text).hash == hash && from_raw_parts(text.add(1).cast::<u8>(), (*text).len) == bytes {
                // A string with the previous cycle's white is garbage that has not been swept yet. Revive it, since it
                // is needed again.
                if (*text).colour & (white ^ WHITES) != 0 {
                    (*text).colour ^= WHITES;
                }
                return text;
            }
            text = (*text).next;
        }
        let text = luaM_realloc_(thread, null_mut(), 0, size_of::<Text>() + len + 1).cast::<Text>();
        let (next, own) = (chain_of(global, hash).replace(text), text.add(1).cast::<u8>());
        text.write(Text { next, kind: ffi::LUA_TSTRING as u8, colour: white, keyword: 0, hash, len });
        copy_nonoverlapping(bytes.as_ptr(), own, len);
        own.add(len).write(0);
        (*global).strings += 1;
        if (*global).strings > (*global).size as u32
            && let Some(size) = (*global).size.checked_mul(2)
        {
            resize(thread, size);
        }
        text
    }
}

/// Rehashes the strings into `size` chains, unless the collector is sweeping them.
#[unsafe(export_name = "luaS_resize")]
unsafe extern "C-unwind" fn resize(thread: *mut Thread, size: c_int) {
    let bytes_of = |size: c_int| size as usize * size_of::<*mut Text>();
    // SAFETY: the module's invariants hold. The first call finds no chains, and frees a null block of no size.
    unsafe {
        let global = (*thread).global;
        if (*global).phase == SWEEPS_STRINGS {
            return;
        }
        let new = luaM_realloc_(thread, null_mut(), 0, bytes_of(size)).cast::<*mut Text>();
        new.write_bytes(0, size as usize);
        let (old, old_size) = ((*global).chains, (*global).size);
        ((*global).chains, (*global).size) = (new, size);
        for chain in 0..old_size as usize {
            let mut text = *old.add(chain);
            while !text.is_null() {
                let rest = (*text).next;
                (*text).next = chain_of(global, (*text).hash).replace(text);
                text = rest;
            }
        }
        luaM_realloc_(thread, old.cast(), bytes_of(old_size), 0);
    }
}

/// A stub: Lua's `lstring.c` also creates userdata, which neither a script nor Rust code can ask for.
#[unsafe(export_name = "luaS_newudata")]
extern "C" fn new_userdata(_: *mut Thread, _size: usize, _environment: *mut c_void) -> *mut c_void {
    unreachable!("nothing makes a userdata")
}
