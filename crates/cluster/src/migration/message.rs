//! What the two nodes of a migration say to each other, on the port for clients.
//!
//! A request is `CLUSTER HANDOVER <verb> <name> <id of the sender> <slots> <bytes sent>`. An answer is a status of one word, or an error.

use std::sync::Arc;

use redoubt_wire::slot_set::SlotSet;

use super::Name;
use super::record::{parse_ranges, ranges_text};
use crate::id::NodeId;

/// The reply of every version to a verb that it does not know.
const SYNTAX_ERROR: &str = "ERR syntax error";

/// The kind of a request between the two nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verb {
    /// To the source: send me these slots.
    Export,
    /// To the target: the slots' keys follow on this connection.
    Begin,
    /// To the target: answer when your replicas have everything sent so far.
    Sync,
    /// To the target: all data are sent, take the slots.
    Take,
    /// To the target: I will ask nothing more.
    Done,
    /// To either: an operator has cancelled the migration.
    Cancel,
    /// To the target's shard: did you take the slots? If not, never take them.
    Outcome,
    /// To the source's shard: is your offer still valid?
    Offer,
    /// To the target: do you accept functions and [`Verb::Save`]? The first release knows neither, nor this verb.
    Hello,
    /// To the target: you have all keys; are they on your disk yet?
    Save,
}

/// The verbs and their names, in the order of [`Verb`].
const VERBS: [(Verb, &str); 10] = [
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
}

impl Request {
    /// The arguments after `CLUSTER HANDOVER`.
    pub fn words(&self) -> [String; 5] {
        let verb = VERBS[self.verb as usize].1;
        [
            verb.into(),
            self.name.to_string(),
            self.from.to_string(),
            ranges_text(&self.slots),
            self.bytes_sent.to_string(),
        ]
    }

    /// Parses the arguments after `CLUSTER HANDOVER`.
    pub fn parse(words: &[&[u8]]) -> Option<Request> {
        let [verb, name, from, slots, bytes_sent] = words else { return None };
        Some(Request {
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
    /// The sender has not settled the migration yet. From the source: its offer is still valid. To SAVE: ask again.
    Open,
    /// As `NotTaken`, because an operator has cancelled the migration.
    Cancelled,
    /// The node is not a Redoubt node, and does not know this protocol.
    Foreign,
    /// The node is an older version, which does not know the verb.
    UnknownVerb,
    /// The request failed, for this reason. That says nothing about the slots.
    Refused(String),
}

impl Answer {
    /// The status that is sent, or the error.
    pub fn line(&self) -> Result<&'static str, String> {
        match self {
            Answer::Ok => Ok("OK"),
            Answer::Taken => Ok("TAKEN"),
            Answer::NotTaken | Answer::Foreign => Ok("NOTTAKEN"),
            Answer::Open => Ok("OPEN"),
            Answer::Cancelled => Ok("CANCELLED"),
            Answer::UnknownVerb => Err(SYNTAX_ERROR.into()),
            Answer::Refused(why) => Err(format!("ERR {why}")),
        }
    }

    /// Reads a status or an error that came from `sender`.
    pub fn parse(line: Result<String, String>, sender: &str) -> Answer {
        let known = [Answer::Ok, Answer::Taken, Answer::NotTaken, Answer::Open, Answer::Cancelled];
        let refused =
            |text: &str| Answer::Refused(format!("{sender} refused: {}", text.trim_start_matches("ERR ")));
        match line {
            Ok(word) => {
                known.into_iter().find(|answer| answer.line() == Ok(&word)).unwrap_or_else(|| refused(&word))
            }
            Err(text) if text.to_ascii_lowercase().starts_with("err unknown subcommand") => Answer::Foreign,
            Err(text) if text == SYNTAX_ERROR => Answer::UnknownVerb,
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
                as `redoubt-node cluster reshard` and `redis-cli --cluster reshard` do"
                    .into()
            }
            _ => "The other node has given the migration up: its CLUSTER GETSLOTMIGRATIONS says why".into(),
        }
    }
}
