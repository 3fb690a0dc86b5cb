//! Reads all parts of an append-only file to their end, and truncates the last one if that is asked for.
//!
//! Only the last part that is not empty was being written when a node ended, so only that one may be truncated: later
//! parts build on whatever the others have lost.

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;

use redoubt_persist::aof::scan::{Damage, Ending, Scanner, Step};
use redoubt_persist::aof::{Annotation, Manifest, is_named_as_snapshot, lock};
use redoubt_persist::rdb::has_signature;
use redoubt_wire::input;
use redoubt_wire::input::decoded;

use super::{Failed, Terminal, edits, rdb};
use crate::persistence::restore;
use crate::replication::insync;

/// The changes that the check may make to the file.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Order {
    /// Truncate the file after its last complete command or transaction.
    pub(super) fix: bool,
    /// Truncate everything that was written after this Unix time, in seconds.
    pub(super) until: Option<i64>,
    /// Remove the checksums, instead of checking them.
    pub(super) accepts_edits: bool,
}

/// The outcome of checking one part.
enum Found {
    Valid,
    Empty,
    Fixed,
    Accepted,
    CutToTime(i64),
}

/// Checks the file; if it is a manifest, all files that it names.
pub(super) fn check(terminal: &mut Terminal<'_>, order: Order, path: &Path) -> Result<(), Failed> {
    super::manifest::check(terminal, path, order.fix)?;
    let beginning = beginning(path).map_err(|error| {
        terminal.say(format_args!("Cannot open file {}: {error}", path.display()));
        Failed
    })?;
    if !is_manifest(&beginning) {
        terminal.say("Start checking Old-Style AOF");
        let name = &path.display().to_string();
        return Part { path, name, is_last: true, previous_bytes: None }.check(terminal, order, "AOF");
    }
    terminal.say("Start checking Multi Part AOF");
    let text = input::read(path).map_err(|error| {
        terminal.say(format_args!("Cannot read file: {}: {error}", path.display()));
        Failed
    })?;
    let manifest = Manifest::parse("", &text).map_err(|error| {
        terminal.say(format_args!("*** FATAL AOF MANIFEST FILE ERROR ***\n{error}"));
        Failed
    })?;
    let folder = path.parent().unwrap_or(Path::new("."));
    let is_filled = |name: &_| fs::metadata(folder.join(name)).is_ok_and(|found| found.len() > 0);
    let last = manifest.parts().filter(|part| is_filled(&part.name)).last();
    for part in manifest.parts() {
        let path = folder.join(&part.name);
        let kind = if manifest.base() == Some(part) {
            let format =
                if has_signature(&self::beginning(&path).unwrap_or_default()) { "RDB" } else { "RESP" };
            terminal.say(format_args!("Start to check BASE AOF ({format} format)."));
            "BASE AOF"
        } else {
            if manifest.increments().first() == Some(part) {
                terminal.say("Start to check INCR files.");
            }
            "INCR AOF"
        };
        let name = part.name.to_string_lossy();
        let previous_bytes = manifest.bytes_before(folder, part);
        Part { path: &path, name: &name, is_last: last == Some(part), previous_bytes }
            .check(terminal, order, kind)?;
        if manifest.has_lost_its_end(folder, part) {
            terminal.say(format_args!(
                "AOF {name} ends before its checksum, so it lacks keys. Restore it from a backup. To go on without them, remove the words from 'sealed' on in its line of the manifest."
            ));
            return Err(Failed);
        }
    }
    terminal.say("All AOF files and manifest are valid");
    Ok(())
}

fn beginning(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(4096).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Whether the first line that is neither blank nor a comment is one of a manifest.
fn is_manifest(beginning: &[u8]) -> bool {
    let text = decoded(beginning);
    let mut lines = text.split(|&byte| byte == b'\n').map(<[u8]>::trim_ascii);
    let first = lines.find(|line| !line.is_empty() && !line.starts_with(b"#"));
    first.is_some_and(|line| line.to_ascii_lowercase().starts_with(b"file"))
}

/// One part of the append-only file.
struct Part<'a> {
    path: &'a Path,
    /// The part's name, as it is printed.
    name: &'a str,
    is_last: bool,
    /// The size of the increment before this one, if there is one.
    previous_bytes: Option<u64>,
}

/// The result of reading a file: how far it is valid.
struct Extent {
    ending: Result<Ending, Damage>,
    whole: u64,
    lines: u64,
    /// If a time annotation later than the requested time was found: the offset up to which the file is whole before
    /// it.
    later: Option<u64>,
}

impl Part<'_> {
    fn check(&self, terminal: &mut Terminal<'_>, order: Order, kind: &str) -> Result<(), Failed> {
        let name = self.name;
        let found = self.look(terminal, order)?;
        terminal.say(match found {
            Found::Valid => format!("{kind} {name} is valid"),
            Found::Empty => format!("{kind} {name} is empty"),
            Found::Fixed => format!("Successfully truncated AOF {name}"),
            Found::Accepted => format!("{kind} {name} is accepted as it is"),
            Found::CutToTime(time) => format!("Successfully truncated AOF {name} to timestamp {time}"),
        });
        Ok(())
    }

    fn look(&self, terminal: &mut Terminal<'_>, order: Order) -> Result<Found, Failed> {
        let (path, name) = (self.path, self.name);
        let opened = File::open(path).and_then(|file| Ok((file.metadata()?.len(), file)));
        let (size, mut file) = opened.map_err(|error| {
            terminal.say(format_args!("Cannot open file {}: {error}, aborting...", path.display()));
            Failed
        })?;
        let has_snapshot = has_signature(&beginning(path).unwrap_or_default());
        if !has_snapshot && is_named_as_snapshot(path) {
            terminal.say(format_args!(
                "AOF {name} is not valid: it is named as a snapshot, but does not begin as one. Restore it from a backup."
            ));
            return Err(Failed);
        }
        if size == 0 {
            return Ok(Found::Empty);
        }
        if let Some((made, time)) =
            restore::creation_time(path).zip(order.until).filter(|(made, time)| made > time)
        {
            terminal.say(format_args!(
                "AOF {name} begins with the dataset of timestamp {made}, so it cannot go back to {time}. Nothing was changed. Restore an older backup."
            ));
            return Err(Failed);
        }
        let mut start = 0;
        if has_snapshot {
            start = rdb::check(terminal, path)
                .inspect_err(|_| terminal.say("RDB preamble of AOF file is not sane, aborting."))?;
            terminal.say("RDB preamble is OK, proceeding with AOF tail...");
        }
        let scanner = Scanner::new(start, u64::MAX).behind(self.previous_bytes);
        let scanner = if order.accepts_edits { scanner.without_checks() } else { scanner };
        let read = read(&mut file, scanner, order.until).map_err(|error| {
            terminal.say(format_args!("Failed to read from AOF {name}, aborting... ({error})"));
            Failed
        })?;
        if let (Some(at), Some(time)) = (read.later, order.until) {
            return self.cut_to_time(terminal, at, time);
        }
        let damage = match read.ending {
            Err(damage) | Ok(Ending::Damaged(damage)) => Some(damage),
            Ok(Ending::Whole) => None,
            Ok(Ending::InCommand) => {
                Some(Damage { offset: read.whole, what: "Reached EOF within a command".into() })
            }
            Ok(Ending::InTransaction) => {
                Some(Damage { offset: read.whole, what: "Reached EOF before reading EXEC for MULTI".into() })
            }
        };
        if let Some(Damage { offset, what }) = &damage {
            terminal.say(format_args!("0x{offset:16x}: {what}"));
        }
        let (whole, lost) = (read.whole, size - read.whole);
        if let (0, Some(time)) = (lost, order.until) {
            terminal.say(format_args!("Truncate nothing in AOF {name} to timestamp {time}"));
            return Ok(Found::Valid);
        }
        terminal.say(format_args!(
            "AOF analyzed: filename={name}, size={size}, ok_up_to={whole}, ok_up_to_line={}, diff={lost}",
            read.lines
        ));
        // A base that is only an RDB has no commands to edit, and must stay an RDB alone.
        if lost == 0 && order.accepts_edits && start < size {
            edits::accept(path, start).map_err(|error| {
                terminal.say(format_args!("Failed to remove the checksums of AOF {name}: {error}"));
                Failed
            })?;
            return Ok(Found::Accepted);
        }
        if lost == 0 {
            return Ok(Found::Valid);
        }
        if order.accepts_edits {
            terminal.say(format_args!("AOF {name} is not valid. Correct the command at the offset above."));
            return Err(Failed);
        }
        if !order.fix {
            terminal.say(format_args!("AOF {name} is not valid. Use the --fix option to try fixing it."));
            return Err(Failed);
        }
        if !self.is_last {
            terminal.say(format_args!("Failed to truncate AOF {name} because it is not the last file"));
            return Err(Failed);
        }
        terminal.say(format_args!(
            "This will shrink the AOF {name} from {size} bytes, with {lost} bytes, to {whole} bytes"
        ));
        if !terminal.agrees() {
            terminal.say("Aborting...");
            return Err(Failed);
        }
        self.cut(terminal, whole, None)?;
        Ok(Found::Fixed)
    }

    fn cut_to_time(&self, terminal: &mut Terminal<'_>, at: u64, time: i64) -> Result<Found, Failed> {
        let name = self.name;
        if at == 0 {
            terminal.say(format_args!("AOF {name} has nothing before timestamp {time}, aborting..."));
            return Err(Failed);
        }
        if !self.is_last {
            terminal.say(format_args!(
                "Failed to truncate AOF {name} to timestamp {time} to offset {at} because it is not the last file.\n\
                 If you insist, please delete all files after this file according to the manifest file and delete the \
                 corresponding records in manifest file manually. Then re-run redoubt-node check-aof."
            ));
            return Err(Failed);
        }
        self.cut(terminal, at, Some(time))?;
        Ok(Found::CutToTime(time))
    }

    /// Truncates the part to `size`. Going back to a `time` is a restore. A repair is not: the replicas may still have
    /// what it cuts off.
    fn cut(&self, terminal: &mut Terminal<'_>, size: u64, time: Option<i64>) -> Result<(), Failed> {
        let cut = File::options().write(true).open(self.path).and_then(lock).and_then(|file| {
            insync::end_claims(self.path)?;
            if time.is_some() {
                let marker = restore::declare_for_part(self.path)?;
                terminal.say(format_args!(
                    "The next start is a restore, which replicas will copy. To call that off, remove {}",
                    marker.display()
                ));
            }
            file.set_len(size).and_then(|()| file.sync_all())
        });
        cut.map_err(|error| {
            let purpose = time.map(|time| format!(" to timestamp {time}")).unwrap_or_default();
            terminal.say(format_args!("Failed to truncate AOF {}{purpose}: {error}", self.name));
            Failed
        })
    }
}

/// Reads commands from the scanner's offset on, up to the first that was written after `until`.
fn read(file: &mut File, mut scanner: Scanner, until: Option<i64>) -> io::Result<Extent> {
    file.seek(SeekFrom::Start(scanner.offset()))?;
    let (mut lines, mut proven_lines) = (1, 1);
    let ending = loop {
        let whole = scanner.whole();
        match scanner.next() {
            // A command has a line for its count, and two for each argument.
            Ok(Step::Command) => lines += 1 + 2 * scanner.args().len() as u64,
            Ok(Step::Annotation(Annotation::Time(time))) if until.is_some_and(|until| time > until) => {
                return Ok(Extent { ending: Ok(Ending::Whole), whole, lines, later: Some(whole) });
            }
            Ok(Step::Annotation(Annotation::Sum(_))) => proven_lines = lines,
            Ok(Step::Annotation(_)) => {}
            Ok(Step::More) => {
                if scanner.read_from(file)? == 0 {
                    break Ok(scanner.ending());
                }
            }
            Err(damage) => {
                if scanner.whole() < whole {
                    lines = proven_lines;
                }
                break Err(damage);
            }
        }
    };
    Ok(Extent { ending, whole: scanner.whole(), lines, later: None })
}
