//! Deployments of real processes for the tests: data nodes and Sentinels on free ports, in a folder that is removed
//! with them.

use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use redoubt_net::blocking::Connection;
use redoubt_net::tls::Certificates;
use redoubt_net::values::{Limits, ReadError};
use redoubt_wire::resp::value::Value;

const SERVER: &str = "redis-server";
pub const OURS: &str = env!("CARGO_BIN_EXE_redoubt-sentinel");
const TIMEOUT: Duration = Duration::from_secs(30);

/// A port that nobody listens on, outside the range from which outgoing connections take theirs.
pub fn free_port() -> u16 {
    for _ in 0..1000 {
        let port = rand::random_range(10_000..32_000);
        if TcpListener::bind(("127.0.0.1", port)).is_ok() {
            return port;
        }
    }
    panic!("no free port");
}

/// Waits until `done` returns true.
pub fn wait_for(what: &str, mut done: impl FnMut() -> bool) {
    let end = Instant::now() + TIMEOUT;
    while !done() {
        assert!(Instant::now() < end, "timed out waiting for {what}");
        std::thread::sleep(Duration::from_millis(2));
    }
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
    child: Child,
}

impl Process {
    pub fn start(program: &str, port: u16, file: PathBuf) -> Process {
        let program = PathBuf::from(program);
        let child = spawn(&program, &file);
        Process { port, file, program, child }
    }

    /// Wraps a process that the test started itself, so that it too ends with the test.
    pub fn adopt(child: Child, port: u16, file: PathBuf) -> Process {
        Process { port, file, program: PathBuf::new(), child }
    }

    pub fn signal(&self, signal: Signal) {
        kill(Pid::from_raw(self.child.id() as i32), signal).expect("our child");
    }

    pub fn kill(&mut self) {
        self.child.kill().expect("our child");
        self.child.wait().expect("our child");
    }

    pub fn restart(&mut self) {
        self.child = spawn(&self.program, &self.file);
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Ignore errors: nothing more can be done if killing the child fails.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn spawn(program: &Path, file: &Path) -> Child {
    let mut command = Command::new(program);
    command.arg(file).stdout(Stdio::null()).stderr(Stdio::null());
    command.spawn().expect("the program starts")
}

/// One master, two replicas, and Sentinels that watch them as `m`.
pub struct Deployment {
    pub nodes: Vec<Process>,
    pub sentinels: Vec<Process>,
    pub folder: tempfile::TempDir,
}

impl Deployment {
    /// Starts a deployment, and returns when all servers know each other. `programs` are the Sentinels' programs;
    /// `lines` go into their files.
    pub fn start(programs: &[&str], lines: &str) -> Deployment {
        let folder = tempfile::tempdir().expect("a folder");
        let mut nodes: Vec<Process> = Vec::new();
        for n in 0..3 {
            let port = free_port();
            let dir = folder.path().join(format!("node{n}"));
            fs::create_dir(&dir).expect("a folder");
            let mut conf = format!(
                "port {port}\nbind 127.0.0.1\nsave \"\"\ndir {}\nrepl-diskless-sync-delay 0\n",
                dir.display()
            );
            if let Some(master) = nodes.first() {
                conf += &format!("replicaof 127.0.0.1 {}\n", master.port);
            }
            let file = dir.join("redis.conf");
            fs::write(&file, conf).expect("a file");
            nodes.push(Process::start(SERVER, port, file));
        }
        for replica in &nodes[1..] {
            wait_for("replication", || info(replica.port).contains("master_link_status:up"));
        }
        let sentinels = programs
            .iter()
            .enumerate()
            .map(|(s, program)| {
                let port = free_port();
                let file = folder.path().join(format!("sentinel{s}.conf"));
                let conf = format!(
                    "port {port}\nbind 127.0.0.1\ndir {0}\nlogfile {0}/sentinel{s}.log\n\
                     sentinel monitor m 127.0.0.1 {1} 2\nsentinel down-after-milliseconds m 1000\n\
                     sentinel failover-timeout m 20000\n{lines}",
                    folder.path().display(),
                    nodes[0].port
                );
                fs::write(&file, conf).expect("a file");
                Process::start(program, port, file)
            })
            .collect();
        let deployment = Deployment { nodes, sentinels, folder };
        deployment.wait_until_settled();
        deployment
    }

    fn wait_until_settled(&self) {
        for s in &self.sentinels {
            wait_for("discovery", || {
                let Some(master) = ask(s.port, "SENTINEL MASTER m") else { return false };
                let others = (self.sentinels.len() - 1).to_string();
                let Some(replicas) = ask(s.port, "SENTINEL REPLICAS m") else { return false };
                let known = replicas.as_slice().unwrap_or_default();
                field(&master, "num-other-sentinels") == others
                    && field(&master, "flags") == "master"
                    && known.len() == 2
                    && known
                        .iter()
                        .all(|r| field(r, "flags") == "slave" && field(r, "master-link-status") == "ok")
            });
        }
    }

    /// The master's port as a Sentinel reports it to clients.
    pub fn told(&self, s: usize) -> Option<u16> {
        let addr = ask(self.sentinels[s].port, "SENTINEL GET-MASTER-ADDR-BY-NAME m")?;
        texts(&addr).get(1)?.parse().ok()
    }

    /// Waits until all Sentinels report the same new master and it takes writes, and returns its index.
    pub fn wait_for_new_master(&self, old: usize) -> usize {
        let old_port = self.nodes[old].port;
        let mut new = 0;
        wait_for("a new master", || {
            new =
                (0..self.sentinels.len()).find_map(|s| self.told(s).filter(|p| *p != old_port)).unwrap_or(0);
            new != 0 && ask(new, "SET k v").is_some_and(|v| text(&v) == "OK")
        });
        wait_for("agreement", || (0..self.sentinels.len()).all(|s| self.told(s) == Some(new)));
        self.nodes.iter().position(|n| n.port == new).expect("one of ours")
    }
}

pub fn info(port: u16) -> String {
    ask(port, "INFO replication").map(|v| text(&v)).unwrap_or_default()
}
