use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use proptest::prelude::*;

use super::*;
use crate::lineage::ReplId;

fn part(audience: Audience, db: u32) -> Part {
    Part::new(audience, Some(db), Some(db))
}

fn append(stream: &Stream, audience: Audience, db: u32, bytes: &[u8]) {
    stream.append(bytes, &[Stretch { part: part(audience, db), end: bytes.len() }]);
}

/// Reads all available units for the append-only file as text, with `[db]` where it has to select a database.
fn filed(reader: &mut FileReader) -> String {
    let (mut out, until) = (String::new(), reader.end());
    let mut done = false;
    while !done {
        done = reader.read(until, |piece| {
            if let Some(db) = piece.from {
                out.push_str(&format!("[{db}]"));
            }
            out.push_str(&String::from_utf8_lossy(piece.bytes));
        });
    }
    out
}

#[test]
fn each_reader_leaves_out_what_is_not_for_it() {
    let stream = Arc::new(Stream::default());
    let mut file = stream.file_reader();
    let ends = Arc::new(AtomicU64::new(u64::MAX));
    let mut replica = stream.reader(0, 1000, ends).expect("the beginning");
    append(&stream, Audience::All, 0, b"aa ");
    append(&stream, Audience::File, 3, b"own ");
    append(&stream, Audience::Replicas, 0, b"ping ");
    append(&stream, Audience::All, 0, b"bb ");
    let mut seen = Vec::new();
    while let Some(slice) = replica.read(4) {
        seen.extend_from_slice(&slice);
    }
    assert_eq!((seen.as_slice(), replica.offset()), (&b"aa ping bb "[..], 1011));
    assert_eq!(filed(&mut file), "[0]aa [3]own [0]bb ");
    assert_eq!((stream.end(), stream.fed()), (15, 11));
    append(&stream, Audience::All, 0, b"cc ");
    assert_eq!(filed(&mut file), "cc ", "the database is still selected");
}

#[test]
fn the_file_learns_the_place_of_each_piece_in_the_history() {
    let stream = Arc::new(Stream::default());
    let mut file = stream.file_reader();
    append(&stream, Audience::All, 0, b"1234");
    let replid = ReplId::parse(&[b'a'; 40]).expect("forty letters");
    stream.set_name(Some(Name { replid, base: 96 }));
    append(&stream, Audience::All, 0, b"56");
    append(&stream, Audience::Replicas, 0, b"ping");
    append(&stream, Audience::All, 0, b"78");
    let mut places = Vec::new();
    let until = file.end();
    assert!(file.read(until, |piece| places.push(piece.place.map(|(name, offset)| (name.replid, offset)))));
    assert_eq!(places, [None, Some((replid, 100)), Some((replid, 106))]);
}

#[test]
fn a_reader_that_came_before_the_first_byte_misses_none() {
    let stream = Arc::new(Stream::default());
    let mut file = stream.file_reader();
    let chunk = [b'x'; 1000];
    (0..1000).for_each(|_| append(&stream, Audience::All, 0, &chunk));
    assert!(stream.memory_bytes() >= 1_000_000);
    assert_eq!(filed(&mut file).len(), 1_000_003);
    append(&stream, Audience::All, 0, &[b'x'; 70_000]);
    assert!(stream.memory_bytes() < 300_000, "what the file has read goes: {}", stream.memory_bytes());
    drop(file);
    assert!(stream.memory_bytes() < 1000, "nobody is left: {}", stream.memory_bytes());
}

proptest! {
    /// In any order of appended units and readers' steps, each replica and the append-only file receive every unit that
    /// is meant for them exactly once.
    #[test]
    fn readers_agree_with_plain_texts(steps in prop::collection::vec((0u8..5, 0u32..3, 1usize..20_000), 1..80)) {
        let stream = Arc::new(Stream::default());
        stream.keep(Some(0));
        let mut file = stream.file_reader();
        let mut replica = stream.reader(0, 0, Arc::new(AtomicU64::new(u64::MAX))).expect("the beginning");
        let (mut for_replicas, mut for_file) = (Vec::new(), Vec::new());
        let (mut fed, mut written) = (Vec::new(), Vec::new());
        let mut db_of_file = None;
        for (i, (step, db, amount)) in steps.into_iter().enumerate() {
            let audience = match step {
                0 => Audience::All,
                1 => Audience::Replicas,
                2 => Audience::File,
                3 => {
                    fed.extend(replica.read(amount).iter().flat_map(|slice| slice.to_vec()));
                    continue;
                }
                _ => {
                    let until = file.end();
                    file.read(until, |piece| {
                        db_of_file = piece.from.or(db_of_file);
                        written.extend(piece.bytes.iter().map(|byte| (db_of_file, *byte)));
                        db_of_file = piece.to;
                    });
                    continue;
                }
            };
            let bytes = vec![i as u8; amount];
            append(&stream, audience, db, &bytes);
            if audience.has_replicas() {
                for_replicas.extend_from_slice(&bytes);
            }
            if audience.has_file() {
                for_file.extend(bytes.iter().map(|byte| (Some(db), *byte)));
            }
        }
        while let Some(slice) = replica.read(usize::MAX) {
            fed.extend_from_slice(&slice);
        }
        let until = file.end();
        while !file.read(until, |piece| {
            db_of_file = piece.from.or(db_of_file);
            written.extend(piece.bytes.iter().map(|byte| (db_of_file, *byte)));
            db_of_file = piece.to;
        }) {}
        prop_assert_eq!(&fed, &for_replicas);
        prop_assert_eq!(replica.offset(), fed.len() as u64);
        prop_assert!(written == for_file);
    }
}
