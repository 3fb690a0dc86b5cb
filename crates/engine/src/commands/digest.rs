//! DEBUG DIGEST: a checksum of the dataset that does not depend on the order of its keys.
//!
//! It is computed as Redis computes it, so that equal datasets on a Redis server and on this node have equal digests:
//! unordered parts are combined by exclusive or, ordered ones by rehashing the digest with each part.

use redoubt_keyspace::Keyspace;
use redoubt_keyspace::object::{Object, ValueRef};
use redoubt_values::Expiring;
use redoubt_values::list::Towards;
use redoubt_wire::resp::double::DoubleText;
use sha1::{Digest, Sha1};

/// A SHA-1 digest.
pub type Sum = [u8; 20];

/// Combines `part` into `sum`, so that the order of parts does not matter.
fn mix_unordered(sum: &mut Sum, part: &[u8]) {
    let hash = Sha1::digest(part);
    sum.iter_mut().zip(hash).for_each(|(s, h)| *s ^= h);
}

/// Combines `part` into `sum`, so that the order of parts counts.
fn mix_ordered(sum: &mut Sum, part: &[u8]) {
    mix_unordered(sum, part);
    *sum = Sha1::digest(*sum).into();
}

/// The digest of a value, including whether it has an expiry.
pub fn of_value(object: &Object) -> Sum {
    let mut sum = Sum::default();
    mix_value(&mut sum, object);
    sum
}

fn mix_value(sum: &mut Sum, object: &Object) {
    mix_ordered(sum, &(object.kind() as u32).to_be_bytes());
    match object.value() {
        ValueRef::List(list) => {
            list.for_each(0..list.len(), Towards::Tail, |element| {
                element.with_bytes(|bytes| mix_ordered(sum, bytes))
            });
        }
        ValueRef::Set(set) => {
            for member in set.iter() {
                member.with_bytes(|member| {
                    if set.expiry_ms(member).is_none() {
                        return mix_unordered(sum, member);
                    }
                    let mut marked = Sum::default();
                    mix_ordered(&mut marked, member);
                    mix_unordered(&mut marked, b"!!sexpire!!");
                    mix_unordered(sum, &marked);
                });
            }
        }
        ValueRef::Hash(hash) => {
            for (field, value) in hash.iter() {
                let mut pair = Sum::default();
                field.with_bytes(|bytes| mix_ordered(&mut pair, bytes));
                value.with_bytes(|bytes| mix_ordered(&mut pair, bytes));
                if field.with_bytes(|field| hash.expiry_ms(field)).is_some() {
                    mix_unordered(&mut pair, b"!!hexpire!!");
                }
                mix_unordered(sum, &pair);
            }
        }
        ValueRef::SortedSet(set) => {
            for (member, score) in set.iter() {
                let mut pair = Sum::default();
                member.with_bytes(|bytes| mix_ordered(&mut pair, bytes));
                mix_ordered(&mut pair, DoubleText::new(score).as_str().as_bytes());
                mix_unordered(sum, &pair);
            }
        }
        ValueRef::Stream(stream) => stream.for_each_entry(|ms, seq, texts| {
            mix_ordered(sum, format!("{ms}.{seq}").as_bytes());
            texts.iter().for_each(|text| text.with_bytes(|bytes| mix_ordered(sum, bytes)));
        }),
        ValueRef::Int(n) => mix_ordered(sum, itoa::Buffer::new().format(n).as_bytes()),
        ValueRef::Bytes(bytes) => mix_ordered(sum, bytes),
        ValueRef::Blob(blob) => mix_ordered(sum, &blob.read(0..blob.len())),
    }
    if object.expires() {
        mix_unordered(sum, b"!!expire!!");
    }
}

/// The digest of all databases, including expired keys that are not yet deleted.
pub fn of_dataset(keyspace: &Keyspace) -> Sum {
    let mut sum = Sum::default();
    for db in 0..keyspace.databases() {
        let table = keyspace.table(db);
        if table.is_empty() {
            continue;
        }
        mix_ordered(&mut sum, &(db as u32).to_be_bytes());
        let mut cursor = 0;
        loop {
            cursor = table.scan(cursor, |object| {
                let mut of_key = Sum::default();
                mix_ordered(&mut of_key, object.key());
                mix_value(&mut of_key, object);
                mix_unordered(&mut sum, &of_key);
            });
            if cursor == 0 {
                break;
            }
        }
    }
    sum
}

#[cfg(test)]
mod tests {
    use crate::testing::Harness;

    fn digest_after(commands: &[&str]) -> String {
        let mut h = Harness::new();
        for command in commands {
            assert!(!h.run(command).starts_with('-'), "{command}");
        }
        h.run("DEBUG DIGEST")
    }

    #[test]
    fn order_counts_where_there_is_one() {
        assert_eq!(digest_after(&[]), format!("+{}\r\n", "0".repeat(40)));
        assert_eq!(
            digest_after(&["SADD s a b 1", "SET k v", "RPUSH l a b"]),
            digest_after(&["RPUSH l a b", "SET k v", "SADD s 1 b a"])
        );
        assert_ne!(digest_after(&["RPUSH l a b"]), digest_after(&["RPUSH l b a"]));
        assert_ne!(digest_after(&["SET k v"]), digest_after(&["SELECT 1", "SET k v"]));
        assert_ne!(digest_after(&["SET k v"]), digest_after(&["SET k v EX 100"]));
    }

    #[test]
    fn digests_are_those_of_redis() {
        // The expected digests are those of redis-server 7.0 after the same commands.
        assert_eq!(
            digest_after(&["SET foo bar", "RPUSH l a b 1", "SADD s a 1"]),
            "+f2fc2080a29eaa232949e01d908377f7e16a4c33\r\n"
        );
    }
}
