//! The stretches of time in which a key range had no master, or two.

use std::ops::Range;

use super::{Op, Request, ms};

/// The minimum length of an outage. A shorter wait for an acknowledgement is latency.
const OUTAGE_US: u64 = 100_000;
/// The silence beyond which a node may have lost its role as master and won it back.
const SILENCE_US: u64 = 500_000;
/// Where writes are rare, the limit of a node's silence is this many times the usual interval between writes.
const SILENT_GAPS: u64 = 4;

/// A period of time for one key range.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Period {
    /// The key range that the period concerns.
    pub range: usize,
    /// The start of the period.
    pub from_us: u64,
    /// The end of the period.
    pub to_us: u64,
}

impl Period {
    /// The length of the period.
    pub fn length_ms(&self) -> f64 {
        ms(self.to_us - self.from_us)
    }
}

/// The total time covered by at least one of the periods, in ms.
pub fn covered_ms(periods: &[Period]) -> f64 {
    let mut spans = Vec::from_iter(periods.iter().map(|period| (period.from_us, period.to_us)));
    spans.sort_unstable();
    let (mut covered_us, mut end_us) = (0, 0);
    for (from_us, to_us) in spans {
        covered_us += to_us.saturating_sub(from_us.max(end_us));
        end_us = end_us.max(to_us);
    }
    ms(covered_us)
}

/// The gaps between two acknowledgements in which a write was wanted. `writes` are in the order of their ends.
pub(super) fn outages(range: usize, writes: &[&Request]) -> Vec<Period> {
    gaps_of(range, writes).filter(Gap::is_outage).map(|gap| gap.period).collect()
}

/// The time between two acknowledgements of one key range.
#[derive(Debug, Clone, Copy)]
pub struct Gap {
    /// The period from the first acknowledgement to the second.
    pub period: Period,
    /// The part of the gap in which a write was waiting.
    pub wanted_us: u64,
    /// Whether the load ended before the second acknowledgement came.
    pub is_open: bool,
}

impl Gap {
    /// Whether the gap is too long to count as latency.
    pub fn is_outage(&self) -> bool {
        self.wanted_us >= OUTAGE_US
    }
}

/// All gaps between acknowledgements that the senders of `requests` saw, however short.
pub fn gaps<'a>(requests: impl Iterator<Item = &'a Request>) -> Vec<Gap> {
    let mut writes: Vec<_> = requests.filter(|request| request.op == Op::Write).collect();
    writes.sort_by_key(|write| (write.range, write.done_us));
    writes.chunk_by(|a, b| a.range == b.range).flat_map(|writes| gaps_of(writes[0].range, writes)).collect()
}

/// The longest that one client waited between two of its acknowledgements, of the waits that ended within `ends_us`.
pub fn longest_pause_ms(requests: &[Request], ends_us: Range<u64>) -> f64 {
    let mut writes = Vec::from_iter(requests.iter().filter(|write| write.is_acknowledged()));
    writes.sort_by_key(|write| (write.client, write.done_us));
    let pauses = writes
        .windows(2)
        .filter(|pair| pair[0].client == pair[1].client && ends_us.contains(&pair[1].done_us));
    ms(pauses.map(|pair| pair[1].done_us - pair[0].done_us).max().unwrap_or(0))
}

fn gaps_of(range: usize, writes: &[&Request]) -> impl Iterator<Item = Gap> {
    // After a stall the newest write may be answered first, so the writes that end after a gap count for it too.
    let mut earliest_due_us = Vec::from_iter(writes.iter().map(|write| write.due_us));
    for at in (1..writes.len()).rev() {
        earliest_due_us[at - 1] = earliest_due_us[at - 1].min(earliest_due_us[at]);
    }
    let (mut last_acknowledged, mut ended) = (None, 0);
    writes.split_inclusive(|write| write.is_acknowledged()).map(move |gap| {
        let to_us = gap[gap.len() - 1].done_us;
        let due_us = earliest_due_us[ended];
        ended += gap.len();
        let from_us = last_acknowledged.replace(to_us).unwrap_or(due_us);
        Gap {
            period: Period { range, from_us, to_us },
            wanted_us: to_us - due_us.max(from_us),
            is_open: !gap[gap.len() - 1].is_acknowledged(),
        }
    })
}

/// Of two masters, one loses its writes. So a second master shows as a lost write that one node took and acknowledged
/// between two kept writes of another node.
pub(super) fn two_masters(
    range: usize,
    writes: &[&Request],
    is_kept: impl Fn(&Request) -> bool,
) -> Vec<Period> {
    let (kept, lost): (Vec<&Request>, Vec<&Request>) =
        writes.iter().filter(|write| write.is_acknowledged()).partition(|write| is_kept(write));
    let mut gaps_us = Vec::from_iter(kept.windows(2).map(|pair| pair[1].done_us - pair[0].done_us));
    gaps_us.sort_unstable();
    let usual_us = gaps_us.get(gaps_us.len().saturating_sub(1) / 2).copied().unwrap_or(0);
    let silence_us = SILENCE_US.max(usual_us.saturating_mul(SILENT_GAPS));
    let mut found: Vec<Period> = Vec::new();
    for write in lost {
        let before = kept[..kept.partition_point(|kept| kept.done_us < write.sent_us)].last();
        let after = kept.get(kept.partition_point(|kept| kept.done_us <= write.done_us));
        let (Some(before), Some(after)) = (before, after) else { continue };
        if before.node == write.node
            || before.node != after.node
            || after.done_us - before.done_us > silence_us
        {
            continue;
        }
        match found.last_mut() {
            Some(period) if write.done_us - period.to_us <= silence_us => period.to_us = write.done_us,
            _ => found.push(Period { range, from_us: write.sent_us, to_us: write.done_us }),
        }
    }
    found
}
