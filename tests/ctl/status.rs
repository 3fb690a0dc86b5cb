//! `status` and `can-stop`: each planted trouble is named, and its fix ends the finding.

use std::time::{Duration, SystemTime};

use redoubt_harness::cluster::Shape;
use redoubt_harness::deployment::Deployment;
use redoubt_harness::server::{Server, ServerSpec};
use redoubt_harness::wait;
use redoubt_net::tls::authority::Authority;

use crate::hosts::Hosts;
use crate::{Run, ctl};

const LIMIT: Duration = Duration::from_secs(90);
/// The Sentinels' timeout where no test waits for it, so that a stall of the machine causes no failover.
const NEVER_DOWN_MS: u64 = 30_000;
const USERS: [&str; 5] = [
    "user replica on >right +psync +replconf +ping",
    "user nobody on >right -@all",
    "user watcher on >right +info +ping +pubsub +subscribe allchannels",
    "masteruser replica",
    "masterauth right",
];

async fn three_hosts(hosts: &Hosts, down_after_ms: u64, lines: &[&str]) -> Deployment {
    let adapt = |_, node| USERS.iter().chain(lines).copied().fold(node, ServerSpec::line);
    hosts.under_sentinels(&[1, 2, 3], &[1, 2, 3], down_after_ms, adapt).await
}

async fn tell(server: &Server, line: &str) {
    server.ask::<redis::Value>(&line.split(' ').collect::<Vec<_>>()).await.unwrap();
}

/// Waits until `status --strict` fails with this finding, whose text and fix together mention all of `parts`.
async fn finds(entry: &str, name: &str, parts: &[&str]) {
    let look = async || {
        let run = ctl(["status", entry, "--strict", "--json"]).await;
        let fits = |finding: &serde_json::Value| {
            finding["name"] == name
                && parts.iter().all(|part| format!("{} {}", finding["text"], finding["fix"]).contains(part))
        };
        let found = run.code == 3 && run.json()["findings"].as_array().unwrap().iter().any(fits);
        found.then_some(()).ok_or_else(|| format!("{}{}", run.json()["findings"], run.err))
    };
    wait::calmly_until(&format!("status finds {name}"), LIMIT, look).await.unwrap();
}

/// Waits until `status --strict` succeeds, and returns that run.
async fn all_well(entry: &str) -> Run {
    succeeds(&["status", entry, "--strict"]).await
}

async fn succeeds(words: &[&str]) -> Run {
    let look = async || match ctl(words).await {
        run if run.code == 0 => Ok(run),
        run => Err(run.out + &run.err),
    };
    wait::calmly_until(&words.join(" "), LIMIT, look).await.unwrap()
}

#[tokio::test]
async fn any_member_leads_to_all_others() {
    let hosts = Hosts::default();
    let deployment = three_hosts(&hosts, NEVER_DOWN_MS, &[]).await;
    let (nodes, sentinels) = (&deployment.nodes, &deployment.sentinels);
    let by_name = format!("redis://localhost:{}/0", nodes[0].port());
    for entry in [by_name, nodes[2].addr().to_string(), sentinels[1].addr().to_string()] {
        let run = all_well(&entry).await;
        run.ends(0, &["Master mymaster under Sentinels", "[OK] No findings", "Replication is asynchronous"]);
        for (member, role) in
            nodes.iter().zip(["master", "replica", "replica"]).chain(sentinels.iter().zip(["sentinel"; 3]))
        {
            let start = [member.addr().to_string(), role.to_owned()];
            let rows = run.out.lines().filter(|line| line.split_whitespace().take(2).eq(&start));
            assert_eq!(rows.count(), 1, "{start:?} in {}", run.out);
        }
        assert!(!run.out.contains("localhost"), "{}", run.out);
    }
    let entry = sentinels[0].addr().to_string();
    ctl(["status", &entry, "--master-name", "other"])
        .await
        .ends(1, &["no master named other. It watches mymaster."]);
    ctl(["status"]).await.ends(1, &["No member is named"]);
    let as_watcher = ctl(["status", "--strict", &format!("redis://watcher:right@{entry}")]).await;
    as_watcher.ends(3, &["(not-checked)", "CONFIG GET"]);
}

#[tokio::test]
async fn troubles_of_settings_and_users_are_named_with_fixes_that_work() {
    let hosts = Hosts::default();
    let deployment = three_hosts(&hosts, NEVER_DOWN_MS, &[]).await;
    let ([master, replica, _], sentinel) = (&deployment.nodes[..], &deployment.sentinels[0]) else {
        panic!("three nodes")
    };
    let entry = sentinel.addr().to_string();
    let troubles = [
        (
            replica,
            "CONFIG SET masterauth wrong",
            "masterauth-wrong",
            "next connection",
            "CONFIG SET masterauth right",
        ),
        (
            master,
            "CONFIG SET masterauth wrong",
            "masterauth-wrong",
            "after a failover",
            "CONFIG SET masterauth right",
        ),
        (master, "ACL SETUSER app on >x", "user-missing", "user copy app", "ACL DELUSER app"),
        (
            replica,
            "ACL SETUSER nobody >other",
            "users-differ",
            "user copy nobody",
            "ACL SETUSER nobody <other",
        ),
        (replica, "CONFIG SET timeout 900", "settings-differ", "config set timeout", "CONFIG SET timeout 0"),
        (master, "CLIENT PAUSE 600000 WRITE", "master-refuses", "CLIENT UNPAUSE", "CLIENT UNPAUSE"),
        (master, "CONFIG SET maxmemory 1", "memory-full", "refuses writes", "CONFIG SET maxmemory 0"),
        (
            master,
            "CONFIG SET min-replicas-to-write 3",
            "master-refuses",
            "lower",
            "CONFIG SET min-replicas-to-write 0",
        ),
        (
            replica,
            "CONFIG SET maxclients 7",
            "clients-near-limit",
            "maxclients",
            "CONFIG SET maxclients 10000",
        ),
        (
            sentinel,
            "SENTINEL SET mymaster quorum 3",
            "sentinel-settings-differ",
            "quorum",
            "SENTINEL SET mymaster quorum 2",
        ),
        (
            sentinel,
            "SENTINEL SET mymaster vip 127.0.0.99",
            "virtual-ip-astray",
            "nowhere",
            "SENTINEL SET mymaster vip ",
        ),
    ];
    for (member, plant, name, part, fix) in troubles {
        all_well(&entry).await;
        tell(member, plant).await;
        finds(&entry, name, &[part]).await;
        tell(member, fix).await;
    }
    all_well(&entry).await;

    tell(replica, "CONFIG SET masterauth wrong").await;
    tell(replica, "CLIENT KILL TYPE master").await;
    finds(&entry, "replica-detached", &[&replica.addr().to_string(), "masterauth"]).await;
    tell(replica, "CONFIG SET masterauth right").await;
    all_well(&entry).await;
}

#[tokio::test]
async fn troubles_of_disks_and_certificates_are_named_with_fixes_that_work() {
    let hosts = Hosts::default();
    let mut deployment = three_hosts(&hosts, NEVER_DOWN_MS, &["save 3600 1"]).await;
    let entry = deployment.sentinels[0].addr().to_string();
    let master = &deployment.nodes[0];
    tell(master, "SET key value").await;

    // Otherwise a replica takes over, and the outage may be over before it is seen.
    ctl(["pause", &entry, "--yes"]).await.ends(0, &[]);
    let snapshot = master.dir().join("dump.rdb");
    drop(std::fs::remove_file(&snapshot));
    std::fs::create_dir_all(snapshot.join("in the way")).unwrap();
    tell(master, "BGSAVE").await;
    finds(&entry, "disk-fails", &["refuses writes", "BGSAVE"]).await;
    ctl(["status", &entry]).await.ends(3, &["Clients are refused."]);
    std::fs::remove_dir_all(&snapshot).unwrap();
    tell(master, "BGSAVE").await;
    ctl(["resume", &entry, "--yes"]).await.ends(0, &[]);
    all_well(&entry).await;

    let authority = Authority::new("test").unwrap();
    authority.equip(master.dir(), "host", &[]).unwrap();
    let soon = SystemTime::now() + Duration::from_secs(5 * 86_400 + 3600);
    authority.issue_until("host", &[], soon).unwrap().write(master.dir(), "host").unwrap();
    let files = "tls-cert-file host.crt tls-key-file host.key tls-ca-cert-file ca.crt";
    tell(master, &format!("CONFIG SET tls-port {} {files}", master.port())).await;
    finds(&entry, "certificate-expires", &["in 5 days"]).await;
    authority.equip(master.dir(), "host", &[]).unwrap();
    tell(master, &format!("CONFIG SET {files}")).await;
    all_well(&entry).await;

    // The master may have handed over while it could not save.
    let info: String = deployment.nodes[1].ask(&["INFO", "replication"]).await.unwrap();
    let replica = &mut deployment.nodes[if info.contains("role:master") { 2 } else { 1 }];
    for line in ["CONFIG SET replica-read-only no", "SET own value", "CONFIG SET replica-read-only yes"] {
        tell(replica, line).await;
    }
    finds(&entry, "replica-differs", &["move its data files away"]).await;
    replica.kill().unwrap();
    let files = std::fs::read_dir(replica.dir()).unwrap().map(|file| file.unwrap().path());
    files
        .filter(|file| file.to_string_lossy().contains("dump.rdb"))
        .for_each(|file| std::fs::remove_file(file).unwrap());
    let aside = replica.dir().join("dump.rdb.aside");
    std::fs::copy(&snapshot, &aside).unwrap();
    replica.restart().await.unwrap();
    finds(&entry, "data-set-aside", &["dump.rdb.aside", "restore FILE --merge"]).await;
    std::fs::remove_file(aside).unwrap();
    all_well(&entry).await;
}

#[tokio::test]
async fn the_password_goes_only_to_a_server_with_the_name_of_a_member() {
    let (scratch, authority) = (crate::scratch(), Authority::new("test").unwrap());
    let server = ServerSpec::with_file("node", &crate::node(), &[]).start(&scratch).await.unwrap();
    authority.equip(server.dir(), "host", &["shop.example"]).unwrap();
    let port = redoubt_harness::ports::PortLease::take_with_bus().unwrap();
    let files = "tls-cert-file host.crt tls-key-file host.key tls-ca-cert-file ca.crt tls-auth-clients no";
    tell(&server, &format!("CONFIG SET tls-port {} {files}", port.port())).await;
    for (name, code) in [("member.example", 1), ("shop.example", 0)] {
        let (file, port) = (server.dir().join("ctl.conf"), port.port());
        let lines = format!(
            "address 127.0.0.1:{port}\npassword secret\ntls yes\ncacert ca.crt\nexpected-peer-name {name}"
        );
        std::fs::write(&file, lines).unwrap();
        ctl(["status", "--config", file.to_str().unwrap()]).await.ends(code, &[]);
        let copy = scratch.path().join("copy.crt");
        std::fs::copy(server.dir().join("ca.crt"), &copy).unwrap();
        for (flag, path) in [("--cacert", &*copy), ("--cacertdir", scratch.path())] {
            ctl(["status", "--config", file.to_str().unwrap(), "--tls", flag, path.to_str().unwrap()])
                .await
                .ends(code, &[]);
        }
        assert_eq!(server.info("commandstats").await.unwrap().contains_key("cmdstat_auth"), code == 0);
    }
}

#[tokio::test]
async fn members_that_are_down_are_named_and_keep_other_hosts_from_stopping() {
    let hosts = Hosts::default();
    let mut deployment = three_hosts(&hosts, NEVER_DOWN_MS, &[]).await;
    let entry = deployment.sentinels[0].addr().to_string();
    succeeds(&["can-stop", &entry, "127.0.0.1"]).await.ends(0, &["127.0.0.1 may stop", "takes a failover"]);
    ctl(["can-stop", &entry, "10.9.9.9"]).await.ends(1, &["no member on 10.9.9.9", "127.0.0.3"]);

    deployment.nodes[2].kill().unwrap();
    deployment.sentinels[2].kill().unwrap();
    finds(&entry, "member-down", &[&deployment.nodes[2].addr().to_string(), "Start it"]).await;
    ctl(["can-stop", &entry, "127.0.0.1"]).await.ends(3, &["only 1 of 3 Sentinels"]);
    succeeds(&["can-stop", &entry, "127.0.0.3"]).await;
    deployment.sentinels[1].kill().unwrap();
    finds(&entry, "no-quorum", &["needs 2 Sentinels"]).await;
    deployment.sentinels[0].kill().unwrap();
    finds(&deployment.nodes[0].addr().to_string(), "no-sentinel", &["Start three Sentinels"]).await;
    ctl(["status", &entry]).await.ends(1, &["Could not connect"]);
    for member in deployment.sentinels.iter_mut().chain(&mut deployment.nodes) {
        member.revive().await.unwrap();
    }
    all_well(&entry).await;

    tell(&deployment.nodes[1], "CONFIG SET requirepass other").await;
    finds(&entry, "login-refused", &["same users and passwords"]).await;
    ctl(["can-stop", &entry, "127.0.0.2"]).await.ends(3, &["could not be checked"]);
    deployment.nodes[1].restart().await.unwrap();
    all_well(&entry).await;

    // The first address hangs, so the survey has to begin at the second.
    let hung = [&deployment.nodes[0], &deployment.sentinels[1]];
    hung.iter().for_each(|member| member.freeze().unwrap());
    let run = ctl(["status", &format!("{},{entry}", hung[1].addr())]).await;
    hung.iter().for_each(|member| member.thaw().unwrap());
    run.ends(3, &["(master-down)", "(member-down)", "does not answer in time"]);
}

#[tokio::test]
async fn a_sentinel_with_a_wrong_login_and_a_blocked_set_are_named() {
    let hosts = Hosts::default();
    let mut deployment = three_hosts(&hosts, 5000, &["target-sync-replicas 2"]).await;
    let entry = deployment.sentinels[0].addr().to_string();
    assert!(!all_well(&entry).await.ends(0, &["in sync"]).out.contains("asynchronous"));

    tell(&deployment.sentinels[1], "SENTINEL SET mymaster auth-user nobody auth-pass right").await;
    finds(&entry, "sentinel-cut-off", &[&deployment.sentinels[1].addr().to_string(), "auth-pass"]).await;
    tell(&deployment.sentinels[1], "SENTINEL SET mymaster auth-user default").await;
    all_well(&entry).await;

    let master = deployment.settled(LIMIT).await.unwrap();
    tell(&deployment.nodes[master], "CONFIG SET target-sync-replicas 3").await;
    finds(&entry, "set-incomplete", &["2 of 3", "lower `target-sync-replicas`"]).await;
    tell(&deployment.nodes[master], "CONFIG SET target-sync-replicas 2").await;
    all_well(&entry).await;

    deployment.sentinels[1..].iter_mut().for_each(|sentinel| sentinel.kill().unwrap());
    deployment.nodes[(master + 1) % 3].kill().unwrap();
    finds(&entry, "set-blocked", &["Start the members"]).await;
    for member in deployment.sentinels.iter_mut().chain(&mut deployment.nodes) {
        member.revive().await.unwrap();
    }
    all_well(&entry).await;
}

#[tokio::test]
async fn a_host_with_all_sentinels_or_all_copies_is_named() {
    let hosts = Hosts::default();
    let deployment = hosts.under_sentinels(&[1, 1], &[2, 2, 2], NEVER_DOWN_MS, |_, node| node).await;
    let entry = deployment.sentinels[0].addr().to_string();
    finds(&entry, "host-stops-service", &["127.0.0.2", "no Sentinel would be left", "three hosts"]).await;
    finds(&entry, "host-costs-data", &["127.0.0.1", "no other node has all the data"]).await;
    succeeds(&["status", &entry]).await;
}

#[tokio::test]
async fn troubles_of_a_cluster_are_named_with_fixes_that_work() {
    let hosts = Hosts::default();
    let shape = Shape { node_timeout_ms: 15_000, ..Shape::of(&crate::node(), 3, 1) };
    let mut cluster = hosts.cluster(&shape, &[1, 2, 3, 2, 3, 1]).await;
    let entry = cluster.nodes[4].addr().to_string();
    all_well(&entry).await.ends(0, &["Cluster of 6 nodes", "SLOTS"]);

    tell(&cluster.nodes[0], &format!("CLUSTER SETSLOT 7 MIGRATING {}", cluster.id(1).await.unwrap())).await;
    finds(&entry, "slots-open", &["redoubtctl cluster fix"]).await;
    ctl(["cluster", "fix", &entry, "--yes"]).await.ends(0, &[]);
    all_well(&entry).await;

    for node in cluster.nodes.iter().rev() {
        // A node may have heard from the owner that the slot is free.
        drop(node.ask::<()>(&["CLUSTER", "DELSLOTS", "8"]).await);
    }
    finds(&entry, "slots-uncovered", &["[8]", "redoubtctl cluster fix"]).await;
    finds(&entry, "cluster-down", &[]).await;
    ctl(["cluster", "fix", &entry, "--yes"]).await.ends(0, &[]);
    all_well(&entry).await;

    tell(&cluster.nodes[1], "CONFIG SET min-replicas-to-write 9").await;
    ctl(["cluster", "check", &entry]).await.ends(1, &["refuses writes"]);
    tell(&cluster.nodes[1], "CONFIG SET min-replicas-to-write 0").await;

    cluster.nodes[3].kill().unwrap();
    finds(&entry, "host-costs-data", &["127.0.0.1", "Fix the findings above"]).await;
    ctl(["can-stop", &entry, "127.0.0.1"]).await.ends(3, &["no replica could take over"]);
    cluster.nodes[3].revive().await.unwrap();
    all_well(&entry).await;
}
