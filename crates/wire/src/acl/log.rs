//! The ACL log: the denied commands, keys, channels and logins, with their counts.

use std::collections::VecDeque;

use super::check::Denied;

/// The kind of thing that was denied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The number of denied commands.
    Command,
    /// The number of denied accesses to keys.
    Key,
    /// The number of denied accesses to channels.
    Channel,
    /// The number of failed logins.
    Auth,
    /// A client's certificate named no enabled user.
    TlsCert,
}

impl Reason {
    /// The name that ACL LOG prints.
    pub const fn name(self) -> &'static str {
        match self {
            Reason::Command => "command",
            Reason::Key => "key",
            Reason::Channel => "channel",
            Reason::Auth => "auth",
            Reason::TlsCert => "tls-cert",
        }
    }
}

impl From<Denied> for Reason {
    fn from(denied: Denied) -> Reason {
        match denied {
            Denied::Command => Reason::Command,
            Denied::Key(_) => Reason::Key,
            Denied::Channel(_) => Reason::Channel,
        }
    }
}

/// The context in which a call was denied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Context {
    /// The call was outside of transactions and scripts.
    TopLevel,
    /// The call was between MULTI and EXEC, or in EXEC.
    Multi,
    /// The call came from a script.
    Lua,
}

impl Context {
    /// The name that ACL LOG prints.
    pub const fn name(self) -> &'static str {
        match self {
            Context::TopLevel => "toplevel",
            Context::Multi => "multi",
            Context::Lua => "lua",
        }
    }
}

/// One denial for the ACL log.
#[derive(Clone, Debug)]
pub struct Event {
    /// The kind of thing that was denied.
    pub reason: Reason,
    /// The context of the denied call.
    pub context: Context,
    /// The full name of the command, the key, the channel, or the command with which somebody
    /// tried to log in.
    pub object: Vec<u8>,
    /// The user that was denied, or whose name was used in the failed login.
    pub user: Vec<u8>,
    /// The client, as CLIENT LIST describes it.
    pub client: String,
}

/// An ACL log entry: a group of denials of the same kind.
#[derive(Clone, Debug)]
pub struct Entry {
    /// The latest denial of this entry.
    pub event: Event,
    /// The number of denials in this entry.
    pub count: u64,
    /// The entry's id, which grows with each entry as long as the process lives.
    pub id: u64,
    /// Unix time of the first denial, in ms.
    pub created_ms: i64,
    /// Unix time of the last denial, in ms.
    pub updated_ms: i64,
}

/// The number of recent entries that are searched for one that a denial adds to.
const LOOK_BACK: usize = 10;
/// Bytes kept of an object's or a user's name, which a client may make as long as a request.
const NAME_BYTES: usize = 1024;
/// The time after an entry's last denial within which another is added to it, in ms.
const TOGETHER_MS: i64 = 60_000;

/// The counts of ACL denials, for INFO. ACL LOG RESET and CONFIG RESETSTAT leave them alone.
#[derive(Clone, Copy, Debug, Default)]
pub struct Denials {
    /// The number of failed logins.
    pub auth: u64,
    /// The number of denied commands.
    pub commands: u64,
    /// The number of denied accesses to keys.
    pub keys: u64,
    /// The number of denied accesses to channels.
    pub channels: u64,
    /// The number of certificates that named no user.
    pub certificates: u64,
}

/// The ACL log's entries, the latest first.
#[derive(Debug, Default)]
pub struct Log {
    entries: VecDeque<Entry>,
    next_id: u64,
    denials: Denials,
}

impl Log {
    /// Counts and enters a denial at Unix time `now_ms`, and keeps no more than `limit` entries.
    pub fn add(&mut self, mut event: Event, now_ms: i64, limit: usize) {
        *match event.reason {
            Reason::Auth => &mut self.denials.auth,
            Reason::Command => &mut self.denials.commands,
            Reason::Key => &mut self.denials.keys,
            Reason::Channel => &mut self.denials.channels,
            Reason::TlsCert => &mut self.denials.certificates,
        } += 1;
        for name in [&mut event.object, &mut event.user] {
            name.truncate(NAME_BYTES);
            name.shrink_to_fit();
        }
        let fits = |entry: &Entry| {
            let old = &entry.event;
            (old.reason, old.context, &old.object, &old.user)
                == (event.reason, event.context, &event.object, &event.user)
                && (now_ms - entry.updated_ms).abs() <= TOGETHER_MS
        };
        let known = self.entries.iter().take(LOOK_BACK).position(fits);
        let entry = match known.and_then(|place| self.entries.remove(place)) {
            Some(old) => Entry { event, count: old.count + 1, updated_ms: now_ms, ..old },
            None => {
                let id = self.next_id;
                self.next_id += 1;
                Entry { event, count: 1, id, created_ms: now_ms, updated_ms: now_ms }
            }
        };
        self.entries.push_front(entry);
        self.trim(limit);
    }

    /// Keeps no more than `limit` entries.
    pub fn trim(&mut self, limit: usize) {
        self.entries.truncate(limit);
    }

    /// The counts of ACL denials.
    pub fn denials(&self) -> &Denials {
        &self.denials
    }

    /// Removes all entries; ids keep counting.
    pub fn reset(&mut self) {
        self.entries.clear();
    }

    /// The ACL log's entries, the latest first.
    pub fn entries(&self) -> impl ExactSizeIterator<Item = &Entry> {
        self.entries.iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(object: &str) -> Event {
        Event {
            reason: Reason::Key,
            context: Context::TopLevel,
            object: object.into(),
            user: b"alice".to_vec(),
            client: format!("id=1 {object}"),
        }
    }

    fn seen(log: &Log) -> Vec<(u64, u64, String)> {
        log.entries()
            .map(|e| (e.id, e.count, String::from_utf8_lossy(&e.event.object).into_owned()))
            .collect()
    }

    #[test]
    fn the_same_within_a_minute_is_one_entry_and_comes_first_again() {
        let mut log = Log::default();
        log.add(event("a"), 1000, 128);
        log.add(event("b"), 2000, 128);
        log.add(event("a"), 61_000, 128);
        assert_eq!(seen(&log), [(0, 2, "a".into()), (1, 1, "b".into())]);
        let first = log.entries().next().unwrap();
        assert_eq!((first.created_ms, first.updated_ms), (1000, 61_000));
        log.add(event("a"), 121_001, 128);
        assert_eq!(seen(&log)[0], (2, 1, "a".into()));
        log.add(Event { context: Context::Multi, ..event("a") }, 121_001, 128);
        assert_eq!(seen(&log)[0], (3, 1, "a".into()));
    }

    #[test]
    fn what_is_too_far_back_or_too_much_is_forgotten() {
        let mut log = Log::default();
        (0..11).for_each(|n| log.add(event(&n.to_string()), 0, 128));
        log.add(event("0"), 0, 128);
        assert_eq!(seen(&log)[0], (11, 1, "0".into()), "the first is the eleventh from the top");
        log.add(event("x"), 0, 2);
        assert_eq!(seen(&log).len(), 2);
        log.add(event("y"), 0, 0);
        assert_eq!(seen(&log), []);
        log.add(event(&"k".repeat(5000)), 0, 1);
        assert_eq!(seen(&log)[0].2.len(), NAME_BYTES);
        log.reset();
        assert_eq!(log.entries().len(), 0);
    }
}
