//! Sockets as every program of the suite opens them: listening, dialling, and the limit of open files.
//!
//! What is said over a socket is the subject of the `wire` crate.

pub mod dial;
pub mod listen;
pub mod open_files;
