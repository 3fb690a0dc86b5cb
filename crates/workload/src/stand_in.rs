//! Keys and commands that stand in for those of a recording.
//!
//! The keys of the sample get the type and the size that they had, and the rest of the data repeats the shapes that were
//! drawn. Keys that shared a slot still do. All slots are shifted alike, so that the busiest shard is the first, which
//! the lab's faults hit: otherwise a fault could miss a workload in one mode, and hit all of it in the other.

use std::collections::BTreeMap;

use rand::distr::Alphanumeric;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use redoubt_wire::slots::{SLOT_COUNT, key_in_slot};

use crate::mask::{FAR_SECS, GROUP};
use crate::recording::{Call, Content, Kind, Recording, Request, Shape, Word};

/// Calls the commands in its arguments, each after its number of words. A refusal of the cluster ends it, and any other
/// error is returned in the end.
const SCRIPT: &str = "local at, failure = 1 while at <= #ARGV do local words = tonumber(ARGV[at]) \
    local reply = redis.pcall(unpack(ARGV, at + 1, at + words)) \
    if type(reply) == 'table' and reply.err then \
    if string.find(reply.err, 'non local key') then return {err = 'CROSSSLOT ' .. reply.err} end failure = reply end \
    at = at + words + 1 end return failure";
/// A text up to this size is a number, since INCR and its like may come for it.
const NUMBER_BYTES: usize = 15;
/// Longer texts are random stretches of a text of this size, so that they do not compress.
const TEXT_BYTES: usize = 1 << 20;
/// A command that fills a key ends after this many elements or bytes.
const FILL_ELEMENTS: u32 = 500;
const FILL_BYTES: u32 = 1 << 20;
/// Drawn keys stay in their slot if it has at least one in this many of them, which only a hash tag brings about.
const CROWDED_SLOT: usize = 100;

/// A command's arguments.
pub type Command = Vec<Vec<u8>>;

/// A recording as it is replayed.
#[derive(Debug)]
pub struct StandIn {
    recording: Recording,
    scale: f64,
    /// The slots by which all keys are shifted down.
    shift: u16,
    /// The name of each key of the sample.
    names: Vec<String>,
    text: Vec<u8>,
}

impl StandIn {
    /// The replay of `percent` of a recording's keys and rate. In a cluster of `shards`, the first is the busiest.
    pub fn new(recording: Recording, percent: f64, shards: usize) -> StandIn {
        let (slots, mut loads) = (usize::from(SLOT_COUNT), vec![0_u64; shards]);
        for (slot, requests) in &recording.slots {
            let load = &mut loads[usize::from(*slot) * shards / slots];
            *load = load.saturating_add(*requests);
        }
        let busiest = (0..shards).max_by_key(|shard| loads[*shard]).unwrap_or(0);
        let text = SmallRng::seed_from_u64(0).sample_iter(Alphanumeric).take(TEXT_BYTES).collect();
        let shift = (busiest * slots).div_ceil(shards) as u16;
        let mut stand_in = StandIn { recording, scale: percent / 100.0, shift, names: Vec::new(), text };
        let keys = stand_in.recording.keys.iter().enumerate();
        stand_in.names =
            keys.map(|(number, shape)| stand_in.name(&format!("k{number:x}"), shape, true)).collect();
        stand_in
    }

    /// The requests to send in a second.
    pub fn per_second(&self) -> f64 {
        let Recording { per_second, replayable, requests, .. } = self.recording;
        per_second * self.scale * replayable as f64 / requests as f64
    }

    /// The number of keys to begin with.
    pub fn key_count(&self) -> u64 {
        self.sampled().count() as u64 + self.others()
    }

    /// About the memory of one copy of the data.
    pub fn memory_bytes(&self) -> u64 {
        let shapes = &self.recording.data.shapes;
        let mean =
            shapes.iter().map(|shape| shape.memory_bytes() as f64).sum::<f64>() / shapes.len().max(1) as f64;
        let sampled: f64 = self.sampled().map(|(_, shape)| shape.memory_bytes() as f64).sum();
        (sampled + mean * self.others() as f64) as u64
    }

    /// The keys of the sample that existed.
    fn sampled(&self) -> impl Iterator<Item = (&String, &Shape)> {
        self.names.iter().zip(&self.recording.keys).filter(|(_, shape)| shape.content.kind != Kind::None)
    }

    /// The number of keys that no request of the sample touches.
    fn others(&self) -> u64 {
        let data = &self.recording.data;
        let wanted = if data.shapes.is_empty() { 0 } else { (data.keys as f64 * self.scale) as u64 };
        wanted.saturating_sub(self.sampled().count() as u64)
    }

    /// All keys to begin with: the name of each, and what it holds.
    pub fn keys(&self) -> impl Iterator<Item = (String, Content)> {
        let shapes = &self.recording.data.shapes;
        let mut crowds = BTreeMap::<u16, usize>::new();
        shapes.iter().for_each(|shape| *crowds.entry(shape.slot).or_default() += 1);
        let others = (0..self.others()).zip(shapes.iter().cycle()).map(move |(number, shape)| {
            let keeps_slot = crowds[&shape.slot] > 1 && crowds[&shape.slot] * CROWDED_SLOT >= shapes.len();
            (self.name(&format!("d{number:x}"), shape, keeps_slot), shape.content)
        });
        self.sampled().map(|(name, shape)| (name.clone(), shape.content)).chain(others)
    }

    /// A name that begins with `start`, and is as long as the key's if that is possible.
    fn name(&self, start: &str, shape: &Shape, keeps_slot: bool) -> String {
        let slot = (shape.slot + SLOT_COUNT - self.shift) % SLOT_COUNT;
        let name = if keeps_slot { key_in_slot(start, slot) } else { start.into() };
        format!("{name:_<width$}", width = shape.key_bytes as usize)
    }

    /// Gives `send` the commands that create a key.
    pub fn fill<E>(
        &self,
        (key, content): (String, Content),
        random: &mut SmallRng,
        mut send: impl FnMut(Command) -> Result<(), E>,
    ) -> Result<(), E> {
        let Content { kind, elements, name_bytes, value_bytes, expires } = content;
        let begin = |name: &str| vec![name.as_bytes().to_vec(), key.clone().into_bytes()];
        let (name, at_once) = match kind {
            Kind::None => return Ok(()),
            Kind::String => ("SET", 1),
            Kind::Stream => ("XADD", 1),
            Kind::List => ("RPUSH", FILL_ELEMENTS),
            Kind::Set => ("SADD", FILL_ELEMENTS),
            Kind::Zset => ("ZADD", FILL_ELEMENTS),
            Kind::Hash => ("HSET", FILL_ELEMENTS),
        };
        let at_once = at_once.min(1 + FILL_BYTES / (1 + name_bytes + value_bytes));
        for first in (0..elements).step_by(at_once as usize) {
            let mut command = begin(name);
            for number in first..elements.min(first.saturating_add(at_once)) {
                let (name, value) = (element(number.into(), name_bytes), self.text(value_bytes, random));
                match kind {
                    Kind::Set => command.push(name),
                    Kind::Zset => command.extend([number.to_string().into_bytes(), name]),
                    Kind::Hash => command.extend([name, value]),
                    Kind::Stream => command.extend([b"*".to_vec(), name, value]),
                    _ => command.push(value),
                }
            }
            send(command)?;
        }
        if kind == Kind::Stream {
            send(["XGROUP", "CREATE", &key, GROUP, "$", "MKSTREAM"].map(Vec::from).into())?;
        }
        if expires {
            send([begin("EXPIREAT"), vec![FAR_SECS.into()]].concat())?;
        }
        Ok(())
    }

    /// The commands of the request with this number, and the key that chooses its node. The sample repeats without end.
    ///
    /// # Panics
    /// The sample is empty.
    pub fn request(&self, number: u64, random: &mut SmallRng) -> (Option<&str>, Vec<Command>) {
        let sample = &self.recording.sample;
        let request @ Request { transaction, calls } = &sample[(number % sample.len() as u64) as usize];
        let mut commands = Vec::from_iter(transaction.then(|| vec![b"MULTI".to_vec()]));
        for call in calls {
            commands.push(match call {
                Call::Command(words) => self.command(words, random),
                Call::Script { keys, commands } => {
                    let mut script = Vec::from(["EVAL", SCRIPT, &keys.len().to_string()].map(Vec::from));
                    script.extend(keys.iter().map(|key| self.names[*key as usize].clone().into_bytes()));
                    for words in commands {
                        script.push(words.len().to_string().into_bytes());
                        script.extend(self.command(words, random));
                    }
                    script
                }
            });
        }
        commands.extend(transaction.then(|| vec![b"EXEC".to_vec()]));
        (request.keys().first().map(|key| self.names[*key as usize].as_str()), commands)
    }

    fn command(&self, words: &[Word], random: &mut SmallRng) -> Command {
        let key = words.iter().find_map(Word::key).map(|key| self.recording.keys[key as usize].content);
        let Content { elements, name_bytes, .. } = key.unwrap_or_default();
        let unmasked = words.iter().map(|word| match word {
            Word::Literal(text) => text.clone().into_bytes(),
            Word::Key(key) => self.names[*key as usize].clone().into_bytes(),
            Word::Bytes(bytes) => self.text(*bytes, random),
            // About half of the names exist at first, so that both adding and removing one has work to do.
            Word::Name(bytes) => {
                let number = random.random_range(0..2 * u64::from(elements.max(4)));
                element(number, if elements > 0 { name_bytes } else { *bytes })
            }
        });
        unmasked.collect()
    }

    fn text(&self, bytes: u32, random: &mut SmallRng) -> Vec<u8> {
        let (bytes, mut text) = (bytes as usize, Vec::new());
        if bytes <= NUMBER_BYTES {
            return (0..bytes).map(|_| random.random_range(b'1'..=b'9')).collect();
        }
        while text.len() < bytes {
            let stretch = &self.text[random.random_range(0..TEXT_BYTES)..];
            text.extend_from_slice(&stretch[..stretch.len().min(bytes - text.len())]);
        }
        text
    }
}

/// The name of a key's element with this number.
fn element(number: u64, bytes: u32) -> Vec<u8> {
    let mut name = number.to_string().into_bytes();
    name.resize(name.len().max(bytes as usize), b'_');
    name
}
