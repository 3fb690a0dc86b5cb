//! Errors in an RDB, each naming the offset, the key if there is one, and the fault.
//!
//! Where Redis has a known text for a fault, the message starts with it: people search their logs for it.

use std::path::PathBuf;
use std::{fmt, io};

/// Why an RDB could not be read or written. Offsets are bytes from the start of the file or transfer.
#[derive(Debug, thiserror::Error)]
pub enum RdbError {
    /// The first bytes are not an RDB signature, such as `REDIS`.
    #[error("Wrong signature trying to load DB from file")]
    Signature,
    /// Loading the code of a function library failed, with this error.
    #[error("Failed loading library, {0}. Delete or fix the library at the source, and save again.")]
    Library(String),
    /// An RDB version that this reader does not know.
    #[error(
        "Can't handle RDB format version {0}. This server reads versions 1 to 14 of Redis's, and Valkey's 80 and 81: \
         take the data from a server that writes one of these."
    )]
    Version(u32),
    /// The input ended too early.
    #[error(
        "Short read or OOM loading DB. Unrecoverable error, aborting now. \
         (the data ends at offset {offset}{key}, before its end-of-file mark)"
    )]
    ShortRead {
        /// The number of bytes that were read before the input ended.
        offset: u64,
        /// The key that was being read when the error occurred.
        key: InKey,
    },
    /// The checksum at the end disagrees with the bytes before it.
    #[error("Wrong RDB checksum expected: ({expected:x}) but got ({found:x}). Aborting now. RDB CRC error")]
    Checksum {
        /// The checksum computed from the bytes.
        expected: u64,
        /// The checksum stored in the file.
        found: u64,
    },
    /// Bytes that no writer of RDB files produces.
    #[error("Internal error in RDB reading offset {offset}{key} -> {what}")]
    Corrupt {
        /// The reader's offset at the error.
        offset: u64,
        /// The key that was being read when the error occurred.
        key: InKey,
        /// A description of the fault.
        what: String,
    },
    /// A value of a type that this server does not hold.
    #[error(
        "RDB offset {offset}: key '{}' in database {db} is a {name} (RDB type {kind}), which this server does not \
         hold. Remove such keys at the source, or filter them out, and save again.",
        key.escape_ascii()
    )]
    Unsupported {
        /// The offset at which the key's record begins.
        offset: u64,
        /// The key's database.
        db: u32,
        /// The key's name.
        key: Vec<u8>,
        /// The value's RDB type number.
        kind: u8,
        /// The name of the unsupported type.
        name: String,
    },
    /// A file operation failed.
    #[error("{doing} {}: {source}", path.display())]
    Io {
        /// The operation that failed, worded as the start of a sentence.
        doing: &'static str,
        /// The file on which the operation failed.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// The transfer from which the RDB was being read has broken off.
    #[error("I/O error reading the RDB at offset {offset}: {source}")]
    Source {
        /// The number of bytes that had arrived before the transfer broke off.
        offset: u64,
        /// The error that ended the transfer.
        source: io::Error,
    },
}

impl From<RdbError> for io::Error {
    fn from(error: RdbError) -> io::Error {
        io::Error::other(error)
    }
}

/// The key that was being read when something went wrong, for messages.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct InKey(pub Option<Vec<u8>>);

impl fmt::Display for InKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Some(key) => write!(f, ", in key '{}'", key.escape_ascii()),
            None => Ok(()),
        }
    }
}

impl RdbError {
    /// Names the key in errors that can carry one.
    pub(super) fn in_key(mut self, name: &[u8]) -> Self {
        if let RdbError::Corrupt { key, .. } | RdbError::ShortRead { key, .. } = &mut self {
            key.0 = Some(name.to_vec());
        }
        self
    }
}
