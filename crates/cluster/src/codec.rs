//! The bus's messages as bytes, as Redis 4.0 and later, and Valkey, send them.
//!
//! A message is a header of 2256 bytes and a body that depends on its type; integers are big-endian. Its length is
//! within its first eight bytes, so [`frame_len`] can tell where it ends, and the buffer for it grows with what
//! arrives, not with what the peer says will arrive. [`decode`] takes a whole message.
//!
//! Strings from a peer end up in `nodes.conf` and in replies. So a string that could mean something else there (a
//! space, a comma, a line break) is treated as empty.

use std::ops::Range;
use std::sync::Arc;

use redoubt_wire::slot_set::SlotSet;
use thiserror::Error;

use super::id::{ID_LEN, NodeId};
use super::insync::{self, Mode, Note};
use super::message::{
    Body, Extension, Flags, Gossip, Header, Heartbeat, Marks, Message, PROOF_LEN, Proof, Refusal, Standing,
    Text,
};

/// The length of a bus message's header, which is also that of the shortest message.
pub const HEADER_LEN: usize = 2256;
/// The offset at which the length field ends. [`frame_len`] needs this many bytes.
const LENGTH_END: usize = 8;
const SIGNATURE: &[u8; 4] = b"RCmb";
/// The signature of a light message, which lacks the slot table. Its length field counts the table all the same.
pub(super) const LIGHT_SIGNATURE: &[u8; 4] = b"RCml";
/// The place of the slot table in a header.
pub(super) const SLOT_TABLE: Range<usize> = 80..2128;
const VERSION: u16 = 1;
const IP_LEN: usize = 46;
const GOSSIP_LEN: usize = 104;
/// The size of an extension's header: its length and type.
const EXTENSION_HEAD: usize = 8;

const PING: u16 = 0;
const PONG: u16 = 1;
const MEET: u16 = 2;
const FAIL: u16 = 3;
const PUBLISH: u16 = 4;
const VOTE_REQUEST: u16 = 5;
const VOTE: u16 = 6;
const UPDATE: u16 = 7;
const HAND_OVER: u16 = 8;
const PUBLISH_SHARD: u16 = 10;
const VOTE_REFUSED: u16 = 11;
/// Redoubt's own message type, far from the numbers that Redis and Valkey assign in sequence.
const IN_SYNC: u16 = 0x5201;

const HOSTNAME: u16 = 0;
const NODENAME: u16 = 1;
const FORGOTTEN: u16 = 2;
const SHARD: u16 = 3;
const ZONE: u16 = 8;
/// Redoubt's own extension types, far from the numbers that Redis and Valkey assign in sequence.
const PRIORITY: u16 = 0x5201;
const MIGRATING: u16 = 0x5202;
const IMPORTING: u16 = 0x5203;

/// Redoubt's own message flags: the highest bits of the last of three flag bytes. Redis and Valkey use the first byte.
const MASTER_FORGOT: u8 = 0x80;
const MAY_DIFFER: u8 = 0x40;
const READS_NOTES: u8 = 0x20;
const IS_MEMBER: u8 = 0x10;
/// The values of the next two bits, in the order of [`Mode`].
const MODES: [Mode; 4] = [Mode::Off, Mode::Wanted, Mode::On, Mode::Ended];
const MODE_SHIFT: u8 = 2;
const IS_SICK: u8 = 0x02;
/// Further flags of ours: the highest bits of the second byte.
const KNOWS_AUTOMATIC: u8 = 0x80;
const IS_AUTOMATIC: u8 = 0x40;
const IS_BARRED: u8 = 0x20;
const READS_LIGHT: u8 = 0x01;

/// A header has 30 reserved bytes. The last ones hold the kind of the sender's proof, and the proof.
const UNUSED_LEN: usize = 30 - 1 - PROOF_LEN;
const PROOF_WITHHELD: u8 = 0x52;
const PROOF_GIVEN: u8 = 0x53;

/// A framing error: the connection does not carry the bus protocol, and must be closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum FrameError {
    /// The first bytes are not the signature of a bus message.
    #[error("Bad message signature received from the cluster bus")]
    Signature,
    /// The message's length is less than that of a header.
    #[error("Bad message length received from the cluster bus: {0} bytes are less than a header")]
    TooShort(u32),
    /// The message's length exceeds the receiver's limit.
    #[error("Bad message length received from the cluster bus: {0} bytes are more than the limit")]
    TooLong(u32),
}

/// The reason why a message is dropped. The connection stays open.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum DecodeError {
    /// The message has a different protocol version.
    #[error("protocol version {0} instead of {VERSION}")]
    Version(u16),
    /// The length does not fit the type and the counts in the message.
    #[error("packet of type {0} with a length that does not fit its content")]
    Length(u16),
    /// The id of the sender, or of the node that the message is about, is invalid.
    #[error("packet with an invalid node id")]
    Id,
    /// The message is light, but no message with a slot table came before it.
    #[error("packet without a slot table")]
    NoSlotTable,
}

/// The length of the message that begins with `bytes`, or `None` if more bytes are needed to tell.
pub fn frame_len(bytes: &[u8], limit: usize) -> Result<Option<usize>, FrameError> {
    let seen = bytes.len().min(SIGNATURE.len());
    let is_light = bytes.starts_with(LIGHT_SIGNATURE);
    if bytes[..seen] != SIGNATURE[..seen] && !is_light {
        return Err(FrameError::Signature);
    }
    let Some(len) = bytes.get(4..LENGTH_END).and_then(|b| b.try_into().ok()).map(u32::from_be_bytes) else {
        return Ok(None);
    };
    match len as usize {
        n if n < HEADER_LEN => Err(FrameError::TooShort(len)),
        n if n > limit => Err(FrameError::TooLong(len)),
        n if is_light => Ok(Some(n - SLOT_TABLE.len())),
        n => Ok(Some(n)),
    }
}

/// Reads one whole message, whose length is that of `bytes`.
pub fn decode(bytes: &[u8]) -> Result<Message, DecodeError> {
    decode_after(bytes, &mut None)
}

/// Like [`decode`], for a message that may be light. `last_slots` keeps the connection's last slot table, also that of a
/// message which is dropped.
pub fn decode_after(bytes: &[u8], last_slots: &mut Option<Arc<SlotSet>>) -> Result<Message, DecodeError> {
    let omitted =
        bytes.starts_with(LIGHT_SIGNATURE).then(|| last_slots.clone().ok_or(DecodeError::NoSlotTable));
    let omitted = omitted.transpose()?;
    let mut fields = Fields(bytes);
    let short = |_: End| DecodeError::Length(u16::MAX);
    let message = (|| {
        fields.skip(SIGNATURE.len() + 4)?;
        let version = fields.u16()?;
        let port = fields.u16()?;
        let kind = fields.u16()?;
        let gossip_count = fields.u16()?;
        let (current_epoch, config_epoch, offset) = (fields.u64()?, fields.u64()?, fields.u64()?);
        let sender = NodeId::parse(fields.take(ID_LEN)?);
        let slots = match omitted {
            Some(slots) => slots,
            None => last_slots.insert(Arc::new(fields.slots()?)).clone(),
        };
        let master = NodeId::parse(fields.take(ID_LEN)?);
        let ip = address(fields.take(IP_LEN)?);
        let extension_count = fields.u16()?;
        fields.skip(UNUSED_LEN)?;
        let proof = match (fields.u8()?, fields.take(PROOF_LEN)?.try_into()) {
            (PROOF_WITHHELD, _) => Proof::Withheld,
            (PROOF_GIVEN, Ok(proof)) => Proof::Given(proof),
            _ => Proof::Unknown,
        };
        let (other_port, bus_port, flags) = (fields.u16()?, fields.u16()?, Flags(fields.u16()?));
        let state_ok = fields.u8()? == 0;
        let marks = fields.u8()?;
        let (further, own) = (fields.u8()?, fields.u8()?);
        let standing = Standing {
            master_forgot: own & MASTER_FORGOT != 0,
            may_differ: own & MAY_DIFFER != 0,
            is_sick: own & IS_SICK != 0,
        };
        let mode = MODES[usize::from(own >> MODE_SHIFT & 3)];
        let insync = insync::Marks {
            mode,
            speaks: own & READS_NOTES != 0,
            is_member: own & IS_MEMBER != 0,
            knows_automatic: further & KNOWS_AUTOMATIC != 0,
            is_automatic: further & IS_AUTOMATIC != 0,
            is_barred: further & IS_BARRED != 0,
        };
        let (paused, force, extensions) = (marks & 1 != 0, marks & 2 != 0, marks & 4 != 0);
        let marks = Marks { paused, force, extensions, light: own & READS_LIGHT != 0, standing, insync };
        Ok((version, kind, gossip_count, extension_count, sender, move |sender| Header {
            sender,
            current_epoch,
            config_epoch,
            offset,
            slots,
            master,
            ip,
            port,
            other_port,
            bus_port,
            flags,
            state_ok,
            marks,
            proof,
        }))
    })();
    let (version, kind, gossip_count, extension_count, sender, header) = message.map_err(short)?;
    if version != VERSION {
        return Err(DecodeError::Version(version));
    }
    let header = header(sender.ok_or(DecodeError::Id)?);
    let extension_count = if header.marks.extensions { extension_count } else { 0 };
    let body = read_body(&mut fields, kind, gossip_count, extension_count)
        .map_err(|End| DecodeError::Length(kind))?
        .ok_or(DecodeError::Id)?;
    if !fields.0.is_empty() && !matches!(body, Body::Other(_)) {
        return Err(DecodeError::Length(kind));
    }
    Ok(Message { header, body })
}

/// Reads the message body. Returns `None` if the node that it is about has an invalid id.
fn read_body(fields: &mut Fields<'_>, kind: u16, gossip: u16, extensions: u16) -> Result<Option<Body>, End> {
    Ok(Some(match kind {
        PING | PONG | MEET => Body::Heartbeat {
            kind: match kind {
                PING => Heartbeat::Ping,
                PONG => Heartbeat::Pong,
                _ => Heartbeat::Meet,
            },
            gossip: read_gossip(fields.take(usize::from(gossip) * GOSSIP_LEN)?)?,
            extensions: read_extensions(fields, extensions)?,
        },
        FAIL => return Ok(NodeId::parse(fields.take(ID_LEN)?).map(Body::Fail)),
        PUBLISH | PUBLISH_SHARD => {
            let (channel, message) = (fields.u32()? as usize, fields.u32()? as usize);
            Body::Publish {
                sharded: kind == PUBLISH_SHARD,
                channel: fields.take(channel)?.to_vec(),
                message: fields.take(message)?.to_vec(),
            }
        }
        VOTE_REQUEST => Body::VoteRequest,
        VOTE => Body::Vote,
        VOTE_REFUSED => {
            let epoch = fields.u64()?;
            let reason = match fields.u8()? {
                2 => Refusal::OldEpoch,
                3 => Refusal::AlreadyVoted,
                7 => Refusal::StaleConfig,
                other => Refusal::Other(other),
            };
            fields.skip(7)?;
            Body::VoteRefused { epoch, reason }
        }
        UPDATE => {
            let config_epoch = fields.u64()?;
            let node = NodeId::parse(fields.take(ID_LEN)?);
            let slots = Arc::new(fields.slots()?);
            return Ok(node.map(|node| Body::Update { node, config_epoch, slots }));
        }
        HAND_OVER => Body::HandOver,
        IN_SYNC => Body::InSync(Box::new(Note::parse(fields.take(fields.0.len())?).ok_or(End)?)),
        other => Body::Other(other),
    }))
}

/// Reads the gossip entries. One invalid id discards them all, since the sender then means something else by these
/// bytes.
fn read_gossip(bytes: &[u8]) -> Result<Vec<Gossip>, End> {
    let mut all = Vec::with_capacity(bytes.len() / GOSSIP_LEN);
    for entry in bytes.as_chunks::<GOSSIP_LEN>().0 {
        let mut fields = Fields(entry);
        let Some(node) = NodeId::parse(fields.take(ID_LEN)?) else { return Ok(Vec::new()) };
        let (ping_sent_s, pong_received_s) = (fields.u32()?, fields.u32()?);
        let ip = address(fields.take(IP_LEN)?);
        let (port, bus_port, flags, other_port) =
            (fields.u16()?, fields.u16()?, Flags(fields.u16()?), fields.u16()?);
        all.push(Gossip { node, ping_sent_s, pong_received_s, ip, port, other_port, bus_port, flags });
    }
    Ok(all)
}

fn read_extensions(fields: &mut Fields<'_>, count: u16) -> Result<Vec<Extension>, End> {
    let mut all = Vec::new();
    for _ in 0..count {
        let len = fields.u32()? as usize;
        let kind = fields.u16()?;
        fields.skip(2)?;
        if !len.is_multiple_of(8) {
            return Err(End);
        }
        let mut data = Fields(fields.take(len.checked_sub(EXTENSION_HEAD).ok_or(End)?)?);
        all.push(match kind {
            HOSTNAME => Extension::Hostname(text(data.0, is_address_char)),
            NODENAME => Extension::Nodename(text(data.0, is_name_char)),
            ZONE => Extension::Zone(text(data.0, |byte| !byte.is_ascii_control())),
            FORGOTTEN | SHARD => match (kind, data.id(), data.u64()) {
                (SHARD, Some(shard), _) => Extension::Shard(shard),
                (_, Some(node), Ok(ttl_s)) => Extension::Forgotten { node, ttl_s },
                _ => Extension::Unknown(kind),
            },
            PRIORITY => data.u32().map_or(Extension::Unknown(kind), Extension::Priority),
            MIGRATING | IMPORTING => match (data.id(), data.slots()) {
                (Some(peer), Ok(slots)) => {
                    Extension::OpenSlots { importing: kind == IMPORTING, peer, slots: Arc::new(slots) }
                }
                _ => Extension::Unknown(kind),
            },
            other => Extension::Unknown(other),
        });
    }
    Ok(all)
}

/// Appends `message` to `out`.
pub fn encode(message: &Message, out: &mut Vec<u8>) {
    let Message { header, body } = message;
    let start = out.len();
    let (gossip_count, extension_count) = match body {
        Body::Heartbeat { gossip, extensions, .. } => (gossip.len() as u16, extensions.len() as u16),
        _ => (0, 0),
    };
    out.reserve(HEADER_LEN + (usize::from(gossip_count) + usize::from(extension_count)) * GOSSIP_LEN);
    out.extend_from_slice(SIGNATURE);
    out.extend_from_slice(&[0; 4]);
    out.extend_from_slice(&VERSION.to_be_bytes());
    out.extend_from_slice(&header.port.to_be_bytes());
    out.extend_from_slice(&kind_of(body).to_be_bytes());
    out.extend_from_slice(&gossip_count.to_be_bytes());
    for number in [header.current_epoch, header.config_epoch, header.offset] {
        out.extend_from_slice(&number.to_be_bytes());
    }
    out.extend_from_slice(header.sender.as_bytes());
    header.slots.write_to(out);
    out.extend_from_slice(header.master.as_ref().map_or(&[0; ID_LEN][..], |id| id.as_bytes()));
    padded(out, &header.ip, IP_LEN);
    out.extend_from_slice(&extension_count.to_be_bytes());
    let (kind_of_proof, proof) = match header.proof {
        Proof::Unknown => (0, [0; PROOF_LEN]),
        Proof::Withheld => (PROOF_WITHHELD, [0; PROOF_LEN]),
        Proof::Given(proof) => (PROOF_GIVEN, proof),
    };
    out.extend_from_slice(&[0; UNUSED_LEN]);
    out.push(kind_of_proof);
    out.extend_from_slice(&proof);
    for number in [header.other_port, header.bus_port, header.flags.0] {
        out.extend_from_slice(&number.to_be_bytes());
    }
    let marks = header.marks;
    let Standing { master_forgot, may_differ, is_sick } = marks.standing;
    let own = (u8::from(master_forgot) * MASTER_FORGOT)
        | (u8::from(may_differ) * MAY_DIFFER)
        | (u8::from(is_sick) * IS_SICK)
        | (u8::from(marks.light) * READS_LIGHT);
    let insync::Marks { mode, speaks, is_member, knows_automatic, is_automatic, is_barred } = marks.insync;
    let further = (u8::from(knows_automatic) * KNOWS_AUTOMATIC)
        | (u8::from(is_automatic) * IS_AUTOMATIC)
        | (u8::from(is_barred) * IS_BARRED);
    let own = own
        | (u8::from(speaks) * READS_NOTES)
        | (u8::from(is_member) * IS_MEMBER)
        | (mode as u8) << MODE_SHIFT;
    let marks = u8::from(marks.paused) | u8::from(marks.force) << 1 | u8::from(marks.extensions) << 2;
    out.extend_from_slice(&[u8::from(!header.state_ok), marks, further, own]);
    debug_assert_eq!(out.len() - start, HEADER_LEN);
    write_body(body, out);
    let len = (out.len() - start) as u32;
    out[start + 4..start + LENGTH_END].copy_from_slice(&len.to_be_bytes());
}

/// The number of a message's type.
pub fn kind_of(body: &Body) -> u16 {
    match body {
        Body::Heartbeat { kind: Heartbeat::Ping, .. } => PING,
        Body::Heartbeat { kind: Heartbeat::Pong, .. } => PONG,
        Body::Heartbeat { kind: Heartbeat::Meet, .. } => MEET,
        Body::Fail(_) => FAIL,
        Body::Publish { sharded: false, .. } => PUBLISH,
        Body::Publish { sharded: true, .. } => PUBLISH_SHARD,
        Body::VoteRequest => VOTE_REQUEST,
        Body::Vote => VOTE,
        Body::VoteRefused { .. } => VOTE_REFUSED,
        Body::Update { .. } => UPDATE,
        Body::HandOver => HAND_OVER,
        Body::InSync(_) => IN_SYNC,
        Body::Other(kind) => *kind,
    }
}

fn write_body(body: &Body, out: &mut Vec<u8>) {
    match body {
        Body::Heartbeat { gossip, extensions, .. } => {
            for entry in gossip {
                out.extend_from_slice(entry.node.as_bytes());
                out.extend_from_slice(&entry.ping_sent_s.to_be_bytes());
                out.extend_from_slice(&entry.pong_received_s.to_be_bytes());
                padded(out, &entry.ip, IP_LEN);
                for number in [entry.port, entry.bus_port, entry.flags.0, entry.other_port, 0] {
                    out.extend_from_slice(&number.to_be_bytes());
                }
            }
            extensions.iter().for_each(|extension| write_extension(extension, out));
        }
        Body::Fail(node) => out.extend_from_slice(node.as_bytes()),
        Body::Publish { channel, message, .. } => {
            out.extend_from_slice(&(channel.len() as u32).to_be_bytes());
            out.extend_from_slice(&(message.len() as u32).to_be_bytes());
            out.extend_from_slice(channel);
            out.extend_from_slice(message);
        }
        Body::VoteRefused { epoch, reason } => {
            let reason = match *reason {
                Refusal::OldEpoch => 2,
                Refusal::AlreadyVoted => 3,
                Refusal::StaleConfig => 7,
                Refusal::Other(other) => other,
            };
            out.extend_from_slice(&epoch.to_be_bytes());
            out.extend_from_slice(&[reason, 0, 0, 0, 0, 0, 0, 0]);
        }
        Body::Update { node, config_epoch, slots } => {
            out.extend_from_slice(&config_epoch.to_be_bytes());
            out.extend_from_slice(node.as_bytes());
            slots.write_to(out);
        }
        Body::InSync(note) => out.extend_from_slice(note.to_string().as_bytes()),
        Body::VoteRequest | Body::Vote | Body::HandOver | Body::Other(_) => {}
    }
}

fn write_extension(extension: &Extension, out: &mut Vec<u8>) {
    let start = out.len();
    let mut open = |kind: u16| {
        out.extend_from_slice(&[0; 4]);
        out.extend_from_slice(&kind.to_be_bytes());
        out.extend_from_slice(&[0; 2]);
    };
    match extension {
        Extension::Hostname(text) | Extension::Nodename(text) | Extension::Zone(text) => {
            open(match extension {
                Extension::Hostname(_) => HOSTNAME,
                Extension::Nodename(_) => NODENAME,
                _ => ZONE,
            });
            out.extend_from_slice(text.as_bytes());
            out.push(0);
        }
        Extension::Forgotten { node, ttl_s } => {
            open(FORGOTTEN);
            out.extend_from_slice(node.as_bytes());
            out.extend_from_slice(&ttl_s.to_be_bytes());
        }
        Extension::Shard(shard) => {
            open(SHARD);
            out.extend_from_slice(shard.as_bytes());
        }
        Extension::Priority(priority) => {
            open(PRIORITY);
            out.extend_from_slice(&priority.to_be_bytes());
        }
        Extension::OpenSlots { importing, peer, slots } => {
            open(if *importing { IMPORTING } else { MIGRATING });
            out.extend_from_slice(peer.as_bytes());
            slots.write_to(out);
        }
        Extension::Unknown(kind) => open(*kind),
    }
    let len = (out.len() - start).next_multiple_of(8);
    out.resize(start + len, 0);
    out[start..start + 4].copy_from_slice(&(len as u32).to_be_bytes());
}

/// Writes a string, padded with zeros. It is truncated if it would leave no room for the terminating zero.
fn padded(out: &mut Vec<u8>, text: &str, len: usize) {
    let end = out.len() + len;
    out.extend_from_slice(&text.as_bytes()[..text.len().min(len - 1)]);
    out.resize(end, 0);
}

/// Whether an address or host name may have this character.
pub fn is_address_char(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b':' | b'-' | b'_' | b'%')
}

/// Whether a human-readable node name may have this character: one that Redis accepts and `nodes.conf` can hold.
pub fn is_name_char(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || !byte.is_ascii() || matches!(byte, b'.' | b'-' | b'_' | b'/' | b'`')
}

/// Reads an address from a field whose last byte is always the terminating zero.
fn address(bytes: &[u8]) -> Text {
    text(&bytes[..bytes.len().min(IP_LEN - 1)], is_address_char)
}

/// Reads a zero-terminated string. The result is empty if it has a character that is not `allowed`.
fn text(bytes: &[u8], allowed: fn(u8) -> bool) -> Text {
    let text = bytes.split(|&b| b == 0).next().unwrap_or_default();
    match std::str::from_utf8(text) {
        Ok(text) if !text.is_empty() && text.bytes().all(allowed) => text.into(),
        _ => Text::default(),
    }
}

/// The error for a message that is shorter than its declared contents.
#[derive(Clone, Copy, Debug)]
struct End;

/// The unread rest of a bus message.
struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    fn take(&mut self, len: usize) -> Result<&'a [u8], End> {
        let (taken, rest) = self.0.split_at_checked(len).ok_or(End)?;
        self.0 = rest;
        Ok(taken)
    }

    fn skip(&mut self, len: usize) -> Result<(), End> {
        self.take(len).map(drop)
    }

    fn array<const N: usize>(&mut self) -> Result<&'a [u8; N], End> {
        self.take(N)?.try_into().map_err(|_| End)
    }

    fn id(&mut self) -> Option<NodeId> {
        NodeId::parse(self.take(ID_LEN).ok()?)
    }

    fn slots(&mut self) -> Result<SlotSet, End> {
        Ok(SlotSet::from_bytes(self.array()?))
    }

    fn u8(&mut self) -> Result<u8, End> {
        self.array::<1>().map(|b| b[0])
    }

    fn u16(&mut self) -> Result<u16, End> {
        self.array().copied().map(u16::from_be_bytes)
    }

    fn u32(&mut self) -> Result<u32, End> {
        self.array().copied().map(u32::from_be_bytes)
    }

    fn u64(&mut self) -> Result<u64, End> {
        self.array().copied().map(u64::from_be_bytes)
    }
}

#[cfg(test)]
#[path = "codec_tests.rs"]
mod tests;
