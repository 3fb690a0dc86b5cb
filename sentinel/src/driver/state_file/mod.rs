//! Writes the state back into the configuration file.
//!
//! The file stays the user's: comments, the order of lines, and what is not Sentinel's state are
//! kept. A line of the state takes the place of the line it replaces; what is new goes to
//! the end, below a line that says so once. This holds for a `sentinel.conf` and, inside its list of
//! `sentinel` directives, for YAML.

mod in_place;
mod included;
mod leftovers;
mod merge;
pub(crate) mod notes;
mod reserve;
mod scripts;

use std::ffi::OsString;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

pub(crate) use included::Included;
pub(crate) use leftovers::clear_leftovers;
use merge::rewritten;
use redoubt_wire::input::decoded;
use redoubt_wire::replace::{Replaced, replace};
use redoubt_wire::{checksum, damaged};
pub(crate) use scripts::ScriptsFile;

use crate::core::StateLine;

/// The configuration file, or `sentinel.state` with `config-read-only`. Clones of this value write one after the other.
#[derive(Clone, Debug)]
pub(crate) struct StateFile {
    path: PathBuf,
    /// The lines that redis-sentinel adds to a file that lacks them.
    usual: Arc<Vec<StateLine>>,
    writing: Arc<Mutex<()>>,
}

/// The way in which the state was written to the file.
#[derive(Debug)]
pub(crate) enum Saved {
    /// The file was replaced atomically, as usual: whatever happens, it has the old text or the new text.
    Whole,
    /// The file was replaced atomically, using the room reserved for a full disk.
    FromReserve,
    /// The file was overwritten in place, with a temporary copy beside it, since this error prevented replacing it.
    InPlace(io::Error),
    /// The file was overwritten in place without a copy, since this error prevented creating files in the folder.
    Alone(io::Error),
}

impl StateFile {
    /// The state file at `path`. Each of the `usual` lines is added to it if the file lacks the line's directive.
    pub(crate) fn new(path: PathBuf, usual: Vec<StateLine>) -> Self {
        StateFile { path, usual: Arc::new(usual), writing: Arc::default() }
    }

    /// The file's path.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Merges `lines` into the file, on disk when this returns.
    ///
    /// # Errors
    /// Fails on any error in reading, parsing, writing, flushing or renaming the file.
    pub(crate) fn save(&self, lines: &[StateLine]) -> io::Result<Saved> {
        let _turn = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        let old = fs::read(&self.path)?;
        let invalid = |text| io::Error::new(ErrorKind::InvalidData, text);
        let mut lines = lines.to_vec();
        let notes = notes::extract(&mut lines);
        let new = rewritten(&self.path, &notes::replaced(&decoded(&old), ""), &lines, &self.usual)
            .map_err(invalid)?;
        self.write(&notes::replaced(&new, &notes))
    }

    /// Replaces the text of a file that holds only the state, on disk when this returns.
    ///
    /// # Errors
    /// Fails on any error in writing, flushing or renaming the file.
    pub(crate) fn save_text(&self, text: &str) -> io::Result<Saved> {
        let _turn = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        self.write(text.as_bytes())
    }

    fn write(&self, text: &[u8]) -> io::Result<Saved> {
        let saved = put(&self.path, text)?;
        if !reserve::is_whole(&self.path) {
            // The text is saved, so a failure to refill the reserve is ignored. The room for the next text is checked
            // periodically.
            drop(reserve::keep(&self.path));
        }
        Ok(saved)
    }

    /// Reads `sentinel.state` from the disk, past the kernel's cache, and returns its fault if it has one.
    pub(crate) fn fault(&self) -> Option<String> {
        let _turn = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        damaged::fault_of_small_file(&self.path, |bytes| checksum::check(bytes).is_ok())
    }

    /// Writes beside the file, to find out whether the next state could be saved. Returns whether the disk is full
    /// except for the reserve.
    ///
    /// # Errors
    /// Fails with the reason why the state could not be saved.
    pub(crate) fn try_disk(&self) -> io::Result<bool> {
        let _turn = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        match reserve::keep(&self.path) {
            Err(error) if keeps_others_out(&error) => {
                fs::OpenOptions::new().append(true).open(&self.path).map(drop)?;
            }
            other => other?,
        }
        Ok(reserve::is_disk_full(&self.path))
    }
}

fn put(path: &Path, text: &[u8]) -> io::Result<Saved> {
    match replace(path, text) {
        Ok(Replaced::Renamed) => Ok(Saved::Whole),
        Ok(Replaced::InPlace(reason)) => Ok(Saved::InPlace(reason)),
        Err(error) if keeps_others_out(&error) => in_place::write(path, text).map(|()| Saved::Alone(error)),
        Err(error) if reserve::says_full(&error) => {
            if reserve::replace(path, text).is_err() {
                // Some file systems need new room even to overwrite, and some files cannot be renamed, so free the
                // reserve instead.
                reserve::give_up(path);
                replace(path, text)?;
            }
            Ok(Saved::FromReserve)
        }
        Err(error) => Err(error),
    }
}

/// Whether an error says that no file can be made in a folder.
fn keeps_others_out(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem)
}

fn folder(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// The path of the hidden file beside `path` that serves `purpose`.
fn sibling(path: &Path, purpose: &str) -> PathBuf {
    let name = path.file_name().unwrap_or_default();
    let parts = ["."].map(OsString::from).into_iter().chain([name.into(), ".".into(), purpose.into()]);
    folder(path).join(parts.collect::<OsString>())
}

/// Checks that the state, and `more` lines, can be merged into the file as it is.
///
/// # Errors
/// Fails if the file cannot be read, or is YAML of a form that cannot be rewritten.
pub(crate) fn check(path: &Path, more: &[StateLine]) -> Result<(), String> {
    let old = fs::read(path).map_err(|e| e.to_string())?;
    let probe = StateLine {
        key: "sentinel current-epoch".into(),
        text: "sentinel current-epoch 0".into(),
        only_if_present: false,
    };
    rewritten(path, &old, &[&[probe][..], more].concat(), &[]).map(drop)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use redoubt_wire::directives::yaml::parse_yaml;
    use redoubt_wire::directives::{Directive, parse_text};
    use redoubt_wire::quoting::quote;

    use super::*;

    /// Generates a directive's argument: either a string that is likely to be misparsed, or an arbitrary string.
    fn word() -> impl Strategy<Value = String> {
        let odd = "[-#:'\"{}\\[\\],&*!|>%@`~?= \\\\\\n\\t0-9a-zü]{1,12}";
        prop_oneof![odd.prop_map(String::from), any::<String>().prop_filter("not empty", |w| !w.is_empty())]
    }

    fn read(text: &[u8], path: &Path) -> Vec<Directive> {
        let yaml = path.extension().is_some_and(|e| e == "yaml");
        if yaml { parse_yaml(text, path) } else { parse_text(text, path) }.expect("what was written is read")
    }

    proptest! {
        #[test]
        fn whatever_the_words_are_they_come_back(words in prop::collection::vec(word(), 3)) {
            let lines: Vec<StateLine> = [("auth-pass", &words[0]), ("notification-script", &words[1])]
                .map(|(option, value)| StateLine {
                    key: format!("sentinel {option} {}", words[2]),
                    text: ["sentinel", option, &words[2], value].map(|w| quote(w.as_bytes())).join(" "),
                    only_if_present: false,
                })
                .to_vec();
            let of_state = |text: &[u8], path: &Path| -> Vec<Vec<Vec<u8>>> {
                let directives = read(text, path).into_iter().filter(|d| d.name == "sentinel");
                directives.map(|d| d.args).collect()
            };
            let expected: Vec<Vec<Vec<u8>>> = [("auth-pass", &words[0]), ("notification-script", &words[1])]
                .map(|(option, value)| [option, &words[2], value].map(|w| w.as_bytes().to_vec()).to_vec())
                .to_vec();
            for path in ["s.conf", "s.yaml"].map(Path::new) {
                let old = if path.ends_with("s.conf") { "port 1\n# mine\n" } else { "port: 1\n# mine\n" };
                let once = rewritten(path, old.as_bytes(), &lines, &[]).expect("it can be written");
                prop_assert_eq!(&of_state(&once, path), &expected);
                prop_assert!(once.starts_with(old.as_bytes()));
                let again = rewritten(path, &once, &lines, &[]).expect("it can be written");
                prop_assert_eq!(again, once, "the same state changes nothing");
            }
        }
    }
}
