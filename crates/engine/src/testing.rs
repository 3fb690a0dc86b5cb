//! An engine with one client, for tests that speak to it in commands.

use redoubt_wire::quoting::split;
use redoubt_wire::resp::reply::{Protocol, Reply};
use redoubt_wire::resp::value::{Value, decode};

use super::Engine;
use super::execute::Executed;
use super::request::{EndOfWait, Output};
use super::session::{ClientId, Session};
use crate::config::Config;

/// An engine, its first client, and the time.
#[derive(Debug)]
pub struct Harness {
    /// The engine under test.
    pub engine: Engine,
    /// The client that [`Harness::run`] speaks for.
    pub client: ClientId,
    /// Unix time of the next command, in ms.
    pub now_ms: i64,
}

impl Default for Harness {
    fn default() -> Self {
        Harness::new()
    }
}

impl Harness {
    /// An empty engine with the default configuration, except that DEBUG is allowed.
    pub fn new() -> Self {
        let enable_debug_command = crate::config::ProtectedAction::Yes;
        let config = Config { enable_debug_command, ..Config::default() };
        let mut engine = Engine::new(config, 1, || 0);
        let now_ms = 1_700_000_000_000;
        let client = engine.connect("127.0.0.1:50001", "127.0.0.1:6379", -1, now_ms);
        Harness { engine, client, now_ms }
    }

    /// Connects another client to the engine.
    pub fn connect(&mut self) -> ClientId {
        self.engine.connect("127.0.0.1:50002", "127.0.0.1:6379", -1, self.now_ms)
    }

    /// The first client's session.
    pub fn session(&self) -> &Session {
        self.engine.clients.sessions.get(self.client).expect("the first client is connected")
    }

    /// Runs one command line, quoted as redis-cli quotes, and returns its encoded reply.
    pub fn run(&mut self, line: &str) -> String {
        self.run_as(self.client, line)
    }

    /// Runs a command line of another client.
    pub fn run_as(&mut self, client: ClientId, line: &str) -> String {
        let words = split(line.as_bytes()).expect("balanced quotes");
        let args: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
        String::from_utf8_lossy(&self.run_args(client, &args)).into_owned()
    }

    /// Runs a command line and returns its effects, without SELECT: `MULTI; DEL a; SET b 1; EXEC`.
    pub fn effects_of(&mut self, line: &str) -> String {
        self.engine.effects.set_wanted(true);
        self.engine.effects.clear();
        self.run(line);
        let (mut bytes, mut effects) = (self.engine.effects.bytes(), Vec::new());
        while let Some((effect, len)) = decode(bytes).expect("effects are RESP") {
            let words = effect.as_slice().expect("a command").iter().filter_map(Value::as_bytes);
            effects.push(words.map(String::from_utf8_lossy).collect::<Vec<_>>().join(" "));
            bytes = &bytes[len..];
        }
        self.engine.effects.clear();
        effects.retain(|effect| !effect.starts_with("SELECT "));
        effects.join("; ")
    }

    /// The replies that have ended clients' waits since the last call, in order.
    pub fn answers(&mut self) -> Vec<(ClientId, String)> {
        let answer = |output| match output {
            Output::Unblock { client, how: EndOfWait::Answer(bytes) } => {
                Some((client, String::from_utf8_lossy(&bytes).into_owned()))
            }
            _ => None,
        };
        self.engine.take_outputs().into_iter().filter_map(answer).collect()
    }

    /// All bytes for clients outside of their batches since the last call, in order. Any other output is a fault.
    pub fn mail(&mut self) -> Vec<(ClientId, String)> {
        let mut mail = Vec::new();
        let mut add = |client, bytes: &[u8]| mail.push((client, String::from_utf8_lossy(bytes).into_owned()));
        for output in self.engine.take_outputs() {
            match output {
                Output::Push { client, bytes }
                | Output::Unblock { client, how: EndOfWait::Answer(bytes) } => add(client, &bytes),
                Output::Broadcast { clients, mut messages } => {
                    for session in clients.into_iter().filter_map(|id| self.engine.clients.sessions.get(id)) {
                        add(session.id, messages.encoded(session.protocol));
                    }
                }
                other => panic!("{other:?} is no mail"),
            }
        }
        mail
    }

    /// Runs a command given in arguments.
    pub fn run_args(&mut self, client: ClientId, args: &[&[u8]]) -> Vec<u8> {
        let mut reply = Reply::new(Protocol::Resp2);
        let mut batch = self.engine.begin(client, self.now_ms).expect("the client is connected");
        assert_ne!(batch.execute(args, &mut reply), Executed::Paused);
        // The client takes each reply before it sends its next command.
        (batch.session().is_owed, batch.session().was_refused) = (false, false);
        reply.buf
    }
}
