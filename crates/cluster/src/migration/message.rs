//! The messages between the two nodes of a migration, sent on the client port.
//!
//! A request is `CLUSTER HANDOVER <verb> <name> <id of the sender> <slots> <bytes sent>`. A sender with an
//! in-sync set adds `<its shard>/<the receiver's shard>`, and to BEGIN the word `STANDBY` if its shard has one. An answer is a
//! status of one word, or an error.

use std::sync::Arc;

use redoubt_wire::slot_set::SlotSet;

use super::Name;
use super::record::Shards;
use super::{parse_ranges, ranges_text};
use crate::id::NodeId;

const STANDBY: &str = "STANDBY";

/// The kind of a request between the two nodes of a migration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verb {
    /// Asks the source to send the slots.
    Export,
    /// Tells the target that the slots' keys follow on this connection.
    Begin,
    /// Asks the target to answer when its replicas have everything sent so far.
    Sync,
    /// Tells the target that all data are sent, and that it is to take the slots.
    Take,
    /// Tells the target that the source will send no more requests.
    Done,
    /// Tells either node that an operator has cancelled the migration.
    Cancel,
    /// Asks the target's shard whether it took the slots. If not, it must never take them.
    Outcome,
    /// Asks the source's shard whether its offer of the slots is still valid.
    Offer,
    /// Asks whether the target accepts functions and [`Verb::Save`]. Only release 0.5 asks.
    Hello,
    /// Tells the target that it has all keys, and asks whether they are on its disk yet.
    Save,
    /// Asks whether the target accepts loaded scripts, as only release 0.5 does.
    Scripts,
}

/// The verbs and their names, in the order of [`Verb`].
const VERBS: [(Verb, &str); 11] = [
    (Verb::Export, "EXPORT"),
    (Verb::Begin, "BEGIN"),
    (Verb::Sync, "SYNC"),
    (Verb::Take, "TAKE"),
    (Verb::Done, "DONE"),
    (Verb::Cancel, "CANCEL"),
    (Verb::Outcome, "OUTCOME"),
    (Verb::Offer, "OFFER"),
    (Verb::Hello, "HELLO"),
    (Verb::Save, "SAVE"),
    (Verb::Scripts, "SCRIPTS"),
];

/// A request from one node of a migration to the other.
#[derive(Clone, Debug)]
pub struct Request {
    /// The kind of request.
    pub verb: Verb,
    /// The name of the migration.
    pub name: Name,
    /// The sender's id.
    pub from: NodeId,
    /// The slots that the migration moves.
    pub slots: Arc<SlotSet>,
    /// The number of data bytes sent before this request.
    pub bytes_sent: u64,
    /// The two shards as the sender sees them, if they have in-sync sets.
    pub shards: Option<Shards>,
    /// With [`Verb::Begin`]: the source's shard has a standby. A target that has just joined may not know its nodes yet.
    pub has_standby: bool,
}

impl Request {
    /// The arguments after `CLUSTER HANDOVER`.
    pub fn words(&self) -> Vec<String> {
        let verb = VERBS[self.verb as usize].1;
        let words = [
            verb.into(),
            self.name.to_string(),
            self.from.to_string(),
            ranges_text(&self.slots),
            self.bytes_sent.to_string(),
        ];
        let optional =
            [self.shards.map(|shards| shards.to_string()), self.has_standby.then(|| STANDBY.into())];
        words.into_iter().chain(optional.into_iter().flatten()).collect()
    }

    /// Parses the arguments after `CLUSTER HANDOVER`.
    pub fn parse(words: &[&[u8]]) -> Option<Request> {
        let before_standby = words.strip_suffix(&[STANDBY.as_bytes()]);
        let [verb, name, from, slots, bytes_sent, shards @ ..] = before_standby.unwrap_or(words) else {
            return None;
        };
        let shards = match shards {
            [] => None,
            [word] => Some(Shards::parse(std::str::from_utf8(word).ok()?)?),
            _ => return None,
        };
        Some(Request {
            shards,
            has_standby: before_standby.is_some(),
            verb: VERBS.iter().find(|(_, word)| word.as_bytes() == *verb)?.0,
            name: Name::parse(name)?,
            from: NodeId::parse(from)?,
            bytes_sent: std::str::from_utf8(bytes_sent).ok()?.parse().ok()?,
            slots: Arc::new(parse_ranges(std::str::from_utf8(slots).ok()?)?),
        })
    }
}

/// The answer to a migration request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The request was carried out.
    Ok,
    /// The target's shard has the slots.
    Taken,
    /// The target's shard does not have the slots, and will not get them by this migration.
    NotTaken,
    /// The sender has not settled the migration yet. From the source this means that its offer is still valid; as an
    /// answer to SAVE, "ask again".
    Open,
    /// As `NotTaken`, because an operator has cancelled the migration.
    Cancelled,
    /// The node is not a Redoubt node, and does not know this protocol.
    Foreign,
    /// The request failed, for the given reason. This says nothing about who owns the slots.
    Refused(String),
}

impl Answer {
    /// The answer as it is sent: a status, or an error.
    pub fn line(&self) -> Result<&'static str, String> {
        match self {
            Answer::Ok => Ok("OK"),
            Answer::Taken => Ok("TAKEN"),
            Answer::NotTaken | Answer::Foreign => Ok("NOTTAKEN"),
            Answer::Open => Ok("OPEN"),
            Answer::Cancelled => Ok("CANCELLED"),
            Answer::Refused(why) => Err(format!("ERR {why}")),
        }
    }

    /// Parses an answer from a status or an error that came from `sender`.
    pub fn parse(line: Result<String, String>, sender: &str) -> Answer {
        let known = [Answer::Ok, Answer::Taken, Answer::NotTaken, Answer::Open, Answer::Cancelled];
        let refused =
            |text: &str| Answer::Refused(format!("{sender} refused: {}", text.trim_start_matches("ERR ")));
        match line {
            Ok(word) => {
                known.into_iter().find(|answer| answer.line() == Ok(&word)).unwrap_or_else(|| refused(&word))
            }
            Err(text) if text.to_ascii_lowercase().starts_with("err unknown subcommand") => Answer::Foreign,
            Err(text) if ["NOAUTH", "WRONGPASS", "NOPERM"].iter().any(|code| text.starts_with(code)) => {
                refused(&format!("{text} (set masteruser and masterauth to a user with +cluster|handover)"))
            }
            Err(text) => refused(&text),
        }
    }

    /// The message that explains why a migration cannot continue after this answer.
    pub(super) fn complaint(self) -> String {
        match self {
            Answer::Refused(why) => why,
            Answer::Foreign => {
                "The other node is no redoubt-node with atomic slot migration: move the slots key by key, \
                as `redoubtctl cluster reshard` and `redis-cli --cluster reshard` do"
                    .into()
            }
            _ => "The other node has given the migration up: its CLUSTER GETSLOTMIGRATIONS says why".into(),
        }
    }
}
