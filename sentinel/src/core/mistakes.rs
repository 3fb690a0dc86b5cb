//! Mistakes that the simulator must notice: each takes a rule out of the Sentinel. Only tests can plant one.

/// A deliberate mistake: one rule that the Sentinel leaves out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mistake {
    /// A vote is sent before it is on disk.
    VoteBeforeWrite,
    /// Votes of older epochs count.
    OldVotesCount,
    /// A promotion that went out and was not confirmed is tried with another replica in the same epoch.
    PromoteAgain,
    /// A Sentinel forgets which addresses it vouched for.
    ForgetVouches,
    /// A node is told to follow a master that may have forgotten its data.
    CorrectsForAnyMaster,
    /// In-sync rule 2: a leader goes by the record that it had before the votes.
    VoteWithoutRecord,
    /// In-sync rule 3: any majority of the known Sentinels will do.
    CountsByHearsay,
    /// In-sync rule 4: a node outside of the set may take over.
    PromotesOutsider,
    /// In-sync rule 5: the master is sent the record before a majority has it.
    TellsBeforeWrite,
    /// In-sync rule 9: a refused connection counts as proof that the old master has ended.
    TrustsRefusals,
    /// In-sync rule 14: Sentinels at a site that stands by get seats.
    SeatsStandby,
    /// In-sync rule 14: a node at a site that stands by may go on after a power cut.
    StandbyRecovers,
    /// In-sync rule 15: an automatic set ends because its replica is out of reach.
    EndsForAbsentReplica,
    /// In-sync rule 15: an automatic set goes on with the fullest copy while the node of a member is away.
    RecoversWithoutMember,
    /// In-sync rule 15: Sentinels with new files go on with the fullest copy while the node of a member is away.
    RefoundsWithoutMember,
    /// A master may drop a replica although most Sentinels reach only that replica.
    DropsUnasked,
    /// A sick master stays the master.
    KeepsSickMaster,
    /// After a power cut the Sentinels go on although a node of the in-sync set has not returned with its file.
    RecoversTooEarly,
    /// The fullest copy is taken to be the one with the highest offset, whatever its history.
    RanksByOffset,
    /// A first master is chosen although a listed node does not answer.
    FoundsWithoutAll,
    /// A first master is chosen although a listed node has data.
    FoundsOverData,
    /// One Sentinel that does not hear an agent moves the master.
    StrandsAlone,
    /// A stranded master stays if only a spare's host could hold the virtual IPs.
    OverlooksSpares,
    /// A host that the master has had to leave is trusted again as soon as any other.
    ForgetsDepartures,
}

/// The planted mistake, if any.
pub type Planted = redoubt_planted::Planted<Mistake>;
