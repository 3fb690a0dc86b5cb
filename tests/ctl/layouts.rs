//! The verdict on each host.
