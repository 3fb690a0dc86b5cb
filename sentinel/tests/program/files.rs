//! The Sentinel's files as people have them: written by older versions, given alone into a container, on a full disk,
//! emptied, left behind by a crash.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::support::{Client, OURS, Process, ask, field, free_port, text, texts, wait_for};

/// Starts a Sentinel with these options after its file name, and waits until it answers.
fn start(file: &Path, port: u16, options: &[&str], password: Option<&str>) -> (Process, Client) {
    let log = fs::File::create(file.with_extension("log")).unwrap();
    let mut command = Command::new(OURS);
    command.arg(file).args(["--port", &port.to_string(), "--bind", "127.0.0.1"]).args(options);
    let child = command.stdout(log).stderr(Stdio::inherit()).spawn().unwrap();
    let process = Process::adopt(child, port, file.to_path_buf());
    wait_for("the Sentinel", || ask(port, "PING").is_some());
    let mut client = Client::connect(port).unwrap();
    if let Some(password) = password {
        assert_eq!(text(&client.ask(&["AUTH", password]).unwrap()), "OK");
    }
    (process, client)
}

fn log_of(file: &Path) -> String {
    fs::read_to_string(file.with_extension("log")).unwrap()
}

/// A copy of the files that a released version wrote, in a folder of its own.
fn stored(version: &str, name: &str) -> (tempfile::TempDir, PathBuf) {
    let folder = tempfile::tempdir().unwrap();
    let from = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/stored").join(version);
    for entry in fs::read_dir(from).unwrap().flatten() {
        fs::copy(entry.path(), folder.path().join(entry.file_name())).unwrap();
    }
    let file = folder.path().join(name);
    (folder, file)
}

#[test]
fn what_a_released_version_stored_is_all_known() {
    for name in ["sentinel.conf", "sentinel.yaml"] {
        let (_folder, file) = stored("991e51f", name);
        let old = fs::read_to_string(&file).unwrap();
        let words = |option: &str| -> Vec<Vec<String>> {
            let lines = old.lines().filter(|line| !line.trim_start().starts_with('#'));
            let found = lines.filter_map(|line| line.split_once(option).map(|(_, rest)| rest));
            let unquoted = |word: &str| word.trim_matches(['"', '\'']).to_string();
            found
                .map(|rest| rest.split(" #").next().unwrap().split_whitespace().map(unquoted).collect())
                .collect()
        };
        let (_process, mut client) = start(&file, free_port(), &[], Some("ab"));
        let mut say = |line: &str| client.ask(&line.split(' ').collect::<Vec<_>>()).unwrap();
        assert_eq!(text(&say("SENTINEL MYID")), words("myid ")[0][0]);
        assert!(texts(&say("ACL USERS")).contains(&"watcher".to_string()));
        assert_eq!(text(&say("AUTH watcher geheim")), "OK");
        let master = say("SENTINEL MASTER main");
        let expected = [
            ("port", "6402"),
            ("quorum", "2"),
            ("down-after-milliseconds", "1500"),
            ("failover-timeout", "20000"),
            ("num-slaves", "1"),
            ("num-other-sentinels", "1"),
            ("config-epoch", &words("config-epoch main ")[0][0]),
        ];
        for (option, value) in expected {
            assert_eq!(field(&master, option), value, "{name}: {option}");
        }
        assert_eq!(field(&say("SENTINEL MASTER cache"), "port"), "6403");
        let replicas = say("SENTINEL REPLICAS main");
        assert_eq!(field(&replicas.as_slice().unwrap()[0], "port"), "6401");
        let sentinels = say("SENTINEL SENTINELS main");
        let peer = &words("known-sentinel main ")[0];
        assert_eq!(field(&sentinels.as_slice().unwrap()[0], "runid"), peer[2]);
        assert_eq!(texts(&say("SENTINEL CONFIG GET sentinel-pass"))[1], "ab");
        if name == "sentinel.conf" {
            assert_eq!(field(&master, "parallel-syncs"), "3");
            assert_eq!(field(&master, "notification-script"), "/bin/false");
            assert_eq!(field(&master, "client-reconfig-script"), "/bin/false");
            assert_eq!(field(&master, "down-on-refused"), "300");
            assert_eq!(field(&master, "vip"), "192.0.2.10");
            assert_eq!(texts(&say("SENTINEL CONFIG GET announce-ip"))[1], "127.0.0.1");
            let queue = fs::read_to_string(file.with_extension("conf.scripts")).unwrap();
            let waiting = queue.lines().filter(|line| !line.starts_with('#')).count();
            let pending = say("SENTINEL PENDING-SCRIPTS");
            assert!(pending.as_slice().unwrap().len() >= waiting, "{waiting} scripts, known: {pending:?}");
        } else {
            assert_eq!(texts(&say("SENTINEL CONFIG GET resolve-hostnames"))[1], "yes");
            assert_eq!(texts(&say("SENTINEL CONFIG GET announce-hostnames"))[1], "yes");
        }
        // Rewriting the file loses nothing: epochs, passwords, renamed commands.
        assert_eq!(text(&say("SENTINEL FLUSHCONFIG")), "OK");
        let new = fs::read_to_string(&file).unwrap();
        for line in old.lines().map(str::trim) {
            assert!(new.contains(line), "{name} has lost {line}:\n{new}");
        }
    }
}

#[test]
fn a_stored_record_of_an_in_sync_set_outlives_a_reset_and_goes_with_its_master() {
    for name in ["sentinel.conf", "sentinel.yaml"] {
        let (_folder, file) = stored("insync", name);
        let lines = || -> Vec<String> {
            fs::read_to_string(&file)
                .unwrap()
                .lines()
                .filter(|line| line.contains("insync-"))
                .map(Into::into)
                .collect()
        };
        let old = lines();
        let (_process, mut client) = start(&file, free_port(), &[], None);
        let mut say = |line: &str| client.ask(&line.split(' ').collect::<Vec<_>>()).unwrap();
        say("SENTINEL RESET mymaster");
        assert_eq!(text(&say("SENTINEL FLUSHCONFIG")), "OK");
        let set = say("SENTINEL INSYNC mymaster");
        let shown =
            ["epoch", "master", "replicas", "sentinels", "sentinels-in-reach"].map(|name| field(&set, name));
        assert_eq!(shown, ["32", "127.0.0.1:6402", "127.0.0.1:6401", "3", "1"]);
        assert_eq!((old.len(), lines()), (2, old));
        assert_eq!(text(&say("SENTINEL REMOVE mymaster")), "OK");
        assert!(lines().is_empty());
    }
}

#[test]
fn a_stored_record_names_its_serving_site() {
    let (_folder, file) = stored("sites", "sentinel.conf");
    let (_process, mut client) = start(&file, free_port(), &[], None);
    let set = client.ask(&["SENTINEL", "INSYNC", "mymaster"]).unwrap();
    assert_eq!(["epoch", "serving-site", "stands-by"].map(|name| field(&set, name)), ["4", "north", "1"]);
}

#[test]
fn a_rewritten_file_has_the_lines_that_guides_speak_of() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("s.conf");
    fs::write(&file, "protected-mode no\n").unwrap();
    let port = free_port();
    let options =
        ["--sentinel", "announce-ip", "10.0.0.7", "--sentinel", "monitor", "m", "127.0.0.1", "1", "2"];
    // The second start repeats options that the file has held since the first start.
    for _ in 0..2 {
        let (_process, mut client) = start(&file, port, &options, None);
        assert_eq!(texts(&client.ask(&["SENTINEL", "CONFIG", "GET", "announce-ip"]).unwrap())[1], "10.0.0.7");
        assert_eq!(text(&client.ask(&["SENTINEL", "FLUSHCONFIG"]).unwrap()), "OK");
        let new = fs::read_to_string(&file).unwrap();
        let dir = format!("dir \"{}\"\n", std::env::current_dir().unwrap().display());
        let user = "user default on nopass ~* &* +@all\n";
        let port = format!("port {port}\n");
        for line in [port.as_str(), &dir, user, "protected-mode no\n", "sentinel monitor m 127.0.0.1 1 2\n"] {
            assert_eq!(new.matches(line).count(), 1, "{line}{new}");
        }
    }
    // A password that is set later counts, whatever the line about the default user says.
    let text_now = fs::read_to_string(&file).unwrap();
    fs::write(&file, format!("requirepass secret\n{text_now}")).unwrap();
    let (_process, mut client) = start(&file, port, &[], None);
    assert_eq!(text(&client.ask(&["SENTINEL", "MYID"]).unwrap()), "NOAUTH Authentication required.");
}

#[test]
fn a_start_with_a_relative_folder_can_be_repeated() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("s.conf");
    fs::write(&file, "").unwrap();
    // `--dir src` is relative: the tests run in the folder of their crate.
    for _ in 0..2 {
        let (_process, mut client) = start(&file, free_port(), &["--dir", "src"], None);
        assert_eq!(text(&client.ask(&["SENTINEL", "FLUSHCONFIG"]).unwrap()), "OK");
    }
}

#[test]
fn masters_may_stand_in_an_included_file() {
    let folder = tempfile::tempdir().unwrap();
    let (file, masters) = (folder.path().join("s.conf"), folder.path().join("masters.conf"));
    let lines =
        "sentinel monitor m 127.0.0.1 1 2\nsentinel rename-command m CONFIG x\nsentinel vip m 192.0.2.10\n";
    fs::write(&masters, lines).unwrap();
    fs::write(&file, format!("include {}\n", masters.display())).unwrap();
    for _ in 0..2 {
        let (_process, mut client) = start(&file, free_port(), &[], None);
        assert_eq!(text(&client.ask(&["SENTINEL", "FLUSHCONFIG"]).unwrap()), "OK");
        // Edit the file as if a failover had moved the master.
        let moved = fs::read_to_string(&file).unwrap().replace("127.0.0.1 1 2", "127.0.0.1 2 2");
        fs::write(&file, moved).unwrap();
    }
    let (_process, mut client) = start(&file, free_port(), &[], None);
    assert_eq!(field(&client.ask(&["SENTINEL", "MASTER", "m"]).unwrap(), "port"), "2");
}

#[test]
fn a_file_of_users_can_be_named_after_the_first_rewrite() {
    let folder = tempfile::tempdir().unwrap();
    let (file, users) = (folder.path().join("s.conf"), folder.path().join("users.acl"));
    fs::write(&file, "").unwrap();
    let (process, mut client) = start(&file, free_port(), &[], None);
    assert_eq!(text(&client.ask(&["SENTINEL", "FLUSHCONFIG"]).unwrap()), "OK");
    drop(process);
    let rewritten = fs::read_to_string(&file).unwrap();
    assert!(rewritten.contains("\nuser default on nopass"), "{rewritten}");
    fs::write(&users, "user default on >secret ~* &* +@all\n").unwrap();
    fs::write(&file, format!("{rewritten}aclfile {}\n", users.display())).unwrap();
    let (_process, mut client) = start(&file, free_port(), &[], Some("secret"));
    assert_eq!(text(&client.ask(&["SENTINEL", "FLUSHCONFIG"]).unwrap()), "OK");
    assert!(!fs::read_to_string(&file).unwrap().contains("user default"));
}

#[test]
fn an_emptied_file_and_leftovers_are_told_of() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("s.conf");
    let leftover = folder.path().join(".rewrite-AbCdEf.tmp");
    fs::write(&file, "").unwrap();
    fs::write(&leftover, "half a configu").unwrap();
    let (_process, _client) = start(&file, free_port(), &[], None);
    assert!(!leftover.exists());
    let log = log_of(&file);
    assert!(log.contains("names no master: this Sentinel watches nothing"), "{log}");
}

#[test]
fn what_is_no_regular_file_is_refused_and_stays() {
    let folder = tempfile::tempdir().unwrap();
    let pipe = folder.path().join("s.conf");
    assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    let output = Command::new(OURS).arg(&pipe).output().unwrap();
    assert_eq!(output.status.code(), Some(1));
    let message = String::from_utf8(output.stderr).unwrap();
    assert!(message.contains("s.conf: it is rewritten, and must be a regular file"), "{message}");
    assert!(!fs::metadata(&pipe).unwrap().is_file());
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
}

/// Runs a shell script in its own mount and network namespaces, and returns its output. `$0` is the Sentinel, `$1` an
/// empty folder.
fn in_namespace(script: &str) -> String {
    let folder = tempfile::tempdir().unwrap();
    let prepared = format!(
        r#"ip link set lo up || exit 1
        run() {{ "$0" "$@" & until redis-cli -p 26379 PING 2>/dev/null | grep -q PONG; do kill -0 $! || exit 1; sleep 0.01; done; }}
        {script}
        kill $!; wait"#
    );
    let mut command = Command::new("unshare");
    command.args(["-rnm", "sh", "-c", &prepared, OURS]).arg(folder.path());
    String::from_utf8(command.output().unwrap().stdout).unwrap()
}

#[test]
#[ignore = "needs namespaces: tests/run --full"]
fn with_netns_and_redis_cli_a_file_whose_folder_is_read_only_is_written_in_place() {
    let script = r##"mount -t tmpfs none "$1"; cd "$1"; echo "# mine" >s.conf
        mount --bind s.conf s.conf; mount -o remount,ro,bind "$1"; cd /
        run "$1/s.conf"
        redis-cli -p 26379 SENTINEL MONITOR m 127.0.0.1 1 1
        cat "$1/s.conf"; ls -A "$1""##;
    let output = in_namespace(script);
    assert!(output.contains("\nOK\n") && output.contains("# mine\n"), "{output}");
    assert!(output.contains("\nsentinel monitor m 127.0.0.1 1 1\n"), "{output}");
    assert!(output.contains("It is written in place instead. A crash"), "{output}");
    assert!(output.contains(" 0\ns.conf\n") && !output.contains("queue of scripts"), "{output}");
}

#[test]
#[ignore = "needs namespaces: tests/run --full"]
fn with_netns_and_redis_cli_state_is_saved_on_a_full_disk_into_the_room_kept_for_it() {
    let script = r##"mount -t tmpfs -o size=64k none "$1"; echo "# mine" >"$1/s.conf"
        run "$1/s.conf"
        until [ -s "$1/.s.conf.reserve" ]; do sleep 0.01; done
        cat /dev/zero >"$1/fill" 2>/dev/null
        for n in 1 2 3; do redis-cli -p 26379 SENTINEL MONITOR m$n 127.0.0.1 1 1; done
        redis-cli -p 26379 INFO server | grep save_status
        cat "$1/s.conf"; rm "$1/fill"
        redis-cli -p 26379 SENTINEL FLUSHCONFIG; redis-cli -p 26379 INFO server | grep save_status"##;
    let output = in_namespace(script);
    assert!(output.contains("sentinel_state_save_status:full"), "{output}");
    for n in 1..=3 {
        assert!(output.contains(&format!("\nsentinel monitor m{n} 127.0.0.1 1 1\n")), "{output}");
    }
    assert!(output.contains("s.conf is full. Votes and new masters are still saved"), "{output}");
    assert!(output.contains("sentinel_state_save_status:ok"), "{output}");
}

#[test]
fn the_values_of_an_included_file_are_not_copied_and_so_can_change() {
    let folder = tempfile::tempdir().unwrap();
    let (file, common) = (folder.path().join("s.conf"), folder.path().join("common.conf"));
    let provide = |secret: &str, ms: u32| {
        let logins = format!(
            "user app on >{secret} +@all\nsentinel auth-pass m {secret}\nsentinel sentinel-pass {secret}"
        );
        fs::write(
            &common,
            format!("{logins}\nsentinel failover-timeout m {ms}\nsentinel parallel-syncs m 5\n"),
        )
        .unwrap();
    };
    provide("revoked", 1000);
    fs::write(&file, format!("sentinel monitor m 127.0.0.1 1 2\ninclude {}\n", common.display())).unwrap();
    let (process, mut client) = start(&file, free_port(), &[], None);
    provide("valid", 2000);
    assert_eq!(client.say("SENTINEL SET m parallel-syncs 1"), "OK");
    drop(process);
    assert!(!fs::read_to_string(&file).unwrap().contains("revoked"));
    let (_process, mut client) = start(&file, free_port(), &[], None);
    assert!(client.say("SENTINEL MASTER m").contains("failover-timeout 2000 parallel-syncs 1"));
    assert!(client.say("AUTH app revoked").starts_with("WRONGPASS"));
    assert_eq!(client.say("AUTH app valid"), "OK");
}
