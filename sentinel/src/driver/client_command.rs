//! The Sentinel's side of CLIENT, whose handler is in [`redoubt_wire::session::client`].

use redoubt_wire::commands::spec::CommandSpec;
use redoubt_wire::session::client::ClientHost;
use redoubt_wire::session::kill::ClientType;
use redoubt_wire::session::line::{Candidate, ClientLine, Letters};
use redoubt_wire::session::options::PauseRequest;
use redoubt_wire::session::tracking::{PrefixChange, Tracking};

use super::caller::Caller;
use super::clients::Client;
use super::command_table::CLIENT;
use crate::core::ClientId;
use crate::core::timers::Ms;

impl ClientHost for Caller<'_> {
    type Client = Client;

    const SPEC: &'static CommandSpec = &CLIENT;

    fn clients(&self, _: Option<ClientType>) -> Vec<&Client> {
        self.driver.clients.all.values().collect()
    }

    fn client(&self, id: u64) -> Option<&Client> {
        self.driver.clients.all.get(&ClientId(id))
    }

    fn candidate<'c>(&self, client: &'c Client) -> Candidate<'c> {
        candidate(client, self.now)
    }

    fn line<'c>(&self, client: &'c Client) -> ClientLine<'c> {
        line(client, self.now)
    }

    fn close(&mut self, id: u64) {
        self.disconnect(ClientId(id));
    }

    fn pause_clock_ms(&self) -> i64 {
        self.now as i64
    }

    fn pause(&mut self, PauseRequest { until_ms, all }: PauseRequest) {
        // Add a millisecond: part of the current millisecond is over already, and no pause may be shorter than asked
        // for.
        let until = until_ms as Ms + Ms::from(until_ms as Ms > self.now);
        self.driver.pause.begin(until, all, self.now);
    }

    fn unpause(&mut self) {
        self.driver.end_pause(self.now);
    }

    fn tracking(&self) -> Option<&Tracking> {
        Some(&self.own().tracking)
    }

    fn change_tracking(
        &mut self,
        change: impl FnOnce(&mut Tracking, &dyn Fn(u64) -> bool) -> Result<PrefixChange, String>,
    ) -> Result<(), String> {
        self.driver.clients.change_tracking(self.id, change)
    }
}

/// A client as CLIENT LIST shows it.
pub(super) fn line(client: &Client, now: Ms) -> ClientLine<'_> {
    ClientLine {
        client: candidate(client, now),
        fd: client.remote.fd,
        channels: client.channels.len(),
        patterns: client.patterns.len(),
        shard_channels: 0,
        queued: None,
        queued_bytes: 0,
        input: 0,
        input_free: 0,
        replies: 0,
        pushes: client.connection.unsent(),
        total: size_of::<Client>() + client.connection.unsent(),
        command: client.last_command.map(CommandSpec::full_name),
        redirection: client.tracking.redirection(),
        protocol: client.protocol,
    }
}

fn candidate(client: &Client, now: Ms) -> Candidate<'_> {
    let library = client.library.as_deref();
    Candidate {
        id: client.id.0,
        kind: if client.subscriptions() > 0 { ClientType::Pubsub } else { ClientType::Normal },
        addr: &client.remote.addr,
        laddr: &client.remote.laddr,
        name: &client.name,
        age_s: (now - client.connected_at) / 1000,
        idle_s: (now - client.active_at) / 1000,
        flags: Letters::flags([
            (client.subscriptions() > 0, b'P'),
            (client.tracking.is_on(), b't'),
            (client.tracking.broadcasts(), b'B'),
            (client.remote.is_unix, b'U'),
            (client.no_evict, b'e'),
        ]),
        db: 0,
        user: Some(client.user.name()),
        lib_name: library.map_or(&[], |library| &library.name),
        lib_version: library.map_or(&[], |library| &library.version),
        capabilities: None,
    }
}
