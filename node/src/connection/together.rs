//! Clients that are ready at the same moment wait for memory together, and are answered together.
//!
//! In a large dataset a lookup misses the processor's cache twice, which is most of what a single command costs outside of the kernel.
//! So each connection reads, notes its key here, and lets the others read. The first that goes on has the objects of all keys loaded,
//! as for a pipeline (`engine/look_ahead.rs`). A wrong guess of a key changes no result.
//!
//! Likewise all execute before any writes its replies. Between writes that lie far apart a client's process falls asleep, and the
//! kernel's code leaves the cache; the node pays for both.

use std::cell::RefCell;

use redoubt_engine::execute::Batch;
use redoubt_values::memory::LOOK_AHEAD;
use smallvec::SmallVec;

use super::worker::others_ready;

/// A database with fewer keys lies in the cache anyway.
pub const LEAST_KEYS: usize = 50_000;
/// With fewer, going through the queue twice costs more than it spares.
const LEAST_OTHERS: usize = 3;
/// A key is looked for in so many bytes.
const HEAD_BYTES: usize = 160;

thread_local! {
    static KEYS: RefCell<Vec<SmallVec<[u8; 56]>>> = const { RefCell::new(Vec::new()) };
}

/// A connection has read; `single` is its input if that is likely to be one command. Returns whether it is to let the others read
/// first. Once one does, all do that were ready with it, so that they keep their order.
pub fn join(single: Option<&[u8]>) -> bool {
    KEYS.with_borrow_mut(|keys| {
        if !keys.is_empty() || others_ready() >= LEAST_OTHERS {
            keys.extend(single.and_then(first_argument).map(SmallVec::from_slice));
        }
        !keys.is_empty()
    })
}

/// A connection has executed. Returns whether it is to let the others execute before it writes.
pub fn answers_later() -> bool {
    others_ready() >= LEAST_OTHERS
}

/// Starts loading the objects of the keys that were noted.
pub fn load(batch: &mut Batch<'_>) {
    KEYS.with_borrow_mut(|keys| {
        keys.chunks(LOOK_AHEAD).for_each(|keys| batch.prefetch(keys.iter().map(|key| &key[..])));
        keys.clear();
    });
}

/// The fifth line: behind the count, the name's length, the name, and the argument's length.
fn first_argument(input: &[u8]) -> Option<&[u8]> {
    input[..input.len().min(HEAD_BYTES)].split(|byte| *byte == b'\n').nth(4)?.strip_suffix(b"\r")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_is_found_if_it_is_whole() {
        assert_eq!(first_argument(b"*2\r\n$3\r\nGET\r\n$3\r\nkey\r\n"), Some(&b"key"[..]));
        for other in ["*2\r\n$3\r\nGET\r\n$3\r\nke", "*1\r\n$4\r\nPING\r\n", "GET key\r\n", ""] {
            assert_eq!(first_argument(other.as_bytes()), None, "{other:?}");
        }
    }
}
