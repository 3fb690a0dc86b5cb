//! The in-sync set for operators: events, the fields of SENTINEL INSYNC, and what blocks a change.

use std::collections::BTreeMap;

use redoubt_insync::record::Holder;

use super::Record;
use super::record::Located;
use crate::core::model::{Master, Target};
use crate::core::timers::Ms;
use crate::core::{Core, Level};

fn cannot_change(why: String) -> String {
    format!("The in-sync set cannot change: {why}")
}

/// A warning for operators about an in-sync set in force, if there is one.
fn warning(record: &Record) -> Option<&'static str> {
    record
        .replicas
        .is_empty()
        .then_some("The master is alone in its in-sync set: no node can take over until a replica has joined")
}

impl Core {
    /// Publishes how the in-sync set has changed since the last call. Returns whether the record has changed.
    pub(super) fn announce_set(&mut self, m: usize) -> bool {
        let Master { insync, announced_set, .. } = &mut self.masters[m];
        if *announced_set == insync.record {
            return false;
        }
        let old = std::mem::replace(announced_set, insync.record.clone()).filter(|old| old.settings.is_on());
        let new = insync.in_force().cloned();
        for (event, with, without) in [("-insync", &old, &new), ("+insync", &new, &old)] {
            let differs = |holder: &&Holder| !without.as_ref().is_some_and(|record| record.has(holder.copy));
            for holder in with.iter().flat_map(Record::holders).filter(differs) {
                let link = self.node_links(m).find(|(_, link)| holder.is_at(&link.addr));
                let target = link.and_then(|(key, _)| self.sole_user(key)).map(|(_, target)| target);
                self.event(
                    Level::Notice,
                    event,
                    m,
                    &target.unwrap_or_else(|| Target::Replica(holder.name())),
                    "",
                );
            }
        }
        if new.is_some_and(|new| new.replicas.is_empty() && old.is_none_or(|old| old.set() != new.set())) {
            self.event(Level::Warning, "+insync-alone", m, &Target::Master, "");
        }
        true
    }

    /// The fields of SENTINEL INSYNC.
    pub(in crate::core) fn set_fields(&self, m: usize, now: Ms) -> Vec<(&'static str, String)> {
        let insync = &self.masters[m].insync;
        let purpose = insync.purpose_due(&self.scene(m, now));
        let state = match (&purpose, insync.in_force()) {
            (Err(_), _) => "blocked",
            (Ok(Some(_)), _) => "changing",
            (Ok(None), Some(_)) => "on",
            (Ok(None), None) => "off",
        };
        let mut fields = vec![("state", state.to_owned()), ("epoch", insync.epoch().to_string())];
        if let Some(record) = insync.in_force() {
            fields.extend([
                ("master", record.master.name()),
                ("replicas", record.replicas.iter().map(Holder::name).collect::<Vec<_>>().join(" ")),
                (
                    "copies",
                    record.holders().map(|holder| holder.copy.to_string()).collect::<Vec<_>>().join(" "),
                ),
            ]);
            fields.extend(record.setting_fields());
            fields.extend([
                ("sentinels", record.seats.len().to_string()),
                (
                    "sentinels-in-reach",
                    record.seats.intersection(&self.scene(m, now).seats_in_reach()).count().to_string(),
                ),
            ]);
            if insync.has_sites() {
                let standby = self.masters[m].peers.iter().filter(|(id, _)| record.leaves_out(id));
                fields.extend([
                    ("former-sentinels", record.former_seats.len().to_string()),
                    ("stands-by", u8::from(record.leaves_out(&self.id)).to_string()),
                    ("standby", Vec::from_iter(standby.map(|(_, peer)| peer.me.addr.name(true))).join(" ")),
                ]);
            }
            fields.extend(warning(record).map(|text| ("warning", text.to_owned())));
        }
        fields.extend(purpose.err().or_else(|| self.why_incomplete(m, now)).map(|why| ("why", why)));
        fields
    }

    /// The reason why there is no in-sync set, or a smaller set than the settings ask for, although no change is
    /// blocked.
    fn why_incomplete(&self, m: usize, now: Ms) -> Option<String> {
        let master = &self.masters[m];
        if let Some(refusal) = self.standing_refusals(master, now).into_iter().next() {
            return Some(refusal);
        }
        let seen = |key| self.links.get(&key)?.seen.as_ref();
        let addr = master.me.addr.name(true);
        let Some(own) = seen(master.me.link) else {
            return Some(format!("the master {addr} is out of reach, refuses INFO, or is no redoubt-node"));
        };
        let Some(record) = master.insync.in_force() else {
            let scene = self.scene(m, now);
            if own.status.is_automatic {
                let named = scene.nodes(None).into_iter().find(|node| node.key == scene.named)?;
                return scene.check_automatic_start(&named).err();
            }
            return (!own.wants_start()).then(|| {
                format!("the master {addr} asks for no set: it has target-sync-replicas 0, is a cache, or runs an older Redoubt")
            });
        };
        let outsiders = master.replicas.iter().filter_map(|(name, replica)| {
            let why = match seen(replica.me.link) {
                Some(seen) if record.has(seen.status.copy) => return None,
                None => "is out of reach, or is no redoubt-node",
                Some(seen) if record.settings.serving.leaves_out(seen.status.site) => {
                    "is not at the serving site"
                }
                Some(seen) if seen.priority == 0 => "has replica-priority 0",
                Some(_) if !replica.link_up || !replica.follows(&master.me.addr) => {
                    "has no link to the master"
                }
                Some(_) => {
                    "is behind, is writable, evicts by itself, or has not finished its append-only file"
                }
            };
            Some(format!("{name} has not joined: it {why}"))
        });
        let why = outsiders
            .reduce(|all, one| format!("{all}; {one}"))
            .unwrap_or_else(|| "the master has too few replicas".into());
        (record.replicas.len() < record.settings.replicas() as usize).then_some(why)
    }

    /// Fails if an in-sync set is in force, here or on a node, and a change of it is blocked.
    fn check_unblocked(&self, m: usize, now: Ms) -> Result<(), String> {
        let insync = &self.masters[m].insync;
        let is_in_force = insync.in_force().is_some()
            || self.scene(m, now).nodes(None).iter().any(|node| node.seen.knows_set_after(insync.epoch()));
        if is_in_force {
            insync.purpose_due(&self.scene(m, now)).map(drop).map_err(cannot_change)
        } else {
            Ok(())
        }
    }

    /// Whether a change of the in-sync set is due and cannot be made, for INFO.
    pub(in crate::core) fn is_set_blocked(&self, m: usize, now: Ms) -> bool {
        self.masters[m].insync.is_concerned
            && self.masters[m].insync.purpose_due(&self.scene(m, now)).is_err()
    }

    /// The summary of the in-sync set for SENTINEL MASTER.
    pub(in crate::core) fn set_summary(
        &self,
        m: usize,
        now: Ms,
    ) -> impl Iterator<Item = (&'static str, String)> {
        let record = self.masters[m].insync.in_force();
        let warning = self.check_unblocked(m, now).err().or_else(|| Some(warning(record?)?.to_owned()));
        let replicas = record.map(|record| ("insync-replicas", record.replicas.len().to_string()));
        let elsewhere = record.filter(|record| record.settings.serving.is_named()).map(|record| {
            let scene = self.scene(m, now);
            let is_elsewhere = |id: &&String| scene.is_at_other_site(id, record);
            ("other-site-sentinels", self.masters[m].peers.keys().filter(is_elsewhere).count().to_string())
        });
        replicas.into_iter().chain(elsewhere).chain(warning.map(|text| ("insync-warning", text)))
    }

    /// The warnings about the in-sync set for SENTINEL CKQUORUM.
    ///
    /// # Errors
    /// Fails with the reason why the reachable Sentinels cannot change the record.
    pub(in crate::core) fn check_set(&self, m: usize, now: Ms) -> Result<Vec<String>, String> {
        self.check_unblocked(m, now)?;
        let master = &self.masters[m];
        let Some(record) = master.insync.in_force() else { return Ok(Vec::new()) };
        let scene = self.scene(m, now);
        scene.check_majority(record, &scene.seats_in_reach()).map_err(cannot_change)?;
        let own = self
            .globals
            .announce_ip
            .as_ref()
            .or_else(|| self.node_links(m).find_map(|(_, link)| link.local_ip.as_ref()));
        let mut hosts = BTreeMap::<&String, usize>::new();
        for seat in &record.seats {
            let host = if seat.run_id == self.id {
                own
            } else {
                master.peers.get(&seat.run_id).map(|peer| &peer.me.addr.ip)
            };
            host.into_iter().for_each(|host| *hosts.entry(host).or_default() += 1);
        }
        let all = record.seats.len();
        let crowded = hosts.into_iter().find(|(_, count)| 2 * count >= all).map(|(host, count)| {
            format!("{host} has {count} of the {all} Sentinels, so the in-sync set cannot change without that host: use three hosts or more")
        });
        Ok(warning(record).map(str::to_owned).into_iter().chain(crowded).collect())
    }
}
