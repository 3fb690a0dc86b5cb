//! Puts questions about keys to both sides at once, in pipelines, each to the server that has the key.
//!
//! All questions only read, so one that fails is simply asked again, after the masters have been found anew.

use std::collections::BTreeMap;
use std::io::Write;
use std::ops::Range;

use redoubt_admin::Result;
use redoubt_admin::link::{Address, Link, text};
use redoubt_admin::pauses::Backoff;
use redoubt_admin::terminal::printable;
use redoubt_wire::resp::value::{Value, encode_command};
use redoubt_wire::slots::key_slot;

use super::Rules;
use super::replies::{Keep, receive};
use super::source::{Source, is_passing, select_again};

/// Commands about keys of one database, each with one reply.
pub struct Questions {
    db: u32,
    bytes: Vec<u8>,
    all: Vec<Question>,
}

struct Question {
    bytes: Range<usize>,
    slot: u16,
    keep: Keep,
    /// The command has several keys, which a slot that is moving may have on two nodes.
    has_several_keys: bool,
}

impl Questions {
    pub fn new(db: u32) -> Questions {
        Questions { db, bytes: Vec::new(), all: Vec::new() }
    }

    pub fn len(&self) -> usize {
        self.all.len()
    }

    pub fn push(&mut self, key: &[u8], command: &[&[u8]], keep: Keep) {
        let start = self.bytes.len();
        encode_command(&mut self.bytes, command);
        let has_several_keys = command[0] == b"EXISTS" && command.len() > 2;
        let (bytes, slot) = (start..self.bytes.len(), key_slot(key));
        self.all.push(Question { bytes, slot, keep, has_several_keys });
    }
}

/// Adds one command to the questions for each side.
pub fn push_both(questions: &mut [Questions; 2], key: &[u8], command: &[&[u8]], keep: Keep) {
    questions.iter_mut().for_each(|questions| questions.push(key, command, keep));
}

/// One thread's connections to both sides.
pub struct Pair<'a> {
    pub readers: [Reader<'a>; 2],
    pub rules: &'a Rules,
}

impl<'a> Pair<'a> {
    pub fn new(sources: [&'a Source<'a>; 2], rules: &'a Rules) -> Pair<'a> {
        Pair { readers: sources.map(|source| Reader { source, links: BTreeMap::new() }), rules }
    }

    pub fn sources(&self) -> [&'a Source<'a>; 2] {
        [self.readers[0].source, self.readers[1].source]
    }

    pub fn names(&self) -> [&'a str; 2] {
        self.sources().map(|source| source.name.as_str())
    }

    /// Each side's replies, in the order of its questions. Both sides work at the same time.
    pub fn ask(&mut self, questions: [&Questions; 2]) -> Result<[Vec<Value>; 2]> {
        let [a, b] = &mut self.readers;
        let sent = (a.start(questions[0]), b.start(questions[1]));
        Ok([a.finish(questions[0], sent.0)?, b.finish(questions[1], sent.1)?])
    }
}

/// One thread's connections to one side.
pub struct Reader<'a> {
    source: &'a Source<'a>,
    /// Each link with the database that it has selected.
    links: BTreeMap<Address, (Link, u32)>,
}

/// The questions that went to one server.
struct Sent {
    /// `None` for slots that have no owner.
    address: Option<Address>,
    /// Each question's index, and whether ASKING precedes it.
    questions: Vec<(usize, bool)>,
    /// Whether the server has the database, or else why nothing was sent.
    has_database: Result<bool>,
}

impl Reader<'_> {
    /// The replies in the order of the questions. In a database that the side lacks, all are null.
    pub fn ask(&mut self, questions: &Questions) -> Result<Vec<Value>> {
        let sent = self.start(questions);
        self.finish(questions, sent)
    }

    fn start(&mut self, questions: &Questions) -> Vec<Sent> {
        self.send(questions, (0..questions.len()).map(|at| (at, None)))
    }

    /// Sends each chosen question to its slot's owner, or to the address to which ASK has pointed.
    fn send(
        &mut self,
        questions: &Questions,
        chosen: impl Iterator<Item = (usize, Option<Address>)>,
    ) -> Vec<Sent> {
        let masters = self.source.masters();
        let to = |address| Sent { address, questions: Vec::new(), has_database: Ok(true) };
        let owners = masters.all.iter().map(|master| Some(master.address.clone()));
        let mut all: Vec<Sent> = owners.chain([None]).map(to).collect();
        for (at, pointed) in chosen {
            let is_asking = pointed.is_some();
            let index = match pointed {
                None => masters.owner_of(questions.all[at].slot).unwrap_or(masters.all.len()),
                Some(_) => all.iter().position(|sent| sent.address == pointed).unwrap_or_else(|| {
                    all.push(to(pointed));
                    all.len() - 1
                }),
            };
            all[index].questions.push((at, is_asking));
        }
        all.retain(|sent| !sent.questions.is_empty());
        all.iter_mut().for_each(|sent| sent.has_database = self.write(questions, sent));
        all
    }

    fn write(&mut self, questions: &Questions, sent: &Sent) -> Result<bool> {
        let address =
            sent.address.as_ref().ok_or_else(|| format!("A slot of {} has no owner.", self.source.name))?;
        if !self.links.contains_key(address) {
            self.links.insert(address.clone(), (self.source.connect(address)?, 0));
        }
        let wanted = self.source.database(questions.db);
        let Some((link, db)) = self.links.get_mut(address) else { unreachable!("the link was just made") };
        if *db != wanted && !select_again(link, wanted)? {
            return Ok(false);
        }
        *db = wanted;
        let mut bytes = Vec::new();
        for &(at, is_asking) in &sent.questions {
            if is_asking {
                encode_command(&mut bytes, &["ASKING"]);
            }
            bytes.extend_from_slice(&questions.bytes[questions.all[at].bytes.clone()]);
        }
        link.with_stream(|stream| stream.write_all(&bytes)).map(|()| true)
    }

    fn read(&self, questions: &Questions, sent: &Sent, replies: &mut [Value]) -> Result {
        let link = sent.address.as_ref().and_then(|address| self.links.get(address));
        let (true, Some((link, _))) = (sent.has_database.clone()?, link) else { return Ok(()) };
        let mut line = Vec::new();
        link.with_stream(|stream| {
            for &(at, is_asking) in &sent.questions {
                if is_asking {
                    receive(stream, Keep::VALUES, &mut line)?;
                }
                replies[at] = receive(stream, questions.all[at].keep, &mut line)?;
            }
            Ok(())
        })
    }

    fn finish(&mut self, questions: &Questions, mut all: Vec<Sent>) -> Result<Vec<Value>> {
        let mut replies = vec![Value::Null; questions.len()];
        let (mut backoff, mut has_followed) = (Backoff::new(self.source.side.timeout), false);
        loop {
            let (mut again, mut trouble) = (Vec::new(), String::new());
            for sent in &all {
                if let Err(error) = self.read(questions, sent, &mut replies) {
                    self.links.retain(|address, _| sent.address.as_ref() != Some(address));
                    again.extend(sent.questions.iter().map(|&(at, _)| (at, None)));
                    trouble = error.to_string();
                    continue;
                }
                for &(at, _) in &sent.questions {
                    if let Some(pointed) = self.retry_of(&questions.all[at], &replies[at], sent) {
                        trouble = format!("{} replied: {}", self.source.name, printable(&text(&replies[at])));
                        replies[at] = Value::Null;
                        again.push((at, pointed));
                    }
                }
            }
            if again.is_empty() {
                return Ok(replies);
            }
            // ASK is followed at once, but not for ever.
            has_followed = !has_followed && again.iter().all(|(_, pointed)| pointed.is_some());
            if !has_followed {
                backoff.pause(&trouble)?;
                // If nobody knows the masters now, the next try fails and says why.
                let _ = self.source.refresh();
            }
            all = self.send(questions, again.into_iter());
        }
    }

    /// Whether a question with this error reply is asked again, and if so, whether at an address that the reply names.
    fn retry_of(&self, question: &Question, reply: &Value, sent: &Sent) -> Option<Option<Address>> {
        let error = String::from_utf8_lossy(reply.error_text()?);
        match error.split(' ').collect::<Vec<_>>()[..] {
            ["TRYAGAIN" | "ASK", ..] if question.has_several_keys => None,
            ["MOVED", ..] if !self.source.is_fixed => Some(None),
            ["ASK", _, place] if !self.source.is_fixed => {
                // A node that hides its hosts means the one at which it was asked.
                let host =
                    sent.address.as_ref().filter(|_| place.starts_with(':') && !place.starts_with("::"));
                Some(format!("{}{place}", host.map_or("", |address| &address.host)).parse().ok())
            }
            _ => is_passing(reply).then_some(None),
        }
    }
}
