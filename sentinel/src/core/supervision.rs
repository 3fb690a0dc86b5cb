//! Telling a node that it is supervised.
//!
//! A replica keeps its data from a master that forgot them only if somebody is there to promote it (`overtaken.rs`). So
//! each node gets one message on each connection, on a channel that the permissions of a Sentinel's user cover already.
//! Redis and Valkey take it for a message without subscribers.

use super::Core;
use super::info::Info;
use super::link::{LinkKey, Pending};
use super::model::Target;
use super::timers::Ms;
use super::value::Value;

/// The channel that tells a node that it is supervised; the message is our id.
const WATCH_CHANNEL: &str = "__sentinel__:watch";
/// The command name under which a refusal of the supervision message is recorded.
pub(super) const WATCH_COMMAND: &str = "PUBLISH __sentinel__:watch";

impl Core {
    /// Tells a node that has just sent its whole INFO that we watch it, unless it was told on this connection.
    pub(super) fn announce_supervision(&mut self, m: usize, target: &Target, info: &Info) {
        // A write pause blocks PUBLISH, and with it all later commands on the connection.
        let is_paused =
            info.insync.as_ref().is_some_and(|status| status.hands_over) || self.writes_are_paused(m, target);
        let key = self.instance(m, target).map(|instance| instance.link);
        let Some(link) = key.and_then(|key| self.links.get_mut(&key)) else { return };
        if !is_paused && !std::mem::replace(&mut link.knows_of_us, true) {
            let id = self.id.clone();
            self.send_to(m, target, &["PUBLISH", WATCH_CHANNEL, &id], Pending::Watch);
        }
    }

    /// Handles the answer to the supervision message. Only a redoubt-node needs it, so only its refusal is logged and
    /// leads to another attempt.
    pub(super) fn supervision_answered(&mut self, key: LinkKey, value: &Value, now: Ms) {
        if let Some(link) = self.links.get_mut(&key).filter(|link| link.seen.is_some()) {
            link.knows_of_us = value.error_text().is_none();
            self.note_answer(key, WATCH_COMMAND, value, now);
        }
    }
}
