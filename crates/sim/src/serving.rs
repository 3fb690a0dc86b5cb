//! The connections that a Sentinel serves. It takes one command of each at a time, and its replies leave in order.

use redoubt_sentinel::core::{ClientId, Input};
use redoubt_wire::resp::reply::Protocol;
use redoubt_wire::resp::value::{Value, decode};

use super::checks::Rule;
use super::net::{Asked, Command, ConnKey, Message, Session, Way};
use super::sentinel::EXTERNAL;
use super::world::World;

impl World {
    /// Passes commands to a Sentinel.
    pub(super) fn serve_sentinel(&mut self, s: usize, key: ConnKey, commands: Vec<Command>) {
        let Some(conn) = self.conns.get_mut(key) else { return };
        conn.session.waiting.extend(commands);
        self.serve_waiting(s, key);
    }

    fn serve_waiting(&mut self, s: usize, key: ConnKey) {
        loop {
            let Some(conn) = self.conns.get_mut(key).filter(|c| c.session.asked.is_none()) else { return };
            let from = conn.sentinel;
            let Some(command) = conn.session.waiting.pop_front() else { return };
            let is = |name: &[u8]| command.first().is_some_and(|word| word.eq_ignore_ascii_case(name));
            if !is(b"sentinel") && !is(b"publish") {
                let text: &[u8] = if is(b"ping") { b"PONG" } else { b"OK" };
                conn.session.unsent.push_back((Asked { about: None }, Some(Value::Simple(text.to_vec()))));
                self.send_replies(s, key);
                continue;
            }
            let about = self.question_about(&command);
            if let Some(conn) = self.conns.get_mut(key) {
                conn.session.asked = Some(Asked { about });
            }
            self.check_asked(from, about, &command);
            let client = ClientId(key.number());
            self.input(s, Input::Command { client, argv: command, protocol: Protocol::Resp2 });
        }
    }

    /// The master that IS-MASTER-DOWN-BY-ADDR is about.
    fn question_about(&self, command: &[Vec<u8>]) -> Option<usize> {
        let [_, subcommand, host, ..] = command else { return None };
        let about_master = subcommand.eq_ignore_ascii_case(b"is-master-down-by-addr");
        let node = self.node_at(std::str::from_utf8(host).ok().filter(|_| about_master)?)?;
        Some(self.servers[node].group)
    }

    pub(super) fn reply(&mut self, s: usize, client: ClientId, bytes: &[u8]) {
        if let Some(value) = self.for_a_connection(client, bytes) {
            self.end_command(s, client, Some(value));
        }
    }

    pub(super) fn hold_vote(&mut self, s: usize, client: ClientId) {
        self.end_command(s, client, None);
    }

    pub(super) fn release_vote(&mut self, s: usize, client: ClientId, bytes: &[u8]) {
        let Some(value) = self.for_a_connection(client, bytes) else { return };
        let Some((key, session)) = self.session_of(client) else { return };
        match session.unsent.front_mut() {
            Some((_, place @ None)) => *place = Some(value),
            _ => return self.violated(Rule::Sound, "a vote was released that was not held".into()),
        }
        self.send_replies(s, key);
    }

    /// Decodes a reply. One to the simulator's own client is stored instead of returned.
    fn for_a_connection(&mut self, client: ClientId, bytes: &[u8]) -> Option<Value> {
        let Ok(Some((value, _))) = decode(bytes) else {
            self.violated(Rule::Sound, "a reply that is not RESP".into());
            return None;
        };
        if client.0 & EXTERNAL == 0 {
            return Some(value);
        }
        self.replies.insert(client.0, value);
        None
    }

    fn session_of(&mut self, client: ClientId) -> Option<(ConnKey, &mut Session)> {
        if client.0 & EXTERNAL != 0 {
            return None;
        }
        let key = ConnKey::of_number(client.0);
        Some((key, &mut self.conns.get_mut(key).filter(|conn| conn.server)?.session))
    }

    /// Queues the reply to the current command, or its place, and goes on with the next command.
    fn end_command(&mut self, s: usize, client: ClientId, reply: Option<Value>) {
        let Some((key, session)) = self.session_of(client) else { return };
        let asked = session.asked.take().unwrap_or(Asked { about: None });
        session.unsent.push_back((asked, reply));
        self.send_replies(s, key);
        self.serve_waiting(s, key);
    }

    /// Sends the replies that stand before the first vote that is held.
    fn send_replies(&mut self, s: usize, key: ConnKey) {
        while let Some(conn) = self.conns.get_mut(key)
            && let Some((asked, Some(value))) = conn.session.unsent.pop_front_if(|(_, reply)| reply.is_some())
        {
            let message = match asked.about {
                Some(m) => {
                    self.check_vote(s, m, &value);
                    Message::Answer(m, value)
                }
                None => Message::Reply(value),
            };
            self.transmit(key, Way::Back, message);
        }
    }
}
