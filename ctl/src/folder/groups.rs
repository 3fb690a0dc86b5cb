//! Further groups, which the operator has written into the Sentinels' files. A folder describes only the first. No I/O.

use std::collections::BTreeSet;

use redoubt_admin::terminal::joined;

use super::files::{self, SENTINEL};
use super::{Folder, Result};

impl Folder {
    /// Fails if the Sentinels' files name further masters, whose lines the change `what` would leave wrong.
    pub fn demand_one_group(&self, what: &str) -> Result {
        let Some(sentinels) = &self.blueprint.sentinels else { return Ok(()) };
        let mut others = BTreeSet::new();
        for own in self.hosts.values() {
            for (key, _) in files::settings(own, SENTINEL).iter() {
                if key.is_monitor() && key.subject != sentinels.master_name {
                    others.insert(key.subject.clone());
                }
            }
        }
        if others.is_empty() {
            return Ok(());
        }
        Err(format!(
            "{SENTINEL} in {} also has {}, and {what} knows only {}. Take the other masters out of the folder's files, run this \
             again, and write them for each host again before you deploy.",
            self.path.display(),
            joined(&others, ", "),
            sentinels.master_name
        ))
    }
}
