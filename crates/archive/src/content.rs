//! The content of a segment: a line with the database and the slots at its start, and then the stream's own bytes.

use std::sync::Arc;

use redoubt_admin::deployment::marks::RESTORE_FLUSH;
use redoubt_replication::refill::is_stand_in;
use redoubt_replication::stamps::{Note, Stamp, parse_slots};
use redoubt_wire::resp::request::{Limits, Parsed, RequestParser};
use redoubt_wire::slot_set::{SlotSet, ranges_text};
use redoubt_wire::slots::SLOT_COUNT;

use crate::name::{Name, Point, Segment};
use crate::{Error, Result};

/// All that a reader of the stream has to know of its earlier part.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Context {
    /// The database that is selected.
    pub db: u32,
    /// The slots of which the shard has all keys.
    pub slots: Arc<SlotSet>,
}

/// A segment that has been read.
pub struct Content {
    /// The segment's name.
    pub segment: Segment,
    /// The context at its start.
    pub context: Context,
    bytes: Vec<u8>,
    start: usize,
}

/// A command of a segment.
pub struct Step<'a> {
    /// The command's name and arguments.
    pub args: &'a [&'a [u8]],
    /// The start of the command, or of the transaction that it belongs to.
    pub unit: Point,
    /// The offset of the command's end.
    pub end: u64,
    /// The command as a stamp, if it is one.
    pub stamp: Option<Stamp>,
    /// The time of the latest stamp.
    pub time_ms: u64,
    /// The context after the command.
    pub context: &'a Context,
}

/// Whether a command has one of these names.
pub fn is_any(args: &[&[u8]], names: &[&str]) -> bool {
    names.iter().any(|name| args[0].eq_ignore_ascii_case(name.as_bytes()))
}

/// The sender of a FLUSHALL or FLUSHDB.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flush {
    /// Any client, perhaps by mistake.
    OfClient,
    /// `redoubtctl restore`, before it writes its keys.
    OfRestore,
}

impl Flush {
    /// The sender of a command, if it is a flush.
    pub fn of(args: &[&[u8]]) -> Option<Flush> {
        let sender = if args == RESTORE_FLUSH { Flush::OfRestore } else { Flush::OfClient };
        is_any(args, &["flushall", "flushdb"]).then_some(sender)
    }
}

/// Whether a command of the stream changes keys or functions.
pub fn is_change(args: &[&[u8]]) -> bool {
    !is_any(args, &["replconf", "ping", "publish", "spublish", "select", "multi", "exec"])
}

impl Context {
    /// Follows a command, and returns it as a stamp if it is one.
    pub(crate) fn follow(&mut self, args: &[&[u8]]) -> Option<Stamp> {
        if let ([_, db], true) = (args, is_any(args, &["select"])) {
            self.db = str::from_utf8(db).ok()?.parse().ok()?;
        }
        // In a cluster, a note of other slots may be among the commands that a stand-in replaces.
        if is_stand_in(args) && self.slots.len() < usize::from(SLOT_COUNT) {
            self.slots = Arc::default();
        }
        match Note::parse(args)? {
            Note::Slots(slots) => self.slots = slots.into(),
            Note::Stamp(stamp) => return Some(stamp),
        }
        None
    }

    /// The first line of a segment that begins in this context.
    pub fn line(&self) -> String {
        format!("{} {}\n", self.db, ranges_text(&self.slots))
    }
}

impl Content {
    /// Reads the first line, and checks the length of the rest.
    pub fn parse(segment: Segment, bytes: Vec<u8>) -> Result<Content> {
        let read = || {
            let start = bytes.len().checked_sub(usize::try_from(segment.bytes()).ok()?)?;
            let (db, slots) = str::from_utf8(&bytes[..start]).ok()?.strip_suffix('\n')?.split_once(' ')?;
            Some((start, Context { db: db.parse().ok()?, slots: parse_slots(slots)?.into() }))
        };
        let (start, context) =
            read().ok_or_else(|| Error::damaged(&Name::Segment(segment), "does not fit its name"))?;
        Ok(Content { segment, context, bytes, start })
    }

    /// Hands each command to `take`. Returns the context at the end.
    pub fn walk<E: From<Error>>(
        &self,
        mut take: impl FnMut(&Step<'_>) -> std::result::Result<(), E>,
    ) -> std::result::Result<Context, E> {
        let Segment { from, to, from_ms: mut time_ms, .. } = self.segment;
        let (mut rest, mut context) = (&self.bytes[self.start..], self.context.clone());
        let limits = Limits {
            max_bulk_len: rest.len(),
            max_multibulk: rest.len(),
            max_inline: 64,
            authenticated: true,
        };
        let (mut parser, mut end, mut transaction) = (RequestParser::new(), from.offset, None);
        while let [first, ..] = rest {
            let (b'*', Ok(Parsed::Complete { len })) = (first, parser.parse(rest, &limits)) else {
                return Err(Error::damaged(
                    &Name::Segment(self.segment),
                    format!("has no command at offset {end}"),
                )
                .into());
            };
            let (args, unit) = (parser.args(rest), Point { offset: transaction.unwrap_or(end), ..to });
            if is_any(&args, &["multi"]) {
                transaction = Some(end);
            } else if is_any(&args, &["exec"]) {
                transaction = None;
            }
            let stamp = context.follow(&args);
            time_ms = stamp.map_or(time_ms, |stamp| stamp.time_ms);
            end += len as u64;
            take(&Step { args: &args, unit, end, stamp, time_ms, context: &context })?;
            rest = &rest[len..];
        }
        Ok(context)
    }

    /// Like [`Content::walk`], for a visitor that cannot fail.
    pub fn visit(&self, mut take: impl FnMut(&Step<'_>)) -> Result<Context> {
        self.walk(|step| {
            take(step);
            Ok(())
        })
    }

    /// The context at the segment's end.
    pub fn last_context(&self) -> Result<Context> {
        self.visit(|_| ())
    }
}
