//! Sorted sets: a listpack as it is, else member by member, each with its score. Before Redis 4 scores were texts, and
//! up to 6.2 small sorted sets were packed in ziplists.

use redoubt_keyspace::object::Value;
use redoubt_values::{ListPack, SortedSet};

use super::super::encode::{Encoder, Head};
use super::super::kind;
use super::super::scan::{Scan, Scanner};
use super::super::ziplist::read_ziplist;
use super::{Pause, ValueLimits};

/// The first RDB version in which a sorted set may be a listpack.
const VERSION_OF_LISTPACKS: u32 = 10;

/// The special length bytes for scores that are NaN or infinite.
const NAN: u8 = 253;
const INFINITY: u8 = 254;
const NEGATIVE_INFINITY: u8 = 255;

/// A longer member ends its batch, so that only one such is held twice.
const BATCHED_BYTES: usize = 4096;

/// Writes a sorted set in RDB format.
pub(super) fn encode<E>(
    out: &mut Encoder,
    head: Head<'_>,
    set: &SortedSet,
    pause: &mut Pause<'_, E>,
) -> Result<(), E> {
    if let Some(pack) = set.as_listpack().filter(|_| out.version() >= VERSION_OF_LISTPACKS) {
        out.begin(head, kind::ZSET_LISTPACK);
        out.text(pack.as_bytes());
        return Ok(());
    }
    out.begin(head, kind::ZSET_2);
    out.length(set.len() as u64);
    // Write in reverse order, as Redis does: its skiplists insert a new first member fastest.
    for (member, score) in set.iter().rev() {
        out.entry(member);
        out.double(score);
        pause(out)?;
    }
    Ok(())
}

/// The state of reading a sorted set from an RDB.
pub(super) enum Reader {
    /// Reading all members and scores from one packed string.
    Packed { kind: u8 },
    /// Reading a sorted set member by member; the count has not been read yet.
    Counted { kind: u8 },
    /// Reading a sorted set member by member; `member` holds one whose score has not arrived yet. Those in `batch`
    /// are added together.
    Members { kind: u8, left: u64, member: Option<Vec<u8>>, batch: Vec<(Vec<u8>, f64)>, set: SortedSet },
}

impl Reader {
    pub(super) fn new(kind: u8) -> Option<Self> {
        match kind {
            kind::ZSET_ZIPLIST | kind::ZSET_LISTPACK => Some(Reader::Packed { kind }),
            kind::ZSET | kind::ZSET_2 => Some(Reader::Counted { kind }),
            _ => None,
        }
    }

    pub(super) fn read(&mut self, scanner: &mut Scanner, limits: &ValueLimits) -> Scan<Option<Value>> {
        let limits = &limits.sorted_set;
        loop {
            match self {
                Reader::Packed { kind } => {
                    let bytes = scanner.string()?.into_vec();
                    let (what, pack) = match *kind {
                        kind::ZSET_ZIPLIST => ("Zset ziplist integrity check failed.", from_ziplist(&bytes)),
                        _ => ("Zset listpack integrity check failed.", ListPack::from_bytes(bytes).ok()),
                    };
                    let set = pack.and_then(|pack| SortedSet::from_listpack(pack, limits).ok());
                    return Ok(value(set.ok_or_else(|| scanner.corrupt(what))?));
                }
                Reader::Counted { kind } => {
                    let kind = *kind;
                    let left = scanner.number()?;
                    let set = SortedSet::for_loading(limits);
                    *self = Reader::Members { kind, left, member: None, batch: Vec::new(), set };
                }
                Reader::Members { left: 0, set, .. } => {
                    set.finish_loading(limits);
                    return Ok(value(std::mem::take(set)));
                }
                Reader::Members { kind, left, member, batch, set } => {
                    if member.is_none() {
                        *member = Some(scanner.string()?.into_vec());
                    }
                    let score =
                        if *kind == kind::ZSET { text_score(scanner)? } else { binary_score(scanner)? };
                    if score.is_nan() {
                        return Err(scanner.corrupt("Zset with NAN score detected").into());
                    }
                    let member = member.take().unwrap_or_default();
                    let is_long = member.len() > BATCHED_BYTES;
                    batch.push((member, score));
                    *left -= 1;
                    if batch.len() == SortedSet::RUN || *left == 0 || is_long {
                        // Servers write the last member first.
                        batch.reverse();
                        if !set.load(batch, limits) {
                            return Err(scanner.corrupt("Duplicate zset fields detected").into());
                        }
                        batch.clear();
                    }
                }
            }
        }
    }
}

fn value(set: SortedSet) -> Option<Value> {
    (!set.is_empty()).then(|| Value::SortedSet(Box::new(set)))
}

fn binary_score(scanner: &mut Scanner) -> Scan<f64> {
    scanner.bytes().map(f64::from_le_bytes)
}

/// Reads a score that is stored as text of at most 24 bytes, with its length before it.
fn text_score(scanner: &mut Scanner) -> Scan<f64> {
    /// The longest score text that is accepted: the token must fit the scanner's limit.
    const LONGEST: usize = 26;
    scanner.token(|bytes| {
        let Some((&length, rest)) = bytes.split_first() else { return Ok(None) };
        match length {
            NAN => return Ok(Some((f64::NAN, 1))),
            INFINITY => return Ok(Some((f64::INFINITY, 1))),
            NEGATIVE_INFINITY => return Ok(Some((f64::NEG_INFINITY, 1))),
            _ => {}
        }
        let length = usize::from(length);
        if length > LONGEST {
            return Err(format!("a score of {length} digits"));
        }
        let Some(text) = rest.get(..length) else { return Ok(None) };
        let score = std::str::from_utf8(text).ok().and_then(|text| text.parse().ok());
        Ok(Some((score.ok_or("a score is not a number")?, 1 + length)))
    })
}

fn from_ziplist(bytes: &[u8]) -> Option<ListPack> {
    let mut pack = ListPack::new();
    for entry in read_ziplist(bytes)? {
        entry.with_bytes(|bytes| pack.push_back(bytes));
    }
    Some(pack)
}

#[cfg(test)]
mod tests {
    use redoubt_keyspace::object::Value;
    use redoubt_values::{SortedSet, SortedSetLimits};

    use crate::rdb::{EncodeOptions, ReadOptions, ValueLimits, dump_payload, parse_payload};

    /// Reads a sorted set's payload without version and checksum, and returns its encoding and its members with their
    /// scores.
    fn read(value: &[u8]) -> Option<String> {
        let payload = [value, &[9, 0], &[0; 8]].concat();
        let options = ReadOptions { checksum: false, ..ReadOptions::with_limits(ValueLimits::with_seed(1)) };
        match parse_payload(&payload, &options) {
            Ok(Value::SortedSet(set)) => Some(describe(&set)),
            Ok(other) => panic!("{other:?}"),
            Err(_) => None,
        }
    }

    fn describe(set: &SortedSet) -> String {
        let members =
            set.iter().map(|(member, score)| format!(" {}={score}", member.to_bytes().escape_ascii()));
        set.encoding_name().to_string() + &members.collect::<String>()
    }

    #[test]
    fn scores_were_texts_once() {
        let members = b"\x03\x04\x01b\x052.125\x01a\x02-1\x01c\xfe\x01d\xff";
        assert_eq!(read(members).unwrap(), "listpack d=-inf a=-1 b=2.125 c=inf");
        for bad in
            [&b"\x03\x01\x01a\xfd"[..], b"\x03\x01\x01a\x011x", b"\x03\x01\x01a\x01x", b"\x03\x01\x01a\x40"]
        {
            assert_eq!(read(bad), None, "{}", bad.escape_ascii());
        }
    }

    #[test]
    fn small_ones_were_ziplists() {
        // A ziplist of the members `a` and `b`, each preceded by the length of the previous entry, with the scores 5
        // and 1.5.
        let ziplist = b"\x18\0\0\0\x12\0\0\0\x04\0\x00\x01a\x03\xf6\x02\x01b\x03\x031.5\xff";
        let mut value = [&[12, ziplist.len() as u8][..], ziplist].concat();
        assert_eq!(read(&value).unwrap(), "listpack b=1.5 a=5");
        let last_digit = value.len() - 2;
        value[last_digit] = b'x';
        assert_eq!(read(&value), None);
    }

    #[test]
    fn what_is_no_sorted_set_is_refused() {
        let binary = |score: f64| [&b"\x05\x01\x01a"[..], &score.to_le_bytes()].concat();
        assert_eq!(read(&binary(0.5)).unwrap(), "listpack a=0.5");
        assert_eq!(read(&binary(f64::NAN)), None);
        let member = &binary(1.0)[2..];
        assert_eq!(read(&[&b"\x05\x02"[..], member, member].concat()), None);
        assert_eq!(read(b"\x05\x00"), None);
    }

    #[test]
    fn older_servers_get_members_one_by_one() {
        let limits = SortedSetLimits::with_seed(1);
        let set = SortedSet::from_sorted(&[(b"a", 1.0), (b"b", 2.5)], &limits);
        let value = Value::SortedSet(Box::new(set));
        let payload =
            |version| dump_payload((&value).into(), &EncodeOptions { version, ..Default::default() });
        assert_eq!((payload(9)[0], payload(10)[0]), (5, 17));
        for version in [9, 10] {
            let payload = payload(version);
            assert_eq!(read(&payload[..payload.len() - 10]).unwrap(), "listpack a=1 b=2.5");
        }
    }
}
