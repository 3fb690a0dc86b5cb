//! `data-guard FOLDER check|note NAME`: whether the member with the file `FOLDER/NAME.conf` may start. The units call it
//! through `configs/systemd/data-guard`. Like `write-pages`, it is no verb of the command line.
//!
//! After a start, `note` writes the member's data folder into `NAME.conf.had-data`. Before a start, `check` holds the member
//! back if those data are gone, and no others run from which they could come. A member that is held back does not listen.
//! So one emptied host starts and copies the others, while hosts that are all empty wait for the operator, and found no
//! empty deployment. systemd tries the start again, and so finds a volume that has been mounted meanwhile.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use redoubt_admin::link::Address;
use redoubt_admin::terminal::joined;
use redoubt_admin::{Error, Result, error, groups};
use redoubt_wire::directives::{self, Directive};

use crate::ctl::side_by_side;
use crate::folder::files::{self, CTL, REVISION};
use crate::folder::settings::Settings;

const TIME_TO_CONNECT: Duration = Duration::from_secs(2);

pub fn run(etc: &Path, action: &str, name: &str) -> ExitCode {
    let outcome = match (action, Guarded::find(etc, name)) {
        ("check", Some(member)) => member.check(listens),
        ("note", Some(member)) => member.note(),
        ("check" | "note", None) => Ok(()),
        _ => Err(error!("data-guard has no action `{action}`. Write `check` or `note`.")),
    };
    let Err(why) = outcome else { return ExitCode::SUCCESS };
    // A full journal must not change the answer.
    drop(writeln!(io::stderr(), "{why}"));
    why.exit_code().into()
}

/// A member of a deployment of `init` that needs its data folder.
struct Guarded<'a> {
    etc: &'a Path,
    name: &'a str,
    folder: PathBuf,
}

impl<'a> Guarded<'a> {
    fn find(etc: &'a Path, name: &'a str) -> Option<Guarded<'a>> {
        if !etc.join(REVISION).exists() {
            return None;
        }
        // The member refuses a file that cannot be read, and says why. But it may see an included file that the guard does
        // not, such as a credential of systemd.
        let path = etc.join(format!("{name}.conf"));
        let read = directives::reread(&path, &fs::read(&path).ok()?).ok()?;
        let lines = read.directives;
        let own = settings(&lines);
        let keeps_cluster_in_folder = own.is_on("cluster-enabled")
            && !own.value("cluster-config-file").is_some_and(|file| Path::new(&file).starts_with(etc));
        if own.is_of_cache() && !keeps_cluster_in_folder {
            return None;
        }
        let named = lines.iter().rfind(|line| line.name == "dir").and_then(|line| line.args.first());
        let folder = std::path::absolute(named.map_or(".".as_ref(), |it| OsStr::from_bytes(it))).ok()?;
        let mut member = Guarded { etc, name, folder: folder.components().collect() };
        if named.is_none() && !read.errors.is_empty() {
            // The hidden file may have the `dir`.
            member.folder = member.noted_folder().unwrap_or(member.folder);
        }
        Some(member)
    }

    fn check(&self, listens: impl Fn(&Address) -> bool + Sync) -> Result {
        let Some(former) = self.noted_folder() else { return Ok(()) };
        let (name, folder, etc) = (self.name, self.folder.display(), self.etc.display());
        if has_data(&self.folder) {
            Ok(())
        } else if has_data(&former) {
            Err(Error::no(format!(
                "{name} does not start: its data are in {}, and its 'dir' is now {folder}. Move them there, or undo that change.",
                former.display()
            )))
        } else if self.others_run(listens) {
            Ok(())
        } else {
            Err(Error::no(format!(
                "{name} does not start: it has had data, {folder} is missing or empty, and too few others run to copy them from. \
                 If a volume is not mounted, add it to /etc/fstab on each host, and reboot them. \
                 If the data are gone for good, run 'sudo rm {etc}/*.had-data' on each host, and then 'redoubtctl status'."
            )))
        }
    }

    /// Whether most voters run, and for a node also another node.
    fn others_run(&self, listens: impl Fn(&Address) -> bool + Sync) -> bool {
        let ctl = self.ctl();
        let listed = ctl.get("address").into_iter().flat_map(|line| &line.words);
        let voters: Vec<Address> = listed.filter_map(|word| word.parse().ok()).collect();
        let running = |all: &[Address]| side_by_side(all, 256, &listens).into_iter().filter(|it| *it).count();
        if running(&voters) * 2 <= voters.len() {
            return false;
        }
        match files::port_of(&format!("{}.conf", self.name)) {
            Some(port) if ctl.has("master-name") => {
                running(&Vec::from_iter(voters.into_iter().map(|voter| Address { port, ..voter }))) > 0
            }
            // In a cluster, the voters are the nodes.
            _ => true,
        }
    }

    /// A `redoubtctl.conf` that lists this member's voters. All groups under Sentinels have the same.
    fn ctl(&self) -> Settings {
        let (first, port) = (self.etc.join(CTL), files::port_of(&format!("{}.conf", self.name)));
        let load = |file: &Path| settings(&directives::load(file).unwrap_or_default());
        let mut found = None;
        for group in groups::around(Some(&first)).unwrap_or_default() {
            let file = load(&group.file);
            if !group.is_cluster {
                found = Some(file);
            } else if port.is_some_and(|port| files::ports_listed(&file).contains(&port)) {
                return file;
            }
        }
        found.unwrap_or_else(|| load(&first))
    }

    fn note(&self) -> Result {
        if self.noted_folder().as_ref() == Some(&self.folder) || !has_data(&self.folder) {
            return Ok(());
        }
        let path = self.path_of_note();
        let write = || {
            fs::write(&path, [self.folder.as_os_str().as_bytes(), b"\n"].concat())?;
            File::open(&path)?.sync_all()?;
            File::open(self.etc)?.sync_all()
        };
        write().map_err(|why| {
            let (path, name) = (path.display(), self.name);
            error!(
                "Cannot write {path}: {why}. Make it writable, or {name} will not wait for a missing volume."
            )
        })
    }

    fn noted_folder(&self) -> Option<PathBuf> {
        let text = fs::read(self.path_of_note()).ok()?;
        let line = text.strip_suffix(b"\n").unwrap_or(&text);
        (!line.is_empty()).then(|| OsStr::from_bytes(line).into())
    }

    fn path_of_note(&self) -> PathBuf {
        self.etc.join(format!("{}.conf.had-data", self.name))
    }
}

fn settings(lines: &[Directive]) -> Settings {
    Settings::parse("", &joined(lines.iter().map(Directive::to_line), "\n"))
}

fn listens(Address { host, port }: &Address) -> bool {
    let mut places = (host.as_str(), *port).to_socket_addrs().into_iter().flatten();
    places.any(|place| TcpStream::connect_timeout(&place, TIME_TO_CONNECT).is_ok())
}

/// Whether a folder has a file that is not empty, at any depth and also behind a link.
fn has_data(folder: &Path) -> bool {
    let (mut waiting, mut seen) = (vec![folder.to_owned()], BTreeSet::new());
    while let Some(path) = waiting.pop() {
        let Ok(found) = path.metadata() else { continue };
        if found.is_file() && found.len() > 0 {
            return true;
        }
        if found.is_dir() && !path.ends_with("lost+found") && seen.insert((found.dev(), found.ino())) {
            waiting.extend(path.read_dir().into_iter().flatten().flatten().map(|entry| entry.path()));
        }
    }
    false
}
