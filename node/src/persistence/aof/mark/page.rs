//! A few numbers in a mapped file. A store costs no system call, and is in the file however the process ends.
//!
//! Invariants of the unsafe code here: the mapping is readable, writable and aligned to a page for as long as the
//! [`Page`] lives, and is only used through atomics. The file's bytes are written before it is mapped, so a store needs
//! no room. Whoever truncates the file ends the process with SIGBUS.

#![allow(unsafe_code)]

use std::fs::File;
use std::io::{self, Read};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::atomic::{AtomicPtr, AtomicU64, Ordering};

/// The contents of the file, in the machine's byte order. A new file has zeros.
#[derive(Debug)]
#[repr(C)]
pub struct Words {
    /// A checksum of the format, the boot id and the folder of the append-only file.
    pub origin: AtomicU64,
    /// The id of the copy that the mark speaks for; 0 for none.
    pub copy: AtomicU64,
    /// A checksum of the replication id; 0 while the file may lack an acknowledged change.
    pub history: AtomicU64,
    /// The replication offset that the file has reached.
    pub offset: AtomicU64,
}

const BYTES: usize = size_of::<Words>();

/// The mapping of one file.
#[derive(Debug)]
pub struct Page(AtomicPtr<Words>);

impl Page {
    /// Maps the file at `path`. One that is missing, or has another size, begins with zeros.
    pub fn open(path: &Path) -> io::Result<Page> {
        let mut options = File::options();
        options.read(true).write(true).create(true).mode(0o600).custom_flags(libc::O_NOFOLLOW);
        let file = options.open(path)?;
        let mut found = Vec::new();
        (&file).take(BYTES as u64 + 1).read_to_end(&mut found)?;
        if found.len() != BYTES {
            file.set_len(0)?;
            file.write_all_at(&[0; BYTES], 0)?;
        }
        let access = libc::PROT_READ | libc::PROT_WRITE;
        // SAFETY: the kernel chooses the address, so the mapping replaces no memory that is in use.
        let address =
            unsafe { libc::mmap(std::ptr::null_mut(), BYTES, access, libc::MAP_SHARED, file.as_raw_fd(), 0) };
        if address == libc::MAP_FAILED {
            return Err(io::Error::last_os_error());
        }
        Ok(Page(AtomicPtr::new(address.cast())))
    }

    /// The numbers in the file.
    pub fn words(&self) -> &Words {
        // SAFETY: the mapping outlives the borrow, any bytes are valid atomics, and atomics may change under a reference.
        unsafe { &*self.0.load(Ordering::Relaxed) }
    }
}

impl Drop for Page {
    fn drop(&mut self) {
        // SAFETY: `open` has mapped this range, and no borrow of it is left.
        unsafe { libc::munmap(self.0.get_mut().cast(), BYTES) };
    }
}
