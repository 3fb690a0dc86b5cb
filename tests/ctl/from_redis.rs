//! docs/migrating.md: its commands are typed as they stand, and its table of versions is what trials show.
//!
//! With `REDOUBT_WRITE_DOCS=1` and `--test-threads 1`, the tests write their rows into the page.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use redoubt_harness::binaries::{self, Binaries};
use redoubt_harness::cluster::{self, Cluster, key_in};
use redoubt_harness::deployment::{Deployment, Shape};
use redoubt_harness::peers;
use redoubt_harness::scratch::Scratch;
use redoubt_harness::server::{Server, ServerSpec};
use redoubt_harness::{client, dataset, wait};
use tokio::process::{Child, Command};

use crate::{ctl, node, run, scratch};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/migrating.md");
const LIMIT: Duration = Duration::from_secs(90);
const PLAIN: &str = "save \"\"\nrepl-diskless-sync-delay 0";

struct Peer {
    program: PathBuf,
    /// The program and its version, such as `Redis 7.0`.
    name: String,
    /// The directive without which the peer cannot read a node's files.
    rdb_version: Option<u8>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Way {
    Replication,
    Snapshot,
    AppendOnlyFile,
    Migrate,
}

async fn start(scratch: &Scratch, name: &str, program: &Path, lines: &str) -> Server {
    ServerSpec::with_file(name, program, &[PLAIN, lines]).start(scratch).await.unwrap()
}

/// Writes data of every type. Fields that expire, and a function, are written if the peer has those.
async fn fill(server: &Server, peer: &Peer) {
    dataset::fill(server.addr()).await.unwrap();
    if !["Redis 6.2", "Redis 7.0", "Redis 7.2"].contains(&&*peer.name) {
        let expire = ["HPEXPIREAT", "hash:small", "4102444800000", "FIELDS", "1", "name"];
        assert_eq!(server.ask::<Vec<i64>>(&expire).await.unwrap(), [1]);
    }
    if peer.name != "Redis 6.2" {
        let code = "#!lua name=lib\nredis.register_function('f', function() return 1 end)";
        let () = server.ask(&["FUNCTION", "LOAD", "REPLACE", code]).await.unwrap();
    }
}

/// Replaces the data with the same data, so that they travel as commands too.
async fn fill_again(server: &Server, peer: &Peer) {
    let () = server.ask(&["FLUSHALL"]).await.unwrap();
    fill(server, peer).await;
}

async fn assert_equal(a: &Server, b: &Server, options: &[&str]) {
    let addresses = [a, b].map(|server| server.addr().to_string());
    ctl([&["verify", &addresses[0], &addresses[1]], options].concat()).await.ends(0, &["[OK]"]);
}

/// Sends the data one way between a node and the peer, and compares them with those of `model`. Returns false if
/// the receiver refuses them.
async fn carries(way: Way, peer: &Peer, is_to_node: bool, node_line: &str, model: &Server) -> bool {
    let (scratch, ours) = (scratch(), node());
    let [(from, from_line), (to, to_line)] = match is_to_node {
        true => [(&peer.program, ""), (&ours, node_line)],
        false => [(&ours, node_line), (&peer.program, "")],
    };
    let keeps = if way == Way::AppendOnlyFile { "appendonly yes" } else { "" };
    let mut sender = start(&scratch, "sender", from, &format!("{from_line}\n{keeps}")).await;
    fill(&sender, peer).await;
    if let Way::Snapshot | Way::AppendOnlyFile = way {
        // A rewrite makes the file hold the data both as a snapshot and as commands.
        if way == Way::AppendOnlyFile {
            let probe = async || sender.ask::<()>(&["BGREWRITEAOF"]).await;
            wait::until("a rewrite begins", LIMIT, probe).await.unwrap();
            let is_done = async || {
                let info = sender.info("persistence").await.unwrap();
                let is_busy =
                    ["aof_rewrite_in_progress", "aof_rewrite_scheduled"].iter().any(|it| info[*it] != "0");
                if is_busy { Err("it runs") } else { Ok(()) }
            };
            wait::until("the rewrite ends", LIMIT, is_done).await.unwrap();
            fill_again(&sender, peer).await;
        } else {
            let () = sender.ask(&["SAVE"]).await.unwrap();
        }
        sender.terminate().await.unwrap();
        let lines = [PLAIN, to_line, keeps, &format!("dir {:?}", sender.dir())];
        let Ok(receiver) = ServerSpec::with_file("receiver", to, &lines).start(&scratch).await else {
            return false;
        };
        // Redis 6.2 does not see the folder in which later programs keep their append-only file.
        if receiver.ask::<u64>(&["DBSIZE"]).await.unwrap() == 0 {
            return false;
        }
        assert_equal(model, &receiver, &[]).await;
        return true;
    }
    let receiver = start(&scratch, "receiver", to, to_line).await;
    let port = receiver.port().to_string();
    if way == Way::Migrate {
        let keys: Vec<Vec<u8>> = sender.ask(&["KEYS", "*"]).await.unwrap();
        let mut migrate = client::cmd(&["MIGRATE", "127.0.0.1", &port, "", "0", "60000", "KEYS"]);
        let mut connection = client::connect(sender.addr(), LIMIT).await.unwrap();
        if migrate.arg(keys).query_async::<()>(&mut connection).await.is_err() {
            return false;
        }
        // MIGRATE sends the time that is left, and not the moment.
        assert_equal(model, &receiver, &["--db", "0", "--no-functions", "--expiry-slack", "5m"]).await;
        return true;
    }
    let () = receiver.ask(&["REPLICAOF", "127.0.0.1", &sender.port().to_string()]).await.unwrap();
    let has_answer = async || match receiver.info("replication").await.unwrap()["master_link_status"].as_str()
    {
        "up" => Ok(true),
        _ if receiver.log().contains("Can't handle RDB format version") => Ok(false),
        _ => Err(receiver.log()),
    };
    if !wait::calmly_until("the snapshot is loaded or refused", LIMIT, has_answer).await.unwrap() {
        return false;
    }
    assert_equal(model, &receiver, &[]).await;
    fill_again(&sender, peer).await;
    dataset::churn(sender.addr(), 200, 1).await.unwrap();
    receiver.catches_up(&sender, LIMIT).await.unwrap();
    assert_equal(&sender, &receiver, &[]).await;
    true
}

/// The cells of the table for the ways in which data travel.
async fn data_cells(peer: &Peer) -> Vec<String> {
    let scratch = scratch();
    let model = start(&scratch, "model", &peer.program, "").await;
    fill(&model, peer).await;
    let mut cells = Vec::new();
    for is_to_node in [true, false] {
        for way in [Way::Replication, Way::Snapshot, Way::AppendOnlyFile, Way::Migrate] {
            let mut cell = "no".to_owned();
            if carries(way, peer, is_to_node, "", &model).await {
                cell = "yes".into();
            } else if let Some(version) = peer.rdb_version
                && carries(way, peer, is_to_node, &format!("rdb-version {version}"), &model).await
            {
                cell = format!("with {version}");
            }
            cells.push(cell);
        }
    }
    cells
}

/// The blocks of commands in a section of the page, one for each numbered step that has any.
fn steps(heading: &str) -> Vec<Vec<String>> {
    let page = std::fs::read_to_string(PAGE).unwrap();
    let section = page.split("\n## ").find(|section| section.starts_with(heading)).unwrap();
    let commands =
        |step: &str| step.lines().filter_map(|line| line.strip_prefix("    ")).map(String::from).collect();
    section.split("\n**").map(commands).filter(|lines: &Vec<String>| !lines.is_empty()).collect()
}

/// A reader of the page, at a shell in which the programs have their usual names.
struct Reader {
    programs: Scratch,
    /// The page's addresses, each with the one that it stands for.
    words: Vec<(String, String)>,
}

impl Reader {
    fn new(peer: &Peer, words: &[(&str, String)]) -> Reader {
        let programs = scratch();
        symlink(&peer.program, programs.path().join("redis-sentinel")).unwrap();
        for name in ["redoubtctl", "redoubt-sentinel"] {
            symlink(binaries::built(name).unwrap(), programs.path().join(name)).unwrap();
        }
        Reader {
            programs,
            words: words.iter().map(|(page, real)| (page.to_string(), real.clone())).collect(),
        }
    }

    fn shell(&self, line: &str) -> Command {
        let line = self.words.iter().fold(line.to_owned(), |line, (page, real)| line.replace(page, real));
        assert!(!line.contains("10.0.0."), "the test does not know an address in `{line}`");
        let mut shell = Command::new("sh");
        let path = format!("{}:{}", self.programs.path().display(), std::env::var("PATH").unwrap());
        shell
            .env_clear()
            .env("PATH", path)
            .env("REDOUBTCTL_CONFIG", "/dev/null")
            .env("REDOUBTCTL_PROBE_TIMEOUT", "5000");
        shell.arg("-c").arg(line).current_dir(self.programs.path()).stdin(Stdio::null()).kill_on_drop(true);
        shell
    }

    /// Types the lines. One that the deployment is not ready for is typed again, but a difference is final.
    async fn types(&self, lines: &[String]) {
        for line in lines {
            let attempt = async || {
                let result = run(&mut self.shell(&format!("echo yes | {line}"))).await;
                assert!(result.code != 3 || !line.starts_with("redoubtctl verify"), "{result:?}");
                if result.code == 0 { Ok(()) } else { Err(format!("{result:?}")) }
            };
            wait::calmly_until(&format!("`{line}` succeeds"), LIMIT, attempt).await.unwrap();
        }
    }

    /// Types the lines that stop a Sentinel, start another on its file, and check that. Returns the new process.
    async fn replaces(&self, sentinel: &Server, lines: &[String]) -> Child {
        let file = sentinel.dir().join("server.conf").display().to_string();
        let local = |line: &String| {
            line.replace("-p 26379", &format!("-p {}", sentinel.port()))
                .replace("/etc/redis/sentinel.conf", &file)
        };
        let [stop, begin, check] = &lines.iter().map(local).collect::<Vec<_>>()[..] else {
            panic!("{lines:?}")
        };
        let id: String = sentinel.ask(&["SENTINEL", "MYID"]).await.unwrap();
        run(&mut self.shell(stop)).await;
        let is_gone = async || std::net::TcpStream::connect(sentinel.addr()).err().ok_or("it listens");
        wait::until("the Sentinel has ended", LIMIT, is_gone).await.unwrap();
        let log = std::fs::File::options().append(true).open(sentinel.dir().join("log")).unwrap();
        let mut shell = self.shell(&format!("exec {}", begin.strip_suffix(" &").unwrap()));
        let process = shell.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap();
        self.types(std::slice::from_ref(check)).await;
        assert_eq!(sentinel.ask::<String>(&["SENTINEL", "MYID"]).await.unwrap(), id);
        process
    }
}

/// The line with which a node can be the master of the peer.
fn line_for(peer: &Peer) -> String {
    if peer.rdb_version == Some(9) { "rdb-version 9".into() } else { String::new() }
}

async fn over_and_back_under_sentinels(peer: &Peer) {
    let links = scratch();
    let sentinel = links.path().join("redis-sentinel");
    symlink(&peer.program, &sentinel).unwrap();
    let binaries = Binaries { node: peer.program.clone(), sentinel };
    let shape = Shape { replicas: 1, down_after_ms: 15_000, ..Shape::usual(binaries) };
    let mut deployment = Deployment::start(&shape, scratch()).await.unwrap();
    deployment.nodes.push(start(deployment.scratch(), "new", &node(), &line_for(peer)).await);
    let model = start(deployment.scratch(), "model", &peer.program, "").await;
    let ([old, other, new], sentinels) = (&deployment.nodes[..], &deployment.sentinels) else {
        unreachable!()
    };
    fill(old, peer).await;
    fill(&model, peer).await;
    let words = [
        ("-h 10.0.0.4 -p 6379", format!("-p {}", new.port())),
        ("10.0.0.1 6379", format!("127.0.0.1 {}", old.port())),
        ("10.0.0.1:6379", old.addr().to_string()),
        ("10.0.0.4:6379", new.addr().to_string()),
        ("10.0.0.1:26379", sentinels[0].addr().to_string()),
    ];
    let (reader, over, back) = (Reader::new(peer, &words), steps("Under Sentinels"), steps("The way back"));
    assert_eq!((over.len(), back.len()), (3, 2));
    let mut processes = Vec::new();

    reader.types(&over[0][..2]).await;
    new.follows(old, LIMIT).await.unwrap();
    reader.types(&over[0][2..]).await;
    for sentinel in sentinels {
        processes.push(reader.replaces(sentinel, &over[1]).await);
    }
    reader.types(&over[2]).await;
    old.follows(new, LIMIT).await.unwrap();
    other.follows(new, LIMIT).await.unwrap();
    assert_equal(&model, new, &[]).await;

    fill_again(new, peer).await;
    for server in [new, &model] {
        let () = server.ask(&["SET", "written", "on the node"]).await.unwrap();
    }
    reader.types(&back[0]).await;
    for sentinel in sentinels {
        processes.push(reader.replaces(sentinel, &back[1]).await);
    }
    assert_eq!(deployment.settled(LIMIT).await.unwrap(), 0);
    assert_equal(&model, old, &[]).await;
}

/// Copies database 0 of `model` into the first master of a cluster, under a hash tag and this prefix.
async fn copy_into(master: &Server, model: &Server, prefix: &str) {
    let (mut from, mut to) = (
        client::connect(model.addr(), LIMIT).await.unwrap(),
        client::connect(master.addr(), LIMIT).await.unwrap(),
    );
    for key in model.ask::<Vec<Vec<u8>>>(&["KEYS", "[^{]*"]).await.unwrap() {
        let name = [format!("{{{}}}{prefix}", key_in(0)).as_bytes(), &key].concat();
        let payload: Vec<u8> = redis::cmd("DUMP").arg(&key).query_async(&mut from).await.unwrap();
        for connection in [&mut from, &mut to] {
            let () =
                redis::cmd("RESTORE").arg(&name).arg(0).arg(&payload).query_async(connection).await.unwrap();
        }
    }
}

async fn cluster_of(peer: &Peer) -> Cluster {
    let shape = cluster::Shape { node_timeout_ms: 15_000, ..cluster::Shape::of(&peer.program, 3, 0) };
    if peer.name != "Redis 6.2" {
        return Cluster::start(&shape, scratch()).await.unwrap();
    }
    // The lab assigns slots with a command that Redis 6.2 lacks.
    let cluster = Cluster::unjoined(&shape, scratch()).await.unwrap();
    for (at, master) in cluster.nodes.iter().enumerate() {
        let slots: Vec<String> = cluster::slots_of(at, 3).map(|slot| slot.to_string()).collect();
        let words = ["CLUSTER", "ADDSLOTS"].into_iter().chain(slots.iter().map(String::as_str));
        let () = master.ask(&words.collect::<Vec<_>>()).await.unwrap();
        let () = master.ask(&["CLUSTER", "SET-CONFIG-EPOCH", &(at + 1).to_string()]).await.unwrap();
    }
    for at in [1, 2] {
        cluster.meet(at).await.unwrap();
    }
    cluster.settled().await.unwrap();
    cluster
}

async fn over_and_back_in_a_cluster(peer: &Peer) {
    let mut cluster = cluster_of(peer).await;
    for _ in 0..3 {
        let added = cluster.add(&node()).await.unwrap();
        if let Some((name, value)) = line_for(peer).split_once(' ') {
            let () = cluster.nodes[added].ask(&["CONFIG", "SET", name, value]).await.unwrap();
        }
    }
    let model = start(cluster.scratch(), "model", &peer.program, "").await;
    let ((old, new), steps) = (cluster.nodes.split_at(3), steps("A Redis Cluster"));
    assert_eq!(steps.len(), 3);
    // Types a step for the first shards, one for each of `masters`, which then have that role.
    let type_step = async |step: usize, masters: &[Server], replicas: &[Server]| {
        for at in 0..masters.len() {
            let words = [
                ("10.0.0.1:7000", old[at].addr().to_string()),
                ("10.0.0.4:7000", new[at].addr().to_string()),
            ];
            Reader::new(peer, &words).types(&steps[step]).await;
            replicas[at].follows(&masters[at], LIMIT).await.unwrap();
        }
        cluster.settled().await.unwrap();
    };
    let copies = ["--match", "{*", "--no-functions"];
    fill(&model, peer).await;
    copy_into(&old[0], &model, "before:").await;

    type_step(0, old, new).await;
    type_step(1, &new[..1], old).await;
    assert_equal(&model, &new[0], &copies).await;

    copy_into(&new[0], &model, "after:").await;
    type_step(2, &old[..1], new).await;
    assert_equal(&model, &old[0], &copies).await;
}

/// Runs all trials with a peer, and compares the result with its row in the page.
async fn check_row(program: PathBuf) {
    let said = run(Command::new(&program).arg("--version")).await.out;
    let version: Vec<&str> = said.split_once("v=").unwrap().1.split('.').take(2).collect();
    let name = format!("{} {}", said.split(' ').next().unwrap(), version.join("."));
    let rdb_version = if name.starts_with("Valkey") { Some(80) } else { (name == "Redis 6.2").then_some(9) };
    let peer = &Peer { program, name, rdb_version };
    let (mut cells, (), ()) =
        tokio::join!(data_cells(peer), over_and_back_under_sentinels(peer), over_and_back_in_a_cluster(peer));
    let typed = if line_for(peer).is_empty() { "yes" } else { "with 9" };
    cells.extend([typed.into(), typed.into()]);

    let (page, start) = (std::fs::read_to_string(PAGE).unwrap(), format!("| {} |", peer.name));
    let row = format!("{start} {} |", cells.join(" | "));
    match page.lines().find(|line| line.starts_with(&start)) {
        Some(old) if std::env::var_os("REDOUBT_WRITE_DOCS").is_some() => {
            std::fs::write(PAGE, page.replace(old, &row)).unwrap();
        }
        Some(old) => assert_eq!(old, row),
        // The system's Redis may be of a version that the page has no row for.
        None => assert!(cells.iter().all(|cell| cell == "yes"), "{row}"),
    }
}

pub fn installed(name: &str) -> PathBuf {
    peers::installed().into_iter().find(|peer| peer.name == name).expect(peers::HINT).program
}

fn older(name: &str) -> PathBuf {
    let program = installed("redis-8.8").with_file_name(name);
    assert!(program.is_file(), "`tests/peers --older` installs {name}");
    program
}

mod with_redis_tools {
    use super::*;

    #[tokio::test]
    async fn with_redis_server_the_way_over_and_back_is_as_the_page_says() {
        check_row(installed("redis-debian")).await;
    }

    #[tokio::test]
    async fn with_peers_the_way_over_from_redis_8_and_back_is_as_the_page_says() {
        check_row(installed("redis-8.8")).await;
    }

    #[tokio::test]
    async fn with_peers_the_way_over_from_valkey_and_back_is_as_the_page_says() {
        check_row(installed("valkey-9.1")).await;
    }

    #[tokio::test]
    #[ignore = "takes minutes"]
    async fn with_older_peers_the_way_over_and_back_is_as_the_page_says() {
        for name in ["redis-7.2", "redis-7.4", "redis-8.6", "valkey-9.0"] {
            check_row(older(name)).await;
        }
    }

    #[tokio::test]
    #[ignore = "takes minutes"]
    async fn with_older_peers_redis_6_needs_an_older_format() {
        check_row(older("redis-6.2")).await;
    }
}
