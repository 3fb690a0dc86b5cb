//! Choosing the replica that becomes the master.

use std::cmp::Reverse;

use super::Core;
use super::model::{Cause, Master, Replica, Role, Target};
use super::timers::Ms;

impl Core {
    /// The best replica for a failover with the given `cause`.
    ///
    /// The replica must be up, have its dataset loaded, have answered lately, and not have refused in this failover. A
    /// master that came back with too little data is replaced only by a replica that holds more; any other master by a
    /// replica that has not been without its master for too long. A failover that promises to lose nothing needs a
    /// replica whose data are the master's. Without `promote-any-replica`, only an operator promotes an empty replica.
    /// A replica with another deployment's data is never promoted (`strangers.rs`).
    ///
    /// Data rank before settings: an empty replica comes last, and before it a replica whose data may differ. Next comes
    /// health, and then the lowest priority wins, the highest offset, and the smallest run id. A host that cannot hold the
    /// virtual IPs comes last among those that would lose no more data.
    pub(super) fn best_replica(&self, m: usize, cause: Cause, now: Ms) -> Option<String> {
        let master = &self.masters[m];
        let has_forgotten = cause == Cause::Overtaken || master.is_held_back(now);
        let is_sick = |r: &Replica| self.sickness(r.me.link).is_some();
        let rank = |r: &Replica| {
            let run_id = r.me.run_id.as_ref().map(|id| id.to_ascii_lowercase());
            let data = (!master.is_remembered_by(r, now), r.offset <= 1, r.may_differ);
            let preference = master.preference(&r.me.addr, r.priority);
            let priority = if cause.is_coordinated() { preference } else { r.priority };
            (data, is_sick(r), priority, Reverse(r.offset), preference, run_id.is_none(), run_id)
        };
        let refused = |name: &String| master.failover.as_ref().is_some_and(|f| f.refused.contains(name));
        // A master that is shutting down, sick or stranded has no time for a replica that cannot catch up.
        let is_urgent = self.is_leaving(m) || matches!(cause, Cause::Sick | Cause::Stranded);
        let can_catch_up = |r: &Replica| !is_urgent || (r.link_up && r.follows(&master.me.addr));
        let takes_any = cause == Cause::Down && master.cfg.promote_any_replica;
        let eligible = master.replicas.iter().filter(|(name, r)| {
            let has_data = match has_forgotten {
                true if self.holds_more(m, name, now) => true,
                // The master is gone, and perhaps the replica that held back too: any replica that has not copied the
                // master will do.
                true => {
                    cause == Cause::Down
                        && !r.syncing
                        && master.is_remembered_by(r, now)
                        && is_current(master, r, now)
                }
                false => (takes_any || is_current(master, r, now)) && can_catch_up(r),
            };
            let may_lose = has_forgotten || r.may_differ;
            has_data
                && !refused(name)
                && master.successor_named_for(cause).is_none_or(|named| named.same(&r.me.addr))
                && !(cause == Cause::Down && !takes_any && self.has_nothing(m, r.me.link))
                && self.can_be_promoted(m, name, now)
                && !(cause.is_coordinated() && may_lose)
                && !(cause == Cause::Sick && is_sick(r))
                && (cause != Cause::Stranded
                    || self.refuges(m, now).any(|refuge| refuge.me.link == r.me.link))
        });
        eligible.min_by_key(|(_, r)| rank(r)).map(|(name, _)| name.clone())
    }

    /// Whether a replica is up and reachable, and is allowed to become a master.
    pub(super) fn can_be_promoted(&self, m: usize, name: &str, now: Ms) -> bool {
        let master = &self.masters[m];
        let Some(replica) = master.replicas.get(name) else { return false };
        let Some(link) = self.link_of(m, &Target::Replica(name.to_string())) else { return false };
        let info_valid_ms = match master.me.s_down_since {
            Some(_) => 5 * self.timers.ping_period,
            None => 3 * self.timers.info_period,
        };
        !replica.me.s_down()
            && link.up().is_some()
            && !link.loading
            && now - link.available_at <= 5 * self.timers.ping_period
            && replica.priority != 0
            && !self.has_foreign_data(m, replica.me.link, now)
            && replica.me.info_at.is_some_and(|at| now - at <= info_valid_ms)
    }

    /// Whether a replica that might be chosen has sent no INFO since `since`.
    pub(super) fn awaits_replica_info(&self, m: usize, since: Ms) -> bool {
        self.masters[m].replicas.iter().any(|(name, r)| {
            self.connected_to(m, &Target::Replica(name.clone())).is_some()
                && !r.me.s_down()
                && r.me.info_at.is_none_or(|at| at < since)
        })
    }
}

/// Whether a replica followed its master until about the time when the master failed.
fn is_current(master: &Master, replica: &Replica, now: Ms) -> bool {
    // A master that became a replica has not served since then, even if it was marked down much later.
    let demoted_at = (master.me.role_reported == Role::Slave).then_some(master.me.role_reported_at);
    let down_since = [master.me.s_down_since, demoted_at].into_iter().flatten().min();
    let master_down_ms = down_since.map_or(0, |since| now - since);
    replica.link_down_ms <= master_down_ms + 10 * master.cfg.down_after_ms
}
