//! Whether a recorded workload can run on a cluster, in words: each finding with its share, and what to do about it.
//!
//! `redoubtctl record`, `redoubtctl move` and the lab all print these sentences.

use redoubt_wire::slots::hash_tag;
use serde::{Deserialize, Serialize};

use crate::observer::{Examples, RENAMED};
use crate::recording::{Cause, Obstacle, Recording};

/// A slot is hot from this share of the requests on. It then outweighs a whole shard of a cluster of ten.
const HOT_PERCENT: f64 = 10.0;
/// With fewer requests than this, a slot can have such a share by chance.
const ENOUGH_REQUESTS: u64 = 50;

/// One thing that stands between a workload and a cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Finding {
    pub gravity: Gravity,
    /// The command, `MULTI`, a database as in `db2`, or a slot as in `slot42`.
    pub name: String,
    /// The share of the watched requests. There is none for a command that was not seen.
    pub percent: Option<f64>,
    /// Whole sentences: what was found, and what to do.
    pub text: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Gravity {
    /// Redoubt refuses these requests in either mode.
    FailsEverywhere,
    /// A cluster refuses these requests.
    FailsInCluster,
    /// A cluster may refuse these requests, whose keys were not seen.
    Unchecked,
    /// A cluster serves these requests, but all on one master.
    Hot,
}

/// The findings about a recording, the gravest first. With `examples`, they name keys.
pub fn findings(recording: &Recording, examples: &Examples) -> Vec<Finding> {
    let share = |requests: u64| 100.0 * requests as f64 / recording.requests as f64;
    let mut all = Vec::new();
    for obstacle in &recording.obstacles {
        let keys = examples.obstacles.get(&(obstacle.cause, obstacle.name.clone()));
        all.push(of_obstacle(obstacle, share(obstacle.requests), keys.map_or(&[], Vec::as_slice)));
    }
    for (name, calls) in &recording.unseen {
        let text = if name == RENAMED {
            format!(
                "Commands that the server has renamed were not checked (requests: {calls}). Check their keys yourself."
            )
        } else {
            format!(
                "{name} has run while nobody watched (calls: {calls}), so its keys were not checked. A cluster refuses it \
                 if they lie in several slots. Watch for longer, while it is in use."
            )
        };
        all.push(Finding { gravity: Gravity::Unchecked, name: name.clone(), percent: None, text });
    }
    let mut slots = Vec::from_iter(&recording.slots);
    slots.sort_by_key(|(_, requests)| std::cmp::Reverse(**requests));
    for (slot, requests) in slots {
        let percent = share(*requests);
        if recording.requests < ENOUGH_REQUESTS || percent < HOT_PERCENT {
            break;
        }
        let key = examples.slots.get(slot);
        let advice = match key.map(|key| hash_tag(key)) {
            Some(Some(_)) => "Give unrelated keys different hash tags.",
            Some(None) => "Split the key, if one master cannot carry that.",
            None => "Give unrelated keys different hash tags, or split a busy key.",
        };
        let text = format!(
            "Slot {slot} would be hot, with {} of the requests{}. More shards do not spread these. {advice}",
            in_words(percent),
            example(key.map_or(&[], std::slice::from_ref))
        );
        all.push(Finding {
            gravity: Gravity::Hot,
            name: format!("slot{slot}"),
            percent: Some(percent),
            text,
        });
    }
    all
}

/// The answer in one sentence.
pub fn answer(findings: &[Finding]) -> String {
    let names = |gravity| names(findings, gravity);
    match [Gravity::FailsEverywhere, Gravity::FailsInCluster, Gravity::Unchecked].map(names) {
        [Some(names), ..] => {
            format!("The workload cannot run on Redoubt in either mode, because of {names}.")
        }
        [_, Some(names), _] => format!("The workload cannot run on a cluster as it is, because of {names}."),
        [_, _, Some(names)] => {
            format!("A cluster serves all requests that were watched, but {names} could not be checked.")
        }
        _ => "A cluster serves all requests that were watched.".into(),
    }
}

/// The names of the findings of one gravity, as a list in a sentence. `None` if there are none.
pub fn names(findings: &[Finding], gravity: Gravity) -> Option<String> {
    const MOST: usize = 5;
    let mut names: Vec<&str> = Vec::new();
    for finding in findings {
        if finding.gravity == gravity && !names.contains(&finding.name.as_str()) {
            names.push(&finding.name);
        }
    }
    if names.len() > MOST {
        return Some(format!("{} and {} more", names[..MOST - 1].join(", "), names.len() - MOST + 1));
    }
    let (last, others) = names.split_last()?;
    Some(if others.is_empty() { last.to_string() } else { format!("{} and {last}", others.join(", ")) })
}

fn of_obstacle(Obstacle { cause, name, .. }: &Obstacle, percent: f64, keys: &[Vec<u8>]) -> Finding {
    let (what, advice) = match cause {
        Cause::CrossesSlots if name == "MULTI" => ("Transactions (MULTI) have keys in several slots".into(), tag_hint(keys)),
        Cause::CrossesSlots => (format!("{name} has keys in several slots"), tag_hint(keys)),
        Cause::UndeclaredKeys => (
            format!("Scripts ({name}) use keys outside of the slot that they declare"),
            format!("Pass those keys in KEYS. {}", tag_hint(keys)),
        ),
        Cause::Pattern => {
            (format!("{name} has a pattern after BY or GET"), "Fetch those keys in the application.".into())
        }
        Cause::Database => (
            if name.starts_with("db") { format!("Clients use {name}") } else { format!("{name} uses a second database") },
            "A cluster has only database 0, unless its nodes have `cluster-databases`. A prefix of the keys can replace a \
             database."
                .into(),
        ),
        Cause::UnknownCommand => (
            format!("Redoubt lacks the command {name}"),
            "See docs/commands.md for those that it has.".into(),
        ),
    };
    let gravity =
        if *cause == Cause::UnknownCommand { Gravity::FailsEverywhere } else { Gravity::FailsInCluster };
    let text = format!("{what}: {} of the requests{}. {advice}", in_words(percent), example(keys));
    Finding { gravity, name: name.clone(), percent: Some(percent), text }
}

/// Advice on hash tags. If two keys share a part between colons, the advice shows them with that part as their tag.
fn tag_hint(keys: &[Vec<u8>]) -> String {
    const GENERAL: &str = "Give keys that are used together the same hash tag";
    if let [one, other] = keys
        && !one.iter().chain(other).any(|byte| b"{}".contains(byte))
    {
        let parts = |key: &[u8]| Vec::from_iter(key.split(|byte| *byte == b':').map(shown));
        let (one, other) = (parts(one), parts(other));
        if let Some(shared) = one.iter().rfind(|part| !part.is_empty() && other.contains(part)) {
            let [one, other] = [&one, &other].map(|parts| {
                let mut parts = parts.clone();
                if let Some(part) = parts.iter_mut().rfind(|part| *part == shared) {
                    *part = format!("{{{shared}}}");
                }
                parts.join(":")
            });
            return format!("{GENERAL}, as in '{one}' and '{other}'.");
        }
    }
    format!("{GENERAL}: only the part of a name in braces chooses the slot.")
}

fn example(keys: &[Vec<u8>]) -> String {
    let quoted = Vec::from_iter(keys.iter().map(|key| format!("'{}'", shown(key))));
    if keys.is_empty() { String::new() } else { format!(", for example on {}", quoted.join(" and ")) }
}

fn shown(key: &[u8]) -> String {
    key.escape_ascii().to_string()
}

/// A share that is never rounded to none.
pub fn in_words(percent: f64) -> String {
    match percent {
        ..0.1 => "less than 0.1%".into(),
        ..9.95 => format!("{percent:.1}%"),
        _ => format!("{percent:.0}%"),
    }
}
