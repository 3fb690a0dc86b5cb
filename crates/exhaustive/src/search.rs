//! The breadth-first search over pairs of the nodes' state and a set of the voters' states, and the traces of its finds.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;

use ahash::{AHashMap, AHashSet};
use redoubt_insync::record::{Holder, Record};
use redoubt_insync::{Settings, plan};
use redoubt_planted::Planted;

use crate::choice::choices;
use crate::council::{Contact, Councils, seats};
use crate::node::Place;
use crate::shard::Shards;
use crate::table::{Id, Table};
use crate::{Bounds, Mistake, Report, Sight, THREE};

/// A state of the search.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct State {
    shard: Id,
    /// The number of the set of states that the voters can be in.
    voters: Id,
    node_faults_left: u8,
}

/// The effects that a set of the voters' states can have on the nodes.
#[derive(Default)]
struct Outside {
    /// The records from which a leader may be about to plan, and the orders that may be on their way.
    bases: BTreeSet<Id>,
    orders: BTreeSet<Id>,
    /// A state in which the seats change.
    changing_seats: Option<Id>,
}

struct Search {
    shards: Shards,
    councils: Councils,
    first_council: Id,
    /// The sets of the voters' states. Each is sorted, and has all that its states lead to among the voters.
    sets: Table<Box<[Id]>>,
    outsides: Vec<Rc<Outside>>,
    after_contact: AHashMap<(Id, Contact), Id>,
    choices: AHashMap<([Id; THREE], Id), Rc<[Id]>>,
    planted: Planted<plan::Mistake>,
    /// The states in the order in which they were found, and the one from which each was.
    states: Table<State>,
    parents: Vec<Id>,
    node_faults: u8,
}

/// Visits all states within `bounds`, or those up to the first that shows a sight for which `ends` holds.
pub fn check(bounds: Bounds, mistake: Option<Mistake>, ends: impl Fn(Sight) -> bool) -> Report {
    let mut search = Search::new(bounds, mistake);
    let (mut traces, mut combinations, mut judged) = (BTreeMap::new(), 0, Vec::new());
    let mut visited = 0;
    while visited < search.states.len() {
        let id = Id::at(visited);
        visited += 1;
        let state = search.states[id];
        combinations += search.sets[state.voters].len() as u64;
        judged.resize(search.shards.len(), false);
        let is_new = !std::mem::replace(&mut judged[state.shard.index()], true);
        let mut sights = if is_new { search.shards.sights(state.shard) } else { Vec::new() };
        let changing_seats = search.outsides[state.voters.index()].changing_seats;
        sights.extend(changing_seats.map(|_| Sight::SeatsChange));
        for &sight in &sights {
            let goal = if sight == Sight::SeatsChange { changing_seats } else { None };
            traces.entry(sight).or_insert_with(|| search.trace(id, goal));
        }
        if sights.into_iter().any(&ends) {
            break;
        }
        for (_, next) in search.successors(state) {
            search.add(next, id);
        }
    }
    Report {
        states: visited,
        combinations,
        shards: search.shards.len(),
        councils: search.councils.len(),
        traces,
    }
}

/// The record with which the world begins.
fn first_record(bounds: Bounds) -> Record<Place> {
    let [master, replica, _] = Place::ALL.map(|place| Holder { copy: place.first_copy(), addr: Some(place) });
    Record {
        epoch: 1,
        appointed: 1,
        config_epoch: 0,
        settings: Settings { target: bounds.replicas.into(), ..Settings::default() },
        ack_timeout_ms: 1000,
        master,
        replicas: vec![replica],
        seats: seats([0; THREE]),
        former_seats: BTreeSet::new(),
    }
}

impl Search {
    fn new(bounds: Bounds, mistake: Option<Mistake>) -> Search {
        let (mut of_round, mut of_planner, mut of_member) = (None, None, None);
        match mistake {
            Some(Mistake::Round(mistake)) => of_round = Some(mistake),
            Some(Mistake::Planner(mistake)) => of_planner = Some(mistake),
            Some(Mistake::Member(mistake)) => of_member = Some(mistake),
            None => {}
        }
        let first = first_record(bounds);
        let (shards, shard) = Shards::new(bounds, &first, of_member);
        let (councils, first_council) = Councils::new(bounds, &first, Planted::new(of_round));
        let mut search = Search {
            shards,
            councils,
            first_council,
            sets: Table::new(),
            outsides: Vec::new(),
            after_contact: AHashMap::new(),
            choices: AHashMap::new(),
            planted: Planted::new(of_planner),
            states: Table::new(),
            parents: Vec::new(),
            node_faults: bounds.node_faults,
        };
        let voters = search.close(vec![first_council]);
        search.add(State { shard, voters, node_faults_left: bounds.node_faults }, Id::at(0));
        search
    }

    /// Queues a state, unless it is known. One that is known with more faults left can do all that this one can.
    fn add(&mut self, state: State, parent: Id) {
        for node_faults_left in state.node_faults_left..=self.node_faults {
            if self.states.contains(&State { node_faults_left, ..state }) {
                return;
            }
        }
        self.states.id(state);
        self.parents.push(parent);
    }

    /// The states that follow one, each with the contact that leads to it, unless an event among the nodes does.
    fn successors(&mut self, state: State) -> Vec<(Option<Contact>, State)> {
        let (State { shard, voters, node_faults_left }, mut all) = (state, Vec::new());
        for shard in self.shards.successors(shard, false) {
            all.push((None, State { shard, ..state }));
        }
        if let Some(node_faults_left) = node_faults_left.checked_sub(1) {
            for shard in self.shards.successors(shard, true) {
                all.push((None, State { shard, voters, node_faults_left }));
            }
        }
        let outside = self.outsides[voters.index()].clone();
        for &base in &outside.bases {
            for &choice in self.choices(shard, base).iter() {
                let contact = Contact::Plan { base, choice };
                all.push((
                    Some(contact),
                    State { shard, voters: self.after_contact(voters, contact), node_faults_left },
                ));
            }
        }
        for &order in &outside.orders {
            let text = &self.councils.orders[order];
            let to = Place::of(text.copy);
            let Some(shard) = self.shards.after_order(shard, order, to, text) else { continue };
            let report = self.shards.infos(shard)[to.index()];
            let contact = Contact::Obey { order, copy: report.holding.copy, promised: report.promised };
            all.push((
                Some(contact),
                State { shard, voters: self.after_contact(voters, contact), node_faults_left },
            ));
        }
        all
    }

    fn choices(&mut self, shard: Id, base: Id) -> Rc<[Id]> {
        let known = self.choices.entry((self.shards.info_ids(shard), base)).or_insert_with(|| {
            let all = choices(&self.councils.records[base], self.shards.infos(shard), self.planted);
            BTreeSet::from_iter(all.into_iter().map(|choice| self.councils.choices.id(choice)))
                .into_iter()
                .collect()
        });
        known.clone()
    }

    fn after_contact(&mut self, voters: Id, contact: Contact) -> Id {
        if let Some(known) = self.after_contact.get(&(voters, contact)) {
            return *known;
        }
        let mut all = Vec::new();
        for &council in &self.sets[voters] {
            all.extend(self.councils.after_contact(council, contact));
        }
        let next = self.close(all);
        self.after_contact.insert((voters, contact), next);
        next
    }

    /// Numbers the set of all states that these lead to by events among the voters.
    fn close(&mut self, mut open: Vec<Id>) -> Id {
        let mut all = AHashSet::new();
        while let Some(council) = open.pop() {
            if all.insert(council) {
                open.extend(self.councils.successors(council).iter());
            }
        }
        let mut sorted = Box::from_iter(all);
        sorted.sort_unstable();
        let id = self.sets.id(sorted);
        if id.index() == self.outsides.len() {
            let mut outside = Outside::default();
            for &council in &self.sets[id] {
                outside.bases.extend(self.councils.bases(council).into_iter().flatten());
                outside.orders.extend(self.councils.orders_of(council));
                if outside.changing_seats.is_none() && self.councils.changes_seats(council) {
                    outside.changing_seats = Some(council);
                }
            }
            self.outsides.push(Rc::new(outside));
        }
        id
    }

    /// Tells a run that leads to a state, with the voters in the state `goal` if there is one.
    fn trace(&mut self, mut id: Id, goal: Option<Id>) -> Vec<String> {
        let mut steps = Vec::new();
        while self.parents[id.index()] != id {
            let parent = self.parents[id.index()];
            let (from, to) = (self.states[parent], self.states[id]);
            let (contact, _) =
                self.successors(from).into_iter().find(|(_, next)| *next == to).expect("a child");
            steps.push((from.shard, contact, to.shard));
            id = parent;
        }
        steps.reverse();
        let contacts = Vec::from_iter(steps.iter().filter_map(|(_, contact, _)| *contact));
        let mut among_voters = self.trace_voters(&contacts, goal).into_iter();
        let mut lines = Vec::new();
        for (from, contact, to) in steps {
            match contact {
                Some(_) => lines.extend(among_voters.next().into_iter().flatten()),
                None => lines.extend(self.shards.describe(from, to)),
            }
            lines.extend(self.shards.describe_replies(from, to));
        }
        lines.extend(among_voters.flatten());
        lines
    }

    /// Finds the fewest events among the voters that allow these contacts. Tells them in one part for each contact, and a
    /// last one for the way to the `goal`.
    fn trace_voters(&mut self, contacts: &[Contact], goal: Option<Id>) -> Vec<Vec<String>> {
        // A place in this search is a state of the voters, and the number of contacts that lie behind it.
        let start = (self.first_council, 0);
        let (mut parents, mut queue) = (AHashMap::from([(start, start)]), VecDeque::from([start]));
        let mut place = loop {
            let place @ (council, done) =
                queue.pop_front().expect("the sets hold only states that have a way");
            if done == contacts.len() && goal.is_none_or(|goal| goal == council) {
                break place;
            }
            let mut all = Vec::from_iter(self.councils.successors(council).iter().map(|next| (*next, done)));
            if let Some(&contact) = contacts.get(done) {
                all.extend(
                    self.councils.after_contact(council, contact).into_iter().map(|next| (next, done + 1)),
                );
            }
            for next in all {
                parents.entry(next).or_insert_with(|| {
                    queue.push_back(next);
                    place
                });
            }
        };
        let mut parts = vec![Vec::new(); contacts.len() + 1];
        while place != start {
            let parent @ (from, done) = parents[&place];
            let line = match done == place.1 {
                true => self.councils.describe(from, place.0).expect("a child"),
                false => self.councils.describe_contact(from, place.0, contacts[done]),
            };
            parts[done].insert(0, line);
            place = parent;
        }
        parts
    }
}
