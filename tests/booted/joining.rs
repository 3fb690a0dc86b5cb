//! New hosts: one joins a deployment that has an archive, and one has run another server before.

use super::archive::SHARED;
use super::deploy::{DEPLOY, INSTALL};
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

/// A service that stands for the Redis of a distribution.
const FORMER: &str =
    "[Service]\nType=notify\nExecStart=/usr/sbin/sshd -D -p 6379\n[Install]\nWantedBy=multi-user.target";

booted!(
    #[ignore = "takes a minute"]
    with_booted_systemd_and_with_dpkg_and_with_sshd_a_former_server_does_not_take_its_port_back,
    async || replaces_a_former_server().await
);

async fn replaces_a_former_server() {
    let (mut site, advice) = (Site::after_make_deb(3).await, "systemctl disable --now redis-server");
    let start = format!(
        "echo '{FORMER}' >/etc/systemd/system/redis-server.service; systemctl enable --now redis-server"
    );
    site.terminals[2].run(&start).await;
    site.desk(&format!("{INSTALL}; redoubtctl init --memory 1gb --mode sentinel 10.0.0.{{1,2,3}}")).await;
    site.refuses(DEPLOY, advice).await;
    site.terminals[2].run(advice).await;
    site.desk(DEPLOY).await;
    site.power_off(2);
    site.power_on().await;
    site.terminals[2].repeat("redoubtctl status --strict && ! systemctl is-active redis-server").await;
}
