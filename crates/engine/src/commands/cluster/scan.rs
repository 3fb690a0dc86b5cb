//! CLUSTERSCAN: one iteration over the keys of all shards, slot by slot.
//!
//! A cursor is `<fingerprint>-{<tag>}-<position>`, as in Valkey. The tag hashes to the slot that is next, so clients route the
//! cursor like a key. The position means something only in the process that the fingerprint names. Any other node begins
//! the slot again, so after a failover or an atomic migration keys may be repeated, but none is left out.

use std::sync::LazyLock;

use redoubt_keyspace::database::{slot_at, start_of};
use redoubt_wire::resp::reply::Reply;
use redoubt_wire::slots::{SLOT_COUNT, hash_tag, key_slot};

use super::{refusal, slot};
use crate::commands::Cx;
use crate::commands::args::{self, is};
use crate::commands::walk::{Filter, KEYS_PER_TURN};
use crate::error::{CommandError, Handled, SYNTAX};

/// The number of characters of the run id that make up a cursor's fingerprint.
const FINGERPRINT_LEN: usize = 8;

/// For each slot, a number whose digits hash to it.
static TAGS: LazyLock<Vec<u32>> = LazyLock::new(|| {
    let (mut tags, mut missing, mut tag) = (vec![0; SLOT_COUNT.into()], SLOT_COUNT, 0);
    while missing > 0 {
        tag += 1;
        let place = &mut tags[usize::from(key_slot(itoa::Buffer::new().format(tag).as_bytes()))];
        if *place == 0 {
            (*place, missing) = (tag, missing - 1);
        }
    }
    tags
});

/// CLUSTERSCAN cursor [MATCH pattern] [COUNT count] [TYPE type] [SLOT slot].
pub(super) fn scan(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let map = &cx.member()?.map;
    let (filter, count, only) = options(&args[2..])?;
    let run_id = &cx.facts().process.run_id;
    let fingerprint = run_id.get(..FINGERPRINT_LEN).unwrap_or(run_id);
    let mut found = Vec::new();
    let next = if args[1] == b"0" {
        Some(start_of(only.or(filter.slot()).unwrap_or(0)))
    } else {
        let from = position(args[1], fingerprint).ok_or_else(|| refusal("Invalid cursor"))?;
        let first = slot_at(from);
        if only.is_some_and(|only| only != first) {
            return Err(refusal("Cursor slot mismatch with SLOT argument"));
        }
        let only = only.or(filter.slot().filter(|tagged| *tagged == first));
        let is_beyond = |slot: &u16| only.is_some() || !map.is_of_my_shard(*slot);
        let end = (first + 1..SLOT_COUNT).find(is_beyond).map(start_of);
        let is_within = |position: &u64| end.is_none_or(|end| *position < end);
        let (table, mut next, mut visited) = (cx.keyspace().table(cx.db()), Some(from), 0);
        while let Some(from) = next.filter(|_| visited < count) {
            let mut seen = 0;
            let cursor = table.scan(from.reverse_bits(), |object| {
                seen += 1;
                // The table's scan skips slots without keys, so it may have left the requested range of slots.
                if is_within(&start_of(key_slot(object.key())))
                    && object.expiry_ms().is_none_or(|at| at >= cx.now_ms())
                    && filter.names(object.key())
                    && filter.types(object)
                {
                    found.push(object.key().to_vec());
                }
            });
            visited += seen.max(1);
            next = (cursor != 0).then(|| cursor.reverse_bits()).filter(is_within);
        }
        next.or(end.filter(|_| only.is_none()))
    };
    let cursor = |position| format!("{fingerprint}-{{{}}}-{position}", TAGS[usize::from(slot_at(position))]);
    reply.array(2);
    reply.bulk(next.map_or("0".into(), cursor).as_bytes());
    reply.array(found.len());
    found.iter().for_each(|key| reply.bulk(key));
    Ok(())
}

/// Parses the options into the filter, the number of keys to visit, and the one slot to scan.
fn options(words: &[&[u8]]) -> Result<(Filter, usize, Option<u16>), CommandError> {
    let (mut filter, mut count, mut only) = (Filter::default(), 10, None);
    for pair in words.chunks(2) {
        let [option, value] = pair else { return Err(SYNTAX) };
        if is(option, "count") {
            count = usize::try_from(args::int(value)?).ok().filter(|count| *count > 0).ok_or(SYNTAX)?;
        } else if is(option, "match") {
            filter.pattern = Some(value.to_vec());
        } else if is(option, "type") {
            filter.kind = Some(value.to_vec());
        } else if !is(option, "slot") {
            return Err(SYNTAX);
        } else if only.replace(slot(value)?).is_some() {
            return Err(refusal("SLOT option can only be specified once"));
        }
    }
    Ok((filter, count.min(KEYS_PER_TURN), only))
}

/// The scan position at which a cursor continues in the process that has this fingerprint.
fn position(cursor: &[u8], fingerprint: &str) -> Option<u64> {
    let slot = key_slot(hash_tag(cursor)?);
    let (writer, rest) = str::from_utf8(cursor).ok()?.split_once("-{")?;
    let position = rest.rsplit_once("}-")?.1.parse().ok()?;
    Some(if writer == fingerprint && slot_at(position) == slot { position } else { start_of(slot) })
}
