//! The state machine in one cluster with real redis-servers, over sockets on loopback.
//!
//! The driver here is the smallest that works: a thread reads each connection, and the test's own thread owns the state
//! machine. It replicates nothing; it only says that it did.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Child, Command as Process, Stdio};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::{Duration, Instant};

use super::codec::{decode, encode, frame_len};
use super::*;

const TIMEOUT_MS: Ms = 1000;
const TIMEOUT: Duration = Duration::from_secs(30);

/// An event from the threads that read the connections.
enum Event {
    Opened(ConnId, TcpStream),
    Closed(ConnId),
    Message(ConnId, Arc<Message>),
}

/// A redis-server in cluster mode, ended with the test.
struct Redis {
    process: Child,
    port: u16,
    bus_port: u16,
    _dir: tempfile::TempDir,
}

impl Drop for Redis {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn free_port() -> u16 {
    TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port()
}

impl Redis {
    fn start() -> Redis {
        let dir = tempfile::tempdir().unwrap();
        let (port, bus_port) = (free_port(), free_port());
        let process = Process::new("redis-server")
            .args(["--bind", "127.0.0.1", "--cluster-enabled", "yes", "--save", "", "--appendonly", "no"])
            .args(["--port", &port.to_string(), "--cluster-port", &bus_port.to_string()])
            .args(["--cluster-node-timeout", &TIMEOUT_MS.to_string(), "--repl-diskless-sync-delay", "0"])
            .arg("--dir")
            .arg(dir.path())
            .stdout(Stdio::null())
            .spawn()
            .expect("redis-server starts");
        let redis = Redis { process, port, bus_port, _dir: dir };
        let from = Instant::now();
        while TcpStream::connect(("127.0.0.1", port)).is_err() {
            assert!(from.elapsed() < TIMEOUT, "redis-server does not answer");
            thread::sleep(Duration::from_millis(20));
        }
        redis
    }

    fn command(&self, name: &str, words: &[&str]) -> String {
        let client = redis::Client::open(format!("redis://127.0.0.1:{}", self.port)).unwrap();
        let mut command = redis::cmd(name);
        command.arg(words);
        let reply: redis::RedisResult<String> = command.query(&mut client.get_connection().unwrap());
        reply.unwrap_or_else(|error| panic!("{name} {words:?}: {error}"))
    }

    fn cluster(&self, words: &[&str]) -> String {
        self.command("CLUSTER", words)
    }

    fn id(&self) -> NodeId {
        NodeId::parse(self.cluster(&["myid"]).as_bytes()).unwrap()
    }

    /// The line about a node in this server's CLUSTER NODES.
    fn sees(&self, id: NodeId) -> String {
        let nodes = self.cluster(&["nodes"]);
        nodes.lines().find(|line| line.starts_with(id.as_str())).unwrap_or_default().to_owned()
    }
}

/// The node under test: our state machine with its driver.
struct Node {
    cluster: Cluster,
    conns: BTreeMap<ConnId, TcpStream>,
    events: Receiver<Event>,
    tell: Sender<Event>,
    began: Instant,
    bus_port: u16,
    port: u16,
    map: Option<Arc<SlotMap>>,
    following: Option<NodeId>,
}

impl Node {
    fn start() -> Node {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (port, bus_port) = (free_port(), listener.local_addr().unwrap().port());
        let config = Config { node_timeout_ms: TIMEOUT_MS, tcp_port: port, bus_port, ..Config::default() };
        let (tell, events) = channel();
        let accepted = tell.clone();
        thread::spawn(move || {
            for (number, stream) in (0..).zip(listener.incoming().flatten()) {
                if accepted.send(Event::Opened(ConnId::In(number), stream)).is_err() {
                    return;
                }
            }
        });
        let cluster = Cluster::new(config, None, port.into(), Now { ms: 1, unix_ms: unix_ms() });
        let (conns, began) = (BTreeMap::new(), Instant::now());
        Node { cluster, conns, events, tell, began, bus_port, port, map: None, following: None }
    }

    fn now(&self) -> Now {
        Now { ms: 1 + self.began.elapsed().as_millis() as Ms, unix_ms: unix_ms() }
    }

    fn command(&mut self, command: Command) {
        assert_eq!(self.cluster.command(self.now(), command), Ok(Done::Ok));
        self.carry_out();
    }

    /// Drives the node until `done` returns true.
    fn run_until(&mut self, what: &str, mut done: impl FnMut(&Node) -> bool) {
        let from = Instant::now();
        while !done(self) {
            assert!(
                from.elapsed() < TIMEOUT,
                "gave up waiting: {what}\n{}",
                self.cluster.describe_nodes(false)
            );
            let until = Instant::now() + Duration::from_millis(50);
            while Instant::now() < until {
                let wait = self.cluster.poll_timeout().saturating_sub(self.now().ms).clamp(1, 10);
                match self.events.recv_timeout(Duration::from_millis(wait)) {
                    Ok(event) => self.take(event),
                    Err(_) if self.cluster.poll_timeout() <= self.now().ms => {
                        self.cluster.handle_timeout(self.now());
                    }
                    Err(_) => {}
                }
                self.carry_out();
            }
        }
    }

    fn take(&mut self, event: Event) {
        let input = match event {
            Event::Opened(conn, stream) => {
                // The peer may have disconnected already.
                let (Ok(local), Ok(peer)) = (stream.local_addr(), stream.peer_addr()) else {
                    if let ConnId::Out(_) = conn {
                        self.cluster.handle(self.now(), Input::Disconnected { conn });
                    }
                    return;
                };
                let (local, peer) = (local.ip(), peer.ip());
                let (read, tell) = (stream.try_clone().unwrap(), self.tell.clone());
                thread::spawn(move || listen(conn, read, &tell));
                self.conns.insert(conn, stream);
                match conn {
                    ConnId::Out(_) => Input::Connected { conn },
                    ConnId::In(_) => Input::Accepted {
                        conn,
                        local_ip: local.to_string().into(),
                        peer_ip: peer.to_string().into(),
                    },
                }
            }
            Event::Closed(conn) => {
                self.conns.remove(&conn);
                Input::Disconnected { conn }
            }
            Event::Message(conn, message) => Input::Message { conn, message },
        };
        self.cluster.handle(self.now(), input);
    }

    fn carry_out(&mut self) {
        while let Some(output) = self.cluster.poll_output() {
            match output {
                Output::Connect { conn, ip, port } => {
                    let tell = self.tell.clone();
                    thread::spawn(move || {
                        let opened = TcpStream::connect((&*ip, port));
                        tell.send(opened.map_or(Event::Closed(conn), |stream| Event::Opened(conn, stream)))
                    });
                }
                Output::Close { conn } => {
                    if let Some(stream) = self.conns.remove(&conn) {
                        let _ = stream.shutdown(std::net::Shutdown::Both);
                    }
                }
                Output::Send { conn, message } => {
                    let mut bytes = Vec::new();
                    encode(&message, &mut bytes);
                    if let Some(stream) = self.conns.get_mut(&conn) {
                        let _ = stream.write_all(&bytes);
                    }
                }
                Output::Persist { seq, .. } => {
                    self.cluster.handle(self.now(), Input::Persisted { seq, result: Ok(()) });
                }
                Output::Follow { node, .. } => self.following = Some(node),
                Output::Promote => self.following = None,
                Output::HoldWrites { .. } => self.cluster.handle(self.now(), Input::WritesHeld { offset: 1 }),
                Output::Route(map) => self.map = Some(map),
                Output::Log(line) => println!("{:>6} {}", self.now().ms, line.text),
                _ => {}
            }
        }
    }

    fn owner(&self, slot: u16) -> Option<NodeId> {
        Some(self.map.as_ref()?.owner(slot)?.id)
    }
}

fn unix_ms() -> u64 {
    std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64
}

fn listen(conn: ConnId, mut stream: TcpStream, tell: &Sender<Event>) {
    let mut buffer = Vec::new();
    let mut chunk = [0; 16384];
    while let Ok(len @ 1..) = stream.read(&mut chunk) {
        buffer.extend_from_slice(&chunk[..len]);
        while let Some(len) = frame_len(&buffer, 1 << 20).unwrap().filter(|len| *len <= buffer.len()) {
            let frame: Vec<u8> = buffer.drain(..len).collect();
            let message = decode(&frame).expect("Redis sends what we can read");
            if tell.send(Event::Message(conn, Arc::new(message))).is_err() {
                return;
            }
        }
    }
    let _ = tell.send(Event::Closed(conn));
}

/// Forms a cluster of three masters and one replica. Our node is a master if `serves`, and otherwise the replica.
fn form(serves: bool) -> (Node, Vec<Redis>) {
    let mut node = Node::start();
    let servers: Vec<Redis> = (0..3).map(|_| Redis::start()).collect();
    let parts = [("0", "5460"), ("5461", "10922"), ("10923", "16383")];
    for (number, (server, (first, last))) in servers.iter().zip(parts).enumerate() {
        server.cluster(&["set-config-epoch", &(number + 1).to_string()]);
        if number < 2 || !serves {
            server.cluster(&["addslotsrange", first, last]);
        }
    }
    if serves {
        node.command(Command::AddSlots((10923..16384).collect()));
    }
    for server in &servers[1..] {
        let (port, bus_port) = (server.port.to_string(), server.bus_port.to_string());
        servers[0].cluster(&["meet", "127.0.0.1", &port, &bus_port]);
    }
    // Test MEET in both directions: its receiver does not know the sender beforehand.
    if serves {
        let (port, bus_port) = (node.port.to_string(), node.bus_port.to_string());
        servers[0].cluster(&["meet", "127.0.0.1", &port, &bus_port]);
    } else {
        let (port, bus_port) = (servers[0].port, Some(servers[0].bus_port));
        node.command(Command::Meet { ip: "127.0.0.1".into(), port, bus_port });
    }
    let joined = |server: &Redis| {
        let info = server.cluster(&["info"]);
        info.contains("cluster_state:ok") && info.contains("cluster_known_nodes:4")
    };
    node.run_until("all join", |node| node.cluster.is_ok() && servers.iter().all(joined));
    (node, servers)
}

#[test]
#[ignore = "needs Redis: tests/run --full"]
fn with_redis_server_our_master_votes_for_its_replica() {
    let (mut node, mut servers) = form(true);
    let (old, new) = (servers[0].id(), servers[2].id());
    servers[2].cluster(&["replicate", old.as_str()]);
    let replicates = |node: &Node| node.cluster.describe_nodes(false).contains(&format!("slave {old}"));
    node.run_until("the replica says so", replicates);
    // A replica that never had data does not run for election.
    let in_step = |_: &Node| servers[2].command("INFO", &["replication"]).contains("master_link_status:up");
    node.run_until("it has the data", in_step);
    // Kill a master. Two masters are left, and the election needs both their votes.
    servers[0].process.kill().unwrap();
    node.run_until("its replica takes over", |node| node.owner(0) == Some(new) && node.cluster.is_ok());
    node.run_until("the others agree", |_| servers[1].cluster(&["info"]).contains("cluster_state:ok"));
    assert!(servers[1].sees(node.cluster.id()).contains("master"));
}

#[test]
#[ignore = "needs Redis: tests/run --full"]
fn with_redis_server_our_replica_takes_over_from_its_master() {
    let (mut node, mut servers) = form(false);
    let (master, me) = (servers[0].id(), node.cluster.id());
    node.command(Command::Replicate { master, holds_keys: false });
    node.run_until("all know", |_| servers.iter().all(|server| server.sees(me).contains("slave")));
    assert_eq!(node.following, Some(master));
    let offset = Input::Replication { offset: 1 << 40, master_heard_at: node.now().ms };
    node.cluster.handle(node.now(), offset);

    // First a manual failover: the master stops writes and follows us.
    node.command(Command::Failover(Takeover::Agreed));
    node.run_until("we own its slots", |node| node.owner(0) == Some(me) && node.following.is_none());
    node.run_until("it follows us", |_| servers[0].sees(master).contains(&format!("slave {me}")));
    node.run_until("all send clients to us", |_| {
        servers.iter().all(|server| server.sees(me).contains("0-5460"))
    });

    // Then an automatic failover: we follow another master, and replace it when it dies.
    let other = servers[1].id();
    node.command(Command::SetSlot { slot: 0, change: SlotChange::Stable });
    let gone = servers[0].cluster(&["failover", "takeover"]);
    assert_eq!(gone, "OK");
    node.run_until("the old one has its slots back", |node| node.following == Some(master));
    node.command(Command::Replicate { master: other, holds_keys: true });
    node.run_until("all know", |_| servers.iter().all(|s| s.sees(me).contains(&format!("slave {other}"))));
    let offset = Input::Replication { offset: 1 << 40, master_heard_at: node.now().ms };
    node.cluster.handle(node.now(), offset);
    servers[1].process.kill().unwrap();
    let killed = Instant::now();
    node.run_until("we are elected", |node| node.owner(5461) == Some(me) && node.cluster.is_ok());
    println!("elected {:?} after the master was killed", killed.elapsed());
    node.run_until("all agree", |_| servers[2].sees(me).contains("5461-10922"));
}
