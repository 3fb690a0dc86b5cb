//! The hash: a listpack of fields and values while small, a persistent hash table beyond.
//!
//! The thresholds are Redis's, as OBJECT ENCODING shows them; a hash never goes back to the listpack by losing fields.
//! A command that adds fields calls [`Hash::prepare_growth`] first, which checks all the fields that it adds.

mod expiring;
#[cfg(test)]
mod tests;

use rand::{Rng, RngExt};

use super::entry::{Entry, Needle, all_distinct};
use super::expiring::{Expiring, Timed, memory_of_times};
use super::hash_trie::{Fields, HashTrie, Shape};
use super::listpack::ListPack;
use super::thin::{OneOf, ThinBox, Which};
use super::{Corrupt, Mover};

/// The directives that shape hashes, and the seed that keys the hash of new tables.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HashLimits {
    /// `hash-max-listpack-entries`: the most fields of a listpack. Default 512.
    pub max_listpack_entries: usize,
    /// `hash-max-listpack-value`: the longest field or value in a listpack, in bytes. Default 64.
    pub max_listpack_value: usize,
    /// A per-process secret, so that an attacker cannot choose fields that collide.
    pub hash_seed: u64,
}

impl HashLimits {
    /// The default limits for hashes, with the given hash seed.
    pub fn with_seed(hash_seed: u64) -> Self {
        HashLimits { max_listpack_entries: 512, max_listpack_value: 64, hash_seed }
    }
}

/// A map from fields to values, all of them byte strings. It is one machine word in size.
#[derive(Debug, Clone)]
#[repr(transparent)]
pub struct Hash {
    repr: OneOf<ListPack, ThinBox<HashTrie<Fields>, 1>, ThinBox<Timed<Hash>, 2>>,
}

/// The encoding of a hash's fields.
enum Repr<Pack, Table> {
    /// A listpack in which fields and values alternate.
    Packed(Pack),
    Table(Table),
}

impl Hash {
    #[inline]
    fn repr(&self) -> Repr<&ListPack, &HashTrie<Fields>> {
        match self.repr.get() {
            Which::First(pack) => Repr::Packed(pack),
            Which::Second(table) => Repr::Table(table),
            Which::Third(timed) => timed.elements.repr(),
        }
    }

    #[inline]
    fn repr_mut(&mut self) -> Repr<&mut ListPack, &mut HashTrie<Fields>> {
        match self.repr.get_mut() {
            Which::First(pack) => Repr::Packed(pack),
            Which::Second(table) => Repr::Table(table),
            Which::Third(timed) => timed.elements.repr_mut(),
        }
    }

    /// An empty hash.
    pub fn new() -> Self {
        Hash { repr: OneOf::first(ListPack::new()) }
    }

    /// An empty hash to load `expected` fields into one by one, as an RDB file lists them.
    pub fn for_loading(expected: usize, limits: &HashLimits) -> Self {
        let mut hash = Hash::new();
        if expected > limits.max_listpack_entries {
            hash.become_table(limits);
        }
        hash
    }

    /// Builds a hash from a loaded listpack, in the encoding that its size requires. Refuses a field without a value,
    /// and a duplicate field.
    pub fn from_listpack(pack: ListPack, limits: &HashLimits) -> Result<Self, Corrupt> {
        let corrupt = |what| Corrupt { structure: "listpack of a hash", at: 0, what };
        if !pack.len().is_multiple_of(2) {
            return Err(corrupt("the last field has no value"));
        }
        if !all_distinct(pack.iter().step_by(2)) {
            return Err(corrupt("a field stands in it twice"));
        }
        let mut hash = Hash { repr: OneOf::first(pack) };
        if hash.len() > limits.max_listpack_entries {
            hash.become_table(limits);
        }
        Ok(hash)
    }

    /// The number of fields in the hash.
    pub fn len(&self) -> usize {
        match self.repr() {
            Repr::Packed(pack) => pack.len() / 2,
            Repr::Table(table) => table.len(),
        }
    }

    /// Whether the hash has no fields.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The name that OBJECT ENCODING reports: `listpack`, `listpackex` or `hashtable`.
    pub fn encoding_name(&self) -> &'static str {
        match self.repr() {
            Repr::Packed(_) if self.times().is_some() => "listpackex",
            Repr::Packed(_) => "listpack",
            Repr::Table(_) => "hashtable",
        }
    }

    /// The listpack, if the hash has that encoding. Its bytes go into an RDB file unchanged.
    pub fn as_listpack(&self) -> Option<&ListPack> {
        if let Repr::Packed(pack) = self.repr() { Some(pack) } else { None }
    }

    /// Statistics on the table's leaves, if the hash is encoded as a table.
    pub fn table_shape(&self) -> Option<Shape> {
        if let Repr::Table(table) = self.repr() { Some(table.shape()) } else { None }
    }

    /// The hash's memory in bytes. It is counted, so no samples are needed.
    pub fn memory_usage(&self, _samples: usize) -> usize {
        memory_of_times(self)
            + match self.repr() {
                Repr::Packed(pack) => pack.memory_usage(),
                Repr::Table(table) => table.memory_usage(),
            }
    }

    /// One step of defragmentation; see [`Mover`].
    pub fn defrag(&mut self, mover: &mut Mover, from: usize) -> Option<usize> {
        match self.repr.get_mut() {
            Which::First(pack) => pack.defrag(mover),
            Which::Second(table) => table.at_step(mover, from).defrag(mover, from),
            Which::Third(timed) => timed.at_step(mover, from).defrag(mover, from, Hash::defrag),
        }
    }

    /// Prepares for a command that sets `fields_and_values`: converts a listpack to a table at once if they are too
    /// many, or one of them is too long for it.
    pub fn prepare_growth(&mut self, fields_and_values: &[&[u8]], limits: &HashLimits) {
        let Repr::Packed(pack) = self.repr() else { return };
        let bytes = fields_and_values.iter().map(|text| text.len()).sum();
        if fields_and_values.len() / 2 > limits.max_listpack_entries
            || fields_and_values.iter().any(|text| text.len() > limits.max_listpack_value)
            || !pack.has_room_for(bytes)
        {
            self.become_table(limits);
        }
    }

    /// Converts a listpack to a table if a field or value in it is too long for a listpack.
    pub fn prepare_for_longest(&mut self, limits: &HashLimits) {
        if let Repr::Packed(pack) = self.repr()
            && pack.iter().any(|text| text.byte_len() > limits.max_listpack_value)
        {
            self.become_table(limits);
        }
    }

    /// Sets the value of a field and removes its expiry. Returns whether the field is new.
    #[inline]
    pub fn set(&mut self, field: &[u8], value: &[u8], limits: &HashLimits) -> bool {
        self.persist(field);
        self.update(field, value, limits)
    }

    /// Sets the value of a field, which keeps its expiry; says whether the field is new.
    pub fn update(&mut self, field: &[u8], value: &[u8], limits: &HashLimits) -> bool {
        let longest = field.len().max(value.len());
        let pack = match self.repr_mut() {
            Repr::Table(table) => return table.insert(field, value),
            Repr::Packed(pack)
                if longest <= limits.max_listpack_value && pack.has_room_for(field.len() + value.len()) =>
            {
                pack
            }
            Repr::Packed(_) => return self.become_table(limits).insert(field, value),
        };
        let field = Needle::new(field);
        if let Some(position) = pack.find_key(&field) {
            let position = pack.after(position);
            pack.replace_at(position, value);
            return false;
        }
        pack.push_back_needle(&field);
        pack.push_back(value);
        if self.len() > limits.max_listpack_entries {
            self.become_table(limits);
        }
        true
    }

    /// The value of a field.
    pub fn get(&self, field: &[u8]) -> Option<Entry<'_>> {
        match self.repr() {
            Repr::Table(table) => table.get(field).map(Entry::Str),
            Repr::Packed(pack) => {
                let position = pack.find_key(&Needle::new(field))?;
                Some(pack.at(pack.after(position)))
            }
        }
    }

    /// Prefetches `fields`, for lookups that will follow.
    pub fn prefetch(&self, fields: &[&[u8]]) {
        if let Repr::Table(table) = self.repr() {
            table.prefetch(fields);
        }
    }

    /// Whether the hash has the field.
    pub fn contains(&self, field: &[u8]) -> bool {
        match self.repr() {
            Repr::Table(table) => table.contains(field),
            Repr::Packed(pack) => pack.find_key(&Needle::new(field)).is_some(),
        }
    }

    /// Removes a field; says whether it was there.
    pub fn remove(&mut self, field: &[u8]) -> bool {
        self.persist(field);
        match self.repr_mut() {
            Repr::Table(table) => table.remove(field),
            Repr::Packed(pack) => match pack.find_key(&Needle::new(field)) {
                Some(position) => {
                    pack.remove_pair_at(position);
                    true
                }
                None => false,
            },
        }
    }

    /// All fields with their values, in no particular order.
    pub fn iter(&self) -> impl Iterator<Item = (Entry<'_>, Entry<'_>)> {
        let (pack, table) = match self.repr() {
            Repr::Packed(pack) => (Some(pairs(pack)), None),
            Repr::Table(table) => {
                (None, Some(table.iter().map(|(field, value)| (Entry::Str(field), Entry::Str(value)))))
            }
        };
        pack.into_iter().flatten().chain(table.into_iter().flatten())
    }

    /// A field drawn uniformly, with its value.
    pub fn random(&self, rng: &mut (impl Rng + ?Sized)) -> Option<(Entry<'_>, Entry<'_>)> {
        if self.is_empty() { None } else { self.pair_at(rng.random_range(0..self.len())) }
    }

    /// `count` different fields drawn uniformly, or all of them if there are no more, with their values.
    pub fn random_distinct(
        &self,
        count: usize,
        rng: &mut (impl Rng + ?Sized),
    ) -> impl Iterator<Item = (Entry<'_>, Entry<'_>)> {
        let ranks = rand::seq::index::sample(rng, self.len(), count.min(self.len()));
        let by_rank = self.by_rank(ranks.len());
        ranks.into_iter().filter_map(by_rank)
    }

    /// Finds the field and the value of a rank in the order of [`Self::iter`], for this many lookups.
    pub fn by_rank<'a>(&'a self, lookups: usize) -> impl Fn(usize) -> Option<(Entry<'a>, Entry<'a>)> {
        let packed = if let Repr::Packed(pack) = self.repr() { Some(pack.getter(2 * lookups)) } else { None };
        move |rank| {
            packed.as_ref().map_or_else(|| self.pair_at(rank), |get| get(2 * rank).zip(get(2 * rank + 1)))
        }
    }

    /// Calls `visit` with at least `count` fields and their values from `cursor` on, as far as there are any, and
    /// returns the cursor to go on with, 0 at the end; a small hash is visited whole. A field that is there from
    /// the first call to the last is visited.
    pub fn scan(&self, cursor: u64, count: usize, mut visit: impl FnMut(Entry<'_>, Entry<'_>)) -> u64 {
        match self.repr() {
            Repr::Table(table) => {
                table.scan(cursor, count, |field, value| visit(Entry::Str(field), Entry::Str(value)))
            }
            Repr::Packed(pack) => {
                pairs(pack).for_each(|(field, value)| visit(field, value));
                0
            }
        }
    }

    fn pair_at(&self, rank: usize) -> Option<(Entry<'_>, Entry<'_>)> {
        match self.repr() {
            Repr::Packed(pack) => {
                let mut from = pack.iter_from(2 * rank);
                Some((from.next()?, from.next()?))
            }
            Repr::Table(table) => {
                table.entry_at(rank).map(|(field, value)| (Entry::Str(field), Entry::Str(value)))
            }
        }
    }

    /// Converts the listpack to a table, and returns the table.
    fn become_table(&mut self, limits: &HashLimits) -> &mut HashTrie<Fields> {
        if let Repr::Packed(pack) = self.repr() {
            let mut table = HashTrie::new(limits.hash_seed);
            for (field, value) in pairs(pack) {
                field.with_bytes(|field| value.with_bytes(|value| table.insert(field, value)));
            }
            let table = OneOf::second(ThinBox::new(table));
            match self.repr.get_mut() {
                Which::Third(timed) => timed.elements.repr = table,
                _ => self.repr = table,
            }
        }
        match self.repr_mut() {
            Repr::Table(table) => table,
            Repr::Packed(_) => unreachable!("it was made a table above"),
        }
    }
}

impl Default for Hash {
    fn default() -> Self {
        Self::new()
    }
}

fn pairs(pack: &ListPack) -> impl Iterator<Item = (Entry<'_>, Entry<'_>)> {
    let mut entries = pack.iter();
    std::iter::from_fn(move || Some((entries.next()?, entries.next()?)))
}
