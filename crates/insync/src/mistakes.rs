//! Mistakes that the simulator must notice: each breaks one rule of the in-sync set on a node. Only tests can plant one.

/// A rule of the in-sync set that is deliberately broken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mistake {
    /// Rule 1: the node keeps its copy id when it drops its data.
    KeepsItsId,
    /// Rule 1: the disk's claim to the old id stays until the start is over.
    EndsClaimLate,
    /// Rule 1: the mark of a killed process still counts after a power cut.
    TrustsMarkOfEarlierBoot,
    /// Rule 1: a node whose file is damaged stays the same copy.
    TrustsDamagedFile,
    /// Rule 1: a restarted node continues a file whose sync has failed.
    ForgetsFailedSync,
    /// Rule 1: a master that is alone replies before its file is synced.
    RepliesBeforeSync,
    /// Rule 1: a master that is alone stops waiting for a disk that is sick.
    GivesUpOnSickDisk,
    /// Rule 1: the claim is written before the file has what was acknowledged earlier.
    ClaimsBeforeSync,
    /// Rule 1: replies stop waiting for syncs while the claim may still be on disk.
    OutrunsItsClaim,
    /// Rule 1: a master ends its claim when it withdraws its wish to be alone, which a leader may have taken up.
    ForgetsItsWish,
    /// Rule 4: a node whose host has rebooted passes for one that was merely killed.
    OverlooksReboot,
    /// Rule 5: the node obeys an order that is addressed to another copy.
    ObeysForAnother,
    /// Rule 6: replies wait for a joining replica only once the master has received the new set.
    NewcomerCountsLate,
    /// Rule 6: a plain read does not wait for the changes of its own keys.
    ReadsUnacknowledged,
    /// Rule 7: the master asks to add a replica that still lacks data.
    WishesTooEarly,
    /// Rule 8: replies stop waiting for a silent replica before the master has received a set without it.
    LeavesUntold,
    /// Rule 8: a replica whose link has closed gets as much time as one that is silent.
    WaitsForDeadReplica,
    /// Rule 8: a master gives up its last replica before its own disk has everything.
    GoesAloneUnsynced,
    /// Rule 8: a master gives up its last replica although it is shutting down.
    ShutsDownAlone,
    /// Rule 8: a sick replica stays in the set beside a healthy spare.
    KeepsSickReplica,
    /// Rule 8: a spare in another zone is no better than a replica in the master's.
    IgnoresZones,
    /// Rule 8: the last replica in another zone gives way to a prompter one in the master's.
    PrefersPromptnessToZones,
    /// Rule 9: replies are sent without a recent acknowledgement as proof.
    ReadsWithoutProof,
    /// Rule 9: a new master answers at once, without its initial wait.
    AnswersAtOnce,
    /// Rule 9: a new master takes the short lease for granted behind a master that has named none.
    AssumesShortLease,
    /// Rule 9: a master names a short lease while it still waits out its predecessor.
    HidesItsWait,
    /// Rule 10: a master that has just started serves before it has received its in-sync set.
    ServesUntold,
    /// Rule 11: a master says that nothing was lost, although its leader has not said so.
    OverlooksLoss,
    /// Rule 12: a master vouches for writes that it has itself, but that its set has not acknowledged.
    VouchesForItself,
    /// Rule 12: a former master compares offsets with its successor's, although their histories have parted before.
    OverlooksFork,
    /// Rule 13: a master takes writes although its set has too few zones.
    WritesInOneZone,
    /// Rule 13: the replies that wait are sent when the last replica in another zone has left the set.
    RepliesInOneZone,
    /// Rule 14: a replica at a site that stands by may join the set.
    AdmitsStandby,
    /// Rule 14: a master outside of the serving site makes no room in its set for a successor there.
    StaysAtFormerSite,
    /// Rule 15: a restarted member of an automatic set starts like a node without a set.
    ForgetsAutomaticSet,
    /// Rule 15: a member of an automatic set leaves it for any master that it would have to refuse.
    LeavesForAnyMaster,
    /// A node that moves to another shard keeps the terms and the copy id that it had in the old one.
    KeepsOldShard,
}

/// The planted mistake, if any.
pub(crate) type Planted = redoubt_planted::Planted<Mistake>;
