//! The platform's errors: what was tried, where, and the kernel's error.

use std::io;

use nix::errno::Errno;

/// The result type of the platform's operations.
pub type Result<T, E = PlatformError> = std::result::Result<T, E>;

/// An operation that failed on this host.
#[derive(Debug, thiserror::Error)]
pub enum PlatformError {
    /// The kernel refused or a socket failed.
    #[error("{what}: {source}")]
    Kernel {
        /// The operation that failed, with the address and the interface.
        what: String,
        /// The kernel's error.
        source: io::Error,
    },
    /// The state of the host forbids the operation; the text says why and what to do.
    #[error("{0}")]
    Refused(String),
}

impl PlatformError {
    /// Wraps the error of a system call, for `map_err`.
    pub(super) fn kernel<E: Into<io::Error>>(what: impl Into<String>) -> impl FnOnce(E) -> PlatformError {
        move |source| PlatformError::Kernel { what: what.into(), source: source.into() }
    }

    /// Whether this error is the kernel's `errno`.
    pub fn is(&self, errno: Errno) -> bool {
        matches!(self, PlatformError::Kernel { source, .. } if source.raw_os_error() == Some(errno as i32))
    }
}
