//! An archive has the writes of a proxy's clients, and none of their replies.

use std::path::Path;

use redoubt_archive::seal::Secret;
use redoubt_harness::binaries::{ctl_built, ctl_command};
use redoubt_harness::cluster::LIMIT;
use redoubt_harness::wait;
use tokio::process::Command;

use crate::site::{SET, Site, ours, scratch};

const SECRET: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

/// The content of all objects below the folder `name` of a store.
fn content(store: &Path, name: &Path) -> String {
    let path = store.join(name);
    let Ok(entries) = path.read_dir() else {
        let plain =
            Secret(SECRET.into()).open(name.to_str().unwrap(), std::fs::read(path).unwrap_or_default());
        return String::from_utf8_lossy(&plain.unwrap_or_default()).into();
    };
    entries.map(|entry| content(store, &name.join(entry.unwrap().file_name()))).collect()
}

#[tokio::test]
async fn the_archiver_blanks_the_replies_in_the_stream() {
    let (scratch, mut site) =
        (scratch(), Site::under_sentinels(ours(), &[SET, "repl-stamps yes"], &[]).await);
    let (folder, master) = (scratch.path(), site.master().await);
    let (store, settings) = (folder.join("store"), folder.join("redoubtctl.conf"));
    std::fs::write(folder.join("archive.conf"), format!("url {store:?}\nsecret {SECRET}\ninterval 1s\n"))
        .unwrap();
    std::fs::write(&settings, format!("address {}\n", site.nodes()[master].addr())).unwrap();
    let archive = |words: &str| {
        let mut command = Command::from(ctl_command(&ctl_built(None).unwrap(), &settings));
        command
            .current_dir(folder)
            .env("TMPDIR", folder)
            .arg("archive")
            .args(words.split(' '))
            .kill_on_drop(true);
        command
    };
    let created = archive("create").output().await.unwrap();
    assert!(created.status.success(), "{created:?}");
    let _archiver = archive("run").spawn().unwrap();

    let mut line = site.line().await;
    let has_writes = async || {
        assert!(line.ask("ECHO unarchived; INCR counter").await.starts_with("unarchived; "));
        let text = content(&store, Path::new(""));
        if text.matches("$4\r\nINCR\r\n").count() > 1 { Ok(text) } else { Err("it has not") }
    };
    let text = wait::calmly_until("the archive has writes from the stream", LIMIT, has_writes).await.unwrap();
    assert!(text.contains("$7\r\nsession\r\n") && !text.contains("unarchived"), "{text:?}");
    let read = archive("log --since 1h").output().await.unwrap();
    assert!(read.status.success(), "{read:?}");
}
