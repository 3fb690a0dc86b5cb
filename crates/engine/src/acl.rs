//! Access control: the users, the gate that checks calls against their rules, and the log of denials.
//!
//! The rules themselves are in `wire`; here they are applied to the command table and the clients. A session holds its
//! user and one flag, whether that user may do everything: for such a client the gate only tests the flag. A changed
//! user is a new value, so code that changes one hands it to the sessions that have the old one
//! (`Engine::user_changed`); no check looks a user up by name.

use std::sync::LazyLock;

use redoubt_wire::acl::{
    Access, Call, Catalog, Change, ChannelUses, Context, Denials, Denied, Event, KeyUse, KeyUses, Log,
    Reason, User, Users,
};

use super::Engine;
use super::commands::keys::KeyFlags;
use super::commands::pubsub::SENTINEL_CONFIRMS;
use super::commands::spec::Flags;
use super::commands::{COMMANDS, Command, client, redis};
use super::insync::{HELLO_CHANNEL, WATCH_CHANNEL};
use super::session::{ClientId, Session};
use crate::config::{AclPubsubDefault, Config};
use crate::parts::Clients;

/// The node's commands as ACL rules refer to them: a command's number is its row's index. Rules may also name Redis
/// commands that this node lacks.
pub static CATALOG: LazyLock<Catalog> = LazyLock::new(|| {
    let rows = COMMANDS.rows().iter().map(|row| (row.full_name.as_str(), row.spec.categories()));
    Catalog::new(rows, redis::NAMES)
});

/// The ACL users and the record of their denials.
#[derive(Debug)]
pub struct Acl {
    pub(super) users: Users,
    pub(super) log: Log,
}

impl Acl {
    /// Creates the ACL state with only the default user, whose password is `requirepass`.
    pub fn new(config: &Config) -> Acl {
        let mut users = Users::new(&CATALOG, all_channels(config));
        users.set_default_password(requirepass(config));
        Acl { users, log: Log::default() }
    }

    /// All users.
    pub fn users(&self) -> &Users {
        &self.users
    }

    /// The counts of ACL denials.
    pub fn denials(&self) -> &Denials {
        self.log.denials()
    }
}

/// The default user's password in plain text, as `requirepass` has it.
pub fn requirepass(config: &Config) -> Option<&[u8]> {
    config.requirepass.as_ref().map(|secret| secret.0.as_slice())
}

/// Whether `acl-pubsub-default` gives new users all channels.
pub fn all_channels(config: &Config) -> bool {
    config.acl_pubsub_default == AclPubsubDefault::AllChannels
}

impl Command {
    /// A call of this command in the form that ACL rules check. The call must have passed the arity check.
    fn seen<'a>(&self, words: &'a [&'a [u8]], keys: &'a dyn Fn() -> KeyUses) -> Call<'a> {
        let channels = ChannelUses::of(self.spec.channels, words.len());
        let before_login = self.has(Flags::NO_AUTH);
        Call { command: self.index, before_login, words, keys, channels }
    }

    /// The keys of a call, and how it uses them. A malformed call has none: its handler answers with an error.
    fn key_uses(&self, words: &[&[u8]]) -> KeyUses {
        let Some(keys) = self.spec.keys_of(words) else { return KeyUses::new() };
        let changes = [KeyFlags::INSERT, KeyFlags::UPDATE, KeyFlags::DELETE];
        keys.iter()
            .map(|key| {
                let reads = if key.flags.has(KeyFlags::ACCESS) { Access::READ } else { Access::NONE };
                let writes = changes.iter().any(|flag| key.flags.has(*flag));
                let access = if writes { reads.with(Access::WRITE) } else { reads };
                KeyUse { position: key.position, access }
            })
            .collect()
    }

    /// Whether `user` may make this call.
    ///
    /// # Errors
    /// The part of the call that the user's rules deny.
    pub(super) fn check(&self, user: &User, words: &[&[u8]]) -> Result<(), Denied> {
        user.check(&self.seen(words, &|| self.key_uses(words)))?;
        // Sentinels' messages decide who is master, so publishing them requires permission to change the node's role.
        if self.spec.name == "publish" && SENTINELS_CHANNELS.contains(&words[1]) && !may_change_role(user) {
            return Err(Denied::Channel(1));
        }
        Ok(())
    }
}

/// The channels on which Sentinels speak to each other and to the node.
const SENTINELS_CHANNELS: [&[u8]; 3] = [HELLO_CHANNEL, WATCH_CHANNEL, SENTINEL_CONFIRMS];

/// Whether `user` may run SLAVEOF or REPLICAOF.
pub(crate) fn may_change_role(user: &User) -> bool {
    [&b"slaveof"[..], b"replicaof"].into_iter().any(|name| {
        COMMANDS.find(name).is_some_and(|command| command.check(user, &[name, b"no", b"one"]).is_ok())
    })
}

impl Engine {
    /// The ACL gate: checks a call against the rules of the client's user, and logs a denial.
    ///
    /// # Errors
    /// The user's rules deny the call.
    #[inline]
    pub(super) fn permit(
        &mut self,
        session: &Session,
        command: &Command,
        words: &[&[u8]],
        context: Context,
    ) -> Result<(), Denied> {
        if session.is_unrestricted() {
            return Ok(());
        }
        self.hold_against_rules(session, command, words, context)
    }

    #[cold]
    fn hold_against_rules(
        &mut self,
        session: &Session,
        command: &Command,
        words: &[&[u8]],
        context: Context,
    ) -> Result<(), Denied> {
        let user = session.user();
        command.check(user, words).inspect_err(|denied| {
            let object = denied.object(&command.full_name, words);
            self.log_denial(session, (*denied).into(), context, object, user.name());
        })
    }

    /// Whether the client may read all keys, as needed for a call whose keys depend on the data.
    pub(super) fn may_read_all_keys(&self, session: &Session, command: &Command, words: &[&[u8]]) -> bool {
        let keys = || command.key_uses(words);
        session.is_unrestricted()
            || session.user().check_with_all_keys(&command.seen(words, &keys), Access::READ)
    }

    /// Counts and logs that `user` was denied `object`.
    fn log_denial(
        &mut self,
        session: &Session,
        reason: Reason,
        context: Context,
        object: &[u8],
        user: &[u8],
    ) {
        let client = client::line(session, self.running.now_ms).trim_end().to_string();
        let event = Event { reason, context, object: object.to_vec(), user: user.to_vec(), client };
        self.clients.acl.log.add(event, self.running.now_ms, self.settings.config.acllog_max_len as usize);
    }

    /// Logs the client in as `user`. If the password is wrong, logs the denial and returns false. `by` is the command
    /// as it was typed.
    pub(super) fn log_in(&mut self, session: &mut Session, by: &[u8], user: &[u8], password: &[u8]) -> bool {
        let password_only_user = self.settings.config.password_only_user.as_deref();
        match self.clients.acl.users.log_in_or(password_only_user, user, password) {
            Some(user) => {
                session.become_user(user);
                (session.authenticated, session.has_logged_in) = (true, true);
                true
            }
            None => {
                self.log_denial(session, Reason::Auth, context_of(session), by, user);
                false
            }
        }
    }

    /// Logs a new client in as the first enabled user among `names`, which come from its certificate. If there is none,
    /// the client stays the default user, and the ACL log gets an entry.
    pub fn log_in_by_certificate(&mut self, id: ClientId, names: &[String]) {
        let Some(mut session) = self.clients.sessions.take(id) else { return };
        let mut users = names.iter().filter_map(|name| self.clients.acl.users.get(name.as_bytes()));
        if let Some(user) = users.find(|user| user.is_enabled()).cloned() {
            session.become_user(user);
            (session.authenticated, session.has_logged_in) = (true, true);
        } else if let Some(name) = names.first() {
            self.log_denial(&session, Reason::TlsCert, Context::TopLevel, name.as_bytes(), name.as_bytes());
        }
        self.clients.sessions.put(session);
    }

    /// Installs the users that a node starts with, from its configuration or its ACL file.
    pub fn start_with_users(&mut self, users: Users) {
        self.clients.acl.users = users;
    }

    /// The arguments of the `user` lines of a rewritten configuration; none if the users are kept in an ACL file.
    pub fn user_lines(&self) -> Vec<Vec<u8>> {
        match self.settings.config.aclfile {
            Some(_) => Vec::new(),
            None => self
                .clients
                .acl
                .users
                .lines(requirepass(&self.settings.config))
                .into_iter()
                .map(|(_, line)| line)
                .collect(),
        }
    }

    /// ACL LOAD by `client`: loads the text of the ACL file, named `file`. As in Redis, every client logged in as a
    /// user other than the default one is closed, whether that user has changed or not.
    ///
    /// # Errors
    /// All problems found in the text; nothing has changed then.
    pub fn load_users(&mut self, client: ClientId, text: &[u8], file: &str) -> Result<(), String> {
        let before = Some(self.clients.acl.users.default_user().clone());
        self.clients.acl.users.load(text, file)?;
        let now = self.clients.acl.users.default_user().clone();
        self.user_changed(None, &Change { before, now: now.clone() });
        let Some(mut running) = self.clients.sessions.take(client) else { return Ok(()) };
        self.close_clients_of(&mut running, |name| name != &**now.name());
        self.clients.sessions.put(running);
        Ok(())
    }

    /// Updates the ACL state after the configuration has changed from `previous` to the current one.
    pub(super) fn follow_acl_config(&mut self, previous: &Config, running: Option<&mut Session>) {
        self.clients.acl.log.trim(self.settings.config.acllog_max_len as usize);
        self.clients.acl.users.set_all_channels(all_channels(&self.settings.config));
        if self.settings.config.requirepass != previous.requirepass {
            let change = self.clients.acl.users.set_default_password(requirepass(&self.settings.config));
            self.user_changed(running, &change);
        }
    }

    /// Hands a user's new rules to the sessions that have the old ones. Closes clients subscribed to a channel that the
    /// user may no longer use.
    pub(super) fn user_changed(&mut self, running: Option<&mut Session>, change: &Change) {
        if let Some(session) = running {
            if session.user().name() == change.now.name() {
                session.become_user(change.now.clone());
            }
            session.close_asap |= !change.keeps_channels() && !may_go_on_listening(session, &change.now);
        }
        self.clients.sessions.renew_user(&change.now);
        if !change.keeps_channels() {
            let lost =
                self.clients.sessions.iter().filter(|session| !may_go_on_listening(session, &change.now));
            Vec::from_iter(lost.map(|session| session.id)).into_iter().for_each(|client| self.kill(client));
        }
    }

    /// Closes the clients of deleted users, which `is_gone` knows by name. The running client still gets its reply.
    pub(super) fn close_clients_of(&mut self, running: &mut Session, is_gone: impl Fn(&[u8]) -> bool) {
        let victims: Vec<ClientId> = self
            .clients
            .sessions
            .iter()
            .filter(|session| session.user_names().any(&is_gone))
            .map(|session| session.id)
            .collect();
        victims.into_iter().for_each(|client| self.kill(client));
        if running.user_names().any(&is_gone) {
            running.close_asap = true;
        }
        if is_gone(running.user().name()) {
            // The rest of its transaction is still to run, and must not get the rights of the default user.
            running.become_user(self.clients.acl.users.without_rights(running.user()));
            running.authenticated = false;
        }
    }
}

impl Clients {
    /// Whether the client may run commands: it has logged in, or the default user needs no password.
    pub(super) fn may_command(&self, session: &Session) -> bool {
        session.authenticated || self.acl.users.default_user().is_open()
    }

    /// Returns the session to its state before the client logged in.
    pub(super) fn log_out(&self, session: &mut Session) {
        let default = self.acl.users.default_user().clone();
        session.authenticated = default.is_open();
        session.become_user(default);
    }
}

/// Whether `user` still allows all the subscriptions that the client has made as that user.
fn may_go_on_listening(session: &Session, user: &User) -> bool {
    let kinds = [(&session.channels, false), (&session.shard_channels, false), (&session.patterns, true)];
    for (subscriptions, is_pattern) in kinds {
        for (name, made_by) in subscriptions.with_users(session.user().name()) {
            if made_by == &**user.name() && !user.may_listen(name, is_pattern) {
                return false;
            }
        }
    }
    true
}

/// The context of a denied command, for the ACL log: MULTI or top level.
pub(super) fn context_of(session: &Session) -> Context {
    if session.tx.open { Context::Multi } else { Context::TopLevel }
}
