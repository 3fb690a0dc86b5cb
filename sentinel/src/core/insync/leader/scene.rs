//! The input of a [`Leader`](super::Leader): what a Sentinel knows of one master at one moment.

use redoubt_insync::record::{Holder, ack_timeout_ms};
use redoubt_insync::{CopyId, Site, round};

use crate::core::config::MasterConfig;
use crate::core::insync::record::Located;
use crate::core::insync::{Record, Report, Seat, Seen};
use crate::core::link::{Link, LinkKey};
use crate::core::mistakes::{Mistake, Planted};
use crate::core::model::Addr;
use crate::core::timers::Ms;

/// The time, the nodes, the other Sentinels, and the verdicts of the Sentinel's other rules.
#[derive(Debug)]
pub struct Scene<'a> {
    pub now: Ms,
    pub cfg: &'a MasterConfig,
    /// Our run id, and the random part of our seat once we have one.
    pub id: (&'a String, Option<u64>),
    pub site: Site,
    pub announces_hostnames: bool,
    /// The node that we name to clients. It is the first of `watched`.
    pub named: LinkKey,
    pub watched: Vec<Watched<'a>>,
    pub peers: Vec<Voter<'a>>,
    /// While listed nodes await their first master: the link to each of them.
    pub founding: Option<Vec<Option<LinkKey>>>,
    /// The epoch of our last vote, which ordinary elections share, and the Sentinel's current epoch.
    pub promised: u64,
    pub current_epoch: u64,
    /// The config epoch that we report to clients, and the highest that any Sentinel is known to report.
    pub config_epoch: u64,
    pub highest_named: u64,
    /// The quorum takes the named node for down.
    pub is_down: bool,
    /// The named node is sick, and nothing keeps it in its place.
    pub is_sick: bool,
    /// If the named node is stranded: the nodes whose hosts could hold the virtual IPs.
    pub refuges: Option<Vec<LinkKey>>,
    /// The successor that an operator has named.
    pub successor: Option<&'a Addr>,
    /// The named node waits to be confirmed (`master-rejoin-guard`).
    pub is_guarded: bool,
    /// A new configuration is being written.
    pub is_switching: bool,
    /// An ordinary failover is under way.
    pub has_failover: bool,
    /// Our word on an automatic set.
    pub stance: crate::core::insync::record::Stance,
    /// We are about to stop watching the master, and the other Sentinels have heard that.
    pub leaves: bool,
    pub has_said_farewell: bool,
    pub is_tilted: bool,
    /// Every Sentinel that watches the master has had time to send a hello message.
    pub has_listened: bool,
    /// The delay of our candidacy after the first Sentinel's, and that of a change for which no client waits.
    pub turn_delay_ms: Ms,
    pub leisure_ms: Ms,
    /// The usual time of a disk write, and the time to allow for one.
    pub disk_write_ms: Ms,
    pub disk_patience_ms: Ms,
    pub planted: Planted,
}

/// A node of the master, in reach or not.
#[derive(Clone, Copy, Debug)]
pub struct Watched<'a> {
    pub key: LinkKey,
    pub link: &'a Link,
    /// This Sentinel takes the node for down.
    pub is_down: bool,
    /// A replica's offset, once it has answered INFO. Redis reports it too.
    pub offset: Option<u64>,
    /// Of two equal successors, the one with the lower number is chosen.
    pub preference: i64,
}

/// Another Sentinel of the master.
#[derive(Clone, Copy, Debug)]
pub struct Voter<'a> {
    pub run_id: &'a String,
    pub addr: &'a Addr,
    pub is_down: bool,
    pub is_connected: bool,
    /// The connection has room for another request.
    pub can_be_asked: bool,
    /// The Sentinel's last report, or its error reply.
    pub report: Option<&'a Result<Report, String>>,
}

/// A reachable node, with its last report.
#[derive(Clone, Copy, Debug)]
pub struct Node<'a> {
    pub key: LinkKey,
    pub addr: &'a Addr,
    pub seen: &'a Seen,
    pub is_loading: bool,
    pub preference: i64,
}

impl Node<'_> {
    pub fn copy(&self) -> CopyId {
        self.seen.status.copy
    }

    pub fn is_healthy(&self) -> bool {
        self.seen.status.sickness.is_none()
    }

    /// Whether the node has loaded its data, and is allowed to be the master.
    pub fn can_take_over(&self) -> bool {
        !self.is_loading && self.seen.priority != 0
    }
}

impl<'a> Scene<'a> {
    /// The reachable nodes. Given the number of a survey (a round of INFO), only those that have answered it.
    pub fn nodes(&self, survey: Option<u64>) -> Vec<Node<'a>> {
        let has_answered =
            |link: &Link| self.answers(link) && survey.is_none_or(|step| link.surveyed == step);
        let node = |&Watched { key, link, preference, .. }: &Watched<'a>| {
            let seen = link.seen.as_ref()?;
            Some(Node {
                key,
                addr: &link.addr,
                seen,
                is_loading: link.loading || seen.was_loading,
                preference,
            })
        };
        self.watched.iter().filter(|node| has_answered(node.link)).filter_map(node).collect()
    }

    pub fn answers(&self, link: &Link) -> bool {
        link.answers_within(self.cfg.down_after_ms, self.now)
    }

    pub fn link(&self, key: LinkKey) -> Option<&'a Link> {
        self.watched.iter().find(|node| node.key == key).map(|node| node.link)
    }

    /// Whether the host of a member of the set refuses our connections.
    pub fn is_refused_by(&self, holder: &Holder) -> bool {
        self.watched.iter().any(|node| holder.is_at(&node.link.addr) && node.link.refused_since.is_some())
    }

    pub fn peer(&self, run_id: &str) -> Option<&Voter<'a>> {
        self.peers.iter().find(|peer| peer.run_id == run_id)
    }

    pub fn own_seat(&self) -> Option<Seat> {
        Some(Seat { run_id: self.id.0.clone(), id: self.id.1? })
    }

    /// This Sentinel as a voter that holds `record`.
    pub fn as_voter<'r>(&self, record: &'r Option<Record>) -> round::Voter<'r, Record> {
        let mistake = self.planted.is(Mistake::TellsBeforeWrite).then_some(round::Mistake::TellsBeforeWrite);
        round::Voter {
            promised: self.promised,
            record: record.as_ref(),
            planted: round::Planted::new(mistake),
        }
    }

    /// The in-sync timeout T, derived from our down-after.
    pub fn ack_timeout_ms(&self) -> Ms {
        ack_timeout_ms(self.cfg.down_after_ms)
    }

    /// Whether we name a node other than `master` in the record's own config epoch, which can happen with a new
    /// configuration file.
    pub fn misnames(&self, record: &Record, master: LinkKey) -> bool {
        self.config_epoch == record.config_epoch && self.named != master
    }

    pub fn way_out(&self) -> String {
        format!(
            "`redoubtctl recover`, or SENTINEL FAILOVER {} ACCEPT-LOSS, goes on with the best node in reach",
            self.cfg.name
        )
    }
}

impl Voter<'_> {
    pub fn is_in_reach(&self) -> bool {
        self.is_connected && !self.is_down
    }
}
