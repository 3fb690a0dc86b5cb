//! The set: an intset or a listpack while small, a persistent hash table beyond.
//!
//! The thresholds, and which form follows which, are Redis's, as OBJECT ENCODING shows them; a set never
//! goes back to a smaller form by losing members.

mod expiring;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::collections::HashSet;

use rand::{Rng, RngExt};

use super::entry::{Entry, Needle, all_distinct};
use super::expiring::{Expiring, Timed, memory_of_times};
use super::hash_trie::{HashTrie, Members, Shape};
use super::intset::IntSet;
use super::listpack::ListPack;
use super::thin::{OneOf, ThinBox, Which};
use super::{Corrupt, Mover};

/// The directives that decide the encoding of sets, and the seed that keys the hash of new tables.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SetLimits {
    /// `set-max-intset-entries`: the most members of an intset. Default 512.
    pub max_intset_entries: usize,
    /// `set-max-listpack-entries`: the most members of a listpack. Default 128.
    pub max_listpack_entries: usize,
    /// `set-max-listpack-value`: the longest member of a listpack, in bytes. Default 64.
    pub max_listpack_value: usize,
    /// A per-process secret, so that an attacker cannot choose members that collide.
    pub hash_seed: u64,
}

impl SetLimits {
    /// The default limits for sets, with the given hash seed.
    pub fn with_seed(hash_seed: u64) -> Self {
        SetLimits { max_intset_entries: 512, max_listpack_entries: 128, max_listpack_value: 64, hash_seed }
    }

    /// The maximum number of members of an intset. Its format allows no more than 2^30, whatever the directive says.
    fn intset_entries(&self) -> usize {
        self.max_intset_entries.min(1 << 30)
    }

    fn admits_to_listpack(&self, members: usize, longest: usize) -> bool {
        members < self.max_listpack_entries && longest <= self.max_listpack_value
    }
}

/// A collection of distinct byte strings. It is one machine word in size.
#[derive(Debug, Clone)]
#[repr(transparent)]
pub struct Set {
    repr: OneOf<ThinBox<Timed<Set>, 3>, Encoded>,
}

/// The members of a set in one of their encodings. Those of a set in which members expire are never an intset.
type Encoded = OneOf<ListPack, ThinBox<HashTrie<Members>, 1>, IntSet>;

use Which::{First as Packed, Second as Table, Third as Ints};

fn table(limits: &SetLimits) -> ThinBox<HashTrie<Members>, 1> {
    ThinBox::new(HashTrie::new(limits.hash_seed))
}

impl Set {
    fn of(members: Encoded) -> Self {
        Set { repr: OneOf::second(members) }
    }

    #[inline]
    fn members(&self) -> &Encoded {
        let mut set = self;
        loop {
            match set.repr.get() {
                Which::First(timed) => set = &timed.elements,
                Which::Second(members) => return members,
                Which::Third(never) => match *never {},
            }
        }
    }

    #[inline]
    fn members_mut(&mut self) -> &mut Encoded {
        let mut set = self;
        loop {
            match set.repr.get_mut() {
                Which::First(timed) => set = &mut timed.elements,
                Which::Second(members) => return members,
                Which::Third(never) => match *never {},
            }
        }
    }

    /// An empty set in the encoding that suits the member `first` and `expected` members in all.
    pub fn for_member(first: &[u8], expected: usize, limits: &SetLimits) -> Self {
        let members = if Needle::new(first).int().is_some() && expected <= limits.max_intset_entries {
            OneOf::third(IntSet::new())
        } else if expected <= limits.max_listpack_entries {
            OneOf::first(ListPack::new())
        } else {
            OneOf::second(table(limits))
        };
        Set::of(members)
    }

    /// An empty set to load `expected` members into one by one, as an RDB file lists them.
    pub fn for_loading(expected: usize, limits: &SetLimits) -> Self {
        if expected <= limits.intset_entries() {
            Set::of(OneOf::third(IntSet::new()))
        } else {
            Set::of(OneOf::second(table(limits)))
        }
    }

    /// Builds a set from a loaded intset, in the encoding that its size requires.
    pub fn from_intset(ints: IntSet, limits: &SetLimits) -> Self {
        let mut set = Set::of(OneOf::third(ints));
        if set.len() > limits.intset_entries() {
            set.become_table(limits);
        }
        set
    }

    /// Builds a set from a loaded listpack, in the encoding that its size requires. Refuses a duplicate member.
    pub fn from_listpack(pack: ListPack, limits: &SetLimits) -> Result<Self, Corrupt> {
        if !all_distinct(pack.iter()) {
            return Err(Corrupt {
                structure: "listpack of a set",
                at: 0,
                what: "a member stands in it twice",
            });
        }
        let mut set = Set::of(OneOf::first(pack));
        if set.len() > limits.max_listpack_entries {
            set.become_table(limits);
        }
        Ok(set)
    }

    /// The number of members in the set.
    pub fn len(&self) -> usize {
        match self.members().get() {
            Ints(ints) => ints.len(),
            Packed(pack) => pack.len(),
            Table(table) => table.len(),
        }
    }

    /// Whether the set has no members.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The name that OBJECT ENCODING reports: `intset`, `listpack`, `listpackex` or `hashtable`.
    pub fn encoding_name(&self) -> &'static str {
        match self.members().get() {
            Ints(_) => "intset",
            Packed(_) if self.times().is_some() => "listpackex",
            Packed(_) => "listpack",
            Table(_) => "hashtable",
        }
    }

    /// The intset, if the set has that encoding. Its bytes go into an RDB file unchanged.
    pub fn as_intset(&self) -> Option<&IntSet> {
        if let Ints(ints) = self.members().get() { Some(ints) } else { None }
    }

    /// The listpack, if the set has that encoding. Its bytes go into an RDB file unchanged.
    pub fn as_listpack(&self) -> Option<&ListPack> {
        if let Packed(pack) = self.members().get() { Some(pack) } else { None }
    }

    /// Statistics on the table's leaves, if the set is encoded as a table.
    pub fn table_shape(&self) -> Option<Shape> {
        if let Table(table) = self.members().get() { Some(table.shape()) } else { None }
    }

    /// The set's memory in bytes. It is counted, so no samples are needed.
    pub fn memory_usage(&self, _samples: usize) -> usize {
        memory_of_times(self)
            + match self.members().get() {
                Ints(ints) => ints.memory_usage(),
                Packed(pack) => pack.memory_usage(),
                Table(table) => table.memory_usage(),
            }
    }

    /// One step of defragmentation; see [`Mover`].
    pub fn defrag(&mut self, mover: &mut Mover, from: usize) -> Option<usize> {
        if let Which::First(timed) = self.repr.get_mut() {
            return timed.at_step(mover, from).defrag(mover, from, Set::defrag);
        }
        match self.members_mut().get_mut() {
            Ints(ints) => ints.defrag(mover),
            Packed(pack) => pack.defrag(mover),
            Table(table) => table.at_step(mover, from).defrag(mover, from),
        }
    }

    /// Called before a command adds `adding` members: converts a small encoding to a table at once if that number alone
    /// exceeds its limit.
    pub fn prepare_growth(&mut self, adding: usize, limits: &SetLimits) {
        let limit = match self.members().get() {
            Ints(_) => limits.max_intset_entries,
            Packed(_) => limits.max_listpack_entries,
            Table(_) => return,
        };
        if adding > limit {
            self.become_table(limits);
        }
    }

    /// Adds a member. Returns whether it is new.
    #[inline]
    pub fn add(&mut self, member: &[u8], limits: &SetLimits) -> bool {
        match self.members_mut().get_mut() {
            Table(table) => table.insert(member, &[]),
            Ints(_) => self.add_to_ints(&Needle::new(member), limits),
            Packed(pack) => {
                let member = Needle::new(member);
                let is_new = pack.find(&member).is_none();
                if is_new {
                    self.push_to_packed(&member, limits);
                }
                is_new
            }
        }
    }

    /// Adds members like [`Self::add`], and calls `added` with each new one. A listpack is not searched for each: its
    /// members are kept in a table meanwhile.
    ///
    /// # Errors
    /// Returns the first error from `added`.
    pub fn try_extend<'a, E>(
        &mut self,
        members: impl Iterator<Item = Entry<'a>>,
        limits: &SetLimits,
        mut added: impl FnMut(Entry<'a>) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut packed: HashSet<Cow<'a, [u8]>, ahash::RandomState> = HashSet::default();
        for member in members {
            let is_new = if let Packed(pack) = self.members().get() {
                if packed.is_empty() {
                    packed.extend(pack.iter().map(|known| Cow::Owned(known.to_bytes().into_owned())));
                }
                let is_new = packed.insert(member.to_bytes());
                if is_new {
                    member.with_bytes(|bytes| self.push_to_packed(&Needle::new(bytes), limits));
                }
                is_new
            } else {
                member.with_bytes(|bytes| self.add(bytes, limits))
            };
            if is_new {
                added(member)?;
            }
        }
        Ok(())
    }

    /// Removes a member with its expiry; says whether it was there.
    pub fn remove(&mut self, member: &[u8]) -> bool {
        self.persist(member);
        match self.members_mut().get_mut() {
            Table(table) => table.remove(member),
            Ints(ints) => Needle::new(member).int().is_some_and(|value| ints.remove(value)),
            Packed(pack) => match pack.find(&Needle::new(member)) {
                Some(position) => {
                    pack.remove_at(position);
                    true
                }
                None => false,
            },
        }
    }

    /// Whether `member` is in the set.
    pub fn contains(&self, member: &[u8]) -> bool {
        match self.members().get() {
            Table(table) => table.contains(member),
            Ints(ints) => Needle::new(member).int().is_some_and(|value| ints.contains(value)),
            Packed(pack) => pack.find(&Needle::new(member)).is_some(),
        }
    }

    /// [`Set::contains`] for the member of another value, which may be a number already.
    #[inline]
    pub fn contains_entry(&self, member: Entry<'_>) -> bool {
        match (member, self.as_intset()) {
            (Entry::Int(number), Some(ints)) => ints.contains(number),
            _ => member.with_bytes(|member| self.contains(member)),
        }
    }

    /// Prefetches `members`, for lookups that will follow.
    pub fn prefetch(&self, members: &[&[u8]]) {
        if let Table(table) = self.members().get() {
            table.prefetch(members);
        }
    }

    /// All members, in no particular order.
    pub fn iter(&self) -> impl Iterator<Item = Entry<'_>> {
        let (ints, pack, table) = match self.members().get() {
            Ints(ints) => (Some(ints.iter().map(Entry::Int)), None, None),
            Packed(pack) => (None, Some(pack.iter()), None),
            Table(table) => (None, None, Some(table.iter().map(|(member, _)| Entry::Str(member)))),
        };
        let small = ints.into_iter().flatten().chain(pack.into_iter().flatten());
        small.chain(table.into_iter().flatten())
    }

    /// A uniformly random member of the set.
    pub fn random(&self, rng: &mut (impl Rng + ?Sized)) -> Option<Entry<'_>> {
        if self.is_empty() { None } else { self.member_at(rng.random_range(0..self.len())) }
    }

    /// `count` different members drawn uniformly, or all of them if there are no more.
    pub fn random_distinct(
        &self,
        count: usize,
        rng: &mut (impl Rng + ?Sized),
    ) -> impl Iterator<Item = Entry<'_>> {
        /// From this count on, neighbouring ranks share cache lines.
        const MANY: usize = 1024;
        let mut ranks = rand::seq::index::sample(rng, self.len(), count.min(self.len())).into_vec();
        if ranks.len() >= MANY && matches!(self.members().get(), Table(_)) {
            ranks.sort_unstable();
        }
        let by_rank = self.by_rank(ranks.len());
        ranks.into_iter().filter_map(by_rank)
    }

    /// Finds the member of a rank in the order of [`Self::iter`], for this many lookups.
    pub fn by_rank<'a>(&'a self, lookups: usize) -> impl Fn(usize) -> Option<Entry<'a>> {
        let packed = self.as_listpack().map(|pack| pack.getter(lookups));
        move |rank| packed.as_ref().map_or_else(|| self.member_at(rank), |get| get(rank))
    }

    /// A table of `count` different members drawn uniformly, with their expiry. `None` if this set is no table.
    pub fn random_subtable(
        &self,
        count: usize,
        rng: &mut (impl Rng + ?Sized),
        limits: &SetLimits,
    ) -> Option<Set> {
        let Table(_) = self.members().get() else { return None };
        let mut subset = table(limits);
        for member in self.random_distinct(count, rng) {
            member.with_bytes(|member| subset.insert(member, &[]));
        }
        let mut subset = Set::of(OneOf::second(subset));
        subset.adopt_expiries(self, i64::min, limits);
        Some(subset)
    }

    /// Takes out `count` different members drawn uniformly, or all of them if there are no more.
    pub fn pop_distinct(&mut self, count: usize, rng: &mut (impl Rng + ?Sized)) -> Vec<Vec<u8>> {
        let members: Vec<Vec<u8>> =
            self.random_distinct(count, rng).map(|member| member.to_bytes().into_owned()).collect();
        members.iter().for_each(|member| {
            self.remove(member);
        });
        members
    }

    /// Calls `visit` with at least `count` members from `cursor` on, as far as there are any, and returns the
    /// cursor to go on with, 0 at the end; a small set is visited whole. A member that is there from the first
    /// call to the last is visited.
    pub fn scan(&self, cursor: u64, count: usize, mut visit: impl FnMut(Entry<'_>)) -> u64 {
        match self.members().get() {
            Table(table) => table.scan(cursor, count, |member, _| visit(Entry::Str(member))),
            _ => {
                self.iter().for_each(visit);
                0
            }
        }
    }

    /// Converts the set to an intset if all members are integers and few enough, as SINTERSTORE and similar commands do
    /// with their result. Returns whether it is an intset now.
    pub fn become_intset(&mut self, limits: &SetLimits) -> bool {
        if self.as_intset().is_some() {
            return true;
        }
        if self.len() > limits.intset_entries() || self.times().is_some() {
            return false;
        }
        let mut ints = IntSet::new();
        for member in self.iter() {
            let Some(value) = member.with_bytes(|bytes| Needle::new(bytes).int()) else { return false };
            ints.add(value);
        }
        *self.members_mut() = OneOf::third(ints);
        true
    }

    fn member_at(&self, rank: usize) -> Option<Entry<'_>> {
        match self.members().get() {
            Ints(ints) => ints.get(rank).map(Entry::Int),
            Packed(pack) => pack.get(rank),
            Table(table) => table.entry_at(rank).map(|(member, _)| Entry::Str(member)),
        }
    }

    fn add_to_ints(&mut self, member: &Needle<'_>, limits: &SetLimits) -> bool {
        let Ints(ints) = self.members_mut().get_mut() else { unreachable!("the caller looked at the form") };
        if let Some(value) = member.int() {
            let added = ints.add(value);
            if added && ints.len() > limits.intset_entries() {
                self.become_table(limits);
            }
            return added;
        }
        let ends = [ints.min(), ints.max()];
        let longest = ends.into_iter().flatten().map(|value| Entry::Int(value).byte_len()).max().unwrap_or(0);
        if limits.admits_to_listpack(ints.len(), longest.max(member.bytes().len())) {
            let members = ints.iter().map(Entry::Int).chain([Entry::Str(member.bytes())]);
            let pack = ListPack::from_entries(members);
            *self.members_mut() = OneOf::first(pack);
            true
        } else {
            self.become_table(limits).insert(member.bytes(), &[])
        }
    }

    /// Adds a member that the listpack lacks.
    fn push_to_packed(&mut self, member: &Needle<'_>, limits: &SetLimits) {
        let Packed(pack) = self.members_mut().get_mut() else {
            unreachable!("the caller looked at the form")
        };
        let len = member.bytes().len();
        if limits.admits_to_listpack(pack.len(), len) && pack.has_room_for(len) {
            pack.push_back_needle(member);
        } else {
            self.become_table(limits).insert(member.bytes(), &[]);
        }
    }

    /// Converts the small encoding to a table, and returns the table.
    fn become_table(&mut self, limits: &SetLimits) -> &mut HashTrie<Members> {
        let mut table = table(limits);
        for member in self.iter() {
            member.with_bytes(|bytes| table.insert(bytes, &[]));
        }
        *self.members_mut() = OneOf::second(table);
        match self.members_mut().get_mut() {
            Table(table) => table,
            _ => unreachable!("it was made a table above"),
        }
    }
}
