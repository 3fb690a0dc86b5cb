//! The archivers' services. They are no members, so they come after all other steps, and a store that fails holds none up.

use redoubt_admin::{Result, error};

use super::Run;
use super::calls::Calls;
use super::facts::Facts;
use super::plan::{Machine, Site, Step};
use crate::folder::archive;
use crate::folder::files::{self, ARCHIVE, Files};

impl Site {
    /// A list whose calls concern this group's archiver.
    pub fn calls(&self) -> Calls {
        let mut calls = Calls::default();
        self.folder.lens().folder.iter().for_each(|name| calls.add("for_group", &[name]));
        calls
    }

    fn archive_of(&self, machine: &Machine) -> Option<String> {
        archive::url_in(self.wanted(machine))
    }

    /// The steps for the archivers that do not run as the folder says.
    pub fn archivers(&self) -> impl Iterator<Item = Step<'_>> {
        self.machines.iter().filter_map(|machine| {
            let facts = &machine.facts;
            let Some(url) = self.archive_of(machine) else {
                return (!facts.archive_drop_in.is_empty()).then_some(Step::StopArchiver(machine));
            };
            let is_current = facts.has_current_archiver && !self.lacks_packages(machine);
            let has_files = has_drop_in(machine, &url) && !self.differing(machine).contains(&ARCHIVE);
            (!is_current || !has_files || self.creates(machine, &url))
                .then_some(Step::StartArchiver(machine, url))
        })
    }

    /// Only the first host creates the archive, and only until a second has found it. So a folder that is not shared, or no
    /// longer mounted, is noticed.
    fn creates(&self, machine: &Machine, url: &str) -> bool {
        match &Vec::from_iter(self.machines.iter().filter(|it| self.archive_of(it).is_some()))[..] {
            [] | [_] => !has_drop_in(machine, url),
            [first, others @ ..] => {
                first.host == machine.host && !others.iter().any(|it| has_drop_in(it, url))
            }
        }
    }

    /// Objections to files that would take the secret of an archive from a host, which may have its last copy.
    pub fn lost_archive_secrets(&self) -> impl Iterator<Item = String> {
        self.machines.iter().filter_map(|machine| {
            let (old, new) = (machine.facts.settings(ARCHIVE), files::settings(self.wanted(machine), ARCHIVE));
            // A secret with which an archiver has never started may be a mistake that the folder corrects.
            let has_failed = machine.facts.archive_drop_in.is_empty() && archive::url_in(&machine.facts.files).is_some();
            let is_used = old.value("url") == new.value("url") && !has_failed;
            let secret = secret_in(&machine.facts.files);
            (is_used && secret.is_some() && secret != secret_in(self.wanted(machine))).then(|| {
                format!(
                    "{} has another secret in {ARCHIVE}, without which its archive cannot be read. Copy that line or its file into the \
                     folder. A new secret needs a new URL.",
                    machine.host
                )
            })
        })
    }
}

fn secret_in(files: &Files) -> Option<String> {
    let settings = files::settings(files, ARCHIVE);
    let file = settings.value("secret-file").and_then(|path| files.get(path.rsplit('/').next()?));
    file.map(|text| text.trim().to_owned()).or(settings.value("secret"))
}

/// Whether an archiver of this host has found the archive at this URL.
fn has_drop_in(machine: &Machine, url: &str) -> bool {
    archive::drop_in(url).is_ok_and(|text| text.trim() == machine.facts.archive_drop_in)
}

impl Run<'_> {
    /// Gives a host that joins its archiver before it can become a master. The later step reports any failure.
    pub fn try_archiver(&self, machine: &Machine) {
        if let Some(url) = self.site.archive_of(machine)
            && self.site.machines.iter().any(|it| has_drop_in(it, &url))
        {
            drop(self.start_archiver(machine, &url));
        }
    }

    pub fn start_archiver(&self, machine: &Machine, url: &str) -> Result {
        let now = Facts::of_group(self.ssh, &self.site.folder, &machine.host, &[])?;
        self.perform(machine, start(self.site.calls(), &now, url, self.site.creates(machine, url))?)
    }
}

/// The calls that check the archive, and leave a host with an archiver for it.
fn start(mut calls: Calls, now: &Facts, url: &str, creates: bool) -> Result<Calls> {
    let drop_in =
        archive::drop_in(url).map_err(|why| error!("The `url` in {ARCHIVE} cannot be used: {why}."))?;
    if let Some(folder) = archive::folder_of(url) {
        if creates {
            calls.add("make_archive_folder", &[folder]);
        }
        calls.add("demand_writable", &[folder]);
    }
    if creates {
        calls.add("create_archive", &[]);
    }
    calls.add("demand_archive", &[]);
    // The archiver reads changed files by itself, and a restart would lose the writes that wait for the store.
    if !now.runs_installed_archiver || now.archive_drop_in != drop_in.trim() {
        calls.add_with_file("restart_archiver", &drop_in, &[]);
    }
    calls.add("enable_archiver", &[]);
    Ok(calls)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verbs::hosts::deploy::tests::site;

    #[test]
    fn an_archiver_restarts_only_for_another_program_or_store() {
        for (runs_installed_archiver, url, restarts) in
            [(true, "file:///a", false), (true, "file:///b", true), (false, "file:///a", true)]
        {
            let archive_drop_in = archive::drop_in("file:///a").unwrap().trim().into();
            let now = Facts { runs_installed_archiver, archive_drop_in, ..Facts::default() };
            assert_eq!(
                start(Calls::default(), &now, url, false).unwrap().text.contains("restart_archiver"),
                restarts
            );
        }
    }

    #[test]
    fn archivers_start_once_stop_without_their_file_and_keep_their_secret() {
        let mut site = site("sentinel --archive /mnt/a --witness 10.0.0.3");
        assert!(matches!(
            site.plan(None)[..],
            [Step::Join, Step::StartArchiver(..), Step::StartArchiver(..)]
        ));
        for Machine { facts, .. } in &mut site.machines[..2] {
            facts.archive_drop_in = archive::drop_in("/mnt/a").unwrap().trim().into();
            facts.has_current_archiver = true;
        }
        assert_eq!((site.archivers().count(), site.lost_archive_secrets().count()), (0, 0));
        site.folder.hosts.get_mut("10.0.0.1").unwrap().remove(ARCHIVE);
        site.machines[0].facts.files.remove(ARCHIVE);
        assert!(matches!(Vec::from_iter(site.archivers())[..], [Step::StopArchiver(_)]));
        files::edit(&mut site.machines[1].facts.files, ARCHIVE, |file| file.update("secret", "earlier"));
        assert_eq!(site.lost_archive_secrets().count(), 1);
        for (secret, objections) in [("another", 1), ("earlier\n", 0)] {
            let own = site.folder.hosts.get_mut("10.0.0.2").unwrap();
            own.insert("kept".into(), secret.into());
            files::edit(own, ARCHIVE, |file| file.put("secret-file", &["kept"]));
            assert_eq!(site.lost_archive_secrets().count(), objections);
        }
        let on_host = &mut site.machines[1].facts.files;
        on_host.insert("kept".into(), "the last copy".into());
        files::edit(on_host, ARCHIVE, |file| file.put("secret-file", &["kept"]));
        assert_eq!(site.lost_archive_secrets().count(), 1);
    }
}
