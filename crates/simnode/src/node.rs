//! A node as a whole: its orders, its timers, and the loop that carries out what the real state machines ask for.

use std::collections::VecDeque;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use redoubt_insync::{CopyId, Member, Ms, Order, Receipt, Settings, Sickness, Step};
use redoubt_replication::failover::{FailoverRequest, FailoverStep};
use redoubt_replication::hold::Standing;
use redoubt_replication::info::{FailoverState, LinkState};
use redoubt_replication::recorder::Recorder;
use redoubt_replication::role::{Directives, Replication};
use redoubt_simkit::time::{Clock, MS, Us};

use crate::clients::Waiting;
use crate::feeding::Feeding;
use crate::following::Following;
use crate::inbox::Inbox;
use crate::start::Load;
use crate::syncing::Syncing;
use crate::{Config, Data, Datasets, Disk, Packet, Reply, Word};

/// Something that a node's world has to do, or to check.
#[derive(Debug)]
pub enum Output {
    /// Send the packet to the node at this host and port, if there is one.
    Connect((String, u16), Packet),
    /// Send the packet to the node with this number.
    Send(usize, Packet),
    /// A client gets its reply, or an error in its place.
    Reply(Reply),
    /// The node, a replica, gives up its `copy` with the data that it `had`, for a snapshot or for those at a fork.
    Replace {
        copy: CopyId,
        had: Data,
        by: Data,
        is_set_aside: bool,
    },
    /// The node wakes its Sentinels.
    Wake,
    Log(String),
}

/// A data node on its machine. The state of a process that has ended stays visible until the next start.
#[derive(Debug)]
pub struct Node {
    pub config: Config,
    pub disk: Disk,
    pub repl: Replication,
    /// The data in memory.
    pub data: Data,
    /// The node's id in a cluster.
    pub id: Option<String>,
    /// In a cluster: whether the node may be promoted, and whether its master has answered on the bus.
    pub standing: Option<(bool, bool)>,
    /// The trouble that the node has noticed. It outlasts the process, and holds up the disk.
    pub sickness: Option<Sickness>,
    /// Clients' writes wait until then.
    pub paused_until: Us,
    /// The master's stream reaches this node so much later.
    pub lag: Us,
    /// The next replica that asks to continue finds its offset no longer in the backlog.
    pub lacks_backlog: bool,
    /// Snapshots fail, both those that the node makes and those that it loads.
    pub fails_syncs: bool,
    /// The most bytes of the stream that are on their way to one replica; see [`Node::note_delivery`].
    pub window: usize,
    pub(crate) number: usize,
    pub(crate) now: Us,
    pub(crate) is_running: bool,
    /// The process has followed a master's stream.
    pub(crate) was_linked: bool,
    pub(crate) rng: StdRng,
    pub(crate) datasets: Datasets,
    /// The load that keeps clients away, and when it ends.
    pub(crate) load: Option<(Us, Load)>,
    pub(crate) recorder: Recorder,
    pub(crate) syncing: Syncing,
    pub(crate) feeding: Feeding,
    pub(crate) following: Following,
    pub(crate) waiting: Waiting,
    pub(crate) outputs: VecDeque<Output>,
    /// The number of connections that the node has made.
    pub(crate) connections: u64,
    clock: Clock,
    inbox: Inbox,
    /// The time for which the world has been asked to call [`Node::work`].
    wakes_at: Us,
}

impl Node {
    /// A node with an empty disk, which has not been started.
    pub fn new(number: usize, config: Config, clock: Clock, seed: u64, datasets: &Datasets) -> Node {
        let mut rng = StdRng::seed_from_u64(seed);
        Node {
            config,
            disk: Disk::default(),
            repl: Replication::new(0, Directives::default(), StdRng::from_rng(&mut rng)),
            data: Data::default(),
            id: None,
            standing: None,
            sickness: None,
            paused_until: 0,
            lag: 0,
            lacks_backlog: false,
            fails_syncs: false,
            window: usize::MAX,
            number,
            now: 0,
            is_running: false,
            was_linked: false,
            rng,
            datasets: datasets.clone(),
            load: None,
            recorder: Recorder::default(),
            syncing: Syncing::default(),
            feeding: Feeding::default(),
            following: Following::default(),
            waiting: Waiting::default(),
            outputs: VecDeque::new(),
            connections: 0,
            clock,
            inbox: Inbox::default(),
            wakes_at: 0,
        }
    }

    /// The node's part in the in-sync set.
    pub fn member(&self) -> &Member {
        &self.repl.feed.insync
    }

    /// The replication offset.
    pub fn offset(&self) -> u64 {
        self.repl.feed.lineage().offset()
    }

    pub fn is_master(&self) -> bool {
        self.repl.link().is_none()
    }

    /// Whether the node is a replica that follows its master's stream.
    pub fn is_linked(&self) -> bool {
        self.is_running && self.repl.link().is_some_and(|link| link.state() == LinkState::Connected)
    }

    pub fn is_loading(&self) -> bool {
        self.load.is_some()
    }

    /// The time that the node's clock shows at `now`.
    pub fn clock_ms(&self, now: Us) -> Ms {
        self.clock.read_ms(now)
    }

    pub fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// Takes a packet that arrives `at` some time, or after those that its connection still carries.
    pub fn post(&mut self, at: Us, packet: Packet) {
        let is_stream = self.following.has(packet.connection) && self.is_linked();
        self.inbox.add(if is_stream { at + self.lag } else { at }, packet);
    }

    /// Whether packets have arrived that the node has not taken, since their route was cut or the process stood still.
    pub fn has_arrivals(&self, now: Us) -> bool {
        self.inbox.has_arrivals(now)
    }

    /// Drops the packets of a node whose kernel can no longer repeat them.
    pub fn lose_packets_of(&mut self, sender: usize) {
        self.inbox.lose(sender);
        // A replica that waits for an answer sends nothing that a rebooted kernel could reset. It gives up after
        // `repl-timeout`, which a run does not sit out.
        for (from, connection) in self.following.connections() {
            if from == sender && !self.is_linked() {
                self.inbox.add(self.now, Packet { from, connection, word: Word::Closed });
            }
        }
    }

    /// The time at which the world has to call [`Node::work`], unless it has been asked for an earlier one.
    pub fn next_wake(&mut self, now: Us) -> Option<Us> {
        let timer = self.next_timer(now).map(|at| if at > now { at } else { now + MS });
        let at = timer.into_iter().chain(self.inbox.next_at(now)).min()?;
        if self.wakes_at > now && self.wakes_at <= at {
            return None;
        }
        self.wakes_at = at;
        Some(at)
    }

    fn next_timer(&self, now: Us) -> Option<Us> {
        if !self.is_running {
            return None;
        }
        let load_ends = self.load.as_ref().map(|(until, _)| *until);
        if self.repl.is_starting() {
            return load_ends;
        }
        let now_ms = self.clock_ms(now);
        let member_ms = self.member().tick_ms(now_ms).map(|ms| now_ms + ms);
        let due_ms = member_ms.into_iter().chain(self.repl.poll_timeout()).min();
        let pause_ends = (self.paused_until > now).then_some(self.paused_until);
        let due = due_ms.map(|ms| self.clock.when_ms(ms, now));
        [due, load_ends, pause_ends, self.feeding.next_timer(), self.next_file_timer(now)]
            .into_iter()
            .flatten()
            .min()
    }

    /// Handles the packets that have arrived from nodes whose route `is_open`, and then the timers that are due. Without a
    /// process, the kernel answers.
    pub fn work(&mut self, now: Us, is_open: impl Fn(usize) -> bool) {
        self.now = now;
        self.finish_load();
        while let Some(packet) = self.inbox.take(now, &is_open) {
            if matches!(packet.word, Word::Closed) {
                // A real node may read the end of a connection in a later batch than its last acknowledgement.
                self.settle(now);
            }
            if self.following.has(packet.connection) {
                self.take_from_master(packet);
            } else {
                self.take_from_replica(packet);
            }
            self.carry_out_replication();
        }
        if !self.is_running {
            return;
        }
        self.finish_snapshot();
        let now_ms = self.now_ms();
        if !self.repl.is_starting() && self.repl.poll_timeout().is_some_and(|at| at <= now_ms) {
            self.repl.handle_timeout(now_ms);
        }
        self.settle(now);
    }

    /// REPLICAOF, from a person, or from a Sentinel or the cluster's bus, whose orders end no hold.
    pub fn follow(&mut self, now: Us, master: (String, u16), is_supervisor: bool) {
        self.now = now;
        let (now_ms, link) = (self.now_ms(), self.config.link(master));
        if self.repl.link().is_some_and(|old| *old.config() == link) {
            self.repl.follow_again(now_ms, "a client", is_supervisor);
        } else {
            self.repl.follow(now_ms, link);
            if is_supervisor && self.id.is_none() {
                self.repl.note_replaced();
            }
        }
        self.settle(now);
    }

    /// REPLICAOF NO ONE.
    pub fn promote(&mut self, now: Us) {
        self.now = now;
        if !self.repl.promote(self.now_ms()) {
            self.repl.feed.confirm("an order");
        }
        self.settle(now);
    }

    /// A person's REPLICAOF NO ONE, which ends an automatic set on a node that is not its serving master. Returns whether it has.
    pub fn take_over(&mut self, now: Us) -> bool {
        let (end, is_master) = (self.offset(), self.is_master());
        let member = &mut self.repl.feed.insync;
        let ends_set = !member.is_free_to_promote(is_master) && member.may_take_over();
        if ends_set && !self.repl.is_starting() {
            self.repl.feed.insync.take_over(end);
            self.promote(now);
            return true;
        }
        false
    }

    /// Carries out the order of an in-sync set's leader.
    ///
    /// # Errors
    /// The reason why the node refuses.
    pub fn obey(&mut self, now: Us, order: &Order) -> Result<(), String> {
        self.now = now;
        if self.repl.is_starting() {
            return Err("this node is loading".into());
        }
        let (now_ms, end) = (self.now_ms(), self.offset());
        self.repl.feed.insync.obey(now_ms, end, order)?;
        match order.step {
            Step::Tell { .. } => self.repl.feed.confirm("it was told its in-sync set"),
            Step::End(_) => {}
            _ => _ = self.repl.promote(now_ms),
        }
        Ok(())
    }

    /// CONFIG SET of the in-sync set's directives.
    pub fn configure(&mut self, settings: Settings) {
        self.config.insync = settings;
        self.repl.feed.insync.configure(settings);
    }

    /// FAILOVER, without an in-sync set.
    ///
    /// # Errors
    /// The text of the error reply.
    pub fn fail_over(&mut self, now: Us, request: FailoverRequest) -> Result<(), &'static str> {
        self.now = now;
        self.repl.start_failover(self.now_ms(), self.offset(), request)
    }

    /// FAILOVER ABORT.
    pub fn abort_failover(&mut self, now: Us) {
        self.now = now;
        if let Some(step) = self.repl.abort_failover() {
            self.take_failover_step(step);
        }
    }

    /// Closes the connections to the node's master and to its replicas.
    pub fn close_links(&mut self, now: Us) {
        self.now = now;
        self.lose_link();
        self.repl.feed.disconnect_replicas(self.now_ms());
        self.settle(now);
    }

    /// Whether clients' writes have to wait.
    pub fn is_paused(&self, now: Us) -> bool {
        now < self.paused_until || self.repl.failover_state() != FailoverState::NoFailover
    }

    /// Does what the real node does after each batch. A world calls this after it has changed the node's fields.
    pub fn settle(&mut self, now: Us) {
        self.now = now;
        if !self.is_running {
            return;
        }
        self.repl.feed.insync.set_priority(self.config.priority);
        self.carry_out_replication();
        if !self.is_loading_files() {
            self.settle_member();
        }
        let receipt = self.member().receipt(self.offset());
        let committed = self.committed_offset().unwrap_or(u64::MAX);
        self.repl.set_receipt(receipt.map(|it| Receipt { offset: it.offset.min(committed), ..it }));
        self.carry_out_link();
        self.feed_replicas();
    }

    fn carry_out_replication(&mut self) {
        if !self.is_running {
            return;
        }
        while let Some(step) = self.repl.failover_step(self.now_ms(), self.offset()) {
            self.take_failover_step(step);
        }
        self.repl.feed.set_paused(self.is_paused(self.now));
        if let Some(fork) = self.repl.take_fork() {
            self.go_back(fork);
        }
        self.carry_out_feed();
        self.carry_out_link();
    }

    fn take_failover_step(&mut self, step: FailoverStep) {
        match step {
            FailoverStep::Follow(host, port) => {
                self.repl.follow(self.now_ms(), self.config.link((host, port)))
            }
            FailoverStep::Refused => _ = self.repl.promote(self.now_ms()),
            FailoverStep::Done | FailoverStep::GivenUp => {}
        }
    }

    /// Brings the node's part in the set up to date, and carries out its outputs.
    fn settle_member(&mut self) {
        use redoubt_insync::Output::{Adopt, Beat, Kept, Notice, Void, Wake, Warning};
        let is_linked = self.is_linked();
        let member = &mut self.repl.feed.insync;
        member.set_sickness(self.sickness);
        if is_linked {
            member.note_synchronised();
            self.was_linked = true;
        }
        self.update_member();
        while let Some(output) = self.repl.feed.insync.poll_output() {
            match output {
                Kept(place) => self.release_replies(place),
                Void => self.void_replies(),
                Beat(beat) if self.is_master() => {
                    let now_ms = self.now_ms();
                    self.repl.feed.append_beat(now_ms, beat, now_ms);
                    self.update_member();
                }
                Beat(_) => {}
                Wake => self.outputs.push_back(Output::Wake),
                Adopt(settings) => self.config.insync = settings,
                Notice(text) | Warning(text) => self.outputs.push_back(Output::Log(text)),
            }
        }
        self.release_replies(self.waiting.kept);
        self.settle_doubts();
    }

    fn update_member(&mut self) {
        self.keep_files();
        if !self.member().is_idle() {
            self.repl.feed.update_insync(self.now_ms());
            self.drive_syncs();
        }
    }

    /// The facts on which a replica decides whether it keeps its data.
    pub(crate) fn own_standing(&self) -> Standing {
        let (may_be_promoted, master_answered) = self.standing.unwrap_or((self.config.priority > 0, false));
        Standing { has_data: !self.data.is_empty(), may_be_promoted, master_answered }
    }

    pub(crate) fn now_ms(&self) -> Ms {
        self.clock_ms(self.now)
    }

    /// A random time within `most` from now.
    pub(crate) fn soon(&mut self, most: Us) -> Us {
        self.now + self.rng.random_range(1..=most)
    }

    pub(crate) fn send(&mut self, (to, connection): (usize, u64), word: Word) {
        self.outputs.push_back(Output::Send(to, Packet { from: self.number, connection, word }));
    }
}
