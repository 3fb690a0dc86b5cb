//! The system's limit of open files. Each connection takes one, and the usual limit of 1024 is far below `maxclients`.

use nix::sys::resource::{Resource, getrlimit, setrlimit};

/// The current limit of open files.
pub fn limit() -> u64 {
    getrlimit(Resource::RLIMIT_NOFILE).map_or(u64::MAX, |(soft, _)| soft)
}

/// Raises the limit to `wanted`, or as far as the system allows. Returns the limit that is in force then.
pub fn raise_to(wanted: u64) -> u64 {
    if let Ok((soft, hard)) = getrlimit(Resource::RLIMIT_NOFILE)
        && soft < wanted
    {
        // Raising the limit beyond the hard limit needs a privilege; without it, settle for the hard limit.
        let _ = setrlimit(Resource::RLIMIT_NOFILE, wanted, hard.max(wanted))
            .or_else(|_| setrlimit(Resource::RLIMIT_NOFILE, hard, hard));
    }
    limit()
}

/// Whether a new connection's descriptor `fd` is one of those that a program keeps for its files and its own links. The system gives
/// out the lowest that is free.
pub fn is_among_last(fd: i32) -> bool {
    is_among_last_of(fd, limit())
}

fn is_among_last_of(fd: i32, limit: u64) -> bool {
    const KEPT: u64 = 16;
    // With a very low limit, clients and the program get half each.
    u64::try_from(fd).is_ok_and(|fd| fd >= limit - KEPT.min(limit / 2))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_descriptors_are_the_programs() {
        assert!(!is_among_last_of(1007, 1024));
        assert!(is_among_last_of(1008, 1024));
        assert!(!is_among_last_of(9, 20));
        assert!(is_among_last_of(10, 20));
    }

    #[test]
    fn the_limit_goes_up_as_far_as_it_can_and_never_down() {
        let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
        assert_eq!(raise_to(1), soft);
        assert_eq!(raise_to(1 << 40), hard);
    }
}
