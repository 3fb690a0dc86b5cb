//! The manual's generated tables, and the output that it shows. Only tests use this crate.
//!
//! A test makes a table's rows from the code, and [`check_table`] fails if the page has other rows. Directives and findings
//! have such tests in their own crates. Limits and files are spread over all crates, so their tables are made here.

pub mod files;
#[cfg(test)]
mod limits;
mod output;

use std::fs::{self, File};
use std::path::{Path, PathBuf};

pub use output::check_output;

/// Compares the rows of the table under `head` with `rows`, or writes them if `REDOUBT_WRITE_DOCS` is set.
///
/// # Panics
/// Panics if the page lacks the table, or is out of date.
pub fn check_table(page: &str, head: &str, rows: impl IntoIterator<Item = String>) {
    let path = in_repository(page);
    // Several tests may write their tables into one page at once.
    let file = File::open(&path).unwrap();
    file.lock().unwrap();
    let mut text = fs::read_to_string(&path).unwrap();
    let head = format!("{head}\n{}|\n", "|---".repeat(head.matches('|').count() - 1));
    let start = text.find(&head).unwrap_or_else(|| panic!("{page} lacks the table\n{head}")) + head.len();
    let lines = text[start..].split_inclusive('\n').take_while(|line| line.starts_with('|'));
    let listed = start..start + lines.map(str::len).sum::<usize>();
    let expected: String = rows.into_iter().map(|row| row + "\n").collect();
    if std::env::var_os("REDOUBT_WRITE_DOCS").is_some() {
        text.replace_range(listed, &expected);
        return fs::write(&path, text).unwrap();
    }
    assert!(
        text[listed] == expected,
        "{page} is out of date: run this test with REDOUBT_WRITE_DOCS=1 to write\n{expected}"
    );
}

fn in_repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path)
}
