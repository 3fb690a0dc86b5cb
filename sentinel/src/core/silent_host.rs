//! `down-on-silent-host`: a node whose host's kernel has stopped answering is down without waiting for down-after.
//!
//! [`SilentHost`] has the rules. For a master the verdict is an ordinary SDOWN, which the quorum has to share. For a
//! replica of the in-sync set, the master is told.

use redoubt_insync::{Order, SilentHost, Step};

use super::insync::Located;
use super::link::{ConnId, LinkKey, Pending};
use super::model::Target;
use super::timers::Ms;
use super::{Core, Level, Output};

impl Core {
    /// The configured limit for the host behind a link, if that leads to a node whose replies wait for an in-sync set.
    pub(super) fn silent_host_limit(&self, key: LinkKey) -> Option<Ms> {
        let (m, target) = self.first_user(key)?;
        let master = &self.masters[m];
        let counts = master.insync.replies_wait() && !matches!(target, Target::Peer(_));
        Some(master.cfg.down_on_silent_host_ms).filter(|ms| counts && *ms > 0)
    }

    /// Has the driver watch the host behind a link, if the last PING is still unanswered when the next is due.
    pub(super) fn watch_host_if_overdue(&mut self, m: usize, key: LinkKey, now: Ms) {
        let (Some(configured_ms), Some(link)) = (self.silent_host_limit(key), self.links.get(&key)) else {
            return;
        };
        let limit_ms = link.host.limit_ms(configured_ms, self.masters[m].cfg.down_after_ms, now);
        if let (Some(conn), Some(pinged_at), Some(limit_ms)) = (link.up(), link.pinged_at, limit_ms)
            && link.pong_at < pinged_at
        {
            // If this Sentinel has stood still since, the PING may have left much later.
            let waited_ms = (now - pinged_at).min(SilentHost::ping_interval_ms(configured_ms));
            self.out.push_back(Output::WatchHost { conn, waited_ms, limit_ms });
        }
    }

    /// Handles the driver's verdict on the host behind a connection, or the end of that verdict.
    pub(super) fn host_judged(&mut self, conn: ConnId, is_silent: bool, now: Ms) {
        let Some(&(key, _)) = self.conns.get(&conn) else { return };
        if self.note_host(key, is_silent && self.silent_host_limit(key).is_some(), now) {
            self.evaluate_users(key, now);
        }
    }

    /// Notes whether the host behind a link is silent. Returns whether that is news.
    pub(super) fn note_host(&mut self, key: LinkKey, is_silent: bool, now: Ms) -> bool {
        let Some((m, _)) = self.first_user(key) else { return false };
        let cfg = &self.masters[m].cfg;
        let (timeout_ms, configured_ms) = (cfg.down_after_ms, cfg.down_on_silent_host_ms);
        let Some(link) = self.links.get_mut(&key) else { return false };
        let is_news = link.host.note(is_silent, timeout_ms, now);
        if is_news && is_silent {
            let limit = link.host.describe_limit("down-on-silent-host", configured_ms, now);
            let text = format!("The host of {} has stopped answering ({limit})", link.addr.name(false));
            self.log(Level::Notice, text);
            self.report_silent_replica(m, key);
        }
        is_news
    }

    /// Tells the master if the node behind a link is a replica of its set. A Sentinel on the master's host stays quiet,
    /// since that host may be the one that is cut off.
    fn report_silent_replica(&mut self, m: usize, key: LinkKey) {
        let master = &self.masters[m];
        let (Some(record), Some(link), Some(to_master)) =
            (master.insync.in_force(), self.links.get(&key), self.links.get(&master.me.link))
        else {
            return;
        };
        if let Some(replica) = record.replicas.iter().find(|holder| holder.is_at(&link.addr))
            && to_master.local_ip.as_ref() != Some(&to_master.addr.ip)
        {
            let step = Step::SilentHost(replica.copy);
            let order = Order { epoch: record.epoch, copy: record.master.copy, step }.to_string();
            self.send_to(m, &Target::Master, &["SLAVEOF", "INSYNC", &order], Pending::Ignored("SLAVEOF"));
        }
    }
}
