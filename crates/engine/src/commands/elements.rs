//! The parts that the commands on hashes and on sets share because their elements can expire: the ways to a value that
//! mind the times, and the work of HEXPIRE, HTTL and HPERSIST and of their namesakes for sets.

use redoubt_keyspace::object::{Kind, Object};
use redoubt_values::memory::{for_each_ahead, read_ahead};
use redoubt_wire::resp::reply::Reply;

use super::Cx;
use super::args::{self, Expire, invalid_expire, is};
use super::expire::Conditions;
use super::random::Draws;
use super::work::READ_AT_ONCE;
use crate::element_expiry::{Collection, ELEMENTS_PER_STEP};
use crate::error::{CommandError, Handled, WRONG_TYPE};

/// The latest expiry that a command may give an element, as in Redis: in the year 4199.
const LATEST_MS: i64 = (1 << 46) - 1;

// The result codes that a reply gives for each element.
const NO_ELEMENT: i64 = -2;
const NO_EXPIRY: i64 = -1;
const NOT_ALLOWED: i64 = 0;
const CHANGED: i64 = 1;
pub(super) const DELETED: i64 = 2;

pub(super) type Words<'a> = &'a [&'a [u8]];

/// Changes the value at `key`, which is created if there is none and the change adds an element.
pub(super) fn change<T: Collection, R>(
    cx: &mut Cx<'_>,
    key: &[u8],
    change: impl FnOnce(&mut T, &T::Limits) -> Result<R, CommandError>,
) -> Result<R, CommandError> {
    let limits = T::limits(cx.settings());
    let Some(mut object) = cx.open(key) else {
        let mut value = T::empty(&limits);
        let result = change(&mut value, &limits)?;
        if !value.is_empty() {
            cx.put(Object::new(key, value.into_value(), None));
        }
        return Ok(result);
    };
    let value = T::of_mut(&mut object)?;
    let next_expiry_ms = value.next_expiry_ms();
    let result = change(value, &limits);
    if value.next_expiry_ms() != next_expiry_ms {
        drop(object);
        cx.reschedule(key);
    }
    result
}

/// Whether any value of this type in the selected database has an element with an expiry.
fn any_expires<T: Collection>(cx: &Cx<'_>) -> bool {
    !T::scheduled(cx.keyspace(), cx.db()).is_empty()
}

/// Deletes those of the named elements that have expired, before a write uses them; on a writable replica too.
pub(super) fn expire_before_write<T: Collection>(cx: &mut Cx<'_>, key: &[u8], names: Words<'_>) {
    if any_expires::<T>(cx) && cx.exists_for_write(key) {
        cx.expire_elements::<T>(key, names);
    }
}

/// Deletes all expired elements at `key`, before a write that uses the whole value. Replicas, which replay the write
/// without a clock, then find the same elements.
pub(super) fn expire_all_before_write<T: Collection>(cx: &mut Cx<'_>, key: &[u8]) {
    if any_expires::<T>(cx) && cx.exists_for_write(key) {
        cx.expire_earliest::<T>(key, usize::MAX);
    }
}

/// Calls `tell` for each name in `args`, which are a command, a key and names. It gets the key's value, unless the element
/// of that name has expired. A master deletes such elements.
#[inline]
pub(super) fn read_named<T: Collection>(
    cx: &mut Cx<'_>,
    args: Words<'_>,
    mut tell: impl FnMut(Option<&T>, &[u8]),
) -> Handled {
    let (key, names, now_ms) = (args[1], &args[2..], cx.element_clock_ms());
    let value = cx.read(key).map(T::of).transpose()?;
    let has_expired = value.is_some_and(|value| value.has_expired(now_ms));
    read_ahead(
        value,
        names,
        |value, names| value.prefetch(names),
        |name| {
            tell(value.filter(|value| !(has_expired && value.is_expired(name, now_ms))), name);
        },
    );
    if has_expired && cx.may_expire() {
        cx.expire_elements::<T>(key, names);
    }
    Ok(())
}

/// Replies with `write`, which gets the value at `key` without its expired elements. `visits` tells from the value's
/// length how many elements it visits.
pub(super) fn read_live<T: Collection>(
    cx: &mut Cx<'_>,
    key: &[u8],
    visits: impl FnOnce(usize) -> usize,
    write: impl Fn(&T, &mut Reply) + Send + Sync + 'static,
    reply: &mut Reply,
) -> Handled {
    let now_ms = cx.element_clock_ms();
    let Some(value) = cx.read(key).map(T::of).transpose()? else {
        write(&T::empty(&T::limits(cx.settings())), reply);
        return Ok(());
    };
    let (visits, expired) = (visits(value.len()), value.count_expired(now_ms));
    if visits <= READ_AT_ONCE && expired == 0 {
        write(value, reply);
    } else {
        let (value, write) =
            (value.clone(), move |value: &T, reply: &mut Reply| write(&value.live(now_ms), reply));
        cx.read_all(value, visits.saturating_add(expired), write, reply);
    }
    Ok(())
}

/// Replies with `write`, which draws random elements (`draws`) from the value at `key`, excluding expired ones.
pub(super) fn draw_from<T: Collection>(
    cx: &mut Cx<'_>,
    key: &[u8],
    draws: Draws,
    write: impl Fn(&T, &mut Reply) + Send + Sync + 'static,
    reply: &mut Reply,
) -> Handled {
    if any_expires::<T>(cx) && cx.may_expire() {
        cx.expire_earliest::<T>(key, ELEMENTS_PER_STEP);
    }
    read_live(cx, key, |len| draws.count(len), write, reply)
}

/// Parses `FIELDS count field …` or `MEMBERS count member …`. `bad_count` replaces the usual error for a count that is not
/// a positive number.
pub(super) fn names<'a, T: Collection>(
    words: Words<'a>,
    bad_count: Option<&'static str>,
) -> Result<Words<'a>, CommandError> {
    let (keyword, plural) = (T::TERMS.keyword, || T::TERMS.keyword.to_lowercase());
    Err(CommandError::new(match words {
        [word, count, names @ ..] if is(word, keyword) => match (args::int(count), bad_count) {
            (Ok(..=0) | Err(_), Some(text)) => text.to_owned(),
            (Ok(..=0) | Err(_), None) => format!("ERR Number of {} must be a positive integer", plural()),
            (Ok(count), _) if count == names.len() as i64 => return Ok(names),
            (Ok(_), _) => format!("ERR The `num{}` parameter must match the number of arguments", plural()),
        },
        _ => format!("ERR Mandatory argument {keyword} is missing or not at the right position"),
    }))
}

/// Reads an expiry as Unix time in ms.
pub(super) fn time(cx: &Cx<'_>, arg: &[u8], unit: Expire) -> Result<i64, CommandError> {
    let number = args::int(arg)?;
    if number < 0 {
        return Err(CommandError::new("ERR invalid expire time, must be >= 0"));
    }
    let at_ms = unit.at_ms(number, cx.now_ms()).filter(|at_ms| *at_ms <= LATEST_MS || cx.is_replayed());
    at_ms.ok_or_else(|| invalid_expire(&cx.command.full_name))
}

/// The option of HSETEX and SADDEX that decides the expiry of their elements.
#[derive(Default)]
pub(super) struct ExpiryOption {
    pub at_ms: Option<i64>,
    /// The option is KEEPTTL.
    pub keeps: bool,
}

impl ExpiryOption {
    /// Takes in the option `word`, and its time from `rest`. These commands know no further option.
    pub fn parse(&mut self, cx: &Cx<'_>, word: &[u8], rest: &mut std::slice::Iter<'_, &[u8]>) -> Handled {
        let unit = Expire::from_word(word);
        if unit.is_none() && !is(word, "keepttl") {
            return Err(unknown_argument(word));
        }
        if self.at_ms.is_some() || self.keeps {
            let text = "ERR Only one of EX, PX, EXAT, PXAT or KEEPTTL arguments can be specified";
            return Err(CommandError::new(text));
        }
        match unit {
            Some(unit) => {
                let arg = rest.next().ok_or_else(|| CommandError::new("ERR missing expire time"))?;
                self.at_ms = Some(time(cx, arg, unit)?);
            }
            None => self.keeps = true,
        }
        Ok(())
    }
}

pub(super) fn unknown_argument(word: &[u8]) -> CommandError {
    CommandError::new(format!("ERR unknown argument: {}", word.escape_ascii()))
}

/// Whether an element that is given this time is deleted at once.
pub(super) fn is_past(cx: &Cx<'_>, at_ms: i64) -> bool {
    at_ms <= cx.now_ms() && cx.may_expire()
}

/// Fails if `key` holds another type, which is reported before any error in the arguments.
pub(super) fn expect_kind<T: Collection>(cx: &Cx<'_>, key: &[u8]) -> Handled {
    if cx.live_kind(key).is_none_or(|kind| kind == T::TERMS.kind) { Ok(()) } else { Err(WRONG_TYPE) }
}

/// Appends the effect `head… FIELDS count field…`, or the same for members.
pub(super) fn effect_on<T: Collection>(cx: &mut Cx<'_>, head: Words<'_>, names: Words<'_>) {
    let count = names.len().to_string();
    cx.effect(&[head, &[T::TERMS.keyword.as_bytes(), count.as_bytes()], names].concat());
}

/// Makes the named elements expire at `at_ms` if the words of the `condition` allow it; a time in the past deletes
/// them. `tell` is given the outcome for each.
pub(super) fn set_expiry<T: Collection>(
    cx: &mut Cx<'_>,
    key: &[u8],
    names: Words<'_>,
    at_ms: i64,
    condition: Words<'_>,
    mut tell: impl FnMut(i64),
) -> Handled {
    let (conditions, deletes) = (Conditions::parse(condition)?, is_past(cx, at_ms));
    let mut changed = Vec::new();
    let is_empty = change(cx, key, |value: &mut T, limits| {
        for_each_ahead(value, names, T::prefetch_with_times, |value, name| {
            if !value.contains(name) {
                tell(NO_ELEMENT);
            } else if !condition.is_empty() && !conditions.allow(value.expiry_ms(name), at_ms) {
                tell(NOT_ALLOWED);
            } else if deletes {
                value.remove(name);
                changed.push(name);
                tell(DELETED);
            } else {
                value.expire_at(name, at_ms, limits);
                changed.push(name);
                tell(CHANGED);
            }
        });
        Ok(value.is_empty())
    })?;
    if changed.is_empty() {
        return Ok(());
    }
    if deletes {
        // Redis counts such fields as expired, but not such members.
        if T::TERMS.kind == Kind::Hash {
            cx.count_expired_fields(changed.len());
        }
        cx.commit_many(key, T::TERMS.class, T::TERMS.remove_event, changed.len());
        changed.iter().for_each(|name| cx.effect(&[T::TERMS.remove, key, name]));
        cx.delete_if_empty(key, is_empty);
    } else {
        cx.commit_many(key, T::TERMS.class, T::TERMS.expire_event, changed.len());
        let time = at_ms.to_string();
        effect_on::<T>(cx, &[&[T::TERMS.expire_at, key, time.as_bytes()], condition].concat(), &changed);
    }
    Ok(())
}

/// Removes the expiry of the named elements. `tell` is given the outcome for each.
pub(super) fn clear_expiry<T: Collection>(
    cx: &mut Cx<'_>,
    key: &[u8],
    names: Words<'_>,
    mut tell: impl FnMut(i64),
) -> Handled {
    let mut changed = Vec::new();
    change(cx, key, |value: &mut T, _| {
        for_each_ahead(value, names, T::prefetch_with_times, |value, name| {
            if value.persist(name) {
                changed.push(name);
                tell(CHANGED);
            } else {
                tell(if value.contains(name) { NO_EXPIRY } else { NO_ELEMENT });
            }
        });
        Ok(())
    })?;
    if !changed.is_empty() {
        cx.commit(key, T::TERMS.class, T::TERMS.persist_event);
        effect_on::<T>(cx, &[T::TERMS.persist, key], &changed);
    }
    Ok(())
}

/// HPERSIST key FIELDS count field …, and SPERSIST with members.
pub(super) fn persist<T: Collection>(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let key = args[1];
    expect_kind::<T>(cx, key)?;
    let names = names::<T>(&args[2..], None)?;
    expire_before_write::<T>(cx, key, names);
    reply.array(names.len());
    clear_expiry::<T>(cx, key, names, |outcome| reply.integer(outcome))
}

/// HTTL and its relatives: key FIELDS count field …, and STTL and its relatives with members. Seconds are rounded up.
pub(super) fn time_left<T: Collection>(
    cx: &mut Cx<'_>,
    args: &[&[u8]],
    unit: Expire,
    reply: &mut Reply,
) -> Handled {
    let now_ms = cx.now_ms();
    let value = cx.read(args[1]).map(T::of).transpose()?;
    let names = names::<T>(&args[2..], None)?;
    let base_ms = if unit.is_relative() { now_ms } else { 0 };
    let unit_ms = if matches!(unit, Expire::Ex | Expire::ExAt) { 1000 } else { 1 };
    reply.array(names.len());
    read_ahead(
        value.and_then(T::times),
        names,
        |times, names| times.prefetch(names),
        |name| {
            reply.integer(match value.and_then(|value| value.expiry_ms(name)) {
                None if value.is_some_and(|value| value.contains(name)) => NO_EXPIRY,
                Some(at_ms) if at_ms >= now_ms => (at_ms - base_ms + unit_ms - 1) / unit_ms,
                _ => NO_ELEMENT,
            });
        },
    );
    Ok(())
}
