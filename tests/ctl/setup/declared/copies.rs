//! Copies of a deployment's hosts beside the original, and members whose addresses merely change.

use super::*;

/// The hosts 10.0.0.6 to 10.0.0.8, in the order of their originals.
const COPIES: [usize; 3] = [5, 6, 7];
/// One key for each of three shards.
const KEYS: [&str; 3] = ["a", "b", "c"];
const APART: &str = "start-apart drill\n";
const SEEDS: &str = "cluster-seeds 10.0.0.6:6379 10.0.0.7:6379 10.0.0.8:6379\n";

/// Runs `body` beside a deployment of `init` that has `KEYS`, and whose volumes are copied.
fn beside(test: &str, options: &str, body: impl AsyncFnOnce(&mut Site)) {
    on_hosts(&format!("setup::declared::copies::{test}"), 8, async |site| {
        let made = site.prepare(&format!("{options} --down-after 5s 10.0.0.1 10.0.0.2 10.0.0.3 --out")).await;
        (0..3).for_each(|host| site.boot(host));
        if let Some((_, create)) = made.out.split_once("sudo redoubtctl cluster") {
            let words = Vec::from_iter(create.split_whitespace().take_while(|word| *word != "--yes"));
            site.until(&format!("cluster {} --yes", words.join(" ")), 0, "").await;
        }
        site.is_whole(0).await;
        if options.contains("sentinel") {
            // The master is then not the one that the files name.
            site.until("switchover --to 10.0.0.2:6379 --yes", 0, "").await;
            site.is_whole(0).await;
        }
        site.write_keys(0, "copied").await;
        if options.contains("--no-in-sync") {
            site.shows(&node(0), "GET c", "copied").await;
        }
        site.copy_volumes();
        body(site).await;
    });
}

fn copy(from: &Path, to: &Path) {
    assert!(std::process::Command::new("cp").arg("-aT").args([from, to]).status().unwrap().success());
}

impl Site {
    /// Copies the volumes as a snapshot of the disks would, without the runtime folders.
    fn copy_volumes(&self) {
        let processes = || self.programs.values().flat_map(BTreeMap::values);
        processes().for_each(|process| process.signal(Signal::SIGSTOP).unwrap());
        for (host, other) in COPIES.into_iter().enumerate() {
            copy(&self.volume(host), &self.volume(other));
            for name in self.names() {
                fs::remove_dir_all(self.volume(other).join(name).join("run")).unwrap();
            }
        }
        processes().for_each(|process| process.signal(Signal::SIGCONT).unwrap());
    }

    /// Gives the copies their originals' files and secrets, with the addresses of their own hosts.
    fn copy_files(&self) {
        for (host, other) in COPIES.into_iter().enumerate() {
            copy(&self.folder(host), &self.folder(other));
            for name in self.names().into_iter().chain(["redoubtctl.conf"]) {
                self.edit(other, name, |text| {
                    text.replace("10.0.0.1", "10.0.0.6")
                        .replace("10.0.0.2", "10.0.0.7")
                        .replace("10.0.0.3", "10.0.0.8")
                });
            }
        }
    }

    fn edit_copies(&self, change: impl Fn(String) -> String) {
        for host in COPIES {
            self.names().into_iter().for_each(|name| self.edit(host, name, &change));
        }
    }

    /// Boots a host, and requires that the members `names` stop with this text.
    async fn stops(&mut self, host: usize, names: &[&str], text: &str) {
        let logs = self.scratch.path().to_owned();
        let log = |name: &str| logs.join(format!("{host}-{name}.log"));
        names.iter().for_each(|name| fs::write(log(name), "").unwrap());
        self.boot(host);
        let mut programs = self.programs.remove(&host).unwrap();
        for name in names {
            let code = programs.get_mut(*name).unwrap().ended(LIMIT).await.unwrap().code();
            let said = fs::read_to_string(log(name)).unwrap();
            assert!(code == Some(1) && said.contains(text), "{name} of host {host}: {said}");
        }
    }

    async fn copies_stop(&mut self) {
        for host in COPIES {
            self.stops(host, &self.names(), "'start-apart NAME'").await;
        }
    }

    /// Waits until the deployment of `host` has no fault, and returns its status.
    async fn is_whole(&mut self, host: usize) -> String {
        self.logins_of = host;
        self.until("status", 0, "").await.out
    }

    /// Sends a command to the deployment of `host` as its applications do.
    async fn send(&self, host: usize, line: &str) -> String {
        if !self.names().contains(&SENTINEL) {
            return self.answer(&node(host), line).await;
        }
        let attempt = async || {
            let sentinel = format!("10.0.0.{}:26379", host + 1);
            self.ask(
                &self.ask(&sentinel, "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster")?.replace(' ', ":"),
                line,
            )
        };
        wait::calmly_until(line, LIMIT, attempt).await.unwrap()
    }

    async fn write_keys(&self, host: usize, value: &str) {
        for key in KEYS {
            self.send(host, &format!("SET {key} {value}")).await;
        }
    }

    async fn has_keys(&self, host: usize, value: &str) {
        for key in KEYS {
            assert_eq!(self.send(host, &format!("GET {key}")).await, value, "{key} at host {host}");
        }
    }

    /// Starts the copies, and requires two deployments with their own data and members, also after a restart.
    async fn copies_run_apart(&mut self) {
        self.write_keys(0, "original").await;
        for (before, after) in [("copied", "drill"), ("drill", "again")] {
            self.programs.retain(|host, _| !COPIES.contains(host));
            COPIES.into_iter().for_each(|host| self.boot(host));
            let status = self.is_whole(5).await;
            assert!((1..=3).all(|host| !status.contains(&format!("10.0.0.{host}:"))), "{status}");
            self.has_keys(5, before).await;
            self.write_keys(5, after).await;
        }
        self.has_keys(0, "original").await;
        let status = self.is_whole(0).await;
        assert!((6..=8).all(|host| !status.contains(&format!("10.0.0.{host}:"))), "{status}");
    }
}

#[test]
fn with_netns_a_copy_under_sentinels_stops_and_starts_apart() {
    beside("with_netns_a_copy_under_sentinels_stops_and_starts_apart", "--mode sentinel", async |site| {
        // A clone of the master's host has its files as they are, and then only an address of its own.
        copy(&site.folder(1), &site.folder(6));
        site.edit(6, SENTINEL, |text| text + APART);
        site.stops(6, &[NODE, SENTINEL], "a copy of another, see 'start-apart'").await;
        site.edit(6, SENTINEL, |text| text + "bind 10.0.0.7\nbind-source-addr 10.0.0.7\n");
        site.stops(6, &[SENTINEL], "still names 10.0.0.1:6379").await;
        site.copy_files();
        site.copies_stop().await;
        site.edit_copies(|text| text + APART);
        site.copies_run_apart().await;
    });
}

#[test]
fn with_netns_a_copy_of_a_cluster_stops_and_starts_apart() {
    beside("with_netns_a_copy_of_a_cluster_stops_and_starts_apart", "--mode cluster", async |site| {
        site.copy_files();
        site.copies_stop().await;
        site.edit_copies(|text| text + APART);
        site.stops(5, &site.names(), "'cluster-seeds HOST:PORT ...'").await;
        site.edit_copies(|text| text + SEEDS);
        site.copies_run_apart().await;
        // A node that has lost its note, and has no address to go by, keeps its cluster. So it needs no seeds.
        site.programs.remove(&5);
        fs::remove_file(site.volume(5).join(NODE).join("dump.rdb.state")).unwrap();
        site.edit(5, NODE, |text| text.replace(SEEDS, "cluster-announce-ip 10.0.0.6\n"));
        site.boot(5);
        site.shows(&node(5), "CLUSTER INFO", "cluster_state:ok").await;
        // These are the files of a further copy, whose original has dropped the line since.
        site.programs.remove(&5);
        let state = "#= home {\"host\":\"10.0.0.9\"}\nend\n";
        fs::write(site.volume(5).join(NODE).join("dump.rdb.state"), state).unwrap();
        site.stops(5, &site.names()[..1], "Choose another name").await;
    });
}

#[test]
#[ignore = "repeats a test with other options"]
fn with_netns_a_copy_without_an_in_sync_set_starts_apart() {
    let options = "--mode sentinel --no-in-sync --no-tls";
    beside("with_netns_a_copy_without_an_in_sync_set_starts_apart", options, async |site| {
        site.copy_files();
        site.copies_stop().await;
        site.edit_copies(|text| text + APART);
        site.copies_run_apart().await;
    });
}

#[test]
#[ignore = "repeats a test with other options"]
fn with_netns_a_copy_whose_files_are_complete_starts_apart() {
    let options = "--mode sentinel --appendfsync always --no-tls";
    beside("with_netns_a_copy_whose_files_are_complete_starts_apart", options, async |site| {
        site.copy_files();
        site.edit_copies(|text| text + APART);
        site.copies_run_apart().await;
    });
}

#[test]
#[ignore = "repeats a test with other secrets"]
fn with_netns_a_copy_under_the_files_of_another_init_starts_apart() {
    let options = "--mode sentinel --master-name shop";
    beside(
        "with_netns_a_copy_under_the_files_of_another_init_starts_apart",
        "--mode sentinel",
        async |site| {
            let other = site.scratch.path().join("other");
            let line = format!("init {options} 10.0.0.6 10.0.0.7 10.0.0.8 --out {}", other.display());
            ctl(line.split(' ')).await.ends(0, &[]);
            fs::remove_file(other.join("deployment.json")).unwrap();
            copy(&other, &site.out());
            for host in COPIES {
                site.move_paths(host);
            }
            site.copies_stop().await;
            site.edit_copies(|text| text + APART);
            COPIES.into_iter().for_each(|host| site.boot(host));
            site.is_whole(5).await;
            site.shows(&node(7), "GET a", "copied").await;
        },
    );
}

#[test]
#[ignore = "restarts a whole cluster"]
fn with_netns_hosts_that_take_each_others_addresses_go_on() {
    beside(
        "with_netns_hosts_that_take_each_others_addresses_go_on",
        "--mode cluster --one-shard",
        async |site| {
            site.programs.clear();
            site.edit_all(|_, _, text| text + "cluster-seeds 10.0.0.1:6379 10.0.0.2:6379 10.0.0.3:6379\n");
            for (host, other) in [(0, 6), (1, 7), (2, 5)] {
                site.lose_volume(host);
                copy(&site.volume(other), &site.volume(host));
                site.boot(host);
                site.shows(&node(host), "INFO persistence", "\nloading:0").await;
            }
            site.is_whole(0).await;
            site.has_keys(0, "copied").await;
        },
    );
}

#[test]
fn with_netns_a_clone_does_not_take_the_virtual_ip() {
    on_a_site("setup::declared::copies::with_netns_a_clone_does_not_take_the_virtual_ip", async |site| {
        site.init("--mode sentinel --vip 10.0.0.100/24 --down-after 5s 10.0.0.1 10.0.0.2 10.0.0.3 --out")
            .await;
        copy(&site.folder(0), &site.folder(3));
        for name in [NODE, SENTINEL] {
            fs::remove_file(site.folder(3).join(name)).unwrap();
        }
        (0..4).for_each(|host| site.start(host));
        site.answer("10.0.0.100:6379", "SET kept yes").await;
        site.healthy().await;
        let clone = site.programs.get_mut(&3).unwrap().get_mut("vip-hook.yaml").unwrap();
        assert!(clone.exit_status().unwrap().is_none());
        assert!(site.net.host(3).run(|| std::net::UdpSocket::bind("10.0.0.100:0")).is_err());
    });
}
