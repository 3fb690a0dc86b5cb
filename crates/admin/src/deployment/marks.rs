//! The keys by which a restore or a move says that a deployment's data are not complete yet.
//!
//! They lie among the data, so they outlast the verb, failovers and restarts exactly as far as its other writes do.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use redoubt_wire::resp::value::Value;
use redoubt_wire::slots::key_slot;

use crate::deployment::{Deployment, Node};
use crate::link::text;
use crate::terminal::printable;
use crate::{Admin, Error, Result};

/// A string with a [`Restore`], from just before that changes keys until its last check.
pub const RESTORE: &str = "redoubtctl-restore:source";
/// The start of the name under which a large value grows, until it is whole.
pub const DRAFT: &str = "redoubtctl-restore:draft";
/// The hash in which a move keeps its record. The field `source` begins with the name of its source.
pub const MOVE: &str = "redoubtctl-move:about";
/// A string with the name of the source of a move that was abandoned before its copy was whole. A person deletes it.
pub const PARTIAL_MOVE: &str = "redoubtctl-move:partial";
/// The value of `min-replicas-to-write` with which a cut-over fences its source. No master has this many replicas.
pub const FENCE: u64 = 1000;
/// The warning for a source that holds [`MOVE`].
pub const HAS_DEFERRED_TIMES: &str = "These data were saved while a move into them was under way. They may lack keys, and no \
                                      key expires until `redoubtctl move FROM TO --abandon` has given it its true time.";
/// The warning for a source that holds [`PARTIAL_MOVE`].
pub const HAS_PART_OF_A_MOVE: &str = "These data come from a move that was abandoned before its copy was whole, and nobody has \
                                      accepted that. They may lack keys.";
/// The warning for a source that holds [`RESTORE`].
pub const HAS_PART_OF_A_RESTORE: &str =
    "These data were saved while a restore was unfinished, and may lack keys.";
/// The command with which a restore empties a master. Replicas get it as it is spelt, so an archive tells it from a mistake.
pub const RESTORE_FLUSH: [&[u8]; 2] = [b"FlushALL", b"ASYNC"];
/// The options of a restore that name a moment of an archive, and those that choose keys.
const MOMENTS: [&str; 2] = ["--to=", "--before="];
const CHOICES: [&str; 6] = ["--match=", "--except=", "--db=", "--slots=", "--touched", "--deleted-until="];
/// A word that chooses nothing in the marks that release 0.5 has stored.
const FILLER: &str = "--except=*";
/// The longest wait for a mark. A master that holds replies back has findings of its own.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The most characters of a mark that are used. Any client could have written it.
const LONGEST: usize = 4096;

/// The work on a deployment's data that has begun and not ended.
#[derive(Clone, Debug, Default)]
pub struct Unfinished {
    /// The restore that has not ended.
    pub restore: Option<Restore>,
    /// The deployment or file from which keys are being moved here.
    pub move_from: Option<String>,
    /// While there is such a move: whether a `redoubtctl move` is connected, if the members tell.
    pub is_move_running: Option<bool>,
    /// The source of a move that has left only a part of its keys here.
    pub part_from: Option<String>,
    /// The reason why a mark could not be read, if one could not.
    pub unread: Option<Error>,
}

/// All that is needed to run a restore again. Its mark has the source and the options, with a zero byte between them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Restore {
    /// The folder or file that is being restored.
    pub source: String,
    /// The options that decide which keys are written. The first is [`Restore::OF_CLUSTER`] for `cluster restore`.
    pub options: Vec<String>,
}

impl Restore {
    /// The word that stands for `cluster restore` among the options.
    pub const OF_CLUSTER: &str = "cluster";

    /// A restore of `source`, with those of the options that are given.
    pub fn new<'a>(source: &Path, options: impl IntoIterator<Item = Option<&'a str>>) -> Restore {
        let source = source.canonicalize().as_deref().unwrap_or(source).display().to_string();
        Restore { source, options: options.into_iter().flatten().map(String::from).collect() }
    }

    /// Reads a mark. Unknown options are left out, since an operator is advised to run the result.
    pub fn parse(mark: &str) -> Restore {
        let known = [
            Restore::OF_CLUSTER,
            "--merge",
            "--cluster-replace",
            "--cluster-merge-stray-keys",
            "--shift-expiry",
        ];
        let with_values = [&["--database="][..], &MOMENTS, &CHOICES].concat();
        let mut words = mark.split('\0').map(String::from);
        let source = words.next().unwrap_or_default();
        Restore {
            source,
            options: words
                .filter(|word| word != FILLER)
                .filter(|word| {
                    known.contains(&word.as_str()) || with_values.iter().any(|it| word.starts_with(it))
                })
                .collect(),
        }
    }

    /// The value of the mark.
    pub fn mark(&self) -> String {
        let mut words = vec![self.source.as_str()];
        words.extend(self.options.iter().map(String::as_str));
        words.join("\0")
    }

    /// Whether the restore begins by deleting all keys. The others only add or replace some.
    pub fn empties(&self) -> bool {
        !self.has_any(&["--merge", Restore::OF_CLUSTER]) && !self.has_any(&CHOICES)
    }

    /// Whether the source is an archive's file of settings.
    pub fn is_of_archive(&self) -> bool {
        self.has_any(&MOMENTS)
    }

    /// Whether this restore writes all keys that an `earlier` one was to write, and so may take its mark away.
    fn finishes(&self, earlier: &Restore) -> bool {
        let choice = self.choice();
        self.source == earlier.source
            && !earlier.empties()
            && (choice.is_empty() || choice == earlier.choice())
    }

    /// The options that choose the keys. Positions are among them if the keys are those of the commands there.
    fn choice(&self) -> BTreeSet<&String> {
        let moments = if self.has_any(&["--touched", "--deleted-until="]) { &MOMENTS[..] } else { &[] };
        self.with_any(&[&CHOICES[..], moments].concat()).collect()
    }

    fn has_any(&self, options: &[&str]) -> bool {
        self.with_any(options).next().is_some()
    }

    fn with_any<'a>(&'a self, options: &[&str]) -> impl Iterator<Item = &'a String> {
        self.options.iter().filter(|word| options.iter().any(|option| word.starts_with(option)))
    }

    /// The error of a verb whose `result` would pass off a part of the data as whole.
    pub fn refusal(&self, result: &str) -> Error {
        crate::error!(
            "The restore of {} has not ended, so {result} would lack keys. Wait for it, or run it again. To keep the data \
             as they are, run `DEL {RESTORE}`.",
            printable(&self.source)
        )
    }
}

impl Node {
    /// Whether the cut-over of a move has made the node refuse writes.
    pub fn is_fenced(&self) -> bool {
        self.number("min-replicas-to-write") == FENCE
    }
}

impl Deployment {
    /// The master that owns a key's slot.
    pub fn owner_of(&self, key: &str) -> Option<&Node> {
        self.masters().find(|master| self.shards[master.shard].slots.contains(key_slot(key.as_bytes())))
    }
}

impl Admin {
    /// Reads the marks. A mark whose master serves no client now counts as absent.
    pub fn unfinished(&self, deployment: &Deployment) -> Unfinished {
        let serves = |master: &&Node| {
            let is_waiting = master.member.info.awaits_set();
            let is_up = master.cluster.as_ref().is_none_or(|view| view.is_up);
            master.acts_as_master() && is_up && !is_waiting && !master.member.info.loading
        };
        let ask = |key: &str, line: String| -> Result<Option<String>> {
            let Some(master) = deployment.owner_of(key).filter(serves) else { return Ok(None) };
            let reply =
                self.within(self.timeout.min(TIMEOUT)).connect_node(&master.member.address)?.call(line)?;
            Ok((reply != Value::Null).then(|| text(&reply).chars().take(LONGEST).collect()))
        };
        let (restore, moved) =
            (ask(RESTORE, format!("GET {RESTORE}")), ask(MOVE, format!("HGET {MOVE} source")));
        let part = ask(PARTIAL_MOVE, format!("GET {PARTIAL_MOVE}"));
        Unfinished {
            unread: restore.as_ref().and(moved.as_ref()).and(part.as_ref()).err().cloned(),
            is_move_running: if matches!(moved, Ok(Some(_))) {
                self.is_move_running(deployment)
            } else {
                None
            },
            part_from: part.ok().flatten(),
            restore: restore.ok().flatten().map(|mark| Restore::parse(&mark)),
            move_from: moved.ok().flatten().map(|names| first_name(&names).to_owned()),
        }
    }

    /// Keeps the mark of a restore that only adds keys while `add` runs, and leaves it if that fails. The mark of another
    /// restore stays as it is, and a user who may not write one does without.
    pub fn marked<T>(
        &self,
        deployment: &Deployment,
        restore: &Restore,
        add: impl FnOnce() -> Result<T>,
    ) -> Result<T> {
        let Some(keeper) = deployment.owner_of(RESTORE).map(|master| &master.member.address) else {
            return add();
        };
        let (link, mark) = (self.connect(keeper)?, restore.mark());
        let is_ours = match link.try_call(format!("GET {RESTORE}"))? {
            Value::Null => {
                link.try_words(&[b"SET", RESTORE.as_bytes(), mark.as_bytes()])?.error_text().is_none()
            }
            found => restore.finishes(&Restore::parse(&text(&found))),
        };
        let added = add()?;
        // The least rights of each verb have only one of the two commands.
        let is_of_cluster = restore.options.iter().any(|word| word == Restore::OF_CLUSTER);
        let delete = if is_of_cluster { "UNLINK" } else { "DEL" };
        if is_ours && let Err(why) = link.call(format!("{delete} {RESTORE}")) {
            self.out.warn(format!("The restore's mark is left: run `DEL {RESTORE}`. {why}"));
        }
        Ok(added)
    }

    /// Fails if a backup would pass off the data of an unfinished restore as whole. Only warns of a merge or a move, which
    /// may last for days beside data that need their backups.
    pub fn demand_finished(&self, deployment: &Deployment) -> Result {
        let warning = match self.unfinished(deployment) {
            Unfinished { restore: Some(restore), .. } if restore.empties() => {
                return Err(restore.refusal("the backup"));
            }
            Unfinished { move_from: Some(source), .. } => format!(
                "A move from {source} is under way. The backup may lack keys, and after its restore no key expires until \
                 `redoubtctl move FROM TO --abandon` has run."
            ),
            Unfinished { restore: Some(Restore { source, .. }), .. } => {
                format!("The restore of {source} has not ended, so the backup may lack some of its keys.")
            }
            Unfinished { part_from: Some(source), .. } => {
                format!(
                    "The move from {source} was abandoned halfway, so the backup may lack some of its keys."
                )
            }
            Unfinished { unread: Some(why), .. } => not_read(&why),
            _ => return Ok(()),
        };
        self.out.warn(warning);
        Ok(())
    }
}

/// Whether a key is a restore's mark or draft, and so no data of the applications.
pub fn is_of_restore(key: &[u8]) -> bool {
    key == RESTORE.as_bytes() || key.starts_with(DRAFT.as_bytes())
}

/// The sentence for marks that could not be read.
pub fn not_read(why: &Error) -> String {
    format!("Whether a restore or a move is unfinished was not checked. {why}")
}

/// The name by which a move's source was given, of all that its record has.
pub fn first_name(names: &str) -> &str {
    if names.starts_with('/') { names } else { names.split(' ').next().unwrap_or_default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_restore_of_the_same_keys_or_of_all_finishes_an_earlier_one() {
        let restore = |line: &str| Restore {
            source: "/a".into(),
            options: line.split(' ').map(String::from).collect(),
        };
        for (earlier, later, finishes) in [
            ("--before=a:1 --slots=0-16383", "--before=a:1 --slots=0-16383 --merge", true),
            ("--before=a:1 --slots=0-16383", "--before=a:1 --match=urgent", false),
            ("--before=a:1 --touched", "--before=a:2 --touched", false),
            ("--to=1 --match=cart", "--to=2 --match=cart", true),
            ("--match=cart", "--merge", true),
            ("--to=1", "--to=1 --merge", false),
        ] {
            assert_eq!(restore(later).finishes(&restore(earlier)), finishes, "{earlier}, then {later}");
        }
    }

    #[test]
    fn a_mark_keeps_its_choice_also_as_release_0_5_has_stored_it() {
        for choice in ["--db=1", "--touched", "--slots=0-5"] {
            let restore =
                Restore { source: "/a".into(), options: vec!["--before=a:1".into(), choice.into()] };
            assert_eq!(Restore::parse(&format!("/a\0--except=*\0--before=a:1\0{choice}")), restore);
            assert_eq!(Restore::parse(&restore.mark()), restore);
            assert!(!restore.empties());
        }
    }
}
