//! Turns an append-only file, or a part of an archive, into a snapshot, by running its commands in an engine of this program's own.
//!
//! The commands cannot simply be sent to the target. They may span slots, keys would expire between them, and a fault
//! would show only when the old data are gone. A node forgives a file that a crash has cut off, but a restore does not,
//! since a copy that was cut short looks the same.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use indicatif::ProgressBar;
use redoubt_admin::terminal::printable;
use redoubt_admin::{Result, error};
use redoubt_engine::Engine;
use redoubt_engine::config::Config;
use redoubt_engine::load::{Loaded, Loading, ReplayError, Replayer};
use redoubt_engine::request::Output;
use redoubt_persist::aof::Folder;
use redoubt_persist::aof::scan::{Ending, Scanner, Step};
use redoubt_persist::rdb::{
    COMMON_VERSION, Header, Item, Preamble, RdbLoader, RdbWriter, ReadOptions, SCRIPT_AUX, SIGNATURE_BYTES,
    WriteOptions, has_signature,
};
use redoubt_values::memory::LOOK_AHEAD;

use crate::ctl::Ctl;

const MANIFEST: &str = ".manifest";
/// The file does not say how many databases its node had. Empty ones cost next to nothing.
const DATABASES: u32 = 4096;
/// The target's own limit is checked later, on the values that result.
const LONGEST_ARGUMENT: u64 = 1 << 40;
/// No key takes less in a snapshot, so a damaged number of keys cannot claim much memory.
const LEAST_KEY_BYTES: u64 = 8;
/// A replay leaves the machine this much memory, or a twentieth of its memory if that is less.
const SPARE_MEMORY_KIB: u64 = 512 * 1024;

/// The reason why a replay ends early.
pub enum Stop {
    NoMemory,
    /// A command is known, but has failed.
    Failed(String),
    Damaged(String),
}

type Replayed<T = ()> = std::result::Result<T, Stop>;

impl std::fmt::Display for Stop {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Stop::NoMemory => {
                "this machine is running out of memory. Run the restore on a machine with as much free memory as the node \
                 needed"
            }
            Stop::Failed(why) | Stop::Damaged(why) => why,
        })
    }
}

/// An engine in which nothing expires.
pub struct Replay {
    pub engine: Engine,
    replayer: Replayer,
}

impl Replay {
    pub fn new() -> Replay {
        // If memory runs out all the same, as under a container's limit, the kernel is to end this process and not a node.
        let _ = std::fs::write("/proc/self/oom_score_adj", "1000");
        let _ = nix::sys::prctl::set_thp_disable(false);
        let config = Config { databases: DATABASES, ..Config::default() };
        let mut engine = Engine::new(config, rand::random(), || 0);
        engine.dataset.loading = Loading::Exclusive;
        Replay { replayer: engine.replayer(), engine }
    }

    pub fn read_options(&self) -> ReadOptions {
        ReadOptions::with_limits(self.engine.settings.value_limits())
    }

    /// Loads the snapshot that the commands follow.
    pub fn load(&mut self, loader: &mut RdbLoader) -> Replayed {
        let (mut db, mut credible_keys) = (0, loader.progress().total / LEAST_KEY_BYTES);
        while let Some(batch) = loader.next() {
            self.tidy()?;
            let mut items = batch.map_err(damaged)?.into_iter();
            while let Some(item) = items.next() {
                if items.len().is_multiple_of(LOOK_AHEAD) {
                    self.engine.expect_items(items.as_slice());
                }
                match item {
                    Item::Key(key) => {
                        if let Loaded::Refused = self.engine.load_base_key(key, 0) {
                            return Err(damaged(format!(
                                "it has a key twice, or more than {DATABASES} databases"
                            )));
                        }
                    }
                    Item::Function(code) => self.engine.load_library(&code).map(drop).map_err(damaged)?,
                    Item::Aux { name, value } if name == SCRIPT_AUX => self.engine.load_script(&value),
                    Item::Command { db, args } => {
                        let (offset, now_ms) =
                            (loader.progress().read, jiff::Timestamp::now().as_millisecond());
                        self.run(&[b"SELECT", db.to_string().as_bytes()], offset, now_ms)?;
                        self.run(&Vec::from_iter(args.iter().map(Vec::as_slice)), offset, now_ms)?;
                    }
                    Item::SelectDb(selected) => db = selected as usize,
                    Item::ResizeDb { keys, .. } if keys <= credible_keys => {
                        credible_keys -= keys;
                        self.engine.expect_keys(db, keys as usize);
                    }
                    _ => {}
                }
            }
        }
        Ok(())
    }

    pub fn run(&mut self, args: &[&[u8]], offset: u64, now_ms: i64) -> Replayed {
        self.engine.replay(&mut self.replayer, args, now_ms).map_err(|error| {
            let stop = if matches!(error, ReplayError::Failed(_)) { Stop::Failed } else { Stop::Damaged };
            let (ReplayError::Unknown(why) | ReplayError::Database(why) | ReplayError::Failed(why)) = error;
            stop(format!("the command at offset {offset} fails with '{}'", why.0))
        })
    }

    /// Frees what the commands have deleted, and fails before the replay takes the memory that a node on this machine needs.
    pub fn tidy(&mut self) -> Replayed {
        drop((self.engine.take_outputs(), self.engine.take_trash()));
        let meminfo = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
        if is_memory_low(&meminfo) { Err(Stop::NoMemory) } else { Ok(()) }
    }

    /// Writes the data, which may be none.
    pub fn write_snapshot(mut self, file: &mut impl Write) -> io::Result<()> {
        self.engine.give_up_data();
        let options = WriteOptions { version: COMMON_VERSION, ..WriteOptions::default() };
        let redis_version = redoubt_wire::REDIS_VERSION;
        let preamble =
            Preamble { redis_version, ctime_s: 0, used_memory: 0, replication: None, aof_base: false };
        for output in self.engine.take_outputs() {
            if let Output::SetAside(data) = output {
                return data.encode(&options, &preamble, &mut |chunk| file.write_all(chunk));
            }
        }
        let mut empty = RdbWriter::new(&options);
        empty.preamble(&preamble);
        file.write_all(&empty.finish())
    }
}

pub fn no_room(why: io::Error) -> String {
    format!("Cannot write a temporary snapshot: {why}. Set TMPDIR to a folder with room.")
}

/// Whether a file is named as a manifest. One that a rewrite has not yet put into force does not count.
pub fn is_manifest(file: &Path) -> bool {
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    name.ends_with(MANIFEST) && !name.starts_with("temp-")
}

/// Fails if a manifest beside the file names it as one of several parts. Alone it would give outdated or wrong data.
pub fn demand_whole(file: &Path) -> Result {
    let beside = file.with_file_name("").read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
    let mut wholes = beside.filter(|path| is_manifest(path)).filter_map(|manifest| files_of(&manifest).ok());
    match wholes.any(|parts| parts.len() > 1 && parts.iter().any(|part| part == file)) {
        true => Err(error!(
            "{} is only a part of an append-only file. Name its folder. To take just this part, name a copy of it.",
            file.display()
        )),
        false => Ok(()),
    }
}

/// Replays the files that a manifest names, or a single file. Returns a snapshot in a temporary file without a name.
pub fn into_snapshot(ctl: &Ctl, file: &Path) -> Result<File> {
    let files = if is_manifest(file) { files_of(file)? } else { vec![file.to_owned()] };
    let bytes = files.iter().filter_map(|path| path.metadata().ok()).map(|found| found.len()).sum();
    let (mut replay, bar) = (Replay::new(), ctl.out.progress(bytes, "bytes"));
    for path in &files {
        load(ctl, &mut replay, path, &bar).map_err(|why| {
            let fix = match why {
                Stop::NoMemory => "",
                Stop::Failed(_) | Stop::Damaged(_) => {
                    " `redoubt-node check-aof --fix` on a copy keeps what comes before a damaged place."
                }
            };
            error!("Cannot read {}: {}.{fix}", path.display(), printable(&why))
        })?;
    }
    if !replay.engine.has_data() {
        return Err(error!("{} holds no keys and no functions.", file.display()));
    }
    let mut snapshot = tempfile::tempfile().map_err(no_room)?;
    replay.write_snapshot(&mut snapshot).map_err(no_room)?;
    Ok(snapshot)
}

fn files_of(manifest: &Path) -> Result<Vec<PathBuf>> {
    let name = manifest.file_name().unwrap_or_default().to_string_lossy();
    let stem = name.strip_suffix(MANIFEST).unwrap_or(&name).to_owned();
    let folder = Folder::open(manifest.with_file_name(""), stem).map_err(|error| error.to_string())?;
    folder.check_complete().map_err(|error| error.to_string())?;
    Ok(folder.manifest().parts().map(|part| folder.path_of(part)).collect())
}

/// Loads one file: the snapshot that it may begin with, and the commands after that.
fn load(ctl: &Ctl, replay: &mut Replay, path: &Path, bar: &ProgressBar) -> Replayed {
    let (mut file, mut signature) = (File::open(path).map_err(damaged)?, Vec::new());
    (&mut file).take(SIGNATURE_BYTES).read_to_end(&mut signature).map_err(damaged)?;
    let has_snapshot = has_signature(&signature);
    let start = if has_snapshot { load_snapshot(ctl, replay, path)? } else { 0 };
    // A node writes a base in this format whole, even for an empty dataset.
    if !has_snapshot && path.extension().is_some_and(|ending| ending == "rdb") {
        return Err(damaged("it does not begin as a snapshot does"));
    }
    bar.inc(file.seek(SeekFrom::Start(start)).map_err(damaged)?);
    let mut scanner = Scanner::new(start, LONGEST_ARGUMENT);
    // Each file begins in database 0.
    replay.replayer = replay.engine.replayer();
    let now_ms = jiff::Timestamp::now().as_millisecond();
    loop {
        match scanner.next().map_err(damaged)? {
            Step::Command => replay.run(&scanner.args(), scanner.offset(), now_ms)?,
            Step::Annotation(_) => {}
            Step::More => {
                replay.tidy()?;
                match scanner.read_from(&mut file).map_err(damaged)? {
                    0 => break,
                    read => bar.inc(read as u64),
                }
            }
        }
    }
    match scanner.ending() {
        Ending::Whole => Ok(()),
        Ending::Damaged(damage) => Err(damaged(damage)),
        Ending::InCommand | Ending::InTransaction => {
            Err(damaged(format!("it is cut off after offset {}", scanner.whole())))
        }
    }
}

/// Loads the snapshot at the start of a file. Returns the offset of its end.
fn load_snapshot(ctl: &Ctl, replay: &mut Replay, path: &Path) -> Replayed<u64> {
    let mut loader = RdbLoader::open(path, &replay.read_options()).map_err(damaged)?;
    replay.load(&mut loader)?;
    if let Some(text) = loader.header().and_then(Header::warning) {
        ctl.out.say(format_args!("[WARNING] {text}"));
    }
    Ok(loader.progress().read)
}

fn is_memory_low(meminfo: &str) -> bool {
    let kib = |name: &str| {
        let rest = meminfo.lines().find_map(|line| line.strip_prefix(name))?;
        rest.split_whitespace().next()?.parse::<u64>().ok()
    };
    let found = kib("MemAvailable:").zip(kib("MemTotal:"));
    found.is_some_and(|(available, total)| available < SPARE_MEMORY_KIB.min(total / 20))
}

fn damaged(why: impl std::fmt::Display) -> Stop {
    Stop::Damaged(why.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_memory_to_spare_depends_on_the_machine() {
        for (total, available, is_low) in
            [(1_000_000, 40_000, true), (1_000_000, 60_000, false), (64_000_000, 600_000, false)]
        {
            let meminfo = format!("MemTotal:  {total} kB\nMemFree:  1 kB\nMemAvailable:  {available} kB\n");
            assert_eq!(is_memory_low(&meminfo), is_low, "{meminfo}");
        }
        assert!(!is_memory_low(""));
    }
}
