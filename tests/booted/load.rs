//! An application that writes all the time, with the password and the authorities that the folder of `init` has for it.

use std::error::Error;
use std::io::Write;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use redoubt_net::blocking::Connection;
use redoubt_net::tls::{Certificates, Purpose, Settings};
use redoubt_wire::resp::value::{Value, encode_command};

use super::machine::LIMIT;
use super::site::Site;

/// Each of three equal shards has one of these keys.
const KEYS: [&str; 3] = ["a", "b", "c"];
const PAUSE: Duration = Duration::from_millis(20);
/// The pause of writers that share the machine with those of other groups.
const LONG_PAUSE: Duration = Duration::from_millis(150);
/// A connection to a virtual IP that has moved stays silent.
const TIMEOUT: Duration = Duration::from_millis(500);

/// One client, which adds numbers to a set.
struct Writer {
    key: &'static str,
    folder: PathBuf,
    /// The addresses to try, the next one first.
    addresses: Vec<SocketAddr>,
    connection: Option<Connection>,
    acknowledged: usize,
}

/// A thread that ends with its writer and its longest wait.
type Writing = JoinHandle<(Writer, Duration)>;

pub struct Load(Vec<(Sender<()>, Writing)>);

pub fn ask(connection: &mut Connection, words: &[&str]) -> Result<Value, Box<dyn Error>> {
    let mut bytes = Vec::new();
    encode_command(&mut bytes, &Vec::from_iter(words.iter().map(|word| word.as_bytes())));
    connection.write_all(&bytes)?;
    let reply = connection.receive()?;
    match reply.error_text() {
        Some(_) => Err(String::from_utf8_lossy(reply.as_bytes().unwrap_or_default()).into()),
        None => Ok(reply),
    }
}

/// Logs in with the files in `folder`. Without an authority there, this is a client of Redis, with only a password.
pub fn connect(folder: &Path, address: SocketAddr, timeout: Duration) -> Result<Connection, Box<dyn Error>> {
    let password = std::fs::read_to_string(folder.join("password"))?;
    if !folder.join("ca.crt").exists() {
        let mut connection = Connection::open([address], timeout, Default::default(), None)?;
        return ask(&mut connection, &["AUTH", password.trim()]).map(|_| connection);
    }
    let settings = Settings { ca_cert_file: Some(folder.join("ca.crt")), ..Settings::default() };
    let tls = Certificates::load(&settings, Purpose::Client).map_err(|why| why.to_string())?;
    let mut connection = Connection::open([address], timeout, Default::default(), Some(&tls))?;
    ask(&mut connection, &["AUTH", "application", password.trim()]).map(|_| connection)
}

impl Writer {
    /// Repeats a command until it is answered.
    fn insist(&mut self, words: &[&str]) -> Value {
        let start = Instant::now();
        loop {
            let timeout = TIMEOUT.max(start.elapsed() / 4);
            let connection =
                self.connection.take().map_or_else(|| connect(&self.folder, self.addresses[0], timeout), Ok);
            let why = match connection.and_then(|it| ask(self.connection.insert(it), words)) {
                Ok(reply) => return reply,
                Err(why) => why.to_string(),
            };
            assert!(start.elapsed() < LIMIT, "service has stopped: {why}");
            self.connection = None;
            match why.strip_prefix("MOVED ").and_then(|rest| rest.split(' ').nth(1)?.parse().ok()) {
                Some(owner) => {
                    self.addresses.retain(|known| *known != owner);
                    self.addresses.insert(0, owner);
                }
                None => self.addresses.rotate_left(1),
            }
            std::thread::sleep(PAUSE);
        }
    }

    fn count(&mut self) -> usize {
        self.insist(&["SCARD", self.key]).as_integer().unwrap() as usize
    }
}

impl Load {
    /// Starts the writers. `before` has the numbers that earlier ones have written.
    pub fn start(site: &Site, addresses: &[&str], before: [usize; 3]) -> Load {
        Load::begin(site, "redoubt-hosts/application", addresses, before, PAUSE)
    }

    /// Like [`Load::start`], for one of several groups, with the login in this folder of the operator's.
    pub fn start_with(site: &Site, folder: &str, addresses: &[&str], before: [usize; 3]) -> Load {
        Load::begin(site, folder, addresses, before, LONG_PAUSE)
    }

    fn begin(site: &Site, folder: &str, addresses: &[&str], before: [usize; 3], pause: Duration) -> Load {
        let start = |(key, acknowledged)| {
            let folder = site.machines.last().unwrap().path(&format!("/tmp/{folder}"));
            let addresses = addresses.iter().map(|address| address.parse().unwrap()).collect();
            let mut writer = Writer { key, folder, addresses, connection: None, acknowledged };
            let (stop, stopped) = mpsc::channel();
            let write = move || {
                let mut longest = Duration::ZERO;
                while stopped.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
                    // Only a new connection shows that password and certificates still work.
                    writer.connection.take_if(|_| writer.acknowledged.is_multiple_of(25));
                    let began = Instant::now();
                    writer.insist(&["SADD", key, &writer.acknowledged.to_string()]);
                    writer.acknowledged += 1;
                    longest = longest.max(began.elapsed());
                }
                assert_eq!(writer.count(), writer.acknowledged, "writes were lost");
                (writer, longest)
            };
            (stop, site.net.hosts().last().unwrap().spawn(write))
        };
        Load(KEYS.into_iter().zip(before).map(start).collect())
    }

    /// Requires that no write is lost. Returns the numbers of writes so far, and the longest wait for one.
    pub fn stop(self) -> ([usize; 3], Duration) {
        let threads = Vec::from_iter(self.0.into_iter().map(|(_, thread)| thread));
        let ends = Vec::from_iter(threads.into_iter().map(|thread| thread.join().unwrap()));
        (std::array::from_fn(|at| ends[at].0.acknowledged), ends.iter().map(|end| end.1).max().unwrap())
    }
}
