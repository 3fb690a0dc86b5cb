//! Tests of a database in both layouts.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use rand::SeedableRng;
use rand_xoshiro::Xoshiro256PlusPlus;

use super::*;

fn database(layout: Layout) -> Database {
    Database::new(layout, RandomState::with_seeds(1, 2, 3, 4))
}

/// A test key. Many keys share a slot through their hash tags, and some are alone in theirs.
fn key(n: u32) -> Vec<u8> {
    format!("{{{}}}:{n}", n % 7 * (n % 3)).into_bytes()
}

fn put(db: &mut Database, n: u32, expiry_ms: Option<i64>) {
    let key = key(n);
    db.insert(db.hash(&key), Object::new_int(&key, n.into(), expiry_ms));
}

fn scanned(db: &Database) -> Vec<Vec<u8>> {
    let (mut cursor, mut seen) = (0, Vec::new());
    loop {
        cursor = db.scan(cursor, |object| seen.push(object.key().to_vec()));
        if cursor == 0 {
            return seen;
        }
    }
}

proptest! {
    #[test]
    fn both_layouts_hold_the_same_keys(ops in prop::collection::vec((0..400u32, 0..4u8), 0..600)) {
        for layout in [Layout::Together, Layout::BySlot] {
            let (mut db, mut model) = (database(layout), BTreeMap::new());
            for &(n, op) in &ops {
                let key = key(n);
                let hash = db.hash(&key);
                match (op, model.contains_key(&key)) {
                    (0 | 1, false) => {
                        let expiry = (op == 1).then_some(5);
                        put(&mut db, n, expiry);
                        model.insert(key, expiry.is_some());
                    }
                    (2, _) => prop_assert_eq!(db.remove(hash, &key).is_some(), model.remove(&key).is_some()),
                    _ => {
                        let Some(mut object) = db.find_mut(hash, &key) else { continue };
                        let expires = object.expires();
                        object.set_expiry((!expires).then_some(7));
                        model.insert(key, !expires);
                    }
                }
            }
            prop_assert_eq!(db.len(), model.len());
            prop_assert_eq!(db.expiring(), model.values().filter(|expires| **expires).count());
            let mut sampled = 0;
            db.sample_expiring(0, usize::MAX, |_| sampled += 1);
            prop_assert_eq!(sampled, db.expiring());
            prop_assert_eq!(db.stats().len, model.len());
            if layout == Layout::BySlot {
                prop_assert_eq!(db.memory_overhead(), db.each_table().map(Table::bucket_bytes).sum::<usize>());
            }
            prop_assert!(model.keys().all(|key| db.find(db.hash(key), key).is_some()));
            let seen: BTreeSet<_> = scanned(&db).into_iter().collect();
            prop_assert!(seen.iter().eq(model.keys()));
        }
    }

    #[test]
    fn a_walk_meets_what_stays_once_while_others_come_and_go(
        changes in prop::collection::vec((1000..3000u32, 0..40u32, any::<bool>()), 0..200),
    ) {
        let mut db = database(Layout::BySlot);
        (0..500).for_each(|n| put(&mut db, n, None));
        let (mut from, mut met) = (Some(0), BTreeMap::<Vec<u8>, u32>::new());
        let mut changes = changes.into_iter();
        while let Some(position) = from {
            let mut walked = Vec::new();
            from = db.walk(position, |object| walked.push(object.key().to_vec()));
            for key in walked {
                let at = db.position(db.hash(&key));
                prop_assert!(at >= position && from.is_none_or(|next| at < next));
                *met.entry(key).or_default() += 1;
            }
            let Some((first, many, come)) = changes.next() else { continue };
            for n in first..first + many {
                let key = key(n);
                let hash = db.hash(&key);
                match (come, db.find(hash, &key).is_some()) {
                    (true, false) => put(&mut db, n, None),
                    (false, true) => drop(db.remove(hash, &key)),
                    _ => {}
                }
            }
        }
        prop_assert!((0..500).all(|n| met.get(&key(n)) == Some(&1)));
    }
}

#[test]
fn random_keys_come_from_all_slots_by_their_number_of_keys() {
    let mut db = database(Layout::BySlot);
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(1);
    assert!(db.random(&mut rng).is_none());
    // Insert nine keys that share a slot, and one that is alone in its slot.
    for key in (0..9).map(|n| format!("{{a}}{n}")).chain(["b".into()]) {
        db.insert(db.hash(key.as_bytes()), Object::new_int(key.as_bytes(), 1, None));
    }
    let alone = (0..10_000).filter(|_| db.random(&mut rng).is_some_and(|o| o.key() == b"b")).count();
    assert!((800..1200).contains(&alone), "{alone} of 10,000");
}

#[test]
fn a_sample_of_expiring_keys_finds_each_in_a_bounded_number_of_steps() {
    let mut db = database(Layout::BySlot);
    (0..2000).for_each(|n| put(&mut db, n, (n % 100 == 0).then_some(1)));
    let (mut cursor, mut found) = (0, BTreeSet::new());
    loop {
        cursor = db.sample_expiring(cursor, 3, |object| {
            found.insert(object.key().to_vec());
        });
        if cursor == 0 {
            break;
        }
    }
    assert_eq!(found.len(), 20);
}

#[test]
fn random_samples_reach_every_key_with_an_expiry_although_few_slots_have_any() {
    for layout in [Layout::Together, Layout::BySlot] {
        let (mut db, mut rng) = (database(layout), Xoshiro256PlusPlus::seed_from_u64(1));
        (0..2000).for_each(|n| put(&mut db, n, (n % 7 < 3).then_some(5)));
        let mut seen = BTreeSet::new();
        for _ in 0..20_000 {
            let cursor = db.random_expiring_cursor(&mut rng);
            db.sample_expiring(cursor, 1, |object| _ = seen.insert(object.key().to_vec()));
        }
        assert_eq!(seen.len(), db.expiring(), "{layout:?}");
    }
}
