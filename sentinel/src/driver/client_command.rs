//! The Sentinel's side of CLIENT, whose handler is in [`redoubt_wire::session::client`].

use redoubt_wire::commands::spec::CommandSpec;
use redoubt_wire::session::client::ClientHost;
use redoubt_wire::session::kill::{Candidate, ClientType};
use redoubt_wire::session::line::ClientLine;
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

    fn clients(&self) -> Vec<&Client> {
        self.driver.clients.all.values().collect()
    }

    fn client(&self, id: u64) -> Option<&Client> {
        self.driver.clients.all.get(&ClientId(id))
    }

    fn candidate(client: &Client) -> Candidate<'_> {
        Candidate {
            id: client.id.0,
            kind: if client.subscriptions() > 0 { ClientType::Pubsub } else { ClientType::Normal },
            addr: &client.remote.addr,
            laddr: &client.remote.laddr,
            user: Some(client.user.name()),
        }
    }

    fn line(&self, client: &Client) -> String {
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
pub(super) fn line(client: &Client, now: Ms) -> String {
    let command = client.last_command.map(CommandSpec::full_name);
    let library = client.library.as_deref();
    ClientLine {
        id: client.id.0,
        addr: &client.remote.addr,
        laddr: &client.remote.laddr,
        fd: client.remote.fd,
        name: &client.name,
        age_s: (now - client.connected_at) / 1000,
        idle_s: (now - client.active_at) / 1000,
        flags: &[
            (client.subscriptions() > 0, 'P'),
            (client.tracking.is_on(), 't'),
            (client.tracking.broadcasts(), 'B'),
            (client.remote.is_unix, 'U'),
            (client.no_evict, 'e'),
        ],
        db: 0,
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
        command: command.as_deref(),
        user: &client.user.shown_name(),
        redirection: client.tracking.redirection(),
        protocol: client.protocol,
        lib_name: library.map_or(&[], |library| &library.name),
        lib_version: library.map_or(&[], |library| &library.version),
    }
    .to_string()
}
