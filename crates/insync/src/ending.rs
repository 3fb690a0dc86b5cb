//! The acts of an operator that end an automatic set (rule 15).

use std::fmt;

/// The reason why an automatic set ends. `Display` writes it as a clause for the log and the history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// SENTINEL FAILOVER or CLUSTER FAILOVER has to promote a node outside of the set, or finds no majority.
    Failover,
    /// `CLUSTER FAILOVER TAKEOVER`, or `REPLICAOF NO ONE`.
    Takeover,
    /// CLUSTER SETSLOT.
    OpenSlot,
    /// An operator has stopped, removed, reset or forgotten voters, and the others are no majority.
    VotersLeft,
    /// A voter runs a program that keeps no automatic set.
    ForeignVoter,
    /// The master or all its replicas run such a program, or are configured so that they cannot join.
    ForeignNodes,
}

const WORDS: [(Ending, &str); 6] = [
    (Ending::Failover, "failover"),
    (Ending::Takeover, "takeover"),
    (Ending::OpenSlot, "open-slot"),
    (Ending::VotersLeft, "voters-left"),
    (Ending::ForeignVoter, "foreign-voter"),
    (Ending::ForeignNodes, "foreign-nodes"),
];

impl Ending {
    /// The reason as one word of an [`Order`](crate::Order).
    pub(crate) fn word(self) -> &'static str {
        WORDS[self as usize].1
    }

    pub(crate) fn parse(word: &str) -> Option<Ending> {
        WORDS.iter().find(|(_, known)| *known == word).map(|(ending, _)| *ending)
    }
}

impl fmt::Display for Ending {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Ending::Failover => "an operator has asked for a failover that the set cannot carry out",
            Ending::Takeover => "an operator has made a node the master without votes",
            Ending::OpenSlot => "an operator moves slots with CLUSTER SETSLOT",
            Ending::VotersLeft => "an operator has stopped or removed most of its voters",
            Ending::ForeignVoter => "one of its voters runs Redis, Valkey or an older Redoubt",
            Ending::ForeignNodes => {
                "its nodes include Redis, Valkey or an older Redoubt, or no replica may join by its directives"
            }
        })
    }
}
