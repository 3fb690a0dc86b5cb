//! Where the engine meets the cluster: it routes by the cluster's map, and takes the role that the cluster gives it.
//!
//! The state machine of the cluster has a lock and a thread of its own, so that a long command never makes a node look
//! dead. The engine reaches it through a [`Bus`]. The engine may take the bus's lock; the bus never takes the engine's.
//! The machine's requests to the engine are queued as *orders*, which the engine takes before a client's batch and
//! after a CLUSTER command:
//!
//! ```text
//! bus thread   the last vote arrives ─► nodes.conf is written ─► orders: Promote, Route(map)
//! worker       SET k v: the batch begins ─► take_orders: master, new map ─► the gate lets SET pass
//! ```

mod gate;
mod insync;
pub mod slot_stats;

use std::collections::BTreeMap;
use std::sync::Arc;

use redoubt_cluster as cluster;
use redoubt_cluster::admission::{Logins, Password};
use redoubt_cluster::message::Body;
use redoubt_cluster::slot_map::SlotMap;
use redoubt_cluster::{Audience, Cluster, ConnId, Input, Ms, NEVER, Now};
use redoubt_insync::Summary;
use redoubt_keyspace::Keyspace;
use redoubt_replication::hold::Hold;
use redoubt_replication::info::LinkState;
use redoubt_wire::acl::User;
use redoubt_wire::slot_set::SlotSet;
use slot_stats::SlotStats;

use super::Engine;
use super::error::{CommandError, Handled};
use super::load::Loading;
use super::pause::{Pause, Reason};
use super::request::Output;
use super::session::Session;
use super::session::{Class, ClientId};
use crate::config::{Config, MasterAddress};
use crate::parts::Settings;
use crate::snapshot::Replaced;

/// The maximum number of keys of lost slots that are deleted each time the lock is held.
const DROPS_PER_TURN: usize = 256;

/// The engine's interface to the cluster's state machine and its connections.
pub trait Bus: Send + Sync + std::fmt::Debug {
    /// Calls `act` once with the state machine, then carries out the network and disk operations that it requests.
    fn visit(&self, act: &mut dyn FnMut(&mut Cluster, Now));
    /// Whether [`Bus::take_orders`] may return any orders. Takes no lock.
    fn has_orders(&self, now_ms: Ms) -> bool;
    /// The state machine's pending orders for the engine, oldest first.
    fn take_orders(&self) -> Vec<cluster::Output>;
    /// Reports replication progress to the state machine: see [`Input::Replication`].
    fn set_progress(&self, offset: u64, master_heard_at: Ms);
    /// Applies the configuration to the cluster bus.
    fn configure(&self, config: &Config);
    /// The connections to other nodes.
    fn links(&self) -> LinkFigures;
    /// DEBUG DROP-CLUSTER-PACKET-FILTER: messages of this type are dropped when they arrive.
    fn drop_messages(&self, kind: Option<u16>);
}

/// The figures of the bus's connections, for INFO and CLUSTER LINKS.
#[derive(Debug, Default)]
pub struct LinkFigures {
    /// The unsent bytes of each connection.
    pub waiting: BTreeMap<ConnId, usize>,
    /// The number of connections closed at `cluster-link-sendbuf-limit`.
    pub over_limit: u64,
}

/// The engine's state as a member of a cluster.
#[derive(Debug)]
pub struct Member {
    /// The interface to the cluster's state machine.
    pub bus: Arc<dyn Bus>,
    /// The slot map by which commands are routed.
    pub map: Arc<SlotMap>,
    /// Blocked clients and subscribers have not been checked against the new slot map yet.
    map_is_new: bool,
    /// One of the orders that are being carried out has given the node another master.
    follows_anew: bool,
    /// As of the last slot map, this replica had keys of slots that its shard does not own.
    has_foreign_keys: bool,
    /// The cost of commands, by slot.
    pub stats: SlotStats,
    /// The slot of the running command, if it has keys.
    slot: Option<u16>,
    /// Slots that another master has taken, and whose keys this node still has to delete.
    lost: SlotSet,
    /// Writes are paused for a replica that takes over, and it has not been sent the final offset yet.
    owes_offset: bool,
    /// The last report to the state machine said that a dataset is being loaded.
    loads: bool,
    /// The last report to the state machine said that the node is shutting down.
    shuts_down: bool,
    /// The default user, `protected-mode` and whether the bus has only TLS, as the state machine was last told.
    logins: Option<(Arc<User>, bool, bool)>,
    /// The last report to the state machine on the offset of the data that this replica has from its own files.
    loaded_offset: u64,
    /// The last report to the state machine said that this replica follows its master's stream.
    is_fed: bool,
    /// The last report to the state machine: whether our master lost its data, and whether our data may differ from the
    /// master's.
    standing: (bool, bool),
    /// The last report to the state machine on this node's part in the in-sync set.
    summary: Option<Summary>,
    /// This batch's Pub/Sub messages for subscribers on other nodes.
    published: Vec<Published>,
}

#[derive(Debug)]
struct Published {
    sharded: bool,
    channel: Vec<u8>,
    message: Vec<u8>,
}

impl Member {
    /// Calls `act` with the cluster's state machine. The resulting orders wait for the next batch.
    pub fn visit<R>(&self, act: impl FnOnce(&mut Cluster, Now) -> R) -> R {
        let (mut act, mut result) = (Some(act), None);
        self.bus.visit(&mut |cluster, now| result = act.take().map(|act| act(cluster, now)));
        result.expect("a visit calls its function once")
    }

    fn report_loading(&mut self, loads: bool) {
        if std::mem::replace(&mut self.loads, loads) != loads {
            self.visit(|cluster, now| cluster.set_loading(now, loads));
        }
    }

    /// Queues a pub/sub message to be sent to the other nodes when the batch ends.
    pub fn publish(&mut self, sharded: bool, channel: &[u8], message: &[u8]) {
        self.published.push(Published { sharded, channel: channel.into(), message: message.into() });
    }

    /// The text of CLUSTER INFO.
    pub fn describe_state(&self) -> String {
        let over_limit = self.bus.links().over_limit;
        self.visit(|cluster, _| cluster.describe_state(over_limit))
    }

    /// Bytes that wait to be sent to other nodes.
    pub fn unsent_bytes(&self) -> usize {
        let size = |p: &Published| cluster::codec::HEADER_LEN + p.channel.len() + p.message.len();
        self.published.iter().map(size).chain(self.bus.links().waiting.into_values()).sum()
    }
}

impl Engine {
    /// Makes the node a member of a cluster. To be called before clients connect.
    pub fn join_cluster(&mut self, bus: Arc<dyn Bus>) {
        debug_assert!(self.settings.config.cluster_enabled, "the keys are kept by slot");
        self.cluster = Some(Box::new(Member {
            bus,
            map: Arc::default(),
            map_is_new: false,
            follows_anew: false,
            has_foreign_keys: false,
            stats: SlotStats::default(),
            slot: None,
            lost: SlotSet::default(),
            owes_offset: false,
            loads: false,
            shuts_down: false,
            logins: None,
            loaded_offset: 0,
            is_fed: false,
            standing: (false, false),
            summary: None,
            published: Vec::new(),
        }));
        self.protect_bus();
        self.take_orders();
    }

    /// Tells the bus what clients need to get in. A bus with TLS needs none of it, since each node shows a certificate.
    fn protect_bus(&mut self) {
        let (config, user) = (&self.settings.config, self.clients.acl.users().default_user());
        let Some(member) = &mut self.cluster else { return };
        let modes = (config.protected_mode, config.tls_cluster && config.port != config.tls_port);
        if member.logins.as_ref().is_some_and(|told| Arc::ptr_eq(&told.0, user) && (told.1, told.2) == modes)
        {
            return;
        }
        member.logins = Some((user.clone(), modes.0, modes.1));
        let hashes = user.passwords().iter().map(|hash| Password(hash.as_bytes().into()));
        let logins = match modes {
            (_, true) => Logins::Open,
            (true, _) if user.needs_no_password() => Logins::LoopbackOnly,
            _ if user.is_open() => Logins::Open,
            _ => Logins::Needed(hashes.collect()),
        };
        member.visit(|cluster, now| cluster.set_logins(now, logins));
    }

    fn look_for_foreign_keys(&mut self) {
        let (Some(member), keys) = (&mut self.cluster, &self.dataset.keyspace) else { return };
        let is_foreign = |slot| keys.slot_len(slot) > 0 && !member.map.is_of_my_shard(slot);
        member.has_foreign_keys =
            member.map.me().is_some_and(|me| me.master.is_some()) && SlotSet::full().iter().any(is_foreign);
    }

    /// Whether the data are those of a former shard.
    pub(crate) fn has_foreign_keys(&self) -> bool {
        self.cluster.as_ref().is_some_and(|member| member.has_foreign_keys)
    }

    /// The node's cluster state, or an error if cluster mode is off.
    pub fn member(&self) -> Result<&Member, CommandError> {
        self.cluster
            .as_deref()
            .ok_or_else(|| CommandError::new("ERR This instance has cluster support disabled"))
    }

    /// Fails with the error `text` if the node is in cluster mode.
    pub fn not_in_cluster(&self, text: &str) -> Handled {
        if self.cluster.is_some() { Err(CommandError::new(text)) } else { Ok(()) }
    }

    /// Calls `act` with the cluster's state machine, and carries out the resulting orders.
    pub fn with_cluster<R>(&mut self, act: impl FnOnce(&mut Cluster, Now) -> R) -> Result<R, CommandError> {
        let result = self.member()?.visit(act);
        self.take_orders();
        Ok(result)
    }

    /// Carries out the cluster's pending orders.
    pub fn take_orders(&mut self) {
        let orders = self.cluster.as_ref().map(|member| member.bus.take_orders());
        orders.into_iter().flatten().for_each(|order| self.obey(order));
        if let Some(member) = self.cluster.as_mut().filter(|member| member.follows_anew) {
            // A change of role ends all waits. The map came after the order to follow, and says where their keys are now.
            member.follows_anew = false;
            let map = member.map.clone();
            self.redirect_waiting(&map);
            self.output(Output::RoleChanged);
        }
    }

    /// Takes the cluster's orders before a batch of `client`. The role must not change during a command of the master's
    /// stream.
    #[inline]
    pub(super) fn take_orders_before(&mut self, client: ClientId) {
        if self
            .cluster
            .as_ref()
            .is_some_and(|member| member.bus.has_orders(self.running.last_tick / 1_000_000))
            && self.clients.sessions.get(client).is_some_and(|session| session.class != Class::Master)
        {
            self.take_orders();
        }
    }

    fn obey(&mut self, order: cluster::Output) {
        let Some(member) = &mut self.cluster else { return };
        match order {
            cluster::Output::Route(map) => {
                self.enter_shard(map.shard);
                self.take_map(map);
                self.look_for_foreign_keys();
            }
            cluster::Output::InSync(duty) => self.do_duty(duty),
            cluster::Output::Follow { node, ip, port } => {
                member.lost = SlotSet::default();
                let master = MasterAddress { host: ip.to_string(), port };
                // A master that has given its slots to another shard may still have keys, but must not defend them.
                let is_replaced = self.replication.link().is_none()
                    && member.visit(|cluster, _| cluster.has_replaced(&node, &member.map));
                if self.settings.config.replicaof.as_ref() != Some(&master) {
                    member.follows_anew = true;
                    self.follow(master.host, port);
                } else if self.replication.feed.insync.is_on() {
                    // The master refused this replica while it waited for its record, and now waits for the replica.
                    self.replication.hurry(self.monotonic_ms());
                    self.output(Output::RoleChanged);
                }
                self.replication.set_master_node(node.to_string());
                if is_replaced {
                    self.replication.note_replaced();
                }
            }
            cluster::Output::Promote => {
                // A replica that was never in sync still holds the data of its own files, from which no master has
                // deleted keys of other shards.
                let is_from_files =
                    self.replication.link().is_some_and(|link| link.in_sync_until().is_none());
                if self.promote() {
                    self.settle_migrations();
                    if is_from_files {
                        self.set_foreign_keys_aside(|cluster, _, occupied| cluster.foreign_slots(occupied));
                    }
                    self.output(Output::RoleChanged);
                }
            }
            cluster::Output::DropData => {
                self.give_up_data();
                self.invalidate_all();
                self.effects.append(0, &[b"FLUSHALL"]);
                self.effects.end_unit();
                self.output(Output::FlushedAll);
            }
            cluster::Output::DropKeys { slots } => {
                member.lost.extend(&slots.without(&self.resharding.recorded()))
            }
            cluster::Output::HoldWrites { for_ms } => self.hold_writes(for_ms),
            cluster::Output::ReleaseWrites => self.unpause(Reason::Failover),
            cluster::Output::Deliver { message } => match &message.body {
                Body::Publish { sharded: false, channel, message } => drop(self.publish(channel, message)),
                Body::Publish { channel, message, .. } => drop(self.publish_in_shard(channel, message)),
                _ => {}
            },
            other => debug_assert!(false, "{other:?} is for the driver"),
        }
    }

    /// Pauses writes while a replica takes over. The replica is sent the final offset only when the batch has ended: an
    /// EXEC may be under way.
    fn hold_writes(&mut self, for_ms: Ms) {
        self.pause(Reason::Failover, Pause { until_ms: self.running.now_ms + for_ms as i64, all: false });
        if let Some(member) = &mut self.cluster {
            member.owes_offset = true;
        }
    }

    pub(super) fn route_by(&mut self, map: Arc<SlotMap>) {
        let Some(member) = &mut self.cluster else { return };
        self.effects.stamper.set_slots(map.whole_slots());
        member.stats.keep_only(|slot| map.is_of_my_shard(slot));
        member.lost = member.lost.without(&self.resharding.recorded());
        // A slot that returns to this node must not contain leftover keys.
        let returns = |slot: &u16| map.is_mine(*slot) || map.importing_from(*slot).is_some();
        let back: SlotSet = member.lost.iter().filter(returns).collect();
        member.lost = member.lost.without(&back);
        (member.map, member.map_is_new) = (map, true);
        for slot in back.iter() {
            self.drop_keys(slot, usize::MAX);
        }
        // An archive must learn that slots are gone before their keys are deleted.
        if self.may_expire() {
            self.prepare_stamp(self.running.now_ms);
        }
    }

    /// Redirects blocked clients and subscribers whose slots the map now assigns elsewhere. To be called between
    /// batches.
    #[inline]
    pub fn redirect_idle_clients(&mut self) {
        if self.resharding.stale && self.dataset.loading == Loading::No {
            self.settle_migrations();
        }
        let Some(member) = self.cluster.as_mut().filter(|member| member.map_is_new) else { return };
        member.map_is_new = false;
        let map = member.map.clone();
        self.redirect_waiting(&map);
        self.end_shard_channels(|slot| !map.is_of_my_shard(slot));
    }

    /// Deletes some keys of slots that were lost. Returns whether there may be more. While writes are paused it deletes none.
    pub fn drop_lost_keys(&mut self) -> bool {
        let mut left = DROPS_PER_TURN;
        while let Some(slot) = self.cluster.as_ref().and_then(|member| member.lost.iter().next()) {
            if left == 0 || self.writes_paused() {
                return true;
            }
            left -= self.drop_keys(slot, left).max(1);
            if let (Some(member), 0) = (&mut self.cluster, self.dataset.keyspace.slot_len(slot)) {
                member.lost.remove(slot);
            }
        }
        false
    }

    /// Deletes up to `most` keys of a slot. The keys live on at another node, so there is no keyspace event.
    pub(super) fn drop_keys(&mut self, slot: u16, most: usize) -> usize {
        self.remove_keys(slot, most, None)
    }

    /// Deletes up to `most` keys of a slot, on this node and its replicas, and returns how many. Their values are moved
    /// to `kept`, or freed.
    fn remove_keys(&mut self, slot: u16, most: usize, mut kept: Option<&mut Keyspace>) -> usize {
        let databases = 0..self.dataset.keyspace.databases();
        databases.fold(0, |done, db| done + self.remove_keys_in(db, slot, most - done, kept.as_deref_mut()))
    }

    fn remove_keys_in(
        &mut self,
        db: usize,
        slot: u16,
        most: usize,
        mut kept: Option<&mut Keyspace>,
    ) -> usize {
        let keys =
            self.dataset.keyspace.table(db).stored_keys(slot, most, rand::RngExt::random(&mut self.rng));
        for key in &keys {
            let Some(object) = self.dataset.keyspace.remove(db, key) else { continue };
            match &mut kept {
                Some(kept) => _ = kept.put(db, object),
                None => self.dataset.keyspace.discard(object),
            }
            self.figures.stats.dirty += 1;
            self.tell_of_change(db, key, false);
        }
        if !keys.is_empty() {
            let names = keys.iter().map(|key| &**key);
            self.effects.append(db, &std::iter::once(&b"DEL"[..]).chain(names).collect::<Vec<_>>());
            self.effects.end_unit();
        }
        keys.len()
    }

    /// Passes the results of a batch on to the bus. To be called when the stream has taken the batch's effects.
    #[inline]
    pub fn settle_cluster(&mut self) {
        self.protect_bus();
        let Some(member) = &mut self.cluster else { return };
        let loads = self.dataset.loading == Loading::Exclusive;
        if loads {
            member.report_loading(true);
        }
        let shuts_down = self.figures.facts.process.shutdown.is_some();
        if std::mem::replace(&mut member.shuts_down, shuts_down) != shuts_down {
            member.visit(|cluster, now| cluster.set_shutting_down(now, shuts_down));
        }
        let offset = self.effects.offset();
        let forgot = matches!(self.replication.hold(), Some(Hold::MasterForgot { .. }));
        match self.replication.link().map(|link| link.in_sync_until()) {
            None => member.bus.set_progress(offset, NEVER),
            Some(Some(heard_at)) => member.bus.set_progress(offset, heard_at),
            Some(None) if forgot => member.bus.set_progress(offset, NEVER),
            // This replica's data did not come from its master, so report offset 0.
            Some(None) => member.bus.set_progress(0, NEVER),
        }
        let standing = (forgot, self.replication.may_differ());
        if std::mem::replace(&mut member.standing, standing) != standing {
            member.visit(|cluster, now| {
                // The cluster may already have chosen another master, in an order that the engine has not carried out
                // yet.
                let master = cluster.master_id().map(|id| id.to_string());
                cluster.set_master_forgot(now, forgot && master.as_deref() == self.replication.master_node());
                cluster.set_may_differ(now, standing.1);
            });
        }
        let is_fed = self.replication.link().is_some_and(|link| link.state() == LinkState::Connected);
        if std::mem::replace(&mut member.is_fed, is_fed) != is_fed {
            member.visit(|cluster, now| cluster.set_fed(now, is_fed));
        }
        let is_from_files = self.replication.link().is_some_and(|link| link.in_sync_until().is_none());
        let loaded_offset = if is_from_files && !loads { offset } else { 0 };
        if std::mem::replace(&mut member.loaded_offset, loaded_offset) != loaded_offset {
            member.visit(|cluster, now| cluster.set_loaded_offset(now, loaded_offset));
        }
        if std::mem::take(&mut member.owes_offset) {
            member.visit(|cluster, now| cluster.handle(now, Input::WritesHeld { offset }));
        }
        if !member.published.is_empty() {
            let published = std::mem::take(&mut member.published);
            member.visit(|cluster, _| {
                published.into_iter().for_each(|p| cluster.publish(p.sharded, p.channel, p.message));
            });
        }
        self.report_summary();
        // The end of a load comes last, since other nodes then go by what this one has said about its data.
        if let Some(member) = self.cluster.as_mut().filter(|_| !loads) {
            member.report_loading(false);
        }
    }

    /// Reports to the cluster which slots have keys here, after the node has loaded its own files. The driver delivers
    /// the outputs before it releases the lock.
    pub fn tell_cluster_of_keys(&mut self) {
        self.report_summary();
        // Settle migrations first: that hides the keys that a migration is responsible for.
        self.settle_migrations();
        self.set_foreign_keys_aside(Cluster::data_loaded);
    }

    /// Takes the keys of other shards' slots out of the dataset; `choose` finds those among the slots that have keys. The keys may
    /// be the last copy, since the files may be a backup.
    fn set_foreign_keys_aside(&mut self, choose: impl FnOnce(&mut Cluster, Now, &SlotSet) -> SlotSet) {
        let Some(member) = &self.cluster else { return };
        let keys = &self.dataset.keyspace;
        let occupied = SlotSet::full().iter().filter(|slot| keys.slot_len(*slot) > 0).collect();
        let slots = member.visit(|cluster, now| choose(cluster, now, &occupied));
        let Some(first) = slots.iter().next() else { return };
        let mut keyspace = self.dataset.keyspace.empty_like();
        for slot in slots.iter() {
            while self.remove_keys(slot, DROPS_PER_TURN, Some(&mut keyspace)) > 0 {}
        }
        self.output(Output::Log(format!(
            "The loaded files have {} keys of {} slots that other shards own, such as slot {first}. They are probably older than a \
             reshard, so these keys are neither served nor merged.",
            keyspace.len(),
            slots.len()
        )));
        let replaced =
            Replaced { keyspace, libraries: Vec::new(), scripts: Vec::new(), notes: self.access_notes() };
        self.output(Output::SetAside(Box::new(replaced)));
    }
}

impl Settings {
    /// The form in which node addresses are reported to this client.
    pub fn audience(&self, session: &Session) -> Audience {
        Audience { tls: session.is_tls, endpoints: self.config.cluster_preferred_endpoint_type }
    }
}
