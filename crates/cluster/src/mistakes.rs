//! Mistakes that the simulator must notice: each takes away a rule that keeps a cluster right.
//!
//! A simulator that finds nothing proves nothing until it is seen to find something. Outside of tests no mistake can be
//! planted, and the checks for them are constants.

use redoubt_insync::round;

/// A rule that is deliberately broken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mistake {
    /// A vote is sent before it is on disk.
    VoteBeforeDisk,
    /// A master votes for every candidate that asks in an epoch.
    VoteTwice,
    /// A replica takes over with one vote less than a majority.
    NoMajority,
    /// A vote counts for whichever election is under way when it arrives.
    LateVotes,
    /// Masters with the same epoch do not resolve the collision.
    NoCollisions,
    /// A node that claims slots under an old epoch gets them.
    OldClaims,
    /// A node announces its claim before it is on disk.
    ClaimBeforeDisk,
    /// No node gossips about a node without an address, so that node is never marked as failed.
    NoAddressNoFailure,
    /// A master that loads keys of another shard's slot imports that slot.
    ImportStrayKeys,
    /// An open slot's marks stay with the two nodes that opened it, and do not pass to their successors.
    OpenSlotsStay,
    /// A node that is shutting down stands for election.
    StandsInShutdown,
    /// The source of a migration serves again when the handover's connection breaks.
    Guess,
    /// The target of a migration takes the slots after it has answered that it did not take them.
    LateTake,
    /// The target takes the slots without waiting for its replicas.
    TakeAlone,
    /// The source offers the slots without waiting for its replicas.
    OfferAlone,
    /// The target gives the slots back to a newer claim of the source.
    NoDefence,
    /// A migration leaves keys on the node that does not own their slots.
    KeysLeftBehind,
    /// In-sync rule 2: a seat confirms a record although it has promised a later epoch.
    ConfirmsOlderRecord,
    /// In-sync rule 2: a seat answers before its promise is on disk.
    GrantBeforeDisk,
    /// In-sync rule 3: a node learns a record only from its master, and not from the voters.
    VoteWithoutRecord,
    /// In-sync rule 3: a leader goes on with one seat less than a majority.
    NoMajorityOfSeats,
    /// In-sync rule 4: a replica outside of the set replaces a master that is gone.
    PromotesOutsider,
    /// In-sync rule 5: a master is told its record before a majority has it.
    TellsBeforeWrite,
    /// In-sync rule 10: a shard with a set holds usual elections as well.
    ElectsAsUsual,
    /// A claim on the bus changes the roles of a shard with a set, and deletes its keys.
    ClaimsBeatRecord,
    /// Slots of a shard with a set move key by key.
    MovesKeyByKey,
    /// Slots move between a shard with a set and one without.
    MigratesToPlain,
    /// In a shard with a set, CLUSTER FAILOVER TAKEOVER makes a master of any replica.
    TakesOverAlone,
    /// CLUSTER FAILOVER promotes a replica outside of the set.
    FailsOverToSpare,
    /// A seat whose node is forgotten no longer counts towards a majority.
    ForgetShrinksMajority,
    /// A member of a set migrates to an orphaned master.
    MemberMigrates,
    /// A set starts in a shard that has a Redis node.
    StartsBesideRedis,
    /// A sick master keeps its role.
    SickMasterStays,
    /// A sick replica ranks like a healthy one.
    ElectsSick,
    /// A master drops a healthy replica without asking whether its own port is blocked.
    DropsSuccessor,
    /// A master that can neither reach its replica nor drop it does not ask to be replaced.
    StrandedMasterStays,
    /// The seats are chosen without regard to zones.
    SeatsIgnoreZones,
    /// In-sync rule 14: nodes at a site that stands by get seats like any other.
    SeatsStandby,
    /// In-sync rule 14: a node at a site that stands by may go on after a power cut.
    StandbyRecovers,
    /// Migration rule 6: slots are handed over before the target's standby has their keys.
    OutrunsStandby,
    /// Migration rule 6: slots are handed over when one node of the target's standby has their keys.
    TrustsOneStandby,
    /// Migration rule 6: a standby that takes over goes on with its migrations, and deletes keys by their records.
    StandbyTrustsRecords,
    /// After a power cut a shard goes on as soon as one member's node is back.
    RecoversWithoutAll,
    /// After a power cut any node goes on with its copy, whatever the others hold.
    RecoversWithAnyCopy,
    /// A restarted master goes on, whatever the other members hold.
    TrustsRestartedMaster,
    /// In-sync rule 9: a master that restarts right after its appointment no longer waits for its predecessor's lease.
    OutlastsAtOnce,
    /// A node does not tell those which it has forgotten that their shard has gone on without them.
    IgnoresGivenUp,
    /// An automatic set ends because its replica is out of reach.
    EndsForAbsentReplica,
    /// An automatic set ends because its voters are out of reach.
    EndsForAbsentVoters,
    /// An automatic set goes on with the fullest copy while the node of a member is away.
    RecoversWithoutMember,
    /// The target of a migration writes no snapshot. The simulator's model of its driver makes this mistake.
    #[cfg(test)]
    NoSnapshot,
    /// The target of a migration reports a failed disk sync as a success. The simulator's model makes this mistake.
    #[cfg(test)]
    FailedSyncIgnored,
}

/// The planted mistake, if any.
pub(super) type Planted = redoubt_planted::Planted<Mistake>;

/// The planted mistake, if it is one of the voting round.
pub(super) fn planted_in_round(planted: Planted) -> round::Planted {
    if planted.is(Mistake::ConfirmsOlderRecord) {
        round::Planted::new(Some(round::Mistake::ConfirmsOlderRecord))
    } else if planted.is(Mistake::TellsBeforeWrite) {
        round::Planted::new(Some(round::Mistake::TellsBeforeWrite))
    } else {
        round::Planted::default()
    }
}
