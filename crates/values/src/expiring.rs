//! The expiry of elements: of the fields of a hash, and of the members of a set.
//!
//! The first expiry moves the elements into a box, beside a schedule of their times. Other values pay nothing for that. A
//! value only stores the times: an expired element is there until the engine removes it.

use std::borrow::Cow;

use crate::memory::count_ahead;
use crate::memory::defrag::in_two_parts;
use crate::schedule::Schedule;
use crate::{Entry, Mover};

/// A collection whose elements can expire, each by its name. Times are Unix ms, and an element has expired once its time
/// lies before `now_ms`.
pub trait Expiring: Clone {
    /// The directives that shape the collection.
    type Limits;

    /// The expiry times of the elements; `None` if none ever had one.
    fn times(&self) -> Option<&Schedule>;

    /// The number of elements, expired or not.
    fn len(&self) -> usize;

    /// Whether the element is there, expired or not.
    fn contains(&self, name: &[u8]) -> bool;

    /// Prefetches the first few of these elements, for lookups that will follow.
    fn prefetch(&self, names: &[&[u8]]);

    /// Removes an element with its expiry; says whether it was there.
    fn remove(&mut self, name: &[u8]) -> bool;

    /// Sets the expiry of an element, which must exist.
    fn expire_at(&mut self, name: &[u8], at_ms: i64, limits: &Self::Limits);

    /// Removes an element's expiry. Returns whether it had one.
    fn persist(&mut self, name: &[u8]) -> bool;

    /// Removes the elements with the earliest times, whose names the caller has from [`Expiring::expiries`].
    fn remove_earliest(&mut self, names: &[&[u8]]);

    /// Whether there are no elements.
    fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// [`Expiring::prefetch`] for the elements and their times.
    fn prefetch_with_times(&self, names: &[&[u8]]) {
        self.prefetch(names);
        self.times().inspect(|times| times.prefetch(names));
    }

    /// When an element expires.
    #[inline]
    fn expiry_ms(&self, name: &[u8]) -> Option<i64> {
        self.times()?.get(name)
    }

    /// The earliest expiry of any element.
    #[inline]
    fn next_expiry_ms(&self) -> Option<i64> {
        self.times()?.iter().next().map(|(_, at_ms)| at_ms)
    }

    /// The elements that expire with their times, the earliest first.
    fn expiries(&self) -> impl Iterator<Item = (Entry<'_>, i64)> {
        self.times().into_iter().flat_map(Schedule::iter)
    }

    /// Whether any element has expired.
    #[inline]
    fn has_expired(&self, now_ms: i64) -> bool {
        self.next_expiry_ms().is_some_and(|at_ms| at_ms < now_ms)
    }

    /// Whether this element has expired.
    #[inline]
    fn is_expired(&self, name: &[u8], now_ms: i64) -> bool {
        self.expiry_ms(name).is_some_and(|at_ms| at_ms < now_ms)
    }

    /// How many elements have expired.
    #[inline]
    fn count_expired(&self, now_ms: i64) -> usize {
        self.times().map_or(0, |times| times.count_before(now_ms))
    }

    /// The elements that have expired, the earliest first.
    fn expired(&self, now_ms: i64) -> impl Iterator<Item = Entry<'_>> {
        self.expiries().take_while(move |(_, at_ms)| *at_ms < now_ms).map(|(name, _)| name)
    }

    /// The collection without its expired elements. That costs one removal for each of them.
    fn live(&self, now_ms: i64) -> Cow<'_, Self> {
        let mut live = Cow::Borrowed(self);
        self.expired(now_ms).for_each(|name| _ = name.with_bytes(|name| live.to_mut().remove(name)));
        live
    }
}

/// The box of a collection in which an element has, or once had, an expiry.
#[derive(Debug, Clone)]
#[repr(align(8))]
pub(crate) struct Timed<T> {
    /// The collection without its times. It is never in such a box itself.
    pub elements: T,
    pub times: Schedule,
}

impl<T: Expiring> Timed<T> {
    pub fn new(elements: T) -> Self {
        Timed { elements, times: Schedule::default() }
    }

    /// See [`Expiring::remove_earliest`]. The times go all at once.
    pub fn remove_earliest(&mut self, names: &[&[u8]]) {
        self.times.remove_earliest(names.len());
        count_ahead(&mut self.elements, names, T::prefetch, T::remove);
    }

    /// One step of defragmentation: `defrag` moves the elements first, and then their times follow.
    pub fn defrag(
        &mut self,
        mover: &mut Mover,
        from: usize,
        defrag: fn(&mut T, &mut Mover, usize) -> Option<usize>,
    ) -> Option<usize> {
        in_two_parts(from, self.elements.len(), |is_second, from| match is_second {
            false => defrag(&mut self.elements, mover, from),
            true => self.times.defrag(mover, from),
        })
    }
}

/// The memory that the expiry of its elements adds to a collection, in bytes.
pub(crate) fn memory_of_times<T: Expiring>(value: &T) -> usize {
    value.times().map_or(0, |times| size_of::<Timed<T>>() + times.memory_usage())
}
