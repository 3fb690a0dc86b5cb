//! Which commands belong to a workload, which of them can be replayed, and which requests a cluster refuses.
//!
//! The rules are those of the cluster specification, as the node's gate applies them. Two are stricter than one node is,
//! since they have to hold wherever the slots lie: the keys that a transaction watches, and the keys that a script uses
//! without declaring them, count only as safe in the slot of the request's other keys.

use redoubt_wire::commands::keys::FindKeys;
use redoubt_wire::commands::spec::{CommandSpec, Flags, Group};
use redoubt_wire::slots::key_slot;

use crate::monitor::{Seen, SeenCall};
use crate::recording::Cause;

/// The commands that reach beyond their server or database, wait for other servers, or need a value of a special form.
const NEVER_REPLAYED: [&str; 6] = ["migrate", "move", "restore", "restore-asking", "wait", "waitaof"];
/// The commands that take several keys, but mostly get one. Nearly every server has run them.
const MOSTLY_ONE_KEY: [&str; 5] = ["del", "exists", "touch", "unlink", "watch"];

/// The reason why a cluster refuses a request.
pub(crate) struct Refusal<'a> {
    pub cause: Cause,
    pub name: String,
    /// The keys that show it.
    pub keys: Vec<&'a [u8]>,
}

fn is_about_data(spec: &CommandSpec) -> bool {
    use Group::*;
    !matches!(spec.docs.group, Scripting | Cluster | Pubsub | Transactions | Connection | Server | Sentinel)
}

/// Whether a call is an application's work, as opposed to that of a connection, a Sentinel or an operator.
pub(crate) fn is_of_application(spec: Option<&CommandSpec>, words: &[&[u8]]) -> bool {
    // Libraries try newer subcommands of CLIENT, and go on without them.
    let Some(spec) = spec else { return !words[0].eq_ignore_ascii_case(b"client") };
    match spec.name {
        "publish" => words.get(1).is_some_and(|channel| channel != b"__sentinel__:hello"),
        "spublish" | "ssubscribe" | "swapdb" => true,
        _ => is_about_data(spec) || (spec.docs.group == Group::Scripting && spec.has_keys()),
    }
}

pub(crate) fn is_replayable(spec: &CommandSpec) -> bool {
    let is_harmless = !spec.flags.has(Flags::ADMIN) && !NEVER_REPLAYED.contains(&spec.name);
    (is_about_data(spec) && is_harmless) || ["publish", "spublish"].contains(&spec.name)
}

/// Whether only the arguments of a command, and not its name, tell that a cluster accepts it.
pub(crate) fn may_cross_slots(spec: &CommandSpec) -> bool {
    let has_several = match spec.key_specs {
        [] => false,
        [only] => !matches!(only.find, FindKeys::Range { last: 0, .. }),
        _ => true,
    };
    spec.name == "multi"
        || (has_several && !MOSTLY_ONE_KEY.contains(&spec.name) && is_of_application(Some(spec), &[]))
}

/// The indices of the words by which a cluster routes a call: its keys, or its shard channels.
pub(crate) fn key_positions(spec: &CommandSpec, words: &[&[u8]]) -> Vec<usize> {
    match spec.name {
        _ if !spec.accepts(words.len()) => Vec::new(),
        "spublish" => vec![1],
        "ssubscribe" => (1..words.len()).collect(),
        _ => spec.keys_of(words).iter().flatten().map(|key| key.position).collect(),
    }
}

/// All reasons why a cluster refuses a request. `counts` chooses the keys that are in the cluster.
pub(crate) fn refusals<'a>(request: &'a Seen, counts: &dyn Fn(u32, &[u8]) -> bool) -> Vec<Refusal<'a>> {
    let keys_of = |call: &'a SeenCall| call.keys().filter(move |key| counts(call.db, key));
    let mut found: Vec<Refusal<'a>> = Vec::new();
    let mut refuse = |cause, name, keys| {
        if !found.iter().any(|earlier| earlier.cause == cause && earlier.name == name) {
            found.push(Refusal { cause, name, keys });
        }
    };
    let first = &request.calls[0];
    let watched = request.watched.iter().map(Vec::as_slice).filter(|key| counts(first.db, key));
    let declared = Vec::from_iter(request.calls.iter().flat_map(keys_of).chain(watched));
    if let Some(pair) = apart(declared.iter().copied()) {
        refuse(Cause::CrossesSlots, if request.is_transaction { "MULTI".into() } else { first.name() }, pair);
    } else {
        for script in &request.calls {
            let mut used = script.inner.iter().flat_map(keys_of);
            let stray = match declared.first() {
                Some(key) => apart([*key].into_iter().chain(used)),
                None => used.next().map(|key| vec![key]),
            };
            if let Some(keys) = stray {
                refuse(Cause::UndeclaredKeys, script.name(), keys);
            }
        }
    }
    for call in request.calls.iter().flat_map(|call| [call].into_iter().chain(&call.inner)) {
        let key = Vec::from_iter(keys_of(call).take(1));
        if let Some(cause) = own_cause(call) {
            refuse(cause, call.name(), key.clone());
        }
        // A client that only publishes has sent SELECT too.
        if call.db != 0 && (!key.is_empty() || (call.positions.is_empty() && counts(call.db, b""))) {
            refuse(Cause::Database, format!("db{}", call.db), key);
        }
    }
    found
}

/// The reason why a call is refused wherever its keys lie.
pub(crate) fn own_cause(call: &SeenCall) -> Option<Cause> {
    let Some(spec) = call.spec else { return Some(Cause::UnknownCommand) };
    let has_option = |from: usize, name: &[u8], matters: fn(&[u8]) -> bool| {
        let options = call.words.get(from..).unwrap_or_default();
        options.windows(2).any(|pair| pair[0].eq_ignore_ascii_case(name) && matters(&pair[1]))
    };
    match spec.name {
        "move" | "swapdb" => Some(Cause::Database),
        "copy" if has_option(3, b"db", |db| db != b"0") => Some(Cause::Database),
        "sort" | "sort_ro"
            if has_option(2, b"get", |_| true) || has_option(2, b"by", |by| by.contains(&b'*')) =>
        {
            Some(Cause::Pattern)
        }
        _ => None,
    }
}

/// The first key, and the first one in another slot.
fn apart<'a>(mut keys: impl Iterator<Item = &'a [u8]>) -> Option<Vec<&'a [u8]>> {
    let first = keys.next()?;
    let slot = key_slot(first);
    Some(vec![first, keys.find(|key| key_slot(key) != slot)?])
}
