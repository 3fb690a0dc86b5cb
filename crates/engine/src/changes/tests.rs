//! Tests of which changes a reply has to wait for.

use redoubt_insync::{Order, Terms};

use crate::commands::COMMANDS;
use crate::testing::Harness;

/// A master whose replies wait for its set, with the keys `a` and `b`.
fn master() -> Harness {
    let mut master = Harness::new();
    master.run("CONFIG SET target-sync-replicas 1");
    master.engine.start_insync(Terms::default());
    let insync = &mut master.engine.replication.feed.insync;
    let copy = insync.copy();
    for step in [format!("ask {copy}"), format!("tell {copy} 1,0,0 500 0")] {
        insync.obey(0, 0, &Order::parse(&format!("1 {copy} {step}")).unwrap()).unwrap();
    }
    master.engine.replication.feed.update_insync(0);
    master.engine.settle_stream();
    batch(&mut master, &["SET a 1", "SET b 1"]);
    master
}

/// Runs a batch, and returns the offset of the last change that it has seen, unless that may be any.
fn batch(master: &mut Harness, lines: &[&str]) -> Option<u64> {
    for line in lines {
        let reply = master.run(line);
        assert!(!reply.starts_with('-'), "{line}: {reply}");
    }
    master.engine.settle_stream();
    master.engine.changes.take_seen()
}

/// Whether a `read` has to wait for the `writes` before it.
fn waits_for(writes: &[&str], read: &str) -> bool {
    let mut master = master();
    let before = master.engine.effects.offset();
    batch(&mut master, writes);
    assert!(master.engine.effects.offset() > before, "{writes:?}");
    batch(&mut master, &[read]).is_none_or(|changed_at| changed_at > before)
}

#[test]
fn a_read_waits_for_the_changes_of_its_own_keys_only() {
    let changes: [&[&str]; 8] = [
        &["SET a 2"],
        &["DEL a"],
        &["PEXPIRE a 100000"],
        &["RENAME a c"],
        &["SET c 1", "RENAME c a"],
        &["MOVE a 1"],
        &["MULTI", "INCR c", "INCR a", "EXEC"],
        &[r#"EVAL "redis.call('INCR','a')" 0"#],
    ];
    for writes in changes {
        assert!(waits_for(writes, "GET a") && waits_for(writes, "MGET b a"), "{writes:?}");
        assert!(!waits_for(writes, "GET b") && !waits_for(writes, "EXISTS b missing"), "{writes:?}");
    }
}

#[test]
fn a_change_that_names_no_key_holds_all_reads_back() {
    for write in ["FLUSHALL", "FLUSHDB", "SWAPDB 0 1"] {
        assert!(waits_for(&[write], "GET b"), "{write}");
    }
    let mut master = master();
    master.engine.effects.append(0, &[b"DEL", b"b"]);
    master.engine.effects.end_unit();
    assert_eq!(batch(&mut master, &["GET b"]), None, "also in the same batch");
    assert_eq!(
        batch(&mut master, &["GET a"]),
        Some(master.engine.effects.offset()),
        "as a slot that moves does"
    );
}

#[test]
fn a_consumer_that_reads_changes_only_its_stream() {
    let mut master = master();
    batch(&mut master, &["XADD s 1 f v", "XGROUP CREATE s g 0"]);
    let before = master.engine.effects.offset();
    batch(&mut master, &["XREADGROUP GROUP g c STREAMS s >", "XACK s g 1"]);
    assert_eq!(batch(&mut master, &["XPENDING s g"]), Some(master.engine.effects.offset()));
    assert!(batch(&mut master, &["GET a"]).unwrap() < before);
}

#[test]
fn a_group_called_streams_does_not_hide_the_key() {
    let mut master = master();
    batch(&mut master, &["XADD s 1 f v", "XGROUP CREATE s streams 0"]);
    batch(&mut master, &["XREADGROUP COUNT 1 GROUP streams c STREAMS s >"]);
    assert_eq!(batch(&mut master, &["XPENDING s streams"]), Some(master.engine.effects.offset()));
}

#[test]
fn a_read_that_finds_its_key_expired_waits_for_the_deletion() {
    let mut master = master();
    batch(&mut master, &["PEXPIRE a 5"]);
    master.now_ms += 10;
    assert_eq!(batch(&mut master, &["GET a"]), None);
    assert_eq!(batch(&mut master, &["GET a"]), Some(master.engine.effects.offset()));
}

#[test]
fn any_other_command_makes_its_batch_wait_for_everything() {
    let others: [&[&str]; 7] = [
        &["SET c 1"],
        &["DBSIZE"],
        &["SCAN 0"],
        &["RANDOMKEY"],
        &["SORT_RO list BY weight_*"],
        &[r#"EVAL_RO "return redis.call('GET','b')" 0"#],
        &["MULTI", "GET b", "EXEC"],
    ];
    for lines in others {
        assert_eq!(batch(&mut master(), &[lines, &["GET b"]].concat()), None, "{lines:?}");
        assert_eq!(batch(&mut master(), &[&["GET b"], lines].concat()), None, "{lines:?}");
    }
}

#[test]
fn the_specs_of_plain_reads_name_all_their_keys() {
    for command in COMMANDS.rows().iter().filter(|command| command.is_plain_read) {
        let is_known = |spec: &redoubt_wire::commands::keys::KeySpec| {
            !matches!(spec.begin, redoubt_wire::commands::keys::BeginSearch::Unknown)
        };
        assert!(command.spec.key_specs.iter().all(is_known), "{command:?}");
    }
}
