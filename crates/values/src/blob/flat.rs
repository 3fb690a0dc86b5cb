//! In-place access to the bytes of a contiguous string.

use super::{Blob, Repr};

impl Blob {
    /// All of the string's bytes, if they are contiguous, as in every string of up to [`super::FLAT_MAX`] / 2 bytes.
    pub fn flat_mut(&mut self) -> Option<&mut [u8]> {
        match &mut self.repr {
            Repr::Flat(bytes) => Some(bytes),
            Repr::Chunked(_) => None,
        }
    }
}
