//! The context as the host of the handlers that nodes and Sentinels share ([`redoubt_wire::session`]): AUTH, HELLO, CLIENT and ACL.

use std::path::Path;
use std::sync::Arc;

use redoubt_wire::acl::{Change, Denied, Log, User, Users};
use redoubt_wire::resp::reply::Protocol;
use redoubt_wire::session::acl::AclHost;
use redoubt_wire::session::client::ClientHost;
use redoubt_wire::session::kill::ClientType;
use redoubt_wire::session::line::{Candidate, ClientLine};
use redoubt_wire::session::login::LoginHost;
use redoubt_wire::session::options::{PauseRequest, UnblockRequest};
use redoubt_wire::session::tracking::{PrefixChange, Tracking};
use redoubt_wire::session::{Host, Settings};

use super::Cx;
use crate::commands::client::{candidate, fields};
use crate::commands::spec::CommandSpec;
use crate::commands::{COMMANDS, table};
use crate::pause::{Pause, Reason};
use crate::request::{EndOfWait, Output, Unblock};
use crate::session::{ClientId, Session};

impl Host for Cx<'_> {
    fn caller_id(&self) -> u64 {
        self.session.id
    }

    fn settings(&mut self) -> Settings<'_> {
        let Session { name, library, reply_mode, no_evict, .. } = &mut *self.session;
        Settings { name, library, reply_mode, no_evict }
    }

    fn users(&self) -> &Users {
        self.engine.clients.acl.users()
    }
}

impl LoginHost for Cx<'_> {
    fn log_in(&mut self, command: &[u8], user: &[u8], password: &[u8]) -> bool {
        self.engine.log_in(self.session, command, user, password)
    }

    fn may_command(&self) -> bool {
        self.engine.clients.may_command(self.session)
    }

    fn switch_protocol(&mut self, wanted: Option<Protocol>) -> Protocol {
        let protocol = wanted.unwrap_or(self.session.protocol);
        self.session.protocol = protocol;
        self.engine.running.current = Some((self.session.id, protocol));
        protocol
    }

    fn mode(&self) -> &'static str {
        self.engine.mode()
    }

    fn role(&self) -> Option<&'static str> {
        Some(if self.engine.is_master() { "master" } else { "replica" })
    }

    fn redis_version(&self) -> &str {
        &self.config().reported_redis_version
    }

    fn availability_zone(&self) -> Option<&str> {
        Some(self.config().availability_zone.as_str()).filter(|zone| !zone.is_empty())
    }
}

impl ClientHost for Cx<'_> {
    type Client = Session;

    const SPEC: &'static CommandSpec = &table::CLIENT;

    fn clients(&self, kind: Option<ClientType>) -> Vec<&Session> {
        self.engine.clients.sessions.of_kind(kind).chain([&*self.session]).collect()
    }

    fn client(&self, id: ClientId) -> Option<&Session> {
        if id == self.session.id { Some(self.session) } else { self.engine.clients.sessions.get(id) }
    }

    #[inline(always)]
    fn candidate<'c>(&self, session: &'c Session) -> Candidate<'c> {
        candidate(session, self.now_ms())
    }

    fn line<'c>(&self, session: &'c Session) -> ClientLine<'c> {
        fields(session, self.now_ms())
    }

    fn databases(&self) -> usize {
        self.keyspace().databases()
    }

    /// A Sentinel closes all clients of a master that hands over. The client whose SHUTDOWN began the handover stays
    /// connected, so that it gets the error if the shutdown fails.
    fn is_spared(&self, session: &Session) -> bool {
        self.engine.hands_over && session.is_in_shutdown()
    }

    fn close(&mut self, id: ClientId) {
        if id == self.session.id {
            self.session.close_asap = true;
        } else {
            self.engine.kill_or_dismiss(id);
        }
    }

    fn pause_clock_ms(&self) -> i64 {
        self.now_ms()
    }

    fn pause(&mut self, PauseRequest { until_ms, all }: PauseRequest) {
        self.engine.pause(Reason::of_client(self.session), Pause { until_ms, all });
    }

    fn unpause(&mut self) {
        self.engine.unpause(Reason::of_client(self.session));
    }

    /// Ends a wait for replicas or for keys. A client that waits for the end of a pause keeps waiting.
    fn unblock(&mut self, UnblockRequest { id, error }: UnblockRequest) -> bool {
        let (client, how) = (id as ClientId, if error { Unblock::Error } else { Unblock::Timeout });
        let waits_for_keys = self.engine.end_wait(client, how);
        let waits = self.engine.clients.sessions.get(client).is_some_and(|session| session.in_wait);
        if waits {
            self.engine.output(Output::Unblock { client, how: EndOfWait::Order(how) });
        }
        waits || waits_for_keys
    }

    fn tracking(&self) -> Option<&Tracking> {
        self.engine.running.tracker.as_deref()
    }

    fn change_tracking(
        &mut self,
        change: impl FnOnce(&mut Tracking, &dyn Fn(u64) -> bool) -> Result<PrefixChange, String>,
    ) -> Result<(), String> {
        self.engine.change_tracking(self.session, |tracking, clients| {
            change(tracking, &|id| clients.get(id).is_some())
        })
    }
}

impl AclHost for Cx<'_> {
    fn caller_user(&self) -> &User {
        self.session.user()
    }

    fn users_mut(&mut self) -> &mut Users {
        &mut self.engine.clients.acl.users
    }

    fn user_changed(&mut self, change: &Change) {
        self.engine.user_changed(Some(self.session), change);
    }

    fn users_deleted(&mut self, users: &[Arc<User>]) {
        self.engine.close_clients_of(self.session, |name| users.iter().any(|gone| &**gone.name() == name));
    }

    fn log(&mut self) -> &mut Log {
        &mut self.engine.clients.acl.log
    }

    fn unix_ms(&self) -> i64 {
        self.now_ms()
    }

    fn file(&self) -> Option<&Path> {
        self.engine.settings.config.aclfile.as_deref()
    }

    fn resolve(&self, call: &[&[u8]]) -> Option<&'static CommandSpec> {
        COMMANDS.resolve(call).ok().map(|command| command.spec)
    }

    fn check(user: &User, spec: &CommandSpec, call: &[&[u8]]) -> Result<(), Denied> {
        COMMANDS.find(spec.full_name().as_bytes()).ok_or(Denied::Command)?.check(user, call)
    }
}
