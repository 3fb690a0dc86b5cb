//! The syntax of `redis.conf`: one directive a line. Unchanged lines are kept byte for byte.

use std::path::Path;
use std::sync::Arc;

use super::super::parse_line;
use super::{GENERATED, KeyOf, New, Old, Wanted, merge};

/// Rewrites a file in `redis.conf` syntax so that it has the `wanted` directives.
pub(super) fn rewritten(old: &[u8], path: &Path, wanted: &[Wanted], key_of: KeyOf<'_>) -> Vec<u8> {
    let file: Arc<Path> = path.into();
    let body = old.strip_suffix(b"\n").unwrap_or(old);
    let old_lines: Vec<&[u8]> =
        if body.is_empty() { Vec::new() } else { body.split(|b| *b == b'\n').collect() };
    let signed = old_lines.iter().any(|line| line.trim_ascii() == GENERATED.as_bytes());
    let classified = old_lines.into_iter().enumerate().map(|(index, line)| {
        // A line that is not a complete directive is left as it is.
        let directive = parse_line(line, &file, index + 1).ok().flatten();
        match directive.and_then(|directive| key_of(&directive)) {
            Some(key) => Old::State(key, line),
            None => Old::Kept(line),
        }
    });
    let mut text = Vec::new();
    for line in merge(classified, wanted, signed) {
        text.extend_from_slice(match line {
            New::Kept(line) => line,
            New::Line(line, _) => line.text.as_bytes(),
            New::Generated => GENERATED.as_bytes(),
        });
        text.push(b'\n');
    }
    text
}
