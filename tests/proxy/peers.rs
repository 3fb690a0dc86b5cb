//! The notes of sessions reach no file, and other programs' replicas pass over them.

use std::path::PathBuf;

use redoubt_harness::binaries::own_dir;
use redoubt_harness::cluster::LIMIT;
use redoubt_harness::peers;
use redoubt_harness::server::ServerSpec;

use crate::line::Line;
use crate::site::{SET, Site, ours, scratch};

async fn pass_over_notes(programs: Vec<PathBuf>) {
    let lines = [SET, "appendonly yes", "repl-stamps yes"];
    let (scratch, mut site) = (scratch(), Site::under_sentinels(ours(), &lines, &[]).await);
    let (master, mut line) = (site.master().await, site.line().await);
    let (master, mut replicas) = (&site.nodes()[master], Vec::new());
    for (number, program) in programs.iter().enumerate() {
        let lines =
            ["replica-priority 0", "appendonly no", &format!("replicaof 127.0.0.1 {}", master.port())];
        let replica =
            ServerSpec::with_file(&format!("peer-{number}"), program, &lines).start(&scratch).await.unwrap();
        replica.follows(master, LIMIT).await.unwrap();
        replicas.push(replica);
    }
    for n in 1..=50 {
        let replies =
            line.ask(&format!("SELECT {}; ECHO unfiled; INCR n; MULTI; INCR a; INCR b; EXEC", n % 2)).await;
        assert!(replies.ends_with(&format!("[{0} {0}]", (n + 1) / 2)), "{replies}");
    }
    for replica in &replicas {
        replica.catches_up(master, LIMIT).await.unwrap();
        assert_eq!(replica.ask::<Vec<u32>>(&["MGET", "n", "a", "b"]).await.unwrap(), [25; 3]);
        let calls = replica.info("commandstats").await.unwrap().remove("cmdstat_replconf").unwrap();
        assert!(calls.contains("rejected_calls=0,failed_calls=0"), "{calls}");
    }

    // Here a note goes between two units of one batch: a push without a proxy, and the pop that it serves.
    let mut direct = Line::open(master.addr()).await;
    line.send("SELECT 1; BLMOVE jobs taken LEFT LEFT 0").await;
    site.blocks(1).await;
    assert_eq!(direct.ask("SELECT 1; RPUSH jobs j k; WAITAOF 1 2 0").await, "OK; 2; [1 2]");
    assert_eq!([line.read().await, line.read().await], ["OK", "j"]);
    for node in site.nodes() {
        let copy = scratch.subdir(&format!("files-of-{}", node.name())).unwrap();
        std::fs::create_dir(copy.join("appendonlydir")).unwrap();
        for file in std::fs::read_dir(node.dir().join("appendonlydir")).unwrap().map(Result::unwrap) {
            let bytes = std::fs::read(file.path()).unwrap();
            assert_eq!(memchr::memmem::find(&bytes, b"unfiled"), None, "{}", node.name());
            std::fs::write(copy.join("appendonlydir").join(file.file_name()), bytes).unwrap();
        }
        let lines = ["appendonly yes", "target-sync-replicas 0", &format!("dir {copy:?}")];
        let reader = ServerSpec::with_file(&format!("reader-of-{}", node.name()), &ours().node, &lines);
        let reader = reader.start(&scratch).await.unwrap();
        let commands = "MGET n a b; SELECT 1; MGET n a b; LRANGE jobs 0 -1; LRANGE taken 0 -1";
        assert_eq!(
            Line::open(reader.addr()).await.ask(commands).await,
            "[25 25 25]; OK; [25 25 25]; [k]; [j]"
        );
    }
}

#[tokio::test]
async fn with_peers_redis_and_valkey_pass_over_the_notes() {
    let programs = Vec::from_iter(peers::installed().into_iter().map(|peer| peer.program));
    assert_eq!(programs.len(), 3, "{}", peers::HINT);
    pass_over_notes(programs).await;
}

#[tokio::test]
async fn with_released_programs_the_last_release_passes_over_the_notes() {
    pass_over_notes(vec![own_dir().unwrap().with_file_name("released").join("redoubt-node")]).await;
}
