//! A simulated node: the two state machines, and a model of its data.

use std::collections::BTreeSet;
use std::sync::Arc;

use redoubt_wire::slot_set::SlotSet;

use crate::migration::{Data, Host, Mark, Migrations, Pending, Record, Service, Verb};
use crate::slot_map::SlotMap;
use crate::{Cluster, Ms, Now};

/// The slot that the simulated migration moves.
pub const SLOT: u16 = 7;

/// The data that are replicated and saved to disk.
#[derive(Clone, Debug, Default)]
pub struct Dataset {
    /// The ids of the writes made to the moving slot.
    pub writes: BTreeSet<u32>,
    pub records: Vec<Record>,
    pub offset: Mark,
}

#[derive(Debug, Default)]
pub struct Store {
    pub dataset: Dataset,
    /// The host that this node replicates.
    pub master: Option<usize>,
    pub paused: bool,
    /// The offsets that were sent to the node's replica, and that it has acknowledged.
    pub sent: Option<Mark>,
    pub acknowledged: Mark,
}

impl Data for Store {
    fn is_master(&self) -> bool {
        self.master.is_none()
    }

    fn lacks_zone(&self) -> bool {
        false
    }

    fn is_kept_by_set(&self, _: Mark) -> bool {
        unreachable!("shards with in-sync sets run in the cluster's simulator")
    }

    fn is_kept_by_standby(&self, _: Mark, _: usize) -> bool {
        unreachable!("shards with a standby run in the cluster's simulator")
    }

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
    /// The contents of the node's `nodes.conf`.
    pub file: String,
    /// The dataset of the node's last save.
    pub snapshot: Dataset,
    /// The node's disk loses what it is asked to sync, and reports the error.
    pub fails_to_sync: bool,
    /// The dataset is being written to disk.
    pub is_saving: bool,
    /// This replica's master has returned with less data, so the replica accepts nothing from it.
    pub holds_back: bool,
    pub is_up: bool,
    pub frozen_until: Ms,
    /// The request whose answer the node's job awaits: number, verb, and deadline.
    pub asked: Option<(u64, Verb, Ms)>,
    /// Unanswered requests from other nodes: host, number, request.
    pub pending: Vec<(usize, u64, Pending)>,
    /// The writes that wait for the replica's acknowledgement.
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

    /// Whether this node would execute a write to the moving slot.
    pub fn serves(&self) -> bool {
        let Some(map) = self.map.as_ref().filter(|map| map.ok && self.store.may_write()) else {
            return false;
        };
        self.migrations.services().next().map_or(map.is_mine(SLOT), |(_, service)| service == Service::Here)
    }
}
