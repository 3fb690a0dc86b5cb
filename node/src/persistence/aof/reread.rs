//! The append-only file's part in a pass over the node's files (`persistence/reread/`).
//!
//! The parts are read without a lock, while the last one grows. A rewrite may delete them meanwhile, so a fault counts
//! only if the same manifest is still in force afterwards.

use std::fs::{File, Metadata};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::Ordering;

use redoubt_engine::facts::FileMode;
use redoubt_persist::aof::scan::{Ending, Scanner, Step};
use redoubt_persist::aof::{Folder, Manifest, Part, is_named_as_snapshot};
use redoubt_persist::rdb::{SIGNATURE_BYTES, has_signature};
use redoubt_wire::damaged::{fault_behind, fault_of_small_file};
use redoubt_wire::warning;

use super::Aof;
use crate::persistence::reread::{Pass, SlowFile, fault_of_snapshot};
use crate::shared::Shared;

/// The increment that is being written, and the number of bytes that it was given.
type Growing = (Metadata, u64);

/// Checks the manifest and the parts, and has them written again if one is damaged. Blocks.
pub(crate) fn reread_append_only_file(shared: &Shared, pass: &mut Pass<'_>) {
    let openings = shared.aof.openings.load(Ordering::Acquire);
    let Some((folder, growing, argument_max)) = reread_manifest(shared, pass) else { return };
    let manifest = folder.manifest();
    for part in manifest.parts() {
        let growing = (manifest.increments().last() == Some(part)).then_some(&growing);
        let Some(fault) = fault_of_part(&shared.aof, &folder, part, growing, argument_max) else {
            continue;
        };
        let in_force = shared.aof.in_force.lock();
        if in_force.as_ref() == Some(&folder)
            && is_file_settled(shared)
            // A replica that goes back to a fork shortens its file.
            && shared.aof.openings.load(Ordering::Acquire) == openings
            && pass.report_part(folder.path(), &folder.path_of(part), fault)
        {
            shared.lock().engine.figures.facts.persistence.file.rewrite_waits = true;
        }
        // The rewrite replaces the other parts too.
        return;
    }
}

/// Whether the file holds the dataset, and is not about to be replaced anyway.
fn is_file_settled(shared: &Shared) -> bool {
    let core = shared.lock();
    let file = &core.engine.figures.facts.persistence.file;
    file.mode == FileMode::On && !file.stale && shared.aof.next_switch.load(Ordering::Acquire) == u64::MAX
}

/// Writes the manifest of `folder` again if it is damaged, once `report` has kept the files. Returns whether the
/// manifest is sound now. Blocks.
pub(super) fn mend_manifest(
    shared: &Shared,
    folder: &mut Folder,
    report: impl FnOnce(&Path, &Path, String) -> bool,
) -> bool {
    let (manifest, path) = (folder.manifest().clone(), folder.manifest_path());
    let is_same =
        |bytes: &[u8]| Manifest::parse("", bytes).is_ok_and(|found| found.text() == manifest.text());
    let Some(fault) = fault_of_small_file(&path, is_same) else { return true };
    if !report(folder.path(), &path, fault)
        || folder.replace(manifest).inspect_err(|error| warning!("{error}")).is_err()
    {
        return false;
    }
    shared.aside.note_own(&path);
    // The folder may be a new one too.
    shared.aof.mark.tie_to(folder.path());
    true
}

/// Mends the manifest, and returns what is needed to read the parts, unless they are changing.
fn reread_manifest(shared: &Shared, pass: &mut Pass<'_>) -> Option<(Folder, Growing, u64)> {
    let mut in_force = shared.aof.in_force.lock();
    let folder = in_force.as_mut().filter(|_| is_file_settled(shared))?;
    if !mend_manifest(shared, folder, |whole, path, fault| pass.report_part(whole, path, fault)) {
        return None;
    }
    let (file, size) = {
        // After a write that has failed, the file may end within a command.
        let slot = shared.aof.writer.lock();
        slot.as_ref()
            .filter(|_| !shared.aof.commit.has_failed_write())
            .map(|writer| (writer.file(), writer.size()))?
    };
    let argument_max = shared.lock().engine.settings.config.proto_max_bulk_len;
    Some((folder.clone(), (file.metadata().ok()?, size), argument_max))
}

fn fault_of_part(
    aof: &Aof,
    folder: &Folder,
    part: &Part,
    growing: Option<&Growing>,
    argument_max: u64,
) -> Option<String> {
    let (path, manifest) = (folder.path_of(part), folder.manifest());
    if is_named_as_snapshot(&path) {
        return fault_of_snapshot(&path);
    }
    if manifest.has_lost_its_end(folder.path(), part) {
        return Some("it ends before its checksum".into());
    }
    let scanner = folder.scanner(part, 0, argument_max);
    fault_of_commands(aof, &path, scanner, growing).unwrap_or_else(|error| fault_behind(&error))
}

fn fault_of_commands(
    aof: &Aof,
    path: &Path,
    mut scanner: Scanner,
    growing: Option<&Growing>,
) -> io::Result<Option<String>> {
    let found = path.metadata()?;
    match growing {
        Some((written, _)) if written.ino() != found.ino() => {
            return Ok(Some("another file has its name".into()));
        }
        Some((_, size)) if found.len() < *size => return Ok(Some("it is cut short".into())),
        // The single file of Redis 6 may begin with a snapshot, whose end only a load finds.
        None if begins_with_snapshot(path)? => return Ok(None),
        _ => {}
    }
    // An append waits for a read of its file, as it may for a sync.
    let announce = |is_reading| aof.is_being_read.store(is_reading && growing.is_some(), Ordering::Release);
    let mut file =
        SlowFile::open(path)?.announced_to(&announce).take(growing.map_or(u64::MAX, |(_, size)| *size));
    loop {
        match scanner.next() {
            Err(damage) => return Ok(Some(damage.to_string())),
            Ok(Step::More) if scanner.read_from(&mut file)? == 0 => break,
            Ok(_) => {}
        }
    }
    Ok(match scanner.ending() {
        Ending::Whole => None,
        _ => Some(format!("it is cut off after offset {}", scanner.whole())),
    })
}

fn begins_with_snapshot(path: &Path) -> io::Result<bool> {
    let mut beginning = Vec::new();
    File::open(path)?.take(SIGNATURE_BYTES).read_to_end(&mut beginning)?;
    Ok(has_signature(&beginning))
}
