//! Stream commands: XADD and its relatives, and consumer groups.
//!
//! A group's reads are replicated by their outcome: XREADGROUP, XCLAIM and XAUTOCLAIM become an XCLAIM that says which
//! consumer has which entries since when (`effects`).

mod add;
mod claim;
mod effects;
mod groups;
mod info;
mod pending;
mod producers;
mod range;
mod read;
mod release;
mod remove;
#[cfg(test)]
mod tests;

pub use producers::message_id;
use redoubt_values::stream::{StreamEntry, StreamId};
use redoubt_wire::resp::reply::Reply;

use super::help::{container, help};
use super::lists::reply_entry;
use super::{Row, table};
use crate::error::CommandError;

/// This file's rows of the command table: each command's spec and handler.
pub const ROWS: &[Row] = &[
    (&table::XACK, groups::xack),
    (&table::XACKDEL, remove::xackdel),
    (&table::XADD, add::xadd),
    (&table::XAUTOCLAIM, claim::xautoclaim),
    (&table::XCFGSET, producers::xcfgset),
    (&table::XCLAIM, claim::xclaim),
    (&table::XDEL, add::xdel),
    (&table::XDELEX, remove::xdelex),
    (&table::XGROUP, container),
    (&table::XGROUP_CREATE, groups::create),
    (&table::XGROUP_CREATECONSUMER, groups::create_consumer),
    (&table::XGROUP_DELCONSUMER, groups::delete_consumer),
    (&table::XGROUP_DESTROY, groups::destroy),
    (&table::XGROUP_HELP, |_, args, reply| help(args, groups::HELP, reply)),
    (&table::XGROUP_SETID, groups::set_id),
    (&table::XIDMPRECORD, producers::xidmprecord),
    (&table::XINFO, container),
    (&table::XINFO_CONSUMERS, info::consumers),
    (&table::XINFO_GROUPS, info::groups),
    (&table::XINFO_HELP, |_, args, reply| help(args, info::HELP, reply)),
    (&table::XINFO_STREAM, info::stream),
    (&table::XLEN, range::xlen),
    (&table::XNACK, release::xnack),
    (&table::XPENDING, pending::xpending),
    (&table::XRANGE, |cx, args, reply| range::xrange(cx, args, false, reply)),
    (&table::XREAD, read::xread),
    (&table::XREADGROUP, read::xreadgroup),
    (&table::XREVRANGE, |cx, args, reply| range::xrange(cx, args, true, reply)),
    (&table::XSETID, add::xsetid),
    (&table::XTRIM, add::xtrim),
];

const INVALID_ID: CommandError =
    CommandError(std::borrow::Cow::Borrowed("ERR Invalid stream ID specified as stream command argument"));

/// Reads an ID that names an entry; `0` stands in for a missing second part.
fn parse_id(arg: &[u8]) -> Result<StreamId, CommandError> {
    StreamId::parse(arg, 0).ok_or(INVALID_ID)
}

/// Parses the first ID of a range: `-`, `+`, an ID, or an exclusive ID after `(`.
fn parse_start(arg: &[u8]) -> Result<StreamId, CommandError> {
    match arg {
        [b'(', id @ ..] if !id.is_empty() => StreamId::parse(id, 0)
            .ok_or(INVALID_ID)?
            .next()
            .ok_or_else(|| CommandError::new("ERR invalid start ID for the interval")),
        _ => parse_end_of_all(arg).or_else(|| StreamId::parse(arg, 0)).ok_or(INVALID_ID),
    }
}

/// Parses the last ID of a range: `-`, `+`, an ID, or an exclusive ID after `(`.
fn parse_end(arg: &[u8]) -> Result<StreamId, CommandError> {
    match arg {
        [b'(', id @ ..] if !id.is_empty() => StreamId::parse(id, u64::MAX)
            .ok_or(INVALID_ID)?
            .previous()
            .ok_or_else(|| CommandError::new("ERR invalid end ID for the interval")),
        _ => parse_end_of_all(arg).or_else(|| StreamId::parse(arg, u64::MAX)).ok_or(INVALID_ID),
    }
}

/// Parses `-` and `+`: the least and the greatest ID.
fn parse_end_of_all(arg: &[u8]) -> Option<StreamId> {
    match arg {
        b"-" => Some(StreamId::MIN),
        b"+" => Some(StreamId::MAX),
        _ => None,
    }
}

/// Writes an entry: its ID, then its fields and values alternating.
fn reply_stream_entry(entry: &StreamEntry<'_>, reply: &mut Reply) {
    reply.array(2);
    reply_id_and_fields(entry, reply);
}

/// Writes a stream entry's ID and fields, the first two elements of its array.
fn reply_id_and_fields(entry: &StreamEntry<'_>, reply: &mut Reply) {
    reply.bulk(&entry.id.text());
    reply.array(2 * entry.len());
    entry.elements().for_each(|element| reply_entry(element, reply));
}

/// Writes entries as an array; returns how many there were.
fn reply_entries<'a>(entries: impl Iterator<Item = StreamEntry<'a>>, reply: &mut Reply) -> usize {
    let (at, mut count) = (reply.deferred(), 0);
    for entry in entries {
        reply_stream_entry(&entry, reply);
        count += 1;
    }
    reply.set_array_len(at, count);
    count
}

/// The error of a group that does not exist.
fn no_group(key: &[u8], group: &[u8], context: &str) -> CommandError {
    let (key, group) = (String::from_utf8_lossy(key), String::from_utf8_lossy(group));
    CommandError::new(format!("NOGROUP No such key '{key}' or consumer group '{group}'{context}"))
}
