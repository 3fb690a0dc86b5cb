//! Mistakes that the simulator must notice: each breaks one rule of the comparison of counts. Only tests can plant one.

/// A rule that is deliberately broken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mistake {
    /// Keys in the wrong database go unnoticed.
    ComparesOnlyTotals,
    /// The replica of a writable replica takes the keys that it has copied from there for a difference.
    ComparesBehindReplica,
    /// A replica with other counts asks for a snapshot by itself.
    CopiesForCounts,
    /// A replica with other counts loads a snapshot without setting its data aside.
    DropsOtherCounts,
}

/// The planted mistake, if any.
pub(crate) type Planted = redoubt_planted::Planted<Mistake>;
