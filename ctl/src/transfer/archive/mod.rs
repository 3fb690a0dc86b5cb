//! An archive as a source of data: the options that name it and a moment in it, and the cut that they mean.

pub mod rebuild;
pub mod settings;
pub mod touched;

use std::path::{Path, PathBuf};

use redoubt_admin::access::Access;
use redoubt_admin::groups;
use redoubt_admin::{Result, error, printable_error};
use redoubt_archive::Archive;
use redoubt_archive::cut::{Cut, Listed, Outcome, Refusal};
use redoubt_archive::name::Point;
use redoubt_archive::store::MARKER;
use redoubt_wire::slot_set::SlotSet;
use settings::{FILE, Settings};

use crate::ctl::Ctl;
use crate::moment;
use crate::transfer::slots;

// These structs have no doc comments, because those would become the help text of the verbs.
#[derive(Debug, clap::Args)]
pub struct Location {
    /// The archive's file of settings, or the folder of `init` [default: archive.conf beside redoubtctl.conf]
    #[arg(long, global = true, value_name = "FILE")]
    archive: Option<PathBuf>,
}

#[derive(Debug, clap::Args)]
pub struct Moment {
    /// The archive's data as they were at this time, such as 10m, 14:30, "yesterday 14:30" or "2026-12-24 14:30 UTC"
    #[arg(long, value_name = "TIME", value_parser = moment::parse, group = "what")]
    to: Option<u64>,
    /// The archive's data just before a command that `archive log` has shown; may be repeated for other shards
    #[arg(long, value_name = "POSITION", group = "what")]
    pub before: Vec<Point>,
    /// Give keys and hash fields the time to live that they had left at that moment
    #[arg(long)]
    pub shift_expiry: bool,
}

impl Location {
    pub fn settings(&self, ctl: &Ctl) -> Result<Settings> {
        let file = match &self.archive {
            Some(url) if url.to_string_lossy().contains("://") => {
                return Err(error!(
                    "--archive takes no URL here. Name the {FILE} with the URL and the secret, or the folder of `init`."
                ));
            }
            Some(file) if !groups::split(file).0.is_dir() => return Settings::load(file),
            Some(folder) if folder.join(FILE).exists() => Some(folder.join(FILE)),
            Some(folder) if folder.join(MARKER).exists() => {
                return Err(error!(
                    "{} is encrypted. Name the {FILE} with its secret, or the folder of `init`.",
                    folder.display()
                ));
            }
            Some(folder) => Access::load(Some(&groups::file_of(folder)?))?.file.map(|it| beside(&it)),
            None => {
                ctl.demand_group()?;
                Access::load(ctl.options.config.as_deref())?.file.map(|it| beside(&it))
            }
        };
        load_found(file)
    }

    /// Fails if the archive was only found beside a `redoubtctl.conf`, and that file is for another master than `name`.
    pub fn demand_archive_of(&self, ctl: &Ctl, name: &str) -> Result {
        if self.archive.is_some() {
            return Ok(());
        }
        match Access::load(ctl.options.config.as_deref())? {
            Access { master_name: Some(owner), file: Some(file), .. } if owner != name => {
                Err(printable_error!(
                    "{} is for {owner}, and so is the archive beside it. Name the archive for {name} with --archive.",
                    file.display()
                ))
            }
            _ => Ok(()),
        }
    }

    /// The options with which a further command finds the same archive.
    pub fn words(&self, ctl: &Ctl) -> String {
        let options = [("config", &ctl.options.config), ("archive", &self.archive)];
        let word = |path: &PathBuf| redoubt_admin::terminal::shell_word(&path.to_string_lossy());
        options
            .iter()
            .filter_map(|(name, path)| Some(format!(" --{name} {}", word(path.as_ref()?))))
            .chain(ctl.group_among_several().map(|name| format!(" --group {}", word(&name.into()))))
            .collect()
    }
}

/// Loads the settings beside `redoubtctl.conf`. Without that file, there is no path to them.
fn load_found(file: Option<PathBuf>) -> Result<Settings> {
    match file {
        // The installation leaves an empty file.
        Some(file) if file.metadata().is_ok_and(|it| it.len() > 0) => Settings::load(&file),
        None => Err(error!(
            "No redoubtctl.conf was found, so it is not known where the archive is. Pass --config with the folder of `init`, as in \
             `--config redoubt-hosts`, or --archive with a file that has the lines `url` and `secret`."
        )),
        Some(_) => Err(error!(
            "No archive is set up: there is no {FILE} beside redoubtctl.conf. `redoubtctl init --change FOLDER --archive URL` \
             begins one, with --group for one of several groups. If there is one, pass --config with the folder of `init`, or \
             --archive with a file that has the lines `url` and `secret`."
        )),
    }
}

/// The settings that go with a `redoubtctl.conf`. In the folder of `init` that may be a witness's, which has none.
fn beside(file: &Path) -> PathBuf {
    let (own, folder) = (file.with_file_name(FILE), file.with_file_name(".."));
    if own.exists() || !folder.join("deployment.json").exists() {
        return own;
    }
    let hosts = folder.read_dir().into_iter().flatten().flatten();
    hosts.map(|host| host.path().join(FILE)).filter(|it| it.exists()).min().unwrap_or(own)
}

impl Moment {
    /// The options that mean the same at any later time.
    pub fn words(&self) -> Vec<String> {
        let times = self.to.iter().map(|time_ms| format!("--to={}", moment::text(*time_ms)));
        let positions = self.before.iter().map(|position| format!("--before={position}"));
        times.chain(positions).chain(self.shift_expiry.then(|| "--shift-expiry".into())).collect()
    }

    /// The moment, as the end of a sentence.
    pub fn name(&self) -> String {
        match self.to {
            Some(time_ms) => format!("at {}", moment::text(time_ms)),
            None => format!("just before {}", redoubt_admin::terminal::joined(&self.before, " and ")),
        }
    }

    /// Lists the part of an archive that the wanted slots need at this moment.
    pub fn list<'a>(&self, archive: &'a Archive, wanted: SlotSet) -> Result<Listed<'a>> {
        let listed = match self.to {
            Some(time_ms) => archive.list_since(time_ms)?,
            None => archive.list_around(&self.before)?,
        };
        Ok(Listed { wanted, ..listed })
    }

    fn outcome(&self, listed: &Listed<'_>) -> redoubt_archive::Result<Outcome> {
        match self.to {
            Some(time_ms) => listed.at(time_ms),
            None => listed.before(&self.before),
        }
    }

    /// The cut. There is no default, since the newest state may be that of nodes that have started empty.
    pub fn cut(&self, listed: &mut Listed<'_>) -> Result<Cut> {
        let mut outcome = self.outcome(listed)?;
        // The reason for a refusal, and the moment that is offered instead, may lie in an older part of the archive.
        let is_too_new = self.to > listed.catalog.end_ms() && !listed.catalog.spans.is_empty();
        if outcome.is_err() && !(is_too_new && listed.at_or_before(self.to.unwrap_or(0))?.is_some()) {
            listed.catalog = listed.archive.list()?.catalog;
            outcome = self.outcome(listed)?;
        }
        let first_ms = listed.catalog.spans.iter().map(|span| span.from_ms).min();
        let wanted = listed.wanted.len();
        let (time_ms, why) = match outcome {
            Ok(cut) => return Ok(cut),
            Err(Refusal::NoPosition(position)) => {
                return Err(error!(
                    "No command that can be restored begins at {position}. Take a position from `redoubtctl archive log`, at \
                     a time that `redoubtctl archive list` shows."
                ));
            }
            Err(Refusal::Undated(position)) => {
                return Err(error!(
                    "The time of the command at {position} is not known, since the stamps of its shard pause there. Name a \
                     position of each shard with further --before, or a time with --to."
                ));
            }
            Err(Refusal::Disputed(time_ms, [one, other])) => (
                time_ms,
                format!(
                    "it has two states of the same slots. There were two masters, or a clock was \
                     set back. Choose with --before {one} or --before {other}"
                ),
            ),
            Err(Refusal::Unowned(time_ms, _)) if listed.catalog.spans.iter().all(|it| it.last.to_ms < time_ms) => {
                (time_ms, "it ends earlier. Writes arrive there within seconds, and a time without any within a minute".into())
            }
            Err(Refusal::Unowned(time_ms, _)) if Some(time_ms) < first_ms => {
                (time_ms, format!("it begins at {}", moment::text(first_ms.unwrap_or(0))))
            }
            Err(Refusal::Unowned(time_ms, count)) => (
                time_ms,
                format!(
                    "it lacks {count} of {wanted} slots at that moment. That is so outside of the times that `redoubtctl \
                     archive list` shows, while slots move, and for seconds before a master's restart"
                ),
            ),
        };
        let mut offer = match listed.at_or_before(time_ms)? {
            Some(cut) => format!("This earlier moment can be restored: --to {}", moment::text(cut.moment_ms)),
            None => "No earlier moment can be restored either.".into(),
        };
        let owned = listed.owned_at(time_ms)?;
        if (1..wanted).contains(&owned.len()) {
            offer += &format!(
                "\nTo take only the slots that the archive has at that moment, add --slots {}",
                slots::text(&owned)
            );
        }
        Err(error!("The archive cannot restore {}: {why}.\n{offer}", moment::text(time_ms)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verbs::hosts::init::tests::init;

    #[test]
    fn a_witness_as_the_first_host_leads_to_the_settings_of_a_host_with_data() {
        let scratch = tempfile::tempdir().unwrap();
        let path = scratch.path();
        init(path, "--mode sentinel --out @ --archive /mnt/a --witness 10.0.0.1 10.0.0.2 10.0.0.3").unwrap();
        let found = |host: &str| Settings::load(&beside(&path.join(host).join("redoubtctl.conf")));
        assert_eq!(found("10.0.0.1").unwrap().host.unwrap(), "10.0.0.2");
        assert_eq!(found("10.0.0.3").unwrap().host.unwrap(), "10.0.0.3");
        // Outside the folder of `init`, a neighbour may belong to another deployment.
        std::fs::remove_file(path.join("deployment.json")).unwrap();
        assert!(found("10.0.0.1").is_err());
    }

    #[test]
    fn a_missing_configuration_is_not_taken_for_a_deployment_without_an_archive() {
        let refusal = |file| load_found(file).err().unwrap().to_string();
        assert!(refusal(None).starts_with("No redoubtctl.conf was found"));
        assert!(refusal(Some("/dev/null".into())).starts_with("No archive is set up"));
    }
}
