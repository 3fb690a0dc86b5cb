//! The 40 characters that name a node, or a shard, for as long as it exists.

use std::cmp::Ordering;
use std::fmt;

use rand::{Rng, RngExt};

/// The length of an id, in characters.
pub const ID_LEN: usize = 40;

/// The id of a node or a shard: 40 digits and lowercase letters.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct NodeId([u8; ID_LEN]);

/// Ids are ordered as their text is. Every lookup of a node compares some, which is quicker by words than by `memcmp`.
impl Ord for NodeId {
    fn cmp(&self, other: &NodeId) -> Ordering {
        let word = |bytes: &[u8; 8]| u64::from_be_bytes(*bytes);
        self.0.as_chunks().0.iter().map(word).cmp(other.0.as_chunks().0.iter().map(word))
    }
}

impl PartialOrd for NodeId {
    fn partial_cmp(&self, other: &NodeId) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl NodeId {
    /// Parses an id; `None` if `bytes` are not a valid one.
    pub fn parse(bytes: &[u8]) -> Option<NodeId> {
        let id: [u8; ID_LEN] = bytes.try_into().ok()?;
        id.iter().all(|b| b.is_ascii_digit() || b.is_ascii_lowercase()).then_some(NodeId(id))
    }

    /// A new id: 160 random bits in hexadecimal.
    pub fn random(rng: &mut impl Rng) -> NodeId {
        let mut id = [0; ID_LEN];
        for digit in &mut id {
            *digit = b"0123456789abcdef"[rng.random_range(0..16)];
        }
        NodeId(id)
    }

    /// The id as bytes.
    pub fn as_bytes(&self) -> &[u8; ID_LEN] {
        &self.0
    }

    /// The id as text.
    pub fn as_str(&self) -> &str {
        std::str::from_utf8(&self.0).unwrap_or_default()
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl fmt::Debug for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.as_str()[..8])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_ordered_as_their_text() {
        for at in 0..ID_LEN {
            let (mut low, mut high) = ([b'5'; ID_LEN], [b'5'; ID_LEN]);
            low[at + 1..].fill(b'z');
            high[at] = b'6';
            assert!(NodeId(low) < NodeId(high) && NodeId(low).cmp(&NodeId(low)).is_eq(), "{at}");
        }
    }

    #[test]
    fn forty_digits_and_small_letters_are_an_id() {
        assert!(NodeId::parse(&[b'7'; 40]).is_some());
        assert!(NodeId::parse(&[b'z'; 40]).is_some(), "Redis takes letters beyond f as well");
        assert!(NodeId::parse(&[b'A'; 40]).is_none());
        assert!(NodeId::parse(&[b'a'; 39]).is_none());
        assert!(NodeId::parse(&[0; 40]).is_none(), "zeros on the wire mean: no node");
    }
}
