//! The record of a failover for `redoubtctl history`.
//!
//! Every Sentinel that takes a new master's address emits one. Only the leader adds the cause, the phases and what the
//! new master lacked, since the others would have to guess.

use redoubt_history::{Event, Failover, Lacked, Phase};

use super::model::{Addr, Cause, Instance, Master};
use super::timers::Ms;
use super::{Core, Output};

/// The times of the last attempt at a failover for which we were elected.
///
/// A leader whom a rival has interrupted stands again, only to complete what it has begun. So these times are kept until
/// we are elected anew.
#[derive(Clone, Copy, Debug, Default)]
pub struct Course {
    /// The beginning of a later attempt, for which we have not been elected.
    stands_since: Option<Ms>,
    stood_at: Option<Ms>,
    elected_at: Option<Ms>,
    /// When the successor was found to have all writes of the paused master.
    caught_up_at: Option<Ms>,
}

impl Course {
    pub(super) fn stood(&mut self, now: Ms) {
        self.stands_since = Some(now);
    }

    pub(super) fn elected(&mut self, now: Ms) {
        if let stood_at @ Some(_) = self.stands_since {
            *self = Course { stood_at, ..Course::default() };
        }
        self.elected_at = Some(now);
    }

    pub(super) fn caught_up(&mut self, now: Ms) {
        self.caught_up_at = Some(now);
    }
}

impl Core {
    /// Emits the record of a change of master, which we led if there is a cause. To be called while the entry still
    /// has the old master, with the verdicts on it.
    pub(super) fn record_failover(&mut self, m: usize, led: Option<Cause>, old: &Addr, new: &Addr, now: Ms) {
        let (master, hostnames) = (&self.masters[m], self.globals.announce_hostnames);
        let mut failover = Failover {
            master: master.name().to_owned(),
            epoch: master.config_epoch,
            from: old.name(hostnames),
            to: new.name(hostnames),
            was_down: master.instance_at(old).is_some_and(|instance| instance.s_down()),
            ..Failover::default()
        };
        if let Some(cause) = led {
            failover.cause = Some(self.cause_on_record(m, cause));
            let host = self.links.get(&master.me.link).map(|link| link.host).unwrap_or_default();
            failover.was_host_silent = failover.cause == Some(redoubt_history::Cause::Down)
                && host.explains_failover(master.cfg.down_after_ms, now);
            if cause == Cause::Stranded {
                failover.vip_obstacle = master.stranding.obstacle(now).map(String::from);
            }
            failover.phases = self.phases(m, cause, now);
            failover.lacked = if cause == Cause::PowerCut { Lacked::Unknown } else { self.lacked(m, new) };
            let is_by_record =
                master.insync.led_to(master.config_epoch).is_some() && !cause.begins_set_anew();
            failover.was_in_sync = is_by_record && master.insync.replies_wait();
        }
        self.out.push_back(Output::Record(Event::Failover(Box::new(failover))));
    }

    fn cause_on_record(&self, m: usize, cause: Cause) -> redoubt_history::Cause {
        use redoubt_history::Cause as OnRecord;
        let refuses =
            self.links.get(&self.masters[m].me.link).is_some_and(|link| link.refused_since.is_some());
        match cause {
            Cause::Down if refuses => OnRecord::Refused,
            Cause::Down => OnRecord::Down,
            Cause::Overtaken => OnRecord::Restarted,
            Cause::Operator => OnRecord::Forced,
            Cause::Coordinated | Cause::Stranded => OnRecord::Switchover,
            Cause::Handover => OnRecord::Shutdown,
            Cause::AcceptLoss => OnRecord::AcceptLoss,
            Cause::Sick => OnRecord::Sick,
            Cause::PowerCut => OnRecord::PowerCut,
        }
    }

    fn phases(&self, m: usize, cause: Cause, now: Ms) -> Vec<Phase> {
        let master = &self.masters[m];
        let Course { stood_at: Some(stood_at), elected_at: Some(elected_at), caught_up_at, .. } =
            master.candidacy.course
        else {
            return Vec::new();
        };
        let mut ends = vec![("election", elected_at)];
        ends.extend(caught_up_at.map(|at| ("catch-up", at)));
        ends.push(("promotion", now));
        let answered_at = self.links.get(&master.me.link).map(|link| link.available_at);
        match (answered_at, master.me.s_down_since, master.o_down_since) {
            (Some(answered_at), Some(s_down), Some(o_down))
                if cause == Cause::Down && [answered_at, s_down, o_down, elected_at].is_sorted() =>
            {
                ends.splice(0..0, [("detection", s_down), ("agreement", o_down)]);
                Phase::series(answered_at, &ends)
            }
            _ => Phase::series(stood_at, &ends),
        }
    }

    fn lacked(&self, m: usize, new: &Addr) -> Lacked {
        let master = &self.masters[m];
        if master.candidacy.course.caught_up_at.is_some() {
            return Lacked::Nothing;
        }
        // A promoted node tells at which offset it left its former history.
        let left = master.instance_at(new).and_then(|new| new.position.as_ref()?.before.as_ref());
        match (&master.me.position, left) {
            (Some(seen), Some((replid, reached))) if seen.replid == *replid => {
                Lacked::by_offsets(seen.offset, *reached)
            }
            _ => Lacked::Unknown,
        }
    }
}

impl Master {
    fn instance_at(&self, addr: &Addr) -> Option<&Instance> {
        let replicas = self.replicas.values().map(|replica| &replica.me);
        std::iter::once(&self.me).chain(replicas).find(|instance| instance.addr.same(addr))
    }
}

#[cfg(test)]
mod tests {
    use super::Course;

    #[test]
    fn a_leader_that_stands_again_keeps_its_times_until_it_is_elected_anew() {
        let times = |course: Course| [course.stood_at, course.elected_at, course.caught_up_at];
        let mut course = Course::default();
        course.stood(1);
        course.elected(2);
        course.caught_up(3);
        course.stood(4);
        assert_eq!(times(course), [Some(1), Some(2), Some(3)]);
        course.elected(5);
        assert_eq!(times(course), [Some(4), Some(5), None]);
    }
}
