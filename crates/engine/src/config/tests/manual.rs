//! The manual's tables of directives, which are made from the rows: Redoubt's own directives, and those that the last
//! release does not know.

use redoubt_manual::check_table;

use super::*;

/// The phrase in a directive's help text that puts it on the list of Redoubt's own.
const MARK: &str = "Redoubt's own";
/// The directives that the last release acts on.
const RELEASED: &str = include_str!("released.txt");

fn own_line(row: &Row) -> String {
    let default = match String::from_utf8(row.show(&Config::default())).unwrap() {
        value if value.is_empty() => "none".to_owned(),
        value => format!("`{value}`"),
    };
    let meaning = row.doc.replace(&format!(" {MARK}."), "");
    let when = if row.rules.has(Rules::IMMUTABLE) { " Set at startup only." } else { "" };
    format!("| `{}` | {default} | {}{when} |", row.name, meaning.trim())
}

#[test]
fn the_manual_lists_redoubts_own_directives_as_the_table_has_them() {
    let expected = rows().filter(|row| row.doc.contains(MARK)).map(own_line);
    check_table("docs/configuration.md", "| directive | default | meaning |", expected);
}

#[test]
fn the_way_back_names_each_directive_that_the_last_release_lacks() {
    let page = include_str!("../../../../../docs/upgrades.md");
    for row in table::LIVE {
        let is_released = RELEASED.split_whitespace().any(|name| name == row.name);
        assert!(is_released || page.contains(&format!("`{}`", row.name)), "{}", row.name);
    }
}

#[test]
fn every_released_directive_is_still_acted_on() {
    for name in RELEASED.split_whitespace() {
        assert!(table::LIVE.iter().any(|row| row.name == name), "{name}");
    }
}
