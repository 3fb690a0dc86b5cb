//! SENTINEL PRUNE: an operator gives up the other Sentinels that are down.
//!
//! SENTINEL RESET does that too, but also forgets the replicas, which only a master that works can name again.

use super::{Answer, Call};
use crate::core::model::Target;
use crate::core::{Core, Level};

impl Core {
    /// Forgets the master's other Sentinels that are down, so that majorities count without them.
    pub(super) fn prune(&mut self, call: &mut Call) -> Answer {
        let Some(m) = self.named(call) else { return Answer::Now };
        let peers = self.masters[m].peers.iter();
        let down: Vec<String> =
            peers.filter(|(_, peer)| peer.me.s_down()).map(|(id, _)| id.clone()).collect();
        for id in down {
            self.event(Level::Warning, "-sentinel", m, &Target::Peer(id.clone()), "");
            self.remove_peer(m, &id);
            self.masters[m].pruned.push(id);
        }
        self.masters[m].forgotten.clear();
        self.masters[m].due = call.now;
        self.ok_after_write(call)
    }
}
