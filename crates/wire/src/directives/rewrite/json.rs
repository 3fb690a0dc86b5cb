//! A YAML file that is JSON. It can have no comments, so the whole of it is written anew, one directive a line.

use std::path::Path;

use serde_json::Value;

use super::yaml::{verify, whole_number};
use super::{KeyOf, New, Old, Wanted, merge};
use crate::directives::Directive;
use crate::directives::yaml::{REPEATABLE, parse_yaml};

/// Whether the text is a JSON object.
pub(super) fn is_json(text: &str) -> bool {
    text.trim_start().starts_with('{') && serde_json::from_str::<Value>(text).is_ok()
}

/// Rewrites a JSON file so that it has the `wanted` directives.
///
/// # Errors
/// The file has a value that no directive can have.
pub(super) fn rewritten(
    old: &str,
    path: &Path,
    wanted: &[Wanted],
    key_of: KeyOf<'_>,
) -> Result<String, String> {
    let before = parse_yaml(old.as_bytes(), path).map_err(|e| e.to_string())?;
    let classified = before.iter().map(|directive| match key_of(directive) {
        Some(key) => Old::State(key, directive),
        None => Old::Kept(directive),
    });
    let mut members: Vec<(String, Vec<String>)> = Vec::new();
    for line in merge(classified, wanted, true) {
        let (name, value) = match line {
            New::Kept(directive) => (directive.name.clone(), value_of(directive)),
            New::Line(line, _) => (line.name().to_string(), line.value().to_string()),
            New::Generated => continue,
        };
        match members.iter_mut().find(|(known, _)| *known == name) {
            Some((_, values)) => values.push(value),
            None => members.push((name, vec![value])),
        }
    }
    // A directive that has to come last takes its whole list to the end.
    members.sort_by_key(|(name, _)| wanted.iter().any(|line| line.last && line.name() == name));
    let lines: Vec<String> = members
        .iter()
        .map(|(name, values)| format!("  {}: {}", Value::from(name.as_str()), rendered(name, values)))
        .collect();
    let new = format!("{{\n{}\n}}\n", lines.join(",\n"));
    verify(&before, &new, path, wanted, key_of)?;
    Ok(new)
}

/// The text after the directive's name on a line of `redis.conf`.
fn value_of(directive: &Directive) -> String {
    let line = directive.to_line();
    line.split_once(' ').map_or(String::new(), |(_, value)| value.to_string())
}

fn rendered(name: &str, values: &[String]) -> Value {
    match values {
        [one] if !REPEATABLE.contains(&name) => scalar(one),
        several => several.iter().map(|value| scalar(value)).collect(),
    }
}

fn scalar(text: &str) -> Value {
    match text.parse::<u32>() {
        Ok(number) if whole_number(text) => number.into(),
        _ if text.is_empty() => Value::Null,
        _ => text.into(),
    }
}
