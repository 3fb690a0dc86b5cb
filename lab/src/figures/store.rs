//! Runs the steps, and keeps the raw results of each in a folder of its own, so that an interrupted run can go on.
//!
//! A step that is done never runs again, whatever it has found. `origin.json` names the build and the machine, and
//! results of another origin are never added. The lab is no part of the origin, so a corrected one can use the results.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use redoubt_harness::binaries::{NODE_ENV, SENTINEL_ENV};
use redoubt_harness::compare::disks::files_under;
use redoubt_harness::compare::machine;
use redoubt_harness::error::{LabError, Result};
use redoubt_harness::json::read_json;
use redoubt_harness::json::write_json;
use redoubt_harness::process::describe;
use redoubt_harness::tool::output_of;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use tokio::io::{AsyncBufReadExt, AsyncRead, BufReader};
use tokio::process::{Child, Command};

use super::template::Step;
use super::{Options, SYSTEMS, read, write};

pub const PROGRAMS: [&str; 5] =
    ["redoubt-node", "redoubt-sentinel", "redoubt-vip-hook", "redoubtctl", "redoubt-proxy"];
const STEP_LIMIT: Duration = Duration::from_secs(30 * 60);
/// Larger data files are removed when their step is done. With a million keys, they would take many gigabytes.
const KEPT_BYTES: u64 = 5 << 20;
const LOG: &str = "lab.log";
/// The file that marks a step as done. It holds the step's recipe.
const DONE: &str = "done";

#[derive(PartialEq, Serialize, Deserialize)]
pub struct Origin {
    pub version: String,
    pub machine: String,
    checksum: String,
}

impl Origin {
    fn of(Options { build, target, .. }: &Options) -> Result<Origin> {
        let own = PROGRAMS.map(|name| (build.join(name), "run 'make lab', or say BUILD=folder"));
        let peers = SYSTEMS[1..].iter().map(|name| (target.join("peers").join(name), "run tests/peers"));
        let mut hash = Sha256::new();
        for (program, fix) in own.into_iter().chain(peers) {
            let unread =
                |error| LabError::Other(format!("cannot read {}: {error}; {fix}", program.display()));
            hash.update(fs::read(&program).map_err(unread)?);
        }
        let said = output_of(std::process::Command::new(build.join(PROGRAMS[0])).arg("--version"), "")?;
        let parts = said.trim_start_matches(PROGRAMS[0]).trim().split(" (");
        let machine = machine();
        Ok(Origin {
            version: Vec::from_iter(parts.filter(|part| !part.starts_with("speaks"))).join(" ("),
            machine: format!("{} with {} cores", machine.cpu, machine.cores),
            checksum: hex::encode(hash.finalize()),
        })
    }
}

/// The folder with the results of one build on one machine.
pub struct Store<'a> {
    pub folder: PathBuf,
    pub origin: Origin,
    options: &'a Options,
}

impl Store<'_> {
    pub fn open(options: &Options) -> Result<Store<'_>> {
        let (folder, origin) = (options.target.join("figures"), Origin::of(options)?);
        let file = folder.join("origin.json");
        if !file.exists() {
            fs::create_dir_all(&folder).map_err(LabError::file("create", &folder))?;
            write_json(&file, &origin)?;
        }
        let former: Origin = read_json(&file)?;
        if former != origin {
            return Err(LabError::Other(format!(
                "{} has results of another build or machine ({} on {}): name that build with BUILD=folder, or \
                 delete the results to begin anew",
                folder.display(),
                former.version,
                former.machine
            )));
        }
        Ok(Store { folder, origin, options })
    }

    pub fn has(&self, step: &Step) -> bool {
        read(&self.folder.join(&step.name).join(DONE)).is_ok_and(|recipe| recipe == step.recipe)
    }

    pub fn results<T: DeserializeOwned>(&self, step: &Step) -> Result<T> {
        let folder = self.folder.join(&step.name);
        read_json(&folder.join(if step.is_comparison() { "run/results.json" } else { "raw.json" })).map_err(
            |error| LabError::Other(format!("{error}; to measure again, delete {}", folder.display())),
        )
    }

    /// Advice about a step that has warned, as of a stalled machine.
    pub fn warning(&self, step: &Step) -> Option<String> {
        let (folder, line) = (self.folder.join(&step.name), self.logged(step, "Warning: ")?);
        Some(format!("{line} … (to measure again, delete {})", folder.display()))
    }

    fn logged(&self, step: &Step, start: &str) -> Option<String> {
        let log = read(&self.folder.join(&step.name).join(LOG)).ok()?;
        log.lines().find(|line| line.starts_with(start)).map(String::from)
    }

    /// Runs a step, and passes each line of its output to `say`. Fails unless the lab could measure all of it.
    pub async fn measure(&self, step: &Step, say: &dyn Fn(&str)) -> Result<()> {
        let folder = self.folder.join(&step.name);
        if folder.exists() {
            // The logs of an attempt that failed may be the only trace of a rare fault.
            let aside = format!("{}.before-{}", step.name, jiff::Timestamp::now().as_millisecond());
            fs::rename(&folder, self.folder.join(aside)).map_err(LabError::file("rename", &folder))?;
        }
        fs::create_dir_all(&folder).map_err(LabError::file("create", &folder))?;
        let (program, path) = (self.options.build.join("redoubt-lab"), folder.join(LOG));
        let log = File::create(&path).map_err(LabError::file("create", &path))?;
        let mut lab = Lab(self.command(&program, step).spawn().map_err(LabError::file("start", &program))?);
        let (output, errors) = (relay(lab.0.stdout.take(), &log, say), relay(lab.0.stderr.take(), &log, say));
        let ended = async { tokio::try_join!(lab.0.wait(), output, errors) };
        let failure = match tokio::time::timeout(STEP_LIMIT, ended).await {
            Ok(Ok((status, ..))) if status.success() => self.logged(step, "leaving out "),
            Ok(Ok((status, ..))) => Some(format!("the lab ended with {}", describe(status))),
            Ok(Err(error)) => Some(format!("cannot keep the lab's output: {error}")),
            Err(_) => Some(format!("the lab took more than {} minutes", STEP_LIMIT.as_secs() / 60)),
        };
        if let Some(failure) = failure {
            return Err(LabError::Other(format!("{failure}: see {}", path.display())));
        }
        write(&folder.join(DONE), &step.recipe)?;
        remove_large_data(&folder)
    }

    fn command(&self, lab: &Path, step: &Step) -> Command {
        let (Options { root, build, target, .. }, mut command) = (self.options, Command::new(lab));
        if let [words @ .., option, last] = &step.words[..]
            && last == "…"
        {
            command.args(words);
            if option == "--server" {
                command.arg(option).arg(format!("{}={}", SYSTEMS[0], build.join(PROGRAMS[0]).display()));
            }
            for peer in &SYSTEMS[1..] {
                command.arg(option).arg(format!("{peer}={}/peers/{peer}", target.display()));
            }
        } else {
            command.args(&step.words);
        }
        let (option, name) = if step.is_comparison() { ("--out", "run") } else { ("--json", "raw.json") };
        command.arg(option).arg(self.folder.join(&step.name).join(name)).current_dir(root);
        for (variable, place) in
            [("REDOUBT_TEST_PYTHON", "venv/bin/python"), ("REDOUBT_TEST_NODE_MODULES", "npm/node_modules")]
        {
            command.env(variable, std::env::var_os(variable).unwrap_or_else(|| target.join(place).into()));
        }
        // With these variables, the lab would measure other programs, or build them anew.
        command.env_remove(NODE_ENV).env_remove(SENTINEL_ENV).env_remove("CARGO");
        // Ctrl-C reaches only this process, which would otherwise see a failed step and begin the next.
        command.process_group(0).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }
}

/// The lab that runs a step. Dropping it sends SIGTERM, upon which it ends its servers and removes their files.
struct Lab(Child);

impl Drop for Lab {
    fn drop(&mut self) {
        if let Some(pid) = self.0.id() {
            // An error means that it has ended already.
            let _ = kill(Pid::from_raw(pid as i32), Signal::SIGTERM);
        }
    }
}

async fn relay(pipe: Option<impl AsyncRead + Unpin>, mut log: &File, say: &dyn Fn(&str)) -> io::Result<()> {
    let mut lines = BufReader::new(pipe.ok_or(io::ErrorKind::BrokenPipe)?).lines();
    while let Some(line) = lines.next_line().await? {
        writeln!(log, "{line}")?;
        say(&line);
    }
    Ok(())
}

fn remove_large_data(folder: &Path) -> Result<()> {
    for file in files_under(folder)? {
        let is_data = file.extension().is_some_and(|ending| ending == "aof" || ending == "rdb");
        if is_data && file.metadata().is_ok_and(|about| about.len() > KEPT_BYTES) {
            fs::remove_file(&file).map_err(LabError::file("remove", &file))?;
        }
    }
    Ok(())
}
