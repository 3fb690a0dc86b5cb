//! The lab's errors, each saying where it happened and what to do.
//!
//! A harness is read mostly when something failed, so an error carries what a person
//! would look for next: the last lines of the server's log, or the state that was last
//! seen while waiting for another.

use std::io;
use std::path::{Path, PathBuf};

/// The lab's result.
pub type Result<T, E = LabError> = std::result::Result<T, E>;

/// Any failure of the lab.
#[derive(Debug, thiserror::Error)]
pub enum LabError {
    /// A system call failed.
    #[error("{what}: {source}")]
    Io {
        /// The operation that failed, with its path or address.
        what: String,
        /// The system's error.
        source: io::Error,
    },
    /// A server answered with an error, or not at all.
    #[error("{what}: {source}")]
    Redis {
        /// The command and the server it was sent to.
        what: String,
        /// The client library's error.
        source: redis::RedisError,
    },
    /// A server did not come up.
    #[error("{name} did not start: {why}\n  log: {}\n{tail}", log.display())]
    Start {
        /// The server's name in the deployment.
        name: String,
        /// The reason why the start failed.
        why: String,
        /// The server's log file.
        log: PathBuf,
        /// The last lines of the server's log, indented.
        tail: String,
    },
    /// Another process listens on the port that was leased for a server.
    #[error("port {port} is taken by another program")]
    PortTaken {
        /// The port that is taken.
        port: u16,
    },
    /// A wait for a condition timed out.
    #[error("gave up after {seconds:.1} s of waiting until {what}; last seen: {seen}")]
    Deadline {
        /// The awaited condition, worded to follow "until".
        what: String,
        /// The time spent waiting.
        seconds: f64,
        /// The state that the last probe saw.
        seen: String,
    },
    /// The lab worked, and found a defect in the system under test.
    #[error("{0}")]
    Finding(String),
    /// The lab was interrupted by Ctrl-C, SIGTERM or SIGHUP.
    #[error("interrupted")]
    Interrupted,
    /// Any other failure, as a message.
    #[error("{0}")]
    Other(String),
}

impl LabError {
    /// Converts a system call's error, for use with `map_err`.
    pub fn io(what: impl Into<String>) -> impl FnOnce(io::Error) -> LabError {
        let what = what.into();
        move |source| LabError::Io { what, source }
    }

    /// Converts the error of a system call on a file, for use with `map_err`. `attempt` is a verb.
    pub fn file(attempt: &str, path: &Path) -> impl FnOnce(io::Error) -> LabError {
        LabError::io(format!("cannot {attempt} {}", path.display()))
    }

    /// Converts the error of a system call that `nix` wraps, for use with `map_err`.
    pub fn errno(what: impl Into<String>) -> impl FnOnce(nix::errno::Errno) -> LabError {
        let what = what.into();
        move |errno| LabError::Io { what, source: errno.into() }
    }

    /// Converts the error of a command to a server, for use with `map_err`.
    pub fn redis(what: impl Into<String>) -> impl FnOnce(redis::RedisError) -> LabError {
        let what = what.into();
        move |source| LabError::Redis { what, source }
    }
}
