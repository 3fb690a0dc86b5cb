//! The side of a node that follows a master: its one or two connections, the snapshot, the stream, and the way back to a fork.

use redoubt_replication::fork::Fork;
use redoubt_replication::link::LinkOutput;
use redoubt_replication::role::{Input, MasterEvent};
use redoubt_replication::second::Channel;
use redoubt_simkit::time::Us;
use redoubt_wire::resp::value::encode_command;

use crate::data::number;
use crate::start::Load;
use crate::{Data, Node, Output, Packet, Word};

#[derive(Debug, Default)]
pub(crate) struct Following {
    /// The connections of the first and the second [`Channel`].
    connections: [Option<Connection>; 2],
    /// The part of the snapshot that has arrived.
    payload: Vec<u8>,
    /// The commands of the stream's current unit, and the change that each SET among them makes to its database.
    unit: (Vec<u8>, Vec<(u32, Data)>),
}

#[derive(Debug, Default)]
struct Connection {
    number: u64,
    /// The node that has accepted the connection.
    master: Option<usize>,
    /// The bytes that wait for that.
    unsent: Vec<u8>,
    /// The bytes that the link has not taken yet.
    input: Vec<u8>,
    /// The connection has ended after `input`.
    has_ended: bool,
}

impl Following {
    pub fn has(&self, connection: u64) -> bool {
        self.connections.iter().flatten().any(|own| own.number == connection)
    }

    /// The connections that a master has accepted.
    pub fn connections(&self) -> Vec<(usize, u64)> {
        self.connections.iter().flatten().filter_map(|own| Some((own.master?, own.number))).collect()
    }

    fn of(&mut self, channel: Channel) -> Option<&mut Connection> {
        self.connections[channel as usize].as_mut()
    }
}

impl Node {
    /// The node that this replica is connected to.
    pub fn upstream(&self) -> Option<usize> {
        self.following.connections[0].as_ref()?.master
    }

    /// Whether this master introduces itself as one that was started without data.
    pub fn has_started_empty(&self) -> bool {
        !self.config.is_redis()
            && self.repl.feed.introduction(0, None).started.is_some_and(|started| started.empty)
    }

    /// Whether a `replica` that `had` these data can tell this restarted master's snapshot, which has the data `by`, from a later
    /// history. The limits are those of docs/last-copy.md.
    pub fn shows_loss(&self, replica: &Node, had: &Data, by: &Data) -> bool {
        let theirs = replica.repl.feed.lineage();
        if self.config.is_redis() {
            return replica.was_linked
                && self.offset() < theirs.changed_at()
                && 2 * by.key_count() < had.key_count();
        }
        self.has_started_empty() || self.repl.feed.lineage().formers().any(|(replid, _)| theirs.knows(replid))
    }

    /// Drops the node's data and their history, as a full synchronisation or a reset does.
    pub fn drop_data(&mut self, now: Us) {
        self.now = now;
        self.repl.load_starting(self.now_ms(), true);
        self.repl.feed.renew_history();
        self.data = Data::default();
        self.leave_file();
        self.lose_link();
    }

    pub(crate) fn carry_out_link(&mut self) {
        while let Some(output) = self.repl.poll_output(None) {
            match output {
                LinkOutput::Log(line) => self.outputs.push_back(Output::Log(line.text)),
                LinkOutput::Connect => self.connect(Channel::First),
                LinkOutput::ConnectSecond => self.connect(Channel::Second),
                LinkOutput::Send(bytes) => self.send_to_master(Channel::First, bytes),
                LinkOutput::SendSecond(bytes) => self.send_to_master(Channel::Second, bytes),
                LinkOutput::Close => self.close_link(),
            }
        }
    }

    fn connect(&mut self, channel: Channel) {
        let Some(master) = self.repl.link().map(|link| link.config()) else { return };
        self.connections += 1;
        let number = ((self.number as u64) << 32) | self.connections;
        self.following.connections[channel as usize] = Some(Connection { number, ..Connection::default() });
        let packet = Packet { from: self.number, connection: number, word: Word::Connect };
        self.outputs.push_back(Output::Connect((master.host.clone(), master.port), packet));
    }

    fn send_to_master(&mut self, channel: Channel, mut bytes: Vec<u8>) {
        for capability in self.config.lacks.iter().map(|name| name.as_bytes()) {
            if let Some(at) = bytes.windows(capability.len()).position(|word| word == capability) {
                bytes[at] = b'-';
            }
        }
        match self.following.of(channel) {
            Some(&mut Connection { master: Some(master), number, .. }) => {
                self.send((master, number), Word::Bytes(bytes));
            }
            Some(connection) => connection.unsent.extend(bytes),
            None => {}
        }
    }

    fn close_link(&mut self) {
        for connection in std::mem::take(&mut self.following).connections() {
            self.send(connection, Word::Closed);
        }
        self.load.take_if(|(_, load)| matches!(load, Load::Snapshot(..)));
    }

    /// Ends the link as a broken connection does.
    pub(crate) fn lose_link(&mut self) {
        self.close_link();
        self.repl.handle(self.now_ms(), Input::Closed("connection lost"));
    }

    pub(crate) fn take_from_master(&mut self, Packet { from, connection, word }: Packet) {
        let is_first = self.following.of(Channel::First).is_some_and(|first| first.number == connection);
        let channel = if is_first { Channel::First } else { Channel::Second };
        let Some(own) = self.following.of(channel) else { return };
        match word {
            Word::Accepted => {
                own.master = Some(from);
                let unsent = std::mem::take(&mut own.unsent);
                if is_first {
                    self.repl.handle(self.now_ms(), Input::Connected);
                } else {
                    self.send((from, connection), Word::Bytes(unsent));
                }
            }
            Word::Bytes(bytes) => own.input.extend(bytes),
            Word::Closed => own.has_ended = true,
            // The node was told to follow itself, and is both ends of this connection.
            Word::Connect => own.has_ended = true,
        }
        self.read_from_master();
    }

    /// Hands the link what has arrived, for as long as it takes any.
    fn read_from_master(&mut self) {
        let mut last = None;
        while let Some(channel) = self.repl.link().map(|link| link.listens_to())
            && last.replace(channel) != Some(channel)
        {
            self.read(channel);
        }
        self.carry_out_link();
        let mut channels = [Some(Channel::First), last].into_iter().flatten();
        let has_ended = channels.any(|channel| self.following.of(channel).is_some_and(|own| own.has_ended));
        // A node reads nothing while it loads a snapshot, and so does not notice the end either.
        if has_ended && self.repl.link().is_some_and(|link| !link.is_loading()) {
            self.lose_link();
        }
    }

    fn read(&mut self, channel: Channel) {
        let Some(own) = self.following.of(channel) else { return };
        let (bytes, now_ms) = (std::mem::take(&mut own.input), self.now_ms());
        let mut input = &bytes[..];
        if self.repl.wants_standing() {
            self.repl.set_standing(self.own_standing());
        }
        while let Some(event) = self.repl.handle_master_bytes(now_ms, &mut input) {
            match event {
                MasterEvent::Continued => {}
                MasterEvent::StartLoad { .. } => self.following.payload.clear(),
                MasterEvent::Payload(part) => self.following.payload.extend_from_slice(&part),
                MasterEvent::PayloadEnd => self.begin_to_load(),
                MasterEvent::Stream => self.apply_stream(),
            }
        }
        if let Some(own) = self.following.of(channel) {
            own.input = input.to_vec();
        }
    }

    /// Drops the data for the snapshot that has arrived, unless the replica refuses that.
    fn begin_to_load(&mut self) {
        let mut words = self.following.payload.split(|byte| *byte == b' ');
        let (Some(name), Some(db)) = (words.next(), words.next()) else { panic!("a snapshot is cut short") };
        let (data, db, now_ms) = (self.datasets.named(name), number(db), self.now_ms());
        if self.repl.refuses_snapshot(now_ms, data.key_count(), self.data.key_count()) {
            return;
        }
        let (had, is_set_aside) = (std::mem::take(&mut self.data), self.repl.gives_up_history());
        self.outputs.push_back(Output::Replace {
            copy: self.member().copy(),
            had,
            by: data.clone(),
            is_set_aside,
        });
        self.repl.load_starting(now_ms, true);
        self.leave_file();
        self.load = Some((self.soon(self.config.load), Load::Snapshot(data, db)));
    }

    pub(crate) fn finish_loading_snapshot(&mut self, data: Data, db: u32) {
        if self.fails_syncs {
            self.repl.handle(self.now_ms(), Input::LoadFailed);
        } else if self.repl.load_succeeded(self.now_ms(), db) {
            self.data = data;
            self.keep_files();
            self.read_from_master();
        }
    }

    fn apply_stream(&mut self) {
        let now_ms = self.now_ms();
        loop {
            let Some(command) = self.repl.next_command(now_ms) else { return };
            let (unit, changes) = &mut self.following.unit;
            let ends_unit = command.ends_unit;
            let options = match command.args[..] {
                [b"PING", ..] => None,
                [b"REPLCONF", ..] => Some(Vec::from_iter(command.args.iter().map(|arg| arg.to_vec()))),
                ref args => {
                    if let [b"SET", name, db, _] = args {
                        assert_eq!(command.db, number(db), "a change goes into another database");
                        changes.push((command.db, self.datasets.named(name)));
                    }
                    encode_command(unit, args);
                    None
                }
            };
            drop(command);
            if let Some(args) = options {
                let args = Vec::from_iter(args.iter().map(Vec::as_slice));
                self.repl.compare_counts(&args, || self.data.key_counts());
                self.repl.hear_beat(&args[1..]);
            }
            if ends_unit {
                let (unit, changes) = std::mem::take(&mut self.following.unit);
                changes.into_iter().for_each(|(db, after)| self.data.apply(db, after));
                self.repl.finish_unit(now_ms);
                if !unit.is_empty() {
                    self.file_change(unit);
                }
            }
        }
    }

    /// Begins to go back to the fork with the master, or has the link ask for a snapshot.
    pub(crate) fn go_back(&mut self, fork: Fork) {
        let (now_ms, has_file) = (self.now_ms(), self.has_sound_file());
        let at_fork = match (fork.has_changes, has_file) {
            (true, true) => self.disk.cut_at(fork.offset),
            (true, false) => None,
            (false, _) => Some((self.data.clone(), self.repl.stream_db())),
        };
        let Some((data, db)) = at_fork else {
            self.repl.stay_beyond(fork);
            return self.repl.follow_from_start(now_ms);
        };
        let had = std::mem::replace(&mut self.data, data.clone());
        self.outputs.push_back(Output::Replace {
            copy: self.member().copy(),
            had,
            by: data,
            is_set_aside: false,
        });
        self.repl.leave_tail(now_ms, fork);
        // Without changes there is nothing to load, only a small file to write.
        let until = self.soon(if fork.has_changes { self.config.load } else { self.config.write });
        self.load = Some((until, Load::Fork(fork, db)));
    }
}
