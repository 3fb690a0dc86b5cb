//! Light messages: between two of Redoubt's nodes, a message omits the slot table if that of the connection's last message
//! was the same. The table takes 2,048 bytes of a header's 2,256.
//!
//! This is only a matter of bytes, and the receiver's state machine gets whole messages. A connection carries light
//! messages once a message on it has shown that the other node reads them.
//!
//! A network that loses only large packets lets light messages pass. A master behind it would look well, although its
//! replication has stalled, or it has missed a failover and takes the cluster for down. So a node sends whole messages while
//! it wishes for another in-sync set, or its cluster is down. Behind such a network its connections then fall silent, so that
//! a replica can take over after the node timeout. FAIL is always whole, since a node there also takes healthy nodes for
//! silent. The price is that a whole message also blocks a healthy node's connection to such a host, as it does in Redis.

use std::sync::Arc;

use redoubt_wire::slot_set::SlotSet;

use crate::Cluster;
use crate::codec::{self, LIGHT_SIGNATURE, SLOT_TABLE};
use crate::message::{Body, Message};

/// An encoded message, which any number of connections can send.
#[derive(Debug)]
pub struct Frame {
    bytes: Vec<u8>,
    slots: Arc<SlotSet>,
    may_be_light: bool,
}

impl Cluster {
    /// Encodes a message that this node has just put out.
    pub fn frame(&self, message: &Message) -> Frame {
        let has_wish = self.insync.summary.as_ref().is_some_and(|summary| summary.wish.is_some());
        let mut frame = Frame::new(message);
        frame.may_be_light &= !has_wish;
        frame
    }
}

impl Frame {
    /// Encodes a message.
    pub(crate) fn new(message: &Message) -> Frame {
        let mut bytes = Vec::new();
        codec::encode(message, &mut bytes);
        let may_be_light = message.header.state_ok && !matches!(message.body, Body::Fail(_));
        Frame { bytes, slots: message.header.slots.clone(), may_be_light }
    }

    /// The length of the whole message.
    pub fn size(&self) -> usize {
        self.bytes.len()
    }

    /// The length of the message without its slot table.
    pub fn light_size(&self) -> usize {
        self.size() - SLOT_TABLE.len()
    }
}

/// The sending side of one connection.
#[derive(Clone, Debug, Default)]
pub struct Sender {
    last_slots: Option<Arc<SlotSet>>,
}

impl Sender {
    /// The bytes to send for the connection's next message, in pieces of which some may be empty.
    pub fn pieces<'a>(&mut self, frame: &'a Frame, peer_reads_light: bool) -> [&'a [u8]; 3] {
        let last = self.last_slots.replace(frame.slots.clone());
        if frame.may_be_light && peer_reads_light && last.as_ref() == Some(&frame.slots) {
            let bytes = &frame.bytes;
            [LIGHT_SIGNATURE, &bytes[LIGHT_SIGNATURE.len()..SLOT_TABLE.start], &bytes[SLOT_TABLE.end..]]
        } else {
            [&frame.bytes, &[], &[]]
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::{DecodeError, decode, decode_after, frame_len};

    fn publish(slots: std::ops::Range<u16>) -> Message {
        let mut message = decode(include_bytes!("captures/publish.bin")).unwrap();
        message.header.slots = Arc::new(slots.collect());
        message
    }

    #[test]
    fn only_an_unchanged_table_is_omitted_and_only_for_a_node_that_reads_that() {
        let (mut sender, mut last_slots) = (Sender::default(), None);
        for (slots, peer_reads_light, is_light) in [
            (0..9, true, false),
            (0..9, false, false),
            (0..9, true, true),
            (0..8, true, false),
            (0..8, true, true),
        ] {
            let message = publish(slots);
            let frame = Frame::new(&message);
            let bytes = sender.pieces(&frame, peer_reads_light).concat();
            assert_eq!(bytes.len(), frame.size() - if is_light { 2048 } else { 0 });
            assert_eq!(frame_len(&bytes, usize::MAX), Ok(Some(bytes.len())));
            assert_eq!(decode_after(&bytes, &mut last_slots), Ok(message));
        }
    }

    #[test]
    fn a_verdict_and_the_messages_of_a_node_whose_cluster_is_down_stay_whole() {
        let [usual, mut verdict, mut while_down] = [(); 3].map(|()| publish(0..9));
        verdict.body = Body::Fail(usual.header.sender);
        while_down.header.state_ok = false;
        let mut sender = Sender::default();
        let are_whole = [&usual, &verdict, &while_down, &usual].map(|message| {
            let frame = Frame::new(message);
            sender.pieces(&frame, true).concat().len() == frame.size()
        });
        assert_eq!(are_whole, [true, true, true, false]);
    }

    #[test]
    fn the_table_of_a_dropped_message_counts_and_a_light_message_without_any_is_dropped() {
        let (mut sender, mut last_slots, message) = (Sender::default(), None, publish(0..9));
        let frame = Frame::new(&message);
        let [whole, light] = [(); 2].map(|()| sender.pieces(&frame, true).concat());
        assert_eq!(decode_after(&light, &mut last_slots), Err(DecodeError::NoSlotTable));
        assert!(decode_after(&whole[..whole.len() - 1], &mut last_slots).is_err());
        assert_eq!(decode_after(&light, &mut last_slots), Ok(message));
    }
}
