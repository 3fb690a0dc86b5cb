//! Model tests: the model is a real Redis. Random commands go to it and to our node, in RESP2 and RESP3 and under several limits of
//! the small forms. Every reply and every keyspace event must be equal. So must the datasets after each round, and that of a
//! second Redis which replays our stream of effects. In the end each side restores what the other has dumped.
//!
//! A family of commands is a function from dice to commands. A run that fails names its seed:
//!
//! ```text
//! REDOUBT_MODEL_SEED=17 cargo test -p redoubt-node --test model streams     # replays it
//! REDOUBT_MODEL_SEEDS=200 cargo test -p redoubt-node --test model           # 3,000 commands a seed and family
//! ```

mod bits;
mod dice;
mod eviction;
mod files;
mod server;
mod sketches;
mod sorted_sets;
mod streams;
mod templates;
mod twins;
mod writes;

use dice::{Dice, Words, words};
use server::Program::{self, Redis7, Redis8, Valkey9};
use twins::Twins;

/// The number of rounds per seed, and of draws per round.
const ROUNDS: usize = 10;
const DRAWS: usize = 300;
/// The usual number of seeds: one for each protocol with each set of limits.
const SEEDS: u64 = 6;

/// Runs the usual seeds and the `kept` ones, which have found a difference once.
fn compare(peer: Program, kept: &[u64], draw: impl Fn(&mut Dice) -> Vec<Words>) {
    run(Twins::start(peer), kept, draw);
}

/// Compares like [`compare`], for commands that Redis 7 lacks.
fn compare_newer(peer: Program, types: &[templates::Type]) {
    run(Twins::start_for_newer_commands(peer), &[], |dice| templates::commands(dice, types));
}

fn run(mut twins: Twins, kept: &[u64], draw: impl Fn(&mut Dice) -> Vec<Words>) {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().expect("a number"));
    let seeds: Vec<u64> = match number("REDOUBT_MODEL_SEED") {
        Some(seed) => vec![seed],
        None => (0..number("REDOUBT_MODEL_SEEDS").unwrap_or(SEEDS)).chain(kept.iter().copied()).collect(),
    };
    for seed in seeds {
        let mut dice = Dice::new(seed);
        twins.begin(seed);
        (0..ROUNDS).for_each(|_| twins.round((0..DRAWS).flat_map(|_| draw(&mut dice)).collect()));
        twins.exchange();
    }
}

#[test]
fn with_redis_server_strings_lists_sets_and_hashes() {
    compare(Redis7, &[11], |dice| templates::commands(dice, templates::TYPES));
}

#[test]
fn with_peers_common_subsequences() {
    compare(Redis8, &[], |dice| templates::commands(dice, templates::SUBSEQUENCES));
}

#[test]
fn with_peers_filters_of_clients() {
    compare(Valkey9, &[], |dice| templates::commands(dice, templates::FILTERS));
}

#[test]
fn with_peers_users() {
    compare(Redis8, &[], |dice| templates::commands(dice, templates::USERS));
}

#[test]
fn with_redis_server_sorted_sets() {
    compare(Redis7, &[], |dice| vec![words(sorted_sets::sorted_set_command(dice).split(' '))]);
}

#[test]
fn with_redis_server_positions() {
    compare(Redis7, &[], |dice| vec![words(sorted_sets::geo_command(dice).split(' '))]);
}

#[test]
fn with_redis_server_bitmaps() {
    compare(Redis7, &[], |dice| vec![bits::command(dice)]);
}

#[test]
fn with_redis_server_hyperloglogs() {
    compare(Redis7, &[], sketches::commands);
}

#[test]
fn with_redis_server_streams() {
    compare(Redis7, &[], streams::commands);
}

#[test]
fn with_peers_last_entries_of_streams() {
    compare(Redis8, &[], |dice| vec![streams::last_entry_command(dice)]);
}

#[test]
fn with_peers_expiring_fields() {
    compare(Redis8, &[78], |dice| templates::commands(dice, templates::EXPIRING));
}

#[test]
fn with_peers_and_with_redis_server_additions_of_redis_8() {
    compare_newer(Redis8, templates::OF_REDIS_8);
}

#[test]
fn with_peers_and_with_redis_server_additions_of_redis_8_to_streams() {
    compare_newer(Redis8, templates::GROUPS);
}

#[test]
fn with_peers_and_with_redis_server_additions_of_valkey_9() {
    compare_newer(Valkey9, templates::OF_VALKEY_9);
}

#[test]
fn with_peers_idempotent_producers() {
    run(Twins::start_with_followers(Redis8, Redis8), &[], |dice| {
        templates::commands(dice, templates::PRODUCERS)
    });
}
