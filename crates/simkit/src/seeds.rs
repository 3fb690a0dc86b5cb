//! The seeds that a test runs. Environment variables choose them; `NAME` is the simulator's, such as `CLUSTER`.
//!
//! | variable | seeds |
//! |---|---|
//! | none | a short prefix of each series |
//! | `REDOUBT_LONG=1` | the whole series |
//! | `REDOUBT_NAME_SEEDS=10000` | that many, from the series' first seed on |
//! | `REDOUBT_NAME_SEED=17` | that seed alone, with a trace where the simulator has one |

use std::ops::Range;

/// Chooses between a test's figure for everyday runs and its figure under `REDOUBT_LONG=1`.
pub fn short_or_long<T>(short: T, long: T) -> T {
    let is_long = std::env::var_os("REDOUBT_LONG").is_some();
    if is_long { long } else { short }
}

/// The seed that `REDOUBT_<simulator>_SEED` asks for.
pub fn replayed(simulator: &str) -> Option<u64> {
    number(&format!("REDOUBT_{simulator}_SEED"))
}

fn number(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{variable} is {text:?}: set it to a number, or unset it")))
}

/// A series of seeds.
#[derive(Clone, Debug)]
pub struct Seeds {
    simulator: &'static str,
    range: Range<u64>,
    is_replay: bool,
}

impl Seeds {
    /// The first `short` seeds of `all`, unless the environment asks for others.
    pub fn new(simulator: &'static str, all: Range<u64>, short: u64) -> Seeds {
        let count = number(&format!("REDOUBT_{simulator}_SEEDS"));
        let count = count.unwrap_or(short_or_long(short, all.end - all.start));
        let one = replayed(simulator);
        let range = one.map_or(all.start..all.start + count, |seed| seed..seed + 1);
        Seeds { simulator, range, is_replay: one.is_some() }
    }

    /// The number of seeds in the series.
    pub fn count(&self) -> u64 {
        self.range.end - self.range.start
    }

    /// Whether one seed is replayed. Assertions about sums over a series do not hold then.
    pub fn is_replay(&self) -> bool {
        self.is_replay
    }

    /// Runs each seed. `run` returns the rule that the seed broke, if any.
    ///
    /// # Panics
    /// Panics after the last seed if any broke a rule, and at once if `run` panics. The message names the seeds and how
    /// to replay them.
    #[track_caller]
    pub fn run(&self, mut run: impl FnMut(u64) -> Option<String>) {
        let mut broken = Vec::new();
        for seed in self.range.clone() {
            let _running = Running { seeds: self, seed };
            broken.extend(
                run(seed).map(|rule| format!("seed {seed}: {rule}\n    {}", self.how_to_replay(seed))),
            );
        }
        let shown = broken[..broken.len().min(MOST_SHOWN)].join("\n");
        assert!(broken.is_empty(), "{} of {} seeds broke a rule:\n{shown}", broken.len(), self.count());
    }

    fn how_to_replay(&self, seed: u64) -> String {
        format!("to replay it, run this test with REDOUBT_{}_SEED={seed} and --nocapture", self.simulator)
    }
}

/// A failed series lists at most this many seeds.
const MOST_SHOWN: usize = 20;

/// A guard that prints the current seed if its run panics.
struct Running<'a> {
    seeds: &'a Seeds,
    seed: u64,
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("seed {} panicked: {}", self.seed, self.seeds.how_to_replay(self.seed));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_series_begins_at_its_first_seed() {
        let mut ran = Vec::new();
        Seeds::new("EXAMPLE", 7..10, 2).run(|seed| {
            ran.push(seed);
            None
        });
        assert_eq!(ran, short_or_long(vec![7, 8], vec![7, 8, 9]));
    }

    #[test]
    #[should_panic(
        expected = "1 of 3 seeds broke a rule:\nseed 8: two masters\n    to replay it, run this test with REDOUBT_EXAMPLE_SEED=8"
    )]
    fn a_broken_rule_names_its_seed() {
        Seeds::new("EXAMPLE", 7..10, 3).run(|seed| (seed == 8).then(|| "two masters".into()));
    }
}
