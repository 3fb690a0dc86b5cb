//! `dump.rdb.insync`: a node's in-sync state that survives a restart.
//!
//! The terms make a restarted master wait for its record, whatever its directives say. A *claim* lets the node keep
//! its copy id: it says that a file holds everything that this copy has ever acknowledged. So a claim must be gone from
//! the disk before it becomes false. Notes about the data files follow ([`Past`]), and a [`checksum`] covers it all.
//!
//! ```text
//! #= sum 161 9d3f0c1e77b2d403
//! terms 12/500/1,0,0
//! copy 5f0c9a1e77b2d403 appendonly
//! ```
//!
//! The terms of an automatic set are written as off, with the note `#= automatic`. So 0.5 starts on the file, without a set.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use redoubt_engine::config::Config;
use redoubt_insync::{CopyId, Settings, Terms, start};
use redoubt_replication::past::{NOTE, Past};
use redoubt_wire::checksum::{self, Damage};
use redoubt_wire::damaged::{self, Found};
use redoubt_wire::input;
use redoubt_wire::replace::replace;
use tokio::sync::Notify;

use crate::persistence::aof::history_number;
use crate::persistence::load::Dataset;
use crate::persistence::restore::fingerprint;
use crate::replication::side_file::{Consequences, Contents, Progress, SideFile, lines};

const CONSEQUENCES: Consequences = Consequences {
    unwritten: "After a restart this node may not know its in-sync set. Fix the disk, and keep target-sync-replicas in the configuration.",
    unremoved: "It says what this node knew of its in-sync set, which is out of date. Fix the disk.",
};

/// The length of the last note with its checksum and its line end.
const LAST_LINE_BYTES: usize = "#= sound 00000000000000005310 #04411937018562209713\n".len();

/// A copy, and the file that has all that it has acknowledged.
pub type Claim = (CopyId, Holder);

/// The data file that a claim refers to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Holder {
    /// The claim refers to the append-only file, which is still growing.
    AppendOnly,
    /// The claim refers to the append-only file as a shutdown left it, with the given size in bytes.
    Closed(u64),
    /// The claim refers to the snapshot with the given length and checksum.
    Snapshot(u64, u64),
}

impl Holder {
    /// The node's append-only file as the subject of a claim, if it can be read.
    pub fn closed(config: &Config) -> Option<Holder> {
        let folder = config.aof_folder().ok()?;
        let sizes = folder.manifest().parts().map(|part| Some(folder.path_of(part).metadata().ok()?.len()));
        sizes.sum::<Option<u64>>().map(Holder::Closed)
    }

    /// The node's snapshot as the subject of a claim, if it can be read.
    pub fn snapshot(config: &Config) -> Option<Holder> {
        fingerprint(config).map(|(length, checksum)| Holder::Snapshot(length, checksum))
    }
}

/// The contents of `dump.rdb.insync`. The default stands for no file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Memory {
    /// The newest terms of the in-sync set that the node knew.
    pub terms: Terms,
    pub(super) claim: Option<Claim>,
    pub(super) past: Option<Past>,
}

impl Memory {
    /// The path of `dump.rdb.insync`.
    pub fn path(config: &Config) -> PathBuf {
        config.dir.join(format!("{}.insync", config.dbfilename))
    }

    /// Reads `dump.rdb.insync`.
    ///
    /// # Errors
    /// The file cannot be read, or is of a later version.
    pub fn read(config: &Config) -> Result<Found<Memory>, String> {
        damaged::read(&Memory::path(config), |bytes, _| Memory::from_file(bytes))
    }

    /// Checks and parses the bytes of the file.
    fn from_file(bytes: &[u8]) -> Result<Memory, String> {
        let sound = match checksum::check(bytes) {
            Ok(_) => bytes,
            // The last line is written in place, so a power cut may tear it. Without it the notes vouch for nothing.
            Err(Damage::LastLine) => &bytes[..bytes.len().saturating_sub(LAST_LINE_BYTES)],
            Err(damage) => return Err(damage.to_string()),
        };
        Memory::parse(&redoubt_wire::input::text_of(sound))
    }

    /// What the file says to a node that is about to load `dataset`.
    pub fn evidence(&self, dataset: Dataset, config: &Config) -> start::Memory {
        let claim = self.claim.map(|(copy, holder)| start::Claimed {
            copy,
            is_open_ended: holder == Holder::AppendOnly,
            fits: self.claim_fits(dataset, config),
        });
        start::Memory {
            terms: self.terms,
            claim,
            notes: self.past.as_ref().map(|past| past.evidence(history_number)),
        }
    }

    /// Whether there is a claim, and it is about the very files of `dataset`.
    pub fn claim_fits(&self, dataset: Dataset, config: &Config) -> bool {
        let Some((_, claimed)) = self.claim else { return false };
        match dataset {
            Dataset::None => false,
            // Without a manifest the node would load an old single file, which it has never written.
            Dataset::AppendOnly if claimed == Holder::AppendOnly => {
                config.aof_folder().is_ok_and(|folder| !folder.manifest().is_empty())
            }
            Dataset::AppendOnly => Holder::closed(config) == Some(claimed),
            Dataset::Snapshot | Dataset::SnapshotForAppendOnly => Holder::snapshot(config) == Some(claimed),
        }
    }

    /// The earliest terms that the last writes in the node's data files may be of, if the notes tell it.
    pub fn terms_of_files(&self) -> Option<Terms> {
        Some(Terms { epoch: self.past.as_ref()?.first_epoch()?, ..self.terms })
    }

    /// Ends the claim when the node starts as a new copy. To be called before it writes any file, which the next start
    /// could take for the claimed one.
    ///
    /// # Errors
    /// The claim may still be on disk.
    pub fn end_claim(&mut self, config: &Config) -> Result<(), String> {
        let before = self.clone();
        if self.claim.take().is_none() || MemoryFile::new(config, before).set_now(config, self.clone()) {
            return Ok(());
        }
        Err(format!(
            "Can't change {}, which says that this node holds data that it has no more. Make its folder writable.",
            Memory::path(config).display()
        ))
    }

    /// Reads the text of the file.
    ///
    /// # Errors
    /// A line is damaged or missing.
    pub fn parse(text: &str) -> Result<Memory, String> {
        let mut memory = Memory::default();
        for (index, words) in lines(text).enumerate() {
            memory.take(&words).ok_or_else(|| format!("line {} is damaged", index + 1))?;
        }
        if memory.terms.epoch == 0 { Err("the line 'terms' is missing".into()) } else { Ok(memory) }
    }

    fn take(&mut self, words: &[&str]) -> Option<()> {
        match words {
            [] => {}
            [NOTE, "automatic"] => self.terms.settings = Settings::AUTOMATIC,
            [NOTE, note @ ..] => _ = Past::take(&mut self.past, note),
            ["terms", terms] => self.terms = Terms::parse(terms)?,
            ["copy", copy, "appendonly"] => self.claim = Some((CopyId::parse(copy)?, Holder::AppendOnly)),
            ["copy", copy, "appendonly", size] => {
                self.claim = Some((CopyId::parse(copy)?, Holder::Closed(size.parse().ok()?)));
            }
            ["copy", copy, "snapshot", length, checksum] => {
                let holder = Holder::Snapshot(length.parse().ok()?, checksum.parse().ok()?);
                self.claim = Some((CopyId::parse(copy)?, holder));
            }
            _ => return None,
        }
        Some(())
    }

    /// The file that holds this memory; `None` if the node knows of no record.
    fn contents(&self, config: &Config) -> Option<Contents> {
        (self.terms.epoch > 0).then(|| Contents { path: Memory::path(config), text: self.summed_text() })
    }

    fn summed_text(&self) -> String {
        let text = self.text();
        match text.trim_end().rfind('\n') {
            Some(end) if self.past.is_some() => {
                checksum::add_with_last_line(&text[..=end], text[end..].trim())
            }
            _ => checksum::add(&text),
        }
    }

    fn text(&self) -> String {
        let claim = match self.claim {
            None => String::new(),
            Some((copy, Holder::AppendOnly)) => format!("copy {copy} appendonly\n"),
            Some((copy, Holder::Closed(size))) => format!("copy {copy} appendonly {size}\n"),
            Some((copy, Holder::Snapshot(length, checksum))) => {
                format!("copy {copy} snapshot {length} {checksum}\n")
            }
        };
        let warning = "# This node's part in the in-sync set. Do not copy this file, and do not restore it from a backup.";
        let notes = self.past.as_ref().map(Past::to_string).unwrap_or_default();
        let terms = match self.terms.settings.is_automatic {
            true => format!("{}\n{NOTE} automatic", Terms { settings: Settings::default(), ..self.terms }),
            false => self.terms.to_string(),
        };
        format!("{warning}\nterms {terms}\n{claim}{notes}")
    }
}

/// Ends the claims of the node whose folder `part` lies in, before that part of an append-only file is changed.
pub fn end_claims(part: &Path) -> io::Result<()> {
    let part = part.canonicalize()?;
    let beside = part.ancestors().nth(2).and_then(|dir| dir.read_dir().ok());
    let files = beside.into_iter().flatten().flatten().map(|entry| entry.path());
    for path in files.filter(|path| path.extension().is_some_and(|extension| extension == "insync")) {
        if let Ok(memory @ Memory { claim: Some((_, Holder::AppendOnly | Holder::Closed(_))), .. }) =
            Memory::from_file(&input::read(&path)?)
        {
            replace(&path, Memory { claim: None, ..memory }.summed_text().as_bytes())?;
        }
    }
    Ok(())
}

/// Keeps `dump.rdb.insync` in step with the node.
#[derive(Debug)]
pub struct MemoryFile {
    /// The directives `dir` and `dbfilename` that the path was made of.
    place: (PathBuf, String),
    memory: Memory,
    /// The claim that [`MemoryFile::set_claim_soon`] has written or removed last, unless a blocking write has followed.
    changing: Option<Claim>,
    pub(super) file: SideFile,
}

impl MemoryFile {
    /// The file of this configuration, whose current contents are `memory`.
    pub fn new(config: &Config, memory: Memory) -> MemoryFile {
        let file = if memory.terms.epoch == 0 {
            SideFile::default()
        } else {
            SideFile::found_at(Memory::path(config))
        };
        MemoryFile { place: (config.dir.clone(), config.dbfilename.clone()), memory, changing: None, file }
    }

    /// Has a thread add or remove the claim that the growing append-only file holds `copy`, and notify `waiter`. Until
    /// [`MemoryFile::state_of_claim`] shows it absent, the copy must acknowledge only what is synced. Does nothing, and
    /// returns false, if the disk may have another claim.
    pub fn set_claim_soon(
        &mut self,
        config: &Config,
        copy: CopyId,
        is_wanted: bool,
        waiter: &Arc<Notify>,
    ) -> bool {
        let claim = (copy, Holder::AppendOnly);
        self.changing.take_if(|_| self.file.progress() == Progress::Done);
        if self.standing_claim().is_some_and(|other| other != claim)
            || self.has_moved(config)
            || !self.memory.terms.settings.is_on()
        {
            return false;
        }
        if self.memory.claim.is_some() != is_wanted {
            (self.memory.claim, self.changing) = (is_wanted.then_some(claim), Some(claim));
            self.file.set_awaited(self.memory.contents(config), CONSEQUENCES, waiter);
        }
        true
    }

    /// Whether the disk has a claim.
    pub fn state_of_claim(&self) -> redoubt_insync::Claim {
        use redoubt_insync::Claim::{Absent, Changing, Failed, Present};
        match self.changing.map_or(Progress::Done, |_| self.file.progress()) {
            Progress::Done if self.memory.claim.is_some() => Present,
            Progress::Done => Absent,
            Progress::Pending => Changing,
            Progress::Failed => Failed,
        }
    }

    /// The claim that the disk may have.
    fn standing_claim(&self) -> Option<Claim> {
        self.memory.claim.or_else(|| self.changing.filter(|_| self.file.progress() != Progress::Done))
    }

    fn has_moved(&self, config: &Config) -> bool {
        (self.place.0.as_os_str(), &self.place.1) != (config.dir.as_os_str(), &config.dbfilename)
    }

    /// Has a thread write the terms and the notes, if they have changed. The claim stays.
    pub fn set_notes(&mut self, config: &Config, terms: Terms, past: Option<&Past>) {
        if (self.memory.terms, self.memory.past.as_ref()) != (terms, past) {
            (self.memory.terms, self.memory.past) = (terms, past.cloned());
            self.file.set(self.memory.contents(config).as_ref(), CONSEQUENCES);
        }
    }

    /// Writes these contents to the file. That blocks only if the in-sync mode starts, a claim begins or ends, or the
    /// file moves. Returns false if a claim that ends may still be on disk.
    pub fn set(&mut self, config: &Config, terms: Terms, claim: Option<Claim>, past: Option<&Past>) -> bool {
        let mut is_true = true;
        if self.has_moved(config) {
            is_true = self.set_now(config, Memory::default());
            *self = MemoryFile::new(config, Memory::default());
        }
        let begins_set = terms.settings.is_on() && !self.memory.terms.settings.is_on();
        if begins_set || self.memory.claim != claim || self.standing_claim() != claim {
            return self.set_now(config, Memory { terms, claim, past: past.cloned() }) && is_true;
        }
        self.set_notes(config, terms, past);
        is_true
    }

    /// Whether the last contents are still on their way to the disk.
    pub fn is_behind(&self) -> bool {
        self.file.is_behind()
    }

    /// Like [`MemoryFile::set_now`], but returns whether the file has the new notes too.
    pub fn replace(&mut self, config: &Config, memory: Memory) -> bool {
        self.set_now(config, memory) && self.file.set_now(self.memory.contents(config), CONSEQUENCES)
    }

    /// Like [`MemoryFile::set`], but always blocks until the file is written.
    pub fn set_now(&mut self, config: &Config, memory: Memory) -> bool {
        let contents = memory.contents(config);
        let ends_claim = self.standing_claim().is_some_and(|claim| memory.claim != Some(claim));
        (self.memory, self.changing) = (memory, None);
        if self.file.set_now(contents.clone(), CONSEQUENCES) || !ends_claim {
            return true;
        }
        // The file holds an outdated claim, so remove it: that still works on a full disk.
        let is_removed = self.file.set_now(None, CONSEQUENCES);
        self.file.set(contents.as_ref(), CONSEQUENCES);
        is_removed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `dump.rdb.insync` as written by the first version that had it.
    const STORED: &str = include_str!("../../../tests/stored/f73b8ef/dump.rdb.insync");

    #[test]
    fn the_file_reads_as_it_was_written_and_as_an_editor_leaves_it() {
        let memory = Memory::parse(STORED).unwrap();
        assert_eq!(memory.text(), STORED);
        assert!(memory.terms.settings.is_on() && matches!(memory.claim, Some((_, Holder::Snapshot(..)))));
        assert_eq!(
            Memory::from_file(format!("\u{feff}{}", STORED.replace('\n', " # x\r\n")).as_bytes()),
            Ok(memory)
        );
        assert_eq!(Memory::parse(&STORED.replace("snapshot", "snap")), Err("line 3 is damaged".into()));
        assert!(Memory::parse("").is_err());
    }

    #[test]
    fn the_stored_terms_of_a_shard_name_it() {
        let stored = include_str!("../../../tests/stored/a518c4f/dump.rdb.insync");
        let memory = Memory::parse(stored).unwrap();
        assert_eq!((memory.text().as_str(), memory.terms.shard), (stored, 0xc4f9_2f2e_af84_169d));
    }

    #[test]
    fn the_stored_terms_of_an_automatic_set_are_off_without_their_note() {
        let stored = include_str!("../../../tests/stored/automatic/dump.rdb.insync");
        let memory = Memory::from_file(stored.as_bytes()).unwrap();
        assert_eq!((memory.summed_text().as_str(), memory.terms.settings), (stored, Settings::AUTOMATIC));
        assert!(!Memory::parse(&stored.replace("#= automatic", "")).unwrap().terms.settings.is_on());
    }

    #[test]
    fn the_stored_set_that_a_master_has_served_is_kept() {
        let stored = include_str!("../../../tests/stored/served/dump.rdb.insync");
        assert!(stored.contains("#= served "));
        assert_eq!(Memory::from_file(stored.as_bytes()).unwrap().summed_text(), stored);
    }

    #[test]
    fn stored_terms_name_their_serving_site() {
        let memory = Memory::parse(include_str!("../../../tests/stored/sites/dump.rdb.insync")).unwrap();
        assert_eq!((memory.terms.epoch, memory.terms.settings.serving.name()), (29, "south"));
    }

    #[test]
    fn a_stored_claim_holds_for_its_snapshot_alone() {
        let stored = |commit| Config {
            dir: format!("{}/tests/stored/{commit}", env!("CARGO_MANIFEST_DIR")).into(),
            ..Config::default()
        };
        let memory = Memory::parse(STORED).unwrap();
        assert!(memory.claim_fits(Dataset::Snapshot, &stored("f73b8ef")));
        assert!(!memory.claim_fits(Dataset::Snapshot, &stored("991e51f")));
    }

    #[test]
    fn an_old_single_file_does_not_pass_for_the_claimed_append_only_file() {
        let folder = tempfile::tempdir().unwrap();
        let config = Config { dir: folder.path().into(), appendonly: true, ..Config::default() };
        std::fs::write(folder.path().join("appendonly.aof"), "").unwrap();
        let memory = Memory::parse("terms 1/500/1,0,0\ncopy 000000000000000a appendonly").unwrap();
        assert!(!memory.claim_fits(Dataset::find(&config).unwrap(), &config));
    }

    #[test]
    fn notes_read_as_they_were_written_and_are_comments_to_the_last_release() {
        let stored = include_str!("../../../tests/stored/af27afd/dump.rdb.insync");
        let memory = Memory::parse(stored).unwrap();
        assert_eq!(memory.text(), stored);
        let end = (redoubt_replication::lineage::ReplId::parse(&[b'b'; 40]).unwrap(), 5310);
        let (past, history) = (memory.past.unwrap(), history_number(end.0));
        let notes = past.evidence(history_number);
        assert!(notes.is_sound && notes.histories.contains(&history) && past.epoch_of(end) == 9);
        assert!(stored.lines().all(|line| line.starts_with('#') || line.starts_with("terms ")));
        let cut_off = Memory::parse(&stored[..stored.len() - 3]).unwrap();
        assert!(cut_off.past.is_some_and(|past| !past.evidence(history_number).is_sound));
    }

    #[test]
    fn the_stored_notes_on_forks_name_the_former_histories_and_the_records_without_loss() {
        let stored = include_str!("../../../tests/stored/forks/dump.rdb.insync");
        let memory = Memory::from_file(stored.as_bytes()).unwrap();
        assert_eq!(memory.summed_text(), stored);
        let (past, mut histories) =
            (memory.past.unwrap(), stored.lines().filter_map(|line| line.strip_prefix("#= history ")));
        let last =
            redoubt_replication::lineage::ReplId::parse(histories.next_back().unwrap().as_bytes()).unwrap();
        assert!(past.to_string().contains("#= lossless "));
        assert_eq!(past.formers_of(last).len(), stored.matches("#= former").count());
    }

    #[test]
    fn no_flipped_bit_changes_the_terms_or_the_claim_or_lets_a_short_file_pass() {
        let stored = include_str!("../../../tests/stored/sums/dump.rdb.insync");
        let memory = Memory::from_file(stored.as_bytes()).unwrap();
        assert!(
            memory.claim.is_some()
                && memory.past.as_ref().is_some_and(|past| past.evidence(history_number).synced_offset > 0)
        );
        assert_eq!(memory.summed_text(), stored);
        for (at, bit) in (0..stored.len()).flat_map(|at| (0..8).map(move |bit| (at, bit))) {
            let mut flipped = stored.as_bytes().to_vec();
            flipped[at] ^= 1 << bit;
            let Ok(read) = Memory::from_file(&flipped) else { continue };
            assert!(at >= stored.len() - LAST_LINE_BYTES, "bit {bit} of byte {at}");
            assert_eq!((read.terms, read.claim), (memory.terms, memory.claim));
            assert!(read.past.unwrap().to_string().ends_with("#= fails 00000000000000000000\n"));
        }
    }

    #[test]
    fn a_claim_is_gone_from_the_disk_when_its_end_returns() {
        let folder = tempfile::tempdir().unwrap();
        let config = Config { dir: folder.path().into(), ..Config::default() };
        let moved = Config { dbfilename: "other.rdb".into(), ..config.clone() };
        let claimed = Memory::parse(STORED).unwrap();
        let ended = Memory { claim: None, ..claimed.clone() };
        for (now, memory) in [(&config, ended), (&moved, Memory::default())] {
            let mut file = MemoryFile::new(&config, Memory::default());
            assert!(file.set_now(&config, claimed.clone()) && file.set(now, memory.terms, None, None));
            let due = if memory == Memory::default() { Found::Absent } else { Found::Sound(memory) };
            assert_eq!(Memory::read(&config), Ok(due));
        }
    }
}
