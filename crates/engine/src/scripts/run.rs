//! One run of a script: whether it may begin, and the gates of the commands that it calls.
//!
//! A script that has written may keep writing, whatever happens to memory, disk and replicas meanwhile: nobody must see
//! half of it.

use redoubt_wire::acl::Context;
use redoubt_wire::resp::reply::Reply;

use super::Scripts;
use super::flags::ScriptFlags;
use super::lua::Stack;
pub use super::vm::{Code, Family};
use super::vm::{NO_MEMORY, Vm};
use crate::commands::spec::{Flags, Group};
use crate::commands::{COMMANDS, Command};
use crate::effects::Reach;
use crate::error::{CommandError, Handled};
use crate::execute::Caller;
use crate::request::Task;
use crate::room::AFTER_REFUSAL;
use crate::session::Session;
use crate::{Engine, error};

pub(super) const WRONG_ARITY: &str = "ERR Wrong number of args calling Redis command from script";
const NOT_ALLOWED: &str = "ERR This Redis command is not allowed from script";

/// A running script.
pub struct Run<'r> {
    pub(super) engine: &'r mut Engine,
    pub(super) session: &'r mut Session,
    pub(super) code: Code,
    /// The script's SHA-1, or the function's name.
    pub(super) name: &'r [u8],
    /// The EVAL or FCALL that started the script.
    pub(super) args: &'r [&'r [u8]],
    is_read_only: bool,
    /// The node's memory at the start of the script, in bytes, if there is a `maxmemory`.
    memory_before: Option<usize>,
    pub(super) has_written: bool,
    pub(super) is_killed: bool,
    /// The start of the script, on the engine's monotonic counter.
    pub(super) start_ns: u64,
    /// The time at which other clients are next let in, on the engine's monotonic counter.
    pub(super) lend_at_ns: u64,
    /// The state that other clients see once the script has taken too long.
    pub(super) busy: Option<Box<super::Busy>>,
}

impl Engine {
    /// Runs the script `name` for a call of EVAL or FCALL. `keys` is the number of keys that the call names, and
    /// `asks_read_only` forbids writes.
    pub(crate) fn run_script(
        &mut self,
        session: &mut Session,
        asks_read_only: bool,
        (name, code): (&[u8], Code),
        args: &[&[u8]],
        keys: usize,
        reply: &mut Reply,
    ) -> Handled {
        if !self.running.applying {
            self.admit_script(code.flags, asks_read_only)?;
        }
        let (db, start_ns, offset) = (session.db, self.running.last_tick, self.effects.offset());
        let lend_at_ns = match self.settings.config.busy_reply_threshold_ms {
            0 => u64::MAX,
            ms => start_ns.saturating_add(ms.saturating_mul(1_000_000)),
        };
        let mut vm = self
            .scripts
            .vm(code.family)
            .take()
            .expect("it has compiled the code, and no script runs another");
        self.scripts.is_calling = true;
        let room = self.running.room;
        let run = Run {
            memory_before: (self.settings.config.maxmemory > 0).then(self.driver.memory_used),
            engine: self,
            session,
            code,
            name,
            args,
            is_read_only: asks_read_only || code.flags.has(ScriptFlags::NO_WRITES),
            has_written: false,
            is_killed: false,
            start_ns,
            lend_at_ns,
            busy: None,
        };
        let (keys, values) = args[3..].split_at(keys);
        let handled = vm.run(run, keys, values, reply);
        *self.scripts.vm(code.family) = Some(vm);
        self.scripts.is_calling = false;
        self.running.room = room;
        self.effects.reach = Reach::All;
        // Reset the tick, so that the time of the script's commands also counts as the script's own.
        self.running.last_tick = start_ns;
        session.db = db;
        if self.effects.offset() != offset {
            // Record the client's write offset now, since `redis.set_repl` may have ended the unit of effects already.
            session.write_offset = self.effects.offset();
        }
        handled
    }
}

impl Scripts {
    fn vm(&mut self, family: Family) -> &mut Option<Box<Vm>> {
        match family {
            Family::Scripts => &mut self.cache.vm,
            Family::Functions => &mut self.libraries.vm,
        }
    }
}

impl Engine {
    /// Whether a script may begin. The gates have checked its flags, unless the same transaction has loaded it.
    fn admit_script(&self, flags: ScriptFlags, asks_read_only: bool) -> Handled {
        if flags.has(ScriptFlags::NO_CLUSTER) {
            self.not_in_cluster("ERR Can not run script on cluster, 'no-cluster' flag is set.")?;
        }
        if self.refuses_stale_data() && !flags.has(ScriptFlags::ALLOW_STALE) {
            return Err(error::MASTER_DOWN);
        }
        if flags.has(ScriptFlags::UNDECLARED) || flags.has(ScriptFlags::NO_WRITES) {
            return Ok(());
        }
        if asks_read_only {
            return Err(CommandError::new(
                "ERR Can not execute a script with write flag using *_ro command.",
            ));
        }
        self.script_may_write(!flags.has(ScriptFlags::ALLOW_OOM))
    }

    fn script_may_write(&self, needs_memory: bool) -> Handled {
        self.may_write()?;
        let is_full = self.settings.config.maxmemory > 0 && self.scripts.out_of_memory;
        if needs_memory && is_full { Err(error::OUT_OF_MEMORY) } else { Ok(()) }
    }
}

impl Run<'_> {
    /// Carries out a command that the script calls, and writes its result to `reply`, which is empty.
    pub(super) fn command(&mut self, lua: &Stack<'_>, args: &[&[u8]], reply: &mut Reply) {
        let resolved = if self.engine.running.applying {
            COMMANDS.resolve_of_master(args)
        } else {
            COMMANDS.resolve(args)
        };
        let Ok(command) = resolved else {
            let unknown = CommandError::new("ERR Unknown Redis command called from script");
            return self.engine.refuse(self.session, None, unknown, reply);
        };
        if let Err(error) = self.gates(command, args).and_then(|()| self.give_room(lua, command, reply)) {
            self.engine.figures.stats.by_command[command.index].rejected += 1;
            return self.engine.refuse(self.session, None, error, reply);
        }
        self.has_written |= command.has(Flags::WRITE);
        let holes = self.engine.running.holes.len();
        self.engine.call(self.session, command, args, reply, Caller::Script);
        if self.engine.running.holes.len() > holes {
            self.fill_holes(holes, reply);
        }
    }

    /// Lets Lua, and the reply of a `command` that writes, use the memory that the host has left. Once the script has
    /// written, the work of its commands may too.
    fn give_room(&mut self, lua: &Stack<'_>, command: &Command, reply: &mut Reply) -> Handled {
        let engine = &mut *self.engine;
        if self.has_written && engine.running.has_limited_room() {
            engine.running.room = Some(engine.room_to_finish());
        }
        if !command.has(Flags::WRITE) {
            return Ok(());
        }
        if !self.has_written {
            engine.may_begin_writes()?;
        }
        lua.extend_limit(engine.lua_limit_to_finish());
        // Arguments can overfill the heap. The script would then fail right after its first write.
        if !self.has_written && lua.afford(0).is_err() {
            return Err(CommandError::new(NO_MEMORY));
        }
        reply.limit_to(lua.room());
        Ok(())
    }

    fn gates(&mut self, command: &Command, args: &[&[u8]]) -> Handled {
        let engine = &mut *self.engine;
        if !command.spec.accepts(args.len()) {
            return Err(CommandError::new(WRONG_ARITY));
        }
        let nests = || matches!(command.spec.docs.group, Group::Scripting | Group::Transactions);
        if command.has(Flags::NOSCRIPT) && (!engine.scripts.may_call_all || nests()) {
            return Err(CommandError::new(NOT_ALLOWED));
        }
        if engine.running.applying {
            return Ok(());
        }
        if engine.refuses_stale_data() && !command.has(Flags::STALE) {
            return Err(CommandError::new("ERR Can not execute the command on a stale replica"));
        }
        if engine.lacks_copy_for(command.spec.flags) {
            return Err(error::NO_COPY);
        }
        if let Err(denied) = engine.permit(self.session, command, args, Context::Lua) {
            let why = denied.text(self.session.user(), &command.full_name);
            return Err(CommandError::new(format!("ERR ACL failure in script: {why}")));
        }
        if command.has(Flags::WRITE) || command.has(Flags::MAY_REPLICATE) {
            if self.is_read_only {
                return Err(CommandError::new("ERR Write commands are not allowed from read-only scripts."));
            }
            if let Some(before) =
                self.memory_before.filter(|_| !matches!(command.spec.name, "del" | "unlink"))
            {
                engine.script_may_grow(before)?;
            }
        }
        if command.has(Flags::WRITE) && self.session.was_refused
            || !self.has_written && self.session.destroys_unread(command, args, engine.running.now_ms)
        {
            return Err(AFTER_REFUSAL);
        }
        if command.has(Flags::WRITE) && !self.has_written {
            engine.script_may_write(
                command.has(Flags::DENYOOM) && !self.code.flags.has(ScriptFlags::ALLOW_OOM),
            )?;
        }
        if engine.cluster.is_some() {
            let any_slots =
                self.code.flags.and(ScriptFlags::UNDECLARED.with(ScriptFlags::ALLOW_CROSS_SLOT_KEYS));
            engine.route_in_script(self.session, command, args, any_slots.is_empty())?;
        }
        Ok(())
    }

    /// Fills the holes of a command that needs the driver: only CLUSTER, and commands that DEBUG has allowed in
    /// scripts.
    #[cold]
    fn fill_holes(&mut self, from: usize, reply: &mut Reply) {
        self.session.blocked = false;
        for hole in self.engine.running.holes.split_off(from) {
            match (hole.task, &self.engine.scripts.outside) {
                (Task::Freeze { us }, Some(outside)) => {
                    outside.sleep(us);
                    reply.ok();
                }
                // CLUSTER has made its change, and a script does not wait for `nodes.conf` to be saved.
                (Task::SaveCluster { answer }, _) => reply.simple(&answer),
                _ => reply.error(NOT_ALLOWED),
            }
        }
    }
}
