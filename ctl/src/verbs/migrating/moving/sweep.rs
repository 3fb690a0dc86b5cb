//! Walks over the target's keys, and removes those that the move has written before a slot is copied again or flushed.
//!
//! The check has shown that the target had no key of the move's choice, so all such keys are the move's. With `--merge`
//! it had some, which `merge.rs` tells apart.

use redoubt_admin::Result;
use redoubt_wire::slot_set::SlotSet;
use redoubt_wire::slots::key_slot;

use super::writer::Writer;
use super::{Move, Patience, layout, merge};

/// Hands the target's keys of the move's choice in these slots to `visit`, a page at a time, with their database. A key
/// may come twice, and a slot that changes its master meanwhile is walked again.
pub fn walk(job: &Move<'_>, slots: &SlotSet, mut visit: impl FnMut(u32, Vec<Vec<u8>>) -> Result) -> Result {
    let (mut left, mut patience) = (slots.clone(), Patience::new(job.ctl.timeout));
    while let Some(&(slot, _)) = left.ranges().first() {
        let before = left.len();
        for shard in layout::look(&job.to)? {
            let part = left.common(&shard.slots);
            for db in
                shard.info.databases.keys().copied().filter(|db| job.scope.fills(*db) && !part.is_empty())
            {
                // The databases come in order, and a user may lack the right to SELECT.
                if db != 0 {
                    shard.link.call(format!("SELECT {db}"))?;
                }
                let mut cursor = Some("0".to_owned());
                while let Some(from) = cursor {
                    let mut keys;
                    (cursor, keys) = shard.link.scan(&from)?;
                    keys.retain(|key| part.contains(key_slot(key)) && job.scope.filter.takes_key(key));
                    visit(db, keys)?;
                }
            }
            left = left.without(&part.common(&shard.own_slots()?));
        }
        if left.len() == before {
            patience.wait(&format!(
                "Slot {slot} of the target is being migrated. See `redoubtctl cluster check`."
            ))?;
        }
    }
    Ok(())
}

/// Those of the keys that the move has written.
fn own_keys(job: &Move<'_>, writer: &mut Writer<'_>, db: u32, keys: Vec<Vec<u8>>) -> Result<Vec<Vec<u8>>> {
    if !job.args.merge {
        return Ok(keys);
    }
    let named = merge::are_named(&mut writer.target, keys.iter().map(|key| (db, &key[..])))?;
    Ok(keys.into_iter().zip(named).filter(|(_, is_named)| *is_named).map(|(key, _)| key).collect())
}

/// Counts the keys that the move has written to these slots.
pub fn count(job: &Move<'_>, writer: &mut Writer<'_>, slots: &SlotSet) -> Result<u64> {
    let mut count = 0;
    walk(job, slots, |db, keys| own_keys(job, writer, db, keys).map(|keys| count += keys.len() as u64))?;
    Ok(count)
}

/// Removes the keys that the move has written to these slots, in one database or in all. The slots become stale.
pub fn sweep(job: &Move<'_>, writer: &mut Writer<'_>, slots: &SlotSet, only_db: Option<u32>) -> Result {
    slots.iter().map(usize::from).for_each(|slot| writer.marks[slot] = writer.marks[slot].stale());
    walk(job, slots, |db, keys| {
        if only_db.is_some_and(|only_db| only_db != db) {
            return Ok(());
        }
        for key in own_keys(job, writer, db, keys)? {
            writer.push(key_slot(&key), db, &[b"UNLINK", &key[..]], &[]);
            writer.note(key_slot(&key), db, &key, true);
        }
        writer.commit_if_full()
    })?;
    writer.commit()
}
