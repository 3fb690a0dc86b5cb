//! A simulated node: the two state machines, and a model of its data.

use std::collections::BTreeSet;
use std::sync::Arc;

use redoubt_wire::slot_set::SlotSet;

use crate::migration::{Data, Host, Mark, Migrations, Pending, Record, Service, Verb};
use crate::slot_map::SlotMap;
use crate::{Cluster, Ms, Now};

/// The slot that moves.
pub const SLOT: u16 = 7;

/// What replication and the disk carry.
#[derive(Clone, Debug, Default)]
pub struct Dataset {
    /// The numbers of the writes to the slot.
    pub writes: BTreeSet<u32>,
    pub records: Vec<Record>,
    pub offset: Mark,
}

#[derive(Debug, Default)]
pub struct Store {
    pub dataset: Dataset,
    /// The host that it follows.
    pub master: Option<usize>,
    pub paused: bool,
    /// What its replica was sent, and has acknowledged.
    pub sent: Option<Mark>,
    pub acknowledged: Mark,
}

impl Data for Store {
    fn may_write(&self) -> bool {
        self.master.is_none() && !self.paused
    }

    fn note(&mut self, records: &[Record]) -> Mark {
        assert!(self.may_write());
        self.dataset.records = records.to_vec();
        self.dataset.offset += 1;
        self.dataset.offset
    }

    fn is_kept(&self, mark: Mark, replicas: usize) -> bool {
        usize::from(self.acknowledged >= mark) >= replicas
    }

    fn first_with_keys(&self, slots: &SlotSet) -> Option<u16> {
        (slots.contains(SLOT) && !self.dataset.writes.is_empty()).then_some(SLOT)
    }
}

pub struct Node {
    pub bus: Cluster,
    pub migrations: Migrations,
    pub store: Store,
    pub map: Option<Arc<SlotMap>>,
    /// Its `nodes.conf`.
    pub file: String,
    /// The dataset of the node's last save.
    pub snapshot: Dataset,
    /// Its disk loses what it is asked to sync, and says so.
    pub fails_to_sync: bool,
    /// The dataset is on its way to the disk.
    pub is_saving: bool,
    /// Its master has returned with less, so it takes nothing from it.
    pub holds_back: bool,
    pub is_up: bool,
    pub frozen_until: Ms,
    /// The request that its job waits for: number, verb, and when the wait ends.
    pub asked: Option<(u64, Verb, Ms)>,
    /// The requests of others: host, number, request.
    pub pending: Vec<(usize, u64, Pending)>,
    /// Writes that wait for the replica.
    pub unconfirmed: Vec<(Mark, u32)>,
}

impl Node {
    pub fn new(bus: Cluster, file: String, dataset: Dataset) -> Node {
        let mut migrations = Migrations::default();
        migrations.load(dataset.records.clone());
        Node {
            snapshot: dataset.clone(),
            fails_to_sync: false,
            is_saving: false,
            holds_back: false,
            bus,
            migrations,
            store: Store { dataset, ..Store::default() },
            map: None,
            file,
            is_up: true,
            frozen_until: 0,
            asked: None,
            pending: Vec::new(),
            unconfirmed: Vec::new(),
        }
    }

    pub fn with<R>(&mut self, now: Now, act: impl FnOnce(&mut Migrations, &mut Host<'_>) -> R) -> R {
        let (bus, data) = (&mut self.bus, &mut self.store);
        act(&mut self.migrations, &mut Host { bus, data, now, timeout_ms: 3000, pause_timeout_ms: 1000 })
    }

    /// Whether a write to the slot would be carried out here.
    pub fn serves(&self) -> bool {
        let Some(map) = self.map.as_ref().filter(|map| map.ok && self.store.may_write()) else {
            return false;
        };
        self.migrations.services().next().map_or(map.is_mine(SLOT), |(_, service)| service == Service::Here)
    }
}
