//! Keeps the Services of the master and of the replicas, which select pods by a label.
//!
//! A wrong label costs no write, since a replaced master gets none past its in-sync set. So the node's own word is
//! enough, except in a cache. A master also takes the label off the other pods, because a machine without power cannot.
//!
//! A Service changes later than the role, and open connections never follow it. So a replica's companion closes those of
//! clients that try to write, and after a demotion those of all applications once the Service has moved on.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use redoubt_admin::Result;
use redoubt_admin::deployment::field;
use redoubt_admin::link::info::Role;
use redoubt_admin::link::{Fields, Link, strings};
use serde_json::json;

use super::api::Api;
use super::companion::Companion;
use super::{Log, enter};

const LABEL: &str = "redoubt/role";
const MASTER: &str = "master";
const REPLICA: &str = "replica";
const POLL: Duration = Duration::from_millis(100);
/// INFO costs the node far more than ROLE, so a node that keeps its role gets it only this often.
const INFO_INTERVAL: Duration = Duration::from_secs(1);
/// The time after which the labels are read again, although the role is the same.
const RECHECK: Duration = Duration::from_secs(5);
/// The time that all machines get to follow a changed label.
const PROXY_LAG: Duration = Duration::from_secs(3);
/// The commands outside of the category `write` that a replica may refuse with READONLY.
const MAY_WRITE: [&str; 5] = ["exec", "discard", "eval", "evalsha", "fcall"];

/// What the two threads tell each other.
#[derive(Default)]
pub struct Roles {
    /// The role in which the node serves, if any. While the node cannot be asked, this is `None` and the label stays.
    role: Mutex<Option<Option<&'static str>>>,
    /// Since when the pod is known not to have the master's label.
    unlabelled_since: Mutex<Option<Instant>>,
}

/// The duty that asks the node.
#[derive(Default)]
pub struct Watch {
    link: Option<Link>,
    /// The node's count of READONLY errors.
    refusals: String,
    /// No client of the master's Service is left on the node.
    is_cleared: bool,
    /// The role in which the node has served at the last INFO, and when that was.
    served: Option<(&'static str, Instant)>,
}

impl Watch {
    pub fn step(&mut self, companion: &Companion<'_>, roles: &Roles) -> Result<Duration> {
        // The Sentinels close all connections when the role changes.
        let role = self.look(companion, roles).or_else(|_| self.look(companion, roles));
        *roles.role.lock() = role.clone().ok();
        role.map(|_| POLL)
    }

    fn look(&mut self, companion: &Companion<'_>, roles: &Roles) -> Result<Option<&'static str>> {
        let served = self.served.take().filter(|(_, at)| at.elapsed() < INFO_INTERVAL);
        let link = self.link.take().map_or_else(|| companion.connect(), Ok)?;
        if let Some((role, _)) = served
            && (role == MASTER) == strings(&link.call("ROLE")?).starts_with(&[b"master"])
        {
            (self.served, self.link) = (served, Some(link));
            return Ok(Some(role));
        }
        let info = link.info("INFO replication errorstats")?;
        let has_service_left = roles.unlabelled_since.lock().is_some_and(|at| at.elapsed() > PROXY_LAG);
        let is_replica = info.role == Some(Role::Replica);
        self.is_cleared &= is_replica && has_service_left;
        if is_replica && has_service_left && !self.is_cleared {
            close(&link, |client| !matches!(field(client, "user"), "default" | "sentinel" | "replica"))?;
            self.is_cleared = true;
        }
        if is_replica && info.errorstat_READONLY != self.refusals {
            let category = link.call("ACL CAT write")?;
            let writes = [strings(&category), MAY_WRITE.map(str::as_bytes).into()].concat();
            close(&link, |client| writes.contains(&field(client, "cmd").as_bytes()))?;
        }
        (self.refusals, self.link) = (info.errorstat_READONLY.clone(), Some(link));
        let mut serves_as_master = info.is_master() && !info.awaits_set();
        // A cache's former master returns as a master, until the Sentinels notice it.
        if serves_as_master && companion.is_cache && info.replicas.is_empty() {
            let (deployment, own) =
                (enter(companion.options)?.survey()?, companion.release.node(companion.pod));
            serves_as_master = deployment.masters().any(|master| master.member.address == own);
        }
        let role = if serves_as_master { Some(MASTER) } else { self.is_cleared.then_some(REPLICA) };
        self.served = role.map(|role| (role, Instant::now()));
        Ok(role)
    }
}

/// Closes the connections of these clients, but no link of the replication.
fn close(node: &Link, is_meant: impl Fn(&Fields) -> bool) -> Result {
    for client in node.clients()?.iter().filter(|it| !field(it, "flags").contains(['M', 'S']) && is_meant(it))
    {
        node.call(format!("CLIENT KILL ID {}", field(client, "id")))?;
    }
    Ok(())
}

/// The duty that talks to the API server.
#[derive(Default)]
pub struct Labels {
    /// The role that the labels have last agreed with, and when.
    checked: Option<(Option<&'static str>, Instant)>,
}

impl Labels {
    pub fn step(&mut self, companion: &Companion<'_>, api: &Api, roles: &Roles) -> Result<Duration> {
        let Some(role) = *roles.role.lock() else { return Ok(POLL) };
        if self.checked.is_some_and(|(former, at)| former == role && at.elapsed() < RECHECK) {
            return Ok(POLL / 2);
        }
        self.checked = None;
        if role == Some(MASTER) {
            *roles.unlabelled_since.lock() = None;
        }
        let relabel = |pod: &str, label: Option<&str>, is_wrong: &dyn Fn(Option<&str>) -> bool| -> Result {
            let metadata = &api.pod(pod)?["metadata"];
            // A request that a stalled server carries out late must not undo a newer one, hence the version.
            if is_wrong(metadata["labels"][LABEL].as_str()) && *roles.role.lock() == Some(role) {
                api.mark(
                    pod,
                    &json!({"resourceVersion": metadata["resourceVersion"], "labels": {LABEL: label}}),
                )?;
                Log::default().say(format_args!("The role of {pod} is now {}.", label.unwrap_or("none")));
            }
            Ok(())
        };
        // Readiness takes a replica out of its Service. A needless change would make kube-proxy put off the next one.
        relabel(companion.pod, role, &|label| label != role && (role, label) != (None, Some(REPLICA)))?;
        if role == Some(MASTER) {
            for other in
                companion.shard(&enter(companion.options)?).iter().filter(|pod| *pod != companion.pod)
            {
                relabel(other, None, &|label| label == role)?;
            }
        } else {
            roles.unlabelled_since.lock().get_or_insert_with(Instant::now);
        }
        self.checked = Some((role, Instant::now()));
        Ok(Duration::ZERO)
    }
}
