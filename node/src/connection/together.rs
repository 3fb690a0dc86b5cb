//! Runs every ready connection first, then sends all replies, so that clients wake less often.
//!
//! Between writes that lie far apart a client's process falls asleep, and the kernel's code leaves the cache; the node pays for both.

use super::worker::others_ready;

/// With fewer other connections ready, going through the queue twice costs more than it spares.
const LEAST_OTHERS: usize = 3;

/// Called after a connection has executed. Returns whether it should let the others execute before it writes.
pub fn answers_later() -> bool {
    others_ready() >= LEAST_OTHERS
}
