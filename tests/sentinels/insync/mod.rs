//! The in-sync set and planned restarts, with real processes.

mod deployed;
mod large_packets;
mod played;
mod pops;
mod restarted;

use std::time::Duration;

use redoubt_harness::server::Server;
use redoubt_harness::wait;

const LIMIT: Duration = Duration::from_secs(30);

/// A field of INFO replication; empty if it is not there.
async fn field(node: &Server, name: &str) -> String {
    // Retry, since a Sentinel closes all of a node's connections when it changes the node's role.
    wait::until("INFO is answered", LIMIT, async || node.info("replication").await)
        .await
        .unwrap()
        .remove(name)
        .unwrap_or_default()
}

async fn shows(node: &Server, name: &str, wanted: &str) {
    let probe = async || Some(field(node, name).await).filter(|value| value != wanted).map_or(Ok(()), Err);
    wait::until(&format!("{} shows {name}:{wanted}", node.name()), LIMIT, probe).await.unwrap();
}

async fn logs(server: &Server, text: &str) {
    let probe = async || if server.log().contains(text) { Ok(()) } else { Err(server.log()) };
    wait::until(&format!("{} logs '{text}'", server.name()), LIMIT, probe).await.unwrap();
}

/// The reply to a command line, or its error.
async fn say(server: &Server, line: &str) -> String {
    let reply = server.ask::<Option<String>>(&line.split(' ').collect::<Vec<_>>()).await;
    reply.map_or_else(|error| error.to_string(), Option::unwrap_or_default)
}

async fn answers(server: &Server, line: &str, wanted: &str) {
    let probe = async || Some(say(server, line).await).filter(|reply| reply != wanted).map_or(Ok(()), Err);
    wait::until(&format!("{line} gives {wanted}"), LIMIT, probe).await.unwrap();
}

async fn refuses(server: &Server, line: &str, why: &str) {
    let reply = say(server, line).await;
    assert!(reply.contains(why), "{line}: {reply}");
}
