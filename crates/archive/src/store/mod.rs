//! The places in which an archive can lie. They need only a few operations, and no lock or condition.

pub mod folder;
pub mod s3;
#[cfg(test)]
mod tests;

use std::fmt::Display;

use crate::{Error, Result};

/// The name of the object that makes a place an archive.
pub const MARKER: &str = "redoubt-archive";

/// A place for objects, which displays itself without any secret. An error never stands for an absent object.
pub trait Store: Display + Send + Sync {
    /// Stores an object durably, whole or not at all.
    fn put(&self, name: &str, bytes: &[u8]) -> Result;
    /// Reads an object, if it exists.
    fn get(&self, name: &str) -> Result<Option<Vec<u8>>>;
    /// Hands over the names below `folder` that sort after `after`, in any order. `folder` is empty or ends in a slash.
    fn list(&self, folder: &str, after: &str, take: &mut dyn FnMut(&str)) -> Result;
    /// The name that sorts first among those that [`Store::list`] would hand over.
    fn first(&self, folder: &str, after: &str) -> Result<Option<String>>;
    /// Deletes an object, if it exists.
    fn delete(&self, name: &str) -> Result;
    /// Whether the place can look empty although its objects still exist.
    fn may_be_unmounted(&self) -> bool;
}

/// The error for a place without a marker.
pub fn no_marker(place: &impl Display) -> Error {
    Error::Store(format!(
        "There is no archive in {place}: it lacks the object {MARKER}. Check that the URL has the whole path, and that a \
         shared folder is mounted. If you expect no data there, `redoubtctl archive create` begins an empty archive."
    ))
}
