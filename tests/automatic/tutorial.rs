//! A master, its replicas and their Sentinels, with no directive that Redis lacks.

use futures_util::future::try_join_all;
use redoubt_harness::binaries::Binaries;
use redoubt_harness::scratch::Scratch;
use redoubt_harness::server::{Server, ServerSpec};
use redoubt_harness::wait;

use crate::{LIMIT, answers, field, is_member, is_protected, obeys, ours, scratch};

pub struct Tutorial {
    pub nodes: Vec<Server>,
    pub sentinels: Vec<Server>,
    pub scratch: Scratch,
}

impl Tutorial {
    /// Three nodes with these further `lines`, and three Sentinels. The key `k` has been written under their set.
    pub async fn protected(lines: &[&str]) -> Tutorial {
        let tutorial = Tutorial::start(&ours(), 3, lines).await;
        tutorial.write("first").await;
        tutorial
    }

    pub async fn start(programs: &Binaries, sentinels: usize, lines: &[&str]) -> Tutorial {
        let mut tutorial = Tutorial { nodes: Vec::new(), sentinels: Vec::new(), scratch: scratch() };
        for number in 0..3 {
            let spec = ServerSpec::with_file(&format!("node-{number}"), &programs.node, lines);
            let role = tutorial.nodes.first().map(|master| format!("replicaof 127.0.0.1 {}", master.port()));
            let spec = role.into_iter().fold(spec.line("repl-diskless-sync-delay 0"), ServerSpec::line);
            tutorial.nodes.push(spec.start(&tutorial.scratch).await.unwrap());
        }
        for replica in &tutorial.nodes[1..] {
            replica.follows(&tutorial.nodes[0], LIMIT).await.unwrap();
        }
        for number in 0..sentinels {
            tutorial.add_sentinel(programs, number).await;
        }
        for sentinel in &tutorial.sentinels {
            answers(sentinel, "INFO sentinel", &format!("slaves=2,sentinels={sentinels}")).await;
        }
        tutorial
    }

    pub async fn add_sentinel(&mut self, programs: &Binaries, number: usize) {
        let spec = ServerSpec::with_file(&format!("sentinel-{number}"), &programs.sentinel, &[]);
        let spec = spec.line(Tutorial::watching(&self.nodes[0]));
        self.sentinels.push(spec.start(&self.scratch).await.unwrap());
    }

    /// The three lines of a Sentinel's file.
    fn watching(master: &Server) -> String {
        let port = master.port();
        format!(
            "sentinel monitor m 127.0.0.1 {port} 2\nsentinel down-after-milliseconds m 2000\nsentinel failover-timeout m 5000"
        )
    }

    /// Waits until a master has a whole set, all running nodes follow it, and all running Sentinels name it and count. Returns
    /// its index.
    pub async fn master(&self) -> usize {
        let probe = async || {
            for (n, node) in self.nodes.iter().enumerate().filter(|(_, node)| node.is_up()) {
                if is_protected(node).await {
                    return Ok(n);
                }
            }
            Err("no master has a replica in its set")
        };
        loop {
            let n = wait::calmly_until("writes are protected", LIMIT, probe).await.unwrap();
            self.follow(n).await;
            if is_protected(&self.nodes[n]).await {
                return n;
            }
        }
    }

    /// Waits until all running Sentinels name node `n`, and all running nodes follow it.
    pub async fn follow(&self, n: usize) {
        let master = &self.nodes[n];
        for sentinel in self.sentinels.iter().filter(|sentinel| sentinel.is_up()) {
            answers(sentinel, "INFO sentinel", &format!("status=ok,address=127.0.0.1:{}", master.port()))
                .await;
        }
        for replica in self.nodes.iter().filter(|node| node.is_up() && node.port() != master.port()) {
            replica.follows(master, LIMIT).await.unwrap();
        }
    }

    /// The master, the replica in its set, and the spare.
    pub async fn roles(&self) -> [usize; 3] {
        let master = self.master().await;
        let [one, other] = [(master + 1) % 3, (master + 2) % 3];
        if is_member(&self.nodes[one], &self.nodes[master]).await {
            [master, one, other]
        } else {
            [master, other, one]
        }
    }

    /// Sets `k` under a whole set.
    pub async fn write(&self, value: &str) {
        obeys(&self.nodes[self.master().await], &format!("SET k {value}")).await;
    }

    /// The value of `k` under a whole set, or an empty text.
    pub async fn read(&self) -> String {
        self.nodes[self.master().await]
            .ask::<Option<String>>(&["GET", "k"])
            .await
            .unwrap()
            .unwrap_or_default()
    }

    /// Kills the master, and requires another to have its last write, with a whole set. Then the first returns.
    pub async fn survives_its_master(&mut self) {
        let master = self.master().await;
        self.write("last").await;
        self.nodes[master].kill().unwrap();
        answers(&self.nodes[self.master().await], "GET k", "last").await;
        self.nodes[master].restart().await.unwrap();
        assert_ne!(self.master().await, master);
    }

    pub fn servers(&mut self) -> impl Iterator<Item = &mut Server> {
        self.nodes.iter_mut().chain(&mut self.sentinels)
    }

    /// Kills a Sentinel, and gives it the file that it has begun with.
    pub fn renew_file(&mut self, s: usize) {
        let (lines, sentinel) = (Tutorial::watching(&self.nodes[0]), &mut self.sentinels[s]);
        sentinel.kill().unwrap();
        let text = format!("port {}\nbind 127.0.0.1\n{lines}\n", sentinel.port());
        std::fs::write(sentinel.dir().join("server.conf"), text).unwrap();
    }

    /// Waits until node `n` knows another record than that of `epoch`.
    pub async fn is_told_after(&self, n: usize, epoch: &str) {
        let is_told =
            async || (field(&self.nodes[n], "insync_epoch").await != epoch).then_some(()).ok_or("no");
        wait::calmly_until("the master has a new record", LIMIT, is_told).await.unwrap();
    }

    /// Starts all servers that do not run.
    pub async fn revive(&mut self) {
        try_join_all(self.servers().map(Server::revive)).await.unwrap();
    }

    /// Waits until the log of a running server has `text`.
    pub async fn logs(&self, text: &str) {
        let has_it = |server: &Server| server.log().contains(text);
        let probe = async || self.nodes.iter().chain(&self.sentinels).any(has_it).then_some(()).ok_or("no");
        wait::calmly_until(&format!("a log has '{text}'"), LIMIT, probe).await.unwrap();
    }
}
