//! The Debian packages and RPMs that `deploy --packages` installs.

use std::collections::BTreeSet;
use std::fmt;
use std::path::{Path, PathBuf};

use redoubt_admin::terminal::{joined, printable};
use redoubt_admin::{Result, error};

use super::plan::{Machine, Site};

pub struct Packages {
    pub folder: PathBuf,
    pub version: String,
    pub platforms: BTreeSet<Platform>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    #[default]
    Debian,
    Rpm,
}

/// The packages that a host can install.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Platform {
    pub kind: Kind,
    pub architecture: String,
}

impl Platform {
    /// The version and the platform, if this is a file of the package `redoubtctl`.
    fn of_file(name: &str) -> Option<(&str, Platform)> {
        let (kind, (version, architecture)) = match name.rsplit_once('.')? {
            (stem, "deb") => (Kind::Debian, stem.strip_prefix("redoubtctl_")?.split_once('_')?),
            (stem, "rpm") => (Kind::Rpm, stem.strip_prefix("redoubtctl-")?.split_once("-1.")?),
            _ => return None,
        };
        Some((version, Platform { kind, architecture: architecture.into() }))
    }

    fn file(&self, package: &str, version: &str) -> String {
        match self.kind {
            Kind::Debian => format!("{package}_{version}_{}.deb", self.architecture),
            Kind::Rpm => format!("{package}-{version}-1.{}.rpm", self.architecture),
        }
    }
}

impl fmt::Display for Platform {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = if self.kind == Kind::Rpm { "RPMs" } else { "Debian packages" };
        write!(out, "{kind} for {}", printable(&self.architecture))
    }
}

impl Packages {
    /// Finds the packages by their names, as `make deb` and `make release` leave them.
    pub fn find(folder: &Path) -> Result<Packages> {
        let shown = folder.display();
        let entries = folder.read_dir().map_err(|why| {
            error!("--packages {shown}: {why}. Name the folder of `make deb` or `make release`.")
        })?;
        let names =
            Vec::from_iter(entries.flatten().filter_map(|entry| entry.file_name().into_string().ok()));
        let (versions, platforms): (BTreeSet<_>, BTreeSet<_>) = names
            .iter()
            .filter_map(|name| Platform::of_file(name))
            .filter(|(version, platform)| names.contains(&platform.file("redoubt", version)))
            .unzip();
        match Vec::from_iter(versions)[..] {
            [version] => Ok(Packages { folder: folder.into(), version: version.into(), platforms }),
            [] => Err(error!(
                "{shown} lacks the package redoubt or its redoubtctl, as .deb or .rpm. `make deb` or `make release` builds them."
            )),
            ref all => Err(error!("{shown} has the versions {}. Leave one there.", joined(all, " and "))),
        }
    }

    fn read(&self, name: &str, platform: &Platform) -> Result<Vec<u8>> {
        let path = self.folder.join(platform.file(name, &self.version));
        std::fs::read(&path).map_err(|why| error!("Cannot read {}: {why}.", path.display()))
    }
}

impl Site {
    /// The contents of the packages, if a host lacks them.
    pub fn packages_for(&self, machine: &Machine) -> Result<Vec<Vec<u8>>> {
        match &self.packages {
            Some(packages) if self.lacks_packages(machine) => ["redoubtctl", "redoubt"]
                .iter()
                .map(|name| packages.read(name, &machine.facts.platform))
                .collect(),
            _ => Ok(Vec::new()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::site;
    use super::*;

    #[test]
    fn each_host_gets_its_kind_of_packages_or_is_told_what_is_missing() {
        let (mut site, folder) = (site("sentinel"), tempfile::tempdir().unwrap());
        let add = |names: &[&str]| {
            names.iter().for_each(|name| std::fs::write(folder.path().join(name), name).unwrap());
            Packages::find(folder.path()).ok()
        };
        let debs = ["redoubtctl_1.1.0_amd64.deb", "redoubt_1.1.0_amd64.deb"];
        let rpms = ["redoubtctl-1.1.0-1.x86_64.rpm", "redoubt-1.1.0-1.x86_64.rpm"];
        site.machines[0].facts.platform = Platform { kind: Kind::Debian, architecture: "amd64".into() };
        site.machines[1].facts.platform = Platform { kind: Kind::Rpm, architecture: "x86_64".into() };
        assert!(add(&[rpms[0], "redoubt-lab-1.1.0-1.x86_64.rpm", "redoubt-1.1.0.tgz"]).is_none());
        site.packages = add(&debs);
        let said = site.objections().join("\n");
        for part in
            ["10.0.0.2 needs RPMs for x86_64", "only Debian packages for amd64", "10.0.0.3 has neither"]
        {
            assert!(said.contains(part), "{said}");
        }
        site.packages = add(&rpms);
        for (machine, names) in site.machines.iter().zip([debs, rpms]) {
            assert_eq!(site.packages_for(machine).unwrap(), names.map(str::as_bytes));
        }
        assert!(add(&["redoubtctl-2-1.x86_64.rpm", "redoubt-2-1.x86_64.rpm"]).is_none());
    }
}
