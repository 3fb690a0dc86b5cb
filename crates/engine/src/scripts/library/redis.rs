//! The table `redis`: commands, replies, the log, and `register_function`.

use redoubt_wire::REDIS_VERSION;
use redoubt_wire::log::Level;
use redoubt_wire::resp::double::DoubleText;
use redoubt_wire::resp::pipeline::Args;
use redoubt_wire::resp::reply::Protocol;
use smallvec::SmallVec;

use super::{Kind, Natives, Raise, Stack, whole};
use crate::commands::COMMANDS;
use crate::effects::Reach;
use crate::scripts::cache::sha_of;
use crate::scripts::convert::push_reply;
use crate::scripts::flags::ScriptFlags;
use crate::scripts::functions::{BAD_NAME, Function, is_name};
use crate::scripts::host::{Host, Job};
use crate::scripts::run::WRONG_ARITY;
use crate::scripts::vm::{Code, Family};

pub const NATIVES: Natives = &[
    ("call", call),
    ("pcall", protected_call),
    ("error_reply", |lua, _| tagged_reply(lua, "err")),
    ("status_reply", |lua, _| tagged_reply(lua, "ok")),
    ("sha1hex", sha1hex),
    ("setresp", set_protocol),
    ("set_repl", set_reach),
    ("acl_check_cmd", is_permitted),
];

/// The release of Valkey whose commands scripts can expect.
const VALKEY_VERSION: &str = "9.1.0";

/// The log levels of `redis.log`, indexed by their numbers.
const LEVELS: [(&str, Level); 4] = [
    ("LOG_DEBUG", Level::Debug),
    ("LOG_VERBOSE", Level::Verbose),
    ("LOG_NOTICE", Level::Notice),
    ("LOG_WARNING", Level::Warning),
];
const REACHES: [(&str, f64, Reach); 5] = [
    ("REPL_NONE", 0.0, Reach::Nobody),
    ("REPL_AOF", 1.0, Reach::File),
    ("REPL_REPLICA", 2.0, Reach::Replicas),
    ("REPL_SLAVE", 2.0, Reach::Replicas),
    ("REPL_ALL", 3.0, Reach::All),
];

/// Adds the entries that the `redis` table has besides [`NATIVES`].
pub fn complete(lua: &mut Stack<'_>, table: usize, family: Family) {
    add_log_and_version(lua, table);
    for (name, number, _) in REACHES {
        lua.push_number(number);
        lua.set_field(table, name);
    }
    if family == Family::Scripts {
        lua.set_natives(table, crate::scripts::debugger::NATIVES);
        // Old scripts call `redis.replicate_commands` to ask for replication by effects, which is the only kind.
        lua.set_natives(table, &[("replicate_commands", |lua, _| lua.return_bool(true))]);
    }
}

/// Fills the table that a library sees while it is loaded.
pub fn fill_for_load(lua: &mut Stack<'_>, table: usize) {
    add_log_and_version(lua, table);
    lua.set_natives(table, &[("register_function", register_function)]);
}

fn add_log_and_version(lua: &mut Stack<'_>, table: usize) {
    lua.set_natives(table, &[("log", log)]);
    for (number, (name, _)) in LEVELS.iter().enumerate() {
        lua.push_number(number as f64);
        lua.set_field(table, name);
    }
    lua.push_bytes(b"redoubt");
    lua.set_field(table, "SERVER_NAME");
    for (name, version) in [("REDIS_VERSION", REDIS_VERSION), ("VALKEY_VERSION", VALKEY_VERSION)] {
        lua.push_bytes(version.as_bytes());
        lua.set_field(table, name);
        lua.push_number(version.split('.').fold(0.0, |all, part| all * 256.0 + part.parse().unwrap_or(0.0)));
        lua.set_field(table, &format!("{name}_NUM"));
    }
}

/// Calls `work` with the Lua arguments as the arguments of a command. Numbers get all their digits; Lua itself would
/// write 14.
#[inline]
fn with_words<T>(lua: &Stack<'_>, work: impl FnOnce(&[&[u8]]) -> T) -> Result<T, Raise> {
    if lua.args() == 0 {
        return Err(Raise::Reply("ERR Please specify at least one argument for this redis lib call"));
    }
    let mut numbers = SmallVec::<(usize, SmallVec<u8, 24>), 4>::new();
    let mut words = Args::new();
    for at in 1..=lua.args() {
        let string = lua.bytes(at);
        words.push(string.unwrap_or_default());
        if string.is_none() {
            let wrong = Raise::Reply("ERR Lua redis lib command arguments must be strings or integers");
            let number = lua.number(at).ok_or(wrong)?;
            let text = match whole(number) {
                Some(integer) => SmallVec::from(itoa::Buffer::new().format(integer).as_bytes()),
                None => SmallVec::from(DoubleText::new(number).as_str().as_bytes()),
            };
            numbers.push((at - 1, text));
        }
    }
    for (index, text) in &numbers {
        words[*index] = text;
    }
    Ok(work(&words))
}

fn call(lua: &mut Stack<'_>, host: &mut Host<'_>) -> Result<usize, Raise> {
    let (run, reply) = (host.job.run()?, &mut host.fixtures.reply);
    // Check for a kill before each command too: slow commands take few Lua instructions, and a killed script must not
    // write any more.
    run.check()?;
    reply.buf.clear();
    reply.limit_to(lua.room());
    with_words(lua, |words| {
        run.command(lua, words, reply);
        run.show_to_debugger(words, reply);
    })?;
    lua.afford(if reply.is_cut() { usize::MAX } else { reply.buf.len() })?;
    push_reply(lua, &mut &reply.buf[..])?;
    if reply.buf[0] == b'-' { Err(Raise::Top) } else { Ok(1) }
}

fn protected_call(lua: &mut Stack<'_>, host: &mut Host<'_>) -> Result<usize, Raise> {
    match call(lua, host) {
        Err(Raise::Top) => Ok(1),
        Err(Raise::Reply(text)) if !host.job.run()?.is_killed => {
            lua.truncate(lua.args());
            lua.push_tagged("err", text.as_bytes());
            Ok(1)
        }
        other => other,
    }
}

fn tagged_reply(lua: &mut Stack<'_>, tag: &str) -> Result<usize, Raise> {
    if lua.args() != 1 || lua.kind(1) != Kind::String {
        lua.push_tagged("err", b"ERR wrong number or type of arguments");
        return Ok(1);
    }
    let text = lua.need_bytes(1)?;
    lua.afford(text.len())?;
    match (tag, text.strip_prefix(b"-").unwrap_or(text)) {
        ("ok", _) => lua.push_tagged(tag, text),
        (_, error) if error.contains(&b' ') => lua.push_tagged(tag, error),
        // A single word is a message without an error code, so it gets `ERR`.
        (_, word) => lua.push_tagged(tag, &[b"ERR ", word].concat()),
    };
    Ok(1)
}

fn sha1hex(lua: &mut Stack<'_>, _: &mut Host<'_>) -> Result<usize, Raise> {
    match lua.args() {
        1 => lua.return_bytes(&sha_of(lua.arg_bytes(1).unwrap_or_default())),
        _ => Err(Raise::Reply("ERR wrong number of arguments")),
    }
}

fn set_protocol(lua: &mut Stack<'_>, host: &mut Host<'_>) -> Result<usize, Raise> {
    host.fixtures.reply.protocol = match (lua.args(), lua.number(1)) {
        (1, Some(2.0)) => Protocol::Resp2,
        (1, Some(3.0)) => Protocol::Resp3,
        (1, _) => return Err(Raise::Reply("ERR RESP version must be 2 or 3.")),
        _ => return Err(Raise::Reply("ERR redis.setresp() requires one argument.")),
    };
    Ok(0)
}

fn set_reach(lua: &mut Stack<'_>, host: &mut Host<'_>) -> Result<usize, Raise> {
    if lua.args() != 1 {
        return Err(Raise::Reply("ERR redis.set_repl() requires one argument."));
    }
    let wrong =
        Raise::Reply("ERR Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.");
    let (.., reach) = REACHES.iter().find(|(_, number, _)| lua.number(1) == Some(*number)).ok_or(wrong)?;
    let engine = &mut host.job.run()?.engine;
    engine.effects.reach = *reach;
    if *reach != Reach::All && engine.is_master() {
        engine.replication.feed.note_hidden_writes();
    }
    Ok(0)
}

fn is_permitted(lua: &mut Stack<'_>, host: &mut Host<'_>) -> Result<usize, Raise> {
    let session = &host.job.run()?.session;
    let permitted = with_words(lua, |words| match COMMANDS.resolve(words) {
        Err(_) => Err(Raise::Reply("ERR Invalid command passed to redis.acl_check_cmd()")),
        Ok(command) if !command.spec.accepts(words.len()) => Err(Raise::Reply(WRONG_ARITY)),
        Ok(command) => Ok(session.is_unrestricted() || command.check(session.user(), words).is_ok()),
    })??;
    lua.return_bool(permitted)
}

fn log(lua: &mut Stack<'_>, host: &mut Host<'_>) -> Result<usize, Raise> {
    if lua.args() < 2 {
        return Err(Raise::Reply("ERR redis.log() requires two arguments or more."));
    }
    let number = lua.number(1).ok_or(Raise::Reply("ERR First argument must be a number (log level)."))?;
    let (_, level) = LEVELS.get(number as i64 as usize).ok_or(Raise::Reply("ERR Invalid debug level."))?;
    let words: Vec<&[u8]> = (2..=lua.args()).filter_map(|at| lua.arg_bytes(at)).collect();
    lua.afford(words.iter().map(|word| word.len()).sum())?;
    host.job.engine().scripts.log(*level, &String::from_utf8_lossy(&words.join(&b' ')));
    Ok(0)
}

/// The arguments of `register_function`.
#[derive(Default)]
struct Registration {
    name: Option<Vec<u8>>,
    description: Option<Vec<u8>>,
    /// The callback's index on the Lua stack.
    callback: Option<usize>,
    flags: ScriptFlags,
}

fn register_function(lua: &mut Stack<'_>, host: &mut Host<'_>) -> Result<usize, Raise> {
    let fail = |text| Err(Raise::Reply(text));
    let Job::Load(load) = &mut host.job else {
        return fail("ERR redis.register_function can only be called on FUNCTION LOAD command");
    };
    let Registration { name, description, callback, flags } = match (lua.args(), lua.arg_bytes(1)) {
        (1, _) if lua.kind(1) == Kind::Table => named_arguments(lua)?,
        (1, _) => {
            return fail(
                "ERR calling redis.register_function with a single argument is only applicable to Lua table (representing named arguments).",
            );
        }
        (2, None) => return fail("ERR first argument to redis.register_function must be a string"),
        (2, Some(name)) if lua.kind(2) == Kind::Function => {
            Registration { name: Some(name.into()), callback: Some(2), ..Registration::default() }
        }
        (2, _) => return fail("ERR second argument to redis.register_function must be a function"),
        _ => return fail("ERR wrong number of arguments to redis.register_function"),
    };
    let Some(name) = name else {
        return fail("ERR redis.register_function must get a function name argument");
    };
    let Some(callback) = callback else {
        return fail("ERR redis.register_function must get a callback argument");
    };
    if !is_name(&name) {
        return fail(BAD_NAME);
    }
    if load.functions.contains_key(&name) {
        return fail("ERR Function already exists in the library");
    }
    lua.push_copy(callback);
    let code = Code { family: Family::Functions, function: lua.keep(), flags };
    let function = Function { name: String::from_utf8_lossy(&name).into_owned(), description, code };
    load.functions.insert(name, function);
    Ok(0)
}

fn named_arguments(lua: &mut Stack<'_>) -> Result<Registration, Raise> {
    let (mut told, mut callback_key) = (Registration::default(), Vec::new());
    lua.for_each(1, |lua, key, value| {
        let fail = |text| Err(Raise::Reply(text));
        let Some(key) = lua.bytes(key).map(Vec::from) else {
            return fail("ERR named argument key given to redis.register_function is not a string");
        };
        match (&key.to_ascii_lowercase()[..], lua.kind(value)) {
            (b"function_name", Kind::String) => told.name = lua.bytes(value).map(Vec::from),
            (b"description", Kind::String) => told.description = lua.bytes(value).map(Vec::from),
            (b"callback", Kind::Function) => callback_key = key,
            (b"flags", Kind::Table) => told.flags = listed_flags(lua, value)?,
            (b"function_name", _) => return fail("ERR function_name argument given to redis.register_function must be a string"),
            (b"description", _) => return fail("ERR description argument given to redis.register_function must be a string"),
            (b"callback", _) => return fail("ERR callback argument given to redis.register_function must be a function"),
            (b"flags", _) => {
                return fail("ERR flags argument to redis.register_function must be a table representing function flags");
            }
            _ => return fail("ERR unknown argument given to redis.register_function"),
        }
        Ok(())
    })?;
    told.callback = lua.push_field(1, &String::from_utf8_lossy(&callback_key), Kind::Function);
    Ok(told)
}

fn listed_flags(lua: &mut Stack<'_>, list: usize) -> Result<ScriptFlags, Raise> {
    let mut flags = ScriptFlags::NONE;
    lua.for_each(list, |lua, _, name| {
        let flag = lua.bytes(name).and_then(|name| ScriptFlags::named(&name.to_ascii_lowercase()));
        flags = flags.with(flag.ok_or(Raise::Reply("ERR unknown flag given"))?);
        Ok(())
    })?;
    Ok(flags)
}
