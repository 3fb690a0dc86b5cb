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
    /// A number that is below all versions of the server that the signature names.
    #[error(
        "Can't handle RDB format version {0}. No server writes that version, so take another copy of the file."
    )]
    Version(u32),
    /// An RDB of a later version than the known ones cannot be read. It may well be intact.
    #[error(
        "Can't handle RDB format version {version}. It is newer than this program, which has tried to read it: {why}. \
         Update Redoubt, or copy the keys from their server with `redoubtctl move --scan`."
    )]
    Later {
        /// The version that the RDB states.
        version: u32,
        /// The fault that the attempt has met.
        why: String,
    },
    /// A reader that does not run commands has met one.
    #[error(
        "RDB offset {offset}: Valkey has put commands between the keys, as its synchronisation without a fork does. \
         Name such a file by itself, or read from the server with `redoubtctl move --scan`."
    )]
    HasCommands {
        /// The offset of the first command.
        offset: u64,
    },
    /// A command between the keys has failed.
    #[error(
        "The RDB holds the command '{name}', which fails: {why}. Save it again at its server, with SAVE."
    )]
    Command {
        /// The command's name.
        name: String,
        /// The command's error.
        why: String,
    },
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
         hold. Remove such keys at the source, and save again, or leave them out with the option --except of \
         `redoubtctl move` or `restore`",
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
