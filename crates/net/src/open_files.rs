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
        // Going beyond the hard limit takes a privilege.
        let _ = setrlimit(Resource::RLIMIT_NOFILE, wanted, hard.max(wanted))
            .or_else(|_| setrlimit(Resource::RLIMIT_NOFILE, hard, hard));
    }
    limit()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_goes_up_as_far_as_it_can_and_never_down() {
        let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
        assert_eq!(raise_to(1), soft);
        assert_eq!(raise_to(1 << 40), hard);
    }
}
