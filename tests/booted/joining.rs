//! A host joins a deployment that has an archive.

use super::archive::SHARED;
use super::deploy::DEPLOY;
use super::site::Site;

/// An ssh that notes after each action, between the lines of `deploy`, whether the new host's archiver runs.
const WATCHER: &str = r#"ssh "$@" || exit
    if ssh -n 10.0.0.4 systemctl -q is-active redoubt-archive; then echo archiver-runs >>steps; fi"#;

booted!(
    #[ignore = "takes minutes"]
    with_booted_systemd_and_with_dpkg_and_with_sshd_a_new_host_has_its_archiver_before_the_next_step,
    async || has_an_early_archiver().await
);

async fn has_an_early_archiver() {
    let mut site = Site::after_make_deb(4).await;
    site.desk(&format!(
        "dpkg -i target/debian/redoubtctl_*.deb; export REDOUBTCTL_PROBE_TIMEOUT=3s
        redoubtctl init --memory 1gb --mode cluster --archive {SHARED} 10.0.0.1 10.0.0.2 10.0.0.3; {DEPLOY}
        redoubtctl init --join redoubt-hosts 10.0.0.4; echo '{WATCHER}' >watcher
        {DEPLOY} --ssh 'sh watcher' >>steps 2>&1 || {{ cat steps; exit 1; }}"
    ))
    .await;
    let said = site.desk("cat steps").await;
    let first = said.split(">>> Step").skip(1).find(|step| step.contains("archiver-runs"));
    assert!(first.is_some_and(|step| step.contains("start the services")), "{said}");
    site.matches().await;
}
