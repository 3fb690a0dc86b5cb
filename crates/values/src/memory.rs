//! Memory accounting: a wrapper around the global allocator that counts usable sizes.
//!
//! `used_memory`, eviction and MEMORY USAGE must speak of the same bytes, and must know them without asking
//! the allocator's own statistics, which are slow to refresh. So every allocation and release adds its usable size (the size
//! class that jemalloc rounds a request up to) to a counter of the thread, which goes to a global one whenever it has
//! grown beyond `BATCH_BYTES`. The size class is computed, not asked for: a few instructions and no cache miss.
//! jemalloc is asked only for alignments above 16.
//!
//! A program installs it with one line; libraries and their tests do without, so that
//! sanitizers see the system's allocator:
//!
//! ```ignore
//! #[global_allocator]
//! static ALLOCATOR: crate::memory::CountingAllocator = crate::memory::CountingAllocator;
//! ```
//!
//! Invariants of the unsafe code here: [`CountingAllocator`] passes every call through to jemalloc with the layout it
//! was given; counting neither allocates nor panics. The callback for a refused allocation runs after jemalloc has
//! answered, so it may allocate.

#![allow(unsafe_code)]

pub mod defrag;
pub mod purge;

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::sync::OnceLock;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicIsize};

use tikv_jemalloc_ctl::{epoch, raw, stats};
use tikv_jemallocator::Jemalloc;

/// How far a thread's count of allocated bytes may run ahead of the global one before it is published.
const BATCH_BYTES: usize = 16 * 1024;

static USED: AtomicIsize = AtomicIsize::new(0);
static PEAK: AtomicIsize = AtomicIsize::new(0);

thread_local! {
    /// The bytes that this thread has allocated, less those released, since it last published its count.
    static UNPUBLISHED: Cell<isize> = const { Cell::new(0) };
    /// Whether [`ON_EXIT`] has been touched, which is what makes it run at the thread's end.
    static WILL_FLUSH: Cell<bool> = const { Cell::new(false) };
    static ON_EXIT: FlushOnExit = const { FlushOnExit };
}

/// A guard that publishes the rest of a thread's count of allocated bytes when the thread ends.
struct FlushOnExit;

impl Drop for FlushOnExit {
    fn drop(&mut self) {
        flush();
    }
}

/// jemalloc's startup options: a background thread returns freed pages to the system. Otherwise the next thread that
/// allocates would return them, and after a FLUSHALL there may be none for hours. All threads share one arena, so that
/// [`defrag`] can fill the gaps that any of them has left.
///
/// jemalloc describes each slab in 128 bytes, which it never returns. So the common sizes whose slabs would have a single
/// page get four, about as many as the sizes between them have.
///
/// jemalloc asks for transparent huge pages, which the node gets unless `disable-thp` keeps them away. It also cuts slabs
/// from free stretches of any size, so that a dataset which is loaded again takes the pages of the one before. That
/// option is a number of bits to shift by, and 64 would keep free stretches from merging.
///
/// Large allocations have size classes too, as [`size_class`] computes them.
// SAFETY: jemalloc reads this symbol as a pointer to a C string, which it is. Nothing else has its name.
#[unsafe(export_name = "_rjem_malloc_conf")]
pub static MALLOC_CONF: &[u8; 154] =
    b"background_thread:true,narenas:1,thp:always,lg_extent_max_active_fit:63,disable_large_size_classes:false,\
      slab_sizes:64-64:4|128-128:4|256-256:4|512-512:4\0";

/// jemalloc, with every allocation counted in usable bytes.
pub struct CountingAllocator;

// SAFETY: every method hands its arguments unchanged to jemalloc, which fulfils the contract.
unsafe impl GlobalAlloc for CountingAllocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller upholds `alloc`'s contract, and the layout is passed on unchanged.
        let p = unsafe { Jemalloc.alloc(layout) };
        if p.is_null() {
            refused(layout.size());
        } else {
            count(usable_bytes(layout) as isize);
        }
        p
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller upholds `alloc_zeroed`'s contract, and the layout is passed on unchanged.
        let p = unsafe { Jemalloc.alloc_zeroed(layout) };
        if p.is_null() {
            refused(layout.size());
        } else {
            count(usable_bytes(layout) as isize);
        }
        p
    }

    #[inline]
    unsafe fn dealloc(&self, p: *mut u8, layout: Layout) {
        count(-(usable_bytes(layout) as isize));
        // SAFETY: the caller upholds `dealloc`'s contract, and the arguments are passed on unchanged.
        unsafe { Jemalloc.dealloc(p, layout) }
    }

    #[inline]
    unsafe fn realloc(&self, p: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        // SAFETY: the caller upholds `realloc`'s contract, and the arguments are passed on unchanged.
        let moved = unsafe { Jemalloc.realloc(p, layout, new_size) };
        if moved.is_null() {
            refused(new_size);
        } else {
            // SAFETY: the caller promises that `new_size` makes a layout with this alignment.
            let new = unsafe { Layout::from_size_align_unchecked(new_size, layout.align()) };
            count(usable_bytes(new) as isize - usable_bytes(layout) as isize);
        }
        moved
    }
}

/// The callback that logs an out-of-memory condition, and whether it has been called.
static TELL: OnceLock<fn(usize)> = OnceLock::new();
static REFUSED: AtomicBool = AtomicBool::new(false);

/// Registers `tell` to be called with the size of the first allocation that the system refuses. The program ends right
/// after that, and would otherwise report the cause only on standard error.
pub fn on_refusal(tell: fn(usize)) {
    // If a callback is already set, keep it.
    let _ = TELL.set(tell);
}

/// Reports a failed allocation. The callback itself allocates, so it is called only once.
#[cold]
fn refused(size: usize) {
    if let Some(tell) = TELL.get()
        && !REFUSED.swap(true, Relaxed)
    {
        tell(size);
    }
}

#[inline]
fn count(delta: isize) {
    UNPUBLISHED.with(|unpublished| {
        let sum = unpublished.get() + delta;
        unpublished.set(sum);
        if sum.unsigned_abs() >= BATCH_BYTES {
            publish();
        }
    });
}

#[cold]
fn publish() {
    flush();
    if !WILL_FLUSH.replace(true) {
        // Registering the destructor may allocate; the flag set before prevents recursion. A thread that is already
        // past its destructors is never flushed, which loses less than one batch.
        let _ = ON_EXIT.try_with(|_| ());
    }
}

/// Adds the calling thread's count of allocated bytes to the global one.
pub fn flush() {
    let delta = UNPUBLISHED.replace(0);
    let used = USED.fetch_add(delta, Relaxed) + delta;
    if delta > 0 {
        PEAK.fetch_max(used, Relaxed);
    }
}

/// Bytes in use, in usable sizes; exact for the calling thread, and at most 16 KiB off for every other one. 0 where
/// [`CountingAllocator`] is not the program's allocator.
pub fn used() -> usize {
    flush();
    USED.load(Relaxed).max(0) as usize
}

/// Whether [`CountingAllocator`] is the program's allocator.
fn is_installed() -> bool {
    flush();
    let _probe = std::hint::black_box(Box::new(0u8));
    UNPUBLISHED.get() != 0
}

/// The most bytes that were ever in use, as far as published counts tell.
pub fn peak() -> usize {
    flush();
    PEAK.load(Relaxed).max(0) as usize
}

/// Resets the peak memory usage to the current usage.
pub fn reset_peak() {
    flush();
    PEAK.store(USED.load(Relaxed), Relaxed);
}

/// The bytes that jemalloc sets aside for `layout`.
#[inline]
pub fn usable_bytes(layout: Layout) -> usize {
    /// The largest alignment that jemalloc's size classes have by themselves.
    const NATURAL_ALIGN: usize = 16;
    if layout.align() <= NATURAL_ALIGN {
        size_class(layout.size().max(layout.align()))
    } else {
        let flags = tikv_jemalloc_sys::MALLOCX_ALIGN(layout.align());
        // SAFETY: nallocx only computes; the size of a real allocation's layout is not zero, and `max` ensures that for
        // any other.
        unsafe { tikv_jemalloc_sys::nallocx(layout.size().max(1), flags) }
    }
}

/// The usable size of an allocation of `size` bytes: `size` rounded up to jemalloc's next class.
#[inline]
pub const fn size_class(size: usize) -> usize {
    if size <= 8 {
        return 8;
    }
    let step = 1 << (((size - 1) | 64).ilog2() - 2);
    ((size - 1) | (step - 1)) + 1
}

/// The number of jemalloc's size class that holds `size` bytes, counted from 0 for 8 bytes.
///
/// The classes are 8, then the multiples of 16 up to 128, then four for every doubling.
#[inline]
pub const fn class_index(size: usize) -> u32 {
    if size <= 8 {
        0
    } else if size <= 128 {
        size.div_ceil(16) as u32
    } else {
        let last = size - 1;
        let doubling = last.ilog2();
        9 + (doubling - 7) * 4 + ((last >> (doubling - 2)) & 3) as u32
    }
}

/// The bytes of the size class numbered `index`: the inverse of [`class_index`].
#[inline]
pub const fn class_size(index: u32) -> usize {
    match index {
        0 => 8,
        1..=8 => index as usize * 16,
        _ => {
            let (doubling, step) = (7 + (index - 9) / 4, (index - 9) % 4);
            (1 << doubling) + ((step as usize + 1) << (doubling - 2))
        }
    }
}

/// jemalloc's own figures, in bytes, for INFO memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AllocatorFigures {
    /// The bytes that jemalloc has handed out to the program.
    pub allocated: usize,
    /// The bytes in pages of which jemalloc has handed out at least a part.
    pub active: usize,
    /// Bytes in physical memory, including jemalloc's own data and unreturned pages.
    pub resident: usize,
    /// Bytes in unused pages that the system may take back, but that count as resident until it does.
    pub muzzy: usize,
    /// Bytes of address space that are kept for reuse without physical memory behind them.
    pub retained: usize,
    /// Bytes in jemalloc's own data structures.
    pub metadata: usize,
}

/// Reads jemalloc's figures as of now.
///
/// # Errors
/// Returns jemalloc's error if it was built without statistics.
pub fn allocator_figures() -> Result<AllocatorFigures, tikv_jemalloc_ctl::Error> {
    epoch::advance()?;
    // SAFETY: both names end with a zero, and jemalloc documents both values as `size_t`. 4096 stands for all arenas.
    let (muzzy_pages, page_bytes): (usize, usize) =
        unsafe { (raw::read(b"stats.arenas.4096.pmuzzy\0")?, raw::read(b"arenas.page\0")?) };
    Ok(AllocatorFigures {
        allocated: stats::allocated::read()?,
        active: stats::active::read()?,
        resident: stats::resident::read()?,
        muzzy: muzzy_pages * page_bytes,
        retained: stats::retained::read()?,
        metadata: stats::metadata::read()?,
    })
}

/// The number of lookups that are prefetched together.
pub const LOOK_AHEAD: usize = 16;

/// The state that each of the jointly prefetched lookups keeps between two steps.
pub type Ahead<T> = smallvec::SmallVec<T, LOOK_AHEAD>;

/// Calls `each` for all names of elements in `value`. The elements are prefetched a few at a time.
#[inline(always)]
pub fn for_each_ahead<'n, T>(
    value: &mut T,
    names: &[&'n [u8]],
    prefetch: impl Fn(&T, &[&[u8]]),
    mut each: impl FnMut(&mut T, &'n [u8]),
) {
    for names in names.chunks(LOOK_AHEAD) {
        if names.len() > 1 {
            prefetch(value, names);
        }
        names.iter().for_each(|name| each(value, name));
    }
}

/// Like [`for_each_ahead`], and counts the names for which `each` is true.
#[inline(always)]
pub fn count_ahead<T>(
    value: &mut T,
    names: &[&[u8]],
    prefetch: impl Fn(&T, &[&[u8]]),
    mut each: impl FnMut(&mut T, &[u8]) -> bool,
) -> usize {
    let mut count = 0;
    for_each_ahead(value, names, prefetch, |value, name| count += usize::from(each(value, name)));
    count
}

/// Like [`for_each_ahead`], for reading a value that may be missing.
#[inline(always)]
pub fn read_ahead<T>(
    mut value: Option<&T>,
    names: &[&[u8]],
    prefetch: impl Fn(&T, &[&[u8]]),
    mut each: impl FnMut(&[u8]),
) {
    let prefetch =
        |value: &Option<&T>, names: &[&[u8]]| value.iter().for_each(|value| prefetch(value, names));
    for_each_ahead(&mut value, names, prefetch, |_, name| each(name));
}

/// Prefetches all cache lines of `value`, up to a page of them.
#[inline]
pub fn prefetch_whole<T: ?Sized>(value: &T) {
    prefetch_bytes(std::ptr::from_ref(value).cast(), size_of_val(value));
}

/// Prefetches the cache lines of `len` bytes from `start` on, which need not be valid.
#[inline(always)]
pub fn prefetch_bytes(start: *const u8, len: usize) {
    const LINE: usize = 64;
    let end = start.wrapping_add(len.min(4096));
    let mut line = start.map_addr(|address| address & !(LINE - 1));
    while line < end {
        prefetch(line);
        line = line.wrapping_add(LINE);
    }
}

/// Prefetches bytes that `memcmp` will compare. `memcmp` reads a whole register, however few they are.
#[inline]
pub fn prefetch_compared(bytes: &[u8]) {
    const REGISTER: usize = 32;
    prefetch_bytes(bytes.as_ptr(), bytes.len().max(REGISTER));
}

/// Prefetches the cache line at `p`, which need not be valid.
#[inline]
pub fn prefetch<T>(p: *const T) {
    #[cfg(target_arch = "x86_64")]
    // SAFETY: a prefetch never faults, whatever the address.
    unsafe {
        use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
        _mm_prefetch::<_MM_HINT_T0>(p.cast());
    }
    #[cfg(target_arch = "aarch64")]
    // SAFETY: a prefetch never faults, whatever the address, and changes no register.
    unsafe {
        std::arch::asm!("prfm pldl1keep, [{0}]", in(reg) p, options(nostack, preserves_flags, readonly));
    }
    #[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
    let _ = p;
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    /// Serialises the tests, because the memory counters are global.
    pub(super) static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());

    #[test]
    fn computed_classes_are_jemallocs() {
        let sizes =
            (1..70_000).chain((70_000..9_000_000).step_by(4099)).chain((17..40).map(|b| (1 << b) + 1));
        for size in sizes {
            // SAFETY: nallocx only computes, and the size is not zero.
            let real = unsafe { tikv_jemalloc_sys::nallocx(size, 0) };
            assert_eq!(size_class(size), real, "class of {size}");
            assert_eq!(class_index(class_size(class_index(size))), class_index(size));
        }
    }

    #[test]
    fn usable_bytes_are_what_jemalloc_gives() {
        for (size, align) in [(1, 1), (8, 16), (40, 8), (64, 64), (65, 64), (65536, 64), (100, 4096), (5, 32)]
        {
            let layout = Layout::from_size_align(size, align).unwrap();
            // SAFETY: the layout is not empty, and the allocation is released with it.
            unsafe {
                let p = Jemalloc.alloc(layout);
                assert_eq!(usable_bytes(layout), tikv_jemallocator::usable_size(p), "{layout:?}");
                Jemalloc.dealloc(p, layout);
            }
        }
    }

    #[test]
    fn counts_through_alloc_realloc_and_dealloc() {
        let _alone = ONE_AT_A_TIME.lock().unwrap();
        let before = used();
        let layout = Layout::from_size_align(100_000, 8).unwrap();
        // SAFETY: the layouts are not empty, and each pointer is used with the layout it has by then.
        unsafe {
            let p = CountingAllocator.alloc(layout);
            assert_eq!(used() - before, size_class(100_000));
            let p = CountingAllocator.realloc(p, layout, 10);
            assert_eq!(used() - before, 16);
            CountingAllocator.dealloc(p, Layout::from_size_align(10, 8).unwrap());
        }
        assert_eq!(used(), before);
        assert!(peak() >= before + size_class(100_000));
        reset_peak();
        assert_eq!(peak(), before);
    }

    #[test]
    fn a_threads_count_is_published_at_its_end() {
        let _alone = ONE_AT_A_TIME.lock().unwrap();
        let before = used();
        let layout = Layout::from_size_align(32, 8).unwrap();
        let blocks = std::thread::spawn(move || {
            // SAFETY: the layout is not empty.
            (0..1000).map(|_| unsafe { CountingAllocator.alloc(layout) } as usize).collect::<Vec<_>>()
        })
        .join()
        .unwrap();
        assert_eq!(used() - before, 32_000);
        for p in blocks {
            // SAFETY: the pointer was allocated above with the same layout, and is released once.
            unsafe { CountingAllocator.dealloc(p as *mut u8, layout) };
        }
        assert_eq!(used(), before);
    }

    #[test]
    fn figures_and_purge_answer() {
        let figures = allocator_figures().unwrap();
        assert!(figures.active >= figures.allocated);
        assert!(figures.resident > 0);
        purge::begin().unwrap();
    }

    #[test]
    fn neighbouring_free_blocks_merge_to_hold_a_larger_one() {
        let _alone = ONE_AT_A_TIME.lock().unwrap();
        let [small, large] = [256 << 10, 2 << 20].map(|size| Layout::from_size_align(size, 8).unwrap());
        // SAFETY: the layouts are not empty, and each block is released once, with its layout.
        unsafe {
            let blocks = Vec::from_iter((0..500).map(|_| Jemalloc.alloc(small)));
            let before = allocator_figures().unwrap().resident;
            blocks.iter().for_each(|block| Jemalloc.dealloc(*block, small));
            let blocks = Vec::from_iter((0..30).map(|_| Jemalloc.alloc(large)));
            let after = allocator_figures().unwrap().resident;
            blocks.iter().for_each(|block| Jemalloc.dealloc(*block, large));
            assert!(after < before + (30 << 20), "{before} bytes were resident, and now {after}");
        }
    }

    #[test]
    fn freed_pages_go_back_without_anybody_allocating() {
        assert!(tikv_jemalloc_ctl::background_thread::read().unwrap());
    }
}
