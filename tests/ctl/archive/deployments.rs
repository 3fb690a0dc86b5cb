//! `init`'s deployments with an archiver on each host, under a writer that records what was acknowledged.

use std::cell::RefCell;
use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use redoubt_harness::compare::results::Mode;
use redoubt_harness::compare::rig::{End, Rig};
use redoubt_harness::{client, wait};
use serde_json::{Value, json};
use tokio::process::{Child, Command};

use super::streams::stop;
use super::{LIMIT, SECRET, Vault, moment, now_ms, to, until};
use crate::run;
use crate::site::{Site, TAGS};

/// The slot of each of [`TAGS`].
pub const SLOTS: [u16; 3] = [3300, 7365, 15495];
/// The precision of a stamp.
const TICK_MS: u64 = 10;

/// A transaction that has raised a tag's counter, and added an element to its list.
struct Write {
    sent_ms: u64,
    acknowledged_ms: u64,
    count: u64,
}

/// The acknowledged writes of each tag.
#[derive(Default)]
struct Ledger(RefCell<[Vec<Write>; 3]>);

pub struct Archived {
    pub archivers: Vec<Child>,
    pub site: Site,
    pub vault: Vault,
}

impl Ledger {
    /// Writes to all shards, about thirty times a second, while `work` runs.
    async fn write_during<T>(&self, nodes: Vec<SocketAddr>, work: impl Future<Output = T>) -> T {
        let write = async |at: usize| {
            let (mut links, mut commands) = (HashMap::new(), redis::pipe());
            commands
                .atomic()
                .incr(format!("{}count", TAGS[at]), 1)
                .rpush(format!("{}list", TAGS[at]), "plain-value");
            for node in nodes.iter().cycle() {
                let mut link = match links.remove(node) {
                    Some(link) => Ok(link),
                    None => client::connect(*node, Duration::from_secs(5)).await,
                };
                loop {
                    tokio::time::sleep(Duration::from_millis(30)).await;
                    let (sent_ms, Ok(open)) = (now_ms(), &mut link) else { break };
                    match commands.query_async::<(u64, u64)>(open).await {
                        Ok((count, _)) => {
                            self.0.borrow_mut()[at].push(Write { sent_ms, acknowledged_ms: now_ms(), count })
                        }
                        Err(error) => {
                            links.extend((!error.is_io_error()).then(|| (*node, open.clone())));
                            break;
                        }
                    }
                }
            }
        };
        tokio::select! {
            done = work => done,
            _ = async { tokio::join!(write(0), write(1), write(2)) } => unreachable!("the writers never end"),
        }
    }

    /// Waits until each shard has acknowledged a further write.
    async fn advances(&self) {
        let start_ms = now_ms();
        let has_new = |writes: &Vec<Write>| writes.last().is_some_and(|write| write.sent_ms > start_ms);
        let all_have = async || self.0.borrow().iter().all(has_new).then_some(()).ok_or("one has not");
        wait::calmly_until("all shards take writes", LIMIT, all_have).await.unwrap();
    }

    /// Requires that each tag is on one of the nodes as it was at a moment: with whole transactions, with all that were
    /// acknowledged before, and with none that was sent a tick later.
    async fn check(&self, nodes: &[SocketAddr], time_ms: u64) {
        for (at, tag) in TAGS.iter().enumerate() {
            let mut found = None;
            for node in nodes {
                let count = client::ask::<u64>(*node, LIMIT, &["GET", &format!("{tag}count")]).await;
                let length = client::ask::<u64>(*node, LIMIT, &["LLEN", &format!("{tag}list")]).await;
                found = found.or(count.ok().zip(length.ok()));
            }
            let ((count, length), writes) = (found.expect(tag), &self.0.borrow()[at]);
            let least =
                writes.iter().rfind(|write| write.acknowledged_ms < time_ms).map_or(0, |write| write.count);
            let next = writes
                .iter()
                .find(|write| write.sent_ms > time_ms + TICK_MS)
                .map_or(u64::MAX, |write| write.count);
            assert!(
                count == length && (least..next).contains(&count),
                "{tag} at {time_ms}: {count}, {length}, not {least}..{next}"
            );
        }
    }
}

impl Archived {
    pub async fn start(mode: Mode, lines: &str) -> Archived {
        Archived::on(Site::start(mode).await, &Rig::HOSTS, lines).await
    }

    async fn on(site: Site, hosts: &[usize], lines: &str) -> Archived {
        let mut it = Archived { archivers: Vec::new(), site, vault: Vault::new(lines).await };
        it.until("status", "No archive or backup").await;
        for node in it.site.rig.nodes() {
            node.ask::<()>(&["CONFIG", "SET", "repl-stamps", "yes"]).await.unwrap();
            node.ask::<()>(&["CONFIG", "REWRITE"]).await.unwrap();
        }
        it.archivers = hosts.iter().map(|host| it.archiver(*host)).collect();
        it.until("status", "The archive reaches to").await;
        it
    }

    pub fn command(&self, line: &str) -> Command {
        let mut command = self.vault.command(line);
        command.env("REDOUBTCTL_CONFIG", self.site.rig.ctl_file());
        command
    }

    pub async fn until(&self, line: &str, text: &str) -> crate::Run {
        until(&mut self.command(line), |run| run.code == 0 && run.out.contains(text)).await
    }

    fn archiver(&self, host: usize) -> Child {
        let (file, address) =
            (format!("host{host}.conf"), self.site.rig.servers_on(&[host]).next().unwrap().host());
        let common = std::fs::read_to_string(self.vault.path("archive.conf")).unwrap();
        std::fs::write(self.vault.path(&file), format!("{common}host {address}\n")).unwrap();
        self.vault.start(&mut self.command(&format!("archive run --archive {file}")))
    }

    /// The masters, as `status` describes them.
    pub async fn masters(&self) -> Vec<Value> {
        let status = self.until("status --json", "").await.json();
        status["nodes"].as_array().unwrap().iter().filter(|node| node["role"] == "master").cloned().collect()
    }

    /// Ends the host of a master with its archiver. Boots it once others have taken over, or at once.
    async fn end_host(&mut self, end: End, ledger: Option<&Ledger>, random: &mut StdRng) {
        let masters = self.masters().await;
        let address = &masters[random.random_range(0..masters.len())]["address"];
        let has_it =
            |host: &usize| self.site.rig.servers_on(&[*host]).any(|it| *address == it.addr().to_string());
        let host = Rig::HOSTS.into_iter().find(has_it).unwrap();
        self.archivers[host].kill().await.unwrap();
        self.site.rig.end(&[host], end, random).await.unwrap();
        if let Some(ledger) = ledger {
            ledger.advances().await;
        }
        self.site.rig.boot(&[host]).await.unwrap();
        self.archivers[host] = self.archiver(host);
        self.site.rig.whole(LIMIT).await.unwrap();
    }

    /// Kills the host of a master, and boots it once others have taken over.
    pub async fn fail_over(&mut self, random: &mut StdRng) {
        let (ledger, nodes) = (Ledger::default(), self.site.running());
        ledger.write_during(nodes, self.end_host(End::Kill, Some(&ledger), random)).await;
    }

    /// Moves a slot to another shard.
    pub async fn reshard(&self, slot: u16) {
        let (slot, text) = (Some(u64::from(slot)), slot.to_string());
        let has = |range: &Value| (range[0].as_u64()..=range[1].as_u64()).contains(&slot);
        let owns = |master: &Value| master["slots"].as_array().unwrap().iter().any(has);
        let target = self.masters().await.into_iter().find(|master| !owns(master)).unwrap();
        let moved = async || {
            let owner = self.masters().await.into_iter().find(owns).ok_or("it has no owner".to_owned())?;
            if owner["id"] == target["id"] {
                return Ok(());
            }
            let words = [
                "CLUSTER",
                "MIGRATESLOTS",
                "SLOTSRANGE",
                &text,
                &text,
                "NODE",
                target["id"].as_str().unwrap(),
            ];
            Err(format!("{:?}", client::ask::<()>(address_of(&owner), LIMIT, &words).await))
        };
        wait::calmly_until("the slot has moved", LIMIT, moved).await.unwrap();
    }

    /// Restores a moment into the single node, or else the earlier one that is offered. Returns whether it was the first.
    async fn check_moment(&self, ledger: &Ledger, mut time_ms: u64) -> bool {
        let restore =
            async |time_ms: u64| self.vault.ctl(&format!("restore --yes --no-backup {}", to(time_ms))).await;
        let mut run = restore(time_ms).await;
        let offer = run
            .err
            .split_once("restored: --to ")
            .and_then(|(_, rest)| rest.lines().next())
            .map(str::to_owned);
        if let Some(offer) = &offer {
            println!("{}", run.err);
            time_ms = offer.parse::<jiff::Timestamp>().unwrap().as_millisecond() as u64;
            run = restore(time_ms).await;
        }
        run.ends(0, &[&format!("Restored {} keys", TAGS.len() * (2 + self.site.written))]);
        ledger.check(&[self.vault.node.addr()], time_ms).await;
        offer.is_none()
    }
}

pub fn address_of(node: &Value) -> SocketAddr {
    node["address"].as_str().unwrap().parse().unwrap()
}

/// A failover, a reshard, a FLUSHALL, and the loss of all hosts.
pub async fn story(mode: Mode, lines: &str) {
    let (mut it, ledger, mut random) = (
        Archived::start(mode, &format!("{lines}\ninterval 5s")).await,
        Ledger::default(),
        StdRng::seed_from_u64(0),
    );
    let nodes = it.site.running();
    let faults = async {
        ledger.advances().await;
        let early_ms = moment().await;
        it.end_host(End::Kill, Some(&ledger), &mut random).await;
        if mode == Mode::Cluster {
            it.reshard(SLOTS[0]).await;
        }
        ledger.advances().await;
        early_ms
    };
    let early_ms = ledger.write_during(nodes.clone(), faults).await;

    let (masters, flush_ms) = (Vec::from_iter(it.masters().await.iter().map(address_of)), now_ms());
    for master in &masters {
        client::ask::<()>(*master, LIMIT, &["FLUSHALL"]).await.unwrap();
    }
    let is_complete = |run: &crate::Run| run.out.matches("FLUSHALL").count() == masters.len();
    let log = until(&mut it.command("archive log flushall --archive archive.conf"), is_complete).await.out;
    let advice = &log[log.rfind("--archive").unwrap()..];
    run(&mut it.command(&format!("restore --yes {}", advice.trim()))).await.ends(0, &["Restored 6 keys"]);
    ledger.check(&masters, flush_ms).await;

    let loss = async {
        ledger.advances().await;
        it.vault.reaches(now_ms()).await;
        // The loss costs most just before the next upload.
        tokio::time::sleep(Duration::from_secs(4)).await;
        for archiver in &mut it.archivers {
            archiver.kill().await.unwrap();
        }
        let loss_ms = now_ms();
        it.site.rig.end(&Rig::HOSTS, End::Kill, &mut random).await.unwrap();
        loss_ms
    };
    let loss_ms = ledger.write_during(nodes, loss).await;
    let list = it.vault.reaches(0).await;
    assert_eq!(list["gaps"], json!([]), "{list}");
    let end_ms = list["ends"].as_array().unwrap().last().unwrap()["time_ms"].as_u64().unwrap();
    println!("{mode:?}: the loss of all hosts has cost {} ms", loss_ms - end_ms);
    assert!(it.check_moment(&ledger, end_ms).await && it.check_moment(&ledger, early_ms).await);
    it.vault.ctl("archive verify").await.ends(0, &[]);
    it.vault.hides(&[SECRET, "plain-value"]);
}

#[tokio::test]
async fn under_sentinels_a_folder_undoes_a_flush_and_the_loss_of_all_hosts() {
    story(Mode::Sentinel, "").await;
}

#[tokio::test]
#[ignore = "each mode and each store has a test that always runs"]
async fn in_a_cluster_a_folder_undoes_a_flush_and_the_loss_of_all_hosts() {
    story(Mode::Cluster, "").await;
}

/// A switch of sites leaves no gap, and the archive goes on after a takeover.
pub async fn follows_the_serving_site(site: Site) {
    let (mut it, ledger) = (Archived::on(site, &[0, 1, 2, 3, 4, 5], "").await, Ledger::default());
    let nodes = it.site.running();
    let moment_amid_writes = async || {
        ledger.advances().await;
        let time_ms = moment().await;
        ledger.advances().await;
        time_ms
    };
    let switch = async {
        let before_ms = moment_amid_writes().await;
        it.site.ctl(&["switch-site", "--yes", "south"]).await.ends(0, &[]);
        [before_ms, moment_amid_writes().await]
    };
    let moments = ledger.write_during(nodes.clone(), switch).await;
    let list = it.vault.reaches(moments[1]).await;
    assert_eq!(list["gaps"], json!([]), "{list}");

    it.archivers.truncate(3);
    it.site.rig.end(&[3, 4, 5], End::Kill, &mut rand::rng()).await.unwrap();
    it.site.await_advice_to_recover().await;
    it.site.ctl(&["recover", "--yes"]).await.ends(0, &["Site north serves in the place of south"]);
    let later = Ledger::default();
    let last_ms = later.write_during(nodes, async {
        later.advances().await;
        let time_ms = moment().await;
        later.advances().await;
        it.vault.reaches(time_ms).await;
        time_ms
    });
    let last_ms = last_ms.await;
    assert!(it.check_moment(&later, last_ms).await);
    for time_ms in moments {
        assert!(it.check_moment(&ledger, time_ms).await);
    }
    it.vault.ctl("archive verify").await.ends(0, &[]);
}

#[tokio::test]
#[ignore = "takes over ten minutes"]
async fn ten_minutes_without_the_store_leave_no_gap_through_restarts_and_switchovers() {
    const QUARTER: Duration = Duration::from_secs(150);
    let (mut it, ledger) = (Archived::start(Mode::Sentinel, "interval 5s").await, Ledger::default());
    for node in it.site.rig.nodes() {
        node.ask::<()>(&["CONFIG", "SET", "repl-backlog-size", "512kb"]).await.unwrap();
    }
    let (nodes, first) = (it.site.running(), address_of(&it.masters().await[0]));
    let moment_between_writes = async || {
        ledger.write_during(nodes.clone(), ledger.advances()).await;
        let time_ms = moment().await;
        ledger.write_during(nodes.clone(), ledger.advances()).await;
        time_ms
    };
    // Each quarter returns a moment whose writes have left the backlogs, and so are only in a spool.
    let quarter = async |it: &Archived| {
        let node = it.site.rig.nodes().iter().find(|node| node.addr() == first).unwrap();
        let offset = async |name: &str| node.info("replication").await.unwrap()[name].parse::<u64>().unwrap();
        let (time_ms, written) = (moment_between_writes().await, offset("master_repl_offset").await);
        let (start, ballast) = (Instant::now(), "x".repeat(50_000));
        while start.elapsed() < QUARTER || offset("repl_backlog_first_byte_offset").await <= written {
            assert!(start.elapsed() < QUARTER + LIMIT, "the backlog does not move on");
            // Messages fill the master's backlog, and leave no key.
            for node in it.site.running() {
                client::ask::<()>(node, LIMIT, &["PUBLISH", "ballast", &ballast]).await.unwrap();
            }
            tokio::time::sleep(Duration::from_secs(5)).await;
        }
        time_ms
    };
    it.vault.unmount();
    let mut moments = vec![quarter(&it).await];
    for host in Rig::HOSTS {
        stop(&mut it.archivers[host], Signal::SIGTERM).await;
        it.archivers[host] = it.archiver(host);
    }
    moments.push(quarter(&it).await);
    for line in ["switchover --yes".into(), format!("switchover --yes --to {first}")] {
        it.until(&line, "").await;
        moments.push(quarter(&it).await);
    }
    let end_ms = moment_between_writes().await;
    moments.push(end_ms);
    it.vault.mount();
    let list = it.vault.reaches(end_ms).await;
    assert_eq!(list["spans"].as_array().unwrap().len(), 1, "{list}\n{}", it.vault.log());
    for time_ms in moments {
        assert!(it.check_moment(&ledger, time_ms).await);
    }
    it.vault.ctl("archive verify").await.ends(0, &["Read 1 snapshots"]);
}

pub async fn random_faults(mode: Mode, lines: &str) {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let (rounds, seed) = (
        number("REDOUBT_ARCHIVE_ROUNDS").unwrap_or(20),
        number("REDOUBT_ARCHIVE_SEED").unwrap_or_else(rand::random),
    );
    println!("{mode:?}: REDOUBT_ARCHIVE_SEED={seed}");
    let (mut it, ledger) =
        (Archived::start(mode, &format!("{lines}\ninterval 5s\nbase-interval 15s")).await, Ledger::default());
    let (nodes, mut random) = (it.site.running(), StdRng::seed_from_u64(seed));
    let faults = async {
        ledger.advances().await;
        it.vault.reaches(now_ms()).await;
        let first_ms = moment().await;
        for _ in 0..rounds {
            let (fault, at) = (random.random_range(0..6), random.random_range(0..3));
            println!("{mode:?}: fault {fault} at {}", to(now_ms()));
            match fault {
                0 => it.end_host(End::Kill, Some(&ledger), &mut random).await,
                1 => it.end_host(End::Kill, None, &mut random).await,
                2 => it.end_host(End::Stop, None, &mut random).await,
                3 | 4 if mode == Mode::Cluster => it.reshard(SLOTS[at]).await,
                3 => drop(it.until("switchover --yes", "").await),
                _ => it.archivers = Rig::HOSTS.map(|host| it.archiver(host)).into(),
            }
            ledger.advances().await;
        }
        let last_ms = now_ms();
        (first_ms..last_ms, it.vault.reaches(last_ms).await)
    };
    let (times, list) = ledger.write_during(nodes, faults).await;
    assert_eq!(list["gaps"], json!([]), "{list}");
    it.archivers.clear();
    let (restores, mut exact) = (rounds.max(20), 0);
    for _ in 0..restores {
        exact += u64::from(it.check_moment(&ledger, random.random_range(times.clone())).await);
    }
    println!("{mode:?}: {exact} of {restores} moments were restored as named, and the others as offered");
    assert!(exact > restores / 2);
    it.vault.ctl("archive verify").await.ends(0, &[]);
}

#[tokio::test]
#[ignore = "takes minutes"]
async fn under_sentinels_random_faults_leave_true_moments() {
    random_faults(Mode::Sentinel, "").await;
}

#[tokio::test]
#[ignore = "takes minutes"]
async fn in_a_cluster_random_faults_leave_true_moments() {
    random_faults(Mode::Cluster, "").await;
}
