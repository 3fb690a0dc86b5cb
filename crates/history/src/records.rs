//! A bounded list of records. Each kind has a limit of its own, so that a night of stalls pushes no failover out.

use crate::{Event, Record};

/// A Sentinel may watch many masters that fail together, and a cluster node records the failovers of all shards.
const FAILOVERS: usize = 256;
/// The limit for starts and stops together, for stalls and outages of the virtual IP, for full synchronisations, and for damaged files.
const OTHERS: usize = 64;
/// The most records of all kinds. Of each of the three kinds of notes, only the last is kept.
pub(crate) const MOST: usize = FAILOVERS + 4 * OTHERS + 3;

/// The last records of each kind, in the order in which they were added.
#[derive(Clone, Debug, Default)]
pub(crate) struct Records(Vec<Record>);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Failover,
    Run,
    Stall,
    Sync,
    Damage,
    Backup,
    SetRaised,
    VipMoved,
}

fn kind(record: &Record) -> Kind {
    match record.event {
        Event::Failover(_) | Event::SlotsLost { .. } | Event::SetEnded { .. } => Kind::Failover,
        Event::Start { .. } | Event::Stop => Kind::Run,
        Event::Stall { .. } | Event::SlowCommand { .. } | Event::VipOutage { .. } => Kind::Stall,
        Event::FullSync { .. } | Event::Copied { .. } | Event::KeysDiffer { .. } => Kind::Sync,
        Event::Damaged { .. } => Kind::Damage,
        Event::Backup { .. } => Kind::Backup,
        Event::SetRaised { .. } => Kind::SetRaised,
        Event::VipMoved { .. } => Kind::VipMoved,
    }
}

impl Records {
    /// Adds a record, unless it is there: a write that failed half way is repeated as a whole.
    pub fn push(&mut self, record: Record) {
        if self.0.contains(&record) {
            return;
        }
        let own = kind(&record);
        let limit = match own {
            Kind::Failover => FAILOVERS,
            Kind::Run | Kind::Stall | Kind::Sync | Kind::Damage => OTHERS,
            Kind::Backup | Kind::SetRaised | Kind::VipMoved => 1,
        };
        if let Some(oldest) = self.0.iter().position(|other| kind(other) == own)
            && self.0.iter().filter(|other| kind(other) == own).count() >= limit
        {
            self.0.remove(oldest);
        }
        self.0.push(record);
    }

    /// Puts older records in front of these.
    pub fn prepend(&mut self, older: Records) {
        std::mem::replace(self, older).0.into_iter().for_each(|record| self.push(record));
    }

    pub fn as_slice(&self) -> &[Record] {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_one_kind_pushes_out_only_its_own() {
        let mut records = Records::default();
        records.push(Record::new(0, Event::Failover(Box::default())));
        (1..=1000).for_each(|time_ms| records.push(Record::new(time_ms, Event::Stall { duration_ms: 600 })));
        let times: Vec<u64> = records.as_slice().iter().map(|record| record.time_ms).collect();
        assert_eq!(times, [0].into_iter().chain(937..=1000).collect::<Vec<_>>());
    }
}
