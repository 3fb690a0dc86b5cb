//! The expiry of a hash's fields; see [`crate::expiring`].

use super::{Entry, Hash, HashLimits, OneOf, ThinBox, Which};
use crate::expiring::{Expiring, Timed};
use crate::schedule::Schedule;

impl Hash {
    /// The value of a field that has not expired at `now_ms`.
    #[inline]
    pub fn get_live(&self, field: &[u8], now_ms: i64) -> Option<Entry<'_>> {
        self.get(field).filter(|_| !self.is_expired(field, now_ms))
    }

    #[inline]
    fn times_mut(&mut self) -> Option<&mut Schedule> {
        if let Which::Third(timed) = self.repr.get_mut() { Some(&mut timed.times) } else { None }
    }
}

impl Expiring for Hash {
    type Limits = HashLimits;

    #[inline]
    fn times(&self) -> Option<&Schedule> {
        if let Which::Third(timed) = self.repr.get() { Some(&timed.times) } else { None }
    }

    fn len(&self) -> usize {
        Hash::len(self)
    }

    fn contains(&self, field: &[u8]) -> bool {
        Hash::contains(self, field)
    }

    fn remove(&mut self, field: &[u8]) -> bool {
        Hash::remove(self, field)
    }

    fn prefetch(&self, names: &[&[u8]]) {
        Hash::prefetch(self, names);
    }

    fn remove_earliest(&mut self, names: &[&[u8]]) {
        if let Which::Third(timed) = self.repr.get_mut() {
            timed.remove_earliest(names);
        }
    }

    fn expire_at(&mut self, field: &[u8], at_ms: i64, limits: &HashLimits) {
        debug_assert!(self.contains(field), "only a field that is there has an expiry");
        if self.times().is_none() {
            self.repr = OneOf::third(ThinBox::new(Timed::new(std::mem::take(self))));
        }
        self.times_mut().expect("the schedule was made above").set(field, at_ms, limits.hash_seed);
    }

    #[inline]
    fn persist(&mut self, field: &[u8]) -> bool {
        self.times_mut().is_some_and(|times| times.remove(field))
    }
}
