//! The profile of a load. The same profile gives the same requests in the same order.

use std::time::Duration;

use rand::{RngExt, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;
use serde::{Deserialize, Serialize};

use crate::history::Op;

/// The minimum size of an appended value: its number, padded with leading spaces.
pub const VALUE_BYTES: usize = 16;

/// The rate, the mix and the clients of a load. All counts are above 0.
#[derive(Debug, Clone, Copy)]
pub struct Profile {
    /// Requests a second, of all clients together.
    pub rate: u64,
    /// The share of reads, 0 to 99.
    pub read_percent: u32,
    /// The number of distinct keys.
    pub keys: u32,
    /// The distribution of requests over the keys.
    pub distribution: Distribution,
    /// The minimum and maximum size of an appended value. A read returns the minimum.
    pub value_bytes: (usize, usize),
    /// How many requests fall due together at one client.
    pub pipeline: u64,
    /// How long a client waits for a connection, and for an answer.
    pub timeout: Duration,
    /// The number of clients that share the requests, where no groups are given.
    pub clients: usize,
    /// The maximum number of requests in flight; further requests wait.
    pub window: usize,
    /// If set, the load is a closed loop: a client sends its next request once the last has ended, at most one per this
    /// interval. `rate`, `pipeline` and `window` do not apply then.
    pub closed_loop: Option<Duration>,
    /// The seed that decides the requests and the keys' names. Two loads on one deployment need different seeds.
    pub seed: u64,
}

impl Default for Profile {
    fn default() -> Profile {
        Profile {
            rate: 500,
            read_percent: 20,
            keys: 1_000,
            distribution: Distribution::Uniform,
            value_bytes: (VALUE_BYTES, VALUE_BYTES),
            pipeline: 1,
            timeout: Duration::from_secs(10),
            clients: 4,
            window: usize::MAX,
            closed_loop: None,
            seed: rand::random::<u32>().into(),
        }
    }
}

/// The number and pace of writers that each wait for their answers.
#[derive(Debug, Clone, Copy)]
pub struct Pace {
    /// How many connections write.
    pub writers: usize,
    /// The minimum time between two writes of one writer; zero: as fast as they are acknowledged.
    pub interval: Duration,
}

impl Pace {
    /// The load profile of the writers, with keys of its own.
    pub fn profile(self) -> Profile {
        Profile {
            read_percent: 0,
            clients: self.writers,
            timeout: Duration::from_millis(250),
            closed_loop: Some(self.interval),
            ..Profile::default()
        }
    }
}

/// How requests spread over the keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Distribution {
    /// All keys are equally likely.
    Uniform,
    /// The n-th key gets 1/n of the requests that the first key gets.
    Zipf,
    /// A tenth of the keys gets nine tenths of the requests.
    Hot,
}

/// How a client finds the master of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// It asks the Sentinels.
    Sentinel,
    /// It asks the nodes and follows their redirections.
    Cluster,
    /// It knows one address, which moves with the master.
    VirtualAddress,
    /// It knows only a `redoubt-proxy` on its own host.
    #[value(skip)]
    Proxy,
    /// It stays with the master of the start.
    #[value(skip)]
    Plain,
    /// The same, but it sends only reads, so that no write that waits can hold them back.
    #[value(skip)]
    Reader,
}

/// One request, before it has a time and a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Draw {
    pub op: Op,
    pub key: u32,
    pub bytes: usize,
}

impl Profile {
    pub(super) fn draws(self) -> impl Iterator<Item = Draw> {
        let mut total = 0.0;
        let bounds = Vec::from_iter((0..self.keys).map(|key| {
            total += match self.distribution {
                Distribution::Zipf => 1.0 / f64::from(key + 1),
                Distribution::Hot if key < self.keys / 10 => 81.0,
                Distribution::Hot | Distribution::Uniform => 1.0,
            };
            total
        }));
        let mut random = Xoshiro256PlusPlus::seed_from_u64(self.seed);
        std::iter::repeat_with(move || {
            let point = random.random_range(0.0..total);
            Draw {
                op: if random.random_ratio(self.read_percent, 100) { Op::Read } else { Op::Write },
                key: bounds.partition_point(|bound| *bound < point) as u32,
                bytes: random.random_range(self.value_bytes.0..=self.value_bytes.1),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_tenth_of_the_keys_gets_its_share() {
        for (distribution, share) in
            [(Distribution::Uniform, 1_000), (Distribution::Zipf, 6_930), (Distribution::Hot, 9_000)]
        {
            let draws = Profile { distribution, seed: 1, ..Profile::default() }.draws().take(10_000);
            assert!(draws.filter(|draw| draw.key < 100).count().abs_diff(share) < 150, "{distribution:?}");
        }
    }

    #[test]
    fn a_seed_repeats_the_requests() {
        let draws = |seed| Vec::from_iter(Profile { seed, ..Profile::default() }.draws().take(50));
        assert_eq!(draws(1), draws(1));
        assert_ne!(draws(1), draws(2));
    }
}
