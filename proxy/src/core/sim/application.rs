//! The simulator's clients: they send pipelines, and afterwards check every reply against the one history.

use rand::RngExt;
use rand_xoshiro::Xoshiro256PlusPlus;
use redoubt_wire::resp::value::{Value, decode, encode_command};

use super::node::Entry;

/// The effect of a request, if it runs.
#[derive(Debug)]
enum Meaning {
    /// Its reply says nothing about the data.
    Nothing,
    Read(u64),
    /// It appends these tokens in this database. `is_watched` if nothing may have changed since the last read.
    Write {
        tokens: Vec<u64>,
        db: u64,
        is_watched: bool,
    },
}

/// One connection of an application.
#[derive(Default)]
pub struct Application {
    /// The bytes that it has yet to send.
    pub unsent: Vec<u8>,
    pub received: Vec<u8>,
    sent: Vec<Meaning>,
    db: u64,
}

impl Application {
    fn add(&mut self, name: &str, number: Option<u64>, meaning: Meaning) {
        let mut words = vec![name.to_owned()];
        words.extend(number.map(|number| number.to_string()));
        if name == "BRPOP" {
            words.push("0".into());
        }
        encode_command(&mut self.unsent, &words);
        self.sent.push(meaning);
    }

    /// Adds a few commands. `tokens` counts those of all clients.
    pub fn compose(&mut self, rng: &mut Xoshiro256PlusPlus, tokens: &mut u64, with_scripts: bool) {
        for _ in 0..rng.random_range(1..4) {
            *tokens += 3;
            let (token, db) = (*tokens, self.db);
            let write = |tokens: &[u64], is_watched| Meaning::Write { tokens: tokens.into(), db, is_watched };
            match rng.random_range(0..16) {
                0..3 => self.add("LLEN", Some(token), Meaning::Read(token)),
                3 => self.add("SETNX", Some(token), Meaning::Read(token)),
                4 => self.add("BRPOP", Some(token), write(&[token], false)),
                5 => {
                    self.db = token % 7;
                    self.add("SELECT", Some(self.db), Meaning::Nothing);
                }
                choice @ 6..9 => {
                    if choice == 6 {
                        self.add("WATCH", Some(token), Meaning::Nothing);
                        self.add("LLEN", Some(token + 2), Meaning::Read(token + 2));
                    }
                    self.add("MULTI", None, Meaning::Nothing);
                    self.add("RPUSH", Some(token), Meaning::Nothing);
                    self.add("RPUSH", Some(token + 1), Meaning::Nothing);
                    self.add("EXEC", None, write(&[token, token + 1], choice == 6));
                }
                9..12 if with_scripts => self.add("EVAL", Some(token), write(&[token, token], false)),
                _ => self.add("RPUSH", Some(token), write(&[token], false)),
            }
        }
    }

    fn replies(&self) -> Vec<Value> {
        let (mut replies, mut rest) = (Vec::new(), &self.received[..]);
        while let Some((reply, len)) = decode(rest).unwrap() {
            replies.push(reply);
            rest = &rest[len..];
        }
        replies
    }

    /// The numbers of requests, of replies, and of errors among them.
    pub fn counts(&self) -> (usize, usize, usize) {
        let replies = self.replies();
        (self.sent.len(), replies.len(), replies.iter().filter(|reply| reply.error_text().is_some()).count())
    }

    /// Checks all that the client was told against the data at the end.
    pub fn check(&self, data: &[Entry]) -> Result<(), String> {
        let (replies, mut seen, mut has_failed) = (self.replies(), 0, false);
        if replies.len() > self.sent.len() {
            return Err("more replies than requests".into());
        }
        for (index, meaning) in self.sent.iter().enumerate() {
            let reply = replies.get(index);
            let fault = |what: &str| Err(format!("{meaning:?} {what}; its reply is {reply:?}"));
            let place = match reply {
                Some(Value::Simple(text))
                    if let Some((token, len)) = str::from_utf8(text).unwrap().split_once(' ') =>
                {
                    Some((token.parse::<u64>().unwrap(), len.parse::<usize>().unwrap()))
                }
                _ => None,
            };
            let is_error = reply.is_some_and(|reply| reply.error_text().is_some());
            match (meaning, place) {
                (Meaning::Nothing, None) => {}
                (Meaning::Read(_), None) if reply.is_none() || is_error => {}
                (Meaning::Read(token), Some((named, len))) if named == *token && len >= seen => seen = len,
                (Meaning::Nothing | Meaning::Read(_), _) => {
                    return fault("has another's reply, or went back in time");
                }
                (Meaning::Write { tokens, db, is_watched }, _) => {
                    let wanted = Vec::from_iter(tokens.iter().map(|token| (*token, *db)));
                    let found =
                        Vec::from_iter(data.iter().filter(|(token, _)| tokens.contains(token)).copied());
                    let Some((named, len)) = place else {
                        // A script in doubt may have left just one of its two units.
                        let may_have_run = wanted == found || (wanted[1..] == found && wanted[..1] == found);
                        if found.is_empty() || (reply.is_none() && may_have_run) {
                            continue;
                        }
                        return fault(&format!("has left {found:?}"));
                    };
                    let start = len - wanted.len();
                    if named != tokens[0] || found != wanted || data.get(start..len) != Some(&wanted) {
                        return fault(&format!("has left {found:?}"));
                    }
                    if start < seen || (*is_watched && start != seen && !has_failed) {
                        return fault(&format!(
                            "has run after {start} entries, and the reply before it has seen {seen}"
                        ));
                    }
                    seen = len;
                }
            }
            // A client that is told that its WATCH or its read has failed knows better than to trust the next EXEC.
            has_failed |= is_error;
        }
        Ok(())
    }
}
