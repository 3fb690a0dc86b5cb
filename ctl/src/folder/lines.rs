//! Reads and changes the settings in a file's text, and leaves its comments and its order alone. No I/O.
//!
//! A setting has a key, such as `maxmemory`, `user reports` or `sentinel vip mymaster`, and one line or several.

use std::collections::BTreeSet;

use redoubt_wire::directives::declared::DIRECTIVE;
use redoubt_wire::quoting::{quote, split};

/// The words of a line, without their quotes.
pub fn words(line: &str) -> Vec<String> {
    match split(line.as_bytes()) {
        Ok(words) => words.iter().map(|word| String::from_utf8_lossy(word).into_owned()).collect(),
        // The agent's file is YAML, whose lists have commas behind their quotes.
        Err(_) => line.split_whitespace().map(String::from).collect(),
    }
}

/// A directive whose last word is free text.
pub fn line(start: &str, word: &str) -> String {
    format!("{start} {}", quote(word.as_bytes()))
}

pub fn key_of(line: &str) -> Option<String> {
    let words = words(line);
    let (name, rest) = words.split_first().filter(|(name, _)| !name.starts_with('#'))?;
    Some(match (name.to_ascii_lowercase().as_str(), rest) {
        ("user", [user, _, ..]) => format!("user {user}"),
        (name @ "client-output-buffer-limit", [class, ..]) => {
            format!("{name} {}", class.replace("slave", "replica"))
        }
        ("sentinel", [option, master, _, ..]) => format!("sentinel {} {master}", option.to_ascii_lowercase()),
        ("sentinel", [option, ..]) => format!("sentinel {}", option.to_ascii_lowercase()),
        (name, _) => redoubt_engine::config::row(name.as_bytes()).map_or(name, |row| row.name).into(),
    })
}

/// Whether a key is surely the name of a member's setting, and so no part of a secret.
pub fn is_known(key: &str) -> bool {
    match Vec::from_iter(key.split(' '))[..] {
        ["user" | "include", ..] => true,
        ["sentinel", option, ..] => option.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'-'),
        [name, ..] => redoubt_engine::config::row(name.as_bytes()).is_some(),
        [] => false,
    }
}

pub fn get<'a>(text: &'a str, key: &str) -> Vec<&'a str> {
    text.lines().filter(|line| key_of(line).as_deref() == Some(key)).collect()
}

/// The last word of a setting.
pub fn value(text: &str, key: &str) -> Option<String> {
    words(get(text, key).last()?).pop()
}

pub fn is_on(text: &str, key: &str) -> bool {
    value(text, key).is_some_and(|word| word.eq_ignore_ascii_case("yes"))
}

/// Whether a program only reads this text. A *classic* file, in contrast, has the program's state.
pub fn is_declared(text: &str) -> bool {
    is_on(text, DIRECTIVE)
}

/// The keys of the settings in which two texts differ.
pub fn differences(one: &str, other: &str) -> BTreeSet<String> {
    let all_words = |text, key: &str| Vec::from_iter(get(text, key).into_iter().map(words));
    let mut keys = BTreeSet::from_iter(one.lines().chain(other.lines()).filter_map(key_of));
    keys.retain(|key| all_words(one, key) != all_words(other, key));
    keys
}

/// Puts `lines` in the place of a setting's lines, or else at the end.
pub fn set(text: &mut String, key: &str, lines: &[impl AsRef<str>]) {
    let mut new = Some(String::from_iter(lines.iter().map(|line| format!("{}\n", line.as_ref()))));
    let mut changed = String::new();
    for line in text.lines() {
        match key_of(line).as_deref() == Some(key) {
            true => changed.extend(new.take()),
            false => changed.extend([line, "\n"]),
        }
    }
    changed.extend(new);
    *text = changed;
}

/// Gives a setting this value, if the text has that setting.
pub fn update(text: &mut String, key: &str, value: &str) {
    if !get(text, key).is_empty() {
        set(text, key, &[line(key, value)]);
    }
}

/// Replaces the last word of a setting, which has to be a plain one.
pub fn update_last(text: &mut String, key: &str, word: &str) {
    let starts = get(text, key).into_iter().filter_map(|old| old.trim_end().rsplit_once(' '));
    let new = Vec::from_iter(starts.map(|(start, _)| line(start, word)));
    set(text, key, &new);
}

/// Whether the directive of this name holds a secret.
pub fn is_secret(name: &str) -> bool {
    ["pass", "password", "auth", "secret"].iter().any(|end| name.to_ascii_lowercase().ends_with(end))
}
#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setting_is_found_in_any_spelling_and_changed_in_its_place() {
        let mut text =
            "# slave-priority 1\nSLAVE-PRIORITY 2\r\nuser a on\nreplica-priority 3\nuser b on".to_owned();
        set(&mut text, "replica-priority", &["replica-priority 4"]);
        set(&mut text, "user a", &[""; 0]);
        set(&mut text, "save", &[line("save", "")]);
        assert_eq!(text, "# slave-priority 1\nreplica-priority 4\nuser b on\nsave \"\"\n");
    }

    #[test]
    fn differences_ignore_quotes_and_name_no_value() {
        let one = "masterauth a\nsentinel auth-pass m b\nsentinel sentinel-pass \"c d\"\n";
        assert_eq!(
            Vec::from_iter(differences(one, "# Mine.\nmasterauth \"a\"\n")),
            ["sentinel auth-pass m", "sentinel sentinel-pass"]
        );
    }
}
