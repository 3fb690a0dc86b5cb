//! States in which the tool could say that all is well, and arguments that it could take for others.

use redoubt_harness::binaries;
use redoubt_harness::cluster::LIMIT;
use redoubt_harness::server::{Server, ServerSpec};
use redoubt_harness::wait;
use redoubt_net::tls::authority::Authority;
use serde_json::Value;
use tokio::process::Command;

use crate::hosts::Hosts;
use crate::{ctl, node, run, scratch};

async fn status(member: &Server) -> Value {
    ctl(["status", &member.addr().to_string(), "--json"]).await.json()
}

async fn finds(member: &Server, name: &str) -> bool {
    status(member).await["findings"].as_array().unwrap().iter().any(|finding| finding["name"] == name)
}

#[tokio::test]
async fn with_our_sentinel_all_programs_and_members_name_one_commit() {
    let hosts = Hosts::default();
    let deployment = hosts.under_sentinels(&[1, 2], &[1, 2, 3], 5000, |_, node| node).await;
    let (sentinel, found) = (&deployment.sentinels[0], status(&deployment.sentinels[0]).await);
    let commit = found["nodes"][0]["commit"].as_str();
    let has_repository = std::fs::exists(concat!(env!("CARGO_MANIFEST_DIR"), "/../.git")).unwrap();
    assert!(commit.is_some() || !has_repository, "{found}");
    assert_eq!(sentinel.info("server").await.unwrap()["redis_git_sha1"], commit.unwrap_or("00000000"));
    for name in ["redoubtctl", "redoubt-node", "redoubt-sentinel"] {
        let said = run(Command::new(binaries::built(name).unwrap()).arg("--version")).await.out;
        assert!(said.starts_with(&format!("{name} {}", env!("CARGO_PKG_VERSION"))), "{said}");
        assert_eq!(said.split_once("(commit ").and_then(|(_, rest)| rest.strip_suffix(")\n")), commit);
    }
}

#[tokio::test]
async fn a_backup_beyond_its_age_is_a_finding_also_after_a_restart() {
    let scratch = scratch();
    let mut server =
        ServerSpec::with_file("node", &node(), &["appendonly yes"]).start(&scratch).await.unwrap();
    let (address, folder) = (server.addr().to_string(), server.dir().join("backups").display().to_string());
    let backup = async |more: &[&str]| ctl([&["backup", &address, &folder], more].concat()).await;
    assert!(status(&server).await["last_backup"].is_null());
    for age in ["0s", "5", "soon", "4000000000d"] {
        backup(&["--max-age", age]).await.ends(2, &["or `none`"]);
    }
    server.ask::<()>(&["REPLCONF", "NOTE", r#"{"event":"stop"}"#]).await.unwrap_err();
    backup(&["--max-age", "1s"]).await.ends(0, &[]);
    backup(&[]).await.ends(0, &[]);
    server.terminate().await.unwrap();
    server.revive().await.unwrap();
    let is_old = async || finds(&server, "backup-old").await.then_some(()).ok_or("it is not");
    wait::calmly_until("the backup is too old", LIMIT, is_old).await.unwrap();
    for age in ["1d", "none"] {
        backup(&["--max-age", age]).await.ends(0, &[]);
        assert!(!finds(&server, "backup-old").await);
    }
    ctl(["status", &address]).await.ends(0, &["The last backup is "]);
    assert_eq!(server.ask::<u64>(&["DBSIZE"]).await.unwrap(), 0);
}

#[test]
fn the_backup_unit_sets_no_age_that_a_weekly_timer_would_exceed() {
    let unit = include_str!("../../configs/systemd/redoubt-backup.service");
    assert!(unit.lines().all(|line| line.starts_with('#') || !line.contains("--max-age")));
}

#[tokio::test]
async fn remove_does_not_wait_for_the_timeout_of_a_dead_hosts_link() {
    let hosts = Hosts::default();
    let adapt = |at: usize, node: ServerSpec| {
        node.line("repl-timeout 3600").line(format!("bind-source-addr 127.0.0.{}", at + 1))
    };
    let deployment = hosts.under_sentinels(&[1, 2, 3], &[1, 2, 4], 30_000, adapt).await;
    let (master, entry) = (&deployment.nodes[0], deployment.sentinels[0].addr().to_string());
    let resyncs = async || master.info("stats").await.unwrap()["sync_partial_ok"].clone();
    let before = resyncs().await;
    deployment.nodes[2].freeze().unwrap();
    ctl(["remove", &entry, "127.0.0.3", "--yes"]).await.ends(0, &["have forgotten"]);
    assert_eq!(master.info("replication").await.unwrap()["connected_slaves"], "1");
    assert_eq!(resyncs().await, before, "the link of the other replica was closed too");
}

#[tokio::test]
async fn a_drained_host_counts_as_gone_and_a_removed_one_can_be_removed_again() {
    let hosts = Hosts::default();
    let in_sync = |_, node: ServerSpec| node.line("target-sync-replicas 1");
    let deployment = hosts.under_sentinels(&[1, 2, 3], &[1, 2, 3], 5000, in_sync).await;
    let entry = deployment.sentinels[0].addr().to_string();
    ctl(["drain", &entry, "127.0.0.2", "--yes"]).await.ends(0, &[]);
    for verb in ["can-stop", "drain"] {
        ctl([verb, &entry, "127.0.0.3", "--yes"]).await.ends(3, &["redoubtctl undrain 127.0.0.2"]);
    }
    ctl(["remove", &entry, "127.0.0.4", "--yes"]).await.ends(0, &["No member knows 127.0.0.4"]);
}

#[tokio::test]
async fn an_advised_command_reaches_the_deployment_that_status_was_asked_about() {
    let deployment = crate::under_sentinels(&[], &[]).await;
    let (entry, file) =
        (deployment.sentinels[0].addr().to_string(), deployment.nodes[0].dir().join("ctl.conf"));
    std::fs::write(&file, format!("address {entry}")).unwrap();
    ctl(["backup", deployment.nodes[0].dir().join("backups").to_str().unwrap(), "--at", &entry])
        .await
        .ends(0, &[]);
    ctl(["status", &entry, "--at", &deployment.nodes[0].addr().to_string()]).await.ends(1, &["differ"]);
    for choice in [&[&entry, "--master-name", "mymaster"][..], &["--config", file.to_str().unwrap()]] {
        deployment.nodes[1].ask::<()>(&["CONFIG", "SET", "timeout", "900"]).await.unwrap();
        let said = ctl([&["status"], choice].concat()).await.out;
        let command = said.split('`').find(|part| part.starts_with("redoubtctl config")).expect(&said);
        ctl(command.split(' ').skip(1).chain(["--yes"])).await.ends(0, &["[OK]"]);
    }
}

#[tokio::test]
async fn the_nodes_cluster_verbs_read_no_file_that_only_the_environment_names() {
    let (_cluster, address, _) = crate::unfinished::backed_up_cluster().await;
    let mut command = Command::new(node());
    command.args(["cluster", "info", &address]).env("REDOUBTCTL_CONFIG", "absent.conf");
    run(&mut command).await.ends(0, &["2 keys"]);
    run(command.args(["--config", "absent.conf"])).await.ends(1, &["absent.conf"]);
}

#[tokio::test]
async fn a_user_with_many_rules_fits_the_terminal() {
    let (scratch, rules) = (scratch(), Vec::from_iter((0..40).map(|at| format!("~prefix{at}:*"))).join(" "));
    let spec = ServerSpec::with_file("node", &node(), &[&format!("user ann on nopass {rules} +@all")]);
    let server = spec.start(&scratch).await.unwrap();
    let said = ctl(["user", &server.addr().to_string(), "list"]).await;
    assert!(said.ends(0, &["~prefix39:*"]).out.lines().all(|line| line.len() <= 100), "{}", said.out);
}

#[tokio::test]
async fn a_renewed_certificate_without_the_peer_name_is_a_finding() {
    let (scratch, authority) = (scratch(), Authority::new("test").unwrap());
    let server = ServerSpec::with_file("node", &node(), &[]).start(&scratch).await.unwrap();
    authority.equip(server.dir(), "host", &["member.example"]).unwrap();
    let line = format!(
        "CONFIG SET tls-port {} tls-replication yes tls-cert-file host.crt tls-key-file host.key \
         tls-ca-cert-file ca.crt tls-expected-peer-name member.example tls-auto-reload-interval 1",
        server.port()
    );
    server.ask::<()>(&Vec::from_iter(line.split(' '))).await.unwrap();
    assert!(!finds(&server, "certificate-unusable").await);
    authority.equip(server.dir(), "host", &["other.example"]).unwrap();
    let is_found = async || finds(&server, "certificate-unusable").await.then_some(()).ok_or("it is not");
    wait::calmly_until("the certificate is a finding", LIMIT, is_found).await.unwrap();
}
