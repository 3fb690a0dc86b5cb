//! Prints what the comparing threads find, as they find it, and gives the verdict.

use std::collections::{BTreeSet, HashSet};
use std::sync::mpsc::{self, SyncSender};

use redoubt_admin::pauses::Ticker;
use redoubt_admin::terminal::joined;
use redoubt_admin::{Error, Result, error};
use redoubt_wire::quoting::quote;
use serde_json::{Value, json};
use xxhash_rust::xxh3::xxh3_64;

use crate::ctl::Ctl;
use crate::transfer::filter::POSITION_PREFIX;

/// The differences that are named for one key.
const SHOWN_PARTS: usize = 3;
/// The bytes that are shown of a name.
const SHOWN_BYTES: usize = 512;
/// The length of each list in the object of `--json`. The text names all.
const MOST_LISTED: usize = 10_000;
/// SCAN may list a key twice. This many reported keys are remembered, so that they are not reported again.
const MOST_REMEMBERED: usize = 400_000;

/// One way in which a key or a library differs.
#[derive(Debug)]
pub struct Difference {
    /// A stable word for scripts.
    pub kind: &'static str,
    pub how: String,
}

pub enum Subject {
    Key(u32, Vec<u8>),
    Library(Vec<u8>),
    Functions,
    /// A number of slots of the side with this name.
    Slots(String, usize),
    Replica(String),
}

pub enum Event {
    /// A scan has listed `count` keys.
    Listed {
        count: u64,
        compared: u64,
        has_positions: bool,
    },
    Libraries(BTreeSet<Vec<u8>>),
    Differs(Subject, Vec<Difference>),
    /// The subject was never equal, and never stood still.
    Changing(Subject),
    Unreadable(Subject, String),
}

/// The way from the comparing threads to the report. It holds few events, so a slow terminal costs no memory.
pub struct Events(SyncSender<Event>);

impl Events {
    pub fn send(&self, event: Event) {
        // The receiver lives as long as any thread that compares.
        let _ = self.0.send(event);
    }
}

/// The findings of a run.
#[derive(Default)]
pub struct Report {
    /// A side has expiry times that a move has deferred.
    pub has_deferral: bool,
    keys: u64,
    /// A side has keys, whether or not they are chosen.
    has_keys: bool,
    libraries: BTreeSet<Vec<u8>>,
    has_positions: bool,
    different: u64,
    changing: u64,
    unreadable: u64,
    differences: Vec<Value>,
    unchecked: Vec<Value>,
    /// The names of the sides that are being compared.
    sides: [String; 2],
    reported: HashSet<u64>,
}

impl Report {
    /// Runs the comparison of two sides on a thread of its own, and reports its events. It lists about `total` keys.
    pub fn follow(
        &mut self,
        ctl: &Ctl,
        sides: [&str; 2],
        total: u64,
        compare: impl FnOnce(&Events) -> Result + Send,
    ) -> Result {
        (self.sides, self.reported) = (sides.map(String::from), HashSet::new());
        self.has_keys |= total > 0;
        let (sender, receiver) = mpsc::sync_channel(64);
        let (bar, mut listed, mut ticker) = (ctl.out.progress(total, "keys of both sides"), 0, Ticker::new());
        std::thread::scope(|scope| {
            let thread = scope.spawn(move || compare(&Events(sender)));
            for event in receiver {
                if let Event::Listed { count, .. } = event {
                    listed += count;
                    bar.set_position(listed.min(total));
                    if bar.is_hidden() && ticker.is_due() {
                        ctl.out.say(format_args!("{listed} of about {total} keys of both sides are done."));
                    }
                }
                self.take(ctl, event);
            }
            redoubt_admin::transfer::joined_thread(thread)
        })
    }

    pub fn take(&mut self, ctl: &Ctl, event: Event) {
        match event {
            Event::Listed { compared, has_positions, .. } => {
                self.keys += compared;
                self.has_positions |= has_positions;
            }
            Event::Libraries(names) => self.libraries.extend(names),
            Event::Differs(subject, _) | Event::Changing(subject) | Event::Unreadable(subject, _)
                if self.is_repeated(&subject) => {}
            Event::Differs(subject, differences) => {
                self.different += 1;
                let mut how = joined(differences.iter().take(SHOWN_PARTS).map(|it| &it.how), "; ");
                if differences.len() > SHOWN_PARTS {
                    how += &format!("; and at least {} more", differences.len() - SHOWN_PARTS);
                }
                ctl.out.say(format_args!("[ERR] {}: {how}", subject.words()));
                if self.differences.len() < MOST_LISTED {
                    let kinds: BTreeSet<_> = differences.iter().map(|it| it.kind).collect();
                    self.differences
                        .push(subject.json(json!({ "kinds": kinds, "how": how, "sides": self.sides })));
                }
            }
            Event::Changing(subject) => {
                self.changing += 1;
                let why = "it kept changing, and was never equal at a look";
                self.leave_unchecked(ctl, &subject, "changing", why);
            }
            Event::Unreadable(subject, why) => {
                self.unreadable += 1;
                self.leave_unchecked(ctl, &subject, "unreadable", &why);
            }
        }
    }

    fn is_repeated(&mut self, subject: &Subject) -> bool {
        let Subject::Key(db, key) = subject else { return false };
        let hash = xxh3_64(&[&db.to_le_bytes()[..], key].concat());
        match self.reported.len() < MOST_REMEMBERED {
            true => !self.reported.insert(hash),
            false => self.reported.contains(&hash),
        }
    }

    fn leave_unchecked(&mut self, ctl: &Ctl, subject: &Subject, kind: &str, why: &str) {
        ctl.out.say(format_args!("[WARNING] {}: unchecked: {why}", subject.words()));
        if self.unchecked.len() < MOST_LISTED {
            self.unchecked.push(subject.json(json!({ "kind": kind, "why": why })));
        }
    }

    /// Records the findings, and gives the verdict of a comparison that has ended with `result`.
    pub fn conclude(self, ctl: &Ctl, result: Result, is_strict: bool) -> Result {
        let Report { keys, different, changing, unreadable, .. } = self;
        let libraries = self.libraries.len();
        let counts = json!({ "keys": keys, "libraries": libraries, "different": different, "changing": changing, "unreadable": unreadable });
        ctl.out
            .record("equal", result.is_ok() && different + changing + unreadable == 0 && !self.has_deferral);
        ctl.out.record("deferred", self.has_deferral);
        ctl.out.record("counts", counts);
        ctl.out.record("differences", self.differences);
        ctl.out.record("unchecked", self.unchecked);
        result?;
        if self.has_positions {
            ctl.out.say(format_args!(
                "Keys named {POSITION_PREFIX}… are the positions of a move, and were left out."
            ));
        }
        if self.has_keys && keys + different + changing + unreadable == 0 {
            ctl.out.say("[WARNING] There are keys, but none was compared. Check --match, --except and --db.");
        }
        let compared = format!(
            "Compared: {}, {}.",
            counted(keys, "key", "keys"),
            counted(libraries as u64, "library", "libraries")
        );
        let figures = format!("{compared} Different: {different}. Unchecked: {}.", changing + unreadable);
        if different > 0 {
            return Err(Error::no(format_args!("The data differ. {figures}")));
        }
        if unreadable > 0 {
            return Err(error!("Not everything could be compared: see above. {figures}"));
        }
        if changing == 0 && !self.has_deferral {
            ctl.out.say(format_args!("[OK] The data are equal. {compared}"));
            return Ok(());
        }
        let reservation = match self.has_deferral {
            true => {
                "a move has deferred expiry times, and until it has ended no such key expires on its target"
            }
            false => "keys that keep changing are unchecked",
        };
        let verdict = format!("No difference was found, but {reservation}. {figures}");
        if is_strict {
            return Err(Error::no(verdict));
        }
        ctl.out.say(format_args!("[WARNING] {verdict}"));
        Ok(())
    }
}

impl Subject {
    fn words(&self) -> String {
        match self {
            Subject::Key(0, key) => format!("Key {}", shown(key)),
            Subject::Key(db, key) => format!("Key {} in database {db}", shown(key)),
            Subject::Library(name) => format!("Library {}", shown(name)),
            Subject::Functions => "Functions".into(),
            Subject::Slots(side, count) => format!("{} of {side}", counted(*count as u64, "slot", "slots")),
            Subject::Replica(address) => format!("Replica {address}"),
        }
    }

    /// Adds the subject to an object.
    fn json(&self, mut object: Value) -> Value {
        match self {
            Subject::Key(db, key) => {
                object["db"] = json!(db);
                match str::from_utf8(key) {
                    Ok(key) if key.len() <= SHOWN_BYTES => object["key"] = json!(key),
                    _ => object["key_quoted"] = json!(shown(key)),
                }
            }
            Subject::Library(name) => object["library"] = json!(shown(name)),
            other => object["subject"] = json!(other.words()),
        }
        object
    }
}

/// A name as redis-cli takes it. The end of a long one is left out.
pub fn shown(name: &[u8]) -> String {
    match name.get(..SHOWN_BYTES).filter(|start| start.len() < name.len()) {
        Some(start) => format!("{}… ({} bytes)", quote(start), name.len()),
        None => quote(name),
    }
}

fn counted(count: u64, one: &str, several: &str) -> String {
    format!("{count} {}", if count == 1 { one } else { several })
}
