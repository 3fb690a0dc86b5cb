//! Lua 5.1's C interface behind a safe one: an interpreter ([`Lua`]) and the stack of one call ([`Stack`]).
//!
//! `crates/lua` builds Lua and declares its functions. The safe layer of mlua is not used: that layer registers each string and table
//! that crosses the border, and it raises errors as userdata, where scripts expect strings and tables.
//!
//! # Invariants of the unsafe code
//!
//! 1. **Lua raises no error across a Rust frame that owns something.** An error is a `longjmp`. A [`Native`] returns its error, and
//!    `enter` raises it when the native's frame is gone. The methods of [`Stack`] cannot raise: they call no metamethod, they check keys,
//!    they run Lua code in protected mode only, and the heap refuses nothing while Rust code runs. The collector runs no Lua code, since
//!    nothing can make a userdata.
//! 2. **A stack knows its top and its room**, and checks each index and each push against them.
//! 3. **A call's arguments stay on its stack** once their bytes are borrowed, so that borrow may last for the whole call.
//! 4. **The host is lent for one protected call.** Natives and the hook run only within such a call, one at a time.
//! 5. **Only source text is compiled.** Lua does not verify byte code.
//! 6. **The heap refuses nothing that Lua asks for outside of a protected call.** Lua does so for the texts of
//!    [`UNPROTECTED_ERRORS`], which are therefore made in advance.

#![allow(unsafe_code)]

mod heap;
mod stack;

use std::cell::Cell;
use std::ffi::{CStr, c_int, c_void};
use std::ptr::{NonNull, null_mut};

use heap::Heap;
use redoubt_lua::{self as ffi, lua_State};
pub use stack::{Failure, Kept, Kind, Stack};

use super::host::Host;

/// The number of Lua instructions between two checks whether the script may continue.
const INSTRUCTIONS_PER_CHECK: c_int = 1000;
/// The maximum size of a heap that is collected in one go, between scripts.
const SMALL_HEAP_BYTES: usize = 1024 * 1024;
/// The garbage that may gather in a small heap, so that the standard library is not marked again every hundred scripts.
const GARBAGE_BYTES: usize = 192 * 1024;
/// The garbage from which its pages are returned to the system after a collection.
const TRIM_BYTES: usize = 8 << 20;
/// Lua's default collector pause: a cycle begins when the heap has doubled.
const PAUSE_PERCENT: c_int = 200;
/// Lua's default collector speed within a cycle, relative to allocation.
const STEP_PERCENT: c_int = 200;
/// The error texts that Lua makes before a protected call begins or after it has ended.
const UNPROTECTED_ERRORS: [&CStr; 3] =
    [c"error in error handling", c"C stack overflow", c"cannot resume non-suspended coroutine"];

/// A function in Rust that scripts call. It returns how many values on top of the stack are its results.
pub type Native = fn(&mut Stack<'_>, &mut Host<'_>) -> Result<usize, Raise>;

/// The error of a [`Native`].
#[derive(Debug)]
pub enum Raise {
    /// The error is a string, prefixed with the caller's source position, like errors of Lua's own libraries.
    Text(String),
    /// The error is a table with this text as its field `err`, like errors of commands.
    Reply(&'static str),
    /// The error is the value on top of the stack.
    Top,
}

impl<T: Into<String>> From<T> for Raise {
    fn from(text: T) -> Raise {
        Raise::Text(text.into())
    }
}

/// The state that callbacks reach through the interpreter's one user pointer.
#[derive(Default)]
struct Side {
    heap: Heap,
    /// The [`Host`] of the innermost protected call.
    host: Cell<*mut c_void>,
}

/// An interpreter with the libraries base, coroutine, table, string and math.
#[derive(Debug)]
pub struct Lua {
    state: NonNull<lua_State>,
    side: NonNull<Side>,
    /// The heap's size after the last whole collection.
    live_bytes: Cell<usize>,
}

// SAFETY: the interpreter and its `Side` belong to this value alone, and neither is tied to a thread.
unsafe impl Send for Lua {}

impl Lua {
    /// Creates a Lua interpreter.
    pub fn new() -> Lua {
        let side = NonNull::from(Box::leak(Box::<Side>::default()));
        // SAFETY: the `Side` outlives the state. The heap refuses nothing yet, so none of these calls raises.
        let state = unsafe {
            let state = ffi::lua_newstate(allocate, side.as_ptr().cast());
            ffi::lua_atpanic(state, unprotected_error);
            for text in UNPROTECTED_ERRORS {
                ffi::lua_pushstring(state, text.as_ptr());
                ffi::luaL_ref(state, ffi::LUA_REGISTRYINDEX);
            }
            for open in [ffi::luaopen_base, ffi::luaopen_table, ffi::luaopen_string, ffi::luaopen_math] {
                ffi::lua_pushcfunction(state, open);
                ffi::lua_call(state, 0, 0);
            }
            // Remove the globals that make userdata, take byte code, or reach files.
            for name in [c"newproxy", c"load", c"loadstring", c"loadfile", c"dofile", c"print"] {
                ffi::lua_pushnil(state);
                ffi::lua_setglobal(state, name.as_ptr());
            }
            ffi::lua_sethook(state, Some(hook), ffi::LUA_MASKCOUNT, INSTRUCTIONS_PER_CHECK);
            state
        };
        Lua { state: NonNull::new(state).expect("the heap refuses nothing"), side, live_bytes: Cell::new(0) }
    }

    /// Does `work` with an empty stack. Lua code fails if it lets the heap grow beyond `limit_bytes`.
    #[inline]
    pub fn with<T>(&mut self, limit_bytes: usize, work: impl FnOnce(&mut Stack<'_>) -> T) -> T {
        self.heap().limit.set(limit_bytes);
        self.heap().first_limit.set(limit_bytes);
        self.heap().collected.set(self.heap().collected.get().min(self.heap().used()));
        // SAFETY: no call is under way, and `self` stays borrowed for as long as the stack lives.
        let mut stack = unsafe { Stack::of(self.state.as_ptr()) };
        let result = work(&mut stack);
        stack.truncate(0);
        let (used, live) = (self.heap().used(), self.live_bytes.get());
        // Lua's own collector keeps a heap below three times its live size, but it runs only while scripts do.
        let has_swollen = used > SMALL_HEAP_BYTES + 4 * live;
        if self.heap().wants_collection.take() || has_swollen {
            self.shrink();
        } else if used < SMALL_HEAP_BYTES && used.abs_diff(live) > live.max(GARBAGE_BYTES) {
            self.collect();
        }
        result
    }

    /// Turns the debugger's hook for each line on or off.
    pub fn watch_lines(&mut self, on: bool) {
        let mask = ffi::LUA_MASKCOUNT | if on { ffi::LUA_MASKLINE } else { 0 };
        // SAFETY: the Lua state is alive, and `lua_sethook` only sets fields of it.
        unsafe { ffi::lua_sethook(self.state.as_ptr(), Some(hook), mask, INSTRUCTIONS_PER_CHECK) };
    }

    /// The size of the heap, in bytes. A small heap is collected first.
    pub fn memory(&self) -> usize {
        let used = self.heap().used();
        if used < SMALL_HEAP_BYTES && used != self.live_bytes.get() {
            self.collect();
        }
        self.heap().used()
    }

    /// The size of the heap with its garbage, in bytes.
    pub fn used_bytes(&self) -> usize {
        self.heap().used()
    }

    /// Collects until that frees little. Each collection only halves the table of strings, the stack, and the buffer in
    /// which Lua joins strings.
    fn shrink(&self) {
        let swollen = self.heap().used();
        loop {
            let before = self.heap().used();
            self.collect();
            if before.saturating_sub(self.heap().used()) < GARBAGE_BYTES / 2 {
                break;
            }
        }
        if swollen.saturating_sub(self.heap().used()) > TRIM_BYTES {
            heap::return_free_pages();
        }
    }

    /// Collects all garbage. Lua's next automatic cycle is postponed, so that in a small heap the next call of this
    /// function comes first.
    fn collect(&self) {
        let state = self.state.as_ptr();
        let is_small = self.heap().used() < SMALL_HEAP_BYTES;
        let later =
            if is_small { 100 * GARBAGE_BYTES / self.live_bytes.get().max(GARBAGE_BYTES / 8) } else { 0 };
        // SAFETY: no call is under way, since that would borrow `self` mutably. Collecting raises nothing (invariant 1).
        unsafe {
            ffi::lua_gc(state, ffi::LUA_GCSETPAUSE, PAUSE_PERCENT + later as c_int);
            ffi::lua_gc(state, ffi::LUA_GCCOLLECT, 0);
            ffi::lua_gc(state, ffi::LUA_GCSETSTEPMUL, STEP_PERCENT);
            ffi::lua_gc(state, ffi::LUA_GCSETPAUSE, PAUSE_PERCENT);
        }
        self.live_bytes.set(self.heap().used());
    }

    fn heap(&self) -> &Heap {
        // SAFETY: the `Side` lives until `drop`, and is only ever shared.
        unsafe { &self.side.as_ref().heap }
    }
}

impl Drop for Lua {
    fn drop(&mut self) {
        // SAFETY: the state and the `Side` were made in `new`. The state is closed first, since it frees its memory
        // through the `Side`.
        unsafe {
            ffi::lua_close(self.state.as_ptr());
            drop(Box::from_raw(self.side.as_ptr()));
        }
    }
}

unsafe extern "C" fn allocate(side: *mut c_void, block: *mut c_void, old: usize, new: usize) -> *mut c_void {
    // SAFETY: `side` is what `Lua::new` gave, and Lua names each block with the size that it asked for.
    unsafe { (*side.cast::<Side>()).heap.resize(block.cast(), old, new).cast() }
}

/// Lua's panic handler. Lua would end the process silently; a Rust panic at least reaches the log.
unsafe extern "C-unwind" fn unprotected_error(_: *mut lua_State) -> c_int {
    panic!("Lua raised an error outside of a protected call")
}

/// Runs `native` for Lua. `None` says that an error lies on top of the stack and has to be raised.
///
/// # Safety
/// Lua has just called a C function or the hook with `state`.
#[inline]
unsafe fn serve(state: *mut lua_State, native: Native) -> Option<c_int> {
    // SAFETY: the caller guarantees that `state` belongs to an interpreter that outlives `'l`.
    let mut stack = unsafe { Stack::of(state) };
    let side = stack.side;
    side.heap.may_refuse.set(false);
    stack.collect_if_pressed();
    // SAFETY: the host is lent for this protected call (invariant 4). A native is generic over the host's lifetime, so
    // it cannot keep what it borrows.
    let host = unsafe { &mut *side.host.get().cast::<Host<'_>>() };
    let results = native(&mut stack, host).map_err(|raise| stack.push_raised(raise)).ok();
    assert!(results.unwrap_or(1) <= stack.top(), "a native leaves what it returns or raises");
    side.heap.may_refuse.set(true);
    results.map(|count| count as c_int)
}

/// The C function of every native, which is the closure's first upvalue.
unsafe extern "C-unwind" fn enter(state: *mut lua_State) -> c_int {
    // SAFETY: `Stack` makes these closures, and scripts cannot reach upvalues. This frame owns nothing.
    unsafe {
        let native = ffi::lua_touserdata(state, ffi::lua_upvalueindex(1));
        match serve(state, std::mem::transmute::<*mut c_void, Native>(native)) {
            Some(results) => results,
            None => ffi::lua_error(state),
        }
    }
}

/// The C function of a guard: the native checks the arguments, then the C function in the second upvalue takes the call
/// over.
unsafe extern "C-unwind" fn enter_guarded(state: *mut lua_State) -> c_int {
    // SAFETY: `Stack` makes these closures, and this frame owns nothing. `Stack::guard` has checked that the function
    // has no upvalues of its own.
    unsafe {
        let args = ffi::lua_gettop(state);
        enter(state);
        ffi::lua_settop(state, args);
        match ffi::lua_tocfunction(state, ffi::lua_upvalueindex(2)) {
            Some(guarded) => guarded(state),
            None => 0,
        }
    }
}

/// Lua's hook, which asks the host whether the script may continue.
unsafe extern "C-unwind" fn hook(state: *mut lua_State, event: *mut ffi::lua_Debug) {
    // SAFETY: Lua calls a hook with as much room as a C function, and lets it raise. This frame owns nothing.
    unsafe {
        if (*event).event == ffi::LUA_HOOKLINE {
            if serve(state, super::debugger::on_line).is_none() {
                ffi::lua_error(state);
            }
            return;
        }
        let goes_on = serve(state, |_, host| host.check().map(|()| 0)).is_some();
        // A script that has to end fails at each instruction from now on, so that no `pcall` keeps it alive.
        let count = if goes_on { INSTRUCTIONS_PER_CHECK } else { 1 };
        ffi::lua_sethook(state, Some(hook), ffi::lua_gethookmask(state), count);
        if !goes_on {
            ffi::lua_error(state);
        }
    }
}

/// The `Side` of the interpreter that `state` belongs to.
///
/// # Safety
/// `state` is a thread of a [`Lua`] that outlives `'l`.
unsafe fn side_of<'l>(state: *mut lua_State) -> &'l Side {
    let mut side = null_mut();
    // SAFETY: the caller guarantees that `state` belongs to an interpreter that outlives `'l`.
    unsafe {
        ffi::lua_getallocf(state, &mut side);
        &*side.cast::<Side>()
    }
}

#[cfg(test)]
mod advisories;
#[cfg(test)]
mod tests;
