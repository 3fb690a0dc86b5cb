//! `maxmemory-clients`: when all clients together hold more, those that hold most are closed, so that they cause no
//! evictions of keys.
//!
//! A client is measured wherever its buffers grow: after its batch, when its socket takes no more, and when others send
//! to it. Nothing reports when they shrink, so the sum is an upper bound. All clients are measured again before any is
//! closed. Messages that several clients share count once, and are divided among their holders only then.
//!
//! A client that has removed data is not closed, since its replies may be the only copy of a job. The engine gets
//! the sum of these clients, and leaves less room to new commands instead (`crates/engine/src/room.rs`).

use std::collections::HashMap;

use redoubt_engine::commands::client;
use redoubt_engine::session::{Class, ClientId, Session};
use redoubt_values::memory::purge;
use redoubt_wire::notice;

use super::Core;
use crate::buffers::outbox::Close;
use crate::buffers::shared_mail;
use crate::buffers::workspace::{Spare, spare_bytes};
use crate::clock;

/// The last measured memory of the clients that hold any.
#[derive(Debug, Default)]
pub struct ClientMemory {
    closable: Weights,
    owed: Weights,
    /// The shared messages of clients that are never closed, in bytes.
    exempt_mail: usize,
    /// Clients that were closed, and the bytes of their buffers.
    leaving: Vec<(ClientId, usize)>,
}

/// The bytes of some clients, and their sum.
#[derive(Debug, Default)]
struct Weights {
    each: HashMap<ClientId, usize, ahash::RandomState>,
    total: usize,
}

impl Weights {
    fn set(&mut self, id: ClientId, bytes: usize) {
        let before = if bytes > 0 { self.each.insert(id, bytes) } else { self.each.remove(&id) };
        self.total = self.total - before.unwrap_or(0) + bytes;
    }
}

impl Core {
    /// Measures a client whose buffers may have grown.
    #[inline]
    pub(crate) fn weigh_client(&mut self, id: ClientId) {
        let Some(limit) = self.room_for_clients() else { return };
        let bytes = self.engine.clients.sessions.get(id).map_or(0, |session| self.weight(session));
        self.note_weight(id, bytes);
        let ClientMemory { closable, exempt_mail, .. } = &self.client_memory;
        if closable.total + shared_mail::all_bytes().saturating_sub(*exempt_mail) > limit {
            self.evict_clients();
        }
    }

    /// Records that the client now holds `bytes` bytes.
    pub(crate) fn note_weight(&mut self, id: ClientId, bytes: usize) {
        let owed = if self.is_owed(id) { bytes } else { 0 };
        self.client_memory.closable.set(id, bytes - owed);
        self.client_memory.owed.set(id, owed);
        self.engine.clients.sessions.owed_bytes = self.client_memory.owed.total;
    }

    fn is_owed(&self, id: ClientId) -> bool {
        let session = self.engine.clients.sessions.get(id);
        session.is_some_and(|session| session.has_just_removed(self.engine.running.now_ms))
            || self.outboxes.get(&id).is_some_and(|outbox| outbox.is_owed())
    }

    /// Exempts a reply buffer of `bytes` from `maxmemory`, in place of the `earlier` exemption. The socket may take all of
    /// it, so its client is measured only after the first write. No key must be evicted for it until then.
    pub(crate) fn spare_replies(&mut self, earlier: Option<Spare>, bytes: usize) -> Spare {
        drop(earlier);
        let spare = Spare::new(bytes);
        self.engine.clients.sessions.spare_bytes = spare_bytes();
        // Long replies, and the data that they take away, leave unused pages behind, which a full node cannot keep for seconds.
        if self.engine.clients_limit().is_some() {
            purge::after_using(bytes);
        }
        spare
    }

    /// Measures all clients, and closes the largest until the rest is within the limit.
    pub(crate) fn evict_clients(&mut self) {
        // Evict no client during a busy script, since the outboxes cannot be reached then.
        if self.engine.scripts.is_busy() {
            return;
        }
        match self.room_for_clients() {
            Some(limit) => self.close_heaviest(limit),
            None => self.client_memory.owed = Weights::default(),
        }
        self.engine.clients.sessions.owed_bytes = self.client_memory.owed.total;
        let leaving = &mut self.client_memory.leaving;
        leaving.retain(|(id, _)| self.outboxes.contains_key(id));
        self.engine.clients.sessions.leaving_bytes = leaving.iter().map(|(_, bytes)| bytes).sum();
    }

    /// The bytes of the limit that the table of tracked keys leaves to clients, if a limit applies.
    #[inline]
    fn room_for_clients(&self) -> Option<usize> {
        self.engine.clients_limit().map(|limit| limit - self.engine.cached_bytes(limit).0)
    }

    fn close_heaviest(&mut self, limit: usize) {
        let sessions = || self.engine.clients.sessions.iter().filter(|session| !is_exempt(session));
        let mail = shared_mail::all_bytes();
        let divides =
            mail > 0 && mail + sessions().map(|session| self.weight(session)).sum::<usize>() > limit;
        let share = |id| self.outboxes.get(&id).filter(|_| divides).map_or(0, |outbox| outbox.share());
        let weights = sessions().map(|session| {
            let share = share(session.id);
            (self.weight(session) + share, session.id, share)
        });
        let mut weights = Vec::from_iter(weights.filter(|(bytes, ..)| *bytes > 0));
        weights.sort_unstable();
        let exempt = self.engine.clients.sessions.iter().filter(|session| divides && is_exempt(session));
        let exempt_mail = exempt.map(|session| share(session.id)).sum();
        let leaving = std::mem::take(&mut self.client_memory.leaving);
        let (mut kept, mut kept_bytes) =
            (ClientMemory { leaving, exempt_mail, ..ClientMemory::default() }, 0);
        for (bytes, id, share) in weights {
            if self.is_owed(id) {
                kept.owed.set(id, bytes);
                kept.exempt_mail += share;
            } else if kept_bytes + bytes <= limit {
                kept_bytes += bytes;
                kept.closable.set(id, bytes - share);
            } else if let (Some(session), Some(outbox)) =
                (self.engine.clients.sessions.get(id), self.outboxes.get(&id))
            {
                notice!("Evicting client: {}", client::line(session, clock::unix_ms()));
                notice!(
                    "It held {bytes} bytes, and maxmemory-clients leaves {limit} to all clients together. Raise that, or set it to 0 for no limit."
                );
                kept.leaving.push((id, bytes - share - session.held_bytes()));
                outbox.close(Close::Now);
                self.engine.disconnect(id);
                self.engine.figures.stats.evicted_clients += 1;
            }
        }
        self.client_memory = kept;
    }

    /// The bytes of a client that count against the limit, without those that it shares.
    fn weight(&self, session: &Session) -> usize {
        if is_exempt(session) {
            return 0;
        }
        let buffers = &session.buffers;
        let mail = self.outboxes.get(&session.id).map_or(0, |outbox| outbox.memory_usage());
        buffers.input + buffers.input_free + buffers.unsent_capacity + session.held_bytes() + mail
    }
}

/// Replicas, our master, the source of a slot migration, and clients with NO-EVICT are never closed, and do not count.
fn is_exempt(session: &Session) -> bool {
    let hands_over = session.last_command.is_some_and(|command| command.spec.name == "handover");
    session.no_evict || hands_over || matches!(session.class, Class::Master | Class::Replica)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use redoubt_engine::config::Config;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::UnixStream;

    use crate::testing::Stage;

    /// A client that sends `text`, and waits for the first byte of its answer.
    async fn client(stage: &Stage, text: &str) -> UnixStream {
        let (mut connection, _, mut client) = stage.connect();
        tokio::spawn(async move { connection.serve().await });
        // Ignore errors: the node may close the client meanwhile.
        let _ = client.write_all(text.as_bytes()).await;
        let _ = client.read(&mut [0]).await;
        client
    }

    async fn evicts(stage: &Stage, count: u64) {
        let evicted = || stage.shared.lock().engine.figures.stats.evicted_clients;
        let reached = async {
            while evicted() < count {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(20), reached).await.expect("a client is closed");
        assert_eq!(evicted(), count);
    }

    #[tokio::test]
    async fn whoever_holds_most_is_closed_for_input_replies_messages_or_a_transaction() {
        let stage = Stage::new(Config::default());
        let long = "x".repeat(50_000);
        stage.run(&format!("SET k {long}"));
        stage.run("CONFIG SET maxmemory 100mb maxmemory-clients 1%");
        let gets = "GET k\r\n".repeat(100);
        let _spared = client(&stage, &format!("CLIENT NO-EVICT on\r\n{gets}")).await;
        let _small = client(&stage, "CLIENT SETNAME small\r\nMULTI\r\nPING\r\n").await;
        let _deaf = client(&stage, &gets).await;
        evicts(&stage, 1).await;
        let _endless = client(&stage, &format!("*2\r\n$4\r\nECHO\r\n$9000000\r\n{}", long.repeat(40))).await;
        evicts(&stage, 2).await;
        let _queueing = client(&stage, &format!("MULTI\r\n{}", format!("ECHO {long}\r\n").repeat(40))).await;
        evicts(&stage, 3).await;
        let _subscriber = client(&stage, "SUBSCRIBE news\r\n").await;
        (0..40).for_each(|_| drop(stage.run(&format!("PUBLISH news {long}"))));
        evicts(&stage, 4).await;
        let left = stage.run("CLIENT LIST");
        assert!(left.contains("name=small") && left.contains("flags=Ue"), "{left}");
    }

    /// Clients of a full node that have subscribed to `news`, in both protocols.
    async fn subscribers(count: usize) -> (Stage, Vec<UnixStream>) {
        let (stage, mut all) = (Stage::new(Config::default()), Vec::new());
        stage.run("CONFIG SET maxmemory 64000000");
        stage.shared.lock().engine.driver.memory_used = || 63_000_000;
        for n in 0..count {
            let mut one = client(&stage, &format!("HELLO {}\r\nSUBSCRIBE news\r\n", 2 + n % 2)).await;
            let mut seen = Vec::new();
            while !seen.ends_with(b"news\r\n:1\r\n") {
                seen.push(one.read_u8().await.unwrap());
            }
            all.push(one);
        }
        (stage, all)
    }

    /// Publishes 100 messages in one batch, and requires that all `readers` get them in order.
    async fn burst(stage: &Stage, readers: &mut [UnixStream]) {
        stage.run("EVAL \"for i = 100, 199 do redis.call('publish', 'news', string.rep(i, 300)) end\" 0");
        let expected = ['*', '>'].map(|kind| {
            let head = format!("{kind}3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n$900\r\n");
            String::from_iter((100..200).map(|n| format!("{head}{}\r\n", n.to_string().repeat(300))))
        });
        for (reader, expected) in readers.iter_mut().zip(expected.iter().cycle()) {
            let mut seen = vec![0; expected.len()];
            tokio::time::timeout(Duration::from_secs(60), reader.read_exact(&mut seen))
                .await
                .unwrap()
                .unwrap();
            assert!(seen == expected.as_bytes());
        }
    }

    #[tokio::test]
    async fn a_burst_to_many_subscribers_counts_once() {
        let (stage, mut all) = subscribers(250).await;
        burst(&stage, &mut all).await;
        evicts(&stage, 0).await;
    }

    #[tokio::test]
    async fn a_subscriber_that_falls_behind_pays_for_all_that_only_it_still_holds() {
        let (stage, mut all) = subscribers(5).await;
        for _ in 0..100 {
            burst(&stage, &mut all[..4]).await;
        }
        evicts(&stage, 1).await;
    }

    #[tokio::test]
    async fn subscriptions_watched_keys_prefixes_and_waits_count() {
        let stage = Stage::new(Config::default());
        stage.run("CONFIG SET maxmemory-clients 200kb");
        let names = |before: &str| (0..2000).map(|n| format!(" {before}{n}:")).collect::<String>();
        let mut lines = ["SUBSCRIBE", "PSUBSCRIBE", "SSUBSCRIBE", "WATCH"]
            .map(|verb| verb.to_owned() + &names(""))
            .to_vec();
        lines.extend([
            format!("CLIENT TRACKING ON BCAST{}", names("PREFIX ")),
            format!("BLPOP{} 0", names("")),
        ]);
        for (line, count) in lines.iter().zip(1..) {
            let _client = client(&stage, &format!("{line}\r\n")).await;
            evicts(&stage, count).await;
        }
    }

    #[tokio::test]
    async fn without_a_setting_a_slow_reader_is_closed_when_memory_is_short_and_not_before() {
        let stage = Stage::new(Config::default());
        stage.run(&format!("SET k {}", "x".repeat(50_000)));
        stage.run("CONFIG SET maxmemory 20000000 maxmemory-policy allkeys-lru");
        let _slow = client(&stage, &format!("MGET{}\r\n", " k".repeat(100))).await;
        let closed_at = |used: fn() -> usize| {
            let mut core = stage.shared.lock();
            core.engine.driver.memory_used = used;
            core.evict_clients();
            core.engine.figures.stats.evicted_clients
        };
        assert_eq!(closed_at(|| 10_000_000), 0);
        stage.run("CONFIG SET maxmemory-clients 0");
        assert_eq!(closed_at(|| 19_000_000), 0, "0 is no limit");
        stage.run("CONFIG SET maxmemory-clients auto");
        assert_eq!(closed_at(|| 23_000_000), 1);
        assert_eq!(stage.run("EXISTS k"), ":1\r\n", "no key goes for a buffer that is about to be freed");
    }

    #[tokio::test]
    async fn a_worker_that_reads_only_after_its_whole_pipeline_gets_all_its_jobs() {
        let (stage, job) = (Stage::new(Config::default()), "x".repeat(100_000));
        (0..300).for_each(|_| drop(stage.run(&format!("RPUSH jobs {job}"))));
        stage.run("CONFIG SET maxmemory 20000000");
        stage.shared.lock().engine.driver.memory_used = || 40_000_000;
        let (mut connection, _, mut worker) = stage.connect();
        tokio::spawn(async move { connection.serve().await });
        let pipeline = format!("LPOP jobs\r\nEXISTS {}\r\n", &job[..20_000]).repeat(300);
        let exchange = async {
            worker.write_all(pipeline.as_bytes()).await.unwrap();
            let owed = stage.shared.lock().engine.clients.sessions.owed_bytes;
            let input = stage.shared.lock().engine.clients.sessions.iter().map(|it| it.buffers.input).max();
            assert!(
                input > Some(1_000_000) && Some(owed) > input,
                "the waiting input counts: {input:?} of {owed}"
            );
            let expected = format!("$100000\r\n{job}\r\n:0\r\n").repeat(300);
            let mut seen = vec![0; expected.len()];
            worker.read_exact(&mut seen).await.unwrap();
            assert!(seen == expected.as_bytes());
        };
        tokio::time::timeout(Duration::from_secs(120), exchange).await.expect("the node goes on reading");
    }

    #[tokio::test]
    async fn a_full_node_closes_no_worker_that_has_yet_to_read_its_job() {
        let stage = Stage::new(Config::default());
        let job = "x".repeat(2_000_000);
        stage.run("CONFIG SET maxmemory 20000000");
        let (mut connection, _, mut blocked) = stage.connect();
        tokio::spawn(async move { connection.serve().await });
        blocked.write_all(b"BLPOP jobs 0\r\n").await.unwrap();
        while !stage.run("INFO clients").contains("blocked_clients:1") {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        stage.shared.lock().engine.driver.memory_used = || 19_000_000;
        stage.run(&format!("RPUSH jobs {job} {job} {job} {job}"));
        stage.run(&format!("SET last {job}"));
        let mut workers = vec![blocked];
        for lines in [
            "LPOP jobs",
            "MULTI\r\nLRANGE jobs 0 0\r\nLTRIM jobs 1 -1\r\nEXEC",
            "BRPOP jobs 0",
            "GETDEL last",
        ] {
            workers.push(client(&stage, &format!("{lines}\r\n")).await);
        }
        stage.shared.lock().evict_clients();
        assert!(stage.shared.lock().engine.clients.sessions.owed_bytes > 8_000_000);
        for worker in &mut workers {
            worker.read_exact(&mut vec![0; job.len()]).await.unwrap();
        }
        assert_eq!(stage.run("EXISTS jobs last"), ":0\r\n");
        evicts(&stage, 0).await;
    }
}
