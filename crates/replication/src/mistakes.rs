//! Mistakes that the simulators must notice: each breaks one rule of replication. Only tests can plant one.

/// A rule that is deliberately broken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mistake {
    /// Keys in the wrong database go unnoticed.
    ComparesOnlyTotals,
    /// The replica of a writable replica takes the keys that it has copied from there for a difference.
    ComparesBehindReplica,
    /// A replica with other counts asks for a snapshot by itself.
    CopiesForCounts,
    /// A replica with other counts loads a snapshot without setting its data aside.
    DropsOtherCounts,
    /// A replica copies any node that answers at its master's address.
    CopiesStranger,
    /// A replica copies a master that has restarted without its data.
    CopiesForgetful,
    /// A master that was replaced copies its successor, although that has restarted empty.
    CopiesEmptySuccessor,
    /// A replica gives up its hold for a Sentinel's order, which may be older than the hold.
    ObeysStaleOrder,
    /// A new master vouches for its writes while a power cut could still take it back into the former epoch.
    VouchesBeforeSync,
}

/// The planted mistake, if any.
pub(crate) type Planted = redoubt_planted::Planted<Mistake>;
