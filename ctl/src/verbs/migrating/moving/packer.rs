//! Turns values into the commands that create them on the target.
//!
//! A small value goes as the payload of RESTORE, in the source's own bytes if every node of the target reads its type.
//! A large one goes as ordinary commands of a few elements each, so that neither this program nor the target stalls on it.

use std::borrow::Cow;

use redoubt_admin::deployment::{Deployment, Node};
use redoubt_admin::transfer::send::form_for;
use redoubt_keyspace::object::Value;
use redoubt_persist::rdb::{
    COMMON_VERSION, DEFAULT_VERSION, EncodeOptions, MIN_WRITE_VERSION, ReadOptions, ValueLimits, crc64,
    dump_payload, kind, parse_payload,
};
use redoubt_values::Entry;
use redoubt_values::list::Towards;
use redoubt_values::stream::StreamId;
use redoubt_wire::resp::double::DoubleText;

use super::outline::{FOOTER_BYTES, Key, Outline, PIECE_BYTES, is_stream, put_number};
use super::spool::Extent;
use super::{Fault, Outcome, expiry};

/// The most elements in one command.
const ELEMENTS: usize = 4096;

/// Takes a command, and the extents for which its placeholders stand.
pub type Emit<'a> = dyn FnMut(&[&[u8]], &[Extent]) -> Outcome + 'a;

/// Makes the commands for one target.
pub struct Packer {
    /// The newest RDB version that Redis, Valkey and Redoubt share and that all nodes of the target read.
    version: u32,
    /// All nodes of the target read the streams of Redis 8.8.
    reads_newest_streams: bool,
    /// Expiry times are deferred, since a stream of writes follows.
    defers: bool,
    options: ReadOptions,
}

impl Packer {
    pub fn new(target: &Deployment, defers: bool) -> Packer {
        let answering = || target.nodes.iter().filter(|node| node.member.answers());
        let oldest = (0..target.shards.len()).map(|shard| form_for(target, shard).version).min();
        let is_redoubt = answering().all(|node| node.member.is_redoubt());
        let is_newest =
            |node: &Node| !node.member.is_redoubt() && node.member.release("redis_version") >= Some((8, 8));
        let version = if is_redoubt { COMMON_VERSION } else { oldest.unwrap_or(DEFAULT_VERSION) };
        Packer { reads_newest_streams: answering().all(is_newest), ..Packer::for_version(version, defers) }
    }

    pub(super) fn for_version(version: u32, defers: bool) -> Packer {
        let limits = ValueLimits::with_seed(rand::random());
        let options = ReadOptions { checksum: false, ..ReadOptions::with_limits(limits) };
        Packer { version, reads_newest_streams: false, defers, options }
    }

    /// The time that the target gets for an expiry time of this key or of one of its fields.
    pub fn time(&self, name: &[u8], at_ms: i64) -> Outcome<String> {
        let at_ms = if self.defers { expiry::defer(at_ms) } else { Ok(at_ms.max(1)) };
        at_ms.map(|at_ms| at_ms.to_string()).map_err(|why| cannot_move(name, &why))
    }

    /// The payload for a value with its type's byte, as RDB `version` stores it. `None` if fields of it expire: Redis and
    /// Valkey share no form of those.
    pub fn payload(&self, name: &[u8], value: &[u8], version: u32) -> Outcome<Option<Vec<u8>>> {
        let needs = match value[0] {
            ..=kind::STREAM_LISTPACKS => MIN_WRITE_VERSION,
            kind::HASH_LISTPACK..=kind::STREAM_LISTPACKS_2 => DEFAULT_VERSION,
            kind::SET_LISTPACK | kind::STREAM_LISTPACKS_3 => COMMON_VERSION,
            kind::VALKEY_HASH_EXPIRING..=kind::HASH_LISTPACK_EXPIRING => return Ok(None),
            _ if self.reads_newest_streams => return Ok(Some(with_footer(value, version))),
            _ => u32::MAX,
        };
        if needs <= self.version {
            return Ok(Some(with_footer(value, self.version)));
        }
        let options = EncodeOptions { version: self.version, compression: false };
        Ok(Some(dump_payload((&self.decode(name, value, version)?).into(), &options)))
    }

    /// Creates a key from a whole value. `expiry` is the target's time, or `0` for none.
    pub fn whole(
        &self,
        name: &[u8],
        expiry: &[u8],
        value: &[u8],
        version: u32,
        emit: &mut Emit<'_>,
    ) -> Outcome {
        if let Some(payload) = self.payload(name, value, version)? {
            return emit(&[b"RESTORE", name, expiry, &payload, b"ABSTTL", b"REPLACE"], &[]);
        }
        emit(&[b"UNLINK", name], &[])?;
        self.add(name, &self.decode(name, value, version)?, &[], emit)?;
        if expiry == b"0" { Ok(()) } else { emit(&[b"PEXPIREAT", name, expiry], &[]) }
    }

    /// Creates a key of a snapshot, and leaves the outline behind it.
    pub fn key(&self, outline: &mut Outline, key: &Key, emit: &mut Emit<'_>) -> Outcome {
        let (name, version) = (&key.name[..], outline.version);
        let expiry = key.expiry_ms.map(|at_ms| self.time(name, at_ms)).transpose()?;
        if !key.is_large() {
            return match (key.kind, &expiry) {
                (kind::STRING, Some(at)) => {
                    emit(&[b"SET", name, &outline.string(key)?, b"PXAT", at.as_bytes()], &[])
                }
                _ => {
                    let value = [&[key.kind], outline.cursor.view(key.body.clone())?].concat();
                    self.whole(name, expiry.as_deref().unwrap_or("0").as_bytes(), &value, version, emit)
                }
            };
        }
        emit(&[b"UNLINK", name], &[])?;
        if key.kind == kind::STRING {
            let failed = |error: std::io::Error| cannot_move(name, error);
            outline
                .long_string(key)?
                .read(PIECE_BYTES, failed, |chunk| emit(&[b"APPEND", name, chunk], &[]))?;
        } else if is_stream(key.kind) {
            self.large_stream(outline, key, emit)?;
        } else {
            outline.pieces(key, |piece, far| {
                self.add(name, &self.decode(name, &[&[key.kind], &piece[..]].concat(), version)?, far, emit)
            })?;
        }
        outline.cursor.at = key.body.end;
        expiry.map_or(Ok(()), |at| emit(&[b"PEXPIREAT", name, at.as_bytes()], &[]))
    }

    /// No command can create a pending entry whose message is deleted. So a large stream is restored with its groups and
    /// producers but without entries, and then gets its entries and its counters.
    fn large_stream(&self, outline: &mut Outline, key: &Key, emit: &mut Emit<'_>) -> Outcome {
        let (name, version) = (&key.name[..], outline.version);
        outline.pieces(key, |_, _| Outcome::Ok(()))?;
        // These are the length and the last ID; and since version 10 the first ID, the greatest deleted one, and the
        // entries ever added.
        let count = if key.kind == kind::STREAM_LISTPACKS { 3 } else { 8 };
        let figures = (0..count).map(|_| outline.number()).collect::<Result<Vec<_>, _>>()?;
        let mut empty = vec![key.kind, 0];
        (0..count).for_each(|at| put_number(&mut empty, if at == 7 { figures[7] } else { 0 }));
        empty.extend_from_slice(outline.cursor.view(outline.cursor.at..key.body.end)?);
        self.whole(name, b"0", &empty, version, emit)?;
        drop(empty);
        outline.pieces(key, |nodes, far| {
            let mut value = [&[kind::STREAM_LISTPACKS], &nodes[..]].concat();
            [0, u64::MAX, u64::MAX, 0].into_iter().for_each(|number| put_number(&mut value, number));
            self.add(name, &self.decode(name, &value, version)?, far, emit)
        })?;
        let id =
            |at: usize| figures.get(at..at + 2).map_or("0-0".into(), |id| format!("{}-{}", id[0], id[1]));
        let (last, deleted, added) = (id(1), id(5), figures.get(7).unwrap_or(&figures[0]).to_string());
        let [last, deleted, added] = [&last, &deleted, &added].map(|text| text.as_bytes());
        emit(&[b"XSETID", name, last, b"ENTRIESADDED", added, b"MAXDELETEDID", deleted], &[])
    }

    fn decode(&self, name: &[u8], value: &[u8], version: u32) -> Outcome<Value> {
        parse_payload(&with_footer(value, version), &self.options).map_err(|error| {
            let cause = std::error::Error::source(&error).map_or(error.to_string(), |it| it.to_string());
            cannot_move(name, &cause)
        })
    }

    /// Adds the elements of `value` to a key.
    fn add(&self, name: &[u8], value: &Value, far: &[Extent], emit: &mut Emit<'_>) -> Outcome {
        let mut send = |head: &[&[u8]], words: &[Cow<'_, [u8]>]| {
            words.chunks(ELEMENTS).try_for_each(|chunk| {
                emit(&head.iter().copied().chain(chunk.iter().map(|word| &**word)).collect::<Vec<_>>(), far)
            })
        };
        match value {
            Value::List(list) => {
                let mut words = Vec::new();
                list.try_for_each(0..list.len(), Towards::Tail, |element| {
                    words.push(element.to_bytes().into_owned().into());
                    Outcome::Ok(())
                })?;
                send(&[b"RPUSH", name], &words)
            }
            Value::Set(set) => send(&[b"SADD", name], &set.iter().map(Entry::to_bytes).collect::<Vec<_>>()),
            Value::SortedSet(set) => {
                let text = |score| Cow::Owned(DoubleText::new(score).as_str().as_bytes().to_vec());
                let words = set.iter().flat_map(|(member, score)| [text(score), member.to_bytes()]);
                send(&[b"ZADD", name], &words.collect::<Vec<_>>())
            }
            Value::Hash(hash) => {
                let words: Vec<_> =
                    hash.iter().flat_map(|(field, value)| [field, value]).map(Entry::to_bytes).collect();
                send(&[b"HSET", name], &words)?;
                for field in words.iter().step_by(2) {
                    if let Some(at_ms) = hash.expiry_ms(field) {
                        let at = self.time(name, at_ms)?;
                        emit(&[b"HPEXPIREAT", name, at.as_bytes(), b"FIELDS", b"1", field], far)?;
                    }
                }
                Ok(())
            }
            Value::Stream(stream) => stream.log.range(StreamId::MIN, StreamId::MAX).try_for_each(|entry| {
                let (id, words) =
                    (entry.id.text(), entry.elements().map(Entry::to_bytes).collect::<Vec<_>>());
                let head: [&[u8]; 3] = [b"XADD", name, &id];
                emit(&head.into_iter().chain(words.iter().map(|word| &**word)).collect::<Vec<_>>(), far)
            }),
            Value::Int(_) | Value::Bytes(_) | Value::Blob(_) => Err(cannot_move(name, "it is no collection")),
        }
    }
}

fn with_footer(value: &[u8], version: u32) -> Vec<u8> {
    let mut payload = Vec::with_capacity(value.len() + FOOTER_BYTES);
    payload.extend_from_slice(value);
    payload.extend((version as u16).to_le_bytes());
    payload.extend(crc64(&payload).to_le_bytes());
    payload
}

fn cannot_move(name: &[u8], why: impl std::fmt::Display) -> Fault {
    Fault::Final(format!("Cannot move the key '{}': {why}.", name.escape_ascii()))
}

#[cfg(test)]
mod tests {
    use redoubt_persist::rdb::{Encoder, Head, opcode};
    use redoubt_values::{Hash, HashLimits};

    use super::super::outline::Record;
    use super::super::spool::Spool;
    use super::*;

    fn snapshot(fill: impl FnOnce(&mut Encoder)) -> Vec<u8> {
        let mut encoder = Encoder::new(&EncodeOptions { version: 12, compression: true });
        fill(&mut encoder);
        let mut bytes = [b"REDIS0012", &encoder.take()[..], &[opcode::EOF]].concat();
        bytes.extend(crc64(&bytes).to_le_bytes());
        bytes
    }

    /// The commands for all keys of a snapshot, with their long arguments in place.
    fn commands(snapshot: &[u8]) -> Outcome<Vec<Vec<Vec<u8>>>> {
        let (spool, packer, mut commands) = (Spool::new(0), Packer::for_version(10, true), Vec::new());
        spool.append(snapshot)?;
        let mut outline = Outline::open(&spool)?;
        while let Some(record) = outline.record()? {
            let Record::Key(key) = record else { continue };
            packer.key(&mut outline, &key, &mut |words, far| {
                let whole = |word: &&[u8]| {
                    let Some(extent) = Extent::behind(word, far) else { return word.to_vec() };
                    let mut bytes = Vec::new();
                    extent
                        .read(1 << 20, |error| error, |it| std::io::Write::write_all(&mut bytes, it))
                        .unwrap();
                    bytes
                };
                commands.push(words.iter().map(whole).collect());
                Ok(())
            })?;
        }
        outline.check_end()?;
        Ok(commands)
    }

    #[test]
    fn a_large_compressed_string_and_a_large_hash_go_in_pieces() {
        let long: Vec<u8> = (0..1_500_000u32).map(|at| (at / 7 % 200) as u8).collect();
        let (mut hash, limits) = (Hash::new(), HashLimits::with_seed(1));
        (0..3000).for_each(|at| _ = hash.set(format!("f{at}").as_bytes(), &[b'v'; 200], &limits));
        hash.set(b"long", &long, &limits);
        hash.expire_at(b"f7", 7000, &limits);
        let bytes = snapshot(|out| {
            out.string(Head::key(b"s"), &long);
            out.value(Head::key(b"h"), (&Value::Hash(Box::new(hash))).into());
        });
        assert!(bytes.len() < long.len());
        let commands = commands(&bytes).unwrap();
        let named =
            |name: &str| commands.iter().filter(|words| words[0] == name.as_bytes()).collect::<Vec<_>>();
        assert!(named("APPEND").len() > 1 && named("APPEND").iter().flat_map(|words| &words[2]).eq(&long));
        let pairs: Vec<_> = named("HSET").iter().flat_map(|words| words[2..].chunks(2)).collect();
        assert!(named("HSET").len() > 2 && pairs.len() == 3001 && pairs.iter().any(|pair| pair[1] == long));
        assert_eq!(named("HPEXPIREAT")[0].join(&b' '), b"HPEXPIREAT h 50000000007000 FIELDS 1 f7");
    }

    #[test]
    fn a_snapshot_that_is_cut_or_changed_anywhere_is_refused() {
        let (mut hash, limits) = (Hash::new(), HashLimits::with_seed(1));
        hash.set(b"a", b"1", &limits);
        hash.expire_at(b"a", 7000, &limits);
        let bytes = snapshot(|out| {
            out.string(Head::key(b"s"), &[b'x'; 100]);
            out.value(Head::key(b"h"), (&Value::Hash(Box::new(hash))).into());
        });
        assert_eq!(commands(&bytes).unwrap().len(), 4);
        // The header's version decides whether there is a checksum at all.
        for at in 9..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 0x81;
            assert!(commands(&bytes[..at]).is_err() && commands(&changed).is_err(), "{at}");
        }
    }
}
