//! Tests of the one-word types against vectors and boxes.

use std::rc::Rc;

use proptest::prelude::*;

use super::*;

/// A test structure whose first four bytes give its length.
struct Counted;

impl Head for Counted {
    const TAG: usize = 2;
    const BYTES: usize = 4;

    fn len(head: &[u8]) -> usize {
        u32::from_le_bytes(head.try_into().expect("four bytes")) as usize
    }
}

fn counted(body: &[u8]) -> Vec<u8> {
    [&(body.len() as u32 + 4).to_le_bytes()[..], body].concat()
}

#[test]
fn a_word_is_a_word() {
    assert_eq!((size_of::<Thin<Counted>>(), align_of::<Thin<Counted>>()), (8, 1));
    assert_eq!(size_of::<OneOf<Thin<Counted>, ThinBox<u64, 1>>>(), 8);
}

#[test]
fn what_is_one_of_several_is_told_and_dropped_once() {
    type Both = OneOf<Thin<Counted>, ThinBox<Rc<u64>, 1>>;
    let shared = Rc::new(7);
    let mut values =
        vec![Both::first(Thin::new(&counted(b"abc"))), Both::second(ThinBox::new(shared.clone()))];
    values.extend(values.clone());
    assert_eq!(Rc::strong_count(&shared), 3);
    for pair in values.chunks_mut(2) {
        let [first, second] = pair else { panic!("pairs") };
        assert!(matches!(first.get(), Which::First(bytes) if bytes.ends_with(b"abc")));
        assert!(matches!(second.get(), Which::Second(number) if ***number == 7));
        if let Which::Second(number) = second.get_mut() {
            **number = Rc::new(8);
        }
    }
    assert_eq!(Rc::strong_count(&shared), 1);
}

#[test]
#[should_panic(expected = "the head tells the length")]
fn a_head_that_lies_is_refused() {
    Thin::<Counted>::new(&[9, 0, 0, 0, 1]);
}

#[test]
#[should_panic(expected = "the head tells the length")]
fn a_change_that_lies_is_refused() {
    Thin::<Counted>::new(&counted(b"abc")).splice(4, 0, 5, &[9, 0, 0, 0]);
}

proptest! {
    #[test]
    fn splices_are_those_of_a_vector(
        changes in prop::collection::vec((any::<prop::sample::Index>(), any::<prop::sample::Index>(), 0usize..200), 0..40),
    ) {
        let mut model = Vec::new();
        let mut thin = Thin::<Counted>::new(&counted(&model));
        for (at, old, new) in changes {
            let at = at.index(model.len() + 1);
            let old = old.index(model.len() - at + 1);
            let filling: Vec<u8> = (0..new).map(|n| (n * 7 + at) as u8).collect();
            model.splice(at..at + old, filling.iter().copied());
            thin.splice(4 + at, old, new, &counted(&model)[..4]);
            thin.body_mut()[at..at + new].copy_from_slice(&filling);
            prop_assert_eq!(&*thin, counted(&model));
            prop_assert_eq!(&*thin.clone(), &*thin);
            prop_assert!(thin.capacity() >= thin.len());
        }
    }
}
