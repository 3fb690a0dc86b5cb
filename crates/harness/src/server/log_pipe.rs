//! A pipe between a server and its log file, like the one to journald or to a container's runtime.
//!
//! A thread copies the pipe into the file. To block the log, the lab stops that and fills the pipe, so that the server's
//! very next line has to wait.

use std::fs::File;
use std::io::{ErrorKind, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use nix::sys::stat::Mode;
use parking_lot::Mutex;

use crate::error::{LabError, Result};

const COPY_PERIOD: Duration = Duration::from_millis(20);
/// The byte that fills the pipe. It does not reach the file.
const FILLER: u8 = 0;

#[derive(Debug)]
pub(super) struct LogPipe {
    pub path: PathBuf,
    ends: Arc<Mutex<Ends>>,
}

#[derive(Debug)]
struct Ends {
    pipe: File,
    file: File,
    is_blocked: bool,
}

impl LogPipe {
    pub fn new(log: &Path) -> Result<LogPipe> {
        let path = log.with_extension("pipe");
        nix::unistd::mkfifo(&path, Mode::S_IRUSR | Mode::S_IWUSR)
            .map_err(LabError::errno(format!("cannot make the pipe {}", path.display())))?;
        let pipe = File::options().read(true).write(true).custom_flags(libc::O_NONBLOCK).open(&path);
        let file = File::options().create(true).append(true).open(log);
        let ends = Arc::new(Mutex::new(Ends {
            pipe: pipe.map_err(LabError::file("open", &path))?,
            file: file.map_err(LabError::file("open", log))?,
            is_blocked: false,
        }));
        let copied = Arc::downgrade(&ends);
        std::thread::spawn(move || {
            while copied.upgrade().map(|ends| ends.lock().drain()).is_some() {
                std::thread::sleep(COPY_PERIOD);
            }
        });
        Ok(LogPipe { path, ends })
    }

    /// Copies what the pipe holds into the file, unless the log is blocked.
    pub fn drain(&self) {
        self.ends.lock().drain();
    }

    pub fn block(&self, is_blocked: bool) -> Result<()> {
        let mut ends = self.ends.lock();
        ends.drain();
        ends.is_blocked = is_blocked;
        if !is_blocked {
            return Ok(());
        }
        // A pipe that has no room for a page may still have some for a short line.
        for filler in [&[FILLER; 4096][..], &[FILLER]] {
            let end = std::iter::repeat_with(|| ends.pipe.write(filler)).find_map(Result::err);
            if let Some(error) = end.filter(|error| error.kind() != ErrorKind::WouldBlock) {
                return Err(LabError::file("fill", &self.path)(error));
            }
        }
        Ok(())
    }
}

impl Drop for LogPipe {
    fn drop(&mut self) {
        self.drain();
        // A pipe left in the run's folder would block whoever reads all files there. An error cannot be reported here.
        let _ = std::fs::remove_file(&self.path);
    }
}

impl Ends {
    fn drain(&mut self) {
        if self.is_blocked {
            return;
        }
        let mut text = Vec::new();
        // The read ends with an error once the pipe is empty, and keeps what it got. A line that the file does not take
        // is lost, as it would be without the pipe.
        let _ = self.pipe.read_to_end(&mut text);
        text.retain(|byte| *byte != FILLER);
        let _ = self.file.write_all(&text);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_blocked_log_takes_no_byte_and_its_filler_stays_out_of_the_file() {
        let folder = tempfile::tempdir().unwrap();
        let log = folder.path().join("log");
        let pipe = LogPipe::new(&log).unwrap();
        let mut server = File::options().write(true).custom_flags(libc::O_NONBLOCK).open(&pipe.path).unwrap();
        server.write_all(b"before\n").unwrap();
        pipe.block(true).unwrap();
        pipe.drain();
        assert_eq!(server.write(b"x").unwrap_err().kind(), ErrorKind::WouldBlock);
        pipe.block(false).unwrap();
        pipe.drain();
        server.write_all(b"after\n").unwrap();
        drop(pipe);
        assert_eq!(std::fs::read_to_string(log).unwrap(), "before\nafter\n");
    }
}
