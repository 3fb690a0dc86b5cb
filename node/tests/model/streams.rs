//! Random commands on streams and their groups. Anything that depends on the clock is left out, or replaced by a fixed
//! time.

use crate::dice::{Dice, words};

const NAMES: [&str; 25] = [
    "XADD",
    "XADD",
    "XADD",
    "XADD",
    "XADD",
    "XADD",
    "XLEN",
    "XRANGE",
    "XREVRANGE",
    "XDEL",
    "XTRIM",
    "XREAD",
    "XREADGROUP",
    "XREADGROUP",
    "XREADGROUP",
    "XACK",
    "XCLAIM",
    "XAUTOCLAIM",
    "XPENDING",
    "XPENDING",
    "XGROUP",
    "XGROUP",
    "XINFO",
    "XSETID",
    "XINFO",
];

const CONSUMERS: [&str; 3] = ["alice", "bob", "carol"];

/// A command on one of a few streams. Where it may have made or removed a consumer, all consumers are made again: until
/// version 7.2, XREADGROUP and XCLAIM made them only if there was something to read.
pub fn commands(dice: &mut Dice) -> Vec<Vec<Vec<u8>>> {
    let mut commands = vec![command(dice)];
    if let [name, _, key, group, ..] = commands[0].as_slice()
        && name == b"XGROUP"
    {
        let create = |consumer: &str| {
            let mut command = words(["XGROUP", "CREATECONSUMER"]);
            command.extend([key.clone(), group.clone(), consumer.into()]);
            command
        };
        let creations: Vec<_> = CONSUMERS.iter().map(|consumer| create(consumer)).collect();
        commands.extend(creations);
    }
    commands
}

/// A command that adds or removes entries, or an XREAD of the last one with `+`, which Redis has since 7.4.
pub fn last_entry_command(dice: &mut Dice) -> Vec<Vec<u8>> {
    let (key, id) = (dice.pick(&["s", "t"]), format!("1-{}", dice.below(6)));
    match dice.below(8) {
        0..3 => words(["XADD", key, "1-*", "field", "value"]),
        3..5 => words(["XDEL", key, &id]),
        5 => words(["DEL", key]),
        _ => words([
            "XREAD",
            "COUNT",
            dice.pick(&["1", "5"]),
            "STREAMS",
            "s",
            "t",
            "+",
            dice.pick(&["+", &id]),
        ]),
    }
}

/// A single random stream command, now and then an invalid one.
fn command(dice: &mut Dice) -> Vec<Vec<u8>> {
    let (key, group, consumer) = (dice.pick(&["s", "s", "t", "u"]), group(dice), consumer(dice));
    let name = dice.pick(&NAMES);
    let mut command = words([name]);
    let ids = |dice: &mut Dice| (0..=dice.below(3)).map(|_| id(dice)).collect::<Vec<_>>();
    match name {
        "XADD" => {
            command.extend(words([key]));
            if dice.one_in(8) {
                command.extend(trim(dice));
            }
            if dice.one_in(20) {
                command.extend(words(["NOMKSTREAM"]));
            }
            command.extend(words([id(dice)]));
            let pairs = if dice.one_in(3) { dice.below(4) } else { 1 };
            for at in 0..pairs {
                let field = if dice.one_in(4) { dice.below(50).to_string() } else { format!("field{at}") };
                command.extend(words([field, dice.below(100_000).to_string()]));
            }
        }
        "XLEN" => command.extend(words([key])),
        "XRANGE" | "XREVRANGE" => {
            command.extend(words([key.to_owned(), end(dice), end(dice)]));
            if dice.one_in(2) {
                command.extend(words(["COUNT".to_owned(), (dice.below(12) as i64 - 1).to_string()]));
            }
        }
        "XDEL" => {
            command.extend(words([key]));
            command.extend(words(ids(dice)));
        }
        "XTRIM" => {
            command.extend(words([key]));
            command.extend(trim(dice));
        }
        "XREAD" => {
            command.extend(words(["COUNT".to_owned(), dice.below(5).to_string(), "STREAMS".to_owned()]));
            command.extend(words([
                key.to_owned(),
                "t".to_owned(),
                id(dice),
                dice.pick(&["$", "0", "-"]).to_owned(),
            ]));
        }
        "XREADGROUP" => {
            command.extend(words(["GROUP", group, consumer, "COUNT", dice.pick(&["1", "3", "50"])]));
            if dice.one_in(5) {
                command.extend(words(["NOACK"]));
            }
            let from = if dice.one_in(4) { id(dice) } else { ">".to_owned() };
            command.extend(words(["STREAMS", key, &from]));
        }
        "XACK" => {
            command.extend(words([key, group]));
            command.extend(words(ids(dice)));
        }
        "XCLAIM" => {
            command.extend(words([key, group, consumer, dice.pick(&["0", "0", "3600000"])]));
            command.extend(words(ids(dice)));
            for option in ["FORCE", "JUSTID", "RETRYCOUNT 7", "TIME 1000", "LASTID 50-0", "IDLE x"] {
                if dice.one_in(if option == "IDLE x" { 50 } else { 5 }) {
                    command.extend(words(option.split(' ')));
                }
            }
        }
        "XAUTOCLAIM" => {
            command.extend(words([key, group, consumer, dice.pick(&["0", "3600000"]), &end(dice)]));
            command.extend(words(["COUNT", dice.pick(&["1", "3", "20", "0"])]));
            if dice.one_in(3) {
                command.extend(words(["JUSTID"]));
            }
        }
        "XPENDING" => {
            command.extend(words([key, group]));
            if dice.one_in(2) {
                // The IDLE filter is so large that only entries claimed with an explicit time pass it.
                command.extend(words(["IDLE", "3600000000000000", "-", &end(dice), "10", consumer]));
            }
        }
        "XGROUP" => match dice.below(8) {
            0 => command.extend(words(["DELCONSUMER", key, group, consumer])),
            1 => command.extend(words(["CREATECONSUMER", key, group, consumer])),
            2 if dice.one_in(3) => command.extend(words(["DESTROY", key, group])),
            3 => command.extend(words(["SETID", key, group, &id(dice)])),
            // Use ENTRIESREAD 0: Redis 7.0 accepts a count beyond the entries that were added, and later versions do
            // not.
            4 => command.extend(words(["CREATE", key, group, &id(dice), "ENTRIESREAD", "0"])),
            _ => command.extend(words(["CREATE", key, group, dice.pick(&["0", "$"]), "MKSTREAM"])),
        },
        "XSETID" => {
            // Use an ID after all that XDEL may have deleted: version 7.2 checks that first.
            command.extend(words([key.to_owned(), format!("300-{}", 150 + dice.below(20))]));
            if dice.one_in(2) {
                command.extend(words(["ENTRIESADDED".to_owned(), dice.below(300).to_string()]));
            }
            if dice.one_in(4) {
                command.extend(words(["MAXDELETEDID".to_owned(), id(dice)]));
            }
        }
        _ => command.extend(words(["GROUPS", key])),
    }
    command
}

fn group(dice: &mut Dice) -> &'static str {
    dice.pick(&["g", "g", "h"])
}

fn consumer(dice: &mut Dice) -> &'static str {
    dice.pick(&CONSUMERS)
}

/// A random ID, mostly one that an entry may have. The millisecond 300 always has room for one more.
fn id(dice: &mut Dice) -> String {
    let ms = if dice.one_in(3) { dice.below(300) } else { 300 };
    match dice.below(40) {
        0 => "x".to_owned(),
        1 => "-".to_owned(),
        2 => ms.to_string(),
        3..20 => format!("{ms}-*"),
        _ => format!("{ms}-{}", dice.below(150)),
    }
}

fn end(dice: &mut Dice) -> String {
    match dice.below(8) {
        0..2 => "-".to_owned(),
        2..4 => "+".to_owned(),
        4 => format!("(300-{}", dice.below(150)),
        5 => dice.below(300).to_string(),
        _ => format!("300-{}", dice.below(150)),
    }
}

fn trim(dice: &mut Dice) -> Vec<Vec<u8>> {
    let (strategy, threshold) = match dice.below(2) {
        0 => ("MAXLEN", dice.below(250).to_string()),
        _ => ("MINID", format!("300-{}", dice.below(120))),
    };
    let mut trim = words([strategy, dice.pick(&["~", "~", "=", ""]), &threshold]);
    trim.retain(|word| !word.is_empty());
    if dice.one_in(4) {
        trim.extend(words(["LIMIT", dice.pick(&["0", "5", "150", "-1"])]));
    }
    trim
}
