//! Connections to data nodes and other Sentinels.
//!
//! Sockets with the net crate's reader of values rather than a client library: the state
//! machine wants to know the moment a connection is refused or breaks, pairs replies with
//! commands itself, and keeps sending on a connection whose other end is silent.

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use redoubt_net::dial;
use redoubt_net::host_watch::{HostWatch, Watched};
use redoubt_net::stream::Stream;
use redoubt_net::tls::Certificates;
use redoubt_net::values::{Limits, ReadError, ValueReader};
use redoubt_wire::resp::value::{ValueLimits, encode_command};
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{sleep, timeout};

use super::{Event, Events};
use crate::core::Input;
use crate::core::link::ConnId;
use crate::core::model::Addr;

/// The size limits for replies. INFO and the answers of other Sentinels are far smaller; a peer that sends more is
/// neither node nor Sentinel.
const LIMITS: ValueLimits =
    ValueLimits { max_blob_len: 16 << 20, max_line_len: 64 << 10, max_elements: 4096, max_depth: 8 };

/// The limit for the first reply on a connection, which answers a challenge or a login. The other end may be anybody.
const FIRST_REPLY_BYTES: u64 = 64 << 10;

/// The pause between two links that switch between plain and TLS, so that their handshakes delay no PING.
const SWITCH_PAUSE: Duration = Duration::from_millis(10);
/// The time in which an instance has to answer in a [`Trial`].
const TRIAL_TIMEOUT: Duration = Duration::from_secs(3);
/// The maximum number of instances that a [`Trial`] asks at once.
const TRIED_AT_ONCE: usize = 8;

struct Handle {
    outgoing: UnboundedSender<Vec<u8>>,
    task: AbortHandle,
    shared: Arc<Shared>,
}

/// The part of a connection that its task shares.
#[derive(Default)]
struct Shared {
    /// The other end, once the connection is established.
    peer: OnceLock<Peer>,
    host_watch: HostWatch,
}

/// The other end of a connection, and the host name under which the Sentinel knows it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Peer {
    address: SocketAddr,
    host: String,
}

/// The settings with which outgoing connections are made.
#[derive(Clone)]
struct Dialler {
    source: Option<IpAddr>,
    tls: Option<Certificates>,
}

impl Dialler {
    async fn dial(&self, Peer { address, host }: &Peer) -> io::Result<Stream> {
        let stream = dial::to_any([*address], self.source, self.tls.as_ref()).await?;
        if let Some(certificates) = &self.tls {
            stream.check_server(certificates, host)?;
        }
        Ok(stream)
    }
}

/// The connections that are established or being made.
pub(crate) struct Links {
    open: HashMap<ConnId, Handle>,
    events: Events,
    dialler: Dialler,
}

impl Links {
    /// Creates an empty set of connections. They will come from the address `source`, and are encrypted if there is
    /// `tls`.
    pub(crate) fn new(events: Events, source: Option<IpAddr>, tls: Option<Certificates>) -> Self {
        Links { open: HashMap::new(), events, dialler: Dialler { source, tls } }
    }

    /// Starts to connect; the outcome comes as an event.
    pub(crate) fn connect(&mut self, conn: ConnId, addr: Addr) {
        let (outgoing, queue) = unbounded_channel();
        let shared = Arc::new(Shared::default());
        let (events, dialler, of_task) = (self.events.clone(), self.dialler.clone(), shared.clone());
        let task = tokio::spawn(async move {
            let input = match run(conn, &addr, &dialler, &of_task, queue, &events).await {
                Ok(()) => Input::Disconnected { conn, reason: "Connection closed by the other end".into() },
                Err(Ended::Attempt(error)) if error.kind() == io::ErrorKind::ConnectionRefused => {
                    Input::Refused { conn }
                }
                Err(Ended::Attempt(error) | Ended::Connection(error)) => {
                    Input::Disconnected { conn, reason: error.to_string() }
                }
            };
            drop(events.send(Event::Core(input)));
        });
        self.open.insert(conn, Handle { outgoing, task: task.abort_handle(), shared });
        self.open.retain(|_, handle| !handle.task.is_finished());
    }

    /// Sends commands in one write. On a connection that has just ended they are lost, as its
    /// end is about to be reported.
    pub(crate) fn send(&self, conn: ConnId, commands: &[Vec<Vec<u8>>]) {
        if let Some(handle) = self.open.get(&conn) {
            let mut bytes = Vec::new();
            commands.iter().for_each(|command| encode_command(&mut bytes, command));
            drop(handle.outgoing.send(bytes));
        }
    }

    /// Begins to watch the host behind a connection; a verdict comes as an event.
    pub(crate) fn watch_host(&self, conn: ConnId, waited_ms: u64, limit_ms: u64) {
        if let Some(handle) = self.open.get(&conn) {
            handle.shared.host_watch.begin(waited_ms, limit_ms);
        }
    }

    /// Closes a connection without waiting for anything.
    pub(crate) fn close(&mut self, conn: ConnId) {
        if let Some(handle) = self.open.remove(&conn) {
            handle.task.abort();
        }
    }

    /// Creates a check of the instances that are reachable now. `is_instance` picks the connections that lead to an
    /// instance.
    pub(super) fn trial(&self, is_instance: impl Fn(ConnId) -> bool) -> Trial {
        let open =
            self.open.iter().filter(|(conn, handle)| is_instance(**conn) && !handle.task.is_finished());
        let addresses = open.filter_map(|(_, handle)| handle.shared.peer.get().cloned()).collect();
        Trial { addresses, source: self.dialler.source }
    }

    /// Makes new connections with `tls`, or plain. The open connections are closed one after the other, by
    /// [`Event::Redial`].
    pub(super) fn switch(&mut self, tls: Option<Certificates>) {
        self.dialler.tls = tls;
        let (old, events): (BTreeSet<ConnId>, _) = (self.open.keys().copied().collect(), self.events.clone());
        tokio::spawn(async move {
            for conn in old {
                drop(events.send(Event::Redial(conn)));
                sleep(SWITCH_PAUSE).await;
            }
        });
    }
}

/// A check that instances accept the new kind of connection (plain or TLS), before their links switch to it.
pub(super) struct Trial {
    addresses: BTreeSet<Peer>,
    source: Option<IpAddr>,
}

impl Trial {
    /// Sends each instance a PING, with `tls` or plain. Any reply will do, even an error that asks for a password.
    ///
    /// # Errors
    /// Fails with the first instance that gives no reply, the reason, and the fix.
    pub(super) async fn run(self, tls: Option<Certificates>) -> Result<(), String> {
        let kind = if tls.is_some() { "with TLS" } else { "without TLS" };
        let dialler = Dialler { source: self.source, tls };
        let (mut addresses, mut asked) = (self.addresses.into_iter(), JoinSet::new());
        loop {
            for peer in addresses.by_ref().take(TRIED_AT_ONCE - asked.len()) {
                let dialler = dialler.clone();
                asked.spawn(
                    async move { (peer.address, timeout(TRIAL_TIMEOUT, ping(&dialler, &peer)).await) },
                );
            }
            let Some(done) = asked.join_next().await else { return Ok(()) };
            let (address, why) = match done.map_err(|error| error.to_string())? {
                (_, Ok(Ok(()))) => continue,
                (address, Ok(Err(error))) => (address, error.to_string()),
                (address, Err(_)) => (address, format!("no reply within {} s", TRIAL_TIMEOUT.as_secs())),
            };
            return Err(format!(
                "tls-replication is unchanged, since {address} would seem down. It does not answer {kind}: {why}. \
                 First let every node and Sentinel take both kinds, with a tls-port that equals its port"
            ));
        }
    }
}

async fn ping(dialler: &Dialler, peer: &Peer) -> io::Result<()> {
    let mut stream = dialler.dial(peer).await?;
    stream.write_all(b"*1\r\n$4\r\nPING\r\n").await?;
    ValueReader::new(Limits::of_parts(LIMITS)).read_async(&mut stream).await?;
    Ok(())
}

/// The failure that ended a connection's task.
enum Ended {
    /// The attempt to connect failed.
    Attempt(io::Error),
    /// The established connection failed.
    Connection(io::Error),
}

async fn run(
    conn: ConnId,
    addr: &Addr,
    dialler: &Dialler,
    shared: &Shared,
    queue: UnboundedReceiver<Vec<u8>>,
    events: &Events,
) -> Result<(), Ended> {
    let no_ip = |_| Ended::Attempt(io::Error::other(format!("'{}' is no IP address", addr.ip)));
    let address = SocketAddr::new(addr.ip.parse().map_err(no_ip)?, addr.port);
    let peer = Peer { address, host: addr.host.clone() };
    let stream = dialler.dial(&peer).await.map_err(Ended::Attempt)?;
    shared.peer.get_or_init(|| peer);
    let watched = Watched::of(stream.tcp()).map_err(Ended::Connection)?;
    let local_ip = stream.tcp().local_addr().ok().map(|a| a.ip().to_canonical().to_string());
    if let Some(certificate) = stream.peer_certificate() {
        drop(events.send(Event::Shown(conn, Box::new(certificate))));
    }
    drop(events.send(Event::Core(Input::Connected { conn, local_ip })));
    let (reader, writer) = tokio::io::split(stream);
    let exchange = async {
        tokio::select! {
            ended = read(conn, reader, events) => ended,
            ended = write(writer, queue) => ended,
        }
    };
    let report = |is_silent| drop(events.send(Event::Core(Input::Host { conn, is_silent })));
    tokio::select! {
        // A watch has to look at the socket before the next PING is written, which is unacknowledged at first.
        biased;
        never = shared.host_watch.serve(watched, report) => match never {},
        ended = exchange => ended.map_err(Ended::Connection),
    }
}

async fn read(conn: ConnId, reader: ReadHalf<Stream>, events: &Events) -> io::Result<()> {
    let mut replies = ValueReader::new(Limits::of_parts(LIMITS));
    let mut reader = reader.take(FIRST_REPLY_BYTES);
    loop {
        match replies.read_async(&mut reader).await {
            Ok(value) => {
                reader.set_limit(u64::MAX);
                drop(events.send(Event::Core(Input::Reply { conn, value })));
            }
            Err(ReadError::Closed) => return Ok(()),
            Err(error) => return Err(error.into()),
        }
    }
}

async fn write(mut writer: WriteHalf<Stream>, mut queue: UnboundedReceiver<Vec<u8>>) -> io::Result<()> {
    while let Some(bytes) = queue.recv().await {
        writer.write_all(&bytes).await?;
    }
    Ok(())
}
