//! The parts of a key that can differ: how each is read, what of it counts, and how a difference is put into words.
//!
//! A part is small and can be read by itself. So a second look at a large value reads only what differed, and a field
//! that never stands still does not hide its neighbour that is wrong.

use jiff::Timestamp;
use redoubt_admin::link::{items, named, text};
use redoubt_admin::transfer::now_ms;
use redoubt_engine::commands::hyperloglog::registers_of;
use redoubt_keyspace::object::Value as Stored;
use redoubt_persist::rdb::{ReadOptions, ValueLimits, parse_payload};
use redoubt_wire::resp::value::Value;

use super::Rules;
use super::reader::{Questions, push_both};
use super::replies::{Keep, bytes, fingerprint};
use super::report::{Difference, shown};

/// The id of an entry of a stream.
pub type Id = (u64, u64);

/// For how many seconds a stream remembers the messages of idempotent producers, and how many of each.
pub type Retention = (i64, i64);

/// The types whose members are found by name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Collection {
    Set,
    SortedSet,
    Hash,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Part {
    /// Whether the key exists, and its type.
    Type,
    Expiry,
    /// A piece of a string.
    Bytes {
        at: usize,
        len: usize,
    },
    /// A whole string that is a roaring bitmap on one side. GETRANGE refuses those.
    Bits,
    /// A piece of a list.
    Elements {
        at: usize,
        count: usize,
    },
    Member(Collection, Vec<u8>),
    /// The highest id that a stream has given out.
    LastId,
    /// A stream's retention, unless it is that of the directives.
    Retention,
    /// The number of messages of idempotent producers that a stream remembers. No command lists them.
    Records,
    Entry(Id),
    /// Whether a consumer group exists, and how far it has read.
    Group(Vec<u8>),
    Pending(Vec<u8>, Id),
}

/// One side's state of a member.
#[derive(Debug, PartialEq)]
pub enum Member<'v> {
    Absent,
    /// A member of a set, with its expiry time or -1.
    Present(i64),
    Score(f64),
    /// A field's value, and its expiry time or -1.
    Field(&'v Value, i64),
}

impl Part {
    /// Adds the commands that read this part of `key`.
    pub fn ask(&self, key: &[u8], rules: &Rules, questions: &mut [Questions; 2]) {
        let mut push = |words: &[&[u8]], keep| push_both(questions, key, words, keep);
        let range = |at: usize, len: usize| [at, at + len - 1].map(|number| number.to_string().into_bytes());
        match self {
            Part::Type => push(&[b"TYPE", key], Keep::VALUES),
            Part::Expiry => push(&[rules.expiry_command(), key], Keep::VALUES),
            Part::Bytes { at, len } => {
                let [first, last] = range(*at, *len);
                push(&[b"GETRANGE", key, &first, &last], Keep::NAMES);
            }
            Part::Bits => push(&[b"DUMP", key], Keep::NAMES),
            Part::Elements { at, count } => {
                let [first, last] = range(*at, *count);
                push(&[b"LRANGE", key, &first, &last], Keep::VALUES);
            }
            Part::Member(kind, name) => ask_members(*kind, key, std::slice::from_ref(name), rules, questions),
            Part::LastId | Part::Retention | Part::Records => push(&[b"XINFO", b"STREAM", key], Keep::VALUES),
            Part::Entry(id) => {
                push(&[b"XRANGE", key, id_text(*id).as_bytes(), id_text(*id).as_bytes()], Keep::VALUES)
            }
            Part::Group(_) => push(&[b"XINFO", b"GROUPS", key], Keep::NAMES),
            Part::Pending(group, id) => {
                let id = id_text(*id);
                push(&[b"XPENDING", key, group, id.as_bytes(), id.as_bytes(), b"1"], Keep::VALUES);
            }
        }
    }

    /// The part as one side's replies show it, in a form that does not depend on the program or the encoding.
    pub fn read(&self, replies: &[Value], rules: &Rules) -> Value {
        let reply = &replies[0];
        match self {
            Part::Type if matches!(bytes(reply), b"" | b"none") => Value::Null,
            // A roaring bitmap of Redis counts as the string that has the same bits.
            Part::Type if bytes(reply) == b"bitmap" => Value::Bulk(b"string".to_vec()),
            Part::Type => Value::Bulk(bytes(reply).to_vec()),
            Part::Expiry => Value::Integer(expiry_in(reply, rules)),
            // Any reader may refresh a HyperLogLog's cached estimate, and its encoding depends on a directive.
            Part::Bytes { at, len } => {
                match (*at == 0 && bytes(reply).len() < *len).then(|| registers_of(bytes(reply))) {
                    Some(Some(registers)) => Value::Array(vec![Value::Bulk(registers)]),
                    _ => Value::Bulk(bytes(reply).to_vec()),
                }
            }
            Part::Bits => dumped_string(reply).map_or_else(|| reply.clone(), Value::Bulk),
            Part::Elements { .. } => Value::Array(items(reply).to_vec()),
            Part::Member(kind, _) => match member_at(*kind, replies, 0, rules) {
                Member::Absent => Value::Null,
                Member::Present(expiry) => Value::Integer(expiry),
                // Some encodings do not keep the sign of zero.
                Member::Score(score) => Value::Double(score + 0.0),
                Member::Field(value, expiry) => Value::Array(vec![value.clone(), Value::Integer(expiry)]),
            },
            Part::LastId => named(reply, "last-generated-id").clone(),
            // Redis shows these fields for every stream, a node once the stream has used them, and Valkey never.
            Part::Retention => {
                let number = |name| named(reply, name).as_integer();
                let own = number("idmp-duration").zip(number("idmp-maxsize"));
                let own = own.filter(|retention| !rules.usual_retentions.contains(retention));
                own.map_or(Value::Null, |own| Value::Array([own.0, own.1].map(Value::Integer).into()))
            }
            Part::Records => Value::Integer(named(reply, "iids-tracked").as_integer().unwrap_or(0)),
            Part::Entry(_) => items(reply).first().cloned().unwrap_or(Value::Null),
            Part::Group(name) => {
                let group = items(reply).iter().find(|group| bytes(named(group, "name")) == name);
                group.map_or(Value::Null, |group| named(group, "last-delivered-id").clone())
            }
            Part::Pending(..) => items(reply).first().map_or(Value::Null, |entry| delivery(entry, rules)),
        }
    }

    /// A number that stands for what [`Part::read`] gave.
    pub fn fingerprint(&self, state: &Value) -> u64 {
        match (self, state) {
            (Part::Expiry, Value::Integer(time)) => *time as u64,
            _ => fingerprint(state),
        }
    }

    /// Whether two fingerprints count as equal.
    pub fn is_same(&self, a: u64, b: u64, rules: &Rules) -> bool {
        if *self == Part::Expiry { is_same_expiry(a as i64, b as i64, rules) } else { a == b }
    }

    /// Whether the replies of both sides show the same.
    pub fn agrees(&self, replies: [&[Value]; 2], rules: &Rules) -> bool {
        match replies.map(|replies| self.read(replies, rules)) {
            [Value::Integer(a), Value::Integer(b)] if *self == Part::Expiry => is_same_expiry(a, b, rules),
            [a, b] => a == b,
        }
    }

    /// Puts two different states into words. Values are not shown, since a report is passed around.
    pub fn describe(&self, [a, b]: [&Value; 2], names: [&str; 2]) -> Difference {
        let each = |say: &dyn Fn(&Value) -> String| {
            format!("{} in {}, {} in {}", say(a), names[0], say(b), names[1])
        };
        let is_one_sided = *a == Value::Null || *b == Value::Null;
        let only = |what: String| format!("{what} only in {}", names[usize::from(*a == Value::Null)]);
        let (kind, how) = match self {
            Part::Type if *a == Value::Null => ("extra", only(with_article(&plain(b)))),
            Part::Type if *b == Value::Null => ("missing", only(with_article(&plain(a)))),
            Part::Type => ("type", each(&|kind| with_article(&plain(kind)))),
            Part::Expiry => ("expiry", format!("expires {}", each(&moment))),
            Part::Bytes { .. } if a.as_slice().or(b.as_slice()).is_some() => {
                ("value", "the registers of the HyperLogLog differ".into())
            }
            Part::Bytes { at, .. } => ("value", parting("byte", *at, [bytes(a), bytes(b)], names)),
            Part::Bits => ("value", parting("byte", 0, [bytes(a), bytes(b)], names)),
            Part::Elements { at, .. } => ("value", parting("element", *at, [items(a), items(b)], names)),
            Part::Member(Collection::Hash, name) => match (items(a), items(b)) {
                ([ours, _], [theirs, _]) if ours != theirs => {
                    ("member", format!("field {} has another value", shown(name)))
                }
                ([_, _], [_, _]) => (
                    "expiry",
                    format!("field {} expires {}", shown(name), each(&|field| moment(&items(field)[1]))),
                ),
                _ => ("member", only(format!("field {}", shown(name)))),
            },
            Part::Member(_, name) if is_one_sided => ("member", only(format!("member {}", shown(name)))),
            Part::Member(Collection::Set, name) => {
                ("expiry", format!("member {} expires {}", shown(name), each(&moment)))
            }
            Part::Member(_, name) => {
                ("member", format!("member {} has the score {}", shown(name), each(&plain)))
            }
            Part::LastId => ("entry", format!("the last id is {}", each(&plain))),
            Part::Retention => {
                let settings = |state: &Value| match items(state) {
                    [secs, most] => format!("IDMP-DURATION {} IDMP-MAXSIZE {}", plain(secs), plain(most)),
                    _ => "the usual settings".into(),
                };
                ("producers", format!("producers have {}", each(&settings)))
            }
            Part::Records => {
                ("producers", format!("the producers' remembered messages are {}", each(&plain)))
            }
            Part::Entry(id) if is_one_sided => ("entry", only(format!("entry {}", id_text(*id)))),
            Part::Entry(id) => ("entry", format!("entry {} has other fields or values", id_text(*id))),
            Part::Group(name) if is_one_sided => ("group", only(format!("group {}", shown(name)))),
            Part::Group(name) => ("group", format!("group {} has read up to {}", shown(name), each(&plain))),
            Part::Pending(group, id) => {
                let what = format!("entry {} is pending in group {}", id_text(*id), shown(group));
                let whose = |state: &Value| match items(state) {
                    [consumer, count] => format!("for {} after {} deliveries", plain(consumer), plain(count)),
                    state => format!("for {}", state.first().map(plain).unwrap_or_default()),
                };
                ("pending", if is_one_sided { only(what) } else { format!("{what} {}", each(&whose)) })
            }
        };
        Difference { kind, how }
    }
}

/// The string in a reply of DUMP, unless it is longer than 64 MiB.
pub fn dumped_string(reply: &Value) -> Option<Vec<u8>> {
    let options = ReadOptions { max_string: 64 << 20, ..ReadOptions::with_limits(ValueLimits::with_seed(0)) };
    match parse_payload(bytes(reply), &options).ok()? {
        Stored::Int(number) => Some(number.to_string().into_bytes()),
        Stored::Bytes(bytes) => Some(bytes),
        Stored::Blob(blob) => Some(blob.read(0..blob.len()).into_owned()),
        _ => None,
    }
}

/// Adds the commands that read these members.
pub fn ask_members(
    kind: Collection,
    key: &[u8],
    names: &[Vec<u8>],
    rules: &Rules,
    questions: &mut [Questions; 2],
) {
    let command: &[u8] = match kind {
        Collection::Set => b"SMISMEMBER",
        Collection::SortedSet => b"ZMSCORE",
        Collection::Hash => b"HMGET",
    };
    let mut words: Vec<&[u8]> = [command, key].into_iter().chain(names.iter().map(Vec::as_slice)).collect();
    push_both(questions, key, &words, Keep::VALUES);
    let (command, token, sides): (&[u8], &[u8], _) = match kind {
        Collection::Set => (b"SPEXPIRETIME", b"MEMBERS", rules.has_member_expiry),
        Collection::SortedSet => return,
        Collection::Hash => (b"HPEXPIRETIME", b"FIELDS", rules.has_field_expiry),
    };
    let count = names.len().to_string();
    words.splice(..2, [command, key, token, count.as_bytes()]);
    for (questions, _) in questions.iter_mut().zip(sides).filter(|(_, has)| *has) {
        questions.push(key, &words, Keep::VALUES);
    }
}

/// The state of the member with index `at`, in one side's replies to [`ask_members`].
pub fn member_at<'v>(kind: Collection, replies: &'v [Value], at: usize, rules: &Rules) -> Member<'v> {
    let expiry = replies.get(1).and_then(|times| items(times).get(at)?.as_integer());
    let expiry = rules.undeferred(expiry.unwrap_or(-1).max(-1));
    match (kind, items(&replies[0]).get(at)) {
        (_, None | Some(Value::Null)) | (Collection::Set, Some(Value::Integer(0))) => Member::Absent,
        (Collection::Set, _) => Member::Present(expiry),
        // Programs write one score with different numbers of digits.
        (Collection::SortedSet, Some(score)) => Member::Score(text(score).parse().unwrap_or(f64::NAN)),
        (Collection::Hash, Some(value)) => Member::Field(value, expiry),
    }
}

/// What counts of an entry in the reply of XPENDING: its consumer, and on request the number of deliveries.
pub fn delivery(entry: &Value, rules: &Rules) -> Value {
    let counted: &[usize] = if rules.counts_deliveries { &[1, 3] } else { &[1] };
    Value::Array(counted.iter().filter_map(|at| items(entry).get(*at).cloned()).collect())
}

/// A key's expiry time in Unix ms; -1 if it has none, and -2 if the key does not exist.
pub fn expiry_in(reply: &Value, rules: &Rules) -> i64 {
    match reply.as_integer().unwrap_or(-2) {
        left @ 0.. if !rules.has_expiry_times => rules.undeferred(left.saturating_add(now_ms())),
        time => rules.undeferred(time),
    }
}

pub fn is_same_expiry(a: i64, b: i64, rules: &Rules) -> bool {
    a == b || a >= 0 && b >= 0 && a.abs_diff(b) <= rules.expiry_slack_ms
}

pub fn id_in(value: &Value) -> Option<Id> {
    let (ms, sequence) = str::from_utf8(bytes(value)).ok()?.split_once('-')?;
    Some((ms.parse().ok()?, sequence.parse().ok()?))
}

pub fn id_text((ms, sequence): Id) -> String {
    format!("{ms}-{sequence}")
}

/// Says where two pieces of a sequence part, which both begin at the index `at`.
fn parting<T: PartialEq>(unit: &str, at: usize, [a, b]: [&[T]; 2], names: [&str; 2]) -> String {
    match a.iter().zip(b).position(|(a, b)| a != b) {
        Some(offset) => format!("{unit} {} differs", at + offset),
        None => {
            format!("{unit} {} only in {}", at + a.len().min(b.len()), names[usize::from(a.len() < b.len())])
        }
    }
}

fn plain(value: &Value) -> String {
    match value {
        Value::Double(score) => score.to_string(),
        Value::Integer(number) => number.to_string(),
        Value::Bulk(bytes) => shown(bytes),
        _ => "unknown".into(),
    }
}

fn moment(time: &Value) -> String {
    match time.as_integer().filter(|ms| *ms >= 0) {
        None => "never".into(),
        Some(ms) => match Timestamp::from_millisecond(ms) {
            Ok(time) => format!("at {time:.3}"),
            Err(_) => format!("at {ms} ms"),
        },
    }
}

/// The name of a type after "a" or "an".
fn with_article(name: &str) -> String {
    let article = if name.starts_with(['a', 'e', 'i', 'o', 'u']) { "an" } else { "a" };
    format!("{article} {name}")
}
