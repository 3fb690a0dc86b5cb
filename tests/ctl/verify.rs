//! `verify` finds what was planted, and nothing else, whatever moves meanwhile.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use redoubt_lab::bench::peers;
use redoubt_lab::cluster::reshard::Way;
use redoubt_lab::cluster::{self, Cluster, slots_of};
use redoubt_lab::scratch::Scratch;
use redoubt_lab::server::{Server, ServerSpec};
use redoubt_lab::tls::Tls;
use redoubt_lab::{client, dataset, wait};
use redoubt_wire::slots::key_slot;

use crate::{Run, node, program, repeats, run, scratch, under_sentinels};

const LIMIT: Duration = Duration::from_secs(120);
const AT_MS: u64 = 4_102_444_800_000;

async fn start(scratch: &Scratch, name: &str, program: &Path, lines: &str) -> Server {
    let lines = ["save \"\"", "repl-diskless-sync-delay 0", lines];
    ServerSpec::with_file(name, program, &lines).start(scratch).await.unwrap()
}

async fn start_cluster(replicas: usize) -> Cluster {
    let shape = cluster::Shape { node_timeout_ms: 15_000, ..cluster::Shape::of(&node(), 3, replicas) };
    Cluster::start(&shape, scratch()).await.unwrap()
}

/// Sends each line to the master that has its key at first. The key is the first word that begins with `k`.
async fn write(masters: &[Server], lines: impl IntoIterator<Item = impl AsRef<str>>) {
    let mut lines = lines.into_iter().peekable();
    while lines.peek().is_some() {
        let mut pipes = vec![redis::pipe(); masters.len()];
        for line in lines.by_ref().take(2000) {
            let words: Vec<&str> = line.as_ref().split(' ').collect();
            let slot = key_slot(words.iter().find(|word| word.starts_with('k')).unwrap_or(&"").as_bytes());
            let owner = (0..masters.len()).find(|at| slots_of(*at, masters.len()).contains(&slot)).unwrap();
            pipes[owner].add_command(client::cmd(&words)).ignore();
        }
        for (master, pipe) in masters.iter().zip(pipes).filter(|(_, pipe)| !pipe.is_empty()) {
            let () =
                pipe.query_async(&mut client::connect(master.addr(), LIMIT).await.unwrap()).await.unwrap();
        }
    }
}

async fn tell(server: &Server, lines: &[&str]) {
    write(std::slice::from_ref(server), lines).await;
}

async fn load_library(servers: &[Server], result: u8) {
    let code = format!("#!lua name=lib\nredis.register_function('f', function() return {result} end)");
    for server in servers {
        let () = server.ask(&["FUNCTION", "LOAD", "REPLACE", &code]).await.unwrap();
    }
}

async fn verify(servers: &[&Server], options: &str) -> Run {
    let addresses = servers.iter().map(|server| server.addr().to_string());
    run(program().arg("verify").args(addresses).args(options.split_whitespace())).await
}

/// The keys and libraries that differ, each with its kinds of difference.
#[track_caller]
fn found(run: &Run) -> BTreeMap<String, String> {
    let entry = |it: &serde_json::Value| {
        let kinds: Vec<_> =
            it["kinds"].as_array().unwrap().iter().map(|kind| kind.as_str().unwrap()).collect();
        (it["key"].as_str().or(it["library"].as_str()).unwrap().to_owned(), kinds.join(" "))
    };
    run.json()["differences"].as_array().unwrap().iter().map(entry).collect()
}

fn listed(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(name, kinds)| (name.to_string(), kinds.to_string())).collect()
}

/// Waits until the server has run this command so many times.
async fn has_run(server: &Server, command: &str, times: u64) {
    let probe = async || {
        let stats = server.info("commandstats").await.unwrap();
        let calls = stats
            .get(&format!("cmdstat_{command}"))
            .and_then(|line| line.split(['=', ',']).nth(1)?.parse().ok());
        if calls >= Some(times) { Ok(()) } else { Err(format!("{calls:?} calls")) }
    };
    wait::calmly_until(&format!("{command} has run {times} times"), LIMIT, probe).await.unwrap();
}

/// Writes for ever: keys of all types that come and go, and a counter, a field and a stream that never stand still.
async fn load(master: SocketAddr) {
    let hot = async {
        let mut connection = client::connect(master, LIMIT).await.unwrap();
        let mut pipe = redis::pipe();
        for line in ["INCR k:counter", "HINCRBY k:hash hot 1", "XADD k:log MAXLEN 500 * f v"].repeat(10) {
            pipe.add_command(client::cmd(&line.split(' ').collect::<Vec<_>>())).ignore();
        }
        loop {
            let () = pipe.query_async(&mut connection).await.unwrap();
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    let mixed = async {
        for seed in 0.. {
            dataset::churn(master, 50, seed).await.unwrap();
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::select! { () = hot => {}, () = mixed => {} }
}

#[tokio::test]
async fn seven_planted_differences_are_found_between_a_server_and_a_cluster() {
    let (scratch, count) = (scratch(), repeats::count("REDOUBT_VERIFY_KEYS", 20_000, 1_000_000));
    let (one, cluster) = ([start(&scratch, "one", &node(), "").await], start_cluster(0).await);
    for masters in [&one[..], &cluster.nodes] {
        let key = |n| match n % 10 {
            0 => format!("SET k:{n} value{n} PXAT {}", AT_MS + n),
            1 => format!("HSET k:{n} a {n} b 2"),
            _ => format!("SET k:{n} value{n}"),
        };
        write(masters, (0..count).map(key)).await;
        let members = |from: u64| (from..from + 100).map(|n| format!(" m{n}")).collect::<String>();
        write(masters, (0..count).step_by(100).map(|from| format!("SADD k:set{}", members(from)))).await;
        write(masters, (1..=300).map(|n| format!("XADD k:stream {n}-0 f {n}"))).await;
        write(masters, ["XGROUP CREATE k:stream g 0", "XREADGROUP GROUP g ann STREAMS k:stream >"]).await;
        load_library(masters, 1).await;
    }
    let sides = [&one[0], &cluster.nodes[1]];
    tell(&one[0], &["SET redoubtctl-move:x 1"]).await;
    let equal = format!("[OK] The data are equal. Compared: {} keys, 1 library.", count + 2);
    verify(&sides, "").await.ends(0, &[&equal, "positions of a move"]);

    let planted = [
        "SET k:12 valuE12",
        &format!("PEXPIREAT k:20 {}", AT_MS + 21),
        "DEL k:33",
        "SET k:extra 1",
        "SREM k:set m777",
        "SADD k:set M777",
        "XACK k:stream g 250-0",
    ];
    write(&cluster.nodes, planted).await;
    load_library(&cluster.nodes[2..], 2).await;
    let result = verify(&sides, "--json --settle 1ms").await;
    let (a, b) = (sides[0].addr(), sides[1].addr());
    result
        .ends(3, &["Key k:12: byte 4 differs", &format!("member M777 only in {b}; member m777 only in {a}")]);
    let kinds = [
        ("k:12", "value"),
        ("k:20", "expiry"),
        ("k:33", "missing"),
        ("k:extra", "extra"),
        ("k:set", "member"),
        ("k:stream", "pending"),
        ("lib", "function"),
    ];
    assert_eq!(found(&result), listed(&kinds));
    let chosen = "--json --settle 1ms --match k:?? --except k:3* --expiry-slack 1 --no-functions";
    assert_eq!(found(&verify(&[sides[1], sides[0]], chosen).await), listed(&kinds[..1]));
}

#[tokio::test]
async fn under_load_replicas_are_equal_until_a_field_beside_a_hot_one_is_changed() {
    let deployment = under_sentinels(&["replica-read-only no"], &[]).await;
    let [master, replica, _] = &deployment.nodes[..] else { unreachable!() };
    dataset::fill(master.addr()).await.unwrap();
    tell(master, &["HSET k:hash cold 1"]).await;
    let checks = async {
        has_run(replica, "hincrby", 100).await;
        // The second deployment is a replica of the first, and must not be taken for its master.
        for servers in [&[&deployment.sentinels[0]][..], &[&deployment.sentinels[1], replica]] {
            let result = verify(servers, "--json --settle 1000").await;
            assert_eq!(found(result.ends(0, &[])), listed(&[]));
        }
        tell(replica, &["HSET k:hash cold 2"]).await;
        let result = verify(&[&deployment.sentinels[0]], "--json --settle 1000 --match k:*").await;
        assert_eq!(found(result.ends(3, &["field cold has another value"])), listed(&[("k:hash", "member")]));
    };
    tokio::select! { () = checks => {}, () = load(master.addr()) => {} }
    verify(&[&deployment.sentinels[0], master], "").await.ends(1, &["lead to the same master"]);
}

#[tokio::test]
async fn a_write_that_is_on_its_way_is_waited_for() {
    let scratch = scratch();
    let master = start(&scratch, "master", &node(), "").await;
    let replica =
        start(&scratch, "replica", &node(), &format!("replicaof 127.0.0.1 {}", master.port())).await;
    replica.follows(&master, LIMIT).await.unwrap();
    tell(&replica, &["CLIENT PAUSE 600000 WRITE"]).await;
    tell(&master, &["SET k 1"]).await;
    let release = async {
        // Two windows without a wait for the feed would have ended after fewer looks.
        has_run(&replica, "type", 25).await;
        tell(&replica, &["CLIENT UNPAUSE"]).await;
    };
    let sides = [&master, &replica];
    tokio::join!(verify(&sides, "--settle 1ms"), release).0.ends(0, &["[OK]"]);
}

/// The test plays a move: it follows without a port, and writes a position and a deferred expiry time as a move does.
#[tokio::test]
async fn the_position_of_a_move_is_waited_for_and_its_deferral_does_not_count() {
    use tokio::io::AsyncWriteExt;
    let scratch = scratch();
    let (a, b) =
        (start(&scratch, "a", &node(), "repl-timeout 600").await, start(&scratch, "b", &node(), "").await);
    let mut tap = tokio::net::TcpStream::connect(a.addr()).await.unwrap();
    tap.write_all(b"PSYNC ? -1\r\n").await.unwrap();
    let follows = async || a.info("replication").await.unwrap().remove("slave0").ok_or("it does not");
    wait::until("the tap follows", LIMIT, follows).await.unwrap();
    tell(&a, &[&format!("SET k 1 PXAT {AT_MS}")]).await;
    let history = a.info("replication").await.unwrap()["master_replid"].clone();
    let record = async |offset: u64| {
        let () = b.ask(&["DEL", "redoubtctl-move:position"]).await.unwrap();
        let marks = format!("0 16383 {history} {offset} 0;");
        let () = b.ask(&["ZADD", "redoubtctl-move:position", "0", &marks]).await.unwrap();
    };
    record(0).await;
    let release = async {
        has_run(&b, "type", 25).await;
        tell(&b, &[&format!("SET k 1 PXAT {}", AT_MS + 50_000_000_000_000)]).await;
        record(1 << 40).await;
    };
    let sides = [&a, &b];
    tokio::join!(verify(&sides, "--settle 1ms"), release).0.ends(0, &["[OK]", "has deferred expiry times"]);
}

#[tokio::test]
async fn a_key_that_never_stands_still_is_unchecked_and_never_equal() {
    let scratch = scratch();
    let (a, b) = (start(&scratch, "a", &node(), "").await, start(&scratch, "b", &node(), "").await);
    let count = async |server: &Server, step: &str| {
        loop {
            let _: i64 = server.ask(&["INCRBY", "k", step]).await.unwrap();
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let checks = async {
        verify(&[&a, &b], "--strict").await.ends(3, &["Key k: unchecked: it kept changing"]);
        let json = verify(&[&a, &b], "--json").await.ends(0, &["No difference was found"]).json();
        assert_eq!((&json["equal"], &json["unchecked"][0]["key"]), (&false.into(), &"k".into()));
    };
    tell(&a, &["SET k 1"]).await;
    tell(&b, &["SET k -1"]).await;
    tokio::select! { () = checks => {}, () = count(&a, "1") => {}, () = count(&b, "-1") => {} }
}

#[tokio::test]
async fn no_key_is_missed_while_slots_move_and_a_master_dies() {
    let (scratch, mut cluster) = (scratch(), start_cluster(1).await);
    let one = [start(&scratch, "one", &node(), "").await];
    write(&cluster.nodes[..3], (0..12_000).map(|n| format!("SET k:{n} {n}"))).await;
    write(&one, (0..12_000).filter(|n| n % 100 != 0).map(|n| format!("SET k:{n} {n}"))).await;
    let heir = cluster.synced_replicas(2).await.unwrap()[0];
    let addresses = [&cluster.nodes[2], &one[0]].map(|server| server.addr().to_string());
    let mut command = program();
    command.arg("verify").args(addresses).args(["--json", "--settle", "1ms", "--rate", "8000"]);
    let disturb = async {
        has_run(&cluster.nodes[2], "scan", 1).await;
        cluster.nodes[2].kill().unwrap();
        tell(&cluster.nodes[heir], &["CLUSTER FAILOVER TAKEOVER"]).await;
        cluster.reshard(1, 0, 3000, Way::Atomic).await.unwrap();
    };
    let result = tokio::join!(run(&mut command), disturb).0;
    let missing = (0..12_000).step_by(100).map(|n| (format!("k:{n}"), "missing".to_owned()));
    assert_eq!(found(result.ends(3, &[])), missing.collect());
}

#[tokio::test]
async fn each_side_has_its_own_login_and_certificates_and_no_key_counts_as_used() {
    let scratch = scratch();
    let (tls, port) = (Tls::issue(scratch.path()).unwrap(), redoubt_lab::ports::PortLease::take().unwrap());
    let files: String = tls.directives().iter().map(|(name, file)| format!("{name} {file}\n")).collect();
    let plain = "maxmemory-policy allkeys-lfu\nuser app on >one ~k* +@read +@connection -@dangerous";
    let secured = format!("{files}tls-port {}\nuser app on >two ~* +@all", port.port());
    let (a, b) = (start(&scratch, "a", &node(), plain).await, start(&scratch, "b", &node(), &secured).await);
    for server in [&a, &b] {
        tell(server, &["SET k v", "SET other v", "SELECT 7", "SADD k a b"]).await;
    }
    let lines = "user app\npassword two\ntls yes\n";
    let files = format!("cacert {:?}\ncert {:?}\nkey {:?}\n", tls.ca_cert_file, tls.cert_file, tls.key_file);
    std::fs::write(scratch.path().join("b.conf"), format!("address {}\n{lines}{files}", port.addr()))
        .unwrap();
    let verify = async |second: &str, options: &str| {
        let mut command = program();
        command.current_dir(scratch.path()).env("REDISCLI_AUTH", "one").env("REDOUBTCTL_SECOND_AUTH", "two");
        command.args(["verify", "--user", "app", &a.addr().to_string(), second]);
        run(command.args(options.split_whitespace())).await
    };
    let uses = async || a.ask::<u64>(&["OBJECT", "FREQ", "k"]).await.unwrap();
    let before = uses().await;
    for second in ["@b.conf", &b.addr().to_string()] {
        verify(second, "--no-functions --match k*")
            .await
            .ends(0, &["[OK] The data are equal. Compared: 2 keys"]);
    }
    verify("@b.conf", "").await.ends(1, &["Key other: unchecked", "Functions: unchecked", "NOPERM"]);
    verify("@b.conf", "--db 7 --no-functions").await.ends(0, &["Compared: 1 key,"]);
    assert!(uses().await <= before);
}

#[tokio::test]
async fn with_peers_and_with_redis_server_values_count_and_encodings_do_not() {
    let unpacked = "hash-max-listpack-entries 0\nzset-max-listpack-entries 0\nset-max-intset-entries 0\n\
                    list-max-listpack-size 3\nstream-node-max-entries 7\nhll-sparse-max-bytes 0";
    let (long, huge) = ("x".repeat(2000), "y".repeat(600_000));
    let peers = peers::installed();
    assert_eq!(peers.len(), 3, "{}", peers::HINT);
    for peer in peers {
        let scratch = scratch();
        let (a, b) =
            (start(&scratch, "a", &peer.program, "").await, start(&scratch, "b", &node(), unpacked).await);
        for server in [&a, &b] {
            dataset::fill(server.addr()).await.unwrap();
            let (list, set) = (format!("RPUSH k:list a {huge}a"), format!("SADD k:set {long}a"));
            tell(server, &["ZADD k:scores 0.1 a 1e300 b -0 c", &list, &set, &format!("SET k:text {huge}")])
                .await;
        }
        tell(&a, &["PFCOUNT sketch:dense"]).await;
        verify(&[&a, &b], "").await.ends(0, &["[OK]"]);

        let (list, set) = (format!("LSET k:list 1 {huge}b"), format!("SADD k:set {long}b"));
        let planted = [
            (&*list, "k:list", "value"),
            (&set, "k:set", "member"),
            ("SETRANGE k:text 599999 z", "k:text", "value"),
            ("ZADD k:scores 0.10000000000000002 a", "k:scores", "member"),
            ("DEL string:empty", "string:empty", "missing"),
            ("SET set:small 1", "set:small", "type"),
            ("PERSIST set:volatile", "set:volatile", "expiry"),
            ("RPUSH list:large more", "list:large", "value"),
            ("HSET hash:large field500 0", "hash:large", "member"),
            (&format!("HPEXPIREAT hash:small {AT_MS} FIELDS 1 name"), "hash:small", "expiry"),
            ("PFADD sketch:sparse d", "sketch:sparse", "value"),
            ("XDEL stream:large 200-1", "stream:large", "entry group pending"),
            ("XGROUP SETID stream:large workers 0", "stream:large", "entry group pending"),
            ("XCLAIM stream:large workers bob 0 1-1", "stream:large", "entry group pending"),
            ("XSETID stream:empty 5-5", "stream:empty", "entry"),
        ];
        tell(&b, &planted.map(|(line, ..)| line)).await;
        let result = verify(&[&a, &b], "--json --settle 1ms").await;
        assert_eq!(
            found(result.ends(3, &[])),
            listed(&planted.map(|(_, key, kinds)| (key, kinds))),
            "{}",
            peer.name
        );
    }
}
