//! Receives a master's stream and its snapshots into spools, which never take the room that the node needs.

use std::io::{self, ErrorKind};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use redoubt_admin::link::sync::{download, follow, no_snapshot, place_of_snapshot, read_line};
use redoubt_admin::link::{Batch, Link};
use redoubt_admin::transfer::backup::room::free_bytes;
use redoubt_admin::transfer::spool::Spool;
use redoubt_admin::{Error, Result, error};
use redoubt_archive::name::{Base, History, Name, Point};
use redoubt_replication::lineage::ReplId;

use super::blanks::Blanks;
use super::post::{Job, Post, new_tag};
use super::shelf::Shelf;
use crate::table::size;

/// A spool up to this size does not ask for the disk's free space.
const SMALL_SPOOL_BYTES: u64 = 32 << 20;
/// The free space that a larger one leaves, besides the size of the nodes' data on its disk.
const SPARE_BYTES: u64 = 256 << 20;

/// A thread that appends the stream to a spool, until it is stopped.
pub struct Tap {
    pub shelf: Shelf,
    /// The reason why no more is appended.
    pub ending: Arc<OnceLock<Ending>>,
}

pub enum Ending {
    Full(Error),
    Closed(Error),
}

/// A snapshot that a master has begun to send.
pub struct Snapshot {
    link: Link,
    pub replid: ReplId,
    pub base: Base,
}

impl Tap {
    /// Asks for the stream from an offset on, and adds it to the queue. Returns `None` if the master no longer has that.
    pub fn open(
        post: &Arc<Post>,
        replid: ReplId,
        histories: &[Point],
        offset: u64,
    ) -> Result<Option<Arc<Tap>>> {
        Tap::open_after(post, replid, histories, offset, &[])
    }

    /// Like [`Tap::open`], with a spool that begins with the stream's last bytes before the offset.
    pub fn open_after(
        post: &Arc<Post>,
        replid: ReplId,
        histories: &[Point],
        offset: u64,
        earlier: &[u8],
    ) -> Result<Option<Arc<Tap>>> {
        let link = post.connect()?;
        link.send(&Batch::from_iter([format!("PSYNC {replid} {}", offset + 1)]))?;
        match read_line(&link, Duration::from_secs(60))? {
            line if line.starts_with("+CONTINUE") => {}
            line if line.starts_with("-NOBACKLOG") => return Ok(None),
            line => return Err(error!("The master refuses PSYNC: {}", line.trim_start_matches('-'))),
        }
        let (folder, settings) = (std::env::temp_dir(), post.shared.settings.lock());
        let shelf = Shelf::create(
            &folder,
            settings.spool_owner(),
            &post.address,
            histories,
            offset - earlier.len() as u64,
            settings.spool_bytes,
        );
        drop(settings);
        let shelf = shelf.map_err(|why| {
            error!("Cannot spool writes in {}: {why}. Set TMPDIR to a folder with room.", folder.display())
        })?;
        shelf.spool.append(earlier).inspect_err(|_| drop(shelf.spool.remove_folder()))?;
        let tap = post.queue.push(Tap { shelf, ending: Arc::default() });
        let (post, spool, ending) = (post.clone(), tap.shelf.spool.clone(), tap.ending.clone());
        std::thread::spawn(move || {
            let take = |bytes: &[u8]| {
                let limit = post.shared.settings.lock().spool_bytes;
                if let Err(why) = append(&post, &spool, bytes, post.queue.bytes(), limit) {
                    ending.get_or_init(|| Ending::Full(why));
                }
                if ending.get().is_some() { Err(io::Error::from(ErrorKind::Interrupted)) } else { Ok(()) }
            };
            let Err(why) = link.with_stream(|stream| follow(stream, take));
            ending.get_or_init(|| Ending::Closed(why));
        });
        Ok(Some(tap))
    }

    /// The stream that an earlier archiver has left.
    pub fn inherited(shelf: Shelf) -> Tap {
        Tap { shelf, ending: Arc::new(Ending::Closed("It was left by an earlier archiver.".into()).into()) }
    }

    /// Ends the thread, unless it has ended for another reason.
    pub fn stop(&self) {
        self.ending
            .get_or_init(|| Ending::Closed("The archiver stops, or the node no longer wants it.".into()));
    }
}

impl Snapshot {
    /// Waits until the master takes a snapshot. Its place is the one that FULLRESYNC names: any other reply is of another moment.
    pub fn begin(post: &Post) -> Result<Snapshot> {
        let link = post.connect()?;
        link.call("REPLCONF rdb-only 1")?;
        link.send(&Batch::from_iter(["PSYNC ? -1"]))?;
        let line = read_line(&link, Duration::MAX)?;
        let place = place_of_snapshot(&line).and_then(|(replid, offset)| {
            let replid = ReplId::parse(replid.as_bytes())?;
            Some((replid, Point { history: History::of(replid)?, offset }))
        });
        let (replid, point) = place.ok_or_else(|| no_snapshot(&link, &line))?;
        post.shared.histories.lock().insert(point.history);
        let info = post.connect()?.info("INFO server replication")?;
        // The stream does not name its database and slots anew after the snapshot of a replica.
        let (Some(time_us), true) =
            (info.server_time_usec, info.is_master() && info.master_replid == replid.as_str())
        else {
            return Err("The node is no longer the master.".into());
        };
        Ok(Snapshot { link, replid, base: Base { point, time_ms: time_us / 1000, bytes: 0, tag: new_tag() } })
    }

    /// Receives all of the snapshot, and only then uploads it: a node has one at a time, and replicas may be waiting.
    pub fn store(self, post: &Post) -> Result<Base> {
        let spool = Spool::new(0);
        download(&self.link, |_| (), |bytes| append(post, &spool, bytes, spool.range().end, u64::MAX))?;
        let base = Base { bytes: spool.range().end, ..self.base };
        post.upload(Job::Bases, Name::Base(base), "", &spool, spool.range(), &Blanks::default())?;
        post.say(format_args!("A snapshot of {} is archived.", size(base.bytes)));
        Ok(base)
    }
}

/// Appends to a spool, unless there is no room beside the bytes that are `held` already.
fn append(post: &Post, spool: &Spool, bytes: &[u8], held: u64, limit: u64) -> Result {
    let held = held + bytes.len() as u64;
    if held > limit {
        return Err(error!(
            "More than {} of writes waited for the store. See `spool-limit` in archive.conf.",
            size(limit)
        ));
    }
    if held > SMALL_SPOOL_BYTES {
        let (folder, needed) =
            (std::env::temp_dir(), post.shared.reserves.lock().values().sum::<u64>() + SPARE_BYTES);
        if free_bytes(&folder).unwrap_or(0) < needed {
            return Err(error!(
                "The archiver leaves the last {} in {} to the nodes. Make room there, or set TMPDIR for redoubt-archive.",
                size(needed),
                folder.display()
            ));
        }
    }
    spool.append(bytes)
}
