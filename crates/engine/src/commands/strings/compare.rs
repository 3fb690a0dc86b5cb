//! Comparing a string with a value or a digest that the client has seen: the conditions of SET, and DELEX, DELIFEQ and
//! DIGEST. The digest is XXH3 with 64 bits, as in Redis, so that clients can compute it themselves.

use redoubt_keyspace::object::{Kind, Object, ValueRef};
use redoubt_wire::resp::reply::Reply;
use xxhash_rust::xxh3::{Xxh3Default, xxh3_64};

use super::super::Cx;
use super::{string_bytes, string_len};
use crate::config::KeyspaceEvents;
use crate::error::{CommandError, Handled, wrong_arity};

/// A condition IFEQ, IFNE, IFDEQ or IFDNE, with its operand.
#[derive(Clone, Copy)]
pub(super) struct Comparison<'a> {
    by_digest: bool,
    wants_equal: bool,
    operand: &'a [u8],
}

impl<'a> Comparison<'a> {
    /// The comparison that the option `word` names.
    pub(super) fn parse(word: &[u8], operand: &'a [u8]) -> Option<Comparison<'a>> {
        let (by_digest, wants_equal) = match word.to_ascii_lowercase().as_slice() {
            b"ifeq" => (false, true),
            b"ifne" => (false, false),
            b"ifdeq" => (true, true),
            b"ifdne" => (true, false),
            _ => return None,
        };
        Some(Comparison { by_digest, wants_equal, operand })
    }

    /// Whether both comparisons are the same option.
    pub(super) fn is_like(self, other: Comparison<'_>) -> bool {
        (self.by_digest, self.wants_equal) == (other.by_digest, other.wants_equal)
    }

    /// Whether the comparison holds for a key's object. A missing key differs from everything.
    pub(super) fn holds(self, object: Option<&Object>) -> Result<bool, CommandError> {
        let is_equal = match object {
            None => false,
            Some(object) if self.by_digest => {
                let digest = digest_of(object)?;
                if digest.len() != self.operand.len() {
                    return Err(CommandError::new("ERR must be exactly 16 hexadecimal characters"));
                }
                digest.as_bytes().eq_ignore_ascii_case(self.operand)
            }
            Some(object) => {
                string_len(object)? == self.operand.len() && *string_bytes(object)? == *self.operand
            }
        };
        Ok(is_equal == self.wants_equal)
    }
}

/// The digest of a string, in 16 hexadecimal digits.
fn digest_of(object: &Object) -> Result<String, CommandError> {
    let hash = if let ValueRef::Blob(blob) = object.value() {
        let mut hasher = Xxh3Default::new();
        blob.chunks().for_each(|chunk| hasher.update(chunk));
        hasher.digest()
    } else {
        xxh3_64(&string_bytes(object)?)
    };
    Ok(format!("{hash:016x}"))
}

/// DIGEST key.
pub(super) fn digest(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let digest = cx.read(args[1]).map(digest_of).transpose()?;
    reply.bulk_or_null(digest.as_ref().map(String::as_bytes));
    Ok(())
}

/// DELEX key [IFEQ value|IFNE value|IFDEQ digest|IFDNE digest].
pub(super) fn delex(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let (word, operand) = match args[2..] {
        [] => return delete_if(cx, args[1], reply, |_| Ok(true)),
        [word, operand] => (word, operand),
        _ => return Err(wrong_arity(&cx.command.full_name)),
    };
    delete_if(cx, args[1], reply, |object| {
        if object.kind() != Kind::String {
            return Err(CommandError::new("ERR Key should be of string type if conditions are specified"));
        }
        Comparison::parse(word, operand)
            .ok_or_else(|| CommandError::new("ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE"))?
            .holds(Some(object))
    })
}

/// DELIFEQ key value.
pub(super) fn delifeq(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let comparison = Comparison { by_digest: false, wants_equal: true, operand: args[2] };
    delete_if(cx, args[1], reply, |object| comparison.holds(Some(object)))
}

/// Deletes `key` if it exists and meets the condition, and replies whether it did.
fn delete_if(
    cx: &mut Cx<'_>,
    key: &[u8],
    reply: &mut Reply,
    condition: impl FnOnce(&Object) -> Result<bool, CommandError>,
) -> Handled {
    let deletes = cx.exists_for_write(key) && cx.peek(key).map_or(Ok(false), condition)? && cx.delete(key);
    if deletes {
        cx.commit(key, KeyspaceEvents::GENERIC, "del");
        cx.effect(&[b"DEL", key]);
    }
    reply.integer(deletes.into());
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::testing::Harness;

    #[test]
    fn a_lock_is_released_only_by_its_holder() {
        let mut h = Harness::new();
        for (refused, done) in [
            ("DELIFEQ k y", "DELIFEQ k x"),
            ("DELEX k IFEQ xx", "DELEX k IFEQ x"),
            ("DELEX k IFNE x", "DELEX k IFNE y"),
            ("DELEX k IFDNE eaf06c6480b2cd11", "DELEX k IFDEQ eaf06c6480b2cd11"),
            ("DELEX other", "DELEX k"),
        ] {
            h.run("SET k x");
            assert_eq!(h.run(refused), ":0\r\n", "{refused}");
            assert_eq!(h.effects_of(done), "DEL k", "{done}");
            assert_eq!(h.run(done), ":0\r\n", "{done}");
        }
        h.run("RPUSH l x");
        assert!(h.run("DELIFEQ l x").starts_with("-WRONGTYPE"));
        assert!(h.run("DELEX l IFEQ x").starts_with("-ERR Key should be of string type"));
        assert_eq!(h.run("DELEX l"), ":1\r\n");
    }

    #[test]
    fn the_digest_of_a_long_string_does_not_depend_on_its_chunks() {
        let mut h = Harness::new();
        assert_eq!(h.run("DIGEST k"), "$-1\r\n");
        h.run("SETRANGE k 999999 x");
        let bytes = [vec![0; 999_999], vec![b'x']].concat();
        assert_eq!(h.run("DIGEST k"), format!("$16\r\n{:016x}\r\n", super::xxh3_64(&bytes)));
    }
}
