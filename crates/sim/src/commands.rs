//! The commands that Sentinels send to a data node: PING and INFO, hello messages, changes of its role in a transaction, and
//! pauses of its writes.

use redoubt_insync::{Order, Sickness, Step};
use redoubt_replication::role::ReplicaSettings;
use redoubt_sentinel::core::value::Value;

use super::net::{Command, ConnKey, Message, Way};
use super::time::MS;
use super::world::World;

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
    /// Runs the commands that have arrived at a node.
    pub(super) fn serve_node(&mut self, n: usize, key: ConnKey, commands: Vec<Command>) {
        for command in commands {
            let Some(conn) = self.conns.get_mut(key).filter(|c| c.server) else { return };
            let reply = match conn.session.queued.as_mut() {
                Some(_) if self.nodes[n].is_loading() && is(&command, 0, "slaveof") => {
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
            self.nodes[n].settle(self.now);
            self.carry_out_node(n);
            if let Some(value) = reply {
                self.transmit(key, Way::Back, Message::Reply(value));
            }
        }
    }

    fn node_command(&mut self, n: usize, key: ConnKey, command: &[Vec<u8>]) -> Value {
        if is(command, 0, "ping") {
            return if self.nodes[n].is_loading() {
                loading()
            } else if self.nodes[n].sickness == Some(Sickness::DiskFails) {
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
            return if self.nodes[n].is_loading() { loading() } else { self.slaveof(n, key, command) };
        }
        if is(command, 0, "config") && is(command, 1, "rewrite") {
            let node = &mut self.nodes[n];
            node.config.master =
                node.repl.link().map(|link| (link.config().host.clone(), link.config().port));
        } else if is(command, 0, "client") && is(command, 1, "kill") {
            return Value::Integer(self.kill_clients(n, key, is(command, 3, "pubsub")));
        } else if is(command, 0, "client") && is(command, 1, "pause") {
            let text = command.get(2).and_then(|w| std::str::from_utf8(w).ok());
            let Some(ms) = text.and_then(|t| t.parse::<u64>().ok()) else {
                return Value::Error(b"ERR timeout is not an integer or out of range".to_vec());
            };
            self.nodes[n].paused_until = self.now + ms * MS;
            self.trace(|w| format!("{} pauses its writes for {ms} ms", w.node_name(n)));
        } else if is(command, 0, "client") && is(command, 1, "unpause") {
            self.nodes[n].paused_until = 0;
            self.trace(|w| format!("{} lets writes go on", w.node_name(n)));
        }
        simple(b"OK")
    }

    fn slaveof(&mut self, n: usize, key: ConnKey, command: &[Vec<u8>]) -> Value {
        let Some(from) = self.conns.get(key).map(|c| c.sentinel) else { return simple(b"OK") };
        if self.servers[n].refuses {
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
            let member = self.nodes[n].member();
            if member.is_waiting() || (member.is_on() && !self.nodes[n].is_master()) {
                self.check_refused(from, n);
                return Value::Error(b"ERR With an in-sync set only the Sentinels make a master".to_vec());
            }
            self.trace(|w| format!("{} becomes a master, by {}", w.node_name(n), w.sentinel_name(from)));
            self.servers[n].promoted_at = self.nodes[n].offset();
            self.note_order(n, None);
            if !self.nodes[n].is_master() {
                self.promotions.push((self.now, n));
            }
            self.nodes[n].promote(self.now);
            self.carry_out_node(n);
            return simple(b"OK");
        }
        let host = command.get(1).map(|w| String::from_utf8_lossy(w)).unwrap_or_default();
        let Some(of) = self.node_at(&host) else {
            return Value::Error(b"ERR no such host".to_vec());
        };
        self.trace(|w| {
            format!("{} follows {}, by {}", w.node_name(n), w.node_name(of), w.sentinel_name(from))
        });
        if self.nodes[n].is_master() && self.nodes[of].is_master() {
            self.lost_writes += self.nodes[n].data.changes_beyond(&self.nodes[of].holds());
        }
        self.note_order(n, Some(of));
        self.follow(n, of, true);
        simple(b"OK")
    }

    /// Handles the order `SLAVEOF INSYNC` on a node.
    fn obey(&mut self, n: usize, text: &[u8]) -> Result<(), String> {
        let order = Order::parse(&String::from_utf8_lossy(text)).expect("Sentinels send sound orders");
        let obeyed = self.nodes[n].obey(self.now, &order);
        self.trace(|w| format!("{} is ordered {order}: {obeyed:?}", w.node_name(n)));
        if let (Ok(()), Step::Tell { settings, .. }) = (&obeyed, &order.step) {
            self.note_told_losses(n);
            if settings.is_on() {
                self.check_told(order.epoch);
            }
        }
        obeyed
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
        let run_id = format!("{:040x},", self.servers[n].run_id);
        let node = &mut self.nodes[n];
        match channel.as_slice() {
            _ if node.config.is_redis() => {}
            b"__sentinel__:confirm" if node.is_master() && text.starts_with(run_id.as_bytes()) => {
                node.repl.feed.confirm("confirmed by a Sentinel");
            }
            b"__sentinel__:watch" => node.repl.note_sentinel(),
            _ => {}
        }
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
        let mut text =
            format!("run_id:{:040x}\r\nloading:{}\r\n", self.servers[n].run_id, u8::from(node.is_loading()));
        let settings = ReplicaSettings { priority: node.config.priority, read_only: true, announced: true };
        node.repl.info(node.clock_ms(self.now), settings).format(&mut text);
        if self.plan.insync.is_some() {
            text += &node.member().status().to_string();
        }
        let awaits_set = node.config.insync.is_on() && !node.member().is_on();
        if awaits_set && !node.is_loading() && node.data.is_empty() {
            text += "insync_blank:1\r\n";
        }
        text
    }
}
