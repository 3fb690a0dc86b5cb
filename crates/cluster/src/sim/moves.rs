//! Test scenarios in which all machines of a cluster lose power and come back with other addresses.

use super::World;
use super::plan::{Plan, name};
use crate::nodes_conf::NodesConf;
use crate::{Config, Ms};

/// A node timeout longer than any scenario takes, so that none passes only because nodes were given up.
const TIMEOUT: Ms = 15_000;
/// Two distances by which the hosts' addresses shift: the first leads to unused addresses, the second to those of other
/// members.
const SHIFTS: [usize; 2] = [100, 1];

fn after_power_cut(seed: u64, shift: usize, tune: fn(usize, &mut Config)) -> World {
    let mut world = World::peaceful(seed, Plan { node_timeout_ms: TIMEOUT, tune, ..Plan::small(3, 1) });
    world.run_until(world.now + 3000, |_| false);
    (0..6).for_each(|host| world.kill(host, false));
    world.plan.shift = shift;
    (0..6).for_each(|host| world.start(host));
    world
}

/// Whether every `nodes.conf` lists every node at its new address, including the node that wrote it.
fn all_found(world: &World) -> bool {
    let address = |id| (0..6).find(|host| world.id(*host) == id).map(|host| world.plan.ip(host));
    let mut lines = world.hosts.iter().flat_map(|host| NodesConf::parse(&host.file, false).unwrap().nodes);
    lines.all(|line| address(line.id).as_deref() == Some(&*line.ip))
}

fn comes_back(tune: fn(usize, &mut Config)) {
    for seed in 0..6 {
        let mut world = after_power_cut(seed, SHIFTS[seed as usize % 2], tune);
        world.run_until(world.now + TIMEOUT / 2, |_| false);
        assert!(all_found(&world), "seed {seed}");
        assert_eq!((world.agreement(), world.checks.elections()), (Ok(()), 0), "seed {seed}");
    }
}

fn with_seed(_host: usize, config: &mut Config) {
    config.announce_ip = "".into();
    config.seeds = vec![("gone.example".into(), 17000), (name(4).into(), 17000)];
}

#[test]
fn the_host_names_in_nodes_conf_bring_the_cluster_back() {
    comes_back(|host, config| (config.announce_ip, config.hostname) = ("".into(), name(host).into()));
}

#[test]
fn one_member_with_a_name_is_enough() {
    comes_back(|host, config| config.hostname = if host == 5 { name(host).into() } else { "".into() });
}

#[test]
fn one_seed_is_enough() {
    comes_back(with_seed);
}

#[test]
fn the_search_goes_on_until_the_seed_is_back() {
    let mut world = after_power_cut(1, SHIFTS[0], with_seed);
    world.kill(4, false);
    world.run_until(world.now + 4 * TIMEOUT, |_| false);
    assert!(world.hosts.iter().all(|host| !host.serves(0)), "nothing else leads to the others");
    world.start(4);
    world.run_until(world.now + TIMEOUT, |_| false);
    assert!(all_found(&world));
    world.settle(3 * TIMEOUT);
}

#[test]
fn a_stranger_at_the_seed_joins_nobody() {
    let mut world = after_power_cut(1, SHIFTS[0], with_seed);
    world.kill(4, true);
    world.hosts[4].file.clear();
    world.start(4);
    let before = world.checks.messages;
    world.run_until(world.now + TIMEOUT, |_| false);
    assert!(world.checks.messages > before, "the others knock");
    let known = world.hosts.iter().map(|host| host.machine.as_ref().unwrap().view().nodes.len());
    assert_eq!(known.collect::<Vec<_>>(), [6, 6, 6, 6, 1, 6]);
}
