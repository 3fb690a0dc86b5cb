//! Runs every ready connection first, then sends all replies, so that clients wake less often.
//!
//! Between writes that lie far apart a client's process falls asleep, and the kernel's code leaves the cache; the node pays for both.

use super::worker::others_ready;

/// The minimum number of other ready connections for which replies are deferred. With fewer, going through the queue
/// twice costs more than it saves.
const LEAST_OTHERS: usize = 3;

/// Called after a connection has executed. Returns whether it should let the others execute before it writes.
pub fn answers_later() -> bool {
    others_ready() >= LEAST_OTHERS
}
