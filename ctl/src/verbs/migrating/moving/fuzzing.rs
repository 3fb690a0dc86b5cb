//! The way in for the fuzz targets of a move's readers. Each function runs them as a move does, but without a target,
//! and returns the number of commands that the target would get.

use std::sync::Arc;

use redoubt_admin::Result;
use redoubt_admin::transfer::packer::Packer;
use redoubt_admin::transfer::spool::{Command, Cursor, Extent, Reader, Spool};
use redoubt_admin::transfer::target::describe;
use redoubt_persist::rdb::outline::{FOOTER_BYTES, Key, Record};
use redoubt_persist::rdb::{DEFAULT_VERSION, payload_version};
use redoubt_wire::slot_set::SlotSet;

use super::expiry;
use super::position::{self, Mark};
use super::rules::{Action, Catalog, Listed, Rules, Scope, Write};
use super::snapshot::Snapshot;

/// Reads the bytes as a snapshot.
pub fn snapshot(bytes: &[u8]) -> usize {
    let (spool, packer, mut sent) =
        (spool_of(bytes), Packer::for_version(DEFAULT_VERSION).deferring(expiry::defer), 0);
    let _ = Snapshot::inspect(String::new(), spool.clone(), SlotSet::full(), &Scope::default(), &packer);
    // The keys are read whatever the checksum says, since a source may send none.
    let Ok(mut reader) = spool.snapshot() else { return 0 };
    while let Ok(Some(record)) = reader.record() {
        if let Record::Key(key) = record {
            sent += pack(&packer, &mut reader, key);
        }
    }
    sent
}

/// Reads the bytes as a source's stream, and as the marks that a target keeps.
pub fn stream(bytes: &[u8]) -> usize {
    let mut marks = [Mark::default(); 4];
    position::apply_checkpoint(bytes, &[0; 4], &mut marks);
    position::read_marks(bytes, 1, &mut marks);

    let catalog = Catalog::from([("json.mset".into(), Listed { is_write: true, keys: [1, -1, 3] })]);
    let (mut cursor, mut command, mut sent) = (Cursor::new(&spool_of(bytes), 0), Command::default(), 0);
    while let Ok(true) = cursor.command(&mut command) {
        let (args, scope) = (command.args(), &Scope::default());
        describe(&args);
        for by_slot in [false, true] {
            let rules = Rules { scope, by_slot, catalog: &catalog, is_foreign: &|_, key| key == b"f" };
            if let Action::Write(writes) = rules.judge(0, &args, |slot| slot % 8 > 0) {
                sent += writes.into_iter().filter_map(|it| write(it).ok()).sum::<usize>();
            }
        }
    }
    sent
}

fn write(Write { mut words, .. }: Write<'_>) -> Result<usize> {
    if expiry::compared_fields(&words).is_some() {
        expiry::without_comparison(&words, &[-1, 5, -2]);
    }
    expiry::defer_in(&mut words, 1_800_000_000_000)?;
    let [name, key, at, payload, ..] = &words[..] else { return Ok(1) };
    if **name != *b"RESTORE" || payload.len() <= FOOTER_BYTES {
        return Ok(1);
    }
    let (packer, spool) = (Packer::for_version(DEFAULT_VERSION).deferring(expiry::defer), spool_of(payload));
    let (value, version) = (&payload[..payload.len() - FOOTER_BYTES], payload_version(payload));
    let _ = packer.whole(key, at, value, version.unwrap_or(0), &mut |_, _| Ok(()));
    let (mut reader, key) = Extent::new(&spool, spool.range()).payload(key)?;
    Ok(pack(&packer, &mut reader, key))
}

/// Packs a key as it is, and again as a large one, since the fuzzer's inputs are too short for those.
fn pack(packer: &Packer, reader: &mut Reader, mut key: Key) -> usize {
    let mut sent = 0;
    for bytes in [key.bytes, u64::MAX] {
        key.bytes = bytes;
        let _ = packer.key(reader, &key, &mut |_, _| {
            sent += 1;
            Ok(())
        });
    }
    sent
}

fn spool_of(bytes: &[u8]) -> Arc<Spool> {
    let spool = Spool::new(0);
    spool.append(bytes).expect("the temporary folder has room");
    spool
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_seeds_reach_the_target() {
        assert!(super::snapshot(include_bytes!("../../../../../fuzz/seeds/move_snapshot/types")) > 10);
        assert!(super::stream(include_bytes!("../../../../../fuzz/seeds/move_stream/expiry")) > 10);
    }
}
