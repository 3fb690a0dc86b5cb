//! Copies of the ends that a node cuts off its append-only file.
//!
//! Either no client was told of the writes in such an end, or a power cut has torn it before it was synced. So it needs
//! no person, and nothing reports it. The copy is for the rare case in which that reasoning fails, such as a disk that
//! has lost a synced block. It is named `appendonly.aof.cut-UNIXMILLISECONDS`, with `.spare` after that if no client was
//! told. A node keeps the newest [`KEPT_ENDS`] spare ones, or fewer if the disk lacks room (`damage.rs`). It deletes no others.

use std::fs::{self, File};
use std::io::{self, Seek, SeekFrom};
use std::path::PathBuf;

use redoubt_engine::config::Config;
use redoubt_wire::notice;

use crate::clock;
use crate::persistence::sync_beside;

/// The number of spare ends that a node keeps.
const KEPT_ENDS: usize = 10;

/// The kind of an end. It is part of the file's name, so that later runs know it too.
#[derive(Clone, Copy, Debug)]
pub enum End {
    /// A start has cut it off. It may be the only copy of its writes.
    Torn,
    /// The node has gone back, and its master has vouched that no client was told of these writes.
    Spare,
}

impl End {
    fn suffix(self) -> &'static str {
        match self {
            End::Torn => "",
            End::Spare => ".spare",
        }
    }
}

/// Copies `increments` into the node's folder, from the offset `from` in the first of them on, and syncs the copy. Returns
/// its path. Blocks.
///
/// # Errors
/// The system's error. No part of the copy is left then.
pub fn keep_end(config: &Config, kind: End, increments: &[PathBuf], mut from: u64) -> io::Result<PathBuf> {
    let earlier = kept_ends(config, kind)?;
    // The names keep their order even if the clock has gone back.
    let time = earlier.last().map_or(0, |(time, _)| time + 1).max(clock::unix_ms().unsigned_abs());
    let kept = config.dir.join(format!("{}{time}{}", prefix(config), kind.suffix()));
    let mut copy = File::create_new(&kept)?;
    let copied = increments.iter().try_fold(0, |bytes, path| {
        let mut source = File::open(path)?;
        source.seek(SeekFrom::Start(std::mem::take(&mut from)))?;
        io::copy(&mut source, &mut copy).map(|more| bytes + more)
    });
    let bytes = copied
        .and_then(|bytes| copy.sync_all().and_then(|()| sync_beside(&kept)).map(|()| bytes))
        .inspect_err(|_| drop(fs::remove_file(&kept)))?;
    notice!("The last {bytes} bytes of the append-only file are kept as {}", kept.display());
    if let End::Spare = kind {
        for (_, oldest) in earlier.iter().rev().skip(KEPT_ENDS - 1) {
            // A copy that cannot be removed only takes room.
            let _ = fs::remove_file(oldest);
        }
    }
    Ok(kept)
}

/// The times and paths of the kept ends of one kind, the oldest first.
pub fn kept_ends(config: &Config, kind: End) -> io::Result<Vec<(u64, PathBuf)>> {
    let prefix = prefix(config);
    let time_of = |entry: &fs::DirEntry| {
        entry.file_name().to_str()?.strip_prefix(&prefix)?.strip_suffix(kind.suffix())?.parse().ok()
    };
    let entries = fs::read_dir(&config.dir)?.flatten();
    let mut ends: Vec<_> = entries.filter_map(|entry| Some((time_of(&entry)?, entry.path()))).collect();
    ends.sort();
    Ok(ends)
}

fn prefix(config: &Config) -> String {
    format!("{}.cut-", config.appendfilename)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_torn_ends_are_kept_and_the_newest_spare_ones() {
        let folder = tempfile::tempdir().unwrap();
        let config = Config { dir: folder.path().to_path_buf(), ..Config::default() };
        let increment = folder.path().join("increment");
        for round in 0..KEPT_ENDS + 2 {
            keep_end(&config, End::Torn, &[], 0).unwrap();
            fs::write(&increment, format!("sound{round}")).unwrap();
            keep_end(&config, End::Spare, std::slice::from_ref(&increment), 5).unwrap();
        }
        assert_eq!(kept_ends(&config, End::Torn).unwrap().len(), KEPT_ENDS + 2);
        let ends = kept_ends(&config, End::Spare).unwrap();
        let texts = Vec::from_iter(ends.iter().map(|(_, path)| fs::read_to_string(path).unwrap()));
        assert_eq!(texts, Vec::from_iter((2..KEPT_ENDS + 2).map(|round| round.to_string())));
    }
}
