//! A cluster as one node sees it: the answer to CLUSTER NODES.

use std::net::SocketAddr;
use std::ops::RangeInclusive;

use crate::error::{LabError, Result};
use crate::server::Server;

/// One line of CLUSTER NODES.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// The node's id.
    pub id: String,
    /// The node's client address; `None` while it has no IP address.
    pub addr: Option<SocketAddr>,
    /// The node's flags, without `myself`.
    pub flags: Vec<String>,
    /// The id of the node's master.
    pub master: Option<String>,
    /// The node's configuration epoch.
    pub epoch: u64,
    /// Whether the bus link to the node is up.
    pub connected: bool,
    /// The slots that the node owns.
    pub slots: Vec<RangeInclusive<u16>>,
}

impl Member {
    /// Whether the node has this flag.
    pub fn is(&self, flag: &str) -> bool {
        self.flags.iter().any(|own| own == flag)
    }

    /// The number of slots that the node owns.
    pub fn slot_count(&self) -> usize {
        self.slots.iter().map(ExactSizeIterator::len).sum()
    }

    fn parse(line: &str) -> Option<Member> {
        let words: Vec<&str> = line.split_whitespace().collect();
        let [id, addr, flags, master, _ping, _pong, epoch, link, ref slots @ ..] = words[..] else {
            return None;
        };
        let range = |word: &&str| {
            let (first, last) = word.split_once('-').unwrap_or((word, word));
            Some(first.parse().ok()?..=last.parse().ok().filter(|last| *last < super::SLOTS)?)
        };
        Some(Member {
            id: id.into(),
            addr: addr.split('@').next()?.parse().ok(),
            flags: flags.split(',').filter(|flag| *flag != "myself").map(String::from).collect(),
            master: (master != "-").then(|| master.into()),
            epoch: epoch.parse().ok()?,
            connected: link == "connected",
            // Slots that are being migrated are listed a second time, in brackets.
            slots: slots.iter().filter(|word| !word.starts_with('[')).map(range).collect::<Option<_>>()?,
        })
    }
}

/// All members that a node knows, in the order of their ids.
#[derive(Debug, Clone)]
pub struct Topology(pub Vec<Member>);

impl Topology {
    /// Fetches a node's CLUSTER NODES.
    pub async fn of(node: &Server) -> Result<Topology> {
        Topology::parse(&node.ask::<String>(&["CLUSTER", "NODES"]).await?)
    }

    /// Reads the answer to CLUSTER NODES.
    pub fn parse(text: &str) -> Result<Topology> {
        let member = |line| {
            Member::parse(line)
                .ok_or_else(|| LabError::Other(format!("CLUSTER NODES has a malformed line: {line:?}")))
        };
        let mut members = text.lines().map(member).collect::<Result<Vec<_>>>()?;
        members.sort_by(|a, b| a.id.cmp(&b.id));
        Ok(Topology(members))
    }

    /// The member at the address `addr`.
    pub fn at(&self, addr: SocketAddr) -> Option<&Member> {
        self.0.iter().find(|member| member.addr == Some(addr))
    }

    /// The master that owns a slot.
    pub fn owner(&self, slot: u16) -> Option<&Member> {
        self.0.iter().find(|member| member.slots.iter().any(|range| range.contains(&slot)))
    }

    /// Whether this topology and `other` have the same members with the same masters and slots, and the same epochs for
    /// the slots.
    pub fn agrees_with(&self, other: &Topology) -> bool {
        let same = |(a, b): (&Member, &Member)| {
            (&a.id, &a.master, &a.slots) == (&b.id, &b.master, &b.slots)
                && (a.slots.is_empty() || a.epoch == b.epoch)
        };
        self.0.len() == other.0.len() && self.0.iter().zip(&other.0).all(same)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_masters_replicas_and_open_slots() {
        let text = "b 127.0.0.1:7001@17001,host slave,fail? a 0 5 3 disconnected\n\
                    a :7000@17000 myself,master - 0 0 3 connected 0-9 12 [12->-c]\n";
        let topology = Topology::parse(text).unwrap();
        let master = topology.owner(12).unwrap();
        assert_eq!((master.addr, master.slot_count(), master.epoch), (None, 11, 3));
        assert_eq!(topology.owner(10), None);
        let replica = topology.at("127.0.0.1:7001".parse().unwrap()).unwrap();
        assert!(replica.is("fail?") && !replica.is("fail") && !replica.connected);
        assert!(Topology::parse("a :1@2 master - 0 0 3 connected 0-16384").is_err());
    }
}
