//! When unused pages go back to the system.
//!
//! By itself jemalloc returns each page that has been unused for ten seconds. That takes huge pages apart: a loaded dataset
//! has a gap of a few kilobytes in nearly every one, and the kernel splits a huge page to take a part of it back. So a
//! process with huge pages returns memory only when there is enough of it.
//!
//! The unsafe code here calls jemalloc's controls, each with the type that jemalloc documents for it.

use std::alloc::{GlobalAlloc, Layout};
use std::io;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::Duration;

use tikv_jemalloc_ctl::{background_thread, epoch, opt, raw, stats};
use tikv_jemallocator::Jemalloc;

/// The interval at which a process with huge pages counts its unused ones.
const PERIOD: Duration = Duration::from_secs(5);
/// Such a process keeps one unused page for this many used ones.
const USED_PER_UNUSED: usize = 10;
/// The smallest allocation that jemalloc puts into its arena for huge ones.
const HUGE: Layout = Layout::new::<[u8; 8 << 20]>();

/// Makes jemalloc return freed pages from a background thread. [`MALLOC_CONF`](super::MALLOC_CONF) turns that on from the
/// start, but a process that daemonizes loses its threads, and has to request this one again. Huge allocations go back
/// as soon as they are freed.
///
/// # Errors
/// Returns jemalloc's error if it cannot start threads.
pub fn steadily() -> io::Result<()> {
    background_thread::write(true).map_err(refusal)?;
    // Ignore errors: with other options than ours jemalloc may have no such arena, and the thread then returns these too.
    let _ = return_huge_at_once();
    Ok(())
}

fn return_huge_at_once() -> Result<(), tikv_jemalloc_ctl::Error> {
    // The arena for huge allocations follows the ordinary ones, and comes into being with its first allocation.
    let name = format!("arena.{}.dirty_decay_ms\0", opt::narenas::read()?);
    // SAFETY: the layout is not empty, and the block is released with it. The name ends with a zero, and the value is a
    // `ssize_t`.
    unsafe {
        let block = Jemalloc.alloc(HUGE);
        if !block.is_null() {
            Jemalloc.dealloc(block, HUGE);
        }
        raw::write(name.as_bytes(), 0_isize)
    }
}

/// From now on, returns unused pages only when they exceed a tenth of the used ones.
///
/// # Errors
/// Returns the system's error if no thread can be started. Pages are then returned as before.
pub fn only_in_bulk() -> io::Result<()> {
    std::thread::Builder::new().name("purge".into()).spawn(|| {
        loop {
            std::thread::sleep(PERIOD);
            // Ignore errors: jemalloc refuses only control names that it does not know, which the tests would show.
            if is_worthwhile().unwrap_or(true) {
                let _ = now();
            }
        }
    })?;
    // Allocations of many megabytes have an arena of their own, which goes on returning them at once.
    // SAFETY: the name ends with a zero, and the value is a `ssize_t`.
    unsafe { raw::write(b"arena.0.dirty_decay_ms\0", -1_isize) }.map_err(refusal)
}

/// Begins to return all unused pages (MEMORY PURGE). That takes up to tenths of a second per gigabyte, and the caller may
/// hold a lock that others wait for. So a separate thread does it, one at a time.
///
/// # Errors
/// Returns the system's error if no thread can be started.
pub fn begin() -> io::Result<()> {
    begin_if(|| true)
}

/// Counts `bytes` that were needed for a short time. After many, returns the unused pages if they exceed a tenth of the
/// used ones.
pub fn after_using(bytes: usize) {
    static SUM: AtomicUsize = AtomicUsize::new(0);
    if SUM.fetch_add(bytes, Relaxed) + bytes >= HUGE.size() {
        SUM.store(0, Relaxed);
        // Without a thread for this, the pages go back at their usual time.
        let _ = begin_if(|| is_worthwhile().unwrap_or(true));
    }
}

fn begin_if(is_due: fn() -> bool) -> io::Result<()> {
    static UNDER_WAY: AtomicBool = AtomicBool::new(false);
    if UNDER_WAY.swap(true, Relaxed) {
        return Ok(());
    }
    let work = move || {
        if is_due() {
            let _ = now();
        }
        UNDER_WAY.store(false, Relaxed);
    };
    let thread = std::thread::Builder::new().name("purge".into()).spawn(work);
    thread.map(drop).inspect_err(|_| UNDER_WAY.store(false, Relaxed))
}

fn is_worthwhile() -> Result<bool, tikv_jemalloc_ctl::Error> {
    epoch::advance()?;
    // SAFETY: both names end with a zero, and both values are `size_t`.
    let (unused_pages, page_bytes): (usize, usize) =
        unsafe { (raw::read(b"stats.arenas.0.pdirty\0")?, raw::read(b"arenas.page\0")?) };
    Ok(unused_pages * page_bytes > stats::active::read()? / USED_PER_UNUSED)
}

fn now() -> io::Result<()> {
    /// `arena.<all arenas>.purge`; 4096 is jemalloc's MALLCTL_ARENAS_ALL.
    const PURGE_ALL_ARENAS: &std::ffi::CStr = c"arena.4096.purge";
    use std::ptr::null_mut;
    // SAFETY: the name is a C string, and this control neither reads nor writes a value.
    let errno = unsafe {
        tikv_jemalloc_sys::mallctl(PURGE_ALL_ARENAS.as_ptr(), null_mut(), null_mut(), null_mut(), 0)
    };
    if errno == 0 { Ok(()) } else { Err(io::Error::from_raw_os_error(errno)) }
}

fn refusal(error: tikv_jemalloc_ctl::Error) -> io::Error {
    io::Error::other(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_options_for_the_arenas_are_no_error() {
        for (options, test) in
            [("narenas:4", "a_huge_allocation_goes_back_at_once"), ("oversize_threshold:0", "purging_starts")]
        {
            let mut again = std::process::Command::new(std::env::current_exe().unwrap());
            let output = again.arg(test).env("_RJEM_MALLOC_CONF", options).output().unwrap();
            let said = String::from_utf8_lossy(&output.stdout);
            assert!(said.contains(" 1 passed;"), "with {options}: {said}");
        }
    }

    #[test]
    fn purging_starts() {
        let _alone = super::super::tests::ONE_AT_A_TIME.lock().unwrap();
        steadily().unwrap();
        assert!(background_thread::read().unwrap());
    }

    #[test]
    fn a_huge_allocation_goes_back_at_once() {
        let _alone = super::super::tests::ONE_AT_A_TIME.lock().unwrap();
        let layout = Layout::from_size_align(200 << 20, 8).unwrap();
        let resident = || super::super::allocator_figures().unwrap().resident;
        steadily().unwrap();
        let before = resident();
        // SAFETY: the layout is not empty, and the block is released with it.
        unsafe { Jemalloc.dealloc(Jemalloc.alloc(layout), layout) };
        assert!(resident() < before + layout.size() / 2);
    }

    #[test]
    fn small_gaps_stay_and_much_free_memory_is_returned() {
        let _alone = super::super::tests::ONE_AT_A_TIME.lock().unwrap();
        let layout = Layout::from_size_align(1 << 20, 8).unwrap();
        steadily().unwrap();
        // SAFETY: the layout is not empty, and each block is released once, with that layout.
        unsafe {
            let blocks = Vec::from_iter((0..1000).map(|_| Jemalloc.alloc(layout)));
            now().unwrap();
            let (few, many) = blocks.split_at(20);
            few.iter().for_each(|block| Jemalloc.dealloc(*block, layout));
            assert!(!is_worthwhile().unwrap());
            only_in_bulk().unwrap();
            many.iter().for_each(|block| Jemalloc.dealloc(*block, layout));
        }
        let is_returned = || {
            std::thread::sleep(Duration::from_millis(100));
            super::super::allocator_figures().unwrap().resident < 500 << 20
        };
        assert!((0..600).any(|_| is_returned()));
    }
}
