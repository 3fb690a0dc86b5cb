//! Hello messages: how Sentinels find each other and how a new configuration spreads.
//!
//! `ip,port,runid,current-epoch,master,master-ip,master-port,config-epoch`, published on every data node
//! and sent to every other Sentinel.
//!
//! A hello proves nothing by itself, so its weight depends on the way it came. A *direct* one comes from a client that has
//! the right to PUBLISH here, and under `strict-trust` has proved to be a Sentinel: it is believed. Without a password,
//! only known Sentinels have that right. One that came through
//! a node may be anybody's. It moves the master only to a node that we know from the nodes themselves, and under
//! `strict-trust` it is no more than a reason to call its sender (`introductions.rs`).

use std::net::IpAddr;

use super::link::{LinkKey, Pending};
use super::links::HELLO_CHANNEL;
use super::model::{Addr, OwnHello, Target};
use super::names::{Unresolved, Waiting, is_ip};
use super::timers::Ms;
use super::vip::Entry;
use super::{Core, Level};

/// The maximum length of a hello, not counting the master's name.
const MAX_LEN: usize = 1024;
/// The most by which one hello can raise our epoch, so that a forged hello cannot exhaust the epochs.
pub(super) const MAX_EPOCH_STEP: u64 = 1 << 32;
/// The minimum interval between warnings about hellos that name an unknown master.
const WARN_EVERY_MS: Ms = 60_000;

/// A parsed hello message.
#[derive(Debug, PartialEq, Eq)]
struct Hello<'a> {
    host: &'a str,
    port: u16,
    run_id: &'a str,
    epoch: u64,
    master: &'a str,
    master_host: &'a str,
    master_port: u16,
    config_epoch: u64,
}

impl<'a> Hello<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let parts: Vec<&str> = text.splitn(9, ',').collect();
        let &[host, port, run_id, epoch, master, master_host, master_port, config_epoch] = parts.as_slice()
        else {
            return None;
        };
        if run_id.is_empty() || run_id.len() > 64 || !run_id.bytes().all(|b| b.is_ascii_alphanumeric()) {
            return None;
        }
        // Reject overlong hellos, and hosts with control characters, since hosts appear in the log.
        if text.len() - master.len() > MAX_LEN
            || [host, master_host].iter().any(|h| h.contains(char::is_control))
        {
            return None;
        }
        // Reject epochs from `i64::MAX` up: replies carry epochs as signed integers, and there has to be a next epoch.
        let as_epoch = |text: &str| text.parse().ok().filter(|epoch| *epoch < i64::MAX as u64);
        Some(Hello {
            host,
            port: port.parse().ok()?,
            run_id,
            epoch: as_epoch(epoch)?,
            master,
            master_host,
            master_port: master_port.parse().ok()?,
            config_epoch: as_epoch(config_epoch)?,
        })
    }
}

impl Core {
    /// Sends our hello about a master to one of its instances.
    pub(super) fn publish_hello(&mut self, m: usize, target: &Target, now: Ms) {
        if self.writes_are_paused(m, target) {
            // A write pause blocks PUBLISH, and with it all later commands on that connection.
            return;
        }
        let Some(local_ip) = self.link_of(m, target).map(|link| link.local_ip.clone()) else { return };
        let Some(text) = self.own_hello(m, local_ip) else { return };
        self.report_to(m, target);
        self.send_to(m, target, &["PUBLISH", HELLO_CHANNEL, &text], Pending::Ignored("PUBLISH"));
        if let Some(i) = self.masters[m].instance_mut(target) {
            i.published_at = Some(now);
            let key = i.link;
            if self.links.get(&key).is_some_and(|link| link.refusals.stands("SENTINEL", now)) {
                self.try_question(key, now);
            }
        }
    }

    /// Our hello about a master, for a connection whose local end has `local_ip`. `None` while we have no port.
    pub(super) fn own_hello(&mut self, m: usize, local_ip: Option<String>) -> Option<String> {
        let (own, own_port) = self.own_address(local_ip).filter(|(_, port)| *port != 0)?;
        let master = &self.masters[m];
        let addr = master.current_addr();
        Some(format!(
            "{own},{own_port},{},{},{},{},{},{}",
            self.id,
            self.epoch,
            master.name(),
            addr.announced(self.globals.announce_hostnames),
            addr.port,
            master.config_epoch,
        ))
    }

    /// Sends our hello about a master to all of its instances at once.
    pub(super) fn publish_to_all(&mut self, m: usize, now: Ms) {
        for target in self.masters[m].targets() {
            if self.connected_to(m, &target).is_some() {
                self.publish_hello(m, &target, now);
            }
        }
    }

    /// Handles a hello message that came through the node behind `key`.
    pub(super) fn relayed_hello(&mut self, key: LinkKey, text: &str, now: Ms) {
        if let Some(hello) = Hello::parse(text) {
            // Note the sender even if the hello is an unproven hint: that can only keep us from overwriting data of an
            // unknown history.
            self.note_watcher(key, hello.master, hello.master_host, hello.master_port);
        }
        self.hello(text, false, now);
    }

    /// Whether a hello that anybody may have sent from `source` is that of a Sentinel which we know at that address. We get
    /// to know Sentinels through the nodes, which may demand a password.
    pub fn admits_hello(&mut self, text: &[u8], source: IpAddr) -> bool {
        let Some(hello) = str::from_utf8(text).ok().and_then(Hello::parse) else { return false };
        let Some(m) = self.index_by_name(hello.master) else { return false };
        // A Sentinel that was forgotten and has returned is met again when a node passes its hello on.
        self.masters[m].pruned.retain(|id| id != hello.run_id);
        let Some(peer) = self.masters[m].peers.get(hello.run_id) else { return false };
        // Behind NAT a peer calls from another address. Its news then come through the nodes.
        let has_news = hello.epoch > self.epoch || hello.config_epoch > self.masters[m].newest_config_epoch();
        peer.me.addr.is(hello.host, hello.port) && (!has_news || self.has_peer_at(source))
    }

    /// Whether we know a Sentinel on the host with this address.
    pub fn has_peer_at(&self, ip: IpAddr) -> bool {
        let (ip, mut peers) = (ip.to_string(), self.masters.iter().flat_map(|master| master.peers.values()));
        peers.any(|peer| peer.me.addr.is(&ip, peer.me.addr.port))
    }

    /// Handles another Sentinel's hello message; `direct` if that Sentinel sent it to us itself.
    pub(super) fn hello(&mut self, text: &str, direct: bool, now: Ms) {
        let Some(hello) = Hello::parse(text) else { return };
        let is_hint = self.globals.strict_trust && !direct;
        // An unproven hello with our id and another address leads to an introduction, in which a real Sentinel with our
        // id receives our hello directly.
        if hello.run_id == self.id && (!is_hint || self.has_announced(hello.host, hello.port)) {
            return self.hear_own_id(hello.host, hello.port, now);
        }
        let Some(m) = self.index_by_name(hello.master) else { return };
        // A replica that catches up delivers old hellos. A Sentinel that really returns sends us its hello itself.
        // One from our own address is that of our predecessor, which would count as a Sentinel that never votes.
        let is_pruned = self.masters[m].pruned.iter().any(|id| id == hello.run_id);
        if !direct && (is_pruned || self.announces(hello.host, hello.port)) {
            return;
        }
        let id = self.masters[m].id;
        let mut news = self.masters[m].guard.is_some();
        let known = self.masters[m].peers.get(hello.run_id).map(|p| p.me.addr.clone());
        // A peer that has given up its host name no longer answers a challenge for it.
        let is_outdated = |a: &Addr| self.asks_for_proof() && is_ip(hello.host) && !is_ip(&a.host);
        if !known.is_some_and(|a| a.is(hello.host, hello.port) && !is_outdated(&a)) {
            if is_hint && !self.admits_hinted_host(hello.host, now) {
                return;
            }
            let addr = match self.resolve(hello.host, hello.port) {
                Ok(addr) => addr,
                Err(Unresolved::Pending) => {
                    return self.wait_for_name(hello.host, Waiting::Hello { text: text.to_string(), direct });
                }
                Err(Unresolved::Invalid) => return,
            };
            match self.refuses_virtual(m, Entry::Sentinel, &addr, now) {
                true => {}
                false if is_hint => self.introduce(m, addr, now),
                false => {
                    self.meet(m, &hello, addr, now);
                    news = true;
                }
            }
        }
        if is_hint {
            return;
        }
        let furthest = self.epoch.saturating_add(MAX_EPOCH_STEP);
        if hello.epoch > self.epoch {
            self.adopt_epoch(m, hello.epoch.min(furthest), now);
            news = true;
        }
        if hello.epoch.max(hello.config_epoch) > furthest {
            // The hello's epoch is too far ahead. A real Sentinel repeats its hello, so we catch up step by step.
            return self.evaluate(id, now);
        }
        if self.masters[m].insync.in_force().is_some() {
            self.hear_config_epoch(m, hello.config_epoch, hello.run_id, now);
        } else if hello.config_epoch > self.masters[m].newest_config_epoch() {
            let addr = match self.resolve(hello.master_host, hello.master_port) {
                Ok(addr) => addr,
                Err(Unresolved::Pending) => {
                    return self
                        .wait_for_name(hello.master_host, Waiting::Hello { text: text.to_string(), direct });
                }
                Err(Unresolved::Invalid) => return,
            };
            if direct || self.knows_node(m, &addr) {
                self.learn_configuration(m, hello.config_epoch, addr, hello.run_id, now);
            } else {
                self.doubt_master(m, &hello, now);
            }
        }
        if let Some(peer) = self.masters[m].peers.get_mut(hello.run_id) {
            peer.hello_at = now;
            if direct {
                let (epoch, config_epoch) = (hello.epoch, hello.config_epoch);
                peer.own_hello = Some(OwnHello { at: now, epoch, config_epoch });
                // The peer's epochs may have advanced since it was last asked.
                peer.epochs_asked_at = None;
            }
        }
        if direct {
            self.look_at_strays(m, now);
        }
        if news {
            self.evaluate(id, now);
        }
    }

    /// Warns the operator of a relayed hello whose master is not a node that we know.
    fn doubt_master(&mut self, m: usize, hello: &Hello<'_>, now: Ms) {
        if self.doubted_at.is_none_or(|at| now >= at + WARN_EVERY_MS) {
            self.doubted_at = Some(now);
            let Hello { host, port, master_host, master_port, .. } = hello;
            let text = format!(
                "A hello on a node's channel names {master_host} port {master_port} as the master of {}, which no node \
                 knows. It is ignored until the Sentinel at {host} port {port} or another says so directly",
                self.masters[m].name()
            );
            self.log(Level::Warning, text);
        }
    }

    /// Registers a Sentinel that is not known at this address: it is new, has moved, or replaces another Sentinel.
    fn meet(&mut self, m: usize, hello: &Hello<'_>, addr: Addr, now: Ms) {
        let moved = self.remove_peer(m, hello.run_id);
        if moved {
            let tail = format!(" ip {} port {} for {}", hello.host, hello.port, hello.run_id);
            self.event(Level::Notice, "+sentinel-address-switch", m, &Target::Master, &tail);
        } else {
            let squatter = self.masters[m].peers.iter().find(|(_, p)| p.me.addr.same(&addr));
            if let Some(old) = squatter.map(|(id, _)| id.clone()) {
                self.event(Level::Notice, "+sentinel-invalid-addr", m, &Target::Peer(old.clone()), "");
                for other in 0..self.masters.len() {
                    self.remove_peer(other, &old);
                }
            }
        }
        let target = self.add_peer(m, hello.run_id, addr.clone(), now);
        if moved {
            self.move_peer_elsewhere(m, hello.run_id, &addr, now);
        } else {
            self.event(Level::Notice, "+sentinel", m, &target, "");
        }
        self.save();
    }

    /// Updates a moved Sentinel's address for all other masters that it watches with us.
    fn move_peer_elsewhere(&mut self, m: usize, run_id: &str, addr: &Addr, now: Ms) {
        let mut moved = 0;
        for other in 0..self.masters.len() {
            let elsewhere = |p: &super::model::Peer| !p.me.addr.same(addr);
            if other != m && self.masters[other].peers.get(run_id).is_some_and(elsewhere) {
                self.remove_peer(other, run_id);
                self.add_peer(other, run_id, addr.clone(), now);
                moved += 1;
            }
        }
        if moved > 0 {
            let tail = format!(" {moved} additional matching instances");
            let target = Target::Peer(run_id.to_string());
            self.event(Level::Notice, "+sentinel-address-update", m, &target, &tail);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_messages_of_eight_sound_parts_are_understood() {
        let good = "127.0.0.1,26379,abc,3,mymaster,127.0.0.1,6379,2";
        let hello = Hello::parse(good).unwrap();
        assert_eq!((hello.port, hello.epoch, hello.config_epoch, hello.master), (26379, 3, 2, "mymaster"));
        for bad in [
            "",
            "a,b",
            "h,1,id,1,m,h,2",
            "h,1,id,1,m,h,2,3,4",
            "h,x,id,1,m,h,2,3",
            "h,1,,1,m,h,2,3",
            "h,1,i d,1,m,h,2,3",
            "h\n,1,id,1,m,h,2,3",
            "h,1,id,18446744073709551615,m,h,2,3",
            &format!("h,1,id,{}1,m,h,2,3", "0".repeat(MAX_LEN)),
        ] {
            assert_eq!(Hello::parse(bad), None, "{bad}");
        }
    }
}
