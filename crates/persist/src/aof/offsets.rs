//! Finds the commands of an append-only file by their replication offsets.

use std::fs::File;
use std::io;
use std::path::PathBuf;

use redoubt_replication::lineage::Lineage;
use redoubt_replication::refill::Refill;
use redoubt_wire::resp::number::parse_integer;

use super::Annotation;
use super::scan::{Ending, Scanner, Step};

/// The place at which an append-only file reaches a replication offset.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cut {
    /// The index of the increment.
    pub increment: usize,
    /// The number of that increment's bytes before the place.
    pub bytes: u64,
    /// The database that the commands have selected there.
    pub db: u32,
}

/// An increment in which no place could be looked for.
#[derive(Debug)]
pub struct Unreadable {
    /// The index of the increment.
    pub increment: usize,
    /// The system's error. Damage has the kind [`io::ErrorKind::InvalidData`].
    pub error: io::Error,
}

/// Finds the first command beyond `offset` in `lineage`, if the `increments` hold the data of that offset up to there. They
/// do not if their base holds later data. `progress` is told the number of bytes read so far. Blocks.
///
/// # Errors
/// An increment cannot be read, or is damaged.
pub fn find_cut(
    increments: &[PathBuf],
    lineage: &Lineage,
    offset: u64,
    mut progress: impl FnMut(u64),
) -> Result<Option<Cut>, Unreadable> {
    // The offset after the last change, or a later one.
    let mut changed_at: Option<u64> = None;
    let (mut cut, mut read) = (Cut::default(), 0);
    for (increment, path) in increments.iter().enumerate() {
        let failed = |error| Unreadable { increment, error };
        let damaged = |fault: String| failed(io::Error::new(io::ErrorKind::InvalidData, fault));
        let mut file = File::open(path).map_err(failed)?;
        let mut scanner = Scanner::new(0, file.metadata().map_err(failed)?.len());
        // The offset of the next command. Each increment notes its own, unless it has lost its beginning.
        let mut next: Option<u64> = None;
        loop {
            cut = Cut { increment, bytes: scanner.whole(), ..cut };
            match scanner.next() {
                Ok(Step::Command) if next.is_some_and(|next| next >= offset) => {
                    check_up_to(cut.bytes, &mut scanner, &mut file).map_err(failed)?;
                    return Ok(changed_at.is_some_and(|changed_at| changed_at <= offset).then_some(cut));
                }
                Ok(Step::Command) => {
                    next = next.map(|next| next + scanner.record().len() as u64);
                    match selected_db(&scanner) {
                        Some(db) => cut.db = db,
                        None => changed_at = next,
                    }
                }
                Ok(Step::Annotation(Annotation::HistoryPoint(place))) => {
                    next = place.filter(|(replid, _)| lineage.knows(*replid)).map(|(_, offset)| offset);
                    changed_at = changed_at.into_iter().chain(next).min();
                }
                Ok(Step::Annotation(_)) => {}
                Ok(Step::More) => match scanner.read_from(&mut file).map_err(failed)? {
                    0 if scanner.ending() == Ending::Whole => break,
                    0 => return Err(damaged(format!("it is cut off after offset {}", scanner.whole()))),
                    bytes => {
                        read += bytes as u64;
                        progress(read);
                    }
                },
                Err(damage) => return Err(damaged(damage.to_string())),
            }
        }
    }
    Ok(None)
}

/// Reads on to the checksum that covers the first `bytes` of an increment, if it has one. A cut within a write removes it.
fn check_up_to(bytes: u64, scanner: &mut Scanner, file: &mut File) -> io::Result<()> {
    while scanner.proven() < bytes {
        let step = scanner
            .next()
            .map_err(|damage| io::Error::new(io::ErrorKind::InvalidData, damage.to_string()))?;
        if matches!(step, Step::More) && scanner.read_from(file)? == 0 {
            break;
        }
    }
    Ok(())
}

/// Collects the last changes of the stream while an append-only file is loaded.
#[derive(Debug, Default)]
pub struct Refiller {
    /// The replication offset of the next command.
    next: Option<u64>,
    /// `None` after a change that is not in the stream, or that is too far from the end to be wanted.
    refill: Option<Refill>,
}

impl Refiller {
    /// Begins behind a base whose data have not changed since the offset `changed_at`.
    pub fn after_base(changed_at: u64) -> Refiller {
        Refiller { next: None, refill: Some(Refill::at(changed_at)) }
    }

    /// Begins the next increment, which notes its own offsets.
    pub fn begin_increment(&mut self) {
        self.next = None;
    }

    /// Takes in an annotation.
    pub fn annotate(&mut self, annotation: Annotation) {
        if let Annotation::HistoryPoint(place) = annotation {
            self.next = place.map(|(_, offset)| offset);
        }
    }

    /// Takes in the command that `scanner` has just returned, and keeps it if it `is_wanted`.
    pub fn add(&mut self, scanner: &Scanner, is_wanted: bool) {
        let command = scanner.record();
        match self.next {
            Some(offset) if is_wanted => {
                self.refill.get_or_insert_with(|| Refill::at(offset)).push(offset, command);
            }
            // The writer adds a SELECT of its own where the file does not know the stream's database.
            None if selected_db(scanner).is_some() => {}
            _ => self.refill = None,
        }
        self.next = self.next.map(|offset| offset + command.len() as u64);
    }

    /// The changes that lead up to the end of the file, which has those from `changed_at` to `offset`.
    pub fn finish(self, changed_at: u64, offset: u64) -> Option<Refill> {
        self.refill.unwrap_or_else(|| Refill::at(changed_at)).ending_at(offset)
    }
}

fn selected_db(scanner: &Scanner) -> Option<u32> {
    match scanner.args()[..] {
        [name, db] if name.eq_ignore_ascii_case(b"SELECT") => parse_integer(db)?.try_into().ok(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use redoubt_wire::resp::value::encode_command;

    use super::*;
    use crate::aof::sum::RunningSum;

    /// Writes increments whose lines are commands, or `@` and an offset of `lineage`, `?` or an offset of a `stranger`.
    /// Returns what the cut at `offset` leaves of their lines, and its database.
    fn cut_at(offset: u64, increments: &[&[&str]]) -> Option<(usize, usize, u32)> {
        let mut rng = rand::rngs::StdRng::seed_from_u64(1);
        let (lineage, stranger) = (Lineage::new(&mut rng), Lineage::new(&mut rng));
        let folder = tempfile::tempdir().unwrap();
        let (mut paths, mut ends) = (Vec::new(), Vec::new());
        for lines in increments {
            let (mut bytes, mut line_ends) = (Vec::new(), vec![0]);
            for line in *lines {
                let place = |of: &Lineage, text: &str| text.parse().ok().map(|offset| (of.replid(), offset));
                match (line.strip_prefix('@'), line.strip_prefix("stranger ")) {
                    (Some(text), _) => Annotation::HistoryPoint(place(&lineage, text)).write(&mut bytes),
                    (_, Some(text)) => Annotation::HistoryPoint(place(&stranger, text)).write(&mut bytes),
                    _ => encode_command(&mut bytes, &Vec::from_iter(line.split(' ').map(str::as_bytes))),
                }
                line_ends.push(bytes.len() as u64);
            }
            paths.push(folder.path().join(paths.len().to_string()));
            std::fs::write(paths.last().unwrap(), bytes).unwrap();
            ends.push(line_ends);
        }
        let cut = find_cut(&paths, &lineage, offset, |_| {}).unwrap()?;
        Some((cut.increment, ends[cut.increment].binary_search(&cut.bytes).unwrap(), cut.db))
    }

    #[test]
    fn the_cut_lies_before_the_first_unit_beyond_the_offset() {
        // A SET has 27 bytes, a SELECT 23, MULTI 15 and EXEC 14.
        let first =
            ["@?", "SELECT 3", "@100", "SET k v", "@200", "MULTI", "SELECT 3", "SET k v", "EXEC", "SET k v"];
        let files: [&[&str]; 2] = [&first, &["@?", "SELECT 3", "@400", "SELECT 5", "SET k v"]];
        let cuts = [100, 127, 150, 279, 306].map(|offset| cut_at(offset, &files).unwrap());
        assert_eq!(cuts, [(0, 3, 3), (0, 5, 3), (0, 5, 3), (0, 9, 3), (1, 3, 3)]);
    }

    #[test]
    fn there_is_no_cut_before_the_base_or_within_changes_of_unknown_offset() {
        assert_eq!(cut_at(99, &[&["@100", "SET k v"]]), None);
        assert_eq!(cut_at(150, &[&["@100", "@?", "SET k v", "@200", "SET k v"]]), None);
        assert_eq!(cut_at(100, &[&["SET k v"]]), None);
    }

    #[test]
    fn there_is_no_cut_in_an_increment_that_was_emptied_under_its_writer() {
        let first = ["@100", "SET k v"];
        assert_eq!(cut_at(200, &[&first, &[]]), None);
        assert_eq!(cut_at(154, &[&first, &["SET k v", "SET k v"]]), None);
    }

    #[test]
    fn a_wrong_byte_before_a_cut_within_a_write_is_found() {
        let lineage = Lineage::new(&mut rand::rngs::StdRng::seed_from_u64(1));
        let mut bytes = Vec::new();
        Annotation::HistoryPoint(Some((lineage.replid(), 100))).write(&mut bytes);
        encode_command(&mut bytes, &[b"SET", &b"k"[..], b"v"]);
        let first_end = bytes.len();
        encode_command(&mut bytes, &[b"SET", &b"k"[..], b"w"]);
        RunningSum::of(&bytes[..]).unwrap().write(&mut bytes);
        let cut_in = |bytes: &[u8]| {
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(&file, bytes).unwrap();
            find_cut(&[file.path().into()], &lineage, 127, |_| {})
        };
        assert_eq!(cut_in(&bytes).unwrap().unwrap().bytes, first_end as u64);
        bytes[first_end - "v\r\n".len()] ^= 1;
        assert_eq!(cut_in(&bytes).unwrap_err().error.kind(), io::ErrorKind::InvalidData);
    }

    #[test]
    fn the_offsets_of_an_earlier_history_do_not_count() {
        let lines = ["stranger 900", "SET k v", "@100", "SET k v", "SET k v"];
        assert_eq!(cut_at(127, &[&lines]), Some((0, 4, 0)));
    }
}
