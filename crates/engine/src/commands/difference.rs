//! The members that a difference leaves out, for SDIFF and ZDIFF, at a cost within the sum of the sets' sizes.
//!
//! Looking each member of the first set up in each other set would cost members times sets. So only sets of a size like
//! the first one's are looked into. The smaller ones are read once, and what they share with the first set is gathered.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::HashSet;

use redoubt_values::steps::step;
use redoubt_values::{Entry, Set};

use crate::error::CommandError;
use crate::room::Budget;

/// The number of lookups that cost about as much as gathering one member.
const LOOKUPS_PER_GATHERED: usize = 4;
/// About the memory that a gathered member takes in a growing table. Its name is not copied.
const GATHERED_BYTES: usize = 80;

/// A set or a sorted set that takes part in a difference.
pub trait Operand<'a>: Copy {
    /// The number of members.
    fn size(self) -> usize;
    /// Whether it has this member.
    fn has(self, member: &[u8]) -> bool;
    /// All members.
    fn members(self) -> impl Iterator<Item = Entry<'a>>;
}

impl<'a> Operand<'a> for &'a Set {
    fn size(self) -> usize {
        self.len()
    }

    fn has(self, member: &[u8]) -> bool {
        self.contains(member)
    }

    fn members(self) -> impl Iterator<Item = Entry<'a>> {
        self.iter()
    }
}

/// The members of the later sets of a difference.
pub struct Subtrahend<'a, S> {
    /// The large sets. The largest comes first, since it most likely has a member.
    large: Vec<S>,
    gathered: HashSet<Cow<'a, [u8]>, ahash::RandomState>,
}

impl<'a, S: Operand<'a>> Subtrahend<'a, S> {
    /// Prepares to subtract `others` from `first`, of which at most `most` members will be asked for. The budget pays for the gathered members.
    pub fn new(
        first: S,
        most: usize,
        others: impl Iterator<Item = S>,
        budget: &mut Budget,
    ) -> Result<Self, CommandError> {
        let (mut large, mut gathered) = (Vec::new(), HashSet::default());
        for other in others {
            if other.size() * LOOKUPS_PER_GATHERED >= first.size().min(most) {
                large.push(other);
                continue;
            }
            for member in other.members().map(Entry::to_bytes) {
                step();
                if first.has(&member) && gathered.insert(member) {
                    budget.spend(GATHERED_BYTES)?;
                }
            }
        }
        large.sort_by_key(|set| Reverse(set.size()));
        Ok(Subtrahend { large, gathered })
    }

    /// Whether the difference leaves out this member of the first set.
    pub fn has(&self, member: Entry<'_>) -> bool {
        member.with_bytes(|member| {
            self.gathered.contains(member) || self.large.iter().inspect(|_| step()).any(|set| set.has(member))
        })
    }
}

#[cfg(test)]
mod tests {
    use redoubt_values::steps::{assert_proportional, steps_of};

    use crate::testing::Harness;

    #[test]
    fn a_large_set_minus_many_small_ones_costs_the_sum_of_their_sizes() {
        for (add, element, command) in [("SADD", "m", "SDIFFSTORE out"), ("ZADD", "1 m", "ZDIFFSTORE out #")]
        {
            assert_proportional(20, |sets| {
                let mut h = Harness::new();
                let elements = |range: std::ops::Range<usize>| {
                    String::from_iter(range.map(|n| format!(" {element}{n}")))
                };
                h.run(&format!("{add} all{}", elements(0..10 * sets)));
                h.run(&format!("{add} half{}", elements(5 * sets..20 * sets)));
                let mut line = format!("{} all half", command.replace('#', &(sets + 2).to_string()));
                for set in 0..sets {
                    h.run(&format!("{add} {set}{}", elements(2 * set..2 * set + 3)));
                    line += &format!(" {set}");
                }
                steps_of(|| assert_eq!(h.run(&line), format!(":{}\r\n", 3 * sets - 1)))
            });
        }
    }
}
