//! Mistakes that the simulator must notice: each breaks one rule of the in-sync set on a node. Only tests can plant one.

/// A rule left out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mistake {
    /// Rule 1: the node keeps its copy id when it drops its data.
    KeepsItsId,
    /// Rule 1: the disk's claim to the old id stays until the start is over.
    EndsClaimLate,
    /// Rule 5: an order for another copy is obeyed.
    ObeysForAnother,
    /// Rule 6: a joining replica counts only once the master is told the new set.
    NewcomerCountsLate,
    /// Rule 7: the master asks to add a replica that still lacks data.
    WishesTooEarly,
    /// Rule 8: a silent replica ceases to count before the master is told.
    LeavesUntold,
    /// Rule 9: replies need no proof.
    ReadsWithoutProof,
    /// Rule 9: a new master answers at once.
    AnswersAtOnce,
    /// Rule 10: a master that was started serves without being told.
    ServesUntold,
}

/// The planted mistake, if any.
pub(crate) type Planted = redoubt_planted::Planted<Mistake>;
