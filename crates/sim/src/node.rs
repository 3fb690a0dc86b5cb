//! A model data node: what a Sentinel sees of a Redis server. It answers PING and INFO, carries
//! hello messages, changes its role in a transaction, pauses its writes, restarts from the role in
//! its file, and is gone, stopped or loading at times.

use std::fmt::Write;

use redoubt_insync::Sickness;
use redoubt_sentinel::core::value::Value;

use super::files::{Files, Folder};
use super::last_copy::Claim;
use super::net::{Command, ConnKey, Message, Way};
use super::replication::{Link, Stream};
use super::time::{MS, SECOND, Us};
use super::world::World;

/// The port of every node.
pub const NODE_PORT: u16 = 6379;

/// The state of a process: running, stopped or dead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Life {
    /// The process is running.
    Running,
    /// The process is stopped by a signal; its kernel goes on.
    Stopped,
    /// There is no process.
    Dead,
}

/// A data node.
#[derive(Debug)]
pub struct Node {
    /// The number of the master whose group the node belongs to.
    pub group: usize,
    /// The state of the node's process.
    pub life: Life,
    /// The node's replica priority.
    pub priority: u32,
    /// The master that this node replicates; `None` if it is a master itself.
    pub of: Option<usize>,
    /// The node's master according to its configuration file.
    pub(super) of_on_disk: Option<usize>,
    /// How far the node's data lag behind its master's.
    pub lag: Us,
    /// The node's stream of writes while it is a master.
    pub(super) stream: Stream,
    /// The node's link while it is a replica.
    pub(super) link: Link,
    /// The time until which the node loads its data.
    pub(super) loading_until: Us,
    /// The time until which CLIENT PAUSE holds writes back.
    pub(super) paused_until: Us,
    /// Whether the node models a redis-server.
    pub is_redis: bool,
    /// Whether the node is a master that refuses writes, because of `waits` or `told_until`.
    pub guarded: bool,
    /// Whether `master-rejoin-guard` makes the node wait until the Sentinels confirm it.
    pub(super) waits: bool,
    /// The end of the time for which a replica has told this master that it holds back.
    pub(super) told_until: Option<Us>,
    /// The end of the node's last guarded period.
    pub(super) guarded_until: Us,
    /// Whether the node was confirmed or promoted as master in this run, not just started as one.
    pub(super) is_confirmed: bool,
    /// Whether the node's data were declared a restore in this run.
    pub(super) is_restored: bool,
    /// The time since which the node has held back against its master.
    pub(super) held_since: Option<Us>,
    /// Set if the node's master really lacks writes that the node has.
    pub(super) claim: Option<Claim>,
    /// The state that the node keeps with its data.
    pub(super) files: Files,
    /// The folder that the node finds at its next start.
    pub folder: Folder,
    /// Whether the node's next synchronisation fails and leaves it empty.
    pub fails_next_sync: bool,
    /// Whether the node refuses to change its role.
    pub refuses: bool,
    /// The node's offset when it became a master.
    pub promoted_at: u64,
    run_id: u64,
}

impl Node {
    /// Creates a node that has had its role for a long time.
    pub fn new(group: usize, of: Option<usize>, lag: Us, number: u64) -> Self {
        Node {
            group,
            life: Life::Running,
            priority: 100,
            of,
            of_on_disk: of,
            lag,
            stream: Stream::at(1000),
            link: Link::settled(1000),
            loading_until: 0,
            paused_until: 0,
            is_redis: false,
            guarded: false,
            waits: false,
            told_until: None,
            guarded_until: 0,
            is_confirmed: true,
            is_restored: false,
            held_since: None,
            claim: None,
            files: Files::of_group(group),
            folder: Folder::Whole,
            fails_next_sync: false,
            refuses: false,
            promoted_at: 0,
            run_id: number << 32,
        }
    }
}

fn simple(text: &[u8]) -> Value {
    Value::Simple(text.to_vec())
}

/// A loading node's reply to PING and to a change of role.
fn loading() -> Value {
    Value::Error(b"LOADING Redis is loading the dataset in memory".to_vec())
}

fn is(command: &[Vec<u8>], nth: usize, word: &str) -> bool {
    command.get(nth).is_some_and(|w| w.eq_ignore_ascii_case(word.as_bytes()))
}

impl World {
    /// Kills a node's process.
    pub fn kill_node(&mut self, n: usize) {
        self.trace(|w| format!("{} dies", w.node_name(n)));
        self.note_witnesses(n);
        self.nodes[n].life = Life::Dead;
        self.drop_all_servers(self.host_of_node(n));
        self.close_links(n);
        self.replication_changed();
    }

    /// Starts a node's process with the contents of its files.
    pub fn start_node(&mut self, n: usize) {
        self.trace(|w| format!("{} starts", w.node_name(n)));
        let folder = std::mem::take(&mut self.nodes[n].folder);
        let offset = self.load_folder(n, folder);
        self.lift_guard(n);
        self.reset_links_to(n);
        let loading = self.plan.sync / 10;
        let now = self.now;
        let node = &mut self.nodes[n];
        node.life = Life::Running;
        node.run_id += 1;
        node.loading_until = now + loading;
        node.paused_until = 0;
        let of = node.of_on_disk;
        // The role that the node died with may be newer than the one in its file.
        node.of = None;
        node.stream = Stream::at(offset);
        node.held_since = None;
        node.is_restored = folder == Folder::Restore && of.is_none();
        node.is_confirmed = node.is_restored;
        // Only its files tell a node that it was a master.
        let was_master = of.is_none() && !matches!(folder, Folder::Empty | Folder::Restore);
        node.waits = self.plan.rejoin_guard && was_master && !node.is_redis;
        node.guarded = node.waits;
        if of.is_none() {
            self.begin_history(n, offset);
        }
        self.set_role(n, of);
        self.start_store(n);
        self.note_claims(n);
        self.replication_changed();
    }

    /// Stops a node's process, as SIGSTOP does.
    pub fn stop_node(&mut self, n: usize) {
        if self.nodes[n].life == Life::Running {
            self.trace(|w| format!("{} is stopped", w.node_name(n)));
            self.nodes[n].life = Life::Stopped;
            self.replication_changed();
        }
    }

    /// Resumes a node's process, as SIGCONT does.
    pub fn continue_node(&mut self, n: usize) {
        if self.nodes[n].life == Life::Stopped {
            self.trace(|w| format!("{} goes on", w.node_name(n)));
            self.nodes[n].life = Life::Running;
            self.replication_changed();
            self.receive_arrived(self.host_of_node(n));
        }
    }

    /// Makes a node's machine vanish with all that ran on it, so that nobody resets its connections.
    pub fn lose_node(&mut self, n: usize) {
        self.trace(|w| format!("the machine of {} is gone", w.node_name(n)));
        self.note_witnesses(n);
        self.nodes[n].life = Life::Dead;
        self.routes.set_isolated(self.host_of_node(n), true);
        self.replication_changed();
    }

    /// Brings a node's machine back, but not its process.
    pub fn return_node(&mut self, n: usize) {
        self.trace(|w| format!("the machine of {} is back", w.node_name(n)));
        let host = self.host_of_node(n);
        self.routes.set_isolated(host, false);
        self.drop_all_servers(host);
        self.routes_changed();
    }

    /// Runs the commands that have arrived at a node.
    pub(super) fn serve_node(&mut self, n: usize, key: ConnKey, commands: Vec<Command>) {
        for command in commands {
            let Some(conn) = self.conns.get_mut(key).filter(|c| c.server) else { return };
            let reply = match conn.session.queued.as_mut() {
                Some(_) if self.now < self.nodes[n].loading_until && is(&command, 0, "slaveof") => {
                    conn.session.aborted = true;
                    let from = conn.sentinel;
                    self.check_refused(from, n);
                    Some(loading())
                }
                Some(_) if conn.session.aborted && is(&command, 0, "exec") => {
                    conn.session.queued = None;
                    let text = b"EXECABORT Transaction discarded because of previous errors.";
                    Some(Value::Error(text.to_vec()))
                }
                Some(queued) if !is(&command, 0, "exec") => {
                    queued.push(command);
                    Some(simple(b"QUEUED"))
                }
                Some(_) => {
                    let queued = conn.session.queued.take().unwrap_or_default();
                    let replies = queued.iter().map(|c| self.node_command(n, key, c)).collect();
                    Some(Value::Array(replies))
                }
                None if is(&command, 0, "multi") => {
                    conn.session.queued = Some(Vec::new());
                    conn.session.aborted = false;
                    Some(simple(b"OK"))
                }
                None if is(&command, 0, "subscribe") => {
                    conn.session.subscribed = true;
                    None
                }
                None => Some(self.node_command(n, key, &command)),
            };
            self.work(n);
            if let Some(value) = reply {
                self.transmit(key, Way::Back, Message::Reply(value));
            }
        }
    }

    fn node_command(&mut self, n: usize, key: ConnKey, command: &[Vec<u8>]) -> Value {
        if is(command, 0, "ping") {
            return if self.now < self.nodes[n].loading_until {
                loading()
            } else if self.stores.get(n).is_some_and(|store| store.sickness == Some(Sickness::DiskFails)) {
                Value::Error(b"MISCONF Errors writing to the AOF file: No space left on device".to_vec())
            } else {
                simple(b"PONG")
            };
        }
        if is(command, 0, "info") {
            if let Some(s) = self.conns.get(key).map(|conn| conn.sentinel).filter(|_| self.holds_back(n)) {
                self.note_hold_shown(s, n);
            }
            return Value::Bulk(self.info(n).into_bytes());
        }
        if is(command, 0, "publish") {
            return Value::Integer(self.publish(n, command));
        }
        if is(command, 0, "slaveof") || is(command, 0, "replicaof") {
            return if self.now < self.nodes[n].loading_until {
                loading()
            } else {
                self.slaveof(n, key, command)
            };
        }
        if is(command, 0, "config") && is(command, 1, "rewrite") {
            self.nodes[n].of_on_disk = self.nodes[n].of;
        } else if is(command, 0, "client") && is(command, 1, "kill") {
            return Value::Integer(self.kill_clients(n, key, is(command, 3, "pubsub")));
        } else if is(command, 0, "client") && is(command, 1, "pause") {
            let text = command.get(2).and_then(|w| std::str::from_utf8(w).ok());
            let Some(ms) = text.and_then(|t| t.parse::<u64>().ok()) else {
                return Value::Error(b"ERR timeout is not an integer or out of range".to_vec());
            };
            self.nodes[n].paused_until = self.now + ms * MS;
            self.trace(|w| format!("{} pauses its writes for {ms} ms", w.node_name(n)));
            self.replication_changed();
        } else if is(command, 0, "client") && is(command, 1, "unpause") {
            self.nodes[n].paused_until = 0;
            self.trace(|w| format!("{} lets writes go on", w.node_name(n)));
            self.replication_changed();
        }
        simple(b"OK")
    }

    fn slaveof(&mut self, n: usize, key: ConnKey, command: &[Vec<u8>]) -> Value {
        let Some(from) = self.conns.get(key).map(|c| c.sentinel) else { return simple(b"OK") };
        if self.nodes[n].refuses {
            self.trace(|w| format!("{} refuses {}", w.node_name(n), w.sentinel_name(from)));
            self.check_refused(from, n);
            return Value::Error(
                b"NOPERM User sentinel has no permissions to run the 'slaveof' command".to_vec(),
            );
        }
        if is(command, 1, "insync") {
            return self
                .obey(n, &command[2])
                .map_or_else(|why| Value::Error(format!("ERR {why}").into()), |()| simple(b"OK"));
        }
        if is(command, 1, "no") {
            let member = self.stores.get(n).map(|store| &store.member);
            if member
                .is_some_and(|member| member.is_waiting() || (member.is_on() && self.nodes[n].of.is_some()))
            {
                self.check_refused(from, n);
                return Value::Error(b"ERR With an in-sync set only the Sentinels make a master".to_vec());
            }
            self.trace(|w| format!("{} becomes a master, by {}", w.node_name(n), w.sentinel_name(from)));
            self.lift_guard(n);
            self.nodes[n].promoted_at = self.offset(n);
            self.nodes[n].is_confirmed = true;
            self.note_order(from, n, None);
            if self.nodes[n].of.is_some() {
                self.promotions.push((self.now, n));
                self.begin_history(n, self.offset(n));
            }
            self.set_role(n, None);
            self.replication_changed();
            return simple(b"OK");
        }
        let host = command.get(1).map(|w| String::from_utf8_lossy(w)).unwrap_or_default();
        let Some(of) = self.node_at(&host) else {
            return Value::Error(b"ERR no such host".to_vec());
        };
        self.trace(|w| {
            format!("{} follows {}, by {}", w.node_name(n), w.node_name(of), w.sentinel_name(from))
        });
        if self.nodes[n].of.is_none() && self.nodes[of].of.is_none() {
            self.lost_writes += self.offset(n).saturating_sub(self.nodes[of].promoted_at);
        }
        self.lift_guard(n);
        self.nodes[n].is_restored = false;
        self.note_order(from, n, Some(of));
        self.set_role(n, Some(of));
        simple(b"OK")
    }

    pub(super) fn lift_guard(&mut self, n: usize) {
        let node = &mut self.nodes[n];
        (node.waits, node.told_until) = (false, None);
        if std::mem::take(&mut node.guarded) {
            node.guarded_until = self.now;
        }
    }

    fn kill_clients(&mut self, n: usize, by: ConnKey, subscribers: bool) -> i64 {
        let host = self.host_of_node(n);
        let mut killed = 0;
        for key in self.accepted[host].clone() {
            let subscribed = self.conns.get(key).is_some_and(|c| c.session.subscribed);
            if key != by && subscribed == subscribers {
                self.drop_server(key);
                killed += 1;
            }
        }
        killed
    }

    /// Runs a PUBLISH on a node. Returns the number of receivers.
    pub fn publish(&mut self, n: usize, command: &[Vec<u8>]) -> i64 {
        let [_, channel, text] = command else { return 0 };
        let run_id = format!("{:040x},", self.nodes[n].run_id);
        if channel == b"__sentinel__:confirm" && self.nodes[n].guarded && text.starts_with(run_id.as_bytes())
        {
            self.trace(|w| format!("{} is confirmed", w.node_name(n)));
            self.nodes[n].is_confirmed = true;
            self.lift_guard(n);
            self.replication_changed();
        }
        self.nodes[n].files.is_supervised |= channel == b"__sentinel__:watch";
        let mut heard = 0;
        for at in 0..self.accepted[self.host_of_node(n)].len() {
            let key = self.accepted[self.host_of_node(n)][at];
            if self.conns.get(key).is_some_and(|c| c.session.subscribed) {
                let parts = [b"message".to_vec(), channel.clone(), text.clone()];
                let message = Value::Array(parts.into_iter().map(Value::Bulk).collect());
                self.transmit(key, Way::Back, Message::Reply(message));
                heard += 1;
            }
        }
        heard
    }

    fn info(&self, n: usize) -> String {
        let node = &self.nodes[n];
        let mut text = format!("run_id:{:040x}\r\n", node.run_id);
        let offset = self.offset(n);
        let told = match node.of {
            None => self.info_of_master(n, offset, &mut text),
            Some(of) => self.info_of_replica(n, of, offset, &mut text),
        };
        told.expect("a string takes everything");
        text.extend(self.stores.get(n).map(|store| store.member.status().to_string()));
        text.extend(self.is_blank(n).then_some("insync_blank:1\r\n"));
        text
    }

    fn info_of_master(&self, n: usize, offset: u64, text: &mut String) -> std::fmt::Result {
        text.write_str("role:master\r\n")?;
        if self.nodes[n].guarded {
            text.write_str("master_rejoin_guard:waiting\r\n")?;
        }
        if self.nodes[n].told_until.is_some() {
            text.write_str("master_forgot:1\r\n")?;
        }
        if self.nodes[n].is_restored {
            text.write_str("master_restored:1\r\n")?;
        }
        let mut count = 0;
        for r in (0..self.nodes.len()).filter(|r| self.nodes[*r].of == Some(n) && self.link_up(*r)) {
            let at = self.offset(r);
            let host = self.node_host_name(r);
            write!(text, "slave{count}:ip={host},port={NODE_PORT},state=online,offset={at},lag=0\r\n")?;
            count += 1;
        }
        write!(text, "connected_slaves:{count}\r\nmaster_repl_offset:{offset}\r\n")?;
        self.info_of_history(n, text)
    }

    fn info_of_history(&self, n: usize, text: &mut String) -> std::fmt::Result {
        let node = &self.nodes[n];
        let (id, before) = match self.stores.get(n) {
            // The nodes with a store share one replication id, except a master that waits after its start.
            Some(store) if node.guarded => (node.run_id, Some((node.files.history, store.offset()))),
            _ => (node.files.history, self.histories.before(node.files.history)),
        };
        write!(text, "master_replid:{id:040x}\r\n")?;
        let Some((id, end)) = before else { return Ok(()) };
        write!(text, "master_replid2:{id:040x}\r\nsecond_repl_offset:{}\r\n", end + 1)
    }

    fn info_of_replica(&self, n: usize, of: usize, offset: u64, text: &mut String) -> std::fmt::Result {
        let (host, up) = (self.node_host_name(of), self.link_up(n));
        write!(
            text,
            "role:slave\r\nmaster_host:{host}\r\nmaster_port:{NODE_PORT}\r\nmaster_link_status:{}\r\n\
             slave_repl_offset:{offset}\r\nslave_priority:{}\r\nreplica_announced:1\r\n",
            if up { "up" } else { "down" },
            self.nodes[n].priority,
        )?;
        if !up {
            write!(text, "master_link_down_since_seconds:{}\r\n", self.link_down_for(n) / SECOND)?;
        }
        if self.holds_back(n) {
            text.write_str("master_sync_held:master-forgot\r\n")?;
        }
        if self.nodes[n].link.is_copying(self.now) {
            text.write_str("master_sync_in_progress:1\r\n")?;
        }
        write!(text, "connected_slaves:0\r\nmaster_repl_offset:{offset}\r\n")?;
        self.info_of_history(n, text)
    }
}
