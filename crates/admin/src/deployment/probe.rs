//! The questions that a survey puts to one member.

use std::time::{Duration, Instant, SystemTime};

use redoubt_cluster::id::NodeId;
use redoubt_cluster::nodes_conf::NodeLine;
use redoubt_wire::resp::value::Value;

use super::{Absence, ClusterView, Member, Node, Sentinel, field};
use crate::link::dialer::Dialer;
use crate::link::info::{Health, Info};
use crate::link::nodes::{View, look};
use crate::link::{Address, Batch, Fields, Link, fields, is_error, migrations, records, text, users};
use crate::terminal::joined;
use crate::{Error, Result, error};

const HELLO_CHANNEL: &str = "__sentinel__:hello";
/// A Sentinel says hello every two seconds.
pub(super) const HELLO_WAIT: Duration = Duration::from_millis(2100);
/// The interval at which a Sentinel that knows no other is asked again.
const PEERS_PAUSE: Duration = Duration::from_millis(250);

/// An agent counts as gone when it has not asked for this long.
const AGENT_SILENCE_SECS: u64 = 5;

/// The asker of a survey, of which each thread has a copy.
#[derive(Clone)]
pub(super) struct Prober {
    pub dialer: Dialer,
    pub skips_users: bool,
}

/// The first member's account of the rest of its deployment.
pub(super) enum Introduction {
    /// The member is a Sentinel, and this is the name of the master.
    Sentinel(String),
    /// The member is in a cluster: its id, all members that it knows, and whether its in-sync set lets it serve.
    Cluster(NodeId, View, bool),
    /// The member is a node outside of a cluster.
    Node {
        /// Something listens to the Sentinels' channel on the node.
        is_watched: bool,
    },
}

impl Dialer {
    /// Connects to a member that has answered a survey, with the login for its kind.
    pub fn connect_member(&self, member: &Member) -> Result<Link> {
        if member.is_sentinel() {
            self.connect_sentinel(&member.address)
        } else {
            self.connect_node(&member.address)
        }
    }
}

impl Prober {
    /// Finds out what kind of member is at `address`. `name` chooses among a Sentinel's masters.
    pub fn introduce(&self, address: &Address, name: Option<&str>) -> Result<Introduction> {
        self.dialer.kept_links.ask(
            address,
            || self.dialer.connect_any(address),
            |link| introduction(link, name),
        )
    }

    /// Waits on a node for a Sentinel's hello. Returns that Sentinel's address and its name for the master.
    pub fn hear_sentinel(&self, node: &Address, name: Option<&str>) -> Result<Option<(Address, String)>> {
        let link = self.dialer.connect_node(node)?;
        link.call(format!("SUBSCRIBE {HELLO_CHANNEL}")).map_err(|error| {
            error.reword(|why| format!("{why}. Without that channel, name a Sentinel and not a node."))
        })?;
        let start = Instant::now();
        while start.elapsed() < HELLO_WAIT.max(self.dialer.timeout) {
            let Ok(message) = link.with_stream(|stream| Ok(stream.receive()?)) else { break };
            let hello = message.as_slice().and_then(<[Value]>::last).map(text).unwrap_or_default();
            if let [host, port, _, _, master, _, _, _] = hello.split(',').collect::<Vec<_>>()[..]
                && name.is_none_or(|name| name == master)
                && let Some(address) = Address::of(host, port.parse().unwrap_or(0))
            {
                return Ok(Some((address, master.to_owned())));
            }
        }
        Ok(None)
    }

    /// Surveys a node. In a cluster it has to have this `id`, and comes with all members that it knows.
    pub fn node(&self, address: &Address, id: Option<NodeId>) -> (Node, View) {
        let connect = || self.dialer.connect_node(address);
        let answer = self.dialer.kept_links.ask(address, connect, |link| self.ask_node(link, id));
        answer.unwrap_or_else(|why| (absent_node(address, id, why), View::new()))
    }

    fn ask_node(&self, link: &Link, id: Option<NodeId>) -> Result<(Node, View)> {
        let member = member(link, self.skips_users)?;
        let mut node = Node { member, shard: 0, id, config: config(link)?, cluster: None };
        // While Redis loads its files it answers no question about its cluster.
        let tells_cluster = node.member.is_redoubt() || !node.member.info.loading;
        let (Some(id), true) = (id, tells_cluster) else { return Ok((node, View::new())) };
        let (me, view) = look(link)?;
        if me.id != id {
            return Err(error!("Another node answers at {}: {} and not {id}.", link.address, me.id));
        }
        node.cluster = Some(own_view(link, me, &view, &node.member.info)?);
        Ok((node, view))
    }

    /// Surveys a Sentinel, about the master with this name.
    pub fn sentinel(&self, address: &Address, name: &str) -> Sentinel {
        let ask = |link: &Link| -> Result<Sentinel> {
            let member = member(link, self.skips_users)?;
            let mut batch = Batch::default();
            for subcommand in ["MASTER", "REPLICAS", "SENTINELS", "INSYNC"] {
                batch.push(&[b"SENTINEL", subcommand.as_bytes(), name.as_bytes()]);
            }
            batch.push(&[b"SENTINEL", b"MYID"]);
            let replies = link.try_all(&batch)?;
            let list = |at: usize| link.accept(replies[at].clone()).map(|reply| records(&reply));
            let master = fields(&link.accept(replies[0].clone())?);
            let clients = if master.contains_key("vip") { link.clients().ok() } else { None };
            Ok(Sentinel {
                member,
                agents: clients.map(|clients| agents(&clients, name)),
                master,
                replicas: list(1)?,
                peers: list(2)?,
                insync: fields(&replies[3]),
                id: if replies[4].error_text().is_none() { text(&replies[4]) } else { String::new() },
            })
        };
        let answer = self.dialer.kept_links.ask(address, || self.dialer.connect_sentinel(address), ask);
        answer.unwrap_or_else(|why| absent_sentinel(address, why))
    }

    /// Surveys a Sentinel as soon as it knows another one, and after `limit` at the latest.
    pub fn sentinel_with_peers(&self, address: &Address, name: &str, limit: Duration) -> Sentinel {
        let start = Instant::now();
        loop {
            std::thread::sleep(PEERS_PAUSE.min(limit.saturating_sub(start.elapsed())));
            let sentinel = self.sentinel(address, name);
            if !sentinel.peers.is_empty() || start.elapsed() >= limit {
                return sentinel;
            }
        }
    }

    /// The run id of the node at an address.
    pub fn run_id(&self, address: &Address) -> Result<String> {
        Ok(self.dialer.connect_node(address)?.info("INFO server")?.run_id)
    }
}

fn introduction(link: &Link, name: Option<&str>) -> Result<Introduction> {
    let info = link.info("INFO")?;
    if info.sentinel_masters.is_some() {
        return choose_master(link, name).map(Introduction::Sentinel);
    }
    if info.cluster_enabled {
        let may_serve = !info.awaits_set();
        return look(link).map(|(me, view)| Introduction::Cluster(me.id, view, may_serve));
    }
    // A user without the right to PUBSUB still learns from INFO that nobody listens at all.
    if info.pubsub_channels == Some(0) {
        return Ok(Introduction::Node { is_watched: false });
    }
    let listeners = link.try_call(format!("PUBSUB NUMSUB {HELLO_CHANNEL}"))?;
    let count = listeners.as_slice().and_then(|reply| reply.get(1)?.as_integer());
    Ok(Introduction::Node { is_watched: count != Some(0) })
}

/// Surveys the node of a cluster over a link that is open, on which it has just given `me` and `view`.
pub fn linked_node(link: &Link, me: &NodeLine, view: &View) -> Result<Node> {
    let member = member(link, true)?;
    let cluster = Some(own_view(link, me.clone(), view, &member.info)?);
    Ok(Node { member, shard: 0, id: Some(me.id), config: config(link)?, cluster })
}

fn config(link: &Link) -> Result<Option<Fields>> {
    let reply = link.try_call("CONFIG GET *")?;
    Ok(reply.error_text().is_none().then(|| fields(&reply)))
}

pub fn absent_node(address: &Address, id: Option<NodeId>, why: Error) -> Node {
    Node { member: absent(address, why), shard: 0, id, config: None, cluster: None }
}

pub(super) fn absent_sentinel(address: &Address, why: Error) -> Sentinel {
    Sentinel::new(absent(address, why))
}

fn absent(address: &Address, why: Error) -> Member {
    let absence = Some(if why.is_denied() { Absence::Refused(why) } else { Absence::Down(why) });
    Member { absence, ..Member::new(address.clone(), Info::default()) }
}

fn member(link: &Link, skips_users: bool) -> Result<Member> {
    let asked_at = SystemTime::now();
    let replies =
        link.try_all(&["INFO"].into_iter().chain((!skips_users).then_some("ACL LIST")).collect())?;
    let info = Info::parse(&text(&link.accept(replies[0].clone())?));
    Ok(Member {
        host: link.ip.to_string(),
        clock_ahead_ms: info.clock_ahead_ms(asked_at),
        certified: link.certified(),
        users: replies.get(1).and_then(users),
        ..Member::new(link.address.clone(), info)
    })
}

fn own_view(link: &Link, me: NodeLine, view: &View, info: &Info) -> Result<ClusterView> {
    let state = link.try_call("CLUSTER INFO")?;
    // A node that loads its files answers only some commands.
    let is_loading = is_error(&state, "LOADING");
    Ok(ClusterView {
        is_up: !is_loading && Info::parse(&text(&link.accept(state)?)).cluster_state == Health::Good,
        alive: view.iter().filter(|(_, seen)| !seen.failed).map(|(id, _)| *id).collect(),
        heard: view.iter().filter(|(_, seen)| seen.is_heard).map(|(id, _)| *id).collect(),
        owners: view
            .iter()
            .map(|(id, seen)| (*id, seen.ranges.clone()))
            .filter(|owner| !owner.1.is_empty())
            .collect(),
        in_doubt: if is_loading { Vec::new() } else { migrations::in_doubt(link)? },
        insync: if info.wants_set() || info.takes_automatic_set() {
            fields(&link.try_call("CLUSTER INSYNC")?)
        } else {
            Fields::new()
        },
        me,
    })
}

/// The IP addresses of those clients of a Sentinel that are agents for `master`. Each asks it twice a second, on a
/// connection whose name lists its masters. Applications ask the same questions.
fn agents(clients: &[Fields], master: &str) -> Vec<String> {
    let is_agent = |client: &&Fields| {
        let leases = field(client, "name").strip_prefix("redoubt-vip-agent:").unwrap_or_default();
        leases.split(',').any(|lease| lease.rsplit_once('=').is_some_and(|(name, _)| name == master))
            && field(client, "idle").parse().is_ok_and(|secs: u64| secs <= AGENT_SILENCE_SECS)
    };
    let ip = |client: &Fields| Some(field(client, "addr").parse::<Address>().ok()?.host);
    clients.iter().filter(is_agent).filter_map(ip).collect()
}

/// The name of the Sentinel's only master, or `wanted` if it watches that.
pub(super) fn choose_master(link: &Link, wanted: Option<&str>) -> Result<String> {
    let masters = records(&link.call("SENTINEL MASTERS")?);
    let names: Vec<String> = masters.into_iter().filter_map(|mut master| master.remove("name")).collect();
    let (address, all) = (&link.address, joined(&names, ", "));
    match (wanted, &names[..]) {
        (_, []) => Err(error!("Sentinel {address} watches no master. See `sentinel monitor` in its file.")),
        (None, [only]) => Ok(only.clone()),
        (None, _) => Err(error!(
            "Sentinel {address} watches several masters: {all}. Pass --master-name, or write `master-name` into the file."
        )),
        (Some(name), _) if names.iter().any(|known| known == name) => Ok(name.to_owned()),
        (Some(name), _) => Err(error!("Sentinel {address} has no master named {name}. It watches {all}.")),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn an_application_that_asks_for_the_master_is_no_agent() {
        let clients = [
            ["a:1", "redoubt-vip-agent:other=400,shop=400", "0"],
            ["b:1", "", "0"],
            ["c:1", "redoubt-vip-agent:other=400", "0"],
            ["d:1", "redoubt-vip-agent:shop=400", "60"],
        ];
        let clients = clients.map(|[addr, name, idle]| {
            let fields = [("addr", addr), ("name", name), ("idle", idle), ("cmd", "sentinel|master")];
            fields.map(|(name, value)| (name.into(), value.into())).into()
        });
        assert_eq!(super::agents(&clients, "shop"), ["a"]);
    }
}
