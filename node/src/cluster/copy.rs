//! The copy of `nodes.conf` in `nodes.conf.insync`, from which a node gets its id and its cluster back.
//!
//! `nodes.conf` has no checksum, since people edit it and Redis allows no comment there. `nodes.conf.insync` has one, so
//! it ends with the other file's lines, as notes that earlier releases skip:
//!
//! ```text
//! #= nodes.conf vars currentEpoch 4 lastVoteEpoch 0
//! ```
//!
//! Both files are on disk before a write counts. So a copy that differs belongs to a write that nobody has heard of, or
//! to the one before it, and the node may start from either.

const NOTE: &str = "#= nodes.conf ";

/// The text of `nodes.conf.insync`, without its checksum.
pub(super) fn join(records: &str, nodes: &str) -> String {
    nodes.lines().fold(records.to_owned(), |text, line| text + NOTE + line + "\n")
}

/// Takes the text of `nodes.conf.insync` apart into the records and the copy, which is empty if there is none.
pub(super) fn split(text: &str) -> (String, String) {
    let (mut records, mut nodes) = (String::new(), String::new());
    for line in text.lines().filter(|line| !line.starts_with("#= sum ")) {
        match line.strip_prefix(NOTE) {
            Some(line) => nodes.extend([line, "\n"]),
            None => records.extend([line, "\n"]),
        }
    }
    (records, nodes)
}

/// The damage that a comparison with the copy shows. Any larger change is taken for an edit, and left to the parser.
pub(super) fn fault_of(found: &[u8], copy: &str) -> Option<&'static str> {
    let copy = copy.as_bytes();
    if found.len() < copy.trim_ascii_end().len() && copy.starts_with(found) {
        return Some(if found.is_empty() { "it is empty" } else { "it is cut short" });
    }
    let flipped: u32 = found.iter().zip(copy).map(|(found, written)| (found ^ written).count_ones()).sum();
    (found.len() == copy.len() && flipped == 1).then_some("a bit of it is flipped")
}
