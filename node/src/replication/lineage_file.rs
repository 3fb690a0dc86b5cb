//! The small file by which a node knows, when it is started, that it took part in replication.
//!
//! `master-rejoin-guard` keeps a former master from taking writes before somebody says that it still is one. An RDB
//! file names the history that a node holds, but a node without save points that was killed leaves none, or one from
//! before its first replica. This file exists as soon as others may know what the node holds: when it has its first
//! replica, or a master. It is removed together with the backlog, for lack of replicas (`repl-backlog-ttl`). Only its
//! existence counts; its contents are for people. It is kept only if the directive asks for it.

use std::path::PathBuf;

use redoubt_engine::Engine;
use redoubt_engine::config::Config;

use super::side_file::{Consequences, Contents, SideFile};

const CONSEQUENCES: Consequences = Consequences {
    unwritten: "If this node is killed, it will not know that it was a master (master-rejoin-guard).",
    unremoved: "Remove it, or this node will wait to be confirmed when it is started (master-rejoin-guard).",
};

/// The path of the lineage file: beside the RDB file.
fn path(config: &Config) -> PathBuf {
    config.dir.join(format!("{}.lineage", config.dbfilename))
}

/// Whether the lineage file exists.
///
/// # Errors
/// It cannot be determined whether the file exists. A node that assumed that it does not could take writes although
/// another is the master.
pub fn exists(config: &Config) -> Result<bool, String> {
    let path = path(config);
    path.try_exists().map_err(|error| {
        let path = path.display();
        format!(
            "Can't tell whether {path} exists: {error}. It says whether this node took part in replication (master-rejoin-guard). Give this node the right to read its folder, or fix the disk."
        )
    })
}

/// Writes or removes the lineage file, if something has changed. Does not wait.
pub(super) fn update(file: &mut SideFile, engine: &Engine) {
    let replication = &engine.replication;
    let known = replication.link().is_some() || replication.feed.backlog().is_some();
    // Keep the file while it is unclear whether this node is a master, so that it asks again after a restart.
    let doubted = replication.feed.is_guarded() && file.exists();
    let is_guarded = engine.settings.config.guards_rejoin(replication.has_sentinels() || doubted);
    let wanted = (is_guarded && (known || doubted)).then(|| {
        let role = if engine.is_master() { "master" } else { "replica" };
        let text = format!(
            "# Other nodes know the dataset of this one; see the directive master-rejoin-guard.\nreplid {}\nrole {role}\n",
            replication.feed.lineage().replid()
        );
        Contents { path: path(&engine.settings.config), text }
    });
    file.set(wanted.as_ref(), CONSEQUENCES);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_cannot_be_looked_at_does_not_count_as_absent() {
        let folder = std::env::temp_dir().join(format!("redoubt-lineage-{}", std::process::id()));
        std::fs::create_dir_all(&folder).expect("a folder for temporary files");
        let at =
            |name: &str| Config { dbfilename: folder.join(name).display().to_string(), ..Config::default() };
        assert_eq!(exists(&at("dump.rdb")), Ok(false));
        std::fs::write(folder.join("dump.rdb.lineage"), "role master").expect("there is room");
        assert_eq!(exists(&at("dump.rdb")), Ok(true));
        let error = exists(&at("dump.rdb.lineage/dump.rdb")).expect_err("a file is no folder");
        assert!(error.contains("dump.rdb.lineage exists: Not a directory"), "{error}");
        std::fs::remove_dir_all(&folder).expect("it is ours");
    }
}
