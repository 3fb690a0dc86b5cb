//! AUTH, HELLO, CLIENT and ACL, once for the node and the Sentinel, without sockets and without clocks.
//!
//! The handlers are in [`login`], [`client`] and [`acl`]. Each module has a trait that extends [`Host`] with what its commands
//! need from the program; the traits' documentation says where the two programs differ on purpose.
//!
//! A handler takes all words of a call whose arity has been checked. It writes the reply, or returns the text of the error reply.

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
    /// The caller's number, as in CLIENT ID.
    fn caller_id(&self) -> u64;

    /// The caller's settings.
    fn settings(&mut self) -> Settings<'_>;

    /// All users.
    fn users(&self) -> &Users;
}

/// The settings of a connection that a command changes by plain assignment.
#[derive(Debug)]
pub struct Settings<'a> {
    /// CLIENT SETNAME; empty if the connection has no name.
    pub name: &'a mut Arc<[u8]>,
    /// CLIENT SETINFO, which most clients never send.
    pub library: &'a mut Option<Box<Library>>,
    /// CLIENT REPLY.
    pub reply_mode: &'a mut ReplyMode,
    /// CLIENT NO-EVICT.
    pub no_evict: &'a mut bool,
}

/// The client library that a client says it uses.
#[derive(Clone, Debug, Default)]
pub struct Library {
    /// LIB-NAME.
    pub name: Vec<u8>,
    /// LIB-VER.
    pub version: Vec<u8>,
}

/// How CLIENT REPLY has set the replies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum ReplyMode {
    /// Every command is answered.
    #[default]
    On,
    /// No command is answered.
    Off,
    /// The next command is not answered.
    SkipNext,
    /// The command that runs is not answered; then as `On`.
    Skip,
}
