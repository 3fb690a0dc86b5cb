//! The orders that an elected Sentinel sends to a node: `SLAVEOF INSYNC <order>`, the order being one argument.
//!
//! With this form a Sentinel's user needs no new permission, and Redis refuses the order as an invalid port. A node
//! answers OK, or an error if it has another copy or knows of a newer epoch.

use std::fmt;

use crate::{CopyId, Ending, LONGEST_ACK_TIMEOUT_MS, Ms, Set, Settings};

/// An order from an elected Sentinel to a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Order {
    /// The epoch in which the Sentinel that sends the order was elected.
    pub epoch: u64,
    /// The copy that the order is addressed to.
    pub copy: CopyId,
    /// The step that the node is to take.
    pub step: Step,
}

/// The steps of a change to the in-sync record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Sent to a master that is about to be replaced, after CLIENT PAUSE: trust no old proof. During the pause its
    /// reads wait as well, and its stream does not advance. If it stays the master, each read costs a round trip until
    /// it is told its next record.
    Yield,
    /// Sent by any Sentinel to a master that serves, in the epoch of its record: for a few seconds, let every replica
    /// join the set, so that a spare can take over. They join by rule 7, so this order needs no election.
    Widen,
    /// Sent by any voter on another host to a master that serves, in the epoch of its record: the host of this replica is
    /// silent. If the replica lags too, the master wishes for a set without it before T is over (rule 8).
    SilentHost(CopyId),
    /// Be the master of a record with this set. A replica leaves its master and waits; a master that serves lets the set count.
    /// A leader must not ask again once it has begun to write the record: the node may have restarted and forgotten newer epochs.
    ///
    /// The number is the `lossless_since` that the `Tell` will have, in case that never comes.
    Ask(Set, Option<u64>),
    /// Tells the master that a majority of the Sentinels has this record on disk. Only a master that serves a set takes
    /// it without an `Ask` of the same epoch.
    Tell {
        /// The record's in-sync set.
        set: Set,
        /// The record's settings. Settings that are off end in-sync mode.
        settings: Settings,
        /// T, the timeout for a replica's acknowledgement; at least 1.
        ack_timeout_ms: Ms,
        /// The time for which a new master answers nothing, counted from when it last received data: twice the T of the
        /// previous record. The node waits for its last master's lease instead, if it has heard one. 0 if no other master
        /// can have a proof.
        hush_ms: Ms,
        /// The result of [`Record::lossless_since`](crate::record::Record::lossless_since) for the record before.
        lossless_since: Option<u64>,
    },
    /// The automatic set is over with this epoch (rule 15). A node takes that in any role.
    End(Ending),
}

impl Order {
    /// Parses an order. The order's set must contain the copy that it addresses.
    pub fn parse(text: &str) -> Option<Order> {
        let words: Vec<&str> = text.splitn(9, ' ').collect();
        let [epoch, copy, rest @ ..] = &words[..] else { return None };
        let (epoch, copy) = (epoch.parse().ok().filter(|epoch| *epoch > 0)?, CopyId::parse(copy)?);
        let set_of = |word| Set::parse(word).filter(|set| set.contains(copy));
        let since_of = |words: &[&str]| match words {
            [] => Some(None),
            [since] => since.parse().ok().filter(|since| (1..epoch).contains(since)).map(Some),
            _ => None,
        };
        let step = match *rest {
            ["yield"] => Step::Yield,
            ["widen"] => Step::Widen,
            ["end", why] => Step::End(Ending::parse(why)?),
            ["silent-host", replica] => Step::SilentHost(CopyId::parse(replica)?),
            ["ask", set, ref since @ ..] => Step::Ask(set_of(set)?, since_of(since)?),
            ["tell", set, settings, timeout, hush, ref since @ ..] => Step::Tell {
                set: set_of(set)?,
                settings: Settings::parse(settings)?,
                ack_timeout_ms: timeout
                    .parse()
                    .ok()
                    .filter(|ms| (1..=LONGEST_ACK_TIMEOUT_MS).contains(ms))?,
                hush_ms: hush.parse().ok().filter(|ms| *ms <= 2 * LONGEST_ACK_TIMEOUT_MS)?,
                lossless_since: since_of(since)?,
            },
            _ => return None,
        };
        Some(Order { epoch, copy, step })
    }
}

impl fmt::Display for Order {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} ", self.epoch, self.copy)?;
        match &self.step {
            Step::Yield => f.write_str("yield"),
            Step::Widen => f.write_str("widen"),
            Step::End(why) => write!(f, "end {}", why.word()),
            Step::SilentHost(replica) => write!(f, "silent-host {replica}"),
            Step::Ask(set, lossless_since) => {
                write!(f, "ask {set}")?;
                lossless_since.iter().try_for_each(|since| write!(f, " {since}"))
            }
            Step::Tell { set, settings, ack_timeout_ms, hush_ms, lossless_since } => {
                write!(f, "tell {set} {settings} {ack_timeout_ms} {hush_ms}")?;
                lossless_since.iter().try_for_each(|since| write!(f, " {since}"))
            }
        }
    }
}
