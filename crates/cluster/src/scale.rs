//! Measures the cost of the classic bus as a cluster without in-sync sets grows: real state machines by the thousand, on
//! virtual time.
//!
//! `sim` models every connection, disk and clock so that each can fail, and 2,000 nodes have four million connections. Here only one
//! thing fails. The cluster begins fully connected, every message and every write takes a millisecond, and computing takes no time. Half
//! of the nodes are masters. One node timeout passes, traffic is counted for a second one, and then a master loses power.

use redoubt_wire::slots::SLOT_COUNT;
use serde::Serialize;

use super::light::Frame;
use super::links::Conn;
use super::members::{Key, Link, Members, Role};
use super::{Cluster, Config, ConnId, Input, Ms, Now, Output};

/// The master that loses power. It owns slot 0.
const VICTIM: usize = 0;
const UNIX_START_MS: u64 = 1_700_000_000_000;

/// The measurements of a run. Traffic is what one node sends, on average. Times count from the loss of power.
#[derive(Debug, Serialize)]
pub struct Figures {
    /// The size of the cluster.
    pub nodes: usize,
    /// Messages sent per second.
    pub messages_per_s: f64,
    /// Bytes sent per second.
    pub bytes_per_s: f64,
    /// The time until every node knows that the master has failed.
    pub agreed_ms: Ms,
    /// The time until every node knows the failed master's successor.
    pub replaced_ms: Ms,
}

/// Runs a cluster of 6 to 16,384 nodes. Memory grows with the square of their number.
///
/// # Errors
/// Fails if the master was not replaced within ten node timeouts, or a node closed a healthy connection.
pub fn measure(nodes: usize, node_timeout_ms: Ms) -> Result<Figures, String> {
    let mut bus = Bus::new(nodes, node_timeout_ms);
    let start = bus.now;
    bus.run_until(|cluster| cluster.now.ms >= start + node_timeout_ms)?;
    (bus.messages, bus.bytes) = (0, 0);
    (0..node_timeout_ms).try_for_each(|_| bus.step())?;
    let rate = |count: usize| count as f64 * 1000.0 / node_timeout_ms as f64 / nodes as f64;
    let (messages_per_s, bytes_per_s) = (rate(bus.messages), rate(bus.bytes));
    let (died_at, victim) = (bus.now, Key(VICTIM as u16));
    bus.dead = Some(VICTIM);
    let agreed_ms = bus.run_until(|cluster| cluster.members[victim].has_failed())? - died_at;
    let replaced_ms =
        bus.run_until(|cluster| cluster.table.owner(0).is_some_and(|owner| owner != victim))? - died_at;
    Ok(Figures { nodes, messages_per_s, bytes_per_s, agreed_ms, replaced_ms })
}

/// A node has the same number everywhere: in `machines`, in all tables, and in the ids of the connections with it.
struct Bus {
    machines: Vec<Cluster>,
    now: Ms,
    /// The inputs that arrive in the next millisecond, each with its receiver.
    under_way: Vec<(usize, Input)>,
    dead: Option<usize>,
    messages: usize,
    bytes: usize,
}

impl Bus {
    fn new(nodes: usize, node_timeout_ms: Ms) -> Bus {
        let now = node_timeout_ms;
        let alone = |at: usize| {
            let announce_ip = format!("10.0.{}.{}", at / 250, at % 250 + 1).into();
            let config =
                Config { node_timeout_ms, announce_ip, replica_validity_factor: 0, ..Config::default() };
            Cluster::new(config, None, at as u64, clock(now))
        };
        let mut machines: Vec<Cluster> = (0..nodes).map(alone).collect();
        let mut model = alone(0);
        for machine in &machines[1..] {
            model.members.add(machine.members[machine.me].clone());
        }
        give_roles(&mut model);
        for (at, machine) in machines.iter_mut().enumerate() {
            join(machine, Key(at as u16), &model);
        }
        Bus { machines, now, under_way: Vec::new(), dead: None, messages: 0, bytes: 0 }
    }

    /// Returns the time at which `holds` is true of every living node.
    fn run_until(&mut self, holds: impl Fn(&Cluster) -> bool) -> Result<Ms, String> {
        for _ in 0..10 * self.machines[0].config.node_timeout_ms {
            if self.machines.iter().enumerate().all(|(at, machine)| self.dead == Some(at) || holds(machine)) {
                return Ok(self.now);
            }
            self.step()?;
        }
        Err("The simulated nodes did not agree within ten node timeouts.".into())
    }

    fn step(&mut self) -> Result<(), String> {
        self.now += 1;
        let (now, dead) = (clock(self.now), self.dead);
        let mut arrivals = std::mem::take(&mut self.under_way);
        // Deliver all of one node's messages together, while its table is in the CPU cache.
        arrivals.sort_by_key(|(at, _)| *at);
        for (at, input) in arrivals.into_iter().filter(|(at, _)| dead != Some(*at)) {
            self.machines[at].handle(now, input);
            self.pass_on(at)?;
        }
        for at in (0..self.machines.len()).filter(|at| dead != Some(*at)) {
            if self.machines[at].poll_timeout() <= now.ms {
                self.machines[at].handle_timeout(now);
                self.pass_on(at)?;
            }
        }
        Ok(())
    }

    fn pass_on(&mut self, from: usize) -> Result<(), String> {
        while let Some(output) = self.machines[from].poll_output() {
            match output {
                Output::Send { conn, message } => {
                    self.messages += 1;
                    // No slot table changes while traffic is counted.
                    self.bytes += Frame::new(&message).light_size();
                    let (to, conn) = match conn {
                        ConnId::Out(to) => (to, ConnId::In(from as u64)),
                        ConnId::In(to) => (to, ConnId::Out(from as u64)),
                    };
                    self.under_way.push((to as usize, Input::Message { conn, message }));
                }
                Output::Persist { seq, .. } => {
                    self.under_way.push((from, Input::Persisted { seq, result: Ok(()) }))
                }
                Output::Connect { ip, .. } if ip != self.machines[VICTIM].config.announce_ip => {
                    return Err(format!(
                        "Simulated node {from} gave up its connection to {ip}, which lives."
                    ));
                }
                _ => {}
            }
        }
        Ok(())
    }
}

fn clock(ms: Ms) -> Now {
    Now { ms, unix_ms: UNIX_START_MS + ms }
}

fn give_roles(model: &mut Cluster) {
    let masters = model.members.len() / 2;
    let border = |shard: usize| (shard * usize::from(SLOT_COUNT) / masters) as u16;
    for key in model.members.keys() {
        let shard = usize::from(key.0) % masters;
        let master = Key(shard as u16);
        model.members[key].config_epoch = shard as u64 + 1;
        if key == master {
            model.assign(&(border(shard)..border(shard + 1)).collect(), Some(key));
        } else {
            model.set_role(key, Role::Replica(Some(master)));
            model.members[key].shard = model.members[master].shard;
        }
    }
    model.current_epoch = masters as u64;
}

/// Gives a state machine the node table of `model`, and established connections to all nodes. The slot bitmaps stay
/// shared.
fn join(machine: &mut Cluster, me: Key, model: &Cluster) {
    let now = machine.now.ms;
    (machine.members, machine.me, machine.table) = (Members::default(), me, model.table.clone());
    (machine.current_epoch, machine.electorate) = (model.current_epoch, model.electorate);
    let mut conns = Vec::new();
    for (key, node) in model.members.iter() {
        let mut node = node.clone();
        if key != me {
            let (out, inbound) = (ConnId::Out(key.0.into()), ConnId::In(key.0.into()));
            (node.link, node.inbound) = (Some(Link { conn: out, up: true, since: 0 }), Some(inbound));
            (node.pong_at, node.extensions) =
                (Some(now - machine.random(machine.config.node_timeout_ms / 10)), true);
            conns.extend([out, inbound].map(|conn| (conn, Conn { node: Some(key), ..Conn::default() })));
        }
        machine.members.add(node);
    }
    (machine.conns, machine.next_conn) = (conns.into_iter().collect(), model.members.len() as u64);
    // Stagger the periodic rounds: real nodes do not start in the same millisecond.
    machine.next_round_at = now + machine.random(1000);
    machine.out.clear();
    machine.disk = Default::default();
    machine.disk.loaded(machine.claim());
    machine.state.dirty = true;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ten_nodes_agree_on_a_failure_soon_after_the_timeout() {
        let figures = measure(10, 15_000).unwrap();
        assert!((15_000..17_000).contains(&figures.agreed_ms), "{figures:?}");
        assert!(figures.replaced_ms < figures.agreed_ms + 20, "{figures:?}");
        assert!((9.0..30.0).contains(&figures.messages_per_s), "{figures:?}");
        // A light header has 208 bytes, and each of three entries of gossip 104.
        assert!((520.0..600.0).contains(&(figures.bytes_per_s / figures.messages_per_s)), "{figures:?}");
    }
}
