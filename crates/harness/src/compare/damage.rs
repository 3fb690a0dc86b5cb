//! Disks that lie: a file no longer has the bytes that its server wrote.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use rand::seq::SliceRandom;
use rand::{Rng, RngExt};
use serde::{Deserialize, Serialize};

use super::disks::{files_under, is_of_lab};
use crate::error::{LabError, Result};
use crate::server::Server;

const BLOCK_BYTES: u64 = 4096;
const SECTOR_BYTES: u64 = 512;
/// Parts of the names of files that a server is about to rename, or has left to the operator.
const NOT_READ_AGAIN: [&str; 5] = ["temp-", ".tmp", ".damaged-", ".unloaded-", ".aside"];

/// A way to damage a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Harm {
    FlipBit,
    ZeroBlock,
    /// A sector reads as erased flash, or as text that belongs elsewhere.
    ForeignSector,
    Shorten,
    Empty,
    Remove,
}

/// The damage that was done.
#[derive(Debug)]
pub struct Damaged {
    /// The name of the file's server.
    pub server: String,
    pub file: PathBuf,
    /// The damage in words, with its place.
    pub text: String,
}

impl Harm {
    pub const ALL: [Harm; 6] =
        [Harm::FlipBit, Harm::ZeroBlock, Harm::ForeignSector, Harm::Shorten, Harm::Empty, Harm::Remove];

    /// Damages one of the files that these servers keep, chosen among those whose names end with `ending`. The servers
    /// may be running. Returns `None` if they have no such file with any bytes.
    pub fn strike<'a>(
        self,
        servers: impl Iterator<Item = &'a Server>,
        ending: &str,
        random: &mut impl Rng,
    ) -> Result<Option<Damaged>> {
        self.strike_in(servers.map(|server| (server.name(), server.dir())), ending, random)
    }

    /// Like [`strike`](Harm::strike), for servers that are known only by their names and folders.
    pub fn strike_in<'a>(
        self,
        folders: impl IntoIterator<Item = (&'a str, &'a Path)>,
        ending: &str,
        random: &mut impl Rng,
    ) -> Result<Option<Damaged>> {
        let mut files = Vec::new();
        for (server, folder) in folders {
            let is_chosen = |file: &PathBuf| {
                let name = file.strip_prefix(folder).unwrap_or(file).to_string_lossy();
                let is_read = !is_of_lab(file) && !NOT_READ_AGAIN.iter().any(|part| name.contains(part));
                is_read && name.ends_with(ending)
            };
            files.extend(files_under(folder)?.into_iter().filter(is_chosen).map(|file| (server, file)));
        }
        files.sort();
        files.shuffle(random);
        for (server, file) in files {
            match self.apply(&file, random) {
                Ok(Some(text)) => return Ok(Some(Damaged { server: server.into(), file, text })),
                Err(error) if error.kind() != ErrorKind::NotFound => {
                    return Err(LabError::file("damage", &file)(error));
                }
                // The file is empty, or its server has just removed it.
                _ => {}
            }
        }
        Ok(None)
    }

    /// Changes the file in place, as a disk would, so that a server which has it open goes on with the same file.
    fn apply(self, path: &Path, random: &mut impl Rng) -> io::Result<Option<String>> {
        let file = File::options().read(true).write(true).open(path)?;
        let length @ 1.. = file.metadata()?.len() else { return Ok(None) };
        let at = random.random_range(0..length);
        let what = match self {
            Harm::FlipBit => {
                let (mut byte, bit) = ([0], random.random_range(0..8));
                file.read_exact_at(&mut byte, at)?;
                file.write_all_at(&[byte[0] ^ (1 << bit)], at)?;
                format!("has bit {bit} of byte {at} flipped")
            }
            Harm::ZeroBlock => {
                let from = at - at % BLOCK_BYTES;
                let to = length.min(from + BLOCK_BYTES);
                zero(&file, from, to)?;
                format!("has zeros from byte {from} to {to}")
            }
            Harm::ForeignSector => {
                let from = at - at % SECTOR_BYTES;
                let to = length.min(from + SECTOR_BYTES);
                let pattern: &[u8] = if random.random() { b"\xff" } else { b"some other text\n" };
                let bytes = Vec::from_iter(pattern.iter().copied().cycle().take((to - from) as usize));
                file.write_all_at(&bytes, from)?;
                format!("has '{}' from byte {from} to {to}", pattern.escape_ascii())
            }
            Harm::Shorten => file.set_len(at).map(|()| format!("is cut off at byte {at}"))?,
            Harm::Empty => file.set_len(0).map(|()| "is emptied".to_string())?,
            Harm::Remove => fs::remove_file(path).map(|()| "is removed".to_string())?,
        };
        Ok(Some(format!("{} ({length} bytes) {what}", path.file_name().unwrap_or_default().display())))
    }
}

/// Overwrites the bytes `from..to` of a file with zeros.
pub(super) fn zero(file: &File, from: u64, to: u64) -> io::Result<()> {
    file.write_all_at(&vec![0; to.saturating_sub(from) as usize], from)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compare::schedule::generator;

    #[test]
    fn each_harm_does_what_its_name_says_and_spares_an_empty_file() {
        const LENGTH: usize = 3 * BLOCK_BYTES as usize;
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("file");
        for (harm, seed) in Harm::ALL.into_iter().zip(1..) {
            fs::write(&path, [if harm == Harm::ForeignSector { 0 } else { 0xff }; LENGTH]).unwrap();
            assert!(harm.apply(&path, &mut generator(seed)).unwrap().is_some());
            let bytes = fs::read(&path).ok();
            let found =
                bytes.map(|bytes| (bytes.len(), bytes.iter().map(|byte| byte.count_zeros()).sum::<u32>()));
            match harm {
                Harm::FlipBit => assert_eq!(found, Some((LENGTH, 1))),
                Harm::ZeroBlock => assert_eq!(found, Some((LENGTH, 8 * BLOCK_BYTES as u32))),
                Harm::ForeignSector => {
                    let foreign = fs::read(&path).unwrap().into_iter().filter(|byte| *byte != 0).count();
                    assert_eq!(foreign as u64, SECTOR_BYTES);
                }
                Harm::Shorten => assert!(matches!(found, Some((1..LENGTH, 0))), "{found:?}"),
                Harm::Empty => assert_eq!(found, Some((0, 0))),
                Harm::Remove => assert_eq!(found, None),
            }
            fs::write(&path, "").unwrap();
            assert!(harm.apply(&path, &mut generator(seed)).unwrap().is_none());
        }
    }
}
