//! Computes how many slots each master gets: arithmetic without I/O.

use redoubt_wire::slot_set::SlotSet;
use redoubt_wire::slots::SLOT_COUNT;

/// Slots that change their owner. Nodes are given as indices into the caller's list of nodes.
#[derive(Debug, PartialEq)]
pub(super) struct Move {
    pub from: usize,
    pub to: usize,
    pub slots: SlotSet,
}

/// The first and the last slot of one of the masters of a new cluster.
pub(super) fn first_range(master: usize, masters: usize) -> (u16, u16) {
    let border = |at: usize| ((at * usize::from(SLOT_COUNT) + masters / 2) / masters) as u16;
    (border(master), border(master + 1) - 1)
}

/// Divides `total` in proportion to the weights, at least one of which is above 0. The parts add up exactly.
///
/// A part is rounded up rather than down if `has` shows that it already has that much, so that rounding alone never
/// moves a slot.
pub(super) fn divide(total: usize, weights: &[f64], has: &[usize]) -> Vec<usize> {
    let sum: f64 = weights.iter().sum();
    let exact: Vec<f64> = weights.iter().map(|weight| total as f64 * weight / sum).collect();
    let mut parts: Vec<usize> = exact.iter().map(|part| *part as usize).collect();
    let claim = |at: usize| exact[at].fract() + f64::from(exact[at].fract() > 0.0 && has[at] > parts[at]);
    let mut order: Vec<usize> = (0..parts.len()).collect();
    order.sort_by(|a, b| claim(*b).total_cmp(&claim(*a)));
    let left = total - parts.iter().sum::<usize>();
    order[..left].iter().for_each(|at| parts[*at] += 1);
    parts
}

/// The moves after which each node has as many slots as `wanted` says. A node gives away its lowest slots.
pub(super) fn moves(owned: &[&SlotSet], wanted: &[usize]) -> Vec<Move> {
    let mut lacking: Vec<usize> =
        owned.iter().zip(wanted).map(|(has, wants)| wants.saturating_sub(has.len())).collect();
    let mut moves = Vec::new();
    for (from, has) in owned.iter().enumerate() {
        let mut spare = has.iter().take(has.len().saturating_sub(wanted[from]));
        for (to, lacks) in lacking.iter_mut().enumerate().filter(|(_, lacks)| **lacks > 0) {
            let slots: SlotSet = spare.by_ref().take(*lacks).collect();
            if slots.is_empty() {
                break;
            }
            *lacks -= slots.len();
            moves.push(Move { from, to, slots });
        }
    }
    moves
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn three_masters_get_the_ranges_that_the_guides_show() {
        assert_eq!([0, 1, 2].map(|at| first_range(at, 3)), [(0, 5460), (5461, 10922), (10923, 16383)]);
        assert_eq!(divide(16384, &[1.0; 3], &[5461, 5462, 5461]), [5461, 5462, 5461]);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(40))]
        #[test]
        fn moves_reach_the_shares_and_a_second_plan_is_empty(weights in prop::collection::vec(0..5u8, 1..12)) {
            let weights: Vec<f64> = weights.into_iter().chain([1]).map(|weight| f64::from(weight) / 10.0).collect();
            let ranges = (0..weights.len()).map(|at| first_range(at, weights.len()));
            let mut owned: Vec<SlotSet> = ranges.map(|(first, last)| (first..=last).collect()).collect();
            let counts = |owned: &[SlotSet]| owned.iter().map(SlotSet::len).collect::<Vec<_>>();
            let wanted = divide(16384, &weights, &counts(&owned));
            for Move { from, to, slots } in moves(&owned.iter().collect::<Vec<_>>(), &wanted) {
                prop_assert!(slots.without(&owned[from]).is_empty());
                owned[from] = owned[from].without(&slots);
                owned[to].extend(&slots);
            }
            prop_assert_eq!(&counts(&owned), &wanted);
            prop_assert!(weights.iter().zip(&wanted).all(|(weight, count)| (*weight == 0.0) == (*count == 0)));
            prop_assert_eq!(divide(16384, &weights, &wanted), wanted);
        }
    }
}
