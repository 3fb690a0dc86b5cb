//! The model of the driver's watches of hosts, and verdicts that are wrong.
//!
//! A host's kernel answers while the routes to it are open, also if its process is stopped or gone.

use rand::RngExt;
use redoubt_sentinel::core::Input;
use redoubt_sentinel::core::timers::Ms;

use super::net::{ConnKey, Host};
use super::node::Life;
use super::time::{MS, Us};
use super::world::{Event, World};

/// The time between two looks of a watch.
const PAUSE: Us = 50 * MS;

/// A watch of the host behind a connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct Watch {
    key: ConnKey,
    /// The time of the verdict, until that is given.
    verdict_at: Option<Us>,
}

impl World {
    /// Begins a watch that ends in a verdict after `left_ms`, unless one is under way.
    pub(super) fn watch_host(&mut self, key: ConnKey, left_ms: Ms) {
        if self.conns.get_mut(key).is_some_and(|conn| !std::mem::replace(&mut conn.is_watched, true)) {
            self.queue.push(self.now, Event::Watch(Watch { key, verdict_at: Some(self.now + left_ms * MS) }));
        }
    }

    /// Takes the next look of a watch.
    pub(super) fn look_at_host(&mut self, mut watch: Watch) {
        let Some(conn) = self.conns.get_mut(watch.key).filter(|conn| conn.client) else { return };
        let (s, id) = (conn.sentinel, conn.id);
        if self.sentinels[s].life == Life::Running {
            if self.routes.connects(s, conn.to) {
                conn.is_watched = false;
                if watch.verdict_at.is_none() {
                    self.input(s, Input::Host { conn: id, is_silent: false });
                }
                return;
            }
            if watch.verdict_at.take_if(|at| *at <= self.now).is_some() {
                self.input(s, Input::Host { conn: id, is_silent: true });
            }
        }
        self.queue.push(self.now + PAUSE, Event::Watch(watch));
    }

    /// Makes most Sentinels take a host for silent, although it answers.
    pub fn misjudge_host(&mut self, host: Host) {
        self.trace(|_| format!("the Sentinels take host {host} for silent"));
        for key in self.accepted[host].clone() {
            let Some((s, id)) =
                self.conns.get(key).filter(|conn| conn.client).map(|conn| (conn.sentinel, conn.id))
            else {
                continue;
            };
            if self.sentinels[s].life == Life::Running && self.rng.random_ratio(9, 10) {
                self.input(s, Input::Host { conn: id, is_silent: true });
            }
        }
    }
}
