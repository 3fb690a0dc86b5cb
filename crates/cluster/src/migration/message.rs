//! What the two nodes of a migration say to each other, on the port for clients.
//!
//! A request is `CLUSTER HANDOVER <verb> <name> <id of the sender> <slots> <bytes sent>`. An answer is a status of one word, or an error.

use std::sync::Arc;

use redoubt_wire::slot_set::SlotSet;

use super::Name;
use super::record::{parse_ranges, ranges_text};
use crate::id::NodeId;

/// What every version replies to a verb that it does not know.
const SYNTAX_ERROR: &str = "ERR syntax error";

/// What is asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verb {
    /// To the source: send me these slots.
    Export,
    /// To the target: the slots' keys follow on this connection.
    Begin,
    /// To the target: answer when your replicas have what came so far.
    Sync,
    /// To the target: that was all, take the slots.
    Take,
    /// To the target: I will ask nothing more.
    Done,
    /// To either: an operator has cancelled the migration.
    Cancel,
    /// To the target's shard: did you take the slots? If not, never do.
    Outcome,
    /// To the source's shard: does your offer stand?
    Offer,
    /// To the target: do you take functions and [`Verb::Save`]? The first release knows neither, nor this verb.
    Hello,
    /// To the target: you have all keys; are they on your disk yet?
    Save,
}

/// In the order of [`Verb`].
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

/// A request.
#[derive(Clone, Debug)]
pub struct Request {
    /// What is asked.
    pub verb: Verb,
    /// About which migration.
    pub name: Name,
    /// Who asks.
    pub from: NodeId,
    /// What the migration moves.
    pub slots: Arc<SlotSet>,
    /// The bytes of data that were sent before it.
    pub bytes_sent: u64,
}

impl Request {
    /// The words behind `CLUSTER HANDOVER`.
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

    /// Reads those words.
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

/// An answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// Done as asked.
    Ok,
    /// The target's shard has the slots.
    Taken,
    /// It has not, and will not get them by this migration.
    NotTaken,
    /// The sender has not settled the migration yet. From the source: its offer stands. To SAVE: ask again.
    Open,
    /// As `NotTaken`, because an operator has cancelled the migration.
    Cancelled,
    /// The node is another program, which knows nothing of all this.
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

    /// Why a migration cannot go on after this answer.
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
