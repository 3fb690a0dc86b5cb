//! `dump.rdb.seal`: which snapshot a node left behind at its shutdown.
//!
//! An operator who stops a node and puts a backup in place of its snapshot means a restore, even without saying so. The
//! seal lets the next start see that. It exists only from a shutdown to the end of the next start, so a crash never
//! leaves one that is out of date. Another program may have run in the folder meanwhile, but its snapshots are younger
//! than the seal. A node with an automatic set also names the base of its append-only file, in a note that 0.5 skips.
//!
//! ```text
//! time 1766077200
//! snapshot 1204 9127734561209871
//! #= base 88 5512093377410266
//! ```

use std::fs::File;
use std::io::Read;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use redoubt_engine::config::Config;
use redoubt_persist::rdb::{Item, RdbReader, ReadOptions, Step, Unpacked, ValueLimits};
use redoubt_wire::replace::replace;
use redoubt_wire::{checksum, input, warning};

use crate::clock;
use crate::persistence::load::Trailer;
use crate::persistence::save::rdb_file;
use crate::persistence::snapshot_point::is_cut;
use crate::shared::Core;

/// The number of bytes at a snapshot's beginning within which its aux fields lie.
const NOTES_BYTES: u64 = 4096;

/// The contents of the seal file.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Seal {
    /// The Unix time of the shutdown, in seconds.
    pub time: i64,
    /// The [`fingerprint`] of the snapshot, if there was one.
    pub snapshot: Option<(u64, u64)>,
    /// The same of the append-only file's base.
    pub base: Option<(u64, u64)>,
}

const BASE_NOTE: &str = "#= base ";

pub(super) fn path(config: &Config) -> PathBuf {
    config.dir.join(format!("{}.seal", config.dbfilename))
}

/// The length and the checksum of the node's snapshot, if it can be read.
pub fn fingerprint(config: &Config) -> Option<(u64, u64)> {
    fingerprint_of(&rdb_file(config))
}

fn fingerprint_of(path: &Path) -> Option<(u64, u64)> {
    let file = File::open(path).ok()?;
    let (length, mut checksum) = (file.metadata().ok()?.len(), [0; 8]);
    file.read_exact_at(&mut checksum, length.checked_sub(8)?).ok()?;
    Some((length, u64::from_le_bytes(checksum)))
}

fn read(config: &Config) -> Option<Seal> {
    Seal::parse(&input::read_text(&path(config)).ok()?)
}

/// Whether the snapshot is the one that the node left at its shutdown.
pub(super) fn is_intact(config: &Config) -> bool {
    read(config).is_some_and(|seal| seal.snapshot == fingerprint(config))
}

/// Whether a sound snapshot was put there after the node's shutdown. A seal that is missing or damaged proves nothing.
pub(super) fn is_broken(config: &Config) -> bool {
    read(config).is_some_and(|seal| is_swapped(&rdb_file(config), seal.snapshot, seal.time))
}

/// Whether an append-only file with another sound base was put there after the node's shutdown.
pub(super) fn has_other_base(config: &Config) -> bool {
    let found = read(config).filter(|seal| seal.base.is_some()).zip(base_file(config));
    found.is_some_and(|(seal, path)| is_swapped(&path, seal.base, seal.time))
}

fn base_file(config: &Config) -> Option<PathBuf> {
    let folder = config.aof_folder().ok()?;
    Some(folder.path_of(folder.manifest().base()?))
}

/// Whether the snapshot at `path` is sound, is not the `own` one, and was made before the shutdown at `sealed_at`.
fn is_swapped(path: &Path, own: Option<(u64, u64)>, sealed_at: i64) -> bool {
    let Some((length, _)) = fingerprint_of(path).filter(|found| Some(*found) != own) else { return false };
    // The node's own snapshot looks like another one too, once its end is damaged.
    let is_sound = || match Trailer::of_file(path) {
        Ok(Trailer::Right) => true,
        Ok(Trailer::Absent) => own.is_none_or(|(own, _)| own != length),
        Ok(Trailer::Wrong) | Err(_) => false,
    };
    creation_time(path).is_some_and(|time| time <= sealed_at) && is_sound()
}

/// The creation time that the snapshot at `path` records, as a Unix time in seconds.
pub fn creation_time(path: &Path) -> Option<i64> {
    let mut notes = Vec::new();
    File::open(path).and_then(Unpacked::new).ok()?.take(NOTES_BYTES).read_to_end(&mut notes).ok()?;
    let mut reader = RdbReader::new(&ReadOptions::with_limits(ValueLimits::with_seed(0)));
    reader.feed(notes);
    while let Ok(Step::Item(Item::Aux { name, value })) = reader.next() {
        if name == b"ctime" {
            return std::str::from_utf8(&value).ok()?.parse().ok();
        }
    }
    None
}

impl Seal {
    pub(super) fn parse(text: &str) -> Option<Seal> {
        checksum::check(text.as_bytes()).ok()?;
        let words: Vec<&str> =
            text.lines().filter(|line| !line.starts_with('#')).flat_map(str::split_whitespace).collect();
        let ["time", time, "snapshot", rest @ ..] = &words[..] else { return None };
        let snapshot = match rest {
            ["none"] => None,
            [length, checksum] => Some((length.parse().ok()?, checksum.parse().ok()?)),
            _ => return None,
        };
        let base = text.lines().find_map(|line| line.strip_prefix(BASE_NOTE)?.split_once(' '));
        let base = base.and_then(|(length, checksum)| length.parse().ok().zip(checksum.parse().ok()));
        // Require the final line break: a seal that was cut off in its last number would name another snapshot.
        text.ends_with('\n').then_some(Seal { time: time.parse().ok()?, snapshot, base })
    }

    pub(super) fn text(&self) -> String {
        let snapshot =
            self.snapshot.map_or("none".into(), |(length, checksum)| format!("{length} {checksum}"));
        let purpose = "# The snapshot that this node left at its shutdown. Another one in its place counts as a restore.";
        let base = self.base.map(|(length, checksum)| format!("{BASE_NOTE}{length} {checksum}\n"));
        format!("{purpose}\ntime {}\nsnapshot {snapshot}\n{}", self.time, base.unwrap_or_default())
    }
}

/// Writes the seal at exit, after the last snapshot. Only a node that others could overrule needs a seal.
pub(crate) fn seal_snapshot(core: &Core) {
    let (config, replication) = (&core.engine.settings.config, &core.engine.replication);
    let has_peers = replication.link().is_some()
        || replication.feed.backlog().is_some()
        || replication.feed.insync.is_on();
    // An interrupted start leaves the seal of the previous shutdown. A save that was called off too late may still
    // replace the snapshot, which would then be mistaken for a restore.
    if replication.is_starting() || !has_peers || is_cut(core) {
        return;
    }
    let base = base_file(config).filter(|_| config.appendonly && replication.feed.insync.is_automatic());
    let base = base.and_then(|path| fingerprint_of(&path));
    let seal = Seal { time: clock::unix_ms() / 1000, snapshot: fingerprint(config), base };
    let may_be_unread = seal.snapshot.is_none() && !matches!(rdb_file(config).try_exists(), Ok(false));
    if may_be_unread || (seal.snapshot.is_none() && !config.appendonly) {
        return;
    }
    if let Err(error) = replace(&path(config), checksum::add(&seal.text()).as_bytes()) {
        warning!(
            "Can't write {}: {error}. If you restore a backup here, declare that with --restore.",
            path(config).display()
        );
    }
}
