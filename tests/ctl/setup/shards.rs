//! Clusters with several shards on each host.

use std::fs;
use std::path::{Path, PathBuf};

use redoubt_harness::wait;

use super::{LIMIT, Site, new_folder, on_a_site, program_of};
use crate::run;

fn field<'a>(info: &'a str, name: &str) -> &'a str {
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).unwrap()
}

/// Waits until the commands of `restart` have made so many files.
async fn requests(asked: &Path, count: usize) -> Vec<PathBuf> {
    let are_there = async || {
        let files = Vec::from_iter(fs::read_dir(asked).unwrap().map(|entry| entry.unwrap().path()));
        if files.len() == count { Ok(files) } else { Err(format!("{files:?}")) }
    };
    wait::calmly_until("the next turn is due", LIMIT, are_there).await.unwrap()
}

impl Site {
    /// Sets up six shards on three hosts, with some keys.
    async fn with_six_shards(&mut self) {
        let line =
            "--mode cluster --shards 6 --no-tls --down-after 10s --json 10.0.0.1 10.0.0.2 10.0.0.3 --out";
        let made = self.init(line).await.json();
        (0..3).for_each(|host| self.start(host));
        let create =
            made["commands"]["at_last"][0].as_str().unwrap().strip_prefix("sudo redoubtctl ").unwrap();
        self.until(create, 0, "").await;
        self.healthy().await;
        for key in 0..24 {
            self.answer("10.0.0.3:6379", &format!("SET {key} kept")).await;
        }
    }

    /// `restart`, and the folder in which its command makes a file for each member. While the file `slow` lies beside that
    /// folder, the command waits until its own file is gone.
    fn restart_command(&self) -> (tokio::process::Command, PathBuf) {
        let (asked, script) = (new_folder(self.scratch.path(), "asked"), self.scratch.path().join("restart"));
        let text = "cd \"$1\"; test -e ../slow; slow=$?; touch $2; while test $slow = 0 -a -e $2; do sleep 0.1; done";
        fs::write(&script, text).unwrap();
        let mut command = self.command("restart --yes --command");
        command.arg(format!("sh '{}' '{}' {{host}}:{{port}}", script.display(), asked.display()));
        (command, asked)
    }

    /// Restarts `count` nodes of a host, but none before the commands for all of them have run.
    async fn restart_turn(&mut self, asked: &Path, host: usize, count: usize) {
        for file in requests(asked, count).await {
            let port = file.to_str().unwrap().split(&format!("10.0.0.{}:", host + 1)).nth(1).unwrap();
            fs::remove_file(&file).unwrap();
            self.restart_node(host, format!("node-{port}.conf"));
        }
    }

    /// Kills the node that has the file `name`, and starts it again in its folder.
    fn restart_node(&mut self, host: usize, name: String) {
        let file = self.folder(host).join(&name).display().to_string();
        let programs = self.programs.get_mut(&host).unwrap();
        let dir = fs::read_link(format!("/proc/{}/cwd", programs[&name].pid())).unwrap();
        programs.remove(&name);
        let process = self.net.host(host).start(&program_of(&name), &[file], &dir, &dir.join("log"));
        programs.insert(name, process.unwrap());
    }

    /// Requires the keys, and two masters with one replica each on each of so many hosts.
    async fn is_even_on(&self, hosts: usize) {
        self.healthy().await;
        for host in 1..=hosts {
            let infos = (6379..6383)
                .map(|port| self.ask(&format!("10.0.0.{host}:{port}"), "INFO replication").unwrap());
            let masters = Vec::from_iter(infos.filter(|info| info.contains("role:master")));
            assert!(
                masters.len() == 2 && masters.iter().all(|info| info.contains("connected_slaves:1")),
                "{masters:?}"
            );
        }
        for key in 0..24 {
            assert_eq!(self.answer("10.0.0.3:6379", &format!("GET {key}")).await, "kept");
        }
    }
}

#[test]
fn with_netns_a_new_host_brings_its_share_of_shards() {
    on_a_site("setup::shards::with_netns_a_new_host_brings_its_share_of_shards", async |site| {
        site.with_six_shards().await;
        site.init("10.0.0.4 --join").await;
        site.start(3);
        // This stands for a run that was interrupted after its first step.
        site.until("cluster add-node 10.0.0.4:6381 10.0.0.1:6379", 0, "").await;
        let ended = run(&mut site.command("add 10.0.0.4 --shard --yes")).await;
        ended.ends(0, &["know 10.0.0.4:6379"]);
        let said = ended.out;
        let (before_slots, after_slots) = said.split_once(">>> Rebalancing").unwrap();
        assert!(before_slots.contains("Making 10.0.0.4") && !after_slots.contains("Making "), "{said}");
        site.until("add 10.0.0.4 --shard --yes", 0, "No rebalancing needed").await;
        assert!(site.answer("10.0.0.1:6379", "CLUSTER INFO").await.contains("cluster_size:8"));
        site.until("can-stop 10.0.0.4", 0, "may stop").await;
        site.until("cluster rebalance 10.0.0.1:6379 --cluster-spread-only --yes", 0, "").await;
        site.discard_former_copies();
        site.is_even_on(4).await;
    });
}

#[test]
fn with_netns_new_shards_that_have_exchanged_their_replicas_stay_after_an_interruption() {
    on_a_site(
        "setup::shards::with_netns_new_shards_that_have_exchanged_their_replicas_stay_after_an_interruption",
        async |site| {
            site.with_six_shards().await;
            site.init("10.0.0.4 --join").await;
            site.start(3);
            let login = site.login_at("nodes");
            for (port, replica) in (6379..).zip(site.replicas_on("10.0.0.1")) {
                site.until(&format!("cluster add-node 10.0.0.4:{port} 10.0.0.1:6379"), 0, "").await;
                let id = site.answer(&format!("10.0.0.4:{port}"), "CLUSTER MYID").await;
                let reply = site.ask_after(&replica, &login, &format!("CLUSTER REPLICATE {id}")).unwrap();
                assert_eq!(reply.error_text(), None);
                site.until(&format!("add 10.0.0.4:{} --yes", port + 2), 0, "[OK]").await;
            }
            let plan = site.until("add 10.0.0.4 --shard --dry-run", 0, "equal shares").await.out;
            assert!(!plan.contains("a replica of"), "{plan}");
        },
    );
}

#[test]
fn with_netns_the_replicas_of_old_shards_count_for_no_new_one() {
    on_a_site("setup::shards::with_netns_the_replicas_of_old_shards_count_for_no_new_one", async |site| {
        site.with_six_shards().await;
        site.init("10.0.0.4 --join").await;
        site.start(3);
        site.until("add 10.0.0.4:6379 --yes", 0, "[OK]").await;
        let plan = site.until("add 10.0.0.4 --shard --dry-run", 0, "Add 10.0.0.4:6380 as a master").await.out;
        assert_eq!(plan.matches("a replica of 10.0.0.4:6380").count(), 2, "{plan}");
    });
}

#[test]
fn with_netns_a_restart_goes_host_by_host_and_keeps_its_connections() {
    on_a_site(
        "setup::shards::with_netns_a_restart_goes_host_by_host_and_keeps_its_connections",
        async |site| {
            site.with_six_shards().await;
            let (mut command, asked) = site.restart_command();
            let restart_as_asked = async {
                // The first node goes alone.
                for (host, count) in [(0, 1), (0, 1), (1, 2), (2, 2), (0, 2), (1, 2), (2, 2)] {
                    site.restart_turn(&asked, host, count).await;
                }
            };
            let (ended, ()) = tokio::join!(run(&mut command), restart_as_asked);
            ended.ends(0, &["Members restarted: 12."]);
            // This node was restarted first, and every survey since has asked it.
            let first =
                ended.out.split(">>> Restarting ").nth(1).and_then(|rest| rest.split(' ').next()).unwrap();
            let stats = site.ask(first, "INFO stats").unwrap();
            let connections = field(&stats, "total_connections_received");
            assert!(connections.parse::<u32>().unwrap() < 20, "{connections}");
            site.is_even_on(3).await;
        },
    );
}

impl Site {
    /// Runs `restart`, and lets `fault` happen between the commands for the two replicas of the second host. It gets the
    /// address of the second. Requires `restart` to spare that one, and returns its error.
    async fn restart_amid(&mut self, fault: impl AsyncFnOnce(&mut Site, &str)) -> String {
        self.with_six_shards().await;
        let (mut command, asked) = self.restart_command();
        command.args(["--timeout", "20000"]);
        let disturb = async {
            self.restart_turn(&asked, 0, 1).await;
            // The first command of the third turn is to last until its file is gone.
            requests(&asked, 1).await;
            fs::write(asked.with_file_name("slow"), "").unwrap();
            self.restart_turn(&asked, 0, 1).await;
            let first = requests(&asked, 1).await.remove(0);
            let second =
                self.replicas_on("10.0.0.2").into_iter().find(|node| !first.ends_with(node)).unwrap();
            fault(self, &second).await;
            fs::remove_file(first).unwrap();
            second
        };
        let (ended, second) = tokio::join!(run(&mut command), disturb);
        assert!(ended.code != 0 && !asked.join(second).exists(), "{}", ended.err);
        ended.err
    }

    fn replicas_on(&self, host: &str) -> Vec<String> {
        let nodes = (6379..6383).map(|port| format!("{host}:{port}"));
        nodes.filter(|node| self.ask(node, "ROLE").unwrap().starts_with("slave")).collect()
    }

    /// Kills the node at `victim`, and waits until the answer of `witness` to `command` has `text`.
    async fn kill_until(&mut self, victim: &str, witness: &str, command: &str, text: &str) {
        let (host, port) = victim.strip_prefix("10.0.0.").unwrap().split_once(':').unwrap();
        self.programs
            .get_mut(&(host.parse::<usize>().unwrap() - 1))
            .unwrap()
            .remove(&format!("node-{port}.conf"));
        let has_noticed = async || {
            self.ask(witness, command).and_then(|said| if said.contains(text) { Ok(()) } else { Err(said) })
        };
        wait::calmly_until(&format!("{witness} says {text}"), LIMIT, has_noticed).await.unwrap();
    }
}

#[test]
fn with_netns_a_restart_spares_a_replica_that_takes_over_during_its_turn() {
    on_a_site(
        "setup::shards::with_netns_a_restart_spares_a_replica_that_takes_over_during_its_turn",
        async |site| {
            let lose_its_master = async |site: &mut Site, replica: &str| {
                let info = site.ask(replica, "INFO replication").unwrap();
                let master = format!("{}:{}", field(&info, "master_host"), field(&info, "master_port"));
                site.kill_until(&master, replica, "INFO replication", "role:master").await;
            };
            let error = site.restart_amid(lose_its_master).await;
            assert!(error.contains("follows no master"), "{error}");
        },
    );
}

#[test]
fn with_netns_a_restart_stops_in_its_turn_if_a_node_of_another_host_fails() {
    on_a_site(
        "setup::shards::with_netns_a_restart_stops_in_its_turn_if_a_node_of_another_host_fails",
        async |site| {
            let lose_a_replica = async |site: &mut Site, replica: &str| {
                let victim = site.replicas_on("10.0.0.3").remove(0);
                site.kill_until(&victim, replica, "CLUSTER NODES", "slave,fail ").await;
            };
            let error = site.restart_amid(lose_a_replica).await;
            assert!(error.contains("has failed meanwhile"), "{error}");
        },
    );
}
