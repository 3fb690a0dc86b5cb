//! Simple logins, the manual's user for monitoring, and a cache that loses hosts and disks.

use std::fs;

use redoubt_harness::server::ServerSpec;
use redoubt_harness::wait;

use super::{LIMIT, Site, on_a_site};
use crate::site::TAGS;

const HOSTS: &str = "10.0.0.1 10.0.0.2 10.0.0.3";
const NODE: &str = "10.0.0.1:6379";
const SENTINEL: &str = "10.0.0.1:26379";
const LOOKUP: &str = "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster";

impl Site {
    fn reload_all(&self) {
        self.programs.keys().for_each(|host| self.reload(*host));
    }

    /// The code of the error that a command gets after `login`, or `OK`.
    fn outcome(&self, address: &str, login: &str, line: &str) -> String {
        let reply = self.ask_after(address, login, line).unwrap();
        if reply.error_text().is_none() {
            return "OK".into();
        }
        String::from_utf8_lossy(reply.as_bytes().unwrap()).split(' ').next().unwrap().into()
    }

    /// Waits until a client that begins at this host can write to each shard.
    async fn takes_writes(&self, host: usize) {
        let ip = self.net.host(host).address;
        for tag in TAGS {
            let write = format!("SET {tag} cached");
            if self.programs[&host].contains_key("sentinel.conf") {
                let attempt =
                    async || self.ask(&self.ask(&format!("{ip}:26379"), LOOKUP)?.replace(' ', ":"), &write);
                wait::calmly_until("the master takes a write", LIMIT, attempt).await.unwrap();
            } else {
                self.answer(&format!("{ip}:6379"), &write).await;
            }
        }
    }

    /// Kills the `lost` hosts, and starts some again with empty data folders. Those alone have to restore service.
    async fn survives(&mut self, lost: &[usize], returning: &[usize]) {
        lost.iter().for_each(|host| drop(self.programs.remove(host)));
        returning.iter().for_each(|host| self.start(*host));
        self.takes_writes(returning[0]).await;
        lost.iter().filter(|host| !returning.contains(host)).for_each(|host| self.start(*host));
        // A cluster's failover may leave two masters on one host, which only `--strict` minds.
        self.until("status", 0, "").await;
    }

    async fn survives_each_loss(&mut self) {
        self.healthy().await;
        self.takes_writes(0).await;
        self.survives(&[0, 1, 2], &[1, 2]).await;
        for lost in [&[0, 1][..], &[1, 2], &[0, 2], &[0, 1, 2]] {
            self.survives(lost, lost).await;
        }
    }
}

#[test]
fn with_netns_a_running_cache_gets_simple_logins_and_evicts() {
    on_a_site("setup::simple::with_netns_a_running_cache_gets_simple_logins_and_evicts", async |site| {
        site.init(&format!("--mode sentinel --cache --memory 64mb --down-after 10s {HOSTS} --out")).await;
        (0..3).for_each(|host| site.start(host));
        site.healthy().await;
        let password = fs::read_to_string(site.out().join("application/password")).unwrap();
        let (auth, hello) =
            (format!("AUTH {}", password.trim()), format!("HELLO 2 AUTH default {}", password.trim()));
        assert_eq!(site.outcome(NODE, &auth, "GET key"), "NOAUTH");
        assert_eq!(site.outcome(SENTINEL, "PING", LOOKUP), "NOAUTH");
        site.ctl("user set default -@admin --dry-run").await.ends(1, &["--simple-login"]);
        site.ctl("user set default nopass --sentinels --dry-run").await.ends(0, &["--simple-login"]);

        site.init("--simple-login --change").await;
        let file = site.scratch.path().join("password").display().to_string();
        fs::write(&file, "watching").unwrap();
        site.reload_all();
        let is_open =
            async || match [site.outcome(NODE, &auth, "PING"), site.outcome(SENTINEL, "PING", LOOKUP)] {
                outcomes if outcomes == ["OK"; 2] => Ok(()),
                outcomes => Err(outcomes.join(" ")),
            };
        wait::calmly_until("the members have reloaded", LIMIT, is_open).await.unwrap();
        for line in include_str!("../../../docs/security.md").lines() {
            if let Some(rest) = line.strip_prefix("    redoubtctl user set monitoring") {
                let rest = rest.replace('\\', "").replace("FILE", &file);
                site.until(&format!("user set monitoring{rest} --yes"), 0, "[OK]").await;
            }
        }
        let watcher = "AUTH monitoring watching";
        let changes = "SENTINEL RESET *,SENTINEL FAILOVER mymaster,SENTINEL CONFIG GET *,PUBLISH __sentinel__:hello a,ACL LIST,CLIENT LIST";
        for (address, login, lines, expected) in [
            (NODE, &*auth, "SET key 1", "OK"),
            (NODE, &hello, "GET key", "OK"),
            (NODE, &auth, "CONFIG GET requirepass,REPLICAOF no one", "NOPERM"),
            (NODE, &auth, "MIGRATE 10.0.0.2 6379 key 0 1,SCRIPT DEBUG NO", "NOPERM"),
            (NODE, &auth.replace(' ', " replica "), "PING", "NOAUTH"),
            (NODE, "AUTH watching", "PING", "NOAUTH"),
            (NODE, "PING", "GET key", "NOAUTH"),
            (NODE, watcher, "INFO ALL,LATENCY LATEST,SLOWLOG LEN", "OK"),
            (NODE, watcher, "GET key,CONFIG GET *,SLOWLOG GET,ACL LIST", "NOPERM"),
            (SENTINEL, "PING", "HELLO 2,SENTINEL MASTERS,SENTINEL SENTINELS mymaster,PSUBSCRIBE *", "OK"),
            (SENTINEL, "PING", "INFO,SENTINEL MYID", "NOAUTH"),
            (SENTINEL, "PING", changes, "NOAUTH"),
            (SENTINEL, "AUTH peer wrong", "PING", "NOAUTH"),
            (SENTINEL, "PING", &format!("SUBSCRIBE {}", "x".repeat(200)), "NOAUTH"),
            (SENTINEL, &auth, "INFO", "OK"),
            (SENTINEL, &auth, changes, "NOPERM"),
            (SENTINEL, watcher, "INFO ALL,SENTINEL MASTERS,SENTINEL CKQUORUM mymaster", "OK"),
            (SENTINEL, watcher, changes, "NOPERM"),
        ] {
            for line in lines.split(',') {
                assert_eq!(site.outcome(address, login, line), expected, "{address}: {login}: {line}");
            }
        }

        fs::write(&file, "newer").unwrap();
        let on_a_host = site.scratch.path().join("on-a-host");
        let copy = std::process::Command::new("cp").arg("-r").arg(site.folder(0)).arg(&on_a_host).status();
        assert!(copy.unwrap().success());
        for line in
            [format!("password add application --password-file {file}"), "user delete application".into()]
        {
            let line = format!("{line} --yes --config {}/redoubtctl.conf", on_a_host.display());
            site.until(&line, 1, "would take the old passwords and rights again").await;
        }
        site.until(&format!("password drop-old application --password-file {file} --yes"), 1, "--deploy")
            .await;
        for (step, with_the_old) in [("add", "OK"), ("drop-old --unsaved", "WRONGPASS")] {
            site.until(&format!("password {step} application --password-file {file} --yes"), 0, "[OK]").await;
            for address in [NODE, SENTINEL] {
                assert_eq!(site.outcome(address, "AUTH newer", "INFO"), "OK");
                assert_eq!(site.outcome(address, "PING", &auth), with_the_old);
            }
        }
        site.until("config set maxmemory 6mb --yes", 0, "[OK]").await;
        site.reload_all();
        site.until(&format!("status {SENTINEL}"), 0, "10.0.0.3:6379").await;
        for key in 0..30 {
            site.ask(NODE, &format!("SET large{key} {}", "x".repeat(250_000))).unwrap();
        }
        assert!(!site.answer(NODE, "INFO stats").await.contains("evicted_keys:0"));
        site.healthy().await;
        site.until("config set appendonly yes --dry-run", 0, "promote-any-replica no").await;
        site.until("config set promote-any-replica no --dry-run", 0, "3 Sentinels").await;
        site.until("config set rdb-del-sync-files no --dry-run", 0, "3 nodes").await;
        let replica = site.programs[&1]["node-6379.conf"].pid();
        assert!(
            !fs::exists(format!("/proc/{replica}/cwd/dump.rdb")).unwrap(),
            "a restart would load old keys"
        );

        site.programs.clear();
        (1..3).for_each(|host| site.start(host));
        site.takes_writes(1).await;
    });
}

#[test]
#[ignore = "takes minutes"]
fn with_netns_a_cache_under_sentinels_survives_each_loss() {
    on_a_site("setup::simple::with_netns_a_cache_under_sentinels_survives_each_loss", async |site| {
        site.init(&format!("--mode sentinel --cache --simple-login --no-tls {HOSTS} --out")).await;
        (0..3).for_each(|host| site.start(host));
        site.survives_each_loss().await;

        site.programs.remove(&0);
        site.init("10.0.0.4 --replaces 10.0.0.1 --join").await;
        site.until("remove 10.0.0.1 --yes", 0, "").await;
        site.reload_all();
        site.start(3);
        site.until("add 10.0.0.4 --yes", 0, "[OK]").await;
        site.healthy().await;
        site.survives(&[1, 2, 3], &[1, 2, 3]).await;
        assert!(site.healthy().await.contains("10.0.0.4:6379"));
    });
}

#[test]
#[ignore = "takes minutes"]
fn with_netns_a_cache_in_a_cluster_survives_each_loss() {
    on_a_site("setup::simple::with_netns_a_cache_in_a_cluster_survives_each_loss", async |site| {
        let made = site
            .init(&format!("--mode cluster --cache --simple-login --no-tls --json {HOSTS} --out"))
            .await
            .json();
        (0..3).for_each(|host| site.start(host));
        let create = made["commands"]["at_last"][0].as_str().unwrap();
        site.until(create.trim_start_matches("sudo redoubtctl "), 0, "").await;
        site.survives_each_loss().await;
        site.until("cluster rebalance 10.0.0.1:6379 --spread --yes", 0, "").await;
        site.healthy().await;
    });
}

#[tokio::test]
async fn only_a_cache_gets_past_a_damaged_snapshot() {
    for (line, is_cache) in [("rdb-del-sync-files yes", true), ("rdb-del-sync-files no", false)] {
        let scratch = crate::scratch();
        let mut node = ServerSpec::with_file("node", &crate::node(), &["save \"\"", line])
            .start(&scratch)
            .await
            .unwrap();
        node.kill().unwrap();
        fs::write(node.dir().join("dump.rdb"), [0; 100]).unwrap();
        node.revive().await.unwrap_err();
        node.kill().unwrap();
        assert_eq!(node.revive().await.is_ok(), is_cache);
        assert_eq!(redoubt_wire::damaged::count(node.dir()), usize::from(is_cache));
    }
}
