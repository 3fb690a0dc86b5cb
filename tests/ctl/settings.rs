//! `config`, `user` and `password`: on all members and in their files, or on none.

use std::cell::Cell;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use redis::FromRedisValue;
use redoubt_harness::binaries::Binaries;
use redoubt_harness::client::{self, LONG_TIMEOUT};
use redoubt_harness::cluster::{self, Cluster, LIMIT};
use redoubt_harness::deployment::{Deployment, Shape};
use redoubt_harness::peers;
use redoubt_harness::server::{Server, ServerSpec};
use redoubt_harness::wait;

use crate::{Run, ctl, node, program, run, scratch, under_sentinels};

/// Runs a line of the form `VERB REST` on the deployment of `member`.
async fn at(member: &Server, line: &str) -> Run {
    let (verb, rest) = line.split_once(' ').unwrap();
    ctl([verb, &member.addr().to_string()].into_iter().chain(rest.split(' '))).await
}

fn file_of(member: &Server) -> String {
    fs::read_to_string(member.dir().join("server.conf")).unwrap()
}

async fn setting(node: &Server, name: &str) -> String {
    node.ask::<(String, String)>(&["CONFIG", "GET", name]).await.unwrap().1
}

async fn tell(member: &Server, line: &str) {
    member.ask::<redis::Value>(&line.split(' ').collect::<Vec<_>>()).await.unwrap();
}

#[tokio::test]
async fn a_directive_is_set_on_all_members_and_in_their_files_or_on_none() {
    let mut deployment = under_sentinels(&[], &[]).await;
    let Deployment { nodes, sentinels, .. } = &mut deployment;
    let entry = &sentinels[0];
    at(entry, "config diff").await.ends(0, &["[OK]"]);
    tell(&nodes[1], "CONFIG SET timeout 3000 masterauth hunter2").await;
    tell(&sentinels[2], "SENTINEL SET mymaster parallel-syncs 7").await;
    let run = at(entry, "config diff").await;
    run.ends(3, &["timeout", "3000", "parallel-syncs", "(secret 1)", "differ in 3 of"]);
    assert!(!run.out.contains("hunter2") && run.err.contains("differ in 3 of"));
    tell(&nodes[1], "CONFIG SET masterauth ").await;

    at(entry, "config set timeout 2000 --dry-run").await.ends(0, &["on 3 nodes", "Dry run"]);
    at(entry, "config set timeout 2000").await.ends(1, &["pass --yes"]);
    at(entry, "config set timeout soon --yes").await.ends(1, &["taken back on all"]);
    at(entry, "config set timeuot 1 --yes").await.ends(1, &["has no directive `timeuot`"]);
    at(entry, "config set down-after-milliseconds 10 --dry-run").await.ends(0, &["is in milliseconds"]);
    at(entry, "config set port 1 --yes").await.ends(1, &["needs its own"]);
    at(entry, "config set http-port 9121 --yes").await.ends(1, &["cannot share one `http-port`"]);
    at(entry, "config set requirepass x --yes").await.ends(1, &["redoubtctl password"]);
    // The master comes last, so two nodes have the value when it refuses.
    tell(&nodes[0], "ACL SETUSER default -config|set").await;
    at(entry, "config set timeout 2000 --yes").await.ends(1, &["NOPERM", "taken back on all"]);
    tell(&nodes[0], "ACL SETUSER default +@all -config|rewrite").await;
    at(entry, "config set timeout 2000 --yes")
        .await
        .ends(1, &["A file was not written", "taken back on all"]);
    tell(&nodes[0], "ACL SETUSER default +@all").await;
    for (node, before) in nodes.iter().zip(["0", "3000", "0"]) {
        assert_eq!(setting(node, "timeout").await, before);
        assert!(!file_of(node).contains("timeout 2000"));
    }

    for line in [
        "timeout 2000",
        "save 3600 1000000",
        "parallel-syncs 2",
        "loglevel verbose --sentinels",
        "target-sync-replicas 1",
    ] {
        at(entry, &format!("config set {line} --yes")).await.ends(0, &["[OK]"]);
    }
    at(entry, "config diff").await.ends(0, &[]);
    for text in nodes.iter().map(file_of) {
        assert!(
            ["timeout 2000", "save 3600 1000000", "target-sync-replicas 1"]
                .iter()
                .all(|line| text.contains(line)),
            "{text}"
        );
    }
    assert!(sentinels.iter().map(file_of).all(|text| text.contains("parallel-syncs mymaster 2")));
    let shown = at(entry, "config get loglevel --json").await.ends(0, &[]).json();
    assert_eq!([&shown["settings"][0]["value"], &shown["settings"][1]["value"]], ["notice", "verbose"]);
    for value in ["2", "0"] {
        at(entry, &format!("config set target-sync-replicas {value} --yes")).await.ends(0, &[]);
        for node in nodes.iter() {
            assert_eq!(setting(node, "target-sync-replicas").await, value);
            assert!(!file_of(node).contains("target-sync-replicas 1"));
        }
    }

    nodes[2].kill().unwrap();
    let down = nodes[2].addr().to_string();
    at(entry, "config set timeout 1000 --yes").await.ends(1, &[&down, "--skip-down"]);
    assert_eq!(setting(&nodes[0], "timeout").await, "2000");
    at(entry, "config set timeout 1000 --yes --skip-down").await.ends(0, &[&down]);
    at(entry, "config diff").await.ends(3, &[&down, "The other members have the same"]);
}

#[tokio::test]
async fn each_node_may_have_its_own_runtime_dir() {
    let (hosts, folders) = (crate::hosts::Hosts::default(), [scratch(), scratch()]);
    let adapt =
        |at: usize, node: ServerSpec| node.line(format!("runtime-dir {}", folders[at].path().display()));
    let Deployment { nodes, sentinels, .. } =
        &hosts.under_sentinels(&[1, 2], &[1, 2, 3], 30_000, adapt).await;
    assert_ne!(setting(&nodes[0], "runtime-dir").await, setting(&nodes[1], "runtime-dir").await);
    at(&sentinels[0], "config diff").await.ends(0, &["[OK]"]);
}

#[tokio::test]
async fn a_member_without_a_file_is_named() {
    let scratch = scratch();
    let node = ServerSpec::with_options("node", &node(), &[]).start(&scratch).await.unwrap();
    at(&node, "config set timeout 2000 --yes").await.ends(1, &["has no configuration file", "--unsaved"]);
    at(&node, "config set timeout 2000 --yes --unsaved").await.ends(0, &["has no configuration file"]);
    assert_eq!(setting(&node, "timeout").await, "2000");
}

/// A deployment whose replicas and Sentinels have users of their own. The last node keeps its users in an ACL file.
async fn with_users(binaries: Binaries) -> (Deployment, PathBuf) {
    let users = "user replica on >one -@all +psync +replconf +ping\nuser sentinel on >two allchannels +@all";
    let scratch = scratch();
    let file = scratch.path().join("users.acl");
    fs::write(&file, users).unwrap();
    let adapt_node = |at, node: ServerSpec| {
        let node = node.line("masteruser replica\nmasterauth one");
        if at == 2 { node.line(format!("aclfile {}", file.display())) } else { node.line(users) }
    };
    let adapt_sentinel = |_, one: ServerSpec| {
        one.line("sentinel auth-user mymaster sentinel\nsentinel auth-pass mymaster two")
    };
    let shape = Shape { down_after_ms: 5000, ..Shape::usual(binaries) };
    (Deployment::start_adapted(&shape, scratch, adapt_node, adapt_sentinel).await.unwrap(), file)
}

async fn users_are_changed_everywhere_and_nobody_is_locked_out(binaries: Binaries) {
    let (deployment, acl_file) = with_users(binaries).await;
    let (nodes, entry) = (&deployment.nodes, &deployment.sentinels[0]);
    let files = || [file_of(&nodes[0]), file_of(&nodes[1]), fs::read_to_string(&acl_file).unwrap()];
    let before =
        at(entry, "user list").await.ends(0, &["replica", ">(password 1)", "all Sentinels"]).out.clone();
    for (line, text) in [
        ("user delete replica", "lock out replication"),
        ("user set replica off", "lock out replication"),
        ("user set replica resetpass >new", "lock out replication"),
        ("user set replica -psync", "could no longer run PSYNC"),
        ("user delete sentinel", "lock out the Sentinel"),
        ("user set sentinel >new <two", "lock out the Sentinel"),
        ("user set sentinel resetchannels", "SUBSCRIBE"),
        ("user set default >new", "lock out redoubtctl"),
        ("user set default -@admin", "lock out redoubtctl"),
        ("user set default off --sentinels", "lock out the Sentinel"),
        ("user set app on +gte", "Unknown command"),
        ("user set replica <wrong", "does not have a password"),
        ("config set masterauth wrong", "does not take that password"),
        ("config set masteruser sentinel", "lock out replication"),
        ("config set auth-pass one", "does not take that password"),
        ("config set auth-user replica", "lock out the Sentinel"),
    ] {
        at(entry, &format!("{line} --yes")).await.ends(1, &[text]);
    }
    assert_eq!(at(entry, "user list").await.out, before);

    let run = at(entry, "user set app on >hunter2 ~app:* -@all +get --yes").await;
    assert!(!run.ends(0, &["[OK]"]).out.contains("hunter2"));
    assert!(files().iter().all(|text| text.contains("user app on")), "{:?}", files());
    tell(&nodes[2], "ACL SETUSER app +set (~other:* +del)").await;
    tell(&nodes[0], "ACL DELUSER app").await;
    at(entry, "user diff").await.ends(3, &["(missing)", "+set"]);
    at(entry, &format!("user copy app --from {} --yes", nodes[2].addr())).await.ends(0, &[]);
    at(entry, "user diff").await.ends(0, &[]);
    assert_eq!(as_user::<String>(nodes[0].addr(), "app", "hunter2", "SET app:1 x").await.unwrap(), "OK");
    at(entry, "user delete app --yes").await.ends(0, &[]);
    assert!(
        files().iter().all(|text| !text.contains("user app") && !text.contains("trial")),
        "{:?}",
        files()
    );
    at(entry, "user set viewer on nopass +ping --sentinels --yes").await.ends(0, &[]);
    assert!(deployment.sentinels.iter().all(|one| file_of(one).contains("user viewer on")));

    let secret = deployment.scratch().path().join("secret");
    fs::write(&secret, "three\r\n").unwrap();
    for line in ["add replica", "drop-old replica", "add sentinel", "drop-old sentinel"] {
        at(entry, &format!("password {line} --yes --password-file {}", secret.display()))
            .await
            .ends(0, &["[OK]"]);
    }
    for node in nodes {
        assert!(
            file_of(node).contains("three")
                && as_user::<String>(node.addr(), "replica", "one", "PING").await.is_err()
        );
    }
    assert!(deployment.sentinels.iter().all(|one| file_of(one).contains("three")));
    tell(&nodes[1], "CONFIG SET masterauth wrong").await;
    at(entry, &format!("config set masterauth --yes --password-file {}", secret.display()))
        .await
        .ends(0, &["(secret)"]);
    tell(&nodes[0], "CLIENT KILL TYPE replica").await;
    assert_eq!(deployment.settled(LIMIT).await.unwrap(), 0);
}

#[tokio::test]
async fn users_are_changed_on_all_members_and_nobody_is_locked_out() {
    users_are_changed_everywhere_and_nobody_is_locked_out(Binaries::locate(None, None).unwrap()).await;
}

#[tokio::test]
async fn with_peers_users_are_changed_on_valkey_too() {
    let node =
        peers::installed().into_iter().find(|peer| peer.name == "valkey-9.1").expect(peers::HINT).program;
    let sentinel = node.with_file_name("valkey/bin/valkey-sentinel");
    users_are_changed_everywhere_and_nobody_is_locked_out(Binaries { node, sentinel }).await;
}

/// Logs in over a new connection, and sends one command.
async fn as_user<T: FromRedisValue>(
    addr: SocketAddr,
    user: &str,
    password: &str,
    line: &str,
) -> redis::RedisResult<T> {
    let mut link = client::connect(addr, LONG_TIMEOUT).await?;
    client::cmd(&["AUTH", user, password]).exec_async(&mut link).await?;
    client::cmd(&line.split(' ').collect::<Vec<_>>()).query_async(&mut link).await
}

/// An operator who has a `redoubtctl.conf`, and types new passwords on standard input.
struct Operator {
    folder: PathBuf,
}

impl Operator {
    fn new(folder: &Path, entry: &Server) -> Operator {
        fs::write(folder.join("redoubtctl.conf"), format!("# mine\naddress {}\n", entry.addr())).unwrap();
        Operator { folder: folder.into() }
    }

    async fn types(&self, line: &str, input: &str) -> Run {
        fs::write(self.folder.join("input"), format!("{input}\n")).unwrap();
        let mut command = program();
        command.env("REDOUBTCTL_CONFIG", self.folder.join("redoubtctl.conf"));
        run(command.args(line.split(' ')).stdin(fs::File::open(self.folder.join("input")).unwrap())).await
    }

    /// Changes the default user's password from `old` to `new`, while a client logs in anew for each write to `master`.
    async fn changes_under_load(&self, master: SocketAddr, old: &'static str, new: &'static str) {
        let (wanted, used, writes) = (Cell::new(old), Cell::new(""), Cell::new(0));
        let load = async {
            loop {
                let password = wanted.get();
                let count: u64 = as_user(master, "default", password, "INCR bar").await.unwrap();
                assert_eq!(count, writes.replace(count) + 1);
                used.set(password);
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        let writes_with = async |password: &str| {
            let before = writes.get();
            let has_written =
                async || (writes.get() > before && used.get() == password).then_some(()).ok_or("no write");
            wait::until("the client writes", LIMIT, has_written).await.unwrap();
        };
        let change = async {
            writes_with(old).await;
            self.types("password drop-old --yes", new)
                .await
                .ends(1, &["not the newest", "Nothing was changed."]);
            let run = self.types("password add --yes", new).await;
            assert!(
                !run.ends(0, &["`masterauth`", "redoubtctl.conf.", "applications", "drop-old"])
                    .out
                    .contains(new)
            );
            writes_with(old).await;
            wanted.set(new);
            writes_with(new).await;
            self.types("password drop-old --yes", old).await.ends(1, &["not the newest"]);
            self.types("password drop-old --yes", new).await.ends(0, &["only the new password"]);
            writes_with(new).await;
        };
        tokio::select! { () = load => {}, () = change => {} }
    }

    /// Restarts all members from their files, and waits until they are whole and take only the new password.
    async fn restarts(&self, members: &mut [&mut Server], old: &str, new: &str) {
        members.iter_mut().for_each(|member| member.kill().unwrap());
        for member in members.iter_mut() {
            // The lab has no password, so its PING is refused.
            let refusal = member.restart().await.unwrap_err().to_string();
            assert!(refusal.contains("Authentication required"), "{refusal}");
            assert!(as_user::<String>(member.addr(), "default", old, "PING").await.is_err());
            // The node may still be loading its files.
            let ping = async || as_user::<String>(member.addr(), "default", new, "PING").await;
            assert_eq!(wait::until("the new password works", LIMIT, ping).await.unwrap(), "PONG");
        }
        let is_whole = async || {
            let status = self.types("status --json", "").await.json();
            let is_harmless = |finding: &serde_json::Value| {
                finding["gravity"] == "risk" && finding["name"] != "masterauth-wrong"
            };
            let is_whole =
                status["findings"].as_array().is_some_and(|findings| findings.iter().all(is_harmless));
            if is_whole { Ok(()) } else { Err(status) }
        };
        wait::calmly_until("the deployment is whole", LIMIT, is_whole).await.unwrap();
    }
}

#[tokio::test]
async fn a_password_changes_under_sentinels_without_an_error_or_a_failover() {
    let mut deployment = under_sentinels(&[], &[]).await;
    let operator = Operator::new(deployment.scratch().path(), &deployment.sentinels[0]);
    let old = "old \"one\"";
    for line in ["password add --yes", "password add --yes --sentinels"] {
        operator.types(line, old).await.ends(0, &["needs no password so far"]);
    }
    operator.changes_under_load(deployment.nodes[0].addr(), old, "brand-new").await;
    for sentinel in &deployment.sentinels {
        let info: String = as_user(sentinel.addr(), "default", "brand-new", "INFO sentinel").await.unwrap();
        assert!(info.contains(&format!("status=ok,address={}", deployment.nodes[0].addr())), "{info}");
        assert!(
            !sentinel.log().contains("+odown") && !sentinel.log().contains("+switch-master"),
            "{}",
            sentinel.log()
        );
    }
    let own = fs::read_to_string(operator.folder.join("redoubtctl.conf")).unwrap();
    assert!(own.starts_with("# mine\n") && !own.contains("old"), "{own}");
    let mut members: Vec<&mut Server> =
        deployment.nodes.iter_mut().chain(&mut deployment.sentinels).collect();
    operator.restarts(&mut members, old, "brand-new").await;
    // The Sentinels have to log in to each other for a quorum, which the restart's grace period does not show.
    let has_peers = async || {
        let clients: String =
            as_user(deployment.sentinels[0].addr(), "default", "brand-new", "CLIENT LIST").await.unwrap();
        if clients.matches("name=sentinel-").count() >= 2 { Ok(()) } else { Err(clients) }
    };
    wait::until("the other Sentinels have logged in", LIMIT, has_peers).await.unwrap();
    deployment.nodes[2].kill().unwrap();
    operator
        .types("password add --yes", "third")
        .await
        .ends(1, &["would be cut off", "Nothing was changed."]);
}

#[tokio::test]
async fn a_password_changes_in_a_cluster_without_an_error_or_a_failover() {
    let shape = cluster::Shape { node_timeout_ms: 15_000, ..cluster::Shape::of(&node(), 2, 1) };
    let mut cluster = Cluster::start(&shape, scratch()).await.unwrap();
    for node in &cluster.nodes {
        tell(node, "CONFIG SET requirepass outdated masterauth outdated").await;
        as_user::<()>(node.addr(), "default", "outdated", "CONFIG REWRITE").await.unwrap();
    }
    let operator = Operator::new(cluster.scratch().path(), &cluster.nodes[3]);
    let file = operator.folder.join("redoubtctl.conf");
    fs::write(&file, fs::read_to_string(&file).unwrap() + "password outdated\n").unwrap();
    // The key of the load lies on the first master.
    operator.changes_under_load(cluster.nodes[0].addr(), "outdated", "brand-new").await;
    assert!(cluster.nodes.iter().all(|node| !file_of(node).contains("outdated")));
    operator.restarts(&mut cluster.nodes.iter_mut().collect::<Vec<_>>(), "outdated", "brand-new").await;
}

#[tokio::test]
async fn a_typed_password_leaves_the_process_list() {
    // The tool waits for the answer of a server that gives none.
    let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("redis://me:hush-one@{}", silent.local_addr().unwrap());
    let tool =
        crate::program().args(["status", &url, "-a", "hush-two", "--no-auth-warning"]).spawn().unwrap();
    let _connection = silent.accept().await.unwrap();
    let shown = std::fs::read_to_string(format!("/proc/{}/cmdline", tool.id().unwrap())).unwrap();
    assert!(shown.contains("status") && !shown.contains("hush"), "{shown:?}");
}
