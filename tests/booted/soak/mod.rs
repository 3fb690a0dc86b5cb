//! The soak: two hours in the life of a deployment with a million keys, which the last release has set up.
//!
//! Applications write from before the upgrade until the end. After the upgrade the deployment gets an archive, and then
//! one random fault after the other. Nobody repairs anything: only systemd starts programs again.

mod applications;
mod faults;
mod usage;

use std::time::{Duration, Instant};

use rand::SeedableRng;
use rand::rngs::StdRng;
use redoubt_harness::wait;

use self::applications::Applications;
use self::usage::Usage;
use super::archive::SHARED;
use super::deploy::{CLUSTER, DEPLOY, INSTALL, SENTINELS};
use super::machine::LIMIT;
use super::packages::pack_release;
use super::site::Site;
use crate::repeats::count;

/// The calm between a recovery and the next fault.
const REST: Duration = Duration::from_secs(15);
/// These findings tell of the bad disk and of the copies that were kept. Service and redundancy do not wait for them.
const REPORTS: [&str; 2] = ["files-damaged", "data-set-aside"];
/// Prints the crashes that no fault explains. The watchdog aborts an agent that was made to hang.
const CRASHES: &str = "journalctl -o cat --since -5min | grep -E 'panicked|/(SEGV|BUS|ILL|ABRT)' | grep -v 'agent.*ABRT' || true";
/// Prints the larger files and folders, which explain a disk that has grown. A host's disk does not outlast the test.
const FILES: &str = "du -ak --threshold 1M --max-depth 2 /var/{lib,log}/redoubt 2>&1 || true";

booted!(
    #[ignore = "takes two hours"]
    with_booted_systemd_and_with_dpkg_and_with_sshd_and_with_released_and_with_python_and_with_node_js_sentinels,
    async || soak(SENTINELS).await
);
booted!(
    #[ignore = "takes two hours"]
    with_booted_systemd_and_with_dpkg_and_with_sshd_and_with_released_and_with_python_and_with_node_js_cluster,
    async || soak(CLUSTER).await
);

async fn soak(mode: &str) {
    let duration = Duration::from_secs(60 * count("REDOUBT_SOAK_MINUTES", 120, 120));
    let seed = count("REDOUBT_SOAK_SEED", 1, rand::random());
    println!("REDOUBT_SOAK_SEED={seed}");
    let mut site = Site::after_make_deb(3).await;
    // A crash on the operator's machine shows that one on a host would be seen.
    site.desk("systemd-run -q sh -c 'kill -SEGV $$$$'").await;
    site.terminals[3].repeat(&format!("({CRASHES}) | grep SEGV")).await;
    pack_release(&site.scratch, "released");
    site.desk(&format!(
        "dpkg -i target/debian/old/redoubtctl_*.deb
         redoubtctl init --mode {mode} --memory 2gb 10.0.0.1 10.0.0.2 10.0.0.3; {DEPLOY}/old"
    ))
    .await;
    let (mut applications, start) = (Applications::start(&site).await, Instant::now());
    site.desk(&format!("{INSTALL}; {DEPLOY}")).await;
    // The archive has to reach its steady size within the first quarter.
    site.desk(&format!(
        "redoubtctl init --change redoubt-hosts --archive {SHARED}
         sed -i 's/^keep .*/keep 10m\\nbase-interval 5m/' redoubt-hosts/*/archive.conf; {DEPLOY} --add-new-lines"
    ))
    .await;

    let (mut random, mut usage, mut event) =
        (StdRng::seed_from_u64(seed), Usage::default(), "the upgrade".to_owned());
    for round in 1.. {
        println!("{} {:5} s: {event}", jiff::Timestamp::now().strftime("%T"), start.elapsed().as_secs());
        applications.go_on().await;
        heals(&mut site).await;
        tokio::time::sleep(REST).await;
        usage.sample(&site);
        if start.elapsed() > duration {
            break;
        }
        // Replay the archive before it is pruned.
        if round % 30 == 0 {
            site.desk("redoubtctl archive verify").await;
        }
        event = faults::strike(&mut site, mode, &mut random).await;
    }

    drop(applications);
    println!("{}{usage}", applications::run(&site, "check"));
    for (host, machine) in site.machines[..3].iter().enumerate() {
        println!("The files of 10.0.0.{}, in KiB:\n{}", host + 1, machine.run(&["bash", "-c", FILES]));
    }
    site.desk("sleep 2; moment=@$(date +%s); redoubtctl verify").await;
    site.desk("redoubtctl archive verify").await;
    site.terminals[3].repeat("redoubtctl restore --dry-run --to $moment").await;
    applications::run(&site, "flush");
    site.desk("redoubtctl restore --yes --no-backup --to $moment").await;
    println!("After a FLUSHALL and a restore from the archive:\n{}", applications::run(&site, "check"));
    usage.check();
}

/// Waits until `status` objects to nothing.
async fn heals(site: &mut Site) {
    let look = async || {
        let said = site.desk("sleep 1; redoubtctl status --json 2>/dev/null || true").await;
        let status: serde_json::Value = serde_json::from_str(&said).map_err(|_| said.clone())?;
        let mut findings = status["findings"].as_array().ok_or(said)?.iter();
        let bad_host = format!("10.0.0.{}:", faults::HOST_WITH_BAD_DISK + 1);
        let is_due = |finding: &serde_json::Value| {
            REPORTS.iter().any(|name| finding["name"] == *name)
                && finding["members"].to_string().contains(&bad_host)
        };
        match findings.find(|finding| !is_due(finding)) {
            Some(finding) => Err(finding.to_string()),
            None => Ok(()),
        }
    };
    wait::calmly_until("no person is needed", 3 * LIMIT, look).await.unwrap();
    for machine in &site.machines[..3] {
        assert_eq!(machine.run(&["sh", "-c", CRASHES]), "");
    }
}
