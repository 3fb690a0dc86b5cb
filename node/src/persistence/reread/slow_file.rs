//! Reads a file as the disk has it, and slowly enough that the node's own writes do not notice.
//!
//! Direct reads leave the kernel's cache as it is, so the next start still finds the file there. A file system that
//! refuses them has the file's pages dropped instead.

use std::fs::File;
use std::io::{self, Read};
use std::ops::Range;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::time::{Duration, Instant};

use redoubt_wire::damaged::drop_cache;

/// The size of one read. An append to the file may have to wait for it.
const CHUNK_BYTES: usize = 128 << 10;
/// The rest after a whole chunk, which allows 8 MiB a second at most.
const REST: Duration = Duration::from_millis(16);
/// The most of the disk's time that the reads take, as one part in so many.
const SHARE: u32 = 10;
/// Direct reads need their buffer and offset at a multiple of the disk's block size.
const ALIGNMENT: usize = 4096;

/// A file that is read from its start.
pub(crate) struct SlowFile<'a> {
    /// Told when a read of the disk begins, and when it ends.
    announce: &'a dyn Fn(bool),
    file: File,
    buffer: Vec<u8>,
    /// The bytes of `buffer` that were read from the file, and not passed on yet.
    unread: Range<usize>,
    offset: u64,
    /// The rest that is due before the next read.
    rest: Duration,
    has_ended: bool,
}

impl<'a> SlowFile<'a> {
    pub fn open(path: &Path) -> io::Result<Self> {
        let file = match File::options().read(true).custom_flags(libc::O_DIRECT).open(path) {
            Err(error) if error.raw_os_error() == Some(libc::EINVAL) => File::open(path).inspect(drop_cache),
            other => other,
        }?;
        let buffer = vec![0; CHUNK_BYTES + ALIGNMENT];
        Ok(SlowFile {
            announce: &|_| {},
            file,
            buffer,
            unread: 0..0,
            offset: 0,
            rest: Duration::ZERO,
            has_ended: false,
        })
    }

    /// Calls `announce` with `true` before each read of the disk, and with `false` after it.
    pub fn announced_to(self, announce: &'a dyn Fn(bool)) -> Self {
        SlowFile { announce, ..self }
    }

    /// The file's present size in bytes.
    pub fn length(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }
}

impl Read for SlowFile<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.unread.is_empty() && !self.has_ended {
            std::thread::sleep(self.rest);
            let (start, began) = (self.buffer.as_ptr().align_offset(ALIGNMENT), Instant::now());
            (self.announce)(true);
            let read = self.file.read_at(&mut self.buffer[start..start + CHUNK_BYTES], self.offset);
            (self.announce)(false);
            let read = read?;
            self.rest = REST.max(began.elapsed() * (SHARE - 1));
            (self.unread, self.offset) = (start..start + read, self.offset + read as u64);
            // Only the end of the file makes a read stop within a block.
            self.has_ended = read == 0 || !read.is_multiple_of(ALIGNMENT);
        }
        let count = (&self.buffer[self.unread.clone()]).read(into)?;
        self.unread.start += count;
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_of_any_length_is_read_whole() {
        let dir = tempfile::tempdir().unwrap();
        for length in [0, 1, ALIGNMENT, CHUNK_BYTES, 2 * CHUNK_BYTES + 7] {
            let (path, mut read) = (dir.path().join("file"), Vec::new());
            let bytes = Vec::from_iter((0..length).map(|at| (at % 251) as u8));
            std::fs::write(&path, &bytes).unwrap();
            SlowFile::open(&path).unwrap().read_to_end(&mut read).unwrap();
            assert!(read == bytes, "{length}");
        }
    }
}
