//! An interpreter in its sandbox: compiles and runs code, and formats its errors.

use redoubt_wire::resp::reply::{Protocol, Reply};

use super::convert::{is_counted, write_value};
use super::flags::ScriptFlags;
use super::host::{Fixtures, Host, Job, Load};
use super::library::random::Rand48;
use super::lua::{Failure, Kept, Kind, Lua, Raise, Stack};
use super::run::Run;
use super::sandbox::Sandbox;
use crate::error::{CommandError, Handled};

/// The source name of a script in error messages.
pub(super) const SCRIPT_SOURCE: &str = "@user_script";
/// The capacity of the reply buffer that is kept between scripts, in bytes.
const KEPT_REPLY_BYTES: usize = 16 * 1024;
pub(crate) const NO_MEMORY: &str = "ERR not enough memory: handle less data, or raise 'lua-memory-limit' and 'maxmemory'. Earlier writes are kept.";

/// The choice between the two Lua interpreters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Family {
    /// The interpreter of EVAL, where keys and arguments are the globals KEYS and ARGV.
    Scripts,
    /// The interpreter of FCALL, where keys and arguments are parameters.
    Functions,
}

/// A compiled script, or a registered function.
#[derive(Clone, Copy, Debug)]
pub struct Code {
    pub(super) family: Family,
    pub(super) function: Kept,
    pub flags: ScriptFlags,
}

#[derive(Debug)]
pub struct Vm {
    lua: Lua,
    fixtures: Fixtures,
    on_error: Kept,
}

impl Vm {
    /// Creates an interpreter. `seed` is for `math.random`.
    pub fn new(family: Family, seed: u64) -> Box<Vm> {
        let mut lua = Lua::new();
        let (on_error, sandbox) = lua.with(usize::MAX, |lua| {
            lua.push_native(note_place);
            (lua.keep(), Sandbox::build(lua, family))
        });
        let reply = Reply::new(Protocol::Resp2);
        let fixtures =
            Fixtures { sandbox, json: Default::default(), random: Rand48(seed), reply, failed_at: None };
        Box::new(Vm { lua, fixtures, on_error })
    }

    pub fn memory(&self) -> usize {
        self.lua.memory()
    }

    pub fn compile(&mut self, source: &[u8], flags: ScriptFlags, limit: usize) -> Result<Code, CommandError> {
        self.lua.with(limit, |lua| match lua.compile(source, SCRIPT_SOURCE.as_bytes()) {
            Ok(_) => Ok(Code { family: Family::Scripts, function: lua.keep(), flags }),
            Err(why) => Err(CommandError::new(format!("ERR Error compiling script (new function): {why}"))),
        })
    }

    pub fn release(&mut self, code: Code) {
        self.lua.with(usize::MAX, |lua| lua.release(code.function));
    }

    /// Runs the code of a library.
    pub fn load(&mut self, source: &[u8], load: Load<'_>) -> Result<(), String> {
        self.lua.with(load.engine.lua_limit_to_run(self.lua.used_bytes()), |lua| {
            let compiled = lua.compile(source, b"@user_function");
            let chunk = compiled.map_err(|why| format!("ERR Error compiling function: {why}"))?;
            let sandbox = self.fixtures.sandbox;
            sandbox.show(lua, sandbox.load_globals);
            let called = lua.call(
                &mut Host { fixtures: &mut self.fixtures, job: Job::Load(load) },
                chunk,
                false,
                None,
            );
            sandbox.show(lua, sandbox.globals);
            called.map_err(|failure| {
                format!("ERR Error registering functions: {}", error_text(lua, chunk, failure))
            })
        })
    }

    /// Runs a script or a function, and writes its result.
    pub fn run(&mut self, run: Run<'_>, keys: &[&[u8]], values: &[&[u8]], reply: &mut Reply) -> Handled {
        let (code, name) = (run.code, run.name);
        self.fixtures.reply.protocol = Protocol::Resp2;
        self.lua.watch_lines(run.engine.scripts.debugger.is_some());
        self.lua.with(run.engine.lua_limit_to_run(self.lua.used_bytes()), |lua| {
            let on_error = lua.push_kept(self.on_error);
            let globals = lua.push_kept(self.fixtures.sandbox.globals);
            let result = lua.push_kept(code.function);
            for (global, words) in [("KEYS", keys), ("ARGV", values)] {
                lua.push_list(words);
                if code.family == Family::Scripts {
                    lua.set_field(globals, global);
                }
            }
            lua.collect_if_pressed();
            let mut host = Host { fixtures: &mut self.fixtures, job: Job::Run(run) };
            let called = lua.call(&mut host, result, false, Some(on_error));
            if code.family == Family::Scripts {
                // The arguments must not take memory from the next script. Unlike nil, `false` keeps the field's place.
                for global in ["KEYS", "ARGV"] {
                    lua.push_bool(false);
                    lua.set_field(globals, global);
                }
            }
            if let Job::Run(run) = &host.job
                && run.has_written
            {
                run.engine.give_room_to_finish(run.session, reply);
            }
            let (fixtures, start) = (host.fixtures, reply.buf.len());
            fixtures.reply.buf.clear();
            fixtures.reply.buf.shrink_to(KEPT_REPLY_BYTES);
            let handled = match called {
                Ok(()) => {
                    write_value(lua, result, fixtures.reply.protocol, reply).map_err(|_| NO_MEMORY.into())
                }
                Err(failure) => {
                    let place = fixtures.failed_at.take().map_or(String::new(), |at| format!(", on {at}"));
                    Err(format!(
                        "{} script: {}{place}.",
                        error_text(lua, result, failure),
                        name.escape_ascii()
                    ))
                }
            };
            if let (true, Job::Run(run)) = (handled.is_err() || reply.buf.get(start) == Some(&b'-'), host.job)
            {
                lua.truncate(result);
                run.engine.scripts.error_is_counted = is_counted(lua, result);
            }
            handled.map_err(CommandError::new)
        })
    }
}

/// Records the source position of an uncaught error, while the calls that led to it are still on the stack.
fn note_place(lua: &mut Stack<'_>, host: &mut Host<'_>) -> Result<usize, Raise> {
    let mut callers = (1..=3).map_while(|level| lua.caller(level));
    host.fixtures.failed_at = callers.find_map(|(_, source, line)| Some(format!("{source}:{}", line?)));
    // An error that is a number is converted to text.
    lua.arg_bytes(1);
    Ok(1)
}

/// The reply for the error at `at`.
fn error_text(lua: &mut Stack<'_>, at: usize, failure: Failure) -> String {
    let text = |lua: &Stack<'_>, at| String::from_utf8_lossy(lua.bytes(at).unwrap_or_default()).into_owned();
    match (lua.push_field(at, "err", Kind::String), lua.kind(at)) {
        _ if failure == Failure::Memory => NO_MEMORY.into(),
        (Some(field), _) => text(lua, field),
        (None, Kind::String) => format!("ERR {}", text(lua, at)),
        (None, Kind::Boolean) => format!("ERR {}", lua.is_true(at)),
        (None, Kind::Nil) => "ERR nil".into(),
        (None, _) => "ERR unknown error".into(),
    }
}
