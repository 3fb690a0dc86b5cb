//! Decides what a command of the source's stream means for the target: which keys it concerns, whether it has to be
//! split, and whether it can be carried over at all.

use std::borrow::Cow;
use std::collections::BTreeMap;

use redoubt_admin::transfer::spool::is_placeholder;
use redoubt_engine::commands::COMMANDS;
use redoubt_wire::commands::keys::KeyFlags;
use redoubt_wire::resp::number::parse_integer;
use redoubt_wire::slot_set::SlotSet;
use redoubt_wire::slots::{SLOT_COUNT, key_slot};

use super::expiry::Words;
use super::streams;
use crate::transfer::filter::Filter;

/// The keys that a move takes, and the database into which they go.
#[derive(Clone, Default)]
pub struct Scope {
    pub filter: Filter,
    /// The target's database for the one that the filter names.
    pub into_db: Option<u32>,
}

/// A server's commands by their names in lower case, and its subcommands by names such as `config|get`.
pub type Catalog = BTreeMap<String, Listed>;

/// A command as COMMAND lists it.
pub struct Listed {
    pub is_write: bool,
    /// The first key's argument, the last key's (negative from the end), and the step.
    pub keys: [i64; 3],
}

/// The facts that decide about a command.
pub struct Rules<'a> {
    pub scope: &'a Scope,
    /// The target is a cluster, so a command's keys have to share a slot.
    pub by_slot: bool,
    /// The source's commands, for those that Redoubt does not know.
    pub catalog: &'a Catalog,
    /// Tells whether the target has a key in a database that the move has not written.
    pub is_foreign: &'a dyn Fn(u32, &[u8]) -> bool,
}

/// The move's handling of one command in the source's stream.
pub enum Action<'a> {
    Skip,
    Select(u32),
    /// A transaction begins.
    Begin,
    /// A transaction ends.
    End,
    /// The function libraries have changed.
    Libraries,
    /// A script is loaded. Its text is the last argument.
    Script,
    /// The keys of these slots go, in one database of the target or in all.
    Flush(Option<u32>, Box<SlotSet>),
    /// Only a new copy of the shard can reproduce the command.
    CopyAgain,
    Write(Vec<Write<'a>>),
    /// The command cannot be carried over, for this reason.
    Refuse(String),
}

/// A command for the target.
pub struct Write<'a> {
    pub slot: u16,
    /// The target's database.
    pub db: u32,
    pub words: Words<'a>,
    /// The keys that the command changes, each with the target's database.
    pub keys: Vec<(u32, &'a [u8])>,
}

/// A key of a command.
struct Key<'a> {
    name: &'a [u8],
    slot: u16,
    is_written: bool,
    /// The target's database, if the target is to get this command for this key.
    db: Option<u32>,
}

const CROSSES_SLOTS: &str =
    "its keys lie in different slots of the target. Give them a common hash tag, such as {user:1}";
const CROSSES_CHOICE: &str =
    "it uses keys that are moved together with keys that are not. Widen the choice of keys";
const READS_BY_PATTERN: &str = "it reads further keys through BY or GET. Stop using these options";
const UNKNOWN_KEYS: &str = "the keys that it changes are not known. Stop using it";

impl Scope {
    /// The target's database for one of the source's, if that is moved.
    pub fn target_db(&self, db: u32) -> Option<u32> {
        self.filter.takes_database(db).then(|| self.into_db.unwrap_or(db))
    }

    /// Whether the move writes to this database of the target.
    pub fn fills(&self, db: u32) -> bool {
        self.into_db.map_or_else(|| self.filter.takes_database(db), |into_db| into_db == db)
    }

    pub fn has_patterns(&self) -> bool {
        !self.filter.patterns.is_empty() || !self.filter.exceptions.is_empty()
    }
}

impl Rules<'_> {
    /// Judges a command that the source ran in `db`. `lacks` tells whether the target's slot still lacks the command.
    pub fn judge<'a>(&self, db: u32, args: &[&'a [u8]], lacks: impl Fn(u16) -> bool) -> Action<'a> {
        let name = args[0].to_ascii_lowercase();
        if let Some(action) = self.without_keys(&name, db, args) {
            return action;
        }
        let key = |db: u32, name: &'a [u8], is_written: bool| {
            let slot = key_slot(name);
            let db = self.scope.target_db(db).filter(|_| lacks(slot) && self.scope.filter.takes_key(name));
            Key { name, slot, is_written, db }
        };
        let positions = self.positions(&name, args);
        let Some(positions) = positions.filter(|all| all.iter().all(|(at, _)| !is_placeholder(args[*at])))
        else {
            let is_moved = self.scope.target_db(db).is_some() && (0..SLOT_COUNT).any(&lacks);
            return if is_moved { Action::Refuse(UNKNOWN_KEYS.into()) } else { Action::Skip };
        };
        let mut keys: Vec<Key<'a>> =
            positions.iter().map(|&(at, written)| key(db, args[at], written)).collect();
        let mut words: Words<'a> = args.iter().map(|word| Cow::Borrowed(*word)).collect();
        if let Some((at, other)) = other_database(&name, args) {
            let destination = key(other, args[if name == b"move" { 1 } else { 2 }], true);
            words[at] = destination.db.unwrap_or(other).to_string().into_bytes().into();
            keys.truncate(1);
            keys.push(destination);
        }
        let is_foreign = |key: &Key<'_>| key.db.is_some_and(|db| (self.is_foreign)(db, key.name));
        // A master passes a deletion on whole, also with keys that it never had.
        if matches!(&name[..], b"del" | b"unlink") {
            keys.iter_mut().filter(|key| is_foreign(key)).for_each(|key| key.db = None);
        }
        let changed = || keys.iter().filter(|key| key.is_written).filter_map(|key| Some((key.db?, key)));
        if changed().next().is_none() {
            return Action::Skip;
        }
        if let Some(key) = keys.iter().find(|key| is_foreign(key)) {
            return Action::Refuse(format!(
                "the target has a key '{}' of its own. Delete or rename that",
                key.name.escape_ascii()
            ));
        }
        let obstacle = if self.by_slot && keys.iter().any(|key| key.slot != keys[0].slot) {
            Some(CROSSES_SLOTS)
        } else if keys.iter().any(|key| key.db.is_none()) {
            Some(CROSSES_CHOICE)
        } else {
            let is_partial = self.by_slot || self.scope.has_patterns();
            (name == b"sort" && is_partial && reads_by_pattern(args)).then_some(READS_BY_PATTERN)
        };
        // Few targets have MSETEX, so it is always split.
        if let (None, Some(db), false) = (obstacle, keys[0].db, name == b"msetex") {
            let changed = || changed().map(|(db, key)| (db, key.name)).collect();
            let write = |words| Write { slot: keys[0].slot, db, words, keys: changed() };
            if !matches!(&name[..], b"xadd" | b"xtrim") {
                return Action::Write(vec![write(words)]);
            }
            return match streams::for_a_master(args) {
                Ok(commands) => Action::Write(commands.into_iter().map(write).collect()),
                Err(why) => Action::Refuse(why.into()),
            };
        }
        let parts = keys.iter().enumerate().filter_map(|(index, key)| Some((index, key.db?, key)));
        let parts = parts.map(|(index, db, key)| {
            let words = part(&name, args, &positions, index)?.into_iter().map(Cow::Borrowed).collect();
            Some(Write { slot: key.slot, db, words, keys: vec![(db, key.name)] })
        });
        let refuse = || Action::Refuse(obstacle.unwrap_or(UNKNOWN_KEYS).into());
        parts.collect::<Option<_>>().map_or_else(refuse, Action::Write)
    }

    fn without_keys(&self, name: &[u8], db: u32, args: &[&[u8]]) -> Option<Action<'static>> {
        let numbers = || args[1..].iter().filter_map(|word| u32::try_from(parse_integer(word)?).ok());
        let flush = |ends: Vec<u32>| {
            let slot = |number: u32| number.min(u32::from(SLOT_COUNT - 1)) as u16;
            let slots = ends.chunks(2).flat_map(|range| slot(range[0])..=slot(range[range.len() - 1]));
            Action::Flush(None, Box::new(slots.collect()))
        };
        let second_is = |name: &[u8]| args.get(1).is_some_and(|word| word.eq_ignore_ascii_case(name));
        Some(match name {
            b"select" => Action::Select(numbers().next()?),
            b"multi" => Action::Begin,
            b"exec" => Action::End,
            b"function" => Action::Libraries,
            // SCRIPT FLUSH is skipped: the target may have scripts of other applications, or of other shards.
            b"script" if second_is(b"load") && args.len() == 3 => Action::Script,
            b"flushall" => Action::Flush(None, Box::new(SlotSet::full())),
            b"flushdb" => match self.scope.target_db(db) {
                Some(db) => Action::Flush(Some(db), Box::new(SlotSet::full())),
                None => Action::Skip,
            },
            b"cluster" if second_is(b"flushslot") => flush(numbers().collect()),
            b"sflush" => flush(numbers().collect()),
            // The first number counts the ranges.
            b"trimslots" => flush(numbers().skip(1).collect()),
            b"swapdb" if numbers().any(|db| self.scope.target_db(db).is_some()) => Action::CopyAgain,
            b"ping" | b"replconf" | b"publish" | b"spublish" | b"script" | b"cluster" | b"swapdb" => {
                Action::Skip
            }
            _ => return None,
        })
    }

    /// The arguments that are keys, each with whether the command may change it.
    fn positions(&self, name: &[u8], args: &[&[u8]]) -> Option<Vec<(usize, bool)>> {
        // A script in the stream may change any key, and may read the clock.
        if matches!(name, b"eval" | b"evalsha") {
            return None;
        }
        let found: Vec<_> = match COMMANDS.resolve_of_master(args) {
            Ok(command) if command.spec.accepts(args.len()) => {
                let keys = command.spec.keys_of(args)?;
                keys.iter().map(|key| (key.position, !key.flags.has(KeyFlags::RO))).collect()
            }
            _ => {
                let [first, last, step] = self.catalog.get(str::from_utf8(name).ok()?)?.keys;
                let last = if last < 0 { args.len() as i64 + last } else { last };
                let range = usize::try_from(first).ok()?..=usize::try_from(last).ok()?.min(args.len());
                range.step_by(step.max(1) as usize).map(|at| (at, true)).collect()
            }
        };
        Some(found).filter(|all| !all.is_empty() && all.iter().all(|(at, _)| (1..args.len()).contains(at)))
    }
}

/// The argument with which MOVE or COPY names the destination's database, and its value.
fn other_database(name: &[u8], args: &[&[u8]]) -> Option<(usize, u32)> {
    let at = match name {
        b"move" => 2,
        b"copy" => (3..args.len()).rfind(|at| args[*at].eq_ignore_ascii_case(b"db"))? + 1,
        _ => return None,
    };
    Some((at, parse_integer(args.get(at)?)?.try_into().ok()?))
}

fn reads_by_pattern(args: &[&[u8]]) -> bool {
    let names_keys = |word: &[u8]| word.eq_ignore_ascii_case(b"by") || word.eq_ignore_ascii_case(b"get");
    args[1..].windows(2).any(|pair| names_keys(pair[0]) && pair[1].contains(&b'*'))
}

/// The command that does to one key what the whole command did, if there is one. A master sends a conditional command
/// only if its condition held.
fn part<'a>(
    name: &[u8],
    args: &[&'a [u8]],
    positions: &[(usize, bool)],
    index: usize,
) -> Option<Vec<&'a [u8]>> {
    let at = positions.get(index)?.0;
    Some(match (name, index) {
        (b"del" | b"unlink", _) => vec![args[0], args[at]],
        (b"mset" | b"msetnx", _) => vec![b"SET", args[at], args.get(at + 1)?],
        (b"msetex", _) => {
            let is_condition =
                |word: &[u8]| word.eq_ignore_ascii_case(b"nx") || word.eq_ignore_ascii_case(b"xx");
            let options =
                args.get(positions.last()?.0 + 2..)?.iter().copied().filter(|word| !is_condition(word));
            [&b"SET"[..], args[at], args.get(at + 1)?].into_iter().chain(options).collect()
        }
        (b"smove", 0) => vec![b"SREM", args[1], args.get(3)?],
        (b"smove", _) => vec![b"SADD", args[2], args.get(3)?],
        (b"rename" | b"renamenx" | b"move", 0) => vec![b"UNLINK", args[1]],
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use redoubt_admin::terminal::joined;

    use super::*;

    /// The verdict on a command in database 1, where the target has the writes to the slot of `past` already, and a
    /// key `theirs` of its own.
    fn verdict(scope: &Scope, by_slot: bool, line: &str) -> String {
        let catalog = Catalog::from([("json.set".into(), Listed { is_write: true, keys: [1, 1, 1] })]);
        let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        let rules = Rules { scope, by_slot, catalog: &catalog, is_foreign: &|_, key| key == b"theirs" };
        match rules.judge(1, &args, |slot| slot != key_slot(b"past")) {
            Action::Skip => "skip".into(),
            Action::Select(db) => format!("select {db}"),
            Action::Begin | Action::End | Action::Libraries => "other".into(),
            Action::Script => "script".into(),
            Action::Flush(db, slots) => format!("flush {db:?} {slots:?}"),
            Action::CopyAgain => "copy".into(),
            Action::Refuse(why) => why[..16].into(),
            Action::Write(writes) => {
                let line = |it: &Write<'_>| format!("{}:{}", it.db, it.words.join(&b' ').escape_ascii());
                joined(writes.iter().map(line), ", ")
            }
        }
    }

    #[test]
    fn commands_across_slots_are_split_where_that_keeps_their_meaning() {
        for (line, expected) in [
            ("INCR a", "1:INCR a"),
            ("INCR past", "skip"),
            ("DEL a past b", "1:DEL a, 1:DEL b"),
            ("MSET {a}1 x {a}2 y", "1:MSET {a}1 x {a}2 y"),
            ("MSETNX a x b y", "1:SET a x, 1:SET b y"),
            ("MSETEX 2 a x b y NX PXAT 5", "1:SET a x PXAT 5, 1:SET b y PXAT 5"),
            ("SMOVE a b m", "1:SREM a m, 1:SADD b m"),
            ("RENAME a b", "its keys lie in "),
            ("RENAME a past", "1:UNLINK a"),
            ("ZUNIONSTORE a 2 b c", "its keys lie in "),
            ("SUNIONSTORE past a b", "skip"),
            ("SORT {a}1 BY w* STORE {a}2", "it reads further"),
            ("SORT {a}1 BY nosort STORE {a}2", "1:SORT {a}1 BY nosort STORE {a}2"),
            ("XGROUP CREATE a g 0", "1:XGROUP CREATE a g 0"),
            ("XADD a MAXLEN = 5 LIMIT 9 1-1 b 2", "1:XADD a MAXLEN = 5 1-1 b 2"),
            ("JSON.SET a $ 1", "1:JSON.SET a $ 1"),
            ("JSON.SET", "the keys that it"),
            ("SCRIPT load x", "script"),
            ("SCRIPT FLUSH", "skip"),
            ("EVAL x 1 a", "the keys that it"),
            ("SET redoubtctl-move:about 1", "skip"),
        ] {
            assert_eq!(verdict(&Scope::default(), true, line), expected, "{line}");
        }
        assert_eq!(verdict(&Scope::default(), false, "RENAME a b"), "1:RENAME a b");
        assert_eq!(verdict(&Scope::default(), false, "COPY a b DB 4"), "1:COPY a b DB 4");
    }

    #[test]
    fn a_key_that_the_target_has_of_its_own_is_neither_changed_nor_read() {
        for (line, expected) in [
            ("DEL a theirs", "1:DEL a"),
            ("UNLINK theirs", "skip"),
            ("SET theirs 1", "the target has a"),
            ("SUNIONSTORE a b theirs", "the target has a"),
        ] {
            assert_eq!(verdict(&Scope::default(), false, line), expected, "{line}");
        }
    }

    #[test]
    fn only_the_chosen_keys_are_written_and_flushed() {
        let filter = Filter { exceptions: vec!["x*".into()], databases: vec![1], ..Filter::default() };
        let scope = Scope { filter, into_db: Some(0) };
        for (line, expected) in [
            ("MSET a 1 x 2", "0:SET a 1"),
            ("RENAME x a", "it uses keys tha"),
            ("SUNIONSTORE x a b", "skip"),
            ("MOVE a 2", "0:UNLINK a"),
            ("COPY a b DB 2", "skip"),
            ("COPY a b DB 1 REPLACE", "0:COPY a b DB 0 REPLACE"),
            ("SELECT 3", "select 3"),
            ("FLUSHDB ASYNC", "flush Some(0) [(0, 16383)]"),
            ("TRIMSLOTS RANGES 2 1 5 9 9", "flush None [(1, 5), (9, 9)]"),
            ("CLUSTER FLUSHSLOT 7 SYNC", "flush None [(7, 7)]"),
            ("CLUSTER SYNCSLOTS FINISH", "skip"),
            ("SWAPDB 1 2", "copy"),
            ("SWAPDB 2 3", "skip"),
        ] {
            assert_eq!(verdict(&scope, false, line), expected, "{line}");
        }
        assert!(scope.fills(0) && !scope.fills(1));
    }
}
