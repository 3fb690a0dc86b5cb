//! Tests of the tree against a sorted list, with copies that must never change.

use proptest::prelude::*;

use super::*;

/// The expected contents of a set: members with their scores, in order.
type Model = Vec<(f64, Vec<u8>)>;

fn order(a: &(f64, Vec<u8>), b: &(f64, Vec<u8>)) -> std::cmp::Ordering {
    a.0.partial_cmp(&b.0).unwrap().then_with(|| a.1.cmp(&b.1))
}

fn contents(set: &Ranked) -> Model {
    set.range(0..set.len()).map(|(member, score)| (score, member.to_vec())).collect()
}

/// Checks the tree's invariants and contents against the model.
fn check(set: &Ranked, model: &Model) {
    assert_eq!(set.len(), model.len());
    assert_eq!(&contents(set), model);
    let back: Model = set.range(0..set.len()).rev().map(|(member, score)| (score, member.to_vec())).collect();
    assert!(back.iter().rev().eq(model));
    check_children(set, &set.root, true);
    set.store.check_memory();
    for (rank, (score, member)) in model.iter().enumerate().step_by(model.len() / 50 + 1) {
        assert_eq!(set.score(member), Some(*score));
        assert_eq!(set.count_before(&Bound::before(*score, member)), rank);
        assert_eq!(set.count_before(&Bound::behind(*score, member)), rank + 1);
        assert_eq!(
            set.count_before(&Bound::of_score(*score, false)),
            model.partition_point(|m| m.0 < *score)
        );
        assert_eq!(
            set.count_before(&Bound::of_score(*score, true)),
            model.partition_point(|m| m.0 <= *score)
        );
        assert_eq!(set.get(rank), Some((member.as_slice(), *score)));
    }
    assert_eq!((set.get(model.len()), set.count_before(&Bound::END)), (None, model.len()));
}

/// Checks the invariants of branches. Returns the height.
fn check_children(set: &Ranked, children: &[Child], root: bool) -> usize {
    assert!(children.len() <= FANOUT && (root || !children.is_empty()));
    let heights = children.iter().map(|child| {
        let (first, count, head) = match &child.below {
            Some(below) => (below[0].first, below.iter().map(|child| child.count).sum(), below[0].head),
            None => {
                let leaf = set.store.leaf(child.head);
                assert!(leaf.len() == 1 || leaf.text_len() <= leaf::MAX_BYTES);
                (leaf.score(0), leaf.len(), child.head)
            }
        };
        assert_eq!((child.first, child.count, child.head), (first, count, head));
        child.below.as_ref().map_or(0, |below| 1 + check_children(set, below, false))
    });
    let heights: Vec<usize> = heights.collect();
    assert!(heights.iter().all(|height| *height == heights[0]));
    heights.first().copied().unwrap_or(0)
}

#[derive(Debug, Clone)]
enum Step {
    Insert(Vec<u8>, f64),
    Remove(Vec<u8>),
    RemoveRange(prop::sample::Index, usize),
    /// Adds many members at once, with scores going up or down from a given one.
    Run {
        from: u32,
        count: u32,
        step: i32,
    },
    Freeze,
}

fn any_member() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![
        20 => (0u32..2000).prop_map(|number| format!("member:{number}").into_bytes()),
        1 => (0usize..3).prop_map(|size| vec![b'x'; 1000 << size]),
    ]
}

fn any_step() -> impl Strategy<Value = Step> {
    let score = prop_oneof![(-3..3i32).prop_map(f64::from), -1e3..1e3f64, Just(f64::INFINITY), Just(-0.0)];
    prop_oneof![
        20 => (any_member(), score).prop_map(|(member, score)| Step::Insert(member, score)),
        10 => any_member().prop_map(Step::Remove),
        2 => (any::<prop::sample::Index>(), 1..400usize).prop_map(|(at, count)| Step::RemoveRange(at, count)),
        4 => (0..2000u32, 1..500u32, -1..=1).prop_map(|(from, count, step)| Step::Run { from, count, step }),
        1 => Just(Step::Freeze),
    ]
}

fn put(set: &mut Ranked, model: &mut Model, member: &[u8], score: f64) {
    let known = model.iter().position(|(_, other)| other == member);
    assert_eq!(set.insert(member, score), known.map(|at| model[at].0));
    if let Some(at) = known {
        if model[at].0 == score {
            return;
        }
        model.remove(at);
    }
    let new = (score, member.to_vec());
    let at = model.partition_point(|other| order(other, &new).is_lt());
    model.insert(at, new);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]
    #[test]
    fn equals_a_sorted_list_and_leaves_copies_alone(steps in prop::collection::vec(any_step(), 1..80)) {
        let (mut set, mut model, mut frozen) = (Ranked::new(1), Model::new(), Vec::new());
        for step in steps {
            match step {
                Step::Insert(member, score) => put(&mut set, &mut model, &member, score),
                Step::Remove(member) => {
                    let at = model.iter().position(|(_, other)| *other == member);
                    prop_assert_eq!(set.remove(&member), at.map(|at| model.remove(at).0));
                }
                Step::RemoveRange(at, count) if !model.is_empty() => {
                    let from = at.index(model.len());
                    let to = model.len().min(from + count);
                    set.remove_range(from..to);
                    model.drain(from..to);
                }
                Step::Run { from, count, step } => {
                    for number in from..from + count {
                        let score = f64::from(number as i32 * step);
                        put(&mut set, &mut model, format!("member:{number}").as_bytes(), score);
                    }
                }
                Step::Freeze => frozen.push((set.clone(), model.clone())),
                Step::RemoveRange(..) => {}
            }
        }
        check(&set, &model);
        frozen.iter().for_each(|(set, model)| check(set, model));
    }
}

fn filled(count: usize, score: impl Fn(usize) -> f64) -> Ranked {
    let mut set = Ranked::new(7);
    for number in 0..count {
        set.insert(format!("member:{number:013}").as_bytes(), score(number));
    }
    set
}

/// Maps a number to a scattered score below 2^32.
fn scatter(number: usize) -> f64 {
    (number as u32).wrapping_mul(0x9E37_79B9) as f64
}

#[test]
fn a_member_takes_28_bytes_besides_itself_at_most() {
    const COUNT: usize = 100_000;
    /// The score of a member by its number.
    type Score = fn(usize) -> f64;
    let orders: [(&str, Score); 5] = [
        ("ascending", |number| number as f64),
        ("descending", |number| -(number as f64)),
        ("scattered", scatter),
        ("fractions", |number| scatter(number) / 3e9),
        ("equal", |_| 0.0),
    ];
    for (name, score) in orders {
        let beside = filled(COUNT, score).memory_usage() as f64 / COUNT as f64 - 20.0;
        println!("{name}: {beside:.1} bytes a member");
        assert!(beside < 28.0, "{name}: {beside:.1} bytes a member");
    }
}

#[test]
fn memory_follows_the_number_of_members_down() {
    let mut set = filled(20_000, scatter);
    for number in 0..20_000 {
        if number % 10 != 0 {
            set.remove(format!("member:{number:013}").as_bytes());
        }
    }
    let beside = set.memory_usage() as f64 / 2000.0 - 20.0;
    assert!(beside < 40.0, "{beside:.1} bytes a member");
}

#[test]
fn a_scan_finds_once_what_stays_even_if_its_score_changes() {
    const COUNT: usize = 3000;
    let mut set = filled(COUNT, |_| 0.0);
    let (mut cursor, mut seen, mut round) = (0, Vec::new(), 0);
    loop {
        cursor = set.scan(cursor, 10, |member, _| seen.push(member.to_vec()));
        if cursor == 0 {
            break;
        }
        round += 1;
        for number in (round % 7..COUNT).step_by(7) {
            set.insert(format!("member:{number:013}").as_bytes(), scatter(number + round));
        }
        set.insert(format!("other:{round}").as_bytes(), 1.0);
    }
    seen.retain(|member| member.starts_with(b"member"));
    seen.sort();
    let expected = (0..COUNT).map(|number| format!("member:{number:013}").into_bytes());
    assert!(seen.into_iter().eq(expected));
}

#[test]
fn runs_are_added_at_either_end_and_in_the_middle_and_a_repeated_member_is_noticed() {
    let run = |number: usize| -> Model {
        Vec::from_iter(
            (number * RUN..(number + 1) * RUN).map(|n| ((n / 3) as f64, format!("{n:06}").into_bytes())),
        )
    };
    let insert = |set: &mut Ranked, run: &Model| {
        set.insert_new(&Vec::from_iter(run.iter().map(|(score, member)| (member, *score))))
    };
    let mut set = Ranked::new(7);
    for number in (0..70).rev().chain(71..140).chain([70]) {
        assert!(insert(&mut set, &run(number)));
    }
    check(&set, &(0..140).flat_map(run).collect());
    for repeated in [&b"000005"[..], b"new"] {
        assert!(!insert(&mut set.clone(), &vec![(1e9, b"new".to_vec()), (2e9, repeated.to_vec())]));
    }
}
