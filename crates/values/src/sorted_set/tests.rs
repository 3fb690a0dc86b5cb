//! Tests of both encodings of a sorted set against a sorted list, and of the thresholds between them.

use proptest::prelude::*;

use super::*;

fn limits() -> SortedSetLimits {
    SortedSetLimits { max_listpack_entries: 20, max_listpack_value: 8, hash_seed: 3 }
}

fn contents(set: &SortedSet) -> Vec<(f64, Vec<u8>)> {
    set.iter().map(|(member, score)| (score, member.to_bytes().into_owned())).collect()
}

#[test]
fn form_follows_number_and_length() {
    let mut set = SortedSet::new();
    for number in 0..20 {
        set.insert(number.to_string().as_bytes(), f64::from(number), &limits());
    }
    assert_eq!(set.encoding_name(), "listpack");
    set.insert(b"3", 100.5, &limits());
    assert_eq!(set.encoding_name(), "listpack");
    let mut long = set.clone();
    set.insert(b"one more", 0.0, &limits());
    assert_eq!((set.encoding_name(), set.len()), ("skiplist", 21));
    long.remove(b"3");
    long.insert(b"123456789", 0.0, &limits());
    assert_eq!((long.encoding_name(), long.len()), ("skiplist", 20));
    let mut few = SortedSet::new();
    few.prepare_growth(21, &limits());
    assert_eq!(few.encoding_name(), "skiplist");
    assert_eq!(SortedSet::for_members(20, 8, &limits()).encoding_name(), "listpack");
    assert_eq!(SortedSet::for_members(1, 9, &limits()).encoding_name(), "skiplist");
}

#[test]
fn a_loaded_listpack_is_checked() {
    let load = |elements: &[&str]| {
        let mut pack = ListPack::new();
        elements.iter().for_each(|element| pack.push_back(element.as_bytes()));
        SortedSet::from_listpack(pack, &limits()).map(|set| contents(&set))
    };
    assert_eq!(
        load(&["a", "-inf", "b", "1e+20"]).unwrap(),
        [(f64::NEG_INFINITY, b"a".to_vec()), (1e20, b"b".to_vec())]
    );
    assert_eq!(load(&["b", "1", "a", "1"]).unwrap(), [(1.0, b"a".to_vec()), (1.0, b"b".to_vec())]);
    for bad in [&["a"][..], &["a", "x"], &["a", "nan"], &["a", ""], &["a", "1", "a", "2"]] {
        assert!(load(bad).is_err(), "{bad:?}");
    }
}

#[test]
fn a_negative_zero_loses_its_sign_in_a_listpack_alone() {
    let bits = |set: &SortedSet| set.score(b"a").map(f64::to_bits);
    let (positive, negative) = (Some(0f64.to_bits()), Some((-0f64).to_bits()));
    let mut small = SortedSet::new();
    small.insert(b"a", -0.0, &limits());
    assert_eq!(bits(&small), positive);
    let mut loaded = SortedSet::for_loading(&limits());
    loaded.insert(b"a", -0.0, &limits());
    let mut with_long = loaded.clone();
    loaded.finish_loading(&limits());
    assert_eq!((loaded.encoding_name(), bits(&loaded)), ("listpack", positive));
    with_long.insert(b"too long for a listpack", 1.0, &limits());
    with_long.finish_loading(&limits());
    assert_eq!((with_long.encoding_name(), bits(&with_long)), ("skiplist", negative));
}

proptest! {
    #[test]
    fn equals_a_sorted_list(
        steps in prop::collection::vec(("[0-9a-c]{0,3}", prop_oneof![-3..3i32, 0..1i32], 0..5u32), 0..60),
        cut in any::<(prop::sample::Index, prop::sample::Index)>(),
    ) {
        let (mut set, mut model) = (SortedSet::new(), Vec::<(f64, Vec<u8>)>::new());
        for (member, score, kind) in steps {
            let member = member.into_bytes();
            let old = model.iter().position(|(_, other)| *other == member).map(|at| model.remove(at).0);
            if kind == 0 {
                prop_assert_eq!(set.remove(&member), old);
                continue;
            }
            let score = f64::from(score) / 2.0;
            prop_assert_eq!(set.insert(&member, score, &limits()), old);
            model.push((score, member));
            model.sort_by(|a, b| a.partial_cmp(b).unwrap());
        }
        prop_assert_eq!(contents(&set), model.clone());
        for (rank, (score, member)) in model.iter().enumerate() {
            prop_assert_eq!(set.rank(member), Some((rank, *score)));
            prop_assert_eq!(set.get(rank).map(|(member, _)| member.to_bytes().into_owned()), Some(member.clone()));
        }
        let (mut from, mut to) = (cut.0.index(model.len() + 1), cut.1.index(model.len() + 1));
        (from, to) = (from.min(to), from.max(to));
        let back = set.range(from..to).rev().map(|(member, score)| (score, member.to_bytes().into_owned()));
        prop_assert!(back.eq(model[from..to].iter().rev().cloned()));
        let frozen = set.clone();
        set.remove_range(from..to);
        prop_assert_eq!(contents(&frozen), model.clone());
        model.drain(from..to);
        prop_assert_eq!(contents(&set), model);
    }
}
