//! The positions of the keys in a call, for cluster routing, ACL checks and COMMAND GETKEYS.
//!
//! A key spec says where keys begin (at a fixed argument or after a keyword) and how to find the rest (a range, or a
//! count that the call itself gives). Keys that no spec can describe are found by a function that reads the call.

use smallvec::SmallVec;

use super::spec::CommandSpec;
use crate::bits;

bits! {
    /// The ways in which a command uses a key.
    pub struct KeyFlags(u16) {
        /// The command reads the value without changing it.
        RO = 0,
        /// The command reads and changes the value.
        RW = 1,
        /// The command overwrites the value without regard to what it was.
        OW = 2,
        /// The command deletes the key.
        RM = 3,
        /// The command returns or copies user data from the value.
        ACCESS = 4,
        /// The command changes the value in a way that depends on data.
        UPDATE = 5,
        /// The command adds data to the value without changing what is there.
        INSERT = 6,
        /// The command removes data from the value, or the whole key.
        DELETE = 7,
        /// The argument is not a key, but is routed like one.
        NOT_KEY = 8,
        /// The spec does not find all keys of every call.
        INCOMPLETE = 9,
        /// A call's options decide which of the flags apply.
        VARIABLE_FLAGS = 10,
    }
}

/// The part of a key spec that says where the keys begin.
#[derive(Clone, Copy, Debug)]
pub enum BeginSearch {
    /// Only the command itself can tell where its keys begin.
    Unknown,
    /// The keys begin at this argument, the command's name being 0.
    Index(u16),
    /// The keys begin after a keyword, in any case, searched from argument `from` on; a negative `from` counts from the
    /// end (-1 is the last argument) and searches backwards.
    Keyword {
        /// The keyword that comes before the first key.
        word: &'static str,
        /// The argument index at which the search for the keyword starts.
        from: i16,
    },
}

/// The part of a key spec that finds the keys from where they begin.
#[derive(Clone, Copy, Debug)]
pub enum FindKeys {
    /// Only the command itself can tell which arguments are keys.
    Unknown,
    /// The keys are a range of arguments.
    Range {
        /// The last key, relative to the first; negative counts from the end of the call (-1 is the last argument).
        last: i16,
        /// Distance from one key to the next.
        step: u16,
        /// If this is not 0 and `last` is -1, only the first 1/limit of the remaining arguments are keys.
        limit: u16,
    },
    /// An argument of the call gives the number of keys.
    Count {
        /// The index of the argument with the number of keys, relative to where the search begins.
        at: u16,
        /// The index of the first key, relative to where the search begins.
        first: u16,
        /// Distance from one key to the next.
        step: u16,
    },
}

/// The positions of a command's keys, and what it does with them.
#[derive(Clone, Copy, Debug)]
pub struct KeySpec {
    /// The ways in which the command uses the keys.
    pub flags: KeyFlags,
    /// The rule for where the keys begin.
    pub begin: BeginSearch,
    /// The rule for finding the keys from their beginning.
    pub find: FindKeys,
}

/// The spec of one key at argument `index`.
pub const fn key_at(index: u16, flags: KeyFlags) -> KeySpec {
    keys_from(index, 0, 1, flags)
}

/// The spec of keys from argument `index` to `last` (relative to `index`, or negative from the end), every `step`
/// arguments.
pub const fn keys_from(index: u16, last: i16, step: u16, flags: KeyFlags) -> KeySpec {
    KeySpec { flags, begin: BeginSearch::Index(index), find: FindKeys::Range { last, step, limit: 0 } }
}

/// The spec of all keys after the keyword `word`, which is searched from `from` on, to the end of the call.
pub const fn keys_behind(word: &'static str, from: i16, flags: KeyFlags) -> KeySpec {
    let find = FindKeys::Range { last: -1, step: 1, limit: 0 };
    KeySpec { flags, begin: BeginSearch::Keyword { word, from }, find }
}

/// The spec of keys that only the command itself can find.
pub const fn keys_unknown(flags: KeyFlags) -> KeySpec {
    KeySpec { flags, begin: BeginSearch::Unknown, find: FindKeys::Unknown }
}

/// A key of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyRef {
    /// The key's argument index, the command's name being 0.
    pub position: usize,
    /// The ways in which the command uses the key.
    pub flags: KeyFlags,
}

/// The keys of a call, in the order of the key specs.
pub type Keys = SmallVec<KeyRef, 4>;

/// Finds the keys of a call, given its arguments including the command's name.
pub type KeyFinder = fn(&[&[u8]]) -> Keys;

impl CommandSpec {
    /// Whether calls of the command can have keys.
    pub fn has_keys(&self) -> bool {
        self.key_finder.is_some() || self.key_specs.iter().any(|spec| !spec.flags.has(KeyFlags::NOT_KEY))
    }

    /// The keys of a call. `None` if the call is malformed, so that its keys cannot be determined.
    pub fn keys_of(&self, words: &[&[u8]]) -> Option<Keys> {
        // A spec takes any argument for its keyword, and the first of several. A finder reads the call as its handler does.
        match self.key_finder {
            Some(find) => Some(find(words)),
            None => self.keys_by_specs(words),
        }
    }

    /// The keys that the specs find, if they find them all.
    fn keys_by_specs(&self, words: &[&[u8]]) -> Option<Keys> {
        let mut keys = Keys::new();
        for spec in self.key_specs.iter().filter(|spec| !spec.flags.has(KeyFlags::NOT_KEY)) {
            let Some(begin) = spec.begin.locate(words)? else { continue };
            let (first, last, step) = spec.find.range(begin, words)?;
            // An optional list of keys may be empty, as in `PFMERGE destination`.
            if !keys.is_empty() && first == words.len() && last + 1 == first {
                continue;
            }
            if last >= words.len() || last < first || spec.flags.has(KeyFlags::INCOMPLETE) {
                return None;
            }
            keys.extend((first..=last).step_by(step).map(|position| KeyRef { position, flags: spec.flags }));
        }
        Some(keys)
    }

    /// First key, last key and step in the form that COMMAND had before key specs: the plain ranges
    /// at the beginning. The last key is negative where it is counted from the end.
    pub fn legacy_range(&self) -> (i64, i64, i64) {
        if let [only] = self.key_specs
            && let Some((first, last, step)) = only.plain_range()
        {
            return (first, last, step);
        }
        let mut range = (0, 0, 0);
        for (first, last) in self.key_specs.iter().filter_map(KeySpec::single_step_range) {
            if range.1 != 0 && range.1 != first - 1 {
                continue;
            }
            // Compare as unsigned numbers, so that a last key counted from the end is the greatest.
            let last = (last as u64).max(range.1 as u64) as i64;
            range = (if range.0 == 0 { first } else { range.0.min(first) }, last, 1);
        }
        range
    }

    /// Whether the range of [`Self::legacy_range`] leaves keys out: the flag `movablekeys`.
    pub fn has_movable_keys(&self) -> bool {
        let incomplete = self.key_specs.iter().any(|spec| spec.flags.has(KeyFlags::INCOMPLETE));
        let mut end = 0;
        let mut left_out = false;
        for spec in self.key_specs {
            match spec.single_step_range() {
                Some((first, last)) if end == 0 || end == first - 1 => end = last,
                _ => left_out |= self.key_specs.len() > 1 || spec.plain_range().is_none(),
            }
        }
        incomplete || left_out
    }
}

impl KeySpec {
    /// First key, last key and step, if the spec is a range from a fixed argument.
    fn plain_range(&self) -> Option<(i64, i64, i64)> {
        let (BeginSearch::Index(first), FindKeys::Range { last, step, .. }) = (self.begin, self.find) else {
            return None;
        };
        let (first, last) = (i64::from(first), i64::from(last));
        Some((first, if last >= 0 { first + last } else { last }, i64::from(step)))
    }

    /// First and last key, if the spec is a range from a fixed argument without gaps.
    fn single_step_range(&self) -> Option<(i64, i64)> {
        self.plain_range().filter(|(_, _, step)| *step == 1).map(|(first, last, _)| (first, last))
    }
}

impl BeginSearch {
    /// The argument at which the keys begin. The outer `None` means that it cannot be determined, the inner that the
    /// keyword is absent.
    fn locate(self, words: &[&[u8]]) -> Option<Option<usize>> {
        match self {
            BeginSearch::Unknown => None,
            BeginSearch::Index(index) => Some(Some(usize::from(index))),
            BeginSearch::Keyword { word, from } => {
                let is_keyword = |index: &usize| {
                    words.get(*index).is_some_and(|w| w.eq_ignore_ascii_case(word.as_bytes()))
                };
                let distance = usize::from(from.unsigned_abs());
                let found = if from > 0 {
                    // Skip the last argument: no key could follow it.
                    (distance..words.len().saturating_sub(1)).find(is_keyword)
                } else {
                    // Skip the command's name and first argument: neither can be the keyword.
                    (2..=words.len().saturating_sub(distance)).rev().find(is_keyword)
                };
                Some(found.map(|index| index + 1))
            }
        }
    }
}

impl FindKeys {
    /// First key, last key and step from `begin` on.
    fn range(self, begin: usize, words: &[&[u8]]) -> Option<(usize, usize, usize)> {
        match self {
            FindKeys::Unknown => None,
            FindKeys::Range { last, step, limit } => {
                let distance = usize::from(last.unsigned_abs());
                let last = match (last, limit) {
                    (0.., _) => begin + distance,
                    (_, 0) => words.len().checked_sub(distance)?,
                    (_, limit) => {
                        let remaining = words.len().saturating_sub(begin) / usize::from(limit);
                        (begin + remaining).checked_sub(distance)?
                    }
                };
                Some((begin, last, usize::from(step)))
            }
            FindKeys::Count { at, first, step } => {
                let count = words.get(begin + usize::from(at))?;
                let count: usize = std::str::from_utf8(count).ok()?.parse().ok()?;
                let (first, step) = (begin + usize::from(first), usize::from(step));
                // The count may be too large: the caller checks that the call has enough arguments before it takes any.
                let last = first.checked_add(count.checked_sub(1)?.checked_mul(step)?)?;
                Some((first, last, step))
            }
        }
    }
}

/// Writes a set of key flags as a list of their names.
#[macro_export]
macro_rules! key_access {
    ($($flag:ident)*) => { $crate::commands::keys::KeyFlags::NONE$(.with($crate::commands::keys::KeyFlags::$flag))* };
}

pub use key_access as access;
