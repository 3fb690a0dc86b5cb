//! Hosts with Debian's sshd, and the operator's machine, which can log in to them as root, or as `admin` with sudo.
//!
//! All are in two networks: 10.0.0.0/24 on `eth0`, and the clients' 10.0.1.0/24 on a card whose name differs by host. Each
//! has a data volume at /var/data.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;

use futures_util::future::try_join_all;
use redoubt_harness::netns::{Host, Net};
use redoubt_harness::scratch::Scratch;

use super::machine::{Booted, programs, sources};
use super::packages::make_deb;
use super::terminal::Terminal;

/// One key, which the test makes, is that of all hosts and users.
const FILES: [(&str, &str); 4] = [
    ("fstab", "/run/beside/volume /var/data none bind 0 0\n"),
    (
        "ssh/sshd_config",
        "HostKey /etc/ssh/test\nAuthorizedKeysFile /etc/ssh/test.pub\nPasswordAuthentication no\nSubsystem sftp internal-sftp\n",
    ),
    ("ssh/ssh_config", "IdentityFile /etc/ssh/test\nHostKeyAlias test\nKexAlgorithms curve25519-sha256\n"),
    ("sudoers", "Defaults !fqdn, env_keep += BUILD\nroot,admin ALL=(ALL) NOPASSWD: ALL\n"),
];
/// The home folder of the real machine's root stays out of sight.
const PREPARE: &str = "mount -t tmpfs -o mode=700 tmpfs /root; hostname localhost
    usermod -p '*' root; id admin || useradd -N -d /tmp -p '*' admin
    echo \"test $(cat /etc/ssh/test.pub)\" >/etc/ssh/ssh_known_hosts; systemctl start ssh";

pub struct Site {
    /// A terminal on each host, and at last the operator's.
    pub terminals: Vec<Terminal>,
    pub machines: Vec<Booted>,
    pub net: Net,
    pub scratch: Scratch,
    /// The files of the hosts that have no power.
    disks: BTreeMap<usize, fs::File>,
}

impl Site {
    pub async fn boot(hosts: usize) -> Site {
        let scratch = Scratch::for_test(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let mut net = Net::new(hosts + 1).unwrap();
        net.add_clients_network().unwrap();
        let [root, packages] = ["root", "packages"].map(|name| scratch.subdir(name).unwrap());
        for folder in ["etc/ssh", "usr/local"] {
            fs::create_dir_all(root.join(folder)).unwrap();
        }
        FILES.iter().for_each(|(name, text)| fs::write(root.join("etc").join(name), text).unwrap());
        let key = root.join("etc/ssh/test");
        assert!(
            Command::new("ssh-keygen")
                .args(["-q", "-t", "ed25519", "-N", "", "-f"])
                .arg(key)
                .status()
                .unwrap()
                .success()
        );
        let programs = programs();
        let shared = [(sources(), "src/redoubt"), (&programs, "src/programs"), (&packages, "src/packages")];
        let log = |name: &str, what: &str| scratch.path().join(format!("{name}-{what}.log"));
        let boot = async |host: &Host| Booted::boot(host, &root, &shared, &log(&host.name, "boot")).await;
        let machines = try_join_all(net.hosts().iter().map(boot)).await.expect("a systemd boots");
        machines.iter().for_each(|machine| drop(machine.run(&["sh", "-ec", PREPARE])));
        let open = |(machine, host): (_, &Host)| Terminal::open(machine, &log(&host.name, "terminal"));
        let terminals = machines.iter().zip(net.hosts()).map(open).collect();
        Site { terminals, machines, net, scratch, disks: BTreeMap::new() }
    }

    /// Boots, and leaves the operator's machine as after `make deb`.
    pub async fn after_make_deb(hosts: usize) -> Site {
        let mut site = Site::boot(hosts).await;
        make_deb(&site.scratch.path().join("packages"), "-Znone");
        site.desk("mkdir target; ln -s /usr/local/src/packages target/debian; ln -s /usr/local/src/redoubt/configs .").await;
        site
    }

    /// Switches all hosts off, and boots them on their files.
    pub async fn reboot(&mut self) {
        (0..self.machines.len() - 1).for_each(|host| self.power_off(host));
        self.power_on().await;
    }

    /// Cuts a host's power. It falls silent, and closes no connection.
    pub fn power_off(&mut self, host: usize) {
        self.net.unplug(host).and_then(|()| self.net.unplug_clients(host)).unwrap();
        self.disks.insert(host, self.machines[host].switch_off());
    }

    /// Boots the hosts that have no power, on their files.
    pub async fn power_on(&mut self) {
        let disks = std::mem::take(&mut self.disks);
        let log = |host: &Host, what: &str| self.scratch.path().join(format!("{}-{what}.log", host.name));
        let boot = async |(at, disk): (usize, fs::File)| {
            let host = self.net.host(at);
            let root = self.scratch.subdir(&host.name).unwrap();
            // The network outlives the machine, and a real one would lose its virtual IP.
            let keep = r#"mkdir "$0/beside"; cp -a /dev/stdin/{etc,var,usr,volume} "$0/beside"
                ip -4 address flush secondary; ip -4 address flush dynamic"#;
            assert!(
                host.command("bash").args(["-ec", keep]).arg(&root).stdin(disk).status().unwrap().success()
            );
            self.net.plug(at).and_then(|()| self.net.plug_clients(at)).unwrap();
            let packages = self.scratch.path().join("packages");
            let machine =
                Booted::boot(host, &root, &[(&packages, "src/packages")], &log(host, "boot")).await?;
            fs::remove_dir_all(root).unwrap();
            machine.try_run(&["sh", "-ec", PREPARE])?;
            Ok::<_, String>((at, Terminal::open(&machine, &log(host, "terminal")), machine))
        };
        for (at, terminal, machine) in try_join_all(disks.into_iter().map(boot)).await.unwrap() {
            self.terminals[at] = terminal;
            self.machines[at] = machine;
        }
    }

    /// Types commands on the operator's machine.
    pub async fn desk(&mut self, block: &str) -> String {
        self.terminals.last_mut().unwrap().run(block).await
    }

    /// Types a command that has to fail with this text.
    pub async fn refuses(&mut self, command: &str, why: &str) {
        let said = self.desk(&format!("if {command}; then exit 1; fi")).await;
        assert!(said.contains(why), "{said}");
    }

    /// Requires that `deploy` has nothing to do.
    pub async fn matches(&mut self) {
        let state = "systemctl show -p MainPID,ExecReload 'redoubt-*.service' | sort; ls -liR --full-time /etc/redoubt";
        let before = self.terminals[1].run(state).await;
        let said = self.desk("redoubtctl deploy --packages target/debian").await;
        assert!(said.contains("The hosts match the folder") && said.contains("No findings"), "{said}");
        assert_eq!(self.terminals[1].run(state).await, before);
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        for (machine, host) in self.machines.iter().zip(self.net.hosts()).filter(|_| std::thread::panicking())
        {
            let journal = machine.try_run(&["journalctl", "--no-pager"]).unwrap_or_default();
            drop(fs::write(self.scratch.path().join(format!("{}-journal.log", host.name)), journal));
        }
    }
}
