//! Tests of a start with real files.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use redoubt_engine::config::{Config, MasterAddress, RejoinGuard};
use redoubt_insync::CopyId;
use redoubt_insync::start::{File, Origin, Repair};
use redoubt_wire::checksum;

use super::found::Found;
use crate::persistence::aof::Mark;
use crate::persistence::load::Dataset;
use crate::replication::insync::{Memory, Recalled};
use crate::testing::Stage;

/// `dump.rdb.insync` of a member that has shut down with the stored append-only file.
const RECORD: &str = "terms 2/1000/1,0,0\ncopy 000000000000000a appendonly 325\n";

/// The files of that member, each with its stored sample.
const FILES: [(&str, &str); 5] = [
    ("dump.rdb.insync", ""),
    ("appendonlydir/appendonly.aof.manifest", "appendonlydir/appendonly.aof.manifest"),
    ("appendonlydir/appendonly.aof.2.base.rdb", "appendonlydir/appendonly.aof.2.base.rdb"),
    ("appendonlydir/appendonly.aof.3.incr.aof", "appendonlydir/appendonly.aof.3.incr.aof"),
    ("dump.rdb", "appendonlydir/appendonly.aof.2.base.rdb"),
];

fn stored(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/stored").join(name)
}

fn read(config: &Config) -> Result<Found, String> {
    Found::read(config, &Mark::default(), false)
}

fn start(config: &Config) -> Result<Recalled, String> {
    let (found, stage) = (read(config)?, Stage::new(config.clone()));
    found.set_up(&mut stage.shared.lock().engine);
    found.load(&stage.shared, config)
}

fn contents_under(folder: &Path) -> Vec<Vec<u8>> {
    let paths = folder.read_dir().unwrap().map(|entry| entry.unwrap().path());
    paths
        .flat_map(|path| if path.is_dir() { contents_under(&path) } else { vec![fs::read(path).unwrap()] })
        .collect()
}

/// A node's folder in which each of [`FILES`] is in the given state.
fn folder_with(states: [File<()>; FILES.len()]) -> tempfile::TempDir {
    let (dir, first) = (tempfile::tempdir().unwrap(), "appendonlydir/appendonly.aof.2.incr.aof");
    fs::create_dir(dir.path().join("appendonlydir")).unwrap();
    fs::copy(stored("sums").join(first), dir.path().join(first)).unwrap();
    for ((name, sample), state) in FILES.into_iter().zip(states).rev() {
        let mut bytes = match sample {
            "" => checksum::add(RECORD).into_bytes(),
            _ => fs::read(stored("sums").join(sample)).unwrap(),
        };
        match state {
            File::Absent => continue,
            File::Sound(()) => {}
            File::Damaged => bytes[..20].fill(0xff),
        }
        fs::write(dir.path().join(name), bytes).unwrap();
    }
    dir
}

#[tokio::test]
async fn a_member_starts_with_any_of_its_files_absent_or_damaged_and_loses_none() {
    for number in 0..3_usize.pow(FILES.len() as u32) {
        let state_of = |place: usize| number / 3_usize.pow(place as u32) % 3;
        let states =
            std::array::from_fn(|place| [File::Sound(()), File::Absent, File::Damaged][state_of(place)]);
        let dir = folder_with(states);
        let replicaof = (number % 2 == 1).then(|| MasterAddress { host: "127.0.0.1".into(), port: 1 });
        let config = Config {
            dir: dir.path().into(),
            appendonly: true,
            target_sync_replicas: Some(1),
            replicaof,
            ..Config::default()
        };
        let before = contents_under(dir.path());
        let start = start(&config).unwrap_or_else(|error| panic!("{states:?}: {error}")).start;

        let has_its_data = states[1..4] == [File::Sound(()); 3];
        let is_proven = has_its_data && states[0] == File::Sound(());
        let due = if is_proven { Origin::Copy(CopyId(10)) } else { Origin::New };
        assert_eq!(
            (start.origin, start.repair == Repair::KeepDamagedFiles),
            (due, !has_its_data),
            "{states:?}"
        );
        let (after, record) = (contents_under(dir.path()), checksum::add(RECORD).into_bytes());
        for bytes in before.into_iter().filter(|bytes| *bytes != record) {
            assert!(after.iter().any(|found| found.starts_with(&bytes)), "{states:?}: a file is gone");
        }
        let record = fs::read_to_string(Memory::path(&config)).unwrap_or_default();
        assert_eq!(record.contains("\ncopy "), is_proven, "{states:?}");
    }
}

#[tokio::test]
async fn a_damaged_record_is_set_aside_only_if_the_directives_allow_a_set() {
    let sound = checksum::add("terms 1/500/1,0,0\n");
    for (damaged, target_sync_replicas) in
        [(sound.replace("terms ", "terms 4"), Some(1)), ("foreign text\n".into(), None)]
    {
        let dir = tempfile::tempdir().unwrap();
        let config = Config { dir: dir.path().into(), target_sync_replicas: Some(0), ..Config::default() };
        fs::write(Memory::path(&config), damaged).unwrap();
        let refusal = start(&config).unwrap_err();
        assert!(refusal.contains("dump.rdb.insync: it") && refusal.contains("checksum"), "{refusal}");
        assert_eq!(start(&Config { target_sync_replicas, ..config }).unwrap().memory, Memory::default());
        assert_eq!(redoubt_wire::damaged::count(dir.path()), 1);
    }
}

#[test]
fn a_file_that_cannot_be_looked_at_is_no_absence() {
    let dir = tempfile::tempdir().unwrap();
    let config =
        Config { dir: dir.path().to_path_buf(), master_rejoin_guard: RejoinGuard::Yes, ..Config::default() };
    let none = read(&config).unwrap();
    assert!(none.is_empty() && !none.plan.is_guarded);
    for name in ["dump.rdb", "dump.rdb.lineage"] {
        // A symbolic link to itself: nobody, root included, can tell whether its target exists.
        let path = dir.path().join(name);
        symlink(&path, &path).unwrap();
        let error = read(&config).unwrap_err();
        assert!(error.contains(&path.display().to_string()) && error.contains("symbolic links"), "{error}");
        fs::remove_file(&path).unwrap();
    }
    // The files that an earlier version left are found under the same names.
    let found = read(&Config { dir: stored("991e51f"), ..config }).unwrap();
    assert!(found.dataset == Dataset::Snapshot && found.plan.is_guarded);
}

#[tokio::test]
async fn a_start_that_is_cut_short_leaves_no_claim_for_its_new_file() {
    let dir = tempfile::tempdir().unwrap();
    let config = Config { dir: dir.path().to_path_buf(), appendonly: true, ..Config::default() };
    let claim = "terms 1/500/1,0,0\ncopy 000000000000000a appendonly\n";
    let prepare = || read(&config).unwrap().prepare(&Stage::new(config.clone()).shared, &config).unwrap();
    fs::write(Memory::path(&config), claim).unwrap();
    prepare();
    fs::create_dir(dir.path().join("appendonlydir")).unwrap();
    let manifest = "file appendonly.aof.1.incr.aof seq 1 type i\n";
    fs::write(dir.path().join("appendonlydir/appendonly.aof.manifest"), manifest).unwrap();
    let next = read(&config).unwrap();
    assert_eq!((next.dataset, next.plan.ends_claim, next.memory.terms.epoch), (Dataset::AppendOnly, true, 1));
    // An in-sync claim that is true survives any number of starts.
    fs::write(Memory::path(&config), claim).unwrap();
    prepare();
    assert!(!read(&config).unwrap().plan.ends_claim);
}

#[tokio::test]
async fn an_empty_start_leaves_a_file_alone_that_a_client_has_turned_on_meanwhile() {
    let dir = tempfile::tempdir().unwrap();
    let config = Config { dir: dir.path().to_path_buf(), ..Config::default() };
    let stage = Stage::new(Config { appendonly: true, ..config.clone() });
    read(&config).unwrap().load(&stage.shared, &config).unwrap();
    assert!(!dir.path().join("appendonlydir").exists());
}
