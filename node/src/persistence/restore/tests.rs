//! Tests of what declares a restore, which files it loads, and for how long it counts.

use std::time::{Duration, SystemTime};

use redoubt_engine::config::MasterAddress;

use super::seal::Seal;
use super::*;

const MANIFEST: &str = "appendonlydir/appendonly.aof.manifest";
/// A seal file as written by the first version that had one.
const STORED_SEAL: &str = include_str!("../../../tests/stored/72f8ff5/dump.rdb.seal");

struct Disk {
    config: Config,
    _dir: tempfile::TempDir,
}

impl Disk {
    fn new(appendonly: bool) -> Disk {
        let dir = tempfile::tempdir().unwrap();
        Disk { config: Config { dir: dir.path().into(), appendonly, ..Config::default() }, _dir: dir }
    }

    fn put(&self, name: &str, bytes: impl AsRef<[u8]>) -> PathBuf {
        let path = self.config.dir.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, bytes).unwrap();
        path
    }

    /// Writes a snapshot that says it was made at the Unix time 100. `value` distinguishes it from others.
    fn put_snapshot(&self, value: u8) -> PathBuf {
        let body = [&b"REDIS0010\xfa\x05ctime\x03100\x00\x01k\x01"[..], &[value, 0xff]].concat();
        self.put("dump.rdb", [&body[..], &redoubt_persist::rdb::crc64(&body).to_le_bytes()].concat())
    }

    fn put_append_only_file(&self) -> PathBuf {
        self.put(MANIFEST, "file appendonly.aof.1.incr.aof seq 1 type i\n");
        self.put("appendonlydir/appendonly.aof.1.incr.aof", "")
    }

    fn seal(&self, time: i64) {
        self.put("dump.rdb.seal", Seal { time, snapshot: fingerprint(&self.config), base: None }.text());
    }

    /// Begins a start, and returns what it restores.
    fn start(&self, by_option: bool) -> Option<Dataset> {
        let restore =
            Restore::find(&self.config, Dataset::find(&self.config).unwrap(), by_option).unwrap()?;
        restore.begin(&self.config).unwrap();
        Some(restore.dataset)
    }

    /// Asserts that a start restores `dataset`, that an interrupted start still counts, and that no later one does.
    #[track_caller]
    fn restores_once(&self, by_option: bool, dataset: Dataset) {
        assert_eq!([self.start(by_option), self.start(false)], [Some(dataset); 2]);
        end_declarations(&self.config, true).unwrap();
        assert_eq!(self.start(false), None);
    }
}

fn make_newest(path: &Path) {
    File::open(path).unwrap().set_modified(SystemTime::now() + Duration::from_secs(60)).unwrap();
}

#[test]
fn a_backup_under_the_name_of_the_marker_is_neither_a_declaration_nor_removed() {
    let disk = Disk::new(false);
    let backup = disk.put("dump.rdb.restore", "REDIS0010");
    let error = Restore::find(&disk.config, Dataset::None, false).unwrap_err();
    assert!(error.contains("may hold data"), "{error}");
    end_declarations(&disk.config, false).unwrap();
    assert!(backup.exists());
}

#[test]
fn the_option_does_not_choose_the_snapshot_that_the_node_left_itself() {
    let disk = Disk::new(true);
    disk.put_append_only_file();
    make_newest(&disk.put_snapshot(1));
    disk.seal(200);
    disk.restores_once(true, Dataset::AppendOnly);
}

#[test]
fn the_option_and_the_marker_hold_for_one_start_with_any_files() {
    let disk = Disk::new(true);
    assert_eq!(disk.start(false), None);
    disk.restores_once(true, Dataset::None);
    disk.put_append_only_file();
    disk.restores_once(true, Dataset::AppendOnly);
    disk.put("dump.rdb.restore", "");
    disk.restores_once(false, Dataset::AppendOnly);
}

#[test]
fn a_declared_snapshot_wins_against_an_append_only_file() {
    let disk = Disk::new(true);
    let (snapshot, increment) = (disk.put_snapshot(1), disk.put_append_only_file());
    make_newest(&snapshot);
    disk.restores_once(true, Dataset::Snapshot);
    File::open(&snapshot).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
    make_newest(&increment);
    disk.restores_once(true, Dataset::AppendOnly);
    disk.put("dump.rdb.restore", "");
    disk.put(MANIFEST, "damaged");
    assert_eq!(disk.start(false), Some(Dataset::Snapshot));
    assert!(disk.config.aof_folder().is_ok(), "a new append-only file can be begun");
}

#[test]
fn a_replica_loads_what_it_always_does() {
    let mut disk = Disk::new(true);
    disk.config.replicaof = Some(MasterAddress { host: "master".into(), port: 6379 });
    disk.put_snapshot(1);
    disk.put_append_only_file();
    disk.put("dump.rdb.restore", "");
    disk.restores_once(false, Dataset::AppendOnly);
}

#[test]
fn a_part_that_was_cut_back_declares_its_append_only_file() {
    let mut disk = Disk::new(true);
    declare_for_part(&disk.put("appendonly.aof", "")).unwrap();
    disk.restores_once(false, Dataset::AppendOnly);
    let increment = disk.put_append_only_file();
    make_newest(&disk.put_snapshot(1));
    declare_for_part(&increment).unwrap();
    disk.restores_once(false, Dataset::AppendOnly);
    // A restore marker must not linger until the append-only file is turned on again.
    let marker = declare_for_part(&increment).unwrap();
    disk.config.appendonly = false;
    assert_eq!(disk.start(false), None);
    end_declarations(&disk.config, false).unwrap();
    assert!(!marker.exists());
}

#[test]
fn only_an_older_snapshot_beside_a_whole_seal_counts_as_swapped() {
    let disk = Disk::new(false);
    disk.put_snapshot(1);
    disk.seal(100);
    assert_eq!(disk.start(false), None, "it is the node's own");
    fs::remove_file(rdb_file(&disk.config)).unwrap();
    assert_eq!(disk.start(false), None, "it is lost");
    disk.put_snapshot(2);
    disk.restores_once(false, Dataset::Snapshot);

    disk.seal(99);
    disk.put_snapshot(3);
    assert_eq!(disk.start(false), None, "another program has saved it since");
    for end in 0..STORED_SEAL.len() {
        disk.put("dump.rdb.seal", &STORED_SEAL[..end]);
        assert_eq!(disk.start(false), None, "the seal ends after {end} bytes");
    }
    disk.put("dump.rdb.seal", redoubt_wire::checksum::add(STORED_SEAL).replace("time 1", "time 3"));
    assert_eq!(disk.start(false), None, "a bit of the seal has flipped");
    disk.put("dump.rdb.seal", STORED_SEAL);
    disk.restores_once(false, Dataset::Snapshot);
    assert_eq!(Seal::parse(STORED_SEAL).unwrap().text(), STORED_SEAL);
}

#[test]
fn a_swapped_append_only_file_counts_if_the_seal_names_another_base() {
    let disk = Disk::new(true);
    disk.put(MANIFEST, "file appendonly.aof.1.base.rdb seq 1 type b\n");
    let put_base = |value| {
        let (snapshot, base) = (disk.put_snapshot(value), fingerprint(&disk.config));
        fs::rename(snapshot, disk.config.dir.join("appendonlydir/appendonly.aof.1.base.rdb")).unwrap();
        base
    };
    let seal = Seal { time: 100, snapshot: None, base: put_base(1) };
    let stored = include_str!("../../../tests/stored/automatic/dump.rdb.seal");
    assert_eq!(redoubt_wire::checksum::add(&Seal::parse(stored).unwrap().text()), stored);
    disk.put("dump.rdb.seal", seal.text());
    assert_eq!(disk.start(false), None, "it is the node's own");
    put_base(2);
    disk.restores_once(false, Dataset::AppendOnly);
    disk.seal(100);
    assert_eq!(disk.start(false), None, "the node had no automatic set");
}

#[test]
fn a_snapshot_whose_end_is_damaged_does_not_count_as_swapped() {
    let disk = Disk::new(false);
    let sound = fs::read(disk.put_snapshot(1)).unwrap();
    disk.seal(100);
    for bytes in 1..=10 {
        let start = &sound[..sound.len() - bytes];
        for damaged in [start, &[start, &vec![0; bytes]].concat()] {
            disk.put("dump.rdb", damaged);
            assert_eq!(disk.start(false), None, "{}", damaged.escape_ascii());
        }
    }
    disk.put("dump.rdb", [&b"REDIS0010\xfa\x05ctime\x0299\xff"[..], &[0; 8]].concat());
    assert_eq!(disk.start(false), Some(Dataset::Snapshot), "a backup needs no checksum");
}

#[test]
fn a_swapped_snapshot_that_is_not_loaded_declares_nothing() {
    let disk = Disk::new(true);
    disk.seal(100);
    disk.put_snapshot(1);
    make_newest(&disk.put_append_only_file());
    assert_eq!(disk.start(false), None);
    disk.restores_once(true, Dataset::Snapshot);
}
