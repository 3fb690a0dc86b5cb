//! The Sentinels' side of the in-sync set: they remember which copies hold every acknowledged write.
//!
//! [`redoubt_insync`] has the rules and the argument. Every change of a master's *record* is a
//! [round](redoubt_insync::round) with an election, be it a failover or one replica more in the set:
//!
//! ```text
//! look    the nodes say something else than the record    plan.rs says what would fix that
//! consult SENTINEL INSYNC <name> CONSULT <report>         only if the master wants to drop a replica
//! vote    SENTINEL INSYNC <name> VOTE <report>            each answer brings the voter's record
//! read    INFO of the nodes                               the plan is made again, from these answers alone
//! yield   CLIENT PAUSE, SLAVEOF INSYNC "… yield"          only if a living master hands over
//! ask     SLAVEOF INSYNC "… ask …"                        unless the master serves the newest record
//! write   SENTINEL INSYNC <name> WRITE <report>           until a majority has it on disk
//! tell    SLAVEOF INSYNC "… tell …"                       then replicas, Sentinels and clients hear of it
//! ```
//!
//! A leader may die at any step. The nodes then differ from the record, so the next check finds work.
//!
//! The [`Leader`] takes these steps. The other files join it to the Sentinel: `drive` gives it its input and carries out its
//! actions, `peers` has the messages between Sentinels, `record` their report, and `nodes` what the nodes say. `follow` makes
//! addresses and replicas follow the record, `founding` watches listed nodes, `automatic` has the operator's commands that end an
//! automatic set, and `show` explains.
//!
//! These elections share the master's `leader-epoch` with the ordinary ones, so no epoch has two leaders. The current epoch and the
//! config epoch move only with the address: scripts and agents notice no change of the set.

mod automatic;
mod drive;
mod follow;
mod founding;
mod leader;
mod nodes;
mod peers;
mod record;
mod show;

pub(super) use automatic::Farewell;
pub use leader::Leader;
pub use nodes::Seen;
pub(super) use record::Located;
pub use record::{NO_PORT, Report};
pub use redoubt_insync::record::{Record, Seat};

use super::Core;
use super::timers::Ms;

impl Core {
    /// Whether only an in-sync record may appoint a master: we have a record in force, listed nodes await the first
    /// one, or a master serves under a record that we lack.
    pub(super) fn has_set(&self, m: usize) -> bool {
        let insync = &self.masters[m].insync;
        let is_ahead = |seen: &Seen| seen.is_master && seen.knows_set_after(insync.epoch());
        insync.in_force().is_some()
            || self.awaits_first_master(m)
            || (insync.is_concerned
                && self.node_links(m).any(|(_, link)| link.seen.as_ref().is_some_and(is_ahead)))
    }

    /// Whether a record is in force, and too few of the Sentinels that keep it are in reach to tell of a newer one.
    pub(super) fn lacks_majority(&self, m: usize, now: Ms) -> bool {
        let record = self.masters[m].insync.in_force();
        record.is_some_and(|record| !record.is_majority(&self.scene(m, now).seats_in_reach()))
    }
}
