//! A value under a name, as consumer groups and consumers are kept in a [`Sorted`](super::Sorted).
//!
//! Most names fit inline, and the value lies in an allocation of its own. So a search among many thousands reads little memory,
//! and an insertion moves little.

use std::ops::{Deref, DerefMut};

use smallvec::SmallVec;

use super::sorted::Keyed;

/// A value and its name.
#[derive(Clone, Debug)]
pub struct Named<T> {
    name: SmallVec<u8, 24>,
    pub(super) value: Box<T>,
}

impl<T> Named<T> {
    pub(super) fn with_name(name: &[u8], value: T) -> Self {
        Named { name: SmallVec::from(name), value: Box::new(value) }
    }

    /// The name by which the value is found.
    pub fn name(&self) -> &[u8] {
        &self.name
    }
}

impl<T: Clone> Keyed for Named<T> {
    type Key = [u8];
    const CHUNK: usize = 32;

    fn key(&self) -> &[u8] {
        &self.name
    }
}

impl<T> Deref for Named<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T> DerefMut for Named<T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.value
    }
}
