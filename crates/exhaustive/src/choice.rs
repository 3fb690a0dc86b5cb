//! The plans that an elected leader may make, by the real planner, from any subset of the nodes' reports (rule 4).

use redoubt_insync::plan::{self, PATIENCE_MS, Roster, Switchover, View};
use redoubt_insync::record::Record;
use redoubt_insync::{CopyId, Set};
use redoubt_planted::Planted;

use crate::THREE;
use crate::node::{Info, Place};

/// The master and the set of the next record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Choice {
    pub master: CopyId,
    pub set: Set,
    pub is_amendment: bool,
}

/// The choices of a leader that starts from the record `base`.
pub fn choices(base: &Record<Place>, nodes: [&Info; THREE], planted: Planted<plan::Mistake>) -> Vec<Choice> {
    let mut all = Vec::new();
    for reached in 1..1 << THREE {
        let mut view = View { planted, ..View::new(Roster::from(base), Vec::new()) };
        for place in Place::ALL {
            if reached & (1 << place.0) == 0 {
                view.absent.push(place);
                continue;
            }
            let listed_copy =
                base.holders().find(|holder| holder.addr == Some(place)).map(|holder| holder.copy);
            view.nodes
                .push(plan::Node { listed_copy, ..plan::Node::new(place, nodes[place.index()].holding) });
        }
        let master = base.master.copy;
        let serving = view.nodes.iter().find(|node| node.holding.copy == master && node.holding.serves_set);
        let plan = match serving {
            // Any wait of the planner ends with time.
            None => view.successor(PATIENCE_MS).ok(),
            Some(node) if base.may_amend(node.holding.known_epoch) => {
                let set = nodes[node.key.index()].wished.clone().unwrap_or_else(|| base.set());
                all.push(Choice { master, set, is_amendment: true });
                view.switchover(Switchover { to: None, needs_health: false, master_leaves: false })
            }
            Some(node) => Some(plan::Plan { master: node.key, set: base.set() }),
        };
        if let Some(plan) = plan {
            let master = nodes[plan.master.index()].holding.copy;
            all.push(Choice { master, set: plan.set, is_amendment: false });
        }
    }
    all
}
