//! Each reader, driven as the node drives it. All return whether the input was read to its end without an error.

use std::hint::black_box;
use std::slice::Chunks;

use rand::SeedableRng;
use rand::rngs::StdRng;
use redoubt_persist::aof::scan;
use redoubt_persist::aof::scan::{Ending, Scanner};
use redoubt_persist::rdb::{EncodeOptions, Item, RdbReader, ReadOptions, Step, ValueLimits, dump_payload};
use redoubt_replication::link::{LinkConfig, LinkOutput};
use redoubt_replication::role::{Directives, Input, MasterEvent, Replication};

/// Reads a snapshot. The values are kept, so that their memory counts, and written again, so that every accepted value
/// is used.
pub fn snapshot(mut chunks: Chunks<'_, u8>) -> bool {
    let mut reader = RdbReader::new(&ReadOptions::with_limits(ValueLimits::with_seed(7)));
    let mut keys = Vec::new();
    loop {
        match reader.next() {
            Ok(Step::Item(Item::Key(key))) => {
                black_box(dump_payload(
                    (&key.value).into(),
                    &EncodeOptions { version: 12, compression: false },
                ));
                keys.push(key);
            }
            Ok(Step::Item(_)) => {}
            Ok(Step::NeedMore) => match chunks.next() {
                Some(chunk) => drop(reader.feed(chunk.to_vec())),
                None => return false,
            },
            Ok(Step::End) => return !keys.is_empty(),
            Err(_) => return false,
        }
    }
}

pub fn append_only_file(mut chunks: Chunks<'_, u8>) -> bool {
    let mut scanner = Scanner::new(0, 0);
    loop {
        match scanner.next() {
            Ok(scan::Step::Command) => assert!(!scanner.args().is_empty()),
            Ok(scan::Step::Annotation(_)) => {}
            Ok(scan::Step::More) => match chunks.next() {
                Some(chunk) => scanner.feed(chunk),
                None => return scanner.ending() == Ending::Whole && scanner.place().is_some(),
            },
            Err(_) => return false,
        }
    }
}

/// A replica that has asked for PSYNC.
fn replica() -> Replication {
    let mut replica = Replication::new(0, Directives::default(), StdRng::seed_from_u64(7));
    replica.follow(0, LinkConfig::default());
    replica.handle(0, Input::Connected);
    loop {
        match replica.poll_output(None) {
            Some(LinkOutput::Send(bytes)) if bytes.starts_with(b"*3\r\n$5\r\nPSYNC") => return replica,
            Some(_) => {}
            None => drop(replica.handle_master_bytes(0, &mut &b"+OK\r\n"[..])),
        }
    }
}

/// Reads a master's stream. Success means reaching the GETACK after the last command.
pub fn master(chunks: Chunks<'_, u8>) -> bool {
    let (mut replica, mut asked) = (replica(), false);
    for mut chunk in chunks {
        while let Some(event) = replica.handle_master_bytes(0, &mut chunk) {
            if event == MasterEvent::PayloadEnd {
                assert!(replica.load_succeeded(0, 0));
            }
            while let Some((ends_unit, wants_ack)) =
                replica.next_command(0).map(|it| (it.ends_unit, it.wants_ack))
            {
                if ends_unit {
                    replica.finish_unit(0);
                    asked = wants_ack;
                }
            }
        }
    }
    asked
}
