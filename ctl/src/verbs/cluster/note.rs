//! The note that `reshard` and `rebalance` keep on the user's disk while they move slots.
//!
//! The nodes cannot tell how many of "3000 slots" have moved, nor whether an open slot is somebody else's work. The note tells a second
//! run both. Its lock keeps two runs of one user apart. No key depends on it: without a note, `fix` closes open slots.

use std::fs::{self, File, TryLockError};
use std::io::{self, BufReader, Write};
use std::path::PathBuf;

use redoubt_wire::slot_set::SlotSet;
use redoubt_wire::slots::SLOT_COUNT;
use serde::{Deserialize, Serialize};

use super::survey::Survey;
use redoubt_admin::{Admin, Result, error};

/// The plan of a `reshard` or `rebalance` run, as recorded on disk.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Note {
    /// The user's request, as text.
    pub request: String,
    /// The slots to move.
    pub ranges: Vec<(u16, u16)>,
}

/// The locked file that holds a run's `Note`.
pub(super) struct Kept {
    path: PathBuf,
    _lock: File,
}

impl Note {
    /// Loads the note (the recorded plan) that an interrupted run left, or an empty note if there is none.
    pub fn find(survey: &Survey) -> Result<Note> {
        let Ok(file) = path(survey).and_then(File::open) else { return Ok(Note::default()) };
        lock(&file)?;
        Ok(serde_json::from_reader(BufReader::new(file)).unwrap_or_default())
    }

    pub fn slots(&self) -> SlotSet {
        self.ranges.iter().flat_map(|&(first, last)| first..=last.min(SLOT_COUNT - 1)).collect()
    }

    /// Writes the note to disk. A user without a writable home gets a warning, and the slots move anyway.
    pub fn keep(&self, admin: &Admin, survey: &Survey) -> Result<Option<Kept>> {
        let write = || -> io::Result<Result<Kept>> {
            let path = path(survey)?;
            path.parent().map_or(Ok(()), fs::create_dir_all)?;
            let mut file = File::options().create(true).append(true).open(&path)?;
            if let Err(busy) = lock(&file) {
                return Ok(Err(busy));
            }
            file.set_len(0)?;
            file.write_all(&serde_json::to_vec(self)?)?;
            Ok(Ok(Kept { path, _lock: file }))
        };
        let warn = |error: &io::Error| {
            admin.out.say(format_args!(
                "*** Cannot note the plan under $XDG_STATE_HOME or ~/.local/state: {error}. A second run would make a new plan."
            ));
        };
        write().inspect_err(warn).ok().transpose()
    }
}

impl Kept {
    pub fn remove(self) -> Result {
        fs::remove_file(&self.path).map_err(|error| {
            error!("All slots have moved, but {} cannot be removed: {error}", self.path.display())
        })
    }
}

/// The path of the note. A cluster has no name, so the smallest id of its members identifies it.
fn path(survey: &Survey) -> io::Result<PathBuf> {
    let state = std::env::var_os("XDG_STATE_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
    let state = state.or_else(|| Some(std::env::home_dir()?.join(".local/state")));
    let (state, id) = state.zip(survey.nodes[0].view.keys().next()).ok_or(io::ErrorKind::NotFound)?;
    Ok(state.join(format!("redoubt/moving-{id}.json")))
}

fn lock(file: &File) -> Result {
    match file.try_lock() {
        Err(TryLockError::WouldBlock) => {
            Err("Another reshard or rebalance of this cluster is running. Wait for it, or end it.".into())
        }
        // Some file systems have no locks, so continue without one.
        Ok(()) | Err(TryLockError::Error(_)) => Ok(()),
    }
}
