//! An operator makes mistakes, and types what `archive log` and `archive list` print.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use redoubt_harness::compare::results::Mode;
use redoubt_harness::compare::rig::Rig;
use redoubt_harness::server::ServerSpec;
use redoubt_harness::{client, wait};

use super::deployments::{Archived, SLOTS, address_of};
use super::{LIMIT, Vault, moment, to};
use crate::site::TAGS;
use crate::{Run, run};

/// A database, and a name in it.
type Key = (u32, String);

/// The restores that a command has printed, as lines to run.
fn offers(run: &Run) -> Vec<String> {
    let lines = run.out.lines().filter_map(|line| line.trim().strip_prefix("redoubtctl restore "));
    lines.map(|line| format!("restore --yes {}", line.replace('\'', ""))).collect()
}

async fn ask_in(node: SocketAddr, db: u32, words: &[&str]) -> redis::RedisResult<redis::Value> {
    let mut link = client::connect(node, LIMIT).await.unwrap();
    client::cmd(&["SELECT", &db.to_string()]).exec_async(&mut link).await?;
    client::cmd(words).query_async(&mut link).await
}

impl Archived {
    /// The master that takes writes to a key.
    async fn owner(&self, key: &str) -> SocketAddr {
        let find = async || {
            for node in self.site.running() {
                if ask_in(node, 0, &["PERSIST", key]).await.is_ok() {
                    return Ok(node);
                }
            }
            Err("all nodes refuse")
        };
        wait::calmly_until("the key has a master", LIMIT, find).await.unwrap()
    }

    async fn set(&self, (db, name): &Key, value: &str) {
        let set = async || ask_in(self.owner(name).await, *db, &["SET", name, value]).await;
        wait::calmly_until("the key is written", LIMIT, set).await.unwrap();
    }

    async fn get(&self, (db, name): &Key) -> Option<String> {
        match ask_in(self.owner(name).await, *db, &["GET", name]).await.unwrap() {
            redis::Value::BulkString(bytes) => String::from_utf8(bytes).ok(),
            _ => None,
        }
    }

    /// Gives the slot of a tag another master, by a switchover or by a migration.
    async fn stir(&mut self, tag: usize, moves_slot: bool) {
        if moves_slot {
            return self.reshard(SLOTS[tag]).await;
        }
        let owner = self.owner(TAGS[tag]).await;
        let info: String = client::ask(owner, LIMIT, &["INFO", "replication"]).await.unwrap();
        let is_replica =
            |node: &SocketAddr| info.contains(&format!("ip={},port={},", node.ip(), node.port()));
        let heir = self.site.running().into_iter().find(is_replica).expect(&info);
        self.until(&format!("switchover --yes --to {heir}"), "").await;
        self.site.rig.whole(LIMIT).await.unwrap();
    }
}

/// Each mistake is followed by a change of master, and by writes to all keys that it has not reached.
async fn undo_mistakes(it: &mut Archived, mode: Mode, rounds: u64, seed: u64) {
    println!("{mode:?}: REDOUBT_ARCHIVE_SEED={seed}");
    let (mut random, is_cluster) = (StdRng::seed_from_u64(seed), mode == Mode::Cluster);
    let (databases, mut model) = (if is_cluster { 1 } else { 2 }, BTreeMap::<Key, String>::new());
    for tag in TAGS {
        for db in 0..databases {
            model.extend(["*", "x"].map(|name| ((db, format!("{tag}{name}")), "first".into())));
        }
    }
    for (key, value) in &model {
        it.set(key, value).await;
    }
    for round in 0..rounds {
        let (tag, db) = (random.random_range(0..TAGS.len()), random.random_range(0..databases));
        let name = format!("{}*", TAGS[tag]);
        let mistakes: [&[&str]; 5] =
            [&["DEL", &name], &["FLUSHDB"], &["MSET", &name, "wrong"], &["FLUSHALL"], &["FLUSHALL"]];
        // The first rounds take each kind in turn, and the last kind goes to all shards.
        let kind = if round < 5 { round as usize } else { random.random_range(0..5) };
        let targets = if kind == 4 {
            it.masters().await.iter().map(address_of).collect()
        } else {
            vec![it.owner(&name).await]
        };
        let since = to(moment().await).replace("--to", "--since");
        for target in targets {
            ask_in(target, db, mistakes[kind]).await.unwrap();
        }
        it.stir(tag, is_cluster && (round == 0 || random.random())).await;
        let end_ms = moment().await;
        for (key, value) in &mut model {
            if it.get(key).await.as_ref() == Some(&*value) {
                *value = format!("round-{round}");
                it.set(key, value).await;
            }
        }
        // A write makes the upload of an idle master due.
        it.set(&(0, "ticks".into()), "1").await;
        it.vault.reaches(end_ms).await;
        if round % 5 == 3 {
            it.fail_over(&mut random).await;
        }
        let log =
            it.until(&format!("archive log {} {since} --archive archive.conf", mistakes[kind][0]), "").await;
        let [undo] = &offers(&log)[..] else { panic!("round {round}: {}", log.out) };
        it.until(&format!("{undo} --no-backup"), "Restored").await;
        for (key, value) in &model {
            assert_eq!(it.get(key).await.as_ref(), Some(value), "round {round}, {key:?}: {}", log.out);
        }
    }
}

#[tokio::test]
#[ignore = "takes minutes"]
async fn random_mistakes_are_undone_and_nothing_else_changes() {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let rounds = number("REDOUBT_ARCHIVE_MISTAKES").unwrap_or(50);
    let seed = number("REDOUBT_ARCHIVE_SEED").unwrap_or_else(rand::random);
    let test = async |mode| undo_mistakes(&mut Archived::start(mode, "").await, mode, rounds, seed).await;
    tokio::join!(test(Mode::Sentinel), test(Mode::Cluster));
}

#[tokio::test]
async fn in_a_cluster_an_undo_follows_a_moved_slot_and_needs_only_its_own_shard() {
    let mut it = Archived::start(Mode::Cluster, "").await;
    undo_mistakes(&mut it, Mode::Cluster, 2, 0).await;

    let key = (0, format!("{}late", TAGS[0]));
    let (owner, masters) = (it.owner(&key.1).await, it.masters().await);
    assert!(masters.iter().any(|master| address_of(master).ip() != owner.ip()));
    for host in Rig::HOSTS {
        if it.site.rig.servers_on(&[host]).all(|server| server.addr() != owner) {
            it.archivers[host].kill().await.unwrap();
        }
    }
    it.set(&key, "kept").await;
    let restore = format!("restore --yes --no-backup --archive archive.conf {}", to(moment().await));
    it.until(&format!("{restore} --match {}l*", TAGS[0]), "Restored 1 keys").await;
    run(&mut it.command(&restore)).await.ends(1, &["add --slots", "Nothing was changed"]);
    let list = it.vault.ctl("archive list").await;
    it.vault.ctl(&offers(list.ends(0, &["differ in time"])).pop().unwrap()).await.ends(0, &[]);
    assert_eq!(it.vault.get(&key.1).await.unwrap(), "kept");
}

#[tokio::test]
async fn each_candidate_has_an_undo_of_its_own_reach() {
    let vault = Vault::new("").await;
    let _archiver = vault.archiver();
    vault.has_begun().await;
    vault.say("MSET a 1 b 1 c 1 source 1;SELECT 1;SET a 1;SELECT 2;SET \0 old").await;
    vault.say("COPY source \0 DB 2 REPLACE;DEL a;DEL b;SWAPDB 5 6;SELECT 1;FLUSHDB").await;
    vault.archived("MSET c 2 source 2").await;
    let log = vault.ctl("archive log COPY FLUSHDB SWAPDB").await;
    for undo in offers(log.ends(0, &["3 of these could be", "No undo is offered"])) {
        vault.ctl(&undo).await.ends(0, &["Restored 1 keys"]);
    }
    for (db, key, value) in [(1, "a", "1"), (2, "\0", "old")] {
        assert_eq!(
            ask_in(vault.node.addr(), db, &["GET", key]).await.unwrap(),
            redis::Value::BulkString(value.into())
        );
    }
    // The deletions of those restores are no candidates.
    vault.archived("PING").await;
    let undos = offers(vault.ctl("archive log DEL UNLINK").await.ends(0, &["2 of these could be"]));
    for (undo, expected) in [(&undos[0], ",1,2,2"), (&undos[2], "1,1,2,2")] {
        vault.ctl(undo).await.ends(0, &[]);
        let values: Vec<Option<String>> = vault.node.ask(&["MGET", "a", "b", "c", "source"]).await.unwrap();
        assert_eq!(Vec::from_iter(values.into_iter().map(Option::unwrap_or_default)).join(","), expected);
    }
}

#[tokio::test]
async fn the_undo_of_a_series_or_of_a_flush_leaves_other_keys_and_the_functions_alone() {
    let vault = Vault::new("").await;
    let _archiver = vault.archiver();
    vault.has_begun().await;
    vault.say("MSET a 1 b 1 session 1;RPUSH jobs 1;DEL a;LPOP jobs;DEL b").await;
    let until = to(moment().await).replace("--to", "--until");
    vault.say("DEL session;SET flushed 1;FLUSHALL;SET later 1").await;
    let library = "#!lua name=later\nredis.register_function('one', function() return 1 end)";
    vault.node.ask::<()>(&["FUNCTION", "LOAD", library]).await.unwrap();
    vault.archived("PING").await;
    let line = format!("archive log DEL {until}");
    let (series, flush) = tokio::join!(vault.ctl(&line), vault.ctl("archive log FLUSHALL"));
    for log in
        [series.ends(0, &["All 2 deletions", "its expiry"]), flush.ends(0, &["earlier value has expired"])]
    {
        vault.ctl(&offers(log).pop().unwrap()).await.ends(0, &[]);
    }
    let mut keys: Vec<String> = vault.node.ask(&["KEYS", "*"]).await.unwrap();
    keys.sort();
    assert_eq!(keys, ["a", "b", "flushed", "later", "ticks"]);
    assert_eq!(vault.node.ask::<u8>(&["FCALL", "one", "0"]).await.unwrap(), 1);
}

#[tokio::test]
async fn a_series_has_no_undo_that_would_take_unlisted_deletions_back() {
    let vault = Vault::new("").await;
    let _archiver = vault.archiver();
    vault.has_begun().await;
    vault.archived("MSET cart:1 1 cart:2 1 lock 1;UNLINK cart:1;DEL lock;UNLINK cart:2").await;
    let (wide, narrow) =
        tokio::join!(vault.ctl("archive log UNLINK"), vault.ctl("archive log DEL UNLINK --match cart:*"));
    assert!(!wide.ends(0, &["All 2 deletions", "are not listed"]).out.contains("--deleted-until"));
    vault.ctl(&offers(&narrow).pop().unwrap()).await.ends(0, &["Restored 2 keys"]);
    assert_eq!(vault.get("lock").await, None);
}

#[tokio::test]
#[ignore = "takes a quarter of a minute"]
async fn an_undo_says_what_an_open_slot_hides_from_it() {
    // Only a shard without an in-sync set moves keys one by one.
    let mut vault = Vault::new("").await;
    let lines = ["cluster-enabled yes", "repl-stamps yes", "repl-diskless-sync-delay 0"];
    let start =
        async |name| ServerSpec::with_file(name, &crate::node(), &lines).start(&vault.scratch).await.unwrap();
    let (source, target) = (start("source").await, start("target").await);
    vault.node = source;
    vault.configure("");
    vault
        .say(&format!("CLUSTER ADDSLOTSRANGE 0 16383;CLUSTER MEET {} {}", target.host(), target.port()))
        .await;
    let _archiver = vault.archiver();
    vault.has_begun().await;
    vault.archived("SET {b}cart kept").await;
    let id: String = target.ask(&["CLUSTER", "MYID"]).await.unwrap();
    vault.say(&format!("CLUSTER SETSLOT 3300 MIGRATING {id}")).await;
    moment().await;
    vault.say("DEL {b}cart;FLUSHALL").await;
    let log = vault
        .until("archive log SET DEL --match {b}cart", |run| run.out.contains("this is not its undo"))
        .await;
    assert!(!log.out.contains("To undo it"), "{}", log.out);
    let log = vault.until("archive log FLUSHALL", |run| run.out.contains("the slots 3300-3300, which")).await;
    vault.say("CLUSTER SETSLOT 3300 STABLE").await;
    let advice = log.out.split('`').find_map(|part| part.strip_prefix("redoubtctl restore ")).unwrap();
    let refusal = vault.ctl(&format!("restore --yes {advice}")).await;
    refusal.ends(1, &["This earlier moment can be restored"]);
}
