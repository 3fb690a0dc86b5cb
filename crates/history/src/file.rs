//! The file of a member's records, one a line.
//!
//! Records are appended, so that they outlive a kill without a sync, and a line that was cut off harms no other. When
//! the file has grown to twice the records that are kept, it is replaced as a whole.

use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use redoubt_wire::replace::{recover, refuse_devices, replace};

use crate::records::{MOST, Records};
use crate::{Event, LastRun, Record};

/// The most bytes that are read of a history file, from its end.
const READ_BYTES: u64 = 4 << 20;

/// The file, as far as this process knows it.
#[derive(Debug)]
pub(crate) struct HistoryFile {
    path: PathBuf,
    lines: usize,
    /// The file may end in the middle of a line.
    is_cut_off: bool,
    /// The file, while it has lines that are not synced.
    unsynced: Option<File>,
}

/// The history that earlier runs have left in the file.
#[derive(Debug, Default)]
pub(crate) struct Earlier {
    pub records: Records,
    pub last_run: LastRun,
    /// The number of lines that are no records.
    pub damaged: usize,
    pub has_file: bool,
}

impl HistoryFile {
    /// Reads the file, which need not exist.
    pub fn load(path: &Path) -> io::Result<(HistoryFile, Earlier)> {
        let bytes = match read_end(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            other => Some(other?),
        };
        let mut earlier = Earlier { has_file: bytes.is_some(), ..Earlier::default() };
        let (bytes, mut lines) = (bytes.unwrap_or_default(), 0);
        for line in bytes.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
            lines += 1;
            let Some(record) = Record::parse(line) else {
                // The line may have been a start or a stop.
                (earlier.damaged, earlier.last_run) = (earlier.damaged + 1, LastRun::Unknown);
                continue;
            };
            match record.event {
                Event::Start { .. } => earlier.last_run = LastRun::Unclean,
                Event::Stop => earlier.last_run = LastRun::Clean,
                _ => {}
            }
            earlier.records.push(record);
        }
        let is_cut_off = bytes.last().is_some_and(|byte| *byte != b'\n');
        Ok((HistoryFile { path: path.to_owned(), lines, is_cut_off, unsynced: None }, earlier))
    }

    /// Adds `new` to the file. `all` are the records that the member keeps, including the new ones.
    pub fn save(&mut self, new: &[Record], all: &[Record]) -> io::Result<()> {
        let text = |records: &[Record]| records.iter().map(|record| record.line() + "\n").collect::<String>();
        if self.lines + new.len() > 2 * MOST {
            replace(&self.path, text(all).as_bytes())?;
            (self.lines, self.is_cut_off, self.unsynced) = (all.len(), false, None);
            return Ok(());
        }
        refuse_devices(&self.path)?;
        let mut file = OpenOptions::new().append(true).create(true).open(&self.path)?;
        // A file that was removed or emptied gets all records again.
        let is_empty = file.metadata()?.len() == 0;
        let (records, before) = if is_empty { (all, 0) } else { (new, self.lines) };
        let gap = if std::mem::replace(&mut self.is_cut_off, true) && !is_empty { "\n" } else { "" };
        file.write_all((gap.to_owned() + &text(records)).as_bytes())?;
        (self.lines, self.is_cut_off, self.unsynced) = (before + records.len(), false, Some(file));
        Ok(())
    }

    /// Makes the appended lines outlive a power cut.
    pub fn sync(&mut self) -> io::Result<()> {
        self.unsynced.take().map_or(Ok(()), |file| file.sync_data())
    }
}

fn read_end(path: &Path) -> io::Result<Vec<u8>> {
    // Opening a pipe would wait for ever.
    refuse_devices(path)?;
    recover(path)?;
    let (mut file, mut bytes) = (File::open(path)?, Vec::new());
    let start = file.metadata()?.len().saturating_sub(READ_BYTES);
    file.seek(SeekFrom::Start(start))?;
    file.take(READ_BYTES).read_to_end(&mut bytes)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damage_costs_only_its_own_lines_and_leaves_the_last_run_unknown() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("history");
        let [first, second] = [1, 2].map(|time_ms| Record::new(time_ms, Event::Stop));
        let text = [b"\xff\0\0\n", first.line().as_bytes(), b"\n{\"time_ms\":2,\"event\":\"sta"].concat();
        std::fs::write(&path, text).unwrap();
        let (mut file, earlier) = HistoryFile::load(&path).unwrap();
        assert_eq!((earlier.damaged, earlier.last_run), (2, LastRun::Unknown));
        let all = [first, second];
        file.save(&all[1..], &all).unwrap();
        let (_, earlier) = HistoryFile::load(&path).unwrap();
        assert_eq!((earlier.records.as_slice(), earlier.last_run), (&all[..], LastRun::Clean));
    }

    #[test]
    fn the_file_stays_bounded_and_comes_back_whole_if_it_is_removed() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("history");
        let (mut file, Earlier { mut records, .. }) = HistoryFile::load(&path).unwrap();
        for time_ms in 0..=3 * MOST as u64 {
            if time_ms == 3 * MOST as u64 {
                assert!(std::fs::read_to_string(&path).unwrap().lines().count() <= 2 * MOST);
                std::fs::remove_file(&path).unwrap();
            }
            let record = Record::new(time_ms, Event::Stall { duration_ms: 600 });
            records.push(record.clone());
            file.save(&[record], records.as_slice()).unwrap();
        }
        assert_eq!(HistoryFile::load(&path).unwrap().1.records.as_slice(), records.as_slice());
    }
}
