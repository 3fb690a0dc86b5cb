//! The manual's tables of directives, which are made from the rows: Redoubt's own directives, and those that an older
//! release does not know.

use std::fs;

use super::*;

/// The phrase in a directive's help text that puts it on the list of Redoubt's own.
const MARK: &str = "Redoubt's own";
/// The former releases, oldest first, each with the directives that it was the first to act on.
const RELEASED: [(&str, &str); 2] =
    [("0.1", include_str!("released/0.1.txt")), ("0.2", include_str!("released/0.2.txt"))];
const THIS_RELEASE: &str = concat!(env!("CARGO_PKG_VERSION_MAJOR"), ".", env!("CARGO_PKG_VERSION_MINOR"));

/// The release that brought a directive.
fn since(row: &Row) -> &'static str {
    let brought = |(_, names): &(&str, &str)| names.split_whitespace().any(|name| name == row.name);
    RELEASED.into_iter().find(brought).map_or(THIS_RELEASE, |(release, _)| release)
}

fn own_line(row: &Row) -> String {
    let default = match String::from_utf8(row.show(&Config::default())).unwrap() {
        value if value.is_empty() => "none".to_owned(),
        value => format!("`{value}`"),
    };
    let meaning = row.doc.replace(&format!(" {MARK}."), "");
    let when = if row.rules.has(Rules::IMMUTABLE) { " Set at startup only." } else { "" };
    format!("| `{}` | {default} | {} | {}{when} |\n", row.name, since(row), meaning.trim())
}

/// Compares the rows of the table under `head` with `expected`, or writes them if `REDOUBT_WRITE_DOCS` is set.
fn check_table(page: &str, head: &str, expected: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(page);
    let mut text = fs::read_to_string(&path).unwrap();
    let head = format!("{head}\n{}|\n", "|---".repeat(head.matches('|').count() - 1));
    let start = text.find(&head).expect("the page has the table") + head.len();
    let lines = text[start..].split_inclusive('\n').take_while(|line| line.starts_with('|'));
    let listed = start..start + lines.map(str::len).sum::<usize>();
    if std::env::var_os("REDOUBT_WRITE_DOCS").is_some() {
        text.replace_range(listed, expected);
        return fs::write(&path, text).unwrap();
    }
    assert!(
        text[listed] == *expected,
        "{page} is out of date: run this test with REDOUBT_WRITE_DOCS=1 to write\n{expected}"
    );
}

#[test]
fn the_manual_lists_redoubts_own_directives_as_the_table_has_them() {
    let expected: String = rows().filter(|row| row.doc.contains(MARK)).map(own_line).collect();
    check_table("docs/configuration.md", "| directive | default | since | meaning |", &expected);
}

#[test]
fn the_way_back_names_each_directive_that_an_older_release_lacks() {
    let newest_first =
        [THIS_RELEASE].into_iter().chain(RELEASED[1..].iter().rev().map(|(release, _)| *release));
    let line = |release| {
        let new = table::LIVE.iter().filter(|row| since(row) == release);
        let names = Vec::from_iter(new.map(|row| format!("`{}`", row.name)));
        (!names.is_empty()).then(|| format!("| {release} | {} |\n", names.join(", ")))
    };
    let expected: String = newest_first.filter_map(line).collect();
    check_table(
        "docs/maintenance.md",
        "| to go back to a release before | remove these directives from the nodes' files |",
        &expected,
    );
}

#[test]
fn every_released_directive_is_still_acted_on() {
    for name in RELEASED.iter().flat_map(|(_, names)| names.split_whitespace()) {
        assert!(table::LIVE.iter().any(|row| row.name == name), "{name}");
    }
}
