//! One bad disk costs nothing: rounds of damage and power cuts on the deployments that `init` writes.
//!
//! A round begins with full in-sync sets, and leaves them so, so one deployment serves many rounds. A seed decides what a
//! round does, but not the timing, nor what the files hold by then. The tests have a network of their own, since a
//! flipped bit can turn a stored address into that of another machine.

mod healing;

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use redis::Value;
use redoubt_harness::compare::damage::Harm;
use redoubt_harness::compare::disks::files_under;
use redoubt_harness::compare::results::Mode;
use redoubt_harness::compare::rig::{End, Rig};
use redoubt_harness::netns::isolated;
use redoubt_harness::server::Server;
use redoubt_harness::tool::output_of;
use redoubt_harness::{client, wait};

use crate::repeats::count;
use crate::site::{BATCH, LIMIT, Outcome, Site, TAGS, keys_of, value_of};
use crate::{Run, program, run};

/// After so many rounds a deployment is replaced, since each round reads all keys.
const ROUNDS_OF_A_SITE: usize = 15;
/// The ways in which programs end in a round of damage, each with whether all hosts end.
const ENDS: [(End, bool); 5] =
    [(End::Stop, false), (End::Kill, false), (End::PowerCut, false), (End::Stop, true), (End::Kill, true)];
/// The files of which a random round may damage a second one. A cluster's node that loses both `nodes.conf` and
/// `nodes.conf.insync` has no id and knows no address, so only a person can add it again.
const SECOND_FILES: [&str; 5] = ["dump.rdb.insync", ".base.rdb", ".aof", ".manifest", ".state"];
/// The rounds that run unless `REDOUBT_DISK_ROUNDS` asks for random ones.
const FIXED: [(&str, Harm, (End, bool)); 3] = [
    (".incr.aof", Harm::FlipBit, (End::Kill, true)),
    (".base.rdb", Harm::Empty, (End::PowerCut, false)),
    ("dump.rdb.insync", Harm::ZeroBlock, (End::Stop, false)),
];

impl Site {
    /// Makes the nodes of a host write a snapshot and a new base, so that these files have keys too.
    async fn rewrite(&self, host: usize) -> Outcome {
        for node in self.rig.servers_on(&[host]).filter(|server| server.name().starts_with("node")) {
            for command in ["SAVE", "BGREWRITEAOF"] {
                wait::until(command, LIMIT, async || node.ask::<String>(&[command]).await).await?;
            }
            let has_ended = async || {
                let info = node.info("persistence").await?;
                let is_idle = info["aof_rewrite_in_progress"] == "0" && info["aof_rewrite_scheduled"] == "0";
                if is_idle { Outcome::Ok(()) } else { Err("it runs".into()) }
            };
            wait::until("the rewrite ends", LIMIT, has_ended).await?;
        }
        Ok(())
    }

    /// Damages a file of `host`, and returns the address of its server.
    fn damage(&mut self, host: usize, ending: &str, harm: Harm, random: &mut StdRng) -> Outcome<SocketAddr> {
        let damaged = harm.strike(self.rig.servers_on(&[host]), ending, random)?;
        let damaged = damaged.ok_or_else(|| format!("the host has no file *{ending}"))?;
        let server = self.rig.servers_on(&[host]).find(|server| server.name() == damaged.server).unwrap();
        self.story += &format!("{}: {}; ", damaged.server, damaged.text);
        Ok(server.addr())
    }

    async fn damage_round(&mut self, seed: u64, fixed: Option<(&str, Harm, (End, bool))>) -> Outcome {
        let (random, only) =
            (&mut StdRng::seed_from_u64(seed), std::env::var("REDOUBT_DISK_FILE").unwrap_or_default());
        let drawn = (&only[..], *Harm::ALL.choose(random).unwrap(), *ENDS.choose(random).unwrap());
        let (ending, harm, (end, is_of_all)) = fixed.unwrap_or(drawn);
        let (host, [rewrites, is_early, is_long]) = (random.random_range(0..3), random.random::<[bool; 3]>());
        let hosts = if is_of_all { &Rig::HOSTS[..] } else { &[host] };
        self.write().await?;
        if rewrites {
            self.rewrite(host).await?;
            self.write().await?;
        }
        // A running server may write over the damage or behind it, and only one that has ended has all kinds of files.
        let mut victim = None;
        if is_early {
            victim = Some(self.damage(host, ending, harm, random)?);
            self.write().await?;
        }
        self.story += &format!("{end:?} of hosts {hosts:?}; ");
        self.rig.end(hosts, end, random).await?;
        let victim = victim.map_or_else(|| self.damage(host, ending, harm, random), Ok)?;
        if fixed.is_none() && random.random() {
            let (ending, harm) = (SECOND_FILES.choose(random).unwrap(), Harm::ALL.choose(random).unwrap());
            let server = self.rig.servers_on(&[host]).filter(|server| server.addr() == victim);
            if let Some(damaged) = harm.strike(server, ending, random)? {
                self.story += &format!("{} too; ", damaged.text);
            }
        }
        if is_long && !is_of_all {
            self.story += "writes meanwhile; ";
            self.write().await?;
        }
        self.rig.boot(hosts).await?;
        self.check_reads().await?;

        let allowed = ["files-damaged", "data-set-aside"];
        let (status, victim) = (self.healthy(&allowed).await?, victim.to_string());
        let node = status["nodes"].as_array().unwrap().iter().find(|node| node["address"] == victim);
        let choice = match node {
            Some(node) => vec![if node["role"] == "master" { "--from" } else { "--to" }, &victim],
            None => Vec::new(),
        };
        let switchover = self.ctl(&[&["switchover", "--yes"], &choice[..]].concat()).await;
        if switchover.code != 0 {
            return Err(format!("the switchover has failed: {}", switchover.err.trim()).into());
        }
        self.check_reads().await?;
        self.write().await?;
        self.rig.whole(LIMIT).await?;
        self.check_copies().await
    }

    /// Cuts the power of one host or of all, right after writes that no disk has synced yet.
    async fn power_round(&mut self, seed: u64) -> Outcome {
        let random = &mut StdRng::seed_from_u64(seed);
        let (host, is_of_all) = (random.random_range(0..3), seed.is_multiple_of(2));
        let hosts = if is_of_all { &Rig::HOSTS[..] } else { &[host] };
        self.write().await?;
        if random.random_ratio(1, 3) {
            self.rewrite(host).await?;
        }
        // A node notes once a second how far its file is synced, so cut at any moment of that cycle.
        tokio::time::sleep(Duration::from_millis(random.random_range(0..2000))).await;
        self.write().await?;
        let lost = self.rig.end(hosts, End::PowerCut, random).await?;
        self.story += &format!("a power cut costs hosts {hosts:?} {lost} bytes; ");
        self.rig.boot(hosts).await?;
        if is_of_all {
            // The last writes may rightly be gone.
            let due = std::mem::take(&mut self.written);
            while self.written < due {
                self.write().await?;
            }
        }
        self.check_reads().await?;
        self.healthy(&["data-set-aside"]).await?;
        if let Some(server) =
            self.rig.servers_on(&Rig::HOSTS).find(|server| server.log().contains("is damaged"))
        {
            return Err(format!("{} has logged damage", server.name()).into());
        }
        self.check_copies().await
    }

    /// Kills the replicas of a master, and cuts the power of its host right after writes that it has acknowledged alone.
    async fn lone_round(&mut self, seed: u64) -> Outcome {
        let random = &mut StdRng::seed_from_u64(seed);
        self.write().await?;
        self.check_copies().await?;
        let (tag, mut shard) = (*TAGS.choose(random).unwrap(), Vec::new());
        for node in self.running() {
            shard.extend(self.read(node, tag).await.ok().map(|(is_master, ..)| (node, is_master)));
        }
        let master = shard.iter().find(|(_, is_master)| *is_master).ok_or("the shard has no master")?.0;
        shard
            .iter()
            .filter(|(node, _)| *node != master)
            .try_for_each(|(node, _)| self.rig.kill_node(*node))?;
        for _ in 0..random.random_range(1..=20) {
            self.write().await?;
        }
        let (info,): (String,) = self.send(master, redis::pipe().cmd("INFO").arg("replication")).await?;
        if !info.contains("insync_replicas:0") {
            return Err(format!("{master} is not alone").into());
        }
        let has_master = |host: &usize| self.rig.servers_on(&[*host]).any(|server| server.addr() == master);
        let host = Rig::HOSTS.into_iter().find(has_master).unwrap();
        self.rig.end(&[host], End::PowerCut, random).await?;
        self.story += &format!("{master} was alone when host {host} lost its power; ");
        self.rig.boot(&Rig::HOSTS).await?;
        self.check_reads().await?;
        self.healthy(&["data-set-aside"]).await?;
        self.check_copies().await
    }
}

impl Site {
    /// Cuts the power of a master that has just lost its replicas. Its disk loses the last writes, which they have.
    /// Their hosts boot when the master waits for them, or if they `are_too_late`, when it has gone on.
    async fn lying_round(&mut self, are_too_late: bool) -> Outcome {
        self.write().await?;
        self.check_copies().await?;
        let mut shard = Vec::new();
        for node in self.running() {
            shard.extend(self.read(node, TAGS[0]).await.ok().map(|(is_master, ..)| (node, is_master)));
        }
        let master = shard.iter().find(|(_, is_master)| *is_master).ok_or("the shard has no master")?.0;
        let has_master = |host: &usize| self.rig.servers_on(&[*host]).any(|server| server.addr() == master);
        let host = Rig::HOSTS.into_iter().find(has_master).unwrap();
        let server = self.rig.servers_on(&[host]).find(|server| server.addr() == master).unwrap();
        let files = files_under(server.dir())?;
        let file = |ending| files.iter().rfind(|file| file.to_string_lossy().ends_with(ending)).unwrap();
        let (increment, notes) = (file(".incr.aof"), file("dump.rdb.insync"));
        let length = fs::metadata(increment)?.len();
        self.write().await?;
        self.check_copies().await?;

        shard.retain(|(node, _)| *node != master);
        shard.iter().try_for_each(|(node, _)| self.rig.kill_node(*node))?;
        self.await_line(master, "insync_replicas:0").await?;
        self.rig.end(&[host], End::PowerCut, &mut rand::rng()).await?;
        fs::File::options().write(true).open(increment)?.set_len(length)?;
        // The last note tells how far the file was synced. A power cut may tear it.
        let mut torn = fs::read(notes)?;
        *torn.iter_mut().nth_back(5).unwrap() ^= 1;
        fs::write(notes, torn)?;

        self.rig.boot(&[host]).await?;
        self.await_line(master, "insync_reboot:unconfirmed").await?;
        // Neither a kill nor a shutdown makes the node forget its reboot.
        for end in [End::Kill, End::Stop] {
            self.rig.end(&[host], end, &mut rand::rng()).await?;
            self.rig.boot(&[host]).await?;
            self.await_line(master, "insync_reboot:unconfirmed").await?;
        }
        if are_too_late {
            self.await_line(master, "insync_state:serving").await?;
            self.rig.boot(&Rig::HOSTS).await?;
            finding(async |words| self.ctl(words).await, "data-set-aside").await;
            return Ok(());
        }
        self.rig.boot(&Rig::HOSTS).await?;
        self.check_reads().await?;
        self.rig.whole(LIMIT).await?;
        self.check_copies().await
    }

    /// Waits until a node's `INFO replication` has this line.
    async fn await_line(&mut self, node: SocketAddr, line: &str) -> Outcome {
        let look = async || {
            let (info,): (String,) = self.send(node, redis::pipe().cmd("INFO").arg("replication")).await?;
            if info.contains(line) { Outcome::Ok(()) } else { Err(info.into()) }
        };
        Ok(wait::calmly_until(line, LIMIT, look).await?)
    }
}

fn in_own_network(test: &str, body: impl AsyncFnOnce()) {
    isolated(&format!("disks::{test}"), || {
        output_of(Command::new("ip").args(["link", "set", "lo", "up"]), "").unwrap();
        tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(body());
    });
}

/// Plays a round for each seed. A round that fails leaves its folder, and ends the test unless `REDOUBT_DISK_GO_ON` is set.
async fn play(mode: Mode, rounds: u64, round: impl AsyncFn(&mut Site, u64) -> Outcome) {
    let first = count("REDOUBT_DISK_FIRST", 1, 1);
    let (seeds, failures) = (Mutex::new(first..first + rounds), Mutex::new(Vec::new()));
    let goes_on = std::env::var_os("REDOUBT_DISK_GO_ON").is_some();
    let next_seed = || if goes_on || failures.lock().is_empty() { seeds.lock().next() } else { None };
    let job = async |_| {
        while let Some(seed) = next_seed() {
            let mut site = Site::start(mode).await;
            for seed in [seed].into_iter().chain(std::iter::from_fn(next_seed)).take(ROUNDS_OF_A_SITE) {
                let start = Instant::now();
                let outcome = round(&mut site, seed).await;
                let story = format!("{mode:?}, seed {seed}: {}", std::mem::take(&mut site.story));
                let Err(error) = outcome else {
                    println!("{story}passed in {:.1} s", start.elapsed().as_secs_f64());
                    continue;
                };
                let failure = format!("{story}FAILED: {error} (see {})", site.scratch.path().display());
                println!("{failure}");
                failures.lock().push(failure);
                std::mem::forget(site.scratch);
                break;
            }
        }
    };
    join_all((0..count("REDOUBT_DISK_JOBS", 1, 2)).map(job)).await;
    let failures = failures.into_inner();
    assert!(failures.is_empty(), "{} rounds have failed:\n{}", failures.len(), failures.join("\n"));
}

async fn play_damage(mode: Mode) {
    match count("REDOUBT_DISK_ROUNDS", 0, 150) {
        0 => {
            let round = async |site: &mut Site, seed| {
                site.damage_round(seed, Some(FIXED[seed as usize % FIXED.len()])).await
            };
            play(mode, FIXED.len() as u64, round).await;
        }
        rounds => play(mode, rounds, async |site, seed| site.damage_round(seed, None).await).await,
    }
}

async fn play_power_cuts(mode: Mode) {
    play(mode, count("REDOUBT_POWER_CUTS", 2, 50), Site::power_round).await;
}

#[test]
fn with_netns_and_with_our_sentinel_damage_on_one_host_costs_nothing() {
    in_own_network("with_netns_and_with_our_sentinel_damage_on_one_host_costs_nothing", async || {
        play_damage(Mode::Sentinel).await;
    });
}

#[test]
fn with_netns_damage_on_one_host_costs_three_shards_nothing() {
    in_own_network("with_netns_damage_on_one_host_costs_three_shards_nothing", async || {
        play_damage(Mode::Cluster).await;
    });
}

#[test]
fn with_netns_and_with_our_sentinel_a_power_cut_is_not_taken_for_damage() {
    in_own_network("with_netns_and_with_our_sentinel_a_power_cut_is_not_taken_for_damage", async || {
        play_power_cuts(Mode::Sentinel).await;
    });
}

#[test]
fn with_netns_a_power_cut_is_not_taken_for_damage_in_three_shards() {
    in_own_network("with_netns_a_power_cut_is_not_taken_for_damage_in_three_shards", async || {
        play_power_cuts(Mode::Cluster).await;
    });
}

#[test]
fn with_netns_and_with_our_sentinel_the_crash_of_a_lone_masters_host_loses_nothing() {
    in_own_network(
        "with_netns_and_with_our_sentinel_the_crash_of_a_lone_masters_host_loses_nothing",
        async || {
            play(Mode::Sentinel, count("REDOUBT_LONE_CRASHES", 2, 25), Site::lone_round).await;
        },
    );
}

#[test]
fn with_netns_the_crash_of_a_lone_masters_host_costs_three_shards_nothing() {
    in_own_network("with_netns_the_crash_of_a_lone_masters_host_costs_three_shards_nothing", async || {
        play(Mode::Cluster, count("REDOUBT_LONE_CRASHES", 2, 25), Site::lone_round).await;
    });
}

#[test]
fn with_netns_and_with_our_sentinel_writes_that_a_rebooted_master_lacks_are_kept_or_reported() {
    let test = "with_netns_and_with_our_sentinel_writes_that_a_rebooted_master_lacks_are_kept_or_reported";
    in_own_network(test, async || {
        let mut site = Site::start(Mode::Sentinel).await;
        for are_too_late in [false, true] {
            site.lying_round(are_too_late).await.unwrap();
        }
    });
}

/// The files of a node below folders whose names have `part`, each with its bytes.
fn files_of(node: &Server, part: &str) -> BTreeMap<PathBuf, Vec<u8>> {
    let is_wanted =
        |file: &PathBuf| file.parent().unwrap().file_name().unwrap().to_string_lossy().contains(part);
    let files = files_under(node.dir()).unwrap().into_iter().filter(is_wanted);
    files.map(|file| (file.file_name().unwrap().into(), fs::read(&file).unwrap())).collect()
}

/// Flips a bit in the value of the key `{a}NUMBER`, in the append-only file of a node that has ended.
fn damage_value(node: &Server, number: usize) {
    let value = value_of(&keys_of("{a}", number..number + 1)[0]);
    for file in files_under(&node.dir().join("appendonlydir")).unwrap() {
        let mut bytes = fs::read(&file).unwrap();
        if let Some(at) = memchr::memmem::find(&bytes, value.as_bytes()) {
            bytes[at + 4] ^= 1;
            return fs::write(file, bytes).unwrap();
        }
    }
    panic!("{} has no such value", node.name());
}

/// A deployment under Sentinels with four batches of keys in its increments.
async fn filled_site() -> Site {
    let mut site = Site::start(Mode::Sentinel).await;
    site.healthy(&[]).await.unwrap();
    for _ in 0..4 {
        site.write().await.unwrap();
        site.check_copies().await.unwrap();
    }
    site
}

/// The finding of this name, once `status` has it.
async fn finding(ctl: impl AsyncFn(&[&str]) -> Run, name: &str) -> serde_json::Value {
    let look = async || {
        let status = ctl(&["status", "--json"]).await.json();
        let found =
            status["findings"].as_array().into_iter().flatten().find(|finding| finding["name"] == name);
        found.cloned().ok_or_else(|| status["findings"].to_string())
    };
    wait::calmly_until(&format!("status finds {name}"), LIMIT, look).await.unwrap()
}

/// Sends the command that a finding advises.
async fn obey(finding: &serde_json::Value) {
    let act = &finding["acts"][0];
    let words = Vec::from_iter(act["words"].as_array().unwrap().iter().map(|word| word.as_str().unwrap()));
    client::ask::<Value>(act["to"].as_str().unwrap().parse().unwrap(), LIMIT, &words).await.unwrap();
}

#[test]
fn with_netns_and_with_our_sentinel_status_tells_of_damage_until_its_advice_is_taken() {
    let test = "with_netns_and_with_our_sentinel_status_tells_of_damage_until_its_advice_is_taken";
    in_own_network(test, async || {
        let mut site = filled_site().await;
        site.rig.end(&[1], End::Stop, &mut rand::rng()).await.unwrap();
        damage_value(&site.rig.nodes()[1], BATCH);
        site.rig.boot(&[1]).await.unwrap();
        site.healthy(&["files-damaged"]).await.unwrap();
        let (node, found) =
            (&site.rig.nodes()[1], finding(async |words| site.ctl(words).await, "files-damaged").await);
        assert_eq!(
            (&found["gravity"], &found["members"][0]),
            (&"risk".into(), &node.addr().to_string().into())
        );
        assert!(found["fix"].as_str().unwrap().contains("delete `*.damaged-*` in its `dir`"), "{found}");
        site.ctl(&["history"]).await.ends(0, &[".incr.aof damaged"]);

        let delete = async || {
            let mut entries = fs::read_dir(node.dir()).unwrap().map(|entry| entry.unwrap().path());
            let kept =
                entries.find(|path| path.to_string_lossy().contains(".damaged-")).ok_or("none is kept")?;
            fs::remove_dir_all(kept).map_err(|error| error.to_string())
        };
        wait::until("the damaged files are deleted", LIMIT, delete).await.unwrap();
        let next_advice = async || {
            let found = finding(async |words| site.ctl(words).await, "files-damaged").await;
            if found["acts"][0]["act"] == "send" { Ok(found) } else { Err(found) }
        };
        obey(&wait::calmly_until("one step is left", LIMIT, next_advice).await.unwrap()).await;
        site.healthy(&[]).await.unwrap();
    });
}

#[tokio::test]
async fn with_our_sentinel_the_advice_on_other_numbers_of_keys_brings_back_what_the_master_lacks() {
    let lines =
        ["enable-debug-command yes", "repl-ping-replica-period 1", "save 3600 1", "target-sync-replicas 1"];
    let deployment = crate::under_sentinels(&lines, &[]).await;
    let (master, replica) = (&deployment.nodes[0], &deployment.nodes[1]);
    let entry = deployment.sentinels[0].addr().to_string();
    let ctl = async |words: &[&str]| run(program().env("REDOUBTCTL_ADDRESS", &entry).args(words)).await;
    let () = replica.ask(&["DEBUG", "POPULATE", "5"]).await.unwrap();
    let differs = finding(&ctl, "replica-differs").await;
    assert!(differs["text"].as_str().unwrap().contains("other numbers of keys"), "{differs}");
    ctl(&["switchover", "--yes", "--to", &replica.addr().to_string()]).await.ends(3, &["cannot take over"]);

    ctl(&["history"]).await.ends(0, &["keys-differ", "had 5 keys where its master"]);
    obey(&differs).await;
    let aside = finding(&ctl, "data-set-aside").await;
    let file = aside["acts"][0]["file"].as_str().unwrap();
    let restore = async || match ctl(&["restore", file, "--merge", "--yes"]).await {
        run if run.code == 0 => Ok(()),
        run => Err(run.out + &run.err),
    };
    replica.follows(master, LIMIT).await.unwrap();
    wait::calmly_until("the keys are merged", LIMIT, restore).await.unwrap();
    for node in &deployment.nodes[1..] {
        node.catches_up(master, LIMIT).await.unwrap();
        assert_eq!(node.ask::<usize>(&["DBSIZE"]).await.unwrap(), 5);
    }
    assert!(!ctl(&["status", "--json"]).await.out.contains("replica-differs"));
}

#[tokio::test]
async fn with_our_sentinel_the_advice_on_a_master_that_no_replica_agrees_with_replaces_it() {
    let lines =
        ["enable-debug-command yes", "repl-ping-replica-period 1", "save 3600 1", "target-sync-replicas 1"];
    let mut deployment = crate::under_sentinels(&lines, &[]).await;
    let entry = deployment.sentinels[0].addr().to_string();
    let ctl = async |words: &[&str]| run(program().env("REDOUBTCTL_ADDRESS", &entry).args(words)).await;
    let () = deployment.nodes[0].ask(&["SET", "right", "1"]).await.unwrap();
    let () = deployment.nodes[0].ask(&["DEBUG", "POPULATE", "5"]).await.unwrap();
    let blames_master = async || {
        let found = finding(&ctl, "replica-differs").await;
        let fix = found["fix"].as_str().unwrap();
        if fix.contains("stop it instead, and run `redoubtctl recover") { Ok(()) } else { Err(found) }
    };
    wait::calmly_until("status suspects the master", LIMIT, blames_master).await.unwrap();

    deployment.nodes[0].terminate().await.unwrap();
    let recover = async || match ctl(&["recover", "--yes"]).await {
        run if run.code == 0 => Ok(()),
        run => Err(run.out + &run.err),
    };
    wait::calmly_until("a replica has taken over", LIMIT, recover).await.unwrap();
    deployment.nodes[0].restart().await.unwrap();
    for node in &deployment.nodes {
        let is_right = async || match node.ask::<Vec<String>>(&["KEYS", "*"]).await {
            Ok(keys) if keys == ["right"] => Ok(()),
            other => Err(format!("{other:?}")),
        };
        wait::calmly_until("it has the replicas' keys", LIMIT, is_right).await.unwrap();
    }
    let kept = async || fs::metadata(deployment.nodes[0].dir().join("dump.rdb.aside"));
    wait::until("the old master has set its data aside", LIMIT, kept).await.unwrap();
}

#[test]
fn with_netns_and_with_our_sentinel_all_copies_are_damaged_and_recover_says_what_can_be_saved() {
    let test = "with_netns_and_with_our_sentinel_all_copies_are_damaged_and_recover_says_what_can_be_saved";
    in_own_network(test, async || {
        let mut site = filled_site().await;
        site.rig.end(&Rig::HOSTS, End::Kill, &mut rand::rng()).await.unwrap();
        // The second node has the most before its damage: three batches.
        for (node, batch) in site.rig.nodes().iter().zip([1, 3, 2]) {
            damage_value(node, batch * BATCH);
        }
        let files =
            |site: &Site, part| Vec::from_iter(site.rig.nodes().iter().map(|node| files_of(node, part)));
        let damaged = files(&site, "appendonlydir");
        let mut with_snapshots = damaged.clone();
        for (files, node) in with_snapshots.iter_mut().zip(site.rig.nodes()) {
            files.extend(fs::read(node.dir().join("dump.rdb")).map(|bytes| ("dump.rdb".into(), bytes)));
        }
        site.rig.boot(&Rig::HOSTS).await.unwrap();
        finding(async |words| site.ctl(words).await, "set-blocked").await;

        let plans = async || match site.ctl(&["recover", "--dry-run", "--json"]).await {
            run if run.err.contains("cannot vote with") => Err(run.err),
            run => Ok(run),
        };
        let plan =
            wait::calmly_until("the Sentinels have met", LIMIT, plans).await.unwrap().ends(0, &[]).json();
        let best = &plan["copies"][0];
        assert_eq!(best["node"], site.rig.nodes()[1].addr().to_string(), "{plan}");
        assert_eq!(best["copy"], "the fullest in reach", "{plan}");
        let saved = best["keys"].as_u64().unwrap() as usize;
        assert!((3 * BATCH * TAGS.len()..4 * BATCH * TAGS.len()).contains(&saved), "{plan}");
        assert!(files(&site, "appendonlydir") == damaged, "a file has changed before anybody decided");

        site.ctl(&["recover", "--yes"]).await.ends(0, &["have damaged files", "Writes are taken again"]);
        assert_eq!(site.rig.nodes()[1].ask::<usize>(&["DBSIZE"]).await.unwrap(), saved);
        site.written = 3 * BATCH;
        site.check_reads().await.unwrap();
        site.write().await.unwrap();
        site.healthy(&["files-damaged", "data-set-aside"]).await.unwrap();
        site.check_copies().await.unwrap();
        let are_kept =
            async || if files(&site, ".damaged-") == with_snapshots { Ok(()) } else { Err("not all") };
        wait::calmly_until("the damaged files are kept", LIMIT, are_kept).await.unwrap();
    });
}

#[test]
fn with_netns_and_with_our_sentinel_recover_says_how_to_go_on_with_keys_of_unknown_age() {
    let test = "with_netns_and_with_our_sentinel_recover_says_how_to_go_on_with_keys_of_unknown_age";
    in_own_network(test, async || {
        let mut site = filled_site().await;
        let stale = site.rig.nodes()[2].addr();
        site.rig.kill_node(stale).unwrap();
        site.write().await.unwrap();
        site.check_copies().await.unwrap();
        for host in [0, 1] {
            site.rewrite(host).await.unwrap();
        }
        site.rig.end(&[0, 1], End::PowerCut, &mut rand::rng()).await.unwrap();
        for node in &site.rig.nodes()[..2] {
            fs::remove_file(node.dir().join("dump.rdb.insync")).unwrap();
        }
        site.rig.boot(&Rig::HOSTS).await.unwrap();

        let advises = async || {
            let run = site.ctl(&["recover", "--dry-run"]).await;
            let said = Vec::from_iter(run.out.split_whitespace()).join(" ");
            if said.contains(&format!("stop only {stale} first")) { Ok(()) } else { Err(said + &run.err) }
        };
        wait::calmly_until("recover names the stale node", LIMIT, advises).await.unwrap();
        site.rig.kill_node(stale).unwrap();
        site.ctl(&["recover", "--yes"]).await.ends(0, &["Writes are taken again"]);
        site.check_reads().await.unwrap();
    });
}
