//! The context of the Rust functions that Lua code calls: the interpreter's own settings, and its current job.

use std::collections::BTreeMap;

use redoubt_wire::resp::reply::Reply;

use super::functions::Function;
use super::library::json;
use super::library::random::Rand48;
use super::lua::Raise;
use super::run::Run;
use super::sandbox::Sandbox;
use crate::Engine;

/// The host state that lives as long as its interpreter.
#[derive(Debug)]
pub struct Fixtures {
    pub sandbox: Sandbox,
    pub json: json::Settings,
    pub random: Rand48,
    /// The reply of the last command, in the protocol that the script has chosen.
    pub reply: Reply,
    /// The source name and line of the error that ends the script.
    pub failed_at: Option<String>,
}

/// The context that is lent to the interpreter for one call.
pub struct Host<'h> {
    pub fixtures: &'h mut Fixtures,
    pub job: Job<'h>,
}

pub enum Job<'h> {
    /// A script or a function runs.
    Run(Run<'h>),
    /// A library registers its functions.
    Load(Load<'h>),
}

pub struct Load<'h> {
    pub engine: &'h Engine,
    /// The deadline for loading the library, on the engine's monotonic counter.
    pub deadline_ns: u64,
    /// The functions registered so far, by name.
    pub functions: &'h mut BTreeMap<Vec<u8>, Function>,
}

impl<'h> Job<'h> {
    pub fn run(&mut self) -> Result<&mut Run<'h>, Raise> {
        match self {
            Job::Run(run) => Ok(run),
            Job::Load(_) => Err(Raise::Reply("ERR This can only be called inside a script invocation")),
        }
    }

    pub fn engine(&self) -> &Engine {
        match self {
            Job::Run(run) => run.engine,
            Job::Load(load) => load.engine,
        }
    }
}

impl Host<'_> {
    /// The periodic check while Lua code runs; an error ends the code.
    pub fn check(&mut self) -> Result<(), Raise> {
        match &mut self.job {
            Job::Run(run) => {
                run.engine.running.last_tick = (run.engine.driver.ticks)();
                run.check()
            }
            Job::Load(load) if (load.engine.driver.ticks)() > load.deadline_ns => {
                Err(Raise::Reply("ERR FUNCTION LOAD timeout"))
            }
            Job::Load(_) => Ok(()),
        }
    }
}
