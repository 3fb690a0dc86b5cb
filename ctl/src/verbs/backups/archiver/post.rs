//! The archiver's post at one node. One thread asks the node for its role and reports to it, whatever the store does.
//! Another archives it for as long as it is a master, and a third stands by while that one waits for the store.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::io::Write;
use std::ops::Range;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use redoubt_admin::deployment::findings::PRUNING_LABEL;
use redoubt_admin::link::info::Health;
use redoubt_admin::link::{Address, Link, fields};
use redoubt_admin::pauses::Pauses;
use redoubt_admin::terminal::printable;
use redoubt_admin::transfer::backup::room::share_a_disk;
use redoubt_admin::transfer::now_ms;
use redoubt_admin::transfer::spool::{Extent, Spool};
use redoubt_admin::{Error, Result};
use redoubt_archive::name::{Base, Name, Segment, Tag};
use redoubt_archive::store::no_marker;
use redoubt_replication::stamps::Report;

use super::blanks::Blanks;
use super::queue::{Queue, stand_by};
use super::{Shared, start, stream, wait_until};

const REPORT_PERIOD: Duration = Duration::from_secs(1);
/// The pauses after a failure of the node or of the store.
pub const RETRIES: Pauses = Pauses::doubling(200, 4000);
/// The pauses between snapshots that have not helped. Each costs the master work, and keeps replicas waiting.
pub const SNAPSHOTS: Pauses = Pauses::doubling(1000, 600_000);
/// A stream that has lasted this long lets the pauses begin anew.
const STEADY: Duration = Duration::from_secs(60);
/// A segment of this age that is still on its way counts as trouble, even if no request has failed.
const LATE_MS: u64 = 15_000;

pub struct Post {
    pub shared: Arc<Shared>,
    pub address: Address,
    pub queue: Queue,
    state: Mutex<State>,
}

#[derive(Default)]
pub struct State {
    /// Whether the node is a master that wants an archive. `None` while it does not answer.
    pub is_wanted: Option<bool>,
    pub is_closed: bool,
    pub is_streaming: bool,
    /// The number of streams that have ended.
    pub ended_streams: u64,
    /// The bases that are on their way. They may outlast their stream.
    pub open_bases: usize,
    /// A base whose chores are not planned yet.
    pub new_base: Option<Base>,
    /// The archive's last segment of the present stream.
    pub end: Option<Segment>,
    /// The master's time at the end of the segment that is on its way.
    pub uploading_ms: Option<u64>,
    /// The segments of the present stream that the keeper has not looked for yet.
    pub uploaded: Vec<Segment>,
    /// The time at which the store has last refused a segment, or the search for one.
    pub store_failed_at: Option<Instant>,
    /// The keeper has seen that a base leads to `end`.
    pub is_restorable: bool,
    /// The shard owns slot 0, so its archiver prunes.
    pub prunes: bool,
    /// The stream after the archive's end cannot be used, even if the master still has it.
    pub needs_snapshot: bool,
    /// The last segment of an older deployment that archives the same slots. This one has to stop.
    pub older_rival: Option<Segment>,
    /// The moment with which the archive has begun anew after the store lost all before it, or 0.
    pub emptied_until_ms: u64,
    /// The objects that are still to be read back or deleted.
    pub chores: BTreeMap<Job, Vec<Name>>,
    pub report: Report,
    troubles: BTreeMap<Job, String>,
}

/// The jobs that can fail. A report names the trouble of the first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Job {
    Segments,
    Stream,
    Bases,
    Chain,
    Rivals,
    ReadBack,
    Reports,
    Pruning,
}

/// The tag of an upload that begins now.
pub fn new_tag() -> Tag {
    Tag::new(now_ms() as u64, rand::random())
}

impl State {
    /// The most urgent trouble at this time of the master's clock, or nothing.
    fn trouble(&self, now_ms: u64) -> String {
        let waited_ms = now_ms.saturating_sub(self.uploading_ms.unwrap_or(now_ms));
        if waited_ms > LATE_MS && !self.troubles.contains_key(&Job::Segments) {
            return format!(
                "Writes have waited {} s for the store. Check its health, and the network.",
                waited_ms / 1000
            );
        }
        match self.troubles.first_key_value() {
            Some((Job::Pruning, why)) => format!("{PRUNING_LABEL} {why}"),
            Some((_, why)) => why.clone(),
            None => String::new(),
        }
    }
}

impl Post {
    /// Starts the threads. The one that is returned ends when the post is closed and has uploaded all that it can.
    pub fn open(shared: &Arc<Shared>, address: &Address, queue: Queue) -> (Arc<Post>, JoinHandle<()>) {
        let post = Arc::new(Post {
            shared: shared.clone(),
            address: address.clone(),
            queue,
            state: Mutex::default(),
        });
        let (watcher, standby, worker) = (post.clone(), post.clone(), post.clone());
        std::thread::spawn(move || stand_by(&standby));
        std::thread::spawn(move || watcher.watch());
        (post, std::thread::spawn(move || worker.work()))
    }

    pub fn close(&self) {
        self.state().is_closed = true;
    }

    pub fn is_idle(&self) -> bool {
        let state = self.state();
        state.is_wanted != Some(true) && !state.is_streaming && self.queue.first().is_none()
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Connects to the node, up to the point where a replica sends PSYNC.
    pub fn connect(&self) -> Result<Link> {
        let dialer = self.shared.dialer.lock().clone();
        let link = dialer.connect_node(&self.address)?;
        link.call("REPLCONF capa eof capa psync2 capa observer capa archiver capa introduction")?;
        Ok(link)
    }

    pub fn say(&self, text: impl Display) {
        // A log that cannot be written must not stop the archive.
        let _ = writeln!(std::io::stderr(), "{}", printable(&format_args!("{}: {text}", self.address)));
    }

    /// Keeps a job's error for the reports until the job succeeds, and logs it once.
    pub fn note<T>(&self, job: Job, outcome: std::result::Result<T, impl Display>) -> Option<T> {
        if job == Job::Segments && outcome.is_err() {
            self.state().store_failed_at = Some(Instant::now());
        }
        let earlier = match &outcome {
            Ok(_) => self.state().troubles.remove(&job),
            Err(error) => self.state().troubles.insert(job, error.to_string()),
        };
        match &outcome {
            Ok(_) if earlier.is_some() && job == Job::Segments => self.say("The store works again."),
            Err(error) if earlier != Some(error.to_string()) => self.say(format_args!("[WARNING] {error}")),
            _ => {}
        }
        outcome.ok()
    }

    /// Sleeps, and returns whether the post is still open.
    pub fn pause(&self, time: Duration) -> bool {
        !wait_until(time, || self.state().is_closed)
    }

    /// Uploads a line and a part of a spool. It gives up only when the post is closed.
    pub fn upload(
        &self,
        job: Job,
        name: Name,
        line: &str,
        spool: &Arc<Spool>,
        range: Range<u64>,
        blanks: &Blanks,
    ) -> Result {
        let mut pauses = RETRIES;
        let mut tries_again = |error: &redoubt_archive::Error| {
            self.note::<()>(job, Err(error));
            // The store may be a folder that has lost its marker. The next attempt shows whether this has helped.
            if *error == no_marker(&self.shared.archive) {
                let _ = self.shared.archive.check_for_writing();
            }
            self.pause(pauses.advance())
        };
        let mut upload = self.shared.archive.upload(name, &mut tries_again);
        upload.write(line.as_bytes())?;
        let (mut offset, mut piece) = (range.start, Vec::new());
        Extent::new(spool, range).read(|bytes| {
            bytes.clone_into(&mut piece);
            blanks.apply(offset, &mut piece);
            offset += piece.len() as u64;
            upload.write(&piece).map_err(Error::from)
        })?;
        upload.finish()?;
        self.note(job, Result::Ok(()));
        Ok(())
    }

    fn work(self: Arc<Post>) {
        let (mut retries, mut snapshots, mut snapshot_due) = (RETRIES, SNAPSHOTS, Instant::now());
        while self.pause(super::POLL) {
            if self.is_idle() {
                retries = RETRIES;
                continue;
            }
            let began = Instant::now();
            let start = start::resume(&self).transpose().unwrap_or_else(|| {
                self.pause(snapshot_due.saturating_duration_since(Instant::now()));
                snapshot_due = Instant::now() + snapshots.advance();
                start::afresh(&self)
            });
            if let Some(start) = self.note(Job::Stream, start) {
                let Err(why) = stream::archive(&self, start);
                self.say(format_args!("The stream has ended. {why}"));
                if began.elapsed() > STEADY && self.state().is_restorable {
                    (retries, snapshots) = (RETRIES, SNAPSHOTS);
                }
            }
            self.pause(retries.advance());
        }
    }

    fn watch(&self) {
        let mut pauses = RETRIES;
        loop {
            let watched = self.connect().and_then(|link| {
                let (is_on_our_disk, apart) = (
                    share_a_disk(setting(&link, "dir")?.as_ref(), &std::env::temp_dir()),
                    setting(&link, "start-apart")?,
                );
                while self.exchange(&link, is_on_our_disk, &apart).map(|()| self.pause(REPORT_PERIOD))? {
                    pauses = RETRIES;
                }
                Ok(())
            });
            self.state().is_wanted = None;
            self.note(Job::Reports, watched);
            if !self.pause(pauses.advance()) {
                self.shared.reserves.lock().remove(&self.address);
                return;
            }
        }
    }

    /// Reads the node's role, and gives a master the report. `apart` is its name in `start-apart`.
    fn exchange(&self, link: &Link, is_on_our_disk: bool, apart: &str) -> Result {
        let info = link.info("INFO server replication persistence memory cluster keyspace")?;
        // A node that has not joined its cluster yet is an empty master, and may be meant for a replica.
        let is_new = info.cluster_enabled && info.databases.is_empty() && !self.state().is_streaming;
        let has_joined = !is_new || link.info("CLUSTER INFO")?.cluster_state == Health::Good;
        let is_master = info.is_master() && has_joined && info.master_rejoin_guard != "waiting";
        let has_stamps = info.archive_lag_seconds.is_some();
        let fitness = if !apart.is_empty() && !self.shared.settings.lock().is_named(apart) {
            Err(format!(
                "This deployment is a copy, and must not write to its original's archive. Give it a URL whose path ends in /{apart}."
            ))
        } else if is_master && !has_stamps {
            Err("This master writes no stamps. If that lasts, give all nodes `repl-stamps yes`.".into())
        } else {
            Ok(())
        };
        let is_fit = self.note(Job::Reports, fitness).is_some();
        if is_on_our_disk {
            self.shared.reserves.lock().insert(self.address.clone(), info.used_memory_dataset);
        }
        let mut state = self.state();
        state.is_wanted = Some(is_master && is_fit);
        if !(is_master && has_stamps) {
            // The figures would be out of date by the node's next turn as the master.
            (state.report, state.chores, state.new_base, state.older_rival) = Default::default();
            state.troubles.retain(|job, _| matches!(job, Job::Reports | Job::Segments));
            return Ok(());
        }
        if let (Some(end), true) = (state.end, state.is_restorable && state.is_streaming) {
            state.report.reach_ms = end.to_ms;
        }
        state.report.trouble = state.trouble(info.server_time_usec.unwrap_or(0) / 1000);
        let report = state.report.to_string();
        drop(state);
        link.call_words(&[b"REPLCONF", b"ARCHIVED", report.as_bytes()]).map(drop)
    }
}

/// The value of a directive, which is empty if the node lacks it.
fn setting(link: &Link, name: &str) -> Result<String> {
    Ok(fields(&link.call(format!("CONFIG GET {name}"))?).remove(name).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_upload_is_reported_unless_its_error_is_known() {
        let mut state = State::default();
        assert_eq!(state.trouble(99_000), "");
        state.uploading_ms = Some(1000);
        assert_eq!(state.trouble(9000), "");
        state.troubles.insert(Job::Pruning, "refused".into());
        assert_eq!(state.trouble(9000), "[pruning] refused");
        assert!(state.trouble(21_000).contains("waited 20 s"));
        state.troubles.insert(Job::Segments, "full".into());
        assert_eq!(state.trouble(21_000), "full");
    }
}
