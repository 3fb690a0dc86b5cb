//! XADD; XDEL and XTRIM, which remove entries; and XSETID, for replication.

use redoubt_keyspace::object::{Object, Value};
use redoubt_values::Stream;
use redoubt_values::stream::{Log, NodeLimits, StreamId, Trim, TrimTo};
use redoubt_wire::resp::reply::Reply;
use smallvec::SmallVec;

use super::super::Cx;
use super::super::args::{self, is};
use super::producers::{self, Message};
use super::remove::{References, Removal};
use super::{INVALID_ID, parse_id};
use crate::config::KeyspaceEvents;
use crate::error::{CommandError, Handled, NO_SUCH_KEY, SYNTAX, wrong_arity};
use crate::parts::Settings;
use crate::typed::as_stream_mut;

impl Settings {
    /// The configured limits of stream nodes.
    pub(crate) fn stream_limits(&self) -> NodeLimits {
        NodeLimits { bytes: self.config.stream_node_max_bytes, entries: self.config.stream_node_max_entries }
    }
}

/// The ID that XADD is given.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NewId {
    /// `*`: the current time, or one more than the last ID.
    Auto,
    /// `<ms>-*`: the next ID in this millisecond.
    Within(u64),
    /// An explicit ID.
    Given(StreamId),
}

impl NewId {
    fn parse(arg: &[u8]) -> Result<NewId, CommandError> {
        match arg.strip_suffix(b"-*") {
            Some(ms) if !ms.contains(&b'-') => Ok(NewId::Within(parse_id(ms)?.ms)),
            Some(_) => Err(INVALID_ID),
            None => parse_id(arg).map(NewId::Given),
        }
    }

    /// The ID that the next entry of a stream gets, if that is greater than all earlier IDs.
    fn resolve(self, log: &Log, now_ms: i64) -> Option<StreamId> {
        let id = match self {
            NewId::Auto => log.next_id(now_ms)?,
            NewId::Within(ms) if ms == log.last_id.ms => {
                StreamId { ms, seq: log.last_id.seq.checked_add(1)? }
            }
            NewId::Within(ms) => StreamId { ms, seq: 0 },
            NewId::Given(id) => id,
        };
        (id > log.last_id).then_some(id)
    }
}

/// The trimming option of XADD or XTRIM.
#[derive(Clone, Copy, Debug)]
struct TrimOption {
    trim: Trim,
    /// The index of the MAXLEN or MINID threshold among the call's arguments.
    at: usize,
    /// The index of LIMIT in the call.
    limit_at: Option<usize>,
}

/// The options of XADD and XTRIM.
#[derive(Debug)]
struct Options<'a> {
    trim: Option<TrimOption>,
    must_exist: bool,
    /// The option KEEPREF, DELREF or ACKED, which Redis 7.2 lacks.
    references: Option<References>,
    /// The option IDMP or IDMPAUTO of XADD.
    message: Option<Message<'a>>,
    /// The ID argument of XADD, which ends its options.
    id: Option<NewId>,
    /// The index at which the options end: that of XADD's ID.
    end: usize,
}

impl<'a> Options<'a> {
    #[inline(always)]
    fn parse(cx: &Cx<'_>, args: &[&'a [u8]], adds: bool) -> Result<Options<'a>, CommandError> {
        let mut options =
            Options { trim: None, must_exist: false, references: None, message: None, id: None, end: 2 };
        let mut limit = None;
        while let Some(word) = args.get(options.end) {
            let at = options.end;
            let more = args.len() - at - 1;
            if adds && *word == b"*" {
                options.id = Some(NewId::Auto);
                break;
            }
            if (is(word, "maxlen") || is(word, "minid")) && more > 0 {
                if options.trim.is_some() {
                    return Err(CommandError::new(
                        "ERR syntax error, MAXLEN and MINID options at the same time are not compatible",
                    ));
                }
                let whole_nodes = more >= 2 && args[at + 1] == b"~";
                let at = at + if whole_nodes || (more >= 2 && args[at + 1] == b"=") { 2 } else { 1 };
                let to = if is(word, "maxlen") {
                    let len = u64::try_from(args::int(args[at])?)
                        .map_err(|_| CommandError::new("ERR The MAXLEN argument must be >= 0."))?;
                    TrimTo::Len(len)
                } else {
                    TrimTo::Id(parse_id(args[at])?)
                };
                let trim = Trim { to, whole_nodes, limit: None };
                options.trim = Some(TrimOption { trim, at, limit_at: None });
                options.end = at + 1;
            } else if is(word, "limit") && more > 0 {
                let count = u64::try_from(args::int(args[at + 1])?)
                    .map_err(|_| CommandError::new("ERR The LIMIT argument must be >= 0."))?;
                limit = Some((count, at));
                options.end += 2;
            } else if adds && is(word, "nomkstream") {
                options.must_exist = true;
                options.end += 1;
            } else if options.references.is_none()
                && let Some(references) = References::from_word(word)
            {
                options.references = Some(references);
                options.end += 1;
            } else if adds && let Some(len) = Message::parse(&args[at..], &mut options.message)? {
                options.end += len;
            } else if adds {
                options.id = Some(NewId::parse(word)?);
                if options.message.is_some() && !cx.is_replayed() {
                    return Err(CommandError::new(
                        "ERR syntax error, IDMP/IDMPAUTO can be used only with auto-generated IDs",
                    ));
                }
                break;
            } else {
                return Err(SYNTAX);
            }
        }
        options.limit(cx, limit, adds)?;
        Ok(options)
    }

    /// Checks LIMIT and fills in its default: a trim by whole nodes removes at most that many entries at a time.
    fn limit(&mut self, cx: &Cx<'_>, limit: Option<(u64, usize)>, adds: bool) -> Handled {
        let Some(option) = &mut self.trim else {
            return match limit {
                Some((1.., _)) => Err(CommandError::new(
                    "ERR syntax error, LIMIT cannot be used without specifying a trimming strategy",
                )),
                _ if !adds => {
                    Err(CommandError::new("ERR syntax error, XTRIM must be called with a trimming strategy"))
                }
                Some(_) if !cx.is_replayed() => Err(LIMIT_WITHOUT_TILDE),
                _ => Ok(()),
            };
        };
        // A trim that is replayed from our master states its exact result, so it gets no default LIMIT.
        if cx.is_replayed() {
            return Ok(());
        }
        option.limit_at = limit.map(|(_, at)| at);
        option.trim.limit = match limit.map(|(count, _)| count) {
            Some(_) if !option.trim.whole_nodes => return Err(LIMIT_WITHOUT_TILDE),
            Some(0) => None,
            Some(limit) => Some(limit),
            None if !option.trim.whole_nodes => None,
            None => match cx.config().stream_node_max_entries.saturating_mul(100) {
                0 => Some(10_000),
                limit => Some(limit.min(1_000_000)),
            },
        };
        Ok(())
    }
}

const LIMIT_WITHOUT_TILDE: CommandError = CommandError(std::borrow::Cow::Borrowed(
    "ERR syntax error, LIMIT cannot be used without the special ~ option",
));

/// The result of a trim.
struct Trimmed {
    count: usize,
    /// The exact length or ID that replaces the requested one in the effect, since replicas may split the stream into
    /// other nodes.
    outcome: Option<Vec<u8>>,
    /// The stream nodes that were removed, to be freed later.
    removed: Log,
}

fn trim(log: &mut Log, trim: &Trim) -> Trimmed {
    let (count, removed) = log.trim(trim);
    let outcome = trim.whole_nodes.then(|| match trim.to {
        TrimTo::Len(_) => log.len().to_string().into_bytes(),
        TrimTo::Id(_) => log.nodes().next().map_or(StreamId::MAX, |node| node.id()).text().to_vec(),
    });
    Trimmed { count, outcome, removed }
}

/// Frees trimmed entries, in the background if there are many.
fn discard(cx: &mut Cx<'_>, removed: Log) {
    if !removed.is_empty() {
        let stream = Stream::from(removed);
        cx.free(Object::new(b"", Value::Stream(Box::new(stream)), None));
    }
}

/// Replicates the call with the assigned ID, and with the trim's exact result instead of the requested threshold.
#[inline(always)]
fn effect(
    cx: &mut Cx<'_>,
    args: &[&[u8]],
    id: Option<(usize, &[u8])>,
    trimmed: Option<&(TrimOption, Trimmed)>,
) {
    let mut words: SmallVec<&[u8], 16> = SmallVec::from(args);
    if let Some((at, text)) = id {
        words[at] = text;
    }
    if let Some((option, Trimmed { outcome: Some(outcome), .. })) = trimmed {
        words[option.at - 1] = b"=";
        words[option.at] = outcome;
        if let Some(at) = option.limit_at {
            words.drain(at..at + 2);
        }
    }
    cx.effect(&words);
}

/// XADD key [NOMKSTREAM] [KEEPREF|DELREF|ACKED] [IDMP producer message | IDMPAUTO producer]
/// [MAXLEN|MINID [=|~] threshold [LIMIT count]] *|id field value ….
pub fn xadd(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let key = args[1];
    let options = Options::parse(cx, args, true)?;
    let new_id = options.id.ok_or_else(|| wrong_arity(&cx.command.full_name))?;
    let pairs = &args[options.end + 1..];
    if pairs.is_empty() || !pairs.len().is_multiple_of(2) {
        return Err(wrong_arity(&cx.command.full_name));
    }
    if new_id == NewId::Given(StreamId::MIN) {
        return Err(CommandError::new("ERR The ID specified in XADD must be greater than 0-0"));
    }
    let message = options.message.map(|message| (message.producer, message.id(pairs)));
    if let Some((producer, message)) = &message
        && new_id == NewId::Auto
        && producers::answer_duplicate(cx, key, producer, message, reply)?
    {
        return Ok(());
    }
    // The record of a message is replicated between its entry and the trim, which may remove that entry.
    let references = options.references.or(message.as_ref().map(|_| References::Keep));
    let (limits, now_ms) = (cx.settings().stream_limits(), cx.now_ms());
    let (mut trimmed, mut removal, is_replayed) = (None, None, cx.is_replayed());
    let mut add = |stream: &mut Stream| {
        let log = &mut stream.log;
        if log.last_id == StreamId::MAX {
            return Err(CommandError::new(
                "ERR The stream has exhausted the last possible ID, unable to add more items",
            ));
        }
        let id = new_id.resolve(log, now_ms).ok_or_else(|| {
            CommandError::new(
                "ERR The ID specified in XADD is equal or smaller than the target stream top item",
            )
        })?;
        if pairs.iter().map(|element| element.len()).sum::<usize>() > NodeLimits::MAX_BYTES {
            return Err(CommandError::new("ERR Elements are too large to be stored"));
        }
        log.push(id, pairs, &limits);
        match (options.trim, references) {
            (Some(option), None) => trimmed = Some((option, trim(log, &option.trim))),
            (Some(option), Some(references)) => {
                removal = Some(Removal::trim(stream, &option.trim, references, is_replayed))
            }
            (None, _) => {}
        }
        Ok(id)
    };
    let id = if let Some(mut object) = cx.open(key) {
        add(as_stream_mut(&mut object)?)?
    } else if options.must_exist {
        reply.null();
        return Ok(());
    } else {
        let mut stream = Stream::new();
        let added = add(&mut stream)?;
        cx.put(Object::new(key, Value::Stream(Box::new(stream)), None));
        added
    };
    cx.commit(key, KeyspaceEvents::STREAM, "xadd");
    if trimmed.as_ref().is_some_and(|(_, trimmed)| trimmed.count > 0) {
        cx.note(key, KeyspaceEvents::STREAM, "xtrim");
    }
    let (entry, id) = (id, id.text());
    if references.is_none() {
        effect(cx, args, Some((options.end, &id)), trimmed.as_ref());
    } else {
        cx.effect(&[&[&b"XADD"[..], key, &id], pairs].concat());
    }
    if let Some((producer, message)) = &message {
        producers::record(cx, key, producer, message, entry)?;
    }
    if let Some(removal) = removal.filter(|removal| removal.count > 0) {
        cx.note(key, KeyspaceEvents::STREAM, "xtrim");
        removal.write(cx, key);
        discard(cx, removal.nodes);
    }
    if let Some((_, trimmed)) = trimmed {
        discard(cx, trimmed.removed);
    }
    reply.bulk(&id);
    Ok(())
}

/// XTRIM key MAXLEN|MINID [=|~] threshold [LIMIT count] [KEEPREF|DELREF|ACKED].
pub fn xtrim(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let key = args[1];
    let options = Options::parse(cx, args, false)?;
    if let Some((option, references)) = options.trim.zip(options.references) {
        let is_replayed = cx.is_replayed();
        let removal = match cx.open(key) {
            Some(mut object) => {
                Removal::trim(as_stream_mut(&mut object)?, &option.trim, references, is_replayed)
            }
            None => Removal::default(),
        };
        reply.integer(removal.count as i64);
        if removal.count > 0 {
            cx.commit_many(key, KeyspaceEvents::STREAM, "xtrim", removal.count);
            removal.write(cx, key);
            discard(cx, removal.nodes);
        }
        return Ok(());
    }
    let trimmed = match (cx.open(key), options.trim) {
        (Some(mut object), Some(option)) => {
            Some((option, trim(&mut as_stream_mut(&mut object)?.log, &option.trim)))
        }
        _ => None,
    };
    let count = trimmed.as_ref().map_or(0, |(_, trimmed)| trimmed.count);
    if let Some(trimmed) = trimmed.filter(|_| count > 0) {
        cx.commit_many(key, KeyspaceEvents::STREAM, "xtrim", count);
        effect(cx, args, None, Some(&trimmed));
        discard(cx, trimmed.1.removed);
    }
    reply.integer(count as i64);
    Ok(())
}

/// XDEL key id ….
pub fn xdel(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let key = args[1];
    let Some(mut object) = cx.open(key) else {
        reply.integer(0);
        return Ok(());
    };
    let log = &mut as_stream_mut(&mut object)?.log;
    // Parse all IDs first: nothing is deleted if one of them is invalid.
    let ids: Vec<StreamId> = args[2..].iter().map(|id| parse_id(id)).collect::<Result<_, _>>()?;
    let count = ids.into_iter().filter(|id| log.delete(*id)).count();
    drop(object);
    if count > 0 {
        cx.commit_many(key, KeyspaceEvents::STREAM, "xdel", count);
        cx.effect(args);
    }
    reply.integer(count as i64);
    Ok(())
}

/// XSETID key last-id [ENTRIESADDED count] [MAXDELETEDID id].
pub fn xsetid(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let key = args[1];
    let error = |text: &'static str| Err(CommandError(std::borrow::Cow::Borrowed(text)));
    let last_id = parse_id(args[2])?;
    let (mut entries_added, mut max_deleted_id) = (None, StreamId::MIN);
    for option in args[3..].chunks(2) {
        match option {
            [word, count] if is(word, "entriesadded") => match u64::try_from(args::int(count)?) {
                Ok(count) => entries_added = Some(count),
                Err(_) => return error("ERR entries_added must be positive"),
            },
            [word, id] if is(word, "maxdeletedid") => {
                max_deleted_id = parse_id(id)?;
                if last_id < max_deleted_id {
                    return error(
                        "ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id",
                    );
                }
            }
            _ => return Err(SYNTAX),
        }
    }
    // A master before Redis 7.2 lets the last ID move back over deleted entries.
    let may_go_back = cx.is_replayed();
    let mut object = cx.open(key).ok_or(NO_SUCH_KEY)?;
    let log = &mut as_stream_mut(&mut object)?.log;
    if last_id < log.max_deleted_id && !may_go_back {
        return error("ERR The ID specified in XSETID is smaller than current max_deleted_entry_id");
    }
    if log.last_entry_id().is_some_and(|last| last_id < last) {
        return error("ERR The ID specified in XSETID is smaller than the target stream top item");
    }
    if entries_added.is_some_and(|added| added < log.len() as u64) {
        return error("ERR The entries_added specified in XSETID is smaller than the target stream length");
    }
    log.set_last_id(last_id);
    log.entries_added = entries_added.unwrap_or(log.entries_added);
    if max_deleted_id != StreamId::MIN {
        log.max_deleted_id = max_deleted_id;
    }
    drop(object);
    cx.commit_unseen();
    cx.note(key, KeyspaceEvents::STREAM, "xsetid");
    cx.effect(args);
    reply.ok();
    Ok(())
}
