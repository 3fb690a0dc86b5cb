//! Finds a write that a crash has torn before its sum was on disk.
//!
//! Nothing proves the whole commands of such a write, and a power cut may have left wrong bytes in them. They were not
//! acknowledged as synced, so they can go. But commands behind the last sum may also be all that Redis or an earlier
//! release has appended since. Every program selects a database before its first command, so those include a SELECT.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::FileExt;
use std::path::Path;

use memchr::memmem;

use super::scan::{Ending, Scanner, Step};
use super::sum::{RunningSum, last_sum};

/// The shape of a sum's line, in which `_` stands for a digit.
const SUM: &[u8] = b"#SUM:________\r\n";
const SELECT: &[u8] = b"$6\r\nSELECT\r\n";
const BLOCK_BYTES: u64 = 64 * 1024;

/// The offset at which the increment at `path` has a torn write behind its last sum, if it surely has one.
///
/// # Errors
/// The file cannot be read.
pub fn start_of_torn_write(path: &Path) -> io::Result<Option<u64>> {
    let file = File::open(path)?;
    let length = file.metadata()?.len();
    let mut end = length;
    while end > 0 {
        // The blocks overlap, so that each line is whole in one of them.
        let from = end.saturating_sub(BLOCK_BYTES);
        let mut block = vec![0; (length.min(end + SUM.len() as u64) - from) as usize];
        file.read_exact_at(&mut block, from)?;
        if end == length && block.last_chunk::<{ SUM.len() }>().is_some_and(|line| looks_like_sum(line)) {
            return Ok(None);
        }
        let last_sum = last_sum(&block);
        if memmem::find(&block[last_sum.map_or(0, |(at, _)| at)..], SELECT).is_some() {
            return Ok(None);
        }
        if let Some((at, sum)) = last_sum {
            // The line may be a part of a value, and the load has to see any damage before it.
            let at = from + at as u64;
            let start = at + SUM.len() as u64;
            let is_torn = RunningSum::of((&file).take(at))?.value() == sum && is_cut_off(&file, start)?;
            return Ok(is_torn.then_some(start));
        }
        end = from;
    }
    Ok(None)
}

/// Whether the file has only commands from `start` on, and perhaps zeros behind them. Other bytes may be damage that
/// hides later sums.
fn is_cut_off(mut file: &File, start: u64) -> io::Result<bool> {
    file.seek(SeekFrom::Start(start))?;
    let mut scanner = Scanner::new(start, file.metadata()?.len());
    loop {
        match scanner.next() {
            Ok(Step::More) if scanner.read_from(&mut file)? == 0 => {
                return Ok(!matches!(scanner.ending(), Ending::Damaged(_)));
            }
            Ok(_) => {}
            Err(damage) => return scanner.rest_is_blank(damage.offset, &mut file),
        }
    }
}

/// Whether a line is a sum, or was one before a byte of it was damaged.
fn looks_like_sum(line: &[u8]) -> bool {
    let fits = |(shape, byte): &(&u8, &u8)| shape == byte || (**shape == b'_' && byte.is_ascii_hexdigit());
    // A file that is cut off within the line does not fit, since all its bytes are shifted. A zero at its end is a tear.
    SUM.iter().zip(line).filter(|pair| !fits(pair)).count() <= 1 && !line.ends_with(b"\0")
}

#[cfg(test)]
mod tests {
    use super::*;

    const SET: &str = "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n";
    const FIRST: &str = "*2\r\n$6\r\nSELECT\r\n$1\r\n0\r\n";

    fn summed(text: &str) -> String {
        let mut bytes = text.as_bytes().to_vec();
        RunningSum::of(text.as_bytes()).unwrap().write(&mut bytes);
        String::from_utf8(bytes).unwrap()
    }

    fn torn_at(text: &str) -> Option<usize> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, text).unwrap();
        start_of_torn_write(file.path()).unwrap().map(|at| at as usize)
    }

    #[test]
    fn a_write_is_torn_wherever_it_ends_before_its_sum_does() {
        let sound = summed(FIRST);
        let whole = summed(&format!("{sound}{SET}{SET}"));
        for end in sound.len() + 1..whole.len() {
            assert_eq!(torn_at(&whole[..end]), Some(sound.len()), "{end}");
            let zeroed = whole[..end].to_owned() + &"\0".repeat(whole.len() - end);
            assert_eq!(torn_at(&zeroed), Some(sound.len()), "zeros from {end}");
        }
        for zeros in BLOCK_BYTES as usize - 20..BLOCK_BYTES as usize + 5 {
            assert_eq!(torn_at(&(sound.clone() + &"\0".repeat(zeros))), Some(sound.len()), "{zeros}");
        }
        assert_eq!((torn_at(&whole), torn_at("")), (None, None));
    }

    #[test]
    fn what_another_program_has_appended_and_what_may_be_damage_stays() {
        let (sound, many) = (summed(FIRST), SET.repeat(5000));
        for text in [
            format!("{FIRST}{many}"),
            format!("{sound}{SET}what a bad sector returns"),
            format!("{sound}{FIRST}{many}"),
            format!("{sound}{SET}{FIRST}{many}"),
            format!("{sound}{FIRST}*2\r\n$3\r\nDEL\r\n$13\r\n#SUM:01234567\r\n{SET}"),
            format!("{}{SET}", sound.replace("$1", "$2")),
            sound.clone() + &summed(&format!("{sound}{SET}"))[sound.len()..].replace("#SUM", "#SUN"),
        ] {
            assert_eq!(torn_at(&text), None, "{text:.150}");
        }
    }
}
