//! The folder of `init` on disk. Its secrets may be the last copy, so each file is replaced in one step, and none is deleted.

pub mod adopt;
pub mod archive;
pub mod blueprint;
pub mod cache;
pub mod certificates;
mod clients;
pub mod files;
pub mod groups;
pub mod includes;
pub mod key;
pub mod lens;
mod members;
mod requests;
pub mod resources;
pub mod seen;
pub mod settings;
mod simple_login;
pub mod sites;
pub mod texts;
pub mod virtual_ip;
pub mod volume;
pub mod zones;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

use redoubt_admin::terminal::{joined, shell_word};
use redoubt_net::tls::authority::Authority;
use redoubt_wire::input::decoded;

use self::blueprint::{Blueprint, FEWEST_HOSTS, Host};
use self::files::{BLUEPRINT, CA_CERTIFICATE, CA_KEY, EARLIER, Files};
use self::groups::{Group, Groups};

pub const USUAL_FOLDER: &str = "redoubt-hosts";
/// The start of the name of each authority that this tool makes.
const AUTHORITY_NAME: &str = "Redoubt CA";
/// The file that keeps git from adding the folder's secrets to a repository around it, and its text.
const IGNORE_ALL: [&str; 2] = [".gitignore", "# This folder has keys and passwords.\n*\n"];

/// The folder's errors are all of one kind, so their text is enough.
pub type Result<T = ()> = std::result::Result<T, String>;

/// A folder in memory, as one of its groups sees it.
#[derive(Clone)]
pub struct Folder {
    pub path: PathBuf,
    pub groups: Groups,
    pub blueprint: Blueprint,
    /// The files of the blueprint's hosts, by their names.
    pub hosts: BTreeMap<String, Files>,
    /// The files beside the hosts' folders that are to be written.
    pub shared: Files,
    /// Those of the groups that were shown before, by their paths.
    placed: Files,
    /// All hosts that had a folder when this one was read, each with its files.
    on_disk: Vec<(Host, Files)>,
    /// Those, and the hosts that have left before.
    pub ever: Vec<Host>,
    /// Why some of the operator's own files were not read. Only `deploy` needs them.
    pub unread: Vec<String>,
    /// The virtual IP was taken away, so the agents' files are empty. `hosts` lacks them.
    pub has_retired_agents: bool,
}

impl Folder {
    pub fn new(path: &Path, blueprint: Blueprint) -> Folder {
        Folder {
            path: path.into(),
            groups: Groups::of(blueprint.clone()),
            blueprint,
            hosts: BTreeMap::new(),
            shared: Files::from([IGNORE_ALL.map(String::from).into()]),
            placed: Files::new(),
            on_disk: Vec::new(),
            ever: Vec::new(),
            unread: Vec::new(),
            has_retired_agents: false,
        }
    }

    /// A folder with these groups and no files, which shows the first of them.
    pub fn of_groups(path: &Path, all: Vec<Group>) -> Folder {
        let folder = Folder::new(path, all[0].blueprint.clone());
        Folder { groups: Groups::of_all(all), ..folder }
    }

    /// The folder in which `file` belongs to a host, if there is one.
    pub fn around(file: &Path) -> Option<PathBuf> {
        let folder = redoubt_admin::groups::root_of(&file.canonicalize().ok()?).parent()?.to_owned();
        folder.join(BLUEPRINT).exists().then_some(folder)
    }

    /// That folder, with the group whose `redoubtctl.conf` this is.
    pub fn of_file(file: &Path) -> Option<Result<Folder>> {
        let (path, file) = (Folder::around(file)?, file.canonicalize().ok()?);
        Some(Folder::read(&path).and_then(|mut folder| {
            let first = folder.groups.iter().find(|it| it.is_first).map(|it| it.name.clone());
            let owner = redoubt_admin::groups::owner_of(&file).map(String::from).or(first);
            folder.choose(&owner.unwrap_or_default()).map(|()| folder)
        }))
    }

    /// Reads a folder, and shows a group that has all hosts and all shared files.
    pub fn read(path: &Path) -> Result<Folder> {
        Folder::read_group(path, None)
    }

    pub fn read_group(path: &Path, name: Option<&str>) -> Result<Folder> {
        let fix =
            "Name the folder that `redoubtctl init --mode …` wrote. If it is lost, run `redoubtctl rebuild`";
        let mut groups = Groups::parse(&read(path, BLUEPRINT, fix)?)
            .map_err(|why| format!("{} is damaged: {why}", path.join(BLUEPRINT).display()))?;
        let (mut unread, blueprints) =
            (Vec::new(), Vec::from_iter(groups.iter().map(|it| it.blueprint.clone())));
        blueprints.iter().try_for_each(Blueprint::check_names)?;
        for host in BTreeSet::from_iter(blueprints.iter().flat_map(|it| &it.hosts).map(|host| &host.name)) {
            groups.take_files(host, read_all(&path.join(host), &mut unread)?);
        }
        let earlier = path.join(EARLIER).read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
        let mut folder = Folder {
            groups,
            unread,
            // An operator may have deleted `.gitignore`, to keep the folder in an encrypted repository.
            shared: Files::new(),
            on_disk: hosts_in(path),
            ever: earlier
                .chain([path.into()])
                .flat_map(|path| hosts_in(&path))
                .map(|(host, _)| host)
                .collect(),
            ..Folder::new(path, blueprints[0].clone())
        };
        folder.show(0);
        let name = name.map_or_else(|| folder.group_names().remove(0), String::from);
        if name != folder.group_name() {
            folder.choose(&name)?;
        }
        Ok(folder)
    }

    /// Makes the blueprint say what the group's files say, which the operator may have edited.
    fn follow_files(&mut self) {
        self.follow_virtual_ip();
        self.follow_zones();
        let first = files::node(self.blueprint.ports[0]);
        let with_data = Vec::from_iter(self.hosts.values().filter(|own| own.contains_key(&first)));
        if !with_data.is_empty() {
            self.blueprint.is_cache = !self.blueprint.appendonly
                && with_data.iter().all(|own| includes::settings(own, &first).is_of_cache());
        }
    }

    /// Fails unless each host has files that its members only read.
    pub fn demand_declared(&self) -> Result {
        if self.hosts.values().all(files::are_declared) {
            return Ok(());
        }
        Err(format!(
            "{} is from release 0.2, or lacks files. Run `{}` first.",
            self.path.display(),
            self.deploy_command()
        ))
    }

    /// The files that differ from those on disk.
    pub fn changes(&self) -> Result<Files> {
        let mut all = Files::from_iter(self.placed.clone().into_iter().chain(self.placed_shared()));
        all.insert(BLUEPRINT.into(), self.stored()?);
        for (host, own) in &self.whole() {
            all.extend(own.iter().map(|(name, text)| (format!("{host}/{name}"), text.clone())));
        }
        all.retain(|name, text| !fs::read(self.path.join(name)).is_ok_and(|old| old == text.as_bytes()));
        Ok(all)
    }

    pub fn save(&self) -> Result {
        self.writes()?.into_iter().try_for_each(|file| write(&self.path, &[file].into()))
    }

    /// The changes in an order in which the hosts' revisions differ until all are written. The blueprint comes before a new
    /// host's files, which would pass for those of a former host, and an authority before its certificates.
    pub fn writes(&self) -> Result<Vec<(String, String)>> {
        let (mut all, shared) = (Vec::from_iter(self.changes()?), self.placed_shared());
        let is_revision = |name: &str| name.split_once('/').is_some_and(|(_, name)| name == files::REVISION);
        let first = all.iter().map(|(name, _)| name.clone()).find(|name| is_revision(name));
        all.sort_by_key(|(name, _)| match name {
            _ if name == IGNORE_ALL[0] || name == BLUEPRINT => 0,
            _ if Some(name) == first.as_ref() => 1,
            _ if shared.contains_key(name) || self.placed.contains_key(name) => 2,
            _ => 3 + u8::from(is_revision(name)),
        });
        Ok(all)
    }

    pub fn revision(&self) -> Vec<&str> {
        self.hosts.values().map(files::revision).max_by_key(Vec::len).unwrap_or_default()
    }

    /// Notes a change that an earlier copy of the folder must not undo.
    pub fn raise_revision(&mut self) {
        let earlier = String::from_iter(self.revision().iter().flat_map(|id| [id, "\n"]));
        let text = format!("{earlier}{:016x}\n", rand::random::<u64>());
        self.hosts
            .values_mut()
            .filter(|own| !own.is_empty())
            .for_each(|own| drop(own.insert(files::REVISION.into(), text.clone())));
        self.pass_revision_on(&text);
    }

    /// Copies those of these files that exist, before they are replaced.
    pub fn keep_copies(&self, names: impl IntoIterator<Item = String>) -> Result {
        let present = names
            .into_iter()
            .filter_map(|name| Some((name.clone(), fs::read_to_string(self.path.join(name)).ok()?)));
        write(&self.place_for_earlier(), &present.collect())
    }

    fn place_for_earlier(&self) -> PathBuf {
        self.path.join(EARLIER).join(redoubt_history::unix_ms().to_string())
    }

    /// Takes hosts out of the blueprint and of all lists. A host that an earlier run has taken out is no mistake.
    pub fn drop_hosts(&mut self, names: &[String]) -> Result {
        self.drop_hosts_of_group(names)?;
        if names.is_empty() {
            Ok(())
        } else {
            self.for_other_groups(|other| other.drop_hosts_of_group(names))
        }
    }

    fn drop_hosts_of_group(&mut self, names: &[String]) -> Result {
        let listed = self.groups.iter().flat_map(|group| group.blueprint.hosts.clone());
        let known = Vec::from_iter(listed.chain(self.ever.clone()));
        for name in names {
            if !known.iter().any(|host| host.is_called(name)) {
                let hosts = joined(&self.blueprint.hosts, ", ");
                return Err(format!("--remove {name}: the hosts are {hosts}."));
            }
            let has_left =
                !self.blueprint.hosts.iter().chain(&self.hosts_on_disk()).any(|host| host.is_called(name));
            if has_left {
                continue;
            }
            self.demand_known_masters("--remove")?;
            self.blueprint.hosts.retain(|host| !host.is_called(name));
            if self.blueprint.hosts.len() < FEWEST_HOSTS {
                return Err(format!(
                    "--remove {name}: {FEWEST_HOSTS} hosts have to remain, since a failover needs a majority. Replace it with \
                     `redoubtctl init --join FOLDER --replaces {name} NEW`."
                ));
            }
            self.blueprint.check()?;
            self.list_members(&[], false)?;
        }
        Ok(())
    }

    /// The hosts that had files of this group when the folder was read.
    fn hosts_on_disk(&self) -> Vec<Host> {
        let name = self.lens().path_of(files::CTL);
        self.on_disk.iter().filter(|(_, all)| all.contains_key(&name)).map(|(host, _)| host.clone()).collect()
    }

    /// The hosts that still have their folders, and are not in the blueprint.
    pub fn former_hosts(&self) -> Vec<Host> {
        let mut hosts = self.hosts_on_disk();
        hosts.retain(|host| {
            self.blueprint.hosts.iter().all(|own| own.address != host.address && own.name != host.name)
        });
        hosts
    }

    /// Moves the folder of a host that has left out of the way.
    pub fn retire(&self, host: &Host) -> Result {
        // A host that has come back has no folder, and its name may be its successor's by now.
        if !self.hosts_on_disk().contains(host) {
            return Ok(());
        }
        self.move_away(std::slice::from_ref(&host.name))
    }

    /// Moves those of these files and folders that exist to the earlier ones.
    pub fn move_away(&self, names: &[String]) -> Result {
        let place = self.place_for_earlier();
        for name in names.iter().filter(|name| self.path.join(name).exists()) {
            let (from, to) = (self.path.join(name), place.join(name));
            let made = DirBuilder::new().recursive(true).mode(0o700).create(to.parent().unwrap_or(&place));
            let moved = made.and_then(|()| fs::rename(&from, to));
            moved.map_err(|error| format!("Cannot move {} away: {error}.", from.display()))?;
        }
        Ok(())
    }

    /// The text of a file for applications, as it is on disk.
    pub fn of_applications(&self, name: &str) -> Option<String> {
        read(&self.application_path(), name, "").ok()
    }

    pub fn deploy_command(&self) -> String {
        let path = self.path.to_string_lossy();
        format!("redoubtctl deploy {}{}", if path.starts_with('-') { "./" } else { "" }, shell_word(&path))
    }
}

fn hosts_in(folder: &Path) -> Vec<(Host, Files)> {
    let host = |entry: fs::DirEntry| {
        let name = entry.file_name().into_string().ok().filter(|name| files::is_managed(name))?;
        let is_host =
            [files::CTL, redoubt_admin::groups::FOLDER].iter().any(|it| entry.path().join(it).exists());
        let own = is_host.then(|| read_all(&entry.path(), &mut Vec::new()))?.ok()?;
        Some((Host::new(name, files::address_in(&own)?), own))
    };
    folder.read_dir().into_iter().flatten().flatten().filter_map(host).collect()
}

/// The files of a host, which has none if its folder is missing.
fn read_all(folder: &Path, unread: &mut Vec<String>) -> Result<Files> {
    let failed = |error: io::Error| format!("Cannot read {}: {error}.", folder.display());
    let (mut all, fix) = (Files::new(), "A host's folder may hold only text files");
    let entries = match folder.read_dir() {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(all),
        entries => entries.map_err(failed)?,
    };
    for entry in entries {
        let name = entry.map_err(failed)?.file_name().to_string_lossy().into_owned();
        if !files::is_managed(&name) {
            continue;
        }
        if folder.join(&name).is_dir() {
            all.extend(
                read_all(&folder.join(&name), unread)?
                    .into_iter()
                    .map(|(inner, text)| (format!("{name}/{inner}"), text)),
            );
        } else {
            match read(folder, &name, fix) {
                Err(why) if !files::has_settings(&name) => unread.push(why),
                text => drop(all.insert(name, text?)),
            }
        }
    }
    Ok(all)
}

/// Fails unless the folder is missing or empty.
pub fn demand_unused(folder: &Path) -> Result {
    match fs::read_dir(folder).map(|mut entries| entries.next().is_none()) {
        Ok(true) => Ok(()),
        Ok(false) if folder.join(BLUEPRINT).exists() => Err(format!(
            "{0} has the secrets of a deployment, and stays as it is. For a further host of it, pass --join {0}. To change \
             it, pass --change {0}. For a new deployment, pass --out with another folder.",
            folder.display()
        )),
        Ok(false) => Err(format!(
            "{} has files, which stay as they are. Move it away, and run this again.",
            folder.display()
        )),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(error) => Err(format!("{} cannot be used as a folder: {error}", folder.display())),
    }
}

/// Writes files. Only their owner can read new ones, unless they are certificates.
pub fn write(folder: &Path, files: &Files) -> Result {
    for (name, text) in files {
        let path = folder.join(name);
        let put = || -> io::Result<()> {
            if let Ok(present) = path.canonicalize() {
                return redoubt_wire::replace::replace(&present, text.as_bytes()).map(drop);
            }
            let parent = path.parent().unwrap_or(folder);
            DirBuilder::new().recursive(true).mode(0o700).create(parent)?;
            let mode = if name.ends_with(".crt") { 0o644 } else { 0o600 };
            let mut new =
                tempfile::Builder::new().permissions(fs::Permissions::from_mode(mode)).tempfile_in(parent)?;
            new.write_all(text.as_bytes())?;
            new.as_file().sync_all()?;
            Ok(new.persist_noclobber(&path).map(drop)?)
        };
        put().map_err(|error| {
            format!(
                "Cannot write {}: {error}. The folder is incomplete until this command has run to its end.",
                path.display()
            )
        })?;
    }
    Ok(())
}

pub fn read_authority(folder: &Path) -> Result<Authority> {
    let fix = "Certificates need the deployment's authority. Put the file back, or run `redoubtctl cert renew --new-authority`. If it is your company's, run `redoubtctl cert request`";
    let (certificate, key) = (read(folder, CA_CERTIFICATE, fix)?, read(folder, CA_KEY, fix)?);
    if let Some(end) = files::in_certificate(&certificate, |it| it.validity().not_after)
        && end < x509_parser::time::ASN1Time::now()
    {
        return Err(format!(
            "The authority in {} expired on {}, so no host would accept what it signs. Make a new one with \
             `redoubtctl cert renew --new-authority {}`, and take the steps that this prints.",
            folder.join(CA_CERTIFICATE).display(),
            end.to_datetime().date(),
            shell_word(&folder.to_string_lossy())
        ));
    }
    Authority::open(&certificate, &key)
        .map_err(|error| format!("Cannot use {CA_CERTIFICATE} and {CA_KEY} in {}: {error}", folder.display()))
}

fn read(folder: &Path, name: &str, fix: &str) -> Result<String> {
    let path = folder.join(name);
    let bytes = redoubt_wire::input::read(&path)
        .map_err(|error| format!("Cannot read {}: {error}. {fix}.", path.display()))?;
    let text = String::from_utf8(decoded(&bytes).into_owned()).ok().filter(|text| !text.contains('\0'));
    text.ok_or_else(|| format!("{} is no text in UTF-8. {fix}.", path.display()))
}

pub fn new_authority() -> Result<Authority> {
    // The name tells the authorities of two deployments apart in an application that trusts both.
    Authority::new(&format!("{AUTHORITY_NAME} {:08x}", rand::random::<u32>()))
        .map_err(|error| format!("Cannot make a certificate authority: {error}"))
}

#[derive(Clone, Debug, clap::Args)]
pub struct SshFlag {
    /// The command that logs in to a host, as root or as a user with sudo, such as 'ssh -l admin -i key'
    #[arg(long, value_name = "WORDS", default_value = "ssh", env = "REDOUBTCTL_SSH")]
    pub ssh: String,
}
