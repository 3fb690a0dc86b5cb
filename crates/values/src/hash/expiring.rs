//! The expiry of a hash's fields.
//!
//! The first expiry moves the fields into a box, beside a schedule of their times. Other hashes pay nothing for that. A hash
//! only stores the times: an expired field is there until the engine removes it.

use super::super::schedule::Schedule;
use super::{Entry, Hash, HashLimits, OneOf, ThinBox, Which};
use crate::Mover;
use crate::memory::defrag::in_two_parts;

/// A hash in which a field has, or once had, an expiry.
#[derive(Debug, Clone)]
#[repr(align(8))]
pub(super) struct Expiring {
    /// The hash's fields, as a listpack or a table.
    pub(super) fields: Hash,
    times: Schedule,
}

impl Expiring {
    /// One step of defragmentation: the fields come first, then their times.
    pub(super) fn defrag(&mut self, mover: &mut Mover, from: usize) -> Option<usize> {
        in_two_parts(from, self.fields.len(), |is_second, from| match is_second {
            false => self.fields.defrag(mover, from),
            true => self.times.defrag(mover, from),
        })
    }
}

impl Hash {
    /// The expiry times of the hash's fields; `None` if no field ever had one.
    #[inline]
    pub(super) fn times(&self) -> Option<&Schedule> {
        if let Which::Third(expiring) = self.repr.get() { Some(&expiring.times) } else { None }
    }

    #[inline]
    fn times_mut(&mut self) -> Option<&mut Schedule> {
        if let Which::Third(expiring) = self.repr.get_mut() { Some(&mut expiring.times) } else { None }
    }

    /// When a field expires, in Unix ms.
    #[inline]
    pub fn expiry_ms(&self, field: &[u8]) -> Option<i64> {
        self.times()?.get(field)
    }

    /// The earliest expiry of any field.
    #[inline]
    pub fn next_expiry_ms(&self) -> Option<i64> {
        self.times()?.iter().next().map(|(_, at_ms)| at_ms)
    }

    /// Whether any field's expiry lies before `now_ms`.
    #[inline]
    pub fn has_expired(&self, now_ms: i64) -> bool {
        self.next_expiry_ms().is_some_and(|at_ms| at_ms < now_ms)
    }

    /// The fields that expire with their times, the earliest first.
    pub fn expiries(&self) -> impl Iterator<Item = (Entry<'_>, i64)> {
        self.times().into_iter().flat_map(Schedule::iter)
    }

    /// Whether a field's expiry lies before `now_ms`.
    #[inline]
    pub fn is_expired(&self, field: &[u8], now_ms: i64) -> bool {
        self.expiry_ms(field).is_some_and(|at_ms| at_ms < now_ms)
    }

    /// The value of a field that has not expired at `now_ms`.
    #[inline]
    pub fn get_live(&self, field: &[u8], now_ms: i64) -> Option<Entry<'_>> {
        self.get(field).filter(|_| !self.is_expired(field, now_ms))
    }

    /// How many fields have expired at `now_ms`.
    #[inline]
    pub fn count_expired(&self, now_ms: i64) -> usize {
        self.times().map_or(0, |times| times.count_before(now_ms))
    }

    /// The fields that have expired at `now_ms`, the earliest first.
    pub fn expired(&self, now_ms: i64) -> impl Iterator<Item = Entry<'_>> {
        self.expiries().take_while(move |(_, at_ms)| *at_ms < now_ms).map(|(field, _)| field)
    }

    /// Sets the expiry of a field, which must exist.
    pub fn expire_at(&mut self, field: &[u8], at_ms: i64, limits: &HashLimits) {
        debug_assert!(self.contains(field), "only a field that is there has an expiry");
        if self.times().is_none() {
            let expiring = Expiring { fields: std::mem::take(self), times: Schedule::default() };
            self.repr = OneOf::third(ThinBox::new(expiring));
        }
        self.times_mut().expect("the schedule was made above").set(field, at_ms, limits.hash_seed);
    }

    /// Removes a field's expiry. Returns whether it had one.
    #[inline]
    pub fn persist(&mut self, field: &[u8]) -> bool {
        self.times_mut().is_some_and(|times| times.remove(field))
    }
}
