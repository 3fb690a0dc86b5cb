//! An archive as the manual sets it up and uses it, with `deploy` and the real unit.

use super::site::Site;

const DEPLOY: &str = "redoubtctl deploy --yes --packages target/debian";
/// A folder that all machines of a site share.
pub const SHARED: &str = "/usr/local/src/packages/archive";
/// Sends a command to each node. Only the master takes a write.
const SEND: &str = "send() { for host in 1 2 3; do REDISCLI_AUTH=$(cat redoubt-hosts/application/password) \
    redis-cli -c -h 10.0.0.$host --tls --cacert redoubt-hosts/ca.crt --user application \"$@\"; done; }";

booted!(
    #[ignore = "takes minutes"]
    with_booted_systemd_and_with_dpkg_and_with_sshd_an_archive_outlasts_all_hosts_under_sentinels,
    async || outlasts_all_hosts("sentinel").await
);
booted!(
    #[ignore = "takes minutes"]
    with_booted_systemd_and_with_dpkg_and_with_sshd_an_archive_outlasts_all_hosts_of_a_cluster,
    async || outlasts_all_hosts("cluster").await
);

async fn outlasts_all_hosts(mode: &str) {
    let mut site = Site::after_make_deb(3).await;
    site.desk("dpkg -i target/debian/redoubtctl_*.deb; export REDOUBTCTL_CONFIG=redoubt-hosts REDOUBTCTL_PROBE_TIMEOUT=3s").await;
    site.desk(&format!(
        "{SEND}; redoubtctl init --memory 1gb --mode {mode} 10.0.0.1 10.0.0.2 10.0.0.3; {DEPLOY}"
    ))
    .await;
    site.desk("redoubtctl init --change redoubt-hosts --archive /var/data/not-shared").await;
    site.refuses(DEPLOY, "Mount the shared folder").await;
    site.desk(&format!("redoubtctl init --change redoubt-hosts --archive {SHARED}; {DEPLOY}")).await;
    site.matches().await;
    site.terminals[3].repeat("redoubtctl archive list").await;

    site.desk("send SET key precious; send FLUSHALL").await;
    site.terminals[3].repeat("redoubtctl archive log FLUSHALL >found").await;
    assert!(site.desk("$(tail -n 1 found) --yes; send GET key").await.contains("precious"));
    site.terminals[3].repeat("redoubtctl archive log DEL --match 'redoubtctl-restore:source'").await;

    for host in &mut site.terminals[..3] {
        host.run("systemctl stop 'redoubt-*'; rm -rf /var/lib/redoubt/* /etc/redoubt/* /etc/systemd/system/redoubt-*").await;
    }
    assert!(!site.desk(&format!("{DEPLOY}; send GET key")).await.contains("precious"));
    site.terminals[3].repeat("redoubtctl archive list >found && grep 'have a gap' found").await;
    assert!(
        site.desk("$(grep -m 1 -o 'redoubtctl restore[^#]*' found) --yes; send GET key")
            .await
            .contains("precious")
    );
}
