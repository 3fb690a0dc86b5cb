//! The rules on which replicas a master keeps in its in-sync set, and how soon it gives one up.
//!
//! A master chooses only among replicas that keep up, so these rules are checked where network and disks are quick.

use redoubt_insync::Sickness;

use crate::checks::Rule;
use crate::time::{MS, Us};
use crate::world::World;

/// The longest outage after a replica's death, where the set's timeout is a second. The nodes' timers are coarse here.
const DEAD_REPLICA: Us = 600 * MS;

impl World {
    /// Requires of a healthy deployment that its set does without a sick replica and a dead one. The caller mends
    /// these faults.
    pub(crate) fn check_choice_of_replicas(&mut self) {
        let plan = &self.plan;
        if plan.loss > 0 || plan.lag + plan.delay.1 + plan.write > 20 * MS {
            return;
        }
        let bound = plan.service_bound();
        let members = self.members();
        let Some(&replica) = members.iter().find(|n| self.servers[**n].of.is_some()) else { return };
        let target = self.plan.insync.map_or(0, |settings| settings.target as usize);
        if self.plan.replicas > target {
            // A replica with a sick disk would leave anyway, since it acknowledges nothing.
            self.nodes[replica].sickness = Some(Sickness::WorkersStuck);
            if !self.run_until(bound, |w| !w.members().contains(&replica)) {
                self.violated(Rule::Service, "a sick replica stays in the set beside a healthy spare".into());
            }
        } else if self.plan.down_after_ms >= 2000 {
            self.kill_node(replica);
            if !self.run_until(DEAD_REPLICA, |w| !w.members().contains(&replica)) {
                self.violated(Rule::Service, "replies wait for a replica whose link is closed".into());
            }
        }
    }
}
