//! The context's methods for the commands of replication and of the cluster, and for MIGRATE.

use super::Cx;
use crate::Role;
use crate::cluster::Member;
use crate::commands::migrate::{Courier, Parcel, Receipt};
use crate::error::{CommandError, Handled};
use crate::resharding::Resharding;
use crate::session::Session;
use crate::wait::{Have, Wait};
use redoubt_cluster::migration::{Host, Migrations};
use redoubt_cluster::{Cluster, Now};
use redoubt_replication::failover::FailoverRequest;
use redoubt_replication::role::Replication;
use std::sync::Arc;

impl Cx<'_> {
    /// The state machine of replication.
    pub(crate) fn replication(&self) -> &Replication {
        &self.engine.replication
    }

    /// The replication state machine, mutably.
    pub(crate) fn replication_mut(&mut self) -> &mut Replication {
        &mut self.engine.replication
    }

    /// The replication state machine together with the session, to record what a replica reports about itself.
    pub(crate) fn replication_and_session(&mut self) -> (&mut Replication, &mut Session) {
        (&mut self.engine.replication, self.session)
    }

    /// This node's role: master, or replica of a given master.
    pub(crate) fn replication_role(&self) -> &Role {
        &self.engine.role
    }

    /// The replication offset after the last effect. Within a batch it is ahead of the stream's offset.
    pub(crate) fn effects_offset(&self) -> u64 {
        self.engine.effects.offset()
    }

    /// Notes that a Valkey follows this node. Returns the lowest offset from which it can apply the whole stream.
    pub(crate) fn admit_valkey(&mut self) -> u64 {
        self.engine.effects.admit_valkey()
    }

    /// Sends the replicas a command that changes no data.
    pub(crate) fn replicate(&mut self, args: &[&[u8]]) {
        self.engine.effects.append_bare(args);
    }

    /// The acknowledgements that a WAIT or WAITAOF has so far.
    pub(crate) fn progress_of(&self, wait: &Wait) -> Have {
        wait.have(self.engine)
    }

    /// Whether this node is a master.
    pub(crate) fn is_master(&self) -> bool {
        self.engine.is_master()
    }

    /// Monotonic time in ms, the clock of replication.
    pub(crate) fn monotonic_ms(&self) -> u64 {
        self.engine.monotonic_ms()
    }

    /// Makes this node a replica of the given master.
    pub(crate) fn follow(&mut self, host: String, port: u16) {
        self.engine.follow(host, port);
    }

    /// Makes this node a master. Returns whether it was a replica.
    pub(crate) fn promote(&mut self) -> bool {
        self.engine.promote()
    }

    /// Updates the engine after the replication state machine has made this node a master.
    pub(crate) fn promoted(&mut self) {
        self.engine.promoted();
    }

    /// Asks the driver to bring the append-only file's next periodic sync forward.
    pub(crate) fn hurry_fsync(&mut self) {
        self.engine.figures.facts.persistence.file.sync_wanted = true;
    }

    /// Acts on the `message` by which a Sentinel confirms a former master.
    pub(crate) fn confirm_master(&mut self, message: &[u8]) {
        self.engine.confirm_master(message);
    }

    /// Begins FAILOVER, or returns the text of its error.
    pub(crate) fn start_failover(&mut self, request: FailoverRequest) -> Result<(), &'static str> {
        self.engine.start_failover(request)
    }

    /// Aborts FAILOVER. Returns whether one was under way.
    pub(crate) fn abort_failover(&mut self) -> bool {
        self.engine.abort_failover()
    }

    /// Ends an automatic set on this node for a person, or fails if the set lets only the Sentinels promote a node.
    pub(crate) fn leave_set_to_take_over(&mut self, is_person: bool) -> Handled {
        self.engine.leave_set_to_take_over(is_person)
    }

    /// Carries out REPLICAOF INSYNC: a Sentinel's order, or FORGET. `client` describes the sender.
    pub(crate) fn obey_insync(&mut self, text: &[u8], client: &str) -> Handled {
        self.engine.obey_insync(text, client)
    }

    /// Fails if a replica that so many Sentinels reach could not take over.
    pub(crate) fn check_watchers(&self, theirs: usize) -> Handled {
        self.engine.check_watchers(theirs)
    }

    /// Fails if a new replica whose users have this digest lacks a change of ours.
    pub(crate) fn check_users(&self, digest: &str) -> Handled {
        self.engine.check_users(digest)
    }

    /// Whether the node awaits its first in-sync set, and has no data.
    pub(crate) fn is_blank(&self) -> bool {
        self.engine.is_blank()
    }

    /// The reason why no replica can take over from this master, if one is known.
    pub(crate) fn lacks_successor(&self) -> Option<&'static str> {
        self.engine.lacks_successor()
    }

    /// Asks the Sentinels for a coordinated failover for `for_ms` ms; `None` withdraws the request.
    pub(crate) fn ask_for_successor(&mut self, for_ms: Option<u64>) {
        self.engine.ask_for_successor(for_ms);
    }

    /// Whether a message to `channel` is kept out of the replication stream.
    pub(crate) fn passes_hello(&self, channel: &[u8]) -> bool {
        self.engine.passes_hello(channel)
    }

    /// The node's cluster state, or an error if cluster mode is off.
    pub(crate) fn member(&self) -> Result<&Member, CommandError> {
        self.engine.member()
    }

    /// The node's cluster state, mutably; `None` if cluster mode is off.
    pub(crate) fn member_mut(&mut self) -> Option<&mut Member> {
        self.engine.cluster.as_deref_mut()
    }

    /// Calls `act` with the cluster's state machine, and carries out the resulting orders.
    pub(crate) fn with_cluster<R>(
        &mut self,
        act: impl FnOnce(&mut Cluster, Now) -> R,
    ) -> Result<R, CommandError> {
        self.engine.with_cluster(act)
    }

    /// Calls `act` with the state machine of migrations, then updates routing.
    pub(crate) fn with_migrations<R>(
        &mut self,
        act: impl FnOnce(&mut Migrations, &mut Host<'_>) -> R,
    ) -> Result<R, CommandError> {
        self.engine.with_migrations(act)
    }

    /// Extracts migration records from a command of our master's stream or of the append-only file, if it carries them.
    pub(crate) fn take_records(&mut self, args: &[&[u8]]) {
        self.engine.take_records(args);
    }

    /// Compares this replica's counts of keys with those in a REPLCONF of its master.
    pub(crate) fn compare_key_counts(&mut self, args: &[&[u8]]) {
        self.engine.compare_key_counts(args);
    }

    /// The state of this node's atomic slot migrations.
    pub(crate) fn resharding(&self) -> &Resharding {
        &self.engine.resharding
    }

    /// The state of this node's atomic slot migrations, mutably.
    pub(crate) fn resharding_mut(&mut self) -> &mut Resharding {
        &mut self.engine.resharding
    }

    /// The courier that carries the keys of MIGRATE, if the driver has given the engine one.
    pub(crate) fn courier(&self) -> Option<&Arc<dyn Courier>> {
        self.engine.driver.courier.as_ref()
    }

    /// Holds writes to `keys` back until this client's MIGRATE has ended.
    pub(crate) fn hold_keys<'k>(&mut self, keys: impl Iterator<Item = &'k [u8]>) {
        self.engine.clients.hold_keys(self.session.id, keys);
    }

    /// Deletes the keys that the target of a MIGRATE has confirmed.
    pub(crate) fn take_receipt(&mut self, parcel: &Parcel, receipt: Receipt) -> Handled {
        self.engine.take_receipt(parcel, receipt)
    }
}
