//! `nodes.conf`: what a node knows of its cluster, in Redis's format.
//!
//! One line for each node, and one with the epochs:
//!
//! ```text
//! <id> <ip>:<port>@<bus port>,<hostname>,<aux>=<value>… <flags> <master|-> <ping> <pong> <epoch> <link> <slots>…
//! vars currentEpoch <n> lastVoteEpoch <n>
//! ```
//!
//! The line of the node that wrote the file has the flag `myself`, and names the slots that are on their way to or from
//! other nodes. Files of Redis 3 and later, and of Valkey, are read; what is written can be read by Redis 7.0 and later,
//! unless a node has an availability zone.
//!
//! The file decides whether a node may vote and what it owns. So a line that cannot be understood is an error, with its
//! number, and nothing is made up in its place.

use std::fmt::Write;

use redoubt_wire::slot_set::SlotSet;
use redoubt_wire::slots::SLOT_COUNT;
use thiserror::Error;

use super::codec::{is_address_char, is_name_char};
use super::id::NodeId;
use super::message::{Flags, Text};

/// The offset of the bus port from the client port, used when a file or an operator gives only the client port.
pub const BUS_PORT_OFFSET: u16 = 10000;

/// The names of flags, in the order in which they are written.
const FLAG_NAMES: [(Flags, &str); 8] = [
    (Flags::MYSELF, "myself"),
    (Flags::MASTER, "master"),
    (Flags::REPLICA, "slave"),
    (Flags::SUSPECTED, "fail?"),
    (Flags::FAILED, "fail"),
    (Flags::HANDSHAKE, "handshake"),
    (Flags::NO_ADDRESS, "noaddr"),
    (Flags::NO_FAILOVER, "nofailover"),
];

/// The contents of a `nodes.conf` file.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct NodesConf {
    /// The highest epoch that the node has seen.
    pub current_epoch: u64,
    /// The epoch in which the node last voted.
    pub last_vote_epoch: u64,
    /// All known nodes, including this one.
    pub nodes: Vec<NodeLine>,
}

/// One node's line in `nodes.conf`.
#[derive(Clone, Debug, PartialEq)]
pub struct NodeLine {
    /// The node's id.
    pub id: NodeId,
    /// The node's address, empty if it is not known.
    pub ip: Text,
    /// The node's client port without TLS, 0 if there is none.
    pub tcp_port: u16,
    /// The node's client port with TLS, 0 if there is none.
    pub tls_port: u16,
    /// The node's bus port.
    pub bus_port: u16,
    /// The node's announced host name, or empty.
    pub hostname: Text,
    /// The node's human-readable name, or empty.
    pub nodename: Text,
    /// The node's availability zone, or empty.
    pub zone: Text,
    /// The node's shard id. Files of Redis 7.0 and older have none.
    pub shard: Option<NodeId>,
    /// The node's role and health.
    pub flags: Flags,
    /// The node's master, if it is a replica.
    pub master: Option<NodeId>,
    /// When the PING that the node has not answered was sent, in milliseconds since 1970, or 0.
    pub ping_sent_ms: u64,
    /// When the node's last PONG came, in milliseconds since 1970, or 0.
    pub pong_received_ms: u64,
    /// The epoch of the node's claims; for a replica, that of its master.
    pub config_epoch: u64,
    /// Whether there is a connection to the node.
    pub connected: bool,
    /// The slots that the node owns.
    pub slots: SlotSet,
    /// Slots that are migrating to another node. Only the `myself` line has them.
    pub migrating: Vec<(u16, NodeId)>,
    /// Slots that are being imported from another node. Only the `myself` line has them.
    pub importing: Vec<(u16, NodeId)>,
}

impl NodeLine {
    /// A node of which only the id is known.
    pub fn new(id: NodeId) -> NodeLine {
        NodeLine {
            id,
            ip: Text::default(),
            tcp_port: 0,
            tls_port: 0,
            bus_port: 0,
            hostname: Text::default(),
            nodename: Text::default(),
            zone: Text::default(),
            shard: None,
            flags: Flags(0),
            master: None,
            ping_sent_ms: 0,
            pong_received_ms: 0,
            config_epoch: 0,
            connected: false,
            slots: SlotSet::default(),
            migrating: Vec::new(),
            importing: Vec::new(),
        }
    }
}

/// The reader for whom a node's line is formatted: `nodes.conf` has more fields than clients get.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reader {
    /// The node itself, which reads `nodes.conf` when it restarts.
    File,
    /// A client that asked for CLUSTER NODES.
    Client {
        /// Whether the client uses TLS, and so wants the TLS port.
        tls: bool,
    },
}

/// The reason why a `nodes.conf` cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("Unrecoverable error: corrupted cluster config file, line {line}: {what}")]
pub struct NodesConfError {
    /// The line number, from 1; 0 if the error concerns the whole file.
    pub line: usize,
    /// A description of the error.
    pub what: String,
}

impl NodesConf {
    /// Parses a `nodes.conf`. `tls` says whether the bus uses TLS: old files have only the client port that matches it.
    pub fn parse(text: &str, tls: bool) -> Result<NodesConf, NodesConfError> {
        let mut conf = NodesConf::default();
        for (at, line) in text.lines().enumerate() {
            let words: Vec<&str> = line.split_ascii_whitespace().collect();
            let read = match words.first() {
                None => Ok(()),
                Some(first) if first.eq_ignore_ascii_case("vars") => conf.read_vars(&words[1..]),
                Some(_) => read_node(&words, tls).map(|node| conf.nodes.push(node)),
            };
            read.map_err(|what| NodesConfError { line: at + 1, what })?;
        }
        conf.check().map_err(|what| NodesConfError { line: 0, what })?;
        Ok(conf)
    }

    /// Like [`NodesConf::parse`], for a whole file. Unlike the reply of CLUSTER NODES, that ends with the epochs.
    pub fn parse_file(text: &str, tls: bool) -> Result<NodesConf, NodesConfError> {
        let has_epochs = text.split_ascii_whitespace().any(|word| word.eq_ignore_ascii_case("lastVoteEpoch"));
        let conf = NodesConf::parse(text, tls)?;
        if !has_epochs {
            let what =
                "the file is cut short: it lacks the line 'vars currentEpoch N lastVoteEpoch N'".into();
            return Err(NodesConfError { line: text.lines().count(), what });
        }
        Ok(conf)
    }

    /// The line of the node that wrote this `nodes.conf`.
    pub fn myself(&self) -> Option<&NodeLine> {
        self.nodes.iter().find(|n| n.flags.any(Flags::MYSELF))
    }

    /// Formats the whole `nodes.conf`.
    pub fn to_text(&self) -> String {
        let mut out = String::with_capacity(self.nodes.len() * 160 + 64);
        for node in &self.nodes {
            node.describe(Reader::File, &mut out);
            out.push('\n');
        }
        let _ =
            writeln!(out, "vars currentEpoch {} lastVoteEpoch {}", self.current_epoch, self.last_vote_epoch);
        out
    }

    fn read_vars(&mut self, words: &[&str]) -> Result<(), String> {
        let (pairs, rest) = words.as_chunks::<2>();
        if !rest.is_empty() {
            return Err(format!("'{}' has no value", rest[0]));
        }
        for [name, value] in pairs {
            let target = match name.to_ascii_lowercase().as_str() {
                "currentepoch" => &mut self.current_epoch,
                "lastvoteepoch" => &mut self.last_vote_epoch,
                // Skip unknown variables: a newer version may store more.
                _ => continue,
            };
            *target = value.parse().map_err(|_| format!("'{value}' is no epoch"))?;
        }
        Ok(())
    }

    /// Checks the rules that span several lines, such as unique ids and one owner per slot.
    fn check(&self) -> Result<(), String> {
        match self.nodes.iter().filter(|n| n.flags.any(Flags::MYSELF)).count() {
            0 => return Err("no node has the flag 'myself'".into()),
            1 => {}
            _ => return Err("several nodes have the flag 'myself'".into()),
        }
        let mut ids: Vec<_> = self.nodes.iter().map(|n| n.id).collect();
        ids.sort_unstable();
        if let Some(pair) = ids.windows(2).find(|pair| pair[0] == pair[1]) {
            return Err(format!("node {} stands twice", pair[0]));
        }
        let mut taken = SlotSet::default();
        for node in &self.nodes {
            if let Some(slot) = node.slots.iter().find(|&slot| !taken.insert(slot)) {
                return Err(format!("slot {slot} has two owners"));
            }
        }
        Ok(())
    }
}

impl NodeLine {
    /// Appends the node's line, without a line break.
    pub fn describe(&self, reader: Reader, out: &mut String) {
        let port = match reader {
            Reader::Client { tls: true } => self.tls_port,
            _ => self.tcp_port,
        };
        let _ = write!(out, "{} {}:{}@{}", self.id, self.ip, port, self.bus_port);
        if reader == Reader::File {
            let _ = write!(out, ",{},tls-port={}", self.hostname, self.tls_port);
            if !self.nodename.is_empty() {
                let _ = write!(out, ",nodename={}", self.nodename);
            }
            // A zone that the file cannot hold comes again with its node's next heartbeat.
            if !self.zone.is_empty() && self.zone.bytes().all(is_name_char) {
                let _ = write!(out, ",availability-zone={}", self.zone);
            }
            if let Some(shard) = &self.shard {
                let _ = write!(out, ",shard-id={shard}");
            }
        } else if !self.hostname.is_empty() {
            let _ = write!(out, ",{}", self.hostname);
        }
        let flags: Vec<_> =
            FLAG_NAMES.iter().filter(|(flag, _)| self.flags.any(*flag)).map(|(_, name)| *name).collect();
        let flags = if flags.is_empty() { "noflags".to_owned() } else { flags.join(",") };
        let master = self.master.as_ref().map_or("-", NodeId::as_str);
        let link = if self.connected { "connected" } else { "disconnected" };
        let _ = write!(
            out,
            " {flags} {master} {} {} {} {link}",
            self.ping_sent_ms, self.pong_received_ms, self.config_epoch
        );
        for (first, last) in self.slots.ranges() {
            let _ = if first == last { write!(out, " {first}") } else { write!(out, " {first}-{last}") };
        }
        for (slot, node) in &self.migrating {
            let _ = write!(out, " [{slot}->-{node}]");
        }
        for (slot, node) in &self.importing {
            let _ = write!(out, " [{slot}-<-{node}]");
        }
    }
}

fn read_node(words: &[&str], tls: bool) -> Result<NodeLine, String> {
    let &[id, address, flags, master, ping, pong, epoch, _link, ref slots @ ..] = words else {
        return Err(format!("{} fields instead of 8 or more", words.len()));
    };
    let mut node = NodeLine::new(read_id(id)?);
    read_address(&mut node, address, tls)?;
    for flag in flags.split(',').filter(|&flag| flag != "noflags") {
        let known = FLAG_NAMES.iter().find(|(_, name)| name.eq_ignore_ascii_case(flag));
        node.flags |= known.ok_or_else(|| format!("unknown flag '{flag}'"))?.0;
    }
    node.master = if master == "-" { None } else { Some(read_id(master)?) };
    let number = |text: &str| text.parse().map_err(|_| format!("'{text}' is no number"));
    (node.ping_sent_ms, node.pong_received_ms, node.config_epoch) =
        (number(ping)?, number(pong)?, number(epoch)?);
    for word in slots {
        read_slots(&mut node, word)?;
    }
    Ok(node)
}

fn read_id(word: &str) -> Result<NodeId, String> {
    NodeId::parse(word.as_bytes()).ok_or_else(|| format!("'{word}' is no node id"))
}

/// Parses `ip:port[@bus port][,hostname[,aux=value…]]`.
fn read_address(node: &mut NodeLine, word: &str, tls: bool) -> Result<(), String> {
    let mut parts = word.split(',');
    let address = parts.next().unwrap_or_default();
    node.hostname = read_text(parts.next().unwrap_or_default(), is_address_char)?;
    let (mut tcp_port, mut tls_port) = (None, None);
    for aux in parts {
        let (name, value) =
            aux.split_once('=').ok_or_else(|| format!("'{aux}' is not of the form name=value"))?;
        match name {
            "shard-id" => node.shard = Some(read_id(value)?),
            // The node name is only used in the log, so one that we could not write back is no reason to refuse the
            // file.
            "nodename" => node.nodename = read_text(value, is_name_char).unwrap_or_default(),
            "tcp-port" => tcp_port = Some(read_port(value)?),
            "tls-port" => tls_port = Some(read_port(value)?),
            "availability-zone" => node.zone = read_text(value, is_name_char).unwrap_or_default(),
            // Ignore the fields in which Valkey keeps addresses for clients outside its network.
            "client-ipv4" | "client-ipv6" | "client-tcp-port" | "client-tls-port" => {}
            _ => return Err(format!("unknown field '{name}'")),
        }
    }
    let (ip, ports) = address.rsplit_once(':').ok_or_else(|| format!("'{address}' has no port"))?;
    node.ip = read_text(ip, is_address_char)?;
    let (port, bus_port) = ports.split_once('@').map_or((ports, None), |(port, bus)| (port, Some(bus)));
    let port = read_port(port)?;
    (node.tcp_port, node.tls_port) = match (tcp_port, tls_port) {
        (None, None) if tls => (0, port),
        (None, tls_port) => (port, tls_port.unwrap_or(0)),
        (Some(tcp_port), None) => (tcp_port, port),
        (Some(tcp_port), Some(tls_port)) => (tcp_port, tls_port),
    };
    node.bus_port = match bus_port {
        Some(bus_port) => read_port(bus_port)?,
        None => {
            port.checked_add(BUS_PORT_OFFSET).ok_or_else(|| format!("port {port} leaves none for the bus"))?
        }
    };
    Ok(())
}

fn read_text(word: &str, allowed: fn(u8) -> bool) -> Result<Text, String> {
    match word.bytes().all(allowed) {
        true => Ok(word.into()),
        false => Err(format!("'{word}' has characters that no name has")),
    }
}

fn read_port(word: &str) -> Result<u16, String> {
    word.parse().map_err(|_| format!("'{word}' is no port"))
}

/// Parses `slot`, `first-last`, `[slot->-node]` or `[slot-<-node]`.
fn read_slots(node: &mut NodeLine, word: &str) -> Result<(), String> {
    let bad = || format!("'{word}' names no slots");
    let slot = |text: &str| text.parse().ok().filter(|slot| *slot < SLOT_COUNT).ok_or_else(bad);
    if let Some(open) = word.strip_prefix('[') {
        let open = open.strip_suffix(']').ok_or_else(bad)?;
        if let Some((number, to)) = open.split_once("->-") {
            node.migrating.push((slot(number)?, read_id(to)?));
        } else {
            let (number, from) = open.split_once("-<-").ok_or_else(bad)?;
            node.importing.push((slot(number)?, read_id(from)?));
        }
        return Ok(());
    }
    let (first, last) = word.split_once('-').unwrap_or((word, word));
    for slot in slot(first)?..=slot(last)? {
        node.slots.insert(slot);
    }
    Ok(())
}

#[cfg(test)]
#[path = "nodes_conf_tests.rs"]
mod tests;
