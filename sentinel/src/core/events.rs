//! Events: a line of the log, a message on our own pub/sub, and, when grave, a call of the
//! notification script. Names, texts and levels are Redis's, since operators' tools match on them.

use redoubt_wire::quoting::quote;

use super::model::{MasterId, Target};
use super::{Core, Output};

/// The severity of a log line or event, as `loglevel` orders them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// The event is only logged, never published.
    Debug,
    /// The event is logged at `verbose`, and published.
    Verbose,
    /// The event is logged at `notice`, and published.
    Notice,
    /// The event is logged at `warning`, published, and passed to the notification script.
    Warning,
}

impl Core {
    pub(super) fn log(&mut self, level: Level, text: String) {
        self.out.push_back(Output::Log { level, text });
    }

    /// Emits an event about an instance. Its text is the instance's description, then `tail`.
    pub(super) fn event(&mut self, level: Level, name: &str, m: usize, target: &Target, tail: &str) {
        let text = format!("{}{tail}", self.describe(m, target));
        self.event_text(level, name, Some(self.masters[m].id), text);
    }

    /// Emits an event with its own text. `master` selects the notification script that receives it.
    pub(super) fn event_text(&mut self, level: Level, name: &str, master: Option<MasterId>, text: String) {
        self.log(level, format!("{name} {text}"));
        if level > Level::Debug {
            self.out.push_back(Output::Publish { channel: name.to_string(), message: text.clone() });
        }
        if let Some(m) = master.filter(|_| level == Level::Warning).and_then(|id| self.index(id)) {
            self.notify(m, name, &text);
        }
    }

    /// Describes an instance: `<type> <name> <ip> <port>`, and ` @ <master> <ip> <port>` unless it is the master.
    pub(super) fn describe(&self, m: usize, target: &Target) -> String {
        let master = &self.masters[m];
        let hostnames = self.globals.announce_hostnames;
        let of_master =
            format!("{} {} {}", master.name(), master.me.addr.announced(hostnames), master.me.addr.port);
        let (kind, name) = match target {
            Target::Master => return format!("master {of_master}"),
            Target::Replica(name) => ("slave", name),
            Target::Peer(id) => ("sentinel", id),
        };
        match master.instance(target) {
            Some(i) => {
                format!("{kind} {name} {} {} @ {of_master}", i.addr.announced(hostnames), i.addr.port)
            }
            None => format!("{kind} {name} @ {of_master}"),
        }
    }
}

/// Formats a directive as a line of the configuration file. An argument that would not be read back as a single
/// argument is quoted.
pub fn format_directive(words: &[&str]) -> String {
    let quoted: Vec<String> = words.iter().map(|w| quote(w.as_bytes())).collect();
    quoted.join(" ")
}
