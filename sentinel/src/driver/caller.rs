//! The Sentinel as the handlers in [`redoubt_wire::session`] see it while one client's AUTH, HELLO, CLIENT or ACL runs.

use redoubt_wire::acl::Users;
use redoubt_wire::resp::reply::{Protocol, Reply};
use redoubt_wire::session::login::LoginHost;
use redoubt_wire::session::{Host, Settings};

use super::Driver;
use super::clients::Client;
use super::session::Then;
use crate::core::ClientId;
use crate::core::timers::Ms;

const CONNECTED: &str = "a client stays in the table while its own command runs";

/// The driver, and the client whose command runs.
pub(super) struct Caller<'d> {
    pub(super) driver: &'d mut Driver,
    pub(super) id: ClientId,
    pub(super) now: Ms,
    /// Whether the command has closed the caller's own connection, which takes effect after the reply.
    closes: bool,
}

impl<'d> Caller<'d> {
    pub(super) fn new(driver: &'d mut Driver, id: ClientId, now: Ms) -> Self {
        Caller { driver, id, now, closes: false }
    }

    /// The record of the client whose command runs.
    pub(super) fn own(&self) -> &Client {
        self.driver.clients.all.get(&self.id).expect(CONNECTED)
    }

    fn own_mut(&mut self) -> &mut Client {
        self.driver.clients.all.get_mut(&self.id).expect(CONNECTED)
    }

    /// Closes a connection. The caller still gets its reply; requests that another client has already sent are dropped.
    pub(super) fn disconnect(&mut self, id: ClientId) {
        if id == self.id {
            self.closes = true;
        } else if let Some(client) = self.driver.clients.all.get(&id) {
            client.connection.abort();
            self.driver.clients.remove(id);
        }
    }

    /// Turns the outcome of a handler into the next step for the caller's connection.
    pub(super) fn finish(self, outcome: Result<(), String>, mut reply: Reply) -> Then {
        if let Err(text) = outcome {
            reply.error(&text);
        }
        if self.closes {
            Then::Close(reply)
        } else if reply.buf.is_empty() {
            Then::Silence
        } else {
            Then::Reply(reply)
        }
    }
}

impl Host for Caller<'_> {
    fn caller_id(&self) -> u64 {
        self.id.0
    }

    fn settings(&mut self) -> Settings<'_> {
        let Client { name, library, reply_mode, no_evict, .. } = self.own_mut();
        Settings { name, library, reply_mode, no_evict }
    }

    fn users(&self) -> &Users {
        self.driver.acl.users()
    }
}

impl LoginHost for Caller<'_> {
    fn log_in(&mut self, command: &[u8], user: &[u8], password: &[u8]) -> bool {
        let client = self.driver.clients.all.get_mut(&self.id).expect(CONNECTED);
        self.driver.acl.log_in(
            client,
            command,
            user,
            password,
            self.driver.core.password_only_user(),
            self.now,
        )
    }

    fn may_command(&self) -> bool {
        self.own().authenticated || self.driver.acl.default_user().is_open()
    }

    fn switch_protocol(&mut self, wanted: Option<Protocol>) -> Protocol {
        let client = self.own_mut();
        client.protocol = wanted.unwrap_or(client.protocol);
        client.protocol
    }

    fn mode(&self) -> &'static str {
        "sentinel"
    }

    fn role(&self) -> Option<&'static str> {
        None
    }
}
