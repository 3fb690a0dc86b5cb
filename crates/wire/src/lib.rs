//! The protocols and formats that more than one program of the suite uses: RESP in both directions, descriptions of
//! commands, the directive syntax of configuration files and how such a file is rewritten, access control lists, hash
//! slots, glob patterns, the format of log lines, and how a program runs as a service.
//!
//! Nothing here does network I/O. The parsers take bytes and return values or typed
//! errors; they never panic on input and never allocate by a length that a peer
//! merely claims.
//!
//! A Sentinel and a node differ in their commands and directives, so this crate knows the meaning of neither. Each
//! program passes its own commands to `acl` as a catalog, and implements the traits of `session`.

pub mod acl;
pub mod bits;
pub mod build;
pub mod checksum;
pub mod commands;
pub mod damaged;
pub mod directives;
pub mod glob;
pub mod input;
pub mod log;
pub mod quoting;
pub mod rates;
pub mod replace;
pub mod resp;
pub mod resume;
pub mod secret;
pub mod service;
pub mod session;
pub mod slot_set;
pub mod slots;

/// The Redis version whose behaviour the suite has, as `INFO` and error texts name it.
pub const REDIS_VERSION: &str = "7.2.4";
