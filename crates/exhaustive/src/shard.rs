//! The three nodes with their clients and the acknowledgements on their way, and the promise that they have to keep.

use std::rc::Rc;

use ahash::AHashMap;
use redoubt_insync::record::Record;
use redoubt_insync::{CopyId, Mistake, Order, Receipt, Step};

use crate::node::{Connection, Feed, Info, Node, Place, copy_name};
use crate::table::{Id, Table, TextTable};
use crate::{Bounds, Sight, THREE};

/// A state of the nodes.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Shard {
    nodes: [Id; THREE],
    /// The acknowledgement of each replica that is late, if one is.
    acks: [Option<Ack>; THREE],
    writes_left: u8,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Ack {
    to: Place,
    copy: CopyId,
    offset: u8,
}

/// An event among the nodes, in which the voters have no part.
#[derive(Clone, Copy)]
enum Event {
    Write(Place),
    /// A node connects to a master, may take its stream, and sends an acknowledgement. One that is late may never arrive.
    Follow {
        replica: Place,
        master: Place,
        takes_stream: bool,
        is_late: bool,
    },
    /// The late acknowledgement of this replica arrives.
    LateAck(Place),
    GiveUp {
        master: Place,
        replica: Place,
    },
    Restart {
        node: Place,
        keeps_files: bool,
    },
}

/// An event as one node sees it.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Input {
    Write { write: u8, ran_in: u64 },
    Follow { feed: Id, takes_stream: bool },
    Ack(Place, Ack),
    GiveUp(Place),
    Restart { keeps_files: bool },
}

/// All states of single nodes that the search has met, each with the numbers of its [`Info`] and its [`Feed`].
struct Nodes {
    states: TextTable<Node>,
    outsides: Vec<(Id, Option<Id>)>,
    infos: TextTable<Info>,
    feeds: TextTable<Feed>,
}

/// All states of the three nodes that the search has met.
pub struct Shards {
    shards: Table<Shard>,
    nodes: Nodes,
    /// The state of a node after an input or an order; `None` if it refuses that.
    after_input: AHashMap<(Id, Input), Option<Id>>,
    after_order: AHashMap<(Id, Id), Option<Id>>,
    events: Rc<[Event]>,
    writes: u8,
}

impl Event {
    fn is_fault(self) -> bool {
        match self {
            Event::Write(_) | Event::LateAck(_) => false,
            Event::Follow { takes_stream, is_late, .. } => is_late || !takes_stream,
            Event::GiveUp { .. } | Event::Restart { .. } => true,
        }
    }
}

impl Nodes {
    /// Lets a node settle after an event, and numbers its state.
    fn settled(&mut self, mut node: Node) -> Id {
        node.settle();
        let id = self.states.id(node);
        if id.index() == self.outsides.len() {
            let node = &self.states[id];
            self.outsides.push((self.infos.id(node.info()), node.feed().map(|feed| self.feeds.id(feed))));
        }
        id
    }

    fn feed(&self, node: Id) -> Option<Id> {
        self.outsides[node.index()].1
    }
}

impl Shards {
    /// Creates the table and its first state, in which the nodes have settled under the `first` record.
    pub fn new(bounds: Bounds, first: &Record<Place>, mistake: Option<Mistake>) -> (Shards, Id) {
        let Record { epoch, settings, ack_timeout_ms, .. } = *first;
        let [mut a, mut b, mut c] = Place::ALL.map(|place| Node::new(place.first_copy(), settings, mistake));
        let tell =
            Step::Tell { set: first.set(), settings, ack_timeout_ms, hush_ms: 0, lossless_since: None };
        for step in [Step::Ask(first.set(), None), tell] {
            assert!(a.obey(&Order { epoch, copy: first.master.copy, step }));
            a.settle();
        }
        let feed = a.feed().expect("the master serves");
        for replica in [&mut b, &mut c] {
            assert!(replica.connect(&feed));
            replica.catch_up(&feed);
        }
        a.connections[1] = Connection::Heard(b.receipt().expect("a replica acknowledges"));
        let mut shards = Table::new();
        let mut nodes = Nodes {
            states: TextTable::new(),
            outsides: Vec::new(),
            infos: TextTable::new(),
            feeds: TextTable::new(),
        };
        let start = shards.id(Shard {
            nodes: [a, b, c].map(|node| nodes.settled(node)),
            acks: [None; THREE],
            writes_left: bounds.writes,
        });
        let (after_input, after_order) = Default::default();
        let (events, writes) = (all_events().into(), bounds.writes);
        (Shards { shards, nodes, after_input, after_order, events, writes }, start)
    }

    pub fn len(&self) -> usize {
        self.shards.len()
    }

    /// The numbers of the nodes' reports.
    pub fn info_ids(&self, shard: Id) -> [Id; THREE] {
        self.shards[shard].nodes.map(|node| self.nodes.outsides[node.index()].0)
    }

    pub fn infos(&self, shard: Id) -> [&Info; THREE] {
        self.info_ids(shard).map(|info| &self.nodes.infos[info])
    }

    fn nodes(&self, shard: Id) -> [&Node; THREE] {
        self.shards[shard].nodes.map(|node| &self.nodes.states[node])
    }

    /// The states that one fault leads to, or one event that is no fault.
    pub fn successors(&mut self, shard: Id, by_fault: bool) -> Vec<Id> {
        let mut all = Vec::new();
        for &event in self.events.clone().iter() {
            if event.is_fault() == by_fault
                && let Some(next) = self.after(shard, event)
                && !all.contains(&next)
            {
                all.push(next);
            }
        }
        all
    }

    /// The state after the order with this number has reached the node at `to`; `None` if that refuses it.
    pub fn after_order(&mut self, shard: Id, number: Id, to: Place, order: &Order) -> Option<Id> {
        let mut shard = self.shards[shard];
        let node = &mut shard.nodes[to.index()];
        *node = (*self.after_order.entry((*node, number)).or_insert_with(|| {
            let mut node = self.nodes.states[*node].clone();
            node.obey(order).then(|| self.nodes.settled(node))
        }))?;
        Some(self.shards.id(shard))
    }

    /// The state after an event; `None` if that cannot happen, or changes nothing.
    fn after(&mut self, id: Id, event: Event) -> Option<Id> {
        let mut shard = self.shards[id];
        match event {
            Event::Write(node) => {
                shard.writes_left = shard.writes_left.checked_sub(1)?;
                let ran_in = self.nodes(id).iter().map(|node| node.told).max()?;
                let write = self.writes - shard.writes_left;
                self.apply(&mut shard, node, Input::Write { write, ran_in })?;
            }
            Event::Follow { replica, master, takes_stream, is_late } => {
                let feed = self.nodes.feed(shard.nodes[master.index()])?;
                self.apply(&mut shard, replica, Input::Follow { feed, takes_stream })?;
                let Receipt { copy, offset, .. } =
                    self.nodes.states[shard.nodes[replica.index()]].receipt()?;
                let ack = Ack { to: master, copy, offset: offset as u8 };
                if is_late {
                    shard.acks[replica.index()] = Some(ack);
                } else {
                    self.apply(&mut shard, master, Input::Ack(replica, ack))?;
                }
            }
            Event::LateAck(replica) => {
                let ack = shard.acks[replica.index()].take()?;
                self.apply(&mut shard, ack.to, Input::Ack(replica, ack))?;
            }
            Event::GiveUp { master, replica } => self.apply(&mut shard, master, Input::GiveUp(replica))?,
            Event::Restart { node, keeps_files } => {
                self.apply(&mut shard, node, Input::Restart { keeps_files })?
            }
        }
        if shard == self.shards[id] { None } else { Some(self.shards.id(shard)) }
    }

    /// Gives a node an input; `None` if it refuses that.
    fn apply(&mut self, shard: &mut Shard, place: Place, input: Input) -> Option<()> {
        let node = self.node_after(shard.nodes[place.index()], input)?;
        shard.nodes[place.index()] = node;
        if self.nodes.feed(node).is_none() {
            // The connections of a former master have closed, with all that was in them.
            for ack in &mut shard.acks {
                ack.take_if(|ack| ack.to == place);
            }
        }
        Some(())
    }

    fn node_after(&mut self, id: Id, input: Input) -> Option<Id> {
        if let Some(known) = self.after_input.get(&(id, input)) {
            return *known;
        }
        let mut node = self.nodes.states[id].clone();
        let happens = match input {
            Input::Write { write, ran_in } => node.write(write, ran_in),
            Input::Follow { feed, takes_stream } => {
                let is_connected = node.connect(&self.nodes.feeds[feed]);
                if is_connected && takes_stream {
                    node.catch_up(&self.nodes.feeds[feed]);
                }
                is_connected
            }
            Input::Ack(replica, ack) => {
                node.connections[replica.index()] =
                    Connection::Heard(Receipt::new(ack.copy, ack.offset.into()));
                true
            }
            Input::GiveUp(replica) => {
                let former = std::mem::replace(&mut node.connections[replica.index()], Connection::GivenUp);
                matches!(former, Connection::Heard(_))
            }
            Input::Restart { keeps_files } => {
                node.restart(keeps_files);
                true
            }
        };
        let next = happens.then(|| self.nodes.settled(node));
        self.after_input.insert((id, input), next);
        next
    }

    /// Everything that a state shows.
    pub fn sights(&self, shard: Id) -> Vec<Sight> {
        let (nodes, mut sights) = (self.nodes(shard), Vec::new());
        let mut see = |sight, is_seen| sights.extend(if is_seen { Some(sight) } else { None });
        for (place, node) in Place::ALL.into_iter().zip(nodes) {
            let is_successor = place != Place::ALL[0];
            for reply in &node.acknowledged {
                // A master of an earlier epoch may lack the write. It was replaced, and must acknowledge nothing more.
                for master in nodes.iter().filter(|other| other.member.is_serving()) {
                    see(Sight::LostWrite, master.told >= reply.epoch && !master.has(reply.write));
                }
                see(Sight::TwoMasters, reply.epoch < reply.ran_in);
                see(Sight::SuccessorAcknowledges, is_successor);
            }
            see(Sight::ReplacedMasterWaits, node.pending.iter().any(|write| node.told < write.ran_in));
            if let Some(set) = &self.infos(shard)[place.index()].set {
                see(Sight::Failover, is_successor);
                see(Sight::Newcomer, set.contains(Place::ALL[2].first_copy()));
            }
        }
        sights
    }

    /// Tells the event that leads from one state to the next, if one does.
    pub fn describe(&mut self, from: Id, to: Id) -> Option<String> {
        let event = self.events.clone().iter().copied().find(|event| self.after(from, *event) == Some(to))?;
        let copy = |place: Place| copy_name(self.nodes(to)[place.index()].member.copy());
        Some(match event {
            Event::Write(node) => {
                format!("{} runs write {}", copy(node), self.writes - self.shards[to].writes_left)
            }
            Event::Follow { replica, master, takes_stream, is_late } => {
                let verb = if takes_stream { "takes the stream of" } else { "connects to" };
                let fate = if is_late { "is late" } else { "arrives" };
                format!("{} {verb} {}, and its acknowledgement {fate}", copy(replica), copy(master))
            }
            Event::LateAck(replica) => {
                let ack = self.shards[from].acks[replica.index()]?;
                format!("{} hears that {} has offset {}", copy(ack.to), copy_name(ack.copy), ack.offset)
            }
            Event::GiveUp { master, replica } => format!("{} gives {} up", copy(master), replica.name()),
            Event::Restart { node, keeps_files: true } => format!("{} restarts with its data", copy(node)),
            Event::Restart { node, .. } => format!("{} restarts empty, as {}", node.name(), copy(node)),
        })
    }

    /// Tells the replies that have left between two states.
    pub fn describe_replies(&self, from: Id, to: Id) -> Vec<String> {
        let mut lines = Vec::new();
        for (before, after) in self.nodes(from).into_iter().zip(self.nodes(to)) {
            for reply in &after.acknowledged[before.acknowledged.len()..] {
                let name = copy_name(after.member.copy());
                lines.push(format!("{name} acknowledges write {} in epoch {}", reply.write, reply.epoch));
            }
        }
        lines
    }
}

fn all_events() -> Vec<Event> {
    let mut events = Vec::new();
    for node in Place::ALL {
        events.extend([Event::Write(node), Event::LateAck(node)]);
        events.extend([true, false].map(|keeps_files| Event::Restart { node, keeps_files }));
        for master in Place::ALL.into_iter().filter(|master| *master != node) {
            for is_late in [false, true] {
                events.extend([false, true].map(|takes_stream| Event::Follow {
                    replica: node,
                    master,
                    takes_stream,
                    is_late,
                }));
            }
            events.push(Event::GiveUp { master, replica: node });
        }
    }
    events
}
