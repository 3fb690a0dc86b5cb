//! `redoubt-node check-rdb` and `redoubt-node check-aof`: check the files of a node that is not running, and fix what a
//! crash left.
//!
//! They do what redis-check-rdb and redis-check-aof do, with the same messages, since scripts match on those, and they
//! answer to these names as well, where a package links them to this program.

mod aof;
mod edits;
mod manifest;
mod rdb;

use std::ffi::OsString;
use std::io::{self, BufRead, Write};
use std::path::Path;
use std::process::ExitCode;

const RDB_USAGE: &str = "usage: redoubt-node check-rdb FILE

    Reads a snapshot (dump.rdb) to its end and says whether it is whole. The file is not changed.

    The exit code is 0 if it is whole, else 1.";

const AOF_USAGE: &str =
    "usage: redoubt-node check-aof [--fix] [--truncate-to-timestamp SECONDS] [--accept-edits] FILE

    Reads an append-only file to its end and says whether it is whole, and as it was written.
    FILE is the manifest (appendonlydir/appendonly.aof.manifest), or one file alone. Stop the node first,
    and make a copy before you change anything.

    --fix    cut the last file back to where it is whole, after a question: what stands behind that is lost.
             Likewise rebuild a manifest that is missing, damaged or incomplete from the files beside it
    --truncate-to-timestamp SECONDS
             cut the last file back to this Unix time (needs aof-timestamp-enabled when it was written),
             and declare the node's next start a restore
    --accept-edits
             you have changed commands on purpose: remove the checksums, so that the node loads the file.
             Damage that only the checksums would have shown is accepted too

    The exit code is 0 if the file is whole in the end, else 1.";

/// The terminal on which a check prints messages and asks questions.
struct Terminal<'a> {
    out: &'a mut dyn Write,
    input: &'a mut dyn BufRead,
}

/// The file is invalid, or cannot be read. The reason has been printed.
#[derive(Debug, PartialEq, Eq)]
struct Failed;

impl Terminal<'_> {
    /// Prints a line. Errors are ignored: the reader may have closed the pipe, as `head` does.
    fn say(&mut self, line: impl std::fmt::Display) {
        let _ = writeln!(self.out, "{line}");
    }

    /// Asks before a change. Anything but a yes is a no.
    fn agrees(&mut self) -> bool {
        let _ = write!(self.out, "Continue? [y/N]: ");
        let _ = self.out.flush();
        let mut answer = String::new();
        let read = self.input.read_line(&mut answer);
        read.is_ok() && answer.trim_start().starts_with(['y', 'Y'])
    }
}

/// One of the two check programs, which takes the arguments after its name.
type Check = fn(&mut Terminal<'_>, &[OsString]) -> Result<(), Failed>;

/// Runs one of the two check programs, if the command line (the program's name first) asks for it.
pub fn run(args: impl Iterator<Item = OsString>) -> Option<ExitCode> {
    let args: Vec<OsString> = args.collect();
    let program = args.first().and_then(|path| Path::new(path).file_name()).unwrap_or_default();
    let program = program.to_string_lossy();
    let verb = args.get(1).and_then(|word| word.to_str());
    let (check, rest): (Check, _) = match verb {
        _ if program.contains("-check-rdb") => (check_rdb, &args[1..]),
        _ if program.contains("-check-aof") => (check_aof, &args[1..]),
        Some("check-rdb") => (check_rdb, &args[2..]),
        Some("check-aof") => (check_aof, &args[2..]),
        _ => return None,
    };
    let mut terminal = Terminal { out: &mut io::stdout().lock(), input: &mut io::stdin().lock() };
    Some(match check(&mut terminal, rest) {
        Ok(()) => ExitCode::SUCCESS,
        Err(Failed) => ExitCode::FAILURE,
    })
}

/// Prints the help or the version if asked for, and returns whether it did.
fn is_informed(terminal: &mut Terminal<'_>, args: &[OsString], usage: &str) -> bool {
    match args.first().and_then(|arg| arg.to_str()) {
        Some("-h" | "--help") => terminal.say(usage),
        Some("-v" | "-V" | "--version") => terminal.say(redoubt_wire::build::server_version("redoubt-node")),
        _ => return false,
    }
    true
}

fn check_rdb(terminal: &mut Terminal<'_>, args: &[OsString]) -> Result<(), Failed> {
    if is_informed(terminal, args, RDB_USAGE) {
        return Ok(());
    }
    let [file] = args else {
        terminal.say(RDB_USAGE);
        return Err(Failed);
    };
    rdb::check(terminal, Path::new(file)).map(drop)
}

fn check_aof(terminal: &mut Terminal<'_>, args: &[OsString]) -> Result<(), Failed> {
    if is_informed(terminal, args, AOF_USAGE) {
        return Ok(());
    }
    let mut order = aof::Order::default();
    let mut words = args.iter().map(|arg| arg.to_string_lossy());
    let mut file = None;
    while let Some(word) = words.next() {
        match &*word {
            "--fix" => order.fix = true,
            "--accept-edits" => order.accepts_edits = true,
            "--truncate-to-timestamp" => {
                let time = words.next().and_then(|seconds| seconds.parse().ok());
                if time.is_none() {
                    terminal.say("Invalid timestamp, aborting...");
                    return Err(Failed);
                }
                order.until = time;
            }
            option if option.starts_with("--") => {
                terminal.say(format_args!("There is no option {option}\n\n{AOF_USAGE}"));
                return Err(Failed);
            }
            _ if file.is_none() => file = Some(args.len() - 1 - words.len()),
            _ => {
                file = None;
                break;
            }
        }
    }
    let Some(file) = file else {
        terminal.say(AOF_USAGE);
        return Err(Failed);
    };
    if order.accepts_edits && (order.fix || order.until.is_some()) {
        terminal.say("--accept-edits goes with no other option. Run the check once for each.");
        return Err(Failed);
    }
    aof::check(terminal, order, Path::new(&args[file]))
}

#[cfg(test)]
mod tests;
