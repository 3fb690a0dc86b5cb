//! A backup with very large values is restored into `init`'s deployment of each mode.

use std::fs;
use std::process::{Command, Stdio};
use std::time::Duration;

use super::{DESK, Site, new_folder, on_a_site};
use crate::large::{alone, fill, tell};
use crate::{Run, ctl, node, repeats};

/// The most memory that the tool may take, whatever the number of keys and the size of their values.
const MOST_KIB: u64 = 200 << 10;

/// The history of writes that each node has. A failover begins a new one.
fn histories(site: &Site, ports: &[u16]) -> Vec<String> {
    let nodes = (1..=3).flat_map(|host| ports.iter().map(move |port| format!("10.0.0.{host}:{port}")));
    let history = |node: String| {
        let info = site.ask(&node, "INFO replication").unwrap();
        info.lines().find(|line| line.starts_with("master_replid:")).unwrap().to_owned()
    };
    nodes.map(history).collect()
}

/// Runs the tool on the operator's host. Returns also its peak of memory, in KiB.
async fn measured(site: &Site, line: &str) -> (Run, u64) {
    let child = site.command(line).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let (status, mut peak_kib) = (format!("/proc/{}/status", child.id().unwrap()), 0);
    let mut ended = std::pin::pin!(child.wait_with_output());
    loop {
        let text = fs::read_to_string(&status).unwrap_or_default();
        let peak = text.lines().find_map(|line| line.strip_prefix("VmHWM:")?.split_whitespace().next());
        peak_kib = peak.map_or(peak_kib, |kib| kib.parse().unwrap());
        if let Ok(output) = tokio::time::timeout(Duration::from_millis(20), &mut ended).await {
            return (output.unwrap().into(), peak_kib);
        }
    }
}

async fn restore_into(site: &mut Site, mode: &str, ports: &[u16]) {
    // The source runs in the test's own namespace.
    assert!(Command::new("ip").args(["link", "set", "lo", "up"]).status().unwrap().success());
    let elements = repeats::count("REDOUBT_RESTORE_ELEMENTS", 50_000, 200_000);
    let (source, folder) =
        (alone(&site.scratch, "source", &node(), &[]).await, site.scratch.path().join("backups"));
    fill(&source, elements, elements / 50).await;
    tell(&source, &format!("DEBUG POPULATE {}", elements / 5)).await;
    let made = ctl(["backup", &source.addr().to_string(), folder.to_str().unwrap(), "--json"]).await;
    let backup = made.ends(0, &[]).json()["backup"].as_str().unwrap().to_owned();
    let snapshot = format!("{backup}/redis-node-127.0.0.1-{}-master.rdb", source.port());
    drop(source);

    let made =
        site.init(&format!("--mode {mode} --memory 16gb --json 10.0.0.1 10.0.0.2 10.0.0.3 --out")).await;
    (0..3).for_each(|host| site.start(host));
    if mode == "cluster" {
        let create = made.json()["commands"]["at_last"][0].as_str().unwrap().replace("sudo redoubtctl ", "");
        site.until(&create, 0, "").await;
    }
    site.healthy().await;
    let before = histories(site, ports);
    let (restored, peak_kib) = measured(site, &format!("restore {backup} --yes")).await;
    println!("{}The restore took at most {peak_kib} KiB.", restored.ends(0, &["[OK] Restored"]).out);
    assert!((1..MOST_KIB).contains(&peak_kib));

    // A node on the operator's host loads the same snapshot by itself.
    let dir = new_folder(site.scratch.path(), "model");
    fs::hard_link(snapshot, dir.join("dump.rdb")).unwrap();
    fs::write(dir.join("redoubtctl.conf"), "address 127.0.0.1:7000\n").unwrap();
    let args = ["--port", "7000", "--save", ""].map(String::from);
    let _model = site.net.host(DESK).start(&node(), &args, &dir, &dir.join("log")).unwrap();
    let [model, target] = [dir, site.folder(0)].map(|it| it.join("redoubtctl.conf").display().to_string());
    site.until(&format!("verify @{model} @{target} --dry-run"), 0, "").await;
    let (verified, peak_kib) =
        measured(site, &format!("verify @{model} @{target} --strict --deliveries")).await;
    println!("{}The comparison took at most {peak_kib} KiB.", verified.ends(0, &["[OK]"]).out);
    assert!((1..MOST_KIB).contains(&peak_kib));
    assert_eq!(histories(site, ports), before);
}

#[test]
#[ignore = "takes minutes"]
fn with_netns_large_values_are_restored_under_sentinels_without_a_failover() {
    on_a_site(
        "setup::large::with_netns_large_values_are_restored_under_sentinels_without_a_failover",
        async |site| restore_into(site, "sentinel", &[6379]).await,
    );
}

#[test]
#[ignore = "takes minutes"]
fn with_netns_large_values_are_restored_into_a_cluster_without_a_failover() {
    on_a_site(
        "setup::large::with_netns_large_values_are_restored_into_a_cluster_without_a_failover",
        async |site| restore_into(site, "cluster", &[6379, 6380]).await,
    );
}
