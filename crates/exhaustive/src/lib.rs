//! An exhaustive check of the in-sync set's rules 2 to 7 in a small world.
//!
//! Random runs cannot show that no bad order of events exists. [`check`] visits every state that three voters and three nodes
//! can reach within some [`Bounds`], and looks for a lost write and for two masters that acknowledge. The decisions are the
//! product's own: those of [`redoubt_insync::round`], of the [planner](redoubt_insync::plan), and of the
//! [`Member`](redoubt_insync::Member). This crate only stands in for their drivers.
//!
//! | file | subject |
//! |---|---|
//! | `node.rs`, `shard.rs` | one node; the three nodes, their stream and their clients, and the promise |
//! | `voter.rs`, `council.rs` | one voter and its round; the three voters and their messages |
//! | `choice.rs` | what a leader may plan from the nodes that it reaches |
//! | `search.rs`, `table.rs` | the breadth-first search and its traces; numbers for states |
//!
//! # The world
//!
//! It begins with the record of epoch 1: the master `a`, its replica `b`, and the voters `x`, `y` and `z`. The node `c` is a spare.
//!
//! - Any voter may stand at any time, beside other leaders, and may stop after any step. It reaches any subset of the nodes.
//! - Requests, answers, orders and acknowledgements may be late or lost. An order or a record may arrive after its round.
//! - A voter may crash and lose what it has not saved, or lose its file and its seat. A leader may change the seats.
//! - A node may restart with its data or without. It may turn to any master at any time, even while it is one itself.
//! - A master may give a replica up, even one that works.
//!
//! # What it leaves out
//!
//! - Time stands still, and whatever a timeout allows may happen at any moment. So reads and their lease (rule 9) are left out,
//!   and a master that hands over does not yield first.
//! - Disks keep what was saved. Reboots, heirs, first records, accepted losses, zones and sites are left to the simulators.
//! - A leader reads its nodes at one moment. A replica takes all of its master's stream that it lacks, or nothing.
//! - Each mode has further reasons not to stand, vote or plan. They only take events away, so the world has none of them.
//!
//! # How it stays small
//!
//! The nodes see nothing of the voters but plans and orders. So a state of the search is one state of the nodes, together with
//! the *set* of all states that the voters can be in after the same plans and orders. This is the subset construction of
//! finite automata. It loses no behaviour, and spares the search the interleavings of votes with the stream.

mod choice;
mod council;
mod node;
mod search;
mod shard;
mod table;
#[cfg(test)]
mod tests;
mod voter;

use std::collections::BTreeMap;
use std::str::FromStr;

use redoubt_insync::{plan, round};
pub use search::check;

/// The number of nodes, and that of voters.
const THREE: usize = 3;

/// The most rounds, writes and faults of one run. Its text is `rounds=2,writes=1,node-faults=1,voter-faults=1,replicas=1`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// Candidacies, at most [`Bounds::MOST_ROUNDS`].
    pub rounds: u8,
    /// Writes of clients.
    pub writes: u8,
    /// Restarts of nodes, replicas that a master gives up, and delays on a replica's link: an acknowledgement that is late or
    /// lost, or a stream that lags behind the connection. A replica may always stay away for as long as it likes.
    pub node_faults: u8,
    /// Crashes of voters, with or without their files.
    pub voter_faults: u8,
    /// `target-sync-replicas`.
    pub replicas: u8,
}

/// A deliberate mistake in one of the parts under test.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mistake {
    Round(round::Mistake),
    Planner(plan::Mistake),
    Member(redoubt_insync::Mistake),
}

/// Something that a state may show. The first two break the promise. The others show that the world is not idle.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Sight {
    /// A master lacks a write that was acknowledged in its epoch or an earlier one.
    LostWrite,
    /// A master has acknowledged a write that it ran after another node was told a later record.
    TwoMasters,
    /// A node other than the first master serves.
    Failover,
    /// A master serves a set with a copy that the first set lacks.
    Newcomer,
    /// A node other than the first master has acknowledged a write.
    SuccessorAcknowledges,
    /// A master that was replaced has run a write, and holds the reply back.
    ReplacedMasterWaits,
    /// A majority has a record that changes the seats.
    SeatsChange,
}

/// The outcome of a search.
#[derive(Debug)]
pub struct Report {
    /// The states of the search, each with a set of the voters' states.
    pub states: usize,
    /// The sum of those sets' sizes. A state of the world counts once for each set that it is in.
    pub combinations: u64,
    /// The different states of the three nodes, and of the three voters.
    pub shards: usize,
    pub councils: usize,
    /// For each sight, the events of a run that leads to it. No run has fewer events at the nodes.
    pub traces: BTreeMap<Sight, Vec<String>>,
}

impl Bounds {
    /// The most rounds whose messages a state has room for.
    pub const MOST_ROUNDS: u8 = 4;
}

impl FromStr for Bounds {
    type Err = String;

    fn from_str(text: &str) -> Result<Bounds, String> {
        let mut items = text.split(',');
        let mut next = |name: &str, most: u8| {
            let number =
                items.next().and_then(|item| item.strip_prefix(name)?.strip_prefix('=')?.parse().ok());
            number
                .filter(|number| *number <= most)
                .ok_or(format!("'{text}' lacks {name}=N in its place, with N up to {most}"))
        };
        Ok(Bounds {
            rounds: next("rounds", Bounds::MOST_ROUNDS)?,
            writes: next("writes", 9)?,
            node_faults: next("node-faults", 9)?,
            voter_faults: next("voter-faults", 9)?,
            replicas: next("replicas", 2)?,
        })
    }
}

impl Sight {
    /// Whether the sight breaks the promise.
    pub fn is_breach(self) -> bool {
        matches!(self, Sight::LostWrite | Sight::TwoMasters)
    }
}
