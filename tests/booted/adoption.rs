//! Hosts that run Redis become Redoubt's with the two commands of the manual, while their clients write.

use super::deploy::INSTALL;
use super::load::Load;
use super::site::Site;
use super::terminal::{commands, section};

booted!(
    #[ignore = "takes minutes"]
    with_booted_systemd_and_with_dpkg_and_with_sshd_and_with_keepalived_three_groups_of_redis_are_adopted,
    async || {
        let mut site = hosts_with_redis("sentinel").await;
        let groups =
            [("queues", "10.0.0.100:6379"), ("cache", "10.0.0.101:6380"), ("sessions", "10.0.0.102:6381")];
        adopt(&mut site, &groups).await;
        let kept = "redoubtctl config get maxmemory-policy --group cache | grep allkeys-lfu
            redoubtctl config get target-sync-replicas --group sessions | grep -E ' 1 +all nodes'
            redis-cli -e -h 10.0.0.100 --user worker --pass worker-secret SET job:1 x";
        site.desk(kept).await;
        site.terminals[0]
            .run("if systemctl is-enabled keepalived || systemctl is-enabled redis-sentinel; then exit 1; fi")
            .await;
    }
);

booted!(
    #[ignore = "takes minutes"]
    with_booted_systemd_and_with_dpkg_and_with_sshd_and_with_keepalived_a_redis_cluster_is_adopted,
    async || {
        let mut site = hosts_with_redis("cluster").await;
        site.desk("redis-cli -a shop-secret --cluster create 10.0.0.{1,2,3}:700{0,1} --cluster-replicas 1 --cluster-yes").await;
        adopt(&mut site, &[("shop", "10.0.0.2:7000 10.0.0.3:7000")]).await;
    }
);

async fn hosts_with_redis(mode: &str) -> Site {
    let mut site = Site::after_make_deb(3).await;
    let path = "PATH=$PATH:/usr/local/src/redoubt/target/peers/path";
    for (at, host) in site.terminals[..3].iter_mut().enumerate() {
        host.run(&format!("{path}; /usr/local/src/redoubt/tests/booted/redis-host {} {mode}", at + 1)).await;
    }
    site.desk(&format!("{path}; {INSTALL}")).await;
    site
}

/// Types the manual's commands while a client writes to each of these groups, at its addresses.
async fn adopt(site: &mut Site, groups: &[(&str, &str)]) {
    let page = section("docs/adopting.md", "Take the hosts over");
    let [adopt, deploy] = Vec::from_iter(commands(&page))[..] else { panic!("{page}") };
    site.terminals[3].repeat(adopt).await;
    let mut loads = Vec::new();
    for (name, addresses) in groups {
        site.desk(&format!("mkdir {name}; echo {name}-secret >{name}/password")).await;
        loads.push(Load::start_with(site, name, &Vec::from_iter(addresses.split(' ')), [0; 3]));
    }
    let killed = format!(
        "setsid {deploy} --yes >first.log 2>&1 &
        until (($(grep -c Replacing first.log) >= 5)); do kill -0 $! || {{ cat first.log; exit 1; }}; sleep 0.2; done; kill -KILL -- -$!"
    );
    site.desk(&format!(": >first.log; {killed}; {deploy} --yes")).await;
    for ((name, _), load) in groups.iter().zip(loads) {
        let (written, longest) = load.stop();
        println!("{name}: {} writes, none lost, longest pause {longest:.0?}", written.iter().sum::<usize>());
    }
    site.terminals[3].repeat("redoubtctl status --strict").await;
    site.matches().await;
}
