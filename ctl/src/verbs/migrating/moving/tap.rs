//! Receives a source master's snapshot and its stream, as a replica does, into spools.
//!
//! The two come on separate connections, so the stream does not pile up in the master while the snapshot is sent.
//!
//! The master must not take the move for a copy of its data. So the move names no port, by which a Sentinel could reach
//! and promote it, and acknowledges only the offset 0, which satisfies no WAIT. A redoubt-node is also told outright.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::{Shutdown, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use redoubt_admin::deployment::side::Side;
use redoubt_admin::link::sync::{follow, place_of_snapshot, read_line, want_snapshot};
use redoubt_admin::link::{Address, Batch, Link};
use redoubt_admin::pauses::Pauses;
use redoubt_admin::transfer::spool::Spool;
use redoubt_admin::{Error, Result};
use redoubt_net::blocking::Connection;

use super::position::{History, Lineage};

/// The pauses of the search for the master that continues a stream.
const PAUSES: Pauses = Pauses::doubling(20, 500);

/// A thread that appends a source shard's stream to a spool, until this is dropped.
pub struct Tap(pub Arc<Feed>);

/// The state that a tap shares with the thread that reads the stream.
pub struct Feed {
    pub spool: Arc<Spool>,
    state: Mutex<State>,
}

pub struct State {
    /// The history of the last bytes, and the server that has sent them.
    pub history: History,
    pub address: Address,
    /// Why no bytes arrive, if so.
    pub failure: Option<String>,
    /// How often a tap of keyspace events was asked to append all changes so far, and which request it has met.
    pub asked: u64,
    pub answered: u64,
    /// For a tap of keyspace events, the keys that hold streams, each with the checksum of the value that was appended last.
    pub streams: BTreeMap<(u32, Vec<u8>), Option<u64>>,
    is_stopped: bool,
    socket: Option<TcpStream>,
}

impl Tap {
    /// Starts a thread that fills the spool.
    pub fn spawn(
        spool: Arc<Spool>,
        history: History,
        address: Address,
        fill: impl FnOnce(&Feed) + Send + 'static,
    ) -> Result<Tap> {
        let state = State {
            history,
            address,
            failure: None,
            asked: 0,
            answered: 0,
            streams: BTreeMap::new(),
            is_stopped: false,
            socket: None,
        };
        let feed = Arc::new(Feed { spool, state: Mutex::new(state) });
        let shared = feed.clone();
        let started = std::thread::Builder::new().spawn(move || fill(&shared));
        started.map(|_| Tap(feed)).map_err(|error| Error::refused(format!("Cannot start a thread: {error}")))
    }

    /// Continues the spool, which ends in `history`, over a link of [`introduce`]. If the link breaks, the thread looks for
    /// the shard's master by itself, so that the backlog does not run over while the move is busy with other work.
    pub fn follow(side: &Arc<Side>, mut link: Link, history: History, spool: Arc<Spool>) -> Result<Tap> {
        let (side, history) = (side.clone(), resume(&link, history, &spool)?);
        Tap::spawn(spool, history, link.address.clone(), move |feed| {
            loop {
                feed.fail(link.with_stream(|stream| pump(stream, feed)).err());
                let mut pauses = PAUSES;
                link = loop {
                    pauses.sleep();
                    if feed.state().is_stopped {
                        return;
                    }
                    if let Some(link) = find_successor(&side, feed) {
                        break link;
                    }
                };
            }
        })
    }

    /// Ends the thread. It appends nothing after this call.
    pub fn stop(&self) {
        let mut state = self.0.state();
        state.is_stopped = true;
        state.failure.get_or_insert_with(|| "The stream was closed.".into());
        drop(state.socket.take().map(|socket| socket.shutdown(Shutdown::Both)));
    }
}

impl Drop for Tap {
    fn drop(&mut self) {
        self.stop();
    }
}

impl Feed {
    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// The history and the offset at which the spool ends.
    pub fn end(&self) -> (History, u64) {
        let state = self.state();
        (state.history, self.spool.range().end)
    }

    pub fn fail(&self, why: Option<redoubt_admin::Error>) {
        self.state().failure = Some(why.map(|why| why.to_string()).unwrap_or_default());
    }

    pub fn append(&self, bytes: &[u8]) -> io::Result<()> {
        let state = self.state();
        if state.is_stopped {
            Err(ErrorKind::Interrupted.into())
        } else {
            self.spool.append(bytes).map_err(io::Error::other)
        }
    }
}

/// Connects to a source's master, up to the point where a replica sends PSYNC.
pub fn introduce(side: &Side, address: &Address) -> Result<Link> {
    let link = side.connect(address)?;
    link.try_call("REPLCONF capa eof capa psync2 capa observer")?;
    Ok(link)
}

/// Asks for the stream from the spool's end on. Returns the history that the master calls it by.
fn resume(link: &Link, history: History, spool: &Spool) -> Result<History> {
    link.send(&Batch::from_iter([format!("PSYNC {history} {}", spool.range().end + 1)]))?;
    let line = read_line(link, Duration::MAX)?;
    match line.strip_prefix("+CONTINUE") {
        Some(new) => Ok(History::parse(new.trim()).unwrap_or(history)),
        None if line.starts_with('-') => Err(refusal(link, &line)),
        None => Err(Error::passing(format!(
            "The backlog of {} no longer has the writes that the target lacks. Raise its `repl-backlog-size`.",
            link.address
        ))),
    }
}

fn find_successor(side: &Side, feed: &Feed) -> Option<Link> {
    let (history, offset) = feed.end();
    side.masters().ok()?.all.iter().find_map(|master| {
        let link = introduce(side, &master.address).ok()?;
        Lineage::of(&link.info("INFO replication").ok()?).filter(|it| it.continues(history, offset))?;
        let history = resume(&link, history, &feed.spool).ok()?;
        let mut state = feed.state();
        (!state.is_stopped).then(|| {
            (state.history, state.address, state.failure) = (history, master.address.clone(), None);
            link
        })
    })
}

fn pump(stream: &mut Connection, feed: &Feed) -> io::Result<()> {
    feed.state().socket = Some(stream.stream().tcp().try_clone()?);
    let Err(ended) = follow(stream, |bytes| feed.append(bytes));
    feed.state().socket = None;
    Err(ended)
}

/// Asks for a snapshot without a stream, and returns the place in the stream at which it is taken.
pub fn request_snapshot(link: &Link) -> Result<(History, u64)> {
    // A stream that comes all the same is never read. The stream's own link names no version, since Valkey would then
    // wait for its acknowledgement of each CLUSTER SETSLOT.
    want_snapshot(link, &link.info("INFO server")?)?;
    link.send(&Batch::from_iter(["PSYNC ? -1"]))?;
    let line = read_line(link, Duration::MAX)?;
    let place =
        place_of_snapshot(&line).and_then(|(history, offset)| Some((History::parse(history)?, offset)));
    place.ok_or_else(|| refusal(link, &line))
}

fn refusal(link: &Link, line: &str) -> Error {
    let why = format!("Node {} refuses PSYNC: {}", link.address, line.trim_start_matches('-'));
    match ["-NOMASTERLINK", "-LOADING", "-BUSY", "-ERR BGSAVE"].iter().any(|code| line.starts_with(code)) {
        true => Error::passing(why),
        false => Error::refused(format!("{why}\nAllow PSYNC and REPLCONF for this user, or pass --scan.")),
    }
}
