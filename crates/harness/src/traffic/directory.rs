//! A client's map from slots to nodes, and how it learns of a change.
//!
//! While requests fail, the clients ask their guides in turn: the nodes of a cluster, or the Sentinels. They ask for
//! epochs too, so a guide that is late cannot send them back to an old master. They ask at a fixed short interval, since
//! that interval is the error of a measured outage.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use super::Kind;
use super::client::Links;
use crate::cluster::{SLOTS, Topology};
use crate::deployment::MASTER_NAME;

const ASK_INTERVAL: Duration = Duration::from_millis(5);
/// The minimum interval between fetches of the slot table during a reshard, which redirects all the time. One Sentinel
/// is always asked at this interval, since a replaced master may not know that it was replaced.
const MOVED_INTERVAL: Duration = Duration::from_millis(250);
const ANSWER_LIMIT: Duration = Duration::from_millis(250);

#[derive(Debug)]
pub(super) struct Directory {
    pub kind: Kind,
    /// Wakes its waiters when the Sentinels name another master.
    pub switched: Notify,
    table: Mutex<Table>,
}

#[derive(Debug)]
struct Table {
    guides: Vec<SocketAddr>,
    /// For each slot, the node that owns it and the epoch of that claim.
    nodes: Vec<(SocketAddr, u64)>,
    /// The last topology that a node reported; most later answers are the same.
    learned: Topology,
    doubted_until: Instant,
    redirected: bool,
}

impl Directory {
    /// Creates a directory in which the masters have equal shares of the slots, until a node or Sentinel reports
    /// otherwise.
    pub fn new(kind: Kind, masters: &[SocketAddr]) -> Arc<Directory> {
        let slots = usize::from(SLOTS);
        let table = Mutex::new(Table {
            guides: Vec::new(),
            nodes: (0..slots).map(|slot| (masters[slot * masters.len() / slots], 0)).collect(),
            learned: Topology(Vec::new()),
            doubted_until: Instant::now(),
            redirected: false,
        });
        Arc::new(Directory { kind, switched: Notify::new(), table })
    }

    pub fn set_guides(&self, guides: &[SocketAddr]) {
        self.table.lock().guides = guides.to_vec();
    }

    pub fn node(&self, slot: u16) -> SocketAddr {
        self.table.lock().nodes[usize::from(slot)].0
    }

    pub fn moved(&self, slot: u16, to: SocketAddr) {
        let mut table = self.table.lock();
        table.nodes[usize::from(slot)].0 = to;
        table.redirected = true;
    }

    /// After a failed request, keeps asking for the current masters for this long.
    pub fn doubt(&self, time: Duration) {
        self.table.lock().doubted_until = Instant::now() + time;
    }

    fn is_doubted(&self) -> bool {
        Instant::now() < self.table.lock().doubted_until
    }

    pub fn learn(&self, view: &Topology) {
        let mut table = self.table.lock();
        if table.learned.agrees_with(view)
            && table.learned.0.iter().zip(&view.0).all(|(a, b)| a.addr == b.addr)
        {
            return;
        }
        table.learned = view.clone();
        for member in &view.0 {
            let Some(addr) = member.addr else { continue };
            for slot in member.slots.iter().cloned().flatten() {
                let known = &mut table.nodes[usize::from(slot)];
                if member.epoch >= known.1 {
                    *known = (addr, member.epoch);
                }
            }
        }
    }

    /// Keeps the slot table up to date, but asks no more often than requests fall due. Never returns.
    pub async fn follow(self: Arc<Self>, between_requests: Duration) {
        let (links, mut asked, mut turn) =
            (Arc::new(Links::new(Kind::Plain, ANSWER_LIMIT)), Instant::now(), 0);
        loop {
            tokio::time::sleep(ASK_INTERVAL.max(between_requests)).await;
            let due = asked.elapsed() > MOVED_INTERVAL
                && (self.kind == Kind::Sentinel || std::mem::take(&mut self.table.lock().redirected));
            if due || self.is_doubted() {
                (asked, turn) = (Instant::now(), turn + 1);
                let guides = &self.table.lock().guides;
                // Ask in a separate task: a server that hangs must not delay the query to the next server.
                tokio::spawn(self.clone().consult(links.clone(), guides[turn % guides.len()]));
            }
        }
    }

    /// Asks a Sentinel as soon as it announces a new master, instead of waiting until it is next in the rotation.
    pub async fn follow_switches(self: Arc<Self>, mut switches: watch::Receiver<SocketAddr>) {
        let links = Arc::new(Links::new(Kind::Plain, ANSWER_LIMIT));
        while switches.changed().await.is_ok() {
            tokio::spawn(self.clone().consult(links.clone(), *switches.borrow_and_update()));
        }
    }

    async fn consult(self: Arc<Self>, links: Arc<Links>, guide: SocketAddr) -> Option<()> {
        if self.kind == Kind::Cluster {
            let text: String = links.ask(guide, &["CLUSTER", "NODES"]).await?;
            return Topology::parse(&text).ok().map(|view| self.learn(&view));
        }
        let master = named_by(&links, guide).await.filter(|master| *master != self.node(0))?;
        let fields: HashMap<String, String> = links.ask(guide, &["SENTINEL", "MASTER", MASTER_NAME]).await?;
        let epoch = fields.get("config-epoch")?.parse().ok()?;
        // Ask for the address again: the epoch belongs to it only if no failover came between the two queries.
        named_by(&links, guide).await.filter(|again| *again == master)?;
        let nodes = &mut self.table.lock().nodes;
        // Another Sentinel's answer may have named the new master already.
        let is_news = nodes[0].0 != master;
        (epoch >= nodes[0].1).then(|| nodes.fill((master, epoch)))?;
        is_news.then(|| self.switched.notify_waiters())
    }
}

async fn named_by(links: &Links, sentinel: SocketAddr) -> Option<SocketAddr> {
    let (host, port): (String, u16) =
        links.ask(sentinel, &["SENTINEL", "GET-MASTER-ADDR-BY-NAME", MASTER_NAME]).await?;
    resolve(&host, port).await
}

pub(super) async fn resolve(host: &str, port: u16) -> Option<SocketAddr> {
    tokio::net::lookup_host((host, port)).await.ok()?.next()
}
