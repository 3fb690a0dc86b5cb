//! TLS on a Sentinel's ports and links, and the changes to it while the Sentinel runs.

use std::fs;

use redoubt_net::tls::authority::Authority;
use redoubt_net::tls::{Certificates, Purpose};

use crate::program::run;
use crate::support::{Client, OURS, Process, free_port, wait_for};

/// A folder with an authority's files for the servers (`server.crt`), and a client whose certificate names `alice`.
struct Site {
    folder: tempfile::TempDir,
    authority: Authority,
    alice: Certificates,
}

impl Site {
    fn new() -> Site {
        let (folder, authority) = (tempfile::tempdir().unwrap(), Authority::new("tests").unwrap());
        authority.equip(folder.path(), "server", &[]).unwrap();
        let alice =
            Certificates::load(&authority.equip(folder.path(), "alice", &[]).unwrap(), Purpose::Client);
        Site { folder, authority, alice: alice.unwrap() }
    }

    /// The directives that name the servers' files, separated by `between`.
    fn files(&self, between: &str) -> String {
        let files = [("cert", "server.crt"), ("key", "server.key"), ("ca-cert", "ca.crt")];
        files.map(|(kind, name)| format!("tls-{kind}-file {}", self.path(name))).join(between)
    }

    fn path(&self, name: &str) -> String {
        self.folder.path().join(name).display().to_string()
    }

    /// Starts a program on loopback with a file of this name. In a YAML file, each of `lines` becomes a key.
    fn start(&self, program: &str, name: &str, port: u16, lines: &str) -> Process {
        let mut text = format!("bind 127.0.0.1\ndir {}\nlogfile {name}.log\n{lines}\n", self.path(""));
        if name.ends_with(".yaml") {
            text = text.lines().map(|line| line.replacen(' ', ": ", 1) + "\n").collect();
        }
        fs::write(self.path(name), text).unwrap();
        let process = Process::start(program, port, self.path(name).into());
        wait_for(name, || Client::connect(port).is_some());
        process
    }

    /// Starts a server that takes only TLS, and uses it for its own links.
    fn start_encrypted(&self, program: &str, name: &str, lines: &str) -> Process {
        let port = free_port();
        let lines = format!("port 0\ntls-port {port}\ntls-replication yes\n{}\n{lines}", self.files("\n"));
        self.start(program, name, port, &lines)
    }

    fn log(&self, name: &str) -> String {
        fs::read_to_string(self.path(&format!("{name}.log"))).unwrap()
    }

    /// The reply to a command over TLS; empty if there is none.
    fn say(&self, port: u16, line: &str) -> String {
        Client::connect_with(port, Some(&self.alice)).map(|mut client| client.say(line)).unwrap_or_default()
    }
}

/// The reply to a command over a plain connection; empty if there is none.
fn say_plainly(port: u16, line: &str) -> String {
    Client::connect(port).map(|mut client| client.say(line)).unwrap_or_default()
}

#[test]
#[ignore = "needs Redis: tests/run --full"]
fn with_redis_server_sentinels_find_each_other_and_fail_over_without_plain_ports() {
    let site = Site::new();
    let node = "save \"\"\nrepl-diskless-sync-delay 0";
    let mut master = site.start_encrypted("redis-server", "master.conf", node);
    let follows = format!("{node}\nreplicaof 127.0.0.1 {}", master.port);
    let replica = site.start_encrypted("redis-server", "replica.conf", &follows);
    wait_for("replication", || site.say(replica.port, "INFO replication").contains("master_link_status:up"));
    let watch =
        format!("sentinel monitor m 127.0.0.1 {} 2\nsentinel down-after-milliseconds m 2000", master.port);
    let sentinels = ["a.conf", "b.conf"].map(|name| site.start_encrypted(OURS, name, &watch));
    for (one, other) in [(0, 1), (1, 0)].map(|(one, other)| (sentinels[one].port, sentinels[other].port)) {
        wait_for("discovery", || {
            site.say(one, "SENTINEL SENTINELS m").contains(&format!(" port {other} "))
                && site.say(one, "SENTINEL REPLICAS m").contains("master-link-status ok")
        });
        assert_eq!(say_plainly(one, "PING"), "");
    }
    master.kill();
    let new = format!("127.0.0.1 {}", replica.port);
    wait_for("the failover", || site.say(sentinels[0].port, "SENTINEL GET-MASTER-ADDR-BY-NAME m") == new);
}

#[test]
#[ignore = "needs Redis: tests/run --full"]
fn with_redis_server_a_certificate_with_an_expected_name_proves_a_sentinel_and_another_does_not() {
    let site = Site::new();
    let master = site.start_encrypted("redis-server", "master.conf", "save \"\"");
    let watch = format!("sentinel monitor m 127.0.0.1 {} 2\nsentinel strict-trust yes", master.port);
    let refusal = String::from_utf8(run(&format!("{watch}\n")).0.stderr).unwrap();
    assert!(
        refusal.contains("at line 2 of") && refusal.contains("needs 'sentinel trust-secret'"),
        "{refusal}"
    );

    let lines = format!("{watch}\ntls-expected-peer-name server");
    let sentinels = ["a.conf", "b.conf"].map(|name| site.start_encrypted(OURS, name, &lines));
    for port in sentinels.each_ref().map(|sentinel| sentinel.port) {
        wait_for("the proof", || site.say(port, "SENTINEL SENTINELS m").ends_with("proof certificate"));
        let hello = format!("PUBLISH __sentinel__:hello 127.0.0.1,1,alice,9,m,127.0.0.1,{},9", master.port);
        assert!(site.say(port, &hello).contains("NOPROOF"));
        let refusal = site.say(port, "SENTINEL CONFIG SET tls-replication no");
        assert!(refusal.contains("needs 'sentinel trust-secret'"), "{refusal}");
    }
}

#[test]
fn files_that_cannot_be_used_are_blamed_on_their_line() {
    let site = Site::new();
    let (files, other_key) = (site.files("\n"), site.path("alice.key"));
    for (conf, line, cause) in [
        (format!("tls-port 1\n{files}\ntls-key-file {other_key}\n"), 5, "does not fit"),
        ("port 1\ntls-replication yes\n".into(), 2, "tls-ca-cert-file: TLS needs it"),
    ] {
        let message = String::from_utf8(run(&conf).0.stderr).unwrap();
        assert!(message.contains(&format!("at line {line} of")) && message.contains(cause), "{message}");
    }
}

#[test]
fn a_certificate_names_the_user_and_is_renewed_from_its_file() {
    let site = Site::new();
    let lines = "requirepass pw\ntls-auth-clients-user CN\nuser alice on +@all\ntls-dh-params-file redis.dh";
    let s = site.start_encrypted(OURS, "s.conf", lines);
    assert_eq!(site.say(s.port, "ACL WHOAMI"), "alice");
    assert!(site.log("s.conf").contains("there are no DHE ciphers"));
    assert!(
        site.say(s.port, "INFO server")
            .contains(&format!("listener0:name=tls,bind=127.0.0.1,port={}", s.port))
    );

    let serial = || site.say(s.port, "INFO tls").lines().nth(1).unwrap().to_owned();
    let before = serial();
    site.authority.issue("server", &[]).unwrap().write(site.folder.path(), "server").unwrap();
    wait_for("the renewal", || serial() != before);

    assert_eq!(site.say(s.port, "ACL SETUSER alice off"), "OK");
    let mut client = Client::connect_with(s.port, Some(&site.alice)).unwrap();
    assert!(client.say("PING").starts_with("NOAUTH"));
    client.say("AUTH pw");
    assert!(client.say("INFO stats").contains("acl_access_denied_tls_cert:1\r"));
}

#[test]
fn ports_and_files_change_all_or_nothing_and_outlast_a_restart() {
    for name in ["s.conf", "s.yaml"] {
        let (site, port) = (Site::new(), free_port());
        let mut s = site.start(OURS, name, port, &format!("port {port}"));
        let mut admin = Client::connect(port).unwrap();
        let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let (files, taken_port) = (site.files(" "), taken.local_addr().unwrap().port());
        for (pairs, cause) in [
            (format!("tls-port {port}"), "Unable to update TLS configuration. tls-cert-file"),
            (format!("tls-port {taken_port} port 0 {files}"), "Failed listening on port"),
            (format!("tls-port {port} {files} loglevel loud"), "Invalid value 'loud'"),
            ("port 0".into(), "Nobody could connect"),
            ("port 1 port 2".into(), "Duplicate argument"),
        ] {
            let reply = admin.say(&format!("SENTINEL CONFIG SET announce-port 7 {pairs}"));
            assert!(reply.contains(cause), "{reply}");
            let shown = say_plainly(port, "SENTINEL CONFIG GET *port");
            assert_eq!(shown, format!("announce-port 0 port {port} tls-port 0 http-port 0"));
        }

        let pairs = format!("tls-port {port} {files} announce-port 7 tls-key-file-pass it's:#secret");
        assert_eq!(admin.say(&format!("SENTINEL CONFIG SET {pairs}")), "OK");
        assert_eq!([site.say(port, "PING"), say_plainly(port, "PING")], ["PONG", "PONG"]);
        wait_for("one client of each kind", || {
            site.say(port, "INFO tls").contains("tls_connections:1\r\nplain_connections:1\r")
        });
        let last =
            ["SENTINEL", "CONFIG", "SET", "port", "0", "bind", "127.0.0.1 127.0.0.2", "tls-ciphers", ""];
        assert_eq!(admin.ask(&last).unwrap().as_bytes(), Some(&b"OK"[..]));
        assert_eq!([say_plainly(port, "PING"), admin.say("PING")], ["", "PONG"]);

        let before = site.say(port, "SENTINEL CONFIG GET *");
        s.kill();
        s.restart();
        wait_for("the restart", || site.say(port, "PING") == "PONG");
        assert_eq!(site.say(port, "SENTINEL CONFIG GET *"), before);
        assert!(before.contains("#secret") && !site.log(name).contains("secret"));
    }
}

#[test]
fn links_move_to_tls_only_when_every_instance_takes_it() {
    let site = Site::new();
    // A Sentinel stands in for the master: it answers PING, and can accept plain and TLS connections on one port.
    let (master, port) = (free_port(), free_port());
    let _master = site.start(OURS, "master.conf", master, &format!("port {master}\n{}", site.files("\n")));
    let watch = format!("sentinel monitor m 127.0.0.1 {master} 1\nsentinel down-after-milliseconds m 5000");
    let lines = format!("port {port}\ntls-port {port}\n{}\n{watch}", site.files("\n"));
    let _sentinel = site.start(OURS, "s.conf", port, &lines);
    let mut at_master = Client::connect(master).unwrap();
    let links = |at_master: &mut Client| -> Vec<String> {
        let list = at_master.say("CLIENT LIST");
        let named = list.lines().filter(|line| line.contains("name=sentinel-"));
        named.filter_map(|line| Some(line.split(' ').next()?.to_owned())).collect()
    };
    wait_for("both links", || links(&mut at_master).len() == 2);
    let plain = links(&mut at_master);

    let refusal = site.say(port, "SENTINEL CONFIG SET tls-replication yes");
    assert!(refusal.contains(&format!("127.0.0.1:{master} would seem down")), "{refusal}");
    assert_eq!(links(&mut at_master), plain);

    let only_tls = format!("SENTINEL CONFIG SET tls-port {master} port 0");
    assert!(at_master.say(&only_tls).contains("no port to announce"));
    assert_eq!(at_master.say(&format!("{only_tls} tls-replication yes")), "OK");
    assert_eq!(site.say(port, "SENTINEL CONFIG SET tls-replication yes"), "OK");
    wait_for("two new links", || {
        let now = links(&mut at_master);
        now.len() == 2 && now.iter().all(|link| !plain.contains(link))
    });
    assert!(site.say(port, "SENTINEL CONFIG SET tls-replication no").contains("does not answer without TLS"));
    assert!(!site.log("s.conf").contains("+sdown"));
}
