//! Other programs change an archive's store while the archiver runs.

use std::fs;

use super::{Vault, files_below, to};

#[tokio::test]
async fn the_marker_is_renewed_and_nothing_depends_on_its_age() {
    let vault = Vault::new("").await;
    let marker = vault.path("store/redoubt-archive");
    let (first, mut archiver) = (fs::read(&marker).unwrap(), vault.archiver());
    vault.has_begun().await;
    assert_ne!(fs::read(&marker).unwrap(), first);
    fs::remove_file(&marker).unwrap();
    let restore = format!("restore --yes --no-backup {}", to(vault.archived("SET key kept").await));
    archiver.kill().await.unwrap();
    fs::remove_file(&marker).unwrap();
    vault.ctl(&restore).await.ends(0, &[]);
    vault.configure(&format!("url {:?}", vault.path("elsewhere")));
    vault.ctl(&restore).await.ends(1, &["There is no archive", "Nothing was changed"]);
}

#[tokio::test]
async fn a_lost_segment_or_piece_causes_a_snapshot() {
    let lose = async |folder: &str| {
        let vault = Vault::new("").await;
        let _archiver = vault.archiver();
        vault.has_begun().await;
        vault.archived(&format!("SET long {};DEL long", "x".repeat(9 << 20))).await;
        fs::remove_file(files_below(&vault.path("store").join(folder)).pop().unwrap()).unwrap();
        vault.logs(&format!("The store has lost {folder}/")).await;
        super::streams::eventually("a snapshot follows", async || {
            files_below(&vault.path("store/bases")).len() > 1
        })
        .await;
        let time_ms = vault.archived("SET key kept").await;
        vault.ctl(&format!("restore --yes --no-backup {}", to(time_ms))).await.ends(0, &[]);
    };
    tokio::join!(lose("stream"), lose("pieces"));
}

#[tokio::test]
async fn a_rehearsal_stays_out_of_a_living_archive() {
    let production = Vault::new("").await;
    let _archiver = production.archiver();
    production.has_begun().await;
    let drill = Vault::new(&format!("url {:?}", production.path("store"))).await;
    let _refused = drill.archiver();
    drill.logs("Unknown masters").await;
    production.archived("SET order 1").await;
    drill.finds(&["archive-failing", "Another deployment writes", "this one is not archived"]).await;
    assert_eq!(files_below(&production.path("store/bases")).len(), 1);
}

#[tokio::test]
async fn of_two_deployments_that_have_both_begun_the_younger_stops_and_their_common_time_has_no_undo() {
    let vaults = [Vault::new("base-interval 2s").await, Vault::new("").await];
    let [production, drill] = &vaults;
    let _archiver = production.archiver();
    production.has_begun().await;
    let mut apart = drill.archiver();
    drill.has_begun().await;
    apart.kill().await.unwrap();
    for file in files_below(&drill.path("store")) {
        let copy = production.path("").join(file.strip_prefix(drill.path("")).unwrap());
        fs::create_dir_all(copy.parent().unwrap()).unwrap();
        fs::rename(file, copy).unwrap();
    }
    let url = format!("url {:?}", production.path("store"));
    drill.configure(&url);
    let _together = drill.archiver();
    drill.logs("The archive continues").await;
    drill.say("SET test-data 1;FLUSHALL").await;
    for (vault, report) in [(production, "Nothing is pruned"), (drill, "this one is not archived")] {
        let has_noticed = async || {
            tokio::join!(production.say("INCR ticks"), drill.say("INCR ticks"));
            vault.log().contains("Another deployment writes")
        };
        super::streams::eventually("the archiver notices", has_noticed).await;
        vault.finds(&["archive-failing", report]).await;
        // Each snapshot brings a check.
        drill.configure(&format!("{url}\nbase-interval 2s"));
    }
    drill.say("SET key drill").await;
    let time_ms = production.archived("SET key kept").await;
    production.ctl(&format!("restore --yes --no-backup {}", to(time_ms))).await.ends(0, &[]);
    assert_eq!(production.get("key").await.unwrap(), "kept");
    let log = production.ctl("archive log FLUSHALL").await;
    assert!(!log.ends(0, &["No undo is offered"]).out.contains("redoubtctl restore"));
}

#[tokio::test]
async fn a_store_that_was_emptied_is_reported_after_it_has_begun_anew() {
    let vault = Vault::new("").await;
    let _archiver = vault.archiver();
    vault.has_begun().await;
    vault.archived("SET key kept").await;
    for folder in ["bases", "stream"] {
        fs::rename(vault.path("store").join(folder), vault.path(folder)).unwrap();
    }
    vault.logs("See whether something else deletes objects").await;
    let is_reported = async || {
        vault.say("INCR ticks").await;
        vault.ctl("status").await.out.contains("archive-gap")
    };
    super::streams::eventually("the loss is reported", is_reported).await;
}

#[tokio::test]
#[ignore = "waits 75 s for the first deployment to count as ended"]
async fn a_rehearsal_stops_when_the_original_returns_without_a_snapshot() {
    let production = Vault::new("").await;
    let mut archiver = production.archiver();
    production.has_begun().await;
    archiver.kill().await.unwrap();
    // The original has been silent for longer than the rehearsal watches it.
    tokio::time::sleep(std::time::Duration::from_secs(76)).await;
    let drill = Vault::new(&format!("url {:?}", production.path("store"))).await;
    let _younger = drill.archiver();
    drill.has_begun().await;
    tokio::time::sleep(std::time::Duration::from_secs(5)).await;
    let _returned = production.archiver();
    let has_noticed = async || {
        tokio::join!(production.say("INCR ticks"), drill.say("INCR ticks"));
        drill.log().contains("this one is not archived")
    };
    super::streams::eventually("the rehearsal stops", has_noticed).await;
    assert_eq!(files_below(&production.path("store/bases")).len(), 2);
}

#[tokio::test]
async fn a_damaged_snapshot_is_passed_over_for_an_earlier_one() {
    let vault = Vault::new("base-interval 2s").await;
    let mut archiver = vault.archiver();
    vault.has_begun().await;
    let bases = || files_below(&vault.path("store/bases"));
    let has_another = async || {
        vault.say("SELECT 1;INCR counted;SELECT 0;INCR counted").await;
        bases().len() > 2
    };
    super::streams::eventually("further snapshots are stored", has_another).await;
    let time_ms = vault.archived("INCR counted").await;
    archiver.kill().await.unwrap();
    let counted = vault.get("counted").await;
    bases()[1..].iter().for_each(|base| fs::write(base, "rot").unwrap());
    vault.say("FLUSHALL").await;
    vault
        .ctl(&format!("restore --yes --no-backup {}", to(time_ms)))
        .await
        .ends(0, &["is damaged, so that of"]);
    assert_eq!(vault.get("counted").await, counted);
}
