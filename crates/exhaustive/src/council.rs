//! The three voters with the messages that they have sent, and the events that change them.
//!
//! A request can arrive for as long as its phase lasts, and its grant stays on its way for as long. Later, all that either
//! could do is bring a record, and any record that was ever written may reach any voter at any time. A refusal is like a loss.

use std::collections::BTreeSet;
use std::rc::Rc;

use ahash::AHashMap;
use redoubt_insync::record::{Record, Seat};
use redoubt_insync::round::{Phase, Planted, Task};
use redoubt_insync::{CopyId, Order, Step};

use crate::choice::Choice;
use crate::node::{Place, copy_name, set_name};
use crate::table::{Id, Table, TextTable};
use crate::voter::Keeper;
use crate::{Bounds, THREE};

pub const NAMES: [&str; THREE] = ["x", "y", "z"];
const ROUNDS: usize = Bounds::MOST_ROUNDS as usize;

/// A state of the voters.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Council {
    keepers: [Id; THREE],
    /// The grants on their way, by leader and voter.
    grants: [[Option<Id>; THREE]; THREE],
    /// The records that were ever written, and the orders on their way. Both are sorted.
    records: [Option<Id>; 1 + ROUNDS],
    orders: [Option<Id>; 2 * ROUNDS],
    highest_epoch: u8,
    rounds_left: u8,
    faults_left: u8,
    /// The number of voters that have done anything. The others are alike, so only the first of them need be tried.
    touched: u8,
}

/// An event among the voters, of which the nodes see nothing.
#[derive(Clone, Copy)]
pub enum Event {
    Stand {
        leader: usize,
        epoch: u64,
    },
    /// A leader's own vote or record reaches its disk.
    Save {
        leader: usize,
    },
    Grant {
        voter: usize,
        leader: usize,
    },
    Count {
        voter: usize,
        leader: usize,
    },
    Hear {
        voter: usize,
        record: Id,
    },
    Restart {
        voter: usize,
        keeps_file: bool,
    },
}

/// An event in which voters and nodes meet.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub enum Contact {
    /// A leader reads the nodes, and makes this choice from its base.
    Plan { base: Id, choice: Id },
    /// A node obeys an order, and reports this copy and promise.
    Obey { order: Id, copy: CopyId, promised: u64 },
}

/// An event as one voter sees it.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Input {
    Stand(u64),
    Save,
    Grant {
        leader: Id,
    },
    Count {
        grant: Id,
    },
    Hear(Id),
    Restart {
        keeps_file: bool,
    },
    IgnoreFile,
    /// The numbers are the random parts of the new seats.
    Propose {
        choice: Id,
        seats: Option<[u64; THREE]>,
    },
    Heed {
        copy: CopyId,
        promised: u64,
    },
}

/// A voter's state after an input, and what it has sent.
#[derive(Clone, Copy, Default)]
struct Outcome {
    keeper: Option<Id>,
    /// The phase in which it led is over.
    ends_phase: bool,
    grant: Option<Id>,
    record: Option<Id>,
    order: Option<Id>,
}

/// All states of the voters that the search has met.
pub struct Councils {
    councils: Table<Council>,
    keepers: TextTable<Keeper>,
    /// A grant has the voter's seat and record.
    grants: TextTable<(Seat, Option<Record<Place>>)>,
    pub records: TextTable<Record<Place>>,
    pub orders: TextTable<Order>,
    pub choices: TextTable<Choice>,
    outcomes: AHashMap<(Id, Input), Outcome>,
    bases: AHashMap<Id, Option<Id>>,
    successors: Vec<Option<Rc<[Id]>>>,
    start: Council,
}

impl Councils {
    /// Creates the table and its first state, in which all voters have the `first` record.
    pub fn new(bounds: Bounds, first: &Record<Place>, planted: Planted) -> (Councils, Id) {
        let (mut keepers, mut records) = (TextTable::new(), TextTable::new());
        let mut seats = first.seats.iter().cloned();
        let mut start = Council {
            keepers: NAMES
                .map(|_| keepers.id(Keeper::new(seats.next().expect("three seats"), first.clone(), planted))),
            grants: Default::default(),
            records: Default::default(),
            orders: Default::default(),
            highest_epoch: first.epoch as u8,
            rounds_left: bounds.rounds,
            faults_left: bounds.voter_faults,
            touched: 0,
        };
        add(&mut start.records, records.id(first.clone()));
        let mut all = Councils {
            councils: Table::new(),
            keepers,
            grants: TextTable::new(),
            records,
            orders: TextTable::new(),
            choices: TextTable::new(),
            outcomes: AHashMap::new(),
            bases: AHashMap::new(),
            successors: Vec::new(),
            start,
        };
        let start = all.id(start);
        (all, start)
    }

    pub fn len(&self) -> usize {
        self.councils.len()
    }

    /// The records from which the elected leaders of a state are about to plan.
    pub fn bases(&mut self, council: Id) -> [Option<Id>; THREE] {
        self.councils[council].keepers.map(|keeper| self.base(keeper))
    }

    fn base(&mut self, keeper: Id) -> Option<Id> {
        let round = self.keepers[keeper].round.as_ref().filter(|round| round.phase() == Phase::Read)?;
        *self.bases.entry(keeper).or_insert_with(|| round.base().map(|base| self.records.id(base.clone())))
    }

    /// The orders that are on their way.
    pub fn orders_of(&self, council: Id) -> impl Iterator<Item = Id> + use<> {
        self.councils[council].orders.into_iter().flatten()
    }

    /// Whether a master is about to be told a record that changes the seats.
    pub fn changes_seats(&self, council: Id) -> bool {
        let council = &self.councils[council];
        let mut records = council.records.iter().flatten().map(|record| &self.records[*record]);
        let Some(joint) = records.find(|record| !record.former_seats.is_empty()) else { return false };
        let mut orders = council.orders.iter().flatten().map(|order| &self.orders[*order]);
        orders.any(|order| order.epoch == joint.epoch && matches!(order.step, Step::Tell { .. }))
    }

    /// The states that one event leads to.
    pub fn successors(&mut self, council: Id) -> Rc<[Id]> {
        self.successors.resize(self.councils.len(), None);
        if let Some(known) = &self.successors[council.index()] {
            return known.clone();
        }
        let all = self.events(council).into_iter().filter_map(|event| self.after(council, event)).collect();
        self.successors[council.index()].insert(all).clone()
    }

    /// The states that a contact with the nodes leads to.
    pub fn after_contact(&mut self, council: Id, contact: Contact) -> Vec<Id> {
        let (mut council, mut all) = (self.councils[council], Vec::new());
        let mut inputs = Vec::new();
        match contact {
            Contact::Plan { base, choice } => {
                let held = council.keepers.map(|keeper| self.keepers[keeper].seat.id);
                for (leader, keeper) in council.keepers.into_iter().enumerate() {
                    if self.base(keeper) != Some(base) {
                        continue;
                    }
                    inputs.push((leader, Input::Propose { choice, seats: None }));
                    // As in both modes, the seats change only under a master that was told the record before.
                    let base = &self.records[base];
                    if self.choices[choice].is_amendment
                        && base.former_seats.is_empty()
                        && base.seats != seats(held)
                    {
                        inputs.push((leader, Input::Propose { choice, seats: Some(held) }));
                    }
                }
            }
            Contact::Obey { order, copy, promised } => {
                let Some(at) = council.orders.iter().position(|sent| *sent == Some(order)) else {
                    return all;
                };
                council.orders[at] = None;
                council.orders.sort_unstable();
                // The node's report may be lost.
                all.push(self.id(council));
                for leader in 0..THREE {
                    if self.keepers[council.keepers[leader]].phase() == Some(Phase::Ask) {
                        inputs.push((leader, Input::Heed { copy, promised }));
                    }
                }
            }
        }
        for (leader, input) in inputs {
            let mut next = council;
            if self.apply(&mut next, leader, input).is_some() {
                all.push(self.id(next));
            }
        }
        all
    }

    fn events(&self, council: Id) -> Vec<Event> {
        let (council, mut events) = (&self.councils[council], Vec::new());
        if self.is_over(council) {
            return events;
        }
        for voter in 0..THREE.min(usize::from(council.touched) + 1) {
            let keeper = &self.keepers[council.keepers[voter]];
            if council.rounds_left > 0 {
                // A candidate may have heard of any epoch so far, or only of its own.
                for epoch in keeper.memory.promised + 1..=u64::from(council.highest_epoch) + 1 {
                    events.push(Event::Stand { leader: voter, epoch });
                }
            }
            if council.faults_left > 0 {
                events.extend([true, false].map(|keeps_file| Event::Restart { voter, keeps_file }));
            }
            events.extend(council.records.iter().flatten().map(|&record| Event::Hear { voter, record }));
            for leader in 0..THREE {
                let Some(round) = &self.keepers[council.keepers[leader]].round else { continue };
                if !matches!(round.phase(), Phase::Vote | Phase::Write) {
                    continue;
                }
                if council.grants[leader][voter].is_some() {
                    events.push(Event::Count { voter, leader });
                } else if !round.poll().agreed.contains(&keeper.seat) {
                    events.push(if voter == leader {
                        Event::Save { leader }
                    } else {
                        Event::Grant { voter, leader }
                    });
                }
            }
        }
        events
    }

    /// The state after an event; `None` if that changes nothing.
    fn after(&mut self, id: Id, event: Event) -> Option<Id> {
        let mut council = self.councils[id];
        match event {
            Event::Stand { leader, epoch } => {
                council.rounds_left -= 1;
                council.highest_epoch = council.highest_epoch.max(epoch as u8);
                self.apply(&mut council, leader, Input::Stand(epoch))?;
            }
            Event::Save { leader } => _ = self.apply(&mut council, leader, Input::Save)?,
            Event::Grant { voter, leader } => {
                let input = Input::Grant { leader: council.keepers[leader] };
                council.grants[leader][voter] = self.apply(&mut council, voter, input)?.grant;
            }
            Event::Count { voter, leader } => {
                let grant = council.grants[leader][voter].take()?;
                self.apply(&mut council, leader, Input::Count { grant })?;
            }
            Event::Hear { voter, record } => _ = self.apply(&mut council, voter, Input::Hear(record))?,
            Event::Restart { voter, keeps_file } => {
                council.faults_left -= 1;
                self.apply(&mut council, voter, Input::Restart { keeps_file })?;
            }
        }
        Some(self.id(council))
    }

    /// Gives a voter an input, and sends its messages. `None` if the input has no effect.
    fn apply(&mut self, council: &mut Council, voter: usize, input: Input) -> Option<Outcome> {
        let outcome = self.outcome(council.keepers[voter], input);
        council.keepers[voter] = outcome.keeper?;
        council.touched = council.touched.max(voter as u8 + 1);
        if outcome.ends_phase {
            council.grants[voter] = [None; THREE];
        }
        if let Some(record) = outcome.record {
            add(&mut council.records, record);
        }
        if let Some(order) = outcome.order {
            add(&mut council.orders, order);
        }
        Some(outcome)
    }

    fn outcome(&mut self, id: Id, input: Input) -> Outcome {
        if let Some(known) = self.outcomes.get(&(id, input)) {
            return *known;
        }
        let (mut keeper, mut outcome) = (self.keepers[id].clone(), Outcome::default());
        let task = match input {
            Input::Stand(epoch) => keeper.stand(epoch),
            Input::Save => {
                keeper.save();
                keeper.count(keeper.seat.clone())
            }
            Input::Grant { leader } => {
                if keeper.grant(self.keepers[leader].round.as_ref().expect("only a leader asks")) {
                    outcome.grant = Some(self.grants.id((keeper.seat.clone(), keeper.memory.record.clone())));
                }
                None
            }
            Input::Count { grant } => {
                let (seat, record) = &self.grants[grant];
                record.iter().for_each(|record| keeper.hear(record));
                keeper.count(seat.clone())
            }
            Input::Hear(record) => {
                keeper.hear(&self.records[record]);
                keeper.tally()
            }
            Input::Restart { keeps_file } => {
                keeper.restart(keeps_file);
                None
            }
            Input::IgnoreFile => {
                keeper.ignore_file();
                None
            }
            Input::Propose { choice, seats: ids } => keeper.propose(&self.choices[choice], ids.map(seats)),
            Input::Heed { copy, promised } => keeper.heed(copy, promised),
        };
        outcome.ends_phase = task.is_some() || keeper.round.is_none();
        match task {
            Some(Task::Write(record)) => outcome.record = Some(self.records.id(record)),
            Some(Task::Order(order)) => outcome.order = Some(self.orders.id(order)),
            Some(Task::Vote | Task::Read) | None => {}
        }
        let next = self.keepers.id(keeper);
        if next != id || outcome.grant.is_some() {
            outcome.keeper = Some(next);
        }
        self.outcomes.insert((id, input), outcome);
        outcome
    }

    /// Whether no order can be given any more.
    fn is_over(&self, council: &Council) -> bool {
        council.rounds_left == 0 && council.keepers.iter().all(|keeper| self.keepers[*keeper].round.is_none())
    }

    /// Numbers a state, without the parts of it that can no longer have an effect.
    fn id(&mut self, mut council: Council) -> Id {
        if self.is_over(&council) {
            council = Council { orders: council.orders, rounds_left: 0, ..self.start };
        } else if council.faults_left == 0 {
            for keeper in &mut council.keepers {
                *keeper = self.outcome(*keeper, Input::IgnoreFile).keeper.unwrap_or(*keeper);
            }
        }
        self.councils.id(council)
    }

    /// Tells the event that leads from one state to the next, if one does.
    pub fn describe(&mut self, from: Id, to: Id) -> Option<String> {
        let event = self.events(from).into_iter().find(|event| self.after(from, *event) == Some(to))?;
        let keeper = |voter: usize| &self.keepers[self.councils[from].keepers[voter]];
        let own_epoch = |voter| keeper(voter).memory.record.as_ref().map_or(0, |record| record.epoch);
        let subject = |leader: usize| {
            let round = keeper(leader).round.as_ref()?;
            let noun = if round.phase() == Phase::Vote { "vote" } else { "confirmation" };
            Some(format!("{noun} for epoch {}", round.epoch()))
        };
        Some(match event {
            Event::Stand { leader, epoch } => format!("{} stands in epoch {epoch}", NAMES[leader]),
            Event::Save { leader } => format!("{} counts its own {}", NAMES[leader], subject(leader)?),
            Event::Grant { voter, leader } => {
                format!("{} sends {} its {}", NAMES[voter], NAMES[leader], subject(leader)?)
            }
            Event::Count { voter, leader } => {
                format!("{} counts {}'s {}", NAMES[leader], NAMES[voter], subject(leader)?)
            }
            Event::Hear { voter, record } if self.records[record].epoch <= own_epoch(voter) => {
                format!("{} tallies its answers", NAMES[voter])
            }
            Event::Hear { voter, record } => {
                format!("{} hears of the record of epoch {}", NAMES[voter], self.records[record].epoch)
            }
            Event::Restart { voter, keeps_file: true } => format!("{} restarts", NAMES[voter]),
            Event::Restart { voter, .. } => format!("{} restarts without its file", NAMES[voter]),
        })
    }

    /// Tells a contact that has led from one state to the next.
    pub fn describe_contact(&self, from: Id, to: Id, contact: Contact) -> String {
        match contact {
            Contact::Plan { base, choice } => {
                let (before, after) = (self.councils[from].keepers, self.councils[to].keepers);
                let leader = (0..THREE).find(|at| before[*at] != after[*at]).map_or("?", |at| NAMES[at]);
                let (Choice { master, set, .. }, epoch) = (&self.choices[choice], self.records[base].epoch);
                format!(
                    "{leader} plans from the record of epoch {epoch}: master {}, set {}",
                    copy_name(*master),
                    set_name(set)
                )
            }
            Contact::Obey { order, .. } => {
                let Order { epoch, copy, step } = &self.orders[order];
                let name = copy_name(*copy);
                match step {
                    Step::Tell { set, .. } => {
                        format!("{name} is told that it is the master of {} in epoch {epoch}", set_name(set))
                    }
                    _ => format!("{name} agrees to be the master in epoch {epoch}"),
                }
            }
        }
    }
}

/// The seats of the three voters, with these random parts.
pub fn seats(ids: [u64; THREE]) -> BTreeSet<Seat> {
    NAMES.into_iter().zip(ids).map(|(name, id)| Seat { run_id: name.into(), id }).collect()
}

/// Adds a number to a sorted list.
fn add(list: &mut [Option<Id>], id: Id) {
    if !list.contains(&Some(id)) {
        assert!(list[0].replace(id).is_none(), "a round writes one record, and gives two orders");
        list.sort_unstable();
    }
}
