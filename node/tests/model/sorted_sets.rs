//! Random commands on sorted sets and geo indexes.

use rand::RngExt;

use crate::dice::Dice;

/// The key that distances are stored at. Redis 7.0 writes scores with all 17 digits, also in digests, and 7.2 as few as
/// it takes.
pub const FRACTIONS: &[u8] = b"distances";

/// Some of `options`, each with its arguments, in any order.
fn some(rng: &mut Dice, options: &[&str]) -> String {
    let chosen: Vec<&str> = (0..rng.random_range(0..3)).map(|_| rng.pick(options)).collect();
    chosen.iter().map(|option| format!(" {option}")).collect()
}

fn key(rng: &mut Dice) -> &'static str {
    // The keys to draw from, which include a string and a set.
    const KEYS: [&str; 12] = ["a", "b", "c", "d", "a", "b", "c", "d", "a", "missing", "set", "string"];
    KEYS[rng.random_range(0..KEYS.len())]
}

fn member(rng: &mut Dice) -> String {
    match rng.random_range(0..40) {
        0 => "x".repeat(70),
        1..10 => rng.random_range(-3..12).to_string(),
        _ => format!("m{}", rng.random_range(0..40)),
    }
}

/// A score that Redis 7.0 and 7.2 write alike: with few digits.
fn score(rng: &mut Dice) -> String {
    match rng.random_range(0..20) {
        0 => rng.pick(&["inf", "-inf", "1e3", "x", "0x1F"]).to_string(),
        1..8 => (f64::from(rng.random_range(-20..20)) / 4.0).to_string(),
        _ => rng.random_range(-5..15).to_string(),
    }
}

fn pairs(rng: &mut Dice) -> String {
    (0..rng.random_range(1..5)).map(|_| format!(" {} {}", score(rng), member(rng))).collect()
}

fn members(rng: &mut Dice) -> String {
    (0..rng.random_range(1..4)).map(|_| format!(" {}", member(rng))).collect()
}

fn bound(rng: &mut Dice) -> String {
    format!("{}{}", rng.pick(&["", "", "("]), score(rng))
}

fn keys(rng: &mut Dice) -> String {
    let count = rng.random_range(1..4);
    let keys: String = (0..count).map(|_| format!(" {}", key(rng))).collect();
    format!("{count}{keys}")
}

fn weights(rng: &mut Dice, keys: &str) -> String {
    // The weights to draw from. None makes a negative zero: its sign is lost in a listpack, and versions differ in
    // which sets become one.
    const WEIGHTS: [&str; 6] = [" 1", " 0.5", " 2", " 3", " inf", " -inf"];
    let count = keys.split(' ').count() - 1;
    let weights = match rng.random_ratio(1, 3) {
        true => (0..count).fold(" WEIGHTS".into(), |all, _| all + rng.pick(&WEIGHTS)),
        false => String::new(),
    };
    weights + rng.pick(&["", "", " AGGREGATE MIN", " AGGREGATE max", " AGGREGATE SUM", " AGGREGATE x"])
}

/// `BYSCORE`, `BYLEX` or ranks, with their options. Lexicographical ranges go to a key whose scores are all equal.
fn range(rng: &mut Dice, stores: bool) -> String {
    let options: &[&str] = match stores {
        true => &["REV", "LIMIT 1 3", "LIMIT 0 -1"],
        false => &["REV", "WITHSCORES", "WITHSCORES", "LIMIT 1 3", "LIMIT 0 -1", "LIMIT -1 2"],
    };
    match rng.random_range(0..3) {
        0 => format!("{} {} {} BYSCORE{}", key(rng), bound(rng), bound(rng), some(rng, options)),
        1 => format!("equal {} BYLEX{}", lex_range(rng), some(rng, options)),
        _ => {
            let (from, to) = (rng.random_range(-30..30), rng.random_range(-30..30));
            format!("{} {from} {to}{}", key(rng), some(rng, options))
        }
    }
}

fn lex_range(rng: &mut Dice) -> String {
    let mut item = || match rng.random_range(0..6) {
        0 => "-".to_string(),
        1 => "+".to_string(),
        kind => format!("{}{}", if kind < 4 { "[" } else { "(" }, member(rng)),
    };
    format!("{} {}", item(), item())
}

pub fn sorted_set_command(rng: &mut Dice) -> String {
    const ADD: [&str; 8] = ["NX", "XX", "GT", "LT", "CH", "CH", "INCR", "ch"];
    const BY_SCORE: [&str; 5] = ["WITHSCORES", "LIMIT 0 2", "LIMIT 2 10", "LIMIT 1 -1", "x"];
    let key = key(rng);
    match rng.random_range(0..46) {
        // Add enough members for the large encoding. (Since 7.2 the number of arguments alone triggers it, even if
        // nothing is added.)
        0 if rng.random_ratio(1, 5) => {
            format!("ZADD {key}{}", (0..30).map(|_| pairs(rng)).collect::<String>())
        }
        0..8 => format!("ZADD {key}{}", pairs(rng)),
        8..11 => format!("ZADD {key}{}{}", some(rng, &ADD), pairs(rng)),
        11 => format!("ZINCRBY {key} {} {}", score(rng), member(rng)),
        12..14 => format!("ZREM {key}{}", members(rng)),
        14 => format!("ZSCORE {key} {}", member(rng)),
        15 => format!("ZMSCORE {key}{}", members(rng)),
        16 => format!("ZRANK {key} {}", member(rng)),
        17 => format!("ZREVRANK {key} {}", member(rng)),
        18 => format!("ZCARD {key}"),
        19 => format!("ZCOUNT {key} {} {}", bound(rng), bound(rng)),
        20..24 => format!("ZRANGE {}", range(rng, false)),
        24 => format!("ZRANGESTORE {key} {}", range(rng, true)),
        25 => format!("ZREVRANGE {key} 0 {}{}", rng.random_range(-3..9), rng.pick(&["", " WITHSCORES"])),
        26 => format!("ZRANGEBYSCORE {key} {} {}{}", bound(rng), bound(rng), some(rng, &BY_SCORE)),
        27 => format!("ZREVRANGEBYSCORE {key} {} {}{}", bound(rng), bound(rng), some(rng, &BY_SCORE)),
        28 => format!("ZRANGEBYLEX equal {}", lex_range(rng)),
        29 => format!("ZREVRANGEBYLEX equal {} LIMIT 1 4", lex_range(rng)),
        30 => format!("ZLEXCOUNT equal {}", lex_range(rng)),
        31 => format!("ZREMRANGEBYRANK {key} {} {}", rng.random_range(-9..9), rng.random_range(-9..9)),
        32 => format!("ZREMRANGEBYSCORE {key} {} {}", bound(rng), bound(rng)),
        33 => format!("ZREMRANGEBYLEX equal {}", lex_range(rng)),
        34 => format!("ZADD equal{}", members(rng).replace(' ', " 7 ")),
        35 => format!("ZPOPMIN {key}{}", rng.pick(&["", "", " 0", " 2", " -1", " 50"])),
        36 => format!("ZPOPMAX {key}{}", rng.pick(&["", "", " 0", " 2", " x"])),
        37 => format!("ZMPOP {} {}{}", keys(rng), rng.pick(&["MIN", "MAX"]), rng.pick(&["", " COUNT 3"])),
        38 | 39 => {
            let (command, keys) = (rng.pick(&["ZUNION", "ZINTER"]), keys(rng));
            format!("{command} {keys}{}{}", weights(rng, &keys), rng.pick(&["", " WITHSCORES"]))
        }
        40 | 41 => {
            let (command, keys) = (rng.pick(&["ZUNIONSTORE", "ZINTERSTORE"]), keys(rng));
            format!("{command} {key} {keys}{}", weights(rng, &keys))
        }
        42 => format!("ZDIFF {}{}", keys(rng), rng.pick(&["", " WITHSCORES"])),
        43 => format!("ZDIFFSTORE {key} {}", keys(rng)),
        44 => format!("ZINTERCARD {}{}", keys(rng), rng.pick(&["", " LIMIT 2", " LIMIT -1"])),
        _ => match rng.random_range(0..5) {
            0 => format!("SADD set{}", members(rng)),
            1 => "SET string 1".to_string(),
            2 => format!("DEL {key}"),
            3 => format!("ZRANGE {key} 0 -1 WITHSCORES"),
            _ => format!("ZSCAN {key} 0 COUNT 1000"),
        },
    }
}

/// Coordinates at the limits of what can be indexed, and beyond them.
const EDGES: [&str; 5] = ["180 85.05112878", "-180 -85.05112878", "0 0", "181 1", "1 86"];

fn place(rng: &mut Dice) -> String {
    match rng.random_range(0..30) {
        0 => rng.pick(&EDGES).to_string(),
        1..20 => format!("{} {}", rng.random_range(10.0..20.0), rng.random_range(35.0..45.0)),
        _ => format!("{} {}", rng.random_range(-180.0..180.0), rng.random_range(-85.0..85.0)),
    }
}

/// Coordinates with a member. No two members share coordinates: Redis returns those at one distance in any order.
fn placed(rng: &mut Dice) -> String {
    match rng.random_range(0..100) {
        edge @ 0..5 => format!(" {} edge{edge}", EDGES[edge]),
        5..70 => format!(
            " {} {} m{}",
            rng.random_range(10.0..20.0),
            rng.random_range(35.0..45.0),
            rng.random_range(0..60)
        ),
        _ => format!(
            " {} {} m{}",
            rng.random_range(-180.0..180.0),
            rng.random_range(-85.0..85.0),
            rng.random_range(0..60)
        ),
    }
}

pub fn geo_command(rng: &mut Dice) -> String {
    const OPTIONS: [&str; 8] =
        ["ASC", "DESC", "WITHDIST", "WITHHASH", "WITHCOORD", "COUNT 5", "COUNT 3 ANY", "COUNT 1"];
    const STORE: [&str; 6] = ["ASC", "COUNT 5", "STORE c", "STOREDIST distances", "STORE a", "COUNT 2 ANY"];
    let key = rng.pick(&["a", "b", "a", "b", "a", "missing", "string"]);
    let member = |rng: &mut Dice| format!("m{}", rng.random_range(0..60));
    let unit = rng.pick(&["m", "km", "ft", "mi", "KM"]);
    let metres = [1.0, 1000.0, 0.3048, 1609.34, 1000.0]
        [["m", "km", "ft", "mi", "KM"].iter().position(|u| *u == unit).unwrap()];
    let length = |rng: &mut Dice| 10f64.powf(rng.random_range(2.0..7.5)) / metres;
    let from = |rng: &mut Dice| match rng.random_ratio(1, 2) {
        true => format!("FROMMEMBER {}", member(rng)),
        false => format!("FROMLONLAT {}", place(rng)),
    };
    let by = |rng: &mut Dice| match rng.random_ratio(1, 2) {
        true => format!("BYRADIUS {} {unit}", length(rng)),
        false => format!("BYBOX {} {} {unit}", length(rng), length(rng)),
    };
    match rng.random_range(0..20) {
        0..6 => {
            let places: String = (0..rng.random_range(1..5)).map(|_| placed(rng)).collect();
            format!("GEOADD {key}{}{places}", rng.pick(&["", "", "", " NX", " XX CH", " CH"]))
        }
        6 => format!("GEODIST {key} {} {} {unit}", member(rng), member(rng)),
        7 => format!("GEOHASH {key} {} {}", member(rng), member(rng)),
        8 => format!("GEOPOS {key} {} {}", member(rng), member(rng)),
        9..11 => format!("GEORADIUS {key} {} {} {unit}{}", place(rng), length(rng), some(rng, &OPTIONS)),
        11 => format!("GEORADIUS {key} {} {} {unit}{}", place(rng), length(rng), some(rng, &STORE)),
        12 => format!(
            "GEORADIUSBYMEMBER_RO {key} {} {} {unit}{}",
            member(rng),
            length(rng),
            some(rng, &OPTIONS)
        ),
        13 => format!("GEORADIUSBYMEMBER {key} {} {} {unit}{}", member(rng), length(rng), some(rng, &STORE)),
        14..18 => format!("GEOSEARCH {key} {} {}{}", from(rng), by(rng), some(rng, &OPTIONS)),
        18 => {
            let options = some(rng, &["ASC", "DESC", "COUNT 4"]);
            let (store, as_distances) = if rng.random() { ("c", "") } else { ("distances", " STOREDIST") };
            format!("GEOSEARCHSTORE {store} {key} {} {}{options}{as_distances}", from(rng), by(rng))
        }
        _ => "SET string 1".to_string(),
    }
}
