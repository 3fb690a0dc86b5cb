//! Command routing: whether a command runs here, or where its client is redirected.
//!
//! A command works on the keys of one slot. It runs where that slot is owned. While the keys of a slot move to another
//! node, the old owner answers for those that it still has and redirects clients for the others (ASK), and the new one
//! accepts only commands that were redirected to it (ASKING). The error texts are Redis's, because clients parse them.

use redoubt_wire::slots::key_slot;

use super::slot_map::{Endpoint, SlotMap};
use super::views::{Audience, Endpoints};

/// The properties of a command and its client that routing needs, besides the keys. For EXEC, those of all queued
/// commands.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Request {
    /// The command may write.
    pub writes: bool,
    /// The command concerns channels of sharded pub/sub, which are not keys.
    pub sharded_pubsub: bool,
    /// The command is MIGRATE, which moves keys out of open slots.
    pub migrates: bool,
    /// The client was redirected to this node by an ASK (ASKING).
    pub asking: bool,
    /// The client reads from replicas (READONLY).
    pub reads_replicas: bool,
}

/// The kinds of commands that are served while the cluster is down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WhenDown {
    /// `cluster-allow-reads-when-down`.
    pub reads: bool,
    /// `cluster-allow-pubsubshard-when-down`.
    pub sharded_pubsub: bool,
}

/// The reason why this node does not execute a command.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Refused<'a> {
    /// The command's keys belong to several slots.
    CrossSlot,
    /// The slot has no owner.
    NotServed,
    /// The cluster is down.
    Down,
    /// The cluster is down, and only reads are served.
    DownForWrites,
    /// Some of the command's keys have already moved, others have not.
    TryAgain,
    /// The slot is owned by another node.
    Moved(u16, &'a Endpoint),
    /// The keys are on their way to another node, or were never on this one.
    Ask(u16, &'a Endpoint),
}

impl Refused<'_> {
    /// The error that the client gets.
    pub fn text(&self, audience: Audience) -> String {
        let (word, slot, node) = match self {
            Refused::CrossSlot => return "CROSSSLOT Keys in request don't hash to the same slot".into(),
            Refused::NotServed => return "CLUSTERDOWN Hash slot not served".into(),
            Refused::Down => return "CLUSTERDOWN The cluster is down".into(),
            Refused::DownForWrites => {
                return "CLUSTERDOWN The cluster is down and only accepts read commands".into();
            }
            Refused::TryAgain => return "TRYAGAIN Multiple keys request during rehashing of slot".into(),
            Refused::Moved(slot, node) => ("MOVED", slot, node),
            Refused::Ask(slot, node) => ("ASK", slot, node),
        };
        format!("{word} {slot} {}", node.address(audience))
    }
}

impl Endpoint {
    /// The node's `host:port`, as redirections give it to a client.
    pub fn address(&self, audience: Audience) -> String {
        let host = audience.endpoints.choose(&self.ip, &self.hostname);
        let port = if audience.tls { self.tls_port } else { self.tcp_port };
        format!("{host}:{port}")
    }
}

impl Endpoints {
    /// Picks a node's IP address or host name to give to clients, by the preferred endpoint type.
    pub(super) fn choose<'a>(self, ip: &'a str, hostname: &'a str) -> &'a str {
        match self {
            Endpoints::Ip => ip,
            Endpoints::Hostname if hostname.is_empty() => "?",
            Endpoints::Hostname => hostname,
            Endpoints::Unknown => "",
        }
    }
}

impl SlotMap {
    /// Routes a command, and returns its slot if it has keys. `holds` says whether a key, given with its index, is
    /// here; it is called only while the slot's keys move.
    pub fn route<'k>(
        &self,
        keys: impl Iterator<Item = &'k [u8]> + Clone,
        request: Request,
        when_down: WhenDown,
        holds: impl Fn(usize, &[u8]) -> bool,
    ) -> Result<Option<u16>, Refused<'_>> {
        let Some(first) = keys.clone().next() else { return Ok(None) };
        let slot = key_slot(first);
        let owner = self.owner(slot).ok_or(Refused::NotServed)?;
        if keys.clone().skip(1).any(|key| key_slot(key) != slot) {
            return Err(Refused::CrossSlot);
        }
        if !self.ok {
            match request {
                Request { sharded_pubsub: true, .. } if when_down.sharded_pubsub => {}
                Request { sharded_pubsub: true, .. } => return Err(Refused::Down),
                _ if !when_down.reads => return Err(Refused::Down),
                Request { writes: true, .. } => return Err(Refused::DownForWrites),
                _ => {}
            }
        }
        let mine = self.is_mine(slot);
        let to = self.migrating_to(slot).filter(|_| mine);
        let importing = to.is_none() && self.importing_from(slot).is_some();
        if to.is_some() || importing {
            if request.migrates {
                return Ok(Some(slot));
            }
            let missing = || {
                keys.clone()
                    .enumerate()
                    .filter(|(at, key)| !request.sharded_pubsub && !holds(*at, key))
                    .count()
            };
            if let Some(to) = to {
                return match missing() {
                    0 => Ok(Some(slot)),
                    some if some < keys.clone().count() => Err(Refused::TryAgain),
                    _ => Err(Refused::Ask(slot, to)),
                };
            }
            if request.asking {
                let several = keys.clone().any(|key| key != first);
                return if several && missing() > 0 { Err(Refused::TryAgain) } else { Ok(Some(slot)) };
            }
        }
        let of_my_master = self.me().is_some_and(|me| me.master == Some(owner.id));
        let reads_here =
            (request.reads_replicas || request.sharded_pubsub) && !request.writes && of_my_master;
        if mine || reads_here { Ok(Some(slot)) } else { Err(Refused::Moved(slot, owner)) }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::nodes_conf::NodesConf;
    use crate::sim::plan::{Plan, id};
    use crate::{Cluster, Command, Now, Output, SlotChange};

    const DOWN: WhenDown = WhenDown { reads: false, sharded_pubsub: true };
    /// Test keys in slots 12182, 5061 and 866. Of three masters, the third owns the first key, and the first owns the
    /// other two.
    const FOO: &[u8] = b"foo";
    const BAR: &[u8] = b"bar";
    const HELLO: &[u8] = b"hello";

    /// The slot map of a node in a cluster of three masters and three replicas, after `commands`.
    fn map(host: usize, commands: &[Command]) -> SlotMap {
        let plan = Plan::small(3, 1);
        let conf = NodesConf::parse(&plan.files()[host], false).unwrap();
        let mut cluster = Cluster::new(plan.config(host), Some(conf), 1, Now::default());
        for command in commands {
            cluster.command(Now::default(), command.clone()).unwrap();
        }
        let maps = std::iter::from_fn(|| cluster.poll_output());
        let last = maps.filter_map(|o| if let Output::Route(map) = o { Some(map) } else { None }).last();
        let mut map = Arc::unwrap_or_clone(last.unwrap());
        // Force the cluster state to ok: a master that has just started does not report that yet.
        map.ok = true;
        map
    }

    fn ask(map: &SlotMap, keys: &[&[u8]], request: Request, held: &[&[u8]]) -> String {
        let routed = map.route(keys.iter().copied(), request, DOWN, |_, key| held.contains(&key));
        routed.map_or_else(|refused| refused.text(Audience::default()), |_| "here".into())
    }

    #[test]
    fn clients_are_sent_to_the_owner() {
        let map = map(0, &[]);
        let plain = Request::default();
        assert_eq!(ask(&map, &[], plain, &[]), "here");
        assert_eq!(ask(&map, &[BAR], plain, &[]), "here");
        assert_eq!(ask(&map, &[FOO], plain, &[]), "MOVED 12182 10.0.0.3:7000");
        assert_eq!(
            ask(&map, &[BAR, HELLO], plain, &[]),
            "CROSSSLOT Keys in request don't hash to the same slot"
        );
        assert_eq!(ask(&map, &[b"{bar}1", b"{bar}2"], plain, &[]), "here");
        let refused = map.route([FOO].into_iter(), plain, DOWN, |_, _| true).unwrap_err();
        let nameless = Audience { endpoints: Endpoints::Hostname, tls: false };
        assert_eq!(refused.text(nameless), "MOVED 12182 ?:7000");
        let unknown = Audience { endpoints: Endpoints::Unknown, tls: true };
        assert_eq!(refused.text(unknown), "MOVED 12182 :0");
    }

    #[test]
    fn a_replica_serves_reads_of_clients_that_want_that() {
        let map = map(3, &[]);
        let reads = Request { reads_replicas: true, ..Request::default() };
        assert_eq!(ask(&map, &[BAR], Request::default(), &[]), "MOVED 5061 10.0.0.1:7000");
        assert_eq!(ask(&map, &[BAR], reads, &[]), "here");
        assert_eq!(ask(&map, &[BAR], Request { writes: true, ..reads }, &[]), "MOVED 5061 10.0.0.1:7000");
        assert_eq!(ask(&map, &[FOO], reads, &[]), "MOVED 12182 10.0.0.3:7000");
    }

    #[test]
    fn keys_on_their_way_are_asked_for_elsewhere() {
        let open = |change| [Command::SetSlot { slot: 5061, change }];
        let (one, two): (&[u8], &[u8]) = (b"{bar}1", b"{bar}2");
        let plain = Request::default();
        let from = map(0, &open(SlotChange::Migrating(id(1))));
        assert_eq!(ask(&from, &[one], plain, &[one]), "here");
        assert_eq!(ask(&from, &[one], plain, &[]), "ASK 5061 10.0.0.2:7000");
        assert_eq!(ask(&from, &[one, two], plain, &[]), "ASK 5061 10.0.0.2:7000");
        let again = "TRYAGAIN Multiple keys request during rehashing of slot";
        assert_eq!(ask(&from, &[one, two], plain, &[two]), again);
        assert_eq!(ask(&from, &[one], Request { migrates: true, ..plain }, &[]), "here");

        let to = map(1, &open(SlotChange::Importing(id(0))));
        let asking = Request { asking: true, ..plain };
        assert_eq!(ask(&to, &[one], plain, &[one]), "MOVED 5061 10.0.0.1:7000");
        assert_eq!(ask(&to, &[one], asking, &[]), "here");
        assert_eq!(ask(&to, &[one, one], asking, &[]), "here");
        assert_eq!(ask(&to, &[one, two], asking, &[one]), again);
        assert_eq!(ask(&to, &[one, two], asking, &[one, two]), "here");
    }

    #[test]
    fn a_cluster_that_is_down_serves_what_is_allowed() {
        let mut map = map(0, &[]);
        map.ok = false;
        let reads = WhenDown { reads: true, sharded_pubsub: false };
        let route = |request, when_down| map.route([BAR].into_iter(), request, when_down, |_, _| true);
        let plain = Request::default();
        assert_eq!(route(plain, DOWN), Err(Refused::Down));
        assert_eq!(route(plain, reads), Ok(Some(5061)));
        assert_eq!(route(Request { writes: true, ..plain }, reads), Err(Refused::DownForWrites));
        let pubsub = Request { sharded_pubsub: true, ..plain };
        assert_eq!(route(pubsub, DOWN), Ok(Some(5061)));
        assert_eq!(route(pubsub, reads), Err(Refused::Down));
        let unowned = Command::DelSlots([5061].into_iter().collect());
        let map = self::map(0, &[unowned]);
        assert_eq!(ask(&map, &[BAR], plain, &[]), "CLUSTERDOWN Hash slot not served");
    }
}
