//! XDELEX and XACKDEL, and the options KEEPREF, DELREF and ACKED, which XADD and XTRIM have too: what becomes of an
//! entry that consumer groups still refer to.
//!
//! Replicas get the outcome as XACK, XTRIM and XDEL, which Redis 7.2 understands.

use redoubt_values::Stream;
use redoubt_values::stream::{Log, StreamId, Trim, TrimTo};
use redoubt_wire::resp::reply::Reply;

use super::super::Cx;
use super::super::args::{self, is};
use super::parse_id;
use crate::config::KeyspaceEvents;
use crate::error::{CommandError, Handled, SYNTAX};
use crate::typed::as_stream_mut;

/// How a removal treats the consumer groups that have the entry pending, or have not read it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum References {
    /// KEEPREF: the entry is removed, but stays pending in its groups.
    Keep,
    /// DELREF: the entry is removed, also from all pending lists.
    Delete,
    /// ACKED: the entry is removed only if every group has read and acknowledged it.
    Respect,
}

impl References {
    /// The policy that an option names.
    pub fn from_word(word: &[u8]) -> Option<References> {
        [("keepref", References::Keep), ("delref", References::Delete), ("acked", References::Respect)]
            .into_iter()
            .find_map(|(name, references)| is(word, name).then_some(references))
    }
}

/// The outcome of a command that removes entries from a stream.
#[derive(Debug, Default)]
pub struct Removal {
    /// The entries that are no longer pending, by group.
    acknowledged: Vec<(Vec<u8>, Vec<StreamId>)>,
    /// The stream's length after its oldest entries were trimmed.
    trimmed_to: Option<usize>,
    /// Entries that were deleted one by one.
    deleted: Vec<StreamId>,
    /// The number of entries that the stream has lost.
    pub count: usize,
    /// The stream nodes that were trimmed, to be freed later.
    pub nodes: Log,
}

impl Removal {
    /// Trims a stream. `keeps_max_deleted_id` is for a master's command: Redis does not record there the gaps that ACKED
    /// leaves. Our own replicas get them as XDEL, which does.
    pub fn trim(
        stream: &mut Stream,
        trim: &Trim,
        references: References,
        keeps_max_deleted_id: bool,
    ) -> Removal {
        let mut removal = Removal::default();
        if references == References::Keep {
            removal.cut(&mut stream.log, trim);
            return removal;
        }
        let ids = stream.trimmable(trim, references == References::Respect);
        if references == References::Delete {
            removal.acknowledge_everywhere(stream, &ids);
        }
        let log = &mut stream.log;
        let entries = log.range(StreamId::MIN, StreamId::MAX);
        let at_front = ids.iter().zip(entries).take_while(|(id, entry)| **id == entry.id).count();
        let to = TrimTo::Len((log.len() - at_front) as u64);
        removal.cut(log, &Trim { to, whole_nodes: false, limit: None });
        let max_deleted_id = log.max_deleted_id;
        ids[at_front..].iter().for_each(|id| _ = removal.delete(log, *id));
        if keeps_max_deleted_id {
            log.max_deleted_id = max_deleted_id;
        }
        removal
    }

    /// Writes the effects. The caller commits the change.
    pub fn write(&self, cx: &mut Cx<'_>, key: &[u8]) {
        for (group, ids) in &self.acknowledged {
            effect_with_ids(cx, &[b"XACK", key, group], ids);
        }
        if let Some(len) = self.trimmed_to {
            cx.effect(&[b"XTRIM", key, b"MAXLEN", itoa::Buffer::new().format(len).as_bytes()]);
        }
        effect_with_ids(cx, &[b"XDEL", key], &self.deleted);
    }

    fn cut(&mut self, log: &mut Log, trim: &Trim) {
        (self.count, self.nodes) = log.trim(trim);
        self.trimmed_to = (self.count > 0).then(|| log.len());
    }

    fn delete(&mut self, log: &mut Log, id: StreamId) -> bool {
        let was_there = log.delete(id);
        if was_there {
            self.deleted.push(id);
            self.count += 1;
        }
        was_there
    }

    fn acknowledge_everywhere(&mut self, stream: &mut Stream, ids: &[StreamId]) {
        let busy = stream.groups().iter().filter(|group| !group.pending().is_empty());
        for name in busy.map(|group| group.name().to_vec()).collect::<Vec<_>>() {
            let Some((_, group)) = stream.with_group(&name) else { continue };
            let ids: Vec<_> = ids.iter().copied().filter(|id| group.acknowledge(*id).is_some()).collect();
            if !ids.is_empty() {
                self.acknowledged.push((name, ids));
            }
        }
    }
}

/// Replicates `command` followed by the IDs, in several calls if they are many, and in none if there is no ID.
pub fn effect_with_ids(cx: &mut Cx<'_>, command: &[&[u8]], ids: &[StreamId]) {
    for ids in ids.chunks(1024) {
        let texts: Vec<_> = ids.iter().map(|id| id.text()).collect();
        let mut words = command.to_vec();
        words.extend(texts.iter().map(|text| &**text));
        cx.effect(&words);
    }
}

/// The result that XDELEX or XACKDEL reports for one ID.
#[derive(Clone, Copy)]
enum Outcome {
    NotFound = -1,
    Deleted = 1,
    StillReferenced = 2,
}

/// Parses `[KEEPREF|DELREF|ACKED] IDS numids id …`, in any order. The IDs stay text.
fn parse<'a>(mut words: &'a [&'a [u8]]) -> Result<(References, &'a [&'a [u8]]), CommandError> {
    let (mut references, mut ids) = (None, None);
    while let [word, rest @ ..] = words {
        words = match rest {
            [count, rest @ ..] if is(word, "ids") => {
                let count = args::int_within(count, 1..=i64::MAX)
                    .map_err(|_| CommandError::new("ERR Number of IDs must be a positive integer"))?;
                let (listed, rest) = rest.split_at_checked(count as usize).ok_or_else(|| {
                    CommandError::new("ERR The `numids` parameter must match the number of arguments")
                })?;
                ids = Some(listed);
                rest
            }
            _ => {
                references =
                    Some(References::from_word(word).filter(|_| references.is_none()).ok_or(SYNTAX)?);
                rest
            }
        };
    }
    let ids = ids.ok_or_else(|| CommandError::new("ERR IDS option is required"))?;
    Ok((references.unwrap_or(References::Keep), ids))
}

/// XDELEX key [KEEPREF|DELREF|ACKED] IDS numids id ….
pub fn xdelex(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    remove(cx, args[1], None, &args[2..], reply)
}

/// XACKDEL key group [KEEPREF|DELREF|ACKED] IDS numids id …: as XDELEX, for the entries that it can acknowledge.
pub fn xackdel(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    remove(cx, args[1], Some(args[2]), &args[3..], reply)
}

fn remove(cx: &mut Cx<'_>, key: &[u8], group: Option<&[u8]>, words: &[&[u8]], reply: &mut Reply) -> Handled {
    let mut object = cx.open(key);
    let stream = object.as_mut().map(|object| as_stream_mut(object)).transpose()?;
    let (references, ids) = parse(words)?;
    reply.array(ids.len());
    let Some(stream) = stream.filter(|stream| group.is_none_or(|name| stream.group(name).is_some())) else {
        ids.iter().for_each(|_| reply.integer(Outcome::NotFound as i64));
        return Ok(());
    };
    // Parse all IDs first: nothing changes if one of them is invalid.
    let ids: Vec<StreamId> = ids.iter().map(|id| parse_id(id)).collect::<Result<_, _>>()?;
    let (mut removal, mut concerned) = (Removal::default(), Vec::new());
    for id in ids {
        if let Some((_, group)) = group.and_then(|name| stream.with_group(name))
            && group.acknowledge(id).is_none()
        {
            reply.integer(Outcome::NotFound as i64);
            continue;
        }
        concerned.push(id);
        let outcome = if references == References::Respect && stream.is_referenced(id) {
            Outcome::StillReferenced
        } else if removal.delete(&mut stream.log, id) || group.is_some() {
            Outcome::Deleted
        } else {
            Outcome::NotFound
        };
        reply.integer(outcome as i64);
    }
    if references == References::Delete {
        removal.acknowledge_everywhere(stream, &concerned);
    }
    drop(object);
    if let Some(name) = group.filter(|_| !concerned.is_empty()) {
        removal.acknowledged.push((name.to_vec(), concerned));
    }
    if removal.count > 0 {
        cx.commit_many(key, KeyspaceEvents::STREAM, "xdel", removal.count);
    } else if !removal.acknowledged.is_empty() {
        cx.commit_unseen();
    }
    removal.write(cx, key);
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::testing::Harness;

    /// A stream of five entries, of which group `g` has 1 to 4 pending, and group `h` has 1 and 3; both have read four.
    fn with_two_groups() -> Harness {
        let mut h = Harness::new();
        (1..=5).for_each(|at| drop(h.run(&format!("XADD s {at} f v"))));
        for group in ["g", "h"] {
            h.run(&format!("XGROUP CREATE s {group} 0"));
            h.run(&format!("XREADGROUP GROUP {group} c COUNT 4 STREAMS s >"));
        }
        h.run("XACK s h 2 4");
        h
    }

    #[test]
    fn acked_deletes_an_entry_when_its_last_group_is_done() {
        let mut h = with_two_groups();
        assert_eq!(h.run("XDELEX s ACKED IDS 3 1 5 0-1"), "*3\r\n:2\r\n:2\r\n:-1\r\n");
        assert_eq!(h.run("XACKDEL s g ACKED IDS 3 1 2 5"), "*3\r\n:2\r\n:1\r\n:-1\r\n");
        assert_eq!(h.effects_of("XACKDEL s h IDS 1 1 ACKED"), "MULTI; XACK s h 1-0; XDEL s 1-0; EXEC");
        assert!(h.run("XDELEX s IDS 2 3 x").starts_with("-ERR Invalid stream ID"));
        assert_eq!(h.run("XLEN s"), ":3\r\n");
    }

    #[test]
    fn delref_reaches_replicas_even_if_the_entry_is_gone() {
        let mut h = with_two_groups();
        assert_eq!(h.effects_of("XDELEX s IDS 1 3"), "XDEL s 3-0");
        assert_eq!(h.effects_of("XDELEX s DELREF IDS 1 3"), "MULTI; XACK s g 3-0; XACK s h 3-0; EXEC");
    }

    #[test]
    fn replicas_get_what_a_trim_has_removed() {
        let mut h = with_two_groups();
        assert_eq!(h.effects_of("XTRIM s MAXLEN 0 ACKED"), "");
        h.run("XACK s g 1 2 4");
        h.run("XACK s h 1");
        assert_eq!(h.effects_of("XTRIM s MAXLEN 0 ACKED"), "MULTI; XTRIM s MAXLEN 3; XDEL s 4-0; EXEC");
        assert_eq!(
            h.effects_of("XADD s DELREF MAXLEN ~ 2 6 f v"),
            "MULTI; XADD s 6-0 f v; XACK s g 3-0; XACK s h 3-0; XTRIM s MAXLEN 2; EXEC"
        );
        assert_eq!(h.effects_of("XADD s KEEPREF 7 f v"), "XADD s 7-0 f v");
        assert_eq!(h.effects_of("XTRIM s KEEPREF MINID 7"), "XTRIM s MAXLEN 1");
    }
}
