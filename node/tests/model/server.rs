//! A server of ours or a peer's in a directory of its own, and a client that keeps the exact bytes of replies.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpListener};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use redoubt_harness::binaries::{Binaries, own_dir};
use redoubt_harness::process::Process;
use redoubt_harness::wait;
use redoubt_wire::resp::value::{Value, decode, encode_command};

use crate::dice::{Words, words};

const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Program {
    Ours,
    /// `redis-server` in the PATH, where `tests/run --full` puts version 7.0.
    Redis7,
    Redis8,
    Valkey9,
}

impl Program {
    fn path(self) -> PathBuf {
        let peer = |name| own_dir().unwrap().with_file_name("peers").join(name);
        match self {
            Program::Ours => Binaries::locate(None, None).unwrap().node,
            Program::Redis7 => Binaries::redis().unwrap().node,
            // `tests/peers` installs the programs of Redis 8 and Valkey 9.
            Program::Redis8 => peer("redis-8.8"),
            Program::Valkey9 => peer("valkey-9.1"),
        }
    }
}

pub struct Server {
    _process: Process,
    dir: tempfile::TempDir,
    pub client: Client,
}

impl Server {
    /// Starts a server, and waits until it has loaded `dump`.
    pub fn start(program: Program, config: &[&str], dump: Option<&Path>) -> Server {
        let dir = tempfile::tempdir().expect("a directory");
        if let Some(dump) = dump {
            std::fs::copy(dump, dir.path().join("dump.rdb")).expect("copied");
        }
        let mut args =
            Vec::from(["--port", "0", "--save", "", "--enable-debug-command", "yes"].map(String::from));
        args.extend(["--unixsocket".into(), dir.path().join("socket").display().to_string()]);
        args.extend(config.iter().map(ToString::to_string));
        let process = Process::spawn(&program.path(), &args, None, dir.path(), &dir.path().join("log"))
            .expect("a server");
        let mut server = Server { _process: process, client: Client::connect(dir.path()), dir };
        server.wait_for_info("\nloading:0");
        if program == Program::Redis7 {
            let info = String::from_utf8_lossy(&server.bytes("INFO server", &[])).into_owned();
            assert!(
                info.contains("redis_version:7.0."),
                "this needs Redis 7.0: use tests/run --full\n{info}"
            );
        }
        server
    }

    pub fn connect(&self) -> Client {
        Client::connect(self.dir.path())
    }

    /// Starts a replica of this server.
    pub fn start_replica(&self, program: Program) -> Server {
        let mut replica = Server::start(program, &["--replicaof", "127.0.0.1", &self.open_port()], None);
        replica.wait_for_info("master_link_status:up");
        replica
    }

    /// Makes this server reachable at a loopback port. Servers have only Unix sockets, so threads relay the bytes.
    pub fn open_port(&self) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let port = listener.local_addr().expect("its number").port().to_string();
        let socket = self.dir.path().join("socket");
        std::thread::spawn(move || {
            while let Ok((replica, _)) = listener.accept()
                && let Ok(master) = UnixStream::connect(&socket)
            {
                let (mut from_replica, mut to_master) =
                    (replica.try_clone().expect("a socket"), master.try_clone().expect("a socket"));
                std::thread::spawn(move || {
                    _ = std::io::copy(&mut from_replica, &mut to_master);
                    _ = to_master.shutdown(Shutdown::Both);
                });
                std::thread::spawn(move || _ = std::io::copy(&mut &master, &mut &replica));
            }
        });
        port
    }

    /// Runs a command, which must not fail.
    pub fn run(&mut self, command: &str, arguments: &[&[u8]]) -> Value {
        let reply = self.client.ask([words(command.split(' ')), words(arguments)].concat());
        assert_ne!(reply[0], b'-', "{command}: {}", reply.escape_ascii());
        value(&reply)
    }

    /// Runs a command that answers with a string.
    pub fn bytes(&mut self, command: &str, arguments: &[&[u8]]) -> Vec<u8> {
        self.run(command, arguments).as_bytes().expect("a string").to_vec()
    }

    /// Runs a command that answers with strings, and sorts them.
    pub fn sorted(&mut self, command: &str, arguments: &[&[u8]]) -> Words {
        let reply = self.run(command, arguments);
        let mut all = words(reply.as_slice().expect("an array").iter().filter_map(Value::as_bytes));
        all.sort();
        all
    }

    /// Gives `key` the value of `payload`, and keeps its expiry.
    pub fn restore(&mut self, key: &[u8], payload: &[u8]) {
        let at_ms = self.run("PEXPIRETIME", &[key]).as_integer().expect("a time").max(0).to_string();
        self.run("RESTORE", &[key, at_ms.as_bytes(), payload, b"REPLACE", b"ABSTTL"]);
    }

    /// The digest of the server's whole dataset.
    pub fn digest(&mut self) -> String {
        self.bytes("DEBUG DIGEST", &[]).escape_ascii().to_string()
    }

    pub fn save(&mut self) -> PathBuf {
        self.run("SAVE", &[]);
        self.file()
    }

    pub fn file(&self) -> PathBuf {
        self.dir.path().join("dump.rdb")
    }

    /// Writes the dataset as commands into an append-only file, and loads that.
    pub fn reload_from_commands(&mut self) {
        self.run("CONFIG SET aof-use-rdb-preamble no appendonly yes", &[]);
        self.wait_for_info("aof_rewrite_in_progress:0\r\naof_rewrite_scheduled:0");
        self.run("DEBUG LOADAOF", &[]);
        self.run("CONFIG SET appendonly no", &[]);
    }

    fn wait_for_info(&mut self, line: &str) {
        wait_for(line, || {
            String::from_utf8_lossy(&self.client.ask(words(["INFO"]))).contains(line).then_some(())
        });
    }
}

fn wait_for<T>(what: &str, attempt: impl FnMut() -> Option<T>) -> T {
    wait::blocking_until(&format!("there is {what}"), TIMEOUT, attempt).unwrap()
}

/// Decodes a complete reply.
pub fn value(reply: &[u8]) -> Value {
    decode(reply).expect("a reply").expect("a whole reply").0
}

pub struct Client(BufReader<UnixStream>);

impl Client {
    fn connect(dir: &Path) -> Client {
        let stream = wait_for("the server's socket", || UnixStream::connect(dir.join("socket")).ok());
        stream.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
        Client(BufReader::new(stream))
    }

    pub fn send(&mut self, commands: &[Words]) {
        let mut bytes = Vec::new();
        commands.iter().for_each(|command| encode_command(&mut bytes, command));
        self.0.get_mut().write_all(&bytes).expect("sent");
    }

    pub fn ask(&mut self, command: Words) -> Vec<u8> {
        self.send(&[command]);
        self.reply()
    }

    /// The raw bytes of the next reply.
    pub fn reply(&mut self) -> Vec<u8> {
        let (mut reply, mut missing) = (Vec::new(), 1);
        while missing > 0 {
            missing -= 1;
            match self.line(&mut reply) {
                (b'$' | b'=', Some(len)) => self.read(len + 2, &mut reply),
                (b'*' | b'~' | b'>', Some(len)) => missing += len,
                (b'%', Some(len)) => missing += 2 * len,
                _ => {}
            }
        }
        reply
    }

    /// The replies before the first one that ends with `mark`.
    pub fn replies_until(&mut self, mark: &str) -> Vec<Vec<u8>> {
        let end = format!("{mark}\r\n");
        std::iter::repeat_with(|| self.reply()).take_while(|reply| !reply.ends_with(end.as_bytes())).collect()
    }

    /// Becomes a replica and skips the snapshot: its replies are the stream of effects from now on.
    pub fn sync(&mut self) {
        self.send(&[words(["SYNC"])]);
        let len = wait_for("a snapshot", || self.line(&mut Vec::new()).1);
        self.read(len, &mut Vec::new());
    }

    /// Reads a line into `into`, and returns its first byte and the number after that.
    fn line(&mut self, into: &mut Vec<u8>) -> (u8, Option<u64>) {
        let start = into.len();
        assert_ne!(self.0.read_until(b'\n', into).expect("a reply in time"), 0, "the server is gone");
        (into[start], String::from_utf8_lossy(&into[start + 1..]).trim().parse().ok())
    }

    fn read(&mut self, len: u64, into: &mut Vec<u8>) {
        (&mut self.0).take(len).read_to_end(into).expect("a reply in time");
    }
}
