//! The verbs that save all data, and bring them back.

pub mod archive;
mod archiver;
pub mod backup;
pub mod restore;
