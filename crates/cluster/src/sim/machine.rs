//! The program that runs on a simulated host: the real state machine, or the model of a classic Redis node.

use std::fmt;
use std::sync::Arc;

use redoubt_wire::slot_set::SlotSet;

use super::classic::Classic;
use crate::id::NodeId;
use crate::{Cluster, Command, Done, Input, Ms, Now, Output};

pub(super) enum Machine {
    Ours(Box<Cluster>),
    Classic(Box<Classic>),
}

/// Prints only the node's view of the cluster; the rest of its state is too much to read.
impl fmt::Debug for Machine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Machine::Ours(cluster) = self {
            for (_, node) in cluster.members.iter().filter(|(_, node)| !node.is_up()) {
                writeln!(f, "at {:?}: {node:?}", cluster.now)?;
            }
        }
        self.view().fmt(f)
    }
}

/// One node's view of the cluster.
#[derive(Debug)]
pub(super) struct View {
    pub ok: bool,
    pub my_master: Option<NodeId>,
    /// All nodes, in the order of their ids.
    pub nodes: Vec<Seen>,
}

/// One node's view of a member, which may be itself.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Seen {
    pub id: NodeId,
    pub up: bool,
    pub master: Option<NodeId>,
    /// The configuration epoch; set only for masters.
    pub epoch: u64,
    pub slots: Arc<SlotSet>,
}

impl Machine {
    pub fn handle(&mut self, now: Now, input: Input) {
        match self {
            Machine::Ours(cluster) => cluster.handle(now, input),
            Machine::Classic(classic) => classic.handle(now, input),
        }
    }

    pub fn handle_timeout(&mut self, now: Now) {
        match self {
            Machine::Ours(cluster) => cluster.handle_timeout(now),
            Machine::Classic(classic) => classic.cron(now),
        }
    }

    pub fn poll_output(&mut self) -> Option<Output> {
        match self {
            Machine::Ours(cluster) => cluster.poll_output(),
            Machine::Classic(classic) => classic.out.pop_front(),
        }
    }

    pub fn poll_timeout(&self) -> Ms {
        match self {
            Machine::Ours(cluster) => cluster.poll_timeout(),
            Machine::Classic(classic) => classic.next_cron,
        }
    }

    pub fn command(&mut self, now: Now, command: Command) -> Result<Done, String> {
        match self {
            Machine::Ours(cluster) => cluster.command(now, command),
            Machine::Classic(_) => Err("the model takes no commands".into()),
        }
    }

    pub fn id(&self) -> NodeId {
        match self {
            Machine::Ours(cluster) => cluster.id(),
            Machine::Classic(classic) => classic.id,
        }
    }

    pub fn view(&self) -> View {
        let cluster = match self {
            Machine::Ours(cluster) => cluster,
            Machine::Classic(classic) => return classic.view(),
        };
        let id_of = |key| cluster.members[key].id;
        let nodes = cluster.members.by_id().map(|(_, node)| Seen {
            id: node.id,
            up: node.is_up() && !node.handshake,
            master: node.master().map(id_of),
            epoch: if node.is_master() { node.config_epoch } else { 0 },
            slots: node.slots.clone(),
        });
        let my_master = cluster.members[cluster.me].master().map(id_of);
        View { ok: cluster.is_ok(), my_master, nodes: nodes.collect() }
    }
}
