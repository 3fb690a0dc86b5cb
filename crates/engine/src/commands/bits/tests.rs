use proptest::prelude::*;
use redoubt_values::Blob;

use super::*;
use crate::testing::Harness;

/// Sets the given bits of the string at `key`, one by one.
fn set_bits(h: &mut Harness, key: &str, bits: &[u64]) {
    for bit in bits {
        h.run(&format!("SETBIT {key} {bit} 1"));
    }
}

#[test]
fn setbit_says_what_was_there_and_grows_the_string() {
    let mut h = Harness::new();
    assert_eq!(h.run("SETBIT k 7 1"), ":0\r\n");
    assert_eq!(h.run("SETBIT k 7 0"), ":1\r\n");
    assert_eq!(h.run("GET k"), "$1\r\n\0\r\n");
    assert_eq!(h.run("SETBIT k 100 0"), ":0\r\n");
    assert_eq!(h.run("STRLEN k"), ":13\r\n");
    assert_eq!(h.run("OBJECT ENCODING k"), "$3\r\nraw\r\n");
    h.run("SET n 12");
    assert_eq!(h.run("SETBIT n 6 1"), ":0\r\n");
    assert_eq!(h.run("GET n"), "$2\r\n32\r\n", "an integer's bits are those of its digits");
}

#[test]
fn a_bit_far_out_costs_no_memory_for_what_lies_before_it() {
    let mut h = Harness::new();
    assert_eq!(h.run("SETBIT k 4294967295 1"), ":0\r\n");
    assert_eq!(h.run("STRLEN k"), ":536870912\r\n");
    assert_eq!(h.run("BITPOS k 1"), ":4294967295\r\n");
    assert_eq!(h.run("GETBIT k 4294967294"), ":0\r\n");
    assert_eq!(h.run("GETBIT k 4294967295"), ":1\r\n");
    assert!(h.run("SETBIT k 4294967296 1").starts_with("-ERR bit offset is not an integer or out of range"));
}

#[test]
fn only_changes_are_told() {
    let mut h = Harness::new();
    h.engine.effects.set_wanted(true);
    h.run("SETBIT k 7 1");
    h.engine.effects.clear();
    h.run("SETBIT k 7 1");
    h.run("BITFIELD k SET u8 0 1");
    h.run("BITFIELD k GET u8 0");
    assert!(h.engine.effects.is_empty());
    h.run("BITFIELD k SET u8 0 2");
    assert!(String::from_utf8_lossy(h.engine.effects.bytes()).contains("BITFIELD"));
}

#[test]
fn ranges_are_in_bytes_or_bits() {
    let mut h = Harness::new();
    h.run("SET k foobar");
    for (range, count) in
        [("", 26), ("0 0", 4), ("1 1", 6), ("1 1 BYTE", 6), ("5 30 BIT", 17), ("-2 -1", 7), ("3 2", 0)]
    {
        assert_eq!(h.run(&format!("BITCOUNT k {range}")), format!(":{count}\r\n"), "{range}");
    }
    assert_eq!(h.run("BITCOUNT k 0"), "-ERR syntax error\r\n");
    assert_eq!(h.run("BITCOUNT k 0 1 hello"), "-ERR syntax error\r\n");
}

#[test]
fn a_clear_bit_is_found_behind_a_string_only_if_no_end_was_given() {
    let mut h = Harness::new();
    h.run("SET k \"\\xff\\xff\\xff\"");
    for (call, position) in [
        ("0", 24),
        ("0 0", 24),
        ("0 0 -1", -1),
        ("0 3", -1),
        ("0 0 7 BIT", -1),
        ("1 1", 8),
        ("1 9 10 BIT", 9),
    ] {
        assert_eq!(h.run(&format!("BITPOS k {call}")), format!(":{position}\r\n"), "{call}");
    }
    assert_eq!(h.run("BITPOS missing 0"), ":0\r\n");
    assert_eq!(h.run("BITPOS missing 1"), ":-1\r\n");
}

#[test]
fn bitop_stores_what_it_makes_or_nothing() {
    let mut h = Harness::new();
    h.run("SET a abc");
    h.run("SET b a EX 100");
    assert_eq!(h.run("BITOP XOR b a b"), ":3\r\n");
    assert_eq!(h.run("GET b"), "$3\r\n\0bc\r\n");
    assert_eq!(h.run("TTL b"), ":-1\r\n");
    assert_eq!(h.run("BITOP AND b missing other"), ":0\r\n");
    assert_eq!(h.run("EXISTS b"), ":0\r\n");
    assert_eq!(h.run("BITOP NOT b a a"), "-ERR BITOP NOT must be called with a single source key.\r\n");
    h.run("RPUSH l x");
    assert!(h.run("BITOP OR b a l").starts_with("-WRONGTYPE"));
}

#[test]
fn long_strings_are_combined_as_short_ones_are() {
    let mut h = Harness::new();
    set_bits(&mut h, "a", &[3, 2_000_000, 40_000_000]);
    set_bits(&mut h, "b", &[3, 2_000_001]);
    assert_eq!(h.run("BITOP OR c a b"), ":5000001\r\n");
    assert_eq!(h.run("BITCOUNT c"), ":4\r\n");
    assert_eq!(h.run("BITPOS c 1 5000000"), ":40000000\r\n");
    assert_eq!(h.run("BITOP AND c a b"), ":5000001\r\n");
    assert_eq!(h.run("BITCOUNT c"), ":1\r\n");
    assert_eq!(h.run("BITOP NOT c a"), ":5000001\r\n");
    assert_eq!(h.run("BITCOUNT c"), format!(":{}\r\n", 5_000_001 * 8 - 3));
    assert_eq!(h.run("STRLEN c"), ":5000001\r\n");
}

#[test]
fn fields_wrap_saturate_or_fail() {
    let mut h = Harness::new();
    assert_eq!(h.run("BITFIELD k SET u8 0 255 INCRBY u8 0 1"), "*2\r\n:0\r\n:0\r\n");
    assert_eq!(h.run("BITFIELD k OVERFLOW SAT INCRBY i8 #1 200 GET i8 8"), "*2\r\n:127\r\n:127\r\n");
    assert_eq!(h.run("BITFIELD k OVERFLOW FAIL INCRBY i8 #1 1"), "*1\r\n$-1\r\n");
    assert_eq!(h.run("BITFIELD k OVERFLOW SAT SET u4 0 -1"), "*1\r\n:0\r\n");
    assert_eq!(h.run("BITFIELD k GET u4 0 GET i64 3"), "*2\r\n:15\r\n:-8937393460516749312\r\n");
    assert!(h.run("BITFIELD k GET u64 0").starts_with("-ERR Invalid bitfield type."));
    assert_eq!(h.run("BITFIELD_RO k SET u8 0 1"), "-ERR BITFIELD_RO only supports the GET subcommand\r\n");
}

proptest! {
    #[test]
    fn counting_and_finding_equal_a_walk_over_all_bits(
        mut bytes in prop::collection::vec(prop::sample::select(&[0u8, 0, 0, 0xFF, 0xFF, 0x10, 0x7F][..]), 1..300),
        long: bool, from: u16, to: u16,
    ) {
        if long {
            bytes = bytes.repeat(70_000 / bytes.len() + 1);
        }
        let text = match long {
            true => Text::Long(std::borrow::Cow::Owned(Blob::from(bytes.clone()))),
            false => Text::Short(bytes.clone().into()),
        };
        let all = bytes.len() as u64 * 8;
        let (from, to) = (u64::from(from) * 9 % all, u64::from(to) * 9 % all);
        let range = from.min(to)..from.max(to) + 1;
        let set = |bit: u64| bytes[(bit / 8) as usize] >> (7 - bit % 8) & 1 == 1;
        prop_assert_eq!(text.count_ones(range.clone()), range.clone().filter(|bit| set(*bit)).count() as u64);
        for wanted in [true, false] {
            prop_assert_eq!(text.find(wanted, range.clone()), range.clone().find(|bit| set(*bit) == wanted));
        }
    }
}

#[test]
fn a_bad_range_is_refused_whatever_the_key_holds() {
    let mut h = Harness::new();
    h.run("SET text x");
    h.run("RPUSH list x");
    for key in ["missing", "text", "list"] {
        for (call, error) in [
            ("BITCOUNT @ a b", "-ERR value is not an integer"),
            ("BITCOUNT @ 0", "-ERR syntax error"),
            ("BITCOUNT @ -1 -2 hello", "-ERR syntax error"),
            ("BITPOS @ 1 0 a", "-ERR value is not an integer"),
            ("BITPOS @ 1 0 1 hello", "-ERR syntax error"),
            ("BITPOS @ 1 0 1 BIT more", "-ERR syntax error"),
        ] {
            assert!(h.run(&call.replace('@', key)).starts_with(error), "{call} on {key}");
        }
    }
}

#[test]
fn the_commands_of_roaring_bitmaps_work_on_strings() {
    let mut h = Harness::new();
    assert_eq!(h.effects_of("BITCONVERT a"), "SET a ");
    h.run("SETBIT a 1 1");
    assert_eq!(h.effects_of("BITCONVERT a"), "");
    assert_eq!(h.effects_of("BITROAROP OR b a none"), "BITOP OR b a none");
    assert_eq!(h.run("GET b"), "$1\r\n@\r\n");
    h.run("RPUSH l x");
    assert!(h.run("BITCONVERT l").starts_with("-WRONGTYPE"));
}
