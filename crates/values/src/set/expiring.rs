//! The expiry of a set's members; see [`crate::expiring`].

use super::{Entry, ListPack, OneOf, Set, SetLimits, ThinBox, Which};
use crate::expiring::{Expiring, Timed};
use crate::schedule::Schedule;

/// The length of the longest integer's decimal form.
const LONGEST_INT_BYTES: usize = 20;

impl Set {
    /// Gives each member the expiry that it has in `source`, if any. `choose` decides between that and one that it has already.
    pub fn adopt_expiries(&mut self, source: &Set, choose: fn(i64, i64) -> i64, limits: &SetLimits) {
        let Some(times) = source.times() else { return };
        // The smaller side is walked, so that a small result of large sets stays cheap.
        let few = (self.len() < times.len()).then(|| self.clone());
        let mut adopt = |member: &[u8], at_ms: i64| {
            if self.contains(member) {
                let at_ms = self.expiry_ms(member).map_or(at_ms, |own_ms| choose(own_ms, at_ms));
                self.expire_at(member, at_ms, limits);
            }
        };
        match few {
            Some(few) => few.iter().for_each(|member| {
                member.with_bytes(|member| times.get(member).map(|at_ms| adopt(member, at_ms)));
            }),
            None => times.iter().for_each(|(member, at_ms)| member.with_bytes(|member| adopt(member, at_ms))),
        }
    }

    #[inline]
    fn times_mut(&mut self) -> Option<&mut Schedule> {
        if let Which::First(timed) = self.repr.get_mut() { Some(&mut timed.times) } else { None }
    }

    /// Moves the members into the box that has a schedule. An intset first takes the encoding that Redis would report.
    fn make_room_for_times(&mut self, limits: &SetLimits) {
        if let Some(ints) = self.as_intset() {
            if ints.len() <= limits.max_listpack_entries && limits.max_listpack_value >= LONGEST_INT_BYTES {
                *self.members_mut() = OneOf::first(ListPack::from_entries(ints.iter().map(Entry::Int)));
            } else {
                self.become_table(limits);
            }
        }
        let members = std::mem::replace(self, Set::for_loading(0, limits));
        self.repr = OneOf::first(ThinBox::new(Timed::new(members)));
    }
}

impl Expiring for Set {
    type Limits = SetLimits;

    #[inline]
    fn times(&self) -> Option<&Schedule> {
        if let Which::First(timed) = self.repr.get() { Some(&timed.times) } else { None }
    }

    fn len(&self) -> usize {
        Set::len(self)
    }

    fn contains(&self, member: &[u8]) -> bool {
        Set::contains(self, member)
    }

    fn remove(&mut self, member: &[u8]) -> bool {
        Set::remove(self, member)
    }

    fn prefetch(&self, names: &[&[u8]]) {
        Set::prefetch(self, names);
    }

    fn remove_earliest(&mut self, names: &[&[u8]]) {
        if let Which::First(timed) = self.repr.get_mut() {
            timed.remove_earliest(names);
        }
    }

    fn expire_at(&mut self, member: &[u8], at_ms: i64, limits: &SetLimits) {
        debug_assert!(self.contains(member), "only a member that is there has an expiry");
        if self.times().is_none() {
            self.make_room_for_times(limits);
        }
        self.times_mut().expect("the schedule was made above").set(member, at_ms, limits.hash_seed);
    }

    #[inline]
    fn persist(&mut self, member: &[u8]) -> bool {
        self.times_mut().is_some_and(|times| times.remove(member))
    }
}
