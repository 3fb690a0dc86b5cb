//! Rebuilds a manifest that is lost, damaged or incomplete from the names of the files beside it.
//!
//! The names do not always tell which increments follow which base, and an increment that is replayed twice or left out gives wrong data
//! without an error. So where there is a doubt nothing is written.

use std::ffi::OsString;
use std::fs::{self, File};
use std::path::Path;

use redoubt_persist::aof::{Folder, FolderError, Kind, Manifest, Part, lock};

use super::{Failed, Terminal};

/// Makes sure that the manifest at `path` can be read and names all files that count; with `fix`, by writing it anew. A
/// manifest whose name is not of a node's form is left to the caller.
pub(super) fn check(terminal: &mut Terminal<'_>, path: &Path, fix: bool) -> Result<(), Failed> {
    let Some(stem) = path.file_name().and_then(|name| name.to_str()?.strip_suffix(".manifest")) else {
        return Ok(());
    };
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let opened = Folder::open(dir.into(), stem.into());
    let history = opened.as_ref().map_or(Vec::new(), |folder| folder.manifest().history().to_vec());
    match opened.and_then(|folder| folder.check_complete()) {
        // Leave a file that cannot be opened for the caller to report.
        Ok(()) | Err(FolderError::Io { .. }) => return Ok(()),
        Err(FolderError::Manifest { error, .. }) => {
            terminal.say(format_args!("*** FATAL AOF MANIFEST FILE ERROR ***\n{error}"));
        }
        Err(FolderError::Missed { files, .. }) => terminal.say(format_args!(
            "The manifest {} is missing, or does not name these files beside it: {}",
            path.display(),
            files.join(", ")
        )),
    }
    if !fix {
        terminal.say("The manifest is not valid. Use the --fix option to rebuild it.");
        return Err(Failed);
    }
    let mut folder = Folder::without_manifest(dir.into(), stem.into());
    let mut files = folder.list();
    files.retain(|(_, name, _)| history.iter().all(|part| part.name != *name));
    let manifest = of_files(stem, files).map_err(|doubt| {
        terminal.say(format_args!("The manifest cannot be rebuilt: {doubt}. Nothing was changed."));
        Failed
    })?;
    terminal.say(format_args!("This will write {} as:\n{}", path.display(), manifest.text().trim_end()));
    if manifest.base().is_none() {
        terminal.say("There is no base. If there was one, the data that it held will be missing.");
    }
    if manifest.increments().is_empty() {
        terminal
            .say("There is no increment. If there was one, what was written after the base will be missing.");
    }
    if !terminal.agrees() {
        terminal.say("Aborting...");
        return Err(Failed);
    }
    write(&mut folder, manifest).map_err(|error| {
        terminal.say(format_args!("Failed to rebuild the manifest {}: {error}", path.display()));
        Failed
    })?;
    terminal.say(format_args!("Successfully rebuilt the manifest {}", path.display()));
    Ok(())
}

/// The manifest for these sorted files, or the doubt that prevents writing one.
fn of_files(stem: &str, files: Vec<(Kind, OsString, u64)>) -> Result<Manifest, String> {
    let (mut bases, mut increments) = (Vec::new(), Vec::new());
    for (kind, name, _) in files {
        match kind {
            Kind::Base(seq) => bases.push(Part { name, seq }),
            Kind::Increment(seq) => increments.push(Part { name, seq }),
        }
    }
    let first = increments.first().map(|part| part.seq);
    if let Some(pair) = increments.windows(2).find(|pair| pair[1].seq != pair[0].seq + 1) {
        return Err(format!(
            "an increment is missing between {} and {}. Restore it from a backup; or, if the first of the two is left from an earlier base, move it away",
            pair[0].name.display(),
            pair[1].name.display()
        ));
    }
    match (&bases[..], first) {
        ([], None) => Err(format!("there is no file named {stem}.N.base.rdb or {stem}.N.incr.aof")),
        ([], Some(2..)) => Err("the base is missing. Restore it from a backup".into()),
        ([older, .., newer], _) => Err(format!(
            "there are several bases, from {} to {}. Move all away but the oldest whose increments are all there, and with them the increments before those",
            older.name.display(),
            newer.name.display()
        )),
        // Each rewrite raises the numbers of both base and increment by one, unless the append-only file was off.
        ([base], Some(first)) if first < base.seq && increments.len() > 1 => Err(format!(
            "{} may be older than the base {}. If it was last written before the base was, move it away; else write the manifest by hand",
            increments[0].name.display(),
            base.name.display()
        )),
        _ => Ok(Manifest::of_parts(stem, bases.pop(), increments)),
    }
}

fn write(folder: &mut Folder, manifest: Manifest) -> Result<(), Box<dyn std::error::Error>> {
    let last = manifest.parts().last().map(|part| folder.path_of(part)).unwrap_or_default();
    let _locked = File::open(&last).and_then(lock)?;
    // End the in-sync claims: nobody can tell whether a last increment was lost with the manifest.
    crate::replication::insync::end_claims(&last)?;
    let path = folder.manifest_path();
    if path.metadata().is_ok_and(|old| old.len() > 0) {
        fs::copy(&path, path.with_extension("manifest.old"))?;
    }
    Ok(folder.replace(manifest)?)
}
