//! The manual's list of Redoubt's own directives, which is made from the table.

use std::fs;

use super::*;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/configuration.md");
const HEADING: &str = "### Directives of Redoubt's own\n";
const TABLE_HEAD: &str = "| directive | default | meaning |\n|---|---|---|\n";
/// The phrase in a directive's help text that puts it on the manual's list.
const MARK: &str = "Redoubt's own";

fn table_line(row: &Row) -> String {
    let default = match String::from_utf8(row.show(&Config::default())).unwrap() {
        value if value.is_empty() => "none".to_owned(),
        value => format!("`{value}`"),
    };
    let meaning = row.doc.replace(&format!(" {MARK}."), "");
    let when = if row.rules.has(Rules::IMMUTABLE) { " Set at startup only." } else { "" };
    format!("| `{}` | {default} | {}{when} |\n", row.name, meaning.trim())
}

#[test]
fn the_manual_lists_redoubts_own_directives_as_the_table_has_them() {
    let expected: String = rows().filter(|row| row.doc.contains(MARK)).map(table_line).collect();
    let mut page = fs::read_to_string(PAGE).unwrap();
    let section = page.find(HEADING).expect("the page has the section");
    let start = section + page[section..].find(TABLE_HEAD).expect("with a table") + TABLE_HEAD.len();
    let lines = page[start..].split_inclusive('\n').take_while(|line| line.starts_with('|'));
    let listed = start..start + lines.map(str::len).sum::<usize>();
    if std::env::var_os("REDOUBT_WRITE_DOCS").is_some() {
        page.replace_range(listed, &expected);
        return fs::write(PAGE, page).unwrap();
    }
    assert!(
        page[listed] == expected,
        "docs/configuration.md is out of date: run this test with REDOUBT_WRITE_DOCS=1 to write\n{expected}"
    );
}
