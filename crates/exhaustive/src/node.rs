//! One data node: the real [`Member`], driven as its documentation says, with a list of entries as its data.

use redoubt_insync::record::Address;
use redoubt_insync::{
    Beat, CopyId, Facts, Holding, Link, Member, Mistake, Ms, Order, Output, Receipt, Set, Settings, Terms,
};

use crate::THREE;

/// The clock stands still.
pub const NOW: Ms = 0;
const NAMES: [&str; THREE] = ["a", "b", "c"];

/// The address of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Place(pub u8);

impl Place {
    pub const ALL: [Place; THREE] = [Place(0), Place(1), Place(2)];

    /// The node that holds or held a copy. The ids of the node `a` are a00, a01 and so on, and traces call them a0 and a1.
    pub fn of(copy: CopyId) -> Place {
        Place((copy.0 >> 8) as u8 - 0xa)
    }

    pub fn first_copy(self) -> CopyId {
        CopyId((0xa + u64::from(self.0)) << 8)
    }

    pub fn index(self) -> usize {
        self.0.into()
    }

    pub fn name(self) -> &'static str {
        NAMES[self.index()]
    }
}

impl Address for Place {
    fn from_word(word: &str) -> Option<Place> {
        Place::ALL.into_iter().find(|place| place.name() == word)
    }

    fn word(&self) -> String {
        self.name().into()
    }
}

/// A copy's name in traces.
pub fn copy_name(copy: CopyId) -> String {
    format!("{}{}", Place::of(copy).name(), copy.0 & 0xff)
}

/// A set's name in traces.
pub fn set_name(set: &Set) -> String {
    format!("{{{}}}", Vec::from_iter(set.0.iter().copied().map(copy_name)).join(","))
}

/// An entry of the stream. Each counts as one byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Entry {
    Beat(Beat),
    Write(u8),
}

/// A write whose reply has not left.
#[derive(Clone, Copy, Debug)]
pub struct Pending {
    write: u8,
    /// The offset that the reply waits for.
    offset: u64,
    /// The newest epoch that any node had been told when the write ran.
    pub ran_in: u64,
}

/// A write whose reply has left.
#[derive(Clone, Copy, Debug)]
pub struct Acknowledged {
    pub write: u8,
    pub ran_in: u64,
    /// The epoch of the record that the master served when the reply left.
    pub epoch: u64,
}

/// A master's connection to a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Connection {
    Absent,
    Heard(Receipt),
    /// The master takes the replica's copy for gone, which has the same effect as a silence of T.
    GivenUp,
}

/// All that a replica can get from a master.
#[derive(Debug)]
pub struct Feed {
    terms: Terms,
    stream: Vec<Entry>,
}

/// All that a leader can learn from a node.
#[derive(Debug)]
pub struct Info {
    pub holding: Holding,
    pub promised: u64,
    pub set: Option<Set>,
    pub wished: Option<Set>,
}

#[derive(Clone, Debug)]
pub struct Node {
    pub member: Member,
    is_master: bool,
    stream: Vec<Entry>,
    pub connections: [Connection; THREE],
    /// The offset of the last [`Output::Kept`] since the last [`Output::Void`].
    kept: u64,
    pub pending: Vec<Pending>,
    /// The node's visible past, which no restart undoes: its replies, and the last epoch that it was told.
    pub acknowledged: Vec<Acknowledged>,
    pub told: u64,
    settings: Settings,
    mistake: Option<Mistake>,
}

impl Node {
    /// An empty replica.
    pub fn new(copy: CopyId, settings: Settings, mistake: Option<Mistake>) -> Node {
        let mut member = Member::new(NOW, copy, false, settings, Terms::default());
        if let Some(mistake) = mistake {
            member.plant(mistake);
        }
        Node {
            member,
            is_master: false,
            stream: Vec::new(),
            connections: [Connection::Absent; THREE],
            kept: 0,
            pending: Vec::new(),
            acknowledged: Vec::new(),
            told: 0,
            settings,
            mistake,
        }
    }

    pub fn has(&self, write: u8) -> bool {
        self.stream.contains(&Entry::Write(write))
    }

    pub fn info(&self) -> Info {
        let status = self.member.status();
        let holding = Holding::of(&status, self.end(), self.is_master, false, false);
        Info { holding, promised: status.promised, set: status.set, wished: status.wish.map(|wish| wish.set) }
    }

    /// `None` unless the node serves: a master feeds no replica until it is told (rule 5).
    pub fn feed(&self) -> Option<Feed> {
        self.member.is_serving().then(|| Feed { terms: self.member.terms(), stream: self.stream.clone() })
    }

    pub fn receipt(&self) -> Option<Receipt> {
        self.member.receipt(self.end())
    }

    /// Runs a client's write, unless the node refuses it. `ran_in` is the newest epoch that any node has been told.
    pub fn write(&mut self, write: u8, ran_in: u64) -> bool {
        if !self.is_master || self.member.may_serve().is_err() || self.member.may_write(|| NOW).is_err() {
            return false;
        }
        self.stream.push(Entry::Write(write));
        let offset = if self.member.replies_wait() { self.member.place_of_reply(NOW, self.end()) } else { 0 };
        self.pending.push(Pending { write, offset, ran_in });
        true
    }

    /// Obeys an order, unless the node refuses it.
    pub fn obey(&mut self, order: &Order) -> bool {
        if self.member.obey(NOW, self.end(), order).is_err() {
            return false;
        }
        self.is_master = true;
        self.member.promoted();
        if self.member.is_serving() {
            self.told = self.member.terms().epoch;
        }
        true
    }

    /// Becomes a replica of `master`, unless the node refuses that master.
    pub fn connect(&mut self, master: &Feed) -> bool {
        self.is_master = false;
        self.member.demoted();
        if !self.member.greeted(master.terms) {
            return false;
        }
        let shared =
            self.stream.iter().zip(&master.stream).take_while(|(ours, theirs)| ours == theirs).count();
        if shared < self.stream.len() {
            self.member.replace_copy(self.next_copy());
            self.stream.truncate(shared);
            self.member.set_data_epoch(self.data_epoch());
        }
        true
    }

    /// Takes the rest of the stream from the master that the node has connected to.
    pub fn catch_up(&mut self, master: &Feed) {
        for &entry in &master.stream[self.stream.len()..] {
            self.stream.push(entry);
            if let Entry::Beat(beat) = entry {
                self.member.heard(beat);
            }
        }
    }

    /// Starts the process again, in the role that it had. Without its files it is an empty, new copy (rule 1).
    pub fn restart(&mut self, keeps_files: bool) {
        let (mut copy, mut terms) = (self.member.copy(), self.member.terms());
        if !keeps_files {
            (copy, terms) = (self.next_copy(), Terms::default());
            self.stream.clear();
        }
        self.member = Member::new(NOW, copy, self.is_master, self.settings, terms);
        self.member.set_data_epoch(self.data_epoch());
        if let Some(mistake) = self.mistake {
            self.member.plant(mistake);
        }
        (self.kept, self.pending) = (0, Vec::new());
    }

    /// Updates the member and carries out its outputs, as a driver does after every event.
    pub fn settle(&mut self) {
        if !self.member.is_serving() {
            self.connections = [Connection::Absent; THREE];
        }
        let mut links = Vec::new();
        for (address, connection) in NAMES.into_iter().zip(self.connections) {
            let receipt = match connection {
                Connection::Absent => continue,
                Connection::Heard(receipt) => Some(receipt),
                Connection::GivenUp => None,
            };
            links.push(Link { address, receipt, shares_host: false });
        }
        let mut updated_at = None;
        while updated_at != Some(self.end()) {
            updated_at = Some(self.end());
            self.member.update(NOW, &Facts { end: self.end(), paused: false, links: &links });
            while let Some(output) = self.member.poll_output() {
                match output {
                    Output::Kept(offset) => self.kept = offset,
                    Output::Void => (self.kept, self.pending) = (0, Vec::new()),
                    // What a master vouches for matters only to rule 12, and would multiply the states.
                    Output::Beat(beat) => self.stream.push(Entry::Beat(Beat { vouched: 0, ..beat })),
                    Output::Wake | Output::Adopt(_) | Output::Notice(_) | Output::Warning(_) => {}
                }
            }
        }
        let epoch = self.member.terms().epoch;
        for Pending { write, ran_in, .. } in
            self.pending.extract_if(.., |pending| pending.offset <= self.kept)
        {
            self.acknowledged.push(Acknowledged { write, ran_in, epoch });
        }
    }

    fn end(&self) -> u64 {
        self.stream.len() as u64
    }

    fn next_copy(&self) -> CopyId {
        CopyId(self.member.copy().0 + 1)
    }

    fn data_epoch(&self) -> u64 {
        for entry in self.stream.iter().rev() {
            if let Entry::Beat(beat) = entry {
                return beat.terms.epoch;
            }
        }
        0
    }
}
