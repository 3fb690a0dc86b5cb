//! A standby site with the files of `init`: `switch-site`, a takeover with `recover`, and what `status` says.

use std::net::SocketAddr;
use std::process::Stdio;

use redoubt_harness::compare::disks::files_under;
use redoubt_harness::compare::results::Mode;
use redoubt_harness::compare::rig::{End, Rig};
use redoubt_harness::netns::isolated;
use redoubt_harness::server::Server;
use redoubt_harness::wait;
use tokio::io::{AsyncBufReadExt, BufReader};

use crate::archive::follows_the_serving_site;
use crate::site::{LIMIT, Site, TAGS};
use crate::{Run, program, scratch};

const NORTH: [usize; 3] = [0, 1, 2];
const SOUTH: [usize; 3] = [3, 4, 5];

macro_rules! in_both_modes {
    ($($name:ident: $story:ident),+) => {$(
        mod $name {
            #[test]
            fn with_netns_under_sentinels() {
                super::tell(concat!(stringify!($name), "::with_netns_under_sentinels"), super::Mode::Sentinel, super::$story);
            }

            #[test]
            fn with_netns_in_a_cluster() {
                super::tell(concat!(stringify!($name), "::with_netns_in_a_cluster"), super::Mode::Cluster, super::$story);
            }
        }
    )+};
}

in_both_modes!(
    a_switch_can_be_killed_at_each_step_and_copies_nothing: switches,
    the_standby_takes_over_and_the_other_site_keeps_its_last_writes_and_follows: takes_over,
    a_site_that_is_lost_in_the_middle_of_a_switch_is_not_forgotten: loses_site_in_switch,
    a_standby_whose_hosts_are_apart_does_not_take_over: is_apart,
    the_archive_follows_a_switch_and_a_takeover: follows_the_serving_site
);

fn tell(test: &str, mode: Mode, story: impl AsyncFnOnce(Site)) {
    isolated(&format!("standby::{test}"), || {
        tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
            let scratch = scratch();
            let mut site =
                Site::on(Rig::start_with_standby(mode, scratch.path()).await.unwrap(), mode, scratch);
            site.write().await.unwrap();
            site.is_served_by("north", &[]).await;
            story(site).await;
        });
    });
}

impl Site {
    fn nodes_on(&self, hosts: &[usize]) -> Vec<SocketAddr> {
        let addrs = self.rig.servers_on(hosts).map(|server| server.addr());
        addrs.filter(|addr| self.running().contains(addr)).collect()
    }

    /// Requires that the deployment is whole, with all masters at the site `name` and all writes on all nodes.
    async fn is_served_by(&mut self, name: &str, allowed: &[&str]) {
        // The lag is unknown until each node has got a heartbeat.
        let knows_lag = async || match self.healthy(allowed).await.unwrap() {
            status if status["standby_lag_secs"].is_number() => Ok(status),
            status => Err(status),
        };
        assert_eq!(
            wait::calmly_until("the lag is known", LIMIT, knows_lag).await.unwrap()["serving_site"],
            name
        );
        self.write().await.unwrap();
        self.check_copies().await.unwrap();
        for node in self.nodes_on(if name == "north" { &SOUTH } else { &NORTH }) {
            assert!(
                self.send::<()>(node, redis::pipe().set("{a}", 1)).await.is_err(),
                "{node} takes a write"
            );
        }
    }

    /// Compares a run with the manual, which shows those under Sentinels.
    fn shows(&self, name: &str, run: &Run) {
        if self.mode == Mode::Sentinel {
            redoubt_manual::check_output("docs/standby.md", name, &run.out);
        }
    }

    pub async fn await_advice_to_recover(&self) {
        let advises = async || {
            let status = self.ctl(&["status"]).await;
            if status.out.contains("redoubtctl recover") { Ok(()) } else { Err(status.out) }
        };
        wait::calmly_until("status advises a takeover", LIMIT, advises).await.unwrap();
    }

    async fn full_synchronisations(&self) -> Vec<String> {
        let mut counts = Vec::new();
        for node in self.rig.nodes() {
            counts.push(node.info("stats").await.unwrap().remove("sync_full").unwrap());
        }
        counts
    }

    /// Kills `switch-site` when it has begun so many steps, of which the first is the plan.
    async fn interrupt_switch(&self, to: &str, steps: usize) {
        let mut command = program();
        command.env("REDOUBTCTL_CONFIG", self.rig.ctl_file()).args(["switch-site", "--yes", to]);
        let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
        let (mut lines, mut begun) = (BufReader::new(child.stdout.take().unwrap()).lines(), 0);
        while begun < steps {
            begun += usize::from(lines.next_line().await.unwrap().expect("a step").starts_with(">>>"));
        }
        child.kill().await.unwrap();
    }
}

async fn switches(mut site: Site) {
    let copies = site.full_synchronisations().await;
    let is_calm = async || match site.ctl(&["status"]).await {
        run if run.out.contains("s behind") && run.out.contains("No findings") => Ok(run),
        run => Err(run.out),
    };
    let status = wait::calmly_until("status has no findings", LIMIT, is_calm).await.unwrap();
    site.shows("status", status.ends(0, &["Site north serves. Site south stands by, and is"]));
    site.ctl(&["can-stop", "south"]).await.ends(0, &[]);
    site.ctl(&["can-stop", "north"]).await.ends(3, &["switch-site"]);
    site.ctl(&["switch-site", "west"]).await.ends(3, &["No member of site west answers", "north, south"]);
    site.ctl(&["config", "set", "serving-site", "south", "--yes"]).await.ends(1, &["switch-site"]);
    for (steps, begun, ended) in [(2, "south", "north"), (3, "south", "south"), (4, "north", "north")] {
        site.interrupt_switch(begun, steps).await;
        site.write().await.unwrap();
        site.ctl(&["switch-site", "--yes", ended]).await.ends(0, &[&format!("[OK] Site {ended} serves.")]);
        site.is_served_by(ended, &[]).await;
    }
    assert_eq!(site.full_synchronisations().await, copies);

    // The files still name the first site, which must not matter after a restart of all.
    let switch = site.ctl(&["switch-site", "--yes", "south"]).await;
    site.shows("switch", switch.ends(0, &[]));
    let all = [NORTH, SOUTH].concat();
    site.rig.end(&all, End::Kill, &mut rand::rng()).await.unwrap();
    site.rig.boot(&all).await.unwrap();
    site.is_served_by("south", &[]).await;

    site.rig.nodes()[0].ask::<()>(&["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"]).await.unwrap();
    site.ctl(&["switch-site", "--dry-run", "north"]).await.ends(0, &["would change `maxmemory-policy`"]);
}

async fn takes_over(mut site: Site) {
    let shared = site.written;
    site.rig.cut_line(&SOUTH, true).unwrap();
    site.write().await.unwrap();
    site.rig.end(&NORTH, End::Kill, &mut rand::rng()).await.unwrap();
    site.written = shared;
    site.await_advice_to_recover().await;
    let status = site.ctl(&["status"]).await.out;
    assert!(status.contains("(docs/standby.md)"), "{status}");
    for tag in TAGS {
        let mut is_served = false;
        for node in site.nodes_on(&SOUTH) {
            is_served |= matches!(site.read(node, tag).await, Ok((false, 0, 0)));
        }
        assert!(is_served, "no replica answers for {tag}");
    }
    site.ctl(&["switch-site", "--yes", "south"]).await.ends(3, &["redoubtctl recover"]);
    let takeover = site.ctl(&["recover", "--yes"]).await;
    takeover.ends(0, &["Site south has all writes up to", "Site south serves in the place of north"]);
    site.shows("takeover", &takeover);
    site.check_reads().await.unwrap();

    site.rig.boot(&NORTH).await.unwrap();
    site.rig.cut_line(&SOUTH, false).unwrap();
    site.is_served_by("south", &["data-set-aside"]).await;
    site.ctl(&["status", "--json"]).await.ends(0, &["data-set-aside"]);
    let aside = files_under(site.scratch.path()).unwrap();
    let aside = aside.iter().filter(|file| file.to_string_lossy().contains("aside"));
    let last_key = format!("{{a}}{shared:04}");
    let has_key =
        |file| std::fs::read(file).is_ok_and(|bytes| String::from_utf8_lossy(&bytes).contains(&last_key));
    assert!(aside.clone().any(has_key), "{last_key} is in none of {:?}", Vec::from_iter(aside));
    site.ctl(&["switch-site", "--yes", "north"]).await.ends(0, &[]);
    site.is_served_by("north", &["data-set-aside"]).await;
}

async fn loses_site_in_switch(mut site: Site) {
    // This is the first step of a switch. The voters stay where they are until a master hands over.
    for node in site.rig.nodes() {
        if node.info("replication").await.unwrap()["role"] == "master" {
            node.ask::<()>(&["CONFIG", "SET", "serving-site", "south"]).await.unwrap();
        }
    }
    site.healthy(&["site-switch-unfinished"]).await.unwrap();
    for node in site.rig.nodes() {
        let knows =
            async || match node.info("replication").await.map(|mut it| it.remove("insync_serving_site")) {
                Ok(Some(name)) if name == "south" => Ok(()),
                other => Err(format!("{other:?}")),
            };
        wait::calmly_until("the record names the new site", LIMIT, knows).await.unwrap();
    }
    site.rig.end(&NORTH, End::Kill, &mut rand::rng()).await.unwrap();
    site.await_advice_to_recover().await;
    let recovery = site.ctl(&["recover", "--yes"]).await;
    recovery.ends(0, &["This cannot stop the other site", "MAY LOSE", "Site south has all writes up to"]);
    assert!(
        !recovery.out.contains("every acknowledged write"),
        "the other site may have gone on: {}",
        recovery.out
    );
    let mut plan = recovery
        .out
        .lines()
        .skip_while(|line| !line.contains("The plan"))
        .take_while(|it| !it.contains("[OK]"));
    assert!(!plan.any(|line| line.contains("forget")), "{}", recovery.out);
    site.check_reads().await.unwrap();
    site.rig.boot(&NORTH).await.unwrap();
    site.is_served_by("south", &["data-set-aside"]).await;
}

async fn is_apart(mut site: Site) {
    site.rig.end(&NORTH, End::Kill, &mut rand::rng()).await.unwrap();
    site.rig.cut_line(&SOUTH[..1], true).unwrap();
    let is_noticed = async || match site.ctl(&["status", "--json"]).await.out {
        status if status.contains("members-apart") => Ok(()),
        status => Err(status),
    };
    wait::calmly_until("the hosts miss each other", LIMIT, is_noticed).await.unwrap();
    site.ctl(&["recover", "--yes", "--timeout", "6s"]).await.ends(3, &["stop one side"]);
    site.rig.cut_line(&SOUTH[..1], false).unwrap();
    let is_mended = async || match site.ctl(&["recover", "--dry-run"]).await.out {
        plan if plan.contains("Let site south take over") => Ok(()),
        refusal => Err(refusal),
    };
    wait::calmly_until("the hosts hear each other", LIMIT, is_mended).await.unwrap();
    site.ctl(&["recover", "--yes"]).await.ends(0, &["Site south serves in the place of north"]);
    site.check_reads().await.unwrap();
}

#[test]
fn with_netns_a_site_that_has_lost_two_hosts_is_taken_over_as_a_whole() {
    tell(
        "with_netns_a_site_that_has_lost_two_hosts_is_taken_over_as_a_whole",
        Mode::Cluster,
        async |mut site| {
            // Each shard has two nodes at the serving site, so one shard loses both.
            site.rig.end(&NORTH[..2], End::Kill, &mut rand::rng()).await.unwrap();
            site.await_advice_to_recover().await;
            let recovery = site.ctl(&["recover", "--yes"]).await;
            recovery.ends(
                0,
                &["Switch the shards of", "must not start", "Site south serves in the place of north"],
            );
            assert!(!recovery.out.contains("and stands by"), "{}", recovery.out);
            for node in site.rig.servers_on(&NORTH[2..]) {
                assert_eq!(node.info("replication").await.unwrap()["role"], "slave");
            }
            site.write().await.unwrap();
            site.check_reads().await.unwrap();
        },
    );
}

#[test]
fn with_netns_a_shard_without_slots_switches_too() {
    tell("with_netns_a_shard_without_slots_switches_too", Mode::Cluster, async |mut site| {
        let (node, entry) = (&site.rig.nodes()[0], site.rig.nodes()[0].addr().to_string());
        let weight = format!("{}=0", node.ask::<String>(&["CLUSTER", "MYID"]).await.unwrap());
        site.ctl(&["cluster", "rebalance", &entry, "--cluster-weight", &weight, "--yes"]).await.ends(0, &[]);
        site.ctl(&["switch-site", "--yes", "south"]).await.ends(0, &["[OK] Site south serves."]);
        assert_eq!(node.info("replication").await.unwrap()["role"], "slave");
        site.check_reads().await.unwrap();
    });
}

#[test]
fn with_netns_slots_move_only_when_the_standby_has_their_keys() {
    tell("with_netns_slots_move_only_when_the_standby_has_their_keys", Mode::Cluster, async |mut site| {
        let (node, entry) = (&site.rig.nodes()[0], site.rig.nodes()[0].addr().to_string());
        let id = node.ask::<String>(&["CLUSTER", "MYID"]).await.unwrap();
        let shards = node.ask::<String>(&["CLUSTER", "NODES"]).await.unwrap();
        let is_master = |line: &&str| line.contains("master");
        let own = shards.lines().find(|line| line.contains("myself")).unwrap();
        let (first, last) = own.rsplit(' ').next().unwrap().split_once('-').unwrap();
        let target = &shards.lines().filter(is_master).find(|line| *line != own).unwrap()[..40];

        site.rig.cut_line(&SOUTH, true).unwrap();
        node.ask::<()>(&["CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", first, last, "NODE", target])
            .await
            .unwrap();
        let has_failed = async || {
            let jobs = format!("{:?}", node.ask::<redis::Value>(&["CLUSTER", "GETSLOTMIGRATIONS"]).await);
            if jobs.contains("works at the standby site") { Ok(()) } else { Err(jobs) }
        };
        wait::calmly_until("the migration fails", LIMIT, has_failed).await.unwrap();
        site.rig.cut_line(&SOUTH, false).unwrap();
        site.is_served_by("north", &[]).await;

        let weight = format!("{id}=0");
        site.ctl(&["cluster", "rebalance", &entry, "--cluster-weight", &weight, "--yes"]).await.ends(0, &[]);
        site.rig.end(&NORTH, End::Kill, &mut rand::rng()).await.unwrap();
        site.await_advice_to_recover().await;
        site.ctl(&["recover", "--yes"]).await.ends(0, &["Site south serves in the place of north"]);
        site.check_reads().await.unwrap();
    });
}

#[test]
fn with_netns_only_a_replica_that_may_join_the_set_gives_a_stalled_connection_up() {
    let name = "with_netns_only_a_replica_that_may_join_the_set_gives_a_stalled_connection_up";
    tell(name, Mode::Sentinel, async |site| {
        let (near, far) = (&site.rig.nodes()[1], &site.rig.nodes()[3]);
        let status =
            async |node: &Server| node.info("replication").await.unwrap()["master_link_status"].clone();
        for node in [near, far] {
            node.ask::<()>(&["CONFIG", "SET", "repl-timeout", "3600"]).await.unwrap();
        }
        site.rig.cut_line(&[1, 3, 4, 5], true).unwrap();
        let is_down = async || (status(near).await == "down").then_some(()).ok_or("it is up");
        wait::calmly_until("the link is down", LIMIT, is_down).await.unwrap();
        assert_eq!(status(far).await, "up");

        // A master learns a replica's site when that connects, so another site takes a new connection.
        far.ask::<()>(&["CONFIG", "SET", "availability-zone", "west"]).await.unwrap();
        let is_down = async || (status(far).await == "down").then_some(()).ok_or("it is up");
        wait::calmly_until("the standby connects anew", LIMIT, is_down).await.unwrap();
    });
}
