//! The scripts that clients have sent with EVAL, which only the node that ran them has cached.
//!
//! A library may count on that cache for as long as its connection lasts. After a move, its EVALSHA would get NOSCRIPT, and within
//! a transaction the other commands would run without it. So until the new node has the script, the proxy sends EVAL instead.

use std::collections::{HashMap, VecDeque};

use redoubt_wire::resp::value::encode_command;
use sha1::{Digest, Sha1};

/// The most memory of all scripts. Beyond it the oldest go.
const MOST_BYTES: usize = 8 << 20;
/// The memory of a script besides its text.
const ITEM_BYTES: usize = 128;

type Sha = [u8; 20];

#[derive(Debug)]
struct Script {
    text: Box<[u8]>,
    /// The last node that is known to have it.
    node: u64,
}

/// The scripts of all clients, as a node's cache has them.
#[derive(Debug, Default)]
pub struct Scripts {
    by_sha: HashMap<Sha, Script>,
    oldest_first: VecDeque<Sha>,
    bytes: usize,
}

impl Scripts {
    /// Keeps a script that `node` has been sent.
    pub(super) fn keep(&mut self, text: &[u8], node: u64) {
        let sha: Sha = Sha1::digest(text).into();
        if self.by_sha.contains_key(&sha) || text.len() > MOST_BYTES / 8 {
            return;
        }
        self.by_sha.insert(sha, Script { text: text.into(), node });
        self.oldest_first.push_back(sha);
        self.bytes += text.len() + ITEM_BYTES;
        while self.bytes > MOST_BYTES
            && let Some(script) = self.oldest_first.pop_front().and_then(|sha| self.by_sha.remove(&sha))
        {
            self.bytes -= script.text.len() + ITEM_BYTES;
        }
    }

    /// The EVAL for a call of EVALSHA, if `node` may lack its script. Both may end in `_RO`.
    pub(super) fn expand(&self, args: &[&[u8]], node: u64) -> Option<Vec<u8>> {
        let script = self.by_sha.get(&sha_of(args)?).filter(|script| script.node != node)?;
        let name: &[u8] = if args[0].eq_ignore_ascii_case(b"evalsha") { b"EVAL" } else { b"EVAL_RO" };
        let mut bytes = Vec::new();
        encode_command(&mut bytes, &[&[name, &script.text], &args[2..]].concat());
        Some(bytes)
    }

    /// Notes that `node` has run the EVAL for this call of EVALSHA.
    pub(super) fn note_cached(&mut self, args: &[&[u8]], node: u64) {
        if let Some(script) = sha_of(args).and_then(|sha| self.by_sha.get_mut(&sha)) {
            script.node = node;
        }
    }
}

fn sha_of(args: &[&[u8]]) -> Option<Sha> {
    let mut sha = Sha::default();
    hex::decode_to_slice(args.get(1)?, &mut sha).ok()?;
    Some(sha)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scripts_that_an_application_makes_up_take_bounded_memory() {
        let mut scripts = Scripts::default();
        for number in 0..100u8 {
            scripts.keep(&[number; 100_000], 1);
            assert!(scripts.bytes <= MOST_BYTES);
        }
        let is_kept = |number| {
            let sha = hex::encode(Sha1::digest([number; 100_000]));
            scripts.expand(&[b"EVALSHA", sha.as_bytes(), b"0"], 2).is_some()
        };
        assert_eq!([is_kept(0), is_kept(99)], [false, true]);
    }
}
