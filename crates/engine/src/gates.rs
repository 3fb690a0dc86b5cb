//! The gates: the checks that can keep a command from running now.
//!
//! Their order is Redis's, since clients see which error comes first.

use super::acl::context_of;
use super::commands::Command;
use super::commands::spec::Flags;
use super::config::StaleData;
use super::error::{self, CommandError};
use super::insync::{is_about_keys, refused};
use super::load::Loading;
use super::room::AFTER_REFUSAL;
use super::session::{Class, Session};
use super::transaction::Queued;
use super::{Engine, Role};

impl Engine {
    /// The flags by which the gates judge a call, taking EXEC's queue and a script's flags into account.
    #[inline]
    pub(super) fn effective(&self, session: &Session, command: &Command, args: &[&[u8]]) -> Flags {
        if command.spec.name == "exec" {
            self.flags_of_exec(session)
        } else {
            self.flags_of_call(command, args)
        }
    }

    /// The flags of EXEC: it does everything that its queued commands do, and may only do what each of them may.
    #[inline(never)]
    fn flags_of_exec(&self, session: &Session) -> Flags {
        const DOES: Flags = Flags::WRITE
            .with(Flags::DENYOOM)
            .with(Flags::MAY_REPLICATE)
            .with(Flags::READONLY)
            .with(Flags::NO_ASYNC_LOADING);
        const MAY: Flags = Flags::LOADING.with(Flags::STALE);
        let flags_of = |queued: &Queued| match queued.command.runs_script() {
            true => self.flags_of_call(queued.command, &queued.args()),
            false => queued.command.spec.flags,
        };
        let queued = || session.tx.queue.iter().map(flags_of);
        let does = queued().fold(Flags::NONE, |all, own| all.with(own.and(DOES)));
        queued().fold(MAY, Flags::and).with(does)
    }

    /// Whether the command may run now, for this session.
    #[inline(always)]
    pub(super) fn gates(
        &mut self,
        session: &Session,
        command: &Command,
        args: &[&[u8]],
    ) -> Result<(), CommandError> {
        let flags = self.effective(session, command, args);
        if !flags.has(Flags::NO_AUTH) && !self.clients.may_command(session) {
            return Err(error::NO_AUTH);
        }
        if session.class == Class::Master {
            return Ok(());
        }
        if session.tx.open && flags.has(Flags::NO_MULTI) {
            return Err(error::NO_MULTI);
        }
        self.gates_of_call(session, command, args, flags)?;
        let write = flags.has(Flags::WRITE);
        if session.follows_redirects && (write || (flags.has(Flags::READONLY) && !session.reads_replicas)) {
            self.redirection().map_or(Ok(()), Err)?;
        }
        // After a handover, refuse all commands on keys: reads would be stale, and a script without flags would fail at
        // its first write.
        if (self.has_handed_over() || session.dismissal.is_some()) && is_about_keys(session, command) {
            return Err(self.refusal());
        }
        // A message of a dismissed client would not reach the subscribers, who are moving to the new master too.
        if session.dismissal.is_some() && flags.has(Flags::MAY_REPLICATE) {
            return Err(self.refusal());
        }
        if write {
            self.may_write()?;
        } else if command.spec.name == "ping" {
            self.disk_is_sound()?;
        }
        if session.in_pubsub()
            && session.protocol == redoubt_wire::resp::reply::Protocol::Resp2
            && !allowed_in_pubsub(command)
        {
            return Err(CommandError::new(format!(
                "ERR Can't execute '{}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context",
                command.full_name
            )));
        }
        if self.refuses_stale_data() && !flags.has(Flags::STALE) {
            return Err(error::MASTER_DOWN);
        }
        let unanswered = match self.dataset.loading {
            Loading::No => false,
            // A Sentinel that promotes this node, or gives it another master, need not wait until the node has loaded
            // its own files: redis-sentinel asks once, and then not again for minutes.
            Loading::Exclusive if self.replication.is_starting() => {
                let may = |command: &Command| {
                    command.has(Flags::LOADING) || matches!(command.spec.name, "replicaof" | "slaveof")
                };
                match command.spec.name {
                    "exec" => !session.tx.queue.iter().all(|queued| may(queued.command)),
                    _ => !may(command),
                }
            }
            Loading::Exclusive => !flags.has(Flags::LOADING),
            Loading::Async => flags.has(Flags::NO_ASYNC_LOADING),
        };
        if unanswered {
            return Err(error::LOADING);
        }
        if self.lacks_copy_for(flags) {
            return Err(error::NO_COPY);
        }
        if session.class == Class::Replica
            && (write || flags.has(Flags::READONLY) || flags.has(Flags::MAY_REPLICATE))
        {
            return Err(error::REPLICA_CLIENT);
        }
        if self.replication.feed.insync.guards_keys() {
            self.insync_gate(session, command, args)?;
        }
        self.running.awaits.file |= self.replies_await_file() && is_about_keys(session, command);
        Ok(())
    }

    /// The gates whose answer depends on the arguments, or on what the commands before have stored.
    #[inline(always)]
    fn gates_of_call(
        &mut self,
        session: &Session,
        command: &Command,
        args: &[&[u8]],
        flags: Flags,
    ) -> Result<(), CommandError> {
        if let Err(denied) = self.permit(session, command, args, context_of(session)) {
            return Err(error::no_permission(&denied.text(session.user(), &command.full_name)));
        }
        self.route(session, command, args, flags)?;
        // A transaction is judged as a whole, since it may read such a key before it writes.
        if session.was_refused && flags.has(Flags::WRITE)
            || !session.tx.open && session.destroys_unread(command, args, self.running.now_ms)
        {
            return Err(AFTER_REFUSAL);
        }
        if let Some(busy) = &self.scripts.busy {
            if !command.has(Flags::ALLOW_BUSY) {
                return Err(busy.error());
            }
        } else if self.settings.config.maxmemory > 0 {
            let has_room = self.make_room();
            self.scripts.out_of_memory = !has_room;
            self.running.early_pushes = self.running.own_pushes.len();
            if !has_room && flags.has(Flags::DENYOOM) {
                return Err(error::OUT_OF_MEMORY);
            }
        }
        Ok(())
    }

    /// The gates under a cached verdict: an earlier plain command has passed them all (a write, if this is one). Those left out depend
    /// on the state of session and node, which no plain command changes. Only the lease of the in-sync set runs out by itself.
    #[inline(always)]
    pub(super) fn gates_again(
        &mut self,
        session: &Session,
        command: &Command,
        args: &[&[u8]],
    ) -> Result<(), CommandError> {
        self.gates_of_call(session, command, args, command.spec.flags)?;
        match command.has(Flags::WRITE) {
            true => self.replication.feed.insync.may_write(self.driver.boot_ms).map_err(refused),
            false => Ok(()),
        }
    }

    /// Whether this node accepts writes from clients now.
    #[inline(always)]
    pub(super) fn may_write(&self) -> Result<(), CommandError> {
        self.disk_is_sound()?;
        if !self.replication.feed.enough_good_replicas() {
            return Err(error::NO_REPLICAS);
        }
        if !self.is_master() && self.settings.config.replica_read_only {
            return Err(error::READ_ONLY);
        }
        if self.replication.feed.is_guarded() {
            let has_forgotten = self.replication.feed.has_forgotten();
            return Err(if has_forgotten { error::FORGETFUL_MASTER } else { error::FORMER_MASTER });
        }
        self.replication.feed.insync.may_write(self.driver.boot_ms).map_err(refused)
    }

    #[inline(always)]
    fn disk_is_sound(&self) -> Result<(), CommandError> {
        if self.dataset.save_failed
            && self.settings.config.stop_writes_on_bgsave_error
            && !self.settings.config.save.is_empty()
        {
            return Err(error::MISCONF);
        }
        match self.figures.facts.persistence.file.refusal() {
            Some(text) => Err(CommandError::new(text)),
            None => Ok(()),
        }
    }

    /// Whether this is a replica that has lost its master and is configured not to serve stale data.
    pub(super) fn refuses_stale_data(&self) -> bool {
        matches!(self.role, Role::Replica { link_up: false, .. })
            && self.settings.config.replica_serve_stale_data == StaleData::No
    }

    /// Whether a command with these flags would answer from a replica that has no whole copy of its master's data yet,
    /// and so might say that a key does not exist.
    #[inline]
    pub(super) fn lacks_copy_for(&self, flags: Flags) -> bool {
        matches!(self.role, Role::Replica { link_up: false, .. })
            && (flags.has(Flags::READONLY) || flags.has(Flags::WRITE))
            && self.settings.config.replica_serve_stale_data == StaleData::Auto
            && self.replication.link().is_some_and(|link| link.in_sync_until().is_none())
            && (self.dataset.is_partial || self.dataset.keyspace.is_empty() || self.has_foreign_keys())
    }

    /// Whether a pause postpones the command: a client's, or one of our master's stream.
    pub(super) fn held_back(&self, session: &Session, command: &Command, args: &[&[u8]]) -> bool {
        let Some(all) = self.clients.pauses.holds(self.running.now_ms) else { return false };
        if session.class == Class::Replica || (command.spec.name == "publish" && self.passes_hello(args[1])) {
            return false;
        }
        let flags = self.effective(session, command, args);
        all || flags.has(Flags::WRITE)
            || flags.has(Flags::MAY_REPLICATE)
            || (self.replication.feed.insync.has_yielded() && is_about_keys(session, command))
    }
}

fn allowed_in_pubsub(command: &Command) -> bool {
    matches!(
        command.full_name.as_str(),
        "ping"
            | "subscribe"
            | "ssubscribe"
            | "psubscribe"
            | "unsubscribe"
            | "sunsubscribe"
            | "punsubscribe"
            | "quit"
            | "reset"
    )
}
