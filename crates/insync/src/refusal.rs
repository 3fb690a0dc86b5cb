//! The errors with which a master refuses commands for the sake of its in-sync set.

/// The reason why in-sync mode refuses a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The master has not received its in-sync set yet; see [`Waiting`](crate::State::Waiting).
    Waiting,
    /// A replica for which replies wait has been silent for too long; see [`Stalled`](crate::State::Stalled).
    Stalled,
    /// As `Waiting`, in a cluster.
    ShardWaiting,
    /// As `Stalled`, in a cluster.
    ShardStalled,
    /// Replies wait for the master's own disk, which is sick.
    DiskStalled,
    /// The in-sync set has fewer replicas than `min-sync-replicas`.
    TooFewReplicas,
    /// The in-sync set has fewer zones than `min-sync-zones`.
    TooFewZones,
    /// A replica lags by more than `max-unacknowledged-ms`.
    TooFarAhead,
}

impl Refusal {
    /// The error reply for this refusal.
    pub fn text(self) -> &'static str {
        match self {
            Refusal::Waiting => {
                "MASTERDOWN This master waits for the Sentinels to tell it its in-sync set (target-sync-replicas). If that lasts, ask a Sentinel why: SENTINEL INSYNC <name>."
            }
            Refusal::Stalled => {
                "MASTERDOWN This master reaches neither its in-sync set nor a majority of the Sentinels, and may have been replaced. Ask the Sentinels for the master."
            }
            Refusal::ShardWaiting => {
                "MASTERDOWN This master waits for the record of its in-sync set (target-sync-replicas). If that lasts, ask it why: CLUSTER INSYNC."
            }
            Refusal::ShardStalled => {
                "MASTERDOWN This master reaches neither its in-sync set nor a majority of its voters, and may have been replaced. Ask another node for the slot's owner."
            }
            Refusal::DiskStalled => {
                "MASTERDOWN This master has changes that its disk does not take, and may not rely on a replica (sync-when-alone). Repair its disk, or start a replica."
            }
            Refusal::TooFewReplicas => {
                "NOREPLICAS The in-sync set has fewer replicas than min-sync-replicas. Start a replica, or lower that directive."
            }
            Refusal::TooFewZones => {
                "NOREPLICAS The in-sync set has fewer zones than min-sync-zones. Start a replica with another availability-zone than this master's, or lower that directive."
            }
            Refusal::TooFarAhead => {
                "NOREPLICAS The in-sync set is behind by more than max-unacknowledged-ms. Try again."
            }
        }
    }
}
