//! XGROUP and XACK.

use redoubt_keyspace::object::{Object, Value};
use redoubt_values::Stream;
use redoubt_values::stream::{Group, StreamId};
use redoubt_wire::resp::reply::Reply;

use super::super::Cx;
use super::super::args::{self, is};
use super::super::help::unknown_form;
use super::{parse_end_of_all, parse_id};
use crate::config::KeyspaceEvents;
use crate::error::{CommandError, Handled};
use crate::session::Class;
use crate::typed::{as_stream, as_stream_mut};

/// The text of XGROUP HELP.
pub const HELP: &[&str] = &[
    "CREATE <key> <groupname> <id|$> [MKSTREAM] [ENTRIESREAD <count>]",
    "    Create a group that reads what comes behind an ID ($: behind the last one). MKSTREAM creates a missing stream.",
    "CREATECONSUMER <key> <groupname> <consumer>",
    "    Create a consumer.",
    "DELCONSUMER <key> <groupname> <consumer>",
    "    Remove a consumer with all that is pending with it, and tell how much that was.",
    "DESTROY <key> <groupname>",
    "    Remove a group.",
    "SETID <key> <groupname> <id|$> [ENTRIESREAD <count>]",
    "    Have a group go on behind another ID.",
];

const NO_STREAM: CommandError = CommandError(std::borrow::Cow::Borrowed(
    "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the MKSTREAM option to create an empty stream automatically.",
));

/// The error of XGROUP and XINFO for a group that does not exist.
pub fn no_such_group(key: &[u8], group: &[u8]) -> CommandError {
    let (key, group) = (String::from_utf8_lossy(key), String::from_utf8_lossy(group));
    CommandError::new(format!("NOGROUP No such consumer group '{group}' for key name '{key}'"))
}

/// The options of XGROUP CREATE and XGROUP SETID.
#[derive(Default)]
struct Options {
    make_stream: bool,
    entries_read: Option<u64>,
    /// The index of the ENTRIESREAD count among the arguments.
    entries_read_at: usize,
}

impl Options {
    fn parse(args: &[&[u8]], creates: bool) -> Result<Options, CommandError> {
        let mut options = Options::default();
        let mut rest = &args[5..];
        while let [word, behind @ ..] = rest {
            if creates && is(word, "mkstream") {
                options.make_stream = true;
                rest = behind;
            } else if is(word, "entriesread") && !behind.is_empty() {
                options.entries_read = match args::int(behind[0])? {
                    -1 => None,
                    count => Some(u64::try_from(count).map_err(|_| {
                        CommandError::new("ERR value for ENTRIESREAD must be positive or -1")
                    })?),
                };
                options.entries_read_at = args.len() - behind.len();
                rest = &behind[1..];
            } else {
                return Err(unknown_form(args));
            }
        }
        Ok(options)
    }

    /// Caps a client's ENTRIESREAD at the number of entries ever added to the stream. A master's stream and the
    /// append-only file are taken as they are, since a rewrite sets the stream's count last.
    fn limit_entries_read(&mut self, cx: &mut Cx<'_>, key: &[u8]) {
        if let Some(read) = self.entries_read.filter(|_| cx.session.class != Class::Master) {
            let stream = cx.peek(key).and_then(|object| as_stream(object).ok());
            self.entries_read = Some(read.min(stream.map_or(0, |stream| stream.log.entries_added)));
        }
    }

    /// The call to replicate, with the effective ENTRIESREAD, which is written into `digits`.
    fn effect<'a>(&self, args: &[&'a [u8]], digits: &'a mut itoa::Buffer) -> Vec<&'a [u8]> {
        let mut effect = args.to_vec();
        if let Some(read) = self.entries_read {
            effect[self.entries_read_at] = digits.format(read).as_bytes();
        }
        effect
    }
}

/// XGROUP CREATE key group id|$ [MKSTREAM] [ENTRIESREAD count].
pub fn create(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let (key, name) = (args[2], args[3]);
    let mut options = Options::parse(args, true)?;
    options.limit_entries_read(cx, key);
    let mut object = cx.open(key);
    let stream = object.as_deref_mut().map(as_stream_mut).transpose()?;
    if stream.is_none() && !options.make_stream {
        return Err(NO_STREAM);
    }
    if args.len() > 8 {
        return Err(unknown_form(args));
    }
    let last_id = match args[4] {
        b"$" => stream.as_ref().map_or(StreamId::MIN, |stream| stream.log.last_id),
        id => parse_id(id)?,
    };
    let group = Group::new(name, last_id, options.entries_read);
    if let Some(stream) = stream {
        if !stream.add_group(group) {
            return Err(CommandError::new("BUSYGROUP Consumer Group name already exists"));
        }
        drop(object);
        cx.commit_unseen();
    } else {
        drop(object);
        let mut stream = Stream::new();
        stream.add_group(group);
        cx.put(Object::new(key, Value::Stream(Box::new(stream)), None));
        cx.commit_quietly(key);
    }
    cx.note(key, KeyspaceEvents::STREAM, "xgroup-create");
    cx.effect(&options.effect(args, &mut itoa::Buffer::new()));
    reply.ok();
    Ok(())
}

/// Calls `change` with the group that a call names and the last ID of the stream. If it reports a change, the event is
/// published and the call replicated.
fn change_group(
    cx: &mut Cx<'_>,
    args: &[&[u8]],
    event: &str,
    change: impl FnOnce(&mut Group, StreamId) -> Result<bool, CommandError>,
) -> Handled {
    let (key, name) = (args[2], args[3]);
    let mut object = cx.open(key).ok_or(NO_STREAM)?;
    let found = as_stream_mut(&mut object)?.with_group(name);
    let (log, group) = found.ok_or_else(|| no_such_group(key, name))?;
    let changed = change(group, log.last_id)?;
    drop(object);
    if changed {
        cx.commit_unseen();
        cx.note(key, KeyspaceEvents::STREAM, event);
        cx.effect(args);
    }
    Ok(())
}

/// XGROUP SETID key group id|$ [ENTRIESREAD count].
pub fn set_id(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let mut options = Options::parse(args, false)?;
    options.limit_entries_read(cx, args[2]);
    change_group(cx, &options.effect(args, &mut itoa::Buffer::new()), "xgroup-setid", |group, last_id| {
        group.last_id = match args[4] {
            b"$" => last_id,
            id => parse_end_of_all(id).map_or_else(|| parse_id(id), Ok)?,
        };
        group.entries_read = options.entries_read;
        Ok(true)
    })?;
    reply.ok();
    Ok(())
}

/// XGROUP CREATECONSUMER key group consumer.
pub fn create_consumer(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let now_ms = cx.now_ms();
    let mut created = false;
    change_group(cx, args, "xgroup-createconsumer", |group, _| {
        created = group.add_consumer(args[4], now_ms);
        Ok(created)
    })?;
    reply.integer(created as i64);
    Ok(())
}

/// XGROUP DELCONSUMER key group consumer: replies with the number of entries that the consumer had pending.
pub fn delete_consumer(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let mut pending = None;
    change_group(cx, args, "xgroup-delconsumer", |group, _| {
        pending = group.remove_consumer(args[4]);
        Ok(pending.is_some())
    })?;
    reply.integer(pending.unwrap_or(0) as i64);
    Ok(())
}

/// XGROUP DESTROY key group.
pub fn destroy(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let (key, name) = (args[2], args[3]);
    let mut object = cx.open(key).ok_or(NO_STREAM)?;
    let removed = as_stream_mut(&mut object)?.remove_group(name);
    drop(object);
    reply.integer(removed.is_some() as i64);
    if let Some(group) = removed {
        cx.commit_unseen();
        cx.note(key, KeyspaceEvents::STREAM, "xgroup-destroy");
        // Wake the clients that are blocked on the group, so that they learn that it is gone.
        cx.wake_waiting(key);
        cx.effect(args);
        // Wrap the group in an object, so that its pending entries can be freed in the background.
        let mut rest = Stream::new();
        rest.add_group(group);
        cx.free(Object::new(b"", Value::Stream(Box::new(rest)), None));
    }
    Ok(())
}

/// XACK key group id …: replies with how many of the entries were pending.
pub fn xack(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let (key, name) = (args[1], args[2]);
    let found = cx.read(key).map(as_stream).transpose()?.and_then(|stream| stream.group(name));
    if found.is_none() {
        reply.integer(0);
        return Ok(());
    }
    // Parse all IDs first: nothing is acknowledged if one of them is invalid.
    let ids: Vec<StreamId> = args[3..].iter().map(|id| parse_id(id)).collect::<Result<_, _>>()?;
    let mut count = 0;
    if let Some(mut object) = cx.open(key)
        && let Some((_, group)) = as_stream_mut(&mut object)?.with_group(name)
    {
        count = ids.into_iter().filter(|id| group.acknowledge(*id).is_some()).count();
    }
    if count > 0 {
        cx.commit_unseen();
        cx.effect(args);
    }
    reply.integer(count as i64);
    Ok(())
}
