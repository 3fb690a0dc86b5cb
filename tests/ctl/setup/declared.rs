//! The files of `init` with `config-read-only yes`, in a folder that is mounted read-only.

mod copies;

use std::io::Read;

use super::*;

const READ_ONLY: &str = "config-read-only yes\n";
const SENTINELS: &str = "--mode sentinel --down-after 5s --http-port 9121 10.0.0.1 10.0.0.2 10.0.0.3 --out";
const NODE: &str = "node-6379.conf";
const SENTINEL: &str = "sentinel.conf";

fn node(host: usize) -> String {
    format!("10.0.0.{}:6379", host + 1)
}

impl Site {
    fn names(&self) -> Vec<&'static str> {
        [NODE, "node-6380.conf", SENTINEL]
            .into_iter()
            .filter(|name| self.folder(0).join(name).exists())
            .collect()
    }

    fn text(&self, host: usize, name: &str) -> String {
        fs::read_to_string(self.folder(host).join(name)).unwrap()
    }

    fn edit(&self, host: usize, name: &str, change: impl Fn(String) -> String) {
        fs::write(self.folder(host).join(name), change(self.text(host, name))).unwrap();
    }

    fn edit_all(&self, change: impl Fn(usize, &str, String) -> String) {
        for host in 0..3 {
            self.names().into_iter().for_each(|name| self.edit(host, name, |text| change(host, name, text)));
        }
    }

    /// Runs `init`, and moves the paths in its files.
    async fn prepare(&self, line: &str) -> Run {
        let made = self.init(line).await;
        // These folders stand for the hosts' own, which no verb keeps true.
        fs::remove_file(self.out().join("deployment.json")).unwrap();
        (0..3).for_each(|host| self.move_paths(host));
        made
    }

    fn move_paths(&self, host: usize) {
        for name in self.names() {
            self.edit(host, name, |text| self.with_own_paths(host, &text));
        }
    }

    fn volume(&self, host: usize) -> PathBuf {
        self.scratch.path().join(format!("volume-{host}"))
    }

    /// Starts the programs of a host on its volume.
    fn boot(&mut self, host: usize) {
        for name in self.names() {
            let (dir, folder) = (self.volume(host).join(name), self.folder(host));
            fs::create_dir_all(dir.join("run").join(name.trim_end_matches(".conf"))).unwrap();
            let mode = if self.text(host, name).contains(READ_ONLY) { "ro" } else { "rw" };
            let script = format!(r#"mount --bind -o {mode} "$1" "$1" && exec "$0" "$1/{name}""#);
            let paths = [program_of(name), folder].map(|path| path.display().to_string());
            let args = ["-m", "sh", "-c", &script, &paths[0], &paths[1]].map(String::from);
            let log = self.scratch.path().join(format!("{host}-{name}.log"));
            self.programs.entry(host).or_default().insert(
                name.into(),
                self.net.host(host).start(Path::new("unshare"), &args, &dir, &log).unwrap(),
            );
        }
    }

    /// Stops all hosts, changes their files, and starts them. The Sentinels end first, so that no role changes.
    async fn reboot(&mut self, meanwhile: impl Fn(&Site)) {
        for name in self.names().into_iter().rev() {
            for mut process in self.programs.values_mut().filter_map(|programs| programs.remove(name)) {
                process.signal(Signal::SIGTERM).unwrap();
                assert!(process.ended(LIMIT).await.unwrap().success());
            }
        }
        meanwhile(self);
        (0..3).for_each(|host| self.boot(host));
    }

    fn lose_volume(&mut self, host: usize) {
        self.programs.remove(&host);
        fs::remove_dir_all(self.volume(host)).unwrap();
    }

    pub(super) fn reload(&self, host: usize) {
        self.programs[&host].values().for_each(|process| process.signal(Signal::SIGHUP).unwrap());
    }

    /// Waits until a command's reply has this text.
    async fn shows(&self, address: &str, line: &str, text: &str) {
        let attempt = async || {
            let reply = self.ask(address, line)?;
            if reply.contains(text) { Ok(()) } else { Err(reply) }
        };
        wait::calmly_until(&format!("{line} at {address} shows {text}"), LIMIT, attempt).await.unwrap();
    }

    /// Requires that a node runs, and takes no write.
    async fn refuses_writes(&self, host: usize) {
        self.shows(&node(host), "INFO persistence", "\nloading:0").await;
        assert!(self.ask(&node(host), "SET early 1").is_err());
    }

    /// Waits until the response to `/ready` has this text.
    async fn ready_says(&self, address: &str, text: &str) {
        let get = || -> std::io::Result<String> {
            let (mut stream, mut response) = (std::net::TcpStream::connect(address)?, String::new());
            stream.write_all(b"GET /ready HTTP/1.0\r\n\r\n")?;
            stream.read_to_string(&mut response).map(|_| response)
        };
        let attempt = async || match self.net.host(DESK).run(get) {
            Ok(response) if response.contains(text) => Ok(()),
            other => Err(format!("{other:?}")),
        };
        wait::calmly_until(text, LIMIT, attempt).await.unwrap();
    }

    /// Moves the master to a host, and counts a write there.
    async fn switch_to(&self, host: usize) -> String {
        self.healthy().await;
        self.until(&format!("switchover --to {} --yes", node(host)), 0, "").await;
        self.healthy().await;
        self.answer(&node(host), "INCR count").await;
        self.answer(&node(host), "GET count").await
    }
}

#[test]
fn with_netns_a_deployment_is_taken_over_outlives_its_first_files_and_goes_back() {
    on_a_site(
        "setup::declared::with_netns_a_deployment_is_taken_over_outlives_its_first_files_and_goes_back",
        async |site| {
            site.prepare(SENTINELS).await;
            // These are the classic files of release 0.2.
            site.edit_all(|host, name, text| {
                let kept = text
                    .split_inclusive('\n')
                    .filter(|line| *line != READ_ONLY && !line.starts_with("sentinel node "));
                String::from_iter(
                    kept.chain((name == NODE && host > 0).then_some("replicaof 10.0.0.1 6379\n")),
                )
            });
            let first = [0, 1, 2]
                .map(|host| BTreeMap::from([NODE, SENTINEL].map(|name| (name, site.text(host, name)))));
            (0..3).for_each(|host| site.boot(host));
            assert_eq!(site.switch_to(1).await, "1");
            let id =
                site.text(0, SENTINEL).lines().find(|line| line.contains("insync-id")).unwrap().to_owned();

            site.reboot(|site| site.edit_all(|_, _, text| text + READ_ONLY)).await;
            assert_eq!(site.switch_to(2).await, "2");
            site.reboot(|site| site.edit_all(|host, name, _| first[host][name].clone() + READ_ONLY)).await;
            assert_eq!(site.switch_to(1).await, "3");

            site.until("config set maxmemory-policy allkeys-lru --yes", 0, "").await;
            site.until("status --strict", 3, "Commands have changed `maxmemory-policy`").await;
            site.reboot(|site| {
                for (host, name) in (0..3).flat_map(|host| [(host, NODE), (host, SENTINEL)]) {
                    let mut export = std::process::Command::new(program_of(name));
                    export
                        .arg("--export-state")
                        .arg(site.folder(host).join(name))
                        .arg("--dir")
                        .arg(site.volume(host).join(name));
                    Run::from(export.output().unwrap()).ends(0, &["has the state now"]);
                    assert!(!site.text(host, name).contains("config-read-only"));
                }
                assert!(
                    site.text(0, NODE).contains("replicaof 10.0.0.2 6379")
                        && !site.text(1, NODE).contains("replicaof")
                );
                assert!(site.text(0, SENTINEL).contains(&id));
            })
            .await;
            assert_eq!(site.switch_to(0).await, "4");
            site.shows(&node(0), "INFO memory", "allkeys-lru").await;
        },
    );
}

#[test]
fn with_netns_status_follows_a_new_declaration_until_it_is_in_force() {
    on_a_site(
        "setup::declared::with_netns_status_follows_a_new_declaration_until_it_is_in_force",
        async |site| {
            site.prepare(SENTINELS).await;
            // All passwords that are no user's move into files.
            site.edit_all(|host, name, text| {
                let starts = [
                    "requirepass",
                    "masterauth",
                    "sentinel auth-pass",
                    "sentinel sentinel-pass",
                    "sentinel trust-secret",
                ];
                let moved = text.lines().enumerate().map(|(at, line)| {
                    let Some(start) = starts.iter().find(|start| line.starts_with(*start)) else {
                        return format!("{line}\n");
                    };
                    let (master, password) = line[start.len()..].rsplit_once(' ').unwrap();
                    fs::write(site.folder(host).join(format!("{name}.{at}")), password).unwrap();
                    format!("{start}-file{master} {name}.{at}\n")
                });
                moved.collect()
            });
            (0..3).for_each(|host| site.boot(host));
            site.switch_to(1).await;

            site.edit(2, SENTINEL, |text| text + "tcp-backlog many\n");
            site.reload(2);
            site.until("status --strict", 3, "config-refused").await;
            site.edit(2, SENTINEL, |text| text.replace("backlog many", "backlog 100"));
            site.edit_all(|_, _, text| text.replace("target-sync-replicas 1", "target-sync-replicas 2"));
            site.reload(2);
            site.until("status --strict", 3, "`tcp-backlog` of 10.0.0.3:26379 awaits a restart").await;
            site.until("status --strict", 3, "config-awaits-master").await;
            // A master that starts is told the old record, and has to ask for the new one.
            site.reboot(|_| {}).await;
            site.healthy().await;
            site.switch_to(0).await;
            site.shows(&node(0), "INFO replication", "insync_replicas:2").await;

            let password = site.out().join("application/password");
            let revoked = fs::read_to_string(&password).unwrap();
            fs::write(&password, "later").unwrap();
            let change = format!(
                "user set application resetpass --password-file {} --unsaved --yes",
                password.display()
            );
            site.until(&change, 0, "").await;
            site.lose_volume(2);
            site.boot(2);
            site.ready_says("10.0.0.3:9121", "may take a revoked password").await;
            site.edit_all(|_, _, text| {
                text.replace(revoked.trim(), "later").replace("sync-replicas 2", "sync-replicas 1")
            });
            (0..3).for_each(|host| site.reload(host));
            site.ready_says("10.0.0.3:9121", "200 OK").await;
            site.shows(&node(0), "INFO replication", "insync_replicas:1").await;
            site.healthy().await;
        },
    );
}

#[test]
fn with_netns_a_cluster_runs_on_files_that_it_only_reads() {
    on_a_site("setup::declared::with_netns_a_cluster_runs_on_files_that_it_only_reads", async |site| {
        let made =
            site.prepare("--mode cluster --one-shard --down-after 5s 10.0.0.1 10.0.0.2 10.0.0.3 --out").await;
        (0..3).for_each(|host| site.boot(host));
        let (_, create) = made.out.split_once("sudo redoubtctl cluster").unwrap();
        let words = Vec::from_iter(create.split_whitespace().take_while(|word| *word != "--yes"));
        site.until(&format!("cluster {} --yes", words.join(" ")), 0, "").await;
        assert_eq!(site.switch_to(1).await, "1");
        site.until("config set maxmemory-policy allkeys-lru --yes", 0, "").await;
        site.reboot(|_| {}).await;
        site.until("status --strict", 3, "config-differs").await;
        site.edit_all(|_, _, text| text + "maxmemory-policy allkeys-lfu\ntarget-sync-replicas 2\n");
        (0..3).for_each(|host| site.reload(host));
        assert_eq!(site.switch_to(2).await, "2");
        site.shows(&node(2), "INFO memory", "allkeys-lfu").await;
        site.shows(&node(2), "INFO replication", "insync_replicas:2").await;
    });
}

#[test]
fn with_netns_members_without_roles_found_a_deployment_and_return_on_empty_volumes() {
    on_a_site(
        "setup::declared::with_netns_members_without_roles_found_a_deployment_and_return_on_empty_volumes",
        async |site| {
            site.prepare(SENTINELS).await;
            [0, 2].into_iter().for_each(|host| site.boot(host));
            site.until("status", 3, "10.0.0.2:6379 may have data").await;
            site.ready_says("10.0.0.1:9122", "does not know the master").await;
            site.refuses_writes(0).await;
            site.boot(1);
            // The master loses its volume, then the host that `sentinel monitor` names, and then one that is both.
            for (count, master, lost) in [("1", 1, 1), ("2", 2, 0), ("3", 0, 0)] {
                assert_eq!(site.switch_to(master).await, count);
                site.lose_volume(lost);
                site.boot(lost);
                site.shows(&node(lost), "GET count", count).await;
                site.ready_says(&format!("10.0.0.{}:9122", lost + 1), "200 OK").await;
            }
            assert_eq!(site.switch_to(2).await, "4");
            site.until("remove 10.0.0.2 --yes", 0, "").await;
            let status = site.until("status", 0, "").await.out;
            assert!(!status.contains("10.0.0.2") && !status.contains("config-differs"), "{status}");
        },
    );
}

#[test]
fn with_netns_data_on_a_new_volume_found_a_deployment_only_as_a_restore() {
    on_a_site(
        "setup::declared::with_netns_data_on_a_new_volume_found_a_deployment_only_as_a_restore",
        async |site| {
            site.prepare(SENTINELS).await;
            (0..3).for_each(|host| site.boot(host));
            assert_eq!(site.switch_to(1).await, "1");
            let backups = site.out().with_file_name("backups");
            site.until(&format!("backup {}", backups.display()), 0, "").await;
            let files = redoubt_harness::compare::disks::files_under(&backups).unwrap();
            let data = fs::read(files.iter().find(|file| file.extension() == Some("rdb".as_ref())).unwrap())
                .unwrap();
            let snapshot = site.volume(1).join(NODE).join("dump.rdb");
            for is_declared in [false, true] {
                site.reboot(|site| {
                    (0..3).for_each(|host| fs::remove_dir_all(site.volume(host)).unwrap());
                    fs::create_dir_all(snapshot.parent().unwrap()).unwrap();
                    fs::write(&snapshot, &data).unwrap();
                    if is_declared {
                        fs::write(snapshot.with_extension("rdb.restore"), "").unwrap();
                    }
                })
                .await;
                if !is_declared {
                    site.until("status", 3, "10.0.0.2:6379 has data").await;
                    for host in 0..3 {
                        site.refuses_writes(host).await;
                    }
                }
            }
            assert_eq!(site.switch_to(2).await, "2");
        },
    );
}
