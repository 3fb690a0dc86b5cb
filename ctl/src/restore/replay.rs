//! Turns an append-only file into a snapshot, by running its commands in an engine of this program's own.
//!
//! The commands cannot simply be sent to the target. They may span slots, keys would expire between them, and a fault
//! would show only when the old data are gone. A node forgives a file that a crash has cut off, but a restore does not,
//! since a copy that was cut short looks the same.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use indicatif::ProgressBar;
use redoubt_admin::Result;
use redoubt_admin::terminal::printable;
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

/// Whether a file is named as a manifest. One that a rewrite has not yet put into force does not count.
pub fn is_manifest(file: &Path) -> bool {
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    name.ends_with(MANIFEST) && !name.starts_with("temp-")
}

/// Replays the files that a manifest names, or a single file. Returns a snapshot in a temporary file without a name.
pub fn into_snapshot(ctl: &Ctl, file: &Path) -> Result<File> {
    let files = if is_manifest(file) { files_of(file)? } else { vec![file.to_owned()] };
    let config = Config { databases: DATABASES, proto_max_bulk_len: LONGEST_ARGUMENT, ..Config::default() };
    let mut engine = Engine::new(config, rand::random(), || 0);
    engine.dataset.loading = Loading::Exclusive;
    let bytes = files.iter().filter_map(|path| path.metadata().ok()).map(|found| found.len()).sum();
    let bar = ctl.out.progress(bytes, "bytes");
    for path in &files {
        load(&mut engine, path, &bar).map_err(|why| {
            format!(
                "Cannot read {}: {}. `redoubt-node check-aof --fix` on a copy keeps what comes before a damaged place.",
                path.display(),
                printable(&why)
            )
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
fn load(engine: &mut Engine, path: &Path, bar: &ProgressBar) -> Result {
    let (mut file, mut signature) = (File::open(path).map_err(text)?, Vec::new());
    (&mut file).take(6).read_to_end(&mut signature).map_err(text)?;
    let has_snapshot = signature.starts_with(b"REDIS") || signature == b"VALKEY";
    let start = if has_snapshot { load_snapshot(engine, path)? } else { 0 };
    // A node writes a base in this format whole, even for an empty dataset.
    if !has_snapshot && path.extension().is_some_and(|ending| ending == "rdb") {
        return Err("it does not begin as a snapshot does".into());
    }
    bar.inc(file.seek(SeekFrom::Start(start)).map_err(text)?);
    let (mut scanner, mut replayer) = (Scanner::new(start, LONGEST_ARGUMENT), engine.replayer());
    let now_ms = chrono::Utc::now().timestamp_millis();
    loop {
        match scanner.next().map_err(text)? {
            Step::Command => engine.replay(&mut replayer, &scanner.args(), now_ms).map_err(|error| {
                let (ReplayError::Unknown(why) | ReplayError::Database(why) | ReplayError::Failed(why)) =
                    error;
                format!("the command at offset {} fails with '{}'", scanner.offset(), why.0)
            })?,
            Step::Annotation(_) => {}
            Step::More => {
                drop((engine.take_outputs(), engine.take_trash()));
                match scanner.read_from(&mut file).map_err(text)? {
                    0 => break,
                    read => bar.inc(read as u64),
                }
            }
        }
    }
    match scanner.ending() {
        Ending::Whole => Ok(()),
        Ending::Damaged(damage) => Err(damage.to_string()),
        Ending::InCommand | Ending::InTransaction => {
            Err(format!("it is cut off after offset {}", scanner.whole()))
        }
    }
}

/// Loads the snapshot at the start of a file. Returns the offset of its end.
fn load_snapshot(engine: &mut Engine, path: &Path) -> Result<u64> {
    let options = ReadOptions::with_limits(engine.settings.value_limits());
    let mut loader = RdbLoader::open(path, &options).map_err(text)?;
    for items in loader.by_ref() {
        for item in items.map_err(text)? {
            match item {
                Item::Key(key) => match engine.load_base_key(key, 0) {
                    Loaded::Refused => {
                        return Err(format!("it has a key twice, or more than {DATABASES} databases"));
                    }
                    Loaded::Kept | Loaded::Expired => {}
                },
                Item::Function(code) => drop(engine.load_library(&code).map_err(text)?),
                _ => {}
            }
        }
    }
    Ok(loader.progress().read)
}

fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}
