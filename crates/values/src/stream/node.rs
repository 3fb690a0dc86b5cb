//! A node of a stream: up to a hundred entries or so in one listpack.
//!
//! ```text
//! live | deleted | field count n | field × n | 0 | entry …
//! entry with the node's fields: 2 | ms | seq | value × n | n + 3
//! entry with fields of its own: 0 | ms | seq | count m | (field, value) × m | 2m + 4
//! ```
//!
//! `ms` and `seq` are distances from the node's own ID, which is that of its first entry. The last number of an entry
//! counts the elements before it, so that a reader can walk backwards. A deleted entry has 1 added to its first number
//! and stays where it is until the node is removed. These are the bytes of Redis, in memory as in an RDB file.

use super::StreamId;
use crate::listpack::{Cursor, Position};
use crate::rope::Leaf;
use crate::{Corrupt, Entry, ListPack};

/// The flag of a stream entry that is deleted.
const DELETED: i64 = 1;
/// The flag of a stream entry that has the same fields as its node.
const SAME_FIELDS: i64 = 2;
/// The number of listpack elements before the node's fields.
const COUNTS: usize = 3;

/// A node of a stream: consecutive entries in one listpack.
#[derive(Clone, Debug)]
pub struct Node {
    id: StreamId,
    pack: ListPack,
    live: usize,
    deleted: usize,
}

impl Leaf for Node {
    fn weight(&self) -> usize {
        self.live
    }
}

/// The limits at which a node takes no further entry; 0 for no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeLimits {
    /// `stream-node-max-bytes`.
    pub bytes: u64,
    /// `stream-node-max-entries`.
    pub entries: u64,
}

impl NodeLimits {
    /// The maximum size in bytes of a node, and of one entry, whatever the directives say.
    pub const MAX_BYTES: usize = 1 << 30;
}

impl Node {
    /// A node with one entry, whose fields and values alternate in `pairs`.
    pub fn new(id: StreamId, pairs: &[&[u8]]) -> Node {
        let fields = pairs.as_chunks().0.iter().map(|[field, _]| *field);
        let mut pack = ListPack::new();
        pack.push_record(&[0, 0, fields.len() as i64], fields, 0);
        let mut node = Node { id, pack, live: 0, deleted: 0 };
        node.push_back(id, pairs);
        node
    }

    /// Moves the node's listpack if it is due.
    pub(super) fn defrag(&mut self, mover: &mut crate::Mover) {
        self.pack.defrag(mover);
    }

    /// Builds a node from a file's data, after checking every element.
    // By itself, its loop has the registers that it needs.
    #[inline(never)]
    pub fn from_parts(id: StreamId, pack: ListPack) -> Result<Node, Corrupt> {
        let corrupt = |what| Corrupt { structure: "stream node", at: 0, what };
        let (mut cursor, total) = (pack.cursor(), pack.len());
        let count = |cursor: &mut Cursor<'_>| match cursor.read().map(integer) {
            Some(Some(count)) => usize::try_from(count).ok().filter(|count| *count <= total),
            _ => None,
        };
        let (Some(live), Some(deleted), Some(fields)) =
            (count(&mut cursor), count(&mut cursor), count(&mut cursor))
        else {
            return Err(corrupt("no counts at the beginning"));
        };
        cursor.skip(fields);
        if cursor.read().and_then(integer) != Some(0) {
            return Err(corrupt("no zero behind the fields"));
        }
        let (mut found_live, mut found_deleted, mut before) = (0, 0, None);
        let (mut live_before, mut has_disorder) = (None, false);
        while !cursor.at_end() {
            let flags = cursor.read().and_then(integer).ok_or_else(|| corrupt("flags are no number"))?;
            let (ms, seq) = (cursor.read().and_then(integer), cursor.read().and_then(integer));
            let (Some(ms), Some(seq)) = (ms, seq) else { return Err(corrupt("an ID is no number")) };
            let entry = StreamId { ms: id.ms.wrapping_add(ms as u64), seq: id.seq.wrapping_add(seq as u64) };
            // After XSETID, Redis may give out the ID of a deleted entry again, or a lower one.
            let is_in_order = |before: Option<StreamId>| entry >= id && before < Some(entry);
            has_disorder |= !is_in_order(before);
            if flags & DELETED == 0 && !is_in_order(live_before.replace(entry)) {
                return Err(corrupt("IDs are not in order"));
            }
            before = Some(entry);
            let elements = if flags & SAME_FIELDS != 0 {
                fields
            } else {
                2 * count(&mut cursor).ok_or_else(|| corrupt("an entry's field count is none"))?
            };
            cursor.skip(elements);
            let expected = elements + if flags & SAME_FIELDS != 0 { 3 } else { 4 };
            if cursor.read().and_then(integer) != Some(expected as i64) {
                return Err(corrupt("an entry's length is not its own"));
            }
            *if flags & DELETED == 0 { &mut found_live } else { &mut found_deleted } += 1;
        }
        if (found_live, found_deleted) != (live, deleted) {
            return Err(corrupt("counts are not those of the entries"));
        }
        let mut node = Node { id, pack, live, deleted };
        if has_disorder {
            node.drop_deleted();
        }
        Ok(node)
    }

    /// Takes the deleted entries out of the listpack.
    pub(super) fn drop_deleted(&mut self) {
        let mut elements = self.pack.iter();
        let mut kept: Vec<Entry<'_>> = elements.by_ref().take(COUNTS + self.fields().1 + 1).collect();
        for entry in self.walk() {
            let len = if entry.fields.is_some() { entry.len + 4 } else { 2 * entry.len + 5 };
            kept.extend(elements.by_ref().take(len).filter(|_| !entry.deleted));
        }
        self.pack = ListPack::from_entries(kept);
        self.deleted = 0;
        self.write_counts();
    }

    /// The ID under which the node is stored.
    pub fn id(&self) -> StreamId {
        self.id
    }

    /// Whether all entries of the node are deleted.
    pub fn has_no_entry(&self) -> bool {
        self.live == 0
    }

    /// The node's listpack, as an RDB file holds it.
    pub fn pack(&self) -> &ListPack {
        &self.pack
    }

    /// Whether another entry with elements of `len` bytes in all may be added.
    pub fn has_room_for(&self, len: usize, limits: &NodeLimits) -> bool {
        let max_bytes = match usize::try_from(limits.bytes) {
            Ok(bytes @ 1..=NodeLimits::MAX_BYTES) => bytes,
            _ => NodeLimits::MAX_BYTES,
        };
        let entries = (self.live + self.deleted) as u64;
        self.pack.as_bytes().len() + len < max_bytes && (limits.entries == 0 || entries < limits.entries)
    }

    /// Adds an entry with an ID greater than all others.
    pub fn push_back(&mut self, id: StreamId, pairs: &[&[u8]]) {
        let (ms, seq) = (id.ms.wrapping_sub(self.id.ms) as i64, id.seq.wrapping_sub(self.id.seq) as i64);
        let count = pairs.len() as i64 / 2;
        if self.has_fields(pairs) {
            let values = pairs.as_chunks().0.iter().map(|[_, value]| *value);
            self.pack.push_record(&[SAME_FIELDS, ms, seq], values, count + 3);
        } else {
            self.pack.push_record(&[0, ms, seq, count], pairs.iter().copied(), 2 * count + 4);
        }
        self.live += 1;
        self.write_live();
    }

    /// Whether an entry's fields are the node's, in their order.
    fn has_fields(&self, pairs: &[&[u8]]) -> bool {
        let (mut fields, count) = self.fields();
        count == pairs.len() / 2
            && pairs.as_chunks().0.iter().all(|[field, _]| match fields.read() {
                Some(Entry::Str(bytes)) => bytes == *field,
                Some(number) => number.with_bytes(|bytes| bytes == *field),
                None => false,
            })
    }

    /// A cursor before the node's fields, and their number.
    fn fields(&self) -> (Cursor<'_>, usize) {
        let mut cursor = self.pack.cursor();
        cursor.skip(COUNTS - 1);
        let count = cursor.read().and_then(integer).unwrap_or(0) as usize;
        (cursor, count)
    }

    fn write_live(&mut self) {
        let live = self.pack.cursor().position();
        self.pack.replace_int_at(live, self.live as i64);
    }

    fn write_counts(&mut self) {
        self.write_live();
        let mut cursor = self.pack.cursor();
        cursor.skip(1);
        let deleted = cursor.position();
        if cursor.read().and_then(integer) != Some(self.deleted as i64) {
            self.pack.replace_int_at(deleted, self.deleted as i64);
        }
    }

    /// Marks an entry as deleted; returns whether it was there.
    pub fn delete(&mut self, id: StreamId) -> bool {
        let found = self.walk().take_while(|entry| entry.id <= id).find(|entry| entry.id == id);
        let Some(entry) = found.filter(|entry| !entry.deleted) else { return false };
        let position = entry.position;
        self.mark_deleted(position);
        self.write_counts();
        true
    }

    /// Marks the first live entries as deleted, up to `count` of them, while `condition` holds. Returns how many.
    pub fn delete_first(&mut self, count: usize, condition: impl Fn(StreamId) -> bool) -> usize {
        let entries = self.walk().take_while(|entry| condition(entry.id)).filter(|entry| !entry.deleted);
        let positions: Vec<Position> = entries.take(count).map(|entry| entry.position).collect();
        // Go backwards, so that an element that changes its length moves none of the remaining ones.
        positions.iter().rev().for_each(|position| self.mark_deleted(*position));
        self.write_counts();
        positions.len()
    }

    fn mark_deleted(&mut self, position: Position) {
        let flags = self.pack.cursor_at(position).read().and_then(integer).unwrap_or(0);
        self.pack.replace_int_at(position, flags | DELETED);
        self.live -= 1;
        self.deleted += 1;
    }

    /// Iterates over all entries of the node, deleted ones as well, from either end.
    pub fn walk(&self) -> Walk<'_> {
        let (fields, field_count) = self.fields();
        let mut front = fields;
        front.skip(field_count + 1);
        let left = self.live + self.deleted;
        Walk { id: self.id, fields, field_count, front, back: self.pack.cursor_at_end(), left }
    }

    /// The ID of the last entry, even if that is deleted.
    pub fn last_id(&self) -> StreamId {
        self.walk().next_back().map_or(self.id, |entry| entry.id)
    }
}

fn integer(entry: Entry<'_>) -> Option<i64> {
    match entry {
        Entry::Int(value) => Some(value),
        Entry::Str(_) => None,
    }
}

/// An iterator over the entries of a stream's node.
#[derive(Clone, Debug)]
pub struct Walk<'a> {
    id: StreamId,
    fields: Cursor<'a>,
    field_count: usize,
    front: Cursor<'a>,
    back: Cursor<'a>,
    left: usize,
}

impl<'a> Walk<'a> {
    /// Reads the entry at `cursor`, and moves the cursor past it.
    fn read(&self, cursor: &mut Cursor<'a>) -> Option<StreamEntry<'a>> {
        let position = cursor.position();
        let flags = cursor.read().and_then(integer)?;
        let (ms, seq) = (cursor.read().and_then(integer)?, cursor.read().and_then(integer)?);
        let id =
            StreamId { ms: self.id.ms.wrapping_add(ms as u64), seq: self.id.seq.wrapping_add(seq as u64) };
        let same = flags & SAME_FIELDS != 0;
        let len = if same { self.field_count } else { cursor.read().and_then(integer)? as usize };
        let values = *cursor;
        cursor.skip(if same { len } else { 2 * len } + 1);
        let fields = same.then_some(self.fields);
        Some(StreamEntry { id, deleted: flags & DELETED != 0, position, fields, values, len })
    }
}

impl<'a> Iterator for Walk<'a> {
    type Item = StreamEntry<'a>;

    fn next(&mut self) -> Option<StreamEntry<'a>> {
        self.left = self.left.checked_sub(1)?;
        let mut cursor = self.front;
        let entry = self.read(&mut cursor);
        self.front = cursor;
        entry
    }
}

impl<'a> DoubleEndedIterator for Walk<'a> {
    fn next_back(&mut self) -> Option<StreamEntry<'a>> {
        self.left = self.left.checked_sub(1)?;
        let elements = self.back.read_back().and_then(integer)? as usize;
        self.back.skip_back(elements);
        let mut cursor = self.back;
        self.read(&mut cursor)
    }
}

/// A stream entry, borrowed from its node.
#[derive(Clone, Copy, Debug)]
pub struct StreamEntry<'a> {
    /// The entry's ID.
    pub id: StreamId,
    pub(super) deleted: bool,
    position: Position,
    /// The node's fields, if this entry uses them.
    fields: Option<Cursor<'a>>,
    /// The entry's values, interleaved with its fields if it has its own.
    values: Cursor<'a>,
    len: usize,
}

impl<'a> StreamEntry<'a> {
    /// The number of the entry's fields.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether the entry has no fields, which XADD does not allow.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The entry's fields and values, alternating.
    pub fn elements(&self) -> impl Iterator<Item = Entry<'a>> {
        let (mut fields, mut values, mut field) = (self.fields, self.values, false);
        std::iter::from_fn(move || {
            field = !field;
            match &mut fields {
                Some(fields) if field => fields.read(),
                _ => values.read(),
            }
        })
        .take(2 * self.len)
    }
}
