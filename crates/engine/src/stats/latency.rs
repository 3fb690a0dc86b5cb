//! How the execution times of a command are distributed, for LATENCY HISTOGRAM and INFO latencystats.
//!
//! Times are counted in classes that are narrow where times are short: each nanosecond up to 255 has its own, and from
//! there on each doubling has 128. So a figure is right to one part in 128, and to count a time takes a shift and an
//! addition. These are the classes of Redis (an HDR histogram of two digits), so that the figures compare.

/// The longest time that the histogram distinguishes, in ns.
const MAX_NS: u64 = 1_000_000_000;
/// The number of histogram classes for each doubling of time.
const STEPS: usize = 128;
/// The first level of LATENCY HISTOGRAM, in ns; each further level doubles it.
const FIRST_LEVEL_NS: u64 = 1024;

/// The histogram class that a time belongs to.
#[inline]
fn class_of(ns: u64) -> usize {
    let doublings = ns.checked_ilog2().unwrap_or(0).saturating_sub(STEPS.ilog2());
    doublings as usize * STEPS + (ns >> doublings) as usize
}

/// The longest time of a histogram class.
fn longest_of(class: usize) -> u64 {
    let doublings = (class / STEPS).saturating_sub(1);
    (((class - doublings * STEPS + 1) as u64) << doublings) - 1
}

/// The distribution of one command's times. It allocates 24 KiB when the first time is recorded.
#[derive(Clone, Debug, Default)]
pub struct Latency {
    counts: Vec<u64>,
    total: u64,
}

impl Latency {
    /// Counts a call that took `ns`.
    #[inline(always)]
    pub fn record(&mut self, ns: u64) {
        // Count a time of 0 as 1 ns: times come in whole µs, and most commands take less than one.
        let class = if ns == 0 { class_of(1) } else { class_of(ns.min(MAX_NS)) };
        match self.counts.get_mut(class) {
            Some(count) => *count += 1,
            None => self.begin_with(class),
        }
        self.total += 1;
    }

    #[cold]
    fn begin_with(&mut self, class: usize) {
        self.counts = vec![0; class_of(MAX_NS.next_power_of_two() - 1) + 1];
        self.counts[class] = 1;
    }

    /// The number of calls in the histogram.
    pub fn calls(&self) -> u64 {
        self.total
    }

    /// The time that `percent` of the calls did not exceed, in ns.
    pub fn percentile_ns(&self, percent: f64) -> u64 {
        let wanted = ((percent.min(100.0) / 100.0 * self.total as f64 + 0.5) as u64).max(1);
        let mut seen = 0;
        let class = self.counts.iter().position(|count| {
            seen += count;
            seen >= wanted
        });
        class.map_or(0, longest_of)
    }

    /// Times in µs, each about twice the one before, with how many calls did not exceed them. Times that no call
    /// adds to are left out.
    pub fn levels(&self) -> Vec<(u64, u64)> {
        let mut levels = Vec::new();
        let (mut level_ns, mut next, mut seen) = (FIRST_LEVEL_NS, 0, 0);
        while seen < self.total {
            let class = class_of(level_ns).min(self.counts.len() - 1);
            let added: u64 = self.counts[next..=class].iter().sum();
            if added > 0 {
                seen += added;
                levels.push((longest_of(class) / 1000, seen));
            }
            next = class + 1;
            level_ns *= 2;
        }
        levels
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classes_follow_each_other_without_a_gap() {
        for class in 0..class_of(MAX_NS) {
            let longest = longest_of(class);
            assert_eq!(class_of(longest), class, "{longest} ns");
            assert_eq!(class_of(longest + 1), class + 1, "{} ns", longest + 1);
        }
    }

    #[test]
    fn figures_are_those_of_redis() {
        let mut latency = Latency::default();
        assert_eq!((latency.percentile_ns(50.0), latency.levels()), (0, vec![]));
        for us in [0, 1, 1, 3, 30, 100, 2_000_000] {
            latency.record(us * 1000);
        }
        assert_eq!(latency.calls(), 7);
        assert_eq!(latency.percentile_ns(50.0), 3007);
        assert_eq!(latency.percentile_ns(99.9), 1_002_438_655);
        assert_eq!(latency.levels(), [(1, 3), (4, 4), (33, 5), (132, 6), (1_073_741, 7)]);
    }
}
