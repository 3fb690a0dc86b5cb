//! Mistakes that the simulator must notice: each takes one rule away that the argument of `core` rests on.
//!
//! A simulator that finds nothing proves nothing until it is seen to find something. Outside of tests no mistake can
//! be planted, and the questions about them are constants.

/// A safety rule that is deliberately broken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mistake {
    /// A Sentinel's vote counts even if it named another host a moment before.
    NoAge,
    /// The time since a Sentinel named another host need not exceed the lease by the safety margin.
    NoMargin,
    /// The lease is counted from the Sentinels' answers instead of from the start of the round.
    LeaseFromAnswer,
    /// The age of the Sentinels' votes is checked only when taking the addresses, not when renewing the lease.
    NoAgeOnRenewal,
    /// The Sentinels are notified of a release before the address is removed, and the round of queries that was under
    /// way still counts.
    EarlyRelease,
}

/// The planted mistake, if any.
pub(super) type Planted = redoubt_planted::Planted<Mistake>;
