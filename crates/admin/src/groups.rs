//! The groups of a set of hosts, as their files show them.
//!
//! The first group has `redoubtctl.conf`, and each further one has `groups/NAME/redoubtctl.conf` beside that. So a host's
//! `/etc/redoubt` lists the groups just as its folder in the folder of `init` does.

use std::path::{Path, PathBuf};

use crate::access::{self, Access};
use crate::terminal::{joined, printable};
use crate::{Error, Kind, Result};

/// The folder with a folder for each further group.
pub const FOLDER: &str = "groups";
/// The name of a first group that is a cluster. Under Sentinels, a group has its master's name.
pub const FIRST_CLUSTER: &str = "cluster";
const FILE: &str = "redoubtctl.conf";

/// A master with its replicas, or a cluster.
#[derive(Clone, Debug)]
pub struct Group {
    /// The name by which `--group` chooses it.
    pub name: String,
    /// Its `redoubtctl.conf`.
    pub file: PathBuf,
    /// Whether it does without Sentinels.
    pub is_cluster: bool,
}

/// The groups around the file or folder of `--config`, or around the default file. There are none without a further one.
pub fn around(config: Option<&Path>) -> Result<Vec<Group>> {
    let file = access::find(config)?.unwrap_or_else(|| access::SYSTEM_FILE.into());
    if !file.ends_with(FILE) {
        return Ok(Vec::new());
    }
    let root = root_of(&file);
    let mut files = Vec::new();
    for entry in root.join(FOLDER).read_dir().into_iter().flatten().flatten() {
        files.push((Some(entry.file_name().to_string_lossy().into_owned()), entry.path().join(FILE)));
    }
    let is_used = |file: &Path| file.metadata().is_ok_and(|it| it.len() > 0);
    files.retain(|(_, file)| is_used(file));
    if !files.is_empty() && is_used(&root.join(FILE)) {
        files.push((None, root.join(FILE)));
    }
    files.sort();
    let mut groups = Vec::new();
    for (name, file) in files {
        let master = Access::load(Some(&file))?.master_name;
        let is_cluster = master.is_none();
        groups.push(Group { name: name.or(master).unwrap_or(FIRST_CLUSTER.into()), file, is_cluster });
    }
    Ok(groups)
}

/// The name of the further group to which a `redoubtctl.conf` belongs.
pub fn owner_of(file: &Path) -> Option<&str> {
    let folder = file.parent()?;
    if folder.parent()?.ends_with(FOLDER) { folder.file_name()?.to_str() } else { None }
}

/// The host's folder that has this `redoubtctl.conf`, of whichever group.
pub fn root_of(file: &Path) -> &Path {
    let depth = if owner_of(file).is_some() { 3 } else { 1 };
    file.ancestors().nth(depth).unwrap_or(Path::new(""))
}

/// The group of this name, or the only one. `how` says how a name is given.
pub fn choose<'a>(groups: &'a [Group], name: Option<&str>, how: &str) -> Result<&'a Group> {
    let found = match (name, groups) {
        (Some(name), _) => groups.iter().find(|group| group.name == name),
        (None, [only]) => Some(only),
        (None, _) => None,
    };
    found.ok_or_else(|| {
        let all = joined(groups.iter().map(|group| &group.name), ", ");
        let text = match name {
            Some(name) => format!("There is no group {name}. The groups are {all}."),
            None => format!("These hosts have several groups: {all}. Name one {how}."),
        };
        Error::new(Kind::Usage, printable(&text))
    })
}

/// Splits `PATH:GROUP`, unless a file has that whole name.
pub fn split(word: &Path) -> (&Path, Option<&str>) {
    match word.to_str().and_then(|word| word.rsplit_once(':')) {
        Some((path, name)) if !word.exists() && Path::new(path).exists() => (path.as_ref(), Some(name)),
        _ => (word, None),
    }
}

/// The `redoubtctl.conf` or folder that `PATH` or `PATH:GROUP` stands for.
pub fn file_of(word: &Path) -> Result<PathBuf> {
    let (path, name) = split(word);
    let groups = around(Some(path))?;
    if groups.is_empty() {
        return demand_only(Some(path), name).map(|()| path.into());
    }
    let how = format!("after a colon, as in {}:{}", path.display(), groups[0].name);
    Ok(choose(&groups, name.or(owner_of(path)), &how)?.file.clone())
}

/// Fails unless `name` is that of the only group.
pub fn demand_only(config: Option<&Path>, name: Option<&str>) -> Result {
    let Some(name) = name else { return Ok(()) };
    let access = Access::load(config)?;
    let Some(file) = access.file else {
        return Err(Error::new(Kind::Usage, "--group needs the folder of `init`. Pass it as --config."));
    };
    let is_cluster = access.master_name.is_none();
    let only = Group { name: access.master_name.unwrap_or(FIRST_CLUSTER.into()), file, is_cluster };
    choose(&[only], Some(name), "").map(drop)
}
