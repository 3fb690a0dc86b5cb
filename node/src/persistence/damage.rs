//! The one path for damage that a node meets, and the one limit for the copies that it keeps for a person.
//!
//! A start, a reread and a going back all report damage here, and the damaged file is kept as `NAME.damaged-TIME`. Such a
//! copy becomes *spare* once the node's memory has all that a client was told of. The end that a node cuts off its
//! append-only file when it goes back (`aside/ends.rs`) is spare at once. One that it cuts off at a start never is.
//!
//! Spare copies give way when a file has more than two damaged copies, or when the disk lacks the room for the node's own
//! files. This limit takes nothing else: not data that were set aside, nor files that the node has not loaded, nor the
//! damaged copies of an earlier run, since no node knows any more whether those were spare.

use std::fmt::Display;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use redoubt_engine::config::Config;
use redoubt_engine::load::Loading;
use redoubt_history::{Event, Journal};
use redoubt_insync::Terms;
use redoubt_wire::{damaged, warning};

use super::aof::is_filed;
use super::aside::{End, kept_ends};
use super::save::rdb_file;
use crate::shared::{Core, Shared};

/// The free space that spare copies have to leave, as a multiple of the node's data files. An append-only file may double
/// before it is rewritten, and the rewrite needs room beside it.
const RESERVE: u64 = 2;

/// The damaged files of this run.
#[derive(Debug, Default)]
pub struct Kept {
    /// The snapshot or folder that the start has found damaged, for as long as it has its own name.
    pub(super) unrenamed: Arc<Mutex<Option<DamagedCopy>>>,
    /// The copies that are or may become spare, the oldest first.
    copies: Mutex<Vec<DamagedCopy>>,
}

/// A damaged file that is kept.
#[derive(Debug)]
pub(super) struct DamagedCopy {
    pub path: PathBuf,
    pub source: Source,
}

/// Where a node gets the contents of a damaged file from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// The node's own memory has them, so the copy is spare.
    Memory,
    /// A master has them, unless writes were lost since these terms, which are those of the files' last writes. `None` if
    /// they are not known.
    Master(Option<Terms>),
}

impl Kept {
    /// Puts the copy at `path` under the limit.
    pub(crate) fn add(&self, path: PathBuf, source: Source) {
        self.copies.lock().push(DamagedCopy { path, source });
    }
}

/// Reports the damaged file at `path`, which is about to be replaced, and keeps the `whole` that it belongs to. Returns
/// whether that is kept. Blocks.
pub(crate) fn report(
    shared: &Shared,
    whole: &Path,
    path: &Path,
    fault: impl Display,
    source: Source,
) -> bool {
    let dir = shared.lock().engine.settings.config.dir.clone();
    let kept = damaged::keep(whole, &dir);
    let action = match (&kept, source) {
        (Err(_), _) => "cannot keep a copy of it",
        (Ok(_), Source::Memory) => "writes it again from memory",
        (Ok(_), Source::Master(_)) => "copies its master",
    };
    count(shared, &dir);
    let event = Event::report_damage(path, fault, action);
    shared.lock().engine.figures.history.add(event);
    let is_kept = kept.is_ok();
    match kept {
        Ok(path) => shared.damaged.add(path, source),
        Err(error) => {
            warning!("Can't keep the damaged {}: {error}. Make room in {}.", whole.display(), dir.display())
        }
    }
    trim(shared);
    is_kept
}

/// Renames a small file that the start has found damaged, and reports that. The node then does what it would do without
/// the file, which is `action`.
///
/// # Errors
/// The file cannot be renamed.
pub fn set_small_file_aside(path: &Path, fault: &str, action: &str, history: &Journal) -> Result<(), String> {
    history.add(Event::report_damage(path, fault, action));
    damaged::rename(path)
}

/// Makes INFO count the damaged files in `folder`, until somebody has removed them all. Blocks.
pub(crate) fn count(shared: &Shared, folder: &Path) {
    let tally = shared.lock().engine.figures.facts.persistence.aside.lock().damaged.clone();
    let (unrenamed, folder) = (shared.damaged.unrenamed.clone(), folder.to_path_buf());
    tally.watch(move || {
        // Hold the lock while the folder is read, so that files are counted once while they are renamed.
        let unrenamed = unrenamed.lock();
        usize::from(unrenamed.is_some()) + damaged::count(&folder)
    });
}

/// Notes the copies that have become spare, since the node has their contents from a master by now.
pub(crate) fn note_spares(shared: &Arc<Shared>, core: &Core) {
    let (insync, mut has_new_spare) = (&core.engine.replication.feed.insync, false);
    for copy in shared.damaged.copies.lock().iter_mut() {
        let Source::Master(Some(terms)) = copy.source else { continue };
        if !insync.is_on() || insync.terms().shard != terms.shard {
            // The node has left its set, and the epochs of another one say nothing about these files.
            copy.source = Source::Master(None);
        } else if has_all_since(core, terms.epoch) {
            (copy.source, has_new_spare) = (Source::Memory, true);
        }
    }
    if has_new_spare {
        let shared = shared.clone();
        tokio::task::spawn_blocking(move || trim(&shared));
    }
}

/// Deletes the spare copies that are beyond the limit. Blocks.
pub(crate) fn trim(shared: &Shared) {
    let config = shared.visit().engine.settings.config.clone();
    let mut spares = Vec::new();
    for copy in shared.damaged.copies.lock().iter().rev().filter(|copy| copy.source == Source::Memory) {
        spares.push(copy.path.clone());
    }
    // The first and the latest copy go last: a person may have edited one of them to bring deleted data back.
    if !spares.is_empty() {
        spares.rotate_left(1);
    }
    let lacks_room = || free_bytes(&config.dir) < RESERVE.saturating_mul(bytes_of_data_files(&config));
    for (_, end) in kept_ends(&config, End::Spare).unwrap_or_default() {
        if lacks_room() {
            damaged::discard(&end);
        }
    }
    for path in spares {
        if damaged::is_surplus(&path) || lacks_room() {
            shared.damaged.copies.lock().retain(|copy| copy.path != path);
            damaged::discard(&path);
        }
    }
}

/// Whether the node's memory and files have every write that a client was told of in `epoch` or later.
fn has_all_since(core: &Core, epoch: u64) -> bool {
    let (engine, insync) = (&core.engine, &core.engine.replication.feed.insync);
    let has_new_files = engine.dataset.loading == Loading::No
        && !core.engine.dataset.is_partial
        && (is_filed(core) || !engine.settings.config.appendonly);
    has_new_files && insync.vouches_for().is_some_and(|lossless| lossless.covers(epoch))
}

/// The bytes that the node may still write in `dir`.
pub(super) fn free_bytes(dir: &Path) -> u64 {
    // Some file systems tell no size. A write that fails is then the only limit.
    let disk = nix::sys::statvfs::statvfs(dir).ok().filter(|disk| disk.blocks() > 0);
    disk.map_or(u64::MAX, |disk| disk.blocks_available().saturating_mul(disk.fragment_size()))
}

/// The size of the append-only file or of the snapshot, whichever is larger.
fn bytes_of_data_files(config: &Config) -> u64 {
    let parts = fs::read_dir(config.dir.join(&config.appenddirname)).into_iter().flatten();
    let append_only: u64 = parts.flat_map(|part| part?.metadata()).map(|part| part.len()).sum();
    append_only.max(rdb_file(config).metadata().map_or(0, |snapshot| snapshot.len()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::persistence::aside::keep_end;
    use crate::testing::Stage;

    #[tokio::test]
    async fn only_spare_copies_make_room_for_the_nodes_own_files() {
        let dir = tempfile::tempdir().unwrap();
        let config = Config { dir: dir.path().into(), ..Config::default() };
        let stage = Stage::new(config.clone());
        let write = |name: &str| {
            fs::write(dir.path().join(name), "data").unwrap();
            dir.path().join(name)
        };
        for (name, source) in [
            ("spare", Source::Memory),
            ("last", Source::Master(Terms::parse("3/500/1,0,0"))),
            ("unknown", Source::Master(None)),
        ] {
            assert!(report(&stage.shared, &write(name), Path::new(name), "it is bad", source));
            fs::remove_file(dir.path().join(name)).unwrap();
        }
        let cut = |kind| keep_end(&config, kind, &[write("dump.rdb.aside")], 0).unwrap();
        // The node is not told of these two, as if an earlier run had left them.
        let (_at_start, when_going_back) = (cut(End::Torn), cut(End::Spare));
        write("dump.rdb.unloaded-1");
        write("earlier.damaged-1");
        let kept = || {
            let files =
                dir.path().read_dir().unwrap().flatten().filter(|file| file.metadata().unwrap().len() == 4);
            let mut names = Vec::from_iter(
                files.map(|file| file.file_name().to_string_lossy().replace(char::is_numeric, "")),
            );
            names.sort();
            names.join(" ")
        };
        trim(&stage.shared);
        let precious = "appendonly.aof.cut- dump.rdb.aside dump.rdb.unloaded- earlier.damaged- last.damaged-";
        let with_end = precious.replacen(' ', " appendonly.aof.cut-.spare ", 1);
        assert_eq!(kept(), format!("{with_end} spare.damaged- unknown.damaged-"));

        // A sparse file has a length that the disk has no room for.
        fs::File::create(rdb_file(&config)).unwrap().set_len(free_bytes(dir.path())).unwrap();
        note_spares(&stage.shared, &stage.shared.lock());
        trim(&stage.shared);
        assert_eq!(kept(), format!("{precious} unknown.damaged-"));
        assert!(!when_going_back.exists());
        let awaits_master = |copy: &DamagedCopy| matches!(copy.source, Source::Master(Some(_)));
        assert!(!stage.shared.damaged.copies.lock().iter().any(awaits_master), "the node is in no set");
        assert_eq!(damaged::count(dir.path()), 4, "an empty file keeps the damage reported");
    }
}
