//! The checker: what a history shows that a single server would never do.
//!
//! The final content of a key gives every request a rank. The write at position p (from 1) has rank 2p; a read that
//! returned it has rank 2p + 1; a read of the empty key has rank 1. The key is linearizable exactly if it holds each
//! acknowledged write once and no refused one, every read has a rank, and no request was answered before one of a
//! lower rank was sent.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fmt;
use std::net::SocketAddr;

use super::periods::{self, Period};
use super::{History, Op, Outcome, Request, ms};

/// How many cases of each anomaly are printed, unless the alternate format asks for all.
const EXAMPLES: usize = 3;

/// A behaviour that a single server would never show.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Anomaly {
    /// An acknowledged write is missing in the end.
    Lost,
    /// A write was applied more than once.
    Doubled,
    /// A write was acknowledged, later missing on the node that acknowledged it, and yet present in the end.
    CameBack,
    /// A key holds, or a read returned, a write that was refused or never sent.
    Unexpected,
    /// A write took effect before a request that was answered before the write was sent.
    Reordered,
    /// A read missed a kept write that was acknowledged before the read was sent.
    StaleRead,
    /// A read returned an older value than an earlier read.
    BackwardRead,
    /// A read returned a value that is missing in the end.
    ReadOfLost,
}

impl Anomaly {
    fn label(self) -> &'static str {
        match self {
            Anomaly::Lost => "acknowledged writes lost",
            Anomaly::Doubled => "writes applied twice",
            Anomaly::CameBack => "writes that vanished and came back",
            Anomaly::Unexpected => "writes applied although refused or never sent",
            Anomaly::Reordered => "writes applied out of order",
            Anomaly::StaleRead => "stale reads",
            Anomaly::BackwardRead => "reads that went back in time",
            Anomaly::ReadOfLost => "reads of a value that was lost later",
        }
    }
}

/// The checker's findings.
#[derive(Debug, Clone, Default)]
pub struct Findings {
    /// The total number of requests.
    pub requests: usize,
    /// Acknowledged writes.
    pub acknowledged: usize,
    /// Requests that were not executed.
    pub failed: usize,
    /// Requests without an answer.
    pub unknown: usize,
    /// A description of each case, by anomaly.
    pub anomalies: BTreeMap<Anomaly, Vec<String>>,
    /// The keys with any anomaly.
    pub not_linearizable: HashSet<u32>,
    /// The periods in which a key range acknowledged no write.
    pub outages: Vec<Period>,
    /// The periods in which two nodes acknowledged writes to the same key range.
    pub two_masters: Vec<Period>,
}

/// Checks a history, in O(n log n).
pub fn check(history: &History) -> Findings {
    let count =
        |which: fn(&Request) -> bool| history.requests.iter().filter(|request| which(request)).count();
    let mut findings = Findings {
        requests: history.requests.len(),
        acknowledged: count(Request::is_acknowledged),
        failed: count(|request| request.outcome == Outcome::Failed),
        unknown: count(|request| request.outcome == Outcome::Unknown),
        ..Findings::default()
    };
    let mut by_key: BTreeMap<u32, Vec<&Request>> =
        history.finals.keys().map(|key| (*key, Vec::new())).collect();
    let mut writes_by_range: BTreeMap<usize, Vec<&Request>> = BTreeMap::new();
    for request in &history.requests {
        by_key.entry(request.key).or_default().push(request);
        if request.op == Op::Write {
            writes_by_range.entry(request.range).or_default().push(request);
        }
    }
    for (key, requests) in by_key {
        let ranked =
            findings.check_content(key, &requests, history.finals.get(&key).map_or(&[], Vec::as_slice));
        findings.check_order(ranked);
    }
    let kept = history.kept();
    for (range, mut writes) in writes_by_range {
        writes.sort_by_key(|write| write.done_us);
        findings.outages.extend(periods::outages(range, &writes));
        findings
            .two_masters
            .extend(periods::two_masters(range, &writes, |write| kept.contains(&(write.key, write.value))));
    }
    findings
}

type Ranked<'a> = (usize, &'a Request);

impl Findings {
    /// How many cases of an anomaly there are.
    pub fn count(&self, anomaly: Anomaly) -> usize {
        self.anomalies.get(&anomaly).map_or(0, Vec::len)
    }

    /// Whether a single server could have given all answers. An outage is no anomaly.
    pub fn is_clean(&self) -> bool {
        self.anomalies.is_empty()
    }

    /// Compares a key's requests with its final content; returns the requests that have a rank.
    fn check_content<'a>(&mut self, key: u32, requests: &[&'a Request], content: &[u64]) -> Vec<Ranked<'a>> {
        let possible =
            requests.iter().filter(|request| request.op == Op::Write && request.outcome != Outcome::Failed);
        let possible: HashMap<u64, &Request> = possible.map(|write| (write.value, *write)).collect();
        let mut positions = HashMap::from([(0, 0)]);
        for (position, value) in (1..).zip(content) {
            if !possible.contains_key(value) {
                self.note(Anomaly::Unexpected, key, format!("value {value}"));
            }
            if *positions.entry(*value).or_insert(position) != position {
                self.note(Anomaly::Doubled, key, format!("value {value}"));
            }
        }
        let (mut ranked, mut reads_of_lost) = (Vec::new(), Vec::new());
        for request in requests.iter().copied() {
            match (request.op, request.outcome, positions.get(&request.value)) {
                (Op::Write, Outcome::Ok | Outcome::Unknown, Some(position)) => {
                    ranked.push((2 * position, request))
                }
                (Op::Read, Outcome::Ok, Some(position)) => ranked.push((2 * position + 1, request)),
                (Op::Write, Outcome::Ok, None) => self.blame(Anomaly::Lost, request),
                (Op::Read, Outcome::Ok, None) => match possible.get(&request.value) {
                    Some(write) => reads_of_lost.push((*write, request)),
                    None => self.blame(Anomaly::Unexpected, request),
                },
                _ => {}
            }
        }
        self.check_reads_of_lost(&reads_of_lost, &ranked);
        ranked
    }

    /// Checks the reads of lost writes, which have no rank. Such a read is also stale if a kept write came wholly
    /// between the lost write and the read.
    fn check_reads_of_lost(&mut self, writes_and_reads: &[(&Request, &Request)], ranked: &[Ranked<'_>]) {
        let kept = ranked.iter().map(|(_, request)| request).filter(|request| request.is_acknowledged());
        let mut kept = Vec::from_iter(kept.map(|write| (write.done_us, write.sent_us)));
        kept.sort_unstable();
        // Make each entry hold the latest send time of all writes acknowledged up to it.
        (1..kept.len()).for_each(|at| kept[at].1 = kept[at].1.max(kept[at - 1].1));
        for (write, read) in writes_and_reads {
            self.blame(Anomaly::ReadOfLost, read);
            let before = kept[..kept.partition_point(|(done_us, _)| *done_us < read.sent_us)].last();
            if write.is_acknowledged() && before.is_some_and(|(_, sent_us)| *sent_us > write.done_us) {
                self.blame(Anomaly::StaleRead, read);
            }
        }
    }

    /// Compares each request with the highest ranks that were answered before it was sent.
    fn check_order(&mut self, mut ranked: Vec<Ranked<'_>>) {
        let mut answered: Vec<_> =
            ranked.iter().copied().filter(|(_, request)| request.outcome == Outcome::Ok).collect();
        answered.sort_by_key(|(_, request)| request.done_us);
        ranked.sort_by_key(|(_, request)| request.sent_us);
        let mut answered = answered.into_iter().peekable();
        let (mut written, mut read) = (0, 0);
        let mut acknowledged_by: HashMap<SocketAddr, BTreeMap<usize, &Request>> = HashMap::new();
        for (rank, request) in ranked {
            while let Some((rank, earlier)) =
                answered.next_if(|(_, earlier)| earlier.done_us < request.sent_us)
            {
                if earlier.op == Op::Write {
                    written = written.max(rank);
                    acknowledged_by.entry(earlier.node).or_default().insert(rank, earlier);
                } else {
                    read = read.max(rank);
                }
            }
            if request.op == Op::Write {
                if rank < written.max(read) {
                    self.blame(Anomaly::Reordered, request);
                }
                continue;
            }
            if rank < read {
                self.blame(Anomaly::BackwardRead, request);
            }
            if rank < written {
                self.blame(Anomaly::StaleRead, request);
                for write in acknowledged_by.entry(request.node).or_default().split_off(&rank).into_values() {
                    self.blame(Anomaly::CameBack, write);
                }
            }
        }
    }

    fn blame(&mut self, anomaly: Anomaly, request: &Request) {
        let Request { key, value, client, node, done_us, .. } = request;
        self.note(
            anomaly,
            *key,
            format!("value {value}, client {client}, node {node}, at {:.1} ms", ms(*done_us)),
        );
    }

    fn note(&mut self, anomaly: Anomaly, key: u32, case: String) {
        self.not_linearizable.insert(key);
        self.anomalies.entry(anomaly).or_default().push(format!("key {key}: {case}"));
    }
}

impl fmt::Display for Findings {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Findings { requests, acknowledged, failed, unknown, .. } = self;
        writeln!(
            out,
            "requests: {requests} ({failed} failed, {unknown} unanswered); acknowledged writes: {acknowledged}"
        )?;
        for (periods, what) in [(&self.outages, "took no write"), (&self.two_masters, "had two masters")] {
            for period in periods {
                writeln!(
                    out,
                    "key range {} {what} for {:.0} ms, from {:.0} ms on",
                    period.range,
                    period.length_ms(),
                    ms(period.from_us)
                )?;
            }
        }
        for (anomaly, cases) in &self.anomalies {
            writeln!(out, "{}: {}", anomaly.label(), cases.len())?;
            for case in cases.iter().take(if out.alternate() { usize::MAX } else { EXAMPLES }) {
                writeln!(out, "  {case}")?;
            }
        }
        match self.not_linearizable.len() {
            0 => writeln!(out, "every key is linearizable"),
            keys => writeln!(out, "keys that are not linearizable: {keys}"),
        }
    }
}
