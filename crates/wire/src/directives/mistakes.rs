//! Guesses the intent of a configuration line that cannot be used, or that means something other than it appears to.
//!
//! People copy directives out of web pages, word processors and files of other programs. What they get looks right, so
//! the error alone does not help: it needs the cause.

use super::{Directive, is_yaml, memory};

/// The cause of an error about this directive, with its fix, if the line shows one.
pub(super) fn cause(directive: &Directive) -> Option<String> {
    let of_syntax = || match is_yaml(&directive.origin.file) {
        true => no_value(directive),
        false => separator(directive).or_else(|| comment(directive)),
    };
    odd_character(&directive.raw).or_else(of_syntax).or_else(|| unit(directive))
}

/// A warning about a misleading character in a directive that is otherwise valid.
pub fn suspicion(directive: &Directive) -> Option<String> {
    // An odd character in quotes is there on purpose, so do not warn.
    if directive.raw.contains(['"', '\'']) {
        return None;
    }
    let cause = directive.args.iter().find_map(|arg| odd_character(&String::from_utf8_lossy(arg)))?;
    let place = format!("line {} of {}", directive.origin.line, directive.origin.file.display());
    Some(format!("The value of {} at {place} may not be what it looks like. {cause}", directive.name))
}

/// Describes a look-alike character in the line: a blank that does not separate words, or a quote that does not enclose
/// them.
pub fn odd_character(line: &str) -> Option<String> {
    let odd = line.chars().find(|c| match c {
        '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}' | '\u{ad}' => true,
        '“' | '”' | '„' | '‟' | '‘' | '’' | '‚' | '″' => true,
        other if other.is_ascii() => other.is_control() && !other.is_whitespace(),
        other => other.is_whitespace(),
    })?;
    let code = u32::from(odd);
    Some(match odd {
        '\0' => "There is a zero byte, as text in UTF-16 or UTF-32 has; save the file as UTF-8".into(),
        '\u{1b}' => "There are colour codes of a terminal (U+001B); copy the text without its colours".into(),
        '\u{a0}' => format!("There is a no-break space (U+{code:04X}); write an ordinary blank"),
        '\u{3000}' => format!("There is a full-width space (U+{code:04X}); write an ordinary blank"),
        '“' | '”' | '„' | '‟' | '″' => {
            format!("{odd} is a typographic quote, which belongs to the value; write \" instead")
        }
        '‘' | '’' | '‚' => {
            format!("{odd} is a typographic quote, which belongs to the value; write ' instead")
        }
        _ if odd.is_whitespace() => {
            format!("There is a special space (U+{code:04X}); write an ordinary blank")
        }
        _ => format!("There is an invisible character (U+{code:04X}); type the line anew"),
    })
}

/// Detects a key without a value, such as `port:` in YAML.
fn no_value(directive: &Directive) -> Option<String> {
    let is_missing = directive.args.is_empty() && directive.raw.trim_end().ends_with(':');
    is_missing.then(|| "The value is missing: write it behind the colon, or take the line away".into())
}

/// Detects a separator after the name: `port: 6379` and `port=6379`.
fn separator(directive: &Directive) -> Option<String> {
    let (before, rest) = directive.raw.split_once([':', '='])?;
    let name = before.trim_end();
    // A colon within an address belongs to the value, and is not a separator.
    if name != before && !rest.starts_with(' ') {
        return None;
    }
    let is_name = !name.is_empty() && name.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_".contains(&b));
    is_name.then(|| {
        format!(
            "Nothing but a blank stands between a name and its value: write '{name} {}'",
            rest.trim_start()
        )
    })
}

/// Detects a comment at the end of a line: `port 6379 # the port`.
fn comment(directive: &Directive) -> Option<String> {
    // In a user's rules, `#` may begin the hash of a password.
    let begins = |arg: &Vec<u8>| arg == b"#" || arg.starts_with(b"#") && directive.name != "user";
    directive.args.iter().skip(1).find(|arg| begins(arg))?;
    Some("A comment needs a line of its own: behind a value, # belongs to it".into())
}

/// Detects an unsupported unit: `maxmemory 2GiB`.
fn unit(directive: &Directive) -> Option<String> {
    let [amount] = directive.args.as_slice() else { return None };
    let amount = String::from_utf8_lossy(amount).to_ascii_lowercase();
    let digits = amount.trim_end_matches("ib");
    let binary = format!("{digits}b");
    (digits.len() + 2 == amount.len() && memory(binary.as_bytes()).is_some())
        .then(|| format!("Units are b, kb, mb and gb, of 1024 each: write '{binary}'"))
}

/// The name in `known` that the mistyped `name` most probably means.
pub fn meant<'k>(name: &str, known: impl IntoIterator<Item = &'k str>) -> Option<&'k str> {
    // Allow fewer edits for a short name, which would soon resemble any other.
    let most = (name.chars().count() / 3).min(3);
    let near = known.into_iter().map(|known| (distance(name, known), known));
    near.filter(|(distance, _)| *distance <= most)
        .min_by_key(|(distance, _)| *distance)
        .map(|(_, known)| known)
}

/// The edit distance: how many letters to add, remove, replace, or swap with their neighbours.
fn distance(a: &str, b: &str) -> usize {
    let (a, b): (Vec<char>, Vec<char>) = (a.chars().collect(), b.chars().collect());
    let mut rows = vec![(0..=b.len()).collect::<Vec<usize>>()];
    for i in 1..=a.len() {
        let mut row = vec![i];
        for j in 1..=b.len() {
            let replaced = rows[i - 1][j - 1] + usize::from(a[i - 1] != b[j - 1]);
            let mut least = replaced.min(rows[i - 1][j] + 1).min(row[j - 1] + 1);
            if i > 1 && j > 1 && a[i - 1] == b[j - 2] && a[i - 2] == b[j - 1] {
                least = least.min(rows[i - 2][j - 2] + 1);
            }
            row.push(least);
        }
        rows.push(row);
    }
    rows[a.len()][b.len()]
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::super::parse_text;
    use super::*;

    fn directive(line: &str) -> Directive {
        parse_text(line.as_bytes(), Path::new("x.conf")).unwrap().remove(0)
    }

    #[test]
    fn a_line_that_looks_right_gets_its_cause() {
        for (line, told) in [
            ("port\u{a0}6379", "no-break space (U+00A0)"),
            ("port\u{3000}6379", "full-width space"),
            ("port \u{200b}6379", "invisible character (U+200B)"),
            ("requirepass “my secret”", "write \" instead"),
            ("port: 6379", "write 'port 6379'"),
            ("port=6379", "write 'port 6379'"),
            ("port = 6379", "write 'port 6379'"),
            ("port 6379 # the port", "A comment needs a line of its own"),
            ("maxmemory 2GiB", "write '2gb'"),
        ] {
            let error = directive(line).error("wrong").to_string();
            assert!(error.contains("\nwrong\n") && error.contains(told), "{line}: {error}");
        }
        for line in ["port x", "replicaof ::1 x", "user app on >a=b +x", "requirepass #1"] {
            assert!(directive(line).error("wrong").to_string().ends_with("\nwrong"), "{line}");
        }
    }

    #[test]
    fn a_key_of_yaml_without_a_value_gets_its_cause() {
        let mut key = directive("port:");
        key.origin.file = Path::new("x.yaml").into();
        assert!(key.error("wrong").to_string().contains("The value is missing"));
    }

    #[test]
    fn a_value_with_odd_characters_is_suspicious_unless_quoted() {
        let told = suspicion(&directive("requirepass “secret”")).unwrap();
        assert!(told.starts_with("The value of requirepass at line 1 of x.conf may not"), "{told}");
        for line in ["requirepass \"“secret”\"", "requirepass geheim", "dbfilename zürich.rdb"] {
            assert_eq!(suspicion(&directive(line)), None, "{line}");
        }
    }

    #[test]
    fn a_mistyped_name_is_found() {
        let known = ["port", "unixsocket", "unixsocketperm", "maxmemory", "maxmemory-policy", "save", "dir"];
        for (typed, name) in [
            ("unixsokcet", Some("unixsocket")),
            ("prot", Some("port")),
            ("max-memory", Some("maxmemory")),
            ("maxmemory_policy", Some("maxmemory-policy")),
            ("so", None),
            ("frobnicate", None),
        ] {
            assert_eq!(meant(typed, known), name, "{typed}");
        }
    }
}
