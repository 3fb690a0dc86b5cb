//! Reads the position that a move which is under way keeps on its target.

use std::collections::BTreeMap;

use redoubt_admin::Result;
use redoubt_admin::deployment::Mode;
use redoubt_admin::link::items;
use redoubt_wire::slots::SLOT_COUNT;

use super::reader::{Questions, Reader};
use super::replies::{Keep, bytes};
use crate::verbs::migrating::moving::position::{Mark, own_key, read_marks};

/// For each replication id, the offset up to which a move has written that stream to the side of `reader`.
pub fn positions(reader: &mut Reader<'_>, mode: Mode) -> Result<BTreeMap<String, u64>> {
    let mut questions = Questions::new(0);
    let key = own_key(if mode == Mode::Cluster { "checkpoint" } else { "position" }, None);
    // A checkpoint begins with four bytes for each slot.
    let (key, start) = (key.as_bytes(), (4 * usize::from(SLOT_COUNT)).to_string());
    match mode {
        Mode::Cluster => questions.push(key, &[b"GETRANGE", key, start.as_bytes(), b"-1"], Keep::NAMES),
        _ => questions.push(key, &[b"ZRANGEBYSCORE", key, b"0", b"0"], Keep::NAMES),
    }
    let reply = reader.ask(&questions)?.remove(0);
    let (mut marks, mut positions) = (vec![Mark::default(); SLOT_COUNT.into()], BTreeMap::new());
    read_marks(bytes(items(&reply).first().unwrap_or(&reply)), 0, &mut marks);
    for at in marks.into_iter().filter_map(|mark| mark.at) {
        let lowest = positions.entry(at.history.to_string()).or_insert(at.offset);
        *lowest = at.offset.min(*lowest);
    }
    Ok(positions)
}
