//! The console in Chromium, in both modes. `tests/node/console.js` has the steps.

use redoubt_harness::binaries::{built, find_in_path};
use redoubt_harness::cluster::Shape;
use redoubt_harness::server::Server;
use serde_json::json;
use tokio::process::Command;

use super::Console;
use crate::hosts::Hosts;
use crate::{interpreters, node, run};

/// The name of a zone and of a user.
const MARKUP: &str = "\"'><img/src=x/onerror=alert(1)>&amp;";
const IN_SYNC: &str = "target-sync-replicas 1";

async fn watch_a_failover(master: &Server, survivor: &Server) {
    for words in [&["CONFIG", "SET", "availability-zone", MARKUP][..], &["ACL", "SETUSER", MARKUP]] {
        let () = master.ask(words).await.unwrap();
    }
    let console = Console::of(survivor, &[]).await;
    let setup = json!({
        "chromium": find_in_path("chromium").expect("there is no chromium: run tests/setup --full"),
        "ctl": built("redoubtctl").unwrap(),
        "url": console.url,
        "consolePid": console.process.id(),
        "master": master.addr(),
        "masterPid": master.pid().unwrap(),
        "survivor": survivor.addr(),
        "markup": MARKUP,
    });
    let mut script = Command::new("node");
    script.arg(interpreters::script("node", "console.js")).arg(setup.to_string());
    let ended = run(script.env("NODE_PATH", interpreters::node_modules()).kill_on_drop(true)).await;
    print!("{}", ended.ends(0, &[]).out);
}

#[tokio::test]
async fn with_chromium_and_with_node_js_the_page_follows_a_failover_under_sentinels() {
    let hosts = Hosts::default();
    let all = hosts.under_sentinels(&[1, 2, 3], &[1, 2, 3], 3000, |_, node| node.line(IN_SYNC)).await;
    watch_a_failover(&all.nodes[0], &all.sentinels[1]).await;
    Console::of(&all.sentinels[1], &[]).await.shows("", &["no acknowledged write was lost"]).await;
}

#[tokio::test]
async fn with_chromium_and_with_node_js_the_page_follows_a_failover_in_a_cluster() {
    let (hosts, shape) = (Hosts::default(), Shape { node_timeout_ms: 3000, ..Shape::of(&node(), 3, 1) });
    let all = hosts.cluster(&shape, &[1, 2, 3, 2, 3, 1]).await;
    watch_a_failover(&all.nodes[0], &all.nodes[1]).await;
}
