//! The bytes of a string that is one run, to be changed in place.

use super::{Blob, Repr};

impl Blob {
    /// All bytes, if they are one run: every string of up to [`super::FLAT_MAX`] / 2 bytes is.
    pub fn flat_mut(&mut self) -> Option<&mut [u8]> {
        match &mut self.repr {
            Repr::Flat(bytes) => Some(bytes),
            Repr::Chunked(_) => None,
        }
    }
}
