//! Finds damage to the state file while the Sentinel runs, and tells of damaged files until the operator has deleted them.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use redoubt_history::Event;
use redoubt_wire::{damaged, log};

use crate::driver::Driver;
use crate::driver::disk::INTERVAL;

const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The number of damaged files in the Sentinel's folder.
#[derive(Clone, Debug, Default)]
pub(super) struct DamagedFiles(Arc<AtomicUsize>);

impl DamagedFiles {
    pub(super) fn count(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    /// Counts the files now, and then on a thread while there are any, since INFO must not wait for a disk.
    fn watch(&self, folder: &Path) {
        let (count, folder) = (self.0.clone(), folder.to_path_buf());
        let has_any = move || {
            let found = damaged::count(&folder);
            count.store(found, Ordering::Relaxed);
            found > 0
        };
        let is_watched = self.count() > 0;
        if has_any() && !is_watched {
            // Without the thread, INFO keeps this number.
            let _ = thread::Builder::new().name("damage-watch".into()).spawn(move || {
                while has_any() {
                    thread::sleep(LOOK_EVERY);
                }
            });
        }
    }
}

impl Driver {
    /// Reports the damage that the start has found, and begins to look for more.
    pub(in crate::driver) fn watch_for_damage(&self) {
        let Some(declared) = &self.declared else { return };
        let path = &declared.store.path;
        if let Some(damage) = declared.store.damage {
            let action = "starts as a new voter, with the settings and users of its configuration";
            self.history.add(Event::report_damage(path, damage, action));
        }
        declared.damaged_files.watch(folder_of(path));
        let (file, damaged_files) = (self.state_file.clone(), declared.damaged_files.clone());
        let (history, events) = (self.history.clone(), self.events.clone());
        let reread = move || {
            let mut was_damaged = false;
            loop {
                thread::sleep(INTERVAL);
                let fault = file.fault();
                // A file that could not be replaced since the last look is not reported again.
                if let Some(fault) = fault.as_ref().filter(|_| !was_damaged) {
                    history.add(Event::report_damage(file.path(), fault, "writes it again from memory"));
                    if let Err(error) = damaged::keep(file.path(), folder_of(file.path())) {
                        log::warning!("Can't keep the damaged {}: {error}", file.path().display());
                    }
                    damaged_files.watch(folder_of(file.path()));
                }
                was_damaged = fault.is_some();
                if let Some(fault) = fault {
                    // The loop saves the state, and tries again until that succeeds.
                    let _ = events.send(crate::driver::Event::DiskTried(Err(fault)));
                }
            }
        };
        if let Err(error) = thread::Builder::new().name("reread".into()).spawn(reread) {
            log::warning!("Can't start the thread that rereads {}: {error}", path.display());
        }
    }
}

fn folder_of(path: &Path) -> &Path {
    path.parent().unwrap_or(Path::new("/"))
}
