//! Sockets as every program of the suite opens them: listening, dialling, TLS, HTTP, reading replies, and the
//! limit of open files. The timer of their event loops is here too.
//!
//! The protocols spoken over the sockets are in the `wire` crate. Without the default feature `tokio` only the blocking
//! parts remain.

#[cfg(feature = "tokio")]
pub mod alarm;
pub mod blocking;
#[cfg(feature = "tokio")]
pub mod dial;
pub mod home;
#[cfg(feature = "tokio")]
pub mod host_watch;
#[cfg(feature = "http")]
pub mod http;
#[cfg(feature = "tokio")]
pub mod listen;
pub mod open_files;
#[cfg(feature = "tokio")]
pub mod stream;
pub mod tls;
pub mod values;
