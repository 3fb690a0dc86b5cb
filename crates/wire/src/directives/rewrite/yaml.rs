//! YAML: a key of the top level for each directive, and a list for those that may be repeated.
//!
//! ```yaml
//! port: 26379
//! sentinel:
//!   - monitor mymaster 10.0.0.1 6379 2
//!   - known-replica mymaster 10.0.0.2 6379
//! ```
//!
//! A list that already has this form is kept line by line, with its comments. Any other form that YAML has for the same
//! directives becomes such a list at the first rewrite, which keeps the comments that have lines of their own. Keys
//! whose directives do not change are not touched. The new text is read back before it is returned: a file of a form
//! that is not understood here is refused, not damaged.

use std::ops::Range;
use std::path::Path;

use super::{GENERATED, KeyOf, New, Old, Wanted, merge};
use crate::directives::Directive;
use crate::directives::yaml::{REPEATABLE, parse_yaml};
use crate::quoting::quote;

/// Rewrites a YAML file so that it has the `wanted` directives.
///
/// # Errors
/// Text that is not YAML, or whose top level is not a block of keys, one a line.
pub(super) fn rewritten(
    old: &str,
    path: &Path,
    wanted: &[Wanted],
    key_of: KeyOf<'_>,
) -> Result<String, String> {
    let before = parse_yaml(old.as_bytes(), path).map_err(|e| e.to_string())?;
    let mut text: Vec<String> = old.lines().map(str::to_string).collect();
    let mut names: Vec<&str> = Vec::new();
    for name in wanted.iter().map(Wanted::name).chain(before.iter().map(|d| d.name.as_str())) {
        if !names.contains(&name) {
            names.push(name);
        }
    }
    for name in names {
        let own: Vec<Wanted> = wanted.iter().filter(|line| line.name() == name).cloned().collect();
        let managed = !own.is_empty() || before.iter().any(|d| d.name == name && key_of(d).is_some());
        if managed {
            // Parse again: rewriting earlier sections has moved the lines.
            let directives = parse_again(&text.join("\n"), path)?;
            rewrite_section(&mut text, name, &directives, own, key_of);
        }
    }
    let new = text.join("\n") + "\n";
    verify(&before, &new, path, wanted, key_of)?;
    Ok(new)
}

fn words(directive: &Directive) -> Vec<Vec<u8>> {
    std::iter::once(directive.name.clone().into_bytes()).chain(directive.args.iter().cloned()).collect()
}

/// A directive of a section, and the line on which it starts; or a comment, which has no arguments.
#[derive(Debug, PartialEq, Eq)]
struct Item {
    words: Vec<Vec<u8>>,
    line: String,
}

/// Writes the lines that begin with `name` into its section, or at the end if it has none.
fn rewrite_section(
    text: &mut Vec<String>,
    name: &str,
    directives: &[Directive],
    mut lines: Vec<Wanted>,
    key_of: KeyOf<'_>,
) {
    // A YAML key appears only once, so either all of its directives come last or none.
    let last = lines.iter().any(|line| line.last);
    lines.iter_mut().for_each(|line| line.last = false);
    let signed = text.iter().any(|line| line.trim() == GENERATED);
    let repeatable = REPEATABLE.contains(&name);
    let Some(range) = section_of(text, name) else {
        let added = merge(Vec::<Old<Item>>::new(), &lines, signed);
        if !added.is_empty() {
            let (generated, items): (Vec<_>, Vec<_>) = added.into_iter().partition(|n| *n == New::Generated);
            text.extend(generated.iter().map(|_| GENERATED.to_string()));
            text.extend(repeatable.then(|| format!("{name}:")));
            text.extend(items.into_iter().map(|item| rendered(item, name, repeatable, "  ", false)));
        }
        return;
    };
    let section = Section::read(text, range.clone(), name, directives, key_of);
    let indent = section.indent.clone();
    let listed = section.listed;
    let header = section.header;
    let mut new: Vec<String> = Vec::new();
    let merged = merge(section.lines, &lines, signed);
    let empty = merged.iter().all(|line| match line {
        New::Kept(item) => item.words.is_empty(),
        New::Line(..) => false,
        New::Generated => true,
    });
    if repeatable && !empty {
        new.push(header);
    }
    new.extend(merged.into_iter().map(|line| rendered(line, name, repeatable, &indent, listed)));
    if last {
        text.drain(range);
        text.extend(new);
    } else {
        text.splice(range, new);
    }
}

/// The lines from the key `name` at the top level up to the last that belongs to its value.
fn section_of(text: &[String], name: &str) -> Option<Range<usize>> {
    let is_key = |line: &str| {
        let key = line.split(':').next().unwrap_or_default().trim_matches(['"', '\'', ' ']);
        line.contains(':') && key.eq_ignore_ascii_case(name)
    };
    let start = text.iter().position(|line| starts_entry(line) && is_key(line))?;
    let next = text[start + 1..].iter().position(|line| starts_entry(line));
    let mut end = next.map_or(text.len(), |n| start + 1 + n);
    // Comments and blank lines above the next key belong to that key.
    while end > start + 1 && is_blank_or_comment(&text[end - 1]) && !text[end - 1].starts_with([' ', '\t']) {
        end -= 1;
    }
    Some(start..end)
}

/// Whether the line starts a top-level key. A list may be indented as little as its key.
fn starts_entry(line: &str) -> bool {
    !is_blank_or_comment(line)
        && !line.starts_with([' ', '\t'])
        && line != "-"
        && !line.starts_with("- ")
        && !line.starts_with("---")
        && !line.starts_with("...")
}

fn is_blank_or_comment(line: &str) -> bool {
    let line = line.trim();
    line.is_empty() || line.starts_with('#')
}

/// A parsed section of the YAML file.
struct Section {
    header: String,
    lines: Vec<Old<Item>>,
    /// The section is a list with one directive a line, and nothing else.
    listed: bool,
    indent: String,
}

impl Section {
    fn read(
        text: &[String],
        range: Range<usize>,
        name: &str,
        directives: &[Directive],
        key_of: KeyOf<'_>,
    ) -> Section {
        let first = range.start;
        let mut lines = Vec::new();
        let mut listed = true;
        let mut indent = None;
        for n in range {
            let line = &text[n];
            let here: Vec<_> =
                directives.iter().filter(|d| d.name == name && d.origin.line == n + 1).collect();
            let item = line.trim_start();
            listed &= match here.len() {
                0 => n == first || is_blank_or_comment(line),
                1 => item.starts_with("- "),
                _ => false,
            };
            if here.is_empty() && is_blank_or_comment(line) {
                lines.push(Old::Kept(Item { words: Vec::new(), line: line.clone() }));
            }
            for directive in here {
                indent.get_or_insert_with(|| line[..line.len() - item.len()].to_string());
                let item = Item { words: words(directive), line: line.clone() };
                lines.push(match key_of(directive) {
                    Some(key) => Old::State(key, item),
                    None => Old::Kept(item),
                });
            }
        }
        let bare = text[first].split_once(':').is_some_and(|(_, value)| is_blank_or_comment(value));
        let header = if bare { text[first].clone() } else { format!("{name}:") };
        let indent = indent.filter(|_| listed).unwrap_or_else(|| "  ".into());
        Section { header, lines, listed, indent }
    }
}

/// Renders a line of the rewritten section.
fn rendered(line: New<'_, Item>, name: &str, repeatable: bool, indent: &str, listed: bool) -> String {
    let one_line = listed || !repeatable;
    let (words, old) = match line {
        New::Generated => return format!("{}{GENERATED}", if repeatable { indent } else { "" }),
        New::Kept(item) if item.words.is_empty() => return item.line,
        New::Kept(item) => (item.words.clone(), Some(item)),
        New::Line(line, old) => (line.words(), old),
    };
    match &old {
        Some(old) if one_line && old.words == words => return old.line.clone(),
        _ => {}
    }
    let value: Vec<String> = words.iter().skip(1).map(|word| quote(word)).collect();
    let value = scalar(&value.join(" "));
    let remark = old.filter(|_| one_line).and_then(|old| remark(&old.line)).unwrap_or_default();
    if repeatable { format!("{indent}- {value}{remark}") } else { format!("{name}: {value}{remark}") }
}

/// The comment at the end of a line, if it is certainly a comment.
fn remark(line: &str) -> Option<String> {
    let at = line.find(" #").filter(|_| !line.contains(['"', '\'']))?;
    Some(format!("  {}", line[at..].trim_start()))
}

/// Text as a scalar of one line: bare where that cannot be taken for anything else.
fn scalar(text: &str) -> String {
    let harmless = |c: char| c.is_ascii_alphanumeric() || " ./_-:".contains(c);
    let bare = text.chars().all(harmless)
        && text.starts_with(|c: char| c.is_ascii_alphabetic())
        && !text.contains(": ")
        && !text.ends_with([':', ' '])
        && !["null", "true", "false"].iter().any(|word| text.eq_ignore_ascii_case(word));
    if bare || whole_number(text) { text.to_string() } else { format!("'{}'", text.replace('\'', "''")) }
}

/// Whether every reader of YAML and JSON takes the text for the number that it spells.
pub(super) fn whole_number(text: &str) -> bool {
    text.parse::<u32>().is_ok_and(|number| number.to_string() == text)
}

/// Reads the new text back: it must have the old text's other directives, and the wanted ones.
pub(super) fn verify(
    before: &[Directive],
    new: &str,
    path: &Path,
    wanted: &[Wanted],
    key_of: KeyOf<'_>,
) -> Result<(), String> {
    let after = parse_again(new, path)?;
    let others = |directives: &[Directive]| -> Vec<Vec<Vec<u8>>> {
        directives.iter().filter(|directive| key_of(directive).is_none()).map(words).collect()
    };
    if others(before) != others(&after) {
        return Err(unfit("the directives that are not to change would"));
    }
    let mut expected: Vec<(&Wanted, Vec<Vec<u8>>)> = wanted.iter().map(|line| (line, line.words())).collect();
    for words in after.iter().filter(|directive| key_of(directive).is_some()).map(words) {
        match expected.iter().position(|(_, wanted)| *wanted == words) {
            Some(at) => drop(expected.swap_remove(at)),
            None => return Err(unfit("an old line would stay")),
        }
    }
    match expected.iter().find(|(line, _)| !line.only_if_present) {
        Some((line, _)) => Err(unfit(&format!("'{}' would be missing", line.text))),
        None => Ok(()),
    }
}

fn parse_again(text: &str, path: &Path) -> Result<Vec<Directive>, String> {
    parse_yaml(text.as_bytes(), path).map_err(|_| unfit("it would be none any more"))
}

fn unfit(why: &str) -> String {
    format!(
        "this YAML cannot be rewritten ({why}): give it one top-level key a line, and what may be repeated, as 'sentinel', as a list"
    )
}
