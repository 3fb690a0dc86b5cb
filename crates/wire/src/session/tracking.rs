//! CLIENT TRACKING: a client's settings for invalidation messages.
//!
//! Only the settings are here, with their errors and how CLIENT TRACKINGINFO shows them. A node keeps a table of who has cached
//! what. A Sentinel has no keys, so nothing is ever invalidated; but libraries that turn tracking on for every connection get the
//! answers that they expect, and see their settings again.
//!
//! Source: "Client-side caching" in Redis's documentation.

use std::collections::BTreeSet;
use std::ops::Bound::{Excluded, Included, Unbounded};

use super::SYNTAX;
use crate::resp::number::parse_integer;
use crate::resp::reply::Reply;

/// One client's tracking settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tracking {
    on: bool,
    bcast: bool,
    optin: bool,
    optout: bool,
    noloop: bool,
    caching: bool,
    broken: bool,
    /// The client that invalidation messages are redirected to; 0 for the client itself.
    redirect: u64,
    /// The tracked prefixes, with `bcast` only. None begins with another, unless that is the empty one.
    prefixes: BTreeSet<Vec<u8>>,
    /// The total length of the prefixes.
    prefix_bytes: usize,
}

/// The changes that a call has made to a client's prefixes.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct PrefixChange {
    /// The prefixes that the call has added.
    pub added: Vec<Vec<u8>>,
    /// The prefixes that the call has removed.
    pub removed: BTreeSet<Vec<u8>>,
}

const ONCE: &str = "ERR A client can only redirect to a single other client";

impl Tracking {
    /// CLIENT TRACKING ON|OFF [option …], given the arguments from ON or OFF on; `exists` tells whether there is a
    /// client with a given id.
    ///
    /// # Errors
    /// The text of the error reply; nothing has changed then.
    pub fn change(&mut self, words: &[&[u8]], exists: impl Fn(u64) -> bool) -> Result<PrefixChange, String> {
        let (status, options) = words.split_first().ok_or(SYNTAX)?;
        let (wanted, prefixes) = Tracking::parse(options, exists)?;
        match status.to_ascii_lowercase().as_slice() {
            b"on" => Ok(PrefixChange { added: self.turn_on(wanted, prefixes)?, ..PrefixChange::default() }),
            b"off" => Ok(PrefixChange { removed: std::mem::take(self).prefixes, ..PrefixChange::default() }),
            _ => Err(SYNTAX.into()),
        }
    }

    /// Parses the options into the settings without prefixes, and the prefixes as they were given.
    fn parse(mut words: &[&[u8]], exists: impl Fn(u64) -> bool) -> Result<(Tracking, Vec<Vec<u8>>), String> {
        let (mut wanted, mut prefixes) = (Tracking::default(), Vec::new());
        while let Some((option, rest)) = words.split_first() {
            words = rest;
            match (option.to_ascii_lowercase().as_slice(), rest) {
                (b"redirect", [_, ..]) if wanted.redirect != 0 => return Err(ONCE.into()),
                (b"redirect", [id, rest @ ..]) => {
                    let id = parse_integer(id).ok_or("ERR value is not an integer or out of range")?;
                    let known = u64::try_from(id).ok().filter(|id| exists(*id));
                    wanted.redirect = known.ok_or("ERR The client ID you want redirect to does not exist")?;
                    words = rest;
                }
                (b"prefix", [prefix, rest @ ..]) => {
                    prefixes.push(prefix.to_vec());
                    words = rest;
                }
                (b"bcast", _) => wanted.bcast = true,
                (b"optin", _) => wanted.optin = true,
                (b"optout", _) => wanted.optout = true,
                (b"noloop", _) => wanted.noloop = true,
                _ => return Err(SYNTAX.into()),
            }
        }
        Ok((wanted, prefixes))
    }

    /// Turns tracking on with the `wanted` settings. Returns the prefixes that are new.
    fn turn_on(&mut self, wanted: Tracking, mut added: Vec<Vec<u8>>) -> Result<Vec<Vec<u8>>, String> {
        let refuse = |text: &str| Err(format!("ERR {text}"));
        if !wanted.bcast && !added.is_empty() {
            return refuse("PREFIX option requires BCAST mode to be enabled");
        }
        if self.on && self.bcast != wanted.bcast {
            return refuse(
                "You can't switch BCAST mode on/off before disabling tracking for this client, and then re-enabling it with a different mode.",
            );
        }
        if wanted.bcast && (wanted.optin || wanted.optout) {
            return refuse("OPTIN and OPTOUT are not compatible with BCAST");
        }
        if wanted.optin && wanted.optout {
            return refuse("You can't specify both OPTIN mode and OPTOUT mode");
        }
        if (wanted.optin && self.optout) || (wanted.optout && self.optin) {
            return refuse(
                "You can't switch OPTIN/OPTOUT mode before disabling tracking for this client, and then re-enabling it with a different mode.",
            );
        }
        self.check_overlaps(&added)?;
        if wanted.bcast && added.is_empty() && !self.prefixes.contains(&b""[..]) {
            added.push(Vec::new());
        }
        let mut prefixes = std::mem::take(&mut self.prefixes);
        prefixes.extend(added.iter().cloned());
        let prefix_bytes = self.prefix_bytes + added.iter().map(Vec::len).sum::<usize>();
        *self = Tracking { on: true, caching: self.caching, prefixes, prefix_bytes, ..wanted };
        Ok(added)
    }

    fn check_overlaps(&self, prefixes: &[Vec<u8>]) -> Result<(), String> {
        let text = |prefix: &[u8], which: &str, other: &[u8]| {
            let (prefix, other) = (String::from_utf8_lossy(prefix), String::from_utf8_lossy(other));
            format!(
                "ERR Prefix '{prefix}' overlaps with {which} prefix '{other}'. Prefixes for a single client must not overlap."
            )
        };
        let mut earlier = BTreeSet::new();
        for prefix in prefixes {
            if let Some(other) = overlapping(&self.prefixes, prefix) {
                return Err(text(prefix, "an existing", other));
            }
            if let Some(other) = overlapping(&earlier, prefix) {
                return Err(text(other, "another provided", prefix));
            }
            earlier.insert(prefix.clone());
        }
        Ok(())
    }

    /// CLIENT CACHING YES|NO.
    ///
    /// # Errors
    /// The text of the error reply.
    pub fn set_caching(&mut self, word: &[u8]) -> Result<(), String> {
        if !self.on {
            return Err(
                "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode enabled"
                    .into(),
            );
        }
        let (fits, name, mode) = match word.to_ascii_lowercase().as_slice() {
            b"yes" => (self.optin, "YES", "OPTIN"),
            b"no" => (self.optout, "NO", "OPTOUT"),
            _ => return Err(SYNTAX.into()),
        };
        if !fits {
            return Err(format!(
                "ERR CLIENT CACHING {name} is only valid when tracking is enabled in {mode} mode."
            ));
        }
        self.caching = true;
        Ok(())
    }

    /// Whether CLIENT CACHING was called for the command, or the transaction, that comes next.
    pub fn has_caching(&self) -> bool {
        self.caching
    }

    /// Resets CLIENT CACHING after the command that it was meant for has run.
    pub fn end_caching(&mut self) {
        self.caching = false;
    }

    /// Whether the keys that the running command reads are remembered for the client.
    pub fn remembers(&self) -> bool {
        self.on && !self.bcast && (!self.optin || self.caching) && !(self.optout && self.caching)
    }

    /// CLIENT GETREDIR: the client that messages are redirected to, 0 for none, -1 without tracking.
    pub fn redirection(&self) -> i64 {
        if self.on { self.redirect as i64 } else { -1 }
    }

    /// The client that invalidation messages are redirected to.
    pub fn redirect(&self) -> Option<u64> {
        (self.redirect != 0).then_some(self.redirect)
    }

    /// Whether the redirection target has disconnected.
    pub fn redirection_is_broken(&self) -> bool {
        self.broken
    }

    /// Records that the redirection target has disconnected.
    pub fn break_redirection(&mut self) {
        self.broken = true;
    }

    /// Whether tracking is on.
    pub fn is_on(&self) -> bool {
        self.on
    }

    /// Whether tracking is on in broadcasting mode.
    pub fn broadcasts(&self) -> bool {
        self.bcast
    }

    /// Whether the client is not notified of its own changes (NOLOOP).
    pub fn skips_own(&self) -> bool {
        self.noloop
    }

    /// The key prefixes that the client tracks in broadcasting mode, in order.
    pub fn prefixes(&self) -> &BTreeSet<Vec<u8>> {
        &self.prefixes
    }

    /// The total length of the prefixes.
    pub fn prefix_bytes(&self) -> usize {
        self.prefix_bytes
    }

    /// Writes the reply of CLIENT TRACKINGINFO.
    pub fn describe(&self, reply: &mut Reply) {
        let flags = [
            (if self.on { "on" } else { "off" }, true),
            ("bcast", self.bcast),
            ("optin", self.optin),
            ("caching-yes", self.optin && self.caching),
            ("optout", self.optout),
            ("caching-no", self.optout && self.caching),
            ("noloop", self.noloop),
            ("broken_redirect", self.broken),
        ];
        let set: Vec<&str> = flags.into_iter().filter(|(_, set)| *set).map(|(name, _)| name).collect();
        reply.map(3);
        reply.bulk(b"flags");
        reply.set(set.len());
        set.iter().for_each(|flag| reply.bulk(flag.as_bytes()));
        reply.bulk(b"redirect");
        reply.integer(self.redirection());
        reply.bulk(b"prefixes");
        reply.array(self.prefixes.len());
        self.prefixes.iter().for_each(|prefix| reply.bulk(prefix));
    }
}

/// One of `prefixes` that begins with `new`, or that `new` begins with. As they do not overlap each other, that can only be the
/// empty one or a neighbour.
fn overlapping<'a>(prefixes: &'a BTreeSet<Vec<u8>>, new: &[u8]) -> Option<&'a Vec<u8>> {
    let before = prefixes.range::<[u8], _>((Unbounded, Excluded(new))).next_back();
    let behind = prefixes.range::<[u8], _>((Included(new), Unbounded)).next();
    let mut candidates = [prefixes.first(), before, behind].into_iter().flatten();
    candidates.find(|other| new.starts_with(other) || other.starts_with(new))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resp::reply::Protocol;

    fn set(tracking: &mut Tracking, line: &str) -> Result<(), String> {
        let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        tracking.change(&words, |id| id == 7).map(drop)
    }

    fn shown(tracking: &Tracking) -> String {
        let mut reply = Reply::new(Protocol::Resp3);
        tracking.describe(&mut reply);
        String::from_utf8(reply.buf).unwrap()
    }

    #[test]
    fn settings_are_seen_again() {
        let mut t = Tracking::default();
        assert_eq!(t.redirection(), -1);
        set(&mut t, "on optin noloop redirect 7").unwrap();
        assert_eq!(t.redirection(), 7);
        t.set_caching(b"yes").unwrap();
        assert!(
            shown(&t).contains("~4\r\n$2\r\non\r\n$5\r\noptin\r\n$11\r\ncaching-yes\r\n$6\r\nnoloop\r\n")
        );
        set(&mut t, "off").unwrap();
        set(&mut t, "on bcast prefix b prefix a").unwrap();
        set(&mut t, "on bcast prefix c").unwrap();
        assert!(shown(&t).ends_with("*3\r\n$1\r\na\r\n$1\r\nb\r\n$1\r\nc\r\n"));
    }

    #[test]
    fn keys_are_remembered_as_the_mode_says() {
        for (mode, before_caching, word, after_caching) in [
            ("on", true, None, true),
            ("on optin", false, Some("yes"), true),
            ("on optout", true, Some("no"), false),
            ("on bcast", false, None, false),
            ("off", false, None, false),
        ] {
            let mut t = Tracking::default();
            set(&mut t, mode).unwrap();
            assert_eq!(t.remembers(), before_caching, "{mode}");
            word.into_iter().for_each(|word| t.set_caching(word.as_bytes()).unwrap());
            assert_eq!(t.remembers(), after_caching, "{mode}");
            t.end_caching();
            assert_eq!(t.remembers(), before_caching, "{mode}");
        }
    }

    #[test]
    fn what_contradicts_itself_changes_nothing() {
        for (before, line, error) in [
            ("off", "on prefix a", "PREFIX option requires BCAST mode to be enabled"),
            ("off", "on bcast optin", "OPTIN and OPTOUT are not compatible with BCAST"),
            ("off", "on optin optout", "You can't specify both OPTIN mode and OPTOUT mode"),
            ("off", "on redirect 8", "The client ID you want redirect to does not exist"),
            ("off", "on redirect 7 redirect 7", "A client can only redirect to a single other client"),
            ("off", "maybe", "syntax error"),
            ("on", "on bcast", "You can't switch BCAST mode on/off"),
            ("on optin", "on optout", "You can't switch OPTIN/OPTOUT mode"),
            ("on bcast prefix ab", "on bcast prefix a", "Prefix 'a' overlaps with an existing prefix 'ab'"),
            (
                "on bcast prefix a prefix b prefix c",
                "on bcast prefix bb",
                "Prefix 'bb' overlaps with an existing prefix 'b'",
            ),
            ("on bcast", "on bcast prefix a", "Prefix 'a' overlaps with an existing prefix ''"),
            (
                "off",
                "on bcast prefix ab prefix c prefix a",
                "Prefix 'ab' overlaps with another provided prefix 'a'",
            ),
            ("off", "on bcast prefix a prefix ab", "Prefix 'a' overlaps with another provided prefix 'ab'"),
        ] {
            let mut t = Tracking::default();
            set(&mut t, before).unwrap();
            let old = t.clone();
            let refused = set(&mut t, line).unwrap_err();
            assert!(refused.starts_with(&format!("ERR {error}")), "{line}: {refused}");
            assert_eq!(t, old);
        }
        assert!(Tracking::default().set_caching(b"yes").unwrap_err().contains("can be called only when"));
    }
}
