//! AUTH, HELLO, CLIENT and ACL, once for the node and the Sentinel, without sockets and without clocks.
//!
//! The handlers are in [`login`], [`client`] and [`acl`]. Each module has a trait that extends [`Host`] with what its commands
//! need from the program; the traits' documentation says where the two programs differ on purpose.
//!
//! A handler takes all arguments of a call whose arity has been checked. It writes the reply, or returns the text of
//! the error reply.

pub mod acl;
pub mod client;
pub mod kill;
pub mod line;
pub mod login;
pub mod options;
pub mod tracking;

use std::sync::Arc;

use crate::acl::Users;

const SYNTAX: &str = "ERR syntax error";

/// A node or a Sentinel, while it runs one command of one client: the caller.
pub trait Host {
    /// The calling client's id, as in CLIENT ID.
    fn caller_id(&self) -> u64;

    /// The settings of the calling client's connection.
    fn settings(&mut self) -> Settings<'_>;

    /// All ACL users.
    fn users(&self) -> &Users;
}

/// The settings of a connection that a command changes by plain assignment.
#[derive(Debug)]
pub struct Settings<'a> {
    /// The name set by CLIENT SETNAME; empty if the connection has none.
    pub name: &'a mut Arc<[u8]>,
    /// The client library named by CLIENT SETINFO, which most clients never send.
    pub library: &'a mut Option<Box<Library>>,
    /// The reply mode set by CLIENT REPLY.
    pub reply_mode: &'a mut ReplyMode,
    /// Whether CLIENT NO-EVICT is on.
    pub no_evict: &'a mut bool,
}

/// The client library that a client says it uses.
#[derive(Clone, Debug, Default)]
pub struct Library {
    /// The library's name (LIB-NAME).
    pub name: Vec<u8>,
    /// The library's version (LIB-VER).
    pub version: Vec<u8>,
}

/// The reply mode that CLIENT REPLY sets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum ReplyMode {
    /// Every command is answered.
    #[default]
    On,
    /// No command is answered.
    Off,
    /// The next command is not answered.
    SkipNext,
    /// The running command is not answered; afterwards the mode is `On` again.
    Skip,
}
