//! Where the engine's part in the in-sync set meets the bus, which gives it the orders that Sentinels give elsewhere.

use redoubt_cluster::insync::{Duty, Successor};
use redoubt_cluster::migration::Data;
use redoubt_insync::{Order, Step};
use redoubt_wire::log::Level;

use crate::Engine;
use crate::facts::ShutdownPhase;
use crate::request::Output;

impl Engine {
    pub(super) fn do_duty(&mut self, duty: Duty) {
        match duty {
            Duty::Obey(order) => self.obey_bus(&order),
            Duty::Learn { epoch, settings } => self.replication.feed.insync.learn_record(epoch, settings),
            Duty::BeginTerm(successor) => {
                let now = self.migration_time();
                if self.resharding.migrations.begin_term(now, successor) && self.is_master() {
                    let records = self.resharding.migrations.records().to_vec();
                    self.note(&records);
                }
                self.resharding.stale = true;
                self.settle_migrations();
                if successor != Successor::Member && self.is_master() {
                    self.set_foreign_keys_aside(|cluster, _, occupied| cluster.foreign_slots(occupied));
                }
            }
        }
    }

    /// Carries out an order. The bus learns of a refusal by the next summary, and plans again.
    fn obey_bus(&mut self, order: &Order) {
        if self.replication.is_starting() || self.figures.facts.process.shutdown == Some(ShutdownPhase::Saves)
        {
            return;
        }
        self.settle_unit();
        let feed = &mut self.replication.feed;
        match (feed.insync.obey((self.driver.boot_ms)(), self.effects.offset(), order), &order.step) {
            (Err(why), _) => feed.log(Level::Verbose, format!("In-sync order refused: {why}")),
            (Ok(()), Step::Tell { .. }) => feed.confirm("it was told its in-sync set"),
            (Ok(()), Step::End(_)) => {}
            (Ok(()), _) => {
                if self.promote() {
                    self.settle_migrations();
                    self.output(Output::RoleChanged);
                }
            }
        }
    }

    /// Tells the in-sync set which shard this node belongs to, if that has changed.
    pub(super) fn enter_shard(&mut self, shard: u64) {
        if self.cluster.as_ref().is_some_and(|member| member.map.shard != shard) {
            let copy = self.replication.feed.new_copy_id();
            self.replication.feed.insync.enter_shard(shard, copy);
        }
    }

    /// Reports the node's part in the in-sync set to the bus, if it has changed. A node in its last save has none.
    #[inline]
    pub(super) fn report_summary(&mut self) {
        let Some(member) = &mut self.cluster else { return };
        let is_leaving = self.figures.facts.process.shutdown == Some(ShutdownPhase::Saves);
        let summary = (!is_leaving).then(|| self.replication.feed.insync.summary());
        if member.summary != summary {
            member.summary.clone_from(&summary);
            member.visit(|cluster, now| cluster.set_summary(now, summary));
        }
    }

    /// Whether this is a node of a cluster that has neither slots nor an in-sync set yet. It has nothing to protect, and
    /// the tools that add it to a cluster ask for its keys.
    pub(crate) fn is_new_to_cluster(&self) -> bool {
        self.cluster
            .as_ref()
            .is_some_and(|member| !self.replication.feed.insync.is_on() && !member.map.has_slots())
    }
}
