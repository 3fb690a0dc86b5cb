//! A client that keeps replies as they are, and servers that start from the files that a test has written.

use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::process::Child;
use std::time::Duration;

use nix::sys::signal::Signal;
use redoubt_harness::binaries::find_in_path;
use redoubt_harness::ports::PortLease;
use redoubt_harness::{process, wait};
use redoubt_net::blocking::Connection;
use redoubt_net::tls::Certificates;
use redoubt_net::values::{Limits, ReadError};
use redoubt_wire::resp::value::Value;

pub const OURS: &str = env!("CARGO_BIN_EXE_redoubt-sentinel");
const TIMEOUT: Duration = Duration::from_secs(30);

thread_local! {
    /// The ports of the test that runs on this thread.
    static LEASES: RefCell<Vec<PortLease>> = RefCell::default();
}

/// A port that nobody listens on, and that no other test gets until this one ends.
pub fn free_port() -> u16 {
    let lease = PortLease::take().unwrap();
    let port = lease.port();
    LEASES.with_borrow_mut(|leases| leases.push(lease));
    port
}

/// Waits until `done` returns true.
#[track_caller]
pub fn wait_for(what: &str, mut done: impl FnMut() -> bool) {
    wait::blocking_until(&format!("there is {what}"), TIMEOUT, || done().then_some(())).unwrap();
}

/// A connection of a client.
pub struct Client(Connection);

impl Client {
    pub fn connect(port: u16) -> Option<Client> {
        Client::connect_with(port, None)
    }

    /// Connects to `port`, with encryption if `tls` is given.
    pub fn connect_with(port: u16, tls: Option<&Certificates>) -> Option<Client> {
        Connection::open([([127, 0, 0, 1], port).into()], TIMEOUT, Limits::default(), tls).ok().map(Client)
    }

    /// Sends a command whose words are separated by spaces, and returns the reply as text; empty if there is none.
    pub fn say(&mut self, line: &str) -> String {
        fn flat(value: &Value) -> String {
            let joined = |items: &[Value]| items.iter().map(flat).collect::<Vec<_>>().join(" ");
            value.as_slice().map_or_else(|| text(value), joined)
        }
        self.ask(&line.split(' ').collect::<Vec<_>>()).as_ref().map(flat).unwrap_or_default()
    }

    pub fn send(&mut self, words: &[&str]) -> Option<()> {
        self.0.send(words).ok()
    }

    pub fn receive(&mut self) -> Option<Value> {
        match self.0.receive() {
            Err(ReadError::Closed | ReadError::Io(_)) => None,
            reply => Some(reply.expect("RESP")),
        }
    }

    pub fn ask(&mut self, words: &[&str]) -> Option<Value> {
        self.send(words)?;
        self.receive()
    }
}

/// Sends one command on a new connection. Returns `None` if nothing listens on the port.
pub fn ask(port: u16, line: &str) -> Option<Value> {
    Client::connect(port)?.ask(&line.split(' ').collect::<Vec<_>>())
}

pub fn text(value: &Value) -> String {
    match value {
        Value::Integer(n) => n.to_string(),
        other => String::from_utf8_lossy(other.as_bytes().unwrap_or_default()).into_owned(),
    }
}

pub fn texts(value: &Value) -> Vec<String> {
    value.as_slice().unwrap_or_default().iter().map(text).collect()
}

/// The value of a field in a flat map.
pub fn field(value: &Value, name: &str) -> String {
    texts(value).chunks(2).find(|p| p[0] == name).map(|p| p[1].clone()).unwrap_or_default()
}

/// A process that ends with the test.
pub struct Process {
    pub port: u16,
    pub file: PathBuf,
    program: PathBuf,
    process: process::Process,
}

impl Process {
    /// Starts a program, which is looked up on the search path unless it is ours.
    pub fn start(program: &str, port: u16, file: PathBuf) -> Process {
        let program = find_in_path(program).expect(program);
        Process { process: spawn(&program, &file), port, file, program }
    }

    /// Wraps a Sentinel that the test started itself, so that it too ends with the test.
    pub fn adopt(child: Child, port: u16, file: PathBuf) -> Process {
        Process { process: process::Process::adopt(child, OURS.as_ref()), port, file, program: OURS.into() }
    }

    pub fn signal(&self, signal: Signal) {
        self.process.signal(signal).unwrap();
    }

    pub fn kill(&mut self) {
        self.process.kill().unwrap();
    }

    pub fn restart(&mut self) {
        self.process = spawn(&self.program, &self.file);
    }
}

fn spawn(program: &Path, file: &Path) -> process::Process {
    process::Process::spawn(program, &[file.display().to_string()], None, ".".as_ref(), "/dev/null".as_ref())
        .unwrap()
}
