//! One record, and its form in files and replies: a JSON object on one line.
//!
//! A reader ignores fields that it does not know, and skips a line with an unknown event or value. So later versions
//! can add both, and the way back stays open.

use std::fmt::Display;
use std::net::IpAddr;
use std::path::Path;

use serde::{Deserialize, Serialize};

/// A member records a stall from this length on.
pub const STALL_MS: u64 = 500;
/// The most bytes of a name or an address in a record. Peers and users choose both.
const TEXT_BYTES: usize = 255;
/// No version writes a longer line.
const LINE_BYTES: usize = 8192;

/// An event, with the time at which it was over.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// Unix time in ms, by the member's clock.
    pub time_ms: u64,
    /// What happened.
    #[serde(flatten)]
    pub event: Event,
}

/// Something that a member remembers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "kebab-case")]
pub enum Event {
    /// A replica became the master.
    Failover(Box<Failover>),
    /// The member's process began.
    Start {
        /// The program's version.
        version: String,
        /// How the run before this one ended.
        last_run: LastRun,
    },
    /// The member's process ended on request.
    Stop,
    /// The member served nobody for a while.
    Stall {
        /// A lower bound of the stall's length.
        duration_ms: u64,
    },
    /// One command kept a node's other clients waiting for as long as a stall.
    SlowCommand {
        /// The command's name. Its arguments are left out, since they may be secret.
        command: String,
        /// The address of its client.
        client: String,
        /// The time that it took.
        duration_ms: u64,
    },
    /// The virtual IP was silent for a while, and then answered on the same host again. Each Sentinel records that.
    VipOutage {
        /// The Sentinels' name for the master.
        master: String,
        /// The master's address.
        node: String,
        /// The outage's length.
        duration_ms: u64,
    },
    /// A replica cannot continue with this node, and is to get a snapshot.
    FullSync {
        /// The replica's address.
        replica: String,
        /// Why the replica cannot continue.
        reason: SyncReason,
    },
    /// This node has replaced its data by a master's snapshot.
    Copied {
        /// The master's address.
        master: String,
        /// The time from the snapshot's first byte to the end of its loading.
        duration_ms: u64,
        /// The bytes of the stream, up to this node's last change, that the master lacked. `None` unless the two are
        /// known to have had a history in common.
        lacked_bytes: Option<u64>,
        /// This node had followed the master since that one's promotion or start.
        had_followed: bool,
    },
    /// One of the member's own files was not as the member had written it.
    Damaged {
        /// The file's name, without its folder.
        file: String,
        /// What was wrong, such as "its checksum is wrong".
        fault: String,
        /// What the member did about it, such as "starts as a new copy".
        action: String,
    },
    /// This replica had other numbers of keys than its master at the same offset.
    KeysDiffer {
        /// The master's address.
        master: String,
        /// This node's keys in all databases.
        keys: u64,
        /// The master's. They equal `keys` if some are only in other databases.
        master_keys: u64,
    },
    /// An operator's act has ended an automatic in-sync set.
    SetEnded {
        /// The Sentinels' name for the master, or in a cluster the id of the node that has ended the set.
        master: String,
        /// The act, as a clause.
        reason: String,
    },
    /// A note of `redoubtctl`: it has written and checked a backup of this node's deployment.
    Backup {
        /// The age from which the backup is too old; 0 for none.
        max_age_secs: u32,
    },
    /// A note of `redoubtctl`: it raises `target-sync-replicas` of this node's shard for a switchover.
    SetRaised {
        /// The operator's value.
        from: u32,
        /// The value during the switchover. It equals `from` in the note that ends the raise.
        to: u32,
    },
    /// A note of `redoubtctl`: `recover` has given so many slots to other masters, without their keys.
    SlotsLost { slots: usize },
    /// A note of `redoubtctl`: in a switchover it has seen these routed virtual IPs follow the master.
    VipMoved { addresses: Vec<IpAddr> },
}

/// A change of master, as its leader or a witness saw it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failover {
    /// The Sentinels' name for the master, or in a cluster the new master's id. Together with the epoch it identifies
    /// the failover.
    pub master: String,
    /// The new master's config epoch.
    pub epoch: u64,
    /// The old master's address.
    pub from: String,
    /// The new master's address.
    pub to: String,
    /// Whether this member took the old master for down.
    pub was_down: bool,
    /// The cause, which only the leader knows: the elected Sentinel, or in a cluster the new master.
    pub cause: Option<Cause>,
    /// The leader's phases. Each begins where the one before it ends, and the last ends at the record's time.
    pub phases: Vec<Phase>,
    /// What the new master lacked of the old one's stream.
    pub lacked: Lacked,
    /// Replies had waited for the new master, so whatever it lacked was not acknowledged. Only the leader knows.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub was_in_sync: bool,
    /// Why the old master's host could not hold the virtual IP, if that caused the switchover: a word such as
    /// `no-carrier`. It is no [`Cause`], since older versions would skip the record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vip_obstacle: Option<String>,
    /// The leader has found the old master's host silent, and has not waited for the failover timeout. For the same
    /// reason this is no [`Cause`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub was_host_silent: bool,
}

/// The cause of a failover.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Cause {
    /// The master was down.
    Down,
    /// The master was down, and its host refused connections to its port.
    Refused,
    /// The master was restarted, and could not be trusted to have all its data.
    Restarted,
    /// The master was shutting down, and asked for a successor.
    Shutdown,
    /// An operator asked for a failover that loses nothing.
    Switchover,
    /// An operator asked for a failover that does not wait for the master.
    Forced,
    /// An operator made a cluster's replica the master without votes.
    Takeover,
    /// An operator let a node outside of the in-sync set take over.
    AcceptLoss,
    /// The master ran but could not do its job, as when its disk hung or was full.
    Sick,
    /// All nodes of the in-sync set had lost their memory, and the fullest file was taken. Its last writes may be lost.
    PowerCut,
}

/// A part of a failover.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Phase {
    /// `detection`, `agreement`, `election`, `catch-up` or `promotion`.
    pub name: String,
    /// The phase's length.
    pub duration_ms: u64,
}

/// The part of its predecessor's stream that a new master lacked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Lacked {
    /// The old master could not be asked how far it had come.
    #[default]
    Unknown,
    /// Writes were paused until the new master had all of them.
    Nothing,
    /// Another node is known to have been this many bytes further.
    AtLeast(u64),
}

/// The end of a member's last run on record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum LastRun {
    /// No run is on record, or the file is damaged where it would tell.
    #[default]
    Unknown,
    /// The run's stop is on record.
    Clean,
    /// The run's start is on record, and its stop is not.
    Unclean,
}

/// The reason for a full synchronisation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SyncReason {
    /// The replica did not ask to continue.
    NoHistory,
    /// The master does not know the replica's history.
    OtherHistory,
    /// The replica is further in a common history than the master ever was.
    Ahead,
    /// The backlog no longer has what the replica missed.
    Backlog,
}

impl Event {
    /// Logs "PATH is damaged: FAULT. This member ACTION.", and returns the event for the member's journal.
    #[must_use]
    pub fn report_damage(path: &Path, fault: impl Display, action: &str) -> Event {
        redoubt_wire::warning!(
            "{} is damaged: {fault}. This member {action}. Check its disk, which may need replacing.",
            path.display()
        );
        let file = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        Event::Damaged { file, fault: fault.to_string(), action: action.to_owned() }
    }

    /// Reads the JSON of an event that a tool may note. All other events are the member's own to record.
    pub fn parse_note(text: &[u8]) -> Option<Event> {
        let event = (text.len() <= LINE_BYTES).then(|| serde_json::from_slice(text).ok())??;
        matches!(
            event,
            Event::Backup { .. } | Event::SetRaised { .. } | Event::SlotsLost { .. } | Event::VipMoved { .. }
        )
        .then_some(event)
    }
}

impl Record {
    /// A record whose texts are cut to a bounded length.
    pub fn new(time_ms: u64, mut event: Event) -> Record {
        let texts = match &mut event {
            Event::Failover(failover) => {
                let Failover { master, from, to, vip_obstacle, .. } = &mut **failover;
                [master, from, to].into_iter().chain(vip_obstacle).collect()
            }
            Event::SlowCommand { command, client, .. } => vec![command, client],
            Event::SetEnded { master, reason } => vec![master, reason],
            Event::FullSync { replica: text, .. }
            | Event::Copied { master: text, .. }
            | Event::KeysDiffer { master: text, .. } => vec![text],
            Event::VipOutage { master, node, .. } => vec![master, node],
            Event::Damaged { file, fault, action } => vec![file, fault, action],
            Event::Start { .. }
            | Event::Stop
            | Event::Stall { .. }
            | Event::Backup { .. }
            | Event::SetRaised { .. }
            | Event::SlotsLost { .. }
            | Event::VipMoved { .. } => Vec::new(),
        };
        for text in texts {
            *text = clipped(text).to_owned();
        }
        Record { time_ms, event }
    }

    /// The record as a line, without its end.
    pub fn line(&self) -> String {
        serde_json::to_string(self).expect("a record has no map whose keys could fail")
    }

    /// Reads a line; `None` if it is damaged, or of a kind that a later version has added.
    pub fn parse(line: &[u8]) -> Option<Record> {
        (line.len() <= LINE_BYTES).then(|| serde_json::from_slice(line).ok())?
    }
}

/// The part of a name or an address that a record keeps.
pub fn clipped(text: &str) -> &str {
    let end = (0..=text.len().min(TEXT_BYTES)).rfind(|at| text.is_char_boundary(*at));
    &text[..end.unwrap_or(0)]
}

impl Phase {
    /// The phases that follow each other from `start_ms` on, each given by its name and its end on the same clock.
    /// There are none if the times are out of order, since they then belong to different attempts.
    pub fn series(mut start_ms: u64, ends: &[(&str, u64)]) -> Vec<Phase> {
        let phases = ends.iter().map(|&(name, end_ms)| {
            let duration_ms = end_ms.checked_sub(std::mem::replace(&mut start_ms, end_ms))?;
            Some(Phase { name: name.to_owned(), duration_ms })
        });
        phases.collect::<Option<_>>().unwrap_or_default()
    }
}

impl Lacked {
    /// What follows if the old master was seen at offset `seen`, and the new one left that history at `reached`. The
    /// old master may have written more afterwards, so equal offsets prove nothing.
    pub fn by_offsets(seen: u64, reached: u64) -> Lacked {
        if seen > reached { Lacked::AtLeast(seen - reached) } else { Lacked::Unknown }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_line_of_the_stored_file_is_read_and_written_the_same() {
        let stored = concat!(
            include_str!("../tests/stored/9119f25/dump.rdb.history"),
            include_str!("../tests/stored/vip/sentinel.conf.history"),
            include_str!("../tests/stored/vip/outage.history"),
            include_str!("../tests/stored/vip/moved.history"),
            include_str!("../tests/stored/silent/dump.rdb.history"),
            include_str!("../tests/stored/slow/dump.rdb.history"),
            include_str!("../tests/stored/automatic/dump.rdb.history")
        );
        assert_eq!(stored.lines().count(), 15);
        for line in stored.lines() {
            assert_eq!(Record::parse(line.as_bytes()).map(|record| record.line()).as_deref(), Some(line));
            assert!((0..line.len()).all(|end| Record::parse(&line.as_bytes()[..end]).is_none()), "{line}");
        }
    }

    #[test]
    fn a_later_versions_fields_are_ignored_and_its_events_skipped() {
        let stall = Record::parse(br#"{"time_ms":5,"event":"stall","duration_ms":700,"why":"swap"}"#);
        assert_eq!(stall, Some(Record::new(5, Event::Stall { duration_ms: 700 })));
        assert!(Record::parse(br#"{"time_ms":5,"event":"stop","by":"SIGTERM"}"#).is_some());
        assert_eq!(Record::parse(br#"{"time_ms":5,"event":"eclipse"}"#), None);
    }

    #[test]
    fn any_text_stays_on_one_line_that_can_be_read() {
        for text in ["\x01".repeat(100_000), "ü\n\"".repeat(1000)] {
            let [master, from, to] = [text.clone(), text.clone(), text];
            let failover = Failover { master, from, to, ..Failover::default() };
            let record = Record::new(1, Event::Failover(Box::new(failover)));
            assert!(!record.line().contains('\n'));
            assert_eq!(Record::parse(record.line().as_bytes()), Some(record));
        }
    }

    #[test]
    fn times_that_are_out_of_order_give_no_phases() {
        let lengths = |ends| Phase::series(10, ends).iter().map(|it| it.duration_ms).collect::<Vec<_>>();
        assert_eq!(lengths(&[("election", 15), ("promotion", 15)]), [5, 0]);
        assert!(lengths(&[("election", 15), ("promotion", 14)]).is_empty());
    }
}
