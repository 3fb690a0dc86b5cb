//! Nodes that stand by at another site (rule 14).
//!
//! A shard's seats are at its master's site, and only members of its set take over. So the loss of the line changes nothing
//! at the serving site. Only an operator's ACCEPT-LOSS lets the standby go on, and that needs no vote from the other site.

use redoubt_insync::Site;

use super::Scene;
use crate::members::{Key, Node};

impl Node {
    pub(crate) fn site(&self) -> Site {
        Site::of_zone(&self.zone)
    }
}

impl Scene<'_> {
    /// The site that serves this node's shard, by its record, or else by the wish for a first one.
    pub fn serving_site(&self) -> Site {
        let wished = || Some(self.summary?.wish.as_ref()?.settings.serving);
        self.record().map(|record| record.settings.serving).or_else(wished).unwrap_or_default()
    }

    /// Whether a node is at a site that does not serve this node's shard.
    pub fn stands_by(&self, key: Key) -> bool {
        self.serving_site().leaves_out(self.members[key].site())
    }

    /// Whether one site serves, and `node` is not at the same as this node.
    pub fn is_at_other_site(&self, node: &Node) -> bool {
        self.serving_site().separates(node.site(), self.members[self.me].site())
    }
}
