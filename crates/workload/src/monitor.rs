//! Joins the lines of MONITOR into requests.
//!
//! A server shows MULTI when it arrives, and the queued commands just before their EXEC. It shows a script before the
//! commands that it calls, which have `lua` in the place of a client's address.

use std::collections::HashMap;

use redoubt_wire::commands::spec::{CommandSpec, Group};
use redoubt_wire::quoting::split;

use crate::observer::Observer;
use crate::recording::MOST_NAME_BYTES;
use crate::rules::{is_of_application, key_positions};

/// A client that disconnects leaves its WATCH or MULTI behind, so all are forgotten once there are this many.
const MOST_CLIENTS: usize = 4096;
const MOST_WATCHED_KEYS: usize = 8;

type Words = Vec<Vec<u8>>;

/// One unbroken series of lines from one server.
#[derive(Default)]
pub struct Window {
    /// The clients that watch keys or have begun a transaction, by their address.
    clients: HashMap<Vec<u8>, Seen>,
    /// A script outside of a transaction, whose commands may still follow.
    script: Option<Seen>,
    /// The client of the last line that was not a script's command.
    last_client: Vec<u8>,
}

/// A request as the server showed it.
#[derive(Default)]
pub(crate) struct Seen {
    pub is_transaction: bool,
    pub watched: Vec<Vec<u8>>,
    pub calls: Vec<SeenCall>,
}

pub(crate) struct SeenCall {
    pub db: u32,
    /// `None` if Redoubt lacks the command.
    pub spec: Option<&'static CommandSpec>,
    pub words: Words,
    /// The indices of the words that choose a slot.
    pub positions: Vec<usize>,
    /// The commands that a script has called.
    pub inner: Vec<SeenCall>,
}

impl SeenCall {
    pub fn keys(&self) -> impl Iterator<Item = &[u8]> {
        self.positions.iter().map(|at| &self.words[*at][..])
    }

    pub fn is_script(&self) -> bool {
        self.spec.is_some_and(|spec| spec.docs.group == Group::Scripting)
    }

    /// The command's name in capitals.
    pub fn name(&self) -> String {
        let name = self.spec.map_or(&self.words[0][..], |spec| spec.parent.unwrap_or(spec.name).as_bytes());
        String::from_utf8_lossy(name).to_uppercase()
    }
}

impl Window {
    /// Takes a line such as `+1700000000.000000 [0 10.0.0.1:50001] "GET" "a"`. Returns `false` if it has another form.
    pub fn feed(&mut self, line: &[u8], observer: &mut Observer) -> bool {
        let Some((db, client, words)) = parse(line) else { return false };
        let borrowed = Vec::from_iter(words.iter().map(Vec::as_slice));
        let spec = (observer.lookup)(&borrowed);
        let counts = is_of_application(spec, &borrowed);
        let positions = spec.map_or(Vec::new(), |spec| key_positions(spec, &borrowed));
        let call = SeenCall { db, spec, words, positions, inner: Vec::new() };
        if client == b"lua" {
            let request = self.script.as_mut().or(self.clients.get_mut(&self.last_client));
            if let Some(script) = request.and_then(|request| request.calls.last_mut())
                && script.is_script()
                && counts
            {
                script.inner.push(call);
            }
            return true;
        }
        if let Some(script) = self.script.take() {
            observer.add(&script);
        }
        client.clone_into(&mut self.last_client);
        if self.clients.len() >= MOST_CLIENTS {
            self.clients.clear();
        }
        match spec.map_or("", |spec| spec.name) {
            "watch" => {
                let watched = &mut self.clients.entry(client.into()).or_default().watched;
                watched
                    .extend(call.keys().filter(|key| key.len() <= MOST_NAME_BYTES as usize).map(Vec::from));
                watched.truncate(MOST_WATCHED_KEYS);
            }
            "multi" => self.clients.entry(client.into()).or_default().is_transaction = true,
            "exec" => {
                if let Some(transaction) = self.clients.remove(client) {
                    observer.add(&transaction);
                }
            }
            // Within a transaction, UNWATCH is one of its commands.
            "unwatch" if self.clients.get(client).is_some_and(|seen| seen.is_transaction) => {}
            "discard" | "unwatch" | "reset" => _ = self.clients.remove(client),
            _ if !counts => {}
            _ => match self.clients.get_mut(client) {
                Some(transaction) if transaction.is_transaction => transaction.calls.push(call),
                _ if call.is_script() => self.script = Some(Seen { calls: vec![call], ..Seen::default() }),
                _ => observer.add(&Seen { calls: vec![call], ..Seen::default() }),
            },
        }
        true
    }

    /// Ends the series. A request that it has cut short counts with the part that was seen.
    pub fn close(self, observer: &mut Observer) {
        for request in self.script.iter().chain(self.clients.values()) {
            observer.add(request);
        }
    }
}

/// The server's Unix time in seconds at the start of a line, which need not be complete.
pub fn time_of(line: &[u8]) -> Option<f64> {
    let end = line.iter().position(|byte| *byte == b' ')?;
    str::from_utf8(&line[..end]).ok()?.parse().ok()
}

/// The database, the client and the arguments of a line.
fn parse(line: &[u8]) -> Option<(u32, &[u8], Words)> {
    let start = line.iter().position(|byte| *byte == b'[')?;
    // The address of IPv6 has brackets too.
    let end = line.windows(3).position(|bytes| bytes == b"] \"")?;
    let origin = line.get(start + 1..end)?;
    let space = origin.iter().position(|byte| *byte == b' ')?;
    let db = str::from_utf8(&origin[..space]).ok()?.parse().ok()?;
    let words = split(&line[end + 1..]).ok()?;
    Some((db, &origin[space + 1..], words))
}
