//! `check-aof --accept-edits`: makes a node take an append-only file that a person has changed.
//!
//! The checksums are removed, and the node's next write covers the file with a new one. A base gets that at once. The places in the replication
//! history are removed too: the data are no longer those that other nodes have at these places, so nobody may continue
//! from them, and the node is another copy.

use std::fs::{self, File};
use std::io::{self, BufWriter, Seek, SeekFrom, Write};
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::Path;

use redoubt_persist::aof::scan::{Scanner, Step};
use redoubt_persist::aof::{Annotation, RunningSum, lock};
use redoubt_wire::directives::declared::with_ending;
use redoubt_wire::resp::value::encode_command;

use crate::persistence::sync_beside;
use crate::replication::insync;

/// Replaces the file at `path`, whose commands begin at `start` and are well formed, with one that has no checksums.
pub(super) fn accept(path: &Path, start: u64) -> io::Result<()> {
    let path = &path.canonicalize()?;
    let mut file = File::open(path).and_then(lock)?;
    let temporary = with_ending(path, "accepted");
    let replaced = write_copy(&mut file, start, &temporary, path.to_string_lossy().ends_with(".base.aof"))
        .and_then(|()| insync::end_claims(path))
        .and_then(|()| fs::rename(&temporary, path));
    replaced.inspect_err(|_| drop(fs::remove_file(&temporary)))?;
    sync_beside(path)
}

fn write_copy(file: &mut File, start: u64, to: &Path, is_base: bool) -> io::Result<()> {
    let (copy, found) = (File::create(to)?, file.metadata()?);
    // The node has to be able to append to the file, also if root runs the check.
    fchown(&copy, Some(found.uid()), Some(found.gid()))?;
    copy.set_permissions(found.permissions())?;
    let mut out = BufWriter::new(&copy);
    io::copy(&mut io::Read::take(&*file, start), &mut out)?;
    file.seek(SeekFrom::Start(start))?;
    let mut scanner = Scanner::new(start, u64::MAX).without_checks();
    let mut record = Vec::new();
    Annotation::HistoryPoint(None).write(&mut record);
    let mut sum = RunningSum::default();
    loop {
        sum.add(&record);
        out.write_all(&record)?;
        record.clear();
        match scanner.next().map_err(io::Error::other)? {
            Step::Command => encode_command(&mut record, &scanner.args()),
            Step::Annotation(time @ Annotation::Time(_)) => time.write(&mut record),
            Step::Annotation(_) => {}
            Step::More if scanner.read_from(file)? == 0 => break,
            Step::More => {}
        }
    }
    if is_base {
        sum.write(&mut record);
        out.write_all(&record)?;
    }
    out.flush()?;
    copy.sync_all()
}
