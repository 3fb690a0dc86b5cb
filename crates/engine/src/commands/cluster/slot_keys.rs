//! The commands that the slot migrations of Redis and Valkey send to replicas: CLUSTER SYNCSLOTS, and the two that delete
//! the keys of slots, TRIMSLOTS and CLUSTER FLUSHSLOT.
//!
//! A deletion reaches our own replicas as DEL, since neither peer knows the other's command.

use redoubt_keyspace::database::Layout;
use redoubt_wire::resp::reply::Reply;
use redoubt_wire::slot_set::SlotSet;
use redoubt_wire::slots::key_slot;

use super::migrations::{check_unmoved, ranges};
use super::{refusal, slot};
use crate::commands::Cx;
use crate::commands::args::{self, is};
use crate::commands::help::unknown_form;
use crate::config::KeyspaceEvents;
use crate::error::{Handled, SYNTAX};

/// The maximum number of keys in one replicated DEL.
const KEYS_PER_EFFECT: usize = 512;

/// CLUSTER SYNCSLOTS …, which only a master may send. `resharding/foreign.rs` interprets it.
pub(super) fn sync_slots(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    if !cx.is_replayed() {
        return Err(refusal(
            "This node is Redoubt, which takes no part in atomic migrations of Redis or Valkey. Move the slots key by key.",
        ));
    }
    cx.take_records(args);
    reply.ok();
    Ok(())
}

/// CLUSTER FLUSHSLOT slot [ASYNC | SYNC].
pub(super) fn flush_slot(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let slot = slot(args[2])?;
    match args[3..] {
        [] => {}
        [word] if is(word, "async") || is(word, "sync") => {}
        [_] => return Err(SYNTAX),
        _ => return Err(unknown_form(args)),
    }
    if !cx.is_replayed() {
        cx.member()?;
        check_unmoved(cx, slot)?;
    }
    delete_keys(cx, &[slot].into_iter().collect(), |cx, key| cx.commit(key, KeyspaceEvents::GENERIC, "del"));
    reply.ok();
    Ok(())
}

/// TRIMSLOTS RANGES count first last …. The keys live on at another node, so there is no keyspace event.
pub(super) fn trim_slots(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    if !is(args[1], "ranges") {
        return Err(refusal("missing ranges argument"));
    }
    if args::int(args[2])?.checked_mul(2) != Some(args.len() as i64 - 3) {
        return Err(refusal("invalid number of ranges"));
    }
    let slots = ranges(&args[3..])?;
    if !cx.is_replayed() {
        let map = &cx.member()?.map;
        for slot in slots.iter() {
            if map.is_of_my_shard(slot) || map.importing_from(slot).is_some() {
                return Err(refusal(format!("the slot {slot} is served by this node")));
            }
            check_unmoved(cx, slot)?;
        }
    }
    delete_keys(cx, &slots, |cx, key| cx.commit_quietly(key));
    reply.ok();
    Ok(())
}

/// Deletes the keys of `slots` in all databases, hidden ones too, and calls `commit` for each.
fn delete_keys(cx: &mut Cx<'_>, slots: &SlotSet, commit: fn(&mut Cx<'_>, &[u8])) {
    let is_by_slot = cx.keyspace().table(0).layout() == Layout::BySlot;
    // After a migration, Redis makes its replicas trim millions of keys with one command.
    if is_by_slot && cx.flush_slots_unobserved(slots) {
        return;
    }
    let selected = cx.db();
    for db in 0..cx.keyspace().databases() {
        cx.session.db = db;
        if is_by_slot {
            for slot in slots.iter() {
                let keys = cx.keyspace().table(db).stored_keys(slot, usize::MAX, 0);
                delete(cx, keys, commit);
            }
            continue;
        }
        // A standalone node may replicate a cluster member, or load its file.
        let (mut keys, mut cursor) = (Vec::new(), 0);
        loop {
            cursor = cx.keyspace().table(db).scan(cursor, |object| {
                if slots.contains(key_slot(object.key())) {
                    keys.push(Box::from(object.key()));
                }
            });
            if cursor == 0 {
                break;
            }
        }
        delete(cx, keys, commit);
    }
    cx.session.db = selected;
}

fn delete(cx: &mut Cx<'_>, mut keys: Vec<Box<[u8]>>, commit: fn(&mut Cx<'_>, &[u8])) {
    keys.retain(|key| cx.delete(key));
    for keys in keys.chunks(KEYS_PER_EFFECT) {
        keys.iter().for_each(|key| commit(cx, key));
        cx.effect(&std::iter::once(&b"DEL"[..]).chain(keys.iter().map(|key| &**key)).collect::<Vec<_>>());
    }
}

#[cfg(test)]
mod tests {
    use redoubt_keyspace::Keyspace;

    use super::*;
    use crate::load::Loading;
    use crate::snapshot::Snapshot;
    use crate::testing::Harness;

    #[test]
    fn tables_that_are_trimmed_whole_leave_no_trace_but_in_a_running_snapshot() {
        let mut h = Harness::new();
        h.engine.dataset.keyspace = Keyspace::with_layout(Layout::BySlot, 2, [1, 2, 3, 4]);
        for db in 0..2 {
            h.run(&format!("SELECT {db}"));
            for tag in ["b", "bar", "foo"] {
                (0..100).for_each(|n| drop(h.run(&format!("SET {{{tag}}}{n} 1 EX 100"))));
                h.run(&format!("HSETEX {tag} EX 100 FIELDS 1 f v"));
            }
        }
        h.engine.dataset.keyspace.hide([key_slot(b"bar")].into_iter().collect());
        let mut snapshot = Snapshot::begin_commands(&mut h.engine).unwrap();
        h.engine.dataset.keyspace.snapshot_step(50);
        h.engine.dataset.loading = Loading::Exclusive;
        let args = ["TRIMSLOTS", "RANGES", "1", "0", "9000"].map(str::as_bytes);
        h.engine.replay(&mut h.engine.replayer(), &args, h.now_ms).unwrap();
        h.engine.dataset.loading = Loading::No;
        let keyspace = &h.engine.dataset.keyspace;
        assert_eq!(
            (keyspace.len(), keyspace.table(1).expiring(), keyspace.expiring_hashes(1).len()),
            (202, 100, 1)
        );
        h.run("SET {b}new 1");
        while snapshot.turn(&mut h.engine, || 0) {}
        assert_eq!(snapshot.drain(&mut |_| Ok::<(), ()>(())), Ok(606));
        assert_eq!(h.run("DBSIZE"), ":102\r\n");
    }

    #[test]
    fn a_file_of_either_peer_deletes_the_keys_of_slots_with_and_without_a_cluster() {
        for layout in [Layout::BySlot, Layout::Together] {
            for line in ["TRIMSLOTS RANGES 2 0 5 3300 3301", "CLUSTER FLUSHSLOT 3300 ASYNC"] {
                let mut h = Harness::new();
                h.engine.dataset.keyspace = Keyspace::with_layout(layout, 16, [1, 2, 3, 4]);
                h.run("MSET b 1 {b}2 2 foo 3");
                assert_eq!(h.run(line), "-ERR This instance has cluster support disabled\r\n");
                let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
                h.engine.dataset.loading = Loading::Exclusive;
                h.engine.replay(&mut h.engine.replayer(), &args, h.now_ms).unwrap();
                h.engine.dataset.loading = Loading::No;
                assert_eq!(h.run("KEYS *"), "*1\r\n$3\r\nfoo\r\n", "{line}");
            }
        }
    }
}
