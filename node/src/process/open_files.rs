//! Open files: each client takes one, and the node needs some of its own.
//!
//! A node that runs out of them can neither accept nor save, and then refuses writes. So the system's limit is raised
//! to what `maxclients` needs, as Redis does, and a client whose socket would take one of the last is refused as one
//! too many.

use redoubt_net::open_files::{limit, raise_to};
use redoubt_wire::{notice, warning};

/// The descriptors needed besides those of the clients: Redis's number, and those of the workers' readiness loops.
const OWN_FILES: u64 = 32 + 32;
/// The descriptors reserved for temporary use: saves, a master, replicas.
const KEPT: u64 = 16;

/// Raises the limit so that `maxclients` clients fit. Returns how many do: fewer where the system does not allow it.
pub fn make_room(maxclients: u32) -> u32 {
    let soft = limit();
    let wanted = u64::from(maxclients) + OWN_FILES;
    if soft >= wanted {
        return maxclients;
    }
    let best = raise_to(wanted);
    if best >= wanted {
        notice!("Increased maximum number of open files to {wanted} (it was originally set to {soft}).");
        return maxclients;
    }
    let possible = u32::try_from(best.saturating_sub(OWN_FILES)).unwrap_or(u32::MAX).clamp(1, maxclients);
    warning!(
        "You requested maxclients of {maxclients} requiring at least {wanted} max file descriptors. Current maximum open files is {best}. maxclients has been reduced to {possible} to compensate for low ulimit. If you need higher maxclients increase 'ulimit -n'."
    );
    possible
}

/// Whether the descriptor `fd` of a new client is one of those kept for the node. The system gives out the lowest that is free.
pub fn is_kept_for_node(fd: i32) -> bool {
    is_among_last(fd, limit())
}

fn is_among_last(fd: i32, limit: u64) -> bool {
    // With a very low limit, clients and the node get half each.
    u64::try_from(fd).is_ok_and(|fd| fd >= limit - KEPT.min(limit / 2))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_descriptors_are_the_nodes() {
        assert!(!is_among_last(1007, 1024));
        assert!(is_among_last(1008, 1024));
        assert!(!is_among_last(9, 20));
        assert!(is_among_last(10, 20));
    }
}
