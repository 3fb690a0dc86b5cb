//! The manual's tables of directives, which are made from the rows: Redoubt's own directives, and those that an older
//! release does not know.

use redoubt_manual::check_table;

use super::*;

/// The phrase in a directive's help text that puts it on the list of Redoubt's own.
const MARK: &str = "Redoubt's own";
/// The former releases, oldest first, each with the directives that it was the first to act on.
const RELEASED: [(&str, &str); 4] = [
    ("0.1", include_str!("released/0.1.txt")),
    ("0.2", include_str!("released/0.2.txt")),
    ("0.3", include_str!("released/0.3.txt")),
    ("0.4", include_str!("released/0.4.txt")),
];
/// The release that brings all other directives.
const THIS_RELEASE: &str = "0.5";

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
    format!("| `{}` | {default} | {} | {}{when} |", row.name, since(row), meaning.trim())
}

#[test]
fn the_manual_lists_redoubts_own_directives_as_the_table_has_them() {
    let expected = rows().filter(|row| row.doc.contains(MARK)).map(own_line);
    check_table("docs/configuration.md", "| directive | default | since | meaning |", expected);
}

#[test]
fn the_manual_names_each_directive_that_an_older_release_lacks() {
    let newest_first =
        [THIS_RELEASE].into_iter().chain(RELEASED[1..].iter().rev().map(|(release, _)| *release));
    let line = |release| {
        let new = table::LIVE.iter().filter(|row| since(row) == release);
        let names = Vec::from_iter(new.map(|row| format!("`{}`", row.name)));
        (!names.is_empty()).then(|| format!("| {release} | {} |", names.join(", ")))
    };
    let expected = newest_first.filter_map(line);
    check_table(
        "docs/upgrades.md",
        "| to go back to a release before | remove these directives from the nodes' files |",
        expected,
    );
}

#[test]
fn every_released_directive_is_still_acted_on() {
    for name in RELEASED.iter().flat_map(|(_, names)| names.split_whitespace()) {
        assert!(table::LIVE.iter().any(|row| row.name == name), "{name}");
    }
}
