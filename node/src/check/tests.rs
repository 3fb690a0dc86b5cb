//! Tests of what scripts see of the two check programs: lines, answers to questions, exit codes.

use std::fs;
use std::path::PathBuf;

use redoubt_wire::resp::value::encode_command;

use super::*;

struct Disk(tempfile::TempDir);

impl Disk {
    fn new() -> Disk {
        Disk(tempfile::tempdir().unwrap())
    }

    fn put(&self, name: &str, content: &[u8]) -> PathBuf {
        let path = self.0.path().join(name);
        fs::write(&path, content).unwrap();
        path
    }

    /// Writes a manifest with its base and increment.
    fn parts(&self, base: &[u8], increment: &[u8]) -> PathBuf {
        self.put("a.1.base.aof", base);
        self.put("a.1.incr.aof", increment);
        self.put("a.manifest", b"file a.1.base.aof seq 1 type b\nfile a.1.incr.aof seq 1 type i\n")
    }
}

/// Runs a check with this answer to its question; returns whether it succeeds, and its output.
fn run(check: Check, args: &[&str], answer: &str) -> (bool, String) {
    let args: Vec<OsString> = args.iter().map(OsString::from).collect();
    let mut out = Vec::new();
    let result = check(&mut Terminal { out: &mut out, input: &mut answer.as_bytes() }, &args);
    (result.is_ok(), String::from_utf8(out).unwrap())
}

/// Asserts that the output has lines with these texts, in this order.
fn assert_says(said: &str, texts: &[&str]) {
    let mut rest = said;
    for text in texts {
        let at = rest.find(text).unwrap_or_else(|| panic!("'{text}' is not said (here) in:\n{said}"));
        rest = &rest[at + text.len()..];
    }
}

fn commands(lines: &[&str]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for line in lines {
        match line.starts_with('#') {
            true => bytes.extend(format!("{line}\r\n").bytes()),
            false => encode_command(&mut bytes, &line.split(' ').map(str::as_bytes).collect::<Vec<_>>()),
        }
    }
    bytes
}

#[test]
fn a_whole_file_is_valid_in_every_form() {
    let disk = Disk::new();
    let whole = commands(&["SET file file", "MULTI", "SET a 1", "EXEC"]);
    let single = disk.put("appendonly.aof", &whole);
    let (ok, said) = run(check_aof, &[single.to_str().unwrap()], "");
    assert!(ok);
    assert_says(&said, &["Start checking Old-Style AOF", "AOF analyzed: filename=", "diff=0", " is valid"]);
    let manifest = disk.parts(&whole, b"");
    let (ok, said) = run(check_aof, &[manifest.to_str().unwrap()], "");
    assert!(ok);
    assert_says(
        &said,
        &[
            "Start checking Multi Part AOF",
            "Start to check BASE AOF (RESP format).",
            "BASE AOF a.1.base.aof is valid",
            "Start to check INCR files.",
            "INCR AOF a.1.incr.aof is empty",
            "All AOF files and manifest are valid",
        ],
    );
}

#[test]
fn a_damaged_file_is_cut_back_after_a_yes_only() {
    let disk = Disk::new();
    let whole = commands(&["SET foo hello"]);
    let file = disk.put("appendonly.aof", &[&whole[..], b"!!!"].concat());
    let path = file.to_str().unwrap();
    let (ok, said) = run(check_aof, &[path], "");
    assert!(!ok);
    assert_says(
        &said,
        &[
            "0x              21: Expected prefix '*', got: '!'",
            "ok_up_to=33, ok_up_to_line=8, diff=3",
            "is not valid. Use the --fix",
        ],
    );
    for answer in ["", "\n", "n\n", "no\n"] {
        let (ok, said) = run(check_aof, &["--fix", path], answer);
        assert!(!ok && said.ends_with("Continue? [y/N]: Aborting...\n"), "{said}");
        assert_eq!(fs::read(&file).unwrap().len(), whole.len() + 3);
    }
    let (ok, said) = run(check_aof, &["--fix", path], "y\n");
    assert!(ok);
    assert_says(
        &said,
        &[
            "This will shrink the AOF",
            "from 36 bytes, with 3 bytes, to 33 bytes",
            "Successfully truncated AOF",
        ],
    );
    assert_eq!(fs::read(&file).unwrap(), whole);
}

#[test]
fn an_empty_base_that_is_named_as_a_snapshot_is_not_valid() {
    let disk = Disk::new();
    disk.put("a.1.base.rdb", b"");
    let manifest = disk.put("a.manifest", b"file a.1.base.rdb seq 1 type b\n");
    let (ok, said) = run(check_aof, &["--fix", manifest.to_str().unwrap()], "y\n");
    assert!(!ok && said.contains("a.1.base.rdb is not valid: it is named as a snapshot"), "{said}");
}

/// An increment in which each command is a write with its sum.
fn with_sums(lines: &[&str]) -> String {
    let (mut file, mut sum) = (Vec::new(), redoubt_persist::aof::RunningSum::default());
    for bytes in lines.iter().map(|line| commands(&[line])) {
        sum.add(&bytes);
        file.extend(bytes);
        sum.write(&mut file);
    }
    String::from_utf8(file).unwrap()
}

#[test]
fn a_changed_value_is_found_and_cut_off_at_the_last_good_sum() {
    let disk = Disk::new();
    let changed = with_sums(&["SET a 1", "SET b 1000", "SET c 3"]).replace("1000", "9000");
    let manifest = disk.parts(b"", changed.as_bytes());
    let (ok, said) = run(check_aof, &[manifest.to_str().unwrap()], "");
    assert!(!ok);
    assert_says(&said, &["checksum is wrong for the bytes from offset 42", "ok_up_to=42, ok_up_to_line=8,"]);
    assert!(run(check_aof, &["--fix", manifest.to_str().unwrap()], "y\n").0);
    assert_eq!(fs::read_to_string(manifest.with_file_name("a.1.incr.aof")).unwrap(), with_sums(&["SET a 1"]));
}

#[test]
fn an_edit_is_accepted_if_the_commands_are_well_formed() {
    let disk = Disk::new();
    let place = format!("#REPL:{} 100", "a".repeat(40));
    let written = with_sums(&[&place, "#TS:70", "SET a 1", "FLUSHALL", "SET b 2"]);
    let manifest = disk.parts(b"", written.replace("FLUSHALL", "FLUSH").as_bytes());
    let (path, increment) = (manifest.to_str().unwrap(), manifest.with_file_name("a.1.incr.aof"));
    let (ok, said) = run(check_aof, &["--accept-edits", path], "");
    assert!(!ok && said.contains("Correct the command"), "{said}");
    assert_eq!(fs::read_to_string(&increment).unwrap(), written.replace("FLUSHALL", "FLUSH"));

    fs::write(&increment, written.replace("*1\r\n$8\r\nFLUSHALL\r\n", "")).unwrap();
    assert!(!run(check_aof, &[path], "").0 && !run(check_aof, &["--accept-edits", "--fix", path], "y\n").0);
    let (ok, said) = run(check_aof, &["--accept-edits", path], "");
    assert!(ok && said.contains("INCR AOF a.1.incr.aof is accepted"), "{said}");
    assert_eq!(fs::read(&increment).unwrap(), commands(&["#REPL:?", "#TS:70", "SET a 1", "SET b 2"]));
    assert!(run(check_aof, &[path], "").0);
}

#[test]
fn only_the_last_part_is_cut() {
    let disk = Disk::new();
    let open = commands(&["SET foo hello", "MULTI", "SET bar world"]);
    let manifest = disk.parts(&open, &commands(&["SET foo hello"]));
    let (ok, said) = run(check_aof, &["--fix", manifest.to_str().unwrap()], "y\n");
    assert!(!ok);
    assert_says(
        &said,
        &[
            "Reached EOF before reading EXEC for MULTI",
            "Failed to truncate AOF a.1.base.aof because it is not the last file",
        ],
    );
    let manifest = disk.parts(&commands(&["SET foo hello"]), &open);
    assert!(run(check_aof, &["--fix", manifest.to_str().unwrap()], "Y\n").0);
    assert!(run(check_aof, &[manifest.to_str().unwrap()], "").0);
}

#[test]
fn a_file_is_not_cut_back_to_a_time_before_its_base() {
    let disk = Disk::new();
    let increment = commands(&["SET a 1", "#TS:101", "SET b 2"]);
    let manifest = disk.parts(&[&b"REDIS0010\xfa\x05ctime\x03100\xff"[..], &[0; 8]].concat(), &increment);
    let (ok, said) = run(check_aof, &["--truncate-to-timestamp", "99", manifest.to_str().unwrap()], "");
    assert!(!ok && said.contains("cannot go back to 99"), "{said}");
    assert_eq!(fs::read(manifest.with_file_name("a.1.incr.aof")).unwrap(), increment);
}

#[test]
fn a_file_is_cut_back_to_a_time() {
    let disk = Disk::new();
    let lines = ["#TS:70", "SET a 1", "#TS:71", "SET b 2", "#TS:72", "#TS:73", "SET c 3", "#TS:74"];
    let file = disk.put("appendonly.aof", &commands(&lines));
    let path = file.to_str().unwrap();
    for (time, left) in [("74", 8), ("73", 7), ("71", 4), ("70", 2)] {
        let (ok, said) = run(check_aof, &["--truncate-to-timestamp", time, path], "");
        assert!(ok && said.contains(&format!("to timestamp {time}")), "{said}");
        assert_eq!(fs::read(&file).unwrap(), commands(&lines[..left]), "{time}");
        let declares = fs::remove_file(file.with_extension("aof.restore")).is_ok();
        assert_eq!(declares, left < lines.len(), "{time}");
    }
    let (ok, said) = run(check_aof, &["--truncate-to-timestamp", "69", path], "");
    assert!(!ok && said.contains("has nothing before timestamp 69, aborting..."), "{said}");
    let (ok, said) = run(check_aof, &["--truncate-to-timestamp", "soon", path], "");
    assert!(!ok && said.contains("Invalid timestamp"), "{said}");
    let manifest = disk.parts(&commands(&lines), &commands(&["SET a 1"]));
    let (ok, said) = run(check_aof, &["--truncate-to-timestamp", "71", manifest.to_str().unwrap()], "");
    assert!(!ok);
    assert_says(
        &said,
        &["Failed to truncate AOF a.1.base.aof to timestamp 71", "because it is not the last file"],
    );
}

#[test]
fn what_cannot_be_read_is_said() {
    let disk = Disk::new();
    let missing = disk.0.path().join("missing");
    let missing = missing.to_str().unwrap();
    assert!(run(check_aof, &[missing], "").1.contains("Cannot open file"));
    assert!(run(check_rdb, &[missing], "").1.contains("Cannot open file"));
    let manifest = disk.put("a.manifest", b"file a seq 1 type b\n!!!\n");
    let (ok, said) = run(check_aof, &[manifest.to_str().unwrap()], "");
    assert!(!ok && said.contains("Invalid AOF manifest file format (line 2"), "{said}");
    disk.put("a.manifest", b"file a seq 1 type b\n");
    let (ok, said) = run(check_aof, &[manifest.to_str().unwrap()], "");
    assert!(!ok && said.contains("Cannot open file"), "{said}");
    for args in [&[][..], &["a", "b"], &["--fix"], &["--mend", "a"]] {
        let (ok, said) = run(check_aof, args, "");
        assert!(!ok && said.contains("usage: redoubt-node check-aof"), "{said}");
    }
    assert!(run(check_aof, &["--help"], "").0 && run(check_rdb, &["--version"], "").0);
}

#[test]
fn a_snapshot_is_checked_to_its_end() {
    let stored = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/stored/991e51f/dump.rdb");
    let (ok, said) = run(check_rdb, &[stored.to_str().unwrap()], "");
    assert!(ok, "{said}");
    assert_says(
        &said,
        &[
            "[offset 0] Checking RDB file",
            "AUX FIELD redis-ver",
            "Selecting DB ID",
            "Checksum OK",
            "\\o/ RDB looks OK! \\o/",
            "keys read",
        ],
    );
    let disk = Disk::new();
    let mut bytes = fs::read(&stored).unwrap();
    let cut = disk.put("cut.rdb", &bytes[..bytes.len() / 2]);
    let (ok, said) = run(check_rdb, &[cut.to_str().unwrap()], "");
    assert!(!ok);
    assert_says(
        &said,
        &["--- RDB ERROR DETECTED ---", "Unexpected EOF reading RDB file", "While doing:", "keys read"],
    );
    let last = bytes.len() - 1;
    bytes[last] ^= 1;
    let damaged = disk.put("damaged.rdb", &bytes);
    assert!(run(check_rdb, &[damaged.to_str().unwrap()], "").1.contains("RDB CRC error"));
    // An RDB that passes its own check is also valid as the preamble of an append-only file.
    let preamble = disk.put("appendonly.aof", &[fs::read(&stored).unwrap(), commands(&["SET a 1"])].concat());
    let (ok, said) = run(check_aof, &[preamble.to_str().unwrap()], "");
    assert!(ok, "{said}");
    assert_says(&said, &["RDB preamble is OK, proceeding with AOF tail...", "diff=0", "is valid"]);
}

#[test]
fn a_manifest_that_is_lost_damaged_or_incomplete_is_rebuilt_after_a_question() {
    for left in [None, Some(""), Some("# nothing\n"), Some("!!!\n"), Some("file a.1.base.aof seq 1 type b\n")]
    {
        let disk = Disk::new();
        let path = disk.parts(&commands(&["SET a 1"]), &commands(&["INCR a"]));
        let whole = fs::read(&path).unwrap();
        match left {
            None => fs::remove_file(&path).unwrap(),
            Some(text) => fs::write(&path, text).unwrap(),
        }
        let name = path.to_str().unwrap();
        let (ok, said) = run(check_aof, &[name], "y\n");
        assert!(!ok && said.contains("Use the --fix option to rebuild it"), "{said}");
        assert!(!run(check_aof, &["--fix", name], "n\n").0);
        assert_eq!(fs::read_to_string(&path).ok().as_deref(), left);
        let (ok, said) = run(check_aof, &["--fix", name], "y\n");
        assert!(ok, "{said}");
        assert_says(&said, &["Successfully rebuilt the manifest", "All AOF files and manifest are valid"]);
        let parse = |text: &[u8]| redoubt_persist::aof::Manifest::parse("a", text).unwrap();
        assert_eq!(parse(&fs::read(&path).unwrap()), parse(&whole));
    }
}

#[test]
fn a_sealed_base_needs_its_last_checksum_and_gets_a_new_one_after_an_edit() {
    let disk = Disk::new();
    let base = disk.put("a.1.base.aof", &commands(&["SET a 1"]));
    let manifest = disk.put("a.manifest", b"file a.1.base.aof seq 1 type b sealed yes\n");
    let path = manifest.to_str().unwrap();
    let (ok, said) = run(check_aof, &[path], "");
    assert!(!ok && said.contains("ends before its checksum"), "{said}");
    assert!(run(check_aof, &["--accept-edits", path], "").0 && run(check_aof, &[path], "").0);
    assert!(fs::read_to_string(base).unwrap().contains("#SUM:"));
}

#[test]
fn no_manifest_is_guessed() {
    for (files, doubt) in [
        (&["a.1.base.aof", "a.2.base.aof", "a.2.incr.aof"][..], "several bases"),
        (&["a.1.base.aof", "a.1.incr.aof", "a.3.incr.aof"], "an increment is missing"),
        (&["a.2.base.aof", "a.1.incr.aof", "a.2.incr.aof"], "may be older than the base"),
        (&["a.2.incr.aof"], "the base is missing"),
    ] {
        let disk = Disk::new();
        files.iter().for_each(|name| drop(disk.put(name, &commands(&["INCR n"]))));
        let path = disk.0.path().join("a.manifest");
        let (ok, said) = run(check_aof, &["--fix", path.to_str().unwrap()], "y\n");
        assert!(!ok && said.contains(doubt) && !path.exists(), "{said}");
    }
}
