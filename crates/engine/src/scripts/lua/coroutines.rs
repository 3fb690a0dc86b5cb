//! Makes a script fail, and not the process, when the arguments of a coroutine exceed the memory limit.
//!
//! Before Lua resumes a coroutine, it grows that coroutine's stack for the arguments. An error would be raised in the
//! coroutine, where no protected call is under way, and Lua would exit. So `coroutine.resume` and the functions that
//! `coroutine.wrap` returns get a wrapper that grows the stack first, and raises the error in the caller. The
//! invariants are those of the parent module.

use std::ffi::c_int;

use mlua_sys::{self as ffi, lua_State};

use super::side_of;

/// Installs the wrappers in the library `coroutine`.
///
/// # Safety
/// `state` is a new interpreter with the library `coroutine`, and its heap refuses nothing yet.
pub(super) unsafe fn protect(state: *mut lua_State) {
    // SAFETY: the caller guarantees a new interpreter whose heap refuses nothing. Three values fit on an empty stack.
    unsafe {
        ffi::lua_getglobal(state, c"coroutine".as_ptr());
        for (name, front) in [(c"resume", resume as ffi::lua_CFunction), (c"wrap", wrap)] {
            ffi::lua_getfield(state, -1, name.as_ptr());
            ffi::lua_pushcclosure(state, front, 1);
            ffi::lua_setfield(state, -2, name.as_ptr());
        }
        ffi::lua_pop(state, 1);
    }
}

/// The wrapper of `coroutine.resume`. Its upvalue is Lua's own function.
unsafe extern "C-unwind" fn resume(state: *mut lua_State) -> c_int {
    // SAFETY: `protect` has made this closure, and scripts cannot reach upvalues. This frame owns nothing.
    unsafe {
        let args = ffi::lua_gettop(state);
        if args > 0 {
            make_room(state, ffi::lua_tothread(state, 1), args - 1);
        }
        hand_over(state, 1)
    }
}

/// The wrapper of `coroutine.wrap`. Its upvalue is Lua's own function.
unsafe extern "C-unwind" fn wrap(state: *mut lua_State) -> c_int {
    // SAFETY: `protect` has made this closure, and this frame owns nothing. Lua's function leaves a C closure on top,
    // whose one upvalue is the coroutine.
    unsafe {
        hand_over(state, 1);
        ffi::lua_getupvalue(state, -1, 1);
        ffi::lua_insert(state, -2);
        ffi::lua_pushcclosure(state, resume_wrapped, 2);
    }
    1
}

/// The function that `coroutine.wrap` returns. Its upvalues are the coroutine, where Lua's function expects it, and
/// that function.
unsafe extern "C-unwind" fn resume_wrapped(state: *mut lua_State) -> c_int {
    // SAFETY: `wrap` has made this closure. This frame owns nothing.
    unsafe {
        make_room(state, ffi::lua_tothread(state, ffi::lua_upvalueindex(1)), ffi::lua_gettop(state));
        hand_over(state, 2)
    }
}

/// Passes the running call on to the C function in the given upvalue.
unsafe fn hand_over(state: *mut lua_State, upvalue: c_int) -> c_int {
    // SAFETY: the callers are closures that have a C function in the given upvalue.
    unsafe {
        ffi::lua_tocfunction(state, ffi::lua_upvalueindex(upvalue)).map_or(0, |function| function(state))
    }
}

/// Grows the stack of `coroutine`, which may be null, for `args` arguments. Raises in `state` if that has passed the
/// limit.
unsafe fn make_room(state: *mut lua_State, coroutine: *mut lua_State, args: c_int) {
    if coroutine.is_null() {
        return;
    }
    // SAFETY: `state` runs a C function within a protected call, and keeps the coroutine alive. This frame owns nothing.
    unsafe {
        let heap = &side_of(state).heap;
        let before = heap.used();
        heap.may_refuse.set(false);
        // If there are too many arguments the stack does not grow, and Lua's own function reports the error.
        ffi::lua_checkstack(coroutine, args);
        heap.may_refuse.set(true);
        if heap.used() > before && !heap.has_room(0) {
            // Allocate a table, which the full heap refuses: that is the only way to raise Lua's own out-of-memory
            // error.
            ffi::lua_createtable(state, 0, 0);
            ffi::lua_pop(state, 1);
        }
    }
}
