//! Computes from the answers to probes when each host held a virtual IP.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use redoubt_vip_hook::platform::frames::Mac;

/// The gap beyond which two answers of one host belong to separate periods of holding the address. It is several probe
/// periods.
const APART: Duration = Duration::from_millis(60);

/// A host's answer to a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Answer {
    /// When the answer was read.
    pub at: Instant,
    /// When the probe was sent.
    pub asked: Instant,
    /// The address that was probed.
    pub address: IpAddr,
    /// The host that answered.
    pub by: Mac,
}

/// The periods during which one host answered for one address.
#[derive(Debug)]
pub struct Holders(Vec<Holding>);

#[derive(Clone, Copy, Debug)]
struct Holding {
    address: IpAddr,
    by: Mac,
    /// When the first answer was read: the host began to hold the address no later.
    first: Instant,
    /// When the last answered probe was sent: the host held the address at least until then.
    last: Instant,
}

impl Holders {
    /// Computes the periods of holding from answers in any order.
    pub fn new(mut heard: Vec<Answer>) -> Holders {
        heard.sort();
        let mut holdings: Vec<Holding> = Vec::new();
        for Answer { at, asked, address, by } in heard {
            let same = |holding: &&mut Holding| (holding.address, holding.by) == (address, by);
            match holdings.iter_mut().rev().find(same) {
                Some(holding) if asked - holding.last < APART => holding.last = holding.last.max(asked),
                _ => holdings.push(Holding { address, by, first: at, last: asked }),
            }
        }
        Holders(holdings)
    }

    /// How long two hosts held the same address. A single answer within another host's period counts as a millisecond.
    pub fn dual(&self) -> Duration {
        let mut dual = Duration::ZERO;
        for (i, a) in self.0.iter().enumerate() {
            for b in self.0[i + 1..].iter().filter(|b| b.address == a.address && b.by != a.by) {
                if a.first <= b.last && b.first <= a.last {
                    let (from, to) = (a.first.max(b.first), a.last.min(b.last));
                    dual += (to - from).max(Duration::from_millis(1));
                }
            }
        }
        dual
    }

    /// The time of the last probe that the host `by` answered.
    pub fn last_of(&self, by: Mac) -> Option<Instant> {
        self.0.iter().filter(|holding| holding.by == by).map(|holding| holding.last).max()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_who_answer_at_once_are_noticed() {
        let start = Instant::now();
        let heard = |list: &[(u64, u8, u8)]| {
            let answer = |&(ms, address, by): &(u64, u8, u8)| Answer {
                at: start + Duration::from_millis(ms),
                asked: start + Duration::from_millis(ms),
                address: IpAddr::from([10, 0, 0, address]),
                by: [by; 6],
            };
            Holders::new(list.iter().map(answer).collect()).dual()
        };
        assert_eq!(heard(&[(0, 9, 1), (10, 9, 1), (20, 9, 2), (30, 9, 2)]), Duration::ZERO);
        assert_eq!(heard(&[(0, 9, 1), (10, 9, 1), (500, 9, 2), (1000, 9, 1)]), Duration::ZERO);
        assert_eq!(
            heard(&[(0, 9, 1), (10, 9, 2), (20, 9, 1), (40, 9, 2), (50, 9, 1)]),
            Duration::from_millis(30)
        );
        assert_eq!(heard(&[(0, 9, 1), (10, 9, 2), (20, 9, 1)]), Duration::from_millis(1));
        assert_eq!(heard(&[(0, 9, 1), (10, 8, 2), (20, 9, 1), (30, 8, 2)]), Duration::ZERO, "two addresses");
    }

    #[test]
    fn an_answer_that_is_read_late_is_no_second_holder() {
        let start = Instant::now();
        let answer = |(asked, at, by): (u64, u64, u8)| Answer {
            at: start + Duration::from_millis(at),
            asked: start + Duration::from_millis(asked),
            address: IpAddr::from([10, 0, 0, 9]),
            by: [by; 6],
        };
        let heard = [(0, 0, 1), (10, 45, 1), (20, 20, 2), (30, 30, 2), (50, 50, 2)];
        assert_eq!(Holders::new(heard.map(answer).into()).dual(), Duration::ZERO);
    }
}
