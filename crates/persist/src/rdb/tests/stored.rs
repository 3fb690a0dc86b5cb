//! Files that released versions wrote must load completely. Each folder of `tests/stored` is named after the commit
//! whose programs wrote what is in it.

use std::collections::BTreeMap;
use std::path::Path;

use super::*;

/// A value's elements or members as strings, whatever its encoding; members are sorted.
fn words(value: &Value) -> Vec<Vec<u8>> {
    match value {
        Value::Int(number) => vec![number.to_string().into_bytes()],
        Value::Bytes(bytes) => vec![bytes.clone()],
        Value::Blob(blob) => vec![blob.read(0..blob.len()).into_owned()],
        Value::List(list) => list.to_vec(0..list.len()),
        Value::Set(set) => {
            let mut members: Vec<_> = set.iter().map(|member| member.to_bytes().to_vec()).collect();
            members.sort();
            members
        }
        other => panic!("files of that time have no {other:?}"),
    }
}

#[test]
fn what_991e51f_stored() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../node/tests/stored/991e51f/dump.rdb");
    let items =
        RdbLoader::open(&path, &options()).expect("it is there").flat_map(|batch| batch.expect("sound"));
    let (mut found, mut notes) = (BTreeMap::new(), BTreeMap::new());
    for item in items {
        match item {
            Item::Key(key) => drop(found.insert((key.db, key.key), (key.expiry_ms, words(&key.value)))),
            Item::Aux { name, value } => drop(notes.insert(name, value)),
            Item::End(checksum) => assert_eq!(checksum, Checksum::Valid),
            _ => {}
        }
    }
    assert_eq!(notes[&b"repl-id"[..]], b"473d40f5f5e6fe3f3e98d376ee2435c5edb4ec1b");

    let several = |texts: &[&str]| texts.iter().map(|text| text.as_bytes().to_vec()).collect::<Vec<_>>();
    let numbered = |word: &str| (0..20).map(|n| format!("{word}{n}").into_bytes()).collect::<Vec<_>>();
    let sorted = |mut words: Vec<Vec<u8>>| {
        words.sort();
        words
    };
    let expected = [
        ("int", several(&["12345"])),
        ("int:negative", several(&["-9223372036854775808"])),
        ("int:zeros", several(&["007"])),
        ("empty", several(&[""])),
        ("short", several(&["hello"])),
        ("embedded", vec![vec![b'a'; 60]]),
        ("binary", vec![b"any\0bytes\xff\r\n".to_vec()]),
        ("flat", vec![vec![b'b'; 5_000]]),
        ("chunked", vec![vec![b'c'; 100_000]]),
        ("volatile", several(&["text"])),
        ("list:packed", several(&["a", "", "-5000", "9223372036854775807"])),
        ("list:nodes", numbered("element:")),
        ("list:plain", vec![b"first".to_vec(), vec![b'd'; 9_000], b"last".to_vec()]),
        ("set:16", several(&["-32768", "5"])),
        ("set:32", several(&["-70000", "5"])),
        ("set:64", several(&["-9223372036854775808", "9223372036854775807"])),
        ("set:words", several(&["", "17", "a", "b"])),
        ("set:table", sorted(numbered("member:"))),
        ("set:numbers", sorted((0..20).map(|n| (n * 1_000_003).to_string().into_bytes()).collect())),
    ];
    let mut expected: BTreeMap<_, _> =
        expected.into_iter().map(|(key, words)| ((0, key.as_bytes().to_vec()), (None, words))).collect();
    expected.insert((9, b"elsewhere".to_vec()), (None, several(&["1"])));
    expected.get_mut(&(0, b"volatile".to_vec())).expect("it is one of them").0 = Some(4_102_444_800_123);
    assert_eq!(found.keys().collect::<Vec<_>>(), expected.keys().collect::<Vec<_>>());
    for ((db, key), value) in &expected {
        assert!(found[&(*db, key.clone())] == *value, "{db}/{}", key.escape_ascii());
    }
}
