//! Nodes of an in-sync set that are killed, with `appendfsync everysec` and a `runtime-dir`: which copy each is when it
//! returns. `REDOUBT_KILL_ROUNDS=100` runs more rounds of kills under load than the usual few.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use parking_lot::Mutex;
use rand::RngExt;
use redoubt_harness::binaries::Binaries;
use redoubt_harness::cluster::{self, Cluster};
use redoubt_harness::deployment::{Deployment, Shape};
use redoubt_harness::server::{Server, ServerSpec};
use redoubt_harness::{client, wait};
use redoubt_insync::CopyId;
use tokio::task::JoinSet;

use crate::played_disk;
use crate::resync::scratch;
use crate::sick_disk::shows;

const LIMIT: Duration = Duration::from_secs(60);
const LINES: &str =
    "appendonly yes\nappendfsync everysec\nio-threads 3\nruntime-dir run\ntarget-sync-replicas 1";
const FOLDER: &str = "appendonlydir";

pub(crate) async fn deployment(replicas: usize, down_after_ms: u64) -> Deployment {
    deployment_with(replicas, down_after_ms, "").await
}

pub(crate) async fn deployment_with(replicas: usize, down_after_ms: u64, lines: &str) -> Deployment {
    let shape = Shape { replicas, down_after_ms, ..Shape::usual(Binaries::locate(None, None).unwrap()) };
    let scratch = scratch();
    let disk = played_disk::location(&scratch);
    let adapt = |_, node: ServerSpec| node.line(LINES).line(lines).at(disk.clone());
    Deployment::start_adapted(&shape, scratch, adapt, |_, sentinel| sentinel).await.unwrap()
}

/// The node's copy id, once it has loaded its files.
pub(crate) async fn copy_of(node: &Server) -> CopyId {
    let probe = async || {
        let info = node.info("everything").await.map_err(|error| error.to_string())?;
        CopyId::parse(&info["insync_copy"]).filter(|_| info["loading"] == "0").ok_or("it loads".to_owned())
    };
    wait::until("the node has loaded", LIMIT, probe).await.unwrap()
}

async fn offset_of(node: &Server) -> u64 {
    node.info("replication").await.unwrap()["master_repl_offset"].parse().unwrap()
}

pub(crate) async fn set(master: &Server, key: &str) {
    wait::until("a write is acknowledged", LIMIT, async || master.ask::<()>(&["SET", key, "1"]).await)
        .await
        .unwrap();
}

/// Writes new keys to whichever node takes them, for ever, and notes those that were acknowledged.
async fn write(name: usize, nodes: Vec<SocketAddr>, acknowledged: Arc<Mutex<Vec<String>>>) {
    let mut keys = (0_u64..).map(|number| format!("{name}:{number}"));
    for node in nodes.into_iter().cycle() {
        if let Ok(mut link) = client::connect(node, Duration::from_secs(2)).await {
            for key in keys.by_ref() {
                if client::cmd(&["SET", &key, "1"]).query_async::<()>(&mut link).await.is_err() {
                    break;
                }
                acknowledged.lock().push(key);
            }
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test]
async fn any_number_of_processes_may_be_killed_at_once() {
    let mut deployment = deployment(2, 1000).await;
    let (acknowledged, mut writers) = (Arc::new(Mutex::new(Vec::new())), JoinSet::new());
    for name in 0..2 {
        writers.spawn(write(name, deployment.nodes.iter().map(Server::addr).collect(), acknowledged.clone()));
    }
    let writes_go_on = async || {
        let goal = acknowledged.lock().len() + 20;
        let probe = async || if acknowledged.lock().len() >= goal { Ok(()) } else { Err("they do not") };
        wait::until("writes go on", LIMIT, probe).await.unwrap();
    };
    for round in 0..crate::repeats::count("REDOUBT_KILL_ROUNDS", 3, 20) {
        writes_go_on().await;
        // The bits stand for three nodes and three Sentinels.
        let chosen = if round == 0 { 0b111_111 } else { rand::rng().random_range(1..64) };
        println!("round {round} kills {chosen:06b}, after {} writes", acknowledged.lock().len());
        let servers = deployment.nodes.iter_mut().chain(&mut deployment.sentinels).enumerate();
        let victims =
            Vec::from_iter(servers.filter(|(at, _)| chosen >> at & 1 == 1).map(|(_, server)| server));
        for victim in &victims {
            kill(Pid::from_raw(victim.pid().unwrap() as i32), Signal::SIGKILL).unwrap();
        }
        for victim in victims {
            victim.restart().await.unwrap();
        }
    }
    writes_go_on().await;
    writers.shutdown().await;
    let keys = acknowledged.lock().clone();
    let master = &deployment.nodes[deployment.settled(LIMIT).await.unwrap()];
    for keys in keys.chunks(1000) {
        let exists = Vec::from_iter(std::iter::once("EXISTS").chain(keys.iter().map(String::as_str)));
        let found: usize = wait::until("EXISTS", LIMIT, async || master.ask(&exists).await).await.unwrap();
        assert_eq!(found, keys.len());
    }
}

#[tokio::test]
async fn a_cluster_whose_processes_are_all_killed_returns_by_itself() {
    let shape = cluster::Shape::of(&Binaries::locate(None, None).unwrap().node, 1, 2);
    let mut cluster = Cluster::start(&shape.line(LINES), scratch()).await.unwrap();
    let master = &cluster.nodes[cluster.owner(0).await.unwrap()];
    shows(master, "insync_replicas", "1").await;
    set(master, "k").await;
    cluster.nodes.iter_mut().for_each(|node| node.kill().unwrap());
    for node in &mut cluster.nodes {
        node.restart().await.unwrap();
    }
    let answers = async || {
        let owner = &cluster.nodes[cluster.owner(0).await?];
        owner.ask::<u64>(&["EXISTS", "k"]).await
    };
    assert_eq!(wait::until("the shard serves", LIMIT, answers).await.unwrap(), 1);
}

#[tokio::test]
async fn a_master_that_is_killed_while_it_is_alone_returns_by_itself() {
    let mut deployment = deployment(1, 60_000).await;
    let [master, replica] = &mut deployment.nodes[..] else { unreachable!() };
    replica.kill().unwrap();
    set(master, "alone").await;
    let copy = copy_of(master).await;
    for _ in 0..2 {
        master.restart().await.unwrap();
        assert_eq!(copy_of(master).await, copy);
    }
    set(master, "again").await;
    assert_eq!(master.ask::<u64>(&["DBSIZE"]).await.unwrap(), 2);
}

pub(crate) fn last_increment(dir: &Path) -> PathBuf {
    let manifest = fs::read_to_string(dir.join(FOLDER).join("appendonly.aof.manifest")).unwrap();
    dir.join(FOLDER).join(manifest.lines().last().unwrap().split(' ').nth(1).unwrap())
}

/// Cuts off the last byte of the last command, and with it the checksum of its write.
fn cut_last_byte(dir: &Path) {
    let text = fs::read_to_string(last_increment(dir)).unwrap();
    let file = fs::File::options().write(true).open(last_increment(dir)).unwrap();
    file.set_len(text.rfind("\n#SUM:").unwrap() as u64).unwrap();
}

/// The line in which the node notes how far its append-only file is synced.
fn synced_note(node: &Server) -> String {
    let text = fs::read_to_string(node.dir().join("dump.rdb.insync")).unwrap_or_default();
    text.lines().last().and_then(|line| line.rsplit_once(" #")).unwrap_or_default().0.into()
}

/// Waits until the node has noted that its append-only file is sound, and synced beyond `offset`.
async fn synced_beyond(node: &Server, offset: u64) {
    let probe = async || match synced_note(node).strip_prefix("#= sound ").map(str::parse::<u64>) {
        Some(Ok(synced)) if synced > offset => Ok(()),
        _ => Err(synced_note(node)),
    };
    wait::until("the sync is noted", LIMIT, probe).await.unwrap();
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Returns {
    SameCopy,
    WithItsFile,
    NewCopy,
}

async fn restart(node: &mut Server, change: impl FnOnce(&Server)) -> Returns {
    let before = copy_of(node).await;
    node.kill().unwrap();
    change(node);
    node.restart().await.unwrap();
    match copy_of(node).await {
        after if after == before => Returns::SameCopy,
        after if after.has_file_of(before) => Returns::WithItsFile,
        _ => Returns::NewCopy,
    }
}

/// Waits until the replica is in the set, and makes a write, which it has synced when this returns.
pub(crate) async fn write_and_sync(master: &Server, replica: &Server) {
    let copy = copy_of(replica).await.to_string();
    let is_member = async || match master.info("replication").await {
        Ok(info) if info.get("insync_set").is_some_and(|set| set.contains(&copy)) => Ok(()),
        other => Err(format!("{other:?}")),
    };
    wait::until("the replica is in the set", LIMIT, is_member).await.unwrap();
    let offset = offset_of(master).await;
    set(master, "synced").await;
    synced_beyond(replica, offset).await;
}

/// Makes the node's next sync hang, so that later writes are in its file but not synced.
async fn hang_sync(master: &Server, replica: &Server) {
    played_disk::begin(replica, "syncs-hang");
    set(master, "syncing").await;
    shows(replica, "aof_pending_bio_fsync", "1").await;
}

#[tokio::test]
async fn only_a_file_that_reaches_its_mark_passes_for_the_same_copy() {
    let mut deployment = deployment(1, 60_000).await;
    let [master, replica] = &mut deployment.nodes[..] else { unreachable!() };
    write_and_sync(master, replica).await;
    assert_eq!(restart(replica, |_| {}).await, Returns::SameCopy);

    write_and_sync(master, replica).await;
    let () = replica.ask(&["BGREWRITEAOF"]).await.unwrap();
    shows(replica, "aof_rewrite_in_progress", "0").await;
    assert_eq!(restart(replica, |_| {}).await, Returns::SameCopy);

    write_and_sync(master, replica).await;
    let reboot = |node: &Server| fs::remove_dir_all(node.dir().join("run")).unwrap();
    assert_eq!(restart(replica, reboot).await, Returns::WithItsFile);

    write_and_sync(master, replica).await;
    assert_eq!(restart(replica, |node| cut_last_byte(node.dir())).await, Returns::NewCopy);

    write_and_sync(master, replica).await;
    let earlier = fs::read(last_increment(replica.dir())).unwrap();
    write_and_sync(master, replica).await;
    let roll_back = |node: &Server| fs::write(last_increment(node.dir()), earlier).unwrap();
    assert_eq!(restart(replica, roll_back).await, Returns::NewCopy);

    write_and_sync(master, replica).await;
    let swap = |node: &Server| {
        fs::rename(node.dir().join(FOLDER), node.dir().join("own")).unwrap();
        fs::create_dir(node.dir().join(FOLDER)).unwrap();
        for file in fs::read_dir(master.dir().join(FOLDER)).unwrap().map(Result::unwrap) {
            fs::copy(file.path(), node.dir().join(FOLDER).join(file.file_name())).unwrap();
        }
    };
    assert_ne!(restart(replica, swap).await, Returns::SameCopy);
}

#[tokio::test]
async fn a_replica_whose_disk_stalls_leaves_the_set_before_a_write_is_acknowledged() {
    let mut deployment = deployment(1, 60_000).await;
    let [master, replica] = &mut deployment.nodes[..] else { unreachable!() };
    write_and_sync(master, replica).await;
    hang_sync(master, replica).await;
    played_disk::begin(replica, "writes-hang");
    set(master, "unwritten").await;
    assert_eq!(master.info("replication").await.unwrap()["insync_replicas"], "0");
    shows(replica, "sickness", "disk-hangs").await;
    // A new link gives it no new place in the set either, until its disk has caught up.
    let () = replica.ask(&["CLIENT", "KILL", "TYPE", "master"]).await.unwrap();
    replica.catches_up(master, LIMIT).await.unwrap();
    let epoch = async || master.info("replication").await.unwrap().remove("insync_epoch").unwrap();
    let before = epoch().await;
    for _ in 0..20 {
        set(master, "later").await;
    }
    assert_eq!(epoch().await, before);
    played_disk::end(replica, "writes-hang");
    played_disk::end(replica, "syncs-hang");
    shows(master, "insync_replicas", "1").await;
}

#[tokio::test]
async fn kills_of_all_lose_nothing_although_all_disks_stall() {
    for policy in ["everysec", "always"] {
        let mut deployment = deployment_with(1, 60_000, &format!("appendfsync {policy}")).await;
        let [master, replica] = &mut deployment.nodes[..] else { unreachable!() };
        write_and_sync(master, replica).await;
        let copies = [copy_of(master).await, copy_of(replica).await];
        deployment.sentinels.iter().for_each(|sentinel| sentinel.freeze().unwrap());
        if policy == "everysec" {
            hang_sync(master, replica).await;
            hang_sync(master, master).await;
        }
        for node in [&*master, &*replica] {
            played_disk::begin(node, "writes-hang");
        }
        let reply = client::ask::<()>(master.addr(), Duration::from_secs(1), &["SET", "stalled", "1"]).await;
        assert!(reply.is_err(), "{policy}: no file has the write");
        for node in [&mut *master, &mut *replica] {
            node.kill().unwrap();
            for fault in ["writes-hang", "syncs-hang"] {
                let _ = fs::remove_file(node.dir().join(fault));
            }
        }
        master.restart().await.unwrap();
        replica.restart().await.unwrap();
        assert_eq!([copy_of(master).await, copy_of(replica).await], copies, "{policy}");
    }
}

#[tokio::test]
async fn a_master_that_is_alone_holds_back_what_its_disk_does_not_take_and_still_passes_its_data_on() {
    let mut deployment = deployment_with(1, 60_000, "sync-when-alone no").await;
    let [master, replica] = &mut deployment.nodes[..] else { unreachable!() };
    write_and_sync(master, replica).await;
    replica.kill().unwrap();
    set(master, "alone").await;
    hang_sync(master, master).await;
    played_disk::begin(master, "writes-hang");
    let waits = async || match client::ask::<()>(master.addr(), Duration::from_secs(1), &["INCR", "n"]).await
    {
        Err(_) => Ok(()),
        other => Err(format!("{other:?}")),
    };
    wait::calmly_until("a write waits for the disk", LIMIT, waits).await.unwrap();
    replica.restart().await.unwrap();
    replica.catches_up(master, LIMIT).await.unwrap();
    assert_eq!(replica.ask::<u64>(&["EXISTS", "alone", "n"]).await.unwrap(), 2);
}

#[tokio::test]
async fn a_master_whose_write_hangs_keeps_the_replica_that_can_replace_it() {
    let deployment = deployment(1, 3000).await;
    let [master, replica] = &deployment.nodes[..] else { unreachable!() };
    write_and_sync(master, replica).await;
    played_disk::begin(master, "writes-hang");
    let mut writers = JoinSet::new();
    for name in 0..3 {
        writers.spawn(write(name, vec![master.addr()], Arc::default()));
    }
    set(replica, "replaced").await;
    assert_eq!(replica.ask::<u64>(&["EXISTS", "synced"]).await.unwrap(), 1);
}

#[tokio::test]
async fn a_replica_that_takes_over_right_after_its_restart_needs_to_send_no_full_copy() {
    let mut deployment = deployment(1, 3000).await;
    let [master, replica] = &mut deployment.nodes[..] else { unreachable!() };
    write_and_sync(master, replica).await;
    replica.freeze().unwrap();
    master.kill().unwrap();
    replica.restart().await.unwrap();
    set(replica, "promoted").await;
    master.restart().await.unwrap();
    master.follows(replica, LIMIT).await.unwrap();
    assert_eq!(replica.info("stats").await.unwrap()["sync_full"], "0", "{}", replica.log());
}

#[tokio::test]
async fn a_set_that_is_destroyed_takes_only_the_writes_along_that_its_spare_lacks() {
    let mut deployment = deployment(2, 3000).await;
    let [master, first, second] = &mut deployment.nodes[..] else { unreachable!() };
    shows(master, "insync_replicas", "1").await;
    let members = master.info("replication").await.unwrap().remove("insync_set").unwrap();
    let is_first_in = members.contains(&copy_of(first).await.to_string());
    let (member, spare) = if is_first_in { (first, second) } else { (second, first) };
    set(master, "received").await;
    spare.catches_up(master, LIMIT).await.unwrap();
    spare.terminate().await.unwrap();
    set(master, "missed").await;
    master.kill().unwrap();
    member.kill().unwrap();
    spare.restart().await.unwrap();
    let takes_over = async || {
        // An attempt that is refused or under way is made again.
        let _ = deployment.sentinels[0].ask::<()>(&["SENTINEL", "FAILOVER", "mymaster", "ACCEPT-LOSS"]).await;
        spare.ask::<()>(&["SET", "later", "1"]).await
    };
    wait::calmly_until("the spare takes over", LIMIT, takes_over).await.unwrap();
    let values = async || spare.ask::<Vec<Option<u8>>>(&["MGET", "received", "missed"]).await;
    assert_eq!(wait::until("the spare serves", LIMIT, values).await.unwrap(), [Some(1), None]);
}
