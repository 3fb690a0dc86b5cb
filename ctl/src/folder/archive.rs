//! Each data host's `archive.conf`, and what the archiver's unit needs for it. No I/O.
//!
//! These files are the only record of the archive and its secret, so the operator may edit them, and `rebuild` finds them.

use super::blueprint::secret;
use super::files::{self, ARCHIVE, Files};
use super::{Folder, includes, volume};

pub const UNIT: &str = "redoubt-archive";
const STAMPS: &str = "repl-stamps";
const OPENING: &str =
    "# The archive of this host's masters (docs/backups.md). Nothing can be restored without the secret.\n";

impl Folder {
    /// Has all masters archived at this URL. A secret that the folder has stays, and so do keys unless others are given.
    pub fn set_archive(&mut self, url: &str, keys: &[(&str, String)]) {
        let first = self.archive_text().unwrap_or_else(|| format!("{OPENING}secret {}\nkeep 7d\n", secret()));
        for host in self.blueprint.data_hosts() {
            let own = self.hosts.entry(host.name.clone()).or_default();
            own.entry(ARCHIVE.into()).or_insert_with(|| first.clone());
            files::edit(own, ARCHIVE, |file| {
                file.put("host", &[host.address.to_string()]);
                file.put("url", &[url]);
                keys.iter().for_each(|(name, value)| file.put(name, &[value]));
            });
            for port in files::ports_in(own) {
                files::edit(own, &files::node(port), |file| file.put(STAMPS, &["yes"]));
            }
        }
    }

    /// Gives a new host with data the archive of the others.
    pub(super) fn pass_archive_on(&self, new: &mut Files) {
        let has_nodes = !files::ports_in(new).is_empty();
        if let (Some(text), Some(address), true) = (self.archive_text(), files::address_in(new), has_nodes) {
            new.insert(ARCHIVE.into(), text);
            files::edit(new, ARCHIVE, |file| file.update("host", &address.to_string()));
        }
    }

    fn archive_text(&self) -> Option<String> {
        self.hosts.values().find_map(|own| own.get(ARCHIVE)).cloned()
    }
}

/// The URL of the archive, if a host with these files runs an archiver. `repl-stamps no` turns it off, and keeps the secret.
pub fn url_in(own: &Files) -> Option<String> {
    let has_stamps =
        files::ports_in(own).iter().any(|port| includes::settings(own, &files::node(*port)).is_on(STAMPS));
    if has_stamps { files::settings(own, ARCHIVE).value("url") } else { None }
}

/// The folder that a URL names, if it is no bucket.
pub fn folder_of(url: &str) -> Option<&str> {
    Some(url.strip_prefix("file://").unwrap_or(url)).filter(|path| path.starts_with('/'))
}

/// The drop-in `redoubt-archive.service.d/store.conf`, or why no unit can use this URL.
pub fn drop_in(url: &str) -> Result<String, &'static str> {
    let opening = format!("# redoubtctl derives this file from the URL {url:?} in {ARCHIVE}.\n");
    let Some(folder) = folder_of(url) else { return Ok(opening) };
    let access = volume::access_to(folder)?;
    Ok(format!("{opening}[Unit]\nRequiresMountsFor=\"{folder}\"\n[Service]\n{access}"))
}
