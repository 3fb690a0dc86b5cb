//! An interpreter's memory: counted, limited, and with lists of small free blocks.
//!
//! A short script makes a handful of tables and strings, and the collector frees them by the thousand. The lists hand those blocks to
//! the next scripts. Blocks come from the system's allocator, so garbage does not count towards `maxmemory` and evicts no key.

use std::alloc::{GlobalAlloc, Layout, System, handle_alloc_error};
use std::cell::Cell;
use std::ptr::{copy_nonoverlapping, null_mut};

/// The granularity of block sizes, which is also their alignment.
const GRAIN: usize = 8;
/// The maximum size of the blocks that are kept for reuse when they are freed.
const SMALL_BYTES: usize = 128;
/// The maximum total size of the free lists, in bytes.
const SPARE_BYTES: usize = 512 * 1024;

#[derive(Default)]
pub(super) struct Heap {
    used: Cell<usize>,
    pub limit: Cell<usize>,
    /// The limit with which the running code began.
    pub first_limit: Cell<usize>,
    /// Lua's own code is running, which can handle a refused allocation.
    pub may_refuse: Cell<bool>,
    /// Garbage must be collected before the next script, for example because the limit was reached.
    pub wants_collection: Cell<bool>,
    /// The size after the last collection that the limit has caused, or any smaller size since.
    pub collected: Cell<usize>,
    /// For each size the first free block, which begins with the address of the next.
    spare: [Cell<*mut u8>; SMALL_BYTES / GRAIN + 1],
    spare_bytes: Cell<usize>,
}

fn layout(size: usize) -> Layout {
    Layout::from_size_align(size, GRAIN).expect("no block has half of all addresses").pad_to_align()
}

/// Makes the system's allocator return its free pages. glibc would keep most of them for ever, and musl keeps none.
pub(super) fn return_free_pages() {
    #[cfg(target_env = "gnu")]
    {
        unsafe extern "C" {
            safe fn malloc_trim(keep_bytes: usize) -> std::ffi::c_int;
        }
        malloc_trim(0);
    }
}

impl Heap {
    pub fn used(&self) -> usize {
        self.used.get()
    }

    /// Whether `bytes` more bytes stay within the limit.
    #[inline]
    pub fn has_room(&self, bytes: usize) -> bool {
        let fits = self.used().saturating_add(bytes) <= self.limit.get().min(isize::MAX as usize / 2);
        if !fits {
            self.wants_collection.set(true);
        }
        fits
    }

    /// Whether garbage may bring the heap to its limit before Lua collects it, which is only when the heap has doubled.
    #[inline]
    pub fn is_pressed(&self) -> bool {
        let (used, limit, collected) = (self.used(), self.limit.get(), self.collected.get());
        used > limit / 2
            && used.saturating_sub(collected) > (limit.saturating_sub(collected) / 2).max(limit / 16)
    }

    /// Makes, resizes or frees a block, as `lua_Alloc` does. A size of 0 stands for no block.
    ///
    /// # Safety
    /// `block` came from this heap with the size `old`.
    #[inline]
    pub unsafe fn resize(&self, block: *mut u8, old: usize, new: usize) -> *mut u8 {
        let may_refuse = new > old && self.may_refuse.get();
        if may_refuse && !self.has_room(new - old) {
            return null_mut();
        }
        let is_large = old.min(new) > SMALL_BYTES;
        let moved = match new {
            0 => null_mut(),
            // SAFETY: the block was allocated with `layout`.
            _ if is_large => unsafe { System.realloc(block, layout(old), layout(new).size()) },
            _ => self.take(layout(new)),
        };
        if new > 0 && moved.is_null() {
            return if may_refuse { moved } else { handle_alloc_error(layout(new)) };
        }
        if old > 0 && !is_large {
            // SAFETY: the two blocks are distinct and long enough, and nobody uses the old one afterwards.
            unsafe {
                if new > 0 {
                    copy_nonoverlapping(block, moved, old.min(new));
                }
                self.give_back(block, layout(old));
            }
        }
        self.used.set(self.used() + new - old);
        moved
    }

    #[inline]
    fn take(&self, layout: Layout) -> *mut u8 {
        match self.spare.get(layout.size() / GRAIN) {
            Some(first) if !first.get().is_null() => {
                self.spare_bytes.set(self.spare_bytes.get() - layout.size());
                // SAFETY: a block on a free list begins with the address of the next.
                first.replace(unsafe { first.get().cast::<*mut u8>().read() })
            }
            // SAFETY: no caller asks for a block of 0 bytes.
            _ => unsafe { System.alloc(layout) },
        }
    }

    #[inline]
    unsafe fn give_back(&self, block: *mut u8, layout: Layout) {
        match self.spare.get(layout.size() / GRAIN) {
            Some(first) if self.spare_bytes.get() < SPARE_BYTES => {
                self.spare_bytes.set(self.spare_bytes.get() + layout.size());
                // SAFETY: each block has the size and the alignment of an address at least.
                unsafe { block.cast::<*mut u8>().write(first.replace(block)) }
            }
            // SAFETY: the block was allocated with `layout`.
            _ => unsafe { System.dealloc(block, layout) },
        }
    }
}

impl Drop for Heap {
    fn drop(&mut self) {
        debug_assert_eq!(self.used(), 0, "the interpreter has freed all its blocks");
        for (grains, first) in self.spare.iter().enumerate() {
            let layout = layout(grains * GRAIN);
            while !first.get().is_null() {
                // SAFETY: each free list holds only blocks of its own layout.
                unsafe { System.dealloc(self.take(layout), layout) }
            }
        }
    }
}
