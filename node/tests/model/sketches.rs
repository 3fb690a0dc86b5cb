//! Random commands on HyperLogLogs.

use crate::dice::{Dice, Words, words};

/// A random HyperLogLog command. A sketch that was set by hand is made `raw` at once: Redis does that even in commands
/// that then refuse it.
pub fn commands(dice: &mut Dice) -> Vec<Words> {
    let command = command(dice);
    let by_hand = command[0] == b"SET" && command[2].starts_with(b"HYLL\x01");
    let append = by_hand.then(|| words([&b"APPEND"[..], &command[1], b""]));
    std::iter::once(command).chain(append).collect()
}

/// A command on one of a few sketches, of which some become dense.
fn command(dice: &mut Dice) -> Vec<Vec<u8>> {
    let key = key(dice);
    // Commands that go over all registers are slow in a debug build, so they are rare.
    let kinds = if dice.one_in(4) { 20 } else { 10 };
    match dice.below(kinds) {
        0..10 => {
            // The key `large` gets more elements, so that its sketch becomes dense sooner.
            let most = if key == "large" { 60 } else { 3 };
            let mut command = words(["PFADD", key]);
            command.extend((0..dice.below(most)).map(|_| dice.below(60_000).to_string().into_bytes()));
            command
        }
        10..12 => words(["PFCOUNT", key]),
        12 => words(["PFCOUNT", key, self::key(dice)]),
        13 => words(["PFMERGE", key, self::key(dice), self::key(dice)]),
        14 => words(["PFMERGE", key]),
        15 => words(["PFDEBUG", dice.pick(&["GETREG", "DECODE", "ENCODING", "TODENSE", "x"]), key]),
        16 => words(["DEL", key]),
        17 if dice.one_in(5) => {
            words(["SET", key, dice.pick(&["HYLL", "12345", "HYLL\u{1}\0\0\0\0\0\0\0\0\0\0\0"])])
        }
        _ => words(["GET", key]),
    }
}

fn key(dice: &mut Dice) -> &'static str {
    dice.pick(&["small", "other", "third", "large"])
}
