//! Cursors that name their node.
//!
//! Each process orders its keys differently, so a cursor of one node would skip keys on another. The proxy puts a *tag* for the node
//! above the 48 bits that nodes use, and below the 53 that JavaScript reads exactly. A cursor with another node's tag begins again at
//! 0, which only repeats keys, as SCAN may.

use std::collections::VecDeque;

use redoubt_wire::resp::number::parse_integer;
use redoubt_wire::resp::reply::put_header;

const NODE_BITS: u32 = 48;
const TAGS: u64 = 31;
/// The number of nodes that are sure to have different tags.
const REMEMBERED: usize = 24;

/// The tags of the last nodes. A tag follows from its node unless it is taken, so the proxies of one application mostly agree.
#[derive(Debug, Default)]
pub struct Tags(VecDeque<(u64, u64)>);

impl Tags {
    pub(super) fn of(&mut self, node: u64) -> u64 {
        if let Some((_, tag)) = self.0.iter().find(|(known, _)| *known == node) {
            return *tag;
        }
        self.0.truncate(REMEMBERED - 1);
        let mut tag = node % TAGS + 1;
        while self.0.iter().any(|(_, taken)| *taken == tag) {
            tag = tag % TAGS + 1;
        }
        self.0.push_front((node, tag));
        tag
    }
}

/// The cursor for the node with this tag, if the client's `cursor` has a tag.
pub(super) fn for_node(cursor: &[u8], tag: u64) -> Option<u64> {
    let cursor = u64::try_from(parse_integer(cursor)?).ok()?;
    match cursor >> NODE_BITS {
        found if found == tag => Some(cursor & ((1 << NODE_BITS) - 1)),
        1..=TAGS => Some(0),
        _ => None,
    }
}

/// Appends the reply to a scan, with the tag in its cursor.
pub(super) fn append_tagged(out: &mut Vec<u8>, reply: &[u8], tag: u64) {
    let mut lines = reply.splitn(4, |byte| *byte == b'\n');
    if let (Some(b"*2\r"), Some([b'$', ..]), Some([cursor @ .., b'\r']), Some(elements)) =
        (lines.next(), lines.next(), lines.next(), lines.next())
        && let Some(cursor @ 1..) = parse_integer(cursor)
        && cursor >> NODE_BITS == 0
    {
        let tagged = (tag << NODE_BITS | cursor as u64).to_string();
        out.extend_from_slice(b"*2\r\n");
        put_header(out, b'$', tagged.len() as i64);
        out.extend_from_slice(&[tagged.as_bytes(), b"\r\n", elements].concat());
    } else {
        out.extend_from_slice(reply);
    }
}
