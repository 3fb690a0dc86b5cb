//! The faults that end programs: kills, stops, restarts, lost volumes, damaged files and power cuts.

use std::os::unix::process::ExitStatusExt;
use std::time::Duration;

use futures_util::future::join_all;
use nix::sys::signal::Signal;
use rand::seq::SliceRandom;
use rand::{Rng, RngExt};

use super::damage::Harm;
use super::disks::empty_volume;
use super::faults::{Injector, Step, is_among, named};
use super::results::Mode;
use super::schedule::{Action, Fault};
use super::stage::{ASK_LIMIT, Stage};
use crate::cluster::LIMIT;
use crate::error::Result;
use crate::process::describe;
use crate::server::Server;
use crate::wait;

impl Stage {
    /// Kills the servers of these names at one moment.
    pub(super) fn kill(&mut self, victims: &[String]) -> Result<()> {
        // Signal all victims first: `kill` waits for one process to exit, which would let the next victim live that much
        // longer.
        named(self, victims).try_for_each(|server| server.running()?.signal(Signal::SIGKILL))?;
        named(self, victims).try_for_each(Server::kill)
    }
}

impl Injector<'_> {
    /// Cuts the power of hosts, and lets them return one by one in a random order. Some lose their power again while
    /// the others return.
    pub async fn black_out(&mut self, fault: &Fault, hosts: &[usize], random: &mut impl Rng) -> Result<()> {
        let (mut away, mut back, mut again) = (hosts.to_vec(), Vec::new(), fault.again());
        let longest_pause_ms = fault.for_ms / (hosts.len() as u64 + 2 * again);
        let mut names = self.cut_power(hosts, random)?;
        while !away.is_empty() || again > 0 {
            tokio::time::sleep(Duration::from_millis(random.random_range(0..=longest_pause_ms))).await;
            away.shuffle(random);
            back.shuffle(random);
            if again > 0
                && (away.is_empty() || random.random())
                && let Some(host) = back.pop()
            {
                names.extend(self.cut_power(&[host], random)?);
                away.push(host);
                again -= 1;
            } else if let Some(host) = away.pop() {
                self.note(format!("host {} returns", host + 1));
                let mut own = self.names_at(&self.stage.seats_on(&[host]), |_| true);
                own.retain(|name| names.contains(name));
                self.revive(&own).await?;
                self.stage.start_agent(host)?;
                back.push(host);
            }
        }
        Ok(())
    }

    /// Kills the programs of hosts, and drops what only their memory held. Returns the names of the servers.
    fn cut_power(&mut self, hosts: &[usize], random: &mut impl Rng) -> Result<Vec<String>> {
        self.note_crashes();
        let names = self.names_at(&self.stage.seats_on(hosts), Server::is_up);
        self.stage.kill(&names)?;
        self.stage.agents.retain(|host, _| !hosts.contains(host));
        for host in hosts.iter().copied() {
            self.stage.hosts.wipe_run(host)?;
            let nodes =
                self.stage.seats_on(&[host]).into_iter().filter_map(|seat| self.stage.nodes().get(seat));
            let dead = nodes.filter(|node| is_among(node, &names));
            let lost =
                dead.map(|node| self.stage.hosts.lose_unsynced(node.dir(), random)).sum::<Result<u64>>()?;
            self.note(format!("host {} loses its power, and {lost} bytes that were not synced", host + 1));
        }
        Ok(names)
    }

    /// Ends nodes with SIGTERM, one after the other.
    pub async fn stop(&mut self, seats: &[usize], hand_over: bool) {
        for seat in seats.iter().copied() {
            let node = &self.stage.nodes()[seat];
            if node.is_up() {
                let name = node.name().to_string();
                self.prepare_stop(seat, hand_over).await;
                self.terminate(&[name]).await;
            }
        }
    }

    /// Restarts the machines one after the other, each as soon as the servers of the previous machine answer. Other
    /// systems get time to become healthy first, since their masters do not wait for a successor by themselves.
    pub async fn roll(&mut self, fault: &Fault) -> Result<()> {
        let is_idle = fault.idle == Some(true);
        self.traffic.set_idle(is_idle);
        for machine in std::iter::repeat_n(self.stage.machines(), fault.times() as usize).flatten() {
            self.note_crashes();
            if !self.order.system.is_ours() {
                if self.active.is_empty()
                    && let Err(error) = self.stage.whole(LIMIT).await
                {
                    self.note(format!("the restarts go on: {error}"));
                }
                self.stage.look(&self.cut_off()).await;
            }
            let running =
                self.stage.servers().filter(|(seat, server)| machine.contains(seat) && server.is_up());
            let names = Vec::from_iter(running.map(|(_, server)| server.name().to_string()));
            (self.say)(Step::Note(&format!("restarting {}", names.join(", "))));
            for seat in machine {
                if self.stage.nodes().get(seat).is_some_and(Server::is_up) {
                    self.prepare_stop(seat, true).await;
                }
            }
            self.terminate(&names).await;
            tokio::time::sleep(Duration::from_millis(fault.for_ms)).await;
            let starts = join_all(named(self.stage, &names).map(Server::revive)).await;
            starts.into_iter().try_for_each(|outcome| self.done.note_start(outcome))?;
        }
        self.done.resumed_us.extend(is_idle.then(|| self.traffic.now_us()));
        self.traffic.set_idle(false);
        Ok(())
    }

    /// Configures whether a node hands over before it shuts down.
    async fn prepare_stop(&mut self, seat: usize, hand_over: bool) {
        if self.cut_off().contains(&seat) {
            return;
        }
        let (node, scenario) = (&self.stage.nodes()[seat], &self.order.scenario);
        if self.order.system.is_ours()
            && (scenario.init || scenario.has_any(&[Action::Restart, Action::RollingRestart]))
        {
            let how = if hand_over { "failover" } else { "default" };
            // Retry, since a Sentinel closes all of a node's connections when it changes the node's role.
            let set = async || node.ask::<()>(&["CONFIG", "SET", "shutdown-on-sigterm", how]).await;
            if let Err(error) = wait::calmly_until("it takes CONFIG SET", 10 * ASK_LIMIT, set).await {
                self.done.troubles.push(format!("{} before its stop: {error}", node.name()));
            }
        } else if hand_over
            && self.stage.masters.contains(&seat)
            && let Err(error) = self.stage.fail_over(seat, true).await
        {
            self.logs.note(self.traffic, format!("no switchover: {error}"));
        }
    }

    /// Sends SIGTERM to the named servers at once, and waits until they exit. A server that takes too long is killed,
    /// as systemd would do.
    async fn terminate(&mut self, names: &[String]) {
        let ends = named(self.stage, names)
            .map(async |server| (server.name().to_string(), server.terminate_with_status().await));
        for (name, end) in join_all(ends).await {
            match end {
                // Accept death by SIGTERM too: a server that has only just started does not catch the signal yet.
                Ok(status) if status.success() || status.signal() == Some(libc::SIGTERM) => {}
                Ok(status) => self.done.troubles.push(format!("{name} stopped with {}", describe(status))),
                Err(error) => {
                    let text = format!("{name} is killed: {error}");
                    // Another fault, such as a full disk, may be a good reason for the server not to exit.
                    self.done.troubles.extend(self.active.is_empty().then(|| text.clone()));
                    self.logs.note(self.traffic, text);
                }
            }
        }
    }

    /// Kills nodes and removes their files.
    pub async fn lose_volumes(&mut self, victims: &[String]) -> Result<()> {
        for (seat, node) in self.stage.servers_mut().filter(|(_, node)| is_among(node, victims)) {
            if self.order.mode == Mode::Cluster {
                self.strangers.push((seat, node.ask(&["CLUSTER", "MYID"]).await?));
            }
            node.kill()?;
            empty_volume(node)?;
        }
        Ok(())
    }

    /// Kills the servers of hosts, and damages one file on each host.
    pub fn damage(
        &mut self,
        fault: &Fault,
        victims: &[String],
        hosts: &[usize],
        random: &mut impl Rng,
    ) -> Result<()> {
        self.stage.kill(victims)?;
        for host in hosts {
            let harm = fault.how.unwrap_or_else(|| Harm::ALL[random.random_range(0..Harm::ALL.len())]);
            let (seats, ending) = (self.stage.seats_on(&[*host]), fault.file.as_deref().unwrap_or_default());
            let servers =
                self.stage.servers().filter(|(seat, _)| seats.contains(seat)).map(|(_, server)| server);
            let text = match harm.strike(servers, ending, random)? {
                Some(damaged) => format!("{}: {}", damaged.server, damaged.text),
                None => format!("host {} has no file *{ending} to damage", host + 1),
            };
            self.note(text);
        }
        Ok(())
    }

    pub async fn revive(&mut self, victims: &[String]) -> Result<()> {
        let cut_off = self.cut_off();
        for (seat, server) in self.stage.servers_mut().filter(|(_, server)| is_among(server, victims)) {
            // The lab cannot ask a server behind a partition whether it has started.
            let unseen = cut_off.contains(&seat) && server.running().is_err();
            self.done.note_start(if unseen { server.spawn() } else { server.revive().await })?;
        }
        Ok(())
    }
}
