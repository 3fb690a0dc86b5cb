//! Checksums for the small text files that a member writes for itself.
//!
//! ```text
//! #= sum 58 9d3f0c1e77b2d403                  the length and the XXH3 of all that follows this line
//! terms 12/500/1,0,0
//! #= sound 5310 #04411937018562209713         optional: a last line that changes in place, with a sum of its own
//! ```
//!
//! The note stands first, so a file that is cut short still has it. Earlier releases skip it as a comment. They cannot
//! leave it stale, because they replace the whole file unless it begins with their own text. A person who edits a file
//! deletes the note, and the member adds a new one at its next write.

use thiserror::Error;
use xxhash_rust::xxh3::xxh3_64;

const LABEL: &str = "#= sum ";

/// A file in which no damage was found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Checked {
    /// The file is as it was written.
    Sound,
    /// The file has no sum: an earlier release or a person wrote it. Only its parser can judge it.
    NoSum,
}

/// What is wrong with a file. The text completes "FILE is damaged: ".
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum Damage {
    /// The file has no bytes.
    #[error("it is empty")]
    Empty,
    /// The file has a zero byte, which no writer puts there.
    #[error("a part of it is zeroed")]
    Zeroed,
    /// The file is shorter than it was written.
    #[error("it is cut short")]
    CutShort,
    /// The text or its note has changed.
    #[error("its checksum is wrong")]
    WrongSum,
    /// All is sound but the line that changes in place. A power cut may tear that line if it lies in two sectors.
    #[error("the checksum of its last line is wrong")]
    LastLine,
}

/// The sum of some bytes, for formats that have no room for the note.
pub fn of(bytes: &[u8]) -> u64 {
    xxh3_64(bytes)
}

/// `text` with the note before it.
pub fn add(text: &str) -> String {
    note(text.len(), text.as_bytes()) + text
}

/// Like [`add`], with one more `line`, given without its line end. Another line of the same length changes nothing before
/// it, and only digits after it. So it can be written in place.
pub fn add_with_last_line(text: &str, line: &str) -> String {
    debug_assert!(text.ends_with('\n') && !line.contains('\n'));
    let last = format!("{line}{}", line_ending(line.as_bytes()));
    note(text.len() + last.len(), text.as_bytes()) + text + &last
}

/// Checks the bytes of a whole file. The notes are comments, so the file's parser can take the same bytes.
///
/// # Errors
/// The file is damaged.
pub fn check(file: &[u8]) -> Result<Checked, Damage> {
    if file.is_empty() {
        return Err(Damage::Empty);
    }
    if file.contains(&0) {
        return Err(Damage::Zeroed);
    }
    // A label with one wrong byte is a damaged note, not a comment.
    if LABEL.bytes().zip(file).filter(|(wanted, found)| wanted != *found).count() > 1 {
        return Ok(Checked::NoSum);
    }
    let (first, body) = file.split_at(memchr::memchr(b'\n', file).ok_or(Damage::CutShort)? + 1);
    if first == note(body.len(), body).as_bytes() {
        return Ok(Checked::Sound);
    }
    // Damage to the last line may have split it in two, so the last two line starts are tried.
    for end in memchr::memrchr_iter(b'\n', &body[..body.len().saturating_sub(1)]).take(2) {
        let (text, last) = body.split_at(end + 1);
        if first == note(body.len(), text).as_bytes() {
            let (line, ending) = last.split_at(last.len().saturating_sub(line_ending(b"").len()));
            return if ending == line_ending(line).as_bytes() {
                Ok(Checked::Sound)
            } else {
                Err(Damage::LastLine)
            };
        }
    }
    let length = String::from_utf8_lossy(first).split(' ').nth(2).and_then(|word| word.parse::<usize>().ok());
    Err(if length.is_some_and(|length| body.len() < length) { Damage::CutShort } else { Damage::WrongSum })
}

fn note(length: usize, summed: &[u8]) -> String {
    format!("{LABEL}{length} {:016x}\n", of(summed))
}

fn line_ending(line: &[u8]) -> String {
    format!(" #{:020}\n", of(line))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "# A heading.\nterms 12/500/1,0,0\ncopy 5f0c9a1e77b2d403 appendonly\n";

    #[test]
    fn every_flipped_bit_every_cut_and_every_zeroed_block_is_found() {
        for file in [add(TEXT), add_with_last_line(TEXT, "#= sound 0012")].map(String::into_bytes) {
            assert_eq!(check(&file), Ok(Checked::Sound));
            for at in 0..file.len() {
                assert_eq!(check(&file[..at]), Err(if at == 0 { Damage::Empty } else { Damage::CutShort }));
                for bit in 0..8 {
                    let mut flipped = file.clone();
                    flipped[at] ^= 1 << bit;
                    assert!(check(&flipped).is_err(), "bit {bit} of byte {at}");
                }
                let mut zeroed = file.clone();
                zeroed[at..file.len().min(at + 32)].fill(0);
                assert_eq!(check(&zeroed), Err(Damage::Zeroed));
            }
            assert_eq!(check(&[&file[..], b"more\n"].concat()), Err(Damage::WrongSum));
        }
    }

    #[test]
    fn a_file_without_the_note_is_left_to_its_parser() {
        for text in [TEXT, "terms 1\n", "#= sound 12\n", "\u{feff}# A heading.\r\n"] {
            assert_eq!(check(text.as_bytes()), Ok(Checked::NoSum), "{text}");
        }
    }

    #[test]
    fn the_last_line_changes_alone_and_its_damage_is_told_apart() {
        let [old, new] = ["#= sound 0012", "#= sound 0345"].map(|line| add_with_last_line(TEXT, line));
        let last = old.find("#= sound").unwrap();
        assert_eq!((old.len(), &old[..last]), (new.len(), &new[..last]));
        assert!(old.bytes().zip(new.bytes()).all(|(old, new)| old == new || new.is_ascii_digit()));
        let torn = [&new[..last + 12], &old[last + 12..]].concat();
        assert_eq!(check(torn.as_bytes()), Err(Damage::LastLine));
    }
}
