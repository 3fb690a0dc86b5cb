//! Carries out the decision of a start, on the disk and in the engine. Nothing is decided here.

use redoubt_engine::Engine;
use redoubt_engine::config::Config;
use redoubt_engine::load::Loading;
use redoubt_history::Event;
use redoubt_insync::start::{self, Fault, Loaded, OnDamage, Origin, Place, Repair};
use redoubt_persist::aof::writer::At;
use redoubt_wire::damaged;

use super::found::Found;
use crate::persistence::aof::{history_number, open_file_at_start};
use crate::persistence::aside::find_aside;
use crate::persistence::load::{Damage, Dataset, Replayed, load_dataset};
use crate::persistence::restore::{self, Restore};
use crate::persistence::{damage, healing};
use crate::replication::insync::{Memory, Recalled};
use crate::replication::replica_file;
use crate::shared::Shared;

impl Found {
    /// Tells a new engine what holds before any client can reach it.
    pub fn set_up(&self, engine: &mut Engine) {
        engine.start_insync(self.evidence.terms());
        if self.evidence.memory == start::File::Damaged {
            engine.replication.feed.insync.doubt_membership();
        }
        if self.evidence.is_restore {
            engine.replication.declare_restore();
            engine.settle_stream();
        }
        if self.plan.is_guarded {
            engine.replication.feed.set_guard();
        }
        if !self.is_empty() || engine.settings.config.appendonly || self.evidence.is_restore {
            engine.dataset.loading = Loading::Exclusive;
            engine.replication.load_from_start();
        } else {
            // An append-only file left from earlier holds another dataset.
            engine.figures.facts.persistence.file.stale = true;
        }
    }

    /// Tells an engine that knows its master what it knew as a replica.
    pub fn recall_replica(&self, engine: &mut Engine) {
        replica_file::recall(engine, &self.replica.0, &self.replica.1);
    }

    /// Loads the dataset, and opens the append-only file. Blocks.
    ///
    /// # Errors
    /// The node cannot start.
    pub fn load(mut self, shared: &Shared, config: &Config) -> Result<Recalled, String> {
        self.prepare(shared, config)?;
        let recalled = self.load_and_repair(shared, config).map_err(|error| match &self.restore {
            Some(restore) => restore.explain(&error),
            None => error,
        })?;
        if self.restore.is_some() && !shared.lock().engine.is_master() {
            Restore::keep_for_later(config);
        }
        restore::end_declarations(config, self.restore.is_some())?;
        damage::count(shared, &config.dir);
        Ok(recalled)
    }

    /// Makes the changes on disk that are needed before the node loads or writes its data.
    pub(super) fn prepare(&mut self, shared: &Shared, config: &Config) -> Result<(), String> {
        if let Some(fault) = &self.memory_fault {
            let history = shared.lock().engine.figures.history.clone();
            damage::set_small_file_aside(&Memory::path(config), fault, "starts as a new copy", &history)?;
        }
        if self.plan.ends_claim {
            self.memory.end_claim(config)?;
        }
        if self.plan.cuts_torn_write {
            healing::cut_off_torn_write(config).map_err(|error| error.to_string())?;
        }
        self.restore.iter().try_for_each(|restore| restore.begin(config))
    }

    fn load_and_repair(&mut self, shared: &Shared, config: &Config) -> Result<Recalled, String> {
        find_aside(shared);
        // With nothing to load the node serves already. A client may have turned the append-only file on, which is not
        // ours to open.
        let has_files = shared.lock().engine.replication.is_starting();
        let (replayed, damage) =
            if has_files { self.load_files(shared, config)? } else { Default::default() };
        let end = if self.evidence.is_restore { None } else { end_of_data(&shared.lock().engine) };
        let loaded = Loaded {
            end: end.map(|(replid, offset)| Place { history: history_number(replid), offset }),
            histories: replayed.histories.into_iter().map(history_number).collect(),
            fault: damage.as_ref().map(|damage| if damage.is_hole { Fault::Hole } else { Fault::Other }),
            has_no_commands: replayed.is_empty,
            has_failed_commands: replayed.failed_commands > 0,
            has_changed_length: self.dataset == Dataset::AppendOnly
                && !self.memory.claim_fits(self.dataset, config),
        };
        let start = start::conclude(&self.evidence, &loaded);
        if start.ends_mark {
            shared.aof.mark.forget_copy();
        }
        shared.aof.mark.set_untied(matches!(start.origin, Origin::RebootedCopy(_)));
        if start.ends_claim {
            self.memory.end_claim(config)?;
        }
        match (start.repair, &damage) {
            (Repair::ReportShortFile, _) => report_short_file(shared, config),
            (Repair::CutOffHole, Some(damage)) => {
                healing::cut_off_hole(config, damage).map_err(|error| error.to_string())?;
            }
            (Repair::KeepDamagedFiles, Some(damage)) => {
                healing::keep_damaged_files(shared, damage, self.memory.terms_of_files());
            }
            _ => {}
        }
        if self.is_read_only {
            shared.lock().engine.settings.config.appendonly = false;
        }
        if has_files && start.repair != Repair::KeepDamagedFiles {
            open_file_at_start(shared)?;
        }
        Ok(Recalled { start, memory: self.memory.clone(), end })
    }

    /// Loads the data files, or their part before the damage that it returns.
    fn load_files(&self, shared: &Shared, config: &Config) -> Result<(Replayed, Option<Damage>), String> {
        let error = match load_dataset(shared, self.dataset) {
            Ok(replayed) => return Ok((replayed, None)),
            Err(error) => error,
        };
        match (self.plan.on_damage, Damage::behind(&error, config)) {
            (OnDamage::Refuse, _) | (_, None) => Err(error.to_string()),
            (OnDamage::Heal, Some(damage)) => {
                Ok((healing::load_sound_part(shared, config, &damage), Some(damage)))
            }
            // The node has taken on the history of that file, so only a new start is clean.
            (OnDamage::StartAnew, Some(Damage { whole, .. })) => {
                damaged::rename(&whole)?;
                Err(format!(
                    "{} is damaged, and is renamed to *.damaged-TIME. This node keeps nothing on disk, so its next start succeeds.",
                    whole.display()
                ))
            }
        }
    }
}

/// The place in the replication history at which the loaded files end, if they tell one.
fn end_of_data(engine: &Engine) -> Option<At> {
    let lineage = engine.replication.feed.lineage();
    match engine.replication.link() {
        _ if engine.replication.started_differing() => None,
        Some(link) => link.is_resumable().then(|| (lineage.replid(), lineage.offset())),
        // A master begins a history of its own at each start.
        None => lineage.former(),
    }
}

fn report_short_file(shared: &Shared, config: &Config) {
    let fault = "it ends before what this node had written to it, so it was cut short or replaced";
    let event = Event::report_damage(&config.dir.join(&config.appenddirname), fault, "starts as a new copy");
    shared.lock().engine.figures.history.add(event);
}
