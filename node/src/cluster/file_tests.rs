//! Stored, edited and damaged forms of `nodes.conf` and `nodes.conf.insync`.

use super::*;

const STORED: &str = include_str!("../../tests/stored/30b9606/nodes.conf");

fn open(path: &Path, has_data: bool) -> Result<(NodesFile, Option<NodesConf>), String> {
    let (file, history) = (NodesFile::open(path)?, Journal::default());
    let conf = file.read_records(&history).and_then(|_| file.read_nodes(false, has_data, &history))?;
    Ok((file, conf))
}

#[test]
fn a_stored_file_opens_whole_and_for_one_node_only() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("nodes.conf");
    fs::write(&path, STORED).unwrap();
    let (file, conf) = open(&path, false).unwrap();
    assert_eq!(conf.unwrap().to_text(), STORED.replace(" connected", " disconnected"), "all but the links");
    file.write(STORED).unwrap();
    assert!(open(&path, false).unwrap_err().contains("already used by a different"));
}

#[test]
fn stored_records_open_also_as_an_editor_leaves_them_and_damaged_ones_do_not() {
    const RECORDS: &str = include_str!("../../tests/stored/a518c4f/nodes.conf.insync");
    let dir = tempfile::tempdir().unwrap();
    let (file, _) = open(&dir.path().join("nodes.conf"), false).unwrap();
    assert_eq!(file.read_records(&Journal::default()), Ok(None));
    let read = |text: &str| write(&file.records_path(), text).and(file.read_records(&Journal::default()));
    let records = read(RECORDS).unwrap();
    assert_eq!(read(&format!("\u{feff}{}", RECORDS.replace('\n', " # x\r\n"))).unwrap(), records);
    assert!(
        read(&checksum::add(&RECORDS[..400])).unwrap_err().contains("nodes.conf.insync: line 4 is damaged")
    );
    for foreign in [&RECORDS[..400], "# A heading.\n", "other text"] {
        assert_eq!(read(foreign), Ok(None));
    }
    assert_eq!(damaged::count(dir.path()), 3);

    let conf = NodesConf::parse(include_str!("../../tests/stored/a518c4f/nodes.conf"), false).unwrap();
    let now = redoubt_cluster::Now::default();
    let mut cluster = redoubt_cluster::Cluster::new(Default::default(), Some(conf), 0, now);
    cluster.load_records(now, records.unwrap());
    let fields = std::collections::BTreeMap::from_iter(cluster.describe_insync());
    let shown = ["epoch", "slots", "copies", "patience-ms"].map(|name| &*fields[name]);
    assert_eq!(shown, ["4", "0-16383", "3dada31414275250 f625f19895eb31a3", "1000"]);
    assert_eq!(fields["seats"].split(' ').count(), 3);
}

#[test]
fn stored_records_name_their_serving_site() {
    let dir = tempfile::tempdir().unwrap();
    let (file, _) = open(&dir.path().join("nodes.conf"), false).unwrap();
    fs::write(file.records_path(), include_str!("../../tests/stored/sites/nodes.conf.insync")).unwrap();
    let conf = NodesConf::parse(include_str!("../../tests/stored/sites/nodes.conf"), false).unwrap();
    let now = redoubt_cluster::Now::default();
    let mut cluster = redoubt_cluster::Cluster::new(Default::default(), Some(conf), 0, now);
    cluster.load_records(now, file.read_records(&Journal::default()).unwrap().unwrap());
    let fields = std::collections::BTreeMap::from_iter(cluster.describe_insync());
    assert_eq!(["epoch", "serving-site"].map(|name| &*fields[name]), ["29", "south"]);
    assert_eq!(fields["standby"].split(' ').count(), 2);
}

#[test]
fn damaged_records_are_set_aside() {
    const RECORDS: &str = include_str!("../../tests/stored/sums/nodes.conf.insync");
    let dir = tempfile::tempdir().unwrap();
    let (file, _) = open(&dir.path().join("nodes.conf"), false).unwrap();
    file.write_records(RECORDS.split_once('\n').unwrap().1).unwrap();
    assert_eq!(fs::read_to_string(file.records_path()).unwrap(), RECORDS);
    assert!(file.read_records(&Journal::default()).unwrap().is_some());
    for text in [&RECORDS.replace("0-16383", "0-12383"), &RECORDS[..RECORDS.len() - 2], ""] {
        fs::write(file.records_path(), text).unwrap();
        assert_eq!(file.read_records(&Journal::default()), Ok(None));
    }
    assert_eq!(redoubt_wire::damaged::count(dir.path()), 3);
}

#[test]
fn a_file_that_is_cut_off_anywhere_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("nodes.conf");
    fs::write(dir.path().join("nodes.conf.insync"), format!("node {}\n", &STORED[..40])).unwrap();
    for end in 0..STORED.trim_end().len() {
        fs::write(&path, &STORED[..end]).unwrap();
        assert!(open(&path, false).is_err(), "{end}");
    }
}

#[test]
fn only_a_missing_or_empty_file_makes_a_new_node() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name);
    for (name, text) in [("empty", &b""[..]), ("cut", &STORED.as_bytes()[..60]), ("binary", b"\xff\0")] {
        fs::write(path(name), text).unwrap();
    }
    fs::create_dir(path("folder")).unwrap();
    std::os::unix::fs::symlink(path("unmounted"), path("link")).unwrap();
    for name in ["missing", "empty"] {
        assert!(open(&path(name), false).unwrap().1.is_none(), "{name}");
    }
    for name in ["cut", "binary", "folder", "link"] {
        let error = open(&path(name), false).unwrap_err();
        assert!(error.contains(path(name).to_str().unwrap()), "{error}");
    }
}

#[test]
fn the_copy_replaces_a_file_with_any_flipped_bit_cut_or_zeros_and_leaves_an_edit_alone() {
    const RECORDS: &str = include_str!("../../tests/stored/copies/nodes.conf.insync");
    let (nodes, dir) = (copy::split(RECORDS).1, tempfile::tempdir().unwrap());
    let (path, sound) = (dir.path().join("nodes.conf"), NodesConf::parse(&nodes, false).ok());
    assert!(sound.is_some());
    fs::write(dir.path().join("nodes.conf.insync"), RECORDS).unwrap();
    for at in 0..nodes.trim_end().len() {
        assert!(copy::fault_of(&nodes.as_bytes()[..at], &nodes).is_some(), "{at}");
        for bit in 0..8 {
            let mut flipped = nodes.clone().into_bytes();
            flipped[at] ^= 1 << bit;
            assert!(copy::fault_of(&flipped, &nodes).is_some(), "bit {bit} of byte {at}");
        }
    }
    assert_eq!(open(&path, false).unwrap().1, None, "a node without data is new");
    assert_eq!(open(&path, true).unwrap().1, sound);
    let read = |text: &str| fs::write(&path, text).map(|()| open(&path, true).unwrap().1).unwrap();
    for text in ["", &nodes[..50], &"\0".repeat(nodes.len()), &nodes.replacen("127.", "126.", 1)] {
        assert_eq!(read(text), sound, "{text}");
    }
    for text in [nodes.trim_end(), &nodes.replace('\n', "\r\n"), &nodes.replace("127.0.0.1", "127.0.0.9")] {
        assert_eq!(read(text), NodesConf::parse(text, false).ok(), "{text}");
    }
    assert_eq!(damaged::count(dir.path()), 2, "a start that is repeated keeps no more");
}

#[test]
fn each_write_brings_the_copy_up_to_date_and_keeps_the_records() {
    let dir = tempfile::tempdir().unwrap();
    let (file, _) = open(&dir.path().join("nodes.conf"), false).unwrap();
    file.write("first\n").unwrap();
    assert!(!file.records_path().exists());
    let parts = || copy::split(&fs::read_to_string(file.records_path()).unwrap());
    file.write_records("records\n").unwrap();
    assert_eq!(parts(), ("records\n".into(), "first\n".into()));
    file.write(STORED).unwrap();
    assert_eq!(parts(), ("records\n".into(), STORED.into()));
}
