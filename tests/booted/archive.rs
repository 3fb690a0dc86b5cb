//! An archive as the manual sets it up and uses it, with `deploy` and the real unit.

use std::path::Path;

use super::deploy::{DEPLOY, INSTALL};
use super::site::Site;

/// A folder that all machines of a site share.
pub const SHARED: &str = "/usr/local/src/packages/archive";
const BUCKET: &str = "s3://bucket/prefix?endpoint=http://10.0.0.4:9000";
/// Starts that bucket's server on the operator's machine.
const SERVER: &str = "export AWS_ACCESS_KEY_ID=made-up-id AWS_SECRET_ACCESS_KEY=made-up-key; mkdir store
    target/debian/weed server -dir=store -ip=10.0.0.4 -master.telemetry=false -master.peers=none -volume.max=50 \
        -master.volumeSizeLimitMB=64 -s3 -s3.port=9000 >store.log 2>&1 &";
const MAKE_BUCKET: &str = r"exec 3<>/dev/tcp/10.0.0.4/8888 && printf 'POST /buckets/bucket/ HTTP/1.0\r\n\r\n' >&3 && grep ' 20[01] ' <&3";
/// Sends a command to each node. Only the master takes a write.
const SEND: &str = "send() { for host in 1 2 3; do REDISCLI_AUTH=$(cat redoubt-hosts/application/password) \
    redis-cli -c -h 10.0.0.$host --tls --cacert redoubt-hosts/ca.crt --user application \"$@\"; done; }";

booted!(
    #[ignore = "takes minutes"]
    with_booted_systemd_and_with_dpkg_and_with_sshd_an_archive_outlasts_all_hosts_under_sentinels,
    async || outlasts_all_hosts("sentinel", SHARED).await
);
booted!(
    #[ignore = "takes minutes"]
    with_booted_systemd_and_with_dpkg_and_with_sshd_an_archive_outlasts_all_hosts_of_a_cluster,
    async || outlasts_all_hosts("cluster", SHARED).await
);
booted!(
    #[ignore = "takes minutes"]
    with_booted_systemd_and_with_dpkg_and_with_sshd_and_with_netns_and_seaweedfs_a_bucket_outlasts_all_hosts,
    async || outlasts_all_hosts("sentinel", BUCKET).await
);

async fn outlasts_all_hosts(mode: &str, url: &str) {
    let mut site = Site::after_make_deb(3).await;
    site.desk(INSTALL).await;
    if url == BUCKET {
        let weed = Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("seaweedfs/bin/weed");
        std::fs::copy(weed, site.scratch.path().join("packages/weed")).unwrap();
        site.desk(SERVER).await;
        site.terminals[3].repeat(MAKE_BUCKET).await;
    }
    site.desk(&format!(
        "{SEND}; redoubtctl init --memory 1gb --mode {mode} 10.0.0.1 10.0.0.2 10.0.0.3; {DEPLOY}"
    ))
    .await;
    site.desk("redoubtctl init --change redoubt-hosts --archive /var/data/not-shared").await;
    site.refuses(DEPLOY, "Mount the shared folder").await;
    site.desk(&format!("redoubtctl init --change redoubt-hosts --archive '{url}'; {DEPLOY}")).await;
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
