//! A Sentinel that is cut off names no master, unless that master serves.
//!
//! Without a majority of the Sentinels in reach, it would not hear that they have replaced the master. Libraries believe the
//! first Sentinel that answers, so they would return to the former master for as long as the partition lasts.
//!
//! A master that serves its in-sync set cannot have been replaced, and stays named however many Sentinels are down. So does any
//! master without a set, which takes writes as long as it runs.

use redoubt_insync::State;

use super::Core;
use super::model::Target;
use super::timers::Ms;

impl Core {
    /// Whether clients have to ask another Sentinel for this master.
    pub(super) fn withholds_master(&self, m: usize, now: Ms) -> bool {
        let seen = self.link_of(m, &Target::Master).and_then(|link| link.seen.as_ref());
        let refuses_keys = seen.is_some_and(|seen| !matches!(seen.status.state, State::Serving | State::Off));
        (refuses_keys || self.masters[m].me.s_down()) && self.lacks_majority(m, now)
    }

    /// Whether a client library that introduces itself by this name has to be disconnected.
    ///
    /// These libraries try the next Sentinel only if they cannot connect, whatever the answer to their question is. They have not
    /// named their master yet, so a Sentinel that can still name any master keeps them.
    pub fn turns_library_away(&self, name: &[u8], now: Ms) -> bool {
        let stays_with_the_first = name.starts_with(b"Lettuce") || name.starts_with(b"node-redis");
        stays_with_the_first
            && !self.masters.is_empty()
            && (0..self.masters.len()).all(|m| self.withholds_master(m, now))
    }
}
