//! Moves slots key by key, which works with servers of every version.
//!
//! The order of the steps keeps every key reachable, wherever a run stops. The target is marked IMPORTING before the
//! source is marked MIGRATING, so that a redirected client is accepted. Then the keys move. Then the target is the
//! first node to be told that it owns the slot, so that the slot always has an owner.

use redoubt_persist::rdb::{EncodeOptions, ReadOptions, ValueLimits, dump_without_producers, parse_payload};
use redoubt_wire::resp::value::Value;
use redoubt_wire::slot_set::SlotSet;

use super::args::Keys;
use super::survey::{Node, Survey};
use redoubt_admin::link::info::Role;
use redoubt_admin::link::{Address, Link, is_error, named, strings, text};
use redoubt_admin::terminal::joined;
use redoubt_admin::{Admin, Error, Result, error};

/// Small slots are opened in groups, because each step makes nodes write `nodes.conf`. An open slot costs clients
/// redirections, so a group is limited to this many slots or keys.
const GROUP_SLOTS: usize = 128;
const GROUP_KEYS: u64 = 1000;

/// Moves keys from one server to another.
pub(super) struct Carrier<'a> {
    pub admin: &'a Admin,
    pub keys: &'a Keys,
    pub source: &'a Link,
    pub target: &'a Link,
    /// The address at which the source reaches the target.
    pub way: Address,
    pub copy: bool,
}

/// Moves slots key by key, and calls `moved` for each group of slots that has arrived.
pub(super) fn move_slots(
    admin: &Admin,
    survey: &Survey,
    (source, target): (&Node, &Node),
    slots: &SlotSet,
    keys: &Keys,
    mut moved: impl FnMut(&[u16]),
) -> Result {
    let carrier = Carrier::between(admin, keys, source, target)?;
    let mut counts = source.count_keys(slots)?.into_iter().peekable();
    while let Some((first, mut held)) = counts.next() {
        redoubt_admin::deployment::lease::check()?;
        let mut group = vec![first];
        while let Some((slot, more)) =
            counts.next_if(|(_, more)| group.len() < GROUP_SLOTS && held + more <= GROUP_KEYS)
        {
            group.push(slot);
            held += more;
        }
        target.set_slots(&group, &format!("IMPORTING {}", source.me.id))?;
        source.set_slots(&group, &format!("MIGRATING {}", target.me.id))?;
        carrier.empty(&group)?;
        hand_over(survey, &group, target)?;
        moved(&group);
    }
    Ok(())
}

/// Tells all masters that `owner` owns the slots, and clears their MIGRATING and IMPORTING marks. No other master may
/// hold keys of them.
pub(super) fn hand_over(survey: &Survey, slots: &[u16], owner: &Node) -> Result {
    let state = format!("NODE {}", owner.me.id);
    owner.set_slots(slots, &state)?;
    survey.masters().filter(|node| *node != owner).try_for_each(|node| tell_master(node, slots, &state))
}

/// Sends SETSLOT to a node that may have become a replica, as a master does when it loses its last slot.
pub(super) fn tell_master(node: &Node, slots: &[u16], state: &str) -> Result {
    let is_replica = || node.link.info("INFO replication").is_ok_and(|info| info.role == Some(Role::Replica));

    node.set_slots(slots, state).or_else(|error| {
        if error.is_reply("SETSLOT only with") || is_replica() { Ok(()) } else { Err(error) }
    })
}

impl<'a> Carrier<'a> {
    pub fn between(admin: &'a Admin, keys: &'a Keys, source: &'a Node, target: &'a Node) -> Result<Self> {
        target.demand_database(source.link.databases()?.pop().unwrap_or(0), source)?;
        Ok(Carrier {
            admin,
            keys,
            source: &source.link,
            target: &target.link,
            way: way_for_migrate(admin, &source.link, source.way_to(target), target)?,
            copy: false,
        })
    }

    /// Moves all keys of the slots, which must be marked MIGRATING or IMPORTING on the source. From then on no other
    /// database gets keys of them there.
    pub fn empty(&self, slots: &[u16]) -> Result {
        let empty = |db| self.source.in_database(db, || self.empty_database(db, slots));
        self.source.databases()?.into_iter().try_for_each(empty)
    }

    fn empty_database(&self, db: u32, slots: &[u16]) -> Result {
        let mut left = slots.to_vec();
        while !left.is_empty() {
            redoubt_admin::deployment::lease::check()?;
            let ask = left.iter().map(|slot| format!("CLUSTER GETKEYSINSLOT {slot} {}", self.keys.pipeline));
            let replies = self.source.call_all(&ask.collect())?;
            for (slot, reply) in std::mem::take(&mut left).into_iter().zip(&replies) {
                let keys = strings(reply);
                if !keys.is_empty() {
                    self.carry(db, &keys)?;
                    left.push(slot);
                }
            }
        }
        Ok(())
    }

    /// Moves the given keys of database `db`, which is selected on the source. A key that the target already holds with
    /// the same value is not a conflict: an earlier run moved it.
    pub fn carry(&self, db: u32, keys: &[&[u8]]) -> Result {
        let mut reply = self.migrate(db, keys, self.keys.replace)?;
        if is_error(&reply, "BUSYKEY") {
            self.target.in_database(db, || self.refuse_conflicts(db, keys))?;
            reply = self.migrate(db, keys, true)?;
        }
        self.source.accept(reply).map(drop)
    }

    fn migrate(&self, db: u32, keys: &[&[u8]], replace: bool) -> Result<Value> {
        let (port, timeout) = (self.way.port.to_string(), self.admin.timeout.as_millis().to_string());
        let (login, db) = (&self.admin.login, db.to_string());
        let mut words = vec!["MIGRATE", &self.way.host, &port, "", &db, &timeout];
        words.extend(self.copy.then_some("COPY"));
        words.extend(replace.then_some("REPLACE"));
        words.extend(login.password.is_some().then_some(if login.user.is_some() { "AUTH2" } else { "AUTH" }));
        let mut command: Vec<&[u8]> = words.into_iter().map(str::as_bytes).chain(login.words()).collect();
        command.push(b"KEYS");
        command.extend(keys);
        self.source.try_words(&command)
    }

    /// Fails if the target holds one of the keys with another value.
    pub fn refuse_conflicts(&self, db: u32, keys: &[&[u8]]) -> Result {
        let mut conflicts = Vec::new();
        for key in keys {
            if value(self.source, key)?
                .zip(value(self.target, key)?)
                .is_some_and(|(here, there)| here != there)
            {
                conflicts.push(key.escape_ascii());
            }
        }
        if conflicts.is_empty() {
            return Ok(());
        }
        let place = if db == 0 { String::new() } else { format!(" of database {db}") };
        Err(Error::refused(format!(
            "Found {} key(s){place} in both source node and target node having different values.\n    Source node: {}\n    \
             Target node: {}\n    - {}\nDelete one copy of each, or pass --cluster-replace to keep the source's.",
            conflicts.len(),
            self.source.address,
            self.target.address,
            joined(&conflicts, "\n    - ")
        )))
    }
}

/// The address that MIGRATE on `source` needs for `target`. `known` has the target's port for our own kind of connection, but
/// MIGRATE uses TLS if and only if the source has `tls-cluster yes`.
pub(super) fn way_for_migrate(
    admin: &Admin,
    source: &Link,
    known: &Address,
    target: &Node,
) -> Result<Address> {
    let setting = source.try_call("CONFIG GET tls-cluster")?;
    let uses_tls = strings(&setting).get(1).is_some_and(|value| *value == b"yes");
    // If the source does not reveal `tls-cluster`, assume that it uses TLS exactly when we do.
    if setting.error_text().is_some() || uses_tls == admin.tls.is_some() {
        return Ok(known.clone());
    }
    let (name, kind, fix) = if uses_tls { ("tls-port", "with", "no") } else { ("port", "without", "yes") };
    let shards = target.link.try_call("CLUSTER SHARDS")?;
    let members =
        shards.as_slice().unwrap_or_default().iter().filter_map(|shard| named(shard, "nodes").as_slice());
    let own = members.flatten().find(|member| text(named(member, "id")) == target.me.id.as_str());
    match own.and_then(|own| named(own, name).as_integer()?.try_into().ok()) {
        Some(port @ 1..) => Ok(Address { host: known.host.clone(), port }),
        _ => Err(error!(
            "{} sends keys {kind} TLS, and {target} has no port for that. Set `tls-cluster {fix}` on the first, or `{name}` on \
             the second.",
            source.address
        )),
    }
}

/// A key's value, in a form that is equal only for equal values. Servers encode a value differently, so it is encoded anew.
/// The records of idempotent producers are left out, since a target may have none.
fn value(link: &Link, key: &[u8]) -> Result<Option<Vec<u8>>> {
    // A stand-alone server refuses ASKING and does not need it, so an error reply is ignored.
    link.try_call("ASKING")?;
    let reply = link.try_words(&[b"DUMP", key])?;
    if is_error(&reply, "ASK ") {
        return Ok(None);
    }
    let Value::Bulk(payload) = link.accept(reply)? else { return Ok(None) };
    let parsed = parse_payload(&payload, &ReadOptions::with_limits(ValueLimits::with_seed(0)));
    Ok(Some(
        parsed.map_or(payload, |value| dump_without_producers((&value).into(), &EncodeOptions::default())),
    ))
}
