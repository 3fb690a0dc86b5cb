//! The engine's side of atomic slot migration. `crates/cluster/src/migration/` decides; this module makes routing and
//! data follow.
//!
//! After each call of the state machine the engine derives three things from its jobs and records: which slots are held back
//! (`holds.rs`), which are served otherwise than the bus says, and whose keys are hidden. `export.rs` reads keys and writes for the
//! target, and `import.rs` stores them there. `libraries.rs` does both for functions. `foreign.rs` follows the imports of a
//! master that is Redis or Valkey.

pub mod export;
pub mod foreign;
pub mod import;
pub mod libraries;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use export::Export;
use import::Import;
use redoubt_cluster::Now;
use redoubt_cluster::migration::{Data, Host, Mark, Migrations, Name, Phase, Record, Service};
use redoubt_cluster::slot_map::SlotMap;
use redoubt_wire::secret::Secret;
use redoubt_wire::slot_set::SlotSet;

use super::Engine;
use super::error::CommandError;
use super::facts::FileMode;
use super::load::Loading;
use super::request::Output;
use super::session::ClientId;
use crate::config::AppendFsync;

/// The name under which migration records are stored in snapshots and in the stream.
pub const RECORDS: &[u8] = b"slot-migrations";
/// The maximum number of keys that are deleted each time the lock is held.
const DELETES_PER_TURN: usize = 512;

/// The command that carries the migration records in the stream. Redis and Valkey ignore a capability that they do not
/// know, so they can still be replicas, and load the append-only file.
pub fn records_command(text: &[u8]) -> [&[u8]; 5] {
    [b"REPLCONF", b"capa", RECORDS, b"capa", text]
}

/// The engine's part in the migrations of its node.
#[derive(Debug, Default)]
pub struct Resharding {
    /// The state machine of migrations. Change it through [`Engine::with_migrations`].
    pub migrations: Migrations,
    /// The arguments of AUTH that an operator gave for a job, until its driver takes them.
    pub logins: BTreeMap<Name, Vec<Secret>>,
    /// The role, the records or the dataset have changed since routing was last updated.
    pub(super) stale: bool,
    /// The migration records of a dataset that is loaded beside the present one.
    pub(super) incoming: Vec<Record>,
    exports: BTreeMap<Name, Export>,
    imports: BTreeMap<Name, Import>,
    /// The migration jobs that have a driver.
    driven: BTreeSet<Name>,
    /// The inputs from which the present routing was built.
    bus_map: Arc<SlotMap>,
    services: Vec<(Arc<SlotSet>, Service)>,
    /// The tick at which each job began to hold commands back.
    held_since_ns: BTreeMap<Name, u64>,
}

impl Resharding {
    /// The migration records as they are stored; `None` if there are none.
    pub fn records_text(&self) -> Option<String> {
        Some(Record::write_all(self.migrations.records())).filter(|text| !text.is_empty())
    }

    /// Takes the migration jobs that have no driver yet. The caller starts a driver for each.
    pub fn take_new_jobs(&mut self) -> Vec<Name> {
        self.migrations.jobs().iter().map(|job| job.name).filter(|name| self.driven.insert(*name)).collect()
    }

    /// The slots whose keys a migration is responsible for.
    pub(crate) fn recorded(&self) -> SlotSet {
        let mut slots = SlotSet::default();
        self.migrations.records().iter().for_each(|record| slots.extend(&record.slots));
        slots
    }

    /// Sets the migration records that belong to the dataset.
    pub(super) fn set_records(&mut self, records: Vec<Record>) {
        self.migrations.load(records);
        self.stale = true;
    }
}

impl Data for Engine {
    fn is_master(&self) -> bool {
        Engine::is_master(self)
    }

    fn may_write(&self) -> bool {
        self.may_expire()
    }

    fn note(&mut self, records: &[Record]) -> Mark {
        self.resharding.stale = true;
        self.figures.stats.dirty += 1;
        self.effects.append(0, &records_command(Record::write_all(records).as_bytes()));
        self.effects.end_unit();
        self.replication.feed.request_acks();
        self.effects.offset()
    }

    fn is_kept(&self, mark: Mark, replicas: usize) -> bool {
        self.replication.feed.count_acks(mark) >= replicas && self.is_kept_here(mark)
    }

    fn lacks_zone(&self) -> bool {
        self.replication.feed.insync.lacks_zone()
    }

    fn is_kept_by_set(&self, mark: Mark) -> bool {
        self.replication.feed.insync.is_kept(mark)
    }

    fn is_kept_by_standby(&self, mark: Mark, nodes: usize) -> bool {
        self.replication.feed.has_standby_acked(mark, nodes)
    }

    fn first_with_keys(&self, slots: &SlotSet) -> Option<u16> {
        slots.iter().find(|slot| self.dataset.keyspace.stored_len(*slot) > 0)
    }
}

impl Engine {
    /// Whether this node's disk has the stream up to `mark`, if its directives promise that for every write.
    fn is_kept_here(&self, mark: Mark) -> bool {
        let syncs = self.settings.config.appendfsync == AppendFsync::Always
            && self.figures.facts.persistence.file.mode == FileMode::On;
        !syncs || self.has_on_disk(mark)
    }

    /// Calls `act` with the state machine of migrations, then updates routing.
    pub fn with_migrations<R>(
        &mut self,
        act: impl FnOnce(&mut Migrations, &mut Host<'_>) -> R,
    ) -> Result<R, CommandError> {
        let bus = self.member()?.bus.clone();
        self.take_orders();
        let timeout_ms = u64::from(self.settings.config.repl_timeout_secs) * 1000;
        let pause_timeout_ms = self.settings.config.slot_migration_pause_timeout_ms;
        let mut migrations = std::mem::take(&mut self.resharding.migrations);
        let (mut act, mut result) = (Some(act), None);
        bus.visit(&mut |bus, now| {
            let mut host = Host { bus, data: self, now, timeout_ms, pause_timeout_ms };
            result = act.take().map(|act| act(&mut migrations, &mut host));
        });
        self.resharding.migrations = migrations;
        self.take_orders();
        self.settle_migrations();
        Ok(result.expect("a visit calls its function once"))
    }

    /// Applies a new slot map from the bus.
    pub(super) fn take_map(&mut self, map: Arc<SlotMap>) {
        (self.resharding.bus_map, self.resharding.stale) = (map, true);
        self.settle_migrations();
    }

    /// Brings drivers, routing and hidden keys into line with jobs and records.
    pub(super) fn settle_migrations(&mut self) {
        if self.cluster.is_none() {
            self.resharding.stale = false;
            return;
        }
        let (now, is_master, is_loaded) =
            (self.migration_time(), self.is_master(), self.dataset.loading == Loading::No);
        let Resharding { migrations, exports, imports, driven, .. } = &mut self.resharding;
        if is_master && is_loaded {
            migrations.inherit(now);
        }
        let mut phase = |name: &Name| migrations.job(*name).map(|job| job.phase);
        exports
            .retain(|name, _| phase(name).is_some_and(|phase| phase.can_stop() || phase == Phase::Holding));
        imports.retain(|name, _| phase(name) == Some(Phase::Receiving));
        driven.retain(|name| phase(name).is_some());
        if driven.len() < migrations.jobs().len() {
            self.outputs.push(Output::MigrationBegun);
        }
        let services: Vec<_> = migrations
            .services()
            .filter(|_| is_master)
            .map(|(slots, service)| (slots.clone(), service))
            .collect();
        if let Some(member) =
            self.cluster.as_ref().filter(|_| self.resharding.stale && !is_master && is_loaded)
        {
            member.visit(|bus, _| self.resharding.migrations.defend(bus));
        }
        // Routing stays stale during a load: the migration records being loaded are inherited afterwards.
        if std::mem::replace(&mut self.resharding.stale, !is_loaded) || services != self.resharding.services {
            self.resharding.services = services;
            self.route_around_migrations();
            self.time_holds();
        }
    }

    fn route_around_migrations(&mut self) {
        let (mut map, mut held) = (self.resharding.bus_map.clone(), None::<SlotSet>);
        for (slots, service) in &self.resharding.services {
            let owner = match service {
                Service::Held => {
                    held.get_or_insert_default().extend(slots);
                    continue;
                }
                Service::Nowhere => None,
                Service::Here => map.me().map(|me| me.id),
                Service::At(node) => Some(*node),
            };
            Arc::make_mut(&mut map).give(slots, owner);
        }
        let recorded = self.resharding.recorded();
        let is_foreign = |slot: &u16| !map.is_of_my_shard(*slot) && map.importing_from(*slot).is_none();
        self.dataset.keyspace.hide(recorded.iter().filter(is_foreign).collect());
        self.route_by(map);
        self.hold_slots(held);
    }

    /// Records for how long each migration job held commands back.
    fn time_holds(&mut self) {
        let now_ns = (self.driver.ticks)();
        let Resharding { migrations, held_since_ns, .. } = &mut self.resharding;
        for job in migrations.history_mut() {
            if matches!(job.phase, Phase::Holding | Phase::InDoubt) {
                held_since_ns.entry(job.name).or_insert(now_ns);
            } else if let Some(since_ns) = held_since_ns.remove(&job.name) {
                job.progress.write_pause_us = now_ns.saturating_sub(since_ns) / 1000;
            }
        }
    }

    /// The current time, in the form that migration jobs record.
    pub fn migration_time(&self) -> Now {
        Now { ms: self.monotonic_ms(), unix_ms: self.running.now_ms as u64 }
    }

    /// Fails a migration job, unless its handover has begun.
    pub fn fail_migration(&mut self, name: Name, why: &str) {
        let now = self.migration_time();
        self.resharding.migrations.job(name).into_iter().for_each(|job| job.fail(now, why));
    }

    /// Fails migrations after the dataset was emptied: the other node's part of the slots no longer matches ours.
    pub(super) fn fail_migrations_at_flush(&mut self) {
        let now = self.migration_time();
        self.resharding.migrations.history_mut().for_each(|job| job.fail(now, "Data was flushed"));
        self.resharding.stale = true;
    }

    /// Fails the imports whose source was this disconnected client: no more keys will come.
    pub(super) fn fail_imports_of(&mut self, client: ClientId) {
        let imports = self.resharding.imports.iter().filter(|(_, import)| import.client == client);
        for name in imports.map(|(name, _)| *name).collect::<Vec<_>>() {
            self.fail_migration(name, "Connection lost to source");
        }
    }

    /// Extracts migration records from a command of our master's stream or of the append-only file, if it carries them.
    pub(super) fn take_records(&mut self, args: &[&[u8]]) {
        if let [.., text] = args
            && args == records_command(text)
        {
            self.load_records(text);
        }
        self.follow_foreign_import(args);
    }

    /// Loads the migration records that came with a dataset.
    pub fn load_records(&mut self, text: &[u8]) {
        match Record::parse_all(text) {
            _ if !self.settings.config.cluster_enabled => {}
            Some(records) if self.dataset.incoming.is_some() => self.resharding.incoming = records,
            Some(records) => self.resharding.set_records(records),
            None => self.output(Output::Log(
                "The data hold a note on slot migrations that cannot be read: run `redoubtctl cluster check`"
                    .into(),
            )),
        }
    }

    /// Deletes some keys of slots that this node does not own.
    pub fn delete_moved_keys(&mut self, slots: &SlotSet) {
        let mut left = DELETES_PER_TURN;
        for slot in slots.iter() {
            left -= self.drop_keys(slot, left);
            if left == 0 {
                break;
            }
        }
    }
}
