//! Cost follows the change, not the dataset, on the deployments that `init` writes.

use std::fs;
use std::os::unix::fs::FileExt;

use redoubt_harness::compare::disks::{empty_volume, files_under};
use redoubt_harness::compare::results::Mode;
use redoubt_harness::compare::rig::{End, Rig};
use redoubt_harness::server::Server;
use redoubt_harness::{client, wait};

use crate::site::{LIMIT, Site, TAGS};

/// Returns once a field of a node's INFO has this value.
async fn shows(node: &Server, section: &str, name: &str, wanted: &str) {
    let look = async || match node.info(section).await.map(|mut info| info.remove(name)) {
        Ok(Some(value)) if value == wanted => Ok(()),
        other => Err(format!("{other:?}")),
    };
    wait::until(&format!("{} shows {name}:{wanted}", node.name()), LIMIT, look).await.unwrap();
}

async fn logs(node: &Server, text: &str) {
    let look = async || node.log().find(text).ok_or_else(|| node.log());
    wait::until(&format!("{} logs '{text}'", node.name()), LIMIT, look).await.unwrap();
}

async fn configure(node: &Server, name: &str, value: &str) {
    let () = node.ask(&["CONFIG", "SET", name, value]).await.unwrap();
}

/// Makes a node's snapshots take minutes, until the delay is set to 0.
async fn slow_down_snapshots(node: &Server, tag: &str) {
    let mut pairs = vec!["MSET".to_string()];
    pairs.extend((0..1000).flat_map(|number| [format!("{tag}slow{number}"), "1".into()]));
    let () = node.ask(&Vec::from_iter(pairs.iter().map(String::as_str))).await.unwrap();
    configure(node, "rdb-key-save-delay", "200000").await;
}

fn full_syncs(site: &Site) -> usize {
    site.rig.nodes().iter().map(|node| node.log().matches("sync: Finished with success").count()).sum()
}

fn has_file(node: &Server, part: &str) -> bool {
    files_under(node.dir())
        .unwrap()
        .iter()
        .any(|file| file.file_name().unwrap().to_string_lossy().contains(part))
}

/// The indices of the master, its in-sync replica and its spare.
async fn roles(site: &Site) -> [usize; 3] {
    let mut infos = Vec::new();
    for node in site.rig.nodes() {
        infos.push(node.info("replication").await.unwrap());
    }
    let set = &infos.iter().find(|info| info["role"] == "master").unwrap()["insync_set"];
    let mut nodes = [0, 1, 2];
    nodes.sort_by_key(|node| (infos[*node]["role"] != "master", !set.contains(&infos[*node]["insync_copy"])));
    nodes
}

#[tokio::test]
async fn with_our_sentinel_nodes_may_use_huge_pages_and_take_no_snapshots_by_themselves() {
    let mut site = Site::start(Mode::Sentinel).await;
    site.write().await.unwrap();
    for node in site.rig.nodes() {
        assert_eq!(node.ask::<Vec<String>>(&["CONFIG", "GET", "save"]).await.unwrap(), ["save", ""]);
        let status = fs::read_to_string(format!("/proc/{}/status", node.pid().unwrap())).unwrap();
        let own = fs::read_to_string("/proc/self/status").unwrap();
        assert_eq!(status.contains("THP_enabled:\t1"), own.contains("THP_enabled:\t1"));
    }
    site.rig.end(&Rig::HOSTS, End::Stop, &mut rand::rng()).await.unwrap();
    assert!(site.rig.nodes().iter().all(|node| !node.log().contains("DB saved")));
}

#[tokio::test]
async fn with_our_sentinel_the_end_of_the_append_only_file_is_refused_until_there_are_save_points() {
    let mut site = Site::start(Mode::Sentinel).await;
    site.healthy(&[]).await.unwrap();
    let turn_off = ["config", "set", "appendonly", "no", "--dry-run"];
    site.ctl(&turn_off)
        .await
        .ends(0, &["keep nothing on disk", "`redoubtctl config set save 3600 1 300 100`"]);
    site.write().await.unwrap();
    site.ctl(&["config", "set", "appendonly", "no", "--yes"])
        .await
        .ends(1, &["keep nothing on disk", "--allow-loss", "Nothing was changed"]);
    site.ctl(&[&turn_off[..], &["--allow-loss"]].concat()).await.ends(0, &["keep nothing on disk"]);
    site.ctl(&["config", "set", "save", "3600", "1", "300", "100", "--yes"]).await.ends(0, &[]);
    let plan = site.ctl(&turn_off).await;
    assert!(!(plan.ends(0, &[]).out.clone() + &plan.err).contains("keep nothing"));
}

/// Replaces the master by its in-sync replica, which lacks a write that the master and the spare have. `meanwhile` is
/// called with these two before they learn of that.
async fn fail_over_without_tail(site: &mut Site, meanwhile: impl FnOnce([&Server; 2])) -> [usize; 2] {
    let [master, member, spare] = roles(site).await;
    let nodes = site.rig.nodes();
    let (addr, member_name) = (nodes[master].addr(), nodes[member].name().to_string());
    let is_frozen = |server: &&Server| server.name() == member_name || server.name().starts_with("sentinel");
    site.rig.servers_on(&Rig::HOSTS).filter(is_frozen).for_each(|server| server.freeze().unwrap());
    // No socket holds this much, so the in-sync replica cannot get all of it.
    let write =
        tokio::spawn(
            async move { client::ask::<()>(addr, LIMIT, &["SET", "tail", &"x".repeat(12 << 20)]).await },
        );
    let has_tail =
        async || nodes[spare].ask::<bool>(&["EXISTS", "tail"]).await.unwrap().then_some(()).ok_or("no");
    wait::until("the spare has the write", LIMIT, has_tail).await.unwrap();
    site.rig.kill_node(addr).unwrap();
    assert!(write.await.unwrap().is_err());
    meanwhile([master, spare].map(|node| &site.rig.nodes()[node]));
    site.rig.servers_on(&Rig::HOSTS).filter(is_frozen).for_each(|server| server.thaw().unwrap());

    shows(&site.rig.nodes()[member], "replication", "insync_replicas", "1").await;
    site.rig.boot(&Rig::HOSTS).await.unwrap();
    site.write().await.unwrap();
    [master, spare]
}

#[tokio::test]
async fn with_our_sentinel_damage_that_a_node_meets_while_it_goes_back_is_kept_and_reported() {
    for ending in [".base.rdb", ".incr.aof"] {
        let mut site = Site::start(Mode::Sentinel).await;
        site.write().await.unwrap();
        site.healthy(&[]).await.unwrap();
        site.write().await.unwrap();
        let damage = |[_, spare]: [&Server; 2]| {
            let mut files = files_under(&spare.dir().join("appendonlydir")).unwrap();
            files.retain(|file| file.to_string_lossy().ends_with(ending));
            std::fs::File::options()
                .write(true)
                .open(&files[0])
                .unwrap()
                .write_all_at(b"\xff\xff", 60)
                .unwrap();
        };
        let [_, spare] = fail_over_without_tail(&mut site, damage).await;
        let status = site.healthy(&["files-damaged", "data-set-aside"]).await.unwrap();
        site.check_copies().await.unwrap();
        assert!(status["findings"].to_string().contains("files-damaged"), "{ending}");
        assert_eq!(redoubt_wire::damaged::count(site.rig.nodes()[spare].dir()), 1, "{ending}");
    }
}

#[tokio::test]
async fn with_our_sentinel_a_spare_that_is_ahead_of_the_new_master_goes_back_and_continues() {
    let mut site = Site::start(Mode::Sentinel).await;
    site.write().await.unwrap();
    site.healthy(&[]).await.unwrap();
    let before = full_syncs(&site);
    let former = fail_over_without_tail(&mut site, |_| {}).await;
    site.healthy(&[]).await.unwrap();
    site.check_copies().await.unwrap();
    assert_eq!(full_syncs(&site), before);
    for node in former.map(|node| &site.rig.nodes()[node]) {
        assert!(
            node.log().contains("Gone back to offset")
                && has_file(node, ".cut-")
                && !has_file(node, ".aside")
        );
    }
}

/// Ends all hosts at one moment, in each way that keeps the files whole, and while a client writes.
async fn restarts_of_all_need_no_full_synchronisation(mode: Mode) {
    let mut site = Site::start(mode).await;
    site.write().await.unwrap();
    site.healthy(&[]).await.unwrap();
    let before = full_syncs(&site);
    for end in [End::Stop, End::Kill, End::Kill, End::Stop] {
        let writers = Vec::from_iter(site.running().into_iter().map(|addr| {
            tokio::spawn(async move {
                let mut link = client::connect(addr, LIMIT).await?;
                loop {
                    client::cmd(&["SET", "{a}busy", "1"]).exec_async(&mut link).await?;
                }
            })
        }));
        site.write().await.unwrap();
        site.rig.end(&Rig::HOSTS, end, &mut rand::rng()).await.unwrap();
        for writer in writers {
            let ended: redis::RedisResult<()> = writer.await.unwrap();
            ended.unwrap_err();
        }
        site.rig.boot(&Rig::HOSTS).await.unwrap();
        site.check_reads().await.unwrap();
        site.healthy(&[]).await.unwrap();
        assert_eq!(full_syncs(&site), before, "after a {end:?}");
    }
    for addr in site.running() {
        // Only the master of that key takes this.
        let _ = client::ask::<()>(addr, LIMIT, &["DEL", "{a}busy"]).await;
    }
    site.check_copies().await.unwrap();
}

#[tokio::test]
async fn with_our_sentinel_restarts_of_all_need_no_full_synchronisation() {
    restarts_of_all_need_no_full_synchronisation(Mode::Sentinel).await;
}

#[tokio::test]
async fn restarts_of_three_shards_need_no_full_synchronisation() {
    restarts_of_all_need_no_full_synchronisation(Mode::Cluster).await;
}

#[tokio::test]
async fn with_our_sentinel_a_periodic_snapshot_gives_way_to_a_replica_that_the_set_lacks() {
    let mut site = Site::start(Mode::Sentinel).await;
    let [master, member, spare] = roles(&site).await;
    slow_down_snapshots(&site.rig.nodes()[master], "").await;
    configure(&site.rig.nodes()[master], "save", "1 1").await;
    shows(&site.rig.nodes()[master], "persistence", "rdb_bgsave_in_progress", "1").await;
    for replica in [member, spare] {
        site.rig.kill_node(site.rig.nodes()[replica].addr()).unwrap();
    }
    shows(&site.rig.nodes()[master], "replication", "insync_replicas", "0").await;
    empty_volume(&site.rig.nodes()[member]).unwrap();
    site.rig.boot(&[member]).await.unwrap();
    let master = &site.rig.nodes()[master];
    logs(master, "gives way to a replica").await;
    configure(master, "rdb-key-save-delay", "0").await;
    shows(master, "replication", "insync_replicas", "1").await;
}

#[tokio::test]
async fn a_backup_pauses_no_writes_until_all_masters_are_free_at_once() {
    let site = Site::start(Mode::Cluster).await;
    let masters = &site.rig.nodes()[..3];
    for (master, tag) in masters.iter().zip(TAGS) {
        slow_down_snapshots(master, tag).await;
    }
    let begin = async |master: &Server| {
        configure(master, "rdb-key-save-delay", "200000").await;
        master.ask::<String>(&["BGSAVE"]).await.unwrap();
    };
    let end = async |master: &Server| {
        configure(master, "rdb-key-save-delay", "0").await;
        shows(master, "persistence", "rdb_bgsave_in_progress", "0").await;
    };
    begin(&masters[0]).await;
    // Each master begins a snapshot before the one before it ends its own, in both directions.
    let relay = async {
        for [busy, next] in [[0, 1], [1, 2], [2, 0], [0, 2], [2, 1], [1, 0]] {
            begin(&masters[next]).await;
            end(&masters[busy]).await;
            // Give the backup the time to look at the masters.
            tokio::time::sleep(std::time::Duration::from_millis(600)).await;
        }
        for master in masters {
            assert!(!master.ask::<String>(&["INFO", "commandstats"]).await.unwrap().contains("client|pause"));
        }
        end(&masters[0]).await;
    };
    let folder = site.scratch.path().join("backups");
    let words = ["backup", folder.to_str().unwrap(), "--cluster-pause", "2000"];
    tokio::join!(site.ctl(&words), relay).0.ends(0, &[]);
}
