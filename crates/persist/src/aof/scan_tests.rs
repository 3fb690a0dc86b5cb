//! Tests of reading commands back: every offset at which a file can be truncated, and every kind of damage.

use proptest::prelude::*;
use redoubt_replication::lineage::ReplId;
use redoubt_wire::resp::value::encode_command;

use super::*;

/// Scans `bytes` in chunks of `size`. Returns the commands as text, how the file ends, and the scanner.
fn scan(bytes: &[u8], size: usize) -> (Vec<String>, Result<Ending, Damage>, Scanner) {
    let mut scanner = Scanner::new(0, 0);
    let (mut found, mut chunks) = (Vec::new(), bytes.chunks(size.max(1)));
    loop {
        match scanner.next() {
            Ok(Step::Command) => {
                let args = scanner.args();
                let args: Vec<_> = args.iter().map(|arg| String::from_utf8_lossy(arg)).collect();
                found.push(args.join(" "));
            }
            Ok(Step::Annotation(annotation)) => found.push(format!("{annotation:?}")),
            Ok(Step::More) => match chunks.next() {
                Some(chunk) => scanner.feed(chunk),
                None => {
                    let ending = scanner.ending();
                    return (found, Ok(ending), scanner);
                }
            },
            Err(damage) => return (found, Err(damage), scanner),
        }
    }
}

fn commands(lines: &[&str]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for line in lines {
        if line.starts_with('#') {
            bytes.extend_from_slice(line.as_bytes());
            bytes.extend_from_slice(b"\r\n");
        } else {
            let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            encode_command(&mut bytes, &args);
        }
    }
    bytes
}

#[test]
fn a_file_cut_anywhere_is_whole_up_to_its_last_unit() {
    let units: [&[&str]; 5] = [
        &["SELECT 0"],
        &["#TS:1628217470"],
        &["SET k v"],
        &["MULTI", "INCR a", "INCR b", "EXEC"],
        &["DEL k"],
    ];
    let mut ends = vec![0];
    let mut bytes = Vec::new();
    for unit in units {
        bytes.extend(commands(unit));
        ends.push(bytes.len());
    }
    for cut in 0..=bytes.len() {
        let (found, ending, scanner) = scan(&bytes[..cut], 7);
        let whole = *ends.iter().rfind(|&&end| end <= cut).unwrap();
        assert_eq!(scanner.whole(), whole as u64, "cut at {cut}");
        let is_whole = ending.clone() == Ok(Ending::Whole);
        assert_eq!(is_whole, cut == whole, "cut at {cut}: {ending:?}");
        assert!(
            matches!(ending, Ok(Ending::Whole | Ending::InCommand | Ending::InTransaction)),
            "{ending:?}"
        );
        assert!(found.len() <= 8);
    }
}

#[test]
fn damage_names_its_place_in_the_words_of_redis_check_aof() {
    for (bytes, offset, what) in [
        (&b"!!!"[..], 0, "Expected prefix '*', got: '!'"),
        (b"*0\r\n", 0, "a command without arguments"),
        (b"*-1\r\n", 1, "Expected a number and \\r\\n, got: '-'"),
        (b"*\r\n", 1, "Expected a number and \\r\\n, got: '\\r'"),
        (b"*1\n$4\r\nPING\r\n", 2, "Expected a number and \\r\\n, got: '\\n'"),
        (b"*1\r\r\n", 3, "Expected \\r\\n, got: 0d0d"),
        (b"*1\r\n:4\r\n", 4, "Expected prefix '$', got: ':'"),
        (b"*1\r\n$4\r\nPINGPONG", 12, "Expected \\r\\n, got: 504f"),
        (b"*1\r\n$9999999999\r\n", 4, "an argument of 9999999999 bytes"),
        (b"*1\r\n$4\r\nEXEC\r\n", 0, "Unexpected EXEC"),
        (b"*1\r\n$5\r\nMULTI\r\n*1\r\n$5\r\nmulti\r\n", 15, "Unexpected MULTI"),
    ] {
        let damage = scan(bytes, 1).1.unwrap_err();
        assert!(
            damage.offset == offset && damage.what.starts_with(what),
            "{}: {damage}",
            bytes.escape_ascii()
        );
    }
    let endless = [b"#".repeat(ANNOTATION_MAX), commands(&["SET k v"])].concat();
    assert_eq!(scan(&endless, 100).1.unwrap_err().what, "an annotation without end");
}

#[test]
fn a_length_that_swallows_what_follows_is_damage_and_no_cut() {
    let rest = commands(&["SET b 2", "SET c 3"]);
    let mut bytes = commands(&["SET a 1"]);
    let whole = bytes.len() as u64;
    bytes.extend_from_slice(b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$500\r\nv\r\n");
    let Ok(Ending::InCommand) = scan(&bytes, 9).1 else { panic!("nothing follows") };
    bytes.extend(&rest);
    let (_, ending, scanner) = scan(&bytes, 9);
    let Ok(Ending::Damaged(damage)) = ending else { panic!("{ending:?}") };
    assert_eq!((damage.offset, scanner.whole()), (whole, whole));
    assert!(damage.what.contains(&format!("offset {}", bytes.len() - rest.len())), "{damage}");
}

#[test]
fn zeros_that_a_power_cut_leaves_are_told_from_damage() {
    let whole = commands(&["SET k value"]);
    for kept in 0..whole.len() {
        let mut bytes = commands(&["SET a 1"]);
        bytes.extend_from_slice(&whole[..kept]);
        bytes.extend([0; 100]);
        let (_, ending, scanner) = scan(&bytes, 1000);
        if let Err(damage) = ending {
            assert!(scanner.rest_is_blank(damage.offset, &mut io::empty()).unwrap(), "{kept}: {damage}");
            assert!(scanner.rest_is_blank(damage.offset, &mut &[0; 9][..]).unwrap());
            assert!(!scanner.rest_is_blank(damage.offset, &mut &[0, 0, 1][..]).unwrap());
        }
        assert_eq!(scanner.whole(), commands(&["SET a 1"]).len() as u64);
    }
}

#[test]
fn the_place_in_the_history_follows_the_commands_of_the_stream() {
    let id = ReplId::parse(&[b'a'; 40]).unwrap();
    let place_of =
        |lines: &[&str]| scan(&commands(lines), 50).2.place().map(|at| (at.replid, at.offset, at.db));
    let here = format!("#REPL:{id} 100");
    let place = |offset, db| Some((id, offset, db));
    assert_eq!(place_of(&["SET k v"]), None);
    assert_eq!(place_of(&[&here]), place(100, 0));
    assert_eq!(place_of(&["SELECT 3", &here, "SET k v"]), place(127, 3));
    assert_eq!(place_of(&["SELECT 3", &here, "SELECT 5", "#TS:9"]), place(123, 5));
    assert_eq!(place_of(&[&here, "SELECT 5", "SET k v"]), None, "another program may have written it");
    assert_eq!(place_of(&[&here, "SET k v", "MULTI", "SELECT 5"]), place(127, 0), "the unit is not whole");
    assert_eq!(place_of(&[&here, "#REPL:?", "SET own v"]), None);
    let later = format!("#REPL:{id} 300");
    let own = ["SELECT 3", &here, "#REPL:?", "SELECT 4", "SET own v", &later];
    assert_eq!(place_of(&own), place(300, 3), "what this node wrote itself selects nothing in the stream");
    assert_eq!(place_of(&[&own[..], &["#REPL:?", "SELECT 3", &later, "SET k v"]].concat()), place(327, 3));
    let redis = ["SELECT 0", &here, "SET k v", "SELECT 0", "SET k w"];
    assert_eq!(place_of(&redis), None, "another program has gone on with the file");
    assert_eq!(place_of(&[&redis[..], &[&later]].concat()), place(300, 0));
}

fn any_commands() -> impl Strategy<Value = Vec<Vec<Vec<u8>>>> {
    prop::collection::vec(prop::collection::vec(prop::collection::vec(any::<u8>(), 0..12), 1..5), 0..6)
}

proptest! {
    #[test]
    fn what_was_written_is_read(commands in any_commands(), size in 1..40usize) {
        let mut bytes = Vec::new();
        for args in &commands {
            encode_command(&mut bytes, &args.iter().map(Vec::as_slice).collect::<Vec<_>>());
        }
        let (found, ending, scanner) = scan(&bytes, size);
        prop_assert_eq!(ending, Ok(Ending::Whole));
        prop_assert_eq!(scanner.whole(), bytes.len() as u64);
        prop_assert_eq!(found.len(), commands.len());
    }

    #[test]
    fn damaged_bytes_are_judged_alike_in_chunks_of_any_size(
        text in "(\\*[0-3]|\\$[0-9]|\r\n|MULTI|EXEC|SET|#|[a-z*$0-9\0]){0,60}",
        size in 1..9usize,
    ) {
        let (found, ending, scanner) = scan(text.as_bytes(), size);
        let (found_at_once, ending_at_once, at_once) = scan(text.as_bytes(), text.len());
        prop_assert_eq!(found, found_at_once);
        prop_assert_eq!(ending, ending_at_once);
        prop_assert_eq!(scanner.whole(), at_once.whole());
        prop_assert!(scanner.whole() <= text.len() as u64);
    }
}

#[test]
fn the_database_of_the_stream_is_known_after_a_unit_that_selects_again() {
    let note = format!("#REPL:{} 100", "a".repeat(40));
    for lines in [
        &[&note, "SELECT 3", "SET k v", &note][..],
        &["SELECT 1", &note, "MULTI", "SELECT 1", "SET k v", "SELECT 3", "SET k v", "EXEC", &note],
    ] {
        let (_, _, scanner) = scan(&commands(lines), 7);
        assert_eq!(scanner.place().map(|place| place.db), Some(3), "{lines:?}");
    }
}

#[test]
fn a_file_that_a_second_power_cut_ends_within_the_notes_of_a_start_keeps_its_place() {
    let note = format!("#REPL:{} 100", "a".repeat(40));
    let synced = commands(&["SELECT 3", &note]);
    let bytes =
        [synced.clone(), commands(&["#REPL:?", &note, "#REPL:?", "SELECT 3", &note, "SELECT 3"])].concat();
    for end in synced.len()..=bytes.len() {
        let (_, _, scanner) = scan(&bytes[..end], 7);
        assert_eq!(scanner.place().map(|place| (place.offset, place.db)), Some((100, 3)), "{end}");
    }
}
