//! Failovers in quick succession that lose nothing need no person: no node of `init`'s deployments sets its data aside.
//!
//! The next master ends as soon as it has a successor, whatever the third node is doing. Under Sentinels, every third
//! master stays away with a write that nobody has, and returns to a node that has only ever copied its successor. A shard
//! has two nodes, so there every third master returns empty.

use std::fs;
use std::net::SocketAddr;
use std::time::Instant;

use redoubt_harness::compare::results::Mode;
use redoubt_harness::compare::rig::Rig;
use redoubt_harness::server::Server;
use redoubt_harness::wait;

use crate::repeats::count;
use crate::site::{LIMIT, Outcome, Site, TAGS, keys_of, value_of};

/// The log's words for data that are set aside.
const GIVES_UP: &str = "This node gives up";

impl Site {
    fn node_at(&self, address: SocketAddr) -> &Server {
        self.rig.nodes().iter().find(|node| node.addr() == address).unwrap()
    }

    /// Waits until the master of the first tag has a running replica in its in-sync set, and returns the two.
    async fn master_and_successor(&mut self) -> Outcome<(SocketAddr, SocketAddr)> {
        let look = async || {
            let (mut master, mut replicas) = (None, Vec::new());
            for node in self.running() {
                let Ok((is_master, ..)) = self.read(node, TAGS[0]).await else { continue };
                let mut info = self.node_at(node).info("replication").await?;
                if is_master {
                    master = info.remove("insync_set").map(|set| (node, set));
                } else if info.get("master_link_status").is_some_and(|status| status == "up") {
                    replicas.extend(info.remove("insync_copy").map(|copy| (node, copy)));
                }
            }
            let (master, set) = master.ok_or("there is no master")?;
            let (successor, _) = replicas.iter().find(|(_, copy)| set.contains(copy)).ok_or("it is alone")?;
            Outcome::Ok((master, *successor))
        };
        Ok(wait::calmly_until("the master has a successor", LIMIT, look).await?)
    }

    /// Ends a master right after a write that it cannot send to its replicas. The write changes no value.
    async fn end_with_tail(&mut self, master: SocketAddr) -> Outcome {
        let (key, mut commands) = (&keys_of(TAGS[0], 0..1)[0], redis::pipe());
        commands.cmd("CLIENT").arg(&["KILL", "TYPE", "replica"]).set(key, value_of(key));
        commands.cmd("SHUTDOWN").arg("NOW");
        assert!(self.send::<()>(master, &commands).await.is_err(), "{master} has not shut down");
        let has_ended =
            async || if self.node_at(master).role().await.is_err() { Ok(()) } else { Err("it answers") };
        wait::until("the master has ended", LIMIT, has_ended).await?;
        Ok(self.rig.kill_node(master)?)
    }

    /// Starts a node that has ended again, without its data.
    async fn start_empty(&mut self, node: SocketAddr) -> Outcome {
        let folder = self.node_at(node).dir();
        fs::remove_dir_all(folder.join("appendonlydir"))?;
        for name in
            ["dump.rdb", "dump.rdb.insync"].map(|name| folder.join(name)).iter().filter(|path| path.exists())
        {
            fs::remove_file(name)?;
        }
        Ok(self.rig.start_node(node).await?)
    }

    async fn fail_over(&mut self, mode: Mode, round: u64) -> Outcome {
        let (master, _) = self.master_and_successor().await?;
        if round % 3 == 1 {
            self.rig.kill_node(master)?;
        } else {
            self.end_with_tail(master).await?;
        }
        self.write().await?;
        match (mode, round % 3) {
            (Mode::Sentinel, 0) => {
                let (_, third) = self.master_and_successor().await?;
                self.rig.kill_node(third)?;
                self.start_empty(third).await
            }
            (Mode::Cluster, 1) => self.start_empty(master).await,
            _ => Ok(self.rig.boot(&Rig::HOSTS).await?),
        }
    }

    /// How often the nodes have logged `text`.
    fn times_logged(&self, text: &str) -> usize {
        self.rig.nodes().iter().map(|node| node.log().matches(text).count()).sum()
    }
}

async fn play(mode: Mode) {
    let (rounds, mut site) = (count("REDOUBT_QUICK_FAILOVERS", 3, 100), Site::start(mode).await);
    site.write().await.unwrap();
    let start = Instant::now();
    for round in 0..rounds {
        site.fail_over(mode, round).await.unwrap();
        assert_eq!(site.times_logged(GIVES_UP), 0, "data are set aside after failover {round}");
    }
    let seconds = start.elapsed().as_secs();
    site.rig.boot(&Rig::HOSTS).await.unwrap();
    site.check_reads().await.unwrap();
    site.check_copies().await.unwrap();
    // A node that starts empty reports that it has lost its files.
    site.healthy(&["files-damaged"]).await.unwrap();
    let [asides, cuts, copies] =
        [GIVES_UP, "No client was told of their writes", "sync: Finished with success"]
            .map(|text| site.times_logged(text));
    println!(
        "{mode:?}: {rounds} failovers in {seconds} s, {cuts} tails with writes, {copies} full synchronisations, \
         {asides} datasets set aside"
    );
}

#[tokio::test]
async fn with_our_sentinel_failovers_in_quick_succession_set_no_data_aside() {
    play(Mode::Sentinel).await;
}

#[tokio::test]
async fn failovers_in_quick_succession_set_no_data_of_a_shard_aside() {
    play(Mode::Cluster).await;
}
