//! The readers of snapshots, append-only files and a master's stream, given bytes that are flipped, cut, lost or doubled: none
//! may panic, hang, or take more than ten times the size of the sound input in memory.
//!
//! These tests are a program of their own since they need the allocator that counts. A run that fails names its seed:
//!
//! ```text
//! REDOUBT_DAMAGE_SEED=17 cargo test -p redoubt-node --test damage          # replays it
//! REDOUBT_DAMAGE_SEEDS=100000 cargo test -p redoubt-node --test damage -- --nocapture
//! ```

mod readers;
mod sound;

use std::sync::mpsc::sync_channel;
use std::time::Duration;

use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use redoubt_values::memory;
use redoubt_values::memory::CountingAllocator;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

/// A lock that makes the tests run one at a time, since peak memory is measured for the whole process.
static ALONE: Mutex<()> = Mutex::new(());

const SEEDS: u64 = 500;
/// The time for one input after which a reader counts as hung.
const HANG: Duration = Duration::from_secs(60);
/// Byte patterns that turn a length into a huge one, in an RDB or in RESP.
const LENGTHS: [&[u8]; 7] = [
    b"\x80\x7f\xff\xff\xff",
    b"\x80\x00\x10\x00\x00",
    b"\x81\xff\xff\xff\xff\xff\xff\xff\xff",
    b"\xc3\x10\x80\x10\x00\x00\x00",
    b"999999",
    b"2147483647",
    b"18446744073709551615",
];

fn damage(sound: &[u8], dice: &mut StdRng) -> Vec<u8> {
    let mut bytes = sound.to_vec();
    for _ in 0..dice.random_range(1..=3) {
        // Sometimes aim at the first bytes, since headers and handshakes are a small part of the whole.
        let reach = if dice.random_ratio(1, 10) { bytes.len().min(200) } else { bytes.len() };
        if reach == 0 {
            break;
        }
        let at = dice.random_range(0..reach);
        let end = bytes.len().min(at + dice.random_range(1..100));
        match dice.random_range(0..8) {
            0..3 => bytes[at] ^= 1 << dice.random_range(0..8),
            3 => bytes[at] = dice.random(),
            4 => bytes.truncate(at),
            5 if dice.random() => drop(bytes.drain(at..end)),
            5 => bytes = [&bytes[..end], &bytes[at..]].concat(),
            _ => bytes = [&bytes[..at], LENGTHS.choose(dice).unwrap(), &bytes[at + 1..]].concat(),
        }
    }
    bytes
}

/// Feeds `read` damaged copies of the input that `sound` makes. `read` returns whether it ended without an error.
fn survives(what: &str, sound: fn() -> Vec<u8>, read: fn(std::slice::Chunks<'_, u8>) -> bool) {
    let _alone = ALONE.lock();
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().expect("a number"));
    let all = 0..number("REDOUBT_DAMAGE_SEEDS").unwrap_or(SEEDS);
    let seeds = number("REDOUBT_DAMAGE_SEED").map_or(all, |seed| seed..seed + 1);
    let sound = sound();
    assert!(read(sound.chunks(1_000)), "the sound input is read to its end");
    let (size, each) = (sound.len(), seeds.clone());
    let (done, outcomes) = sync_channel(64);
    std::thread::spawn(move || {
        each.into_iter().try_for_each(|seed| {
            let mut dice = StdRng::seed_from_u64(seed);
            let bytes = damage(&sound, &mut dice);
            memory::reset_peak();
            let before = memory::used();
            let whole = read(bytes.chunks(1 << dice.random_range(3..17)));
            done.send((whole, memory::peak().saturating_sub(before)))
        })
    });
    let (mut refused, mut most) = (0, 0);
    for seed in seeds.clone() {
        let (whole, taken) =
            outcomes.recv_timeout(HANG).unwrap_or_else(|_| panic!("seed {seed} panics or hangs"));
        assert!(taken <= 10 * size, "seed {seed} takes {taken} bytes for an input of {size}");
        refused += u64::from(!whole);
        most = most.max(taken);
    }
    println!("{what} of {size} bytes, seeds {seeds:?}: {refused} refused, at most {most} bytes of memory");
    assert!(seeds.count() < 100 || (refused > 0 && most > 0), "damage is noticed, and memory is counted");
}

#[test]
fn a_damaged_snapshot() {
    survives("a snapshot", sound::snapshot, readers::snapshot);
}

#[test]
fn a_damaged_append_only_file() {
    survives("an append-only file", sound::append_only_file, readers::append_only_file);
}

#[test]
fn a_damaged_stream_of_a_master() {
    survives("a master's stream", sound::master, readers::master);
}
