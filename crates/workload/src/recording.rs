//! The file of a recording: one JSON object with counts, a sample of the requests, and the shape of the data.
//!
//! A file may come from a stranger. So [`Recording::read`] checks every index, size and name, and admits only commands
//! that the recorder itself would have kept for a replay.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::path::Path;

use redoubt_wire::input;
use redoubt_wire::slots::SLOT_COUNT;
use serde::{Deserialize, Serialize};

use crate::Lookup;
use crate::rules::is_replayable;

/// The number of the format that this version writes.
pub const FORMAT: u32 = 1;
/// The size that no recording exceeds, however long it ran.
pub const MOST_FILE_BYTES: u64 = 16 << 20;
/// The most bytes of arguments in one request of the sample.
pub(crate) const MOST_REQUEST_BYTES: u64 = 32 << 20;
/// The longest name of a key that the sample has. The stand-in for a longer name or field is cut to this.
pub const MOST_NAME_BYTES: u32 = 1024;
const MOST_VALUE_BYTES: u32 = 512 << 20;
/// A generous guess at the memory of a key, and of an element, apart from their bytes.
const KEY_OVERHEAD_BYTES: u64 = 64;
const ELEMENT_OVERHEAD_BYTES: u64 = 24;

/// A recorded workload. A *request* is a command, a whole transaction, or a script with the commands that it calls.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Recording {
    pub format: u32,
    /// The server's program and version, such as `Redis 8.8.0`.
    pub source: String,
    pub seconds: f64,
    /// The share of the server's commands that was watched. All counts below are of that share.
    pub watched_percent: f64,
    /// The requests that the server got in a second, watched or not.
    pub per_second: f64,
    pub requests: u64,
    pub transactions: u64,
    pub scripts: u64,
    /// How often clients sent each command, also within transactions.
    pub commands: BTreeMap<String, u64>,
    /// The requests for each slot, by their first key.
    pub slots: BTreeMap<u16, u64>,
    pub obstacles: Vec<Obstacle>,
    /// The commands that can have several keys, and that ran only while nobody watched, with the server's count of them.
    pub unseen: BTreeMap<String, u64>,
    /// The number of requests from which the sample was drawn.
    pub replayable: u64,
    /// Requests that were drawn at random, in their order.
    pub sample: Vec<Request>,
    /// The keys of the sample, which [`Word::Key`] numbers.
    pub keys: Vec<Shape>,
    pub data: Data,
}

/// Requests of one sort that a cluster refuses.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Obstacle {
    pub cause: Cause,
    /// The command, `MULTI` for a transaction, or a database as in `db2`.
    pub name: String,
    pub requests: u64,
}

/// The reason why a request is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Cause {
    /// The keys of a command, of a transaction or of a script lie in several slots.
    CrossesSlots,
    /// A script uses keys outside of the slot of those that it declares, or declares none.
    UndeclaredKeys,
    /// SORT has a pattern, which may name keys of any slot.
    Pattern,
    /// The request uses another database than 0.
    Database,
    /// Redoubt lacks the command, in either mode.
    UnknownCommand,
}

/// One request of the sample.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Request {
    /// The calls are replayed between MULTI and EXEC. So is a blocking command, which then does not wait.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub transaction: bool,
    pub calls: Vec<Call>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Call {
    Command(Vec<Word>),
    /// A script or a function: the keys that it declared, and the commands that it called. Its code is not kept.
    Script {
        keys: Vec<u32>,
        commands: Vec<Vec<Word>>,
    },
}

/// An argument without its content.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Word {
    /// The index of a key in [`Recording::keys`].
    Key(u32),
    /// A field or a member of this many bytes.
    Name(u32),
    /// Any other text of this many bytes.
    Bytes(u32),
    /// A keyword of the command, a rounded count or time, or a constant that stands in for a number.
    #[serde(untagged)]
    Literal(String),
}

/// The data that the source held.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Data {
    pub keys: u64,
    /// The `used_memory_dataset` of all masters.
    pub memory_bytes: u64,
    /// Keys that were drawn at random.
    pub shapes: Vec<Shape>,
}

/// A key without its name and its content.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Shape {
    pub slot: u16,
    pub key_bytes: u32,
    #[serde(flatten)]
    pub content: Content,
}

/// The type and the size of a key's value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Content {
    pub kind: Kind,
    pub elements: u32,
    /// The typical size of a field or a member.
    pub name_bytes: u32,
    /// The size of a string, or the typical size of a field's value, a list's element or a stream's entry.
    pub value_bytes: u32,
    pub expires: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// The key did not exist in the end, or has a type for which there is no stand-in.
    #[default]
    None,
    String,
    List,
    Set,
    Zset,
    Hash,
    Stream,
}

impl Shape {
    /// About the memory that the key takes.
    pub fn memory_bytes(&self) -> u64 {
        let Content { elements, name_bytes, value_bytes, .. } = self.content;
        let element = u64::from(name_bytes) + u64::from(value_bytes) + ELEMENT_OVERHEAD_BYTES;
        element.saturating_mul(elements.into()).saturating_add(KEY_OVERHEAD_BYTES + u64::from(self.key_bytes))
    }

    fn is_valid(&self) -> bool {
        self.slot < SLOT_COUNT
            && self.key_bytes.max(self.content.name_bytes) <= MOST_NAME_BYTES
            && self.content.value_bytes <= MOST_VALUE_BYTES
    }
}

impl Request {
    /// The request's commands, with those that its scripts call.
    pub fn commands(&self) -> impl Iterator<Item = &Vec<Word>> {
        self.calls.iter().flat_map(|call| match call {
            Call::Command(words) => std::slice::from_ref(words),
            Call::Script { commands, .. } => commands,
        })
    }

    /// The indices of the request's keys. The first is the one by which a client chooses the node.
    pub fn keys(&self) -> Vec<u32> {
        let mut all = Vec::new();
        for call in &self.calls {
            match call {
                Call::Command(words) => all.extend(words.iter().filter_map(Word::key)),
                Call::Script { keys, commands } => {
                    all.extend(keys);
                    all.extend(commands.iter().flatten().filter_map(Word::key));
                }
            }
        }
        all
    }

    /// The bytes of the request's values, fields and members.
    pub(crate) fn bytes(&self) -> u64 {
        let size = |word: &Word| match word {
            Word::Name(bytes) | Word::Bytes(bytes) => u64::from(*bytes),
            Word::Key(_) | Word::Literal(_) => 0,
        };
        self.commands().flatten().map(size).sum()
    }
}

impl Word {
    pub(crate) fn key(&self) -> Option<u32> {
        if let Word::Key(index) = self { Some(*index) } else { None }
    }
}

impl Recording {
    /// Reads and checks a file. The error names the file, and says what to do.
    pub fn read(path: &Path, lookup: Lookup) -> Result<Recording, String> {
        let mut bytes = Vec::new();
        let read =
            File::open(path).and_then(|file| file.take(2 * MOST_FILE_BYTES + 1).read_to_end(&mut bytes));
        read.map_err(|error| format!("cannot read {}: {error}", path.display()))?;
        Recording::parse(&bytes, lookup)
            .map_err(|why| format!("{}: {why}. `redoubtctl record` writes a recording", path.display()))
    }

    /// Reads and checks the bytes of a file.
    pub fn parse(bytes: &[u8], lookup: Lookup) -> Result<Recording, String> {
        #[derive(Deserialize)]
        struct Head {
            format: u32,
        }
        // UTF-16 doubles a file's size.
        if bytes.len() as u64 > 2 * MOST_FILE_BYTES {
            return Err("it is too large for a recording".into());
        }
        let text = input::decoded(bytes);
        let Head { format } =
            serde_json::from_slice(&text).map_err(|error| format!("it is no recording ({error})"))?;
        if format != FORMAT {
            return Err(format!("it has format {format}, and this version reads only format {FORMAT}"));
        }
        let recording: Recording =
            serde_json::from_slice(&text).map_err(|error| format!("it is damaged ({error})"))?;
        recording.check(lookup).map_err(|what| format!("it is damaged ({what})"))?;
        Ok(recording)
    }

    fn check(&self, lookup: Lookup) -> Result<(), String> {
        let mut names =
            self.obstacles.iter().map(|it| &it.name).chain(self.unseen.keys()).chain([&self.source]);
        if !names.all(|name| is_plain_name(name)) {
            return Err("`source`, `obstacles` or `unseen` has a name with unusual characters".into());
        }
        let mut counts = self.slots.values().chain(self.obstacles.iter().map(|it| &it.requests));
        if self.replayable > self.requests || counts.any(|count| *count > self.requests) {
            return Err("a count is above `requests`".into());
        }
        if self.requests == 0 || !(0.0..=1e9).contains(&self.per_second) {
            return Err("`requests` or `per_second` is out of range".into());
        }
        if self.slots.keys().any(|slot| *slot >= SLOT_COUNT)
            || !self.keys.iter().chain(&self.data.shapes).all(Shape::is_valid)
        {
            return Err("a slot or the size of a key is out of range".into());
        }
        for (index, request) in self.sample.iter().enumerate() {
            if request.calls.is_empty()
                || request.bytes() > MOST_REQUEST_BYTES
                || request.keys().iter().any(|key| *key as usize >= self.keys.len())
            {
                return Err(format!("sample[{index}] is empty, too large, or has a key that `keys` lacks"));
            }
            for words in request.commands() {
                let literals = words.iter().map_while(|word| match word {
                    Word::Literal(text) => Some(text.as_bytes()),
                    _ => None,
                });
                let literals = Vec::from_iter(literals);
                if literals.is_empty() || !lookup(&literals).is_some_and(is_replayable) {
                    return Err(format!("sample[{index}] has a command that is never replayed"));
                }
            }
        }
        Ok(())
    }
}

/// Whether a text can be the name of a command or of a version, and so is safe to print.
pub fn is_plain_name(name: &str) -> bool {
    name.len() <= 64 && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b" ._|-".contains(&byte))
}
