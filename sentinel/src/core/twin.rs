//! Another Sentinel with our id.
//!
//! Copying a Sentinel's file to a second host copies its id. The two take each other's hello messages for their own, so
//! neither counts the other, and the rest take them for one that moves to and fro. Our own messages carry an address
//! that we gave ourselves; the same id with another one is somebody else.

use super::timers::Ms;
use super::{Core, Level};

/// The number of our own addresses that are remembered: one for each network that leads to a node, and earlier ones.
const REMEMBERED: usize = 32;
/// A Sentinel with our id that has been silent for this long counts as gone.
const PRESENT_MS: Ms = 10_000;

/// The addresses that we have announced, and the last other one that came with our id.
#[derive(Debug, Default)]
pub(super) struct Twins {
    own: Vec<(String, u16)>,
    other: Option<((String, u16), Ms)>,
}

impl Core {
    /// Records an address that one of our hello messages announces.
    pub(super) fn note_own_address(&mut self, host: &str, port: u16) {
        let own = &mut self.twins.own;
        if !own.iter().any(|(h, p)| h == host && *p == port) {
            if own.len() == REMEMBERED {
                own.remove(0);
            }
            own.push((host.to_string(), port));
        }
    }

    /// Handles a hello message with our id. If we did not send it, warns once for each address.
    pub(super) fn hear_own_id(&mut self, host: &str, port: u16, now: Ms) {
        let sender = (host.to_string(), port);
        if self.twins.own.contains(&sender) {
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
             the line 'sentinel myid' from its configuration file, and start it again",
            self.id
        )
    }
}
