//! A node's part in a deployment with a serving site (rule 14).

use super::{Member, Role};
use crate::Site;
use crate::mistakes::Mistake;

impl Member {
    /// The site that serves, by the newest record that the node knows, or else by its directives.
    pub fn serving_site(&self) -> Site {
        if self.is_on() { self.membership.terms.settings.serving } else { self.settings.serving }
    }

    /// Whether this node is a replica at a site that does not serve.
    pub fn stands_by(&self) -> bool {
        matches!(self.role, Role::Replica) && self.serving_site().leaves_out(self.site)
    }

    /// Whether this replica names its zone and may join a set, so that the set may need it for a second zone.
    pub fn may_add_zone(&self) -> bool {
        self.is_on() && self.zoning.own.is_known() && !self.stands_by()
    }

    /// Whether one site serves, and a replica at `site` is not at the same as this node.
    pub fn is_at_other_site(&self, site: Site) -> bool {
        self.serving_site().separates(self.site, site)
    }

    /// Whether this is a master that has to make room in its set for a successor at the serving site.
    pub(super) fn is_leaving_site(&self) -> bool {
        self.is_serving()
            && self.membership.terms.settings.serving.leaves_out(self.site)
            && !self.planted.is(Mistake::StaysAtFormerSite)
    }

    /// The time that a heartbeat names if this master's clock shows `unix_ms`. The stream has all writes that any node has
    /// acknowledged up to then. A master that was replaced may still reach the standby, so its clock alone would not do.
    pub fn time_for_beat(&self, unix_ms: u64) -> Option<u64> {
        if !self.membership.terms.settings.serving.is_named() {
            return None;
        }
        unix_ms.checked_sub(self.master_state()?.unconfirmed_ms()?)
    }

    /// Notes the time in a heartbeat, in ms since 1970. Masters name it only while there is a serving site.
    pub fn heard_time(&mut self, time_ms: u64) {
        self.data_time_ms = Some(time_ms);
    }

    /// A time of its master's clock up to which this replica has all writes. It is not kept over a restart.
    pub fn data_time_ms(&self) -> Option<u64> {
        self.data_time_ms.filter(|_| matches!(self.role, Role::Replica) && self.serving_site().is_named())
    }
}
