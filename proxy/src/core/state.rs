//! The state of a client's connection, which a new link needs too: the login, the settings and the subscriptions.
//!
//! Only commands that the node has accepted count.

use std::collections::{BTreeMap, BTreeSet};

use redoubt_wire::resp::value::encode_command;
use redoubt_wire::secret::Secret;

use super::commands::Name;

/// The commands that subscribe to each of the three families of names.
const FAMILIES: [&[u8]; 3] = [b"subscribe", b"psubscribe", b"ssubscribe"];
/// The memory of a subscription or a setting besides its bytes.
const ITEM_BYTES: usize = 64;

#[derive(Debug, Default)]
pub(super) struct State {
    /// The arguments of the last AUTH.
    login: Vec<Secret>,
    pub is_resp3: bool,
    name: Option<Vec<u8>>,
    /// The last encoded command for each setting.
    settings: BTreeMap<Vec<u8>, Vec<u8>>,
    /// The encoded calls of CLIENT TRACKING since it was off. Their prefixes add up.
    tracking: BTreeSet<Vec<u8>>,
    subscriptions: [BTreeSet<Vec<u8>>; 3],
    /// The memory of `tracking` and `subscriptions`.
    bytes: usize,
    /// The part of the state that no other link can have.
    pub unmovable: Option<&'static str>,
}

/// The family of a command or a confirmation in lower case, and whether it subscribes.
fn family_of(word: &[u8]) -> Option<(usize, bool)> {
    match word {
        b"unsubscribe" => Some((0, false)),
        b"punsubscribe" => Some((1, false)),
        b"sunsubscribe" => Some((2, false)),
        _ => Some((FAMILIES.iter().position(|name| *name == word)?, true)),
    }
}

/// Whether a push with this first word confirms a change of subscriptions.
pub(super) fn is_confirmation(word: &[u8]) -> bool {
    family_of(word).is_some()
}

impl State {
    /// Takes a login or a setting that has succeeded. Returns whether the user may have changed.
    pub fn apply(&mut self, args: &[&[u8]]) -> bool {
        let mut encoded = Vec::new();
        encode_command(&mut encoded, args);
        match (Name::of(args, 0).bytes(), Name::of(args, 1).bytes()) {
            (b"reset", _) => {
                *self = State::default();
                return true;
            }
            (b"auth", _) => {
                self.log_in(&args[1..]);
                return true;
            }
            (b"hello", _) => return self.apply_hello(args),
            (b"client", b"setname") => self.name = args.get(2).map(|name| name.to_vec()),
            (b"client", b"tracking") => self.apply_tracking(args, encoded),
            (b"client", b"caching") => self.unmovable = Some("CLIENT CACHING"),
            (b"client", b"setinfo") => drop(self.settings.insert(Name::of(args, 2).bytes().into(), encoded)),
            (b"client", setting) => drop(self.settings.insert(setting.into(), encoded)),
            (b"readwrite", _) => drop(self.settings.remove(&b"readonly"[..])),
            (setting, _) => drop(self.settings.insert(setting.into(), encoded)),
        }
        false
    }

    fn log_in(&mut self, words: &[&[u8]]) {
        self.login = words.iter().map(|word| Secret(word.to_vec())).collect();
    }

    fn apply_hello(&mut self, args: &[&[u8]]) -> bool {
        let [_, version, options @ ..] = args else { return false };
        self.is_resp3 = *version == b"3";
        let (mut options, mut has_logged_in) = (options, false);
        loop {
            options = match (Name::of(options, 0).bytes(), options) {
                (b"auth", [_, user, password, rest @ ..]) => {
                    self.log_in(&[user, password]);
                    has_logged_in = true;
                    rest
                }
                (b"setname", [_, name, rest @ ..]) => {
                    self.name = Some(name.to_vec());
                    rest
                }
                _ => return has_logged_in,
            };
        }
    }

    fn apply_tracking(&mut self, args: &[&[u8]], encoded: Vec<u8>) {
        if Name::of(args, 2).bytes() == b"off" {
            self.bytes -=
                std::mem::take(&mut self.tracking).iter().map(|call| call.len() + ITEM_BYTES).sum::<usize>();
            return;
        }
        if args.iter().any(|arg| arg.eq_ignore_ascii_case(b"redirect")) {
            self.unmovable = Some("the client id of CLIENT TRACKING REDIRECT");
        }
        let bytes = encoded.len() + ITEM_BYTES;
        if self.tracking.insert(encoded) {
            self.bytes += bytes;
        }
    }

    /// The number of confirmations with which a node answers this (un)subscription.
    pub fn confirmations_of(&self, args: &[&[u8]]) -> usize {
        match family_of(Name::of(args, 0).bytes()) {
            Some((family, false)) if args.len() == 1 => self.subscriptions[family].len().max(1),
            _ => args.len() - 1,
        }
    }

    /// Takes a node's confirmation.
    pub fn confirm(&mut self, word: &[u8], name: &[u8]) {
        match family_of(word) {
            Some((family, true)) if self.subscriptions[family].insert(name.to_vec()) => {
                self.bytes += name.len() + ITEM_BYTES;
                if name == b"__redis__:invalidate" {
                    self.unmovable = Some("the client id to which invalidations go");
                }
            }
            Some((family, false)) if self.subscriptions[family].remove(name) => {
                self.bytes -= name.len() + ITEM_BYTES
            }
            _ => {}
        }
    }

    pub fn is_subscribed(&self) -> bool {
        self.subscriptions.iter().any(|names| !names.is_empty())
    }

    pub fn is_tracking(&self) -> bool {
        !self.tracking.is_empty()
    }

    /// Appends the login, if there is one. Returns whether it did.
    pub fn encode_login(&self, out: &mut Vec<u8>) -> bool {
        if !self.login.is_empty() {
            let words = self.login.iter().map(|word| &word.0[..]);
            encode_command(out, &Vec::from_iter([&b"AUTH"[..]].into_iter().chain(words)));
        }
        !self.login.is_empty()
    }

    /// Appends the HELLO that sets the protocol and the name. No ACL rule can deny it.
    pub fn encode_hello(&self, out: &mut Vec<u8>) {
        let mut args: Vec<&[u8]> = vec![b"HELLO", if self.is_resp3 { b"3" } else { b"2" }];
        if let Some(name) = &self.name {
            args.extend([b"SETNAME", &name[..]]);
        }
        encode_command(out, &args);
    }

    /// Appends the settings and the subscriptions. Returns the number of their replies.
    pub fn encode_rest(&self, out: &mut Vec<u8>) -> usize {
        let mut replies = 0;
        for command in self.settings.values().chain(&self.tracking) {
            out.extend_from_slice(command);
            replies += 1;
        }
        // One command for each name, since a cluster refuses the channels of several slots in one.
        for (command, names) in FAMILIES.iter().zip(&self.subscriptions) {
            for name in names {
                encode_command(out, &[command, &name[..]]);
                replies += 1;
            }
        }
        replies
    }

    pub fn memory(&self) -> usize {
        self.bytes
    }
}
