//! The manual's way to a deployment on three hosts, as a reader types it: every command is read from the manual and run,
//! in the order in which it appears there, on machines that boot for it.

use std::fs;

use futures_util::future::join_all;
use redoubt_harness::netns::Host;
use redoubt_harness::wait;
use redoubt_manual::check_output;

use super::machine::{LIMIT, as_root, sources};
use super::site::Site;
use super::terminal::{On, blocks, commands, section};

const START: &str = "docs/getting-started.md";
const INSTALL: &str = "Install the packages";
const SENTINELS: &str = "Three hosts under Sentinels";
const CLUSTER: &str = "Three hosts as a cluster";
const HOSTS: usize = 3;
/// The operator's machine, which follows the hosts.
const YOURS: usize = HOSTS;
const STATUS: &str = "sudo redoubtctl status --strict";

impl Site {
    /// Boots, and installs the packages as the manual does after `make deb`.
    async fn with_packages() -> Site {
        let mut site = Site::after_make_deb(HOSTS).await;
        site.follow(START, INSTALL).await;
        site
    }

    /// Types a section of the manual, and returns its output.
    async fn follow(&mut self, page: &str, heading: &str) -> String {
        let mut shown = String::new();
        for (on, block) in blocks(page, heading) {
            shown += &self.run(on, &block).await;
        }
        shown
    }

    /// Types a block on the machines it is meant for. The commands that only look are repeated until they find no fault.
    async fn run(&mut self, on: On, block: &str) -> String {
        let terminals = match on {
            On::EachHost => &mut self.terminals[..HOSTS],
            On::FirstHost => &mut self.terminals[..1],
            On::YourMachine => &mut self.terminals[YOURS..],
        };
        let looks = block.lines().all(|line| line.contains(" status") || line.ends_with(" check"));
        let shown = join_all(terminals.iter_mut().map(async |terminal| match looks {
            true => terminal.repeat(&block.trim_end().replace('\n', " && ")).await,
            // The reader agrees to each plan.
            false => terminal.run(&block.replace("redoubtctl deploy", "echo yes | redoubtctl deploy")).await,
        }));
        let shown = shown.await.join("---\n");
        println!("{on:?}:\n{block}{shown}");
        shown
    }

    /// Runs those commands of the proxy's page that begin with `start`, in the applications' folder. The terminal may be busy.
    fn with_proxy(&self, start: &str) -> String {
        let page = section("docs/proxy.md", "Run it");
        let lines = Vec::from_iter(commands(&page).filter(|line| line.starts_with(start))).join("; ");
        self.machines[YOURS].run(&["sh", "-ec", &format!("cd /tmp/redoubt-hosts/application; {lines}")])
    }

    /// The host that holds the virtual IP, once the deployment has no finding.
    async fn holder(&mut self) -> usize {
        let said = self.terminals[0].repeat(STATUS).await;
        let holds = |host: &Host| said.contains(&format!("10.0.0.100 is held by {}.", host.address));
        self.net.hosts().iter().position(holds).unwrap_or_else(|| panic!("{said}"))
    }

    /// The outages that the manual's loop has reported.
    fn outages_ms(&self) -> Vec<u64> {
        let shown = self.terminals[YOURS].shown();
        let told = shown.lines().filter_map(|line| line.split_once(" nobody answered for "));
        told.filter_map(|(_, for_how_long)| for_how_long.strip_suffix(" ms")?.parse().ok()).collect()
    }

    /// Waits until the manual's loop has written through the virtual IP.
    async fn beats(&self) {
        let get = "cd /tmp/redoubt-hosts/application && REDISCLI_AUTH=$(cat password) \
                   timeout 10 redis-cli --tls --cacert ca.crt --user application -h 10.0.0.100 GET beats";
        let beats = async || {
            let said = self.machines[YOURS].try_run(&["sh", "-c", get])?;
            said.trim().parse::<u64>().map_err(|_| said)
        };
        let before = wait::calmly_until("the loop writes", LIMIT, beats).await.unwrap();
        wait::calmly_until("it goes on writing", LIMIT, async || match beats().await? {
            now if now > before => Ok(()),
            now => Err(now.to_string()),
        })
        .await
        .unwrap();
    }
}

#[test]
fn the_manual_needs_only_init_and_deploy_and_the_readme_has_the_same() {
    for mode in [SENTINELS, CLUSTER] {
        let [(On::YourMachine, block)] = &blocks(START, mode)[..] else { panic!("{mode} has more to type") };
        assert!(block.lines().map(|line| line.split(' ').nth(1).unwrap()).eq(["init", "deploy"]), "{block}");
    }
    let manual = fs::read_to_string(sources().join(START)).unwrap();
    let readme = section("README.md", "Run it on three hosts");
    for command in commands(&readme).map(|line| line.split('#').next().unwrap().trim_end()) {
        assert!(commands(&manual).any(|line| line == command), "{START} lacks: {command}");
    }
}

#[test]
fn with_booted_systemd_and_with_dpkg_and_with_sshd_sentinels_are_set_up_and_fail_over_as_typed() {
    as_root(
        "recipe::with_booted_systemd_and_with_dpkg_and_with_sshd_sentinels_are_set_up_and_fail_over_as_typed",
        sentinels,
    );
}

async fn sentinels() {
    let mut site = Site::with_packages().await;
    check_output(START, "deploy", &site.follow(START, SENTINELS).await);
    site.desk("echo 'lease-ms: [' >>redoubt-hosts/10.0.0.1/vip-hook.yaml").await;
    site.refuses("redoubtctl deploy --yes", "vip-hook.yaml").await;
    site.desk("sed -i '$d' redoubt-hosts/10.0.0.1/vip-hook.yaml").await;
    site.matches().await;
    // An edit that locks applications out reaches one host, which takes it back.
    site.desk("sed -i 's/^user application on/user application off/' redoubt-hosts/*/node-6379.conf").await;
    site.refuses("redoubtctl deploy --yes", "An application cannot connect").await;
    site.desk("sed -i 's/^user application off/user application on/' redoubt-hosts/*/node-6379.conf").await;
    site.matches().await;
    site.follow(START, "Connect an application").await;
    site.follow(START, "Before you rely on it").await;
    site.desk("sudo apt install -y /usr/local/src/packages/redoubt-proxy_*.deb").await;
    site.with_proxy("sudo ");
    // A second proxy comes and goes beside the first.
    site.desk("sudo cp -a /etc/redoubt-proxy/mymaster /etc/redoubt-proxy/second").await;
    site.desk("sudo sed -i 's/^port 6379/port 6380/' /etc/redoubt-proxy/second/proxy.conf").await;
    site.desk("sudo systemctl start redoubt-proxy@second && sudo systemctl stop redoubt-proxy@second").await;
    site.desk("test -d /run/redoubt-proxy").await;
    let visits: u64 = site.with_proxy("REDISCLI_AUTH").trim().parse().unwrap();
    site.terminals[1].run("systemctl is-enabled redoubt-backup.timer").await;
    let nightly = section("docs/backups.md", "Every night");
    let nightly = Vec::from_iter(commands(&nightly).take_while(|line| *line != "[Service]")).join("\n");
    site.terminals[1].run(&nightly).await;
    site.terminals[1]
        .run("systemctl is-active redoubt-backup.timer && ls /var/lib/redoubt-backups/*/backup.json")
        .await;
    let mut killed = false;
    for (on, block) in blocks("docs/virtual-ip.md", "Set it up, and test a failover") {
        if block.contains("INCR beats") {
            site.terminals[YOURS].begin(&block);
            site.beats().await;
        } else if block.contains("systemctl kill") {
            assert_eq!(site.holder().await, 0);
            let before = site.outages_ms().len();
            site.run(on, &block).await;
            let is_told = async || (site.outages_ms().len() > before).then_some(()).ok_or("it does not");
            wait::calmly_until("the loop tells of the outage", LIMIT, is_told).await.unwrap();
            killed = true;
        } else {
            site.run(on, &block).await;
        }
    }
    let holder = site.holder().await;
    assert!(killed && holder != 0, "the address has moved");
    assert_eq!(site.with_proxy("REDISCLI_AUTH").trim().parse(), Ok(visits + 1));

    // The node's unit makes a master hand over before it is restarted.
    site.machines[holder].run(&["systemctl", "restart", "redoubt-node@6379"]);
    assert_ne!(site.holder().await, holder);
    site.terminals[holder].repeat("journalctl -u redoubt-node@6379 | grep 'A replica has taken over'").await;
    site.beats().await;
    println!("outages: {:?}", site.outages_ms());

    // When two hosts are gone, one command brings service back, at the virtual IP too.
    let status = site.terminals[0].repeat(STATUS).await;
    let spare = status.lines().find(|line| line.contains(" following ")).expect("a spare");
    let survivor = (0..HOSTS).find(|host| spare.starts_with(&format!("10.0.0.{}:", host + 1))).unwrap();
    let set_link = |host: usize, state| site.machines[host].run(&["ip", "link", "set", "eth0", state]);
    // The spare leaves first, so that it does not join the set while the others go.
    (0..HOSTS).for_each(|next| drop(set_link((survivor + next) % HOSTS, "down")));
    set_link(survivor, "up");
    let advice = "sudo redoubtctl status >status; cat status; grep -q 'Outage (no-quorum)' status";
    check_output("docs/troubleshooting.md", "outage", &site.terminals[survivor].repeat(advice).await);
    let said = site.terminals[survivor].run("sudo redoubtctl recover --yes").await;
    check_output("docs/troubleshooting.md", "recover", &said);
    assert!(said.contains("[OK] Writes are taken again") && !said.contains("put this line"), "{said}");
    site.beats().await;
}

#[test]
fn with_booted_systemd_and_with_dpkg_and_with_sshd_a_cluster_is_set_up_as_typed_and_outlives_upgrade_and_purge()
 {
    as_root(
        "recipe::with_booted_systemd_and_with_dpkg_and_with_sshd_a_cluster_is_set_up_as_typed_and_outlives_upgrade_and_purge",
        cluster,
    );
}

async fn cluster() {
    let mut site = Site::with_packages().await;
    site.follow(START, CLUSTER).await;
    super::deploy::guards(&mut site).await;
    let host = &mut site.terminals[0];
    let nodes = "redoubt-node@6379 redoubt-node@6380";
    let install = "apt install -y --reinstall /usr/local/src/packages/redoubt{,ctl}_*.deb";
    host.run("redoubtctl cluster call 10.0.0.1:6379 CONFIG REWRITE").await;

    // dpkg takes the steps of an upgrade for the same version too.
    let state = format!("systemctl show -P MainPID {nodes}; cat /etc/redoubt/*.conf");
    let before = host.run(&state).await;
    let said = host.run(install).await;
    assert!(said.contains("run 'redoubtctl restart'"), "{said}");
    assert_eq!(host.run(&state).await, before);

    let files = "cat /etc/redoubt/*.conf; find /etc/redoubt /var/lib/redoubt -name '*.key' -o -name '*.manifest' | sort";
    let before = host.run(files).await;
    assert_eq!(before.matches("appendonly.aof.manifest").count(), 2, "{before}");
    host.run("install -D /dev/null /etc/systemd/system/redoubt-archive.service.d/store.conf").await;
    let said = host.run("apt purge -y redoubt").await;
    assert!(said.contains("/var/lib/redoubt is kept"), "{said}");
    assert_eq!(host.run(files).await, before);
    let left = "systemctl list-units -q --state=active,deactivating 'redoubt-*.service'; find /etc/systemd -name 'redoubt*'";
    assert_eq!(host.run(left).await, "");

    // On the files that were kept, the nodes are the members that they were.
    host.run(&format!("{install}; systemctl enable --now {nodes}")).await;
    host.repeat("redoubtctl status >status && ! grep Degraded status").await;
}

#[test]
#[ignore = "takes minutes"]
fn with_booted_systemd_and_with_sshd_sentinels_are_set_up_from_the_sources_as_typed() {
    as_root(
        "recipe::with_booted_systemd_and_with_sshd_sentinels_are_set_up_from_the_sources_as_typed",
        async || {
            let mut site = Site::boot(HOSTS).await;
            let steps = Vec::from_iter(
                commands(&section("docs/installing.md", "From the sources")).map(String::from),
            );
            // Replace cargo with `true`, since the programs are built already.
            let install = format!(
                "export CARGO=true BUILD=/usr/local/src/programs\ncd /usr/local/src/redoubt\n{}\ncd /tmp",
                steps.join("\n")
            );
            join_all(site.terminals.iter_mut().map(|terminal| terminal.run(&install))).await;
            let (on, block) = blocks(START, SENTINELS).remove(0);
            site.run(on, &block.replace(" --packages target/debian", "")).await;
        },
    );
}
