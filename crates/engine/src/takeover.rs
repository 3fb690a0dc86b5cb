//! A replica that is asked to take over first applies the writes that are still on their way to it.
//!
//! After `FAILOVER … FORCE`, a master sends `PSYNC … FAILOVER` on a new connection, whatever its replica has acknowledged.
//! Another thread reads the stream, so the request could overtake writes that lie in the link's socket, and lose them.

use redoubt_replication::info::LinkState;

use super::Engine;
use super::commands::args::{self, is};
use super::session::ClientId;

/// The time after which a request waits no longer, in ms. The replica then takes over with the writes that it has.
const LONGEST_WAIT_MS: u64 = 1000;

/// A request to take over that waits for the stream.
#[derive(Clone, Copy, Debug)]
pub struct Takeover {
    client: ClientId,
    /// The time of the request, on the monotonic clock.
    since_ms: u64,
}

impl Engine {
    /// Whether this PSYNC has to wait, since it asks for a takeover at an offset that the link has yet to reach.
    pub(super) fn delays_takeover(&mut self, client: ClientId, args: &[&[u8]]) -> bool {
        let [_, _, next, word, ..] = args else { return false };
        // PSYNC names the first byte that its sender lacks.
        let own_next = self.replication.feed.lineage().offset() + 1;
        let is_behind = args::int(next).is_ok_and(|next| next > own_next as i64);
        let is_linked = self.replication.link().is_some_and(|link| link.state() == LinkState::Connected);
        let now_ms = self.monotonic_ms();
        let earlier = self.clients.takeover.take_if(|takeover| takeover.client == client);
        let since_ms = earlier.map_or(now_ms, |takeover| takeover.since_ms);
        let waits = is(word, "failover") && is_behind && is_linked && now_ms - since_ms < LONGEST_WAIT_MS;
        // Only one request waits. Two would begin each other's wait anew.
        if !waits || self.clients.takeover.is_some() {
            return false;
        }
        self.clients.takeover = Some(Takeover { client, since_ms });
        true
    }

    /// The pause after which the driver has to run the PSYNC of `client` again, in ms, if that waits.
    pub fn takeover_pause_ms(&self, client: ClientId) -> Option<u64> {
        let takeover = self.clients.takeover.filter(|takeover| takeover.client == client)?;
        Some((self.monotonic_ms() - takeover.since_ms) / 4 + 1)
    }

    /// Forgets the request of a client that has disconnected.
    pub(super) fn forget_takeover(&mut self, client: ClientId) {
        self.clients.takeover.take_if(|takeover| takeover.client == client);
    }
}
