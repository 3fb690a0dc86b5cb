//! The task that drives replication by the clock, and holds the link to the master.
//!
//! It runs on the control thread, so that the link's liveness waits for no client. A step holds the engine's lock for a
//! bounded number of commands: it first carries out what the state machine has decided meanwhile (so that a connection
//! that was given up is not read), passes in the bytes that have arrived, and only then lets the timers act. Bytes are
//! read outside of the lock, and while the machine takes none only as far ahead as it allows.

use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use redoubt_engine::config::PropagationErrors;
use redoubt_engine::execute::Executed;
use redoubt_engine::facts::ShutdownPhase;
use redoubt_engine::session::ClientId;
use redoubt_replication::info::LinkState;
use redoubt_replication::link::LinkOutput;
use redoubt_replication::role::{Input, MasterEvent};
use redoubt_replication::second::Channel;
use redoubt_values::memory::LOOK_AHEAD;
use redoubt_wire::resp::pipeline::Pipeline;
use redoubt_wire::resp::reply::{Protocol, Reply};
use redoubt_wire::{log, warning};
use smallvec::SmallVec;

use super::connection::{Connection, Event};
use super::feeding::Job;
use super::fork::{begin_going_back, go_back};
use super::insync::{receipt, report_disk};
use super::load::{Loader, check_beginning, compare_sizes};
use super::repeats::Told;
use super::replica_file::ReplicaFile;
use super::side_file::SideFile;
use super::{lineage_file, snapshot};
use crate::buffers::outbox::{Mail, Outbox};
use crate::clock;
use crate::fault::Vital;
use crate::persistence::aof::fsynced;
use crate::shared::{Core, Shared};

/// The maximum number of the stream's commands in one step, so that clients get to run.
const COMMANDS_PER_TURN: usize = 256;

/// Drives replication for ever; follows the configured master first of all.
pub async fn run(shared: Arc<Shared>) {
    let _vital = Vital::new("replication");
    {
        let mut core = shared.lock();
        core.engine.follow_from_start();
        let _ = shared.deliver(&mut core);
    }
    let mut driver = Driver::new(shared);
    loop {
        driver.step().await;
    }
}

struct Driver {
    shared: Arc<Shared>,
    first: Connection,
    /// The second connection, which carries a snapshot while the stream comes on the first.
    second: Connection,
    /// The snapshot is complete, so the master closes the second connection.
    second_is_spent: bool,
    loader: Option<Loader>,
    /// The first bytes of a snapshot payload that is not yet known to be readable.
    beginning: Option<Vec<u8>>,
    /// The payload that arrives is a later state of our own history.
    same_history: bool,
    /// A loader whose payload will not be completed.
    abandoned: Option<Loader>,
    /// The client that the stream's commands run as, while the link is up.
    client: Option<(ClientId, Arc<Outbox>)>,
    /// The event that has happened since the last step.
    event: Option<Event>,
    /// The connection whose bytes the state machine takes.
    listens_to: Option<Channel>,
    /// The maximum number of bytes that are read ahead on the first connection.
    reads_ahead: u64,
    /// The received stream has more commands to apply.
    more: bool,
    command: Command,
    /// The commands whose keys were prefetched last.
    ahead: Pipeline,
    /// Set while a pause holds the command back: whether that command ends its unit.
    held: Option<bool>,
    reply: Reply,
    lineage_file: SideFile,
    replica_file: ReplicaFile,
    /// The record of logged attempts to follow the master, which limits repeats.
    told: Told,
}

/// A copy of a command from the master, since executing it changes the state that holds the original.
#[derive(Debug, Default)]
struct Command {
    bytes: Vec<u8>,
    ends: Vec<usize>,
}

impl Command {
    fn copy(&mut self, args: &[&[u8]]) {
        self.bytes.clear();
        self.ends.clear();
        // One long command must not keep its memory for ever.
        self.bytes.shrink_to(1 << 20);
        self.ends.shrink_to(1 << 16);
        for arg in args {
            self.bytes.extend_from_slice(arg);
            self.ends.push(self.bytes.len());
        }
    }

    fn args(&self) -> SmallVec<&[u8], 8> {
        let starts = std::iter::once(0).chain(self.ends.iter().copied());
        starts.zip(&self.ends).map(|(start, end)| &self.bytes[start..*end]).collect()
    }
}

impl Driver {
    fn new(shared: Arc<Shared>) -> Driver {
        let replica_file = ReplicaFile::new(&shared.lock().engine);
        let lineage_file = SideFile::default();
        for file in [&lineage_file, &replica_file.file] {
            shared.rereading.add(Arc::new(file.clone()));
        }
        Driver {
            shared,
            first: Connection::default(),
            second: Connection::default(),
            second_is_spent: false,
            loader: None,
            beginning: None,
            same_history: false,
            abandoned: None,
            client: None,
            event: None,
            listens_to: None,
            reads_ahead: 0,
            more: false,
            command: Command::default(),
            ahead: Pipeline::new(),
            held: None,
            reply: Reply::new(Protocol::Resp2),
            lineage_file,
            replica_file,
            told: Told::default(),
        }
    }

    /// Runs one step under the lock, and waits for the next.
    async fn step(&mut self) {
        let (deadline_ms, jobs) = self.turn();
        let holds_receipt_back = self.client.is_some() && self.shared.aof.owes_flush();
        self.shared.flush_replicas();
        if holds_receipt_back && !self.shared.aof.owes_flush() {
            // The file has just taken the changes, so their receipt need not wait for another step.
            self.carry_out(&mut self.shared.clone().lock());
        }
        for job in jobs {
            self.start(job);
        }
        if let Some(loader) = self.abandoned.take() {
            loader.abandon().await;
            return;
        }
        if self.more {
            return tokio::task::yield_now().await;
        }
        if self.first.ahead_bytes() > 0 {
            // Yield, since bytes that were read ahead are always ready.
            tokio::task::yield_now().await;
        }
        let wait_ms = deadline_ms.map_or(u64::MAX, |at| at.saturating_sub(clock::monotonic_ms()));
        let shared = self.shared.clone();
        tokio::select! {
            biased;
            event = self.next_event() => self.event = Some(event),
            () = shared.replication.notified() => {}
            () = tokio::time::sleep(Duration::from_millis(wait_ms.min(3_600_000))) => {}
        }
    }

    fn start(&self, job: Job) {
        let shared = self.shared.clone();
        tokio::task::spawn_blocking(move || match job {
            Job::GoBack(fork) => go_back(&shared, fork),
            Job::Snapshot(job) => job.run(&shared),
            Job::SendFile { replica, writer, file } => snapshot::send_file(&shared, replica, &writer, &file),
        });
    }

    /// The part of a step that runs under the lock. Returns when the timers are due next.
    fn turn(&mut self) -> (Option<u64>, Vec<Job>) {
        let shared = self.shared.clone();
        let mut core = shared.lock();
        let now_ms = core.engine.monotonic_ms();
        core.engine.running.now_ms = clock::unix_ms();
        self.carry_out(&mut core);
        if self.first.is_outdated(&core.engine.settings.config) {
            self.event = Some(Event::Lost(
                "tls-replication, or the port or the site of this node, has changed".into(),
            ));
        }
        self.take_event(&mut core, now_ms);
        self.carry_out(&mut core);
        self.take_bytes(&mut core, now_ms);
        self.carry_out(&mut core);
        if let Some(fork) = begin_going_back(&mut core) {
            core.feeding.jobs.push(Job::GoBack(fork));
        }
        self.carry_out(&mut core);
        if !self.more && core.engine.replication.poll_timeout().is_some_and(|at| at <= now_ms) {
            core.engine.replication.handle_timeout(now_ms);
            self.carry_out(&mut core);
        }
        let _ = shared.deliver(&mut core);
        self.keep_client(&mut core);
        self.told.settle(now_ms, core.engine.replication.link().map(|link| link.state()));
        lineage_file::update(&mut self.lineage_file, &core.engine);
        self.replica_file.update(&core.engine);
        log::set_role(if core.engine.is_master() { log::Role::Master } else { log::Role::Replica });
        core.engine.replication.ahead_bytes = self.first.ahead_bytes();
        let replication = &core.engine.replication;
        // Until a replica is back in its set, the loss of the master's zone may cost writes.
        let is_streaming = replication.link().is_some_and(|link| link.state() == LinkState::Connected);
        self.first.end_if_stalled(is_streaming && replication.feed.insync.may_add_zone());
        let link = replication.link().filter(|_| !saves_to_end(&core));
        self.listens_to = link.filter(|link| link.wants_bytes()).map(|link| link.listens_to());
        self.reads_ahead = link.map_or(0, |link| link.reads_ahead());
        let tick_ms = replication
            .feed
            .insync
            .tick_ms((core.engine.driver.boot_ms)())
            .map(|ms| now_ms.saturating_add(ms));
        let due_ms = [replication.poll_timeout(), self.hold_ends_ms(&core, now_ms), tick_ms]
            .into_iter()
            .flatten()
            .min();
        (due_ms, std::mem::take(&mut core.feeding.jobs))
    }

    /// The time at which the pause that holds the stream back may end.
    fn hold_ends_ms(&self, core: &Core, now_ms: u64) -> Option<u64> {
        self.held?;
        let unix_ms = core.engine.running.now_ms;
        let end_ms = core.engine.clients.pauses.next_end_ms(unix_ms)?;
        Some(now_ms.saturating_add((end_ms - unix_ms) as u64))
    }

    /// Carries out the link's outputs.
    fn carry_out(&mut self, core: &mut Core) {
        if core.engine.replication.feed.insync.syncs() {
            report_disk(core, &self.shared.aof);
        }
        let (fsynced, receipt) = (fsynced(core), receipt(core, &self.shared.aof));
        core.engine.replication.set_fsynced(fsynced);
        core.engine.replication.set_receipt(receipt);
        while let Some(output) = core.engine.replication.poll_output(None) {
            match output {
                LinkOutput::Connect => {
                    if let Some(link) = core.engine.replication.link() {
                        let (host, port) = (link.config().host.clone(), link.config().port);
                        self.first = Connection::to(
                            host,
                            port,
                            &core.engine.settings.config,
                            &self.shared.certificates,
                        );
                    }
                }
                LinkOutput::Send(bytes) => self.first.output.extend_from_slice(&bytes),
                LinkOutput::ConnectSecond => {
                    self.second = self.first.another(&core.engine.settings.config, &self.shared.certificates)
                }
                LinkOutput::SendSecond(bytes) => self.second.output.extend_from_slice(&bytes),
                LinkOutput::Close => self.close(core),
                LinkOutput::Log(line) => self.told.log(core.engine.monotonic_ms(), line),
            }
        }
    }

    /// Closes the connection to the master, and discards its state.
    fn close(&mut self, core: &mut Core) {
        (self.first, self.second, self.second_is_spent) = Default::default();
        self.event = None;
        self.more = false;
        self.held = None;
        self.beginning = None;
        self.abandoned = self.loader.take().or(self.abandoned.take());
        self.drop_client(core);
    }

    fn drop_client(&mut self, core: &mut Core) {
        if let Some((client, _)) = self.client.take() {
            core.disconnect(client);
        }
    }

    fn take_event(&mut self, core: &mut Core, now_ms: u64) {
        let replication = &mut core.engine.replication;
        match self.event.take() {
            None | Some(Event::Read) => {}
            Some(Event::Connected) => replication.handle(now_ms, Input::Connected),
            Some(Event::Lost(reason)) => {
                // Bytes that arrived before the connection was lost are still applied.
                self.take_bytes(core, now_ms);
                while self.more {
                    self.more = self.apply(core, now_ms);
                }
                self.close(core);
                core.engine.replication.handle(now_ms, Input::Closed(&reason));
            }
            Some(Event::Killed) => {
                self.close(core);
                core.engine.replication.note_link_killed();
                core.engine.replication.handle(now_ms, Input::Closed("Connection closed by CLIENT KILL"));
            }
        }
    }

    /// Passes the received bytes to the state machine, and applies the results.
    fn take_bytes(&mut self, core: &mut Core, now_ms: u64) {
        if saves_to_end(core) {
            return;
        }
        core.engine.prepare_for_master();
        let mut last = None;
        while let Some(link) = core.engine.replication.link()
            && last != Some(link.listens_to())
        {
            let channel = *last.insert(link.listens_to());
            self.take_input(core, now_ms, channel);
        }
        self.more = self.apply(core, now_ms);
    }

    /// Passes in the bytes of one connection, for as long as the link listens to it.
    fn take_input(&mut self, core: &mut Core, now_ms: u64, channel: Channel) {
        let mut bytes = std::mem::take(self.input_of(channel));
        let mut input = bytes.as_slice();
        while let Some(event) = core.engine.replication.handle_master_bytes(now_ms, &mut input) {
            match event {
                MasterEvent::Continued => self.keep_client(core),
                MasterEvent::StartLoad { same_history, .. } => {
                    self.same_history = same_history;
                    self.beginning = Some(Vec::new());
                }
                MasterEvent::Payload(part) => {
                    if let Some(loader) = &self.loader {
                        loader.push(part.into_owned());
                    } else if let Some(beginning) = &mut self.beginning {
                        beginning.extend_from_slice(&part);
                        self.start_loader(core, now_ms, false);
                    }
                }
                MasterEvent::PayloadEnd => {
                    self.second_is_spent = true;
                    self.start_loader(core, now_ms, true);
                    if let Some(loader) = &self.loader {
                        loader.end();
                    }
                }
                MasterEvent::Stream => {}
            }
        }
        core.engine.figures.stats.net_repl_input_bytes += (bytes.len() - input.len()) as u64;
        let taken = bytes.len() - input.len();
        bytes.drain(..taken);
        *self.input_of(channel) = bytes;
    }

    /// Starts loading a payload once its beginning shows that it can be read; until then nothing is dropped or written
    /// for it. `whole` says that nothing of it is still to come.
    fn start_loader(&mut self, core: &mut Core, now_ms: u64, whole: bool) {
        let Some(beginning) = self.beginning.take() else { return };
        match check_beginning(core, &beginning) {
            None if !whole => self.beginning = Some(beginning),
            Some(Err(error)) => {
                // Let the link log its lines about the snapshot first.
                self.carry_out(core);
                warning!(
                    "The master's snapshot cannot be read: {error}. This node keeps the data that it has. Follow a master whose snapshots it can read, or update this node."
                );
                core.engine.replication.handle(now_ms, Input::LoadFailed);
            }
            // A truncated payload is left for the loader to report.
            None | Some(Ok(())) => {
                if core.engine.replication.doubts_snapshot() {
                    match compare_sizes(core, &beginning) {
                        None if !whole => {
                            self.beginning = Some(beginning);
                            return;
                        }
                        Some((offered, own))
                            if core.engine.replication.refuses_snapshot(now_ms, offered, own) =>
                        {
                            return;
                        }
                        _ => {}
                    }
                }
                let loader = Loader::start(&self.shared, core, self.same_history);
                loader.push(beginning);
                self.loader = Some(loader);
            }
        }
    }

    /// Keeps a client that runs the master's commands, for as long as the link is up.
    fn keep_client(&mut self, core: &mut Core) {
        let up = core.engine.replication.link().is_some_and(|link| link.state() == LinkState::Connected);
        match (up, self.first.stream()) {
            (false, _) => self.drop_client(core),
            (true, Some(stream)) if self.client.is_none() => {
                let address =
                    |addr: io::Result<std::net::SocketAddr>| addr.map_or(String::new(), |a| a.to_string());
                let fd = std::os::fd::AsRawFd::as_raw_fd(stream.tcp());
                let (peer, local) = (address(stream.tcp().peer_addr()), address(stream.tcp().local_addr()));
                let (client, outbox) = core.connect(&peer, &local, fd, clock::unix_ms());
                let db = core.engine.replication.stream_db() as usize;
                if let Some(session) = core.engine.clients.sessions.get_mut(client) {
                    session.become_master();
                    session.is_tls = stream.is_tls();
                    session.db = if db < core.engine.settings.config.databases as usize { db } else { 0 };
                }
                self.client = Some((client, outbox));
            }
            (true, _) => {}
        }
    }

    /// Executes commands of the stream. Returns whether there may be more.
    fn apply(&mut self, core: &mut Core, now_ms: u64) -> bool {
        self.keep_client(core);
        let Some((client, _)) = &self.client else { return false };
        let (client, unix_ms) = (*client, clock::unix_ms());
        for done in 0..COMMANDS_PER_TURN {
            if done % LOOK_AHEAD == 0 {
                core.engine.look_ahead_in_stream(&mut self.ahead);
            }
            let ends_unit = match self.held.take() {
                Some(ends_unit) => ends_unit,
                None => {
                    let Some(command) = core.engine.replication.next_command(now_ms) else { return false };
                    self.command.copy(&command.args);
                    let (ends_unit, db) = (command.ends_unit, command.db_after);
                    drop(command);
                    if db >= core.engine.settings.config.databases {
                        core.engine.replication.refuse_database(now_ms, db);
                        return false;
                    }
                    ends_unit
                }
            };
            let errors = core.engine.figures.stats.error_replies;
            let Some(mut batch) = core.engine.begin(client, unix_ms) else { return false };
            let executed = batch.execute(&self.command.args(), &mut self.reply);
            batch.session().blocked = executed == Executed::Paused;
            drop(batch);
            if executed == Executed::Paused {
                self.held = Some(ends_unit);
                return false;
            }
            if core.engine.figures.stats.error_replies != errors || self.reply.buf.starts_with(b"-") {
                self.check_reply(core, now_ms);
            }
            self.reply.buf.clear();
            // Drop the holes: the master's commands get no replies, so nobody waits for them to be filled.
            drop(core.engine.take_holes());
            if ends_unit {
                core.engine.replication.finish_unit(now_ms);
            }
        }
        true
    }

    /// Checks a reply to the master, which is then dropped: an error in it means that replica and master differ from
    /// now on.
    fn check_reply(&mut self, core: &Core, now_ms: u64) {
        // A transaction's error is among its other replies, so search all lines.
        if let Some(error) =
            String::from_utf8_lossy(&self.reply.buf).lines().find_map(|line| line.strip_prefix('-'))
        {
            let name = self.command.args().first().copied().unwrap_or_default();
            let name = String::from_utf8_lossy(name).into_owned();
            let is_unknown = error.starts_with("ERR unknown");
            if let Some(link) = core.engine.replication.link() {
                link.note_failed_command(!is_unknown && !core.engine.replication.has_other_counts());
            }
            let mend = match is_unknown {
                true => {
                    "This node does not have that command, so its data differ from the master's, and a new copy would soon differ as well. Let a program that has the command follow this master, or do not use it."
                }
                false => {
                    "The data of this replica differ from its master's. CLIENT KILL TYPE master makes it copy them anew."
                }
            };
            let text = format!(
                "== CRITICAL == This replica is sending an error to its master: '{error}' after processing the command '{name}'. {mend}"
            );
            // Group errors by their code, since the full text may hold the command's arguments.
            let kind = error.split(' ').next().unwrap_or_default();
            if let Some(text) = self.told.failures.tell(now_ms, 1, &format!("{kind} {name}"), &text) {
                warning!("{text}");
            }
            let config = &core.engine.settings.config;
            if config.propagation_error_behavior != PropagationErrors::Ignore && config.replica_read_only {
                warning!(
                    "This replica panicked sending an error to its master after processing the command '{name}' (propagation-error-behavior). Start it without its data files, so that it copies the master's data anew."
                );
                std::process::abort();
            }
        }
    }

    /// Waits for an event on the connection: it is established, has bytes to read, or has room to write.
    async fn next_event(&mut self) -> Event {
        poll_fn(|cx| self.poll_event(cx)).await
    }

    fn poll_event(&mut self, cx: &mut Context<'_>) -> Poll<Event> {
        if let Some((_, outbox)) = &self.client {
            let mut unwanted = Vec::new();
            while let Poll::Ready(mail) = outbox.poll(cx, &mut unwanted) {
                if matches!(mail, Mail::Close(_)) {
                    return Poll::Ready(Event::Killed);
                }
            }
        }
        let reads = self.listens_to.filter(|_| self.loader.as_ref().is_none_or(Loader::has_room));
        let read_ahead = self.first.read_ahead(cx, self.reads_ahead);
        if let Poll::Ready(event) = self.first.poll(cx, reads == Some(Channel::First)) {
            return Poll::Ready(event);
        }
        match self.second.poll(cx, reads == Some(Channel::Second) || self.second_is_spent) {
            Poll::Ready(_) if self.second_is_spent => self.second = Connection::default(),
            Poll::Ready(Event::Lost(reason)) => {
                return Poll::Ready(Event::Lost(format!("{reason} (second connection)")));
            }
            Poll::Pending if !read_ahead => return Poll::Pending,
            _ => {}
        }
        Poll::Ready(Event::Read)
    }

    fn input_of(&mut self, channel: Channel) -> &mut Vec<u8> {
        match channel {
            Channel::First => &mut self.first.input,
            Channel::Second => &mut self.second.input,
        }
    }
}

/// Whether the node is saving its dataset for the last time: the master's data must not replace it now.
pub(super) fn saves_to_end(core: &Core) -> bool {
    core.engine.figures.facts.process.shutdown == Some(ShutdownPhase::Saves)
}

#[cfg(test)]
mod tests {
    use redoubt_engine::config::Config;

    use super::*;
    use crate::persistence::save::empty_rdb;
    use crate::testing::Stage;

    #[tokio::test]
    async fn a_replica_that_cannot_write_the_snapshot_keeps_its_data() {
        let dir = tempfile::tempdir().expect("a folder").path().join("gone");
        let stage = Stage::new(Config { dir, ..Config::default() });
        stage.run("SET kept 1");
        // No real connection is made: the test plays the master.
        stage.run("REPLICAOF 127.0.0.1 1");
        let mut driver = Driver::new(stage.shared.clone());
        driver.turn();
        let snapshot = {
            let mut core = stage.shared.lock();
            core.engine.replication.handle(clock::monotonic_ms(), Input::Connected);
            empty_rdb(&core, clock::unix_ms(), false)
        };
        driver.first.input = b"+PONG\r\n+OK\r\n+OK\r\n+OK\r\n".to_vec();
        driver.turn();
        driver.first.input =
            format!("+FULLRESYNC {} 1\r\n${}\r\n", "a".repeat(40), snapshot.len()).into_bytes();
        driver.first.input.extend_from_slice(&snapshot);
        driver.turn();
        driver.loader.take().expect("the snapshot came").abandon().await;
        assert_eq!(stage.run("EXISTS kept"), ":1\r\n");
    }
}
