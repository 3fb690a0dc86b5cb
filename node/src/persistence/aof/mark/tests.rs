//! Tests of the mark, by which a killed node proves that its file has every acknowledged write.

use redoubt_insync::Terms;
use redoubt_insync::start::{self, Data, Evidence, File, Loaded, Memory, Origin};

use super::*;

const COPY: CopyId = CopyId(7);

fn at(letter: u8, offset: u64) -> Option<At> {
    Some((ReplId::parse(&[letter; 40]).unwrap(), offset))
}

/// The copy that a restarted member is, if its file ends at `loaded`.
fn copy_at(config: &Config, loaded: Option<At>) -> Option<CopyId> {
    let mark = Mark::open(config);
    let found = Evidence {
        data: Data::AppendOnly,
        memory: File::Sound(Memory { terms: Terms::parse("1/500/1,0,0").unwrap(), ..Memory::default() }),
        mark: mark.proof(),
        has_rebooted: mark.has_rebooted(config),
        ..Evidence::default()
    };
    let end = loaded.map(|(replid, offset)| Place { history: history_number(replid), offset });
    let start = start::conclude(&found, &Loaded { end, ..Loaded::default() });
    if start.ends_mark {
        mark.forget_copy();
    }
    if let Origin::Copy(copy) = start.origin { Some(copy) } else { None }
}

/// The folders and the mark of a node whose file has reached offset 700 of history `a`, at stream position 100.
fn running() -> (tempfile::TempDir, Config, Mark) {
    let dir = tempfile::tempdir().unwrap();
    let config = Config { dir: dir.path().into(), runtime_dir: Some("run".into()), ..Config::default() };
    let (mark, folder) = (Mark::open(&config), dir.path().join("appendonlydir"));
    assert_eq!(mark.proof(), None);
    fs::create_dir(&folder).unwrap();
    mark.tie_to(&folder);
    mark.speak_for(Some(COPY), 100);
    mark.advance(100, at(b'a', 700));
    (dir, config, mark)
}

#[test]
fn only_a_file_that_reaches_the_mark_holds_the_copy() {
    for (loaded, is_same) in [
        (at(b'a', 700), true),
        (at(b'a', 701), true),
        (at(b'a', 699), false),
        (at(b'b', 700), false),
        (None, false),
    ] {
        let (_dir, config, _) = running();
        assert_eq!(copy_at(&config, loaded), is_same.then_some(COPY), "{loaded:?}");
        assert_eq!(copy_at(&config, at(b'a', 700)).is_some(), is_same, "a refusal is final");
    }
}

#[test]
fn a_mark_that_begins_to_speak_for_a_copy_proves_nothing_until_the_file_has_caught_up() {
    for (written, is_same) in [(119, false), (120, true)] {
        let (_dir, config, mark) = running();
        mark.speak_for(None, 100);
        mark.speak_for(Some(COPY), 120);
        mark.advance(written, at(b'a', 600 + written));
        assert_eq!(copy_at(&config, at(b'a', 600 + written)).is_some(), is_same);
    }
}

#[test]
fn a_mark_holds_for_one_folder_one_boot_and_one_copy() {
    type Change = fn(&Config, &Mark);
    let changes: [Change; 5] = [
        |config, _| {
            fs::rename(config.dir.join("appendonlydir"), config.dir.join("old")).unwrap();
            fs::create_dir(config.dir.join("appendonlydir")).unwrap();
        },
        |_, mark| _ = mark.words().unwrap().origin.fetch_add(1, SeqCst),
        |_, mark| mark.speak_for(None, 100),
        |_, mark| mark.speak_for(Some(CopyId(8)), 101),
        |_, mark| mark.erase(),
    ];
    for (number, change) in changes.into_iter().enumerate() {
        let (_dir, config, mark) = running();
        change(&config, &mark);
        assert_eq!(copy_at(&config, at(b'a', 700)), None, "change {number}");
    }
}

#[test]
fn a_damaged_mark_proves_nothing() {
    for length in [0, 31, 33] {
        let (_dir, config, mark) = running();
        let path = mark.path.clone().unwrap();
        drop(mark);
        fs::File::options().write(true).open(path).unwrap().set_len(length).unwrap();
        assert_eq!(copy_at(&config, at(b'a', 700)), None);
    }
}

#[test]
fn a_mark_that_speaks_for_no_copy_still_tells_how_far_the_file_was_written() {
    let (_dir, config, mark) = running();
    mark.speak_for(None, 100);
    mark.advance(120, at(b'a', 720));
    let proof = Mark::open(&config).proof().unwrap();
    assert_eq!((proof.copy, proof.written.offset), (None, 720));
}
