//! Our own addresses, and another Sentinel with our id.
//!
//! Copying a Sentinel's file to a second host copies its id. The two take each other's hello messages for their own, so
//! neither counts the other, and the rest take them for one that moves to and fro. Our own messages carry an address
//! that we gave ourselves; the same id with another one is somebody else.

use super::model::Addr;
use super::timers::Ms;
use super::{Core, Level};

/// The number of our own addresses that are remembered: one for each network that leads to a node, plus earlier
/// addresses.
const REMEMBERED: usize = 32;
/// The silence after which another Sentinel with our id counts as gone.
const PRESENT_MS: Ms = 10_000;

/// The addresses that we have announced, and the last foreign address that came with our id.
#[derive(Debug, Default)]
pub(super) struct Twins {
    own: Vec<(String, u16)>,
    other: Option<((String, u16), Ms)>,
}

impl Core {
    /// The address that we announce on a connection whose end has `local_ip`. It is recorded as ours.
    pub(super) fn own_address(&mut self, local_ip: Option<String>) -> Option<(String, u16)> {
        let address = (self.globals.announce_ip.clone().or(local_ip)?, self.globals.announced_port());
        let own = &mut self.twins.own;
        if !own.contains(&address) {
            if own.len() == REMEMBERED {
                own.remove(0);
            }
            own.push(address.clone());
        }
        Some(address)
    }

    /// Whether we announce this address now, on any network.
    pub(super) fn announces(&self, host: &str, port: u16) -> bool {
        let is_it = |own: &String| Addr::of_ip(own, self.globals.announced_port()).is(host, port);
        match &self.globals.announce_ip {
            Some(own) => is_it(own),
            None => self.twins.own.iter().any(|(own, _)| is_it(own)),
        }
    }

    /// Whether we have announced this address, now or earlier.
    pub(super) fn has_announced(&self, host: &str, port: u16) -> bool {
        self.twins.own.iter().any(|(own, own_port)| own == host && *own_port == port)
    }

    /// Handles a hello message with our id. If we did not send it, warns once. Further addresses are ignored while that
    /// sender is present, so forged messages cannot flood the log.
    pub(super) fn hear_own_id(&mut self, host: &str, port: u16, now: Ms) {
        let sender = (host.to_string(), port);
        let has_other =
            self.twins.other.as_ref().is_some_and(|(other, at)| *other != sender && now < at + PRESENT_MS);
        if has_other || self.has_announced(host, port) {
            return;
        }
        let known = self.twins.other.replace((sender.clone(), now)).is_some_and(|(known, _)| known == sender);
        if !known {
            let text = self.twin_text(host, port);
            self.log(Level::Warning, text);
        }
    }

    /// A warning for the operator about another Sentinel with our id, if there is one.
    pub(super) fn present_twin(&self, now: Ms) -> Option<String> {
        let ((host, port), _) = self.twins.other.as_ref().filter(|(_, at)| now < at + PRESENT_MS)?;
        Some(self.twin_text(host, *port))
    }

    fn twin_text(&self, host: &str, port: u16) -> String {
        format!(
            "The Sentinel at {host} port {port} has our id {}, so neither counts the other: stop one of the two, remove \
             the line 'sentinel myid' from its configuration file (from sentinel.state with config-read-only, along with its line '#= sum'), and start it again",
            self.id
        )
    }
}
