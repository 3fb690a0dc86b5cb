//! `dump.rdb.replica`: the state that a replica keeps over a restart, besides its data.
//!
//! ```text
//! sentinels                      a redoubt-sentinel watches it
//! master 10.0.0.1:6379 <run>     whose data it holds (a node id in a cluster), and which run of that master it followed
//! may-differ                     its files may hold other data than the master had at their offset
//! other-counts                   it had other numbers of keys than the master, which may be the one that is wrong
//! hidden-writes                  a script has used `redis.set_repl`; a master keeps this line too
//! ```
//!
//! The first two let it hold back against a master that lost data in a restart (`crates/replication/src/hold.rs`). They
//! are kept only beside data files that the node keeps up to date: the snapshot that a cache got with its last full
//! synchronisation is no copy worth defending.

use std::path::{Path, PathBuf};

use redoubt_engine::Engine;
use redoubt_engine::config::{Config, DisklessLoad};
use redoubt_history::Event;
use redoubt_replication::hold::Followed;
use redoubt_replication::info::LinkState;
use redoubt_replication::lineage::ReplId;
use redoubt_replication::past::NOTE;
use redoubt_wire::checksum;
use redoubt_wire::damaged::{self, Found};
use redoubt_wire::input::text_of;

use super::side_file::{Consequences, Contents, SideFile, lines};

const CONSEQUENCES: Consequences = Consequences {
    unwritten: "After a restart this replica will not know whom it followed, nor whether its data differ from the master's.",
    unremoved: "Remove it: it says what this node knew as a replica, which is out of date.",
};

fn path(config: &Config) -> PathBuf {
    config.dir.join(format!("{}.replica", config.dbfilename))
}

fn keeps_files(config: &Config) -> bool {
    config.appendonly || !config.save.is_empty()
}

/// The contents of `dump.rdb.replica`. The default stands for no file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    has_sentinels: bool,
    followed: Option<Followed>,
    may_differ: bool,
    has_other_counts: bool,
    has_hidden_writes: bool,
}

impl Record {
    /// Parses the file. Lines that a later version adds are skipped, if the file `has_sum` to show that a node wrote them.
    fn parse(text: &str, has_sum: bool) -> Result<Record, String> {
        let mut record = Record::default();
        for (index, words) in lines(text).enumerate() {
            match words[..] {
                ["sentinels"] => record.has_sentinels = true,
                ["master", name, ref run @ ..] => {
                    let run = run.first().and_then(|run| ReplId::parse(run.as_bytes()));
                    record.followed = Some(Followed { name: name.into(), run });
                }
                ["may-differ"] => record.may_differ = true,
                ["other-counts"] => record.has_other_counts = true,
                ["hidden-writes"] => record.has_hidden_writes = true,
                [] | [NOTE, ..] => {}
                _ if has_sum => {}
                _ => return Err(format!("line {} is damaged", index + 1)),
            }
        }
        Ok(record)
    }

    fn text(&self) -> String {
        let mut text =
            String::from("# What this node knows as a replica. Do not copy this file to another node.\n");
        if self.has_sentinels {
            text += "sentinels\n";
        }
        if let Some(Followed { name, run }) = &self.followed {
            text += &format!("master {name}{}\n", run.map(|run| format!(" {run}")).unwrap_or_default());
        }
        if self.may_differ {
            text += "may-differ\n";
        }
        if self.has_other_counts {
            text += "other-counts\n";
        }
        if self.has_hidden_writes {
            text += "hidden-writes\n";
        }
        text
    }
}

/// Reads `dump.rdb.replica`, and also returns its path. A file that cannot be read counts as damaged.
pub fn read(config: &Config) -> (Found<Record>, PathBuf) {
    let path = path(config);
    let parse = |bytes: &[u8], has_sum| Record::parse(&text_of(bytes), has_sum);
    (damaged::read(&path, parse).unwrap_or_else(Found::Damaged), path)
}

/// Restores a starting node's state from its file. To be called when it knows its master, and before it loads its data.
pub fn recall(engine: &mut Engine, found: &Found<Record>, path: &Path) {
    let record = match found {
        Found::Absent => return,
        Found::Sound(record) => record.clone(),
        Found::Damaged(fault) => {
            // The file stays until the node replaces it, so that a start that is cut short does not lose the doubt.
            let action = "takes it that its data may differ from its master's";
            engine.figures.history.add(Event::report_damage(path, fault, action));
            Record { may_differ: true, ..Record::default() }
        }
    };
    if record.has_sentinels {
        engine.replication.note_sentinel();
    }
    if let Some(followed) = record.followed.filter(|_| keeps_files(&engine.settings.config)) {
        engine.replication.recall_followed(followed);
    }
    if record.may_differ {
        engine.replication.recall_difference();
    }
    if record.has_other_counts {
        engine.replication.note_other_counts();
    }
    if record.has_hidden_writes {
        engine.replication.feed.recall_hidden_writes();
    }
}

/// Keeps `dump.rdb.replica` in step with the node.
#[derive(Debug)]
pub(super) struct ReplicaFile {
    pub(super) file: SideFile,
    /// The record that was last handed to `file`, and the directives `dir` and `dbfilename` that its path was made of.
    wanted: (Record, PathBuf, String),
    contents: Option<Contents>,
    /// Set while the data files may differ from the master's: the count of saves when the data in memory last differed.
    differed_at_saves: Option<u64>,
}

impl ReplicaFile {
    pub(super) fn new(engine: &Engine) -> ReplicaFile {
        ReplicaFile {
            file: SideFile::found_at(path(&engine.settings.config)),
            wanted: Default::default(),
            contents: None,
            differed_at_saves: engine
                .replication
                .started_differing()
                .then_some(engine.figures.facts.persistence.saves),
        }
    }

    /// Writes or removes `dump.rdb.replica`, if something has changed. Does not wait.
    pub(super) fn update(&mut self, engine: &Engine) {
        let (config, replication) = (&engine.settings.config, &engine.replication);
        let is_kept = !engine.is_master() && keeps_files(config);
        let has_sentinels = is_kept && replication.has_sentinels();
        let followed = replication.followed().filter(|_| is_kept && replication.is_supervised());
        let may_differ = self.files_differ(engine);
        let has_other_counts = replication.has_other_counts();
        let has_hidden_writes = replication.feed.has_hidden_writes() && keeps_files(config);
        let (last, dir, name) = &self.wanted;
        if (last.has_sentinels, last.followed.as_ref(), last.may_differ, last.has_other_counts)
            != (has_sentinels, followed, may_differ, has_other_counts)
            || last.has_hidden_writes != has_hidden_writes
            || (dir.as_os_str(), name) != (config.dir.as_os_str(), &config.dbfilename)
        {
            let record = Record {
                has_sentinels,
                followed: followed.cloned(),
                may_differ,
                has_other_counts,
                has_hidden_writes,
            };
            self.contents = (record != Record::default())
                .then(|| Contents { path: path(config), text: checksum::add(&record.text()) });
            self.wanted = (record, config.dir.clone(), config.dbfilename.clone());
        }
        self.file.set(self.contents.as_ref(), CONSEQUENCES);
    }

    /// Whether the data files may differ from the master's. A new copy ends the difference in memory at once, but in
    /// the files only when they hold that copy.
    fn files_differ(&mut self, engine: &Engine) -> bool {
        let (config, facts) = (&engine.settings.config, &engine.figures.facts.persistence);
        let state = engine.replication.link().map(|link| link.state());
        if engine.replication.may_differ() {
            self.differed_at_saves = Some(facts.saves);
        }
        let are_replaced = |saves: &mut u64| match (config.appendonly, state) {
            (_, Some(state)) if state != LinkState::Connected || engine.replication.may_differ() => false,
            (true, _) => !facts.file.stale,
            (false, Some(_)) if config.repl_diskless_load == DisklessLoad::Disabled => true,
            (false, _) => facts.saves > *saves,
        };
        self.differed_at_saves.take_if(are_replaced);
        self.differed_at_saves.is_some()
    }
}

#[cfg(test)]
mod tests {
    use redoubt_engine::testing::Harness;

    use super::*;

    fn replica_in(dir: &Path) -> Harness {
        let mut h = Harness::new();
        h.engine.settings.config.dir = dir.into();
        h.run("REPLICAOF 10.0.0.1 6379");
        let (found, path) = read(&h.engine.settings.config);
        recall(&mut h.engine, &found, &path);
        h
    }

    #[test]
    fn the_stored_file_is_recalled_and_reads_back() {
        let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/stored/b19631d");
        let text = std::fs::read_to_string(dir.join("dump.rdb.replica")).unwrap();
        assert_eq!(Record::parse(&text, false).unwrap().text(), text);
        assert_eq!(
            Record::parse(
                &text_of(format!("\u{feff}{}later 1", text.replace('\n', "\r\n")).as_bytes()),
                true
            )
            .unwrap()
            .text(),
            text
        );
        let h = replica_in(&dir);
        let replication = &h.engine.replication;
        assert!(replication.has_sentinels() && replication.may_differ());
        assert_eq!(replication.followed().map(|followed| &*followed.name), Some("10.0.0.1:6379"));
    }

    #[test]
    fn a_damaged_file_vouches_for_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let text = checksum::add(&Record { has_sentinels: true, ..Record::default() }.text());
        for (text, may_differ) in
            [(&text[..], false), (&text[..text.len() - 2], true), ("", true), ("foreign text\n", true)]
        {
            std::fs::write(dir.path().join("dump.rdb.replica"), text).unwrap();
            assert_eq!(replica_in(dir.path()).engine.replication.may_differ(), may_differ, "{text}");
        }
    }

    #[test]
    fn a_file_that_cannot_be_read_vouches_for_nothing() {
        let dir = tempfile::tempdir().unwrap();
        assert!(!replica_in(dir.path()).engine.replication.may_differ());
        std::fs::create_dir(dir.path().join("dump.rdb.replica")).unwrap();
        assert!(replica_in(dir.path()).engine.replication.may_differ());
    }
}
