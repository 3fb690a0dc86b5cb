//! The figures behind the graphs, in bounded memory.
//!
//! A series keeps its latest points as they came, and all points since its start in a coarser form. When that form is
//! full, neighbours merge into their peak, so that a spike stays visible.

use std::collections::BTreeMap;
use std::time::Duration;

use redoubt_admin::deployment::{Deployment, Node};
use redoubt_admin::link::Address;

use super::readings::Reading;

/// The most points of each form. The number is even, so that all points can merge in pairs.
const MOST_POINTS: usize = 300;

/// The figures of one moment. Those that are not known are `None`.
#[derive(Clone, Copy, Default)]
pub struct Point {
    pub time_ms: u64,
    pub requests_per_sec: Option<u64>,
    pub latency_us: Option<u64>,
    pub memory_bytes: Option<u64>,
    pub limit_bytes: Option<u64>,
    pub lag_bytes: Option<u64>,
    pub clients: Option<u64>,
}

#[derive(Default)]
pub struct Series {
    pub recent: Vec<Point>,
    pub since_start: Vec<Point>,
    /// The number of points that were added.
    count: u64,
    /// The number of times that the points since the start were merged.
    merges: u32,
}

#[derive(Default)]
pub struct Graphs {
    pub total: Series,
    pub nodes: BTreeMap<Address, Series>,
}

impl Graphs {
    /// Adds the figures of a survey. `before` is the survey before it, with the time between the two.
    pub fn add(
        &mut self,
        time_ms: u64,
        now: &Deployment,
        before: (&Deployment, Duration),
        readings: &BTreeMap<Address, Reading>,
    ) {
        let (mut known, mut total) = (std::mem::take(&mut self.nodes), Point { time_ms, ..Point::default() });
        for node in &now.nodes {
            let (address, info) = (&node.member.address, &node.member.info);
            let reading = readings.get(address).filter(|_| node.member.answers());
            let point = Point {
                time_ms,
                requests_per_sec: rate(node, before),
                latency_us: reading.map(|reading| reading.round_trip.as_micros() as u64),
                memory_bytes: info.used_memory,
                limit_bytes: info.maxmemory.filter(|limit| *limit > 0),
                lag_bytes: now.lag_of(node).filter(|_| !now.is_master(node)),
                clients: info.connected_clients,
            };
            // A replica counts its master's writes once more.
            let requests = point.requests_per_sec.filter(|_| now.is_master(node));
            total = Point {
                requests_per_sec: sum(total.requests_per_sec, requests),
                clients: sum(total.clients, point.clients),
                ..total.peak(point)
            };
            let mut series = known.remove(address).unwrap_or_default();
            series.add(point);
            self.nodes.insert(address.clone(), series);
        }
        self.total.add(total);
    }

    /// Notes that nothing is known of this moment.
    pub fn add_gap(&mut self, time_ms: u64) {
        for series in self.nodes.values_mut().chain([&mut self.total]) {
            series.add(Point { time_ms, ..Point::default() });
        }
    }
}

fn sum(one: Option<u64>, other: Option<u64>) -> Option<u64> {
    one.into_iter().chain(other).reduce(u64::saturating_add)
}

/// A node's commands per second, unless it has restarted or its counters were reset.
fn rate(node: &Node, (before, elapsed): (&Deployment, Duration)) -> Option<u64> {
    let earlier = before.member_at(&node.member.address)?;
    let [then, now] = [earlier, &node.member].map(|member| member.info.total_commands_processed);
    let count = now?.checked_sub(then?).filter(|_| earlier.info.run_id == node.member.info.run_id)?;
    Some((count as f64 / elapsed.as_secs_f64()).round() as u64)
}

impl Series {
    fn add(&mut self, point: Point) {
        if self.recent.len() == MOST_POINTS {
            self.recent.remove(0);
        }
        self.recent.push(point);
        if self.count == (MOST_POINTS as u64) << self.merges {
            self.since_start = self.since_start.chunks(2).map(|pair| pair[0].peak(pair[1])).collect();
            self.merges += 1;
        }
        match self.since_start.get_mut((self.count >> self.merges) as usize) {
            Some(last) => *last = last.peak(point),
            None => self.since_start.push(point),
        }
        self.count += 1;
    }
}

impl Point {
    /// The higher of each figure. The memory and its limit both come from the point that is nearer to its limit.
    fn peak(self, later: Point) -> Point {
        let fullest = std::cmp::max_by_key(self, later, |point| {
            let share = point
                .memory_bytes
                .zip(point.limit_bytes)
                .map(|(used, limit)| used.saturating_mul(1000) / limit);
            (share, point.memory_bytes)
        });
        Point {
            time_ms: later.time_ms,
            requests_per_sec: self.requests_per_sec.max(later.requests_per_sec),
            latency_us: self.latency_us.max(later.latency_us),
            lag_bytes: self.lag_bytes.max(later.lag_bytes),
            clients: self.clients.max(later.clients),
            ..fullest
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_day_fits_the_limit_and_keeps_its_spike() {
        let mut series = Series::default();
        for secs in 0..86_400 {
            series.add(Point {
                time_ms: secs * 1000,
                clients: Some(if secs == 7 { 99 } else { 1 }),
                ..Point::default()
            });
            assert!(series.recent.len().max(series.since_start.len()) <= MOST_POINTS);
        }
        let points = &series.since_start;
        assert_eq!((points[0].clients, points[1].clients), (Some(99), Some(1)));
        assert_eq!(
            (points.len(), points[168].time_ms, series.recent[0].time_ms),
            (169, 86_399_000, 86_100_000)
        );
    }
}
