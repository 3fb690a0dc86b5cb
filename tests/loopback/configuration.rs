//! The configuration that CONFIG writes survives a restart, whatever the layout of the files that a node was started
//! with.

use std::path::PathBuf;
use std::time::Duration;

use redoubt_harness::binaries::Binaries;
use redoubt_harness::client::{self, LONG_TIMEOUT};
use redoubt_harness::ports::PortLease;
use redoubt_harness::process::Process;
use redoubt_harness::scratch::Scratch;
use redoubt_harness::server::{Server, ServerSpec};
use redoubt_harness::wait;

const LINES: [&str; 2] = ["save \"\"", "repl-diskless-sync-delay 0"];
/// A directive that names a master that does not exist.
const NOBODY: &str = "replicaof 127.0.0.1 1";

fn scratch() -> Scratch {
    Scratch::for_test(env!("CARGO_TARGET_TMPDIR")).unwrap()
}

fn node() -> PathBuf {
    Binaries::locate(None, None).unwrap().node
}

/// Sends the commands with which a Sentinel promotes a node.
async fn promote(server: &Server) {
    let mut connection = client::connect(server.addr(), LONG_TIMEOUT).await.unwrap();
    let mut transaction = redis::pipe();
    transaction.atomic();
    transaction.add_command(client::cmd(&["SLAVEOF", "NO", "ONE"]));
    transaction.add_command(client::cmd(&["CONFIG", "REWRITE"]));
    let replies: (String, String) = transaction.query_async(&mut connection).await.unwrap();
    assert_eq!(replies, ("OK".into(), "OK".into()));
}

#[tokio::test]
async fn the_format_of_the_log_changes_while_the_node_runs() {
    let scratch = Scratch::for_test(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let program = Binaries::locate(None, None).unwrap().node;
    let node = ServerSpec::with_file("node", &program, &[]).start(&scratch).await.unwrap();
    node.ask::<()>(&["CONFIG", "SET", "log-format", "json"]).await.unwrap();
    node.ask::<()>(&["CONFIG", "REWRITE"]).await.unwrap();
    assert!(node.log().lines().any(|line| line.starts_with('{') && line.contains("CONFIG REWRITE executed")));
}

#[tokio::test]
async fn a_promotion_outlives_the_master_and_the_users_of_an_included_file() {
    let scratch = scratch();
    let common = scratch.path().join("common.conf");
    std::fs::write(&common, format!("{NOBODY}\nuser app on >secret ~app:* +@read\n")).unwrap();
    let spec = ServerSpec::with_file("node", &node(), &LINES).line(format!("include {}", common.display()));
    let mut server = spec.start(&scratch).await.unwrap();
    promote(&server).await;
    server.ask::<()>(&["SET", "new", "1"]).await.unwrap();
    server.ask::<()>(&["SAVE"]).await.unwrap();
    server.ask::<()>(&["ACL", "SETUSER", "app", "+set"]).await.unwrap();
    let users: Vec<String> = server.ask(&["ACL", "LIST"]).await.unwrap();
    // The first restart finds the user as the included file defines it, the second restart as ACL SETUSER has changed
    // it since.
    server.restart().await.unwrap();
    let info = server.info("replication").await.unwrap();
    assert_eq!(info["role"], "master");
    assert_eq!(server.ask::<String>(&["GET", "new"]).await.unwrap(), "1");
    server.ask::<()>(&["ACL", "SETUSER", "app", "+set"]).await.unwrap();
    server.ask::<()>(&["CONFIG", "REWRITE"]).await.unwrap();
    server.restart().await.unwrap();
    assert_eq!(server.ask::<Vec<String>>(&["ACL", "LIST"]).await.unwrap(), users);
}

#[tokio::test]
async fn a_node_configured_in_yaml_remembers_its_promotion() {
    let scratch = scratch();
    let lease = PortLease::take().unwrap();
    let file = scratch.path().join("node.yaml");
    let text = format!("# mine\nport: {}\nbind: 127.0.0.1\nsave: []\nreplicaof: 127.0.0.1 1\n", lease.port());
    std::fs::write(&file, &text).unwrap();
    let log = scratch.path().join("log");
    let start = async || {
        let args = [file.display().to_string()];
        let process = Process::spawn(&node(), &args, None, scratch.path(), &log).unwrap();
        let ping = async || client::ask::<String>(lease.addr(), LONG_TIMEOUT, &["PING"]).await;
        wait::until("the node answers", Duration::from_secs(20), ping).await.unwrap();
        process
    };
    let mut process = start().await;
    client::ask::<()>(lease.addr(), LONG_TIMEOUT, &["REPLICAOF", "NO", "ONE"]).await.unwrap();
    client::ask::<()>(lease.addr(), LONG_TIMEOUT, &["CONFIG", "REWRITE"]).await.unwrap();
    process.kill().unwrap();
    drop(process);
    let written = std::fs::read_to_string(&file).unwrap();
    assert!(written.starts_with("# mine\n") && !written.contains("replicaof"), "{written}");
    let _process = start().await;
    client::ask::<()>(lease.addr(), LONG_TIMEOUT, &["SET", "new", "1"]).await.unwrap();
}

#[tokio::test]
async fn a_folder_that_was_removed_and_made_again_is_entered_again() {
    let scratch = scratch();
    let server = ServerSpec::with_file("node", &node(), &LINES).start(&scratch).await.unwrap();
    let data = scratch.path().join("data");
    std::fs::create_dir(&data).unwrap();
    let text = data.display().to_string();
    let refused = server.ask::<()>(&["CONFIG", "SET", "dir", &text]).await.unwrap_err().to_string();
    assert!(refused.contains("can't set protected config"), "{refused}");
    std::fs::remove_dir_all(server.dir()).unwrap();
    std::fs::create_dir(server.dir()).unwrap();
    let own = server.dir().display().to_string();
    server.ask::<()>(&["CONFIG", "SET", "dir", &own]).await.unwrap();
    server.ask::<()>(&["SAVE"]).await.unwrap();
    assert!(server.dir().join("dump.rdb").exists());
}

#[tokio::test]
async fn config_set_with_a_folder_that_is_not_there_changes_nothing() {
    let scratch = scratch();
    let spec = ServerSpec::with_file("node", &node(), &LINES).line("enable-protected-configs yes");
    let server = spec.start(&scratch).await.unwrap();
    let set = ["CONFIG", "SET", "loglevel", "warning", "timeout", "9", "dir", "/no/such/folder"];
    let refused = server.ask::<()>(&set).await.unwrap_err().to_string();
    assert!(refused.contains("possibly related to argument 'dir'"), "{refused}");
    for (name, value) in
        [("loglevel", "notice"), ("timeout", "0"), ("dir", &server.dir().display().to_string())]
    {
        let shown: Vec<String> = server.ask(&["CONFIG", "GET", name]).await.unwrap();
        assert_eq!(shown, [name, value]);
    }
    server.ask::<()>(&["SAVE"]).await.unwrap();
    assert!(server.dir().join("dump.rdb").exists());
}

#[tokio::test]
async fn a_rewrite_does_not_undo_the_new_values_of_an_included_file() {
    let scratch = scratch();
    let common = scratch.path().join("common.conf");
    std::fs::write(&common, "maxmemory 1gb\ntimeout 500\nhz 20\nuser app on >old\nuser gone on >old\n")
        .unwrap();
    let spec = ServerSpec::with_file("node", &node(), &LINES).line(format!("include {}", common.display()));
    let mut server = spec.start(&scratch).await.unwrap();
    std::fs::write(&common, "maxmemory 2gb\nlfu-log-factor 7\nhz 20\nuser app on >new\nuser come on >new\n")
        .unwrap();
    // A change that is taken back must not stay in the file either.
    for hz in ["30", "20"] {
        server.ask::<()>(&["CONFIG", "SET", "hz", hz]).await.unwrap();
        server.ask::<()>(&["CONFIG", "REWRITE"]).await.unwrap();
    }
    server.restart().await.unwrap();
    for (name, value) in
        [("maxmemory", "2147483648"), ("timeout", "0"), ("lfu-log-factor", "7"), ("hz", "20")]
    {
        assert_eq!(server.ask::<Vec<String>>(&["CONFIG", "GET", name]).await.unwrap(), [name, value]);
    }
    for (user, password) in [("app", "old"), ("gone", "old"), ("app", "new"), ("come", "new")] {
        assert_eq!(server.ask::<()>(&["AUTH", user, password]).await.is_ok(), password == "new", "{user}");
    }
}

#[tokio::test]
async fn a_rewrite_keeps_the_values_of_a_file_that_is_no_longer_included() {
    let scratch = scratch();
    let common = scratch.path().join("common.conf");
    std::fs::write(&common, "timeout 500\nuser app on >secret\n").unwrap();
    let spec = ServerSpec::with_file("node", &node(), &LINES).line(format!("include {}", common.display()));
    let mut server = spec.start(&scratch).await.unwrap();
    std::fs::remove_file(&server.info("server").await.unwrap()["config_file"]).unwrap();
    server.ask::<()>(&["CONFIG", "REWRITE"]).await.unwrap();
    server.restart().await.unwrap();
    assert_eq!(server.ask::<Vec<String>>(&["CONFIG", "GET", "timeout"]).await.unwrap(), ["timeout", "500"]);
    server.ask::<()>(&["AUTH", "app", "secret"]).await.unwrap();
}
