//! Scripts and functions: Lua code that runs under the engine's lock and calls the handlers of commands.
//!
//! The path of one EVAL:
//!
//! ```text
//! Engine::gates         EVAL passes with the flags that its first line declares              flags.rs
//! Engine::script_of     finds the compiled script by its text; SHA-1 only the first time     cache.rs
//! Engine::run_script    the interpreter leaves the engine, so that the script can have both  run.rs
//! Vm::run               KEYS and ARGV, then one protected call                               vm.rs, sandbox.rs
//!   redis.call('set')   the arguments are slices of Lua's strings                            library/redis.rs
//!   Run::command        a script's gates, then the handler, which writes into a buffer       run.rs
//!   push_reply          that reply becomes a Lua value                                       convert.rs
//!   Host::check         every thousand instructions: is it time to answer others BUSY?       busy.rs
//! write_value           the result becomes the client's reply                                convert.rs
//! Engine::end_unit      the effects of all commands are one unit; EVAL itself is no effect
//! ```
//!
//! Scripts share one interpreter and functions another. Each is made when it is first needed.

mod busy;
pub(crate) mod cache;
mod convert;
pub(crate) mod debugger;
pub(crate) mod flags;
pub(crate) mod functions;
mod host;
mod library;
pub mod loaded;
mod lua;
mod memory;
pub(crate) mod run;
mod sandbox;
#[cfg(test)]
mod tests;
mod vm;

use std::sync::Arc;

use busy::Busy;
use cache::Cache;
use functions::Libraries;
pub use functions::{LoadError, library_name};
use redoubt_wire::log::Level;
pub(crate) use vm::NO_MEMORY;

use super::Engine;
use crate::parts::Running;

/// The stack that a thread needs to run scripts, in bytes. Lua nests 200 calls of C functions, some with buffers of 8 KB.
pub const STACK_BYTES: usize = 8 * 1024 * 1024;

/// The driver's services for a running script, which cannot wait for the end of the batch as outputs do.
pub trait Outside: std::fmt::Debug + Send + Sync {
    /// Lets connections that wait for the engine run a batch. The engine answers them BUSY.
    fn lend(&self, engine: &mut Engine);
    /// Arranges for [`Engine::debug_script`] to be called on a thread of its own.
    fn start_debugger(&self, client: super::session::ClientId) -> std::io::Result<()>;
    /// Writes a line to the log.
    fn log(&self, level: Level, text: &str);
    /// Sleeps for `us` µs.
    fn sleep(&self, us: u64);
}

/// The engine's state for scripts and functions.
#[derive(Debug, Default)]
pub struct Scripts {
    /// The driver's services. Without them a script never lets other clients in, and logs nothing.
    pub outside: Option<Arc<dyn Outside>>,
    pub(crate) cache: Cache,
    pub(crate) libraries: Libraries,
    /// The libraries of a dataset that is being loaded beside the current one.
    pub(super) incoming: Option<Libraries>,
    /// The scripts of that dataset.
    pub(super) incoming_loaded: Option<loaded::Loaded>,
    /// The running command was called by a script.
    pub(super) is_calling: bool,
    /// The script that has lent the engine to the running client.
    pub(super) busy: Option<Box<Busy>>,
    debugger: Option<Box<debugger::Debugger>>,
    /// The gates found no room below `maxmemory` for the running command. Nothing is evicted within a script.
    pub(super) out_of_memory: bool,
    /// The script's error is that of a command, which the statistics have already counted.
    pub(super) error_is_counted: bool,
    /// DEBUG SET-DISABLE-DENY-SCRIPTS: scripts may call commands that are normally denied to them.
    pub(super) may_call_all: bool,
}

impl Scripts {
    /// The source of each library of functions.
    pub fn library_sources(&self) -> impl Iterator<Item = &[u8]> {
        self.libraries.sources()
    }

    /// The text of each script of SCRIPT LOAD that belongs to the dataset.
    pub fn loaded_sources(&self) -> impl Iterator<Item = &[u8]> {
        self.cache.loaded.iter().map(|(_, text)| text)
    }

    /// Whether a script is half done and has lent the engine out.
    #[inline]
    pub fn is_busy(&self) -> bool {
        self.busy.is_some()
    }

    fn log(&self, level: Level, text: &str) {
        if let Some(outside) = &self.outside {
            outside.log(level, text);
        }
    }
}

impl Running {
    fn is_repeating(&self) -> bool {
        self.applying || self.current.is_none()
    }
}
