//! A simulated network: which hosts reach each other, and the order in which TCP delivers. Times are in the simulator's own unit.

use std::collections::{BTreeMap, BTreeSet};

/// The number of a simulated machine.
pub type Host = usize;

/// The routes between all hosts. Each direction can be cut separately. By default all are open and none is slow.
#[derive(Debug, Default)]
pub struct Routes {
    /// One side of each partition.
    partitions: Vec<BTreeSet<Host>>,
    /// Whether a link is open, if it was cut or restored after the last partition that it crosses.
    links: BTreeMap<(Host, Host), bool>,
    isolated: BTreeSet<Host>,
    slow: BTreeMap<Host, u64>,
}

impl Routes {
    /// Whether packets of `from` reach `to`.
    pub fn is_open(&self, from: Host, to: Host) -> bool {
        let is_on_one_side = || self.partitions.iter().all(|side| side.contains(&from) == side.contains(&to));
        !self.is_isolated(from)
            && !self.is_isolated(to)
            && self.links.get(&(from, to)).copied().unwrap_or_else(is_on_one_side)
    }

    /// Whether packets pass in both directions, as a new connection needs.
    pub fn connects(&self, one: Host, other: Host) -> bool {
        self.is_open(one, other) && self.is_open(other, one)
    }

    /// Cuts the link from `from` to `to`, in that direction only.
    pub fn cut(&mut self, from: Host, to: Host) {
        self.links.insert((from, to), false);
    }

    /// Cuts both directions between the hosts that are `inside` and all others. Earlier cuts stay.
    pub fn partition(&mut self, inside: impl IntoIterator<Item = Host>) {
        let inside = BTreeSet::from_iter(inside);
        self.links.retain(|(from, to), _| inside.contains(from) == inside.contains(to));
        self.partitions.push(inside);
    }

    /// Restores the link from `from` to `to`, in that direction only.
    pub fn heal(&mut self, from: Host, to: Host) {
        self.links.insert((from, to), true);
    }

    /// Opens every direction that was cut. Isolated hosts stay isolated.
    pub fn heal_all(&mut self) {
        self.partitions.clear();
        self.links.clear();
    }

    /// Takes a host off the network, or puts it back.
    pub fn set_isolated(&mut self, host: Host, is_isolated: bool) {
        if is_isolated {
            self.isolated.insert(host);
        } else {
            self.isolated.remove(&host);
        }
    }

    /// Whether a host is off the network.
    pub fn is_isolated(&self, host: Host) -> bool {
        self.isolated.contains(&host)
    }

    /// Adds `delay` to every message from and to a host; 0 ends that.
    pub fn set_slow(&mut self, host: Host, delay: u64) {
        self.slow.insert(host, delay);
    }

    /// The delay that slow hosts add to a message.
    pub fn extra_delay(&self, from: Host, to: Host) -> u64 {
        [from, to].iter().filter_map(|host| self.slow.get(host)).sum()
    }
}

/// One direction of a connection, in which no message overtakes an earlier one.
#[derive(Clone, Copy, Debug, Default)]
pub struct InOrder {
    last: u64,
}

impl InOrder {
    /// The arrival time of a message that would arrive at `earliest` if it were alone. Later messages arrive no sooner.
    pub fn arrival(&mut self, earliest: u64) -> u64 {
        self.last = self.last.max(earliest);
        self.last
    }

    /// Lets no further message arrive before `until`.
    pub fn delay_until(&mut self, until: u64) {
        self.arrival(until);
    }

    /// The latest arrival time of any message on this connection so far.
    pub fn last(&self) -> u64 {
        self.last
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cut_has_one_direction() {
        let mut routes = Routes::default();
        routes.cut(0, 999);
        assert!(!routes.is_open(0, 999) && routes.is_open(999, 0));
        assert!(!routes.connects(999, 0));
        routes.heal(0, 999);
        assert!(routes.connects(999, 0));
    }

    #[test]
    fn a_partition_leaves_each_side_whole_and_its_healing_leaves_an_isolated_host_out() {
        let mut routes = Routes::default();
        routes.partition([1, 2]);
        assert!(routes.connects(1, 2) && routes.connects(0, 3));
        assert!(!routes.is_open(1, 0) && !routes.is_open(3, 2));
        routes.set_isolated(3, true);
        routes.heal_all();
        assert!(routes.connects(0, 1) && !routes.is_open(0, 3) && !routes.is_open(3, 0));
        routes.set_isolated(3, false);
        assert!(routes.connects(0, 3));
    }

    #[test]
    fn a_link_that_is_restored_across_a_partition_stays_open_until_the_next_one() {
        let mut routes = Routes::default();
        routes.partition([1]);
        routes.heal(0, 1);
        assert!(routes.is_open(0, 1) && !routes.is_open(1, 0));
        routes.partition([0]);
        assert!(!routes.is_open(0, 1));
    }

    #[test]
    fn a_quick_message_waits_for_a_slow_one() {
        let mut direction = InOrder::default();
        assert_eq!([9, 3, 12].map(|earliest| direction.arrival(earliest)), [9, 9, 12]);
    }
}
