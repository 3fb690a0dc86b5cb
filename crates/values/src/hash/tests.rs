//! Tests of the hash against a map: the same fields and values in either encoding, and frozen copies that never change.

use std::collections::BTreeMap;

use proptest::prelude::*;
use rand::SeedableRng;
use rand_xoshiro::Xoshiro256PlusPlus;

use super::*;

type Model = BTreeMap<Vec<u8>, Vec<u8>>;

fn contents(hash: &Hash) -> Model {
    hash.iter().map(|(field, value)| (field.to_bytes().into_owned(), value.to_bytes().into_owned())).collect()
}

fn limits(max_listpack_entries: usize) -> HashLimits {
    HashLimits { max_listpack_entries, ..HashLimits::with_seed(3) }
}

#[test]
fn a_hash_becomes_a_table_at_the_limits_and_stays_one() {
    let limits = limits(3);
    let mut hash = Hash::new();
    for field in ["a", "b", "c"] {
        assert!(hash.set(field.as_bytes(), b"1", &limits));
    }
    assert_eq!(hash.encoding_name(), "listpack");
    assert!(!hash.set(b"a", b"2", &limits));
    assert_eq!(hash.encoding_name(), "listpack", "a field that is there adds none");
    assert!(hash.set(b"d", b"1", &limits));
    assert_eq!(hash.encoding_name(), "hashtable");
    assert!(hash.remove(b"d") && hash.remove(b"c") && hash.remove(b"b"));
    assert_eq!((hash.encoding_name(), hash.len()), ("hashtable", 1));
    for (field, value) in [(&[b'x'; 65][..], &b"1"[..]), (b"x", &[b'1'; 65])] {
        let mut hash = Hash::new();
        hash.set(b"a", b"1", &limits);
        hash.set(field, value, &limits);
        assert_eq!((hash.encoding_name(), hash.len()), ("hashtable", 2));
        let mut hash = Hash::new();
        hash.prepare_growth(&[field, value], &limits);
        assert_eq!(hash.encoding_name(), "hashtable");
    }
}

#[test]
fn a_value_is_no_field() {
    let limits = limits(512);
    let mut hash = Hash::new();
    hash.set(b"a", b"b", &limits);
    assert!(hash.get(b"b").is_none() && !hash.contains(b"b") && !hash.remove(b"b"));
    hash.set(b"b", b"a", &limits);
    assert!(hash.remove(b"a"));
    assert_eq!(contents(&hash), Model::from([(b"b".to_vec(), b"a".to_vec())]));
}

#[test]
fn a_loaded_listpack_must_be_a_hash() {
    let load = |entries: &[&str]| {
        let mut pack = ListPack::new();
        entries.iter().for_each(|entry| pack.push_back(entry.as_bytes()));
        Hash::from_listpack(pack, &limits(2)).map(|hash| hash.encoding_name())
    };
    assert_eq!(load(&["a", "a", "b", "a"]), Ok("listpack"));
    assert_eq!(load(&["a", "1", "b", "1", "c", "1"]), Ok("hashtable"));
    assert!(load(&["a", "1", "b"]).is_err() && load(&["a", "1", "a", "2"]).is_err());
}

#[derive(Clone, Debug)]
enum Op {
    Set(Vec<u8>, Vec<u8>),
    Remove(Vec<u8>),
    Freeze,
}

fn text() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![
        6 => (0u8..40).prop_map(|n| n.to_string().into_bytes()),
        3 => (0u8..40).prop_map(|n| format!("field:{n}").into_bytes()),
        1 => prop::collection::vec(any::<u8>(), 0..300),
    ]
}

fn op() -> impl Strategy<Value = Op> {
    prop_oneof![
        6 => (text(), text()).prop_map(|(field, value)| Op::Set(field, value)),
        3 => text().prop_map(Op::Remove),
        1 => Just(Op::Freeze),
    ]
}

proptest! {
    #[test]
    fn is_a_map(ops in prop::collection::vec(op(), 0..200), entries in 0usize..40, seed: u64) {
        let limits = limits(entries);
        let (mut hash, mut model, mut frozen) = (Hash::new(), Model::new(), Vec::new());
        for op in ops {
            match op {
                Op::Set(field, value) => {
                    let new = hash.set(&field, &value, &limits);
                    prop_assert_eq!(hash.get(&field).map(|v| v.to_bytes().into_owned()), Some(value.clone()));
                    prop_assert_eq!(new, model.insert(field, value).is_none());
                }
                Op::Remove(field) => {
                    prop_assert_eq!(hash.remove(&field), model.remove(&field).is_some());
                    prop_assert!(!hash.contains(&field));
                }
                Op::Freeze => frozen.push((hash.clone(), model.clone())),
            }
            prop_assert_eq!(hash.len(), model.len());
        }
        prop_assert_eq!(contents(&hash), model.clone());
        for (hash, model) in frozen {
            prop_assert_eq!(contents(&hash), model);
        }
        let mut scanned = Vec::new();
        let mut cursor = 0;
        loop {
            cursor = hash.scan(cursor, 7, |field, value| {
                scanned.push((field.to_bytes().into_owned(), value.to_bytes().into_owned()));
            });
            if cursor == 0 {
                break;
            }
        }
        prop_assert_eq!(scanned.len(), model.len());
        prop_assert_eq!(scanned.into_iter().collect::<Model>(), model.clone());
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        let drawn: Model = hash
            .random_distinct(5, &mut rng)
            .map(|(field, value)| (field.to_bytes().into_owned(), value.to_bytes().into_owned()))
            .collect();
        prop_assert_eq!(drawn.len(), model.len().min(5));
        prop_assert!(drawn.iter().all(|(field, value)| model.get(field) == Some(value)));
        prop_assert_eq!(hash.random(&mut rng).is_some(), !model.is_empty());
    }
}
