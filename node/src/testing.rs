//! A node without listeners, for tests of the code that serves its clients.

use std::sync::Arc;

use redoubt_engine::Engine;
use redoubt_engine::config::Config;
use redoubt_engine::session::ClientId;
use redoubt_keyspace::Trash;
use redoubt_wire::quoting::split;
use redoubt_wire::resp::reply::{Protocol, Reply};
use redoubt_wire::service::{LOADING, Service};
use tokio::net::UnixStream;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use crate::buffers::hold::Hold;
use crate::clock;
use crate::connection::{ClientHandle, Connection};
use crate::shared::{Control, Shared};

/// A test node: the state that its connections share, and the ends of its channels.
#[derive(Debug)]
pub struct Stage {
    /// The shared state, as connections have it.
    pub shared: Arc<Shared>,
    _control: UnboundedReceiver<Control>,
    _trash: UnboundedReceiver<Vec<Trash>>,
}

impl Stage {
    /// An empty node with these directives.
    pub fn new(config: Config) -> Stage {
        let service = Service::start(config.supervised, LOADING);
        let (control, requests) = unbounded_channel();
        let (trash, garbage) = unbounded_channel();
        let engine = Engine::new(config, 1, clock::monotonic_ns);
        let shared = Arc::new(Shared::new(engine, None, service, control, trash));
        Stage { shared, _control: requests, _trash: garbage }
    }

    /// A connection that nobody serves yet, its client's id, and the client's end of the socket.
    pub fn connect(&self) -> (Connection<UnixStream>, ClientId, UnixStream) {
        let (ours, theirs) = UnixStream::pair().expect("a pair of sockets");
        let (id, outbox) = self.shared.lock().connect("/client:0", "/node:0", -1, clock::unix_ms());
        let client = ClientHandle { shared: self.shared.clone(), id };
        (Connection::new(client, ours, outbox), id, theirs)
    }

    /// Runs a command line as another client, and returns its encoded reply.
    pub fn run(&self, line: &str) -> String {
        self.run_held(line).0
    }

    /// Like [`Stage::run`], and also returns the hold that the reply would wait for.
    pub fn run_held(&self, line: &str) -> (String, Option<Hold>) {
        let words = split(line.as_bytes()).expect("balanced quotes");
        let args: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
        let mut reply = Reply::new(Protocol::Resp2);
        let mut core = self.shared.lock();
        let (id, _) = core.connect("/other:0", "/node:0", -1, clock::unix_ms());
        let mut batch = core.engine.begin(id, clock::unix_ms()).expect("it is connected");
        batch.execute(&args, &mut reply);
        drop(batch);
        let hold = self.shared.deliver(&mut core).hold;
        core.disconnect(id);
        (String::from_utf8_lossy(&reply.buf).into_owned(), hold)
    }
}

/// Starts `work` on a thread, and returns when that thread sleeps, as it does while it waits for a lock.
pub(crate) fn start_until_asleep<'s>(scope: &'s std::thread::Scope<'s, '_>, work: impl FnOnce() + Send + 's) {
    let (name, named) = std::sync::mpsc::channel();
    scope.spawn(move || {
        name.send(std::fs::canonicalize("/proc/thread-self").expect("Linux has it")).expect("it is awaited");
        work();
    });
    let stat = named.recv().expect("the thread starts").join("stat");
    while !std::fs::read_to_string(&stat).expect("the thread waits").contains(") S ") {
        std::thread::yield_now();
    }
}
