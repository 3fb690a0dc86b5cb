//! Tells of a state file that the start has found damaged, until the operator has deleted it.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use redoubt_history::Event;
use redoubt_wire::damaged;

use crate::driver::Driver;

const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The number of damaged files in the Sentinel's folder.
#[derive(Debug, Default)]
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
        if has_any() {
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
    pub(in crate::driver) fn report_damage(&self) {
        let Some(declared) = &self.declared else { return };
        let path = &declared.store.path;
        if let Some(damage) = declared.store.damage {
            let action = "starts as a new voter, with the settings and users of its configuration";
            self.history.add(Event::report_damage(path, damage, action));
        }
        declared.damaged_files.watch(path.parent().unwrap_or(Path::new("/")));
    }
}
