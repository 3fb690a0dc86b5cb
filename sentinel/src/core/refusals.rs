//! Commands that other processes refuse us, and warning the operator of them.
//!
//! A Sentinel whose user lacks a right, or whose connections are turned away, watches on and looks healthy until the
//! failover that it cannot carry out. So a refusal that matters is a warning in the log, with the right that is
//! missing, and SENTINEL CKQUORUM names it for as long as it lasts. The same refusal comes with every probe, and is
//! logged once.

use std::collections::BTreeMap;

use super::link::LinkKey;
use super::model::{Master, Target};
use super::supervision::WATCH_COMMAND;
use super::timers::Ms;
use super::value::Value;
use super::{Core, Level};

/// The minimum interval between warnings about a process whose refusals change with every answer.
const TELL_EVERY_MS: Ms = 10_000;
/// The time after which a refusal that has not recurred counts as fixed. Refused requests are retried sooner than that.
const STANDS_MS: Ms = 120_000;
/// The maximum number of characters kept of another process's error text.
const MAX_TEXT: usize = 500;

/// The refusals of one process, by command.
#[derive(Debug, Default)]
pub struct Refusals(BTreeMap<&'static str, Refusal>);

#[derive(Debug)]
struct Refusal {
    text: String,
    /// When the refusal last came; `None` once the command has succeeded.
    at: Option<Ms>,
    told_at: Ms,
}

impl Refusals {
    /// Clears the refusal of `command`, which the process has now carried out.
    pub fn lift(&mut self, command: &str) {
        if let Some(refusal) = self.0.get_mut(command) {
            refusal.at = None;
        }
    }

    /// Whether the process refuses `command`.
    pub fn stands(&self, command: &str, now: Ms) -> bool {
        self.0.get(command).is_some_and(|refusal| refusal.stands(now))
    }

    /// Notes a refusal. Returns whether it should be logged.
    fn note(&mut self, command: &'static str, text: &str, now: Ms) -> bool {
        let known = self.0.get(command);
        let told_at = known.map(|refusal| refusal.told_at);
        let same = known.is_some_and(|refusal| refusal.at.is_some() && refusal.text == text);
        let tell = !same && told_at.is_none_or(|at| now >= at + TELL_EVERY_MS);
        if tell || same || known.is_none() {
            let told_at = if tell { now } else { told_at.unwrap_or(now) };
            self.0.insert(command, Refusal { text: text.to_string(), at: Some(now), told_at });
        }
        tell
    }
}

impl Refusal {
    fn stands(&self, now: Ms) -> bool {
        self.at.is_some_and(|at| now < at + STANDS_MS)
    }
}

/// The rights without which `command` is refused, as ACL SETUSER takes them.
fn rights_for(command: &str) -> Option<&'static str> {
    Some(match command {
        "SENTINEL" => "+sentinel|is-master-down-by-addr",
        "PUBLISH" | "SUBSCRIBE" | WATCH_COMMAND => "+publish +subscribe &__sentinel__:*",
        "SLAVEOF" => "+multi +exec +slaveof +config|rewrite +client|kill",
        "PAUSE" => "+client|pause +client|unpause",
        "INSYNC" => "+sentinel|insync",
        "INFO" => "+info",
        "PING" => "+ping",
        "SCRIPT" => "+script|kill",
        _ => return None,
    })
}

/// Another process's text, made safe for a line of the log and for a reply.
pub(super) fn as_one_line(text: &[u8]) -> String {
    let text = String::from_utf8_lossy(text);
    text.chars().take(MAX_TEXT).map(|c| if c.is_control() { ' ' } else { c }).collect()
}

/// Whether an operator has to know that `command` got this error.
fn is_grave(command: &str, text: &str) -> bool {
    matches!(command, "AUTH" | "PING")
        || text.starts_with("NOPROOF")
        || (text.starts_with("NOPERM") && rights_for(command).is_some())
}

/// Whether an error concerns the whole connection, and not the command that it happened to answer.
fn turns_away(text: &str) -> bool {
    ["DENIED", "NOAUTH", "ERR max number of clients"].iter().any(|start| text.starts_with(start))
}

impl Core {
    /// Notes the answer to a command, and warns the operator of an error that matters.
    pub(super) fn note_answer(&mut self, key: LinkKey, command: &'static str, value: &Value, now: Ms) {
        let Some(text) = value.error_text() else {
            return self.links.get_mut(&key).into_iter().for_each(|link| link.refusals.lift(command));
        };
        let text = as_one_line(text);
        if turns_away(&text) {
            self.refused_us(key, "PING", "turns us away", &text, now);
        } else if is_grave(command, &text) {
            self.refused_us(key, command, &format!("answered {command} with"), &text, now);
        } else {
            let addr = self.address_behind(key);
            self.log(Level::Debug, format!("{addr} answered {command} with: {text}"));
        }
    }

    /// Logs a refusal, unless it is known already: `<address> <what it did>: <its words> (<the fix>)`.
    pub(super) fn refused_us(&mut self, key: LinkKey, command: &'static str, did: &str, text: &str, now: Ms) {
        let Some(link) = self.links.get_mut(&key) else { return };
        if link.refusals.note(command, text, now) {
            let addr = self.address_behind(key);
            let fix = self.missing_right(key, command, text).map(|fix| format!(" ({fix})"));
            self.log(Level::Warning, format!("{addr} {did}: {text}{}", fix.unwrap_or_default()));
        }
    }

    /// The ACL right that our user lacks at the other end, if that is why the command was refused.
    fn missing_right(&self, key: LinkKey, command: &str, text: &str) -> Option<String> {
        let rights = rights_for(command).filter(|_| text.starts_with("NOPERM"))?;
        // A redoubt-node takes Sentinels' messages only from users who may change its role.
        let is_to_node = command.starts_with("PUBLISH") && self.links.get(&key)?.pubsub.is_some();
        let rights = if is_to_node { format!("{rights} +slaveof") } else { rights.to_string() };
        let user = self.credentials(key).and_then(|(user, _)| user);
        Some(format!(
            "its user needs {rights}: ACL SETUSER {} {rights}",
            user.as_deref().unwrap_or("default")
        ))
    }

    fn address_behind(&self, key: LinkKey) -> String {
        self.links.get(&key).map(|link| link.addr.name(false)).unwrap_or_default()
    }

    /// The current refusals by a master's nodes and other Sentinels, for an operator.
    pub(super) fn standing_refusals(&self, master: &Master, now: Ms) -> Vec<String> {
        let mut told = Vec::new();
        for key in master.targets().iter().filter_map(|target| Some(master.instance(target)?.link)) {
            let Some(link) = self.links.get(&key) else { continue };
            for (command, refusal) in link.refusals.0.iter().filter(|(_, refusal)| refusal.stands(now)) {
                let addr = self.address_behind(key);
                let fix = self.missing_right(key, command, &refusal.text);
                let fix = fix.map(|fix| format!(" ({fix})")).unwrap_or_default();
                told.push(format!("{addr} refuses {command}: {}{fix}", refusal.text));
            }
        }
        told
    }

    /// Whether another Sentinel answers our queries about a master's state and its vote, as far as we know.
    pub(super) fn answers_questions(&self, master: &Master, id: &str, now: Ms) -> bool {
        let link = master.instance(&Target::Peer(id.to_string())).and_then(|peer| self.links.get(&peer.link));
        link.is_some_and(|link| !link.refusals.stands("SENTINEL", now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_is_told_when_it_is_new_and_not_too_often() {
        let mut refusals = Refusals::default();
        assert!(refusals.note("PING", "BUSY", 0));
        assert!((1..100).all(|n| !refusals.note("PING", "BUSY", n * 1000)), "it is known");
        assert!(refusals.stands("PING", 99_001));
        refusals.lift("PING");
        assert!(!refusals.stands("PING", 99_001));
        assert!(refusals.note("PING", "BUSY", 100_000), "it was over");
        let told =
            (0..100).filter(|n| refusals.note("PING", &format!("ERR {n}"), 100_000 + n * 1000)).count();
        assert_eq!(told, 9, "one in ten seconds");
    }
}
