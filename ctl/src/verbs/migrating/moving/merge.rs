//! Tells the move's keys from the target's own, in a move with `--merge`.
//!
//! Each cell has a set with the names of the keys that the move has written, and both change in one transaction. A key
//! that exists and is not named there is *foreign*. The move neither changes it nor computes anything from it.

use std::collections::BTreeSet;

use redoubt_admin::Result;
use redoubt_admin::transfer::target::{Job, Target};
use redoubt_wire::slot_set::SlotSet;
use redoubt_wire::slots::key_slot;

use super::position::own_key;
use super::snapshot::Snapshot;
use super::{Move, check};

/// The keys that are asked for at once.
pub const KEYS_AT_ONCE: usize = 4096;

/// Names of keys, each with the target's database.
pub type Keys = BTreeSet<(u32, Vec<u8>)>;

/// The set with the names of the keys that the move has written to this slot's cell.
pub fn names_key(target: &Target<'_>, slot: u16) -> String {
    own_key("keys", target.is_cluster.then_some(slot))
}

/// For each of these keys, whether the move has written it.
pub fn are_named<'k>(
    target: &mut Target<'_>,
    keys: impl Iterator<Item = (u32, &'k [u8])>,
) -> Result<Vec<bool>> {
    let ask = |(db, key)| Job::of(db, &[b"SISMEMBER", names_key(target, key_slot(key)).as_bytes(), key]);
    let jobs: Vec<Job> = keys.map(ask).collect();
    Ok(target.call_all(&jobs)?.iter().map(|reply| reply.as_integer() == Some(1)).collect())
}

/// Those of the keys that are foreign.
pub fn foreign_among(target: &mut Target<'_>, keys: Keys) -> Result<Keys> {
    let jobs: Vec<Job> = keys.iter().map(|(db, key)| Job::of(*db, &[b"EXISTS", key])).collect();
    let counts = keys.into_iter().zip(target.call_all(&jobs)?);
    let found: Vec<_> =
        counts.filter(|(_, count)| count.as_integer() != Some(0)).map(|(key, _)| key).collect();
    let named = are_named(target, found.iter().map(|(db, key)| (*db, &key[..])))?;
    Ok(found.into_iter().zip(named).filter(|(_, is_named)| !is_named).map(|(key, _)| key).collect())
}

/// Fails if a key that the snapshot has in these slots is foreign on the target.
pub fn demand_no_clash(
    job: &Move<'_>,
    target: &mut Target<'_>,
    snapshot: &Snapshot,
    slots: &SlotSet,
) -> Result {
    let mut ask = |keys: Keys| match foreign_among(target, keys)?.first() {
        Some((db, key)) => Err(check::taken(*db, key, "Delete it, or leave it out with --except.")),
        None => Ok(()),
    };
    let mut keys = Keys::new();
    snapshot.for_each_key(slots, &job.scope, |_, key, _, db| {
        keys.insert((db, key.name));
        if keys.len() < KEYS_AT_ONCE { Ok(()) } else { ask(std::mem::take(&mut keys)) }
    })?;
    ask(keys)
}
