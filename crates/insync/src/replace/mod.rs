//! Whether a replica's data may be replaced by its master's. The node and the simulators all ask [`decide`].
//!
//! The replica decides, since the data at stake are its own. The first row that fits counts:
//!
//! | the master | what the replica has beyond the last point that they share | verdict |
//! |---|---|---|
//! | is another node than the cluster has named | anything | `Refuse` |
//! | forgot, or has taken the master's address; no in-sync set | writes, and it could take over | `Refuse` |
//! | waits to be told its in-sync set | anything | `Refuse` |
//! | has the stream from that point on | nothing | `Continue` |
//! | has the stream from that point on; with a set | a tail of which no client was told | `GoBack` |
//! | any other | nothing of which a client was told | `Copy` |
//! | any other | anything else, or other numbers of keys | `Copy`, and `keep` the data aside |
//!
//! "No client was told" holds up to the master's epoch. The proof in `lib.rs` says who keeps a write that a later master has told of.
//!
//! Before this the replica has checked the master's terms ([`Member::greeted`](crate::Member::greeted)), which is how an
//! in-sync set refuses a master that may lack acknowledged writes.

use crate::Lossless;

/// A replica's data, and its relation to its master.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Own {
    pub overlap: Overlap,
    pub fidelity: Fidelity,
    /// The epoch of the last record in the data; `None` without an in-sync set.
    pub data_epoch: Option<u64>,
    /// The node can restore the data that it had at the fork, as far as it knows.
    pub can_go_back: bool,
    pub bond: Bond,
}

/// How a replica's history lies to its master's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Overlap {
    /// The master has all of the replica's stream.
    Contained,
    /// The master's history has left the replica's at a fork. The replica's *tail* beyond it may have only heartbeats.
    Forked { has_writes: bool },
    /// The master is behind in the replica's own history.
    Ahead { has_writes: bool },
    /// The two know of no point that they share.
    Unrelated,
}

/// Whether a replica's data are what its history says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fidelity {
    Exact,
    /// The node has changed or dropped data by itself.
    Changed,
    /// Its numbers of keys differ from its master's, and either may be right.
    Disputed,
}

/// A replica's part in an election that would replace its master.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bond {
    /// The replica has no data, may not be promoted, has no supervisor, or has its data from another master.
    Loose,
    /// The replica has followed this master, and could take over.
    Heir,
    /// This master has replaced the node or its master, and the node could take over. Its last writes may rightly be missing there.
    Predecessor,
    /// The replica holds back against this master already.
    HoldsBack,
}

/// A replica's knowledge of its master, mostly from that node's introduction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Master {
    pub tenure: Tenure,
    /// The master has the stream from the last point that it shares with the replica.
    pub has_stream: bool,
    /// The records whose acknowledged writes the master has.
    pub lossless: Option<Lossless>,
    /// The master waits to be told its in-sync set.
    pub is_waiting: bool,
}

/// How the node at the master's address came to be there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Tenure {
    /// The master has fed this replica in the same run, was promoted or confirmed, or has served for long.
    #[default]
    Settled,
    /// The node is a master only because it was started as one.
    Restarted {
        /// The node started without any data.
        was_empty: bool,
        /// The replica has followed it up to the restart, and so cannot have missed a later history.
        was_seen: bool,
    },
    /// The node has an unrelated history, and had its role while another still fed this replica.
    Intruder,
    /// The node's id is not the one that the cluster has named.
    Stranger,
}

/// The decision about a replica's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The data stay, and the stream goes on from their end.
    Continue,
    /// The replica drops its tail, and continues from the fork as a new copy.
    GoBack,
    /// The master's snapshot replaces the data. With `keep` they are set aside, since they may be the last copy.
    Copy { keep: bool },
    /// The replica keeps its data, and asks again later.
    Refuse(Objection),
}

/// The reason why a replica takes nothing from its master.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Objection {
    Stranger,
    /// The master lacks the replica's writes, so a supervisor should promote the replica.
    Forgot,
    /// The master cannot say yet which records have lost nothing. The replica needs that now for its tail, or later as a master.
    Waiting,
}

/// Decides what becomes of a replica's data, by the table at the top of this file.
pub fn decide(own: &Own, master: &Master) -> Verdict {
    let is_exact = own.fidelity == Fidelity::Exact;
    let has_tail = is_exact && own.data_epoch.is_some() && matches!(own.overlap, Overlap::Forked { .. });
    let loses_nothing = !own.overlap.has_writes() || (has_tail && is_unacknowledged(own, master));
    if master.tenure == Tenure::Stranger {
        Verdict::Refuse(Objection::Stranger)
    } else if own.overlap.has_writes() && awaits_failover(own, master.tenure) {
        Verdict::Refuse(Objection::Forgot)
    } else if master.is_waiting {
        Verdict::Refuse(Objection::Waiting)
    } else if master.has_stream && is_exact && own.overlap == Overlap::Contained {
        Verdict::Continue
    } else if master.has_stream && has_tail && loses_nothing && own.can_go_back {
        Verdict::GoBack
    } else {
        Verdict::Copy { keep: !loses_nothing || own.fidelity == Fidelity::Disputed }
    }
}

/// Whether a replica whose master lacks its writes waits to be promoted.
fn awaits_failover(own: &Own, tenure: Tenure) -> bool {
    match (own.bond, tenure) {
        (Bond::Loose, _) | (_, Tenure::Settled | Tenure::Stranger) => false,
        (Bond::HoldsBack, _) => true,
        // The record of an in-sync set says who has all writes, and never times out.
        _ if own.data_epoch.is_some() => false,
        (Bond::Heir, Tenure::Intruder) => true,
        // A history that is unknown here may also be a later one, so it counts against the master only with evidence.
        (Bond::Heir, Tenure::Restarted { was_empty, was_seen }) => {
            was_empty || was_seen || own.overlap != Overlap::Unrelated
        }
        (Bond::Predecessor, tenure) => matches!(tenure, Tenure::Restarted { was_empty: true, .. }),
    }
}

/// Whether the master has every write that was acknowledged since the epoch of the replica's data (rule 11).
fn is_unacknowledged(own: &Own, master: &Master) -> bool {
    let (Some(epoch), Some(lossless)) = (own.data_epoch, master.lossless) else { return false };
    // In the epoch that it is still in, a master that is itself a replica may merely be behind.
    lossless.covers(epoch) && epoch < lossless.until
}

impl Overlap {
    /// The overlap of a stream of length `end`, whose last write ends at `changed_at`, with one that has the same first
    /// `shared` items.
    pub fn of_streams(shared: u64, changed_at: u64, end: u64) -> Overlap {
        match shared {
            0 => Overlap::Unrelated,
            _ if shared == end => Overlap::Contained,
            _ => Overlap::Forked { has_writes: changed_at > shared },
        }
    }

    /// Whether the replica may have writes that the master lacks.
    pub fn has_writes(self) -> bool {
        match self {
            Overlap::Contained => false,
            Overlap::Forked { has_writes } | Overlap::Ahead { has_writes } => has_writes,
            Overlap::Unrelated => true,
        }
    }
}

impl Own {
    /// A replica with exact data, no in-sync set and no part in elections, which cannot go back.
    pub fn with(overlap: Overlap) -> Own {
        Own { overlap, fidelity: Fidelity::Exact, data_epoch: None, can_go_back: false, bond: Bond::Loose }
    }
}

#[cfg(test)]
mod tests;
