//! The layouts of `init` beyond three equal hosts. Each is deployed, and then loses each host while an application writes.

use super::load::Load;
use super::site::Site;
use super::terminal::{commands, section};

const DEPLOY: &str = "redoubtctl deploy --yes --packages target/debian";
const WITNESS: &str =
    "--mode sentinel --data-dir /var/data/redoubt --dns-name redis.test --witness 10.0.0.3 10.0.0.1 10.0.0.2";
const PROXY: &[&str] = &["127.0.0.1:6379"];
/// An address of the clients' network, whose interface has another name on each host.
const VIRTUAL_IP: &[&str] = &["10.0.1.100:6379"];

struct Layout {
    site: Site,
    /// The addresses that the application knows.
    entrance: &'static [&'static str],
    written: [usize; 3],
}

impl Layout {
    async fn init(hosts: usize, options: &str, entrance: &'static [&'static str]) -> Layout {
        let mut site = Site::after_make_deb(hosts).await;
        site.desk("dpkg -i target/debian/redoubtctl_*.deb; export REDOUBTCTL_CONFIG=redoubt-hosts REDOUBTCTL_PROBE_TIMEOUT=3s").await;
        site.desk(&format!("redoubtctl init --memory 1gb {options} --json >made.json")).await;
        Layout { site, entrance, written: [0; 3] }
    }

    async fn until_healthy(&mut self) -> String {
        self.site.terminals.last_mut().unwrap().repeat("redoubtctl status --strict").await
    }

    fn load(&self) -> Load {
        Load::start(&self.site, self.entrance, self.written)
    }

    /// Requires that the application can write, and has lost nothing.
    fn serves(&mut self) {
        let before = self.written;
        while self.written.iter().zip(before).any(|(now, before)| *now == before) {
            let load = self.load();
            std::thread::sleep(std::time::Duration::from_millis(200));
            self.written = load.stop().0;
        }
    }

    /// Types a command and deploys, while the application writes.
    async fn change(&mut self, command: &str) {
        let load = self.load();
        let said = self.site.desk(&format!("{command}; {DEPLOY}")).await;
        assert!(said.contains("No findings") && !said.contains("then has no replica"), "{said}");
        self.written = load.stop().0;
    }

    async fn loses_each_host(&mut self) {
        for host in 0..3 {
            let load = self.load();
            self.until_healthy().await;
            self.site.power_off(host);
            self.written = load.stop().0;
            self.serves();
            println!("without host {}: {:?} writes, none lost", host + 1, self.written);
            if self.entrance == PROXY {
                let read = "timeout 5 openssl s_client -brief -connect 127.0.0.1:6380";
                self.site.terminals.last_mut().unwrap().repeat(read).await;
            }
            self.site.power_on().await;
        }
        self.until_healthy().await;
        self.serves();
    }

    /// Requires that a client which checks the certificate can use the DNS name for this address.
    async fn has_its_name_at(&mut self, address: &str) {
        let checks =
            "-CAfile redoubt-hosts/application/ca.crt -verify_return_error -verify_hostname redis.test";
        self.site
            .desk(&format!("openssl s_client -brief -connect {address}:6379 {checks} -verify_ip {address}"))
            .await;
    }

    async fn has_data_on_the_volumes_and_none_on_the_witness(&mut self) {
        for host in &mut self.site.terminals[..2] {
            host.run("ls /var/data/redoubt/node-6379/appendonlydir/*.manifest").await;
        }
        let running = self.site.terminals[2].run("systemctl list-units -q 'redoubt-*.service'").await;
        assert!(running.contains("redoubt-sentinel") && running.trim().lines().count() == 1, "{running}");
    }
}

booted!(
    with_booted_systemd_and_with_dpkg_and_with_sshd_and_with_haproxy_two_hosts_and_a_witness_serve,
    witness
);

async fn witness() {
    let mut layout = Layout::init(3, &format!("{WITNESS} --haproxy --io-threads 2"), PROXY).await;
    layout.site.desk(&format!("{DEPLOY}; haproxy -D -n 100 -f redoubt-hosts/application/haproxy.cfg")).await;
    layout.has_data_on_the_volumes_and_none_on_the_witness().await;
    layout.loses_each_host().await;
    layout.has_its_name_at("127.0.0.1").await;

    let manual = section("docs/virtual-ip.md", "Add or change it later");
    layout.change(&commands(&manual).next().unwrap().replace("10.0.0.", "10.0.1.")).await;
    layout.entrance = VIRTUAL_IP;
    layout.serves();
    layout.has_its_name_at("10.0.1.100").await;
    layout.site.matches().await;
}

booted!(
    #[ignore = "takes minutes"]
    with_booted_systemd_and_with_dpkg_and_with_sshd_the_address_and_the_witness_change,
    changes
);

async fn changes() {
    let mut layout = Layout::init(5, &format!("{WITNESS} --vip 10.0.1.100/24"), VIRTUAL_IP).await;
    layout.site.desk(DEPLOY).await;
    layout.loses_each_host().await;

    layout.entrance = &["10.0.1.100:6379", "10.0.0.101:6379", "10.0.0.102:6379"];
    layout.change("redoubtctl init --change redoubt-hosts --vip 10.0.0.101/24 --haproxy").await;
    layout.has_its_name_at("10.0.0.101").await;
    layout.site.desk("sed -i s/10.0.0.101/10.0.0.102/ redoubt-hosts/10*/*.{conf,yaml}").await;
    layout.site.refuses(DEPLOY, "Run `redoubtctl cert renew`").await;
    layout.change("redoubtctl cert renew").await;
    for host in &mut layout.site.terminals[..2] {
        let addresses = host.run("ip -brief address").await;
        assert!(!addresses.contains("10.0.1.100") && !addresses.contains("10.0.0.101"), "{addresses}");
    }

    layout.entrance = &["10.0.0.102:6379"];
    layout.site.desk("mv redoubt-hosts lost; redoubtctl rebuild 10.0.0.{3,1,2}; diff -r {lost,redoubt-hosts}/application").await;
    layout.site.matches().await;
    layout.change("redoubtctl cert renew --new-authority").await;
    layout.site.power_off(2);
    layout.change("redoubtctl init --join redoubt-hosts --replaces 10.0.0.3 --witness 10.0.0.4").await;
    layout.change("redoubtctl init --join redoubt-hosts 10.0.0.5").await;
    layout.has_its_name_at("10.0.0.5").await;
    layout.change(&format!("{DEPLOY} --remove 10.0.0.4")).await;
}

booted!(
    #[ignore = "takes minutes"]
    with_booted_systemd_and_with_dpkg_and_with_sshd_three_hosts_have_four_shards,
    shards
);

async fn shards() {
    let options = "--mode cluster --shards 4 --replicas 1 --io-threads 2 --data-dir /var/data 10.0.0.{1,2,3}";
    let mut layout = Layout::init(4, options, &["10.0.0.1:6379", "10.0.0.2:6379"]).await;
    layout.site.desk(DEPLOY).await;
    layout
        .site
        .desk("redoubtctl cluster call 10.0.0.1:6379 CLUSTER INFO | grep -c cluster_size:4 | grep -x 8")
        .await;
    layout.loses_each_host().await;
    layout.change("redoubtctl init --join redoubt-hosts --replaces 10.0.0.3 10.0.0.4").await;
}

booted!(
    #[ignore = "takes minutes"]
    with_booted_systemd_and_with_dpkg_and_with_sshd_and_with_ansible_a_layout_needs_no_deploy,
    without_deploy
);

/// The first host is set up with the commands that `init` prints, and the others by the playbook.
async fn without_deploy() {
    let mut layout = Layout::init(
        3,
        &format!("{WITNESS} --vip 10.0.1.100/24 --archive {}", crate::archive::SHARED),
        VIRTUAL_IP,
    )
    .await;
    let site = &mut layout.site;
    for host in &mut site.terminals[..3] {
        host.run("dpkg -i /usr/local/src/packages/redoubt{,ctl}_*.deb").await;
    }
    let made: serde_json::Value = site.desk("cat made.json").await.parse().unwrap();
    site.desk(made["commands"]["here"][0].as_str().unwrap()).await;
    for command in made["commands"]["on_host"]["10.0.0.1"].as_array().unwrap() {
        site.terminals[0].run(command.as_str().unwrap()).await;
    }
    let create = "sudo -u redoubt redoubtctl archive create";
    assert!(made["commands"].to_string().contains(create));
    site.terminals[0].run(create).await;
    let play = commands(&section("docs/hosts.md", "With Ansible")).next().unwrap().replace("10.0.0.1,", "");
    site.desk(&format!("LC_ALL=C.UTF-8 {play}")).await;
    site.terminals[1].repeat("systemctl is-active redoubt-archive && redoubtctl archive list").await;
    layout.until_healthy().await;
    layout.serves();
    layout.has_data_on_the_volumes_and_none_on_the_witness().await;
    layout.change("redoubtctl cert renew").await;
}

booted!(
    #[ignore = "takes minutes"]
    with_booted_systemd_and_with_dpkg_and_with_sshd_a_cache_returns_without_its_data_folders,
    cache
);

async fn cache() {
    let options = "--mode cluster --cache --simple-login 10.0.0.{1,2,3}";
    let mut layout = Layout::init(3, options, &["10.0.0.1:6379"]).await;
    layout.site.desk(DEPLOY).await;
    layout.site.matches().await;
    for host in &mut layout.site.terminals[..3] {
        host.run("systemctl kill --signal STOP 'redoubt-node@*'; rm -r /var/lib/redoubt").await;
    }
    layout.site.reboot().await;
    layout.site.terminals[3].repeat("redoubtctl status").await;
    layout.serves();
}

booted!(
    #[ignore = "takes minutes"]
    with_booted_systemd_and_with_dpkg_and_with_sshd_three_zones_lose_each_of_them,
    zones
);

async fn zones() {
    let options =
        "--mode cluster --replicas 2 --min-sync-zones 2 10.0.0.1=north 10.0.0.2=south 10.0.0.3=west";
    let mut layout = Layout::init(3, options, &["10.0.0.1:6379", "10.0.0.2:6379"]).await;
    layout.site.desk(&format!("{DEPLOY}; redoubtctl can-stop north")).await;
    layout.loses_each_host().await;
}

booted!(
    #[ignore = "takes minutes"]
    with_booted_systemd_and_with_dpkg_and_with_sshd_a_standby_has_its_own_virtual_ip,
    standby_from_the_start
);

async fn standby_from_the_start() {
    let options = "--mode sentinel --serving-site north --vip 10.0.1.100/24 --standby-vip 10.0.1.101/24 \
                   10.0.0.{1,2,3}=north 10.0.0.{4,5,6}=south";
    let mut layout = Layout::init(6, options, &["10.0.1.100:6379", "10.0.1.101:6379"]).await;
    layout.site.desk(DEPLOY).await;
    for host in [0, 3] {
        let check = "redoubt-vip-hook check >found; ! grep -E 'WARNING|ERROR|run the check again' found";
        layout.site.terminals[host].repeat(check).await;
    }
    layout.switches_and_takes_over().await;
}

booted!(
    #[ignore = "takes minutes"]
    with_booted_systemd_and_with_dpkg_and_with_sshd_a_cluster_gets_a_standby_later,
    standby_of_a_cluster
);

async fn standby_of_a_cluster() {
    gets_a_standby("--mode cluster", &["10.0.0.1:6379", "10.0.0.4:6379"]).await;
}

booted!(
    #[ignore = "takes minutes"]
    with_booted_systemd_and_with_dpkg_and_with_sshd_sentinels_get_a_standby_later,
    standby_under_sentinels
);

async fn standby_under_sentinels() {
    const NODES: &[&str] = &[
        "10.0.0.1:6379",
        "10.0.0.2:6379",
        "10.0.0.3:6379",
        "10.0.0.4:6379",
        "10.0.0.5:6379",
        "10.0.0.6:6379",
    ];
    gets_a_standby("--mode sentinel", NODES).await;
}

async fn gets_a_standby(mode: &str, entrance: &'static [&'static str]) {
    let mut layout = Layout::init(6, &format!("{mode} 10.0.0.{{1,2,3}}"), entrance).await;
    layout.site.desk(DEPLOY).await;
    layout.change("redoubtctl init --join redoubt-hosts --serving-site north 10.0.0.{4,5,6}=south").await;
    layout.switches_and_takes_over().await;

    layout.site.desk(&format!("{DEPLOY} --remove=10.0.0.{{4,5,6}}")).await;
    layout.site.desk(&format!("sed -i /^serving-site/d redoubt-hosts/*/node-*.conf; {DEPLOY}")).await;
    layout.serves();
    let status = layout.site.desk("redoubtctl status").await;
    assert!(!status.contains("serves.") && !status.contains("standby-missing"), "{status}");
}

impl Layout {
    /// The site south serves for a while and is lost. The site north then takes over.
    async fn switches_and_takes_over(&mut self) {
        self.site.matches().await;
        self.change("redoubtctl switch-site --yes south").await;
        self.change(
            "redoubtctl cert renew; redoubtctl restart --yes --command 'ssh {host} systemctl restart {unit}'",
        )
        .await;
        self.serves();
        assert!(self.until_healthy().await.contains("Site south serves."));
        (3..6).for_each(|host| self.site.power_off(host));
        self.site.terminals[6].repeat("(redoubtctl status || true) | grep 'redoubtctl recover'").await;
        self.site.desk("redoubtctl recover --yes").await;
        self.serves();
        self.site.power_on().await;
        self.site.terminals[6].repeat("redoubtctl status | grep 'Site south stands by, and is'").await;
        self.serves();
        self.site.desk(DEPLOY).await;
    }
}
