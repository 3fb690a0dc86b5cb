//! Defragmentation: moving allocations out of pages that are mostly empty, so that the system can have those back.
//!
//! jemalloc keeps small allocations of one size in slabs of a few pages, and frees a slab only when all of it is unused.
//! It fills the oldest slab with room first. So an allocation that is made anew leaves a sparse slab for one that is
//! about to be full, provided that the thread's cache is off and that both slabs belong to one arena.
//!
//! Invariants of the unsafe code here:
//! - jemalloc is asked only about live allocations of the global allocator, and only if it is that allocator.
//! - A value that is read out of its place is written back before anything can unwind: a failed allocation aborts.

#![allow(unsafe_code)]

use std::alloc::{Layout, alloc, dealloc, handle_alloc_error};
use std::ptr::{self, NonNull};

use tikv_jemalloc_ctl::raw;
use triomphe::Arc;

/// A slab counts as sparse if more than one in so many of its places is free.
const SPARSE_ONE_IN: usize = 16;

/// Moves allocations, and counts them.
///
/// Each type of value has a method `defrag(mover, from)`, which takes one short step: all of a small value, or one leaf
/// of a large one with the branches that begin there. The first step has `from` 0, and each returns `from` for the next,
/// or `None` at the end. The value may change between steps; a leaf may then be missed, or visited twice. Whatever a
/// frozen copy shares stays where it is.
#[derive(Debug)]
pub struct Mover {
    /// The number of jemalloc's control that reports on a slab; `None` to move everything.
    query: Option<[usize; 3]>,
    /// The number of allocations that were moved.
    pub hits: u64,
    /// The number of allocations that were left where they are.
    pub misses: u64,
}

impl Mover {
    /// A mover of the allocations in sparse slabs. It turns the calling thread's cache of allocations off, and is to be
    /// used on that thread.
    ///
    /// # Errors
    /// Says why not, if jemalloc is not the program's allocator or lacks a control.
    pub fn of_sparse() -> Result<Mover, String> {
        if !super::is_installed() {
            return Err("jemalloc is not the program's allocator".into());
        }
        let mut query = [0; 3];
        raw::name_to_mib(b"experimental.utilization.batch_query\0", &mut query)
            // SAFETY: the name ends with a zero, and jemalloc documents the value as a `bool`.
            .and_then(|()| unsafe { raw::write(b"thread.tcache.enabled\0", false) })
            .map_err(|error| format!("jemalloc refuses: {error}"))?;
        Ok(Mover { query: Some(query), hits: 0, misses: 0 })
    }

    /// A mover of every allocation, for tests.
    pub fn of_everything() -> Mover {
        Mover { query: None, hits: 0, misses: 0 }
    }

    /// Moves an allocation bit by bit if it is due, and returns where it is now.
    ///
    /// # Safety
    /// `start` must be a live allocation of the global allocator with this layout, to which nothing else points.
    pub unsafe fn raw<T>(&mut self, start: NonNull<T>, layout: Layout) -> NonNull<T> {
        // SAFETY: the caller guarantees a live allocation of this layout, which is therefore not empty. The new one
        // overlaps nothing.
        unsafe {
            if !self.is_due(start.as_ptr().cast()) {
                return start;
            }
            let Some(moved) = NonNull::new(alloc(layout)) else { handle_alloc_error(layout) };
            ptr::copy_nonoverlapping(start.as_ptr().cast(), moved.as_ptr(), layout.size());
            dealloc(start.as_ptr().cast(), layout);
            moved.cast()
        }
    }

    /// Moves a vector's buffer if it is due.
    pub fn vec<T>(&mut self, items: &mut Vec<T>) {
        // SAFETY: a vector with room for some bytes has an allocation.
        if items.capacity() * size_of::<T>() > 0 && unsafe { self.is_due(items.as_ptr().cast()) } {
            let mut moved = Vec::with_capacity(items.capacity());
            moved.append(items);
            *items = moved;
        }
    }

    /// Moves boxed bytes if they are due.
    pub fn bytes(&mut self, bytes: &mut Box<[u8]>) {
        let mut buffer = std::mem::take(bytes).into_vec();
        self.vec(&mut buffer);
        *bytes = buffer.into_boxed_slice();
    }

    /// Moves a box if it is due, and returns its contents.
    pub fn boxed<'a, T>(&mut self, boxed: &'a mut Box<T>) -> &'a mut T {
        const { assert!(size_of::<T>() > 0) };
        // SAFETY: a box of some bytes is the only pointer to an allocation of its type's layout. It is written back.
        unsafe {
            let start = Box::into_non_null(ptr::read(boxed));
            ptr::write(boxed, Box::from_non_null(self.raw(start, Layout::new::<T>())));
        }
        boxed
    }

    /// Moves a chunk if it is due, and returns its contents; `None` if a frozen copy shares it.
    pub fn chunk<'a, T>(&mut self, chunk: &'a mut Arc<T>) -> Option<&'a mut T> {
        if self.wants(chunk) {
            // SAFETY: the chunk is written back.
            unsafe {
                ptr::write(chunk, Arc::try_unwrap(ptr::read(chunk)).map_or_else(|same| same, Arc::new))
            };
        }
        Arc::get_mut(chunk)
    }

    /// Whether the caller is to replace a chunk by a copy: it is due, and no frozen copy shares it.
    pub fn wants<T: ?Sized>(&mut self, chunk: &Arc<T>) -> bool {
        // SAFETY: an `Arc` always has an allocation.
        chunk.is_unique() && unsafe { self.is_due(chunk.heap_ptr().cast()) }
    }

    /// Decides whether an allocation is to move, and counts it.
    ///
    /// # Safety
    /// `start` must be a live allocation of the global allocator.
    unsafe fn is_due(&mut self, mut start: *const u8) -> bool {
        let is_due = self.query.as_ref().is_none_or(|query| {
            let mut answer = [0usize; 3];
            let mut answer_bytes = size_of_val(&answer);
            // SAFETY: jemalloc is the global allocator, so the allocation is its own. The control reads one pointer, and
            // writes three numbers for it. If it fails they stay 0.
            unsafe {
                tikv_jemalloc_sys::mallctlbymib(
                    query.as_ptr(),
                    query.len(),
                    answer.as_mut_ptr().cast(),
                    &raw mut answer_bytes,
                    (&raw mut start).cast(),
                    size_of::<*const u8>(),
                );
            }
            let [free, places, _slab_bytes] = answer;
            free * SPARSE_ONE_IN > places
        });
        *(if is_due { &mut self.hits } else { &mut self.misses }) += 1;
        is_due
    }
}

/// One step through two parts of a value, of which the first has the positions below `border`. `step` is told whether it
/// is in the second part, and gets the position within its part.
pub(crate) fn in_two_parts(
    from: usize,
    border: usize,
    step: impl FnOnce(bool, usize) -> Option<usize>,
) -> Option<usize> {
    let border = border.max(1);
    match from.checked_sub(border) {
        None => Some(step(false, from).unwrap_or(border)),
        Some(from) => step(true, from).map(|next| border + next),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_jemalloc_it_is_not_asked_about_foreign_memory() {
        assert!(Mover::of_sparse().unwrap_err().contains("not the program's allocator"));
    }

    #[test]
    fn contents_move_unless_they_are_shared() {
        let mut mover = Mover::of_everything();
        let mut chunk = Arc::new(Box::new(vec![String::from("kept")]));
        let frozen = chunk.clone();
        assert!(mover.chunk(&mut chunk).is_none() && Arc::ptr_eq(&chunk, &frozen));
        let before = frozen[..].as_ptr();
        drop(frozen);
        let boxed = mover.chunk(&mut chunk).expect("nobody else has it");
        let items = mover.boxed(boxed);
        mover.vec(items);
        mover.vec(&mut Vec::<u8>::new());
        assert!(items.as_ptr() != before && *items == ["kept"]);
        assert_eq!((mover.hits, mover.misses), (3, 0));
    }
}
