//! Damage that a member heals by itself, however often it comes and however it is combined.

use std::path::Path;

use redoubt_harness::compare::disks::empty_volume;

use super::*;

fn base_of(node: &Server) -> PathBuf {
    let files = files_under(&node.dir().join("appendonlydir")).unwrap();
    files.into_iter().find(|file| file.to_string_lossy().ends_with(".base.rdb")).unwrap()
}

fn overwrite_start(file: &Path, pattern: &[u8]) {
    let mut bytes = fs::read(file).unwrap();
    bytes.iter_mut().take(512).zip(pattern.iter().cycle()).for_each(|(byte, foreign)| *byte = *foreign);
    fs::write(file, bytes).unwrap();
}

impl Site {
    /// Waits until the set is whole again, and all nodes have all keys.
    async fn heals(&mut self) {
        self.healthy(&["files-damaged"]).await.unwrap();
        self.write().await.unwrap();
        self.check_copies().await.unwrap();
    }
}

async fn foreign_bytes_are_healed(mode: Mode) {
    let mut site = Site::start(mode).await;
    site.write().await.unwrap();
    for (host, pattern) in [(1, &b"\xff"[..]), (2, b"some other text\n")] {
        site.healthy(&["files-damaged"]).await.unwrap();
        site.rig.end(&[host], End::Kill, &mut rand::rng()).await.unwrap();
        let mut damaged = Vec::new();
        for server in site.rig.servers_on(&[host]) {
            let mut files = files_under(server.dir()).unwrap();
            files.retain(|file| {
                file.extension().is_some_and(|ending| ending == "insync" || ending == "state")
            });
            files.iter().for_each(|file| overwrite_start(file, pattern));
            damaged.push((server.dir().to_path_buf(), files));
        }
        site.rig.boot(&[host]).await.unwrap();
        site.heals().await;
        for (folder, files) in damaged {
            let kept = files_under(&folder)
                .unwrap()
                .into_iter()
                .filter(|file| file.to_string_lossy().contains(".damaged-"));
            assert!(!files.is_empty() && kept.count() == files.len(), "{files:?}");
        }
    }
}

#[test]
fn with_netns_and_with_our_sentinel_small_files_with_foreign_bytes_are_healed() {
    in_own_network(
        "healing::with_netns_and_with_our_sentinel_small_files_with_foreign_bytes_are_healed",
        async || {
            foreign_bytes_are_healed(Mode::Sentinel).await;
        },
    );
}

#[test]
fn with_netns_small_files_with_foreign_bytes_are_healed_in_three_shards() {
    in_own_network(
        "healing::with_netns_small_files_with_foreign_bytes_are_healed_in_three_shards",
        async || {
            foreign_bytes_are_healed(Mode::Cluster).await;
        },
    );
}

#[test]
fn with_netns_and_with_our_sentinel_a_node_heals_that_has_lost_its_base_and_its_record() {
    in_own_network(
        "healing::with_netns_and_with_our_sentinel_a_node_heals_that_has_lost_its_base_and_its_record",
        async || {
            let mut site = filled_site().await;
            // The first host has the master.
            for host in [0, 2] {
                site.rig.end(&[host], End::Kill, &mut rand::rng()).await.unwrap();
                let node = &site.rig.nodes()[host];
                fs::write(base_of(node), "").unwrap();
                fs::remove_file(node.dir().join("dump.rdb.insync")).unwrap();
                site.rig.boot(&[host]).await.unwrap();
                site.heals().await;
            }
        },
    );
}

#[test]
fn with_netns_and_with_our_sentinel_a_disk_that_fails_again_and_again_keeps_two_copies() {
    in_own_network(
        "healing::with_netns_and_with_our_sentinel_a_disk_that_fails_again_and_again_keeps_two_copies",
        async || {
            let mut site = filled_site().await;
            let has_copies = async |node: &Server, count: usize| {
                let look = async || {
                    let info = node.info("persistence").await.map_err(|error| error.to_string())?;
                    let is_mended = info["aof_rewrite_in_progress"] == "0"
                        && fs::read(base_of(node)).is_ok_and(|base| base.starts_with(b"REDIS"));
                    let kept = redoubt_wire::damaged::count(node.dir());
                    if is_mended && kept == count {
                        Ok(())
                    } else {
                        Err(format!("{kept} copies, mended: {is_mended}"))
                    }
                };
                wait::until("the node has mended its files", LIMIT, look).await.unwrap();
            };
            for count in [1, 2, 2] {
                site.rig.end(&[2], End::Stop, &mut rand::rng()).await.unwrap();
                overwrite_start(&base_of(&site.rig.nodes()[2]), b"\xff");
                site.rig.boot(&[2]).await.unwrap();
                site.heals().await;
                has_copies(&site.rig.nodes()[2], count).await;
            }
            let node = &site.rig.nodes()[1];
            let () = node.ask(&["CONFIG", "SET", "reread-files-interval", "1"]).await.unwrap();
            for count in [1, 2, 2] {
                overwrite_start(&base_of(node), b"\xff");
                has_copies(node, count).await;
            }
        },
    );
}

#[tokio::test]
async fn with_our_sentinel_a_damaged_master_without_a_set_gives_way_to_a_replica() {
    let mut deployment = crate::under_sentinels(&["appendonly yes"], &[]).await;
    let () = deployment.nodes[0].ask(&["SET", "key", "value"]).await.unwrap();
    for replica in &deployment.nodes[1..] {
        replica.catches_up(&deployment.nodes[0], LIMIT).await.unwrap();
    }
    deployment.sentinels.iter().for_each(|sentinel| sentinel.freeze().unwrap());
    for replica in &mut deployment.nodes[1..] {
        replica.terminate().await.unwrap();
    }
    let master = &mut deployment.nodes[0];
    let () = master.ask(&["CONFIG", "SET", "target-sync-replicas", "1"]).await.unwrap();
    let () = master.ask(&["CONFIG", "REWRITE"]).await.unwrap();
    master.kill().unwrap();
    overwrite_start(&base_of(master), b"\xff");
    master.revive().await.unwrap();
    let is_sick = async || {
        let info = master.info("replication").await.map_err(|error| error.to_string())?;
        if info.get("sickness").is_some_and(|word| word == "data-damaged") {
            Ok(info)
        } else {
            Err(format!("{info:?}"))
        }
    };
    let info = wait::until("the master says that it is sick", LIMIT, is_sick).await.unwrap();
    assert!(!info.contains_key("insync_wanted"));

    deployment.sentinels.iter().for_each(|sentinel| sentinel.thaw().unwrap());
    let says_why = async || {
        let has_said = |sentinel: &Server| sentinel.log().contains("the master's data files are damaged");
        deployment.sentinels.iter().any(has_said).then_some(()).ok_or("none has")
    };
    wait::calmly_until("a Sentinel says why the master waits", LIMIT, says_why).await.unwrap();
    assert!(deployment.nodes[0].ask::<Value>(&["GET", "key"]).await.is_err());

    for replica in &mut deployment.nodes[1..] {
        replica.revive().await.unwrap();
    }
    let has_key = async || match deployment.nodes[0].ask::<Option<String>>(&["GET", "key"]).await {
        Ok(Some(_)) => Ok(()),
        other => Err(format!("{other:?}")),
    };
    wait::calmly_until("the former master has copied its successor", LIMIT, has_key).await.unwrap();
}

#[test]
fn with_netns_a_node_that_has_lost_both_copies_of_its_id_is_added_again_as_the_manual_says() {
    let test =
        "healing::with_netns_a_node_that_has_lost_both_copies_of_its_id_is_added_again_as_the_manual_says";
    in_own_network(test, async || {
        let mut site = Site::start(Mode::Cluster).await;
        site.write().await.unwrap();
        site.healthy(&[]).await.unwrap();
        let node = &site.rig.nodes()[0];
        let (address, id) = (node.addr(), node.ask::<String>(&["CLUSTER", "MYID"]).await.unwrap());
        site.rig.kill_node(address).unwrap();
        site.write().await.unwrap();
        for name in ["nodes.conf", "nodes.conf.insync"] {
            overwrite_start(&site.rig.nodes()[0].dir().join(name), b"\xff");
        }
        site.rig.start_node(address).await.unwrap_err();
        assert!(site.rig.nodes()[0].log().contains("move all its files away, and run `redoubtctl add`"));

        site.rig.kill_node(address).unwrap();
        empty_volume(&site.rig.nodes()[0]).unwrap();
        site.rig.start_node(address).await.unwrap();
        let former = format!("{id}:0");
        let is_named = async || {
            let status = site.ctl(&["status"]).await.out;
            if status.contains(&former) { Ok(()) } else { Err(status) }
        };
        wait::calmly_until("status names the former id", LIMIT, is_named).await.unwrap();
        site.ctl(&["add", &address.to_string(), "--yes"]).await.ends(0, &[]);
        let removal = site.ctl(&["remove", &former, "--yes"]).await;
        assert!(!removal.ends(0, &["have forgotten"]).out.contains("Disable their services"));
        site.check_copies().await.unwrap();
    });
}
