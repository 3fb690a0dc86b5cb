//! Finds out what the operator has named as the source of a restore or a move, and opens it.

use std::path::{Path, PathBuf};

use jiff::Timestamp;
use redoubt_admin::deployment::Deployment;
use redoubt_admin::deployment::maintenance::span;
use redoubt_admin::link::info::CLOCK_TOLERANCE_MS;
use redoubt_admin::terminal::printable;
use redoubt_admin::transfer::backup::{SUMMARY, Summary, TABLE};
use redoubt_admin::transfer::source::{Choice, Source};
use redoubt_admin::{Result, error};
use redoubt_wire::slot_set::SlotSet;
use redoubt_wire::slots::key_slot;

use super::archive::touched::Touched;
use super::archive::{Location, Moment, rebuild};
use super::replay;
use crate::ctl::Ctl;
use crate::transfer::series;

/// The files that a restore or a move reads.
pub struct Origin {
    pub source: Source,
    /// The folder or file that is read, without symbolic links.
    pub path: PathBuf,
    /// The manifest in `path`, if that is the folder of an append-only file.
    pub manifest: Option<PathBuf>,
    /// The source in words, such as `the snapshot /backups/dump.rdb`.
    pub name: String,
    /// The source is a node's snapshot or append-only file, which does not say whether other shards have further keys.
    pub is_of_one_node: bool,
}

impl Origin {
    pub fn open(ctl: &Ctl, named: &Path) -> Result<Origin> {
        let path =
            named.canonicalize().map_err(|error| format!("Cannot read {}: {error}", named.display()))?;
        let ends_in = |path: &Path, ending: &str| path.extension().is_some_and(|found| found == ending);
        if !path.is_dir() {
            if !path.is_file() {
                return Err(error!(
                    "{} is no regular file, and has to be read twice. Copy it.",
                    named.display()
                ));
            }
            replay::demand_whole(&path)?;
            if ends_in(&path, "aof") || ends_in(&path, "manifest") {
                return Origin::of_append_only_file(ctl, path);
            }
            let (name, mut source) =
                (format!("the snapshot {}", path.display()), Source::of_named_snapshot(&path)?);
            if source.has_commands() {
                source = Source::of_open_snapshots(&path, vec![replay::into_snapshot(ctl, &path)?])?;
            }
            return Ok(Origin { source, path, manifest: None, name, is_of_one_node: true });
        }
        if path.join(redoubt_archive::store::MARKER).is_file() {
            return Err(error!(
                "{} is an archive. `redoubtctl archive list` shows how to restore from it.",
                path.display()
            ));
        }
        if path.join(TABLE).exists() || path.join(SUMMARY).exists() {
            return Origin::of_backup(ctl, path);
        }
        let manifests = manifests_in(&path)?;
        let backups = series::list(&path);
        match (&manifests[..], series::named_by_time(&path).first()) {
            ([manifest], None) => Origin::of_append_only_file(ctl, manifest.clone()),
            ([], Some(newest)) if backups.windows(2).all(|two| two[0].is_like(&two[1])) => {
                Origin::of_backup(ctl, newest.clone())
            }
            ([], None) => Err(error!(
                "{} holds no finished backup (no {TABLE}), and no manifest of an append-only file. To take a \
                 snapshot, name its file. To take an extract, name its own folder, which begins with {}.",
                path.display(),
                series::EXTRACT
            )),
            _ => {
                Err(error!("{} holds the data of several deployments. Name the one to take.", path.display()))
            }
        }
    }

    /// Like [`Origin::open`], but a folder with an append-only file stands for that, whatever backups lie beside it.
    pub fn open_for_move(ctl: &Ctl, named: &Path) -> Result<Origin> {
        match named.canonicalize().ok().and_then(|path| manifests_in(&path).ok()).as_deref() {
            Some([manifest]) => Origin::of_append_only_file(ctl, manifest.clone()),
            _ => Origin::open(ctl, named),
        }
    }

    /// Rebuilds the wanted slots at a moment of an archive, in temporary files without names. With `touched`, the
    /// source has only the keys of those commands.
    pub fn of_archive(
        ctl: &Ctl,
        location: &Location,
        moment: &Moment,
        wanted: SlotSet,
        touched: Option<Touched>,
    ) -> Result<Origin> {
        let settings = location.settings(ctl)?;
        let archive = settings.patient_archive()?;
        ctl.out.say(format_args!(">>> Listing the archive {archive}"));
        let mut listed = moment.list(&archive, wanted)?;
        let mut choice: Option<Choice> = None;
        if let Some(touched) = touched {
            let keys = touched.keys(&listed, &moment.before)?;
            listed.wanted = listed.wanted.common(&keys.iter().map(|(_, key)| key_slot(key)).collect());
            choice = Some(Box::new(move |key| keys.contains(&(key.db, key.name.to_vec()))));
        }
        let (cut, mut files) = (moment.cut(&mut listed)?, Vec::new());
        for part in &cut.parts {
            let mut file = tempfile::tempfile().map_err(replay::no_room)?;
            rebuild::write_part(ctl, &listed, part, moment.shift_expiry, &mut file)?;
            files.push(file);
        }
        let name = format!("the archive {archive} {}", moment.name());
        let mut source = Source::of_open_snapshots(&settings.file, files)?;
        source.choice = choice;
        Ok(Origin { source, path: settings.file, manifest: None, name, is_of_one_node: false })
    }

    fn of_backup(ctl: &Ctl, path: PathBuf) -> Result<Origin> {
        let (source, strays) = Source::of_backup(ctl, &path)?;
        if let count @ 1.. = strays.count_keys(ctl)? {
            ctl.out.say(format_args!(
                "[WARNING] {count} stray keys, which no client could reach, are left out. `redoubtctl cluster restore \
                 --cluster-merge-stray-keys` adds them."
            ));
        }
        let time = Summary::read(&path)?.and_then(|summary| Timestamp::from_second(summary.time as i64).ok());
        let name = format!(
            "the backup {}{}",
            path.display(),
            time.map_or(String::new(), |at| format!(" of {}", at.strftime("%F %T UTC")))
        );
        Ok(Origin { source, path, manifest: None, name, is_of_one_node: false })
    }

    fn of_append_only_file(ctl: &Ctl, file: PathBuf) -> Result<Origin> {
        ctl.out.say(format_args!(">>> Replaying {}", file.display()));
        let source = Source::of_open_snapshots(&file, vec![replay::into_snapshot(ctl, &file)?])?;
        let name = format!("the append-only file {}", file.display());
        let folder = file.parent().filter(|_| replay::is_manifest(&file)).map(Path::to_owned);
        let manifest = folder.is_some().then(|| file.clone());
        Ok(Origin { source, path: folder.unwrap_or(file), manifest, name, is_of_one_node: true })
    }

    /// Fails if a node writes to the source. Emptying that node would destroy the source before it is restored.
    pub fn demand_at_rest(&self, deployment: &Deployment) -> Result {
        for node in deployment.nodes.iter().filter(|node| node.config.is_some()) {
            let folder = Path::new(node.setting("dir"));
            let has_file = node.setting("appendonly") == "yes";
            let written = ["dbfilename"].into_iter().chain(has_file.then_some("appenddirname"));
            let mut written = written.map(|name| node.setting(name)).filter(|name| !name.is_empty());
            if written.any(|name| self.path.starts_with(folder.join(name))) {
                return Err(printable(&format!(
                    "Node {} writes to {}, and would overwrite it during the restore. Restore a copy of it.",
                    node.member,
                    self.path.display()
                ))
                .into());
            }
        }
        Ok(())
    }
}

fn manifests_in(folder: &Path) -> Result<Vec<PathBuf>> {
    let entries = folder.read_dir().map_err(|error| format!("Cannot read {}: {error}", folder.display()))?;
    Ok(entries.flatten().map(|entry| entry.path()).filter(|file| replay::is_manifest(file)).collect())
}

/// Expiry times are absolute, so a master whose clock is ahead drops keys that this machine counts as alive.
pub fn warn_of_clocks(ctl: &Ctl, target: &Deployment) {
    for master in target.masters().map(|master| &master.member) {
        if let Some(ahead_ms) = master.clock_ahead_ms.filter(|ms| *ms > CLOCK_TOLERANCE_MS) {
            let span = span(ahead_ms.unsigned_abs() / 1000);
            ctl.out.say(printable(&format_args!(
                "[WARNING] The clock of {master} is {span} ahead of this machine's. Keys that expire within {span} are \
                 dropped there. Set the wrong clock right first."
            )));
        }
    }
}
