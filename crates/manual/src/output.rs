//! The output of programs that the manual shows.
//!
//! A block of it follows the comment `<!-- output: NAME -->`. A test runs the command, and passes what it has printed to
//! [`check_output`]. Times, addresses and the order of lines differ from run to run, so only the other words are compared.

use std::fs::{self, File};

use crate::in_repository;

/// The units that a figure may have in one run, and not in the next.
const UNITS: [&str; 6] = ["ms", "s", "min", "B", "KiB", "MiB"];

/// Requires that `printed` has each line of a page's block. If it lacks one, or the block is empty, and `REDOUBT_WRITE_DOCS` is set,
/// it replaces the block. An author may then take lines or their ends out, and put `…` in their place.
///
/// # Panics
/// Panics if the page lacks the block, or is out of date.
pub fn check_output(page: &str, name: &str, printed: &str) {
    let path = in_repository(page);
    let file = File::open(&path).unwrap();
    file.lock().unwrap();
    let mut text = fs::read_to_string(&path).unwrap();
    let head = format!("<!-- output: {name} -->\n```text\n");
    let start = text.find(&head).unwrap_or_else(|| panic!("{page} lacks the block\n{head}")) + head.len();
    let block = start..start + text[start..].find("```").expect("the block has an end");
    let Some(line) = first_missing(&text[block.clone()], printed) else { return };
    assert!(
        std::env::var_os("REDOUBT_WRITE_DOCS").is_some(),
        "{page} shows the line {line:?}, which is no longer printed. Run this test with REDOUBT_WRITE_DOCS=1 to write\n{printed}"
    );
    text.replace_range(block, &format!("{}\n", without_scratch(printed).trim_end()));
    fs::write(&path, text).unwrap();
}

/// Names `/tmp` in the place of a test's own folder.
fn without_scratch(text: &str) -> String {
    const SCRATCH: &str = "/tmp/lab-";
    let shorten = |word: &str| match word.split_once(SCRATCH).zip(word.split_once('/')) {
        Some(((_, rest), (before, _))) => {
            format!("{before}/tmp{}", rest.trim_start_matches(|letter: char| letter.is_ascii_alphanumeric()))
        }
        None => word.to_owned(),
    };
    text.split_inclusive([' ', '\n']).map(shorten).collect()
}

fn first_missing<'a>(shown: &'a str, printed: &str) -> Option<&'a str> {
    let printed = wording(printed);
    let mut lines =
        shown.lines().map(|line| line.trim_end_matches('…')).filter(|line| !line.trim().is_empty());
    if shown.is_empty() { Some("") } else { lines.find(|line| !printed.contains(&wording(line))) }
}

/// The words of a text between single spaces, with one `_` for each series of figures, ids and paths.
fn wording(text: &str) -> String {
    let varies = |word: &str| {
        word.contains(|letter: char| letter.is_ascii_digit() || letter == '/')
            || UNITS.contains(&word.trim_end_matches(['.', ',', ';']))
    };
    let mut words = Vec::from_iter(text.split_whitespace().map(|word| if varies(word) { "_" } else { word }));
    words.dedup_by(|one, other| *one == "_" && *other == "_");
    format!(" {} ", words.join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_names_no_folder_of_a_test() {
        assert_eq!(
            without_scratch("cat x=/src/target/tmp/lab-1a/up/file /etc\n"),
            "cat x=/tmp/up/file /etc\n"
        );
        assert_eq!(without_scratch("into /src/target/tmp/lab-1a.\nNext"), "into /tmp.\nNext");
    }

    #[test]
    fn figures_and_the_breaks_of_lines_may_differ_but_no_word() {
        let shown = "Node 10.0.0.1:6379 is 0.2 s behind. See\n    /var/log.\n…\nDone.\n";
        assert_eq!(first_missing(shown, "Done.\nMore.\nNode [::1]:1 is 30 ms\nbehind. See /a/b."), None);
        assert_eq!(first_missing(shown, "Node 1 is 2 behind. See /a. Undone."), Some("Done."));
        assert!(first_missing(shown, "Node 1 was 2 behind. See /a. Done.").is_some());
        assert!(first_missing("", "Done.").is_some());
    }
}
