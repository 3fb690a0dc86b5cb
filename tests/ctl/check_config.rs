//! `--check-config` of the node and the Sentinel. `setup.rs` shows that it passes the files of `init`.

use std::fs;

use redoubt_harness::binaries;

use crate::{Run, run, scratch};

/// Checks `main.conf` in a folder that has only these files, and requires that nothing in it changes.
async fn check(program: &str, files: &[(&str, &str)], options: &[&str]) -> Run {
    let folder = scratch();
    files.iter().for_each(|(name, text)| fs::write(folder.path().join(name), text).unwrap());
    let mut command = tokio::process::Command::new(binaries::built(program).unwrap());
    let ended =
        run(command.args(["--check-config", "main.conf"]).args(options).current_dir(folder.path())).await;
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), files.len());
    for (name, text) in files {
        assert_eq!(fs::read_to_string(folder.path().join(name)).unwrap(), *text);
    }
    ended
}

/// Requires a problem with this text for each line that has one, and no other problem.
async fn finds_all(program: &str, lines: &[(&str, &str)]) {
    let text: String = lines.iter().map(|(line, _)| format!("{line}\n")).collect();
    let ended = check(program, &[("main.conf", &text), ("junk.pem", "junk")], &[]).await;
    for (at, (_, why)) in lines.iter().enumerate() {
        let start = format!("{}: ", at + 1);
        let told = ended.out.split("main.conf:").find(|problem| problem.starts_with(&start));
        assert!(told.map_or(why.is_empty(), |told| told.contains(why)), "line {start}{}", ended.out);
    }
    let count = lines.iter().filter(|(_, why)| !why.is_empty()).count();
    ended.ends(1, &[&format!("main.conf: {count} problems")]);
    assert!(!ended.out.contains("hunter2"), "{}", ended.out);
}

const OF_BOTH: [(&str, &str); 13] = [
    ("prot 6379", "Did you mean 'port'?"),
    ("requirepass \"hunter2", "Unbalanced quotes"),
    ("include none.conf", "can't open config file"),
    ("loglevel loud", "must be one of"),
    ("user one on >hunter2 +nothing", "Unknown command"),
    ("user two on maybe", "Syntax error"),
    ("tls-port 7000", ""),
    ("tls-cert-file none.crt", "none.crt"),
    ("tls-key-file none.key", "none.key"),
    ("tls-ca-cert-file junk.pem", "Name a PEM file"),
    ("logfile none/log", "Make its folder"),
    ("unixsocket none/socket", "Make its folder"),
    ("dir none", "Make the directory"),
];

#[tokio::test]
async fn a_node_lists_every_problem() {
    let own = [
        ("maxmemory 2GiB", "write '2gb'"),
        ("cluster-enabled yes", ""),
        ("replicaof 127.0.0.1 1", "not allowed in cluster mode"),
        ("min-sync-replicas 1", "above target-sync-replicas"),
    ];
    finds_all("redoubt-node", &[&OF_BOTH[..], &own].concat()).await;
}

#[tokio::test]
async fn a_sentinel_lists_every_problem_and_none_that_follows_from_another() {
    let own = [
        ("sentinel monitor one 127.0.0.1 1 0", "Quorum must be 1"),
        ("sentinel auth-pass one hunter2", ""),
        ("sentinel monitor two localhost 1 2", "resolve-hostnames"),
        ("sentinel notification-script two none.sh", "non existing"),
        ("sentinel trust-secret hunter2", "32 characters"),
    ];
    finds_all("redoubt-sentinel", &[&OF_BOTH[..], &own].concat()).await;
}

#[tokio::test]
async fn named_files_and_options_are_read_and_none_is_written() {
    for program in ["redoubt-node", "redoubt-sentinel"] {
        let main = ("main.conf", "logfile log\npidfile pid\naclfile users\ninclude more.conf\n");
        let sound = [main, ("more.conf", "port 7000\n"), ("users", "user one on\n")];
        check(program, &sound, &[]).await.ends(0, &["main.conf: no problem found"]);
        check(program, &sound, &["--port", "0"]).await.ends(1, &["<command line>:1", "not listen anywhere"]);
        let wrong = [main, ("more.conf", "port \"\nport x\n"), ("users", "one\nuser two +nothing\n")];
        check(program, &wrong, &[])
            .await
            .ends(1, &["more.conf:1", "more.conf:2", "users:1", "users:2", "3 problems"]);
        check(program, &[("main.conf", &"include main.conf\n".repeat(9))], &[])
            .await
            .ends(1, &["files deep"]);
        check(program, &[], &[]).await.ends(1, &["can't open config file"]);
    }
}
