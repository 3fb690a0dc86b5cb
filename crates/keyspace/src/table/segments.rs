//! The buckets' memory: a directory of segments, so that a table grows and shrinks at its end, without ever
//! being copied as a whole.
//!
//! A segment is 64 KiB, which costs about ten microseconds to allocate and touch. Until the first one is full it grows
//! by doubling, so that a table of a few keys (cluster mode has one table per slot) takes a few cache lines.
//!
//! Invariants: buckets below `len` are initialised; buckets from `len` up to the capacity have a control word of zero or all
//! zeros, which is an empty bucket. All segments but the first have [`SEGMENT_BUCKETS`] buckets; so has the first
//! one if there are others, or else `first_capacity`. None is kept beyond the one in which bucket `len - 1` lies.

#![allow(unsafe_code)]

use std::alloc::{Layout, alloc_zeroed, dealloc, handle_alloc_error};
use std::ptr::{self, NonNull};

use smallvec::SmallVec;

use super::bucket::Bucket;

/// The number of buckets in a full segment, which is 64 KiB.
pub(super) const SEGMENT_BUCKETS: usize = 1024;

/// A sequence of buckets that grows and shrinks at its end.
pub(super) struct Segments {
    /// The pointers to the segments. A small table's only one is stored inline, which saves its lookups a cache miss.
    directory: SmallVec<NonNull<Bucket>, 1>,
    first_capacity: usize,
    len: usize,
}

impl Segments {
    pub fn new() -> Segments {
        Segments { directory: SmallVec::new(), first_capacity: 0, len: 0 }
    }

    /// The number of buckets in use.
    #[inline]
    pub fn len(&self) -> usize {
        self.len
    }

    /// The bytes that the buckets and the directory take, those not in use yet included.
    pub fn bytes(&self) -> usize {
        let buckets = self.first_capacity + self.directory.len().saturating_sub(1) * SEGMENT_BUCKETS;
        let places = if self.directory.spilled() { self.directory.capacity() } else { 0 };
        buckets * size_of::<Bucket>() + places * size_of::<NonNull<Bucket>>()
    }

    /// A pointer to the bucket at `index`.
    #[inline]
    pub fn get(&self, index: usize) -> NonNull<Bucket> {
        assert!(index < self.len, "bucket {index} of {}", self.len);
        let segment = self.directory[index / SEGMENT_BUCKETS];
        // SAFETY: the bucket is in use, so within the segment.
        unsafe { segment.add(index % SEGMENT_BUCKETS) }
    }

    /// Adds an empty bucket at the end.
    pub fn push(&mut self) {
        if self.len < SEGMENT_BUCKETS {
            if self.len == self.first_capacity {
                self.resize_first((self.first_capacity * 2).max(1));
            }
        } else if self.len.is_multiple_of(SEGMENT_BUCKETS) {
            self.directory.push(new_segment(SEGMENT_BUCKETS));
        }
        self.len += 1;
    }

    /// Removes the last bucket, which must be empty. A small table frees memory only once three quarters of it are
    /// unused, so that it does not need it again at once.
    pub fn pop(&mut self) {
        assert!(self.len > 0, "there is a bucket to give up");
        // SAFETY: the bucket is in use until the next line; nothing else refers to it.
        debug_assert_eq!(unsafe { self.get(self.len - 1).as_ref() }.occupied().len(), 0);
        self.len -= 1;
        if self.len >= SEGMENT_BUCKETS {
            if self.len.is_multiple_of(SEGMENT_BUCKETS) {
                let last = self.directory.pop().expect("the bucket given up had a segment");
                // SAFETY: the segment is out of the directory, and its buckets are empty.
                unsafe { free_segment(last, SEGMENT_BUCKETS) };
            }
        } else if self.len <= self.first_capacity / 4 {
            self.resize_first(if self.len == 0 { 0 } else { self.first_capacity / 2 });
        }
    }

    /// Reallocates the table's only segment with another capacity.
    fn resize_first(&mut self, capacity: usize) {
        debug_assert!(self.len <= capacity && self.directory.len() <= 1);
        let old = self.directory.pop();
        if capacity > 0 {
            let new = new_segment(capacity);
            if let Some(old) = old {
                // SAFETY: `len` buckets lie within both segments, which do not overlap; the old buckets are not used
                // again.
                unsafe { ptr::copy_nonoverlapping(old.as_ptr(), new.as_ptr(), self.len) };
            }
            self.directory.push(new);
        } else {
            self.directory = SmallVec::new();
        }
        if let Some(old) = old {
            // SAFETY: the segment is out of the directory, and its buckets have moved.
            unsafe { free_segment(old, self.first_capacity) };
        }
        self.first_capacity = capacity;
    }
}

impl Drop for Segments {
    fn drop(&mut self) {
        for (i, &segment) in self.directory.iter().enumerate() {
            // SAFETY: each segment is released once, with the capacity it was made with.
            unsafe { free_segment(segment, if i == 0 { self.first_capacity } else { SEGMENT_BUCKETS }) };
        }
    }
}

fn segment_layout(capacity: usize) -> Layout {
    Layout::array::<Bucket>(capacity).expect("a segment is 64 KiB at most")
}

fn new_segment(capacity: usize) -> NonNull<Bucket> {
    let layout = segment_layout(capacity);
    // SAFETY: the capacity is not 0; all zeros are empty buckets.
    NonNull::new(unsafe { alloc_zeroed(layout) }.cast()).unwrap_or_else(|| handle_alloc_error(layout))
}

/// Frees a segment, without checking what is in its buckets.
///
/// # Safety
/// `segment` must be from [`new_segment`] with this capacity, and not be used again.
unsafe fn free_segment(segment: NonNull<Bucket>, capacity: usize) {
    // SAFETY: the caller guarantees that the segment was allocated with this layout.
    unsafe { dealloc(segment.as_ptr().cast(), segment_layout(capacity)) }
}
