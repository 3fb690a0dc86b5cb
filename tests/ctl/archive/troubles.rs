//! The archive of a single node in a folder: choices of keys, and all that can go wrong with a store.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use redoubt_harness::netns::isolated;
use redoubt_harness::server::ServerSpec;
use redoubt_harness::tool::output_of;
use redoubt_harness::wait;

use super::{LIMIT, SECRET, Vault, files_below, moment, now_ms, to};

#[tokio::test]
async fn chosen_keys_come_back_and_a_restore_can_be_undone() {
    let vault = Vault::new("").await;
    vault.say("SET old plain-value").await;
    let _two_at_once = [vault.archiver(), vault.archiver()];
    vault.has_begun().await;
    let good = vault.archived("RENAME old user:1;SET cart 1;SELECT 2;SET user:2 b").await;
    let bad = vault.archived("MULTI;SET cart 2;SET user:1 wrong;EXEC;SET user:3 new").await;

    let found = vault.ctl("archive log set --match user:[12] --json").await.json()["commands"].take();
    assert_eq!((found.as_array().unwrap().len(), &found[0]["db"]), (2, &2.into()), "{found}");
    let before = format!("restore --yes --before {}", found[1]["position"].as_str().unwrap());
    let values = async || {
        [vault.get("user:1").await, vault.get("user:3").await, vault.get("cart").await]
            .map(Option::unwrap_or_default)
    };
    vault.ctl(&format!("{before} --match nothing")).await.ends(1, &["is chosen", "Nothing was changed"]);
    vault
        .ctl(&format!("{before} --match user:*"))
        .await
        .ends(0, &["OVERWRITE", "Restored 2 keys", "before-restore-"]);
    assert_eq!(values().await, ["plain-value", "new", "2"]);
    vault.ctl(&before).await.ends(0, &[]);
    assert_eq!(values().await, ["plain-value", "", "1"]);
    let restored = vault.archived("PING").await;
    vault.ctl(&format!("restore --yes {}", to(bad))).await.ends(0, &[]);
    assert_eq!(values().await, ["wrong", "new", "2"]);
    for time_ms in [restored, good] {
        let backup =
            vault.ctl(&format!("archive extract out --json {}", to(time_ms))).await.json()["backup"].take();
        vault.ctl(&format!("restore --yes --no-backup {}", backup.as_str().unwrap())).await.ends(0, &[]);
        assert_eq!(values().await, ["plain-value", "", "1"]);
    }

    vault
        .ctl(&format!("restore --yes {}", to(now_ms() + 600_000)))
        .await
        .ends(1, &["it ends earlier", "restored: --to"]);
    vault
        .ctl("restore --yes --to 2d")
        .await
        .ends(1, &["it begins at", "No earlier moment", "Nothing was changed"]);
    let mut twice = vault.command("restore --yes --to 2025-10-26T02:30");
    crate::run(twice.env("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")).await.ends(1, &["02:30:00.000+02:00"]);
    crate::run(twice.env("TZ", "Europe/Berln")).await.ends(2, &["TZ names no zone"]);
    vault.ctl("archive log --match cart").await.ends(0, &["(a restore deletes", " --touched\n"]);
    vault.ctl("archive verify").await.ends(0, &[]);
    vault.hides(&[SECRET, "plain-value"]);
}

/// The sample has a snapshot, a restart of its master, and keys that had an hour to live.
#[tokio::test]
async fn a_stored_archive_is_restored_with_the_lifetimes_of_its_time() {
    let vault = Vault::new(concat!("url \"", env!("CARGO_MANIFEST_DIR"), "/ctl/stored/archive\"")).await;
    let found = vault.ctl("archive log FLUSHALL --json").await.json()["commands"][0].take();
    let restore = format!("restore --yes --no-backup --before {}", found["position"].as_str().unwrap());
    vault.ctl(&format!("{restore} --shift-expiry")).await.ends(0, &["5 keys and 1 function"]);
    assert_eq!(
        vault.node.ask::<Vec<String>>(&["LRANGE", "list", "0", "-1"]).await.unwrap(),
        ["base", "stream", "restart"]
    );
    assert_eq!(vault.node.ask::<u64>(&["STRLEN", "long"]).await.unwrap(), 9 << 20);
    let (field,): (u64,) = vault.node.ask(&["HTTL", "hash", "FIELDS", "1", "field"]).await.unwrap();
    for secs in [field, vault.node.ask(&["TTL", "session"]).await.unwrap()] {
        assert!(secs > 0);
    }
    vault.ctl("archive verify").await.ends(0, &[]);
}

#[tokio::test]
async fn keys_that_have_expired_since_are_counted_and_others_can_get_their_time_back() {
    let vault = Vault::new("").await;
    let _archiver = vault.archiver();
    vault.has_begun().await;
    let end_ms = now_ms() + 3_600_000;
    vault
        .archived(&format!(
            "SET long 1 PXAT {end_ms};HSETEX hash PXAT {end_ms} FIELDS 1 f 1;SET short 1 PX 200"
        ))
        .await;
    let found = vault.until("archive log DEL UNLINK --match short --json", |run| run.code == 0).await.json()
        ["commands"][0]
        .take();
    let restore = format!("restore --yes --no-backup --before {}", found["position"].as_str().unwrap());
    vault.ctl(&restore).await.ends(0, &["1 keys have expired", "Hash fields that", "--shift-expiry"]);
    let shifted = || end_ms + now_ms() - found["time_ms"].as_u64().unwrap();
    let least_ms = shifted();
    vault.ctl(&format!("{restore} --shift-expiry")).await.ends(0, &[]);
    let (field,): (u64,) = vault.node.ask(&["HPEXPIRETIME", "hash", "FIELDS", "1", "f"]).await.unwrap();
    for at_ms in [field, vault.node.ask(&["PEXPIRETIME", "long"]).await.unwrap()] {
        assert!((least_ms..=shifted()).contains(&at_ms));
    }
}

#[tokio::test]
async fn a_missing_damaged_or_foreign_object_or_a_wrong_secret_deletes_nothing() {
    let vault = Vault::new("").await;
    let mut archiver = vault.archiver();
    vault.has_begun().await;
    vault.archived(&format!("SET long {}", "x".repeat(9 << 20))).await;
    let restore = format!("restore --yes --no-backup {}", to(vault.archived("DEL long;SET key old").await));
    archiver.kill().await.unwrap();
    vault.say("SET key present").await;
    let object = |folder: &str, at: usize| files_below(&vault.path("store").join(folder)).remove(at);
    let other = fs::read(object("stream", 0)).unwrap();
    for (file, if_changed, if_missing) in [
        (object("bases", 0), "is damaged", "cannot restore"),
        (object("stream", 1), "is damaged", "cannot restore"),
        (object("pieces", 0), "which is damaged", "which is missing"),
    ] {
        let sound = fs::read(&file).unwrap();
        for content in [Some(&sound[1..]), Some(&other[..]), None] {
            content.map_or_else(|| fs::remove_file(&file), |bytes| fs::write(&file, bytes)).unwrap();
            vault
                .ctl(&restore)
                .await
                .ends(1, &[if content.is_some() { if_changed } else { if_missing }, "Nothing was changed"]);
            assert_ne!(vault.ctl("archive verify").await.code, 0, "{}", file.display());
        }
        if if_missing == "cannot restore" {
            let list = vault.ctl("archive list").await;
            assert!((list.out + &list.err).contains("No snapshot leads"));
        }
        fs::write(file, sound).unwrap();
    }
    let marker = vault.path("store/redoubt-archive");
    let sound = fs::read(&marker).unwrap();
    for content in [&sound[1..], &other] {
        fs::write(&marker, content).unwrap();
        vault.ctl(&restore).await.ends(1, &["redoubt-archive in", "Nothing was changed"]);
        assert_ne!(vault.ctl("archive verify").await.code, 0);
    }
    fs::write(&marker, sound).unwrap();
    vault.configure(&format!("secret another-{SECRET}"));
    for line in [restore.as_str(), "archive create"] {
        vault.ctl(line).await.ends(1, &["another deployment, or the secret is wrong"]);
    }
    assert_eq!(vault.get("key").await.unwrap(), "present");
    vault.configure("");
    vault.ctl(&restore).await.ends(0, &[]);
}

#[tokio::test]
async fn a_store_that_is_away_or_hangs_holds_up_no_write_and_fills_no_disk() {
    let vault = Vault::new("spool-limit 4mb").await;
    vault.say("CONFIG SET repl-backlog-size 1mb").await;
    let archiver = vault.archiver();
    vault.has_begun().await;
    let large = format!("SET large {}", "x".repeat(1 << 20));
    let (marker, away) = (vault.path("store/redoubt-archive"), vault.path("away"));
    fs::copy(&marker, &away).unwrap();
    vault.unmount();
    vault.say(&format!("{large};{large}")).await;
    vault.finds(&["archive-failing", "is mounted"]).await;
    // A changed setting must not cost the writes that wait.
    vault.configure("spool-limit 4mb\nkeep 8d");
    let has_read = async || vault.log().contains("has changed").then_some(()).ok_or("not yet");
    wait::calmly_until("the archiver has its new settings", LIMIT, has_read).await.unwrap();
    vault.mount();
    let before = vault.archived("SET key before").await;
    assert_eq!(vault.reaches(before).await["gaps"], serde_json::json!([]));

    // Each upload reads the marker first, and hangs for as long as that is a pipe with a silent writer.
    nix::unistd::mkfifo(&vault.path("pipe"), nix::sys::stat::Mode::S_IRWXU).unwrap();
    let pipe = fs::File::options().read(true).write(true).open(vault.path("pipe")).unwrap();
    fs::rename(vault.path("pipe"), &marker).unwrap();
    for _ in 0..24 {
        vault.say(&large).await;
    }
    let within = moment().await;
    let has_left =
        async || match vault.node.ask::<String>(&["CLIENT", "LIST", "TYPE", "replica"]).await.unwrap() {
            list if list.is_empty() => Ok(()),
            list => vault
                .node
                .ask::<()>(&Vec::from_iter(large.split(' ')))
                .await
                .map_err(|it| it.to_string())
                .and(Err(list)),
        };
    wait::calmly_until("the archiver gives up the stream", LIMIT, has_left).await.unwrap();
    let open = fs::read_dir(format!("/proc/{}/fd", archiver.id().unwrap())).unwrap();
    assert!(open.filter_map(|file| Some(fs::metadata(file.ok()?.path()).ok()?.len())).sum::<u64>() < 5 << 20);
    fs::rename(&away, &marker).unwrap();
    drop(pipe);
    vault.finds(&["archive-gap"]).await;
    let after = vault.archived("SET key after").await;
    vault.ctl(&format!("restore --yes {}", to(within))).await.ends(1, &["lacks 16384", "restored: --to"]);
    for (time_ms, value) in [(before, "before"), (after, "after")] {
        vault.ctl(&format!("restore --yes --no-backup {}", to(time_ms))).await.ends(0, &[]);
        assert_eq!(vault.get("key").await.unwrap(), value);
    }
}

#[tokio::test]
async fn a_node_that_returns_empty_goes_on_in_its_archive_and_gets_its_data_back() {
    let mut vault = Vault::new("").await;
    let _archiver = vault.archiver();
    vault.has_begun().await;
    vault.archived("SET key kept").await;
    vault.node.kill().unwrap();
    vault.node.revive().await.unwrap();
    vault.finds(&["archive-gap"]).await;
    let list = vault.ctl("archive list").await;
    let advice = list
        .ends(0, &["have a gap"])
        .out
        .lines()
        .find_map(|line| line.trim().strip_prefix("redoubtctl "))
        .unwrap();
    vault.ctl(&format!("{} --yes", advice.split('#').next().unwrap().trim())).await.ends(0, &[]);
    assert_eq!(vault.get("key").await.unwrap(), "kept");

    // A look at the last moments neither reports the earlier gap, nor reads the snapshot before it.
    let since = to(vault.archived("PING").await).replace("--to", "--since");
    let list = vault.ctl(&format!("archive list --json {since}")).await.json();
    assert_eq!(["spans", "gaps"].map(|name| list[name].as_array().unwrap().len()), [1, 0], "{list}");
    vault.ctl(&format!("archive verify {since}")).await.ends(0, &["Read 1 snapshots"]);
}

#[tokio::test]
async fn a_snapshot_that_is_pruned_during_verify_is_no_fault() {
    let vault = Vault::new("base-interval 1s").await;
    let mut archiver = vault.archiver();
    vault.has_begun().await;
    let bases = || files_below(&vault.path("store/bases"));
    let has_more = async || {
        let count = bases().len();
        vault.archived("INCR counter").await;
        (count >= 3).then_some(()).ok_or("too few")
    };
    wait::calmly_until("three snapshots are stored", LIMIT, has_more).await.unwrap();
    archiver.kill().await.unwrap();

    // A pipe in the place of a snapshot holds `verify` up after its listing.
    let verify_while_deleting = async |base: PathBuf| {
        fs::remove_file(&base).unwrap();
        nix::unistd::mkfifo(&base, nix::sys::stat::Mode::S_IRWXU).unwrap();
        let delete = async {
            let open = async || tokio::net::unix::pipe::OpenOptions::new().open_sender(&base);
            let _pipe = wait::until("verify reads the snapshot", LIMIT, open).await.unwrap();
            fs::remove_file(&base).unwrap();
        };
        tokio::join!(vault.ctl("archive verify"), delete).0
    };
    // The archive's writes may not reach a later snapshot yet.
    bases().iter().skip(3).for_each(|base| fs::remove_file(base).unwrap());
    verify_while_deleting(bases().remove(0)).await.ends(0, &["[OK] Read 2 snapshots"]);
    // The last writes are replayed from the newest snapshot.
    verify_while_deleting(bases().remove(1)).await.ends(3, &["Run `archive verify` again"]);
    vault.ctl("archive verify").await.ends(0, &[]);
}

#[tokio::test]
async fn snapshots_under_writes_equal_their_replay_and_are_read_back_and_pruned() {
    let vault = Vault::new("base-interval 1s\nkeep 1s").await;
    let mut archiver = vault.archiver();
    vault.has_begun().await;
    let writes = async {
        loop {
            vault.say(&["INCR counter"; 10].join(";")).await;
            moment().await;
        }
    };
    let checks = async {
        let first = files_below(&vault.path("store/bases")).remove(0);
        wait::calmly_until("it is pruned", LIMIT, async || if first.exists() { Err("no") } else { Ok(()) })
            .await
            .unwrap();
        archiver.kill().await.unwrap();
        assert!(vault.ctl("archive verify --json").await.ends(0, &[]).json()["compared"].as_u64() >= Some(2));

        vault.configure("");
        archiver = vault.archiver();
        vault.archived("EVAL redis.set_repl(redis.REPL_NONE)redis.call('SET','hidden',1) 0").await;
        let segment = files_below(&vault.path("store/stream")).pop().unwrap();
        let restore = format!("restore --dry-run {}", to(vault.archived("RENAME hidden shown").await));
        vault.ctl(&restore).await.ends(0, &["1 writes are left out"]);
        let sound = fs::read(&segment).unwrap();
        fs::write(&segment, "rot").unwrap();
        vault.configure("base-interval 4s");
        vault.finds(&["archive-failing", "is damaged"]).await;
        let bases = || files_below(&vault.path("store/bases")).len();
        let due = bases() + 2;
        let has_more = async || (bases() >= due).then_some(()).ok_or("too few");
        wait::calmly_until("later snapshots are stored", LIMIT, has_more).await.unwrap();
        vault.finds(&["archive-failing", "is damaged"]).await;
        fs::remove_file(&segment).unwrap();
        vault.ctl("archive verify").await.ends(3, &["No snapshot leads"]);
        fs::write(&segment, sound).unwrap();
        vault.say("EVAL redis.set_repl(redis.REPL_NONE)redis.call('SET','second',1) 0").await;
        vault
            .until("archive verify", |run| format!("{}{}", run.out, run.err).contains("lead to other data"))
            .await
            .ends(3, &["1 writes are left out"]);
    };
    tokio::select! {
        () = checks => {}
        _ = writes => {}
    }
}

#[tokio::test]
async fn a_copy_writes_only_to_an_archive_of_its_own() {
    let mut vault = Vault::new("").await;
    let directives =
        ["config-read-only yes", "start-apart drill", "repl-stamps yes", "repl-diskless-sync-delay 0"];
    vault.node =
        ServerSpec::with_file("copy", &crate::node(), &directives).start(&vault.scratch).await.unwrap();
    vault.configure("");
    let _archiver = vault.archiver();
    vault.finds(&["archive-failing", "ends in /drill"]).await;
    vault.configure(&format!("url {:?}", vault.path("drill")));
    vault.ctl("archive create").await.ends(0, &[]);
    vault.has_begun().await;
    assert_eq!(files_below(&vault.path("store")), [vault.path("store/redoubt-archive")]);
}

#[test]
fn with_netns_a_snapshot_fills_no_host_and_waits_for_a_full_folder() {
    let run = async {
        let shell = |line: &str| output_of(Command::new("sh").args(["-ec", line]), "").unwrap();
        shell("ip link set lo up; mount -t tmpfs none /dev/shm; cd /dev/shm; mkdir spool store");
        shell(
            "mount -t tmpfs -o size=100m none /dev/shm/spool; mount -t tmpfs -o size=4k none /dev/shm/store",
        );
        let vault = Vault::new("url /dev/shm/store").await;
        vault.say("CONFIG SET rdbcompression no;SETRANGE large 40000000 x").await;
        let _archiver = vault.start(vault.command("archive run").env("TMPDIR", "/dev/shm/spool"));
        vault.finds(&["archive-failing", "No space left"]).await;
        shell("mount -o remount,size=100m /dev/shm/store");
        vault.finds(&["archive-failing", "leaves the last"]).await;
        shell("mount -o remount,size=1g /dev/shm/spool");
        vault.has_begun().await;
    };
    isolated("archive::troubles::with_netns_a_snapshot_fills_no_host_and_waits_for_a_full_folder", || {
        tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(run)
    });
}
