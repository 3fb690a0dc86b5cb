//! Turns an append-only file into a snapshot, by running its commands in an engine of this program's own.
//!
//! The commands cannot simply be sent to the target. They may span slots, keys would expire between them, and a fault
//! would show only when the old data are gone. A node forgives a file that a crash has cut off, but a restore does not,
//! since a copy that was cut short looks the same.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use indicatif::ProgressBar;
use redoubt_admin::terminal::printable;
use redoubt_admin::{Result, error};
use redoubt_engine::Engine;
use redoubt_engine::config::Config;
use redoubt_engine::load::{Loaded, Loading, ReplayError};
use redoubt_engine::request::Output;
use redoubt_persist::aof::Folder;
use redoubt_persist::aof::scan::{Ending, Scanner, Step};
use redoubt_persist::rdb::{COMMON_VERSION, Item, Preamble, RdbLoader, ReadOptions, WriteOptions};

use crate::ctl::Ctl;

const MANIFEST: &str = ".manifest";
/// The file does not say how many databases its node had. Empty ones cost next to nothing.
const DATABASES: u32 = 4096;
/// The target's own limit is checked later, on the values that result.
const LONGEST_ARGUMENT: u64 = 1 << 40;
/// A replay leaves the machine this much memory, or a twentieth of its memory if that is less.
const SPARE_MEMORY_KIB: u64 = 512 * 1024;

/// The reason why a replay ends early.
enum Stop {
    NoMemory,
    Damaged(String),
}

type Replayed<T = ()> = std::result::Result<T, Stop>;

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
    // If memory runs out all the same, as under a container's limit, the kernel is to end this process and not a node.
    let _ = std::fs::write("/proc/self/oom_score_adj", "1000");
    let files = if is_manifest(file) { files_of(file)? } else { vec![file.to_owned()] };
    let config = Config { databases: DATABASES, proto_max_bulk_len: LONGEST_ARGUMENT, ..Config::default() };
    let mut engine = Engine::new(config, rand::random(), || 0);
    engine.dataset.loading = Loading::Exclusive;
    let bytes = files.iter().filter_map(|path| path.metadata().ok()).map(|found| found.len()).sum();
    let bar = ctl.out.progress(bytes, "bytes");
    for path in &files {
        load(&mut engine, path, &bar).map_err(|why| {
            let fix = match why {
                Stop::NoMemory => {
                    "this machine is running out of memory. Run the restore on a machine with as much free \
                                   memory as the node needed."
                        .into()
                }
                Stop::Damaged(why) => format!(
                    "{}. `redoubt-node check-aof --fix` on a copy keeps what comes before a damaged place.",
                    printable(&why)
                ),
            };
            error!("Cannot read {}: {fix}", path.display())
        })?;
    }
    engine.give_up_data();
    let data = engine.take_outputs().into_iter().find_map(|output| match output {
        Output::SetAside(data) => Some(data),
        _ => None,
    });
    let data = data.ok_or_else(|| format!("{} holds no keys and no functions.", file.display()))?;
    let no_room =
        |error| format!("Cannot write a temporary snapshot: {error}. Set TMPDIR to a folder with room.");
    let mut snapshot = tempfile::tempfile().map_err(no_room)?;
    let options = WriteOptions { version: COMMON_VERSION, ..WriteOptions::default() };
    let redis_version = redoubt_wire::REDIS_VERSION;
    let preamble = Preamble { redis_version, ctime_s: 0, used_memory: 0, replication: None, aof_base: false };
    data.encode(&options, &preamble, &mut |chunk| snapshot.write_all(chunk)).map_err(no_room)?;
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
fn load(engine: &mut Engine, path: &Path, bar: &ProgressBar) -> Replayed {
    let (mut file, mut signature) = (File::open(path).map_err(damaged)?, Vec::new());
    (&mut file).take(6).read_to_end(&mut signature).map_err(damaged)?;
    let has_snapshot = signature.starts_with(b"REDIS") || signature == b"VALKEY";
    let start = if has_snapshot { load_snapshot(engine, path)? } else { 0 };
    // A node writes a base in this format whole, even for an empty dataset.
    if !has_snapshot && path.extension().is_some_and(|ending| ending == "rdb") {
        return Err(damaged("it does not begin as a snapshot does"));
    }
    bar.inc(file.seek(SeekFrom::Start(start)).map_err(damaged)?);
    let (mut scanner, mut replayer) = (Scanner::new(start, LONGEST_ARGUMENT), engine.replayer());
    let now_ms = chrono::Utc::now().timestamp_millis();
    loop {
        match scanner.next().map_err(damaged)? {
            Step::Command => engine.replay(&mut replayer, &scanner.args(), now_ms).map_err(|error| {
                let (ReplayError::Unknown(why) | ReplayError::Database(why) | ReplayError::Failed(why)) =
                    error;
                damaged(format!("the command at offset {} fails with '{}'", scanner.offset(), why.0))
            })?,
            Step::Annotation(_) => {}
            Step::More => {
                drop((engine.take_outputs(), engine.take_trash()));
                demand_memory()?;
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
fn load_snapshot(engine: &mut Engine, path: &Path) -> Replayed<u64> {
    let options = ReadOptions::with_limits(engine.settings.value_limits());
    let mut loader = RdbLoader::open(path, &options).map_err(damaged)?;
    for items in loader.by_ref() {
        demand_memory()?;
        for item in items.map_err(damaged)? {
            match item {
                Item::Key(key) => match engine.load_base_key(key, 0) {
                    Loaded::Refused => {
                        return Err(damaged(format!(
                            "it has a key twice, or more than {DATABASES} databases"
                        )));
                    }
                    Loaded::Kept | Loaded::Expired => {}
                },
                Item::Function(code) => drop(engine.load_library(&code).map_err(damaged)?),
                _ => {}
            }
        }
    }
    Ok(loader.progress().read)
}

/// Fails before the replay takes the memory that a node on this machine needs.
fn demand_memory() -> Replayed {
    let meminfo = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
    if is_memory_low(&meminfo) { Err(Stop::NoMemory) } else { Ok(()) }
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
