//! The Debian packages that `deploy --packages` installs.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use redoubt_admin::terminal::joined;
use redoubt_admin::{Result, error};

use super::plan::{Machine, Site};

pub struct Packages {
    pub folder: PathBuf,
    pub version: String,
    pub architectures: BTreeSet<String>,
}

impl Packages {
    /// Finds the packages by their names, as `make deb` leaves them.
    pub fn find(folder: &Path) -> Result<Packages> {
        let shown = folder.display();
        let entries = folder
            .read_dir()
            .map_err(|why| error!("--packages {shown}: {why}. Name the folder of `make deb`."))?;
        let names =
            Vec::from_iter(entries.flatten().filter_map(|entry| entry.file_name().into_string().ok()));
        let endings = names.iter().filter_map(|name| name.strip_prefix("redoubt_"));
        let pairs = endings.filter(|ending| names.contains(&format!("redoubtctl_{ending}")));
        let (versions, architectures): (BTreeSet<_>, _) = pairs
            .filter_map(|ending| ending.strip_suffix(".deb")?.split_once('_'))
            .map(|(version, architecture)| (version, architecture.to_owned()))
            .unzip();
        match Vec::from_iter(versions)[..] {
            [version] => Ok(Packages { folder: folder.into(), version: version.into(), architectures }),
            [] => Err(error!("{shown} lacks redoubt_*.deb or its redoubtctl_*.deb. `make deb` builds them.")),
            ref all => Err(error!("{shown} has the versions {}. Leave one there.", joined(all, " and "))),
        }
    }

    fn read(&self, name: &str, architecture: &str) -> Result<Vec<u8>> {
        let path = self.folder.join(format!("{name}_{}_{architecture}.deb", self.version));
        std::fs::read(&path).map_err(|why| error!("Cannot read {}: {why}.", path.display()))
    }
}

impl Site {
    /// The contents of the packages, if a host lacks them.
    pub fn packages_for(&self, machine: &Machine) -> Result<Vec<Vec<u8>>> {
        match &self.packages {
            Some(packages) if self.lacks_packages(machine) => ["redoubtctl", "redoubt"]
                .iter()
                .map(|name| packages.read(name, &machine.facts.architecture))
                .collect(),
            _ => Ok(Vec::new()),
        }
    }
}

/// Whether programs of this version keep their state in their files. Release 0.2 calls itself 0.1.0.
pub fn is_classic(version: &str) -> bool {
    version.starts_with("0.1.") || version.starts_with("0.2.")
}
