//! Lets clients resume their sessions for `tls-session-cache-timeout` seconds, which spares both sides the signatures.
//!
//! Most clients take a ticket, and cost the server no memory. Those of TLS 1.2 that take none are kept in a cache. Both belong to
//! one reading of the files, so nobody resumes a session under an authority that is no longer trusted.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;
use rustls::server::{ProducesTickets, StoresServerSessions};

use super::certificate::now;

/// Prefixes a TLS session's state with its expiry time.
fn stamp(state: &[u8], timeout_secs: u32) -> Vec<u8> {
    [&(now() + i64::from(timeout_secs)).to_be_bytes(), state].concat()
}

/// The session state after the expiry prefix; `None` if the session has expired.
fn unstamp(stamped: &[u8]) -> Option<Vec<u8>> {
    let (end, state) = stamped.split_first_chunk()?;
    (now() < i64::from_be_bytes(*end)).then(|| state.to_vec())
}

/// rustls's session tickets, with a timeout.
#[derive(Debug)]
pub(super) struct Tickets {
    pub sealer: Arc<dyn ProducesTickets>,
    pub timeout_secs: u32,
}

impl ProducesTickets for Tickets {
    fn enabled(&self) -> bool {
        true
    }

    fn lifetime(&self) -> u32 {
        self.timeout_secs.min(self.sealer.lifetime())
    }

    fn encrypt(&self, state: &[u8]) -> Option<Vec<u8>> {
        self.sealer.encrypt(&stamp(state, self.timeout_secs))
    }

    fn decrypt(&self, ticket: &[u8]) -> Option<Vec<u8>> {
        unstamp(&self.sealer.decrypt(ticket)?)
    }
}

/// A cache of TLS sessions by their ids. Unlike rustls's own it has a timeout, and takes no memory before it is used.
#[derive(Debug)]
pub(super) struct Cache {
    most: usize,
    timeout_secs: u32,
    sessions: Mutex<Sessions>,
}

#[derive(Debug, Default)]
struct Sessions {
    by_id: HashMap<Vec<u8>, Vec<u8>>,
    oldest_first: VecDeque<Vec<u8>>,
}

impl Cache {
    /// A cache of `most` sessions; 0 for any number.
    pub fn new(most: u32, timeout_secs: u32) -> Cache {
        let most = if most == 0 { usize::MAX } else { most as usize };
        Cache { most, timeout_secs, sessions: Mutex::default() }
    }
}

impl StoresServerSessions for Cache {
    fn put(&self, id: Vec<u8>, state: Vec<u8>) -> bool {
        let Sessions { by_id, oldest_first } = &mut *self.sessions.lock();
        while let Some(oldest) = oldest_first.front() {
            if oldest_first.len() < self.most && by_id.get(oldest).and_then(|kept| unstamp(kept)).is_some() {
                break;
            }
            by_id.remove(oldest);
            oldest_first.pop_front();
        }
        oldest_first.push_back(id.clone());
        by_id.insert(id, stamp(&state, self.timeout_secs));
        true
    }

    fn get(&self, id: &[u8]) -> Option<Vec<u8>> {
        unstamp(self.sessions.lock().by_id.get(id)?)
    }

    fn take(&self, id: &[u8]) -> Option<Vec<u8>> {
        unstamp(&self.sessions.lock().by_id.remove(id)?)
    }

    fn can_cache(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sessions_end_with_their_timeout_and_with_the_size_of_the_cache() {
        let cache = Cache::new(2, 3600);
        for id in 0..3 {
            cache.put(vec![id], vec![id; 3]);
        }
        assert_eq!([0, 1, 2].map(|id| cache.get(&[id])), [None, Some(vec![1; 3]), Some(vec![2; 3])]);
        for (timeout_secs, resumed) in [(3600, Some(b"state".to_vec())), (0, None)] {
            let tickets = Tickets { sealer: rustls::crypto::ring::Ticketer::new().unwrap(), timeout_secs };
            assert_eq!(tickets.decrypt(&tickets.encrypt(b"state").unwrap()), resumed);
        }
    }
}
